//! Sends requests on the keys of ordered databases to the ordered thread. A node without such databases never runs this code.
//!
//! ```text
//!   a command, a transaction --one body in the turn's batch--> thread --its reply--> a slot in `Replies`
//!   WATCH, BLPOP, SCAN, WAIT --a task; the connection waits--> thread --a notice--> `core::ordered`
//! ```
//!
//! Every client request passes here first. A request with an ordered key is sent on or rejected, and never reaches the cache's
//! engines. `transactions` handles `WATCH` and `EXEC`; `tasks` handles the requests for which the connection waits.
//!
//! Lives here: recognising these requests, and single commands. Not here: the rules (`call::databases::ordered`,
//! `call::databases::hash_tag`), the batch (`mesh::ordered`), the thread (`runtime::ordered`).

mod tasks;
mod transactions;

pub(in crate::runtime) use self::tasks::answer_of;
pub(crate) use self::tasks::unblock;
use super::client::{ClientState, Requester};
use super::dispatch::{self, Outcome};
use super::redis;
use crate::buffer::Buffer;
use crate::call::batch::reach;
use crate::call::databases::hash_tag::{self, Home, Homes};
use crate::call::scripts::is_script;
use crate::call::words::with_words;
use crate::command::{Call, Command, Control, Error, Reply, Together, Value, Verb};
use crate::key::{KeyScratch, database_of};
use crate::limits;
use crate::ordered::{self, Client, Wishes};
use crate::protocol::{Framing, routed};
use crate::runtime::connection::redis::identity::RESET;
use crate::runtime::context::Context;
use crate::time::Monotonic;

/// A connection's state for ordered databases. A connection with this state does not move to another core.
#[derive(Default)]
pub(super) struct Memory {
    /// `READONLY` or `READWRITE`.
    may_be_stale: Option<bool>,
    /// For `WAIT`: a bit for each group that the client has written, and the send time of the first write that no `WAIT` has
    /// covered.
    written: u64,
    written_at: Option<Monotonic>,
    watched: Option<transactions::Watched>,
}

/// One request, with everything that is needed to answer it.
struct Request<'r, 'c> {
    client: &'r mut ClientState,
    requester: &'r Requester<'c>,
    framing: &'r Framing<'r>,
    context: &'r mut Context,
    output: &'r mut Buffer,
}

/// Sends a command to its Raft group, or rejects it. `None` if none of its keys is ordered.
#[inline(never)]
pub(super) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    let (keys, mut buffer) = (&context.protocol.numbers.ordered, KeyScratch::new());
    let mut request = Request { client, requester, framing, context, output };
    // A translated command comes again with its arguments, and a queued one with its whole transaction.
    if routed::is_unspelled(command, framing) {
        return None;
    } else if let (Verb::Call(call), Value::Bytes(words)) = (command.verb, command.value) {
        return (!call.is_queued && hash_tag::may_be_ordered(keys, call.database))
            .then(|| request.call(command, call, words))?;
    }
    let (place, name) = database_of(command.key.decode_into(&mut buffer)?.bytes);
    let home = Home::of(keys, place, name)?;
    Some(match framing.head.part() {
        // A pair of an `MSET` whose earlier pairs had keys of the cache.
        Some(part) if !part.sums => request.refuse(command.key.bytes, hash_tag::MIXED),
        _ => request.send(home, None, command),
    })
}

/// Handles a request that is not about a single key. `None` if it does not involve ordered keys.
#[inline(never)]
pub(super) fn control(
    client: &mut ClientState,
    requester: &Requester<'_>,
    control: &Control<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    let is_selected = client.session.told().is_some_and(|told| context.protocol.numbers.ordered.has(told.database));
    let request = &mut Request { client, requester, framing, context, output };
    match *control {
        Control::Together(Together::Exec { count, is_resp3, .. }) => return transactions::execute(request, count, is_resp3),
        Control::Together(Together::Watch { database, words, is_line }) => {
            return with_words(words, is_line, |words| transactions::watch(request, database, &words[1..]));
        }
        Control::Together(Together::Unwatch) => request.client.ordered.iter_mut().for_each(|memory| memory.watched = None),
        Control::FlushAll { .. } if is_selected => return Some(request.refuse(b"", NO_FLUSH_ALL)),
        Control::Server(question) if question.name == RESET => request.client.ordered = None,
        Control::Server(question) => {
            return with_words(question.words, question.is_line, |words| tasks::ask(request, &question, &words[1..]));
        }
        _ => {}
    }
    None
}

impl Request<'_, '_> {
    fn call(&mut self, command: &Command<'_>, call: Call, words: &[u8]) -> Option<Outcome> {
        let mut homes = Homes::new(&self.context.protocol.numbers.ordered);
        self.add_keys(&mut homes, call, words);
        let home = match homes.finish().transpose()?.and_then(|home| self.check(call, words).map(|()| home)) {
            Ok(home) => home,
            Err(line) => return Some(self.refuse(command.key.bytes, line)),
        };
        let call = Call { database: home.place, is_tracked: false, ..call };
        if call.may_wait {
            return Some(tasks::wait(self, home, call, words));
        }
        self.note_script(call, words);
        Some(self.send(home, None, &Command { verb: Verb::Call(call), ..*command }))
    }

    fn add_keys(&self, homes: &mut Homes<'_>, call: Call, words: &[u8]) {
        if let Some(spec) = self.context.protocol.registry.spec(call.number) {
            with_words(words, call.is_line, |words| homes.add_command(spec, call.database, words));
        }
    }

    /// Rejects the commands that ordered keys do not support.
    fn check(&self, call: Call, words: &[u8]) -> Result<(), &'static str> {
        let registry = self.context.protocol.registry;
        let name = registry.spec(call.number).map_or("", |spec| spec.name);
        let mut is_tracked = call.is_tracked;
        if self.requester.identity.tracking.is_some() {
            _ = crate::call::batch::each_key(registry, call, words, |_, name| is_tracked |= self.is_broadcast(name));
        }
        match () {
            () if registry.is_question(call.number) => Err(hash_tag::NOT_ALONE),
            () if name.starts_with("job|") => Err(NO_JOBS),
            () if is_tracked && !call.writes => Err(NO_TRACKING),
            () if call.is_long => Err("ERR this count is too large for an ordered key; ask for fewer elements at a time"),
            () => Ok(()),
        }
    }

    /// Whether the client tracks this key in `BCAST` mode, and so expects an invalidation for every change.
    fn is_broadcast(&self, name: &[u8]) -> bool {
        let tracking = self.requester.identity.tracking.as_deref().filter(|tracking| tracking.is_broadcast);
        tracking.is_some_and(|tracking| {
            tracking.prefixes.is_empty() || tracking.prefixes.iter().any(|prefix| name.starts_with(prefix))
        })
    }

    /// Stores the text of an `EVAL` on this node, which must be able to give it to any later leader.
    fn note_script(&self, call: Call, words: &[u8]) {
        let (registry, scripts) = (self.context.protocol.registry, &self.context.mesh.shared.services.scripts);
        if registry.spec(call.number).is_some_and(is_script) {
            reach::of_call(registry, scripts, call, words);
        }
    }

    /// Adds a command to this turn's batch.
    fn send(&mut self, home: Home, watched: Option<&transactions::Watched>, command: &Command<'_>) -> Outcome {
        let (is_read, is_call) = (command.verb.effect().is_read(), matches!(command.verb, Verb::Call(_)));
        if is_read && !is_call && self.is_broadcast(command.key.bytes) {
            return self.refuse(command.key.bytes, NO_TRACKING);
        }
        if command.value.len() > if is_call { limits::RESP_CALL_BYTES_MAX } else { limits::ORDERED_ITEM_BYTES_MAX } {
            let error = if self.client.session.is_resp() { Error::Line(TOO_LONG) } else { Error::TooLarge };
            return self.fail(command.key.bytes, error);
        }
        let (asker, Self { client, framing, context, .. }) = (self.asker(), &mut *self);
        let mesh = &mut context.mesh;
        let Some(handle) = mesh.shared.services.ordered.get().filter(|handle| handle.has_room_behind(&mesh.ordered)) else {
            return Outcome::Blocked;
        };
        let may_be_stale = client.ordered.as_ref().and_then(|memory| memory.may_be_stale).unwrap_or(handle.wishes.may_be_stale);
        mesh.ordered.push((asker, ordered::group_of(home.hash), Wishes { may_be_stale, ..handle.wishes }), |body| {
            ordered::write_home(home, watched.into_iter().flat_map(transactions::Watched::versions), body);
            ordered::write_command(command, framing, body);
        });
        dispatch::await_elsewhere(client, command, framing, context);
        if !is_read && client.session.is_resp() {
            self.note_write(home);
        }
        Outcome::Done
    }

    fn note_write(&mut self, home: Home) {
        let memory = self.client.ordered.get_or_insert_default();
        memory.written |= 1 << ordered::group_of(home.hash);
        memory.written_at.get_or_insert(self.context.at);
    }

    fn asker(&self) -> Client {
        Client { core: self.context.shard.id, ticket: self.client.next_ticket(self.requester) }
    }

    fn refuse(&mut self, key: &[u8], line: &'static str) -> Outcome {
        self.fail(key, Error::Line(line))
    }

    fn fail(&mut self, key: &[u8], error: Error) -> Outcome {
        let reply = Reply::Error(error);
        redis::count_error(&reply, self.framing, &mut self.context.commands);
        self.client.answer(self.framing, key, &reply, self.output);
        Outcome::Done
    }
}

pub(crate) const NO_JOBS: &str = "ERR jobs do not run on ordered keys; use a script or a transaction";
pub(crate) const NO_FLUSH_ALL: &str = "ERR FLUSHALL leaves ordered databases as they are; send FLUSHDB to empty this one, or FLUSHALL in a database that is not ordered";
const TOO_LONG: &str = "ERR a value of an ordered key has 128 MB at most; keep longer ones in another database";
const NO_TRACKING: &str = "ERR CLIENT TRACKING does not tell of changes of ordered keys; read them without tracking";
