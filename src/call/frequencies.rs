//! Estimates how often the hottest keys are used, for `OBJECT FREQ`. Eviction counts only up to three uses.
//!
//! ```text
//!   a cell:  | bits of the key's hash 32 | minute 8 | uses 24 |
//! ```
//!
//! All cores add the samples of their commands, because a core also serves the keys of others. A sample of another key takes uses
//! away until the cell is free, so the key with most of the samples holds it. Uses halve each minute. A race loses one sample.
//!
//! Lives here: this table. Not here: which commands are samples (`runtime::context`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::time::Timestamp;

/// The table of one node.
#[derive(Debug)]
pub(crate) struct Frequencies {
    cells: Box<[AtomicU64]>,
}

/// A cell at the present minute.
struct Cell {
    tag: u32,
    uses: u32,
}

impl Default for Frequencies {
    fn default() -> Self {
        Self { cells: (0..CELLS_COUNT).map(|_| AtomicU64::new(0)).collect() }
    }
}

impl Frequencies {
    /// Counts a sample that stands for so many commands, by the hash of its whole key.
    pub fn note(&self, hash: u64, commands: u32, now: Timestamp) {
        let cell = match self.read(hash, now) {
            Cell { tag, uses } if tag == tag_of(hash) => Cell { tag, uses: uses.saturating_add(commands).min(USES_MAX) },
            Cell { tag, uses } if uses > commands => Cell { tag, uses: uses - commands },
            // Any key may be a sample once.
            _ => Cell { tag: tag_of(hash), uses: FIRST_USES },
        };
        let bits = u64::from(cell.tag) << 32 | u64::from(minute_of(now)) << 24 | u64::from(cell.uses);
        self.cells[hash as usize % CELLS_COUNT].store(bits, Relaxed);
    }

    /// The steps of Redis' counter that the key's uses are worth: with its default `lfu-log-factor`, n steps take 5 n² uses.
    pub fn steps(&self, hash: u64, now: Timestamp) -> u32 {
        let Cell { tag, uses } = self.read(hash, now);
        if tag == tag_of(hash) { (uses / 5).isqrt() } else { 0 }
    }

    fn read(&self, hash: u64, now: Timestamp) -> Cell {
        let bits = self.cells[hash as usize % CELLS_COUNT].load(Relaxed);
        // Another core's clock may be in the next minute already.
        let age_minutes = minute_of(now).wrapping_sub((bits >> 24) as u8).wrapping_add(1).saturating_sub(1);
        Cell { tag: (bits >> 32) as u32, uses: (bits as u32 & USES_MAX).checked_shr(age_minutes.into()).unwrap_or(0) }
    }
}

fn tag_of(hash: u64) -> u32 {
    (hash >> 32) as u32
}

fn minute_of(now: Timestamp) -> u8 {
    (now.unix_ms / 60_000) as u8
}

const CELLS_COUNT: usize = 4096;
const USES_MAX: u32 = (1 << 24) - 1;
const FIRST_USES: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_keeps_its_cell_and_fades_when_it_is_left_alone() {
        let (table, at) = (Frequencies::default(), |minute: u64| Timestamp { unix_ms: minute * 60_000 });
        let (hot, other) = (7 << 32 | 9, 8 << 32 | 9);
        (0..4).for_each(|_| table.note(hot, 1000, at(10)));
        assert_eq!([table.steps(hot, at(10)), table.steps(hot, at(9)), table.steps(other, at(10))], [24, 24, 0]);
        table.note(other, 1000, at(10));
        assert_eq!([table.steps(hot, at(10)), table.steps(hot, at(12)), table.steps(hot, at(60))], [20, 10, 0]);
        table.note(other, 1000, at(60));
        assert_eq!([table.steps(hot, at(60)), table.steps(other, at(60))], [0, 1]);
    }
}
