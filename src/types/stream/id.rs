//! The id of an entry: milliseconds, and a sequence number within them.
//!
//! ```text
//!   1700000000000-3        5  (the sequence number is left out)        -  +  (the ends)        (5-0  (excluded)
//! ```
//!
//! Lives here: ids as clients write and read them. Not here: their packed bytes (`numbers`), which id an entry gets (`writing`).

use crate::call::{Answer, Fault};

/// Entries are ordered by it. No entry has the default, 0-0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub ms: u64,
    pub sequence: u64,
}

impl Id {
    pub const MIN: Self = Self { ms: 0, sequence: 0 };
    pub const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    pub fn next(self) -> Option<Self> {
        self.bits().checked_add(1).map(Self::from_bits)
    }

    pub fn previous(self) -> Option<Self> {
        self.bits().checked_sub(1).map(Self::from_bits)
    }

    pub(super) fn bits(self) -> u128 {
        u128::from(self.ms) << 64 | u128::from(self.sequence)
    }

    pub(super) fn from_bits(bits: u128) -> Self {
        Self { ms: (bits >> 64) as u64, sequence: bits as u64 }
    }

    /// Reads `ms-sequence`, or `ms` with sequence number 0.
    pub fn parse(word: &[u8]) -> Result<Self, Fault> {
        Self::parse_with(word, 0)
    }

    /// The same, or `-` or `+`. A sequence number that is left out is `missing`.
    pub fn parse_bound(word: &[u8], missing: u64) -> Result<Self, Fault> {
        match word {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with(word, missing),
        }
    }

    /// The first id of an interval.
    pub fn parse_start(word: &[u8]) -> Result<Self, Fault> {
        match word {
            [b'(', id @ ..] => Self::parse(id)?.next().ok_or(Fault::Line("ERR invalid start ID for the interval")),
            _ => Self::parse_bound(word, 0),
        }
    }

    /// The last id of an interval.
    pub fn parse_end(word: &[u8]) -> Result<Self, Fault> {
        match word {
            [b'(', id @ ..] => {
                Self::parse_with(id, u64::MAX)?.previous().ok_or(Fault::Line("ERR invalid end ID for the interval"))
            }
            _ => Self::parse_bound(word, u64::MAX),
        }
    }

    fn parse_with(word: &[u8], missing: u64) -> Result<Self, Fault> {
        let (ms, sequence) = match word.iter().position(|byte| *byte == b'-') {
            Some(at) => (unsigned(&word[..at]), unsigned(&word[at + 1..])),
            None => (unsigned(word), Some(missing)),
        };
        ms.zip(sequence).filter(|_| word.len() <= TEXT_BYTES_MAX).map(|(ms, sequence)| Self { ms, sequence }).ok_or(INVALID)
    }

    #[inline]
    pub fn answer(self, answer: &mut Answer<'_>) {
        let (mut ms, mut sequence) = (itoa::Buffer::new(), itoa::Buffer::new());
        let (ms, sequence) = (ms.format(self.ms).as_bytes(), sequence.format(self.sequence).as_bytes());
        answer.bulk_of(ms.len() + 1 + sequence.len(), |output| {
            output.extend_from_slice(ms);
            output.push(b'-');
            output.extend_from_slice(sequence);
        });
    }
}

/// As `strtoull` reads it: spaces, a plus and zeros may stand in front.
fn unsigned(text: &[u8]) -> Option<u64> {
    let text = text.trim_ascii_start();
    let digits = Some(text.strip_prefix(b"+").unwrap_or(text)).filter(|digits| !digits.is_empty())?;
    digits.iter().try_fold(0u64, |number, digit| number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into()))
}

pub(super) const INVALID: Fault = Fault::Line("ERR Invalid stream ID specified as stream command argument");
/// Longest id that Redis reads.
const TEXT_BYTES_MAX: usize = 127;
