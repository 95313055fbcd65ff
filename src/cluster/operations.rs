//! Requests under way on one core: their table, and the order in which those on one key take effect.
//!
//! ```text
//!   chain of a key:   | Forwarded | Forwarded | Waiting |      | Writing | Writing | Queued (read) | Queued |
//! ```
//!
//! All unanswered requests on one key form a chain, in the order in which they came:
//!
//! - What came over one connection goes one way and takes effect in order: behind a forwarded request to the same node over the same link,
//!   behind a moved one to the same core, behind a waiting one not at all.
//! - What this core executes, it executes in the order of the chain. A read waits until the writes before it are where they belong, so
//!   that nobody reads what may still be lost.
//! - Only a request behind which none is on its way may be forwarded: a refused one is not overtaken by its successors.
//! - The request of a key's holder goes in front of those that wait for the hold (`holds`).
//!
//! Lives here: the table and its chains. Not here: one request (`operation`), what a request does in a state (`coordinate`, `replicate`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use slab::Slab;

use self::operation::{Class, NONE, Source};
use super::links::LinkId;
use crate::key::Key;
use crate::limits;
use crate::routing::ShardId;
use crate::time::Monotonic;
use crate::version::Version;

mod operation;

pub use self::operation::{Attempt, Moved, OperationId, StoredCommand};
pub(super) use self::operation::{Conflict, NewOperation, OpState, Operation, Passage, READ_PEERS_MAX, ReadScope};

/// Emptied commands kept, and how long they may have been.
const SPARE_MAX: usize = 1024;
const SPARE_BYTES_MAX: usize = 2048;
/// Requests of other sources that a new one walks past, at most. Then its chain enters the map, and stays there until it is empty.
const WALK_MAX: usize = 16;

/// The unanswered requests of one key.
#[derive(Clone, Copy)]
struct Chain {
    first: u32,
    last: u32,
    /// Requests that wait for others of the chain, or for something else.
    idle: u32,
    forwarded: u32,
    pending: u32,
    writing: u32,
    /// Where the forwarded ones went.
    link: LinkId,
    /// One of the forwarded ones has come back: none is sent until all have.
    is_broken: bool,
    /// Its sources are in `Operations::last_requests`.
    is_mapped: bool,
    /// What was written up to this version, others may have read.
    seen_version: Version,
}

/// What the nearest earlier request of the same connection on the same key does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ahead {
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

/// The last request of each source in a long chain, by the hash of the key: a new request finds its predecessor without a walk.
type LastRequests = HashMap<(u64, Source), u32, ahash::RandomState>;

/// Requests under way.
#[derive(Default)]
pub(super) struct Operations {
    ops: Slab<Operation>,
    chains: HashMap<u64, Chain, ahash::RandomState>,
    last_requests: LastRequests,
    serial: u32,
    /// Bytes of the commands.
    stored_bytes: usize,
    /// Emptied commands, kept for the next ones.
    spare: Vec<StoredCommand>,
    /// Keys in whose chains something has happened that others there may have waited for.
    woken: Vec<u64>,
    /// Requests that wait for a link, a lease to end, a time, or memory.
    parked: Vec<OperationId>,
    /// Links for whose room some of them wait.
    full_links: Vec<LinkId>,
}

impl Operations {
    /// Whether as many are under way as may be.
    pub fn is_full(&self) -> bool {
        self.ops.len() >= limits::PEER_OPERATIONS_MAX || self.stored_bytes >= limits::PEER_OPERATIONS_BYTES_MAX
    }

    /// Whether a full table still takes the request of a holder: up to twice its bounds.
    pub fn has_reserve(&self) -> bool {
        self.ops.len() < 2 * limits::PEER_OPERATIONS_MAX && self.stored_bytes < 2 * limits::PEER_OPERATIONS_BYTES_MAX
    }

    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Bytes of the commands that are kept.
    pub(super) fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    /// Whether an unanswered request on this key is under way.
    #[inline]
    pub fn has(&self, key: &Key<'_>) -> bool {
        !self.chains.is_empty() && self.chains.contains_key(&key.whole_hash())
    }

    pub fn get(&mut self, id: OperationId) -> Option<&mut Operation> {
        self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial)
    }

    pub fn peek(&self, id: OperationId) -> Option<&Operation> {
        self.ops.get(id.index as usize).filter(|op| op.serial == id.serial)
    }

    /// The request, if it is still in the state in which an answer was asked for.
    pub fn at(&mut self, attempt: Attempt) -> Option<&mut Operation> {
        self.get(attempt.id).filter(|op| op.attempt == attempt.number)
    }

    /// What names the state that a request is in.
    pub fn attempt(&self, id: OperationId) -> Attempt {
        Attempt { id, number: self.ops.get(id.index as usize).map_or(0, |op| op.attempt) }
    }

    /// An emptied command.
    pub fn spare(&mut self) -> StoredCommand {
        self.spare.pop().unwrap_or_default()
    }

    fn key_of(&self, index: u32) -> OperationId {
        OperationId { index, serial: self.ops[index as usize].serial }
    }

    /// Takes a request in, as the last of its chain or as the first.
    pub fn insert(&mut self, new: NewOperation, at: Monotonic) -> OperationId {
        self.serial = self.serial.wrapping_add(1);
        let (serial, key_hash, is_first) = (self.serial, new.key_hash, new.is_first);
        self.stored_bytes += new.stored.bytes_count();
        let index = self.ops.insert(Operation::new(new, serial, at)) as u32;
        self.chain(index, key_hash, is_first);
        OperationId { index, serial }
    }

    #[inline]
    fn chain(&mut self, index: u32, key_hash: u64, is_first: bool) {
        let empty = Chain {
            first: index,
            last: index,
            idle: 0,
            forwarded: 0,
            pending: 0,
            writing: 0,
            link: LinkId(0),
            is_broken: false,
            is_mapped: false,
            seen_version: Version::NONE,
        };
        let chain = self.chains.entry(key_hash).or_insert(empty);
        chain.count(OpState::Waiting, 1);
        if chain.last == index {
            return;
        }
        let (before, next) = match is_first {
            true => (index, std::mem::replace(&mut chain.first, index)),
            false => (std::mem::replace(&mut chain.last, index), index),
        };
        self.ops[before as usize].next = next;
        self.ops[next as usize].before = before;
        let Some(source) = self.ops[index as usize].source else { return };
        if let Some(earlier) = chain.replace_last_of(source, &self.ops, &mut self.last_requests) {
            self.ops[earlier as usize].later = index;
            self.ops[index as usize].earlier = earlier;
        }
    }

    /// Puts a request into another state. Answers to what it asked in the one before are for nobody then.
    pub fn enter(&mut self, id: OperationId, state: OpState) {
        let Some(op) = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial) else { return };
        op.attempt = op.attempt.wrapping_add(1);
        self.set(id, state);
    }

    /// As `enter`, where answers that are under way still count.
    pub fn set(&mut self, id: OperationId, state: OpState) {
        let Some(op) = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial) else { return };
        let before = std::mem::replace(&mut op.state, state);
        if !op.is_chained || (before.class() == state.class() && before.is_idle() == state.is_idle()) {
            return;
        }
        let hash = op.key_hash;
        let Some(chain) = self.chains.get_mut(&hash) else { return };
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

    /// Has a request tried again at the next tick.
    pub fn park(&mut self, id: OperationId) {
        if let Some(op) = self.get(id)
            && !std::mem::replace(&mut op.is_parked, true)
        {
            self.parked.push(id);
        }
    }

    /// Has a request wait for room on a link: for this one, or behind a request of its connection that waits so.
    pub fn stall(&mut self, id: OperationId, link: Option<LinkId>) {
        self.full_links.extend(link.filter(|link| !self.full_links.contains(link)));
        self.enter(id, OpState::Stalled);
        self.park(id);
    }

    /// Whether requests wait for room on a link.
    pub fn has_stalled_on(&self, link: LinkId) -> bool {
        self.full_links.contains(&link)
    }

    /// The hold of a key has ended: the first request behind it need not wait for the next tick.
    pub fn resume(&mut self, key_hash: u64) {
        let first = self.chains.get(&key_hash).map_or(NONE, |chain| chain.first);
        let blocked = walk(&self.ops, first, |op| op.next).find(|(_, op)| op.is_parked && op.state == OpState::Queued);
        if let Some((index, _)) = blocked {
            self.ops[index as usize].is_parked = false;
        }
        self.wake(key_hash);
    }

    /// The requests that are to be tried again.
    pub fn take_parked(&mut self) -> Vec<OperationId> {
        let parked = std::mem::take(&mut self.parked);
        self.full_links.clear();
        for &id in &parked {
            if let Some(op) = self.get(id) {
                op.is_parked = false;
            }
        }
        parked
    }

    /// A request has been answered: nobody waits for it any more, though its copies may still be under way.
    pub fn unchain(&mut self, id: OperationId) {
        let Some(op) = self.ops.get_mut(id.index as usize).filter(|op| op.serial == id.serial && op.is_chained) else {
            return;
        };
        let Operation { key_hash: hash, next, before, state, source, later, earlier, .. } = *op;
        (op.is_chained, op.next, op.before, op.later, op.earlier) = (false, NONE, NONE, NONE, NONE);
        let Entry::Occupied(mut entry) = self.chains.entry(hash) else { return };
        let chain = entry.get_mut();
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
            entry.remove();
        } else if chain.idle > 0 {
            self.wake(hash);
        }
    }

    /// Ends a request.
    pub fn remove(&mut self, id: OperationId) {
        self.unchain(id);
        if self.get(id).is_none() {
            return;
        }
        let mut op = self.ops.remove(id.index as usize);
        self.stored_bytes -= op.stored_bytes;
        if self.spare.len() < SPARE_MAX && op.stored.bytes_count() <= SPARE_BYTES_MAX {
            op.stored.clear();
            self.spare.push(op.stored);
        }
    }

    /// What the nearest earlier request of the same connection on the same key does.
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

    /// Whether a request may be forwarded over a link now, and then how many others it follows there.
    pub fn may_forward(&self, id: OperationId, link: LinkId) -> Option<u32> {
        let chain = self.chains.get(&self.ops.get(id.index as usize)?.key_hash)?;
        (chain.forwarded == 0 || (chain.link == link && !chain.is_broken)).then_some(chain.forwarded)
    }

    /// Whether a request may be executed here now: those before it on its key are, and for a read, are where they belong.
    pub fn may_execute(&self, id: OperationId) -> bool {
        let Some(op) = self.ops.get(id.index as usize) else { return false };
        let Some(chain) = self.chains.get(&op.key_hash).filter(|_| op.is_chained) else { return true };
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

    /// Whether no request came behind this one on its key.
    pub fn is_last(&self, id: OperationId) -> bool {
        self.ops.get(id.index as usize).is_none_or(|op| op.next == NONE)
    }

    /// A key in whose chain something has happened, until there is none.
    pub fn next_woken(&mut self) -> Option<u64> {
        self.woken.pop()
    }

    /// The requests of a chain that wait, in order.
    pub fn idle(&self, hash: u64) -> Vec<OperationId> {
        self.of_chain(hash, |chain| chain.idle, |op| op.state.is_idle())
    }

    /// The first request of a chain that waits; with `behind`, the first behind that one.
    pub fn next_idle(&self, hash: u64, behind: Option<OperationId>) -> Option<OperationId> {
        let chain = self.chains.get(&hash).filter(|chain| chain.idle > 0)?;
        let first = behind.and_then(|id| self.peek(id)).map_or(chain.first, |op| op.next);
        walk(&self.ops, first, |op| op.next).find(|(_, op)| op.state.is_idle()).map(|(index, _)| self.key_of(index))
    }

    /// Whether another node is known to have something newer of a key, which has not come yet.
    pub fn is_refetching(&self, hash: u64) -> bool {
        !self.of_chain(hash, |chain| chain.pending, |op| matches!(op.state, OpState::Refetching { .. })).is_empty()
    }

    /// The requests of a chain that have been executed here and whose copies are under way, in order.
    pub fn written(&self, hash: u64) -> Vec<OperationId> {
        self.of_chain(hash, |chain| chain.writing, |op| op.state.class() == Class::Writing)
    }

    /// The requests of a chain that have been executed here, in order: those of `written`, and those that have met something newer.
    pub fn executed(&self, hash: u64) -> Vec<OperationId> {
        let wanted = |op: &Operation| matches!(op.state, OpState::Writing { .. } | OpState::Refetching { .. });
        self.of_chain(hash, |chain| chain.writing + chain.pending, wanted)
    }

    fn of_chain(&self, hash: u64, count: impl Fn(&Chain) -> u32, wanted: impl Fn(&Operation) -> bool) -> Vec<OperationId> {
        let Some((chain, count)) = self.chains.get(&hash).map(|chain| (chain, count(chain) as usize)) else {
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

    /// The requests behind this one that came over the same connection, and were sent before their sender knew what became of it.
    pub fn followers(&self, id: OperationId) -> Vec<OperationId> {
        let Some(op) = self.ops.get(id.index as usize) else { return Vec::new() };
        walk(&self.ops, op.later, |op| op.later).take_while(|(_, op)| op.follows).map(|(index, _)| self.key_of(index)).collect()
    }

    /// Others may read from now on what was last sent for this request.
    pub fn note_seen(&mut self, id: OperationId) {
        let Some(op) = self.get(id) else { return };
        let write = op.write_state();
        write.may_be_seen = true;
        let (sent_version, hash, alone) =
            (write.sent_version, op.key_hash, op.is_chained && op.next == NONE && op.before == NONE);
        // A copy is of all that was written by then, also for those behind.
        if !alone && let Some(chain) = self.chains.get_mut(&hash) {
            chain.seen_version = chain.seen_version.max(sent_version);
        }
    }

    /// Whether others may have read what it wrote, and written on it: executed again, it would come back behind that, or count twice.
    pub fn was_seen(&self, id: OperationId) -> bool {
        let Some(op) = self.ops.get(id.index as usize) else { return false };
        let Some(write) = op.write_state.as_deref() else { return false };
        write.may_be_seen || self.chains.get(&op.key_hash).is_some_and(|chain| chain.seen_version >= write.version)
    }

    /// A request that is executed again has written this version. For those behind it over the same connection it is not what others wrote.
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

    /// Whether a request shows what is there, and writes of the same connection and key went to the same node behind it.
    pub fn is_read_before_writes(&self, id: OperationId) -> bool {
        let Some(op) = self.ops.get(id.index as usize).filter(|op| op.effect.is_read()) else { return false };
        walk(&self.ops, op.later, |op| op.later).any(|(_, op)| !op.effect.is_read() && op.state.class() == Class::Forwarded)
    }

    /// Something newer of a key has come from elsewhere. What was executed here before, and is not answered, may have to be executed
    /// again on that.
    pub fn overtaken(&mut self, key_hash: u64) {
        for id in self.written(key_hash) {
            self.note_conflict(id);
        }
    }

    /// A request is to be executed again, if it was executed here and is not answered.
    pub fn note_conflict(&mut self, id: OperationId) {
        let Some(op) = self.get(id).filter(|op| op.conflicts < limits::PEER_CONFLICTS_MAX) else { return };
        match op.state() {
            OpState::Writing { .. } => _ = op.write_state().conflict.get_or_insert(Conflict::Here),
            // It was executed on what has gone, as those before it.
            OpState::Refetching { .. } => self.enter(id, OpState::Queued),
            _ => {}
        }
    }

    /// Requests that this core coordinates: they are read for, executed, or copied here.
    pub fn coordinated(&self) -> Vec<OperationId> {
        let is_here = |op: &Operation| matches!(op.state.class(), Class::Pending | Class::Writing);
        self.ops.iter().filter(|(_, op)| is_here(op)).map(|(index, _)| self.key_of(index as u32)).collect()
    }

    /// Requests that are under way for too long.
    pub fn older_than(&self, began: Monotonic) -> Vec<OperationId> {
        let old = |op: &Operation| op.started_at <= began && !matches!(op.state, OpState::Moved { .. });
        self.ops
            .iter()
            .filter(|(_, op)| old(op))
            .map(|(index, op)| OperationId { index: index as u32, serial: op.serial })
            .collect()
    }
}

/// The requests from a place on, along one of their links.
fn walk(ops: &Slab<Operation>, first: u32, link: impl Fn(&Operation) -> u32) -> impl Iterator<Item = (u32, &Operation)> {
    let at = |index: u32| Some((index, ops.get(index as usize)?));
    std::iter::successors(at(first), move |(_, op)| at(link(op)))
}

impl Chain {
    /// A request of this source has become the last of the chain. Gives the one that was the last of that source. O(1) amortized.
    fn replace_last_of(&mut self, source: Source, ops: &Slab<Operation>, map: &mut LastRequests) -> Option<u32> {
        let Operation { key_hash, before, .. } = ops[self.last as usize];
        if !self.is_mapped {
            let mut ahead = walk(ops, before, |op| op.before);
            let found = ahead.by_ref().take(WALK_MAX).find(|(_, op)| op.source == Some(source));
            if found.is_some() || ahead.next().is_none() {
                return found.map(|(index, _)| index);
            }
            let last_ones = walk(ops, before, |op| op.before).filter(|(_, op)| op.later == NONE);
            map.extend(last_ones.filter_map(|(index, op)| Some(((key_hash, op.source?), index))));
            self.is_mapped = true;
        }
        map.insert((key_hash, source), self.last)
    }

    /// Counts a request in, or out where `step` is -1, which wraps.
    fn count(&mut self, state: OpState, step: u32) {
        let add = |count: &mut u32| *count = count.wrapping_add(step);
        if state.is_idle() {
            add(&mut self.idle);
        }
        match state.class() {
            Class::Forwarded => add(&mut self.forwarded),
            Class::Pending => add(&mut self.pending),
            Class::Writing => add(&mut self.writing),
            Class::Waiting | Class::Moved => {}
        }
    }
}
