//! Items that must go: those that another node knows to be old, and those that this node does not own and nobody needs here.
//!
//! ```text
//!   BEGIN from a node  -->  queued  -->  one walk, a slice each tick: what is older becomes a miss  -->  DONE to all who wait
//!                                          --> PURGED to all others: "send me what you have of these partitions"
//!   partitions sent to their owners  -->  another walk: what this node does not own is released
//! ```
//!
//! An item that may not be evicted is purged only for a delete whose tombstone is gone, and only for another owner, which sends it again.
//!
//! Lives here: both walks, and the release of one item. Not here: who announces (`transfer`), pins (`reply`).
//! Both are Cassandra's cleanup in small steps.

use std::collections::{BTreeMap, BTreeSet};

use super::hints::Tail;
use super::partitions::{PartitionLists, PartitionSet, links_of};
use crate::buffer::Buffer;
use crate::cluster::disk::sync_acks;
use crate::cluster::mistakes::planted;
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::view::{PeerId, View};
use crate::cluster::{Cluster, Mistake, PeerRequest, Turn, conflicts};
use crate::command::{Replica, Value};
use crate::engine::{Cursor, FenceId, FenceScope};
use crate::key::{Key, PARTITIONS_COUNT, bucket_of, partition_of, partition_of_hash};
use crate::peer::frame::{self, BeginFlags, FrameError, Kind};
use crate::time::Monotonic;
use crate::version::Version;

/// Lines of the index that one step of a walk looks at.
pub(super) const WALK_BUDGET: u32 = 32;
/// Lines of the index that one tick looks at for purges: about 100 us.
const PURGE_LINES: u32 = 1024;
/// Announcements that wait for one walk, at most.
const ANNOUNCEMENTS_MAX: usize = 1024;

/// Partitions of which old items are to be purged, because a node that knows better has announced them.
#[derive(Debug, Default)]
pub struct Purges {
    /// Not begun.
    queued: Purge,
    /// The walk under way.
    cursor: Option<Cursor>,
    current: Purge,
    purged: u64,
    /// Partitions in which something was purged since nobody held anything for anybody: others may have asked for what was not here then.
    emptied: PartitionSet,
    /// Partitions that were sent to their owners, and in which this node may hold what it does not own.
    unowned: PartitionSet,
    unowned_cursor: Option<Cursor>,
    /// Partitions in which the walk under way had to leave such an item: the next walk is for them.
    unowned_left: PartitionSet,
    /// Until when this node keeps all of it: the ring has just changed.
    kept_until: Monotonic,
    /// This node owns nothing, and what was here when it heard so goes, also what it is to own next.
    has_leftovers: bool,
}

/// The items that one walk purges, and the requests that wait for it.
#[derive(Debug, Default)]
struct Purge {
    /// By partition: 0 for nothing to purge, else 1 + the version up to which its evictable items are stale. Empty for no partition.
    stale: Box<[Version]>,
    /// By partition and node: the version up to which the items that this node owns too are stale.
    shared: BTreeMap<(u32, PeerId), Version>,
    /// Partitions in which something was purged.
    purged: BTreeSet<u32>,
    waiting: Vec<PeerRequest>,
}

impl Purge {
    fn add_shared(&mut self, partition: u32, node: PeerId, stale_through: Version) {
        let through = self.shared.entry((partition, node)).or_default();
        *through = stale_through.max(*through);
    }

    /// The version up to which items of this bucket are purged.
    fn stale_through(&self, view: &View, bucket: u32, is_evictable: bool) -> Option<Version> {
        let partition = partition_of(bucket, view.ring.buckets());
        let of_all =
            self.stale.get(partition as usize).filter(|stale| stale.is_some() && is_evictable).map(|stale| stale.previous());
        let shared = self.shared.range((partition, PeerId(0))..=(partition, PeerId(u16::MAX)));
        shared.filter(|((_, node), _)| view.owns(*node, bucket)).map(|(_, through)| *through).max().max(of_all)
    }
}

impl Purges {
    /// Whether one more announcement can be taken.
    pub fn has_room(&self) -> bool {
        self.queued.waiting.len() < ANNOUNCEMENTS_MAX
    }

    /// Notes an announcement of a partition.
    pub fn add(&mut self, partition: u32, stale_through: Version) {
        if self.queued.stale.is_empty() {
            self.queued.stale = vec![Version::NONE; PARTITIONS_COUNT as usize].into();
        }
        let stale = &mut self.queued.stale[partition as usize];
        *stale = (*stale).max(stale_through.next());
    }

    /// Notes who waits for what was announced.
    pub fn answer_later(&mut self, from: PeerRequest) {
        self.queued.waiting.push(from);
    }

    /// Whether something is to be purged by this time. What is only kept for a while after a change needs nobody's attention.
    pub fn is_busy(&self, at: Monotonic) -> bool {
        self.is_purging() || (!self.unowned.is_empty() && at >= self.kept_until)
    }

    /// Partitions were sent to their owners: this node may hold items of them that it does not own. The walk begins again, to see them all.
    pub(super) fn look_for_unowned(&mut self, partitions: impl Iterator<Item = u32>) {
        partitions.for_each(|partition| self.unowned.insert(partition));
        self.unowned_cursor = None;
    }

    /// Keeps the items that this node no longer owns for a while: other nodes may still take it for an owner, or need items that only it has.
    pub(super) fn keep_unowned(&mut self, until: Monotonic) {
        self.kept_until = until;
    }

    /// Another view counts. `has_leftovers`: under it, what is here counts for nothing.
    pub(super) fn on_view(&mut self, has_leftovers: bool) {
        self.look_for_unowned(0..PARTITIONS_COUNT);
        self.has_leftovers = has_leftovers;
    }

    /// Whether what is here counts for nothing, and is about to go.
    pub(super) fn has_leftovers(&self) -> bool {
        self.has_leftovers
    }

    /// Whether this node holds nothing that it does not own, as far as it knows.
    pub(super) fn has_dropped(&self) -> bool {
        self.unowned.is_empty()
    }

    /// Whether anything was ever purged: what is not here may be elsewhere.
    pub fn has_purged(&self) -> bool {
        self.purged > 0 || self.is_purging()
    }

    /// A former life has purged or evicted items.
    pub(super) fn note_lost(&mut self) {
        self.purged += 1;
    }

    /// Everybody has everything.
    pub(super) fn on_settled(&mut self) {
        if !self.emptied.is_empty() {
            self.emptied = PartitionSet::default();
        }
    }

    /// Whether something of this partition was purged, and not everybody has everything yet.
    pub(super) fn has_emptied(&self, partition: u32) -> bool {
        self.emptied.contains(partition)
    }

    /// Whether something is being purged: what is not here may be about to go elsewhere, too.
    pub(super) fn is_purging(&self) -> bool {
        !self.queued.waiting.is_empty() || self.cursor.is_some()
    }
}

/// Takes the fences of a `Begin`. If its sender is a member, queues the purge, whose end answers it. False if the queue is full.
pub(in crate::cluster) fn queue(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    flags: BeginFlags,
    mut list: &[u8],
) -> Result<bool, FrameError> {
    let (horizon, purges) = (turn.horizon(), &mut turn.cluster.handoffs.purges);
    if !purges.has_room() {
        return Ok(false);
    }
    let scope = if flags.contains(BeginFlags::CACHE) { FenceScope::Cache } else { FenceScope::All };
    while let Some(frame::Partition { number, stale_through, fence }) = frame::read_partition(&mut list, horizon)? {
        turn.engine.raise_fence_at(FenceId { partition: number, scope }, fence);
        let Some(node) = from.node else { continue };
        if flags.contains(BeginFlags::SHARED) {
            purges.queued.add_shared(number, node, stale_through);
            continue;
        }
        purges.add(number, stale_through);
        if scope == FenceScope::All && fence.is_some() {
            // Above the fence, only the sender's evictions make an item stale.
            purges.queued.add_shared(number, node, stale_through.min(fence));
        }
    }
    if from.node.is_some() {
        purges.answer_later(from);
    }
    Ok(true)
}

/// Removes an item that this node does not own, once every owner has it and no operation still needs it. Whatever its version: what
/// is newer than the hint that has just ended came with hints of its own.
///
/// Not before all that are there share this node's view, as their leases say: under theirs it may be an owner. Looked at again then.
pub(in crate::cluster) fn release_unowned(turn: &mut Turn<'_>, key: &[u8]) {
    if turn.is_planted(Mistake::UnownedKept) {
        return;
    }
    let key = Key::new(key);
    let (bucket, partition) = (turn.bucket_of(key.hash), turn.partition_of(key.hash));
    let view = turn.cluster.view.clone();
    let (owners, pending) = (turn.owners(bucket), view.pending(bucket));
    let mine = !turn.cluster.handoffs.purges.has_leftovers
        && (owners.is_empty() || owners.contains(&view.me) || pending.contains(&view.me));
    // A read that follows a write here has asked the other nodes before that write.
    if !mine && (turn.cluster.operations.has(&key) || !may_drop(turn)) {
        turn.cluster.handoffs.purges.look_for_unowned(std::iter::once(partition));
        return;
    }
    let hints = &turn.cluster.hints;
    let lacks = |&owner: &PeerId| {
        let backlog = hints.target(owner);
        hints.get(owner, key.bytes).is_some() || backlog.dirty_version(partition).is_some() || backlog.tail() != Tail::NONE
    };
    if !mine
        && !owners.iter().chain(&pending).any(lacks)
        && !turn.cluster.pins.has(key.hash)
        && !conflicts::is_last_holder(turn, &key)
    {
        conflicts::on_removal(turn, &key);
        turn.engine.forget(&key, turn.now);
    }
}

/// An owner has refused a copy that this node keeps for it. If it knows of something newer (`known`), what is here is old, and goes now, whatever else the
/// owner lacks. Else it would come to the owner once more, with its partition, where nothing is refused: what was deleted so long ago that only a
/// fence is left of it would be back. What the owner has as well stays: this node may be an owner, too, under a view of which it has not heard yet.
pub(in crate::cluster) fn release_refused(turn: &mut Turn<'_>, key: &[u8], known: Version) {
    let (plain, me, now) = (Key::new(key), turn.me(), turn.now);
    let is_old = turn.engine.header_of(&plain, now).is_some_and(|copy| copy.version < known);
    let is_awaited = turn.cluster.links.others().any(|other| turn.cluster.hints.get(other, key).is_some());
    if is_old && !is_awaited && !turn.keeps(me, plain.hash) && !turn.cluster.pins.has(plain.hash) {
        conflicts::on_removal(turn, &plain);
        turn.engine.forget(&plain, now);
    }
    release_unowned(turn, key);
}

/// Whether nobody needs what this node does not own: the last change is some time ago, all that are there share its view, and nothing is under
/// way here that was begun under the one before. One that owns nothing at all gets no leases where the others do not know it.
fn may_drop(turn: &mut Turn<'_>) -> bool {
    if turn.is_planted(Mistake::DroppedAtOnce) {
        return true;
    }
    let Cluster { progress, operations, leases, handoffs, .. } = &mut *turn.cluster;
    let is_shared = leases.has_all(turn.at) || handoffs.purges.has_leftovers;
    let is_late = turn.at >= handoffs.purges.kept_until && is_shared && progress.former().is_none();
    is_late && progress.is_settled(operations)
}

/// Tells a node of what was purged here, so that it sends what it has of that.
pub(super) fn announce(turn: &mut Turn<'_>, node: PeerId) {
    if turn.cluster.handoffs[node].purged.is_empty() || !turn.cluster.handoffs[node].window.has_room() {
        return;
    }
    let purged = std::mem::take(&mut turn.cluster.handoffs[node].purged);
    let mut lists = PartitionLists::default();
    for number in purged {
        let links = links_of(turn, node, number);
        if links.is_empty() {
            turn.cluster.handoffs[node].purged.insert(number);
        }
        let partition = frame::Partition { number, stale_through: Version::NONE, fence: Version::NONE };
        links.into_iter().for_each(|link| lists.add(link, partition));
    }
    let (moment, generation, horizon) = (turn.moment(), turn.cluster.handoffs[node].window.generation(), turn.horizon());
    for (link, list) in lists.iter() {
        turn.cluster.handoffs[node].window.occupy();
        let mut rest = list;
        let numbers = std::iter::from_fn(|| Some(frame::read_partition(&mut rest, horizon).ok()??.number));
        let purpose = Purpose::Purged(node, generation, numbers.collect());
        turn.cluster.send(Request::with_value(link, Kind::Purged, Value::Bytes(list), purpose), moment, |_| {});
    }
}

/// Releases a slice of the items that this node does not own, in partitions that were sent whole.
pub(in crate::cluster) fn unowned_slice(turn: &mut Turn<'_>) {
    if turn.cluster.handoffs.purges.unowned.is_empty() {
        return;
    }
    if turn.at < turn.cluster.handoffs.purges.kept_until && !turn.is_planted(Mistake::DroppedAtOnce) {
        return;
    }
    if !may_drop(turn) {
        // Leases are asked for while something waits for them.
        turn.cluster.active_now(turn.at);
        return;
    }
    let (view, buckets) = (turn.cluster.view.clone(), turn.buckets());
    let purges = &mut turn.cluster.handoffs.purges;
    let (unowned, has_leftovers) = (std::mem::take(&mut purges.unowned), purges.has_leftovers);
    let mut cursor = Some(purges.unowned_cursor.unwrap_or_default());
    for _ in 0..PURGE_LINES / WALK_BUDGET {
        let Some(from) = cursor else { break };
        let mut keys: Vec<Box<[u8]>> = Vec::new();
        cursor = turn.engine.walk_copies(from, turn.now, WALK_BUDGET, &mut |replica: Replica<'_>| {
            let bucket = bucket_of(replica.key.hash, buckets);
            if unowned.contains(partition_of(bucket, buckets)) && (has_leftovers || !view.keeps(view.me, bucket)) {
                keys.push(replica.key.bytes.into());
            }
        });
        keys.iter().for_each(|key| release_unowned(turn, key));
    }
    let purges = &mut turn.cluster.handoffs.purges;
    purges.unowned_cursor = cursor;
    purges.unowned_left.insert_all(&purges.unowned);
    match cursor {
        Some(_) => purges.unowned.insert_all(&unowned),
        None => purges.unowned = std::mem::take(&mut purges.unowned_left),
    }
    // Items that arrive from now on stay: other nodes may send them because this node is about to own them.
    purges.has_leftovers &= cursor.is_some();
}

/// Purges a slice of what other nodes have announced as old.
pub(in crate::cluster) fn purge_slice(turn: &mut Turn<'_>) {
    let purges = &mut turn.cluster.handoffs.purges;
    if purges.cursor.is_none() {
        if purges.queued.waiting.is_empty() {
            return;
        }
        purges.current = std::mem::take(&mut purges.queued);
        purges.cursor = Some(Cursor::default());
    }
    let precious = turn.engine.precious();
    let mut budget = PURGE_LINES / WALK_BUDGET;
    while let Some(cursor) = turn.cluster.handoffs.purges.cursor.filter(|_| budget > 0) {
        budget -= 1;
        let (buckets, current) = (turn.buckets(), &turn.cluster.handoffs.purges.current);
        let mut keys: Vec<(Box<[u8]>, Version)> = Vec::new();
        let next = turn.engine.walk_copies(cursor, turn.now, WALK_BUDGET, &mut |replica: Replica<'_>| {
            let is_evictable = precious.may_evict(&replica) || planted!(turn.cluster.options, KeptPurged);
            if let Some(through) = current.stale_through(&turn.cluster.view, bucket_of(replica.key.hash, buckets), is_evictable)
                && replica.version <= through
                && !replica.tombstone
            {
                keys.push((replica.key.bytes.into(), through));
            }
        });
        for (key, through) in keys {
            let key = Key::new(&key);
            conflicts::on_removal(turn, &key);
            if turn.engine.invalidate_through(&key, through, turn.now) {
                turn.cluster.watermark.reset();
                turn.cluster.handoffs.purges.purged += 1;
                turn.cluster.handoffs.purges.current.purged.insert(partition_of_hash(key.hash, buckets));
            }
        }
        turn.cluster.handoffs.purges.cursor = next;
    }
    if turn.cluster.handoffs.purges.cursor.is_none() {
        let current = std::mem::take(&mut turn.cluster.handoffs.purges.current);
        current.purged.iter().for_each(|&partition| turn.cluster.handoffs.purges.emptied.insert(partition));
        for &node in turn.cluster.links.everyone().iter() {
            turn.cluster.handoffs[node].purged.extend(&current.purged);
        }
        for from in current.waiting {
            let mut response = Buffer::default();
            let version = turn.engine.clock();
            frame::write(&mut response, (Kind::Done, 0, 0, from.id), turn.stamp(), Value::EMPTY, |meta| {
                frame::write_version(version, meta);
            });
            sync_acks::send_after_sync(turn, from, response);
        }
    }
}
