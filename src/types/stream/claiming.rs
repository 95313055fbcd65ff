//! The commands on pending entries: `XACK`, `XPENDING`, `XCLAIM`, `XAUTOCLAIM`.
//!
//! ```text
//!   XREADGROUP --> pending for a consumer --XACK--> settled
//!                        |         ^
//!                        +-XCLAIM--+  for another one; settled if the entry was deleted meanwhile
//! ```
//!
//! Lives here: their words, effects and answers. Not here: pending entries in memory (`groups`).

use super::access::{self, Edit, View};
use super::changes::{Change, Delivery, Progress};
use super::groups::{Group, Pending};
use super::id::Id;
use super::reading::answer_entries;
use super::{CLASS, check_name, integer, is, no_group, shown};
use crate::call::{Answer, Done, Fault, Keys, Work, parse_integer};

/// `XACK key group id ..`
pub(super) fn acknowledge(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, name, ids) = (words[1], words[2], &words[3..]);
    let found = access::read(work.keys, key, |view| {
        let Some(group) = view.and_then(|view| view.group(name)) else { return Ok(None) };
        let has_any = |has_any, word: &&[u8]| Id::parse(word).map(|id| has_any || group.pending.get(id).is_some());
        Ok(ids.iter().try_fold(false, has_any)?.then(|| (group.progress, group.pending.count())))
    })?;
    let mut settled = 0;
    if let Some((progress, count_before)) = found {
        let mut edit = Edit::open(work.keys, key)?;
        edit.apply(Change::Group(name, progress));
        ids.iter().filter_map(|word| Id::parse(word).ok()).for_each(|id| edit.apply(Change::Settled(id)));
        settled = count_before - edit.view().group(name).map_or(0, |group| group.pending.count());
        edit.save(work.keys, key)?;
    }
    work.answer.integer(settled as i64);
    Ok(Done::Answered)
}

/// `XPENDING key group [[IDLE ms] start end count [consumer]]`
pub(super) fn pending(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (answer, now_ms) = (&mut work.answer, work.now.unix_ms);
    let (idle_ms, range) = match &words[3..] {
        [] => return with_group(work.keys, words, |_, group| Ok(answer_summary(group, answer))),
        options if !(3..=6).contains(&options.len()) => return Err(Fault::SYNTAX),
        [name, ms, rest @ ..] if is(name, "idle") => (integer(ms)?, rest),
        rest => (0, rest),
    };
    let [start, end, count, consumer @ ..] = range else { return Err(Fault::SYNTAX) };
    let count_max = usize::try_from(integer(count)?).unwrap_or(0);
    let (start, end) = (Id::parse_start(start)?, Id::parse_end(end)?);
    with_group(work.keys, words, |_, group| {
        let all: Box<dyn Iterator<Item = (Id, &Pending)>> = match consumer.first() {
            Some(name) => Box::new(group.consumers.get(*name).into_iter().flat_map(|own| group.pending_of(own, start))),
            None => Box::new(group.pending.from(start)),
        };
        let idle = all.take_while(|(id, _)| *id <= end).filter(|(_, pending)| is_idle(pending, idle_ms, now_ms));
        let found: Vec<_> = idle.take(count_max).collect();
        answer.array(found.len());
        for (id, pending) in found {
            let delivery = pending.delivery;
            answer.array(4);
            id.answer(answer);
            answer.bulk(pending.consumer().unwrap_or_default());
            answer.integer(pending.consumer().map_or(-1, |_| now_ms.saturating_sub(delivery.at_ms) as i64));
            answer.integer(delivery.count as i64);
        }
        Ok(Done::Answered)
    })
}

fn answer_summary(group: &Group, answer: &mut Answer<'_>) -> Done {
    answer.array(4);
    answer.integer(group.pending.count() as i64);
    let Some(((first, _), last)) = group.pending.from(Id::MIN).next().zip(group.pending.last()) else {
        answer.null();
        answer.null();
        answer.null_array();
        return Done::Answered;
    };
    first.answer(answer);
    last.answer(answer);
    let busy = || group.consumers.iter().filter(|(_, consumer)| consumer.ids.count() > 0);
    answer.array(busy().count());
    for (name, consumer) in busy() {
        answer.array(2);
        answer.bulk(name);
        answer.bulk_integer(consumer.ids.count() as i64);
    }
    Done::Answered
}

/// `XCLAIM key group consumer idle-ms id .. [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
pub(super) fn claim(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    with_group(work.keys, words, |_, _| Ok(()))?;
    let idle_ms = parse_integer(words[4]).ok_or(Fault::Line("ERR Invalid min-idle-time argument for XCLAIM"))?;
    let ids: Vec<Id> = words[5..].iter().map_while(|word| Id::parse(word).ok()).collect();
    let terms = Terms::parse(&words[5 + ids.len()..], Terms::new(idle_ms, work.now.unix_ms))?;
    let mut claim = Claim::begin(work.keys, words, terms)?;
    ids.into_iter().for_each(|id| claim.take(id));
    claim.answer_claimed(&mut work.answer);
    claim.finish(work, words[1])
}

/// `XAUTOCLAIM key group consumer idle-ms start [COUNT count] [JUSTID]`
pub(super) fn claim_idle(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let idle_ms = parse_integer(words[4]).ok_or(Fault::Line("ERR Invalid min-idle-time argument for XAUTOCLAIM"))?;
    let (start, mut terms, mut count_max) = (Id::parse_start(words[5])?, Terms::new(idle_ms, work.now.unix_ms), 100);
    let mut options = words[6..].iter();
    while let Some(name) = options.next() {
        if is(name, "justid") {
            terms.shows_only_ids = true;
        } else {
            let count = options.next().filter(|_| is(name, "count")).ok_or(Fault::SYNTAX)?;
            let count = parse_integer(count).filter(|count| (1..=i64::MAX / 16).contains(count));
            count_max = count.ok_or(Fault::Line("ERR COUNT must be > 0"))? as usize;
        }
    }
    let mut claim = Claim::begin(work.keys, words, terms)?;
    let (mut next, mut looks_left) = (claim.pending_from(Some(start)), LOOKS_PER_CLAIM * count_max);
    while let Some(id) = next.filter(|_| looks_left > 0 && claim.claimed.len() + claim.deleted.len() < count_max) {
        claim.take(id);
        (next, looks_left) = (claim.pending_from(id.next()), looks_left - 1);
    }
    work.answer.array(3);
    next.unwrap_or_default().answer(&mut work.answer);
    claim.answer_claimed(&mut work.answer);
    answer_ids(&claim.deleted, &mut work.answer);
    claim.finish(work, words[1])
}

/// Which entries a consumer may claim, and what is noted of them.
#[derive(Default)]
struct Terms {
    now_ms: u64,
    idle_ms: i64,
    delivered_ms: u64,
    deliveries: Option<u64>,
    /// An entry need not be pending.
    is_forced: bool,
    shows_only_ids: bool,
    /// The group has read at least up to here.
    last: Id,
}

impl Terms {
    fn new(idle_ms: i64, now_ms: u64) -> Self {
        Self { now_ms, idle_ms: idle_ms.max(0), delivered_ms: now_ms, ..Self::default() }
    }

    /// Reads the options of `XCLAIM`.
    fn parse(words: &[&[u8]], mut terms: Self) -> Result<Self, Fault> {
        let (mut words, now_ms) = (words.iter(), terms.now_ms);
        let past = |ms: i64| u64::try_from(ms).map_or(now_ms, |ms| ms.min(now_ms));
        while let Some(word) = words.next() {
            let name = shown(word).to_ascii_uppercase();
            let unknown = || Fault::Text(format!("ERR Unrecognized XCLAIM option '{}'", shown(word)));
            let invalid = || Fault::Text(format!("ERR Invalid {name} option argument for XCLAIM"));
            let mut number = || parse_integer(words.next().ok_or_else(unknown)?).ok_or_else(invalid);
            match name.as_str() {
                "FORCE" => terms.is_forced = true,
                "JUSTID" => terms.shows_only_ids = true,
                "IDLE" => terms.delivered_ms = past((now_ms as i64).saturating_sub(number()?)),
                "TIME" => terms.delivered_ms = past(number()?),
                "RETRYCOUNT" => terms.deliveries = u64::try_from(number()?).ok(),
                "LASTID" => terms.last = Id::parse(words.next().ok_or_else(unknown)?)?,
                _ => return Err(unknown()),
            }
        }
        Ok(terms)
    }
}

/// A consumer while it claims entries.
struct Claim<'a> {
    edit: Edit<'a>,
    group: &'a [u8],
    consumer: &'a [u8],
    is_new: bool,
    terms: Terms,
    claimed: Vec<Id>,
    /// Pending ids whose entries have gone.
    deleted: Vec<Id>,
}

impl<'a> Claim<'a> {
    fn begin(keys: &mut dyn Keys, words: &[&'a [u8]], terms: Terms) -> Result<Self, Fault> {
        let (name, consumer) = (words[2], words[3]);
        let (progress, times, is_new) = with_group(keys, words, |_, group| {
            check_name(consumer)?;
            Ok((group.progress, group.times_of(consumer, terms.now_ms, false), !group.consumers.contains_key(consumer)))
        })?;
        let mut edit = Edit::open(keys, words[1])?;
        edit.apply(Change::Group(name, Progress { last: progress.last.max(terms.last), ..progress }));
        edit.apply(Change::Consumer(consumer, times));
        Ok(Self { edit, group: name, consumer, is_new, terms, claimed: Vec::new(), deleted: Vec::new() })
    }

    fn pending_from(&self, start: Option<Id>) -> Option<Id> {
        Some(self.edit.view().group(self.group)?.pending.from(start?).next()?.0)
    }

    /// Claims one entry if the terms allow it.
    fn take(&mut self, id: Id) {
        let (view, terms) = (self.edit.view(), &self.terms);
        let before = view.group(self.group).and_then(|group| group.pending.get(id));
        let before = match (before, view.find(id).is_some()) {
            (Some(_), false) => {
                self.deleted.push(id);
                return self.edit.apply(Change::Settled(id));
            }
            (Some(before), true) if is_idle(before, terms.idle_ms, terms.now_ms) => before.delivery,
            (None, true) if terms.is_forced => Delivery { at_ms: 0, count: 1 },
            _ => return,
        };
        let count = terms.deliveries.unwrap_or(if terms.shows_only_ids { before.count } else { before.next_count() });
        self.edit.apply(Change::Pending(id, Delivery { at_ms: terms.delivered_ms, count }));
        self.claimed.push(id);
    }

    fn answer_claimed(&self, answer: &mut Answer<'_>) {
        match self.terms.shows_only_ids {
            true => answer_ids(&self.claimed, answer),
            false => answer_entries(self.edit.view(), &self.claimed, answer),
        }
    }

    fn finish(mut self, work: &mut Work<'_>, key: &[u8]) -> Result<Done, Fault> {
        if let Some(group) = self.edit.view().group(self.group).filter(|_| !self.claimed.is_empty()) {
            self.edit.apply(Change::Consumer(self.consumer, group.times_of(self.consumer, self.terms.now_ms, true)));
        }
        self.edit.save(work.keys, key)?;
        if self.is_new {
            work.event(CLASS, "xgroup-createconsumer", key);
        }
        Ok(Done::Answered)
    }
}

/// A released entry is idle for any time.
fn is_idle(pending: &Pending, idle_ms: i64, now_ms: u64) -> bool {
    idle_ms == 0 || pending.consumer().is_none() || i128::from(now_ms) - i128::from(pending.delivery.at_ms) >= idle_ms.into()
}

fn answer_ids(ids: &[Id], answer: &mut Answer<'_>) {
    answer.array(ids.len());
    ids.iter().for_each(|id| id.answer(answer));
}

/// Shows the group of a command that begins with key and group.
pub(super) fn with_group<R>(
    keys: &mut dyn Keys,
    words: &[&[u8]],
    see: impl FnOnce(View<'_>, &Group) -> Result<R, Fault>,
) -> Result<R, Fault> {
    access::read(keys, words[1], |view| {
        let found = view.and_then(|view| Some((view, view.group(words[2])?)));
        let (view, group) = found.ok_or_else(|| no_group(words[1], words[2], ""))?;
        see(view, group)
    })
}

/// `XAUTOCLAIM` looks at so many pending entries for each that it may claim.
const LOOKS_PER_CLAIM: usize = 10;
