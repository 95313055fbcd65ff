//! Packs records into frames, and queues the frames until the disk takes them.
//!
//! ```text
//!   queue: | frame | frame | a pinned value |      open frame: | header | turns that have ended | the open turn |
//! ```
//!
//! A frame that contains the end of a turn is cut there, so an ended turn never waits for a later one. A key is never split:
//! in a small log, the frame of a long key is longer than the others.
//!
//! Lives here: buffers, and the splitting of long values. Not here: when frames are written (`tail`), their headers (`frame`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::ask::Blocks;
use super::epochs::Epoch;
use super::frame::HEADER_BYTES;
use super::record::{self, EPOCH, FIELDS_BYTES_MAX, LONG, OPENING_BYTES, PIECE, Record};
use crate::arena::Body;
use crate::command::Value;
use crate::limits::{DISK_BLOCK_BYTES, DISK_QUEUED_FRAMES_MAX, ITEM_KEY_BYTES_MAX};
use crate::version::Version;

/// A position in a log: the number of turns that have appended a record. Cleaning's appends do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u64);

/// The state of a log at the end of a turn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark {
    /// The mark's sequence number.
    pub serial: u64,
    pub position: Position,
    pub clock: Version,
    /// The sequence of the oldest file that recovery needs.
    pub oldest: u64,
    /// The `oldest` that was durable already. Files below it are reused once this mark is durable too: two frames then record it,
    /// so bit rot in one of them cannot make recovery miss a file.
    pub released: u64,
}

/// A frame's records, after space for its header.
pub(super) struct Frame {
    pub blocks: Blocks,
    /// The turn that ends with the frame.
    pub mark: Option<Mark>,
}

enum Queued {
    Frame(Frame),
    /// The rest of a long value from an offset on, which is copied only when the disk is ready for it.
    Body(Arc<Body>, usize),
}

pub(super) struct Framer {
    frame_bytes: usize,
    open: Blocks,
    /// The last end of a turn within `open`.
    ended: Option<(usize, Mark)>,
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    free: Vec<Blocks>,
    /// Memory for several frames in one write; `None` until a disk has fallen behind, and during that write.
    joined: Option<Blocks>,
}

impl Framer {
    pub fn new(frame_bytes: usize) -> Self {
        let mut open = Blocks::with_capacity(frame_bytes.max(LONG_KEY_FRAME_BYTES));
        open.resize(HEADER_BYTES);
        Self { frame_bytes, open, ended: None, queue: VecDeque::new(), queued_bytes: 0, free: Vec::new(), joined: None }
    }

    pub fn has_room(&self) -> bool {
        self.queue.len() < DISK_QUEUED_FRAMES_MAX && self.queued_bytes < DISK_QUEUED_FRAMES_MAX * self.frame_bytes
    }

    /// The memory of the queued frames beyond their usual number. One turn may append any number of them.
    pub fn excess_bytes(&self) -> usize {
        let frames = self.queue.iter().filter_map(|queued| match queued {
            Queued::Frame(frame) => Some(frame.blocks.len()),
            Queued::Body(..) => None,
        });
        frames.sum::<usize>().saturating_sub(DISK_QUEUED_FRAMES_MAX * self.frame_bytes)
    }

    pub fn pending_bytes(&self) -> usize {
        self.queued_bytes + self.open.len() - HEADER_BYTES
    }

    /// The length of the open frame up to the end of its last turn; `None` if no turn has ended in it.
    pub fn ended_bytes(&self) -> Option<usize> {
        self.ended.map(|(length, _)| length)
    }

    /// Appends a record, and returns its length in bytes.
    #[inline(always)]
    pub fn append(&mut self, record: &Record<'_>) -> usize {
        match record.as_plain() {
            Some(plain) if self.fits(plain.value.len(), self.frame_bytes - FIELDS_BYTES_MAX) => plain.encode(&mut self.open),
            _ => self.append_any(record),
        }
    }

    #[inline(never)]
    fn append_any(&mut self, record: &Record<'_>) -> usize {
        let value = record.value();
        let (value_bytes, fields_bytes) = (value.len(), record.fields_bytes_max());
        let room = if fields_bytes > FIELDS_BYTES_MAX { self.buffer_bytes() } else { self.frame_bytes } - fields_bytes;
        if !self.fits(value_bytes, room) && !self.make_room(value_bytes, room) {
            return self.append_long(record, room);
        }
        let start = self.open.len();
        record.encode_fields(&mut self.open);
        value.each_slice(|slice| self.open.put(slice));
        record::close(start, &mut self.open);
        self.open.len() - start
    }

    /// Adds the end of an epoch, with the sequence of the oldest file that the log needs at this point.
    pub fn append_epoch(&mut self, epoch: Epoch, oldest: u64) {
        let room = self.frame_bytes - FIELDS_BYTES_MAX;
        if !self.fits(0, room) {
            self.make_room(0, room);
        }
        let start = self.open.len();
        record::open(EPOCH, epoch.number, &mut self.open);
        self.open.put(&oldest.to_le_bytes());
        self.open.put(&epoch.sum.to_le_bytes());
        self.open.put(&epoch.confirmed.to_le_bytes());
        record::close(start, &mut self.open);
    }

    pub fn end_turn(&mut self, mark: Mark) {
        self.ended = Some((self.open.len(), mark));
    }

    /// Queues the ended turns of the open frame, or all of it if no turn has ended there.
    pub fn cut(&mut self) {
        let next = self.buffer();
        let mut blocks = std::mem::replace(&mut self.open, next);
        if let Some((length, _)) = self.ended {
            self.open.put(&blocks[length..]);
            blocks.resize(length);
        }
        self.queued_bytes += blocks.len();
        self.queue.push_back(Queued::Frame(Frame { blocks, mark: self.ended.take().map(|(_, mark)| mark) }));
    }

    /// An upper bound of the length of the frame that `pop` returns next.
    pub fn next_bytes(&self) -> Option<usize> {
        self.queue.front().map(|queued| match queued {
            Queued::Frame(frame) => frame.blocks.len(),
            Queued::Body(..) => self.frame_bytes,
        })
    }

    pub fn pop(&mut self) -> Option<Frame> {
        let (body, start) = match self.queue.pop_front()? {
            Queued::Body(body, start) => (body, start),
            Queued::Frame(frame) => {
                self.queued_bytes -= frame.blocks.len();
                return Some(frame);
            }
        };
        let end = body.len().min(start + self.piece_bytes());
        let mut blocks = self.buffer();
        record::open(PIECE, (body.len() - end) as u64, &mut blocks);
        body.slices_of(start..end).for_each(|slice| blocks.put(slice));
        record::close(HEADER_BYTES, &mut blocks);
        self.queued_bytes -= end - start;
        if end < body.len() {
            self.queue.push_front(Queued::Body(body, end));
        }
        Some(Frame { blocks, mark: None })
    }

    /// Whether one more frame fits into the same write as `frames`.
    pub fn may_join(&self, frames: &Blocks) -> bool {
        frames.len() + self.buffer_bytes() <= self.joined_bytes()
    }

    /// Appends the frame `next` to the frames of one write.
    pub fn join(&mut self, mut frames: Blocks, next: Blocks) -> Blocks {
        if frames.capacity() < self.joined_bytes() {
            let mut joined = self.joined.take().unwrap_or_else(|| Blocks::with_capacity(self.joined_bytes()));
            joined.resize(0);
            joined.put(&frames);
            self.recycle(std::mem::replace(&mut frames, joined));
        }
        frames.put(&next);
        self.recycle(next);
        frames
    }

    fn joined_bytes(&self) -> usize {
        (DISK_QUEUED_FRAMES_MAX - 1) * self.frame_bytes + self.buffer_bytes()
    }

    /// The length of the longest frame.
    fn buffer_bytes(&self) -> usize {
        self.frame_bytes.max(LONG_KEY_FRAME_BYTES)
    }

    /// Takes back the buffer of written frames. It keeps enough buffers for a full queue and one write.
    pub fn recycle(&mut self, blocks: Blocks) {
        if blocks.capacity() >= self.joined_bytes() {
            self.joined = Some(blocks);
        } else if self.free.len() <= DISK_QUEUED_FRAMES_MAX && blocks.capacity() >= self.buffer_bytes() {
            self.free.push(blocks);
        }
    }

    /// Whether a record fits into the open frame. `room` is the length of a frame without the record's fields.
    #[inline]
    fn fits(&self, value_bytes: usize, room: usize) -> bool {
        self.open.len() + value_bytes <= room
    }

    /// Cuts the open frame as needed, and returns whether the whole record fits now. If not, its fields fit, and no
    /// turn ends in the open frame.
    #[cold]
    fn make_room(&mut self, value_bytes: usize, room: usize) -> bool {
        if self.ended.is_some() {
            self.cut();
        }
        let is_short = value_bytes <= self.frame_bytes / 4;
        if self.open.len() > HEADER_BYTES && !self.fits(if is_short { value_bytes } else { 0 }, room) {
            self.cut();
        }
        self.fits(value_bytes, room)
    }

    #[cold]
    fn append_long(&mut self, record: &Record<'_>, room: usize) -> usize {
        let (value, mut start) = (record.value(), self.open.len());
        let mut room = room - start;
        let mut missing = value.len() - room;
        record::open(LONG, missing as u64, &mut self.open);
        record.encode_fields(&mut self.open);
        record::close(start + OPENING_BYTES, &mut self.open);
        let record_bytes = self.open.len() - start + value.len();
        if let Value::Body(body) = value
            && missing > DISK_QUEUED_FRAMES_MAX * self.frame_bytes
        {
            body.slices_of(0..room).for_each(|slice| self.open.put(slice));
            record::close(start, &mut self.open);
            self.cut();
            self.queued_bytes += missing;
            self.queue.push_back(Queued::Body(Arc::clone(body), room));
            return record_bytes;
        }
        value.each_slice(|mut slice| {
            while let Some(front) = slice.split_off(..room.min(slice.len())) {
                self.open.put(front);
                room -= front.len();
                if slice.is_empty() {
                    break;
                }
                record::close(start, &mut self.open);
                self.cut();
                (start, room) = (HEADER_BYTES, self.piece_bytes());
                missing = missing.saturating_sub(room);
                record::open(PIECE, missing as u64, &mut self.open);
            }
        });
        record::close(start, &mut self.open);
        record_bytes
    }

    fn piece_bytes(&self) -> usize {
        self.frame_bytes - HEADER_BYTES - OPENING_BYTES
    }

    fn buffer(&mut self) -> Blocks {
        let mut blocks = self.free.pop().unwrap_or_else(|| Blocks::with_capacity(self.buffer_bytes()));
        blocks.resize(HEADER_BYTES);
        blocks
    }
}

/// The length of a frame that takes the fields of any record.
const LONG_KEY_FRAME_BYTES: usize =
    (HEADER_BYTES + record::fields_bytes_max(ITEM_KEY_BYTES_MAX)).next_multiple_of(DISK_BLOCK_BYTES);
