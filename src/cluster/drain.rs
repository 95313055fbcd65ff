//! A planned stop: what other nodes have sent here is answered, so that none of it is left in doubt.
//!
//! ```text
//!   this node    takes no more commands of other nodes: they are refused, and go on elsewhere         what was begun is finished, and copied
//!                all its cores have finished --GO AWAY--> over every link that others have made
//!   others       GO AWAY: they send nothing new, and answer for that node at once, for it answers alone no more
//!                all that was sent is answered: they close the link, and the node may end
//! ```
//!
//! Lives here: both sides of that. Not here: sockets (`runtime::io::event_loop::drain`), who waits for whom (`node`), what is kept for others (`handoff`).
//! After GOAWAY of HTTP/2 (RFC 9113, 6.8).

use super::links::{LinkId, LinkState};
use super::{Cluster, Turn};
use crate::buffer::Buffer;
use crate::command::Value;
use crate::peer::frame::{self, Kind};

/// How far a core is with its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Drain {
    /// It serves.
    #[default]
    No,
    /// It takes no commands of other nodes, and finishes what it coordinates.
    Finishing,
    /// It coordinates nothing any more: what its own clients ask goes to other nodes.
    Finished,
    /// It runs on, but its ring does not count it as a member (`outside`): it coordinates nothing, even if no other node is there.
    Outside,
}

/// Whether this core coordinates nothing, and has no copies under way.
pub(super) fn has_finished(turn: &Turn<'_>) -> bool {
    let Cluster { operations, writes, flushes, waiting, .. } = &*turn.cluster;
    !operations.coordinates_any() && writes.is_empty() && flushes.len() == 0 && waiting.len() == 0
}

/// Tells another node that this one ends.
pub(super) fn write_go_away(turn: &Turn<'_>, output: &mut Buffer) {
    frame::write(output, (Kind::GoAway, 0, 0, 0), turn.stamp(), Value::EMPTY, |_| {});
}

/// The node at the other end of a link ends. It answers what was sent, and acts for no key any more.
pub(super) fn on_go_away(turn: &mut Turn<'_>, link: LinkId) {
    if turn.cluster.links.link(link).state != LinkState::Up {
        return;
    }
    let Cluster { links, leases, uncommitted, .. } = &mut *turn.cluster;
    let node = links.link(link).node;
    uncommitted.commit_all(node);
    links.finish(link, turn.at);
    leases.forget_grant(node);
    leases.on_link_lost(link, links, turn.at);
}
