//! The owner of the data folder, and its thread.
//!
//! Every change of `state` happens here, one at a time. The thread sleeps until a task comes, a core wakes it, or a snapshot may be due.
//!
//! Lives here: the keeper's life and loop. Not here: its subjects (`recovery`, `logging`, `snapshots`, `backup`, `tier`).

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, never, unbounded};

use super::backup::Socket;
use super::folder::{self, Folder, unwritable};
use super::logging::Logging;
use super::snapshots::Saving;
use super::state::{self, Layout, Membership, State};
use super::status::Published;
use super::tier::Tiering;
use super::{Fsync, MemoryFile, Persistence, Refused, STOPPING, Stage, backup, logging, recovery, snapshots, tier};
use crate::call::databases::Databases;
use crate::node::control::Cores;
use crate::node::flash::Flash;
use crate::node::options::ring_settings::RingSettings;
use crate::node::options::{Config, Durability};
use crate::node::start::{StartError, supervisor};
use crate::runtime::core::Core;
use crate::sync::lock;

/// The disk's part of the control plane.
pub struct Keeper {
    pub(super) config: Config,
    pub(super) handle: Persistence,
    tasks: Receiver<Task>,
    socket: Option<Socket>,
    /// `None` while the folder serves only the member table.
    pub(super) folder: Option<Folder>,
    /// Set by `recover`. The node takes it, and fills it at its stop.
    pub memory_file: Option<MemoryFile>,
    /// The node shares it, and unlocks the files when its cores have ended.
    pub(in crate::node) flash: Option<Arc<Flash>>,
    pub(super) tiering: Tiering,
    pub(super) membership: Option<Membership>,
    pub(super) databases: &'static Databases,
    pub(super) logging: Logging,
    pub(super) saving: Saving,
    /// A backup reads the files, so none is removed.
    pub(super) is_copied: bool,
    /// Some files may no longer count.
    pub(super) wants_sweep: bool,
    is_stopping: bool,
}

pub(super) type Task = Box<dyn FnOnce(&mut Keeper) + Send>;
/// Hears the end of an order.
pub(super) type Done = Box<dyn FnOnce(Result<(), String>) + Send>;

/// The keeper's thread.
pub struct Running {
    handle: Persistence,
    thread: JoinHandle<Keeper>,
}

impl Keeper {
    /// Locks and checks the folder, if it holds items or is to hold some.
    pub fn open(config: Config) -> Result<Self, StartError> {
        let (options, durability) = (&config.options, config.disk.durability);
        let used =
            options.data_dir.as_ref().filter(|path| durability != Durability::None || path.join(state::FILE_NAME).exists());
        let folder = used.map(|path| Folder::open(path, &config, config.disk.adopts)).transpose().map_err(StartError)?;
        let adopted = options.data_dir.as_ref().filter(|_| config.disk.adopts);
        adopted.map(|path| folder::adopt_members(path, options)).transpose().map_err(StartError)?;
        let (sender, tasks) = unbounded();
        let handle =
            Persistence { published: Arc::new(Published::new(&config)), tasks: options.data_dir.as_ref().map(|_| sender) };
        let mut keeper = Self {
            handle,
            tasks,
            socket: None,
            folder,
            memory_file: None,
            flash: None,
            tiering: Tiering::default(),
            membership: None,
            databases: Databases::plain(),
            logging: Logging::default(),
            saving: Saving::new(durability == Durability::Snapshot || config.disk.snapshot_every_s > 0),
            is_copied: false,
            wants_sweep: false,
            is_stopping: false,
            config,
        };
        recovery::choose_mode(&mut keeper).map_err(StartError)?;
        keeper.publish();
        Ok(keeper)
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Replaces options by the settings of the ring, before any item is loaded.
    pub(in crate::node) fn take_settings(&mut self, settings: &RingSettings) {
        settings.configure(&mut self.config);
    }

    pub fn persistence(&self) -> Persistence {
        self.handle.clone()
    }

    /// Starts the thread once the cores serve. A node without a folder has none.
    pub fn spawn(mut self, cores: Cores) -> Result<Option<Running>, StartError> {
        _ = self.handle.published.cores.set(cores);
        if self.handle.tasks.is_none() {
            return Ok(None);
        }
        self.listen();
        let handle = self.persistence();
        let thread = std::thread::Builder::new().name("pbcache-disk".into()).spawn(move || self.run());
        Ok(Some(Running { handle, thread: thread.map_err(StartError::no_thread)? }))
    }

    fn run(mut self) -> Self {
        // Dropped at the end, so that later callers do not wait.
        let tasks = std::mem::replace(&mut self.tasks, never());
        loop {
            let pauses = [backup::tend_backup(&mut self), logging::tend_log(&mut self), snapshots::tend_snapshots(&mut self)];
            let pause = pauses.into_iter().flatten().min();
            self.publish();
            self.sweep().unwrap_or_else(|sentence| log::warn!("old files are not removed: {sentence}"));
            if self.is_stopping {
                if !self.logging.is_about_to_count() {
                    return self;
                }
                supervisor::ask_for_time(STOP_S);
            }
            if let Ok(task) = tasks.recv_timeout(pause.unwrap_or(Duration::MAX)) {
                task(&mut self);
                // One look serves all cores that have asked for one.
                tasks.try_iter().take(tasks.len()).for_each(|task| task(&mut self));
            }
        }
    }

    /// Writes the last snapshot of a node without a log, and unlocks the folder. The cores have drained.
    pub fn close(mut self, stage: &Stage) -> Result<(), String> {
        let has_log = self.folder.as_ref().is_some_and(|folder| folder.state.log.is_some());
        let saved = if self.saving.is_on && !has_log { snapshots::save_now(&mut self, stage) } else { Ok(()) };
        // The cores must have ended their writes before another process gets the folder.
        let ends = stage.run(|core| Ok(core.disk().map(|(disk, _)| disk.storage().end().0)));
        let ends = ends.ok().and_then(|ends| ends.into_iter().collect::<Option<Vec<_>>>());
        if let Some(ends) = ends.filter(|_| has_log && self.logging.growing.is_none()) {
            let flash = self.flash.clone();
            let noted = self.commit(|state| {
                state.log.iter_mut().for_each(|log| log.ends.clone_from(&ends));
                tier::note_unused(flash.as_deref(), state);
            });
            noted.unwrap_or_else(|sentence| log::warn!("the end of the log is not noted: {sentence}"));
        }
        (self.wants_sweep, self.is_copied) = (true, false);
        // The next start tries again.
        _ = self.sweep();
        saved
    }

    /// The folder, which a node with `--durability none` takes at the first order that needs it.
    pub(super) fn claim(&mut self) -> Result<&mut Folder, String> {
        if self.config.disk.memory_file.is_some() {
            return Err("this node keeps its items in --memory_file; start it with --durability instead.".into());
        }
        if let (None, Some(path)) = (&self.folder, &self.config.options.data_dir) {
            let mut folder = Folder::open(path, &self.config, false)?;
            if folder.state.has_items() {
                return Err(format!(
                    "{} has got items since this node started; restart the node to load them.",
                    path.display()
                ));
            }
            folder.commit(State { membership: self.membership, ..folder.state.clone() })?;
            self.folder = Some(folder);
            self.listen();
        }
        self.folder.as_mut().ok_or_else(|| Refused::NoFolder.to_string())
    }

    /// Commits a change of `state`.
    pub(super) fn commit(&mut self, change: impl FnOnce(&mut State)) -> Result<(), String> {
        let folder = self.claim()?;
        let mut state = folder.state.clone();
        change(&mut state);
        // The new file may be in place although its sync has failed.
        folder.commit(state).inspect_err(|_| _ = folder.commit(folder.state.clone()))?;
        self.wants_sweep = true;
        Ok(())
    }

    pub(super) fn sweep(&mut self) -> Result<(), String> {
        let Some(folder) = self.folder.as_ref().filter(|_| self.wants_sweep && !self.is_copied) else { return Ok(()) };
        self.wants_sweep = false;
        let swept = folder.sweep_logs(self.logging.growing).and_then(|()| folder.sweep_snapshots(self.saving.growing()));
        swept.map_err(|error| unwritable(&folder.path, &error))
    }

    fn listen(&mut self) {
        // The lock of the ordered folder keeps other nodes out too.
        let has_data = self.folder.is_some() || self.config.ordered.keys.is_on();
        let Some(path) = self.config.options.data_dir.as_ref().filter(|_| has_data && self.socket.is_none()) else { return };
        match Socket::open(path, self.persistence()) {
            Ok(socket) => self.socket = Some(socket),
            Err(error) => {
                log::warn!("`pbcache backup` will not work: no socket can be made in {}: {error}", path.display())
            }
        }
    }

    /// The layout of the files that this node writes now.
    pub(super) fn layout(&self) -> Layout {
        let options = &self.config.options;
        Layout::of(options, self.databases)
    }

    pub(super) fn cores(&self) -> Result<&Cores, String> {
        self.handle.published.cores.get().ok_or_else(|| "the node is still starting; try again later.".into())
    }

    /// Has every core run a task, and waits for it. A core that is stuck runs it before any later one.
    pub(super) fn on_cores(&self, task: impl FnOnce(&mut Core) + Clone + Send + 'static) {
        if let Ok(cores) = self.cores() {
            cores.tell_all(move |core| task.clone()(core));
        }
    }

    pub(super) fn publish(&self) {
        let mut node = self.handle.published.node();
        node.settings.has_log = self.logging.is_on;
        node.settings.durability = match (self.logging.is_on, node.settings.fsync) {
            (true, Fsync::Always) => Durability::Always,
            (true, _) => Durability::Everysec,
            (false, _) if self.saving.is_on => Durability::Snapshot,
            (false, _) => Durability::None,
        };
        node.log = self.logging.status();
        if let Ok(cores) = self.cores() {
            *lock(&cores.shared.services.storage.disk_error) =
                node.log.error.clone().or_else(|| node.snapshots.last_error.clone());
        }
    }
}

impl Running {
    /// Ends the thread, before the cores drain. A new log is completed first.
    pub fn stop(self) -> Option<Keeper> {
        self.handle.send(|keeper| keeper.is_stopping = true);
        let mut keeper = self.thread.join().ok()?;
        keeper.socket = None;
        keeper.saving.cancel(STOPPING);
        Some(keeper)
    }
}

/// How much longer systemd is asked to wait while a stopping node completes its log.
const STOP_S: u64 = 60;
