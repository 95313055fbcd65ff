//! Injects disk faults for tests: the disk hangs or fails on demand. Only in builds with `planted_faults`.
//!
//! `PBCACHE_DISK_SWITCHES` names a folder. While it has a file `hang`, no request (`Ask`) reaches the disk, and the file
//! `hanging` appears once a request waits. While it has a file `fail`, every request ends with an error.
//! The files `flash-hang`, `flash-hanging` and `flash-fail` do the same for the flash tier, and leave the log alone.
//!
//! Lives here: these switches. Not here: torn writes and power loss, which the simulator's disk has.

use std::collections::VecDeque;
use std::path::PathBuf;

use crate::disk::{Ask, Fault};

pub(in crate::runtime) struct Planted {
    switches: Option<PathBuf>,
    asks: VecDeque<Ask>,
}

impl Default for Planted {
    fn default() -> Self {
        Self { switches: std::env::var_os("PBCACHE_DISK_SWITCHES").map(PathBuf::from), asks: VecDeque::new() }
    }
}

/// The switches of the flash tier.
#[derive(Debug)]
pub(in crate::runtime) struct FlashSwitches(Option<PathBuf>);

impl FlashSwitches {
    pub fn read() -> Self {
        Self(std::env::var_os("PBCACHE_DISK_SWITCHES").map(PathBuf::from))
    }

    /// Whether a request that is about to reach the disk must wait.
    pub fn holds_request(&self) -> bool {
        let folder = self.0.as_ref().filter(|folder| folder.join("flash-hang").exists());
        folder.map(|folder| std::fs::write(folder.join("flash-hanging"), "")).is_some()
    }

    pub fn fails(&self) -> bool {
        self.0.as_ref().is_some_and(|folder| folder.join("flash-fail").exists())
    }

    /// Blocks while the disk hangs. For a thread that runs its own requests.
    pub fn wait(&self) {
        while self.holds_request() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}

impl Planted {
    /// Takes a new request, and returns the oldest unless the disk hangs.
    pub fn delay(&mut self, ask: Option<Ask>) -> Option<Ask> {
        let Some(switches) = &self.switches else { return ask };
        self.asks.extend(ask);
        if !switches.join("hang").exists() {
            return self.asks.pop_front();
        }
        if !self.asks.is_empty() {
            _ = std::fs::write(switches.join("hanging"), "");
        }
        None
    }

    /// Blocks while the disk hangs. For a thread that runs its own requests.
    pub fn wait(&self) {
        while self.switches.as_ref().is_some_and(|switches| switches.join("hang").exists()) {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }

    pub fn spoil(&self, result: Result<usize, Fault>) -> Result<usize, Fault> {
        if self.switches.as_ref().is_some_and(|switches| switches.join("fail").exists()) { Err(Fault::IO) } else { result }
    }
}
