//! Locks keys briefly: for a command on several cores (a loan), or for the clients blocked on them (a hold).
//!
//! ```text
//!   lend --> every command that names the key is `Busy` --> take_back
//! ```
//!
//! Lives here: the lock table, and moving a value out of the engine and back. Not here: when a key is held (`blocking`), the
//! owner of a loan (`node::redis::txn`).

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use super::{Here, Look};
use crate::call::batch::{self, reach};
use crate::call::databases::records;
use crate::call::scripts::Reach;
use crate::call::{Content, Deadline, Fault, Keys as _, New, Put, Stored, images};
use crate::command::{Call, Command, Value, Verb};
use crate::engine::Engine;
use crate::engine::flash::Fetch;
use crate::key::{Key, KeyScratch};
use crate::time::Timestamp;

/// The locks on keys, by the hash of the whole key.
#[derive(Default)]
pub(in crate::engine) struct Lent {
    claims: HashMap<u64, Claim, ahash::RandomState>,
    /// Number of keys locked by commands, by database id.
    loans_counts: BTreeMap<u8, u32>,
    /// All keys are locked: see `Engine::freeze`.
    is_frozen: bool,
}

#[derive(Default, PartialEq)]
struct Claim {
    /// Number of commands' locks on keys with this hash.
    loans: u32,
    /// When the key was locked for its blocked clients.
    held_since: Option<Timestamp>,
}

impl Claim {
    fn is_held(&self, now: Timestamp) -> bool {
        self.held_since.is_some_and(|since| since.unix_ms.abs_diff(now.unix_ms) < HOLD_MS_MAX)
    }
}

impl Lent {
    /// Whether no key is locked.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// Whether this key is locked.
    #[inline(always)]
    pub fn has(&self, key: &Key<'_>) -> bool {
        !self.is_empty() && self.has_claim(key)
    }

    #[cold]
    fn has_claim(&self, key: &Key<'_>) -> bool {
        self.is_frozen || self.claims.contains_key(&key.whole_hash())
    }

    /// Whether a command has locked a key of the database with this id.
    pub fn has_loans_in(&self, place: u8) -> bool {
        self.loans_counts.get(&place).is_some_and(|count| *count > 0)
    }

    /// Locks a key for its blocked clients. False if it is locked for them already.
    pub(super) fn hold(&mut self, hash: u64, now: Timestamp) -> bool {
        let claim = self.claims.entry(hash).or_default();
        let is_new = !claim.is_held(now);
        if is_new {
            claim.held_since = Some(now);
        }
        is_new
    }

    /// Releases the lock that `hold` took.
    pub(super) fn release(&mut self, hash: u64) {
        self.reduce(hash, |claim| claim.held_since = None);
    }

    fn reduce(&mut self, hash: u64, change: impl FnOnce(&mut Claim)) {
        let Entry::Occupied(mut claim) = self.claims.entry(hash) else { return };
        change(claim.get_mut());
        if *claim.get() == Claim::default() {
            claim.remove();
        }
        if self.claims.is_empty() {
            self.claims.shrink_to(CLAIMS_KEPT_MAX);
        }
    }
}

impl Engine {
    /// Locks a key by its whole hash: commands on it wait until each call is matched by an `end_reservation`.
    fn reserve(&mut self, hash: u64, database: u8) {
        self.close_gate();
        self.lent.claims.entry(hash).or_default().loans += 1;
        *self.lent.loans_counts.entry(database).or_default() += 1;
    }

    fn end_reservation(&mut self, hash: u64, database: u8) {
        self.lent.reduce(hash, |claim| claim.loans = claim.loans.saturating_sub(1));
        self.lent.loans_counts.entry(database).and_modify(|count| *count = count.saturating_sub(1));
    }

    /// Locks all keys until `thaw`, so that the owner can take turns in the middle of another core's script.
    pub(crate) fn freeze(&mut self) {
        self.close_gate();
        // The usual paths ask only whether any key is locked.
        if !std::mem::replace(&mut self.lent.is_frozen, true) {
            self.lent.claims.entry(0).or_default().loans += 1;
        }
    }

    pub(crate) fn thaw(&mut self) {
        if std::mem::take(&mut self.lent.is_frozen) {
            self.lent.reduce(0, |claim| claim.loans -= 1);
        }
    }

    #[inline]
    pub(crate) fn is_frozen(&self) -> bool {
        self.lent.is_frozen
    }

    pub(crate) fn has_locked_keys(&self) -> bool {
        !self.lent.is_empty()
    }

    /// See [`Lent::has_loans_in`].
    pub(crate) fn has_loans_in(&self, place: u8) -> bool {
        self.lent.has_loans_in(place)
    }

    /// Whether a command has locked a key, by the hash of the whole key.
    pub(crate) fn is_key_lent(&self, hash: u64) -> bool {
        self.lent.claims.get(&hash).is_some_and(|claim| claim.loans > 0)
    }

    /// Whether commands on a key must wait, by the hash of the whole key.
    pub(crate) fn is_key_locked(&self, hash: u64) -> bool {
        let is_binding = |claim: &Claim| claim.loans > 0 || (self.options.replication.is_none() && claim.is_held(self.now));
        self.lent.claims.get(&hash).is_some_and(is_binding)
    }

    /// Locks a key, and gives its value to a command on several cores. Every other command on the key waits until `take_back`.
    pub fn lend(&mut self, name: &[u8], database: u8, now: Timestamp) -> Option<images::Value> {
        self.lock_for_loan(name, database, now);
        self.blocking_on_flash(|engine| engine.poll_loan(name, database, true, now)).ok()?
    }

    /// The first half of `lend`: locks the key.
    pub(crate) fn lock_for_loan(&mut self, name: &[u8], database: u8, now: Timestamp) {
        let mut buffer = KeyScratch::new();
        let Some(key) = Key::stored_name(name, database, &mut buffer) else { return };
        self.advance(now);
        self.reserve(key.whole_hash(), database);
        self.note_loan(&key);
    }

    /// The second half of `lend`: gives the value. Without `needs_value`, one on flash is not read, and may be given empty.
    ///
    /// # Errors
    /// The value is on flash, and is `Waiting` or `Unreadable`. The key stays locked.
    pub(crate) fn poll_loan(
        &mut self,
        name: &[u8],
        database: u8,
        needs_value: bool,
        now: Timestamp,
    ) -> Result<Option<images::Value>, Fetch> {
        self.advance(now);
        self.begin_writing();
        match needs_value.then(|| self.fetch_name(name, database)) {
            Some(fetch @ (Fetch::Waiting | Fetch::Unreadable)) => Err(fetch),
            _ => Ok(self.take_value(name, database, now)),
        }
    }

    /// Works like `take_back` for a key that was lent without its value, and has only got a new expiry.
    pub(crate) fn take_back_expiry(
        &mut self,
        name: &[u8],
        database: u8,
        deadline: Deadline,
        now: Timestamp,
    ) -> Result<(), Fault> {
        self.take_back(name, database, images::Image::default(), now)?;
        self.overdraw(|engine| Here::new(engine, database, now).expire(name, deadline)).map(drop)
    }

    fn take_value(&mut self, name: &[u8], database: u8, now: Timestamp) -> Option<images::Value> {
        let mut here = Here::new(self, database, now);
        let Stored { kind, value, deadline, client_flags, version } = here.show(name, Look::Loan)?;
        let form = match value {
            Content::Packed(bytes) => images::Form::Packed(bytes.to_vec()),
            // A structure is moved, whatever its length; `take_back` returns it.
            Content::Large(_) => images::Form::Large(here.take(name)?),
        };
        self.trim_joined();
        Some(images::Value { kind, form, deadline, client_flags, version })
    }

    /// Unlocks a key that `lend` has locked, and stores its new state. Exceeds the memory limit if necessary, because other cores
    /// store the other keys of the same command.
    ///
    /// # Errors
    /// The value is too long for an item, or there is no memory for it even with an overdraft.
    pub fn take_back(&mut self, name: &[u8], database: u8, image: images::Image, now: Timestamp) -> Result<(), Fault> {
        self.take_back_changed(name, database, image, None, now)
    }

    /// Works like `take_back`, with the changes from [`images::Images::take_changes`]: the disk log records them instead of the
    /// whole structure.
    ///
    /// # Errors
    /// Those of `take_back`.
    pub fn take_back_changed(
        &mut self,
        name: &[u8],
        database: u8,
        image: images::Image,
        changes: Option<&[u8]>,
        now: Timestamp,
    ) -> Result<(), Fault> {
        let mut buffer = KeyScratch::new();
        let Some(key) = Key::stored_name(name, database, &mut buffer) else { return Ok(()) };
        self.end_reservation(key.whole_hash(), database);
        let mut here = Here::new(self, database, now);
        match image {
            images::Image { is_changed: false, value: Some(images::Value { form: images::Form::Large(large), .. }) } => {
                // If the value was unpacked only for a read, its packed form stays.
                if let Some((_, found)) = here.find(&key).filter(|(_, found)| here.engine.log.is_large(found.location)) {
                    here.engine.log.return_large(found.location, large);
                }
                Ok(())
            }
            images::Image { is_changed: false, .. } => Ok(()),
            images::Image { value: None, .. } => {
                Here { is_returned: true, ..here }.remove(name);
                Ok(())
            }
            images::Image { value: Some(value), .. } => {
                let images::Value { kind, form, deadline, client_flags, .. } = value;
                let value = match form {
                    images::Form::Packed(ref bytes) => self.registry.value(kind, bytes),
                    images::Form::Large(large) => match changes {
                        Some(changes) => New::Changed(large, changes),
                        None => New::Large(large),
                    },
                };
                let put = Put { kind, value, deadline, client_flags };
                self.overdraw(|engine| Here { is_returned: true, ..Here::new(engine, database, now) }.put(name, put))
            }
        }
    }

    /// Whether a command must wait, because one of its keys is locked.
    #[cold]
    pub(crate) fn is_lent(&self, command: &Command<'_>) -> bool {
        let mut is_lent = self.lent.is_frozen;
        self.each_hash(command, |hash| is_lent |= self.is_key_locked(hash));
        is_lent || self.may_reach_loan(command)
    }

    /// Whether a command or transaction may access undeclared keys in a database that has locked keys.
    fn may_reach_loan(&self, command: &Command<'_>) -> bool {
        has_wide_call(command, |(call, words)| self.lent.has_loans_in(call.database) && self.may_reach(call, words))
    }

    /// Whether a command or transaction may access keys that `each_hash` does not visit.
    pub(crate) fn has_unnamed_keys(&self, command: &Command<'_>) -> bool {
        has_wide_call(command, |(call, words)| {
            self.may_reach(call, words) || self.registry.spec(call.number).is_some_and(records::is_delete)
        })
    }

    fn may_reach(&self, call: Call, words: &[u8]) -> bool {
        reach::of_call(self.registry, &self.scripts, call, words) > Some(Reach::Closed)
    }

    /// Releases those holds on a command's keys that began well after the command, which has been `Busy` for `waited_ms`.
    /// Otherwise a stream of pushes would starve it. Returns whether there were any.
    #[cold]
    pub(crate) fn lift_later_holds(&mut self, command: &Command<'_>, waited_ms: u64) -> bool {
        let is_later = |since: Timestamp| since.unix_ms.abs_diff(self.now.unix_ms) + OVERTAKEN_MS_MAX <= waited_ms;
        let mut hashes = self.awaited_among(command);
        hashes.retain(|hash| {
            self.lent.claims.get(hash).is_some_and(|claim| claim.loans == 0 && claim.held_since.is_some_and(is_later))
        });
        hashes.iter().for_each(|hash| self.lent.release(*hash));
        !hashes.is_empty()
    }

    /// Visits the whole hash of every key that a command or a transaction names.
    pub(crate) fn each_hash(&self, command: &Command<'_>, mut visit: impl FnMut(u64)) {
        self.each_key(command, |key| visit(key.whole_hash()));
    }

    /// Visits every key that a command or a transaction names.
    pub(in crate::engine) fn each_key(&self, command: &Command<'_>, mut visit: impl FnMut(&Key<'_>)) {
        if wide_call(command).is_none() {
            return visit(&command.key);
        }
        has_wide_call(command, |(call, words)| {
            _ = batch::each_key(self.registry, call, words, |database, name| {
                Key::named(name, database).iter().for_each(&mut visit);
            });
            false
        });
    }
}

/// The call of a command that may have several keys, or of a transaction.
fn wide_call(command: &Command<'_>) -> Option<Call> {
    match command.verb {
        Verb::Call(call) if call.has_more_keys || call.number == Call::EXEC => Some(call),
        _ => None,
    }
}

/// Whether `is_meant` holds for a command that may have several keys, or for a command of a transaction.
fn has_wide_call(command: &Command<'_>, mut is_meant: impl FnMut((Call, &[u8])) -> bool) -> bool {
    let Some(call) = wide_call(command) else { return false };
    let words = match command.value {
        Value::Bytes(bytes) => bytes,
        value => &value.to_vec(),
    };
    if call.number == Call::EXEC { batch::calls(words).any(is_meant) } else { is_meant((call, words)) }
}

/// Longest lock for blocked clients, in milliseconds. Serving them takes less than one. If their thread is busy for long, other
/// clients go ahead rather than fail at `limits::STARVED_MS_MAX`.
const HOLD_MS_MAX: u64 = crate::limits::STARVED_MS_MAX / 2;
/// Time for which later pushes and their blocked clients may overtake a command, in milliseconds.
const OVERTAKEN_MS_MAX: u64 = 10;
/// Capacity that an empty lock table keeps.
const CLAIMS_KEPT_MAX: usize = 256;
