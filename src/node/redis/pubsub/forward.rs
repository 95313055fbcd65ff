//! Forwards published messages to the other nodes of a ring.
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
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::cluster::view::View;
use crate::node::control::rpc::{self, Connection, PeerReply, Request, RpcClient};
use crate::node::ring::members::RingState;
use crate::node::start::start_thread;
use crate::runtime::shared::Shared;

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
}

impl Forwarder {
    /// Starts no thread before the first message.
    pub fn new(client: RpcClient, published: Arc<RingState>, shared: Arc<Shared>) -> Self {
        Self { client, published, shared, view: None, queues: HashMap::new() }
    }

    pub fn has_ring(&self) -> bool {
        self.published.view().is_some()
    }

    /// Queues a message for every other node. Never waits.
    pub fn send(&mut self, is_sharded: bool, channel: &[u8], message: &[u8]) {
        let Some(view) = self.published.view() else { return };
        if !self.view.as_ref().is_some_and(|known| Arc::ptr_eq(known, &view)) {
            self.follow(view);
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

    /// Keeps a queue for each other node of a view. A thread that cannot be started is tried again with the next message.
    fn follow(&mut self, view: Arc<View>) {
        let (mut before, mut is_complete) = (std::mem::take(&mut self.queues), true);
        for address in rpc::other_addresses(&view) {
            if let Some(queue) = before.remove(address).or_else(|| self.start(address)) {
                self.queues.insert(address.clone(), queue);
            } else {
                self.shared.services.channels.forwards_dropped.fetch_add(1, Relaxed);
                is_complete = false;
            }
        }
        self.view = is_complete.then_some(view);
    }

    fn start(&self, address: &str) -> Option<Queue> {
        let (sender, messages) = unbounded();
        let queue = Queue { sender, bytes: Arc::default() };
        let (client, shared, queued_bytes) = (self.client.clone(), self.shared.clone(), queue.bytes.clone());
        let worker = Worker { client, shared, address: address.into(), messages, queued_bytes, connection: None };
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
    connection: Option<Connection>,
}

impl Worker {
    fn run(mut self) {
        while let Some(first) = self.wait() {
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
        }
    }

    /// Waits for the next message; `None` when the target node has left the ring.
    fn wait(&mut self) -> Option<Arc<[u8]>> {
        self.messages.recv_timeout(IDLE_MAX).ok().or_else(|| {
            self.connection = None;
            self.messages.recv().ok()
        })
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
