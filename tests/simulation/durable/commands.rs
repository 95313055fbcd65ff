//! Random commands that reach every write path of the engine.
//!
//! Lives here: their choice, and loans of keys. Not here: laws (`mod`).

use pbcache::call::batch::{Batch, Runner};
use pbcache::call::images::Images;
use pbcache::command::{Arithmetic, Call, Command, Delete, Get, Store, StoreMode, Value, Verb};
use pbcache::key::Key;
use pbcache::shard::Shard;
use pbcache::time::{Exptime, Timestamp};
use pbcache::types;

use super::node::{ask, call};
use crate::Random;

/// A small letter stands for a key of a type and `?` for any; `E` for an element, `N` for a number, `T` for milliseconds, `V` for a value.
/// The words behind `*` come many times.
const LINES: &[&str] = &[
    "SET k V",
    "SET k V",
    "SET k N PX T",
    "APPEND k E",
    "SETRANGE k N E",
    "SETBIT k N 1",
    "INCRBY k N",
    "GETDEL k",
    "HSET h * E E",
    "HSET h E N",
    "HDEL h E E",
    "SADD s * E",
    "SADD s E",
    "SREM s E E",
    "ZADD z * N E",
    "ZINCRBY z N E",
    "ZPOPMIN z N",
    "RPUSH l * E",
    "LPUSH l E",
    "LPOP l N",
    "RPOP l",
    "LSET l N E",
    "LMOVE l l LEFT RIGHT",
    "PERSIST ?",
];
const RARE_LINES: &[&str] =
    &["DEL ?", "PEXPIRE ? T", "PEXPIRE ? T", "RENAME l l", "SUNIONSTORE s s s", "LTRIM l 0 N", "COPY h h REPLACE"];
const LOAN_LINES: &[&str] =
    &["LMOVE l l LEFT RIGHT", "LPUSH l E", "LPOP l", "RPUSH l * E", "LLEN l", "PEXPIRE l T", "PERSIST l", "RENAME l l"];
/// `x` is a stream, `I` its next id.
const STREAM_LINES: &[&str] = &[
    "XADD x I * E E",
    "XADD x I * N E",
    "XADD x I * N E",
    "XADD x MAXLEN 12 I f N",
    "XGROUP CREATE x g 0 MKSTREAM",
    "XREADGROUP GROUP g N COUNT N STREAMS x >",
    "XAUTOCLAIM x g N 0 - COUNT N",
    "XGROUP DELCONSUMER x g N",
];
const LENT: [&[u8]; 2] = [b"l0", b"l1"];

pub fn pick<T: Copy>(choices: &[T], random: &mut Random) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

pub fn word(pattern: &str, random: &mut Random) -> String {
    match pattern {
        "?" => word(pick(&["k", "h", "s", "z", "l"], random), random),
        "k" => format!("k{}", random.below(24)),
        "h" | "s" | "z" | "l" | "x" => format!("{pattern}{}", random.below(2)),
        "I" => "*".into(),
        "E" => format!("{}{}", "e".repeat(250), random.below(200)),
        "N" => random.below(20).to_string(),
        "T" => (1 + random.below(3000)).to_string(),
        "V" => random.below(10).to_string().repeat(pick(&[1, 1, 100, 100, 100, 3000, 20_000, 110_000], random)),
        word => word.to_owned(),
    }
}

fn line(lines: &[&str], random: &mut Random) -> String {
    let pattern = pick(lines, random);
    let (once, often) = pattern.split_once('*').unwrap_or((pattern, ""));
    let pattern = format!("{once}{}", often.repeat(random.below(80) as usize + 1));
    pattern.split_whitespace().map(|pattern| word(pattern, random)).collect::<Vec<_>>().join(" ")
}

/// Tries one write; it may fail or have to wait.
pub fn write(shard: &mut Shard, random: &mut Random, now: Timestamp) {
    let (name, value) = (word("k", random), word("V", random));
    let (key, exptime) = (Key::new(name.as_bytes()), Exptime::of_line(random.below(4) as i64));
    let verb = match random.below(40) {
        0..3 => Verb::Store(Store { client_flags: 7, exptime, cas_new: pick(&[None, Some(5)], random), ..Store::default() }),
        3 => Verb::Store(Store { mode: pick(&[StoreMode::Append, StoreMode::Prepend], random), ..Store::default() }),
        4 => Verb::Touch(exptime),
        5 => Verb::Get(Get { vivify: Some(exptime), meta: true, ..Get::default() }),
        6..8 => Verb::Delete(Delete { invalidate: random.below(2) == 0, ..Delete::default() }),
        8 => Verb::Arithmetic(Arithmetic { delta: 1, vivify: Some(exptime), ..Arithmetic::default() }),
        9 if random.below(16) == 0 => return shard.engine.flush(now),
        10..13 => {
            let mut batch = Batch::default();
            (0..4).map(|_| call(0, &line(LINES, random))).for_each(|(call, words)| batch.push(call, &words));
            let verb = Verb::Call(Call { number: Call::EXEC, writes: true, ..Call::default() });
            shard.engine.execute(&Command { key, verb, value: Value::Bytes(&batch.bytes) }, now);
            return;
        }
        number => return drop(ask(shard, 0, &line(if number < 17 { RARE_LINES } else { LINES }, random), now)),
    };
    shard.engine.execute(&Command { key, verb, value: Value::Bytes(value.as_bytes()) }, now);
}

/// Tries one write of a stream.
pub fn write_stream(shard: &mut Shard, random: &mut Random, now: Timestamp) {
    ask(shard, 0, &line(STREAM_LINES, random), now);
}

/// Borrows both lists, as a transaction over several cores does.
pub fn lend(shard: &mut Shard, now: Timestamp) -> Images {
    let mut images = Images::default();
    (images.now_ms, images.tells_changes) = (now.unix_ms, shard.engine.follows_changes());
    LENT.iter().for_each(|name| images.bring(name, shard.engine.lend(name, 0, now)));
    images
}

pub fn loan_lines(random: &mut Random) -> Vec<String> {
    (0..random.below(4)).map(|_| line(LOAN_LINES, random)).collect()
}

/// Runs commands on the borrowed lists, and gives them back.
pub fn give_back(shard: &mut Shard, mut images: Images, lines: &[String], now: Timestamp) {
    for (call, words) in lines.iter().map(|line| call(0, line)) {
        let mut runner = Runner { registry: types::built_in(), now, random: &mut pbcache::call::Random(1), events: None };
        runner.run_among(call, &words, &mut images, &mut Vec::new());
    }
    for name in LENT {
        let changes = images.take_changes(name);
        shard.engine.take_back_changed(name, 0, images.take_out(name).unwrap(), changes.as_deref(), now).unwrap();
    }
}
