//! Decides when a `Busy` request has waited so long that it gets an error.
//!
//! ```text
//!   0 s                     4 s                      4.5 s                       5 s
//!   the request is Busy     the usual error;         the error of a wait         its sender gives up
//!                           flash counts as hung     for flash and its repair
//! ```
//!
//! Lives here: these timeouts. Not here: the errors (`engine`), the retries (`flash::resume`, `handoff`).

use crate::cluster::state::operations::Operation;
use crate::engine::Engine;
use crate::engine::flash::HUNG_MS;
use crate::limits::STARVED_MS_MAX;
use crate::time::Monotonic;

/// Whether a request has had its time.
pub(super) fn has_timed_out(op: &Operation, engine: &Engine, at: Monotonic) -> bool {
    at >= op.started_at + BUSY_MS_MAX && (at >= op.started_at + FLASH_MS_MAX || !engine.is_flash_slow())
}

/// Whether another node's write has had its time at the log. It is rejected at its deadline, and returns as a new request, so only
/// the log knows how long it has waited.
pub(super) fn has_outwaited_log(op: &Operation, engine: &Engine, at: Monotonic) -> bool {
    op.deadline != Monotonic::NEVER && is_log_hung(engine, at)
}

/// Whether the log has taken no write for as long as a request may wait.
pub(in crate::cluster) fn is_log_hung(engine: &Engine, at: Monotonic) -> bool {
    engine.disk_behind_since().is_some_and(|since| at >= since + BUSY_MS_MAX)
}

/// Longest wait of a `Busy` request, in milliseconds: it gets its error before its sender gives up.
const BUSY_MS_MAX: u64 = STARVED_MS_MAX * 4 / 5;
/// The same while flash is slow. The tier gives a read up first, and then another owner can still supply the value.
const FLASH_MS_MAX: u64 = (HUNG_MS + STARVED_MS_MAX) / 2;
