//! The bytes that stand in a record for a value on flash. The log stores them too, so they never change.
//!
//! ```text
//!   | length 4 | address 6 | checksum 4 | stored length 4, if compressed | deadlines 16, if its fields expire |   little-endian
//!
//!   length  = the value's 30 bits | is compressed 1 | is a stub 1: the number of an extent never has this bit
//!   address = offset in the file 44 bits | number of the file 4
//!   deadlines = that of the key 8 | the first of a field 8        in Unix milliseconds, and 0 for none
//! ```
//!
//! The checksum is the low half of XXH3 of the plain value. Bytes that match it are the value, wherever they came from, so a torn,
//! misdirected or reused block needs no test of its own. A compressed value is one LZ4 block.
//!
//! Lives here: this layout. Not here: the rest of a record (`store::item`).

use std::num::NonZeroU64;

use arrayvec::ArrayVec;
use xxhash_rust::xxh3::xxh3_64;

use crate::call::field_expiry::Deadlines;
use crate::command::Value;
use crate::engine::store::item::STUB_BIT;

/// The position of a byte in the tier's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address(u64);

impl Address {
    pub const FILES_MAX: usize = 16;
    pub const FILE_BYTES_MAX: u64 = 1 << OFFSET_BITS;

    pub fn new(file: usize, offset: u64) -> Self {
        debug_assert!(file < Self::FILES_MAX && offset < Self::FILE_BYTES_MAX);
        Self((file as u64) << OFFSET_BITS | offset)
    }

    pub fn file(self) -> usize {
        (self.0 >> OFFSET_BITS) as usize
    }

    pub fn offset(self) -> u64 {
        self.0 % Self::FILE_BYTES_MAX
    }
}

/// The place of a value on flash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stub {
    pub address: Address,
    pub value_bytes: u32,
    /// Its length in the file, which is less than `value_bytes` if it is compressed.
    pub stored_bytes: u32,
    pub checksum: u32,
    /// Those within a hash whose fields expire. `TTL` and the schedule of purges need them without a read.
    pub deadlines: Option<StubDeadlines>,
}

/// `Deadlines` in half their size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StubDeadlines {
    key_ms: Option<NonZeroU64>,
    first_field_ms: Option<NonZeroU64>,
}

impl From<Deadlines> for StubDeadlines {
    fn from(Deadlines { key, first_field }: Deadlines) -> Self {
        Self { key_ms: key.and_then(NonZeroU64::new), first_field_ms: first_field.and_then(NonZeroU64::new) }
    }
}

impl From<StubDeadlines> for Deadlines {
    fn from(StubDeadlines { key_ms, first_field_ms }: StubDeadlines) -> Self {
        Self { key: key_ms.map(u64::from), first_field: first_field_ms.map(u64::from) }
    }
}

impl StubDeadlines {
    fn encode(self) -> [u8; DEADLINES_BYTES] {
        let [key, first_field] = [self.key_ms, self.first_field_ms].map(|ms| u128::from(ms.map_or(0, u64::from)));
        (first_field << 64 | key).to_le_bytes()
    }

    fn decode(bytes: [u8; DEADLINES_BYTES]) -> Self {
        let both = u128::from_le_bytes(bytes);
        Self { key_ms: NonZeroU64::new(both as u64), first_field_ms: NonZeroU64::new((both >> 64) as u64) }
    }
}

impl Stub {
    /// The length of the longest stub.
    pub const BYTES_MAX: usize = PLAIN_BYTES + 4 + DEADLINES_BYTES;

    pub fn checksum_of(value: &[u8]) -> u32 {
        xxh3_64(value) as u32
    }

    pub fn is_compressed(&self) -> bool {
        self.stored_bytes != self.value_bytes
    }

    /// Whether these bytes are the value.
    pub fn matches(&self, value: &[u8]) -> bool {
        value.len() == self.value_bytes as usize && Self::checksum_of(value) == self.checksum
    }

    pub fn encode(&self) -> ArrayVec<u8, { Self::BYTES_MAX }> {
        let length = self.value_bytes | STUB_BIT | if self.is_compressed() { COMPRESSED_BIT } else { 0 };
        let mut bytes = [0; Self::BYTES_MAX];
        bytes[..4].copy_from_slice(&length.to_le_bytes());
        bytes[4..10].copy_from_slice(&self.address.0.to_le_bytes()[..6]);
        bytes[10..PLAIN_BYTES].copy_from_slice(&self.checksum.to_le_bytes());
        bytes[PLAIN_BYTES..][..4].copy_from_slice(&self.stored_bytes.to_le_bytes());
        let mut bytes = ArrayVec::from(bytes);
        bytes.truncate(PLAIN_BYTES + if self.is_compressed() { 4 } else { 0 });
        bytes.extend(self.deadlines.into_iter().flat_map(StubDeadlines::encode));
        bytes
    }

    /// The value's length, by the first field of its stub.
    pub fn value_bytes_in(length: u32) -> u32 {
        length % COMPRESSED_BIT
    }

    /// The stub that a record of the log has as its value.
    pub fn of_value(value: Value<'_>) -> Option<Self> {
        let Value::Bytes(bytes) = value else { return None };
        Self::decode(bytes)
    }

    /// `None` if these bytes are no stub.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let ([a, b, c, d, e, f], rest) = rest.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (rest, deadlines) = match rest.split_last_chunk() {
            Some((rest, deadlines)) => (rest, Some(StubDeadlines::decode(*deadlines))),
            None => (rest, None),
        };
        let length = u32::from_le_bytes(*length);
        let value_bytes = Self::value_bytes_in(length);
        let stored_bytes = match length & COMPRESSED_BIT {
            0 => rest.is_empty().then_some(value_bytes)?,
            _ => Some(u32::from_le_bytes(rest.try_into().ok()?)).filter(|bytes| *bytes < value_bytes)?,
        };
        let address = Address(u64::from_le_bytes([*a, *b, *c, *d, *e, *f, 0, 0]));
        let stub = Self { address, value_bytes, stored_bytes, checksum: u32::from_le_bytes(*checksum), deadlines };
        (length & STUB_BIT != 0 && stored_bytes > 0).then_some(stub)
    }
}

const OFFSET_BITS: u32 = 44;
const COMPRESSED_BIT: u32 = 1 << 30;
/// Length of the stub of a value that is not compressed.
const PLAIN_BYTES: usize = 14;
const DEADLINES_BYTES: usize = 16;

const _: () = assert!(crate::limits::ITEM_BYTES_MAX - crate::limits::item_total_bytes(0, 0) < COMPRESSED_BIT as usize);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_stub_never_change() {
        let plain = Stub {
            address: Address::new(2, 0x0123_4567_89ab),
            value_bytes: 4096,
            stored_bytes: 4096,
            checksum: 7,
            deadlines: None,
        };
        let bytes = [0, 0x10, 0, 0x80, 0xab, 0x89, 0x67, 0x45, 0x23, 0x21, 7, 0, 0, 0];
        assert_eq!((&plain.encode()[..], Stub::decode(&bytes)), (&bytes[..], Some(plain)));
        let compressed = Stub { stored_bytes: 258, ..plain };
        let bytes = [0, 0x10, 0, 0xc0, 0xab, 0x89, 0x67, 0x45, 0x23, 0x21, 7, 0, 0, 0, 2, 1, 0, 0];
        assert_eq!((&compressed.encode()[..], Stub::decode(&bytes)), (&bytes[..], Some(compressed)));
        assert!((0..bytes.len()).all(|cut| Stub::decode(&bytes[..cut]).is_none()));
        let deadlines = Some(Deadlines { key: None, first_field: Some(0x0102_0304_0506) }.into());
        for (stub, front) in
            [(Stub { deadlines, ..plain }, plain.encode()), (Stub { deadlines, ..compressed }, compressed.encode())]
        {
            let bytes = [&front[..], &[0; 8], &[6, 5, 4, 3, 2, 1, 0, 0]].concat();
            assert_eq!((&stub.encode()[..], Stub::decode(&bytes)), (&bytes[..], Some(stub)));
        }
        assert_eq!(Stub::checksum_of(b""), 0x38d3_94c2);
    }
}
