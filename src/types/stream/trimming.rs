//! How many of the oldest entries `MAXLEN` and `MINID` remove.
//!
//! ```text
//!   MAXLEN 1000      1,001 --> 1,000
//!   MAXLEN ~ 1000    1,099 stay;  1,100 --> 1,000        whole blocks of 100 entries, or of about 4 KiB
//! ```
//!
//! Blocks are as long as the nodes of Redis, but follow from the entries alone: every copy and form of a stream trims alike.
//!
//! With `DELREF` and `ACKED`, `~` trims exactly, up to its limit.
//!
//! Lives here: the options, and the entries that go. Not here: the commands (`writing`), the policies (`references`).

use super::access::{Edit, View};
use super::changes::Change;
use super::id::Id;
use super::references::{self, Policy};
use super::{integer, is};
use crate::call::Fault;

/// The options of `XADD` and `XTRIM`. The default trims nothing.
#[derive(Default)]
pub(super) struct Trim {
    bound: Option<Bound>,
    is_approximate: bool,
    /// `=` stands in front of the bound.
    is_marked_exact: bool,
    limit: Option<usize>,
    policy: Option<Policy>,
}

enum Bound {
    Length(usize),
    Id(Id),
}

impl Trim {
    /// Reads options for as long as there are some, and returns the other words.
    pub fn parse<'w, 'a>(&mut self, mut words: &'w [&'a [u8]]) -> Result<&'w [&'a [u8]], Fault> {
        loop {
            words = match words {
                [name, count, rest @ ..] if is(name, "limit") => {
                    self.limit = Some(unsigned(count, "ERR The LIMIT argument must be >= 0.")?);
                    rest
                }
                [name, _, ..] if is(name, "maxlen") || is(name, "minid") => {
                    if self.bound.is_some() {
                        return Err(Fault::Line(
                            "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                        ));
                    }
                    let at = if matches!(words, [_, b"~" | b"=", _, ..]) { 2 } else { 1 };
                    self.is_approximate = at == 2 && words[1] == b"~";
                    self.is_marked_exact = at == 2 && !self.is_approximate;
                    self.bound = Some(match is(name, "maxlen") {
                        true => Bound::Length(unsigned(words[at], "ERR The MAXLEN argument must be >= 0.")?),
                        false => Bound::Id(Id::parse(words[at])?),
                    });
                    &words[at + 1..]
                }
                [name, rest @ ..] if self.policy.is_none() => {
                    self.policy = Policy::parse(name);
                    if self.policy.is_none() {
                        return Ok(words);
                    }
                    rest
                }
                _ => return Ok(words),
            };
        }
    }

    /// Refuses options that do not go together.
    pub fn check(&self) -> Result<(), Fault> {
        match self.limit {
            Some(1..) if self.bound.is_none() => {
                Err(Fault::Line("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"))
            }
            // Redis rewrites `~` to `=` for its replicas and its append-only file, and leaves LIMIT where it is.
            Some(_) if !self.is_approximate && !self.is_marked_exact => {
                Err(Fault::Line("ERR syntax error, LIMIT cannot be used without the special ~ option"))
            }
            _ => Ok(()),
        }
    }

    /// Reads the options of `XTRIM`.
    pub fn parse_all(words: &[&[u8]]) -> Result<Self, Fault> {
        let mut trim = Self::default();
        if !trim.parse(words)?.is_empty() {
            return Err(Fault::SYNTAX);
        }
        if trim.bound.is_none() && trim.limit.unwrap_or(0) == 0 {
            return Err(Fault::Line("ERR syntax error, XTRIM must be called with a trimming strategy"));
        }
        trim.check().map(|()| trim)
    }

    /// Whether any entry goes.
    pub fn has_effect(&self, view: View<'_>) -> bool {
        match self.policy {
            Some(Policy::Acknowledged) => self.acknowledged(view).next().is_some(),
            _ => self.count(view) > 0,
        }
    }

    /// Removes entries, and returns how many.
    #[inline]
    pub fn apply(&self, edit: &mut Edit<'_>) -> usize {
        if self.policy == Some(Policy::Acknowledged) {
            return self.remove_acknowledged(edit);
        }
        let count = self.count(edit.view());
        let Some(last) = count.checked_sub(1).and_then(|index| edit.view().at(index)).map(|entry| entry.id) else { return 0 };
        if self.policy == Some(Policy::Delete) {
            references::settle(edit, |view, group| {
                let pending = group.pending.from(view.first_id()).map(|(id, _)| id).take_while(|id| *id <= last);
                pending.filter(|id| view.find(*id).is_some()).collect()
            });
        }
        edit.apply(Change::Cut(last));
        count
    }

    fn remove_acknowledged(&self, edit: &mut Edit<'_>) -> usize {
        let (view, head) = (edit.view(), edit.view().head());
        let ids: Vec<Id> = self.acknowledged(view).collect();
        let is_leading = |(index, id): &(usize, &Id)| view.at(*index).is_some_and(|entry| entry.id == **id);
        let (leading, scattered) = ids.split_at(ids.iter().enumerate().take_while(is_leading).count());
        leading.last().into_iter().for_each(|last| edit.apply(Change::Cut(*last)));
        if !scattered.is_empty() {
            scattered.iter().for_each(|id| edit.apply(Change::Erase(*id)));
            // A trim does not raise the greatest deleted id.
            edit.apply(Change::Head(head));
        }
        ids.len()
    }

    /// The entries that go with `ACKED`. It passes over pending ones, so `MAXLEN` may remove later entries in their place.
    fn acknowledged(&self, view: View<'_>) -> impl Iterator<Item = Id> {
        let read_by_all = view.groups().map(|(_, group)| group.progress.last).min().unwrap_or(Id::MAX);
        let end = if matches!(self.bound, Some(Bound::Id(_))) { self.excess(view) } else { view.count() };
        let ids = (0..end.min(view.rank_behind(read_by_all))).filter_map(move |index| Some(view.at(index)?.id));
        ids.filter(move |id| !references::is_referenced(view, *id)).take(self.allowed(view))
    }

    /// How many entries lie beyond the bound.
    fn excess(&self, view: View<'_>) -> usize {
        match self.bound {
            None => 0,
            Some(Bound::Length(length)) => view.count().saturating_sub(length),
            Some(Bound::Id(id)) => view.rank(id),
        }
    }

    /// How many of those the limit lets go.
    fn allowed(&self, view: View<'_>) -> usize {
        match self.limit.unwrap_or(if self.is_approximate { LIMIT_USUAL } else { 0 }) {
            0 => self.excess(view),
            limit => self.excess(view).min(limit),
        }
    }

    /// How many of the first entries go, where no group holds one back.
    pub fn count(&self, view: View<'_>) -> usize {
        let allowed = self.allowed(view);
        if allowed == 0 || !self.is_approximate || self.policy.unwrap_or_default() != Policy::Keep {
            return allowed;
        }
        let block = (BLOCK_BYTES * view.count() / view.entries_bytes()).clamp(1, BLOCK_ENTRIES);
        // Blocks are counted from the first entry that was ever added.
        let gone = (view.head().added as usize).wrapping_sub(view.count()) % block;
        if allowed == view.count() { allowed } else { allowed.saturating_sub((gone + allowed) % block) }
    }
}

fn unsigned(word: &[u8], refusal: &'static str) -> Result<usize, Fault> {
    usize::try_from(integer(word)?).map_err(|_| Fault::Line(refusal))
}

/// Redis's `stream-node-max-entries` and `stream-node-max-bytes`.
pub(super) const BLOCK_ENTRIES: usize = 100;
const BLOCK_BYTES: usize = 4096;
/// Most entries that `~` removes at once without `LIMIT`.
const LIMIT_USUAL: usize = 100 * BLOCK_ENTRIES;
