//! Snapshots: on command, by the schedule, and at a stop.
//!
//! Each core writes its file into a new folder. The old snapshot is removed only after `state` names the new one.
//!
//! Lives here: when a snapshot begins and when it counts. Not here: the walk (`shard::Saver`), its slices (`runtime::core::disk`).

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;

use super::folder::{self, unwritable};
use super::keeper::{Done, Keeper};
use super::loading::name_keys;
use super::named_saves::NamedSaves;
use super::state::{Snapshot, State};
use super::{Refused, STOPPING, SavePoint, Stage, voter};
use crate::disk::{Fault, SnapshotWriter};
use crate::node::ring::members;
use crate::runtime::core::Core;
use crate::runtime::core::disk::DamagedKeys;
use crate::runtime::os::clock::unix_ms;

/// The keeper's knowledge of snapshots.
pub(super) struct Saving {
    /// A node without a log writes a snapshot at its stop.
    pub is_on: bool,
    running: Option<Attempt>,
    /// They wait for a snapshot that begins after the running one.
    queued: Vec<Done>,
    pub named: NamedSaves,
    saved_at: Instant,
    failed_at: Option<Instant>,
    /// The sentence on the damaged values that the last snapshot lacks.
    pub damage: Option<String>,
}

struct Attempt {
    plan: SnapshotPlan,
    /// Of the cores that have finished.
    results: Vec<Result<DamagedKeys, String>>,
    changes_count: u64,
    damage: Damage,
    done: Done,
}

/// The report on a snapshot that lacks damaged values. It counts either way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damage {
    Logged,
    /// The caller also gets an error.
    Error,
}

/// All that a core needs to write its file.
#[derive(Clone)]
struct SnapshotPlan {
    data_dir: PathBuf,
    snapshot: Snapshot,
}

impl Saving {
    pub fn new(is_on: bool) -> Self {
        Self {
            is_on,
            running: None,
            queued: Vec::new(),
            named: NamedSaves::default(),
            saved_at: Instant::now(),
            failed_at: None,
            damage: None,
        }
    }

    pub fn growing(&self) -> Option<&Snapshot> {
        self.running.as_ref().map(|attempt| &attempt.plan.snapshot)
    }

    /// Gives everybody who waits an error.
    pub fn cancel(&mut self, sentence: &str) {
        let waiting = self.running.take().map(|attempt| attempt.done).into_iter().chain(self.queued.drain(..));
        waiting.for_each(|done| done(Err(sentence.into())));
    }
}

impl SnapshotPlan {
    fn start(&self, core: &mut Core, done: impl FnOnce(Result<DamagedKeys, String>) + 'static) {
        let index = core.context.shard.id.0;
        let origin = self.snapshot.layout.origin(self.snapshot.number.unwrap_or(0), index);
        let path = self.snapshot.path(&self.data_dir, index);
        core.start_snapshot(SnapshotWriter::new(&path, origin, super::seed()), move |result| {
            done(result.map_err(|fault| match fault {
                Fault::COLD_VALUE => UNREADABLE.into(),
                Fault(number) => unwritable(&path, &std::io::Error::from_raw_os_error(number)),
            }));
        });
    }
}

pub(super) fn order_snapshot(keeper: &mut Keeper, done: Done) -> Result<(), Refused> {
    if keeper.saving.running.is_some() {
        return Err(Refused::Saving);
    }
    keeper.claim().map_err(Refused::Unable)?;
    begin_snapshot(keeper, done, Damage::Error);
    Ok(())
}

/// Orders a snapshot of all writes so far, behind a running one.
pub(super) fn queue_snapshot(keeper: &mut Keeper, done: Done) {
    keeper.saving.queued.push(done);
}

pub(super) fn handle_flush(keeper: &mut Keeper) {
    if keeper.saving.is_on && !keeper.logging.is_on && keeper.saving.queued.is_empty() {
        queue_snapshot(keeper, Box::new(drop));
    }
}

pub(super) fn set_schedule(keeper: &mut Keeper, points: Vec<SavePoint>) -> Result<(), String> {
    if !points.is_empty() {
        keeper.claim()?;
    }
    keeper.saving.is_on = !points.is_empty();
    keeper.handle.published.node().settings.save = points;
    Ok(())
}

/// Begins a snapshot if one is due. Returns the time until the next look.
pub(super) fn tend_snapshots(keeper: &mut Keeper) -> Option<Duration> {
    if keeper.saving.running.is_some() {
        return None;
    }
    let waiting = std::mem::take(&mut keeper.saving.queued);
    let pause = if waiting.is_empty() { time_until_due(keeper) } else { Some(Duration::ZERO) };
    if pause != Some(Duration::ZERO) {
        return pause;
    }
    let done = Box::new(|result: Result<(), String>| waiting.into_iter().for_each(|done| done(result.clone())));
    begin_snapshot(keeper, done, Damage::Logged);
    keeper.saving.running.is_none().then_some(RETRY_PAUSE)
}

fn time_until_due(keeper: &Keeper) -> Option<Duration> {
    let (points, age) = (keeper.handle.settings().save, keeper.saving.saved_at.elapsed());
    let left = |point: &SavePoint| Duration::from_secs(point.seconds.max(1)).saturating_sub(age);
    let is_old = points.iter().any(|point| left(point).is_zero());
    let changes = if is_old { keeper.handle.status().snapshots.changes_since } else { 0 };
    let pause = |point: &SavePoint| match left(point) {
        // Counting changes wakes the cores, so an idle node does it seldom.
        Duration::ZERO if changes < point.changes => Duration::from_secs((point.seconds / 10).max(1)),
        left => left,
    };
    let retry = keeper.saving.failed_at.map_or(Duration::ZERO, |at| RETRY_PAUSE.saturating_sub(at.elapsed()));
    points.iter().map(pause).min().map(|pause| pause.max(retry))
}

fn begin_snapshot(keeper: &mut Keeper, done: Done, damage: Damage) {
    keeper.handle.published.node().saving_since = Some(Instant::now());
    let plan = match plan_snapshot(keeper) {
        Ok(plan) => plan,
        Err(sentence) => return end_snapshot(keeper, Err(sentence), done),
    };
    keeper.handle.published.refresh();
    let (handle, changes_count) = (keeper.persistence(), keeper.handle.published.changes_count());
    keeper.saving.running = Some(Attempt { plan: plan.clone(), results: Vec::new(), changes_count, damage, done });
    keeper.on_cores(move |core| plan.start(core, move |result| handle.send(|keeper| handle_saved(keeper, result))));
}

fn handle_saved(keeper: &mut Keeper, result: Result<DamagedKeys, String>) {
    let Some(mut attempt) = keeper.saving.running.take() else { return };
    attempt.results.push(result);
    if attempt.results.len() < usize::from(keeper.config.options.cores) {
        keeper.saving.running = Some(attempt);
        return;
    }
    let written: Result<Vec<DamagedKeys>, String> = attempt.results.into_iter().collect();
    let named = written.and_then(|damaged| name_snapshot(keeper, attempt.plan, &damaged));
    if named.is_ok() {
        keeper.handle.published.node().saved_changes_count = attempt.changes_count;
    }
    let (damage, done) = (keeper.saving.damage.clone().filter(|_| attempt.damage == Damage::Error), attempt.done);
    end_snapshot(keeper, named, Box::new(move |result| done(result.and(damage.map_or(Ok(()), Err)))));
}

fn end_snapshot(keeper: &mut Keeper, result: Result<(), String>, done: Done) {
    {
        let mut node = keeper.handle.published.node();
        node.snapshots.last_duration_ms = node.saving_since.take().map(|since| since.elapsed().as_millis() as u64);
        node.snapshots.last_error = result.clone().err();
    }
    result.iter().for_each(|()| log::info!("a snapshot is written"));
    keeper.saving.failed_at = result.is_err().then(Instant::now);
    keeper.wants_sweep = true;
    keeper.publish();
    done(result.inspect_err(|sentence| log::error!("a snapshot has failed: {sentence}")));
}

/// Writes a snapshot while the cores do not serve.
pub(super) fn save_now(keeper: &mut Keeper, stage: &Stage) -> Result<(), String> {
    let plan = plan_snapshot(keeper)?;
    let of_cores = plan.clone();
    let damaged = stage.run(move |core| {
        let (sender, result) = bounded(1);
        of_cores.start(core, move |result| drop(sender.send(result)));
        core.finish_snapshot();
        result.try_recv().unwrap_or_else(|_| Err(STOPPING.into()))
    })?;
    name_snapshot(keeper, plan, &damaged)
}

fn plan_snapshot(keeper: &mut Keeper) -> Result<SnapshotPlan, String> {
    let (layout, folder) = (keeper.layout(), keeper.claim()?);
    let snapshot = Snapshot { number: Some(folder.next_number()), unix_s: 0, layout };
    folder::make(&snapshot.folder(&folder.path)).map_err(|error| unwritable(&folder.path, &error))?;
    Ok(SnapshotPlan { data_dir: folder.path.clone(), snapshot })
}

fn name_snapshot(keeper: &mut Keeper, plan: SnapshotPlan, damaged: &[DamagedKeys]) -> Result<(), String> {
    let unix_s = unix_ms() / 1000;
    // The numbers stay those of the beginning: the files may lack writes that came before a later SWAPDB.
    let snapshot = Snapshot { unix_s, ..plan.snapshot };
    let inner = State { snapshot: Some(Snapshot { number: None, ..snapshot.clone() }), ..keeper.claim()?.state.emptied() };
    let folder = snapshot.folder(&plan.data_dir);
    // A restored member needs its table, which is replaced but never changed. A fixed ring has none.
    _ = std::fs::hard_link(plan.data_dir.join(members::FILE_NAME), folder.join(members::FILE_NAME));
    if keeper.config.ordered.keys.is_on() {
        // A start on a copy of the snapshot must not take the ordered databases for empty.
        voter::mark(&folder).map_err(|error| unwritable(&folder, &error))?;
    }
    inner.write(&folder).map_err(|error| unwritable(&plan.data_dir, &error))?;
    keeper.commit(|state| (state.snapshot, state.cold_reason) = (Some(snapshot), None))?;
    keeper.saving.saved_at = Instant::now();
    keeper.saving.damage = name_keys(damaged.iter().flatten()).map(|keys| {
        format!("the snapshot has all keys but {keys}, whose values in --flash are damaged; check that disk, and set or delete them.")
    });
    keeper.saving.damage.iter().for_each(|sentence| log::error!("{sentence}"));
    let snapshots = &mut keeper.handle.published.node().snapshots;
    (snapshots.last_unix_s, snapshots.count) = (unix_s, snapshots.count + 1);
    Ok(())
}

const UNREADABLE: &str = "a value that may not be evicted cannot be read from --flash; check that disk, and set or delete the keys whose reads fail.";
/// Between a failed snapshot and the next one of the schedule, as in Redis.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
