//! The log of one shard: joins its engine and its storage, which do not know each other. Pure.
//!
//! ```text
//!   end_turn:   journal --> Log::append      then a slice of the first pass, of a rewrite, or of cleaning      Log::end_turn
//!   poll, told: the runtime does what the log asks --> durable position, and whether writes may go on --> engine
//! ```
//!
//! The journal is drained first, so all that is written from memory afterwards is the newest state of its key.
//!
//! Lives here: the order of a turn, and which old records still hold. In reading order: `records`, `saver`, `loader`, `duplicates`.
//! Not here: files (`disk`), system calls (`runtime`), generations (`node::disk`).

use std::collections::VecDeque;

use super::Shard;
use crate::arena::{Charge, Purpose};
use crate::command::Value;
use crate::disk::{Ask, Fault, Log, Position, Record, Syncing, Trouble};
use crate::engine::{Copier, Entries, Form, Gate, Target, is_planted};
use crate::limits;
use crate::time::{Monotonic, Timestamp};

mod duplicates;
mod last_stubs;
pub(super) mod loader;
pub(super) mod records;
mod saver;

use duplicates::Duplicates;
pub(crate) use last_stubs::{LastStubs, Role};
pub use loader::{LoadError, Loaded, Loader};
use records::record;
pub use saver::Saver;

/// Keeps the changes of one shard in a log.
pub struct Disk {
    log: Log,
    /// The log's buffers beyond their usual bound.
    charge: Charge,
    stage: Stage,
    /// Turns that are not durable yet: their position in the log and in the journal.
    turns: VecDeque<(Position, u64)>,
    /// The position in the journal of the last durable turn.
    synced: u64,
    /// Structures whose copy lies in the file that is being cleaned.
    copier: Copier,
    /// A pass that replaces all closed files.
    rewrite: Option<Box<Saver>>,
    duplicates: Duplicates,
    /// With values on flash: the bytes of the turns that have left no buffer for cleaning since its last slice.
    owed_bytes: usize,
    is_named: bool,
    refuses_writes: bool,
    takes_only_deletes: bool,
    /// The moment of the latest call.
    at: Monotonic,
}

/// Whether a replay of the log would give the memory back.
enum Stage {
    /// Not until this pass has ended,
    Passing(Box<Saver>),
    /// and this position is durable.
    Syncing(Position),
    /// Not until all files are cleaned of the items that the start has evicted or spilled.
    Cleaning,
    Whole,
}

impl Disk {
    /// Begins an empty log with a pass over all items.
    pub fn new(shard: &mut Shard, log: Log, syncing: Syncing) -> Self {
        let stage = Stage::Passing(Box::new(Saver::for_log(shard)));
        Self::open(shard, (log, syncing), stage, Entries::default())
    }

    /// Goes on with the log from which the shard has just been loaded.
    pub fn resume(shard: &mut Shard, mut log: Log, syncing: Syncing, loaded: Loaded) -> Self {
        let mut stage = Stage::Whole;
        if loaded.entries.is_incomplete || shard.engine.has_unlogged_forms() {
            log.clean_all();
            stage = Stage::Cleaning;
        }
        Self { duplicates: loaded.duplicates, ..Self::open(shard, (log, syncing), stage, loaded.entries) }
    }

    fn open(shard: &mut Shard, (log, syncing): (Log, Syncing), stage: Stage, entries: Entries) -> Self {
        let mut disk = Self {
            log,
            charge: Charge::new(Purpose::Log),
            stage,
            turns: VecDeque::new(),
            synced: 0,
            copier: Copier::new(Target::Log),
            rewrite: None,
            duplicates: Duplicates::default(),
            owed_bytes: 0,
            is_named: true,
            refuses_writes: false,
            takes_only_deletes: false,
            at: Monotonic::LONG_AGO,
        };
        disk.set_mode(shard, syncing);
        shard.engine.open_journal(entries);
        shard.engine.take_shown();
        shard.engine.want_sync();
        disk
    }

    /// Goes on in an empty log, with a pass over all items. Changes that were not durable become so with that pass.
    pub fn replace_log(&mut self, shard: &mut Shard, log: Log) {
        let syncing = if shard.engine.holds_answers() { Syncing::Always } else { Syncing::EverySecond };
        let Self { is_named, refuses_writes, takes_only_deletes, at, .. } = *self;
        *self = Self { is_named, refuses_writes, takes_only_deletes, at, ..Self::new(shard, log, syncing) };
        self.publish(shard);
    }

    /// Ends the log. Replies that wait for it may leave.
    pub fn close(self, shard: &mut Shard) {
        shard.engine.close_journal();
    }

    /// Logs the changes since the last call as one turn, and does a slice of other work. True if more of that can be done at once.
    pub fn end_turn(&mut self, shard: &mut Shard, now: Timestamp, at: Monotonic) -> bool {
        self.at = at;
        if let Some(mut turn) = shard.turn(now, at) {
            turn.write_notes();
        }
        if self.log.trouble().is_some_and(|trouble| trouble.is_final()) {
            // The next log begins with a pass over memory.
            shard.engine.drain_journal(now, |_| {});
            self.publish(shard);
            return false;
        }
        let (log, splits, clock) = (&mut self.log, is_planted!(shard.engine, TurnSplit), shard.engine.clock());
        let count = shard.engine.drain_journal(
            now,
            // Inlined, a short item goes from its entry to the frame without becoming a `Record`.
            #[inline(always)]
            |noted| {
                log.append(&record(noted));
                if splits {
                    log.end_turn(clock, at);
                }
            },
        );
        let position = shard.engine.journal_position();
        // Asked before the own work fills the buffers, so that clients get their share of a slow disk.
        let gate = self.gate();
        self.log.set_live_bytes(shard.engine.log_need_bytes());
        // A rewrite keeps pace with the clients even on a slow disk: until its end, long strings are logged whole.
        let keeps_pace = self.rewrite.is_some() && count > 0;
        if shard.engine.has_stubs() && !self.log.has_buffer() {
            self.owed_bytes = (self.owed_bytes + self.log.turn_bytes() as usize).min(limits::JOURNAL_TURN_BYTES_MAX);
        }
        let has_passed = (keeps_pace || self.has_work()) && self.work(shard, now, count);
        self.log.end_turn(shard.engine.clock(), at);
        if has_passed {
            self.stage = Stage::Syncing(self.log.appended());
        }
        if count > 0 {
            self.turns.push_back((self.log.appended(), position));
        }
        if shard.engine.take_sync_wish() || has_passed {
            self.log.sync_soon();
        }
        self.publish_durable(shard);
        self.set_gate(shard, gate);
        self.has_work()
    }

    /// The next thing that the disk is to do: see [`Log::poll`].
    #[inline]
    pub fn poll(&mut self, at: Monotonic) -> Option<Ask> {
        self.log.poll(at)
    }

    /// Takes the outcome of an ask, and tells the engine what follows from it.
    pub fn told(&mut self, shard: &mut Shard, ask: Ask, outcome: Result<usize, Fault>, at: Monotonic) {
        self.at = at;
        self.log.handle(ask, outcome, at);
        self.publish(shard);
    }

    /// When `poll` has something to ask at the latest.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.log.deadline()
    }

    /// Whether no turn is needed until the next command.
    pub fn is_idle(&self, shard: &Shard) -> bool {
        let is_synced = self.synced == shard.engine.journal_position() || shard.engine.has_disk_failed();
        is_synced && !self.has_work() && self.log.is_idle() && !self.log.awaits_epoch() && self.log.deadline().is_none()
    }

    /// Whether a start on the log would give the memory back as it is now.
    pub fn is_settled(&self, shard: &Shard) -> bool {
        !self.is_rewriting() && self.synced == shard.engine.journal_position()
    }

    /// Whether the pass that begins a log is not durable yet.
    pub fn is_rewriting(&self) -> bool {
        !matches!(self.stage, Stage::Whole)
    }

    /// Whether the log can be part of a series of epochs: a start could go back to any of them.
    pub(crate) fn takes_epochs(&self) -> bool {
        self.is_named && !self.is_rewriting() && !self.lacks_disk()
    }

    /// See [`Log::follow_epochs`].
    pub(crate) fn follow_epochs(&mut self, shard: &mut Shard, confirmed: Option<u64>, at: Monotonic) {
        self.log.follow_epochs(confirmed, at);
        self.publish_durable(shard);
    }

    /// Changes between `everysec` and `always`.
    pub fn set_mode(&mut self, shard: &mut Shard, syncing: Syncing) {
        shard.engine.hold_answers(matches!(syncing, Syncing::Always));
        self.log.set_syncing(syncing);
    }

    /// Says whether a start would read this log. While it would not, nothing counts as durable.
    pub fn set_named(&mut self, shard: &mut Shard, is_named: bool) {
        self.is_named = is_named;
        self.publish(shard);
    }

    /// Says whether the disk has room for a small log to grow until a rewrite from memory pays. Until then it is only cleaned.
    pub fn allow_rewrites(&mut self, allows: bool) {
        self.log.allow_rewrites(allows);
    }

    /// Refuses writes although this log works, or takes them again.
    pub fn refuse_writes(&mut self, shard: &mut Shard, refuses: bool) {
        self.refuses_writes = refuses;
        self.publish(shard);
    }

    /// Refuses the writes that need more room, or takes them again.
    pub(crate) fn take_only_deletes(&mut self, shard: &mut Shard, is_so: bool) {
        self.takes_only_deletes = is_so;
        self.publish(shard);
    }

    /// Whether writes that need more room are refused until the disk changes.
    pub(crate) fn lacks_disk(&self) -> bool {
        self.takes_only_deletes || self.log.trouble().is_some()
    }

    /// Lets reads go on although a resumed log cannot write its first turn. That turn has nothing that a restart would not find again.
    pub(crate) fn show_loaded(&mut self, shard: &mut Shard) {
        shard.engine.assume_durable();
    }

    /// Why writes are refused although the log has no trouble.
    pub(crate) fn refusal(&self, shard: &Shard) -> Option<&'static str> {
        match shard.engine.disk_behind_since() {
            Some(since) if self.at >= since + BEHIND_TOLD_MS => {
                Some("the disk does not keep up with the writes; check the disk")
            }
            _ if self.refuses_writes => Some("a new log is being written; wait for it"),
            // A start with a spent reserve serves before the keeper's first look names the folder and the size.
            _ => self.takes_only_deletes.then_some("the disk is full: only deletes go on; delete keys, or free some space"),
        }
    }

    /// The log, for its status.
    pub fn storage(&self) -> &Log {
        &self.log
    }

    /// The log, for orders.
    pub fn storage_mut(&mut self) -> &mut Log {
        &mut self.log
    }

    fn gate(&self) -> Gate {
        match self.log.trouble() {
            Some(trouble) if !matches!(trouble, Trouble::Bound { .. }) => Gate::Failed,
            _ if self.refuses_writes => Gate::Closed,
            Some(_) if self.log.has_buffer() => Gate::Full,
            None if self.takes_only_deletes && self.log.has_buffer() => Gate::DiskFull,
            // Clients that fill the buffers in each turn would let the log, and so the time of a start, follow the flash.
            None if self.owed_bytes > 0 && self.has_work() => Gate::Behind,
            None if self.log.has_room(self.at) => Gate::Open,
            _ => Gate::Behind,
        }
    }

    fn publish(&mut self, shard: &mut Shard) {
        self.publish_durable(shard);
        self.set_gate(shard, self.gate());
    }

    fn set_gate(&mut self, shard: &mut Shard, gate: Gate) {
        shard.engine.set_log_gate(gate, self.at);
        shard.engine.charge_buffers(&mut self.charge, self.log.excess_bytes());
    }

    fn publish_durable(&mut self, shard: &mut Shard) {
        let (durable, _) = self.log.durable();
        while let Some(&(_, position)) = self.turns.front().filter(|(turn, _)| *turn <= durable) {
            self.synced = position;
            self.turns.pop_front();
        }
        match self.stage {
            Stage::Syncing(end) if end <= durable => self.stage = Stage::Whole,
            Stage::Cleaning if !self.log.status().is_cleaning_all && self.log.is_settled() => self.stage = Stage::Whole,
            _ => {}
        }
        if self.is_named && !self.is_rewriting() {
            shard.engine.set_durable(self.synced);
        }
    }

    /// Whether a rewrite is under way or due.
    fn has_rewrite_work(&self) -> bool {
        self.rewrite.is_some() || self.log.wants_rewrite()
    }

    fn has_work(&self) -> bool {
        (matches!(self.stage, Stage::Passing(_))
            || !self.copier.is_empty()
            || self.log.wants_cleaning()
            || self.has_rewrite_work())
            && self.log.has_buffer()
            && !self.log.trouble().is_some_and(|trouble| trouble.is_final())
    }

    /// Does a slice of the pass or of cleaning, longer after a turn of many changes so as to stay ahead of them. True at the end of the pass.
    fn work(&mut self, shard: &mut Shard, now: Timestamp, changes_count: usize) -> bool {
        let mut batches = (SLICE_RECORDS + RECORDS_PER_CHANGE * changes_count) / limits::BATCH_COMMANDS_MAX;
        let owed_bytes = std::mem::take(&mut self.owed_bytes);
        if let Stage::Passing(saver) = &mut self.stage {
            return saver.step(shard, now, batches * BATCH_BYTES, &mut |record| _ = self.log.append(&record));
        }
        if self.has_rewrite_work() {
            self.rewrite_slice(shard, now, (batches * BATCH_BYTES).max(self.log.turn_bytes() as usize));
            return false;
        }
        if shard.engine.has_stubs() {
            batches += (owed_bytes + self.log.turn_bytes() as usize) / NEW_BYTES_PER_STUB_BATCH;
        }
        let was_holding = !self.copier.is_empty();
        while batches > 0 && self.has_work() && !self.log.wants_rewrite() {
            if self.copier.is_empty() {
                self.clean_batch(shard, now);
                batches -= 1;
                continue;
            }
            let Some(bytes) = self.copier.step(&mut shard.engine, &mut |noted| self.log.append_again(&record(noted))) else {
                break;
            };
            batches = batches.saturating_sub(bytes.div_ceil(BATCH_BYTES));
            self.log.hold_files(!self.copier.is_empty());
            if was_holding && self.copier.is_empty() {
                // Files are given up only at the end of a turn that holds none.
                break;
            }
        }
        false
    }

    /// Begins a rewrite, appends about so many bytes of it, and ends it when all are there. It is the pass of a new log, behind the old files.
    fn rewrite_slice(&mut self, shard: &mut Shard, now: Timestamp, bytes: usize) {
        let mut saver = self.rewrite.take().unwrap_or_else(|| {
            self.log.begin_rewrite();
            // The pass leaves newer versions to the journal, so no patch may build on a copy in the old files.
            shard.engine.allow_patches(is_planted!(shard.engine, PatchesDuringRewrite));
            Box::new(Saver::for_log(shard))
        });
        if !self.log.has_rewrite() {
            shard.engine.end_copy(Target::Log);
            return shard.engine.allow_patches(true);
        }
        if !saver.step(shard, now, bytes, &mut |record| self.log.append_again(&record)) {
            return self.rewrite = Some(saver);
        }
        self.log.end_rewrite();
        // Cleaning would drop the only record that such an item has now.
        if !is_planted!(shard.engine, DuplicatesOutliveRewrite) {
            self.duplicates = Duplicates::default();
        }
    }

    /// Appends again what still holds of some of the oldest records. Nothing is older, so deletes and changes end here.
    fn clean_batch(&mut self, shard: &mut Shard, now: Timestamp) {
        let Self { log, copier, duplicates, at, stage, .. } = self;
        let whole = if matches!(stage, Stage::Cleaning) && shard.engine.has_unlogged_forms() { Form::Any } else { Form::Whole };
        log.clean(limits::BATCH_COMMANDS_MAX, &mut |records, log| {
            let records: loader::Batch<'_> = records.collect();
            shard.engine.prepare(records.iter().filter_map(loader::key_of));
            for old in &records {
                let engine = &shard.engine;
                let holds = match *old {
                    Record::Item { ref replica, .. } | Record::Stub { ref replica, .. } if !duplicates.take(replica) => {
                        let form = match (old, replica.value) {
                            (Record::Stub { .. }, Value::Bytes(stub)) => Form::Stub(stub),
                            _ => whole,
                        };
                        engine.save_again(replica, form, copier, |noted| _ = log.append(&record(noted)));
                        false
                    }
                    Record::Note { topic: records::BEGIN, version, bytes } => {
                        engine.copy_again(bytes, version, whole, copier, |noted| _ = log.append(&record(noted)));
                        false
                    }
                    Record::Note { topic: records::RING, bytes, .. } => {
                        shard.turn(now, *at).is_some_and(|turn| turn.needs_note(bytes))
                    }
                    Record::Note { topic: records::UNSAVED, bytes, .. } => engine.needs_unsaved_note(bytes),
                    Record::Fence(version) => version == engine.fence(),
                    Record::FlushAt(at) => Some(at) == engine.planned_flush(),
                    _ => records::partition_fence(old).is_some_and(|(id, version)| version == engine.fence_at(id)),
                };
                if holds {
                    log.append(old);
                }
            }
            if !copier.is_empty() {
                log.hold_files(true);
            }
        });
    }
}

/// Writes that wait for the disk are refused after `STARVED_MS_MAX`. The status says so a second earlier.
const BEHIND_TOLD_MS: u64 = limits::STARVED_MS_MAX - 1000;
/// Old records that a turn looks at, and how many more for each of its changes.
const SLICE_RECORDS: usize = 64;
const RECORDS_PER_CHANGE: usize = 4;
/// With values on flash, one new value fills as much of the log as dozens of stubs, so cleaning must keep pace by bytes. A batch
/// of stubs takes about 800, and a log of 2.25 times its live bytes passes 1.8 old bytes for each new one.
const NEW_BYTES_PER_STUB_BATCH: usize = 384;
/// Bytes of a pass or of a structure that count as much work as a batch of old records.
const BATCH_BYTES: usize = 4 << 10;
