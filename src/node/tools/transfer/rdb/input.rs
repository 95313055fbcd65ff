//! The bytes of an RDB file as lengths and texts, with their offset and checksum.
//!
//! No length is believed before its bytes have come, and no byte is taken from the source before it is needed.
//! A value has no length of its own. So the input can record it up to a budget, and go back to its start.
//!
//! Lives here: reading from a stream. Not here: the layout of lengths and texts (`types::keys::dump::packed`), values (`value`).

use std::io::BufRead;

use crc::{Digest, Table};

use crate::node::tools::transfer::Stop;
use crate::types::keys::dump::crc64::CRC;
use crate::types::keys::dump::packed::unpack_runs;

/// Receives a text piece by piece.
pub(in crate::node::tools::transfer) type Output<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), Stop>;

/// Its own errors are `Stop::Source` with the middle of a sentence, which the caller completes.
pub(super) struct Input<'s> {
    source: &'s mut dyn BufRead,
    taken_bytes: u64,
    checksum: Digest<'static, u64, Table<16>>,
    recorded: Vec<u8>,
    /// The recorded bytes from here on are read again.
    recorded_at: usize,
    /// While recording: the bytes that may still come.
    budget: Option<u64>,
    is_over_budget: bool,
    packed: Vec<u8>,
    unpacked: Vec<u8>,
}

/// The start of a text. Its bytes are still to be read.
#[derive(Clone, Copy)]
pub(super) enum TextHead {
    Plain(u64),
    Number(i32),
    Packed { packed_bytes: u64, length: u64 },
}

impl TextHead {
    pub fn length(self) -> u64 {
        match self {
            Self::Plain(length) | Self::Packed { length, .. } => length,
            Self::Number(number) => itoa::Buffer::new().format(number).len() as u64,
        }
    }
}

impl<'s> Input<'s> {
    pub fn new(source: &'s mut dyn BufRead) -> Self {
        Self {
            source,
            taken_bytes: 0,
            checksum: CRC.digest(),
            recorded: Vec::new(),
            recorded_at: 0,
            budget: None,
            is_over_budget: false,
            packed: Vec::new(),
            unpacked: Vec::new(),
        }
    }

    pub fn offset(&self) -> u64 {
        self.taken_bytes - (self.recorded.len() - self.recorded_at) as u64
    }

    /// The checksum of all bytes so far.
    pub fn checksum(&self) -> u64 {
        self.checksum.clone().finalize()
    }

    pub fn damaged(&self) -> Stop {
        Stop::Source(format!("is damaged before byte {}", self.offset()))
    }

    /// Lets `read` look ahead by at most `bytes_max`, and goes back. Returns whether that was enough. Packed texts count as unpacked.
    pub fn look_ahead(&mut self, bytes_max: u64, read: impl FnOnce(&mut Self) -> Result<(), Stop>) -> Result<bool, Stop> {
        // The unread bytes of an earlier look have left the source.
        self.recorded.drain(..self.recorded_at);
        (self.recorded_at, self.budget, self.is_over_budget) = (0, Some(bytes_max), false);
        let result = read(self);
        (self.recorded_at, self.budget) = (0, None);
        if self.is_over_budget { Ok(false) } else { result.map(|()| true) }
    }

    /// Reads all bytes that `look_ahead` has seen.
    pub fn take_recorded(&mut self) -> &[u8] {
        self.recorded_at = self.recorded.len();
        &self.recorded
    }

    fn charge(&mut self, bytes: u64) -> Result<(), Stop> {
        let Some(budget) = &mut self.budget else { return Ok(()) };
        self.is_over_budget = bytes > *budget;
        *budget = budget.saturating_sub(bytes);
        if self.is_over_budget { Err(Stop::Source(String::new())) } else { Ok(()) }
    }

    fn copy(&mut self, mut length: u64, mut output: impl FnMut(&[u8]) -> Result<(), Stop>) -> Result<(), Stop> {
        self.charge(length)?;
        let again = &self.recorded[self.recorded_at..];
        if !again.is_empty() {
            let piece = &again[..length.min(again.len() as u64) as usize];
            self.recorded_at += piece.len();
            length -= piece.len() as u64;
            output(piece)?;
        }
        while length > 0 {
            let offset = self.taken_bytes;
            let buffer =
                self.source.fill_buf().map_err(|error| Stop::Source(format!("cannot be read at byte {offset} ({error})")))?;
            if buffer.is_empty() {
                return Err(Stop::Source(format!("ends too early, at byte {offset}")));
            }
            let count = length.min(buffer.len() as u64) as usize;
            let piece = &buffer[..count];
            self.checksum.update(piece);
            if self.budget.is_some() {
                self.recorded.extend_from_slice(piece);
                self.recorded_at += count;
            }
            output(piece)?;
            self.source.consume(count);
            self.taken_bytes += count as u64;
            length -= count as u64;
        }
        Ok(())
    }

    pub fn fill(&mut self, buffer: &mut [u8]) -> Result<(), Stop> {
        let mut at = 0;
        self.copy(buffer.len() as u64, |piece| {
            buffer[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
            Ok(())
        })
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Stop> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    pub fn byte(&mut self) -> Result<u8, Stop> {
        self.array().map(|[byte]| byte)
    }

    /// Eight bytes, the lowest first.
    pub fn time(&mut self) -> Result<i64, Stop> {
        self.array().map(i64::from_le_bytes)
    }

    pub fn length(&mut self) -> Result<u64, Stop> {
        let first = self.byte()?;
        self.length_behind(first)
    }

    pub fn skip_lengths(&mut self, count: usize) -> Result<(), Stop> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    fn length_behind(&mut self, first: u8) -> Result<u64, Stop> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(self.damaged()),
        })
    }

    pub fn text_head(&mut self) -> Result<TextHead, Stop> {
        Ok(match self.byte()? {
            0xc0 => TextHead::Number(i8::from_le_bytes(self.array()?).into()),
            0xc1 => TextHead::Number(i16::from_le_bytes(self.array()?).into()),
            0xc2 => TextHead::Number(i32::from_le_bytes(self.array()?)),
            0xc3 => TextHead::Packed { packed_bytes: self.length()?, length: self.length()? },
            first => TextHead::Plain(self.length_behind(first)?),
        })
    }

    pub fn skip_text(&mut self) -> Result<(), Stop> {
        let head = self.text_head()?;
        self.skip_body(head)
    }

    pub fn skip_body(&mut self, head: TextHead) -> Result<(), Stop> {
        match head {
            TextHead::Plain(length) => self.copy(length, |_| Ok(())),
            TextHead::Number(_) => Ok(()),
            TextHead::Packed { packed_bytes, length } => {
                self.charge(length.saturating_sub(packed_bytes))?;
                self.copy(packed_bytes, |_| Ok(()))
            }
        }
    }

    /// Replaces the content of `text`. The caller has checked the length.
    pub fn load_body(&mut self, head: TextHead, text: &mut Vec<u8>) -> Result<(), Stop> {
        text.clear();
        self.copy_body(head, &mut |piece| {
            text.extend_from_slice(piece);
            Ok(())
        })
    }

    /// Gives at most the text's length, and fails unless it has given exactly that.
    pub fn copy_body(&mut self, head: TextHead, output: Output<'_>) -> Result<(), Stop> {
        match head {
            TextHead::Plain(length) => self.copy(length, output),
            TextHead::Number(number) => output(itoa::Buffer::new().format(number).as_bytes()),
            TextHead::Packed { packed_bytes, length } => {
                let mut packed = std::mem::take(&mut self.packed);
                let result = self.unpack(&mut packed, packed_bytes, length, output);
                self.packed = packed;
                result
            }
        }
    }

    fn unpack(&mut self, packed: &mut Vec<u8>, mut packed_left: u64, mut left: u64, output: Output<'_>) -> Result<(), Stop> {
        packed.clear();
        self.unpacked.clear();
        while packed_left > 0 {
            let count = packed_left.min(STEP_BYTES as u64);
            packed_left -= count;
            self.copy(count, |piece| {
                packed.extend_from_slice(piece);
                Ok(())
            })?;
            let mut rest = &packed[..];
            loop {
                self.unpacked.drain(..self.unpacked.len().saturating_sub(WINDOW_BYTES));
                let start = self.unpacked.len();
                unpack_runs(&mut rest, &mut self.unpacked, start + STEP_BYTES).ok_or_else(|| self.damaged())?;
                let new = &self.unpacked[start..];
                if new.is_empty() {
                    break;
                }
                left = left.checked_sub(new.len() as u64).ok_or_else(|| self.damaged())?;
                output(new)?;
            }
            packed.drain(..packed.len() - rest.len());
        }
        if left == 0 && packed.is_empty() { Ok(()) } else { Err(self.damaged()) }
    }
}

/// LZF repeats nothing from further back.
const WINDOW_BYTES: usize = 8 << 10;
const STEP_BYTES: usize = 64 << 10;
