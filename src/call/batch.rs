//! Commands that take effect together, and how one command is run.
//!
//! ```text
//!   MULTI  SET a 1  INCR a  EXEC       -->  | head | words | head | words |  -->  *2\r\n +OK\r\n :2\r\n
//! ```
//!
//! Lives here: the queue of a transaction, running what is in it. Not here: whose keys they are (`engine`, `images`), when it is run.

use std::borrow::Cow;

use super::bound::{self, Bound};
use super::databases::swapped;
use super::words::{first_argument, split_first, with_words};
use super::{Answer, Done, Event, Fault, Keys, Protocol, Random, Registry, Spec, Work};
use crate::command::Call;
use crate::resp::errors;
use crate::time::Timestamp;

pub(crate) mod reach;

/// The context in which commands run.
pub struct Runner<'r> {
    /// The commands that there are.
    pub registry: &'r Registry,
    /// The moment at which all of them take place.
    pub now: Timestamp,
    /// Numbers for `SPOP` and its like.
    pub random: &'r mut Random,
    /// The events that the commands emit, if there is a listener.
    pub events: Option<&'r mut Vec<Event>>,
}

/// Commands one behind the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Heads and words.
    pub bytes: Vec<u8>,
}

impl Batch {
    /// Adds a command with its words as they came.
    pub fn push(&mut self, call: Call, words: &[u8]) {
        let bits = [call.writes, call.is_resp3, call.is_line, call.is_tracked];
        let bits = bits.iter().rev().fold(0, |bits, bit| bits << 1 | u8::from(*bit));
        let [low, high] = call.number.to_le_bytes();
        self.bytes.extend_from_slice(&[low, high, bits, call.database]);
        self.bytes.extend_from_slice(&(words.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(words);
    }
}

impl Batch {
    /// Two databases were exchanged: what is queued is about the same numbers as before.
    pub fn swap_databases(&mut self, places: (u8, u8)) {
        let mut at = 0;
        while let Some([_, _, _, database, length @ ..]) = self.bytes.get_mut(at..at + HEAD_BYTES) {
            *database = swapped(*database, places);
            at += HEAD_BYTES + length.iter().rev().fold(0, |all, byte| all << 8 | usize::from(*byte));
        }
    }
}

/// The commands in the bytes of a batch. Ends where they are none.
pub fn calls(mut bytes: &[u8]) -> impl Iterator<Item = (Call, &[u8])> + Clone {
    std::iter::from_fn(move || {
        let (&[low, high, bits, database, a, b, c, d], rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let (words, rest) = rest.split_at_checked(u32::from_le_bytes([a, b, c, d]) as usize)?;
        bytes = rest;
        let call = Call {
            number: u16::from_le_bytes([low, high]),
            writes: bits & 1 != 0,
            is_resp3: bits & 2 != 0,
            is_line: bits & 4 != 0,
            is_tracked: bits & 8 != 0,
            database,
            ..Call::default()
        };
        Some((call, words))
    })
}

/// The names of the commands in the bytes of a batch.
pub(crate) fn names<'a>(registry: &'a Registry, bytes: &'a [u8]) -> impl Iterator<Item = &'a str> {
    calls(bytes).filter_map(|(call, _)| registry.spec(call.number)).map(|spec| spec.name)
}

/// Calls `found` with the database and name of every key of a command.
///
/// # Errors
/// See [`super::KeyWords::each`].
pub fn each_key<'a>(
    registry: &Registry,
    call: Call,
    words: &'a [u8],
    mut found: impl FnMut(u8, &'a [u8]),
) -> Result<(), Fault> {
    let Some(spec) = registry.spec(call.number) else { return Ok(()) };
    if spec.has_first_key_only()
        && let Some(key) = first_argument(words, call.is_line)
    {
        found(call.database, key);
        return Ok(());
    }
    with_words(words, call.is_line, |words| {
        let word = |at: usize| words.get(at).copied().unwrap_or(b"");
        spec.each_key(words.len(), word, |at| found(call.database, word(at)))
    })
}

/// Whether a command of this [`Spec::arity`] takes so many words.
#[inline]
pub(crate) fn fits_arity(arity: i8, count: usize) -> bool {
    let least = usize::from(arity.unsigned_abs());
    count == least || (arity < 0 && count > least)
}

/// This node's number of a call that has come from another node. The name in its words counts: the number may be one of another table.
pub(crate) fn number_by_name(registry: &Registry, call: Call, words: &[u8]) -> Option<u16> {
    let (command, rest) = split_first(words, call.is_line)?;
    let is_named = |spec: &Spec| match spec.name.as_bytes().split_at_checked(command.len()) {
        Some((name, [])) => name.eq_ignore_ascii_case(command),
        Some((name, [b'|', subcommand @ ..])) if name.eq_ignore_ascii_case(command) => {
            split_first(rest, call.is_line).is_some_and(|(word, _)| word.eq_ignore_ascii_case(subcommand))
        }
        _ => false,
    };
    let is_it =
        |number: &u16| registry.spec(*number).is_some_and(is_named) && (rest.is_empty() || !registry.is_container(*number));
    std::iter::once(call.number).chain(0..registry.specs().len() as u16).find(is_it)
}

/// The bytes of a batch that has come from another node, with this node's numbers.
///
/// # Errors
/// [`NOT_SHARED`]: one of its commands is unknown here.
pub(crate) fn by_name<'a>(registry: &Registry, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, &'static str> {
    renumbered(bytes, |call, words| number_by_name(registry, call, words)).ok_or(NOT_SHARED)
}

/// The bytes of a batch with the numbers that `number_of` gives, copied only if one differs. `None` if it gives none for a command.
pub(crate) fn renumbered(bytes: &[u8], number_of: impl Fn(Call, &[u8]) -> Option<u16>) -> Option<Cow<'_, [u8]>> {
    let (mut renumbered, mut at) = (Cow::Borrowed(bytes), 0);
    for (call, words) in calls(bytes) {
        let number = number_of(call, words)?;
        if number != call.number {
            renumbered.to_mut()[at..at + 2].copy_from_slice(&number.to_le_bytes());
        }
        at += HEAD_BYTES + words.len();
    }
    Some(renumbered)
}

impl Runner<'_> {
    /// Runs one command; its answer is written behind what is in `answer`.
    ///
    /// # Errors
    /// Why it failed; nothing was written then.
    #[inline(always)]
    pub fn run(&mut self, call: Call, words: &[u8], keys: &mut dyn Keys, answer: &mut Vec<u8>) -> Result<Done, Fault> {
        let Some(spec) = self.registry.spec(call.number) else { return Err(Fault::Line("ERR unknown command")) };
        let protocol = if call.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        let start = answer.len();
        let told = self.events.as_ref().map_or(0, |events| events.len());
        let done = with_words(words, call.is_line, |words| {
            // Commands index their words, and those from another node have passed no parser of this one.
            if !fits_arity(spec.arity, words.len()) {
                return Err(Fault::Arity);
            }
            let bytes_max = keys.answer_bytes_max();
            // Pops and scripts are never cut, so a transaction of them must end somewhere.
            if start > bytes_max {
                return Err(bound::TOO_LONG);
            }
            let answer = Answer::within(answer, protocol, Bound::shared(spec, start, bytes_max));
            let Self { registry, now, random, events } = self;
            let mut work = Work { keys, answer, now: *now, random, events: events.as_deref_mut(), registry };
            // The nodes' own questions about a key travel as writes.
            if !call.writes {
                work.count_reads(spec, words);
            }
            let done = work.run(spec, words);
            if work.answer.close() || done.is_err() { done } else { bound::replace_cut(spec, start, &mut work.answer) }
        });
        if !matches!(done, Ok(Done::Answered)) {
            answer.truncate(start);
            self.events.iter_mut().for_each(|events| events.truncate(told));
        }
        done
    }

    /// Writes why a command failed.
    pub fn refuse(&self, call: Call, fault: &Fault, answer: &mut Vec<u8>) {
        let name = self.registry.spec(call.number).map_or("", |spec| spec.name);
        let mut answer = Answer::new(answer, Protocol::Resp2);
        match fault {
            Fault::Line(line) => answer.error(line),
            Fault::Text(text) => answer.error(text),
            Fault::WrongType => answer.error("WRONGTYPE Operation against a key holding the wrong kind of value"),
            Fault::Arity => answer.error(&format!("ERR wrong number of arguments for '{name}' command")),
            Fault::TooLarge => answer.error(errors::TOO_LARGE),
            Fault::Full | Fault::Busy => answer.error(super::OUT_OF_MEMORY),
        }
    }

    /// Runs one command of several: a failure is an answer like others, and who would wait gets nothing. Where memory is short, room is
    /// made at once.
    pub fn run_among(&mut self, call: Call, words: &[u8], keys: &mut dyn Keys, answer: &mut Vec<u8>) {
        let mut tries = 0;
        let done = loop {
            match self.run(call, words, keys, answer) {
                Err(Fault::Busy) if tries < TRIES_MAX && keys.relieve() => tries += 1,
                done => break done,
            }
        };
        self.end_among(call, done, answer);
    }

    /// Writes the answer of such a command, unless it has answered itself.
    pub(crate) fn end_among(&self, call: Call, done: Result<Done, Fault>, answer: &mut Vec<u8>) {
        match done {
            Ok(Done::Answered) => {}
            Ok(Done::Wait { null_array, .. }) => {
                // A command that moves an element answers like its non-blocking relatives.
                let moves = |spec: &Spec| ["blmove", "brpoplpush"].contains(&spec.name);
                put_timeout(call, null_array && !self.registry.spec(call.number).is_some_and(moves), answer);
            }
            Err(fault) => self.refuse(call, &fault, answer),
        }
    }
}

/// Writes the reply of a command whose wait has timed out.
pub(crate) fn put_timeout(call: Call, null_array: bool, output: &mut Vec<u8>) {
    let mut answer = Answer::new(output, if call.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
    if null_array { answer.null_array() } else { answer.null() }
}

/// The answer to a command that the node of its key lacks, or has with other arguments. Nothing was executed.
pub const NOT_SHARED: &str = errors::NOT_SHARED;
/// Bytes in front of the words of a command.
pub const HEAD_BYTES: usize = 8;
/// How often room is made for one command.
const TRIES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_gives_back_what_was_put_into_it() {
        let mut batch = Batch::default();
        let call = Call { number: 300, writes: true, is_tracked: true, database: 7, ..Call::default() };
        batch.push(call, b"$4\r\nINCR\r\n$1\r\na\r\n");
        batch.push(Call { is_resp3: true, ..Call::default() }, b"");
        let found: Vec<_> = calls(&batch.bytes).collect();
        assert_eq!(found, [(call, &b"$4\r\nINCR\r\n$1\r\na\r\n"[..]), (Call { is_resp3: true, ..Call::default() }, b"")]);
        let mut both = batch.clone();
        both.swap_databases((0, 7));
        assert_eq!(calls(&both.bytes).map(|(call, _)| call.database).collect::<Vec<_>>(), [0, 7]);
        // A truncated entry is not a command.
        assert_eq!(calls(&batch.bytes[..batch.bytes.len() - 1]).count(), 1);
        assert_eq!(calls(&batch.bytes[..10]).count(), 0);
    }
}
