//! Anti-entropy: checks in the background that all owners of an item have the same version, and repairs differences.
//!
//! ```text
//!   nothing was ever evicted:  one scan: a digest per other owner and partition  --DIGESTS-->  its own scan, up to the same version
//!                              partitions that differ: both list their keys      <--DIFFER--
//!   after an eviction:         only the lists, for some partitions at a time:
//!
//!   | key, version | ..  --VERSIONS-->  older there: a bug, which is counted     absent there: restored, if neither node evicts
//!                        <--DIFFER--    the items that the other node lacks go to it as hints
//! ```
//!
//! Correctness does not depend on this: hints, dirty partitions and reads keep the owners in agreement, and anti-entropy verifies
//! that. `repair_stale_found` counts the stale replicas that it finds; any is a bug. If memory is short, owners legitimately hold
//! different items. Such differences are left to `uses`, except in `keep` databases, which never evict.
//!
//! Anti-entropy runs while the ring is at rest, and takes at most 1 % of a core's time. It skips items that were written recently
//! or expire soon, so that two owners that agree look equal.
//!
//! Lives here: rounds, scans, comparisons. Not here: the wire format of lists (`peer::frame`), the delivery of missing items
//! (`handoff`).
//! After Cassandra's repair and Riak's active anti-entropy, without their trees: a full cache differs everywhere.

use std::collections::{BTreeMap, BTreeSet};

use crate::buffer::Buffer;
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::reply::reject::refuse;
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Mistake, PeerRequest, Turn};
use crate::command::{Replica, Value};
use crate::engine::Cursor;
use crate::key::{PARTITIONS_COUNT, bucket_of, first_hash_of, partition_of};
use crate::limits;
use crate::peer::frame::{self, Digest, Frame, FrameError, Kind, VersionsFlags};
use crate::time::{Monotonic, Seconds, Timestamp};
use crate::version::Version;

/// The anti-entropy state of one core.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Repair {
    /// `Some` while no node is known to lack an item.
    rest: Option<Rest>,
    /// The start of the next round.
    next_at: Monotonic,
    /// The first partition of the next slice, if this core has evicted items.
    slice: u32,
    walk: Option<Walk>,
    /// Digests of other nodes that await a response.
    requests: Vec<DigestRequest>,
    /// For each node, the partitions whose keys and versions must be sent to it.
    listing: BTreeMap<PeerId, BTreeSet<u32>>,
    /// Lists in flight.
    in_flight: u32,
}

/// Readings of this core's version clock while the ring is at rest.
///
/// The wall clock cannot tell which writes are in flight, because a coordinator's clock may be behind. But leases carry a reading
/// to all coordinators long before it is one margin (`MARGIN_MS`) old, and their later versions lie above it.
#[derive(Debug)]
struct Rest {
    read_at: Monotonic,
    reading: Version,
    /// The last reading that is a margin old: all writes up to it have arrived.
    arrived: Option<Version>,
}

impl Rest {
    fn arrived(&mut self, clock: Version, at: Monotonic, margin_ms: u64) -> Option<Version> {
        if at >= self.read_at + margin_ms {
            *self = Self { read_at: at, reading: clock, arrived: Some(self.reading) };
        }
        self.arrived
    }
}

/// Digests of another node.
#[derive(Debug)]
struct DigestRequest {
    from: PeerRequest,
    node: PeerId,
    through: Version,
    digests: Vec<(u32, Digest)>,
}

/// One scan over all items of this core.
#[derive(Debug)]
struct Walk {
    cursor: Cursor,
    aim: Aim,
    /// Versions up to this one count.
    through: Version,
}

#[derive(Debug)]
enum Aim {
    /// Computes digests of all partitions, to send to these nodes.
    Ask(BTreeMap<PeerId, Digests>),
    /// Computes digests for the nodes that have sent theirs, each up to that node's version limit.
    Answer(Vec<DigestRequest>, BTreeMap<PeerId, (Version, Digests)>),
    /// Lists the keys and versions of these partitions for each node.
    List(BTreeMap<PeerId, BTreeSet<u32>>),
}

/// Digests, indexed by partition.
type Digests = Box<[Digest]>;

fn no_digests() -> Digests {
    vec![Digest::default(); PARTITIONS_COUNT as usize].into()
}

impl Repair {
    /// Counts a list as answered or lost.
    pub(in crate::cluster) fn answered(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }
}

/// Continues the comparison by one slice per tick.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    let every_ms = turn.cluster.options.repair_ms;
    if every_ms == 0 {
        return refuse_all(turn);
    }
    if turn.cluster.repair.next_at == Monotonic::LONG_AGO {
        // Nodes that have just started do not contact each other until a client needs it.
        turn.cluster.repair.next_at = turn.at + every_ms / 12;
    }
    let (at, is_due) = (turn.at, turn.at >= turn.cluster.repair.next_at);
    if !is_at_rest(turn) {
        let repair = &mut turn.cluster.repair;
        if repair.rest.take().is_some() {
            // After a disturbance everything is compared again, but not too often.
            repair.next_at = repair.next_at.min(at + every_ms / 12);
            repair.walk = None;
            repair.listing.clear();
        }
        refuse_all(turn);
        let Cluster { links, hints, view, .. } = &*turn.cluster;
        let may_rest = view.target.is_none() && links.others().all(|node| hints.is_clean(node) && !links.is_lost(node));
        if is_due && may_rest {
            // Only leases can show whether the ring is at rest.
            turn.cluster.active_now(at);
        }
        return;
    }
    let (repair, clock) = (&mut turn.cluster.repair, turn.engine.clock());
    let rest = repair.rest.get_or_insert(Rest { read_at: at, reading: clock, arrived: None });
    let arrived = rest.arrived(clock, at, MARGIN_MS.min(every_ms));
    if repair.walk.is_some() || !repair.requests.is_empty() || !repair.listing.is_empty() || is_due {
        turn.cluster.active_now(at);
        if arrived.is_some_and(|through| turn.cluster.repair.walk.is_some() || begin(turn, through)) {
            walk(turn);
        }
    }
}

/// Whether the ring is at rest: no node has hints for another, all nodes are up, and the ring is not changing.
fn is_at_rest(turn: &Turn<'_>) -> bool {
    let Cluster { leases, hints, links, view, .. } = &*turn.cluster;
    let is_clean = links.others().all(|node| hints.is_clean(node));
    view.target.is_none() && is_clean && leases.all_peers_up(turn.at) && leases.missing_count() == 0
}

fn refuse_all(turn: &mut Turn<'_>) {
    for request in std::mem::take(&mut turn.cluster.repair.requests) {
        let mut response = Buffer::default();
        refuse(turn, request.from, &mut response);
        turn.cluster.outbox.put_frame(request.from, response);
    }
}

/// Begins the next scan, over the versions up to `through`. False if there is nothing to do.
fn begin(turn: &mut Turn<'_>, through: Version) -> bool {
    let (every_ms, me) = (turn.cluster.options.repair_ms, turn.me());
    let Cluster { repair, links, view, figures, .. } = &mut *turn.cluster;
    let aim = if !repair.requests.is_empty() {
        let requests = std::mem::take(&mut repair.requests);
        let digests = requests.iter().map(|request| (request.node, (request.through, no_digests()))).collect();
        Aim::Answer(requests, digests)
    } else if !repair.listing.is_empty() {
        Aim::List(std::mem::take(&mut repair.listing))
    } else if turn.at >= repair.next_at {
        figures.repair_rounds += 1;
        // Of each two owners, only one sends the request.
        let hash_of = |node| view.node(node).map_or(0, |node| node.node_hash);
        let peers = links.others().filter(|&node| hash_of(node) > hash_of(me));
        if turn.engine.evicted_count() == 0 {
            repair.next_at = turn.at + every_ms;
            Aim::Ask(peers.map(|node| (node, no_digests())).collect())
        } else {
            repair.next_at = turn.at + every_ms / u64::from(PARTITIONS_COUNT / SLICE_PARTITIONS);
            let slice: BTreeSet<u32> = (repair.slice..repair.slice + SLICE_PARTITIONS).collect();
            repair.slice = (repair.slice + SLICE_PARTITIONS) % PARTITIONS_COUNT;
            Aim::List(peers.map(|node| (node, slice.clone())).collect())
        }
    } else {
        return false;
    };
    repair.walk = Some(Walk { cursor: Cursor::default(), aim, through });
    true
}

/// Continues the scan.
fn walk(turn: &mut Turn<'_>) {
    for _ in 0..STEPS_MAX {
        if turn.cluster.repair.in_flight >= LISTS_MAX {
            return;
        }
        let Some(mut walk) = turn.cluster.repair.walk.take() else { return };
        let mut lists = Lists::default();
        let next = step(turn, &mut walk, &mut lists);
        lists.send(turn, walk.through);
        match next {
            Some(cursor) => turn.cluster.repair.walk = Some(Walk { cursor, ..walk }),
            None => return end(turn, walk),
        }
    }
}

/// Scans some items. Returns the next cursor; `None` at the end.
fn step(turn: &mut Turn<'_>, walk: &mut Walk, lists: &mut Lists) -> Option<Cursor> {
    let (buckets, at, now) = (turn.buckets(), turn.at, turn.now);
    let Cluster { cache, view, links, .. } = &mut *turn.cluster;
    turn.engine.walk_copies(walk.cursor, now, LINES_COUNT, &mut |replica: Replica<'_>| {
        let bucket = bucket_of(replica.key.hash, buckets);
        let owners = view.owners(cache, bucket);
        if !counts(&replica, now) || !owners.contains(&view.me) {
            return;
        }
        let partition = partition_of(bucket, buckets);
        for node in owners.into_iter().filter(|&owner| owner != view.me) {
            match &mut walk.aim {
                Aim::Ask(digests) if replica.version <= walk.through => {
                    if let Some(digests) = digests.get_mut(&node) {
                        digests[partition as usize].add(&replica.key, replica.version);
                    }
                }
                Aim::Answer(_, digests) => {
                    if let Some((through, digests)) = digests.get_mut(&node)
                        && replica.version <= *through
                    {
                        digests[partition as usize].add(&replica.key, replica.version);
                    }
                }
                Aim::List(partitions) if replica.version <= walk.through => {
                    if partitions.get(&node).is_some_and(|partitions| partitions.contains(&partition))
                        && links.takes_key(node, replica.key.bytes)
                        && let Reach::There(link) = links.reach(node, replica.key.hash, buckets, at)
                    {
                        lists.add(node, link, &replica);
                    }
                }
                Aim::Ask(_) | Aim::List(_) => {}
            }
        }
    })
}

/// Whether an item is compared. A tombstone equals an absent key, and an item that expires soon may have expired elsewhere.
fn counts(replica: &Replica<'_>, now: Timestamp) -> bool {
    !replica.tombstone && !replica.expiry.expired(Seconds(now.seconds().0.saturating_add(EXPIRES_SOON_S)))
}

/// Finishes a scan: sends its digests, or answers the digests of other nodes.
fn end(turn: &mut Turn<'_>, walk: Walk) {
    match walk.aim {
        Aim::Ask(digests) => digests.into_iter().for_each(|(node, digests)| send_digests(turn, node, &digests, walk.through)),
        Aim::Answer(requests, digests) => requests.into_iter().for_each(|request| {
            let own = digests.get(&request.node).map(|(_, digests)| digests);
            let differ = |(place, (partition, theirs)): (usize, &(u32, Digest))| {
                own.is_some_and(|own| own[*partition as usize] != *theirs).then_some((place as u32, *partition))
            };
            let differing: Vec<(u32, u32)> = request.digests.iter().enumerate().filter_map(differ).collect();
            turn.cluster.figures.repair_differing += differing.len() as u64;
            let places: Vec<u32> = differing.iter().map(|(place, _)| *place).collect();
            answer(turn, request.from, &places);
            queue_versions(turn, request.node, differing.into_iter().map(|(_, partition)| partition));
        }),
        Aim::List(_) => {}
    }
}

/// Queues partitions whose keys and versions must be sent to a node.
fn queue_versions(turn: &mut Turn<'_>, node: PeerId, partitions: impl Iterator<Item = u32>) {
    let mut partitions = partitions.peekable();
    if partitions.peek().is_some() {
        turn.cluster.repair.listing.entry(node).or_default().extend(partitions);
    }
}

/// Sends the digests of this core's part of the ring to the cores of a node that have it.
fn send_digests(turn: &mut Turn<'_>, node: PeerId, digests: &[Digest], through: Version) {
    let (buckets, mut lists) = (turn.buckets(), Vec::<(LinkId, Vec<u32>, Vec<u8>)>::new());
    for (partition, &digest) in (0..).zip(digests) {
        let bucket = turn.cluster.view.ring.buckets_of(partition).start.min(buckets - 1);
        let hash = first_hash_of(bucket, buckets);
        let Reach::There(link) = turn.reach(node, hash) else { continue };
        if turn.routes.core_of(hash) != turn.core {
            continue;
        }
        let open = lists.iter().rposition(|(other, list, _)| *other == link && list.len() < frame::DIGESTS_COUNT_MAX);
        let open = open.unwrap_or_else(|| {
            lists.push((link, Vec::new(), Vec::new()));
            lists.len() - 1
        });
        lists[open].1.push(partition);
        frame::write_digest(partition, digest, &mut lists[open].2);
    }
    for (link, partitions, list) in lists {
        let (moment, purpose) = (turn.moment(), Purpose::Digests(node, partitions.into()));
        let request = Request::with_value(link, Kind::Digests, Value::Bytes(&list), purpose);
        turn.cluster.send(request, moment, |meta| frame::write_version(through, meta));
    }
}

/// Lists of keys and versions that are being collected for frames.
#[derive(Default)]
struct Lists(Vec<(PeerId, LinkId, Vec<u8>)>);

impl Lists {
    fn add(&mut self, node: PeerId, link: LinkId, replica: &Replica<'_>) {
        let open = self.0.iter().rposition(|(_, other, list)| *other == link && list.len() <= frame::VERSIONS_BYTES_MAX);
        let open = open.unwrap_or_else(|| {
            self.0.push((node, link, Vec::new()));
            self.0.len() - 1
        });
        frame::write_version_of(replica.key.bytes, replica.version, &mut self.0[open].2);
    }

    fn send(self, turn: &mut Turn<'_>, through: Version) {
        let flags = VersionsFlags::KEEPS_ALL.when(turn.engine.evicted_count() == 0).bits();
        for (node, link, list) in self.0 {
            let (moment, purpose) = (turn.moment(), Purpose::Versions(node, list.clone().into()));
            let request = Request::with_value(link, Kind::Versions, Value::Bytes(&list), purpose).with_flags(flags);
            turn.cluster.send(request, moment, |meta| frame::write_version(through, meta));
            turn.cluster.repair.in_flight += 1;
        }
    }
}

/// Accepts the digests of a node. The response follows when this core has computed its own.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn serve_digests(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let mut list = frame.list()?;
    let (through, mut digests) = (frame::read_version(frame.meta, turn.horizon())?, Vec::new());
    while let Some(digest) = frame::read_digest(&mut list)? {
        digests.push(digest);
    }
    match from.node {
        Some(node)
            if turn.cluster.repair.requests.len() < REQUESTS_MAX && is_at_rest(turn) && turn.engine.evicted_count() == 0 =>
        {
            turn.cluster.repair.requests.push(DigestRequest { from, node, through, digests });
        }
        _ => refuse(turn, from, output),
    }
    Ok(())
}

/// Compares a node's keys and versions with the local ones. The node with the older version gets the newer one.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn serve_versions(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let mut list = frame.list()?;
    let (horizon, now) = (turn.horizon(), turn.now);
    let through = frame::read_version(frame.meta, horizon)?;
    let keeps_all = VersionsFlags::KEEPS_ALL.is_in(&frame.head) && turn.engine.evicted_count() == 0;
    let is_purging = turn.cluster.handoffs.is_purging();
    let brings_missing = (keeps_all && !is_purging) || turn.is_planted(Mistake::MissingRepaired);
    let (mut places, is_at_rest) = (Vec::new(), is_at_rest(turn));
    for place in 0.. {
        let Some((key, version)) = frame::read_version_of(&mut list, horizon)? else { break };
        let me = turn.me();
        let Some(node) = from.node.filter(|_| is_at_rest && turn.owns(me, key.hash)) else { continue };
        let fence = turn.engine.fence().max(turn.engine.fence_of(&key).next());
        let here = turn.engine.header_of(&key, now).map(|copy| copy.version);
        match here {
            Some(here) if here > version && here <= through => {
                turn.cluster.figures.repair_stale_found += 1;
                turn.hint(node, &key, here);
            }
            Some(here) if here < version => {
                turn.cluster.figures.repair_stale_found += 1;
                places.push(place);
            }
            None if (brings_missing || (!is_purging && turn.engine.is_kept(key.bytes))) && version >= fence => {
                turn.cluster.figures.repair_restored += 1;
                places.push(place);
            }
            _ => {}
        }
    }
    answer_to(turn, from, &places, output);
    Ok(())
}

pub(super) fn answer_to(turn: &Turn<'_>, from: PeerRequest, places: &[u32], output: &mut Buffer) {
    let list: Vec<u8> = places.iter().flat_map(|place| place.to_le_bytes()).collect();
    frame::write(output, (Kind::Differ, 0, 0, from.id), turn.stamp(), Value::Bytes(&list), |_| {});
}

fn answer(turn: &mut Turn<'_>, from: PeerRequest, places: &[u32]) {
    let mut response = Buffer::default();
    answer_to(turn, from, places, &mut response);
    turn.cluster.outbox.put_frame(from, response);
}

/// Handles a node's list of the partitions whose digests differ.
pub(in crate::cluster) fn on_digests_answer(
    turn: &mut Turn<'_>,
    node: PeerId,
    partitions: &[u32],
    frame: &Frame<'_>,
) -> Result<(), FrameError> {
    let places = frame::differing(frame, partitions.len())?;
    queue_versions(turn, node, places.into_iter().map(|place| partitions[place as usize]));
    Ok(())
}

/// Handles a node's list of the keys for which it lacks the local version: keeps a hint for each.
pub(in crate::cluster) fn on_versions_answer(
    turn: &mut Turn<'_>,
    node: PeerId,
    mut list: &[u8],
    frame: &Frame<'_>,
) -> Result<(), FrameError> {
    turn.cluster.repair.answered();
    let places: BTreeSet<u32> = frame::differing(frame, list.len())?.into_iter().collect();
    let horizon = turn.horizon();
    for place in 0.. {
        let Some((key, version)) = frame::read_version_of(&mut list, horizon)? else { break };
        if places.contains(&place) && turn.cluster.view.has(node) {
            turn.hint(node, &key, version);
        }
    }
    Ok(())
}

/// Partitions that are compared at a time after an eviction. 64 slices cover all of them.
const SLICE_PARTITIONS: u32 = 64;
/// A write is compared once it is this old and the ring has been at rest for this long, in milliseconds.
const MARGIN_MS: u64 = 10_000;
/// Items that expire within this many seconds are skipped. Longer than two clocks may differ.
const EXPIRES_SOON_S: u32 = 2 * (limits::PEER_CLOCK_SKEW_MS_MAX / 1000) as u32;
/// Index lines that one step scans, and steps per tick: about 100 us in 10 ms.
const LINES_COUNT: u32 = 32;
const STEPS_MAX: u32 = 32;
/// Most lists in flight. Each has at most 16 KiB.
const LISTS_MAX: u32 = 8;
/// Most digest frames that await a response.
const REQUESTS_MAX: usize = 64;
