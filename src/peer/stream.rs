//! One connection between two nodes: first a handshake, then frames, whatever pieces the bytes come in.
//!
//! ```text
//!   Silent --call--> Calling --+
//!   Called --------------------+-- handshake: who it is --> Open:  frames
//!
//!   received:  ..rest of a frame | frame | frame | begin of a fr..   -->  handle(frame), handle(frame)       the begin waits in `pending`
//!                                  head | meta | value above the inline limit  -->  into memory of its own as it comes
//! ```
//!
//! While there is no memory for a large value, or the handler takes no more, the stream is blocked and keeps what has come.
//! A command or a copy that is longer than this side takes is handled with a `Value::Dropped`, and its bytes are passed over: a node of
//! protocol 6 does not know our bound. So is one for which no memory will come (`end_wait`). Responses and replayed replicas take an
//! overdraft then: a full node must still serve reads, and get its items back after a restart. A cache's link takes a small one
//! instead of waiting, and evicts afterwards.
//!
//! Lives here: where a handshake ends, where a frame begins and ends. Not here: what is in them (`handshake`, `frame`), what they mean
//! (`cluster`), sockets (`runtime`). The simulator moves its bytes through the same streams.

use std::sync::Arc;

use super::agreement::{Agreement, Offer};
use super::frame::units::{self, MARKER_BYTES};
use super::frame::{self, Frame, FrameError, HEAD_BYTES, Head, Horizon, Kind, OpenReplies};
use super::handshake::{Accepting, Connecting, Identity, Local, Progress};
use crate::arena::{Arena, Body, Reservation, Shortage};
use crate::buffer::Buffer;
use crate::command::Value;
use crate::limits;

/// One side of a connection.
pub struct Stream {
    stage: Stage,
    decoder: Decoder,
    agreement: Option<Arc<Agreement>>,
    /// The bytes to send.
    pub output: Buffer,
    /// The last frame of `output`, if replies may be added.
    pub(crate) replies: OpenReplies,
}

enum Stage {
    /// This side calls, and is not connected yet.
    Silent,
    Calling(Box<Connecting>),
    Called(Box<Accepting>),
    Open,
}

impl Stream {
    /// Of a connection that is being made; a value may be so long.
    pub fn silent(value_bytes_max: usize) -> Self {
        Self::new(Stage::Silent, value_bytes_max)
    }

    /// Of a connection that another node has made.
    pub fn called(local: Local, value_bytes_max: usize) -> Self {
        Self::new(Stage::Called(Box::new(Accepting::new(local))), value_bytes_max)
    }

    /// As `called`, for a side that makes an offer.
    pub fn called_with(local: Local, offer: Arc<Offer>) -> Self {
        let value_bytes_max = offer.value_bytes_max;
        Self::new(Stage::Called(Box::new(Accepting::offering(local, Some(offer)))), value_bytes_max)
    }

    /// Has the called side accept this key too.
    pub(crate) fn with_second_key(mut self, key: Option<[u8; 32]>) -> Self {
        if let Stage::Called(accepting) = &mut self.stage {
            accepting.second_key = key;
        }
        self
    }

    fn new(stage: Stage, value_bytes_max: usize) -> Self {
        let decoder = Decoder { value_bytes_max, ..Decoder::default() };
        Self { stage, decoder, agreement: None, output: Buffer::default(), replies: OpenReplies::default() }
    }

    /// The connection is made: says hello.
    pub fn call(&mut self, local: Local) {
        self.stage = Stage::Calling(Box::new(Connecting::new(local, &mut self.output.bytes)));
    }

    /// As `call`, for a side that makes an offer.
    pub fn call_with(&mut self, local: Local, offer: Arc<Offer>) {
        self.decoder.value_bytes_max = offer.value_bytes_max;
        self.stage = Stage::Calling(Box::new(Connecting::offering(local, Some(offer), &mut self.output.bytes)));
    }

    /// The terms negotiated between the two nodes, once the handshake of a side with an offer is over.
    pub fn agreement(&self) -> Option<&Arc<Agreement>> {
        self.agreement.as_ref()
    }

    /// The id that a caller has named in a handshake that has not succeeded. Anybody can name any.
    pub(crate) fn unproven_caller(&self) -> Option<&str> {
        if let Stage::Called(accepting) = &self.stage { accepting.caller.as_deref() } else { None }
    }

    /// Moves what is to be sent behind `output`. A reply that may be too long for a frame of the other side goes in several.
    pub fn flush(&mut self, output: &mut Buffer) {
        if let Some(agreement) = self.agreement.as_ref().filter(|_| !self.output.bodies.is_empty()) {
            frame::cut_replies(&mut self.output, agreement.value_bytes_max().unwrap_or(frame::VALUE_BYTES_SLACK));
        }
        self.replies = OpenReplies::default();
        output.append(&mut self.output);
    }

    /// Whether the handshake is over.
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open)
    }

    /// Whether something has come that is not handled yet.
    pub fn has_pending(&self) -> bool {
        !self.decoder.pending.is_empty()
    }

    /// Whether the other side owes the rest of what it has begun: a handshake, or a frame.
    pub fn is_midway(&self) -> bool {
        matches!(self.stage, Stage::Called(_))
            || self.has_pending()
            || self.decoder.large.is_some()
            || self.decoder.dropped_bytes > 0
    }

    /// Lets a frame that waits for memory try the overdraft that `choose` names. True if `frames` should be called again.
    pub(crate) fn end_wait(&mut self, choose: impl FnOnce(Awaited) -> Option<Overdraft>) -> bool {
        let Some(awaited) = &mut self.decoder.awaited else { return false };
        awaited.overdraft = choose(*awaited);
        awaited.overdraft.is_some()
    }

    /// Takes the bytes that arrived after the handshake, for a connection that carries no frames.
    pub(crate) fn take_pending(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.decoder.pending)
    }

    /// Keeps bytes for later.
    pub fn keep(&mut self, fresh: &[u8]) {
        self.decoder.pending.extend_from_slice(fresh);
    }

    /// Goes on with the handshake. Who the other side is, once that is known; what has come behind it is kept for `frames`.
    ///
    /// # Errors
    /// A sentence why the two do not belong together; for the other side, if it called, it is in the output too.
    pub fn handshake(&mut self, fresh: &[u8]) -> Result<Option<Identity>, String> {
        let (received, output) = (&mut self.decoder.pending, &mut self.output.bytes);
        let (progress, agreement) = match &mut self.stage {
            Stage::Silent | Stage::Open => return Ok(None),
            Stage::Calling(connecting) => {
                received.extend_from_slice(fresh);
                (connecting.feed(received, output)?, &mut connecting.agreement)
            }
            Stage::Called(accepting) => {
                received.extend_from_slice(fresh);
                (accepting.feed(received, output)?, &mut accepting.agreement)
            }
        };
        let Progress::Done(identity) = progress else { return Ok(None) };
        self.agreement = agreement.take().map(Arc::new);
        self.decoder.drops_values = self.agreement.is_some();
        self.stage = Stage::Open;
        // Each buffer has held an offer of 3 KiB, and a core of a large ring has hundreds of links that carry only heartbeats.
        self.decoder.pending.shrink_to_fit();
        self.output.bytes.shrink_to_fit();
        Ok(Some(identity))
    }

    /// Calls `handle` with each whole frame and with the output. True if the stream is blocked: no memory for a large value, or `handle`
    /// took no more.
    ///
    /// # Errors
    /// The received bytes are not a frame, or `handle` could not read the frame.
    pub fn frames(
        &mut self,
        fresh: &[u8],
        at: (&Arc<Arena>, Horizon),
        handle: &mut impl FnMut(&Frame<'_>, &mut Buffer) -> Result<bool, FrameError>,
    ) -> Result<bool, FrameError> {
        if !self.is_open() {
            return Err(FrameError("a frame before the handshake"));
        }
        let Self { decoder, output, .. } = self;
        decoder.feed(fresh, at, &mut |frame| handle(frame, output))
    }
}

/// The bytes of one connection, on their way to frames.
#[derive(Default)]
struct Decoder {
    /// Received and not parsed.
    pending: Vec<u8>,
    large: Option<Large>,
    value_bytes_max: usize,
    /// A longer command or copy does not end the connection.
    drops_values: bool,
    /// Bytes of such a value that are still to come.
    dropped_bytes: usize,
    awaited: Option<Awaited>,
}

/// A frame whose large value waits for memory.
#[derive(Clone, Copy)]
pub(crate) struct Awaited {
    /// The bytes that must be free.
    pub bytes: usize,
    /// The frame can be rejected without its value.
    pub may_drop: bool,
    /// Set if the next try may exceed the limit.
    overdraft: Option<Overdraft>,
}

/// The reason why a frame may exceed the memory's limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overdraft {
    /// A cache evicts for the value afterwards. If the overdraft is used up, the frame waits on.
    UntilEvicted,
    /// No memory will come. If the overdraft is used up, the frame's wait ends without its value.
    LastResort,
}

/// A frame whose large value is on its way.
struct Large {
    head: Head,
    meta: Vec<u8>,
    body: Body,
    /// The memory for the copies that the frame's handler makes.
    copies: Option<Reservation>,
    filled: usize,
}

impl Large {
    /// Takes the memory for a frame.
    ///
    /// # Errors
    /// The bytes that must be free first.
    fn lease(arena: &Arc<Arena>, head: Head, meta: &[u8]) -> Result<Self, usize> {
        let copies_count = match head.kind {
            _ if head.value_bytes <= limits::HELD_BYTES_MAX => 0,
            Kind::Execute if frame::call_of(meta).is_some() => COMMAND_COPIES_COUNT,
            Kind::Part | Kind::Change => PART_COPIES_COUNT,
            _ => 0,
        };
        let body = Body::lease(arena, head.value_bytes);
        let mut copies = (copies_count > 0).then(|| Reservation::new(arena));
        // The frame may be the replica of a request that came through this node, and whose reservation covers it.
        let running_bytes = arena.running_bytes();
        let uncovered = |count: usize| (count * head.value_bytes).saturating_sub(running_bytes);
        let log_count = if arena.has_log() { Reservation::LOG_COPIES_COUNT } else { 0 };
        let log_bytes = uncovered(copies_count + log_count) - uncovered(copies_count);
        let bytes_max = Reservation::charged_bytes_max(arena).saturating_sub(head.value_bytes);
        let bytes = uncovered(copies_count).min(bytes_max) + log_bytes;
        match (body, copies.as_mut().map(|copies| copies.grow_within(bytes, bytes_max))) {
            (_, Some(Err(Shortage::Memory(bytes)))) => Err(head.value_bytes + bytes),
            (None, _) => Err(head.value_bytes),
            // A link never waits for other requests, which may wait for it.
            (Some(body), _) => Ok(Self { head, meta: meta.to_vec(), body, copies, filled: 0 }),
        }
    }

    /// Takes the memory for a frame beyond the limit. A new write has no last resort.
    ///
    /// # Errors
    /// As `lease`.
    #[cold]
    fn overdraw(arena: &Arc<Arena>, head: Head, meta: &[u8], awaited: Awaited, overdraft: Overdraft) -> Result<Self, usize> {
        let bytes = awaited.bytes + arena.segment_bytes();
        let has_room = match overdraft {
            Overdraft::UntilEvicted => arena.fits_overdraft(awaited.bytes, arena.limit_bytes() / limits::LINK_OVERDRAFT_PART),
            Overdraft::LastResort if awaited.may_drop => {
                head.is_replayed() && arena.fits_overdraft(bytes, arena.replay_overdraft_bytes())
            }
            Overdraft::LastResort => arena.excess_bytes() < arena.limit_bytes() / limits::RESPONSE_OVERDRAFT_PART,
        };
        if !has_room {
            return Err(awaited.bytes);
        }
        arena.with_credit(bytes, || Self::lease(arena, head, meta))
    }
}

impl Decoder {
    fn feed(
        &mut self,
        mut fresh: &[u8],
        at: (&Arc<Arena>, Horizon),
        handle: &mut impl FnMut(&Frame<'_>) -> Result<bool, FrameError>,
    ) -> Result<bool, FrameError> {
        // Only the frame that was cut is copied. Those behind it are parsed where they were received.
        while !self.pending.is_empty() {
            let (front, rest) = fresh.split_at(self.missing_bytes(at.1).unwrap_or(usize::MAX).min(fresh.len()));
            let mut pending = std::mem::take(&mut self.pending);
            pending.extend_from_slice(front);
            let (used, blocked) = self.advance(&pending, at, handle)?;
            pending.drain(..used);
            if blocked {
                pending.extend_from_slice(rest);
            }
            if pending.capacity() > limits::INPUT_SHORT_BYTES && pending.len() < pending.capacity() / 4 {
                pending.shrink_to_fit();
            }
            (self.pending, fresh) = (pending, rest);
            if blocked || fresh.is_empty() {
                return Ok(blocked);
            }
        }
        let (used, blocked) = self.advance(fresh, at, handle)?;
        self.pending.extend_from_slice(&fresh[used..]);
        Ok(blocked)
    }

    /// The bytes that the first pending unit or frame lacks, or its head; `None` if it lacks none, or is no frame.
    fn missing_bytes(&self, horizon: Horizon) -> Option<usize> {
        let whole_bytes = match (units::unit_bytes(&self.pending).ok()?, self.pending.first_chunk()) {
            (Some(bytes), _) => bytes,
            (None, Some(head)) => Head::read(head, frame::VALUE_BYTES_MAX, horizon).ok()?.frame_bytes(),
            (None, None) => HEAD_BYTES,
        };
        whole_bytes.checked_sub(self.pending.len()).filter(|bytes| *bytes > 0)
    }

    fn advance(
        &mut self,
        mut input: &[u8],
        (arena, horizon): (&Arc<Arena>, Horizon),
        handle: &mut impl FnMut(&Frame<'_>) -> Result<bool, FrameError>,
    ) -> Result<(usize, bool), FrameError> {
        let length = input.len();
        loop {
            let dropped_bytes = self.dropped_bytes.min(input.len());
            (input, self.dropped_bytes) = (&input[dropped_bytes..], self.dropped_bytes - dropped_bytes);
            if let Some(large) = &mut self.large {
                let count = input.len().min(large.head.value_bytes - large.filled);
                large.body.write(large.filled, &input[..count]);
                large.filled += count;
                input = &input[count..];
                if large.filled < large.head.value_bytes {
                    return Ok((length - input.len(), false));
                }
                let Some(Large { head, meta, mut body, copies, .. }) = self.large.take() else {
                    return Ok((length - input.len(), false));
                };
                copies.into_iter().for_each(|copies| body.keep_for_copies(copies));
                let body = Arc::new(body);
                handle(&Frame { head, meta: &meta, value: Value::Body(&body) })?;
            }
            if let Some(bytes) = units::unit_bytes(input)? {
                if input.len() < bytes {
                    return Ok((length - input.len(), false));
                }
                input = &input[MARKER_BYTES..];
                continue;
            }
            let Some(head) = input.first_chunk::<HEAD_BYTES>() else { return Ok((length - input.len(), false)) };
            let head = Head::read(head, self.value_bytes_max.max(frame::VALUE_BYTES_MAX), horizon)?;
            let may_drop = self.drops_values && matches!(head.kind, Kind::Execute | Kind::Put | Kind::Change | Kind::Part);
            let is_too_long = head.value_bytes > self.value_bytes_max;
            if is_too_long && !may_drop {
                return Err(FrameError("a frame beyond its bounds"));
            }
            let Some(meta) = input.get(HEAD_BYTES..HEAD_BYTES + head.meta_bytes) else {
                return Ok((length - input.len(), false));
            };
            if is_too_long || head.value_bytes > head.kind.inline_bytes_max() {
                self.large = if is_too_long { None } else { self.lease(arena, head, meta, may_drop) };
                if self.large.is_none() {
                    let waits = self.awaited.is_some() || !may_drop;
                    if waits || !handle(&Frame { head, meta, value: Value::Dropped { bytes: head.value_bytes } })? {
                        return Ok((length - input.len(), true));
                    }
                    self.dropped_bytes = head.value_bytes;
                }
                input = &input[HEAD_BYTES + head.meta_bytes..];
                continue;
            }
            let Some(value) = input.get(HEAD_BYTES + head.meta_bytes..head.frame_bytes()) else {
                return Ok((length - input.len(), false));
            };
            if !handle(&Frame { head, meta, value: Value::Bytes(value) })? {
                return Ok((length - input.len(), true));
            }
            input = &input[head.frame_bytes()..];
        }
    }

    /// Takes the memory for a large value. Without it, the frame is `awaited`, unless its wait has ended.
    fn lease(&mut self, arena: &Arc<Arena>, head: Head, meta: &[u8], may_drop: bool) -> Option<Large> {
        let awaited = self.awaited.take();
        let leased = match awaited {
            Some(awaited @ Awaited { overdraft: Some(overdraft), .. }) => {
                let leased = Large::overdraw(arena, head, meta, awaited, overdraft);
                if overdraft == Overdraft::LastResort {
                    let mut large = leased.ok()?;
                    large.body.is_overdraft = true;
                    return Some(large);
                }
                leased
            }
            _ => Large::lease(arena, head, meta),
        };
        match leased {
            Ok(large) => {
                // Each retry has renewed the whole request, so the cores would evict as much again.
                awaited.filter(|_| large.copies.is_some()).iter().for_each(|awaited| arena.satisfy(awaited.bytes));
                Some(large)
            }
            Err(bytes) => {
                arena.want(bytes + arena.segment_bytes());
                self.awaited = Some(Awaited { bytes, may_drop, overdraft: None });
                None
            }
        }
    }
}

/// Copies of a long Redis command beside its frame: its words in one piece, a working copy, the stored value, and the replica's frame.
const COMMAND_COPIES_COUNT: usize = 4;
/// Copies of a long element of a collection beside its frame: its bytes in one piece, and the stored element.
const PART_COPIES_COUNT: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::frame::Stamp;
    use crate::peer::handshake::NONCE_BYTES;
    use crate::time::Timestamp;

    const NOW: Timestamp = Timestamp { unix_ms: 1_800_000_000_000 };

    fn local(id: &str) -> Local {
        let identity = Identity {
            cluster: "c".into(),
            id: id.into(),
            incarnation: 1,
            view: 2,
            buckets: 64,
            redundancy: 1,
            together: 0,
            cores: 1,
            unix_ms: NOW.unix_ms,
            target_core: 0,
        };
        Local { identity, key: None, nonce: [7; NONCE_BYTES], is_known: true }
    }

    #[test]
    fn the_frames_of_a_unit_are_handled_all_or_none() {
        let (arena, long) = (Arena::new(8 << 20, 8 << 20, 1).unwrap(), vec![7; limits::INLINE_VALUE_BYTES_MAX + 1]);
        let put = |id, value: &[u8], output: &mut Buffer| {
            frame::write(output, (Kind::Put, 0, 0, id), Stamp::default(), Value::Bytes(value), |_| {});
        };
        let mut output = Buffer::default();
        put(1, b"before", &mut output);
        frame::OpenUnit::begin(&mut output).end(&mut output);
        let (start, unit) = (output.total_bytes(), frame::OpenUnit::begin(&mut output));
        [(2, &b"first"[..]), (3, &long), (4, b"last")].into_iter().for_each(|(id, value)| put(id, value, &mut output));
        unit.end(&mut output);
        let end = output.total_bytes();
        put(5, b"after", &mut output);
        let bytes = output.flatten();
        let length = ((end - start - 9) as u32).to_le_bytes();
        assert_eq!((start, &bytes[start..start + 9]), (50, &[&[0; 4][..], &length, &[16]].concat()[..]));
        for piece_bytes in [1, 7, 50, 4096, bytes.len()] {
            let (mut decoder, mut ids) = (Decoder { value_bytes_max: 1 << 20, ..Decoder::default() }, Vec::new());
            for (index, piece) in bytes.chunks(piece_bytes).enumerate() {
                let mut note = |frame: &Frame<'_>| {
                    ids.push(frame.head.id);
                    Ok(true)
                };
                assert_eq!(decoder.feed(piece, (&arena, Horizon::at(NOW)), &mut note), Ok(false));
                let fed = index * piece_bytes + piece.len();
                let count = [start, end, end, end, bytes.len()].iter().filter(|&&whole_at| whole_at <= fed).count();
                assert_eq!(ids, (1..=count as u32).collect::<Vec<_>>(), "{fed} bytes in pieces of {piece_bytes}");
            }
        }
    }

    /// Moves what one side has for the other, in pieces. Who it is, once that is known.
    fn pass(source: &mut Stream, target: &mut Stream, piece: usize) -> Option<Identity> {
        let bytes = source.output.flatten();
        source.output.clear();
        bytes.chunks(piece).filter_map(|piece| target.handshake(piece).unwrap()).last()
    }

    /// Two streams that have begun to talk.
    fn pair(piece: usize) -> (Stream, Stream) {
        let (mut caller, mut called) = (Stream::silent(1 << 20), Stream::called(local("b"), 1 << 20));
        caller.call(local("a"));
        assert!(pass(&mut caller, &mut called, piece).is_none() && pass(&mut called, &mut caller, piece).is_none());
        assert_eq!(pass(&mut caller, &mut called, piece).unwrap().id, "a");
        assert_eq!(pass(&mut called, &mut caller, piece).unwrap().id, "b");
        assert!(caller.is_open() && called.is_open() && !called.is_midway());
        (caller, called)
    }

    fn frames(sizes: &[usize]) -> Vec<u8> {
        let mut output = Buffer::default();
        for (id, &size) in sizes.iter().enumerate() {
            let value: Vec<u8> = (0..size).map(|at| (at * 7 + id) as u8).collect();
            frame::write(&mut output, (Kind::Put, 0, 0, id as u32), Stamp::default(), Value::Bytes(&value), |meta| {
                meta.extend_from_slice(&[id as u8; 5]);
            });
        }
        output.flatten()
    }

    #[test]
    fn the_same_frames_come_whatever_pieces_the_bytes_come_in() {
        let sizes = [0, 1, 300, limits::INLINE_VALUE_BYTES_MAX, limits::INLINE_VALUE_BYTES_MAX + 1, 70_000, 3];
        let (bytes, arena) = (frames(&sizes), Arena::new(8 << 20, 8 << 20, 1).unwrap());
        for piece in [1, 2, 3, 39, 40, 41, 1000, 16 << 10, bytes.len()] {
            let (_, mut stream) = pair(piece);
            let mut seen = Vec::new();
            for fresh in bytes.chunks(piece) {
                let blocked = stream.frames(fresh, (&arena, Horizon::at(NOW)), &mut |frame, _| {
                    let value = frame.value.to_vec();
                    let id = frame.head.id;
                    assert!(value.iter().enumerate().all(|(at, &byte)| byte == (at * 7 + id as usize) as u8));
                    assert_eq!(frame.meta, [id as u8; 5]);
                    seen.push(value.len());
                    Ok(true)
                });
                assert!(!blocked.unwrap());
            }
            assert_eq!(seen, sizes, "in pieces of {piece}");
            assert!(!stream.is_midway());
        }
    }

    #[test]
    fn frames_behind_a_cut_one_are_read_where_they_were_received() {
        let (bytes, arena) = (frames(&[100, 100, 100]), Arena::new(8 << 20, 8 << 20, 1).unwrap());
        for cut in 1..bytes.len() / 3 {
            let ((_, mut stream), mut are_in_place) = (pair(1000), Vec::new());
            for fresh in [&bytes[..cut], &bytes[cut..]] {
                let blocked = stream.frames(fresh, (&arena, Horizon::at(NOW)), &mut |frame, _| {
                    are_in_place.push(fresh.as_ptr_range().contains(&frame.meta.as_ptr()));
                    Ok(true)
                });
                assert!(!blocked.unwrap());
            }
            assert_eq!(are_in_place, [false, true, true], "cut at {cut}");
        }
    }

    #[test]
    fn bytes_behind_a_cut_frame_that_blocks_are_kept() {
        let (bytes, arena) = (frames(&[100, 100, 100]), Arena::new(8 << 20, 8 << 20, 1).unwrap());
        let ((_, mut stream), mut seen) = (pair(1000), Vec::new());
        for (fresh, takes, is_blocked) in [(&bytes[..70], true, false), (&bytes[70..], false, true), (&[][..], true, false)] {
            let blocked = stream.frames(fresh, (&arena, Horizon::at(NOW)), &mut |frame, _| {
                seen.extend(takes.then_some(frame.head.id));
                Ok(takes)
            });
            assert_eq!(blocked.unwrap(), is_blocked);
        }
        assert_eq!(seen, [0, 1, 2]);
    }

    #[test]
    fn a_blocked_stream_goes_on_where_it_was() {
        let arena = Arena::new(8 << 20, 8 << 20, 1).unwrap();
        let (_, mut stream) = pair(1000);
        let bytes = frames(&[10, 100_000, 10]);
        let held: Vec<Body> = std::iter::from_fn(|| Body::lease(&arena, 1 << 19)).collect();
        assert!(Body::lease(&arena, 100_000).is_none(), "no memory is left");
        let mut seen = Vec::new();
        let feed = |stream: &mut Stream, fresh: &[u8], takes: bool, seen: &mut Vec<u32>| {
            let at = (&arena, Horizon::at(NOW));
            let mut handle = |frame: &Frame<'_>, _: &mut Buffer| {
                seen.extend(takes.then_some(frame.head.id));
                Ok(takes)
            };
            stream.frames(fresh, at, &mut handle).unwrap()
        };
        assert!(feed(&mut stream, &bytes, false, &mut seen) && seen.is_empty());
        assert!(feed(&mut stream, &[], true, &mut seen) && stream.has_pending());
        assert_eq!(seen, [0]);
        drop(held);
        assert!(!feed(&mut stream, &[], true, &mut seen) && !stream.is_midway());
        assert_eq!(seen, [0, 1, 2]);
    }

    #[test]
    fn large_values_exceed_the_limit_only_by_the_allowed_overdraft() {
        let arena = Arena::new(16 << 20, 32 << 20, 1).unwrap();
        let (_, mut stream) = pair(1000);
        let _held: Vec<Body> = std::iter::from_fn(|| Body::lease(&arena, 1 << 19)).collect();
        let mut stored = Vec::new();
        let mut is_blocked = |stream: &mut Stream, fresh: &[u8]| {
            let mut store = |frame: &Frame<'_>, _: &mut Buffer| {
                let Value::Body(body) = frame.value else { panic!("a large value has a body") };
                stored.push(body.clone());
                Ok(true)
            };
            stream.frames(fresh, (&arena, Horizon::at(NOW)), &mut store).unwrap()
        };
        assert!(is_blocked(&mut stream, &frames(&[300_000; 6])));
        for _ in 0..6 {
            assert!(stream.end_wait(|_| Some(Overdraft::UntilEvicted)));
            assert!(is_blocked(&mut stream, &[]), "each value needs an allowance of its own");
        }
        assert!(is_blocked(&mut stream, &[]));
        assert_eq!(stored.len(), 3);
        assert!(arena.excess_bytes() <= 1 << 20);
        assert!(Body::lease(&arena, 100_000).is_none(), "clients get no credit");
    }

    #[test]
    fn frames_in_front_of_the_handshake_are_refused() {
        let arena = Arena::new(1 << 20, 1 << 20, 1).unwrap();
        let mut stream = Stream::called(local("b"), 1 << 20);
        assert!(stream.frames(&frames(&[1]), (&arena, Horizon::at(NOW)), &mut |_, _| Ok(true)).is_err());
        assert!(stream.handshake(&frames(&[1])).is_err());
    }
}
