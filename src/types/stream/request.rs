//! The words of `XREAD` and `XREADGROUP`.
//!
//! ```text
//!   XREADGROUP GROUP g c COUNT 10 BLOCK 500 CLAIM 30000 NOACK STREAMS a b > >
//! ```
//!
//! Lives here: reading them, and writing them anew for one who waits. Not here: their effect (`reading`), waiting (`node::redis::txn`).

use super::id::Id;
use super::{integer, is};
use crate::call::{Fault, parse_integer};

/// One such command.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    /// The names of group and consumer.
    pub group: Option<(&'a [u8], &'a [u8])>,
    pub count_max: usize,
    pub needs_ack: bool,
    /// `BLOCK`, in milliseconds; 0 is for ever.
    pub block_ms: Option<u64>,
    /// `CLAIM`: pending entries that have been idle for so many milliseconds come before the unread ones.
    pub claim_ms: Option<u64>,
    pub keys: &'a [&'a [u8]],
    /// One word for each key.
    pub starts: &'a [&'a [u8]],
}

/// Where reading begins.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Start {
    Behind(Id),
    /// `$`: behind the last id of this moment.
    End,
    /// `+`: at the last entry, as in Redis 7.4.
    Last,
    /// `>`: behind what the group has read.
    Unread,
}

impl<'a> Request<'a> {
    pub fn parse(words: &'a [&'a [u8]], now_ms: u64) -> Result<Self, Fault> {
        let has_group = is(words[0], "xreadgroup");
        let mut request = Self {
            group: None,
            count_max: usize::MAX,
            needs_ack: true,
            block_ms: None,
            claim_ms: None,
            keys: &[],
            starts: &[],
        };
        let mut rest = &words[1..];
        while request.keys.is_empty() {
            rest = match rest {
                [name, ms, rest @ ..] if is(name, "block") => {
                    request.block_ms = Some(block_ms(ms, now_ms)?);
                    rest
                }
                [name, _, ..] if is(name, "claim") && !has_group => return Err(only_with_group("CLAIM")),
                [name, ms, rest @ ..] if is(name, "claim") => {
                    request.claim_ms = Some(claim_ms(ms)?);
                    rest
                }
                [name, count, rest @ ..] if is(name, "count") => {
                    request.count_max = usize::try_from(integer(count)?).ok().filter(|count| *count > 0).unwrap_or(usize::MAX);
                    rest
                }
                [name, rest @ ..] if is(name, "streams") && !rest.is_empty() => {
                    if rest.len() % 2 == 1 {
                        let (name, symbol) = if has_group { ("xreadgroup", '>') } else { ("xread", '$') };
                        let remedy = format!("for each stream key an ID or '{symbol}' must be specified.");
                        return Err(Fault::Text(format!("ERR Unbalanced '{name}' list of streams: {remedy}")));
                    }
                    (request.keys, request.starts) = rest.split_at(rest.len() / 2);
                    &[]
                }
                [name, _, _, ..] if is(name, "group") && !has_group => return Err(only_with_group("GROUP")),
                [name, group, consumer, rest @ ..] if is(name, "group") => {
                    request.group = Some((group, consumer));
                    rest
                }
                [name, ..] if is(name, "noack") && !has_group => return Err(only_with_group("NOACK")),
                [name, rest @ ..] if is(name, "noack") => {
                    request.needs_ack = false;
                    rest
                }
                _ => return Err(Fault::SYNTAX),
            };
        }
        if has_group && request.group.is_none() {
            return Err(Fault::Line("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(request)
    }

    /// Where reading begins in the key with this index.
    pub fn start(&self, index: usize) -> Result<Start, Fault> {
        match (self.starts[index], self.group) {
            (b"$", None) => Ok(Start::End),
            (b"+", None) => Ok(Start::Last),
            (b">", Some(_)) => Ok(Start::Unread),
            (b"$", Some(_)) => Err(Fault::Line(
                "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                 specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
            )),
            (b">", None) => Err(Fault::Line(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            // Redis keeps `>` as the greatest id.
            (word, group) => {
                Id::parse(word).map(|id| if group.is_some() && id == Id::MAX { Start::Unread } else { Start::Behind(id) })
            }
        }
    }

    /// How long it waits, in milliseconds; `None` for ever.
    pub fn patience_ms(&self) -> Option<u64> {
        self.block_ms.filter(|ms| *ms > 0)
    }

    /// Shows words that `parse` reads as this request.
    pub fn with_words<T>(&self, with: impl FnOnce(&[&[u8]]) -> T) -> T {
        let (count, block_ms) = (self.count_max.to_string(), self.block_ms.map(|ms| ms.to_string()));
        let claim_ms = self.claim_ms.map(|ms| ms.to_string());
        let mut words: Vec<&[u8]> = match self.group {
            Some((group, consumer)) => vec![b"xreadgroup", b"group", group, consumer],
            None => vec![b"xread"],
        };
        words.extend((!self.needs_ack).then_some(&b"noack"[..]));
        if self.count_max < usize::MAX {
            words.extend([b"count", count.as_bytes()]);
        }
        words.extend(block_ms.iter().flat_map(|ms| [b"block", ms.as_bytes()]));
        words.extend(claim_ms.iter().flat_map(|ms| [b"claim", ms.as_bytes()]));
        with(&[&words[..], &[b"streams"], self.keys, self.starts].concat())
    }
}

fn block_ms(word: &[u8], now_ms: u64) -> Result<u64, Fault> {
    let ms = parse_integer(word).ok_or(Fault::Line("ERR timeout is not an integer or out of range"))?;
    match u64::try_from(ms) {
        Ok(ms) if ms.saturating_add(now_ms) > i64::MAX as u64 => Err(Fault::Line("ERR timeout is out of range")),
        ms => ms.map_err(|_| Fault::Line("ERR timeout is negative")),
    }
}

pub(super) fn claim_ms(word: &[u8]) -> Result<u64, Fault> {
    let ms = parse_integer(word).ok_or(Fault::Line("ERR min-idle-time is not an integer or out of range"))?;
    u64::try_from(ms).map_err(|_| Fault::Line("ERR min-idle-time must be a positive integer"))
}

fn only_with_group(option: &str) -> Fault {
    Fault::Text(format!("ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."))
}
