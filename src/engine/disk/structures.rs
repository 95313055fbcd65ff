//! Writes long hashes, lists and sets (*structures*) to disk: one whole copy, and the changes since.
//!
//! ```text
//!   log:   | begin c1 | part | part, last | change | change | begin c2 | part | change | part, last | change |
//!                                                                                 '--------^ again, in front of the next part
//! ```
//!
//! A structure remembers the name of its last whole copy. When cleaning meets that `begin`, or a scan meets the structure, a
//! `Copier` writes a new copy, one part a turn, while commands continue to change it. A structure that a command creates or
//! replaces is written within that command's turn.
//!
//! Lives here: writing copies and changes. Not here: their bytes (`types`), reading them (`restoring`).

use std::collections::VecDeque;

use super::entries::{Copied, Step, What, unhashed};
use super::stubs::ColdKeys;
use super::{Noted, Part, is_planted};
use crate::command::{Replica, Value};
use crate::engine::Engine;
use crate::engine::store::segment::Location;
use crate::key::Key;
use crate::limits;
use crate::version::Version;

/// The destination of a copy. One copy for each destination may be under way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Log,
    Snapshot,
}

/// The keys of structures that wait for a copy. The copy of the first may be under way.
pub(crate) struct Copier {
    pub(super) target: Target,
    keys: VecDeque<Box<[u8]>>,
    /// Only a snapshot has any.
    pub(super) cold: ColdKeys,
}

/// The progress of a copy.
#[derive(Default)]
pub(super) struct Progress {
    name: Version,
    /// Hash of the key in the index.
    hash: u64,
    /// The version up to which all changes were seen.
    version: Version,
    cursor: Vec<u8>,
    index: u32,
    /// The changes since the last part.
    changes: Vec<u8>,
}

impl Copier {
    pub fn new(target: Target) -> Self {
        Self { target, keys: VecDeque::new(), cold: ColdKeys::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn push(&mut self, key: &[u8]) {
        self.keys.push_back(key.into());
    }

    /// Writes the next part, and returns its approximate length. `None` if no structure waits, or if the first is locked (lent)
    /// by a command on several cores.
    pub fn step(&mut self, engine: &mut Engine, put: &mut dyn FnMut(Noted<'_>)) -> Option<usize> {
        let key = self.keys.front()?;
        let hash = engine.index.hash(&Key::new(key));
        let mut bytes = key.len();
        let location = engine.slot_of(key, hash).map(|slot| slot.location());
        if let Some(location) = location.filter(|&location| !engine.is_covered(engine.log.record(location))) {
            if engine.log.lacks_large(location) {
                return None;
            }
            bytes += engine.replica_at(location).value.len().min(PART_BYTES);
            let record = engine.log.record(location);
            if self.target == Target::Snapshot && record.stub().is_some() {
                // The structure, or a value that has replaced it, has left memory since.
                self.cold.push(key);
            } else if engine.is_buffered_collection(record) {
                engine.log_record(record, unhashed(key), 0, put);
            } else if !engine.continue_copy(self.target, location, hash, put) {
                return Some(bytes);
            }
        }
        self.keys.pop_front();
        engine.end_copy(self.target);
        Some(bytes)
    }
}

impl Engine {
    /// Reports that a record is about to get a new version in place. For a structure, `changes` is the delta;
    /// `None` if that is unknown. Any other record must be final but for its version, unless `changes` is `None`.
    #[inline(always)]
    pub(in crate::engine) fn note_restamp(&mut self, location: Location, version: Version, changes: Option<&[u8]>) {
        self.tell_readers(location);
        self.journal.changes_count += 1;
        if self.journal.is_following {
            self.enter_restamp(location, version, changes);
        }
    }

    #[inline(never)]
    fn enter_restamp(&mut self, location: Location, version: Version, changes: Option<&[u8]>) {
        let (hash, copy) = (self.hash_at(location), self.log.copy_name(location));
        if copy.is_some() {
            self.follow(location, hash, version, changes);
        }
        if !self.journal.is_on || (self.deltas.announced.is_some() && self.enter_patches(location, hash, version)) {
            return;
        }
        let record = self.log.record(location);
        if let (Some(copy), Some(changes)) = (copy.filter(|copy| copy.is_some()), changes) {
            return self.journal.enter(
                What::Structure(copy, Step::Change(record.version())),
                (record.key(), hash),
                version,
                changes,
            );
        }
        if let Some(copied) = changes.and_then(|_| Copied::of(record)) {
            return self.journal.enter_value((record.key(), hash), version, record.value(), copied);
        }
        self.journal.enter_key(record.key(), hash, version, self.logged_bytes(record));
        self.log.set_copy_name(location, Version::NONE);
    }

    /// Passes a change to the copies that are under way.
    fn follow(&mut self, location: Location, hash: u64, version: Version, changes: Option<&[u8]>) {
        let changes = if is_planted!(self, ChangesNotFollowed) { Some(&[][..]) } else { changes };
        let record = self.log.record(location);
        for copy in
            self.journal.copies.iter_mut().flatten().filter(|copy| (copy.hash, copy.version) == (hash, record.version()))
        {
            match (self.log.value(record), changes) {
                (Value::Large(large), Some(changes)) if copy.changes.len() < limits::JOURNAL_TURN_BYTES_MAX => {
                    large.follow(&mut copy.cursor, changes);
                    copy.changes.extend_from_slice(changes);
                    copy.version = version;
                }
                _ => copy.version = Version::NONE,
            }
        }
    }

    /// Reports that a key is about to be locked and its value lent. A structure that this turn must log whole is copied now,
    /// because the engine may not have it at the end of the turn.
    pub(in crate::engine) fn note_loan(&mut self, key: &Key<'_>) {
        if !self.journal.is_on {
            return;
        }
        self.show_key(key.bytes);
        let hash = self.index.hash(key);
        let Some(location) = self.slot_of(key.bytes, hash).map(|slot| slot.location()) else { return };
        if self.log.copy_name(location) != Some(Version::NONE) || !self.journal.entries.names(hash) {
            return;
        }
        let (mut entries, mut name) = (std::mem::take(&mut self.journal.entries), Version::NONE);
        let version = self.log.record(location).version();
        self.log_structure(location, &mut |noted| {
            let (step, value) = match noted {
                Noted::Begin { copy, .. } => {
                    name = copy;
                    (Step::Begin, Value::EMPTY)
                }
                Noted::Part(replica, part) => (Step::Part(part), replica.value),
                Noted::Item(replica, _) => (Step::Packed, replica.value),
                _ => return,
            };
            entries.push(What::Structure(name, step), (key.bytes, hash), version, &value.to_vec());
        });
        self.journal.entries = entries;
    }

    /// Writes a structure to the log at once, unless it is lent to the holder of its lock.
    #[cold]
    pub(super) fn log_structure(&mut self, location: Location, put: &mut dyn FnMut(Noted<'_>)) {
        if !self.log.lacks_large(location) {
            self.copy_at_once(Target::Log, location, put);
        }
    }

    pub(crate) fn end_copy(&mut self, target: Target) {
        self.journal.copies[target as usize] = None;
        self.journal.review();
    }

    /// Begins a copy or writes its next part. True when the copy is complete.
    fn continue_copy(&mut self, target: Target, location: Location, hash: u64, put: &mut dyn FnMut(Noted<'_>)) -> bool {
        let (version, is_large) = (self.log.record(location).version(), self.log.is_large(location));
        if !is_large && target == Target::Log {
            // The write that replaced the structure is in the log.
            return true;
        }
        let mut progress = self.journal.copies[target as usize].take().unwrap_or_default();
        if progress.index > 0 && (progress.version != version || !is_large) {
            // A copy that began again could be invalidated again, without end.
            self.copy_at_once(target, location, put);
            return true;
        }
        (progress.hash, progress.version) = (hash, version);
        let is_whole = self.copy_part(target, location, &mut progress, put);
        self.journal.copies[target as usize] = Some(progress);
        self.journal.review();
        is_whole
    }

    fn copy_at_once(&mut self, target: Target, location: Location, put: &mut dyn FnMut(Noted<'_>)) {
        let mut progress = Progress::default();
        while !self.copy_part(target, location, &mut progress, put) {}
    }

    /// Writes one part, or all of a value that cannot be split. True when the copy is complete.
    fn copy_part(
        &mut self,
        target: Target,
        location: Location,
        progress: &mut Progress,
        put: &mut dyn FnMut(Noted<'_>),
    ) -> bool {
        if progress.index == 0 && target == Target::Log {
            progress.name = self.new_version(self.now);
        }
        let replica = self.replica_at(location);
        let large = match replica.value {
            Value::Large(large) if large.goes_in_parts() => large,
            _ => {
                put(Noted::Item(replica, 0));
                return true;
            }
        };
        if progress.index == 0 {
            put(Noted::Begin { key: replica.key.bytes, copy: progress.name });
        }
        let Progress { cursor, changes: bytes, index, .. } = progress;
        // A part has more elements than the changes can have added, so that the copy of a growing structure ends.
        let is_last = !large.show_part(cursor, PART_BYTES + 2 * bytes.len(), bytes);
        let part = Part { index: *index, is_last, total_bytes: large.packed_bytes() as u64 };
        put(Noted::Part(Replica { value: Value::Bytes(bytes), ..replica }, part));
        bytes.clear();
        *index += 1;
        if is_last && target == Target::Log {
            self.log.set_copy_name(location, progress.name);
        }
        is_last
    }
}

/// Bytes of elements in one part.
const PART_BYTES: usize = 16 << 10;
