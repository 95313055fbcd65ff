//! Executes moves and pops whose keys have several coordinators. Only the element is sent, so a list may have any length.
//!
//! ```text
//!   LMOVE a b LEFT RIGHT     lock a (LINDEX a 0 = x), lock b --> RPUSH b x --> LPOP a
//!     a is not locked        .. --> RPUSH b x --> LREM a 1 x --another client has taken x--> LREM b -1 x, and start again
//!   BLPOP a b c 0            lock up to the first key that exists, say b --> BLPOP b b b 0
//! ```
//!
//! Lives here: the split of these commands into single-key commands. Not here: all other commands, and any command within a
//! transaction (`strategies`).

use std::collections::BTreeMap;

use super::attempt::{Attempt, Look};
use super::lock_request::{Claim, Intent, LogUse, Request};
use super::replies::{self, Reply};
use super::strategies::is_not_copied;
use super::{AGAIN, Failure, Job, Mistake, Nodes, Outcome, plan};
use crate::call::batch::{self, Batch};
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, flag};
use crate::command::Call;
use crate::key::KeyName;
use crate::txn::optimistic::Trouble;

/// A move or pop that this module can execute.
pub(super) enum Shape {
    /// Pops from the first of these keys that exists.
    Pop(Vec<KeyName>),
    /// Moves an element from an end of the first list to an end of the second.
    MoveElement([KeyName; 2], [&'static End; 2]),
    /// Moves a member from the first set to the second.
    MoveMember([KeyName; 2], Vec<u8>),
}

/// The commands and arguments for one end of a list.
pub(super) struct End {
    push: &'static str,
    pop: &'static str,
    /// The index argument of `LINDEX`.
    index: &'static [u8],
    /// The count argument of `LREM`.
    count: &'static [u8],
}

const LEFT: &End = &End { push: "lpush", pop: "lpop", index: b"0", count: b"1" };
const RIGHT: &End = &End { push: "rpush", pop: "rpop", index: b"-1", count: b"-1" };

impl Shape {
    pub(super) fn of(job: &Job<'_>) -> Option<Self> {
        let (call, words) = batch::calls(&job.batch.bytes).next().filter(|_| job.transaction.is_none())?;
        let (name, keys) = (job.registry.spec(call.number)?.name, plan::keys_of(job.registry, call, words));
        if ["blpop", "brpop", "lmpop", "blmpop", "bzpopmin", "bzpopmax", "zmpop", "bzmpop"].contains(&name) {
            return Some(Self::Pop(keys));
        }
        let keys = <[KeyName; 2]>::try_from(keys).ok().filter(|[source, target]| source != target)?;
        let end = |word: &[u8]| if word.eq_ignore_ascii_case(b"left") { LEFT } else { RIGHT };
        with_words(words, call.is_line, |words| match (name, words) {
            ("rpoplpush" | "brpoplpush", _) => Some(Self::MoveElement(keys, [RIGHT, LEFT])),
            ("lmove" | "blmove", [_, _, _, from, to, ..]) => Some(Self::MoveElement(keys, [end(from), end(to)])),
            ("smove", [_, _, _, member]) => Some(Self::MoveMember(keys, member.to_vec())),
            _ => None,
        })
    }
}

pub(super) async fn execute(attempt: &mut Attempt<'_, impl Nodes>, shape: &Shape) -> Result<Outcome, Failure> {
    // A run without keys checks the command's arguments, and yields its timeout.
    let nothing = attempt.outcome_without_keys();
    if matches!(&nothing, Outcome::Answered(answer) if replies::is_error(answer)) {
        return Ok(nothing);
    }
    let answer = match shape {
        Shape::Pop(keys) => pop(attempt, keys, matches!(nothing, Outcome::Waits(..))).await?,
        Shape::MoveElement(keys, ends) => move_element(attempt, keys, *ends).await?,
        Shape::MoveMember(keys, member) => move_member(attempt, keys, member).await?,
    };
    Ok(answer.map_or(nothing, Outcome::Answered))
}

async fn pop(attempt: &mut Attempt<'_, impl Nodes>, all: &[KeyName], waits: bool) -> Result<Option<Vec<u8>>, Failure> {
    let job = attempt.job;
    let is_absent = |reply: &Reply| reply.answers == [b"+none\r\n"];
    // Reading all types in parallel saves most locks: idle workers find no key, and busy ones mostly find the first.
    let glances = all.iter().map(|key| Request::claiming(key, 0, Claim::Finish, command(&job, "type", key, &[])));
    let glances = attempt.nodes.ask(glances.collect()).await;
    let keys = match glances.iter().position(|reply| !Reply::read(reply).is_ok_and(|reply| is_absent(&reply))) {
        Some(index) => &all[..=index],
        None if waits => return Ok(None),
        None => all,
    };
    let mut first = keys.first();
    if keys.len() > 1 {
        let replies = attempt.hold(keys.iter().map(|key| (key, look(command(&job, "type", key, &[])))).collect()).await?;
        first = keys.iter().find(|key| !is_absent(&replies[*key]));
    }
    let answer = match first {
        Some(key) => Some(attempt.write(key, narrowed(&job, key)).await?.first()?).filter(|answer| !replies::is_null(answer)),
        None => None,
    };
    if answer.is_none() && keys.len() < all.len() { Err(AGAIN) } else { Ok(answer) }
}

async fn move_element(
    attempt: &mut Attempt<'_, impl Nodes>,
    [source, target]: &[KeyName; 2],
    [from, to]: [&End; 2],
) -> Result<Option<Vec<u8>>, Failure> {
    let job = attempt.job;
    let looks = BTreeMap::from([(source, look(command(&job, "lindex", source, &[from.index]))), (target, Look::default())]);
    let answer = attempt.hold(looks).await?.remove(source).ok_or(AGAIN)?.first()?;
    let Some(element) = replies::bulk(&answer) else { return Ok(None) };
    let (push, pop) = (command(&job, to.push, target, &[element]), command(&job, from.pop, source, &[]));
    if job.has(Mistake::RemovesFirst) {
        attempt.write_if_unchanged(source, pop).await?;
        return attempt.write(target, push).await.map(|_| Some(answer));
    }
    let failure = match attempt.write_if_unchanged(target, push).await.and_then(Reply::first) {
        Err(failure) if is_not_copied(&failure) => Trouble::Full.into(),
        Err(failure) => return Err(failure),
        Ok(_) => {
            let popped = if attempt.holds(source) { attempt.write_if_unchanged(source, pop).await } else { Err(AGAIN) };
            // Without a lock, another element may be at that end by now.
            let removed = match popped {
                Err(AGAIN) => attempt.write(source, command(&job, "lrem", source, &[from.count, element])).await,
                popped => popped,
            };
            match removed.and_then(Reply::first) {
                Ok(taken) if taken == ZERO || replies::is_null(&taken) => AGAIN,
                Ok(_) => return Ok(Some(answer)),
                Err(Failure::Trouble(Trouble::Unknown)) => return Err(Trouble::Half.into()),
                Err(failure) => failure,
            }
        }
    };
    if job.has(Mistake::NotUndone) {
        return Err(failure);
    }
    // This attempt has certainly taken nothing from the source. No key stays locked during the wait for the target.
    attempt.release(|_| true).await;
    let undone = attempt.write(target, command(&job, "lrem", target, &[to.count, element])).await.and_then(Reply::first);
    Err(if undone.is_ok_and(|count| count == ONE) { failure } else { Trouble::Half.into() })
}

async fn move_member(
    attempt: &mut Attempt<'_, impl Nodes>,
    [source, target]: &[KeyName; 2],
    member: &[u8],
) -> Result<Option<Vec<u8>>, Failure> {
    let job = attempt.job;
    let mut at_source = command(&job, "scard", source, &[]);
    at_source.bytes.extend(command(&job, "sismember", source, &[member]).bytes);
    let at_source = Look { intent: Intent { log_use: LogUse::Removes, ..Intent::default() }, ..look(at_source) };
    let looks = BTreeMap::from([(source, at_source), (target, look(command(&job, "scard", target, &[])))]);
    let mut replies = attempt.hold(looks).await?;
    let is_member = replies[source].answers[1] == ONE;
    if replies.remove(source).ok_or(AGAIN)?.first()? == ZERO {
        return Ok(None);
    }
    // Redis refuses a target of another type even if there is nothing to move.
    replies.remove(target).ok_or(AGAIN)?.first()?;
    if !is_member {
        return Ok(None);
    }
    let added = attempt.write_if_unchanged(target, command(&job, "sadd", target, &[member])).await.and_then(Reply::first);
    added.map_err(|failure| if is_not_copied(&failure) { Trouble::Half.into() } else { failure })?;
    // The addition is never undone: another client's move of the same member may depend on it.
    let removed = attempt.write(source, command(&job, "srem", source, &[member])).await.and_then(Reply::first);
    if removed.is_ok_and(|count| count == ONE) { Ok(Some(ONE.to_vec())) } else { Err(Trouble::Half.into()) }
}

fn look(commands: Batch) -> Look {
    Look { commands, ..Look::default() }
}

/// Builds a batch of one command on one key.
fn command(job: &Job<'_>, name: &str, key: &KeyName, arguments: &[&[u8]]) -> Batch {
    let number = job.registry.find(name).unwrap_or(Call::EXEC - 1);
    let writes = job.registry.spec(number).is_some_and(|spec| spec.flags & flag::WRITE != 0);
    let call = Call { number, writes, database: key.database, ..Call::default() };
    framed(call, &[&[name.as_bytes(), &key.name], arguments].concat())
}

/// Returns the job's command with each of its keys replaced by `key`.
fn narrowed(job: &Job<'_>, key: &KeyName) -> Batch {
    let Some((call, words)) = batch::calls(&job.batch.bytes).next() else { return Batch::default() };
    let keys = job.registry.spec(call.number).map(|spec| spec.keys).unwrap_or_default();
    with_words(words, call.is_line, |words| {
        let mut narrowed = words.to_vec();
        _ = keys.each(words.len(), |at| words[at], |at| narrowed[at] = &key.name);
        framed(Call { is_line: false, ..call }, &narrowed)
    })
}

pub(super) fn framed(call: Call, words: &[&[u8]]) -> Batch {
    let (mut bytes, mut batch) = (Vec::new(), Batch::default());
    words.iter().for_each(|word| Answer::new(&mut bytes, Protocol::Resp2).bulk(word));
    batch.push(call, &bytes);
    batch
}

const ZERO: &[u8] = b":0\r\n";
const ONE: &[u8] = b":1\r\n";
