//! Bounds the part of a core's table of requests that its own clients take.
//!
//! ```text
//!   | own clients: 32 to 4,096 requests | other nodes, other cores, the transaction thread |
//! ```
//!
//! The rest of the table stays free for others: if all nodes filled their tables with requests for each other, none could serve
//! one. Further clients wait outside, where no timeout runs. The bound is a congestion window: leases and forwarded writes expire
//! on the way when queues grow long, and nodes that are only busy would take each other for slow or dead.
//!
//! Lives here: the sums, and this window. Not here: the queues on links (`links::congestion`), the waiting clients
//! (`runtime::io::event_loop::blocked`).

use crate::cluster::state::origin::Origin;
use crate::limits;

/// The sums that bound the table.
pub(super) struct Usage {
    /// Bytes of all commands.
    pub bytes: usize,
    /// The requests of own clients, each by its `weight`.
    clients_count: usize,
    clients_bytes: usize,
    pub window: usize,
    /// The part of the window that is open in this turn.
    turn_window: usize,
    /// The most requests that the clients have recently had at the end of a turn.
    peak_count: usize,
    /// A response since the last tick has shown a queue.
    pub is_congested: bool,
    was_loaded: bool,
}

impl Default for Usage {
    fn default() -> Self {
        Self {
            bytes: 0,
            clients_count: 0,
            clients_bytes: 0,
            window: WINDOW_MAX,
            turn_window: BURST_COUNT_MAX,
            peak_count: 0,
            is_congested: false,
            was_loaded: false,
        }
    }
}

impl Usage {
    #[inline(always)]
    pub fn add(&mut self, origin: Origin, bytes: usize) {
        self.bytes += bytes;
        if let Origin::Connection(_) = origin {
            self.clients_count += weight(bytes);
            self.clients_bytes += bytes;
        }
    }

    #[inline(always)]
    pub fn remove(&mut self, origin: Origin, bytes: usize) {
        self.bytes -= bytes;
        if let Origin::Connection(_) = origin {
            self.clients_count -= weight(bytes);
            self.clients_bytes -= bytes;
        }
    }

    /// Whether this core's clients have all that they may take.
    #[inline]
    pub fn has_enough_clients(&self) -> bool {
        self.clients_count >= self.turn_window || self.clients_bytes >= CLIENTS_BYTES_MAX
    }

    pub fn is_loaded(&self) -> bool {
        self.clients_count > WINDOW_MIN
    }

    /// Whether the clients have more in progress than the least window allows from one heartbeat to the next.
    pub fn may_cause_queue(&self) -> bool {
        self.clients_count > 2 * WINDOW_MIN
    }

    #[inline]
    pub fn end_turn(&mut self) {
        self.peak_count = self.peak_count.max(self.clients_count);
        self.turn_window = self.window.min(self.peak_count + BURST_COUNT_MAX);
    }

    /// Adapts the window at a tick, as TCP does: after a long turn or a queue it is half of the requests in progress, else it grows.
    pub fn adapt(&mut self, passed_ms: u64) {
        // A core that had few requests may have slept.
        let is_slow = std::mem::take(&mut self.is_congested) || (self.was_loaded && passed_ms >= LONG_TURN_MS);
        self.was_loaded = self.is_loaded();
        self.window = if is_slow && self.is_loaded() {
            WINDOW_MIN.max(self.window.min(self.clients_count) / 2)
        } else {
            WINDOW_MAX.min(self.window + self.window / GROWTH_DIVISOR)
        };
        self.peak_count = if passed_ms < LONG_TURN_MS { self.peak_count - self.peak_count.div_ceil(GROWTH_DIVISOR) } else { 0 };
        self.end_turn();
    }
}

/// The number of short requests that one of this length counts as. A few large values fill a queue as well as thousands of short ones.
#[inline(always)]
fn weight(bytes: usize) -> usize {
    1 + bytes / WEIGHT_BYTES
}

const WEIGHT_BYTES: usize = 32 << 10;
const WINDOW_MAX: usize = 2 * limits::PEER_WINDOW as usize;
const WINDOW_MIN: usize = 32;
/// The window grows by this part at each tick, and so takes 0.8 s from its least to its greatest size. The peak falls by as much.
const GROWTH_DIVISOR: usize = 16;
/// Most requests that one turn adds to the recent peak. A burst on a starved CPU would otherwise keep the core silent for a failure timeout.
/// As a limit of every turn, it cost 5 % of the CPU time with 4,800 requests in flight.
const BURST_COUNT_MAX: usize = 512;
const CLIENTS_BYTES_MAX: usize = limits::PEER_OPERATIONS_BYTES_MAX / 2;
/// A forwarded write waits for up to three turns of its two nodes, and must arrive within `PEER_LEASE_MS`.
const LONG_TURN_MS: u64 = limits::PEER_LEASE_MS / 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::{ShardId, Ticket};

    /// Adds requests of clients in turn after turn until they have enough, and returns their number.
    fn fill(usage: &mut Usage, bytes: usize) -> usize {
        while !usage.has_enough_clients() {
            usage.add(Origin::Connection(Ticket::NOBODY), bytes);
            usage.end_turn();
        }
        usage.clients_count
    }

    #[test]
    fn clients_have_a_bound_of_their_own() {
        let mut usage = Usage::default();
        (0..10_000).for_each(|_| usage.add(Origin::Core(ShardId(1), Ticket::NOBODY), 1000));
        assert_eq!(fill(&mut usage, 10), 4096);
        usage.remove(Origin::Connection(Ticket::NOBODY), 10);
        assert!(!usage.has_enough_clients());
        assert_eq!(fill(&mut Usage::default(), 16 << 10), 256);
    }

    #[test]
    fn the_least_window_holds_only_a_few_large_values() {
        let mut usage = Usage { window: WINDOW_MIN, turn_window: WINDOW_MIN, ..Usage::default() };
        fill(&mut usage, 300_000);
        assert_eq!(usage.clients_bytes, 4 * 300_000);
        assert!(usage.is_loaded(), "a queue behind them must shrink the window");
        (0..4).for_each(|_| usage.remove(Origin::Connection(Ticket::NOBODY), 300_000));
        assert_eq!(fill(&mut usage, 1000), WINDOW_MIN);
        assert_eq!(usage.clients_bytes, WINDOW_MIN * 1000);
    }

    /// The number of requests that one turn takes, which are answered before the next one.
    fn burst(usage: &mut Usage) -> usize {
        while !usage.has_enough_clients() {
            usage.add(Origin::Connection(Ticket::NOBODY), 0);
        }
        let count = usage.clients_count;
        usage.end_turn();
        (0..count).for_each(|_| usage.remove(Origin::Connection(Ticket::NOBODY), 0));
        count
    }

    #[test]
    fn bursts_grow_turn_by_turn_and_begin_small_after_a_pause() {
        let mut usage = Usage::default();
        assert_eq!([(); 9].map(|()| burst(&mut usage)), [512, 1024, 1536, 2048, 2560, 3072, 3584, 4096, 4096]);
        usage.adapt(10);
        assert_eq!(burst(&mut usage), 4096);
        usage.adapt(1000);
        assert_eq!(burst(&mut usage), 512);
        (0..100).for_each(|_| usage.adapt(10));
        assert_eq!(burst(&mut usage), 512);
    }

    #[test]
    fn only_long_turns_and_queues_under_load_shrink_the_window() {
        let mut usage = Usage { is_congested: true, ..Usage::default() };
        usage.adapt(1000);
        assert_eq!(fill(&mut usage, 0), 4096);
        usage.adapt(1000);
        assert_eq!(usage.window, 4096, "the core has slept");
        usage.is_congested = true;
        usage.adapt(10);
        assert_eq!(usage.window, 2048);
        (0..10).for_each(|_| usage.adapt(LONG_TURN_MS));
        (0..4096).for_each(|_| usage.remove(Origin::Connection(Ticket::NOBODY), 0));
        assert_eq!(fill(&mut usage, 0), 32);
        (0..85).for_each(|_| usage.adapt(LONG_TURN_MS - 1));
        assert_eq!(fill(&mut usage, 0), 4096);
    }
}
