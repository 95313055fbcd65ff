//! Sends and answers heartbeats, which carry leases and failure reports.
//!
//! ```text
//!   SYNC  the nodes that we have declared down   -->   the peer checks its own links to them
//!   DONE  the nodes that it has declared down    <--   it will treat them as down for one more lease
//!   DONE, FOUND  "I have declared you down"      <--   instead of a lease
//! ```
//!
//! Only a core with kept keys sends a list, and only while a node is down. A calm ring sends the same bytes as without reports.
//!
//! ```text
//!   meta of a SYNC:   | committed version u64 | wall clock u64 |        the clock, in Unix milliseconds, with `Feature::HeartbeatTimes`
//! ```
//!
//! Lives here: these frames, and the last reports of each peer. Not here: leases (`leases`), the verdict on a slow peer
//! (`links::probation`), the commands that the reports allow (`coordinator::majority`).

use super::links::{self, LinkId, Links, Symptom};
use super::mistakes::planted;
use super::replication::commit;
use super::state::requests::{Purpose, Request};
use super::view::{PeerId, View};
use super::{Cluster, PeerRequest, Turn, clock_lead};
use crate::command::Value;
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, DoneFlags, Frame, FrameError, Horizon, Kind};
use crate::peer::near_cache::HAS_READERS;
use crate::time::Monotonic;
use crate::version::Version;

/// The failure reports that a core has received and given.
#[derive(Default)]
pub(super) struct FailureReports {
    /// By link; only those of a core with kept keys or a failed log.
    received: Vec<PeerReport>,
    /// By node.
    given: Vec<OwnReport>,
}

/// This core's last statements on a node. They never count at the same time, so that the node and its stand-in never both execute.
#[derive(Clone, Copy, Default)]
struct OwnReport {
    /// The node may count on this core's vote until then.
    up_until: Monotonic,
    /// A stand-in may write in the node's place until then.
    down_until: Monotonic,
}

/// The last statements of the core at the other end of a link.
#[derive(Default)]
struct PeerReport {
    /// It has not declared this node down.
    accepts_us: Statement,
    /// It has declared all nodes down that this core has.
    agrees: Statement,
    /// The nodes that it has declared down, as of `agrees`.
    down: Vec<PeerId>,
    /// The last time that it called this node down, or that the link was lost, so that it may have done so unheard.
    parted_at: Monotonic,
    /// The start of its present run of votes for this node, each of which has arrived while the one before counted.
    accepts_since: Option<Monotonic>,
}

/// A peer's last word on one question. It counts for one lease from the request.
#[derive(Clone, Copy, Default)]
struct Statement {
    valid_until: Monotonic,
    /// The start of its present run of denials.
    denied_since: Option<Monotonic>,
}

/// A peer's position on a question. The greatest of several votes is their joint result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Vote {
    Yes,
    /// It has not answered recently, or may be about to change its answer.
    Open,
    No,
}

/// The fields of a heartbeat beside its list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Meta {
    committed_through: Version,
    unix_ms: Option<u64>,
}

/// The reports in the response to a heartbeat.
pub(super) struct Response {
    pub flags: DoneFlags,
    /// The encoded list of the nodes that are down.
    pub down: Vec<u8>,
}

impl Meta {
    fn write(self, output: &mut Vec<u8>) {
        frame::write_version(self.committed_through, output);
        output.extend(self.unix_ms.into_iter().flat_map(u64::to_le_bytes));
    }

    fn read(meta: &[u8], horizon: Horizon) -> Result<Self, FrameError> {
        match meta.as_chunks::<8>() {
            ([version, time], []) => {
                Ok(Self { committed_through: frame::read_version(version, horizon)?, unix_ms: Some(u64::from_le_bytes(*time)) })
            }
            _ => Ok(Self { committed_through: frame::read_version(meta, horizon)?, unix_ms: None }),
        }
    }
}

impl PeerReport {
    fn has_down(&self, node: PeerId, at: Monotonic) -> bool {
        self.down.contains(&node) && at < self.agrees.valid_until
    }
}

impl Statement {
    fn note(&mut self, is_yes: bool, sent_at: Monotonic) {
        let denied_since = self.denied_since.filter(|_| sent_at < self.valid_until).unwrap_or(sent_at);
        *self = Self { valid_until: sent_at + limits::PEER_LEASE_MS, denied_since: (!is_yes).then_some(denied_since) };
    }

    fn vote(self, links: &Links, at: Monotonic) -> Vote {
        match self.denied_since {
            _ if at >= self.valid_until => Vote::Open,
            None => Vote::Yes,
            Some(since) if at < since + DENIAL_MS + links.extra_ms() => Vote::Open,
            Some(_) => Vote::No,
        }
    }
}

impl FailureReports {
    fn of(&self, link: LinkId) -> Option<&PeerReport> {
        self.received.get(link.0 as usize)
    }

    fn of_mut(&mut self, link: LinkId) -> &mut PeerReport {
        entry(&mut self.received, link.0 as usize)
    }

    /// Handles the loss of a link that was up.
    pub(super) fn on_link_lost(&mut self, link: LinkId, at: Monotonic) {
        self.of_mut(link).parted_at = at;
    }

    /// Whether the core at the other end of a link may have treated this node as down after a time, whatever it says now.
    pub(super) fn has_parted_since(&self, link: LinkId, since: Monotonic) -> bool {
        self.of(link).is_some_and(|report| report.parted_at > since)
    }

    /// Whether the core at the other end of a link has treated this node as up from a time until its last response.
    pub(super) fn has_accepted_since(&self, link: LinkId, since: Monotonic) -> bool {
        self.of(link).and_then(|report| report.accepts_since).is_some_and(|start| start <= since)
    }

    /// Whether the last response over a link, however old, said that this node is down.
    pub(super) fn has_rejected_us(&self, link: LinkId) -> bool {
        self.of(link).is_some_and(|report| report.accepts_us.denied_since.is_some())
    }

    /// Handles a new link from a peer. It may be the first of several that take this node back, so the others get time to follow.
    pub(super) fn on_inbound(&mut self, at: Monotonic) {
        self.received.iter_mut().flat_map(|report| &mut report.accepts_us.denied_since).for_each(|since| *since = at);
    }

    /// Whether the core at the other end of a link treats this node as up.
    pub(super) fn accepts_us(&self, links: &Links, link: LinkId, at: Monotonic) -> Vote {
        match self.of(link) {
            _ if links.is_given_up(link) => Vote::No,
            Some(report) => report.accepts_us.vote(links, at),
            None => Vote::Open,
        }
    }

    /// Whether the core at the other end of a link treats a node as down.
    pub(super) fn confirms_down(&self, links: &Links, link: LinkId, node: PeerId, at: Monotonic) -> Vote {
        match self.of(link) {
            Some(report) if report.has_down(node, at) => Vote::Yes,
            Some(report) if report.agrees.vote(links, at) == Vote::No => Vote::No,
            _ => Vote::Open,
        }
    }
}

/// Sends a heartbeat over a link, which asks for a lease.
pub(super) fn send(turn: &mut Turn<'_>, link: LinkId) {
    if !turn.cluster.requests.has_room(&turn.cluster.links, link) {
        return;
    }
    let (moment, committed_through) = (turn.moment(), commit::committed_through(turn));
    let flags = if turn.cluster.readers.has_sessions() { HAS_READERS } else { 0 };
    let links = &turn.cluster.links;
    let asks = turn.engine.has_precious() && links.has_failure_reports(links.link(link).node);
    let list = if asks { encode(&turn.cluster.view, suspects(links)) } else { Vec::new() };
    let request = Request::with_value(link, Kind::Sync, Value::Bytes(&list), Purpose::Sync).with_flags(flags);
    let takes_time = links.agreement(links.link(link).node).is_some_and(|agreement| agreement.has(Feature::HeartbeatTimes));
    let meta = Meta { committed_through, unix_ms: takes_time.then_some(turn.now.unix_ms) };
    turn.cluster.send(request, moment, |output| meta.write(output));
}

/// Asks for the clock of a core that commands wait to be sent to.
pub(super) fn request_clock(turn: &mut Turn<'_>, link: LinkId) {
    turn.cluster.links.need(link, turn.at);
    if turn.cluster.links.may_request_clock(link, turn.at) {
        send(turn, link);
    }
}

/// Handles a peer's heartbeat.
///
/// # Errors
/// The frame is malformed.
pub(super) fn serve(turn: &mut Turn<'_>, from: PeerRequest, heartbeat: &Frame<'_>) -> Result<Response, FrameError> {
    let Meta { committed_through, unix_ms } = Meta::read(heartbeat.meta, turn.horizon())?;
    turn.cluster.uncommitted.commit_through(from, committed_through);
    if let Some((node, unix_ms)) = from.node.zip(unix_ms) {
        clock_lead::on_heartbeat(turn, node, unix_ms);
    }
    let listed = decode(&turn.cluster.view, heartbeat);
    let flags = DoneFlags::UP_ELSEWHERE.when(listed.contains(&turn.me()) && is_up_elsewhere(turn));
    Ok(Response { flags, down: confirm(turn, listed) })
}

/// Whether any peer treats this node as up. An idle core would never find out, so this one begins to send heartbeats.
fn is_up_elsewhere(turn: &mut Turn<'_>) -> bool {
    let Cluster { links, failure_reports, active_at, .. } = &mut *turn.cluster;
    *active_at = turn.at;
    links.used().any(|(link, _)| failure_reports.accepts_us(links, link, turn.at) == Vote::Yes)
}

/// Encodes those of the listed nodes that are down for this core too.
fn confirm(turn: &mut Turn<'_>, listed: Vec<PeerId>) -> Vec<u8> {
    let (me, mut confirmed) = (turn.me(), Vec::new());
    for node in listed.into_iter().filter(|&node| node != me) {
        let links = &turn.cluster.links;
        if links.overlapping(node).all(|link| links.is_given_up(link)) && withdraw_vote(turn, node) {
            confirmed.push(node);
        } else {
            // An idle core would never find out.
            turn.cluster.active_at = turn.at;
            turn.cluster.links.suspect(node, turn.at);
        }
    }
    encode(&turn.cluster.view, confirmed.into_iter())
}

/// Votes against a node for as long as a stand-in may act on this. Returns whether the earlier votes and leases for it have ended.
pub(super) fn withdraw_vote(turn: &mut Turn<'_>, node: PeerId) -> bool {
    let report = entry(&mut turn.cluster.failure_reports.given, node.index());
    report.down_until = turn.at + limits::PEER_LEASE_MS + REPLICA_TRAVEL_MS;
    turn.at >= report.up_until.max(turn.cluster.leases.granted_until(node))
}

/// Votes on a node. Returns the hop count of a `Done` or `Found` to it, which says whether it counts as down here.
pub(super) fn vote_on(turn: &mut Turn<'_>, node: Option<PeerId>) -> u8 {
    let Some(node) = node.filter(|&node| turn.cluster.links.has_failure_reports(node)) else { return 0 };
    let link = turn.cluster.links.link_of(node, turn.own_hash(), turn.buckets());
    let report = entry(&mut turn.cluster.failure_reports.given, node.index());
    if turn.at < report.down_until || turn.cluster.links.is_given_up(link) {
        return frame::HOPS_RECEIVER_DOWN;
    }
    report.up_until = turn.at + limits::PEER_LEASE_MS;
    0
}

/// The flag that has the other nodes fail this core's keys over. With one replica they would be lost; and a change of the ring must
/// wait for this node, rather than go on without it.
pub(super) fn log_flag(turn: &Turn<'_>) -> DoneFlags {
    let may_fail_over = turn.cluster.view.ring.redundancy() > 1 && turn.cluster.view.target.is_none();
    DoneFlags::LOG_FAILED.when(may_fail_over && turn.engine.has_failed_log())
}

/// The reason why the response to a heartbeat is bad, if it is.
pub(super) fn symptom_of(turn: &Turn<'_>, link: LinkId, response: &Frame<'_>, sent_at: Monotonic) -> Option<Symptom> {
    // This node could take none of its writes, and where all disks are full, clients must reach every node to delete.
    if response.head.kind == Kind::Done && DoneFlags::LOG_FAILED.is_in(&response.head) && !turn.engine.has_failed_log() {
        return Some(Symptom::LogFailed);
    }
    turn.cluster.links.is_late(link, sent_at, turn.at).then_some(Symptom::Late)
}

/// Records the reports in a `Done` or `Found`. Call it before the lease of that response is recorded.
pub(super) fn note_reports(turn: &mut Turn<'_>, link: LinkId, response: &Frame<'_>, purpose: &Purpose, sent_at: Monotonic) {
    if !turn.engine.has_precious() && !turn.engine.has_failed_log() {
        return;
    }
    let Cluster { view, links, leases, operations, failure_reports, options, .. } = &mut *turn.cluster;
    let is_accepted = response.head.hops != frame::HOPS_RECEIVER_DOWN;
    let mut has_switched = is_accepted && failure_reports.has_rejected_us(link);
    let report = failure_reports.of_mut(link);
    let unbroken_since = report.accepts_since.filter(|_| turn.at < report.accepts_us.valid_until);
    report.accepts_since = is_accepted.then(|| unbroken_since.unwrap_or(turn.at));
    report.accepts_us.note(is_accepted, sent_at);
    if !is_accepted {
        report.parted_at = turn.at;
    }
    if matches!(purpose, Purpose::Sync) {
        let down = decode(view, response);
        has_switched |= down.iter().any(|&node| !report.has_down(node, turn.at));
        report.down = down;
        report.agrees.note(suspects(links).all(|node| report.down.contains(&node)), sent_at);
    }
    if has_switched && !planted!(options, ReadsOutliveVotes) {
        // The peer has taken the writes of another coordinator until now, so its earlier responses may be stale.
        leases.end(link);
        operations.outdate_reads(false);
    }
}

/// The nodes that this core has declared down for some of its keys.
pub(super) fn suspects(links: &Links) -> impl Iterator<Item = PeerId> + '_ {
    links.lost_nodes().filter(|&node| links.overlapping(node).any(|link| links.is_given_up(link)))
}

/// Encodes nodes as the hashes of their ids, eight bytes each.
fn encode(view: &View, nodes: impl Iterator<Item = PeerId>) -> Vec<u8> {
    nodes.filter_map(|node| view.node(node)).take(LIST_COUNT_MAX).flat_map(|node| node.node_hash.to_le_bytes()).collect()
}

/// The members in a frame's list.
fn decode(view: &View, frame: &Frame<'_>) -> Vec<PeerId> {
    let hashes = frame.list().unwrap_or_default().as_chunks().0.iter().take(LIST_COUNT_MAX);
    hashes.filter_map(|bytes| view.peer_with_hash(u64::from_le_bytes(*bytes))).collect()
}

/// An entry of a table that grows on demand.
fn entry<T: Default>(table: &mut Vec<T>, index: usize) -> &mut T {
    if index >= table.len() {
        table.resize_with(index + 1, T::default);
    }
    &mut table[index]
}

/// The time in which the last write of a stand-in reaches the other nodes, in milliseconds: half of the longest good round trip.
const REPLICA_TRAVEL_MS: u64 = (limits::PEER_LEASE_MS - limits::PEER_PING_MS) / 2;
/// Most nodes in a list: half of the largest ring.
const LIST_COUNT_MAX: usize = 512;
const _: () = assert!(8 * LIST_COUNT_MAX <= limits::INLINE_VALUE_BYTES_MAX);
/// The time for which a peer's denial may be only its delay, in milliseconds: it needs a failure timeout to notice a death, a
/// backoff to notice a return, and for a slow node the time to exclude it and the end of its vote. Each step waits for a heartbeat.
const DENIAL_MS: u64 = links::SUSPECT_EXCLUSION_MS_MAX + limits::PEER_LEASE_MS + 4 * limits::PEER_PING_MS;
const _: () = assert!(DENIAL_MS >= limits::PEER_BACKOFF_MS_MAX + limits::PEER_SILENCE_MS_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::view::Entry;
    use crate::placement::NodeId;
    use crate::time::Timestamp;

    /// Nodes of other releases send and read these bytes.
    #[test]
    fn failure_reports_keep_their_bytes() {
        let entry = |id| Entry { id: NodeId::new(id).unwrap(), address: format!("{id}:1"), weight: 1, zone: String::new() };
        let view = View::new(&["a", "b"].map(entry), &entry("a").id, 64, 2).unwrap();
        assert_eq!(encode(&view, view.others()), [63, 132, 216, 68, 28, 11, 90, 87]);
        assert_eq!([frame::HOPS_RECEIVER_DOWN, DoneFlags::LOG_FAILED.bits(), DoneFlags::UP_ELSEWHERE.bits()], [1, 2, 128]);
    }

    #[test]
    fn the_time_in_a_heartbeat_keeps_its_bytes() {
        let (bytes, horizon) = ([7, 0, 0, 0, 0, 0, 0, 0, 9, 1, 0, 0, 0, 0, 0, 0], Horizon::at(Timestamp { unix_ms: 1000 }));
        for (length, unix_ms) in [(8, None), (16, Some(265))] {
            let (meta, mut written) = (Meta { committed_through: Version::from_bits(7), unix_ms }, Vec::new());
            meta.write(&mut written);
            assert_eq!((&written[..], Meta::read(&written, horizon).ok()), (&bytes[..length], Some(meta)));
        }
        assert!(Meta::read(&bytes[..12], horizon).is_err());
    }
}
