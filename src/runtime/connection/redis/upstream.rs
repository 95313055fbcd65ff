//! Loads the keys of a transaction, script or multi-key command before it runs, if an upstream receives the writes of these keys.
//!
//! ```text
//!   EXEC waits --> SETRANGE user:7 0 ""  SETRANGE user:8 0 "" --> no error: EXEC is executed
//!                                                             --> an error: it is the reply, and nothing was done
//! ```
//!
//! This `SETRANGE` changes nothing, but every release with upstreams loads its key as for a write: at the key's coordinator, and
//! without serving a stale value instead. The replies are combined like those of `DEL a b`, and the client sees none. No core or
//! thread waits meanwhile.
//!
//! Lives here: these requests. Not here: which keys are needed, and the rule for a key that has left the cache again
//! (`call::upstream`).

use std::collections::BTreeSet;

use crate::buffer::Buffer;
use crate::call::upstream::{each_deleted, each_needed};
use crate::call::{Answer, Protocol};
use crate::command::{Call, Command, Control, Reply, Together, Value, Verb};
use crate::key::Key;
use crate::protocol::{Framing, Head, Step, resp};
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::{self, Outcome};
use crate::runtime::context::Context;
use crate::upstream::WriteMode;

/// The keys that still have to be loaded.
pub(in crate::runtime::connection) struct Preload {
    /// The keys that a transaction only deletes. They are loaded only for the count in its reply, so it continues if a load fails.
    /// `None` once they are answered.
    counted: Option<Names>,
    needed: Names,
}

type Names = BTreeSet<Box<[u8]>>;

/// Loads the keys of a request, which is retried until they have arrived. `None` if the request is to be executed now.
#[cold]
pub(in crate::runtime::connection) fn advance(
    client: &mut ClientState,
    requester: &Requester<'_>,
    step: &Step<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    let mut preload = match client.preload.take() {
        Some(preload) => preload,
        None => match keys_of(client, step, context) {
            Preload { counted: None, needed } if needed.is_empty() => return None,
            _ if !client.replies.is_empty() => return Some(Outcome::Blocked),
            preload => Box::new(preload),
        },
    };
    if preload.counted.take_if(|names| ask_all(client, requester, names, context, output)).is_some() {
        client.replies.take_gathered_error();
    }
    if preload.counted.is_some() || !ask_all(client, requester, &mut preload.needed, context, output) {
        client.preload = Some(preload);
        return Some(Outcome::Blocked);
    }
    let line = client.replies.take_gathered_error()?;
    let framing = match step {
        Step::Command { framing, .. } => framing,
        Step::Control { control: Control::Together(Together::Exec { watches, .. }), framing, .. } => {
            client.transaction = None;
            if *watches {
                context.forget_watched(requester.id, requester.generation);
            }
            framing
        }
        // The client has lost the rights for the request meanwhile, and this step is the next request.
        _ => return None,
    };
    client.answer(framing, b"", &Reply::Encoded(&line), output);
    Some(Outcome::Done)
}

fn keys_of(client: &ClientState, step: &Step<'_>, context: &Context) -> Preload {
    let (registry, rules) = (context.protocol.registry, context.mesh.shared.services.upstreams.rules());
    let (mut counted, mut needed) = (Names::new(), Names::new());
    let add = |names: &mut Names, database, name: &[u8]| {
        if database == 0 && rules.find(name).is_some_and(|rule| rules[rule].write != WriteMode::No) {
            names.insert(name.into());
        }
    };
    let note = |database, name: &[u8]| add(&mut needed, database, name);
    match step {
        Step::Command { command: Command { verb: Verb::Call(call), value, .. }, .. }
            if call.has_more_keys && !call.is_queued =>
        {
            each_needed(registry, [(*call, &*value.joined())], note);
        }
        Step::Control { control: Control::Together(Together::Exec { count, watches, .. }), .. } => {
            if let Some(transaction) = client.transaction.as_deref().filter(|transaction| transaction.batch(*count).is_some())
                && *count > 0
            {
                each_needed(registry, transaction.calls(), note);
                // A load changes the key's version, which would fail the watch.
                if !*watches {
                    each_deleted(registry, transaction.calls(), |database, name| add(&mut counted, database, name));
                }
            }
        }
        _ => {}
    }
    counted.retain(|name| !needed.contains(name));
    Preload { counted: Some(counted).filter(|names| !names.is_empty()), needed }
}

/// Requests as many keys as may be in flight at once. Returns true when all are answered.
fn ask_all(
    client: &mut ClientState,
    requester: &Requester<'_>,
    names: &mut Names,
    context: &mut Context,
    output: &mut Buffer,
) -> bool {
    while let Some(name) = names.first()
        && !client.replies.are_enough()
        && let Outcome::Done = ask(client, requester, name, context, output)
    {
        names.pop_first();
    }
    names.is_empty() && client.replies.is_empty()
}

fn ask(
    client: &mut ClientState,
    requester: &Requester<'_>,
    name: &[u8],
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let (Some(key), Some(number)) = (Key::named(name, 0), context.protocol.registry.find("setrange")) else {
        return Outcome::Done;
    };
    let mut words = Vec::new();
    [b"setrange", name, b"0", b""].iter().for_each(|word| Answer::new(&mut words, Protocol::Resp2).bulk(word));
    let verb = Verb::Call(Call { number, writes: true, ..Call::default() });
    let framing = Framing { head: Head::Resp(resp::Head::raw().part(false, false)), words: b"" };
    dispatch::execute_routed(client, requester, &Command { key, verb, value: Value::Bytes(&words) }, &framing, context, output)
}
