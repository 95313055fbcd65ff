//! How often a core has executed each command of Redis clients, and how long that took.
//!
//! ```text
//!   command:  | calls + 1 |  and it was the last one            one addition
//!   turn:     its length / its commands --> time of the last    one sample a turn: no command reads a clock
//! ```
//!
//! Where a client waits for each answer, a turn has one command, and the time is its own. In a pipeline it is the average of those around it.
//!
//! Lives here: the numbers. Not here: which command has which number (`runtime`), how they are shown (`node::redis`).

use crate::latency::Histogram;

/// What is known of one command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// It was executed.
    pub calls: u64,
    /// It has answered with an error.
    pub failed: u64,
    /// It was refused before: its arguments, or the moment, were wrong.
    pub rejected: u64,
}

/// The commands of one core, by their numbers.
#[derive(Debug, Default)]
pub struct Commands {
    counts: Vec<Count>,
    times: Vec<Option<Box<Histogram>>>,
    last: Option<u32>,
    /// Refusals of commands that have no number.
    unknown: u64,
}

impl Commands {
    /// None so far, of so many.
    pub fn new(count: usize) -> Self {
        Self { counts: vec![Count::default(); count], times: (0..count).map(|_| None).collect(), last: None, unknown: 0 }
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

    /// One was refused.
    #[cold]
    pub fn reject(&mut self, number: usize) {
        match self.counts.get_mut(number) {
            Some(count) => count.rejected += 1,
            None => self.unknown += 1,
        }
    }

    /// How many have failed or were refused.
    pub(crate) fn errors(&self) -> u64 {
        self.unknown + self.counts.iter().map(|count| count.failed + count.rejected).sum::<u64>()
    }

    /// A turn has ended, in which each command took so long.
    #[inline]
    pub fn end_turn(&mut self, each_ns: u64) {
        if let Some(last) = self.last.take() {
            self.times[last as usize].get_or_insert_default().add(each_ns, 1);
        }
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
