//! Supports jobs that run on a thread of their own: delays their requests, and copies their keys.
//!
//! Lives here: whether a request waits for a job thread, and the copy for that thread. Not here: the jobs (`call::jobs`).

use std::sync::Arc;

use super::Here;
use crate::call::Keys;
use crate::call::images::{self, Form};
use crate::call::jobs::Jobs;
use crate::call::jobs::apart::{NoCopy, Snapshot};
use crate::call::words::with_words;
use crate::command::{Command, Get, Value, Verb};
use crate::engine::Engine;
use crate::engine::flash::Fetch;
use crate::key::Key;
use crate::time::Timestamp;

impl Engine {
    /// Uses the node's jobs from now on. They must be installed already.
    #[doc(hidden)]
    pub fn share_jobs(&mut self, jobs: Arc<Jobs>) {
        (self.has_jobs_apart, self.jobs) = (jobs.has_apart(), jobs);
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// Whether a command calls a job that runs on another thread.
    #[inline]
    pub(crate) fn is_job_apart(&self, command: &Command<'_>) -> bool {
        self.has_jobs_apart && self.with_job(command, |_, words| self.jobs.is_apart(words))
    }

    /// Whether such a command must be retried, because its result is not ready. `connection` distinguishes equal requests.
    #[cold]
    pub(crate) fn waits_for_job(&self, command: &Command<'_>, connection: u64) -> bool {
        self.with_job(command, |place, words| !self.jobs.admit(place, words, connection))
    }

    /// Copies a key's value for a job on another thread: O(length of the value).
    pub(crate) fn copy_for_job(&mut self, name: &[u8], place: u8, now: Timestamp) -> Result<Snapshot, NoCopy> {
        let key = Key::named(name, place).ok_or(NoCopy::Left)?;
        let command = Command { key, verb: Verb::Get(Get::default()), value: Value::EMPTY };
        self.advance(now);
        if !self.lent.is_empty() && self.is_lent(&command) {
            return Err(NoCopy::Lent);
        }
        // In a ring the request has waited for its load already.
        if self.has_upstreams() && self.options.replication.is_none() && self.may_wait_for_load(&command, now) {
            return Err(NoCopy::Left);
        }
        if self.fetch_name(name, place) == Fetch::Waiting {
            return Err(NoCopy::Lent);
        }
        let value = Here::new(self, place, now).peek(name).map(|stored| images::Value {
            kind: stored.kind,
            form: Form::Packed(stored.value.packed().into_owned()),
            deadline: stored.deadline,
            client_flags: stored.client_flags,
            version: stored.version,
        });
        self.trim_joined();
        self.take_unreadable().map_err(|_| NoCopy::Left)?;
        Ok(Snapshot { value, database: self.numbers.number_of(place), now, seed: self.random.number() })
    }

    /// Calls `look` with the database id and the arguments of `JOB RUN` or `JOB READ`; returns false for other commands.
    #[inline(never)]
    fn with_job(&self, command: &Command<'_>, look: impl FnOnce(u8, &[&[u8]]) -> bool) -> bool {
        let Verb::Call(call) = command.verb else { return false };
        if !self.registry.spec(call.number).is_some_and(|spec| matches!(spec.name, "job|run" | "job|read")) {
            return false;
        }
        let look = |words: &[u8]| with_words(words, call.is_line, |words| look(call.database, words));
        match command.value {
            Value::Bytes(words) => look(words),
            value => look(&value.to_vec()),
        }
    }
}
