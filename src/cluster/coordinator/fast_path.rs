//! Coordinates a set as a plain request: the fast path for the usual write in a stable ring with two or three replicas.
//!
//! ```text
//!   write --> the engine's fast path --> a replica for each other owner, encoded from the command --all stored--> the reply
//! ```
//!
//! Any other outcome promotes the request to an operation (`state::operations::fast_path`), and `replication` continues it.
//!
//! Lives here: the conditions of this fast path, and its two steps. Not here: the same write as an operation (`coordinator`,
//! `replication`).

use arrayvec::ArrayVec;

use super::reads;
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::mistakes::planted;
use crate::cluster::near_cache::invalidation;
use crate::cluster::replication::commit;
use crate::cluster::state::operations::{Attempt, Passage, PlainRef, PlainRequest, Stage, WrittenSet};
use crate::cluster::state::requests::NewCopy;
use crate::cluster::view::PeerId;
use crate::cluster::{Ack, Cluster, Mistake, Origin, Turn, conflicts};
use crate::command::{Command, Replica, Set, Store, Value, Verb};
use crate::key::Key;
use crate::peer::frame::Along;
use crate::protocol::Framing;

/// Executes a set that `Operations` accepts as a plain request, and sends its replicas. Returns false, without any effect, if the
/// set needs an operation.
#[inline]
pub(in crate::cluster) fn write(
    turn: &mut Turn<'_>,
    origin: Origin,
    passage: Passage,
    command: &Command<'_>,
    framing: &Framing<'_>,
) -> bool {
    let Some(set) = set_of(command, framing) else { return false };
    let (key, expiry) = (command.key, set.exptime.expiry(turn.now.seconds()));
    // An expired item is replicated as a tombstone.
    if expiry.expired(turn.now.seconds()) || !is_undisturbed(turn, &key) || !reads::is_current(turn, key.hash) {
        return false;
    }
    let Some(links) = links_to_replicas(turn, key.hash) else { return false };
    let Ok(version) = turn.engine.set_plain(&key, &set, turn.now) else { return false };
    turn.counters.cmd_set += 1;
    turn.cluster.active_now(turn.at);
    invalidation::collect(turn, None);

    let written = WrittenSet {
        framing: framing.head,
        version,
        known_until: turn.cluster.leases.all_until(),
        hops: passage.hops,
        follows: passage.follows,
        has_two_copies: links.len() > 1 && !planted!(turn.cluster.options, SecondCopyUnawaited),
        is_hidden: commit::hides_writes(turn),
        placed: None,
    };
    commit::begin_plain(turn, &written);
    let committed_through = written.has_two_copies.then(|| commit::committed_through(turn));
    let request = PlainRequest { origin, key_hash: key.whole_hash(), started_at: turn.at, stage: Stage::Written(written) };
    let attempt = turn.cluster.operations.insert_plain(request, command, framing).attempt;

    let replica = &Replica::string(key, command.value, set.client_flags, version, expiry);
    let (along, moment) = (Along { committed_through, ..Along::default() }, turn.moment());
    for &link in &links {
        turn.cluster.requests.copy(&mut turn.cluster.links, NewCopy { link, attempt, replica, along }, moment);
        turn.cluster.figures.copies_sent += 1;
    }
    true
}

/// Returns the command as a `Set` if it is unconditional and its reply does not depend on the old item.
#[inline]
fn set_of<'a>(command: &Command<'a>, framing: &Framing<'_>) -> Option<Set<'a>> {
    let (Verb::Store(store), Value::Bytes(value)) = (&command.verb, command.value) else { return None };
    let Store { client_flags, exptime, remove_on_failure, .. } = *store;
    let is_plain = *store == Store { client_flags, exptime, remove_on_failure, ..Store::default() };
    // An HTTP reply says whether the item is new, and the `words` of a Redis client's set carry the rank of its MSET.
    let is_answerable = framing.head.is_meta() || (framing.head.shows_little() && framing.words.is_empty());
    (is_plain && is_answerable).then_some(Set { value, client_flags, exptime })
}

/// Whether a write needs only replication, and nothing else.
#[inline]
fn is_undisturbed(turn: &Turn<'_>, key: &Key<'_>) -> bool {
    turn.cluster.is_calm()
        && turn.cluster.options.ack == Ack::Live
        && !(turn.cluster.readers.is_on() || turn.observer.is_on() || turn.engine.key_has_upstream(key))
        && !conflicts::may_stand_in(turn)
        && !(turn.is_planted(Mistake::AckBeforeCopies) || turn.is_planted(Mistake::CopiesForgotten))
}

/// The links to the other owners of a hash, if there are one or two and all accept batched replicas now.
#[inline]
fn links_to_replicas(turn: &mut Turn<'_>, hash: u64) -> Option<ArrayVec<LinkId, 2>> {
    let (bucket, buckets, at) = (turn.bucket_of(hash), turn.buckets(), turn.at);
    let Cluster { cache, view, links, .. } = &mut *turn.cluster;
    let (owners, mut chosen) = (cache.recall(&view.ring, bucket), ArrayVec::new());
    for &owner in owners.iter().skip(1) {
        match links.reach(view.peer(owner), hash, buckets, at) {
            Reach::There(link) if links.takes_batched_copies(link) => chosen.try_push(link).ok()?,
            _ => return None,
        }
    }
    (!chosen.is_empty() && owners.len() == view.ring.redundancy()).then_some(chosen)
}

/// Handles a node's acknowledgement of a replica. Returns false, without any effect, if the request is an operation or must
/// become one.
#[inline]
pub(in crate::cluster) fn on_taken(turn: &mut Turn<'_>, attempt: Attempt, node: PeerId) -> bool {
    // A near cache that has subscribed meanwhile may delay the reply.
    if turn.cluster.readers.is_on() || turn.engine.has_near_changes() {
        return false;
    }
    let Cluster { operations, outbox, .. } = &mut *turn.cluster;
    let Some(PlainRef { request, command, .. }) = operations.plain(attempt.id) else { return false };
    let PlainRequest { origin, stage: Stage::Written(written), .. } = request else { return false };
    if written.unconfirmed_count() > 1 {
        written.placed = Some(node);
        return true;
    }
    let written = *written;
    outbox.put_with(*origin, |output| written.encode_reply(command, output));
    operations.end_plain(attempt.id);
    commit::end_plain(turn, &written);
    true
}
