//! Finds the keys that several sources of one import have.
//!
//! ```text
//!   | database 8 | length 2 | name | source 4 | is named by a command 1 |        sorted, so the sources of a key follow each other
//! ```
//!
//! The log of a cluster's master deletes the keys that have moved to another one, and an increment builds on the keys of its base.
//! Replayed as sources of their own, both would destroy the keys of an earlier source.
//!
//! Lives here: this check. Not here: reading the sources (`files`).

use super::arguments::DatabaseMap;
use super::counts::{Counts, key_name};
use super::sorter::Sorter;
use super::{Stop, rdb};

pub(super) struct Overlap {
    records: Sorter,
    map: DatabaseMap,
    /// The names of the sources so far. The last one is being read.
    sources: Vec<String>,
}

impl Overlap {
    pub fn new(map: &DatabaseMap) -> Result<Self, String> {
        Ok(Self { records: Sorter::new()?, map: map.clone(), sources: Vec::new() })
    }

    pub fn begin(&mut self, source: &str) {
        self.sources.push(source.into());
    }

    pub fn add_key(&mut self, key: &rdb::Key<'_>) -> Result<(), Stop> {
        self.add(key.database, key.name, false)
    }

    pub fn add_named(&mut self, database: u64, name: &[u8]) -> Result<(), Stop> {
        self.add(database, name, true)
    }

    fn add(&mut self, database: u64, name: &[u8], is_of_command: bool) -> Result<(), Stop> {
        let (database, length) = (self.map.target_of(database).to_be_bytes(), (name.len() as u32).to_be_bytes());
        let source = (self.sources.len() as u32 - 1).to_be_bytes();
        self.records.push(&[&database, &length, name, &source, &[is_of_command.into()]]).map_err(Stop::Refused)
    }

    /// Fails if a log names a key of an earlier source, and warns if a snapshot replaces one of another snapshot.
    pub fn check(self, counts: &mut Counts) -> Result<(), String> {
        let mut records = self.records.finish()?;
        let (mut first_key, mut first_source, mut is_first_stored) = (Vec::new(), 0, false);
        let mut has_warned = false;
        while let Some((key, &[a, b, c, d, is_of_command])) = records.peek().and_then(<[u8]>::split_last_chunk) {
            let source = u32::from_be_bytes([a, b, c, d]) as usize;
            if first_key != key {
                (first_key, first_source, is_first_stored) = (key.into(), source, is_of_command == 0);
            } else if source != first_source && (is_of_command == 1 || (is_first_stored && !has_warned)) {
                let database = key.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
                let (key, [earlier, later]) =
                    (key_name(database, &key[12..]), [first_source, source].map(|at| &self.sources[at]));
                if is_of_command == 1 {
                    return Err(format!(
                        "the commands of {later} would change {key}, which {earlier} has too; name the folder of a manifest in place of its files, or take a snapshot of each server"
                    ));
                }
                counts.warn(&format!(
                    "several sources have the same keys, and the last one counts (first: {key}, in {earlier} and {later})"
                ));
                has_warned = true;
            }
            records.advance()?;
        }
        Ok(())
    }
}
