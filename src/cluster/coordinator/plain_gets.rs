//! Places or forwards a plain get, whose key's first owner the caller has looked up.
//!
//! ```text
//!   first owner:  this node     --> place: this core, another core, or an operation
//!                 another node  --> forward as a plain request, or else an operation
//! ```
//!
//! Most requests of a ring are such gets. The steps are those of any command, but inlined for one verb, so that the compiler drops
//! the conditions that concern other verbs.
//!
//! Lives here: these two entry points. Not here: the rules themselves (`coordinator`, `forward`), the reply (`inbound`).

use super::{Direction, direct_anywhere_to, forward, reads};
use crate::cluster::drain::Drain;
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Origin, Turn};
use crate::command::Command;
use crate::key::{self, Encoding, Key};
use crate::protocol::Framing;
use crate::routing::{Place, Ticket};

/// The node that coordinates a key while it is reachable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FirstOwner {
    Me,
    Other(PeerId),
    /// A pin allows only nodes that have left the ring.
    Nobody,
}

impl FirstOwner {
    #[inline(always)]
    pub(crate) fn of(cluster: &mut Cluster, hash: u64) -> Self {
        let Cluster { cache, view, .. } = cluster;
        match cache.first_of(&view.ring, key::bucket_of(hash, view.ring.buckets())) {
            None => Self::Nobody,
            first if first == view.me_index => Self::Me,
            Some(first) => Self::Other(view.peer(first)),
        }
    }
}

/// Equals `coordinator::place` for a plain get of a key whose first owner is this node.
#[inline(always)]
pub(crate) fn place(turn: &mut Turn<'_>, key: &Key<'_>) -> Option<Place> {
    let cluster = &*turn.cluster;
    if cluster.drain != Drain::No || cluster.operations.has(key) || cluster.holds.has(key) {
        return None;
    }
    let core = turn.routes.core_of(key.hash);
    if core != turn.core {
        return Some(Place::Core(core));
    }
    if !is_readable(turn, key) {
        return place_as_command(turn, key);
    }
    turn.cluster.active_now(turn.at);
    debug_assert!(place_as_command(turn, key) == Some(Place::Here));
    Some(Place::Here)
}

/// True only if no node, near cache, upstream or disk has a say in a get of this core's key.
#[inline(always)]
fn is_readable(turn: &mut Turn<'_>, key: &Key<'_>) -> bool {
    let cluster = &*turn.cluster;
    let has_no_replicas = || cluster.view.ring.redundancy() == 1 && !cluster.is_changing();
    cluster.leases.has_all(turn.at)
        && cluster.leases.missing_count() == 0
        && !(cluster.readers.is_on() || turn.engine.key_has_upstream(key) || turn.engine.has_stubs())
        && key.encoding == Encoding::Plain
        && (has_no_replicas()
            || reads::has_lost_nothing(turn)
            || turn.engine.contains(key, turn.now)
            || reads::takes_miss(turn, key))
}

#[inline(never)]
fn place_as_command(turn: &mut Turn<'_>, key: &Key<'_>) -> Option<Place> {
    super::place(turn, &Command::plain_get(*key))
}

/// Forwards a plain get of this core's client to `owner`, its key's first owner. False if it must go through `Turn::submit`.
#[inline(always)]
pub(crate) fn forward(turn: &mut Turn<'_>, ticket: Ticket, key: &Key<'_>, framing: &Framing<'_>, owner: PeerId) -> bool {
    let command = &Command::plain_get(*key);
    turn.cluster.takes_plain(key.whole_hash(), command, framing.words)
        && match direct_anywhere_to(turn, key.hash, Some(owner), 0, true) {
            Direction::Node(link) => forward::send_plain(turn, Origin::Connection(ticket), command, framing, link),
            _ => false,
        }
}
