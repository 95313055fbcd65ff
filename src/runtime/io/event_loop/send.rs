//! Sends the output: one send per connection and turn, and a backlog for the rest.
//!
//! ```text
//!   queue_output --+-- a range of the turn's output --> push_sends --> enter --> collect --> unsent bytes --+
//!                  +-- large values, or the reader is behind ----------------------------------> backlog <--+
//! ```
//!
//! The turn's sends never wait: they end during `enter`, and only incomplete ones produce a completion. So the turn's output is
//! free again as soon as `enter` returns.
//!
//! Long replies that are relayed between nodes are polled each turn, because no completion of their own socket announces the
//! next piece.
//!
//! Lives here: when output is sent. Not here: the bytes of a backlog (`io::backlog`), the frames of long replies (`peer::relay`).
//! Unsafe lives here: submissions point into the turn's output, which is not touched between the push and the `enter`.

use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};

use super::Pump;
use super::close::close_later;
use super::tls::seal_backlog;
use crate::arena::deferred::Progress;
use crate::observe::events::CloseReason;
use crate::runtime::io::backlog::Backlog;
use crate::runtime::os::sys;
use crate::runtime::os::uring::{Mark, Op};
use crate::runtime::tls::Layer;

/// Sends between two polls of the other cores' queues: about 60 microseconds.
const SENDS_SLICE_COUNT: usize = 16;

impl Pump {
    pub(super) fn flush_connections(&mut self) {
        self.core.claim_seats();
        let mut to_flush = std::mem::take(&mut self.core.to_flush);
        for id in to_flush.drain(..) {
            let Some(connection) = self.core.connections.get(id as usize) else { continue };
            if connection.is_blocked() && self.sockets[id as usize].as_ref().is_some_and(|s| s.backlog.is_none()) {
                self.resume_conversation(id);
                continue;
            }
            let (start, bodies_start) = (self.output.bytes.len(), self.output.bodies.len());
            self.core.flush(id, &mut self.output);
            self.queue_output(id, start, bodies_start);
            match self.sockets[id as usize].as_mut() {
                Some(socket) if self.core.connections[id as usize].is_closing() => {
                    close_later(socket, id, &mut self.closers);
                }
                Some(socket) if socket.receiving => self.consider_moving(id),
                _ => {}
            }
        }
        self.core.to_flush = to_flush;
    }

    /// Queues the output that a connection has written from `start` on, to be sent at the end of the turn.
    pub(super) fn queue_output(&mut self, id: u32, start: usize, bodies_start: usize) {
        let Some(socket) = self.sockets[id as usize].as_mut() else {
            self.output.bytes.truncate(start);
            self.output.bodies.truncate(bodies_start);
            return;
        };
        let end = self.output.bytes.len();
        let has_bodies = self.output.bodies.len() > bodies_start;
        if end == start && !has_bodies {
            return;
        }
        self.core.context.shard.counters.bytes_written += (end - start) as u64;
        if socket.backlog.is_none() && !has_bodies && u32::try_from(end).is_ok() {
            match &mut socket.output {
                None => {
                    socket.output = Some((start as u32, end as u32));
                    self.senders.push(id);
                    return;
                }
                Some((_, previous)) if *previous as usize == start => {
                    *previous = end as u32;
                    return;
                }
                Some(_) => {}
            }
        }
        let backlog = socket.backlog.get_or_insert_with(|| Backlog::new(&self.core.context.held_bytes));
        if let Some((start, end)) = socket.output.take() {
            backlog.put(&self.output.bytes[start as usize..end as usize]);
        }
        for inset in self.output.bodies[bodies_start..].iter().filter(|inset| !inset.body.is_deferred()) {
            self.core.context.shard.counters.bytes_written += inset.len() as u64;
        }
        backlog.take_from(&mut self.output, start, bodies_start);
        self.core.connections[id as usize].unsent = true;
        self.send_backlog(id);
    }

    /// Queues one send per connection with output. The sends point into `output`, which must not change until `enter` has returned.
    pub(super) fn push_sends(&mut self) {
        self.seal_if_needed();
        self.push_sends_of(0..self.senders.len());
    }

    /// Queues the turn's sends. A core that exchanges messages submits them in slices and serves the other cores in between, or
    /// their requests would wait for all sends. Returns whether it has served any, which needs another turn.
    pub(super) fn push_sends_serving(&mut self) -> bool {
        self.seal_if_needed();
        // With a log or a ring, a reply may be sent only at the end of a turn.
        let may_serve = self.has_messaged && !self.core.has_disk() && self.core.context.shard.cluster.is_none();
        let (mut start, mut has_served) = (0, false);
        while may_serve && self.senders.len() - start > SENDS_SLICE_COUNT {
            self.push_sends_of(start..start + SENDS_SLICE_COUNT);
            start += SENDS_SLICE_COUNT;
            // The next wait reports a broken driver.
            _ = self.enter(0, None);
            if self.core.context.mesh.has_announced() {
                self.core.context.read_clocks();
                has_served |= self.core.pull();
                self.core.context.tell_news();
                self.wake_others();
            }
        }
        self.push_sends_of(start..self.senders.len());
        has_served
    }

    fn seal_if_needed(&mut self) {
        if self.layers_count > 0 {
            self.seal_output();
        }
    }

    fn push_sends_of(&mut self, senders: Range<usize>) {
        let base = self.output.bytes.as_ptr();
        for index in senders {
            let id = self.senders[index];
            let Some(socket) = &self.sockets[id as usize] else { continue };
            let Some((start, end)) = socket.output else { continue };
            // SAFETY: the range was written this turn, so it lies inside the output.
            let bytes = std::ptr::slice_from_raw_parts(unsafe { base.add(start as usize) }, (end - start) as usize);
            // SAFETY: the output is cleared only in `collect`, after the next `enter`. No socket is closed before that either.
            unsafe { self.driver.send(socket.fd.as_raw_fd(), bytes, Mark::of(Op::Send, socket.generation, id)) };
        }
    }

    /// Sends the turn's output so far, so that it stays small.
    pub(super) fn send_early(&mut self) {
        // The events of a write go before its reply, and so before those of its client's next write.
        self.core.context.tell_changes();
        self.core.publish_shard();
        self.push_sends();
        // The end of the turn reports a broken driver. Until then the output stays, because entries may point to it.
        if self.enter(0, None).is_ok() {
            self.collect();
        }
    }

    /// Takes the completions. Incomplete sends are handled at once, because the turn's output is reused.
    pub(super) fn collect(&mut self) {
        self.dying_fds.clear();
        let (completions, sockets) = (&mut self.completions, &mut self.sockets);
        let (output, held) = (&self.output, &self.core.context.held_bytes);
        let (mut leftovers, mut broken) = (false, Vec::new());
        self.driver.completions(|completion| {
            if completion.mark.op() != Op::Send {
                completions.push(completion);
                return;
            }
            let (mark, id) = (completion.mark, completion.mark.index());
            let socket = sockets.get_mut(id as usize).and_then(Option::as_mut);
            let Some(socket) = socket.filter(|socket| mark.is_of(socket.generation)) else { return };
            let Some((start, end)) = socket.output else { return };
            if completion.result < 0 && completion.result != -libc::EAGAIN {
                return broken.push(id);
            }
            let rest = &output.bytes[start as usize + completion.result.max(0) as usize..end as usize];
            let backlog = socket.backlog.get_or_insert_with(|| Backlog::new(held));
            if socket.layer.is_some() {
                backlog.put_sealed(rest)
            } else {
                backlog.put(rest)
            }
            leftovers = true;
        });
        let senders = std::mem::take(&mut self.senders);
        for &id in &senders {
            let Some(socket) = self.sockets[id as usize].as_mut() else { continue };
            socket.output = None;
            if leftovers && socket.backlog.is_some() {
                self.core.connections[id as usize].unsent = true;
                self.send_backlog(id);
            }
        }
        self.senders = senders;
        self.senders.clear();
        self.output.clear();
        if !self.core.parts.is_empty() {
            let sockets = &self.sockets;
            self.core.confirm_parts(|id| matches!(sockets.get(id as usize), Some(Some(socket)) if socket.backlog.is_none()));
        }
        broken.into_iter().for_each(|id| self.close_now(id, CloseReason::Error));
        self.close_drained();
    }

    fn send_backlog(&mut self, id: u32) {
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        let Some(backlog) = &mut socket.backlog else { return };
        if backlog.sending || backlog.is_empty() {
            return;
        }
        match backlog.write_piece() {
            None => {}
            Some((Progress::More, 0)) => {
                self.starved_at = self.core.context.at;
                return self.starved.push(id);
            }
            // The send fails then, and its completion closes the connection.
            Some((Progress::Broken, _)) => sys::shutdown(socket.fd.as_raw_fd()),
            Some((_, bytes)) => self.core.context.shard.counters.bytes_written += bytes as u64,
        }
        if let Some(records) = socket.layer.as_deref_mut().and_then(Layer::records) {
            seal_backlog(backlog, records, socket.fd.as_fd(), self.core.context.held_bytes.get());
        }
        backlog.sending = true;
        let mark = Mark::of(Op::Backlog, socket.generation, id);
        // SAFETY: the backlog is boxed and lives until this send has ended, in the socket or in `dying_sends`.
        unsafe { self.driver.send_message(socket.fd.as_raw_fd(), backlog.message(), mark) };
    }

    pub(super) fn handle_backlog(&mut self, mark: Mark, result: i32) {
        let id = mark.index();
        let socket = self.sockets.get_mut(id as usize).and_then(Option::as_mut);
        let Some(socket) = socket.filter(|socket| mark.is_of(socket.generation)) else {
            self.dying_sends.retain(|(send, _)| *send != mark);
            return;
        };
        let Some(backlog) = &mut socket.backlog else { return };
        backlog.sending = false;
        match result {
            sent if sent >= 0 => {
                backlog.advance(sent as usize);
                self.core.connections[id as usize].handle_progress();
            }
            error if error == -libc::EAGAIN || error == -libc::EINTR => {}
            _ => {
                self.close_now(id, CloseReason::Error);
                return;
            }
        }
        socket.active_s = self.core.context.second();
        if !backlog.is_empty() {
            self.send_backlog(id);
            return;
        }
        socket.backlog = None;
        self.core.connections[id as usize].unsent = false;
        if self.core.connections[id as usize].is_closing() {
            close_later(socket, id, &mut self.closers);
        } else if self.core.connections[id as usize].is_blocked() {
            self.resume_conversation(id);
        } else {
            self.resume_receive(id);
        }
    }

    /// Sends the pieces of long replies that have arrived, and requests more. Returns whether there is more to do at once.
    pub(super) fn attend_long_answers(&mut self) -> bool {
        if !self.has_long_answers() {
            return false;
        }
        let mut starved = std::mem::take(&mut self.starved);
        starved.sort_unstable();
        starved.dedup();
        starved.into_iter().for_each(|id| self.send_backlog(id));
        self.core.to_flush.append(&mut self.core.bridge.relaying);
        self.flush_connections();
        let connections = &mut self.core.connections;
        self.core.bridge.relaying.iter().any(|&id| {
            let connection = connections.get_mut(id as usize).filter(|connection| !connection.unsent);
            connection.and_then(|connection| connection.peer()).is_some_and(|peer| peer.relay.is_pushing())
        })
    }

    /// Whether this core is one end of a relay that moves. The other end may be another core, so each polls for its next piece.
    pub(super) fn has_flowing_answers(&mut self) -> bool {
        let connections = &mut self.core.connections;
        let is_flowing = |id: &u32| {
            connections.get_mut(*id as usize).and_then(|link| link.peer()).is_some_and(|peer| peer.relay.is_flowing())
        };
        // The tick is armed while a piece is being sent, before its connection starves again.
        let was_starved = self.core.context.at < self.starved_at + STARVED_LATELY_MS;
        was_starved || self.core.bridge.is_collecting() || self.core.bridge.relaying.iter().any(is_flowing)
    }

    /// Whether long replies are being relayed. The core must not park then, because the other end of a relay may be on another
    /// core.
    pub(super) fn has_long_answers(&self) -> bool {
        !self.starved.is_empty() || !self.core.bridge.relaying.is_empty()
    }

    /// Resumes reading from paused clients that read no output, because they may be blocked in their own write.
    fn review_stalls(&mut self) {
        if self.core.context.held_bytes.get() == 0 {
            return;
        }
        for id in 0..self.sockets.len() {
            let Some(socket) = self.sockets[id].as_mut().filter(|socket| socket.backlog.is_some()) else { continue };
            let connection = &mut self.core.connections[id];
            let is_paused = !socket.receiving && socket.backlog.as_ref().is_some_and(|backlog| backlog.sending);
            if is_paused && connection.handle_stall(&self.core.context) {
                // Nothing would arm a single receive again while the connection is blocked.
                socket.singles_count = 0;
                self.resume_receive(id as u32);
            }
        }
    }

    /// Checks the output that waits for slow readers, once a second. See `Deferred::review`.
    pub(super) fn review_long_answers(&mut self) {
        self.review_stalls();
        if self.core.context.arena.answers_bytes() == 0 {
            return;
        }
        self.sockets.iter_mut().flatten().filter_map(|socket| socket.backlog.as_mut()).for_each(|backlog| backlog.review());
        self.core.connections.iter_mut().filter_map(|(_, connection)| connection.peer()).for_each(|peer| peer.relay.review());
    }
}

/// A connection that has waited for a piece within so many milliseconds will probably wait for the next one.
const STARVED_LATELY_MS: u64 = 50;
