//! Runs a transaction on one core: either refuses all its writes beforehand, or executes them even beyond the memory limit.
//!
//! ```text
//!   Growth of the commands --admit--> no memory: nothing is executed
//!                              +----> all writes, with an overdraft where the estimate was too low
//! ```
//!
//! Structures change in place, so there is no rollback after the first write. The overdraft, the memory used beyond the limit, is
//! bounded: a transaction that writes far more than its arguments suggest (`COPY`, `SETRANGE`) gets an error for each growing
//! command beyond the bound.
//!
//! Lives here: transactions of one core, the parts of split ones, and the bounds of values and replies. Not here: the admission check and the bound
//! (`eviction::reclaim`), transactions on several cores (`node::redis::txn`).

use super::Here;
use crate::arena::deferred;
use crate::call::batch::{self, Runner};
use crate::call::images::{self, Bounds};
use crate::call::scripts::Step;
use crate::call::words::with_words;
use crate::call::{Answer, Done, Event, Fault, Kind, Large, Protocol};
use crate::command::{Call, Value};
use crate::engine::{Confinement, Engine, Gate};
use crate::key::{Key, KeyScratch};
use crate::limits;
use crate::time::Timestamp;

/// A running write of an admitted transaction.
#[must_use]
pub(crate) struct Admitted {
    /// The state of the disk that the write has ignored.
    gate: Gate,
}

/// A stored structure, and the limit of its type.
struct Bounded<'a> {
    large: &'a dyn Large,
    bytes_max: usize,
}

impl Engine {
    /// The size bounds for copies of keys in the database with this id. Within them, `take_back` cannot fail.
    pub(crate) fn bounds(&self, database: u8) -> Bounds {
        let spare_bytes = self.spare_bytes(database);
        Bounds {
            databases_count: self.numbers.count,
            database,
            item_bytes_max: self.options.item_bytes_max as usize,
            collection_bytes_max: self.collection_bytes_max(Kind::LIST),
            spare_bytes,
            // The spare bytes include one overdraft.
            is_tight: spare_bytes < 2 * self.overdraft_bytes_max() || self.arena.excess_bytes() > 0,
        }
    }

    /// Whether a command may lengthen its key's structure beyond `collection_bytes_max`.
    #[cold]
    pub(super) fn is_too_long(&mut self, key: &Key<'_>, call: Call, words: Value<'_>, now: Timestamp) -> bool {
        let registry = self.registry;
        let (Some(spec), Some(bounded)) = (registry.spec(call.number), self.bounded_structure(key, now)) else { return false };
        let Bounded { large, bytes_max } = bounded;
        let outgrows = |bytes: &[u8]| with_words(bytes, call.is_line, |words| registry.outgrows(spec, words, large, bytes_max));
        // Most requests fit even as a whole, and need not be split.
        large.packed_bytes() + words.len() > bytes_max
            && match words {
                Value::Bytes(bytes) => outgrows(bytes),
                pieces => outgrows(&pieces.to_vec()),
            }
    }

    /// The same for a command of a script.
    #[cold]
    pub(super) fn is_step_too_long(&mut self, step: &Step<'_>, database: u8, now: Timestamp) -> bool {
        let (registry, mut buffer) = (self.registry, KeyScratch::new());
        let Some(key) = step.first_key().and_then(|name| Key::stored_name(name, database, &mut buffer)) else { return false };
        self.bounded_structure(&key, now)
            .is_some_and(|Bounded { large, bytes_max }| registry.outgrows(step.spec, step.words, large, bytes_max))
    }

    fn bounded_structure(&mut self, key: &Key<'_>, now: Timestamp) -> Option<Bounded<'_>> {
        let found = self.find(self.index.hash(key), key.bytes, now.seconds())?;
        let record = self.log.record(found.location);
        match self.log.value(record) {
            Value::Large(large) => Some(Bounded { large, bytes_max: self.collection_bytes_max(record.typing().kind) }),
            _ => None,
        }
    }

    /// See `Keys::value_bytes_max`.
    pub(super) fn value_bytes_max(&self) -> usize {
        (self.options.item_bytes_max as usize).saturating_sub(limits::item_total_bytes(limits::KEY_BYTES_MAX, 0))
    }

    /// See `Keys::answer_bytes_max`.
    #[inline]
    pub(crate) fn answer_bytes_max(&self) -> usize {
        match self.confinement {
            // Above the bound of the request, so that the request is rolled back as a whole.
            Some(_) => Confinement::ANSWER_BYTES_MAX / 2 * 3,
            None => deferred::answer_bytes_max(self.arena.limit_bytes(), self.options.item_bytes_max as usize),
        }
    }

    /// Whether a transaction may be split among the cores: no job can delay a part.
    pub(crate) fn takes_parts(&self) -> bool {
        !self.has_jobs_apart
    }

    /// Whether the node's memory admits the writes of a short transaction to the database with this id, on all cores.
    pub(crate) fn has_room_for_parts(&self, database: u8) -> bool {
        self.evicts_for(database) || !self.bounds(database).is_tight
    }

    /// Lets a write of an admitted transaction pass the limits of memory and disk, until `end_admitted`.
    #[inline]
    pub(crate) fn begin_admitted(&mut self, database: u8) -> Admitted {
        if self.may_overdraw(database) {
            self.begin_overdraft();
        }
        let gate = self.gate();
        if gate != Gate::Open {
            self.set_gate(Gate::Open);
        }
        Admitted { gate }
    }

    #[inline]
    pub(crate) fn end_admitted(&mut self, Admitted { gate }: Admitted) {
        self.end_overdraft();
        if gate != Gate::Open {
            self.set_gate(gate);
        }
    }

    /// Executes the commands of a transaction, or none of them.
    pub(super) fn call_all(
        &mut self,
        words: &[u8],
        answer: &mut Vec<u8>,
        events: &mut Vec<Event>,
        now: Timestamp,
    ) -> Result<Done, Fault> {
        let calls = batch::calls(words);
        let growth = images::Growth::of(self.registry, words);
        growth.databases.iter().try_for_each(|database| self.admit_bytes(growth.bytes, *database, now))?;
        let mut random = self.random;
        let mut runner = Runner { registry: self.registry, now, random: &mut random, events: Some(events) };
        Answer::new(answer, Protocol::Resp2).array(calls.clone().count());
        for (call, words) in calls {
            let mut run = |engine: &mut Self| {
                let mut keys = Here { is_tracked: call.is_tracked, ..Here::new(engine, call.database, now) };
                let start = answer.len();
                runner.run_among(call, words, &mut keys, answer);
                if let Err(fault) = engine.take_unreadable() {
                    answer.truncate(start);
                    runner.refuse(call, &fault, answer);
                }
            };
            if call.writes && self.may_overdraw(call.database) {
                self.overdraw(run);
            } else if self.is_too_full_for(call, now) {
                runner.refuse(call, &Fault::Full, answer);
            } else {
                run(self);
            }
            if call.is_tracked {
                self.note_reads(call, words);
            }
            if self.is_broken_off(answer.len()) {
                break;
            }
        }
        self.random = random;
        Ok(Done::Answered)
    }

    /// Retries a command that ran out of memory with an overdraft, unless the command adds data. A pop may rewrite the rest of
    /// its list, and a full queue must be able to shrink.
    #[cold]
    pub(super) fn call_when_full(
        &mut self,
        key: &Key<'_>,
        call: Call,
        words: Value<'_>,
        answer: &mut Vec<u8>,
        now: Timestamp,
    ) -> Result<Done, Fault> {
        if call.number == Call::EXEC || images::Growth::is_possible(self.registry, call) || !self.may_overdraw(call.database) {
            return Err(Fault::Full);
        }
        self.overdraw(|engine| engine.call_with(key, call, &words.to_vec(), answer, now))
    }
}
