//! The terms on which this engine takes commands and copies, as its part of a ring must know them.
//!
//! Lives here: questions and one bound. Not here: the agreement between nodes (`peer::agreement`), making room (`eviction`).

use super::Engine;
use crate::call::Registry;
use crate::key::Key;

impl Engine {
    /// The commands and types that it serves.
    #[inline]
    pub(crate) fn registry(&self) -> &'static Registry {
        self.registry
    }

    /// Bounds the items that commands write from now on, in bytes. Copies from other nodes may be longer.
    pub(crate) fn limit_items(&mut self, item_bytes_max: u32) {
        self.options.item_bytes_max = item_bytes_max;
    }

    /// Whether a lack of memory for this key lasts, because eviction will not make room for it.
    pub(crate) fn refuses_for_good(&self, key: &Key<'_>) -> bool {
        self.options.eviction_disabled || self.is_kept(key.bytes)
    }
}
