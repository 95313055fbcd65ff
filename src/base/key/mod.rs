//! From a key to a hash, and which bits of the hash are spent on what.
//!
//! ```text
//!   h = XXH3-64(routing part, ROUTING_SEED)          the same on every machine and in every version
//!                                                     with `--placement slots`, behind the key's slot: see `slots`
//! ```
//!
//! ```text
//!   bucket    = floor(h * buckets / 2^64)             high bits: place on the ring
//!   partition = floor(bucket * 4096 / buckets)        high bits: unit of transfer
//!   core      = floor(bucket * cores / buckets)       high bits: shard within this node
//!   index     = h mixed with the process's secret     the engine's own business, independent of the above
//! ```
//!
//! The routing part is the key, or the text between the first `{` and the next `}` if that is not empty, so that the items
//! of one record (`{user:7}:name`, `{user:7}:cart`) live together on one core of one node. Keys with one tag therefore
//! share `hash`; what must tell keys apart compares `bytes`, and the engine mixes the whole key in when a tag is present.
//!
//! A key that a client sent as base64 (meta flag `b`) or with percent signs (HTTP) travels as that text, because a command borrows from
//! the input and the decoded bytes would need a place of their own. Its hash is that of the decoded key, so that routing is right
//! everywhere; the engine decodes it on its stack where it executes the command. The price for all other keys is one flag.
//!
//! Databases of Redis clients are told apart by what stands in front of the name. Where the keys of one are to lie together, that ends with a
//! hash tag, which is the first of the key: whatever tags are in names, all of them route alike, and nothing else needs to know why.
//!
//! ```text
//!   database 0   name           a place below 128   | 0 | place | name           from 128 on   | 0 | place | { | place | } | name
//! ```
//!
//! A name of database 0 that begins like one of these, or with the escape, is stored behind the escape, and still routed by the name. The
//! braces make nodes of release 0.1.0, which know no escape, route a copy of it alike, unless a `}` is in the name.
//!
//! ```text
//!   with a hash tag   | 0 | 127 | 255 | name           without   | 0 | 127 | 255 | { | name | } |
//! ```
//!
//! The keys of a pinned database have one of 4,096 hash tags in front of the name: see `pins`. The losers of conflicts have a
//! hidden database: see `losers`.
//!
//! Lives here: hashing and the arithmetic of places. Not here: who owns a bucket (`placement`), where an item lies (`engine`).
//! Hash tags follow the Redis Cluster specification, *Hash tags*.

pub(crate) mod length;
pub(crate) mod losers;
pub(crate) mod pins;
mod scratch;
pub(crate) mod slots;

use arrayvec::ArrayVec;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::scratch::KeyScratch;
use self::slots::Placement;
use crate::limits::{DATABASES_MAX, ITEM_KEY_BYTES_MAX, KEY_BYTES_MAX, PERCENT_KEY_BYTES_MAX, RESP_KEY_BYTES_MAX};

/// Seed of the routing hash. Part of the published placement function: changing it moves every key of every ring.
pub const ROUTING_SEED: u64 = 0x7062_6361_6368_6531; // "pbcache1"

/// Contiguous parts of the ring that are the unit of work for transfer, digests and dirty bits.
pub const PARTITIONS_COUNT: u32 = 4096;

/// A key with its routing hash, computed once per request where the request is parsed.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The key as the client sent it: 1 to 250 bytes, any bytes (text forbids controls and spaces, binary and base64 do not). Up to
    /// 750 where it is percent-encoded, and 0 to 65,536 from a Redis client.
    pub bytes: &'a [u8],
    /// Routing hash of the key, decoded: `routing_hash(bytes)` where that is [`Encoding::Plain`].
    pub hash: u64,
    /// How `bytes` tells the key: see [`Key::decode`].
    pub encoding: Encoding,
    /// A hash tag hides a part of the key from `hash`: see [`routing_part`].
    pub has_hash_tag: bool,
}

/// Room for any key in plain bytes: 64 KB. Nothing is written to it before there is one.
pub type KeyBuffer = ArrayVec<u8, ITEM_KEY_BYTES_MAX>;

/// How the bytes of a [`Key`] tell the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// They are the key.
    #[default]
    Plain,
    /// They are its base64 text (RFC 4648 section 4, with padding).
    Base64,
    /// They are its text in a URI: `%41` is `A` (RFC 3986 section 2.1).
    Percent,
    /// They are its name in the database of Redis clients at this place, 1 to 239: what stands in front of it is told above. Place 0 is what
    /// all protocols share: only names that are stored escaped have this encoding there. From 241 on, they are the base64 text of a name in a
    /// pinned database.
    Database(u8),
}

impl Encoding {
    /// The encoding with this number, as it travels between nodes; `None` if there is none.
    pub fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Plain),
            1 => Some(Self::Base64),
            2 => Some(Self::Percent),
            3..=12 => Some(Self::Database(byte - 3 + BASE64_FIRST)),
            byte => byte.checked_sub(DATABASES_BYTE).filter(|&number| number > 0).map(Self::Database),
        }
    }

    /// Its number, as it travels between nodes.
    pub fn to_byte(self) -> u8 {
        match self {
            // The receiver sees for itself that a name needs the escape.
            Self::Plain | Self::Database(0) => 0,
            Self::Base64 => 1,
            Self::Percent => 2,
            Self::Database(number @ BASE64_FIRST..=BASE64_LAST) => number - BASE64_FIRST + 3,
            Self::Database(number) => DATABASES_BYTE + number,
        }
    }
}

impl<'a> Key<'a> {
    /// The key of these bytes, hashed. About 4 ns for a 16-byte key.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::hashed(bytes)
    }

    #[inline(always)]
    fn hashed(bytes: &'a [u8]) -> Self {
        let part = routing_part(bytes);
        Self { bytes, hash: hash_of_part(part), encoding: Encoding::Plain, has_hash_tag: part.len() != bytes.len() }
    }

    /// The key that a client of database 0 means by this name. `new` takes bytes as they are stored, of any database.
    #[inline]
    pub fn from_client(name: &'a [u8]) -> Self {
        if name.first() == Some(&0) { Self::perhaps_escaped(name) } else { Self::new(name) }
    }

    /// As `from_client`, for a loop over many keys: the key stays in registers.
    #[inline(always)]
    pub(crate) fn from_client_inline(name: &'a [u8]) -> Self {
        let mut key = Self::hashed(name);
        if name.first() == Some(&0) {
            // Field by field: a whole key would be returned through memory, and every key would go there with it.
            Self { hash: key.hash, encoding: key.encoding, has_hash_tag: key.has_hash_tag, .. } = Self::perhaps_escaped(name);
        }
        key
    }

    /// As `named`, for a loop over many keys. A name that is too long gives a key that cannot be decoded.
    #[inline(always)]
    pub(crate) fn named_inline(name: &'a [u8], database: u8) -> Self {
        if database == 0 {
            return Self::from_client_inline(name);
        }
        let Self { hash, encoding, has_hash_tag, .. } = Self::encoded_in(name, database);
        Self { bytes: name, hash, encoding, has_hash_tag }
    }

    #[cold]
    fn perhaps_escaped(name: &'a [u8]) -> Self {
        if needs_escape(name) { Self::encoded_in(name, 0) } else { Self::new(name) }
    }

    #[inline(never)]
    fn encoded_in(name: &'a [u8], database: u8) -> Self {
        // A name too long for any key stays one that cannot be decoded.
        let encoding = Encoding::Database(database);
        Self::from_text(name, encoding).unwrap_or_else(|| Self { encoding, ..Self::new(name) })
    }

    /// The key that this base64 text stands for. `None` if it is empty, longer than a key, or not the one way to write it
    /// (RFC 4648 section 4, with padding).
    pub fn from_base64(text: &'a [u8]) -> Option<Self> {
        if text.len() > KEY_BYTES_MAX {
            return None;
        }
        Self::from_text(text, Encoding::Base64)
    }

    /// The key that this part of a URI stands for, decoded once. `None` if it is empty or longer than a key, or has a `%` without two hex
    /// digits behind it.
    pub fn from_percent(text: &'a [u8]) -> Option<Self> {
        if text.len() > PERCENT_KEY_BYTES_MAX {
            return None;
        }
        Self::from_text(text, Encoding::Percent)
    }

    /// The key of this name in a database, as it travels. `None` if it is too long.
    pub fn named(name: &'a [u8], database: u8) -> Option<Self> {
        match database {
            _ if name.len() > RESP_KEY_BYTES_MAX => None,
            0 => Some(Self::from_client(name)),
            _ => Self::from_text(name, Encoding::Database(database)),
        }
    }

    /// The same in plain bytes, in `buffer` if there must be others than those of the name.
    pub fn in_database<'b>(name: &'a [u8], database: u8, buffer: &'b mut KeyBuffer) -> Option<Key<'b>>
    where
        'a: 'b,
    {
        Self::named(name, database)?.decode(buffer)
    }

    /// As `in_database`, with a buffer that costs a short name nothing.
    pub(crate) fn stored_name<'b>(name: &'a [u8], database: u8, buffer: &'b mut KeyScratch) -> Option<Key<'b>>
    where
        'a: 'b,
    {
        match database {
            _ if name.len() > RESP_KEY_BYTES_MAX => None,
            0 if !needs_escape(name) => Some(Key::new(name)),
            _ => Key { bytes: name, hash: 0, encoding: Encoding::Database(database), has_hash_tag: false }.decode_into(buffer),
        }
    }

    /// The key of the same base64 text in the pinned database at this place.
    pub(crate) fn base64_in(&self, place: u8) -> Option<Self> {
        Self::from_text(self.bytes, Encoding::Database(place - pins::PLACE_FIRST + BASE64_FIRST))
    }

    fn from_text(text: &'a [u8], encoding: Encoding) -> Option<Self> {
        let key = Self { bytes: text, hash: 0, encoding, has_hash_tag: false };
        let mut buffer = KeyScratch::new();
        let Key { hash, has_hash_tag, .. } = key.decode_into(&mut buffer)?;
        Some(Self { hash, has_hash_tag, ..key })
    }

    /// Hash of the whole key, decoded: tells keys apart that a hash tag gives the same `hash`.
    #[inline(always)]
    pub fn whole_hash(&self) -> u64 {
        if self.has_hash_tag { self.hash_with_tag() } else { self.hash }
    }

    #[inline(never)]
    fn hash_with_tag(&self) -> u64 {
        let mut buffer = KeyScratch::new();
        self.decode_into(&mut buffer).map_or(self.hash, |key| xxh3_64_with_seed(key.bytes, ROUTING_SEED))
    }

    /// As `decode_into`, for a loop in which most keys are plain. A key that cannot be decoded stays as it is.
    #[inline(always)]
    pub(crate) fn stored<'b>(&self, buffer: &'b mut KeyScratch) -> Key<'b>
    where
        'a: 'b,
    {
        if matches!(self.encoding, Encoding::Plain) { *self } else { self.decode_into(buffer).unwrap_or(*self) }
    }

    /// Whether the index finds the key's line without decoding it. It hashes the stored bytes of a key that has a hash tag.
    #[inline(always)]
    pub(crate) fn is_found_undecoded(&self) -> bool {
        matches!(self.encoding, Encoding::Plain) || !self.has_hash_tag
    }

    /// The key that an encoded one stands for, in `buffer`; a plain one as it is. `None` never comes back for a key that `from_base64` or
    /// `from_percent` made.
    pub fn decode<'b>(&self, buffer: &'b mut KeyBuffer) -> Option<Key<'b>>
    where
        'a: 'b,
    {
        buffer.clear();
        if self.encoding == Encoding::Plain {
            return Some(*self);
        }
        buffer.try_extend_from_slice(self.decode_into(&mut KeyScratch::new())?.bytes).ok()?;
        Some(Key::new(buffer))
    }

    /// As `decode`, with a buffer that costs a short key nothing.
    pub(crate) fn decode_into<'b>(&self, buffer: &'b mut KeyScratch) -> Option<Key<'b>>
    where
        'a: 'b,
    {
        buffer.clear();
        match self.encoding {
            Encoding::Plain => return Some(*self),
            Encoding::Base64 => {
                let mut bytes = [0; KEY_BYTES_MAX];
                let count = STANDARD.decode_slice(self.bytes, &mut bytes).ok()?;
                store_name(&bytes[..count], buffer)?;
            }
            Encoding::Percent => {
                let mut name = KeyScratch::new();
                decode_percent(self.bytes, &mut name)?;
                store_name(&name, buffer)?;
            }
            Encoding::Database(0) => store_name(self.bytes, buffer)?,
            Encoding::Database(losers::PLACE) => losers::store(self.bytes, buffer)?,
            Encoding::Database(place @ pins::PLACE_FIRST..=pins::PLACE_LAST) => store_pinned(place, self.bytes, buffer)?,
            Encoding::Database(number @ BASE64_FIRST..=BASE64_LAST) => {
                let mut bytes = [0; KEY_BYTES_MAX];
                let count = STANDARD.decode_slice(self.bytes, &mut bytes).ok()?;
                store_pinned(number - BASE64_FIRST + pins::PLACE_FIRST, &bytes[..count], buffer)?;
            }
            Encoding::Database(number) => {
                buffer.append(&[0, number])?;
                if number >= TOGETHER {
                    buffer.append(&[b'{', number, b'}'])?;
                }
                buffer.append(self.bytes)?;
            }
        }
        (!buffer.is_empty()).then(|| Key::new(buffer))
    }
}

/// A key by its database and its name there, owned.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyName {
    /// The database.
    pub database: u8,
    /// The name.
    pub name: Box<[u8]>,
}

impl KeyName {
    /// Hash by which the key goes to its core and node; that of no key for a name that none can have.
    pub fn routing_hash(&self) -> u64 {
        Key::named(&self.name, self.database).map_or(0, |key| key.hash)
    }

    /// Hash of the whole key.
    pub fn hash(&self) -> u64 {
        Key::named(&self.name, self.database).map_or(0, |key| key.whole_hash())
    }
}

/// The place of the database of a key in plain bytes, and its name there.
#[inline]
pub fn database_of(key: &[u8]) -> (u8, &[u8]) {
    match key {
        [0, place @ 1..DATABASES_MAX, name @ ..] | [0, place @ TOGETHER..PLACES_END, b'{', _, b'}', name @ ..] => {
            (*place, name)
        }
        [0, place, b'{', _, _, _, b'}', name @ ..] if pins::is_pinned(*place) => (*place, name),
        [0, ..] => losers::subject_of(key).map_or_else(|| (0, unescaped(key)), |subject| (losers::PLACE, subject)),
        key => (0, key),
    }
}

/// A stored key as dumps and logs show it: a name of database 0 without its escape, any other key as it is.
pub fn unescaped(key: &[u8]) -> &[u8] {
    match key.strip_prefix(&ESCAPE) {
        Some([b'{', name @ .., b'}'] | name @ [0, ..]) => name,
        _ => key,
    }
}

/// The name in an escaped key that nodes of release 0.1.0 route by a part of that name only, up to its `}`.
#[inline]
pub(crate) fn name_if_misrouted(key: &[u8]) -> Option<&[u8]> {
    let [b'{', name @ .., b'}'] = key.strip_prefix(&ESCAPE)? else { return None };
    name.contains(&b'}').then_some(name)
}

/// Whether a name of database 0 would be read as another key if it were stored as it is.
#[inline]
fn needs_escape(name: &[u8]) -> bool {
    #[cold]
    fn has_prefix(name: &[u8]) -> bool {
        database_of(name).1.len() < name.len()
    }
    name.first() == Some(&0) && has_prefix(name)
}

/// Writes a name of database 0 to `buffer` as it is stored. `None` if it is too long.
fn store_name(name: &[u8], buffer: &mut KeyScratch) -> Option<()> {
    let pieces: &[&[u8]] = match needs_escape(name) {
        false => &[name],
        true if routing_part(name).len() < name.len() => &[&ESCAPE, name],
        true => &[&ESCAPE, b"{", name, b"}"],
    };
    pieces.iter().try_for_each(|piece| buffer.append(piece))
}

/// Writes a name of the pinned database at this place to `buffer` as it is stored. `None` if it is too long.
fn store_pinned(place: u8, name: &[u8], buffer: &mut KeyScratch) -> Option<()> {
    buffer.append(&pins::head(place, name)).and_then(|()| buffer.append(name))
}

/// The error that a Redis client gets for a name that no key can have.
pub const NAME_REFUSED: &str = "ERR a key has 65536 bytes at most";
/// The databases at places from here on have all their keys at one place of the ring, so on one core.
pub const TOGETHER: u8 = 128;
/// The first place behind them, which no database has.
const PLACES_END: u8 = TOGETHER + DATABASES_MAX;
/// Stands in front of a name of database 0 that would be read as another key. No database has the place 127.
const ESCAPE: [u8; 3] = [0, 127, 255];
const _: () = assert!(RESP_KEY_BYTES_MAX + ESCAPE.len() + 2 <= ITEM_KEY_BYTES_MAX);
const _: () = assert!(RESP_KEY_BYTES_MAX + pins::HEAD_BYTES <= ITEM_KEY_BYTES_MAX && DATABASES_MAX < pins::PLACE_FIRST);
/// The numbers of `Encoding::Database` for base64 text in the pinned databases: a public enum cannot get a variant.
const BASE64_FIRST: u8 = 241;
const BASE64_LAST: u8 = BASE64_FIRST + pins::NUMBER_MAX - 1;
/// The offset that is added to a database id on the wire.
const DATABASES_BYTE: u8 = 16;
const _: () = assert!(TOGETHER as usize + DATABASES_MAX as usize + DATABASES_BYTE as usize <= 256 && DATABASES_MAX < b'{');

/// Decodes the text of a URI into `buffer`, which is empty. `None` if it is longer than a key from there, or no such text.
pub(crate) fn decode_percent(text: &[u8], buffer: &mut KeyScratch) -> Option<()> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut at = 0;
    while at < text.len() {
        let byte = match text[at] {
            b'%' => {
                let value = digit(text.get(at + 1)?)? << 4 | digit(text.get(at + 2)?)?;
                at += 2;
                value as u8
            }
            byte => byte,
        };
        if buffer.len() == KEY_BYTES_MAX {
            return None;
        }
        buffer.append(&[byte])?;
        at += 1;
    }
    Some(())
}

/// The routing hash of a key. In a process that runs a node with `--placement slots`, it begins with the key's slot.
#[inline]
pub fn routing_hash(key: &[u8]) -> u64 {
    hash_of_part(routing_part(key))
}

/// The routing hash under `--placement hash`, for digests that must not depend on the placement.
pub(crate) fn plain_hash(key: &[u8]) -> u64 {
    xxh3_64_with_seed(routing_part(key), ROUTING_SEED)
}

#[inline(always)]
fn hash_of_part(part: &[u8]) -> u64 {
    let hash = xxh3_64_with_seed(part, ROUTING_SEED);
    if Placement::current().is_hash() { hash } else { slots::with_slot(hash, part) }
}

/// The part of a key that decides its place: the text in the first `{...}` if there is one and it is not empty.
#[inline(always)]
pub fn routing_part(key: &[u8]) -> &[u8] {
    if has_brace(key) { tag_of(key) } else { key }
}

fn tag_of(key: &[u8]) -> &[u8] {
    if let Some(escaped) = key.strip_prefix(&ESCAPE) {
        if let [b'{', name @ .., b'}'] = escaped {
            return name;
        }
        if let Some(subject) = losers::subject_of(key) {
            return routing_part(subject);
        }
    }
    let Some(open) = memchr::memchr(b'{', key) else { return key };
    let rest = &key[open + 1..];
    match memchr::memchr(b'}', rest) {
        Some(close) if close > 0 => &rest[..close],
        _ => key,
    }
}

/// Whether a `{` is among the bytes: sixteen at a time, in line, because a call costs more than the search in a short key.
#[inline(always)]
fn has_brace(bytes: &[u8]) -> bool {
    const LOW: u64 = u64::from_le_bytes([1; 8]);
    const HIGH: u64 = u64::from_le_bytes([0x80; 8]);
    let among_16 = |bytes: &[u8; 16]| bytes.iter().fold(false, |found, &byte| found | (byte == b'{'));
    let among_8 = |bytes: &[u8; 8]| {
        let word = u64::from_le_bytes(*bytes) ^ (LOW * b'{' as u64);
        word.wrapping_sub(LOW) & !word & HIGH != 0
    };
    // The last ones overlap those before them.
    if let Some(last) = bytes.last_chunk() {
        return among_16(last) || bytes[..bytes.len() - 1].as_chunks().0.iter().any(among_16);
    }
    match (bytes.first_chunk(), bytes.last_chunk()) {
        (Some(first), Some(last)) => among_8(first) | among_8(last),
        _ => bytes.contains(&b'{'),
    }
}

/// The bucket of the ring that a hash falls into. `buckets >= 1`.
#[inline]
pub const fn bucket_of(hash: u64, buckets: u32) -> u32 {
    ((hash as u128 * buckets as u128) >> 64) as u32
}

/// The least hash that falls into a bucket.
pub(crate) const fn first_hash_of(bucket: u32, buckets: u32) -> u64 {
    ((bucket as u128) << 64).div_ceil(buckets as u128) as u64
}

/// The partition that a bucket lies in.
#[inline]
pub const fn partition_of(bucket: u32, buckets: u32) -> u32 {
    (bucket as u64 * PARTITIONS_COUNT as u64 / buckets as u64) as u32
}

/// The partition that a hash falls into.
#[inline]
pub const fn partition_of_hash(hash: u64, buckets: u32) -> u32 {
    partition_of(bucket_of(hash, buckets), buckets)
}

/// The core of this node that owns a bucket: contiguous ranges of equal width.
#[inline]
pub const fn core_of(bucket: u32, buckets: u32, cores: u16) -> u16 {
    (bucket as u64 * cores as u64 / buckets as u64) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_begins_with_the_place_of_no_database_is_stored_as_it_is() {
        for place in 240..=u8::MAX {
            let name = [0, place, b'{', place, b'}', b'k'];
            assert_eq!((database_of(&name), Key::from_client(&name).encoding), ((0, &name[..]), Encoding::Plain));
        }
    }

    #[test]
    fn the_first_hash_of_a_bucket_lies_on_its_border() {
        for (bucket, buckets) in [(1, 2), (1, 3), (63, 64), (9_999_999, 10_000_000), (u32::MAX - 1, u32::MAX)] {
            let hash = first_hash_of(bucket, buckets);
            assert_eq!((bucket_of(hash - 1, buckets), bucket_of(hash, buckets)), (bucket - 1, bucket));
        }
    }

    #[test]
    fn the_tag_decides_where_a_key_goes() {
        assert_eq!(routing_part(b"{user:7}:name"), b"user:7");
        assert_eq!(routing_part(b"cart:{user:7}"), b"user:7");
        assert_eq!(routing_hash(b"{user:7}:name"), routing_hash(b"cart:{user:7}"));
    }

    #[test]
    fn an_empty_or_unclosed_tag_is_part_of_the_key() {
        assert_eq!(routing_part(b"{}name"), b"{}name");
        assert_eq!(routing_part(b"{name"), b"{name");
        assert_eq!(routing_part(b"a}b{c}"), b"c");
    }

    #[test]
    fn a_brace_is_found_wherever_it_is() {
        for length in 0..40 {
            let mut bytes = vec![b'z'; length];
            assert!(!has_brace(&bytes), "{length}");
            for at in 0..length {
                bytes[at] = b'{';
                assert!(has_brace(&bytes), "{length} {at}");
                bytes[at] = b'|';
            }
        }
    }

    #[test]
    fn a_base64_key_routes_as_the_key_it_stands_for() {
        let key = Key::from_base64(b"Zm9v").expect("foo");
        assert_eq!((key.bytes, key.hash), (&b"Zm9v"[..], routing_hash(b"foo")));
        let mut buffer = KeyBuffer::new();
        let decoded = key.decode(&mut buffer).expect("made from base64");
        assert_eq!((decoded.bytes, decoded.hash, decoded.encoding), (&b"foo"[..], key.hash, Encoding::Plain));
    }

    #[test]
    fn a_key_tells_whether_a_tag_hides_a_part_of_it() {
        assert!(Key::new(b"{user:7}:name").has_hash_tag && Key::new(b"{a}").has_hash_tag);
        assert!(!Key::new(b"user:7").has_hash_tag && !Key::new(b"{}name").has_hash_tag && !Key::new(b"{name").has_hash_tag);
        assert!(Key::from_base64(b"e2F9Yg==").expect("{a}b").has_hash_tag);
    }

    #[test]
    fn only_the_one_right_base64_text_is_a_key() {
        for text in ["", "Zm9", "Zm9vY", "Zm9-", "Zm9=", "====", "Zm8=Zm9v", "Zm 9"] {
            assert!(Key::from_base64(text.as_bytes()).is_none(), "{text}");
        }
        assert!(Key::from_base64(&[b'A'; 248]).is_some());
        assert!(Key::from_base64(&[b'A'; 252]).is_none());
    }

    #[test]
    fn a_percent_encoded_key_is_decoded_once_and_only_if_it_is_one() {
        let decoded = |text: &str| {
            let mut buffer = KeyBuffer::new();
            let key = Key::from_percent(text.as_bytes())?;
            let plain = key.decode(&mut buffer)?;
            assert_eq!((plain.hash, plain.has_hash_tag), (key.hash, key.has_hash_tag));
            Some(plain.bytes.to_vec())
        };
        for (text, key) in [("a%20b", &b"a b"[..]), ("%2541", b"%41"), ("%c3%A4", b"\xc3\xa4"), ("%00", b"\0"), ("a+b", b"a+b")]
        {
            assert_eq!(decoded(text).as_deref(), Some(key), "{text}");
        }
        for text in ["", "%", "%4", "a%", "%4g", "%%41", "% 41", "%+1"] {
            assert_eq!(decoded(text), None, "{text}");
        }
        assert_eq!(decoded(&"%41".repeat(250)), Some(vec![b'A'; 250]));
        assert_eq!(decoded(&"%41".repeat(251)), None);
        assert_eq!(decoded(&format!("{}%41", "A".repeat(250))), None);
        assert!(Key::from_percent(b"%7ba%7Db").expect("{a}b").has_hash_tag);
    }

    #[test]
    fn a_name_has_0_to_65536_bytes_in_every_database() {
        for (length, database) in
            [0, 1, 2048, 2056, 65_536].into_iter().flat_map(|length| [0, 1, 239].map(|database| (length, database)))
        {
            let (name, mut buffer) = (vec![b'n'; length], KeyBuffer::new());
            let plain = Key::in_database(&name, database, &mut buffer).expect("a key");
            assert_eq!(database_of(plain.bytes), (database, &name[..]));
            let named = Key::named(&name, database).expect("the same key");
            assert_eq!((named.hash, named.bytes), (plain.hash, &name[..]));
            assert_eq!(named.decode(&mut KeyBuffer::new()).expect("the same key").bytes, plain.bytes);
        }
        let long = vec![b'n'; 65_537];
        assert!([0, 1].iter().all(|&database| Key::named(&long, database).is_none()));
        assert!([0, 1].iter().all(|&database| Key::in_database(&long, database, &mut KeyBuffer::new()).is_none()));
    }

    #[test]
    fn all_keys_of_a_database_that_lies_together_route_alike() {
        for database in TOGETHER..=239 {
            let hash = Key::named(b"", database).expect("a key").hash;
            for name in ["a", "{b}c", "}", "{", "{}", "}{x}"] {
                let mut buffer = KeyBuffer::new();
                let key = Key::in_database(name.as_bytes(), database, &mut buffer).expect("a key");
                assert_eq!((key.hash, key.has_hash_tag), (hash, true), "{database} {name}");
                assert_eq!(database_of(key.bytes), (database, name.as_bytes()));
            }
        }
        let hashes: std::collections::BTreeSet<u64> =
            (TOGETHER..=239).map(|database| Key::named(b"a", database).expect("a key").hash).collect();
        assert_eq!(hashes.len(), 112);
    }

    #[test]
    fn the_hash_is_the_published_one() {
        // From `tests/placement/vectors.txt`, which another program checks: a client in another language must find the same (`src/placement/SPEC.md`).
        assert_eq!(routing_hash(b"a"), 0xb7cd_1647_0e19_6d69);
        assert_eq!(routing_hash(b"key:000000000001"), 0xe1fe_8d3a_8c75_28e9);
        assert_eq!(routing_hash(b"{user:7}:name"), 0x00dc_081b_478d_3e04);
    }

    #[test]
    fn buckets_and_cores_cover_their_whole_range() {
        assert_eq!(bucket_of(0, 10_000_000), 0);
        assert_eq!(bucket_of(u64::MAX, 10_000_000), 9_999_999);
        assert_eq!(core_of(0, 10_000_000, 8), 0);
        assert_eq!(core_of(9_999_999, 10_000_000, 8), 7);
        assert_eq!(bucket_of(u64::MAX, 1), 0);
        assert_eq!(partition_of(9_999_999, 10_000_000), 4095);
    }
}
