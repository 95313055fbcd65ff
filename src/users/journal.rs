//! The last refusals, for `ACL LOG`.
//!
//! Lives here: the entries, and which refusals share one. Not here: their form in RESP (`node::users`).

use std::collections::VecDeque;

use super::selector::Denial;
use crate::call::users::{Reason, Refusal};

/// The refusals, the latest first.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    pub entries: VecDeque<Entry>,
    /// `acllog-max-len`, if it was set.
    pub entries_max: Option<usize>,
    entries_count: u64,
}

/// Refusals that are alike.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub refusal: Refusal,
    pub id: u64,
    pub count: u64,
    /// Of the first and the last one, in Unix milliseconds.
    pub created_ms: u64,
    pub updated_ms: u64,
    /// The last client, in the form of `CLIENT LIST`.
    pub client: String,
}

impl From<Denial> for Reason {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Command => Self::Command,
            Denial::Key(_) => Self::Key,
            Denial::Channel(_) => Self::Channel,
        }
    }
}

impl Journal {
    pub fn add(&mut self, mut refusal: Refusal, client: String, unix_ms: u64) {
        refusal.object = refusal.object[..refusal.object.len().min(OBJECT_BYTES_MAX)].into();
        let is_alike = |entry: &Entry| entry.refusal == refusal && unix_ms.abs_diff(entry.updated_ms) <= ALIKE_MS;
        let alike = self.entries.iter().take(ALIKE_ENTRIES_MAX).position(is_alike);
        let entry = match alike.and_then(|index| self.entries.remove(index)) {
            Some(entry) => Entry { count: entry.count + 1, updated_ms: unix_ms, client, ..entry },
            None => {
                self.entries_count += 1;
                Entry { refusal, id: self.entries_count - 1, count: 1, created_ms: unix_ms, updated_ms: unix_ms, client }
            }
        };
        self.entries.push_front(entry);
        self.entries.truncate(self.entries_max.unwrap_or(ENTRIES_MAX));
    }
}

const ENTRIES_MAX: usize = 128;
/// A refusal joins an entry among so many, if that is not older than so many milliseconds.
const ALIKE_ENTRIES_MAX: usize = 10;
const ALIKE_MS: u64 = 60_000;
pub(super) const OBJECT_BYTES_MAX: usize = crate::limits::SHORT_NAME_BYTES_MAX;
