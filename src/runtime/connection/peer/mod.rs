//! Runs a connection to a core of another node: a handshake, then frames in both directions.
//!
//! ```text
//!   accepted:  first byte 0xb5 --> Called  --handshake--> Inbound:  frames are requests  --> Turn::serve --> responses, in any order
//!   dialled:   connected       --> Calling --handshake--> Outbound: frames are responses --> Turn::handle_response
//! ```
//!
//! Both kinds collect their output and send it once a turn. A value above `limits::INLINE_VALUE_BYTES_MAX` is received into memory
//! of its own; the connection is blocked while no memory is free.
//!
//! Lives here: the state of these connections, and the random nonces of their handshakes. Not here: frames (`crate::peer`), their
//! meaning (`cluster`), their envelopes (`multiplex`), sockets (`io::event_loop`).

mod multiplex;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::{Arc, PoisonError, RwLock};

use crossbeam_channel::Sender;
use socket2::{Domain, Protocol, Socket, Type};

use self::multiplex::Multiplexing;
pub(in crate::runtime) use self::multiplex::Route;
use super::Flow;
use crate::arena::Arena;
use crate::buffer::Buffer;
use crate::call::Fault;
use crate::cluster::links::{LinkId, Symptom};
use crate::cluster::view::PeerId;
use crate::cluster::{EncodedReply, PeerRequest, ReplySink, Turn};
use crate::command::Value;
use crate::engine::direct::Standpoint;
use crate::limits;
use crate::peer::agreement::{Feature, Offer};
use crate::peer::frame::{self, Frame, FrameError, Horizon, Kind, MemberVerb, Stamp, ToldCode};
use crate::peer::handshake::{Identity, Local, NONCE_BYTES};
use crate::peer::relay::{self, Relay};
use crate::peer::stream::{Awaited, Overdraft, Stream};
use crate::placement::NodeId;
use crate::routing::ShardId;
use crate::runtime::context::Context;
use crate::runtime::mesh::ReadsForPeers;
use crate::runtime::os::sys;
use crate::runtime::shared::outages::{Cause, LinkError};
use crate::runtime::shared::requests::MembersRequest;
use crate::runtime::tls::nodes::Upgrade;
use crate::runtime::tls::records::Records;
use crate::time::Timestamp;

/// The target core that a caller names to reach the ordered thread. No real core has this number.
pub(in crate::runtime) const ORDERED_CORE: u16 = u16::MAX - 1;

/// The settings that a core needs to talk to other nodes.
#[derive(Clone, Debug)]
pub struct PeerSetup {
    /// This node's identity. Each handshake fills in the clock and the target core.
    pub identity: Identity,
    /// The key derived from the cluster secret.
    pub key: Option<[u8; 32]>,
    /// The resolved addresses of the nodes in the view.
    pub known: Arc<KnownAddresses>,
    /// The source address of outgoing connections; `None` lets the system choose.
    pub source: Option<IpAddr>,
    /// The largest value in a frame according to the options, in bytes. Longer ones are accepted as far as the memory allows.
    pub value_bytes_max: usize,
    /// Without a secret, any caller from a loopback address may join.
    pub trusts_loopback: bool,
}

/// The resolved addresses of the nodes. Without a secret, a caller from any other address is not trusted. Read once for each
/// incoming connection.
#[derive(Debug, Default)]
pub struct KnownAddresses(RwLock<BTreeMap<String, Vec<IpAddr>>>);

impl KnownAddresses {
    /// Starts with those names that are literal addresses. The others are added later by `resolved`.
    pub fn of<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let known = Self::default();
        names.for_each(|name| known.resolved(name, name.parse().ok().map(|address: SocketAddr| address.ip())));
        known
    }

    /// Whether a node has this address.
    pub fn has(&self, address: IpAddr) -> bool {
        let names = self.0.read().unwrap_or_else(PoisonError::into_inner);
        names.values().any(|addresses| addresses.contains(&address.to_canonical()))
    }

    /// Adds a node's address, which also serves as its name.
    pub fn add(&self, address: IpAddr) {
        self.resolved(&address.to_string(), [address]);
    }

    /// Replaces the addresses of a name. An empty result keeps the former ones, because the name server may be down.
    pub fn resolved(&self, name: &str, addresses: impl IntoIterator<Item = IpAddr>) {
        let addresses: Vec<IpAddr> = addresses.into_iter().map(|address| address.to_canonical()).collect();
        if !addresses.is_empty() {
            self.0.write().unwrap_or_else(PoisonError::into_inner).insert(name.into(), addresses);
        }
    }

    /// Forgets the names of former members: another host may get their addresses next.
    pub fn retain(&self, is_member: impl Fn(&str) -> bool) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).retain(|name, _| is_member(name));
    }
}

impl PeerSetup {
    /// Creates a socket for an outgoing connection. It binds the address that this node listens on, by which the others know it.
    pub(in crate::runtime) fn socket_to(&self, target: SocketAddr) -> std::io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(target), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_tcp_nodelay(true)?;
        let fits = |source: &IpAddr| {
            source.is_ipv4() == target.is_ipv4() && source.is_loopback() == target.ip().to_canonical().is_loopback()
        };
        if let Some(source) = self.source.filter(fits) {
            // Let `connect` choose the port, from those that are free for this target.
            sys::choose_port_late(socket.as_raw_fd());
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        Ok(socket)
    }

    /// Builds this node's offer for the handshake. Replicas may be as long as any `--max_item_size` that this node's memory allows,
    /// so that the option can change one node at a time.
    fn offer(&self, context: &Context) -> Arc<Offer> {
        let by_memory = (context.arena.limit_bytes() / 2 + frame::VALUE_BYTES_SLACK).min(frame::VALUE_BYTES_MAX);
        let offer = Offer::new(context.protocol.registry, self.value_bytes_max.max(by_memory));
        let kept = context.shard.cluster.as_ref().and_then(|cluster| cluster.kept());
        let has_pins = context.shard.cluster.as_ref().is_some_and(|cluster| cluster.view.has_pins());
        let has_ordered = context.mesh.shared.services.ordered.get().is_some();
        let offer = offer.with_numbers(context.protocol.numbers).with_multiplexing(context.mesh.multiplexes);
        Arc::new(offer.with_disk(kept, context.shard.engine.has_journal()).with_pins(has_pins).with_ordered(has_ordered))
    }

    fn local(&self, context: &Context, target_core: u16, is_known: bool) -> Result<Local, String> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).map_err(|error| format!("the system gives no random numbers: {error}."))?;
        let view = view_of(context).unwrap_or(self.identity.view);
        let identity = Identity { unix_ms: context.now.unix_ms, target_core, view, ..self.identity.clone() };
        Ok(Local { identity, key: self.key, nonce, is_known })
    }
}

/// The state of a connection to another node.
pub struct Peer {
    side: Side,
    stream: Stream,
    /// Present during the handshake.
    upgrade: Option<Box<Upgrade>>,
    pub(in crate::runtime) relay: Relay,
    /// The other side was told that this node is shutting down. It closes the connection when it has its responses.
    is_ending: bool,
    /// `None` without `Feature::Multiplexing`.
    multiplexing: Option<Box<Multiplexing>>,
}

enum Side {
    /// Accepted; the caller is not identified yet.
    Called {
        /// The caller's address may be a member's.
        is_known: bool,
    },
    /// Accepted, and identified by the handshake.
    Inbound {
        identity: Box<Identity>,
        node: Option<PeerId>,
        /// The target core, if it is not this one. No frame is handled until the connection has moved there.
        elsewhere: Option<ShardId>,
    },
    /// Dialled by this core; the handshake is not finished.
    Calling(LinkId),
    /// An established link of this core.
    Outbound(LinkId),
    /// The connection has ended.
    Ended,
}

impl Peer {
    /// Creates the state of an accepted connection whose first byte was a node's.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn accepted(setup: &PeerSetup, context: &Context, caller: Option<IpAddr>) -> Result<Self, String> {
        let is_here = |caller: IpAddr| setup.trusts_loopback && caller.to_canonical().is_loopback();
        let is_known = caller.is_some_and(|caller| setup.known.has(caller) || is_here(caller));
        let local = setup.local(context, context.shard.id.0, is_known)?;
        let tls = context.mesh.shared.services.tls.between_nodes();
        let (upgrade, stream) = Upgrade::called(local, setup.offer(context), tls);
        Ok(Self::new(Side::Called { is_known }, stream, Some(upgrade)))
    }

    /// Creates the state of a link that is being dialled.
    pub fn connecting(link: LinkId, setup: &PeerSetup) -> Self {
        Self::new(Side::Calling(link), Stream::silent(setup.value_bytes_max), None)
    }

    fn new(side: Side, stream: Stream, upgrade: Option<Box<Upgrade>>) -> Self {
        Self { side, stream, upgrade, relay: Relay::default(), is_ending: false, multiplexing: None }
    }

    /// Starts the handshake, once the socket is connected.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn connected(&mut self, setup: &PeerSetup, context: &Context) -> Result<(), String> {
        let Side::Calling(link) = self.side else { return Ok(()) };
        let target = context.shard.cluster.as_ref().map_or(0, |cluster| cluster.links.link(link).core);
        let local = setup.local(context, target, true)?;
        let tls = context.mesh.shared.services.tls.between_nodes();
        self.upgrade = Some(Upgrade::call(local, Some(setup.offer(context)), tls, &mut self.stream)?);
        Ok(())
    }

    /// Takes the TLS record layer of a connection that has just switched to TLS. The socket needs it before the next `flush`.
    pub(in crate::runtime) fn take_records(&mut self) -> Option<Box<Records>> {
        self.upgrade.as_mut()?.take_records()
    }

    /// The link that this connection is, or will become.
    pub fn link(&self) -> Option<LinkId> {
        match self.side {
            Side::Calling(link) | Side::Outbound(link) => Some(link),
            Side::Called { .. } | Side::Inbound { .. } | Side::Ended => None,
        }
    }

    /// Whether the other side opened this connection. Its handshake may be unfinished.
    pub fn is_inbound(&self) -> bool {
        matches!(self.side, Side::Called { .. } | Side::Inbound { .. })
    }

    /// Whether the caller's handshake has succeeded, which proves that it is a node or an operator's tool.
    pub(in crate::runtime) fn is_proven(&self) -> bool {
        matches!(self.side, Side::Inbound { .. })
    }

    /// Whether the caller has not finished its handshake, or was rejected.
    pub(super) fn is_unproven(&self) -> bool {
        matches!(self.side, Side::Called { .. } | Side::Ended)
    }

    /// The core to which an accepted connection must move, once that is known and the output is flushed.
    pub fn belongs_to(&self) -> Option<ShardId> {
        match self.side {
            Side::Inbound { elsewhere, .. } if self.is_drained() => elsewhere,
            _ => None,
        }
    }

    /// Handles the connection's arrival at another core. If that is its target, the core learns the node's identity before any of
    /// its frames: the node's core count decides which of its cores owns a key.
    pub fn arrive(&mut self, context: &mut Context) {
        if let Side::Inbound { identity, node, elsewhere } = &mut self.side
            && *elsewhere == Some(context.shard.id)
        {
            *elsewhere = None;
            *node = context.turn().and_then(|mut turn| turn.handle_inbound_agreed(identity, self.stream.agreement()));
        }
    }

    /// Returns the caller's identity, and the bytes received after the handshake.
    pub(in crate::runtime) fn into_caller(mut self) -> Option<(Identity, Vec<u8>)> {
        let Side::Inbound { identity, .. } = self.side else { return None };
        Some((*identity, self.stream.take_pending()))
    }

    /// Whether received bytes are still unhandled.
    pub fn has_pending(&self) -> bool {
        self.stream.has_pending()
    }

    /// Whether everything was flushed.
    pub fn is_drained(&self) -> bool {
        self.stream.output.total_bytes() == 0
            && self.multiplexing.as_ref().is_none_or(|multiplexing| multiplexing.multiplexer.outgoing.bytes.is_empty())
    }

    /// Whether the other side will close this connection, because it was told that this node is shutting down.
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Whether a handshake or a frame is only partly received.
    pub fn is_midway(&self) -> bool {
        self.stream.is_midway() || self.multiplexing.as_ref().is_some_and(|multiplexing| multiplexing.multiplexer.is_midway())
    }

    /// Handles received bytes. The resulting output waits for `flush`.
    pub fn receive(&mut self, at: (u32, u32), fresh: &[u8], setup: &PeerSetup, context: &mut Context) -> Flow {
        self.receive_for(at, fresh, setup, context, &mut |_, _| false)
    }

    /// Handles received bytes as `receive` does, and offers the replies that come over a link to a sink.
    pub(super) fn receive_for(
        &mut self,
        at: (u32, u32),
        fresh: &[u8],
        setup: &PeerSetup,
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Flow {
        match self.handle(at, fresh, setup, context, clients) {
            Ok(false) => Flow::Read,
            Ok(true) => Flow::Blocked,
            Err(why) => {
                self.end(&why, context);
                Flow::Closing
            }
        }
    }

    fn handle(
        &mut self,
        at: (u32, u32),
        mut fresh: &[u8],
        setup: &PeerSetup,
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Result<bool, String> {
        if matches!(self.side, Side::Called { .. } | Side::Calling(_)) {
            if let (&Side::Calling(link), false, Some(turn)) = (&self.side, fresh.is_empty(), context.turn()) {
                turn.cluster.links.on_handshake_bytes(link, turn.at);
            }
            let Some(upgrade) = &mut self.upgrade else { return Ok(false) };
            let Some(identity) = upgrade.handshake(&mut self.stream, fresh)? else { return Ok(false) };
            self.upgrade = None;
            self.opened(identity, setup, context)?;
            fresh = &[];
        }
        match self.side {
            // Keep the frames for the target core: each core grants its own lease, and only for its own keys.
            Side::Inbound { elsewhere: Some(_), .. } => {
                self.stream.keep(fresh);
                Ok(false)
            }
            Side::Inbound { .. } | Side::Outbound(_) => {
                let result = match self.multiplexing.take() {
                    Some(mut multiplexing) => {
                        let result = self.unpack(&mut multiplexing.multiplexer, at, fresh, context, clients);
                        self.multiplexing = Some(multiplexing);
                        result
                    }
                    None => self.feed(at, fresh, context, clients),
                };
                result.map_err(|garbled| format!("a received frame cannot be read: {}", garbled.0))
            }
            Side::Called { .. } | Side::Calling(_) | Side::Ended => Ok(false),
        }
    }

    /// Handles the frames in the stream's next bytes. Returns whether the stream is blocked.
    fn feed(
        &mut self,
        at: (u32, u32),
        mut fresh: &[u8],
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Result<bool, FrameError> {
        let mut has_overdrawn = false;
        loop {
            if !self.frames(at, std::mem::take(&mut fresh), context, clients)? {
                return Ok(false);
            }
            let (engine, now) = (&mut context.shard.engine, context.now);
            let choose = |Awaited { bytes, may_drop, .. }| {
                // A full node that may not evict must not wait, or it would count as unreachable. A cache's ticks make room for responses.
                if (may_drop || engine.has_precious())
                    && engine.make_body_room(bytes, now).is_err_and(|fault| fault == Fault::Full || engine.are_spills_stalled())
                {
                    return Some(Overdraft::LastResort);
                }
                // Clients would take the freed memory first, for values that then wait for this link. So a cache evicts afterwards.
                (!std::mem::replace(&mut has_overdrawn, true) && engine.evicts_for(0)).then_some(Overdraft::UntilEvicted)
            };
            if !self.stream.end_wait(choose) {
                return Ok(true);
            }
        }
    }

    /// Handles a successful handshake.
    fn opened(&mut self, mut identity: Identity, setup: &PeerSetup, context: &mut Context) -> Result<(), String> {
        // A stand-in follows the fastest clock. A lead that is only rounding, or the age of this turn's time, would let its writes in a
        // split beat later ones of the other side.
        if !context.mesh.shared.clock.is_behind(Timestamp { unix_ms: identity.unix_ms }) {
            identity.unix_ms = identity.unix_ms.min(context.now.unix_ms);
        }
        self.begin_multiplexing(&identity, &setup.identity);
        if let Side::Calling(link) = self.side {
            self.check_callee(link, &identity, context)?;
            self.side = Side::Outbound(link);
            if let Some(mut turn) = context.turn() {
                if let Some(agreement) = self.stream.agreement() {
                    turn.cluster.links.handle_link_agreement(link, &identity, agreement);
                }
                turn.handle_link_up(link, &identity);
            }
            if let Some(member) = member_at(context, link).filter(|_| probation_cause(context, link).is_none()) {
                context.mesh.shared.services.ring.outages.handle_link_up(member);
            }
            return Ok(());
        }
        if identity.target_core == ORDERED_CORE {
            self.side = Side::Inbound { identity: Box::new(identity), node: None, elsewhere: Some(ShardId(ORDERED_CORE)) };
            return Ok(());
        }
        let node = context.turn().and_then(|mut turn| turn.handle_inbound_agreed(&identity, self.stream.agreement()));
        warn_of_view(&identity, context);
        let core = ShardId(identity.target_core);
        let elsewhere = (core.0 < setup.identity.cores && core != context.shard.id).then_some(core);
        self.side = Side::Inbound { identity: Box::new(identity), node, elsewhere };
        Ok(())
    }

    fn frames(
        &mut self,
        connection: (u32, u32),
        fresh: &[u8],
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Result<bool, FrameError> {
        let Self { side, stream, relay, .. } = self;
        let Context { shard, arena, now, at, mesh, members, facts, .. } = context;
        let core = shard.id;
        let agreement = stream.agreement().filter(|_| matches!(side, Side::Inbound { node: None, .. })).cloned();
        let Some(mut turn) = shard.turn(*now, *at) else {
            // A standalone node may be asked to admit others. Their requests to its cores wait for that, some milliseconds.
            return stream.frames(fresh, (arena, Horizon::at(*now)), &mut |frame, output| match side {
                Side::Inbound { identity, .. } if frame.head.kind == Kind::Members => {
                    ask_members(frame, (core, connection), identity, (members.as_ref(), facts.as_ref()), output).map(|()| true)
                }
                _ => Ok(false),
            });
        };
        let result = stream.frames(fresh, (arena, turn.horizon()), &mut |frame, output| {
            // Read the clock per frame: the process may have stalled since the last one, and senders may have given up.
            turn.at = mesh.shared.clock.at();
            match side {
                // A node that does not read its responses gets no more of them.
                Side::Inbound { .. } if output.total_bytes() >= limits::PEER_OUTPUT_BYTES_MAX && !is_large(frame) => Ok(false),
                Side::Inbound { identity, .. } if frame.head.kind == Kind::Members => {
                    ask_members(frame, (core, connection), identity, (members.as_ref(), facts.as_ref()), output).map(|()| true)
                }
                Side::Inbound { .. } if relay::is_step(frame) => {
                    relay.handle_request(frame, turn.stamp(), output).map(|()| true)
                }
                Side::Inbound { identity, node, .. } => {
                    if node.is_none() {
                        // A later view may contain the node.
                        *node = turn.handle_inbound_agreed(identity, agreement.as_ref());
                    }
                    let deadline = frame.head.deadline(turn.at);
                    let from = PeerRequest {
                        connection: connection.0,
                        generation: connection.1,
                        id: frame.head.id,
                        node: *node,
                        incarnation: identity.incarnation,
                        deadline,
                    };
                    let standpoint = Standpoint { now: turn.now, at: turn.at, view: Some(turn.cluster.view.stamp()) };
                    turn.serve(from, frame, &mut ReadsForPeers { access: &mut mesh.access, standpoint }, output).map(|()| true)
                }
                Side::Outbound(link) if relay::is_step(frame) => {
                    on_relayed(&mut turn, *link, relay, frame, arena).map(|()| true)
                }
                Side::Outbound(link) => turn.respond(*link, frame, clients).map(|()| true),
                _ => Err(FrameError("a frame before the handshake")),
            }
        });
        *at = turn.at;
        result
    }

    /// Checks that the node that answered is the one that was dialled.
    fn check_callee(&self, link: LinkId, identity: &Identity, context: &Context) -> Result<(), String> {
        let Some(cluster) = &context.shard.cluster else { return Ok(()) };
        let Some(node) = cluster.view.node(cluster.links.link(link).node) else {
            return Err(format!("{} is not in the ring any more.", identity.id));
        };
        let expected = &node.entry;
        if expected.id.as_str() == identity.id {
            return Ok(());
        }
        Err(format!(
            "{} answers as {}, not as {}; correct the address or its `/id=` in --ringnode.",
            expected.address, identity.id, expected.id
        ))
    }

    fn end(&mut self, why: &str, context: &mut Context) {
        if let Side::Outbound(link) | Side::Calling(link) = self.side
            && let Some(member) = member_at(context, link)
        {
            context
                .mesh
                .shared
                .services
                .ring
                .outages
                .handle_link_error(member, LinkError { cause: Cause::Refused, sentence: why.into() });
        }
        match (std::mem::replace(&mut self.side, Side::Ended), context.turn()) {
            (Side::Outbound(link), Some(mut turn)) => turn.handle_link_down(link, why),
            (Side::Calling(link), Some(mut turn)) => {
                // First, because the requests that wait for this link go on at its loss.
                let node = turn.cluster.links.link(link).node;
                note_refusal(&mut turn, node, why);
                turn.handle_link_down(link, why);
            }
            (Side::Called { is_known: true }, Some(mut turn)) => {
                let node = self.stream.unproven_caller().and_then(|id| turn.cluster.view.peer_with_id(id));
                // Log only once: a rejected member keeps reconnecting.
                if node.is_none_or(|node| turn.cluster.links.refusal(node).is_none()) {
                    log::warn!("a node was refused: {why}");
                }
                if let Some(node) = node {
                    note_refusal(&mut turn, node, why);
                }
            }
            _ => log::warn!("a node was refused: {why}"),
        }
    }

    /// Advances the relay of long replies, before `flush`. `is_taken` means that the socket has accepted all earlier output.
    /// Returns false if the connection must close.
    pub(super) fn relay_long_answers(&mut self, is_taken: bool, context: &mut Context) -> bool {
        if !self.relay.is_active() && self.stream.output.bodies.is_empty() {
            return true;
        }
        let Some(turn) = context.turn() else { return true };
        let can_pull = self.stream.agreement().is_some_and(|agreement| agreement.has(Feature::PulledReplies));
        let output = &mut self.stream.output;
        if let Side::Outbound(link) = self.side {
            self.relay.pull(turn.stamp(), output);
            turn.cluster.links.set_relaying(link, self.relay.is_active());
            return true;
        }
        self.relay.adopt(can_pull, turn.stamp(), output);
        !is_taken || self.relay.push(turn.stamp(), output).is_ok()
    }

    /// Moves the pending output to `output`.
    pub fn flush(&mut self, context: &mut Context, output: &mut Buffer) {
        let envelope = self.multiplexer().map(|multiplexer| multiplexer.begin(output));
        self.take_frames(context, output);
        if let Some((multiplexer, envelope)) = self.multiplexer().zip(envelope) {
            multiplexer.end(envelope, output, context.at);
        }
    }

    fn take_frames(&mut self, context: &mut Context, output: &mut Buffer) {
        self.stream.flush(output);
        match (&self.side, context.turn()) {
            (Side::Outbound(link), Some(mut turn)) => turn.take_frames(*link, output),
            // A control plane's connection is not a link, and closes when it has its response.
            (Side::Inbound { identity, elsewhere: None, .. }, Some(turn)) if identity.target_core == turn.core.0 => {
                self.is_ending = self.is_ending || turn.say_go_away(output);
            }
            _ => {}
        }
    }

    /// Appends a response that has become ready. The next `flush` sends it.
    pub fn answer(&mut self, write: impl FnOnce(&mut Buffer)) {
        write(&mut self.stream.output);
    }

    /// Appends the response to a request. Short responses share a frame if the other node supports that.
    pub(in crate::runtime) fn respond(&mut self, request: PeerRequest, answer: EncodedReply<'_>) {
        match self.stream.agreement().is_some_and(|agreement| agreement.has(Feature::BatchedCopies)) {
            true => answer.write_among(request, &mut self.stream.replies, &mut self.stream.output),
            false => answer.write_response(request, &mut self.stream.output),
        }
    }
}

/// Handles a step of a long reply that has arrived over a link. The cluster layer treats the offer as the whole reply.
fn on_relayed(
    turn: &mut Turn<'_>,
    link: LinkId,
    relay: &mut Relay,
    frame: &Frame<'_>,
    arena: &Arc<Arena>,
) -> Result<(), FrameError> {
    turn.cluster.links.goes_on(link, turn.at);
    let Some(body) = relay.handle_response(frame, arena)? else { return Ok(()) };
    turn.cluster.links.set_relaying(link, true);
    turn.handle_response(link, &Frame { head: frame.head, meta: b"", value: Value::Body(&body) })
}

/// Records why a handshake with another member failed, in a sentence that names the member.
fn note_refusal(turn: &mut Turn<'_>, node: PeerId, why: &str) {
    let view = &turn.cluster.view;
    if node != view.me && view.has(node) {
        let id = view.id_of(node).as_str();
        let why = if why.contains(id) { why.into() } else { format!("{id}: {why}") };
        turn.handle_refusal(node, &why);
    }
}

/// Passes a request about the ring to the control plane, which responds later.
fn ask_members(
    frame: &Frame<'_>,
    (core, (connection, generation)): (ShardId, (u32, u32)),
    identity: &Identity,
    (members, facts): (Option<&Sender<MembersRequest>>, Option<&Sender<MembersRequest>>),
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let (Kind::Members, Some(&verb)) = (frame.head.kind, frame.meta.first()) else {
        return Err(FrameError("a frame to a node that has no ring"));
    };
    let id = frame.head.id;
    let request =
        MembersRequest { core, connection, generation, id, caller: identity.id.clone(), verb, value: frame.value.to_vec() };
    let is_of_node =
        matches!(MemberVerb::of(verb), Some(MemberVerb::Facts | MemberVerb::Copy | MemberVerb::Messages | MemberVerb::Keys));
    let asked = if is_of_node { facts } else { members };
    let why = match asked.map(|asked| asked.try_send(request)) {
        Some(Ok(())) => return Ok(()),
        Some(Err(_)) => BUSY,
        None => EXPLICIT,
    };
    frame::write(output, (Kind::Told, 0, 0, id), Stamp::default(), Value::Bytes(why.as_bytes()), |meta| {
        meta.push(ToldCode::Refused as u8);
    });
    Ok(())
}

/// The refusal of a node whose control plane accepts no more requests now.
const BUSY: &str = "it is busy; ask again";
/// The refusal of a node without a member table. Other nodes match its first words.
pub(crate) const EXPLICIT: &str = "its ring is an explicit list of nodes (--ringnode), or it has no ring: start all nodes with --join to change \
      the ring while it runs; the admin page and `stats ring` show the members";

/// Logs the outage of a member whose link the cluster has closed because that member is slow, or its log has failed.
pub(in crate::runtime) fn log_probation(context: &Context, link: LinkId) {
    if let Some((member, symptom)) = member_at(context, link).zip(probation_cause(context, link)) {
        let error = LinkError { cause: Cause::Unfit(symptom), sentence: symptom.sentence().into() };
        context.mesh.shared.services.ring.outages.handle_link_error(member, error);
    }
}

fn probation_cause(context: &Context, link: LinkId) -> Option<Symptom> {
    context.shard.cluster.as_ref()?.links.probation_cause(link)
}

/// Handles a link that failed to connect or was lost. Logs the outage, unless `quiet`.
pub(in crate::runtime) fn lose_link(context: &mut Context, link: LinkId, why: &str, quiet: bool) {
    if let Some(member) = member_at(context, link).filter(|_| !quiet) {
        context.mesh.shared.services.ring.outages.handle_link_down(member, why);
    }
    let Some(mut turn) = context.turn() else { return };
    let node = turn.cluster.links.link(link).node;
    if turn.cluster.links.node(node).trouble != why && !quiet {
        log::info!("no link to {}: {why}", turn.cluster.view.id_of(node));
    }
    turn.handle_link_down(link, why);
}

/// The node at the other end of a link; `None` if it is no longer a member.
fn member_at(context: &Context, link: LinkId) -> Option<&NodeId> {
    let cluster = context.shard.cluster.as_ref()?;
    let node = cluster.links.link(link).node;
    cluster.view.has(node).then(|| cluster.view.id_of(node))
}

/// The id of this core's view.
fn view_of(context: &Context) -> Option<u64> {
    context.shard.cluster.as_ref().map(|cluster| cluster.view.id().0)
}

/// Logs that the other node has a different view. That is no error: nodes learn of a change one after the other.
fn warn_of_view(identity: &Identity, context: &Context) {
    let here = view_of(context).unwrap_or_default();
    if identity.view != here {
        log::debug!("{} has another list of nodes than this one (view {:x}, here {here:x})", identity.id, identity.view);
    }
}

/// Whether the frame's value was received into memory of its own. Such a frame cannot be put back.
fn is_large(frame: &Frame<'_>) -> bool {
    matches!(frame.value, Value::Body(_))
}
