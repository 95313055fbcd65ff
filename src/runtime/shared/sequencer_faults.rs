//! Injects faults into the ordering of Redis requests, so that a test can prove that the history checker catches them.
//!
//! A file with the fault's name in the folder `PBCACHE_DISK_SWITCHES` turns it on for the life of the process.
//!
//! Lives here: these switches. Not here: injected faults of the disk (`os::disk_faults`) and of a ring (`cluster::mistakes`).

use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::call::Random;

#[derive(Clone, Copy)]
pub(crate) enum OrderFault {
    /// Each core executes its requests as they arrive.
    Unordered,
    /// `EXEC` does not compare the watched keys.
    BlindWatch,
    /// The logs take no epochs, so each one ends independently of the others.
    NoEpochs,
    /// Commands about all keys reach the cores one by one.
    NoGlobalLock,
    /// Half of all attempts to borrow an engine fail, as on busy CPUs. No reply may change by that.
    FailingBorrows,
    /// Half of all piggybacked envelopes are lost, as with a connection that breaks. No reply may change by that either.
    LostEnvelopes,
    /// Half of all direct writes pause after their look at the sequencer, as when their thread loses its CPU. No reply may change.
    SlowWrites,
    /// The same for direct reads.
    SlowReads,
    /// Reads pass a batch that may follow a direct write.
    PassedWrites,
}

impl OrderFault {
    /// Whether this fault is injected. Always false in a build without `planted_faults`.
    #[inline(always)]
    pub fn is_planted(self) -> bool {
        static SWITCHES: LazyLock<[bool; 9]> = LazyLock::new(|| {
            let folder = std::env::var_os("PBCACHE_DISK_SWITCHES");
            [
                "unordered",
                "blind_watch",
                "no_epochs",
                "no_global_lock",
                "failing_borrows",
                "lost_envelopes",
                "slow_writes",
                "slow_reads",
                "passed_writes",
            ]
            .map(|name| folder.as_ref().is_some_and(|folder| Path::new(folder).join(name).exists()))
        });
        cfg!(feature = "planted_faults") && SWITCHES[self as usize]
    }

    /// Whether this fault is injected, and strikes now: it does at random, half of the time.
    #[inline(always)]
    pub fn strikes(self) -> bool {
        static DRAWS_COUNT: AtomicU64 = AtomicU64::new(0);
        self.is_planted() && Random(DRAWS_COUNT.fetch_add(1, Relaxed)).below(2) == 0
    }

    /// Pauses the thread if this fault strikes.
    #[inline(always)]
    pub fn delay(self) {
        if self.strikes() {
            std::thread::sleep(Duration::from_micros(500));
        }
    }
}
