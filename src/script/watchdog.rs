//! Aborts the running script when it times out or is killed.
//!
//! ```text
//!   Lua's hook, every 1,000 instructions -----------+
//!   with long strings: every 50, and at every call -+
//!   commands, patterns, sorting: `spend` -----------+--> check the clock and `Runs` --> an error that `pcall` passes on
//! ```
//!
//! A script that ends before the first check (a *look* in the code) reads no clock.
//!
//! Lives here: when to check, and the unsafe pointer by which functions that Lua calls find the watchdog. Not here: the limits
//! (`call::scripts`).

use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::sync::Arc;

use mlua::ffi;

use super::stack::Stack;
use crate::call::scripts::{Ending, Host, Run, Runs, Timeout};

pub(super) struct Watch<'r> {
    pub runs: &'r Runs,
    /// `None` while a script is only compiled.
    host: Option<&'r dyn SharedHost>,
    /// The time of the first check.
    started_ms: Cell<Option<u64>>,
    /// See `Host::timeout`.
    pub timeout: Option<Timeout>,
    /// See `Host::may_restart`.
    pub may_restart: bool,
    /// The end of the last `Host::pause`.
    resumed_ms: Cell<Option<u64>>,
    /// The time of the last check, and the part of the timeout that is used up.
    spent: Cell<(Option<u64>, u64)>,
    /// The thread's CPU time at the first check, if the host has a timeout.
    first_cpu_ms: Cell<u64>,
    /// Steps of work that remain until the next check.
    credit: Cell<usize>,
    has_written: Cell<bool>,
    stop: Cell<Option<Stop>>,
    run: RefCell<Option<Arc<Run>>>,
}

/// The host, which the script's commands use too.
pub(super) trait SharedHost {
    /// The cores that the script holds up.
    fn cores(&self) -> Vec<u16>;

    fn pause(&self);
}

impl SharedHost for RefCell<&mut dyn Host> {
    fn cores(&self) -> Vec<u16> {
        let host = self.borrow();
        host.core().into_iter().chain(host.locked_cores()).collect()
    }

    fn pause(&self) {
        self.borrow_mut().pause();
    }
}

/// The reason why a script must stop.
#[derive(Clone, Copy)]
pub(super) enum Stop {
    Ended(Ending),
    /// See [`crate::call::scripts::Host`].
    ByHost,
}

impl<'r> Watch<'r> {
    pub fn new(runs: &'r Runs, host: Option<&'r dyn SharedHost>) -> Self {
        let (started_ms, timeout, may_restart, resumed_ms, spent, first_cpu_ms, has_written, stop, run) = Default::default();
        let credit = Cell::new(CREDIT);
        Self { runs, host, started_ms, timeout, may_restart, resumed_ms, spent, first_cpu_ms, credit, has_written, stop, run }
    }

    /// Watches the Lua code that `work` runs. `work` must catch Lua's errors.
    #[inline]
    pub fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.set(std::ptr::from_ref(self).cast());
        let result = work();
        CURRENT.set(std::ptr::null());
        result
    }

    pub fn stop(&self) -> Option<Stop> {
        self.stop.get()
    }

    /// Stops the script. The first reason is kept.
    pub fn end(&self, stop: Stop) {
        self.stop.set(self.stop().or(Some(stop)));
    }

    pub fn has_written(&self) -> bool {
        self.has_written.get()
    }

    pub fn spent_ms(&self) -> u64 {
        self.spent.get().1
    }

    /// Notes that the script writes. Returns false if it was killed first.
    #[inline]
    pub fn begin_writing(&self) -> bool {
        if !self.has_written() && self.run.borrow().as_ref().is_some_and(|run| !self.runs.begin_writing(run)) {
            self.end(Stop::Ended(Ending::Killed));
            return false;
        }
        self.has_written.set(true);
        true
    }

    fn look(&self) {
        self.credit.set(CREDIT);
        let now_ms = self.runs.now_ms();
        let started_ms = self.started_ms.get().unwrap_or(now_ms);
        self.started_ms.set(Some(started_ms));
        if self.may_restart && !self.has_written() && now_ms - started_ms > RESTART_AFTER_MS {
            return self.end(Stop::ByHost);
        }
        let cores = || self.host.map(SharedHost::cores).unwrap_or_default();
        if let Some(ending) = self.runs.look(&mut self.run.borrow_mut(), cores, self.has_written(), now_ms - started_ms) {
            self.end(Stop::Ended(ending));
        }
        if now_ms >= self.resumed_ms.get().unwrap_or(started_ms) + PAUSE_EVERY_MS {
            self.host.into_iter().for_each(SharedHost::pause);
            self.resumed_ms.set(Some(self.runs.now_ms()));
        }
        if let Some(timeout) = self.timeout {
            let (looked_ms, mut spent_ms) = self.spent.get();
            match looked_ms.map(|looked_ms| now_ms - looked_ms) {
                None => self.first_cpu_ms.set(self.runs.cpu_ms()),
                Some(gap_ms @ ..=GAP_MS_MAX) => spent_ms += gap_ms,
                // Only the CPU time distinguishes a slow function from a paused process.
                Some(_) => spent_ms = (spent_ms + GAP_MS_MAX).max(self.runs.cpu_ms() - self.first_cpu_ms.get()),
            }
            self.spent.set((Some(now_ms), spent_ms));
            if self.spent_ms() > timeout.ms {
                self.end(if timeout.is_trial { Stop::ByHost } else { Stop::Ended(Ending::OutOfTime) });
            }
        }
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if let Some(run) = self.run.get_mut() {
            self.runs.leave(run);
        }
    }
}

/// Counts work that Lua's instruction count misses, in steps of a few nanoseconds. Raises an error if the script must stop.
#[inline]
pub(super) fn spend(stack: &Stack, steps: usize) {
    // SAFETY: the pointer is set only while `during` borrows the watch.
    let Some(watch) = (unsafe { CURRENT.get().as_ref() }) else { return };
    match watch.credit.get().checked_sub(steps) {
        Some(credit) => watch.credit.set(credit),
        None => watch.look(),
    }
    if watch.stop().is_some() {
        stack.push_nil();
        stack.raise();
    }
}

/// Counts the work for a string that is read, or passed to Lua.
#[inline]
pub(super) fn spend_on(stack: &Stack, text: &[u8]) {
    spend(stack, 1 + text.len() / TEXT_STEP_BYTES);
}

/// Checks at once whether the script must stop.
pub(super) fn look(stack: &Stack) {
    spend(stack, usize::MAX);
}

/// Makes Lua call the watchdog every `instructions` instructions of this state or coroutine. With `INSTRUCTIONS_FEW`, Lua also
/// calls it at every function call: a library function runs no instruction, and may take 50 ms on a long string.
///
/// # Safety
/// - The state is alive.
pub(super) unsafe fn set_hook(state: *mut ffi::lua_State, instructions: c_int) {
    extern "C-unwind" fn hook(state: *mut ffi::lua_State, frame: *mut ffi::lua_Debug) {
        // SAFETY: Lua calls a hook with the running state and a valid frame, and lets it raise errors.
        let (stack, event) = unsafe { (Stack::new(state), (*frame).event) };
        look(&stack);
        if event == ffi::LUA_HOOKCOUNT {
            stack.collect_if_tight();
        }
    }
    // SAFETY: guaranteed by the caller. Setting the same hook again would restart the count.
    unsafe {
        if ffi::lua_gethookcount(state) != instructions {
            let calls = if instructions == INSTRUCTIONS_FEW { ffi::LUA_MASKCALL } else { 0 };
            ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT | calls, instructions);
        }
    }
}

thread_local!(static CURRENT: Cell<*const Watch<'static>> = const { Cell::new(std::ptr::null()) });

/// The most clock time between two checks that counts against a host's timeout, in milliseconds. So a pause of the process
/// aborts no script.
const GAP_MS_MAX: u64 = 25;
/// The longest time for which a script that could start again elsewhere holds up other cores, in milliseconds.
const RESTART_AFTER_MS: u64 = 1;
/// The time between two pauses of a long script, in milliseconds.
const PAUSE_EVERY_MS: u64 = 5;
/// Steps between two checks.
const CREDIT: usize = 4096;
/// Bytes of a string that count as one step.
const TEXT_STEP_BYTES: usize = 16;
/// The steps that one command counts for. It may take a millisecond.
pub(super) const COMMAND_STEPS: usize = CREDIT / 4;
/// Instructions between two checks: about 5 us, of which the check takes 1 %.
pub(super) const INSTRUCTIONS: c_int = 1000;
/// Instructions between two checks when the script has long strings or tables, so that one instruction may take milliseconds.
pub(super) const INSTRUCTIONS_FEW: c_int = 50;
