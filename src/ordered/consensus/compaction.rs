//! Replaces the front of a group's log by a snapshot.
//!
//! A small group is walked at once. The snapshot of a large one is built from its log on another thread, and only when half of
//! the log is outdated: a backlog that merely grows needs none.
//!
//! Lives here: when a snapshot is taken, and when it counts. Not here: its bytes (`state_machine`), the other thread's work
//! (`jobs`), the entries that stay (`log`).

use bytes::Bytes;
use raft::eraftpb::ConfState;

use super::codec::{is_normal, snapshot_of};
use super::group::{Group, LAG_ENTRIES_MAX};
use super::host::Host;
use super::jobs::Replay;
use crate::ordered::mistakes::Mistake;

/// A snapshot that does not count yet.
pub(super) enum Compaction {
    /// A leader's snapshot, which becomes valid once its index is applied.
    Tentative { index: u64, data: Bytes },
    /// Another thread builds it from `log_bytes` of the log.
    Replayed { index: u64, members: ConfState, log_bytes: usize, data: Option<Bytes> },
    /// That thread has failed, so the next snapshot is taken at once.
    Failed,
}

impl Group {
    /// Takes a snapshot if one is needed, at a moment when the state machine reflects exactly the entries up to some index.
    pub(super) fn compact(&mut self, host: &mut Host) {
        if !self.may_drop_entries() {
            return;
        }
        let is_built = |compaction: &mut Compaction| matches!(compaction, Compaction::Replayed { data: Some(_), .. });
        if let Some(Compaction::Replayed { index, members, data: Some(data), .. }) = self.compaction.take_if(is_built) {
            self.keep_snapshot(index, members, data, host);
        }
        let has_failed = matches!(self.compaction, Some(Compaction::Failed));
        if (self.compaction.is_some() && !has_failed)
            || self.is_damaged
            || self.raft.raft.raft_log.applied != self.applied
            || !self.needs_snapshot(host)
        {
            return;
        }
        if host.is_large(self.machine.engine.live_bytes() as usize) && !has_failed {
            return self.begin_replay(host);
        }
        if self.leading.as_ref().is_some_and(|leading| leading.has_unproposed(&self.machine, host)) {
            return;
        }
        let data = Bytes::from(self.machine.snapshot());
        self.compaction = None;
        match self.leading.as_ref().map(|leading| leading.proposed_index).filter(|index| *index > self.applied) {
            Some(index) if !host.has(Mistake::SnapshotAtOnce) => self.compaction = Some(Compaction::Tentative { index, data }),
            _ => self.keep_snapshot(self.applied, self.members.clone(), data, host),
        }
    }

    /// Makes a leader's snapshot count if `applied` has just reached its index.
    pub(super) fn confirm_snapshot(&mut self, host: &mut Host) {
        let applied = self.applied;
        let is_due =
            |compaction: &mut Compaction| matches!(compaction, Compaction::Tentative { index, .. } if *index == applied);
        if let Some(Compaction::Tentative { index, data }) = self.compaction.take_if(is_due)
            && self.may_drop_entries()
        {
            self.keep_snapshot(index, self.members.clone(), data, host);
        }
    }

    /// Takes the result of another thread. It is outdated if this replica has been replaced since.
    pub fn handle_replayed(&mut self, snapshot: Option<Bytes>) {
        match (&mut self.compaction, snapshot) {
            (Some(Compaction::Replayed { data, .. }), Some(snapshot)) => *data = Some(snapshot),
            (Some(Compaction::Replayed { .. }), None) => self.compaction = Some(Compaction::Failed),
            _ => {}
        }
    }

    /// Whether the log must not grow until its snapshot is built, because writes outrun the other thread.
    pub(super) fn is_overgrown(&self, host: &Host) -> bool {
        let Some(Compaction::Replayed { log_bytes, data: None, .. }) = self.compaction else { return false };
        let added_bytes = self.raft.store().bytes().saturating_sub(log_bytes);
        added_bytes > log_bytes / 2 && host.is_large(added_bytes)
    }

    /// A load and a save in pieces both read the log from its snapshot on.
    fn may_drop_entries(&self) -> bool {
        self.loading.is_none() && self.base.is_none()
    }

    fn needs_snapshot(&self, host: &Host) -> bool {
        let store = self.raft.store();
        if store.wants_snapshot() {
            return true;
        } else if store.added_bytes() <= host.options.log_bytes_min {
            return false;
        }
        let (live_bytes, snapshot_bytes) = (self.machine.engine.live_bytes() as usize, store.snapshot.data.len());
        let log_bytes = snapshot_bytes + store.added_bytes();
        let has_doubled = store.added_bytes() > snapshot_bytes && (!host.is_large(live_bytes) || log_bytes > 2 * live_bytes);
        // Pops make short entries, so the snapshot of a drained queue would stay for long.
        has_doubled || (host.is_large(log_bytes) && log_bytes > DRAINED_FACTOR * live_bytes)
    }

    fn begin_replay(&mut self, host: &mut Host) {
        if host.jobs.is_replaying {
            return;
        }
        let (store, index) = (self.raft.store(), self.applied);
        let entries = store.behind(store.snapshot_index()).take_while(|entry| entry.index <= index);
        let entries = entries.filter(|entry| is_normal(entry)).map(|entry| entry.data.clone());
        host.jobs.replay(Replay {
            group: self.number,
            engine: host.engine_options(self.number),
            secret: host.secret(self.number),
            memory_bytes: host.options.memory_bytes,
            log: std::iter::once(store.snapshot.data.clone()).chain(entries).collect(),
        });
        self.compaction =
            Some(Compaction::Replayed { index, members: self.members.clone(), log_bytes: store.bytes(), data: None });
    }

    fn keep_snapshot(&mut self, index: u64, members: ConfState, data: Bytes, host: &mut Host) {
        let Some(term) = self.raft.store().term_of(index) else { return };
        // A new leader's followers may lack a few entries too.
        let matched =
            self.raft.raft.prs().iter().map(|(_, progress)| progress.matched).min().filter(|_| self.leading.is_some());
        let needed_index = matched.unwrap_or(index.saturating_sub(LAG_ENTRIES_MAX));
        let (spare_bytes, log_bytes) = (data.len().max(host.options.log_bytes_min), self.raft.store().bytes());
        let garbage = self.raft.mut_store().compact(snapshot_of((index, term), members, data), needed_index, spare_bytes);
        if host.is_large(log_bytes) {
            host.jobs.discard(garbage);
        }
    }
}

/// A large log is compacted when it is this many times as long as the group's items. Their records are at most three times as long.
const DRAINED_FACTOR: usize = 4;
