//! Moves memory from idle shards to a busy one, as if all shards shared one small queue and one main queue.
//!
//! ```text
//!   busy shard    ----------------> front      laps through a queue, examining each item
//!   idle shard    -------->                    must keep half that pace in its own queue, and gives the freed memory back
//! ```
//!
//! Without this, the keys of one hash tag would have to fit into one core's share of a full node, while unused keys fill all
//! other cores. An item that is read within two laps stays, so a shard that is only read keeps its working set. A scan laps
//! through the small queue, and hardly touches the main queues. Under an even load no shard falls to half the pace, and nothing
//! changes.
//!
//! Lives here: the pace. Not here: the choice of victims (`eviction`), shares and claims (`reclaim`).

use crate::engine::Engine;
use crate::engine::store::segment::Queue;

/// A shard's progress through its queues, relative to the busiest shard.
#[derive(Debug, Default)]
pub(in crate::engine) struct Laps {
    /// For the small and the main queue.
    paces: [Pace; 2],
    /// Set while the next victim is chosen to reduce the lag of this queue, and not for a write.
    pub catching_up: Option<Queue>,
    /// Other cores that are still to be woken, so that they see the front.
    wakeups_count: u16,
}

/// Positions and distances are in parts of `LAP`.
#[derive(Debug, Default)]
struct Pace {
    /// At most `STEP` behind the front when the shard last evicted.
    position: u64,
    /// The front at this shard's last tick.
    seen: u64,
    /// The distance by which the shard has fallen behind half the front's pace.
    lag: i64,
}

impl Laps {
    /// Makes the runtime wake each other core once.
    pub fn wake_others(&mut self, cores: u16) {
        self.wakeups_count = cores;
    }
}

impl Engine {
    /// Advances the pace by an extent that eviction is about to examine.
    pub(super) fn note_victim(&mut self, id: u32) {
        if self.options.cores == 1 || !matches!(self.log.extent(id).queue, Queue::Small | Queue::Main) {
            return;
        }
        let (bytes, queue, held_bytes) = (self.log.footprint_bytes(id), self.log.extent(id).queue, self.held_bytes());
        let queue_bytes = self.log.queue_bytes(queue);
        let distance = |lap_bytes: usize| (LAP as f64 * bytes as f64 / lap_bytes.max(bytes).max(1) as f64) as u64;
        // A small shard laps quickly, though it needs little.
        let may_lead = self.laps.catching_up.is_none() && held_bytes >= self.share_bytes() / 2;
        let pace = &mut self.laps.paces[queue as usize];
        pace.lag = (pace.lag - distance(queue_bytes) as i64).max(-LAG_MAX);
        if !may_lead {
            return;
        }
        // A short queue laps quickly too. Under an even load, shards may still differ in the lengths of their queues.
        let lap_bytes = queue_bytes.max(if queue == Queue::Small { held_bytes / 3 } else { held_bytes });
        pace.position = pace.position.max(self.arena.lap_front(queue as usize).saturating_sub(STEP)) + distance(lap_bytes);
        if self.arena.advance_lap_front(queue as usize, pace.position) / STEP < pace.position / STEP {
            self.laps.wake_others(self.options.cores);
        }
    }

    /// Updates the lags from the fronts. Returns a queue in which this shard has fallen behind.
    pub(super) fn lagging_queue(&mut self) -> Option<Queue> {
        let mut lagging = None;
        for queue in [Queue::Main, Queue::Small] {
            let (front, pace) = (self.arena.lap_front(queue as usize), &mut self.laps.paces[queue as usize]);
            let gained = (front - std::mem::replace(&mut pace.seen, front)).min(LAP);
            pace.lag = (pace.lag + gained as i64 / 2).min(LAG_MAX);
            if pace.lag >= STEP as i64 && self.log.queue_bytes(queue) > KEPT_SEGMENTS * self.log.segment_bytes() {
                lagging = Some(queue);
            }
        }
        lagging
    }

    /// Whether an extent is a long value that was just written, and makes up most of its queue. Such a queue is short whatever its
    /// bytes, and its lag stems from before that write.
    pub(super) fn is_newest_of_queue(&self, id: u32) -> bool {
        let extent = self.log.extent(id);
        2 * self.log.footprint_bytes(id) > self.log.queue_bytes(extent.queue)
            && extent.value_record().is_some_and(|location| {
                self.now.unix_ms.saturating_sub(self.log.record(location).version().given_at().unix_ms) < KEPT_VALUE_MS
            })
    }

    /// Whether to wake the next sleeping core. Called once a turn.
    #[inline]
    pub(crate) fn take_wakeup(&mut self) -> bool {
        let is_due = self.laps.wakeups_count > 0;
        self.laps.wakeups_count -= u16::from(is_due);
        is_due
    }
}

/// The distance of one pass through a queue.
const LAP: u64 = 1 << 28;
/// The front wakes the other cores after each such distance, and a smaller lag is noise.
const STEP: u64 = LAP / 16;
/// Bound of the lag in both directions: old evictions say little about the need for memory now.
const LAG_MAX: i64 = (LAP / 2) as i64;
/// A queue is not shortened below this many segments: they hold the newest items.
const KEPT_SEGMENTS: usize = 4;
/// The time for which a long value counts among those newest items, in milliseconds.
const KEPT_VALUE_MS: u64 = 2000;
