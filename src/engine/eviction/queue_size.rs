//! Adapts the lengths of S3-FIFO's two queues, by the ratio of the times that an item stays in them.
//!
//! ```text
//!              evicted from small -- 1,000 bytes ------> asked for again: 3 per 1,000 bytes     small is too short: the ratio falls
//!              evicted from main  --   200 bytes ------> asked for again: 1 per 1,000 bytes
//!
//!   stay in main ÷ stay in small:    1/2 ................................. 64
//!                                    nearly an LRU                         S3-FIFO, with a small queue of a tenth
//! ```
//!
//! A short small queue suits keys whose popularity lasts. After a shift to other keys, or if items are written once and read later,
//! main is full of unused items while small evicts items that would have been used. Ghosts show this: both queues leave them, and a
//! queue whose evicted items are read or stored again soon and more often, per byte, should have been longer.
//!
//! The ratio starts at its least. It moves quickly on evidence (three standard deviations, and 1.3 times as often), because following
//! noise costs small caches 5 % more misses. Otherwise it drifts up while main's victims return, and down while they do not.
//! Bounding times, and not bytes, empties a main queue that no longer gets items.
//!
//! Lives here: the counts and the ratio. Not here: the choice of victims (`eviction`), ghosts (`store::index`).
//! Related to ARC (FAST'03) and the dynamic variant of S3-FIFO (SOSP'23), which count ghost hits but not how many ghosts were
//! made.

use crate::engine::store::index::{Eviction, Index};
use crate::engine::store::segment::Queue;

/// Counts of evicted and returned items, and the ratio that follows from them.
#[derive(Debug)]
pub(in crate::engine) struct QueueSize {
    /// The stay in main over the stay in small.
    ratio: f64,
    /// Bytes evicted, by queue; older evictions count less.
    evicted_bytes: [f64; 2],
    evicted_count: [f64; 2],
    /// Items that were asked for again, by the queue that evicted them.
    returned: [f64; 2],
    /// Bytes evicted since the ratio was last adjusted.
    since_bytes: usize,
}

impl Default for QueueSize {
    fn default() -> Self {
        Self { ratio: STAY_RATIO_MIN, evicted_bytes: [0.0; 2], evicted_count: [0.0; 2], returned: [0.0; 2], since_bytes: 0 }
    }
}

impl QueueSize {
    /// Whether the small queue is too short to give a victim, whatever its age.
    #[inline]
    pub fn is_small_short(small_bytes: usize, main_bytes: usize) -> bool {
        small_bytes <= (small_bytes + main_bytes) / SMALL_PART_MAX
    }

    /// The age at which an extent of the small queue would be as due as one of this queue and age.
    #[inline]
    pub fn weigh(&self, queue: Queue, age: u64) -> u64 {
        if queue == Queue::Main { (age as f64 / self.ratio) as u64 } else { age }
    }

    /// Whether main seems to hold many unused items, so that earlier uses there do not predict new ones.
    #[inline]
    pub fn main_is_stale(&self) -> bool {
        self.ratio < STAY_RATIO_STALE
    }

    /// Counts an eviction from this queue, in a shard that holds `held_bytes`.
    #[inline]
    pub fn evicted(&mut self, queue: Queue, bytes: usize, held_bytes: usize) {
        self.evicted_bytes[queue as usize] += bytes as f64;
        self.evicted_count[queue as usize] += 1.0;
        self.since_bytes += bytes;
        if self.since_bytes * LOOKS >= held_bytes {
            self.look(held_bytes as f64);
        }
    }

    /// Counts an item that this queue evicted and that was asked for `age` ghosts later, in a shard of `items` items. A late
    /// return is ignored: a slightly longer queue would not have kept the item, and its eviction is no longer in the counts.
    #[inline]
    pub fn returned(&mut self, queue: Queue, age: u64, items: usize) {
        if age <= (items / YOUNG_PART) as u64 {
            self.returned[queue as usize] += 1.0;
        }
    }

    /// Counts a read of an absent key as a return, if it was evicted. Many clients never store such a key again.
    #[inline]
    pub fn note_miss(&mut self, index: &mut Index, hash: u64) {
        if let Some(Eviction { queue, age }) = index.mark_missed(hash) {
            self.returned(queue, age, index.live);
        }
    }

    fn look(&mut self, held_bytes: f64) {
        self.since_bytes = 0;
        self.ratio = (self.ratio * self.step(held_bytes).exp2()).clamp(STAY_RATIO_MIN, STAY_RATIO_MAX);
        for count in self.evicted_bytes.iter_mut().chain(&mut self.evicted_count).chain(&mut self.returned) {
            *count *= 1.0 - 1.0 / LOOKS as f64;
        }
    }

    /// By how many doublings the ratio should change.
    fn step(&self, held_bytes: f64) -> f64 {
        let [small_bytes, main_bytes] = self.evicted_bytes;
        let [small, main] = self.returned;
        let main_returns = main >= (self.evicted_count[Queue::Main as usize] / RETURNS_PART).max(1.0);
        let drift = if main_returns { DRIFT_UP } else { -DRIFT_DOWN };
        let all = small + main;
        if small_bytes.min(main_bytes) < held_bytes / BYTES_PART_MIN || all == 0.0 {
            return drift;
        }
        // If both queues were alike, small would get its part of the returns, give or take the square root of that.
        let part = small_bytes / (small_bytes + main_bytes);
        let deviations = (small - all * part) / (all * part * (1.0 - part)).sqrt();
        let (small_rate, main_rate) = (small / small_bytes, main / main_bytes);
        let factor = small_rate.max(main_rate) / small_rate.min(main_rate);
        if deviations.abs() < DEVIATIONS_MIN || factor < FACTOR_MIN {
            return drift;
        }
        -STEP * (factor.min(FACTOR_MAX) - 1.0) * deviations.signum()
    }
}

/// S3-FIFO's tenth.
const SMALL_PART_MAX: usize = 10;
/// An item leaves the small queue half a stay after its last use, on average, so an LRU would keep it for the other half.
const STAY_RATIO_MIN: f64 = 0.5;
const STAY_RATIO_STALE: f64 = 3.0;
const STAY_RATIO_MAX: f64 = 64.0;
/// Adjustments of the ratio while the shard evicts as many bytes as it holds; that is also how long the counts last.
const LOOKS: usize = 128;
/// Doublings of the ratio in one adjustment, for a return rate twice as high.
const STEP: f64 = 0.04;
/// Doublings in one adjustment without evidence.
const DRIFT_UP: f64 = 0.03;
const DRIFT_DOWN: f64 = 0.02;
/// Main's victims count as returning if one in this many does.
const RETURNS_PART: f64 = 500.0;
/// Both queues must have lost one part in this many of the bytes held before they are compared.
const BYTES_PART_MIN: f64 = 64.0;
/// A return counts only if the ghosts made since are at most one part in this many of the items held.
const YOUNG_PART: usize = 4;
const DEVIATIONS_MIN: f64 = 3.0;
const FACTOR_MIN: f64 = 1.3;
const FACTOR_MAX: f64 = 11.0;

#[cfg(test)]
mod tests {
    use super::*;

    const HELD_BYTES: usize = 1 << 20;

    /// The ratio after `rounds` times 64 evictions of 1 KiB from each queue, of which `small` and `main` return.
    fn ratio_after(queue_size: &mut QueueSize, rounds: usize, small: usize, main: usize) -> f64 {
        for _ in 0..rounds {
            for number in 0..64 {
                for (queue, returns) in [(Queue::Small, small), (Queue::Main, main)] {
                    queue_size.evicted(queue, 1024, HELD_BYTES);
                    if number < returns {
                        queue_size.returned(queue, 0, 1000);
                    }
                }
            }
        }
        queue_size.ratio
    }

    #[test]
    fn the_queue_whose_items_return_more_often_grows_and_shrinks_again() {
        let mut queue_size = QueueSize::default();
        assert_eq!(ratio_after(&mut queue_size, 50, 8, 8), STAY_RATIO_MAX);
        assert!(!queue_size.main_is_stale() && queue_size.weigh(Queue::Main, 640) == 10);
        assert_eq!(ratio_after(&mut queue_size, 50, 32, 8), STAY_RATIO_MIN);
        assert!(queue_size.main_is_stale() && queue_size.weigh(Queue::Main, 640) == 1280);
        assert_eq!(ratio_after(&mut queue_size, 50, 8, 32), STAY_RATIO_MAX);
    }

    #[test]
    fn without_evidence_main_grows_only_while_its_victims_return() {
        let mut queue_size = QueueSize::default();
        assert_eq!(ratio_after(&mut queue_size, 100, 0, 0), STAY_RATIO_MIN);
        assert_eq!(ratio_after(&mut queue_size, 100, 8, 7), STAY_RATIO_MAX);
        assert_eq!(ratio_after(&mut queue_size, 100, 0, 0), STAY_RATIO_MIN);
    }
}
