//! Postpones the sending of a replica until its value has been read from flash.
//!
//! ```text
//!   send --> cold: the read begins --+-- read: the present version is sent, and the value stays cold
//!                                    +-- evicted, not repaired, or too slow: the replica counts as lost with its link
//! ```
//!
//! Its sender counts a postponed replica as in flight, so the window of a handoff also bounds its reads. A lost one leaves a hint
//! or a dirty partition. If its item may not be evicted, a change of the ring is held, and the operator is told the key.
//!
//! Lives here: the queue. Not here: its progress (`resume`), the frames (`replication::send`), the consequences of a loss (`inbound::responses`).

use crate::cluster::Turn;
use crate::cluster::links::LinkId;
use crate::cluster::state::requests::Purpose;
use crate::cluster::view::PeerId;
use crate::engine::flash::{Fetch, Urgency};
use crate::key::Key;
use crate::limits;
use crate::time::Monotonic;
use crate::version::Version;

/// The replicas that wait for their values, oldest first.
#[derive(Default)]
pub(super) struct Postponed(pub Vec<Outgoing>);

pub(super) struct Outgoing {
    pub key: Box<[u8]>,
    pub to: OwnedDestination,
    pub purpose: Purpose,
    pub since: Monotonic,
    /// When its read has failed.
    pub failed_at: Option<Monotonic>,
}

/// A `send::Destination` that outlives its caller.
pub(in crate::cluster) struct OwnedDestination {
    pub node: PeerId,
    pub link: LinkId,
    pub is_replayed: bool,
    pub uses: u8,
    pub exempt: bool,
    pub missing: Box<[u64]>,
    pub committed_through: Option<Version>,
}

impl Postponed {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Begins to read the value of a key if it is cold. Returns whether its replica must be postponed.
#[inline(never)]
pub(in crate::cluster) fn must_wait(turn: &mut Turn<'_>, key: &Key<'_>, is_replayed: bool) -> bool {
    matches!(turn.engine.fetch_replica(key, urgency(is_replayed), turn.now), Fetch::Waiting | Fetch::Unreadable)
}

pub(in crate::cluster) fn postpone(turn: &mut Turn<'_>, key: &Key<'_>, to: OwnedDestination, purpose: Purpose) {
    let postponed = &mut turn.cluster.flash.replicas.0;
    // Only read repairs have no bound of their own, and nothing waits for them.
    if postponed.len() < limits::PEER_OPERATIONS_MAX || !matches!(purpose, Purpose::Repair) {
        postponed.push(Outgoing { key: key.bytes.into(), to, purpose, since: turn.at, failed_at: None });
    }
}

/// Takes the purposes of the replicas that wait for a link that is lost.
pub(in crate::cluster) fn take_lost(turn: &mut Turn<'_>, link: LinkId) -> Vec<Purpose> {
    turn.cluster.flash.replicas.0.extract_if(.., |outgoing| outgoing.to.link == link).map(|lost| lost.purpose).collect()
}

pub(super) fn urgency(may_yield: bool) -> Urgency {
    if may_yield { Urgency::Background } else { Urgency::Client }
}
