//! Sorted sets: members, each once, in the order of their scores; those with the same score in that of their bytes.
//!
//! ```text
//!   ZADD board 310 ann 280 bob   -->   | 2 | 280 | bob | 310 | ann |
//! ```
//!
//! Lives here: the commands on single members. Not here: ranges (`range`), several sets (`algebra`), how members are kept (`ranking`).

use crate::call::builtin::query::Query;
use crate::call::definition::{Definition, Group, specs};
use crate::call::{Answer, Content, Done, Fault, Kind, Protocol, Spec, Type, Work, flag, parse_double, print_double};

use super::collection::keyed::Keyed as _;
use super::collection::run::{Scored, second};
use super::collection::scan::{self, Scan};
use super::collection::{self, Edit, Entry, View, sample};
use super::popping;
use ranking::{Bound, Edge, Ranked as _, RankedEdit as _, Ranking};

mod algebra;
mod pop;
pub(super) mod range;
pub(super) mod ranking;
mod scores;

/// The type.
pub const TYPE: Type = Type {
    kind: Kind::ZSET,
    name: "zset",
    check,
    encoding,
    grow: collection::grow::<Ranking>,
    begin: Some(collection::begin::<Ranking>),
};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::SortedSet.command("zadd", -4, GROWS | flag::FAST, zadd).key(1, "RW update")
        .syntax("key [NX|XX] [GT|LT] [CH] [INCR] (score member)...")
        .doc("1.2.0", "Adds members with their scores, or gives them other ones."),
    Group::SortedSet.command("zincrby", 4, GROWS | flag::FAST, zincrby).key(1, "RW access update")
        .syntax("key amount member").doc("1.2.0", "Adds to the score of a member."),
    Group::SortedSet.command("zrem", -3, flag::WRITE | flag::FAST, zrem).key(1, "RW delete")
        .syntax("key member...").doc("1.2.0", "Removes members from a sorted set."),
    Group::SortedSet.command("zcard", 2, READS, zcard).key(1, "RO")
        .syntax("key").doc("1.2.0", "Counts the members of a sorted set."),
    Group::SortedSet.command("zscore", 3, READS, zscore).key(1, "RO access")
        .syntax("key member").doc("1.2.0", "Shows the score of a member."),
    Group::SortedSet.command("zmscore", -3, READS, zmscore).key(1, "RO access")
        .syntax("key member...").doc("6.2.0", "Shows the scores of some members."),
    Group::SortedSet.command("zrank", -3, READS, zrank).key(1, "RO access")
        .syntax("key member [WITHSCORE]").doc("2.0.0", "Counts the members in front of one."),
    Group::SortedSet.command("zrevrank", -3, READS, zrevrank).key(1, "RO access")
        .syntax("key member [WITHSCORE]").doc("2.0.0", "Counts the members behind one."),
    Group::SortedSet.command("zrandmember", -2, flag::READONLY | flag::SAMPLES, zrandmember).key(1, "RO access")
        .asks(Query::Sample).tips("nondeterministic_output")
        .syntax("key [count [WITHSCORES]]").doc("6.2.0", "Shows random members."),
    Group::SortedSet.command("zscan", -3, flag::READONLY, zscan).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key cursor [MATCH pattern] [COUNT count] [NOSCORES]")
        .doc("2.8.0", "Shows some members with their scores from a cursor on."),
    Group::SortedSet.command("zcount", 4, READS, range::zcount).key(1, "RO access")
        .syntax("key min max").doc("2.0.0", "Counts the members with scores in a range."),
    Group::SortedSet.command("zlexcount", 4, READS, range::zlexcount).key(1, "RO access")
        .syntax("key min max").doc("2.8.9", "Counts the members in a range of texts."),
    Group::SortedSet.command("zrange", -4, flag::READONLY, range::zrange).key(1, "RO access")
        .syntax("key min max [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]")
        .doc("1.2.0", "Shows the members in a range of ranks, scores or texts."),
    Group::SortedSet.command("zrevrange", -4, flag::READONLY, range::zrevrange).key(1, "RO access")
        .syntax("key start stop [WITHSCORES]").doc("1.2.0", "Shows the members in a range of ranks, the highest score first."),
    Group::SortedSet.command("zrangebyscore", -4, flag::READONLY, range::zrangebyscore).key(1, "RO access")
        .syntax("key min max [WITHSCORES] [LIMIT offset count]").doc("1.0.5", "Shows the members with scores in a range."),
    Group::SortedSet.command("zrevrangebyscore", -4, flag::READONLY, range::zrevrangebyscore).key(1, "RO access")
        .syntax("key max min [WITHSCORES] [LIMIT offset count]")
        .doc("2.2.0", "Shows the members with scores in a range, the highest first."),
    Group::SortedSet.command("zrangebylex", -4, flag::READONLY, range::zrangebylex).key(1, "RO access")
        .syntax("key min max [LIMIT offset count]").doc("2.8.9", "Shows the members in a range of texts."),
    Group::SortedSet.command("zrevrangebylex", -4, flag::READONLY, range::zrevrangebylex).key(1, "RO access")
        .syntax("key max min [LIMIT offset count]").doc("2.8.9", "Shows the members in a range of texts, the last first."),
    Group::SortedSet.command("zrangestore", -5, GROWS, range::zrangestore).key(1, "OW update").key(2, "RO access")
        .syntax("destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]")
        .doc("6.2.0", "Keeps the members in a range as another sorted set."),
    Group::SortedSet.command("zremrangebyrank", 4, flag::WRITE, range::zremrangebyrank).key(1, "RW delete")
        .syntax("key start stop").doc("2.0.0", "Removes the members in a range of ranks."),
    Group::SortedSet.command("zremrangebyscore", 4, flag::WRITE, range::zremrangebyscore).key(1, "RW delete")
        .syntax("key min max").doc("1.2.0", "Removes the members with scores in a range."),
    Group::SortedSet.command("zremrangebylex", 4, flag::WRITE, range::zremrangebylex).key(1, "RW delete")
        .syntax("key min max").doc("2.8.9", "Removes the members in a range of texts."),
    Group::SortedSet.command("zpopmin", -2, flag::WRITE | flag::FAST, pop::zpopmin).key(1, "RW access delete")
        .syntax("key [count]").doc("5.0.0", "Takes the members with the lowest scores away and shows them."),
    Group::SortedSet.command("zpopmax", -2, flag::WRITE | flag::FAST, pop::zpopmax).key(1, "RW access delete")
        .syntax("key [count]").doc("5.0.0", "Takes the members with the highest scores away and shows them."),
    Group::SortedSet.command("zmpop", -4, flag::WRITE | flag::MOVABLEKEYS, popping::many::<pop::Side>)
        .counted_keys(1, "RW access delete")
        .syntax("numkeys key... (MIN|MAX) [COUNT count]")
        .doc("7.0.0", "Takes members from the first sorted set that has some."),
    Group::SortedSet.command("bzpopmin", -3, WAITS | flag::FAST, pop::bzpopmin).keys(1, -2, "RW access delete")
        .syntax("key... timeout").doc("5.0.0", "Takes the member with the lowest score, once there is one."),
    Group::SortedSet.command("bzpopmax", -3, WAITS | flag::FAST, pop::bzpopmax).keys(1, -2, "RW access delete")
        .syntax("key... timeout").doc("5.0.0", "Takes the member with the highest score, once there is one."),
    Group::SortedSet.command("bzmpop", -5, flag::WRITE | flag::BLOCKING | flag::MOVABLEKEYS, popping::many_or_wait::<pop::Side>)
        .counted_keys(2, "RW access delete")
        .syntax("timeout numkeys key... (MIN|MAX) [COUNT count]")
        .doc("7.0.0", "Takes members from the first sorted set that has some, once one has."),
    Group::SortedSet.command("zunion", -3, READS_SEVERAL, algebra::zunion).counted_keys(1, "RO access")
        .syntax("numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)] [WITHSCORES]")
        .doc("6.2.0", "Shows the members that any of some sorted sets has."),
    Group::SortedSet.command("zinter", -3, READS_SEVERAL, algebra::zinter).counted_keys(1, "RO access")
        .syntax("numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)] [WITHSCORES]")
        .doc("6.2.0", "Shows the members that all of some sorted sets have."),
    Group::SortedSet.command("zdiff", -3, READS_SEVERAL, algebra::zdiff).counted_keys(1, "RO access")
        .syntax("numkeys key... [WITHSCORES]").doc("6.2.0", "Shows the members of the first sorted set that no other has."),
    Group::SortedSet.command("zintercard", -3, READS_SEVERAL, algebra::zintercard).counted_keys(1, "RO access")
        .syntax("numkeys key... [LIMIT limit]").doc("7.0.0", "Counts the members that all of some sorted sets have."),
    Group::SortedSet.command("zunionstore", -4, GROWS | flag::MOVABLEKEYS, algebra::zunionstore)
        .key(1, "OW update").counted_keys(2, "RO access")
        .syntax("destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)]")
        .doc("2.0.0", "Keeps the members that any of some sorted sets has."),
    Group::SortedSet.command("zinterstore", -4, GROWS | flag::MOVABLEKEYS, algebra::zinterstore)
        .key(1, "OW update").counted_keys(2, "RO access")
        .syntax("destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX|COUNT)]")
        .doc("2.0.0", "Keeps the members that all of some sorted sets have."),
    Group::SortedSet.command("zdiffstore", -4, GROWS | flag::MOVABLEKEYS, algebra::zdiffstore)
        .key(1, "OW update").counted_keys(2, "RO access")
        .syntax("destination numkeys key...").doc("6.2.0", "Keeps the members of the first sorted set that no other has."),
];

const GROWS: u32 = flag::WRITE | flag::DENYOOM;
const READS: u32 = flag::READONLY | flag::FAST;
const READS_SEVERAL: u32 = flag::READONLY | flag::MOVABLEKEYS;
const WAITS: u32 = flag::WRITE | flag::NOSCRIPT | flag::BLOCKING;

fn check(packed: &[u8]) -> bool {
    let mut before = None;
    collection::check::<Scored>(packed, |element| ranking::is_in_order(&mut before, element))
}

/// Redis' `zset-max-listpack-entries` and `-value`.
fn encoding(content: &Content<'_>) -> &'static str {
    let Ok(zset) = View::<Ranking>::of(content) else { return "skiplist" };
    let mut is_short = zset.count() <= 128;
    if is_short {
        zset.each(&mut |element| is_short &= Entry::read(second(element)).text_bytes() <= 64);
    }
    if is_short { "listpack" } else { "skiplist" }
}

/// Reads a sorted set, with the answer at hand.
pub(super) fn see<R>(
    work: &mut Work<'_>,
    key: &[u8],
    see: impl FnOnce(Option<View<'_, Ranking>>, &mut Answer<'_>) -> R,
) -> Result<R, Fault> {
    let Work { keys, answer, .. } = work;
    collection::read(*keys, key, |zset| see(zset, answer))
}

/// Writes a sorted set back that has become smaller, and tells of it.
fn save(work: &mut Work<'_>, key: &[u8], edit: Edit<Ranking>, event: &'static str) -> Result<(), Fault> {
    let is_gone = edit.save(work.keys, key)?;
    work.event(b'z', event, key);
    if is_gone {
        work.event(b'g', "del", key);
    }
    Ok(())
}

/// Answers with members, and with their scores if these are wanted: in pairs of their own in RESP3.
fn answer_elements(answer: &mut Answer<'_>, elements: &[&[u8]], has_scores: bool) {
    answer_head(answer, elements.len(), has_scores);
    elements.iter().for_each(|element| answer_element(answer, element, has_scores));
}

/// The beginning of such an answer: so many elements follow.
fn answer_head(answer: &mut Answer<'_>, count: usize, has_scores: bool) {
    let is_nested = has_scores && answer.protocol() == Protocol::Resp3;
    answer.array(if has_scores && !is_nested { 2 * count } else { count });
}

/// One of them.
#[inline]
fn answer_element(answer: &mut Answer<'_>, element: &[u8], has_scores: bool) {
    if has_scores && answer.protocol() == Protocol::Resp3 {
        answer.array(2);
    }
    Entry::read(second(element)).answer(answer);
    if has_scores {
        answer.double(Entry::read(element).score());
    }
}

/// The options of `ZADD`.
#[derive(Clone, Copy, Default)]
struct Adding {
    only_new: bool,
    only_known: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    is_sum: bool,
}

impl Adding {
    /// Reads options, and gives the number of the first word that is none.
    fn parse(mut self, words: &[&[u8]]) -> (Self, usize) {
        for (index, word) in words.iter().enumerate().skip(2) {
            let is = |name: &[u8]| word.eq_ignore_ascii_case(name);
            let option = match () {
                () if is(b"nx") => &mut self.only_new,
                () if is(b"xx") => &mut self.only_known,
                () if is(b"gt") => &mut self.only_greater,
                () if is(b"lt") => &mut self.only_less,
                () if is(b"ch") => &mut self.counts_changed,
                () if is(b"incr") => &mut self.is_sum,
                () => return (self, index),
            };
            *option = true;
        }
        (self, words.len())
    }

    fn check(&self, pairs: &[&[u8]]) -> Result<(), Fault> {
        let Self { only_new, only_known, only_greater, only_less, .. } = *self;
        Err(match () {
            () if pairs.is_empty() || pairs.len() % 2 == 1 => Fault::SYNTAX,
            () if only_new && only_known => Fault::Line("ERR XX and NX options at the same time are not compatible"),
            () if (only_greater && (only_new || only_less)) || (only_less && only_new) => {
                Fault::Line("ERR GT, LT, and/or NX options at the same time are not compatible")
            }
            () if self.is_sum && pairs.len() > 2 => Fault::Line("ERR INCR option supports a single increment-element pair"),
            () => return Ok(()),
        })
    }

    /// The new score of a member; `None` if it stays as it is, or away.
    fn score(&self, old: Option<f64>, score: f64) -> Result<Option<f64>, Fault> {
        let Some(old) = old else { return Ok((!self.only_known).then_some(score)) };
        let score = if self.is_sum { old + score } else { score };
        if self.only_new {
            return Ok(None);
        }
        if score.is_nan() {
            return Err(Fault::Line("ERR resulting score is not a number (NaN)"));
        }
        let is_refused = (self.only_greater && score <= old) || (self.only_less && score >= old);
        Ok((!is_refused).then_some(score))
    }
}

pub(super) fn zadd(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    add(work, words, Adding::default())
}

fn zincrby(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    add(work, words, Adding { is_sum: true, ..Adding::default() })
}

fn add(work: &mut Work<'_>, words: &[&[u8]], adding: Adding) -> Result<Done, Fault> {
    let (adding, first) = adding.parse(words);
    let pairs = &words[first..];
    adding.check(pairs)?;
    let pairs = pairs.as_chunks().0;
    let parse = |[score, _]: &[&[u8]; 2]| parse_double(score).ok_or(Fault::NO_FLOAT);
    // A single pair needs no allocation.
    let scores: &[f64] =
        if let [pair] = pairs { &[parse(pair)?] } else { &pairs.iter().map(parse).collect::<Result<Vec<_>, _>>()? };
    let members = || pairs.iter().map(|[_, member]| *member).zip(scores.iter().copied());

    // Finds the first member that the command changes: `last` is its new score, the reply of INCR, and `known` is the member as it is.
    let (mut is_there, mut last, mut known) = (false, Ok(None), None);
    let is_any_changed = |zset: View<'_, Ranking>| {
        is_there = true;
        members().any(|(member, score)| {
            known = zset.member(member);
            let old = known.map(|known| known.score);
            last = adding.score(old, score);
            matches!(last, Ok(Some(new)) if old != Some(new))
        })
    };
    let edit = Edit::open(work.keys, words[1], is_any_changed)?;
    let mut last = last?;
    let (mut added, mut changed) = (0, 0);
    if edit.is_some() || (!is_there && !adding.only_known) {
        let mut edit = edit.unwrap_or_else(Edit::new);
        for (member, score) in members() {
            let known = if pairs.len() == 1 { known } else { edit.form.view().member(member) };
            let old = known.map(|known| known.score);
            last = adding.score(old, score)?;
            if let Some(new) = last.filter(|&new| old != Some(new)) {
                edit.form.write(new, member, known);
                *if old.is_none() { &mut added } else { &mut changed } += 1;
            }
        }
        edit.save(work.keys, words[1])?;
        work.event(b'z', if adding.is_sum { "zincr" } else { "zadd" }, words[1]);
    }
    match last {
        Some(score) if adding.is_sum => work.answer.double(score),
        None if adding.is_sum => work.answer.null(),
        _ => work.answer.integer(if adding.counts_changed { added + changed } else { added }),
    }
    Ok(Done::Answered)
}

fn zrem(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let members = &words[2..];
    let is_any_there = |zset: View<'_, Ranking>| members.iter().any(|member| zset.score(member).is_some());
    let mut removed = 0;
    if let Some(mut edit) = Edit::open(work.keys, words[1], is_any_there)? {
        members.iter().for_each(|member| removed += i64::from(edit.form.erase(member)));
        save(work, words[1], edit, "zrem")?;
    }
    work.answer.integer(removed);
    Ok(Done::Answered)
}

fn zcard(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |zset, answer| answer.integer(zset.map_or(0, |zset| zset.count() as i64)))?;
    Ok(Done::Answered)
}

fn answer_score(zset: Option<&View<'_, Ranking>>, member: &[u8], answer: &mut Answer<'_>) {
    match zset.and_then(|zset| zset.score(member)) {
        Some(score) => answer.double(score),
        None => answer.null(),
    }
}

fn zscore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |zset, answer| answer_score(zset.as_ref(), words[2], answer))?;
    Ok(Done::Answered)
}

fn zmscore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    see(work, words[1], |zset, answer| {
        answer.array(words.len() - 2);
        words[2..].iter().for_each(|member| answer_score(zset.as_ref(), member, answer));
    })?;
    Ok(Done::Answered)
}

fn zrank(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    answer_rank(work, words, false)
}

fn zrevrank(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    answer_rank(work, words, true)
}

fn answer_rank(work: &mut Work<'_>, words: &[&[u8]], is_reversed: bool) -> Result<Done, Fault> {
    let has_score = match words[3..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"withscore") => true,
        [_] => return Err(Fault::SYNTAX),
        _ => return Err(Fault::Arity),
    };
    see(work, words[1], |zset, answer| {
        let rank = zset.and_then(|zset| {
            let score = zset.score(words[2])?;
            let rank = zset.rank(&Bound { score: Some(score), edge: Edge::Before(words[2]) });
            Some((if is_reversed { zset.count() - 1 - rank } else { rank }, score))
        });
        match rank {
            Some((rank, score)) if has_score => {
                answer.array(2);
                answer.integer(rank as i64);
                answer.double(score);
            }
            Some((rank, _)) => answer.integer(rank as i64),
            None if has_score => answer.null_array(),
            None => answer.null(),
        }
    })?;
    Ok(Done::Answered)
}

fn zrandmember(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let Work { keys, answer, random, .. } = work;
    if words.len() == 2 {
        collection::read(*keys, words[1], |zset: Option<View<'_, Ranking>>| match zset.and_then(|zset| zset.pick(random)) {
            Some(element) => Entry::read(second(element)).answer(answer),
            None => answer.null(),
        })?;
        return Ok(Done::Answered);
    }
    let count = sample::count(words[2])?;
    let has_scores = match &words[3..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"withscores") => true,
        _ => return Err(Fault::SYNTAX),
    };
    if has_scores && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(Fault::Line("ERR value is out of range"));
    }
    collection::read(*keys, words[1], |zset: Option<View<'_, Ranking>>| -> Result<(), Fault> {
        let elements = zset.map_or(Ok(Vec::new()), |zset| sample::of(&zset, count, random))?;
        answer_elements(answer, &elements, has_scores);
        Ok(())
    })??;
    Ok(Done::Answered)
}

fn zscan(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let cursor = scan::cursor(words[2])?;
    see(work, words[1], |zset, answer| -> Result<(), Fault> {
        let Some(zset) = zset else {
            return {
                scan::answer_head(answer, 0, 0);
                Ok(())
            };
        };
        let (scan, is_bare) = Scan::parse_with(b"noscores", &words[3..])?;
        let mut found = Vec::new();
        let next = zset.scan(cursor, scan.count, &mut |element| {
            if scan.wants(second(element)) {
                found.push(element);
            }
        });
        scan::answer_head(answer, next, if is_bare { found.len() } else { 2 * found.len() });
        for element in found {
            Entry::read(second(element)).answer(answer);
            if is_bare {
                continue;
            }
            // A text in RESP3, too.
            let mut text = String::new();
            print_double(Entry::read(element).score(), &mut text);
            answer.bulk(text.as_bytes());
        }
        Ok(())
    })??;
    Ok(Done::Answered)
}
