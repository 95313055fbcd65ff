//! Executes a *group*, commands on several keys of one hash tag, atomically on this core, and replicates every key that they
//! write.
//!
//! ```text
//!   LMOVE {q}a {q}b --execute--> | replica of {q}b | replica of {q}a | --one link, one unit--> other owners --all acks--> reply
//!                                  gains             loses
//! ```
//!
//! Each replica is a request of its own in the chain of its key, so reads wait for it and hints are kept as for any write. It is
//! never executed again: if it meets a newer version, the group ends with "may have been executed". The replicas form a unit
//! (`peer::frame::units`), so another owner gets all or none. Where they cannot, as for an older node, a link that breaks between two
//! frames duplicates an element, because keys that gain elements are sent first. A replica that is sent in parts would be
//! overtaken; then the keys that lose elements stay locked until it has arrived.
//!
//! The keys of a script are known only after it has run. The change in a key's length shows whether it gains or loses.
//!
//! Lives here: whether a group may run, and its replicas as a whole. Not here: one replica (`replication`), the sender's side
//! (`crate::txn`).

use super::locks::{self, Hold};
use crate::buffer::Buffer;
use crate::cluster::mistakes::planted;
use crate::cluster::near_cache::invalidation;
use crate::cluster::replication::{self, send};
use crate::cluster::reply::{self, with_command};
use crate::cluster::state::operations::{NewOperation, OpState, OperationId, Passage};
use crate::cluster::{Origin, Turn, conflicts, flash};
use crate::command::{Call, Command, Effect, Error, Reply, Value, Verb};
use crate::engine::Touches;
use crate::key::{Key, KeyName, KeyScratch};
use crate::limits;
use crate::protocol::{self, Framing, Head, resp};
use crate::resp::errors::NOT_COPIED;
use crate::time::Monotonic;
use crate::txn::lock_request::Claim;
use crate::txn::plan::{self, Flow};
use crate::version::Version;

/// The groups whose replicas are in flight.
#[derive(Default)]
pub(in crate::cluster) struct Groups(Vec<Group>);

struct Group {
    origin: Origin,
    hash: u64,
    token: u64,
    reply: Buffer,
    /// The framing of an error that replaces the reply.
    head: Head,
    awaited: Option<Box<crate::engine::Awaited>>,
    /// See [`plan::takes_away`].
    takes_away: bool,
    /// The requests of the replicas that were sent.
    sent: Vec<OperationId>,
    /// The replicas that are sent when those have arrived, with the hashes of their keys.
    postponed: Vec<(OperationId, u64)>,
}

impl Groups {
    #[inline]
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Handles a failed request. If it is a replica of a group, its error becomes the group's reply.
    pub(in crate::cluster) fn note_failure(&mut self, id: OperationId, error: Error) {
        let hears = |group: &&mut Group| group.sent.contains(&id) && !(group.takes_away && error == Error::Line(NOT_COPIED));
        for group in self.0.iter_mut().filter(hears) {
            group.reply.clear();
            let framing = Framing { head: group.head, words: b"" };
            protocol::encode(&framing, b"", &Reply::Error(error), &mut group.reply);
        }
    }
}

/// A key of a group that is about to be executed.
pub(in crate::cluster) struct Member {
    name: KeyName,
    flow: Flow,
    /// The version of its item or tombstone.
    version: Option<Version>,
}

impl Member {
    /// A key that is replicated whatever its version was.
    pub(in crate::cluster) fn written(name: KeyName, flow: Flow) -> Self {
        Self { name, flow, version: None }
    }
}

/// The keys of a group in the order of their replicas, if the group may be executed now. `is_known` tells whether a key needs no
/// read from peers.
pub(in crate::cluster) fn admit(
    turn: &mut Turn<'_>,
    id: OperationId,
    (token, claim): (u64, Claim),
    is_known: fn(&mut Turn<'_>, &Key<'_>) -> bool,
) -> Option<Vec<Member>> {
    let (hash, own_key_hash) = turn.op(id).map(|op| (op.hash, op.key_hash))?;
    let flows = with_command(turn, id, |turn, execute| plan::flows(turn.engine.registry(), &execute.command.value.joined()))?;
    let mut members = Vec::with_capacity(flows.len());
    for (name, flow) in flows {
        let mut buffer = KeyScratch::new();
        let key = Key::stored_name(&name.name, name.database, &mut buffer).filter(|key| key.hash == hash)?;
        let key_hash = key.whole_hash();
        // The holder then locks the keys one by one, and each lock waits for the other owners.
        if turn.engine.has_stubs() && key_hash != own_key_hash && flash::commands::awaits_other_owners(turn, &key) {
            return None;
        }
        // The peers were read already for the key that routed the request.
        let is_known = key_hash == own_key_hash || (is_known(turn, &key) && !turn.cluster.operations.is_refetching(key_hash));
        let is_ready = match turn.cluster.holds.get(key_hash, turn.at) {
            Some(hold) if hold.token != token => false,
            Some(hold) => (is_known || turn.at < hold.known_until) && hold.version == locks::version_of(turn, &key),
            None => is_known && claim == Claim::Group,
        };
        // No client may read a write that can still be lost.
        if !is_ready || (flow == Flow::Stays && !turn.cluster.operations.written(key_hash).is_empty()) {
            return None;
        }
        let version = turn.engine.header_of(&key, turn.now).map(|copy| copy.version);
        members.push(Member { name, flow, version });
    }
    members.sort_by_key(|member| member.flow);
    (members.len() <= KEYS_MAX).then_some(members)
}

/// Admits a group that may reach any key with the routing hash of its request. Returns the keys that it names, like `admit`.
pub(in crate::cluster) fn admit_open(
    turn: &mut Turn<'_>,
    id: OperationId,
    token: u64,
    are_all_known: fn(&mut Turn<'_>, u64, u8) -> bool,
) -> Option<Vec<Member>> {
    let hash = turn.op(id)?.hash;
    let Verb::Call(call) = with_command(turn, id, |_, execute| execute.command.verb)? else { return None };
    let is_free = !turn.cluster.holds.has_other(hash, token, turn.at) && !turn.cluster.operations.is_refetching_any(hash);
    (is_free && are_all_known(turn, hash, call.database)).then(|| admit(turn, id, (token, Claim::Group), |_, _| true))?
}

/// The members of a group that was executed, with the keys that its scripts have touched.
pub(in crate::cluster) fn with_touched(turn: &mut Turn<'_>, mut members: Vec<Member>, mut touches: Touches) -> Vec<Member> {
    if touches.is_empty() {
        return members;
    }
    // A command of the same transaction may have written the key before the script reached it.
    for member in members.extract_if(.., |member| touches.contains_key(&member.name)).collect::<Vec<_>>() {
        touches.entry(member.name).and_modify(|before| before.version = member.version);
    }
    for (name, before) in touches {
        let after = turn.engine.touch_of(&name, turn.now);
        let flow = if after.value_bytes < before.value_bytes { Flow::Loses } else { Flow::Gains };
        members.push(Member { name, flow, version: before.version });
    }
    members.sort_by_key(|member| member.flow);
    members
}

/// Replicates the keys of a group that was executed. Its request ends here; the reply waits for the replicas.
pub(in crate::cluster) fn copy(turn: &mut Turn<'_>, id: OperationId, token: u64, members: &[Member]) {
    let takes_away = replication::takes_away(turn, id);
    let head = with_command(turn, id, |_, execute| Head::from_bytes(&execute.framing)).flatten();
    let head = head.unwrap_or(Head::Resp(resp::Head::raw()));
    let Some(op) = turn.op(id) else { return };
    let reply = std::mem::take(&mut op.write_state().reply);
    let awaited = op.write_state().awaited.take();
    let mut group = Group {
        origin: op.origin,
        hash: op.hash,
        token,
        reply,
        head,
        awaited,
        takes_away,
        sent: Vec::new(),
        postponed: Vec::new(),
    };
    reply::end(turn, id);
    match members {
        [] | [_] => copy_members(turn, &mut group, members),
        _ => replication::as_unit(turn, group.hash, |turn| copy_members(turn, &mut group, members)),
    }
    turn.cluster.groups.0.push(group);
}

/// Releases the locks of a group's keys, and sends or postpones the replicas of those that it has written.
fn copy_members(turn: &mut Turn<'_>, group: &mut Group, members: &[Member]) {
    let (token, mut slow_flow) = (group.token, None);
    for member in members {
        let key_hash = member.name.hash();
        locks::release(turn, key_hash, token);
        if planted!(turn.cluster.options, SecondKeyForgotten) && !group.sent.is_empty() {
            continue;
        }
        let Some((version, goes_in_parts)) = written(turn, member) else {
            // The reply may show an earlier write, which can still be lost.
            group.sent.extend(turn.cluster.operations.written(key_hash));
            continue;
        };
        if conflicts::may_stand_in(turn)
            && let Some(key) = Key::stored_name(&member.name.name, member.name.database, &mut KeyScratch::new())
        {
            conflicts::on_written(turn, &key, member.version.unwrap_or_default());
        }
        let Some(copy) = begin_copy(turn, &member.name, version) else { continue };
        if slow_flow.is_some_and(|flow| flow < member.flow) {
            let until = turn.at + limits::PEER_OPERATION_MS_MAX;
            let (known_until, hash) = (Monotonic::LONG_AGO, member.name.routing_hash());
            turn.cluster.holds.insert(key_hash, Hold { token, until, version: 0, known_until, hash, is_kept: false });
            group.postponed.push((copy, key_hash));
        } else {
            slow_flow = slow_flow.or(goes_in_parts.then_some(member.flow));
            group.sent.push(copy);
            replication::copy(turn, copy);
        }
    }
}

/// The new version of a key that the group has written, and whether its replica takes several frames.
fn written(turn: &mut Turn<'_>, member: &Member) -> Option<(Version, bool)> {
    let mut buffer = KeyScratch::new();
    let key = Key::stored_name(&member.name.name, member.name.database, &mut buffer)?;
    let (version, is_apart) = turn.engine.header_of(&key, turn.now).map(|copy| (copy.version, send::is_apart(&copy)))?;
    (Some(version) != member.version).then(|| (version, is_apart && turn.engine.changes_to(version).is_none()))
}

/// Creates a request that only replicates this version of a key. No client waits for it, except through its group.
pub(in crate::cluster) fn begin_copy(turn: &mut Turn<'_>, name: &KeyName, version: Version) -> Option<OperationId> {
    let key = Key::named(&name.name, name.database)?;
    let verb = Verb::Call(Call { number: Call::EXEC, writes: true, ..Call::default() });
    let operations = &mut turn.cluster.operations;
    let mut stored = operations.spare();
    stored.keep(&Command { key, verb, value: Value::EMPTY }, Head::Resp(resp::Head::raw()), b"");
    let (hash, key_hash, passage) = (key.hash, key.whole_hash(), Passage::OWN);
    let new = NewOperation {
        origin: NOBODY,
        passage,
        hash,
        key_hash,
        stored,
        effect: Effect::Once,
        has_claim: false,
        is_first: true,
    };
    let id = operations.insert(new, turn.at);
    operations.enter(id, OpState::Writing { waiting: 0 });
    let write = operations.get(id)?.write_state();
    (write.version, write.may_be_seen, write.was_current) = (version, true, turn.cluster.leases.has_all(turn.at));
    Some(id)
}

/// Continues one group whose replicas have arrived. False if there is none.
pub(in crate::cluster) fn advance(turn: &mut Turn<'_>) -> bool {
    let (groups, operations) = (&mut turn.cluster.groups.0, &mut turn.cluster.operations);
    let has_arrived = |group: &mut Group| {
        while group.sent.pop_if(|id| operations.get(*id).is_none_or(|op| op.is_answered())).is_some() {}
        group.sent.is_empty()
    };
    let Some(index) = groups.iter_mut().position(has_arrived) else { return false };
    let mut group = groups.swap_remove(index);
    if group.postponed.is_empty() {
        invalidation::collect(turn, None);
        if let Some(awaited) = group.awaited {
            crate::cluster::upstream::replies::answer(turn, (group.origin, group.hash), &mut group.reply, awaited);
        } else if !invalidation::hold(&mut turn.cluster.readers, group.hash, group.origin, &mut group.reply) {
            turn.cluster.outbox.put(group.origin, &mut group.reply);
        }
        return true;
    }
    for (copy, key_hash) in std::mem::take(&mut group.postponed) {
        locks::release(turn, key_hash, group.token);
        group.sent.push(copy);
        replication::copy(turn, copy);
    }
    turn.cluster.groups.0.push(group);
    true
}

/// An origin whose reply is dropped: the control plane numbers its requests from 1.
pub(in crate::cluster) const NOBODY: Origin = Origin::Control(0);
/// Most keys of one group, so that its replicas fit into the window of a link. More keys are written one by one.
const KEYS_MAX: usize = limits::PEER_WINDOW as usize;
