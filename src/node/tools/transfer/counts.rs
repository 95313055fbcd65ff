//! The outcome of a transfer: every key that was read is stored, expired, or skipped with a reason.
//!
//! Lives here: the counters, the rule of `--skip`, and their text. Not here: the report of `--check` (`survey`).

use std::collections::{BTreeMap, BTreeSet};

use super::{Stop, quoted};
use crate::node::control::units::{counted, grouped};

#[derive(Default)]
pub(super) struct Counts {
    pub may_skip: bool,
    pub read: u64,
    pub stored: u64,
    pub expired: u64,
    pub replayed: u64,
    /// Keys that were stored with a deadline held back, and removed when they got their true one.
    pub ended: u64,
    skipped: BTreeMap<(Unit, String), Skipped>,
    warnings: BTreeSet<String>,
}

/// The things that can be skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    Key,
    Command,
    /// A record of a file that is no key, such as a library of functions.
    Record,
}

struct Skipped {
    count: u64,
    first: String,
}

impl Counts {
    pub fn new(may_skip: bool) -> Self {
        Self { may_skip, ..Self::default() }
    }

    /// Counts a thing that cannot be carried, or fails without `--skip`. `subject` names the thing, as [`key_name`] does.
    pub fn skip(&mut self, unit: Unit, subject: &str, reason: &str) -> Result<(), Stop> {
        if !self.may_skip {
            return Err(Stop::Refused(format!("{subject} cannot be carried: {reason}; add --skip to leave out such data")));
        }
        let mut row = (unit, reason.to_string());
        if self.skipped.len() >= LINES_MAX && !self.skipped.contains_key(&row) {
            row.1 = "other reasons".into();
        }
        self.skipped.entry(row).or_insert_with(|| Skipped { count: 0, first: subject.into() }).count += 1;
        Ok(())
    }

    /// Notes a loss that concerns no key and no command. Equal sentences count once.
    pub fn warn(&mut self, sentence: &str) {
        if self.warnings.len() < LINES_MAX && !self.warnings.contains(sentence) {
            self.warnings.insert(sentence.into());
        }
    }

    pub fn skipped(&self, unit: Unit) -> u64 {
        self.skipped.iter().filter(|(row, _)| row.0 == unit).map(|(_, skipped)| skipped.count).sum()
    }

    pub fn has_skipped(&self) -> bool {
        !self.skipped.is_empty()
    }

    /// The final report.
    pub fn text(&self) -> String {
        let [stored, expired, skipped] = [self.stored, self.expired, self.skipped(Unit::Key)].map(grouped);
        let mut text = format!("{} read: {stored} stored, {expired} expired, {skipped} skipped\n", counted(self.read, "key"));
        let commands_skipped = self.skipped(Unit::Command);
        if self.replayed + commands_skipped > 0 {
            let (read, replayed) = (counted(self.replayed + commands_skipped, "command"), grouped(self.replayed));
            text += &format!("{read} read: {replayed} replayed, {} skipped\n", grouped(commands_skipped));
        }
        if self.ended > 0 {
            text += &format!("{} removed as expired at the end\n", counted(self.ended, "key"));
        }
        text + &self.losses("skipped")
    }

    /// A line for each reason and each warning.
    pub fn losses(&self, label: &str) -> String {
        let skipped = self.skipped.iter().map(|((unit, reason), Skipped { count, first })| {
            let noun = match unit {
                Unit::Key => "key",
                Unit::Command => "command",
                Unit::Record => "record",
            };
            format!("{label}: {}: {reason} (first: {first})\n", counted(*count, noun))
        });
        skipped.chain(self.warnings.iter().map(|warning| format!("warning: {warning}\n"))).collect()
    }
}

/// A key in a message.
pub(super) fn key_name(database: u64, name: &[u8]) -> String {
    format!("key {} in database {database}", quoted(name))
}

/// Most reasons, and most warnings, that are kept.
const LINES_MAX: usize = 50;
