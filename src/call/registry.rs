//! Every command that works on keys, and every type, in one table that can be added to.
//!
//! ```text
//!   Spec:  name | arity | flags | keys | run | group, since, summary         `object|encoding` is a subcommand of `object`
//!
//!   name --find--> index (what travels between cores; between nodes the name counts: `peer::agreement`) --> Spec
//! ```
//!
//! Routing, `COMMAND`, statistics and the documentation derive from the rows.
//!
//! Lives here: rows, and how they are found. Not here: what they do.

use std::collections::HashMap;
use std::sync::OnceLock;

use super::field_expiry::FieldExpiry;
use super::movable::Movable;
use super::{Content, Deadline, Done, Fault, Kind, Large, New, Stored, Work};

/// Runs a command on its keys: with its words, the name first.
pub type Handler = fn(&mut Work<'_>, &[&[u8]]) -> Result<Done, Fault>;

/// Returns the bytes that a command adds to a structure, if it can tell them better than the length of its words does.
pub(crate) type AddedBytes = fn(command: &str, structure: &Content<'_>, words: &[&[u8]]) -> Option<usize>;

/// One command.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// In lower case; of a subcommand with its command in front: `object|encoding`.
    pub name: &'static str,
    /// How many words, the name (and that of the subcommand) included; of a negative number at least as many as it says.
    pub arity: i8,
    /// See [`flag`].
    pub flags: u32,
    /// Which words are keys.
    pub keys: Keys,
    /// The handler. It gets the arguments of the request, the name first.
    pub run: Handler,
    /// Heading in the documentation: `string`, `hash`, `generic`, ..
    pub group: &'static str,
    /// The release of Redis that has it first.
    pub since: &'static str,
    /// A description in one sentence.
    pub summary: &'static str,
}

impl Spec {
    /// Whether the word after the name is the only key.
    #[inline]
    pub(crate) fn has_first_key_only(&self) -> bool {
        self.keys == Keys::FIRST && Movable::of(self.flags).is_none()
    }

    /// As [`Keys::each`], with the keys that only the command's syntax can find.
    pub(crate) fn each_key<'a>(
        &self,
        count: usize,
        mut word: impl FnMut(usize) -> &'a [u8],
        mut found: impl FnMut(usize),
    ) -> Result<(), Fault> {
        self.keys.each(count, &mut word, &mut found)?;
        if let Some(movable) = Movable::of(self.flags) {
            movable.places(count, &mut word)?.for_each(found);
        }
        Ok(())
    }
}

/// The flags of a command, for clients and for routing.
pub mod flag {
    /// Changes data.
    pub const WRITE: u32 = 1;
    /// Shows data.
    pub const READONLY: u32 = 1 << 1;
    /// May need memory.
    pub const DENYOOM: u32 = 1 << 2;
    /// About the node.
    pub const ADMIN: u32 = 1 << 3;
    /// Not from a script.
    pub const NOSCRIPT: u32 = 1 << 4;
    /// While data is loaded, too.
    pub const LOADING: u32 = 1 << 5;
    /// On a stale replica, too.
    pub const STALE: u32 = 1 << 6;
    /// In constant time.
    pub const FAST: u32 = 1 << 7;
    /// Before a client has said who it is.
    pub const NO_AUTH: u32 = 1 << 8;
    /// While a script is busy, too.
    pub const ALLOW_BUSY: u32 = 1 << 9;
    /// May wait for a key.
    pub const BLOCKING: u32 = 1 << 10;
    /// About channels.
    pub const PUBSUB: u32 = 1 << 11;
    /// Some of its keys are found by looking at its words.
    pub const MOVABLEKEYS: u32 = 1 << 12;
    /// About no key: the node answers it, or the connection. Clients are not told of it.
    pub const SERVER: u32 = 1 << 31;
    /// Its second argument may ask for many random elements. Clients are not told of it.
    pub const SAMPLES: u32 = 1 << 30;
    /// For nodes among themselves: no client can ask for it, or hears of it.
    pub const INTERNAL: u32 = 1 << 13;
    /// The words for the flags, in their order.
    pub const NAMES: [&str; 13] = [
        "write",
        "readonly",
        "denyoom",
        "admin",
        "noscript",
        "loading",
        "stale",
        "fast",
        "no_auth",
        "allow_busy",
        "blocking",
        "pubsub",
        "movablekeys",
    ];
}

/// Which words of a request are keys. The name is word 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Keys {
    /// None.
    #[default]
    None,
    /// From the first to the last (negative: from the end, -1 is the last word), every `step` words.
    Range {
        /// Word of the first key.
        first: u8,
        /// Word of the last.
        last: i8,
        /// From one to the next.
        step: u8,
    },
    /// A number stands at `at`, and so many keys behind it; with `target`, that word is a key too.
    Counted {
        /// Word of the number.
        at: u8,
        /// Word of a key in front of the number (`ZUNIONSTORE target 2 a b`); 0 for none.
        target: u8,
    },
}

impl Keys {
    /// One key, behind the name.
    pub const FIRST: Self = Self::Range { first: 1, last: 1, step: 1 };
    /// Every word behind the name.
    pub const ALL: Self = Self::Range { first: 1, last: -1, step: 1 };

    /// Gives the places of the keys among so many words. `words` tells the text of one.
    ///
    /// # Errors
    /// Where the number of keys is none, or larger than the words that are left.
    pub fn each<'a>(
        self,
        count: usize,
        mut word: impl FnMut(usize) -> &'a [u8],
        mut found: impl FnMut(usize),
    ) -> Result<(), Fault> {
        match self {
            Keys::None => {}
            Keys::Range { first, last, step } => {
                let last = if last < 0 { count as i64 + i64::from(last) } else { i64::from(last) };
                (i64::from(first)..=last.min(count as i64 - 1)).step_by(usize::from(step)).for_each(|at| found(at as usize));
            }
            Keys::Counted { at, target } => {
                let at = usize::from(at);
                if target > 0 && usize::from(target) < count {
                    found(usize::from(target));
                }
                let keys = if at < count { super::parse_integer(word(at)) } else { None };
                let keys = keys.ok_or(Fault::NO_INTEGER)?;
                let Ok(keys @ 1..) = usize::try_from(keys) else {
                    return Err(Fault::Line("ERR numkeys should be greater than 0"));
                };
                if keys > count - at - 1 {
                    return Err(Fault::SYNTAX);
                }
                (at + 1..=at + keys).for_each(found);
            }
        }
        Ok(())
    }
}

/// One type.
#[derive(Clone, Copy)]
pub struct Type {
    /// The mark of its values.
    pub kind: Kind,
    /// The reply to `TYPE`.
    pub name: &'static str,
    /// Whether these bytes are a packed form that its commands can work on. Total: any byte may come, from a disk or a node.
    pub check: fn(&[u8]) -> bool,
    /// Gives the reply to `OBJECT ENCODING`.
    pub encoding: fn(&Content<'_>) -> &'static str,
    /// The structure of a packed form that is too long to be copied at every change. `None` where it may stay packed.
    pub grow: fn(&[u8]) -> Option<Box<dyn Large>>,
    /// An empty structure, for another node's to come to part by part: see [`Large::show_part`]. `None` where values go whole, which bounds their
    /// length in a ring to `--max_item_size`.
    pub begin: Option<fn() -> Box<dyn Large>>,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} commands, {} types", self.specs.len(), self.types.len())
    }
}

/// All commands and types.
#[derive(Default)]
pub struct Registry {
    specs: Vec<Spec>,
    types: Vec<Type>,
    /// Whether each has subcommands.
    containers: Vec<bool>,
    /// See `is_proportional`.
    proportionals: Vec<bool>,
    names: HashMap<&'static str, u16, ahash::RandomState>,
    /// Those that `find_quick` finds, by the hash of their codes. Empty places have code 0.
    quick: Vec<(u128, u16)>,
    field_expiry: Option<FieldExpiry>,
    added_bytes: Option<AddedBytes>,
}

impl Registry {
    /// One without anything.
    pub fn new() -> Self {
        Self::default()
    }

    /// One without anything that lives for ever.
    pub fn none() -> &'static Self {
        static NONE: OnceLock<Registry> = OnceLock::new();
        NONE.get_or_init(Self::default)
    }

    /// Adds a type, if it is one, and its commands.
    ///
    /// # Panics
    /// Where a name or a kind is there already: a mistake of the program.
    pub fn add(&mut self, of: Option<Type>, specs: &[Spec]) -> &mut Self {
        if let Some(row) = of {
            assert!(self.type_of(row.kind).is_none(), "two types with the kind {}", row.kind.0);
            self.types.push(row);
        }
        for spec in specs {
            let before = self.names.insert(spec.name, self.specs.len() as u16);
            assert!(before.is_none(), "two commands with the name {}", spec.name);
            self.specs.push(*spec);
            self.containers.push(false);
            self.proportionals.push(DATA_GROUPS.contains(&spec.group) && !EXPANDING.contains(&spec.name));
        }
        // Subcommands may stand in front of their command.
        for spec in specs {
            let command = spec.name.split_once('|').and_then(|(command, _)| self.find(command));
            if let Some(number) = command {
                self.containers[usize::from(number)] = true;
            }
        }
        self.order_quick();
        self
    }

    /// Puts the commands that `find_quick` finds in their places, at most one in four.
    fn order_quick(&mut self) {
        const UNUSUAL: u32 = flag::SERVER | flag::SAMPLES | flag::INTERNAL | flag::PUBSUB | flag::BLOCKING;
        self.quick = vec![(0, 0); (4 * self.specs.len()).next_power_of_two()];
        for (number, spec) in self.specs.iter().enumerate() {
            let is_plain = spec.has_first_key_only() && spec.flags & UNUSUAL == 0 && !self.containers[number];
            if let Some(code) = code_of(spec.name.as_bytes())
                .filter(|_| is_plain && spec.name.bytes().all(|letter| letter.is_ascii_lowercase()))
            {
                let mut place = place_of(code);
                while self.quick[place & (self.quick.len() - 1)].0 != 0 {
                    place += 1;
                }
                let place = place & (self.quick.len() - 1);
                self.quick[place] = (code, number as u16);
            }
        }
    }

    /// A command whose only key is its first word, and of which nothing else is unusual: by its name in any case. About 3 ns.
    #[inline(always)]
    pub fn find_quick(&self, name: &[u8]) -> Option<(u16, &Spec)> {
        let code = code_of(name)?;
        let mut place = place_of(code);
        loop {
            match *self.quick.get(place & self.quick.len().wrapping_sub(1))? {
                (0, _) => return None,
                (found, number) if found == code && self.specs[usize::from(number)].name.len() == name.len() => {
                    return Some((number, &self.specs[usize::from(number)]));
                }
                _ => place += 1,
            }
        }
    }

    /// The number of a command whose name is in lower case.
    pub fn find(&self, name: &str) -> Option<u16> {
        self.names.get(name).copied()
    }

    /// Whether the command with this number has subcommands.
    pub fn is_container(&self, number: u16) -> bool {
        self.containers.get(usize::from(number)).copied().unwrap_or(false)
    }

    /// Whether the time of a command follows from the lengths of its words and of its keys' values.
    #[inline]
    pub(crate) fn is_proportional(&self, number: u16) -> bool {
        self.proportionals.get(usize::from(number)).copied().unwrap_or(false)
    }

    /// The command with this number.
    #[inline]
    pub fn spec(&self, number: u16) -> Option<&Spec> {
        self.specs.get(usize::from(number))
    }

    /// Whether the command with this number is about no key, so that the node answers it: see [`flag::SERVER`].
    pub fn is_question(&self, number: u16) -> bool {
        self.spec(number).is_some_and(|spec| spec.flags & flag::SERVER != 0)
    }

    /// All of them, in the order of their numbers.
    pub fn specs(&self) -> &[Spec] {
        &self.specs
    }

    /// A packed value in the form in which it is best kept: what is longer than an item may be must not stay packed.
    pub fn value<'a>(&self, kind: Kind, packed: &'a [u8]) -> New<'a> {
        self.type_of(kind).and_then(|row| (row.grow)(packed)).map_or(New::Packed(packed), New::Large)
    }

    /// The type of a kind; `None` if this node does not know it.
    pub fn type_of(&self, kind: Kind) -> Option<&Type> {
        self.types.iter().find(|row| row.kind == kind)
    }

    /// All types.
    pub fn types(&self) -> &[Type] {
        &self.types
    }

    pub(crate) fn set_added_bytes(&mut self, added_bytes: AddedBytes) {
        self.added_bytes = Some(added_bytes);
    }

    /// Whether a command may lengthen a structure beyond `bytes_max`. One that only overwrites elements does not.
    pub(crate) fn outgrows(&self, spec: &Spec, words: &[&[u8]], large: &dyn Large, bytes_max: usize) -> bool {
        let exceeds = |added_bytes: usize| added_bytes > 0 && large.packed_bytes() + added_bytes > bytes_max;
        spec.flags & flag::DENYOOM != 0
            && exceeds(words.iter().map(|word| word.len()).sum())
            && self
                .added_bytes
                .and_then(|added_bytes| added_bytes(spec.name, &Content::Large(large), words))
                .is_none_or(exceeds)
    }

    pub(crate) fn set_field_expiry(&mut self, expiry: FieldExpiry) {
        self.field_expiry = Some(expiry);
    }

    /// `None` without the type of hashes whose fields expire.
    pub(crate) fn field_expiry(&self) -> Option<FieldExpiry> {
        self.field_expiry
    }

    /// The deadline that a client has given a key: `TTL` shows it, and `KEEPTTL` keeps it. A hash may end earlier, with its last field.
    pub(crate) fn key_deadline(&self, stored: &Stored<'_>) -> Deadline {
        match self.field_expiry {
            Some(expiry) if stored.kind == Kind::EXPIRING_HASH => (expiry.deadlines)(&stored.value).key,
            _ => stored.deadline,
        }
    }
}

/// A name of 3 to 16 letters as a number that is the same in any case, and not 0: with its length it tells the name. `None` for others.
#[inline(always)]
fn code_of(name: &[u8]) -> Option<u128> {
    const CASE: u128 = u128::from_le_bytes([0x20; 16]);
    // Both parts together have every letter, some of them twice.
    let code = match (name, name.first_chunk(), name.last_chunk()) {
        (_, Some(first), Some(last)) if name.len() <= 16 => {
            u128::from(u64::from_le_bytes(*first)) << 64 | u128::from(u64::from_le_bytes(*last))
        }
        (&[a, b, c], ..) => u32::from_le_bytes([a, b, c, 0]).into(),
        (&[a, b, c, d, ..], ..) if name.len() < 8 => {
            let last = name.last_chunk().map_or(0, |last| u32::from_le_bytes(*last));
            u128::from(u32::from_le_bytes([a, b, c, d])) << 32 | u128::from(last)
        }
        _ => return None,
    };
    Some(code | CASE)
}

/// Where the search for a code starts.
#[inline]
fn place_of(code: u128) -> usize {
    let folded = (code >> 64) as u64 ^ (code as u64).rotate_left(29);
    (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize
}

/// The groups whose commands run no code of a client, unlike scripts and jobs.
const DATA_GROUPS: [&str; 10] =
    ["string", "bitmap", "hyperloglog", "hash", "list", "set", "sorted-set", "geo", "stream", "generic"];
/// Commands that make a long value of a short request.
const EXPANDING: [&str; 4] = ["bitfield", "restore", "setbit", "setrange"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_quickly_in_any_case_or_not_at_all() {
        let registry = crate::types::registry();
        let mut quick = 0;
        for (number, spec) in registry.specs().iter().enumerate() {
            let found = registry.find_quick(spec.name.to_ascii_uppercase().as_bytes()).map(|(found, _)| found);
            assert!(found.is_none_or(|found| usize::from(found) == number), "{}", spec.name);
            quick += usize::from(found.is_some());
            assert_eq!(registry.find_quick(spec.name.as_bytes()).map(|(found, _)| found), found);
            // Neither what is longer, nor what has other bytes that differ by the bit of the case.
            let longer = [spec.name, spec.name].concat();
            assert!(registry.find_quick(longer.as_bytes()).is_none(), "{longer}");
            let other: Vec<u8> = spec.name.bytes().map(|byte| byte ^ 0x40).collect();
            assert!(registry.find_quick(&other).is_none(), "{}", spec.name);
        }
        assert!(quick > 80, "{quick}");
        assert!(registry.find_quick(b"").is_none() && Registry::new().find_quick(b"hset").is_none());
    }
}
