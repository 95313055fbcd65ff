//! A running node that belongs to a program, and stops when it is dropped.
//!
//! Lives here: its lanes, its readiness, the order of its stop. Not here: the node's threads (`node`).

use std::fmt;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::near_cache::Nearby;
use super::{Builder, Client, Error, Pending};
use crate::call::Registry;
use crate::node::options::Config;
use crate::node::{self, Ending};
use crate::routing::Routes;
use crate::runtime::core::embedded::queue::Queue;
use crate::runtime::core::embedded::slot::Signal;
use crate::runtime::core::embedded::{Lane, is_core_thread};

/// A cache node on threads of this process, alone or in a ring.
///
/// Dropping it stops it, as [`Node::stop`] does.
pub struct Node {
    /// `None` once it has stopped.
    running: Option<node::Node>,
    client: Client,
    endings: crossbeam_channel::Receiver<Ending>,
}

impl Node {
    /// The options of a new node.
    pub fn builder() -> Builder {
        Builder::new()
    }

    pub(super) fn start(config: Config, registry: &'static Registry) -> Result<Self, Error> {
        let (routes, item_bytes_max) =
            (Routes::new(config.options.cores, config.options.buckets), config.options.item_bytes_max);
        let running = node::Node::start_from(config, registry).map_err(|error| Error::Start(error.0))?;
        let cores = &running.cores;
        let queues: Vec<_> = (0..cores.inboxes.len()).map(|core| Queue::new(&cores.shared, core)).collect();
        for (core, queue) in queues.iter().enumerate() {
            let lane = Lane::new(Arc::clone(queue));
            cores.ask_one(core, move |core| core.open_lane(lane));
        }
        let (pinned, nearby) = (cores.shared.databases.pinned.clone(), Nearby::new(&cores.shared));
        let client = Client::new(queues, routes, item_bytes_max as usize, registry, pinned, nearby);
        Ok(Self { endings: running.endings(), running: Some(running), client })
    }

    /// A handle for commands. It may outlive the node: its commands then end with [`Error::Stopped`].
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// The first TCP address that the node listens on, which other nodes can join.
    pub fn address(&self) -> Option<SocketAddr> {
        self.running.as_ref()?.address
    }

    /// Ends when the node holds its share of the ring's items, and no member refuses it; at once for a standalone node. The founder of a ring
    /// with copies waits 3 s or for a second member, since it may belong to a ring that runs already.
    ///
    /// Commands work before that. In a rolling restart, wait for it before you stop the next process.
    pub fn ready(&self) -> Pending<()> {
        let (signal, slot) = Signal::new();
        if let Some(running) = &self.running {
            running.when_ready(|| {}, move || signal.give());
        }
        Pending::of(poll_fn(move |task| slot.poll(task.waker()).map(|given| given.map(drop).map_err(Error::from))))
    }

    /// Why the node asks to be stopped, if it does: it has left its ring, or was removed from it. Told once.
    pub fn ending(&self) -> Option<Ending> {
        self.endings.try_recv().ok()
    }

    /// Answers the commands that are under way, gives other nodes what only this one has, and ends all threads.
    ///
    /// Blocks for some milliseconds; for up to 20 s if other nodes or the disk are slow. The node stays a member of its ring.
    ///
    /// # Errors
    /// [`Error::Unknown`] if items may not have reached the disk. The node has stopped all the same.
    ///
    /// # Panics
    /// On a thread of the node itself, which it would wait for.
    pub fn stop(mut self) -> Result<(), Error> {
        self.end().map_err(Error::Unknown)
    }

    fn end(&mut self) -> Result<(), String> {
        let Some(running) = self.running.take() else { return Ok(()) };
        assert!(
            !is_core_thread(),
            "a node was stopped on a data core, which it would wait for; drop it on a thread of your own"
        );
        let (queues, deadline) = (self.client.queues(), Instant::now() + LAST_ANSWERS_WAIT);
        queues.iter().for_each(|queue| queue.close());
        while !queues.iter().all(|queue| queue.is_idle()) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        running.try_stop()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(sentence) = self.end() {
            log::error!("{sentence}");
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// How long a stop waits for the answers to the program's commands: as long as for those of other clients.
const LAST_ANSWERS_WAIT: Duration = Duration::from_secs(5);
