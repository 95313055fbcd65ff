//! The thread of the ordered keyspace, and the ways to it.
//!
//! ```text
//!   core --one batch a turn--> thread: `ordered::Keyspace` <--> links to the threads of other nodes
//!   core <--one batch a turn--'        '--> disk
//! ```
//!
//! A node without an ordered database has none of this.
//!
//! Lives here: the handle. In reading order: `mesh::ordered`, `thread`, `links`, `calls`, `socket`. Not here: Raft and the commands (`ordered`),
//! which commands come here (`connection::ordered`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};

mod calls;
pub(crate) mod disk;
mod links;
mod socket;
pub(crate) mod thread;

pub(crate) use self::calls::Caller;
pub(super) use self::links::Accepted;
use self::thread::Thread;
use super::mesh::ordered::Requests;
use crate::cluster::view::View;
use crate::limits;
use crate::ordered::Wishes;

/// Work for the thread, between two of its turns.
type Order = Box<dyn FnOnce(&mut Thread) + Send>;

/// The way to the thread, from any other.
#[derive(Debug)]
pub(crate) struct Ordered {
    orders: Sender<Order>,
    waker: mio::Waker,
    /// The thread waits in the kernel, or is about to.
    is_asleep: AtomicBool,
    /// Bytes of the requests that are on their way to the thread, and of those that it has no answer to.
    posted_bytes: AtomicUsize,
    outstanding_bytes: AtomicUsize,
    /// `--ordered_reads` and `--ordered_ack`.
    pub wishes: Wishes,
}

/// The thread's end of that way.
pub(crate) struct Inbox {
    poll: mio::Poll,
    orders: Receiver<Order>,
}

impl Ordered {
    /// # Errors
    /// No file descriptors.
    pub fn new(wishes: Wishes) -> io::Result<(Self, Inbox)> {
        let (poll, (sender, orders)) = (mio::Poll::new()?, unbounded());
        let (waker, (is_asleep, posted_bytes, outstanding_bytes)) =
            (mio::Waker::new(poll.registry(), WAKER)?, Default::default());
        Ok((Self { orders: sender, waker, is_asleep, posted_bytes, outstanding_bytes, wishes }, Inbox { poll, orders }))
    }

    /// Runs `order` on the thread, unless that has ended.
    pub fn order(&self, order: impl FnOnce(&mut Thread) + Send + 'static) {
        if self.orders.send(Box::new(order)).is_ok() && self.is_asleep.swap(false, SeqCst) {
            _ = self.waker.wake();
        }
    }

    /// Runs a function on the thread, and waits for its result. `None` if the thread has ended, or takes longer than `timeout`.
    pub fn ask<T: Send + 'static>(
        &self,
        timeout: Duration,
        question: impl FnOnce(&mut Thread) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, answer) = bounded(1);
        self.order(move |thread| drop(sender.send(question(thread))));
        answer.recv_timeout(timeout).ok()
    }

    /// The ring has changed: the thread calls its owners, and moves groups to them.
    pub fn set_view(&self, view: Arc<View>) {
        self.order(move |thread| thread.set_view(&view));
    }

    /// Takes the connection of another node's thread.
    pub(super) fn adopt(&self, accepted: Accepted) {
        self.order(|thread| thread.adopt(accepted));
    }

    /// Hands a core's requests of this turn to the thread.
    #[cold]
    pub fn post(&self, requests: Requests) {
        self.posted_bytes.fetch_add(requests.bytes_count(), Relaxed);
        self.order(move |thread| {
            requests.iter().for_each(|((client, group, wishes), body)| thread.keyspace.submit(client, group, body, wishes));
            thread.handle().posted_bytes.fetch_sub(requests.bytes_count(), Relaxed);
        });
    }

    /// Whether a core that has collected these requests in this turn may add another.
    pub fn has_room_behind(&self, requests: &Requests) -> bool {
        requests.bytes_count() <= limits::HELD_BYTES_MAX && !self.is_full()
    }

    /// Whether further requests must wait in their connections.
    pub fn is_full(&self) -> bool {
        self.posted_bytes.load(Relaxed) + self.outstanding_bytes.load(Relaxed) > REQUESTS_BYTES_MAX
    }
}

/// The token of a socket is its node.
const WAKER: mio::Token = mio::Token(usize::MAX);
/// Requests without an answer that a node keeps, in bytes.
const REQUESTS_BYTES_MAX: usize = 64 << 20;
