//! Elements of a large collection as they were when a command asked for them, answered while the client reads.
//!
//! ```text
//!   collection:  | chunk | chunk' | chunk |        a write copies the one chunk that it changes
//!   snapshot:       ^      chunk     ^             so the answer is that of one moment, and no writer waits for a reader
//! ```
//!
//! Lives here: the walk over frozen pages. Not here: sharing (`page`), the answer's way to its client (`arena::deferred`).

use std::marker::PhantomData;

use super::page::Frozen;
use super::run::{Layout, Run};
use crate::arena::deferred::{Progress, Source};
use crate::call::{Answer, Protocol};
use crate::limits;

/// Some elements in the order of their answer.
pub(crate) struct Snapshot<L> {
    pub(super) pages: Frozen,
    /// Numbers of the pages that are still to be read.
    pub(super) order: Box<dyn Iterator<Item = usize> + Send>,
    /// Elements of the next page that lie before the first one wanted.
    pub(super) skipped: usize,
    /// Elements that are still to be written.
    pub(super) count: usize,
    pub(super) is_reversed: bool,
    pub(super) expected_bytes: usize,
    pub(super) layout: PhantomData<L>,
}

/// About how long the answer with `count` of all elements is, if that is too long to be written at once.
#[inline]
pub(super) fn long_bytes(count: usize, all_count: usize, all_bytes: usize) -> Option<usize> {
    let bytes = count * (all_bytes / all_count.max(1) + FRAMING_BYTES);
    (bytes > limits::ANSWER_AT_ONCE_BYTES_MAX).then_some(bytes)
}

impl<L: Layout> Snapshot<L> {
    /// The answer in which `show` writes each element.
    pub(crate) fn answer(self, protocol: Protocol, show: impl Show) -> Box<dyn Source> {
        Box::new(Shown { snapshot: self, protocol, show })
    }
}

/// Writes one element of an answer.
pub(crate) trait Show: Fn(&mut Answer<'_>, &[u8]) + Send + 'static {}

impl<F: Fn(&mut Answer<'_>, &[u8]) + Send + 'static> Show for F {}

struct Shown<L, S> {
    snapshot: Snapshot<L>,
    protocol: Protocol,
    show: S,
}

impl<L: Layout, S: Show> Source for Shown<L, S> {
    fn write(&mut self, output: &mut Vec<u8>) -> Progress {
        let Snapshot { pages, order, skipped, count, is_reversed, .. } = &mut self.snapshot;
        let end = output.len() + limits::ANSWER_PIECE_BYTES;
        while *count > 0 && output.len() < end {
            let Some(page) = order.next() else { return Progress::Broken };
            let mut run = Run::<L>::new(pages.get(page).bytes());
            let elements: &mut dyn Iterator<Item = &[u8]> = if *is_reversed { &mut run.backwards() } else { &mut run };
            let mut answer = Answer::new(output, self.protocol);
            for element in elements.skip(std::mem::take(skipped)).take(*count) {
                (self.show)(&mut answer, element);
                *count -= 1;
            }
        }
        if *count == 0 { Progress::Done } else { Progress::More }
    }

    fn expected_bytes(&self) -> usize {
        self.snapshot.expected_bytes
    }

    fn held_bytes(&self) -> usize {
        self.snapshot.pages.held_bytes()
    }
}

/// The approximate number of bytes that the protocol adds to an element.
const FRAMING_BYTES: usize = 8;
