//! The node's items on disk: the data folder, recovery, snapshots, and changes of the mode.
//!
//! ```text
//!   start    Keeper::open -> recovery::recover, on a `Stage` -> the sockets listen -> Keeper::spawn
//!   serving  Persistence --tasks--> the keeper's thread --closures--> cores --figures--> `Published` --> Persistence
//!   stop     Running::stop -> the cores drain -> Keeper::close, on a `Stage`
//! ```
//!
//! Lives here: [`Persistence`], the handle of the other rooms. Not here: the bytes of logs and snapshots (`crate::disk`), their way to the disk
//! (`runtime::core::disk`).

pub mod backup;
mod cold_backup;
pub(super) mod folder;
mod keeper;
mod loading;
mod logging;
mod named_saves;
mod numbers;
mod recovery;
pub(super) mod redis_files;
mod shares;
mod snapshots;
mod stage;
pub mod state;
pub(super) mod statistics;
mod status;
mod tier;
pub(super) mod voter;
mod warm;

use std::fmt;
use std::sync::Arc;

use crossbeam_channel::{Sender, bounded};

use self::keeper::Task;
pub use self::keeper::{Keeper, Running};
pub(super) use self::loading::name_keys;
pub use self::logging::sync_cores;
pub(super) use self::named_saves::SaveState;
pub use self::recovery::{check, recover};
pub use self::stage::Stage;
use self::status::Published;
pub use self::status::{Fsync, Loading, SavePoint, Settings, Status};
pub(super) use self::tier::{check_flash, open_flash};
pub use self::warm::MemoryFile;
use crate::call::Fault;
use crate::call::databases::Databases;
use crate::node::control::Cores;

/// Status of the disk and orders to it. The default is that of a node without a folder.
#[derive(Clone, Default)]
pub struct Persistence {
    published: Arc<Published>,
    /// `None` without a folder.
    tasks: Option<Sender<Task>>,
}

/// Work that goes on beside requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Write a snapshot.
    Save,
    /// Clean all files of the log.
    Rewrite,
}

/// Why an order was not begun. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    NoFolder,
    NoLog,
    Saving,
    Rewriting,
    /// Another reason, as a sentence.
    Unable(String),
}

impl Persistence {
    /// Whether a core refuses even deletes. A log that is only at its bound takes a flush, which makes room.
    pub(super) fn refuses_deletes(&self, cores: &Cores) -> bool {
        self.settings().has_log
            && cores.ask(|core| matches!(core.context.shard.engine.may_remove(), Err(Fault::Line(_)))).contains(&true)
    }

    /// Fresh figures. Wakes the cores, and waits at most a second for them.
    pub fn status(&self) -> Status {
        self.published.refresh();
        self.last_status()
    }

    /// The figures that the cores have published last. Wakes no core.
    pub fn last_status(&self) -> Status {
        self.published.status()
    }

    /// The progress of the recovery, while it lasts.
    pub fn loading(&self) -> Option<Loading> {
        self.published.loading()
    }

    pub fn settings(&self) -> Settings {
        self.published.node().settings.clone()
    }

    /// The mode of the log, without a copy of the other settings.
    pub(in crate::node) fn fsync(&self) -> Fsync {
        self.published.node().settings.fsync
    }

    /// Begins an order. The keeper's thread calls `done` at its end.
    pub fn order(&self, order: Order, done: impl FnOnce(Result<(), String>) + Send + 'static) -> Result<(), Refused> {
        if self.tasks.is_none() {
            return Err(Refused::NoFolder);
        }
        let begun = self.call(move |keeper| {
            Ok(match order {
                Order::Save => snapshots::order_snapshot(keeper, Box::new(done)),
                Order::Rewrite => logging::order_rewrite(keeper, Box::new(done)),
            })
        });
        begun.map_err(Refused::Unable)?
    }

    /// Turns the log on or off. A new log counts once it holds all items; until then `is_rewriting` is set.
    pub fn set_log(&self, on: bool) -> Result<(), String> {
        if self.tasks.is_none() && !on {
            return Ok(());
        }
        self.call(if on { logging::turn_log_on } else { logging::turn_log_off })
    }

    /// Sets the mode of the log, or of one that is turned on later.
    pub fn set_fsync(&self, fsync: Fsync) -> Result<(), String> {
        if self.tasks.is_none() {
            self.published.node().settings.fsync = fsync;
            return Ok(());
        }
        self.call(move |keeper| logging::set_fsync(keeper, fsync))
    }

    /// Replaces the schedule of snapshots. Without any point, none is written at a stop either.
    pub fn set_save(&self, points: Vec<SavePoint>) -> Result<(), String> {
        if self.tasks.is_none() && points.is_empty() {
            return Ok(());
        }
        self.call(move |keeper| snapshots::set_schedule(keeper, points))
    }

    /// All items were flushed. A node that relies on snapshots begins one, so that a crash does not bring them back.
    pub fn handle_flush(&self) {
        self.send(snapshots::handle_flush);
    }

    /// A database without keys has got another place. Waits until the log's state names that.
    pub(super) fn handle_places(&self) {
        if self.tasks.is_some()
            && let Err(why) = self.call(logging::note_places)
        {
            log::warn!("the places of the databases are not noted, so the next start writes a new log: {why}");
        }
    }

    /// SWAPDB, while no request is under way. After an error the numbers are as before.
    pub fn swap_numbers(&self, databases: &Databases, one: u8, other: u8) -> Result<(), String> {
        if self.tasks.is_none() {
            databases.swap(one, other);
            return Ok(());
        }
        self.call(move |keeper| logging::swap_numbers(keeper, one, other))
    }

    /// Runs a task on the keeper's thread, and waits for it.
    fn call<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut Keeper) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        if self.tasks.is_none() {
            return Err(Refused::NoFolder.to_string());
        }
        let (sender, result) = bounded(1);
        self.send(move |keeper| {
            let result = task(keeper);
            keeper.publish();
            _ = sender.send(result);
        });
        result.recv().unwrap_or_else(|_| Err(STOPPING.into()))
    }

    /// The task is dropped if the keeper has stopped.
    fn send(&self, task: impl FnOnce(&mut Keeper) + Send + 'static) {
        if let Some(tasks) = &self.tasks {
            _ = tasks.send(Box::new(task));
        }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoFolder => "this node has no folder for its items; start it with --data_dir",
            Self::NoLog => "this node keeps no log; start it with --durability everysec or always, or set appendonly to yes",
            Self::Saving => "a snapshot is being written; wait for it",
            Self::Rewriting => "the log is being rewritten; wait for it",
            Self::Unable(sentence) => sentence,
        })
    }
}

/// A fresh seed for the salts of files.
pub(super) fn seed() -> u64 {
    ahash::RandomState::new().hash_one(std::time::SystemTime::now())
}

const STOPPING: &str = "the node is stopping; try again after its restart.";
