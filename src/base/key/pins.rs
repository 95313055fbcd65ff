//! Encodes the keys of pinned databases. A ring places buckets and sees no names, so the keys of such a database share 4,096
//! hash tags, which the code calls *flocks*.
//!
//! ```text
//!   | 0 | place | { | f | g | n | } | name        f, g: letters for 12 bits of the name's routing hash, so a record has one tag
//! ```
//!
//! Two sets of 4,096 random buckets among ten million usually have a bucket in common, and that bucket could not be in both
//! `eu` and `us`. So each database has its own tenth of the partitions, and `n` is the least byte, other than `}`, that puts
//! the tag there.
//!
//! Lives here: database ids (places), tags and their hashes. Not here: which databases are pinned (`call::databases::pins`),
//! and to which nodes (`membership::pins`).

use std::sync::OnceLock;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{ROUTING_SEED, routing_hash};

/// The highest database number that can be pinned. The lowest is 1.
pub(crate) const NUMBER_MAX: u8 = 10;
/// The ids of pinned databases lie between those of plain databases and the byte `{`.
pub(crate) const PLACE_FIRST: u8 = 113;
pub(crate) const PLACE_LAST: u8 = PLACE_FIRST + NUMBER_MAX - 1;
/// The length of the header before a name.
pub(super) const HEAD_BYTES: usize = 7;
const FLOCKS_COUNT: usize = 4096;
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Returns the id that a database has while it is pinned. `number` is 1 to `NUMBER_MAX`.
pub(crate) const fn place_of(number: u8) -> u8 {
    PLACE_FIRST + number - 1
}

/// Whether an id belongs to a pinned database.
#[inline]
pub(crate) const fn is_pinned(place: u8) -> bool {
    matches!(place, PLACE_FIRST..=PLACE_LAST)
}

/// Returns the header of a name in the pinned database with this id.
pub(super) fn head(place: u8, name: &[u8]) -> [u8; HEAD_BYTES] {
    let [f, g, n] = tags(place)[routing_hash(name) as usize % FLOCKS_COUNT];
    [0, place, b'{', f, g, n, b'}']
}

/// Returns all routing hashes that keys of the pinned database with this id can have.
pub(crate) fn hashes(place: u8) -> impl Iterator<Item = u64> {
    tags(place).iter().map(|tag| xxh3_64_with_seed(tag, ROUTING_SEED))
}

/// Returns the tags of a database. They are constants, computed at first use with about 40,000 hashes.
fn tags(place: u8) -> &'static [[u8; 3]; FLOCKS_COUNT] {
    static TAGS: [OnceLock<[[u8; 3]; FLOCKS_COUNT]>; NUMBER_MAX as usize] = [const { OnceLock::new() }; NUMBER_MAX as usize];
    let index = place - PLACE_FIRST;
    let is_own = |tag: &[u8; 3]| (xxh3_64_with_seed(tag, ROUTING_SEED) >> 52) % u64::from(NUMBER_MAX) == u64::from(index);
    let tag_of = |flock: usize| {
        let tags = (0..=u8::MAX).filter(|&n| n != b'}').map(|n| [LETTERS[flock / 64], LETTERS[flock % 64], n]);
        // A test shows that such a tag always exists.
        tags.into_iter().find(is_own).unwrap_or_default()
    };
    TAGS[usize::from(index)].get_or_init(|| std::array::from_fn(tag_of))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::{Encoding, Key, KeyScratch, bucket_of, database_of};
    use super::*;

    #[test]
    fn no_two_databases_share_a_bucket() {
        let mut places = BTreeMap::new();
        for place in PLACE_FIRST..=PLACE_LAST {
            assert!(!tags(place).contains(&[0; 3]));
            for hash in hashes(place) {
                assert_eq!(*places.entry(bucket_of(hash, 10_000_000)).or_insert(place), place);
            }
        }
    }

    #[test]
    fn a_key_lies_in_the_flock_of_its_record() {
        let place = place_of(3);
        for name in [&b""[..], b"user:7", b"{user:7}:cart", b"}{", &[b'n'; 2048]] {
            let mut buffer = KeyScratch::new();
            let key = Key::stored_name(name, place, &mut buffer).unwrap();
            assert_eq!(database_of(key.bytes), (place, name));
            assert!(hashes(place).any(|hash| hash == key.hash));
            // The same bytes from a client of database 0 are another key.
            assert_eq!(Key::from_client(key.bytes).encoding, Encoding::Database(0));
        }
        assert_eq!(head(place, b"user:7"), head(place, b"{user:7}:cart"));
    }

    /// These bytes are stored on disks.
    #[test]
    fn the_stored_form_is_the_released_one() {
        assert_eq!(head(place_of(3), b"eu:1"), [0, 115, b'{', b'8', b'k', 4, b'}']);
    }

    #[test]
    fn base64_text_travels_as_it_came() {
        let key = Key::from_base64(b"ZXU6MQ==").unwrap().base64_in(place_of(10)).unwrap();
        assert_eq!((key.bytes, key.hash), (&b"ZXU6MQ=="[..], Key::named(b"eu:1", place_of(10)).unwrap().hash));
        assert_eq!((key.encoding.to_byte(), Encoding::from_byte(12)), (12, Some(key.encoding)));
    }
}
