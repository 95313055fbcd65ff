//! Defines an *operation*: one request in progress, with its command, its origin and its state.
//!
//! ```text
//!   Waiting --> Forwarded                                      another node executes it; rejected or lost: Waiting again
//!           --> Moved                                          another core of this node does
//!           --> Reading --> Queued --> Writing --> finished    this core does: reads peers, waits in the chain, replicates
//!                              ^----- Refetching <--+          a newer item was met: fetched, then executed again
//! ```
//!
//! Lives here: the record of a request. Not here: changes of its state and the order of requests (`operations`), the codec of its
//! command (`peer::frame`).

use std::sync::Arc;

use arrayvec::ArrayVec;

use super::spool::EncodedCommand;
use crate::arena::{Body, prefetch};
use crate::buffer::Buffer;
use crate::cluster::links::LinkId;
use crate::cluster::state::origin::{Origin, PROPOSAL};
use crate::cluster::view::PeerId;
use crate::command::{Command, Effect, Value};
use crate::peer::frame::{self, Execute, FrameError};
use crate::placement::REDUNDANCY_MAX;
use crate::protocol::Head;
use crate::routing::{ShardId, Ticket};
use crate::time::Monotonic;
use crate::version::Version;

/// A request in progress.
pub(in crate::cluster) struct Operation {
    pub(super) serial: u32,
    pub origin: Origin,
    /// The number of nodes that it has passed.
    pub hops: u8,
    /// Routing hash of its key.
    pub hash: u64,
    /// Hash of the whole key: that of its chain.
    pub key_hash: u64,
    pub stored: StoredCommand,
    pub(super) stored_bytes: usize,
    pub started_at: Monotonic,
    /// From this time on the sender gives the request up, so it must not be executed. `Monotonic::NEVER` for a client of this
    /// node, and for a pure read.
    pub deadline: Monotonic,
    /// The request is not routed before this time, because the node that it was sent to may still execute it.
    pub not_before: Monotonic,
    /// The greatest version that was known when it was last sent to another node.
    pub sent_clock: Version,
    /// If a node that became unreachable may have executed it: the greatest version that was known when it was first sent.
    /// Otherwise `Version::NONE`.
    pub repeated_since: Version,
    pub effect: Effect,
    /// It is a lock holder's request: see `txn::locks`.
    pub has_claim: bool,
    /// Its sender had another request on the same key in flight when it sent this one.
    pub follows: bool,
    /// A node that became unreachable may have executed it, or this node has executed it and lost to a newer version.
    pub may_be_executed: bool,
    pub scope: ReadScope,
    /// The peers' information about the key is valid until this time. Later, another node may have stood in for this one.
    pub known_until: Monotonic,
    pub conflicts: u8,
    /// The state that only a request executed here has.
    pub write_state: Option<Box<WriteState>>,
    pub(super) state: OpState,
    pub(super) attempt: u32,
    /// It is retried at the next tick.
    pub(super) is_parked: bool,
    /// It has a place among the stalled requests.
    pub(super) has_stall_entry: bool,
    /// The index of its chain; `NONE` once it is answered.
    pub(super) chain: u32,
    pub(super) next: u32,
    pub(super) before: u32,
    /// The source whose order it keeps; `None` if it went to the front of its chain.
    pub(super) source: Option<Source>,
    /// Its neighbours in the chain among the requests of its source.
    pub(super) later: u32,
    pub(super) earlier: u32,
}

impl Operation {
    /// A request that waits, and is about to enter a chain.
    #[inline(always)]
    pub(super) fn new(new: NewOperation, serial: u32, at: Monotonic) -> Self {
        let NewOperation { origin, passage, hash, key_hash, stored, effect, has_claim, is_first } = new;
        let Passage { hops, deadline, follows, repeated_since, .. } = passage;
        let stored_bytes = stored.bytes_count();
        Self {
            serial,
            origin,
            hops,
            hash,
            key_hash,
            stored,
            stored_bytes,
            started_at: at,
            deadline,
            not_before: Monotonic::LONG_AGO,
            sent_clock: Version::NONE,
            repeated_since,
            effect,
            has_claim,
            follows,
            may_be_executed: false,
            scope: ReadScope::Nobody,
            known_until: Monotonic::NEVER,
            conflicts: 0,
            write_state: None,
            state: OpState::Waiting,
            attempt: 0,
            is_parked: false,
            has_stall_entry: false,
            chain: NONE,
            next: NONE,
            before: NONE,
            source: (!is_first).then(|| Source::of(&origin, hops)),
            later: NONE,
            earlier: NONE,
        }
    }

    #[inline]
    pub fn write_state(&mut self) -> &mut WriteState {
        self.write_state.get_or_insert_default()
    }

    /// Takes the requests that wait for this write. The caller must finish, fail or repeat each.
    #[inline]
    pub fn take_dependents(&mut self) -> Vec<OperationId> {
        self.write_state.as_mut().map(|write| std::mem::take(&mut write.dependents)).unwrap_or_default()
    }

    pub fn state(&self) -> OpState {
        self.state
    }

    /// Whether its reply has been sent.
    pub fn is_answered(&self) -> bool {
        self.chain == NONE
    }
}

/// The arguments for a new operation.
pub(in crate::cluster) struct NewOperation {
    pub origin: Origin,
    pub passage: Passage,
    pub hash: u64,
    pub key_hash: u64,
    pub stored: StoredCommand,
    pub effect: Effect,
    pub has_claim: bool,
    /// It goes to the front of its chain.
    pub is_first: bool,
}

/// The routing information with which a command reached this node.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Passage {
    /// The number of nodes that it has passed.
    pub hops: u8,
    /// See `Operation::deadline`.
    pub deadline: Monotonic,
    /// See `Operation::follows`.
    pub follows: bool,
    /// See `Operation::repeated_since`.
    pub repeated_since: Version,
    /// The sender's view is not this core's.
    pub has_other_view: bool,
}

impl Passage {
    /// The passage of a command from a client of this node.
    pub const OWN: Self =
        Self { hops: 0, deadline: Monotonic::NEVER, follows: false, repeated_since: Version::NONE, has_other_view: false };
}

/// Identifies a request in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OperationId {
    /// Its slot in the table.
    pub index: u32,
    /// Distinguishes requests that used the same slot one after the other.
    pub serial: u32,
}

impl OperationId {
    /// The ticket under which another core of this node answers this request. The reply returns to the request, not to a
    /// connection.
    pub fn ticket(self, descriptor: i32) -> Ticket {
        Ticket { connection: NO_CONNECTION, generation: self.serial, slot: self.index, descriptor }
    }

    /// Whether the request began as a plain one. Those have odd serial numbers.
    #[inline]
    pub(super) fn began_plain(self) -> bool {
        self.serial & 1 != 0
    }

    /// The request whose ticket this is, if it is not a connection's.
    pub fn of_ticket(ticket: Ticket) -> Option<Self> {
        (ticket.connection == NO_CONNECTION).then_some(Self { index: ticket.slot, serial: ticket.generation })
    }
}

/// Identifies a request in one of its states. A response that arrives after the request has left that state is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The request.
    pub id: OperationId,
    pub(super) number: u32,
}

/// The state of a request, named after the event that it waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum OpState {
    /// Waits for an earlier request, a link, a lease, or a time. It has not begun, or must begin again.
    Waiting,
    /// Waits for room on a link, or behind a request that does. Events of its chain do not wake it, because thousands may be
    /// stalled.
    Stalled,
    /// Waits for the reply of another node.
    Forwarded { link: LinkId },
    /// Waits for the reply of another core of this node.
    Moved { core: ShardId },
    /// Waits for this many nodes to report their versions of the key.
    Reading { waiting: u32 },
    /// Waits for the earlier requests on its key, or for memory, and is then executed here.
    Queued,
    /// Waits for this many nodes to acknowledge their replicas.
    Writing { waiting: u32 },
    /// Waits for the newer item that `node` has.
    Refetching { node: PeerId },
    /// Has changed nothing, and waits for the earlier write at this index, on which its reply rests.
    Dependent { write: u32 },
}

impl OpState {
    pub(super) fn class(self) -> Class {
        match self {
            Self::Waiting | Self::Stalled | Self::Dependent { .. } => Class::Waiting,
            Self::Forwarded { .. } => Class::Forwarded,
            Self::Moved { .. } => Class::Moved,
            Self::Reading { .. } | Self::Queued | Self::Refetching { .. } => Class::Pending,
            Self::Writing { .. } => Class::Writing,
        }
    }

    pub(super) fn is_idle(self) -> bool {
        matches!(self, Self::Waiting | Self::Queued)
    }

    /// Whether the request has written a version here that is not replicated yet.
    pub(super) fn has_written(self) -> bool {
        matches!(self, Self::Writing { .. } | Self::Refetching { .. })
    }

    /// Whether the request has been executed here, with or without a change.
    pub(super) fn is_executed(self) -> bool {
        self.has_written() || matches!(self, Self::Dependent { .. })
    }
}

/// The classes of states that determine the order within a chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Waiting,
    Forwarded,
    Moved,
    /// To be executed here.
    Pending,
    Writing,
}

/// The peers that were read before the command is executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) enum ReadScope {
    /// No peer.
    #[default]
    Nobody,
    /// One owner that is probably authoritative; if it is not, all are asked.
    One,
    /// All peers that had to be read.
    All,
}

/// The state of a request that is executed here.
#[derive(Default)]
pub(in crate::cluster) struct WriteState {
    /// The version that the command wrote.
    pub version: Version,
    /// At its execution this core held leases from all peers: they had no newer version and stood in for no node, so no flush had
    /// completed without this node's knowledge.
    pub was_current: bool,
    /// The time of its execution, if that may be later than the start of its request.
    pub executed_at: Monotonic,
    /// The version that is tracked as uncommitted, if replicas go to more than one node.
    pub uncommitted_version: Version,
    /// The version that is hidden from other cores, while they must not read it.
    pub hidden_version: Version,
    /// The reply, once the command has been executed.
    pub reply: Buffer,
    /// The upstream writes that the reply waits for.
    pub awaited: Option<Box<crate::engine::Awaited>>,
    /// Nodes that failed to store a replica.
    pub failed: ArrayVec<PeerId, READ_PEERS_MAX>,
    /// One of those nodes is full, and will stay full.
    pub has_met_full: bool,
    /// Others may have read the write: a node has stored a replica, or a replica was lost in flight.
    pub may_be_seen: bool,
    /// A newer version was met. The request's next step is decided when all replicas are answered.
    pub conflict: Option<Conflict>,
    /// The version of the key that was last sent: perhaps that of a later request.
    pub sent_version: Version,
    /// Nodes that have the replica.
    pub placed: ArrayVec<PeerId, REDUNDANCY_MAX>,
    /// Owners that lack the replica.
    pub missing: ArrayVec<PeerId, REDUNDANCY_MAX>,
    /// An owner's reachability is still being determined. It then gets a replica or a hint.
    pub is_unsure: bool,
    /// The version that was sent to the next owners of the key.
    pub sent_to_pending: Version,
    /// This node stores the written item without owning its key, so `reply::pin` has pinned the item.
    pub is_pinned: bool,
    /// The versions that the peers reported when they were read: at most `READ_PEERS_MAX`.
    pub found: Vec<(PeerId, Version)>,
    /// The later requests that are `OpState::Dependent` on this write.
    pub dependents: Vec<OperationId>,
}

/// The location of a version that is newer than a request's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Conflict {
    /// On this core: it arrived from another node meanwhile.
    Here,
    /// On the given node.
    Node(PeerId),
}

/// A command on its way to another core of this node.
pub struct Moved {
    /// The destination of its reply.
    pub ticket: Ticket,
    /// If a node that became unreachable may have executed the command, versions above this one are other clients' writes.
    /// Otherwise `Version::NONE`.
    pub repeated_since: Version,
    /// The command.
    pub stored: StoredCommand,
}

/// The connection that a request came over. Requests of one source keep their order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Source {
    Connection(u32),
    /// A client of another core, by its socket descriptor, which stays the same if that core hands on a request that it had
    /// accepted.
    Core(ShardId, i32),
    /// The clients of another node.
    Peer(u32),
    /// The clients of third nodes, over the same connection. Their requests are at their last hop: behind a forwarded request,
    /// they might return to the node that they came from, and wait there for themselves.
    PassedOn(u32),
    Nobody,
}

impl Source {
    pub(super) fn of(origin: &Origin, hops: u8) -> Self {
        match origin {
            Origin::Connection(ticket) => Self::Connection(ticket.connection & !PROPOSAL),
            Origin::Core(core, ticket) => Self::Core(*core, ticket.descriptor),
            Origin::Peer(request) if hops > 1 => Self::PassedOn(request.connection),
            Origin::Peer(request) => Self::Peer(request.connection),
            Origin::Control(_) => Self::Nobody,
        }
    }
}

/// A command that outlives its connection's buffer, in one reusable vector.
#[derive(Clone, Default)]
pub struct StoredCommand {
    /// The command in wire format (`frame::write_execute`), then its value if that is small.
    bytes: Vec<u8>,
    meta_bytes: usize,
    body: Option<Arc<Body>>,
}

impl StoredCommand {
    /// Stores a command in place of the previous one.
    #[inline]
    pub fn keep(&mut self, command: &Command<'_>, framing: Head, words: &[u8]) {
        self.clear();
        frame::write_execute(command, framing.to_bytes(), words, &mut self.bytes);
        self.meta_bytes = self.bytes.len();
        match command.value {
            Value::Body(body) => self.body = Some(body.clone()),
            Value::Bytes([]) => {}
            value => value.each_slice(|slice| self.bytes.extend_from_slice(slice)),
        }
    }

    /// Stores an encoded command in place of the previous one.
    pub(super) fn keep_encoded(&mut self, command: EncodedCommand<'_>) {
        self.clear();
        self.bytes.extend_from_slice(command.meta);
        self.bytes.extend_from_slice(command.value);
        self.meta_bytes = command.meta.len();
    }

    /// Overwrites the arguments of its framing (`words`) with others of the same length. They are the last bytes of the meta.
    pub(in crate::cluster) fn replace_words(&mut self, words: &[u8]) {
        debug_assert!(self.execute().is_ok_and(|execute| execute.words.len() == words.len()));
        self.bytes[self.meta_bytes - words.len()..self.meta_bytes].copy_from_slice(words);
    }

    /// Prefetches the memory that `keep` writes a short command to.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch(self.bytes.as_ptr());
        prefetch(self.bytes.as_ptr().wrapping_add(SHORT_COMMAND_BYTES));
    }

    /// The number of stored bytes.
    pub fn bytes_count(&self) -> usize {
        self.bytes.len()
    }

    /// Forgets the command.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        (self.meta_bytes, self.body) = (0, None);
    }

    /// The command in wire format, without its value.
    #[inline]
    pub fn meta(&self) -> &[u8] {
        &self.bytes[..self.meta_bytes]
    }

    /// Its value.
    #[inline]
    pub fn value(&self) -> Value<'_> {
        match &self.body {
            Some(body) => Value::Body(body),
            None => Value::Bytes(&self.bytes[self.meta_bytes..]),
        }
    }

    /// Decodes the stored command.
    ///
    /// # Errors
    /// No command is stored.
    pub fn execute(&self) -> Result<Execute<'_>, FrameError> {
        frame::read_execute(self.meta(), self.value())
    }
}

/// Most peers that are read for one key.
pub(in crate::cluster) const READ_PEERS_MAX: usize = 32;
/// The encoded size of a get with a key of usual length.
const SHORT_COMMAND_BYTES: usize = 48;
/// No operation.
pub(super) const NONE: u32 = u32::MAX;
/// No connection has this index.
const NO_CONNECTION: u32 = u32::MAX;
