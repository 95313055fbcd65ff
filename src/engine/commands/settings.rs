//! Exposes the engine's settings that the nodes of a ring must agree on.
//!
//! Lives here: the command registry and the item size limit. Not here: the agreement between nodes (`peer::agreement`).

use crate::call::Registry;
use crate::engine::Engine;

impl Engine {
    /// The commands and types that this engine serves.
    #[inline]
    pub(crate) fn registry(&self) -> &'static Registry {
        self.registry
    }

    /// Limits the size of items that commands write from now on, in bytes. Replicas from other nodes may be longer.
    pub(crate) fn limit_items(&mut self, item_bytes_max: u32) {
        self.options.item_bytes_max = item_bytes_max;
    }

    /// Limits one collection to this part of the memory; `None` for an eighth.
    pub(crate) fn limit_collections(&mut self, percent: Option<u8>) {
        self.collection_percent = percent;
    }
}
