//! Captures a client's write as an entry for the upstream, or refuses the write.
//!
//! ```text
//!   may it be saved? --no--> an error, and nothing has changed
//!          +--yes--> executed --> the key's new state is copied into its entry
//! ```
//!
//! The expiry is part of the value, so a new expiry alone is a write too.
//!
//! Lives here: which commands write, which are refused, and restoring items from their entries. Not here: batches (`batches`).

use std::sync::Arc;

use super::table::{FULL_EIGHTHS, WAITING_EIGHTHS};
use super::{Awaited, Mode, NO_LOG, NO_WAIT, NOT_SAVED, READ_ONLY, Receipt, Update};
use crate::buffer::Buffer;
use crate::call::images::{ONLY_STRINGS, Outline, Saved};
use crate::call::scripts::is_script;
use crate::call::upstream::{NOT_LOADED, each_needed};
use crate::call::{Deadline, Fault, Kind, Put, batch};
use crate::command::{Call, Command, Delete, Error, Get, Reply, Store, StoreMode, Value, Verb};
use crate::engine::commands::memcached::{Found, Refusal, TRIES_MAX};
use crate::engine::store::segment::Location;
use crate::engine::store::write::{Source, Write};
use crate::engine::{Engine, is_wide};
use crate::key::{Key, KeyScratch};
use crate::resp::errors::UPSTREAM_FULL;
use crate::routing::{ShardId, Ticket};
use crate::time::{Expiry, Exptime, Timestamp};

/// Methods for the callers of a command.
impl Engine {
    /// Whether any upstream takes writes.
    #[inline(always)]
    pub(crate) fn has_writing_upstreams(&self) -> bool {
        self.unsaved.is_some()
    }

    /// Whether the reply to a command may have to wait for an upstream. The caller then executes the command between
    /// `open_receipt` and `close_receipt`; a write-through without them is refused.
    #[inline]
    pub(crate) fn may_await(&self, command: &Command<'_>) -> bool {
        self.unsaved.is_some() && self.may_await_upstream(command)
    }

    #[inline(never)]
    fn may_await_upstream(&self, command: &Command<'_>) -> bool {
        let Some(unsaved) = self.unsaved.as_ref().filter(|_| !command.verb.effect().is_read()) else { return false };
        let (is_slowed, mut buffer) = (unsaved.exceeds(WAITING_EIGHTHS), KeyScratch::new());
        match command.verb {
            Verb::Call(call) if call.has_more_keys || self.registry.spec(call.number).is_none_or(is_script) => {
                is_slowed || unsaved.has_through()
            }
            _ => {
                let rule = command.key.decode_into(&mut buffer).and_then(|key| unsaved.rule_of(key.bytes));
                rule.is_some_and(|(_, mode)| is_slowed || mode == Mode::Through)
            }
        }
    }

    pub(crate) fn open_receipt(&mut self) {
        self.unsaved.iter_mut().for_each(|unsaved| unsaved.receipts.is_open = true);
    }

    /// Ends the command, and returns its receipt. `None` if the reply may be sent at once.
    pub(crate) fn close_receipt(&mut self) -> Option<Receipt> {
        self.unsaved.as_mut()?.receipts.close()
    }

    /// Closes the receipt, and takes the reply if it must wait. The runtime then gets the reply from `Unsaved::held`.
    pub(crate) fn hold_answer(
        &mut self,
        asker: (ShardId, Ticket),
        reply: &mut Buffer,
        encode: impl Fn(&Reply<'_>, &mut Buffer),
    ) -> bool {
        let Some((receipt, unsaved)) = self.close_receipt().zip(self.unsaved.as_mut()) else { return false };
        unsaved.held.push((asker, std::mem::take(reply), Awaited::new(receipt, encode)));
        true
    }

    /// The rules for writing a key that is locked (lent). `None` if no upstream takes its writes.
    pub(crate) fn saved_as(&self, name: &[u8], database: u8) -> Option<Saved> {
        let (unsaved, mut buffer) = (self.unsaved.as_ref()?, KeyScratch::new());
        let key = Key::stored_name(name, database, &mut buffer)?.bytes;
        let (rule, mode) = unsaved.rule_of(key)?;
        let accepts = unsaved.accepts(rule, key);
        let refusal = Outline::default().refusal(accepts).or_else(|| self.shortage(rule, mode));
        Some(Saved { refusal, is_written: false, is_unknown: self.is_unknown(key), accepts })
    }

    /// Captures the state of a locked (lent) key of an upstream when it returns, with a value or without.
    pub(crate) fn capture_returned(&mut self, name: &[u8], saved: Saved, has_value: bool) -> Option<Receipt> {
        let mut buffer = KeyScratch::new();
        let key = Key::stored_name(name, 0, &mut buffer)?;
        self.open_receipt();
        match (saved.is_written, has_value) {
            (false, _) => self.carry(key.bytes),
            (true, true) => self.capture(key.bytes),
            (true, false) => {
                self.forget(&key, self.now);
                self.capture_delete(key.bytes, false);
            }
        }
        self.close_receipt()
    }
}

/// Methods for the engine's own paths.
impl Engine {
    /// Executes a command through `run_told`, and captures its write if an upstream takes it.
    #[inline(never)]
    pub(in crate::engine) fn run_saving<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        if let Verb::Call(call) = command.verb
            && let Some(line) = self.refusal_of_call(call, command.value)
        {
            return Reply::Error(Error::Line(line));
        }
        if self.needs_unknown(command, now) {
            return Reply::Error(Error::Line(NOT_LOADED));
        }
        let key = command.key.bytes;
        let Some(unsaved) = self.unsaved.as_mut().filter(|unsaved| unsaved.rule_of(key).is_some()) else {
            return self.run_told(command, now);
        };
        unsaved.advance(now);
        let has_entry = unsaved.confirm(key);
        if !self.has_expired_entry(key) {
            self.reinstate(key);
        }
        let is_loaded = self.location_of(key).is_some_and(|location| self.has_cache_life(location));
        let verb = match command.verb {
            Verb::Get(get) => {
                // An empty item would replace the unsaved delete on the other owners.
                let get = Get { vivify: get.vivify.filter(|_| !has_entry), ..get };
                return self.run_touching(&Command { verb: Verb::Get(get), ..*command }, get.touch, now);
            }
            Verb::Touch(exptime) => return self.run_touching(command, Some(exptime), now),
            Verb::Delete(delete) if delete.uncaches() && has_entry => return Reply::Error(Error::Line(NOT_SAVED)),
            Verb::Delete(Delete { drop_value: true, .. }) => return Reply::Error(Error::Line(ONLY_STRINGS)),
            Verb::Delete(delete) if delete.uncaches() => return self.run_told(command, now),
            // A stale item has no grace period, so the cache's lifetime would become its expiry. The next
            // read loads the key instead.
            Verb::Delete(Delete { invalidate: true, compare, .. }) if is_loaded => {
                return self.run_told(&Command { verb: Verb::Delete(Delete { compare, ..Delete::UNCACHE }), ..*command }, now);
            }
            Verb::Inspect | Verb::Call(_) => return self.run_told(command, now),
            // The old value stays, as it does in the upstream.
            Verb::Store(store) => Verb::Store(Store { remove_on_failure: false, ..store }),
            verb @ (Verb::Delete(_) | Verb::Arithmetic(_)) => verb,
        };
        if let Some(line) = self.refusal(key, outline_of(&verb)) {
            return Reply::Error(Error::Line(line));
        }
        let reply = detached(self.run_told(&Command { verb, ..*command }, now));
        match (verb, &reply) {
            (Verb::Delete(Delete { invalidate: true, .. }), _) => self.carry(key),
            (Verb::Delete(_), Reply::Deleted) => self.capture_delete(key, true),
            (Verb::Delete(Delete { compare: None, .. }), Reply::NotFound) => self.capture_delete(key, false),
            (_, Reply::Stored(_) | Reply::Number { .. }) => self.capture(key),
            _ => {}
        }
        reply
    }

    /// Executes a command that may give its key a new expiry. `note_touch` makes the entry.
    fn run_touching<'e>(&'e mut self, command: &Command<'_>, touch: Option<Exptime>, now: Timestamp) -> Reply<'e> {
        // The upstream gets the value with its new expiry. It is cold if it was spilled before the node had this upstream.
        if touch.is_some()
            && self.has_stubs()
            && let Err(refusal) = self.find_value(self.index.hash(&command.key), command.key.bytes, now)
        {
            return refusal.reply();
        }
        match touch.and_then(|exptime| self.refusal_of_expiry(command.key.bytes, exptime != Exptime::NEVER)) {
            Some(line) => Reply::Error(Error::Line(line)),
            None => self.run_told(command, now),
        }
    }

    /// Whether an upstream takes the writes of a stored key.
    #[inline]
    pub(in crate::engine) fn is_saved(&self, key: &[u8]) -> bool {
        self.unsaved.as_ref().is_some_and(|unsaved| unsaved.rule_of(key).is_some())
    }

    /// Whether a stored key may get a value of this kind now.
    #[inline]
    pub(in crate::engine) fn admit_write(&self, key: &[u8], kind: Kind) -> Result<(), Fault> {
        self.admit_outline(key, || Outline { kind, ..Outline::default() })
    }

    /// Whether a stored key may get this value now.
    #[inline]
    pub(in crate::engine) fn admit_put(&self, key: &[u8], put: &Put<'_>) -> Result<(), Fault> {
        self.admit_outline(key, || Outline::of(put))
    }

    /// Whether the item of a stored key may get this deadline now.
    #[inline]
    pub(in crate::engine) fn admit_expiry(&self, key: &[u8], deadline: Deadline) -> Result<(), Fault> {
        let refusal = self.is_saved(key).then(|| self.refusal_of_expiry(key, deadline.is_some())).flatten();
        refusal.map_or(Ok(()), |line| Err(Fault::Line(line)))
    }

    #[inline]
    fn admit_outline(&self, key: &[u8], outline: impl FnOnce() -> Outline) -> Result<(), Fault> {
        let refusal = self.is_saved(key).then(|| self.refusal(key, outline())).flatten();
        refusal.map_or(Ok(()), |line| Err(Fault::Line(line)))
    }

    /// Drops a collection under an upstream's prefix that was about to be written, and may have changed in place. It
    /// can only be a loaded one.
    #[cold]
    pub(in crate::engine) fn drop_collection(&mut self, key: &Key<'_>) {
        if self.location_of(key.bytes).is_some_and(|location| self.log.is_large(location)) {
            self.forget(key, self.now);
        }
    }

    /// Captures the string that a client has written to a key.
    #[inline]
    pub(in crate::engine) fn capture(&mut self, key: &[u8]) {
        if self.is_saved(key)
            && let Some(location) = self.location_of(key)
        {
            let replica = self.replica(self.log.record(location), Key::new(key));
            debug_assert!(!matches!(replica.value, Value::Dropped { .. }), "the command has fetched a cold value");
            self.enter(Update::of(&replica), replica.typing.early_ms);
        }
    }

    /// Captures an item to which a client has given a new expiry and a new version.
    #[inline]
    pub(in crate::engine) fn capture_expiry(&mut self, key: &[u8]) {
        let Some(location) = self.is_saved(key).then(|| self.location_of(key)).flatten() else { return };
        let record = self.log.record(location);
        // An item that a client is yet to fill must not replace the upstream's value.
        let is_unfilled = record.stale() || (record.token_sent() && self.log.value(record).is_empty());
        if is_unfilled { self.carry(key) } else { self.capture(key) }
    }

    /// Gives a record a new version after a memcached command has set its expiry, and captures that write.
    #[inline]
    pub(in crate::engine) fn note_touch(&mut self, location: Location, now: Timestamp) {
        if !self.is_saved(self.log.record(location).key()) {
            return self.with_expiry_patch(location, |engine| engine.bump_version(location, now));
        }
        let key: Box<[u8]> = self.log.record(location).key().into();
        self.with_expiry_patch(location, |engine| engine.renew(location, now));
        self.capture_expiry(&key);
    }

    /// Whether a key has an unsaved value whose expiry has passed.
    pub(in crate::engine) fn has_expired_entry(&self, key: &[u8]) -> bool {
        let change = self.unsaved.as_ref().and_then(|unsaved| unsaved.change_of(key));
        change.and_then(|change| self.deadline_of(change)).is_some_and(|deadline| deadline <= self.now.unix_ms)
    }

    /// Captures a client's delete. The upstream may have the key even if the cache does not.
    #[inline]
    pub(in crate::engine) fn capture_delete(&mut self, key: &[u8], was_cached: bool) {
        if !self.is_saved(key) {
            return;
        }
        let is_alone = self.options.replication.is_none();
        let version = if was_cached && !is_alone { self.last_version } else { self.next_version(self.now) };
        if !was_cached && !is_alone {
            self.delete_as_of(&Key::new(key), version, self.now);
        }
        self.enter(Update { key: key.into(), value: None, client_flags: 0, expiry: Expiry::NEVER, version }, 0);
    }

    /// Updates the entry of a record that has got a new version.
    #[inline]
    pub(in crate::engine) fn note_renewal(&mut self, location: Location) {
        if let Some(change) = self.unsaved.as_ref().and_then(|unsaved| unsaved.change_of(self.log.record(location).key())) {
            self.carry(&change.key.clone());
        }
    }

    /// Reports that a record is about to be evicted or to expire, so that it is restored from its entry.
    #[inline]
    pub(in crate::engine) fn note_unsaved_loss(&mut self, location: Location) {
        if let Some(unsaved) = &mut self.unsaved
            && let Some(change) = unsaved.change_of(self.log.record(location).key())
        {
            unsaved.lost.push(change.key.clone());
        }
    }

    /// Updates the entry of a key to its item's version and expiry. Otherwise the other owners would take
    /// that version for a saved one.
    pub(in crate::engine) fn carry(&mut self, key: &[u8]) {
        let Some((change, location)) = self.change_of(key).and_then(|change| Some((change, self.location_of(key)?))) else {
            return;
        };
        let record = self.log.record(location);
        if record.version() > change.version && record.is_tombstone() == change.value.is_none() {
            let expiry = if record.is_tombstone() { Expiry::NEVER } else { record.expiry() };
            let (change, early_ms) =
                (Arc::new(Update { version: record.version(), expiry, ..(*change).clone() }), record.typing().early_ms);
            self.log_change(&change);
            self.unsaved.iter_mut().for_each(|unsaved| unsaved.replace(change.clone(), early_ms));
        }
    }

    /// Restores the item of an entry, unless the key has that version or a newer one.
    pub(super) fn reinstate(&mut self, key: &[u8]) {
        let is_needed = |change: &Arc<Update>| change.value.is_some() || self.options.replication.is_some();
        let Some(change) = self.change_of(key).filter(|change| change.version >= self.fence && is_needed(change)) else {
            return;
        };
        let (replica, hash) = (change.replica(self.early_ms_of(&change), self.now), self.index.hash(&Key::new(key)));
        // `find` would remove the item that carries an expired entry.
        let here = self.location_of(key).map(|location| self.log.record(location));
        if here.is_some_and(|here| here.version() == change.version && here.grace_s() > 0 && !here.has_ended(self.now)) {
            return;
        }
        for _ in 0..TRIES_MAX {
            let found: Option<Found> = self.find(hash, key, self.now.seconds());
            let here = self.location_of(key).map(|location| self.log.record(location));
            // The tombstone of an expiry has the version of its item.
            let rank = |version, is_tombstone| (version, is_tombstone == replica.tombstone);
            if here.is_some_and(|here| rank(here.version(), here.is_tombstone()) >= (change.version, true)) {
                return;
            }
            if self.put(&Write::new(key, hash, found, Source::New(replica.value)).like(&replica), self.now)
                != Err(Refusal::Again)
            {
                return;
            }
        }
    }

    pub(crate) fn change_of(&self, key: &[u8]) -> Option<Arc<Update>> {
        self.unsaved.as_ref()?.change_of(key).cloned()
    }

    /// The record of a key, readable or not.
    pub(super) fn location_of(&self, key: &[u8]) -> Option<Location> {
        let place = self.index.find(self.index.hash(&Key::new(key)), |location| self.log.record(location).key() == key)?;
        Some(self.index.slot(place).location())
    }

    fn enter(&mut self, change: Update, early_ms: u16) {
        self.log_change(&change);
        self.overtake_load(&change.key);
        if change.value.is_none() {
            self.note_absence(&change.key, change.version);
        }
        if let Some(unsaved) = &mut self.unsaved
            && let Some((rule, _)) = unsaved.rule_of(&change.key)
        {
            unsaved.advance(self.now);
            unsaved.enter_own(rule, Arc::new(change), early_ms);
        }
    }

    /// The error for such a write of a stored key, if it must be refused now.
    fn refusal(&self, key: &[u8], outline: Outline) -> Option<&'static str> {
        let unsaved = self.unsaved.as_ref()?;
        let (rule, mode) = unsaved.rule_of(key)?;
        // A command that has begun to write may finish.
        let shortage = self.shortage(rule, mode).filter(|_| self.credit_bytes.is_none());
        let no_wait = (mode == Mode::Through && !unsaved.receipts.is_open).then_some(NO_WAIT);
        outline.refusal(unsaved.accepts(rule, key)).or(shortage).or(no_wait)
    }

    fn refusal_of_expiry(&self, key: &[u8], has_expiry: bool) -> Option<&'static str> {
        let record = self.log.record(self.location_of(key)?);
        self.refusal(key, Outline { kind: record.typing().kind, client_flags: 0, has_expiry })
    }

    fn shortage(&self, rule: usize, mode: Mode) -> Option<&'static str> {
        if self.unsaved.as_ref()?.is_read_only(rule) {
            return Some(READ_ONLY);
        }
        if mode == Mode::Behind && self.options.replication.is_none() && !self.has_journal() {
            return Some(NO_LOG);
        }
        self.unsaved.as_ref()?.exceeds(FULL_EIGHTHS).then_some(UPSTREAM_FULL)
    }

    /// Whether a command that `loads::admission` has skipped needs a key that is neither cached nor known to be absent.
    fn needs_unknown(&mut self, command: &Command<'_>, now: Timestamp) -> bool {
        let Verb::Call(call) = command.verb else { return false };
        if self.unsaved.is_none() || !is_wide(&command.verb) {
            return false;
        }
        self.advance(now);
        let words = &*command.value.joined();
        let mut has_unknown = false;
        let note = |database, name: &[u8]| has_unknown |= self.saved_as(name, database).is_some_and(|saved| saved.is_unknown);
        match call.number {
            Call::EXEC => each_needed(self.registry, batch::calls(words), note),
            _ => each_needed(self.registry, [(call, words)], note),
        }
        has_unknown
    }

    /// The error for a command or a transaction that may not write the keys that it names. A delete cannot be refused later.
    fn refusal_of_call(&self, call: Call, words: Value<'_>) -> Option<&'static str> {
        if !call.writes || self.unsaved.is_none() {
            return None;
        }
        let words = &*words.joined();
        let mut refusal = None;
        let mut check = |(call, words): (Call, &[u8])| {
            _ = batch::each_key(self.registry, call, words, |database, name| {
                refusal = refusal.or_else(|| {
                    self.refusal(Key::stored_name(name, database, &mut KeyScratch::new())?.bytes, Outline::default())
                });
            });
        };
        match call.number {
            Call::EXEC => batch::calls(words).filter(|(call, _)| call.writes).for_each(check),
            _ => check((call, words)),
        }
        refusal
    }
}

/// The flags and the expiry that a store, a delete or arithmetic sets.
fn outline_of(verb: &Verb) -> Outline {
    let (client_flags, exptimes) = match *verb {
        Verb::Store(store @ Store { mode: StoreMode::Append | StoreMode::Prepend, .. }) => {
            (store.vivify.map_or(0, |_| store.client_flags), [store.vivify, None])
        }
        Verb::Store(store) => (store.client_flags, [Some(store.exptime), None]),
        Verb::Arithmetic(arithmetic) => (0, [arithmetic.touch, arithmetic.vivify]),
        Verb::Delete(delete) => (0, [delete.touch.filter(|_| delete.invalidate), None]),
        _ => (0, [None, None]),
    };
    let has_expiry = exptimes.into_iter().flatten().any(|exptime| exptime != Exptime::NEVER);
    Outline { kind: Kind::STRING, client_flags, has_expiry }
}

/// Converts the reply to a store, a delete or arithmetic into one that borrows nothing.
fn detached(reply: Reply<'_>) -> Reply<'static> {
    match reply {
        Reply::Stored(item) => Reply::Stored(item),
        Reply::Number { number, item, created } => Reply::Number { number, item, created },
        Reply::Error(error) => Reply::Error(error),
        Reply::Wait(wait) => Reply::Wait(wait),
        Reply::Deleted => Reply::Deleted,
        Reply::NotStored => Reply::NotStored,
        Reply::Exists => Reply::Exists,
        Reply::Busy => Reply::Busy,
        _ => Reply::NotFound,
    }
}
