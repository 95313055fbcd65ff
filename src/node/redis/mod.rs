//! What Redis clients ask of the node rather than of a key: INFO, CONFIG, COMMAND, CLIENT LIST, SCAN and their relatives.
//!
//! ```text
//!   core --Question--> control thread --+-- info, config, commands, clients, slow      answered at once, from figures and tables
//!                                       +-- keyspace                                   on a thread of its own: it looks at keys
//! ```
//!
//! Lives here: which command is answered where. Not here: which commands there are (`call::server`), what a connection answers by itself
//! (`runtime::client`).
//! Answers, their order and the words of errors are those of Redis 7.0.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use self::keyspace::Keyspace;
use self::server::config::Parameters;
use self::server::info::{History, Pace};
use self::server::{absent, clients, commands, config, info, slow};
use self::transactions::ring::CrossNode;
use self::workers::Workers;
use crate::call::{self, Protocol, Registry};
use crate::command::Reply;
use crate::key::KeyName;
use crate::node::control::{Response, reply_to};
use crate::node::control_thread::Control;
use crate::routing::Ticket;
use crate::runtime::context::{Carry, ControlRequest, OwnedControl, OwnedQuestion, OwnedTogether, Pause};
use crate::runtime::core::{Core, ToCore};
use crate::time::Exptime;

mod census;
pub mod channels;
pub(crate) mod definitions;
pub mod keyspace;
pub mod sample;
pub mod server;
pub mod tracking;
pub mod transactions;
mod workers;

old_paths!(node::redis);

/// Why a command is refused: the line of the error, its code first.
pub type Refusal = String;
/// An answer that is written, or why not.
pub type Done = Result<(), Refusal>;

/// What is kept for these commands.
pub struct RedisState {
    /// The commands that there are.
    pub registry: &'static Registry,
    /// The keys of the node and of its ring.
    pub keyspace: Keyspace,
    /// What was asked at once of several nodes.
    pub cross_node: Arc<CrossNode>,
    /// What `CONFIG SET` was told.
    pub parameters: Parameters,
    /// Forty letters that no other process has.
    pub run_id: String,
    /// How many commands there were when `INFO` was asked last.
    pub pace: Pace,
    /// Nothing slow before this moment is told, in Unix milliseconds.
    pub slow_since_ms: u64,
    history: History,
    /// Threads that look at keys.
    workers: Workers,
    /// Threads that draw long samples.
    busy: Arc<AtomicUsize>,
}

impl RedisState {
    /// For a node that was just started.
    pub fn new(registry: &'static Registry, keyspace: Keyspace, cross_node: Arc<CrossNode>) -> Self {
        let mut bytes = [0; 20];
        // Without random numbers two runs have one name, which is no harm.
        _ = getrandom::fill(&mut bytes);
        let run_id = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let (parameters, pace, history, workers, busy) = Default::default();
        Self { registry, keyspace, cross_node, parameters, run_id, pace, slow_since_ms: 0, history, workers, busy }
    }
}

/// Answers a question, or lets a thread do so.
pub(super) fn answer(control: &mut Control, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    if keyspace::is_about_keys(question.name) {
        return look_at_keys(control, question, request);
    }
    // Alone, it is the same as that of other doors.
    if question.name == "flushall" {
        return if control.node.options.flush_disabled {
            refused(FLUSH_DISABLED)
        } else {
            control.node.flush(Exptime::NEVER).into()
        };
    }
    if sample::may_be_long(question.name) {
        return sample::start(control, question, request);
    }
    if let "move" | "copy" | "swapdb" | "client|pause" | "client|unpause" | "client|unblock" = question.name {
        return hand_over(control, question, request);
    }
    let mut bytes = Vec::new();
    let protocol = if question.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    let mut answer = call::Answer::new(&mut bytes, protocol);
    let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
    let done = match question.name {
        "info" => info::info(control, question.database, &words[1..], &mut answer),
        name if name.ends_with("|help") => {
            commands::help(control.redis.registry, name.trim_end_matches("|help"), &mut answer);
            Ok(())
        }
        "command" => commands::info(control.redis.registry, &[], &mut answer),
        name if name.starts_with("command|") => commands::answer(control.redis.registry, name, &words[2..], &mut answer),
        name if name.starts_with("config|") => config::answer(control, question, &words[2..], &mut answer),
        name if name.starts_with("client|") => match clients::answer(control, question, request, &words[2..], &mut answer) {
            Ok(true) => {
                reply_to(&control.node.cores, request.core, request.ticket, request.framing, &Reply::Text(&bytes), true);
                return Response::Later;
            }
            Ok(false) => Ok(()),
            Err(refusal) => Err(refusal),
        },
        name if name.starts_with("slowlog|") || name.starts_with("latency|") => {
            slow::answer(control, name, &words[2..], &mut answer)
        }
        name if name.starts_with("memory|") => info::memory(control, name, &mut answer),
        _ => plain(control, question.name, &words, &mut answer),
    };
    if let Err(refusal) = done {
        bytes.clear();
        call::Answer::new(&mut bytes, protocol).error(&refusal);
    }
    Response::Text(bytes)
}

/// Commands of one line.
fn plain(control: &Control, name: &str, words: &[&[u8]], answer: &mut call::Answer<'_>) -> Done {
    match name {
        "time" => {
            let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
            answer.array(2);
            answer.bulk(now.as_secs().to_string().as_bytes());
            answer.bulk(now.subsec_micros().to_string().as_bytes());
        }
        "role" => {
            answer.array(3);
            answer.bulk(b"master");
            answer.integer(0);
            answer.array(0);
        }
        "lolwut" => answer.verbatim(&format!("Redis ver. {}\n", crate::runtime::client::REDIS_VERSION)),
        "readonly" | "readwrite" => return Err("ERR This instance has cluster support disabled".into()),
        "wait" => {
            call::parse_integer(words[1]).ok_or(NO_INTEGER)?;
            let patience_ms = call::parse_integer(words[2]).ok_or("ERR timeout is not an integer or out of range")?;
            if patience_ms < 0 {
                return Err("ERR timeout is negative".into());
            }
            answer.integer(info::copies_elsewhere(control) as i64);
        }
        "waitaof" => return absent::wait_for_disks(&words[1..], answer),
        "function|flush" => return absent::flush_functions(&words[2..], answer),
        "function|list" => return absent::list_functions(&words[2..], answer),
        "debug" => return debug(words, answer),
        _ => return Err(format!("ERR unknown command '{name}'")),
    }
    Ok(())
}

/// `DEBUG SLEEP`, for tests of clients.
#[cfg(feature = "debugtime")]
fn debug(words: &[&[u8]], answer: &mut call::Answer<'_>) -> Done {
    match words {
        [_, word, seconds] if word.eq_ignore_ascii_case(b"sleep") => {
            let seconds = call::parse_double(seconds).ok_or("ERR value is not a valid float")?;
            std::thread::sleep(std::time::Duration::from_secs_f64(seconds.clamp(0.0, 60.0)));
            answer.ok();
            Ok(())
        }
        _ => Err(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try DEBUG HELP.",
            crate::runtime::client::shown(words[1])
        )),
    }
}

#[cfg(not(feature = "debugtime"))]
fn debug(_: &[&[u8]], _: &mut call::Answer<'_>) -> Done {
    Err("ERR DEBUG command not allowed. It is for tests, in programs that are built with the feature debugtime.".into())
}

/// Lets the thread answer that holds keys of several cores, and those who wait for keys.
fn hand_over(control: &Control, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
    let order = match question.name {
        "move" => shift(control, question.database, &words[1..]).map(Some),
        "copy" => copy(control, question.database, &words[1..]).map(Some),
        "swapdb" => swap(control, &words[1..]).map(Some),
        "client|pause" => clients::pause(&words[2..]).map(Some),
        "client|unpause" => Ok(Some(OwnedTogether::Pause { pause: Pause::No, patience_ms: 0 })),
        _ => clients::unblock(control, &words[2..]),
    };
    let order = match order {
        Ok(Some(order)) => order,
        Ok(None) => return Response::Text(b":0\r\n".to_vec()),
        Err(refusal) => return refused(&refusal),
    };
    let (core, ticket, framing) = (request.core, request.ticket, request.framing);
    let ask = move |asked: &mut Core| {
        asked.context.ask(ControlRequest { core, ticket, control: OwnedControl::Together(order), framing })
    };
    control.node.cores.send(core.0.into(), ToCore::Run(Box::new(ask)));
    Response::Later
}

fn refused(line: &str) -> Response {
    Response::Text(format!("-{line}\r\n").into_bytes())
}

/// `MOVE key database`.
fn shift(control: &Control, from: u8, words: &[&[u8]]) -> Result<OwnedTogether, Refusal> {
    let number = call::parse_integer(words[1]).ok_or(NO_INTEGER)?;
    let to = u8::try_from(number).ok().filter(|to| *to < control.node.options.databases).ok_or(OUT_OF_RANGE)?;
    let to = control.node.cores.shared.databases.place_of(to);
    if to == from {
        return Err("ERR source and destination objects are the same".into());
    }
    let place = |database| KeyName { database, name: words[0].into() };
    Ok(OwnedTogether::Carry(Carry { from: place(from), to: place(to), copies: false, replaces: false }))
}

/// `COPY key target DB number [REPLACE]`.
fn copy(control: &Control, from: u8, words: &[&[u8]]) -> Result<OwnedTogether, Refusal> {
    let (mut to, mut replaces, mut rest) = (from, false, &words[2..]);
    while let [option, behind @ ..] = rest {
        rest = match behind {
            _ if option.eq_ignore_ascii_case(b"replace") => {
                replaces = true;
                behind
            }
            [number, behind @ ..] if option.eq_ignore_ascii_case(b"db") => {
                let number = call::parse_integer(number).ok_or(NO_INTEGER)?;
                let number = u8::try_from(number).ok().filter(|number| *number < control.node.options.databases);
                to = control.node.cores.shared.databases.place_of(number.ok_or(OUT_OF_RANGE)?);
                behind
            }
            _ => return Err(SYNTAX.into()),
        };
    }
    let place = |database, name: &[u8]| KeyName { database, name: name.into() };
    let (from, to) = (place(from, words[0]), place(to, words[1]));
    if from == to {
        return Err("ERR source and destination objects are the same".into());
    }
    Ok(OwnedTogether::Carry(Carry { from, to, copies: true, replaces }))
}

/// `SWAPDB database database`.
fn swap(control: &Control, words: &[&[u8]]) -> Result<OwnedTogether, Refusal> {
    let number = |word: &[u8], which: &str| {
        // As Redis reads it: into 32 bits.
        let number = call::parse_integer(word).and_then(|number| i32::try_from(number).ok());
        number.ok_or_else(|| format!("ERR invalid {which} DB index"))
    };
    let numbers = [number(words[0], "first")?, number(words[1], "second")?];
    let database = |number| u8::try_from(number).ok().filter(|number| *number < control.node.options.databases);
    let [Some(one), Some(other)] = numbers.map(database) else { return Err(OUT_OF_RANGE.into()) };
    if one != other && !control.redis.keyspace.is_alone() {
        return Err("ERR SWAPDB is not possible in a ring: other nodes would go on with the old numbers".into());
    }
    let databases = control.node.cores.shared.databases;
    if databases.properties_of(one) != databases.properties_of(other) {
        let [one_how, other_how] = [one, other].map(|number| databases.properties_of(number));
        return Err(format!(
            "ERR SWAPDB exchanges databases that are alike: {one} was started with --database {one_how}, {other} with {other_how}"
        ));
    }
    Ok(OwnedTogether::Swap(one, other))
}

/// Lets a thread look at the keys, unless the answer is quick or needed here.
fn look_at_keys(control: &mut Control, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    match question.name {
        "flushdb" if control.node.options.flush_disabled => return refused(FLUSH_DISABLED),
        "keys" | "randomkey" | "scan" if control.node.options.dump_disabled => {
            return refused("ERR telling names of keys is disabled on this node");
        }
        _ => {}
    }
    let keyspace = control.redis.keyspace.clone();
    let is_awaited = request.ticket == Ticket::NOBODY;
    if is_awaited || question.name == "scan" && keyspace.is_alone() {
        return Response::Text(keyspace.answer(question));
    }
    let (core, ticket, framing, question) = (request.core, request.ticket, request.framing, question.clone());
    control.redis.workers.run(move || {
        let bytes = keyspace.answer(&question);
        reply_to(&keyspace.cores, core, ticket, framing, &Reply::Text(&bytes), false);
    });
    Response::Later
}

const FLUSH_DISABLED: &str = "ERR flushing is disabled on this node";
/// Most threads that look at keys at once.
const THREADS_MAX: usize = 8;
const NO_INTEGER: &str = "ERR value is not an integer or out of range";
const OUT_OF_RANGE: &str = "ERR DB index is out of range";
const SYNTAX: &str = "ERR syntax error";
