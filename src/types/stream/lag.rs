//! How many entries a group has read, and how many it has still to read.
//!
//! ```text
//!   added:   | trimmed | first .. read by the group | lag .. last |        unknown where XDEL has left a hole in the unread part
//! ```
//!
//! Lives here: this arithmetic, with the results of Redis 8. Not here: who asks (`reading`, `info`).

use super::access::View;
use super::changes::Progress;
use super::id::Id;
use super::packed::Head;

/// The inputs from which the counts of a group are computed.
pub(super) struct Counts {
    head: Head,
    first: Id,
    length: i64,
}

impl Counts {
    pub fn of(view: View<'_>) -> Self {
        Self { head: view.head(), first: view.first_id(), length: view.count() as i64 }
    }

    /// The progress of a group that reads its next entry.
    pub fn advance(&self, progress: Progress, id: Id) -> Progress {
        let read = match progress.read {
            // A group that stands in front of the first entry may have lost unread ones to a trim.
            Some(read) if progress.last >= self.first && !self.has_hole_from(progress.last) => Some(read.wrapping_add(1)),
            read if self.head.added == 0 => read,
            _ => self.added_up_to(id),
        };
        Progress { last: id, read: read.filter(|read| *read != -1) }
    }

    pub fn lag(&self, progress: Progress) -> Option<i64> {
        if self.length == 0 || progress.last.max(self.head.deleted) < self.first {
            return Some(self.length);
        }
        let counted = progress.read.filter(|_| self.head.added > 0 && !self.has_hole_from(progress.last));
        Some((self.head.added as i64).wrapping_sub(counted.or_else(|| self.added_up_to(progress.last))?))
    }

    fn has_hole_from(&self, id: Id) -> bool {
        self.length > 0 && self.head.deleted >= self.first.max(id)
    }

    /// How many entries were added up to an id, where that can be told without counting.
    pub fn added_up_to(&self, id: Id) -> Option<i64> {
        let added = self.head.added as i64;
        if added == 0 || id == self.head.last || (self.length == 0 && id < self.head.last) {
            return Some(added);
        }
        let is_known = id < self.head.last && id <= self.first && self.head.deleted < self.first;
        is_known.then(|| added.wrapping_sub(self.length).wrapping_add((id == self.first).into()))
    }
}
