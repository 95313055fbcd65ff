//! Holds a node's facts about its ring that all its threads read.
//!
//! Lives here: those facts, and whether the node has its share of the items. Not here: the members and the placement (`cluster::view`).

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};

use super::outages::Outages;
use super::slot_map::PublishedSlots;
use crate::cluster::Conflicts;
use crate::cluster::near_cache::subscriber::Forgets;
use crate::engine::MissingFeatures;

/// The facts of one node.
#[derive(Debug, Default)]
pub(crate) struct SharedRing {
    /// This node is in a ring.
    pub(super) has_nodes: AtomicBool,
    /// Empty without `--placement slots`.
    pub slots: PublishedSlots,
    /// Keys that both sides of a network partition have written.
    pub conflicts: Arc<Conflicts>,
    /// The members that the log has called unreachable.
    pub outages: Outages,
    /// The invalidation counters of near caches. Created on first use.
    pub invalidations: Arc<OnceLock<Arc<Forgets>>>,
    /// The number of cores that know of a node which could not keep a hash whose fields expire.
    pub field_expiry_refusals: AtomicU32,
    /// The same for long keys.
    pub long_key_refusals: AtomicU32,
    /// The number of cores whose cached keys the other side of a split may be writing.
    pub cached_contests: AtomicU32,
    /// The same for kept keys.
    pub kept_contests: AtomicU32,
    /// The node has had its share of the ring's items at some moment since its start.
    is_filled: AtomicBool,
    /// A probe has asked for `is_filled` while it was false.
    is_fill_awaited: AtomicBool,
    /// The node has just founded a ring, and an earlier ring of which it is a member may still contact it.
    may_have_other_ring: AtomicBool,
}

impl SharedRing {
    pub(super) fn new(has_nodes: bool) -> Self {
        Self { has_nodes: has_nodes.into(), ..Self::default() }
    }

    pub fn is_standalone(&self) -> bool {
        !self.has_nodes.load(Acquire)
    }

    /// The features that another node lacks, as any core knows.
    pub fn missing_features(&self) -> MissingFeatures {
        let is_missing = |cores: &AtomicU32| cores.load(Relaxed) > 0;
        MissingFeatures {
            field_expiry: is_missing(&self.field_expiry_refusals),
            long_keys: is_missing(&self.long_key_refusals),
        }
    }

    pub fn set_filled(&self) {
        self.is_filled.store(true, Release);
    }

    pub fn is_filled(&self) -> bool {
        self.is_filled.load(Acquire)
    }

    /// Returns `is_filled`, for a probe. If it is false, a node with an explicit node list starts to look for the other nodes.
    pub fn ask_filled(&self) -> bool {
        let is_filled = self.is_filled();
        if !is_filled {
            self.is_fill_awaited.store(true, Release);
        }
        is_filled
    }

    pub fn is_fill_awaited(&self) -> bool {
        self.is_fill_awaited.load(Acquire)
    }

    pub fn set_may_have_other_ring(&self, may: bool) {
        self.may_have_other_ring.store(may, Release);
    }

    pub fn may_have_other_ring(&self) -> bool {
        self.may_have_other_ring.load(Acquire)
    }

    /// Whether other nodes may have items for this one that it has not received since its start.
    pub(in crate::runtime) fn lacks_share(&self, is_in_ring: bool) -> bool {
        self.may_have_other_ring() || (is_in_ring && !self.is_filled())
    }
}
