//! Queues the output that a socket did not take at once: bytes and pinned bodies, which are sent as the client reads.
//!
//! ```text
//!   pieces:  | bytes | body (pinned, from `offset` on) | bytes | ...      -> one sendmsg of up to 256 parts at a time
//! ```
//!
//! Under TLS the front pieces are encrypted only when the previous records have been sent, so a large value is never copied whole.
//!
//! Lives here: the pieces and the message header that points into them. Not here: when they are sent (`event_loop`).
//! Unsafe lives here: the header holds raw pointers into the pieces; the box keeps them in place while a send is in flight.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use crate::arena::Body;
use crate::arena::deferred::{Deferred, Progress};
use crate::buffer::Buffer;
use crate::limits;
use crate::runtime::tls::records::{CONTENT_BYTES_MAX, OVERHEAD_BYTES_MAX, Records};

/// Parts of one sendmsg: a megabyte in pages.
const PARTS_MAX: usize = 256;

/// The unsent output of one connection.
pub struct Backlog {
    pieces: VecDeque<Piece>,
    /// Bytes of the front piece that were sent.
    sent: usize,
    /// TLS records that are sent before the pieces. The vector's capacity counts in `held`.
    sealed: Vec<u8>,
    /// Bytes of `sealed` that were sent.
    sealed_sent: usize,
    /// Bytes that this core buffers for its connections. Copied pieces count, but bodies do not, because they are the engine's.
    held: Rc<Cell<usize>>,
    /// Whether a send is in flight. Meanwhile `pieces` only grows at its end.
    pub sending: bool,
    /// See `OutputLimit::is_exceeded`.
    pub(in crate::runtime) soft_count: u32,
    header: libc::msghdr,
    parts: Vec<libc::iovec>,
}

enum Piece {
    Bytes(Vec<u8>),
    Body(Arc<Body>, Range<usize>),
    /// A long reply that is encoded piece by piece when it reaches the front.
    Deferred(Deferred),
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Piece::Bytes(bytes) => bytes.len(),
            Piece::Body(_, range) => range.len(),
            Piece::Deferred(_) => usize::MAX,
        }
    }
}

impl Backlog {
    /// An empty backlog, boxed because the kernel keeps its address. Its memory is counted in `held`.
    pub fn new(held: &Rc<Cell<usize>>) -> Box<Self> {
        // SAFETY: `msghdr` is plain data; all zero means no name, no parts, no control data.
        let header = unsafe { std::mem::zeroed() };
        Box::new(Self {
            pieces: VecDeque::new(),
            sent: 0,
            sealed: Vec::new(),
            sealed_sent: 0,
            held: held.clone(),
            sending: false,
            soft_count: 0,
            header,
            parts: Vec::with_capacity(32),
        })
    }

    /// Appends a copy of these bytes.
    pub fn put(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.held.update(|held| held + bytes.len());
            self.pieces.push_back(Piece::Bytes(bytes.to_vec()));
        }
    }

    /// Puts the unsent rest of TLS records into an empty backlog.
    pub(super) fn put_sealed(&mut self, records: &[u8]) {
        debug_assert!(self.is_empty());
        self.with_sealed(|_, sealed| sealed.extend_from_slice(records));
    }

    /// Encrypts the front pieces into at most `count` records, unless earlier records are still unsent.
    pub(in crate::runtime) fn seal(&mut self, records: &mut Records, count: usize) {
        if !self.sealed.is_empty() {
            return;
        }
        self.with_sealed(|backlog, sealed| {
            let room_bytes = count * (CONTENT_BYTES_MAX + OVERHEAD_BYTES_MAX);
            sealed.shrink_to(room_bytes);
            sealed.reserve_exact(room_bytes);
            for _ in 0..count {
                if !backlog.has_bytes_in_front() {
                    break;
                }
                records.seal_with(sealed, |sealed| backlog.take_front(CONTENT_BYTES_MAX, sealed));
            }
        });
    }

    /// The unsent records, if bytes for further records are ready.
    pub(super) fn sealed_ahead_of_more(&self) -> Option<&[u8]> {
        self.has_bytes_in_front().then(|| &self.sealed[self.sealed_sent..])
    }

    fn has_bytes_in_front(&self) -> bool {
        matches!(self.pieces.front(), Some(Piece::Bytes(_) | Piece::Body(..)))
    }

    fn with_sealed(&mut self, change: impl FnOnce(&mut Self, &mut Vec<u8>)) {
        let mut sealed = std::mem::take(&mut self.sealed);
        let before_bytes = sealed.capacity();
        change(self, &mut sealed);
        self.held.update(|held| held + sealed.capacity() - before_bytes);
        self.sealed = sealed;
    }

    /// Moves at most `left` bytes from the pieces in front to `target`.
    fn take_front(&mut self, mut left: usize, target: &mut Vec<u8>) {
        while let Some(piece) = self.pieces.front().filter(|_| left > 0) {
            let (start, count) = (self.sent, left.min(piece.len() - self.sent));
            match piece {
                Piece::Bytes(bytes) => target.extend_from_slice(&bytes[start..][..count]),
                Piece::Body(body, range) => {
                    let slices = body.slices_of(range.start + start..range.start + start + count);
                    slices.for_each(|slice| target.extend_from_slice(slice));
                }
                Piece::Deferred(_) => return,
            }
            self.advance(count);
            left -= count;
        }
    }

    fn drop_front(&mut self) {
        if let Some(Piece::Bytes(bytes)) = self.pieces.pop_front() {
            self.held.update(|held| held - bytes.len());
        }
    }

    /// Moves the bytes of `output` from `start` on, and its bodies from `bodies_start` on, to the end of the backlog.
    pub fn take_from(&mut self, output: &mut Buffer, start: usize, bodies_start: usize) {
        let mut from = start;
        for inset in output.bodies.drain(bodies_start..) {
            self.put(&output.bytes[from..inset.offset]);
            from = inset.offset;
            if let Some(deferred) = inset.body.take_deferred() {
                self.pieces.push_back(Piece::Deferred(deferred));
            } else if !inset.is_empty() {
                self.pieces.push_back(Piece::Body(inset.body, inset.range));
            }
        }
        self.put(&output.bytes[from..]);
        output.bytes.truncate(start);
    }

    /// Bytes that wait to be sent. Of a deferred reply, only the part that is encoded so far counts.
    pub(in crate::runtime) fn unsent_bytes(&self) -> usize {
        let written = self.pieces.iter().filter(|piece| !matches!(piece, Piece::Deferred(_)));
        written.map(Piece::len).sum::<usize>().saturating_sub(self.sent)
    }

    /// Whether everything was sent.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty() && self.sealed.is_empty()
    }

    /// Encodes the next piece of a deferred reply, if one is at the front. Returns its progress, and the length of the piece.
    pub(super) fn write_piece(&mut self) -> Option<(Progress, usize)> {
        let Piece::Deferred(deferred) = self.pieces.front_mut().filter(|_| self.sealed.is_empty())? else { return None };
        let mut bytes = Vec::with_capacity(limits::OUTPUT_TURN_BYTES_MAX);
        let (progress, length) = (deferred.write(&mut bytes), bytes.len());
        if progress == Progress::Done {
            self.pieces.pop_front();
        }
        if length > 0 {
            self.held.update(|held| held + length);
            self.pieces.push_front(Piece::Bytes(bytes));
        }
        Some((progress, length))
    }

    /// Calls `Deferred::review` on each deferred reply.
    pub(in crate::runtime) fn review(&mut self) {
        for piece in &mut self.pieces {
            if let Piece::Deferred(deferred) = piece {
                deferred.review();
            }
        }
    }

    /// The message to send next. Valid until `advance`; the backlog must not be dropped before the send has ended.
    pub fn message(&mut self) -> *const libc::msghdr {
        self.parts.clear();
        let mut skip = self.sent;
        let sealed = &self.sealed[self.sealed_sent..];
        if !sealed.is_empty() {
            self.parts.push(libc::iovec { iov_base: sealed.as_ptr().cast_mut().cast(), iov_len: sealed.len() });
        }
        'pieces: for piece in self.pieces.iter().take_while(|_| sealed.is_empty()) {
            let slices: &mut dyn Iterator<Item = &[u8]> = match piece {
                Piece::Bytes(bytes) => &mut std::iter::once(&bytes[skip..]),
                Piece::Body(body, range) => &mut body.slices_of(range.start + skip..range.end),
                Piece::Deferred(_) => break,
            };
            for slice in slices {
                if self.parts.len() == PARTS_MAX {
                    break 'pieces;
                }
                self.parts.push(libc::iovec { iov_base: slice.as_ptr().cast_mut().cast(), iov_len: slice.len() });
            }
            skip = 0;
        }
        self.header.msg_iov = self.parts.as_mut_ptr();
        self.header.msg_iovlen = self.parts.len() as _;
        &raw const self.header
    }

    /// Drops `count` bytes that were sent from the front.
    pub fn advance(&mut self, mut count: usize) {
        if !self.sealed.is_empty() {
            self.sealed_sent += count;
            if self.sealed_sent == self.sealed.len() {
                self.sealed.clear();
                self.sealed_sent = 0;
            }
            return;
        }
        while let Some(piece) = self.pieces.front() {
            let left = piece.len() - self.sent;
            if count < left {
                self.sent += count;
                return;
            }
            count -= left;
            self.sent = 0;
            self.drop_front();
        }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.held.update(|held| held - self.sealed.capacity());
        while !self.pieces.is_empty() {
            self.drop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Arena;

    fn parts(backlog: &mut Backlog) -> Vec<u8> {
        let header = backlog.message();
        // SAFETY: the header points into the backlog, which is alive and not changed here.
        unsafe {
            let header = &*header;
            let parts = std::slice::from_raw_parts(header.msg_iov, header.msg_iovlen as _);
            parts
                .iter()
                .flat_map(|part| std::slice::from_raw_parts(part.iov_base.cast::<u8>(), part.iov_len))
                .copied()
                .collect()
        }
    }

    #[test]
    #[ignore = "slow"]
    fn any_partial_sends_deliver_the_whole_in_order() {
        let arena = Arena::new(4 << 20, 4 << 20, 1).unwrap();
        let value: Vec<u8> = (0..150_000u32).map(|i| (i * 3) as u8).collect();
        let mut body = Body::lease(&arena, value.len()).unwrap();
        body.write(0, &value);
        let body = Arc::new(body);
        for step in [1usize, 999, 65_536, 1_000_000] {
            let mut output = Buffer::default();
            output.put(b"before the range");
            let start = output.bytes.len();
            output.put(b"head");
            output.put_body(body.clone());
            output.put(b"tail");
            let mut expected = b"head".to_vec();
            expected.extend_from_slice(&value);
            expected.extend_from_slice(b"tail");
            let held = Rc::new(Cell::new(0));
            let mut backlog = Backlog::new(&held);
            backlog.take_from(&mut output, start, 0);
            assert_eq!(output.bytes, b"before the range");
            let mut received = Vec::new();
            while !backlog.is_empty() {
                let bytes = parts(&mut backlog);
                let count = bytes.len().min(if step == 1 { 1 + received.len() / 10 } else { step });
                received.extend_from_slice(&bytes[..count]);
                backlog.advance(count);
            }
            assert_eq!(received, expected);
            assert_eq!(held.get(), 0);
        }
    }
}
