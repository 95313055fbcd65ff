//! `SORT`: the elements of a list, set or sorted set in the order of their numbers or texts, or of values in other keys.
//!
//! ```text
//!   SORT ids BY weight:* GET user:*->name        element 7:  weight = GET weight:7,  result = HGET user:7 name
//! ```
//!
//! Texts are compared byte by byte, as by a Redis in the C locale.
//!
//! Lives here: the command. Not here: how it reaches keys that it has not named (`call::movable::reads_patterns`).

use std::cmp::Ordering;
use std::ops::Range;

use super::collection::entry::Digits;
use super::collection::keyed::Keyed as _;
use super::collection::run::{Members, Run, second};
use super::collection::table::Table;
use super::collection::{Edit, Entry, Packed, View};
use super::hash::view::Hash;
use super::list::elements::{Elements, List as _};
use super::zset::range::parse_score;
use super::zset::ranking::Ranking;
use crate::call::definition::{Definition, Group};
use crate::call::movable::Movable;
use crate::call::{Done, Fault, Keys, Kind, Work, flag, parse_integer};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    Group::Generic.command("sort", -2, flag::WRITE | flag::DENYOOM, |work, words| run(work, words[1], &Sort::parse(words, true)?))
        .key(1, "RO access").movable_keys(Movable::SortStore, "OW update").categories(CATEGORIES)
        .syntax("key [BY pattern] [LIMIT offset count] [(GET pattern)...] [ASC|DESC] [ALPHA] [STORE destination]")
        .doc("1.0.0", "Shows or keeps the elements of a list, set or sorted set in order."),
    Group::Generic.command("sort_ro", -2, flag::READONLY | flag::MOVABLEKEYS, |work, words| run(work, words[1], &Sort::parse(words, false)?))
        .key(1, "RO access").categories(CATEGORIES)
        .syntax("key [BY pattern] [LIMIT offset count] [(GET pattern)...] [ASC|DESC] [ALPHA]")
        .doc("7.0.0", "Shows the elements of a list, set or sorted set in order."),
];

const CATEGORIES: &str = "set sortedset list dangerous";

/// The options.
#[derive(Default)]
struct Sort<'a> {
    by: Option<&'a [u8]>,
    /// `BY` had a pattern without `*`.
    keeps_order: bool,
    gets: Vec<&'a [u8]>,
    offset: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alpha: bool,
    target: Option<&'a [u8]>,
}

impl<'a> Sort<'a> {
    fn parse(words: &[&'a [u8]], may_store: bool) -> Result<Self, Fault> {
        let (mut sort, mut rest) = (Self::default(), words[2..].iter().copied());
        while let Some(option) = rest.next() {
            let mut argument = || rest.next().ok_or(Fault::SYNTAX);
            match option.to_ascii_lowercase().as_slice() {
                b"asc" => sort.is_descending = false,
                b"desc" => sort.is_descending = true,
                b"alpha" => sort.is_alpha = true,
                b"get" => sort.gets.push(argument()?),
                b"store" if may_store => sort.target = Some(argument()?),
                b"by" => sort.keeps_order |= !sort.by.insert(argument()?).contains(&b'*'),
                b"limit" => {
                    let (offset, count) =
                        parse_integer(argument()?).zip(parse_integer(argument()?)).ok_or(Fault::NO_INTEGER)?;
                    (sort.offset, sort.count) = (offset.max(0) as usize, usize::try_from(count).ok());
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        if sort.gets.is_empty() {
            sort.gets.push(b"#");
        }
        Ok(sort)
    }
}

/// Texts in one buffer, which takes no more than a collection may.
struct Texts {
    bytes: Vec<u8>,
    bytes_max: usize,
    /// The moment at which fields of hashes are looked up.
    now_ms: u64,
}

impl Texts {
    fn add(&mut self, text: &[u8]) -> Range<usize> {
        self.bytes.extend_from_slice(text);
        self.bytes.len() - text.len()..self.bytes.len()
    }

    /// Adds the value that a pattern names for an element.
    fn look_up(&mut self, keys: &mut dyn Keys, pattern: &[u8], element: &Range<usize>) -> Result<Option<Range<usize>>, Fault> {
        if pattern == b"#" {
            return Ok(Some(element.clone()));
        }
        let Some(star) = memchr::memchr(b'*', pattern) else { return Ok(None) };
        let (suffix, field) = match memchr::memmem::find(&pattern[star..], b"->").map(|arrow| star + arrow) {
            Some(arrow) if arrow + 2 < pattern.len() => (&pattern[star + 1..arrow], Some(&pattern[arrow + 2..])),
            _ => (&pattern[star + 1..], None),
        };
        let Some(stored) = keys.get(&[&pattern[..star], &self.bytes[element.clone()], suffix].concat()) else {
            return Ok(None);
        };
        let found = match (stored.kind, field) {
            (Kind::STRING, None) => Some(self.add(&stored.value.packed())),
            (Kind::HASH | Kind::EXPIRING_HASH, Some(field)) => {
                let pair = Hash::of(&stored, self.now_ms)?.find(&Packed::of(field));
                pair.map(|pair| self.add(Entry::read(second(pair)).text(&mut Digits::default())))
            }
            _ => None,
        };
        if self.bytes.len() > self.bytes_max { Err(Fault::TooLarge) } else { Ok(found) }
    }
}

struct Row {
    element: Range<usize>,
    number: f64,
    /// With `ALPHA`; a missing one comes first.
    text: Option<Range<usize>>,
}

fn run(work: &mut Work<'_>, key: &[u8], sort: &Sort<'_>) -> Result<Done, Fault> {
    let bytes_max = work.keys.collection_bytes_max(Kind::LIST);
    let mut texts = Texts { bytes: Vec::new(), bytes_max, now_ms: work.now.unix_ms };
    let (kind, mut rows) = read(work.keys, key, &mut texts)?;
    texts.bytes_max += texts.bytes.len();
    if !sort.keeps_order {
        weigh(work.keys, sort, &mut rows, &mut texts)?;
    }
    // A set has no order of its own that would be the same on every node.
    if !sort.keeps_order || kind == Kind::SET {
        rows.sort_unstable_by(|one, other| compare(one, other, &texts.bytes));
    }
    if sort.is_descending {
        rows.reverse();
    }
    let rows = rows.get(sort.offset..).unwrap_or_default();
    let rows = &rows[..rows.len().min(sort.count.unwrap_or(usize::MAX))];

    // A few thousand patterns would multiply a collection beyond any memory.
    let (mut results, mut bytes) = (Vec::new(), rows.len() * (sort.gets.len() - 1) * size_of::<Option<Range<usize>>>());
    for (row, pattern) in rows.iter().flat_map(|row| sort.gets.iter().map(move |pattern| (row, pattern))) {
        let result = texts.look_up(work.keys, pattern, &row.element)?;
        bytes += result.as_ref().map_or(0, Range::len);
        if bytes > 2 * texts.bytes_max {
            return Err(Fault::TooLarge);
        }
        results.push(result);
    }
    let results = results.into_iter().map(|result| result.map(|range| &texts.bytes[range]));
    match sort.target {
        Some(target) => store(work, target, results)?,
        None => {
            work.answer.array(results.len());
            results.for_each(|result| if let Some(text) = result { work.answer.bulk(text) } else { work.answer.null() });
        }
    }
    Ok(Done::Answered)
}

/// The elements in the order of their collection.
fn read(keys: &mut dyn Keys, key: &[u8], texts: &mut Texts) -> Result<(Kind, Vec<Row>), Fault> {
    let mut rows = Vec::new();
    let Some(stored) = keys.get(key) else { return Ok((Kind::LIST, rows)) };
    let mut add = |entry: &[u8]| {
        rows.push(Row { element: texts.add(Entry::read(entry).text(&mut Digits::default())), number: 0.0, text: None });
        true
    };
    match stored.kind {
        Kind::LIST => View::<Elements>::of(&stored.value)?.each(0, &mut add),
        Kind::SET => View::<Table<Members>>::of(&stored.value)?.each(&mut |member| _ = add(member)),
        Kind::ZSET => View::<Ranking>::of(&stored.value)?.each(&mut |element| _ = add(second(element))),
        _ => return Err(Fault::WrongType),
    }
    Ok((stored.kind, rows))
}

fn weigh(keys: &mut dyn Keys, sort: &Sort<'_>, rows: &mut [Row], texts: &mut Texts) -> Result<(), Fault> {
    for row in rows {
        match texts.look_up(keys, sort.by.unwrap_or(b"#"), &row.element)? {
            Some(weight) if !sort.is_alpha => {
                let number = parse_score(&texts.bytes[weight]);
                row.number = number.ok_or(Fault::Line("ERR One or more scores can't be converted into double"))?;
            }
            weight => row.text = weight,
        }
    }
    Ok(())
}

fn compare(one: &Row, other: &Row, bytes: &[u8]) -> Ordering {
    let texts = |row: &Row| (row.text.clone().map(|text| &bytes[text]), &bytes[row.element.clone()]);
    one.number.partial_cmp(&other.number).unwrap_or(Ordering::Equal).then_with(|| texts(one).cmp(&texts(other)))
}

/// A missing value becomes an empty element.
fn store<'t>(
    work: &mut Work<'_>,
    target: &[u8],
    results: impl ExactSizeIterator<Item = Option<&'t [u8]>>,
) -> Result<(), Fault> {
    let (count, mut elements) = (results.len(), Vec::new());
    for result in results {
        Packed::of(result.unwrap_or_default()).parts().iter().for_each(|part| elements.extend_from_slice(part));
    }
    let is_removed = Edit::<Elements>::with(Run::new(&elements), count).save(work.keys, target)?;
    if count > 0 {
        work.event(b'l', "sortstore", target);
    } else if is_removed {
        work.event(b'g', "del", target);
    }
    work.answer.integer(count as i64);
    Ok(())
}
