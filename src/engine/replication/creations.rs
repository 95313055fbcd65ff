//! Remembers when lists and sorted sets were created, so that a late pop takes nothing from one that is newer than its request.
//!
//! Keys share the slots of a small table, so a key may appear newer than it is, but never older.
//!
//! Lives here: this table. Not here: the rejection of a pop (`cluster::txn::locks`).

use crate::call::Kind;
use crate::engine::Engine;
use crate::engine::store::write::Write;
use crate::key::Key;
use crate::time::Timestamp;

/// The last creation among the keys of each slot, in Unix milliseconds. Empty before the first, and on a standalone node.
#[derive(Debug, Default)]
pub(super) struct Creations(Vec<u64>);

impl Engine {
    /// Records the write of a key that was absent.
    #[inline(always)]
    pub(in crate::engine) fn note_creation(&mut self, write: &Write<'_>) {
        if self.options.replication.is_some() && [Kind::LIST, Kind::ZSET].contains(&write.typing.kind) {
            self.peers.creations.note(write.hash, self.now);
        }
    }

    /// Whether a list or sorted set may have been created after a time.
    pub(crate) fn may_be_created_after(&mut self, key: &Key<'_>, time: Timestamp, now: Timestamp) -> bool {
        self.peers.creations.0.get(slot_of(self.index.hash(key))).is_some_and(|&unix_ms| unix_ms > time.unix_ms)
            && self.header_of(key, now).is_some_and(|item| !item.tombstone && item.version.given_at() > time)
    }
}

impl Creations {
    #[inline(never)]
    fn note(&mut self, hash: u64, now: Timestamp) {
        self.0.resize(SLOTS_COUNT, 0);
        self.0[slot_of(hash)] = now.unix_ms;
    }
}

fn slot_of(hash: u64) -> usize {
    hash as usize % SLOTS_COUNT
}

/// 8 KiB a core. With 10,000 creations a second and 1 ms between nodes, one pop of a busy queue in a hundred is tried twice.
const SLOTS_COUNT: usize = 1024;
