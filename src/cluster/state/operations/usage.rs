//! Bounds the part of a core's table of requests that its own clients take.
//!
//! ```text
//!   | own clients: 256 to 4,096 requests | other nodes, other cores, the transaction thread |
//! ```
//!
//! The rest of the table stays free for others: if all nodes filled their tables with requests for each other, none could serve
//! one. Further clients wait outside, where no timeout runs. The bound shrinks on a slow or throttled CPU, because leases and
//! forwarded writes expire on the way when turns grow long.
//!
//! Lives here: the sums, and this bound. Not here: the queue of waiting clients (`runtime::io::event_loop::blocked`).

use crate::cluster::state::origin::Origin;
use crate::limits;

/// The sums that bound the table.
pub(super) struct Usage {
    /// Bytes of all commands.
    pub bytes: usize,
    clients_count: usize,
    clients_bytes: usize,
    clients_count_max: usize,
}

impl Default for Usage {
    fn default() -> Self {
        Self { bytes: 0, clients_count: 0, clients_bytes: 0, clients_count_max: CLIENTS_COUNT_MAX }
    }
}

impl Usage {
    #[inline(always)]
    pub fn add(&mut self, origin: Origin, bytes: usize) {
        self.bytes += bytes;
        if let Origin::Connection(_) = origin {
            self.clients_count += 1;
            self.clients_bytes += bytes;
        }
    }

    #[inline(always)]
    pub fn remove(&mut self, origin: Origin, bytes: usize) {
        self.bytes -= bytes;
        if let Origin::Connection(_) = origin {
            self.clients_count -= 1;
            self.clients_bytes -= bytes;
        }
    }

    /// Whether this core's clients have all that they may take.
    #[inline]
    pub fn has_enough_clients(&self) -> bool {
        self.clients_count >= self.clients_count_max || self.clients_bytes >= CLIENTS_BYTES_MAX
    }

    /// Adapts the bound to the time since the last tick, as TCP does its window: it halves, or grows by a step.
    pub fn adapt(&mut self, passed_ms: u64) {
        // A core with few requests has slept, or was busy with something else.
        self.clients_count_max = if passed_ms < LONG_TURN_MS || 2 * self.clients_count < self.clients_count_max {
            CLIENTS_COUNT_MAX.min(self.clients_count_max + CLIENTS_COUNT_STEP)
        } else {
            CLIENTS_COUNT_MIN.max(self.clients_count_max / 2)
        };
    }
}

const CLIENTS_COUNT_MAX: usize = 2 * limits::PEER_WINDOW as usize;
const CLIENTS_COUNT_MIN: usize = 256;
const CLIENTS_COUNT_STEP: usize = 64;
const CLIENTS_BYTES_MAX: usize = limits::PEER_OPERATIONS_BYTES_MAX / 2;
/// A forwarded write waits for up to three turns of its two nodes, and must arrive within `PEER_LEASE_MS`.
const LONG_TURN_MS: u64 = limits::PEER_LEASE_MS / 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::{ShardId, Ticket};

    /// Adds requests of clients until they have enough, and returns their number.
    fn fill(usage: &mut Usage, bytes: usize) -> usize {
        while !usage.has_enough_clients() {
            usage.add(Origin::Connection(Ticket::NOBODY), bytes);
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
    fn only_long_turns_under_load_lower_the_bound() {
        let mut usage = Usage::default();
        usage.adapt(1000);
        assert_eq!(fill(&mut usage, 0), 4096);
        (0..10).for_each(|_| usage.adapt(LONG_TURN_MS));
        (0..4096).for_each(|_| usage.remove(Origin::Connection(Ticket::NOBODY), 0));
        assert_eq!(fill(&mut usage, 0), 256);
        (0..100).for_each(|_| usage.adapt(LONG_TURN_MS - 1));
        assert_eq!(fill(&mut usage, 0), 4096);
    }
}
