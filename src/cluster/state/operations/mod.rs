//! Keeps the requests in progress on one core, and orders those on the same key.
//!
//! ```text
//!   chain of a key:   | Forwarded | Forwarded | Waiting |      | Writing | Writing | Queued (read) | Queued |
//! ```
//!
//! All unanswered requests on one key form a *chain*, in the order of their arrival:
//!
//! - Requests of one connection take one route, and take effect in order. A request follows a forwarded one over the same link,
//!   follows a moved one to the same core, and waits behind a waiting one.
//! - This core executes requests in the order of their chain. A read waits until the writes before it are replicated, so that no
//!   client reads a value that may still be lost. A write that changes nothing is executed at once, but its reply waits likewise.
//! - A request may be forwarded only if no later one is in flight: a rejected request is not overtaken by its successors.
//! - The request of a key's lock holder goes before those that wait for the lock (`txn::locks`).
//!
//! A key has either a chain or one plain request, which is promoted to an operation as soon as any code asks for it.
//!
//! Lives here: the table and this order. Not here: one request (`operation`), the lookup of chains (`chains`), plain requests
//! (`fast_path`) and their commands (`spool`), the clients' part of the table (`usage`), the steps of a request (`coordinator`,
//! `replication`).

use std::collections::HashMap;

use self::chains::{Chain, Chains};
use self::fast_path::{PlainRequests, Removed};
use self::operation::{Class, NONE, Source, WriteState};
use self::usage::Usage;
use super::origin::Origin;
use super::slots::{Slots, prefetch_whole};
use crate::cluster::links::LinkId;
use crate::command::{Command, Effect};
use crate::key::Key;
use crate::limits;
use crate::protocol::Framing;
use crate::routing::ShardId;
use crate::time::Monotonic;
use crate::version::Version;

mod chains;
mod fast_path;
mod operation;
mod spool;
mod usage;

pub(in crate::cluster) use self::fast_path::{PlainRef, PlainRequest, Stage, WrittenSet};
pub use self::operation::{Attempt, Moved, OperationId, StoredCommand};
pub(in crate::cluster) use self::operation::{Conflict, NewOperation, OpState, Operation, Passage, READ_PEERS_MAX, ReadScope};

/// Most empty command buffers that are kept for reuse, and the longest command that one may have held.
const SPARE_MAX: usize = 1024;
const SPARE_BYTES_MAX: usize = 2048;
/// Most empty write states that are kept for reuse, and the largest reply capacity of one.
const SPARE_WRITES_MAX: usize = 1024;
const SPARE_REPLY_BYTES_MAX: usize = 256;
/// Most requests of other sources that a new request walks past. Beyond that, its chain enters `LastRequests` until it is empty.
const WALK_MAX: usize = 16;

/// The state of the nearest earlier request of the same connection on the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Ahead {
    /// There is none.
    Nobody,
    /// It waits.
    Waits,
    /// It waits for room on a link.
    Stalled,
    /// Another node has it.
    Link(LinkId),
    /// Another core has it.
    Core(ShardId),
    /// It is executed on this core.
    Here,
}

/// The place of a request among the stalled ones.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct Stalled {
    pub id: OperationId,
    /// `None` if it began to wait behind a stalled request of its connection.
    pub link: Option<LinkId>,
}

/// The last request of each source in a long chain, by the hash of the key: a new request finds its predecessor without a walk.
type LastRequests = HashMap<(u64, Source), u32, ahash::RandomState>;

/// The requests in progress on one core.
#[derive(Default)]
pub(in crate::cluster) struct Operations {
    ops: Slots<Operation>,
    chains: Chains,
    plain: PlainRequests,
    last_requests: LastRequests,
    /// The last serial number. Always even; a plain request adds 1.
    serial: u32,
    usage: Usage,
    /// Empty command buffers, kept for reuse.
    spare: Vec<StoredCommand>,
    #[allow(clippy::vec_box)] // the allocations are what is kept
    spare_writes: Vec<Box<WriteState>>,
    /// Hashes of the keys whose chains have changed, so that waiting requests may continue.
    woken: Vec<u64>,
    /// Requests that wait for a link, a lease to end, a time, or memory.
    parked: Vec<OperationId>,
    /// Requests that wait for room on a link, in the order of their arrival. They may be thousands, so ticks do not retry them.
    stalled: Vec<Stalled>,
    /// Links on which requests wait for room. A new request must not overtake them.
    full_links: Vec<LinkId>,
}

impl Operations {
    /// Whether the table has reached its limit of requests or of bytes.
    pub fn is_full(&self) -> bool {
        self.ops.len() >= limits::PEER_OPERATIONS_MAX || self.usage.bytes >= limits::PEER_OPERATIONS_BYTES_MAX
    }

    /// Whether the table takes no more requests of this core's clients.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.usage.has_enough_clients() || self.is_full()
    }

    /// The number of requests that this core's clients may have in progress, and of commands that it may have in flight on a link.
    #[inline(always)]
    pub(in crate::cluster) fn window(&self) -> usize {
        self.usage.window
    }

    /// Whether a long round trip may be due to this core's clients.
    pub(in crate::cluster) fn may_cause_queue(&self) -> bool {
        self.usage.may_cause_queue()
    }

    /// Whether this core's clients have more requests in progress than the least window.
    pub(in crate::cluster) fn is_loaded(&self) -> bool {
        self.usage.is_loaded()
    }

    /// Handles a request that has waited in a queue.
    pub(in crate::cluster) fn on_congestion(&mut self) {
        self.usage.is_congested = true;
    }

    /// Opens the table to the requests of the next turn.
    #[inline]
    pub(in crate::cluster) fn end_turn(&mut self) {
        self.usage.end_turn();
    }

    /// Adapts the window to the time since the last tick, and to the heartbeats.
    pub fn adapt_to(&mut self, passed_ms: u64) {
        self.usage.adapt(passed_ms);
    }

    /// Whether a full table still accepts a lock holder's request: it does up to twice its limits.
    pub fn has_reserve(&self) -> bool {
        self.ops.len() < 2 * limits::PEER_OPERATIONS_MAX && self.usage.bytes < 2 * limits::PEER_OPERATIONS_BYTES_MAX
    }

    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Bytes of the stored commands.
    pub(in crate::cluster) fn stored_bytes(&self) -> usize {
        self.usage.bytes
    }

    /// Whether this key has an unanswered request.
    #[inline(always)]
    pub fn has(&self, key: &Key<'_>) -> bool {
        self.ops.len() > 0 && {
            let key_hash = key.whole_hash();
            self.has_chain(key_hash) || self.plain.find(key_hash).is_some()
        }
    }

    #[inline]
    fn has_chain(&self, key_hash: u64) -> bool {
        !self.chains.is_empty() && self.chains.index_of(key_hash).is_some()
    }

    /// Returns a request's operation, and first promotes the request if it is plain. Methods that bypass `get`, such as `peek`,
    /// do not promote.
    #[inline]
    pub fn get(&mut self, id: OperationId) -> Option<&mut Operation> {
        if id.began_plain() {
            self.promote(id);
        }
        self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial)
    }

    #[inline]
    pub fn peek(&self, id: OperationId) -> Option<&Operation> {
        self.ops.get(id.index as usize).filter(|op| op.serial == id.serial)
    }

    /// Returns the request, if it is still in the state in which it asked for the response.
    pub fn at(&mut self, attempt: Attempt) -> Option<&mut Operation> {
        self.get(attempt.id).filter(|op| op.attempt == attempt.number)
    }

    /// Identifies the present state of a request, so that a late response can be recognised.
    pub fn attempt(&self, id: OperationId) -> Attempt {
        Attempt { id, number: self.ops.get(id.index as usize).map_or(0, |op| op.attempt) }
    }

    /// Takes an empty command buffer.
    #[inline]
    pub fn spare(&mut self) -> StoredCommand {
        if let [.., next, _] = &self.spare[..] {
            next.prefetch();
        }
        self.spare.pop().unwrap_or_default()
    }

    /// Keeps the memory of a command for `spare`.
    #[inline]
    pub fn recycle(&mut self, mut stored: StoredCommand) {
        if self.spare.len() < SPARE_MAX && stored.bytes_count() <= SPARE_BYTES_MAX {
            stored.clear();
            self.spare.push(stored);
        }
    }

    /// Returns an operation that is executed here, and gives it a spare write state if it has none.
    pub fn get_for_write(&mut self, id: OperationId) -> Option<&mut Operation> {
        let op = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial)?;
        op.write_state = op.write_state.take().or_else(|| self.spare_writes.pop());
        self.spare_writes.last().into_iter().for_each(|next| prefetch_whole::<WriteState>(&**next));
        Some(op)
    }

    /// Prefetches the memory that the end of a request touches.
    #[inline]
    pub fn prefetch(&self, id: OperationId) {
        if id.began_plain() {
            return self.plain.prefetch(id.index);
        }
        self.ops.prefetch(id.index as usize);
        if let Some(op) = self.ops.get(id.index as usize) {
            self.chains.prefetch(op.chain, op.key_hash);
        }
    }

    /// Prefetches the write state of a request that is already in the CPU cache.
    #[inline]
    pub fn prefetch_write(&self, id: OperationId) {
        if !id.began_plain()
            && let Some(write) = self.ops.get(id.index as usize).and_then(|op| op.write_state.as_deref())
        {
            prefetch_whole(write);
        }
    }

    /// Prefetches the memory that `has` and `insert` read first, for a key without a hash tag.
    #[inline]
    pub fn prefetch_key(&self, key: &Key<'_>) {
        if !self.chains.is_empty() {
            self.chains.prefetch_bucket(key.hash);
        }
        self.plain.prefetch_set(key.hash);
    }

    /// The chain of a request's key, also after the request has left it.
    #[inline]
    fn chain_of(&self, op: &Operation) -> Option<&Chain> {
        self.chains.get(op.chain).or_else(|| self.chains.find(op.key_hash))
    }

    fn key_of(&self, index: u32) -> OperationId {
        OperationId { index, serial: self.ops[index as usize].serial }
    }

    /// Adds a request at the end of its chain, or at the front if `is_first`.
    #[inline(always)]
    pub fn insert(&mut self, new: NewOperation, at: Monotonic) -> OperationId {
        if let Some(id) = self.plain.find(new.key_hash) {
            self.promote(id);
        }
        self.serial = self.serial.wrapping_add(2);
        let (serial, key_hash, is_first) = (self.serial, new.key_hash, new.is_first);
        self.usage.add(new.origin, new.stored.bytes_count());
        let (index, op) = self.ops.insert_with(|| Operation::new(new, serial, at));
        match self.chains.index_of(key_hash) {
            Some(chain) => self.join(index, chain, is_first),
            None => op.chain = self.chains.begin(key_hash, index),
        }
        OperationId { index, serial }
    }

    /// Puts a new request into a chain that has others.
    fn join(&mut self, index: u32, chain: u32, is_first: bool) {
        self.ops[index as usize].chain = chain;
        let Some(chain) = self.chains.get_mut(chain) else { return };
        chain.count(OpState::Waiting, 1);
        let (before, next) = match is_first {
            true => (index, std::mem::replace(&mut chain.first, index)),
            false => (std::mem::replace(&mut chain.last, index), index),
        };
        self.ops[before as usize].next = next;
        self.ops[next as usize].before = before;
        let Some(source) = self.ops[index as usize].source else { return };
        if let Some(earlier) = replace_last_of(chain, source, &self.ops, &mut self.last_requests) {
            self.ops[earlier as usize].later = index;
            self.ops[index as usize].earlier = earlier;
        }
    }

    /// Puts a request into a new state. Responses to the requests of its previous state are ignored from now on.
    #[inline(always)]
    pub fn enter(&mut self, id: OperationId, state: OpState) {
        let Some(op) = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial) else { return };
        op.attempt = op.attempt.wrapping_add(1);
        self.set(id, state);
    }

    /// Changes the state of a request. Unlike after `enter`, responses in flight still count.
    #[inline(always)]
    pub fn set(&mut self, id: OperationId, state: OpState) {
        let Some(op) = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial) else { return };
        let before = std::mem::replace(&mut op.state, state);
        if before.class() == state.class() && before.is_idle() == state.is_idle() {
            return;
        }
        let hash = op.key_hash;
        let Some(chain) = self.chains.get_mut(op.chain) else { return };
        chain.count(before, u32::MAX);
        match (before, state) {
            (OpState::Forwarded { .. }, _) => chain.is_broken = chain.forwarded > 0,
            (_, OpState::Forwarded { link }) => {
                chain.is_broken &= chain.forwarded > 0;
                chain.link = link;
            }
            _ => {}
        }
        chain.count(state, 1);
        if chain.idle > 0 {
            self.wake(hash);
        }
    }

    fn wake(&mut self, hash: u64) {
        if self.woken.last() != Some(&hash) {
            self.woken.push(hash);
        }
    }

    /// Schedules a retry of a request for the next tick.
    pub fn park(&mut self, id: OperationId) {
        if let Some(op) = self.get(id)
            && !std::mem::replace(&mut op.is_parked, true)
        {
            self.parked.push(id);
        }
    }

    /// Wakes a key's chain after its lock has ended: the first blocked request need not wait for the next tick.
    pub fn resume(&mut self, key_hash: u64) {
        let first = self.chains.find(key_hash).map_or(NONE, |chain| chain.first);
        let blocked = walk(&self.ops, first, |op| op.next).find(|(_, op)| op.is_parked && op.state == OpState::Queued);
        if let Some((index, _)) = blocked {
            self.ops[index as usize].is_parked = false;
        }
        self.wake(key_hash);
    }

    /// Takes the parked requests, which must be retried.
    pub fn take_parked(&mut self) -> Vec<OperationId> {
        let parked = std::mem::take(&mut self.parked);
        for &id in &parked {
            if let Some(op) = self.get(id) {
                op.is_parked = false;
            }
        }
        parked
    }

    /// Makes a request wait for room on `link` or, without a link, behind a stalled request of its connection.
    pub fn stall(&mut self, id: OperationId, link: Option<LinkId>) {
        self.note_full(link);
        self.enter(id, OpState::Stalled);
        if let Some(op) = self.get(id)
            && !std::mem::replace(&mut op.has_stall_entry, true)
        {
            self.stalled.push(Stalled { id, link });
        }
    }

    /// Whether requests wait for room on a link.
    #[inline]
    pub fn has_stalled_on(&self, link: LinkId) -> bool {
        self.full_links.contains(&link)
    }

    /// Takes all stalled requests, and opens one link to them, or all for `None`. `return_stalled` must follow.
    pub fn take_stalled(&mut self, link: Option<LinkId>) -> Vec<Stalled> {
        self.full_links.retain(|full| link.is_some_and(|link| link != *full));
        std::mem::take(&mut self.stalled)
    }

    /// Whether a request is still stalled. If not, the caller must drop its entry.
    pub fn is_still_stalled(&mut self, id: OperationId) -> bool {
        let Some(op) = self.get(id) else { return false };
        op.has_stall_entry = op.state == OpState::Stalled;
        op.has_stall_entry
    }

    /// Puts the requests that still wait in front of those that have stalled since `take_stalled`.
    pub fn return_stalled(&mut self, mut stalled: Vec<Stalled>) {
        stalled.append(&mut self.stalled);
        self.stalled = stalled;
    }

    /// Keeps new requests off a link, behind the stalled ones.
    pub fn note_full(&mut self, link: Option<LinkId>) {
        let full_links = &mut self.full_links;
        full_links.extend(link.filter(|link| !full_links.contains(link)));
    }

    /// Removes an answered request from its chain. No request waits for it any more, though its replicas may still be in flight.
    pub fn unchain(&mut self, id: OperationId) {
        let Some(op) = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial && !op.is_answered()) else {
            return;
        };
        let Operation { key_hash: hash, chain: chain_index, next, before, state, source, later, earlier, .. } = *op;
        (op.chain, op.next, op.before, op.later, op.earlier) = (NONE, NONE, NONE, NONE, NONE);
        let Some(chain) = self.chains.get_mut(chain_index) else { return };
        if chain.first == chain.last && !chain.is_mapped {
            return self.chains.remove(chain_index);
        }
        chain.count(state, u32::MAX);
        match self.ops.get_mut(before as usize) {
            Some(op) => op.next = next,
            None => chain.first = next,
        }
        match self.ops.get_mut(next as usize) {
            Some(op) => op.before = before,
            None => chain.last = before,
        }
        if let Some(op) = self.ops.get_mut(earlier as usize) {
            op.later = later;
        }
        match (self.ops.get_mut(later as usize), source.filter(|_| chain.is_mapped)) {
            (Some(op), _) => op.earlier = earlier,
            (None, Some(source)) if earlier == NONE => _ = self.last_requests.remove(&(hash, source)),
            (None, Some(source)) => _ = self.last_requests.insert((hash, source), earlier),
            (None, None) => {}
        }
        if chain.first == NONE {
            self.chains.remove(chain_index);
        } else if chain.idle > 0 {
            self.wake(hash);
        }
    }

    /// Ends a request.
    pub fn remove(&mut self, id: OperationId) {
        self.unchain(id);
        if self.peek(id).is_none() {
            return;
        }
        let Some(Operation { origin, stored, stored_bytes, write_state, .. }) = self.ops.remove(id.index as usize) else {
            return;
        };
        debug_assert!(
            write_state.as_ref().is_none_or(|write| write.dependents.is_empty()),
            "dependents have no timeout of their own"
        );
        self.usage.remove(origin, stored_bytes);
        self.recycle(stored);
        if let Some(mut write) = write_state
            && self.spare_writes.len() < SPARE_WRITES_MAX
            && write.reply.bytes.capacity() <= SPARE_REPLY_BYTES_MAX
        {
            write.reply.clear();
            *write = WriteState { reply: std::mem::take(&mut write.reply), ..WriteState::default() };
            self.spare_writes.push(write);
        }
    }

    /// The state of the nearest earlier request of the same connection on the same key.
    #[inline]
    pub fn ahead(&self, id: OperationId) -> Ahead {
        match self.peek(id).and_then(|op| self.ops.get(op.earlier as usize)).map(|earlier| earlier.state) {
            None => Ahead::Nobody,
            Some(OpState::Waiting) => Ahead::Waits,
            Some(OpState::Stalled) => Ahead::Stalled,
            Some(OpState::Forwarded { link }) => Ahead::Link(link),
            Some(OpState::Moved { core }) => Ahead::Core(core),
            Some(_) => Ahead::Here,
        }
    }

    /// The nearest earlier request of the same connection on the same key.
    pub fn earlier(&self, id: OperationId) -> Option<OperationId> {
        self.peek(id).filter(|op| op.earlier != NONE).map(|op| self.key_of(op.earlier))
    }

    /// If a request may be forwarded over a link now, returns the number of requests on its key that it follows there.
    #[inline]
    pub fn may_forward(&self, id: OperationId, link: LinkId) -> Option<u32> {
        let chain = self.chain_of(self.ops.get(id.index as usize)?)?;
        (chain.forwarded == 0 || (chain.link == link && !chain.is_broken)).then_some(chain.forwarded)
    }

    /// Whether a request may be executed here now: the earlier requests on its key are executed and, for a read, replicated.
    pub fn may_execute(&self, id: OperationId) -> bool {
        let Some(op) = self.ops.get(id.index as usize) else { return false };
        let Some(chain) = self.chains.get(op.chain) else { return true };
        let others = chain.pending - u32::from(op.state.class() == Class::Pending);
        if others == 0 && (!op.effect.is_read() || chain.writing == 0) {
            return true;
        }
        let mut before = op.before;
        while let Some(earlier) = self.ops.get(before as usize) {
            match earlier.state.class() {
                Class::Pending => return false,
                Class::Writing if op.effect.is_read() => return false,
                _ => before = earlier.before,
            }
        }
        true
    }

    /// Whether a request keeps its place and waits for the next tick.
    pub fn asks_later(&self, id: OperationId) -> bool {
        self.ops.get(id.index as usize).is_some_and(|op| op.is_parked && op.state == OpState::Queued)
    }

    /// Whether a request is the only one on its key.
    #[inline]
    pub fn is_alone(&self, id: OperationId) -> bool {
        self.peek(id).is_some_and(|op| op.before == NONE && op.next == NONE)
    }

    /// Whether a request is the last one on its key.
    pub fn is_last(&self, id: OperationId) -> bool {
        self.ops.get(id.index as usize).is_none_or(|op| op.next == NONE)
    }

    /// Takes the hash of the next key whose chain was woken.
    #[inline]
    pub fn next_woken(&mut self) -> Option<u64> {
        self.woken.pop()
    }

    /// The requests of a chain that wait, in order.
    pub fn idle(&self, hash: u64) -> Vec<OperationId> {
        self.of_chain(hash, |chain| chain.idle, |op| op.state.is_idle())
    }

    /// The first request of a chain that waits; with `behind`, the first behind that one.
    pub fn next_idle(&self, hash: u64, behind: Option<OperationId>) -> Option<OperationId> {
        let chain = self.chains.find(hash).filter(|chain| chain.idle > 0)?;
        let first = behind.and_then(|id| self.peek(id)).map_or(chain.first, |op| op.next);
        walk(&self.ops, first, |op| op.next).find(|(_, op)| op.state.is_idle()).map(|(index, _)| self.key_of(index))
    }

    /// Whether another node is known to have a newer version of a key, which has not arrived yet.
    pub fn is_refetching(&self, hash: u64) -> bool {
        !self.of_chain(hash, |chain| chain.pending, |op| matches!(op.state, OpState::Refetching { .. })).is_empty()
    }

    /// Whether `is_refetching` holds for any key with a routing hash. O(requests).
    pub fn is_refetching_any(&self, hash: u64) -> bool {
        self.ops.iter().any(|(_, op)| op.hash == hash && matches!(op.state, OpState::Refetching { .. }))
    }

    /// Whether replicas of a write of this key are in flight.
    pub fn has_writing(&self, hash: u64) -> bool {
        self.chains.find(hash).is_some_and(|chain| chain.writing > 0) || self.plain.find_written(hash).is_some()
    }

    /// The requests of a chain that have been executed here and whose replicas are in flight, in order.
    pub fn written(&mut self, hash: u64) -> Vec<OperationId> {
        self.promote_written(hash);
        self.of_chain(hash, |chain| chain.writing, |op| op.state.class() == Class::Writing)
    }

    /// The requests of a chain that have been executed here, in order: those of `written`, and those that have met a newer
    /// version.
    pub fn executed(&mut self, hash: u64) -> Vec<OperationId> {
        self.promote_written(hash);
        self.of_chain(hash, |chain| chain.writing + chain.pending, |op| op.state.has_written())
    }

    fn of_chain(&self, hash: u64, count: impl Fn(&Chain) -> u32, wanted: impl Fn(&Operation) -> bool) -> Vec<OperationId> {
        let Some((chain, count)) = self.chains.find(hash).map(|chain| (chain, count(chain) as usize)) else {
            return Vec::new();
        };
        let (mut keys, mut index) = (Vec::with_capacity(count), chain.first);
        while let Some(op) = self.ops.get(index as usize).filter(|_| keys.len() < count) {
            if wanted(op) {
                keys.push(self.key_of(index));
            }
            index = op.next;
        }
        keys
    }

    /// The later requests of the same connection that were sent before their sender knew the outcome of this one.
    pub fn followers(&self, id: OperationId) -> Vec<OperationId> {
        let Some(op) = self.ops.get(id.index as usize) else { return Vec::new() };
        walk(&self.ops, op.later, |op| op.later).take_while(|(_, op)| op.follows).map(|(index, _)| self.key_of(index)).collect()
    }

    /// Records that other nodes may now read the version that was last sent for this request.
    pub fn note_seen(&mut self, id: OperationId) {
        let Some(op) = self.get(id) else { return };
        let write = op.write_state();
        write.may_be_seen = true;
        let (sent_version, hash, alone) =
            (write.sent_version, op.key_hash, !op.is_answered() && op.next == NONE && op.before == NONE);
        // A replica contains all writes up to its version, including those of later requests.
        if !alone && let Some(chain) = self.chains.index_of(hash).and_then(|index| self.chains.get_mut(index)) {
            chain.seen_version = chain.seen_version.max(sent_version);
        }
    }

    /// Whether others may have read a request's write, and built on it. Executed again, it would reappear after their writes, or
    /// apply twice.
    pub fn was_seen(&self, id: OperationId) -> bool {
        let Some(op) = self.ops.get(id.index as usize) else { return false };
        let Some(write) = op.write_state.as_deref() else { return false };
        write.may_be_seen || self.chain_of(op).is_some_and(|chain| chain.seen_version >= write.version)
    }

    /// Whether a later request has written the same key below `fence`, with leases from all peers. Then that fence's flush had
    /// not completed when either request was executed.
    pub fn has_successor_below(&mut self, id: OperationId, fence: Version) -> bool {
        let Some(key_hash) = self.get(id).map(|op| op.key_hash) else { return false };
        self.promote_written(key_hash);
        walk(&self.ops, self.ops[id.index as usize].next, |op| op.next)
            .filter_map(|(_, op)| op.write_state.as_deref().filter(|_| op.state.has_written()))
            .any(|write| write.was_current && write.version < fence)
    }

    /// Records the version that a repeated request has written, so that later requests of its connection do not take it for
    /// another client's write.
    pub fn note_repeated(&mut self, id: OperationId, version: Version) {
        let Some(op) = self.ops.get(id.index as usize).filter(|op| op.repeated_since.is_some()) else { return };
        let mut index = op.later;
        while let Some(op) = self.ops.get_mut(index as usize) {
            if op.repeated_since.is_some() {
                op.repeated_since = version;
            }
            index = op.later;
        }
    }

    /// Whether a request is a read, and later writes of the same connection and key were forwarded to the same node.
    pub fn is_read_before_writes(&self, id: OperationId) -> bool {
        let Some(op) = self.ops.get(id.index as usize).filter(|op| op.effect.is_read()) else { return false };
        walk(&self.ops, op.later, |op| op.later).any(|(_, op)| !op.effect.is_read() && op.state.class() == Class::Forwarded)
    }

    /// Handles a newer version of a key from another node. Unanswered requests that were executed here may have to be executed
    /// again on that version.
    #[inline]
    pub fn overtaken(&mut self, key_hash: u64) {
        if self.has_writing(key_hash) {
            self.written(key_hash).into_iter().for_each(|id| self.note_conflict(id));
        }
    }

    /// Marks a request to be executed again, if it was executed here and is not answered.
    pub fn note_conflict(&mut self, id: OperationId) {
        let Some(op) = self.get(id).filter(|op| op.conflicts < limits::PEER_CONFLICTS_MAX) else { return };
        match op.state() {
            OpState::Writing { .. } => _ = op.write_state().conflict.get_or_insert(Conflict::Here),
            // Like the requests before it, it was executed on a version that has been replaced.
            OpState::Refetching { .. } => self.repeat(id),
            _ => {}
        }
    }

    /// Queues a write that has lost to a newer version for another execution, with its dependents.
    pub fn repeat(&mut self, id: OperationId) {
        let Some(op) = self.get(id) else { return };
        let dependents = op.take_dependents();
        std::iter::once(id).chain(dependents).for_each(|id| self.enter(id, OpState::Queued));
    }

    /// Makes a request that has changed nothing wait for the last write before it. False if no such write is in flight.
    #[inline]
    pub fn depend_on_write(&mut self, id: OperationId) -> bool {
        let Some(op) = self.peek(id).filter(|op| op.before != NONE && !op.effect.is_read()) else { return false };
        if self.chain_of(op).is_none_or(|chain| chain.writing == 0) {
            return false;
        }
        let write = walk(&self.ops, op.before, |op| op.before).find_map(|(index, op)| match op.state {
            OpState::Writing { .. } => Some(index),
            OpState::Dependent { write } => Some(write),
            _ => None,
        });
        let Some(write) = write else { return false };
        self.ops[write as usize].write_state().dependents.push(id);
        self.enter(id, OpState::Dependent { write });
        true
    }

    /// The requests that this core coordinates: it reads peers for them, executes them, or replicates them.
    pub fn coordinated(&mut self) -> Vec<OperationId> {
        self.promote_if(|request| request.written_version().is_some());
        self.ops.iter().filter(|(_, op)| is_coordinated(op)).map(|(index, _)| self.key_of(index as u32)).collect()
    }

    /// Makes the requests that this core coordinates check again, before their next execution, whether a peer has a newer
    /// version. That includes the executed ones, which a conflict may repeat, unless `spares_executed` plants that mistake.
    /// O(requests).
    pub fn outdate_reads(&mut self, spares_executed: bool) {
        let has_read = |op: &Operation| if op.state.is_executed() { !spares_executed } else { is_coordinated(op) };
        let indexes: Vec<usize> = self.ops.iter().filter(|(_, op)| has_read(op)).map(|(index, _)| index).collect();
        indexes.into_iter().for_each(|index| self.ops[index].known_until = Monotonic::LONG_AGO);
    }

    /// Makes a request and the later ones that this core coordinates on its key wait for a new route. Returns false, without any
    /// effect, if a later one has been executed already.
    pub fn withdraw_from(&mut self, id: OperationId) -> bool {
        let chain = || walk(&self.ops, id.index, |op| op.next);
        if chain().any(|(_, op)| op.state.is_executed()) {
            return false;
        }
        let pending = chain().filter(|(_, op)| op.state.class() == Class::Pending);
        for id in pending.map(|(index, _)| self.key_of(index)).collect::<Vec<_>>() {
            self.get(id).into_iter().for_each(|op| (op.scope, op.known_until) = (ReadScope::Nobody, Monotonic::NEVER));
            self.enter(id, OpState::Waiting);
        }
        true
    }

    /// Whether this core coordinates any request.
    pub fn coordinates_any(&self) -> bool {
        self.ops.iter().any(|(_, op)| is_coordinated(op))
            || self.plain.iter().any(|(_, request)| request.written_version().is_some())
    }

    /// Writes of other nodes that this core has forwarded: their last hop must execute them, whatever its view.
    pub fn passed_on(&self) -> Vec<OperationId> {
        let is_passed_on =
            |op: &Operation| matches!(op.state, OpState::Forwarded { .. }) && op.hops > 0 && op.effect != Effect::Pure;
        self.ops.iter().filter(|(_, op)| is_passed_on(op)).map(|(index, _)| self.key_of(index as u32)).collect()
    }

    /// The lowest version whose replicas are in flight; `Version::MAX` for none. O(requests).
    pub fn oldest_write(&self) -> Version {
        let executed = self.ops.iter().filter(|(_, op)| op.state.has_written());
        let plain = self.plain.iter().filter_map(|(_, request)| request.written_version());
        executed.filter_map(|(_, op)| Some(op.write_state.as_ref()?.version)).chain(plain).min().unwrap_or(Version::MAX)
    }

    /// The requests that started at or before `began`, except those that another core has.
    pub fn older_than(&mut self, began: Monotonic) -> Vec<OperationId> {
        self.promote_if(|request| request.started_at <= began);
        let old = |op: &Operation| op.started_at <= began && !matches!(op.state, OpState::Moved { .. });
        self.ops
            .iter()
            .filter(|(_, op)| old(op))
            .map(|(index, op)| OperationId { index: index as u32, serial: op.serial })
            .collect()
    }
}

/// Plain requests.
impl Operations {
    /// Whether a new request may be a plain one.
    #[inline(always)]
    pub fn takes_plain(&self, key_hash: u64, command: &Command<'_>, words: &[u8]) -> bool {
        !self.is_full() && !self.has_chain(key_hash) && self.plain.takes(key_hash, command, words)
    }

    /// Adds a request that `takes_plain` has accepted.
    #[inline(always)]
    pub fn insert_plain(&mut self, request: PlainRequest, command: &Command<'_>, framing: &Framing<'_>) -> PlainRef<'_> {
        self.serial = self.serial.wrapping_add(2);
        let id = OperationId { index: self.ops.reserve(), serial: self.serial | 1 };
        self.ops.next_free().into_iter().for_each(|next| self.plain.prefetch(next));
        let inserted = self.plain.insert(id, request, command, framing);
        self.usage.add(request.origin, inserted.command.meta.len() + inserted.command.value.len());
        inserted
    }

    /// A request with its command, as long as it is plain.
    #[inline]
    pub fn plain(&mut self, id: OperationId) -> Option<PlainRef<'_>> {
        id.began_plain().then(|| self.plain.get(id))?
    }

    /// Ends a request if it is plain, and returns the origin that gets its reply.
    #[inline(always)]
    pub fn end_plain(&mut self, id: OperationId) -> Option<Origin> {
        let Removed { origin, command_bytes } = id.began_plain().then(|| self.plain.remove(id))??;
        self.usage.remove(origin, command_bytes);
        self.ops.release(id.index);
        Some(origin)
    }

    /// Prepares a plain request for another core, with a copy of its command. Pass that copy to `recycle` afterwards.
    pub fn plain_moved(&mut self, id: OperationId) -> Option<Moved> {
        let PlainRef { request, command, .. } =
            self.plain.get(id).filter(|plain| matches!(plain.request.stage, Stage::Moved { .. }))?;
        let mut stored = self.spare.pop().unwrap_or_default();
        stored.keep_encoded(command);
        Some(Moved { ticket: id.ticket(request.origin.descriptor()), repeated_since: Version::NONE, stored })
    }

    /// Promotes a request to an operation, if it is plain.
    #[inline(never)]
    fn promote(&mut self, id: OperationId) {
        let Some(PlainRef { request: &mut request, command, .. }) = self.plain.get(id) else { return };
        let op = self.ops.fill(id.index, request.into_operation(command, self.spare.pop().unwrap_or_default(), id.serial));
        op.chain = self.chains.begin(request.key_hash, id.index);
        self.plain.remove(id);
        self.enter(id, request.state());
    }

    #[inline]
    fn promote_written(&mut self, key_hash: u64) {
        self.plain.find_written(key_hash).into_iter().for_each(|id| self.promote(id));
    }

    fn promote_if(&mut self, is_wanted: impl Fn(&PlainRequest) -> bool) {
        let ids: Vec<OperationId> = self.plain.iter().filter(|(_, request)| is_wanted(request)).map(|(id, _)| id).collect();
        ids.into_iter().for_each(|id| self.promote(id));
    }
}

fn is_coordinated(op: &Operation) -> bool {
    matches!(op.state.class(), Class::Pending | Class::Writing)
}

/// Iterates over the requests from index `first` on, following the pointer that `link` selects.
fn walk(ops: &Slots<Operation>, first: u32, link: impl Fn(&Operation) -> u32) -> impl Iterator<Item = (u32, &Operation)> {
    let at = |index: u32| Some((index, ops.get(index as usize)?));
    std::iter::successors(at(first), move |(_, op)| at(link(op)))
}

/// Records that the chain's last request is of this source. Returns the source's previous last request. O(1) amortized.
fn replace_last_of(chain: &mut Chain, source: Source, ops: &Slots<Operation>, map: &mut LastRequests) -> Option<u32> {
    let Operation { key_hash, before, .. } = ops[chain.last as usize];
    if !chain.is_mapped {
        let mut ahead = walk(ops, before, |op| op.before);
        let found = ahead.by_ref().take(WALK_MAX).find(|(_, op)| op.source == Some(source));
        if found.is_some() || ahead.next().is_none() {
            return found.map(|(index, _)| index);
        }
        let last_ones = walk(ops, before, |op| op.before).filter(|(_, op)| op.later == NONE);
        map.extend(last_ones.filter_map(|(index, op)| Some(((key_hash, op.source?), index))));
        chain.is_mapped = true;
    }
    map.insert((key_hash, source), chain.last)
}
