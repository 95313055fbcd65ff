//! `XGROUP`: groups and consumers come and go.
//!
//! Lives here: its subcommands. Not here: groups in memory (`groups`), reading as a consumer (`reading`).

use super::access::{self, Edit, View};
use super::changes::{Change, Progress};
use super::groups::Group;
use super::id::Id;
use super::{CLASS, bad_subcommand, check_name, integer, is, no_group_in_key};
use crate::call::{Done, Fault, Work};

/// `XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]`
pub(super) fn create(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (name, (read, creates)) = (words[3], options(words, true)?);
    let progress = access::read(work.keys, words[2], |view| {
        if view.is_none() && !creates {
            return Err(KEY_NEEDED);
        }
        if words.len() > 8 {
            return Err(bad_subcommand(words));
        }
        let last = if words[4] == b"$" { view.map_or(Id::MIN, |view| view.head().last) } else { Id::parse(words[4])? };
        match view.and_then(|view| view.group(name)) {
            Some(_) => Err(Fault::Line("BUSYGROUP Consumer Group name already exists")),
            None => check_name(name).map(|()| progress_in(view, last, read)),
        }
    })?;
    change(work, words[2], "xgroup-create", &[Change::Group(name, progress)])?;
    work.answer.ok();
    Ok(Done::Answered)
}

/// `XGROUP SETID key group id|$ [ENTRIESREAD count]`
pub(super) fn set_id(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (read, _) = options(words, false)?;
    let progress = with_group(work, words, |view, _| match words[4] {
        _ if words.len() > 7 => Err(bad_subcommand(words)),
        b"$" => Ok(progress_in(Some(view), view.head().last, read)),
        word => Ok(progress_in(Some(view), Id::parse_bound(word, 0)?, read)),
    })?;
    change(work, words[2], "xgroup-setid", &[Change::Group(words[3], progress)])?;
    work.answer.ok();
    Ok(Done::Answered)
}

/// `XGROUP DESTROY key group`
pub(super) fn destroy(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let is_there = access::read(work.keys, words[2], |view| Ok(view.ok_or(KEY_NEEDED)?.group(words[3]).is_some()))?;
    if is_there {
        change(work, words[2], "xgroup-destroy", &[Change::GroupGone(words[3])])?;
    }
    work.answer.flag(is_there);
    Ok(Done::Answered)
}

/// `XGROUP CREATECONSUMER key group consumer`
pub(super) fn create_consumer(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (name, now_ms) = (words[4], work.now.unix_ms);
    let new = with_group(work, words, |_, group| {
        check_name(name)?;
        Ok((!group.consumers.contains_key(name)).then(|| (group.progress, group.times_of(name, now_ms, false))))
    })?;
    if let Some((progress, times)) = new {
        change(work, words[2], "xgroup-createconsumer", &[Change::Group(words[3], progress), Change::Consumer(name, times)])?;
    }
    work.answer.flag(new.is_some());
    Ok(Done::Answered)
}

/// `XGROUP DELCONSUMER key group consumer`
pub(super) fn delete_consumer(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let name = words[4];
    let old = with_group(work, words, |_, group| Ok(group.consumers.get(name).map(|own| (group.progress, own.ids.count()))))?;
    if let Some((progress, _)) = old {
        change(work, words[2], "xgroup-delconsumer", &[Change::Group(words[3], progress), Change::ConsumerGone(name)])?;
    }
    work.answer.integer(old.map_or(0, |(_, pending_count)| pending_count as i64));
    Ok(Done::Answered)
}

pub(super) fn help(work: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    super::help(
        work,
        &[
            "XGROUP <subcommand> [<argument> ...]. The subcommands are:",
            "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
            "    Adds a group that reads behind an id. MKSTREAM makes the stream if it is missing.",
            "CREATECONSUMER <key> <group> <consumer>",
            "    Adds a consumer.",
            "DELCONSUMER <key> <group> <consumer>",
            "    Removes a consumer with its pending entries.",
            "DESTROY <key> <group>",
            "    Removes a group.",
            "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
            "    Lets a group read on behind another id.",
        ],
    )
}

/// `ENTRIESREAD`, and whether `MKSTREAM` is there.
fn options(words: &[&[u8]], may_create: bool) -> Result<(Option<i64>, bool), Fault> {
    let (mut read, mut creates, mut rest) = (None, false, &words[5..]);
    loop {
        rest = match rest {
            [] => return Ok((read, creates)),
            [name, rest @ ..] if may_create && is(name, "mkstream") => {
                creates = true;
                rest
            }
            [name, count, rest @ ..] if is(name, "entriesread") => {
                read = match integer(count)? {
                    ..-1 => return Err(Fault::Line("ERR value for ENTRIESREAD must be positive or -1")),
                    -1 => None,
                    count => Some(count),
                };
                rest
            }
            _ => return Err(bad_subcommand(words)),
        };
    }
}

/// No group has read more entries than were ever added.
fn progress_in(view: Option<View<'_>>, last: Id, read: Option<i64>) -> Progress {
    let added = view.map_or(0, |view| view.head().added);
    Progress { last, read: read.map(|read| added.min(read as u64) as i64) }
}

fn with_group<R>(
    work: &mut Work<'_>,
    words: &[&[u8]],
    see: impl FnOnce(View<'_>, &Group) -> Result<R, Fault>,
) -> Result<R, Fault> {
    access::read(work.keys, words[2], |view| {
        let view = view.ok_or(KEY_NEEDED)?;
        see(view, view.group(words[3]).ok_or_else(|| no_group_in_key(words[2], words[3]))?)
    })
}

fn change(work: &mut Work<'_>, key: &[u8], event: &'static str, changes: &[Change<'_>]) -> Result<(), Fault> {
    let mut edit = Edit::open(work.keys, key)?;
    changes.iter().for_each(|change| edit.apply(*change));
    edit.save(work.keys, key)?;
    work.event(CLASS, event, key);
    Ok(())
}

const KEY_NEEDED: Fault = Fault::Line(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an \
     empty stream automatically.",
);
