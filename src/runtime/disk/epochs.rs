//! When the logs of a lone node end an epoch: every 10 ms while Redis clients are there and anything is written, under `everysec`.
//!
//! ```text
//!   a log has changes --> a task in the sequencer --> each core ends the epoch in its log --> each tells when that is durable
//! ```
//!
//! The sequencer puts the task at one point of the order, so no command of a Redis client is in an earlier epoch than one before it, and
//! none is in two. In `always` a write is durable before its answer, and does not wait for the other cores' disks.
//!
//! Lives here: the pace, and the conditions. Not here: what an epoch means to a log and to a start (`storage::epochs`).

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::limits;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::sequencer::OrderFault;
use crate::storage::Wish;

/// The epochs of a node.
pub(crate) struct Epochs {
    last: AtomicU64,
    /// When it was asked for, in milliseconds of `Context::at`.
    last_ms: AtomicU64,
    /// Cores that have not ended it yet.
    running_count: AtomicUsize,
    /// Per core: 1 + the last epoch that is durable in its log, or `TAKES_NONE`.
    durable: Box<[AtomicU64]>,
}

impl Epochs {
    pub fn new(cores_count: usize) -> Self {
        let durable = (0..cores_count).map(|_| AtomicU64::new(TAKES_NONE)).collect();
        Self { last: AtomicU64::new(0), last_ms: AtomicU64::new(0), running_count: AtomicUsize::new(0), durable }
    }

    /// The last epoch that is durable in all logs; `None` while one of them takes no epochs.
    pub fn confirmed(&self) -> Option<u64> {
        self.durable.iter().map(|durable| durable.load(Acquire)).min()?.checked_sub(1)
    }

    /// Returns whether that is news.
    fn set_durable(&self, core: ShardId, epoch: Option<u64>) -> bool {
        let (durable, value) = (&self.durable[usize::from(core.0)], epoch.map_or(TAKES_NONE, |epoch| epoch + 1));
        durable.load(Relaxed) != value && durable.swap(value, Release) != value
    }
}

impl Core {
    /// Tells the other cores how far this log is, and takes what they have told.
    pub(super) fn share_epochs(&mut self) {
        let Self { context, disk_state, draining, .. } = self;
        let (shard, shared, epochs) = (&mut context.shard, &context.mesh.shared, context.mesh.sequencer.epochs());
        let disk = disk_state.as_mut().and_then(|state| state.disk.as_deref_mut());
        let Some(disk) = disk.filter(|_| shared.cores.len() > 1) else {
            epochs.set_durable(shard.id, None);
            return;
        };
        let takes_epochs = !*draining && shard.cluster.is_none() && !shard.engine.has_upstreams() && disk.takes_epochs(shard);
        let takes_epochs = takes_epochs && !OrderFault::NoEpochs.is_planted();
        let before = epochs.confirmed();
        // The core whose sync completes an epoch wakes the others: a client of theirs may be waiting.
        if epochs.set_durable(shard.id, takes_epochs.then(|| disk.storage_mut().durable_epoch()))
            && epochs.confirmed() != before
        {
            shared.cores.iter().for_each(|core| core.ring_doorbell());
        }
        disk.follow_epochs(shard, epochs.confirmed(), context.at);
    }

    /// Asks all cores to end the epoch, if this core's log wants that. Behind the end of a turn.
    pub(super) fn request_epoch(&mut self) {
        let Self { context, disk_state, .. } = self;
        let (sequencer, at) = (&context.mesh.sequencer, context.at);
        let Some(disk) = disk_state.as_mut().and_then(|state| state.disk.as_deref_mut()) else { return };
        let (epochs, cores) = (sequencer.epochs(), &context.mesh.shared.cores);
        let wish =
            disk.storage_mut().epoch_wish(at).unwrap_or(if sequencer.has_redis_clients { Wish::Soon } else { Wish::Never });
        let is_due =
            wish == Wish::Now || (wish == Wish::Soon && at.ms() >= epochs.last_ms.load(Relaxed) + limits::LOG_WRITE_MS);
        if is_due
            && epochs.confirmed().is_some()
            && epochs.running_count.compare_exchange(0, cores.len(), AcqRel, Relaxed).is_ok()
        {
            epochs.last_ms.store(at.ms(), Relaxed);
            let epoch = epochs.last.fetch_add(1, Relaxed) + 1;
            sequencer.run_everywhere(cores, move |core| core.end_epoch(epoch, wish == Wish::Now));
        }
    }

    fn end_epoch(&mut self, epoch: u64, syncs: bool) {
        self.log_turn();
        self.context.mesh.sequencer.has_redis_clients = false;
        let (at, is_on) = (self.context.at, self.context.mesh.sequencer.epochs().confirmed().is_some());
        if let Some((disk, _)) = self.disk().filter(|_| is_on) {
            disk.storage_mut().end_epoch(epoch, syncs, at);
        }
        self.context.mesh.sequencer.epochs().running_count.fetch_sub(1, Release);
    }
}

/// In place of an epoch: the core has no log, or one that cannot be part of a series now.
const TAKES_NONE: u64 = 0;
