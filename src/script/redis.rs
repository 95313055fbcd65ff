//! Implements the table `redis` that scripts see.
//!
//! Lives here: its constants and its small functions. Not here: `redis.call` and its relatives (`commands`).

use std::ffi::c_int;

use super::stack::{Item, Library, Stack, natives};
use super::values::{push_wrapped, raise_error, wrap};
use super::{commands, watchdog};
use crate::call::Protocol;
use crate::call::scripts::sha_of;

pub(super) const FUNCTIONS: Library = natives![
    "call" => |stack| commands::call(stack, true),
    "pcall" => |stack| commands::call(stack, false),
    "acl_check_cmd" => commands::check_rights,
    "error_reply" => |stack| reply(stack, push_error),
    "status_reply" => |stack| reply(stack, |stack, text| push_wrapped(stack, "ok", Item::String(text))),
    "sha1hex" => sha1hex,
    "log" => log,
    "setresp" => set_protocol,
    "set_repl" => set_replication,
    "replicate_commands" => |stack| stack.result(Item::Boolean(true)),
    "breakpoint" => |stack| stack.result(Item::Boolean(false)),
    "debug" => |_| 0,
];

pub(super) const CONSTANTS: &[(&str, Item<'static>)] = &[
    ("LOG_DEBUG", Item::Number(0.0)),
    ("LOG_VERBOSE", Item::Number(1.0)),
    ("LOG_NOTICE", Item::Number(2.0)),
    ("LOG_WARNING", Item::Number(3.0)),
    ("REPL_NONE", Item::Number(0.0)),
    ("REPL_AOF", Item::Number(1.0)),
    ("REPL_SLAVE", Item::Number(2.0)),
    ("REPL_REPLICA", Item::Number(2.0)),
    ("REPL_ALL", Item::Number(3.0)),
    ("REDIS_VERSION", Item::String(b"7.2.4")),
    ("REDIS_VERSION_NUM", Item::Number(0x07_02_04 as f64)),
];

fn reply(stack: &Stack, push: fn(&Stack, &[u8])) -> c_int {
    match (stack.height(), stack.get(1)) {
        (1, Item::String(text)) => push(stack, text),
        _ => push_wrapped(stack, "err", Item::String(b"ERR wrong number or type of arguments")),
    }
    1
}

/// Pushes an error table. The first word of the text is the error code; a text of one word gets the code `ERR`.
fn push_error(stack: &Stack, text: &[u8]) {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let (code, mut rest) = memchr::memchr(b' ', text).map_or((&b"ERR "[..], text), |space| text.split_at(space + 1));
    while let [b'\r' | b'\n', inner @ ..] | [inner @ .., b'\r' | b'\n'] = rest {
        rest = inner;
    }
    stack.push_text(code);
    stack.push_text(rest);
    stack.concatenate(2);
    wrap(stack, "err");
}

fn sha1hex(stack: &Stack) -> c_int {
    if stack.height() != 1 {
        raise_error(stack, "ERR wrong number of arguments");
    }
    let text = stack.text(1).unwrap_or_default();
    watchdog::spend_on(stack, text);
    stack.result(Item::String(&sha_of(text)))
}

fn log(stack: &Stack) -> c_int {
    if stack.height() < 2 {
        raise_error(stack, "ERR redis.log() requires two arguments or more.");
    }
    if !stack.is_number(1) {
        raise_error(stack, "ERR First argument must be a number (log level).");
    }
    let levels = [log::Level::Trace, log::Level::Debug, log::Level::Info, log::Level::Warn];
    let Some(&level) = levels.get(stack.number(1) as i64 as usize) else { raise_error(stack, "ERR Invalid debug level.") };
    let is_among_first = |caller: &mut commands::Caller<'_, '_>| {
        caller.so_far.log_lines_count += 1;
        caller.so_far.log_lines_count <= LOG_LINES_MAX
    };
    if log::log_enabled!(level) && commands::with(is_among_first) {
        // Numbers are converted to strings first, because that may raise an error.
        (2..=stack.height()).for_each(|index| _ = stack.text(index));
        let words = (2..=stack.height()).filter_map(|index| stack.text(index));
        let line: Vec<u8> = words.flat_map(|word| b" ".iter().chain(word)).take(LOG_LINE_BYTES_MAX).copied().collect();
        log::log!(level, "a script says:{}", String::from_utf8_lossy(&line).replace(char::is_control, " "));
    }
    0
}

fn set_protocol(stack: &Stack) -> c_int {
    let protocol = match only_number(stack, "ERR redis.setresp() requires one argument.") {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => raise_error(stack, "ERR RESP version must be 2 or 3."),
    };
    commands::with(|caller| caller.so_far.protocol = protocol);
    0
}

/// Implements `redis.set_repl`, which has no effect: every write reaches the log and the replicas.
fn set_replication(stack: &Stack) -> c_int {
    if !(0..=3).contains(&only_number(stack, "ERR redis.set_repl() requires one argument.")) {
        raise_error(stack, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    }
    0
}

fn only_number(stack: &Stack, complaint: &str) -> i64 {
    if stack.height() != 1 {
        raise_error(stack, complaint);
    }
    if stack.is_number(1) { stack.number(1) as i64 } else { 0 }
}

/// The most lines that one run of a script may log.
const LOG_LINES_MAX: usize = 100;
const LOG_LINE_BYTES_MAX: usize = 1024;
