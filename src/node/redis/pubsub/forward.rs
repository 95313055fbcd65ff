//! Forwards published messages to the other nodes of a ring, and between them this node's subscribers and the ring's event classes.
//!
//! ```text
//!   pub/sub thread --+--> queue --> thread --> kept connection --> node A       a batch is the messages that were queued
//!                    +--> queue --> thread --> kept connection --> node B       while the last batch was in flight
//! ```
//!
//! A slow or unreachable node delays only its own messages. As in Redis, a message arrives at most once: a batch is sent again
//! only if the node has refused it. All queues share one copy of a message.
//!
//! Lives here: the queues and their bounds. Not here: the encoding of a batch (`pubsub`), the receiving side (`rpc_server`).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, at, bounded, never, select, unbounded};

use super::announcer::{Announcer, Changed, RENEWAL};
use crate::cluster::view::View;
use crate::node::control::rpc::{self, Connection, PeerReply, Request, RpcClient};
use crate::node::redis::server::config::events;
use crate::node::ring::members::RingState;
use crate::node::start::start_thread;
use crate::runtime::shared::Shared;
use crate::runtime::shared::broker::Topic;
use crate::sync::lock;

/// The queues to all other nodes.
pub(super) struct Forwarder {
    client: RpcClient,
    published: Arc<RingState>,
    shared: Arc<Shared>,
    /// The view that the queues were made for.
    view: Option<Arc<View>>,
    /// The queues, by node address. A thread ends when its queue is dropped.
    queues: HashMap<String, Queue>,
}

/// Encoded messages for one node.
struct Queue {
    sender: Sender<Arc<[u8]>>,
    bytes: Arc<AtomicUsize>,
    changed: Changed,
    /// Wakes the thread without a message.
    doorbell: Sender<()>,
}

impl Forwarder {
    /// Starts no thread before the first message or subscriber.
    pub fn new(client: RpcClient, published: Arc<RingState>, shared: Arc<Shared>) -> Self {
        Self { client, published, shared, view: None, queues: HashMap::new() }
    }

    pub fn has_ring(&self) -> bool {
        self.published.view().is_some()
    }

    /// Queues a message for every other node. Never waits.
    pub fn send(&mut self, is_sharded: bool, channel: &[u8], message: &[u8]) {
        self.follow();
        if self.queues.is_empty() {
            return;
        }
        let mut encoded = Vec::new();
        super::put(is_sharded, channel, message, &mut encoded);
        let encoded: Arc<[u8]> = encoded.into();
        for queue in self.queues.values() {
            if queue.bytes.load(Relaxed) < QUEUE_BYTES_MAX {
                queue.bytes.fetch_add(encoded.len() + ENTRY_BYTES, Relaxed);
                _ = queue.sender.send(encoded.clone());
            } else {
                self.shared.services.channels.forwards_dropped.fetch_add(1, Relaxed);
            }
        }
    }

    /// Has the count of a topic sent to every other node. Never waits.
    pub fn announce(&mut self, topic: &Topic) {
        if !self.shared.databases.is_cluster() {
            self.follow();
            self.queues.values().for_each(|queue| _ = lock(&queue.changed).insert(topic.clone()));
            self.wake_all();
        }
    }

    pub fn wake_all(&self) {
        self.queues.values().for_each(|queue| _ = queue.doorbell.try_send(()));
    }

    /// Follows a new view, if this node has something to tell without a message.
    pub fn keep_up(&mut self) {
        let services = &self.shared.services;
        let has_subscribers = services.scripts.subscribers.has_any() && !self.shared.databases.is_cluster();
        if !self.queues.is_empty() || has_subscribers || lock(&services.channels.events.classes).stamp_ms > 0 {
            self.follow();
        }
    }

    /// Keeps a queue for each other node of the view. A thread that cannot be started is tried again with the next request.
    fn follow(&mut self) {
        let is_new = |view: &Arc<View>| !self.view.as_ref().is_some_and(|known| Arc::ptr_eq(known, view));
        let Some(view) = self.published.view().filter(is_new) else { return };
        let own_address = view.node(view.me).map_or("", |node| &node.entry.address);
        let (mut before, mut is_complete) = (std::mem::take(&mut self.queues), true);
        for address in rpc::other_addresses(&view) {
            if let Some(queue) = before.remove(address).or_else(|| self.start(own_address, address)) {
                self.queues.insert(address.clone(), queue);
            } else {
                self.shared.services.channels.forwards_dropped.fetch_add(1, Relaxed);
                is_complete = false;
            }
        }
        self.view = is_complete.then_some(view);
    }

    fn start(&self, own_address: &str, address: &str) -> Option<Queue> {
        let ((sender, messages), (doorbell, rings)) = (unbounded(), bounded(1));
        let queue = Queue { sender, bytes: Arc::default(), changed: Changed::default(), doorbell };
        let worker = Worker {
            client: self.client.clone(),
            shared: self.shared.clone(),
            address: address.into(),
            messages,
            queued_bytes: queue.bytes.clone(),
            rings,
            announcer: (!self.shared.databases.is_cluster()).then(|| Announcer::new(own_address.into(), queue.changed.clone())),
            classes_due: None,
            connection: None,
            last_call: Instant::now(),
        };
        start_thread("pbcache-forward", move || worker.run()).ok().map(|()| queue)
    }
}

/// The thread of one queue.
struct Worker {
    client: RpcClient,
    shared: Arc<Shared>,
    address: String,
    messages: Receiver<Arc<[u8]>>,
    queued_bytes: Arc<AtomicUsize>,
    rings: Receiver<()>,
    /// `None` on a node of cluster clients, which add up the counts of all nodes themselves.
    announcer: Option<Announcer>,
    /// The time to repeat the ring's event classes, once there are any.
    classes_due: Option<Instant>,
    connection: Option<Connection>,
    last_call: Instant,
}

impl Worker {
    /// Ends when the target node has left the ring.
    fn run(mut self) {
        loop {
            self.announce();
            let idle_end = self.connection.as_ref().map(|_| self.last_call + IDLE_MAX);
            let due =
                [self.announcer.as_ref().and_then(Announcer::due), self.classes_due, idle_end].into_iter().flatten().min();
            select! {
                recv(self.messages) -> first => match first {
                    Ok(first) => self.forward(&first),
                    Err(_) => return,
                },
                recv(self.rings) -> _ => {}
                recv(due.map_or_else(never, at)) -> _ => {}
            }
            if self.last_call.elapsed() >= IDLE_MAX {
                self.connection = None;
            }
        }
    }

    fn announce(&mut self) {
        let (queue, now) = (&self.shared.services.channels, Instant::now());
        let mut call = |request: Request<'_>| {
            let reply = self.client.call_over(&mut self.connection, &self.address, request).ok();
            self.last_call = Instant::now();
            reply
        };
        if let Some(announcer) = &mut self.announcer {
            announcer.advance(&queue.broker, now, |batch| call(Request::Subscribers(batch)));
        }
        if self.classes_due.is_none_or(|due| due <= now)
            && let Some(line) = events::line(&queue.events)
        {
            call(Request::EventClasses(line.as_bytes()));
            self.classes_due = Some(Instant::now() + RENEWAL);
        }
    }

    /// Sends a message, and those behind it as far as a batch takes them.
    fn forward(&mut self, first: &[u8]) {
        let (mut batch, mut count) = (first.to_vec(), 1);
        while batch.len() < BATCH_BYTES
            && let Ok(message) = self.messages.try_recv()
        {
            batch.extend_from_slice(&message);
            count += 1;
        }
        self.queued_bytes.fetch_sub(batch.len() + count * ENTRY_BYTES, Relaxed);
        let older_count = self.messages.len();
        if let Err(why) = self.deliver(&batch) {
            log::debug!("messages for {} are lost: {why}", self.address);
            // Drop the messages from before this attempt too: a node that returns must not get stale ones.
            for message in self.messages.try_iter().take(older_count) {
                self.queued_bytes.fetch_sub(message.len() + ENTRY_BYTES, Relaxed);
            }
            self.shared.services.channels.forwards_dropped.fetch_add((count + older_count) as u64, Relaxed);
            std::thread::sleep(RETRY_PAUSE);
        }
        self.last_call = Instant::now();
    }

    fn deliver(&mut self, batch: &[u8]) -> Result<(), String> {
        for _ in 0..TRIES_MAX {
            let reply = self.client.call_over(&mut self.connection, &self.address, Request::Publish(batch));
            match reply.map_err(|error| error.at(&self.address))? {
                PeerReply::Refused(_) => std::thread::sleep(RETRY_PAUSE),
                PeerReply::Text(_) | PeerReply::Table(_) => return Ok(()),
            }
        }
        Err("the node is busy".into())
    }
}

/// Queued bytes for one node at which further messages are dropped. It equals the amount that a subscriber may leave unread.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// Approximate overhead of a queued message, in bytes.
const ENTRY_BYTES: usize = 64;
/// Size at which a batch takes no further message.
const BATCH_BYTES: usize = 256 << 10;
/// Pause after a refusal or a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Maximum attempts for a refused batch. They take 2 s, which equals the timeout for a silent node.
const TRIES_MAX: u32 = 40;
/// An idle connection is closed after this time, because the next batch would be lost if the other host restarted meanwhile.
const IDLE_MAX: Duration = Duration::from_secs(2);
