//! Hosts a script on all engines of a node, which its core holds for the whole script.
//!
//! ```text
//!   redis.call --+-- keys of one core -------> that engine (`scripts`)
//!                +-- keys of several cores --> all engines (`across`)
//! ```
//!
//! Nothing else runs on the node meanwhile, so the script is atomic without locks and copies, as on a node with one core.
//!
//! Lives here: the engine of each command. Not here: when a script may run this way (`runtime::connection::redis::all_cores`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::{Here, OWNERS_MAX, Owners};
use crate::call::batch::Runner;
use crate::call::scripts::{Host, Scripts, Step};
use crate::call::{Deadline, Done, Event, Fault, Keys, Large, Put, Stored};
use crate::command::Call;
use crate::engine::Engine;
use crate::time::Timestamp;

/// All engines of a node, for one script.
pub(crate) struct AllEngines<'a> {
    /// By core.
    pub engines: ArrayVec<&'a mut Engine, OWNERS_MAX>,
    /// The index of the core that runs the script.
    pub own: usize,
    /// Returns the index of a key's core.
    pub core_of: &'a dyn Fn(&[u8]) -> usize,
    pub call: Call,
    /// The descriptor of the script's client.
    pub writer: i32,
    pub now: Timestamp,
}

/// The results of a script.
#[derive(Default)]
pub(crate) struct Ran {
    pub reply: Vec<u8>,
    /// The messages that it has published.
    pub events: Vec<Event>,
}

impl AllEngines<'_> {
    /// Runs the script. `None` if an engine cannot take it, or if it took long before its first write. It has had no effect then.
    pub fn run(&mut self, words: &[u8]) -> Option<Ran> {
        if !self.engines.iter().all(|engine| engine.takes_whole_script(self.call.database)) {
            return None;
        }
        let (call, registry, mut random) = (self.call, self.engines[self.own].registry, self.engines[self.own].random);
        let mut ran = Ran::default();
        let mut runner = Runner { registry, now: self.now, random: &mut random, events: Some(&mut ran.events) };
        match runner.run(call, words, self, &mut ran.reply) {
            Ok(_) => {}
            Err(Fault::Busy) => return None,
            Err(fault) => runner.refuse(call, &fault, &mut ran.reply),
        }
        self.engines[self.own].random = random;
        Some(ran)
    }

    fn own_keys(&mut self) -> Here<'_> {
        Here::new(self.engines[self.own], self.call.database, self.now)
    }
}

impl Engine {
    /// Whether no command could have to wait here, and no listener needs the order of its events and those of other engines.
    pub(crate) fn takes_whole_script(&self, database: u8) -> bool {
        self.may_be_offered()
            && self.takes_steps(database)
            && self.lent.is_empty()
            && self.flash.is_none()
            && !(self.listeners.is_active() || self.numbers.ordered.is_on())
    }
}

impl Host for AllEngines<'_> {
    fn scripts(&self) -> &Arc<Scripts> {
        &self.engines[self.own].scripts
    }

    fn core(&self) -> Option<u16> {
        Some(self.own as u16)
    }

    fn holds_all_cores(&self) -> bool {
        true
    }

    fn execute(&mut self, step: &Step<'_>, run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>) -> Result<Done, Fault> {
        self.scripts().tally.in_place_count.fetch_add(1, Relaxed);
        let Self { engines, own, core_of, call, writer, now } = self;
        let (mut first, mut needs_all) = (None, step.reads_patterns());
        step.each_key(|name| {
            let core = core_of(name);
            needs_all |= *first.get_or_insert(core) != core;
        });
        let first = first.unwrap_or(*own);
        if !needs_all {
            return engines[first].run_step(step, call.database, *writer, *now, run);
        }
        let count = engines.len();
        let index_of = |name: &[u8]| (core_of(name) + count - first) % count;
        let mut owners = Owners { engines: engines.iter_mut().map(|engine| &mut **engine).collect(), index_of: &index_of };
        owners.engines.rotate_left(first);
        owners.run(step, call.database, *writer, *now, run)
    }

    fn admit(&mut self) -> Result<(), Fault> {
        Host::admit(&mut self.own_keys())
    }
}

/// `EVAL` itself touches no key: its commands go through `host`.
impl Keys for AllEngines<'_> {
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
        self.engines[self.own].value_bytes_max()
    }

    fn answer_bytes_max(&self) -> usize {
        self.engines[self.own].answer_bytes_max()
    }

    fn databases_count(&self) -> u8 {
        self.engines[self.own].numbers.count
    }

    fn database(&self) -> u8 {
        self.engines[self.own].numbers.number_of(self.call.database)
    }

    fn host(&mut self) -> Option<&mut dyn Host> {
        Some(self)
    }
}
