//! Counts the losers that one core holds: their keys for the node's gauge, and their bytes for the bound.
//!
//! Lives here: these counts. Not here: the bounds (`store`).

use crate::cluster::Turn;
use crate::engine::Cursor;
use crate::limits;
use crate::time::Monotonic;

/// The losers that one core holds. Replicas, recovery and resolutions change them unseen, so their bytes are counted by a walk
/// when further losers come.
#[derive(Default)]
pub(super) struct Held {
    pub bytes: usize,
    /// `bytes` is trusted until then.
    known_until: Monotonic,
    /// The position of the walk under way.
    cursor: Option<Cursor>,
    /// This core's part of the node's gauge.
    reported_count: u64,
}

/// Reports the number of keys with losers, and continues a walk.
pub(super) fn tick(turn: &mut Turn<'_>) {
    let (splits, count) = (&mut turn.cluster.splits, turn.engine.losers_count());
    let held = &mut splits.held;
    if held.reported_count != count {
        splits.report.note_unresolved(std::mem::replace(&mut held.reported_count, count), count);
    }
    let Some(cursor) = held.cursor else { return };
    held.cursor = turn.engine.walk_losers(cursor, turn.now, WALKED_PER_TICK, &mut |entry| {
        held.bytes += limits::item_total_bytes(entry.key.len(), entry.item.value.len());
    });
    if held.cursor.is_none() {
        held.known_until = turn.at + KNOWN_MS;
    }
}

/// Whether `Held::bytes` can be trusted. If not, a walk counts them.
pub(super) fn are_bytes_known(turn: &mut Turn<'_>) -> bool {
    let held = &mut turn.cluster.splits.held;
    if turn.engine.losers_count() == 0 {
        (held.bytes, held.cursor, held.known_until) = (0, None, turn.at + KNOWN_MS);
    } else if turn.at >= held.known_until && held.cursor.is_none() {
        (held.bytes, held.cursor) = (0, Some(Cursor::default()));
    }
    turn.at < held.known_until
}

/// Time for which a count of the bytes is trusted, in milliseconds.
const KNOWN_MS: u64 = 2000;
/// Items that a walk looks at in one tick: about 400 us.
pub(super) const WALKED_PER_TICK: u32 = 4000;
