//! Executes `XREAD` and `XREADGROUP` in a ring. Each key's coordinator runs the command for its key, so no stream is copied or locked.
//!
//! ```text
//!   the last id of each `$`, or whether each key has the group --> read all keys at once --> join the replies
//! ```
//!
//! Lives here: the requests of one attempt, and its reply. Not here: when a blocked client makes one (`node::redis::txn::blocking`).

use super::{Nodes, Outcome, Request};
use crate::call::{Answer, Protocol, Registry};
use crate::command::Call;
use crate::key::KeyName;
use crate::resp::errors::{self, ErrorCode, ErrorKind};
use crate::types::blocking::{Blocking, framed};
use crate::types::stream::{self, LOOK};

/// The requests of a first attempt.
struct Plan {
    /// For an `XREADGROUP` on several keys, one for each key: does it have the group?
    checks: Vec<Request>,
    /// The index of the first key whose id is invalid.
    first_invalid: Option<usize>,
    reads: Vec<Request>,
}

/// Makes the first attempt at a command, and rewrites it for later attempts. `None` unless it is a valid read of streams.
pub(crate) async fn try_first(
    nodes: &mut impl Nodes,
    registry: &Registry,
    command: &mut Blocking,
    now_ms: u64,
) -> Option<Outcome> {
    let looks = command.with_request(now_ms, |call, request| looks_at_ends(registry, call, request))?;
    let mut ends = ask(nodes, looks).await.into_iter();
    if let Err(reply) = command.resolve_ends(|_, _| ends.next().unwrap_or_default()) {
        return Some(Outcome::Answered(reply));
    }
    let Plan { checks, first_invalid, mut reads } =
        command.with_request(now_ms, |call, request| Plan::of(registry, call, request))?;
    // No key delivers entries if another key's group or id is invalid.
    let is_missing = |reply: &[u8]| matches!(ErrorCode::of_reply(reply).kind, ErrorKind::NoGroup | ErrorKind::WrongType);
    let checked = ask(nodes, checks).await;
    if let Some(wrong) = checked.iter().enumerate().position(|(index, reply)| is_missing(reply) || first_invalid == Some(index))
    {
        reads = vec![reads.swap_remove(wrong)];
    }
    let reply = join(ask(nodes, reads).await, command);
    command.with_request(now_ms, |_, request| match request.block_ms {
        Some(_) if is_null(&reply) => Outcome::Waits(request.patience_ms(), reply),
        _ => Outcome::Answered(reply),
    })
}

impl Plan {
    fn of(registry: &Registry, call: Call, request: stream::Request<'_>) -> Self {
        let group = request.group.filter(|_| request.keys.len() > 1).map(|(group, _)| group);
        let check = |key: &&[u8]| Some(look(registry, call.database, "xpending", &[key, group?, b"-", b"+", b"0"]));
        Self {
            checks: request.keys.iter().filter_map(check).collect(),
            first_invalid: (0..request.keys.len()).find(|index| request.start(*index).is_err()),
            reads: (0..request.keys.len()).map(|index| read(call, request, index)).collect(),
        }
    }
}

fn looks_at_ends(registry: &Registry, call: Call, request: stream::Request<'_>) -> Vec<Request> {
    let at_end = request.keys.iter().zip(request.starts).filter(|(_, start)| **start == b"$" && request.group.is_none());
    at_end.map(|(key, _)| look(registry, call.database, LOOK, &[key])).collect()
}

/// The requests of a blocked client's attempt on one of its streams: one for each time that its command names the key.
pub(crate) fn reads_of(command: &Blocking, key: &KeyName) -> Vec<Request> {
    let reads = command.with_request(0, |call, request| {
        let indexes = (0..request.keys.len()).filter(|index| *request.keys[*index] == *key.name);
        indexes.map(|index| read(call, request, index)).collect()
    });
    reads.unwrap_or_default()
}

/// The command for one of its keys, without `BLOCK`.
fn read(call: Call, request: stream::Request<'_>, index: usize) -> Request {
    let (keys, starts) = (&request.keys[index..=index], &request.starts[index..=index]);
    let value = stream::Request { keys, starts, block_ms: None, ..request }.with_words(framed);
    let key = KeyName { database: call.database, name: keys[0].into() };
    Request { key, call: Call { is_line: false, ..call }, value, words: Vec::new() }
}

/// A command that only reads the key that is its first argument.
pub(crate) fn look(registry: &Registry, database: u8, name: &str, arguments: &[&[u8]]) -> Request {
    let call = Call { number: registry.find(name).unwrap_or_default(), database, ..Call::default() };
    let key = KeyName { database, name: arguments.first().copied().unwrap_or_default().into() };
    Request { key, call, value: framed(&[&[name.as_bytes()], arguments].concat()), words: Vec::new() }
}

async fn ask(nodes: &mut impl Nodes, requests: Vec<Request>) -> Vec<Vec<u8>> {
    let Some(writes) = requests.first().map(|request| request.call.writes) else { return Vec::new() };
    let replies = nodes.ask(requests).await;
    replies.into_iter().map(|reply| or_lost(reply, writes)).collect()
}

/// Replaces a reply that is missing by the client's error.
pub(crate) fn or_lost(reply: Vec<u8>, writes: bool) -> Vec<u8> {
    let lost = if writes { errors::READ_INTERRUPTED_REPLY } else { errors::KEYS_UNREACHABLE_REPLY };
    if reply.is_empty() { lost.to_vec() } else { reply }
}

/// Merges the replies of single keys into one. Entries that a group has delivered take precedence over another key's error.
pub(crate) fn join(mut replies: Vec<Vec<u8>>, command: &Blocking) -> Vec<u8> {
    let (is_error, is_resp3) = (|reply: &Vec<u8>| reply.starts_with(b"-"), command.call().0.is_resp3);
    let count = replies.iter().filter(|reply| !is_error(reply) && !is_null(reply)).count();
    match replies.iter().position(is_error) {
        Some(index) if count == 0 || !command.is_consumer() => return replies.swap_remove(index),
        _ if count == 0 || replies.len() == 1 => {
            return replies.pop().filter(|reply| !is_null(reply)).unwrap_or_else(|| null(is_resp3));
        }
        _ => {}
    }
    let mut joined = format!("{}{count}\r\n", if is_resp3 { '%' } else { '*' }).into_bytes();
    let parts = replies.iter().filter_map(|reply| reply.strip_prefix(b"*1\r\n").or_else(|| reply.strip_prefix(b"%1\r\n")));
    parts.for_each(|part| joined.extend_from_slice(part));
    joined
}

fn null(is_resp3: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    Answer::new(&mut bytes, if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }).null_array();
    bytes
}

/// Whether a read has found no entry.
pub(crate) fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"_\r\n")
}
