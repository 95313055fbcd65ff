//! Strings that are numbers, and what is added to them.
//!
//! Lives here: `INCR` and its relatives. Not here: `INCREX` (`bounded`), how a number is read and printed (`call`).

use super::{Kept, Text, text, write};
use crate::call::{Done, Fault, Keys, LongDouble, Work, parse_integer};

pub(super) fn incr(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    add(work, words[1], 1)
}

pub(super) fn decr(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    add(work, words[1], -1)
}

pub(super) fn incrby(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    add(work, words[1], parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?)
}

pub(super) fn decrby(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let by = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
    add(work, words[1], by.checked_neg().ok_or(Fault::Line("ERR decrement would overflow"))?)
}

fn add(work: &mut Work<'_>, key: &[u8], by: i64) -> Result<Done, Fault> {
    let (old, old_bytes, kept) = match text(work.keys, key)? {
        Some(Text { bytes, kept }) => (read_integer(bytes)?, bytes.len(), kept),
        None => (0, 0, Kept::default()),
    };
    let new = old.checked_add(by).ok_or(Fault::Line("ERR increment or decrement would overflow"))?;
    let mut digits = itoa::Buffer::new();
    let digits = digits.format(new).as_bytes();
    replace(work.keys, key, digits, old_bytes, kept)?;
    work.event(b'$', "incrby", key);
    work.answer.printed_integer(digits);
    Ok(Done::Answered)
}

#[inline]
pub(super) fn read_integer(stored: &[u8]) -> Result<i64, Fault> {
    parse_integer(stored).or_else(|| parse_integer(unpadded(stored))).ok_or(Fault::NO_INTEGER)
}

/// Writes a number in the place of one of `old_bytes` bytes. Most numbers stay as long as they are, and are overwritten.
#[inline]
pub(super) fn replace(keys: &mut dyn Keys, key: &[u8], digits: &[u8], old_bytes: usize, kept: Kept) -> Result<(), Fault> {
    if digits.len() != old_bytes || !keys.overwrite(key, 0, digits)? {
        write(keys, key, digits, kept)?;
    }
    Ok(())
}

/// A counter without the spaces that memcached's `decr` leaves behind its digits; any other text as it is.
pub(super) fn unpadded(text: &[u8]) -> &[u8] {
    let (digits, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
    if rest.iter().all(|&byte| byte == b' ') { digits } else { text }
}

pub(super) fn incrbyfloat(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let key = words[1];
    let (old, kept) = match text(work.keys, key)? {
        Some(Text { bytes, kept }) => (read_float(unpadded(bytes))?, kept),
        None => (Some(LongDouble::default()), Kept::default()),
    };
    let by = read_float(words[2])?;
    let sum = old.zip(by).and_then(|(old, by)| old.plus(by));
    let sum = sum.ok_or(Fault::Line("ERR increment would produce NaN or Infinity"))?;
    let mut printed = String::new();
    sum.print(&mut printed);
    write(work.keys, key, printed.as_bytes(), kept)?;
    work.event(b'$', "incrbyfloat", key);
    work.answer.bulk(printed.as_bytes());
    Ok(Done::Answered)
}

/// `None` for the infinite, which is a number too.
pub(super) fn read_float(text: &[u8]) -> Result<Option<LongDouble>, Fault> {
    let name = text.strip_prefix(b"-").or(text.strip_prefix(b"+")).unwrap_or(text);
    if name.eq_ignore_ascii_case(b"inf") || name.eq_ignore_ascii_case(b"infinity") {
        return Ok(None);
    }
    LongDouble::parse(text).map(Some).ok_or(Fault::NO_FLOAT)
}
