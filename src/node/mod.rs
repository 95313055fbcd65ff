//! The control plane: options, start and stop, the member table, statistics, the admin listener.
//!
//! A module imports only from those before it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | module | subject | add here |
//! |---|---|---|
//! | [`options`] | the command line and the configuration file | an option |
//! | [`start`] | the process: checks of the machine, memory budget, ports, log, signals | a reason not to start |
//! | [`control`] | tools of all modules: requests to the cores and to other nodes, sums of counters | a request between nodes |
//! | [`ring`] | joining, the member table, gossip, an operator's commands | a command of `pbcache ring` |
//! | `users` | the table of users: its files, `ACL`, other nodes | a subcommand of `ACL` |
//! | `flash` | the files of the flash tier, and its statistics | |
//! | `disk` | the data folder: recovery, snapshots, backups, changes of the mode | a command about the disk |
//! | `ordered` | ordered databases: their start, folder, statistics and log lines | |
//! | `ring_settings` | the effect of the member table's settings on a running node | a setting of the whole ring |
//! | `state` | effects that all protocols share: flush, memory limit, reset of counters | |
//! | [`memcached`] | `stats`, `watch`, `lru_crawler` and their relatives | a group of `stats` |
//! | [`redis`] | INFO, CONFIG, SCAN, pub/sub, transactions, blocked clients | a Redis command about the node |
//! | [`tools`] | `pbcache ring`, `top`, `backup`, `check` | a subcommand |
//! | `statistics` | the node's report, for the admin listener and for other nodes | a field of the admin API |
//! | `rpc_server` | answers the control planes of other nodes | |
//! | [`admin`] | the admin listener: page, JSON, metrics | a route, a metric's name |
//! | [`control_thread`] | gives each request about the node to its module | |
//! | `assembly` | starts all of these | a thread |
//!
//! Lives here: [`Node`], from readiness to its stop. Not here: the path of a request (`runtime`).
#![allow(clippy::disallowed_methods)]

#[cfg_attr(not(feature = "admin"), path = "admin/absent.rs")]
pub mod admin;
mod assembly;
pub mod control;
pub mod control_thread;
mod disk;
mod flash;
pub mod memcached;
pub mod options;
mod ordered;
pub mod redis;
pub mod ring;
mod ring_settings;
pub(crate) mod rpc_server;
pub mod start;
mod state;
pub(crate) mod statistics;
#[cfg(feature = "program")]
pub mod tools;
mod users;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use crossbeam_channel::Receiver;

use self::admin::Admin;
use self::control::Cores;
use self::options::{Config, Options};
use self::ring::members::RingState;
pub use self::start::ending::Ending;
use self::start::start_thread;
pub use self::start::{NOT_STARTED, StartError, log_level};
use crate::call::Registry;
use crate::runtime::core::ToCore;
use crate::{limits, protocol, types};

old_paths!(node);

/// Version that `version` and `stats` tell: what clients compare is memcached's, the rest is ours.
pub const VERSION: &str = protocol::VERSION;

/// A running node.
pub struct Node {
    pub(crate) cores: Cores,
    threads: Vec<JoinHandle<Result<(), String>>>,
    job_threads: control::jobs::JobThreads,
    ordered: Arc<ordered::Threads>,
    flash_watch: Option<flash::troubles::Watch>,
    control: Option<JoinHandle<()>>,
    admin: Option<Admin>,
    handover: Handover,
    published: Arc<RingState>,
    /// Its first TCP address.
    pub(crate) address: Option<std::net::SocketAddr>,
    /// Where it listens, as one text.
    pub listening: String,
    /// The hint about tuning the machine, unless it is suppressed.
    pub tuning_hint: Option<String>,
}

/// The parts with which a stopping node leaves its items and its sockets to the next process.
struct Handover {
    keeper: Option<disk::Running>,
    /// The cores wait here after their drain.
    drained: disk::Stage,
    memory_file: Option<disk::MemoryFile>,
    flash: Option<Arc<flash::Flash>>,
    sockets: Arc<start::listeners::Sockets>,
}

impl Node {
    /// Starts all cores and returns when every one of them listens.
    ///
    /// # Errors
    /// The first reason not to start; nothing keeps running then but threads that end with the process.
    pub fn start(options: Options) -> Result<Self, StartError> {
        Self::start_with(options, types::built_in())
    }

    /// The same with other commands and types for Redis clients: those of [`types::registry`], and a program's own.
    ///
    /// # Errors
    /// As `start`.
    pub fn start_with(options: Options, registry: &'static Registry) -> Result<Self, StartError> {
        Self::start_from(options.into(), registry)
    }

    /// The same with the options of the disk. Returns when the items on disk are loaded and every core listens.
    ///
    /// # Errors
    /// As `start`.
    pub fn start_from(config: Config, registry: &'static Registry) -> Result<Self, StartError> {
        let node = assembly::start(config, registry)?;
        if start::heap::is_claimed() {
            start::program_pages::unmap();
        }
        Ok(node)
    }

    /// As [`Node::start_from`], for the program `pbcache` alone, which executes itself for `--import_redis_files` and to fall back to epoll.
    ///
    /// # Errors
    /// As `start`.
    #[cfg(feature = "program")]
    #[doc(hidden)]
    pub fn start_in_program(config: &Config) -> Result<Self, StartError> {
        let started = assembly::first_import::start(config.clone(), types::built_in());
        started.map_err(|error| start::process::fall_back_to_epoll(config, error))
    }

    /// Calls `ready` when this node has all that it is to own, votes in its ordered groups, and no member refuses it: at once where it is
    /// alone with one copy, else from a thread. Until then it calls `still` now and then.
    pub fn when_ready(&self, still: impl Fn() + Send + 'static, ready: impl FnOnce() + Send + 'static) {
        if self.published.view().is_none() && !self.cores.shared.services.ring.may_have_other_ring() {
            return ready();
        }
        let (cores, published) = (self.cores.clone(), self.published.clone());
        let run = move || {
            let ends = || cores.shared.leaving.load(Ordering::Acquire);
            for look in 0u32.. {
                if ends() {
                    return;
                }
                let is_whole = ring::readiness::ask_filled(&cores.shared, &published);
                let mut refusals = if is_whole { published.check_refusals() } else { Vec::new() };
                let of_groups = published.groups_hindrances(&cores.shared);
                // At the first look they are no news.
                let is_in_groups = of_groups.is_empty();
                refusals.extend(of_groups.into_iter().filter(|_| look > 0));
                if is_whole && is_in_groups && refusals.is_empty() && !ends() {
                    return ready();
                }
                if look % (STILL_PAUSE.as_millis() / READY_LOOK.as_millis()) as u32 == 0 {
                    refusals.iter().for_each(|refusal| log::warn!("this node is not ready: {refusal}"));
                    still();
                }
                std::thread::sleep(READY_LOOK);
            }
        };
        if let Err(StartError(why)) = start_thread("pbcache-ready", run) {
            log::error!("readiness cannot be reported: {why}");
        }
    }

    /// Tells when this node asks to be stopped; the host then calls [`Node::stop`].
    ///
    /// A host that has called [`start::signals::block`] and not this function is woken in [`start::signals::wait`] instead. No other host gets a signal.
    pub fn endings(&self) -> Receiver<Ending> {
        self.published.endings()
    }

    /// Where the nodes are that have removed this one from their ring, if they have: `start::process::start_again` joins them.
    pub fn removed_by(&self) -> Option<Vec<String>> {
        self.published.removed_by()
    }

    /// Whether a successor has the listening sockets, and with them the unix socket's file. Final after [`Node::leave`].
    pub fn is_taken_over(&self) -> bool {
        self.handover.sockets.is_taken_over()
    }

    /// Tells whoever asks that this node is about to end. It serves on, and no process can take over from now on.
    pub fn leave(&self) {
        self.handover.sockets.withdraw();
        self.cores.shared.leaving.store(true, Ordering::Release);
    }

    /// Gives other nodes what is kept for them here, as far as they are there, for a bounded time; then answers what they have sent, and says
    /// that this one goes. It stays in the ring: a stop is no leave.
    fn hand_out(&self) {
        if self.published.view().is_none() {
            return;
        }
        let end = std::time::Instant::now() + std::time::Duration::from_millis(limits::LEAVE_DRAIN_MS_MAX);
        // A node that counts as away may be back: its link is tried once more.
        let tried_at = std::time::Instant::now() + LAST_TRY;
        while !ring::owes_nothing(&self.cores) && std::time::Instant::now() < tried_at {
            std::thread::sleep(HAND_OUT_LOOK);
        }
        while !ring::has_handed_out(&self.cores) {
            if std::time::Instant::now() >= end {
                log::warn!("other nodes lack something that only this one has, and it ends");
                break;
            }
            std::thread::sleep(HAND_OUT_LOOK);
        }
        self.published.gossip().iter().for_each(|gossip| gossip.leave());
        ring::go_away(&self.cores);
        // The writes of the last moments: the other owners may be stopping too.
        control::upstream_writes::drain(&self.cores);
    }

    /// Drains every core and waits for them: what is in flight is answered, within a bounded time.
    pub fn stop(self) {
        if let Err(sentence) = self.try_stop() {
            log::error!("{sentence}");
        }
    }

    /// The same, and tells whether the items have reached the disk.
    ///
    /// # Errors
    /// The last snapshot, the last sync or a core has failed: one sentence. The node has stopped all the same.
    pub fn try_stop(mut self) -> Result<(), String> {
        self.leave();
        ordered::ring::hand_over(&self.cores.shared);
        control::upstream_writes::drain(&self.cores);
        self.ordered.stop_watching();
        self.flash_watch.take().into_iter().for_each(flash::troubles::Watch::stop);
        self.hand_out();
        let Handover { keeper, drained, memory_file, flash, sockets } = self.handover;
        let keeper = keeper.and_then(disk::Running::stop);
        for core in 0..self.threads.len() {
            self.cores.send(core, ToCore::Drain);
        }
        let mut result = keeper.map_or(Ok(()), |keeper| keeper.close(&drained));
        if let Some(file) = memory_file {
            result = result.and(file.save(&drained, self.published.view().as_deref()));
        }
        drop(drained);
        for thread in self.threads.drain(..) {
            if let Ok(Err(error)) = thread.join() {
                result = result.and(Err(format!("a core ended with an error: {error}")));
            }
        }
        result = result.and(flash.map_or(Ok(()), |flash| flash.rescue()));
        self.ordered.stop(&self.cores.shared);
        self.job_threads.stop(&self.cores);
        self.cores.shared.services.upstreams.stop();
        drop(self.cores);
        if let Some(control) = self.control.take() {
            let _ = control.join();
        }
        // Last, so that it can be seen why a drain takes long.
        if let Some(admin) = self.admin.take() {
            admin.stop();
        }
        sockets.release();
        result
    }
}

/// How often it is looked whether the node is ready, and how often it is said that it is not.
const READY_LOOK: std::time::Duration = std::time::Duration::from_millis(200);
const STILL_PAUSE: std::time::Duration = std::time::Duration::from_secs(10);
/// How often it is looked whether the others have what is kept for them, before the node ends.
const HAND_OUT_LOOK: std::time::Duration = std::time::Duration::from_millis(20);
/// The time within which a link that is away is tried again, and made.
const LAST_TRY: std::time::Duration =
    std::time::Duration::from_millis(limits::PEER_BACKOFF_MS_MAX + limits::PEER_CONNECT_MS_MAX);
