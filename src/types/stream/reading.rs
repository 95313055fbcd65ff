//! The commands that read entries: `XLEN`, `XRANGE`, `XREVRANGE`, `XREAD`, `XREADGROUP`.
//!
//! ```text
//!   XREADGROUP:   check every key --> change each group --> answer
//! ```
//!
//! A command that has to wait changes nothing, not even the time of its consumer: a write would wake all waiters of the key.
//!
//! Lives here: their effects and answers. Not here: the words of the last two (`request`), waiting (`node::redis::txn`).

use std::ops::Range;

use super::access::{self, Edit, View};
use super::changes::{Change, Delivery, Progress, Times};
use super::entry::Entry;
use super::groups::Group;
use super::id::Id;
use super::lag::Counts;
use super::request::{self, Request, Start};
use super::{CLASS, check_name, integer, is, no_group};
use crate::call::{Answer, Content, Done, Fault, Protocol, Work};

pub(super) fn length(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let count = access::read(work.keys, words[1], |view| Ok(view.map_or(0, View::count)))?;
    work.answer.integer(count as i64);
    Ok(Done::Answered)
}

/// `XLOOK key` tells the last id, which `$` stands for. `XLOOK key group [claim-ms]` tells whether a read of that group would be
/// answered. With a fifth word it counts the entries of such reads, where older releases answer 1 at most.
pub(super) fn look(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    if let &[_, key, name, claim_ms, _] = words {
        let (idle_ms, now_ms) = (request::claim_ms(claim_ms)?, work.now.unix_ms);
        let count_in = |view: View<'_>, group: &Group| {
            view.behind(group.progress.last, usize::MAX).len() + claimable(view, group, idle_ms, now_ms, LOOK_CLAIMS_MAX).len()
        };
        let count = access::read(work.keys, key, |view| Ok(view.and_then(|view| Some(count_in(view, view.group(name)?)))))?;
        work.answer.integer(count.unwrap_or(0) as i64);
    } else if let Some(name) = words.get(2) {
        let (claim_ms, now_ms) = (words.get(3).map(|word| request::claim_ms(word)).transpose()?, work.now.unix_ms);
        let is_idle = |view: View<'_>| view.group(name).is_some_and(|group| !has_work(view, group, claim_ms, now_ms));
        let is_idle = access::read(work.keys, words[1], |view| Ok(view.is_some_and(is_idle)));
        work.answer.flag(is_idle != Ok(true));
    } else {
        access::read(work.keys, words[1], |view| Ok(view.map_or(Id::MIN, |view| view.head().last)))?.answer(&mut work.answer);
    }
    Ok(Done::Answered)
}

/// Idle pending entries that `XLOOK` counts at most, because it visits each.
const LOOK_CLAIMS_MAX: usize = 1024;

/// `XRANGE key start end [COUNT count]`, `XREVRANGE key end start [COUNT count]`
pub(super) fn range<const IS_REVERSED: bool>(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (start, end) = if IS_REVERSED { (words[3], words[2]) } else { (words[2], words[3]) };
    let (start, end, mut count_max) = (Id::parse_start(start)?, Id::parse_end(end)?, usize::MAX);
    for option in words[4..].chunks(2) {
        match option {
            [name, count] if is(name, "count") => count_max = usize::try_from(integer(count)?).unwrap_or(0),
            _ => return Err(Fault::SYNTAX),
        }
    }
    let answer = &mut work.answer;
    let rest = access::read(work.keys, words[1], |view| {
        match view {
            None => answer.array(0),
            Some(_) if count_max == 0 => answer.null_array(),
            Some(view) => {
                let (first, end) = (view.rank(start), view.rank_behind(end));
                let count = end.saturating_sub(first).min(count_max);
                return Ok(view.answer(if IS_REVERSED { end - count..end } else { first..first + count }, IS_REVERSED, answer));
            }
        }
        Ok(None)
    })?;
    Ok(work.finish(rest))
}

/// `XREAD` and `XREADGROUP`.
pub(super) fn read(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let now_ms = work.now.unix_ms;
    let request = Request::parse(words, now_ms)?;
    let mut is_ready = false;
    for (index, key) in request.keys.iter().enumerate() {
        is_ready |= access::read(work.keys, key, |view| has_news(view, &request, index, now_ms))?;
    }
    if !is_ready && request.block_ms.is_some() {
        return Ok(Done::Wait { patience_ms: request.patience_ms(), null_array: true });
    }
    if request.group.is_some() && request.keys.len() > 1 {
        prepare(work, request.keys)?;
    }
    // One key needs no allocation.
    let (mut first, mut others) = (None, Vec::new());
    for (index, key) in request.keys.iter().enumerate() {
        match take(work, &request, index)? {
            Some(taken) if first.is_none() => first = Some((key, taken)),
            taken => others.extend(taken.map(|taken| (key, taken))),
        }
    }
    let is_map = work.answer.protocol() == Protocol::Resp3;
    match first {
        None => work.answer.null_array(),
        Some(_) if is_map => work.answer.map(1 + others.len()),
        Some(_) => work.answer.array(1 + others.len()),
    }
    for (key, taken) in first.into_iter().chain(others) {
        if !is_map {
            work.answer.array(2);
        }
        work.answer.bulk(key);
        show(work, key, taken)?;
    }
    Ok(Done::Answered)
}

/// Checks one key of a request, and tells whether it has a part in the answer.
fn has_news(view: Option<View<'_>>, request: &Request<'_>, index: usize, now_ms: u64) -> Result<bool, Fault> {
    let Some((name, consumer)) = request.group else {
        return Ok(match (request.start(index)?, view) {
            (Start::Behind(id), Some(view)) => view.top() > id,
            (Start::Last, Some(view)) => view.count() > 0,
            _ => false,
        });
    };
    let found = view.and_then(|view| Some((view, view.group(name)?)));
    let (view, group) = found.ok_or_else(|| no_group(request.keys[index], name, " in XREADGROUP with GROUP option"))?;
    check_name(consumer)?;
    Ok(request.start(index)? != Start::Unread || has_work(view, group, request.claim_ms, now_ms))
}

/// Whether a group has unread entries, or pending ones that `CLAIM` would take.
fn has_work(view: View<'_>, group: &Group, claim_ms: Option<u64>, now_ms: u64) -> bool {
    view.top() > group.progress.last || claim_ms.is_some_and(|idle_ms| !claimable(view, group, idle_ms, now_ms, 1).is_empty())
}

/// The pending entries that `CLAIM` takes. It passes over deleted ones.
fn claimable(view: View<'_>, group: &Group, idle_ms: u64, now_ms: u64, count_max: usize) -> Vec<(Id, Delivery)> {
    // After a failover the clock may be behind that of a delivery.
    let Some(until_ms) = (if idle_ms == 0 { Some(u64::MAX) } else { now_ms.checked_sub(idle_ms) }) else { return Vec::new() };
    group.delivered_until(until_ms).filter(|(id, _)| view.find(*id).is_some()).take(count_max).collect()
}

/// Makes sure that no stream fails to be written after others were. Only one that is still packed could.
fn prepare(work: &mut Work<'_>, keys: &[&[u8]]) -> Result<(), Fault> {
    let packed_bytes = |key: &&[u8]| match work.keys.peek(key)?.value {
        Content::Packed(bytes) => Some(bytes.len()),
        Content::Large(_) => None,
    };
    match keys.iter().filter_map(packed_bytes).sum() {
        0 => Ok(()),
        bytes => work.keys.prepare(bytes),
    }
}

/// The entries of one key in an answer.
enum Taken {
    Indexes(Range<usize>),
    /// Pending entries, which may have been deleted.
    History(Vec<Id>),
    /// The reply to `CLAIM`: pending entries, each with its former delivery, and then unread ones.
    Claimed(Vec<(Id, Delivery)>, Range<usize>),
}

fn take(work: &mut Work<'_>, request: &Request<'_>, index: usize) -> Result<Option<Taken>, Fault> {
    let (key, start) = (request.keys[index], request.start(index)?);
    let taken = match (request.group, start) {
        (Some(names), _) => take_for_group(work, key, names, start, request)?,
        (None, Start::Behind(id)) => Taken::Indexes(access::read(work.keys, key, |view| {
            Ok(view.map_or(0..0, |view| view.behind(id, request.count_max)))
        })?),
        (None, Start::Last) => {
            let count = access::read(work.keys, key, |view| Ok(view.map_or(0, View::count)))?;
            Taken::Indexes(count.saturating_sub(1)..count)
        }
        (None, _) => Taken::Indexes(0..0),
    };
    Ok(Some(taken).filter(|taken| !matches!(taken, Taken::Indexes(indexes) if indexes.is_empty())))
}

/// The effect of `XREADGROUP` on one group.
struct Serving {
    is_new_consumer: bool,
    progress: Progress,
    times: Times,
    /// The pending entries that are delivered again, each with its former delivery.
    repeated: Vec<(Id, Delivery)>,
    unread: Range<usize>,
    /// The consumer's own pending ids, where it asks for those.
    history: Vec<Id>,
}

impl Serving {
    fn of(view: View<'_>, group: &Group, consumer: &[u8], start: Start, request: &Request<'_>, now_ms: u64) -> Self {
        let (own, mut progress) = (group.consumers.get(consumer), group.progress);
        let (mut repeated, mut unread, mut history) = (Vec::new(), 0..0, Vec::new());
        if let Start::Behind(id) = start {
            let pending = own.zip(id.next()).into_iter().flat_map(|(own, first)| group.pending_of(own, first));
            for (id, pending) in pending.take(request.count_max) {
                history.push(id);
                repeated.extend(view.find(id).map(|_| (id, pending.delivery)));
            }
        } else {
            if let Some(idle_ms) = request.claim_ms {
                repeated = claimable(view, group, idle_ms, now_ms, request.count_max);
            }
            if view.top() > progress.last {
                unread = view.behind(progress.last, request.count_max - repeated.len());
                let counts = Counts::of(view);
                view.each(unread.clone(), false, |entry| progress = counts.advance(progress, entry.id));
            }
        }
        let gets_entries = (request.needs_ack && !unread.is_empty()) || (start == Start::Unread && !repeated.is_empty());
        let times = group.times_of(consumer, now_ms, gets_entries);
        Self { is_new_consumer: own.is_none(), progress, times, repeated, unread, history }
    }
}

fn take_for_group(
    work: &mut Work<'_>,
    key: &[u8],
    (name, consumer): (&[u8], &[u8]),
    start: Start,
    request: &Request<'_>,
) -> Result<Taken, Fault> {
    let now_ms = work.now.unix_ms;
    let serving = access::read(work.keys, key, |view| {
        Ok(view.and_then(|view| Some(Serving::of(view, view.group(name)?, consumer, start, request, now_ms))))
    })?;
    // Room for another key of the command may have cost this one its place.
    let Some(Serving { is_new_consumer, progress, times, repeated, unread, history }) = serving else {
        return Ok(Taken::Indexes(0..0));
    };
    // An empty poll changes only its consumer's idle time. That must not outrank the entries of the other side of a split.
    if !is_new_consumer && repeated.is_empty() && unread.is_empty() && work.keys.may_conflict(key) {
        return Ok(if start == Start::Unread { Taken::Indexes(unread) } else { Taken::History(history) });
    }
    let mut edit = Edit::open(work.keys, key)?;
    if request.claim_ms.is_some() {
        edit.rank_by_time(name);
    }
    edit.apply(Change::Group(name, progress));
    edit.apply(Change::Consumer(consumer, times));
    for (id, delivery) in &repeated {
        edit.apply(Change::Pending(*id, Delivery { at_ms: now_ms, count: delivery.next_count() }));
    }
    if request.needs_ack {
        edit.deliver(unread.clone(), Delivery { at_ms: now_ms, count: 1 });
    }
    edit.save(work.keys, key)?;
    if is_new_consumer {
        work.event(CLASS, "xgroup-createconsumer", key);
    }
    Ok(match start {
        Start::Unread if request.claim_ms.is_some() && repeated.len() + unread.len() > 0 => Taken::Claimed(repeated, unread),
        Start::Unread => Taken::Indexes(unread),
        _ => Taken::History(history),
    })
}

fn show(work: &mut Work<'_>, key: &[u8], taken: Taken) -> Result<(), Fault> {
    let (answer, now_ms) = (&mut work.answer, work.now.unix_ms);
    let rest = access::read(work.keys, key, |view| {
        match (view, taken) {
            (Some(view), Taken::Indexes(indexes)) => return Ok(view.answer(indexes, false, answer)),
            (Some(view), Taken::History(ids)) => answer_entries(view, &ids, answer),
            (Some(view), Taken::Claimed(claimed, unread)) => answer_claimed(view, &claimed, unread, now_ms, answer),
            (None, _) => answer.array(0),
        }
        Ok(None)
    })?;
    work.finish(rest);
    Ok(())
}

/// Answers with entries, each followed by its idle time and its count of earlier deliveries.
fn answer_claimed(view: View<'_>, claimed: &[(Id, Delivery)], unread: Range<usize>, now_ms: u64, answer: &mut Answer<'_>) {
    answer.array(claimed.len() + unread.len());
    let mut write = |entry: Entry<'_>, before: Delivery| {
        answer.array(4);
        entry.answer_parts(answer);
        answer.integer(now_ms.saturating_sub(before.at_ms) as i64);
        answer.integer(before.count as i64);
    };
    claimed.iter().for_each(|&(id, before)| write(view.find(id).unwrap_or(Entry { id, ..Entry::default() }), before));
    view.each(unread, false, |entry| write(entry, Delivery { at_ms: now_ms, count: 0 }));
}

/// Answers with the entries of these ids; a deleted one has a null in place of its fields.
pub(super) fn answer_entries(view: View<'_>, ids: &[Id], answer: &mut Answer<'_>) {
    answer.array(ids.len());
    for &id in ids {
        match view.find(id) {
            Some(entry) => entry.answer(answer),
            None => {
                answer.array(2);
                id.answer(answer);
                answer.null_array();
            }
        }
    }
}
