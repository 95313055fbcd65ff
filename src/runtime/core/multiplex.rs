//! Lets a turn's output to one node share a send: this core's requests, its responses, and the frames of the cores that it visits.
//!
//! ```text
//!   sender:    frames --piggyback--> a connection to the same node that sends anyway (the carrier)
//!   receiver:  the carrier's core --its queue, or `Mesh::own_envelopes`--> the core of the envelope's connection
//! ```
//!
//! Lives here: the choice of a carrier, the delivery of envelopes, and the timer of their repetition. Not here: envelopes and their rules
//! (`peer::multiplex`), visits (`visits`).

use std::collections::{BTreeMap, BTreeSet};

use super::Core;
use crate::buffer::Buffer;
use crate::peer::multiplex::{Address, Multiplexer};
use crate::runtime::connection::Connection;
use crate::runtime::connection::peer::{Peer, Route};
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::time::Monotonic;

/// A core's connections with `Feature::Multiplexing`.
#[derive(Default)]
pub(super) struct Carriers {
    /// Of several connections on one route, the last that has received bytes.
    by_route: BTreeMap<Route, u32>,
    /// The connections whose piggybacked bytes may have to be repeated.
    unconfirmed: BTreeSet<u32>,
    reviewed_at: Monotonic,
    frames: Buffer,
}

/// Sending.
impl Core {
    /// Joins the requests and the responses that this turn has for one node.
    pub(in crate::runtime) fn share_sends(&mut self) {
        if self.carriers.by_route.is_empty() || self.holding.is_on {
            return;
        }
        for index in 0..self.to_flush.len() {
            let id = self.to_flush[index];
            if let Some(route) = self.route_of_output(id).filter(|route| !route.is_preferred)
                && let Some(carrier) = self.carrier_on(route.opposite()).filter(|&id| self.route_of_output(id).is_some())
                && let Some((connection, carrier)) = self.connections.get2_mut(id as usize, carrier as usize)
                && let Some((peer, carrier)) = connection.peer().zip(carrier.peer())
            {
                peer.piggyback(carrier, &mut self.context, &mut self.carriers.frames);
                self.carriers.unconfirmed.insert(id);
            }
        }
    }

    /// Moves the frames of a connection to a connection of the visitor. False if this core's own thread must flush it.
    pub(super) fn piggyback_on(&mut self, visitor: &mut Core, id: u32) -> bool {
        let Some(peer) = self.connections.get_mut(id as usize).and_then(ready_peer) else { return false };
        if !peer.has_output(&self.context) {
            return !peer.relay.is_active();
        }
        let Some(carrier_id) = peer.route().and_then(|route| visitor.best_carrier(route)) else { return false };
        let Some(carrier) = visitor.connections[carrier_id as usize].peer() else { return false };
        self.carriers.unconfirmed.insert(id);
        visitor.to_flush.push(carrier_id);
        peer.piggyback(carrier, &mut self.context, &mut self.carriers.frames)
    }

    /// A connection to the process of a route, if possible one that sends in this turn anyway.
    fn best_carrier(&mut self, route: Route) -> Option<u32> {
        let preferred = if route.is_preferred { route } else { route.opposite() };
        let carriers = [preferred, preferred.opposite()].map(|route| self.carrier_on(route));
        let sending = carriers.into_iter().flatten().find(|&id| self.route_of_output(id).is_some());
        sending.or(carriers[0]).or(carriers[1])
    }

    fn carrier_on(&mut self, route: Route) -> Option<u32> {
        let id = *self.carriers.by_route.get(&route)?;
        ready_peer(&mut self.connections[id as usize])?.may_carry(&self.context).then_some(id)
    }

    /// The route of a connection that has output, and is under no back-pressure.
    #[inline]
    fn route_of_output(&mut self, id: u32) -> Option<Route> {
        let peer = self.connections.get_mut(id as usize).and_then(ready_peer)?;
        peer.route().filter(|_| peer.has_output(&self.context))
    }

    /// Has the connections flushed whose piggybacked bytes are overdue.
    pub(super) fn repeat_unconfirmed(&mut self) {
        let Self { carriers, connections, context, to_flush, .. } = self;
        if carriers.unconfirmed.is_empty() || std::mem::replace(&mut carriers.reviewed_at, context.at) == context.at {
            return;
        }
        carriers.unconfirmed.retain(|&id| {
            let peer = connections.get_mut(id as usize).and_then(Connection::peer);
            let Some(multiplexer) = peer.and_then(Peer::multiplexer) else { return false };
            to_flush.extend(multiplexer.is_overdue(context.at).then_some(id));
            multiplexer.has_unconfirmed()
        });
    }

    /// Whether `repeat_unconfirmed` must be called at each tick.
    pub(super) fn has_unconfirmed(&self) -> bool {
        !self.carriers.unconfirmed.is_empty()
    }
}

/// Receiving.
impl Core {
    /// Notes that a connection to another node has received these bytes.
    pub(super) fn note_carrier(&mut self, id: u32, bytes: &[u8]) {
        if let Some(route) = self.connections[id as usize].peer().filter(|_| !bytes.is_empty()).and_then(|peer| peer.route()) {
            self.carriers.by_route.insert(route, id);
        }
    }

    /// Forgets a connection that has closed.
    pub(super) fn forget_carrier(&mut self, id: u32) {
        self.carriers.by_route.retain(|_, carrier| *carrier != id);
    }

    /// Handles the envelopes that this core's connections have brought for each other. Returns whether there were any.
    #[inline]
    pub(super) fn pull_own_envelopes(&mut self) -> bool {
        if self.context.mesh.own_envelopes.is_empty() {
            return false;
        }
        let mut envelopes = std::mem::take(&mut self.context.mesh.own_envelopes);
        self.receive_envelopes(&envelopes);
        envelopes.clear();
        envelopes.append(&mut self.context.mesh.own_envelopes);
        self.context.mesh.own_envelopes = envelopes;
        true
    }

    /// Handles piggybacked envelopes.
    pub(super) fn receive_envelopes(&mut self, mut envelopes: &[u8]) {
        while let Some((address, envelope)) = Multiplexer::split_envelope(&mut envelopes) {
            if !OrderFault::LostEnvelopes.strikes() {
                self.receive_envelope(address, envelope);
            }
        }
    }

    fn receive_envelope(&mut self, Address { connection: id, generation, .. }: Address, envelope: &[u8]) {
        let Some(connection) = self.connections.get_mut(id as usize).filter(|known| known.generation == generation) else {
            return;
        };
        let Some(multiplexer) = connection.peer().and_then(Peer::multiplexer) else { return };
        multiplexer.accept(envelope, self.context.at);
        if self.holding.is_on || connection.is_blocked() || (connection.unsent && !connection.is_link()) {
            // The event loop resumes it, as after bytes from its own socket.
            connection.buffer(&[], &self.context);
            self.to_flush.push(id);
        } else {
            self.receive_at_once(id, &[], &mut Buffer::default());
        }
    }
}

/// The node at the other end of a connection that is under no back-pressure.
#[inline]
fn ready_peer(connection: &mut Connection) -> Option<&mut Peer> {
    let is_ready = !(connection.unsent || connection.is_blocked() || connection.is_closing());
    connection.peer().filter(|_| is_ready)
}
