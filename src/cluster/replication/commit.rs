//! Tracks uncommitted writes: those whose replicas are not yet known to have reached every owner.
//!
//! ```text
//!   coordinator   writes in flight, by version:  | 31 ended | 35 | 36 ended | 40 |        committed through 34
//!                                                             sent with every replica, and with every SYNC
//!   other nodes   replicas stored, by link:      | (33, key) | (35, key) | (40, key) |    33 is committed, and is dropped
//! ```
//!
//! A coordinator that dies during replication leaves some owners with the new item and some with the old one, and none of them
//! knows. So a node that has stored such a replica keeps hints for the other owners, unless it learns in time that the write is
//! committed. A next owner counts as one of them: no client waits for its replica, but the write is uncommitted until that
//! replica has arrived. A next owner also passes on an uncommitted replica, because no other node may have it.
//!
//! Other cores of the coordinator read its memory directly, and must not see a write before its client may. So a second list has
//! the writes whose replies wait for any replica. That list is never sent to other nodes.
//!
//! Lives here: these lists. Not here: sending replicas (`replication`), hints (`handoff`).
//! After the commit point that Viewstamped Replication (MIT-CSAIL-TR-2012-021, 4.1) sends along with the next message.

use std::collections::VecDeque;

use crate::cluster::mistakes::planted;
use crate::cluster::state::operations::{OperationId, WrittenSet};
use crate::cluster::view::PeerId;
use crate::cluster::{Ack, Cluster, PeerRequest, Turn};
use crate::key::Key;
use crate::limits;
use crate::time::Monotonic;
use crate::version::Version;

/// The writes that this core coordinates and whose replicas are in flight. Each replica for a next owner has an entry of its own.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Writes {
    /// Each write's version, and whether it has ended. Sorted by version; the first entry has not ended.
    under_way: VecDeque<(Version, bool)>,
}

impl Writes {
    /// Adds a version whose replicas are being sent. It is usually the greatest, unless an earlier write needs another replica.
    pub(in crate::cluster) fn begin(&mut self, version: Version) {
        if self.under_way.back().is_none_or(|&(last, _)| last < version) {
            return self.under_way.push_back((version, false));
        }
        let index = self.under_way.partition_point(|&(before, _)| before < version);
        self.under_way.insert(index, (version, false));
    }

    /// Changes a request's entry from the version in `tracked` to `version`; `Version::NONE` means no entry.
    fn replace(&mut self, tracked: &mut Version, version: Version) {
        let before = std::mem::replace(tracked, version);
        if before == version {
            return;
        }
        if version.is_some() {
            self.begin(version);
        }
        if before.is_some() {
            self.end(before);
        }
    }

    /// Ends one `begin` of this version: its replicas have arrived, or hints record where they have not.
    pub(in crate::cluster) fn end(&mut self, version: Version) {
        let first = self.under_way.partition_point(|&(before, _)| before < version);
        let mut entries = self.under_way.range_mut(first..).take_while(|(other, _)| *other == version);
        if let Some((_, ended)) = entries.find(|(_, ended)| !ended) {
            *ended = true;
        }
        while self.under_way.front().is_some_and(|&(_, ended)| ended) {
            self.under_way.pop_front();
        }
    }

    /// Whether all writes have ended.
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.under_way.is_empty()
    }

    /// The version up to which all writes have ended. `clock` is the greatest version assigned so far.
    pub(in crate::cluster) fn committed_through(&self, clock: Version) -> Version {
        self.under_way.front().map_or(clock, |&(version, _)| version.previous())
    }
}

/// The replicas that this core has stored, and that are not known to be committed.
#[derive(Debug)]
pub(in crate::cluster) struct Uncommitted {
    links: Vec<Link>,
    bytes: usize,
    bytes_max: usize,
}

/// The uncommitted replicas that arrived over one connection of another node.
#[derive(Debug)]
struct Link {
    connection: (u32, u32),
    node: PeerId,
    copies: VecDeque<Copy>,
    /// The keys of the replicas, concatenated.
    keys: VecDeque<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Copy {
    version: Version,
    since: Monotonic,
    key_bytes: usize,
}

impl Link {
    /// Removes the first replica, and returns its version and key.
    fn pop(&mut self) -> Option<(Version, Vec<u8>)> {
        let copy = self.copies.pop_front()?;
        let key = self.keys.drain(..copy.key_bytes).collect();
        if self.copies.is_empty() && self.copies.capacity() > KEPT_MAX {
            (self.copies, self.keys) = (VecDeque::new(), VecDeque::new());
        }
        Some((copy.version, key))
    }
}

impl Uncommitted {
    /// Creates an empty list that may use `bytes_max` bytes.
    pub(in crate::cluster) fn new(bytes_max: usize) -> Self {
        Self { links: Vec::new(), bytes: 0, bytes_max }
    }

    /// Adds a replica, and copies its key. Allocates only when the list grows beyond its capacity.
    pub(in crate::cluster) fn add(&mut self, from: PeerRequest, version: Version, key: &[u8], at: Monotonic) {
        let (Some(node), connection) = (from.node, (from.connection, from.generation)) else { return };
        let index = self.links.iter().position(|link| link.connection == connection).unwrap_or_else(|| {
            // Connections come and go: reuse the entry of one that has no replicas left.
            let free = self.links.iter().position(|link| link.copies.is_empty());
            free.unwrap_or_else(|| {
                self.links.push(Link { connection, node, copies: VecDeque::new(), keys: VecDeque::new() });
                self.links.len() - 1
            })
        });
        let link = &mut self.links[index];
        (link.connection, link.node) = (connection, node);
        link.copies.push_back(Copy { version, since: at, key_bytes: key.len() });
        link.keys.extend(key);
        self.bytes += bytes_of(key);
    }

    /// Commits all replicas up to this version that arrived over this connection.
    pub(in crate::cluster) fn commit_through(&mut self, from: PeerRequest, version: Version) {
        let connection = (from.connection, from.generation);
        if let Some(link) = self.links.iter_mut().find(|link| link.connection == connection) {
            while link.copies.front().is_some_and(|copy| copy.version <= version)
                && let Some((_, key)) = link.pop()
            {
                self.bytes -= bytes_of(&key);
            }
        }
    }

    /// Commits all replicas from a node that has finished its writes and is stopping.
    pub(in crate::cluster) fn commit_all(&mut self, node: PeerId) {
        for link in self.links.iter_mut().filter(|link| link.node == node) {
            while let Some((_, key)) = link.pop() {
                self.bytes -= bytes_of(&key);
            }
        }
    }

    /// Removes a replica that has waited too long, or exceeds the memory bound. Returns its version, its key, and its sender.
    fn timed_out(&mut self, at: Monotonic) -> Option<(Version, Vec<u8>, PeerId)> {
        let many = self.bytes > self.bytes_max;
        let is_over = |copy: &Copy| many || copy.since + limits::PEER_UNCOMMITTED_MS_MAX <= at;
        let link = self.links.iter_mut().find(|link| link.copies.front().is_some_and(is_over))?;
        let node = link.node;
        let (version, key) = link.pop()?;
        self.bytes -= bytes_of(&key);
        Some((version, key, node))
    }

    /// Whether all replicas are committed.
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.links.iter().all(|link| link.copies.is_empty())
    }
}

/// The memory that one replica's entry is charged.
fn bytes_of(key: &[u8]) -> usize {
    limits::PEER_UNCOMMITTED_BYTES + key.len()
}

/// Least memory for uncommitted replicas, even with `--handoff_memory 0`. They exist without any failure, and those that find no
/// room become hints: a ring with three replicas would never come to rest under load.
pub(in crate::cluster) const BYTES_MIN: usize = 64 << 10;
/// An empty list keeps its memory up to this many replicas.
const KEPT_MAX: usize = 1024;

/// The version up to which all writes that this core has coordinated have reached their owners, or are known to be missing there.
#[inline]
pub(in crate::cluster) fn committed_through(turn: &Turn<'_>) -> Version {
    let view = &turn.cluster.view;
    if (view.target.is_some() || view.me_index.is_none()) && may_take_hints_along(turn.cluster) {
        return Version::NONE;
    }
    turn.cluster.writes.committed_through(turn.engine.clock())
}

/// Whether this node leaves, or has left, and has hints for a node that it cannot reach. Such hints may never be delivered, so they
/// commit no write: the other owners must keep their own.
#[cold]
fn may_take_hints_along(cluster: &Cluster) -> bool {
    let Cluster { view, links, hints, options, .. } = cluster;
    let is_leaving = view.is_leaving() || (view.target.is_none() && view.me_index.is_none());
    let is_away = |node: PeerId| links.of_node(node).iter().any(|&link| links.link(link).state.is_away());
    is_leaving
        && links.others().any(|node| hints.target(node).lacks_written() && is_away(node))
        && !planted!(options, LeaverCommits)
}

/// Keeps hints for the present and next owners that may lack a replica whose coordinator has not committed it in time.
pub(in crate::cluster) fn hint_timed_out(turn: &mut Turn<'_>) {
    while let Some((version, key, source)) = turn.cluster.uncommitted.timed_out(turn.at) {
        let key = Key::new(&key);
        if turn.engine.header_of(&key, turn.now).is_none_or(|copy| copy.version != version) {
            // A newer version has arrived, with its own hints where they are needed.
            continue;
        }
        let (bucket, me) = (turn.bucket_of(key.hash), turn.me());
        let owners = turn.owners(bucket).into_iter().chain(turn.cluster.view.pending(bucket));
        for owner in owners.filter(|&owner| owner != me && owner != source) {
            turn.hint(owner, &key, version);
        }
    }
}

/// Tracks a request's version as uncommitted while its replicas are in flight to several nodes. Replaces the request's previous
/// version; `Version::NONE` ends the tracking.
pub(in crate::cluster) fn track(turn: &mut Turn<'_>, id: OperationId, version: Version) {
    if let Some(write) = turn.cluster.operations.get(id).and_then(|op| op.write_state.as_deref_mut()) {
        turn.cluster.writes.replace(&mut write.uncommitted_version, version);
    }
}

/// The version up to which other cores may read this core's writes.
pub(in crate::cluster) fn readable_through(turn: &Turn<'_>) -> Version {
    turn.cluster.hidden.committed_through(turn.engine.clock())
}

/// Whether writes must be hidden: the node has other cores, and replies wait for replicas.
#[inline]
pub(in crate::cluster) fn hides_writes(turn: &Turn<'_>) -> bool {
    turn.cluster.options.cores > 1 && turn.cluster.options.ack == Ack::Live
}

/// Hides a request's version from other cores. Replaces the request's previous version; `Version::NONE` ends the hiding.
#[inline]
pub(in crate::cluster) fn hide(turn: &mut Turn<'_>, id: OperationId, version: Version) {
    if hides_writes(turn)
        && let Some(write) = turn.cluster.operations.get(id).and_then(|op| op.write_state.as_deref_mut())
    {
        turn.cluster.hidden.replace(&mut write.hidden_version, version);
    }
}

/// Tracks and hides the version of a plain set, as `track` and `hide` do for an operation.
#[inline]
pub(in crate::cluster) fn begin_plain(turn: &mut Turn<'_>, written: &WrittenSet) {
    if written.has_two_copies {
        turn.cluster.writes.begin(written.version);
    }
    if written.is_hidden {
        turn.cluster.hidden.begin(written.version);
    }
}

/// Ends the tracking and hiding of a plain set whose replicas are all acknowledged.
#[inline]
pub(in crate::cluster) fn end_plain(turn: &mut Turn<'_>, written: &WrittenSet) {
    if written.has_two_copies {
        turn.cluster.writes.end(written.version);
    }
    if written.is_hidden {
        turn.cluster.hidden.end(written.version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The version with these bits.
    const fn v(bits: u64) -> Version {
        Version::from_bits(bits)
    }

    fn from(connection: u32) -> PeerRequest {
        PeerRequest { connection, generation: 7, id: 0, node: Some(PeerId(3)), incarnation: 1, deadline: Monotonic::LONG_AGO }
    }

    #[test]
    fn writes_are_committed_through_the_first_that_is_not() {
        let mut writes = Writes::default();
        assert_eq!(writes.committed_through(v(50)), v(50));
        [31, 36, 35, 40].into_iter().for_each(|version| writes.begin(v(version)));
        writes.end(v(36));
        assert_eq!(writes.committed_through(v(50)), v(30));
        writes.end(v(31));
        assert_eq!(writes.committed_through(v(50)), v(34));
        writes.end(v(35));
        assert_eq!(writes.committed_through(v(50)), v(39));
        writes.end(v(40));
        writes.end(v(40));
        assert_eq!(writes.committed_through(v(50)), v(50));
    }

    #[test]
    fn a_version_is_committed_when_it_has_ended_as_often_as_it_began() {
        let mut writes = Writes::default();
        [31, 35, 35, 35].into_iter().for_each(|version| writes.begin(v(version)));
        [35, 35, 31].into_iter().for_each(|version| writes.end(v(version)));
        assert_eq!(writes.committed_through(v(50)), v(34));
        writes.end(v(35));
        assert_eq!(writes.committed_through(v(50)), v(50));
    }

    #[test]
    fn a_copy_times_out_unless_it_is_committed() {
        let mut uncommitted = Uncommitted::new(1 << 20);
        let at = Monotonic::from_ms(1000);
        uncommitted.add(from(1), v(33), b"first", at);
        uncommitted.add(from(2), v(34), b"other link", at);
        uncommitted.add(from(1), v(35), b"second", at + 1);
        uncommitted.commit_through(from(1), v(34));
        let late = at + limits::PEER_UNCOMMITTED_MS_MAX;
        assert_eq!(uncommitted.timed_out(late.minus_ms(1)), None);
        assert_eq!(uncommitted.timed_out(late), Some((v(34), b"other link".to_vec(), PeerId(3))));
        assert_eq!(uncommitted.timed_out(late), None);
        uncommitted.commit_through(from(1), v(35));
        assert!(uncommitted.is_empty() && uncommitted.timed_out(late + 1).is_none());
        uncommitted.add(from(1), v(36), b"third", at);
        uncommitted.commit_all(PeerId(3));
        assert!(uncommitted.is_empty() && uncommitted.bytes == 0);
    }

    #[test]
    fn they_never_take_too_much() {
        let mut uncommitted = Uncommitted::new(100 * bytes_of(b"key"));
        (0..100).for_each(|version| uncommitted.add(from(1 + version as u32 % 2), v(version), b"key", Monotonic::LONG_AGO));
        assert_eq!(uncommitted.timed_out(Monotonic::LONG_AGO), None);
        uncommitted.add(from(3), v(100), b"key", Monotonic::LONG_AGO);
        assert_eq!(uncommitted.timed_out(Monotonic::LONG_AGO).map(|(version, ..)| version), Some(v(0)));
        assert_eq!(uncommitted.timed_out(Monotonic::LONG_AGO), None);
        (1..=3).for_each(|connection| uncommitted.commit_through(from(connection), v(100)));
        assert!(uncommitted.is_empty() && uncommitted.bytes == 0);
    }
}
