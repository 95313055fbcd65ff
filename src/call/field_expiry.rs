//! The contract between the engine and the type of hashes whose fields expire.
//!
//! Lives here: the functions by which the engine finds and frees expired fields. Not here: the design and the bytes
//! (`types::hash::expiring`), when fields are freed (`engine::eviction::fields`).

use super::{Content, Deadline, Fault, Large};

/// The operations on a value of `Kind::EXPIRING_HASH` that no command asks for.
#[derive(Clone, Copy)]
pub(crate) struct FieldExpiry {
    /// O(1) for a structure, O(length) for a packed form.
    pub deadlines: fn(&Content<'_>) -> Deadlines,
    /// Appends a packed form that has the key's deadline, and no field.
    pub pack_empty: fn(key: Deadline, packed: &mut Vec<u8>),
    /// Returns a packed form without the fields that have expired at `now_ms`.
    pub purge_packed: fn(packed: &[u8], now_ms: u64) -> Vec<u8>,
    /// Removes at most `count_max` such fields from a structure, the earliest first.
    pub purge_large: fn(large: &mut dyn Large, now_ms: u64, count_max: usize),
}

/// The deadlines within such a value.
#[derive(Clone, Copy, Default)]
pub(crate) struct Deadlines {
    /// The deadline that `EXPIRE` has set. The item itself ends earlier if its last field does.
    pub key: Deadline,
    /// The earliest deadline of a stored field. It may have passed.
    pub first_field: Deadline,
}

/// The error of a command that sets a field's deadline in a ring in which some node could not keep the hash.
pub(crate) const FIELD_EXPIRY_NOT_SHARED: Fault = Fault::Line(
    "ERR a node of this ring runs a release without expiry of hash fields; upgrade all nodes before you let a field expire",
);
