//! The comparison of the items that two nodes both own: partitions by a digest, then single items by their versions.
//!
//! ```text
//!   meta of both:          up to which version items count                      8 bytes
//!   value of a DIGESTS:    | partition | items | XOR of a hash of key and version |  again and again
//!                           0           4       8                                  16
//!   value of a VERSIONS:   | key bytes | key | version |  again and again
//!   value of a DIFFER:     | place in the list that it answers |  again and again                     4 bytes each
//! ```
//!
//! Lives here: these lists. Not here: which items count, and what follows from a difference (`cluster::replication::anti_entropy`).

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Frame, FrameError, Horizon, Kind, Reader, read_key};
use crate::key::{Key, PARTITIONS_COUNT, length};
use crate::limits::{INLINE_VALUE_BYTES_MAX, SHORT_KEY_BYTES_MAX};
use crate::version::Version;

/// The digest of a node's items in a partition: equal where two nodes have the same versions of the same keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// Items.
    pub count: u32,
    /// Of a hash of each.
    pub mixed: u64,
}

impl Digest {
    /// One more item. In whatever order they come, the digest is the same.
    pub fn add(&mut self, key: &Key<'_>, version: Version) {
        self.count += 1;
        self.mixed ^= xxh3_64_with_seed(&version.bits().to_le_bytes(), key.whole_hash());
    }
}

/// Digests of one frame, at most.
pub const DIGESTS_COUNT_MAX: usize = INLINE_VALUE_BYTES_MAX / DIGEST_BYTES;
/// Longest value of a `Versions` to which one more may be added.
pub const VERSIONS_BYTES_MAX: usize = INLINE_VALUE_BYTES_MAX - SHORT_KEY_BYTES_MAX - 10;
const DIGEST_BYTES: usize = 16;

/// Writes an entry of the value of a `Digests`.
pub fn write_digest(partition: u32, digest: Digest, output: &mut Vec<u8>) {
    output.extend_from_slice(&partition.to_le_bytes());
    output.extend_from_slice(&digest.count.to_le_bytes());
    output.extend_from_slice(&digest.mixed.to_le_bytes());
}

/// Takes the next entry out of the value of a `Digests`; `None` at the end.
pub fn read_digest(list: &mut &[u8]) -> Result<Option<(u32, Digest)>, FrameError> {
    if list.is_empty() {
        return Ok(None);
    }
    let mut reader = Reader(list);
    let (partition, digest) = (reader.u32()?, Digest { count: reader.u32()?, mixed: reader.u64()? });
    *list = reader.0;
    if partition >= PARTITIONS_COUNT {
        Err(FrameError("a partition that does not exist"))
    } else {
        Ok(Some((partition, digest)))
    }
}

/// Writes an entry of the value of a `Versions`: a plain key and its version.
pub fn write_version_of(key: &[u8], version: Version, output: &mut Vec<u8>) {
    length::write_key(key, |bytes| output.extend_from_slice(bytes));
    output.extend_from_slice(&version.bits().to_le_bytes());
}

/// Takes the next entry out of the value of a `Versions`; `None` at the end.
pub fn read_version_of<'a>(list: &mut &'a [u8], horizon: Horizon) -> Result<Option<(Key<'a>, Version)>, FrameError> {
    if list.is_empty() {
        return Ok(None);
    }
    let mut reader = Reader(list);
    let key = read_key(reader.key()?)?;
    let version = reader.version(horizon)?;
    *list = reader.0;
    Ok(Some((key, version)))
}

/// Places in a list of this length that its receiver has named: none where it had no time to compare.
pub fn differing(response: &Frame<'_>, count: usize) -> Result<Vec<u32>, FrameError> {
    let list = response.list()?;
    if response.head.kind != Kind::Differ {
        return Ok(Vec::new());
    }
    let (places, rest) = list.as_chunks::<4>();
    let places: Vec<u32> = places.iter().map(|place| u32::from_le_bytes(*place)).collect();
    let is_possible = rest.is_empty() && places.len() <= count && places.iter().all(|&place| (place as usize) < count);
    if is_possible { Ok(places) } else { Err(FrameError("a place beyond the end of a list")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;

    #[test]
    fn lists_arrive_as_they_were_sent_and_cut_ones_are_refused() {
        let now = Horizon::at(Timestamp { unix_ms: 1 << 40 });
        let (mut digests, mut versions) = (Vec::new(), Vec::new());
        let digest = Digest { count: 3, mixed: u64::MAX };
        write_digest(4095, digest, &mut digests);
        write_version_of(b"key", Version::from_bits(9), &mut versions);
        assert_eq!(read_digest(&mut &digests[..]).unwrap(), Some((4095, digest)));
        let (key, version) = read_version_of(&mut &versions[..], now).unwrap().unwrap();
        assert_eq!((key.bytes, version.bits()), (&b"key"[..], 9));
        (1..digests.len()).for_each(|end| assert!(read_digest(&mut &digests[..end]).is_err()));
        (1..versions.len()).for_each(|end| assert!(read_version_of(&mut &versions[..end], now).is_err()));
        digests[1] = 0xff;
        assert!(read_digest(&mut &digests[..]).is_err(), "no such partition");
    }

    #[test]
    fn a_digest_tells_versions_apart_and_no_order() {
        let of = |items: &[(&[u8], u64)]| {
            let mut digest = Digest::default();
            items.iter().for_each(|&(key, version)| digest.add(&Key::new(key), Version::from_bits(version)));
            digest
        };
        assert_eq!(of(&[(b"a", 1), (b"b", 2)]), of(&[(b"b", 2), (b"a", 1)]));
        assert_ne!(of(&[(b"a", 1), (b"b", 2)]), of(&[(b"a", 2), (b"b", 1)]));
        assert_ne!(of(&[(b"a", 1)]), of(&[(b"a", 1), (b"a", 1), (b"a", 1)]));
    }
}
