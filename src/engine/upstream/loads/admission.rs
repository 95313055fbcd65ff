//! Decides which commands wait for a load from an upstream.
//!
//! ```text
//!   the key has            a read of its value            a write that builds on it, if writes go upstream
//!   a fresh value          now                            now
//!   a stale one            now, and a load begins         after a load
//!   an older one, or none  waits for the load's value     after a load
//!   a remembered absence   now: a miss                    now
//! ```
//!
//! If writes go upstream, a command that reads or changes the key's presence or expiry waits like such a write. So does a delete,
//! for its reply, but it proceeds if the load fails.
//!
//! Any other command on one key stays behind a waiting read of its own connection: `GET k`, `TTL k`. A plain set or delete need
//! not, because that read is answered from the load and not from the items. Transactions, scripts and commands on several keys
//! load nothing here: see `call::upstream`.
//!
//! Lives here: this decision, and the queue in which a standalone node keeps that order. Not here: the end of a load (`fill`).

use super::fill::Ended;
use super::planted;
use super::stale::State;
use super::table::{Load, LoadId};
use super::waiter::{Request, Waiter};
use crate::call::flag;
use crate::call::upstream::needs_any_type;
use crate::command::{Call, Command, Delete, StoreMode, Value, Verb};
use crate::engine::Engine;
use crate::key::{Key, KeyScratch};
use crate::limits;
use crate::time::{Monotonic, Timestamp};
use crate::upstream::{Rule, WriteMode};
use crate::version::Version;

/// The decision about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The request is executed as the next command.
    Now,
    /// The engine keeps the request, and replies later.
    Kept,
    /// The request must be submitted again, and no later request may pass it.
    Later,
    /// The request fails with `UPSTREAM_AWAY`.
    Refused,
}

/// A command's dependency on its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// It returns the value.
    Show,
    /// It changes the value.
    Change,
    /// It reports the key's presence. The command is executed even if that stays unknown.
    Count,
    /// It must only stay behind the reads of its connection.
    Order,
    Nothing,
}

impl Engine {
    /// Whether `admit_request` may do more than let this command pass.
    #[cold]
    pub(crate) fn may_wait_for_load(&mut self, command: &Command<'_>, now: Timestamp) -> bool {
        let mut buffer = KeyScratch::new();
        let Some((key, rule)) = self.key_with_rule(command, &mut buffer) else { return false };
        match self.need_of(command, rule) {
            Need::Show | Need::Change | Need::Count => self.state_of(&key, now) != State::Fresh,
            Need::Order => self.current_load(key.bytes).is_some(),
            Need::Nothing => false,
        }
    }

    /// Decides about a request for a key of this core, and begins a load where one is needed.
    pub(crate) fn admit_request(&mut self, request: &Request<'_>, now: Timestamp, at: Monotonic) -> Admission {
        let mut buffer = KeyScratch::new();
        let Some((key, rule)) = self.key_with_rule(&request.command, &mut buffer) else { return Admission::Now };
        // Its execution returns `Busy`, and it is submitted again.
        if !self.may_ask_source(request, rule) || (!self.lent.is_empty() && self.is_lent(&request.command)) {
            return Admission::Now;
        }
        let need = self.need_of(&request.command, rule);
        let state = if let Need::Show | Need::Change | Need::Count = need { self.state_of(&key, now) } else { State::Fresh };
        match need {
            Need::Show if state != State::Fresh => self.admit_read(request, (&key, rule), state, at),
            Need::Change if state != State::Fresh => self.admit_change(&key, rule, at),
            Need::Count if state != State::Fresh => match self.admit_change(&key, rule, at) {
                Admission::Refused => Admission::Now,
                admission => admission,
            },
            Need::Order => {
                let current = self.current_load(key.bytes).zip(self.loads.as_ref());
                let follows = current.is_some_and(|(id, loads)| loads.table.is_awaited_by(id, request.asker.connection));
                if follows { Admission::Later } else { Admission::Now }
            }
            _ => Admission::Now,
        }
    }

    /// Decides about a request on a standalone node. A request that `admit_request` would postpone waits in the queue of its key.
    pub(crate) fn admit_alone(&mut self, request: &Request<'_>, now: Timestamp, at: Monotonic) -> Admission {
        let Some(table) = self.loads.as_ref().map(|loads| &loads.table) else { return Admission::Now };
        if is_wide(&request.command.verb) {
            return if table.has_queued_write(request.asker.connection) { Admission::Later } else { Admission::Now };
        }
        let mut buffer = KeyScratch::new();
        let Some((key, rule)) = self.key_with_rule(&request.command, &mut buffer) else { return Admission::Now };
        let is_behind = self.may_ask_source(request, rule) && table.has_queue(key.bytes);
        let admission = if is_behind { Admission::Later } else { self.admit_request(request, now, at) };
        let Some(loads) = self.loads.as_deref_mut().filter(|_| admission == Admission::Later) else { return admission };
        if !loads.table.has_room(request) {
            loads.count(rule).shed += 1;
            return Admission::Refused;
        }
        loads.table.push_back(key.bytes, Waiter::new(request, at));
        Admission::Kept
    }

    /// Takes the keys whose queues may proceed.
    pub(crate) fn take_due_queues(&mut self) -> Vec<Box<[u8]>> {
        self.loads.as_mut().map(|loads| loads.table.take_due()).unwrap_or_default()
    }

    /// Takes the next request of a key's queue that need not wait any longer, with `Now` or `Refused`.
    pub(crate) fn poll_queue(&mut self, key: &[u8], now: Timestamp, at: Monotonic) -> Option<(Waiter, Admission)> {
        loop {
            let waiter = self.loads.as_mut()?.table.pop_front(key)?;
            if let Verb::Call(Call { is_tracked: true, .. }) = waiter.verb() {
                self.set_reader((waiter.asker.core, waiter.asker.ticket.connection, waiter.asker.ticket.generation));
            }
            match self.admit_request(&waiter.request(), now, at) {
                Admission::Kept => {}
                Admission::Later if at - waiter.since >= limits::PEER_OPERATION_MS_MAX => {
                    return Some((waiter, Admission::Refused));
                }
                Admission::Later => {
                    self.loads.as_mut()?.table.push_front(key, waiter);
                    return None;
                }
                admission => return Some((waiter, admission)),
            }
        }
    }

    /// Puts back a request of `poll_queue` that was `Busy`: it comes first in a later turn.
    pub(crate) fn requeue(&mut self, key: &[u8], waiter: Waiter) {
        let Some(loads) = &mut self.loads else { return };
        loads.table.push_front(key, waiter);
        loads.table.wake(key);
    }

    /// Decides about a read of a key without a fresh value.
    fn admit_read(&mut self, request: &Request<'_>, (key, rule): (&Key<'_>, usize), state: State, at: Monotonic) -> Admission {
        let (fence, may_load) = (self.load_fence(), self.may_load(key.bytes));
        // Without an entry, a write-through has timed out and is still in flight: the key's value is unknown.
        let has_entry = !may_load && self.change_of(key.bytes).is_some();
        let Some(loads) = self.loads.as_deref_mut().filter(|_| !has_entry) else { return Admission::Now };
        let failed = |rule: &Rule, is_backlog: bool| match request.asker.wants_error || rule.gives_error(is_backlog) {
            true => Admission::Refused,
            false => Admission::Now,
        };
        if !may_load {
            return failed(&loads.rules[rule], false);
        }
        if loads.table.ending(key.bytes, fence).is_some_and(|ending| at < ending.reads_until) {
            loads.count(rule).absent += 1;
            return Admission::Now;
        }
        let is_stale = matches!(state, State::Old { age_s } if age_s < loads.rules[rule].stale_s);
        let current = loads.table.current(key.bytes, fence).filter(|_| !planted!(loads, Unshared));
        let has_room = is_stale || loads.table.has_room(request);
        let id = if has_room { current.or_else(|| self.begin_load(key.bytes, rule, at)) } else { None };
        let Some(loads) = self.loads.as_deref_mut() else { return Admission::Now };
        let is_backlog = match id.and_then(|id| Some((id, loads.table.get(id)?))) {
            _ if is_stale => false,
            Some((id, load)) if load.fill.is_some() || at < load.deadline => {
                let touch = if let Verb::Get(get) = request.command.verb { get.touch } else { None };
                match (load.fill.clone(), touch) {
                    (Some(_), Some(_)) => return Admission::Later,
                    (Some(fill), None) => loads.ended.push(Ended::filled(rule, fill, vec![Waiter::new(request, at)])),
                    (None, _) => {
                        load.touch = touch.or(load.touch);
                        loads.table.join(id, Waiter::new(request, at));
                    }
                }
                loads.count(rule).shared += u64::from(current.is_some());
                self.note_waiting_reader(&request.command);
                return Admission::Kept;
            }
            Some((_, &mut Load { answers_before, .. })) => {
                loads.count(rule).timeouts += 1;
                loads.paces[rule].has_answered_since(answers_before)
            }
            None => {
                loads.count(rule).shed += 1;
                !loads.paces[rule].is_silent()
            }
        };
        if state == State::Absent {
            return failed(&loads.rules[rule], is_backlog);
        }
        loads.count(rule).stale += 1;
        loads.shows_old = true;
        Admission::Now
    }

    /// Decides about a write that builds on the value of a key without a fresh one.
    fn admit_change(&mut self, key: &Key<'_>, rule: usize, at: Monotonic) -> Admission {
        let (fence, may_load) = (self.load_fence(), self.may_load(key.bytes));
        // A write-through has timed out and is still in flight: the key's value is unknown.
        if !may_load && self.change_of(key.bytes).is_none() {
            return Admission::Refused;
        }
        let Some(loads) = self.loads.as_deref_mut().filter(|_| may_load) else { return Admission::Now };
        if let Some(ending) = loads.table.ending(key.bytes, fence).filter(|ending| at < ending.writes_until) {
            return if ending.has_failed { Admission::Refused } else { Admission::Now };
        }
        let id = self.current_load(key.bytes).or_else(|| self.begin_load(key.bytes, rule, at));
        match id.zip(self.loads.as_deref_mut()).and_then(|(id, loads)| loads.table.get(id)) {
            Some(load) if load.fill.is_some() || at < load.deadline => {
                load.is_needed = true;
                Admission::Later
            }
            _ => Admission::Refused,
        }
    }

    /// Begins the current load of a stored key. `None` if too many are under way.
    pub(super) fn begin_load(&mut self, key: &[u8], rule: usize, at: Monotonic) -> Option<LoadId> {
        let version = self.new_version(self.now);
        let loads = self.loads.as_deref_mut()?;
        let Rule { timeout_ms, call_ms, .. } = loads.rules[rule];
        // A call may wait `call_ms` for a thread, and then run for `call_ms`.
        let end = at + (2 * u64::from(call_ms) + limits::PEER_OPERATION_MS_MAX);
        loads.table.begin(key, rule, version, (at + u64::from(timeout_ms), end))
    }

    pub(super) fn current_load(&self, key: &[u8]) -> Option<LoadId> {
        self.loads.as_ref()?.table.current(key, self.load_fence())
    }

    /// Loads below this version began before a flush.
    fn load_fence(&self) -> Version {
        if self.loads.as_ref().is_some_and(|_loads| planted!(_loads, FlushUnnoticed)) { Version::NONE } else { self.fence }
    }

    /// Whether the upstream has the newest value of a key.
    pub(super) fn may_load(&self, key: &[u8]) -> bool {
        !self.is_unsaved(key)
    }

    /// Tracks the read of a waiting client. The value that it gets may not be stored, so the key is invalidated when the load ends.
    fn note_waiting_reader(&mut self, command: &Command<'_>) {
        if let (Verb::Call(call @ Call { is_tracked: true, .. }), Value::Bytes(words)) = (command.verb, command.value) {
            self.note_reads(call, words);
        }
    }

    /// The stored key of a command and the index of its rule, if it has an upstream.
    fn key_with_rule<'k>(&self, command: &Command<'k>, buffer: &'k mut KeyScratch) -> Option<(Key<'k>, usize)> {
        let key = command.key.decode_into(buffer)?;
        Some((key, self.loads.as_ref()?.rule_of(key.bytes)?))
    }

    fn is_written(&self, rule: usize) -> bool {
        self.loads.as_ref().is_some_and(|loads| loads.rules[rule].write != WriteMode::No)
    }

    /// Whether a request may start a load. If writes go upstream, `TOUCH` loads its key too. The HTTP request of another node's
    /// load, which wants errors, never does.
    fn may_ask_source(&self, request: &Request<'_>, rule: usize) -> bool {
        request.asker.may_load || (!request.asker.wants_error && self.is_written(rule))
    }

    fn need_of(&self, command: &Command<'_>, rule: usize) -> Need {
        let is_written = self.is_written(rule);
        let change = if is_written { Need::Change } else { Need::Order };
        match command.verb {
            Verb::Get(get) if get.vivify.is_none() && !(is_written && get.touch.is_some()) => Need::Show,
            Verb::Store(store) if store.mode == StoreMode::Set && store.compare.is_none() => Need::Nothing,
            Verb::Delete(delete) if is_written && delete == Delete::default() => Need::Count,
            Verb::Delete(delete) if delete.compare.is_none() => Need::Nothing,
            // With `vivify` the client fills the key itself, but no write may build on an empty item in place of the upstream's value.
            Verb::Get(_) | Verb::Store(_) | Verb::Arithmetic(_) | Verb::Delete(_) => change,
            Verb::Touch(_) | Verb::Inspect => change,
            Verb::Call(call) => match self.registry.spec(call.number).filter(|_| !is_wide(&command.verb)) {
                Some(spec) if spec.flags & flag::INTERNAL != 0 => Need::Nothing,
                Some(spec) if ["set", "setex", "psetex"].contains(&spec.name) && !is_conditional(call, command.value) => {
                    Need::Nothing
                }
                Some(spec) if matches!(spec.name, "job|run" | "job|read") => Need::Change,
                Some(spec)
                    if (VALUE_GROUPS.contains(&spec.group) || matches!(spec.name, "pfadd" | "pfmerge" | "restore"))
                        && call.writes =>
                {
                    change
                }
                Some(spec) if VALUE_GROUPS.contains(&spec.group) => Need::Show,
                // A job needs the value, whether or not its writes go to the upstream.
                Some(spec) if spec.name.starts_with("job|") => Need::Change,
                Some(spec) if needs_any_type(spec.name) => change,
                Some(_) => Need::Order,
                None => Need::Nothing,
            },
        }
    }
}

/// Whether a command may name other keys than its own, or wait for one.
pub(crate) fn is_wide(verb: &Verb) -> bool {
    matches!(verb, Verb::Call(call) if call.has_more_keys || call.may_wait || call.number == Call::EXEC)
}

/// Whether a `SET` has an option that depends on the key's current state.
fn is_conditional(call: Call, words: Value<'_>) -> bool {
    let Value::Bytes(words) = words else { return true };
    crate::call::words::with_words(words, call.is_line, crate::call::upstream::is_conditional_set)
}

/// The command groups of the types that a load can return.
const VALUE_GROUPS: [&str; 3] = ["string", "bitmap", "hash"];
