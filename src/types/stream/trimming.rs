//! How many of the oldest entries `MAXLEN` and `MINID` remove.
//!
//! ```text
//!   MAXLEN 1000      1,001 --> 1,000
//!   MAXLEN ~ 1000    1,099 stay;  1,100 --> 1,000        whole blocks of 100 entries, or of about 4 KiB
//! ```
//!
//! Blocks are as long as the nodes of Redis, but follow from the entries alone: every copy and form of a stream trims alike.
//!
//! Lives here: the options and the count. Not here: removing (`writing`).

use super::access::View;
use super::id::Id;
use super::{integer, is};
use crate::call::Fault;

/// The options of `XADD` and `XTRIM`. The default trims nothing.
#[derive(Default)]
pub(super) struct Trim {
    bound: Option<Bound>,
    is_approximate: bool,
    limit: Option<usize>,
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
                    self.bound = Some(match is(name, "maxlen") {
                        true => Bound::Length(unsigned(words[at], "ERR The MAXLEN argument must be >= 0.")?),
                        false => Bound::Id(Id::parse(words[at])?),
                    });
                    &words[at + 1..]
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
            Some(_) if !self.is_approximate => {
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
        if trim.bound.is_none() && trim.limit == Some(0) {
            return Err(Fault::Line("ERR syntax error, XTRIM must be called with a trimming strategy"));
        }
        trim.check().map(|()| trim)
    }

    /// How many entries go.
    pub fn count(&self, view: View<'_>) -> usize {
        let excess = match self.bound {
            None => 0,
            Some(Bound::Length(length)) => view.count().saturating_sub(length),
            Some(Bound::Id(id)) => view.rank(id),
        };
        if excess == 0 || !self.is_approximate {
            return excess;
        }
        let allowed = match self.limit.unwrap_or(LIMIT_USUAL) {
            0 => excess,
            limit => excess.min(limit),
        };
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
