//! The size of the pages at the growing end of a mapping.
//!
//! ```text
//!   | huge page | huge page | used ....... |      the last 2 MiB get small pages if the arena will be full before they are
//! ```
//!
//! A huge page is resident from its first byte on. Segments, index and overflow lines each end in one, which together would waste 3 % of
//! a node of 100 MiB.
//!
//! Lives here: the forecast, and the advice that follows from it. Not here: the mappings (`pool`, `lines`).

use std::ptr::NonNull;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Arena;
use super::system::{self, HUGE_PAGE_BYTES};

/// The end of the used part of a mapping that prefers huge pages.
#[derive(Default)]
pub(super) struct Tail {
    /// Offset of the end of the last huge page that was decided about.
    decided: AtomicUsize,
}

impl Tail {
    /// Notes that the first `bytes` of a mapping are in use: counted by the arena, but the last of them not yet written.
    pub fn advance(&self, start: NonNull<u8>, mapping_bytes: usize, bytes: usize, arena: &Arena) {
        let end = (start.addr().get() + bytes).next_multiple_of(HUGE_PAGE_BYTES) - start.addr().get();
        if end > mapping_bytes.min(FORECAST_BYTES_MAX + HUGE_PAGE_BYTES)
            || self.decided.fetch_max(end, Ordering::Relaxed) >= end
        {
            return;
        }
        let advise = |pages_back: usize, huge: bool| {
            if let Some(offset) = end.checked_sub(pages_back * HUGE_PAGE_BYTES) {
                system::prefer_huge_pages(start.map_addr(|address| address.saturating_add(offset)), HUGE_PAGE_BYTES, huge);
            }
        };
        // The page before is full now, whatever the forecast was. The kernel joins its small pages in the background.
        advise(2, true);
        // The forecast: this mapping keeps its share of the arena.
        let final_bytes = bytes.saturating_mul(arena.limit_bytes()) / arena.used_bytes().max(1);
        if final_bytes < end && end <= FORECAST_BYTES_MAX {
            advise(1, false);
        }
    }
}

/// Beyond this many bytes, all pages are huge: the last one wastes less than 1 % on average, and wrong forecasts would cost speed.
const FORECAST_BYTES_MAX: usize = 128 << 20;
