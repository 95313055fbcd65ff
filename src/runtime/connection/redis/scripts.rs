//! Chooses where a script runs in a ring, or any other command that may access keys that it has not declared.
//!
//! | keys | closed: only declared keys | open: any key of its database, or the node |
//! |---|---|---|
//! | none | here | the thread |
//! | one | its coordinator | the thread |
//! | several | here, if this core has all and none involves another node; else the thread | the thread |
//!
//! Lives here: this choice for one command. Not here: the choice for a transaction (`redis::txn`) or on a standalone node
//! (`redis::route`), the transaction thread, which the table calls "the thread" (`node::redis::txn`).

use crate::buffer::Buffer;
use crate::call::batch::reach;
use crate::call::scripts::{BUSY, Reach};
use crate::call::words::with_words;
use crate::command::{Call, Command, Error, Reply, Value, Verb};
use crate::key::Key;
use crate::protocol::Framing;
use crate::routing::Place;
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::{self, Outcome};
use crate::runtime::connection::redis::txn;
use crate::runtime::context::Context;

/// The place where a command runs.
#[derive(Clone, Copy, PartialEq)]
enum Way {
    /// The client's core, because the command has no keys.
    Here,
    /// The coordinator of its key, which may be a node that does not know the script.
    Coordinator,
    /// This core, if none of the keys involves another node; otherwise the transaction thread.
    HereIfAlone,
    Thread,
}

/// Executes a command that may access undeclared keys, or sends it on. `None` if it takes the usual path.
pub(in crate::runtime::connection) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (call, words): (Call, &[u8]),
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    match with_words(words, call.is_line, |words| choose(context, call, words)) {
        Way::Here => return Some(dispatch::execute_at(Place::Here, client, requester, command, framing, context, output)),
        Way::Coordinator | Way::HereIfAlone if txn::key_here(context, std::iter::once((call, words))).is_some() => {
            return None;
        }
        Way::Coordinator => {
            let (scripts, registry) = (&context.mesh.shared.services.scripts, context.protocol.registry);
            let texts = scripts.named_by(registry, std::iter::once((call, words)));
            let (call, words) = texts.put_into_call(registry, call, words)?;
            let command = Command { verb: Verb::Call(call), value: Value::Bytes(&words), ..*command };
            return Some(dispatch::execute(client, requester, &command, framing, context, output));
        }
        Way::HereIfAlone | Way::Thread => {}
    }
    // The transaction thread is running the long script, or may need the script's core.
    if context.mesh.shared.services.scripts.runs.has_busy() {
        return Some(refuse_as_busy(client, command, framing, context, output));
    }
    Some(super::pass_to_thread(client, requester, (call, words), framing, context))
}

/// Answers `BUSY` to a request that would have to wait for a long script.
#[cold]
pub(in crate::runtime::connection) fn refuse_as_busy(
    client: &mut ClientState,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let reply = Reply::Error(Error::Line(BUSY));
    super::count_error(&reply, framing, &mut context.commands);
    client.answer(framing, command.key.bytes, &reply, output);
    Outcome::Done
}

#[inline]
fn choose(context: &Context, call: Call, words: &[&[u8]]) -> Way {
    let (registry, routes) = (context.protocol.registry, &context.shard.routes);
    let Some(spec) = registry.spec(call.number) else { return Way::Thread };
    let reach = reach::of_words(registry, &context.mesh.shared.services.scripts, spec, words).unwrap_or(Reach::Closed);
    // The transaction thread registers the watches of tracked keys.
    if reach != Reach::Closed || call.is_tracked {
        return Way::Thread;
    }
    let (mut count, mut first, mut has_one_core) = (0, None, true);
    let note_key = |at: usize| {
        let core = Key::named(words[at], call.database).map(|key| routes.core_of(key.hash));
        has_one_core &= *first.get_or_insert(core) == core;
        count += 1;
    };
    // The command itself rejects a wrong number of keys.
    _ = spec.each_key(words.len(), |at| words[at], note_key);
    match count {
        0 => Way::Here,
        1 => Way::Coordinator,
        _ if has_one_core => Way::HereIfAlone,
        _ => Way::Thread,
    }
}
