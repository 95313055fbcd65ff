//! The data that a change of the ring assigns to a node: the sender of each part, and the progress.
//!
//! ```text
//!   base: the layout under which the node had all       now, or next:          it is brought:
//!     bucket 1   a b                                      b c                    c by a, who is the first of a b that is there and has all
//!     bucket 2   a c                                      a c                    nothing
//! ```
//!
//! Each item is brought by one node, so that no more is sent than must move. A node that is lost before it has brought its share leaves that to
//! the next in the order; one that is back goes on.
//!
//! Lives here: the rule, and the figures of a transfer. Not here: partitions that are marked (`hints`), the walk (`transfer`).

use std::sync::Arc;

use super::hints::Hints;
use crate::cluster::links::Links;
use crate::cluster::view::{PeerId, View};
use crate::time::Monotonic;

/// How far this core is with bringing one node what it lacks. What was last brought stays until something else is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferFigures {
    /// Partitions of this core's part of the ring that are to be sent.
    pub partitions: u64,
    /// Those that the node has whole.
    pub partitions_done: u64,
    /// Items that are to be sent, as far as can be told before all were looked at.
    pub items: u64,
    /// Items that the node has taken, or had already.
    pub items_done: u64,
    /// Keys and values of `items`, in bytes.
    pub bytes: u64,
    /// Keys and values of `items_done`, in bytes.
    pub bytes_done: u64,
    /// Items that the node had no memory for.
    pub refused: u64,
    /// When it began, in milliseconds of this node's clock; 0 if nothing was ever brought.
    pub began_ms: u64,
    /// When it ended; 0 while it is under way.
    pub ended_ms: u64,
}

impl TransferFigures {
    /// Another transfer begins.
    pub(super) fn begin(&mut self, at: Monotonic) {
        *self = Self { began_ms: at.ms(), ..Self::default() };
    }

    /// Whether one is under way.
    pub fn is_running(&self) -> bool {
        self.began_ms > 0 && self.ended_ms == 0
    }

    /// All of it was sent: what was expected is known now.
    pub(super) fn end(&mut self, at: Monotonic) {
        self.ended_ms = at.ms();
        (self.items, self.bytes, self.partitions_done) = (self.items_done, self.bytes_done, self.partitions);
    }

    /// The node has taken so much.
    pub(super) fn add(&mut self, items: u64, bytes: u64) {
        self.items_done += items;
        self.bytes_done += bytes;
        (self.items, self.bytes) = (self.items.max(self.items_done), self.bytes.max(self.bytes_done));
    }
}

/// The transfer of the data that a change of the ring assigns to a node.
#[derive(Debug)]
pub(super) struct Filling {
    /// The view under which it had all that it was to own.
    base: Arc<View>,
    /// Later layouts that ended before this filling: the node may have lost a bucket in one of them, and regained it since.
    passed: Vec<Arc<View>>,
    /// Nodes that were lost before they had brought their share. Where there are such, this walk brings only that.
    lost: Vec<PeerId>,
    /// Those whose share the next walk brings.
    lost_next: Vec<PeerId>,
    /// Walks over all that is here for it, where it had no memory for some of it.
    failures: u8,
    /// When it had been brought everything.
    ended_at: Option<Monotonic>,
}

impl Filling {
    /// It had all under this view, and does not under the present one.
    pub(super) fn new(base: Arc<View>) -> Self {
        Self { base, passed: Vec::new(), lost: Vec::new(), lost_next: Vec::new(), failures: 0, ended_at: None }
    }

    /// This filling from its beginning, and with it that of a change which follows the view `before`.
    pub(super) fn renewed(mut self, before: &Arc<View>) -> Self {
        let is_known = self.passed.iter().chain([&self.base]).any(|layout| layout.ring.view() == before.ring.view());
        if !is_known && self.passed.len() < PASSED_MAX {
            self.passed.push(before.clone());
        }
        Self { passed: self.passed, ..Self::new(self.base) }
    }

    /// When it had been brought everything; `None` before.
    pub(super) fn ended_at(&self) -> Option<Monotonic> {
        self.ended_at
    }

    /// A node is lost that was to bring a part of it. Returns whether a walk begins for that now; else it comes behind the present one.
    pub(super) fn lose(&mut self, node: PeerId) -> bool {
        self.lost_next.push(node);
        let begins = self.ended_at.take().is_some();
        if begins {
            self.lost = std::mem::take(&mut self.lost_next);
        }
        begins
    }

    /// A walk has ended. `is_refused`: there was no memory for some items, all of which may be evicted. After a few tries they count as evicted.
    pub(super) fn on_walked(&mut self, is_complete: bool, is_refused: bool, at: Monotonic) -> Walked {
        self.failures += u8::from(is_refused);
        let is_full = self.failures >= FAILURES_MAX;
        if self.ended_at.is_some() || !(is_complete || is_full) {
            return Walked::Part;
        }
        self.failures = 0;
        self.lost = std::mem::take(&mut self.lost_next);
        if !self.lost.is_empty() {
            return Walked::Again;
        }
        self.ended_at = Some(at);
        Walked::All
    }

    /// Whether a change gives a bucket to the node.
    pub(super) fn gives(&self, view: &View, node: PeerId, bucket: u32) -> bool {
        let lacks = || !self.base.owns(node, bucket) || self.was_lost(node, bucket, |_| true);
        (view.keeps(node, bucket) && lacks()) || self.is_behind(view, node, bucket)
    }

    /// Whether the node did not own a bucket in a passed layout that satisfies a condition. Always true where some are not remembered.
    fn was_lost(&self, node: PeerId, bucket: u32, condition: impl Fn(&View) -> bool) -> bool {
        self.passed.len() == PASSED_MAX || self.passed.iter().any(|layout| !layout.owns(node, bucket) && condition(layout))
    }

    /// Whether the node will own a bucket next, and other cores may count from the present layout: this one has skipped a view, or has not
    /// ended an earlier filling.
    fn is_behind(&self, view: &View, node: PeerId, bucket: u32) -> bool {
        self.base.ring.view() != view.ring.view() && view.is_pending(node, bucket)
    }

    /// Whether this node brings what it has of this hash: it is the first of those that had it that is there and has its partitions. Single keys
    /// that it lacks are hints, which go to the new owner too.
    pub(super) fn is_source(
        &self,
        (view, links, hints): (&View, &Links, &Hints),
        node: PeerId,
        (hash, bucket): (u64, u32),
    ) -> bool {
        let has_all = |owner: PeerId| {
            view.has(owner) && !links.is_away(owner, hash, view.ring.buckets()) && !hints.target(owner).lacks_partitions()
        };
        let is_first_in = |layout: &View| {
            let mut takes_over = self.lost.is_empty();
            for owner in layout.ring.owners_of(bucket).iter().map(|&index| layout.peer(index)).filter(|&owner| owner != node) {
                if owner == view.me {
                    return takes_over;
                }
                if has_all(owner) {
                    return false;
                }
                takes_over |= self.lost.contains(&owner);
            }
            // This node stands in for all of the owners.
            true
        };
        // Two owners that go by different layouts would each leave it to the other.
        is_first_in(&self.base)
            || (self.is_behind(view, node, bucket) && is_first_in(view))
            || self.was_lost(node, bucket, is_first_in)
    }
}

/// The outcome of a walk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Walked {
    /// Some partitions are to be sent again, or it was not for a change of the ring.
    Part,
    /// A node was lost meanwhile: its share comes next.
    Again,
    /// The node has all that the change gives to it, or that it has room for.
    All,
}

/// Walks that end with items that there was no memory for, before the node is taken to have what it has room for.
const FAILURES_MAX: u8 = 3;
/// Passed layouts that a filling remembers. With so many, the node gets all that it owns from everybody who has it.
const PASSED_MAX: usize = 8;
