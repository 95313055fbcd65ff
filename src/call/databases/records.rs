//! Tells which keys form a record: the key `R` and all keys with the hash tag `{R}`, in one database.
//!
//! ```text
//!   the key of its tombstone:   | 00 7F FF | 00 F0 | the name `{R}` as its database stores it |
//! ```
//!
//! No client can name the tombstone's key. The escape of `key` precedes only names that need it, and a name that begins with
//! `00 F0` does not. A client that sends these bytes gets a key with two escapes. The key's first hash tag is that of the
//! record's keys, so every release routes it with them.
//!
//! Lives here: which keys belong to a record, and the tombstone's key. Not here: the tombstone's effect
//! (`engine::replication::record_tombstones`, `cluster::coordinator::records`).

use crate::call::Spec;
use crate::call::words::split_first;
use crate::command::{Call, Command, Value, Verb};
use crate::key::{Key, KeyScratch, database_of};
use crate::limits::KEY_BYTES_MAX;

/// The name of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    /// The id of its database.
    pub place: u8,
    /// 1 to 250 bytes without braces.
    pub name: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns `None` for an invalid record name.
    pub fn new(place: u8, name: &'a [u8]) -> Option<Self> {
        let is_name = (1..=KEY_BYTES_MAX).contains(&name.len()) && memchr::memchr2(b'{', b'}', name).is_none();
        is_name.then_some(Self { place, name })
    }

    /// Returns the record whose tag a stored key has. The name's own tag counts, not the tag that a `together` database adds.
    pub fn of_tagged(key: &'a [u8]) -> Option<Self> {
        let (place, name) = database_of(key);
        let rest = &name[memchr::memchr(b'{', name).filter(|_| !key.starts_with(&TOMBSTONE))? + 1..];
        Self::new(place, &rest[..memchr::memchr(b'}', rest)?])
    }

    /// Returns the record that a stored key belongs to, by its tag or its whole name.
    pub fn of_key(key: &'a [u8]) -> Option<Self> {
        let (place, name) = database_of(key);
        Self::of_tagged(key).or_else(|| Self::new(place, name))
    }

    /// Returns the record whose tombstone has this stored key.
    #[inline]
    pub fn of_tombstone(key: &'a [u8]) -> Option<Self> {
        let (place, tag) = database_of(key.strip_prefix(&TOMBSTONE)?);
        Self::new(place, tag.strip_prefix(b"{")?.strip_suffix(b"}")?)
    }

    /// Returns the record that a command deletes.
    #[inline]
    pub fn deleted_by(command: &Command<'a>) -> Option<Self> {
        let Verb::Call(call @ Call { has_more_keys: true, .. }) = &command.verb else { return None };
        let Value::Bytes(words) = command.value else { return None };
        let (_, rest) = split_first(words, call.is_line).filter(|(name, _)| name.eq_ignore_ascii_case(b"record"))?;
        let (_, rest) = split_first(rest, call.is_line)?;
        Self::new(call.database, split_first(rest, call.is_line)?.0)
    }

    /// Whether a stored key belongs to the record.
    pub fn has(self, key: &[u8]) -> bool {
        Record::of_key(key) == Some(self)
    }

    /// The name `{R}`.
    pub fn tag(self) -> arrayvec::ArrayVec<u8, { KEY_BYTES_MAX + 2 }> {
        [&b"{"[..], self.name, b"}"].into_iter().flatten().copied().collect()
    }

    /// Returns the key of the record's tombstone.
    pub fn tombstone(self, buffer: &mut KeyScratch) -> Key<'_> {
        let (tag, mut stored) = (self.tag(), KeyScratch::new());
        let tag = Key::stored_name(&tag, self.place, &mut stored).map_or(&[][..], |key| key.bytes);
        buffer.clear();
        // A record's name is short.
        _ = buffer.append(&TOMBSTONE).and_then(|()| buffer.append(tag));
        Key::new(buffer)
    }
}

/// Whether this is the definition of `RECORD DEL`, which touches more keys than its arguments name.
#[inline]
pub(crate) fn is_delete(spec: &Spec) -> bool {
    spec.name == "record|del"
}

/// The error for an invalid record name.
pub(crate) const NAME_REFUSED: &str = "ERR the name of a record has 1 to 250 bytes and no braces; for the keys {R}:x, name R";

/// The prefix of a tombstone's key. It is part of the format on disk and between nodes.
const TOMBSTONE: [u8; 5] = [0, 127, 255, 0, 240];
