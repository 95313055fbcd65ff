//! Lets the bytes of one connection piggyback on another connection to the same node, so that they share a send.
//!
//! ```text
//!   envelope:  | piggybacked u8 | core u16 | connection u32 | generation u32 | offset u64 | confirmed u64 | length u64 | bytes |
//!
//!   connection of core 5   [0..10]                       [20..35]     repeats the bytes that are not confirmed yet
//!   connection of core 2            [10..20]  [20..30]                for core 5; the receiver has confirmed 20
//! ```
//!
//! `offset` places the bytes in the stream of their connection, and `confirmed` is the length of the opposite stream as received so far.
//! A direct envelope names its sender's end of the connection, and a piggybacked one its receiver's end.
//!
//! Rule 1: a piggybacked envelope may be lost, late or early. Its bytes are kept until they are confirmed.
//! Rule 2: a direct envelope begins with all unconfirmed bytes. So a connection never waits for another one, and never fails with it.
//! Rule 3: bytes that stay unconfirmed for `REPEAT_MS` are sent directly.
//!
//! Lives here: envelopes, and these rules. Not here: the frames in the bytes (`stream`), the choice of the other connection
//! (`runtime::core::multiplex`).

use std::collections::BTreeMap;

use super::frame::{FrameError, Reader};
use crate::buffer::Buffer;
use crate::time::Monotonic;

/// One end of a connection on which both nodes have `Feature::Multiplexing`.
#[derive(Default)]
pub(crate) struct Multiplexer {
    /// This end, once the connection has reached its core.
    pub own: Option<Address>,
    /// The other end, once it has sent a direct envelope.
    remote: Option<Address>,
    /// Bytes for the socket that need no further envelope: the end of the handshake, and whole envelopes.
    pub outgoing: Buffer,
    sent_bytes: u64,
    /// The end of the sent stream, as far as it was piggybacked and is not confirmed.
    unconfirmed: Vec<u8>,
    repeat_at: Monotonic,
    received_bytes: u64,
    /// The received start of a header, or of another connection's envelope.
    partial: Buffer,
    /// The direct envelope that is being received, with the offset and length of its rest.
    open: Option<Header>,
    /// Piggybacked bytes that are next in the stream.
    due: Vec<u8>,
    /// Piggybacked bytes behind a gap, by their offset.
    early: BTreeMap<u64, Box<[u8]>>,
    early_bytes: usize,
}

/// One end of a connection within its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub core: u16,
    pub connection: u32,
    pub generation: u32,
}

/// A piece of the input of a connection.
pub(crate) enum Unpacked<'a> {
    /// The next bytes of its own stream.
    Own(&'a [u8]),
    /// A whole envelope for another connection, on this core of the node.
    Piggybacked { core: u16, envelope: &'a mut Buffer },
}

/// The start of a direct envelope whose bytes are being appended to the output.
pub(crate) struct OpenEnvelope {
    start: usize,
    bodies_count: usize,
}

#[derive(Clone, Copy)]
struct Header {
    is_piggybacked: bool,
    address: Address,
    offset: u64,
    confirmed: u64,
    length: u64,
}

/// Sending.
impl Multiplexer {
    /// Begins a direct envelope. The caller appends its bytes, and calls `end`.
    pub fn begin(&mut self, output: &mut Buffer) -> OpenEnvelope {
        output.append(&mut self.outgoing);
        let open = OpenEnvelope { start: output.bytes.len(), bodies_count: output.bodies.len() };
        output.put(&[0; HEADER_BYTES]);
        open
    }

    /// Ends a direct envelope, or takes it back if there is nothing to send.
    pub fn end(&mut self, OpenEnvelope { start, bodies_count }: OpenEnvelope, output: &mut Buffer, at: Monotonic) {
        let (content_start, bodies) = (start + HEADER_BYTES, &mut output.bodies[bodies_count..]);
        let new_bytes = output.bytes.len() - content_start + bodies.iter().map(|inset| inset.len()).sum::<usize>();
        if new_bytes == 0 && !self.is_overdue(at) {
            return output.bytes.truncate(start);
        }
        let repeated = &self.unconfirmed;
        let header = Header {
            is_piggybacked: false,
            address: self.own.unwrap_or(NOWHERE),
            offset: self.sent_bytes - repeated.len() as u64,
            confirmed: self.received_bytes,
            length: (repeated.len() + new_bytes) as u64,
        };
        self.sent_bytes += new_bytes as u64;
        output.bytes[start..content_start].copy_from_slice(&header.to_bytes());
        if !repeated.is_empty() {
            bodies.iter_mut().for_each(|inset| inset.offset += repeated.len());
            let end = output.bytes.len();
            output.put(repeated);
            output.bytes.copy_within(content_start..end, content_start + repeated.len());
            output.bytes[content_start..][..repeated.len()].copy_from_slice(repeated);
            self.unconfirmed.clear();
        }
    }

    /// Moves `content` into a direct envelope in `outgoing`.
    pub fn postpone(&mut self, content: &mut Buffer, at: Monotonic) {
        let mut output = Buffer::default();
        let envelope = self.begin(&mut output);
        output.append(content);
        self.end(envelope, &mut output, at);
        self.outgoing = output;
    }

    /// Appends an envelope with `content` to the output of another connection, and empties `content`. False, without any effect, if
    /// it must be sent directly.
    pub fn piggyback(&mut self, content: &mut Buffer, carrier: &mut Self, at: Monotonic) -> bool {
        let length = content.bytes.len();
        let fits = content.bodies.is_empty() && self.unconfirmed.len() + length <= UNCONFIRMED_BYTES_MAX;
        let Some(address) = self.remote.filter(|_| fits) else { return false };
        let (offset, confirmed) = (self.sent_bytes, self.received_bytes);
        carrier.outgoing.put(&Header { is_piggybacked: true, address, offset, confirmed, length: length as u64 }.to_bytes());
        carrier.outgoing.put(&content.bytes);
        if self.unconfirmed.is_empty() {
            self.repeat_at = at + REPEAT_MS;
        }
        self.unconfirmed.append(&mut content.bytes);
        self.sent_bytes += length as u64;
        true
    }

    /// Whether piggybacked bytes may still be lost.
    pub fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Whether the next direct envelope is sent even without new bytes.
    pub fn is_overdue(&self, at: Monotonic) -> bool {
        self.has_unconfirmed() && at >= self.repeat_at
    }

    fn confirm(&mut self, confirmed: u64, at: Monotonic) {
        let left_bytes = self.sent_bytes.saturating_sub(confirmed);
        if left_bytes < self.unconfirmed.len() as u64 {
            self.unconfirmed.drain(..self.unconfirmed.len() - left_bytes as usize);
            self.repeat_at = at + REPEAT_MS;
        }
    }
}

/// Receiving.
impl Multiplexer {
    /// Splits the first of some piggybacked envelopes off, and returns it with the connection that it is for.
    pub fn split_envelope<'a>(envelopes: &mut &'a [u8]) -> Option<(Address, &'a [u8])> {
        let Header { address, length, .. } = Header::read(envelopes).ok()?;
        Some((address, take_front(envelopes, HEADER_BYTES as u64 + length)))
    }

    /// Takes an envelope that another connection has brought. The next `unpack` returns its bytes, if they are next in the stream.
    pub fn accept(&mut self, envelope: &[u8], at: Monotonic) {
        let Ok(Header { offset, confirmed, .. }) = Header::read(envelope) else { return };
        let content = &envelope[HEADER_BYTES..];
        self.confirm(confirmed, at);
        if self.due.len() + self.early_bytes + envelope.len() > WAITING_BYTES_MAX {
            return;
        }
        if offset <= self.received_bytes {
            let new = self.advance(offset, content);
            self.due.extend_from_slice(new);
            self.close_gaps();
        } else if !self.early.contains_key(&offset) {
            self.early_bytes += envelope.len();
            self.early.insert(offset, content.into());
        }
    }

    /// Passes the accepted bytes, and then the pieces of the socket's `input`, to `handle`.
    ///
    /// # Errors
    /// The input is no sequence of envelopes, or `handle` has failed.
    pub fn unpack(
        &mut self,
        mut input: &[u8],
        at: Monotonic,
        handle: &mut impl FnMut(Unpacked<'_>) -> Result<(), FrameError>,
    ) -> Result<(), FrameError> {
        loop {
            if !self.due.is_empty() {
                handle(Unpacked::Own(&self.due))?;
                self.due.clear();
            }
            if input.is_empty() {
                return Ok(());
            }
            let Some(Header { offset, length, .. }) = &mut self.open else {
                self.take_header(&mut input, at, handle)?;
                continue;
            };
            let (content, start) = (take_front(&mut input, *length), *offset);
            (*offset, *length) = (start + content.len() as u64, *length - content.len() as u64);
            self.open.take_if(|rest| rest.length == 0);
            let new = self.advance(start, content);
            if !new.is_empty() {
                handle(Unpacked::Own(new))?;
                self.close_gaps();
            }
        }
    }

    /// Whether an envelope is only partly received.
    pub fn is_midway(&self) -> bool {
        self.open.is_some() || !self.partial.bytes.is_empty()
    }

    /// Takes the header of a direct envelope, or a whole piggybacked one, as far as the input has it.
    fn take_header(
        &mut self,
        input: &mut &[u8],
        at: Monotonic,
        handle: &mut impl FnMut(Unpacked<'_>) -> Result<(), FrameError>,
    ) -> Result<(), FrameError> {
        if !self.fill_partial(input, HEADER_BYTES) {
            return Ok(());
        }
        let header = Header::read(&self.partial.bytes)?;
        if header.is_piggybacked {
            if !self.fill_partial(input, HEADER_BYTES + header.length as usize) {
                return Ok(());
            }
            handle(Unpacked::Piggybacked { core: header.address.core, envelope: &mut self.partial })?;
        } else if header.offset > self.received_bytes {
            return Err(FrameError("an envelope behind a gap"));
        } else {
            self.confirm(header.confirmed, at);
            self.remote = Some(header.address).filter(|&address| address != NOWHERE);
            self.open = Some(header).filter(|header| header.length > 0);
        }
        self.partial.clear();
        Ok(())
    }

    /// Moves input to `partial` until that has this length. Returns whether it has.
    fn fill_partial(&mut self, input: &mut &[u8], length: usize) -> bool {
        let missing_bytes = length.saturating_sub(self.partial.bytes.len());
        self.partial.put(take_front(input, missing_bytes as u64));
        self.partial.bytes.len() >= length
    }

    /// Counts bytes that leave no gap as received. Returns those that were not received before.
    fn advance<'a>(&mut self, offset: u64, mut content: &'a [u8]) -> &'a [u8] {
        take_front(&mut content, self.received_bytes - offset);
        self.received_bytes += content.len() as u64;
        content
    }

    /// Makes the early bytes due whose gap has closed.
    fn close_gaps(&mut self) {
        while let Some(entry) = self.early.first_entry().filter(|entry| *entry.key() <= self.received_bytes) {
            let (offset, content) = entry.remove_entry();
            self.early_bytes -= HEADER_BYTES + content.len();
            let new = self.advance(offset, &content);
            self.due.extend_from_slice(new);
        }
    }
}

impl Header {
    fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[0] = self.is_piggybacked.into();
        bytes[1..3].copy_from_slice(&self.address.core.to_le_bytes());
        bytes[3..7].copy_from_slice(&self.address.connection.to_le_bytes());
        bytes[7..11].copy_from_slice(&self.address.generation.to_le_bytes());
        bytes[11..19].copy_from_slice(&self.offset.to_le_bytes());
        bytes[19..27].copy_from_slice(&self.confirmed.to_le_bytes());
        bytes[27..].copy_from_slice(&self.length.to_le_bytes());
        bytes
    }

    fn read(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut reader = Reader(bytes);
        let kind = reader.u8()?;
        let address = Address { core: reader.u16()?, connection: reader.u32()?, generation: reader.u32()? };
        let (offset, confirmed, length) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let is_piggybacked = kind == 1;
        if kind > 1 || (is_piggybacked && length > UNCONFIRMED_BYTES_MAX as u64) {
            return Err(FrameError("an envelope beyond its bounds"));
        }
        Ok(Self { is_piggybacked, address, offset, confirmed, length })
    }
}

/// Splits at most `length` bytes off the front.
fn take_front<'a>(bytes: &mut &'a [u8], length: u64) -> &'a [u8] {
    let (front, rest) = bytes.split_at(length.min(bytes.len() as u64) as usize);
    *bytes = rest;
    front
}

const HEADER_BYTES: usize = 35;
/// The address of a connection that has not reached its core.
const NOWHERE: Address = Address { core: u16::MAX, connection: 0, generation: 0 };
/// Most piggybacked bytes of a connection without confirmation. Above that, the copies cost more than a send.
const UNCONFIRMED_BYTES_MAX: usize = 32 << 10;
/// Most accepted bytes that wait behind a gap, or for `unpack`. Further envelopes are dropped, and so repeated.
const WAITING_BYTES_MAX: usize = 2 * UNCONFIRMED_BYTES_MAX;
/// Milliseconds without a new confirmation after which bytes are repeated: well below a heartbeat's period.
const REPEAT_MS: u64 = 50;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::call::Random;

    const START: Monotonic = Monotonic::from_ms(1000);

    /// One end of a connection, with the stream that it has written and the one that it has read.
    #[derive(Default)]
    struct End {
        multiplexer: Multiplexer,
        written: Vec<u8>,
        read: Vec<u8>,
        /// Bytes on their way to this end.
        socket: VecDeque<u8>,
    }

    fn ends(cores_count: u16) -> Vec<End> {
        let multiplexer =
            |core| Multiplexer { own: Some(Address { core, connection: 7, generation: 9 }), ..Default::default() };
        (0..cores_count).map(|core| End { multiplexer: multiplexer(core), ..End::default() }).collect()
    }

    fn send(end: &mut End, content: &[u8], at: Monotonic) -> Vec<u8> {
        let mut output = Buffer::default();
        let open = end.multiplexer.begin(&mut output);
        output.put(content);
        end.multiplexer.end(open, &mut output, at);
        end.written.extend(content);
        output.bytes
    }

    /// Returns the envelopes for other connections.
    fn receive(end: &mut End, input: &[u8], at: Monotonic) -> Result<Vec<Vec<u8>>, FrameError> {
        let mut envelopes = Vec::new();
        end.multiplexer.unpack(input, at, &mut |piece| {
            match piece {
                Unpacked::Own(bytes) => end.read.extend(bytes),
                Unpacked::Piggybacked { envelope, .. } => envelopes.push(envelope.bytes.clone()),
            }
            Ok(())
        })?;
        Ok(envelopes)
    }

    fn piggyback(ends: &mut [End], core: usize, carrier: usize, content: &[u8], at: Monotonic) -> bool {
        let Ok([end, carrier]) = ends.get_disjoint_mut([core, carrier]) else { return false };
        let mut buffer = Buffer { bytes: content.to_vec(), bodies: Vec::new() };
        let is_taken = end.multiplexer.piggyback(&mut buffer, &mut carrier.multiplexer, at);
        end.written.extend(if is_taken { content } else { &[] });
        is_taken
    }

    /// Two nodes with two cores, whose connections know their other ends.
    fn acquainted() -> (Vec<End>, Vec<End>) {
        let (mut here, mut there) = (ends(2), ends(2));
        for (here, there) in here.iter_mut().zip(&mut there) {
            receive(here, &send(there, b"hi", START), START).unwrap();
        }
        (here, there)
    }

    #[test]
    fn envelopes_keep_their_bytes() {
        let (mut here, _) = acquainted();
        assert!(piggyback(&mut here, 1, 0, b"abc", START));
        let envelope = |kind: u8, core: u8, offset: u8, content: &[u8]| {
            let numbers = [offset.into(), 2, content.len() as u64].map(u64::to_le_bytes).concat();
            [&[kind, core, 0, 7, 0, 0, 0, 9, 0, 0, 0], &numbers[..], content].concat()
        };
        assert_eq!(send(&mut here[0], b"x", START), [envelope(1, 1, 0, b"abc"), envelope(0, 0, 0, b"x")].concat());
        assert_eq!(send(&mut here[1], b"d", START), envelope(0, 1, 0, b"abcd"));
        assert_eq!(send(&mut here[1], b"e", START), envelope(0, 1, 4, b"e"));
    }

    #[test]
    fn bytes_are_repeated_after_their_time_unless_they_are_confirmed() {
        for is_confirmed in [false, true] {
            let (mut here, mut there) = acquainted();
            assert!(piggyback(&mut here, 1, 0, b"abc", START));
            let envelopes = receive(&mut there[0], &send(&mut here[0], b"", START), START).unwrap();
            if is_confirmed {
                there[1].multiplexer.accept(&envelopes[0], START);
                receive(&mut here[1], &send(&mut there[1], b"!", START), START).unwrap();
            }
            assert_eq!(send(&mut here[1], b"", START + (REPEAT_MS - 1)), b"");
            assert_eq!(send(&mut here[1], b"", START + REPEAT_MS).ends_with(b"abc"), !is_confirmed);
            assert!(!here[1].multiplexer.has_unconfirmed());
        }
    }

    #[test]
    fn unconfirmed_and_early_bytes_are_bounded() {
        let (mut here, mut there) = acquainted();
        let content = [7; UNCONFIRMED_BYTES_MAX];
        for _ in 0..10 {
            send(&mut here[1], b"delayed", START);
            assert!(piggyback(&mut here, 1, 0, &content, START) && !piggyback(&mut here, 1, 0, b"x", START));
            let envelopes = receive(&mut there[0], &send(&mut here[0], b"", START), START).unwrap();
            there[1].multiplexer.accept(&envelopes[0], START);
        }
        assert_eq!(there[1].multiplexer.early.len(), 1);
    }

    #[test]
    fn every_stream_arrives_whole_however_envelopes_are_cut_lost_or_overtaken() {
        for seed in 0..200 {
            let (mut random, mut at) = (Random(seed), START);
            let (mut nodes, mut queues) = ([ends(3), ends(3)], [Vec::new(), Vec::new()]);
            let mut piggybacked_count = 0;
            for step in 0..2000 {
                let [node, core, other, length] = [2, 3, 3, 90].map(|bound| random.below(bound));
                let is_ending = step >= 1500;
                let content: Vec<u8> = (0..if is_ending { 0 } else { length }).map(|_| random.number() as u8).collect();
                at = at + random.below(3) as u64;
                match random.below(5) {
                    0 if !is_ending => piggybacked_count += u32::from(piggyback(&mut nodes[node], core, other, &content, at)),
                    0 | 1 => {
                        let bytes = send(&mut nodes[node][core], &content, at);
                        nodes[1 - node][core].socket.extend(bytes);
                    }
                    2 if !queues[node].is_empty() => {
                        let envelope: Vec<u8> = queues[node].swap_remove(length % queues[node].len());
                        let target =
                            &mut nodes[node][usize::from(Multiplexer::split_envelope(&mut &envelope[..]).unwrap().0.core)];
                        if other > 0 {
                            target.multiplexer.accept(&envelope, at);
                        }
                    }
                    _ => {
                        let end = &mut nodes[node][core];
                        let count = end.socket.len().min(if is_ending { usize::MAX } else { 3 * length });
                        let input: Vec<u8> = end.socket.drain(..count).collect();
                        queues[node].extend(receive(end, &input, at).unwrap());
                    }
                }
            }
            assert!(piggybacked_count > 100, "seed {seed}");
            for (here, there) in nodes[0].iter().zip(&nodes[1]) {
                assert!(here.written == there.read && there.written == here.read, "seed {seed}");
            }
        }
    }

    #[test]
    fn garbage_is_an_error_or_harmless() {
        let (mut here, mut there) = acquainted();
        piggyback(&mut here, 1, 0, b"abc", START);
        let sound = send(&mut here[0], b"defg", START);
        for (index, byte) in (0..sound.len()).flat_map(|index| [2, 0x80, 0xff].map(|byte| (index, byte))) {
            let mut input = sound.clone();
            input[index] = byte;
            let result = receive(&mut ends(1)[0], &input, START);
            let is_beyond = index == 0 || (29..35).contains(&index) || (49..57).contains(&index);
            assert!(result.is_err() || !is_beyond, "{byte} at {index}");
            result.iter().flatten().for_each(|envelope| there[1].multiplexer.accept(envelope, START));
        }
    }
}
