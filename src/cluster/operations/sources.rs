//! The last request of each connection in a long chain, so that a new request finds its predecessor without a walk.
//!
//! ```text
//!   chain of a key:   | A1 | B1 | A2 | C1 |        last: A -> A2, B -> B1, C -> C1
//! ```
//!
//! Lives here: whose order a request keeps, and that map. Not here: the chains (`operations`).

use std::collections::HashMap;

use crate::cluster::origin::Origin;
use crate::routing::ShardId;

/// Whose order a request keeps: the connection that it came over.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Source {
    Connection(u32),
    /// By the descriptor of its socket: also where that core gives a request on that it had taken itself.
    Core(ShardId, i32),
    Peer(u32),
    Nobody,
}

impl Source {
    pub(super) fn of(origin: &Origin) -> Self {
        match origin {
            Origin::Connection(ticket) => Self::Connection(ticket.connection),
            Origin::Core(core, ticket) => Self::Core(*core, ticket.descriptor),
            Origin::Peer(request) => Self::Peer(request.connection),
            Origin::Control(_) => Self::Nobody,
        }
    }
}

/// The place of the last request, by the hash of the key and the source.
pub(super) type LastRequests = HashMap<(u64, Source), u32, ahash::RandomState>;

/// Requests of other sources that a new one walks past, at most. Then its chain enters the map, and stays there until it is empty.
pub(super) const WALK_MAX: usize = 16;
