//! The frames that wait to be sent over a link.
//!
//! ```text
//!   | .. | SYNC | PUTS, open |      | BATCH | BATCH, open |
//!            `frames`                     `commands`          sent in this order
//! ```
//!
//! Commands and copies alternate on a busy link, and each would close the other's open frame. So batched commands wait apart, and batched copies
//! overtake them. That is no new order: a command may wait at its receiver, and a copy never does. Nothing else overtakes anything.
//!
//! Lives here: the two buffers, and units in them. Not here: the layout of frames (`peer::frame`), the ids of requests (`state::requests`).

use std::collections::BTreeSet;

use super::{LinkId, LinkState, Links};
use crate::buffer::Buffer;
use crate::peer::frame::{OpenBatch, OpenCopies, OpenUnit};

/// The output of one link.
#[derive(Default)]
pub(in crate::cluster) struct SendBuffer {
    pub frames: Buffer,
    pub commands: Buffer,
    /// The last frame of `commands`, if more may be added.
    pub batch: Option<OpenBatch>,
    /// The last frame of `frames`, if copies may be added.
    pub copies: Option<OpenCopies>,
}

impl SendBuffer {
    /// The place for a frame that follows all earlier ones.
    #[inline]
    pub fn in_order(&mut self) -> &mut Buffer {
        (self.batch, self.copies) = (None, None);
        if !self.commands.bytes.is_empty() {
            self.frames.append(&mut self.commands);
        }
        &mut self.frames
    }

    pub fn is_empty(&self) -> bool {
        self.frames.bytes.is_empty() && self.commands.bytes.is_empty()
    }

    /// Moves all frames behind `output`.
    pub fn take(&mut self, output: &mut Buffer) {
        (self.batch, self.copies) = (None, None);
        output.append(&mut self.frames);
        output.append(&mut self.commands);
    }

    pub fn clear(&mut self) {
        (self.batch, self.copies) = (None, None);
        self.frames.clear();
        self.commands.clear();
    }
}

impl Links {
    /// Begins a unit on a link that is up, if its node knows units.
    pub(in crate::cluster) fn begin_unit(&mut self, link: LinkId) -> Option<OpenUnit> {
        let is_possible = self.link(link).state == LinkState::Up && self.activity(link).takes_units;
        is_possible.then(|| OpenUnit::begin(self.activity_mut(link).outgoing.in_order()))
    }

    pub(in crate::cluster) fn end_unit(&mut self, link: LinkId, unit: OpenUnit) {
        unit.end(self.activity_mut(link).outgoing.in_order());
    }

    /// See `Activity::sent_scripts`.
    pub(in crate::cluster) fn sent_scripts(&mut self, link: LinkId) -> Option<&mut BTreeSet<u64>> {
        self.activity_mut(link).sent_scripts.as_mut()
    }
}
