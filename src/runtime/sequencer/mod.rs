//! One order for the requests of Redis clients on all cores of a standalone node.
//!
//! ```text
//!   core 0: SET a, SET b, GET c --+                      queue of core 1: | from 0: SET a | from 2: SET a |
//!                                 +-- submit, as one --> queue of core 2: | from 0: SET b, GET c | from 2: SET b |
//!   core 2: MSET a .. b ..      --+
//! ```
//!
//! Rule 1: a submission enters the queues of all its cores in one step, so all cores see submissions in the same order.
//! Rule 2: while a core has a batch to execute, no other request of a Redis client reaches its items. Only reads may pass reads,
//! and requests on other keys those that wait for the flash tier.
//! Rule 3: no submission names a key that the transaction thread has claimed, and that thread waits for the earlier ones.
//! Rule 4: no read passes a batch that was submitted during a *direct write*, one that has found no batch and goes ahead. The batch
//! sees that write, so a later read must see it too, even if the writer loses its CPU before it touches the item.
//!
//! So a submission takes effect when it enters the queues, though each core executes its part later and alone. That needs one message each
//! way, and no key stays locked. A request that has nothing to wait for never comes here, and neither does one of another protocol.
//!
//! Lives here: the queues, the claims, and one core's end of them. In reading order: `batch`, `submit`, `execute`, `stalled`, `global`. Not here: which requests
//! come (`connection::redis::pipeline_order`).
//! After Calvin (Thomson et al., SIGMOD 2012), with the lazy execution of Faleiro et al. (SIGMOD 2014).

use std::collections::{HashSet, VecDeque};
use std::fmt;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, fence};
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_utils::CachePadded;
use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard};

mod batch;
mod execute;
mod global;
mod stalled;
mod submit;

pub(super) use self::batch::{Batch, Entry, Role};
pub(crate) use self::global::GlobalLock;
use self::stalled::Stalled;
use super::core::Core;
use super::core::disk::epochs::Epochs;
use super::mesh::CoreSet;
use super::shared::CoreState;
use super::shared::sequencer_faults::OrderFault;
use crate::buffer::Buffer;
use crate::engine::Engine;
use crate::routing::ShardId;
use crate::sync::lock;
use crate::time::Monotonic;

/// The state that all cores and the transaction thread share.
pub(crate) struct Sequencer {
    /// Per core.
    signals: Box<[Signals]>,
    /// Per core: its current turn has direct writes. Apart from the signals, which every request reads.
    direct_writers: Box<[CachePadded<AtomicBool>]>,
    /// Per core. Locked a few times in a turn that has batches, and only to move pointers, or for an epoch's small tasks.
    queues: Mutex<Box<[Queues]>>,
    /// Read from the check of a submission until it is in the queues. Each reader locks only its own shard.
    claims: ShardedLock<Claims>,
    /// Tasks that are submitted when the claims end. Locked after `claims`.
    deferred_tasks: Mutex<Vec<Batch>>,
    /// Tasks that are submitted and have not run.
    tasks_count: AtomicU32,
    epochs: Epochs,
}

/// The keys that the transaction thread has, or is about to borrow.
#[derive(Default)]
struct Claims {
    /// Their routing hashes.
    hashes: HashSet<u64, ahash::RandomState>,
}

/// The facts about one core that others read without a lock.
#[derive(Default)]
#[repr(align(128))]
struct Signals {
    /// Batches that were submitted to it, and are not executed to their end.
    pending_count: AtomicU32,
    /// Those of them that no read may pass.
    exclusive_count: AtomicU32,
    has_returns: AtomicBool,
    /// Its writes wait for the disk.
    is_behind: AtomicBool,
    /// Its writes wait for the disk, or are refused because of it.
    is_hindered: AtomicBool,
}

#[derive(Default)]
struct Queues {
    submitted: VecDeque<Batch>,
    /// Its own batches, with their replies.
    returned: Vec<Batch>,
}

/// One core's end of the sequencer.
pub(crate) struct Endpoint {
    id: ShardId,
    shared: Arc<Sequencer>,
    /// A copy of this core's flag in `Sequencer::direct_writers`. Atomic only because the released `Mesh` is `Sync`.
    writes_directly: AtomicBool,
    /// A Redis client has sent this core something since the last epoch.
    pub(super) has_redis_clients: bool,
    /// Since when the first of `running` is a global lock.
    pub(super) locked_since: Option<Monotonic>,
    /// Connections that may have requests to submit.
    staged: Vec<u32>,
    /// The parts of the submission that is being made.
    outgoing: Vec<Batch>,
    /// The core of each of its writes, in their order. `None` unless writes cause keyspace events.
    written: Option<Vec<ShardId>>,
    /// Batches that have left the queue. Between two turns there are some only if the first is `Busy`.
    running: VecDeque<Batch>,
    /// Requests that come before those of `running`, and wait for the flash tier.
    stalled: Stalled,
    /// Batches of other cores that go back at the end of the turn.
    finished: Vec<Batch>,
    /// The reply to a request on a borrowed engine.
    scratch: Buffer,
    /// Empty batches by their `Use`: those of connections would all grow to the length of the sorted ones.
    spare: [Vec<Batch>; 2],
    spare_bytes: usize,
    spare_bytes_max: usize,
}

#[derive(Clone, Copy)]
enum Use {
    Staged,
    Sorted,
}

impl Sequencer {
    pub(super) fn new(cores_count: usize) -> Self {
        Self {
            signals: (0..cores_count).map(|_| Signals::default()).collect(),
            direct_writers: (0..cores_count).map(|_| CachePadded::default()).collect(),
            queues: Mutex::new((0..cores_count).map(|_| Queues::default()).collect()),
            claims: ShardedLock::default(),
            deferred_tasks: Mutex::default(),
            tasks_count: AtomicU32::new(0),
            epochs: Epochs::new(cores_count),
        }
    }

    /// Whether a core has batches to execute before any other request of a Redis client.
    #[inline]
    pub fn is_pending(&self, core: ShardId) -> bool {
        self.signals(core).pending_count.load(Acquire) > 0
    }

    /// Whether the disk of a core took writes at the end of its last turn.
    #[inline]
    pub fn takes_writes(&self, core: ShardId) -> bool {
        !self.signals(core).is_hindered.load(Relaxed)
    }

    /// Keeps keys out of all later submissions, by their routing hashes. Earlier ones may still be pending.
    pub fn claim(&self, hashes: impl Iterator<Item = u64>) {
        self.claims.write().unwrap_or_else(PoisonError::into_inner).hashes.extend(hashes);
    }

    /// Ends all claims.
    pub fn release(&self, cores: &[CoreState]) {
        let mut claims = self.claims.write().unwrap_or_else(PoisonError::into_inner);
        claims.hashes.clear();
        claims.hashes.shrink_to(CLAIMS_KEPT_MAX);
        let tasks = std::mem::take(&mut *lock(&self.deferred_tasks));
        if !tasks.is_empty() {
            self.tasks_count.fetch_add(tasks.len() as u32, Release);
            self.submit(tasks.into_iter());
            cores.iter().for_each(CoreState::ring_doorbell);
        }
    }

    /// Has each core run a task at the same point of the order: every command of a Redis client lies before it on all cores, or behind it.
    pub fn run_everywhere(&self, cores: &[CoreState], task: impl FnOnce(&mut Core) + Clone + Send + Sync + 'static) {
        self.submit_task(CoreSet::default(), |_| task);
        cores.iter().for_each(CoreState::ring_doorbell);
    }

    /// Submits a task like `run_everywhere`, but not to the `held` cores that have no batch or claim. The caller holds their
    /// engines. `task_for` gets the other cores, which the caller must wake.
    fn submit_task<T>(&self, held: CoreSet, task_for: impl FnOnce(CoreSet) -> T) -> CoreSet
    where
        T: FnOnce(&mut Core) + Clone + Send + Sync + 'static,
    {
        let claims = self.claims();
        let (mut queues, mut targets) = (lock(&self.queues), CoreSet::default());
        let is_skipped =
            |core: usize| held.contains(core) && claims.hashes.is_empty() && !self.is_pending(ShardId(core as u16));
        (0..self.signals.len()).filter(|&core| !is_skipped(core)).for_each(|core| targets.insert(core));
        let task = task_for(targets);
        let batches = targets.members().map(|core| Batch::of_task(ShardId(core as u16), Box::new(task.clone())));
        if claims.hashes.is_empty() {
            self.tasks_count.fetch_add(targets.count() as u32, Release);
            self.enqueue(&mut queues, batches);
        } else {
            lock(&self.deferred_tasks).extend(batches);
        }
        targets
    }

    /// See [`Epochs::admit_spanning`].
    pub fn admit_spanning(&self, at: Monotonic) -> bool {
        self.epochs.admit_spanning(at)
    }

    /// Whether such a task has not run on some core.
    pub fn has_tasks(&self) -> bool {
        self.tasks_count.load(Acquire) > 0
    }

    fn claims(&self) -> ShardedLockReadGuard<'_, Claims> {
        self.claims.read().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn signals(&self, core: ShardId) -> &Signals {
        &self.signals[usize::from(core.0)]
    }

    /// Rule 1.
    fn submit(&self, batches: impl Iterator<Item = Batch>) {
        self.enqueue(&mut lock(&self.queues), batches);
    }

    fn enqueue(&self, queues: &mut [Queues], batches: impl Iterator<Item = Batch>) {
        for batch in batches {
            self.signals(batch.target).pending_count.fetch_add(1, Release);
            self.signals(batch.target).exclusive_count.fetch_add(batch.is_exclusive.into(), Release);
            queues[usize::from(batch.target.0)].submitted.push_back(batch);
        }
    }

    /// Rule 4, for the batches that `source` has just added to the queues of `targets`.
    fn guard_reads(&self, queues: &mut [Queues], source: ShardId, targets: CoreSet) {
        let is_passable = |core: usize| queues[core].submitted.back().is_some_and(|batch| !batch.is_exclusive);
        if !targets.members().any(is_passable) || OrderFault::PassedWrites.is_planted() {
            return;
        }
        // Pairs with the fence in `announce_writes`: the writer sees these batches, or this core sees the writer.
        fence(SeqCst);
        if !self.direct_writers.iter().enumerate().any(|(core, flag)| core != usize::from(source.0) && flag.load(Acquire)) {
            return;
        }
        for core in targets.members() {
            if let Some(batch) = queues[core].submitted.back_mut().filter(|batch| !batch.is_exclusive) {
                batch.is_exclusive = true;
                self.signals[core].exclusive_count.fetch_add(1, Release);
            }
        }
    }

    /// Takes the next batch of requests out of a core's queue, unless that core has begun another. The caller has the core's engine.
    fn take_next(&self, target: ShardId) -> Option<Batch> {
        let submitted = &mut lock(&self.queues)[usize::from(target.0)].submitted;
        let is_next = self.signals(target).pending_count.load(Relaxed) as usize == submitted.len();
        submitted.front().filter(|batch| is_next && batch.task.is_none() && batch.lock.is_none())?;
        submitted.pop_front()
    }

    /// The way back from `take_next`, for a batch that is not finished.
    fn put_back(&self, batch: Batch) {
        lock(&self.queues)[usize::from(batch.target.0)].submitted.push_front(batch);
    }

    fn finish(&self, batch: &Batch) {
        self.signals(batch.target).exclusive_count.fetch_sub(batch.is_exclusive.into(), Release);
        self.signals(batch.target).pending_count.fetch_sub(1, Release);
    }
}

impl fmt::Debug for Sequencer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Sequencer").finish_non_exhaustive()
    }
}

impl Endpoint {
    pub(super) fn new(id: ShardId, shared: Arc<Sequencer>) -> Self {
        let (staged, outgoing, running, finished, spare) = Default::default();
        Self {
            id,
            shared,
            writes_directly: AtomicBool::new(false),
            has_redis_clients: false,
            locked_since: None,
            staged,
            outgoing,
            written: None,
            running,
            stalled: Stalled::default(),
            finished,
            scratch: Buffer::default(),
            spare,
            spare_bytes: 0,
            spare_bytes_max: 0,
        }
    }

    /// See [`Sequencer::is_pending`].
    #[inline]
    pub(super) fn is_pending(&self, core: ShardId) -> bool {
        self.shared.is_pending(core)
    }

    /// Whether a Redis client's read may go ahead of the batches of a core.
    #[inline]
    pub(super) fn admits_read(&self, core: ShardId) -> bool {
        let is_admitted = self.shared.signals(core).exclusive_count.load(Acquire) == 0;
        OrderFault::SlowReads.delay();
        is_admitted
    }

    /// Whether a Redis client's write may reach the items of a core in this turn, without a batch.
    #[inline]
    pub(super) fn admits_write(&self, core: ShardId) -> bool {
        // A write that is staged anyway is not announced, so that reads still pass the batches of other cores.
        let is_admitted = !self.is_pending(core) && (self.writes_directly.load(Relaxed) || self.admits_first_write(core));
        OrderFault::SlowWrites.delay();
        is_admitted
    }

    #[inline(never)]
    fn admits_first_write(&self, core: ShardId) -> bool {
        self.announce_writes();
        !self.is_pending(core)
    }

    /// Rule 4. Must precede the look at the batches that lets a direct write go ahead.
    #[inline]
    fn announce_writes(&self) {
        if !self.writes_directly.load(Relaxed) {
            self.writes_directly.store(true, Relaxed);
            self.shared.direct_writers[usize::from(self.id.0)].store(true, Relaxed);
            fence(SeqCst);
        }
    }

    /// Ends the direct writes of a turn.
    #[inline]
    pub(super) fn end_turn(&mut self) {
        if std::mem::take(self.writes_directly.get_mut()) {
            self.shared.direct_writers[usize::from(self.id.0)].store(false, Release);
        }
    }

    /// Whether this core has pending batches besides the stalled ones.
    #[inline]
    fn has_unstalled(&self) -> bool {
        self.shared.signals(self.id).pending_count.load(Acquire) as usize > self.stalled.batches_count()
    }

    pub(super) fn epochs(&self) -> &Epochs {
        &self.shared.epochs
    }

    /// See [`Sequencer::submit_task`].
    pub(super) fn submit_task<T>(&self, held: CoreSet, task_for: impl FnOnce(CoreSet) -> T) -> CoreSet
    where
        T: FnOnce(&mut Core) + Clone + Send + Sync + 'static,
    {
        self.shared.submit_task(held, task_for)
    }

    /// An empty batch for a connection, which is asked for its requests in each turn from now on.
    pub(super) fn open(&mut self, connection: u32) -> Batch {
        self.staged.push(connection);
        self.take_spare(Use::Staged, self.id)
    }

    /// Whether a connection may have requests to submit.
    #[inline]
    pub(super) fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Tells the other cores whether this core's disk takes writes.
    pub(super) fn publish_gate(&self, engine: &Engine) {
        let Signals { is_behind, is_hindered, .. } = self.shared.signals(self.id);
        for (signal, value) in [(is_behind, engine.waits_for_disk()), (is_hindered, engine.may_write().is_err())] {
            if signal.load(Relaxed) != value {
                signal.store(value, Relaxed);
            }
        }
    }

    /// See [`Sequencer::takes_writes`].
    #[inline]
    pub(super) fn takes_writes(&self, core: ShardId) -> bool {
        self.shared.takes_writes(core)
    }

    #[inline]
    pub(super) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// Sends the finished batches back, and names each core that gets one.
    pub(super) fn return_finished(&mut self, mut wake: impl FnMut(ShardId)) {
        let mut queues = lock(&self.shared.queues);
        for batch in self.finished.drain(..) {
            wake(batch.source);
            self.shared.signals(batch.source).has_returns.store(true, Release);
            queues[usize::from(batch.source.0)].returned.push(batch);
        }
    }

    /// The memory of the spare batches.
    pub(super) fn spare_bytes(&self) -> usize {
        self.spare_bytes
    }

    #[inline]
    fn has_returns(&self) -> bool {
        self.shared.signals(self.id).has_returns.load(Acquire)
    }

    /// Moves the returned batches to an empty vector.
    fn take_returns(&self, batches: &mut Vec<Batch>) {
        let mut queues = lock(&self.shared.queues);
        self.shared.signals(self.id).has_returns.store(false, Relaxed);
        std::mem::swap(&mut queues[usize::from(self.id.0)].returned, batches);
    }

    fn take_submitted(&mut self) {
        self.running.append(&mut lock(&self.shared.queues)[usize::from(self.id.0)].submitted);
    }

    /// Follows the node's memory limit, against which the spare batches count.
    fn bound_spares(&mut self, limit_bytes: usize) {
        self.spare_bytes_max = (limit_bytes / (SPARE_MEMORY_PART * self.shared.signals.len())).min(SPARE_BYTES_MAX);
    }

    fn take_spare(&mut self, kind: Use, target: ShardId) -> Batch {
        let mut batch = self.spare[kind as usize].pop().unwrap_or_else(|| Batch::new(self.id));
        self.spare_bytes -= batch.capacity_bytes();
        batch.target = target;
        batch
    }

    fn recycle(&mut self, kind: Use, mut batch: Batch) {
        if self.spare_bytes + batch.capacity_bytes() <= self.spare_bytes_max {
            batch.clear();
            self.spare_bytes += batch.capacity_bytes();
            self.spare[kind as usize].push(batch);
        }
    }
}

/// Memory that a core keeps in spare batches: enough for a turn of 4,000 short requests, which are staged and then sorted.
const SPARE_BYTES_MAX: usize = 4 << 20;
/// The spare batches of all cores take at most this part of the node's memory.
const SPARE_MEMORY_PART: usize = 32;
/// Claims for which the empty table keeps its memory.
const CLAIMS_KEPT_MAX: usize = 256;
