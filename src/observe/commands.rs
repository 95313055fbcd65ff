//! How often a core has executed each command of Redis clients, and how long that took.
//!
//! ```text
//!   command:  | calls + 1 |  and it was the last one            one addition
//!   turn:     its length / its commands --> time of the last    one sample a turn: no command reads a clock
//! ```
//!
//! Where a client waits for each answer, a turn has one command, and the time is its own. In a pipeline it is the average of those around it.
//! A command on keys that another thread executes is timed until its reply.
//!
//! Lives here: the numbers. Not here: which command has which number (`runtime`), how they are shown (`node::redis`).

pub use crate::call::definition::Count;
use std::collections::BTreeMap;

use crate::latency::Histogram;

/// The commands of one core, by their numbers.
#[derive(Debug, Default)]
pub struct Commands {
    counts: Vec<Count>,
    times: Vec<Option<Box<Histogram>>>,
    last: Option<u32>,
    /// A command that this turn has passed to another thread. Its sample comes with its reply.
    passed_on: Option<u32>,
    errors: BTreeMap<String, u64>,
}

impl Commands {
    /// None so far, of so many.
    pub fn new(count: usize) -> Self {
        Self { counts: vec![Count::default(); count], times: (0..count).map(|_| None).collect(), ..Self::default() }
    }

    /// One was executed.
    #[inline]
    pub fn count(&mut self, number: usize, has_failed: bool) {
        if let Some(count) = self.counts.get_mut(number) {
            count.calls += 1;
            count.failed += u64::from(has_failed);
            self.last = Some(number as u32);
        }
    }

    /// One that was counted before has ended with an error.
    #[cold]
    pub(crate) fn fail(&mut self, number: usize) {
        if let Some(count) = self.counts.get_mut(number) {
            count.failed += 1;
        }
    }

    /// One was refused.
    #[cold]
    pub fn reject(&mut self, number: usize) {
        if let Some(count) = self.counts.get_mut(number) {
            count.rejected += 1;
        }
    }

    /// A client of this core is answered with this error. Its first word is the code; `ERR` stands in for a line without one.
    #[cold]
    pub(crate) fn count_error(&mut self, line: &[u8]) {
        let word = line.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        let is_part = |byte: &u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_');
        let is_code = (1..=CODE_BYTES_MAX).contains(&word.len()) && word[0].is_ascii_uppercase() && word.iter().all(is_part);
        let has_room = |code: &str| self.errors.len() < CODES_MAX || self.errors.contains_key(code);
        let code = std::str::from_utf8(word).ok().filter(|code| is_code && has_room(code)).unwrap_or("ERR");
        match self.errors.get_mut(code) {
            Some(count) => *count += 1,
            None => _ = self.errors.insert(code.into(), 1),
        }
    }

    /// Error replies by code.
    pub(crate) fn errors(&self) -> &BTreeMap<String, u64> {
        &self.errors
    }

    /// A turn has ended, in which each command took so long.
    #[inline]
    pub fn end_turn(&mut self, each_ns: u64) {
        let passed_on = self.passed_on.take();
        if let Some(last) = self.last.take().filter(|last| Some(*last) != passed_on) {
            self.add_sample(last, each_ns);
        }
    }

    /// Records that this turn says nothing of a command's time.
    pub(crate) fn pass_on(&mut self, number: u32) {
        self.passed_on = Some(number);
    }

    /// Records the time of one call.
    #[inline]
    pub(crate) fn add_sample(&mut self, number: u32, ns: u64) {
        if let Some(times) = self.times.get_mut(number as usize) {
            times.get_or_insert_default().add(ns, 1);
        }
    }

    /// The calls of all commands.
    pub(crate) fn calls_count(&self) -> u64 {
        self.counts.iter().map(|count| count.calls).sum()
    }

    /// Counts from here on.
    pub fn clear(&mut self) {
        *self = Self::new(self.counts.len());
    }

    /// Those that there were, with their numbers.
    pub fn list(&self) -> Vec<(usize, Count, Histogram)> {
        let there = self.counts.iter().enumerate().filter(|(_, count)| **count != Count::default());
        there.map(|(number, count)| (number, *count, self.times[number].as_deref().copied().unwrap_or_default())).collect()
    }
}

/// Codes of errors that a core tells apart: commands that a program adds may make up any.
const CODES_MAX: usize = 128;
/// Longest code of an error, in bytes.
const CODE_BYTES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_command_of_a_turn_is_its_sample() {
        let mut commands = Commands::new(3);
        (0..5).for_each(|index| commands.count(index % 2, index == 1));
        commands.count(3, false);
        commands.reject(2);
        commands.end_turn(20_000);
        commands.end_turn(99_000);
        let list = commands.list();
        let calls: Vec<_> =
            list.iter().map(|(number, count, _)| (*number, count.calls, count.failed, count.rejected)).collect();
        assert_eq!(calls, [(0, 3, 0, 0), (1, 2, 1, 0), (2, 0, 0, 1)]);
        assert_eq!((list[0].2.count(), list[0].2.sum_ns, list[1].2.count()), (1, 20_000, 0));
    }
}
