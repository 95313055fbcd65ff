//! Runs one command on several engines at once, because its keys lie on several cores.
//!
//! ```text
//!   RPOPLPUSH a b --> Across --a--> engine of core 2
//!                            --b--> engine of core 0
//! ```
//!
//! All engines may exceed their memory limit meanwhile, so that no write fails after one on another engine has succeeded.
//!
//! Lives here: passing each access on to the engine of its key. Not here: the whole request (`locked`), the checks before a
//! command (`scripts`).

use std::ops::Range;
use std::sync::Arc;

use arrayvec::ArrayVec;

use super::Here;
use crate::call::jobs::Jobs;
use crate::call::scripts::Step;
use crate::call::{Deadline, Done, Facts, Fault, Keys, Kind, Large, Part, Put, Splice, Stored, flag};
use crate::engine::Engine;
use crate::time::Timestamp;

/// The engines that own the keys of one command.
pub(super) struct Owners<'a, 'e> {
    /// The engine of the command's first key comes first.
    pub engines: &'a mut [&'e mut Engine],
    /// Returns the index of a key's engine.
    pub index_of: &'a dyn Fn(&[u8]) -> usize,
}

/// The keys of all those engines, in one database.
struct Across<'a, 'e> {
    first: &'a mut dyn Keys,
    others: &'a mut [Here<'e>],
    index_of: &'a dyn Fn(&[u8]) -> usize,
}

impl Owners<'_, '_> {
    /// Executes a command for the client whose descriptor is `writer`.
    pub fn run(
        &mut self,
        step: &Step<'_>,
        database: u8,
        writer: i32,
        now: Timestamp,
        run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>,
    ) -> Result<Done, Fault> {
        let (first, engines) = self.engines.split_first_mut().expect("a command with a key");
        if engines.is_empty() {
            return first.run_step(step, database, writer, now, run);
        }
        if step.spec.flags & flag::DENYOOM != 0 && !first.may_overdraw(database) {
            return Err(Fault::Full);
        }
        engines.iter_mut().filter(|engine| engine.has_stubs()).try_for_each(|engine| engine.load_for_step(step, database))?;
        let mut others = ArrayVec::<Here<'_>, OWNERS_MAX>::new();
        others.extend(engines.iter_mut().map(|engine| Here { is_scripted: true, ..Here::new(engine, database, now) }));
        for Here { engine, .. } in &mut others {
            engine.advance(now);
            engine.set_writer(writer);
            engine.begin_step(step.spec.flags & flag::WRITE != 0);
            engine.begin_overdraft();
        }
        let mut run = |first: &mut dyn Keys| run(&mut Across { first, others: &mut others, index_of: self.index_of });
        let mut done = first.overdraw(|first| first.run_step(step, database, writer, now, &mut run));
        for Here { engine, .. } in &mut others {
            engine.end_overdraft();
            engine.set_writer(-1);
            engine.trim_joined();
            done = engine.take_unreadable().and(done);
        }
        done
    }
}

impl Across<'_, '_> {
    fn owner(&mut self, key: &[u8]) -> &mut dyn Keys {
        match (self.index_of)(key).checked_sub(1) {
            None => self.first,
            Some(index) => &mut self.others[index],
        }
    }
}

impl Keys for Across<'_, '_> {
    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.owner(key).get(key)
    }

    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.owner(key).peek(key)
    }

    fn glance(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.owner(key).glance(key)
    }

    fn part(&mut self, key: &[u8], choose: &dyn Fn(usize) -> Range<usize>) -> Option<Part<'_>> {
        self.owner(key).part(key, choose)
    }

    fn count_read(&mut self, key: &[u8]) {
        self.owner(key).count_read(key);
    }

    fn facts(&mut self, key: &[u8]) -> Option<Facts> {
        self.owner(key).facts(key)
    }

    fn put(&mut self, key: &[u8], put: Put<'_>) -> Result<(), Fault> {
        self.owner(key).put(key, put)
    }

    fn take(&mut self, key: &[u8]) -> Option<Box<dyn Large>> {
        self.owner(key).take(key)
    }

    fn reform(&mut self, key: &[u8], large: Box<dyn Large>) {
        self.owner(key).reform(key, large);
    }

    fn offer(&mut self, key: &[u8], large: Box<dyn Large>) -> Option<Box<dyn Large>> {
        self.owner(key).offer(key, large)
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        self.owner(key).remove(key)
    }

    fn expire(&mut self, key: &[u8], deadline: Deadline) -> Result<bool, Fault> {
        self.owner(key).expire(key, deadline)
    }

    fn splice(&mut self, key: &[u8], splice: &Splice<'_>) -> Result<bool, Fault> {
        self.owner(key).splice(key, splice)
    }

    fn check_string(&mut self, key: &[u8], value: &[u8], deadline: Deadline) -> Result<(), Fault> {
        self.owner(key).check_string(key, value, deadline)
    }

    /// All engines share one memory limit, so the first answers for all.
    fn prepare(&mut self, bytes: usize) -> Result<(), Fault> {
        self.first.prepare(bytes)
    }

    fn tells_changes(&self) -> bool {
        self.first.tells_changes() || self.others.iter().any(Keys::tells_changes)
    }

    fn tells_events(&self) -> bool {
        self.first.tells_events()
    }

    fn tells_class(&self, class: u8) -> bool {
        self.first.tells_class(class)
    }

    fn tells_new_keys(&self) -> bool {
        self.first.tells_new_keys()
    }

    fn value_bytes_max(&self) -> usize {
        self.first.value_bytes_max()
    }

    fn collection_bytes_max(&self, kind: Kind) -> usize {
        self.first.collection_bytes_max(kind)
    }

    fn answer_bytes_max(&self) -> usize {
        self.first.answer_bytes_max()
    }

    fn databases_count(&self) -> u8 {
        self.first.databases_count()
    }

    fn database(&self) -> u8 {
        self.first.database()
    }

    fn refuses_field_expiry(&self) -> bool {
        self.first.refuses_field_expiry()
    }

    fn may_conflict(&self, key: &[u8]) -> bool {
        self.first.may_conflict(key) || self.others.iter().any(|keys| keys.may_conflict(key))
    }

    fn jobs(&self) -> Option<&Arc<Jobs>> {
        self.first.jobs()
    }
}

/// The most engines of one request. One with keys on more cores runs on copies.
pub(crate) const OWNERS_MAX: usize = 64;
