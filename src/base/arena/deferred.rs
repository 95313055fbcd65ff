//! Long answers whose bytes are written piece by piece, as their reader takes them.
//!
//! ```text
//!   Source (a snapshot of a collection, finished bytes, another node) --> Deferred --in a Body--> the socket's owner takes it out
//! ```
//!
//! A deferred answer travels in a [`super::Body`], so it keeps its place among other replies, on any core. The memory that it alone keeps
//! alive counts against the node's limit.
//!
//! Lives here: the contract, the count and its bound. Not here: snapshots (`types`), relays (`peer`), sockets (`runtime`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Arena, Charge, Purpose};
use crate::limits::{ANSWER_PIECE_BYTES, ANSWERS_HELD_BYTES_MIN};

/// Writes a long answer.
pub trait Source: Send {
    /// Appends the next piece, of about `limits::ANSWER_PIECE_BYTES`. It is empty while the bytes are on their way from another node.
    fn write(&mut self, output: &mut Vec<u8>) -> Progress;
    /// About how long the whole answer is.
    fn expected_bytes(&self) -> usize;
    /// Memory that would be free without it, in bytes.
    fn held_bytes(&self) -> usize;
}

/// How far an answer has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// More follows.
    More,
    /// This was the last piece.
    Done,
    /// The rest will never come: the client's connection must be closed.
    Broken,
}

/// A source, and its count in the node's memory.
pub(crate) struct Deferred {
    /// `None` once it was given up.
    source: Option<Box<dyn Source>>,
    arena: Arc<Arena>,
    charge: Charge,
    /// No piece was asked for since the last review.
    is_stalled: bool,
    /// See `Body::hurry`.
    pub(crate) is_urgent: bool,
}

impl Deferred {
    pub(super) fn new(arena: &Arc<Arena>, source: Option<Box<dyn Source>>) -> Self {
        let mut deferred = Self {
            source,
            arena: arena.clone(),
            charge: Charge::new(Purpose::LongReplies),
            is_stalled: false,
            is_urgent: false,
        };
        deferred.charge();
        deferred
    }

    /// See [`Source::write`].
    pub(crate) fn write(&mut self, output: &mut Vec<u8>) -> Progress {
        self.is_stalled = false;
        self.source.as_mut().map_or(Progress::Broken, |source| source.write(output))
    }

    /// Appends all pieces that can be had now.
    pub(crate) fn write_available(&mut self, output: &mut Vec<u8>) -> Progress {
        loop {
            let (before, progress) = (output.len(), self.write(output));
            if progress != Progress::More || output.len() == before {
                return progress;
            }
        }
    }

    /// Once a second: counts again, for a snapshot grows as its collection changes. Gives the answer up if its reader has stopped while
    /// other answers hold more than their bound.
    pub(crate) fn review(&mut self) {
        self.charge();
        let is_heavy = self.charge.bytes() > HEAVY_BYTES;
        if std::mem::replace(&mut self.is_stalled, true) && is_heavy && !has_room(&self.arena, self.charge.bytes()) {
            self.give_up();
        }
    }

    /// Puts another source in front of its own.
    pub(super) fn wrap(&mut self, wrap: impl FnOnce(Box<dyn Source>) -> Box<dyn Source>) {
        self.source = self.source.take().map(wrap);
    }

    /// Its source, unless it was given up. The count ends.
    pub(crate) fn into_source(self) -> Option<Box<dyn Source>> {
        self.source
    }

    fn give_up(&mut self) {
        self.source = None;
        self.charge();
    }

    fn charge(&mut self) {
        let held = self.source.as_ref().map_or(0, |source| size_of::<Self>() + source.held_bytes());
        self.charge.resize(&self.arena, held);
    }
}

/// Whether the node's long answers, but for one of `own_bytes`, hold less than their bound: half of the memory.
pub(crate) fn has_room(arena: &Arena, own_bytes: usize) -> bool {
    arena.answers_bytes().saturating_sub(own_bytes) < bytes_max(arena)
}

/// The bound for all long answers of a node, and again for all that it holds for its connections.
#[inline]
pub(crate) fn bytes_max(arena: &Arena) -> usize {
    bytes_max_of(arena.limit_bytes())
}

/// The bound for one answer that is built whole. The largest item always fits.
#[inline]
pub(crate) fn answer_bytes_max(memory_bytes: usize, item_bytes_max: usize) -> usize {
    bytes_max_of(memory_bytes).max(2 * item_bytes_max)
}

#[inline]
fn bytes_max_of(memory_bytes: usize) -> usize {
    (memory_bytes / 2).max(ANSWERS_HELD_BYTES_MIN)
}

/// Sources, each with the offset in finished bytes at which it belongs. Offsets rise.
pub(crate) type Gaps = VecDeque<(usize, Box<dyn Source>)>;

/// Finished bytes with sources between them: a transaction may read several collections.
pub(crate) struct Spliced {
    bytes: Vec<u8>,
    written: usize,
    gaps: Gaps,
}

impl Spliced {
    pub(crate) fn new(bytes: Vec<u8>, gaps: Gaps) -> Box<Self> {
        Box::new(Self { bytes, written: 0, gaps })
    }
}

impl Source for Spliced {
    fn write(&mut self, output: &mut Vec<u8>) -> Progress {
        let next_gap = self.gaps.front().map_or(usize::MAX, |(offset, _)| *offset).clamp(self.written, self.bytes.len());
        let end = next_gap.min(self.written + ANSWER_PIECE_BYTES);
        output.extend_from_slice(&self.bytes[self.written..end]);
        self.written = end;
        if let Some((_, source)) = self.gaps.front_mut().filter(|_| end == next_gap) {
            match source.write(output) {
                Progress::Done => _ = self.gaps.pop_front(),
                progress => return progress,
            }
        }
        if self.gaps.is_empty() && end == self.bytes.len() { Progress::Done } else { Progress::More }
    }

    fn expected_bytes(&self) -> usize {
        self.bytes.len() + self.gaps.iter().map(|(_, source)| source.expected_bytes()).sum::<usize>()
    }

    fn held_bytes(&self) -> usize {
        self.bytes.len() + self.gaps.iter().map(|(_, source)| source.held_bytes()).sum::<usize>()
    }
}

/// An answer that holds less is never given up: that would free next to nothing.
const HEAVY_BYTES: usize = 8 * ANSWER_PIECE_BYTES;
