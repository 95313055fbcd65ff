//! The last requests that took long, of one core.
//!
//! ```text
//!   turn took longer than --slow_ms             --> | its commands together             |   the last 128
//!   an answer from elsewhere came later than it --> | one command, where its key lies   |
//! ```
//!
//! From the clock of the turns: a turn is compared once, an answer from another core or node once, and nothing is read for it. What a
//! request waited for in a socket before its turn is not in it.
//!
//! Lives here: the list. Not here: who measures (`runtime`), how it is shown (`node::admin`).

use std::collections::VecDeque;

use crate::latency::Kind;
use crate::limits::SLOW_REQUESTS_PER_CORE as REQUESTS_MAX;

/// A request, or the commands of a turn, that took long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowRequest {
    /// When it was answered, in Unix milliseconds.
    pub unix_ms: u64,
    /// How long it took, in nanoseconds.
    pub took_ns: u64,
    /// The kind of request; for a loop iteration, its most frequent kind of command, or `None` if it had no commands of clients.
    pub kind: Option<Kind>,
    /// Commands that took so long together.
    pub commands: u32,
    /// The details of a request that waited for another core or node.
    pub waited: Option<Waited>,
}

/// The client that waited, and the key that it waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waited {
    /// Socket of the client.
    pub descriptor: i32,
    /// Upper half of the key's routing hash: enough for its partition and its owners.
    pub hash: u32,
}

/// A command of a Redis client that took long by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowCall {
    /// When, in Unix milliseconds.
    pub unix_ms: u64,
    /// How long it took, in nanoseconds.
    pub took_ns: u64,
    /// Its words, as many as are kept.
    pub words: Vec<Box<[u8]>>,
    /// Socket of the client.
    pub descriptor: i32,
}

impl SlowCall {
    /// The words that are kept of a transaction: the names of its commands.
    pub(crate) fn of_transaction<'a>(names: impl Iterator<Item = &'a str>) -> Vec<Box<[u8]>> {
        Self::kept(&std::iter::once("EXEC").chain(names).map(str::as_bytes).collect::<Vec<_>>())
    }

    /// The words of a command as Redis keeps them: 32 at most, of 128 bytes each, and how much there is beyond.
    pub fn kept(words: &[&[u8]]) -> Vec<Box<[u8]>> {
        let words = crate::users::redact(words);
        let shown = if words.len() > WORDS_MAX { WORDS_MAX - 1 } else { words.len() };
        let cut = |word: &&[u8]| match word.split_at_checked(WORD_BYTES_MAX) {
            Some((start, rest)) if !rest.is_empty() => {
                [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat().into()
            }
            _ => Box::from(*word),
        };
        let mut kept: Vec<Box<[u8]>> = words[..shown].iter().map(cut).collect();
        if shown < words.len() {
            kept.push(format!("... ({} more arguments)", words.len() - shown).into_bytes().into());
        }
        kept
    }
}

/// Words of a command, and bytes of a word, that are kept.
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;
/// Where less than this counts as slow, every command is measured by itself, in nanoseconds.
const EXACT_NS: u64 = 1_000_000;

/// The last ones of a core.
#[derive(Clone, Debug)]
pub struct SlowRequests {
    /// From how many nanoseconds on something is slow; the largest number for never.
    pub least_ns: u64,
    /// All that there were.
    pub count: u64,
    list: VecDeque<SlowRequest>,
    /// Commands of Redis clients that took long by themselves, and how many there were.
    pub calls: VecDeque<SlowCall>,
    pub calls_count: u64,
}

impl SlowRequests {
    /// An empty list; `least_ms` of 0 is never. Memory is had at the first one: 6 KiB.
    pub fn new(least_ms: u32) -> Self {
        let least_ns = if least_ms == 0 { u64::MAX } else { u64::from(least_ms) * 1_000_000 };
        Self { least_ns, count: 0, list: VecDeque::new(), calls: VecDeque::new(), calls_count: 0 }
    }

    /// Adds one, in place of the oldest if there are many.
    #[cold]
    pub fn note(&mut self, request: SlowRequest) {
        if self.list.capacity() == 0 {
            self.list.reserve_exact(REQUESTS_MAX);
        }
        if self.list.len() == REQUESTS_MAX {
            self.list.pop_front();
        }
        self.list.push_back(request);
        self.count += 1;
    }

    /// Whether every command is measured by itself.
    #[inline]
    pub fn is_exact(&self) -> bool {
        self.least_ns < EXACT_NS
    }

    /// Adds a command, in place of the oldest if there are many.
    #[cold]
    pub fn note_call(&mut self, call: SlowCall) {
        if self.calls.len() == REQUESTS_MAX {
            self.calls.pop_front();
        }
        self.calls.push_back(call);
        self.calls_count += 1;
    }

    /// The last ones, oldest first.
    pub fn list(&self) -> Vec<SlowRequest> {
        self.list.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_requests_are_kept_in_part() {
        let long = [b'x'; 130];
        let mut words: Vec<&[u8]> = vec![b"MSET"; 33];
        words[1] = &long;
        let kept = SlowCall::kept(&words);
        assert_eq!((kept.len(), &kept[31][..]), (32, &b"... (2 more arguments)"[..]));
        assert_eq!(&kept[1][126..], b"xx... (2 more bytes)");
        assert_eq!(SlowCall::kept(&words[..32]).len(), 32);
    }

    #[test]
    fn the_last_ones_are_kept() {
        let mut slow = SlowRequests::new(10);
        assert_eq!((slow.least_ns, SlowRequests::new(0).least_ns), (10_000_000, u64::MAX));
        for took_ns in 0..300 {
            slow.note(SlowRequest { unix_ms: 1, took_ns, kind: None, commands: 1, waited: None });
        }
        let list = slow.list();
        assert_eq!((slow.count, list.len(), list[0].took_ns), (300, REQUESTS_MAX, 300 - REQUESTS_MAX as u64));
    }
}
