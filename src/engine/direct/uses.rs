//! Uses of items that other cores have read, on their way to the shard's writer.
//!
//! ```text
//!   readers --hash of the index--> | .. | hash | hash | .. | --> the writer counts the use in slot and record
//! ```
//!
//! A use wakes nobody. Where the ring buffer is full, the read goes to the owner instead, which empties it. A reader that is stopped
//! between taking a place and filling it loses that one use.
//!
//! Lives here: the ring buffer. Not here: which reads are noted (`reader`), their effect (`direct`).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::sync::Padded;

/// A read of the key with this hash of the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    Found(u64),
    /// The key was evicted.
    Missed(u64),
}

impl Read {
    #[inline]
    pub fn hash(self) -> u64 {
        let (Self::Found(hash) | Self::Missed(hash)) = self;
        hash
    }

    #[inline]
    fn to_bits(self) -> u64 {
        self.hash() & !MISSED_BIT | if matches!(self, Self::Missed(_)) { MISSED_BIT } else { 0 }
    }
}

/// Hashes from any number of readers for one writer. They order no other memory.
pub(super) struct Uses {
    ends: Padded<Ends>,
    /// 0 where there is none.
    hashes: Box<[AtomicU64; CAPACITY]>,
}

#[derive(Default)]
struct Ends {
    head: AtomicUsize,
    tail: AtomicUsize,
}

impl Default for Uses {
    fn default() -> Self {
        Self { ends: Padded::default(), hashes: Box::new(std::array::from_fn(|_| 0.into())) }
    }
}

impl Uses {
    pub const BYTES: usize = CAPACITY * size_of::<AtomicU64>();

    /// False if the buffer is full.
    #[inline]
    pub fn push(&self, read: Read) -> bool {
        let Ends { head, tail } = &*self.ends;
        // Every core may pass this test at the same moment.
        if tail.load(Relaxed).saturating_sub(head.load(Relaxed)) >= CAPACITY - crate::limits::CORES_MAX {
            return false;
        }
        self.hashes[tail.fetch_add(1, Relaxed) % CAPACITY].store(read.to_bits(), Relaxed);
        true
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ends.head.load(Relaxed) == self.ends.tail.load(Relaxed)
    }

    /// Whether at least `count` hashes wait, or a use of this one does.
    #[inline]
    pub fn has_count_or(&self, count: usize, hash: u64) -> bool {
        let Ends { head, tail } = &*self.ends;
        let mut places = head.load(Relaxed)..tail.load(Relaxed);
        places.len() >= count || places.any(|place| self.hashes[place % CAPACITY].load(Relaxed) == Read::Found(hash).to_bits())
    }

    /// Takes the hashes that are there now. For the writer alone.
    pub fn drain(&self) -> impl Iterator<Item = Read> {
        let Ends { head, tail } = &*self.ends;
        let places = head.load(Relaxed)..tail.load(Relaxed);
        head.store(places.end, Relaxed);
        let take = |place: usize| {
            let hash = self.hashes[place % CAPACITY].load(Relaxed);
            self.hashes[place % CAPACITY].store(0, Relaxed);
            hash
        };
        places
            .map(take)
            .filter(|bits| *bits != 0)
            .map(|bits| if bits & MISSED_BIT == 0 { Read::Found(bits) } else { Read::Missed(bits) })
    }
}

/// A bit of the hash that the index uses neither for lines, nor for tags, nor for ghosts.
const MISSED_BIT: u64 = 1 << 47;
/// 16 KiB a core: the reads of several long turns.
const CAPACITY: usize = if cfg!(miri) { crate::limits::CORES_MAX + 32 } else { 2048 };
