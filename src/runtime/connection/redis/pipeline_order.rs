//! Keeps a Redis client's requests on different keys in order. A *staged* request waits in a batch for the sequencer.
//!
//! ```text
//!   standalone:  nothing to wait for, and the key's items are within reach --> executed at once
//!                else, and all later requests --> staged --> the sequencer, when the earlier ones are answered
//!                MSET, MGET, DEL and their relatives --> staged whole, however their bytes arrive; but see `mget`
//!   ring:        a command that hands work to other clients waits for the replies to earlier writes of another kind;
//!                the pairs of an MSET get a rank (`cluster::txn::mset_sender`)
//! ```
//!
//! A request on a key with an upstream is never staged, and keeps only the order of that key. So such requests wait for their loads
//! concurrently, and hold up no batch.
//!
//! Lives here: which requests are staged or wait, and which staged ones are ready. Not here: submitting and executing them
//! (`sequencer`).

use super::mset;
use crate::call::scripts::{BUSY, is_script};
use crate::cluster::txn::mset_sender;
use crate::command::{Call, Command, Control, Error, Verb};
use crate::engine::{Engine, Statistics, is_wide};
use crate::key::{Key, KeyScratch};
use crate::limits;
use crate::protocol::resp::{self, preview};
use crate::protocol::{Framing, Head, fast_path};
use crate::routing::{Place, ShardId, Ticket};
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::{self, Outcome};
use crate::runtime::connection::replies::SentCommand;
use crate::runtime::context::Context;
use crate::runtime::mesh::record::ReplyBytes;
use crate::runtime::sequencer::{Batch, Entry, Role};
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::time::Monotonic;

/// The requests of a connection that have reply slots, but are not submitted yet.
#[derive(Default)]
pub(crate) struct Staging {
    pub batch: Option<Batch>,
    /// Since when the requests have waited for a key that the transaction thread has claimed, or for the disk.
    pub delayed_since: Option<Monotonic>,
    /// The index of the first key of the incomplete command, while `Replies::is_midway` is set.
    command_start: usize,
    /// The bytes that the other values of an incomplete `MGET` may have, if they are counted.
    read_bytes_left: Option<usize>,
    /// The reason why the further pairs of the current `MSET` are not stored.
    pub(super) refusal: Option<Error>,
    /// This connection's share of `Context::held_bytes`.
    held_bytes: usize,
}

/// In a ring: the kind of a connection's unanswered requests, which decides whether a later command must wait.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::runtime::connection) enum Earlier {
    #[default]
    Reads,
    /// Writes of one key, identified by the hash of the whole key.
    Key(u64, Run),
    Writes(Run),
    /// The first keys of the current command.
    Parts(Run),
    /// Requests that were staged before the node joined a ring.
    Staged,
}

/// The common kind of some writes. Those of one kind need not wait for each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::runtime::connection) enum Run {
    Deletes,
    Pushes,
    Mixed,
}

impl Staging {
    /// Returns the batch, and replaces it with `rest`, the part that is not submitted.
    pub fn replace(&mut self, rest: Option<Batch>, context: &Context) -> Option<Batch> {
        let batch = std::mem::replace(&mut self.batch, rest);
        (self.delayed_since, self.command_start) = (None, 0);
        self.count_held(context);
        batch
    }

    pub fn is_emptied(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.entries().is_empty())
    }

    /// The keys of the command that was staged last.
    pub(super) fn last_command(&mut self) -> &mut [Entry] {
        self.batch.as_mut().map_or(&mut [], |batch| &mut batch.entries_mut()[self.command_start..])
    }

    fn count_held(&mut self, context: &Context) {
        let bytes = self.batch.as_ref().map_or(0, Batch::bytes);
        context.held_bytes.update(|total| total + bytes - std::mem::replace(&mut self.held_bytes, bytes));
    }
}

/// Whether a Redis client's request takes part in the order. One that does not also ends the staged part of its command.
#[inline(always)]
pub(in crate::runtime::connection) fn applies(
    client: &mut ClientState,
    meets_upstream: impl FnOnce(&Engine) -> bool,
    context: &Context,
) -> bool {
    if !is_kept(context) {
        return false;
    }
    let is_apart = meets_upstream(&context.shard.engine);
    if is_apart {
        client.replies.is_midway = false;
        mset::forget_refusal(client);
    }
    !is_apart
}

/// Whether this node orders the requests of Redis clients.
#[inline(always)]
pub(in crate::runtime::connection) fn is_kept(context: &Context) -> bool {
    context.shard.cluster.is_none() && !OrderFault::Unordered.is_planted()
}

/// Whether a request for which `applies` holds must be staged instead of taking effect at once.
#[inline(always)]
pub(in crate::runtime::connection) fn must_stage(
    client: &ClientState,
    place: Place,
    head: &Head,
    is_read: impl FnOnce() -> bool,
    context: &Context,
) -> bool {
    let (sequencer, core) = (&context.mesh.sequencer, core_at(place, context));
    client.replies.awaited_keys_count() > 0
        || mset::has_refusal(client)
        || matches!(head, Head::Resp(head) if head.has_more() && begins_whole(*head, context))
        || !if is_read() { sequencer.admits_read(core) } else { sequencer.admits_write(core) }
}

/// Whether this key of a multi-key command begins a run of keys that is submitted as one.
fn begins_whole(head: resp::Head, context: &Context) -> bool {
    !head.is_of_array() || head.array_count().is_some_and(|count| may_be_read_whole(count, context))
}

/// Whether an `MGET` of `count` keys may be read atomically. That keeps all its values in memory at once, so a long `MGET` goes key
/// by key. So does every `MGET` while slow readers hold much memory. See also `charge_read`.
pub(super) fn may_be_read_whole(count: usize, context: &Context) -> bool {
    (count <= limits::REPLIES_WAITING_MAX || count <= long_read_count_max(context))
        && context.held_bytes.get() < limits::HELD_BYTES_SOFT
}

/// Ends the atomic part of a staged `MGET` at the key with which its values exceed `ANSWERS_BYTES_MAX`. The values are looked up
/// only if as many items of this core's mean size would, or as many of the longest on flash.
#[inline]
fn charge_read(client: &mut ClientState, place: Place, key: &Key<'_>, head: &Head, context: &Context) {
    let (Head::Resp(head), Some(staging)) = (head, client.staging.as_deref_mut()) else { return };
    if !(client.replies.is_midway && head.is_of_array()) {
        return;
    }
    if let Some(count) = head.array_count() {
        let usual_bytes = mean_copied_bytes(context).max(context.shard.engine.longest_cold_bytes());
        staging.read_bytes_left = (count * usual_bytes > ANSWERS_BYTES_MAX).then_some(ANSWERS_BYTES_MAX);
    }
    if let Some(left) = staging.read_bytes_left {
        staging.read_bytes_left = left.checked_sub(copied_bytes(place, key, context));
        client.replies.is_midway = staging.read_bytes_left.is_some();
    }
}

/// Estimates the bytes that a get of this key copies.
#[cold]
fn copied_bytes(place: Place, key: &Key<'_>, context: &Context) -> usize {
    let (mut buffer, engine) = (KeyScratch::new(), &context.shard.engine);
    let key = key.stored(&mut buffer);
    match place {
        Place::Here => {
            engine.cold_bytes_of(&key).unwrap_or_else(|| engine.stored_bytes(&key).min(limits::COPIED_VALUE_BYTES_MAX))
        }
        Place::Core(core) => context
            .mesh
            .access
            .guess_copied_bytes(core, &key)
            .unwrap_or_else(|| mean_copied_bytes(context).max(engine.longest_cold_bytes() / UNKNOWN_COLD_PART)),
    }
}

fn mean_copied_bytes(context: &Context) -> usize {
    let Statistics { items_count, item_bytes, .. } = context.shard.engine.statistics();
    ((item_bytes / items_count.max(1)) as usize).min(limits::COPIED_VALUE_BYTES_MAX)
}

/// The most keys whose values fit a quarter of this core's share of the memory, even if each is the longest one that is copied. The
/// reply exists twice for a moment, so the cores together stay within the half that computed replies may take.
#[cold]
fn long_read_count_max(context: &Context) -> usize {
    let share_bytes = context.arena.limit_bytes() / usize::from(context.shard.routes.cores_count());
    (share_bytes / 4 / limits::COPIED_VALUE_BYTES_MAX).min(LONG_READ_COUNT_MAX)
}

/// Stages a request for the sequencer, and reserves its reply slot.
#[inline(never)]
pub(in crate::runtime::connection) fn stage(
    client: &mut ClientState,
    requester: &Requester<'_>,
    place: Place,
    (command, framing): (&Command<'_>, &Framing<'_>),
    context: &mut Context,
) -> Outcome {
    let is_store = matches!(command.verb, Verb::Store(_));
    if goes_alone(client, &command.verb, context) || (is_store && mset::must_wait(client, &framing.head, context)) {
        return wait_for_replies(client);
    }
    mset::check_pair(client, command, &framing.head, context);
    let push = |batch: &mut Batch, core, ticket| batch.push(core, ticket, command, framing);
    stage_with(client, requester, place, &framing.head, dispatch::sent(command, framing, context), context, push);
    charge_read(client, place, &command.key, &framing.head, context);
    Outcome::Done
}

/// Stages a plain request for the sequencer, and reserves its reply slot.
#[inline(never)]
pub(in crate::runtime::connection) fn stage_plain(
    client: &mut ClientState,
    requester: &Requester<'_>,
    place: Place,
    request: &fast_path::Request<'_>,
    key: &Key<'_>,
    context: &mut Context,
) -> Outcome {
    if request.set.is_some() && mset::must_wait(client, &request.framing.head, context) {
        return wait_for_replies(client);
    }
    let push = |batch: &mut Batch, core, ticket| batch.push_plain(core, ticket, request, key);
    stage_with(client, requester, place, &request.framing.head, dispatch::sent_plain(request, key, context), context, push);
    charge_read(client, place, key, &request.framing.head, context);
    Outcome::Done
}

#[cold]
fn wait_for_replies(client: &mut ClientState) -> Outcome {
    client.replies.bar();
    Outcome::Blocked
}

#[inline(always)]
fn stage_with(
    client: &mut ClientState,
    requester: &Requester<'_>,
    place: Place,
    head: &Head,
    sent: SentCommand,
    context: &mut Context,
    push: impl FnOnce(&mut Batch, ShardId, Ticket),
) {
    let (core, ticket) = (core_at(place, context), client.next_ticket(requester));
    let is_part = head.part().is_some() || is_among_parts(client, head);
    let staging = client.staging.get_or_insert_default();
    let batch = staging.batch.get_or_insert_with(|| context.mesh.sequencer.open(requester.id));
    let was_midway = client.replies.is_midway;
    if !was_midway {
        staging.command_start = batch.entries().len();
    }
    push(batch, core, ticket);
    let has_more = matches!(*head, Head::Resp(head) if head.has_more() && (was_midway || begins_whole(head, context)));
    let is_long = batch.bytes() >= limits::OUTPUT_TURN_BYTES_MAX;
    let is_refused = staging.refusal.is_some();
    client.replies.is_midway = has_more && !is_refused && !(is_long && batch.bytes() >= command_bytes_max(context));
    let ends_pairs = !client.replies.is_midway && (is_part || is_refused) && batch.ends_with_store();
    client.replies.push_command(sent, head.part());
    if is_long {
        client.replies.bar();
    }
    if ends_pairs {
        mset::admit(client, head, context);
    }
    if !client.replies.is_midway && is_part && context.mesh.shared.services.scripts.runs.has_busy() {
        refuse_if_busy(client, head, context);
    }
    match place {
        Place::Here => client.steering.1 = 0,
        Place::Core(core) => client.note_core(core),
    }
    context.shard.counters.requests_crossed += u64::from(place != Place::Here);
    (client.earlier, client.input.starved_since) = (Earlier::Staged, None);
}

/// Whether a request is one of several keys of a command that has a single reply.
pub(in crate::runtime::connection) fn is_among_parts(client: &ClientState, head: &Head) -> bool {
    matches!(head, Head::Resp(head) if !head.is_of_array() && (head.has_more() || client.replies.is_midway))
}

/// Rejects all keys of the command that was just staged, if a long script occupies the core of any of them.
#[cold]
fn refuse_if_busy(client: &mut ClientState, head: &Head, context: &mut Context) {
    let runs = &context.mesh.shared.services.scripts.runs;
    let answer = if head.is_muted() { String::new() } else { format!("-{BUSY}\r\n") };
    if withdraw_command_if(client, |part| runs.is_busy(part.core.0), answer.as_bytes()) {
        context.commands.count_error(BUSY.as_bytes());
    }
}

/// Removes the last staged command from the batch and answers it, if `is_reason` holds for one of its keys. Returns whether it did.
pub(super) fn withdraw_command_if(client: &mut ClientState, is_reason: impl Fn(&Entry) -> bool, answer: &[u8]) -> bool {
    let Some(Staging { batch: Some(batch), command_start, .. }) = client.staging.as_deref_mut() else { return false };
    let parts = &batch.entries()[*command_start..];
    let has_reason = parts.iter().any(is_reason);
    if has_reason {
        parts.iter().for_each(|part| _ = client.replies.fill(part.ticket.slot, ReplyBytes::Inline(answer)));
        batch.truncate(*command_start);
    }
    has_reason
}

/// Marks the last staged request as a command of a transaction.
pub(super) fn set_last_role(client: &mut ClientState, role: Role, transaction: u8, database: u8) {
    for entry in client.staging.iter_mut().flat_map(|staging| staging.last_command()) {
        (entry.role, entry.transaction, entry.admitted_database) = (role, transaction, entry.writes.then_some(database));
    }
}

/// Whether a command about the connection must wait for earlier commands on keys. Other clients see a subscription or a name at
/// once.
#[inline]
pub(in crate::runtime::connection) fn waits_for_keys(client: &mut ClientState, control: &Control<'_>) -> bool {
    let must_wait = client.replies.awaited_keys_count() > 0
        && match control {
            Control::Channels(_) => true,
            // Clients with a near cache send `CLIENT CACHING` before each read.
            Control::Server(question) => question.name != "client|caching",
            _ => false,
        };
    if must_wait {
        client.replies.bar();
    }
    must_wait
}

/// Whether a command must wait until it can run without staging: it may block, or its messages could overtake another core's.
fn goes_alone(client: &ClientState, verb: &Verb, context: &Context) -> bool {
    let has_subscribers = || context.mesh.shared.services.scripts.subscribers.has_any();
    matches!(verb, Verb::Call(call) if call.may_wait)
        || (is_wide(verb) && client.replies.awaited_keys_count() > 0 && has_subscribers())
}

/// The size from which a multi-key command is submitted in parts.
fn command_bytes_max(context: &Context) -> usize {
    let is_crowded = context.held_bytes.get() >= 2 * limits::HELD_BYTES_MAX;
    if is_crowded { 0 } else { limits::HELD_BYTES_MAX.min(context.arena.limit_bytes() / COMMAND_MEMORY_PART) }
}

#[inline(always)]
fn core_at(place: Place, context: &Context) -> ShardId {
    if let Place::Core(core) = place { core } else { context.shard.id }
}

/// Finishes a receive of a client with staged requests. A command that cannot continue is released for submission as far as it has
/// come, because it may be waiting for the replies to its own first keys, or for their memory. A paused one stays.
pub(in crate::runtime::connection) fn end_receive(client: &mut ClientState, requester: &Requester<'_>, context: &mut Context) {
    if client.replies.is_midway && !client.paused && (client.input.blocked || !preview::is_between_keys(&client.session)) {
        client.replies.is_midway = false;
        context.turn().iter_mut().for_each(|turn| mset_sender::end(turn, requester.id));
    }
    client.staging.iter_mut().for_each(|staging| staging.count_held(context));
}

/// Counts the staged requests that may be submitted now: whole commands, once all earlier requests are answered.
pub(in crate::runtime::connection) fn ready_count(client: &ClientState) -> usize {
    let Some(Staging { batch: Some(batch), command_start, .. }) = client.staging.as_deref() else { return 0 };
    match batch.entries().len() {
        count if count < client.replies.awaited_keys_count() => 0,
        _ if client.replies.is_midway => *command_start,
        count => count,
    }
}

/// Whether the client's input has ended in the middle of a staged command.
pub(in crate::runtime::connection) fn is_cut(client: &ClientState) -> bool {
    client.replies.is_midway && client.input.closing
}

/// Drops a command that the end of the input has cut off. As in Redis, none of its keys is written.
pub(in crate::runtime::connection) fn drop_cut_command(client: &mut ClientState) {
    client.replies.is_midway = false;
    withdraw_command_if(client, |part| part.writes, b"");
}

/// Whether a command in a ring must wait for the earlier replies. Requests for one key keep their order without waiting.
#[inline(always)]
pub(in crate::runtime::connection) fn waits_in_ring(
    client: &mut ClientState,
    command: &Command<'_>,
    head: &Head,
    context: &Context,
) -> bool {
    let Head::Resp(head) = head else { return false };
    if client.replies.awaited_keys_count() == 0 {
        client.earlier = Earlier::Reads;
    }
    let is_read = command.verb.effect().is_read();
    if is_read && client.earlier != Earlier::Staged {
        return false;
    }
    let (key, handing_on) = ((!is_wide(&command.verb)).then(|| command.key.whole_hash()), handing_on(&command.verb, context));
    let own = handing_on.unwrap_or(Run::Mixed);
    let (is_same_key, run) = match client.earlier {
        Earlier::Reads | Earlier::Staged => (true, own),
        Earlier::Key(earlier, run) => (key == Some(earlier), run),
        Earlier::Writes(run) | Earlier::Parts(run) => (false, run),
    };
    let run = if run == own { own } else { Run::Mixed };
    let must_wait = match client.earlier {
        Earlier::Staged => true,
        Earlier::Parts(_) => false,
        _ => !is_same_key && handing_on.is_some() && run == Run::Mixed,
    };
    match key.filter(|_| is_same_key) {
        _ if must_wait => client.replies.bar(),
        _ if head.has_more() => client.earlier = Earlier::Parts(run),
        key => client.earlier = key.map_or(Earlier::Writes(run), |key| Earlier::Key(key, run)),
    }
    must_wait
}

/// The kind of a write that other clients may take as a sign that the earlier ones are done: a job in a queue, or the release of a lock.
fn handing_on(verb: &Verb, context: &Context) -> Option<Run> {
    match verb {
        Verb::Delete(_) => Some(Run::Deletes),
        Verb::Call(call) if call.number == Call::EXEC => Some(Run::Mixed),
        Verb::Call(call) => context.protocol.registry.spec(call.number).and_then(|spec| match spec.name {
            "del" | "delex" | "delifeq" | "getdel" | "unlink" => Some(Run::Deletes),
            "lpush" | "lpushx" | "rpush" | "rpushx" | "xadd" => Some(Run::Pushes),
            "lmove" | "rpoplpush" => Some(Run::Mixed),
            _ => is_script(spec).then_some(Run::Mixed),
        }),
        _ => None,
    }
}

/// A value whose length only its core knows counts as this part of the longest on flash, so such replies stay below 64 MiB.
const UNKNOWN_COLD_PART: usize = 64;
/// The limit on the expected reply length of an `MGET` that is submitted as one.
pub(super) const ANSWERS_BYTES_MAX: usize = 1 << 20;
/// The staged keys of one `MGET` leave room for those of another below `limits::HELD_BYTES_SOFT`.
const LONG_READ_COUNT_MAX: usize = 10_000;
/// A command that is submitted as one takes at most the node's memory divided by this number.
const COMMAND_MEMORY_PART: usize = 16;
