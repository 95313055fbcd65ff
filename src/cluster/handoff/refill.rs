//! Asks the other owners for this core's items again, after a node has left that could not deliver its share.
//!
//! ```text
//!   the leaver is gone, and had not reported GAVE_ALL  -->  each owner that shares the new view gets PURGED for all partitions
//!                                                           until then its leases do not count: it does not know of the gap
//! ```
//!
//! A leave does not wait for a node that the leaver cannot reach, and the leaver's transfers and hints end with it. Only the
//! receiver can know that, because the other owners may reach both nodes.
//!
//! Lives here: the decision and the request. Not here: the transfer that follows (`transfer`), the writes that the leaver
//! coordinated after its report (`replication::commit`).

use crate::cluster::Turn;
use crate::cluster::mistakes::planted;
use crate::cluster::view::{PeerId, View};
use crate::key::PARTITIONS_COUNT;
use crate::time::Monotonic;

/// This core's request to one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Refill {
    #[default]
    None,
    /// Waits until the node shares this core's view. Under the former one it would leave the transfer to the leaver.
    Due,
    AskedAt(Monotonic),
}

impl Refill {
    /// Whether a lease counts that this core requested at that time.
    pub(super) fn accepts_lease(self, requested_at: Monotonic) -> bool {
        match self {
            Self::None => true,
            Self::Due => false,
            Self::AskedAt(at) => requested_at > at,
        }
    }
}

/// Whether the view `next` ends the leave of a node that may still have had items for this core.
pub(in crate::cluster) fn is_needed(turn: &Turn<'_>, next: &View) -> bool {
    let (view, cluster) = (&turn.cluster.view, &*turn.cluster);
    let Some(target) = view.moving_target().filter(|_| next.me_index.is_some()) else { return false };
    let has_left = |node: PeerId| view.index_of(node).is_some() && !target.has(node) && next.index_of(node).is_none();
    view.others().any(|node| has_left(node) && !cluster.progress.has_given_all(&cluster.links, node))
        && !planted!(cluster.options, LeaverTrusted)
}

/// Makes a request to each other owner due.
pub(in crate::cluster) fn begin(turn: &mut Turn<'_>) {
    let view = turn.cluster.view.clone();
    for node in view.others().filter(|&node| view.index_of(node).is_some()) {
        turn.cluster.handoffs[node].refill = Refill::Due;
    }
}

/// Queues a due request, if the node shares this core's view.
pub(super) fn ask(turn: &mut Turn<'_>, node: PeerId) {
    if turn.cluster.handoffs[node].refill != Refill::Due {
        return;
    }
    if !turn.cluster.progress.has_node_settled(&turn.cluster.links, node) {
        if !turn.cluster.links.is_lost(node) {
            // Reports come only while this core is active.
            turn.cluster.active_now(turn.at);
        }
        return;
    }
    let partitions: Vec<u32> = (0..PARTITIONS_COUNT).filter(|&partition| turn.has_partition(partition)).collect();
    let handoff = &mut turn.cluster.handoffs[node];
    handoff.purged.extend(partitions);
    handoff.refill = Refill::AskedAt(turn.at);
}
