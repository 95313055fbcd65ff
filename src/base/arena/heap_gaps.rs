//! Counts the gaps that collections have left in the heap, without making them useless.
//!
//! ```text
//!   | units | collections | gaps | free |      the node measures the gaps a few times a second, and they count against the limit
//!
//!   collections have grown since       -->  they have filled gaps, which count no longer
//!   a write is about to be refused     -->  a little of each delete is free for it, although the heap keeps those bytes
//!   units grow while the heap shrinks  -->  an alarm asks for the next measurement at once
//! ```
//!
//! Without the second rule, deletes would never end the refusals of a full node: each turns its bytes into gaps, and even a write
//! that would fill them needs some free memory first.
//!
//! Lives here: this count between two measurements. Not here: measuring, and returning free pages (`node::start::heap`).

use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::{Arena, Purpose};
use crate::sync::lock;

pub(super) struct HeapGaps {
    /// Only a measurement, or a write that lacks memory while there are gaps, takes this lock.
    count: Mutex<Count>,
    /// `Arena::items_heap_bytes` below which the alarm is raised; 0 while nobody waits for it.
    alarm_bytes: AtomicUsize,
    /// The highest `Arena::items_heap_bytes` before any discharge. Measurements would miss a peak that lies between two of them.
    peak_bytes: AtomicUsize,
    alarm: Sender<()>,
    alarms: Receiver<()>,
}

#[derive(Default)]
struct Count {
    /// `Arena::items_heap_bytes` when the gaps were last counted.
    items_bytes: usize,
    /// Deleted bytes that a refused write may still have.
    grace_bytes: usize,
    /// Measured gaps that come on top of the limit, because refused writes have had them.
    waived_bytes: usize,
}

impl Default for HeapGaps {
    fn default() -> Self {
        let (alarm, alarms) = bounded(1);
        Self { count: Mutex::default(), alarm_bytes: AtomicUsize::new(0), peak_bytes: AtomicUsize::new(0), alarm, alarms }
    }
}

impl HeapGaps {
    #[inline]
    pub(super) fn note_peak(&self, items_bytes: usize) {
        // The load keeps the cache line shared among the cores.
        if items_bytes > self.peak_bytes.load(Relaxed) {
            self.peak_bytes.fetch_max(items_bytes, Relaxed);
        }
    }
}

impl Arena {
    /// The bytes that collections and indexes have freed since their peak.
    pub(crate) fn items_freed_bytes(&self) -> usize {
        self.heap_gaps.peak_bytes.load(Relaxed).saturating_sub(self.items_heap_bytes())
    }

    /// Counts the measured gaps. The alarm is raised when the items have freed `step_bytes` more of the heap.
    pub(crate) fn note_heap_gaps(&self, measured_bytes: usize, step_bytes: usize) {
        let (count, items_bytes) = (&mut *lock(&self.heap_gaps.count), self.items_heap_bytes());
        let deleted_bytes = std::mem::replace(&mut count.items_bytes, items_bytes).saturating_sub(items_bytes);
        count.grace_bytes = (count.grace_bytes + deleted_bytes).min(self.grace_bytes_max());
        count.waived_bytes = count.waived_bytes.min(measured_bytes);
        self.set_heap_gaps(measured_bytes - count.waived_bytes);
        self.heap_gaps.alarm_bytes.store(items_bytes.saturating_sub(step_bytes), Relaxed);
    }

    /// Gets a message when the gaps should be measured before their time.
    pub(crate) fn heap_alarms(&self) -> Receiver<()> {
        self.heap_gaps.alarms.clone()
    }

    /// Frees the gaps that collections have filled since they were counted. False if there are none.
    pub(crate) fn reuse_heap_gaps(&self) -> bool {
        if self.charged_for(Purpose::HeapGaps) == 0 {
            return false;
        }
        let (count, gaps_bytes) = (&mut *lock(&self.heap_gaps.count), self.charged_for(Purpose::HeapGaps));
        let filled_bytes = self.items_heap_bytes().saturating_sub(count.items_bytes).min(gaps_bytes);
        count.items_bytes += filled_bytes;
        self.set_heap_gaps(gaps_bytes - filled_bytes);
        filled_bytes > 0
    }

    /// Frees some gaps for a write that would be refused although items were deleted. False if there are none to free.
    pub(crate) fn waive_heap_gaps(&self) -> bool {
        if self.charged_for(Purpose::HeapGaps) == 0 {
            return false;
        }
        let (count, gaps_bytes) = (&mut *lock(&self.heap_gaps.count), self.charged_for(Purpose::HeapGaps));
        let grace_bytes @ 1.. = std::mem::take(&mut count.grace_bytes) else { return false };
        let waived_bytes = (self.excess_bytes() + grace_bytes).min(gaps_bytes);
        count.waived_bytes += waived_bytes;
        self.set_heap_gaps(gaps_bytes - waived_bytes);
        waived_bytes > 0
    }

    /// Raises the alarm if the heap has shrunk. For a unit that has just become resident: it may have the same bytes a second time.
    pub(super) fn watch_heap(&self) {
        let HeapGaps { alarm_bytes, alarm, .. } = &self.heap_gaps;
        if self.items_heap_bytes() < alarm_bytes.load(Relaxed) && alarm_bytes.swap(0, Relaxed) > 0 {
            _ = alarm.try_send(());
        }
    }

    /// The charged bytes of collections and indexes. Those of buffers come and go with each turn.
    fn items_heap_bytes(&self) -> usize {
        self.items_heap_bytes.load(Relaxed)
    }

    /// The caller holds the lock of the count.
    fn set_heap_gaps(&self, bytes: usize) {
        self.change_charge(Purpose::HeapGaps, self.charged_for(Purpose::HeapGaps), bytes);
    }

    fn grace_bytes_max(&self) -> usize {
        (GRACE_SEGMENTS * self.dead_from_s.len() * self.segment_bytes()).max(GRACE_BYTES_MIN)
    }
}

/// New collections begin in segments, so a grace has this many for each core.
const GRACE_SEGMENTS: usize = 4;
/// A grace takes at least a value of the default `--max_item_size`, with its segment.
const GRACE_BYTES_MIN: usize = 2 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Charge;

    const MB: usize = 1 << 20;

    /// A full arena whose collections have just freed this much, all of it in gaps.
    fn thinned(deleted_bytes: usize) -> std::sync::Arc<Arena> {
        let arena = Arena::new(64 * MB, 64 * MB, 1).unwrap();
        assert!(arena.charge(64 * MB));
        arena.note_heap_gaps(0, MB);
        arena.discharge(deleted_bytes);
        arena.note_heap_gaps(deleted_bytes, MB);
        assert!(!arena.has_free(1));
        arena
    }

    #[test]
    fn a_peak_between_two_measurements_counts() {
        let arena = Arena::new(64 * MB, 64 * MB, 1).unwrap();
        assert!(arena.charge(50 * MB));
        assert_eq!(arena.items_freed_bytes(), 0);
        assert!(arena.charge(10 * MB));
        let mut buffers = Charge::new(Purpose::Connections);
        buffers.resize(&arena, 3 * MB);
        arena.discharge(30 * MB);
        arena.discharge(MB);
        drop(buffers);
        arena.note_heap_gaps(20 * MB, MB);
        assert_eq!(arena.items_freed_bytes(), 31 * MB);
    }

    #[test]
    fn collections_get_all_that_was_deleted() {
        let arena = thinned(20 * MB);
        let gets_room = || arena.charge(MB) || ((arena.reuse_heap_gaps() || arena.waive_heap_gaps()) && arena.charge(MB));
        assert_eq!((0..99).take_while(|_| gets_room()).count(), 20);
    }

    #[test]
    fn units_get_only_a_grace_for_each_delete() {
        let (arena, mut segments) = (thinned(20 * MB), Vec::new());
        let mut leased_bytes = |gaps_bytes| {
            arena.note_heap_gaps(gaps_bytes, MB);
            while arena.reuse_heap_gaps() || arena.waive_heap_gaps() {}
            segments.extend(std::iter::from_fn(|| arena.lease()));
            segments.len() * arena.segment_bytes()
        };
        assert_eq!([leased_bytes(20 * MB), leased_bytes(20 * MB)], [GRACE_BYTES_MIN; 2]);
        arena.discharge(MB);
        assert_eq!(leased_bytes(21 * MB), GRACE_BYTES_MIN + MB);
    }

    #[test]
    fn a_new_unit_raises_one_alarm_if_the_heap_has_shrunk() {
        let arena = Arena::new(64 * MB, 64 * MB, 1).unwrap();
        assert!(arena.charge(32 * MB));
        arena.note_heap_gaps(0, 2 * MB);
        let mut segments = Vec::new();
        let alarms = [MB, 2 * MB, MB].map(|deleted_bytes| {
            arena.discharge(deleted_bytes);
            segments.push(arena.lease());
            arena.heap_alarms().try_recv().is_ok()
        });
        assert_eq!(alarms, [false, true, false]);
    }
}
