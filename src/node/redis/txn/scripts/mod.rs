//! Runs scripts on the transaction thread, alone or within a transaction. Also runs `SORT` with a pattern, which accesses
//! undeclared keys too.
//!
//! ```text
//!   redis.call --> Stage --+-- standalone node: keys are borrowed at their first use, and all go back at the end   `local`
//!                          +-- ring: the command goes to the coordinator of its key, which stays locked            `ring`
//!                          +-- KEYS, SCAN, INFO: as for a transaction, corrected by the own writes                 `scans`
//! ```
//!
//! A script releases no key before it ends, and one script runs at a time, so each script appears to run at one instant.
//! `predicted_keys` learns which undeclared keys to borrow in advance.
//!
//! Lives here: the `Host` of such a script. Not here: the source of its keys (`local`, `ring`), the interpreter (`script`).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::{Transactions, global, mixed};
use crate::call::batch::{self, Batch, Runner};
use crate::call::builtin::may_be_queued;
use crate::call::databases::Databases;
use crate::call::images::Images;
use crate::call::scripts::{BUSY, Host, Scripts, Step, is_script};
use crate::call::words::with_words;
use crate::call::{Answer, Deadline, Done, Event, Fault, Keys, Large, Protocol, Put, Random, Registry, Stored, Work, flag};
use crate::command::Call;
use crate::key::{KeyName, NAME_REFUSED};
use crate::limits;
use crate::time::Timestamp;

pub(super) mod local;
pub(super) mod predicted_keys;
pub(super) mod ring;
mod scans;

/// Supplies the keys of a [`Stage`]. A method that fails with [`Fault::Busy`] ends the script.
trait Source {
    fn transactions(&self) -> &Transactions;

    /// Forwards a command to the coordinator of its keys, and returns its reply. `None` if it must run on copies.
    fn forward(&mut self, _call: Call, _words: &[&[u8]]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(None)
    }

    /// Records that a command names a key, and whether the key has no copy yet.
    fn note_use(&mut self, _key: &KeyName, _is_missing: bool) {}

    /// Records that a command is about to run.
    fn note_step(&mut self, _step: &Step<'_>, _database: u8) {}

    /// Adds copies of these keys, and perhaps of others.
    fn bring(&mut self, keys: Vec<KeyName>, copies: &mut Copies) -> Result<(), Fault>;

    /// Whether the disks take the request's writes.
    fn may_write(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Rejects a write if there is no memory for it, or the disk cannot take it. Its keys are already fetched.
    fn admit(&mut self, _step: &Step<'_>, _database: u8, _copies: &mut Copies) -> Result<(), Fault> {
        Ok(())
    }

    /// Is called after a command has run on the copies.
    fn settle(&mut self, _copies: &mut Copies) {}
}

/// The copies of the keys that were fetched.
#[derive(Default)]
struct Copies {
    /// The copies, by database id.
    images: HashMap<u8, Images>,
    /// Whether each key existed when it was fetched.
    found: HashMap<KeyName, bool, ahash::RandomState>,
}

impl Copies {
    /// Moves the copies of `keys` out of `images` and adds them.
    fn add<'k>(&mut self, keys: impl Iterator<Item = &'k KeyName>, mut images: HashMap<u8, Images>) {
        for key in keys {
            let (own, brought) = (self.images.entry(key.database).or_default(), images.entry(key.database).or_default());
            let value = brought.take_out(&key.name).and_then(|image| image.value);
            self.found.insert(key.clone(), value.is_some());
            own.tells_changes |= brought.tells_changes;
            own.bring(&key.name, value);
            own.saved.extend(brought.saved.remove_entry(&key.name));
            if let Some(bounds) = brought.bounds {
                own.bounds.get_or_insert(bounds).is_tight |= bounds.is_tight;
            }
        }
    }
}

/// The execution context for the commands of one request.
struct Stage<S> {
    source: S,
    copies: Copies,
    saves_deletes: bool,
    registry: &'static Registry,
    scripts: Arc<Scripts>,
    databases: &'static Databases,
    /// The time that all commands see.
    now: Timestamp,
    /// The database id of the running command.
    database: u8,
    /// The keys that a command or its dry run needs, and that have no copy yet.
    missed: BTreeSet<KeyName>,
}

impl<S: Source> Stage<S> {
    fn new(source: S, copies: Copies) -> Self {
        let Transactions { cores, registry, .. } = source.transactions();
        let (registry, scripts) = (*registry, cores.shared.services.scripts.clone());
        let (databases, now) = (cores.shared.databases, cores.shared.clock.now());
        let saves_deletes = source.transactions().saves_deletes();
        Self { source, copies, saves_deletes, registry, scripts, databases, now, database: 0, missed: BTreeSet::new() }
    }

    /// Runs a command or a transaction. `transaction` is the protocol of a transaction's array of replies.
    fn run(&mut self, batch: &Batch, transaction: Option<Protocol>, mut random: Random, events: &mut Vec<Event>) -> Vec<u8> {
        let mut runner = Runner { registry: self.registry, now: self.now, random: &mut random, events: Some(events) };
        let mut answer = Vec::new();
        if let Some(protocol) = transaction {
            Answer::new(&mut answer, protocol).array(batch::calls(&batch.bytes).count());
        }
        for (call, bytes) in batch::calls(&batch.bytes) {
            self.database = call.database;
            let Some(spec) = self.registry.spec(call.number).filter(|spec| !is_script(spec)) else {
                runner.run_among(call, bytes, self, &mut answer);
                continue;
            };
            let done = with_words(bytes, call.is_line, |words| {
                let step = Step::admitted(call.number, spec, words);
                let protocol = if call.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
                if self.forward(&step, &mut Answer::new(&mut answer, protocol))? {
                    return Ok(Done::Answered);
                }
                self.execute(&step, &mut |keys| {
                    runner.run_among(call, bytes, keys, &mut answer);
                    Ok(Done::Answered)
                })
            });
            done.err().iter().for_each(|fault| runner.refuse(call, fault, &mut answer));
        }
        answer
    }

    fn database_of(&self, step: &Step<'_>) -> u8 {
        step.selected.map_or(self.database, |number| self.databases.place_of(number))
    }

    fn images(&mut self, database: u8) -> &mut Images {
        let images = self.copies.images.entry(database).or_default();
        images.saves_deletes = self.saves_deletes;
        self.source.transactions().prepare(images, database, self.now);
        images
    }

    /// Fetches all keys that a command will access.
    fn bring_keys_of(&mut self, step: &Step<'_>, database: u8) -> Result<(), Fault> {
        let own = std::mem::replace(&mut self.database, database);
        step.each_key(|name| self.note_use(name));
        let mut brought = self.bring_missed();
        // Each dry run finds the keys of one more pattern: those of `GET` depend on the order that `BY` gives.
        while brought.is_ok() && step.reads_patterns() {
            let (mut bytes, now, registry) = (Vec::new(), self.now, self.registry);
            let (answer, random) = (Answer::new(&mut bytes, Protocol::Resp2), &mut Random(0));
            _ = (step.spec.run)(&mut Work { keys: self, answer, now, random, events: None, registry }, step.words);
            if self.missed.is_empty() {
                break;
            }
            brought = self.bring_missed();
        }
        self.database = own;
        brought
    }

    fn note_use(&mut self, name: &[u8]) {
        let key = KeyName { database: self.database, name: name.into() };
        let is_missing = name.len() <= limits::RESP_KEY_BYTES_MAX && !self.copies.found.contains_key(&key);
        self.source.note_use(&key, is_missing);
        if is_missing {
            self.missed.insert(key);
        }
    }

    fn bring_missed(&mut self) -> Result<(), Fault> {
        let mut missed = std::mem::take(&mut self.missed).into_iter().peekable();
        while missed.peek().is_some() {
            self.source.bring(missed.by_ref().take(BROUGHT_AT_ONCE).collect(), &mut self.copies)?;
        }
        Ok(())
    }
}

impl<S: Source> Host for Stage<S> {
    fn scripts(&self) -> &Arc<Scripts> {
        &self.scripts
    }

    fn forward(&mut self, step: &Step<'_>, answer: &mut Answer<'_>) -> Result<bool, Fault> {
        let mut is_too_long = false;
        step.each_key(|name| is_too_long |= name.len() > limits::RESP_KEY_BYTES_MAX);
        if is_too_long {
            return Err(Fault::Line(NAME_REFUSED));
        }
        if self.databases.ordered.is_on() {
            crate::call::databases::hash_tag::check_step(&self.databases.ordered, None, self.database_of(step), step)
                .map_err(Fault::Line)?;
        }
        if step.reads_patterns() {
            return Ok(false);
        }
        let forwarded = self.source.forward(call_of(step, self.database_of(step), answer.protocol()), step.words)?;
        Ok(forwarded.inspect(|bytes| answer.raw(bytes)).is_some())
    }

    fn execute(&mut self, step: &Step<'_>, run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>) -> Result<Done, Fault> {
        let database = self.database_of(step);
        let done = self.bring_keys_of(step, database).and_then(|()| {
            if let Some(images) = self.copies.images.get(&database).filter(|images| !images.saved.is_empty()) {
                crate::call::upstream::check(step.spec, step.words, images)?;
            }
            if step.spec.flags & flag::WRITE != 0 {
                self.source.admit(step, database, &mut self.copies)?;
            }
            self.source.note_step(step, database);
            run(self.images(database))
        });
        self.source.settle(&mut self.copies);
        done
    }

    fn ask(&mut self, step: &Step<'_>, answer: &mut Answer<'_>) -> Result<(), Fault> {
        if step.spec.name.starts_with("pubsub|") {
            self.scripts.subscribers.answer(step.words, answer);
            return Ok(());
        }
        // A flush would wait for the script's keys.
        if !may_be_queued(step.spec) || step.spec.flags & flag::WRITE != 0 {
            return Err(Fault::Line("ERR This Redis command is not allowed from script"));
        }
        if global::is_about_all_keys(step.spec.name) && !global::lock(self.source.transactions()) {
            return Err(Fault::Line(BUSY));
        }
        let (database, mut words) = (self.database_of(step), Vec::new());
        step.words.iter().for_each(|word| Answer::new(&mut words, Protocol::Resp2).bulk(word));
        let told = mixed::ask(self.source.transactions(), call_of(step, database, answer.protocol()), &words);
        self.images(database);
        if scans::amend(step, &told, (database, &mut self.copies), self.source.transactions(), answer).is_none() {
            answer.raw(&told);
        }
        Ok(())
    }

    fn admit(&mut self) -> Result<(), Fault> {
        if self.source.transactions().is_ring() {
            Ok(())
        } else {
            self.source.may_write()?;
            local::ask_for_room(self.source.transactions(), 0, self.database, 0)
        }
    }
}

/// The keys as a dry run sees them: it changes nothing, and records which keys are missing. A script uses only `host`.
impl<S: Source> Keys for Stage<S> {
    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.peek(key)
    }

    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.note_use(key);
        self.images(self.database).peek(key)
    }

    fn put(&mut self, _: &[u8], _: Put<'_>) -> Result<(), Fault> {
        Err(Fault::Full)
    }

    fn take(&mut self, _: &[u8]) -> Option<Box<dyn Large>> {
        None
    }

    fn reform(&mut self, _: &[u8], _: Box<dyn Large>) {}

    fn remove(&mut self, _: &[u8]) -> bool {
        false
    }

    fn expire(&mut self, _: &[u8], _: Deadline) -> Result<bool, Fault> {
        Err(Fault::Full)
    }

    fn databases_count(&self) -> u8 {
        self.databases.count
    }

    fn database(&self) -> u8 {
        self.databases.number_of(self.database)
    }

    fn answer_bytes_max(&self) -> usize {
        self.source.transactions().answer_bytes_max
    }

    fn host(&mut self) -> Option<&mut dyn Host> {
        Some(self)
    }
}

fn call_of(step: &Step<'_>, database: u8, protocol: Protocol) -> Call {
    let (writes, is_resp3) = (step.spec.flags & flag::WRITE != 0, protocol == Protocol::Resp3);
    Call { number: step.number, writes, is_resp3, database, ..Call::default() }
}

/// The reply to a transaction whose watched key was written.
fn aborted(transaction: Option<Protocol>) -> Vec<u8> {
    let mut answer = Vec::new();
    Answer::new(&mut answer, transaction.unwrap_or(Protocol::Resp2)).null_array();
    answer
}

/// The memory budget for a script's copies, which do not count against `--memory_size`.
struct Allowance {
    bytes_left: usize,
}

impl Allowance {
    fn new() -> Self {
        Self { bytes_left: COPIES_BYTES_MAX }
    }

    fn check(&self) -> Result<(), Fault> {
        if self.bytes_left == 0 { Err(Fault::Line(TOO_MANY)) } else { Ok(()) }
    }

    fn charge(&mut self, cost_bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(cost_bytes);
    }

    /// The memory of a key, with its value if that is a copy.
    fn cost_of(name: &[u8], value_bytes: usize) -> usize {
        KEY_COST_BYTES + 4 * name.len() + value_bytes
    }

    /// The memory of fetched keys.
    fn cost_of_all(images: &HashMap<u8, Images>) -> usize {
        images.values().flat_map(Images::iter).map(|(name, image)| Self::cost_of(name, image.copied_bytes())).sum()
    }
}

/// Number of keys that are fetched between two checks of the allowance.
const BROUGHT_AT_ONCE: usize = 64;
/// Maximum memory for the keys of one request: about 150,000 short ones.
const COPIES_BYTES_MAX: usize = 64 << 20;
/// Approximate memory of a key in the tables of the thread and of its core. Each of four tables also stores its name.
const KEY_COST_BYTES: usize = 320;
const TOO_MANY: &str =
    "ERR the keys that this command reaches take more than 64 MiB; divide the work, or use a database that is together";
