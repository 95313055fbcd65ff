//! Commands on keys, whatever type their values have.
//!
//! ```text
//!   DEL RENAME COPY TYPE ..     mod       a key as a whole
//!   EXPIRE TTL PERSIST ..       expiry    when it ends
//!   DUMP RESTORE                dump      a value as bytes that Redis reads
//!   OBJECT, MEMORY USAGE        object    what is known beside its value
//! ```
//!
//! Lives here: the commands of the group "generic". Not here: those that look for keys (`SCAN`, `KEYS`), which need all cores.
//! Options, the order of checks and the words of errors are those of Redis 7.0.

mod dump;
mod expiry;
mod object;

use super::string::{Run, is};
use crate::call::{Done, Fault, KeyWords, Keys, Put, Spec, Stored, Work, flag, parse_integer};

/// The commands.
#[rustfmt::skip]
pub const SPECS: &[Spec] = &[
    Spec { keys: KeyWords::ALL, ..row("del", -2, flag::WRITE, delete, "1.0.0", "Removes keys.") },
    Spec { keys: KeyWords::ALL, ..row("unlink", -2, flag::WRITE | flag::FAST, delete, "4.0.0", "Removes keys; here the same as DEL.") },
    Spec { keys: KeyWords::ALL, ..row("exists", -2, READ, exists, "1.0.0", "Counts the keys that are there, each as often as it is named.") },
    Spec { keys: KeyWords::ALL, ..row("touch", -2, READ, touch, "3.2.1", "Counts the keys that are there, as a use of them.") },
    row("type", 2, READ, type_of, "1.0.0", "Shows of which type a value is."),
    Spec { keys: TWO, ..row("rename", 3, flag::WRITE, rename, "1.0.0", "Gives a key another name, whose value is lost.") },
    Spec { keys: TWO, ..row("renamenx", 3, flag::WRITE | flag::FAST, renamenx, "1.0.0", "Gives a key another name that is free.") },
    Spec { keys: TWO, ..row("copy", -3, flag::WRITE | flag::DENYOOM, copy, "6.2.0", "Copies a value, and when it ends, to another key.") },
    row("dump", 2, flag::READONLY, dump::dump, "2.6.0", "Shows a value in the bytes that RESTORE takes, on any Redis."),
    row("restore", -4, flag::WRITE | flag::DENYOOM, dump::restore, "2.6.0", "Makes a key from the bytes of DUMP."),
    row("expire", -3, WRITE, expiry::expire, "1.0.0", "Lets a key end after some seconds."),
    row("pexpire", -3, WRITE, expiry::pexpire, "2.6.0", "Lets a key end after some milliseconds."),
    row("expireat", -3, WRITE, expiry::expireat, "1.2.0", "Lets a key end at a second since 1970."),
    row("pexpireat", -3, WRITE, expiry::pexpireat, "2.6.0", "Lets a key end at a millisecond since 1970."),
    row("persist", 2, WRITE, expiry::persist, "2.2.0", "Lets a key stay."),
    row("ttl", 2, READ, expiry::ttl, "1.0.0", "Shows how many seconds a key has left."),
    row("pttl", 2, READ, expiry::pttl, "2.6.0", "Shows how many milliseconds a key has left."),
    row("expiretime", 2, READ, expiry::expiretime, "7.0.0", "Shows at which second since 1970 a key ends."),
    row("pexpiretime", 2, READ, expiry::pexpiretime, "7.0.0", "Shows at which millisecond since 1970 a key ends."),
    Spec { keys: KeyWords::None, ..row("object", -2, 0, object::container, "2.2.3", "Tells of keys, beside their values.") },
    Spec { keys: SECOND, ..row("object|encoding", 3, flag::READONLY, object::encoding, "2.2.3", "Shows how Redis would keep a value.") },
    Spec { keys: SECOND, ..row("object|freq", 3, flag::READONLY, object::frequency, "4.0.0", "Shows how often a key is used, as eviction counts it.") },
    Spec { keys: SECOND, ..row("object|idletime", 3, flag::READONLY, object::idletime, "2.2.3", "Shows the seconds since the last use of a key.") },
    Spec { keys: SECOND, ..row("object|refcount", 3, flag::READONLY, object::refcount, "2.2.3", "Shows how many keys have this value together: 1.") },
    Spec { keys: KeyWords::None, ..row("object|help", 2, flag::LOADING | flag::STALE, object::help, "6.2.0", "Shows the subcommands.") },
    Spec { keys: KeyWords::None, group: "server", ..row("memory", -2, 0, object::container, "4.0.0", "Tells of memory.") },
    Spec { keys: SECOND, group: "server", ..row("memory|usage", -3, flag::READONLY, object::memory, "4.0.0", "Shows the bytes of memory that a key takes.") },
];

const TWO: KeyWords = KeyWords::Range { first: 1, last: 2, step: 1 };
const SECOND: KeyWords = KeyWords::Range { first: 2, last: 2, step: 1 };
const WRITE: u32 = flag::WRITE | flag::FAST;
const READ: u32 = flag::READONLY | flag::FAST;

const fn row(name: &'static str, arity: i8, flags: u32, run: Run, since: &'static str, summary: &'static str) -> Spec {
    Spec { name, arity, flags, keys: KeyWords::FIRST, run, group: "generic", since, summary }
}

/// A word of a client as an error shows it: without line ends.
fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(word).replace(['\r', '\n'], " ")
}

fn delete(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let mut count = 0;
    for key in &words[1..] {
        if work.keys.remove(key) {
            count += 1;
            work.event(b'g', "del", key);
        }
    }
    work.answer.integer(count);
    Ok(Done::Answered)
}

fn exists(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let there = words[1..].iter().filter(|key| work.keys.peek(key).is_some());
    work.answer.integer(there.count() as i64);
    Ok(Done::Answered)
}

fn touch(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let there = words[1..].iter().filter(|key| work.keys.get(key).is_some());
    work.answer.integer(there.count() as i64);
    Ok(Done::Answered)
}

fn type_of(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let kind = work.keys.peek(words[1]).map(|stored| stored.kind);
    let name = kind.map_or("none", |kind| work.registry.type_of(kind).map_or("unknown", |row| row.name));
    work.answer.simple(name);
    Ok(Done::Answered)
}

const NO_SUCH_KEY: Fault = Fault::Line("ERR no such key");

fn rename(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, target) = (words[1], words[2]);
    if work.keys.peek(key).is_none() {
        return Err(NO_SUCH_KEY);
    }
    move_to(work, key, target)?;
    work.answer.ok();
    Ok(Done::Answered)
}

fn renamenx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, target) = (words[1], words[2]);
    if work.keys.peek(key).is_none() {
        return Err(NO_SUCH_KEY);
    }
    let is_free = work.keys.peek(target).is_none();
    if is_free {
        move_to(work, key, target)?;
    }
    work.answer.flag(is_free);
    Ok(Done::Answered)
}

fn move_to(work: &mut Work<'_>, key: &[u8], target: &[u8]) -> Result<(), Fault> {
    if key == target {
        return Ok(());
    }
    if !work.keys.rename(key, target)? {
        copy_to(work, key, target)?;
        work.keys.remove(key);
    }
    work.event(b'g', "rename_from", key);
    work.event(b'g', "rename_to", target);
    Ok(())
}

/// Gives all that a key has to another one too. False if there is no such key.
fn copy_to(work: &mut Work<'_>, key: &[u8], target: &[u8]) -> Result<bool, Fault> {
    let Some(Stored { kind, value, deadline, client_flags, .. }) = work.keys.peek(key) else { return Ok(false) };
    let packed = value.packed().into_owned();
    let value = work.registry.value(kind, &packed);
    work.keys.put(target, Put { kind, value, deadline, client_flags }).map(|()| true)
}

/// `COPY key target [DB number] [REPLACE]`.
fn copy(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, target) = (words[1], words[2]);
    let (mut replaces, mut at) = (false, 3);
    while let Some(word) = words.get(at) {
        match words.get(at + 1) {
            _ if is(word, "replace") => replaces = true,
            Some(number) if is(word, "db") => {
                check_database(number, work.keys)?;
                at += 1;
            }
            _ => return Err(Fault::SYNTAX),
        }
        at += 1;
    }
    if key == target {
        return Err(Fault::Line("ERR source and destination objects are the same"));
    }
    let done = (replaces || work.keys.peek(target).is_none()) && copy_to(work, key, target)?;
    if done {
        work.event(b'g', "copy_to", target);
    }
    work.answer.flag(done);
    Ok(Done::Answered)
}

/// A command reaches the keys that it has named, and these lie in the database of its connection.
fn check_database(number: &[u8], keys: &dyn Keys) -> Result<(), Fault> {
    match parse_integer(number).ok_or(Fault::NO_INTEGER)? {
        number if number == i64::from(keys.database()) => Ok(()),
        number if (0..i64::from(keys.databases_count())).contains(&number) => {
            Err(Fault::Line("ERR COPY to another database is not possible within a transaction"))
        }
        _ => Err(Fault::Line("ERR DB index is out of range")),
    }
}
