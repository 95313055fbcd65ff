//! Declares a peer down that answers, but too late for a lease or without a working log. It returns after a probation.
//!
//! ```text
//!   Up --bad heartbeats for 2 s, while a majority is healthy--> Down --handshake--> trial --good heartbeats for 5 s--> a new link
//! ```
//!
//! Before it is closed, a link awaits the replies to its commands. A peer that is too slow for a handshake goes on probation too.
//!
//! Every request needs a lease or a response from each live peer within `PEER_LEASE_MS`, so one slow peer would stop the whole ring.
//! On trial a link stays `Probing`: it carries only heartbeats, its peer counts as down, and contact from that peer changes nothing.
//! A core that finds most peers late is the slow one, or the whole ring is busy, so it declares nobody down.
//!
//! Kept keys are refused while nodes disagree on their coordinator. So a core needs fewer late responses once another node has declared
//! the peer down; and a trial is short once another link or node treats the peer as up, as a link does that had only timed out.
//!
//! Lives here: the score of a link's heartbeats, and its probation. Not here: the heartbeats (`heartbeat`), silence (`links`).

use super::{LinkId, LinkState, Links};
use crate::cluster::view::PeerId;
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::DoneFlags;
use crate::time::Monotonic;

/// The reason why the response to a heartbeat is bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    Late,
    LogFailed,
}

/// The record of a link's recent heartbeats.
#[derive(Default)]
pub(super) struct Health {
    /// Grows with the time in which responses are bad, up to `BAD_MS_MAX`, and shrinks twice as fast while they are good.
    bad_ms: u64,
    judged_at: Monotonic,
    /// Until this time, another node is known to treat the peer as down.
    suspected_until: Monotonic,
    exclusion: Option<Exclusion>,
    probation: Option<Probation>,
}

/// The decision to close a link. The link takes no new command, and stays up for the replies to those in flight.
#[derive(Clone, Copy)]
struct Exclusion {
    symptom: Symptom,
    deadline: Monotonic,
}

#[derive(Clone, Copy)]
struct Probation {
    symptom: Symptom,
    /// The start of the present run of good responses; `None` while the link is not connected.
    good_since: Option<Monotonic>,
}

impl Symptom {
    /// The cause, for the log and `ring status`.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Self::Late => "it answers too slowly; check its network, CPUs and disk",
            Self::LogFailed => "its log cannot be written; check its disk",
        }
    }
}

impl Health {
    fn is_on_probation(&self) -> bool {
        self.probation.is_some()
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.probation.is_some_and(|probation| probation.good_since.is_some())
    }

    /// The longest pause between two attempts to connect, in milliseconds. A trial must begin soon after the others' links are back.
    pub(super) fn backoff_ms_max(&self) -> u64 {
        if self.is_on_probation() { limits::PEER_BACKOFF_MS_MAX / 2 } else { limits::PEER_BACKOFF_MS_MAX }
    }

    /// Handles the loss of the link. A probation outlasts it.
    pub(super) fn on_link_lost(&mut self) {
        self.exclusion = None;
        self.probation.iter_mut().for_each(|probation| probation.good_since = None);
    }
}

impl Links {
    /// Whether the response to a heartbeat has taken too long.
    pub(in crate::cluster) fn is_late(&self, link: LinkId, sent_at: Monotonic, at: Monotonic) -> bool {
        let is_suspect = at < self.activity(link).health.suspected_until && self.link(link).state == LinkState::Up;
        let bound_ms = if is_suspect { SUSPECT_ROUND_TRIP_MS_MAX } else { ROUND_TRIP_MS_MAX };
        self.round_trip_ms(link, sent_at, at).is_some_and(|round_trip_ms| round_trip_ms > bound_ms)
    }

    /// The round trip of a request; `None` if it may have waited behind a long value.
    pub(super) fn round_trip_ms(&self, link: LinkId, sent_at: Monotonic, at: Monotonic) -> Option<u64> {
        (sent_at > self.activity(link).busy_until).then(|| at - sent_at)
    }

    /// Scores the response to a heartbeat over a link that is up. Returns a symptom if its peer must be declared down now.
    pub(in crate::cluster) fn score(
        &mut self,
        link: LinkId,
        symptom: Option<Symptom>,
        sent_at: Monotonic,
        at: Monotonic,
    ) -> Option<Symptom> {
        let health = &mut self.activity_mut(link).health;
        let passed_ms = (at - std::mem::replace(&mut health.judged_at, at)).min(RESPONSE_MS_MAX);
        let weight = if at < health.suspected_until { SUSPECT_WEIGHT } else { 1 };
        health.bad_ms = match symptom {
            None => health.bad_ms.saturating_sub(2 * passed_ms),
            Some(Symptom::Late) => (health.bad_ms + weight * passed_ms).min(BAD_MS_MAX),
            Some(Symptom::LogFailed) => BAD_MS_MAX,
        };
        if health.exclusion.is_none() && health.bad_ms == BAD_MS_MAX && self.may_exclude(self.link(link).node, sent_at, at) {
            self.activity_mut(link).health.exclusion =
                symptom.map(|symptom| Exclusion { symptom, deadline: at + REPLIES_MS_MAX });
        }
        let Exclusion { symptom, deadline } = self.activity(link).health.exclusion?;
        (self.commands_count(link) == 0 || at >= deadline).then_some(symptom)
    }

    /// Whether a link is about to be closed because its peer is unfit.
    #[inline(always)]
    pub(in crate::cluster) fn is_excluded(&self, link: LinkId) -> bool {
        self.activity(link).health.exclusion.is_some()
    }

    /// Whether a handshake that has timed out shows a slow peer: the peer had made contact, and another node treats it as down.
    /// A node of an older release is spared, because it cannot shorten its trial by reporting that others treat it as up.
    pub(in crate::cluster) fn is_too_slow_to_connect(&self, link: LinkId, at: Monotonic) -> bool {
        let activity = self.activity(link);
        matches!(self.link(link).state, LinkState::Probing(since) if since >= activity.reconnecting_since)
            && activity.has_had_contact()
            && at < activity.health.suspected_until
            && self.has_failure_reports(self.link(link).node)
    }

    /// Whether the other nodes and this one are a healthy majority. A node of an older release would not learn that it is down.
    fn may_exclude(&self, node: PeerId, sent_at: Monotonic, at: Monotonic) -> bool {
        let is_healthy = |link: LinkId| {
            let activity = self.activity(link);
            // A link that is younger than the late heartbeat may only show that this node has recovered since.
            self.link(link).state == LinkState::Up
                && activity.up_at <= sent_at
                && activity.health.bad_ms < BAD_MS_MAX / 4
                && at < activity.health.judged_at + BAD_MS_MAX / 2
        };
        let healthy_count = self.others().filter(|&other| other != node && self.overlapping(other).all(is_healthy)).count();
        self.has_failure_reports(node) && 2 * (healthy_count + 1) > self.others.len() + 1
    }

    /// Whether a node's release tells, and is told, which nodes are down.
    pub(in crate::cluster) fn has_failure_reports(&self, node: PeerId) -> bool {
        self.agreement(node).is_some_and(|agreement| agreement.has(Feature::FailureReports))
    }

    /// Handles another node's report that a peer is down.
    pub(in crate::cluster) fn suspect(&mut self, node: PeerId, at: Monotonic) {
        for core in self.overlap(node) {
            let link = self.of_node(node)[core as usize];
            self.activity_mut(link).health.suspected_until = at + limits::PEER_LEASE_MS;
        }
    }

    /// Puts a link on probation. Returns the links to the same node that are being made again, which the caller must `give_up`.
    pub(in crate::cluster) fn begin_probation(&mut self, link: LinkId, symptom: Symptom) -> Vec<LinkId> {
        self.activity_mut(link).health.probation = Some(Probation { symptom, good_since: None });
        self.of_node(self.link(link).node)
            .iter()
            .copied()
            .filter(|&other| other != link && self.link(other).is_reconnecting())
            .collect()
    }

    /// As `down`, for a link that is being made again: its node counts as down at once.
    pub(in crate::cluster) fn give_up(&mut self, link: LinkId, at: Monotonic) -> bool {
        if matches!(self.link(link).state, LinkState::Probing(_)) {
            self.hang_up(link);
        }
        self.activity_mut(link).reconnecting = None;
        self.down(link, at)
    }

    /// Whether any link to a node is on probation. Its contact then says nothing new: a slow node makes contact all the time.
    pub(in crate::cluster) fn is_on_probation(&self, node: PeerId) -> bool {
        self.of_node(node).iter().any(|&link| self.activity(link).health.is_on_probation())
    }

    /// The reason why a link is on probation, if it is.
    pub(crate) fn probation_cause(&self, link: LinkId) -> Option<Symptom> {
        self.activity(link).health.probation.map(|probation| probation.symptom)
    }

    /// Handles the handshake of a link. Returns whether it is on probation, and so begins a trial. A restart ends a probation.
    pub(in crate::cluster) fn begin_trial(&mut self, link: LinkId, incarnation: u64, at: Monotonic) -> bool {
        let is_same_process = !self.has_died_since(self.link(link).node, incarnation);
        let probation = self.activity_mut(link).health.probation.as_mut().filter(|_| is_same_process);
        probation.map(|probation| probation.good_since = Some(at)).is_some()
    }

    #[inline]
    pub(in crate::cluster) fn is_on_trial(&self, link: LinkId) -> bool {
        matches!(self.link(link).state, LinkState::Probing(_)) && self.activity(link).health.is_on_trial()
    }

    /// Scores the response to a heartbeat of a trial. If the peer has passed, the link is closed, and made again as any other.
    pub(in crate::cluster) fn score_trial(
        &mut self,
        link: LinkId,
        symptom: Option<Symptom>,
        flags: DoneFlags,
        sent_at: Monotonic,
        at: Monotonic,
    ) -> bool {
        let has_other_link = self.of_node(self.link(link).node).iter().any(|&other| self.link(other).state == LinkState::Up);
        let is_up_elsewhere = has_other_link || flags.contains(DoneFlags::UP_ELSEWHERE);
        let trial_ms = if is_up_elsewhere && at - sent_at <= SUSPECT_ROUND_TRIP_MS_MAX { SHORT_TRIAL_MS } else { TRIAL_MS };
        let health = &mut self.activity_mut(link).health;
        if let Some(symptom) = symptom {
            health.probation = Some(Probation { symptom, good_since: Some(at) });
        }
        let has_passed =
            health.probation.and_then(|probation| probation.good_since).is_some_and(|since| at >= since + trial_ms);
        if has_passed {
            *health = Health::default();
            self.activity_mut(link).backoff_ms = 0;
        }
        has_passed
    }
}

/// The longest round trip of a good heartbeat, in milliseconds. Beyond it, a lease ends before the next one arrives.
pub(super) const ROUND_TRIP_MS_MAX: u64 = limits::PEER_LEASE_MS - limits::PEER_PING_MS;
/// The same for a peer that another node treats as down, and for a short trial. With one bound, the nodes would never agree on a peer that is right at it.
const SUSPECT_ROUND_TRIP_MS_MAX: u64 = ROUND_TRIP_MS_MAX * 9 / 10;
/// The time for which an excluded link awaits replies, in milliseconds. A command takes up to three round trips.
const REPLIES_MS_MAX: u64 = 4 * ROUND_TRIP_MS_MAX;
/// The time for which responses may be late, in milliseconds. It ends before the requests that wait meanwhile.
const BAD_MS_MAX: u64 = super::FAILURE_TIMEOUT_MS_MAX;
/// A late response counts so many times while another node treats its sender as down. A core that was idle has only begun to score.
const SUSPECT_WEIGHT: u64 = 4;
/// The time from another node's report of a slow peer until the link to it is closed, in milliseconds.
pub(in crate::cluster) const SUSPECT_EXCLUSION_MS_MAX: u64 = BAD_MS_MAX / SUSPECT_WEIGHT + REPLIES_MS_MAX;
/// The most time that one response stands for, in milliseconds. After a pause many arrive at once, and count as one.
const RESPONSE_MS_MAX: u64 = 2 * limits::PEER_PING_MS;
// One pause is never slowness.
const _: () = assert!(SUSPECT_WEIGHT * RESPONSE_MS_MAX < BAD_MS_MAX);
/// The time for which all responses of a trial must be good, in milliseconds.
const TRIAL_MS: u64 = 5000;
/// The same for a peer that another link or node treats as up.
const SHORT_TRIAL_MS: u64 = 3 * limits::PEER_PING_MS;
