//! Logs and saves the items whose values are on flash.
//!
//! | destination | gets |
//! |---|---|
//! | a log, a memory file | the stub; the whole value while that is only in a write buffer (`flash::durable`) |
//! | a snapshot | the whole value, which is read between requests |
//!
//! An item keeps its version when it changes its *form*, whole or stub. Each change of form is an entry, so the last record of a key
//! has the form that memory has, and cleaning drops the records of the other form.
//!
//! Lives here: the choice of form, these entries, the reads of a snapshot, and when regions may be reused.
//! Not here: the replay of a stub (`restoring`), the tier itself (`engine::flash`).

use std::collections::VecDeque;

use super::entries::What;
use super::{Copier, Noted, is_planted};
use crate::command::{Replica, Value};
use crate::engine::Engine;
use crate::engine::flash::{Fetch, Stub};
use crate::engine::store::item::Record;
use crate::engine::store::segment::Location;
use crate::key::Key;
use crate::time::Timestamp;

/// The form in which an old record of the log has its item.
#[derive(Clone, Copy)]
pub(crate) enum Form<'r> {
    Whole,
    /// The bytes of the stub.
    Stub(&'r [u8]),
    /// Either one: the log may lack a later change of form.
    Any,
}

/// The keys whose values a snapshot has yet to read from flash.
#[derive(Default)]
pub(super) struct ColdKeys {
    keys: VecDeque<Box<[u8]>>,
}

/// The result of one step over the cold values of a snapshot.
pub(crate) enum ColdStep {
    /// One key is done, with about so many bytes.
    Saved(usize),
    /// So many keys wait for their reads; perhaps none.
    Waiting(usize),
    /// A value that may not be evicted cannot be read.
    Unreadable,
}

impl ColdKeys {
    pub fn push(&mut self, key: &[u8]) {
        self.keys.push_back(key.into());
    }
}

/// Methods for the owner of the log.
impl Engine {
    /// While `holds`, no region of the flash tier is reused. For the time in which files with stubs count, but no journal is open.
    pub(crate) fn hold_regions(&mut self, holds: bool) {
        self.journal.holds_regions = holds;
    }

    /// Whether an item has changed its form while no journal was open.
    pub(crate) fn has_unlogged_forms(&self) -> bool {
        self.journal.has_unlogged_forms
    }

    /// Begins the reads of a snapshot's cold values, and writes the first item whose value is at hand.
    pub(crate) fn save_cold(&mut self, copier: &mut Copier, now: Timestamp, put: &mut dyn FnMut(Noted<'_>)) -> ColdStep {
        self.advance(now);
        let mut fetches = copier.cold.keys.iter().map(|key| self.fetch_quietly(&Key::new(key))).enumerate();
        let key = match fetches.find(|(_, fetch)| *fetch != Fetch::Waiting) {
            None => return ColdStep::Waiting(copier.cold.keys.len()),
            Some((_, Fetch::Unreadable)) => return ColdStep::Unreadable,
            Some((at, _)) => copier.cold.keys.remove(at).unwrap_or_default(),
        };
        let slot = self.slot_of(&key, self.index.hash(&Key::new(&key)));
        let Some(slot) = slot.filter(|slot| self.is_worth_saving(self.log.record(slot.location()))) else {
            return ColdStep::Saved(key.len());
        };
        let replica = self.replica_at(slot.location());
        match replica.value {
            _ if self.log.is_large(slot.location()) => copier.push(&key),
            // The item has just expired, so its value was not read.
            Value::Dropped { .. } => put(Noted::Item(self.tombstone(replica.key, replica.version, now), 0)),
            _ => put(Noted::Item(replica, self.uses_of(slot))),
        }
        ColdStep::Saved(key.len() + replica.value.len())
    }
}

/// Methods for the engine's own paths.
impl Engine {
    /// Journals that an unchanged item has become a durable stub, or has returned to memory. No reply waits for that.
    pub(in crate::engine) fn note_new_form(&mut self, location: Location, hash: u64) {
        let record = self.log.record(location);
        if !self.journal.is_on || (is_planted!(self, PromotionUnlogged) && record.stub().is_none()) {
            self.journal.has_unlogged_forms |= !self.journal.is_on;
            return;
        }
        self.journal.entries.record_bytes += self.logged_bytes(record);
        self.journal.chains.end(record.key());
        self.journal.entries.push(What::Key, (record.key(), hash), record.version(), &[]);
        self.journal.position += 1;
    }

    /// A region may be reused once the entries that emptied it lie at or below this position. `None` while all regions are held.
    pub(in crate::engine) fn reusable_position(&self) -> Option<u64> {
        let position = if is_planted!(self, RegionReusedEarly) { u64::MAX } else { self.journal.durable };
        (!self.journal.holds_regions && !self.journal.is_durable_assumed).then_some(position)
    }

    /// Writes an item that has no structure, in its present form.
    #[inline(always)]
    pub(super) fn save_record(&self, record: Record<'_>, key: Key<'_>, uses: u8, put: impl FnOnce(Noted<'_>)) {
        match record.stub() {
            None => put(Noted::Item(self.replica(record, key), uses)),
            Some(stub) => match self.buffered_value(&stub) {
                Some(value) => put(Noted::Item(Replica { value: Value::Bytes(&value), ..self.replica(record, key) }, uses)),
                None => put(Noted::Stub(Replica { value: Value::Bytes(record.value()), ..self.replica(record, key) }, uses)),
            },
        }
    }

    /// Whether an old record of an item's present version may be its last one in the log.
    pub(super) fn is_form_of(&self, form: Form<'_>, record: Record<'_>) -> bool {
        match (form, record.stub()) {
            (Form::Any, _) | (Form::Whole, None) => true,
            // An item that expires becomes a tombstone without an entry.
            (Form::Stub(_), None) => record.is_tombstone(),
            (Form::Stub(bytes), Some(_)) if bytes == record.value() => true,
            (_, Some(stub)) => self.is_buffered(&stub),
        }
    }

    /// The length of an item's value in a log.
    pub(super) fn logged_bytes(&self, record: Record<'_>) -> usize {
        let is_durable = |stub: Stub| !self.is_buffered(&stub);
        if record.stub().is_some_and(is_durable) { record.value().len() } else { self.log.value(record).len() }
    }
}
