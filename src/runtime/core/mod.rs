//! The state and work of one core, without its sockets: its connections, its context, its queues to other cores, and its inbox.
//!
//! ```text
//!   socket bytes --> receive    --> Connection --> shard, or queue to the owning core
//!   mesh queues  --> pull       --> execute for other cores / fill our clients' slots --> to_flush --> flush --> output
//!   inbox        --> pull_inbox --> replies and tasks of the control plane, handled between requests
//! ```
//!
//! `io::event_loop` drives it, on io_uring or epoll.
//!
//! | submodule | job |
//! |---|---|
//! | `cross_core`, `parked` | execute the requests of other cores, and set aside those that must wait |
//! | `cluster` | connects the `cluster` state machine to the links |
//! | `multiplex` | lets the output to one node share a send |
//! | `visits` | does the work of a sleeping core of a ring on another core's thread |
//! | `txn` | drives its clients' transactions and commands on several keys in a ring |
//! | `disk` | runs the I/O of the log and of snapshots |
//! | `flash` | runs the I/O of the flash tier, and answers the reads that have waited for it |
//! | `upstream_loads`, `upstream_writes` | exchange loads and writes with the threads of upstreams |
//! | `late_replies`, `ordered` | deliver the replies of other nodes, of upstreams, and of the ordered thread |
//! | `embedded` | serves an embedding program's requests |
//! | `blocking`, `users` | wake blocked clients, and close connections for other threads |
//! | `stats` | publishes the core's statistics |
//!
//! Lives here: the steps between the sockets and the shard. Not here: system calls (`os`, `io`), one client's requests
//! (`connection`).

pub(crate) mod askers;
pub(crate) mod blocking;
pub(crate) mod cluster;
pub(super) mod cross_core;
pub(crate) mod disk;
pub(crate) mod embedded;
mod flash;
mod late_replies;
mod multiplex;
pub(super) mod ordered;
mod parked;
pub(crate) mod stats;
pub(crate) mod txn;
pub(super) mod upstream_loads;
pub(crate) mod upstream_writes;
mod users;
mod visits;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_channel::{Receiver, Sender};
use slab::Slab;

use self::cluster::{Bridge, Resolve};
use self::disk::DiskState;
use self::disk::reply_gate::Holding;
use self::embedded::Lane;
use self::flash::FlashIo;
use self::late_replies::Unsent;
use self::multiplex::Carriers;
use self::parked::Parked;
use self::stats::Publisher;
use self::txn::Jobs;
use self::upstream_loads::Loading;
use self::upstream_writes::Saving;
use super::connection::peer::{Peer, PeerSetup};
use super::connection::redis::identity::Identity;
use super::connection::redis::pubsub::Message;
use super::connection::redis::pubsub::deliveries::Deliveries;
use super::connection::{Connection, Flow, State, redis, replies};
use super::context::Context;
#[doc(hidden)] // also its path in an earlier release: see `compat`
pub use super::mesh::record::Handover;
use super::mesh::record::ReplyBytes;
use super::mesh::{ForeignPrefetch, Mesh, Outbox};
use super::shared::Shared;
use super::shared::broker::{Delivery, Push};
use super::shared::requests::{ChannelRequest, ControlRequest, MembersRequest, Pause, Tracking};
use crate::arena::Arena;
use crate::buffer::Buffer;
use crate::cluster::OperationId;
use crate::engine::Prefetch;
use crate::latency::Latency;
use crate::limits;
use crate::observe::commands::Commands;
use crate::observe::events::What;
use crate::observe::slow::SlowRequests;
use crate::protocol::resp::table::ROWS;
use crate::protocol::{self, Session};
use crate::routing::{Place, Reader, ShardId, Ticket};
use crate::shard::Shard;
use crate::time::{Monotonic, Timestamp};

old_paths!(runtime::core);

/// A message of the control plane to a core.
pub enum ToCore {
    /// The reply to a `ControlRequest`, encoded in the client's protocol.
    Answer {
        /// The request that is answered.
        ticket: Ticket,
        /// The bytes to send.
        bytes: Vec<u8>,
        /// Whether to close the connection after the reply.
        close: bool,
    },
    /// The reply to a request that does not block its connection, so that later requests may proceed meanwhile.
    Reply {
        /// The request that is answered.
        ticket: Ticket,
        /// The bytes to send.
        bytes: Vec<u8>,
    },
    /// A piece of a long reply. `taken` is signalled when the client's socket has it, and dropped if the client has disconnected.
    Part {
        /// The request that is answered.
        ticket: Ticket,
        /// The bytes to send.
        bytes: Vec<u8>,
        /// Signalled when the next piece may be sent.
        taken: Sender<()>,
    },
    /// Makes a connection a watcher (memcached's `watch`). `Part` messages bring its lines.
    Watch {
        /// The `watch` request.
        ticket: Ticket,
    },
    /// A task to run on the core, between requests. It must be short.
    Run(Box<dyn FnOnce(&mut Core) + Send>),
    /// Stop accepting, answer the requests in flight, and close.
    Drain,
}

/// The description of a connection, for listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Described {
    /// The descriptor of its socket.
    pub descriptor: i32,
    /// Its current state.
    pub state: State,
    /// When its last commands were parsed, or else when it was opened.
    pub last_command: Timestamp,
}

/// One core without its sockets.
pub struct Core {
    /// The state that all connections of the core use.
    pub context: Context,
    /// The connections, without their sockets.
    pub connections: Slab<Connection>,
    /// Connections that arrived from other cores and wait to be adopted.
    pub adopted: Vec<Handover>,
    /// Connections that may have replies ready to send.
    pub to_flush: Vec<u32>,
    /// Connections that are sending a piece of a long reply, each with the channel that confirms the piece.
    pub parts: Vec<(u32, u32, Sender<()>)>,
    /// Set once the control plane asked to drain.
    pub draining: bool,
    /// The state of the connections to other nodes.
    pub bridge: Bridge,
    /// `None` until the core first has a log or writes a snapshot.
    pub(super) disk_state: Option<Box<DiskState>>,
    pub(super) holding: Holding,
    pub(super) saving: Saving,
    /// `None` unless the node is embedded in a program.
    pub(super) lane: Option<Box<Lane>>,
    /// `None` where no key has an upstream.
    pub(super) loading: Option<Box<Loading>>,
    /// `None` without a flash tier.
    pub(super) flash: Option<Box<FlashIo>>,
    jobs: Jobs,
    carriers: Carriers,
    /// Another core has taken a turn for this one since its own last turn.
    was_visited: bool,
    unsent: Unsent,
    publisher: Publisher,
    inbox: Receiver<ToCore>,
    generations: u32,
    /// This core's part of `Arena::buffered_bytes`.
    buffered_bytes: usize,
    pub(super) deliveries: Deliveries,
    /// A reply on its way to another core.
    pub(super) scratch: Buffer,
    pub(super) parked: Parked,
    /// The engine's count of changes at the last `upkeep`.
    changes_count: u64,
}

/// The parts from which a core is built.
pub struct CoreDeps {
    /// Its shard: the items, and the routing of keys.
    pub shard: Shard,
    /// Its queues to and from the other cores.
    pub mesh: Mesh,
    /// The node's memory.
    pub arena: Arc<Arena>,
    /// The protocol options of its sessions.
    pub protocol: protocol::Options,
    /// The channel to the control plane.
    pub control: Sender<ControlRequest>,
    /// The channel to the transaction thread, which runs commands that concern several cores.
    pub together: Sender<ControlRequest>,
    /// The channel to the pub/sub thread.
    pub channels: Sender<ControlRequest>,
    /// The channel to the thread of the member table, if there is one.
    pub members: Option<Sender<MembersRequest>>,
    /// The channel to the thread that answers other nodes' requests about this node, if there can be other nodes.
    pub facts: Option<Sender<MembersRequest>>,
    /// The duration from which a request counts as slow, in milliseconds; 0 for never.
    pub slow_ms: u32,
    /// The channel from the control plane.
    pub inbox: Receiver<ToCore>,
    /// The settings of connections to other nodes, if there are any.
    pub peer_setup: Option<Arc<PeerSetup>>,
    /// The channel to the thread that resolves the names of other nodes.
    pub resolver: Option<Sender<Resolve>>,
}

impl Core {
    /// A core without connections.
    pub fn new(mut deps: CoreDeps) -> Self {
        let loading = Loading::begin(&mut deps.shard, &deps.mesh.shared);
        let flash = FlashIo::begin(&mut deps.shard, &deps.mesh.shared);
        let crossing = deps.mesh.shared.services.multi_core.crossing.get().copied().unwrap_or_default();
        let outbox = Outbox {
            shared: deps.mesh.shared.clone(),
            channels: deps.channels.clone(),
            together: deps.together.clone(),
            routes: deps.shard.routes.clone(),
        };
        deps.mesh.access.open(&mut deps.shard.engine, crossing, outbox);
        let (now, ns) = deps.mesh.shared.clock.read_ns();
        let (publisher, slow) = (Publisher::new(&deps.mesh.own_state().board), SlowRequests::new(deps.slow_ms));
        deps.mesh.shared.services.settings.slow_ns.store(slow.least_ns, Relaxed);
        Self {
            context: Context {
                shard: deps.shard,
                mesh: deps.mesh,
                arena: deps.arena,
                now,
                at: Monotonic::from_ms(ns / 1_000_000),
                ns,
                latency: Latency::default(),
                commands: Commands::new(deps.protocol.registry.specs().len() + ROWS.len()),
                slow,
                looked_ns: 0,
                unsampled: 0,
                sampled_ns: 0,
                peer_setup: deps.peer_setup,
                protocol: deps.protocol,
                control: deps.control,
                together: deps.together,
                channels: deps.channels,
                members: deps.members,
                facts: deps.facts,
                held_bytes: Rc::default(),
                charged_bytes: 0,
                pause: Pause::No,
                serves_http: false,
            },
            connections: Slab::new(),
            adopted: Vec::new(),
            to_flush: Vec::new(),
            parts: Vec::new(),
            draining: false,
            disk_state: None,
            holding: Holding::default(),
            saving: Saving::default(),
            lane: None,
            loading,
            flash,
            jobs: Jobs::default(),
            carriers: Carriers::default(),
            was_visited: false,
            unsent: Unsent::default(),
            publisher,
            bridge: Bridge::new(deps.resolver),
            inbox: deps.inbox,
            generations: 0,
            buffered_bytes: 0,
            deliveries: Deliveries::default(),
            scratch: Buffer::with_capacity(limits::OUTPUT_TURN_BYTES_MAX),
            parked: Parked::default(),
            changes_count: 0,
        }
    }

    /// The id of this core.
    pub fn id(&self) -> ShardId {
        self.context.shard.id
    }

    /// The state that all cores share.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.context.mesh.shared
    }

    /// Reads the clock for the turn that begins.
    pub fn begin_turn(&mut self) {
        self.context.read_clocks();
        let mesh = &mut self.context.mesh;
        mesh.held_bytes = mesh.sequencer.spare_bytes();
        if mesh.peers_count() > 1 {
            mesh.held_bytes += mesh.access.bytes() + self.parked.bytes() + replies::spare_bytes();
        }
        self.context.charge_held();
        self.note_buffered();
        self.context.shard.engine.count_uses(self.context.now);
        self.context.shard.engine.take_left_work();
        self.publisher.tick(&self.context);
    }

    /// Reports to the arena how much memory this core buffers for its connections, in steps of `limits::HELD_BYTES_FREE`.
    #[inline]
    fn note_buffered(&mut self) {
        let bytes = self.context.held_bytes.get() / limits::HELD_BYTES_FREE * limits::HELD_BYTES_FREE;
        if bytes != self.buffered_bytes {
            self.context.arena.note_buffered(std::mem::replace(&mut self.buffered_bytes, bytes), bytes);
        }
    }

    /// Whether the engine has changed since the last `upkeep`. Other cores can change it between this core's turns.
    pub(super) fn has_changed(&self) -> bool {
        self.context.shard.engine.changes_count() != self.changes_count
    }

    /// Runs the engine's background work, in proportion to the writes since the last call. Otherwise a store would find no free
    /// segment, and would have to empty a whole one itself. Returns whether there is more to do at once.
    pub(crate) fn upkeep(&mut self) -> bool {
        let (now, engine) = (self.upkeep_time(), &mut self.context.shard.engine);
        let writes = engine.changes_count() - self.changes_count;
        let has_more =
            (0..=(writes / WRITES_PER_TICK).min(TICKS_MAX)).all(|_| !engine.is_frozen() && engine.tick(now, UPKEEP_BUDGET));
        self.changes_count = engine.changes_count();
        has_more
    }

    /// The time for background work. A script's clock is frozen, so keys that expire while it runs must not be removed yet.
    fn upkeep_time(&self) -> Timestamp {
        let (start, now) =
            (Timestamp { unix_ms: self.shared().services.multi_core.script_start_ms.load(Relaxed) }, self.context.now);
        if now < start.plus_ms(SCRIPT_HOLD_MS_MAX) { now.min(start) } else { now }
    }

    /// Publishes the core's statistics now, because the core is about to sleep.
    pub fn publish_figures(&mut self) {
        self.context.read_clocks();
        self.publisher.write(&self.context);
    }

    /// Opens a connection and returns its index, which is free again after `close`. The socket's owner sets the descriptor.
    pub fn open(&mut self, session: Option<Session>, input: Vec<u8>, mut peer: Option<Box<Peer>>) -> u32 {
        if let Some(peer) = &mut peer {
            peer.arrive(&mut self.context);
        }
        self.generations = self.generations.wrapping_add(1);
        let session = session.unwrap_or_else(|| Session::new(self.context.protocol));
        let mut connection = Connection::new(self.generations, session.options(), self.context.now);
        connection.identity = Identity::new(self.shared().numbered.fetch_add(1, Relaxed) + 1, self.context.now);
        self.context.serves_http |= session.is_http();
        let second = self.context.second();
        self.connections.insert(connection.with_parts(session, input, peer, second)) as u32
    }

    /// Describes the connections of this core, at most `limits::CONNECTIONS_LISTED_MAX` of them.
    pub fn describe_connections(&self) -> Vec<Described> {
        let describe = |connection: &Connection| Described {
            descriptor: connection.descriptor,
            state: connection.state(),
            last_command: connection.last_command(),
        };
        self.connections.iter().map(|(_, connection)| describe(connection)).take(limits::CONNECTIONS_LISTED_MAX).collect()
    }

    /// Closes a connection. Replies that are still in flight to it are dropped when they arrive.
    pub fn close(&mut self, id: u32) -> Option<Connection> {
        let mut connection = self.connections.try_remove(id as usize)?;
        connection.release(id, &self.context);
        self.forget_link(&mut connection);
        self.forget_peer(id, &mut connection);
        Some(connection)
    }

    /// Handles bytes received on a connection, and writes the replies that are ready to `output`.
    #[inline]
    pub fn receive(&mut self, id: u32, bytes: &[u8], output: &mut Buffer) -> Flow {
        if self.holding.is_on { self.receive_holding(id, bytes, output) } else { self.receive_at_once(id, bytes, output) }
    }

    /// Implements `receive` without holding replies back for the log.
    #[inline]
    pub(super) fn receive_at_once(&mut self, id: u32, bytes: &[u8], output: &mut Buffer) -> Flow {
        match self.connections.get_mut(id as usize) {
            // Replies that may have to wait for the log must go through `attend_nodes`.
            Some(connection) if connection.is_link() && !self.holding.is_on => self.receive_over_link(id, bytes),
            Some(connection) => {
                let flow = connection.receive(id, bytes, &mut self.context, output);
                self.context.shard.engine.publish_writes();
                if connection.is_peer() {
                    self.to_flush.push(id);
                    if connection.take_stranger() {
                        self.learn_addresses();
                    }
                    self.note_carrier(id, bytes);
                }
                self.lend_if_asked();
                flow
            }
            None => Flow::Closing,
        }
    }

    /// Prefetches the index lines and items for the first requests of several connections; `received` has the bytes of each.
    /// This parses those requests one more time, about 40 ns each, but the engine would wait three times as long for memory.
    pub fn foresee<'a>(&mut self, received: impl Iterator<Item = (u32, &'a [u8])>) {
        let (shard, mut prefetch, mut foreign) = (&self.context.shard, Prefetch::default(), ForeignPrefetch::default());
        for (id, bytes) in received.take(limits::BATCH_COMMANDS_MAX) {
            let Some(key) = self.connections.get(id as usize).and_then(|connection| connection.first_key(bytes)) else {
                continue;
            };
            match shard.route(key.hash) {
                Place::Here => shard.engine.prefetch_line(&key, &mut prefetch),
                Place::Core(core) => foreign.add(&self.context.mesh.access, core, &key),
            }
        }
        shard.engine.prefetch_items(&mut prefetch);
        foreign.prefetch_items(&self.context.mesh.access);
    }

    /// Moves the replies of a connection that are ready to `output`.
    pub fn flush(&mut self, id: u32, output: &mut Buffer) {
        if let Some(connection) = self.connections.get_mut(id as usize) {
            let start = (output.bytes.len(), output.bodies.len());
            connection.flush(&mut self.context, output);
            if connection.peer().is_some_and(|peer| peer.relay.is_active()) && !self.bridge.relaying.contains(&id) {
                self.bridge.relaying.push(id);
            }
            if self.holding.is_on {
                self.hold_output(id, output, start);
            }
        }
    }

    /// Puts a reply into the slot that waits for it, unless its connection has closed.
    #[inline]
    pub(super) fn place(&mut self, ticket: Ticket, mut bytes: ReplyBytes<'_>) {
        if let ReplyBytes::Carried(buffer) = &mut bytes {
            buffer.defer_if_long(&self.context.arena);
        }
        if let Some(id) = OperationId::of_ticket(ticket) {
            return self.moved_answered(id, bytes);
        }
        let Some(connection) = self.connections.get_mut(ticket.connection as usize) else { return };
        if connection.generation != ticket.generation {
            return;
        }
        let front = match &bytes {
            ReplyBytes::Inline(bytes) => *bytes,
            ReplyBytes::Carried(buffer) => &buffer.bytes[..],
        };
        // Only a RESP error begins with `-`.
        if let [b'-', line @ ..] = front {
            connection.count_late_error(ticket.slot, line, &mut self.context);
        }
        if let Some(sent) = connection.fill(ticket.slot, bytes) {
            self.context.end_wait(sent, connection.descriptor);
        }
        if self.to_flush.last() != Some(&ticket.connection) {
            self.to_flush.push(ticket.connection);
        }
    }

    /// Handles the control plane's messages. Returns whether there were any.
    pub fn pull_inbox(&mut self) -> bool {
        // Blocked clients are served first, so that those of this core get their replies in this turn.
        self.context.tell_changes();
        let mut any = self.deliveries.begin_turn();
        loop {
            // The inbox is looked at first, so that messages and invalidations precede a reply that was sent after them.
            let has_next = !self.inbox.is_empty();
            any |= self.pull_mail();
            // Later messages wait behind postponed deliveries, so that all keep their order and publishers feel the back-pressure.
            // No task may see the middle of another core's script.
            let may_take = has_next && self.deliveries.is_empty() && !self.context.shard.engine.is_frozen();
            let Some(message) = may_take.then(|| self.inbox.try_recv().ok()).flatten() else { break };
            any = true;
            match message {
                ToCore::Answer { ticket, bytes, close } => self.answer_control(ticket, Buffer::of(bytes), close),
                ToCore::Reply { ticket, bytes } => {
                    self.place(ticket, ReplyBytes::Carried(Box::new(Buffer::of(bytes))));
                }
                ToCore::Part { ticket, bytes, taken } => {
                    if let Some(connection) = self.connections.get_mut(ticket.connection as usize)
                        && connection.generation == ticket.generation
                        && connection.waits_for_control()
                    {
                        connection.push_part(bytes);
                        self.hold_for_control(ticket.connection);
                        self.to_flush.push(ticket.connection);
                        self.parts.push((ticket.connection, ticket.generation, taken));
                    }
                }
                ToCore::Watch { ticket } => {
                    if let Some(connection) = self.connections.get_mut(ticket.connection as usize)
                        && connection.generation == ticket.generation
                        && connection.waits_for_control()
                    {
                        connection.start_watching(&self.context);
                    }
                }
                ToCore::Run(task) => self.run_task(task),
                ToCore::Drain => self.draining = true,
            }
        }
        any
    }

    /// Answers a request that has stopped its connection.
    fn answer_control(&mut self, ticket: Ticket, answer: Buffer, close: bool) {
        if let Some(connection) = self.connections.get_mut(ticket.connection as usize)
            && connection.generation == ticket.generation
        {
            connection.count_control(ticket.slot, &answer, &mut self.context);
            let reply = connection.end_control(answer, close);
            self.hold_for_control(ticket.connection);
            self.place(ticket, reply);
        }
    }

    /// Delivers the messages of channels, as far as this turn's budget lasts. Returns whether it has taken new ones.
    #[inline]
    fn pull_mail(&mut self) -> bool {
        self.deliver_postponed();
        let takes_mail = self.deliveries.is_empty() && self.has_mail();
        if takes_mail {
            self.deliveries.extend(self.context.mesh.shared.services.channels.broker.take_mail(self.context.shard.id));
            self.deliver_postponed();
        }
        takes_mail
    }

    #[inline]
    fn has_mail(&self) -> bool {
        self.shared().services.channels.broker.has_mail(self.id())
    }

    #[inline]
    fn deliver_postponed(&mut self) {
        while let Some(Delivery { id, generation, push }) = self.deliveries.pop() {
            match push {
                Push::Message(message) => self.deliver_message(id, generation, &message),
                Push::Reply { slot, bytes } => {
                    self.place(Ticket { connection: id, generation, slot, descriptor: -1 }, ReplyBytes::Inline(&bytes));
                }
                Push::Served(served) => blocking::deliver_or_undo(self, *served),
                Push::Invalidation { keys, redirected_from } => {
                    let is_told = self.tell_changes((self.id(), id, generation), keys.as_deref(), redirected_from.is_some());
                    if let Some(reader) = redirected_from.filter(|_| !is_told) {
                        self.context.tell_channels(Ticket::NOBODY, ChannelRequest::RedirectLost { reader });
                    }
                }
            }
        }
    }

    /// Delivers a pub/sub message to a subscriber, if it is still connected.
    pub fn hear(&mut self, id: u32, generation: u32, message: &Message) {
        if self.deliveries.admit(id, generation, message) {
            self.deliver_message(id, generation, message);
        }
    }

    fn deliver_message(&mut self, id: u32, generation: u32, message: &Message) {
        let Some(connection) = self.connections.get_mut(id as usize) else { return };
        if connection.generation == generation && redis::hear(connection, message) {
            redis::bound_pushes(connection, &self.context);
            self.note_buffered();
            self.to_flush.push(id);
        }
    }

    /// The connection of a client, if it is still open.
    pub fn connection_of(&mut self, (_, id, generation): Reader) -> Option<&mut Connection> {
        self.connections.get_mut(id as usize).filter(|connection| connection.generation == generation)
    }

    /// Sends a tracking client an invalidation of these keys, or of all keys. Returns false if the client has disconnected.
    pub fn tell_changes(&mut self, reader: Reader, keys: Option<&[Box<[u8]>]>, is_redirected: bool) -> bool {
        let Some(connection) = self.connection_of(reader) else { return false };
        redis::hear_changes(connection, keys, is_redirected);
        self.to_flush.push(reader.1);
        true
    }

    /// Turns `CLIENT TRACKING` on for a client.
    pub fn track(&mut self, reader: Reader, tracking: Tracking) {
        self.connection_of(reader).into_iter().for_each(|connection| redis::start_tracking(connection, tracking.clone()));
    }

    /// Notifies a tracking client that the target of its `REDIRECT` has disconnected.
    pub fn lose_redirect(&mut self, reader: Reader) {
        if let Some(connection) = self.connection_of(reader) {
            redis::lose_redirect(connection);
            self.to_flush.push(reader.1);
        }
    }

    /// Whether a Redis client has a request on keys in flight.
    pub fn has_under_way(&self) -> bool {
        self.connections.iter().any(|(_, connection)| redis::has_under_way(connection))
    }

    /// Applies a SWAPDB of the databases with these ids to all connections.
    pub fn swap_databases(&mut self, places: (u8, u8)) {
        self.connections.iter_mut().for_each(|(_, connection)| redis::swap_databases(connection, places));
    }

    /// Begins, changes or ends a `CLIENT PAUSE`.
    pub fn pause(&mut self, pause: Pause) {
        let has_ended = pause < self.context.pause;
        self.context.pause = pause;
        if has_ended {
            // A connection that must still wait finds that out itself.
            let waiting =
                self.connections.iter_mut().filter_map(|(id, connection)| redis::go_on(connection).then_some(id as u32));
            self.to_flush.extend(waiting);
        }
    }

    /// Confirms the pieces of long replies that their sockets have taken. `is_out` tells whether an open connection's output is
    /// sent.
    pub fn confirm_parts(&mut self, is_out: impl Fn(u32) -> bool) {
        let connections = &self.connections;
        self.parts.retain(|(id, generation, taken)| {
            let Some(connection) = connections.get(*id as usize) else { return false };
            if connection.generation != *generation {
                return false;
            }
            let done = is_out(*id) && connection.held.is_none();
            if done {
                let _ = taken.send(());
            }
            !done
        });
    }

    /// Whether the connection of this request is still open and waits for the control plane's reply.
    pub fn waits_for_control(&self, ticket: Ticket) -> bool {
        let connection = self.connections.get(ticket.connection as usize);
        connection.is_some_and(|connection| connection.generation == ticket.generation && connection.waits_for_control())
    }

    /// Whether the connection of this request is still a watcher.
    pub fn is_watched_by(&self, ticket: Ticket) -> bool {
        let connection = self.connections.get(ticket.connection as usize);
        connection.is_some_and(|connection| connection.generation == ticket.generation && connection.is_watching())
    }

    /// Records that a connection was accepted or closed, if a client watches these events.
    pub fn note_connection(&mut self, what: What, descriptor: i32) {
        self.context.shard.observer.events.note(what, b"", descriptor, self.context.now);
    }

    /// Whether the node has other cores.
    pub fn has_peers(&self) -> bool {
        self.context.mesh.peers_count() > 1
    }

    /// Whether work is waiting for which a sleeping core would have to be woken.
    pub fn has_inbound(&self) -> bool {
        // If too much is parked, a queue's next request must wait as well, so it is no reason to spin.
        let has_records = if self.has_parked() { self.context.mesh.has_announced() } else { self.context.mesh.has_inbound() };
        has_records
            || !(self.inbox.is_empty() || self.context.shard.engine.is_frozen())
            || self.has_mail()
            || self.context.shard.engine.has_left_work()
            || self.has_news_of_sequencer()
            || self.context.mesh.must_catch_up()
            || self.has_news_for_nodes()
            || self.has_news_of_disk()
            || self.has_news_of_flash()
            || self.has_lane_work()
            || self.has_news_of_loads()
            || self.has_letters()
    }

    /// The least loaded core, if it has at least two connections fewer than this one. A new connection goes there.
    pub fn better_home(&self) -> Option<ShardId> {
        let cores = &self.shared().cores;
        let own = cores[self.id().0 as usize].connections.load(Relaxed);
        let (index, least) = cores.iter().map(|core| core.connections.load(Relaxed)).enumerate().min_by_key(|&(_, n)| n)?;
        (least + 1 < own).then_some(ShardId(index as u16))
    }
}

/// The longest time for which a script keeps expired keys in memory, in milliseconds.
const SCRIPT_HOLD_MS_MAX: u64 = 5000;
/// Items that the engine may touch in one tick.
const UPKEEP_BUDGET: u32 = 64;
/// Four records are examined for each write, because surviving and smaller records free less memory than a write takes.
const WRITES_PER_TICK: u64 = UPKEEP_BUDGET as u64 / 4;
/// Most additional ticks in one turn: about a millisecond.
const TICKS_MAX: u64 = 255;
