//! The replication backlog: the latest deltas of this core's long collections, for an owner that returns with an older version.
//!
//! ```text
//!   deltas, oldest first:   | k: v7 -> v8 | j: v3 -> v9 | k: v8 -> v11 | k: v11 -> v12 |
//!   the owner has k at v8:                              | one CHANGE, v8 -> v12        |      instead of the whole collection
//! ```
//!
//! The backlog only saves time: where it lacks a delta, the collection is sent whole.
//!
//! Lives here: the deltas and their bounds. Not here: their transfer (`send`).
//! After the partial resynchronization of Redis.

use std::collections::VecDeque;

use crate::time::Monotonic;
use crate::version::Version;

/// The deltas of one core.
pub(in crate::cluster) struct Backlog {
    entries: VecDeque<Entry>,
    /// The changes of all entries, concatenated.
    changes: VecDeque<u8>,
    /// The position of the first entry.
    front: Position,
    bytes_max: usize,
}

/// The change of one collection by one command.
#[derive(Clone, Copy)]
pub(super) struct Delta<'a> {
    pub key_hash: u64,
    pub base: Version,
    pub version: Version,
    pub changes: &'a [u8],
}

struct Entry {
    key_hash: u64,
    base: Version,
    version: Version,
    changes_bytes: usize,
    added_at: Monotonic,
}

/// A place in the backlog: the entries and bytes that were ever added before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    index: usize,
    offset: usize,
}

/// The progress of one reader through the deltas of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The version that the deltas so far lead to.
    pub version: Version,
    position: Position,
}

impl Position {
    fn behind(self, entry: &Entry) -> Self {
        Self { index: self.index + 1, offset: self.offset + entry.changes_bytes }
    }
}

impl Cursor {
    pub fn at(version: Version) -> Self {
        Self { version, position: Position::default() }
    }
}

impl Backlog {
    pub(in crate::cluster) fn new(bytes_max: usize) -> Self {
        Self { entries: VecDeque::new(), changes: VecDeque::new(), front: Position::default(), bytes_max }
    }

    /// Adds a delta, unless it is the last one: a write goes to several nodes. Drops the oldest to make room.
    pub(super) fn add(&mut self, Delta { key_hash, base, version, changes }: Delta<'_>, at: Monotonic) {
        let is_known = self.entries.back().is_some_and(|last| (last.key_hash, last.version) == (key_hash, version));
        let Some(room_bytes) = self.bytes_max.checked_sub(size_of::<Entry>() + changes.len()).filter(|_| !is_known) else {
            return;
        };
        while self.entries.len() * size_of::<Entry>() + self.changes.len() > room_bytes {
            self.pop();
        }
        self.entries.push_back(Entry { key_hash, base, version, changes_bytes: changes.len(), added_at: at });
        self.changes.extend(changes);
    }

    fn pop(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.changes.drain(..entry.changes_bytes);
            self.front = self.front.behind(&entry);
        }
    }

    /// Drops the deltas that are too old to have been in flight at a failure. For a core whose writes have reached all owners.
    pub(in crate::cluster) fn trim(&mut self, at: Monotonic) {
        while self.entries.front().is_some_and(|entry| at >= entry.added_at + KEPT_MS) {
            self.pop();
        }
        if self.entries.is_empty() {
            (self.entries, self.changes) = (VecDeque::new(), VecDeque::new());
        }
    }

    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Appends the next deltas of a key to `output`: at least one, then up to `bytes_max`. False if the backlog lacks the next one.
    /// O(entries) over all calls with one cursor.
    pub(super) fn read(&self, key_hash: u64, cursor: &mut Cursor, bytes_max: usize, output: &mut Vec<u8>) -> bool {
        let (base, mut position) = (cursor.version, cursor.position.max(self.front));
        for entry in self.entries.range(position.index - self.front.index..) {
            if (entry.key_hash, entry.base) == (key_hash, cursor.version) {
                if cursor.version != base && output.len() + entry.changes_bytes > bytes_max {
                    break;
                }
                let start = position.offset - self.front.offset;
                output.extend(self.changes.range(start..start + entry.changes_bytes));
                *cursor = Cursor { version: entry.version, position: position.behind(entry) };
            }
            position = position.behind(entry);
        }
        cursor.version != base
    }
}

/// The time for which a calm ring keeps a delta, in milliseconds: longer than the longest failure timeout.
const KEPT_MS: u64 = 3000;

#[cfg(test)]
mod tests {
    use super::*;

    fn add(backlog: &mut Backlog, key_hash: u64, base: u64, version: u64, changes: &str) {
        let [base, version] = [base, version].map(Version::from_bits);
        backlog.add(Delta { key_hash, base, version, changes: changes.as_bytes() }, Monotonic::from_ms(version.bits()));
    }

    /// The pieces of at most four bytes that lead from a version on, each with the version that it ends at.
    fn pieces(backlog: &Backlog, key_hash: u64, base: u64) -> Vec<String> {
        let mut cursor = Cursor::at(Version::from_bits(base));
        let next = || {
            let mut piece = Vec::new();
            let is_read = backlog.read(key_hash, &mut cursor, 4, &mut piece);
            is_read.then(|| format!("{} {}", String::from_utf8(piece).unwrap(), cursor.version.bits()))
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn the_deltas_of_a_key_are_joined_up_to_the_first_gap() {
        let mut backlog = Backlog::new(1 << 20);
        for (key_hash, base, version, changes) in [
            (1, 7, 8, "ab"),
            (2, 8, 9, "x"),
            (1, 8, 11, "cd"),
            (1, 8, 11, "cd"),
            (1, 11, 12, "longer"),
            (1, 12, 13, ""),
            (1, 14, 15, "z"),
        ] {
            add(&mut backlog, key_hash, base, version, changes);
        }
        assert_eq!(pieces(&backlog, 1, 7), ["abcd 11", "longer 12", " 13"]);
        assert_eq!(pieces(&backlog, 2, 8), ["x 9"]);
        assert_eq!(pieces(&backlog, 1, 6), [""; 0]);
    }

    #[test]
    fn the_oldest_deltas_go_for_room_and_with_time() {
        let mut backlog = Backlog::new(3 * (size_of::<Entry>() + 4));
        (1..=5).for_each(|base| add(&mut backlog, 1, base, base + 1, &base.to_string().repeat(4)));
        add(&mut backlog, 2, 1, 7, &"too long".repeat(100));
        assert_eq!(pieces(&backlog, 1, 2), [""; 0]);
        assert_eq!(pieces(&backlog, 1, 3), ["3333 4", "4444 5", "5555 6"]);
        backlog.trim(Monotonic::from_ms(5 + KEPT_MS));
        assert_eq!([pieces(&backlog, 1, 4).len(), pieces(&backlog, 1, 5).len()], [0, 1]);
        backlog.trim(Monotonic::from_ms(6 + KEPT_MS));
        assert_eq!(backlog.changes.capacity(), 0);
    }
}
