//! `XNACK`: a consumer gives pending entries back to its group.
//!
//! ```text
//!   pending for a consumer --XNACK--> released: pending for nobody --any claim, whatever its idle time--> pending for a consumer
//! ```
//!
//! Lives here: its words and effect. Not here: the claims (`claiming`, `reading`), released entries in memory (`groups`).

use super::access::{Edit, View};
use super::changes::{Change, DELIVERIES_MAX, Release};
use super::claiming::with_group;
use super::id::Id;
use super::{check_ring, integer, is, shown};
use crate::call::{Done, Fault, Work, parse_integer};

/// `XNACK key group SILENT|FAIL|FATAL IDS count id .. [RETRYCOUNT count] [FORCE]`
pub(super) fn release(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, name) = (words[1], words[2]);
    let (terms, progress, has_any) = with_group(work.keys, words, |view, group| {
        let terms = Terms::parse(&words[3..])?;
        let has_any = terms.ids.iter().any(|id| terms.release_of(view, name, *id).is_some());
        Ok((terms, group.progress, has_any))
    })?;
    let mut count = 0;
    if has_any {
        check_ring(work.keys)?;
        let mut edit = Edit::open(work.keys, key)?;
        edit.apply(Change::Group(name, progress));
        for &id in &terms.ids {
            if let Some(release) = terms.release_of(edit.view(), name, id) {
                edit.apply(Change::Released(id, release));
                count += 1;
            }
        }
        edit.save(work.keys, key)?;
    }
    work.answer.integer(count);
    Ok(Done::Answered)
}

struct Terms {
    ids: Vec<Id>,
    counting: Counting,
    /// An entry need not be pending.
    is_forced: bool,
}

/// The effect of a release on an entry's count of deliveries.
#[derive(Clone, Copy)]
enum Counting {
    Undo,
    Keep,
    Set(u64),
}

impl Terms {
    fn parse(words: &[&[u8]]) -> Result<Self, Fault> {
        let mut counting = match words[0] {
            mode if is(mode, "silent") => Counting::Undo,
            mode if is(mode, "fail") => Counting::Keep,
            mode if is(mode, "fatal") => Counting::Set(DELIVERIES_MAX),
            _ => return Err(Fault::Line("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut ids, mut is_forced, mut rest) = (None, false, &words[1..]);
        loop {
            rest = match rest {
                [] => break,
                [name, count, rest @ ..] if is(name, "ids") => {
                    let count = parse_integer(count).filter(|count| (1..=i32::MAX.into()).contains(count));
                    let count = count.ok_or(Fault::Line("ERR numids must be a positive integer"))?;
                    let too_few = Fault::Line("ERR number of IDs doesn't match numids");
                    let (named, rest) = rest.split_at_checked(count as usize).ok_or(too_few)?;
                    ids = Some(named);
                    rest
                }
                [name, count, rest @ ..] if is(name, "retrycount") => {
                    let negative = Fault::Line("ERR Invalid RETRYCOUNT value, must be >= 0");
                    counting = Counting::Set(u64::try_from(integer(count)?).or(Err(negative))?);
                    rest
                }
                [name, rest @ ..] if is(name, "force") => {
                    is_forced = true;
                    rest
                }
                [name, ..] => return Err(Fault::Text(format!("ERR Unrecognized XNACK option '{}'", shown(name)))),
            };
        }
        let ids = ids.ok_or(Fault::Line("ERR syntax error, expected IDS keyword"))?;
        Ok(Self { ids: ids.iter().map(|word| Id::parse(word)).collect::<Result<_, _>>()?, counting, is_forced })
    }

    /// `None` where the terms leave the id alone.
    fn release_of(&self, view: View<'_>, name: &[u8], id: Id) -> Option<Release> {
        let group = view.group(name)?;
        let before = match group.pending.get(id) {
            Some(pending) => pending.delivery.count,
            None => view.find(id).filter(|_| self.is_forced).map(|_| 0)?,
        };
        let count = match self.counting {
            Counting::Undo => before.saturating_sub(1),
            Counting::Keep => before,
            Counting::Set(count) => count,
        };
        Some(Release { turn: group.released.last().map_or(0, |(turn, _)| turn.saturating_add(1)), count })
    }
}
