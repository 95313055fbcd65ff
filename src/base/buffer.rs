//! Bytes on their way out: what `encode` writes to.
//!
//! ```text
//!   bytes:  | header | \r\n | header | value | \r\n |
//!                   ^ body 0 goes here: sent from where it lies, not copied
//! ```
//!
//! Lives here: the byte vector and the list of large bodies between its bytes. Not here: sockets, connections.
//! Unsafe lives here: pieces are written into the reserved room of the vector.

use std::ops::Range;
use std::sync::Arc;

use crate::arena::deferred::{Gaps, Spliced};
use crate::arena::{Arena, Body};
use crate::command::Value;
use crate::limits;

/// Output bytes with large values in between.
#[derive(Default)]
pub struct Buffer {
    /// Everything but the large bodies, in order.
    pub bytes: Vec<u8>,
    /// Large values: each is sent when the bytes before its `offset` have been.
    pub bodies: Vec<Inset>,
}

/// A large value, or a part of one, that goes out at `offset` of the bytes.
pub struct Inset {
    /// Position in `Buffer::bytes` before which the body goes.
    pub offset: usize,
    /// The value, pinned for as long as this lives.
    pub body: Arc<Body>,
    /// Which of its bytes.
    pub range: Range<usize>,
}

impl Inset {
    /// How many bytes go out.
    pub fn len(&self) -> usize {
        self.range.len()
    }

    /// Whether none do.
    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// Their pieces.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.body.slices_of(self.range.clone())
    }
}

impl Buffer {
    /// A buffer that holds these bytes, without a copy.
    pub(crate) fn of(bytes: Vec<u8>) -> Self {
        Self { bytes, bodies: Vec::new() }
    }

    /// An empty buffer with room for `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        Self { bytes: Vec::with_capacity(capacity), bodies: Vec::new() }
    }

    /// Appends bytes.
    #[inline(always)]
    pub fn put(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends three pieces behind one test for room, the short ones without a call. For the replies to gets, where five calls of `put`
    /// took a tenth of the time.
    #[inline(always)]
    pub(crate) fn put_three(&mut self, first: &[u8], second: &[u8], third: &[u8]) {
        let bytes = first.len() + second.len() + third.len();
        self.bytes.reserve(bytes);
        let length = self.bytes.len();
        // SAFETY: the room behind `length` is reserved for all three, and no piece can lie in it. The copies initialise it.
        unsafe {
            let end = copy(first, self.bytes.as_mut_ptr().add(length));
            copy(third, copy(second, end));
            self.bytes.set_len(length + bytes);
        }
    }

    /// Appends a value and the bytes that end it.
    #[inline(always)]
    pub(crate) fn put_ended(&mut self, value: Value<'_>, end: &[u8]) {
        if let Value::Bytes(bytes) = value {
            return self.put_three(bytes, end, b"");
        }
        self.bytes.reserve(value.copied_bytes() + end.len());
        self.put_long(value);
        self.put(end);
    }

    /// Appends a value; a large one without copying it. A dropped one has no bytes.
    #[inline(always)]
    pub fn put_value(&mut self, value: Value<'_>) {
        if let Value::Bytes(bytes) = value { self.put(bytes) } else { self.put_long(value) }
    }

    /// Apart, so that the way of a short value stays short.
    #[inline(never)]
    fn put_long(&mut self, value: Value<'_>) {
        match value {
            Value::Body(body) => self.put_body(body.clone()),
            value => value.each_slice(|slice| self.put(slice)),
        }
    }

    /// Appends a large value without copying it.
    pub fn put_body(&mut self, body: Arc<Body>) {
        let range = 0..body.len();
        self.bodies.push(Inset { offset: self.bytes.len(), body, range });
    }

    /// Appends a part of a value, of a large one without copying it. The range lies within the value.
    pub fn put_part(&mut self, value: Value<'_>, range: Range<usize>) {
        if let Value::Body(body) = value {
            return self.bodies.push(Inset { offset: self.bytes.len(), body: body.clone(), range });
        }
        let mut at = 0;
        value.each_slice(|slice| {
            let within = |place: usize| place.saturating_sub(at).min(slice.len());
            self.put(&slice[within(range.start)..within(range.end)]);
            at += slice.len();
        });
    }

    /// Moves another buffer's content behind this one's.
    pub fn append(&mut self, other: &mut Buffer) {
        let start = self.bytes.len();
        self.put(&other.bytes);
        self.bodies.extend(other.bodies.drain(..).map(|inset| Inset { offset: start + inset.offset, ..inset }));
        other.clear();
    }

    /// Appends a number in decimal. Up to three digits take 26 to 40 instructions less than `itoa`, which prints all others.
    #[inline(always)]
    pub fn put_number(&mut self, number: u64) {
        // Most flags and lengths. A fixed length is stored without a call of `memcpy`.
        let digit = |number: u64| b'0' + number as u8;
        match number {
            0..10 => self.bytes.push(digit(number)),
            10..100 => self.put(&[digit(number / 10), digit(number % 10)]),
            100..1000 => self.put(&[digit(number / 100), digit(number / 10 % 10), digit(number % 10)]),
            _ => self.put_long_number(number),
        }
    }

    #[inline(never)]
    fn put_long_number(&mut self, number: u64) {
        self.put(itoa::Buffer::new().format(number).as_bytes());
    }

    /// The deferred answer that is all its content, if that is so.
    pub(crate) fn deferred(&self) -> Option<&Body> {
        let [Inset { body, .. }] = &self.bodies[..] else { return None };
        (self.bytes.is_empty() && body.is_deferred()).then_some(body)
    }

    /// Puts bytes in front of its content. A deferred answer stays deferred, and alone.
    pub(crate) fn put_in_front(&mut self, mut front: Vec<u8>) {
        if let Some(body) = self.deferred() {
            let front_bytes = front.len();
            return body.wrap_deferred(|rest| Spliced::new(front, Gaps::from([(front_bytes, rest)])));
        }
        front.append(&mut self.flatten());
        *self = Self::of(front);
    }

    /// Turns one long answer into a deferred one, so that it is counted and never copied whole.
    pub(crate) fn defer_if_long(&mut self, arena: &Arc<Arena>) {
        if self.bytes.len() > limits::ANSWER_COPIED_BYTES_MAX && self.bodies.is_empty() {
            let source = Spliced::new(std::mem::take(&mut self.bytes), Gaps::new());
            self.put_body(Body::defer(arena, source));
        }
    }

    /// Total length with the bodies, in bytes.
    #[inline]
    pub fn total_bytes(&self) -> usize {
        self.bytes.len() + self.bodies.iter().map(Inset::len).sum::<usize>()
    }

    /// Empties the buffer and keeps its capacity, unless a long answer has blown that up. Unpins the bodies.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        if self.bytes.capacity() > limits::ANSWER_COPIED_BYTES_MAX {
            self.bytes.shrink_to(limits::OUTPUT_BYTES_PER_CORE);
        }
        self.bodies.clear();
    }

    /// The whole output as one vector, bodies copied in. For tests and for callers that cannot send in parts.
    pub fn flatten(&self) -> Vec<u8> {
        let mut flat = Vec::with_capacity(self.total_bytes());
        let mut from = 0;
        for inset in &self.bodies {
            flat.extend_from_slice(&self.bytes[from..inset.offset]);
            from = inset.offset;
            inset.slices().for_each(|slice| flat.extend_from_slice(slice));
            if let Some(mut deferred) = inset.body.take_deferred() {
                deferred.write_available(&mut flat);
            }
        }
        flat.extend_from_slice(&self.bytes[from..]);
        flat
    }
}

/// Copies bytes, up to 32 of them in two moves that may overlap. Returns the end of the copy.
///
/// # Safety
/// - `target` has room for the bytes, and lies elsewhere.
#[inline(always)]
unsafe fn copy(source: &[u8], target: *mut u8) -> *mut u8 {
    let (start, length) = (source.as_ptr(), source.len());
    // SAFETY: the caller's promise; each arm below moves at most `length` bytes from either end.
    let both_ends = |bytes: usize| unsafe {
        start.copy_to_nonoverlapping(target, bytes);
        start.add(length - bytes).copy_to_nonoverlapping(target.add(length - bytes), bytes);
    };
    match length {
        // SAFETY: the caller's promise.
        33.. => unsafe { start.copy_to_nonoverlapping(target, length) },
        16.. => both_ends(16),
        8.. => both_ends(8),
        4.. => both_ends(4),
        2.. => both_ends(2),
        1 => both_ends(1),
        0 => {}
    }
    target.wrapping_add(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_pieces_of_any_length_are_appended_as_by_three_puts() {
        let bytes: Vec<u8> = (1..=120).collect();
        for length in 0..40 {
            let pieces = [&bytes[..length], &bytes[40..80 - length], &bytes[80..][..length * 7 % 40]];
            let mut output = Buffer { bytes: vec![0; length % 3], bodies: Vec::new() };
            output.put_three(pieces[0], pieces[1], pieces[2]);
            assert_eq!(output.bytes, [vec![0; length % 3], pieces.concat()].concat());
        }
    }

    #[test]
    fn numbers_are_printed_in_decimal() {
        for number in [0, 9, 10, 99, 100, 507, 999, 1000, 12345, u64::MAX] {
            let mut buffer = Buffer::default();
            buffer.put_number(number);
            assert_eq!(buffer.bytes, number.to_string().into_bytes());
        }
    }
}
