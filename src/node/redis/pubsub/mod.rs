//! The pub/sub thread: keeps the subscriptions of a node, and delivers published messages.
//!
//! ```text
//!   SUBSCRIBE of a connection --> its core replies, and notifies this thread
//!   PUBLISH --> this thread --> the subscribers' cores --> their sockets
//!                           --> the other nodes of the ring, in batches (`forward`) --> their pub/sub threads
//! ```
//!
//! There is one thread, so that all subscribers of a channel on this node see the same order. Messages from another node arrive
//! in the order in which that node published them. `PUBLISH` counts only the subscribers on its own node, as in a Redis cluster.
//!
//! Lives here: the table of subscribers. Not here: the subscriptions of one connection (`runtime::connection::redis::pubsub`),
//! the format of replies.

mod forward;
mod inbox;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crossbeam_channel::Receiver;

use self::forward::Forwarder;
use self::inbox::Inbox;
use super::tracking::Trackers;
use crate::call::{Answer, Event, Protocol, monitor};
use crate::command::ChannelKind;
use crate::node::control::Cores;
use crate::node::control::rpc::{Caller, RpcClient};
use crate::node::ring::members::RingState;
use crate::node::start::{StartError, start_thread};
use crate::routing::{Reader, ShardId, Ticket};
use crate::runtime::connection;
use crate::runtime::connection::redis::pubsub::{Message, UNSUBSCRIBE};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::requests::{ChannelRequest, ControlRequest, OwnedControl};
use crate::types::glob;

/// The subscribers, by kind and by channel name or pattern.
#[derive(Default)]
struct Listeners([HashMap<Arc<[u8]>, BTreeSet<Reader>, ahash::RandomState>; ChannelKind::COUNT]);

/// Messages by core, each with its connection and generation.
type Deliveries = HashMap<ShardId, Vec<(u32, u32, Message)>>;

/// Size at which the buffered lines of `MONITOR` are delivered even though more requests wait.
const LINES_BYTES: usize = 16 << 10;

/// The state of the pub/sub thread.
struct Channels {
    cores: Cores,
    inbox: Inbox,
    listeners: Listeners,
    /// The messages of the current request. A core is woken once for all of them.
    deliveries: Deliveries,
    /// Sends messages to other nodes.
    forwarder: Option<Forwarder>,
    /// The event classes of `notify-keyspace-events`.
    classes: Vec<u8>,
    trackers: Trackers,
    /// Lines of `MONITOR` that are still to be delivered.
    lines: Vec<u8>,
}

/// Starts the pub/sub thread. It ends with the last core.
///
/// # Errors
/// The thread cannot be started.
pub fn start(
    requests: Receiver<ControlRequest>,
    cores: Cores,
    published: Arc<RingState>,
    caller: Option<Caller>,
) -> Result<(), StartError> {
    let client = caller.map(|caller| RpcClient::of_node(caller, &cores.shared));
    let forwarder = client.map(|client| Forwarder::new(client, published, cores.shared.clone()));
    let trackers = Trackers::new(cores.clone());
    let (listeners, deliveries, classes, lines) = Default::default();
    let inbox = Inbox::new(requests, cores.clone());
    let mut channels = Channels { cores, inbox, listeners, deliveries, forwarder, classes, trackers, lines };
    let run = move || {
        while let Some(ControlRequest { core, ticket, control, .. }) = channels.inbox.take() {
            let OwnedControl::Channels(request) = control else { continue };
            channels.cores.shared.services.channels.take(&request);
            channels.handle(core, ticket, request);
            channels.deliver();
            if channels.inbox.is_empty() || channels.lines.len() >= LINES_BYTES {
                channels.deliver_lines();
            }
        }
    };
    start_thread("pbcache-channels", run)
}

impl Channels {
    fn handle(&mut self, core: ShardId, ticket: Ticket, request: ChannelRequest) {
        let client = (core, ticket.connection, ticket.generation);
        match request {
            ChannelRequest::Listen { kind, name } => self.listeners.insert(kind, name, client),
            ChannelRequest::Ignore { kind, name } => self.listeners.remove(kind, &name, client),
            ChannelRequest::Publish { is_sharded, channel, message, is_answered } => {
                if let Some(forwarder) = &mut self.forwarder {
                    forwarder.send(is_sharded, &channel, &message);
                }
                let count = self.publish(is_sharded, &channel, &message);
                self.deliver();
                if is_answered {
                    let mut bytes = Vec::new();
                    Answer::new(&mut bytes, Protocol::Resp2).integer(count as i64);
                    self.cores.send(core.0.into(), ToCore::Reply { ticket, bytes });
                }
            }
            ChannelRequest::Heard { is_sharded, channel, message } => _ = self.publish(is_sharded, &channel, &message),
            ChannelRequest::Events { events } => events.iter().for_each(|event| self.tell_event(core, event)),
            ChannelRequest::Notify { classes } => self.classes = classes,
            ChannelRequest::Track { tracking } => self.trackers.add(client, ticket, *tracking),
            ChannelRequest::Untrack => self.trackers.remove(client),
            ChannelRequest::Changes { changes } => self.trackers.tell(changes),
            ChannelRequest::Flushed => self.trackers.tell_all(),
            ChannelRequest::RedirectLost { reader } => self.trackers.lose_redirect(reader),
            ChannelRequest::TrackAtMost { keys_max } => self.trackers.remember(keys_max),
            ChannelRequest::Ask { mut words, .. } if words.len() == 2 && words[0] == UNSUBSCRIBE => {
                self.cores.send(core.0.into(), ToCore::Reply { ticket, bytes: words.swap_remove(1) });
            }
            ChannelRequest::Ask { words, is_resp3 } => {
                let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
                let mut bytes = Vec::new();
                if !words.is_empty() {
                    self.cores.shared.services.scripts.subscribers.answer(&words, &mut Answer::new(&mut bytes, protocol));
                }
                self.cores.send(core.0.into(), ToCore::Answer { ticket, bytes, close: false });
            }
        }
    }

    /// Queues a message for all its subscribers on this node, and returns their number.
    fn publish(&mut self, is_sharded: bool, channel: &Arc<[u8]>, message: &Arc<[u8]>) -> usize {
        let count = self.listeners.address(is_sharded, channel, message, &mut self.deliveries);
        if count > 0 || !self.forwarder.as_ref().is_some_and(Forwarder::has_ring) {
            return count;
        }
        self.inbox.late_subscribers().address(is_sharded, channel, message, &mut self.deliveries)
    }

    /// Hands the published messages to the cores of their subscribers.
    fn deliver(&mut self) {
        for (core, messages) in self.deliveries.drain() {
            let deliver = move |core: &mut Core| {
                messages.into_iter().for_each(|(connection, generation, message)| core.hear(connection, generation, &message));
            };
            self.cores.send(core.0.into(), ToCore::Run(Box::new(deliver)));
        }
    }

    /// Hands the lines to the cores of the monitors.
    fn deliver_lines(&mut self) {
        if self.lines.is_empty() {
            return;
        }
        let lines: Arc<[u8]> = std::mem::take(&mut self.lines).into();
        let readers = self.cores.shared.services.channels.monitors.readers().clone();
        for reader @ (core, id, _) in readers {
            let lines = lines.clone();
            let deliver = move |core: &mut Core| {
                if core.connection_of(reader).is_some_and(|connection| connection::redis::monitor::hear(connection, &lines)) {
                    core.to_flush.push(id);
                }
            };
            self.cores.send(core.0.into(), ToCore::Run(Box::new(deliver)));
        }
    }

    /// Publishes a command's event: a line of `MONITOR`, a message published within a transaction, or a change of a key (*Redis
    /// keyspace notifications*).
    fn tell_event(&mut self, core: ShardId, event: &Event) {
        if monitor::is_line(event) {
            // The timestamp is taken here, so that the lines of all cores have ascending times.
            return monitor::put(event, std::time::UNIX_EPOCH.elapsed().unwrap_or_default(), &mut self.lines);
        }
        if let Some((channel, message, is_sharded)) = event.as_message() {
            let (channel, message) = (channel.into(), message.into());
            let request = ChannelRequest::Publish { is_sharded, channel, message, is_answered: false };
            return self.handle(core, Ticket::NOBODY, request);
        }
        let [is_wanted, by_key, by_event] = [event.class, b'K', b'E'].map(|class| self.classes.contains(&class));
        if !is_wanted {
            return;
        }
        let name = |kind: &str, of: &[u8]| [format!("__{kind}@{}__:", event.database).as_bytes(), of].concat().into();
        if by_key {
            self.listeners.address(false, &name("keyspace", &event.key), &event.name.as_bytes().into(), &mut self.deliveries);
        }
        if by_event {
            self.listeners.address(
                false,
                &name("keyevent", event.name.as_bytes()),
                &event.key.clone().into(),
                &mut self.deliveries,
            );
        }
    }
}

impl Listeners {
    fn insert(&mut self, kind: ChannelKind, name: Arc<[u8]>, client: Reader) {
        self.0[kind as usize].entry(name).or_default().insert(client);
    }

    fn remove(&mut self, kind: ChannelKind, name: &[u8], client: Reader) {
        let listeners = &mut self.0[kind as usize];
        let Some(clients) = listeners.get_mut(name) else { return };
        clients.remove(&client);
        if clients.is_empty() {
            listeners.remove(name);
        }
    }

    /// Adds a message to `deliveries` for each of its subscribers, and returns their number. Patterns are matched one after the other.
    fn address(&self, is_sharded: bool, channel: &Arc<[u8]>, message: &Arc<[u8]>, deliveries: &mut Deliveries) -> usize {
        let mut count = 0;
        let mut tell = |clients: &BTreeSet<Reader>, kind: ChannelKind, pattern: Option<&Arc<[u8]>>| {
            count += clients.len();
            for &(core, connection, generation) in clients {
                let message = Message { kind, pattern: pattern.cloned(), channel: channel.clone(), message: message.clone() };
                deliveries.entry(core).or_default().push((connection, generation, message));
            }
        };
        let kind = if is_sharded { ChannelKind::Shard } else { ChannelKind::Channel };
        if let Some(clients) = self.0[kind as usize].get(channel) {
            tell(clients, kind, None);
        }
        if !is_sharded {
            for (pattern, clients) in &self.0[ChannelKind::Pattern as usize] {
                if glob::matches(pattern, channel) {
                    tell(clients, ChannelKind::Pattern, Some(pattern));
                }
            }
        }
        count
    }
}

fn put(is_sharded: bool, channel: &[u8], message: &[u8], bytes: &mut Vec<u8>) {
    bytes.push(is_sharded.into());
    for part in [channel, message] {
        bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
        bytes.extend_from_slice(part);
    }
}

/// Decodes a batch of messages that another node has published. Stops at the first malformed one.
pub fn heard(mut bytes: &[u8]) -> impl Iterator<Item = ChannelRequest> {
    fn part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        *bytes = rest;
        Some(part)
    }
    std::iter::from_fn(move || {
        let (&is_sharded, rest) = bytes.split_first()?;
        bytes = rest;
        let (channel, message) = (part(&mut bytes)?, part(&mut bytes)?);
        Some(ChannelRequest::Heard { is_sharded: is_sharded != 0, channel: channel.into(), message: message.into() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_arrive_as_they_were_sent_and_garbage_is_none() {
        let mut bytes = Vec::new();
        put(false, b"news", b"hello", &mut bytes);
        put(true, b"", b"\0", &mut bytes);
        let names: Vec<_> = heard(&bytes)
            .map(|request| match request {
                ChannelRequest::Heard { is_sharded, channel, message } => (is_sharded, channel.to_vec(), message.to_vec()),
                _ => unreachable!("only what was heard"),
            })
            .collect();
        assert_eq!(names, [(false, b"news".to_vec(), b"hello".to_vec()), (true, vec![], vec![0])]);
        assert_eq!(heard(&bytes[..bytes.len() - 1]).count(), 1);
        assert_eq!(heard(&[0, 255, 255, 255, 255, 1]).count(), 0);
    }
}
