//! Memory for the copies that a long request makes in the heap, on its way through queues, handlers and links.
//!
//! ```text
//!   a reservation:  | uncharged: from the node's 64 MiB | charged: items are evicted for it, or the request is refused |
//! ```
//!
//! The copies are made without asking the arena, on several threads. So their memory is freed before the first of them exists.
//!
//! Lives here: the counts and their bounds. Not here: the number of copies (`runtime::connection::redis::long_request`, `peer::stream`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use super::{Arena, Charge, Purpose};

/// The memory of one request. Dropping it gives the memory back.
pub(crate) struct Reservation {
    arena: Arc<Arena>,
    uncharged_bytes: usize,
    charge: Charge,
    /// This reservation's part of `Reserved::running_bytes`.
    running_bytes: usize,
}

/// The sums of a node's reservations.
#[derive(Default)]
pub(super) struct Reserved {
    pub uncharged_bytes: AtomicUsize,
    /// The reservations whose copies may exist now.
    pub running_bytes: AtomicUsize,
    /// The node has a disk log, which copies stored values again.
    pub has_log: AtomicBool,
}

/// The reason why a reservation cannot grow now.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// So many bytes must be free first.
    Memory(usize),
    /// Other requests must end first; no eviction would help.
    Requests,
}

impl Reservation {
    /// Copies of a long element on its way to the disk log: the part that holds it, and the log's frame.
    pub const LOG_COPIES_COUNT: usize = 2;

    pub fn new(arena: &Arc<Arena>) -> Self {
        Self { arena: arena.clone(), uncharged_bytes: 0, charge: Charge::new(Purpose::LongRequests), running_bytes: 0 }
    }

    /// The most memory that all reservations together are charged: three quarters of it.
    pub fn charged_bytes_max(arena: &Arena) -> usize {
        arena.limit_bytes() / 4 * 3
    }

    /// Grows to `bytes`, but is charged at most [`Self::charged_bytes_max`], so that an empty node takes every request within its
    /// limits.
    ///
    /// # Errors
    /// The memory is not free. The reservation keeps the bytes that it had.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Shortage> {
        self.grow_within(bytes, Self::charged_bytes_max(&self.arena))
    }

    /// Works like `grow`, but is charged at most `charged_bytes_max`.
    pub fn grow_within(&mut self, bytes: usize, charged_bytes_max: usize) -> Result<(), Shortage> {
        let Self { arena, uncharged_bytes, charge, .. } = self;
        let reserved = &arena.reserved;
        let missing_bytes = bytes.saturating_sub(*uncharged_bytes + charge.bytes());
        let with_missing = |total: usize| (total + missing_bytes).min(UNCHARGED_BYTES_MAX);
        let (Ok(before) | Err(before)) = reserved.uncharged_bytes.try_update(Relaxed, Relaxed, |all| Some(with_missing(all)));
        let taken_bytes = with_missing(before) - before;
        let more_bytes = (missing_bytes - taken_bytes).min(charged_bytes_max.saturating_sub(charge.bytes()));
        if more_bytes > 0
            && let Err(shortage) = charge.try_grow(arena, more_bytes, Self::charged_bytes_max(arena))
        {
            reserved.uncharged_bytes.fetch_sub(taken_bytes, Relaxed);
            return Err(shortage);
        }
        *uncharged_bytes += taken_bytes;
        Ok(())
    }

    /// Prepares the request's execution. The engine charges a stored value itself, so up to `stored_bytes` are given back for it.
    pub fn run(&mut self, stored_bytes: usize) {
        self.charge.resize(&self.arena, self.charge.bytes().saturating_sub(stored_bytes));
        self.set_running(self.uncharged_bytes + self.charge.bytes());
    }

    /// Notes that the request goes on arriving, so that it has no copies yet.
    pub fn wait(&mut self) {
        self.set_running(0);
    }

    /// Whether it has no memory.
    pub fn is_empty(&self) -> bool {
        self.uncharged_bytes + self.charge.bytes() == 0
    }

    fn set_running(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.running_bytes, bytes);
        self.arena.reserved.running_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set_running(0);
        self.arena.reserved.uncharged_bytes.fetch_sub(self.uncharged_bytes, Relaxed);
    }
}

/// The bytes by which a node's reservations may exceed its memory. They let a full node serve a long command that stores nothing.
const UNCHARGED_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn reservations_share_the_uncharged_bytes_and_three_quarters_of_the_memory() {
        let arena = Arena::new(100 * MB, 100 * MB, 1).unwrap();
        let [mut first, mut second] = [(); 2].map(|()| Reservation::new(&arena));
        assert_eq!((first.grow(60 * MB), arena.used_bytes()), (Ok(()), 0));
        assert_eq!((second.grow(34 * MB), arena.used_bytes()), (Ok(()), 30 * MB));
        assert_eq!(first.grow(106 * MB), Err(Shortage::Requests));
        drop(second);
        assert_eq!((first.grow(500 * MB), arena.used_bytes()), (Ok(()), 75 * MB));
        first.run(20 * MB);
        assert_eq!((arena.used_bytes(), arena.running_bytes()), (55 * MB, 119 * MB));
        drop(first);
        assert_eq!((arena.used_bytes(), arena.running_bytes()), (0, 0));
    }

    #[test]
    fn a_reservation_that_does_not_fit_takes_nothing() {
        let arena = Arena::new(100 * MB, 100 * MB, 1).unwrap();
        assert!(arena.charge(95 * MB));
        let [mut first, mut second] = [(); 2].map(|()| Reservation::new(&arena));
        assert_eq!((first.grow(70 * MB), first.is_empty()), (Err(Shortage::Memory(6 * MB)), true));
        assert_eq!((second.grow(69 * MB), arena.used_bytes()), (Ok(()), 100 * MB));
    }
}
