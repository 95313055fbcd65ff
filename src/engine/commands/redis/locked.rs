//! Executes a command, a transaction or a script on several engines, which its core has locked for the whole request.
//!
//! ```text
//!   admit the growth of all commands, once --> each command, also of a script --+-- keys of one core -------> that engine (`scripts`)
//!                                                                               +-- keys of several cores --> all engines (`across`)
//! ```
//!
//! Nothing else runs on these engines meanwhile, so the request is atomic without copies, as on a node with one core.
//!
//! Lives here: the admission, and the engine of each command. Not here: the locks (`runtime::mesh::engine_locks`), the choice of this
//! way (`runtime::connection::redis::multi_core`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::{Here, OWNERS_MAX, Owners};
use crate::call::batch::{self, Runner};
use crate::call::images::Growth;
use crate::call::scripts::{Host, Scripts, Step, is_script};
use crate::call::words::with_words;
use crate::call::{Answer, Deadline, Done, Event, Fault, Keys, Large, Protocol, Put, Stored};
use crate::command::{Call, Wait};
use crate::engine::{Engine, flash};
use crate::time::Timestamp;

/// Some engines that one thread has locked, in the order of their cores.
pub(crate) trait EngineSet {
    fn first(&self) -> &Engine;

    fn get(&mut self, index: usize) -> &mut Engine;

    /// Appends all engines to a list.
    fn list<'s>(&'s mut self, engines: &mut ArrayVec<&'s mut Engine, OWNERS_MAX>);

    fn cores(&self) -> Vec<u16>;

    /// Lets the owners take a few turns, in which all their keys are locked.
    fn pause(&mut self);
}

/// One request on locked engines.
pub(crate) struct LockedRun<'a> {
    engines: &'a mut dyn EngineSet,
    /// Returns the index of the engine of a key, by its name and database id.
    index_of: &'a dyn Fn(&[u8], u8) -> usize,
    origin: Origin,
    /// The database id of the running command.
    database: u8,
    /// The request is a single command, so it has had no effect before its first write.
    may_restart: bool,
    /// The commands that its scripts have called.
    steps_count: u64,
}

/// The sender of such a request.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub core: u16,
    /// The descriptor of the client.
    pub writer: i32,
    pub now: Timestamp,
}

/// The reply to a request, and the events and messages that it has caused.
#[derive(Default)]
pub(crate) struct Ran {
    pub reply: Vec<u8>,
    pub events: Vec<Event>,
    /// The command has found nothing, and would block.
    pub wait: Option<Wait>,
}

impl<'a> LockedRun<'a> {
    pub fn new(engines: &'a mut dyn EngineSet, index_of: &'a dyn Fn(&[u8], u8) -> usize, origin: Origin) -> Self {
        Self { engines, index_of, origin, database: 0, may_restart: false, steps_count: 0 }
    }

    /// Executes one command. False if it has had no effect: memory is short, the command would block, or its script took long or met a
    /// cold value before its first write.
    pub fn call(&mut self, call: Call, words: &[u8], ran: &mut Ran) -> bool {
        self.may_restart = true;
        self.admit_all(std::iter::once((call, words)))
            && self.with_runner(&mut ran.events, |run, runner| match run.run_one(runner, call, words, &mut ran.reply) {
                Ok(Done::Answered) => true,
                Ok(Done::Wait { patience_ms, null_array }) => {
                    ran.wait = Some(Wait { patience_ms, null_array });
                    false
                }
                Err(Fault::Busy) => false,
                Err(fault) => {
                    runner.refuse(call, &fault, &mut ran.reply);
                    true
                }
            })
    }

    /// Executes the commands in the bytes of a batch. False if memory is short, and none was executed.
    pub fn transact(&mut self, batch: &[u8], ran: &mut Ran) -> bool {
        let is_admitted = self.admit_all(batch::calls(batch));
        if is_admitted {
            Answer::new(&mut ran.reply, Protocol::Resp2).array(batch::calls(batch).count());
            self.with_runner(&mut ran.events, |run, runner| {
                for (call, words) in batch::calls(batch) {
                    let done = run.run_one(runner, call, words, &mut ran.reply);
                    runner.end_among(call, done, &mut ran.reply);
                }
            });
        }
        is_admitted
    }

    /// All engines share one memory limit, so the first answers for all.
    fn admit_all<'w>(&mut self, calls: impl Iterator<Item = (Call, &'w [u8])>) -> bool {
        let (engine, now) = (self.engines.get(0), self.origin.now);
        let growth = Growth::of_calls(engine.registry, calls);
        growth.databases.iter().all(|&database| engine.admit_bytes(growth.bytes, database, now).is_ok())
    }

    fn with_runner<T>(&mut self, events: &mut Vec<Event>, work: impl FnOnce(&mut Self, &mut Runner<'_>) -> T) -> T {
        let Engine { registry, mut random, .. } = *self.engines.first();
        let result = work(self, &mut Runner { registry, now: self.origin.now, random: &mut random, events: Some(events) });
        self.engines.get(0).random = random;
        result
    }

    fn run_one(&mut self, runner: &mut Runner<'_>, call: Call, words: &[u8], reply: &mut Vec<u8>) -> Result<Done, Fault> {
        self.database = call.database;
        if let Some(spec) = runner.registry.spec(call.number).filter(|spec| !is_script(spec)) {
            return with_words(words, call.is_line, |split| {
                let step = Step::admitted(call.number, spec, split);
                self.run_step(&step, &mut |keys| runner.run(call, words, keys, reply))
            });
        }
        let done = runner.run(call, words, self, reply);
        let steps_count = std::mem::take(&mut self.steps_count);
        if done != Err(Fault::Busy) {
            self.scripts().tally.in_place_count.fetch_add(steps_count, Relaxed);
            self.scripts().tally.on_all_cores_count.fetch_add(1, Relaxed);
        }
        done
    }

    /// Whether a command of a script would make all locked cores wait for the flash tier.
    fn needs_cold_value(&mut self, step: &Step<'_>) -> bool {
        let (Self { engines, index_of, database, .. }, mut is_cold) = (self, false);
        if engines.first().has_flash() && flash::needs_values(step.spec, step.words) {
            step.each_key(|name| is_cold |= engines.get(index_of(name, *database)).is_name_cold(name, *database));
        }
        is_cold
    }

    fn run_step(&mut self, step: &Step<'_>, run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>) -> Result<Done, Fault> {
        let (index_of, database, Origin { writer, now, .. }) = (self.index_of, self.database, self.origin);
        let (mut first, mut needs_all) = (None, step.reads_patterns());
        step.each_key(|name| {
            let index = index_of(name, database);
            needs_all |= *first.get_or_insert(index) != index;
        });
        let first = first.unwrap_or(0);
        if !needs_all {
            return self.engines.get(first).run_step(step, database, writer, now, run);
        }
        let mut engines = ArrayVec::new();
        self.engines.list(&mut engines);
        engines.rotate_left(first);
        let count = engines.len();
        let index_of = |name: &[u8]| (index_of(name, database) + count - first) % count;
        Owners { engines: &mut engines, index_of: &index_of }.run(step, database, writer, now, run)
    }
}

/// A single engine, whose thread has it anyway.
impl EngineSet for Engine {
    fn first(&self) -> &Engine {
        self
    }

    fn get(&mut self, _: usize) -> &mut Engine {
        self
    }

    fn list<'s>(&'s mut self, engines: &mut ArrayVec<&'s mut Engine, OWNERS_MAX>) {
        engines.push(self);
    }

    fn cores(&self) -> Vec<u16> {
        vec![self.options.core]
    }

    fn pause(&mut self) {}
}

impl Host for LockedRun<'_> {
    fn scripts(&self) -> &Arc<Scripts> {
        &self.engines.first().scripts
    }

    fn core(&self) -> Option<u16> {
        Some(self.origin.core)
    }

    fn locked_cores(&self) -> Vec<u16> {
        self.engines.cores()
    }

    fn may_restart(&self) -> bool {
        self.may_restart
    }

    fn pause(&mut self) {
        self.engines.pause();
    }

    fn execute(&mut self, step: &Step<'_>, run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>) -> Result<Done, Fault> {
        if self.may_restart && !step.has_written && self.needs_cold_value(step) {
            return Err(Fault::Busy);
        }
        self.steps_count += 1;
        self.run_step(step, run)
    }

    fn admit(&mut self) -> Result<(), Fault> {
        Host::admit(&mut Here::new(self.engines.get(0), self.database, self.origin.now))
    }
}

/// `EVAL` itself touches no key: its commands go through `host`.
impl Keys for LockedRun<'_> {
    fn get(&mut self, _: &[u8]) -> Option<Stored<'_>> {
        None
    }

    fn peek(&mut self, _: &[u8]) -> Option<Stored<'_>> {
        None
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

    fn value_bytes_max(&self) -> usize {
        self.engines.first().value_bytes_max()
    }

    fn answer_bytes_max(&self) -> usize {
        self.engines.first().answer_bytes_max()
    }

    fn databases_count(&self) -> u8 {
        self.engines.first().numbers.count
    }

    fn database(&self) -> u8 {
        self.engines.first().numbers.number_of(self.database)
    }

    fn host(&mut self) -> Option<&mut dyn Host> {
        Some(self)
    }
}
