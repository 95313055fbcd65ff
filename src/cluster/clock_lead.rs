//! Lets a stand-in's writes outrank those that the lost coordinator had only logged, although that node's clock is ahead.
//!
//! ```text
//!   handshakes and heartbeats   show how far each peer's clock is ahead: its lead
//!   a coordinator is lost       for 1.4 s, this core's versions follow the fastest clock
//! ```
//!
//! A lead appears too low by its frame's time of travel, which is below 100 ms. That needs no margin: a stand-in first waits for the
//! end of the coordinator's lease, at least 200 ms after a crash, and the versions advance meanwhile.
//!
//! Lives here: these two steps. Not here: the frames (`heartbeat`), steps of the system's clock (`node::ring::clock_steps`).

use super::Turn;
use super::mistakes::planted;
use super::view::PeerId;
use crate::limits;
use crate::time::Timestamp;
use crate::version::Version;

/// How far a peer's time is ahead of ours, in milliseconds.
pub(super) fn lead_of(turn: &Turn<'_>, unix_ms: u64) -> u64 {
    unix_ms.saturating_sub(turn.now.unix_ms).min(limits::PEER_CLOCK_SKEW_MS_MAX)
}

/// Records the time in a peer's heartbeat. Clocks drift, and a link may last for months.
pub(super) fn on_heartbeat(turn: &mut Turn<'_>, node: PeerId, unix_ms: u64) {
    let shown_ms = Some(lead_of(turn, unix_ms)).filter(|&lead_ms| lead_ms > Timestamp::ROUNDING_MS).unwrap_or(0);
    let known_ms = turn.cluster.links.node(node).lead_ms;
    turn.cluster.links.set_lead(node, shown_ms.max(known_ms.saturating_sub(DECAY_MS)));
}

/// Raises this core's clock to the fastest one, while it has just lost a coordinator.
pub(super) fn follow(turn: &mut Turn<'_>) {
    let links = &turn.cluster.links;
    let lead_ms = links.others().map(|node| links.node(node).lead_ms).max().unwrap_or(0);
    if lead_ms > 0 && !planted!(turn.cluster.options, LeadIgnored) {
        turn.engine.observe(Version::last_at(turn.now.plus_ms(lead_ms)));
    }
}

/// A heartbeat lowers a lead by at most so many milliseconds, because it may have waited in a queue.
const DECAY_MS: u64 = 10;
