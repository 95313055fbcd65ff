//! Connections that change their core.
//!
//! ```text
//!   requests keep going to one other core --> cancel the receive --> move_to --> mesh --> take_over there
//! ```
//!
//! Lives here: handing a socket over, and taking one over. Not here: which core it belongs to (`connection`), new sockets (`accept`).

use std::os::fd::AsRawFd;
use std::sync::atomic::Ordering::Relaxed;

use super::{Pump, Socket};
use crate::limits;
use crate::observe::events::{CloseReason, What};
use crate::routing::ShardId;
use crate::runtime::mesh::record::Handover;
use crate::runtime::ordered::Accepted;
use crate::runtime::peer_socket::ORDERED_CORE;
use crate::runtime::service::ServiceId;
use crate::runtime::tls::Layer;
use crate::runtime::uring::{Kind, Mark};

impl Pump {
    /// Starts to move a connection whose requests keep going to one other core: first its receive must end.
    pub(super) fn consider_moving(&mut self, id: u32) {
        let Some(core) = self.core.connections[id as usize].belongs_to() else { return };
        let Some(socket) = self.sockets[id as usize].as_mut() else { return };
        if socket.cancelling || socket.backlog.is_some() || self.core.draining {
            return;
        }
        socket.moving_to = Some(core);
        socket.cancelling = true;
        let mark = Mark::new(Kind::Receive, socket.generation, id);
        self.cancel(mark);
    }

    pub(super) fn move_to(&mut self, id: u32, core: ShardId) {
        if core.0 == ORDERED_CORE {
            return self.move_to_ordered(id);
        }
        let Some(mut socket) = self.sockets[id as usize].take() else { return };
        if let Some(layer) = self.remove_layer(&mut socket) {
            self.core.shared().services.tls.check_in(socket.fd.as_raw_fd(), layer);
        }
        let Some(mut connection) = self.core.close(id) else { return };
        let identity = Some(std::mem::take(&mut connection.identity));
        let (session, input, peer) = connection.into_parts();
        let cores = &self.core.shared().cores;
        cores[self.core.id().0 as usize].connections.fetch_sub(1, Relaxed);
        cores[core.0 as usize].connections.fetch_add(1, Relaxed);
        self.core.context.shard.counters.connections_moved += 1;
        let Socket { fd, address, service, .. } = socket;
        self.send_handover(core, Handover { fd, session, input, peer, identity, address, service });
    }

    /// Gives the connection of another node's ordered thread to that of this node. It counts as closed here, so no drain waits for it.
    #[cold]
    fn move_to_ordered(&mut self, id: u32) {
        let Some(mut socket) = self.sockets[id as usize].take() else { return };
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

    /// Sends a connection to another core, or keeps it if that link is full.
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
        let Handover { fd, session, input, peer, identity, address, service } = handover;
        let has_input = !input.is_empty() || peer.as_ref().is_some_and(|peer| peer.has_pending());
        let id = self.core.open(Some(session), input, peer);
        let connection = &mut self.core.connections[id as usize];
        connection.descriptor = fd.as_raw_fd();
        connection.identity = identity.unwrap_or(std::mem::take(&mut connection.identity));
        connection.only_peers = service == ServiceId::Unproven;
        // It would not go to its core just now, and is of no use here.
        let goes_on = connection.is_peer() && connection.belongs_to().is_some();
        let generation = connection.generation;
        let active_s = self.core.context.second();
        let layer = self.core.shared().services.tls.check_out(fd.as_raw_fd());
        self.insert_socket(id, Socket { address, service, ..Socket::new(fd, generation, active_s) });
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
}
