//! Lets other cores search a shard's index. They read copies of its lines, because the writer may be changing them.
//!
//! Lives here: that search. Not here: how its result is validated (`direct`), the writer's own searches (`index`).

use super::line::{Ghost, Slot, ghost_of, link_of, matches, wanted};
use super::{CHAIN_LINES_MAX, line_of};
use crate::arena::LinesView;

/// The lines and overflow lines of an index.
pub(in crate::engine) struct IndexView {
    pub(super) lines: LinesView,
    pub(super) overflow: LinesView,
}

impl IndexView {
    /// Finds the first live slot with the tag of a hash, in an index of `count` lines. The outer `None` means that the copies
    /// form no valid chain.
    #[inline(always)]
    pub fn first_match(&self, hash: u64, count: usize) -> Option<Option<Slot>> {
        let (number, depth) = line_of(hash, count, count.checked_ilog2()?);
        let (wanted, mut line) = (wanted(hash, depth), self.lines.copy(number as usize)?);
        for _ in 0..CHAIN_LINES_MAX + 1 {
            if let Some(&word) = line.0.get(matches(&line, wanted).trailing_zeros() as usize) {
                return Some(Some(Slot(word)));
            }
            let Some(next) = link_of(&line) else { return Some(None) };
            line = self.overflow.copy(!next as usize)?;
        }
        None
    }

    /// The ghost of a hash. The outer `None` is as for `first_match`.
    #[inline]
    pub fn ghost(&self, hash: u64, count: usize) -> Option<Option<Ghost>> {
        let (number, depth) = line_of(hash, count, count.checked_ilog2()?);
        Some(ghost_of(&self.lines.copy(number as usize)?, hash, depth))
    }

    /// Prefetches the first line of a hash.
    #[inline]
    pub fn prefetch(&self, hash: u64, count: usize) {
        self.lines.prefetch(line_of(hash, count, count.max(1).ilog2()).0 as usize);
    }
}
