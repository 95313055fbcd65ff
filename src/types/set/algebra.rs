//! Intersection, union and difference of sets.
//!
//! ```text
//!   SINTER   the members of the smallest set      that are in each other one
//!   SDIFF    those of the first set               that are in no other one
//!   SUNION   those of all
//! ```
//!
//! Only one key can be read at a time, so the candidates are copied, a batch at a time.
//!
//! Lives here: the commands on several sets. Not here: those on one (`set`).

use crate::call::{Done, Fault, Work, parse_integer};
use crate::types::collection::keyed::{Keyed as _, KeyedEdit as _};
use crate::types::collection::run::{Members, Run};
use crate::types::collection::{self, Edit, Entry, Packed, View, entry};

use super::{BATCH_MEMBERS, Set, answer_members};

#[derive(Clone, Copy, PartialEq)]
enum Wanted {
    Common,
    Any,
    Rest,
}

/// Members one behind another, and how many there are.
#[derive(Default)]
struct MemberList {
    members: Vec<u8>,
    count: usize,
}

impl MemberList {
    fn push(&mut self, member: &[u8]) {
        self.members.extend_from_slice(member);
        self.count += 1;
    }
}

/// Reads a set; nothing is an empty one.
fn see<R>(work: &mut Work<'_>, key: &[u8], see: impl FnOnce(Option<View<'_, Set>>) -> R) -> Result<R, Fault> {
    collection::read(work.keys, key, see)
}

/// The members that are asked for.
fn find(work: &mut Work<'_>, keys: &[&[u8]], wanted: Wanted) -> Result<MemberList, Fault> {
    if wanted == Wanted::Any {
        return union(work, keys);
    }
    let mut found = MemberList::default();
    sift(work, keys, wanted, |batch| {
        found.members.extend_from_slice(&batch.members);
        found.count += batch.count;
        true
    })?;
    Ok(found)
}

/// Gives the members of an intersection or a difference in batches, for as long as `take` wants more.
fn sift(work: &mut Work<'_>, keys: &[&[u8]], wanted: Wanted, mut take: impl FnMut(&MemberList) -> bool) -> Result<(), Fault> {
    let mut counts = Vec::with_capacity(keys.len());
    for key in keys {
        counts.push(see(work, key, |set| set.map_or(0, |set| set.count()))?);
    }
    let smallest = counts.iter().enumerate().min_by_key(|(_, count)| **count).map_or(0, |(index, _)| index);
    let first = if wanted == Wanted::Common { smallest } else { 0 };
    let mut cursor = 0;
    loop {
        let mut batch = MemberList::default();
        cursor = see(work, keys[first], |set| {
            set.map_or(0, |set| set.scan(cursor, BATCH_MEMBERS, &mut |member| batch.push(member)))
        })?;
        for (index, key) in keys.iter().enumerate() {
            if index != first && batch.count > 0 {
                let is_kept = |is_there| is_there == (wanted == Wanted::Common);
                batch = see(work, key, |set| keep(&batch, |member| is_kept(set.as_ref().is_some_and(|set| has(set, member)))))?;
            }
        }
        if !take(&batch) || cursor == 0 {
            return Ok(());
        }
    }
}

fn has(set: &View<'_, Set>, member: &[u8]) -> bool {
    set.find(&Packed::of(Entry::read(member).text(&mut entry::Digits::default()))).is_some()
}

fn keep(found: &MemberList, is_kept: impl Fn(&[u8]) -> bool) -> MemberList {
    let mut kept = MemberList::default();
    for member in Run::<Members>::new(&found.members).filter(|member| is_kept(member)) {
        kept.push(member);
    }
    kept
}

fn union(work: &mut Work<'_>, keys: &[&[u8]]) -> Result<MemberList, Fault> {
    let mut edit = Edit::<Set>::new();
    for key in keys {
        see(work, key, |set| {
            if let Some(set) = set {
                set.each(&mut |element| {
                    let mut digits = entry::Digits::default();
                    edit.form.write(&Packed::of(Entry::read(element).text(&mut digits)), None);
                });
            }
        })?;
    }
    let mut found = MemberList { members: Vec::new(), count: edit.form.count() };
    edit.form.view().each(&mut |element| found.members.extend_from_slice(element));
    Ok(found)
}

fn answer(work: &mut Work<'_>, words: &[&[u8]], wanted: Wanted) -> Result<Done, Fault> {
    let found = find(work, &words[1..], wanted)?;
    work.answer.set(found.count);
    answer_members(Run::<Members>::new(&found.members), found.count, &mut work.answer);
    Ok(Done::Answered)
}

fn store(work: &mut Work<'_>, words: &[&[u8]], wanted: Wanted, event: &'static str) -> Result<Done, Fault> {
    let found = find(work, &words[2..], wanted)?;
    let edit = Edit::<Set>::with(Run::new(&found.members), found.count);
    let is_removed = edit.save(work.keys, words[1])?;
    if found.count > 0 {
        work.event(b's', event, words[1]);
    } else if is_removed {
        work.event(b'g', "del", words[1]);
    }
    work.answer.integer(found.count as i64);
    Ok(Done::Answered)
}

pub(super) fn sinter(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    answer(work, words, Wanted::Common)
}

pub(super) fn sunion(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    answer(work, words, Wanted::Any)
}

pub(super) fn sdiff(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    answer(work, words, Wanted::Rest)
}

pub(super) fn sinterstore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store(work, words, Wanted::Common, "sinterstore")
}

pub(super) fn sunionstore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store(work, words, Wanted::Any, "sunionstore")
}

pub(super) fn sdiffstore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store(work, words, Wanted::Rest, "sdiffstore")
}

pub(super) fn sintercard(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (keys, most) = keys_and_limit(&words[1..])?;
    let mut count = 0;
    sift(work, keys, Wanted::Common, |batch| {
        count += batch.count;
        count < most
    })?;
    work.answer.integer(count.min(most) as i64);
    Ok(Done::Answered)
}

/// Reads `numkeys key [key ..] [LIMIT limit]`, of which 0 is none.
///
/// # Errors
/// Those of Redis, in its order.
pub fn keys_and_limit<'a>(words: &'a [&'a [u8]]) -> Result<(&'a [&'a [u8]], usize), Fault> {
    let count = parse_integer(words[0]).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
    let count = count.ok_or(Fault::Line("ERR numkeys should be greater than 0"))?;
    if count >= words.len() {
        return Err(Fault::Line("ERR Number of keys can't be greater than number of args"));
    }
    let mut most = usize::MAX;
    for option in words[count + 1..].chunks(2) {
        let [name, limit] = option else { return Err(Fault::SYNTAX) };
        if !name.eq_ignore_ascii_case(b"limit") {
            return Err(Fault::SYNTAX);
        }
        let limit = parse_integer(limit).and_then(|limit| usize::try_from(limit).ok());
        most = limit.ok_or(Fault::Line("ERR LIMIT can't be negative"))?;
        most = if most == 0 { usize::MAX } else { most };
    }
    Ok((&words[1..=count], most))
}
