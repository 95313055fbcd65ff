//! Asks the processor's cache for a record.
//!
//! Lives here: which lines are fetched. Not here: when (`Engine::prepare`, `direct`).

use super::Location;
use crate::arena;
use crate::engine::store::item::UNIT_BYTES;

/// Prefetches the first cache lines of a record: three for header, key and a value of 100 bytes. Reading the length first would
/// pay only from values of about 400 bytes on. The target is L2: the 48 lines of 16 keys exceed the misses that L1 can have in
/// flight (24 on Zen 4), and then the prefetch itself stalls. At 10 million items, a batch of 16 takes 89 ns a key with L2, and
/// 114 ns with L1.
#[inline]
pub(in crate::engine) fn prefetch_record(base: *const u8, location: Location) {
    let address = base.wrapping_add(location.0 as usize * UNIT_BYTES);
    AHEAD_BYTES.into_iter().for_each(|bytes| arena::prefetch_far(address.wrapping_add(bytes)));
}

/// Offsets in a record whose cache lines are prefetched. The last is mostly in the same line as the one before it, and then costs
/// little. Otherwise the command would wait for it (records start anywhere in a line: 5 ns a get on average).
const AHEAD_BYTES: [usize; 4] = [0, 64, 128, 140];
