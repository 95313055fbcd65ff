//! `HSCAN`, `SSCAN` and `ZSCAN`: their words, and the shape of their answers.
//!
//! ```text
//!   HSCAN key cursor [MATCH pattern] [COUNT count]   ->   next cursor, [field, value, ..]
//! ```
//!
//! Lives here: what they have in common. Not here: which elements a cursor stands for (`table`).

use super::entry::{Digits, Entry};
use crate::call::{Answer, Fault, parse_integer};
use crate::types::glob;

/// The options of a scan.
pub struct Scan<'a> {
    pattern: Option<&'a [u8]>,
    /// About how many elements.
    pub count: usize,
}

/// Reads a cursor. As `strtoul` does, with which Redis reads it: nothing is 0.
///
/// # Errors
/// The argument is not an integer that fits a cursor.
pub fn cursor(word: &[u8]) -> Result<u64, Fault> {
    const INVALID: Fault = Fault::Line("ERR invalid cursor");
    let (is_negative, digits) = match word {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if digits.is_empty() != word.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(INVALID);
    }
    let add = |number: u64, digit: &u8| number.checked_mul(10)?.checked_add(u64::from(digit - b'0'));
    let number = digits.iter().try_fold(0, add).ok_or(INVALID)?;
    Ok(if is_negative { number.wrapping_neg() } else { number })
}

impl<'a> Scan<'a> {
    /// Reads the options behind the cursor.
    ///
    /// # Errors
    /// An option is unknown or lacks its value, or the count is not a positive integer.
    pub fn parse(options: &[&'a [u8]]) -> Result<Self, Fault> {
        let mut scan = Self { pattern: None, count: 10 };
        for option in options.chunks(2) {
            match option {
                [name, count] if name.eq_ignore_ascii_case(b"count") => {
                    let count = parse_integer(count).ok_or(Fault::NO_INTEGER)?;
                    scan.count = usize::try_from(count).ok().filter(|&count| count > 0).ok_or(Fault::SYNTAX)?;
                }
                [name, pattern] if name.eq_ignore_ascii_case(b"match") => {
                    scan.pattern = Some(*pattern).filter(|pattern| *pattern != b"*");
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        Ok(scan)
    }

    /// The same where one word more may stand among the options, such as `NOVALUES`; says whether it does.
    pub(crate) fn parse_with(switch: &[u8], options: &[&'a [u8]]) -> Result<(Self, bool), Fault> {
        let Some(pair) = options.iter().step_by(2).position(|name| name.eq_ignore_ascii_case(switch)) else {
            return Ok((Self::parse(options)?, false));
        };
        Ok((Self::parse(&[&options[..2 * pair], &options[2 * pair + 1..]].concat())?, true))
    }

    /// Whether an element is to be shown: by its first entry, or its member.
    pub fn wants(&self, entry: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, Entry::read(entry).text(&mut Digits::default())))
    }
}

/// The head of an answer with so many texts, which follow.
pub fn answer_head(answer: &mut Answer<'_>, cursor: u64, texts: usize) {
    answer.array(2);
    // Below 2^53, so no negative number.
    answer.bulk(Digits::default().write(cursor as i64));
    answer.array(texts);
}
