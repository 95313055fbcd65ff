//! Borrows the keys of a script from the cores of a standalone node.
//!
//! ```text
//!   borrow KEYS --> run --a key is missing--> its core lends it --> continue --> give all back
//! ```
//!
//! A core lends a large structure itself, not a copy. So a command costs the same whatever the structure's length, and a script's
//! writes stay even if the script is killed.
//!
//! Lives here: the borrowed keys, and the admission of the script's writes. Not here: moving keys between threads
//! (`node::redis::txn::local`), the choice of keys to prefetch (`predicted_keys`).

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::super::{Precedence, Transactions, engines, watches};
use super::predicted_keys::{self, Built, Rules};
use super::{Allowance, COPIES_BYTES_MAX, Copies, Source, Stage, aborted};
use crate::call::batch::{self, Batch};
use crate::call::images::Growth;
use crate::call::scripts::{BUSY, Reach, Request, Script, Step, is_script};
use crate::call::words::with_words;
use crate::call::{Content, Fault, Keys, Protocol, Random, flag};
use crate::engine::{DISK_SLOW, Engine};
use crate::key::KeyName;
use crate::limits;
use crate::node::redis::txn::local::{self, Demand, Lent, Notes};
use crate::node::redis::txn::tracking::TrackedReads;
use crate::resp::errors::STORED_IN_PART_REPLY;
use crate::routing::ShardId;
use crate::runtime::shared::Shared;
use crate::time::Timestamp;

/// The keys that the cores have lent.
struct Loans<'t> {
    transactions: &'t Transactions,
    /// The borrowed keys, each with its core.
    keys: BTreeMap<KeyName, usize>,
    /// Those of them whose values could not be read from flash, each with its error.
    unread: BTreeMap<KeyName, &'static str>,
    allowance: Allowance,
    /// The answer of the disks to all writes of the request.
    disks: Result<(), Fault>,
    start: Timestamp,
    /// `None` unless the script is open.
    lesson: Option<Lesson>,
    /// `None` unless the client tracks its reads.
    reads: Option<TrackedReads>,
}

/// The keys that one run of an open script has accessed. They train the predictions for later runs.
struct Lesson {
    script: u64,
    database: u8,
    rules: Rules,
    /// `KEYS`, in their order.
    named: Vec<Box<[u8]>>,
    built: Vec<Built>,
}

impl Lesson {
    /// Starts a record for the batch's first command, if that is an open script.
    fn begin(transactions: &Transactions, batch: &Batch) -> Option<Self> {
        let (registry, (call, words)) = (transactions.registry, batch::calls(&batch.bytes).next()?);
        registry.spec(call.number).filter(|spec| is_script(spec))?;
        with_words(words, call.is_line, |words| {
            let request = Request::of(words).ok().filter(|request| request.keys.len() <= predicted_keys::KEYS_MAX)?;
            let id_if_open = |script: &Arc<Script>| (script.reach != Reach::Closed).then_some(script.id);
            let script = transactions.cores.shared.services.scripts.with(registry, request.source, id_if_open).ok()??;
            let (rules, named) =
                (transactions.guesses.borrow_mut().take(script), request.keys.iter().map(|&name| name.into()).collect());
            Some(Self { script, database: call.database, rules, named, built: Vec::new() })
        })
    }

    /// Trains the script's rules, and stores them.
    fn end(mut self, transactions: &Transactions) {
        self.rules.learn(&self.named, &self.built);
        transactions.guesses.borrow_mut().put(self.script, self.rules);
    }

    /// The keys that the script will probably build from `KEYS`.
    fn guesses(&self) -> impl Iterator<Item = KeyName> {
        self.keys(self.rules.of_named(&self.named))
    }

    /// Turns names into keys, and drops the names that are too long.
    fn keys(&self, names: impl Iterator<Item = Box<[u8]>>) -> impl Iterator<Item = KeyName> {
        names.filter(|name| name.len() <= limits::RESP_KEY_BYTES_MAX).map(|name| KeyName { database: self.database, name })
    }
}

/// Executes a command or a transaction that may access keys which it does not name. Returns its reply.
pub fn execute(
    transactions: &mut Transactions,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    transaction: Option<Protocol>,
    precedence: Precedence,
    reach: Reach,
) -> Vec<u8> {
    let is_tracked = batch::calls(&batch.bytes).any(|(call, _)| call.is_tracked);
    let mut keys = transactions.keys_with_watched(batch, watched);
    let disks = await_disks(transactions, &written_cores(transactions, batch, &keys, reach), precedence);
    let (demand, mut copies) = (Demand { has_script: true, ..Demand::of(transactions.registry, batch) }, Copies::default());
    // A script alone may only read, so it runs in any case.
    if demand.writes && disks == Err(Fault::Line(DISK_SLOW)) {
        return format!("-{DISK_SLOW}\r\n").into_bytes();
    }
    let lesson = Lesson::begin(transactions, batch);
    keys.extend(lesson.iter().flat_map(Lesson::guesses).map(|key| transactions.with_core(key)));
    match local::borrow(transactions, &keys, &demand, precedence) {
        Ok(images) => copies.add(keys.keys(), images),
        Err(answer) => return answer,
    }
    let is_broken = watches::is_broken(transactions, &copies.images, watched);
    let refusal = if is_broken { Some(aborted(transaction)) } else { transactions.refusal_of_unknown(&copies.images, batch) };
    let (random, mut events) = (Random(transactions.random.number()), Vec::new());
    let Shared { clock, services, .. } = &*transactions.cores.shared;
    let (start, start_ms) = (clock.now(), &services.multi_core.script_start_ms);
    start_ms.store(start.unix_ms, Relaxed);
    let (allowance, reads) = (Allowance::new(), is_tracked.then(TrackedReads::default));
    let loans = Loans { transactions, keys, unread: BTreeMap::new(), allowance, disks, start, lesson, reads };
    let mut stage = Stage { now: start, ..Stage::new(loans, copies) };
    let answer = refusal.unwrap_or_else(|| stage.run(batch, transaction, random, &mut events));
    start_ms.store(0, Relaxed);
    let Stage { source: Loans { keys, lesson, reads, .. }, copies, .. } = stage;
    let notes = Notes { tracked: reads.unwrap_or_default(), ..Notes::default() };
    transactions.events.append(&mut events);
    transactions.tell_events();
    let is_whole = local::give_back(transactions, &keys, copies.images, &notes);
    if let Some(lesson) = lesson {
        lesson.end(transactions);
    }
    if is_whole { answer } else { STORED_IN_PART_REPLY.to_vec() }
}

/// The cores on which a request with these declared keys may write.
fn written_cores(transactions: &Transactions, batch: &Batch, keys: &BTreeMap<KeyName, usize>, reach: Reach) -> BTreeSet<usize> {
    match () {
        () if !batch::calls(&batch.bytes).any(|(call, _)| call.writes) => BTreeSet::new(),
        () if reach == Reach::Closed => keys.values().copied().collect(),
        () => (0..transactions.cores.inboxes.len()).collect(),
    }
}

/// Decides whether the disks of these cores take a request's writes, and waits while one is behind. No key may be locked meanwhile: the
/// log may have to copy it before it has room again.
fn await_disks(transactions: &Transactions, cores: &BTreeSet<usize>, precedence: Precedence) -> Result<(), Fault> {
    let (services, mut retries) = (&transactions.cores.shared.services, local::Retries::new());
    // A question would wait for a core's long script, so only the cores that report a hindrance get one.
    let is_hindered =
        |core: u16| services.multi_core.sequencer.get().is_some_and(|sequencer| !sequencer.takes_writes(ShardId(core)));
    let is_asked = |core: u16| is_hindered(core) && !services.scripts.runs.is_busy(core);
    loop {
        let asked: Vec<_> = cores.iter().filter(|&&core| is_asked(core as u16)).map(|&core| (core, ())).collect();
        let faults = engines::ask(transactions, asked.into_iter(), |engine, (), _| engine.may_write().err());
        match faults.into_iter().flatten().min_by_key(|fault| *fault == Fault::Busy) {
            Some(Fault::Busy) if precedence != Precedence::Newcomer => return Ok(()),
            Some(Fault::Busy) if retries.waits_out(transactions, cores.iter().copied(), &Fault::Line(DISK_SLOW)) => {}
            Some(Fault::Busy) => return Err(Fault::Line(DISK_SLOW)),
            failure => return failure.map_or(Ok(()), Err),
        }
    }
}

impl Loans<'_> {
    /// Returns those of the keys that have no copy yet, each with its core.
    fn missing(&self, keys: impl Iterator<Item = KeyName>) -> BTreeMap<KeyName, usize> {
        keys.filter(|key| !self.keys.contains_key(key)).map(|key| self.transactions.with_core(key)).collect()
    }

    /// Borrows these keys, and adds their copies. Returns their cost against an `Allowance`.
    fn borrow(&mut self, keys: BTreeMap<KeyName, usize>, copies: &mut Copies) -> usize {
        let demand =
            Demand { growth: Growth::default(), writes: false, has_script: true, moment: Some(self.start), needed: None };
        let Lent { images, unread, .. } = local::lend(self.transactions, &keys, &demand, Precedence::Admitted);
        let cost_bytes = Allowance::cost_of_all(&images);
        copies.add(keys.keys().filter(|key| !unread.contains_key(key)), images);
        self.unread.extend(unread);
        self.keys.extend(keys);
        cost_bytes
    }
}

impl Source for Loans<'_> {
    fn transactions(&self) -> &Transactions {
        self.transactions
    }

    fn note_use(&mut self, key: &KeyName, was_missed: bool) {
        let Some(Lesson { database, named, built, .. }) = &mut self.lesson else { return };
        let is_new = || !named.contains(&key.name) && built.iter().all(|other| other.name != key.name);
        if key.database == *database && built.len() < predicted_keys::KEYS_MAX && is_new() {
            built.push(Built { name: key.name.clone(), was_missed });
        }
    }

    fn note_step(&mut self, step: &Step<'_>, database: u8) {
        if let Some(reads) = self.reads.as_mut().filter(|_| step.spec.flags & (flag::READONLY | flag::WRITE) != 0) {
            step.each_key(|name| reads.note(database, name, step.spec.flags & flag::WRITE != 0));
        }
    }

    fn bring(&mut self, mut keys: Vec<KeyName>, copies: &mut Copies) -> Result<(), Fault> {
        self.allowance.check()?;
        let wanted_count = keys.len();
        if let Some((lesson, first)) = self.lesson.as_ref().zip(keys.first().cloned()) {
            keys.extend(lesson.keys(lesson.rules.of_missed(&first.name)));
        }
        let missing = self.missing(keys.iter().cloned());
        if local::needs_busy_core(self.transactions, &missing) {
            return Err(Fault::Line(BUSY));
        }
        let cost_bytes = self.borrow(missing, copies);
        self.allowance.charge(cost_bytes);
        keys[..wanted_count].iter().find_map(|key| self.unread.get(key)).map_or(Ok(()), |line| Err(Fault::Line(line)))
    }

    fn may_write(&self) -> Result<(), Fault> {
        self.disks.clone()
    }

    fn admit(&mut self, step: &Step<'_>, database: u8, copies: &mut Copies) -> Result<(), Fault> {
        self.may_write()?;
        let (Some(images), Some(name)) = (copies.images.get_mut(&database), step.first_key()) else { return Ok(()) };
        let bytes: usize = step.words.iter().map(|word| word.len()).sum();
        let grows = step.spec.flags & flag::DENYOOM != 0;
        let Some(bytes_max) = images.bounds.map(|bounds| bounds.collection_bytes_max) else { return Ok(()) };
        let is_too_long = match images.peek(name).map(|stored| stored.value) {
            Some(Content::Large(large)) if grows => {
                Some(self.transactions.registry.outgrows(step.spec, step.words, large, bytes_max))
            }
            _ => None,
        };
        let Some(bounds) = &mut images.bounds else { return Ok(()) };
        bounds.spare_bytes = bounds.spare_bytes.min(COPIES_BYTES_MAX.max(bounds.collection_bytes_max));
        if bounds.is_tight && grows && !step.must_go_on() {
            let core = self.transactions.core_of(&KeyName { database, name: name.into() });
            ask_for_room(self.transactions, core, database, bytes)?;
        }
        // The copies count only values that are replaced; a large structure grows in place.
        match is_too_long {
            Some(true) => return Err(Fault::Line(crate::resp::errors::COLLECTION_TOO_LARGE)),
            Some(false) => bounds.spare_bytes = bounds.spare_bytes.checked_sub(bytes).ok_or(Fault::Full)?,
            None => {}
        }
        Ok(())
    }
}

/// Waits until a core has memory for `bytes` more in a database.
pub(super) fn ask_for_room(transactions: &Transactions, core: usize, database: u8, bytes: usize) -> Result<(), Fault> {
    if transactions.cores.shared.services.scripts.runs.is_busy(core as u16) {
        return Err(Fault::Line(BUSY));
    }
    let question = move |engine: &mut Engine, (), now| Some(engine.admit_bytes(bytes, database, now));
    let mut retries = local::Retries::new();
    loop {
        match engines::ask(transactions, once((core, ())), question).pop().flatten().unwrap_or(Err(Fault::Full)) {
            Err(fault) if retries.waits_out(transactions, once(core), &fault) => {}
            Err(Fault::Busy) => return Err(Fault::Full),
            room => return room,
        }
    }
}
