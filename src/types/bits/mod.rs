//! Strings as rows of bits.
//!
//! ```text
//!   offset      0 1 2 3 4 5 6 7   8 9 ..          the highest bit of a byte is the first
//!   "`\x80"     0 1 1 0 0 0 0 0   1 0 ..          behind the end all are 0; writing there makes the string longer
//! ```
//!
//! A bit of a long string is written where it lies, without a copy of the others.
//!
//! Lives here: single bits, and all bits of a range. Not here: numbers of some bits (`field`), bytes (`string`).
//! Options, the order of checks and the words of errors are those of Redis 7.0, and of Redis 8.8 for the newer operations of `BITOP`.

mod field;

use std::ops::Range;

use super::string::{self, Kept, is, length_of, part, span, text, write_at};
use crate::call::definition::{Definition, Group, specs};
use crate::call::{Done, Fault, Keys, Spec, Work, flag, parse_integer};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::Bitmap.command("setbit", 4, WRITE, setbit).key(1, "RW access update")
        .syntax("key offset value").doc("2.2.0", "Sets or clears a bit and shows what it was."),
    Group::Bitmap.command("getbit", 3, flag::READONLY | flag::FAST, getbit).key(1, "RO access")
        .syntax("key offset").doc("2.2.0", "Shows a bit."),
    Group::Bitmap.command("bitcount", -2, flag::READONLY, bitcount).key(1, "RO access")
        .syntax("key [start [end [BYTE|BIT]]]").doc("2.6.0", "Counts the bits that are set."),
    Group::Bitmap.command("bitpos", -3, flag::READONLY, bitpos).key(1, "RO access")
        .syntax("key bit [start [end [BYTE|BIT]]]").doc("2.8.7", "Finds the first bit that is set, or the first that is not."),
    Group::Bitmap.command("bitop", -4, WRITE, bitop).key(2, "OW update").keys(3, -1, "RO access")
        .syntax("(AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) destination key...")
        .doc("2.6.0", "Stores the result of a bitwise operation on some strings."),
    Group::Bitmap.command("bitfield", -2, WRITE, field::bitfield).key(1, "RW access update variable_flags")
        .syntax("key [GET encoding offset|OVERFLOW (WRAP|SAT|FAIL)|SET encoding offset value|INCRBY encoding offset increment]...")
        .doc("3.2.0", "Reads and writes numbers of any width at any offset."),
    Group::Bitmap.command("bitfield_ro", -2, flag::READONLY | flag::FAST, field::bitfield_ro).key(1, "RO access")
        .syntax("key [GET encoding offset]...").doc("6.0.0", "Reads numbers of any width at any offset."),
];

const WRITE: u32 = flag::WRITE | flag::DENYOOM;

/// The engine keeps its memory for a copy of so many bytes between commands.
const WINDOW_BYTES: usize = 64 << 10;

const NO_OFFSET: Fault = Fault::Line("ERR bit offset is not an integer or out of range");

/// An offset in bits. One behind `#` counts numbers of this width, where there is one.
fn parse_offset(word: &[u8], width: Option<u32>) -> Result<u64, Fault> {
    let (digits, factor) = match (word, width) {
        ([b'#', digits @ ..], Some(width)) => (digits, i64::from(width)),
        _ => (word, 1),
    };
    let offset = parse_integer(digits).and_then(|number| number.checked_mul(factor)).ok_or(NO_OFFSET)?;
    u64::try_from(offset).ok().filter(|offset| offset >> 3 < crate::limits::REDIS_STRING_BYTES_MAX as u64).ok_or(NO_OFFSET)
}

fn setbit(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let key = words[1];
    let offset = parse_offset(words[2], None)?;
    let on = match words[3] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Fault::Line("ERR bit is not an integer or out of range")),
    };
    let (at, mask) = ((offset >> 3) as usize, 0x80 >> (offset & 7));
    let byte = byte_at(work.keys, key, at)?;
    let was_on = byte.unwrap_or(0) & mask != 0;
    if byte.is_none() || was_on != on {
        let byte = if on { byte.unwrap_or(0) | mask } else { byte.unwrap_or(0) & !mask };
        write_at(work.keys, key, at, &[byte])?;
        work.event(b'$', "setbit", key);
    }
    work.answer.flag(was_on);
    Ok(Done::Answered)
}

/// A byte of a string; `None` behind its end.
fn byte_at(keys: &mut dyn Keys, key: &[u8], at: usize) -> Result<Option<u8>, Fault> {
    let (bytes, _) = part(keys, key, |length| at.min(length)..(at + 1).min(length))?;
    Ok(bytes.first().copied())
}

fn getbit(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let offset = parse_offset(words[2], None)?;
    let byte = byte_at(work.keys, words[1], (offset >> 3) as usize)?;
    work.answer.flag(byte.unwrap_or(0) & (0x80 >> (offset & 7)) != 0);
    Ok(Done::Answered)
}

/// Whether a range is told in bits, and not in bytes.
fn parse_unit(word: Option<&&[u8]>) -> Result<bool, Fault> {
    match word {
        None => Ok(false),
        Some(word) if is(word, "byte") => Ok(false),
        Some(word) if is(word, "bit") => Ok(true),
        Some(_) => Err(Fault::SYNTAX),
    }
}

/// `BITCOUNT key [first [last [BYTE|BIT]]]`. An absent key counts as empty, so its options are checked too.
fn bitcount(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, length) = (words[1], length_of(work.keys, words[1])?.unwrap_or(0));
    let (first, last) = match words[2..] {
        [] => (0, -1),
        [first] => (parse_integer(first).ok_or(Fault::SYNTAX)?, -1),
        [first, last] | [first, last, _] => {
            (parse_integer(first).ok_or(Fault::NO_INTEGER)?, parse_integer(last).ok_or(Fault::NO_INTEGER)?)
        }
        _ => return Err(Fault::SYNTAX),
    };
    let bits = match () {
        () if first < 0 && last < 0 && first > last => None,
        () if parse_unit(words.get(4))? => span(first, last, 8 * length),
        () => span(first, last, length).map(|bytes| 8 * bytes.start..8 * bytes.end),
    };
    let mut sum = 0;
    for window in bits.into_iter().flat_map(windows) {
        let Some(bytes) = window.read(work.keys, key)? else { break };
        sum += count_range(bytes, window.bits.clone());
    }
    work.answer.integer(sum as i64);
    Ok(Done::Answered)
}

/// A short range of a string. A long string lies in pieces, which are copied together only within one window.
struct Window {
    first_byte: usize,
    /// The bits, counted from the window's first byte.
    bits: Range<usize>,
}

impl Window {
    /// `None` if the value cannot be read, which fails the command later.
    fn read<'k>(&self, keys: &'k mut dyn Keys, key: &[u8]) -> Result<Option<&'k [u8]>, Fault> {
        let bytes_count = self.bits.end.div_ceil(8);
        let (bytes, _) = part(keys, key, |_| self.first_byte..self.first_byte + bytes_count)?;
        Ok(Some(bytes).filter(|bytes| bytes.len() == bytes_count))
    }
}

/// Divides a range of bits.
fn windows(bits: Range<usize>) -> impl Iterator<Item = Window> {
    (bits.start / 8..bits.end.div_ceil(8)).step_by(WINDOW_BYTES).map(move |first_byte| {
        let offset = 8 * first_byte;
        Window { first_byte, bits: bits.start.saturating_sub(offset)..(bits.end - offset).min(8 * WINDOW_BYTES) }
    })
}

/// The set bits in a range of bits that is not empty.
fn count_range(bytes: &[u8], bits: Range<usize>) -> u64 {
    let (first, last) = (bits.start / 8, (bits.end - 1) / 8);
    let before = count(&[bytes[first] & !(0xff >> (bits.start % 8))]);
    let behind = count(&[bytes[last] & (0x7f >> ((bits.end - 1) % 8))]);
    count(&bytes[first..=last]) - before - behind
}

fn count(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from(u64::from_ne_bytes(*word).count_ones()));
    words.sum::<u64>() + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

/// `BITPOS key bit [first [last [BYTE|BIT]]]`. Without an end, a bit that is not set is found behind the string at the latest.
fn bitpos(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let wanted = match parse_integer(words[2]).ok_or(Fault::NO_INTEGER)? {
        0 => false,
        1 => true,
        _ => return Err(Fault::Line("ERR The bit argument must be 1 or 0.")),
    };
    let length = length_of(work.keys, words[1])?;
    if words.len() > 6 {
        return Err(Fault::SYNTAX);
    }
    let number = |at: usize, default| words.get(at).map_or(Ok(default), |word| parse_integer(word).ok_or(Fault::NO_INTEGER));
    let first = number(3, 0)?;
    let in_bits = parse_unit(words.get(5))?;
    let last = number(4, -1)?;
    let Some(length) = length else {
        work.answer.integer(if wanted { -1 } else { 0 });
        return Ok(Done::Answered);
    };
    let range = match in_bits {
        true => place(first, last, 8 * length),
        false => place(first, last, length).map(|bytes| 8 * bytes.start..8 * bytes.end),
    };
    let mut found = (range.is_some() && !wanted && words.len() < 5).then_some(8 * length);
    for window in range.into_iter().flat_map(windows) {
        if let Some(at) = window.read(work.keys, words[1])?.and_then(|bytes| find(bytes, wanted, window.bits.clone())) {
            found = Some(8 * window.first_byte + at);
            break;
        }
    }
    work.answer.integer(found.map_or(-1, |at| at as i64));
    Ok(Done::Answered)
}

/// As [`span`], but for two places in front of the start, which are both the first one here.
fn place(first: i64, last: i64, length: usize) -> Option<Range<usize>> {
    let from_start = |at: i64| if at < 0 { at.saturating_add(length as i64).max(0) } else { at };
    span(from_start(first), from_start(last), length)
}

/// The first bit of this kind in a range of bits.
fn find(bytes: &[u8], wanted: bool, range: Range<usize>) -> Option<usize> {
    let flip = if wanted { 0 } else { 0xff };
    let skipped = if wanted { 0 } else { 0xff };
    let mut at = range.start / 8;
    let first = (bytes[at] ^ flip) & (0xff >> (range.start % 8));
    let mut byte = first;
    if first == 0 {
        at += 1;
        let rest = &bytes[at..range.end.div_ceil(8).max(at)];
        let (words, _) = rest.as_chunks::<8>();
        let same = words.iter().take_while(|word| **word == [skipped; 8]).count();
        at += 8 * same;
        at += rest[8 * same..].iter().position(|byte| *byte != skipped)?;
        byte = bytes[at] ^ flip;
    }
    let found = 8 * at + byte.leading_zeros() as usize;
    (found < range.end).then_some(found)
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// Set in the first string, and in no other.
    Diff,
    /// Set in another string, and not in the first.
    Diff1,
    /// Set in the first string, and in another.
    AndOr,
    /// Set in exactly one string.
    One,
}

/// `BITOP operation target key ..`. Shorter strings have zeros behind their end. Nothing is an empty string, and that is no key.
fn bitop(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (name, target, keys) = (words[1].to_ascii_uppercase(), words[2], &words[3..]);
    let operation = match name.as_slice() {
        b"NOT" if keys.len() > 1 => return Err(Fault::Line("ERR BITOP NOT must be called with a single source key.")),
        b"DIFF" | b"DIFF1" | b"ANDOR" if keys.len() < 2 => {
            return Err(Fault::Text(format!(
                "ERR BITOP {} must be called with at least two source keys.",
                name.escape_ascii()
            )));
        }
        b"AND" => Operation::And,
        b"OR" => Operation::Or,
        b"XOR" => Operation::Xor,
        b"NOT" => Operation::Not,
        b"DIFF" => Operation::Diff,
        b"DIFF1" => Operation::Diff1,
        b"ANDOR" => Operation::AndOr,
        b"ONE" => Operation::One,
        _ => return Err(Fault::SYNTAX),
    };
    let result = combine(work.keys, operation, keys)?;
    if !result.is_empty() {
        string::write(work.keys, target, &result, Kept::default())?;
        work.event(b'$', "set", target);
    } else if work.keys.remove(target) {
        work.event(b'g', "del", target);
    }
    work.answer.integer(result.len() as i64);
    Ok(Done::Answered)
}

/// Folds the strings from the last to the first, which some operations treat differently.
fn combine(keys: &mut dyn Keys, operation: Operation, names: &[&[u8]]) -> Result<Vec<u8>, Fault> {
    let mut length = 0;
    for key in names {
        length = length.max(text(keys, key)?.map_or(0, |text| text.bytes.len()));
    }
    let mut result = vec![if operation == Operation::And { 0xff } else { 0 }; length];
    // The bits that any string so far has set.
    let mut seen = vec![0; if operation == Operation::One { length } else { 0 }];
    for (index, key) in names.iter().enumerate().rev() {
        let bytes = text(keys, key)?.map_or(&b""[..], |text| text.bytes);
        match (operation, index) {
            (Operation::And, _) | (Operation::AndOr, 0) => merge(&mut result, bytes, |ours, theirs| ours & theirs),
            (Operation::Xor, _) => merge(&mut result[..bytes.len()], bytes, |ours, theirs| ours ^ theirs),
            (Operation::Not, _) => merge(&mut result, bytes, |_, theirs| !theirs),
            (Operation::Diff, 0) => merge(&mut result, bytes, |others, first| first & !others),
            (Operation::Diff1, 0) => merge(&mut result, bytes, |others, first| others & !first),
            (Operation::One, _) => {
                for ((once, seen), theirs) in result.iter_mut().zip(&mut seen).zip(bytes) {
                    *once = (*once & !theirs) | (theirs & !*seen);
                    *seen |= theirs;
                }
            }
            _ => merge(&mut result[..bytes.len()], bytes, |ours, theirs| ours | theirs),
        }
    }
    Ok(result)
}

/// Combines each byte of `result` with that of `bytes`, or with 0 behind their end.
fn merge(result: &mut [u8], bytes: &[u8], combined: impl Fn(u8, u8) -> u8) {
    let (both, rest) = result.split_at_mut(bytes.len());
    both.iter_mut().zip(bytes).for_each(|(ours, theirs)| *ours = combined(*ours, *theirs));
    rest.iter_mut().for_each(|ours| *ours = combined(*ours, 0));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;
    use crate::types::built_in;
    use crate::types::type_laws::Bench;

    /// Bit by bit, as the picture above tells it.
    fn bits(bytes: &[u8]) -> Vec<bool> {
        bytes.iter().flat_map(|byte| (0..8).map(move |at| byte & (0x80 >> at) != 0)).collect()
    }

    #[test]
    fn ranges_are_counted_and_searched_as_bit_by_bit() {
        let mut random = Random(15);
        for _ in 0..3000 {
            let sparse = random.below(2) == 0;
            let mut bytes: Vec<u8> = (0..1 + random.below(40)).map(|_| if sparse { 0 } else { 0xff }).collect();
            let place = random.below(bytes.len());
            bytes[place] ^= random.number() as u8;
            let naive = bits(&bytes);
            let start = random.below(naive.len());
            let end = start + 1 + random.below(naive.len() - start);
            let counted = naive[start..end].iter().filter(|bit| **bit).count() as u64;
            assert_eq!(count_range(&bytes, start..end), counted);
            for wanted in [false, true] {
                let found = naive[start..end].iter().position(|bit| *bit == wanted).map(|at| start + at);
                assert_eq!(find(&bytes, wanted, start..end), found, "{bytes:?} {wanted} {start}..{end}");
            }
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "millions of bits")]
    fn ranges_across_windows_count_and_find_the_same_bits() {
        let (mut bench, mut random, border) = (Bench::new(built_in()), Random(5), 8 * WINDOW_BYTES);
        let mut near_border = || (random.below(4) * border + random.below(40)).saturating_sub(20);
        let mut ask = |line: String| {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            String::from_utf8(bench.run(&words).unwrap()).unwrap()
        };
        let set: std::collections::BTreeSet<usize> = (0..30).map(|_| near_border()).chain([4 * border]).collect();
        set.iter().for_each(|bit| _ = ask(format!("SETBIT k {bit} 1")));
        for _ in 0..100 {
            let (one, other) = (near_border(), near_border());
            let (first, last) = (one.min(other), one.max(other));
            assert_eq!(ask(format!("BITCOUNT k {first} {last} BIT")), format!(":{}\r\n", set.range(first..=last).count()));
            let found = set.range(first..=last).next().map_or(-1, |bit| *bit as i64);
            assert_eq!(ask(format!("BITPOS k 1 {first} {last} BIT")), format!(":{found}\r\n"));
        }
    }
}
