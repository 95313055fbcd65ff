//! How often scripts have called each command, for `INFO commandstats`.
//!
//! ```text
//!   redis.call --> Calls, of one script --at its end--> Tally: a row of counters for each core
//! ```
//!
//! A script that its host ends runs again, so only the calls of its last run are added.
//!
//! Lives here: these counts. Not here: the commands of clients (`observe::commands`).

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use crate::call::definition::Count;

/// The calls of all scripts of a node. Cores write to different rows, so they share no cache line.
pub(crate) struct Tally {
    rows: [OnceLock<Box<[Counters]>>; ROWS],
    /// Calls of scripts on several cores that have needed no copies.
    pub in_place_count: AtomicU64,
    /// Scripts that their client's core has run on all engines.
    pub on_all_cores_count: AtomicU64,
}

/// The calls of one script, by the number of the command.
#[derive(Default)]
pub(crate) struct Calls {
    few: ArrayVec<(u16, Count), CALLS_FEW>,
    more: Vec<(u16, Count)>,
}

#[derive(Default)]
struct Counters {
    calls: AtomicU64,
    failed: AtomicU64,
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            rows: [const { OnceLock::new() }; ROWS],
            in_place_count: AtomicU64::new(0),
            on_all_cores_count: AtomicU64::new(0),
        }
    }
}

impl Tally {
    /// Adds the calls of a script that ran on this core, or on another thread. The registry has `commands_count` rows.
    #[inline]
    pub fn add(&self, calls: &Calls, core: Option<u16>, commands_count: usize) {
        let row = &self.rows[core.map_or(0, |core| usize::from(core) + 1) % ROWS];
        let row = row.get_or_init(|| (0..commands_count).map(|_| Counters::default()).collect());
        for (number, count) in calls.few.iter().chain(&calls.more) {
            let Some(counters) = row.get(usize::from(*number)) else { continue };
            counters.calls.fetch_add(count.calls, Relaxed);
            if count.failed > 0 {
                counters.failed.fetch_add(count.failed, Relaxed);
            }
        }
    }

    /// The commands that were called, by their numbers. A number may come several times.
    pub fn list(&self) -> impl Iterator<Item = (usize, Count)> {
        let count = |own: &Counters| Count { calls: own.calls.load(Relaxed), failed: own.failed.load(Relaxed), rejected: 0 };
        let rows = self.rows.iter().filter_map(OnceLock::get);
        rows.flat_map(move |row| row.iter().map(count).enumerate()).filter(|(_, count)| count.calls > 0)
    }

    pub fn clear(&self) {
        self.in_place_count.store(0, Relaxed);
        self.on_all_cores_count.store(0, Relaxed);
        for counters in self.rows.iter().filter_map(OnceLock::get).flatten() {
            counters.calls.store(0, Relaxed);
            counters.failed.store(0, Relaxed);
        }
    }
}

impl Calls {
    #[inline]
    pub fn count(&mut self, number: u16, has_failed: bool) {
        let failed = u64::from(has_failed);
        if let Some((_, count)) = self.few.iter_mut().chain(&mut self.more).find(|(own, _)| *own == number) {
            count.calls += 1;
            count.failed += failed;
        } else if let Err(full) = self.few.try_push((number, Count { calls: 1, failed, rejected: 0 })) {
            self.more.push(full.element());
        }
    }
}

/// Further cores share rows.
const ROWS: usize = 64;
/// As many different commands take no allocation.
const CALLS_FEW: usize = 16;
