//! Stores the commands of plain requests sequentially, in reusable chunks.
//!
//! ```text
//!   chunks:  | meta value | meta value | meta | ..        a chunk is used again once all its commands are released
//! ```
//!
//! Most commands are never read again. Sequential writes cost no cache miss, where a vector for each command costs three.
//!
//! Lives here: chunks and their reuse. Not here: the requests (`fast_path`).

use crate::command::{Command, Value};
use crate::peer::frame;
use crate::protocol::Head;

/// Short commands, in chunks.
#[derive(Default)]
pub(super) struct Spool {
    chunks: Vec<Chunk>,
    /// The index of the chunk that is being written.
    current: usize,
    /// Indexes of the other chunks that are empty.
    free: Vec<u16>,
}

struct Chunk {
    bytes: Vec<u8>,
    commands_count: u32,
}

/// The location of one command.
#[derive(Clone, Copy)]
pub(super) struct Span {
    chunk: u16,
    start: u16,
    meta_bytes: u16,
    value_bytes: u16,
}

/// A command in wire format: see `frame::write_execute`.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct EncodedCommand<'a> {
    pub meta: &'a [u8],
    pub value: &'a [u8],
}

impl Spool {
    /// Whether `push` accepts this command.
    #[inline(always)]
    pub fn takes(&self, command: &Command<'_>, words: &[u8]) -> bool {
        matches!(command.value, Value::Bytes(value) if value.len() <= frame::SMALL_VALUE_BYTES_MAX)
            && command.key.bytes.len() + words.len() <= NAMES_BYTES_MAX
            && (self.has_room() || !self.free.is_empty() || self.chunks.len() < CHUNKS_MAX)
    }

    #[inline]
    fn has_room(&self) -> bool {
        self.chunks.get(self.current).is_some_and(|chunk| chunk.bytes.len() + COMMAND_BYTES_MAX <= CHUNK_BYTES)
    }

    /// Stores a command that `takes` has accepted.
    #[inline(always)]
    pub fn push(&mut self, command: &Command<'_>, framing: Head, words: &[u8]) -> Span {
        if !self.has_room() {
            self.open_chunk();
        }
        let Chunk { bytes, commands_count } = &mut self.chunks[self.current];
        let start = bytes.len();
        frame::write_execute(command, framing.to_bytes(), words, bytes);
        let meta_end = bytes.len();
        if let Value::Bytes(value @ [_, ..]) = command.value {
            bytes.extend_from_slice(value);
        }
        debug_assert!(bytes.len() - start <= COMMAND_BYTES_MAX);
        *commands_count += 1;
        let (meta_bytes, value_bytes) = ((meta_end - start) as u16, (bytes.len() - meta_end) as u16);
        Span { chunk: self.current as u16, start: start as u16, meta_bytes, value_bytes }
    }

    #[cold]
    fn open_chunk(&mut self) {
        self.current = self.free.pop().map_or(self.chunks.len(), usize::from);
        if self.current == self.chunks.len() {
            self.chunks.push(Chunk { bytes: Vec::with_capacity(CHUNK_BYTES), commands_count: 0 });
        }
    }

    #[inline]
    pub fn get(&self, span: Span) -> EncodedCommand<'_> {
        let bytes = &self.chunks[usize::from(span.chunk)].bytes[span.start.into()..][..span.bytes_count()];
        let (meta, value) = bytes.split_at(span.meta_bytes.into());
        EncodedCommand { meta, value }
    }

    /// Releases a command that is no longer needed.
    #[inline]
    pub fn release(&mut self, span: Span) {
        let chunk = &mut self.chunks[usize::from(span.chunk)];
        chunk.commands_count -= 1;
        if chunk.commands_count == 0 {
            chunk.bytes.clear();
            if usize::from(span.chunk) != self.current {
                self.free.push(span.chunk);
            }
        }
    }
}

impl Span {
    #[inline]
    pub fn bytes_count(self) -> usize {
        usize::from(self.meta_bytes) + usize::from(self.value_bytes)
    }
}

const CHUNK_BYTES: usize = 32 << 10;
/// 2 MiB per core. One unanswered command pins its chunk; beyond this bound, requests become operations.
const CHUNKS_MAX: usize = 64;
/// Most bytes of the key and the framing's arguments (`words`) together.
const NAMES_BYTES_MAX: usize = 384;
/// The longest command, with 128 bytes for the verb and the fixed fields of the meta.
const COMMAND_BYTES_MAX: usize = frame::SMALL_VALUE_BYTES_MAX + NAMES_BYTES_MAX + 128;

const _: () = assert!(COMMAND_BYTES_MAX <= CHUNK_BYTES && CHUNK_BYTES <= u16::MAX as usize);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Store, Verb};
    use crate::key::Key;
    use crate::random::Random;

    fn set(value: &[u8]) -> Command<'_> {
        Command { key: Key::new(b"key"), verb: Verb::Store(Store::default()), value: Value::Bytes(value) }
    }

    #[test]
    fn a_command_stays_whole_until_it_is_released_in_any_order() {
        let (mut spool, mut kept, mut random) = (Spool::default(), Vec::new(), Random(11));
        for step in 0..5000 {
            let value = vec![step as u8; random.below(frame::SMALL_VALUE_BYTES_MAX as u64 + 1) as usize];
            assert!(spool.takes(&set(&value), b""));
            kept.push((spool.push(&set(&value), Head::Text(Default::default()), b""), value));
            if kept.len() > 40 {
                let (span, value) = kept.swap_remove(random.below(40) as usize);
                assert_eq!(spool.get(span).value, value, "step {step}");
                spool.release(span);
            }
        }
    }

    #[test]
    fn commands_that_pin_all_chunks_make_it_refuse_more() {
        let (mut spool, value) = (Spool::default(), [0; frame::SMALL_VALUE_BYTES_MAX + 1]);
        assert!(!spool.takes(&set(&value), b"") && !spool.takes(&set(b""), &[0; NAMES_BYTES_MAX]));
        let (command, mut spans) = (set(&value[1..]), Vec::new());
        while spool.takes(&command, b"") {
            spans.push(spool.push(&command, Head::Text(Default::default()), b""));
        }
        assert_eq!(spool.chunks.iter().map(|chunk| chunk.bytes.capacity()).sum::<usize>(), CHUNKS_MAX * CHUNK_BYTES);
        spans.into_iter().filter(|span| span.chunk == 3).for_each(|span| spool.release(span));
        assert!(spool.takes(&command, b""));
    }
}
