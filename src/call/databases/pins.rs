//! Lists the pinned databases, and the prefixes by which memcached and HTTP clients reach them: `--database 3=pinned,prefix=eu:`.
//!
//! ```text
//!   set eu:1        set {eu:7}:cart        -->   the keys `eu:1` and `{eu:7}:cart` of database 3, as after SELECT 3
//! ```
//!
//! Lives here: the rules, and the redirection of a key into its database. Not here: how such keys are stored (`key::pins`), and
//! on which nodes (`membership::pins`).

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use crate::key::{self, Encoding, Key, KeyScratch, pins};

/// The pinned databases of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pinned {
    numbers: BTreeSet<u8>,
    /// The prefixes, longest first, each with the number of its database.
    prefixes: Vec<(String, u8)>,
}

impl Pinned {
    pub const NONE: Self = Self { numbers: BTreeSet::new(), prefixes: Vec::new() };

    /// The numbers must be 1 to `key::pins::NUMBER_MAX`, and each prefix must name one of them.
    pub fn new(numbers: BTreeSet<u8>, prefixes: BTreeMap<String, u8>) -> Self {
        let mut prefixes: Vec<(String, u8)> = prefixes.into_iter().collect();
        prefixes.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        Self { numbers, prefixes }
    }

    pub fn numbers(&self) -> impl Iterator<Item = u8> {
        self.numbers.iter().copied()
    }

    #[inline]
    pub fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Returns the number of the database that the prefix of a name selects, or else that of its hash tag, so a record stays whole.
    pub fn number_of(&self, name: &[u8]) -> Option<u8> {
        let of = |text: &[u8]| self.prefixes.iter().find(|(prefix, _)| text.starts_with(prefix.as_bytes()));
        of(name).or_else(|| of(key::routing_part(name))).map(|(_, number)| *number)
    }

    /// Returns a prefix that matches some of the keys that begin with these bytes.
    pub fn overlapping(&self, start: &[u8]) -> Option<&str> {
        self.prefixes.iter().map(|(prefix, _)| prefix.as_str()).find(|prefix| overlaps(prefix.as_bytes(), start))
    }

    /// Returns the key that a memcached or HTTP client means, and its database id. `None` if the key has no pinned prefix.
    pub fn redirect<'b>(&self, key: &Key<'b>, buffer: &'b mut KeyScratch) -> Option<(Key<'b>, u8)> {
        let name = key::unescaped(key.decode_into(buffer)?.bytes);
        let place = pins::place_of(self.number_of(name)?);
        // A reply may repeat the key, and must do so in base64 again.
        let key = if key.encoding == Encoding::Base64 { key.base64_in(place) } else { Key::named(name, place) };
        Some((key?, place))
    }

    /// Returns the settings in the syntax of `--database`: `3=pinned`, `3=prefix=eu:`.
    pub fn words(&self) -> impl Iterator<Item = String> {
        let prefixes = self.prefixes.iter().map(|(prefix, number)| format!("{number}=prefix={prefix}"));
        self.numbers().map(|number| format!("{number}=pinned")).chain(prefixes)
    }

    /// A hash of these settings, which nodes compare in the handshake. It is 0 only without pinned databases.
    pub fn digest(&self) -> u16 {
        match self.words().collect::<Vec<_>>().join(",") {
            words if words.is_empty() => 0,
            words => (xxh3_64(words.as_bytes()) as u16).max(1),
        }
    }
}

/// Whether a prefix matches some of the keys that begin with these bytes.
pub(super) fn overlaps(prefix: &[u8], start: &[u8]) -> bool {
    let tag = memchr::memchr(b'{', start).map(|open| &start[open + 1..]);
    [Some(start), tag].into_iter().flatten().any(|start| start.starts_with(prefix) || prefix.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinned() -> Pinned {
        Pinned::new([3, 4].into(), [("eu:".into(), 3), ("eu:ch:".into(), 4)].into())
    }

    #[test]
    fn the_longest_prefix_of_the_name_or_its_tag_counts() {
        let names = ["eu:1", "eu:ch:1", "cart{eu:7}", "eu:{eu:ch:}", "eu", "x:eu:"];
        assert_eq!(names.map(|name| pinned().number_of(name.as_bytes())), [Some(3), Some(4), Some(3), Some(3), None, None]);
    }

    #[test]
    fn every_spelling_of_a_name_is_one_key() {
        for key in [Key::from_client(b"eu:1"), Key::from_percent(b"eu%3a1").unwrap(), Key::from_base64(b"ZXU6MQ==").unwrap()] {
            let [mut name, mut stored] = [KeyScratch::new(), KeyScratch::new()];
            let (key, place) = pinned().redirect(&key, &mut name).unwrap();
            assert_eq!((key::database_of(key.decode_into(&mut stored).unwrap().bytes), place), ((115, &b"eu:1"[..]), 115));
        }
    }

    /// Nodes of all later releases compare this digest.
    #[test]
    fn the_digest_is_the_released_one() {
        assert_eq!((pinned().digest(), Pinned::NONE.digest()), (4051, 0));
    }
}
