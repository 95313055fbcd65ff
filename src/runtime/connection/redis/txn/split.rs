//! Runs a transaction on several cores without locks, by submitting all its commands to the sequencer in one step.
//!
//! ```text
//!   EXEC --> the length of the array, then a reply slot for each command --> each core executes its commands in a row
//! ```
//!
//! The cores do not coordinate, so the client's core admits the transaction for all of them: memory is not short, and their disks take
//! writes. Each part then passes those limits. Otherwise the transaction takes the general way (`redis::multi_core`). So does
//! one with a watch, a script, a multi-key command, or a key of a blocked client.
//!
//! Lives here: the admission, and the parts. Not here: the route (`redis::route`), staging and executing the parts (`pipeline_order`, `sequencer`).

use std::io::Write;

use arrayvec::ArrayVec;

use crate::buffer::Buffer;
use crate::call::batch::{self, reach};
use crate::call::flag;
use crate::command::{Call, Command, Reply, Value, Verb};
use crate::key::Key;
use crate::limits;
use crate::protocol::{Framing, fast_path, resp};
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::redis::txn::Transaction;
use crate::runtime::connection::redis::{self, pipeline_order};
use crate::runtime::context::Context;
use crate::runtime::sequencer::Role;

/// One command of a transaction that is split.
struct Part<'t> {
    key: Key<'t>,
    key_hash: u64,
    role: Role,
    /// A `SET` that takes the fast path, in half of the instructions.
    set: Option<fast_path::Request<'t>>,
}

type Parts<'t> = ArrayVec<Part<'t>, COMMANDS_MAX>;

/// Stages the commands of a transaction whose route is `Route::Split`. If they are not admitted, does nothing and returns false.
pub(in crate::runtime::connection) fn stage(
    client: &mut ClientState,
    requester: &Requester<'_>,
    transaction: &Transaction,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> bool {
    let is_usual = !transaction.has_postponed() && !framing.head.is_muted();
    let mut parts = Parts::new();
    if !(is_usual && may_split(context)) || divide(transaction, context, &mut parts).is_none() {
        return false;
    }
    let mut length = ArrayVec::<u8, 16>::new();
    _ = write!(length, "*{}\r\n", parts.len());
    redis::count(&Reply::Encoded(&length), framing, context);
    client.answer(framing, b"", &Reply::Encoded(&length), output);
    let number = client.next_ticket(requester).slot as u8;
    for ((call, words), Part { key, role, set, .. }) in transaction.calls().zip(&parts) {
        let place = context.shard.route(key.hash);
        if let Some(request) = set {
            pipeline_order::stage_plain(client, requester, place, request, key, context);
        } else {
            let is_heavy = context.protocol.registry.spec(call.number).is_none_or(|spec| spec.flags & flag::FAST == 0);
            let command = Command { key: *key, verb: Verb::Call(Call { is_heavy, ..call }), value: Value::Bytes(words) };
            pipeline_order::stage(client, requester, place, (&command, framing), context);
        }
        pipeline_order::set_last_role(client, *role, number, call.database);
    }
    true
}

/// Whether no core would delay a command.
fn may_split(context: &Context) -> bool {
    pipeline_order::is_kept(context)
        && context.shard.engine.takes_parts()
        && !context.mesh.shared.services.scripts.runs.has_busy()
}

/// Adds a part for each command. `None` unless each command has one key, and is an admitted write or has a short reply.
fn divide<'t>(transaction: &'t Transaction, context: &Context, parts: &mut Parts<'t>) -> Option<()> {
    let (mut bytes, mut admitted_database) = (0, None);
    for (call, words) in transaction.calls() {
        bytes = Some(bytes + words.len()).filter(|bytes| *bytes <= limits::OUTPUT_TURN_BYTES_MAX)?;
        let set = plain_set(call, words, context);
        let key = set.as_ref().map(|set| Key::from_client_inline(set.name)).or_else(|| only_key(call, words, context))?;
        let key_hash = key.whole_hash();
        if call.writes {
            let is_known = admitted_database.replace(call.database) == Some(call.database);
            let has_room = is_known || context.shard.engine.has_room_for_parts(call.database);
            (has_room && context.mesh.sequencer.takes_writes(context.shard.routes.core_of(key.hash))).then_some(())?;
        }
        // A blocked client would see the commands one by one.
        (!context.mesh.shared.services.blocked.named_keys.may_contain(key_hash)).then_some(())?;
        let role = if parts.iter().any(|part| part.key_hash == key_hash) { Role::SameKey } else { Role::NewKey };
        parts.try_push(Part { key, key_hash, role, set }).ok()?;
    }
    Some(())
}

#[inline]
fn plain_set<'t>(call: Call, words: &'t [u8], context: &Context) -> Option<fast_path::Request<'t>> {
    let is_plain = call.database == 0 && !call.is_line && !context.mesh.shared.databases.pinned.has_prefixes();
    is_plain.then(|| resp::queued_set(words, context.protocol.item_bytes_max))?
}

/// Returns a command's key, if the command may be a part of a split transaction.
fn only_key<'t>(call: Call, words: &'t [u8], context: &Context) -> Option<Key<'t>> {
    let (registry, mut keys_count, mut key) = (context.protocol.registry, 0, None);
    let spec = registry.spec(call.number)?;
    let is_short = spec.flags & flag::FAST != 0 || (call.writes && !LONG_WRITES.contains(&spec.name));
    let found = batch::each_key(registry, call, words, |database, name| {
        (keys_count, key) = (keys_count + 1, Key::named(name, database));
    });
    key.filter(|_| is_short && !reach::may_reach(spec) && found.is_ok() && keys_count == 1)
}

/// Reads that count as writes because of their `STORE` option. The parts of a split transaction share no bound on their replies.
const LONG_WRITES: [&str; 2] = ["georadius", "georadiusbymember"];
/// The most commands of a transaction that is split.
const COMMANDS_MAX: usize = 128;
