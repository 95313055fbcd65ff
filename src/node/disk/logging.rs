//! The log while the node serves: turning it on and off, and `--on_disk_error`.
//!
//! ```text
//!   off --appendonly yes--> growing --every core's pass is durable, `state` names it--> named
//!                              ^--------------- a sync has failed, `refuse` -------------'|
//!   off <--`state` names no log-- appendonly no, or any trouble with `serve` -------------'
//! ```
//!
//! A core goes on without its log only after `state` has dropped that log. Otherwise a restart would bring deleted items back.
//!
//! Lives here: these changes. Not here: trouble that passes, which a log retries by itself (`crate::disk`), space for deletes
//! (`runtime::os::disk_reserve`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;

use super::folder::{self, unwritable};
use super::keeper::{Done, Keeper};
use super::shares::Shares;
use super::state::{Generation, LOG_FOLDER, Layout};
use super::status::{CoreFigures, LogStatus};
use super::{Fsync, Persistence, Refused, tier};
use crate::disk::{Log, LogOptions, Syncing, Trouble};
use crate::limits;
use crate::logging::event;
use crate::node::control::{Cores, units};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::os::disk_reserve::Reserve;
use crate::runtime::os::sys::free_bytes;
use crate::shard::{Disk, Shard};

/// The keeper's knowledge of the log.
#[derive(Default)]
pub(super) struct Logging {
    /// The cores have logs.
    pub is_on: bool,
    /// The generation that the cores write, while `state` does not name it.
    pub growing: Option<u32>,
    /// Why writes are refused, or why the log was given up.
    error: Option<String>,
    /// The last look found trouble, or could not make a change.
    is_stuck: bool,
    is_abandoned: bool,
    /// Faults of generations that have been closed.
    faults_count: u64,
    /// When a broken log was last replaced.
    renewed_at: Option<Instant>,
    rewrite: Option<Done>,
    shares: Option<Shares>,
    /// `None` with `--on_disk_error serve`, which gives the log up instead.
    reserve: Option<Reserve>,
}

/// All that a core needs to open its log.
#[derive(Clone)]
pub(super) struct LogPlan {
    folder: PathBuf,
    generation: u32,
    layout: Layout,
    pub syncing: Syncing,
    shares: Shares,
    live_bytes: Arc<[u64]>,
    handle: Persistence,
}

impl Logging {
    /// Whether waiting will let `state` name a new generation.
    pub fn is_about_to_count(&self) -> bool {
        self.growing.is_some() && !self.is_stuck
    }

    /// The figures that no core knows.
    pub fn status(&self) -> LogStatus {
        LogStatus {
            is_rewriting: self.is_rewriting(),
            error: self.error.clone(),
            errors: self.faults_count,
            is_abandoned: self.is_abandoned,
            ..LogStatus::default()
        }
    }

    fn is_short(&self) -> bool {
        self.reserve.as_ref().is_some_and(Reserve::is_spent)
    }

    fn is_rewriting(&self) -> bool {
        self.growing.is_some() || self.rewrite.is_some()
    }
}

impl LogPlan {
    pub fn options(&self, shard: &Shard) -> LogOptions {
        let (origin, seed) = (self.layout.origin(self.generation, shard.id.0), super::seed());
        let mut options = LogOptions::new(self.folder.clone(), origin, self.syncing, self.shares.even_bytes, seed);
        options.disk_bytes = self.shares.of(shard.id.0, &self.live_bytes);
        options
    }

    /// A new log, which begins with a pass over memory.
    pub fn create(&self, shard: &mut Shard) -> Disk {
        let log = Log::create(self.options(shard));
        Disk::new(shard, log, self.syncing)
    }

    /// Gives a core its log. The core publishes the figures, and wakes the keeper when trouble begins, or its share or the free space is outdated.
    pub fn attach(self, core: &mut Core, disk: Disk) {
        let (mut had_trouble, mut told_bytes) = (false, core.context.shard.engine.log_need_bytes());
        let mut told_written_bytes = 0;
        core.attach_disk(Box::new(disk));
        core.watch_disk(Box::new(move |disk, shard| {
            self.handle.published.update(Some(disk), shard);
            let live_bytes = shard.engine.log_need_bytes();
            let is_outdated = self.shares.is_outdated(told_bytes, live_bytes);
            if is_outdated {
                // The keeper may be busy for seconds, in which growing items would outgrow the old share.
                disk.storage_mut().set_disk_bytes(self.shares.of(shard.id.0, &self.handle.published.live_bytes()));
            }
            let has_trouble = disk.storage().trouble().is_some();
            let written_bytes = disk.storage().status().written_bytes;
            let has_grown = written_bytes.abs_diff(told_written_bytes) >= SPACE_LOOK_BYTES;
            if (has_trouble && !had_trouble) || has_grown || is_outdated {
                (told_bytes, told_written_bytes) = (live_bytes, written_bytes);
                self.handle.send(|_| ());
            }
            had_trouble = has_trouble;
        }));
    }
}

pub(super) fn plan_log(keeper: &mut Keeper, generation: u32) -> Result<LogPlan, String> {
    let folder = keeper.claim()?.path.join(LOG_FOLDER);
    folder::make(&folder).map_err(|error| unwritable(&folder, &error))?;
    let (syncing, layout) = (keeper.handle.settings().fsync.syncing(), keeper.layout());
    let even_bytes = keeper.config.disk.size_bytes / u64::from(layout.cores);
    let file_bytes = LogOptions::new(folder.clone(), layout.origin(generation, 0), syncing, even_bytes, 0).file_bytes;
    let shares = *keeper.logging.shares.insert(Shares { even_bytes, file_bytes });
    keeper.handle.published.refresh();
    let live_bytes = keeper.handle.published.live_bytes();
    Ok(LogPlan { folder, generation, layout, syncing, shares, live_bytes, handle: keeper.persistence() })
}

/// Makes a generation the one that the next start loads.
pub(super) fn name_log(keeper: &mut Keeper, number: u32) -> Result<(), String> {
    let ordered = (!keeper.config.disk.durability.has_log()).then(|| keeper.handle.settings().fsync);
    // A log that is resumed behind damage gives the numbers of its lost frames again.
    let is_whole = keeper.handle.published.node().recovery.damaged_bytes == 0;
    let resumed = keeper.claim()?.state.log.as_ref().filter(|log| log.number == number && is_whole);
    let ends = resumed.map(|log| log.ends.clone()).unwrap_or_default();
    let cuts = keeper.claim()?.state.log.iter().filter(|log| log.number == number).flat_map(|log| log.cuts.clone()).collect();
    let log = Generation { number, layout: keeper.layout(), ordered, ends, cuts };
    keeper.commit(|state| (state.log, state.cold_reason) = (Some(log), None))
}

/// Makes or finds the reserve, once the logs have their first files. Returns whether it is spent.
pub(super) fn open_reserve(keeper: &mut Keeper) -> bool {
    let Some(folder) = &keeper.folder else { return false };
    let shares = keeper.logging.shares.filter(|_| keeper.logging.is_on && !keeper.config.disk.serves_on_error);
    keeper.logging.reserve =
        shares.map(|shares| Reserve::open(&folder.path, shares.file_bytes * u64::from(keeper.config.options.cores)));
    if shares.is_none() {
        Reserve::remove(&folder.path);
    }
    keeper.logging.is_short()
}

pub(super) fn turn_log_on(keeper: &mut Keeper) -> Result<(), String> {
    if !keeper.logging.is_on {
        tier::record(keeper, true)?;
        begin_generation(keeper)?;
        (keeper.logging.is_on, keeper.logging.is_abandoned, keeper.logging.error) = (true, false, None);
        open_reserve(keeper);
    }
    Ok(())
}

pub(super) fn turn_log_off(keeper: &mut Keeper) -> Result<(), String> {
    if keeper.logging.is_on {
        // Without a schedule, a snapshot may be any age, and no newer one follows.
        let snapshots = keeper.handle.status().snapshots;
        let is_outdated = !keeper.saving.is_on && (snapshots.count == 0 || snapshots.changes_since > 0);
        drop_log(keeper, is_outdated.then(|| "a client had turned the log off".into()))?;
        close_logs(keeper);
    }
    (keeper.logging.is_abandoned, keeper.logging.error) = (false, None);
    Ok(())
}

pub(super) fn set_fsync(keeper: &mut Keeper, fsync: Fsync) -> Result<(), String> {
    if keeper.logging.is_on && !keeper.config.disk.durability.has_log() {
        keeper.commit(|state| state.log.iter_mut().for_each(|log| log.ordered = Some(fsync)))?;
    }
    keeper.handle.published.node().settings.fsync = fsync;
    on_disks(keeper, move |disk, shard| disk.set_mode(shard, fsync.syncing()));
    Ok(())
}

pub(super) fn order_rewrite(keeper: &mut Keeper, done: Done) -> Result<(), Refused> {
    if !keeper.logging.is_on {
        return Err(Refused::NoLog);
    }
    if keeper.logging.is_rewriting() {
        return Err(Refused::Rewriting);
    }
    on_disks(keeper, |disk, _| disk.storage_mut().clean_all());
    keeper.logging.rewrite = Some(done);
    Ok(())
}

pub(super) fn swap_numbers(keeper: &mut Keeper, one: u8, other: u8) -> Result<(), String> {
    // A first generation takes the numbers when it is named. In `always` the answer cannot wait for that.
    let is_first = keeper.logging.growing.is_some() && keeper.logging.error.is_none();
    if keeper.logging.is_on && (!is_first || keeper.handle.settings().fsync == Fsync::Always) {
        // The exchange must not outlive the writes before it.
        sync_log(keeper)?;
        let mut layout = keeper.layout();
        layout.places.swap(one.into(), other.into());
        keeper.commit(|state| state.log.iter_mut().for_each(|log| log.layout = layout.clone()))?;
    }
    keeper.databases.swap(one, other);
    keeper.handle.published.node().swaps_count += 1;
    Ok(())
}

pub(super) fn note_places(keeper: &mut Keeper) -> Result<(), String> {
    let layout = keeper.layout();
    if keeper.logging.is_on {
        keeper.commit(|state| state.log.iter_mut().for_each(|log| log.layout = layout.clone()))
    } else {
        Ok(())
    }
}

fn sync_log(keeper: &Keeper) -> Result<(), String> {
    match (&keeper.logging.error, keeper.logging.growing) {
        (Some(error), _) => Err(error.clone()),
        (None, Some(_)) => Err(CHANGING.into()),
        (None, None) => sync_cores(keeper.cores()?, SYNC_WAIT),
    }
}

/// Looks at the logs and takes the next step. Returns the time until the next look.
pub(super) fn tend_log(keeper: &mut Keeper) -> Option<Duration> {
    let (shares, live_bytes) = (keeper.logging.shares.filter(|_| keeper.logging.is_on)?, keeper.handle.published.live_bytes());
    let needed_bytes = live_bytes.iter().map(|bytes| bytes + limits::LOG_REWRITTEN_BYTES_MAX).sum();
    let is_roomy = keeper.config.options.data_dir.as_deref().and_then(free_bytes) >= Some(needed_bytes);
    on_disks(keeper, move |disk, shard| {
        disk.storage_mut().set_disk_bytes(shares.of(shard.id.0, &live_bytes));
        disk.allow_rewrites(is_roomy);
    });
    // Older figures may be those of an earlier generation.
    if !keeper.handle.published.refresh() {
        return Some(TROUBLE_LOOK);
    }
    let figures = keeper.handle.published.all_cores();
    let worst = figures.iter().filter_map(|core| core.trouble.as_ref()).max_by_key(|trouble| trouble.is_final());
    let room = tend_reserve(keeper, &figures);
    let step = match worst {
        Some(trouble) => handle_trouble(keeper, trouble),
        None if keeper.logging.growing.is_some() => advance(keeper, &figures),
        None => room.and_then(|()| advance(keeper, &figures)),
    };
    keeper.logging.is_stuck = step.is_err();
    if let Err(sentence) = step {
        if keeper.logging.error.is_none() {
            log::error!("writes are refused: {sentence}");
        }
        keeper.logging.error = Some(sentence);
        return Some(TROUBLE_LOOK);
    }
    (keeper.logging.is_rewriting() || keeper.logging.is_short()).then_some(PASS_LOOK)
}

/// Spends the reserve when a log finds the disk full, and takes it back when there is room. The error says why writes stay refused.
fn tend_reserve(keeper: &mut Keeper, figures: &[CoreFigures]) -> Result<(), String> {
    let Some(mut reserve) = keeper.logging.reserve.take() else { return Ok(()) };
    let was_spent = reserve.is_spent();
    let is_full = figures.iter().any(|core| matches!(core.trouble, Some(Trouble::Full { .. })));
    let spends = is_full && reserve.can_be_spent();
    if spends {
        // Before the space is free: other writes would take it.
        on_disks(keeper, |disk, shard| disk.take_only_deletes(shard, true));
        reserve.spend();
    } else if !is_full {
        reserve.refill();
    }
    if spends || was_spent || reserve.is_spent() {
        let is_cleaning = figures.iter().any(|core| core.log.is_cleaning_all);
        let cleans = !is_cleaning && reserve.wants_cleaning(keeper.handle.published.live_bytes().iter().sum());
        let is_spent = reserve.is_spent();
        on_disks(keeper, move |disk, shard| {
            disk.take_only_deletes(shard, is_spent);
            if spends {
                disk.storage_mut().retry_now();
            }
            if cleans {
                disk.storage_mut().clean_all();
            }
        });
    }
    let reserve = keeper.logging.reserve.insert(reserve);
    if !reserve.is_spent() {
        return Ok(());
    }
    let (place, needed) = (reserve.folder().display(), units::bytes(reserve.needed_bytes() as f64));
    Err(format!("the disk is full: only deletes go on until {place} has {needed} free; delete keys, or free some space there"))
}

/// The error says why writes stay refused.
fn handle_trouble(keeper: &mut Keeper, trouble: &Trouble) -> Result<(), String> {
    // A backup keeps files from being reused, so a lack of space may end with it.
    let may_pass = keeper.is_copied && matches!(trouble, Trouble::Full { .. });
    if keeper.config.disk.serves_on_error && !may_pass && abandon(keeper, &trouble.to_string()).is_ok() {
        return Ok(());
    }
    if trouble.is_final() && keeper.logging.renewed_at.is_none_or(|at| at.elapsed() >= RENEWAL_PAUSE) {
        keeper.logging.renewed_at = Some(Instant::now());
        begin_generation(keeper)?;
    }
    Err(trouble.to_string())
}

fn abandon(keeper: &mut Keeper, trouble: &str) -> Result<(), String> {
    let reason = format!("the log was given up after an error: {trouble}");
    drop_log(keeper, Some(reason.clone()))?;
    close_logs(keeper);
    log::error!("items are in memory only, until `CONFIG SET appendonly yes`: {reason}");
    (keeper.logging.is_abandoned, keeper.logging.error) = (true, Some(reason));
    Ok(())
}

/// Takes the log out of `state`. With a reason, the next start does not fall back to the snapshot.
fn drop_log(keeper: &mut Keeper, cold_reason: Option<String>) -> Result<(), String> {
    keeper.commit(|state| {
        if state.log.take().is_some() {
            state.cold_reason = cold_reason;
        }
    })
}

/// The next step while no core has trouble.
fn advance(keeper: &mut Keeper, figures: &[CoreFigures]) -> Result<(), String> {
    if let Some(generation) = keeper.logging.growing {
        if figures.iter().any(|core| core.is_rewriting) {
            return Ok(());
        }
        let named = name_log(keeper, generation);
        let is_named = named.is_ok();
        on_disks(keeper, move |disk, shard| {
            disk.set_named(shard, is_named);
            disk.refuse_writes(shard, !is_named);
        });
        named?;
        keeper.logging.growing = None;
    }
    if keeper.logging.error.take().is_some() {
        event!("the log works again");
    }
    if let Some(done) = keeper.logging.rewrite.take_if(|_| figures.iter().all(|core| !core.log.is_cleaning_all)) {
        done(Ok(()));
    }
    Ok(())
}

fn begin_generation(keeper: &mut Keeper) -> Result<(), String> {
    let generation = keeper.claim()?.next_number();
    let plan = plan_log(keeper, generation)?;
    keeper.logging.faults_count += keeper.handle.published.sum(|core| core.log.faults_count);
    keeper.on_cores(move |core| {
        if let Some((disk, shard)) = core.disk() {
            let log = Log::create(plan.options(shard));
            // A crash would load the old generation, which takes no more writes.
            disk.refuse_writes(shard, true);
            disk.replace_log(shard, log);
            disk.set_named(shard, false);
            core.close_disk_files();
        } else {
            let mut disk = plan.create(&mut core.context.shard);
            disk.set_named(&mut core.context.shard, false);
            plan.attach(core, disk);
        }
    });
    (keeper.logging.growing, keeper.wants_sweep) = (Some(generation), true);
    Ok(())
}

fn close_logs(keeper: &mut Keeper) {
    keeper.logging.faults_count += keeper.handle.published.sum(|core| core.log.faults_count);
    let published = keeper.handle.published.clone();
    keeper.on_cores(move |core| {
        if let Some(disk) = core.detach_disk() {
            disk.close(&mut core.context.shard);
        }
        published.update_from(core);
    });
    (keeper.logging.is_on, keeper.logging.growing) = (false, None);
    open_reserve(keeper);
    if let Some(done) = keeper.logging.rewrite.take() {
        done(Err(Refused::NoLog.to_string()));
    }
}

pub(super) fn on_disks(keeper: &Keeper, task: impl FnOnce(&mut Disk, &mut Shard) + Clone + Send + 'static) {
    keeper.on_cores(move |core| {
        if let Some((disk, shard)) = core.disk() {
            task(disk, shard);
        }
    });
}

/// Returns when every core has synced all writes that it took before the call.
pub fn sync_cores(cores: &Cores, timeout: Duration) -> Result<(), String> {
    let (count, deadline) = (cores.inboxes.len(), Instant::now() + timeout);
    let (sender, results) = bounded(count);
    let sync = move |core: &mut Core| core.when_synced(move |is_synced| _ = sender.send(is_synced));
    (0..count).for_each(|core| cores.send(core, ToCore::Run(Box::new(sync.clone()))));
    (0..count).try_for_each(|_| match results.recv_deadline(deadline) {
        Ok(true) => Ok(()),
        Ok(false) => Err("the log is off or has failed; see INFO persistence".into()),
        Err(_) => Err(format!("the disk has not synced within {} s; ask again", timeout.as_secs())),
    })
}

pub(super) const CHANGING: &str = "a new log is being written; try again when it is whole.";
pub(super) const SYNC_WAIT: Duration = Duration::from_secs(10);
const PASS_LOOK: Duration = Duration::from_millis(20);
const TROUBLE_LOOK: Duration = Duration::from_millis(250);
/// Each new generation is a pass over all memory.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
/// A core has the free space checked whenever it has written so many bytes.
const SPACE_LOOK_BYTES: u64 = 64 << 20;
