//! The requests for which a connection waits until the ordered thread sends a notice: walks, `WAIT`, and commands that wait for keys.
//!
//! Lives here: their beginning and their end at the connection, and `READONLY`. Not here: their course (`crate::ordered`), a waiting
//! client's socket (`redis::blocking`).

use super::Request;
use crate::call::batch::Batch;
use crate::call::databases::hash_tag::Home;
use crate::call::{Protocol, parse_integer};
use crate::cluster::Ack;
use crate::command::{Call, Question, Reply};
use crate::ordered::{Client, Confirmation, Notice, Task, Walk};
use crate::protocol::Head;
use crate::routing::{Reader, ShardId, Ticket};
use crate::runtime::connection::Connection;
use crate::runtime::connection::dispatch::Outcome;
use crate::runtime::connection::redis::blocking::KeyWait;
use crate::runtime::ordered::Ordered;
use crate::runtime::shared::disk_watermarks::Scope;
use crate::time::Monotonic;
use crate::types::blocking::Blocking;

/// Takes a command about no key, with the words behind its name. `None` if ordered keys have no part in it.
pub(super) fn ask(request: &mut Request<'_, '_>, question: &Question<'_>, words: &[&[u8]]) -> Option<Outcome> {
    let options = request.context.protocol;
    let is_selected = options.numbers.ordered.has(question.database);
    let has_written = request.client.ordered.as_ref().is_some_and(|memory| memory.written != 0);
    let outcome = match question.name {
        "readonly" | "readwrite" => {
            request.client.ordered.get_or_insert_default().may_be_stale = Some(question.name == "readonly");
            request.client.answer(request.framing, b"", &Reply::Ok, request.output);
            Outcome::Done
        }
        "wait" if is_selected || has_written => confirm(request, is_selected, words)?,
        // Libraries ask so whether there is such a command.
        "waitaof" if (is_selected || has_written) && words.starts_with(&[b"0", b"0"]) => {
            request.client.answer(request.framing, b"", &Reply::Encoded(b"*2\r\n:0\r\n:0\r\n"), request.output);
            Outcome::Done
        }
        "waitaof" if is_selected || has_written => request.refuse(b"", NO_WAITAOF),
        name if is_selected => {
            let protocol = if question.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
            match Walk::parse(name, words, (question.database, protocol), request.context.ns).transpose()? {
                Ok(walk) if walk.is_flush() && options.flush_disabled => {
                    request.refuse(b"", "ERR flushing is disabled on this node")
                }
                Ok(walk) if walk.tells_names() && options.dump_disabled => {
                    request.refuse(b"", "ERR telling names of keys is disabled on this node")
                }
                Ok(walk) => begin(request, Task::Walk(walk)),
                Err(line) => request.refuse(b"", line),
            }
        }
        _ => return None,
    };
    if let (Outcome::Done, Some(number)) = (&outcome, options.registry.find(question.name)) {
        request.context.commands.count(number.into(), false);
    }
    Some(outcome)
}

/// `WAIT numreplicas timeout`. Outside an ordered database the writes to the cache count too. `None` for words that the node refuses.
fn confirm(request: &mut Request<'_, '_>, is_selected: bool, words: &[&[u8]]) -> Option<Outcome> {
    let [Some(_), Some(timeout_ms @ 0..)] = <[&[u8]; 2]>::try_from(words).ok()?.map(parse_integer) else { return None };
    let context = &request.context;
    let ring = context.shard.cluster.as_ref().filter(|cluster| cluster.options.ack != Ack::One);
    let of_cache = ring.map_or(0, |cluster| cluster.view.ring.redundancy().min(cluster.view.nodes.len()).saturating_sub(1));
    let is_hasty = context.mesh.shared.services.ordered.get()?.wishes.is_hasty;
    let memory = request.client.ordered.as_deref();
    let confirmation = Confirmation {
        groups: memory.map_or(0, |memory| memory.written).max(1),
        hasty_since: memory.and_then(|memory| memory.written_at).filter(|_| is_hasty).unwrap_or(Monotonic::NEVER),
        copies_count: if is_selected { u8::MAX } else { of_cache as u8 },
        deadline: if timeout_ms == 0 { Monotonic::NEVER } else { context.at + timeout_ms as u64 },
    };
    Some(begin(request, Task::Confirm(confirmation)))
}

/// A command that may wait for its keys.
pub(super) fn wait(request: &mut Request<'_, '_>, home: Home, call: Call, words: &[u8]) -> Outcome {
    if !request.client.replies.is_empty() {
        return Outcome::Blocked;
    }
    let (mut batch, ticket) = (Batch::default(), request.asker().ticket);
    batch.push(call, words);
    let outcome = begin(request, Task::Wait(home, Blocking::new(request.context.protocol.registry, batch)));
    if let Outcome::Done = outcome {
        request.client.key_wait = Some(KeyWait { number: call.number, is_parked: false, is_core_job: false, ticket });
        request.client.replies.number_last(call.number);
        request.context.commands.count(call.number.into(), false);
        if call.writes {
            request.note_write(home);
        }
    }
    outcome
}

/// Hands a task over when all earlier requests are answered.
pub(super) fn begin(request: &mut Request<'_, '_>, task: Task) -> Outcome {
    let (asker, Request { client, framing, context, .. }) = (request.asker(), request);
    let Some(handle) =
        context.mesh.shared.services.ordered.get().filter(|handle| client.replies.is_empty() && !handle.is_full())
    else {
        return Outcome::Blocked;
    };
    handle.order(move |thread| thread.keyspace.begin(asker, task));
    if let Head::Resp(_) = framing.head {
        // A wait is withdrawn from the ordered thread only for a client with this state.
        client.ordered.get_or_insert_default();
    }
    client.await_thread(&framing.head, Scope::Nothing, context);
    Outcome::Done
}

/// Ends the wait of a client for an ordered key. Whoever asks is told whether there was one.
pub(crate) fn unblock(handle: &Ordered, (core, ticket): (ShardId, Ticket), waiter: Reader, is_error: bool) {
    handle.order(move |thread| thread.keyspace.begin(Client { core, ticket }, Task::Unblock { waiter, is_error }));
}

/// The answer that a notice of the ordered thread gives to a client, which remembers what `WAIT` and `WATCH` have found.
pub(in crate::runtime) fn answer_of(connection: &mut Connection, notice: Notice) -> Option<Vec<u8>> {
    match (notice, connection.client_mut().and_then(|client| client.ordered.as_deref_mut())) {
        (Notice::Confirmed(bytes), Some(memory)) => {
            // One group stays, so that a later `WAIT` says no more than this one.
            memory.written &= memory.written.wrapping_neg();
            memory.written_at = None;
            Some(bytes)
        }
        (Notice::Watched(versions), Some(super::Memory { watched: Some(watched), .. })) => match versions {
            Ok(versions) => {
                watched.add(versions);
                Some(b"+OK\r\n".to_vec())
            }
            Err(error) => {
                watched.home = None;
                Some(error)
            }
        },
        (Notice::Answer(bytes), _) => Some(bytes),
        _ => None,
    }
}

const NO_WAITAOF: &str =
    "ERR WAITAOF does not cover ordered keys; use WAIT: with --data_dir each copy that it counts is on a disk";
