//! Finds the links that have timed out, and those that are due for a heartbeat.
//!
//! Lives here: these times. Not here: the changes of state (`links`), the heartbeats themselves (`heartbeat`).

use arrayvec::ArrayVec;

use super::link::Activity;
use super::{Link, LinkId, LinkState, Links, probation};
use crate::limits;
use crate::time::Monotonic;

impl Links {
    /// Links that have timed out: silent, not made in time, or drained. The caller must close their sockets, and call `down`.
    pub(in crate::cluster) fn timed_out(&mut self, at: Monotonic) -> ArrayVec<LinkId, 16> {
        let (connect_ms, silence_ms) =
            (limits::PEER_CONNECT_MS_MAX + self.extra_ms, limits::PEER_SILENCE_MS_MAX + self.extra_ms);
        let is_timed_out = |(id, link): &(LinkId, &Link)| match link.state {
            LinkState::Connecting(since) | LinkState::Probing(since) if !self.is_on_trial(*id) => {
                at - since.max(self.activity(*id).handshake_at) > connect_ms || at - since > connect_ms.max(HANDSHAKE_MS_MAX)
            }
            LinkState::Up | LinkState::Connecting(_) | LinkState::Probing(_) => {
                let Activity { heard_at, busy_until, .. } = *self.activity(*id);
                link.outstanding > 0 && at - heard_at > silence_ms && at > busy_until
            }
            LinkState::Draining(until) => (link.outstanding == 0 && !self.activity(*id).is_relaying) || at >= until,
            LinkState::Idle | LinkState::Down(_) | LinkState::Removed => false,
        };
        self.used().filter(is_timed_out).map(|(id, _)| id).take(16).collect()
    }

    /// Records that a part of a handshake has arrived. All its round trips together may take longer than a silence.
    pub(crate) fn on_handshake_bytes(&mut self, link: LinkId, at: Monotonic) {
        self.activity_mut(link).handshake_at = at;
    }

    /// Deducts `ms` milliseconds from the silence of all links.
    pub(in crate::cluster) fn forgive_silence(&mut self, ms: u64, at: Monotonic) {
        for &link in &self.used {
            let link = &mut self.links[link.0 as usize];
            let activity = link.activity_mut();
            activity.heard_at = at.min(activity.heard_at + ms);
            if let LinkState::Connecting(since) | LinkState::Probing(since) = &mut link.state {
                *since = at.min(*since + ms);
            }
        }
    }

    /// Links that are due for a heartbeat: those excluded or on trial, and those that owe a response and are silent; with `active`, also those
    /// that overlap with us.
    pub(in crate::cluster) fn heartbeats_due(&mut self, active: bool, at: Monotonic) -> Vec<LinkId> {
        let mut due = Vec::new();
        if active {
            for node in self.others() {
                due.extend(self.overlapping(node).filter(|&link| self.is_heartbeat_due(link, at)));
            }
        }
        let is_silent = |link| self.link(link).outstanding > 0 && at >= self.activity(link).heard_at + limits::PEER_PING_MS;
        let silent =
            self.used.iter().copied().filter(|&link| is_silent(link) || self.is_on_trial(link) || self.is_excluded(link));
        let silent = silent.filter(|&link| self.is_heartbeat_due(link, at));
        let silent: ArrayVec<LinkId, 16> = silent.filter(|link| !due.contains(link)).take(16).collect();
        due.extend(silent);
        due.iter().for_each(|&link| self.activity_mut(link).pinged_at = at);
        due
    }

    fn is_heartbeat_due(&self, link: LinkId, at: Monotonic) -> bool {
        (self.link(link).state == LinkState::Up || self.is_on_trial(link))
            && at >= self.activity(link).pinged_at + limits::PEER_PING_MS
    }
}

/// The longest handshake, in milliseconds: a good round trip each for TCP, the invitation to TLS and TLS, two for the nodes, and a spare one.
const HANDSHAKE_MS_MAX: u64 = 6 * probation::ROUND_TRIP_MS_MAX;
