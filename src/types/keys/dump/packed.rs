//! Reading what Redis has packed: lengths, texts, and the small forms of its collections.
//!
//! ```text
//!   text      length | bytes       length: 00xxxxxx   01xxxxxx x   10000000 x*4   10000001 x*8
//!             11000000 x  11000001 x*2  11000010 x*4       a whole number
//!             11000011 | length | length before | LZF      compressed
//!
//!   listpack  bytes 4 | count 2 | (form, text or number | length of both, backwards) .. | ff
//!   ziplist   bytes 4 | last 4 | count 2 | (length before 1 or 5 | form, text or number) .. | ff
//!   zipmap    count 1 | (length 1 or 5 | name | length 1 or 5 | free 1 | value | free bytes) .. | ff
//!   intset    width 4 | count 4 | numbers
//! ```
//!
//! Total: whatever the bytes are, the end is a value or `None`, and no length is believed before so many bytes are there.
//!
//! Lives here: the forms. Not here: which of them a dump has (`body`). They are those of Redis 7.0: `rdb.c`, `listpack.c`, `ziplist.c`,
//! `intset.c`, and of liblzf.

use std::borrow::Cow;

/// Bytes that are left to be read.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reader<'a> {
    pub rest: &'a [u8],
    /// Longest text that may come out of a compressed one.
    pub text_bytes_max: usize,
    /// A longer one was met.
    pub is_too_long: bool,
}

/// Is given the texts of a collection, one by one. False if it wants no more.
pub(crate) type Visit<'f> = &'f mut dyn FnMut(&[u8]) -> bool;

/// A length, or the form of a text without one.
enum Length {
    Plain(u64),
    Form(u8),
}

impl<'a> Reader<'a> {
    pub fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub fn byte(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    /// A whole number of so many bytes, the lowest first, with its sign.
    fn number(&mut self, width: usize) -> Option<i64> {
        let mut number = [0; 8];
        number[8 - width..].copy_from_slice(self.take(width)?);
        Some(i64::from_le_bytes(number) >> (8 * (8 - width)))
    }

    fn length_or_form(&mut self) -> Option<Length> {
        let first = self.byte()?;
        Some(match first >> 6 {
            0 => Length::Plain(first.into()),
            1 => Length::Plain(u64::from(first & 0x3f) << 8 | u64::from(self.byte()?)),
            2 if first == 0x80 => Length::Plain(u32::from_be_bytes(self.array()?).into()),
            2 if first == 0x81 => Length::Plain(u64::from_be_bytes(self.array()?)),
            2 => return None,
            _ => Length::Form(first & 0x3f),
        })
    }

    pub fn length(&mut self) -> Option<u64> {
        match self.length_or_form()? {
            Length::Plain(length) => Some(length),
            Length::Form(_) => None,
        }
    }

    pub fn text(&mut self) -> Option<Cow<'a, [u8]>> {
        match self.length_or_form()? {
            Length::Plain(length) => self.take(usize::try_from(length).ok()?).map(Cow::Borrowed),
            Length::Form(form @ 0..=2) => Some(Cow::Owned(self.number(1 << form)?.to_string().into_bytes())),
            Length::Form(3) => {
                let packed_bytes = usize::try_from(self.length()?).ok()?;
                let length = usize::try_from(self.length()?).ok()?;
                self.is_too_long |= length > self.text_bytes_max;
                unpack(self.take(packed_bytes).filter(|_| !self.is_too_long)?, length).map(Cow::Owned)
            }
            Length::Form(_) => None,
        }
    }

    /// A score as text, behind its length in one byte; the last three lengths are numbers that have no digits.
    pub fn old_score(&mut self) -> Option<&'a [u8]> {
        match self.byte()? {
            253 => None,
            254 => Some(b"inf"),
            255 => Some(b"-inf"),
            length => self.take(length.into()),
        }
    }
}

/// The text of `length` bytes that liblzf has packed.
fn unpack(mut packed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    unpack_runs(&mut packed, &mut text, length)?;
    (packed.is_empty() && text.len() == length).then_some(text)
}

/// Moves runs of LZF from `packed` to `text`, until the text has `bytes_enough` or no whole run is left.
/// A run has new bytes, or repeats some of the last 8 KiB. `None` if it begins before the text.
pub(crate) fn unpack_runs(packed: &mut &[u8], text: &mut Vec<u8>, bytes_enough: usize) -> Option<()> {
    while text.len() < bytes_enough {
        let (control, more, low, rest) = match **packed {
            [control @ 0..32, ref rest @ ..] => {
                let Some((new, rest)) = rest.split_at_checked(usize::from(control) + 1) else { break };
                text.extend_from_slice(new);
                *packed = rest;
                continue;
            }
            [control @ 0xe0..=0xff, more, low, ref rest @ ..] => (control, more, low, rest),
            [control @ 32..0xe0, low, ref rest @ ..] => (control, 0, low, rest),
            _ => break,
        };
        let start = text.len().checked_sub(usize::from(u16::from_be_bytes([control & 0x1f, low])) + 1)?;
        let end = text.len() + usize::from(control >> 5) + usize::from(more) + 2;
        // The run may reach into itself.
        while text.len() < end {
            text.extend_from_within(start..text.len().min(start + end - text.len()));
        }
        *packed = rest;
    }
    Some(())
}

/// Gives the texts of a listpack. `None` if it is none, or more than is wanted.
pub(crate) fn listpack(bytes: &[u8], found: Visit<'_>) -> Option<()> {
    let mut list = Listpack::new(bytes)?;
    while !list.is_at_end() {
        list.text(found)?;
    }
    Some(())
}

/// A position in a listpack.
#[derive(Clone, Copy)]
pub(crate) struct Listpack<'a>(Reader<'a>);

impl<'a> Listpack<'a> {
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let mut input = Reader { rest: bytes, ..Reader::default() };
        let total = u32::from_le_bytes(input.array()?);
        input.take(2)?;
        (total as usize == bytes.len()).then_some(Self(input))
    }

    pub fn is_at_end(&self) -> bool {
        self.0.rest == [0xff]
    }

    /// Gives the next element as a text.
    pub fn text(&mut self, found: Visit<'_>) -> Option<()> {
        give(self.element()?, found)
    }

    /// The next element: a text, or else a number.
    pub fn element(&mut self) -> Option<Result<&'a [u8], i64>> {
        let input = &mut self.0;
        let start = input.rest.len();
        let form = input.byte()?;
        let text = match form {
            0x00..=0x7f => Err(i64::from(form)),
            0x80..=0xbf => Ok(input.take(usize::from(form & 0x3f))?),
            0xc0..=0xdf => {
                // 13 bits with their sign.
                let number = i64::from(form & 0x1f) << 8 | i64::from(input.byte()?);
                Err(number << 51 >> 51)
            }
            0xe0..=0xef => {
                let length = usize::from(form & 0x0f) << 8 | usize::from(input.byte()?);
                Ok(input.take(length)?)
            }
            0xf0 => {
                let length = u32::from_le_bytes(input.array()?);
                Ok(input.take(length as usize)?)
            }
            0xf1..=0xf4 => Err(input.number([2, 3, 4, 8][usize::from(form - 0xf1)])?),
            _ => return None,
        };
        let length = start - input.rest.len();
        // 7 bits in each byte. Older servers put a 0 in front of 16,383 and the other lengths that just fill their bytes.
        let is_padded = input.rest.first() == Some(&0);
        input.take((length.ilog2() / 7) as usize + 1 + usize::from(is_padded))?;
        Some(text)
    }
}

fn give(text: Result<&[u8], i64>, found: Visit<'_>) -> Option<()> {
    let is_wanted = match text {
        Ok(text) => found(text),
        Err(number) => found(itoa::Buffer::new().format(number).as_bytes()),
    };
    is_wanted.then_some(())
}

/// Gives the names and values of a zipmap, the small hash of Redis before 2.6.
#[cfg(feature = "program")]
pub(crate) fn zipmap(bytes: &[u8], found: Visit<'_>) -> Option<()> {
    let mut input = Reader { rest: bytes.get(1..)?, ..Reader::default() };
    let length = |input: &mut Reader<'_>| match input.byte()? {
        254 => Some(u32::from_le_bytes(input.array()?) as usize),
        255 => None,
        short => Some(usize::from(short)),
    };
    while input.rest != [0xff] {
        let name_bytes = length(&mut input)?;
        give(Ok(input.take(name_bytes)?), found)?;
        let (value_bytes, free_bytes) = (length(&mut input)?, input.byte()?);
        give(Ok(input.take(value_bytes)?), found)?;
        input.take(free_bytes.into())?;
    }
    Some(())
}

/// Gives the texts of a ziplist.
pub(crate) fn ziplist(bytes: &[u8], found: Visit<'_>) -> Option<()> {
    let mut input = Reader { rest: bytes, ..Reader::default() };
    let total = u32::from_le_bytes(input.array()?);
    input.take(6)?;
    loop {
        match input.byte()? {
            0xff => return (input.rest.is_empty() && total as usize == bytes.len()).then_some(()),
            0xfe => _ = input.take(4)?,
            _ => {}
        }
        let form = input.byte()?;
        let text = match form {
            0x00..=0x3f => Ok(input.take(form.into())?),
            0x40..=0x7f => {
                let length = usize::from(form & 0x3f) << 8 | usize::from(input.byte()?);
                Ok(input.take(length)?)
            }
            0x80 => {
                let length = u32::from_be_bytes(input.array()?);
                Ok(input.take(length as usize)?)
            }
            0xc0 => Err(input.number(2)?),
            0xd0 => Err(input.number(4)?),
            0xe0 => Err(input.number(8)?),
            0xf0 => Err(input.number(3)?),
            0xfe => Err(input.number(1)?),
            0xf1..=0xfd => Err(i64::from(form & 0x0f) - 1),
            _ => return None,
        };
        give(text, found)?;
    }
}

/// Gives the numbers of an intset as texts.
pub(crate) fn intset(bytes: &[u8], found: Visit<'_>) -> Option<()> {
    let mut input = Reader { rest: bytes, ..Reader::default() };
    let width = u32::from_le_bytes(input.array()?) as usize;
    let count = u32::from_le_bytes(input.array()?) as usize;
    if !matches!(width, 2 | 4 | 8) || count.checked_mul(width) != Some(input.rest.len()) {
        return None;
    }
    for _ in 0..count {
        give(Err(input.number(width)?), found)?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_may_reach_into_itself() {
        // "ab", then 9 bytes from 2 before: its length less 2 is 7, which does not fit into 3 bits with the next byte.
        assert_eq!(unpack(&[1, b'a', b'b', 0xe0, 0, 1], 11).as_deref(), Some(&b"abababababa"[..]));
        assert_eq!(unpack(&[0x20, 0], 3), None, "nothing is before the start");
        assert_eq!(unpack(&[1, b'a', b'b'], 3), None, "shorter than it says");
    }
}
