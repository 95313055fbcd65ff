//! Connects a core's `cluster` state machine to its connections: maps links to connections, resolves addresses, routes replies.
//!
//! ```text
//!   turn.tick --> links to open     --> address known?  yes: the event loop connects    no: resolver --Run--> the core
//!             --> replies           --> slot of a connection | queue to another core | output of a peer
//!             --> links with output --> their connections are flushed
//! ```
//!
//! Lives here: the traffic between `Core` and `cluster::Turn`, once a turn. Not here: sockets (`io::event_loop`), frames
//! (`connection::peer`), decisions (`cluster`).

use std::net::SocketAddr;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_channel::Sender;

use super::Core;
use super::askers::{Askers, Terms};
use super::late_replies::Recipient;
use crate::buffer::Buffer;
use crate::cluster::links::LinkId;
use crate::cluster::txn::mset_sender;
use crate::cluster::{EncodedReply, Moved, OperationId, Origin, Output, Outputs, blocking};
use crate::command::Value;
use crate::engine::{Contested, MissingFeatures};
use crate::peer::frame::{self, Kind, Stamp, ToldCode};
use crate::protocol::{Framing, Head};
use crate::routing::{ShardId, Ticket};
use crate::runtime::connection::peer::{Peer, log_probation, lose_link};
use crate::runtime::connection::{Connection, Flow};
use crate::runtime::context::Sent;
use crate::runtime::mesh::record::ReplyBytes;
use crate::runtime::shared::requests::OwnedTogether;
use crate::time::Monotonic;

/// A core's request to resolve a node's name.
pub struct Resolve {
    /// The requesting core.
    pub core: ShardId,
    /// The link that waits for the address, if any.
    pub link: Option<LinkId>,
    /// `HOST:PORT`.
    pub name: String,
}

/// A core's state for its connections to other nodes.
pub struct Bridge {
    /// Connections to other nodes that are relaying a long reply.
    pub(in crate::runtime) relaying: Vec<u32>,
    /// Connection of each link, with its generation.
    sockets: Vec<Option<(u32, u32)>>,
    /// Links whose address is known and that are to be connected.
    pub dial: Vec<(LinkId, SocketAddr)>,
    /// Connections to be closed.
    pub hang_up: Vec<u32>,
    /// A reusable buffer for replies to other cores.
    scratch: Buffer,
    /// Requests that `receive_over_link` has answered, until their latency is recorded.
    ended_waits: Vec<EndedWait>,
    resolver: Option<Sender<Resolve>>,
    /// When a connection from an unknown address last caused the nodes' names to be resolved.
    learned_at: Monotonic,
    outputs: Outputs,
    pub(super) askers: Askers,
    /// The counts of refusals in `Services` that include this core.
    missing: MissingFeatures,
    /// The counts of contests in `Services` that include this core.
    contested: Contested,
}

struct EndedWait {
    sent: Sent,
    /// The descriptor of the client's socket.
    descriptor: i32,
}

impl Bridge {
    /// Creates the state of a core that has no link yet.
    pub fn new(resolver: Option<Sender<Resolve>>) -> Self {
        Self {
            relaying: Vec::new(),
            sockets: Vec::new(),
            dial: Vec::new(),
            hang_up: Vec::new(),
            scratch: Buffer::default(),
            ended_waits: Vec::new(),
            resolver,
            learned_at: Monotonic::LONG_AGO,
            outputs: Outputs::default(),
            askers: Askers::default(),
            missing: MissingFeatures::default(),
            contested: Contested::default(),
        }
    }

    /// Registers a request of the control plane, and returns its origin. `sender` receives the reply.
    pub fn expect(&mut self, sender: Sender<Vec<u8>>) -> Origin {
        self.askers.expect(sender, None)
    }

    /// As `expect`, for the request of a job.
    pub(crate) fn expect_on(&mut self, sender: Sender<Vec<u8>>, terms: Option<Terms>) -> Origin {
        self.askers.expect(sender, terms)
    }

    /// Unregisters a request of `expect` that will get no reply.
    pub fn forget(&mut self, origin: Origin) {
        self.askers.forget(origin);
    }

    /// Whether an asker waits for the pieces of a long reply.
    pub(in crate::runtime) fn is_collecting(&self) -> bool {
        self.askers.is_collecting()
    }

    fn socket_of(&mut self, link: LinkId) -> &mut Option<(u32, u32)> {
        let index = link.0 as usize;
        if self.sockets.len() <= index {
            self.sockets.resize(index + 1, None);
        }
        &mut self.sockets[index]
    }
}

impl Core {
    /// Ticks the cluster and carries out its outputs. Called once a turn, before connections are flushed.
    pub fn attend_nodes(&mut self) {
        // A waiting request is executed only if this process has not stalled since the last message from its sender.
        self.context.read_at();
        self.repeat_unconfirmed();
        self.advance_jobs();
        self.exchange();
        if self.advance_jobs() {
            self.exchange();
        }
    }

    pub(super) fn exchange(&mut self) {
        let mut outputs = std::mem::take(&mut self.bridge.outputs);
        let Some(mut turn) = self.context.turn() else { return };
        for id in mset_sender::open_connections(&turn) {
            if !self.connections.get(id as usize).is_some_and(Connection::may_go_on_with_command) {
                mset_sender::abandon(&mut turn, id);
            }
        }
        turn.tick();
        turn.poll_output(&mut outputs);
        if let Some(hashes) = blocking::take_woken(&mut turn) {
            self.context.tell_together(Ticket::NOBODY, OwnedTogether::Arrived { hashes });
        }
        self.share_peers();
        // The control plane learns of a key lock at once, so the shard is published first.
        self.publish_shard();
        let unsynced = self.note_ring_work();
        while let Some(output) = outputs.next() {
            match output {
                Output::HangUp(link) => {
                    log_probation(&self.context, link);
                    if let Some((id, _)) = self.bridge.socket_of(link).take() {
                        self.bridge.hang_up.push(id);
                    }
                }
                Output::Dial(link) => self.find(link),
                Output::Ready(link) => {
                    if let Some((id, _)) = *self.bridge.socket_of(link) {
                        self.to_flush.push(id);
                    }
                }
                Output::Answer(origin, answer) => {
                    if unsynced > 0 {
                        self.hold_for_ring(origin, unsynced);
                    }
                    self.deliver_answer(origin, answer, unsynced > 0);
                }
                Output::ToCore(core, id) => {
                    if let Some(moved) = self.pass_on(core, id)
                        && let Some(mut turn) = self.context.turn()
                    {
                        turn.put_back(core, id, moved, &mut outputs);
                    }
                }
            }
        }
        self.bridge.outputs = outputs;
        self.bridge.askers.collect(&self.context);
    }

    /// Handles bytes received on a link. A forwarded request's reply goes from its frame straight into its client's slot.
    #[inline(never)]
    pub(super) fn receive_over_link(&mut self, id: u32, bytes: &[u8]) -> Flow {
        let Self { connections, context, to_flush, bridge, .. } = self;
        // The link is taken out of the slab, so that the clients' connections can be borrowed at the same time.
        let mut link = connections.remove(id as usize);
        let flow = link.receive_replies(id, bytes, context, &mut |ticket, reply| {
            let client =
                connections.get_mut(ticket.connection as usize).filter(|client| client.generation == ticket.generation);
            // RESP errors are left to `place`, which counts them.
            let Some(client) = client.filter(|_| !reply.starts_with(b"-")) else { return false };
            bridge.ended_waits.extend(
                client
                    .fill(ticket.slot, ReplyBytes::Inline(reply))
                    .map(|sent| EndedWait { sent, descriptor: ticket.descriptor }),
            );
            if to_flush.last() != Some(&ticket.connection) {
                to_flush.push(ticket.connection);
            }
            true
        });
        assert_eq!(connections.insert(link), id as usize, "a slab reuses the place that was freed last");
        bridge.ended_waits.drain(..).for_each(|wait| context.end_wait(wait.sent, wait.descriptor));
        context.shard.engine.publish_writes();
        to_flush.push(id);
        self.note_carrier(id, bytes);
        flow
    }

    /// Whether a link must be opened or closed, or the cluster has output.
    pub fn has_news_for_nodes(&self) -> bool {
        let Some(cluster) = &self.context.shard.cluster else { return false };
        !self.bridge.dial.is_empty() || !self.bridge.hang_up.is_empty() || cluster.has_output() || self.has_news_for_jobs()
    }

    /// Tells the transaction thread the facts about other nodes that commands depend on. It runs them on copies, apart from any engine.
    fn share_peers(&mut self) {
        let count = |cores: &AtomicU32, is_counted: &mut bool, is_true: bool| {
            if std::mem::replace(is_counted, is_true) != is_true {
                _ = if is_true { cores.fetch_add(1, Relaxed) } else { cores.fetch_sub(1, Relaxed) };
            }
        };
        let (peers, services, bridge) =
            (&self.context.shard.engine.peers, &self.context.mesh.shared.services, &mut self.bridge);
        count(&services.ring.field_expiry_refusals, &mut bridge.missing.field_expiry, peers.missing.field_expiry);
        count(&services.ring.long_key_refusals, &mut bridge.missing.long_keys, peers.missing.long_keys);
        count(&services.ring.cached_contests, &mut bridge.contested.cached, peers.contested.cached);
        count(&services.ring.kept_contests, &mut bridge.contested.kept, peers.contested.kept);
    }

    /// Whether a deadline is pending, so that the core may wait for a tick but must not park.
    pub fn has_deadlines(&self) -> bool {
        // A parked core has a turn only once a second.
        let next_turn = self.context.now.plus_ms(1000);
        self.has_unsent_replies()
            || self.has_unconfirmed()
            || self.bridge.is_collecting()
            || !self.jobs.is_empty()
            || self.context.shard.engine.has_load_deadlines()
            || self.context.shard.engine.has_fields_due(next_turn)
            || self.context.shard.engine.has_expired_reads(next_turn)
            || self.is_saving()
            || self.context.shard.cluster.as_ref().is_some_and(|cluster| cluster.is_busy(self.context.at))
    }

    /// Whether rate-limited items wait for the next millisecond to be sent to another node.
    pub fn is_paced(&self) -> bool {
        self.context.shard.cluster.as_ref().is_some_and(|cluster| cluster.is_paced())
    }

    /// Looks up the address of a link's node, through the resolver if it is a name.
    fn find(&mut self, link: LinkId) {
        let Some(cluster) = &self.context.shard.cluster else { return };
        let Some(node) = cluster.view.node(cluster.links.link(link).node) else { return };
        let name = &node.entry.address;
        match (name.parse::<SocketAddr>(), &self.bridge.resolver) {
            (Ok(address), _) => self.bridge.dial.push((link, address)),
            (Err(_), Some(resolver)) => {
                let resolve = Resolve { core: self.id(), link: Some(link), name: name.clone() };
                let _ = resolver.send(resolve);
            }
            (Err(_), None) => self.link_failed(link, "its name does not resolve"),
        }
    }

    /// Resolves the nodes' names again after a connection from an unknown address, because their addresses may have changed.
    pub(super) fn learn_addresses(&mut self) {
        let (Some(cluster), Some(resolver)) = (&self.context.shard.cluster, &self.bridge.resolver) else { return };
        if self.context.at < self.bridge.learned_at + LEARN_PAUSE_MS {
            return;
        }
        self.bridge.learned_at = self.context.at;
        let names = cluster.view.nodes.iter().map(|node| &node.entry.address);
        for name in names.filter(|name| name.parse::<SocketAddr>().is_err()) {
            let _ = resolver.send(Resolve { core: self.id(), link: None, name: name.clone() });
        }
    }

    /// Handles the resolver's result: `None` if the name does not resolve.
    pub fn resolved(&mut self, link: LinkId, address: Option<SocketAddr>) {
        match address {
            Some(address) => self.bridge.dial.push((link, address)),
            None => self.link_failed(link, "its name does not resolve"),
        }
    }

    /// Reports to the cluster that a link has failed.
    pub fn link_failed(&mut self, link: LinkId, why: &str) {
        lose_link(&mut self.context, link, why, self.draining);
    }

    /// Opens the `Connection` of a link that is about to be connected.
    pub fn open_link(&mut self, link: LinkId) -> Option<u32> {
        let setup = self.context.peer_setup.clone()?;
        let id = self.open(None, Vec::new(), Some(Box::new(Peer::connecting(link, &setup))));
        let generation = self.connections[id as usize].generation;
        *self.bridge.socket_of(link) = Some((id, generation));
        Some(id)
    }

    /// Begins the handshake on a link whose socket has connected. If it cannot begin, the link fails and its connection closes.
    pub fn link_connected(&mut self, id: u32) {
        let Some(setup) = self.context.peer_setup.clone() else { return };
        let Some(connection) = self.connections.get_mut(id as usize) else { return };
        let Some(peer) = connection.peer() else { return };
        if let Err(why) = peer.connected(&setup, &self.context)
            && let Some(link) = peer.link()
        {
            connection.break_off();
            // Otherwise `forget_link` would report the closed connection as a second failure.
            *self.bridge.socket_of(link) = None;
            self.link_failed(link, &why);
        }
        self.to_flush.push(id);
    }

    /// Marks a link as failed when its connection has closed.
    pub(super) fn forget_link(&mut self, connection: &mut Connection) {
        let generation = connection.generation;
        let Some(link) = connection.peer().and_then(|peer| peer.link()) else { return };
        let socket = self.bridge.socket_of(link);
        if socket.is_some_and(|(_, held)| held == generation) {
            *socket = None;
            self.link_failed(link, "the connection is closed");
        }
    }

    /// Notifies the cluster when an inbound connection of a peer has closed.
    pub(super) fn forget_peer(&mut self, id: u32, connection: &mut Connection) {
        let generation = connection.generation;
        if connection.is_peer() {
            self.forget_carrier(id);
        }
        if connection.peer().is_some_and(|peer| peer.is_inbound())
            && let Some(mut turn) = self.context.turn()
        {
            turn.handle_inbound_end(id, generation);
        }
    }

    /// Delivers a reply to the origin of its request.
    fn deliver_answer(&mut self, origin: Origin, answer: EncodedReply<'_>, is_unsynced: bool) {
        match origin {
            Origin::Connection(ticket) => match answer.into_parts() {
                (_, Some(buffer)) => self.place(ticket, ReplyBytes::Carried(buffer)),
                (bytes, None) => self.place(ticket, ReplyBytes::Inline(bytes)),
            },
            Origin::Core(core, ticket) => {
                let (bytes, carried) = answer.into_parts();
                let mut reply = carried.map_or_else(|| std::mem::take(&mut self.bridge.scratch), |buffer| *buffer);
                reply.put(bytes);
                self.send_to_core(Recipient { core, ticket }, &mut reply, is_unsynced);
                self.bridge.scratch = reply;
            }
            Origin::Peer(request) => {
                let Some(connection) = self.connections.get_mut(request.connection as usize) else { return };
                if connection.generation != request.generation {
                    return;
                }
                let Some(peer) = connection.peer() else { return };
                peer.respond(request, answer);
                if self.to_flush.last() != Some(&request.connection) {
                    self.to_flush.push(request.connection);
                }
            }
            Origin::Control(number) => self.bridge.askers.deliver(number, answer, &self.context),
        }
    }

    /// Announces to other nodes that this node is shutting down. Called when none of its cores coordinates a request any more.
    pub fn go_away(&mut self) {
        let Some(mut turn) = self.context.turn() else { return };
        turn.end_drain();
        let peers = self.connections.iter().filter(|(_, connection)| connection.is_peer());
        self.to_flush.extend(peers.map(|(id, _)| id as u32));
    }

    /// Whether requests that involve other nodes are in flight.
    pub fn needs_nodes(&self) -> bool {
        self.context.shard.cluster.as_ref().is_some_and(|cluster| cluster.operations() > 0)
            || !self.bridge.relaying.is_empty()
            || !self.jobs.is_empty()
    }

    /// Sends a peer the reply to its request about the ring's members.
    pub fn answer_members(&mut self, connection: u32, generation: u32, id: u32, code: ToldCode, bytes: &[u8]) {
        let stamp = self.context.turn().map_or_else(Stamp::default, |turn| turn.stamp());
        let Some(asking) = self.connections.get_mut(connection as usize) else { return };
        if asking.generation != generation {
            return;
        }
        let Some(peer) = asking.peer() else { return };
        peer.answer(|output| {
            frame::write(output, (Kind::Told, 0, 0, id), stamp, Value::Bytes(bytes), |meta| meta.push(code as u8));
        });
        self.hold_for_control(connection);
        self.to_flush.push(connection);
    }

    /// Sends a request to the core of this node that must continue it. Returns the request if that core's queue cannot take it now.
    fn pass_on(&mut self, core: ShardId, id: OperationId) -> Option<Moved> {
        let moved = self.context.turn()?.take_moved(id)?;
        let execute = moved.stored.execute().ok()?;
        let framing = Framing { head: Head::from_bytes(&execute.framing)?, words: execute.words };
        if !self.context.mesh.request(core, moved.ticket, moved.repeated_since, &execute.command, &framing) {
            return Some(moved);
        }
        self.context.turn()?.keep_moved(id, moved);
        None
    }

    /// Handles another core's reply to a request of `pass_on`.
    pub(super) fn moved_answered(&mut self, id: OperationId, bytes: ReplyBytes<'_>) {
        let Some(mut turn) = self.context.turn() else { return };
        match bytes {
            ReplyBytes::Inline(reply) => turn.handle_moved_bytes(id, reply),
            ReplyBytes::Carried(mut reply) => turn.handle_moved(id, &mut reply),
        }
    }
}

/// Least time between two name resolutions caused by unknown addresses, in milliseconds.
const LEARN_PAUSE_MS: u64 = 1000;
