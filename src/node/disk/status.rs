//! The disk status that the keeper and the cores publish.
//!
//! Lives here: settings, figures, their sums over the cores. Not here: their names in `INFO`, `stats` and metrics (those rooms).

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::disk::{self, Syncing, Trouble};
use crate::node::control::Cores;
use crate::node::options::{Config, Durability};
use crate::runtime::core::Core;
use crate::shard::{Disk, Shard};
use crate::sync::lock;

/// The disk of a node at one moment.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub settings: Settings,
    pub loading: Option<Loading>,
    pub recovery: Recovered,
    pub snapshots: Snapshots,
    pub log: LogStatus,
}

/// The options, as clients have changed them.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub durability: Durability,
    pub has_log: bool,
    pub fsync: Fsync,
    pub save: Vec<SavePoint>,
    pub data_dir: Option<PathBuf>,
    pub memory_file: Option<PathBuf>,
    pub takeover: Option<PathBuf>,
    pub size_bytes: u64,
    pub snapshot_every_s: u32,
    pub serves_on_error: bool,
    pub adopts: bool,
    pub allows_loss: bool,
}

/// Redis' `appendfsync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fsync {
    Always,
    #[default]
    Everysec,
    /// Works as `Everysec`.
    No,
}

/// A snapshot is due when both the time and the changes since the last one have reached these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavePoint {
    pub seconds: u64,
    pub changes: u64,
}

/// The progress of a recovery.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loading {
    pub read_bytes: u64,
    /// An estimate while files are still to be opened.
    pub total_bytes: u64,
    pub items: u64,
    pub elapsed_ms: u64,
}

/// The result of the recovery.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    pub items: u64,
    pub bytes: u64,
    pub duration_ms: u64,
    pub damaged_bytes: u64,
    /// Why nothing was loaded.
    pub cold_reason: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Snapshots {
    pub is_running: bool,
    pub running_s: u64,
    /// The end of the last whole one; 0 without any.
    pub last_unix_s: u64,
    pub last_duration_ms: Option<u64>,
    pub last_error: Option<String>,
    pub count: u64,
    pub changes_since: u64,
}

/// The logs of all cores together.
#[derive(Clone, Debug, Default)]
pub struct LogStatus {
    pub bytes: u64,
    pub written_bytes: u64,
    pub unsynced_bytes: u64,
    pub syncs: u64,
    pub delayed_syncs: u64,
    /// Since the last sync of any core.
    pub sync_age_ms: u64,
    pub refused_writes: u64,
    pub errors: u64,
    pub is_rewriting: bool,
    pub error: Option<String>,
    /// `--on_disk_error serve` has given the log up.
    pub is_abandoned: bool,
}

/// The figures of a node, for any thread. A lock is held only to copy them.
#[derive(Default)]
pub(super) struct Published {
    node: Mutex<NodeFigures>,
    figures: Vec<Mutex<CoreFigures>>,
    /// Set once the cores serve.
    pub cores: OnceLock<Cores>,
}

/// The keeper's part.
#[derive(Clone, Default)]
pub(super) struct NodeFigures {
    pub settings: Settings,
    pub loading_since: Option<Instant>,
    pub recovery: Recovered,
    pub snapshots: Snapshots,
    pub saving_since: Option<Instant>,
    /// Changes that no engine counts.
    pub swaps_count: u64,
    /// [`Published::changes_count`] when the last whole snapshot began.
    pub saved_changes_count: u64,
    pub log: LogStatus,
}

/// One core's part.
#[derive(Clone, Default)]
pub(super) struct CoreFigures {
    pub loading: Loading,
    pub log: disk::LogStatus,
    pub trouble: Option<Trouble>,
    /// Why the core refuses writes without trouble.
    refusal: Option<&'static str>,
    /// The pass over memory is not durable yet.
    pub is_rewriting: bool,
    live_bytes: u64,
    changes_count: u64,
    refused_writes_count: u64,
}

impl Published {
    pub fn new(Config { options, disk, .. }: &Config) -> Self {
        let every = SavePoint { seconds: disk.snapshot_every_s.into(), changes: 1 };
        let settings = Settings {
            durability: disk.durability,
            has_log: disk.durability.has_log(),
            fsync: if disk.durability == Durability::Always { Fsync::Always } else { Fsync::Everysec },
            save: if every.seconds > 0 { vec![every] } else { Vec::new() },
            data_dir: options.data_dir.clone(),
            memory_file: disk.memory_file.clone(),
            takeover: disk.takeover.clone(),
            size_bytes: disk.size_bytes,
            snapshot_every_s: disk.snapshot_every_s,
            serves_on_error: disk.serves_on_error,
            adopts: disk.adopts,
            allows_loss: disk.allows_loss,
        };
        let node = Mutex::new(NodeFigures { settings, ..NodeFigures::default() });
        Self { node, figures: (0..options.cores).map(|_| Mutex::default()).collect(), cores: OnceLock::new() }
    }

    pub fn node(&self) -> MutexGuard<'_, NodeFigures> {
        lock(&self.node)
    }

    pub fn core(&self, shard: &Shard) -> MutexGuard<'_, CoreFigures> {
        lock(&self.figures[usize::from(shard.id.0)])
    }

    pub fn all_cores(&self) -> Vec<CoreFigures> {
        self.figures.iter().map(|core| lock(core).clone()).collect()
    }

    /// Publishes the figures of one core.
    pub fn update(&self, disk: Option<&Disk>, shard: &Shard) {
        let mut figures = self.core(shard);
        figures.trouble = disk.and_then(|disk| disk.storage().trouble()).cloned();
        figures.refusal = disk.and_then(|disk| disk.refusal(shard));
        figures.log = disk.map(|disk| disk.storage().status()).unwrap_or_default();
        figures.live_bytes = shard.engine.log_need_bytes();
        figures.is_rewriting = disk.is_some_and(Disk::is_rewriting);
        (figures.changes_count, figures.refused_writes_count) =
            (shard.engine.changes_count(), shard.engine.refused_writes_count());
    }

    pub fn update_from(&self, core: &mut Core) {
        match core.disk() {
            Some((disk, shard)) => self.update(Some(disk), shard),
            None => self.update(None, &core.context.shard),
        }
    }

    /// Has every core publish. False if one has not done so in time.
    pub fn refresh(self: &Arc<Self>) -> bool {
        let Some(cores) = self.cores.get() else { return false };
        let (published, deadline) = (self.clone(), Instant::now() + REFRESH_WAIT);
        let update = move |core: &mut Core| published.update_from(core);
        let answers: Vec<_> = (0..cores.inboxes.len()).map(|core| cores.start(core, update.clone())).collect();
        answers.iter().all(|answer| answer.recv_deadline(deadline).is_ok())
    }

    /// Of each core.
    pub fn live_bytes(&self) -> Arc<[u64]> {
        self.figures.iter().map(|core| lock(core).live_bytes).collect()
    }

    pub fn changes_count(&self) -> u64 {
        let swaps_count = self.node().swaps_count;
        swaps_count + self.sum(|core| core.changes_count)
    }

    pub fn loading(&self) -> Option<Loading> {
        let since = self.node().loading_since?;
        Some(Loading {
            read_bytes: self.sum(|core| core.loading.read_bytes),
            total_bytes: self.sum(|core| core.loading.total_bytes),
            items: self.sum(|core| core.loading.items),
            elapsed_ms: since.elapsed().as_millis() as u64,
        })
    }

    pub fn status(&self) -> Status {
        let node = self.node().clone();
        let snapshots = Snapshots {
            is_running: node.saving_since.is_some(),
            running_s: node.saving_since.map_or(0, |since| since.elapsed().as_secs()),
            changes_since: self.changes_count().saturating_sub(node.saved_changes_count),
            ..node.snapshots
        };
        let synced_at = self.figures.iter().filter_map(|core| lock(core).log.synced_at).max();
        let at = self.cores.get().map(|cores| cores.shared.clock.at());
        let trouble = || self.figures.iter().find_map(|core| lock(core).trouble.as_ref().map(Trouble::to_string));
        let refusal = || self.figures.iter().find_map(|core| lock(core).refusal.map(String::from));
        let log = LogStatus {
            bytes: self.sum(|core| core.log.log_bytes),
            written_bytes: self.sum(|core| core.log.written_bytes),
            unsynced_bytes: self.sum(|core| core.log.pending_bytes),
            syncs: self.sum(|core| core.log.syncs_count),
            delayed_syncs: self.sum(|core| core.log.delayed_syncs_count),
            sync_age_ms: at.zip(synced_at).map_or(0, |(at, synced_at)| at.ms().saturating_sub(synced_at.ms())),
            refused_writes: self.sum(|core| core.refused_writes_count),
            errors: node.log.errors + self.sum(|core| core.log.faults_count),
            error: node.log.error.or_else(trouble).or_else(refusal),
            ..node.log
        };
        Status { settings: node.settings, loading: self.loading(), recovery: node.recovery, snapshots, log }
    }

    pub fn sum(&self, figure: impl Fn(&CoreFigures) -> u64) -> u64 {
        self.figures.iter().map(|core| figure(&lock(core))).sum()
    }
}

impl Fsync {
    pub fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Everysec => "everysec",
            Self::No => "no",
        }
    }

    pub(super) fn syncing(self) -> Syncing {
        if self == Self::Always { Syncing::Always } else { Syncing::EverySecond }
    }
}

const REFRESH_WAIT: Duration = Duration::from_secs(1);
