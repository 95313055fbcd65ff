//! Runs the file I/O of a core's log and snapshot. Each request (`Ask`) becomes a `Job`.
//!
//! ```text
//!   turn:   requests --> log_turn --> poll_job --+--> the core's io_uring --+--> finish_job --> watermarks --> held replies are sent
//!                                                +--> delegate: `worker` ---+
//!   before and after serving:   the same steps with blocking calls
//! ```
//!
//! `worker` is the thread for blocking calls, and `snapshot` writes a snapshot in slices. `reply_gate` holds replies back until
//! their writes are durable. `epochs` gives the logs of all cores common recovery points.
//!
//! Lives here: these steps. Not here: the content of the files (`shard::Disk`, `crate::disk`), the data folder and operators'
//! commands (`node::disk`).

pub(crate) mod epochs;
pub(super) mod reply_gate;
mod snapshot;
mod worker;

use std::time::Duration;

pub(crate) use self::snapshot::DamagedKeys;
use self::snapshot::Snapshot;
use self::worker::Worker;
use super::Core;
use crate::disk::{Fault, Position, SnapshotWriter};
use crate::runtime::context::Context;
use crate::runtime::os::disk_files::{Files, Job};
use crate::runtime::shared::disk_watermarks::{Fate, Watermarks};
use crate::shard::{Disk, Shard};

/// Longest time between two turns while anything is not durable.
pub(in crate::runtime) const TICK: Duration = Duration::from_millis(10);
/// Pause of a blocking caller while the log waits for a deadline.
const BLOCKING_PAUSE: Duration = Duration::from_millis(1);

/// A core's log, snapshot and open files.
#[derive(Default)]
pub(in crate::runtime) struct DiskState {
    disk: Option<Box<Disk>>,
    snapshot: Option<Snapshot>,
    files: Files,
    worker: Option<Worker>,
    /// The callbacks of `when_synced`, by rising position.
    syncs: Vec<(u64, Synced)>,
    /// The callback of `when_synced_here`.
    own_sync: Option<(Position, Synced)>,
    /// The last epoch that was reported to the log as durable in all logs.
    followed_epoch: Option<u64>,
    watcher: Option<Watcher>,
    /// A job has ended since the watcher was last called.
    has_progressed: bool,
    /// Whether the log had an error at the watcher's last call, and whether it was being rewritten.
    watched: (bool, bool),
    #[cfg(feature = "planted_faults")]
    planted: crate::runtime::os::disk_faults::Planted,
}

type Synced = Box<dyn FnOnce(bool)>;
type Watcher = Box<dyn FnMut(&mut Disk, &Shard)>;

/// Methods for the control plane, which calls them in hooks and tasks.
impl Core {
    /// Makes the core write to this log from now on.
    pub(crate) fn attach_disk(&mut self, disk: Box<Disk>) {
        let state = self.disk_state.get_or_insert_default();
        (state.disk, state.has_progressed) = (Some(disk), true);
        self.publish_durable();
    }

    /// Detaches and returns the log. The caller closes it.
    pub(crate) fn detach_disk(&mut self) -> Option<Box<Disk>> {
        self.close_disk_files();
        let state = self.disk_state.as_mut()?;
        state.syncs.drain(..).for_each(|(_, then)| then(false));
        let disk = state.disk.take();
        self.share_epochs();
        disk
    }

    /// Closes the files of a log that was replaced, so that removing them frees their space.
    pub(crate) fn close_disk_files(&mut self) {
        if let Some(state) = &mut self.disk_state {
            state.files.close_logs();
        }
    }

    pub(crate) fn disk(&mut self) -> Option<(&mut Disk, &mut Shard)> {
        Some((self.disk_state.as_mut()?.disk.as_deref_mut()?, &mut self.context.shard))
    }

    /// Registers `watcher`. It is called after each turn in which a job has ended, or a disk error or a rewrite has begun or ended.
    pub(crate) fn watch_disk(&mut self, watcher: Watcher) {
        self.disk_state.get_or_insert_default().watcher = Some(watcher);
    }

    /// Syncs all writes so far, and calls `then` with whether they are durable: false without a log, or if the disk fails.
    pub(crate) fn when_synced(&mut self, then: impl FnOnce(bool) + 'static) {
        let Some(state) = self.disk_state.as_mut().filter(|state| state.disk.is_some()) else { return then(false) };
        state.syncs.push((self.context.shard.engine.want_sync(), Box::new(then)));
    }

    /// Syncs like `when_synced`, but does not wait for the epoch's end. For the transaction thread, whose key locks delay that end.
    pub(crate) fn when_synced_here(&mut self, then: impl FnOnce(bool) + 'static) {
        self.log_turn();
        let position = self.disk().and_then(|(disk, _)| disk.storage_mut().sync_within_epoch());
        match position.zip(self.disk_state.as_mut()) {
            Some((position, state)) => state.own_sync = Some((position, Box::new(then))),
            None => self.when_synced(then),
        }
    }

    /// Makes the next backup of the log end with the writes so far.
    pub(crate) fn end_copy_here(&mut self) {
        self.log_turn();
        self.disk().into_iter().for_each(|(disk, _)| disk.storage_mut().end_copy_here());
    }

    /// Writes a snapshot between requests. `done` gets the keys that it lacks.
    pub(crate) fn start_snapshot(&mut self, writer: SnapshotWriter, done: impl FnOnce(Result<DamagedKeys, Fault>) + 'static) {
        match &mut self.disk_state.get_or_insert_default().snapshot {
            Some(_) => done(Err(Fault(libc::EBUSY))),
            free => *free = Some(Snapshot::new(&mut self.context.shard, writer, Box::new(done))),
        }
    }

    /// Blocks until the snapshot has ended.
    pub(crate) fn finish_snapshot(&mut self) {
        let was_blocking = self.context.shard.engine.set_blocking_on_flash(true);
        self.block_until(|core| core.disk_state.as_ref().is_none_or(|state| state.snapshot.is_none()));
        self.context.shard.engine.set_blocking_on_flash(was_blocking);
    }

    /// Runs the log's I/O with blocking calls until `is_done`.
    pub(crate) fn run_disk(&mut self, mut is_done: impl FnMut(&mut Disk, &mut Shard) -> bool) {
        self.block_until(|core| core.disk().is_none_or(|(disk, shard)| is_done(disk, shard)));
    }

    fn block_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        while !is_done(self) {
            self.context.read_clocks();
            // Locked keys must be returned, and a new log must learn that it has become the valid one.
            let mut is_busy = self.draining && self.pull_inbox();
            is_busy |= self.log_turn();
            while let Some(mut job) = self.poll_job() {
                let result = job.run();
                self.finish_job(job, result);
                is_busy = true;
            }
            if !is_busy {
                std::thread::sleep(BLOCKING_PAUSE);
            }
        }
    }
}

/// Methods for the I/O backend.
impl Core {
    /// Whether the core has, or has had, a log or a snapshot.
    #[inline]
    pub(in crate::runtime) fn has_disk(&self) -> bool {
        self.disk_state.is_some()
    }

    /// Whether the core needs a turn each `TICK`.
    pub(in crate::runtime) fn has_disk_work(&self) -> bool {
        let Some(state) = &self.disk_state else { return false };
        state.snapshot.is_some() || state.disk.as_ref().is_some_and(|disk| !disk.is_idle(&self.context.shard))
    }

    /// Whether `pull_disk` has work.
    pub(in crate::runtime) fn has_news_of_disk(&self) -> bool {
        let worker = self.disk_state.as_ref().and_then(|state| state.worker.as_ref());
        worker.is_some_and(Worker::has_finished)
            || (self.holding.is_on && (self.watermarks().has_news() || self.has_news_of_epochs()))
    }

    /// Handles the worker's results, and releases the replies whose wait is over. Returns whether a wait may have ended.
    #[inline]
    pub(in crate::runtime) fn pull_disk(&mut self) -> bool {
        while let Some((job, result)) = self.worker().and_then(Worker::poll) {
            self.finish_job(job, result);
        }
        self.holding.is_on && self.release_held()
    }

    /// Logs the turn's changes, and continues the cleaning and the snapshot. Returns whether there is more to do at once.
    pub(in crate::runtime) fn log_turn(&mut self) -> bool {
        let Some(state) = &mut self.disk_state else { return false };
        let Context { shard, now, at, .. } = &mut self.context;
        let mut has_more = state.snapshot.as_mut().is_some_and(|snapshot| snapshot.step(shard, *now));
        if let Some(snapshot) = state.snapshot.take_if(|snapshot| snapshot.has_ended()) {
            state.files.close_snapshot();
            snapshot.end(shard);
        }
        if let Some(disk) = &mut state.disk {
            has_more |= disk.end_turn(shard, *now, *at);
            let watched = (disk.storage().trouble().is_some(), disk.is_rewriting());
            if std::mem::take(&mut state.has_progressed) | (std::mem::replace(&mut state.watched, watched) != watched) {
                state.watcher.iter_mut().for_each(|watcher| watcher(disk, shard));
            }
        }
        // Background work has shown nothing to any client, so no reply must wait for it.
        shard.engine.take_shown();
        self.publish_durable();
        self.request_epoch();
        has_more
    }

    /// Returns the next job, if there is one. The caller must pass each job to `finish_job` or `delegate`.
    pub(in crate::runtime) fn poll_job(&mut self) -> Option<Job> {
        let state = &mut **self.disk_state.as_mut()?;
        let of_log = state.disk.as_mut().and_then(|disk| disk.poll(self.context.at));
        let ask = of_log.or_else(|| state.snapshot.as_mut()?.writer.poll());
        #[cfg(feature = "planted_faults")]
        let ask = state.planted.delay(ask);
        Some(state.files.begin(ask?))
    }

    /// Passes a job to the worker thread. If that thread cannot be started, the core runs the job itself.
    pub(in crate::runtime) fn delegate(&mut self, mut job: Job) {
        if self.worker().is_none() {
            self.disk_state.get_or_insert_default().worker = Worker::start(self.shared().clone(), self.id()).ok();
        }
        if let Some(worker) = self.worker() {
            return worker.submit(job);
        }
        let result = job.run();
        self.finish_job(job, result);
    }

    pub(in crate::runtime) fn finish_job(&mut self, job: Job, result: Result<usize, Fault>) {
        let Some(state) = self.disk_state.as_deref_mut() else { return };
        #[cfg(feature = "planted_faults")]
        let result = state.planted.spoil(result);
        let ask = state.files.end(job);
        match (ask.is_for_snapshot(), &mut state.snapshot, &mut state.disk) {
            (true, Some(snapshot), _) => snapshot.writer.handle(ask, result),
            (false, _, Some(disk)) => disk.told(&mut self.context.shard, ask, result, self.context.at),
            _ => {}
        }
        state.has_progressed = true;
        self.publish_durable();
    }

    /// Aborts a running snapshot, and makes all writes durable. Called after the drain.
    pub(in crate::runtime) fn close_log(&mut self) -> Result<(), String> {
        while let Some((job, result)) = self.worker().and_then(Worker::wait) {
            self.finish_job(job, result);
        }
        if let Some(snapshot) = self.disk_state.as_mut().and_then(|state| state.snapshot.take()) {
            snapshot.end(&mut self.context.shard);
        }
        self.run_disk(|disk, shard| {
            shard.engine.want_sync();
            disk.is_settled(shard) || disk.storage().trouble().is_some()
        });
        let Some((disk, shard)) = self.disk() else { return Ok(()) };
        if let Some(trouble) = disk.storage().trouble() {
            let is_durable = shard.engine.durable_position() >= shard.engine.journal_position();
            return if is_durable { Ok(()) } else { Err(format!("the last writes are not on disk: {trouble}")) };
        }
        disk.storage_mut().seal();
        self.run_disk(|disk, _| disk.storage().is_settled() || disk.storage().trouble().is_some());
        Ok(())
    }

    /// Publishes how far the log is durable, and notifies the cores and callbacks that wait for it.
    fn publish_durable(&mut self) {
        self.share_epochs();
        let Some(state) = &mut self.disk_state else { return };
        let Context { shard: Shard { engine, .. }, mesh, .. } = &self.context;
        let marks = &mesh.own_state().board.watermarks;
        self.holding.is_on |= engine.holds_answers();
        mesh.sequencer.publish_gate(engine);
        if marks.set_durable(engine.durable_position(), engine.has_disk_failed()) {
            mesh.shared.cores.iter().filter(|core| core.board.watermarks.notify()).for_each(|core| core.ring_doorbell());
        }
        let is_synced = |position| state.disk.as_ref().is_some_and(|disk| disk.storage().has_synced(position));
        let is_failed = state.disk.is_none() || engine.has_disk_failed();
        if let Some((position, then)) = state.own_sync.take_if(|(position, _)| is_failed || is_synced(*position)) {
            then(is_synced(position));
        }
        let ended_count = state.syncs.partition_point(|(position, _)| marks.fate(*position) != Fate::Pending);
        state.syncs.drain(..ended_count).for_each(|(position, then)| then(marks.fate(position) == Fate::Durable));
    }

    fn watermarks(&self) -> &Watermarks {
        &self.context.mesh.own_state().board.watermarks
    }

    fn worker(&mut self) -> Option<&mut Worker> {
        self.disk_state.as_mut()?.worker.as_mut()
    }
}
