//! Runs Lua scripts: `EVAL` and its relatives.
//!
//! ```text
//!   EVALSHA --> call::scripts: the text --> interpreter: one for each thread, with the compiled function
//!                                              |  redis.call --> commands --> Host --> handler --> RESP --> values: to Lua
//!                                              |  every 1,000 instructions: watchdog
//!                                              +--> result --> values: to RESP
//! ```
//!
//! A script that has begun always replies, if only with an error. Its writes stay, and so do their events.
//!
//! Submodules: `interpreter` owns the Lua state, `memory` allocates for it, `interning` hashes its strings, and `stack` wraps
//! Lua's C API. `globals` sets up the names from `standard`, `redis` and `libraries`. `commands` executes `redis.call`,
//! `values` converts between RESP and Lua, and `watchdog` aborts a script.
//!
//! Lives here: the run of one script. Not here: the definitions of its commands (`types::script`), where it runs (`runtime`,
//! `node::redis::txn`), the names that it may use (`globals`).
//! Results and error messages are those of Redis 7.2, which scripts and clients rely on.

mod commands;
mod globals;
mod interning;
mod interpreter;
mod libraries;
mod memory;
mod redis;
mod stack;
mod standard;
mod values;
mod watchdog;

use std::cell::RefCell;
use std::sync::Arc;

use self::commands::Caller;
use self::interpreter::{Failure, Interpreter};
use self::watchdog::{Stop, Watch};
use crate::call::scripts::{Ending, Reach, Request, Scripts, Sha};
use crate::call::{Answer, Done, Fault, Work};
use crate::users::Sender;

/// Checks that a text compiles, and discards the result.
///
/// # Errors
/// The text is not a valid script.
pub(crate) fn check(scripts: &Arc<Scripts>, text: &[u8]) -> Result<(), Fault> {
    let interpreter = Interpreter::new(scripts)?;
    Watch::new(&scripts.runs, None).during(|| interpreter.compile(text)).map(drop)
}

/// Runs `EVAL` or a relative. `sender` has the rights of its client, if they are limited.
pub(crate) fn eval(work: &mut Work<'_>, words: &[&[u8]], sender: Option<&Sender>) -> Result<Done, Fault> {
    let request = Request::of(words)?;
    let interpreter = Interpreter::take(work.keys.host().ok_or(NO_HOST)?.scripts())?;
    let done = run(work, &request, sender, &interpreter);
    interpreter.put_back();
    done
}

fn run(
    work: &mut Work<'_>,
    request: &Request<'_, '_>,
    sender: Option<&Sender>,
    interpreter: &Interpreter,
) -> Result<Done, Fault> {
    let Work { keys, answer, now, random, events, registry } = work;
    let (database, databases_count, word_bytes_max) = (keys.database(), keys.databases_count(), keys.value_bytes_max());
    let host = &RefCell::new(keys.host().ok_or(NO_HOST)?);
    let mut watch = Watch::new(&interpreter.scripts.runs, Some(host));
    watch.timeout = host.borrow().timeout();
    let function = watch.during(|| interpreter.function(registry, request.source))?;
    // Only from here on: a script whose compilation is stopped counts as broken.
    watch.may_restart = host.borrow().may_restart();
    let flags = function.flags;
    if flags.is_declared && !flags.is_read_only {
        if request.is_read_only {
            return Err(Fault::Line("ERR Can not execute a script with write flag using *_ro command."));
        }
        if !flags.allows_oom {
            host.borrow_mut().admit().map_err(|fault| if fault == Fault::Full { FULL } else { fault })?;
        }
    }
    let mut caller = Caller {
        host,
        watch: &watch,
        sender,
        registry,
        now: *now,
        random,
        events: events.as_deref_mut(),
        only_keys: (function.reach == Reach::Closed).then_some(request.keys),
        is_read_only: request.is_read_only || flags.is_read_only,
        is_admitted: flags.is_declared,
        database,
        databases_count,
        word_bytes_max,
        reply: interpreter.reply.take(),
        so_far: Default::default(),
    };
    let start = answer.output().len();
    let result = watch.during(|| caller.during(|| interpreter.run(&function, request, answer)));
    // A script that the host has stopped runs again, and is counted then.
    if !matches!(watch.stop(), Some(Stop::ByHost)) {
        caller.report(&interpreter.scripts);
    }
    if watch.timeout.is_some() {
        let is_out_of_memory = result.as_ref().is_err_and(|failure| failure.is_out_of_memory);
        host.borrow_mut().note_end(watch.spent_ms(), watch.stop().is_some() || is_out_of_memory);
    }
    interpreter.reply.set(caller.reply);
    if result.is_err() || watch.stop().is_some() {
        answer.output().truncate(start);
        fail(&watch, &function.sha, result.err().unwrap_or_default(), answer)?;
    }
    Ok(Done::Answered)
}

/// Writes the error reply of a script that did not finish.
#[cold]
fn fail(watch: &Watch<'_>, sha: &Sha, failure: Failure, answer: &mut Answer<'_>) -> Result<(), Fault> {
    let ending = match watch.stop() {
        Some(Stop::ByHost) => return Err(Fault::Busy),
        Some(Stop::Ended(ending)) => Some(ending),
        None => failure.is_out_of_memory.then_some(Ending::OutOfMemory),
    };
    let mut message = failure.message;
    if let Some(ending) = ending {
        let has_written = watch.has_written() && watch.timeout.is_none();
        watch.runs.note_ended(ending, sha, has_written);
        let why = match ending {
            Ending::Killed => "Script killed by user with SCRIPT KILL...",
            Ending::OutOfTime if let Some(limit_ms) = watch.timeout.map(|timeout| timeout.ms) => &format!(
                "Script ran longer than the {limit_ms} ms that ordered keys allow, and has changed nothing. Divide its work."
            ),
            Ending::OutOfTime => "Script ran longer than --script_seconds allows.",
            Ending::OutOfMemory => "Script needs more memory than --script_memory allows.",
        };
        let part = if has_written { " It was executed in part: its writes so far stay." } else { "" };
        message = format!("ERR {why}{part}").into_bytes();
    }
    let place = failure.line.map_or_else(String::new, |line| format!(", on @user_script:{line}"));
    message.extend_from_slice(format!(" script: {}{place}.", sha.escape_ascii()).as_bytes());
    values::write_line(b'-', &message, answer);
    Ok(())
}

const NO_HOST: Fault = Fault::Line("ERR scripts cannot run here");
const FULL: Fault = Fault::Line("OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'.");
