//! Sets of partitions; and those that a node is told of, in lists by the link that each goes over.
//!
//! A partition lies on one core of a node, or on two. A list is as long as a frame may be.
//!
//! Lives here: sets and lists of partitions. Not here: why a node is told (`transfer`, `purge`), how a partition is written (`peer::frame`).

use arrayvec::ArrayVec;

use crate::cluster::Turn;
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::view::PeerId;
use crate::key::{PARTITIONS_COUNT, first_hash_of};
use crate::peer::frame::{self, Partition};

/// Some of the partitions: a bit for each, for all of them come and go at once.
#[derive(Debug)]
pub(super) struct PartitionSet {
    bits: [u64; (PARTITIONS_COUNT / u64::BITS) as usize],
    count: u32,
}

impl Default for PartitionSet {
    fn default() -> Self {
        Self { bits: [0; (PARTITIONS_COUNT / u64::BITS) as usize], count: 0 }
    }
}

impl PartitionSet {
    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether this one is among them.
    pub(super) fn contains(&self, partition: u32) -> bool {
        self.bits[(partition / u64::BITS) as usize] >> (partition % u64::BITS) & 1 == 1
    }

    /// Adds one.
    pub(super) fn insert(&mut self, partition: u32) {
        self.count += u32::from(!self.contains(partition));
        self.bits[(partition / u64::BITS) as usize] |= 1 << (partition % u64::BITS);
    }

    /// Adds all of another set.
    pub(super) fn insert_all(&mut self, other: &Self) {
        self.bits.iter_mut().zip(other.bits).for_each(|(bits, more)| *bits |= more);
        self.count = self.bits.iter().map(|bits| bits.count_ones()).sum();
    }
}

/// Lists, in the order in which their links were first needed.
#[derive(Default)]
pub(super) struct PartitionLists(Vec<(LinkId, Vec<Vec<u8>>)>);

impl PartitionLists {
    /// Adds a partition to what goes over a link.
    pub(super) fn add(&mut self, link: LinkId, partition: Partition) {
        let place = self.0.iter().position(|(other, _)| *other == link).unwrap_or_else(|| {
            self.0.push((link, Vec::new()));
            self.0.len() - 1
        });
        let lists = &mut self.0[place].1;
        if lists.last().is_none_or(|list| list.len() >= frame::PARTITIONS_TOLD_MAX * frame::PARTITION_BYTES) {
            lists.push(Vec::new());
        }
        if let Some(list) = lists.last_mut() {
            frame::write_partition(partition, list);
        }
    }

    /// Every list with its link.
    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &[u8])> {
        self.0.iter().flat_map(|(link, lists)| lists.iter().map(|list| (*link, &list[..])))
    }
}

/// The links to the cores of a node that have a partition.
pub(super) fn links_of(turn: &mut Turn<'_>, node: PeerId, partition: u32) -> ArrayVec<LinkId, 2> {
    let buckets = turn.buckets();
    let range = turn.cluster.view.ring.buckets_of(partition);
    let mut links = ArrayVec::new();
    for bucket in [range.start, range.end.saturating_sub(1).max(range.start)] {
        let hash = first_hash_of(bucket, buckets);
        if let Reach::There(link) = turn.reach(node, hash)
            && !links.contains(&link)
        {
            links.push(link);
        }
    }
    links
}
