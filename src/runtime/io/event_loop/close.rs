//! Closes connections: after their last reply, after a timeout, or at once.
//!
//! ```text
//!   ended:           close_later -> all replies sent -> closed
//!   HTTP, refused:   reply sent -> output shut down -> further input dropped -> the client closes, or a bound is reached -> closed
//!   HTTP, too slow:  sweep, once a second -> 408 -> as refused
//!   idle, broken, killed by an operator, late with its login:    close_now
//! ```
//!
//! A refused HTTP client lingers because closing a socket with unread input resets it, and the client may then lose its reply
//! (RFC 9112 section 9.6).
//!
//! Lives here: closing sockets. Not here: when a client is too slow (`connection`), the shutdown of a whole core (`drain`).

use std::os::fd::AsRawFd;
use std::sync::atomic::Ordering::Relaxed;

use super::drain::Drain;
use super::tls::end_records;
use super::{Pump, Socket};
use crate::limits;
use crate::observe::events::{CloseReason, What};
use crate::runtime::connection::{redis, users};
use crate::runtime::os::sys;
use crate::runtime::os::uring::{Completion, Mark, Op};

/// The bounds on the input that is still read from a refused client.
pub(super) struct Lingering {
    /// The deadline, in seconds of `Context::second`.
    until_s: u32,
    /// The bytes that may still arrive.
    bytes: usize,
}

impl Pump {
    /// Closes the connections that have nothing more to send.
    pub(super) fn close_drained(&mut self) {
        if self.closers.is_empty() {
            return;
        }
        let mut closers = std::mem::take(&mut self.closers);
        closers.retain(|&id| {
            // The index may belong to a new connection by now.
            let Some(socket) = self.sockets[id as usize].as_ref().filter(|socket| socket.closing) else { return false };
            let waiting = self.core.connections.get(id as usize).is_some_and(|connection| !connection.is_drained());
            if socket.backlog.is_none() && !waiting {
                if !self.linger(id) {
                    self.close_now(id, CloseReason::Normal);
                }
                return false;
            }
            // It waits for a core, its reader or the control plane. The end of that wait calls `close_later` again.
            if let Some(socket) = self.sockets[id as usize].as_mut() {
                socket.closing = false;
            }
            false
        });
        self.closers.append(&mut closers);
    }

    /// Closes the connections that the control plane has just killed, before any further reply is sent.
    pub(super) fn close_dismissed(&mut self) {
        let dismissed: Vec<u32> = self.core.to_flush.iter().copied().filter(|&id| self.core.is_dismissed(id)).collect();
        // If a part of this turn's output stayed unsent, the connection would have to look truncated.
        if dismissed.iter().any(|&id| self.sockets[id as usize].as_ref().is_some_and(|socket| socket.output.is_some())) {
            self.send_early();
        }
        dismissed.into_iter().for_each(|id| self.close_now(id, CloseReason::Normal));
    }

    pub(super) fn close_now(&mut self, id: u32, reason: CloseReason) {
        let Some(mut socket) = self.take_socket(id) else { return };
        let is_dismissed = self.core.is_dismissed(id);
        self.core.close(id);
        end_records(&mut socket);
        self.remove_layer(&mut socket);
        if !socket.outgoing {
            self.core.note_connection(What::Closed(socket.address, reason), socket.fd.as_raw_fd());
            let shared = self.core.shared();
            shared.cores[self.core.id().0 as usize].connections.fetch_sub(1, Relaxed);
            shared.services.leave(socket.service);
        }
        if socket.output.is_some() || socket.backlog.is_some() {
            // A new owner of this index in the same turn sends for itself. A backlog may have taken over this turn's output.
            self.senders.retain(|&sender| sender != id);
        }
        let sending = socket.backlog.as_ref().is_some_and(|backlog| backlog.sending);
        if self.core.draining || is_dismissed {
            sys::hang_up(socket.fd.as_raw_fd());
        } else if socket.receiving || sending {
            sys::shutdown(socket.fd.as_raw_fd());
        }
        if let Some(backlog) = socket.backlog.take().filter(|_| sending) {
            self.dying_sends.push((Mark::of(Op::Backlog, socket.generation, id), backlog));
        }
        if socket.receiving || sending {
            self.dying_fds.push(socket.fd);
        }
    }

    /// Closes idle connections, and those past their deadlines. Called once a second.
    pub(super) fn sweep(&mut self) {
        let second = self.core.context.second();
        self.swept_s = second;
        self.idle_timeout_s = self.core.shared().services.event_loops.idle_timeout_s(self.idle_timeout_s);
        self.review_long_answers();
        self.accept_for_others();
        if self.core.shared().services.settings.limits_output() {
            self.enforce_output_limits();
        }
        if self.layers_count > 0 {
            self.sweep_layers();
        }
        if self.drain.as_ref().is_none_or(Drain::accepts) {
            std::mem::take(&mut self.resting).into_iter().for_each(|index| self.arm_accept(index));
        }
        let (serves_http, has_callers) =
            (std::mem::take(&mut self.core.context.serves_http), std::mem::take(&mut self.has_callers));
        for id in users::overdue_logins(&mut self.core.connections, &self.core.context, has_callers) {
            self.core.context.shard.counters.idle_kicks += 1;
            self.close_now(id, CloseReason::IdleTimeout);
        }
        if self.idle_timeout_s == 0 && self.core.context.shard.cluster.is_none() && !serves_http && !has_callers {
            return;
        }
        for id in 0..self.sockets.len() as u32 {
            let Some(socket) = &self.sockets[id as usize] else { continue };
            let connection = self.core.connections.get(id as usize);
            self.has_callers |= !socket.outgoing && connection.is_some_and(|connection| connection.is_peer());
            let timeout_s = connection.map_or(0, |connection| connection.patience_s(self.idle_timeout_s));
            if timeout_s > 0 && socket.active_s.saturating_add(timeout_s) <= second {
                self.core.context.shard.counters.idle_kicks += 1;
                self.close_now(id, CloseReason::IdleTimeout);
            } else if connection.is_some_and(|connection| connection.is_http()) {
                self.core.context.serves_http = true;
                self.enforce_deadlines(id);
            }
        }
    }

    /// Closes the Redis clients that leave more unread than `client-output-buffer-limit` allows.
    fn enforce_output_limits(&mut self) {
        for id in 0..self.sockets.len() {
            let Some(backlog) = self.sockets[id].as_mut().and_then(|socket| socket.backlog.as_mut()) else { continue };
            let (settings, connection) = (&self.core.shared().services.settings, self.core.connections.get(id));
            let Some(limit) = connection.and_then(|connection| redis::output_limit(connection, settings)) else { continue };
            if limit.is_exceeded(backlog.unsent_bytes(), &mut backlog.soft_count) {
                self.close_now(id as u32, CloseReason::Error);
            }
        }
    }

    /// Closes an HTTP connection that has timed out. A client that is in the middle of a request gets a reply first.
    fn enforce_deadlines(&mut self, id: u32) {
        let second = self.core.context.second();
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        if let Some(lingering) = &socket.lingering {
            if lingering.until_s < second {
                self.close_now(id, CloseReason::Normal);
            }
            return;
        }
        let connection = &mut self.core.connections[id as usize];
        if connection.unsent && socket.active_s.saturating_add(limits::HTTP_IDLE_S_MAX) <= second {
            self.core.context.shard.counters.idle_kicks += 1;
            return self.close_now(id, CloseReason::IdleTimeout);
        }
        if !connection.is_overdue(second) {
            return;
        }
        let (start, bodies_start) = (self.output.bytes.len(), self.output.bodies.len());
        connection.time_out(&mut self.core.context.shard.counters, &mut self.output);
        close_later(socket, id, &mut self.closers);
        self.queue_output(id, start, bodies_start);
    }

    /// Shuts down the output of a connection that must linger, and keeps reading. Returns false if it must be closed at once.
    fn linger(&mut self, id: u32) -> bool {
        let lingers = self.core.connections.get(id as usize).is_some_and(|connection| connection.lingers());
        let second = self.core.context.second();
        let Some(socket) = self.sockets[id as usize].as_mut().filter(|_| lingers && !self.core.draining) else { return false };
        if socket.lingering.is_none() {
            end_records(socket);
            sys::end_output(socket.fd.as_raw_fd());
            socket.lingering =
                Some(Lingering { until_s: second + limits::HTTP_LINGER_S_MAX, bytes: limits::HTTP_LINGER_BYTES_MAX });
            self.core.context.serves_http = true;
            if !socket.receiving {
                self.arm_receive(id);
            }
        }
        true
    }

    /// Discards the input of a lingering client.
    pub(super) fn receive_lingering(&mut self, id: u32, completion: Completion) {
        if let Some(buffer) = completion.buffer() {
            self.driver.recycle(buffer);
        }
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        let Some(lingering) = &mut socket.lingering else { return };
        let (goes_on, receiving) = match completion.result {
            count if count > 0 => {
                self.core.context.shard.counters.bytes_read += count as u64;
                lingering.bytes = lingering.bytes.saturating_sub(count as usize);
                (lingering.bytes > 0, socket.receiving)
            }
            error => (matches!(-error, libc::ENOBUFS | libc::ECANCELED | libc::EINTR | libc::EAGAIN), socket.receiving),
        };
        match goes_on {
            false => self.close_now(id, CloseReason::Normal),
            true if !receiving => self.arm_receive(id),
            true => {}
        }
    }
}

pub(super) fn close_later(socket: &mut Socket, id: u32, closers: &mut Vec<u32>) {
    if !socket.closing {
        socket.closing = true;
        closers.push(id);
    }
}
