//! Reads and writes the record of one item: its bytes in a segment.
//!
//! ```text
//!   0         8        12     16      18
//!   | version | expiry | word | marks | client flags 4 B if not 0 | CAS 8 B if not the version | type 4 B | key | value | 0..1 B |
//!
//!   word  = value length 19 bits | has a type 1 | key length 8 bits | has client flags 1 | has CAS 1 | value is an extent 1 | tombstone 1
//!   marks = stale 1 | token sent 1 | seconds from writing to last use 14 bits
//!   type  = kind 8 bits | milliseconds before the expiry at which the item ends 10 | more key length 12 | room 2             if one is not 0
//!
//!   room  = none                       behind                         in front
//!           | .. key | value | 0..1 |  | .. key | value | idle ... |  | .. key | idle ... | value |
//! ```
//!
//! A record has an 18-byte header, and only the optional fields that are set. The version contains the time of writing, and the
//! last use is stored relative to it: exact for the first 68 minutes, then in steps of 4 s up to 5.7 hours, 16 s up to a day, and
//! 128 s up to a week, where it saturates. If the value is an extent of the log, the record holds the extent's 4-byte number
//! instead, then the numbers of its pages if it has any, and the bytes after the last whole page. If the value is on flash, the record
//! has the same bit, and holds a `flash::Stub`.
//!
//! Redis keys may be longer than the word can express. The type field, which other records lack, adds steps of 16 bytes: so long
//! keys cost short ones neither bytes nor time.
//!
//! A record with room has spare capacity: its length is rounded up to one of four steps between two powers of two. So its length
//! follows from that of its value, as for other records. A value that grows or shrinks within the capacity stays in place, and a
//! change at its idle end moves no other bytes.
//!
//! Lives here: the layout, reading and writing it. Not here: where records lie (`segment`), the index, the meaning of commands.

use std::ops::Range;

use crate::call::{Deadline, Kind};
use crate::command::{Item, Set, Typing};
use crate::engine::flash::Stub;
use crate::limits::COPIED_VALUE_BYTES_MAX;
use crate::time::{Expiry, Seconds, Timestamp};
use crate::version::Version;

/// The fields that decide the layout of a record, fixed before it is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Shape {
    pub key_bytes: usize,
    /// Bytes in the record of the value, or of the reference to its extent.
    pub value_bytes: usize,
    pub client_flags: u32,
    pub cas_override: Option<u64>,
    /// The value is an extent of the log.
    pub extended: bool,
    /// The key was deleted: there is nothing to read, but older replicas must not restore it.
    pub tombstone: bool,
    /// Type of the value, the milliseconds of its expiry, the rest of the key's length, and whether there is spare capacity.
    pub type_field: TypeField,
}

/// The side on which a record has spare capacity for its value to grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) enum Room {
    #[default]
    None,
    Behind,
    InFront,
}

/// The type field of a record, which is omitted if it is 0: see the head of this file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct TypeField(u32);

impl TypeField {
    /// The type field of an item with a key of this length.
    #[inline]
    pub fn new(typing: Typing, key_bytes: usize) -> Self {
        let key_more = key_bytes.saturating_sub(KEY_MASK as usize).div_ceil(KEY_STEP_BYTES) as u32;
        Self(u32::from(typing.kind.0) | (u32::from(typing.early_ms) & EARLY_MASK) << EARLY_SHIFT | key_more << KEY_MORE_SHIFT)
    }

    /// Adds spare capacity to the field, which must not be 0.
    #[inline]
    pub fn with_room(self, room: Room) -> Self {
        debug_assert_ne!(self.0, 0);
        Self(self.0 | (room as u32) << ROOM_SHIFT)
    }

    #[inline]
    fn room(self) -> Room {
        match self.0 >> ROOM_SHIFT {
            0 => Room::None,
            1 => Room::Behind,
            _ => Room::InFront,
        }
    }

    #[inline]
    fn typing(self) -> Typing {
        Typing { kind: Kind(self.0 as u8), early_ms: (self.0 >> EARLY_SHIFT & EARLY_MASK) as u16 }
    }

    /// Length of the key beyond the length in the word.
    #[inline]
    fn key_more(self) -> usize {
        (self.0 >> KEY_MORE_SHIFT & KEY_MORE_MASK) as usize * KEY_STEP_BYTES
    }
}

/// The fields of a record that can change in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Stamp {
    pub version: Version,
    pub expiry: Expiry,
    pub stale: bool,
    pub token_sent: bool,
}

impl Shape {
    /// Bytes from the start of the record to its value.
    #[inline]
    pub fn value_offset(&self) -> usize {
        if self.type_field.room() == Room::InFront { self.record_bytes() - self.value_bytes } else { self.head_bytes() }
    }

    /// Bytes from the start of the record to the end of its key.
    #[inline]
    fn head_bytes(&self) -> usize {
        let flags_bytes = if self.client_flags == 0 { 0 } else { 4 };
        let cas_bytes = if self.cas_override.is_some() { 8 } else { 0 };
        let type_bytes = if self.type_field.0 == 0 { 0 } else { TYPE_BYTES };
        HEADER_BYTES + flags_bytes + cas_bytes + type_bytes + self.key_bytes
    }

    /// Bytes of the record, padding included.
    #[inline]
    pub fn record_bytes(&self) -> usize {
        let bytes = self.head_bytes() + self.value_bytes;
        if self.type_field.room() == Room::None { padded(bytes) } else { roomy(bytes) }
    }

    /// Writes everything but the value to the front of `record`.
    #[inline]
    pub fn write(&self, record: &mut [u8], key: &[u8], stamp: Stamp) {
        debug_assert!(key.len() == self.key_bytes && self.value_bytes <= VALUE_BYTES_MAX);
        debug_assert!(key.len() - self.type_field.key_more() <= KEY_MASK as usize);
        let word = self.value_bytes as u32
            | ((self.key_bytes - self.type_field.key_more()) as u32) << KEY_SHIFT
            | if self.client_flags != 0 { FLAGS_BIT } else { 0 }
            | if self.cas_override.is_some() { CAS_BIT } else { 0 }
            | if self.type_field.0 != 0 { TYPE_BIT } else { 0 }
            | if self.extended { EXTENT_BIT } else { 0 }
            | if self.tombstone { TOMBSTONE_BIT } else { 0 };
        record[8..12].copy_from_slice(&stamp.expiry.0.to_le_bytes());
        record[12..16].copy_from_slice(&word.to_le_bytes());
        record[..8].copy_from_slice(&stamp.version.bits().to_le_bytes());
        record[16..18].copy_from_slice(&marks(stamp, 0).to_le_bytes());
        let mut at = HEADER_BYTES;
        if self.client_flags != 0 {
            record[at..at + 4].copy_from_slice(&self.client_flags.to_le_bytes());
            at += 4;
        }
        if let Some(cas) = self.cas_override {
            record[at..at + 8].copy_from_slice(&cas.to_le_bytes());
            at += 8;
        }
        if self.type_field.0 != 0 {
            record[at..at + TYPE_BYTES].copy_from_slice(&self.type_field.0.to_le_bytes());
            at += TYPE_BYTES;
        }
        record[at..at + key.len()].copy_from_slice(key);
    }
}

/// A record as it lies in a segment.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Record<'a> {
    bytes: &'a [u8],
}

impl<'a> Record<'a> {
    /// Whether the record has a type field, which plain items lack.
    #[inline]
    pub fn has_type_field(&self) -> bool {
        self.word() & TYPE_BIT != 0
    }

    /// The record in exactly these bytes.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        debug_assert_eq!(bytes.len(), size(bytes));
        Self { bytes }
    }

    /// Length with padding.
    #[inline]
    pub fn record_bytes(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    fn word(&self) -> u32 {
        u32_at(self.bytes, 12)
    }

    #[inline]
    fn marks(&self) -> u16 {
        u16::from_le_bytes([self.bytes[16], self.bytes[17]])
    }

    #[inline]
    pub fn version(&self) -> Version {
        Version::from_bits(u64_at(self.bytes, 0))
    }

    #[inline]
    pub fn expiry(&self) -> Expiry {
        Expiry(u32_at(self.bytes, 8))
    }

    #[inline]
    pub fn stale(&self) -> bool {
        self.marks() & STALE_BIT != 0
    }

    #[inline]
    pub fn token_sent(&self) -> bool {
        self.marks() & TOKEN_BIT != 0
    }

    #[inline]
    pub fn stamp(&self) -> Stamp {
        Stamp { version: self.version(), expiry: self.expiry(), stale: self.stale(), token_sent: self.token_sent() }
    }

    /// Whether the value lies outside the record: in an extent of the log, or on flash.
    #[inline]
    pub fn is_extended(&self) -> bool {
        self.word() & EXTENT_BIT != 0
    }

    /// Whether the record only marks its key as deleted.
    #[inline]
    pub fn is_tombstone(&self) -> bool {
        self.word() & TOMBSTONE_BIT != 0
    }

    /// The item's type, and the milliseconds of its expiry.
    #[inline]
    pub fn typing(&self) -> Typing {
        if self.word() & TYPE_BIT == 0 { Typing::default() } else { type_field(self.bytes, type_offset(self.word())).typing() }
    }

    /// Whether the item has expired, to the millisecond: that may be within the second before its stored expiry.
    #[inline]
    pub fn has_ended(&self, now: Timestamp) -> bool {
        let expiry = self.expiry();
        expiry.expired(now.seconds())
            || (self.word() & TYPE_BIT != 0
                && expiry != Expiry::NEVER
                && u64::from(expiry.0) * 1000 - u64::from(self.typing().early_ms) <= now.unix_ms)
    }

    #[inline(always)]
    pub fn key(&self) -> &'a [u8] {
        let (start, length) = key_place(self.bytes);
        &self.bytes[start..start + length]
    }

    /// The side on which the record has spare capacity.
    #[inline]
    pub fn room(&self) -> Room {
        if self.word() & TYPE_BIT == 0 { Room::None } else { type_field(self.bytes, type_offset(self.word())).room() }
    }

    /// Offset of the value. It may differ from the offset of the record's shape, because a type field that has become 0 keeps its
    /// bytes.
    #[inline]
    pub fn value_offset(&self) -> usize {
        let word = self.word();
        if word & TYPE_BIT != 0 && self.room() == Room::InFront {
            return self.bytes.len() - (word & VALUE_MASK) as usize;
        }
        let (start, length) = key_place(self.bytes);
        start + length
    }

    /// Length of the record if its value had `value_bytes`.
    #[inline]
    pub fn record_bytes_with(&self, value_bytes: usize) -> usize {
        let (start, length) = key_place(self.bytes);
        let bytes = start + length + value_bytes;
        if self.room() == Room::None { padded(bytes) } else { roomy(bytes) }
    }

    /// The value, or the reference to its extent.
    #[inline(always)]
    pub fn value(&self) -> &'a [u8] {
        let start = self.value_offset();
        &self.bytes[start..start + (self.word() & VALUE_MASK) as usize]
    }

    /// The number of the value's extent. `None` if the value lies in the record, or on flash.
    #[inline]
    pub fn extent(&self) -> Option<u32> {
        self.is_extended().then(|| u32_at(self.value(), 0)).filter(|id| id & STUB_BIT == 0)
    }

    /// The place of the value, if it is on flash.
    #[inline]
    pub fn stub(&self) -> Option<Stub> {
        if self.is_extended() { Stub::decode(self.value()) } else { None }
    }

    #[inline]
    pub fn client_flags(&self) -> u32 {
        if self.word() & FLAGS_BIT != 0 { u32_at(self.bytes, HEADER_BYTES) } else { 0 }
    }

    /// The CAS that a client has set, or that a touch has kept, instead of the version.
    #[inline]
    pub fn cas_override(&self) -> Option<u64> {
        let word = self.word();
        let at = HEADER_BYTES + if word & FLAGS_BIT != 0 { 4 } else { 0 };
        (word & CAS_BIT != 0).then(|| u64_at(self.bytes, at))
    }

    /// The CAS that clients see.
    #[inline]
    pub fn cas(&self) -> u64 {
        self.cas_override().filter(|_| self.grace_s() == 0).unwrap_or(self.version().bits())
    }

    /// Seconds that a value loaded from an upstream stays after clients see it expire: see `upstream::loads::stale`. 0 for any
    /// other item.
    #[inline]
    pub fn grace_s(&self) -> u32 {
        grace_of(self.cas_override(), self.version())
    }

    /// The expiry that clients see.
    #[inline]
    pub fn life_end(&self) -> Expiry {
        Expiry(self.expiry().0.saturating_sub(self.grace_s()))
    }

    /// That expiry in milliseconds; `None` for an item that never expires, and for a tombstone.
    #[inline]
    pub fn deadline(&self) -> Deadline {
        self.typing().deadline(self.life_end()).filter(|_| !self.is_tombstone())
    }

    /// The shape that this record has, without its spare capacity.
    pub fn exact_shape(&self) -> Shape {
        Shape {
            key_bytes: self.key().len(),
            value_bytes: self.value().len(),
            client_flags: self.client_flags(),
            cas_override: self.cas_override(),
            extended: self.is_extended(),
            tombstone: self.is_tombstone(),
            type_field: TypeField::new(self.typing(), self.key().len()),
        }
    }

    /// Seconds since the last use.
    #[inline]
    pub fn idle_s(&self, now: Seconds) -> u32 {
        idle_s(self.bytes, now)
    }

    /// Whether the item has expired or was flushed.
    #[inline]
    pub fn unreadable(&self, now: Seconds, fence: Version) -> bool {
        self.expiry().expired(now) || self.version() < fence
    }
}

/// The decoded record of a readable string that lies in the record, and has no meta marks and no grace period.
pub(in crate::engine) struct PlainRecord<'a> {
    header: &'a [u8; HEADER_BYTES],
    /// The bytes from the start of the record on.
    bytes: &'a [u8],
    client_flags: u32,
    value: &'a [u8],
}

impl<'a> PlainRecord<'a> {
    /// The record at the front of `bytes`, if it is plain and has this key.
    #[inline(always)]
    pub fn of(bytes: &'a [u8], key: &[u8], now: Seconds, fence: Version) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        // An item may expire within the second before its stored expiry.
        let may_have_ended = Expiry(u32_at(header, 8)).expired(Seconds(now.0.saturating_add(1)));
        if may_have_ended || Version::from_bits(u64_at(header, 0)) < fence || is_marked(header) {
            return None;
        }
        let (word, mut rest, mut client_flags) = (u32_at(header, 12), rest, 0);
        if word & (EXTENT_BIT | TOMBSTONE_BIT) != 0 {
            return None;
        }
        if word & FLAGS_BIT != 0 {
            (client_flags, rest) = (u32_at(rest, 0), &rest[4..]);
        }
        // One test for both fields, which most records lack.
        if word & (CAS_BIT | TYPE_BIT) != 0 {
            rest = Self::skip_rare_fields(header, rest)?;
        }
        let (own_key, rest) = rest.split_at_checked((word >> KEY_SHIFT & KEY_MASK) as usize)?;
        let value = rest.get(..(word & VALUE_MASK) as usize)?;
        is_same_key(own_key, key).then_some(Self { header, bytes, client_flags, value })
    }

    /// Returns the bytes after the CAS and the type field; `None` if one of them makes the record unusual.
    #[inline(always)]
    fn skip_rare_fields(header: &[u8; HEADER_BYTES], mut rest: &'a [u8]) -> Option<&'a [u8]> {
        if u32_at(header, 12) & CAS_BIT != 0 {
            let version = Version::from_bits(u64_at(header, 0));
            rest = rest.get(8..).filter(|_| grace_of(Some(u64_at(rest, 0)), version) == 0)?;
        }
        if u32_at(header, 12) & TYPE_BIT != 0 {
            // For a string with a short key, the type field holds only the milliseconds of the expiry.
            rest = rest.get(TYPE_BYTES..).filter(|_| u32_at(rest, 0) & !(EARLY_MASK << EARLY_SHIFT) == 0)?;
        }
        Some(rest)
    }

    #[inline]
    pub fn expiry(&self) -> Expiry {
        Expiry(u32_at(self.header, 8))
    }

    #[inline]
    pub fn version(&self) -> Version {
        Version::from_bits(u64_at(self.header, 0))
    }

    /// Whether the record of `set` would have the same fields, of the same lengths.
    #[inline]
    pub fn has_shape_of(&self, set: &Set<'_>) -> bool {
        let fields = if set.client_flags != 0 { FLAGS_BIT } else { 0 };
        self.value.len() == set.value.len() && u32_at(self.header, 12) & (FLAGS_BIT | CAS_BIT | TYPE_BIT) == fields
    }

    #[inline(always)]
    pub fn value(&self) -> &'a [u8] {
        self.value
    }

    /// Where the value lies in the record.
    #[inline(always)]
    pub fn value_range(&self) -> Range<usize> {
        let start = self.value.as_ptr().addr() - self.header.as_ptr().addr();
        start..start + self.value.len()
    }

    /// Flags, CAS and expiry, without the value.
    #[inline(always)]
    pub fn item(&self, now: Seconds) -> Item<'static> {
        let (client_flags, expiry, word) = (self.client_flags, self.expiry(), u32_at(self.header, 12));
        let mut cas = u64_at(self.header, 0);
        if word & CAS_BIT != 0 {
            std::hint::cold_path();
            cas = u64_at(self.bytes, type_offset(word) - 8);
        }
        Item { client_flags, expiry, remaining_s: expiry.remaining(now), ..Item::with_cas(cas) }
    }
}

/// Compares keys of 8 to 32 bytes in two pieces that may overlap: a call of `memcmp` costs more than the comparison.
#[inline(always)]
pub(in crate::engine) fn is_same_key(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        length if length != other.len() => false,
        8..16 => one.first_chunk::<8>() == other.first_chunk() && one.last_chunk::<8>() == other.last_chunk(),
        16..=32 => one.first_chunk::<16>() == other.first_chunk() && one.last_chunk::<16>() == other.last_chunk(),
        _ => one == other,
    }
}

/// Writes `set` over a plain record that has its shape.
#[inline]
pub(in crate::engine) fn overwrite(record: &mut [u8], key_bytes: usize, set: &Set<'_>, version: Version, expiry: Expiry) {
    let (header, mut rest) = record.split_at_mut(HEADER_BYTES);
    restamp(header, Stamp { version, expiry, ..Stamp::default() });
    if set.client_flags != 0 {
        rest[..4].copy_from_slice(&set.client_flags.to_le_bytes());
        rest = &mut rest[4..];
    }
    rest[key_bytes..][..set.value.len()].copy_from_slice(set.value);
}

/// Length of the record that starts with these bytes: its header, and its type if it has one.
#[inline]
pub(in crate::engine) fn size(bytes: &[u8]) -> usize {
    let (start, length) = key_place(bytes);
    let word = u32_at(bytes, 12);
    let end = start + length + (word & VALUE_MASK) as usize;
    let has_room = word & TYPE_BIT != 0 && type_field(bytes, type_offset(word)).room() != Room::None;
    if has_room { roomy(end) } else { padded(end) }
}

/// Length of the record with this header. If the header is not enough, the error is the number of bytes that `size` needs.
#[inline]
pub(in crate::engine) fn size_by_header(header: &[u8]) -> Result<usize, usize> {
    let word = u32_at(header, 12);
    let bytes = (word >> KEY_SHIFT & KEY_MASK) as usize + (word & VALUE_MASK) as usize;
    if word & (FLAGS_BIT | CAS_BIT | TYPE_BIT) == 0 {
        return Ok(padded(HEADER_BYTES + bytes));
    }
    let at = type_offset(word);
    if word & TYPE_BIT == 0 { Ok(padded(at + bytes)) } else { Err(at + TYPE_BYTES) }
}

/// The bytes that a get copies of the record that starts with these: its header, and its type if it has one. `None` if the value is not in
/// the record, unless it has pages or a stub. `load` gives the record's bytes at an offset, for their length.
pub(in crate::engine) fn copied_bytes_by_front(bytes: &[u8], load: impl FnOnce(usize) -> Option<[u8; 16]>) -> Option<usize> {
    let (word, (start, length)) = (u32_at(bytes, 12), key_place(bytes));
    let inline_bytes = (word & VALUE_MASK) as usize;
    if word & EXTENT_BIT == 0 {
        return Some(inline_bytes.min(COPIED_VALUE_BYTES_MAX));
    }
    let reference = &load(start + length).filter(|_| inline_bytes >= 8)?;
    Some(match u32_at(reference, 0) {
        length if length & STUB_BIT != 0 => Stub::value_bytes_in(length) as usize,
        _ => (u32_at(reference, EXTENT_ID_BYTES) as usize).min(COPIED_VALUE_BYTES_MAX),
    })
}

/// The type of the record that starts with these bytes: its header, and its type if it has one.
#[inline]
pub(in crate::engine) fn kind_of(bytes: &[u8]) -> Kind {
    let word = u32_at(bytes, 12);
    if word & TYPE_BIT == 0 { Kind::STRING } else { type_field(bytes, type_offset(word)).typing().kind }
}

/// Where the key starts in a record, and its length.
#[inline]
fn key_place(bytes: &[u8]) -> (usize, usize) {
    let word = u32_at(bytes, 12);
    let length = (word >> KEY_SHIFT & KEY_MASK) as usize;
    // Most records have no optional fields before the key.
    if word & (FLAGS_BIT | CAS_BIT | TYPE_BIT) == 0 {
        return (HEADER_BYTES, length);
    }
    let at = type_offset(word);
    if word & TYPE_BIT == 0 { (at, length) } else { (at + TYPE_BYTES, length + type_field(bytes, at).key_more()) }
}

/// Offset of the type field in a record that has one, after client flags and CAS.
#[inline]
fn type_offset(word: u32) -> usize {
    // The two bits are adjacent, and stand for 4 and 8 bytes.
    HEADER_BYTES + 4 * (word / FLAGS_BIT % 4) as usize
}

#[inline]
fn type_field(bytes: &[u8], at: usize) -> TypeField {
    TypeField(u32_at(bytes, at))
}

/// Writes a new stamp over a record; the last use becomes the time of `version`.
#[inline]
pub(in crate::engine) fn restamp(record: &mut [u8], stamp: Stamp) {
    record[..8].copy_from_slice(&stamp.version.bits().to_le_bytes());
    record[8..12].copy_from_slice(&stamp.expiry.0.to_le_bytes());
    record[16..18].copy_from_slice(&marks(stamp, 0).to_le_bytes());
}

/// Sets only the version of a record; the last use becomes the time of `version`.
#[inline]
pub(in crate::engine) fn set_version(header: &mut [u8], version: Version) {
    header[..8].copy_from_slice(&version.bits().to_le_bytes());
    let marks = u16::from_le_bytes([header[16], header[17]]) & (STALE_BIT | TOKEN_BIT);
    header[16..18].copy_from_slice(&marks.to_le_bytes());
}

/// Whether a memcached read must examine the record further: it has expired, was flushed, is a tombstone, has a type field,
/// or its value may be on flash.
#[inline]
pub(in crate::engine) fn is_special(header: &[u8], now: Seconds, fence: Version) -> bool {
    Expiry(u32_at(header, 8)).expired(now)
        || Version::from_bits(u64_at(header, 0)) < fence
        || u32_at(header, 12) & (TOMBSTONE_BIT | TYPE_BIT | EXTENT_BIT) != 0
}

/// Whether a header has a mark that meta commands look at.
#[inline]
pub(in crate::engine) fn is_marked(header: &[u8]) -> bool {
    header[16] & (STALE_BIT | TOKEN_BIT) as u8 != 0
}

/// Seconds since the last use that a header records.
#[inline]
pub(in crate::engine) fn idle_s(header: &[u8], now: Seconds) -> u32 {
    let code = u16::from_le_bytes([header[16], header[17]]) >> TIME_SHIFT;
    now.0.saturating_sub(written(header).0.saturating_add(seconds_of(code)))
}

/// Encodes a grace period for the CAS field of a record. The mark decodes as a grace period only with this version.
pub(in crate::engine) fn grace_mark(version: Version, grace_s: u32) -> u64 {
    version.bits() ^ (GRACE_BIT | u64::from(grace_s) << GRACE_SHIFT)
}

/// Decodes the grace period in a CAS field, in seconds; 0 for a client's CAS.
#[inline]
pub(in crate::engine) fn grace_of(cas_override: Option<u64>, version: Version) -> u32 {
    let mark = cas_override.map_or(0, |cas| cas ^ version.bits());
    if mark & !(u64::from(GRACE_S_MAX) << GRACE_SHIFT) == GRACE_BIT { (mark >> GRACE_SHIFT) as u32 & GRACE_S_MAX } else { 0 }
}

/// Removes the grace period from `record`, which must be a whole record. Its CAS stays.
pub(in crate::engine) fn end_grace(record: &mut [u8]) {
    let at = type_offset(u32_at(record, 12)) - 8;
    record.copy_within(..8, at);
}

/// Longest grace, in seconds: 388 days.
pub(in crate::engine) const GRACE_S_MAX: u32 = (1 << 25) - 1;
const GRACE_SHIFT: u32 = 38;
const GRACE_BIT: u64 = 1 << 63;

/// Sets only the expiry in seconds; `set_early` sets the milliseconds.
#[inline]
pub(in crate::engine) fn set_expiry(record: &mut [u8], expiry: Expiry) {
    record[8..12].copy_from_slice(&expiry.0.to_le_bytes());
}

/// Sets how many milliseconds before its stored expiry the item expires. Takes a whole record. False if that needs a type field
/// and the record has none.
pub(in crate::engine) fn set_early(record: &mut [u8], early_ms: u16) -> bool {
    let word = u32_at(record, 12);
    if word & TYPE_BIT == 0 {
        return early_ms == 0;
    }
    let at = type_offset(word);
    let TypeField(before) = type_field(record, at);
    let after = before & !(EARLY_MASK << EARLY_SHIFT) | (u32::from(early_ms) & EARLY_MASK) << EARLY_SHIFT;
    record[at..at + TYPE_BYTES].copy_from_slice(&after.to_le_bytes());
    true
}

/// Sets the length of a value that was changed in place. The record must keep its length.
#[inline]
pub(super) fn set_value_bytes(record: &mut [u8], value_bytes: usize) {
    let word = u32_at(record, 12) & !VALUE_MASK | value_bytes as u32;
    record[12..16].copy_from_slice(&word.to_le_bytes());
    debug_assert_eq!(size(record), record.len());
}

/// Marks that one client was told to fill the item.
pub(in crate::engine) fn set_token_sent(record: &mut [u8]) {
    record[16] |= TOKEN_BIT as u8;
}

/// Notes a use at `now`.
#[inline(always)]
pub(in crate::engine) fn used(record: &mut [u8], now: Seconds) {
    let marks = u16::from(record[16]) & ((1 << TIME_SHIFT) - 1) | use_code(record, now) << TIME_SHIFT;
    record[16..18].copy_from_slice(&marks.to_le_bytes());
}

/// Notes a use, and writes only when the second has changed, so that a hot item's cache line stays clean. The stripe may stay
/// open: a direct read shows no time of use, and the adjacent marks keep their value.
#[inline(always)]
pub(in crate::engine) fn note_use(record: &mut [u8], now: Seconds) {
    if !is_use_noted(record, now) {
        used(record, now);
    }
}

/// Whether a use at `now` would change nothing in a header.
#[inline(always)]
pub(in crate::engine) fn is_use_noted(header: &[u8], now: Seconds) -> bool {
    u16::from_le_bytes([header[16], header[17]]) >> TIME_SHIFT == use_code(header, now)
}

#[inline(always)]
fn use_code(header: &[u8], now: Seconds) -> u16 {
    code_of(now.0.saturating_sub(written(header).0))
}

/// The second in which a record was written.
#[inline]
fn written(header: &[u8]) -> Seconds {
    Version::from_bits(u64_at(header, 0)).given_at().seconds()
}

fn marks(stamp: Stamp, code: u16) -> u16 {
    (u16::from(stamp.stale) * STALE_BIT) | (u16::from(stamp.token_sent) * TOKEN_BIT) | (code << TIME_SHIFT)
}

/// Encodes a span of seconds in 14 bits: 2 for the length of a step, 12 to count steps.
#[inline(always)]
fn code_of(seconds: u32) -> u16 {
    if seconds < SCALE_STEPS { seconds as u16 } else { coarse_code_of(seconds) }
}

/// Encodes a span that is too long for steps of one second.
#[inline]
fn coarse_code_of(seconds: u32) -> u16 {
    let (mut start, mut scale) = (SCALE_STEPS, 1);
    while scale < SCALES_MAX && seconds - start >= SCALE_STEPS << SCALE_SHIFTS[scale] {
        start += SCALE_STEPS << SCALE_SHIFTS[scale];
        scale += 1;
    }
    (((seconds - start) >> SCALE_SHIFTS[scale]).min(SCALE_STEPS - 1) + scale as u32 * SCALE_STEPS) as u16
}

/// The least span that has this code.
#[inline]
fn seconds_of(code: u16) -> u32 {
    if u32::from(code) < SCALE_STEPS {
        return u32::from(code);
    }
    let (scale, steps) = (u32::from(code) / SCALE_STEPS, u32::from(code) % SCALE_STEPS);
    let start: u32 = (0..scale as usize).map(|below| SCALE_STEPS << SCALE_SHIFTS[below]).sum();
    start + (steps << SCALE_SHIFTS[scale as usize])
}

#[inline]
pub(super) const fn padded(bytes: usize) -> usize {
    bytes.next_multiple_of(UNIT_BYTES)
}

/// Length of a record with spare capacity that needs `bytes`: a twelfth more on average, a quarter at most.
#[inline]
const fn roomy(bytes: usize) -> usize {
    let step = bytes.next_power_of_two() / (2 * ROOMS_PER_DOUBLING);
    (bytes + step - 1) & !(step - 1)
}

/// The size class of a record length that is common among collections: every length below `ROOMY_BYTES_MIN`, and those of records
/// with spare capacity. `None` for other lengths.
#[inline]
pub(super) fn length_class(record_bytes: usize) -> Option<usize> {
    if record_bytes < ROOMY_BYTES_MIN {
        return Some(record_bytes / UNIT_BYTES);
    }
    let doubling = record_bytes.next_power_of_two();
    let step = doubling / (2 * ROOMS_PER_DOUBLING);
    let class = (doubling / ROOMY_BYTES_MIN).ilog2() as usize * ROOMS_PER_DOUBLING + (doubling - record_bytes) / step;
    record_bytes.is_multiple_of(step).then_some(ROOMY_BYTES_MIN / UNIT_BYTES + class)
}

#[inline]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let bytes = &bytes[at..at + 4];
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

#[inline]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let bytes = &bytes[at..at + 8];
    u64::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3], bytes[4], bytes[5], bytes[6], bytes[7]])
}

/// Bytes of every record before its optional fields.
pub(super) const HEADER_BYTES: usize = 18;
/// Bytes of an extent's number in a record.
pub(in crate::engine) const EXTENT_ID_BYTES: usize = 4;
/// Set in the first four bytes of a stub, and in no extent's number.
pub(in crate::engine) const STUB_BIT: u32 = 1 << 31;
/// The marks in a header, with the time of the last use.
pub(in crate::engine) const MARKS: Range<usize> = 16..18;
/// Records start and end at multiples of this.
pub(in crate::engine) const UNIT_BYTES: usize = 2;
/// Longest value in a record.
pub(super) const VALUE_BYTES_MAX: usize = (1 << 19) - 1;

const VALUE_MASK: u32 = (1 << 19) - 1;
const TYPE_BIT: u32 = 1 << 19;
const KEY_SHIFT: u32 = 20;
const KEY_MASK: u32 = 0xff;
const FLAGS_BIT: u32 = 1 << 28;
const CAS_BIT: u32 = 1 << 29;
const EXTENT_BIT: u32 = 1 << 30;
const TOMBSTONE_BIT: u32 = 1 << 31;
const STALE_BIT: u16 = 1;
const TOKEN_BIT: u16 = 2;
const TIME_SHIFT: u32 = 2;
const SCALE_STEPS: u32 = 1 << 12;
/// Logarithms of the steps' lengths in seconds.
const SCALE_SHIFTS: [u32; 4] = [0, 2, 4, 7];
const SCALES_MAX: usize = SCALE_SHIFTS.len() - 1;

/// Bytes of a [`TypeField`], and its parts.
const TYPE_BYTES: usize = 4;
const EARLY_SHIFT: u32 = 8;
const EARLY_MASK: u32 = (1 << 10) - 1;
const KEY_MORE_SHIFT: u32 = 18;
const KEY_MORE_MASK: u32 = (1 << 12) - 1;
const KEY_STEP_BYTES: usize = 16;
const ROOM_SHIFT: u32 = 30;
/// Number of lengths between two powers of two for records with spare capacity.
const ROOMS_PER_DOUBLING: usize = 4;
/// Shorter records get no spare capacity: they are many, and copying one takes no longer than checking its capacity.
pub(super) const ROOMY_BYTES_MIN: usize = 256;

const _: () = assert!(crate::limits::ITEM_KEY_BYTES_MAX - KEY_MASK as usize <= KEY_MORE_MASK as usize * KEY_STEP_BYTES);
const _: () = assert!(Kind::STRING.0 == 0);
const _: () = assert!(CAS_BIT == 2 * FLAGS_BIT);
const _: () = assert!(crate::limits::SEGMENT_BYTES_MAX / crate::limits::RECORDS_PER_SEGMENT_MIN <= VALUE_BYTES_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;

    /// Key lengths around the largest that the word can express, and the longest.
    const KEYS_BYTES: [usize; 9] = [0, 3, 250, 254, 255, 256, 271, 272, crate::limits::ITEM_KEY_BYTES_MAX];

    #[test]
    fn what_is_written_is_read_again_whatever_fields_are_set() {
        let typings = [Typing::default(), Typing { kind: Kind(200), early_ms: 999 }];
        let values = [&b""[..], b"v", b"value of some length"];
        let fields =
            [0, 7].into_iter().flat_map(|client_flags| [None, Some(9)].map(|cas_override| (client_flags, cas_override)));
        for ((client_flags, cas_override), key_bytes) in
            fields.flat_map(|fields| KEYS_BYTES.map(|key_bytes| (fields, key_bytes)))
        {
            for (typing, value) in typings.into_iter().flat_map(|typing| values.map(|value| (typing, value))) {
                let (value_bytes, type_field) = (value.len(), TypeField::new(typing, key_bytes));
                let shape = Shape { key_bytes, value_bytes, client_flags, cas_override, type_field, ..Shape::default() };
                let stamp = Stamp { version: Version::from_bits(5 << 40), expiry: Expiry(77), stale: true, token_sent: false };
                let (key, mut bytes) = (vec![b'k'; key_bytes], vec![0xee; shape.record_bytes()]);
                shape.write(&mut bytes, &key, stamp);
                bytes[shape.value_offset()..][..value.len()].copy_from_slice(value);
                let record = Record::new(&bytes);
                assert_eq!((record.key(), record.value(), record.exact_shape()), (&key[..], value, shape));
                assert_eq!((record.stamp(), record.typing()), (stamp, typing));
                assert_eq!(record.cas(), cas_override.unwrap_or(5 << 40));
                let record_bytes = size_by_header(&bytes[..HEADER_BYTES]).unwrap_or_else(|front| size(&bytes[..front]));
                assert_eq!(record_bytes, bytes.len(), "{shape:?}");
                // Only the milliseconds of the expiry change.
                if set_early(&mut bytes, 5) {
                    let record = Record::new(&bytes);
                    assert_eq!((record.key(), record.typing()), (&key[..], Typing { early_ms: 5, ..typing }));
                }
            }
        }
    }

    /// Replicas, logs and snapshots carry these bits.
    #[test]
    fn the_mark_of_a_grace_never_changes_and_only_its_own_version_reads_it() {
        let version = Version::from_bits(0x01a2_b3c4_d5e6_0007);
        let read = |cas: u64, version: Version| {
            let shape = Shape { key_bytes: 1, cas_override: Some(cas), ..Shape::default() };
            let mut bytes = vec![0; shape.record_bytes()];
            shape.write(&mut bytes, b"k", Stamp { version, expiry: Expiry(1000), ..Stamp::default() });
            let record = Record::new(&bytes);
            (record.grace_s(), record.life_end(), record.cas())
        };
        let mark = 0x81a2_bcc4_d5e6_0007;
        assert_eq!((grace_mark(version, 60), grace_mark(version, GRACE_S_MAX)), (mark, 0xfe5d_4c04_d5e6_0007));
        assert_eq!(read(mark, version), (60, Expiry(940), version.bits()));
        assert_eq!(read(mark, version.next()), (0, Expiry(1000), mark));
        for cas in [0, 1, 1 << 63, u64::MAX, version.bits(), mark & !(1 << 63), version.bits() | 1 << 63] {
            assert_eq!(read(cas, version), (0, Expiry(1000), cas));
        }
    }

    #[test]
    fn a_record_with_room_is_as_long_as_before_while_its_value_grows() {
        let typing = Typing { kind: Kind(200), early_ms: 999 };
        for (key_bytes, room) in
            KEYS_BYTES.into_iter().flat_map(|key_bytes| [(key_bytes, Room::Behind), (key_bytes, Room::InFront)])
        {
            let type_field = TypeField::new(typing, key_bytes).with_room(room);
            let shape = Shape { key_bytes, value_bytes: 1500, type_field, ..Shape::default() };
            let (key, mut bytes) = (vec![b'k'; key_bytes], vec![0xee; shape.record_bytes()]);
            shape.write(&mut bytes, &key, Stamp::default());
            let (needed, least) = (shape.head_bytes() + 1500, bytes.len() / 5 * 4);
            assert!(bytes.len() >= needed && needed > least, "{needed} of {}", bytes.len());
            for value_bytes in 1500..=bytes.len() - shape.head_bytes() {
                set_value_bytes(&mut bytes, value_bytes);
                let record = Record::new(&bytes);
                assert_eq!((record.key(), record.typing(), record.room()), (&key[..], typing, room));
                let place = if room == Room::InFront { bytes.len() - value_bytes } else { shape.head_bytes() };
                assert_eq!((record.value_offset(), record.value().len()), (place, value_bytes));
                assert_eq!(Shape { value_bytes, ..shape }.value_offset(), place);
                assert_eq!(size_by_header(&bytes[..HEADER_BYTES]).unwrap_or_else(|front| size(&bytes[..front])), bytes.len());
            }
            assert!(Record::new(&bytes).record_bytes_with(bytes.len() - shape.head_bytes() + 1) > bytes.len());
        }
    }

    #[test]
    fn keys_that_differ_in_any_byte_or_in_length_are_not_the_same() {
        for length in 1..50 {
            let key = vec![b'k'; length];
            assert!(is_same_key(&key, &key) && !is_same_key(&key, &key[1..]));
            for at in 0..length {
                let mut other = key.clone();
                other[at] = b'x';
                assert!(!is_same_key(&key, &other), "byte {at} of {length}");
            }
        }
    }

    #[test]
    fn a_key_takes_no_more_than_its_bytes_up_to_255() {
        let head_bytes = |key_bytes| {
            let type_field = TypeField::new(Typing::default(), key_bytes);
            Shape { key_bytes, type_field, ..Shape::default() }.value_offset() - key_bytes
        };
        assert_eq!([0, 1, 250, 255].map(head_bytes), [HEADER_BYTES; 4]);
        assert_eq!([256, 2050].map(head_bytes), [HEADER_BYTES + TYPE_BYTES; 2]);
    }

    #[test]
    fn the_last_use_is_exact_for_an_hour_and_close_for_a_week() {
        let shape = Shape { key_bytes: 1, ..Shape::default() };
        let written = 1_700_000_000u32;
        let borders = [(4095, 1), (4096, 4), (20_479, 4), (20_480, 16), (86_015, 16), (86_016, 128), (610_303, 128)];
        for (age_s, step_s) in [(0, 1), (1, 1), (59, 1)].into_iter().chain(borders) {
            let mut bytes = vec![0; shape.record_bytes()];
            shape.write(
                &mut bytes,
                b"k",
                Stamp { version: Version::first_at(Timestamp::from_seconds(written)), ..Stamp::default() },
            );
            used(&mut bytes, Seconds(written + age_s));
            let idle_s = Record::new(&bytes).idle_s(Seconds(written + age_s));
            assert!(idle_s < step_s, "used {age_s} s after writing, told as {idle_s} s ago");
        }
    }
}
