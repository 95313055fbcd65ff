//! Lists: elements in an order, taken and added at both ends.
//!
//! ```text
//!   LPUSH -->  | 0 | 1 | 2 | .. | -1 |  <-- RPUSH
//!   LPOP  <--                           --> RPOP
//! ```
//!
//! Lives here: the commands. Not here: how elements are kept (`elements`), who waits where for one (the runtime).

use crate::call::definition::{Definition, Group, specs};
use crate::call::{Answer, Content, Done, Fault, Kind, Spec, Type, Work, flag, parse_integer};

use super::collection::arguments::{bounds, count, patience_ms, range};
use super::collection::run::Members;
use super::collection::{self, Edit, Entry, Packed, View, entry, one};
use super::popping::{self, End};
use elements::{Elements, List as _, ListEdit as _};

pub(super) mod elements;

/// The type.
pub const TYPE: Type = Type {
    kind: Kind::LIST,
    name: "list",
    check,
    encoding,
    grow: collection::grow::<Elements>,
    begin: Some(collection::begin::<Elements>),
};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::List.command("lpush", -3, GROWS | flag::FAST, lpush).key(1, "RW insert")
        .syntax("key element...").doc("1.0.0", "Adds elements in front of a list."),
    Group::List.command("rpush", -3, GROWS | flag::FAST, rpush).key(1, "RW insert")
        .syntax("key element...").doc("1.0.0", "Adds elements behind a list."),
    Group::List.command("lpushx", -3, GROWS | flag::FAST, lpushx).key(1, "RW insert")
        .syntax("key element...").doc("2.2.0", "Adds elements in front of a list that is there."),
    Group::List.command("rpushx", -3, GROWS | flag::FAST, rpushx).key(1, "RW insert")
        .syntax("key element...").doc("2.2.0", "Adds elements behind a list that is there."),
    Group::List.command("linsert", 5, GROWS, linsert).key(1, "RW insert")
        .syntax("key (BEFORE|AFTER) pivot element").doc("2.2.0", "Adds an element before or after another one."),
    Group::List.command("lset", 4, GROWS, lset).key(1, "RW update")
        .syntax("key index element").doc("1.0.0", "Writes another element in the place of one."),
    Group::List.command("llen", 2, flag::READONLY | flag::FAST, llen).key(1, "RO")
        .syntax("key").doc("1.0.0", "Counts the elements of a list."),
    Group::List.command("lindex", 3, flag::READONLY, lindex).key(1, "RO access")
        .syntax("key index").doc("1.0.0", "Shows the element with a number."),
    Group::List.command("lrange", 4, flag::READONLY, lrange).key(1, "RO access")
        .syntax("key start stop").doc("1.0.0", "Shows a range of elements."),
    Group::List.command("lpos", -3, flag::READONLY, lpos).key(1, "RO access")
        .syntax("key element [RANK rank] [COUNT count] [MAXLEN length]")
        .doc("6.0.6", "Finds the numbers of elements that are the same."),
    Group::List.command("lrem", 4, flag::WRITE, lrem).key(1, "RW delete")
        .syntax("key count element").doc("1.0.0", "Takes elements away that are the same."),
    Group::List.command("ltrim", 4, flag::WRITE, ltrim).key(1, "RW delete")
        .syntax("key start stop").doc("1.0.0", "Keeps a range of elements only."),
    Group::List.command("lpop", -2, flag::WRITE | flag::FAST, lpop).key(1, "RW access delete")
        .syntax("key [count]").doc("1.0.0", "Takes the first elements away and shows them."),
    Group::List.command("rpop", -2, flag::WRITE | flag::FAST, rpop).key(1, "RW access delete")
        .syntax("key [count]").doc("1.0.0", "Takes the last elements away and shows them."),
    Group::List.command("lmpop", -4, flag::WRITE | flag::MOVABLEKEYS, popping::many::<Side>)
        .counted_keys(1, "RW access delete")
        .syntax("numkeys key... (LEFT|RIGHT) [COUNT count]").doc("7.0.0", "Takes elements from the first list that has some."),
    Group::List.command("lmove", 5, GROWS, lmove).key(1, "RW access delete").key(2, "RW insert")
        .syntax("source destination (LEFT|RIGHT) (LEFT|RIGHT)")
        .doc("6.2.0", "Moves an element from an end of one list to an end of another."),
    Group::List.command("rpoplpush", 3, GROWS, rpoplpush).key(1, "RW access delete").key(2, "RW insert")
        .syntax("source destination").doc("1.2.0", "Moves the last element of one list to the front of another."),
    Group::List.command("blpop", -3, WAITS, blpop).keys(1, -2, "RW access delete")
        .syntax("key... timeout").doc("2.0.0", "Takes the first element of the first list that has some, once there is one."),
    Group::List.command("brpop", -3, WAITS, brpop).keys(1, -2, "RW access delete")
        .syntax("key... timeout").doc("2.0.0", "Takes the last element of the first list that has some, once there is one."),
    Group::List.command("blmpop", -5, flag::WRITE | flag::BLOCKING | flag::MOVABLEKEYS, popping::many_or_wait::<Side>)
        .counted_keys(2, "RW access delete")
        .syntax("timeout numkeys key... (LEFT|RIGHT) [COUNT count]")
        .doc("7.0.0", "Takes elements from the first list that has some, once one has."),
    Group::List.command("blmove", 6, WAITS | flag::DENYOOM, blmove).key(1, "RW access delete").key(2, "RW insert")
        .syntax("source destination (LEFT|RIGHT) (LEFT|RIGHT) timeout")
        .doc("6.2.0", "Moves an element from one list to another, once there is one."),
    Group::List.command("brpoplpush", 4, WAITS | flag::DENYOOM, brpoplpush).key(1, "RW access delete").key(2, "RW insert")
        .syntax("source destination timeout")
        .doc("2.2.0", "Moves the last element of one list to the front of another, once there is one."),
];

const GROWS: u32 = flag::WRITE | flag::DENYOOM;
const WAITS: u32 = flag::WRITE | flag::NOSCRIPT | flag::BLOCKING;

fn check(packed: &[u8]) -> bool {
    collection::check::<Members>(packed, |element| entry::check(element).is_some())
}

/// Redis 7.0 has no other; `listpack` came with 7.2.
fn encoding(_: &Content<'_>) -> &'static str {
    "quicklist"
}

/// An end of a list.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Left,
    Right,
}

impl End for Side {
    type Collection = Elements;
    const PARTS: usize = 1;

    fn parse(word: &[u8]) -> Result<Self, Fault> {
        match word {
            _ if word.eq_ignore_ascii_case(b"left") => Ok(Self::Left),
            _ if word.eq_ignore_ascii_case(b"right") => Ok(Self::Right),
            _ => Err(Fault::SYNTAX),
        }
    }

    fn pop(self, work: &mut Work<'_>, key: &[u8], edit: Edit<Elements>, count: Option<usize>) -> Result<(), Fault> {
        take(work, key, edit, count.unwrap_or(1), self, count.is_some())
    }
}

impl Side {
    fn pushed(self) -> &'static str {
        if self == Self::Left { "lpush" } else { "rpush" }
    }

    fn popped(self) -> &'static str {
        if self == Self::Left { "lpop" } else { "rpop" }
    }
}

fn lpush(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    push(work, words, Side::Left)
}

fn rpush(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    push(work, words, Side::Right)
}

fn push(work: &mut Work<'_>, words: &[&[u8]], side: Side) -> Result<Done, Fault> {
    if let [_, key, element] = words
        && let Some(count) = one::push::<Elements>(work.keys, key, &Packed::of(element), side == Side::Left)?
    {
        work.event(b'l', side.pushed(), key);
        work.answer.integer(count as i64);
        return Ok(Done::Answered);
    }
    let edit = Edit::open_or_new(work.keys, words[1])?;
    let count = push_all(work, words[1], edit, &words[2..], side)?;
    work.answer.integer(count);
    Ok(Done::Answered)
}

fn push_all(work: &mut Work<'_>, key: &[u8], mut edit: Edit<Elements>, elements: &[&[u8]], side: Side) -> Result<i64, Fault> {
    for element in elements {
        let index = if side == Side::Left { 0 } else { edit.form.count() };
        edit.form.insert(index, &Packed::of(element));
    }
    let count = edit.form.count() as i64;
    edit.save(work.keys, key)?;
    work.event(b'l', side.pushed(), key);
    Ok(count)
}

fn lpushx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    push_if_there(work, words, Side::Left)
}

fn rpushx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    push_if_there(work, words, Side::Right)
}

fn push_if_there(work: &mut Work<'_>, words: &[&[u8]], side: Side) -> Result<Done, Fault> {
    let count = match Edit::open(work.keys, words[1], |_| true)? {
        Some(edit) => push_all(work, words[1], edit, &words[2..], side)?,
        None => 0,
    };
    work.answer.integer(count);
    Ok(Done::Answered)
}

fn linsert(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let behind = match words[2] {
        word if word.eq_ignore_ascii_case(b"before") => 0,
        word if word.eq_ignore_ascii_case(b"after") => 1,
        _ => return Err(Fault::SYNTAX),
    };
    let pivot = Packed::of(words[3]);
    let mut found = None;
    let edit = Edit::<Elements>::open(work.keys, words[1], |list| {
        let mut index = 0;
        list.each(0, &mut |element| {
            found = pivot.leads(element).then_some(index);
            index += 1;
            found.is_none()
        });
        found = found.or(Some(-1));
        found != Some(-1)
    })?;
    let Some(mut edit) = edit else {
        work.answer.integer(found.unwrap_or(0));
        return Ok(Done::Answered);
    };
    edit.form.insert((found.unwrap_or(0) + behind) as usize, &Packed::of(words[4]));
    let count = edit.form.count() as i64;
    edit.save(work.keys, words[1])?;
    work.event(b'l', "linsert", words[1]);
    work.answer.integer(count);
    Ok(Done::Answered)
}

/// The number of an element, of which negative ones count from the end. `None` if there is none.
pub(super) fn place(index: i64, count: usize) -> Option<usize> {
    let index = if index < 0 { index + count as i64 } else { index };
    usize::try_from(index).ok().filter(|&index| index < count)
}

fn lset(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let mut found = Err(Fault::Line("ERR no such key"));
    let edit = Edit::<Elements>::open(work.keys, words[1], |list| {
        let index = parse_integer(words[2]).ok_or(Fault::NO_INTEGER);
        found = index.and_then(|index| place(index, list.count()).ok_or(Fault::Line("ERR index out of range")));
        found.is_ok()
    })?;
    let index = found?;
    if let Some(mut edit) = edit {
        edit.form.replace(index, &Packed::of(words[3]));
        edit.save(work.keys, words[1])?;
        work.event(b'l', "lset", words[1]);
    }
    work.answer.ok();
    Ok(Done::Answered)
}

fn llen(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let count = collection::read(work.keys, words[1], |list: Option<View<'_, Elements>>| list.map_or(0, |list| list.count()))?;
    work.answer.integer(count as i64);
    Ok(Done::Answered)
}

fn lindex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let Work { keys, answer, .. } = work;
    collection::read(*keys, words[1], |list: Option<View<'_, Elements>>| -> Result<(), Fault> {
        let Some(list) = list else {
            return {
                let _: () = answer.null();
                Ok(())
            };
        };
        let index = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
        match place(index, list.count()).and_then(|index| list.at(index)) {
            Some(element) => Entry::read(element).answer(answer),
            None => answer.null(),
        }
        Ok(())
    })??;
    Ok(Done::Answered)
}

/// Answers with some elements, from the first to the last or the other way.
fn answer_elements(answer: &mut Answer<'_>, list: &View<'_, Elements>, first: usize, count: usize, side: Side) {
    answer.array(count);
    let mut rest = count;
    if rest == 0 {
        return;
    }
    let mut show = |element: &[u8]| {
        Entry::read(element).answer(answer);
        rest -= 1;
        rest > 0
    };
    if side == Side::Left { list.each(first, &mut show) } else { list.each_back(first, &mut show) }
}

fn lrange(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let bounds = bounds(words[2], words[3])?;
    let Work { keys, answer, .. } = work;
    let mut rest = None;
    collection::read::<Elements, _>(*keys, words[1], |list| {
        let Some(list) = list else { return answer.array(0) };
        let range = range(bounds, list.count());
        if let View::Large(elements) = list
            && let Some(snapshot) = elements.snapshot(range.start, range.len(), false)
        {
            answer.array(range.len());
            rest = Some(snapshot.answer(answer.protocol(), |answer, element| Entry::read(element).answer(answer)));
        } else {
            answer_elements(answer, &list, range.start, range.len(), Side::Left);
        }
    })?;
    Ok(work.finish(rest))
}

/// The options of `LPOS`.
struct Search {
    rank: i64,
    count: Option<usize>,
    length_max: usize,
}

impl Search {
    fn parse(options: &[&[u8]]) -> Result<Self, Fault> {
        const ZERO: Fault = Fault::Line(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
        );
        const LEAST: Fault =
            Fault::Line("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807");
        let natural = |word, fault| parse_integer(word).and_then(|number| usize::try_from(number).ok()).ok_or(fault);
        let mut search = Self { rank: 1, count: None, length_max: 0 };
        for option in options.chunks(2) {
            match option {
                [name, rank] if name.eq_ignore_ascii_case(b"rank") => {
                    search.rank = parse_integer(rank).ok_or(Fault::NO_INTEGER)?;
                    if search.rank == 0 {
                        return Err(ZERO);
                    }
                    if search.rank == i64::MIN {
                        return Err(LEAST);
                    }
                }
                [name, count] if name.eq_ignore_ascii_case(b"count") => {
                    search.count = Some(natural(count, Fault::Line("ERR COUNT can't be negative"))?);
                }
                [name, length] if name.eq_ignore_ascii_case(b"maxlen") => {
                    search.length_max = natural(length, Fault::Line("ERR MAXLEN can't be negative"))?;
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        Ok(search)
    }

    /// The numbers of the elements that are found, in the order of the search.
    fn run(&self, list: &View<'_, Elements>, wanted: &Packed<'_>) -> Vec<usize> {
        let (length, mut seen, mut matches, mut found) = (list.count(), 0, 0, Vec::new());
        let most = match self.count {
            None => 1,
            Some(0) => usize::MAX,
            Some(count) => count,
        };
        let mut visit = |element: &[u8]| {
            if wanted.leads(element) {
                matches += 1;
                if matches >= self.rank.unsigned_abs() {
                    found.push(if self.rank > 0 { seen } else { length - 1 - seen });
                }
            }
            seen += 1;
            found.len() < most && (self.length_max == 0 || seen < self.length_max)
        };
        if self.rank > 0 {
            list.each(0, &mut visit)
        } else {
            list.each_back(length - 1, &mut visit)
        }
        found
    }
}

fn lpos(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let search = Search::parse(&words[3..])?;
    let wanted = Packed::of(words[2]);
    let found = collection::read(work.keys, words[1], |list| list.map_or(Vec::new(), |list| search.run(&list, &wanted)))?;
    match (search.count, found.first()) {
        (None, None) => work.answer.null(),
        (None, Some(&index)) => work.answer.integer(index as i64),
        (Some(_), _) => {
            work.answer.array(found.len());
            found.iter().for_each(|&index| work.answer.integer(index as i64));
        }
    }
    Ok(Done::Answered)
}

fn lrem(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let count = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
    let wanted = Packed::of(words[3]);
    let search = Search { rank: count.signum() | 1, count: Some(count.unsigned_abs() as usize), length_max: 0 };
    let mut found = Vec::new();
    let edit = Edit::<Elements>::open(work.keys, words[1], |list| {
        found = search.run(&list, &wanted);
        !found.is_empty()
    })?;
    if let Some(mut edit) = edit {
        found.sort_unstable();
        edit.form.erase(&found);
        save(work, words[1], edit, "lrem")?;
    }
    work.answer.integer(found.len() as i64);
    Ok(Done::Answered)
}

/// Writes a list back that has become shorter, and tells of it.
fn save(work: &mut Work<'_>, key: &[u8], edit: Edit<Elements>, event: &'static str) -> Result<(), Fault> {
    let is_gone = edit.save(work.keys, key)?;
    work.event(b'l', event, key);
    if is_gone {
        work.event(b'g', "del", key);
    }
    Ok(())
}

fn ltrim(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let bounds = bounds(words[2], words[3])?;
    if let Some(mut edit) = Edit::<Elements>::open(work.keys, words[1], |_| true)? {
        let count = edit.form.count();
        let kept = range(bounds, count);
        edit.form.remove(kept.end..count);
        edit.form.remove(0..kept.start);
        save(work, words[1], edit, "ltrim")?;
    }
    work.answer.ok();
    Ok(Done::Answered)
}

fn lpop(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    pop(work, words, Side::Left)
}

fn rpop(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    pop(work, words, Side::Right)
}

fn pop(work: &mut Work<'_>, words: &[&[u8]], side: Side) -> Result<Done, Fault> {
    let most = match words {
        [_, _] => None,
        [_, _, most] => Some(count(most)?),
        _ => return Err(Fault::Arity),
    };
    if most.is_none()
        && let Some(taken) = one::pop::<Elements>(work.keys, words[1], side == Side::Left)?
    {
        work.event(b'l', side.popped(), words[1]);
        Entry::read(&taken).answer(&mut work.answer);
        return Ok(Done::Answered);
    }
    let mut is_there = false;
    let edit = Edit::open(work.keys, words[1], |_| {
        is_there = true;
        most != Some(0)
    })?;
    match (edit, most) {
        (Some(edit), None) => take(work, words[1], edit, 1, side, false)?,
        (Some(edit), Some(most)) => take(work, words[1], edit, most, side, true)?,
        (None, Some(_)) if is_there => work.answer.array(0),
        (None, Some(_)) => work.answer.null_array(),
        (None, None) => work.answer.null(),
    }
    Ok(Done::Answered)
}

/// Takes elements from an end of a list and answers with them: an array, or the only one.
fn take(
    work: &mut Work<'_>,
    key: &[u8],
    mut edit: Edit<Elements>,
    most: usize,
    side: Side,
    is_array: bool,
) -> Result<(), Fault> {
    let length = edit.form.count();
    let count = most.min(length);
    let first = if side == Side::Left { 0 } else { length - 1 };
    if is_array {
        answer_elements(&mut work.answer, &edit.form.view(), first, count, side);
    } else if let Some(element) = edit.form.view().at(first) {
        Entry::read(element).answer(&mut work.answer);
    }
    edit.form.remove(if side == Side::Left { 0..count } else { length - count..length });
    save(work, key, edit, side.popped())
}

fn blpop(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    popping::one_or_wait(work, words, Side::Left)
}

fn brpop(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    popping::one_or_wait(work, words, Side::Right)
}

fn lmove(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let sides = [Side::parse(words[3])?, Side::parse(words[4])?];
    move_one(work, words, sides)
}

fn rpoplpush(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    move_one(work, words, [Side::Right, Side::Left])
}

fn move_one(work: &mut Work<'_>, words: &[&[u8]], sides: [Side; 2]) -> Result<Done, Fault> {
    if !is_moved(work, words[1], words[2], sides)? {
        work.answer.null();
    }
    Ok(Done::Answered)
}

fn blmove(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let sides = [Side::parse(words[3])?, Side::parse(words[4])?];
    move_or_wait(work, words, sides)
}

fn brpoplpush(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    move_or_wait(work, words, [Side::Right, Side::Left])
}

fn move_or_wait(work: &mut Work<'_>, words: &[&[u8]], sides: [Side; 2]) -> Result<Done, Fault> {
    let patience_ms = patience_ms(words[words.len() - 1], work.now)?;
    let is_served = is_moved(work, words[1], words[2], sides)?;
    Ok(if is_served { Done::Answered } else { Done::Wait { patience_ms, null_array: true } })
}

/// Bytes that a change at one end writes anew: a large list changes in place, by a page at most.
fn rewritten_bytes(list: &View<'_, Elements>) -> usize {
    list.packed_bytes().min(collection::PACKED_BYTES_MAX)
}

/// Moves an element from one end to another and answers with it. False if there is none.
fn is_moved(work: &mut Work<'_>, source: &[u8], target: &[u8], [from, to]: [Side; 2]) -> Result<bool, Fault> {
    let mut element = Vec::new();
    let mut bytes = 0;
    let is_there = collection::read(work.keys, source, |list: Option<View<'_, Elements>>| {
        let Some(list) = list else { return false };
        let index = if from == Side::Left { 0 } else { list.count() - 1 };
        let entry = Entry::read(list.at(index).unwrap_or_default());
        element.extend_from_slice(entry.text(&mut entry::Digits::default()));
        bytes = rewritten_bytes(&list);
        true
    })?;
    if !is_there {
        return Ok(false);
    }
    let moved = Packed::of(&element);
    if source != target {
        let list = |list: Option<View<'_, Elements>>| list.as_ref().map_or(0, rewritten_bytes);
        bytes += collection::read(work.keys, target, list)?;
        work.keys.prepare(bytes + moved.length())?;
        let edit = Edit::open_or_new(work.keys, target)?;
        push_all(work, target, edit, &[&element], to)?;
    }
    let Some(mut edit) = Edit::<Elements>::open(work.keys, source, |_| true)? else { return Ok(false) };
    let count = edit.form.count();
    edit.form.remove(if from == Side::Left { 0..1 } else { count - 1..count });
    if source == target {
        edit.form.insert(if to == Side::Left { 0 } else { count - 1 }, &moved);
        work.event(b'l', to.pushed(), target);
    }
    save(work, source, edit, from.popped())?;
    work.answer.bulk(&element);
    Ok(true)
}
