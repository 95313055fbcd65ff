//! Detects commands that must not run on this core's replica of a key, because an unreachable node may have the true value.
//!
//! A cache may answer with a false miss. But where items may not be evicted, a command that builds on a miss, as RPUSH does,
//! would replace the true value with its result. The same holds for keys with `write=behind`, whose upstream may lack the true
//! value too. So such a command needs a *witness*: a node that has every acknowledged write of the key.
//!
//! ```text
//!   this node is      its witnesses are                               and one of them must have
//!   a stand-in        the owners                                      answered for this request
//!   an owner          the other owners, or the next in the ranking    answered, or granted a lease since this node came to own the key
//! ```
//!
//! An owner that has started empty needs no witness for a replica that was written since the last change of the ring. A stand-in
//! always needs one, also for its own writes: owners that return while it is down would not know of them. An owner that was
//! paused needs a new witness, unless it had declared all of them unreachable before the pause; its stand-in counts as a witness
//! too. Where a minority refuses (`majority`), a stand-in also needs a witness for a read, or it would call a kept key absent.
//!
//! Lives here: this rule. Not here: reads from peers (`reads`), leases (`leases`), pauses (`standstill`), the error reply
//! (`pins`).

use super::majority;
use crate::call::databases::records::Record;
use crate::cluster::mistakes::planted;
use crate::cluster::reply::{with_command, with_plain_key};
use crate::cluster::state::operations::OperationId;
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Turn};
use crate::command::{Command, Verb};
use crate::key::Key;
use crate::peer::frame::Execute;
use crate::txn::lock_request::Claim;

/// Whether a command for which no peer was read lacks a witness.
#[inline(always)]
pub(super) fn are_away(turn: &mut Turn<'_>, command: &Command<'_>) -> bool {
    may_be_away(turn) && builds_on_value(command) && with_plain_key(command, |key| lacks_witness(turn, key, &[]))
}

/// Whether a request lacks a witness after its peers were read. A lock holder always needs one: it may write other keys based on
/// the value that it reads here.
#[inline]
pub(super) fn are_away_for(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let lacks = |turn: &mut Turn<'_>, command: &Command<'_>| {
        let is_blind_read = command.verb.effect().is_read()
            && with_plain_key(command, |key| majority::applies(turn, key) && !turn.owns(turn.me(), key.hash));
        let op = turn.op(id).filter(|op| op.has_claim || is_blind_read || builds_on_value(command))?;
        let answered: Vec<PeerId> = op.write_state().found.iter().map(|&(node, _)| node).collect();
        Some(with_plain_key(command, |key| lacks_witness(turn, key, &answered)))
    };
    may_be_away(turn) && with_command(turn, id, |turn, execute| lacks(turn, &execute.command)) == Some(Some(true))
}

/// Whether a request builds on a value that only a majority may build on. A lock holder does, as above; an MSET's proposal does not.
pub(in crate::cluster) fn needs_majority(turn: &mut Turn<'_>, id: OperationId) -> bool {
    let needs = |turn: &mut Turn<'_>, execute: &Execute<'_>| {
        let holds_lock = turn.op(id).is_some_and(|op| op.has_claim)
            && !matches!(Claim::from_words(execute.words), Some((_, Claim::Propose)));
        (holds_lock || builds_on_value(&execute.command))
            && with_plain_key(&execute.command, |key| majority::applies(turn, key))
    };
    with_command(turn, id, needs) == Some(true)
}

/// Whether this core can have keys that need a witness.
#[inline(always)]
pub(in crate::cluster) fn are_needed(turn: &Turn<'_>) -> bool {
    turn.engine.has_precious() || turn.engine.has_writing_upstreams()
}

#[inline(always)]
fn may_be_away(turn: &Turn<'_>) -> bool {
    are_needed(turn) && !turn.cluster.leases.all_peers_up(turn.at)
}

/// Whether a command's write depends on the stored value.
fn builds_on_value(command: &Command<'_>) -> bool {
    match command.verb {
        Verb::Delete(delete) => delete.compare.is_some() || delete.invalidate || delete.drop_value,
        // Such a get creates an item on a miss.
        Verb::Get(get) => get.vivify.is_some(),
        verb => verb.needs_present() && !verb.effect().is_read() && Record::deleted_by(command).is_none(),
    }
}

#[cold]
fn lacks_witness(turn: &mut Turn<'_>, key: &Key<'_>, answered: &[PeerId]) -> bool {
    let needs_witness = turn.engine.is_precious(key) || turn.engine.is_saved_behind(key.bytes);
    if !needs_witness || planted!(turn.cluster.options, FalseMissTrusted) {
        return false;
    }
    let is_owner = turn.owns(turn.me(), key.hash);
    if is_owner && may_have_missed_writes(turn, key.hash, answered) {
        return true;
    }
    let version = turn.engine.header_of(key, turn.now).map(|copy| copy.version).unwrap_or_default();
    let is_own_write = is_owner && version.max(turn.engine.record_deleted_at(key)) > turn.cluster.handoffs.inherited_through();
    !is_own_write && are_witnesses_silent(turn, key.hash, is_owner, answered)
}

/// Whether this owner has a witness for every key with this routing hash, without asking for any.
pub(super) fn has_witness_for_all(turn: &Turn<'_>, hash: u64) -> bool {
    !(may_be_away(turn) && (may_have_missed_writes(turn, hash, &[]) || are_witnesses_silent(turn, hash, true, &[])))
}

fn are_witnesses_silent(turn: &Turn<'_>, hash: u64, is_owner: bool, answered: &[PeerId]) -> bool {
    let (Cluster { view, links, leases, .. }, bucket) = (&*turn.cluster, turn.bucket_of(hash));
    let count = (view.ring.redundancy() - usize::from(is_owner)).max(1);
    let mut witnesses = view.ranking(bucket).filter(|&node| node != view.me).take(count).peekable();
    let has_told = |node: PeerId| {
        answered.contains(&node) || (is_owner && leases.has_vouched(links.link_of(node, hash, turn.buckets()), bucket, hash))
    };
    witnesses.peek().is_some() && !witnesses.any(has_told)
}

/// Whether this owner was paused, and has not since heard from any of the nodes that received the key's replicas meanwhile.
fn may_have_missed_writes(turn: &Turn<'_>, hash: u64, answered: &[PeerId]) -> bool {
    let Cluster { links, leases, standstill, .. } = &*turn.cluster;
    let link_of = |node: PeerId| links.link_of(node, hash, turn.buckets());
    let takers = || majority::stand_ins(turn, hash);
    let has_told = |node: PeerId| {
        answered.contains(&node) || (standstill.has_heard(link_of(node), leases) && !leases.has_announced(link_of(node), hash))
    };
    takers().any(|node| standstill.awaits(link_of(node), leases)) && !takers().any(has_told)
}
