//! The fences of partitions, which stand for tombstones that are gone, and the tombstones that must not go yet.
//!
//! ```text
//!   all keys:   | 0 | v | 0 | ... |     a replica of an absent key with a version up to v is refused,
//!   cache:      | w | 0 | 0 | ... |     and an owner that returns purges its items up to v
//! ```
//!
//! A fence also hits keys that nobody deleted. That is a miss for a cache, but a loss for a key that may not be evicted. So a cache
//! beside kept databases has fences of its own, and the tombstone of a kept key stays while another node may lack it.
//!
//! Lives here: the fences, and the account of tombstones. Not here: writing tombstones (`replication`), purges (`cluster::handoff`).

use crate::call::databases::records;
use crate::engine::Engine;
use crate::engine::store::item::Record;
use crate::engine::store::segment::Location;
use crate::key::{self, Key, PARTITIONS_COUNT};
use crate::version::Version;

/// The keys of a partition to which a fence applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FenceScope {
    All,
    /// The keys outside the kept databases.
    Cache,
}

/// Names one fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FenceId {
    pub partition: u32,
    pub scope: FenceScope,
}

/// By scope and partition, the greatest version of a tombstone that is gone. A scope is empty until its first fence.
#[derive(Default)]
pub(in crate::engine) struct Fences([Box<[Version]>; 2]);

/// The tombstones among one shard's records.
#[derive(Default)]
pub(in crate::engine) struct Tombstones {
    pub count: u64,
    pub bytes: usize,
    /// The part of `bytes` that belongs to kept databases.
    kept_bytes: usize,
}

impl Fences {
    /// The fences that are set.
    pub(in crate::engine) fn iter(&self) -> impl Iterator<Item = (FenceId, Version)> + '_ {
        [FenceScope::All, FenceScope::Cache].into_iter().flat_map(|scope| {
            let set = (0..).zip(&self.0[scope as usize]).filter(|(_, version)| version.is_some());
            set.map(move |(partition, version)| (FenceId { partition, scope }, *version))
        })
    }
}

impl Engine {
    /// Greatest version of a tombstone of this partition that is no longer here; 0 for none.
    pub fn partition_fence(&self, partition: u32) -> Version {
        let of_scope = |scope| self.fence_at(FenceId { partition, scope });
        of_scope(FenceScope::All).max(of_scope(FenceScope::Cache))
    }

    /// Whether any partition has a fence for tombstones that are no longer here. Checks all partitions.
    pub fn has_partition_fences(&self) -> bool {
        self.fences.iter().next().is_some()
    }

    /// Raises the fence of a partition, so that this node also refuses the replicas whose tombstones another node has dropped.
    pub fn raise_partition_fence(&mut self, partition: u32, version: Version) {
        self.raise_fence_at(FenceId { partition, scope: FenceScope::All }, version);
    }

    pub(crate) fn fence_at(&self, id: FenceId) -> Version {
        self.fences.0[id.scope as usize].get(id.partition as usize).copied().unwrap_or_default()
    }

    /// Raises one fence. A standalone node has none.
    pub(crate) fn raise_fence_at(&mut self, id: FenceId, version: Version) {
        if self.options.replication.is_none() || id.partition >= PARTITIONS_COUNT || version <= self.fence_at(id) {
            return;
        }
        let fences = &mut self.fences.0[id.scope as usize];
        if fences.is_empty() {
            *fences = vec![Version::NONE; PARTITIONS_COUNT as usize].into();
        }
        fences[id.partition as usize] = version;
        self.note_partition_fence(id, version);
    }

    /// The fence that replaces a tombstone of this key.
    pub(crate) fn fence_for(&self, key: &Key<'_>) -> FenceId {
        let buckets = self.options.replication.map_or(1, |replication| replication.buckets);
        let is_cache = self.keeps && !self.options.eviction_disabled && !self.deletes_kept(key.bytes);
        let scope = if is_cache { FenceScope::Cache } else { FenceScope::All };
        FenceId { partition: key::partition_of_hash(key.hash, buckets), scope }
    }

    /// The version up to which replicas of this key are refused while it is absent.
    pub(crate) fn fence_of(&self, key: &Key<'_>) -> Version {
        let partition = self.fence_for(key).partition;
        match self.deletes_kept(key.bytes) {
            true => self.fence_at(FenceId { partition, scope: FenceScope::All }),
            false => self.partition_fence(partition),
        }
    }

    /// The fence for all keys of a partition, if it may stand for a delete that another node lacks; else 0.
    pub(crate) fn unsettled_fence(&self, partition: u32) -> Version {
        let fence = self.fence_at(FenceId { partition, scope: FenceScope::All });
        if fence > self.settled { fence } else { Version::NONE }
    }

    /// Whether a tombstone outlasts evictions and its expiry: its key may not be evicted, and another node may lack it.
    pub(in crate::engine) fn retains_tombstone(&self, record: Record<'_>) -> bool {
        let bytes = match self.options.eviction_disabled {
            true => self.tombstones.bytes,
            false if self.deletes_kept(record.key()) => self.tombstones.kept_bytes,
            false => return false,
        };
        record.version() > self.settled && bytes <= self.share_bytes() / RETAINED_PART
    }

    pub(in crate::engine) fn count_tombstone(&mut self, key: &[u8], bytes: usize) {
        self.tombstones.count += 1;
        self.tombstones.bytes += bytes;
        self.tombstones.kept_bytes += if self.deletes_kept(key) { bytes } else { 0 };
    }

    pub(in crate::engine) fn uncount_tombstone(&mut self, location: Location) {
        let record = self.log.record(location);
        self.tombstones.count -= 1;
        self.tombstones.bytes -= record.record_bytes();
        if self.deletes_kept(record.key()) {
            // A program may name its kept databases after the first deletes.
            self.tombstones.kept_bytes = self.tombstones.kept_bytes.saturating_sub(record.record_bytes());
        }
    }

    /// Whether a tombstone with this key deletes an item or a whole record of a kept database.
    fn deletes_kept(&self, key: &[u8]) -> bool {
        let place = || records::Record::of_tombstone(key).map_or_else(|| key::database_of(key).0, |record| record.place);
        self.keeps && self.numbers.is_kept(place())
    }
}

/// Retained tombstones take at most one part in this many of the shard's share. Beyond it they become fences: a node may be
/// away for ever, and deletes must go on freeing memory.
const RETAINED_PART: usize = 4;
