//! The pub/sub thread: handles the requests about channels that may wait, and all that follow them.
//!
//! ```text
//!   invalidations, lines of MONITOR --> this thread --> the cores of their clients
//!   PUBLISH in a ring --> this thread --> the broker --> the subscribers' cores --> their sockets
//!                                     --> the other nodes, in batches (`forward`) --> their pub/sub threads
//! ```
//!
//! Messages from another node arrive in the order in which that node published them. `PUBLISH` also counts the subscribers that
//! other nodes have announced (`announcer`, `remote`).
//!
//! Lives here: the thread. Not here: the table of subscribers (`runtime::shared::broker`), which requests come here
//! (`runtime::shared::pubsub_queue`), the format of replies.

mod announcer;
mod forward;
mod inbox;
mod remote;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_channel::Receiver;

use self::forward::Forwarder;
use self::inbox::Inbox;
pub(in crate::node) use self::remote::RemoteSubscribers;
use super::tracking::Trackers;
use crate::call::{Answer, Event, Protocol, monitor};
use crate::node::control::Cores;
use crate::node::control::rpc::{Caller, RpcClient};
use crate::node::ring::members::RingState;
use crate::node::start::{StartError, start_thread};
use crate::routing::{Reader, ShardId, Ticket};
use crate::runtime::connection;
use crate::runtime::connection::redis::pubsub::UNSUBSCRIBE;
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::broker::{Publication, Push, Topic};
use crate::runtime::shared::requests::{ChannelRequest, ControlRequest, OwnedControl};

/// Size at which the buffered lines of `MONITOR` are delivered even though more requests wait.
const LINES_BYTES: usize = 16 << 10;

/// The state of the pub/sub thread.
struct Channels {
    cores: Cores,
    inbox: Inbox,
    /// The cores that have new messages of the current request. Each is woken once for all of them.
    to_wake: Vec<ShardId>,
    /// Sends messages to other nodes.
    forwarder: Option<Forwarder>,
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
    let (inbox, shared) = (Inbox::new(requests, cores.clone()), cores.shared.clone());
    let mut channels = Channels { cores, inbox, to_wake: Vec::new(), forwarder, trackers, lines: Vec::new() };
    let run = move || {
        while let Some(ControlRequest { core, ticket, control, .. }) = channels.inbox.take() {
            let OwnedControl::Channels(request) = control else { continue };
            shared.services.channels.take(request, |request| channels.handle(core, ticket, request));
            channels.to_wake.drain(..).for_each(|core| shared.cores[usize::from(core.0)].ring_doorbell());
            channels.forwarder.iter_mut().for_each(Forwarder::keep_up);
            if channels.inbox.is_empty() || channels.lines.len() >= LINES_BYTES {
                channels.deliver_lines();
            }
        }
    };
    start_thread("pbcache-channels", run)
}

impl Channels {
    fn handle(&mut self, core: ShardId, ticket: Ticket, request: ChannelRequest) {
        let (client, broker) = ((core, ticket.connection, ticket.generation), &self.cores.shared.services.channels.broker);
        match request {
            ChannelRequest::Listen { kind, name } => self.change(Topic { kind, name }, client, true),
            ChannelRequest::Ignore { kind, name } => self.change(Topic { kind, name }, client, false),
            ChannelRequest::Publish { is_sharded, channel, message, is_answered } => {
                if let Some(forwarder) = &mut self.forwarder {
                    forwarder.send(is_sharded, &channel, &message);
                }
                let publication = Publication { is_sharded, channel, message };
                let local_count = self.publish(&publication);
                if is_answered {
                    let subscribers = &self.cores.shared.services.scripts.subscribers;
                    let count = local_count + subscribers.remote_receivers_count(&publication.channel, is_sharded);
                    let mut bytes = Vec::new();
                    Answer::new(&mut bytes, Protocol::Resp2).integer(count as i64);
                    self.cores.send(core.0.into(), ToCore::Reply { ticket, bytes });
                }
            }
            ChannelRequest::Heard { is_sharded, channel, message } => {
                _ = self.publish(&Publication { is_sharded, channel, message })
            }
            ChannelRequest::Events { events } => self.tell_events(core, events),
            ChannelRequest::Notify { classes } => {
                broker.set_classes(classes);
                self.forwarder.iter().for_each(Forwarder::wake_all);
            }
            ChannelRequest::Track { tracking } => self.trackers.add(client, ticket, *tracking),
            ChannelRequest::Untrack => self.trackers.remove(client),
            ChannelRequest::Changes { changes } => self.trackers.tell(changes),
            ChannelRequest::Flushed => self.trackers.tell_all(),
            ChannelRequest::RedirectLost { reader } => self.trackers.lose_redirect(reader),
            ChannelRequest::TrackAtMost { keys_max } => self.trackers.remember(keys_max),
            ChannelRequest::Ask { mut words, .. } if words.len() == 2 && words[0] == UNSUBSCRIBE => {
                let reply = Push::Reply { slot: ticket.slot, bytes: words.swap_remove(1) };
                self.to_wake.extend(broker.push(client, reply).then_some(core));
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

    fn change(&mut self, topic: Topic, client: Reader, listens: bool) {
        self.cores.shared.services.channels.broker.change(topic.kind, topic.name.clone(), client, listens);
        self.forwarder.iter_mut().for_each(|forwarder| forwarder.announce(&topic));
    }

    /// Queues a message for all its subscribers on this node, and returns their number.
    fn publish(&mut self, publication: &Publication) -> usize {
        let broker = &self.cores.shared.services.channels.broker;
        let count = broker.publish(publication, &mut self.to_wake);
        if count > 0 || !self.forwarder.as_ref().is_some_and(Forwarder::has_ring) {
            return count;
        }
        broker.publish_to(self.inbox.late_subscribers(), publication, &mut self.to_wake)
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

    /// Publishes a request's events: lines of `MONITOR`, messages published within a transaction, and changes of keys (*Redis
    /// keyspace notifications*).
    fn tell_events(&mut self, core: ShardId, mut events: Vec<Event>) {
        for line in events.extract_if(.., |event| monitor::is_line(event)) {
            // The timestamp is taken here, so that the lines of all cores have ascending times.
            monitor::put(&line, std::time::UNIX_EPOCH.elapsed().unwrap_or_default(), &mut self.lines);
        }
        let services = &self.cores.shared.services;
        if services.ring.is_standalone() {
            // The cores publish beside this thread, and must not come between the events of one request.
            return services.channels.broker.publish_events(&events, &mut self.to_wake);
        }
        events.iter().for_each(|event| self.tell_in_ring(core, event));
    }

    fn tell_in_ring(&mut self, core: ShardId, event: &Event) {
        if let Some(publication) = Publication::of_event(event) {
            return self.handle(core, Ticket::NOBODY, publication.into_request(false));
        }
        let queue = &self.cores.shared.services.channels;
        let publications = queue.broker.notify(event, &mut self.to_wake);
        if let Some(forwarder) = self.forwarder.as_mut().filter(|_| queue.events.is_ring_wide.load(Relaxed)) {
            publications.iter().flatten().for_each(|each| forwarder.send(false, &each.channel, &each.message));
        }
    }
}

fn put(is_sharded: bool, channel: &[u8], message: &[u8], bytes: &mut Vec<u8>) {
    bytes.push(is_sharded.into());
    put_part(channel, bytes);
    put_part(message, bytes);
}

fn put_part(part: &[u8], bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
    bytes.extend_from_slice(part);
}

fn take_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some(part)
}

/// Decodes a batch of messages that another node has published. Stops at the first malformed one.
pub fn heard(mut bytes: &[u8]) -> impl Iterator<Item = ChannelRequest> {
    std::iter::from_fn(move || {
        let (&is_sharded, rest) = bytes.split_first()?;
        bytes = rest;
        let (channel, message) = (take_part(&mut bytes)?, take_part(&mut bytes)?);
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
