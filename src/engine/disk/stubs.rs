//! Logs and saves the items whose values are on flash.
//!
//! | destination | gets |
//! |---|---|
//! | a log, a memory file | the stub; the whole value while that is only in a write buffer (`flash::durable`) |
//! | a snapshot | the whole value, which is read between requests |
//!
//! An item keeps its version when it changes its *form*, whole or stub. Each change of form is an entry, so the last record of a key
//! has the form that memory has, and cleaning drops the records of the other form. An item with a backing has the form of a stub.
//! A structure that spills is not logged again: its copy and its changes stand for the value until the stub is durable.
//!
//! Lives here: the choice of form, these entries, the reads of a snapshot, and when regions may be reused.
//! Not here: the replay of a stub (`restoring`), the tier itself (`engine::flash`).

use std::collections::VecDeque;

use super::entries::What;
use super::{Copier, Noted, is_planted};
use crate::call::Kind;
use crate::command::{Replica, Value};
use crate::engine::Engine;
use crate::engine::flash::{Fetch, Stub};
use crate::engine::store::item::Record;
use crate::engine::store::segment::Location;
use crate::key::Key;
use crate::time::Timestamp;
use crate::version::Version;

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
    /// The value of this key may not be evicted, and is damaged. It is left out.
    Damaged(Box<[u8]>),
    /// The disk does not give a value that may not be evicted.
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
            Some((at, Fetch::Unreadable)) => {
                let damaged = copier.cold.keys.remove(at).filter(|key| self.is_value_damaged(&Key::new(key)));
                return damaged.map_or(ColdStep::Unreadable, ColdStep::Damaged);
            }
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
    /// Journals that an unchanged item has become a durable stub, or has lost its place on flash. No reply waits for that.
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
            None => match self.backing_of(record) {
                None => put(Noted::Item(self.replica(record, key), uses)),
                Some(stub) => {
                    put(Noted::Stub(Replica { value: Value::Bytes(&stub.encode()), ..self.replica(record, key) }, uses))
                }
            },
            Some(stub) => match self.buffered_value(&stub) {
                Some(value) => put(Noted::Item(Replica { value: Value::Bytes(&value), ..self.replica(record, key) }, uses)),
                None => put(Noted::Stub(Replica { value: Value::Bytes(record.value()), ..self.replica(record, key) }, uses)),
            },
        }
    }

    /// Whether an old record of an item's present version may be its last one in the log.
    pub(super) fn is_form_of(&self, form: Form<'_>, record: Record<'_>) -> bool {
        if let Some(stub) = self.backing_of(record) {
            return matches!(form, Form::Any) || matches!(form, Form::Stub(bytes) if *bytes == *stub.encode());
        }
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

    /// Whether a record has a stub or a backing.
    pub(super) fn is_on_flash(&self, record: Record<'_>) -> bool {
        record.stub().is_some() || self.backing_of(record).is_some()
    }

    /// Whether a log needs a `Copier` for the item at a location.
    pub(super) fn is_logged_in_parts(&self, location: Location) -> bool {
        self.log.is_large(location) && self.backing_of(self.log.record(location)).is_none()
    }

    /// Whether a record is the stub of a collection that the log may have only as the copy of a structure and its changes.
    pub(super) fn is_buffered_collection(&self, record: Record<'_>) -> bool {
        record.stub().is_some_and(|stub| record.typing().kind != Kind::STRING && self.is_buffered(&stub))
    }

    /// Reports that the stub at a location has replaced a structure whose last copy in the log is named `copy`.
    pub(in crate::engine) fn note_spilled_structure(&mut self, location: Location, copy: Version) {
        let hash = self.hash_at(location);
        // The entries of this turn are valid only while the key has the structure.
        if self.journal.is_on && (copy == Version::NONE || self.journal.entries.names(hash)) {
            self.note_new_form(location, hash);
        }
    }
}
