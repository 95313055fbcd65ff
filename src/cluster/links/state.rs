//! The states of a link, and their meaning for a request.
//!
//! Lives here: these two enums. Not here: the changes of state (`links`).

use super::LinkId;
use crate::time::Monotonic;

/// Where a link stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Never needed so far, or not for long.
    Idle,
    /// Being made for the first time, since this millisecond: requests wait for it.
    Connecting(Monotonic),
    /// There.
    Up,
    /// Away. Tried again after this millisecond, when something is to be sent.
    Down(Monotonic),
    /// Away, and being made again since this millisecond.
    Probing(Monotonic),
    /// Its node is about to end, or not in the ring any more. What was sent is answered until this millisecond, and nothing else goes there.
    Draining(Monotonic),
    /// Its node is not in the ring any more.
    Removed,
}

impl LinkState {
    /// Whether the other side is taken to be away.
    pub fn is_away(self) -> bool {
        matches!(self, Self::Down(_) | Self::Probing(_) | Self::Draining(_) | Self::Removed)
    }

    /// Whether what was sent may have arrived, and is answered.
    pub(in crate::cluster) fn is_open(self) -> bool {
        matches!(self, Self::Up | Self::Draining(_))
    }
}

/// Whether requests may go to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// They may.
    There(LinkId),
    /// How many cores it has is not known yet: its first link is being made.
    Unknown,
    /// It is away.
    Away,
}

impl Reach {
    /// The link that requests may go over.
    #[inline]
    pub fn link(self) -> Option<LinkId> {
        match self {
            Self::There(link) => Some(link),
            Self::Unknown | Self::Away => None,
        }
    }
}
