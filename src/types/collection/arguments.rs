//! Words that commands on several types have in common.
//!
//! ```text
//!   BLPOP key 2.5                seconds; 0 waits for ever
//!   LMPOP 2 a b LEFT COUNT 3     ZMPOP 2 a b MIN
//!   LRANGE key 0 -1              ZRANGE key 0 -1            -1 is the last one
//! ```
//!
//! Lives here: what they mean. Not here: those of cursors (`scan`), who waits where (the runtime).

use std::ops::Range;

use crate::call::{Fault, parse_double, parse_integer};
use crate::time::Timestamp;

/// Reads a time to wait, in milliseconds; `None` for ever.
///
/// # Errors
/// The argument is not a timeout, or is out of range.
pub fn patience_ms(word: &[u8], now: Timestamp) -> Result<Option<u64>, Fault> {
    let seconds = parse_double(word).ok_or(Fault::Line("ERR timeout is not a float or out of range"))?;
    let ms = (seconds * 1000.0).ceil();
    // Beyond 64 bits, Redis calls it negative, too.
    if ms < 0.0 || ms >= i64::MAX as f64 {
        return Err(Fault::Line("ERR timeout is negative"));
    }
    match ms as u64 {
        0 => Ok(None),
        ms if ms > i64::MAX as u64 - now.unix_ms => Err(Fault::Line("ERR timeout is out of range")),
        ms => Ok(Some(ms)),
    }
}

/// Several keys, and how many elements are to be taken from the first that has some.
pub struct Several<'a> {
    /// The keys.
    pub keys: &'a [&'a [u8]],
    /// The word behind them: from which end.
    pub side: &'a [u8],
    /// How many elements at most.
    pub count: usize,
}

impl<'a> Several<'a> {
    /// Reads `numkeys key [key ..] side [COUNT count]`, of which `is_side` knows the sides.
    ///
    /// # Errors
    /// Those of Redis, in its order.
    pub fn parse(words: &'a [&'a [u8]], is_side: impl Fn(&[u8]) -> bool) -> Result<Self, Fault> {
        let count = parse_integer(words[0]).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
        let count = count.ok_or(Fault::Line("ERR numkeys should be greater than 0"))?;
        let side = *count.checked_add(1).and_then(|at| words.get(at)).ok_or(Fault::SYNTAX)?;
        if !is_side(side) {
            return Err(Fault::SYNTAX);
        }
        let keys = &words[1..=count];
        let count = match &words[count + 2..] {
            [] => 1,
            [name, count] if name.eq_ignore_ascii_case(b"count") => {
                let count = parse_integer(count).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
                count.ok_or(Fault::Line("ERR count should be greater than 0"))?
            }
            _ => return Err(Fault::SYNTAX),
        };
        Ok(Self { keys, side, count })
    }
}

/// Reads a count that may be 0.
///
/// # Errors
/// The argument is not an integer, or is negative.
pub fn count(word: &[u8]) -> Result<usize, Fault> {
    let count = parse_integer(word).and_then(|count| usize::try_from(count).ok());
    count.ok_or(Fault::Line("ERR value is out of range, must be positive"))
}

/// Reads the numbers of a first and a last element, of which negative ones count from the end.
///
/// # Errors
/// An argument is not an integer.
pub fn bounds(first: &[u8], last: &[u8]) -> Result<[i64; 2], Fault> {
    let [first, last] = [first, last].map(|word| parse_integer(word).ok_or(Fault::NO_INTEGER));
    Ok([first?, last?])
}

/// The elements between them, of so many.
pub fn range([first, last]: [i64; 2], count: usize) -> Range<usize> {
    let count = count as i64;
    let [first, last] = [first, last].map(|index| if index < 0 { index + count } else { index });
    let first = first.max(0);
    let end = (last.min(count - 1) + 1).max(first);
    if first >= count { 0..0 } else { first as usize..end as usize }
}
