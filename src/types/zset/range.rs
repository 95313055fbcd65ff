//! Ranges of a sorted set: by rank, by score, by text.
//!
//! ```text
//!   0 -1          ranks, negative ones from the end
//!   (1.5 +inf     scores; behind a bracket without its bound
//!   [a (b         texts of members that all have the same score; - and + are the ends
//!
//!   each of them  -->  ranks from .. to  -->  shown, counted, kept or removed
//! ```
//!
//! Lives here: the commands on ranges. Not here: where a bound lies (`ranking`).

use std::ops::Range;

use crate::call::{Answer, Done, Fault, Work, parse_integer};
use crate::types::collection::arguments::{bounds, range};
use crate::types::collection::keyed::Keyed as _;
use crate::types::collection::run::Run;
use crate::types::collection::{Edit, View};

use super::ranking::{Bound, Edge, Ranked as _, RankedEdit as _, Ranking};
use super::{answer_element, answer_head, save, see};

/// The kind of a range's bounds.
#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Text,
}

/// A range whose bounds are read.
enum Span<'a> {
    Ranks([i64; 2]),
    Between([Bound<'a>; 2]),
}

/// Reads a score as `strtod` does, for which nothing is 0.
pub(in crate::types) fn parse_score(word: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(word.trim_ascii_start()).ok()?;
    if word.is_empty() { Some(0.0) } else { text.parse().ok().filter(|score: &f64| !score.is_nan()) }
}

/// Reads a bound. `is_last`: that at the end, behind which elements are not wanted.
fn parse_bound(word: &[u8], by: By, is_last: bool) -> Result<Bound<'_>, Fault> {
    let (is_open, rest) = match word {
        [b'(', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    if by == By::Score {
        let score = parse_score(rest).ok_or(Fault::Line("ERR min or max is not a float"))?;
        return Ok(Bound { score: Some(score), edge: if is_open == is_last { Edge::Start } else { Edge::End } });
    }
    let edge = match word {
        b"-" => Edge::Start,
        b"+" => Edge::End,
        [b'(' | b'[', text @ ..] if is_open == is_last => Edge::Before(text),
        [b'(' | b'[', text @ ..] => Edge::Behind(text),
        _ => return Err(Fault::Line("ERR min or max not valid string range item")),
    };
    Ok(Bound { score: None, edge })
}

impl<'a> Span<'a> {
    /// Reads the lower and the upper bound.
    fn parse(by: By, least: &'a [u8], most: &'a [u8]) -> Result<Self, Fault> {
        Ok(match by {
            By::Rank => Self::Ranks(bounds(least, most)?),
            _ => Self::Between([parse_bound(least, by, false)?, parse_bound(most, by, true)?]),
        })
    }

    /// The ranks that are meant.
    fn ranks(&self, zset: &View<'_, Ranking>) -> Range<usize> {
        match self {
            Self::Ranks(bounds) => range(*bounds, zset.count()),
            Self::Between([least, most]) => {
                let start = zset.rank(least);
                start..zset.rank(most).max(start)
            }
        }
    }
}

/// The arguments of a range command.
struct Query<'a> {
    key: &'a [u8],
    span: Span<'a>,
    is_reversed: bool,
    has_scores: bool,
    /// How many are left out, and how many follow.
    limit: (i64, i64),
}

impl<'a> Query<'a> {
    /// Reads `key min max [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`. What the name of the command says already may not be said
    /// again.
    fn parse(words: &[&'a [u8]], by: Option<By>, order: Option<bool>, is_kept: bool) -> Result<Self, Fault> {
        let (mut wanted, mut is_reversed, mut has_scores, mut limit) = (by, order, false, (0, -1));
        let mut rest = &words[3..];
        while let [option, behind @ ..] = rest {
            rest = behind;
            match option.to_ascii_lowercase().as_slice() {
                b"withscores" if !is_kept => has_scores = true,
                b"rev" if order.is_none() => is_reversed = Some(true),
                b"bylex" if by.is_none() && wanted.is_none() => wanted = Some(By::Text),
                b"byscore" if by.is_none() && wanted.is_none() => wanted = Some(By::Score),
                b"limit" if behind.len() >= 2 => {
                    let number = |word| parse_integer(word).ok_or(Fault::NO_INTEGER);
                    limit = (number(behind[0])?, number(behind[1])?);
                    rest = &behind[2..];
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        let by = wanted.unwrap_or(By::Rank);
        if limit.1 != -1 && by == By::Rank {
            return Err(Fault::Line("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"));
        }
        if has_scores && by == By::Text {
            return Err(Fault::Line("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        // With ranks, Redis takes no notice of the offset.
        let limit = if by == By::Rank { (0, -1) } else { limit };
        let is_reversed = is_reversed.unwrap_or(false);
        let is_swapped = is_reversed && by != By::Rank;
        let [least, most] = if is_swapped { [words[2], words[1]] } else { [words[1], words[2]] };
        Ok(Self { key: words[0], span: Span::parse(by, least, most)?, is_reversed, has_scores, limit })
    }

    /// The rank of the first element that is shown, and how many are.
    fn place(&self, zset: &View<'_, Ranking>) -> (usize, usize) {
        let mut ranks = self.span.ranks(zset);
        if let (Span::Ranks(_), true) = (&self.span, self.is_reversed) {
            ranks = zset.count() - ranks.end..zset.count() - ranks.start;
        }
        let (Ok(offset), count) = (usize::try_from(self.limit.0), usize::try_from(self.limit.1)) else { return (0, 0) };
        match count.unwrap_or(usize::MAX).min(ranks.len().saturating_sub(offset)) {
            0 => (0, 0),
            count if self.is_reversed => (ranks.end - 1 - offset, count),
            count => (ranks.start + offset, count),
        }
    }

    /// Shows so many elements from a rank on, in their order.
    fn each<'v>(&self, zset: &View<'v, Ranking>, (first, mut count): (usize, usize), mut visit: impl FnMut(&'v [u8])) {
        if count == 0 {
            return;
        }
        let mut take = |element| {
            visit(element);
            count -= 1;
            count > 0
        };
        if self.is_reversed { zset.each_back(first, &mut take) } else { zset.each_from(first, &mut take) }
    }
}

fn show(work: &mut Work<'_>, words: &[&[u8]], by: Option<By>, order: Option<bool>) -> Result<Done, Fault> {
    let query = Query::parse(&words[1..], by, order, false)?;
    let mut rest = None;
    see(work, query.key, |zset, answer| {
        let Some(zset) = zset else { return answer_head(answer, 0, query.has_scores) };
        let place = query.place(&zset);
        answer_head(answer, place.1, query.has_scores);
        let show = move |answer: &mut Answer<'_>, element: &[u8]| answer_element(answer, element, query.has_scores);
        if let View::Large(ranking) = zset
            && let Some(snapshot) = ranking.order.snapshot(place.0, place.1, query.is_reversed)
        {
            rest = Some(snapshot.answer(answer.protocol(), show));
        } else {
            query.each(&zset, place, |element| show(answer, element));
        }
    })?;
    Ok(work.finish(rest))
}

pub(super) fn zrange(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, None, None)
}

pub(super) fn zrevrange(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, Some(By::Rank), Some(true))
}

pub(super) fn zrangebyscore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, Some(By::Score), Some(false))
}

pub(super) fn zrevrangebyscore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, Some(By::Score), Some(true))
}

pub(super) fn zrangebylex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, Some(By::Text), Some(false))
}

pub(super) fn zrevrangebylex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, Some(By::Text), Some(true))
}

pub(super) fn zrangestore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let query = Query::parse(&words[2..], None, None, true)?;
    let (elements, count) = see(work, query.key, |zset, _| {
        let mut found = Vec::new();
        if let Some(zset) = zset {
            query.each(&zset, query.place(&zset), |element| found.push(element));
        }
        if query.is_reversed {
            found.reverse();
        }
        (found.concat(), found.len())
    })?;
    keep(work, words[1], &elements, count, "zrangestore")
}

/// Keeps elements, which are in order, as all that a key has, and answers with their count.
pub(in crate::types) fn keep(
    work: &mut Work<'_>,
    key: &[u8],
    elements: &[u8],
    count: usize,
    event: &'static str,
) -> Result<Done, Fault> {
    let is_removed = Edit::<Ranking>::with(Run::new(elements), count).save(work.keys, key)?;
    if count > 0 {
        work.event(b'z', event, key);
    } else if is_removed {
        work.event(b'g', "del", key);
    }
    work.answer.integer(count as i64);
    Ok(Done::Answered)
}

fn count(work: &mut Work<'_>, words: &[&[u8]], by: By) -> Result<Done, Fault> {
    let span = Span::parse(by, words[2], words[3])?;
    see(work, words[1], |zset, answer| answer.integer(zset.map_or(0, |zset| span.ranks(&zset).len() as i64)))?;
    Ok(Done::Answered)
}

pub(super) fn zcount(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    count(work, words, By::Score)
}

pub(super) fn zlexcount(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    count(work, words, By::Text)
}

fn remove(work: &mut Work<'_>, words: &[&[u8]], by: By, event: &'static str) -> Result<Done, Fault> {
    let span = Span::parse(by, words[2], words[3])?;
    let mut ranks = 0..0;
    let is_any_there = |zset: View<'_, Ranking>| {
        ranks = span.ranks(&zset);
        !ranks.is_empty()
    };
    let edit = Edit::<Ranking>::open(work.keys, words[1], is_any_there)?;
    let removed = ranks.len() as i64;
    if let Some(mut edit) = edit {
        edit.form.remove_range(ranks);
        save(work, words[1], edit, event)?;
    }
    work.answer.integer(removed);
    Ok(Done::Answered)
}

pub(super) fn zremrangebyrank(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    remove(work, words, By::Rank, "zremrangebyrank")
}

pub(super) fn zremrangebyscore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    remove(work, words, By::Score, "zremrangebyscore")
}

pub(super) fn zremrangebylex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    remove(work, words, By::Text, "zremrangebylex")
}
