//! Hashes: fields with values.
//!
//! ```text
//!   HSET user:7 name Ann visits 3   -->   | 2 | name | Ann | visits | 3 |
//! ```
//!
//! Lives here: the commands. Not here: how fields are kept (`collection`), their deadlines (`expiring`), reading a hash that may
//! have some (`view`).

use crate::call::builtin::query::Query;
use crate::call::definition::{Definition, Group, specs};
use crate::call::{
    Answer, Content, Deadline, Done, Fault, Kind, LongDouble, Protocol, Random, Spec, Type, Work, flag, parse_integer,
};

use self::expiring::{Draft, deadline_of};
use self::view::{Hash, see};
use super::collection::keyed::{self, Keyed, KeyedEdit as _};
use super::collection::one::{self, One};
use super::collection::run::{Pairs, Run as Elements, fits_listpack, second};
use super::collection::scan::{self, Scan};
use super::collection::table::Table;
use super::collection::{self, Edit, Entry, Packed, Structure, View, entry, sample};

pub(super) mod expiring;
pub(super) mod view;

/// The type.
pub const TYPE: Type = Type {
    kind: Kind::HASH,
    name: "hash",
    check,
    encoding,
    grow: collection::grow::<Fields>,
    begin: Some(collection::begin::<Fields>),
};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::Hash.command("hset", -4, GROWS, hset).key(1, "RW update")
        .syntax("key (field value)...").doc("2.0.0", "Writes fields of a hash."),
    Group::Hash.command("hmset", -4, GROWS, hmset).key(1, "RW update")
        .syntax("key (field value)...").doc("2.0.0", "Writes fields of a hash. HSET does the same."),
    Group::Hash.command("hsetnx", 4, GROWS, hsetnx).key(1, "RW insert")
        .syntax("key field value").doc("2.0.0", "Writes a field that is not there."),
    Group::Hash.command("hget", 3, READS, hget).key(1, "RO access")
        .syntax("key field").doc("2.0.0", "Shows the value of a field."),
    Group::Hash.command("hmget", -3, READS, hmget).key(1, "RO access")
        .syntax("key field...").doc("2.0.0", "Shows the values of some fields."),
    Group::Hash.command("hgetall", 2, flag::READONLY, hgetall).key(1, "RO access").tips("nondeterministic_output_order")
        .syntax("key").doc("2.0.0", "Shows all fields and their values."),
    Group::Hash.command("hkeys", 2, flag::READONLY, hkeys).key(1, "RO access").tips("nondeterministic_output_order")
        .syntax("key").doc("2.0.0", "Shows all fields."),
    Group::Hash.command("hvals", 2, flag::READONLY, hvals).key(1, "RO access").tips("nondeterministic_output_order")
        .syntax("key").doc("2.0.0", "Shows the values of all fields."),
    Group::Hash.command("hlen", 2, READS, hlen).key(1, "RO")
        .syntax("key").doc("2.0.0", "Counts the fields of a hash."),
    Group::Hash.command("hexists", 3, READS, hexists).key(1, "RO")
        .syntax("key field").doc("2.0.0", "Tells whether a field is there."),
    Group::Hash.command("hstrlen", 3, READS, hstrlen).key(1, "RO")
        .syntax("key field").doc("3.2.0", "Shows the length of the value of a field."),
    Group::Hash.command("hdel", -3, flag::WRITE | flag::FAST, hdel).key(1, "RW delete")
        .syntax("key field...").doc("2.0.0", "Removes fields."),
    Group::Hash.command("hincrby", 4, GROWS, hincrby).key(1, "RW access update")
        .syntax("key field increment").doc("2.0.0", "Adds a whole number to the value of a field."),
    Group::Hash.command("hincrbyfloat", 4, GROWS, hincrbyfloat).key(1, "RW access update")
        .syntax("key field amount").doc("2.6.0", "Adds a fraction to the value of a field."),
    Group::Hash.command("hrandfield", -2, flag::READONLY | flag::SAMPLES, hrandfield).key(1, "RO access")
        .asks(Query::Sample).tips("nondeterministic_output")
        .syntax("key [count [WITHVALUES]]").doc("6.2.0", "Shows random fields."),
    Group::Hash.command("hscan", -3, flag::READONLY, hscan).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key cursor [MATCH pattern] [COUNT count] [NOVALUES]").doc("2.8.0", "Shows some fields from a cursor on."),
];

const GROWS: u32 = flag::WRITE | flag::DENYOOM | flag::FAST;
const READS: u32 = flag::READONLY | flag::FAST;

/// The large form of a hash.
type Fields = Table<Pairs>;

impl Structure for Fields {
    const KIND: Kind = Kind::HASH;
    type Layout = Pairs;

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn grown(elements: Elements<'_, Pairs>) -> Self {
        keyed::grown(elements)
    }
}

fn check(packed: &[u8]) -> bool {
    collection::check::<Pairs>(packed, is_pair)
}

/// Whether an element begins with a well-formed field and value.
fn is_pair(element: &[u8]) -> bool {
    let is_text = |bytes: &[u8]| entry::check(bytes).is_some() && !matches!(Entry::read(bytes), Entry::Fraction(_));
    is_text(element) && is_text(second(element))
}

fn encoding(content: &Content<'_>) -> &'static str {
    if View::<Fields>::of(content).is_ok_and(|hash| is_short(&hash)) { "listpack" } else { "hashtable" }
}

/// Whether Redis would keep a hash as a listpack: `hash-max-listpack-entries` and `-value`.
fn is_short<'a>(hash: &impl Keyed<'a>) -> bool {
    let mut is_short = hash.count() <= 512;
    if is_short {
        hash.each(&mut |element| is_short &= fits_listpack(element) && fits_listpack(second(element)));
    }
    is_short
}

fn hset(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let added = write_all(work, words)?;
    work.answer.integer(added);
    Ok(Done::Answered)
}

fn hmset(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    write_all(work, words)?;
    work.answer.ok();
    Ok(Done::Answered)
}

fn write_all(work: &mut Work<'_>, words: &[&[u8]]) -> Result<i64, Fault> {
    if words.len() % 2 == 1 {
        return Err(Fault::Arity);
    }
    if let [_, key, field, value] = words {
        return Ok(i64::from(write(work, key, &Packed::of(field), &Packed::of(value), None, "hset")?));
    }
    let Ok(mut edit) = Edit::<Fields>::open_or_new(work.keys, words[1]) else { return write_all_expiring(work, words) };
    let mut added = 0;
    for [field, value] in words[2..].as_chunks().0 {
        added += i64::from(edit.form.write(&Packed::of(field), Some(&Packed::of(value))));
    }
    edit.save(work.keys, words[1])?;
    work.event(b'h', "hset", words[1]);
    Ok(added)
}

/// Writes try a plain hash first, so that it pays nothing for the other kind. A `Draft` refuses the remaining types.
#[cold]
fn write_all_expiring(work: &mut Work<'_>, words: &[&[u8]]) -> Result<i64, Fault> {
    let (mut draft, mut added) = (Draft::new(words[1]), 0);
    for [field, value] in words[2..].as_chunks().0 {
        added += i64::from(draft.write(work, &Packed::of(field), &Packed::of(value), None)?);
    }
    draft.save(work, &["hset"])?;
    Ok(added)
}

fn hsetnx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let field = Packed::of(words[2]);
    let is_there = see(work, words[1], |hash, _| hash.is_some_and(|hash| hash.find(&field).is_some()))?;
    if !is_there {
        write(work, words[1], &field, &Packed::of(words[3]), None, "hset")?;
    }
    work.answer.flag(!is_there);
    Ok(Done::Answered)
}

/// Writes one field. True if it is new. Only a field that has a deadline may be given one.
#[inline(always)]
fn write(
    work: &mut Work<'_>,
    key: &[u8],
    field: &Packed<'_>,
    value: &Packed<'_>,
    deadline: Deadline,
    event: &'static str,
) -> Result<bool, Fault> {
    let is_new = match one::write::<Fields>(work.keys, key, field, Some(value))? {
        One::Long => {
            let Ok(mut edit) = Edit::<Fields>::open_or_new(work.keys, key) else {
                return write_expiring(work, key, field, value, deadline, event);
            };
            let is_new = edit.form.write(field, Some(value));
            edit.save(work.keys, key)?;
            is_new
        }
        done => done == One::Added,
    };
    work.event(b'h', event, key);
    Ok(is_new)
}

#[cold]
fn write_expiring(
    work: &mut Work<'_>,
    key: &[u8],
    field: &Packed<'_>,
    value: &Packed<'_>,
    deadline: Deadline,
    event: &'static str,
) -> Result<bool, Fault> {
    let mut draft = Draft::new(key);
    let is_new = draft.write(work, field, value, deadline)?;
    draft.save(work, &[event])?;
    Ok(is_new)
}

/// Answers with the value of a field.
fn answer_value(hash: Option<&Hash<'_>>, field: &[u8], answer: &mut Answer<'_>) {
    match hash.and_then(|hash| hash.find(&Packed::of(field))) {
        Some(element) => Entry::read(second(element)).answer(answer),
        None => answer.null(),
    }
}

fn hget(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |hash, answer| answer_value(hash.as_ref(), words[2], answer))?;
    Ok(Done::Answered)
}

fn hmget(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |hash, answer| {
        answer.array(words.len() - 2);
        words[2..].iter().for_each(|field| answer_value(hash.as_ref(), field, answer));
    })?;
    Ok(Done::Answered)
}

fn hgetall(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let rest = see(work, words[1], |hash, answer| {
        answer.map(hash.as_ref().map_or(0, |hash| hash.count()));
        hash?.answer_all(answer, |answer, element| {
            Entry::read(element).answer(answer);
            Entry::read(second(element)).answer(answer);
        })
    })?;
    Ok(work.finish(rest))
}

fn hkeys(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let rest = see(work, words[1], |hash, answer| {
        answer.array(hash.as_ref().map_or(0, |hash| hash.count()));
        hash?.answer_all(answer, |answer, element| Entry::read(element).answer(answer))
    })?;
    Ok(work.finish(rest))
}

fn hvals(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let rest = see(work, words[1], |hash, answer| {
        answer.array(hash.as_ref().map_or(0, |hash| hash.count()));
        hash?.answer_all(answer, |answer, element| Entry::read(second(element)).answer(answer))
    })?;
    Ok(work.finish(rest))
}

fn hlen(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |hash, answer| answer.integer(hash.map_or(0, |hash| hash.count() as i64)))?;
    Ok(Done::Answered)
}

fn hexists(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |hash, answer| answer.flag(hash.is_some_and(|hash| hash.find(&Packed::of(words[2])).is_some())))?;
    Ok(Done::Answered)
}

fn hstrlen(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |hash, answer| {
        let element = hash.and_then(|hash| hash.find(&Packed::of(words[2])));
        answer.integer(element.map_or(0, |element| Entry::read(second(element)).text_bytes() as i64));
    })?;
    Ok(Done::Answered)
}

fn hdel(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let fields = &words[2..];
    let is_any_there = |hash: View<'_, Fields>| fields.iter().any(|field| hash.find(&Packed::of(field)).is_some());
    let Ok(edit) = Edit::open(work.keys, words[1], is_any_there) else { return hdel_expiring(work, words) };
    let mut removed = 0;
    if let Some(mut edit) = edit {
        fields.iter().for_each(|field| removed += i64::from(edit.form.erase(&Packed::of(field))));
        let is_gone = edit.save(work.keys, words[1])?;
        work.event(b'h', "hdel", words[1]);
        if is_gone {
            work.event(b'g', "del", words[1]);
        }
    }
    work.answer.integer(removed);
    Ok(Done::Answered)
}

#[cold]
fn hdel_expiring(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (mut draft, mut removed) = (Draft::new(words[1]), 0);
    for field in words[2..].iter().map(|field| Packed::of(field)) {
        if draft.find(work, &field)?.is_some() {
            draft.erase(work, &field)?;
            removed += 1;
        }
    }
    draft.save(work, &["hdel"])?;
    work.answer.integer(removed);
    Ok(Done::Answered)
}

fn hincrby(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let more = parse_integer(words[3]).ok_or(Fault::NO_INTEGER)?;
    let field = Packed::of(words[2]);
    let (number, deadline) = see(work, words[1], |hash, _| match hash.and_then(|hash| hash.find(&field)) {
        None => Ok((0, None)),
        Some(element) => match Entry::read(second(element)) {
            Entry::Number(number) => Ok((number, deadline_of(element))),
            _ => Err(Fault::Line("ERR hash value is not an integer")),
        },
    })??;
    let sum = number.checked_add(more).ok_or(Fault::Line("ERR increment or decrement would overflow"))?;
    write(work, words[1], &field, &Packed::number(sum), deadline, "hincrby")?;
    work.answer.integer(sum);
    Ok(Done::Answered)
}

/// Reads a fraction; `Some(None)` is an infinite one.
fn fraction(text: &[u8]) -> Option<Option<LongDouble>> {
    let name = text.strip_prefix(b"-").or(text.strip_prefix(b"+")).unwrap_or(text);
    let is_infinite = [&b"inf"[..], b"infinity"].iter().any(|infinity| name.eq_ignore_ascii_case(infinity));
    if is_infinite { Some(None) } else { LongDouble::parse(text).map(Some) }
}

fn hincrbyfloat(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let more = fraction(words[3]).ok_or(Fault::NO_FLOAT)?.ok_or(Fault::Line("ERR value is NaN or Infinity"))?;
    let field = Packed::of(words[2]);
    let (number, deadline) = see(work, words[1], |hash, _| match hash.and_then(|hash| hash.find(&field)) {
        None => Ok((Some(LongDouble::default()), None)),
        Some(element) => {
            let number = fraction(Entry::read(second(element)).text(&mut entry::Digits::default()));
            number.map(|number| (number, deadline_of(element))).ok_or(Fault::Line("ERR hash value is not a float"))
        }
    })??;
    let sum = number.and_then(|number| number.plus(more));
    let mut text = String::new();
    sum.ok_or(Fault::Line("ERR increment would produce NaN or Infinity"))?.print(&mut text);
    write(work, words[1], &field, &Packed::of(text.as_bytes()), deadline, "hincrbyfloat")?;
    work.answer.bulk(text.as_bytes());
    Ok(Done::Answered)
}

fn hrandfield(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let random = &mut Random(work.random.number());
    if words.len() == 2 {
        see(work, words[1], |hash, answer| match hash.and_then(|hash| hash.pick(random)) {
            Some(element) => Entry::read(element).answer(answer),
            None => answer.null(),
        })?;
        return Ok(Done::Answered);
    }
    let count = sample::count(words[2])?;
    let has_values = match &words[3..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"withvalues") => true,
        _ => return Err(Fault::SYNTAX),
    };
    if has_values && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(Fault::Line("ERR value is out of range"));
    }
    see(work, words[1], |hash, answer| -> Result<(), Fault> {
        let fields = hash.map_or(Ok(Vec::new()), |hash| hash.sample(count, random))?;
        let is_nested = has_values && answer.protocol() == Protocol::Resp3;
        answer.array(if has_values && !is_nested { 2 * fields.len() } else { fields.len() });
        for element in fields {
            if is_nested {
                answer.array(2);
            }
            Entry::read(element).answer(answer);
            if has_values {
                Entry::read(second(element)).answer(answer);
            }
        }
        Ok(())
    })??;
    Ok(Done::Answered)
}

fn hscan(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let cursor = scan::cursor(words[2])?;
    see(work, words[1], |hash, answer| -> Result<(), Fault> {
        let Some(hash) = hash else {
            return {
                scan::answer_head(answer, 0, 0);
                Ok(())
            };
        };
        let (scan, is_bare) = Scan::parse_with(b"novalues", &words[3..])?;
        let mut found = Vec::new();
        // Redis answers with all of a listpack at once, and some programs rely on that.
        let is_whole = cursor == 0 && !matches!(hash, Hash::Plain(View::Small(..))) && is_short(&hash);
        let next = hash.scan(cursor, if is_whole { usize::MAX } else { scan.count }, &mut |element| {
            if scan.wants(element) {
                found.push(element);
            }
        });
        scan::answer_head(answer, next, if is_bare { found.len() } else { 2 * found.len() });
        for element in found {
            Entry::read(element).answer(answer);
            if !is_bare {
                Entry::read(second(element)).answer(answer);
            }
        }
        Ok(())
    })??;
    Ok(Done::Answered)
}
