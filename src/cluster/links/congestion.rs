//! Tells from the round trips of heartbeats whether requests queue up on a link.
//!
//! ```text
//!   0 ms |---- base ----|------- room -------|------- congested -------| 200 ms: too late for a lease
//! ```
//!
//! A heartbeat waits behind the requests before it. The base is the network's own round trip: it falls at once, and rises only while this
//! core has few requests in progress, so that neither a queue passes for distance, nor a longer route for a queue.
//!
//! Lives here: this verdict, and the count of a link's commands. Not here: the window that follows it (`state::operations::usage`).

use super::probation::ROUND_TRIP_MS_MAX;
use super::{LinkId, Links};
use crate::time::Monotonic;

/// The load of one link.
#[derive(Default)]
pub(super) struct Congestion {
    /// Forwarded commands in flight.
    commands_count: u32,
    /// The round trip without a queue, in milliseconds; `None` before the first heartbeat.
    base_ms: Option<u64>,
}

impl Congestion {
    /// Records a round trip, and returns whether it has used more than half of the room above the base.
    fn judge(&mut self, round_trip_ms: u64, may_cause_queue: bool) -> bool {
        let base_ms = self.base_ms.map_or(round_trip_ms, |base_ms| base_ms.min(round_trip_ms));
        let rise_ms = if may_cause_queue { 0 } else { (round_trip_ms - base_ms) / RISE_DIVISOR };
        self.base_ms = Some(base_ms + rise_ms);
        round_trip_ms > base_ms.midpoint(ROUND_TRIP_MS_MAX).min(ROUND_TRIP_MS_MAX)
    }
}

impl Links {
    /// Records the response to a heartbeat, and returns whether it shows a queue. One behind a long value shows none.
    pub(in crate::cluster) fn is_congested(
        &mut self,
        link: LinkId,
        sent_at: Monotonic,
        at: Monotonic,
        may_cause_queue: bool,
    ) -> bool {
        self.round_trip_ms(link, sent_at, at)
            .is_some_and(|round_trip_ms| self.activity_mut(link).congestion.judge(round_trip_ms, may_cause_queue))
    }

    /// The number of forwarded commands in flight over a link.
    #[inline(always)]
    pub(in crate::cluster) fn commands_count(&self, link: LinkId) -> usize {
        self.activity(link).congestion.commands_count as usize
    }

    /// Counts a forwarded command as in flight.
    #[inline(always)]
    pub(in crate::cluster) fn on_command_sent(&mut self, link: LinkId) {
        self.activity_mut(link).congestion.commands_count += 1;
    }

    /// Counts a forwarded command as answered.
    #[inline(always)]
    pub(in crate::cluster) fn on_command_answered(&mut self, link: LinkId) {
        let count = &mut self.activity_mut(link).congestion.commands_count;
        *count = count.saturating_sub(1);
    }
}

/// The base rises by this part of its distance to a longer round trip.
const RISE_DIVISOR: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_counts_from_half_of_the_room() {
        for (base_ms, limit_ms) in [(0, 100), (150, 175)] {
            let mut link = Congestion::default();
            assert!(!link.judge(base_ms, true));
            assert!(!link.judge(limit_ms, true));
            assert!((0..100).all(|_| link.judge(limit_ms + 1, true)));
        }
        assert!(Congestion::default().judge(ROUND_TRIP_MS_MAX + 1, true));
    }

    #[test]
    fn a_longer_route_becomes_the_base_while_the_load_is_low() {
        let mut link = Congestion::default();
        link.judge(1, false);
        assert_eq!((0..100).filter(|_| link.judge(150, false)).count(), 9);
        assert!(!link.judge(150, true));
        link.judge(1, true);
        assert!(link.judge(150, true));
    }
}
