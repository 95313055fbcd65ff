//! Keeps the subscriptions of a node, and passes each published message to the cores of its subscribers.
//!
//! ```text
//!   PUBLISH, an event --> under one lock: for each subscriber, a delivery in the mailbox of its core --> that core's next turn
//! ```
//!
//! The lock gives all subscribers one order. It is held for one message, or for the events of one request. A message's bytes are
//! shared until a socket gets them.
//!
//! Lives here: the table of subscribers, the mailboxes, and the messages of keyspace events. Not here: the thread that calls this
//! (`pubsub_queue`), one connection's subscriptions (`connection::redis::pubsub`).

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use super::requests::ChannelRequest;
use crate::call::{Answer, Event, Protocol, glob};
use crate::command::ChannelKind;
use crate::limits::CORES_MAX;
use crate::routing::{Reader, ShardId, Ticket};
use crate::sync::lock;
use crate::types::blocking::Blocking;

/// The subscriptions of a node, and the messages that its cores have yet to take.
#[derive(Default)]
pub(crate) struct Broker {
    state: Mutex<State>,
    /// A bit for each core whose mailbox is not empty.
    has_mail: [AtomicU64; CORES_MAX.div_ceil(64)],
    /// The memory of all mailboxes.
    bytes: AtomicUsize,
}

#[derive(Default)]
struct State {
    listeners: Listeners,
    /// The event classes of `notify-keyspace-events`.
    classes: Vec<u8>,
    /// By core.
    mailboxes: Vec<Mailbox>,
}

#[derive(Default)]
struct Mailbox {
    deliveries: Vec<Delivery>,
    bytes: usize,
}

/// The subscribers, by kind and by channel name or pattern.
#[derive(Default)]
pub(crate) struct Listeners([HashMap<Arc<[u8]>, BTreeSet<Reader>, ahash::RandomState>; ChannelKind::COUNT]);

/// A channel or pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Topic {
    pub kind: ChannelKind,
    pub name: Arc<[u8]>,
}

impl Hash for Topic {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.kind as u8, &self.name).hash(hasher);
    }
}

/// A message before it is addressed.
pub(crate) struct Publication {
    pub is_sharded: bool,
    pub channel: Arc<[u8]>,
    pub message: Arc<[u8]>,
}

/// A published message.
#[derive(Clone, Debug)]
pub struct Message {
    /// The kind of subscription that matched.
    pub kind: ChannelKind,
    /// The pattern that matched the channel, for a pattern subscription.
    pub pattern: Option<Arc<[u8]>>,
    /// The channel of the message.
    pub channel: Arc<[u8]>,
    /// The payload.
    pub message: Arc<[u8]>,
}

/// Unrequested output for one connection.
pub(crate) struct Delivery {
    pub id: u32,
    pub generation: u32,
    pub push: Push,
}

/// A message, or something that later messages must not overtake.
pub(crate) enum Push {
    Message(Message),
    /// The reply to an `UNSUBSCRIBE`, with its reply slot.
    Reply {
        slot: u32,
        bytes: Vec<u8>,
    },
    Invalidation {
        /// `None` for all keys.
        keys: Option<Vec<Box<[u8]>>>,
        /// The client that tracks the keys, if it is another one.
        redirected_from: Option<Reader>,
    },
    Served(Box<Served>),
}

/// The reply to a blocked command that a core has executed.
pub(crate) struct Served {
    pub ticket: Ticket,
    /// Needed to put the elements back if the client has gone.
    pub command: Blocking,
    pub bytes: Vec<u8>,
}

impl Broker {
    /// Adds a subscription, or removes it.
    pub fn change(&self, kind: ChannelKind, name: Arc<[u8]>, client: Reader, listens: bool) {
        let listeners = &mut lock(&self.state).listeners;
        if listens { listeners.insert(kind, name, client) } else { listeners.remove(kind, &name, client) }
    }

    /// The topics that have a subscriber.
    pub fn topics(&self) -> Vec<Topic> {
        let listeners = &lock(&self.state).listeners;
        let of_kind = |kind: ChannelKind| listeners.0[kind as usize].keys().map(move |name| Topic { kind, name: name.clone() });
        ChannelKind::ALL.into_iter().flat_map(of_kind).collect()
    }

    pub fn has_topics(&self) -> bool {
        lock(&self.state).listeners.0.iter().any(|names| !names.is_empty())
    }

    pub fn subscribers_count(&self, topic: &Topic) -> usize {
        lock(&self.state).listeners.0[topic.kind as usize].get(&topic.name).map_or(0, BTreeSet::len)
    }

    pub fn set_classes(&self, classes: Vec<u8>) {
        lock(&self.state).classes = classes;
    }

    /// Passes a message to its subscribers, and returns their number. Adds the cores that must be woken to `to_wake`.
    pub fn publish(&self, publication: &Publication, to_wake: &mut Vec<ShardId>) -> usize {
        let State { listeners, mailboxes, .. } = &mut *lock(&self.state);
        self.post(listeners, publication, mailboxes, to_wake)
    }

    /// As `publish`, for subscriptions that are not in the table yet.
    pub fn publish_to(&self, listeners: &Listeners, publication: &Publication, to_wake: &mut Vec<ShardId>) -> usize {
        self.post(listeners, publication, &mut lock(&self.state).mailboxes, to_wake)
    }

    /// Publishes the change of a key (*Redis keyspace notifications*), and returns its messages.
    pub fn notify(&self, event: &Event, to_wake: &mut Vec<ShardId>) -> [Option<Publication>; 2] {
        self.post_event(&mut lock(&self.state), event, to_wake)
    }

    /// Publishes the events and messages of one request, with no other message between them.
    pub fn publish_events(&self, events: &[Event], to_wake: &mut Vec<ShardId>) {
        let state = &mut *lock(&self.state);
        for event in events {
            match Publication::of_event(event) {
                Some(publication) => _ = self.post(&state.listeners, &publication, &mut state.mailboxes, to_wake),
                None => _ = self.post_event(state, event, to_wake),
            }
        }
    }

    fn post_event(&self, state: &mut State, event: &Event, to_wake: &mut Vec<ShardId>) -> [Option<Publication>; 2] {
        let State { listeners, classes, mailboxes } = state;
        let [is_wanted, by_key, by_event] = [event.class, b'K', b'E'].map(|class| classes.contains(&class));
        let mut post = |kind: &str, subject: &[u8], message: &[u8]| {
            let channel = [format!("__{kind}@{}__:", event.database).as_bytes(), subject].concat().into();
            let publication = Publication { is_sharded: false, channel, message: message.into() };
            self.post(listeners, &publication, mailboxes, to_wake);
            publication
        };
        [
            (is_wanted && by_key).then(|| post("keyspace", &event.key, event.name.as_bytes())),
            (is_wanted && by_event).then(|| post("keyevent", event.name.as_bytes(), &event.key)),
        ]
    }

    fn post(
        &self,
        listeners: &Listeners,
        Publication { is_sharded, channel, message }: &Publication,
        mailboxes: &mut Vec<Mailbox>,
        to_wake: &mut Vec<ShardId>,
    ) -> usize {
        let (mut count, mut last_core) = (0, None);
        listeners.each(*is_sharded, channel, |client, kind, pattern| {
            // The subscribers of one core share the message's bytes.
            let bytes = if last_core.replace(client.0) == Some(client.0) { 0 } else { channel.len() + message.len() };
            let message = Message { kind, pattern: pattern.cloned(), channel: channel.clone(), message: message.clone() };
            to_wake.extend(self.put(mailboxes, client, Push::Message(message), bytes).then_some(client.0));
            count += 1;
        });
        count
    }

    /// Passes an invalidation or a reply to a client. Returns whether its core must be woken.
    pub fn push(&self, client: Reader, push: Push) -> bool {
        let bytes = match &push {
            Push::Message(message) => message.channel.len() + message.message.len(),
            Push::Reply { bytes, .. } => bytes.len(),
            Push::Served(served) => served.bytes.len(),
            Push::Invalidation { keys, .. } => keys.iter().flatten().map(|key| key.len()).sum(),
        };
        self.put(&mut lock(&self.state).mailboxes, client, push, bytes)
    }

    /// Returns whether the mailbox was empty.
    fn put(&self, mailboxes: &mut Vec<Mailbox>, (core, id, generation): Reader, push: Push, heap_bytes: usize) -> bool {
        let (index, added_bytes) = (usize::from(core.0), size_of::<Delivery>() + heap_bytes);
        if mailboxes.len() <= index {
            mailboxes.resize_with(index + 1, Mailbox::default);
        }
        let Mailbox { deliveries, bytes } = &mut mailboxes[index];
        let was_empty = deliveries.is_empty();
        if was_empty {
            self.has_mail[index / 64].fetch_or(1 << (index % 64), Relaxed);
        }
        deliveries.push(Delivery { id, generation, push });
        *bytes += added_bytes;
        self.bytes.fetch_add(added_bytes, Relaxed);
        was_empty
    }

    #[inline]
    pub fn has_mail(&self, core: ShardId) -> bool {
        self.has_mail[usize::from(core.0) / 64].load(Relaxed) & 1 << (core.0 % 64) != 0
    }

    /// Empties the mailbox of a core.
    pub fn take_mail(&self, core: ShardId) -> Vec<Delivery> {
        let mailboxes = &mut lock(&self.state).mailboxes;
        let Mailbox { deliveries, bytes } = mailboxes.get_mut(usize::from(core.0)).map(std::mem::take).unwrap_or_default();
        self.has_mail[usize::from(core.0) / 64].fetch_and(!(1 << (core.0 % 64)), Relaxed);
        self.bytes.fetch_sub(bytes, Relaxed);
        deliveries
    }

    /// The memory of the messages that no core has taken yet.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Broker").finish_non_exhaustive()
    }
}

impl Listeners {
    pub fn insert(&mut self, kind: ChannelKind, name: Arc<[u8]>, client: Reader) {
        self.0[kind as usize].entry(name).or_default().insert(client);
    }

    pub fn remove(&mut self, kind: ChannelKind, name: &[u8], client: Reader) {
        let listeners = &mut self.0[kind as usize];
        let Some(clients) = listeners.get_mut(name) else { return };
        clients.remove(&client);
        if clients.is_empty() {
            listeners.remove(name);
        }
    }

    /// Visits each subscription to a channel, with its kind and its pattern. Patterns are matched one after the other.
    fn each(&self, is_sharded: bool, channel: &[u8], mut visit: impl FnMut(Reader, ChannelKind, Option<&Arc<[u8]>>)) {
        let kind = if is_sharded { ChannelKind::Shard } else { ChannelKind::Channel };
        self.0[kind as usize].get(channel).into_iter().flatten().for_each(|&client| visit(client, kind, None));
        for (pattern, clients) in self.0[ChannelKind::Pattern as usize].iter().filter(|_| !is_sharded) {
            if glob::matches(pattern, channel) {
                clients.iter().for_each(|&client| visit(client, ChannelKind::Pattern, Some(pattern)));
            }
        }
    }
}

impl Publication {
    /// The request that makes the pub/sub thread publish it. `is_answered` is false unless a client awaits the number of receivers.
    pub fn into_request(self, is_answered: bool) -> ChannelRequest {
        ChannelRequest::Publish { is_sharded: self.is_sharded, channel: self.channel, message: self.message, is_answered }
    }

    /// The message of a `PUBLISH` within a transaction or script.
    pub fn of_event(event: &Event) -> Option<Self> {
        event.as_message().map(|(channel, message, is_sharded)| Self {
            is_sharded,
            channel: channel.into(),
            message: message.into(),
        })
    }
}

impl Message {
    /// Encodes the message for a subscriber.
    pub fn put(&self, protocol: Protocol, output: &mut Vec<u8>) {
        let word = [&b"message"[..], b"pmessage", b"smessage"][self.kind as usize];
        let parts = [Some(word), self.pattern.as_deref(), Some(&*self.channel), Some(&*self.message)];
        let mut answer = Answer::new(output, protocol);
        answer.push(parts.iter().flatten().count());
        parts.into_iter().flatten().for_each(|part| answer.bulk(part));
    }
}
