//! The owners of the slots as cluster clients are told them, for the cores of a node with `--placement slots`.
//!
//! Lives here: the map and its publication. Not here: who builds it (`node::redis::server::cluster::watch`), which clients are redirected
//! (`connection::redis::redirects`).

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::{Arc, Mutex};

use crate::sync::lock;

/// One division of the slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotMap {
    /// By bucket, which is a run of slots: the index of its master.
    pub owners: Vec<u16>,
    pub masters: Vec<Addresses>,
    /// The index of this node.
    pub own: u16,
    /// The number of buckets that this node has.
    pub own_count: usize,
    /// The map has not changed for so long that the other nodes have it too. Before that, two nodes might send a client to each other.
    pub is_stable: bool,
}

/// The addresses of a master, as `HOST:PORT`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// For the clients of this node's main port.
    pub main: String,
    /// For the clients of its other ports.
    pub others: Vec<ForPort>,
}

/// The address of a master for the clients of one port of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForPort {
    pub own_port: u16,
    /// `None` if the master has no port of that kind.
    pub address: Option<String>,
}

/// The latest map of a node.
#[derive(Debug, Default)]
pub(crate) struct PublishedSlots {
    /// Counts the maps, so it stays 0 on a node that has none.
    generation: AtomicU32,
    map: Mutex<Option<Arc<SlotMap>>>,
}

impl SlotMap {
    pub fn bucket_of(&self, slot: u16) -> usize {
        usize::from(slot) * self.owners.len() / usize::from(crate::key::slots::SLOTS_COUNT)
    }

    pub fn is_own(&self, slot: u16) -> bool {
        self.owners[self.bucket_of(slot)] == self.own
    }

    /// The address of a slot's master for a client that has connected to this port.
    pub fn address(&self, slot: u16, own_port: u16) -> Option<&str> {
        let master = &self.masters[usize::from(self.owners[self.bucket_of(slot)])];
        let other = master.others.iter().find(|other| other.own_port == own_port);
        other.map_or(Some(&master.main), |other| other.address.as_deref())
    }
}

impl PublishedSlots {
    #[inline]
    pub fn generation(&self) -> u32 {
        self.generation.load(Relaxed)
    }

    /// The map of a generation that was read before, or a later one.
    pub fn map(&self) -> Option<Arc<SlotMap>> {
        lock(&self.map).clone()
    }

    pub fn publish(&self, map: SlotMap) {
        let mut latest = lock(&self.map);
        *latest = Some(Arc::new(map));
        self.generation.fetch_add(1, Release);
    }
}
