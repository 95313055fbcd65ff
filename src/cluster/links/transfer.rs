//! The time that a long value gets for its way over a link.
//!
//! ```text
//!   sender:    EXECUTE | value ......................... |      the link may be silent for so much longer
//!   receiver:  clock heard |--- transfer ---|--- life ---|      and after a loss, the sender waits for so much longer
//! ```
//!
//! Lives here: that time. Not here: its bits in a frame (`peer::frame`), the timeouts that it extends (`links`, `coordinator::forward`).

use crate::command::Value;
use crate::limits;
use crate::peer::frame::{TRANSFER_MS_MAX, TRANSFER_UNIT_MS};

/// The milliseconds that a request with this value may take longer than a short one.
#[inline]
pub(in crate::cluster) fn transfer_ms(value: Value<'_>) -> u64 {
    match value {
        Value::Dropped { .. } => 0,
        value => ((value.len() / UNIT_BYTES) as u64 * TRANSFER_UNIT_MS).min(TRANSFER_MS_MAX),
    }
}

/// The bytes for each `TRANSFER_UNIT_MS`: 8 MB a second, which leaves most of even a slow network to other links.
const UNIT_BYTES: usize = 4 << 20;

// A request outlives a node that fails during its transfer.
const _: () = assert!(TRANSFER_MS_MAX + limits::PEER_SILENCE_MS_MAX + limits::PEER_LEASE_MS < limits::PEER_OPERATION_MS_MAX);
