//! The journal: collects one shard's changes for the disk log, and tracks which of them are durable.
//!
//! ```text
//!   write, delete, eviction --> | entry | entry | entry |  --end of the turn-->  records of the log
//!
//!   positions:   .. durable | synced soon .. | this turn's entries | position
//! ```
//!
//! Every change of memory but an expiry is an entry, an eviction too. So a replay in log order restores the memory, and a key
//! that is absent from memory is absent from the log: a delete that misses, `FLUSHDB` and a purge need no record of their own.
//!
//! Lives here: positions, which replies wait for a position, and whether writes are admitted. In reading order: `entries` (the
//! changes of one turn), `structures` (long collections), `chains` (long strings), `stubs` (values on flash), `saving` (unchanged
//! items), `restoring` (recovery), `presizing` (the index during recovery).
//! Not here: bytes and files (`crate::disk`), the connection between journal and log (`shard::Disk`).

use std::collections::HashMap;

use super::{Engine, FenceId};
use crate::call::{Fault, batch};
use crate::command::{Call, Command, Error, Replica, Reply, Set, Typing, Value, Verb};
use crate::key::Key;
use crate::limits;
use crate::time::{Expiry, Monotonic, Timestamp};
use crate::version::Version;

mod chains;
mod entries;
mod presizing;
mod restoring;
mod saving;
mod structures;
mod stubs;

pub(crate) use entries::Entries;
use entries::{Copied, What};
pub(crate) use restoring::{Overflow, Restored};
pub(crate) use saving::{Pass, Pour};
pub(crate) use structures::{Copier, Target};
pub(crate) use stubs::{ColdStep, Form};

/// The error reply to a write while the disk fails.
pub const DISK_FAILED: &str =
    "MISCONF writes are refused because --data_dir is full or cannot be written; see the log of the node";
/// The error reply to a write that has waited too long for the disk.
pub const DISK_SLOW: &str = "MISCONF the disk of --data_dir does not keep up with the writes; try again";

/// The journal of one engine.
#[derive(Default)]
pub(super) struct Journal {
    pub is_on: bool,
    /// Commands must pass `Engine::guard`.
    pub is_guarding: bool,
    /// The log or a snapshot needs the changes of structures.
    pub is_following: bool,
    /// Recovery is loading: only evictions are journaled.
    pub is_loading: bool,
    /// Hash in the index of a key that is rewritten with the same version and content, which the log must not get twice.
    pub unlogged_hash: Option<u64>,
    presizing: presizing::Presizing,
    holds_answers: bool,
    gate: Gate,
    /// Since when the log has kept the gate at `Behind`.
    behind_since: Option<Monotonic>,
    entries: Entries,
    /// Bytes that were logged since writes began to wait.
    overrun_bytes: usize,
    position: u64,
    durable: u64,
    /// `durable` is ahead of the log: see `Engine::assume_durable`.
    is_durable_assumed: bool,
    /// See the methods `Engine::hold_regions` and `Engine::has_unlogged_forms`.
    holds_regions: bool,
    has_unlogged_forms: bool,
    /// See `Engine::take_shown`.
    shown: u64,
    /// While replies wait for syncs: the position of each key's last change that is not durable, by the hash of the whole key.
    unsynced: HashMap<u64, u64, ahash::RandomState>,
    /// The position of the last change that concerns all keys.
    flushed: u64,
    wants_sync: bool,
    /// The structures that are being copied, by `Target`.
    copies: [Option<Box<structures::Progress>>; 2],
    pub chains: chains::Chains,
    /// Recovery has found no memory for the patches of a string that may not be evicted.
    has_lost_precious: bool,
    pub changes_count: u64,
    pub refused_count: u64,
    #[cfg(feature = "planted_faults")]
    mistake: Option<JournalMistake>,
}

/// Whether writes are admitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Gate {
    #[default]
    Open,
    /// Writes wait for the disk.
    Behind,
    /// The log is at its size limit. Writes are refused, except those that remove data: only they can free space.
    Full,
    /// The disk has no space. Writes are refused as under `Full`.
    DiskFull,
    /// Writes are refused, although this core's log works.
    Closed,
    /// Writes are refused, and nothing becomes durable.
    Failed,
}

/// One record for a log or a snapshot, in the engine's types. Keys are not hashed.
#[derive(Clone, Copy)]
pub(crate) enum Noted<'e> {
    /// An item or a tombstone, and its use count.
    Item(Replica<'e>, u8),
    /// The same for an item on flash. The value is its encoded stub.
    Stub(Replica<'e>, u8),
    /// The string of this version follows, and later patches may move its expiry.
    Renewable(Version),
    /// The parts of a structure follow. `copy` names this copy of it.
    Begin {
        key: &'e [u8],
        copy: Version,
    },
    Part(Replica<'e>, Part),
    /// The value holds the changes of a structure, or the patches of a string, since `base`.
    Change {
        replica: Replica<'e>,
        base: Version,
    },
    /// The key has neither an item nor a tombstone any more.
    Dropped(Key<'e>),
    /// A record was deleted: the key of its tombstone, and its version.
    Cover(&'e [u8], Version),
    Fence(Version),
    PlannedFlush(Option<Timestamp>),
    PartitionFence(FenceId, Version),
    /// See `Engine::journal_ring_note`.
    Ring(&'e [u8]),
    /// See `upstream::writes::log_entries`.
    Unsaved(&'e [u8]),
}

/// The position of a part in a structure's copy.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    pub index: u32,
    pub is_last: bool,
    /// Length of the structure's packed form.
    pub total_bytes: u64,
}

/// Faults that a test injects, to check that an invariant catches them.
#[cfg(feature = "planted_faults")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JournalMistake {
    /// An evicted item stays in the log, so a later delete misses it.
    EvictionUnlogged,
    /// A read shows a write that is not durable.
    ReadNotHeld,
    /// Cleaning drops the copy of a structure that later changes need.
    StructureNotMoved,
    /// Changes between two parts of a copy are left out.
    ChangesNotFollowed,
    /// After a restart, versions continue directly after the last one in the log.
    NoVersionLimit,
    /// Each record is a turn of its own.
    TurnSplit,
    /// A long string is logged by patches while the file with its last whole copy is about to be retired.
    PatchesDuringRewrite,
    /// An item that recovery has found twice still counts as a duplicate after a rewrite.
    DuplicatesOutliveRewrite,
    /// A stub is logged while its value is only in a write buffer.
    StubBeforeSync,
    /// A region of the flash tier is reused before the records that emptied it are durable.
    RegionReusedEarly,
    /// A value that returns from flash to memory keeps its stub in the log.
    PromotionUnlogged,
}

/// Whether an engine has an injected fault. Always false without the feature `planted_faults`.
macro_rules! is_planted {
    ($engine:expr, $mistake:ident) => {{
        #[cfg(feature = "planted_faults")]
        let is_planted = $engine.has_mistake($crate::engine::JournalMistake::$mistake);
        #[cfg(not(feature = "planted_faults"))]
        let is_planted = false;
        is_planted
    }};
}
pub(crate) use is_planted;

#[cfg(feature = "planted_faults")]
impl Engine {
    /// Injects this fault from now on.
    pub fn plant(&mut self, mistake: JournalMistake) {
        self.journal.mistake = Some(mistake);
    }

    pub(crate) fn has_mistake(&self, mistake: JournalMistake) -> bool {
        self.journal.mistake == Some(mistake)
    }
}

/// Methods for connections and the cluster.
impl Engine {
    /// Whether changes go to a log.
    #[inline]
    pub fn has_journal(&self) -> bool {
        self.journal.is_on
    }

    /// Whether a reply may be sent only when all data that it shows is durable: `--durability always`.
    #[inline]
    pub fn holds_answers(&self) -> bool {
        self.journal.holds_answers
    }

    /// The position that covers every change so far. It never decreases.
    #[inline]
    pub fn journal_position(&self) -> u64 {
        self.journal.position
    }

    /// Whether some changes have not gone to the log yet.
    pub(crate) fn has_unlogged_changes(&self) -> bool {
        !self.journal.entries.is_empty()
    }

    /// All changes up to this position are synced, or no log is kept any more.
    #[inline]
    pub fn durable_position(&self) -> u64 {
        self.journal.durable
    }

    /// The position that the replies since the last call must wait for; 0 if they may be sent at once.
    #[inline]
    pub fn take_shown(&mut self) -> u64 {
        let shown = std::mem::take(&mut self.journal.shown);
        if shown > self.journal.durable { shown } else { 0 }
    }

    /// Requests a sync at the end of this turn, and returns the position that it will cover.
    pub fn want_sync(&mut self) -> u64 {
        self.journal.wants_sync = self.journal.position > self.journal.durable;
        self.journal.position
    }

    /// Whether the disk takes writes now.
    ///
    /// # Errors
    /// [`Fault::Busy`] while the disk is behind; the error [`DISK_FAILED`] while it fails.
    #[inline]
    pub fn may_write(&self) -> Result<(), Fault> {
        match self.journal.gate {
            Gate::Open => Ok(()),
            Gate::Behind => Err(Fault::Busy),
            Gate::Full | Gate::DiskFull | Gate::Closed | Gate::Failed => Err(Fault::Line(DISK_FAILED)),
        }
    }

    /// Whether this core's log, or that of another core, cannot be written for a fault of the disk.
    pub(crate) fn has_failed_log(&self) -> bool {
        matches!(self.journal.gate, Gate::DiskFull | Gate::Closed | Gate::Failed)
    }

    /// Whether the disk takes a flush or a delete now. Unlike other writes, these continue while the log is at its size limit.
    ///
    /// # Errors
    /// The errors of `may_write`.
    pub fn may_remove(&self) -> Result<(), Fault> {
        if matches!(self.journal.gate, Gate::Full | Gate::DiskFull) { Ok(()) } else { self.may_write() }
    }

    /// Whether writes are `Busy` because of the disk.
    pub fn waits_for_disk(&self) -> bool {
        self.journal.gate == Gate::Behind
    }

    /// Since when writes have been `Busy` because of the disk, if they are.
    pub(crate) fn disk_behind_since(&self) -> Option<Monotonic> {
        self.journal.behind_since.filter(|_| self.waits_for_disk())
    }

    /// The error of a command that this engine has answered `Busy` for as long as it may wait.
    #[cold]
    pub(crate) fn timeout_error(&self) -> Error {
        match () {
            () if self.is_flash_slow() => Error::Line(super::flash::SLOW),
            () if self.waits_for_disk() => Error::Line(DISK_SLOW),
            () => Error::OutOfMemory,
        }
    }

    /// Whether writes wait for the next turn, because this one has too many changes.
    pub(crate) fn has_full_journal(&self) -> bool {
        self.journal.entries.record_bytes > limits::JOURNAL_TURN_BYTES_MAX
    }

    /// Whether the durable position stands still because the disk fails.
    pub fn has_disk_failed(&self) -> bool {
        self.journal.gate == Gate::Failed
    }

    /// Writes, deletes and flushes since the start, with a log or without.
    pub fn changes_count(&self) -> u64 {
        self.journal.changes_count
    }

    /// Writes that were answered with [`DISK_FAILED`].
    pub fn refused_writes_count(&self) -> u64 {
        self.journal.refused_count
    }

    /// Whether commands should report their changes to structures.
    #[inline]
    pub fn follows_changes(&self) -> bool {
        self.journal.is_following
    }
}

/// Methods for the owner of the log.
impl Engine {
    /// Journals changes from now on, after the entries that recovery has left.
    pub(crate) fn open_journal(&mut self, mut entries: Entries) {
        self.journal.chains = entries.chains.take().map(|chains| *chains).unwrap_or_default();
        (self.journal.is_on, self.journal.entries) = (true, entries);
        self.arena.set_has_log(true);
        self.journal.review();
        // The first turn of a log saves the clock, before any client sees a version above the old clock.
        self.note_planned_flush();
    }

    /// Stops journaling, and releases all waiting replies.
    pub(crate) fn close_journal(&mut self) {
        self.set_durable(self.journal.position);
        self.arena.set_has_log(false);
        let journal = &mut self.journal;
        (journal.is_on, journal.holds_answers, journal.wants_sync) = (false, false, false);
        (journal.gate, journal.entries) = (Gate::Open, Entries::default());
        journal.chains = chains::Chains::default();
        self.end_copy(Target::Log);
    }

    /// Allows or forbids logging long strings by their patches. The end of a pass over all items allows it again.
    pub(crate) fn allow_patches(&mut self, allows: bool) {
        if allows { self.journal.chains.is_on = true } else { self.journal.chains.turn_off() }
    }

    pub(crate) fn hold_answers(&mut self, holds: bool) {
        if holds && !self.journal.holds_answers {
            // The keys of earlier changes are not known.
            self.close_gate();
            self.journal.flushed = self.want_sync();
        }
        self.journal.holds_answers = holds;
        self.journal.review();
    }

    pub(super) fn gate(&self) -> Gate {
        self.journal.gate
    }

    pub(crate) fn set_gate(&mut self, gate: Gate) {
        self.journal.gate = gate;
        self.journal.review();
    }

    /// Sets the gate as the log demands at this moment. `set_gate` alone is for a command that passes it, and restores it.
    pub(crate) fn set_log_gate(&mut self, gate: Gate, at: Monotonic) {
        self.journal.behind_since = (gate == Gate::Behind).then(|| self.journal.behind_since.unwrap_or(at));
        self.set_gate(gate);
    }

    pub(crate) fn set_durable(&mut self, position: u64) {
        let Journal { durable, is_durable_assumed, unsynced, .. } = &mut self.journal;
        *is_durable_assumed &= position < *durable;
        if position > *durable {
            *durable = position;
            let count = unsynced.len();
            unsynced.retain(|_, changed| *changed > position);
            unsynced.shrink_to(UNSYNCED_KEPT_MIN.max(4 * count));
        }
    }

    /// Lets all replies go although the log is not synced. The regions of the flash tier still wait for that sync.
    pub(crate) fn assume_durable(&mut self) {
        self.set_durable(self.journal.position);
        self.journal.is_durable_assumed = true;
    }

    pub(crate) fn take_sync_wish(&mut self) -> bool {
        std::mem::take(&mut self.journal.wants_sync)
    }
}

/// Methods for the engine's own paths.
impl Engine {
    /// Returns the reply to a write that the disk cannot take. Otherwise records the position that the
    /// command's reply must wait for.
    pub(super) fn guard(&mut self, command: &Command<'_>) -> Option<Reply<'static>> {
        if self.journal.gate != Gate::Open && !command.verb.effect().is_read() && !self.makes_room(command) {
            return Some(if self.pass_gate() == Err(Fault::Busy) {
                Reply::Busy
            } else {
                Reply::Error(Error::Line(DISK_FAILED))
            });
        }
        if self.may_show_unsynced() {
            let mut shown = self.journal.shown;
            self.each_hash(command, |hash| shown = shown.max(self.journal.position_of(hash)));
            self.journal.shown = shown;
        }
        None
    }

    /// Whether the log is at its size limit, and this write can only remove keys or elements.
    fn makes_room(&self, command: &Command<'_>) -> bool {
        let removes = |call: Call| {
            self.registry
                .spec(call.number)
                .is_some_and(|spec| REMOVING.iter().any(|word| spec.name.contains(word)) && !spec.name.contains("push"))
        };
        matches!(self.journal.gate, Gate::Full | Gate::DiskFull)
            && match (command.verb, command.value) {
                (Verb::Delete(delete), _) => !delete.invalidate && !delete.drop_value,
                (Verb::Call(call), Value::Bytes(words)) if call.number == Call::EXEC => {
                    batch::calls(words).all(|(call, _)| !call.writes || removes(call))
                }
                (Verb::Call(call), _) => removes(call),
                _ => false,
            }
    }

    pub(super) fn is_loading(&self) -> bool {
        self.journal.is_loading
    }

    /// Checks `may_write`, and counts a refusal.
    #[inline]
    pub(super) fn pass_gate(&mut self) -> Result<(), Fault> {
        self.may_write().inspect_err(|fault| self.journal.refused_count += u64::from(*fault != Fault::Busy))
    }

    /// Whether a replica from another node may be written. Its sender cannot wait and would keep a hint, so replicas are still
    /// accepted for a while when clients wait.
    #[inline]
    pub(super) fn takes_copies(&mut self) -> bool {
        self.pass_gate().is_ok() || (self.waits_for_disk() && self.journal.overrun_bytes < limits::JOURNAL_TURN_BYTES_MAX)
    }

    /// Runs work that cannot be repeated later, even though the disk is behind.
    pub(super) fn without_waiting<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        if !self.waits_for_disk() {
            return work(self);
        }
        self.set_gate(Gate::Open);
        let result = work(self);
        self.set_gate(Gate::Behind);
        result
    }

    /// Records that a reply will reveal this stored key, or its absence.
    #[inline]
    pub(super) fn show_key(&mut self, key: &[u8]) {
        if self.may_show_unsynced() {
            self.journal.show(key);
        }
    }

    /// Records that a reply will depend on all keys.
    pub(super) fn show_all(&mut self) {
        if self.journal.holds_answers {
            self.journal.shown = self.journal.position;
        }
    }

    #[inline]
    pub(super) fn may_show_unsynced(&self) -> bool {
        self.journal.holds_answers && self.journal.position > self.journal.durable && !is_planted!(self, ReadNotHeld)
    }
}

impl Journal {
    /// Journals a plain string that has overwritten an old one.
    #[inline(always)]
    pub fn note_set(&mut self, key: (&[u8], u64), version: Version, set: &Set<'_>, expiry: Expiry) {
        self.changes_count += 1;
        if self.is_on {
            self.enter_value(
                key,
                version,
                set.value,
                Copied { client_flags: set.client_flags, expiry, typing: Typing::default() },
            );
        }
    }

    #[inline(never)]
    fn enter_value(&mut self, (key, hash): (&[u8], u64), version: Version, value: &[u8], copied: Copied) {
        if value.len() > COPIED_BYTES_MAX {
            return self.enter_key(key, hash, version, value.len());
        }
        self.enter(What::Copied(copied), (key, hash), version, value);
    }

    #[inline(never)]
    fn enter_key(&mut self, key: &[u8], hash: u64, version: Version, value_bytes: usize) {
        self.chains.end(key);
        if !self.entries.ends_with(hash) {
            self.entries.record_bytes += value_bytes;
        }
        self.enter(What::Key, (key, hash), version, &[]);
    }

    /// Adds an entry that the reply of the running command waits for.
    #[inline(always)]
    fn enter(&mut self, what: What, (key, hash): (&[u8], u64), version: Version, value: &[u8]) {
        self.entries.push(what, (key, hash), version, value);
        self.position += 1;
        if self.holds_answers {
            self.hold(key, hash);
        }
        if self.entries.record_bytes > limits::JOURNAL_TURN_BYTES_MAX && self.gate == Gate::Open {
            (self.gate, self.is_guarding) = (Gate::Behind, true);
        }
    }

    #[inline(never)]
    fn hold(&mut self, key: &[u8], hash: u64) {
        self.shown = self.position;
        // Unlike a key with an empty name, an entry without a key has no hash.
        if !key.is_empty() || hash != 0 {
            self.unsynced.insert(Key::new(key).whole_hash(), self.position);
        }
    }

    fn enter_keyless(&mut self, what: What, version: Version, value: &[u8]) {
        if self.is_on {
            self.enter(what, (&[], 0), version, value);
        }
    }

    /// Journals that a logged key has left memory. Only replies about that key wait for the entry.
    fn enter_loss(&mut self, key: &[u8], hash: u64) {
        if self.is_on {
            let shown = self.shown;
            self.enter_key(key, hash, Version::NONE, 0);
            self.shown = shown;
        } else if self.entries.record_bytes < limits::LOAD_EVICTIONS_BYTES_MAX {
            self.entries.push(What::Key, (key, hash), Version::NONE, &[]);
        } else {
            self.entries.is_incomplete = true;
        }
    }

    /// Derives the flags that the hot paths test.
    fn review(&mut self) {
        self.is_guarding = self.holds_answers || self.gate != Gate::Open;
        self.is_following = self.is_on || self.copies.iter().any(Option::is_some);
    }

    #[inline(never)]
    fn show(&mut self, key: &[u8]) {
        self.shown = self.shown.max(self.position_of(Key::new(key).whole_hash()));
    }

    /// The position from which the state of a key is durable.
    fn position_of(&self, whole_hash: u64) -> u64 {
        self.unsynced.get(&whole_hash).map_or(self.flushed, |position| self.flushed.max(*position))
    }
}

/// Substrings of the names of commands that remove data. No flag distinguishes these commands from `EXPIRE`, which could
/// grow the log without end.
const REMOVING: [&str; 5] = ["del", "unlink", "pop", "rem", "trim"];
/// Longest value that is copied into its entry, in bytes.
const COPIED_BYTES_MAX: usize = 256;
/// The number of keys for which the table of unsynced changes always keeps its memory.
const UNSYNCED_KEPT_MIN: usize = 128;
