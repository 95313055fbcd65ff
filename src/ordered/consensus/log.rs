//! Stores one group's Raft log in memory: a snapshot, and the entries around it.
//!
//! ```text
//!   | gone | entries that a follower still lacks | entries since the snapshot |
//!          ^ before                              ^ snapshot
//! ```
//!
//! Lives here: this log. Not here: its records on disk (`wal`), when a snapshot is taken (`compaction`).

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::BytesMut;
use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};

use super::codec::is_normal;
use super::jobs::Garbage;

#[derive(Default)]
pub(in crate::ordered) struct Store {
    pub hard: HardState,
    /// Empty if this node has no replica of the group.
    pub snapshot: Snapshot,
    /// The snapshot's index; 0 without a snapshot.
    snapshot_index: u64,
    entries: VecDeque<Entry>,
    /// The index and term of an entry whose term all later entries share. Raft asks for their terms at every message.
    latest: (u64, u64),
    /// The index and term of the entry before the first stored one.
    before: (u64, u64),
    entries_bytes: usize,
    /// The membership has not changed since this index. An older snapshot may not list its receiver as a member.
    pub changed_index: u64,
    /// Raft has asked for a snapshot that is newer than ours.
    wants_snapshot: Cell<bool>,
    /// The bytes of the entries that remained after the last snapshot.
    kept_bytes: usize,
    /// Short entries are packed into shared chunks. One allocation for each would fragment the heap for all of the thread's work.
    chunk: BytesMut,
}

impl Store {
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_index
    }

    pub fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    pub fn term_of(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.before.0 + 1) {
            Some(_) if index > self.last() => None,
            Some(_) if index >= self.latest.0 => Some(self.latest.1),
            Some(offset) => self.entries.get(offset as usize).map(|entry| entry.term),
            None => (index == self.before.0).then_some(self.before.1),
        }
    }

    /// Returns the entries after `index`, which must not be below `before`.
    pub fn behind(&self, index: u64) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.range(((index - self.before.0) as usize).min(self.entries.len())..)
    }

    /// Whether a membership change lies between `hard.commit` and this index.
    pub fn commits_change(&self, commit: u64) -> bool {
        self.behind(self.hard.commit).take_while(|entry| entry.index <= commit).any(|entry| !is_normal(entry))
    }

    /// Memory of the snapshot and the entries.
    pub fn bytes(&self) -> usize {
        self.snapshot.data.len() + self.entries_bytes
    }

    /// Replaces the log from the first of these entries on. Returns false, and changes nothing, if they do not continue the log.
    pub fn append(&mut self, entries: Vec<Entry>) -> bool {
        let Some(first) = entries.first().map(|entry| entry.index) else { return true };
        if first <= self.snapshot_index() || first > self.last() + 1 {
            return false;
        }
        let replaced = self.entries.drain((first - self.before.0 - 1) as usize..);
        self.entries_bytes -= replaced.map(|entry| bytes_of(&entry)).sum::<usize>();
        self.entries_bytes += entries.iter().map(bytes_of).sum::<usize>();
        for mut entry in entries {
            if entry.term != self.latest.1 || entry.index < self.latest.0 {
                self.latest = (entry.index, entry.term);
            }
            if (1..=CHUNK_BYTES / 8).contains(&entry.data.len()) {
                if self.chunk.capacity() < entry.data.len() {
                    self.chunk = BytesMut::with_capacity(CHUNK_BYTES);
                }
                self.chunk.extend_from_slice(&entry.data);
                entry.data = self.chunk.split().freeze();
            }
            self.entries.push_back(entry);
        }
        true
    }

    /// Replaces the whole log, and returns the former one.
    pub(super) fn install(&mut self, snapshot: Snapshot) -> Garbage {
        let before = (snapshot.get_metadata().index, snapshot.get_metadata().term);
        let hard = HardState { commit: before.0, ..self.hard.clone() };
        let new = Self { hard, snapshot, snapshot_index: before.0, before, changed_index: before.0, ..Self::default() };
        let Self { snapshot, entries, .. } = std::mem::replace(self, new);
        Garbage { snapshot: snapshot.data, entries, ..Garbage::default() }
    }

    /// Whether Raft waits for a newer snapshot.
    pub fn wants_snapshot(&self) -> bool {
        self.wants_snapshot.get()
    }

    /// The bytes by which the entries have grown since the last snapshot was stored.
    pub fn added_bytes(&self) -> usize {
        self.entries_bytes.saturating_sub(self.kept_bytes)
    }

    /// Stores a snapshot of this log, and returns the former one with the entries that the new one covers. Those after
    /// `needed_index` stay, as far as the log then fits in `spare_bytes`.
    pub(super) fn compact(&mut self, snapshot: Snapshot, needed_index: u64, spare_bytes: usize) -> Garbage {
        let (index, mut kept_bytes) = (snapshot.get_metadata().index, 0);
        let stays = |entry: &&Entry| {
            let stays = entry.index > index || (entry.index > needed_index && kept_bytes + bytes_of(entry) <= spare_bytes);
            kept_bytes += if stays { bytes_of(entry) } else { 0 };
            stays
        };
        let kept_count = self.entries.iter().rev().take_while(stays).count();
        let kept = self.entries.split_off(self.entries.len() - kept_count);
        let entries = std::mem::replace(&mut self.entries, kept);
        self.before = entries.back().map_or(self.before, |last| (last.index, last.term));
        (self.snapshot_index, self.entries_bytes, self.kept_bytes) = (index, kept_bytes, kept_bytes);
        self.wants_snapshot.set(false);
        Garbage { snapshot: std::mem::replace(&mut self.snapshot, snapshot).data, entries, ..Garbage::default() }
    }
}

impl raft::Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.snapshot.get_metadata().get_conf_state().clone()))
    }

    fn entries(&self, low: u64, high: u64, max: impl Into<Option<u64>>, _: GetEntriesContext) -> raft::Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(StorageError::Compacted.into());
        }
        let (bytes_max, mut bytes) = (max.into().unwrap_or(u64::MAX), 0);
        let fits = |entry: &&Entry| {
            bytes += entry.data.len() as u64;
            entry.index == low || bytes <= bytes_max
        };
        Ok(self.behind(low - 1).take((high - low) as usize).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let error = if index < self.before.0 { StorageError::Compacted } else { StorageError::Unavailable };
        self.term_of(index).ok_or(error.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        if self.snapshot_index() < request_index.max(self.changed_index) {
            self.wants_snapshot.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.snapshot.clone())
    }
}

pub(super) fn bytes_of(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}

const CHUNK_BYTES: usize = 16 << 10;
