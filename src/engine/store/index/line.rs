//! Encodes and searches the eight slots in one cache line of the index.
//!
//! ```text
//!   line (64 B) = | slot 0 | slot 1 | ... | slot 6 | slot 7, or the link to an overflow line |
//!
//!   slot (8 B)  =   63        42 41  40  39        38  37 36        0
//!                 | hash 22 bits | kind | fetched | freq | location |      kind: empty, live, ghost, link
//! ```
//!
//! Lives here: slots, ghosts, searches within a line. Not here: which line a key has, chains, growth (`index`).
//! Unsafe lives here for one call of SSE2, see `matches`.

use crate::arena::Line;
use crate::engine::store::segment::{LOCATION_BITS, Location, Queue};

/// One slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Slot(pub u64);

impl Slot {
    /// A live slot without its hash bits.
    #[inline]
    pub fn live(location: Location, frequency: u32, fetched: bool) -> Self {
        Self(location.0 | u64::from(frequency) << FREQUENCY_SHIFT | u64::from(fetched) << FETCHED_SHIFT | LIVE)
    }

    #[inline]
    pub(super) fn kind(self) -> u64 {
        self.0 & KIND_MASK
    }

    #[inline]
    pub fn location(self) -> Location {
        Location(self.0 & LOCATION_MASK)
    }

    #[inline]
    pub fn frequency(self) -> u32 {
        (self.0 >> FREQUENCY_SHIFT & 3) as u32
    }

    #[inline]
    pub fn fetched(self) -> bool {
        self.0 & FETCHED != 0
    }

    /// Whether one more read would change nothing.
    #[inline]
    pub fn is_saturated(self) -> bool {
        self.frequency() == 3 && self.fetched()
    }

    #[inline]
    pub(super) fn window(self) -> u64 {
        self.0 >> HASH_SHIFT
    }

    #[inline]
    pub(super) fn with_window(self, window: u64) -> Self {
        Self(self.0 & !HASH_MASK | window << HASH_SHIFT)
    }

    #[inline]
    pub(super) fn with_hash_of(self, other: Self) -> Self {
        Self(other.0 & HASH_MASK | self.0 & !HASH_MASK)
    }

    /// The slot after one more use; the counter saturates at 3.
    #[inline]
    pub(super) fn used(mut self, fetched: bool) -> Self {
        if self.frequency() < 3 {
            self.0 += 1 << FREQUENCY_SHIFT;
        }
        if fetched {
            self.0 |= FETCHED;
        }
        self
    }

    /// The ghost that this live slot leaves.
    #[inline]
    pub(super) fn to_ghost(self, hash: u64, ghost: Ghost, epoch: u64) -> Self {
        let kind = ghost.to_bits() << GHOST_KIND_SHIFT;
        Self(self.0 & HASH_MASK | GHOST | kind | (hash >> 48) << 20 | (epoch >> EPOCH_SHIFT) & EPOCH_MASK)
    }
}

/// Why an item left the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Ghost {
    /// It was evicted from this queue.
    Evicted(Queue),
    /// It was in use and expired.
    Expired,
    /// It was evicted, and a read has missed it since.
    Missed,
}

/// The eviction that a ghost records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Eviction {
    pub queue: Queue,
    /// The number of ghosts that were made since.
    pub age: u64,
}

impl Ghost {
    fn to_bits(self) -> u64 {
        match self {
            Self::Evicted(queue) => queue as u64,
            Self::Expired => 2,
            Self::Missed => 3,
        }
    }

    fn of_slot(word: u64) -> Self {
        [Self::Evicted(Queue::Small), Self::Evicted(Queue::Main), Self::Expired, Self::Missed]
            [(word >> GHOST_KIND_SHIFT & 3) as usize]
    }
}

/// A bit mask of the slots of `line` whose hash and kind equal `wanted`.
///
/// Hash and kind lie in the upper halves of the slots, so that SSE2, which every x86-64 has, compares all eight at once.
#[cfg(target_arch = "x86_64")]
#[inline]
pub(super) fn matches(line: &Line, wanted: u64) -> u32 {
    // SAFETY: every x86-64 has SSE2.
    unsafe { matches_sse2(line, wanted) }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse2")]
#[inline]
fn matches_sse2(line: &Line, wanted: u64) -> u32 {
    use std::arch::x86_64::*;
    let pair = |at: usize| _mm_castsi128_ps(_mm_set_epi64x(line.0[at + 1].cast_signed(), line.0[at].cast_signed()));
    let wanted = _mm_set1_epi32((wanted >> 32) as i32);
    let mask = _mm_set1_epi32(UPPER_MASK as i32);
    let equal = |at: usize| {
        let upper = _mm_castps_si128(_mm_shuffle_ps::<0b11_01_11_01>(pair(at), pair(at + 2)));
        _mm_cmpeq_epi32(_mm_and_si128(upper, mask), wanted)
    };
    let words = _mm_packs_epi32(equal(0), equal(4));
    _mm_movemask_epi8(_mm_packs_epi16(words, _mm_setzero_si128())) as u32
}

/// A bit mask of the slots of `line` whose hash and kind equal `wanted`.
#[cfg(not(target_arch = "x86_64"))]
#[inline]
pub(super) fn matches(line: &Line, wanted: u64) -> u32 {
    matches_one_by_one(line, wanted)
}

#[cfg(any(test, not(target_arch = "x86_64")))]
fn matches_one_by_one(line: &Line, wanted: u64) -> u32 {
    let mut found = 0;
    for (at, word) in line.0.iter().enumerate() {
        found |= u32::from(word & (HASH_MASK | KIND_MASK) == wanted) << at;
    }
    found
}

/// The next line of the chain.
#[inline]
pub(super) fn link_of(line: &Line) -> Option<u32> {
    let word = line.0[LINK_SLOT];
    (word & KIND_MASK == LINK).then_some(!(word as u32))
}

/// A slot for a new item: an empty one, or else the oldest ghost.
#[inline]
pub(super) fn vacancy(line: &Line, epoch: u64) -> Option<usize> {
    // An empty slot is all zeros. A loop would exit at an unpredictable slot, and so mispredict a branch.
    match matches(line, EMPTY) {
        0 => oldest_ghost(line, epoch),
        empty => Some(empty.trailing_zeros() as usize),
    }
}

fn oldest_ghost(line: &Line, epoch: u64) -> Option<usize> {
    let mut oldest: Option<(u64, usize)> = None;
    for (at, &word) in line.0.iter().enumerate().filter(|(_, word)| *word & KIND_MASK == GHOST) {
        let age = ghost_age(word, epoch);
        if oldest.is_none_or(|(most, _)| age > most) {
            oldest = Some((age, at));
        }
    }
    oldest.map(|(_, at)| at)
}

/// Removes the ghost of a hash from a line of this depth, and returns it with its age.
#[inline]
pub(super) fn take_ghost(line: &mut Line, hash: u64, depth: u32, epoch: u64) -> Option<(Ghost, u64)> {
    let word = std::mem::take(&mut line.0[find_ghost(line, hash, depth)?]);
    Some((Ghost::of_slot(word), ghost_age(word, epoch)))
}

/// Turns the ghost of an evicted item with this hash into `Ghost::Missed`, and returns the eviction.
#[inline]
pub(super) fn mark_missed(line: &mut Line, hash: u64, depth: u32, epoch: u64) -> Option<Eviction> {
    let word = &mut line.0[find_ghost(line, hash, depth)?];
    let Ghost::Evicted(queue) = Ghost::of_slot(*word) else { return None };
    *word |= Ghost::Missed.to_bits() << GHOST_KIND_SHIFT;
    Some(Eviction { queue, age: ghost_age(*word, epoch) })
}

/// The ghost of a hash in a line of this depth.
#[inline]
pub(super) fn ghost_of(line: &Line, hash: u64, depth: u32) -> Option<Ghost> {
    Some(Ghost::of_slot(line.0[find_ghost(line, hash, depth)?]))
}

/// Whether a line of this depth has the ghost of an evicted item with this hash.
pub(super) fn has_evicted(line: &Line, hash: u64, depth: u32) -> bool {
    ghost_of(line, hash, depth).is_some_and(|ghost| ghost != Ghost::Expired)
}

#[inline]
fn find_ghost(line: &Line, hash: u64, depth: u32) -> Option<usize> {
    let mut found = matches(line, window(hash, depth) << HASH_SHIFT | GHOST);
    while found != 0 {
        let at = found.trailing_zeros() as usize;
        if line.0[at] & GHOST_HASH_MASK == (hash >> 48) << 20 {
            return Some(at);
        }
        found &= found - 1;
    }
    None
}

/// Approximate number of evictions since a ghost was made.
fn ghost_age(word: u64, epoch: u64) -> u64 {
    ((epoch >> EPOCH_SHIFT).wrapping_sub(word) & EPOCH_MASK) << EPOCH_SHIFT
}

#[inline]
pub(super) fn wanted(hash: u64, depth: u32) -> u64 {
    window(hash, depth) << HASH_SHIFT | LIVE
}

#[inline]
pub(super) fn window(hash: u64, depth: u32) -> u64 {
    hash >> window_start(depth) & ((1 << HASH_BITS) - 1)
}

/// First bit of the hash that a slot of a line of this depth keeps.
#[inline]
pub(super) const fn window_start(depth: u32) -> u32 {
    depth & !7
}

pub(super) const LINK_SLOT: usize = 7;
const LOCATION_MASK: u64 = (1 << LOCATION_BITS) - 1;
const FREQUENCY_SHIFT: u32 = LOCATION_BITS;
const FETCHED_SHIFT: u32 = FREQUENCY_SHIFT + 2;
const FETCHED: u64 = 1 << FETCHED_SHIFT;
const KIND_SHIFT: u32 = FETCHED_SHIFT + 1;
const KIND_MASK: u64 = 3 << KIND_SHIFT;
const EMPTY: u64 = 0;
pub(super) const LIVE: u64 = 1 << KIND_SHIFT;
pub(super) const GHOST: u64 = 2 << KIND_SHIFT;
pub(super) const LINK: u64 = 3 << KIND_SHIFT;
const HASH_SHIFT: u32 = KIND_SHIFT + 2;
const HASH_BITS: u32 = 64 - HASH_SHIFT;
const HASH_MASK: u64 = !0 << HASH_SHIFT;
/// Hash and kind within the upper half of a slot.
#[cfg(target_arch = "x86_64")]
const UPPER_MASK: u32 = ((HASH_MASK | KIND_MASK) >> 32) as u32;
const _: () = assert!((HASH_MASK | KIND_MASK) as u32 == 0);
/// Ghosts: 16 more bits of the hash in place of the location's upper part, the epoch in its lower 20 bits.
const GHOST_HASH_MASK: u64 = 0xffff << 20;
const EPOCH_MASK: u64 = (1 << 20) - 1;
const GHOST_KIND_SHIFT: u32 = 36;
const _: () = assert!(GHOST_KIND_SHIFT + 2 <= KIND_SHIFT);
/// A ghost's age is counted in steps of 64 ghosts, so that 20 bits last for 67 million.
const EPOCH_SHIFT: u32 = 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::store::index::tests::hash_of;

    #[test]
    fn eight_halves_compared_at_once_are_eight_slots_compared_one_by_one() {
        for number in 0..if cfg!(miri) { 100 } else { 10_000u64 } {
            let wanted = hash_of(number) & HASH_MASK | LIVE;
            let line = Line(std::array::from_fn(|at| match hash_of(number * 8 + at as u64) {
                word if word % 3 == 0 => word & !(HASH_MASK | KIND_MASK) | wanted,
                word if word % 3 == 1 => word & !KIND_MASK & !HASH_MASK | wanted & HASH_MASK | GHOST,
                word => word,
            }));
            assert_eq!(matches(&line, wanted), matches_one_by_one(&line, wanted));
        }
    }
}
