//! A node that its ring does not count as a member coordinates no key.
//!
//! ```text
//!   most members refuse it, and most have never accepted it   -->  its clients get errors, until enough members accept it or go down
//!   its log has failed, and most members count it as down     -->  its clients' requests go to the others
//!   the ring has removed it                                   -->  the same, and it delivers only the writes that the others lack
//! ```
//!
//! Its values would be stale, and nobody else would see its writes. A node that was accepted once serves on when it is refused, as in
//! a split: an expired certificate must not stop all nodes. A removed node keeps its last view, under which it hands nothing over.
//!
//! Lives here: these three states. Not here: readiness (`node::ring::refusals`), the new start of a removed node (`node::ring::members`).

use super::drain::Drain;
use super::inbound::responses;
use super::links::{LinkId, LinkState};
use super::near_cache::invalidation;
use super::view::PeerId;
use super::{Cluster, Turn, handoff};

/// The standing of this node in its ring, as one core knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Standing {
    #[default]
    Starting,
    /// It has agreed with more than half of the nodes, itself included.
    Accepted,
    Removed,
}

/// Decides whether this core coordinates keys, unless the node is removed or about to end.
pub(super) fn look(turn: &mut Turn<'_>) {
    if turn.cluster.standing == Standing::Removed || !matches!(turn.cluster.drain, Drain::No | Drain::Outside) {
        return;
    }
    let Cluster { links, view, standing, .. } = &mut *turn.cluster;
    if *standing == Standing::Starting {
        let accepting_count = links.others().filter(|&node| links.agreement(node).is_some()).count();
        if accepting_count > 0 && 2 * (accepting_count + 1) > view.nodes.len() {
            *standing = Standing::Accepted;
        }
    }
    if is_refused(turn) || is_replaced(turn) { step_outside(turn) } else { turn.cluster.drain = Drain::No }
}

fn step_outside(turn: &mut Turn<'_>) {
    if turn.cluster.drain == Drain::No {
        turn.cluster.drain = Drain::Outside;
        // Near caches and blocked clients would wait for changes that other nodes make from now on.
        invalidation::end_all(turn);
    }
}

fn is_refused(turn: &Turn<'_>) -> bool {
    turn.cluster.standing == Standing::Starting && are_most(turn, |node| turn.cluster.links.refusal(node).is_some())
}

/// Whether the others have taken this core's keys over for its failed log. They do not if their own logs have failed too.
fn is_replaced(turn: &Turn<'_>) -> bool {
    let Cluster { links, failure_reports, .. } = &*turn.cluster;
    let has_rejected = |link: LinkId| links.link(link).state == LinkState::Up && failure_reports.has_rejected_us(link);
    turn.engine.has_failed_log() && are_most(turn, |node| links.overlapping(node).any(has_rejected))
}

fn are_most(turn: &Turn<'_>, is_counted: impl Fn(PeerId) -> bool) -> bool {
    2 * turn.cluster.links.others().filter(|&node| is_counted(node)).count() > turn.cluster.view.nodes.len()
}

/// The ring has removed this node.
pub(super) fn on_removed(turn: &mut Turn<'_>) {
    turn.cluster.standing = Standing::Removed;
    step_outside(turn);
    handoff::on_removed(turn);
    responses::retry(turn);
}
