//! Executes the commands of a script: `redis.call` and `redis.pcall`.
//!
//! ```text
//!   Lua's arguments --> bytes --> definition --> permitted? --> Host --> RESP in `reply` --> Lua's values
//!                       |<-------- Rust only: no Lua error can be raised -------->|
//! ```
//!
//! Lives here: this path, and the unsafe pointer by which functions that Lua calls find the [`Caller`]. Not here: conversions
//! (`values`).

use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::stack::{Item, Stack};
use super::values;
use super::watchdog::{self, Stop, Watch};
use crate::call::batch::{Runner, fits_arity};
use crate::call::bound::Bound;
use crate::call::scripts::{Calls, Ending, Host, Scripts, Step};
use crate::call::users::Refusal;
use crate::call::{Answer, Done, Event, Fault, Protocol, Random, Registry, Spec, Work, flag, monitor, parse_integer};
use crate::command::Call;
use crate::time::Timestamp;
use crate::users::Sender;

/// The running script, in its role as a client.
pub(super) struct Caller<'c, 'h> {
    pub host: &'c RefCell<&'h mut dyn Host>,
    pub watch: &'c Watch<'c>,
    /// The user's rights, or `None` if the user may do everything.
    pub sender: Option<&'c Sender>,
    pub registry: &'c Registry,
    /// One time for all commands, so that no key expires between two of them.
    pub now: Timestamp,
    pub random: &'c mut Random,
    pub events: Option<&'c mut Vec<Event>>,
    /// `KEYS`, if the script was routed on the assumption that it touches no other keys.
    pub only_keys: Option<&'c [&'c [u8]]>,
    pub is_read_only: bool,
    /// The script declares flags, so the check for full memory came before it began.
    pub is_admitted: bool,
    /// The number of the client's database.
    pub database: u8,
    pub databases_count: u8,
    pub word_bytes_max: usize,
    /// The reply to the last command.
    pub reply: Vec<u8>,
    pub so_far: SoFar,
}

/// The settings and counters of one run of a script.
#[derive(Default)]
pub(super) struct SoFar {
    /// The protocol that `redis.setresp` has chosen.
    pub protocol: Protocol,
    /// The state of `math.random`, once it is seeded.
    pub seed: Option<u64>,
    pub log_lines_count: usize,
    selected: Option<u8>,
    /// The index of the last key in `only_keys`. The next search starts there, which suits loops.
    key_index: usize,
    event_bytes: usize,
    monitored_bytes: usize,
    calls: Calls,
    refusals: Vec<Refusal>,
}

impl Caller<'_, '_> {
    /// Makes this caller available to the Lua code that `work` runs. `work` must catch Lua's errors.
    #[inline]
    pub fn during<T>(&mut self, work: impl FnOnce() -> T) -> T {
        CURRENT.set(std::ptr::from_mut(self).cast());
        let result = work();
        CURRENT.set(std::ptr::null_mut());
        result
    }

    /// Adds the commands and refusals of a finished script to the node's statistics and log.
    #[inline]
    pub fn report(&mut self, scripts: &Scripts) {
        scripts.tally.add(&self.so_far.calls, self.host.borrow().core(), self.registry.specs().len());
        if let Some(note) = scripts.note_refusal.get() {
            self.so_far.refusals.drain(..).for_each(|refusal| note(refusal, self.now.unix_ms));
        }
    }

    /// Runs a command, and leaves its reply in `reply`.
    fn call(&mut self, words: &[&[u8]]) {
        self.reply.clear();
        let (number, done) = match find(self.registry, words) {
            Ok((number, spec)) => (number, self.call_row(number, spec, words)),
            Err(_) if words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"select")) => (0, self.select(words)),
            Err(fault) => (0, Err(fault)),
        };
        match done {
            Ok(Done::Answered) => {}
            // As in a transaction, a blocking command does not wait.
            Ok(Done::Wait { .. }) => Answer::new(&mut self.reply, self.so_far.protocol).null(),
            Err(Fault::Busy) => self.watch.end(Stop::ByHost),
            Err(fault) => {
                self.reply.clear();
                let runner = Runner { registry: self.registry, now: self.now, random: self.random, events: None };
                runner.refuse(Call { number, ..Call::default() }, &fault, &mut self.reply);
            }
        }
    }

    fn call_row(&mut self, number: u16, spec: &Spec, words: &[&[u8]]) -> Result<Done, Fault> {
        let (has_written, is_admitted) = (self.watch.has_written(), self.is_admitted);
        let step = Step { number, spec, words, selected: self.so_far.selected, has_written, is_admitted };
        self.permit(&step)?;
        let done = self.run(&step);
        self.so_far.calls.count(number, done.is_err() || self.reply.starts_with(b"-"));
        done
    }

    #[inline]
    fn run(&mut self, step: &Step<'_>) -> Result<Done, Fault> {
        let &Step { spec, words, .. } = step;
        if monitor::is_on() {
            self.show(spec, words);
        }
        if spec.flags & flag::WRITE != 0 && !self.watch.begin_writing() {
            return Err(Fault::Busy);
        }
        let (bytes_max, watch) = (self.memory_bytes(), self.watch);
        let Self { host, registry, now, random, events, reply, so_far: SoFar { protocol, .. }, .. } = self;
        let (mut host, mut answer) = (host.borrow_mut(), Answer::new(reply, *protocol));
        if spec.flags & flag::SERVER != 0 {
            match spec.name {
                "time" => time(*now, &mut answer),
                // No replica or disk has the script's writes before the script ends.
                "wait" => answer.integer(0),
                "waitaof" => answer.raw(b"*2\r\n:0\r\n:0\r\n"),
                _ => host.ask(step, &mut answer)?,
            }
            return Ok(Done::Answered);
        }
        if host.forward(step, &mut answer)? {
            return Ok(Done::Answered);
        }
        let told = events.as_ref().map_or(0, |events| events.len());
        let done = host.execute(step, &mut |keys| {
            let answer = Answer::within(reply, *protocol, Bound::own(spec, bytes_max));
            let mut work = Work { keys, answer, now: *now, random, events: events.as_deref_mut(), registry };
            work.count_reads(spec, words);
            let done = work.run(spec, words);
            if !work.answer.close() {
                watch.end(Stop::Ended(Ending::OutOfMemory));
            }
            if !matches!(done, Ok(Done::Answered)) {
                reply.clear();
                events.iter_mut().for_each(|events| events.truncate(told));
            }
            done
        });
        self.charge_events(told);
        done
    }

    /// Checks whether the script may run a command.
    fn permit(&mut self, Step { number, spec, words, .. }: &Step<'_>) -> Result<(), Fault> {
        if !fits_arity(spec.arity, words.len()) {
            return Err(WRONG_ARITY);
        }
        // Redis 7.0 refuses blocking commands, and its flags say so; 7.2 runs them.
        if spec.flags & (flag::NOSCRIPT | flag::BLOCKING) == flag::NOSCRIPT && !spec.name.starts_with("wait") {
            return Err(NOT_ALLOWED);
        }
        self.sender.map_or(Ok(()), |sender| sender.check(*number, words)).map_err(|denied| self.refuse(denied))?;
        if self.is_read_only && (spec.flags & flag::WRITE != 0 || spec.name.ends_with("publish")) {
            return Err(Fault::Line("ERR Write commands are not allowed from read-only scripts."));
        }
        // One Lua string may be passed as thousands of arguments.
        let (sum, longest) = words.iter().fold((0, 0), |(sum, longest), word| (sum + word.len(), word.len().max(longest)));
        if sum > self.memory_bytes() || (longest > self.word_bytes_max && spec.name != "restore") {
            return Err(Fault::TooLarge);
        }
        let Some(keys) = self.only_keys else { return Ok(()) };
        let (index, mut are_named) = (&mut self.so_far.key_index, true);
        let mut look_for = |at: usize| match (*index..keys.len()).chain(0..*index).find(|index| keys[*index] == words[at]) {
            Some(found) => *index = found,
            None => are_named = false,
        };
        match spec.has_first_key_only() {
            true => look_for(1),
            false => spec.each_key(words.len(), |at| words[at], look_for)?,
        }
        if are_named {
            Ok(())
        } else {
            Err(Fault::Line("ERR the script has changed KEYS in a hidden way; name all keys in KEYS"))
        }
    }

    /// Keeps a refusal for `ACL LOG`, and returns its error.
    #[cold]
    fn refuse(&mut self, (line, refusal): (String, Refusal)) -> Fault {
        if self.so_far.refusals.len() < REFUSALS_MAX {
            self.so_far.refusals.push(refusal);
        }
        Fault::Text(line)
    }

    /// Whether the user may run a command; `None` if there is no such command.
    fn has_right(&self, words: &[&[u8]]) -> Option<bool> {
        match find(self.registry, words) {
            Ok((number, _)) => Some(self.sender.is_none_or(|sender| sender.check(number, words).is_ok())),
            Err(fault) => (fault == NOT_ALLOWED).then(|| self.sender.is_none_or(|sender| sender.check_by_name(words).is_ok())),
        }
    }

    /// Adds a line for `MONITOR`. These lines have their own limit, because a script must not fail for being monitored.
    #[cold]
    fn show(&mut self, spec: &Spec, words: &[&[u8]]) {
        let is_shown = monitor::shows(spec) && self.so_far.monitored_bytes < monitor::SCRIPT_BYTES_MAX;
        let Some(events) = self.events.as_mut().filter(|_| is_shown) else { return };
        let line = monitor::event(self.so_far.selected.unwrap_or(self.database), "lua", words, words.len());
        self.so_far.monitored_bytes += size_of::<Event>() + line.key.len();
        events.push(line);
    }

    /// Counts new events as the script's memory, because they are buffered until the script ends.
    fn charge_events(&mut self, from: usize) {
        let new = self.events.as_ref().and_then(|events| events.get(from..)).unwrap_or_default();
        self.so_far.event_bytes += new.iter().map(|event| size_of::<Event>() + event.key.len()).sum::<usize>();
        if self.so_far.event_bytes > self.memory_bytes() {
            self.watch.end(Stop::Ended(Ending::OutOfMemory));
        }
    }

    fn memory_bytes(&self) -> usize {
        self.watch.runs.memory_bytes.load(Relaxed)
    }

    /// Executes `SELECT`, which applies until the script ends.
    fn select(&mut self, words: &[&[u8]]) -> Result<Done, Fault> {
        let [_, number] = words else { return Err(WRONG_ARITY) };
        self.sender.map_or(Ok(()), |sender| sender.check_by_name(words)).map_err(|denied| self.refuse(denied))?;
        let number = u8::try_from(parse_integer(number).ok_or(Fault::NO_INTEGER)?).ok();
        let number =
            number.filter(|number| *number < self.databases_count).ok_or(Fault::Line("ERR DB index is out of range"))?;
        self.so_far.selected = Some(number);
        Answer::new(&mut self.reply, Protocol::Resp2).ok();
        Ok(Done::Answered)
    }
}

/// Passes the caller to `work`, which must not run Lua code.
#[inline]
pub(super) fn with<T>(work: impl FnOnce(&mut Caller<'_, '_>) -> T) -> T {
    // SAFETY: the pointer is set only while `during` borrows the caller, and without Lua code no second reference is made.
    work(unsafe { CURRENT.get().as_mut() }.expect("only a script calls the functions of `redis`"))
}

/// Returns the protocol in which the script sees replies.
pub(super) fn protocol() -> Protocol {
    with(|caller| caller.so_far.protocol)
}

/// Implements `redis.call`, which raises errors, and `redis.pcall`, which returns them.
#[inline]
pub(super) fn call(stack: &Stack, raises: bool) -> c_int {
    watchdog::spend(stack, watchdog::COMMAND_STEPS);
    let is_error = with(|caller| {
        if let Err(line) = with_words(stack, |words| caller.call(words)) {
            caller.reply.clear();
            Answer::new(&mut caller.reply, Protocol::Resp2).error(line);
        }
        watchdog::spend(stack, 0);
        stack.truncate(0);
        values::push(stack, &caller.reply);
        caller.reply.starts_with(b"-")
    });
    if is_error && raises { stack.raise() } else { 1 }
}

/// Implements `redis.acl_check_cmd`.
pub(super) fn check_rights(stack: &Stack) -> c_int {
    let is_allowed = with(|caller| with_words(stack, |words| caller.has_right(words)));
    match is_allowed {
        Ok(Some(is_allowed)) => stack.result(Item::Boolean(is_allowed)),
        Ok(None) => values::raise_error(stack, "ERR Invalid command passed to redis.acl_check_cmd()"),
        Err(line) => values::raise_error(stack, line),
    }
}

/// Passes the Lua arguments to `work` as byte strings. `work` must raise no Lua error.
#[inline]
fn with_words<T>(stack: &Stack, work: impl FnOnce(&[&[u8]]) -> T) -> Result<T, &'static str> {
    let count = stack.height();
    for index in 1..=count {
        match stack.get(index) {
            Item::String(_) => {}
            Item::Number(number) => {
                stack.push_text(values::word_of(number).as_bytes());
                stack.replace(index);
            }
            _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
        }
    }
    let words = (1..=count).map(|index| stack.string(index));
    match count as usize {
        0 => Err("ERR Please specify at least one argument for this redis lib call"),
        1..=WORDS_FEW => Ok(work(&words.collect::<ArrayVec<_, WORDS_FEW>>())),
        _ => Ok(work(&words.collect::<Vec<_>>())),
    }
}

/// Finds the definition of a command, or of its subcommand.
#[inline]
fn find<'r>(registry: &'r Registry, words: &[&[u8]]) -> Result<(u16, &'r Spec), Fault> {
    if let Some(found) = registry.find_quick(words[0]) {
        return Ok(found);
    }
    let number_of = |pieces: &[&[u8]]| {
        let mut name = ArrayVec::<u8, 64>::new();
        pieces.iter().try_for_each(|piece| name.try_extend_from_slice(piece)).ok()?;
        name.make_ascii_lowercase();
        registry.find(std::str::from_utf8(&name).ok()?)
    };
    let number = match (number_of(&words[..1]).filter(|_| !words[0].contains(&b'|')), words) {
        (Some(number), [name, subcommand, ..]) if registry.is_container(number) => number_of(&[name, b"|", subcommand]),
        (None, _) if OF_CONNECTION.split(' ').any(|name| name.as_bytes().eq_ignore_ascii_case(words[0])) => {
            return Err(NOT_ALLOWED);
        }
        (number, _) => number,
    };
    let found = number.and_then(|number| Some((number, registry.spec(number)?)));
    found
        .filter(|(_, spec)| spec.flags & flag::INTERNAL == 0)
        .ok_or(Fault::Line("ERR Unknown Redis command called from script"))
}

fn time(now: Timestamp, answer: &mut Answer<'_>) {
    answer.array(2);
    answer.bulk_integer((now.unix_ms / 1000) as i64);
    answer.bulk_integer((now.unix_ms % 1000 * 1000) as i64);
}

thread_local!(static CURRENT: Cell<*mut Caller<'static, 'static>> = const { Cell::new(std::ptr::null_mut()) });

/// The commands that only the parser knows.
const OF_CONNECTION: &str =
    "auth discard exec multi psubscribe punsubscribe quit reset select ssubscribe subscribe sunsubscribe unsubscribe watch";
/// Up to this many arguments need no allocation.
const WORDS_FEW: usize = 32;
/// The most refusals of one script that are logged and counted.
const REFUSALS_MAX: usize = 128;
const WRONG_ARITY: Fault = Fault::Line("ERR Wrong number of args calling Redis command from script");
const NOT_ALLOWED: Fault = Fault::Line("ERR This Redis command is not allowed from script");
