//! Applies a new view while the node runs: nodes join, leave, or gain keys.
//!
//! ```text
//!   new node       an entry in every table, and a first link; all items of this core that it owns are dirty for it
//!   removed node   commands in flight are answered, then links close; other requests are lost, and continue under the new view;
//!                  hints end as rerouted, leases end
//!   other nodes    links, hints, transfers and the leases that we granted stay; their leases to us must be granted again
//! ```
//!
//! A node gets the keys that it newly owns from every node that has them, as if it had lost its memory. Until then it holds no
//! lease, and reads from its peers. It gets the keys that it will own next earlier, from one of the nodes that have them, while
//! the others still answer for those keys. A node drops the keys that it no longer owns when their owners have them, and not
//! before all reachable nodes share its view.
//!
//! Lives here: the order of these steps. Not here: views and ids (`view`), the changes in each table (`links`, `leases`,
//! `handoff`), the order and rate in which a new node gets its items.

use std::sync::Arc;

use super::inbound::responses;
use super::links::{LinkId, LinkState};
use super::state::requests::Purpose;
use super::view::{PeerId, View};
use super::{Mistake, Turn, handoff, heartbeat};
use crate::time::Monotonic;

/// Makes a view the current one.
pub(super) fn install(turn: &mut Turn<'_>, view: Arc<View>) {
    handoff::give_up_lost(turn, &view);
    let needs_refill = handoff::refill::is_needed(turn, &view);
    let before = std::mem::replace(&mut turn.cluster.view, view.clone());
    debug_assert_eq!(before.me, view.me, "the next view of another node");
    turn.cluster.progress.on_view(before.clone(), &mut turn.cluster.operations, turn.at);
    turn.cluster.figures.views += 1;
    handoff::grow(turn, view.peers_count());
    turn.cluster.leases.handle_view(view.clone());
    let returns = view.others().filter(|&node| !before.has(node) && node.index() < before.peers_count());
    let drains: Vec<LinkId> = returns.flat_map(|node| turn.cluster.links.of_node(node).to_vec()).collect();
    drains.into_iter().filter(|&link| turn.cluster.links.is_draining(link)).collect::<Vec<_>>().into_iter().for_each(|link| {
        end_drain(turn, link);
    });
    turn.cluster.links.handle_view(&view);
    let lost: Vec<_> = before.others().filter(|&node| !view.has(node)).flat_map(|node| remove(turn, node)).collect();
    if !turn.is_planted(Mistake::GainsForgotten) {
        // A change ends without a node that is away. That node may then have the only replica of the items that it was brought.
        for earlier in [before.clone()].into_iter().chain(before.skipped_before(&view).map(Arc::new)) {
            let lacks = |&node: &PeerId| view.may_gain(&earlier, node) || view.must_fill(&earlier, node);
            view.others().filter(lacks).for_each(|node| handoff::on_gain(turn, node, &earlier));
        }
    }
    handoff::on_view(turn, &before);
    if needs_refill {
        handoff::refill::begin(turn);
    }
    // Only now, so that the lost requests continue with every table under the new view.
    for (purpose, was_up, until) in lost {
        responses::lost(turn, purpose, was_up, until);
    }
    // Ask at once which nodes have installed the view: requests may wait for that.
    let overlapping: Vec<_> = view.others().flat_map(|node| turn.cluster.links.overlapping(node).collect::<Vec<_>>()).collect();
    for link in overlapping {
        if turn.cluster.links.link(link).state == LinkState::Up {
            heartbeat::send(turn, link);
        }
    }
}

/// Removes a node that has left the ring. Returns the requests in flight to it that are lost. Replies to commands are still
/// awaited: the node may have executed them, and keeps running until all nodes know that it has left.
fn remove(turn: &mut Turn<'_>, node: PeerId) -> Vec<(Purpose, bool, Monotonic)> {
    turn.cluster.leases.remove_node(node, &turn.cluster.links);
    handoff::remove(turn, node);
    let mut lost = Vec::new();
    for link in turn.cluster.links.remove(node) {
        let was_up = turn.cluster.links.link(link).state.is_open();
        let until = turn.cluster.links.may_execute_until(link);
        let drains = was_up && !turn.is_planted(Mistake::LinksCut);
        let taken = turn.cluster.requests.take_lost(link, |purpose| !(drains && matches!(purpose, Purpose::Forward(_))));
        lost.extend(taken.into_iter().map(|purpose| (purpose, was_up, until)));
        match turn.cluster.requests.count_of(link) {
            0 => turn.cluster.links.close(link, turn.at),
            commands => turn.cluster.links.drain(link, commands, turn.at),
        }
    }
    lost
}

/// Closes a draining link to a node that has left the ring. Its unanswered requests are lost.
pub(super) fn end_drain(turn: &mut Turn<'_>, link: LinkId) {
    let until = turn.cluster.links.may_execute_until(link);
    turn.cluster.links.close(link, turn.at);
    for purpose in turn.cluster.requests.take_lost(link, |_| true) {
        responses::lost(turn, purpose, true, until);
    }
}
