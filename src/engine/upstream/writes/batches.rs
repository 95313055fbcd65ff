//! Forms batches of unsaved writes, applies their outcomes, and handles the unsaved writes that other nodes replicate.
//!
//! Lives here: the effects on items and on the log when an entry begins or ends. Not here: the order of entries (`table`).

use std::sync::Arc;

use super::table::{COPIES_EIGHTHS, End};
use super::{Account, Batch, Decision, Mode, Outcome, Policy, Receipt, Unsaved, Update, Verdict};
use crate::call::{Deadline, Kind};
use crate::command::{Replica, Typing};
use crate::engine::Engine;
use crate::key::Key;
use crate::time::Timestamp;
use crate::version::Version;

/// Methods for the runtime and the simulator.
impl Engine {
    /// Captures the writes for these upstreams from now on. Call it before the engine has items.
    #[doc(hidden)]
    pub fn save_to(&mut self, policies: Vec<Policy>) {
        let saves = policies.iter().any(|policy| policy.mode.is_some());
        self.unsaved = saves.then(|| Box::new(Unsaved::new(policies, self.arena.clone(), self.options.cores)));
    }

    /// Takes the outcome of each change of a batch.
    #[doc(hidden)]
    pub fn handle_batch(&mut self, batch: &Batch, outcomes: &[Outcome], now: Timestamp) {
        self.advance(now);
        self.change_entries(|unsaved| unsaved.end_batch(batch, outcomes));
    }

    /// The statistics of each policy; none without an upstream that takes writes.
    #[doc(hidden)]
    pub fn accounts(&self) -> impl Iterator<Item = Account> {
        self.unsaved.iter().flat_map(|unsaved| unsaved.accounts())
    }

    /// Whether the upstream may lack the newest write of a stored key: a value that is loaded now may be old.
    #[inline]
    pub(crate) fn is_unsaved(&self, key: &[u8]) -> bool {
        self.unsaved.as_ref().is_some_and(|unsaved| unsaved.has(key))
    }

    /// The table of unsaved writes. `None` without an upstream that takes writes.
    #[inline]
    pub(crate) fn unsaved(&mut self) -> Option<&mut Unsaved> {
        self.unsaved.as_deref_mut()
    }

    /// Acts as if a call with a write of this stored key had ended while the node was stalled.
    #[cfg(feature = "planted_faults")]
    pub fn plant_late_call(&mut self, key: &[u8]) {
        self.unsaved().into_iter().for_each(|unsaved| unsaved.overlapped.push(key.into()));
    }

    /// Whether entries or replies wait for a deadline.
    pub(crate) fn is_saving(&self) -> bool {
        self.unsaved.as_ref().is_some_and(|unsaved| unsaved.is_busy())
    }

    /// Whether the item of an unsaved write was evicted or has expired, and `tend_unsaved` has not restored it yet.
    #[inline]
    pub(in crate::engine) fn has_lost_unsaved(&self) -> bool {
        self.unsaved.as_ref().is_some_and(|unsaved| !unsaved.lost.is_empty())
    }

    /// Memory of the entries, which is about their length in the log.
    pub(crate) fn unsaved_bytes(&self) -> usize {
        self.unsaved.as_ref().map_or(0, |unsaved| unsaved.bytes())
    }

    /// A counter that changes whenever a receipt gets its verdict.
    pub(crate) fn verdicts_count(&self) -> u64 {
        self.unsaved.as_ref().map_or(0, |unsaved| unsaved.receipts.verdicts_count)
    }

    /// Takes the verdict of a receipt. `None` while the reply must wait.
    pub(crate) fn take_verdict(&mut self, receipt: Receipt) -> Option<Verdict> {
        self.unsaved.as_mut()?.receipts.take_verdict(receipt)
    }

    /// The moment at which the value of a change expires.
    pub(crate) fn deadline_of(&self, change: &Update) -> Deadline {
        Typing { kind: Kind::STRING, early_ms: self.early_ms_of(change) }.deadline(change.expiry)
    }

    pub(crate) fn early_ms_of(&self, change: &Update) -> u16 {
        self.unsaved.as_ref().map_or(0, |unsaved| unsaved.early_ms_of(change))
    }

    /// Applies an operator's decision to the refused writes whose keys are chosen, and counts them.
    pub(crate) fn decide(&mut self, decision: Decision, is_chosen: impl Fn(&[u8]) -> bool, now: Timestamp) -> usize {
        let mut count = 0;
        self.advance(now);
        self.change_entries(|unsaved| count = unsaved.decide(decision, is_chosen));
        count
    }

    /// Ends the waits that have timed out, and restores evicted or expired items from their entries.
    pub(crate) fn tend_unsaved(&mut self, now: Timestamp) {
        self.advance(now);
        self.change_entries(Unsaved::end_overdue);
        let lost = self.unsaved.as_mut().map(|unsaved| std::mem::take(&mut unsaved.lost));
        lost.iter().flatten().for_each(|key| self.reinstate(key));
    }

    /// The batches that a standalone node is to send now.
    pub(crate) fn poll_saves(&mut self, now: Timestamp) -> Vec<Batch> {
        self.tend_unsaved(now);
        self.change_entries(|unsaved| unsaved.due_watched().iter().for_each(|key| unsaved.take_over(key, false)));
        let Some(unsaved) = &mut self.unsaved else { return Vec::new() };
        std::iter::from_fn(|| unsaved.due_keys().and_then(|keys| unsaved.begin_batch(&keys))).collect()
    }

    fn change_entries(&mut self, change: impl FnOnce(&mut Unsaved)) {
        let Some(unsaved) = &mut self.unsaved else { return };
        unsaved.advance(self.now);
        change(unsaved);
        for (change, is_discarded) in std::mem::take(&mut unsaved.ended) {
            if is_discarded {
                self.discard(&change);
            } else if self.has_carrier(&change) {
                self.remove_carrier(&change);
            }
            self.log_end(&change);
            if let Some(unsaved) = self.unsaved.as_mut().filter(|_| !is_discarded && self.options.replication.is_some()) {
                unsaved.finished.push(change);
            }
        }
    }

    /// Whether the item of a key only carries this expired change.
    fn has_carrier(&self, change: &Update) -> bool {
        let record = self.location_of(&change.key).map(|location| self.log.record(location));
        record.is_some_and(|record| record.version() == change.version && record.grace_s() > 0)
    }

    /// Removes the item that carries an expired change: without its entry it would be taken for a stale value. Like any expired
    /// item, it may leave a tombstone that refuses older replicas.
    fn remove_carrier(&mut self, change: &Update) {
        self.remove_item_of(change, self.options.replication.is_some() && change.version > self.settled);
    }

    /// Removes the item of a change. Its tombstone has the item's version, so it cannot beat a later write.
    fn remove_item_of(&mut self, change: &Update, leaves_tombstone: bool) {
        let key = Key::new(&change.key);
        self.forget(&key, self.now);
        if leaves_tombstone {
            self.delete_as_of(&key, change.version, self.now);
        }
    }

    /// Removes the item of a write that its upstream lacks.
    fn discard(&mut self, change: &Arc<Update>) {
        let (key, is_in_ring) = (Key::new(&change.key), self.options.replication.is_some());
        // After a delete that has failed, the upstream may still have the key.
        self.overtake_load(key.bytes);
        if change.value.is_none()
            || self.location_of(key.bytes).is_some_and(|at| self.log.record(at).version() > change.version)
        {
            return;
        }
        self.listeners.invalidate_for_all(key.bytes);
        self.remove_item_of(change, is_in_ring);
        if is_in_ring {
            self.unsaved.iter_mut().for_each(|unsaved| unsaved.discarded.push(change.clone()));
        }
    }
}

/// Methods for the cluster layer.
impl Engine {
    /// Whether the replica of a key that is about to be sent must be marked as unsaved.
    #[inline]
    pub(crate) fn marks_copy(&mut self, key: &[u8], now: Timestamp) -> bool {
        let Some(change) = self.change_of(key) else { return false };
        self.advance(now);
        self.reinstate(key);
        let record = self.location_of(key).map(|location| self.log.record(location));
        record.is_some_and(|record| (record.version(), record.is_tombstone()) == (change.version, change.value.is_none()))
    }

    /// Whether writes of a stored key are answered before its upstream has them.
    pub(crate) fn is_saved_behind(&self, key: &[u8]) -> bool {
        self.unsaved.as_ref().and_then(|unsaved| unsaved.rule_of(key)).is_some_and(|(_, mode)| mode == Mode::Behind)
    }

    /// Whether there is memory for the entry of a replica that is marked as unsaved.
    pub(crate) fn takes_marked(&self) -> bool {
        self.unsaved.as_ref().is_none_or(|unsaved| !unsaved.exceeds(COPIES_EIGHTHS))
    }

    /// Makes an entry for a merged replica that is marked as unsaved.
    pub(crate) fn adopt(&mut self, replica: &Replica<'_>) {
        let (key, version) = (&replica.key, replica.version);
        let Some((unsaved, (rule, _))) = self.unsaved.as_ref().and_then(|unsaved| Some((unsaved, unsaved.rule_of(key.bytes)?)))
        else {
            return;
        };
        let is_known = unsaved.change_of(key.bytes).is_some_and(|change| change.version >= version);
        if is_known || self.is_done_with(key, version) || replica.typing.kind != Kind::STRING {
            return;
        }
        let change = Arc::new(Update::of(replica));
        self.log_change(&change);
        self.change_entries(|unsaved| unsaved.enter_copy(rule, change, replica.typing.early_ms, false));
        self.reinstate(key.bytes);
    }

    /// Ends a key's entry if a merged replica is newer: that replica is either saved, or brings its own mark.
    #[inline]
    pub(crate) fn supersede(&mut self, key: &[u8], version: Version) {
        if self.change_of(key).is_some_and(|change| change.version < version) {
            self.change_entries(|unsaved| unsaved.end(key, End::Superseded));
        }
    }

    /// Whether a write needs no saving any more: its entry has ended here, or the key has a newer version.
    pub(crate) fn is_done_with(&self, key: &Key<'_>, version: Version) -> bool {
        let is_newer = self.location_of(key.bytes).is_some_and(|location| self.log.record(location).version() > version);
        is_newer || self.unsaved.as_ref().is_some_and(|unsaved| unsaved.has_ended(key, version))
    }

    /// Ends a key's entry up to this version, because the coordinator is done with it.
    pub(crate) fn release(&mut self, key: &[u8], version: Version) {
        if self.change_of(key).is_some_and(|change| change.version <= version) {
            self.change_entries(|unsaved| unsaved.end(key, End::Released));
        }
    }

    /// Takes over a watched entry, because this node now coordinates its key.
    pub(crate) fn take_over_entry(&mut self, key: &[u8]) {
        self.change_entries(|unsaved| unsaved.take_over(key, true));
    }
}
