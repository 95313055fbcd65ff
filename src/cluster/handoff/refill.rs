//! Replaces the share that a leaver could not deliver.
//!
//! ```text
//!   the leaver is gone, and had not reported GAVE_ALL  -->  each owner that shares the new view gets PURGED for all partitions
//!                                                           until then its leases do not count: it does not know of the gap
//!   a receiver never reported under the leave's view   -->  the other owners send the leaver's share unasked
//! ```
//!
//! A leave does not wait for a node that the leaver cannot reach, and the leaver's transfers and hints end with it. The
//! receiver must ask, because the other owners may reach both nodes and notice nothing.
//!
//! Lives here: these decisions, and the request. Not here: the transfer that follows (`transfer`), the writes that the leaver
//! coordinated after its report (`replication::commit`).

use crate::cluster::links::LinkId;
use crate::cluster::mistakes::planted;
use crate::cluster::view::{PeerId, View};
use crate::cluster::{Cluster, Turn};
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

/// Whether the core at the other end of a link knew of all that this one lacks, when it answered a request of that time.
pub(in crate::cluster) fn accepts_lease(turn: &Turn<'_>, link: LinkId, requested_at: Monotonic) -> bool {
    match turn.cluster.handoffs[turn.cluster.links.link(link).node].refill {
        Refill::None => true,
        Refill::Due => false,
        Refill::AskedAt(at) => requested_at > at,
    }
}

/// The node whose leave ends with the view `next`.
pub(super) fn leaver(view: &View, next: &View) -> Option<PeerId> {
    let target = view.moving_target()?;
    view.others().find(|&node| view.index_of(node).is_some() && !target.has(node) && next.index_of(node).is_none())
}

/// Whether the view `next` ends the leave of a node that may still have had items for this core.
pub(in crate::cluster) fn is_needed(turn: &Turn<'_>, next: &View) -> bool {
    let Cluster { view, progress, links, options, .. } = &*turn.cluster;
    let has_kept_items = leaver(view, next).is_some_and(|leaver| !progress.has_given_all(links, leaver));
    has_kept_items && next.me_index.is_some() && !planted!(options, LeaverTrusted)
}

/// The nodes that may have skipped the view of a leave. They cannot know that they must ask.
pub(super) fn unaware_of(turn: &Turn<'_>, leaver: PeerId) -> Vec<PeerId> {
    let Cluster { view, progress, links, .. } = &*turn.cluster;
    view.others().filter(|&node| node != leaver && !progress.has_node_settled(links, node)).collect()
}

/// Makes a request to each other owner due.
pub(in crate::cluster) fn begin(turn: &mut Turn<'_>) {
    let view = turn.cluster.view.clone();
    for node in view.others().filter(|&node| view.index_of(node).is_some()) {
        turn.cluster.handoffs[node].refill = Refill::Due;
    }
}

/// Queues a due request, if the node shares this core's view. It needs room in the window, because leases count from now on.
pub(super) fn ask(turn: &mut Turn<'_>, node: PeerId) {
    let handoff = &turn.cluster.handoffs[node];
    if handoff.refill != Refill::Due || !handoff.window.has_room() {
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
