//! Moves connections from one core to another.
//!
//! ```text
//!   requests keep going to one other core, which has room --+--> cancel the receive --> finish_move --> mesh --> take_over there
//!   this core has more connections than the bound ----------+
//! ```
//!
//! Lives here: handing a socket over, and taking one over. Not here: the core to which a connection belongs (`connection`), the
//! bound (`shared::steering`), new sockets (`accept`).

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;

use super::{Pump, Socket};
use crate::limits;
use crate::observe::events::{CloseReason, What};
use crate::routing::ShardId;
use crate::runtime::connection::peer::ORDERED_CORE;
use crate::runtime::io::listener;
use crate::runtime::mesh::record::Handover;
use crate::runtime::ordered::Accepted;
use crate::runtime::os::uring::{Mark, Op};
use crate::runtime::shared::services::ServiceId;
use crate::runtime::shared::steering::{self, Move};
use crate::runtime::tls::Layer;

impl Pump {
    /// Starts to move a connection if another core would serve it better. The first step cancels its receive.
    pub(super) fn consider_moving(&mut self, id: u32) {
        self.steering.refresh(self.core.shared(), self.core.context.at);
        let Some(target) = self.better_core(id) else { return };
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        if socket.cancelling || socket.backlog.is_some() || self.core.draining {
            return;
        }
        socket.moving_to = Some(target);
        socket.cancelling = true;
        let mark = Mark::of(Op::Receive, socket.generation, id);
        self.driver.cancel(mark);
        if !self.core.connections[id as usize].is_peer() {
            self.steering.plan(Move { source: self.core.id(), target });
        }
    }

    /// The core of a connection's keys if it has room, or else the least loaded core if this one has too many connections.
    #[inline]
    fn better_core(&self, id: u32) -> Option<ShardId> {
        let connection = &self.core.connections[id as usize];
        // The other core may be the one that runs the script.
        if self.core.shared().services.scripts.runs.has_long() && !connection.is_peer() {
            return None;
        }
        // A link is of use on one core only, whatever the load.
        if let Some(core) = connection.belongs_to().filter(|&core| connection.is_peer() || self.steering.has_room(core)) {
            return Some(core);
        }
        if self.steering.has_surplus(self.core.id()) && self.may_give_away(id) { self.steering.least_loaded() } else { None }
    }

    /// Whether a connection may be moved to relieve this core.
    fn may_give_away(&self, id: u32) -> bool {
        self.sockets[id as usize].as_ref().is_some_and(|socket| !socket.has_chosen_core && !socket.closing)
            && self.core.connections[id as usize].is_movable()
    }

    /// Moves a connection whose receive has ended. Returns false if it stays: the reason has passed, or the target is full by now.
    pub(super) fn finish_move(&mut self, id: u32, target: ShardId) -> bool {
        self.steering.expire();
        if self.sockets[id as usize].as_ref().is_none_or(|socket| socket.backlog.is_some() || socket.output.is_some()) {
            return false;
        }
        let connection = &self.core.connections[id as usize];
        let shared = self.core.shared();
        let belongs_there = connection.belongs_to() == Some(target);
        if belongs_there && target.0 == ORDERED_CORE {
            self.move_to_ordered(id);
            return true;
        }
        if belongs_there && connection.is_peer() {
            shared.cores[target.0 as usize].connections.fetch_add(1, Relaxed);
        } else {
            let has_reason = belongs_there || (self.may_give_away(id) && steering::exceeds_bound(shared, self.core.id()));
            if !has_reason || !steering::reserve(shared, target) {
                return false;
            }
        }
        self.move_to(id, target);
        true
    }

    /// Hands a connection to a core that counts it already.
    fn move_to(&mut self, id: u32, core: ShardId) {
        let Some(mut socket) = self.take_socket(id) else { return };
        if let Some(layer) = self.remove_layer(&mut socket) {
            self.core.shared().services.tls.check_in(socket.fd.as_raw_fd(), layer);
        }
        let Some(mut connection) = self.core.close(id) else { return };
        let identity = Some(std::mem::take(&mut connection.identity));
        let (session, input, peer) = connection.into_parts();
        self.core.shared().cores[self.core.id().0 as usize].connections.fetch_sub(1, Relaxed);
        self.core.context.shard.counters.connections_moved += 1;
        let Socket { fd, address, service, .. } = socket;
        self.send_handover(core, Handover { fd, session, input, peer, identity, address, service });
    }

    /// Hands a connection from another node's ordered thread to ours. It counts as closed here, so no drain waits for it.
    #[cold]
    fn move_to_ordered(&mut self, id: u32) {
        let Some(mut socket) = self.take_socket(id) else { return };
        let records = match self.remove_layer(&mut socket) {
            Some(Layer::Sealed(records)) => Some(records),
            _ => None,
        };
        let Some((_, later, peer)) = self.core.close(id).map(|connection| connection.into_parts()) else { return };
        self.core.note_connection(What::Closed(socket.address, CloseReason::Normal), socket.fd.as_raw_fd());
        let shared = self.core.shared();
        shared.cores[self.core.id().0 as usize].connections.fetch_sub(1, Relaxed);
        shared.services.leave(socket.service);
        if let (Some((identity, first)), Some(ordered)) =
            (peer.and_then(|peer| peer.into_caller()), shared.services.ordered.get())
        {
            ordered.adopt(Accepted { fd: socket.fd, identity, records, input: [first, later].concat() });
        }
    }

    /// Sends a connection to another core, or keeps it if the queue to that core is full.
    pub(super) fn send_handover(&mut self, core: ShardId, handover: Handover) {
        if let Err(handover) = self.core.context.mesh.hand_over(core, Box::new(handover)) {
            let cores = &self.core.shared().cores;
            cores[core.0 as usize].connections.fetch_sub(1, Relaxed);
            cores[self.core.id().0 as usize].connections.fetch_add(1, Relaxed);
            self.take_over(*handover);
        }
    }

    pub(super) fn take_over_arrivals(&mut self) {
        for handover in std::mem::take(&mut self.core.adopted) {
            self.take_over(handover);
        }
    }

    pub(super) fn take_over(&mut self, handover: Handover) {
        if let Some(drain) = &mut self.drain {
            drain.requests_end = self.core.context.at + limits::DRAIN_LISTEN_MS;
        }
        self.core.context.mesh.note_new_socket();
        let Handover { fd, session, input, peer, identity, address, service } = handover;
        let has_input = !input.is_empty() || peer.as_ref().is_some_and(|peer| peer.has_pending());
        let id = self.core.open(Some(session), input, peer);
        let connection = &mut self.core.connections[id as usize];
        connection.descriptor = fd.as_raw_fd();
        connection.identity = identity.unwrap_or(std::mem::take(&mut connection.identity));
        connection.only_peers = service == ServiceId::Unproven;
        // This peer could not be sent to its core just now, and is of no use here.
        let goes_on = connection.is_peer() && connection.belongs_to().is_some();
        let generation = connection.generation;
        let active_s = self.core.context.second();
        let layer = self.core.shared().services.tls.check_out(fd.as_raw_fd());
        let has_chosen_core = self.has_come_through_shard_port(&fd);
        self.insert_socket(id, Socket { address, service, has_chosen_core, ..Socket::new(fd, generation, active_s) });
        layer.into_iter().for_each(|layer| self.add_layer(id, layer));
        if has_input {
            self.resume_conversation(id);
        } else {
            self.arm_receive(id);
        }
        self.notice_end_of_records(id);
        if goes_on {
            self.core.to_flush.push(id);
        }
    }

    /// Whether a client has connected to a shard port. A `Handover` does not name its listener, so the socket's port decides:
    /// every core listens on all TCP ports except the shard ports of the others. A node without shard ports makes no system
    /// call.
    fn has_come_through_shard_port(&self, fd: &OwnedFd) -> bool {
        if self.listeners.iter().all(|listener| listener.balanced) {
            return false;
        }
        let port_of = |fd| listener::local_address(fd).map(|address| address.port());
        let Some(port) = port_of(fd) else { return false };
        !self.listeners.iter().any(|listener| listener.balanced && port_of(&listener.fd) == Some(port))
    }
}
