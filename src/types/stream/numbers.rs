//! The numbers, ids and texts of which the stored forms of a stream consist.
//!
//! ```text
//!   number   7 bits a byte, the lowest first; the top bit says that more follow (LEB128). Only the shortest form is one.
//!   id       | ms | sequence |            text   | length | bytes |
//! ```
//!
//! Lives here: writing, measuring and reading them. Not here: what they mean (`entry`, `packed`, `changes`).

use super::id::Id;

/// Takes bytes, or only counts them.
pub(super) trait Output {
    fn bytes(&mut self, bytes: &[u8]);
    fn number(&mut self, number: u64);

    #[inline]
    fn id(&mut self, id: Id) {
        self.number(id.ms);
        self.number(id.sequence);
    }

    fn text(&mut self, text: &[u8]) {
        self.number(text.len() as u64);
        self.bytes(text);
    }
}

impl Output for Vec<u8> {
    #[inline]
    fn bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    #[inline]
    fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.push(number as u8);
    }
}

/// Counts bytes.
pub(super) struct Length(usize);

impl Length {
    /// Of all that `write` writes.
    #[inline]
    pub fn of(write: impl FnOnce(&mut Self)) -> usize {
        let mut length = Self(0);
        write(&mut length);
        length.0
    }
}

impl Output for Length {
    #[inline]
    fn bytes(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    #[inline]
    fn number(&mut self, number: u64) {
        self.0 += (number | 1).ilog2() as usize / 7 + 1;
    }
}

/// The bytes that are left to read. Total: any bytes give a value or `None`.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    pub fn number(&mut self) -> Option<u64> {
        let (&first, rest) = self.0.split_first()?;
        self.0 = rest;
        if first < 0x80 { Some(first.into()) } else { self.longer_number(first) }
    }

    #[inline]
    fn longer_number(&mut self, first: u8) -> Option<u64> {
        let mut number = u64::from(first & 0x7f);
        for (index, &byte) in self.0.iter().take(9).enumerate() {
            number |= u64::from(byte & 0x7f) << (7 * index + 7);
            if byte < 0x80 {
                self.0 = &self.0[index + 1..];
                return (byte != 0 && (index < 8 || byte == 1)).then_some(number);
            }
        }
        None
    }

    #[inline]
    pub fn id(&mut self) -> Option<Id> {
        Some(Id { ms: self.number()?, sequence: self.number()? })
    }

    #[inline(always)]
    pub fn text(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        let (text, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(text)
    }
}
