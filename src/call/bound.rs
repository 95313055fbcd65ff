//! The bound of one command's answer. A short request can name one long value thousands of times.
//!
//! ```text
//!   0 ........ 1 MiB ................................... the bound
//!   free       a read claims each MiB from one account   the answer is cut, and an error replaces it
//!              for all threads
//! ```
//!
//! A pop is never cut: its answer is the only copy of the elements, and no longer than they were.
//!
//! Lives here: which answer may grow, and the errors. Not here: writing (`answer`), answers that wait for a reader (`arena::deferred`).

use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::scripts::is_script;
use super::{Answer, Done, Fault, Spec, flag};

/// The room for the answer of one command. Whoever makes it calls `release`.
pub(crate) struct Bound<'s> {
    spec: &'s Spec,
    /// Length of the output before this answer: a transaction's earlier answers.
    start: usize,
    bytes_max: usize,
    /// This answer's part of `CLAIMED_BYTES`; `None` where the room is the thread's own.
    claimed_bytes: Option<usize>,
}

impl<'s> Bound<'s> {
    /// Room that the answers of all threads share. A write has its own, since it cannot be repeated.
    #[inline(always)]
    pub fn shared(spec: &'s Spec, start: usize, bytes_max: usize) -> Self {
        Self { spec, start, bytes_max, claimed_bytes: Some(0) }
    }

    /// Room that no other thread can take.
    #[inline(always)]
    pub fn own(spec: &'s Spec, bytes_max: usize) -> Self {
        Self { spec, start: 0, bytes_max, claimed_bytes: None }
    }

    /// The length up to which the output may grow now, if it may have `wanted` bytes.
    pub(super) fn extend(&mut self, wanted: usize) -> Option<usize> {
        let writes = self.spec.flags & flag::WRITE != 0;
        // A script's result has the bound of its memory.
        if is_script(self.spec) || self.spec.flags & flag::INTERNAL != 0 || (writes && takes_away(self.spec)) {
            return Some(usize::MAX);
        }
        let Some(claimed_bytes) = self.claimed_bytes.as_mut().filter(|_| !writes) else {
            return Some(self.bytes_max.saturating_add(self.start)).filter(|end| wanted <= *end);
        };
        let end = wanted.next_multiple_of(STEP_BYTES);
        claim_up_to(end, claimed_bytes, self.bytes_max).then_some(end)
    }

    #[inline(always)]
    pub(super) fn release(&mut self) {
        if let Some(bytes @ 1..) = self.claimed_bytes.take() {
            CLAIMED_BYTES.fetch_sub(bytes, Relaxed);
        }
    }
}

/// The room for the replies that one job of a ring collects from the coordinators of its keys. Dropping it frees the room.
#[derive(Default)]
pub(crate) struct Room {
    read_bytes: usize,
    written_bytes: usize,
    /// Its part of `CLAIMED_BYTES`.
    claimed_bytes: usize,
}

/// The effect of the commands that a reply answers.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Read,
    /// At least one of them writes.
    Write,
}

impl Room {
    /// Takes room for the next bytes of a reply. If there is none, it frees that of the reply's earlier bytes in the same step, or a
    /// reply on another core would be refused too. As for one answer, reads share `bytes_max` with all threads, and writes do not.
    pub fn take(&mut self, access: Access, bytes: Range<usize>, bytes_max: usize) -> bool {
        let wanted = *self.bytes(access) + bytes.len();
        let fits = match access {
            Access::Read if wanted <= STEP_BYTES.max(self.claimed_bytes) => true,
            Access::Read => claim_up_to(wanted.next_multiple_of(STEP_BYTES), &mut self.claimed_bytes, bytes_max),
            Access::Write => wanted <= bytes_max.saturating_mul(WRITES_FACTOR),
        };
        if fits {
            *self.bytes(access) = wanted;
        } else {
            self.give_back(access, bytes.start);
        }
        fits
    }

    /// Frees the room of a reply that was dropped.
    fn give_back(&mut self, access: Access, bytes: usize) {
        *self.bytes(access) = self.bytes(access).saturating_sub(bytes);
        let spare_bytes = self.claimed_bytes.saturating_sub(self.read_bytes.next_multiple_of(STEP_BYTES));
        self.claimed_bytes -= spare_bytes;
        CLAIMED_BYTES.fetch_sub(spare_bytes, Relaxed);
    }

    fn bytes(&mut self, access: Access) -> &mut usize {
        match access {
            Access::Read => &mut self.read_bytes,
            Access::Write => &mut self.written_bytes,
        }
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        // Most jobs claim nothing, and leave the account's cache line alone.
        if self.claimed_bytes > 0 {
            CLAIMED_BYTES.fetch_sub(self.claimed_bytes, Relaxed);
        }
    }
}

impl Access {
    /// The errors in place of so many answers that have no room.
    pub fn refusals(self, count: usize) -> String {
        let line = match self {
            Self::Read => READ_REFUSAL,
            Self::Write => WRITE_REFUSAL,
        };
        format!("-{line}\r\n").repeat(count)
    }
}

/// Raises a part of `CLAIMED_BYTES` to `end`, unless the sum would exceed `bytes_max`.
fn claim_up_to(end: usize, claimed_bytes: &mut usize, bytes_max: usize) -> bool {
    let more = end - *claimed_bytes;
    let fits = CLAIMED_BYTES.try_update(Relaxed, Relaxed, |all| Some(all + more).filter(|all| *all <= bytes_max)).is_ok();
    if fits {
        *claimed_bytes = end;
    }
    fits
}

fn takes_away(spec: &Spec) -> bool {
    spec.name.contains("pop") || spec.name == "hgetdel"
}

/// Replaces an answer that was cut, and begins at `start`. A write has taken place, so it does not fail: its events and copies go on.
#[cold]
pub(super) fn replace_cut(spec: &Spec, start: usize, answer: &mut Answer<'_>) -> Result<Done, Fault> {
    answer.output().truncate(start);
    // Its owner keeps the output for the next command.
    answer.output().shrink_to_fit();
    if spec.flags & flag::WRITE == 0 {
        return Err(TOO_LONG);
    }
    answer.error(WRITE_REFUSAL);
    Ok(Done::Answered)
}

/// Memory of the answers that all threads of the process are writing just now, in bytes.
static CLAIMED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// An answer may have so many bytes without a claim, and claims in such steps.
pub(super) const STEP_BYTES: usize = 1 << 20;
/// The refusal of a command that has changed nothing.
pub(super) const TOO_LONG: Fault = Fault::Line(READ_REFUSAL);
const READ_REFUSAL: &str = "OOM this answer is longer than the memory allows now; ask for less at a time";
const WRITE_REFUSAL: &str =
    "ERR the command was executed, but its answer is longer than the memory allows; ask for less at a time";
/// A job's writes may collect so many times the bound, which is twice the memory. Their replies may be the only copy of what they
/// have deleted, so the room exceeds what a key can hold.
const WRITES_FACTOR: usize = 4;
