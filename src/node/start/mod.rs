//! The process around a node: checks of the machine, the memory budget, the log, signals.
//!
//! Lives here: the error of a start, and the start of a thread. Not here: the order of the start (`Node::start_with`).

pub(super) mod address_space;
pub mod budget;
mod descriptors;
pub(super) mod ending;
pub(super) mod heap;
pub mod host;
pub(super) mod listeners;
#[cfg(feature = "program")]
pub mod log_lines;
pub mod preflight;
pub mod process;
pub(super) mod program_pages;
pub mod signals;
pub(super) mod summary;
pub mod supervisor;
mod takeover;
pub(super) mod tls;

use std::io;

use crate::node::options::machine::proc_bytes;

/// Exit code of a process whose node was not started.
pub const NOT_STARTED: u8 = 2;

/// Why a node did not start: one sentence with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartError(pub String);

impl StartError {
    /// The system has refused a thread.
    pub(super) fn no_thread(error: io::Error) -> Self {
        Self(format!("a thread cannot be started: {error}; raise the limit of processes (`ulimit -u`, `TasksMax`)."))
    }
}

/// Starts a thread that ends by itself, at the latest with the cores.
pub(super) fn start_thread(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), StartError> {
    // Boxed, so that the start of a thread is compiled once.
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    std::thread::Builder::new().name(name.into()).spawn(run).map(drop).map_err(StartError::no_thread)
}

/// The level of the log for a verbosity: warnings, then what happens to the node, then everything.
pub fn log_level(verbosity: u32) -> log::LevelFilter {
    match verbosity {
        0 => log::LevelFilter::Warn,
        1 => log::LevelFilter::Info,
        2 => log::LevelFilter::Debug,
        _ => log::LevelFilter::Trace,
    }
}

/// Memory of this machine or container, in bytes: the ceiling of `cache_memlimit`.
pub(super) fn physical_memory_bytes() -> usize {
    preflight::memory_allowed(proc_bytes("/proc/meminfo", "MemTotal:").unwrap_or(UNKNOWN_MACHINE_BYTES))
}

/// The memory that a machine without /proc is taken to have, in bytes.
const UNKNOWN_MACHINE_BYTES: usize = 128 << 20;
