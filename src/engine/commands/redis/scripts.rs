//! Makes the engine the host of a script that runs on the core of its keys.
//!
//! Nothing else runs on the core meanwhile, so the script is atomic without locks. Its writes cannot be rolled back: after its
//! first write, it may exceed the memory limit as a transaction does.
//!
//! Lives here: memory for each command of a script. Not here: the interpreter (`script`), where a script runs
//! (`runtime::connection::redis::scripts`).

use std::sync::Arc;

use super::Here;
use crate::call::databases::hash_tag;
use crate::call::images::Saved;
use crate::call::scripts::{Host, Scripts, Step, Timeout};
use crate::call::{Answer, Done, Fault, Keys, flag, upstream};
use crate::command::Call;
use crate::engine::{Confinement, Engine, Room};
use crate::time::Timestamp;

impl Engine {
    /// Uses the node's scripts from now on.
    pub(crate) fn share_scripts(&mut self, scripts: Arc<Scripts>) {
        self.scripts = scripts;
    }

    pub(crate) fn scripts(&self) -> &Scripts {
        &self.scripts
    }

    /// Executes one command of a request on several engines, for the client whose descriptor is `writer`.
    pub(super) fn run_step(
        &mut self,
        step: &Step<'_>,
        database: u8,
        writer: i32,
        now: Timestamp,
        run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>,
    ) -> Result<Done, Fault> {
        self.advance(now);
        self.set_writer(writer);
        self.begin_step(step.spec.flags & flag::WRITE != 0);
        let done = Here::new(self, database, now).execute(step, run);
        self.set_writer(-1);
        self.trim_joined();
        done
    }
}

impl upstream::SavedKeys for Here<'_> {
    fn saved(&self, name: &[u8]) -> Option<Saved> {
        self.engine.saved_as(name, self.database)
    }
}

impl Host for Here<'_> {
    fn scripts(&self) -> &Arc<Scripts> {
        &self.engine.scripts
    }

    fn core(&self) -> Option<u16> {
        self.engine.confinement.is_none().then_some(self.engine.options.core)
    }

    fn timeout(&self) -> Option<Timeout> {
        let Confinement { timeout, spent_ms, .. } = self.engine.confinement?;
        Some(Timeout { ms: timeout.ms.saturating_sub(spent_ms), ..timeout })
    }

    fn note_end(&mut self, spent_ms: u64, is_broken_off: bool) {
        if let Some(confinement) = &mut self.engine.confinement {
            (confinement.spent_ms, confinement.is_broken) = (confinement.spent_ms + spent_ms, is_broken_off);
        }
    }

    fn execute(&mut self, step: &Step<'_>, run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>) -> Result<Done, Fault> {
        let database = step.selected.map_or(self.database, |number| self.engine.numbers.place_of(number));
        let (now, named) = (self.now, self.named.filter(|_| database == self.database));
        self.shown = None;
        if self.engine.numbers.ordered.is_on() {
            self.engine.check_step(step, database)?;
        }
        self.engine.note_step(step, database, now)?;
        if self.engine.has_writing_upstreams() {
            upstream::check(step.spec, step.words, &Here::new(self.engine, database, now))?;
        }
        if self.engine.has_stubs() {
            self.engine.load_for_step(step, database)?;
        }
        let mut run = |engine: &mut Engine| {
            let done = run(&mut Here { named, is_scripted: true, ..Here::new(engine, database, now) });
            engine.take_unreadable().and(done)
        };
        if step.spec.flags & flag::WRITE == 0 {
            let done = run(self.engine);
            if self.is_tracked {
                self.engine.note_reads_of_step(step, database);
            }
            return done;
        }
        let grows = step.spec.flags & flag::DENYOOM != 0;
        let call = Call { number: step.number, database, ..Call::default() };
        if self.engine.has_long && self.engine.is_step_too_long(step, database, now) {
            return Err(Fault::Line(crate::resp::errors::COLLECTION_TOO_LARGE));
        }
        let is_refused = self.engine.may_refuse && self.engine.keeps_no_more(call, now);
        let mut done = if is_refused { Err(Fault::Full) } else { run(self.engine) };
        // A script cannot be retried after a tick.
        let may_exceed = done == Err(Fault::Busy) || (done == Err(Fault::Full) && (step.must_go_on() || !grows));
        if may_exceed && self.engine.may_overdraw(database) {
            done = self.engine.overdraw(run);
        }
        done.map_err(|fault| if fault == Fault::Busy { Fault::Full } else { fault })
    }

    fn ask(&mut self, step: &Step<'_>, _: &mut Answer<'_>) -> Result<(), Fault> {
        Err(if self.engine.confinement.is_some() { Fault::Line(hash_tag::NOT_ALONE) } else { step.refusal_as_computed() })
    }

    fn admit(&mut self) -> Result<(), Fault> {
        let is_full = self.engine.may_refuse && self.engine.ensure_room(0, self.database, self.now) == Err(Fault::Full);
        match is_full || self.engine.room() != Room::Enough {
            true => Err(Fault::Full),
            false => Ok(()),
        }
    }
}
