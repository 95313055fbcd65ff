//! Redis Cluster's hash slots, and the placement that follows them (`--placement slots`).
//!
//! ```text
//!   placement hash    | XXH3 of the routing part, 64 bits                     |
//!   placement slots   | slot, 14 bits | the highest 50 bits of that XXH3      |      so a bucket is a run of slots
//! ```
//!
//! A key is hashed wherever it is met, on any thread and without its node at hand. So the placement is a property of the process: the
//! first node chooses it, before it hashes a key.
//!
//! Lives here: the slot of a name, the process's placement, the hash that results. Not here: which node has which slots
//! (`node::redis::server::cluster`). The rule for slots is that of the *Redis cluster specification*, "Key distribution model".

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use crc::{CRC_16_XMODEM, Crc, Table};
use serde::{Deserialize, Serialize};

use crate::limits::DATABASES_MAX;

pub(crate) const SLOTS_COUNT: u16 = 1 << SLOT_BITS;

/// How keys are mapped to buckets. The names are stored on disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Placement {
    #[default]
    Hash = 1,
    Slots = 2,
}

impl Placement {
    /// The placement of this process.
    #[inline(always)]
    pub fn current() -> Self {
        if CHOSEN.load(Relaxed) == Self::Slots as u8 { Self::Slots } else { Self::Hash }
    }

    /// Makes this the placement of the process. Returns false if it has another one already.
    pub fn choose(self) -> bool {
        CHOSEN.compare_exchange(0, self as u8, Relaxed, Relaxed).err().is_none_or(|chosen| chosen == self as u8)
    }

    /// The value of `--placement`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Slots => "slots",
        }
    }

    pub fn is_hash(&self) -> bool {
        *self == Self::Hash
    }
}

/// Returns the slot of a key's name, or of its `{tag}`.
pub(crate) fn slot_of(name: &[u8]) -> u16 {
    let tag = memchr::memchr(b'{', name).and_then(|open| {
        let rest = &name[open + 1..];
        Some(&rest[..memchr::memchr(b'}', rest)?])
    });
    CRC16.checksum(tag.filter(|tag| !tag.is_empty()).unwrap_or(name)) % SLOTS_COUNT
}

/// Returns the routing hash of a routing part under placement by slots, from its XXH3.
#[inline(never)]
pub(crate) fn with_slot(plain_hash: u64, part: &[u8]) -> u64 {
    // A name has the same slot in every database.
    let name = if let [0, 1..DATABASES_MAX, name @ ..] = part { name } else { part };
    u64::from(CRC16.checksum(name) % SLOTS_COUNT) << (64 - SLOT_BITS) | plain_hash >> SLOT_BITS
}

/// Returns a number whose highest 50 bits are those of a routing hash under any placement.
#[inline]
pub(crate) fn without_slot(hash: u64) -> u64 {
    if Placement::current().is_hash() { hash } else { hash << SLOT_BITS }
}

const SLOT_BITS: u32 = 14;
/// Sixteen bytes a step: one table would cost a key of 24 bytes more than its XXH3 and its lookup together.
static CRC16: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);
/// The number of the process's `Placement`; 0 before a node has started.
static CHOSEN: AtomicU8 = AtomicU8::new(0);

#[cfg(test)]
mod tests {
    use super::super::{Key, KeyScratch, bucket_of, plain_hash, routing_part};
    use super::*;

    #[test]
    fn a_name_lies_in_the_bucket_of_its_slot_in_every_plain_database() {
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        for name in [&b""[..], b"123456789", b"{user:7}:cart", b"{}x", b"a{b", b"a}b{c}", &[b'n'; 2048]] {
            for place in [0, 1, DATABASES_MAX - 1] {
                let mut buffer = KeyScratch::new();
                let part = routing_part(Key::stored_name(name, place, &mut buffer).unwrap().bytes);
                let hash = with_slot(plain_hash(part), part);
                assert_eq!(bucket_of(hash, SLOTS_COUNT.into()), u32::from(slot_of(name)), "{name:?} in {place}");
                assert_eq!(hash << SLOT_BITS >> SLOT_BITS, plain_hash(part) >> SLOT_BITS);
            }
        }
    }
}
