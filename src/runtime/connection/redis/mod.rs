//! Handles the requests that only Redis clients send: transactions, pub/sub, and commands that involve several cores.
//!
//! ```text
//!   queued --> transaction --EXEC--> one core, `txn::split`, `multi_core`, or the transaction thread (`node::redis::txn`)
//!   SUBSCRIBE --> the connection's subscriptions <-- messages from `shared::broker`
//! ```
//!
//! This code is kept apart, so that the path that every client needs fits on one screen.
//!
//! | module | job |
//! |---|---|
//! | `fast_path`, `mget` | short commands in batches; an atomic `MGET` by direct reads |
//! | `long_request` | the memory for the copies of a long request |
//! | `pipeline_order` | the order of a client's requests on different keys |
//! | `route` | where a transaction, a script or a command on several keys runs |
//! | `txn`, `scripts`, `blocking` | `MULTI` and `EXEC`; where a script runs in a ring; `BLPOP` and its relatives |
//! | `multi_core` | a request on the locked engines of several cores |
//! | `pubsub`, `tracking`, `monitor` | subscriptions; `CLIENT TRACKING`; `MONITOR` |
//! | `pushes` | the memory bound for their unrequested output |
//! | `identity` | `HELLO`, and a client's name and attributes |
//! | `records`, `upstream` | `RECORD DEL`; loading keys before a transaction or script |
//! | `redirects` | `MOVED` for cluster clients |
//! | `translated` | HTTP and meta requests that a Redis command serves |
//!
//! Lives here: dispatching these commands, and writing pushes. Not here: the transaction's queue (`txn`), the subscriptions
//! (`pubsub`).

pub(crate) mod blocking;
pub(super) mod fast_path;
pub(crate) mod identity;
pub(super) mod long_request;
pub(super) mod mget;
pub(crate) mod monitor;
pub(super) mod mset;
mod multi_core;
pub(crate) mod pipeline_order;
pub(crate) mod pubsub;
pub(super) mod pushes;
mod records;
pub(super) mod redirects;
pub(super) mod route;
pub(super) mod scripts;
pub(crate) mod tracking;
pub(super) mod translated;
pub(crate) mod txn;
pub(super) mod upstream;

use self::pubsub::{Listening, Message, publish};
use self::route::{Request, Route, Routed};
use self::txn::split;
use super::client::{ClientState, Requester};
use super::dispatch::{self, Outcome};
use super::{Connection, Conversation, users};
use crate::buffer::Buffer;
use crate::call::scripts::is_script;
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, Registry, batch};
use crate::command::{Call, ChannelKind, Channels, Command, Control, Error, Question, Reply, Together, Value, Verb};
use crate::key::Key;
use crate::limits;
use crate::observe::commands::Commands;
use crate::protocol::resp::{ABORTED, ABORTED_COUNT, Tracks};
use crate::protocol::{Framing, Head, Step};
use crate::routing::Place;
use crate::runtime::context::Context;
use crate::runtime::os::sys;
use crate::runtime::shared::disk_watermarks::Scope;
use crate::runtime::shared::requests::{ChannelRequest, OwnedControl, OwnedTogether, Pause, Tracking};
use crate::runtime::shared::settings::{OutputLimit, Settings};

/// Executes a command that is queued in a transaction, involves several cores, or may block on another core. `None` if the
/// command takes the usual path.
#[cold]
pub(super) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    call: Call,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    if crate::protocol::routed::is_unspelled(command, framing) {
        return Some(translated::execute(client, requester, command, framing, context, output));
    }
    let Value::Bytes(words) = command.value else { return None };
    if call.is_queued {
        let bytes_max = context.mesh.shared.services.refusals.transaction_bytes_max();
        client.transaction.get_or_insert_default().push_within(Call { is_queued: false, ..call }, words, bytes_max);
        client.answer(framing, b"", &Reply::Encoded(b"+QUEUED\r\n"), output);
        return Some(Outcome::Done);
    }
    if call.has_more_keys && context.protocol.registry.spec(call.number).is_some_and(crate::call::databases::records::is_delete)
    {
        return Some(records::delete(client, requester, command, framing, context, output));
    }
    if call.is_tracked {
        context.shard.engine.set_reader((context.shard.id, requester.id, requester.generation));
    }
    if call.is_message {
        return Some(publish::publish(client, requester, (call, words), framing, context, output));
    }
    if call.is_long || (call.has_more_keys && names_database(call, words, context)) {
        let name = context.protocol.registry.spec(call.number).map_or("", |spec| spec.name);
        let (is_line, is_resp3, database) = (call.is_line, call.is_resp3, call.database);
        let question = Question { name, words, is_line, is_resp3, database };
        return Some(dispatch::ask_control(client, requester, &Control::Server(question), framing, context));
    }
    if context.shard.cluster.is_some() {
        let may_reach = call.has_more_keys && context.protocol.registry.spec(call.number).is_some_and(batch::reach::may_reach);
        let is_here = match () {
            () if may_reach => return scripts::execute(client, requester, (call, words), command, framing, context, output),
            () if call.is_tracked => {
                tracking::watch_single(context, call, command, (context.shard.id, requester.id, requester.generation))
            }
            () => txn::key_here(context, std::iter::once((call, words))).is_some(),
        };
        return (!is_here).then(|| pass_to_thread(client, requester, (call, words), framing, context));
    }
    (call.has_more_keys || call.may_wait).then(|| execute_by_route(client, requester, command, framing, context, output))?
}

/// Whether a write of one key may wake a blocked client that accesses other keys, so that its route needs a choice.
#[inline(always)]
pub(super) fn may_reach_other_keys(command: &Command<'_>, context: &Context) -> bool {
    matches!(&command.verb, Verb::Call(call) if call.writes
        && context.mesh.shared.services.blocked.sources.may_contain(command.key.hash)
        && !(call.has_more_keys || call.may_wait || call.number == Call::EXEC))
}

/// Executes a command of a standalone node where its route leads. `None` if that is the core of its first key.
#[inline(never)]
pub(super) fn execute_by_route(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    let (Verb::Call(call), Value::Bytes(words)) = (command.verb, command.value) else { return None };
    let may_reach = || context.protocol.registry.spec(call.number).is_some_and(batch::reach::may_reach);
    let routed = Routed::new(Request::Call { call, words }, requester, framing, context);
    Some(match routed.route() {
        Route::OneCore if routed.footprint.cores.is_empty() => {
            dispatch::execute_at(Place::Here, client, requester, command, framing, context, output)
        }
        Route::OneCore => return None,
        // The transaction thread is running the long script, or may need the script's core.
        _ if context.mesh.shared.services.scripts.runs.has_busy() && call.has_more_keys && may_reach() => {
            scripts::refuse_as_busy(client, command, framing, context, output)
        }
        _ => multi_core::execute(client, requester, routed, framing, context, output)
            .unwrap_or_else(|| pass_to_thread(client, requester, (call, words), framing, context)),
    })
}

/// Sends a command to the transaction thread, once the client's earlier ones are answered.
fn pass_to_thread(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (call, words): (Call, &[u8]),
    framing: &Framing<'_>,
    context: &mut Context,
) -> Outcome {
    if client.replies.is_empty() {
        context.commands.count(call.number.into(), false);
    }
    dispatch::ask_control(client, requester, &Control::Together(Together::Call { call, words }), framing, context)
}

/// Handles `WATCH` and `UNWATCH`.
pub(super) fn watch(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (control, request): (&Control<'_>, Request<'_>),
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let routed = Routed::new(request, requester, framing, context);
    let outcome = multi_core::execute(client, requester, routed, framing, context, output)
        .unwrap_or_else(|| dispatch::ask_control(client, requester, control, framing, context));
    match (&outcome, request) {
        (Outcome::Blocked, _) => {}
        (Outcome::Done, Request::Unwatch) => client.transaction = None,
        (Outcome::Done, _) => client.transaction.get_or_insert_default().watches = true,
    }
    outcome
}

/// Whether this is a `COPY` with the `DB` option.
fn names_database(call: Call, words: &[u8], context: &Context) -> bool {
    let is_copy = context.protocol.registry.spec(call.number).is_some_and(|spec| spec.name == "copy");
    let has_option = |words: &[&[u8]]| words.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"db"));
    is_copy && with_words(words, call.is_line, has_option)
}

/// Counts a reply by its error code, if a Redis client receives it as an error. Returns whether it is one.
pub(super) fn count_error(reply: &Reply<'_>, framing: &Framing<'_>, commands: &mut Commands) -> bool {
    let Head::Resp(head) = framing.head else { return false };
    head.error_of(reply).inspect(|line| commands.count_error(line)).is_some()
}

/// Counts a command that the client's own core has answered.
pub(super) fn count(reply: &Reply<'_>, framing: &Framing<'_>, context: &mut Context) {
    let Head::Resp(head) = framing.head else { return };
    count_error(reply, framing, &mut context.commands);
    let (registry, place) = (context.protocol.registry, head.command());
    match reply {
        Reply::Error(Error::Arity(name)) => {
            registry.find(name).iter().for_each(|number| context.commands.reject((*number).into()));
        }
        _ if head.is_refusal() => context.commands.reject(registry.specs().len() + place),
        _ => context.commands.count(registry.specs().len() + place, reply.is_error()),
    }
}

/// The number under which a request to another thread is timed. `None` unless it is a Redis command on keys that cannot block.
pub(super) fn timed_command(control: &OwnedControl, head: &Head, registry: &Registry) -> Option<u16> {
    let Head::Resp(head) = head else { return None };
    match control {
        _ if matches!(control.scope(), Scope::Nothing) => None,
        OwnedControl::Together(OwnedTogether::Call { batch, may_wait }) => {
            batch::calls(&batch.bytes).next().filter(|_| !may_wait).map(|(call, _)| call.number)
        }
        OwnedControl::Server(question) => registry.find(question.name),
        _ => u16::try_from(registry.specs().len() + head.command()).ok(),
    }
}

/// Handles a command without keys. This core answers it if it needs only the connection; otherwise the control plane does.
pub(super) fn ask_server(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    question: &Question<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    if question.name == "client|tracking" {
        return track(client, requester, question, framing, context, output);
    }
    if matches!(question.name, "cluster|slots" | "cluster|shards") {
        client.gate.redirects.note_question(context);
    }
    if let Some(outcome) = users::answer(client, requester, question, framing, context, output) {
        return outcome;
    }
    let outcome = answer_or_ask(client, requester, question, framing, context, output);
    if let (Outcome::Done, Some(number)) = (&outcome, context.protocol.registry.find(question.name)) {
        context.commands.count(number.into(), false);
    }
    outcome
}

fn answer_or_ask(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    question: &Question<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    if question.name == "monitor" {
        let answer = monitor::begin(client, requester, context);
        client.answer(framing, b"", &Reply::Text(answer), output);
        return Outcome::Done;
    }
    // Answer here: the control thread may be waiting for the very core that the script occupies.
    if question.name == "script|kill" {
        let line = context.mesh.shared.services.scripts.runs.kill().err();
        client.answer(framing, b"", &line.map_or(Reply::Text(b"+OK\r\n"), |line| Reply::Error(Error::Line(line))), output);
        return Outcome::Done;
    }
    let mut bytes = Vec::new();
    if !identity::answer_admitted(requester.identity, &mut client.session, question, &mut bytes) {
        return dispatch::ask_control(client, requester, &Control::Server(*question), framing, context);
    }
    if question.name == identity::RESET {
        client.forget_others(requester, context);
        (client.transaction, client.listening) = (None, None);
        client.session.set_listening(false);
    }
    client.answer(framing, b"", &Reply::Text(&bytes), output);
    Outcome::Done
}

/// Handles `CLIENT TRACKING`. Turning it on needs the pub/sub thread, which finds the redirect target and enables tracking on the
/// other cores.
#[cold]
fn track(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    question: &Question<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let before = requester.identity.tracking.as_deref();
    let order = with_words(question.words, question.is_line, |words| tracking::read(&words[2..], before));
    let mut bytes = Vec::new();
    match order {
        Ok(Some(Tracking { is_broadcast: true, .. })) if context.shard.cluster.is_some() => bytes.extend_from_slice(IN_RING),
        Ok(Some(_)) if !client.replies.is_empty() => return Outcome::Blocked,
        Ok(Some(tracking)) => {
            let request = ChannelRequest::Track { tracking: Box::new(tracking) };
            return dispatch::await_control(client, requester, OwnedControl::Channels(request), framing, context);
        }
        Ok(None) => {
            if requester.identity.tracking.take().is_some() {
                context.tell_channels(client.next_ticket(requester), ChannelRequest::Untrack);
            }
            client.session.track(Tracks::No);
            bytes.extend_from_slice(b"+OK\r\n");
        }
        Err(line) => Answer::new(&mut bytes, Protocol::Resp2).error(&line),
    }
    client.answer(framing, b"", &Reply::Text(&bytes), output);
    Outcome::Done
}

/// Whether a request must wait for the end of `CLIENT PAUSE`. If so, no later request of the client is examined until then.
#[cold]
pub(super) fn pause(client: &mut ClientState, step: &Step<'_>, context: &Context) -> bool {
    let registry = context.protocol.registry;
    let may_write = |call: Call, words: &[u8]| match registry.spec(call.number) {
        Some(spec) if call.writes && is_script(spec) && context.pause != Pause::No => {
            !with_words(words, call.is_line, |words| context.mesh.shared.services.scripts.declares_no_writes(words))
        }
        // `PFCOUNT` may store the count that it has computed.
        spec => call.writes || call.is_message || spec.is_some_and(|spec| spec.name == "pfcount"),
    };
    let writes = match step {
        Step::Command { command, .. } => match (command.verb, command.value) {
            (Verb::Call(call), Value::Bytes(words)) => may_write(call, words),
            (Verb::Call(call), _) => call.writes || may_write(call, b""),
            (Verb::Get(_) | Verb::Inspect, _) => false,
            _ => true,
        },
        Step::Control { control, .. } => match control {
            Control::FlushAll { .. } => true,
            Control::Server(question) => ["flushdb", "swapdb", "move"].contains(&question.name),
            Control::Together(Together::Exec { .. }) => {
                let transaction = client.transaction.as_deref();
                transaction.is_some_and(|transaction| transaction.calls().any(|(call, words)| may_write(call, words)))
            }
            _ => false,
        },
        _ => false,
    };
    // In a ring, the first keys of a command are sent already, and the pause would split it in two.
    let has_begun = client.replies.is_midway && context.shard.cluster.is_some();
    client.paused = !has_begun && ((writes && context.pause != Pause::No) || context.pause == Pause::All);
    client.control_pending |= client.paused;
    client.paused
}

/// Whether a request is the `PING` of a client that receives invalidations or messages, and must be retried after those of earlier commands.
#[inline]
pub(super) fn awaits_earlier_pushes(
    client: &mut ClientState,
    requester: &Requester<'_>,
    head: &Head,
    context: &mut Context,
) -> bool {
    // The messages of a ring have no order.
    (gets_invalidations(requester) || (client.listening.is_some() && context.shard.cluster.is_none()))
        && matches!(head, Head::Resp(head) if head.is_ping())
        && awaits_messages(client, requester, context)
}

#[inline]
pub(super) fn gets_invalidations(requester: &Requester<'_>) -> bool {
    requester.identity.tracking.is_some() || requester.identity.is_target
}

/// Lets the messages in flight reach a client before its command. Returns true if the command must be retried after them.
#[cold]
pub(super) fn awaits_messages(client: &mut ClientState, requester: &Requester<'_>, context: &mut Context) -> bool {
    if std::mem::take(&mut client.has_given_way) {
        return false;
    }
    if client.replies.is_empty() {
        context.tell_news();
        context.tell_channels(client.next_ticket(requester), ChannelRequest::Ask { words: Vec::new(), is_resp3: false });
        client.replies.push_waiting(None, None);
        (client.control_pending, client.has_given_way) = (true, true);
    }
    true
}

/// Handles `SUBSCRIBE` and its relatives.
///
/// Only the reply to an `UNSUBSCRIBE` waits for the messages in flight. If the connection did, a `SUBSCRIBE` behind it would miss messages.
pub(super) fn change_listening(
    client: &mut ClientState,
    requester: &Requester<'_>,
    channels: Channels<'_>,
    context: &mut Context,
) {
    let (ticket, protocol) = (client.next_ticket(requester), client.session.resp_protocol());
    let reply_waits = !channels.listens && client.listening.is_some() && !gets_invalidations(requester);
    if reply_waits {
        context.tell_news();
    }
    let listening = client.listening.get_or_insert_with(|| Box::new(Listening::new(context)));
    let mut change =
        |output: &mut Vec<u8>| listening.change(channels, protocol, output, |request| context.tell_channels(ticket, request));
    if reply_waits {
        let mut reply = Vec::new();
        change(&mut reply);
        context.tell_channels(ticket, ChannelRequest::Ask { words: vec![pubsub::UNSUBSCRIBE.into(), reply], is_resp3: false });
        client.replies.push_waiting(None, None);
        client.unsubscribe_slot = Some(ticket.slot);
    } else {
        client.replies.push_bytes(change);
    }
    let (is_empty, is_monitor) = (listening.is_empty(), listening.is_monitor());
    client.session.set_listening(!is_empty);
    if is_empty && !is_monitor {
        client.listening = None;
    }
}

/// Handles `EXEC`.
pub(super) fn execute_transaction(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (count, is_resp3, watches): (u32, bool, bool),
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    let transaction = client.transaction.take().unwrap_or_default();
    let Some(batch) = transaction.batch(count) else {
        if watches {
            context.forget_watched(requester.id, requester.generation);
        }
        let line = match context.mesh.shared.services.refusals.takes_long_values() {
            _ if count == ABORTED_COUNT => ABORTED,
            _ if transaction.is_refused => txn::NO_MEMORY,
            false => txn::TOO_LONG,
            true => txn::TOO_LONG_WITH_VALUE,
        };
        let reply = Reply::Error(Error::Line(line));
        self::count(&reply, framing, context);
        client.answer(framing, b"", &reply, output);
        return Outcome::Done;
    };
    if transaction.has_messages && publish::await_subscribers(client, batch::calls(&batch.bytes), context) {
        client.transaction = Some(transaction);
        return Outcome::Blocked;
    }
    let request = Request::Exec { batch: &batch.bytes, is_resp3, watches };
    let mut routed = context.shard.cluster.is_none().then(|| Routed::new(request, requester, framing, context));
    let route = routed.as_ref().map(Routed::route);
    let name = match &mut routed {
        Some(routed) => routed.footprint.first_key.take().filter(|_| route == Some(Route::OneCore)),
        None if watches || requester.identity.tracking.is_some() => None,
        None => txn::key_here(context, batch::calls(&batch.bytes)),
    };
    let outcome = match name.as_ref().and_then(|name| Key::named(&name.name, name.database)) {
        Some(key) => {
            let is_tracked = requester.identity.tracking.is_some();
            let call = Call { number: Call::EXEC, writes: true, is_resp3, is_tracked, ..Call::default() };
            let command = Command { key, verb: Verb::Call(call), value: Value::Bytes(&batch.bytes) };
            dispatch::execute(client, requester, &command, framing, context, output)
        }
        None if route == Some(Route::Split) && split::stage(client, requester, &transaction, framing, context, output) => {
            return Outcome::Done;
        }
        None if client.replies.is_empty() => {
            let outcome = routed.and_then(|routed| multi_core::execute(client, requester, routed, framing, context, output));
            let Some(outcome) = outcome else {
                note_executed(&transaction, requester, context);
                // A long queue is moved: a copy would be one more than `long_request` has reserved.
                let request = OwnedTogether::Exec { batch: transaction.into_batch(count), is_resp3, watches };
                return dispatch::await_control(client, requester, OwnedControl::Together(request), framing, context);
            };
            outcome
        }
        None => Outcome::Blocked,
    };
    match outcome {
        Outcome::Blocked => client.transaction = Some(transaction),
        Outcome::Done => note_executed(&transaction, requester, context),
    }
    outcome
}

/// Counts the commands of a transaction, and shows them to monitors.
fn note_executed(transaction: &txn::Transaction, requester: &Requester<'_>, context: &mut Context) {
    if crate::call::monitor::is_on() {
        monitor::show_queued(transaction, requester, context);
    }
    transaction.calls().for_each(|(call, _)| context.commands.count(call.number.into(), false));
}

/// Counts a client's subscriptions to channels, patterns and shard channels.
pub fn listens(connection: &Connection) -> [usize; ChannelKind::COUNT] {
    let Some(client) = connection.client() else { return Default::default() };
    client.listening.as_ref().map_or_else(Default::default, |listening| listening.counts())
}

/// The limit on a connection's unread output; `None` if it is not a Redis client.
pub(crate) fn output_limit<'a>(connection: &Connection, settings: &'a Settings) -> Option<&'a OutputLimit> {
    let client = connection.client().filter(|client| client.session.is_resp())?;
    Some(if client.listening.is_some() { &settings.listener_output } else { &settings.normal_output })
}

/// Whether a Redis client has a request on a key in flight.
pub fn has_under_way(connection: &Connection) -> bool {
    let Some(client) = connection.client() else { return false };
    client.session.is_resp() && !client.control_pending && !client.replies.is_empty()
}

/// Delivers a published message to a connection. Returns false if it no longer subscribes to anything.
pub fn hear(connection: &mut Connection, message: &Message) -> bool {
    let Some(client) = connection.client() else { return false };
    let is_listening = client.listening.is_some() || is_unsubscribing(client);
    if is_listening {
        let protocol = client.session.resp_protocol();
        tell(connection, message.message.len() + message.channel.len(), |output| message.put(protocol, output));
    }
    is_listening
}

fn is_unsubscribing(client: &ClientState) -> bool {
    client.unsubscribe_slot.is_some_and(|slot| client.replies.is_waiting(slot))
}

/// Delivers an invalidation of some keys, or of all keys for `None`. `is_redirected` means that another client tracks them.
#[cold]
pub fn hear_changes(connection: &mut Connection, keys: Option<&[Box<[u8]>]>, is_redirected: bool) {
    let Some(client) = connection.client() else { return };
    let (protocol, is_message) = (client.session.resp_protocol(), is_redirected && client.listening.is_some());
    let bytes = keys.unwrap_or(&[]).iter().map(|key| key.len() + MESSAGE_BYTES).sum();
    tell(connection, bytes, |output| tracking::put_changes(keys, is_message, protocol, output));
}

/// Tells a tracking client that its redirect target has gone.
#[cold]
pub fn lose_redirect(connection: &mut Connection) {
    let Some(tracking) = &mut connection.identity.tracking else { return };
    tracking.is_broken = true;
    let redirect = tracking.redirect;
    if connection.client().is_some_and(|client| client.session.resp_protocol() == Protocol::Resp3) {
        tell(connection, 0, |output| tracking::put_broken(redirect, output));
    }
}

/// Queues unrequested output for a client. Closes a client that has stopped reading.
pub(super) fn tell(connection: &mut Connection, bytes: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let Conversation::Client(client) = &mut connection.conversation else { return };
    let (is_behind, bytes_max) = (connection.unsent || connection.held.is_some(), unread_bytes_max(client));
    let pushes = &mut client.pushes;
    if pushes.is_cut_off {
        return;
    }
    pushes.unread_bytes = if is_behind { pushes.unread_bytes } else { pushes.queued_bytes } + bytes + MESSAGE_BYTES;
    // A burst that the client has had no chance to read does not count against it.
    if (is_behind && pushes.unread_bytes > bytes_max) || bytes > bytes_max {
        return cut_off(client, connection.descriptor);
    }
    pushes.queued_bytes += bytes + MESSAGE_BYTES;
    // Go ahead of a blocked command, whose key may never arrive, and of the reply to a later `UNSUBSCRIBE`.
    if client.key_wait.is_some() || is_unsubscribing(client) {
        client.replies.push_ahead(write);
    } else {
        client.replies.push_bytes(write);
    }
}

/// Counts a client's queued pushes, and closes it if all clients together leave too much unread.
pub(crate) fn bound_pushes(connection: &mut Connection, context: &Context) {
    let Conversation::Client(client) = &mut connection.conversation else { return };
    client.pushes.count(context);
    if client.pushes.are_too_many(connection.unsent, unread_bytes_max(client), context) {
        cut_off(client, connection.descriptor);
    }
}

fn unread_bytes_max(client: &ClientState) -> usize {
    client.listening.as_deref().map_or(limits::LISTENER_BYTES_MAX, Listening::unread_bytes_max)
}

/// Closes a client that misses a message. It gets no later message either.
fn cut_off(client: &mut ClientState, descriptor: i32) {
    (client.input.closing, client.pushes.is_cut_off) = (true, true);
    // Otherwise its output would stay in memory until it reads.
    sys::shutdown(descriptor);
}

/// Turns tracking on for the keys that the client reads from now on.
pub fn start_tracking(connection: &mut Connection, tracking: Tracking) {
    let Some(client) = connection.client_mut() else { return };
    client.session.track(tracking.tracks);
    connection.identity.tracking = Some(Box::new(tracking));
}

/// Resumes a client at the end of `CLIENT PAUSE`. Returns whether it was paused.
pub fn go_on(connection: &mut Connection) -> bool {
    let Some(client) = connection.client_mut() else { return false };
    let was_paused = std::mem::take(&mut client.paused);
    client.control_pending &= !was_paused;
    was_paused
}

/// Applies `SWAPDB` of the databases with these ids. The client keeps the database numbers that it has selected.
pub fn swap_databases(connection: &mut Connection, places: (u8, u8)) {
    let Some(client) = connection.client_mut() else { return };
    client.session.swap_databases(places);
    client.transaction.iter_mut().for_each(|transaction| transaction.swap_databases(places));
}

const IN_RING: &[u8] =
    b"-ERR BCAST is not possible in a ring: other nodes report only the keys that were read; track without BCAST\r\n";
/// The approximate size of a message besides its channel and payload.
const MESSAGE_BYTES: usize = 32;
