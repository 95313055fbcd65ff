//! The writer to a node: keys of a snapshot, and the commands of a log behind it.
//!
//! ```text
//!   string             SET, streamed if it is long
//!   .. with flags      `ms` of memcached's protocol                          `items`
//!   short collection   RESTORE .. REPLACE, with the bytes of the file
//!   long collection    in pieces under a temporary name, then RENAME        `pieces`
//!   command of a log   as it is, with its deadlines held back               `replay`, `deadlines`
//! ```
//!
//! The order of use: `connect`; `hold_deadlines` if commands will follow; `rdb::read`; `Replay::apply`; `finish`, or `abandon` after an error.
//!
//! Lives here: the choice of the commands for a key, and the numbers of databases. Not here: batches and replies (`pipeline`).

mod deadlines;
pub(super) mod following;
mod items;
mod pieces;
mod pipeline;
mod replay;
mod stream;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) use self::deadlines::Hold;
pub(super) use self::pipeline::{Pipeline, Purpose};
pub(super) use self::replay::Replay;
use super::arguments::{DatabaseMap, Import};
use super::connection::{Connection, Endpoint};
use super::counts::{Counts, Unit, key_name};
use super::members::Members;
use super::progress::Progress;
use super::rdb::{self, Key, Kind, Part, Sink, Text, Value};
use super::{Stop, requests};
use crate::runtime::os::clock::unix_ms;
use crate::types::keys::dump::body::{write_length, write_text};

pub(super) struct Target {
    pub pipeline: Pipeline,
    pub members: Members,
    /// `Some` while deadlines are held back.
    pub hold: Option<Hold>,
    /// A database must be empty when this source first uses it. A log needs that, unless its keys were deleted before.
    pub needs_empty: bool,
    /// If false, a key that a client writes while its value is on the way keeps the client's value.
    pub replaces: bool,
    map: DatabaseMap,
    /// The node's databases that this source has used, each with its number at the source.
    used: BTreeMap<u8, u64>,
    /// The database and the name of a collection that is half built.
    unfinished: Option<(u8, Vec<u8>)>,
    items: Option<items::Items>,
    payload: Vec<u8>,
    writes_count: u64,
    guarded: Instant,
}

impl Target {
    pub fn connect(node: &Endpoint, import: &Import) -> Result<Self, Stop> {
        let mut connection = Connection::log_in(node).map_err(Stop::Target)?;
        Ok(Self {
            members: Members { may_evict: import.may_evict, ..Members::watch(&mut connection)? },
            pipeline: Pipeline::new(node, connection, Counts::new(import.may_skip)),
            hold: None,
            needs_empty: false,
            replaces: true,
            map: import.databases.clone(),
            used: BTreeMap::new(),
            unfinished: None,
            items: None,
            payload: Vec::new(),
            writes_count: 0,
            guarded: Instant::now(),
        })
    }

    /// From now on no key or field expires on the node, until `release_deadlines`.
    pub fn hold_deadlines(&mut self, hold: Hold) -> Result<(), Stop> {
        if !self.members.facts.allows_scans {
            let sentence =
                "the replay of commands ends with a scan, which the node refuses; start it without --disable_dumping";
            return Err(Stop::Refused(sentence.into()));
        }
        // Without `abandon`, the held deadlines would stay.
        requests::catch_stops();
        self.hold.get_or_insert(hold);
        Ok(())
    }

    /// Gives all keys and fields their true deadlines, which removes the expired ones. The time grows with the number of keys.
    pub fn release_deadlines(&mut self, progress: &Progress) -> Result<(), Stop> {
        if let Some(hold) = self.hold {
            self.release(hold, progress)?;
        }
        self.hold = None;
        Ok(())
    }

    /// Postpones the true deadlines that `release_deadlines` would take for held ones, and so would bring forward by decades.
    pub fn clear_window(&mut self, progress: &Progress) -> Result<(), Stop> {
        self.release(Hold::postponing(), progress)
    }

    fn release(&mut self, hold: Hold, progress: &Progress) -> Result<(), Stop> {
        let facts = &self.members.facts;
        let mut databases: Vec<u8> = self.used.keys().copied().collect();
        databases.extend(facts.prefix_database.filter(|number| !self.used.contains_key(number)));
        hold.release(&mut self.pipeline, &databases, facts.has_slots, progress)
    }

    /// Waits for all replies, releases the deadlines, saves, and fails unless the whole ring is known to have evicted nothing.
    pub fn finish(&mut self, progress: &Progress) -> Result<(), Stop> {
        items::close(self)?;
        self.release_deadlines(progress)?;
        self.members.verify(self.pipeline.idle(self.pipeline.selected())?)?;
        let evicted = self.members.eviction_warning(self.pipeline.idle(self.pipeline.selected())?)?;
        evicted.inspect(|warning| self.pipeline.counts.warn(warning));
        self.save(progress)?.inspect(|warning| self.pipeline.counts.warn(warning));
        Ok(())
    }

    /// As [`Members::save`].
    pub fn save(&mut self, progress: &Progress) -> Result<Option<String>, Stop> {
        self.members.save(self.pipeline.idle(self.pipeline.selected())?, progress)
    }

    /// Tidies up after an error, if the node can be reached: removes a half-built collection, and releases the deadlines.
    pub fn abandon(&mut self, progress: &Progress) -> Result<(), Stop> {
        if self.unfinished.is_none() && self.hold.is_none() {
            return Ok(());
        }
        self.pipeline.reconnect()?;
        if let Some((database, name)) = self.unfinished.take() {
            self.pipeline.ask(database, &[b"DEL", &name])?;
        }
        self.release_deadlines(progress)
    }

    /// Ends one source, so that the next one's FLUSHALL spares its databases.
    pub fn end_source(&mut self, progress: &Progress) -> Result<(), Stop> {
        items::close(self)?;
        self.release_deadlines(progress)?;
        self.used.clear();
        self.needs_empty = false;
        self.pipeline.drain()
    }

    /// The node's databases that this source has used.
    pub fn used_databases(&self) -> Vec<u8> {
        self.used.keys().copied().collect()
    }

    /// The node's number for a database of the source; `None` if the node lacks it, or it is left out.
    pub fn database(&mut self, source: u64) -> Result<Option<u8>, Stop> {
        let number = self.map.target_of(source);
        if number >= self.members.facts.routing_prefixes.len() as u64 || !self.map.includes(source) {
            return Ok(None);
        }
        let number = number as u8;
        match self.used.get(&number).copied() {
            Some(other) if other == source => return Ok(Some(number)),
            Some(other) => {
                return Err(Stop::Refused(format!(
                    "the source's databases {other} and {source} would both go into database {number}; give each its own by --database"
                )));
            }
            None if self.needs_empty && !self.is_empty(number)? => {
                return Err(Stop::Refused(format!(
                    "database {number} of the node has keys, and this source's commands need an empty one; flush it, or choose another by --database"
                )));
            }
            None => self.used.insert(number, source),
        };
        Ok(Some(number))
    }

    /// The reason to skip the data of a database that the node lacks.
    fn lacks_database(&self, source: u64) -> String {
        if !self.map.includes(source) {
            return format!("it reaches database {source}, which the source's URL leaves out");
        }
        format!("the node has no database {}, so raise its --databases or give --database", self.map.target_of(source))
    }

    pub fn is_empty(&mut self, database: u8) -> Result<bool, Stop> {
        let has_slots = self.members.facts.has_slots;
        Ok(self.pipeline.ask_ring(database, has_slots, &[b"DBSIZE"])?.integer() == Some(0))
    }

    /// Looks for evictions now and then, so that a long import into a small ring fails early.
    fn guard(&mut self) -> Result<(), Stop> {
        requests::check_stop()?;
        self.writes_count += 1;
        if self.writes_count.is_multiple_of(1024) && self.guarded.elapsed() >= GUARD_PERIOD {
            items::close(self)?;
            self.members.check_evictions(&Members::ask(self.pipeline.idle(self.pipeline.selected())?)?)?;
            self.guarded = Instant::now();
        }
        Ok(())
    }

    /// Sends a short hash with its fields' deadlines, in Valkey's form, which can be written front to back.
    fn restore_fields(&mut self, place: &Place<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        let (payload, hold, now_ms) = (&mut self.payload, &mut self.hold, unix_ms());
        let (mut count, mut start) = (0u32, 0);
        payload.clear();
        payload.extend([22, 0x80, 0, 0, 0, 0]);
        value.walk(&mut |part| {
            match part {
                Part::Field { name, value } => {
                    (count, start) = (count + 1, payload.len());
                    write_text(name, payload);
                    write_length(value.length() as usize, payload);
                    value.copy(&mut |piece| {
                        payload.extend_from_slice(piece);
                        Ok(())
                    })?;
                    payload.extend((-1i64).to_le_bytes());
                }
                Part::FieldDeadline { deadline_ms, .. } if hold.is_none() && deadline_ms <= now_ms => {
                    count -= 1;
                    payload.truncate(start);
                }
                Part::FieldDeadline { deadline_ms, .. } => {
                    payload.truncate(payload.len() - 8);
                    payload.extend(hold.as_mut().map_or(deadline_ms, |hold| hold.field(deadline_ms)).to_le_bytes());
                }
                _ => {}
            }
            Ok(())
        })?;
        if count == 0 {
            self.pipeline.counts.expired += 1;
            return Ok(());
        }
        payload[2..6].copy_from_slice(&count.to_be_bytes());
        Value::seal(payload, rdb::VALKEY_VERSION_MIN);
        self.restore(place)
    }

    fn restore(&mut self, &Place { database, name, deadline_ms, purpose }: &Place<'_>) -> Result<(), Stop> {
        let mut digits = itoa::Buffer::new();
        let deadline = digits.format(deadline_ms.unwrap_or(0)).as_bytes();
        let words = [b"RESTORE", name, deadline, &self.payload, b"ABSTTL", b"REPLACE"];
        self.pipeline.send(purpose, database, name, &words[..5 + usize::from(self.replaces)])
    }

    fn set(&mut self, &Place { database, name, deadline_ms, purpose }: &Place<'_>, text: Text<'_>) -> Result<(), Stop> {
        let pipeline = &mut self.pipeline;
        // A node receives a value that ends its command into the item's own memory. Any other must fit into its input buffer.
        let is_long = self.replaces && (BUFFERED_BYTES_MAX..self.members.facts.item_bytes_max).contains(&text.length());
        pipeline.begin(
            purpose,
            database,
            name,
            if deadline_ms.is_some() && !is_long { 5 } else { 3 } + usize::from(!self.replaces),
        )?;
        pipeline.word(b"SET")?;
        pipeline.word(name)?;
        pipeline.text(text)?;
        if !self.replaces {
            pipeline.word(b"NX")?;
        }
        match deadline_ms {
            None => Ok(()),
            Some(ms) if is_long => {
                pipeline.send(Purpose::Own, database, name, &[b"PEXPIREAT", name, ms.to_string().as_bytes()])
            }
            Some(ms) => pipeline.word(b"PXAT").and_then(|()| pipeline.number(ms)),
        }
    }

    /// `purpose` tells whether the key counts as one of a snapshot, or as a command.
    fn store(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>, purpose: Purpose) -> Result<(), Stop> {
        self.guard()?;
        if self.hold.is_none() && key.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= unix_ms()) {
            self.pipeline.counts.expired += 1;
            return Ok(());
        }
        let Some(database) = self.database(key.database)? else {
            let reason = self.lacks_database(key.database);
            return self.pipeline.counts.skip(Unit::Key, &key_name(key.database, key.name), &reason);
        };
        let deadline_ms =
            key.deadline_ms.map(|deadline_ms| self.hold.as_mut().map_or(deadline_ms, |hold| hold.key(deadline_ms)));
        let place = Place { database, name: key.name, deadline_ms, purpose };
        let piece_bytes = PIECE_BYTES.min(self.members.facts.item_bytes_max / 4);
        if value.kind() == Kind::String {
            value.walk(&mut |part| match part {
                Part::Element(text) if key.client_flags != 0 => items::store(self, key, &place, text),
                Part::Element(text) => self.set(&place, text),
                _ => Ok(()),
            })
        } else if !value.fits(piece_bytes)? {
            pieces::store(self, &place, value, piece_bytes as usize)
        } else if value.may_have_field_deadlines() {
            self.restore_fields(&place, value)
        } else {
            value.payload(&mut self.payload);
            self.restore(&place)
        }
    }
}

impl Sink for Target {
    fn wants(&self, database: u64) -> bool {
        self.map.includes(database)
    }

    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        self.store(key, value, Purpose::Key)
    }

    fn counts(&mut self) -> &mut Counts {
        &mut self.pipeline.counts
    }
}

/// A key as the node gets it.
struct Place<'a> {
    database: u8,
    name: &'a [u8],
    deadline_ms: Option<u64>,
    purpose: Purpose,
}

/// Most bytes of a collection in one command. A core takes them in one step, while its other clients wait.
const PIECE_BYTES: u64 = 64 << 10;
/// Longest string that is sent with its deadline behind it.
const BUFFERED_BYTES_MAX: u64 = 1 << 20;
const GUARD_PERIOD: Duration = Duration::from_secs(2);
