//! The metadata of a key.
//!
//! Redis tells either how long a key was not used or how often it is, by its policy of eviction; here both are known.
//!
//! Lives here: `OBJECT` and `MEMORY USAGE`. Not here: what a type calls its forms (`call::Type::encoding`).

use super::{is, shown};
use crate::arena::PAGE_BYTES;
use crate::call::{Done, Facts, Fault, Kind, Work, parse_integer};

/// A name that has subcommands, with one that is none of them.
pub(in crate::types) fn container(_: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let name = shown(words[0]).to_ascii_uppercase();
    Err(Fault::Text(format!("ERR unknown subcommand '{}'. Try {name} HELP.", shown(words[1]))))
}

pub(super) fn encoding(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    // A long string lies in pieces, which `peek` would copy together.
    let is_long = work.keys.facts(words[2]).is_some_and(|facts| facts.bytes > words[2].len() + PAGE_BYTES);
    if is_long && work.keys.glance(words[2]).is_some_and(|stored| stored.kind == Kind::STRING) {
        work.answer.bulk(b"raw");
        return Ok(Done::Answered);
    }
    match work.keys.peek(words[2]) {
        Some(stored) => {
            let row = work.registry.type_of(stored.kind);
            work.answer.bulk(row.map_or("raw", |row| (row.encoding)(&stored.value)).as_bytes());
        }
        None => work.answer.null(),
    }
    Ok(Done::Answered)
}

fn show(work: &mut Work<'_>, key: &[u8], number: impl Fn(Facts) -> i64) -> Result<Done, Fault> {
    match work.keys.facts(key) {
        Some(facts) => work.answer.integer(number(facts)),
        None => work.answer.null(),
    }
    Ok(Done::Answered)
}

pub(super) fn frequency(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words[2], |facts| facts.frequency.into())
}

pub(super) fn idletime(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words[2], |facts| facts.idle_s.into())
}

/// Values are never shared.
pub(super) fn refcount(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words[2], |_| 1)
}

/// `MEMORY USAGE key [SAMPLES count]`: exact, so that nothing is sampled.
pub(super) fn memory(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    for option in words[3..].chunks(2) {
        match option {
            [name, count] if is(name, "samples") => {
                if parse_integer(count).ok_or(Fault::NO_INTEGER)? < 0 {
                    return Err(Fault::SYNTAX);
                }
            }
            _ => return Err(Fault::SYNTAX),
        }
    }
    show(work, words[2], |facts| facts.bytes as i64)
}

pub(super) fn help(work: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    let lines = [
        "OBJECT <subcommand> [<argument> ...]. The subcommands are:",
        "ENCODING <key>",
        "    How Redis would keep the value.",
        "FREQ <key>",
        "    How often the key is used, from 0 to 255.",
        "IDLETIME <key>",
        "    Seconds since the last use of the key.",
        "REFCOUNT <key>",
        "    How many keys have this value together: always 1.",
        "HELP",
        "    These lines.",
    ];
    work.answer.array(lines.len());
    lines.iter().for_each(|line| work.answer.simple(line));
    Ok(Done::Answered)
}
