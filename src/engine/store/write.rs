//! Describes an item that is about to be written.
//!
//! ```text
//!   Write:  key, its current item | flags, expiry, marks, type | the source of the value
//! ```
//!
//! Lives here: the description of a write. Not here: its execution (`put`).

use super::item::{Record, Shape, Stamp, TypeField};
use crate::command::{Replica, Typing, Value};
use crate::engine::commands::memcached::Found;
use crate::time::Expiry;
use crate::version::Version;

/// An item about to be written.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Write<'a> {
    pub key: &'a [u8],
    pub hash: u64,
    pub found: Option<Found>,
    pub client_flags: u32,
    pub expiry: Expiry,
    pub cas_override: Option<u64>,
    pub stale: bool,
    pub token_sent: bool,
    pub fetched: bool,
    /// The version to write with; `None` for the next one.
    pub version: Option<Version>,
    /// The write is a tombstone: it marks the key as deleted, so that older replicas cannot restore it.
    pub tombstone: bool,
    pub typing: Typing,
    pub source: Source<'a>,
}

/// Where the bytes of a value come from.
#[derive(Clone, Copy)]
pub(in crate::engine) enum Source<'a> {
    /// A value that replaces the old one.
    New(Value<'a>),
    /// The old value, followed by these bytes.
    Append(Value<'a>),
    /// These bytes, followed by the old value.
    Prepend(Value<'a>),
    /// The structure in `Engine::given`, which takes this many bytes.
    Large(usize),
}

impl<'a> Write<'a> {
    /// The item that is overwritten.
    pub(in crate::engine) fn found(&self) -> Option<Found> {
        self.found
    }

    /// Writes these bytes.
    pub(in crate::engine) fn set_value(&mut self, bytes: &'a [u8]) {
        self.source = Source::New(Value::Bytes(bytes));
    }

    /// Writes the structure in `Engine::given`.
    pub(in crate::engine) fn set_large(&mut self, bytes: usize) {
        self.source = Source::Large(bytes);
    }

    /// Keeps the value, the flags and the CAS field of the current record, and gives it a new expiry.
    pub(in crate::engine) fn prolong(&mut self, record: Record<'_>, expiry: Expiry) {
        (self.source, self.expiry) = (Source::Append(Value::EMPTY), expiry);
        (self.client_flags, self.cas_override) = (record.client_flags(), record.cas_override());
    }

    /// Takes over all metadata of a replica: everything but its key and value.
    #[inline]
    pub(in crate::engine) fn like(self, replica: &Replica<'_>) -> Self {
        let Replica { client_flags, cas_override, expiry, version, stale, token_sent, tombstone, typing, .. } = *replica;
        Self { client_flags, cas_override, expiry, version: Some(version), stale, token_sent, tombstone, typing, ..self }
    }

    /// The shape of a record that holds a value of this length.
    #[inline(always)]
    pub(in crate::engine) fn shape(&self, value_bytes: usize) -> Shape {
        let Self { key, client_flags, cas_override, tombstone, typing, .. } = *self;
        let type_field = TypeField::new(typing, key.len());
        Shape { key_bytes: key.len(), value_bytes, client_flags, cas_override, extended: false, tombstone, type_field }
    }

    #[inline(always)]
    pub(in crate::engine) fn stamp(&self, version: Version) -> Stamp {
        Stamp { version, expiry: self.expiry, stale: self.stale, token_sent: self.token_sent }
    }

    pub(in crate::engine) fn new(key: &'a [u8], hash: u64, found: Option<Found>, source: Source<'a>) -> Self {
        Self {
            key,
            hash,
            found,
            client_flags: 0,
            expiry: Expiry::NEVER,
            cas_override: None,
            stale: false,
            token_sent: false,
            fetched: false,
            version: None,
            tombstone: false,
            typing: Typing::default(),
            source,
        }
    }
}
