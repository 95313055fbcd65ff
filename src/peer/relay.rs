//! Long answers on their way from a key's node to the client's node, with other frames between their pieces.
//!
//! ```text
//!   pushed   Reply (more) --> Reply (more) --> Reply          up to 1 MiB, under a lock, and for nodes of protocol 6: collected whole
//!   pulled   Offer -->    <-- Pull    Piece -->    <-- Pull    Last -->        only as fast as the client reads
//!
//!   meta of these `Reply` frames:  | step 1 | number of the answer 4 |
//! ```
//!
//! An offer is the reply to its request, so neither the key nor the link waits for a slow client. Each pull gets one response. If the link
//! breaks before the last piece, the client's connection is closed, as if its own node had died.
//!
//! Lives here: both ends. Not here: what the bytes are made from (`arena::deferred`), when the ends are flushed (`runtime`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::frame::{self, Frame, FrameError, Kind, ReplyFlags, Stamp};
use crate::arena::deferred::{Deferred, Progress, Source};
use crate::arena::{Arena, Body};
use crate::buffer::Buffer;
use crate::command::Value;
use crate::limits;

/// The long answers of one connection between two nodes. The side that was called sends them, the other one receives.
#[derive(Default)]
pub(crate) struct Relay {
    /// With the ids of their requests. One after the other, so that the receiver collects one at a time.
    pushed: VecDeque<(u32, Deferred)>,
    offered: BTreeMap<u32, Deferred>,
    last_number: u32,
    incoming: BTreeMap<u32, Incoming>,
    /// Pulls without a response.
    pulls_count: usize,
    /// Reviews since the last response, while one is owed.
    silent_s: u32,
    /// Reviews since the last offer or response.
    idle_s: u32,
}

/// Whether a frame is for the relay.
#[inline]
pub(crate) fn is_step(frame: &Frame<'_>) -> bool {
    frame.head.kind == Kind::Reply && !frame.meta.is_empty()
}

impl Relay {
    /// Whether it must be flushed in every turn.
    pub(crate) fn is_active(&self) -> bool {
        self.is_pushing() || !self.incoming.is_empty()
    }

    /// Whether a pulled answer has moved lately. Its reader may be on another core, which does not tell when it has room for more.
    pub(crate) fn is_flowing(&self) -> bool {
        !self.incoming.is_empty() && self.idle_s < 2
    }

    /// Whether it has pieces to send unasked.
    pub(crate) fn is_pushing(&self) -> bool {
        !self.pushed.is_empty()
    }

    /// Takes the deferred answers out of frames that are about to be sent, and offers the longest if the other node can pull.
    pub(crate) fn adopt(&mut self, can_pull: bool, stamp: Stamp, frames: &mut Buffer) {
        for inset in frames.bodies.extract_if(.., |inset| inset.body.is_deferred()).collect::<Vec<_>>() {
            let Some((id, deferred)) = frame::id_of_last(&frames.bytes[..inset.offset]).zip(inset.body.take_deferred()) else {
                continue;
            };
            let is_pulled = can_pull && inset.len() > limits::ANSWER_COPIED_BYTES_MAX && !deferred.is_urgent;
            if is_pulled && self.offered.len() < ANSWERS_MAX {
                self.last_number = self.last_number.wrapping_add(1);
                self.offered.insert(self.last_number, deferred);
                write((ReplyFlags::NONE, id), &meta(OFFER, self.last_number), b"", stamp, frames);
            } else {
                self.pushed.push_back((id, deferred));
            }
        }
    }

    /// Writes the next piece of the oldest pushed answer.
    ///
    /// # Errors
    /// Its rest will never come, and only the end of the connection can tell the other node so.
    pub(crate) fn push(&mut self, stamp: Stamp, output: &mut Buffer) -> Result<(), FrameError> {
        let Some((id, deferred)) = self.pushed.front_mut() else { return Ok(()) };
        let mut piece = Vec::with_capacity(limits::OUTPUT_TURN_BYTES_MAX);
        match deferred.write(&mut piece) {
            Progress::More if piece.is_empty() => {}
            Progress::More => write((ReplyFlags::MORE, *id), b"", &piece, stamp, output),
            Progress::Done => {
                write((ReplyFlags::NONE, *id), b"", &piece, stamp, output);
                self.pushed.pop_front();
            }
            Progress::Broken => {
                self.pushed.clear();
                return Err(FrameError("a long answer was given up"));
            }
        }
        Ok(())
    }

    /// A pull, or the word that the client has gone.
    ///
    /// # Errors
    /// It is neither.
    pub(crate) fn handle_request(&mut self, frame: &Frame<'_>, stamp: Stamp, output: &mut Buffer) -> Result<(), FrameError> {
        match read(frame)? {
            (GONE, number) => _ = self.offered.remove(&number),
            (PULL, number) => {
                let mut piece = Vec::with_capacity(limits::OUTPUT_TURN_BYTES_MAX);
                let step = match self.offered.get_mut(&number).map(|deferred| deferred.write(&mut piece)) {
                    Some(Progress::More) => PIECE,
                    Some(Progress::Done) => LAST,
                    Some(Progress::Broken) | None => GONE,
                };
                if step != PIECE {
                    self.offered.remove(&number);
                }
                write((ReplyFlags::NONE, 0), &meta(step, number), &piece, stamp, output);
            }
            _ => return Err(UNEXPECTED),
        }
        Ok(())
    }

    /// The response to a pull; or an offer, and then this gives the reply to the frame's request.
    ///
    /// # Errors
    /// It is neither, or beyond a bound.
    pub(crate) fn handle_response(&mut self, frame: &Frame<'_>, arena: &Arc<Arena>) -> Result<Option<Arc<Body>>, FrameError> {
        let (step, number) = read(frame)?;
        self.idle_s = 0;
        let is_whole = !ReplyFlags::MORE.is_in(&frame.head);
        let end = match step {
            OFFER if is_whole && self.incoming.len() < 2 * ANSWERS_MAX => {
                let incoming = Incoming::default();
                self.incoming.insert(number, incoming.clone());
                return Ok(Some(Body::defer(arena, Box::new(incoming))));
            }
            PIECE => None,
            LAST => Some(Progress::Done),
            GONE => Some(Progress::Broken),
            _ => return Err(UNEXPECTED),
        };
        self.pulls_count = self.pulls_count.checked_sub(is_whole.into()).ok_or(UNEXPECTED)?;
        self.silent_s = 0;
        // Pulls that were sent ahead are answered after the end, too.
        let Some(mut window) = self.incoming.get(&number).map(Incoming::window) else { return Ok(None) };
        if window.pulls_count == 0 || window.bytes.len() > WINDOW_BYTES_MAX {
            return Err(UNEXPECTED);
        }
        frame.value.each_slice(|slice| window.bytes.extend_from_slice(slice));
        if is_whole {
            window.pulls_count -= 1;
            window.end = window.end.or(end);
        }
        Ok(None)
    }

    /// Asks for the pieces that clients have room for, the oldest answer first, and ends the answers that are over.
    pub(crate) fn pull(&mut self, stamp: Stamp, output: &mut Buffer) {
        self.incoming.retain(|&number, incoming| {
            let mut window = incoming.window();
            if window.end.is_some() {
                return false;
            }
            if incoming.is_alone() || self.silent_s > limits::PEER_STALL_S_MAX {
                write((ReplyFlags::NONE, 0), &meta(GONE, number), b"", stamp, output);
                return false;
            }
            let pieces_count = window.bytes.len() / limits::ANSWER_PIECE_BYTES;
            while window.is_wanted && pieces_count + window.pulls_count < WINDOW_PIECES && self.pulls_count < PULLS_MAX {
                write((ReplyFlags::NONE, 0), &meta(PULL, number), b"", stamp, output);
                window.pulls_count += 1;
                self.pulls_count += 1;
            }
            true
        });
    }

    /// Once a second: see `Deferred::review`.
    pub(crate) fn review(&mut self) {
        self.idle_s = self.idle_s.saturating_add(1);
        self.silent_s += u32::from(self.pulls_count > 0);
        self.pushed.iter_mut().map(|(_, deferred)| deferred).chain(self.offered.values_mut()).for_each(Deferred::review);
    }
}

/// A pulled answer. The link holds one handle, the client's connection the other, perhaps on another core.
#[derive(Clone, Default)]
struct Incoming(Arc<Mutex<Window>>);

#[derive(Default)]
struct Window {
    bytes: Vec<u8>,
    pulls_count: usize,
    /// The client has taken all replies in front of this one.
    is_wanted: bool,
    end: Option<Progress>,
}

impl Incoming {
    fn window(&self) -> MutexGuard<'_, Window> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_alone(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl Source for Incoming {
    fn write(&mut self, output: &mut Vec<u8>) -> Progress {
        let mut window = self.window();
        window.is_wanted = true;
        output.append(&mut window.bytes);
        match window.end {
            Some(end) => end,
            None if self.is_alone() => Progress::Broken,
            None => Progress::More,
        }
    }

    /// Long enough to be pulled by the next node, too.
    fn expected_bytes(&self) -> usize {
        limits::ANSWER_COPIED_BYTES_MAX + 1
    }

    fn held_bytes(&self) -> usize {
        self.window().bytes.len()
    }
}

fn meta(step: u8, number: u32) -> [u8; 5] {
    let [a, b, c, d] = number.to_le_bytes();
    [step, a, b, c, d]
}

fn read(frame: &Frame<'_>) -> Result<(u8, u32), FrameError> {
    let (&[step, a, b, c, d], Value::Bytes(_)) = (frame.meta, frame.value) else { return Err(UNEXPECTED) };
    Ok((step, u32::from_le_bytes([a, b, c, d])))
}

/// Writes a piece in frames that need no memory of their own at the receiver. `flags` are those of the last one.
fn write((flags, id): (ReplyFlags, u32), meta: &[u8], mut piece: &[u8], stamp: Stamp, output: &mut Buffer) {
    loop {
        let (value, rest) = piece.split_at(piece.len().min(limits::INLINE_VALUE_BYTES_MAX));
        let flags = if rest.is_empty() { flags } else { ReplyFlags::MORE };
        frame::write(output, (Kind::Reply, flags.bits(), 0, id), stamp, Value::Bytes(value), |bytes| {
            bytes.extend_from_slice(meta)
        });
        if rest.is_empty() {
            return;
        }
        piece = rest;
    }
}

const OFFER: u8 = 1;
const PULL: u8 = 2;
const PIECE: u8 = 3;
const LAST: u8 = 4;
/// From either side: the answer is given up.
const GONE: u8 = 5;
const UNEXPECTED: FrameError = FrameError("an unexpected step of a long answer");

/// Pieces of one answer that are pulled ahead of its client: 224 KiB a round trip.
const WINDOW_PIECES: usize = 4;
/// Pulls under way over one link. Other replies wait behind as many pieces.
const PULLS_MAX: usize = 8;
/// Answers on offer over one link; more are pushed.
const ANSWERS_MAX: usize = 64 << 10;
/// Most bytes in one window: a piece ends with a page of elements, each of which may be as long as an item.
const WINDOW_BYTES_MAX: usize = 4 * WINDOW_PIECES * limits::ITEM_BYTES_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    /// The other released bytes are in `tests/cluster/releases`, which cannot reach these.
    #[test]
    fn steps_have_the_bytes_of_protocol_7() {
        for (byte, step) in (1..).zip([OFFER, PULL, PIECE, LAST, GONE]) {
            let mut output = Buffer::default();
            write((ReplyFlags::NONE, 0), &meta(step, 0x0607), b"x", Stamp::default(), &mut output);
            assert_eq!((output.bytes[8], &output.bytes[frame::HEAD_BYTES..]), (0x81, &[byte, 7, 6, 0, 0, b'x'][..]));
        }
    }
}
