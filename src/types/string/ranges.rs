//! Parts of strings.
//!
//! ```text
//!   "Hello"    GETRANGE 1 -2 -> "ell"    SETRANGE 7 x -> "Hello\0\0x"    APPEND ! -> "Hello!"
//! ```
//!
//! Lives here: reading and writing a range of bytes. Not here: single bits (`bits`).

use std::ops::Range;

use super::{Kept, Text, text, write};
use crate::call::{Done, Fault, Keys, Kind, Part, Splice, Work, parse_integer};
use crate::limits::PATCHED_BYTES_MIN;

/// The bytes of a string that `choose` tells from its length, which comes with them. Of no key: none, of 0.
pub(in crate::types) fn part<'k>(
    keys: &'k mut dyn Keys,
    key: &[u8],
    choose: impl Fn(usize) -> Range<usize>,
) -> Result<(&'k [u8], usize), Fault> {
    match keys.part(key, &choose) {
        None => Ok((b"", 0)),
        Some(Part { kind: Kind::STRING, length, bytes }) => Ok((bytes, length)),
        Some(_) => Err(Fault::WrongType),
    }
}

/// The length of a string, without a look at its bytes. `None` for an absent key.
pub(in crate::types) fn length_of(keys: &mut dyn Keys, key: &[u8]) -> Result<Option<usize>, Fault> {
    match keys.part(key, &|_| 0..0) {
        Some(Part { kind, .. }) if kind != Kind::STRING => Err(Fault::WrongType),
        part => Ok(part.map(|part| part.length)),
    }
}

pub(super) fn strlen(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let length = length_of(work.keys, words[1])?.unwrap_or(0);
    work.answer.integer(length as i64);
    Ok(Done::Answered)
}

pub(super) fn append(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, tail) = (words[1], words[2]);
    let at = length_of(work.keys, key)?.unwrap_or(0);
    let length = if at > 0 && work.keys.splice(key, &appended(at, tail))? {
        at + tail.len()
    } else {
        let Text { bytes, kept } = text(work.keys, key)?.unwrap_or(Text { bytes: b"", kept: Kept::default() });
        let joined = [bytes, tail].concat();
        write(work.keys, key, &joined, kept)?;
        joined.len()
    };
    work.event(b'$', "append", key);
    work.answer.integer(length as i64);
    Ok(Done::Answered)
}

pub(super) fn getrange(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let first = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
    let last = parse_integer(words[3]).ok_or(Fault::NO_INTEGER)?;
    let (bytes, _) = part(work.keys, words[1], |length| span(first, last, length).unwrap_or(0..0))?;
    work.answer.bulk(bytes);
    Ok(Done::Answered)
}

/// The places from the first to the last, where negative ones count from the end. `None` if there are none.
pub(in crate::types) fn span(first: i64, last: i64, length: usize) -> Option<Range<usize>> {
    if length == 0 || (first < 0 && last < 0 && first > last) {
        return None;
    }
    let length = length as i64;
    let place = |at: i64| if at < 0 { (at + length).max(0) } else { at };
    let (first, last) = (place(first), place(last).min(length - 1));
    (first <= last).then_some(first as usize..last as usize + 1)
}

pub(super) fn setrange(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, part) = (words[1], words[3]);
    let at = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
    let at = usize::try_from(at).map_err(|_| Fault::Line("ERR offset is out of range"))?;
    let old_length = length_of(work.keys, key)?.unwrap_or(0);
    if part.is_empty() {
        work.answer.integer(old_length as i64);
        return Ok(Done::Answered);
    }
    write_at(work.keys, key, at, part)?;
    work.event(b'$', "setrange", key);
    work.answer.integer(old_length.max(at + part.len()) as i64);
    Ok(Done::Answered)
}

/// Writes over a part of a string: in place if it lies within, else with zeros in front of it as far as they are needed.
pub(in crate::types) fn write_at(keys: &mut dyn Keys, key: &[u8], at: usize, part: &[u8]) -> Result<(), Fault> {
    let bytes_max = keys.value_bytes_max();
    let end = at.saturating_add(part.len());
    if end > bytes_max {
        return Err(Fault::TooLarge);
    }
    let mut length = length_of(keys, key)?.unwrap_or(0);
    // A long string grows by an append, which is logged and copied without the old bytes.
    if end > length && length >= PATCHED_BYTES_MIN {
        // A part that begins within the string is written in a second step, so that a refusal leaves none of it behind.
        let mut tail = vec![0; end - length];
        let is_behind = at >= length;
        if is_behind {
            tail[at - length..].copy_from_slice(part);
        }
        if keys.splice(key, &appended(length, &tail))? {
            if is_behind {
                return Ok(());
            }
            length = end;
        }
    }
    if end <= length && keys.overwrite(key, at, part)? {
        return Ok(());
    }
    let (old, kept) = text(keys, key)?.map_or((&b""[..], Kept::default()), |text| (text.bytes, text.kept));
    // Memory that is asked for as zeros costs nothing before it is read.
    let mut new = vec![0; end.max(old.len())];
    new[..old.len()].copy_from_slice(old);
    new[at..end].copy_from_slice(part);
    write(keys, key, &new, kept)
}

fn appended(length: usize, tail: &[u8]) -> Splice<'_> {
    Splice { front: b"", front_bytes: 0, at: length, removed: 0, pieces: [tail, b"", b"", b""] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_count_from_either_side() {
        for (first, last, expected) in [
            (0, -1, Some(0..5)),
            (1, -2, Some(1..4)),
            (-3, 100, Some(2..5)),
            (-100, 0, Some(0..1)),
            (-100, -200, None),
            (5, 9, None),
            (3, 2, None),
            (i64::MIN, i64::MAX, Some(0..5)),
        ] {
            assert_eq!(span(first, last, 5), expected, "{first} {last}");
        }
        assert_eq!(span(0, -1, 0), None);
    }
}
