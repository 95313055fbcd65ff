//! Numbers of some bits within a string.
//!
//! ```text
//!   BITFIELD k  SET u5 3 21  INCRBY i4 #2 1  GET u8 0
//!                    |              +-- the third number of 4 bits: at bit 8
//!                    +-- bits 3 4 5 6 7
//!
//!   OVERFLOW   WRAP: around    SAT: stays at the end    FAIL: null, and nothing is written        of a sum that does not fit
//! ```
//!
//! Fields that lie close together share an excerpt, which is copied once and written once. The bytes between excerpts are not read, so a
//! Bloom filter's fields cost the same in a string of any length.
//!
//! Lives here: `BITFIELD`. Not here: single bits (`mod`).

use std::ops::Range;

use super::super::string::{is, length_of, part, write_at};
use super::parse_offset;
use crate::call::{Answer, Done, Fault, Keys, Work, parse_integer};
use crate::limits::PATCHED_BYTES_MIN;

pub(super) fn bitfield(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    run(work, words, false)
}

pub(super) fn bitfield_ro(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    run(work, words, true)
}

/// One of the things that a command does.
#[derive(Clone, Copy)]
struct Step {
    action: Action,
    field: Field,
    overflow: Overflow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy, Default)]
enum Overflow {
    #[default]
    Wrap,
    Saturate,
    Fail,
}

/// Where a number lies, and of which kind it is.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u32,
    offset: u64,
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, Fault> {
        let wrong = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
        let (is_signed, bits) = match kind {
            [b'i', bits @ ..] => (true, bits),
            [b'u', bits @ ..] => (false, bits),
            _ => return Err(Fault::Line(wrong)),
        };
        let bits_max = if is_signed { 64 } else { 63 };
        let bits = parse_integer(bits).filter(|bits| (1..=bits_max).contains(bits)).ok_or(Fault::Line(wrong))? as u32;
        Ok(Self { is_signed, bits, offset: parse_offset(offset, Some(bits))? })
    }

    /// The bytes in which it lies, and how many bits of the last one are behind it.
    fn bytes(self) -> (Range<usize>, u32) {
        let end = self.offset + u64::from(self.bits);
        ((self.offset / 8) as usize..end.div_ceil(8) as usize, (end.next_multiple_of(8) - end) as u32)
    }

    /// The least and the greatest number.
    fn ends(self) -> (i128, i128) {
        if self.is_signed { (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1) } else { (0, (1 << self.bits) - 1) }
    }

    /// The number whose low bits these are.
    fn of_bits(self, bits: u128) -> i128 {
        let unused = 128 - self.bits;
        if self.is_signed { ((bits << unused) as i128) >> unused } else { (bits << unused >> unused) as i128 }
    }

    /// Applies the overflow rule to a number that may not fit; `None` if the rule is to fail.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i128> {
        let (least, greatest) = self.ends();
        match overflow {
            _ if (least..=greatest).contains(&number) => Some(number),
            Overflow::Wrap => Some(self.of_bits(number as u128)),
            Overflow::Saturate => Some(number.clamp(least, greatest)),
            Overflow::Fail => None,
        }
    }
}

fn parse(words: &[&[u8]]) -> Result<Vec<Step>, Fault> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::default();
    let mut rest = &words[2..];
    while let [word, behind @ ..] = rest {
        let (action, length): (fn(i64) -> Action, usize) = match behind.len() {
            2.. if is(word, "get") => (|_| Action::Get, 2),
            3.. if is(word, "set") => (Action::Set, 3),
            3.. if is(word, "incrby") => (Action::Add, 3),
            1.. if is(word, "overflow") => {
                overflow = parse_overflow(behind[0])?;
                rest = &behind[1..];
                continue;
            }
            _ => return Err(Fault::SYNTAX),
        };
        let field = Field::parse(behind[0], behind[1])?;
        let number = if length == 3 { parse_integer(behind[2]).ok_or(Fault::NO_INTEGER)? } else { 0 };
        steps.push(Step { action: action(number), field, overflow });
        rest = &behind[length..];
    }
    Ok(steps)
}

fn parse_overflow(word: &[u8]) -> Result<Overflow, Fault> {
    match word.to_ascii_lowercase().as_slice() {
        b"wrap" => Ok(Overflow::Wrap),
        b"sat" => Ok(Overflow::Saturate),
        b"fail" => Ok(Overflow::Fail),
        _ => Err(Fault::Line("ERR Invalid OVERFLOW type specified")),
    }
}

fn run(work: &mut Work<'_>, words: &[&[u8]], only_reads: bool) -> Result<Done, Fault> {
    let key = words[1];
    let steps = parse(words)?;
    let mut excerpts = excerpts(&steps);
    let end = excerpts.iter().filter_map(|excerpt| Some(excerpt.written.as_ref()?.end)).max().unwrap_or(0);
    if only_reads && end > 0 {
        return Err(Fault::Line("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    let mut length = if excerpts.is_empty() { length_of(work.keys, key)?.unwrap_or(0) } else { 0 };
    for excerpt in &mut excerpts {
        length = read_into(work.keys, key, excerpt.start, &mut excerpt.bytes)?;
    }
    if end > work.keys.value_bytes_max() {
        return Err(Fault::TooLarge);
    }
    let grows = end > length;
    work.answer.array(steps.len());
    let mut changes = false;
    for step in &steps {
        let behind = excerpts.partition_point(|excerpt| excerpt.start <= step.field.bytes().0.start);
        changes |= excerpts[behind - 1].take(step, grows, &mut work.answer);
    }
    if changes || grows {
        write_back(work.keys, key, &excerpts, grows)?;
    }
    if changes {
        work.event(b'$', "setbit", key);
    }
    Ok(Done::Answered)
}

/// The excerpts that hold all fields, in order and filled with zeros.
fn excerpts(steps: &[Step]) -> Vec<Excerpt> {
    let mut sorted: Vec<&Step> = steps.iter().collect();
    sorted.sort_unstable_by_key(|step| step.field.offset);
    let mut excerpts: Vec<Excerpt> = Vec::new();
    for step in sorted {
        let (range, _) = step.field.bytes();
        if excerpts.last().is_none_or(|last| last.start + last.bytes.len() + GAP_BYTES_MAX < range.start) {
            excerpts.push(Excerpt { start: range.start, bytes: Vec::new(), written: None });
        }
        let Some(excerpt) = excerpts.last_mut() else { continue };
        excerpt.bytes.resize(excerpt.bytes.len().max(range.end - excerpt.start), 0);
        if step.action != Action::Get {
            let written = excerpt.written.get_or_insert(range.clone());
            written.end = written.end.max(range.end);
        }
    }
    excerpts
}

/// Copies the bytes of a string from `start` on, as far as it has them. Returns its length.
fn read_into(keys: &mut dyn Keys, key: &[u8], start: usize, target: &mut [u8]) -> Result<usize, Fault> {
    let (bytes, length) = part(keys, key, |length| start.min(length)..(start + target.len()).min(length))?;
    target[..bytes.len()].copy_from_slice(bytes);
    Ok(length)
}

/// Writes the changed bytes: each excerpt's in place, or else everything from the first to the last in one write.
fn write_back(keys: &mut dyn Keys, key: &[u8], excerpts: &[Excerpt], grows: bool) -> Result<(), Fault> {
    let mut written = excerpts.iter().filter_map(Excerpt::written_bytes);
    let (Some((start, first)), second) = (written.next(), written.next()) else { return Ok(()) };
    if second.is_none() {
        return write_at(keys, key, start, first);
    }
    let (offsets, pieces): (Vec<usize>, Vec<&[u8]>) = excerpts.iter().filter_map(Excerpt::written_bytes).unzip();
    let end = offsets.iter().zip(&pieces).next_back().map_or(start, |(at, piece)| at + piece.len());
    if !grows && end - start >= PATCHED_BYTES_MIN && keys.overwrite_all(key, &offsets, &pieces)? {
        return Ok(());
    }
    let mut all = vec![0; end - start];
    read_into(keys, key, start, &mut all)?;
    offsets.iter().zip(pieces).for_each(|(at, piece)| all[at - start..][..piece.len()].copy_from_slice(piece));
    write_at(keys, key, start, &all)
}

/// A copy of a part of a string, from its byte `start` on. Behind the string's end it has zeros.
struct Excerpt {
    start: usize,
    bytes: Vec<u8>,
    /// The bytes of the string that the command may write.
    written: Option<Range<usize>>,
}

impl Excerpt {
    /// The offset of the bytes to write back, and those bytes.
    fn written_bytes(&self) -> Option<(usize, &[u8])> {
        self.written.as_ref().map(|range| (range.start, &self.bytes[range.start - self.start..range.end - self.start]))
    }

    /// Does one thing and answers it. True if something has changed; where the text `grows`, whatever is written counts.
    fn take(&mut self, step: &Step, grows: bool, answer: &mut Answer<'_>) -> bool {
        let field = step.field;
        let old = field.of_bits(self.read(field));
        let new = match step.action {
            Action::Get => {
                answer.integer(old as i64);
                return false;
            }
            // A negative number is one above the greatest where there are none.
            Action::Set(number) if !field.is_signed => field.fit((number as u64).into(), step.overflow),
            Action::Set(number) => field.fit(number.into(), step.overflow),
            Action::Add(number) => field.fit(old + i128::from(number), step.overflow),
        };
        let Some(new) = new else {
            answer.null();
            return false;
        };
        answer.integer(if matches!(step.action, Action::Set(_)) { old } else { new } as i64);
        self.write(field, new as u128);
        grows || old != new
    }

    /// The bits of a field, with those in front of them.
    fn read(&self, field: Field) -> u128 {
        let (bytes, behind) = field.bytes();
        bytes.fold(0, |bits, at| bits << 8 | u128::from(self.bytes[at - self.start])) >> behind
    }

    fn write(&mut self, field: Field, number: u128) {
        let (bytes, behind) = field.bytes();
        let mask = ((1u128 << field.bits) - 1) << behind;
        let number = number << behind & mask;
        for (at, place) in bytes.rev().enumerate() {
            let byte = &mut self.bytes[place - self.start];
            *byte = *byte & !((mask >> (8 * at)) as u8) | (number >> (8 * at)) as u8;
        }
    }
}

/// Fields with at most so many bytes between them share an excerpt.
const GAP_BYTES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;

    #[test]
    fn a_number_reads_back_and_touches_nothing_else() {
        let mut random = Random(16);
        for _ in 0..5000 {
            let excerpt: Vec<u8> = (0..32).map(|_| random.number() as u8).collect();
            let is_signed = random.below(2) == 0;
            let bits = 1 + random.below(if is_signed { 64 } else { 63 }) as u32;
            let field = Field { is_signed, bits, offset: random.below(32 * 8 - bits as usize + 1) as u64 };
            let mut view = Excerpt { start: 0, bytes: excerpt.clone(), written: None };
            let number = field.of_bits(random.number().into());
            view.write(field, number as u128);
            assert_eq!(field.of_bits(view.read(field)), number);
            for at in (0..256).filter(|at| !(field.offset..field.offset + u64::from(bits)).contains(at)) {
                let mask = 0x80 >> (at % 8);
                assert_eq!(view.bytes[at as usize / 8] & mask, excerpt[at as usize / 8] & mask, "bit {at}");
            }
        }
    }
}
