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

pub(crate) mod dump;
mod expiry;
pub(super) mod object;

pub(super) use self::dump::body::{write_length, write_text};
pub(super) use self::dump::packed::{Reader as DumpReader, listpack};
pub(super) use self::object::container;
use super::string::is;
use crate::call::builtin::basic;
use crate::call::builtin::query::{Order, Query};
use crate::call::definition::{Definition, Group, specs};
use crate::call::{Done, Fault, Keys, Put, Spec, Stored, Work, flag, parse_integer};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    basic::DEL.runs(delete),
    basic::UNLINK.runs(delete),
    basic::EXISTS.runs(exists),
    basic::TOUCH.runs(touch),
    Group::Generic.command("type", 2, READ, type_of).key(1, "RO")
        .syntax("key").doc("1.0.0", "Shows of which type a value is."),
    Group::Generic.command("rename", 3, flag::WRITE, rename).key(1, "RW access delete").key(2, "OW update")
        .syntax("source destination").doc("1.0.0", "Gives a key another name, whose value is lost."),
    Group::Generic.command("renamenx", 3, flag::WRITE | flag::FAST, renamenx)
        .key(1, "RW access delete").key(2, "OW insert")
        .syntax("source destination").doc("1.0.0", "Gives a key another name that is free."),
    Group::Generic.command("copy", -3, flag::WRITE | flag::DENYOOM, copy).key(1, "RO access").key(2, "OW update")
        .asks(Query::Order(Order::Copy))
        .syntax("source destination [DB db] [REPLACE]").doc("6.2.0", "Copies a value, and when it ends, to another key."),
    Group::Generic.command("dump", 2, flag::READONLY, dump::dump).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key").doc("2.6.0", "Shows a value in the bytes that RESTORE takes, on any Redis."),
    Group::Generic.command("restore", -4, flag::WRITE | flag::DENYOOM, dump::restore).key(1, "OW update")
        .categories("keyspace dangerous")
        .syntax("key milliseconds serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ count]")
        .doc("2.6.0", "Makes a key from the bytes of DUMP."),
    Group::Generic.command("expire", -3, WRITE, expiry::expire).key(1, "RW update")
        .syntax("key seconds [NX|XX|GT|LT]").doc("1.0.0", "Lets a key end after some seconds."),
    Group::Generic.command("pexpire", -3, WRITE, expiry::pexpire).key(1, "RW update")
        .syntax("key milliseconds [NX|XX|GT|LT]").doc("2.6.0", "Lets a key end after some milliseconds."),
    Group::Generic.command("expireat", -3, WRITE, expiry::expireat).key(1, "RW update")
        .syntax("key unix-time-seconds [NX|XX|GT|LT]").doc("1.2.0", "Lets a key end at a second since 1970."),
    Group::Generic.command("pexpireat", -3, WRITE, expiry::pexpireat).key(1, "RW update")
        .syntax("key unix-time-milliseconds [NX|XX|GT|LT]").doc("2.6.0", "Lets a key end at a millisecond since 1970."),
    Group::Generic.command("persist", 2, WRITE, expiry::persist).key(1, "RW update")
        .syntax("key").doc("2.2.0", "Lets a key stay."),
    Group::Generic.command("ttl", 2, READ, expiry::ttl).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key").doc("1.0.0", "Shows how many seconds a key has left."),
    Group::Generic.command("pttl", 2, READ, expiry::pttl).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key").doc("2.6.0", "Shows how many milliseconds a key has left."),
    Group::Generic.command("expiretime", 2, READ, expiry::expiretime).key(1, "RO access")
        .syntax("key").doc("7.0.0", "Shows at which second since 1970 a key ends."),
    Group::Generic.command("pexpiretime", 2, READ, expiry::pexpiretime).key(1, "RO access")
        .syntax("key").doc("7.0.0", "Shows at which millisecond since 1970 a key ends."),
    Group::Generic.command("object", -2, 0, object::container)
        .doc("2.2.3", "Tells of keys, beside their values."),
    Group::Generic.command("object|encoding", 3, flag::READONLY, object::encoding).key(2, "RO")
        .tips("nondeterministic_output")
        .syntax("key").doc("2.2.3", "Shows how Redis would keep a value."),
    Group::Generic.command("object|freq", 3, flag::READONLY, object::frequency).key(2, "RO")
        .tips("nondeterministic_output")
        .syntax("key").doc("4.0.0", "Shows how often a key is used, as eviction counts it."),
    Group::Generic.command("object|idletime", 3, flag::READONLY, object::idletime).key(2, "RO")
        .tips("nondeterministic_output")
        .syntax("key").doc("2.2.3", "Shows the seconds since the last use of a key."),
    Group::Generic.command("object|refcount", 3, flag::READONLY, object::refcount).key(2, "RO")
        .tips("nondeterministic_output")
        .syntax("key").doc("2.2.3", "Shows how many keys have this value together: 1."),
    Group::Generic.command("object|help", 2, flag::LOADING | flag::STALE, object::help)
        .doc("6.2.0", "Shows the subcommands."),
    Group::Server.command("memory", -2, 0, object::container)
        .doc("4.0.0", "Tells of memory."),
    Group::Server.command("memory|usage", -3, flag::READONLY, object::memory).key(2, "RO")
        .syntax("key [SAMPLES count]").doc("4.0.0", "Shows the bytes of memory that a key takes."),
];

const WRITE: u32 = flag::WRITE | flag::FAST;
const READ: u32 = flag::READONLY | flag::FAST;

/// A word of a client as an error shows it: without line ends.
pub(super) fn shown(word: &[u8]) -> String {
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
    let there = words[1..].iter().filter(|key| work.keys.glance(key).is_some());
    work.answer.integer(there.count() as i64);
    Ok(Done::Answered)
}

fn touch(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let there = words[1..].iter().filter(|key| work.keys.get(key).is_some());
    work.answer.integer(there.count() as i64);
    Ok(Done::Answered)
}

fn type_of(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let kind = work.keys.glance(words[1]).map(|stored| stored.kind);
    let name = kind.map_or("none", |kind| work.registry.type_of(kind).map_or("unknown", |row| row.name));
    work.answer.simple(name);
    Ok(Done::Answered)
}

const NO_SUCH_KEY: Fault = Fault::Line("ERR no such key");

fn rename(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, target) = (words[1], words[2]);
    if work.keys.glance(key).is_none() {
        return Err(NO_SUCH_KEY);
    }
    move_to(work, key, target)?;
    work.answer.ok();
    Ok(Done::Answered)
}

fn renamenx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, target) = (words[1], words[2]);
    if work.keys.glance(key).is_none() {
        return Err(NO_SUCH_KEY);
    }
    let is_free = work.keys.glance(target).is_none();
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
    let done = (replaces || work.keys.glance(target).is_none()) && copy_to(work, key, target)?;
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
            Err(Fault::Line("ERR COPY to another database is not possible in a script or with ordered keys"))
        }
        _ => Err(Fault::Line("ERR DB index is out of range")),
    }
}
