//! Grows the index in advance while recovery loads items.
//!
//! An index that grows with its items splits a full line for every sixth item, and its chains are at their longest
//! meanwhile. So recovery estimates the number of items from the part that it has read, and splits lines while they are
//! nearly empty. No file states that number: a log may have a key many times. A wrong estimate must cost no item, so the
//! spare lines are freed before memory is short.
//!
//! Lives here: the estimate, and the end of presizing. Not here: splits and merges (`store::index`, `eviction::maintenance`).

use crate::engine::Engine;
use crate::engine::commands::redis::SLOT_BYTES;

/// Whether the index may have more lines than its items need.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Presizing {
    #[default]
    NotBegun,
    /// The index has lines for this many items.
    For(usize),
    Ended,
}

impl Engine {
    /// Grows the index ahead of the items, of which `read_bytes` of `total_bytes` are loaded.
    pub(crate) fn presize_index(&mut self, read_bytes: u64, total_bytes: u64) {
        self.end_presizing_for(0);
        let live = self.index.live;
        match self.journal.presizing {
            Presizing::NotBegun if live >= SAMPLE_ITEMS_MIN => {}
            Presizing::For(count) if live >= count => {}
            _ => return,
        }
        let by_files = (live as u128 * u128::from(total_bytes) / u128::from(read_bytes.max(1))) as usize;
        let item_bytes = (self.log.live_bytes / live + SLOT_BYTES).max(INDEX_PART * SLOT_BYTES);
        let by_memory = self.limit_share_bytes() / item_bytes;
        let count = by_files.min(by_memory).min(live * GROWTH_MAX);
        self.journal.presizing = Presizing::For(count);
        while self.index.capacity() < count && self.split_line() {}
    }

    /// Ends presizing if `more_bytes` further bytes would make memory short.
    #[inline]
    pub(super) fn end_presizing_for(&mut self, more_bytes: usize) {
        if self.arena.used_bytes() + more_bytes > self.arena.limit_bytes() / 4 * 3 {
            self.end_presizing();
        }
    }

    /// Ends presizing, and frees the spare lines.
    pub(crate) fn end_presizing(&mut self) {
        if let Presizing::For(_) = std::mem::replace(&mut self.journal.presizing, Presizing::Ended) {
            while self.index.has_spare_line() && self.merge_line() {}
            if self.crawl.is_under_way() {
                // Items have moved behind the crawl's cursor.
                self.begin_crawl(self.now, 0);
            }
        }
    }

    /// Whether the index must keep its spare lines.
    pub(in crate::engine) fn is_presized(&self) -> bool {
        matches!(self.journal.presizing, Presizing::For(_))
    }
}

/// Fewer items give a poor estimate, and load in a few milliseconds anyway.
const SAMPLE_ITEMS_MIN: usize = 16_384;
/// The greatest growth factor of one step. A log of few keys that are written often stops after one step.
const GROWTH_MAX: usize = 16;
/// The index lines take at most 1 / `INDEX_PART` of the memory.
const INDEX_PART: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Arena;
    use crate::command::{Replica, Typing, Value};
    use crate::engine::Options;
    use crate::key::Key;
    use crate::time::{Expiry, Timestamp};
    use crate::version::Version;

    const NOW: Timestamp = Timestamp { unix_ms: 1_800_000_000_000 };

    fn loading_engine() -> Engine {
        let options = Options { item_bytes_max: 8 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
        let mut engine = Engine::with_secret(options, Arena::new(16 << 20, 16 << 20, 1).unwrap(), [1, 2]);
        engine.begin_loading(NOW);
        engine
    }

    /// Restores new items like a recovery that always believes it has read 1 / `parts` of the files. With
    /// `None` it does not presize.
    fn restore(engine: &mut Engine, count: usize, value_bytes: usize, parts: Option<u64>) {
        let value = vec![b'v'; value_bytes];
        for _ in 0..count {
            let name = format!("k{}", engine.statistics.items_total);
            engine.restore_item(&Replica {
                key: Key::new(name.as_bytes()),
                value: Value::Bytes(&value),
                client_flags: 0,
                version: Version::first_at(NOW),
                cas_override: None,
                expiry: Expiry::NEVER,
                stale: false,
                token_sent: false,
                tombstone: false,
                typing: Typing::default(),
            });
            if engine.statistics.items_total.is_multiple_of(100) {
                parts.into_iter().for_each(|parts| engine.presize_index(1, parts));
                engine.tick(NOW, 64);
            }
        }
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn the_index_grows_ahead_of_the_items_and_ends_with_the_size_that_they_need() {
        let mut engine = loading_engine();
        restore(&mut engine, 17_000, 10, Some(5));
        let lines_count = engine.index.count;
        assert!((80_000..85_000).contains(&engine.index.capacity()), "{}", engine.index.capacity());
        restore(&mut engine, 43_000, 10, Some(5));
        assert_eq!(engine.index.count, lines_count);
        engine.end_presizing();
        assert_eq!((engine.index.live, engine.index.capacity()), (60_000, 60_000));
        engine.verify();
    }

    #[test]
    #[ignore = "slow"]
    fn a_wrong_estimate_costs_no_item() {
        let with_short_items = |parts| {
            let mut engine = loading_engine();
            restore(&mut engine, 17_000, 10, parts);
            engine
        };
        let (mut plain, mut count) = (with_short_items(None), 0);
        while plain.statistics.evicted == 0 {
            restore(&mut plain, 1, 2000, None);
            count += 1;
        }
        count -= count / 30;
        // The control: this many items fit only without the spare lines.
        let mut unwatched = with_short_items(Some(1000));
        restore(&mut unwatched, count, 2000, None);
        assert!(unwatched.statistics.evicted > 0);
        // A long value fills the memory in one step.
        for long_bytes in [0, 6 << 20] {
            let mut engine = with_short_items(Some(1000));
            restore(&mut engine, count - long_bytes / 2000, 2000, Some(1000));
            assert_eq!(engine.is_presized(), long_bytes > 0);
            restore(&mut engine, 1, long_bytes, None);
            assert_eq!((engine.index.live as u64, engine.statistics.evicted), (engine.statistics.items_total, 0));
            assert!(!engine.is_presized());
            engine.verify();
        }
    }
}
