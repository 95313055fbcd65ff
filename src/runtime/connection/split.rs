//! A transaction on the keys of several cores that needs no lock: its commands are submitted to the sequencer as one.
//!
//! ```text
//!   EXEC --> the length of the array, then a reply slot for each command --> each core executes its commands in a row
//! ```
//!
//! No core asks another, so none may have a reason to refuse its part: a log that can fail, or memory without eviction. Such a
//! transaction goes to the thread of `node::redis::transactions`, as does one with a watch, a script or a command on several keys.
//!
//! Lives here: which transactions are split, and how. Not here: their way from there (`order`, `sequencer`).

use std::io::Write;
use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::client::{ClientState, Requester};
use super::{order, redis};
use crate::buffer::Buffer;
use crate::call::batch::{self, reach};
use crate::call::{flag, monitor};
use crate::command::{Call, Command, Reply, Value, Verb};
use crate::key::Key;
use crate::limits;
use crate::protocol::{Framing, Head};
use crate::runtime::context::Context;
use crate::runtime::sequencer::Role;
use crate::runtime::transaction::Transaction;

/// Stages the commands of a transaction without watches. False if it cannot be split, and then nothing has happened.
pub(super) fn stage(
    client: &mut ClientState,
    requester: &Requester<'_>,
    transaction: &Transaction,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> bool {
    let is_usual = requester.identity.tracking.is_none()
        && !transaction.has_postponed()
        && matches!(framing.head, Head::Resp(head) if !head.is_quiet());
    let Some(roles) = (is_usual && may_split(context)).then(|| roles_of(transaction, context)).flatten() else { return false };
    let mut length = ArrayVec::<u8, 16>::new();
    _ = write!(length, "*{}\r\n", roles.len());
    redis::count(&Reply::Encoded(&length), framing, context);
    client.answer(framing, b"", &Reply::Encoded(&length), output);
    let registry = context.protocol.registry;
    for ((call, words), role) in transaction.calls().zip(roles) {
        _ = batch::each_key(registry, call, words, |database, name| {
            let Some(key) = Key::named(name, database) else { return };
            let is_heavy = registry.spec(call.number).is_none_or(|spec| spec.flags & flag::FAST == 0);
            let command = Command { key, verb: Verb::Call(Call { is_heavy, ..call }), value: Value::Bytes(words) };
            order::stage(client, requester, context.shard.route(key.hash), (&command, framing), false, context);
            order::set_last_role(client, role);
        });
    }
    true
}

/// Whether no core would refuse a command, and nobody would see the commands one by one. A blocked move would: a core's part stops at a
/// key whose clients are being served.
fn may_split(context: &Context) -> bool {
    order::is_kept(context)
        && context.mesh.shared.services.blocked_moves_count.load(Relaxed) == 0
        && context.shard.engine.takes_any_write()
        && !context.protocol.numbers.ordered.is_on()
        && !context.mesh.shared.services.scripts.runs.has_busy()
        && !monitor::is_on()
}

/// The role of each command; `None` unless each has one key, and a short answer or a write.
fn roles_of(transaction: &Transaction, context: &Context) -> Option<ArrayVec<Role, COMMANDS_MAX>> {
    let (registry, mut bytes) = (context.protocol.registry, 0);
    let (mut hashes, mut roles) = (ArrayVec::<u64, COMMANDS_MAX>::new(), ArrayVec::new());
    for (call, words) in transaction.calls() {
        bytes += words.len();
        let spec = registry.spec(call.number)?;
        let is_short = spec.flags & flag::FAST != 0 || (call.writes && !LONG_WRITES.contains(&spec.name));
        let is_plain = is_short && !reach::may_reach(spec) && !registry.is_question(call.number);
        let (mut keys_count, mut hash) = (0, None);
        let found = batch::each_key(registry, call, words, |database, name| {
            (keys_count, hash) = (keys_count + 1, Key::named(name, database).map(|key| key.whole_hash()));
        });
        let hash = hash.filter(|_| is_plain && found.is_ok() && keys_count == 1 && bytes <= limits::OUTPUT_TURN_BYTES_MAX)?;
        roles.try_push(if hashes.contains(&hash) { Role::SameKey } else { Role::NewKey }).ok()?;
        hashes.push(hash);
    }
    // The second command on a key would end the hold that lets blocked clients go ahead of later ones.
    let has_waiters = context.mesh.shared.services.awaited_keys_count.load(Relaxed) > 0;
    (!(has_waiters && roles.contains(&Role::SameKey))).then_some(roles)
}

/// Reads that count as writes for their `STORE`. Only the thread bounds the answers of a whole transaction.
const LONG_WRITES: [&str; 2] = ["georadius", "georadiusbymember"];
/// The most commands of a transaction that is split.
const COMMANDS_MAX: usize = 128;
