//! Dirty partitions, sent whole: where hints were too many, a node has lost its memory, or a change of the ring gives it something.
//!
//! ```text
//!   BEGIN: partitions, and up to which version its items may be stale there  -->  it purges those, then confirms
//!   walk over the index: items of them that the node lacks  -->  PUTS, up to 64 small ones in each  |  a long one alone
//!                        items in use: kept by their hashes  -->  sent last, so that nothing drives them out there
//!   all have arrived: the partitions are clean, but for those of which something has not; these are sent again, and no others
//! ```
//!
//! The tail that follows a restart from disk goes with the same walk.
//!
//! A node that is away is waited for: while it keeps its memory the walk goes on where it stood. What is marked dirty meanwhile stays so: only
//! the versions up to which the transfer began are cleaned at its end.
//!
//! Lives here: one transfer from its announcement to its end. Not here: marks (`hints`), which items a change gives (`filling`), what the
//! receiver does (`purge`).

use std::collections::{BTreeMap, BTreeSet};

use super::filling::Walked;
use super::hints::{ALL, GAINED, PURGED, Tail};
use super::partitions::{PartitionLists, links_of};
use super::purge::WALK_BUDGET;
use super::refusals::Obstacle;
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::mistakes::planted;
use crate::cluster::replication::send::{self, Destination};
use crate::cluster::state::requests::{Purpose, Request, SentCopies};
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Mistake, Turn};
use crate::command::{Replica, Value};
use crate::engine::{FenceId, FenceScope, Walk};
use crate::key::{Key, PARTITIONS_COUNT, bucket_of, first_hash_of, partition_of};
use crate::peer::frame::{self, Along, BeginFlags, Copies, Kind};
use crate::version::Version;

/// Dirty partitions on their way.
#[derive(Debug)]
pub(super) struct Transfer {
    /// By partition: 0 for one that is not sent, else 1 + the version up to which it was dirty when this began.
    marks: Box<[Version]>,
    /// Versions that are sent of all partitions.
    tail: Tail,
    /// The fences of the dirty partitions at the beginning, where there were any.
    fences: BTreeMap<u32, Version>,
    /// Announcements that were not confirmed yet.
    announced: u32,
    /// Where the walk stands; `None` at its end.
    walk: Option<Walk>,
    /// Items in use, which come last: see `Engine::key_with_hash`.
    hot: Vec<u64>,
    /// Partitions of which an item did not arrive: they stay dirty.
    failed: BTreeSet<u32>,
    /// There was no memory for some of them.
    is_refused: bool,
    /// One that must arrive was refused: see `refusals`.
    is_held: bool,
}

impl Transfer {
    /// An announcement was confirmed, or refused: then nothing may follow it.
    pub(super) fn confirmed(&mut self, cleared: bool) {
        self.announced = self.announced.saturating_sub(1);
        if !cleared {
            (self.walk, self.hot, self.tail) = (None, Vec::new(), Tail::NONE);
            let sent = (0..PARTITIONS_COUNT).zip(&self.marks).filter(|(_, mark)| mark.is_some());
            self.failed = sent.map(|(partition, _)| partition).collect();
        }
    }

    /// Some items did not arrive.
    pub(super) fn fail(&mut self, partitions: impl Iterator<Item = u32>, is_refused: bool) {
        self.failed.extend(partitions);
        self.is_refused |= is_refused;
    }

    fn mark(&self, partition: u32) -> Option<Version> {
        self.marks.get(partition as usize).filter(|mark| mark.is_some()).map(|mark| mark.previous())
    }

    fn partitions(&self) -> impl Iterator<Item = (u32, Version)> + '_ {
        (0..PARTITIONS_COUNT).filter_map(|partition| Some((partition, self.mark(partition)?)))
    }
}

/// Sends dirty partitions, a slice at a time.
pub(super) fn send(turn: &mut Turn<'_>, node: PeerId) {
    if turn.cluster.handoffs[node].transfer.is_none() && !begin(turn, node) {
        return;
    }
    loop {
        let handoff = &turn.cluster.handoffs[node];
        let Some(transfer) = &handoff.transfer else { return };
        if transfer.announced > 0 {
            return;
        }
        if transfer.walk.is_none() && transfer.hot.is_empty() {
            return end(turn, node);
        }
        if !handoff.window.has_room() || !is_there(turn, node) || !turn.cluster.handoffs.pace.take_step(false) {
            return;
        }
        step(turn, node);
    }
}

fn is_there(turn: &mut Turn<'_>, node: PeerId) -> bool {
    turn.reach(node, turn.own_hash()).link().is_some()
}

/// Announces the partitions that the node must clear first. False if there is nothing to do, or the node is away.
fn begin(turn: &mut Turn<'_>, node: PeerId) -> bool {
    let handoff = &turn.cluster.handoffs[node];
    let is_idle =
        !turn.cluster.hints.target(node).needs_transfer() || !handoff.window.is_empty() || handoff.refusals.is_paused(turn.at);
    if is_idle || !is_there(turn, node) || waits_for_view(turn, node) || !turn.cluster.handoffs.pace.take_step(true) {
        return false;
    }
    turn.cluster.hints.begin_transfer(node);
    let target = turn.cluster.hints.target(node);
    let tail = target.tail();
    let mark = |partition| target.dirty_version(partition).map_or(Version::NONE, Version::next);
    let marks: Box<[Version]> = (0..PARTITIONS_COUNT).map(mark).collect();
    // With nothing evicted, all that is newer than what the node has is still here, and follows.
    let keeps_all = turn.has_all_for(node);
    let (mut lists, mut precious_lists, mut fences) = (PartitionLists::default(), PartitionLists::default(), BTreeMap::new());
    let dirty = (0..PARTITIONS_COUNT).zip(&marks).filter(|(_, mark)| mark.is_some());
    for (number, version) in dirty.map(|(number, mark)| (number, mark.previous())) {
        let fence = turn.engine.partition_fence(number);
        if fence.is_some() {
            fences.insert(number, fence);
        }
        let fence = if turn.is_planted(Mistake::FencesUnsent) { Version::NONE } else { fence };
        // A node that has lost its memory has lost its fences, too: what lies below may have come back to it meanwhile.
        let stale_through = match version {
            GAINED | PURGED => Version::NONE,
            ALL => fence,
            _ if keeps_all => fence,
            version => version.previous().max(fence),
        };
        // A node that gains a partition also gets its fence for deletes.
        let is_new = turn.cluster.handoffs[node].is_filling() && fence.is_some();
        if stale_through.is_some() || is_new {
            let partition = frame::Partition { number, stale_through, fence };
            links_of(turn, node, number).into_iter().for_each(|link| lists.add(link, partition));
            if let Some(partition) = for_precious(turn, partition) {
                links_of(turn, node, number).into_iter().for_each(|link| precious_lists.add(link, partition));
            }
        }
    }
    let announced = announce(turn, node, &lists, BeginFlags::CACHE.when(turn.engine.has_precious()))
        + announce(turn, node, &precious_lists, BeginFlags::NONE)
        + announce_outdated(turn, node);
    let (walk, hot, failed) = (Some(Walk::default()), Vec::new(), BTreeSet::new());
    let transfer = Transfer { marks, tail, fences, announced, walk, hot, failed, is_refused: false, is_held: false };
    estimate(turn, node, &transfer);
    turn.cluster.handoffs[node].transfer = Some(transfer);
    true
}

/// The part of an announcement that holds for keys that may not be evicted: only their own lost tombstones make them stale.
fn for_precious(turn: &Turn<'_>, of_cache: frame::Partition) -> Option<frame::Partition> {
    let number = of_cache.number;
    let fence = of_cache.fence.min(turn.engine.fence_at(FenceId { partition: number, scope: FenceScope::All }));
    let stale_through = of_cache.stale_through.min(turn.engine.unsettled_fence(number));
    (turn.engine.has_precious() && fence.is_some()).then_some(frame::Partition { number, stale_through, fence })
}

/// Sends lists of partitions to be purged. Returns the number of frames.
fn announce(turn: &mut Turn<'_>, node: PeerId, lists: &PartitionLists, flags: BeginFlags) -> u32 {
    let (moment, generation) = (turn.moment(), turn.cluster.handoffs[node].window.generation());
    for (link, list) in lists.iter() {
        let request = Request::with_value(link, Kind::Begin, Value::Bytes(list), Purpose::Begin(node, generation));
        turn.cluster.send(request.with_flags(flags.bits()), moment, |_| {});
    }
    lists.iter().count() as u32
}

/// Tells a node that has restored an old state to purge the items of which this core has the truth.
fn announce_outdated(turn: &mut Turn<'_>, node: PeerId) -> u32 {
    let (stale_through, mut lists) = (turn.cluster.handoffs[node].outdated_through, PartitionLists::default());
    if stale_through.is_none() {
        return 0;
    }
    for number in 0..PARTITIONS_COUNT {
        if turn.has_partition(number) {
            let partition = frame::Partition { number, stale_through, fence: Version::NONE };
            links_of(turn, node, number).into_iter().for_each(|link| lists.add(link, partition));
        }
    }
    announce(turn, node, &lists, BeginFlags::SHARED)
}

/// Whether a node lacks only what a change of the ring gives to it, and has not heard of that change. It would take its sender for one that does
/// not know who else owns what it brings, and bring all of that to them.
fn waits_for_view(turn: &mut Turn<'_>, node: PeerId) -> bool {
    let Cluster { hints, progress, links, view, handoffs, .. } = &*turn.cluster;
    // A node that starts from its disk may have been removed meanwhile, and must hear of that before it refills another one.
    let is_urgent =
        || hints.target(node).lacks_partitions() && (!handoffs.is_restored || hints.target(node).has_dirty_writes());
    // The others may not know this node, and report nothing to it.
    let waits = !view.owns_nothing() && !progress.has_node_settled(links, node) && !is_urgent();
    if waits {
        // It is asked while something waits for it.
        turn.cluster.active_now(turn.at);
    }
    waits
}

/// Estimates how much there is to be sent, by one bucket of some partitions.
fn estimate(turn: &mut Turn<'_>, node: PeerId, transfer: &Transfer) {
    if !turn.cluster.handoffs[node].figures.is_running() {
        turn.cluster.handoffs[node].figures.begin(turn.at);
    }
    let (cluster, buckets) = (&*turn.cluster, turn.buckets());
    let (mut own, mut looked, mut given) = (0, 0, 0);
    for (partition, mark) in transfer.partitions() {
        let bucket = cluster.view.ring.buckets_of(partition).start.min(buckets - 1);
        let hash = first_hash_of(bucket, buckets);
        if turn.routes.core_of(hash) != turn.core {
            continue;
        }
        own += 1;
        if looked < SAMPLES_MAX {
            looked += 1;
            given += u64::from(is_from_here(cluster, node, (hash, bucket), mark));
        }
    }
    let all = turn.engine.statistics();
    let part = |count: u64| if looked == 0 { 0 } else { (u128::from(count) * u128::from(given) / u128::from(looked)) as u64 };
    let figures = &mut turn.cluster.handoffs[node].figures;
    figures.partitions = figures.partitions.max(own);
    (figures.items, figures.bytes) = (figures.items.max(part(all.items_count)), figures.bytes.max(part(all.item_bytes)));
}

/// Small copies on their way into frames, and the keys of long and cold ones, which go alone.
#[derive(Default)]
struct Shipment {
    frames: Vec<Parcel>,
    long: Vec<(LinkId, Box<[u8]>, Label)>,
    /// The keys of the small ones, while this core has unsaved writes: those need a copy with a mark in front.
    small: Option<Vec<(LinkId, Box<[u8]>)>>,
}

/// The small copies of one frame.
struct Parcel {
    link: LinkId,
    copies: Copies,
    /// See `SentCopies`.
    partitions: Vec<u32>,
    precious: u64,
    bytes: u64,
}

/// The facts that go with an item.
#[derive(Clone, Copy)]
struct Label {
    partition: u32,
    uses: u8,
    /// It passes the receiver's fences.
    exempt: bool,
    /// It may not be evicted.
    is_precious: bool,
}

impl Shipment {
    fn add(&mut self, link: LinkId, replica: &Replica<'_>, label: Label) {
        let Label { partition, uses, exempt, is_precious } = label;
        match replica.value {
            // `send` withholds the losers of conflicts from older releases.
            Value::Bytes(value) if frame::is_small(replica) && !crate::key::losers::is_key(replica.key.bytes) => {
                let open = self.frames.iter().rposition(|parcel| parcel.link == link && parcel.copies.has_room(replica));
                let open = open.unwrap_or_else(|| {
                    self.frames.push(Parcel { link, copies: Copies::default(), partitions: Vec::new(), precious: 0, bytes: 0 });
                    self.frames.len() - 1
                });
                let Parcel { copies, partitions, precious, bytes, .. } = &mut self.frames[open];
                *precious |= u64::from(is_precious) << partitions.len();
                copies.push(replica, Along { exempt, ..Along::default() }, uses);
                partitions.push(partition);
                self.small.iter_mut().for_each(|small| small.push((link, replica.key.bytes.into())));
                *bytes += (replica.key.bytes.len() + value.len()) as u64;
            }
            _ => self.long.push((link, replica.key.bytes.into(), label)),
        }
    }

    fn send(self, turn: &mut Turn<'_>, node: PeerId) {
        let moment = turn.moment();
        let generation = turn.cluster.handoffs[node].window.generation();
        for (link, key) in self.small.into_iter().flatten() {
            if turn.engine.is_unsaved(&key) {
                send::send(turn, &Key::new(&key), Destination::new(node, link, Along::default()), |_| Purpose::Repair);
            }
        }
        for Parcel { link, copies, partitions, precious, bytes } in self.frames {
            let count = partitions.len() as u32;
            let purpose = Purpose::Stream(SentCopies { node, generation, partitions: partitions.into(), precious, bytes });
            let request = Request::with_value(link, Kind::Puts, Value::Bytes(copies.bytes()), purpose);
            turn.cluster.send(request.replayed(), moment, |_| {});
            turn.cluster.handoffs[node].window.spend(count);
            turn.cluster.figures.streamed += u64::from(count);
        }
        for (link, key, Label { partition, uses, exempt, is_precious }) in self.long {
            let key = Key::new(&key);
            let Some(replica) = turn.engine.header_of(&key, turn.now) else { continue };
            if matches!(replica.value, Value::Dropped { .. }) && planted!(turn.cluster.options, ColdItemsSkipped) {
                continue;
            }
            let bytes = (key.bytes.len() + replica.value.len()) as u64;
            let (partitions, precious) = ([partition].into(), u64::from(is_precious));
            let purpose = |_| Purpose::Stream(SentCopies { node, generation, partitions, precious, bytes });
            let along = Along { exempt, ..Along::default() };
            // The item of a cache is evicted if its read fails.
            if send::send(turn, &key, Destination::new(node, link, along).replayed(uses), purpose).is_some() {
                turn.cluster.handoffs[node].window.spend(1);
                turn.cluster.figures.streamed += 1;
            }
        }
    }
}

/// One step: of the walk, or behind it, of the items in use.
fn step(turn: &mut Turn<'_>, node: PeerId) {
    let Some(mut transfer) = turn.cluster.handoffs[node].transfer.take() else { return };
    let mut shipment = Shipment { small: turn.engine.is_saving().then(Vec::new), ..Shipment::default() };
    match transfer.walk.take() {
        Some(walk) => transfer.walk = walk_on(turn, node, walk, &mut transfer, &mut shipment),
        None => send_hot(turn, node, &mut transfer, &mut shipment),
    }
    turn.cluster.handoffs[node].transfer = Some(transfer);
    shipment.send(turn, node);
}

/// One step of the walk: takes the items of these partitions that the node lacks.
fn walk_on(
    turn: &mut Turn<'_>,
    node: PeerId,
    mut walk: Walk,
    transfer: &mut Transfer,
    shipment: &mut Shipment,
) -> Option<Walk> {
    let (buckets, at) = (turn.buckets(), turn.at);
    let hot_max = turn.cluster.options.handoff_bytes_max / HOT_PART / size_of::<u64>();
    let (cluster, precious) = (&mut *turn.cluster, turn.engine.precious());
    let (is_removed, settled) = (cluster.handoffs.is_removed, cluster.handoffs.settled);
    let is_over = turn.engine.walk_used(&mut walk, turn.now, WALK_BUDGET, &mut |replica, used| {
        let (hash, bucket) = (replica.key.hash, bucket_of(replica.key.hash, buckets));
        let partition = partition_of(bucket, buckets);
        // Items written since a change reach the new owners without this walk.
        let mark = transfer.mark(partition).filter(|&mark| !used.was_visited || mark != GAINED);
        let is_dirty = mark.is_some_and(|mark| is_from_here(cluster, node, (hash, bucket), mark));
        let is_sent = is_dirty || (transfer.tail.contains(replica.version) && cluster.view.keeps(node, bucket));
        // A removed node brings only its writes: the owners may have deleted older items since. But they purge those below a fence.
        let is_write =
            || mark.is_some_and(|mark| mark > ALL && (replica.version > settled || transfer.fences.contains_key(&partition)));
        if !is_sent || (is_removed && !is_write()) {
            return;
        }
        let exempt = is_dirty || replica.version > transfer.tail.lost_above;
        if exempt && used.count > 0 && transfer.hot.len() < hot_max {
            return transfer.hot.push(used.hash);
        }
        let label = Label { partition, uses: used.count, exempt, is_precious: precious.contains(replica.key.bytes) };
        match cluster.links.reach(node, hash, buckets, at) {
            Reach::There(link) => shipment.add(link, &replica, label),
            Reach::Away | Reach::Unknown => _ = transfer.failed.insert(partition),
        }
    });
    (!is_over).then_some(walk)
}

/// Takes some of the items in use. One that has gone meanwhile has left a tombstone or a fence, which went its own way.
fn send_hot(turn: &mut Turn<'_>, node: PeerId, transfer: &mut Transfer, shipment: &mut Shipment) {
    let (buckets, at, now) = (turn.buckets(), turn.at, turn.now);
    let rest = transfer.hot.len().saturating_sub(frame::COPIES_COUNT_MAX);
    let mut bytes = Vec::new();
    for hash in transfer.hot.split_off(rest) {
        bytes.clear();
        if !turn.engine.key_with_hash(hash, &mut bytes) {
            continue;
        }
        let key = Key::new(&bytes);
        let (uses, partition) = (turn.engine.uses(&key), turn.partition_of(key.hash));
        let label = Label { partition, uses, exempt: true, is_precious: turn.engine.is_precious(&key) };
        let Some(replica) = turn.engine.header_of(&key, now) else { continue };
        match turn.cluster.links.reach(node, key.hash, buckets, at) {
            Reach::There(link) => shipment.add(link, &replica, label),
            Reach::Away | Reach::Unknown => _ = transfer.failed.insert(partition),
        }
    }
}

/// Whether this core sends a node what it has of a bucket that is marked so. Of a change, it sends its share. An owner that has lost something
/// gets it from everybody that has it; who owns it next, from the first owner that is there and lacks nothing itself.
fn is_from_here(cluster: &Cluster, node: PeerId, (hash, bucket): (u64, u32), mark: Version) -> bool {
    let view = &*cluster.view;
    if mark == GAINED
        && !cluster.options.has(Mistake::AllSent)
        && let Some(filling) = &cluster.handoffs[node].filling
    {
        return filling.gives(view, node, bucket)
            && filling.is_source((view, &cluster.links, &cluster.hints), node, (hash, bucket));
    }
    if view.owns(node, bucket) {
        return true;
    }
    let lacks_nothing = |owner: PeerId| {
        !cluster.links.is_away(owner, hash, view.ring.buckets()) && !cluster.hints.target(owner).lacks_written()
    };
    let owners = view.ring.owners_of(bucket);
    let mut owners = owners.iter().map(|&index| view.peer(index));
    let source = owners.find(|&owner| owner == view.me || (owner != node && lacks_nothing(owner)));
    source.is_none_or(|source| source == view.me) && view.is_pending(node, bucket)
}

/// A node has purged old items of a partition, and lacks what was purged. It is not told to purge again: others may have sent by then
/// what an announcement of ours takes for old, and the two would go on for ever.
pub(in crate::cluster) fn send_again(turn: &mut Turn<'_>, node: PeerId, partition: u32) {
    let transfer = turn.cluster.handoffs[node].transfer.as_mut().filter(|transfer| transfer.announced == 0);
    let mark = transfer.and_then(|transfer| transfer.marks.get_mut(partition as usize));
    match mark.map(std::mem::take).filter(|mark| mark.is_some()) {
        // It may have purged what this transfer has sent already.
        Some(mark) => turn.cluster.hints.lower(node, partition, mark.previous(), PURGED),
        None => turn.cluster.hints.mark(node, partition, PURGED),
    }
}

/// Something has come that was not here. If it was purged, other owners may have been sent this partition without it, because they had purged
/// theirs, too: they are sent what is here again. Not where memory is full: what comes drives something else out there, which would come back.
pub(in crate::cluster) fn on_refilled(turn: &mut Turn<'_>, from: Option<PeerId>, hash: u64) {
    let partition = turn.partition_of(hash);
    if !turn.cluster.handoffs.purges.has_emptied(partition) || turn.engine.evicted_count() > 0 {
        return;
    }
    let (bucket, me) = (turn.bucket_of(hash), turn.me());
    for owner in turn.owners(bucket).iter().copied().filter(|&owner| owner != me && Some(owner) != from) {
        send_again(turn, owner, partition);
    }
}

/// A node has refused an item that must reach it. `is_lasting`: waiting does not help.
pub(super) fn on_refused(turn: &mut Turn<'_>, node: PeerId, obstacle: Obstacle, is_lasting: bool) {
    let handoff = &mut turn.cluster.handoffs[node];
    handoff.refusals.note(obstacle, is_lasting);
    handoff.transfer.iter_mut().for_each(|transfer| transfer.is_held = true);
}

/// The walk is over: when everything has arrived, the partitions are clean, but for what was marked meanwhile or has not arrived.
fn end(turn: &mut Turn<'_>, node: PeerId) {
    if !turn.cluster.handoffs[node].window.is_empty() || !turn.cluster.handoffs.pace.take_step(true) {
        return;
    }
    let Some(transfer) = turn.cluster.handoffs[node].transfer.take() else { return };
    let (is_complete, at) = (transfer.failed.is_empty(), turn.at);
    let is_held = transfer.is_held && !is_complete && !planted!(turn.cluster.options, RefusalsForgotten);
    let handoff = &mut turn.cluster.handoffs[node];
    handoff.refusals.on_walked(is_held, at);
    let filling = handoff.filling.as_mut().filter(|_| !is_held);
    let walked = filling.map_or(Walked::Part, |filling| filling.on_walked(is_complete, transfer.is_refused, at));
    let mut sent = Vec::new();
    for (partition, version) in transfer.partitions() {
        // Items of a cache that a change gives, and there is no memory for, are not sent for ever.
        let is_sent = !transfer.failed.contains(&partition) || (version == GAINED && walked != Walked::Part);
        // Items that expired during the transfer, and left only a fence, are announced next.
        let fence = transfer.fences.get(&partition).copied().unwrap_or_default();
        let has_more =
            turn.cluster.hints.target(node).has_degraded(partition) && !planted!(turn.cluster.options, LateMarksCleaned);
        if is_sent && !has_more && turn.engine.partition_fence(partition) == fence {
            turn.cluster.hints.clean(node, partition, version);
            sent.push(partition);
        }
    }
    if walked == Walked::Again {
        turn.cluster.hints.mark_all(node, GAINED);
    }
    if transfer.tail != Tail::NONE {
        turn.cluster.handoffs[node].outdated_through = Version::NONE;
        if is_complete {
            turn.cluster.hints.end_tail(node);
            sent = (0..PARTITIONS_COUNT).collect();
        }
    }
    if !turn.cluster.hints.target(node).needs_transfer() {
        turn.cluster.handoffs[node].figures.end(at);
    }
    // Partitions with hints too: their items were kept while the partition was dirty. Restart the scan to include them.
    turn.cluster.handoffs.purges.look_for_unowned(sent.into_iter());
}

/// Buckets that an estimate looks at: about 100 us.
const SAMPLES_MAX: u64 = 512;
/// Items in use that come last: as many as this part of the memory for other nodes has room for.
const HOT_PART: usize = 8;
