//! Runs the commands that walk over all keys of an ordered database: SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB.
//!
//! ```text
//!   SCAN      group by group          cursor, 53 bits = | group 6 | spot 47 |
//!   others    all groups at once, each piece by piece
//! ```
//!
//! A *piece* is one request to one group, and a *spot* is a position within a group. Each piece is linearizable, but the whole
//! walk is not. A pattern that begins with a hash tag is searched only in the group of that tag.
//!
//! Lives here: the arguments and replies of these commands. Not here: the execution of a piece (`state_machine::request::scan`).

use std::collections::BTreeSet;
use std::ops::Range;

use crate::call::databases::hash_tag;
use crate::call::{Answer, Protocol, Random, parse_integer};
use crate::key::TOGETHER;
use crate::ordered::places::{GROUPS_COUNT, group_of};
use crate::ordered::state_machine::request::Outcome;
use crate::ordered::state_machine::request::scan::{Goal, Piece, SPOT_BITS, Search};

pub(crate) struct Walk {
    search: Search,
    protocol: Protocol,
    /// The cursor at which a `SCAN` begins.
    cursor: Option<u64>,
    /// The groups that can have a matching key, and how many of them are finished.
    groups: Range<u8>,
    ended_count: usize,
    counts: [u64; GROUPS_COUNT as usize],
    names: BTreeSet<Vec<u8>>,
    pub(super) names_bytes: usize,
    random: Random,
}

impl Walk {
    /// Parses a command from its name and its arguments. Returns `Ok(None)` if the command is not a walk.
    ///
    /// # Errors
    /// The arguments are invalid.
    pub fn parse(
        name: &str,
        words: &[&[u8]],
        (place, protocol): (u8, Protocol),
        seed: u64,
    ) -> Result<Option<Box<Self>>, &'static str> {
        let is_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync");
        let (mut search, mut cursor) =
            (Search { goal: Goal::Name, place, budget: u32::MAX, pattern: b"*".into(), kind: None }, None);
        match (name, words) {
            ("scan", [first, options @ ..]) => {
                cursor = Some(str::from_utf8(first).ok().and_then(|text| text.parse().ok()).ok_or("ERR invalid cursor")?);
                read_options(options, &mut search)?;
            }
            ("keys", [pattern]) => search.pattern = pattern.to_vec(),
            ("dbsize", _) => search.goal = Goal::Count,
            ("randomkey", _) => search.goal = Goal::Draw,
            ("flushdb", [] | [_]) if words.iter().all(|word| is_mode(word)) => search.goal = Goal::Remove,
            ("flushdb", _) => return Err(SYNTAX),
            _ => return Ok(None),
        }
        let start = search.pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
        let only = (place >= TOGETHER || hash_tag::has_tag(start)).then(|| group_of(hash_tag::Home::hash_of(place, start)));
        let (groups, counts) = (only.map_or(0..GROUPS_COUNT, |group| group..group + 1), [0; GROUPS_COUNT as usize]);
        let (names, random) = (BTreeSet::new(), Random(seed));
        Ok(Some(Box::new(Self { search, protocol, cursor, groups, ended_count: 0, counts, names, names_bytes: 0, random })))
    }

    /// Whether the walk removes the keys.
    pub fn is_flush(&self) -> bool {
        self.search.goal == Goal::Remove
    }

    /// Whether the reply contains key names.
    pub fn tells_names(&self) -> bool {
        matches!(self.search.goal, Goal::Name | Goal::Draw)
    }

    /// Returns the bodies of the first requests, each with its group.
    pub(super) fn first_bodies(&self) -> Vec<(u8, Vec<u8>)> {
        let Some(cursor) = self.cursor else {
            let spot = if self.search.goal == Goal::Draw { { self.random }.number() } else { 0 };
            return self.groups.clone().map(|group| (group, self.search.body(spot))).collect();
        };
        let group = u8::try_from(cursor >> SPOT_BITS).ok().filter(|group| self.groups.contains(group));
        let (group, spot) = group.map_or((self.groups.start, 0), |group| (group, cursor % (1 << SPOT_BITS)));
        vec![(group, self.search.body(spot))]
    }

    /// Takes a piece from a group, and requests the next one or returns the reply. `others_bytes` is the memory that the names
    /// of all other walks take.
    pub(super) fn take(
        &mut self,
        group: u8,
        outcome: &Outcome<'_>,
        others_bytes: usize,
        ask: impl FnOnce(u8, Vec<u8>),
    ) -> Option<Vec<u8>> {
        let Some(Ok(piece)) = (if let Outcome::Data(bytes) = outcome { Some(Piece::read(bytes)) } else { None }) else {
            return Some(if self.is_flush() { NOT_FLUSHED } else { outcome.text() }.to_vec());
        };
        let count = &mut self.counts[usize::from(group)];
        *count = piece.count.saturating_add(if piece.has_begun_anew { 0 } else { *count });
        // Each group's name is chosen with a probability equal to the group's share of all keys so far.
        if self.search.goal == Goal::Draw {
            let all_count = self.counts.iter().fold(0, |all: u64, count| all.saturating_add(*count));
            if self.random.number() % all_count.max(1) < piece.count {
                self.names = piece.names.into_iter().collect();
            }
        } else {
            self.names_bytes += piece.names.iter().map(|name| name.len() + NAME_COST_BYTES).sum::<usize>();
            self.names.extend(piece.names);
        }
        if self.cursor.is_some() {
            self.search.budget = self.search.budget.saturating_sub(piece.count.try_into().unwrap_or(u32::MAX));
            let group = group + u8::from(piece.next == 0);
            if group == self.groups.end {
                return Some(self.answer(0));
            } else if self.search.budget == 0 || self.names_bytes > SCAN_BYTES_MAX {
                return Some(self.answer(u64::from(group) << SPOT_BITS | piece.next));
            }
            ask(group, self.search.body(piece.next));
        } else if self.names_bytes > SCAN_BYTES_MAX && others_bytes + self.names_bytes > KEYS_BYTES_MAX {
            return Some(TOO_MANY.into());
        } else if piece.next != 0 {
            ask(group, self.search.body(piece.next));
        } else {
            self.ended_count += 1;
        }
        (self.ended_count == self.groups.len()).then(|| self.answer(0))
    }

    fn answer(&self, cursor: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut answer = Answer::new(&mut bytes, self.protocol);
        match (self.search.goal, self.names.first()) {
            (Goal::Count, _) => {
                answer.integer(self.counts.iter().fold(0, |all: i64, count| all.saturating_add_unsigned(*count)))
            }
            (Goal::Remove, _) => answer.ok(),
            (Goal::Draw, Some(name)) => answer.bulk(name),
            (Goal::Draw, None) => answer.null(),
            (Goal::Name, _) => {
                if self.cursor.is_some() {
                    answer.array(2);
                    answer.bulk(cursor.to_string().as_bytes());
                }
                answer.array(self.names.len());
                self.names.iter().for_each(|name| answer.bulk(name));
            }
        }
        bytes
    }
}

/// Parses `[MATCH pattern] [COUNT count] [TYPE type]`.
fn read_options(words: &[&[u8]], search: &mut Search) -> Result<(), &'static str> {
    search.budget = 10;
    for option in words.chunks(2) {
        match (&option[0].to_ascii_lowercase()[..], option) {
            (b"match", [_, pattern]) => search.pattern = pattern.to_vec(),
            (b"type", [_, kind]) => search.kind = Some(kind.to_ascii_lowercase()),
            (b"count", [_, count]) => match parse_integer(count).ok_or("ERR value is not an integer or out of range")? {
                count @ 1.. => search.budget = count.min(SCAN_COUNT_MAX) as u32,
                _ => return Err(SYNTAX),
            },
            _ => return Err(SYNTAX),
        }
    }
    Ok(())
}

/// The most keys that one `SCAN` examines, and the bytes of names at which it stops.
const SCAN_COUNT_MAX: i64 = 50_000;
const SCAN_BYTES_MAX: usize = 256 << 10;
/// The memory limit for the names of all running `KEYS` on a node, and the overhead of one name.
const KEYS_BYTES_MAX: usize = 64 << 20;
const NAME_COST_BYTES: usize = 48;
const SYNTAX: &str = "ERR syntax error";
const TOO_MANY: &[u8] = b"-ERR the keys that match are longer than 64 MB together; use SCAN\r\n";
const NOT_FLUSHED: &[u8] =
    b"-CLUSTERDOWN not every group of this database could be reached, so some keys may be left; flush again\r\n";
