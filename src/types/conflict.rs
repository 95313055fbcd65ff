//! `CONFLICT`: lists, shows and resolves the keys that both sides of a split have written, with `--conflicts keep`.
//!
//! ```text
//!   CONFLICT GET cart                      versions 9-7   winner {version 9, type, expires_ms, value}   losers [{version 7, ..}]
//!   CONFLICT RESOLVE cart 9-7 HASH a 1     1: the key is written and its losers are gone      0: its versions are others by now
//! ```
//!
//! A value is shown and built by the commands of its type, which run on a copy.
//!
//! Lives here: the rows, `GET` and `RESOLVE`. Not here: `LIST` (`node::redis::keyspace::losers`), the stored form (`call::losers`),
//! the replicas of a resolution (`cluster::conflicts::commands`).

use super::hash::expiring;
use super::keys::object;
use super::stream;
use crate::call::batch::fits_arity;
use crate::call::builtin::query::Query;
use crate::call::definition::{Definition, Group};
use crate::call::images::{Form, Images, Value};
use crate::call::losers::{self, REACHES_LOSERS, Sibling};
use crate::call::{Answer, Content, Deadline, Done, Fault, Kind, Put, Stored, Work, flag, parse_integer};

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::Generic.command("conflict", -2, 0, object::container)
        .doc("7.0.0", "Works on keys that both sides of a network split have written. Redis lacks it."),
    Group::Generic.command("conflict|get", 3, flag::READONLY | flag::NOSCRIPT | REACHES_LOSERS, get).key(2, "RO access")
        .syntax("key").doc("7.0.0", "Shows the winning and the losing versions of a key."),
    Group::Generic.query("conflict|help", 2, flag::LOADING | flag::STALE, Query::Help)
        .doc("7.0.0", "Shows the subcommands."),
    Group::Generic.query("conflict|list", -2, flag::READONLY | flag::NOSCRIPT | REACHES_LOSERS, Query::ConflictList)
        .syntax("[prefix]").doc("7.0.0", "Shows the keys that have losing versions."),
    Group::Generic.command("conflict|resolve", -5, flag::WRITE | flag::NOSCRIPT | REACHES_LOSERS, resolve).key(2, "RW access update")
        .syntax("key versions [(PXAT unix-time-milliseconds)|PERSIST] choice [element]...")
        .doc("7.0.0", "Writes a key and removes its losing versions, unless it has other versions by now."),
];

/// The versions of a key that has losers, copied out of the engine.
struct Conflict {
    /// Its `packed` is empty: the value is `winner_value`.
    winner: Sibling<'static>,
    winner_value: Vec<u8>,
    losers: Vec<u8>,
}

impl Conflict {
    /// `None` if the key has no losers.
    fn read(work: &mut Work<'_>, key: &[u8]) -> Result<Option<Self>, Fault> {
        let Some(losers) = work.keys.losers(key)? else { return Ok(None) };
        let Some(Stored { kind, value, deadline, client_flags, version }) = work.keys.peek(key) else {
            return Ok(Some(Self { winner: Sibling::deleted(work.keys.deleted_at(key)), winner_value: Vec::new(), losers }));
        };
        let winner = Sibling { version, kind: Some(kind), deadline, client_flags, packed: b"" };
        Ok(Some(Self { winner, winner_value: value.packed().into_owned(), losers }))
    }

    /// The winner, then the losers.
    fn siblings(&self) -> impl Iterator<Item = Sibling<'_>> {
        std::iter::once(Sibling { packed: &self.winner_value, ..self.winner }).chain(losers::read_all(&self.losers))
    }

    /// The word by which a resolution names the versions that its client has seen.
    fn versions(&self) -> String {
        self.siblings().map(|sibling| sibling.version.to_string()).collect::<Vec<_>>().join("-")
    }
}

fn get(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let Some(conflict) = Conflict::read(work, words[2])? else {
        work.answer.null();
        return Ok(Done::Answered);
    };
    work.answer.map(3);
    work.answer.bulk(b"versions");
    work.answer.bulk(conflict.versions().as_bytes());
    work.answer.bulk(b"winner");
    for (index, sibling) in conflict.siblings().enumerate() {
        show(work, sibling)?;
        if index == 0 {
            work.answer.bulk(b"losers");
            work.answer.array(conflict.siblings().count() - 1);
        }
    }
    Ok(Done::Answered)
}

/// Writes one version as a map. The version is a text, because it has more digits than a double.
fn show(work: &mut Work<'_>, sibling: Sibling<'_>) -> Result<(), Fault> {
    check(work, sibling)?;
    let type_name = sibling.kind.map_or("none", |kind| work.registry.type_of(kind).map_or("unknown", |row| row.name));
    work.answer.map(4);
    for text in ["version", &sibling.version.to_string(), "type", type_name, "expires_ms"] {
        work.answer.bulk(text.as_bytes());
    }
    match deadline_of(work, sibling) {
        Some(ms) => work.answer.integer(ms as i64),
        None => work.answer.null(),
    }
    work.answer.bulk(b"value");
    let Some(kind) = sibling.kind else {
        work.answer.null();
        return Ok(());
    };
    let words: &[&[u8]] = match kind {
        Kind::HASH | Kind::EXPIRING_HASH => &[b"hgetall", COPY],
        Kind::LIST => &[b"lrange", COPY, b"0", b"-1"],
        Kind::SET => &[b"smembers", COPY],
        Kind::ZSET => &[b"zrange", COPY, b"0", b"-1", b"withscores"],
        Kind::STREAM => &[b"xrange", COPY, b"-", b"+"],
        _ => {
            work.answer.bulk(sibling.packed);
            return Ok(());
        }
    };
    let mut copy = Images::default();
    copy.bring(
        COPY,
        Some(Value { kind, form: Form::Packed(sibling.packed.into()), deadline: None, client_flags: 0, version: 1 }),
    );
    let shown = run_on(&mut copy, work, words)?;
    work.answer.raw(&shown);
    Ok(())
}

/// `CONFLICT RESOLVE key versions [PXAT ms | PERSIST] PICK version | DEL | STRING value | HASH .. | LIST .. | SET .. | ZSET ..`.
fn resolve(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, versions) = (words[2], words[3]);
    let (expiry, rest) = parse_expiry(&words[4..])?;
    let choice = Choice::parse(work, rest)?;
    let Some(conflict) = Conflict::read(work, key)?.filter(|conflict| conflict.versions().as_bytes() == versions) else {
        work.answer.flag(false);
        return Ok(Done::Answered);
    };
    let winner = conflict.siblings().next().unwrap_or(conflict.winner);
    let chosen = match &choice {
        Choice::Pick(version) => {
            let picked = conflict.siblings().find(|sibling| sibling.version.to_string().as_bytes() == *version);
            let picked = picked.ok_or(Fault::Line("ERR the key has no such version; pick one that CONFLICT GET shows"))?;
            check(work, picked)?;
            Sibling { deadline: deadline_of(work, picked), ..picked }
        }
        Choice::Delete => Sibling::deleted(0),
        Choice::Write(kind, packed) => {
            let client_flags = if *kind == Kind::STRING { winner.client_flags } else { 0 };
            Sibling { kind: Some(*kind), deadline: deadline_of(work, winner), client_flags, packed, ..winner }
        }
    };
    write(work, key, Sibling { deadline: expiry.unwrap_or(chosen.deadline), ..chosen })?;
    work.keys.remove_losers(key);
    work.answer.flag(true);
    Ok(Done::Answered)
}

/// The value that a resolution gives to its key.
enum Choice<'a> {
    /// That of this version.
    Pick(&'a [u8]),
    Delete,
    /// A new one, packed.
    Write(Kind, Vec<u8>),
}

impl<'a> Choice<'a> {
    fn parse(work: &mut Work<'_>, words: &[&'a [u8]]) -> Result<Self, Fault> {
        let (name, elements) = words.split_first().ok_or(NO_CHOICE)?;
        let command: &[u8] = match (name.to_ascii_lowercase().as_slice(), elements) {
            (b"pick", [version]) => return Ok(Self::Pick(version)),
            (b"del", []) | (b"hash" | b"list" | b"set" | b"zset", []) => return Ok(Self::Delete),
            (b"string", [value]) => return Ok(Self::Write(Kind::STRING, value.to_vec())),
            (b"hash", _) if elements.len().is_multiple_of(2) => b"hset",
            (b"list", _) => b"rpush",
            (b"set", _) => b"sadd",
            (b"zset", _) if elements.len().is_multiple_of(2) => b"zadd",
            _ => return Err(NO_CHOICE),
        };
        let mut copy = Images::default();
        run_on(&mut copy, work, &[&[command, COPY], elements].concat())?;
        let value = copy.take_out(COPY).and_then(|image| image.value).ok_or(NO_CHOICE)?;
        Ok(Self::Write(value.kind, value.form.content().packed().into_owned()))
    }
}

/// The deadline that a resolution names, if any, and the words after it.
fn parse_expiry<'w, 'a>(words: &'w [&'a [u8]]) -> Result<(Option<Deadline>, &'w [&'a [u8]]), Fault> {
    match words {
        [option, rest @ ..] if option.eq_ignore_ascii_case(b"persist") => Ok((Some(None), rest)),
        [option, ms, rest @ ..] if option.eq_ignore_ascii_case(b"pxat") => {
            let ms = parse_integer(ms)
                .filter(|&ms| ms > 0)
                .ok_or(Fault::Line("ERR invalid expire time in 'conflict|resolve' command"))?;
            Ok((Some(Some(ms as u64)), rest))
        }
        _ => Ok((None, words)),
    }
}

/// Gives a key a value, or deletes it, with the events of `RESTORE`.
fn write(
    work: &mut Work<'_>,
    key: &[u8],
    Sibling { kind, deadline, client_flags, packed, .. }: Sibling<'_>,
) -> Result<(), Fault> {
    match kind.filter(|_| deadline.is_none_or(|ms| ms > work.now.unix_ms)) {
        None if work.keys.remove(key) => work.event(b'g', "del", key),
        None => {}
        Some(Kind::EXPIRING_HASH) => expiring::restore(work, key, packed, deadline)?,
        Some(kind) => {
            if kind == Kind::STREAM {
                stream::check_ring_for(work.keys, packed)?;
            }
            work.keys.put(key, Put { kind, value: work.registry.value(kind, packed), deadline, client_flags })?;
            work.event(b'g', "restore", key);
        }
    }
    Ok(())
}

/// The deadline of a version as `PEXPIRETIME` would show it.
fn deadline_of(work: &Work<'_>, Sibling { version, kind, deadline, client_flags, packed }: Sibling<'_>) -> Deadline {
    work.registry.key_deadline(&Stored { kind: kind?, value: Content::Packed(packed), deadline, client_flags, version })
}

/// Refuses a packed form that the commands of its type could not work on: a loser has come from another node or a disk.
fn check(work: &Work<'_>, sibling: Sibling<'_>) -> Result<(), Fault> {
    let is_sound = sibling.kind.and_then(|kind| work.registry.type_of(kind)).is_none_or(|row| (row.check)(sibling.packed));
    if is_sound { Ok(()) } else { Err(Fault::Line("ERR a version of this key is damaged; flush its database to remove it")) }
}

/// Runs a command on a copy, and returns its answer.
fn run_on(copy: &mut Images, work: &mut Work<'_>, words: &[&[u8]]) -> Result<Vec<u8>, Fault> {
    let (registry, now, mut output) = (work.registry, work.now, Vec::new());
    let spec = registry.find(&String::from_utf8_lossy(words[0])).and_then(|number| registry.spec(number));
    let spec = spec.filter(|spec| fits_arity(spec.arity, words.len())).ok_or(NO_CHOICE)?;
    copy.now_ms = now.unix_ms;
    let answer = Answer::new(&mut output, work.answer.protocol());
    (spec.run)(&mut Work { keys: copy, answer, now, random: work.random, events: None, registry }, words)?;
    Ok(output)
}

/// The name of a value in its copy.
const COPY: &[u8] = b"copy";
const NO_CHOICE: Fault = Fault::Line(
    "ERR syntax error; resolve with PICK version, DEL, STRING value, HASH field value .., LIST element .., SET member .. or ZSET score member ..",
);
