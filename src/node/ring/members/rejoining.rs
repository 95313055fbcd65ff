//! A node that the ring has removed in its absence delivers the writes that only it has, and then joins again, empty.
//!
//! ```text
//!   hears of its removal --> coordinates nothing, replays its hints --> no member lacks a write --> saves the table, restarts
//! ```
//!
//! The cores keep their view: under one without this node they would hand over all items, also those that were deleted meanwhile.
//! The table is saved last, because a start with it moves the hints aside.
//!
//! Lives here: this wait. Not here: the cores' part (`cluster::outside`), the decision to remove a node (`removal`).

use std::sync::atomic::Ordering;

use super::Members;
use crate::placement::NodeId;
use crate::time::Monotonic;

/// Stops this node from coordinating keys, once.
pub(super) fn withdraw(members: &Members) {
    if !members.published.is_removed.swap(true, Ordering::Relaxed) {
        members.cores.tell_all(|core| core.context.turn().iter_mut().for_each(|turn| turn.handle_removal()));
    }
}

/// Restarts the node if its removal was automatic, and all is delivered.
pub(super) fn look(members: &mut Members, at: Monotonic) {
    if members.left_at.is_some() || members.published.removed_by().is_some() {
        return;
    }
    let Some(lacking) = lacking(members) else { return };
    let Some(id) = lacking.first() else {
        members.save();
        return members.begin_anew(&members.begin.table, "the others have removed this node while it could not be reached");
    };
    if members.delivery_logged_at.is_none_or(|logged_at| at >= logged_at + LOG_PAUSE_MS) {
        members.delivery_logged_at = Some(at);
        log::warn!("the others have removed this node, which rejoins when {id} has its last writes; see `stats handoff`");
    }
}

/// The members that lack writes of this node; `None` if a core does not answer. A mere cache waits for nobody here: its stop
/// delivers for a bounded time.
fn lacking(members: &Members) -> Option<Vec<NodeId>> {
    let of_cores = members.cores.ask(|core| {
        let Some(turn) = core.context.turn().filter(|turn| turn.engine.has_precious() || turn.engine.has_writing_upstreams())
        else {
            return Vec::new();
        };
        // Links that nobody needs are not made again.
        turn.cluster.active_now(turn.at);
        let lacks = turn.cluster.links.others().filter(|&node| {
            let backlog = turn.cluster.hints.target(node);
            backlog.pending() > 0 || backlog.has_dirty_writes()
        });
        lacks.map(|node| turn.cluster.view.id_of(node).clone()).collect()
    });
    let is_serving = |id: &NodeId| members.begin.table.serving().any(|record| record.id == *id);
    (of_cores.len() == members.cores.inboxes.len()).then(|| of_cores.into_iter().flatten().filter(is_serving).collect())
}

const LOG_PAUSE_MS: u64 = 10_000;
