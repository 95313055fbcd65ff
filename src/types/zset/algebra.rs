//! Intersection, union and difference of sorted sets. Plain sets take part with the score 1.
//!
//! ```text
//!   ZUNION 2 a b WEIGHTS 2 3     score = 2 * that in a + 3 * that in b; AGGREGATE MIN or MAX take one of them
//!   .. AGGREGATE COUNT           score = 2 if it is in a + 3 if it is in b
//! ```
//!
//! Infinities that cancel each other are 0. Sums are made from the smallest set to the largest, as Redis does: the last digit depends on it.
//!
//! Lives here: the commands on several sorted sets. Not here: those on ranges of one (`range`).

use crate::call::{Done, Fault, Work, parse_double, parse_integer};
use crate::types::collection::entry::Digits;
use crate::types::collection::keyed::Keyed as _;
use crate::types::collection::run::second;
use crate::types::collection::{self, Entry, Packed, View};
use crate::types::set::{BATCH_MEMBERS, Set};

use super::range::keep;
use super::ranking::{Ranked as _, Ranking};
use super::scores::Scores;
use super::{answer_element, answer_head};

#[derive(Clone, Copy, PartialEq)]
enum Wanted {
    Any,
    Common,
    Rest,
}

#[derive(Clone, Copy, PartialEq)]
enum Aggregate {
    Sum,
    /// A sum in which every score is 1.
    Count,
    Least,
    Most,
}

impl Aggregate {
    /// A member's score in one set, as it enters the aggregate before its weight.
    fn input(self, score: f64) -> f64 {
        if self == Self::Count { 1.0 } else { score }
    }

    fn of(self, first: f64, second: f64) -> f64 {
        match self {
            Self::Sum | Self::Count if (first + second).is_nan() => 0.0,
            Self::Sum | Self::Count => first + second,
            Self::Least => {
                if second < first {
                    second
                } else {
                    first
                }
            }
            Self::Most => {
                if second > first {
                    second
                } else {
                    first
                }
            }
        }
    }
}

/// A set, and what its scores are multiplied with.
#[derive(Clone, Copy)]
struct Source<'a> {
    key: &'a [u8],
    weight: f64,
    count: usize,
}

struct Query<'a> {
    sources: Vec<Source<'a>>,
    aggregate: Aggregate,
    has_scores: bool,
    most: usize,
}

/// The form of a command, which decides the options that it accepts.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Shown,
    Kept,
    Counted,
}

/// Fills `batch` with the next members of a set of either type, and their weighted scores. Returns the next cursor; 0 is the first and the end.
fn read_batch(
    work: &mut Work<'_>,
    source: &Source<'_>,
    aggregate: Aggregate,
    cursor: u64,
    batch: &mut Scores,
) -> Result<u64, Fault> {
    batch.clear();
    let of_sorted = collection::read(work.keys, source.key, |zset: Option<View<'_, Ranking>>| {
        let Some(zset) = zset else { return 0 };
        zset.each_from(cursor as usize, &mut |element| {
            batch.push(second(element), weighted(source.weight, aggregate.input(Entry::read(element).score())));
            batch.count() < BATCH_MEMBERS
        });
        let rank = cursor as usize + BATCH_MEMBERS;
        if rank < zset.count() { rank as u64 } else { 0 }
    });
    if of_sorted != Err(Fault::WrongType) {
        return of_sorted;
    }
    collection::read(work.keys, source.key, |set: Option<View<'_, Set>>| {
        set.map_or(0, |set| set.scan(cursor, BATCH_MEMBERS, &mut |member| batch.push(member, source.weight)))
    })
}

/// Calls `see` with a function that tells the score of a member.
fn ask<R>(work: &mut Work<'_>, key: &[u8], see: impl FnOnce(&dyn Fn(&[u8]) -> Option<f64>) -> R) -> Result<R, Fault> {
    let mut see = Some(see);
    let found = collection::read(work.keys, key, |zset: Option<View<'_, Ranking>>| {
        let see = see.take()?;
        Some(see(&|member| zset.as_ref()?.score(member)))
    });
    match (found, see) {
        (Ok(Some(found)), _) => Ok(found),
        (_, Some(see)) => collection::read(work.keys, key, |set: Option<View<'_, Set>>| {
            see(&|member| set.as_ref()?.find(&Packed::of(member)).map(|_| 1.0))
        }),
        (Err(fault), None) => Err(fault),
        (Ok(None), None) => Err(Fault::WrongType),
    }
}

fn count(work: &mut Work<'_>, key: &[u8]) -> Result<usize, Fault> {
    match collection::read(work.keys, key, |zset: Option<View<'_, Ranking>>| zset.map_or(0, |zset| zset.count())) {
        Err(Fault::WrongType) => {
            collection::read(work.keys, key, |set: Option<View<'_, Set>>| set.map_or(0, |set| set.count()))
        }
        count => count,
    }
}

impl<'a> Query<'a> {
    /// Reads `numkeys key [key ..] [WEIGHTS ..] [AGGREGATE ..] [WITHSCORES]`, or `[LIMIT limit]`.
    fn parse(work: &mut Work<'_>, name: &str, words: &[&'a [u8]], wanted: Wanted, form: Form) -> Result<Self, Fault> {
        let count_of_keys = parse_integer(words[0]).ok_or(Fault::NO_INTEGER)?;
        let Some(keys) = usize::try_from(count_of_keys).ok().filter(|&keys| keys > 0) else {
            return Err(Fault::Text(format!("ERR at least 1 input key is needed for '{name}' command")));
        };
        if keys > words.len() - 1 {
            return Err(Fault::SYNTAX);
        }
        let mut sources = Vec::with_capacity(keys);
        for key in &words[1..=keys] {
            sources.push(Source { key, weight: 1.0, count: count(work, key)? });
        }
        let mut query = Self { sources, aggregate: Aggregate::Sum, has_scores: false, most: usize::MAX };
        let mut rest = &words[keys + 1..];
        while let [option, behind @ ..] = rest {
            let taken = match option.to_ascii_lowercase().as_slice() {
                b"weights" if wanted != Wanted::Rest && form != Form::Counted && behind.len() >= keys => {
                    for (source, weight) in query.sources.iter_mut().zip(behind) {
                        source.weight = parse_double(weight).ok_or(Fault::Line("ERR weight value is not a float"))?;
                    }
                    keys
                }
                b"aggregate" if wanted != Wanted::Rest && form != Form::Counted && !behind.is_empty() => {
                    query.aggregate = match behind[0].to_ascii_lowercase().as_slice() {
                        b"sum" => Aggregate::Sum,
                        b"count" => Aggregate::Count,
                        b"min" => Aggregate::Least,
                        b"max" => Aggregate::Most,
                        _ => return Err(Fault::SYNTAX),
                    };
                    1
                }
                b"withscores" if form == Form::Shown => {
                    query.has_scores = true;
                    0
                }
                b"limit" if form == Form::Counted && !behind.is_empty() => {
                    let limit = parse_integer(behind[0]).and_then(|limit| usize::try_from(limit).ok());
                    query.most = limit.ok_or(Fault::Line("ERR LIMIT can't be negative"))?;
                    1
                }
                _ => return Err(Fault::SYNTAX),
            };
            rest = &behind[taken..];
        }
        if wanted != Wanted::Rest {
            query.sources.sort_by_key(|source| source.count);
        }
        Ok(query)
    }

    /// Members and their scores, in order.
    fn run(&self, work: &mut Work<'_>, wanted: Wanted) -> Result<Scores, Fault> {
        if wanted == Wanted::Any {
            return self.union(work).map(Scores::sorted);
        }
        let mut found = Scores::default();
        self.sift(work, wanted, |batch| {
            batch.iter().for_each(|(member, score)| found.push(member, score));
            true
        })?;
        Ok(found.sorted())
    }

    /// Gives the members of the first set that all others have, or none, in batches, for as long as `take` wants more.
    fn sift(&self, work: &mut Work<'_>, wanted: Wanted, mut take: impl FnMut(&Scores) -> bool) -> Result<(), Fault> {
        let (mut batch, mut cursor) = (Scores::default(), 0);
        loop {
            cursor = read_batch(work, &self.sources[0], self.aggregate, cursor, &mut batch)?;
            for source in &self.sources[1..] {
                ask(work, source.key, |score_of| {
                    batch.retain(|member, score| match score_of(Entry::read(member).text(&mut Digits::default())) {
                        Some(other) if wanted == Wanted::Common => {
                            *score = self.aggregate.of(*score, source.weight * self.aggregate.input(other));
                            true
                        }
                        other => other.is_none() && wanted == Wanted::Rest,
                    });
                })?;
            }
            if !take(&batch) || cursor == 0 {
                return Ok(());
            }
        }
    }

    fn union(&self, work: &mut Work<'_>) -> Result<Scores, Fault> {
        let (mut found, mut batch, mut cursor) = (Scores::default(), Scores::default(), 0);
        for source in &self.sources {
            loop {
                cursor = read_batch(work, source, self.aggregate, cursor, &mut batch)?;
                batch.iter().for_each(|(member, score)| found.merge(member, score, |old, new| self.aggregate.of(old, new)));
                if cursor == 0 {
                    break;
                }
            }
        }
        Ok(found)
    }
}

fn weighted(weight: f64, score: f64) -> f64 {
    let product = weight * score;
    if product.is_nan() { 0.0 } else { product }
}

/// Writes an element of a sorted set behind others.
fn pack((member, score): (&[u8], f64), elements: &mut Vec<u8>) {
    Packed::score(score).parts().iter().for_each(|part| elements.extend_from_slice(part));
    elements.extend_from_slice(member);
}

fn show(work: &mut Work<'_>, words: &[&[u8]], name: &str, wanted: Wanted) -> Result<Done, Fault> {
    let query = Query::parse(work, name, &words[1..], wanted, Form::Shown)?;
    let (found, mut element) = (query.run(work, wanted)?, Vec::new());
    answer_head(&mut work.answer, found.count(), query.has_scores);
    for scored in found.iter() {
        element.clear();
        pack(scored, &mut element);
        answer_element(&mut work.answer, &element, query.has_scores);
    }
    Ok(Done::Answered)
}

fn store(work: &mut Work<'_>, words: &[&[u8]], name: &'static str, wanted: Wanted) -> Result<Done, Fault> {
    let query = Query::parse(work, name, &words[2..], wanted, Form::Kept)?;
    let (found, mut elements) = (query.run(work, wanted)?, Vec::new());
    found.iter().for_each(|scored| pack(scored, &mut elements));
    let count = found.count();
    // Before the structure is built, which takes as much again.
    drop(found);
    keep(work, words[1], &elements, count, name)
}

pub(super) fn zunion(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, "zunion", Wanted::Any)
}

pub(super) fn zinter(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, "zinter", Wanted::Common)
}

pub(super) fn zdiff(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, "zdiff", Wanted::Rest)
}

pub(super) fn zunionstore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store(work, words, "zunionstore", Wanted::Any)
}

pub(super) fn zinterstore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store(work, words, "zinterstore", Wanted::Common)
}

pub(super) fn zdiffstore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store(work, words, "zdiffstore", Wanted::Rest)
}

pub(super) fn zintercard(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let query = Query::parse(work, "zintercard", &words[1..], Wanted::Common, Form::Counted)?;
    let (most, mut count) = (if query.most == 0 { usize::MAX } else { query.most }, 0);
    query.sift(work, Wanted::Common, |batch| {
        count += batch.count();
        count < most
    })?;
    work.answer.integer(count.min(most) as i64);
    Ok(Done::Answered)
}
