//! Retries the connections whose next request could not be taken.
//!
//! ```text
//!   blocked by its output, a queue or memory --> `Pump::blocked`      --> retried in each turn
//!   blocked by the ring's table of requests  --> `Pump::ring_waiters` --> retried in order, as far as the table has room
//! ```
//!
//! A retry parses and prefetches a batch again, so thousands of futile ones in each turn would take all the time of an overloaded core.
//!
//! Lives here: these two lists. Not here: the reasons (`connection`), pausing a socket (`receive`).

use super::{OUTPUT_FLUSH_BYTES, Pump};
use crate::runtime::connection::Connection;

impl Pump {
    /// Schedules the retry of a connection that has become blocked.
    pub(super) fn note_blocked(&mut self, id: u32) {
        if self.core.connections[id as usize].waits_for_ring() {
            self.ring_waiters.push_back(id);
            self.set_has_ring_waiters(true);
        } else {
            self.blocked.push(id);
        }
    }

    /// Retries the blocked connections. Returns whether one of them waits only for this turn's sends.
    pub(super) fn retry_blocked(&mut self) -> bool {
        let mut more_replies = false;
        let mut blocked = std::mem::take(&mut self.blocked);
        // A few retries are needed to time out a long wait.
        let at = self.core.context.at;
        let spares_waiters = self.core.context.shard.engine.waits_for_disk() && at < self.retried_all_at + STARVED_RETRY_MS;
        if !spares_waiters {
            self.retried_all_at = at;
        }
        for id in blocked.drain(..) {
            if spares_waiters && self.core.connections.get(id as usize).is_some_and(Connection::is_starved) {
                self.blocked.push(id);
            } else {
                more_replies |= self.retry(id);
            }
        }
        if self.blocked.is_empty() {
            self.blocked = blocked;
        }
        more_replies | (!self.ring_waiters.is_empty() && self.resume_ring_waiters())
    }

    /// Whether connections wait for the ring's table, and it has room.
    pub(super) fn may_resume_ring_waiters(&self) -> bool {
        !self.ring_waiters.is_empty() && self.core.context.shard.cluster.as_ref().is_none_or(|cluster| !cluster.is_crowded())
    }

    #[cold]
    fn resume_ring_waiters(&mut self) -> bool {
        let mut more_replies = false;
        while self.may_resume_ring_waiters()
            && let Some(id) = self.ring_waiters.pop_front()
        {
            self.set_has_ring_waiters(false);
            more_replies |= self.retry(id);
        }
        self.set_has_ring_waiters(!self.ring_waiters.is_empty());
        more_replies
    }

    fn set_has_ring_waiters(&mut self, has_waiters: bool) {
        self.core.context.shard.cluster.iter_mut().for_each(|cluster| cluster.has_waiting_clients = has_waiters);
    }

    /// Lets a connection continue. Returns whether it waits only for this turn's sends.
    fn retry(&mut self, id: u32) -> bool {
        let Some(socket) = self.sockets[id as usize].as_mut() else { return false };
        // With a second range of the output, both would be copied to a backlog.
        if socket.has_full_output() {
            self.blocked.push(id);
            return true;
        }
        socket.blocked = false;
        if socket.backlog.is_none() {
            self.resume_conversation(id);
        }
        let waits_for_sends =
            self.sockets[id as usize].as_ref().is_some_and(|socket| socket.blocked && socket.has_full_output());
        if self.output.bytes.len() >= OUTPUT_FLUSH_BYTES {
            self.send_early();
        }
        waits_for_sends
    }
}

/// While the disk is behind, a waiting command is retried after this many milliseconds.
const STARVED_RETRY_MS: u64 = 5;
