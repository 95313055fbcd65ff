//! Decides when the logs of a standalone node end an epoch: a point to which all of them can be recovered together.
//!
//! ```text
//!   a log has changes --> a task in the sequencer --> each core ends the epoch in its log --> each reports when that is durable
//! ```
//!
//! The sequencer puts the task at one point of the global order. So no command of a Redis client is in an earlier epoch than a
//! command before it, and none is in two epochs.
//!
//! A core that is in the kernel and has no changes skips the epoch, and sleeps on. The requesting core holds its engine meanwhile,
//! so that no command can lie before the epoch's end on that core.
//!
//! | mode | a series of epochs begins | an epoch ends | the series ends |
//! |---|---|---|---|
//! | `everysec` | with the first Redis client | every 10 ms | never |
//! | `always` | before a *spanning* write, which waits for that | when the last one is durable | 10 s after the last spanning write |
//!
//! A write spans cores if its client has an unanswered write on another core. Other writes need no epochs in `always`, because
//! each is durable before any client sees it. An epoch costs a sync on several cores, which clients that send one key at a time do
//! not pay.
//!
//! Lives here: the timing and the conditions. Not here: the meaning of an epoch for a log and for recovery (`crate::disk::epochs`).

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use crate::disk::{Epoch, Wish};
use crate::engine::Engine;
use crate::limits;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::mesh::CoreSet;
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::sync::Padded;
use crate::time::Monotonic;

/// The epoch state that all cores of a node share.
pub(crate) struct Epochs {
    last: AtomicU64,
    /// When the last epoch's end was requested, in milliseconds of `Context::at`.
    last_ms: AtomicU64,
    /// The number of cores that have yet to end the last epoch.
    running_count: AtomicUsize,
    /// Per core.
    logs: Box<[LogProgress]>,
    /// Per core: its log had not changed since its last epoch when it logged its last turn.
    unchanged: Box<[Padded<AtomicBool>]>,
    /// The first epoch that all logs have in their current series.
    first_common: AtomicU64,
    /// Until when `always` keeps a series, in milliseconds of `Context::at`.
    wanted_until_ms: AtomicU64,
    /// Until when spanning writes wait for a series; 0 if none has waited since the last series.
    awaited_until_ms: AtomicU64,
}

/// One log's part in the epochs.
#[derive(Default)]
struct LogProgress {
    /// 1 + the epoch up to which it is durable, or `TAKES_NONE`.
    durable: AtomicU64,
    /// The last epoch that it has not skipped.
    joined: AtomicU64,
}

impl LogProgress {
    /// The epoch up to which the log is durable, counting the skipped ones up to `last`. `None` if it takes no epochs.
    fn durable_through(&self, last: u64) -> Option<u64> {
        let durable = self.durable.load(Acquire).checked_sub(1)?;
        Some(if durable >= self.joined.load(Acquire) { last } else { durable.min(last) })
    }
}

impl Epochs {
    pub fn new(cores_count: usize) -> Self {
        let logs = (0..cores_count).map(|_| LogProgress::default()).collect();
        let unchanged = (0..cores_count).map(|_| Padded::default()).collect();
        let (last, last_ms, running_count, wanted_until_ms, awaited_until_ms) = Default::default();
        Self {
            last,
            last_ms,
            running_count,
            logs,
            unchanged,
            first_common: AtomicU64::new(1),
            wanted_until_ms,
            awaited_until_ms,
        }
    }

    /// Whether the logs could have a series, but recovery would not find one.
    pub fn lacks_series(&self) -> bool {
        self.confirmed().is_some_and(|epoch| epoch < self.first_common.load(SeqCst))
    }

    /// Requests a series for a spanning write in `always`, and returns whether that write may proceed.
    /// If a core or a disk keeps the series from beginning, writes share one timeout instead of each waiting for its own.
    pub fn admit_spanning(&self, at: Monotonic) -> bool {
        let was_wanted = at.ms() < self.wanted_until_ms.fetch_max(at.ms() + SERIES_KEPT_MS, SeqCst);
        let may_go_on = !self.lacks_series();
        if may_go_on || !was_wanted {
            self.awaited_until_ms.store(0, Relaxed);
        }
        let begin_wait = || self.awaited_until_ms.compare_exchange(0, at.ms() + limits::LOG_BEHIND_MS_MAX, Relaxed, Relaxed);
        may_go_on || begin_wait().is_err_and(|until_ms| at.ms() > until_ms)
    }

    fn is_wanted(&self, at: Monotonic) -> bool {
        at.ms() < self.wanted_until_ms.load(SeqCst)
    }

    /// Whether the series may end instead of this epoch. In a race with a spanning write, either that write sees that the
    /// series has ended, or this call sees that write.
    fn may_end_series(&self, epoch: u64, at: Monotonic) -> bool {
        self.first_common.fetch_max(epoch, SeqCst);
        !self.is_wanted(at)
    }

    /// The last epoch that is durable in all logs; `None` while one of them takes no epochs.
    pub fn confirmed(&self) -> Option<u64> {
        let last = self.last.load(Acquire);
        self.logs.iter().try_fold(last, |confirmed, log| Some(confirmed.min(log.durable_through(last)?)))
    }

    /// Publishes a core's last durable epoch. Returns whether it has changed.
    fn set_durable(&self, core: ShardId, epoch: Option<u64>) -> bool {
        let (durable, value) = (&self.logs[usize::from(core.0)].durable, epoch.map_or(TAKES_NONE, |epoch| epoch + 1));
        durable.load(Relaxed) != value && durable.swap(value, SeqCst) != value
    }

    /// Whether a core without new changes may skip the next epoch. One that `syncs` must reach each log that is not durable yet.
    fn may_skip(&self, core: usize, syncs: bool) -> bool {
        let last = self.last.load(Relaxed);
        self.unchanged[core].load(Relaxed) && (!syncs || self.logs[core].durable_through(last) == Some(last))
    }

    /// Records that these cores end the next epoch, and that the others skip it.
    fn advance(&self, joining: CoreSet) -> Epoch {
        let (number, confirmed) = (self.last.load(Relaxed) + 1, self.confirmed().unwrap_or(0));
        joining.members().for_each(|core| self.logs[core].joined.store(number, Release));
        self.running_count.store(joining.count(), Relaxed);
        self.last.store(number, Release);
        Epoch { number, sum: self.logs.iter().map(|log| log.joined.load(Relaxed)).sum(), confirmed }
    }
}

impl Core {
    /// Publishes this log's last durable epoch, and passes the log the last epoch that is durable on all cores.
    pub(in crate::runtime) fn share_epochs(&mut self) {
        let Self { context, disk_state, draining, .. } = self;
        let (shard, shared, epochs) = (&mut context.shard, &context.mesh.shared, context.mesh.sequencer.epochs());
        let disk = disk_state.as_mut().and_then(|state| state.disk.as_deref_mut());
        let Some(disk) = disk.filter(|_| shared.cores.len() > 1) else {
            epochs.set_durable(shard.id, None);
            return;
        };
        let takes_epochs = !*draining && shard.cluster.is_none() && disk.takes_epochs();
        let takes_epochs = takes_epochs && !OrderFault::NoEpochs.is_planted();
        let before = epochs.confirmed();
        let has_changed = epochs.set_durable(shard.id, takes_epochs.then(|| disk.storage_mut().durable_epoch()));
        let confirmed = if has_changed { epochs.confirmed() } else { before };
        // The core whose sync completes an epoch wakes the others that have it, because one of their clients may be waiting.
        if confirmed != before {
            let waits = |log: &LogProgress| before.zip(confirmed).is_none_or(|(before, _)| log.joined.load(Relaxed) > before);
            shared.cores.iter().zip(&epochs.logs).filter(|(_, log)| waits(log)).for_each(|(core, _)| core.ring_doorbell());
        }
        disk.follow_epochs(shard, confirmed, context.at);
        disk_state.iter_mut().for_each(|state| state.followed_epoch = confirmed);
    }

    /// Whether `share_epochs` would pass the log a new epoch.
    pub(in crate::runtime) fn has_news_of_epochs(&self) -> bool {
        let state = self.disk_state.as_ref().filter(|state| state.disk.is_some());
        state.is_some_and(|state| state.followed_epoch != self.context.mesh.sequencer.epochs().confirmed())
    }

    /// Asks the cores to end the epoch, if this core's log needs that. Called after a turn has been logged.
    pub(in crate::runtime) fn request_epoch(&mut self) {
        let Self { context, disk_state, .. } = self;
        let (sequencer, at) = (&context.mesh.sequencer, context.at);
        let Some(disk) = disk_state.as_mut().and_then(|state| state.disk.as_deref_mut()) else { return };
        let (epochs, cores) = (sequencer.epochs(), &context.mesh.shared.cores);
        let (unchanged, is_unchanged) = (&epochs.unchanged[usize::from(context.shard.id.0)], disk.storage().may_skip_epoch());
        if unchanged.load(Relaxed) != is_unchanged {
            unchanged.store(is_unchanged, Relaxed);
        }
        let (is_always, own_wish) = (context.shard.engine.holds_answers(), disk.storage_mut().epoch_wish(at));
        let wish = own_wish.unwrap_or(match is_always {
            true if epochs.is_wanted(at) => Wish::Now,
            false if sequencer.has_redis_clients => Wish::Soon,
            _ => Wish::Never,
        });
        let is_due =
            wish == Wish::Now || (wish == Wish::Soon && at.ms() >= epochs.last_ms.load(Relaxed) + limits::LOG_WRITE_MS);
        if is_due
            && epochs.confirmed().is_some()
            && epochs.running_count.compare_exchange(0, cores.len(), AcqRel, Relaxed).is_ok()
        {
            epochs.last_ms.store(at.ms(), Relaxed);
            let (next, syncs) = (epochs.last.load(Relaxed) + 1, wish == Wish::Now);
            let goes_on = !is_always || epochs.is_wanted(at) || !epochs.may_end_series(next, at);
            let candidates = (0..cores.len()).filter(|&core| goes_on && epochs.may_skip(core, syncs));
            // The flag may have changed before the engine was held.
            let is_idle = |core: usize, engine: &Engine| epochs.may_skip(core, syncs) && !engine.has_unlogged_changes();
            let joining = context.mesh.access.holding(candidates, is_idle, |idle| {
                sequencer.submit_task(idle, |joining| {
                    let next = epochs.advance(joining);
                    let epoch = goes_on.then_some(next);
                    move |core: &mut Core| core.end_epoch(epoch, syncs)
                })
            });
            joining.members().for_each(|core| cores[core].ring_doorbell());
        }
    }

    /// Ends an epoch in this core's log. `None` ends the series.
    fn end_epoch(&mut self, epoch: Option<Epoch>, syncs: bool) {
        self.log_turn();
        self.context.mesh.sequencer.has_redis_clients = false;
        let (at, epochs) = (self.context.at, self.context.mesh.sequencer.epochs());
        if let Some(log) = self.disk_state.as_mut().and_then(|state| Some(state.disk.as_mut()?.storage_mut())) {
            match epoch.filter(|_| epochs.confirmed().is_some()) {
                Some(epoch) => {
                    if !log.has_open_series() {
                        epochs.first_common.fetch_max(epoch.number, SeqCst);
                    }
                    log.end_epoch(epoch, syncs, at);
                }
                None => log.follow_epochs(None, at),
            }
        }
        epochs.running_count.fetch_sub(1, Release);
    }
}

/// Stands in for an epoch if the core has no log, or a log that cannot be part of a series now.
const TAKES_NONE: u64 = 0;
/// Time for which `always` keeps a series after a spanning write. Beginning and ending one take a sync on every core each.
const SERIES_KEPT_MS: u64 = 10_000;
