//! A sequence counter with one writer, who never waits, and readers, who never write.
//!
//! ```text
//!   writer:   close (odd) .. changes .. open (even)
//!   reader:   begin (even) .. copies .. is_unchanged?        yes: no change met the copy      no: the copy is dropped
//! ```
//!
//! Lives here: the counter and its fences. Not here: which bytes it guards (`exposed`), the copy (`sync::copy_racy`).
//! The orderings are those of Boehm, "Can seqlocks get along with programming language memory models?" (MSPC 2012).

use crate::sync::{AtomicU32, Ordering, fence};

/// Odd while the guarded bytes may change.
#[derive(Default)]
pub(super) struct Seqlock(AtomicU32);

/// The even value with which a read began.
#[derive(Clone, Copy)]
pub(super) struct Sequence(u32);

impl Seqlock {
    /// Must precede every change. Does nothing if the counter is odd already.
    #[inline]
    pub fn close(&self) {
        let sequence = self.0.load(Ordering::Relaxed);
        if sequence & 1 == 0 {
            self.0.store(sequence + 1, Ordering::Relaxed);
            fence(Ordering::Release);
        }
    }

    /// Lets readers see the changes. Does nothing if the counter is even already.
    #[inline]
    pub fn open(&self) {
        let sequence = self.0.load(Ordering::Relaxed);
        if sequence & 1 == 1 {
            self.0.store(sequence.wrapping_add(1), Ordering::Release);
        }
    }

    /// Begins a read; `None` while the counter is closed.
    #[inline]
    pub fn begin(&self) -> Option<Sequence> {
        let sequence = self.0.load(Ordering::Acquire);
        (sequence & 1 == 0).then_some(Sequence(sequence))
    }

    /// Whether everything that was copied since `begin` is of one moment.
    #[inline]
    pub fn is_unchanged(&self, Sequence(sequence): Sequence) -> bool {
        fence(Ordering::Acquire);
        self.0.load(Ordering::Relaxed) == sequence
    }
}

/// Every order of a writer and a reader, under the model checker (`tests/run loom`). Relaxed atomics stand for the racy copy.
#[cfg(all(loom, test))]
mod models {
    use loom::thread;

    use super::*;
    use crate::sync::Arc;

    /// A shard with one key: a slot that names one of two records of two words each.
    #[derive(Default)]
    struct Shard {
        gate: Seqlock,
        stripe: Seqlock,
        fence: AtomicU32,
        slot: AtomicU32,
        records: [[AtomicU32; 2]; 2],
    }

    impl Shard {
        fn fill(&self, record: usize, value: u32) {
            self.records[record].iter().for_each(|word| word.store(value, Ordering::Relaxed));
        }

        /// The fence and both words, if the read is valid.
        fn read(&self) -> Option<[u32; 3]> {
            let (gate, stripe) = (self.gate.begin()?, self.stripe.begin()?);
            let [first, second] = &self.records[self.slot.load(Ordering::Relaxed) as usize];
            let seen = [&self.fence, first, second].map(|word| word.load(Ordering::Relaxed));
            (self.stripe.is_unchanged(stripe) && self.gate.is_unchanged(gate)).then_some(seen)
        }
    }

    fn race(write: fn(&Shard), allowed: &'static [[u32; 3]]) {
        loom::model(move || {
            let shard = Arc::new(Shard::default());
            let writing = shard.clone();
            let writer = thread::spawn(move || write(&writing));
            assert!(shard.read().is_none_or(|seen| allowed.contains(&seen)), "a read saw no state of the shard");
            writer.join().unwrap();
            assert_eq!(shard.read().as_ref(), allowed.last());
        });
    }

    #[test]
    fn model_a_read_sees_a_record_before_or_after_it_is_overwritten() {
        let overwrite = |shard: &Shard| {
            shard.stripe.close();
            shard.fill(0, 1);
            shard.stripe.open();
        };
        race(overwrite, &[[0, 0, 0], [0, 1, 1]]);
    }

    #[test]
    fn model_a_read_never_sees_memory_that_was_reused_for_another_key() {
        let replace = |shard: &Shard| {
            shard.fill(1, 1);
            shard.stripe.close();
            shard.slot.store(1, Ordering::Relaxed);
            shard.stripe.open();
            shard.fill(0, 9);
        };
        race(replace, &[[0, 0, 0], [0, 1, 1]]);
    }

    #[test]
    fn model_a_read_never_sees_a_later_item_under_an_earlier_fence() {
        let flush_and_store = |shard: &Shard| {
            shard.gate.close();
            shard.fence.store(1, Ordering::Relaxed);
            shard.gate.open();
            shard.stripe.close();
            shard.fill(0, 1);
            shard.stripe.open();
        };
        race(flush_and_store, &[[0, 0, 0], [1, 0, 0], [1, 1, 1]]);
    }

    #[test]
    #[should_panic(expected = "a read saw no state of the shard")]
    fn model_a_write_without_a_closed_stripe_is_caught() {
        race(|shard| shard.fill(0, 1), &[[0, 0, 0], [0, 1, 1]]);
    }
}
