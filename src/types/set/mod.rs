//! Sets: members, each once.
//!
//! ```text
//!   SADD tags a b   -->   | 2 | a | b |
//! ```
//!
//! Lives here: the commands on one set. Not here: those on several (`algebra`), how members are kept (`collection`).

use arrayvec::ArrayVec;

use crate::call::builtin::query::Query;
use crate::call::definition::{Definition, Group, specs};
use crate::call::{Answer, Content, Done, Fault, Kind, Spec, Type, Work, flag};

use super::collection::keyed::{self, Keyed as _, KeyedEdit as _};
use super::collection::one::{self, One};
use super::collection::run::{LISTPACK_COUNT_MAX, Members, Run as Elements, fits_listpack};
use super::collection::scan::{self, Scan};
use super::collection::table::Table;
use super::collection::{self, Edit, Entry, Packed, Structure, View, arguments, entry, sample};

mod algebra;

/// Members that a command on several sets copies at a time to look for them in the others: enough to pay for finding those keys again.
pub(super) const BATCH_MEMBERS: usize = 256;

/// The type.
pub const TYPE: Type = Type {
    kind: Kind::SET,
    name: "set",
    check,
    encoding,
    grow: collection::grow::<Set>,
    begin: Some(collection::begin::<Set>),
};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::Set.command("sadd", -3, GROWS | flag::FAST, sadd).key(1, "RW insert")
        .syntax("key member...").doc("1.0.0", "Adds members to a set."),
    Group::Set.command("srem", -3, flag::WRITE | flag::FAST, srem).key(1, "RW delete")
        .syntax("key member...").doc("1.0.0", "Removes members from a set."),
    Group::Set.command("smove", 4, flag::WRITE | flag::FAST, smove).key(1, "RW access delete").key(2, "RW insert")
        .syntax("source destination member").doc("1.0.0", "Moves a member from one set to another."),
    Group::Set.command("scard", 2, READS, scard).key(1, "RO")
        .syntax("key").doc("1.0.0", "Counts the members of a set."),
    Group::Set.command("sismember", 3, READS, sismember).key(1, "RO")
        .syntax("key member").doc("1.0.0", "Tells whether a member is in a set."),
    Group::Set.command("smismember", -3, READS, smismember).key(1, "RO access")
        .syntax("key member...").doc("6.2.0", "Tells which of some members are in a set."),
    Group::Set.command("smembers", 2, flag::READONLY, smembers).key(1, "RO access").tips("nondeterministic_output_order")
        .syntax("key").doc("1.0.0", "Shows all members of a set."),
    Group::Set.command("spop", -2, flag::WRITE | flag::FAST, spop).key(1, "RW access delete")
        .tips("nondeterministic_output")
        .syntax("key [count]").doc("1.0.0", "Takes random members away and shows them."),
    Group::Set.command("srandmember", -2, flag::READONLY | flag::SAMPLES, srandmember).key(1, "RO access")
        .asks(Query::Sample).tips("nondeterministic_output")
        .syntax("key [count]").doc("1.0.0", "Shows random members."),
    Group::Set.command("sscan", -3, flag::READONLY, sscan).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key cursor [MATCH pattern] [COUNT count]").doc("2.8.0", "Shows some members from a cursor on."),
    Group::Set.command("sinter", -2, flag::READONLY, algebra::sinter).keys(1, -1, "RO access")
        .tips("nondeterministic_output_order")
        .syntax("key...").doc("1.0.0", "Shows the members that all of some sets have."),
    Group::Set.command("sunion", -2, flag::READONLY, algebra::sunion).keys(1, -1, "RO access")
        .tips("nondeterministic_output_order")
        .syntax("key...").doc("1.0.0", "Shows the members that any of some sets has."),
    Group::Set.command("sdiff", -2, flag::READONLY, algebra::sdiff).keys(1, -1, "RO access")
        .tips("nondeterministic_output_order")
        .syntax("key...").doc("1.0.0", "Shows the members of the first set that no other has."),
    Group::Set.command("sinterstore", -3, GROWS, algebra::sinterstore).key(1, "RW update").keys(2, -1, "RO access")
        .syntax("destination key...").doc("1.0.0", "Keeps the members that all of some sets have."),
    Group::Set.command("sunionstore", -3, GROWS, algebra::sunionstore).key(1, "OW update").keys(2, -1, "RO access")
        .syntax("destination key...").doc("1.0.0", "Keeps the members that any of some sets has."),
    Group::Set.command("sdiffstore", -3, GROWS, algebra::sdiffstore).key(1, "OW update").keys(2, -1, "RO access")
        .syntax("destination key...").doc("1.0.0", "Keeps the members of the first set that no other has."),
    Group::Set.command("sintercard", -3, flag::READONLY | flag::MOVABLEKEYS, algebra::sintercard)
        .counted_keys(1, "RO access")
        .syntax("numkeys key... [LIMIT limit]").doc("7.0.0", "Counts the members that all of some sets have."),
];

const GROWS: u32 = flag::WRITE | flag::DENYOOM;
const READS: u32 = flag::READONLY | flag::FAST;
/// Redis' `set-max-intset-entries`: up to so many integers are answered in ascending order.
const NUMBERS_MAX: usize = 512;

/// The large form of a set.
pub type Set = Table<Members>;

impl Structure for Set {
    const KIND: Kind = Kind::SET;
    type Layout = Members;

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn grown(elements: Elements<'_, Members>) -> Self {
        keyed::grown(elements)
    }
}

fn check(packed: &[u8]) -> bool {
    collection::check::<Members>(packed, |element| {
        entry::check(element).is_some() && !matches!(Entry::read(element), Entry::Fraction(_))
    })
}

/// Redis 7.0 has no listpack for sets.
fn encoding(content: &Content<'_>) -> &'static str {
    let Ok(set) = View::<Set>::of(content) else { return "hashtable" };
    let mut is_numbers = set.count() <= NUMBERS_MAX;
    if is_numbers {
        set.each(&mut |element| is_numbers &= matches!(Entry::read(element), Entry::Number(_)));
    }
    if is_numbers { "intset" } else { "hashtable" }
}

/// Whether Redis would keep a set as an intset or a listpack.
fn is_short(set: &View<'_, Set>) -> bool {
    let (mut is_numbers, mut is_few) = (set.count() <= NUMBERS_MAX, set.count() <= LISTPACK_COUNT_MAX);
    if is_numbers {
        set.each(&mut |member| {
            is_numbers &= matches!(Entry::read(member), Entry::Number(_));
            is_few &= fits_listpack(member);
        });
    }
    is_numbers || is_few
}

/// Answers with `count` members: in ascending order if they are a few integers, as Redis does. They are sorted here and not when they
/// are added, so writes pay nothing, and other sets only the look at their first text.
fn answer_members<'a>(members: impl Iterator<Item = &'a [u8]> + Clone, count: usize, answer: &mut Answer<'_>) {
    let number_of = |member| if let Entry::Number(number) = Entry::read(member) { Some(number) } else { None };
    let mut numbers = ArrayVec::<i64, NUMBERS_MAX>::new();
    if count <= NUMBERS_MAX {
        numbers.extend(members.clone().map_while(number_of).take(count));
    }
    if numbers.len() < count {
        return members.for_each(|member| Entry::read(member).answer(answer));
    }
    numbers.sort_unstable();
    numbers.iter().for_each(|number| answer.bulk_integer(*number));
}

/// Reads a set, with the answer at hand.
fn see<R>(work: &mut Work<'_>, key: &[u8], see: impl FnOnce(Option<View<'_, Set>>, &mut Answer<'_>) -> R) -> Result<R, Fault> {
    let Work { keys, answer, .. } = work;
    collection::read(*keys, key, |set| see(set, answer))
}

fn sadd(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    if let [_, key, member] = words {
        let done = one::write::<Set>(work.keys, key, &Packed::of(member), None)?;
        if done == One::Added {
            work.event(b's', "sadd", key);
        }
        if done != One::Long {
            work.answer.flag(done == One::Added);
            return Ok(Done::Answered);
        }
    }
    let members = &words[2..];
    let mut is_there = false;
    let is_any_new = |set: View<'_, Set>| {
        is_there = true;
        members.iter().any(|member| set.find(&Packed::of(member)).is_none())
    };
    let edit = Edit::open(work.keys, words[1], is_any_new)?;
    let mut added = 0;
    if edit.is_some() || !is_there {
        let mut edit = edit.unwrap_or_else(Edit::new);
        members.iter().for_each(|member| added += i64::from(edit.form.write(&Packed::of(member), None)));
        edit.save(work.keys, words[1])?;
        work.event(b's', "sadd", words[1]);
    }
    work.answer.integer(added);
    Ok(Done::Answered)
}

fn srem(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let members = &words[2..];
    let is_any_there = |set: View<'_, Set>| members.iter().any(|member| set.find(&Packed::of(member)).is_some());
    let mut removed = 0;
    if let Some(mut edit) = Edit::open(work.keys, words[1], is_any_there)? {
        members.iter().for_each(|member| removed += i64::from(edit.form.erase(&Packed::of(member))));
        save(work, words[1], edit, "srem")?;
    }
    work.answer.integer(removed);
    Ok(Done::Answered)
}

/// Writes a set back that has become smaller, and tells of it.
fn save(work: &mut Work<'_>, key: &[u8], edit: Edit<Set>, event: &'static str) -> Result<(), Fault> {
    let is_gone = edit.save(work.keys, key)?;
    work.event(b's', event, key);
    if is_gone {
        work.event(b'g', "del", key);
    }
    Ok(())
}

fn smove(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (source, target, member) = (words[1], words[2], Packed::of(words[3]));
    let size = |set: View<'_, Set>| (set.find(&member).is_some(), set.packed_bytes());
    let Some((is_there, bytes)) = see(work, source, |set, _| set.map(size))? else {
        work.answer.integer(0);
        return Ok(Done::Answered);
    };
    let (is_known, target_bytes) = see(work, target, |set, _| set.map_or((false, 0), size))?;
    if is_there && source != target {
        // A large set changes where it lies.
        work.keys.prepare(
            bytes.min(collection::PACKED_BYTES_MAX) + target_bytes.min(collection::PACKED_BYTES_MAX) + member.length(),
        )?;
        if !is_known {
            let mut edit = Edit::<Set>::open_or_new(work.keys, target)?;
            edit.form.write(&member, None);
            edit.save(work.keys, target)?;
        }
        if let Some(mut edit) = Edit::<Set>::open(work.keys, source, |_| true)? {
            edit.form.erase(&member);
            save(work, source, edit, "srem")?;
        }
        if !is_known {
            work.event(b's', "sadd", target);
        }
    }
    work.answer.flag(is_there);
    Ok(Done::Answered)
}

fn scard(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |set, answer| answer.integer(set.map_or(0, |set| set.count() as i64)))?;
    Ok(Done::Answered)
}

fn sismember(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |set, answer| answer.flag(set.is_some_and(|set| set.find(&Packed::of(words[2])).is_some())))?;
    Ok(Done::Answered)
}

fn smismember(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |set, answer| {
        answer.array(words.len() - 2);
        for member in &words[2..] {
            answer.flag(set.as_ref().is_some_and(|set| set.find(&Packed::of(member)).is_some()));
        }
    })?;
    Ok(Done::Answered)
}

fn smembers(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let rest = see(work, words[1], |set, answer| {
        answer.set(set.as_ref().map_or(0, |set| set.count()));
        match set? {
            View::Small(members, count) => answer_members(members, count, answer),
            // A few integers of many digits are too long to be packed.
            View::Large(set)
                if set.count() <= NUMBERS_MAX && set.bytes() <= NUMBERS_MAX * Packed::number(i64::MAX).length() =>
            {
                let mut members = ArrayVec::<&[u8], NUMBERS_MAX>::new();
                set.each(|member| members.push(member));
                answer_members(members.iter().copied(), members.len(), answer);
            }
            set => return keyed::answer_all(set, answer, |answer, element| Entry::read(element).answer(answer)),
        }
        None
    })?;
    Ok(work.finish(rest))
}

fn spop(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let most = match words {
        [_, _] => None,
        [_, _, count] => Some(arguments::count(count)?),
        _ => return Err(Fault::SYNTAX),
    };
    let Some(mut edit) = Edit::<Set>::open(work.keys, words[1], |_| most != Some(0))? else {
        if most.is_some() {
            work.answer.set(0)
        } else {
            work.answer.null()
        }
        return Ok(Done::Answered);
    };
    let count = most.unwrap_or(1).min(edit.form.count());
    if most.is_some() {
        work.answer.set(count);
    }
    if count == edit.form.count() {
        edit.form.view().each(&mut |element| Entry::read(element).answer(&mut work.answer));
        edit = edit.emptied();
    } else {
        for _ in 0..count {
            let mut digits = entry::Digits::default();
            let view = edit.form.view();
            let member = Entry::read(view.pick(work.random).unwrap_or_default()).text(&mut digits).to_vec();
            edit.form.erase(&Packed::of(&member));
            work.answer.bulk(&member);
        }
    }
    save(work, words[1], edit, "spop")?;
    Ok(Done::Answered)
}

fn srandmember(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let count = match words {
        [_, _] => None,
        [_, _, count] => Some(sample::count(count)?),
        _ => return Err(Fault::SYNTAX),
    };
    let Work { keys, answer, random, .. } = work;
    collection::read(*keys, words[1], |set: Option<View<'_, Set>>| -> Result<(), Fault> {
        let members = set.map_or(Ok(Vec::new()), |set| sample::of(&set, count.unwrap_or(1), random))?;
        match (count, members.first()) {
            (None, Some(member)) => Entry::read(member).answer(answer),
            (None, None) => answer.null(),
            (Some(_), _) => {
                answer.array(members.len());
                members.iter().for_each(|member| Entry::read(member).answer(answer));
            }
        }
        Ok(())
    })??;
    Ok(Done::Answered)
}

fn sscan(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let cursor = scan::cursor(words[2])?;
    see(work, words[1], |set, answer| -> Result<(), Fault> {
        let Some(set) = set else {
            return {
                scan::answer_head(answer, 0, 0);
                Ok(())
            };
        };
        let scan = Scan::parse(&words[3..])?;
        let mut found = Vec::new();
        let is_whole = cursor == 0 && matches!(set, View::Large(_)) && is_short(&set);
        let next = set.scan(cursor, if is_whole { usize::MAX } else { scan.count }, &mut |element| {
            if scan.wants(element) {
                found.push(element);
            }
        });
        scan::answer_head(answer, next, found.len());
        answer_members(found.iter().copied(), found.len(), answer);
        Ok(())
    })??;
    Ok(Done::Answered)
}
