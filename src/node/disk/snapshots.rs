//! Snapshots: on command, by the schedule, and at a stop.
//!
//! Each core writes its file into a new folder. The old snapshot is removed only after `state` names the new one.
//!
//! Lives here: when a snapshot begins and when it counts. Not here: the walk (`shard::Saver`), its slices (`runtime::disk`).

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;

use super::folder::{self, unwritable};
use super::keeper::{Done, Keeper};
use super::state::{Snapshot, State};
use super::{Refused, STOPPING, SavePoint, Stage};
use crate::node::ring::members;
use crate::runtime::clock::unix_ms;
use crate::runtime::core::Core;
use crate::storage::SnapshotWriter;

/// The keeper's knowledge of snapshots.
pub(super) struct Saving {
    /// A node without a log writes a snapshot at its stop.
    pub is_on: bool,
    running: Option<Attempt>,
    /// Waits for a snapshot that begins after the running one.
    queued: Option<Done>,
    saved_at: Instant,
    failed_at: Option<Instant>,
}

struct Attempt {
    plan: SnapshotPlan,
    /// Of the cores that have finished.
    results: Vec<Result<(), String>>,
    changes_count: u64,
    done: Done,
}

/// All that a core needs to write its file.
#[derive(Clone)]
struct SnapshotPlan {
    data_dir: PathBuf,
    snapshot: Snapshot,
}

impl Saving {
    pub fn new(is_on: bool) -> Self {
        Self { is_on, running: None, queued: None, saved_at: Instant::now(), failed_at: None }
    }

    pub fn growing(&self) -> Option<&Snapshot> {
        self.running.as_ref().map(|attempt| &attempt.plan.snapshot)
    }

    /// Gives everybody who waits an error.
    pub fn cancel(&mut self, sentence: &str) {
        let waiting = self.running.take().map(|attempt| attempt.done).into_iter().chain(self.queued.take());
        waiting.for_each(|done| done(Err(sentence.into())));
    }
}

impl SnapshotPlan {
    fn start(&self, core: &mut Core, done: impl FnOnce(Result<(), String>) + 'static) {
        let index = core.context.shard.id.0;
        let origin = self.snapshot.layout.origin(self.snapshot.number.unwrap_or(0), index);
        let path = self.snapshot.path(&self.data_dir, index);
        core.start_snapshot(SnapshotWriter::new(&path, origin, super::seed()), move |result| {
            done(result.map(drop).map_err(|fault| unwritable(&path, &std::io::Error::from_raw_os_error(fault.0))));
        });
    }
}

impl Keeper {
    pub(super) fn order_snapshot(&mut self, done: Done) -> Result<(), Refused> {
        if self.saving.running.is_some() {
            return Err(Refused::Saving);
        }
        self.claim().map_err(Refused::Unable)?;
        self.begin_snapshot(done);
        Ok(())
    }

    /// Orders a snapshot of all writes so far, behind a running one. It takes the place of one that nobody waits for.
    pub(super) fn queue_snapshot(&mut self, done: Done) {
        self.saving.queued = Some(done);
    }

    pub(super) fn handle_flush(&mut self) {
        if self.saving.is_on && !self.logging.is_on {
            self.saving.queued.get_or_insert_with(|| Box::new(drop));
        }
    }

    pub(super) fn set_schedule(&mut self, points: Vec<SavePoint>) -> Result<(), String> {
        if !points.is_empty() {
            self.claim()?;
        }
        self.saving.is_on = !points.is_empty();
        self.handle.published.node().settings.save = points;
        Ok(())
    }

    /// Begins a snapshot if one is due. Returns the time until the next look.
    pub(super) fn tend_snapshots(&mut self) -> Option<Duration> {
        if self.saving.running.is_some() {
            return None;
        }
        let done = match self.saving.queued.take() {
            Some(done) => done,
            None => match self.time_until_due() {
                Some(Duration::ZERO) => Box::new(drop),
                pause => return pause,
            },
        };
        self.begin_snapshot(done);
        self.saving.running.is_none().then_some(RETRY_PAUSE)
    }

    fn time_until_due(&self) -> Option<Duration> {
        let (points, age) = (self.handle.settings().save, self.saving.saved_at.elapsed());
        let left = |point: &SavePoint| Duration::from_secs(point.seconds.max(1)).saturating_sub(age);
        let is_old = points.iter().any(|point| left(point).is_zero());
        let changes = if is_old { self.handle.status().snapshots.changes_since } else { 0 };
        let pause = |point: &SavePoint| match left(point) {
            // Counting changes wakes the cores, so an idle node does it seldom.
            Duration::ZERO if changes < point.changes => Duration::from_secs((point.seconds / 10).max(1)),
            left => left,
        };
        let retry = self.saving.failed_at.map_or(Duration::ZERO, |at| RETRY_PAUSE.saturating_sub(at.elapsed()));
        points.iter().map(pause).min().map(|pause| pause.max(retry))
    }

    fn begin_snapshot(&mut self, done: Done) {
        self.handle.published.node().saving_since = Some(Instant::now());
        let plan = match self.plan_snapshot() {
            Ok(plan) => plan,
            Err(sentence) => return self.end_snapshot(Err(sentence), done),
        };
        self.handle.published.refresh();
        let (handle, changes_count) = (self.persistence(), self.handle.published.changes_count());
        self.saving.running = Some(Attempt { plan: plan.clone(), results: Vec::new(), changes_count, done });
        self.on_cores(move |core| plan.start(core, move |result| handle.send(|keeper| keeper.handle_saved(result))));
    }

    fn handle_saved(&mut self, result: Result<(), String>) {
        let Some(mut attempt) = self.saving.running.take() else { return };
        attempt.results.push(result);
        if attempt.results.len() < usize::from(self.config.options.cores) {
            self.saving.running = Some(attempt);
            return;
        }
        let written: Result<(), String> = attempt.results.into_iter().collect();
        let named = written.and_then(|()| self.name_snapshot(attempt.plan));
        if named.is_ok() {
            self.handle.published.node().saved_changes_count = attempt.changes_count;
        }
        self.end_snapshot(named, attempt.done);
    }

    fn end_snapshot(&mut self, result: Result<(), String>, done: Done) {
        {
            let mut node = self.handle.published.node();
            node.snapshots.last_duration_ms = node.saving_since.take().map(|since| since.elapsed().as_millis() as u64);
            node.snapshots.last_error = result.clone().err();
        }
        result.iter().for_each(|()| log::info!("a snapshot is written"));
        self.saving.failed_at = result.is_err().then(Instant::now);
        self.wants_sweep = true;
        self.publish();
        done(result.inspect_err(|sentence| log::error!("a snapshot has failed: {sentence}")));
    }

    /// Writes a snapshot while the cores do not serve.
    pub(super) fn save_now(&mut self, stage: &Stage) -> Result<(), String> {
        let plan = self.plan_snapshot()?;
        let of_cores = plan.clone();
        stage.run(move |core| {
            let (sender, result) = bounded(1);
            of_cores.start(core, move |result| drop(sender.send(result)));
            core.finish_snapshot();
            result.try_recv().unwrap_or_else(|_| Err(STOPPING.into()))
        })?;
        self.name_snapshot(plan)
    }

    fn plan_snapshot(&mut self) -> Result<SnapshotPlan, String> {
        let (layout, folder) = (self.layout(), self.claim()?);
        let snapshot = Snapshot { number: Some(folder.next_number()), unix_s: 0, layout };
        folder::make(&snapshot.folder(&folder.path)).map_err(|error| unwritable(&folder.path, &error))?;
        Ok(SnapshotPlan { data_dir: folder.path.clone(), snapshot })
    }

    fn name_snapshot(&mut self, plan: SnapshotPlan) -> Result<(), String> {
        let unix_s = unix_ms() / 1000;
        // The numbers stay those of the beginning: the files may lack writes that came before a later SWAPDB.
        let snapshot = Snapshot { unix_s, ..plan.snapshot };
        let inner = State { snapshot: Some(Snapshot { number: None, ..snapshot.clone() }), ..self.claim()?.state.emptied() };
        let folder = snapshot.folder(&plan.data_dir);
        // A restored member needs its table, which is replaced but never changed. A fixed ring has none.
        _ = std::fs::hard_link(plan.data_dir.join(members::FILE_NAME), folder.join(members::FILE_NAME));
        inner.write(&folder).map_err(|error| unwritable(&plan.data_dir, &error))?;
        self.commit(|state| (state.snapshot, state.cold_reason) = (Some(snapshot), None))?;
        self.saving.saved_at = Instant::now();
        let snapshots = &mut self.handle.published.node().snapshots;
        (snapshots.last_unix_s, snapshots.count) = (unix_s, snapshots.count + 1);
        Ok(())
    }
}

/// Between a failed snapshot and the next one of the schedule, as in Redis.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
