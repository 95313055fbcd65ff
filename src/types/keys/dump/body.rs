//! The body of a dump: a value by the number of its form.
//!
//! ```text
//!   written    0 string   1 list   2 set   4 hash   5 sorted set       texts with their lengths
//!   read too   3 sorted set with scores as texts
//!              10 12 13 list, sorted set, hash: a ziplist              14 list: ziplists
//!              16 17 20 hash, sorted set, set: a listpack              18 list: listpacks and long elements
//!              11 set: an intset
//!   24         hash with deadlines of fields, written too; 25 as a listpack; 22 that of Valkey
//!   15 19 21 26 27   streams: see `stream::dump`
//!   from 128   types of programs that embed this library: their packed form as a text
//! ```
//!
//! Lives here: from a value to its body, and back. Not here: the small collections of Redis (`packed`), ours (`collection`).
//! The numbers are those of Redis' `rdb.h`.

use std::borrow::Cow;
use std::collections::HashSet;

use super::Family;
use super::packed::{Reader, Visit, intset, listpack, ziplist};
use crate::call::{Fault, Kind, Registry, parse_double, print_double};
use crate::types::collection::entry::{self, Digits, Entry, Packed};
use crate::types::collection::keyed::Keyed as _;
use crate::types::hash::expiring::{DEADLINE_MS_MAX, deadline_of};
use crate::types::hash::view::Hash;
use crate::types::stream;

/// The first type of an embedding program.
const FOREIGN: u8 = Kind::FOREIGN.0;
/// The first version with form 24: that of Redis 7.4.
const VERSION_OF_DEADLINES: u16 = 12;
pub(super) const BAD_FORMAT: Fault = Fault::Line("ERR Bad data format");

/// The body of a value that is packed as its type has it.
pub(super) fn write(kind: Kind, packed: &[u8]) -> Vec<u8> {
    let mut dump = Vec::with_capacity(packed.len() + packed.len() / 8 + 32);
    let form = match kind {
        Kind::LIST => 1,
        Kind::SET => 2,
        Kind::HASH => 4,
        Kind::ZSET => 5,
        // A string is form 0, too.
        Kind(other) => {
            dump.push(other);
            write_text(packed, &mut dump);
            return dump;
        }
    };
    dump.push(form);
    let mut entries = entries(packed);
    if let Some(Entry::Number(count)) = entries.next() {
        write_length(count as usize, &mut dump);
    }
    while let Some(entry) = entries.next() {
        let text = if kind == Kind::ZSET { entries.next().unwrap_or(entry) } else { entry };
        write_text(text.text(&mut Digits::default()), &mut dump);
        if kind == Kind::ZSET {
            dump.extend(entry.score().to_le_bytes());
        }
    }
    dump
}

/// The body and the version of a hash of the kind with deadlines.
pub(super) fn write_expiring(hash: &Hash<'_>) -> (Vec<u8>, u16) {
    let form = HashForm::of(hash);
    let mut dump = form.head(hash.count());
    hash.each(&mut |element| form.write_field(element, &mut dump));
    (dump, form.version())
}

/// The form of a hash's body. If no field has a deadline now, every Redis reads it.
#[derive(Clone, Copy)]
pub(super) struct HashForm {
    earliest_ms: Option<u64>,
}

impl HashForm {
    pub fn of(hash: &Hash<'_>) -> Self {
        let mut earliest_ms: Option<u64> = None;
        if matches!(hash, Hash::Expiring(_)) {
            hash.each(&mut |element| earliest_ms = earliest_ms.into_iter().chain(deadline_of(element)).min());
        }
        Self { earliest_ms }
    }

    pub fn version(self) -> u16 {
        if self.earliest_ms.is_some() { VERSION_OF_DEADLINES } else { super::VERSION_WRITTEN }
    }

    /// The bytes in front of the fields.
    pub fn head(self, fields_count: usize) -> Vec<u8> {
        let mut head = self.earliest_ms.map_or(vec![4], |earliest_ms| [&[24][..], &earliest_ms.to_le_bytes()].concat());
        write_length(fields_count, &mut head);
        head
    }

    pub fn write_field(self, element: &[u8], dump: &mut Vec<u8>) {
        if let Some(distance) = self.distance(element) {
            write_length(distance, dump);
        }
        entries(element).take(2).for_each(|entry| write_text(entry.text(&mut Digits::default()), dump));
    }

    /// The bytes that `write_field` writes.
    pub fn field_size(self, element: &[u8]) -> usize {
        let lengths = entries(element).take(2).map(|entry| entry.text(&mut Digits::default()).len());
        self.distance(element).map_or(0, length_size) + lengths.map(|length| length_size(length) + length).sum::<usize>()
    }

    fn distance(self, element: &[u8]) -> Option<usize> {
        self.earliest_ms.map(|earliest_ms| deadline_of(element).map_or(0, |ms| ms - earliest_ms + 1) as usize)
    }
}

/// Goes over the entries of a packed form.
fn entries(packed: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    raw_entries(packed).map(Entry::read)
}

fn raw_entries(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (entry, behind) = rest.split_at(entry::length(rest)?);
        rest = behind;
        Some(entry)
    })
}

pub(crate) fn write_length(length: usize, dump: &mut Vec<u8>) {
    match length {
        0..=0x3f => dump.push(length as u8),
        0x40..=0x3fff => dump.extend([0x40 | (length >> 8) as u8, length as u8]),
        0x4000..=0xffff_ffff => {
            dump.push(0x80);
            dump.extend((length as u32).to_be_bytes());
        }
        _ => {
            dump.push(0x81);
            dump.extend((length as u64).to_be_bytes());
        }
    }
}

/// The bytes that `write_length` writes.
fn length_size(length: usize) -> usize {
    match length {
        0..=0x3f => 1,
        0x40..=0x3fff => 2,
        0x4000..=0xffff_ffff => 5,
        _ => 9,
    }
}

pub(crate) fn write_text(text: &[u8], dump: &mut Vec<u8>) {
    write_length(text.len(), dump);
    dump.extend_from_slice(text);
}

/// The value of a body, packed as its type has it. `bytes_max` tells how long that may be; an element may be as long as a string.
pub(super) fn read(
    body: &[u8],
    family: Family,
    bytes_max: impl Fn(Kind) -> usize,
    registry: &Registry,
) -> Result<(Kind, Vec<u8>), Fault> {
    let (&form, rest) = body.split_first().ok_or(BAD_FORMAT)?;
    let kind = match form {
        0 | FOREIGN.. => Kind(form),
        1 | 10 | 14 | 18 => Kind::LIST,
        2 | 11 | 20 => Kind::SET,
        3 | 5 | 12 | 17 => Kind::ZSET,
        4 | 13 | 16 => Kind::HASH,
        24 | 25 if family == Family::Redis => Kind::EXPIRING_HASH,
        22 if family == Family::Valkey => Kind::EXPIRING_HASH,
        15 | 19 | 21 => Kind::STREAM,
        26 | 27 if family == Family::Redis => Kind::STREAM,
        _ => return Err(BAD_FORMAT),
    };
    let mut input = Reader { rest, text_bytes_max: bytes_max(kind), is_too_long: false };
    let packed = if kind == Kind::STRING || kind >= Kind::FOREIGN {
        input.text().map(Cow::into_owned)
    } else if kind == Kind::STREAM {
        stream::dump::read(form, &mut input, bytes_max(Kind::STRING))
    } else {
        let mut texts = Texts { entries: Vec::new(), count: 0, bytes_max: bytes_max(kind) };
        let (element_bytes_max, mut fits) = (bytes_max(Kind::STRING), true);
        let whole = read_texts(form, &mut input, &mut |text| {
            fits = text.len() <= element_bytes_max && texts.push(text);
            fits
        });
        input.is_too_long |= !fits;
        whole.and_then(|()| texts.pack(kind))
    };
    let packed = packed.ok_or(if input.is_too_long { Fault::TooLarge } else { BAD_FORMAT })?;
    let is_right = input.rest.is_empty() && registry.type_of(kind).is_some_and(|row| (row.check)(&packed));
    is_right.then_some((kind, packed)).ok_or(BAD_FORMAT)
}

/// Gives the texts of a collection: those of a hash behind their fields, scores behind their members.
fn read_texts(form: u8, input: &mut Reader<'_>, found: Visit<'_>) -> Option<()> {
    match form {
        10 | 12 | 13 => return ziplist(&input.text()?, found),
        16 | 17 | 20 => return listpack(&input.text()?, found),
        11 => return intset(&input.text()?, found),
        22 | 24 | 25 => return read_expiring(form, input, found),
        _ => {}
    }
    for _ in 0..input.length()? {
        match form {
            14 => ziplist(&input.text()?, found)?,
            18 => match input.length()? {
                1 => found(&input.text()?).then_some(())?,
                2 => listpack(&input.text()?, found)?,
                _ => return None,
            },
            _ => found(&input.text()?).then_some(())?,
        }
        match form {
            3 => found(input.old_score()?).then_some(())?,
            4 => found(&input.text()?).then_some(())?,
            5 => {
                let mut score = String::new();
                print_double(f64::from_le_bytes(input.array()?), &mut score);
                found(score.as_bytes()).then_some(())?;
            }
            _ => {}
        }
    }
    Some(())
}

/// Gives each field, its value, and its deadline as a number: 0 for none.
fn read_expiring(form: u8, input: &mut Reader<'_>, found: Visit<'_>) -> Option<()> {
    let earliest_ms = if form == 22 { 0 } else { u64::from_le_bytes(input.array()?) };
    if form == 25 {
        return listpack(&input.text()?, found);
    }
    for _ in 0..input.length()? {
        // Redis counts from the earliest deadline, and begins at 1. Valkey has the deadline itself, or -1.
        let offset = if form == 24 { input.length()? } else { 0 };
        (found(&input.text()?) && found(&input.text()?)).then_some(())?;
        let deadline = match form {
            24 => offset.checked_sub(1).map(|offset| earliest_ms.saturating_add(offset)),
            _ => Some(i64::from_le_bytes(input.array()?)).filter(|ms| *ms != -1).map(u64::try_from).transpose().ok()?,
        };
        found(Digits::default().write(deadline.map_or(0, |ms| ms.clamp(1, DEADLINE_MS_MAX)) as i64)).then_some(())?;
    }
    Some(())
}

/// The texts of a collection on their way into its packed form.
struct Texts {
    entries: Vec<u8>,
    count: usize,
    bytes_max: usize,
}

impl Texts {
    /// False if they have become too many.
    fn push(&mut self, text: &[u8]) -> bool {
        for part in Packed::of(text).parts() {
            self.entries.extend_from_slice(part);
        }
        self.count += 1;
        self.entries.len() <= self.bytes_max
    }

    /// The packed form, with the count in front. `None` if something is there twice that may not be.
    fn pack(&self, kind: Kind) -> Option<Vec<u8>> {
        let width = match kind {
            Kind::EXPIRING_HASH => 3,
            Kind::HASH | Kind::ZSET => 2,
            _ => 1,
        };
        if self.count == 0 || !self.count.is_multiple_of(width) {
            return None;
        }
        let mut known = HashSet::with_hasher(ahash::RandomState::new());
        if kind != Kind::LIST && !raw_entries(&self.entries).step_by(width).all(|entry| known.insert(entry)) {
            return None;
        }
        // A hash with deadlines begins with that of its key, which is no part of a dump.
        let head = if kind == Kind::EXPIRING_HASH { 0 } else { self.count / width };
        let mut packed = Packed::number(head as i64).parts().concat();
        if kind == Kind::ZSET {
            self.pack_scored(&mut packed)?;
        } else {
            packed.extend_from_slice(&self.entries);
        }
        Some(packed)
    }

    /// Sorted sets have scores in front of their members, and are sorted by them.
    fn pack_scored(&self, packed: &mut Vec<u8>) -> Option<()> {
        let mut entries = raw_entries(&self.entries);
        let mut scored = Vec::with_capacity(self.count / 2);
        while let (Some(member), Some(score)) = (entries.next(), entries.next()) {
            let score = match Entry::read(score) {
                Entry::Text(text) => parse_double(text)?,
                number => number.score(),
            };
            scored.push((score, member));
        }
        // No score is NaN.
        scored
            .sort_by(|a, b| a.0.partial_cmp(&b.0).unwrap_or(std::cmp::Ordering::Equal).then_with(|| entry::compare(a.1, b.1)));
        for (score, member) in scored {
            Packed::score(score).parts().iter().for_each(|part| packed.extend_from_slice(part));
            packed.extend_from_slice(member);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Random, Type};

    fn registry() -> Registry {
        let mut registry = Registry::new();
        for kind in [Kind::STRING, Kind::LIST, Kind::SET, Kind::HASH, Kind::ZSET, Kind::FOREIGN] {
            registry.add(Some(Type { kind, name: "", check: |_| true, encoding: |_| "", grow: |_| None, begin: None }), &[]);
        }
        registry
    }

    /// Bodies that redis-server 7.0.15 has written; the last three are packed as it did before 7.0.
    const BODIES: &[(Kind, &[u8], &str)] = &[
        (Kind::STRING, b"\x00\xc1\x39\x30", "12345"),
        (Kind::LIST, b"\x12\x01\x02\xc3\x18@X\x10X\x00\x00\x00\x04\x00\x81a\x02\x07\x01\xde\xd4\x02\xe0Fb\xe0<\x00\x01H\xff", LIST),
        (Kind::SET, b"\x0b\x14\x04\x00\x00\x00\x03\x00\x00\x00\x90\xee\xfe\xff\x01\x00\x00\x00\x02\x00\x00\x00", "3 -70000 1 2"),
        (Kind::SET, b"\x02\x02\xc0\x05\x01a", "2 5 a"),
        (Kind::HASH, b"\x10\x12\x12\x00\x00\x00\x04\x00\x81f\x02\x81v\x02\x81n\x02\x0c\x01\xff", "2 f v n 12"),
        (Kind::HASH, b"\x04\x02\x01f\x01v\x01n\xc0\x0c", "2 f v n 12"),
        (Kind::ZSET, b"\x11\x1c\x1c\x00\x00\x00\x06\x00\x81b\x02\x84-inf\x05\x81a\x02\x831.5\x04\x07\x01\x03\x01\xff", "3 -inf b 1.5 a 3 7"),
        (
            Kind::ZSET,
            b"\x05\x03\xc0\x07\x00\x00\x00\x00\x00\x00\x08@\x01a\x00\x00\x00\x00\x00\x00\xf8?\x01b\x00\x00\x00\x00\x00\x00\xf0\xff",
            "3 -inf b 1.5 a 3 7",
        ),
        (Kind::ZSET, b"\x03\x02\x01a\x031.5\x01b\xff", "2 -inf b 1.5 a"),
        (Kind::LIST, b"\x0a\x14\x14\x00\x00\x00\x11\x00\x00\x00\x03\x00\x00\x02ab\x04\xfe\xc8\x03\xf4\xff", "3 ab -56 3"),
        (Kind::LIST, b"\x0e\x01\x0d\x0d\x00\x00\x00\x0a\x00\x00\x00\x01\x00\x00\xf1\xff", "1 0"),
    ];
    const LIST: &str = "4 a 7 -300 bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

    fn words(kind: Kind, packed: &[u8]) -> String {
        let word = |entry: Entry<'_>| match entry {
            Entry::Fraction(score) => score.to_string(),
            text => String::from_utf8_lossy(text.text(&mut Digits::default())).into_owned(),
        };
        match kind {
            Kind::STRING => String::from_utf8_lossy(packed).into_owned(),
            _ => entries(packed).map(word).collect::<Vec<_>>().join(" "),
        }
    }

    #[test]
    fn every_form_of_redis_is_read_and_comes_back_from_what_is_written() {
        for &(kind, body, expected) in BODIES {
            let (read_kind, packed) =
                read(body, Family::Redis, |_| 1 << 20, &registry()).unwrap_or_else(|_| panic!("{expected}"));
            assert_eq!((read_kind, words(kind, &packed).as_str()), (kind, expected));
            assert_eq!(read(&write(kind, &packed), Family::Redis, |_| 1 << 20, &registry()), Ok((kind, packed)));
        }
    }

    #[test]
    fn hostile_bodies_end_in_a_value_or_none() {
        let mut random = Random(31);
        let registry = registry();
        let mut values = 0;
        for _ in 0..200_000 {
            let mut body = BODIES[random.below(BODIES.len())].1.to_vec();
            for _ in 0..1 + random.below(3) {
                let at = random.below(body.len());
                body[at] = random.number() as u8;
            }
            body.truncate(1 + random.below(2 * body.len()));
            values +=
                usize::from(read(&body, Family::Redis, |_| 1000, &registry).is_ok_and(|(_, packed)| packed.len() <= 1010));
        }
        assert!(values > 1000, "{values} of them are values");
        // So many elements as no memory has, and a text that would be longer than may be.
        assert_eq!(read(b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a", Family::Redis, |_| 1000, &registry), Err(BAD_FORMAT));
        assert_eq!(read(b"\x00\xc3\x01\x80\xff\xff\xff\xffa", Family::Redis, |_| 1000, &registry), Err(Fault::TooLarge));
    }
}
