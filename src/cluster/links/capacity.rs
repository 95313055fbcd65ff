//! How long a value another node takes in one frame. A longer one would end the link.
//!
//! ```text
//!   protocol 7:  told in the handshake
//!   protocol 6:  asked for:  an item of 8 MiB? no   4 MiB? no   2 MiB? no   1 MiB? yes   -->   frames of 2 x 1 MiB and a little
//! ```
//!
//! Lives here: the bound, and the search for it. Not here: the question on the wire (`mixed_versions`), longer copies (`replication::send`).

use crate::limits::ITEM_BYTES_MAX;
use crate::peer::frame::{VALUE_BYTES_MAX, VALUE_BYTES_SLACK, value_bytes_max};

/// The known limit on the length of the values that a node accepts.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cluster) enum Capacity {
    /// Nothing, and the node cannot be asked: every value is sent.
    #[default]
    Untold,
    /// So many bytes.
    Known(usize),
    /// Its `--max_item_size` is at least `taken` and below `refused`; the longest item that this core may have for it has `wanted` bytes.
    Sought { taken: u32, refused: Option<u32>, wanted: u32 },
}

/// Whether a value may go to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Fit {
    Fits,
    /// The node is being asked.
    Unknown,
    TooLong,
}

impl Capacity {
    /// Before the first question.
    pub(in crate::cluster) const SOUGHT: Self = Self::Sought { taken: 0, refused: None, wanted: 0 };

    /// Whether a value of this length fits. Where that is unknown, it is the next question.
    pub(in crate::cluster) fn fit(&mut self, bytes: usize) -> Fit {
        match self {
            Self::Known(bytes_max) if bytes > *bytes_max => Fit::TooLong,
            Self::Sought { .. } if bytes > VALUE_BYTES_MAX => Fit::TooLong,
            Self::Sought { taken, wanted, .. } if bytes > value_bytes_max(*taken) => {
                *wanted = (bytes.next_power_of_two().min(ITEM_BYTES_MAX) as u32).max(*wanted);
                Fit::Unknown
            }
            _ => Fit::Fits,
        }
    }

    /// Longest item of which the node takes a copy, if there is a known bound.
    pub(in crate::cluster) fn item_bytes_max(self) -> Option<u32> {
        let Self::Known(bytes_max) = self else { return None };
        Some(bytes_max.saturating_sub(VALUE_BYTES_SLACK).clamp(VALUE_BYTES_SLACK, ITEM_BYTES_MAX) as u32)
    }

    /// The length of an item that the node is to be asked about next.
    pub(in crate::cluster) fn question(self) -> Option<u32> {
        let Self::Sought { taken, refused, wanted } = self else { return None };
        let bytes = refused.map_or(wanted, |refused| refused.next_power_of_two() / 2);
        (bytes > taken.max(ASKED_BYTES_MIN)).then_some(bytes)
    }

    /// The node has told whether it takes an item of this length.
    pub(in crate::cluster) fn note_answer(&mut self, bytes: u32, is_taken: bool) {
        let Self::Sought { taken, refused, .. } = self else { return };
        match is_taken {
            true => *taken = bytes,
            false => *refused = Some(bytes),
        }
        if let Self::Sought { taken, refused: Some(_), .. } = *self
            && self.question().is_none()
        {
            *self = Self::Known(value_bytes_max(taken));
        }
    }
}

/// Shorter items are not asked about, in bytes: every node takes frames of twice this length.
const ASKED_BYTES_MIN: u32 = VALUE_BYTES_SLACK as u32 / 2;
