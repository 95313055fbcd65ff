//! Tells which other keys a write may reach through the clients that are blocked on its key.
//!
//! ```text
//!   BLMOVE a b    a --> b                   RPUSH a x   reaches b, and c if a client waits in BLMOVE b c
//!   XREAD s t u   s <-> t, s <-> u          XADD u ..   reaches s and t
//! ```
//!
//! The writer locks the engines of those keys too, and so serves the waiters before its next command. Keys count by their routing
//! hashes, so a hash tag or a `together` database is one key here.
//!
//! Lives here: this graph. Not here: the waiters (`waiters`), the route of the write
//! (`connection::redis::route`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use arrayvec::ArrayVec;

use super::core_set::CoreSet;
use super::hash_filter::HashFilter;
use crate::routing::Routes;
use crate::types::blocking::Blocking;

/// The edges of all waiters.
#[derive(Default)]
pub(crate) struct WaiterKeys {
    /// The number of waiters, by source and then by target.
    edges: HashMap<u64, HashMap<u64, u32, ahash::RandomState>, ahash::RandomState>,
    pub(super) sources: Arc<HashFilter>,
}

/// A write of `source` may make a waiter access `target`. Both are routing hashes.
#[derive(Clone, Copy)]
pub(crate) struct Edge {
    source: u64,
    target: u64,
}

impl Edge {
    /// The edges of a waiter. Its streams form a star, so that their number stays linear.
    pub fn all_of(command: &Blocking) -> Vec<Self> {
        let mut hashes = command.keys_accessed_together().into_iter().map(|key| key.routing_hash());
        let Some(first) = hashes.next() else { return Vec::new() };
        let edges = hashes.filter(|&other| other != first).flat_map(|other| {
            let back = (!command.is_move()).then_some(Self { source: other, target: first });
            back.into_iter().chain([Self { source: first, target: other }])
        });
        edges.collect()
    }
}

impl WaiterKeys {
    pub fn insert(&mut self, Edge { source, target }: Edge) {
        let targets = self.edges.entry(source).or_insert_with(|| {
            self.sources.insert(source);
            HashMap::default()
        });
        *targets.entry(target).or_default() += 1;
    }

    pub fn remove(&mut self, Edge { source, target }: Edge) {
        let Entry::Occupied(mut targets) = self.edges.entry(source) else { return };
        if let Entry::Occupied(mut count) = targets.get_mut().entry(target) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if targets.get().is_empty() {
            targets.remove();
            self.sources.remove(source);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.edges.is_empty()
    }

    pub fn is_source(&self, routing_hash: u64) -> bool {
        self.edges.contains_key(&routing_hash)
    }

    /// The cores of all keys that a write may reach, its own among them. All cores if those are over `REACHED_MAX` keys.
    pub fn cores_reached(&self, routing_hash: u64, routes: &Routes) -> CoreSet {
        let (mut reached, mut cores) = (ArrayVec::<u64, REACHED_MAX>::from_iter([routing_hash]), CoreSet::default());
        let mut index = 0;
        while let Some(&source) = reached.get(index) {
            cores.insert(routes.core_of(source).0.into());
            for &target in self.edges.get(&source).into_iter().flat_map(HashMap::keys) {
                if !reached.contains(&target) && reached.try_push(target).is_err() {
                    return CoreSet::all(routes.cores_count().into());
                }
            }
            index += 1;
        }
        cores
    }
}

/// The most keys that are followed for one write. More lie on nearly all cores of a usual node.
const REACHED_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_reaches_the_cores_along_the_edges_until_their_last_waiter_leaves() {
        let (routes, mut keys) = (Routes::new(8, 1024), WaiterKeys::default());
        let on = |core: u64| (core << 61) + (1 << 60) + core;
        let reached = |keys: &WaiterKeys, core| keys.cores_reached(on(core), &routes).members().collect::<Vec<_>>();
        let edges =
            [(0, 2), (0, 2), (2, 5), (5, 2), (7, 0)].map(|(source, target)| Edge { source: on(source), target: on(target) });
        edges.into_iter().for_each(|edge| keys.insert(edge));
        assert_eq!([0, 5, 1].map(|core| reached(&keys, core)), [vec![0, 2, 5], vec![2, 5], vec![1]]);
        keys.remove(edges[0]);
        assert_eq!((reached(&keys, 0), keys.sources.may_contain(on(0))), (vec![0, 2, 5], true));
        keys.remove(edges[1]);
        assert_eq!((reached(&keys, 0), keys.sources.may_contain(on(0))), (vec![0], false));
        for number in 1..=REACHED_MAX as u64 {
            assert_eq!(reached(&keys, 1), [1]);
            keys.insert(Edge { source: on(1), target: on(1) + number });
        }
        assert_eq!(reached(&keys, 1).len(), 8);
    }
}
