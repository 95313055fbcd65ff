//! Memory that collections have freed, and that the allocator still holds.
//!
//! ```text
//!   resident - budgeted = waste   --grown--> free pages go back to the system (malloc_trim)
//!                                 --stays--> it is charged, and items make room for it
//! ```
//!
//! Hashes, lists and their relatives lie in the heap, and strings in the arena. When collections shrink, the arena gives their share to
//! strings, while the heap keeps every page that has one live block, and by itself the free pages between them too.
//!
//! Lives here: measuring and trimming. Not here: the count between two looks (`arena::heap_gaps`), who is evicted (`engine`).
//! Unsafe lives here: a foreign call without pointers.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::arena::{Arena, Purpose, system_page_bytes};
use crate::limits;
use crate::node::options::Config;

/// The watch over the heap of a process that belongs to its node.
pub(in crate::node) struct Heap {
    arena: Arc<Arena>,
    /// Anonymous memory beside the arena that is no waste, in bytes.
    allowed_bytes: usize,
    /// Most bytes that were charged at any look. The exact peak of short-lived buffers would cost a small node a quarter of its items.
    peak_bytes: usize,
    /// Least memory beside the arena since the last trim, in bytes.
    trimmed_bytes: usize,
    pub look_at: Instant,
    /// No trim before then: it locks the heap of each core for a moment.
    trim_at: Instant,
    /// The same after an alarm, when each moment makes more memory resident.
    hurried_trim_at: Instant,
}

/// Declares that the process has no other use of memory than a node with these options.
pub(super) fn claim(config: &Config) {
    let ordered = &config.ordered;
    let ordered_bytes = if ordered.keys.is_on() {
        limits::ORDERED_PEAK_FACTOR * ordered.memory_bytes + limits::ORDERED_BESIDE_BYTES
    } else {
        0
    };
    _ = ALLOWED_BYTES.set(usize::from(config.options.cores) * limits::CORE_BYTES + ordered_bytes);
}

/// Whether the process belongs to its node, and not to an embedding program.
pub(in crate::node) fn is_claimed() -> bool {
    ALLOWED_BYTES.get().is_some()
}

impl Heap {
    /// `None` in the process of another program, whose memory says nothing about the node, and without `/proc`.
    pub fn new(arena: &Arc<Arena>) -> Option<Self> {
        // With `--lock_memory` stacks and buffers are resident from the start.
        let (allowed_bytes, trimmed_bytes) = (*ALLOWED_BYTES.get()?, beside_bytes(arena)?);
        let (allowed_bytes, now) = (allowed_bytes.max(trimmed_bytes), Instant::now());
        let arena = arena.clone();
        Some(Self { arena, allowed_bytes, peak_bytes: 0, trimmed_bytes, look_at: now, trim_at: now, hurried_trim_at: now })
    }

    /// Trims and charges. It costs a few loads unless collections have shrunk.
    pub fn look(&mut self) {
        let live_bytes = self.arena.charged_bytes().saturating_sub(self.arena.charged_for(Purpose::HeapGaps));
        self.peak_bytes = self.peak_bytes.max(live_bytes);
        let freed_bytes = (self.peak_bytes - live_bytes).max(self.arena.items_freed_bytes());
        // The copies of long requests are no waste.
        let allowed_bytes = self.allowed_bytes + self.arena.reserved_bytes();
        let waste_bytes = if freed_bytes < STEP_BYTES { 0 } else { self.trim().saturating_sub(allowed_bytes) };
        let wanted = waste_bytes.min(freed_bytes).min(self.arena.limit_bytes() / 2) / STEP_BYTES * STEP_BYTES;
        self.arena.note_heap_gaps(wanted, self.trim_bytes_min());
        self.look_at = Instant::now() + LOOK_PERIOD;
    }

    /// Brings the next look forward to the moment from which it may trim, after an alarm of the arena.
    pub fn hurry(&mut self) {
        self.trim_at = self.hurried_trim_at;
        self.look_at = self.look_at.min(self.trim_at);
    }

    /// The growth of the waste that is worth a trim.
    fn trim_bytes_min(&self) -> usize {
        (self.arena.limit_bytes() / TRIM_PART).max(2 * STEP_BYTES)
    }

    /// Hands free pages back if that promises enough. Returns the memory beside the arena.
    fn trim(&mut self) -> usize {
        let measure = || beside_bytes(&self.arena).unwrap_or(0);
        let (bytes, started) = (measure(), Instant::now());
        self.trimmed_bytes = self.trimmed_bytes.min(bytes);
        if bytes < self.trimmed_bytes + self.trim_bytes_min() || started < self.trim_at {
            return bytes;
        }
        // musl has no such call: its allocator gives free pages back by itself.
        #[cfg(target_env = "gnu")]
        // SAFETY: no pointers; the allocator locks what it changes.
        unsafe {
            libc::malloc_trim(0)
        };
        self.trimmed_bytes = measure();
        let after = |factor: u32| started + (started.elapsed() * factor).min(TRIM_PAUSE_MAX);
        (self.trim_at, self.hurried_trim_at) = (after(TRIM_PAUSE_FACTOR), after(HURRIED_PAUSE_FACTOR));
        self.trimmed_bytes
    }
}

/// Resident anonymous memory that the arena does not account for, in bytes. The charge for gaps stands for no memory of its own.
fn beside_bytes(arena: &Arena) -> Option<usize> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = statm.split(' ').skip(1).map_while(|figure| figure.parse::<usize>().ok());
    // proc_pid_statm(5): all resident pages, then those of files.
    let anonymous_bytes = pages.next()?.checked_sub(pages.next()?)? * system_page_bytes();
    Some((anonymous_bytes + arena.charged_for(Purpose::HeapGaps)).saturating_sub(arena.resident_bytes()))
}

/// See [`Heap::allowed_bytes`]; set once the process is the node's.
static ALLOWED_BYTES: OnceLock<usize> = OnceLock::new();

const LOOK_PERIOD: Duration = Duration::from_millis(250);
/// Waste is charged in such steps, in bytes.
const STEP_BYTES: usize = 1 << 20;
/// A trim waits until the waste has grown by one part in so many of the memory.
const TRIM_PART: usize = 256;
/// From one trim to the next there is so many times its duration, within a bound.
const TRIM_PAUSE_FACTOR: u32 = 10;
const HURRIED_PAUSE_FACTOR: u32 = 2;
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(2);
