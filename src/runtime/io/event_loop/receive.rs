//! Receives from sockets, and passes the bytes to their connections, with back-pressure.
//!
//! ```text
//!   completion --> Core::receive --> apply_flow --+-- Read:    the receive stays armed, or is armed again
//!                                                 +-- Blocked: retried (`blocked`); the receive is cancelled once input piles up
//!                                                 +-- Closing: closed when the output is sent
//! ```
//!
//! Lives here: when a socket is read. Not here: the meaning of the bytes (`connection`), the receive buffers (`driver`).

use std::os::fd::AsRawFd;

use super::Pump;
use super::close::close_later;
use crate::limits;
use crate::observe::events::CloseReason;
use crate::runtime::connection::peer::Peer;
use crate::runtime::connection::{Connection, Flow};
use crate::runtime::os::sys;
use crate::runtime::os::uring::{Completion, Mark, Op};
use crate::runtime::shared::services::ServiceId;
use crate::runtime::tls::Layer;

/// A receive of at most this many bytes is assumed to be a single request.
const SINGLE_REQUEST_BYTES: i32 = 256;
/// The number of short receives, after a long value or a pause, before a socket gets a multishot receive again.
const SINGLES_COUNT: u8 = 200;

impl Pump {
    pub(super) fn arm_receive(&mut self, id: u32) {
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        socket.receiving = true;
        // A socket that may turn out to be TLS can leave the core after its first bytes, so no other receive may be in flight.
        let is_multishot = socket.singles_count == 0 && !matches!(socket.layer.as_deref(), Some(Layer::Undecided(_)));
        self.driver.receive(socket.fd.as_raw_fd(), Mark::of(Op::Receive, socket.generation, id), is_multishot);
    }

    /// Prefetches the items for the single requests of several connections. Longer input is prefetched while it is parsed.
    pub(super) fn foresee(&mut self, batch: &[Completion]) {
        if batch.len() < 2 {
            return;
        }
        let driver = &self.driver;
        self.core.foresee(batch.iter().filter_map(|completion| {
            let short = completion.mark.op() == Op::Receive && (1..=SINGLE_REQUEST_BYTES).contains(&completion.result);
            let buffer = completion.buffer().filter(|_| short)?;
            Some((completion.mark.index(), driver.received(buffer, completion.result as usize)))
        }));
    }

    pub(super) fn handle_receive(&mut self, completion: Completion) {
        let (mark, result) = (completion.mark, completion.result);
        let id = mark.index();
        let (mut holds, mut lingers, mut has_layer) = (false, false, false);
        let live = match self.sockets.get_mut(id as usize).and_then(Option::as_mut) {
            Some(socket) if mark.is_of(socket.generation) => {
                if !completion.more() {
                    socket.receiving = false;
                    socket.cancelling = false;
                    let is_short = result < limits::RECEIVE_BUFFER_BYTES as i32;
                    socket.singles_count = socket.singles_count.saturating_sub(u8::from(is_short));
                }
                // A client that has not read its last output gets no more: its requests wait.
                // Replies of other nodes are always taken, or the nodes would wait for each other's readers.
                holds = !socket.outgoing && (socket.backlog.is_some() || socket.blocked);
                lingers = socket.lingering.is_some();
                has_layer = socket.layer.is_some();
                true
            }
            _ => false,
        };
        if lingers {
            return self.receive_lingering(id, completion);
        }
        if let Some(buffer) = completion.buffer() {
            if live && result > 0 {
                if has_layer {
                    return self.receive_layered(id, (completion, buffer), holds);
                }
                let start = (self.output.bytes.len(), self.output.bodies.len());
                let received = self.driver.received(buffer, result as usize);
                self.core.context.shard.counters.bytes_read += result as u64;
                let flow = match self.core.connections.get_mut(id as usize) {
                    Some(connection) if holds => {
                        connection.buffer(received, &self.core.context);
                        Flow::Blocked
                    }
                    _ => self.core.receive(id, received, &mut self.output),
                };
                self.driver.recycle(buffer);
                return self.follow_receive(id, completion, flow, start);
            }
            self.driver.recycle(buffer);
        }
        if !live {
            return;
        }
        match -result {
            0 => self.handle_end(id),
            libc::ENOBUFS => {
                self.driver.uring().into_iter().for_each(|uring| uring.add_buffers(2));
                self.resume_receive(id);
            }
            libc::ECANCELED | libc::EINTR | libc::EAGAIN => self.resume_receive(id),
            _ => self.close_now(id, CloseReason::Error),
        }
    }

    /// Continues a connection that has handled received bytes and returned `flow`. Its output begins at `start` (bytes, bodies).
    #[inline(always)]
    pub(super) fn follow_receive(&mut self, id: u32, completion: Completion, mut flow: Flow, start: (usize, usize)) {
        let is_full = completion.result as usize >= limits::RECEIVE_BUFFER_BYTES;
        if is_full || flow == Flow::Blocked {
            if self.core.connections[id as usize].awaits_long_value() {
                self.receive_singly(id);
            }
            flow = self.burst(id, flow, start, is_full && !completion.more());
        }
        self.queue_output(id, start.0, start.1);
        self.apply_flow(id, flow);
    }

    pub(super) fn handle_end(&mut self, id: u32) {
        let Some(connection) = self.core.connections.get_mut(id as usize) else { return };
        connection.end_of_input();
        if let Some(socket) = self.sockets[id as usize].as_mut()
            && connection.is_closing()
        {
            close_later(socket, id, &mut self.closers);
        }
    }

    /// Arms, pauses, moves or closes a socket, as its connection's `flow` requires.
    fn apply_flow(&mut self, id: u32, flow: Flow) {
        if self.core.connections.get(id as usize).is_some_and(Connection::is_peer) {
            self.follow_node(id);
        }
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        socket.active_s = self.core.context.second();
        match flow {
            Flow::Read => {
                if !socket.receiving {
                    self.resume_receive(id);
                }
                // Also after a single receive, because a request that took no hop gives no later occasion to move.
                if self.core.has_peers() && self.sockets[id as usize].as_ref().is_some_and(|socket| socket.receiving) {
                    self.consider_moving(id);
                }
            }
            Flow::Blocked => {
                let connection = &self.core.connections[id as usize];
                let is_woken_later = connection.waits_for_control() || connection.waits_for_disk(&self.core.context);
                if !socket.blocked && socket.backlog.is_none() && !is_woken_later {
                    socket.blocked = true;
                    self.note_blocked(id);
                }
                let connection = &self.core.connections[id as usize];
                let receives_singly = self.sockets[id as usize].as_ref().is_some_and(|socket| socket.singles_count > 0);
                if !connection.takes_input() {
                    self.receive_singly(id);
                } else if connection.key_waiter().is_some() || (receives_singly && connection.waits_for_control()) {
                    // The wait may be endless, so the client's disconnect must be noticed.
                    self.resume_receive(id);
                }
            }
            Flow::Closing => close_later(socket, id, &mut self.closers),
        }
    }

    /// Counts a socket as a node's once the peer has authenticated, and adds the TLS layer when the peer has switched to TLS.
    fn follow_node(&mut self, id: u32) {
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        if socket.service != ServiceId::Nodes && !socket.outgoing {
            let is_proven = self.core.connections[id as usize].peer().is_some_and(|peer| peer.is_proven());
            let services = &self.core.shared().services;
            socket.service = if is_proven { services.prove(socket.service) } else { services.begin_proof(socket.service) };
            self.has_callers = true;
        }
        match self.core.connections[id as usize].peer().and_then(Peer::take_records) {
            None => {}
            // No node connects as a peer inside a client's TLS.
            Some(_) if socket.layer.is_some() => sys::shutdown(socket.fd.as_raw_fd()),
            Some(records) => self.add_layer(id, Layer::Sealed(records)),
        }
    }

    /// Cancels the armed receive. The next receives are armed one by one.
    fn receive_singly(&mut self, id: u32) {
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        socket.singles_count = SINGLES_COUNT;
        if socket.receiving && !socket.cancelling {
            socket.cancelling = true;
            let mark = Mark::of(Op::Receive, socket.generation, id);
            self.driver.cancel(mark);
        }
    }

    /// Continues after a receive has ended without the end of input: moves the connection, leaves it paused, or arms it again.
    pub(super) fn resume_receive(&mut self, id: u32) {
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        if socket.receiving || socket.closing {
            return;
        }
        if socket.moving_to.take().is_some_and(|core| self.finish_move(id, core)) {
            return;
        }
        let connection = &self.core.connections[id as usize];
        if !connection.is_blocked() || connection.takes_input() {
            self.arm_receive(id);
        }
    }

    /// Lets a connection continue with the input that it has buffered.
    pub(super) fn resume_conversation(&mut self, id: u32) {
        let (start, bodies_start) = (self.output.bytes.len(), self.output.bodies.len());
        self.core.flush(id, &mut self.output);
        let flow = self.core.receive(id, &[], &mut self.output);
        let flow = self.burst(id, flow, (start, bodies_start), false);
        self.queue_output(id, start, bodies_start);
        self.apply_flow(id, flow);
    }
}
