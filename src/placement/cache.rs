//! Owners that were looked up before, for rings so large that a lookup in memory beats a ranking.
//!
//! ```text
//!   set = bucket mod sets          buckets: 4 places of 4 B, which buckets are here, the newest first
//!                                  nodes:   4 places of 2 B a copy, their owners; NONE behind the last one
//! ```
//!
//! Up to [`COMPUTED_MEMBERS_MAX`] members it computes and takes no memory; above, 256 KiB and 128 KiB a copy. Each core has its
//! own. Where all places of a set are taken, the oldest goes: keys that are asked for often come back soon.
//!
//! Lives here: places and when they are void. Not here: the ranking (`preference`).

use super::preference::Owners;
use super::{NodeIndex, Ring, ViewId};

/// Rings with more members than this are worth a lookup in memory.
pub const COMPUTED_MEMBERS_MAX: usize = 32;
/// Places, in sets of `WAYS_COUNT`.
const PLACES_COUNT: usize = 1 << 16;
/// Places that a bucket may be in: 16 bytes of `buckets`, compared at once. With one, a fifth of 16,384 hot buckets displace each other.
const WAYS_COUNT: usize = 4;
/// A place without a bucket: there are at most `u32::MAX` buckets, so that none has this number.
const EMPTY: u32 = u32::MAX;
/// No further owner.
const NONE: u16 = u16::MAX;

/// A cache of [`Ring::owners_of`] for one core. It notices by the view id when it is asked for another ring.
#[derive(Debug)]
pub struct OwnersCache {
    view: ViewId,
    redundancy: usize,
    buckets: Box<[[u32; WAYS_COUNT]]>,
    nodes: Box<[u16]>,
    /// The last question to `recall`, and its answer.
    last: Option<(ViewId, u32)>,
    last_owners: Owners,
}

impl Default for OwnersCache {
    fn default() -> Self {
        let (buckets, nodes) = Default::default();
        Self { view: ViewId::default(), redundancy: 0, buckets, nodes, last: None, last_owners: Owners::of(&[]) }
    }
}

impl OwnersCache {
    /// As `owners_of`, and free for the bucket of the call before: the steps of one request all ask for the same bucket.
    #[inline]
    pub(crate) fn recall(&mut self, ring: &Ring, bucket: u32) -> &Owners {
        if self.last != Some((ring.view(), bucket)) {
            self.remember(ring, bucket);
        }
        &self.last_owners
    }

    /// The first of the owners that `recall` gives. In a small ring of equal nodes, the others are not ranked.
    #[inline(always)]
    pub(crate) fn first_of(&mut self, ring: &Ring, bucket: u32) -> Option<NodeIndex> {
        match ring.members().len() <= COMPUTED_MEMBERS_MAX && ring.is_ranked_by_score() {
            true => Some(ring.best_score(bucket)),
            false => self.recall(ring, bucket).first().copied(),
        }
    }

    #[inline(never)]
    fn remember(&mut self, ring: &Ring, bucket: u32) {
        self.last = Some((ring.view(), bucket));
        match ring.members().len() {
            ..=COMPUTED_MEMBERS_MAX => ring.write_owners(bucket, &mut self.last_owners),
            _ => self.last_owners = self.owners_of(ring, bucket),
        }
    }

    /// Caches the result of [`Ring::owners_of`]. The first lookup after a change of view clears the slots.
    #[inline]
    pub fn owners_of(&mut self, ring: &Ring, bucket: u32) -> Owners {
        if ring.members().len() <= COMPUTED_MEMBERS_MAX {
            return ring.owners_of(bucket);
        }
        if self.view != ring.view() || self.buckets.is_empty() {
            self.clear(ring);
        }
        let set = bucket as usize % self.buckets.len();
        let Some(way) = self.buckets[set].iter().position(|&held| held == bucket) else { return self.fill(ring, bucket, set) };
        let start = (set * WAYS_COUNT + way) * self.redundancy;
        let mut owners = Owners::of(&[]);
        for &node in &self.nodes[start..start + self.redundancy] {
            if node != NONE {
                owners.push(NodeIndex(node));
            }
        }
        owners
    }

    #[cold]
    fn clear(&mut self, ring: &Ring) {
        self.view = ring.view();
        self.redundancy = ring.redundancy();
        self.buckets = vec![[EMPTY; WAYS_COUNT]; PLACES_COUNT / WAYS_COUNT].into();
        self.nodes = vec![NONE; PLACES_COUNT * self.redundancy].into();
    }

    #[inline(never)]
    fn fill(&mut self, ring: &Ring, bucket: u32, set: usize) -> Owners {
        let owners = ring.owners_of(bucket);
        self.buckets[set].copy_within(..WAYS_COUNT - 1, 1);
        self.buckets[set][0] = bucket;
        let nodes = &mut self.nodes[set * WAYS_COUNT * self.redundancy..][..WAYS_COUNT * self.redundancy];
        nodes.copy_within(..(WAYS_COUNT - 1) * self.redundancy, self.redundancy);
        for (at, place) in nodes[..self.redundancy].iter_mut().enumerate() {
            *place = owners.get(at).map_or(NONE, |node| node.0);
        }
        owners
    }
}

const _: () = assert!(PLACES_COUNT.is_multiple_of(WAYS_COUNT));

#[cfg(test)]
mod tests {
    use super::super::{Layout, Member, NodeId};
    use super::*;

    #[test]
    fn recalled_owners_are_those_of_the_ring_that_is_asked() {
        let ring = |(count, redundancy, weights, zones): (u32, usize, u32, u32)| {
            let id = |number: u32| NodeId::new(&format!("n{number}")).unwrap();
            let member =
                |number: u32| Member { id: id(number), weight: 1 + number % weights, zone: (number % zones).to_string() };
            Ring::new(Layout { buckets: 20, redundancy, members: (0..count).map(member).collect(), assignments: Vec::new() })
                .unwrap()
        };
        let rings = [(3, 1, 1, 1), (3, 2, 1, 1), (5, 3, 1, 1), (5, 2, 3, 1), (5, 2, 1, 2), (40, 2, 1, 1)].map(ring);
        let mut cache = OwnersCache::default();
        for first in 0..19 {
            for ring in &rings {
                for bucket in [first, first + 1, first + 1, first] {
                    assert_eq!(cache.first_of(ring, bucket).as_ref(), ring.owners_of(bucket).first());
                    assert_eq!(*cache.recall(ring, bucket), ring.owners_of(bucket));
                }
            }
        }
    }
}
