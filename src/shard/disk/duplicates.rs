//! Items that a log has twice.
//!
//! A stop in the middle of cleaning leaves the oldest file beside copies of its items. Both have the version that memory has, so cleaning would
//! carry both along for ever, and each such stop would add more. A start notices them, and cleaning drops the older one.
//!
//! Lives here: their list. Not here: cleaning (`mod`), loading (`loader`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::command::Replica;
use crate::limits;
use crate::version::Version;

/// How many records too many an item has, by the hash of its whole key and its version.
#[derive(Default)]
pub(super) struct Duplicates(HashMap<(u64, Version), u32, ahash::RandomState>);

impl Duplicates {
    /// Beyond the limit, a later start finds the item again.
    pub fn add(&mut self, replica: &Replica<'_>) {
        if self.0.len() < limits::LOAD_DUPLICATES_MAX {
            *self.0.entry((replica.key.whole_hash(), replica.version)).or_default() += 1;
        }
    }

    /// Whether the same item follows in the log. Then this record counts as dropped.
    #[inline]
    pub fn take(&mut self, replica: &Replica<'_>) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let Entry::Occupied(mut count) = self.0.entry((replica.key.whole_hash(), replica.version)) else { return false };
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
            self.0.shrink_to(2 * self.0.len());
        }
        true
    }
}
