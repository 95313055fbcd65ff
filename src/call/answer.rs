//! The answer of a command, as RESP2 or RESP3 has it.
//!
//! ```text
//!              number  bulk      null         map of 1      set of 1  double     boolean
//!   RESP2      :5      $1 a      $-1, *-1     *2 ..         *1 ..     $3 1.5     :1
//!   RESP3      :5      $1 a      _            %1 ..         ~1 ..     ,1.5       #t
//! ```
//!
//! Lives here: writing answers, and reading and writing the numbers in them. Not here: which answer a command gives.
//! The protocol is that of redis.io, *Redis serialization protocol specification*.

use std::fmt::Write as _;

use arrayvec::ArrayString;

use super::LongDouble;
use super::bound::{self, Bound};

/// Which version of the protocol a client speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// Since 2010.
    #[default]
    Resp2,
    /// The protocol that `HELLO 3` selects.
    Resp3,
}

/// Where the answer of one command is written.
pub struct Answer<'w> {
    output: &'w mut Vec<u8>,
    protocol: Protocol,
    /// Length up to which the output grows without asking the bound; 0 once the answer is cut.
    end: usize,
    bound: Option<Bound<'w>>,
}

impl<'w> Answer<'w> {
    /// Writes behind what is in `output`.
    #[inline]
    pub fn new(output: &'w mut Vec<u8>, protocol: Protocol) -> Self {
        Self { output, protocol, end: usize::MAX, bound: None }
    }

    /// As `new`, but texts beyond the bound are left out. `close` must follow.
    #[inline(always)]
    pub(crate) fn within(output: &'w mut Vec<u8>, protocol: Protocol, bound: Bound<'w>) -> Self {
        Self { output, protocol, end: bound::STEP_BYTES, bound: Some(bound) }
    }

    /// Gives the room of the bound back. False if the answer was cut, and so is useless.
    #[inline(always)]
    pub(crate) fn close(&mut self) -> bool {
        self.bound.iter_mut().for_each(Bound::release);
        self.end > 0
    }

    /// Whether the answer may grow by so many bytes. If not, it is cut for good.
    #[inline(always)]
    pub(crate) fn fits(&mut self, bytes: usize) -> bool {
        self.output.len() + bytes < self.end || self.extend(bytes)
    }

    #[cold]
    fn extend(&mut self, bytes: usize) -> bool {
        if let Some(bound) = self.bound.as_mut().filter(|_| self.end > 0) {
            self.end = bound.extend(self.output.len() + bytes).unwrap_or(0);
        }
        self.end > 0
    }

    /// Which version it is written in.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) fn output(&mut self) -> &mut Vec<u8> {
        self.output
    }

    fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    #[inline]
    fn head(&mut self, mark: u8, number: u64) {
        // Most numbers have one digit or two.
        let digit = |number: u64| b'0' + number as u8;
        match number {
            0..10 => return self.output.extend_from_slice(&[mark, digit(number), b'\r', b'\n']),
            10..100 => {
                return self.output.extend_from_slice(&[mark, digit(number / 10), digit(number % 10), b'\r', b'\n']);
            }
            _ => {}
        }
        self.long_head(mark, number);
    }

    fn long_head(&mut self, mark: u8, number: u64) {
        self.output.push(mark);
        self.output.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        self.output.extend_from_slice(b"\r\n");
    }

    /// `+OK`.
    pub fn ok(&mut self) {
        self.output.extend_from_slice(b"+OK\r\n");
    }

    /// A short text without line ends.
    pub fn simple(&mut self, text: &str) {
        self.output.push(b'+');
        self.output.extend_from_slice(text.as_bytes());
        self.output.extend_from_slice(b"\r\n");
    }

    /// A whole number.
    pub fn integer(&mut self, number: i64) {
        if number >= 0 {
            return self.head(b':', number as u64);
        }
        self.printed_integer(itoa::Buffer::new().format(number).as_bytes());
    }

    /// A whole number whose digits are at hand.
    #[inline]
    pub(crate) fn printed_integer(&mut self, digits: &[u8]) {
        self.output.push(b':');
        self.output.extend_from_slice(digits);
        self.output.extend_from_slice(b"\r\n");
    }

    /// 1 or 0, in both versions.
    pub fn flag(&mut self, flag: bool) {
        self.integer(flag.into());
    }

    /// A text.
    #[inline]
    pub fn bulk(&mut self, text: &[u8]) {
        if !self.fits(text.len()) {
            return;
        }
        self.output.reserve(text.len() + 16);
        self.head(b'$', text.len() as u64);
        self.output.extend_from_slice(text);
        self.output.extend_from_slice(b"\r\n");
    }

    /// A text for people: marked as such in RESP3.
    pub fn verbatim(&mut self, text: &str) {
        if !self.is_resp3() {
            return self.bulk(text.as_bytes());
        }
        self.head(b'=', text.len() as u64 + 4);
        self.output.extend_from_slice(b"txt:");
        self.output.extend_from_slice(text.as_bytes());
        self.output.extend_from_slice(b"\r\n");
    }

    /// A text in pieces, which are `length` bytes together.
    pub fn bulk_of(&mut self, length: usize, pieces: impl FnOnce(&mut Vec<u8>)) {
        if !self.fits(length) {
            return;
        }
        self.output.reserve(length + 16);
        self.head(b'$', length as u64);
        let start = self.output.len();
        pieces(self.output);
        debug_assert_eq!(self.output.len() - start, length);
        self.output.extend_from_slice(b"\r\n");
    }

    /// A whole number as a text (`HINCRBY`'s relatives in lists of texts).
    pub fn bulk_integer(&mut self, number: i64) {
        self.bulk(itoa::Buffer::new().format(number).as_bytes());
    }

    /// Nothing, where a text might be.
    pub fn null(&mut self) {
        self.output.extend_from_slice(if self.is_resp3() { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// Nothing, where an array might be.
    pub fn null_array(&mut self) {
        self.output.extend_from_slice(if self.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// The head of an array: so many answers follow.
    pub fn array(&mut self, count: usize) {
        self.head(b'*', count as u64);
    }

    /// The head of something that nobody asked for now: so many answers follow.
    pub fn push(&mut self, count: usize) {
        self.head(if self.is_resp3() { b'>' } else { b'*' }, count as u64);
    }

    /// The head of a map: so many pairs follow.
    pub fn map(&mut self, pairs: usize) {
        if self.is_resp3() { self.head(b'%', pairs as u64) } else { self.head(b'*', 2 * pairs as u64) }
    }

    /// The head of a set: so many answers follow.
    pub fn set(&mut self, count: usize) {
        self.head(if self.is_resp3() { b'~' } else { b'*' }, count as u64);
    }

    /// A fraction: a text in RESP2.
    pub fn double(&mut self, number: f64) {
        let mut text = DoubleText::new();
        write_double(number, &mut text);
        if !self.is_resp3() {
            return self.bulk(text.as_bytes());
        }
        self.output.push(b',');
        self.output.extend_from_slice(text.as_bytes());
        self.output.extend_from_slice(b"\r\n");
    }

    /// An error within an array: the code first.
    pub fn error(&mut self, line: &str) {
        self.output.push(b'-');
        self.output.extend_from_slice(line.as_bytes());
        self.output.extend_from_slice(b"\r\n");
    }

    /// Bytes that are an answer already.
    pub fn raw(&mut self, bytes: &[u8]) {
        if self.fits(bytes.len()) {
            self.output.extend_from_slice(bytes);
        }
    }
}

/// A whole number of 64 bits as Redis reads it: no plus, no spaces, no zeros in front.
#[inline]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut number = 0u64;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        number = number * 10 + u64::from(digit - b'0');
    }
    match negative {
        true if number <= i64::MIN.unsigned_abs() => Some((number as i64).wrapping_neg()),
        false => i64::try_from(number).ok(),
        true => None,
    }
}

/// A fraction as Redis reads scores and increments: `strtod` of the whole text, `inf` in all its spellings, no NaN, and no number
/// so large or so small that it would become infinity or 0.
pub fn parse_double(text: &[u8]) -> Option<f64> {
    if let Some(whole) = parse_integer(text) {
        return Some(whole as f64);
    }
    let text = std::str::from_utf8(text).ok()?;
    let number: f64 = text.parse().ok()?;
    let has_digits = || text.bytes().take_while(|byte| !matches!(byte, b'e' | b'E')).any(|byte| matches!(byte, b'1'..=b'9'));
    let is_out_of_range = (number.is_infinite() || number == 0.0) && has_digits();
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// Writes a fraction as Redis 7.2 does: the fewest digits that read back as the same number. Whole numbers up to 2^62 are written in full,
/// larger ones get an exponent from 8 zeros on; fractions get one from 7 decimals on, unless they lie between 0.001 and 10,000.
pub fn print_double(number: f64, text: &mut String) {
    let mut printed = DoubleText::new();
    write_double(number, &mut printed);
    text.push_str(&printed);
}

/// Room for any fraction without an exponent: a sign, `0.` and up to 324 decimals.
type DoubleText = ArrayString<336>;

/// As `print_double`, to an empty text.
fn write_double(number: f64, text: &mut DoubleText) {
    let size = number.abs();
    if (1.0..=(1u64 << 62) as f64).contains(&size) && number as i64 as f64 == number {
        return text.push_str(itoa::Buffer::new().format(number as i64));
    }
    _ = write!(text, "{number}");
    let has_exponent = !(1e-3..1e4).contains(&size)
        && text.split_once('.').map_or(text.ends_with("00000000"), |(_, decimals)| decimals.len() >= 7);
    if has_exponent {
        text.clear();
        _ = write!(text, "{number:e}");
        // Rust writes 1e22, C 1e+22.
        let unsigned = *text;
        if let Some((digits, exponent)) = unsigned.split_once('e').filter(|_| size >= 1.0) {
            text.clear();
            _ = write!(text, "{digits}e+{exponent}");
        }
    }
}

/// Writes what `INCRBYFLOAT` keeps: at most 17 decimals, no zeros behind them, never an exponent. See [`LongDouble`].
pub fn print_long_double(number: f64, text: &mut String) {
    match LongDouble::of(number) {
        Some(number) => number.print(text),
        None => print_double(number, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_are_as_short_as_they_can_be() {
        for (number, expected) in [
            (0.1, "0.1"),
            (3.0, "3"),
            (-0.0, "-0"),
            (1e20, "1e+20"),
            (1e22, "1e+22"),
            (1.5e-9, "1.5e-9"),
            (-5e-324, "-5e-324"),
            (-f64::MIN_POSITIVE, "-2.2250738585072014e-308"),
            (f64::MIN, "-1.7976931348623157e+308"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (17179869184.0, "17179869184"),
        ] {
            let mut text = String::new();
            print_double(number, &mut text);
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn answers_differ_between_the_versions_where_the_protocol_does() {
        for (protocol, expected) in [
            (Protocol::Resp2, "*2\r\n$-1\r\n*-1\r\n$3\r\n1.5\r\n*1\r\n:-5\r\n"),
            (Protocol::Resp3, "%1\r\n_\r\n_\r\n,1.5\r\n~1\r\n:-5\r\n"),
        ] {
            let mut output = Vec::new();
            let mut answer = Answer::new(&mut output, protocol);
            answer.map(1);
            answer.null();
            answer.null_array();
            answer.double(1.5);
            answer.set(1);
            answer.integer(-5);
            assert_eq!(String::from_utf8(output).unwrap(), expected);
        }
    }
}
