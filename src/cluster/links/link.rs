//! One link: its state, and the rest that it needs once it is used.
//!
//! A core has an entry for every core of the ring, and uses one for each node. So an entry is small, and its `Activity` is made at the first
//! use: in a ring of 200 nodes with 32 cores, a core has 6,368 entries and 199 activities.
//!
//! Lives here: these fields. Not here: the changes of state (`links`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::congestion::Congestion;
use super::probation::Health;
use super::{LinkState, SendBuffer};
use crate::cluster::view::PeerId;
use crate::limits;
use crate::peer::agreement::Agreement;
use crate::time::Monotonic;

/// A link to one core of another node.
pub struct Link {
    /// The node.
    pub node: PeerId,
    /// Which of its cores.
    pub core: u16,
    /// Where it stands.
    pub state: LinkState,
    /// Requests under way.
    pub outstanding: u32,
    pub(super) activity: Option<Box<Activity>>,
}

/// The output, the agreement and the timers of a link that was used.
pub(super) struct Activity {
    pub outgoing: SendBuffer,
    /// Of its last handshake, if the other node has other commands than this one.
    pub other_tables: Option<Arc<Agreement>>,
    /// By its last handshake, the other core takes `Feature::BatchedCopies`.
    pub takes_batched_copies: bool,
    /// The same for `Feature::Units`.
    pub takes_units: bool,
    /// The ids of the scripts whose texts have crossed it; `None` without `Feature::KnownScripts`.
    pub sent_scripts: Option<BTreeSet<u64>>,
    /// From then on, reads of other cores' keys may go over it: see `cross_core`.
    pub shares_from: Monotonic,
    /// It stands in `LinkOutputs::ready`.
    pub is_ready: bool,
    /// See `Links::set_relaying`.
    pub is_relaying: bool,
    /// When something was last heard, or expected from.
    pub heard_at: Monotonic,
    /// The last arrival of a part of a handshake.
    pub handshake_at: Monotonic,
    /// Until then silence is no failure: a long request is on its way, and heartbeats wait behind it.
    pub busy_until: Monotonic,
    /// The other core's clock when it was last heard, and when that was; 0 before.
    pub their_ms: u32,
    pub their_ms_at: Monotonic,
    /// When it was last asked because commands wait for its clock.
    pub clock_requested_at: Monotonic,
    pub pinged_at: Monotonic,
    pub backoff_ms: u64,
    /// It is away, but its node may be there: until it is up or has failed, nobody stands in for it.
    pub reconnecting: Option<Sign>,
    /// When that was seen.
    pub reconnecting_since: Monotonic,
    /// Until this time, contact from the node does not trigger a reconnect: the last attempt failed. The next time, for
    /// `contact_ignored_ms`.
    pub contact_ignored_until: Monotonic,
    pub contact_ignored_ms: u64,
    /// When it was last made, and how often in a row it broke soon after that.
    pub up_at: Monotonic,
    pub short_lives: u32,
    pub health: Health,
    pub congestion: Congestion,
}

/// The reason to think that a node is there although a link to it is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    /// The link has just broken; it was not silent.
    Break,
    /// The node has made contact.
    Contact,
}

impl Link {
    /// Never needed so far.
    pub(super) fn new(node: PeerId, core: u16) -> Self {
        Self { node, core, state: LinkState::Idle, outstanding: 0, activity: None }
    }

    #[inline(always)]
    pub(super) fn activity_mut(&mut self) -> &mut Activity {
        self.activity.get_or_insert_with(Activity::boxed)
    }

    /// Whether it is away, and its node may be there.
    #[inline]
    pub(super) fn is_reconnecting(&self) -> bool {
        self.activity.as_ref().is_some_and(|activity| activity.reconnecting.is_some())
    }

    /// Its node may be there: nobody stands in for it until the next try has ended, which may begin at once.
    pub(super) fn reconnect(&mut self, sign: Sign, at: Monotonic) {
        let since = match &mut self.state {
            LinkState::Down(until) => {
                *until = Monotonic::LONG_AGO;
                at
            }
            // That began before, if only in the same millisecond.
            _ => at + 1,
        };
        let activity = self.activity_mut();
        (activity.reconnecting, activity.reconnecting_since) = (Some(sign), since);
    }
}

impl Activity {
    /// That of a link that was never used.
    #[cold]
    pub fn boxed() -> Box<Self> {
        Box::new(Self {
            outgoing: SendBuffer::default(),
            other_tables: None,
            takes_batched_copies: false,
            takes_units: false,
            sent_scripts: None,
            shares_from: Monotonic::NEVER,
            is_ready: false,
            is_relaying: false,
            heard_at: Monotonic::LONG_AGO,
            handshake_at: Monotonic::LONG_AGO,
            busy_until: Monotonic::LONG_AGO,
            their_ms: 0,
            their_ms_at: Monotonic::LONG_AGO,
            clock_requested_at: Monotonic::LONG_AGO,
            pinged_at: Monotonic::LONG_AGO,
            backoff_ms: limits::PEER_BACKOFF_MS_MIN,
            reconnecting: None,
            reconnecting_since: Monotonic::LONG_AGO,
            contact_ignored_until: Monotonic::LONG_AGO,
            contact_ignored_ms: limits::PEER_CONTACT_IGNORED_MS_MIN,
            up_at: Monotonic::LONG_AGO,
            short_lives: 0,
            health: Health::default(),
            congestion: Congestion::default(),
        })
    }

    /// Whether contact from the node triggers a reconnect now.
    pub fn heeds_contact(&self, at: Monotonic) -> bool {
        at >= self.contact_ignored_until && !self.has_had_contact()
    }

    /// Whether the link is being made again because its node has made contact.
    pub fn has_had_contact(&self) -> bool {
        self.reconnecting == Some(Sign::Contact)
    }
}

const _: () = assert!(size_of::<Link>() <= 32);
