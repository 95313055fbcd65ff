//! Internals for the project's own tests and benches. Only the feature `planted_faults` has this module, and any release may change it.
//!
//! Lives here: the steps of a turn that only the I/O backends call otherwise, and private parsers for the fuzzer. Not here: any logic.

pub use crate::engine::direct::DirectMistake;
pub use crate::engine::flash::simulated as flash;
#[cfg(feature = "program")]
pub use crate::node::tools::transfer::listing::{RdbKey, RdbListing, RdbReading, list_rdb};
use crate::runtime::core::Core;
pub use crate::runtime::tls::records::pair::Pair as TlsPair;

/// Shows a core's finished writes to the other cores' direct reads.
pub fn publish_shard(core: &mut Core) {
    core.publish_shard();
}

/// Whether a core's clients have requests that wait for its next turn.
pub fn has_staged(core: &Core) -> bool {
    core.has_staged()
}

/// Runs `work` while the core offers its engine, as it does in a system call.
pub fn offering<R>(core: &mut Core, work: impl FnOnce() -> R) -> R {
    core.offering(work)
}

/// Gives the engine its time for background work. Returns whether more remains.
pub fn upkeep(core: &mut Core) -> bool {
    core.upkeep()
}

/// Announces that the core goes to sleep.
pub fn prepare_to_wait(core: &Core) {
    core.context.mesh.prepare_to_wait();
}

/// The slot of a key, and its routing hash under `--placement slots`.
pub fn slot_and_hash(key: &[u8]) -> (u16, u64) {
    use crate::key::{plain_hash, routing_part, slots};
    (slots::slot_of(key), slots::with_slot(plain_hash(key), routing_part(key)))
}

/// Lets this process place keys by their slots, as `--placement slots` does. Must precede the first hash of a key.
pub fn place_by_slots() {
    assert!(crate::key::slots::Placement::Slots.choose(), "a node with another placement has started");
}
