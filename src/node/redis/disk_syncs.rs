//! Implements `WAITAOF`: blocks clients until their writes are on disk.
//!
//! ```text
//!   control thread --> waiters of the next round | waiters of this round --> answered at its end, or at their timeout
//!                                                  a round: every core of every member syncs its log
//! ```
//!
//! A connection does not remember which cores and nodes took its writes, so all of them sync. Clients share rounds, but only a
//! round that began after a client's command counts for that client. The waiters are bounded, because a client has one command
//! here at a time and a round ends in bounded time.
//!
//! Lives here: rounds and timeouts. Not here: the sync of one node (`node::disk`).

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, at, bounded, never, select, unbounded};

use super::keyspace::Keyspace;
use super::server::info::copies_elsewhere;
use super::{Done, NO_INTEGER, Refusal};
use crate::call::{Answer, parse_integer};
use crate::command::Reply;
use crate::node::control::rpc::{Connection, PeerReply, Request};
use crate::node::control::{Cores, Response, reply_to};
use crate::node::disk::sync_cores;
use crate::node::start::{StartError, start_thread};
use crate::node::state::NodeState;
use crate::protocol::Head;
use crate::routing::{ShardId, Ticket};
use crate::runtime::shared::requests::ControlRequest;

/// The queue to two threads, which start with the first waiter and end when this is dropped.
#[derive(Default)]
pub(super) struct Syncs(Option<Sender<Waiter>>);

struct Waiter {
    core: ShardId,
    ticket: Ticket,
    framing: Head,
    deadline: Option<Instant>,
    /// The number of replicas that a write has on other nodes.
    copies_count: usize,
}

impl Syncs {
    /// `WAITAOF numlocal numreplicas timeout`.
    pub fn wait(
        &mut self,
        node: &NodeState,
        keyspace: &Keyspace,
        words: &[&[u8]],
        request: &ControlRequest,
    ) -> Result<Response, Refusal> {
        let timeout = read_timeout(node, words)?;
        if !node.persistence.settings().has_log {
            return Ok(Response::Text(NOWHERE.into()));
        }
        let waiters = match &self.0 {
            Some(waiters) => waiters,
            None => self.0.insert(start(keyspace.clone()).map_err(|StartError(why)| format!("ERR {why}"))?),
        };
        let ControlRequest { core, ticket, framing, .. } = *request;
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let waiter = Waiter { core, ticket, framing, deadline, copies_count: copies_elsewhere(node) };
        waiters.send(waiter).map_err(|_| "ERR the node is about to end")?;
        Ok(Response::Later)
    }
}

/// Answers `WAITAOF` inside a transaction, where it does not wait and so promises nothing.
pub(super) fn answer_now(node: &NodeState, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    read_timeout(node, words)?;
    answer.array(2);
    answer.integer(0);
    answer.integer(0);
    Ok(())
}

/// Checks all arguments, and returns the timeout; `None` if the client sets none.
fn read_timeout(node: &NodeState, words: &[&[u8]]) -> Result<Option<Duration>, Refusal> {
    let local = parse_integer(words[0]).ok_or(NO_INTEGER)?;
    if !(0..=1).contains(&local) {
        return Err("ERR value is out of range, value must between 0 and 1".into());
    }
    parse_integer(words[1]).filter(|count| *count >= 0).ok_or("ERR value is out of range, must be positive")?;
    let timeout_ms = parse_integer(words[2]).ok_or("ERR timeout is not an integer or out of range")?;
    let timeout_ms = u64::try_from(timeout_ms).map_err(|_| "ERR timeout is negative")?;
    if local == 1 && !node.persistence.settings().has_log {
        return Err("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.".into());
    }
    Ok((timeout_ms > 0).then(|| Duration::from_millis(timeout_ms)))
}

fn start(keyspace: Keyspace) -> Result<Sender<Waiter>, StartError> {
    let ((sender, waiters), (begin, begun), (end, ended)) = (unbounded(), bounded(1), bounded(1));
    let cores = keyspace.cores.clone();
    start_thread("pbcache-sync", move || {
        let mut connections = HashMap::new();
        for () in begun {
            _ = end.send(sync_cores(&keyspace.cores, TIMEOUT).and_then(|()| sync_members(&keyspace, &mut connections)));
        }
    })?;
    start_thread("pbcache-waitaof", move || serve(&cores, &waiters, &begin, &ended))?;
    Ok(sender)
}

fn serve(cores: &Cores, waiters: &Receiver<Waiter>, begin: &Sender<()>, ended: &Receiver<Result<(), String>>) {
    let tell = |waiter: Waiter, text: &str| {
        reply_to(cores, waiter.core, waiter.ticket, waiter.framing, &Reply::Text(text.as_bytes()), false);
    };
    let (mut current, mut next) = (None::<Vec<Waiter>>, Vec::<Waiter>::new());
    loop {
        let deadline = current.iter().flatten().chain(&next).filter_map(|waiter| waiter.deadline).min();
        select! {
            recv(waiters) -> waiter => {
                let Ok(waiter) = waiter else { return };
                next.extend([waiter].into_iter().chain(waiters.try_iter()));
            }
            recv(ended) -> result => {
                let Ok(result) = result else { return };
                for waiter in current.take().into_iter().flatten() {
                    let text = match &result {
                        Ok(()) => format!("*2\r\n:1\r\n:{}\r\n", waiter.copies_count),
                        Err(why) => format!("-ERR writes may not be on disk: {}\r\n", why.replace(['\r', '\n'], " ")),
                    };
                    tell(waiter, &text);
                }
            }
            recv(deadline.map_or_else(never, at)) -> _ => {
                let now = Instant::now();
                let is_late = |waiter: &mut Waiter| waiter.deadline.is_some_and(|deadline| deadline <= now);
                for list in current.iter_mut().chain([&mut next]) {
                    list.extract_if(.., is_late).for_each(|waiter| tell(waiter, NOWHERE));
                }
            }
        }
        if current.is_none() && !next.is_empty() {
            current = Some(std::mem::take(&mut next));
            _ = begin.send(());
        }
    }
}

/// Makes the other members that own keys sync, over connections that are kept by address.
fn sync_members(keyspace: &Keyspace, connections: &mut HashMap<String, Option<Connection>>) -> Result<(), String> {
    let Some((view, client)) = keyspace.published.view().zip(keyspace.rpc_client()) else { return Ok(()) };
    connections.retain(|address, _| view.nodes.iter().any(|node| node.entry.address == *address));
    for node in view.nodes.iter().filter(|node| node.peer != view.me && node.entry.weight > 0) {
        let kept = connections.entry(node.entry.address.clone()).or_default();
        let why = match client.call_over(kept, &node.entry.address, Request::SyncLog) {
            Ok(PeerReply::Text(_)) => continue,
            Ok(PeerReply::Refused(why)) => why,
            Ok(PeerReply::Table(_)) => "it answers something else".into(),
            Err(error) => error.reason().into(),
        };
        return Err(format!("node {} has not synced: {why}", node.entry.id.as_str()));
    }
    Ok(())
}

/// Timeout for a sync of this node's disk.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The reply when no disk is known to have the writes.
const NOWHERE: &str = "*2\r\n:0\r\n:0\r\n";
