//! Decides whether this core's replica of a key is the newest, and which peers a coordinator must read if it may be stale.
//!
//! ```text
//!   owner, all leases, key not announced as missing, item here or nothing ever lost   -->  no peer
//!   the same for a plain get of a key that was not evicted lately                     -->  no peer
//!   owner, otherwise   -->  one other owner; unless its response is authoritative, all peers that may have a newer version
//!   not an owner       -->  all reachable peers
//!   just after taking over from a lost coordinator   -->  also all present and next owners, whatever their leases say
//! ```
//!
//! Lives here: these rules, and read repair. Not here: the states of the request (`coordinator`), the fetch itself
//! (`replication::fetch`), leases (`leases`).

use arrayvec::ArrayVec;

use super::{cross_core, false_misses};
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::replication::commit;
use crate::cluster::replication::send::{self, Destination};
use crate::cluster::reply::with_plain_key;
use crate::cluster::state::operations::{OperationId, READ_PEERS_MAX, ReadScope};
use crate::cluster::state::requests::Purpose;
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Mistake, Turn};
use crate::command::{Command, Verb};
use crate::engine::direct::{Misses, RingState};
use crate::key::{Key, database_of};
use crate::limits;
use crate::peer::frame::{Along, FoundFlags};
use crate::time::Monotonic;

/// Whether a plain get need not ask other owners: the item is here, or is not worth a request.
pub(super) fn is_local(turn: &mut Turn<'_>, command: &Command<'_>) -> bool {
    has_lost_nothing(turn) || with_plain_key(command, |key| turn.engine.contains(key, turn.now) || takes_miss(turn, key))
}

/// Whether a plain get of an absent key is answered without a peer, although this core has evicted. Owners evict alike, so another
/// one seldom has a key that left this one long ago; and a cache may miss. A write that builds on the value still asks.
#[inline]
pub(super) fn takes_miss(turn: &Turn<'_>, key: &Key<'_>) -> bool {
    turn.cluster.leases.has_all(turn.at)
        && !(turn.cluster.handoffs.has_purged() || turn.engine.key_has_upstream(key) || turn.engine.has_evicted_lately(key))
}

/// Whether a local miss is a miss on every node: this core holds leases from all peers, and has evicted and purged nothing.
#[inline]
pub(super) fn has_lost_nothing(turn: &Turn<'_>) -> bool {
    turn.engine.evicted_count() == 0 && !turn.cluster.handoffs.has_purged() && turn.cluster.leases.has_all(turn.at)
}

/// The conditions of `coordinator::place` for a plain get, as far as they hold for all keys of this core. If any key may have to
/// wait, all reads of other cores hop to this core.
pub(in crate::cluster) fn ring_state(turn: &mut Turn<'_>) -> RingState {
    if turn.engine.take_was_read() {
        turn.cluster.active_now(turn.at);
    }
    let cluster = &*turn.cluster;
    let is_calm = !(turn.is_draining() || cluster.is_changing() || cluster.readers.is_on())
        && cluster.holds.is_empty()
        && cluster.groups.is_empty()
        && cluster.leases.missing_count() == 0;
    RingState {
        view: cluster.view.stamp(),
        lease_end: if is_calm { cluster.leases.all_until() } else { Monotonic::LONG_AGO },
        peers_up_until: cross_core::standing(turn).peers_up_until,
        committed: commit::readable_through(turn),
        misses: match () {
            () if cluster.view.ring.redundancy() == 1 || has_lost_nothing(turn) => Misses::Known,
            () if cluster.handoffs.has_purged() => Misses::Unknown,
            () => Misses::KnownWithoutGhost,
        },
    }
}

/// Whether this core is the first owner of a key, and no other node can have a newer version of it.
pub(in crate::cluster) fn is_known(turn: &mut Turn<'_>, key: &Key<'_>) -> bool {
    is_current(turn, key.hash) && (has_lost_nothing(turn) || turn.engine.contains(key, turn.now))
}

/// Whether this core, which coordinates a group, needs no read from peers for one of its keys.
pub(super) fn is_member_known(turn: &mut Turn<'_>, key: &Key<'_>) -> bool {
    has_newest(turn, key.hash) && (lacks_none(turn, database_of(key.bytes).0) || turn.engine.contains(key, turn.now))
}

/// Whether `is_member_known` holds for all keys with this routing hash in a database, including absent keys.
pub(super) fn are_all_known(turn: &mut Turn<'_>, hash: u64, database: u8) -> bool {
    has_newest(turn, hash) && lacks_none(turn, database)
}

/// Whether no other owner has a key of this database that this core has dropped.
fn lacks_none(turn: &Turn<'_>, database: u8) -> bool {
    let may_be_elsewhere = turn.engine.may_have_evicted(database) && turn.cluster.view.ring.redundancy() > 1;
    !may_be_elsewhere && !turn.cluster.handoffs.has_purged()
}

/// As `is_current`, also for another owner that stands in for the first.
fn has_newest(turn: &mut Turn<'_>, hash: u64) -> bool {
    is_current(turn, hash)
        || (turn.owns(turn.me(), hash)
            && turn.cluster.leases.has_all(turn.at)
            && !(turn.is_missing(hash) || may_be_coordinated_elsewhere(turn, hash) || has_just_taken_over(turn, hash))
            && false_misses::has_witness_for_all(turn, hash))
}

/// Whether this core is the first owner of a routing hash, and the items that it has are the newest.
pub(in crate::cluster) fn is_current(turn: &mut Turn<'_>, hash: u64) -> bool {
    let bucket = turn.bucket_of(hash);
    turn.owners(bucket).first() == Some(&turn.me())
        && turn.cluster.leases.has_all(turn.at)
        && !turn.is_missing(hash)
        && !may_be_coordinated_elsewhere(turn, hash)
}

/// Whether another node coordinated this hash under the previous view, and has not yet reported that it has stopped; or
/// may do so under the next view, which lacks this node.
pub(in crate::cluster) fn may_be_coordinated_elsewhere(turn: &mut Turn<'_>, hash: u64) -> bool {
    let (bucket, buckets) = (turn.bucket_of(hash), turn.buckets());
    let Cluster { progress, links, view, .. } = &*turn.cluster;
    if progress.may_have_left(view, turn.at) {
        return true;
    }
    let Some(former) = progress.former().filter(|_| !turn.is_planted(Mistake::WordNotAwaited)) else { return false };
    let was_there = |&node: &PeerId| node == former.me || !links.is_known_away(node, hash, buckets);
    former.ranking(bucket).find(was_there).is_some_and(|node| node != former.me)
}

/// The peers that must be read; `None` if the reachability of a peer is not known yet.
pub(super) fn choose_peers(
    turn: &mut Turn<'_>,
    op: OperationId,
    command: &Command<'_>,
) -> Option<ArrayVec<(PeerId, LinkId), READ_PEERS_MAX>> {
    let before = std::mem::replace(&mut turn.op(op)?.scope, ReadScope::All);
    if turn.is_planted(Mistake::NoPeerReads) {
        return Some(ArrayVec::new());
    }
    let (hash, buckets, me, at) = (command.key.hash, turn.buckets(), turn.me(), turn.at);
    let i_own = turn.owns(me, hash);
    let is_repeated = turn.op(op)?.repeated_since.is_some();
    let lacks = (is_repeated || command.verb.needs_present()) && !has_lost_nothing(turn);
    let is_get = matches!(command.verb, Verb::Get(get) if get.is_plain()) && !is_repeated;
    let lacks =
        lacks && with_plain_key(command, |key| !(turn.engine.contains(key, turn.now) || (is_get && takes_miss(turn, key))));
    let has_taken_over = has_just_taken_over(turn, hash);
    if i_own && !lacks && !has_taken_over && turn.cluster.leases.has_all(at) && !turn.is_missing(hash) {
        turn.op(op)?.known_until = turn.cluster.leases.all_until();
        return Some(ArrayVec::new());
    }
    let mut known_until = at + limits::PEER_LEASE_MS;
    let bucket = turn.bucket_of(hash);
    let Cluster { cache, view, links: table, leases, operations, .. } = &mut *turn.cluster;
    let owners = view.owners(cache, bucket);
    let mut links = ArrayVec::<(PeerId, LinkId), READ_PEERS_MAX>::new();
    for node in view.ranking_of_all(bucket).filter(|&node| node != me).take(READ_PEERS_MAX) {
        match table.reach(node, hash, buckets, at) {
            Reach::Away => {}
            Reach::Unknown => {
                operations.get(op)?.scope = before;
                return None;
            }
            Reach::There(link) => {
                let may_have_uncommitted = has_taken_over && (owners.contains(&node) || view.is_pending(node, bucket));
                let may_be_stale = may_have_uncommitted || leases.may_be_stale(link, hash, at);
                if may_be_stale || !i_own || (lacks && owners.contains(&node)) {
                    links.push((node, link));
                } else {
                    known_until = known_until.min(leases.until(link));
                }
            }
        }
    }
    operations.get(op)?.known_until = known_until;
    // Ask one other owner first: if it holds all leases, its response is authoritative and no other peer is needed.
    let mut others = owners.iter().filter(|&&owner| owner != me);
    if before == ReadScope::Nobody
        && i_own
        && !has_taken_over
        && links.len() > 1
        && let Some((owner, link)) = others.find_map(|&owner| Some((owner, table.reach(owner, hash, buckets, at).link()?)))
    {
        operations.get(op)?.scope = ReadScope::One;
        links.clear();
        links.push((owner, link));
    }
    Some(links)
}

/// Whether this core coordinates a hash in place of a node whose last writes may have reached only other owners. Overwriting one key of
/// such a write would undo half of a move between two keys, and lose its element.
#[inline]
fn has_just_taken_over(turn: &mut Turn<'_>, hash: u64) -> bool {
    turn.cluster.leases.may_omit_uncommitted(turn.at) && turn.owners(turn.bucket_of(hash)).first() != Some(&turn.me())
}

/// Read repair: sends the local replica to the owners that were read and had an older version. Not needed if the command has just
/// written the key.
pub(in crate::cluster) fn repair(turn: &mut Turn<'_>, id: OperationId, command: &Command<'_>) {
    let Some(op) = turn.op(id) else { return };
    let found = std::mem::take(&mut op.write_state().found);
    if turn.is_planted(Mistake::NotRepaired) {
        return;
    }
    for (node, version) in found {
        if !turn.keeps(node, command.key.hash) {
            continue;
        }
        let Reach::There(link) = turn.reach(node, command.key.hash) else {
            continue;
        };
        with_plain_key(command, |key| {
            if turn.engine.header_of(key, turn.now).is_some_and(|replica| replica.version > version) {
                turn.cluster.figures.repaired += 1;
                send::send(turn, key, Destination::new(node, link, Along::default()), |_| Purpose::Repair);
            }
        });
    }
}

/// Returns the flag that marks this node's response as authoritative, if its version of the key is the newest in the ring. A
/// restarted coordinator relies on it, so it must cover that node's uncommitted replicas too.
pub(in crate::cluster) fn authority_flag(turn: &mut Turn<'_>, key: &Key<'_>) -> FoundFlags {
    let me = turn.me();
    let authoritative = turn.cluster.leases.all_peers_up(turn.at)
        && !turn.cluster.leases.may_omit_uncommitted(turn.at)
        && !turn.is_missing(key.hash)
        && turn.owns(me, key.hash)
        && (has_lost_nothing(turn) || turn.engine.header_of(key, turn.now).is_some());
    FoundFlags::AUTHORITATIVE.when(authoritative || turn.is_planted(Mistake::AlwaysAuthoritative))
}
