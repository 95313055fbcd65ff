//! Provides the node's statistics and status to the admin listener and to other nodes. They come from the *boards*, on which the
//! cores publish their statistics, and from facts fixed at the start. Reading wakes no core.
//!
//! `overview` builds the JSON reports, and `replica_info` describes this node's replica of one key.
//!
//! Lives here: the node's statistics at one moment, its health and its readiness. Not here: the output (`admin::metrics`,
//! `admin::api`).

pub(crate) mod overview;
pub(super) mod replica_info;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cluster::view::{PeerId, View};
use crate::limits;
use crate::node::control::Memory;
use crate::node::control::figures::{CoreFigures, ProcessFigures, WatchFigures};
use crate::node::options::Options;
use crate::node::ring::members::RingState;
use crate::node::ring::readiness;
use crate::node::ring::survey::dirty_count;
use crate::node::start::host::Finding;
use crate::runtime::IoBackend;
use crate::runtime::shared::Shared;
use crate::runtime::shared::stats::{PeerFigures, Snapshot};
use crate::time::Timestamp;

/// The sources of the node's statistics and status, shared by the admin listener and `rpc_server`.
pub struct Facts {
    /// The cores' boards, the clock, and the services.
    pub shared: Arc<Shared>,
    /// The node's memory budget.
    pub memory: Memory,
    /// The options that the node was started with.
    pub options: Options,
    /// The state of the ring, with its members.
    pub published: Arc<RingState>,
    /// The event loop of the cores: `Pump` on io_uring and on epoll.
    pub io: IoBackend,
    /// The results of the checks of the machine at the start.
    pub findings: Vec<Finding>,
    /// The node's start time.
    pub started: Timestamp,
}

impl Facts {
    /// The current view of the ring; `None` on a standalone node.
    pub fn view(&self) -> Option<Arc<View>> {
        self.published.view()
    }

    /// The statistics that each core has last published.
    pub fn snapshots(&self) -> Vec<Snapshot> {
        self.shared.cores.iter().map(|core| core.board.read()).collect()
    }

    /// Open connections of clients, without the links of other nodes.
    pub(super) fn clients_count(&self) -> u32 {
        self.shared.services.clients.open()
    }

    /// Whether a member has this view, judged by the view in its last handshake; `None` if that handshake proves nothing.
    pub(super) fn shares_view(&self, view: &View, member: &PeerFigures) -> Option<bool> {
        let is_same = member.view == view.id().0;
        // With a member table, views change while links stay.
        (member.view != 0 && (is_same || !self.published.has_table())).then_some(is_same)
    }

    /// Connections of clients and of other nodes, by core.
    pub fn connections(&self) -> Vec<u32> {
        self.shared.cores.iter().map(|core| core.connections.load(Ordering::Relaxed)).collect()
    }

    /// The statistics that `stats` prints, from the boards.
    pub fn core_figures(&self, snapshots: &[Snapshot]) -> Vec<CoreFigures> {
        let figures = |(snapshot, connections): (&Snapshot, u32)| CoreFigures {
            counters: snapshot.counters,
            engine: snapshot.engine,
            connections,
        };
        snapshots.iter().zip(self.connections()).map(figures).collect()
    }

    /// The statistics of the process.
    pub fn process_figures(&self) -> ProcessFigures {
        let now = self.shared.clock.now();
        ProcessFigures::take(now, self.started, self.memory.limit_bytes(), WatchFigures::default())
    }

    /// The node's name: its id in a ring, otherwise its first listening address.
    pub fn id(&self) -> String {
        match self.view() {
            Some(view) => view.id_of(view.me).as_str().into(),
            None => self.options.addresses.first().map_or("this node".into(), ToString::to_string),
        }
    }

    /// The cores whose event loop has been stuck for too long, each with that time in milliseconds.
    pub fn silent_cores(&self) -> Vec<(usize, u64)> {
        silent(self.shared.cores.iter().map(|core| core.board.written_ms()), self.shared.clock.at().ms())
    }

    /// The reasons why the node is unhealthy, one sentence each; empty if it is healthy.
    pub fn ailments(&self) -> Vec<String> {
        let sentence = |(core, ms): (usize, u64)| format!("core {core} has been stuck for {} s", ms / 1000);
        self.silent_cores().into_iter().map(sentence).collect()
    }

    /// The disk's error, if any. The node stays healthy and ready: it serves reads, and a restart would lose data that is only in
    /// memory.
    pub(super) fn disk_trouble(&self) -> Option<String> {
        self.shared.services.storage.disk_error.lock().ok()?.clone()
    }

    /// Returns the reasons why the node is not ready, like `hindrances`, but after a handshake with each member that has no link
    /// up. Blocks briefly, the first time for up to 3 s.
    pub fn readiness(&self) -> Vec<String> {
        readiness::await_filled(&self.shared, &self.published);
        let refusals = self.published.check_refusals();
        let mut reasons = self.hindrances();
        reasons.retain(|reason| !refusals.contains(reason));
        reasons.extend(refusals);
        reasons
    }

    /// The known reasons why the node is not ready, one sentence each; empty if it is ready.
    pub fn hindrances(&self) -> Vec<String> {
        let mut reasons = self.passing_hindrances();
        reasons.append(&mut self.ailments());
        reasons.append(&mut self.published.groups_hindrances(&self.shared));
        reasons
    }

    /// The `hindrances` that concern neither health nor Raft groups: the node is starting, lacks its items, is stopping, or is
    /// refused by a member.
    pub fn passing_hindrances(&self) -> Vec<String> {
        let mut reasons = self.published.known_refusals();
        if self.shared.leaving.load(Ordering::Acquire) {
            reasons.push("the node is about to end".into());
        }
        if self.published.is_removed.load(Ordering::Relaxed) {
            reasons.push("the ring has removed the node, which delivers its last writes".into());
        }
        if self.shared.services.ring.may_have_other_ring() {
            reasons.push("the node has just started alone, and may belong to a ring that runs already".into());
        }
        if readiness::is_awaiting(&self.shared, &self.published) {
            reasons.push(
                "the node has not received its share of the ring's items; 'pbcache ring status' shows the progress".into(),
            );
        }
        let listening = self.shared.listening.load(Ordering::Acquire) as usize;
        if listening < self.shared.cores.len() {
            reasons.push(format!("{listening} of {} cores listen", self.shared.cores.len()));
        }
        reasons
    }
}

/// The statistics about one member, combined over all cores, without those of its transfer.
pub(super) fn peer_total(snapshots: &[Snapshot], peer: PeerId) -> PeerFigures {
    let cores: Vec<&PeerFigures> = snapshots.iter().filter_map(|core| core.peers.get(peer.index())).collect();
    let each = |part: fn(&PeerFigures) -> u64| cores.iter().map(move |core| part(core));
    let mut total = PeerFigures {
        links_up: each(|core| core.links_up).sum(),
        links_away: each(|core| core.links_away).sum(),
        waiting: each(|core| core.waiting).sum(),
        dirty: dirty_count(each(|core| core.dirty)),
        view: each(|core| core.view).max().unwrap_or(0),
        cores: each(|core| core.cores).max().unwrap_or(0),
        oldest_ms: each(|core| core.oldest_ms).max().unwrap_or(0),
        away_since_ms: each(|core| core.away_since_ms).filter(|&since_ms| since_ms > 0).min().unwrap_or(0),
        ..PeerFigures::default()
    };
    cores.iter().for_each(|core| total.hints.add(&core.hints));
    total
}

/// Returns the cores that last published too long ago, each with that time in milliseconds.
fn silent(written_ms: impl Iterator<Item = u64>, now_ms: u64) -> Vec<(usize, u64)> {
    let silence = written_ms.map(|written_ms| now_ms.saturating_sub(written_ms)).enumerate();
    silence.filter(|&(_, ms)| ms > limits::CORE_SILENCE_MS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_is_silent_beyond_five_seconds() {
        assert_eq!(silent([4_000, 3_999, 9_001, 9_000].into_iter(), 9_000), [(1, 5_001)]);
    }
}
