//! Bounds the time for which a core stands still in a blocking read or write of the flash tier.
//!
//! ```text
//!   core --request--> thread --result in time--> core
//!                        '--too late--> the device is stalled, and takes no such request until `poll_late` has had the result
//! ```
//!
//! A system call on a hung disk cannot be interrupted, so a thread makes it. In a ring the core must be back before the other
//! nodes take its silence for a failure.
//!
//! Lives here: that thread and the timeout. Not here: the callers that block (`engine::flash`), the other requests (`workers`).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::channel;
use crate::engine::flash::{Ask, Device, Errno, Finished};
use crate::limits;
use crate::routing::ShardId;
use crate::runtime::os::flash_files::FlashFiles;
use crate::runtime::os::sys;

/// The flash files, as the engine of one core uses them.
pub(super) struct TimedFiles {
    files: Arc<FlashFiles>,
    core: ShardId,
    /// The time that slow requests may still take in this turn, in milliseconds; `UNTIMED` before the first turn.
    left_ms: AtomicU64,
    is_stalled: AtomicBool,
    /// Started by the first timed request; `None` if that has failed. It ends when this is dropped.
    thread: OnceLock<Option<Thread>>,
}

struct Thread {
    asks: Sender<Ask>,
    finished: Receiver<Finished>,
}

impl TimedFiles {
    pub fn new(files: Arc<FlashFiles>, core: ShardId) -> Self {
        Self { files, core, left_ms: AtomicU64::new(UNTIMED), is_stalled: AtomicBool::new(false), thread: OnceLock::new() }
    }

    /// Renews the time for one turn. `is_watched`: other nodes expect the core's answers.
    pub fn begin_turn(&self, is_watched: bool) {
        self.left_ms.store(if is_watched { limits::PEER_SILENCE_MS_MAX / 2 } else { limits::STARVED_MS_MAX }, Relaxed);
    }

    fn start(&self) -> Option<Thread> {
        let ((asks, queue), (results, finished), files) = (unbounded::<Ask>(), unbounded(), self.files.clone());
        let serve = move || {
            sys::unpin_thread();
            channel::messages(queue).for_each(|ask| _ = results.send(files.finish(ask)));
        };
        std::thread::Builder::new().name(format!("pbcache-flash-{}", self.core.0)).spawn(serve).ok()?;
        Some(Thread { asks, finished })
    }
}

impl Device for TimedFiles {
    fn run(&self, ask: &mut Ask) -> Result<usize, Errno> {
        self.files.run(ask)
    }

    fn run_in_time(&self, ask: Ask) -> Option<Finished> {
        let left_ms = self.left_ms.load(Relaxed);
        let Some(thread) = (left_ms != UNTIMED).then(|| self.thread.get_or_init(|| self.start()).as_ref()).flatten() else {
            return Some(self.files.finish(ask));
        };
        let start = Instant::now();
        _ = thread.asks.send(ask);
        let finished = channel::receive_within(&thread.finished, Duration::from_millis(left_ms + USUAL_MS)).ok();
        let slow_ms = (start.elapsed().as_millis() as u64).saturating_sub(USUAL_MS);
        self.left_ms.store(left_ms.saturating_sub(slow_ms), Relaxed);
        self.is_stalled.store(finished.is_none(), Relaxed);
        finished
    }

    fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    fn poll_late(&self) -> Option<Finished> {
        let finished = self.thread.get()?.as_ref()?.finished.try_recv().ok()?;
        self.is_stalled.store(false, Relaxed);
        Some(finished)
    }
}

/// A start waits for the disk as long as it takes.
const UNTIMED: u64 = u64::MAX;
/// Each request may take this many milliseconds without counting as slow, so that a long script does not fail on a sound disk.
const USUAL_MS: u64 = 10;
