//! How much may be under way to one node that is catching up: clients must not feel it.
//!
//! ```text
//!   outstanding < size    size: one more for each quick answer, halved for each slow one
//!   tokens >= one item    tokens: `--handoff_rate` a second, of which two milliseconds' worth may go at once
//! ```
//!
//! A generation ends when everything under way is given up: what comes of it later does not count.
//!
//! Lives here: counts. Not here: what is sent (`replay`, `transfer`, `purge`).

use crate::limits;

/// The flow control for sending to one node.
#[derive(Debug, Default)]
pub(super) struct Window {
    generation: u32,
    outstanding: u32,
    /// Items that may be under way; below `REPLAY_WINDOW_MIN` counts as that.
    size: u32,
    /// Items that may be sent now, in thousandths; below 0 where more went in one piece than there were.
    tokens: i64,
    /// The node confirms after a sync, so the same rate needs more items under way.
    is_deep: bool,
}

impl Window {
    /// Names what is under way now.
    pub(super) fn generation(&self) -> u32 {
        self.generation
    }

    pub(super) fn is_deep(&self) -> bool {
        self.is_deep
    }

    pub(super) fn set_deep(&mut self, is_deep: bool) {
        self.is_deep = is_deep;
    }

    /// Whether nothing is under way.
    pub(super) fn is_empty(&self) -> bool {
        self.outstanding == 0
    }

    /// Whether one more may be sent.
    pub(super) fn has_room(&self) -> bool {
        self.outstanding < self.size.max(limits::REPLAY_WINDOW_MIN) && !self.is_paced()
    }

    /// Whether the next item waits for the next millisecond.
    pub(super) fn is_paced(&self) -> bool {
        self.tokens < TOKEN
    }

    /// Time has passed, in which `rate` items a second may have been sent; 0 for as many as go.
    pub(super) fn refill(&mut self, rate: u64, passed_ms: u64) {
        self.tokens = match rate {
            0 => i64::MAX / 2,
            rate => (self.tokens + (rate * passed_ms) as i64).min(((rate * BURST_MS) as i64).max(TOKEN)),
        };
    }

    /// Some items were sent.
    pub(super) fn spend(&mut self, count: u32) {
        self.outstanding += count;
        self.tokens = self.tokens.saturating_sub(TOKEN * i64::from(count));
    }

    /// A frame that is no item was sent: it costs a place, and no token.
    pub(super) fn occupy(&mut self) {
        self.outstanding += 1;
    }

    /// So many less are under way.
    pub(super) fn release(&mut self, generation: u32, count: u32) {
        if self.generation == generation {
            self.outstanding -= count;
        }
    }

    /// Items were answered, quickly or not.
    pub(super) fn answered(&mut self, generation: u32, count: u32, is_slow: bool) {
        self.release(generation, count);
        self.size = match is_slow {
            true => (self.size / 2).max(limits::REPLAY_WINDOW_MIN),
            false if self.is_deep => (self.size + count).min(limits::PEER_WINDOW / 2),
            false => (self.size + count).min(limits::REPLAY_WINDOW_MAX),
        };
    }

    /// Everything under way is given up.
    pub(super) fn reset(&mut self) {
        self.generation += 1;
        (self.outstanding, self.size) = (0, limits::REPLAY_WINDOW_MIN);
    }
}

/// The cost of one item, in thousandths.
const TOKEN: i64 = 1000;
/// Milliseconds whose items may go at once.
const BURST_MS: u64 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_given_up_does_not_count_when_it_comes() {
        let mut window = Window::default();
        window.refill(0, 1);
        let before = window.generation();
        window.spend(1);
        window.reset();
        assert!(window.is_empty());
        window.spend(1);
        window.answered(before, 1, false);
        assert!(!window.is_empty());
        window.answered(window.generation(), 1, false);
        assert!(window.is_empty());
    }

    #[test]
    fn a_rate_is_kept_and_its_burst_is_small() {
        let mut window = Window { size: limits::REPLAY_WINDOW_MAX, ..Window::default() };
        let mut sent = 0;
        for _ in 0..1000 {
            window.refill(500, 1);
            while window.has_room() {
                window.spend(1);
                window.release(window.generation(), 1);
                sent += 1;
            }
        }
        assert!((499..=500).contains(&sent), "{sent} items in a second");
    }

    #[test]
    fn a_rate_is_kept_where_many_items_go_in_one_piece() {
        let mut window = Window { size: limits::REPLAY_WINDOW_MAX, ..Window::default() };
        let mut sent = 0;
        for _ in 0..10_000 {
            window.refill(5000, 1);
            while window.has_room() {
                window.spend(64);
                window.release(window.generation(), 64);
                sent += 64;
            }
        }
        assert!((50_000..=50_100).contains(&sent), "{sent} items in ten seconds");
    }
}
