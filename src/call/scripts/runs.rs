//! Scripts that take long, and their end.
//!
//! ```text
//!   0 ....... 10 ms ............ busy-reply-threshold ............ --script_seconds
//!             listed: can be killed    its core is busy: others answer BUSY     it ends
//! ```
//!
//! A quick script touches nothing of this, and while no core is busy `is_busy` is one load.
//!
//! Lives here: the limits, the list, the counts. Not here: how a script is interrupted (`script`).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::Sha;

/// The long scripts of a node.
pub(crate) struct Runs {
    /// Milliseconds that never go back. Without a clock no script is ever late.
    pub clock: OnceLock<fn() -> u64>,
    /// CPU time of the calling thread, in milliseconds. It costs a system call.
    pub cpu_clock: OnceLock<fn() -> u64>,
    /// `--script_seconds`, in milliseconds; 0 for no limit.
    pub limit_ms: AtomicU64,
    /// `busy-reply-threshold`; 0 for never.
    busy_ms: AtomicU64,
    /// `--script_memory`: for the interpreter of each thread.
    pub memory_bytes: AtomicUsize,
    /// Bytes that all interpreters hold between scripts, about.
    held_bytes: AtomicUsize,
    /// Scripts that have ended by each [`Ending`].
    ended: [AtomicU64; Ending::ALL.len()],
    listed: Mutex<Vec<Arc<Run>>>,
    listed_count: AtomicU32,
    busy_count: AtomicU32,
}

/// One script that takes long.
#[derive(Default)]
pub(crate) struct Run {
    /// The cores that it holds up. It runs on the thread of the first.
    cores: Vec<u16>,
    is_busy: AtomicBool,
    has_written: AtomicBool,
    /// By `SCRIPT KILL`, which holds only while the script has not written.
    is_killed: AtomicBool,
    /// By an operator.
    is_stopped: AtomicBool,
}

/// Why a script is ended from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Killed,
    OutOfTime,
    OutOfMemory,
}

impl Ending {
    pub const ALL: [Self; 3] = [Self::Killed, Self::OutOfTime, Self::OutOfMemory];

    pub fn name(self) -> &'static str {
        ["killed", "out_of_time", "out_of_memory"][self as usize]
    }
}

impl Default for Runs {
    fn default() -> Self {
        let (clock, cpu_clock, held_bytes, ended, listed, listed_count, busy_count) = Default::default();
        Self {
            clock,
            cpu_clock,
            limit_ms: 60_000.into(),
            busy_ms: 5000.into(),
            memory_bytes: (64 << 20).into(),
            held_bytes,
            ended,
            listed,
            listed_count,
            busy_count,
        }
    }
}

impl Runs {
    /// Whether a script has held this core beyond `busy-reply-threshold`.
    #[inline]
    pub fn is_busy(&self, core: u16) -> bool {
        self.has_busy() && self.is_among_busy(core)
    }

    #[cold]
    fn is_among_busy(&self, core: u16) -> bool {
        self.listed().iter().any(|run| run.cores.contains(&core) && run.is_busy.load(Relaxed))
    }

    #[inline]
    pub fn has_busy(&self) -> bool {
        self.busy_count.load(Relaxed) > 0
    }

    /// Whether a script has run for long enough to be listed.
    #[inline]
    pub fn has_long(&self) -> bool {
        self.listed_count.load(Relaxed) > 0
    }

    /// Visits each core whose thread runs a listed script. No such script ends meanwhile, so that thread stays out of its event loop.
    pub fn each_occupied(&self, visit: impl FnMut(u16)) {
        self.listed().iter().filter_map(|run| run.cores.first().copied()).for_each(visit);
    }

    /// `SCRIPT KILL`: ends the scripts that have not written.
    ///
    /// # Errors
    /// There are none.
    pub fn kill(&self) -> Result<(), &'static str> {
        let listed = self.listed();
        let killable = listed.iter().filter(|run| !run.has_written.load(Relaxed));
        match killable.inspect(|run| run.is_killed.store(true, Relaxed)).count() {
            0 if listed.is_empty() => Err("NOTBUSY No scripts in execution right now."),
            0 => Err(UNKILLABLE),
            _ => Ok(()),
        }
    }

    /// Ends all long scripts, whatever they have written. Returns how many.
    pub fn stop_all(&self) -> usize {
        self.listed().iter().inspect(|run| run.is_stopped.store(true, Relaxed)).count()
    }

    pub fn set_busy_ms(&self, busy_ms: u64) {
        self.busy_ms.store(busy_ms, Relaxed);
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    /// An interpreter has held so many bytes, and holds so many now.
    pub fn note_held(&self, before_bytes: usize, bytes: usize) {
        self.held_bytes.fetch_add(bytes.wrapping_sub(before_bytes), Relaxed);
    }

    pub fn now_ms(&self) -> u64 {
        self.clock.get().map_or(0, |clock| clock())
    }

    pub fn cpu_ms(&self) -> u64 {
        self.cpu_clock.get().map_or(0, |clock| clock())
    }

    /// Looks at a script that has run for so long. It is listed in `run` until `leave`.
    pub fn look(
        &self,
        run: &mut Option<Arc<Run>>,
        cores: impl FnOnce() -> Vec<u16>,
        has_written: bool,
        elapsed_ms: u64,
    ) -> Option<Ending> {
        if elapsed_ms < LISTED_FROM_MS {
            return None;
        }
        let is_new = run.is_none();
        let run =
            run.get_or_insert_with(|| Arc::new(Run { cores: cores(), has_written: has_written.into(), ..Run::default() }));
        let is_past = |limit_ms: &AtomicU64| (1..=elapsed_ms).contains(&limit_ms.load(Relaxed));
        if is_past(&self.busy_ms) && !run.is_busy.swap(true, Relaxed) {
            self.busy_count.fetch_add(1, Relaxed);
        }
        if is_new {
            self.listed().push(run.clone());
            self.listed_count.fetch_add(1, Relaxed);
        }
        if run.is_stopped.load(Relaxed) || run.is_killed.load(Relaxed) {
            return Some(Ending::Killed);
        }
        is_past(&self.limit_ms).then_some(Ending::OutOfTime)
    }

    /// A listed script is about to write for the first time. False if `SCRIPT KILL` came first.
    pub fn begin_writing(&self, run: &Run) -> bool {
        let _listed = self.listed();
        let may_write = !run.is_killed.load(Relaxed);
        run.has_written.store(may_write, Relaxed);
        may_write
    }

    /// A listed script is over.
    pub fn leave(&self, run: &Arc<Run>) {
        self.listed().retain(|other| !Arc::ptr_eq(other, run));
        self.listed_count.fetch_sub(1, Relaxed);
        self.busy_count.fetch_sub(run.is_busy.load(Relaxed).into(), Relaxed);
    }

    /// Counts and logs a script that was ended. A client can repeat that at will, so only every power of two is a warning.
    pub fn note_ended(&self, ending: Ending, sha: &Sha, has_written: bool) {
        let count = self.ended[ending as usize].fetch_add(1, Relaxed) + 1;
        let level = if count <= 16 || count.is_power_of_two() { log::Level::Warn } else { log::Level::Debug };
        let writes = if has_written { "its writes so far stay" } else { "it has written nothing" };
        log::log!(level, "the script {} was ended ({}); {writes}", sha.escape_ascii(), ending.name());
    }

    pub fn ended_count(&self, ending: Ending) -> u64 {
        self.ended[ending as usize].load(Relaxed)
    }

    fn listed(&self) -> MutexGuard<'_, Vec<Arc<Run>>> {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A script that is quicker is not worth a lock, in milliseconds.
const LISTED_FROM_MS: u64 = 10;

const UNKILLABLE: &str =
    "UNKILLABLE The script has written already; it ends after --script_seconds, or by the admin action kill_scripts.";
