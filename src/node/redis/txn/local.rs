//! Borrows keys from the cores of a standalone node for a command on several cores. A borrowed key is locked until it is given back.
//!
//! ```text
//!   borrow --a core has no memory--> give back: rejected, and nothing was done
//!      +-----a key has arrived for waiters--> give back, serve them, borrow again
//!      +--> run on the copies, within the cores' bounds --> give back, over the memory limit if need be
//! ```
//!
//! The thread waits for cores without a timeout: a core lends a large structure itself, not a copy, so a late reply would lose it.
//!
//! Lives here: moving keys between their cores and the transaction thread. Not here: the engine's side
//! (`engine::commands::redis::key_locks`), keys of a ring (`ring`).

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use crossbeam_channel::{RecvTimeoutError, bounded};

use super::cold_keys::{self, Loan};
use super::cross_database::Queued;
use super::tracking::TrackedReads;
use super::{Precedence, Ran, Transactions, blocking, engines, out_of_memory, version_in};
use crate::call::batch::{self, Batch};
use crate::call::images::{Bounds, Growth, Image, Images, Saved};
use crate::call::scripts::BUSY;
use crate::call::words::with_words;
use crate::call::{Fault, Protocol, Registry, flag};
use crate::channel;
use crate::engine::DISK_SLOW;
use crate::engine::flash::CopyNeed;
use crate::key::KeyName;
use crate::node::disk::Fsync;
use crate::resp::errors::STORED_IN_PART_REPLY;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::shared::core_set::CoreSet;
use crate::time::Timestamp;
use crate::types::blocking::Blocking;

/// Facts that the cores need when they take their keys back.
#[derive(Default)]
pub(super) struct Notes {
    /// The keys that the client blocks on.
    pub awaited: HashSet<KeyName>,
    /// The keys whose changes the client tracks.
    pub tracked: TrackedReads,
    /// The source key of a move. It changes only after the target is durable.
    pub source: Option<KeyName>,
}

/// The memory and the disk access that commands need.
pub(super) struct Demand {
    pub growth: Growth,
    pub writes: bool,
    /// Whether a command may write without declaring it, so that the copies always need their memory bounds.
    pub has_script: bool,
    /// The start time of a script that borrows keys while it runs. Keys that have expired since then are still lent.
    pub moment: Option<Timestamp>,
    /// The keys of which the commands need more than the header. `None` for the values of all keys.
    pub needed: Option<BTreeMap<KeyName, CopyNeed>>,
}

impl Demand {
    pub fn of(registry: &'static Registry, batch: &Batch) -> Self {
        let mut specs = batch::calls(&batch.bytes).filter_map(|(call, _)| registry.spec(call.number));
        Self {
            growth: Growth::of(registry, &batch.bytes),
            writes: specs.any(|spec| spec.flags & flag::WRITE != 0),
            has_script: false,
            moment: None,
            needed: None,
        }
    }

    /// As `of`, with the targets of `MOVE` and `COPY` in other databases.
    fn with_targets(transactions: &Transactions, batch: &Batch) -> Self {
        let needed = cold_keys::needed_in_copies(transactions, batch);
        let mut demand = Self { needed, ..Self::of(transactions.registry, batch) };
        for target in Queued::all(transactions, batch).filter_map(Queued::target) {
            demand.growth.add(target.database, target.name.len());
        }
        demand
    }
}

/// The result of `lend`. All keys are locked, whatever has failed.
pub(super) struct Lent {
    /// The copies, by database.
    pub images: HashMap<u8, Images>,
    /// Why the commands cannot run.
    pub room: Result<(), Fault>,
    /// The keys whose values could not be read from flash, each with its error. They have no copies.
    pub unread: BTreeMap<KeyName, &'static str>,
}

/// The timeout and the remaining retries of one command that waits for memory or for the disk.
pub(super) struct Retries {
    start: Instant,
    tries_left: u32,
}

impl Retries {
    pub fn new() -> Self {
        Self { start: Instant::now(), tries_left: ROOM_TRIES_MAX }
    }

    /// Sleeps if the fault is transient and time remains. Returns whether to retry on these cores.
    pub fn waits_out(&mut self, transactions: &Transactions, cores: impl Iterator<Item = usize>, fault: &Fault) -> bool {
        match fault {
            Fault::Line(DISK_SLOW) if self.start.elapsed() < DISK_TIMEOUT => {}
            Fault::Busy if self.tries_left > 0 => self.tries_left -= 1,
            _ => return false,
        }
        cores.collect::<BTreeSet<_>>().into_iter().for_each(|core| engines::wake(transactions, core));
        std::thread::sleep(ROOM_PAUSE);
        true
    }
}

/// Executes a command or a transaction on these keys, each with its core.
pub(super) fn execute(
    transactions: &mut Transactions,
    keys: &BTreeMap<KeyName, usize>,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    transaction: Option<Protocol>,
    precedence: Precedence,
) -> Ran {
    let mut images = match borrow(transactions, keys, &Demand::with_targets(transactions, batch), precedence) {
        Ok(images) => images,
        Err(answer) => return Ran::Answered(answer),
    };
    let ran = transactions.run_on(&mut images, batch, watched, transaction);
    let source = transaction.is_none().then(|| source_of_move(transactions, batch)).flatten();
    let mut notes = Notes { source, tracked: TrackedReads::of(transactions.registry, batch), ..Notes::default() };
    if matches!(ran, Ran::Waits(..)) {
        notes.awaited.extend(Blocking::new(transactions.registry, batch.clone()).awaited_keys());
    }
    let mut overtaken = CoreSet::default();
    if matches!(precedence, Precedence::Waiter { .. } | Precedence::Undo) {
        keys.values().for_each(|&core| overtaken.insert(core));
    }
    transactions.tell_events_ahead_of(overtaken);
    if give_back(transactions, keys, images, &notes) { ran } else { Ran::Answered(STORED_IN_PART_REPLY.to_vec()) }
}

/// Returns the source key of a move whose data must survive a crash. Moves of one element are too frequent for a sync of their
/// own, so they count only if every write is synced.
fn source_of_move(transactions: &Transactions, batch: &Batch) -> Option<KeyName> {
    let (call, words) = batch::calls(&batch.bytes).next()?;
    let is_guarded = match transactions.registry.spec(call.number)?.name {
        "rename" | "renamenx" => true,
        "lmove" | "blmove" | "rpoplpush" | "brpoplpush" | "smove" => transactions.persistence.fsync() == Fsync::Always,
        _ => false,
    };
    let first = |words: &[&[u8]]| Some(KeyName { database: call.database, name: (*words.get(1)?).into() });
    is_guarded.then(|| with_words(words, call.is_line, first))?
}

/// Checks that there is memory for a whole transaction that executes in several runs. The error is the client's reply.
pub(super) fn admit(transactions: &mut Transactions, batch: &Batch) -> Result<(), Vec<u8>> {
    let (keys, demand) = (transactions.keys_of(batch), Demand::with_targets(transactions, batch));
    let images = borrow(transactions, &keys, &demand, Precedence::Newcomer)?;
    give_back(transactions, &keys, images, &Notes::default()).then_some(()).ok_or_else(out_of_memory)
}

/// Locks these keys until `give_back`, and returns their copies by database. The error is the client's reply.
pub(super) fn borrow(
    transactions: &mut Transactions,
    keys: &BTreeMap<KeyName, usize>,
    demand: &Demand,
    precedence: Precedence,
) -> Result<HashMap<u8, Images>, Vec<u8>> {
    let goes_first = |key: &&KeyName| precedence == Precedence::Newcomer && transactions.waiters().awaits(key);
    let mut awaited: Vec<KeyName> = keys.keys().filter(goes_first).cloned().collect();
    let mut retries = Retries::new();
    if demand.writes || demand.has_script {
        await_epochs(transactions, precedence);
    }
    loop {
        if precedence == Precedence::Newcomer && needs_busy_core(transactions, keys) {
            return Err(busy());
        }
        let Lent { images, room, unread } = lend(transactions, keys, demand, precedence);
        let room = unread.into_values().next().map_or(room, |line| Err(Fault::Line(line)));
        // The key's arrival is queued behind this request. The key stays locked until then, so it is served here at most once.
        let arrived: Vec<KeyName> = awaited.extract_if(.., |key| version_in(&images, key) != 0).collect();
        if arrived.is_empty() && room.is_ok() {
            return Ok(images);
        }
        give_back(transactions, keys, images, &Notes::default());
        blocking::serve(transactions, &arrived);
        match room {
            Ok(()) => {}
            Err(fault) if retries.waits_out(transactions, keys.values().copied(), &fault) => {}
            Err(Fault::Line(line)) => return Err(format!("-{line}\r\n").into_bytes()),
            Err(_) => return Err(out_of_memory()),
        }
    }
}

/// Under `--durability always`, waits until the logs have epochs, without which a crash could keep a part of the request. A
/// blocked client's command does not wait: a batch may be waiting for it, and its move is synced in two steps.
fn await_epochs(transactions: &Transactions, precedence: Precedence) {
    let Transactions { cores, persistence, .. } = transactions;
    let Some(sequencer) = cores.shared.services.multi_core.sequencer.get().filter(|_| persistence.fsync() == Fsync::Always)
    else {
        return;
    };
    while !sequencer.admit_spanning(cores.shared.clock.at()) && precedence == Precedence::Newcomer {
        let idle = (0..cores.inboxes.len()).filter(|&core| cores.inboxes[core].is_empty());
        idle.for_each(|core| transactions.tell(core, |core| _ = core.run_batches_now()));
        std::thread::sleep(ROOM_PAUSE);
    }
}

/// Whether one of these keys is on a core that a long script blocks.
pub(super) fn needs_busy_core(transactions: &Transactions, keys: &BTreeMap<KeyName, usize>) -> bool {
    keys.values().any(|&core| transactions.cores.shared.services.scripts.runs.is_busy(core as u16))
}

/// The reply to a command that needs a core which a long script blocks.
pub(super) fn busy() -> Vec<u8> {
    format!("-{BUSY}\r\n").into_bytes()
}

/// Keeps these keys out of the sequencer until `give_back`, and waits for the batches that the sequencer accepted earlier. No core serves
/// their waiters before the request ends, which may borrow them several times.
fn claim(transactions: &Transactions, keys: &BTreeMap<KeyName, usize>, precedence: Precedence) {
    transactions.waiters().claim(keys.keys());
    let Some(sequencer) = transactions.cores.shared.services.multi_core.sequencer.get() else { return };
    sequencer.claim(keys.keys().map(KeyName::routing_hash));
    // A batch may be waiting for this very client to be served. But no move may straddle a task of the sequencer.
    let may_overtake = !sequencer.has_tasks() || keys.values().min() == keys.values().max();
    let is_overtaken = |core| match precedence {
        Precedence::Waiter { target } => may_overtake && target != Some(core),
        Precedence::Undo => may_overtake,
        Precedence::Newcomer | Precedence::Reader | Precedence::Admitted => false,
    };
    let pending = keys.values().copied().filter(|&core| !is_overtaken(core) && sequencer.is_pending(ShardId(core as u16)));
    await_batches(transactions, pending.collect(), Core::run_claimed_batches, || false);
}

/// Waits until `run` has executed the batches of these cores. Returns false if `gives_up` says so while a core is silent.
pub(super) fn await_batches(
    transactions: &Transactions,
    mut pending: BTreeSet<usize>,
    run: fn(&mut Core) -> bool,
    gives_up: impl Fn() -> bool,
) -> bool {
    while !pending.is_empty() {
        let asked: Vec<_> = pending.iter().map(|&core| (core, transactions.cores.start(core, run))).collect();
        for (core, is_done) in asked {
            let answer = loop {
                match channel::receive_within(&is_done, SILENCE_LOOK) {
                    Err(RecvTimeoutError::Timeout) if gives_up() => return false,
                    Err(RecvTimeoutError::Timeout) => {}
                    answer => break answer,
                }
            };
            if answer != Ok(false) {
                pending.remove(&core);
            }
        }
        if !pending.is_empty() {
            std::thread::sleep(ROOM_PAUSE);
        }
    }
    true
}

/// Makes the cores lend the keys. The same message makes room: once per core for each database that grows.
pub(super) fn lend(
    transactions: &Transactions,
    keys: &BTreeMap<KeyName, usize>,
    demand: &Demand,
    precedence: Precedence,
) -> Lent {
    claim(transactions, keys, precedence);
    let Demand { ref growth, writes, has_script, moment, ref needed } = *demand;
    let (bytes, mut asked) = (growth.bytes, BTreeSet::new());
    let subjects = keys.iter().map(|(key, core)| {
        let grows = growth.databases.contains(&key.database) && asked.insert((*core, key.database));
        let need = needed.as_ref().map_or(CopyNeed::Value, |needed| needed.get(key).copied().unwrap_or(CopyNeed::Header));
        (*core, (key.clone(), grows, need))
    });
    let lent = engines::ask(transactions, subjects, move |engine, (key, grows, need), now| {
        let bounds = match precedence {
            Precedence::Newcomer | Precedence::Waiter { .. } | Precedence::Reader if writes && engine.may_write().is_err() => {
                engine.may_write().err().map(|fault| Err(if fault == Fault::Busy { Fault::Line(DISK_SLOW) } else { fault }))
            }
            _ if !grows => has_script.then(|| Ok(engine.bounds(key.database))),
            Precedence::Undo => None,
            Precedence::Admitted => Some(Ok(engine.bounds(key.database))),
            Precedence::Newcomer | Precedence::Waiter { .. } | Precedence::Reader => {
                Some(engine.admit(bytes, key.database, now).map(|()| engine.bounds(key.database)))
            }
        };
        engine.lock_for_loan(&key.name, key.database, moment.unwrap_or(now));
        (Loan::poll(engine, &key, need, moment.unwrap_or(now)), (bounds, engine.follows_changes()))
    });
    let (mut loans, facts): (Vec<_>, Vec<_>) = lent.into_iter().unzip();
    if loans.iter().any(|loan| loan.failure.is_some()) {
        cold_keys::complete(transactions, keys, &mut loans, moment);
    }
    let (mut images, mut room, mut unread) = (HashMap::<u8, Images>::new(), Ok(()), BTreeMap::new());
    for ((key, Loan { value, saved, is_valueless, failure }), (bounds, follows_changes)) in keys.keys().zip(loans).zip(facts) {
        if let Some(line) = failure {
            unread.insert(key.clone(), line);
            continue;
        }
        let images = images.entry(key.database).or_default();
        images.tells_changes |= follows_changes;
        images.bring(&key.name, value);
        if is_valueless {
            images.note_valueless(&key.name);
        }
        images.saved.extend(saved.map(|saved| (key.name.clone(), saved)));
        // A delete cannot be rejected later.
        if let Some(line) = saved.and_then(|saved| saved.refusal).filter(|_| writes) {
            room = Err(Fault::Line(line));
        }
        match bounds {
            Some(Ok(bounds)) => {
                // The databases share the spare memory, and any of them may get all that was admitted.
                let spare_bytes = (bounds.spare_bytes / growth.databases.len().max(1)).max(bytes);
                let is_tight = bounds.is_tight || images.bounds.is_some_and(|other| other.is_tight);
                images.bounds = Some(Bounds { spare_bytes, is_tight, ..bounds });
            }
            Some(Err(fault)) => room = Err(fault),
            None => {}
        }
    }
    Lent { images, room, unread }
}

/// Gives the keys back, with their new values. Returns false if a value did not fit, even with an overdraft on the memory limit.
pub(super) fn give_back(
    transactions: &Transactions,
    keys: &BTreeMap<KeyName, usize>,
    mut images: HashMap<u8, Images>,
    notes: &Notes,
) -> bool {
    let is_written =
        |key: &KeyName| images.get(&key.database).is_some_and(|images| images.tells_changes && images.is_changed(&key.name));
    let source = notes.source.as_ref().filter(|source| is_written(source)).and_then(|source| keys.get_key_value(source));
    let is_whole = match source.filter(|(_, own)| keys.values().any(|core| core != *own)) {
        // Each core has its own log. With this order, a crash may leave the data under both keys, but never under neither.
        Some((source, &own)) => {
            let mut targets = keys.clone();
            targets.remove(source);
            let is_given = return_keys(transactions, &targets, &mut images, notes);
            targets.values().for_each(|&core| await_sync(transactions, core));
            return_keys(transactions, &BTreeMap::from([(source.clone(), own)]), &mut images, notes) && is_given
        }
        None => return_keys(transactions, keys, &mut images, notes),
    };
    let shared = &transactions.cores.shared;
    shared.services.multi_core.sequencer.get().into_iter().for_each(|sequencer| sequencer.release(&shared.cores));
    is_whole
}

/// Waits until the writes of a core are durable, or its disk has failed or is far behind.
fn await_sync(transactions: &Transactions, core: usize) {
    let (sender, synced) = bounded(1);
    transactions.tell(core, move |core| core.when_synced_here(move |_| _ = sender.send(())));
    _ = channel::receive_within(&synced, DISK_TIMEOUT);
}

/// A key on the way back to its core.
#[derive(Default)]
struct Returned {
    image: Image,
    changes: Option<Vec<u8>>,
    saved: Option<Saved>,
    /// See `Loan::is_valueless`.
    is_valueless: bool,
}

impl Returned {
    fn take(images: &mut Images, name: &[u8]) -> Self {
        let (is_valueless, changes) = (images.is_valueless(name), images.take_changes(name));
        Self { image: images.take_out(name).unwrap_or_default(), changes, saved: images.saved.remove(name), is_valueless }
    }
}

fn return_keys(
    transactions: &Transactions,
    keys: &BTreeMap<KeyName, usize>,
    images: &mut HashMap<u8, Images>,
    notes: &Notes,
) -> bool {
    let reader = transactions.asking.map(|client| client.reader()).unwrap_or_default();
    let writer = transactions.writer();
    let changes = keys.iter().map(|(key, core)| {
        let returned = images.get_mut(&key.database).map(|images| Returned::take(images, &key.name)).unwrap_or_default();
        (*core, (key.clone(), returned, notes.awaited.contains(key), notes.tracked.get(key)))
    });
    let taken = engines::ask(transactions, changes, move |engine, (key, returned, is_awaited, tracked), now| {
        let Returned { image, changes, saved, is_valueless } = returned;
        let has_value = image.value.is_some();
        if tracked.is_read_before {
            engine.note_read(&key.name, key.database, reader);
        }
        engine.set_writer(writer);
        let is_taken = match &image.value {
            Some(value) if is_valueless && image.is_changed => {
                engine.take_back_expiry(&key.name, key.database, value.deadline, now)
            }
            _ => engine.take_back_changed(&key.name, key.database, image, changes.as_deref(), now),
        }
        .is_ok();
        engine.set_writer(-1);
        if is_awaited {
            engine.start_awaiting(key.hash());
        }
        if tracked.is_read_behind {
            engine.note_read(&key.name, key.database, reader);
        }
        (is_taken, saved.filter(|_| is_taken).and_then(|saved| engine.capture_returned(&key.name, saved, has_value)))
    });
    let receipts = keys.values().zip(&taken).filter_map(|(core, (_, receipt))| Some((*core, (*receipt)?)));
    transactions.receipts.borrow_mut().extend(receipts);
    taken.iter().all(|(is_taken, _)| *is_taken)
}

/// Timeout for a slow disk. It equals that of a command on one core.
const DISK_TIMEOUT: Duration = Duration::from_millis(crate::limits::STARVED_MS_MAX);
/// Interval between two checks of why a core is silent.
const SILENCE_LOOK: Duration = Duration::from_millis(20);
/// Pause in which the cores free memory for a command that found none.
const ROOM_PAUSE: Duration = Duration::from_millis(1);
/// Maximum number of such pauses before the command is rejected. All commands on several cores wait meanwhile.
const ROOM_TRIES_MAX: u32 = 500;
