//! Holds the node-wide state of the features that have only a few values each.
//!
//! Lives here: one struct for each such feature. Not here: the struct that has them all (`services`), the state of a ring
//! (`ring_state`), blocked clients (`blocked`).

use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};

use super::backend::Backend;
use super::copies::CrossNode;
use super::retries::Retries;
use super::watches::Watches;
use crate::call::frequencies::Frequencies;
use crate::call::jobs::Jobs;
use crate::call::lookups::Lookups;
use crate::runtime::mesh::{Crossing, Offers};
use crate::runtime::os::doorbell::{Descriptors, Doorbell};
use crate::runtime::os::flash_files::Tier;
use crate::runtime::sequencer::Sequencer;
use crate::sync::lock;

/// The state of the cores' event loops.
#[derive(Debug)]
pub(crate) struct EventLoops {
    /// Set by the first core that starts its I/O.
    pub(in crate::runtime) backend: OnceLock<Backend>,
    /// The CPU to which each core is pinned.
    pub cpus: OnceLock<Vec<Option<usize>>>,
    /// A successor process shares the listening sockets, and continues with them.
    pub(super) are_listeners_passed_on: AtomicBool,
    /// `CONFIG SET timeout`, in seconds, or `AS_STARTED`.
    idle_timeout_s: AtomicU32,
    /// See `keep_doorbell`.
    doorbells: Mutex<Vec<Arc<Descriptors>>>,
}

/// The state of requests whose keys lie on other cores, or on several.
#[derive(Debug, Default)]
pub(crate) struct MultiCore {
    /// `--crossing`.
    pub crossing: OnceLock<Crossing>,
    /// The engines that can be borrowed while their cores are in the kernel.
    pub offers: OnceLock<Offers>,
    /// Orders the requests of Redis clients across the cores.
    pub sequencer: OnceLock<Arc<Sequencer>>,
    pub(in crate::runtime) retries: Retries,
    pub watches: Watches,
    /// Set when the transaction thread starts.
    pub cross_node: OnceLock<Arc<CrossNode>>,
    /// When the script on the transaction thread began, in Unix milliseconds; 0 while none runs.
    pub script_start_ms: AtomicU64,
}

/// The keyspace events that clients have asked for.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceEvents {
    pub are_on: AtomicBool,
    /// The event `new` is among them.
    pub include_new_keys: AtomicBool,
}

/// The counts of the uses of keys that belong to no single core.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// The hits and misses of commands on copies.
    pub lookups: Arc<Lookups>,
    pub frequencies: Arc<Frequencies>,
}

/// The state of the log and the flash tier.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    /// Set before the cores start, if the node has a flash tier.
    pub flash: OnceLock<Tier>,
    /// The current disk failure, as a sentence for the admin page.
    pub disk_error: Mutex<Option<String>>,
    /// The same for the flash tier.
    pub flash_errors: Mutex<Vec<String>>,
}

/// The node's role as a Redis sentinel.
#[derive(Debug, Default)]
pub(crate) struct Sentinel {
    /// Set before the cores start, if the node is a sentinel.
    pub options: OnceLock<SentinelOptions>,
    /// Since when the sentinel has been ready, in Unix milliseconds; 0 while it is not.
    pub ready_since_ms: AtomicU64,
}

/// `--redis_sentinel` and `--redis_sentinel_port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SentinelOptions {
    /// The name under which clients ask for the master.
    pub name: String,
    pub port: Option<u16>,
}

/// The node's relation to a program that embeds it.
#[derive(Debug, Default)]
pub(crate) struct Embedding {
    /// A copy of `Config::is_embedded`.
    pub is_embedded: bool,
    /// A copy of `Config::is_closed_to_clients`.
    pub is_closed_to_clients: bool,
    /// The program's jobs.
    pub jobs: Arc<Jobs>,
    /// `--note`, which jobs can read.
    pub note: OnceLock<String>,
}

impl Default for EventLoops {
    fn default() -> Self {
        let (backend, cpus, are_listeners_passed_on, doorbells) = Default::default();
        Self { backend, cpus, are_listeners_passed_on, idle_timeout_s: AS_STARTED.into(), doorbells }
    }
}

impl EventLoops {
    /// The I/O backend of the running cores.
    pub fn backend(&self) -> Backend {
        self.backend.get().copied().unwrap_or_default()
    }

    /// Whether event loops drive the cores. A program may also call a `Core` by hand, and nothing polls its sockets then.
    pub fn are_running(&self) -> bool {
        self.backend.get().is_some()
    }

    /// Keeps a doorbell's descriptors open as long as any thread can ring it. Otherwise a late write would go to the next file that
    /// gets their number.
    pub(in crate::runtime) fn keep_doorbell(&self, doorbell: &Doorbell) {
        lock(&self.doorbells).push(doorbell.descriptors());
    }

    pub(in crate::runtime) fn are_listeners_passed_on(&self) -> bool {
        self.are_listeners_passed_on.load(Acquire)
    }

    /// Seconds after which an idle client is closed, on a node that was started with `started_s`; 0 for never.
    pub fn idle_timeout_s(&self, started_s: u32) -> u32 {
        Some(self.idle_timeout_s.load(Acquire)).filter(|seconds| *seconds != AS_STARTED).unwrap_or(started_s)
    }

    /// Replaces `--idle_timeout`.
    pub fn set_idle_timeout_s(&self, seconds: u32) {
        self.idle_timeout_s.store(seconds, Release);
    }
}

impl Sentinel {
    /// `--redis_sentinel_port`.
    pub fn port(&self) -> Option<u16> {
        self.options.get()?.port
    }
}

/// The idle timeout before any `CONFIG SET`: `--idle_timeout` applies.
const AS_STARTED: u32 = u32::MAX;
