//! Stores *plain requests* compactly: short requests that are alone on their key, and wait for one kind of response.
//!
//! ```text
//!   forwarded, moved, or written and replicating --the usual response--> ended
//!                                                --anything else-------> promoted to an operation
//!
//!   anything else: a second request on its key, a rejection, a lost link; for a set, a new view
//! ```
//!
//! An operation with its chain, command and write state takes about fifteen cache lines, which are cold after each round trip. A
//! plain request takes two. It reserves its operation's slot and id, and `Operations::get` promotes it into that slot. A promoted
//! request behaves as if it had been an operation from the start, so the rules of other files hold for plain requests without
//! naming them.
//!
//! Lives here: the record, its promotion, its table. Not here: slots and chains (`operations`), its command (`spool`).

use super::operation::{Attempt, NewOperation, OpState, Operation, OperationId, Passage, ReadScope, StoredCommand, WriteState};
use super::spool::{EncodedCommand, Span, Spool};
use crate::buffer::Buffer;
use crate::cluster::links::LinkId;
use crate::cluster::state::origin::Origin;
use crate::cluster::state::slots::prefetch_whole;
use crate::cluster::view::PeerId;
use crate::command::{Command, Effect, Item, Reply, Value};
use crate::peer::frame;
use crate::protocol::{self, Framing, Head};
use crate::routing::ShardId;
use crate::time::Monotonic;
use crate::version::Version;

/// A request that has no operation yet.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct PlainRequest {
    pub origin: Origin,
    /// Hash of the whole key.
    pub key_hash: u64,
    pub started_at: Monotonic,
    pub stage: Stage,
}

/// The response that a plain request waits for.
#[derive(Clone, Copy)]
pub(in crate::cluster) enum Stage {
    /// Another node's reply. See `Operation::sent_clock`.
    Forwarded { link: LinkId, sent_clock: Version },
    /// Another core's reply.
    Moved { core: ShardId },
    /// The acknowledgements of its replicas.
    Written(WrittenSet),
}

/// A set that this core has executed, and whose one or two replicas are in flight.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct WrittenSet {
    pub framing: Head,
    pub version: Version,
    /// See `Operation::known_until`.
    pub known_until: Monotonic,
    /// See `Operation::hops`.
    pub hops: u8,
    /// See `Operation::follows`.
    pub follows: bool,
    /// Two replicas were sent, so the version is tracked as uncommitted.
    pub has_two_copies: bool,
    /// The version is hidden from other cores.
    pub is_hidden: bool,
    /// The node that has acknowledged the first of two replicas.
    pub placed: Option<PeerId>,
}

impl PlainRequest {
    /// The version whose replicas are in flight, if this core has executed the request.
    pub(super) fn written_version(&self) -> Option<Version> {
        if let Stage::Written(written) = self.stage { Some(written.version) } else { None }
    }

    /// The state that its operation enters.
    pub(super) fn state(&self) -> OpState {
        match self.stage {
            Stage::Forwarded { link, .. } => OpState::Forwarded { link },
            Stage::Moved { core } => OpState::Moved { core },
            Stage::Written(written) => OpState::Writing { waiting: written.unconfirmed_count() },
        }
    }

    /// Builds the equivalent operation, except for its state and its chain. `stored` is an empty buffer for the command.
    pub(super) fn into_operation(self, command: EncodedCommand<'_>, mut stored: StoredCommand, serial: u32) -> Operation {
        let Self { origin, key_hash, started_at, stage } = self;
        stored.keep_encoded(command);
        let decoded = stored.execute().map(|execute| execute.command);
        let (hash, effect) = decoded.map_or((key_hash, Effect::Once), |decoded| (decoded.key.hash, decoded.verb.effect()));
        let deadline = if let Origin::Peer(from) = origin { from.deadline } else { Monotonic::NEVER };
        let passage = Passage { deadline, ..Passage::OWN };
        let new = NewOperation { origin, passage, hash, key_hash, stored, effect, has_claim: false, is_first: false };
        match stage {
            Stage::Forwarded { sent_clock, .. } => Operation { sent_clock, ..Operation::new(new, serial, started_at) },
            Stage::Moved { .. } => Operation::new(new, serial, started_at),
            Stage::Written(written @ WrittenSet { hops, follows, known_until, .. }) => {
                let new = NewOperation { passage: Passage { hops, follows, ..passage }, ..new };
                let write_state = Some(Box::new(written.write_state(command)));
                Operation { scope: ReadScope::All, known_until, write_state, ..Operation::new(new, serial, started_at) }
            }
        }
    }
}

impl WrittenSet {
    fn write_state(&self, command: EncodedCommand<'_>) -> WriteState {
        let mut state = WriteState {
            version: self.version,
            sent_version: self.version,
            uncommitted_version: if self.has_two_copies { self.version } else { Version::NONE },
            hidden_version: if self.is_hidden { self.version } else { Version::NONE },
            was_current: true,
            may_be_seen: self.placed.is_some(),
            placed: self.placed.into_iter().collect(),
            ..WriteState::default()
        };
        self.encode_reply(command, &mut state.reply);
        state
    }

    #[inline]
    pub fn unconfirmed_count(&self) -> u32 {
        1 + u32::from(self.has_two_copies && self.placed.is_none())
    }

    /// Writes the client's reply.
    #[inline]
    pub fn encode_reply(&self, command: EncodedCommand<'_>, output: &mut Buffer) {
        // The command has left the CPU cache, and only a meta reply repeats parts of it.
        let is_meta = self.framing.is_meta();
        let execute = is_meta.then(|| frame::read_execute(command.meta, Value::EMPTY).ok()).flatten();
        let (key, words) = execute.map_or((&[][..], &[][..]), |execute| (execute.command.key.bytes, execute.words));
        let item = Item { stored_bytes: command.value.len() as u32, ..Item::with_cas(self.version.bits()) };
        protocol::encode(&Framing { head: self.framing, words }, key, &Reply::Stored(item), output);
    }
}

/// The plain requests of one core.
pub(super) struct PlainRequests {
    /// By the index of the reserved slot.
    entries: Vec<Option<Entry>>,
    /// By the hash of the key. A set-associative table: if a client fills one set, further requests merely become operations.
    sets: Box<[[Way; WAYS_COUNT]; SETS_COUNT]>,
    spool: Spool,
}

/// A plain request with its command.
pub(in crate::cluster) struct PlainRef<'a> {
    /// Identifies the request in its present state.
    pub attempt: Attempt,
    pub request: &'a mut PlainRequest,
    pub command: EncodedCommand<'a>,
}

/// A plain request that has left the table.
pub(super) struct Removed {
    pub origin: Origin,
    pub command_bytes: usize,
}

#[derive(Clone, Copy)]
struct Entry {
    request: PlainRequest,
    span: Span,
    serial: u32,
    /// Its place in the set of its key.
    way_index: u8,
}

/// `| bits of the key's hash 7 | is written 1 | index 24 |`, so that a search seldom reads an entry in vain.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Way(u32);

impl PlainRequests {
    /// Whether `insert` accepts this request: its command is short, its set has room, and no plain request has its key.
    #[inline(always)]
    pub fn takes(&self, key_hash: u64, command: &Command<'_>, words: &[u8]) -> bool {
        free_ways(&self.sets[set_of(key_hash)]) != 0 && self.find(key_hash).is_none() && self.spool.takes(command, words)
    }

    /// Adds a request that `takes` has accepted.
    #[inline(always)]
    pub fn insert(
        &mut self,
        id: OperationId,
        request: PlainRequest,
        command: &Command<'_>,
        framing: &Framing<'_>,
    ) -> PlainRef<'_> {
        let (index, span) = (id.index as usize, self.spool.push(command, framing.head, framing.words));
        if index >= self.entries.len() {
            self.entries.resize(index + 1, None);
        }
        let ways = &mut self.sets[set_of(request.key_hash)];
        let way_index = free_ways(ways).trailing_zeros() as u8;
        ways[usize::from(way_index)] = Way::of(&request, id.index);
        let entry = self.entries[index].insert(Entry { request, span, serial: id.serial, way_index });
        PlainRef::new(id, entry, &self.spool)
    }

    #[inline]
    pub fn get(&mut self, id: OperationId) -> Option<PlainRef<'_>> {
        let entry = self.entries.get_mut(id.index as usize)?.as_mut().filter(|entry| entry.serial == id.serial)?;
        Some(PlainRef::new(id, entry, &self.spool))
    }

    /// Removes a request and releases its command.
    #[inline(always)]
    pub fn remove(&mut self, id: OperationId) -> Option<Removed> {
        let slot = self.entries.get_mut(id.index as usize)?;
        let &Entry { request: PlainRequest { origin, key_hash, .. }, span, way_index, .. } =
            slot.as_ref().filter(|entry| entry.serial == id.serial)?;
        *slot = None;
        self.sets[set_of(key_hash)][usize::from(way_index)] = Way::FREE;
        self.spool.release(span);
        Some(Removed { origin, command_bytes: span.bytes_count() })
    }

    /// The request on a key.
    #[inline]
    pub fn find(&self, key_hash: u64) -> Option<OperationId> {
        self.find_among(key_hash, 0)
    }

    /// The request on a key, if its stage is `Stage::Written`.
    #[inline]
    pub fn find_written(&self, key_hash: u64) -> Option<OperationId> {
        self.find_among(key_hash, Way::WRITTEN)
    }

    #[inline(always)]
    fn find_among(&self, key_hash: u64, mark: u32) -> Option<OperationId> {
        let (mask, wanted) = (Way::TAG | mark, key_hash as u32 & Way::TAG | mark);
        self.sets[set_of(key_hash)].iter().filter(|way| way.0 & mask == wanted).find_map(|way| {
            let index = way.0 & Way::INDEX;
            let entry = self.entries.get(index as usize)?.as_ref()?;
            (entry.request.key_hash == key_hash).then_some(OperationId { index, serial: entry.serial })
        })
    }

    /// All plain requests. O(the most requests that were ever in progress at once).
    pub fn iter(&self) -> impl Iterator<Item = (OperationId, &PlainRequest)> {
        (0..).zip(&self.entries).filter_map(|(index, entry)| {
            entry.as_ref().map(|entry| (OperationId { index, serial: entry.serial }, &entry.request))
        })
    }

    /// Prefetches the entry of a slot. Any index is allowed.
    #[inline(always)]
    pub fn prefetch(&self, index: u32) {
        prefetch_whole(self.entries.as_ptr().wrapping_add(index as usize));
    }

    /// Prefetches the cache line that a search reads first.
    #[inline]
    pub fn prefetch_set(&self, key_hash: u64) {
        crate::arena::prefetch(self.sets[set_of(key_hash)].as_ptr().cast());
    }
}

impl Default for PlainRequests {
    fn default() -> Self {
        Self { entries: Vec::new(), sets: Box::new([[Way::FREE; WAYS_COUNT]; SETS_COUNT]), spool: Spool::default() }
    }
}

impl<'a> PlainRef<'a> {
    #[inline(always)]
    fn new(id: OperationId, entry: &'a mut Entry, spool: &'a Spool) -> Self {
        // A promotion enters exactly one state, so the attempt number will be 1.
        Self { attempt: Attempt { id, number: 1 }, command: spool.get(entry.span), request: &mut entry.request }
    }
}

impl Way {
    /// No slot has this index.
    const FREE: Self = Self(u32::MAX);
    const INDEX: u32 = (1 << 24) - 1;
    const WRITTEN: u32 = 1 << 24;
    const TAG: u32 = !(Self::WRITTEN | Self::INDEX);

    #[inline]
    fn of(request: &PlainRequest, index: u32) -> Self {
        debug_assert!(index < Self::INDEX);
        let mark = if matches!(request.stage, Stage::Written(_)) { Self::WRITTEN } else { 0 };
        Self(request.key_hash as u32 & Self::TAG | mark | index)
    }
}

/// A bit for each free way of a set. A search that stops at the first one would be mispredicted.
#[inline(always)]
fn free_ways(ways: &[Way; WAYS_COUNT]) -> u32 {
    ways.iter().rev().fold(0, |bits, way| bits << 1 | u32::from(*way == Way::FREE))
}

#[inline]
fn set_of(key_hash: u64) -> usize {
    key_hash as usize % SETS_COUNT
}

/// 16 KiB. With 800 requests in progress, one new request in a hundred finds its set full.
const SETS_COUNT: usize = 1024;
const WAYS_COUNT: usize = 4;
