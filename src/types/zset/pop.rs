//! Taking the members with the lowest or highest scores.
//!
//! ```text
//!   ZPOPMIN key 2 -->  | 1.5 a | 2 b | .. | 7 y | 9 z |  <-- ZPOPMAX key 2
//! ```
//!
//! Lives here: the commands. Not here: who waits where for a member (the runtime).

use crate::call::{Done, Fault, Protocol, Work};
use crate::types::collection::arguments::count;
use crate::types::collection::keyed::Keyed as _;
use crate::types::collection::run::second;
use crate::types::collection::{Edit, Entry};
use crate::types::popping::{self, End};

use super::ranking::{Ranked as _, RankedEdit as _, Ranking};
use super::save;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side {
    Lowest,
    Highest,
}

impl End for Side {
    type Collection = Ranking;
    const PARTS: usize = 2;

    fn parse(word: &[u8]) -> Result<Self, Fault> {
        match word {
            _ if word.eq_ignore_ascii_case(b"min") => Ok(Self::Lowest),
            _ if word.eq_ignore_ascii_case(b"max") => Ok(Self::Highest),
            _ => Err(Fault::SYNTAX),
        }
    }

    fn pop(self, work: &mut Work<'_>, key: &[u8], edit: Edit<Ranking>, count: Option<usize>) -> Result<(), Fault> {
        take(work, key, edit, count.unwrap_or(1), self, if count.is_some() { Shape::Nested } else { Shape::Bare })
    }
}

/// How members are answered with.
#[derive(Clone, Copy, PartialEq)]
enum Shape {
    /// One behind the other, in an array.
    Flat,
    /// Each with its score in an array, all in another one.
    Nested,
    /// Only one, as a part of an array whose head is written.
    Bare,
}

/// Takes members away and answers with them.
fn take(work: &mut Work<'_>, key: &[u8], mut edit: Edit<Ranking>, most: usize, side: Side, shape: Shape) -> Result<(), Fault> {
    let all = edit.form.count();
    let count = most.min(all);
    match shape {
        Shape::Flat => work.answer.array(2 * count),
        Shape::Nested => work.answer.array(count),
        Shape::Bare => {}
    }
    let mut rest = count;
    let answer = &mut work.answer;
    let mut show = |element: &[u8]| {
        if shape == Shape::Nested {
            answer.array(2);
        }
        Entry::read(second(element)).answer(answer);
        answer.double(Entry::read(element).score());
        rest -= 1;
        rest > 0
    };
    let view = edit.form.view();
    if side == Side::Lowest {
        view.each_from(0, &mut show)
    } else {
        view.each_back(view.count() - 1, &mut show)
    }
    edit.form.remove_range(if side == Side::Lowest { 0..count } else { all - count..all });
    save(work, key, edit, if side == Side::Lowest { "zpopmin" } else { "zpopmax" })
}

pub(super) fn zpopmin(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    pop(work, words, Side::Lowest)
}

pub(super) fn zpopmax(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    pop(work, words, Side::Highest)
}

fn pop(work: &mut Work<'_>, words: &[&[u8]], side: Side) -> Result<Done, Fault> {
    let most = match words {
        [_, _] => None,
        [_, _, most] => Some(count(most)?),
        _ => return Err(Fault::SYNTAX),
    };
    let is_nested = most.is_some() && work.answer.protocol() == Protocol::Resp3;
    match Edit::open(work.keys, words[1], |_| most != Some(0))? {
        Some(edit) => {
            let shape = if is_nested { Shape::Nested } else { Shape::Flat };
            take(work, words[1], edit, most.unwrap_or(1), side, shape)?;
        }
        None => work.answer.array(0),
    }
    Ok(Done::Answered)
}

pub(super) fn bzpopmin(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    popping::one_or_wait(work, words, Side::Lowest)
}

pub(super) fn bzpopmax(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    popping::one_or_wait(work, words, Side::Highest)
}
