//! Exceptions from the ranking: buckets that lie on chosen nodes.
//!
//! ```text
//!   pins, by precedence    A     #          #              flat, for a binary search
//!                          B  ########           -->       BBBABBBB    A
//! ```
//!
//! An assignment is a pin of whole partitions to nodes in a given order. It comes behind all pins.
//!
//! Lives here: pins, their bytes in a view id, and the table from a bucket to its set. Not here: the order within a set (`preference`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Assignment, Layout, Member, NodeId, NodeIndex, Ring, ViewId, put_number, put_text, score};

/// First words of the view id of a ring with pins.
const VIEW_LABEL: &[u8] = b"pbcache pins 1";

/// These members hold these buckets. Where pins overlap, the first one given to [`Ring::pinned`] counts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pin {
    /// First to last bucket of each range. Buckets that the ring does not have are passed over.
    pub buckets: Vec<RangeInclusive<u32>>,
    /// The nodes that hold them.
    pub holders: Holders,
    /// The preference list ends behind the holders. If none of them is a member, the buckets have no owner.
    pub is_only: bool,
}

/// The nodes of a [`Pin`]. An id that is no member is passed over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Holders {
    /// In this order for every bucket, so the first one coordinates them all.
    Ordered(Vec<NodeId>),
    /// Ranked for each bucket by weight and zone, as in a ring of their own.
    Ranked(Vec<NodeId>),
    /// The members of this zone, ranked.
    Zone(String),
}

/// The set of each bucket that has one.
#[derive(Clone, Debug, Default)]
pub(super) struct Exceptions {
    /// Sorted, disjoint.
    spans: Box<[Span]>,
    sets: Box<[Set]>,
}

#[derive(Clone, Debug)]
struct Span {
    first: u32,
    last: u32,
    set: usize,
}

/// The members that hold the buckets of one pin.
#[derive(Clone, Debug)]
pub(super) struct Set {
    /// In the given order; in a ranked set by id, which is the order of `ranked`.
    pub nodes: Box<[NodeIndex]>,
    /// The ring of these nodes alone, where they are ranked.
    pub ranked: Option<Ring>,
    pub is_only: bool,
}

impl Pin {
    /// A pin of these buckets.
    pub fn new(buckets: Vec<RangeInclusive<u32>>, holders: Holders, is_only: bool) -> Self {
        Self { buckets, holders, is_only }
    }
}

impl Holders {
    /// Whether a member is one of them. A ranking has no use for a member without a weight.
    pub fn include(&self, member: &Member) -> bool {
        match self {
            Self::Ordered(ids) => ids.contains(&member.id),
            Self::Ranked(ids) => member.weight > 0 && ids.contains(&member.id),
            Self::Zone(zone) => member.weight > 0 && member.zone == *zone,
        }
    }
}

impl Exceptions {
    /// Of a ring that has its members already.
    pub fn of(ring: &Ring, pins: &[Pin], assignments: &[Assignment]) -> Self {
        #[expect(clippy::single_range_in_vec_init)] // a pin takes a list of ranges
        let as_pin = |Assignment { partitions, nodes }: &Assignment| {
            let (first, end) = (ring.buckets_of(*partitions.start()).start, ring.buckets_of(*partitions.end()).end);
            (first < end).then(|| Pin::new(vec![first..=end - 1], Holders::Ordered(nodes.clone()), false))
        };
        let assigned: Vec<Pin> = assignments.iter().filter_map(as_pin).collect();
        let (mut spans, mut sets) = (BTreeMap::new(), Vec::new());
        for pin in pins.iter().chain(&assigned) {
            let set = Set::of(ring, pin);
            if set.is_only || !set.nodes.is_empty() {
                for range in &pin.buckets {
                    fill_gaps(&mut spans, (*range.start(), (*range.end()).min(ring.buckets - 1)), sets.len());
                }
                sets.push(set);
            }
        }
        Self { spans: spans.into_values().collect(), sets: sets.into() }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The set that holds a bucket; `None` where the ranking decides.
    #[inline]
    pub fn set_of(&self, bucket: u32) -> Option<&Set> {
        if self.is_empty() {
            return None;
        }
        let span = self.spans.get(self.spans.partition_point(|span| span.last < bucket))?;
        (span.first <= bucket).then(|| &self.sets[span.set])
    }
}

impl Set {
    fn of(ring: &Ring, &Pin { ref holders, is_only, .. }: &Pin) -> Self {
        let mut nodes = Vec::new();
        if let Holders::Ordered(ids) = holders {
            for node in ids.iter().filter_map(|id| ring.index_of(id.as_str())) {
                if !nodes.contains(&node) {
                    nodes.push(node);
                }
            }
            return Self { nodes: nodes.into(), ranked: None, is_only };
        }
        nodes
            .extend((0..).zip(ring.members()).filter(|(_, member)| holders.include(member)).map(|(index, _)| NodeIndex(index)));
        let members = nodes.iter().map(|&node| ring.member(node).clone()).collect();
        let layout = Layout { buckets: ring.buckets, redundancy: ring.redundancy, members, assignments: Vec::new() };
        // A part of a valid layout fails only if it is empty.
        Self { nodes: nodes.into(), ranked: Ring::new(layout).ok(), is_only }
    }
}

/// Gives a set those buckets from `first` to `last` that have none so far. `spans` is by first bucket, and `last` is below `u32::MAX`.
fn fill_gaps(spans: &mut BTreeMap<u32, Span>, (mut first, last): (u32, u32), set: usize) {
    while first <= last {
        match spans.range(..=first).next_back().filter(|(_, span)| span.last >= first) {
            Some((_, taken)) => first = taken.last + 1,
            None => {
                let gap_last = spans.range(first..=last).next().map_or(last, |(next, _)| next - 1);
                spans.insert(first, Span { first, last: gap_last, set });
            }
        }
    }
}

/// The view id of a layout with these pins, as `SPEC.md` defines it.
pub(super) fn view_with(layout: ViewId, pins: &[Pin]) -> ViewId {
    if pins.is_empty() {
        return layout;
    }
    let mut bytes = Vec::new();
    put_text(VIEW_LABEL, &mut bytes);
    put_number(layout.0, &mut bytes);
    put_number(pins.len() as u64, &mut bytes);
    for Pin { buckets, holders, is_only } in pins {
        put_number(buckets.len() as u64, &mut bytes);
        buckets.iter().flat_map(|range| [range.start(), range.end()]).for_each(|&bucket| put_number(bucket.into(), &mut bytes));
        let (kind, names): (u64, Vec<&str>) = match holders {
            Holders::Ordered(ids) => (0, ids.iter().map(NodeId::as_str).collect()),
            Holders::Ranked(ids) => (1, ids.iter().map(NodeId::as_str).collect()),
            Holders::Zone(zone) => (2, vec![zone]),
        };
        [u64::from(*is_only), kind, names.len() as u64].into_iter().for_each(|number| put_number(number, &mut bytes));
        names.iter().for_each(|name| put_text(name.as_bytes(), &mut bytes));
    }
    ViewId(score::digest(&bytes))
}
