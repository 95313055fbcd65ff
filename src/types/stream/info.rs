//! `XINFO`: what a stream, its groups and their consumers are like.
//!
//! Lives here: the answers, with the fields of Redis 7.2. Those of Redis 8 follow them, and only for a stream that has idempotent
//! producers or released entries: some clients read the fields by position, and count them. Not here: the count of unread entries (`lag`).

use super::access::{self, View};
use super::groups::{Group, Pending};
use super::id::Id;
use super::lag::Counts;
use super::producers::Producers;
use super::trimming::BLOCK_ENTRIES;
use super::{NO_KEY, bad_subcommand, integer, is, no_group_in_key};
use crate::call::{Answer, Done, Fault, Work};

/// `XINFO STREAM key [FULL [COUNT count]]`
pub(super) fn stream(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let now_ms = work.now.unix_ms;
    show(work, words[2], |view, answer| {
        let count_max = match &words[3..] {
            [] => None,
            [full] if is(full, "full") => Some(FULL_COUNT_USUAL),
            [full, name, count] if is(full, "full") && is(name, "count") => Some(match integer(count)? {
                ..0 => FULL_COUNT_USUAL,
                0 => usize::MAX,
                count => count as usize,
            }),
            _ => return Err(bad_subcommand(words)),
        };
        let of_producers = view.producers().map_or(Vec::new(), |producers| fields_of(producers, now_ms));
        answer.map(of_producers.len() + if count_max.is_some() { 9 } else { 10 });
        // There is no radix tree: these are the blocks that `~` trims.
        let (head, blocks) = (view.head(), view.count().div_ceil(BLOCK_ENTRIES) as i64);
        field(answer, "length").integer(view.count() as i64);
        field(answer, "radix-tree-keys").integer(blocks);
        field(answer, "radix-tree-nodes").integer(blocks + 1);
        head.last.answer(field(answer, "last-generated-id"));
        head.deleted.answer(field(answer, "max-deleted-entry-id"));
        field(answer, "entries-added").integer(head.added as i64);
        view.first_id().answer(field(answer, "recorded-first-entry-id"));
        match count_max {
            Some(count_max) => answer_contents(view, count_max, answer),
            None => answer_ends(view, answer),
        }
        of_producers.into_iter().for_each(|(name, number)| field(answer, name).integer(number as i64));
        Ok(())
    })
}

fn fields_of(producers: &Producers, now_ms: u64) -> Vec<(&'static str, u64)> {
    let ledger = producers.ledger;
    vec![
        ("idmp-duration", ledger.window.duration_s),
        ("idmp-maxsize", ledger.window.count_max),
        ("pids-tracked", producers.live(now_ms).count() as u64),
        ("iids-tracked", producers.live(now_ms).map(|(_, receipts)| receipts.count() as u64).sum()),
        ("iids-added", ledger.added),
        ("iids-duplicates", ledger.duplicates),
    ]
}

fn answer_ends(view: View<'_>, answer: &mut Answer<'_>) {
    field(answer, "groups").integer(view.groups().count() as i64);
    for (name, index) in [("first-entry", 0), ("last-entry", view.count().saturating_sub(1))] {
        match view.at(index) {
            Some(entry) => entry.answer(field(answer, name)),
            None => field(answer, name).null(),
        }
    }
}

fn answer_contents(view: View<'_>, count_max: usize, answer: &mut Answer<'_>) {
    let count = view.count().min(count_max);
    field(answer, "entries").array(count);
    view.each(0..count, false, |entry| entry.answer(answer));
    field(answer, "groups").array(view.groups().count());
    for (name, group) in view.groups() {
        answer.map(7 + usize::from(!group.released.is_empty()));
        field(answer, "name").bulk(name);
        answer_progress(view, group, answer);
        answer_pending(group.pending.from(Id::MIN), (group.pending.count(), count_max), true, answer);
        field(answer, "consumers").array(group.consumers.len());
        for (name, consumer) in &group.consumers {
            answer.map(5);
            field(answer, "name").bulk(name);
            field(answer, "seen-time").integer(consumer.times.seen_ms as i64);
            field(answer, "active-time").integer(consumer.times.active_ms.map_or(-1, |ms| ms as i64));
            answer_pending(group.pending_of(consumer, Id::MIN), (consumer.ids.count(), count_max), false, answer);
        }
        if !group.released.is_empty() {
            field(answer, "nacked-count").integer(group.released.len() as i64);
        }
    }
}

fn answer_pending<'a>(
    all: impl Iterator<Item = (Id, &'a Pending)>,
    (count, count_max): (usize, usize),
    names_consumer: bool,
    answer: &mut Answer<'_>,
) {
    field(answer, "pel-count").integer(count as i64);
    field(answer, "pending").array(count.min(count_max));
    for (id, pending) in all.take(count_max) {
        answer.array(3 + usize::from(names_consumer));
        id.answer(answer);
        if names_consumer {
            answer.bulk(pending.consumer().unwrap_or_default());
        }
        answer.integer(pending.delivery.at_ms as i64);
        answer.integer(pending.delivery.count as i64);
    }
}

fn answer_progress(view: View<'_>, group: &Group, answer: &mut Answer<'_>) {
    group.progress.last.answer(field(answer, "last-delivered-id"));
    for (name, number) in [("entries-read", group.progress.read), ("lag", Counts::of(view).lag(group.progress))] {
        match number {
            Some(number) => field(answer, name).integer(number),
            None => field(answer, name).null(),
        }
    }
}

/// `XINFO GROUPS key`
pub(super) fn groups(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words[2], |view, answer| {
        answer.array(view.groups().count());
        for (name, group) in view.groups() {
            answer.map(6);
            field(answer, "name").bulk(name);
            field(answer, "consumers").integer(group.consumers.len() as i64);
            field(answer, "pending").integer(group.pending.count() as i64);
            answer_progress(view, group, answer);
        }
        Ok(())
    })
}

/// `XINFO CONSUMERS key group`
pub(super) fn consumers(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let now_ms = work.now.unix_ms;
    let since = |ms: u64| now_ms.saturating_sub(ms) as i64;
    show(work, words[2], |view, answer| {
        let group = view.group(words[3]).ok_or_else(|| no_group_in_key(words[2], words[3]))?;
        answer.array(group.consumers.len());
        for (name, consumer) in &group.consumers {
            answer.map(4);
            field(answer, "name").bulk(name);
            field(answer, "pending").integer(consumer.ids.count() as i64);
            field(answer, "idle").integer(since(consumer.times.seen_ms));
            field(answer, "inactive").integer(consumer.times.active_ms.map_or(-1, since));
        }
        Ok(())
    })
}

pub(super) fn help(work: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    super::help(
        work,
        &[
            "XINFO <subcommand> [<argument> ...]. The subcommands are:",
            "CONSUMERS <key> <group>",
            "    The consumers of a group.",
            "GROUPS <key>",
            "    The groups of a stream.",
            "STREAM <key> [FULL [COUNT <count>]]",
            "    A stream's length and ids; with FULL also entries, groups and consumers.",
        ],
    )
}

fn show(
    work: &mut Work<'_>,
    key: &[u8],
    write: impl FnOnce(View<'_>, &mut Answer<'_>) -> Result<(), Fault>,
) -> Result<Done, Fault> {
    access::read(work.keys, key, |view| write(view.ok_or(NO_KEY)?, &mut work.answer)).map(|()| Done::Answered)
}

/// Writes the name of a field; its value follows.
fn field<'a, 'w>(answer: &'a mut Answer<'w>, name: &str) -> &'a mut Answer<'w> {
    answer.bulk(name.as_bytes());
    answer
}

/// Entries in each list of `FULL` without `COUNT`.
const FULL_COUNT_USUAL: usize = 10;
