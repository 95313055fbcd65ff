//! Encodes and decodes the records of logs and snapshots. This codec is separate from `peer::frame`, because the wire format may
//! change while files must stay readable for ever.
//!
//! ```text
//!   record  = | length of the rest 3 | kind 1 | version 8 | fields of the kind | value |
//!   replica = | marks 1 | expiry 4? | client flags 4? | CAS 8? | type 1, early ms 2? | uses 1? | key |      the marks tell which are there
//!   key     = | length 2, or 4 from 65,535 on | bytes |
//!
//!   1 ITEM     replica                                5 FENCE                                 9 LONG    see `pieces`
//!   2 CHANGE   base 8, replica                        6 FLUSH_AT         ms as version       10 PIECE
//!   3 PART     index 4, last 1, total 8, replica      7 PARTITION_FENCE  partition 4         11 EPOCH   see `epochs`
//!   4 DROPPED  key                                    8 NOTE             topic 1             12 STUB    replica
//! ```
//!
//! A value's type is stored as its fixed number (`call::Kind`), so a new type needs no new format. Neither does a new kind of
//! record that older releases may ignore: readers skip unknown kinds.
//!
//! Lives here: the bytes of one record.
//! Not here: checksums (`frame`), long values (`pieces`), a record's effect on an engine (`shard::disk`).

use super::ask::Blocks;
use crate::call::Kind;
use crate::command::{Replica, Typing, Value};
use crate::key::{Key, PARTITIONS_COUNT, length};
use crate::limits::{ITEM_KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX};
use crate::time::{Expiry, Timestamp};
use crate::version::Version;

/// One entry of a log or a snapshot. Keys are in plain bytes. Values may have any form, and are read back as [`Value::Bytes`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Record<'a> {
    /// A whole item, or a tombstone.
    Item {
        /// The item.
        replica: Replica<'a>,
        /// How often the item was used recently.
        uses: u8,
    },
    /// Changes of a long collection.
    Change {
        /// The item, with the changes as its value.
        replica: Replica<'a>,
        /// The version that the changes apply to.
        base: Version,
    },
    /// A part of a long collection.
    Part {
        /// The item, with the part as its value.
        replica: Replica<'a>,
        /// The part's index, from 0.
        index: u32,
        /// This part completes the collection.
        is_last: bool,
        /// The length of the packed collection.
        total_bytes: u64,
    },
    /// This node no longer has a key. Unlike a tombstone, this says nothing about other nodes.
    Dropped {
        /// The key.
        key: Key<'a>,
        /// The version of the removal, or none if the order of the log decides.
        version: Version,
    },
    /// Everything below this version is flushed.
    Fence(Version),
    /// A flush is planned for this moment.
    FlushAt(Timestamp),
    /// A fence has replaced tombstones of a partition.
    PartitionFence {
        /// The partition.
        partition: u32,
        /// The fence.
        version: Version,
    },
    /// Opaque bytes of a higher layer.
    Note {
        /// Identifies the writer of the note.
        topic: u8,
        /// Free for the writer's use.
        version: Version,
        /// The note.
        bytes: &'a [u8],
    },
    /// An item whose value lies in a file of the flash tier.
    Stub {
        /// The item, with the place and the checksum of its value as its value.
        replica: Replica<'a>,
        /// How often the item was used recently.
        uses: u8,
    },
}

impl<'a> Record<'a> {
    /// The key that the record is about.
    #[inline]
    pub fn key(&self) -> Option<Key<'a>> {
        match self {
            Self::Dropped { key, .. } => Some(*key),
            _ => self.replica().map(|replica| replica.key),
        }
    }

    #[inline]
    pub(super) fn value(&self) -> Value<'a> {
        match self {
            Self::Note { bytes, .. } => Value::Bytes(bytes),
            _ => self.replica().map_or(Value::EMPTY, |replica| replica.value),
        }
    }

    #[inline]
    fn replica(&self) -> Option<&Replica<'a>> {
        match self {
            Self::Item { replica, .. }
            | Self::Change { replica, .. }
            | Self::Part { replica, .. }
            | Self::Stub { replica, .. } => Some(replica),
            _ => None,
        }
    }

    /// An upper bound of the record's length without its value, also within a `LONG`.
    pub(super) fn fields_bytes_max(&self) -> usize {
        fields_bytes_max(self.key().map_or(0, |key| key.bytes.len())).max(FIELDS_BYTES_MAX)
    }

    /// Returns the parts of an item that has a short key, and needs none of the rarer fields; `None` for any other record.
    #[inline(always)]
    pub(super) fn as_plain(&self) -> Option<Plain<'a>> {
        let Self::Item { replica, uses: 0 } = self else { return None };
        let Replica { key, value: Value::Bytes(value), client_flags, version, cas_override: None, expiry, typing, .. } =
            *replica
        else {
            return None;
        };
        let has_marks = replica.stale || replica.token_sent || replica.tombstone;
        (!has_marks && key.bytes.len() <= SHORT_KEY_BYTES_MAX).then_some(Plain {
            key: key.bytes,
            value,
            client_flags,
            version,
            expiry,
            typing,
        })
    }

    /// Writes all but the value, `fields_bytes_max` at most. [`close`] fills the length in.
    #[inline]
    pub(super) fn encode_fields(&self, output: &mut Blocks) {
        match self {
            Self::Item { replica, uses } | Self::Stub { replica, uses } => {
                open(if matches!(self, Self::Item { .. }) { ITEM } else { STUB }, replica.version.bits(), output);
                encode_replica(replica, *uses, output);
            }
            Self::Change { replica, base } => {
                open(CHANGE, replica.version.bits(), output);
                output.put(&base.bits().to_le_bytes());
                encode_replica(replica, 0, output);
            }
            Self::Part { replica, index, is_last, total_bytes } => {
                open(PART, replica.version.bits(), output);
                output.put(&index.to_le_bytes());
                output.put(&[u8::from(*is_last)]);
                output.put(&total_bytes.to_le_bytes());
                encode_replica(replica, 0, output);
            }
            Self::Dropped { key, version } => {
                open(DROPPED, version.bits(), output);
                encode_key(key, output);
            }
            Self::Fence(version) => open(FENCE, version.bits(), output),
            Self::FlushAt(moment) => open(FLUSH_AT, moment.unix_ms, output),
            Self::PartitionFence { partition, version } => {
                open(PARTITION_FENCE, version.bits(), output);
                output.put(&partition.to_le_bytes());
            }
            Self::Note { topic, version, .. } => {
                open(NOTE, version.bits(), output);
                output.put(&[*topic]);
            }
        }
    }

    /// Writes the record from its kind on, for a container that stores lengths itself.
    pub(crate) fn to_bytes(self, scratch: &mut Blocks, output: &mut Vec<u8>) {
        if scratch.capacity() < self.fields_bytes_max() {
            *scratch = Blocks::with_capacity(self.fields_bytes_max());
        }
        scratch.resize(0);
        self.encode_fields(scratch);
        output.extend_from_slice(&scratch[3..]);
        self.value().each_slice(|slice| output.extend_from_slice(slice));
    }

    /// Decodes the output of `to_bytes`.
    pub(crate) fn from_bytes(bytes: &'a [u8]) -> Option<Self> {
        bytes.split_first().and_then(|(kind, fields)| Self::decode(*kind, Fields(fields)))
    }

    /// Decodes a record. `None` for an unknown kind, and for fields that no writer produces.
    ///
    /// Inlined with all its parts, so that a record is built in place: 30 ns instead of 70.
    #[inline(always)]
    fn decode(kind: u8, mut fields: Fields<'a>) -> Option<Self> {
        let version = fields.version()?;
        Some(match kind {
            ITEM => {
                let (replica, uses) = fields.replica(version)?;
                Self::Item { replica, uses }
            }
            STUB => {
                let (replica, uses) = fields.replica(version)?;
                Self::Stub { replica, uses }
            }
            CHANGE => Self::Change { base: fields.version()?, replica: fields.replica(version)?.0 },
            PART => Self::Part {
                index: fields.u32()?,
                is_last: fields.u8()? != 0,
                total_bytes: fields.u64()?,
                replica: fields.replica(version)?.0,
            },
            DROPPED => Self::Dropped { key: fields.key()?, version },
            FENCE => Self::Fence(version),
            FLUSH_AT => Self::FlushAt(Timestamp { unix_ms: version.bits() }),
            PARTITION_FENCE => {
                Self::PartitionFence { partition: fields.u32().filter(|&index| index < PARTITIONS_COUNT)?, version }
            }
            NOTE => Self::Note { topic: fields.u8()?, version, bytes: fields.0 },
            _ => return None,
        })
    }
}

/// An item without marks or uses: nearly every record of a busy log.
#[derive(Clone, Copy)]
pub(super) struct Plain<'a> {
    key: &'a [u8],
    pub value: &'a [u8],
    client_flags: u32,
    version: Version,
    expiry: Expiry,
    typing: Typing,
}

impl Plain<'_> {
    /// Writes the bytes of [`Record::encode_fields`] and the value, in three pieces. Returns their length.
    #[inline(always)]
    pub fn encode(self, output: &mut Blocks) -> usize {
        let (mut fields, mut end, mut marks) = ([0; PLAIN_FIELDS_BYTES_MAX], OPENING_BYTES + 1, 0);
        for (mark, is_there, field) in
            [(HAS_EXPIRY, self.expiry != Expiry::NEVER, self.expiry.0), (HAS_FLAGS, self.client_flags != 0, self.client_flags)]
        {
            if is_there {
                fields[end..end + 4].copy_from_slice(&field.to_le_bytes());
                (end, marks) = (end + 4, marks | mark);
            }
        }
        if self.typing != Typing::default() {
            let [low, high] = self.typing.early_ms.to_le_bytes();
            fields[end..end + 3].copy_from_slice(&[self.typing.kind.0, low, high]);
            (end, marks) = (end + 3, marks | HAS_TYPING);
        }
        fields[end..end + 2].copy_from_slice(&(self.key.len() as u16).to_le_bytes());
        let (start, bytes) = (output.len(), end + 2 + self.key.len() + self.value.len());
        fields[..4].copy_from_slice(&((bytes - 4) as u32 | u32::from(ITEM) << 24).to_le_bytes());
        fields[4..OPENING_BYTES].copy_from_slice(&self.version.bits().to_le_bytes());
        fields[OPENING_BYTES] = marks;
        // A fixed length is stored without a call of `memcpy`.
        output.put(&fields);
        output.resize(start + end + 2);
        output.put(self.key);
        output.put(self.value);
        bytes
    }
}

/// Records that were read, in their order.
#[derive(Clone, Debug, Default)]
pub struct Records<'a> {
    /// The kind and the rest of a record that was joined from pieces. It comes first.
    pub(super) joined: Option<(u8, Fields<'a>)>,
    pub(super) rest: Fields<'a>,
    /// The initial number of records, including those that are skipped.
    pub(super) stored_count: usize,
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Record<'a>> {
        loop {
            let (kind, fields) = self.joined.take().or_else(|| self.rest.record())?;
            if let Some(record) = Record::decode(kind, fields) {
                return Some(record);
            }
        }
    }
}

/// Begins a record with the number that every kind has.
#[inline]
pub(super) fn open(kind: u8, number: u64, output: &mut Blocks) {
    output.put(&(u128::from(number) << 32 | u128::from(kind) << 24).to_le_bytes()[..OPENING_BYTES]);
}

/// Ends the record that begins at `start`.
#[inline]
pub(super) fn close(start: usize, output: &mut Blocks) {
    let record = &mut output[start..];
    let length = record.len() - 4;
    record[..3].copy_from_slice(&length.to_le_bytes()[..3]);
}

#[inline]
fn encode_replica(replica: &Replica<'_>, uses: u8, output: &mut Blocks) {
    let mark = |mark: u8, is_set: bool| if is_set { mark } else { 0 };
    let marks = mark(HAS_EXPIRY, replica.expiry != Expiry::NEVER)
        | mark(HAS_FLAGS, replica.client_flags != 0)
        | mark(HAS_CAS, replica.cas_override.is_some())
        | mark(HAS_TYPING, replica.typing != Typing::default())
        | mark(HAS_USES, uses != 0)
        | mark(STALE, replica.stale)
        | mark(TOKEN_SENT, replica.token_sent)
        | mark(TOMBSTONE, replica.tombstone);
    output.put(&[marks]);
    if marks & HAS_EXPIRY != 0 {
        output.put(&replica.expiry.0.to_le_bytes());
    }
    if marks & HAS_FLAGS != 0 {
        output.put(&replica.client_flags.to_le_bytes());
    }
    if let Some(cas) = replica.cas_override {
        output.put(&cas.to_le_bytes());
    }
    if marks & HAS_TYPING != 0 {
        output.put(&[replica.typing.kind.0]);
        output.put(&replica.typing.early_ms.to_le_bytes());
    }
    if marks & HAS_USES != 0 {
        output.put(&[uses]);
    }
    encode_key(&replica.key, output);
}

#[inline]
fn encode_key(key: &Key<'_>, output: &mut Blocks) {
    debug_assert!(key.bytes.len() <= ITEM_KEY_BYTES_MAX);
    length::write_key(key.bytes, |bytes| output.put(bytes));
}

/// A cursor that takes fields from the front of a slice. Each method returns `None` if too few bytes are left.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    #[inline]
    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    #[inline]
    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline]
    pub fn version(&mut self) -> Option<Version> {
        self.u64().map(Version::from_bits)
    }

    /// Takes a length of three bytes, and the byte after it.
    #[inline]
    pub fn length_and_byte(&mut self) -> Option<(usize, u8)> {
        self.u32().map(|word| (word as usize & 0xff_ffff, (word >> 24) as u8))
    }

    /// Takes a record, and returns its kind and its remaining bytes.
    #[inline]
    pub fn record(&mut self) -> Option<(u8, Self)> {
        let (length, kind) = self.length_and_byte()?;
        Some((kind, Self(self.bytes(length)?)))
    }

    #[inline(always)]
    fn key(&mut self) -> Option<Key<'a>> {
        length::read_key(&mut self.0).filter(|key| key.len() <= ITEM_KEY_BYTES_MAX).map(Key::new)
    }

    /// Decodes a replica, whose value is all remaining bytes, and its use count.
    #[inline(always)]
    fn replica(mut self, version: Version) -> Option<(Replica<'a>, u8)> {
        let marks = self.u8()?;
        let has = |mark: u8| marks & mark != 0;
        let expiry = if has(HAS_EXPIRY) { Expiry(self.u32()?) } else { Expiry::NEVER };
        let client_flags = if has(HAS_FLAGS) { self.u32()? } else { 0 };
        let cas_override = if has(HAS_CAS) { Some(self.u64()?) } else { None };
        let typing = match has(HAS_TYPING) {
            true => Typing { kind: Kind(self.u8()?), early_ms: self.u16().filter(|&ms| ms < 1000)? },
            false => Typing::default(),
        };
        let uses = if has(HAS_USES) { self.u8()? } else { 0 };
        let (key, value) = (self.key()?, Value::Bytes(self.0));
        let (stale, token_sent, tombstone) = (has(STALE), has(TOKEN_SENT), has(TOMBSTONE));
        Some((Replica { key, value, client_flags, version, cas_override, expiry, stale, token_sent, tombstone, typing }, uses))
    }
}

/// An upper bound of the fields of a record whose key has this length.
pub(super) const fn fields_bytes_max(key_bytes: usize) -> usize {
    key_bytes + 64
}

/// Length, kind and version.
pub(super) const OPENING_BYTES: usize = 12;
/// `Record::fields_bytes_max` of any record without a long key.
pub(super) const FIELDS_BYTES_MAX: usize = fields_bytes_max(SHORT_KEY_BYTES_MAX);
/// The opening, marks, expiry, client flags, typing, and the length of the key.
const PLAIN_FIELDS_BYTES_MAX: usize = OPENING_BYTES + 14;

pub(super) const ITEM: u8 = 1;
pub(super) const CHANGE: u8 = 2;
pub(super) const PART: u8 = 3;
const DROPPED: u8 = 4;
const FENCE: u8 = 5;
const FLUSH_AT: u8 = 6;
const PARTITION_FENCE: u8 = 7;
const NOTE: u8 = 8;
pub(super) const LONG: u8 = 9;
pub(super) const PIECE: u8 = 10;
pub(super) const EPOCH: u8 = 11;
const STUB: u8 = 12;

const HAS_EXPIRY: u8 = 1;
const HAS_FLAGS: u8 = 2;
const HAS_CAS: u8 = 4;
const HAS_TYPING: u8 = 8;
const HAS_USES: u8 = 16;
const STALE: u8 = 32;
const TOKEN_SENT: u8 = 64;
const TOMBSTONE: u8 = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_item_has_the_bytes_of_any_other() {
        for (client_flags, expiry, value) in [(0, 0, ""), (7, 0, "v"), (0, 9, "value"), (u32::MAX, u32::MAX, "longer value")] {
            let replica = Replica {
                key: Key::new(b"k"),
                value: Value::Bytes(value.as_bytes()),
                client_flags,
                version: Version::from_bits(0x0102_0304_0506_0708),
                cas_override: None,
                expiry: Expiry(expiry),
                stale: false,
                token_sent: false,
                tombstone: false,
                typing: if value.len() > 1 { Typing { kind: Kind::HASH, early_ms: 999 } } else { Typing::default() },
            };
            let record = Record::Item { replica, uses: 0 };
            let (mut plain, mut general) = (Blocks::with_capacity(4096), Blocks::with_capacity(4096));
            assert_eq!(record.as_plain().unwrap().encode(&mut plain), plain.len());
            record.encode_fields(&mut general);
            general.put(value.as_bytes());
            close(0, &mut general);
            assert_eq!(plain[..], general[..]);
            assert!(Record::Item { replica: Replica { stale: true, ..replica }, uses: 0 }.as_plain().is_none());
        }
    }
}
