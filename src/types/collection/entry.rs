//! One text of a collection as it is packed: a head that tells its length, and its bytes.
//!
//! ```text
//!   | 00 .. 7f   | text of so many bytes |
//!   | 80 .. bf x | text |                     14 bits of length, those of the head first
//!   | c0 xxxx    | text |                     32 bits, the lowest byte first
//!   | c1 .. c8   | 1 to 8 bytes |             a whole number, the lowest byte first
//!   | c9 .. d0   | 1 to 8 bytes |             a negative one, without its sign
//!   | d1         | 8 bytes |                  a fraction: scores only
//!   | d2 .. ff |                              the numbers 0 to 45
//! ```
//!
//! A text that Redis would read as a number is kept as one, and each text has one form only. So two texts are equal if their entries are,
//! and no entry is the beginning of another one.
//!
//! Lives here: entries. Not here: what several of them mean (`run`), where they lie (`page`).

use std::cmp::Ordering;
use std::sync::atomic;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::call::{Answer, parse_integer};

const TEXT_SHORT_MAX: usize = 0x7f;
const TEXT_MIDDLE_MAX: usize = 0x3fff;
const MIDDLE: u8 = 0x80;
const LONG: u8 = 0xc0;
const NUMBER: u8 = 0xc0;
const NEGATIVE: u8 = 0xc8;
const FRACTION: u8 = 0xd1;
const SMALL: u8 = 0xd2;
const SMALL_MAX: i64 = (0xff - SMALL) as i64;
/// Whole numbers up to here are the same as fractions.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
/// Longest whole number as a text: a sign and 19 digits.
const DIGITS_MAX: usize = 20;

static SEED: atomic::AtomicU64 = atomic::AtomicU64::new(0);

/// Chooses where elements lie in large collections: at the start of a process, before there are any. A number that clients do not know keeps
/// them from choosing elements that all lie in one place; nodes with the same one understand each other's cursors.
pub fn seed(number: u64) {
    SEED.store(number, atomic::Ordering::Relaxed);
}

/// Lengths of the entries whose head tells it; 0 for the others.
const LENGTHS: [u8; 256] = {
    let (mut lengths, mut head) = ([0; 256], 0);
    while head < 256 {
        lengths[head] = match head as u8 {
            short @ 0..=0x7f => 1 + short,
            MIDDLE..=LONG => 0,
            number @ 0xc1..=NEGATIVE => 1 + number - NUMBER,
            negative @ 0xc9..=0xd0 => 1 + negative - NEGATIVE,
            FRACTION => 9,
            SMALL.. => 1,
        };
        head += 1;
    }
    lengths
};

/// Length of the first entry, its head included. `None` behind the last one, or where there is none.
#[inline(always)]
pub fn length(bytes: &[u8]) -> Option<usize> {
    // Most are short texts, and a branch that is foreseen is sooner done than the table is read.
    let length = match *bytes.first()? {
        short @ ..=0x7f => 1 + usize::from(short),
        head => match LENGTHS[usize::from(head)] {
            0 => long_length(bytes)?,
            length => length.into(),
        },
    };
    (length <= bytes.len()).then_some(length)
}

#[cold]
fn long_length(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [LONG, rest @ ..] => Some(5 + u32::from_le_bytes(*rest.first_chunk()?) as usize),
        [head, low, ..] => Some(2 + (usize::from(head & 0x3f) << 8 | usize::from(*low))),
        _ => None,
    }
}

/// The first entry and its length, if it is a whole number. Quick for counts and most scores.
#[inline(always)]
pub(super) fn number(bytes: &[u8]) -> Option<(i64, usize)> {
    let (&head, rest) = bytes.split_first()?;
    match (head, rest.first_chunk()) {
        (SMALL.., _) => Some((i64::from(head - SMALL), 1)),
        (0xc1..=NEGATIVE, Some(chunk)) => {
            let magnitude = u64::from_le_bytes(*chunk) & (u64::MAX >> (8 * (NEGATIVE - head)));
            Some((magnitude as i64, 1 + usize::from(head - NUMBER)))
        }
        _ => any_number(bytes),
    }
}

#[inline(never)]
fn any_number(bytes: &[u8]) -> Option<(i64, usize)> {
    let Entry::Number(number) = Entry::read(bytes) else { return None };
    Some((number, length(bytes)?))
}

/// The first entry as a score: see [`Entry::score`].
#[inline(always)]
pub(super) fn score(bytes: &[u8]) -> f64 {
    match bytes.first_chunk::<9>() {
        Some([FRACTION, bits @ ..]) => f64::from_le_bytes(*bits),
        _ => number(bytes).map_or(0.0, |(number, _)| number as f64),
    }
}

/// The decoded value of an entry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Entry<'a> {
    /// Bytes.
    Text(&'a [u8]),
    /// A whole number.
    Number(i64),
    /// A score.
    Fraction(f64),
}

impl<'a> Entry<'a> {
    /// Reads the first entry. Where there is none, an empty text.
    #[inline]
    pub fn read(bytes: &'a [u8]) -> Self {
        let Some(length) = length(bytes) else { return Self::Text(&[]) };
        let magnitude = || match bytes[1..].first_chunk() {
            // The mask cuts off the bytes after the entry.
            Some(chunk) => u64::from_le_bytes(*chunk) & (u64::MAX >> (72 - 8 * length)),
            None => bytes[1..length].iter().rev().fold(0, |number, &byte| number << 8 | u64::from(byte)),
        };
        match bytes[0] {
            0..=0x7f => Self::Text(&bytes[1..length]),
            MIDDLE..=0xbf => Self::Text(&bytes[2..length]),
            LONG => Self::Text(&bytes[5..length]),
            0xc1..=NEGATIVE => Self::Number(magnitude() as i64),
            0xc9..=0xd0 => Self::Number((magnitude() as i64).wrapping_neg()),
            FRACTION => Self::Fraction(f64::from_bits(magnitude())),
            small @ SMALL.. => Self::Number(i64::from(small - SMALL)),
        }
    }

    /// Its bytes as clients see them. A number is written to `digits`.
    #[inline]
    pub fn text<'b>(self, digits: &'b mut Digits) -> &'b [u8]
    where
        'a: 'b,
    {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => digits.write(number),
            Self::Fraction(_) => &[],
        }
    }

    /// Length of its text.
    pub fn text_bytes(self) -> usize {
        self.text(&mut Digits::default()).len()
    }

    /// Answers with its text.
    #[inline]
    pub fn answer(self, answer: &mut Answer<'_>) {
        answer.bulk(self.text(&mut Digits::default()));
    }

    /// As a score: those that are whole numbers are packed as such.
    #[inline]
    pub fn score(self) -> f64 {
        match self {
            Self::Number(number) => number as f64,
            Self::Fraction(score) => score,
            Self::Text(_) => 0.0,
        }
    }
}

/// Room for a number as a text.
#[derive(Default)]
pub struct Digits(itoa::Buffer);

impl Digits {
    /// Writes a number as a text.
    pub fn write(&mut self, number: i64) -> &[u8] {
        self.0.format(number).as_bytes()
    }
}

/// Orders two entries as their texts are: byte by byte.
#[inline]
pub fn compare(first: &[u8], second: &[u8]) -> Ordering {
    let (mut digits, mut others) = (Digits::default(), Digits::default());
    Entry::read(first).text(&mut digits).cmp(Entry::read(second).text(&mut others))
}

/// Hash of an entry, the same as [`Packed::hash`] of its text.
#[inline]
pub fn hash(entry: &[u8]) -> u64 {
    let payload = match Entry::read(entry) {
        Entry::Text(text) => text,
        _ => &entry[..length(entry).unwrap_or(0)],
    };
    xxh3_64_with_seed(payload, SEED.load(atomic::Ordering::Relaxed))
}

/// A text on its way into a collection, or that is looked for in one: packed, but not copied.
#[derive(Clone, Copy, Debug)]
pub struct Packed<'a> {
    head: [u8; 9],
    head_bytes: u8,
    text: &'a [u8],
}

impl<'a> Packed<'a> {
    /// Packs a text.
    #[inline(always)]
    pub fn of(text: &'a [u8]) -> Self {
        if text.len() <= TEXT_SHORT_MAX && (text.len() > DIGITS_MAX || !matches!(text, [b'-' | b'0'..=b'9', ..])) {
            return Self { head: [text.len() as u8, 0, 0, 0, 0, 0, 0, 0, 0], head_bytes: 1, text };
        }
        Self::of_any(text)
    }

    /// The same of a text that may be long or a number.
    fn of_any(text: &'a [u8]) -> Self {
        if let [b'-' | b'0'..=b'9', ..] = text
            && text.len() <= DIGITS_MAX
            && let Some(number) = parse_integer(text)
        {
            return Self::number(number);
        }
        let mut head = [0; 9];
        let length = text.len();
        let head_bytes = match length {
            length if length <= TEXT_SHORT_MAX => {
                head[0] = length as u8;
                1
            }
            length if length <= TEXT_MIDDLE_MAX => {
                (head[0], head[1]) = (MIDDLE | (length >> 8) as u8, length as u8);
                2
            }
            _ => {
                head[0] = LONG;
                head[1..5].copy_from_slice(&(length as u32).to_le_bytes());
                5
            }
        };
        Self { head, head_bytes, text }
    }

    /// Packs a whole number.
    #[inline]
    pub fn number(number: i64) -> Self {
        let mut head = [0; 9];
        if (0..=SMALL_MAX).contains(&number) {
            head[0] = SMALL + number as u8;
            return Self { head, head_bytes: 1, text: &[] };
        }
        let magnitude = number.unsigned_abs();
        let bytes = 8 - magnitude.leading_zeros() as u8 / 8;
        head[0] = bytes + if number < 0 { NEGATIVE } else { NUMBER };
        head[1..].copy_from_slice(&magnitude.to_le_bytes());
        Self { head, head_bytes: 1 + bytes, text: &[] }
    }

    /// Packs a score.
    #[inline]
    pub fn score(score: f64) -> Self {
        if score.abs() <= EXACT_MAX && (score as i64 as f64).to_bits() == score.to_bits() {
            return Self::number(score as i64);
        }
        let mut head = [FRACTION; 9];
        head[1..].copy_from_slice(&score.to_bits().to_le_bytes());
        Self { head, head_bytes: 9, text: &[] }
    }

    /// The bytes to write, in two pieces.
    #[inline]
    pub fn parts(&self) -> [&[u8]; 2] {
        [&self.head[..usize::from(self.head_bytes)], self.text]
    }

    /// Length of both pieces.
    #[inline]
    pub fn length(&self) -> usize {
        usize::from(self.head_bytes) + self.text.len()
    }

    /// Whether these bytes begin with it.
    #[inline(always)]
    pub fn leads(&self, bytes: &[u8]) -> bool {
        let [head, text] = self.parts();
        if bytes.first() != self.head.first() {
            return false;
        }
        let Some(other) = bytes.get(head.len()..self.length()) else { return false };
        // Most other texts of the same length differ at one of their ends.
        let is_same_text = match text.len() {
            ..4 => text.iter().eq(other),
            4..8 => have_same_ends::<4>(text, other),
            length => have_same_ends::<8>(text, other) && (length <= 16 || text == other),
        };
        is_same_text && (head.len() == 1 || head.iter().eq(&bytes[..head.len()]))
    }

    /// Decides in which page of a table it lies.
    #[inline]
    pub fn hash(&self) -> u64 {
        let [head, text] = self.parts();
        let payload = if head[0] <= LONG { text } else { head };
        xxh3_64_with_seed(payload, SEED.load(atomic::Ordering::Relaxed))
    }
}

/// Whether two texts have the same first `N` bytes, and the same last ones.
#[inline(always)]
fn have_same_ends<const N: usize>(text: &[u8], other: &[u8]) -> bool {
    text.last_chunk::<N>() == other.last_chunk() && text.first_chunk::<N>() == other.first_chunk()
}

/// Whether the first entry is one, and the only form of what it means. Total: any bytes.
pub fn check(bytes: &[u8]) -> Option<usize> {
    let length = length(bytes)?;
    let canonical = match Entry::read(bytes) {
        Entry::Text(text) => Packed::of(text),
        Entry::Number(number) => Packed::number(number),
        Entry::Fraction(score) if score.is_nan() => return None,
        Entry::Fraction(score) => Packed::score(score),
    };
    (canonical.length() == length && canonical.leads(bytes)).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;

    fn packed(entry: Packed<'_>) -> Vec<u8> {
        entry.parts().concat()
    }

    #[test]
    fn every_text_comes_back_and_has_one_form() {
        let long = vec![b'x'; 70_000];
        let numbers = ["0", "45", "46", "-1", "255", "256", "-256", "65536", "9223372036854775807", "-9223372036854775808"];
        let others = ["", "a", "01", "+1", "-0", "-", "9223372036854775808", "1.5", "\u{d2}"];
        let lengths = [126, 127, 128, 129, 16_383, 16_384, 70_000].map(|length| &long[..length]);
        for text in numbers.iter().chain(&others).map(|text| text.as_bytes()).chain(lengths) {
            let entry = packed(Packed::of(text));
            assert_eq!(length(&entry), Some(entry.len()), "{text:?}");
            assert_eq!(check(&entry), Some(entry.len()), "{text:?}");
            assert_eq!(Entry::read(&entry).text(&mut Digits::default()), text);
            assert_eq!(hash(&entry), Packed::of(text).hash());
            assert!(Packed::of(text).leads(&entry) && !Packed::of(text).leads(&entry[..entry.len() - 1]));
            assert_eq!(matches!(Entry::read(&entry), Entry::Number(_)), numbers.iter().any(|number| number.as_bytes() == text));
        }
    }

    #[test]
    fn an_entry_leads_no_bytes_that_differ_from_it() {
        for text in (0..40).chain([200]).flat_map(|length| [vec![b'x'; length], vec![b'7'; length]]) {
            let entry = Packed::of(&text);
            for at in 0..entry.length() {
                let mut other = packed(entry);
                other[at] ^= 1;
                assert!(entry.leads(&packed(entry)) && !entry.leads(&other), "{text:?} {at}");
            }
        }
    }

    #[test]
    fn scores_come_back_to_the_last_bit() {
        for score in [0.0, -0.0, 1.0, -1.0, 0.1, 1e300, f64::INFINITY, f64::NEG_INFINITY, 9_007_199_254_740_992.0, 1.7e9] {
            let entry = packed(Packed::score(score));
            assert_eq!(Entry::read(&entry).score().to_bits(), score.to_bits(), "{score}");
            assert_eq!(check(&entry), Some(entry.len()));
        }
        assert_eq!(packed(Packed::score(1_700_000_000.0)).len(), 5);
    }

    #[test]
    fn any_bytes_are_an_entry_or_none() {
        let mut random = Random(1);
        for _ in 0..200_000 {
            let bytes: Vec<u8> = (0..random.below(12)).map(|_| random.number() as u8).collect();
            assert_eq!(number(&bytes), any_number(&bytes), "{bytes:?}");
            assert_eq!(score(&bytes).to_bits(), Entry::read(&bytes).score().to_bits(), "{bytes:?}");
            let Some(length) = check(&bytes) else { continue };
            if let entry @ (Entry::Text(_) | Entry::Number(_)) = Entry::read(&bytes) {
                assert_eq!(packed(Packed::of(entry.text(&mut Digits::default()))), bytes[..length], "{bytes:?}");
            }
        }
    }
}
