//! Strings: bytes as they are, whichever protocol wrote them.
//!
//! ```text
//!   SET k v EX 60 NX          mod         whole values, one or many, and when they end
//!   DELEX k IFEQ v            conditions  comparisons with the stored value
//!   INCRBYFLOAT k 0.1         numbers     a value that is a number
//!   INCREX k UBOUND 9 EX 60   bounded     the same within bounds, and with an expiry
//!   SETRANGE k 5 abc          ranges      a part of a value
//!   LCS a b IDX               lcs         what two values have in common
//! ```
//!
//! A memcached client writes a string with client flags. A command that changes a value keeps them and the time at which it ends; one
//! that sets it anew writes flags 0 and, if nothing else is asked for, no end.
//!
//! Lives here: the commands of the group "string". Not here: bits (`bits`), HyperLogLog (`counts`), expiry of keys of any type (`keys`).
//! Options, the order of checks and the words of errors are those of Redis 7.0, and of Redis 8.8 for the newer ones.

mod bounded;
mod conditions;
mod lcs;
mod numbers;
mod ranges;

use self::conditions::Comparison;
use crate::call::builtin::basic;
use crate::call::definition::{Definition, Group, specs};
use crate::call::movable::{self, Movable};
use crate::call::{Content, Deadline, Done, Fault, Keys, Kind, New, Put, Spec, Stored, Type, Work, flag, parse_integer};
use crate::time::Timestamp;

pub(super) use ranges::{length_of, part, span, write_at};

/// The type.
pub const TYPE: Type = Type { kind: Kind::STRING, name: "string", check: |_| true, encoding, grow: |_| None, begin: None };

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    basic::GET.runs(get),
    basic::SET.runs(set),
    basic::SETNX.runs(setnx),
    Group::String.command("setex", 4, WRITE, setex).key(1, "OW update")
        .syntax("key seconds value").doc("2.0.0", "Sets a value that ends after some seconds."),
    Group::String.command("psetex", 4, WRITE, psetex).key(1, "OW update")
        .syntax("key milliseconds value").doc("2.6.0", "Sets a value that ends after some milliseconds."),
    Group::String.command("getset", 3, QUICK_WRITE, getset).key(1, "RW access update")
        .syntax("key value").doc("1.0.0", "Sets a value and shows the one before."),
    Group::String.command("getdel", 2, flag::WRITE | flag::FAST, getdel).key(1, "RW access delete")
        .syntax("key").doc("6.2.0", "Shows a value and removes it."),
    Group::String.command("getex", -2, flag::WRITE | flag::FAST, getex).key(1, "RW access update")
        .syntax("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]")
        .doc("6.2.0", "Shows a value and says when it ends."),
    basic::MGET.runs(mget),
    basic::MSET.runs(mset),
    Group::String.command("msetnx", -3, WRITE, msetnx).pairs("OW insert")
        .tips("request_policy:multi_shard response_policy:agg_min")
        .syntax("(key value)...").doc("1.0.1", "Sets several values if none of them is there."),
    basic::APPEND.runs(ranges::append),
    basic::STRLEN.runs(ranges::strlen),
    Group::String.command("getrange", 4, flag::READONLY, ranges::getrange).key(1, "RO access")
        .syntax("key start end").doc("2.4.0", "Shows a part of a value."),
    Group::String.command("substr", 4, flag::READONLY, ranges::getrange).key(1, "RO access")
        .syntax("key start end").doc("1.0.0", "Shows a part of a value; the older name of GETRANGE."),
    Group::String.command("setrange", 4, WRITE, ranges::setrange).key(1, "RW update")
        .syntax("key offset value").doc("2.2.0", "Writes over a part of a value, from an offset on."),
    Group::String.command("incr", 2, QUICK_WRITE, numbers::incr).key(1, "RW access update")
        .syntax("key").doc("1.0.0", "Adds 1 to a whole number."),
    Group::String.command("decr", 2, QUICK_WRITE, numbers::decr).key(1, "RW access update")
        .syntax("key").doc("1.0.0", "Takes 1 from a whole number."),
    Group::String.command("incrby", 3, QUICK_WRITE, numbers::incrby).key(1, "RW access update")
        .syntax("key increment").doc("1.0.0", "Adds to a whole number."),
    Group::String.command("decrby", 3, QUICK_WRITE, numbers::decrby).key(1, "RW access update")
        .syntax("key decrement").doc("1.0.0", "Takes from a whole number."),
    Group::String.command("incrbyfloat", 3, QUICK_WRITE, numbers::incrbyfloat).key(1, "RW access update")
        .syntax("key amount").doc("2.6.0", "Adds to a fraction."),
    Group::String.command("lcs", -3, flag::READONLY, lcs::run).keys(1, 2, "RO access")
        .syntax("key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]")
        .doc("7.0.0", "Shows the longest sequence of bytes that two values have in common."),
    Group::String.command("msetex", -4, WRITE, msetex).movable_keys(Movable::CountedPairs, "OW update")
        .tips("request_policy:multi_shard response_policy:all_succeeded")
        .syntax("numkeys (key value)... [NX|XX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]")
        .doc("8.4.0", "Sets several values with one expiry; with a condition, all or none."),
    Group::String.command("digest", 2, flag::READONLY | flag::FAST, conditions::digest).key(1, "RO access")
        .syntax("key").doc("8.4.0", "Shows the XXH3 hash of a value."),
    Group::String.command("delex", -2, flag::WRITE | flag::FAST, conditions::delex).key(1, "RW delete variable_flags")
        .syntax("key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]")
        .doc("8.4.0", "Removes a key; on a condition about its value, if one is named."),
    Group::String.command("delifeq", 3, flag::WRITE | flag::FAST, conditions::delifeq).key(1, "RM delete")
        .syntax("key value").doc("9.0.0", "Removes a key that has this value; from Valkey."),
    Group::String.command("increx", -2, QUICK_WRITE, bounded::increx).key(1, "RW access update")
        .syntax("key [BYFLOAT amount|BYINT increment] [SATURATE] [LBOUND lower] [UBOUND upper] \
            [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] [ENX]")
        .doc("8.8.0", "Adds to a number within bounds, and sets its expiry."),
];

const WRITE: u32 = flag::WRITE | flag::DENYOOM;
const QUICK_WRITE: u32 = WRITE | flag::FAST;

/// The reply of `OBJECT ENCODING` for a string: Redis' name for how it would store the value.
fn encoding(value: &Content<'_>) -> &'static str {
    match value {
        Content::Packed(bytes) if bytes.len() <= 20 && parse_integer(bytes).is_some() => "int",
        Content::Packed(bytes) if bytes.len() <= 44 => "embstr",
        _ => "raw",
    }
}

/// A string as it lies there.
pub(super) struct Text<'k> {
    /// Its bytes.
    pub bytes: &'k [u8],
    /// The metadata that stays if the bytes change.
    pub kept: Kept,
}

/// The metadata that a command keeps when it changes a string.
#[derive(Clone, Copy, Default)]
pub(super) struct Kept {
    deadline: Deadline,
    client_flags: u32,
}

/// The string of a key; `None` where there is no key.
#[inline]
pub(super) fn text<'k>(keys: &'k mut dyn Keys, key: &[u8]) -> Result<Option<Text<'k>>, Fault> {
    match keys.get(key) {
        None => Ok(None),
        Some(Stored { kind: Kind::STRING, value: Content::Packed(bytes), deadline, client_flags, .. }) => {
            Ok(Some(Text { bytes, kept: Kept { deadline, client_flags } }))
        }
        Some(_) => Err(Fault::WrongType),
    }
}

/// Writes the bytes of a string. Those that would be too long are refused before anything is copied.
pub(super) fn write(keys: &mut dyn Keys, key: &[u8], bytes: &[u8], kept: Kept) -> Result<(), Fault> {
    let Kept { deadline, client_flags } = kept;
    keys.put(key, Put { kind: Kind::STRING, value: New::Packed(bytes), deadline, client_flags })
}

/// Whether a word is an option, in any case.
pub(in crate::types) fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

fn get(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    match text(work.keys, words[1])? {
        Some(text) => work.answer.bulk(text.bytes),
        None => work.answer.null(),
    }
    Ok(Done::Answered)
}

/// When `SET` or a relative lets a value end.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Ending {
    /// Nothing is said of it.
    #[default]
    Unsaid,
    /// `KEEPTTL`.
    Keep,
    /// `PERSIST`.
    Never,
    /// `EX`, `PX`, `EXAT` or `PXAT`, whose number stands in this word.
    At { word: usize, unit: Unit },
}

/// In what a time is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    /// Seconds, and not milliseconds.
    pub is_seconds: bool,
    /// Since 1970, and not since now.
    pub is_absolute: bool,
}

impl Unit {
    fn of_option(option: &[u8]) -> Option<Self> {
        let [is_seconds, is_absolute] = match () {
            () if is(option, "ex") => [true, false],
            () if is(option, "px") => [false, false],
            () if is(option, "exat") => [true, true],
            () if is(option, "pxat") => [false, true],
            () => return None,
        };
        Some(Self { is_seconds, is_absolute })
    }

    /// The deadline that a positive number means. `command` is the one that complains.
    fn deadline(self, number: &[u8], now: Timestamp, command: &str) -> Result<u64, Fault> {
        let number = parse_integer(number).ok_or(Fault::NO_INTEGER)?;
        let factor = if self.is_seconds { 1000 } else { 1 };
        let start = if self.is_absolute { 0 } else { now.unix_ms as i64 };
        let deadline = number.checked_mul(factor).and_then(|ms| ms.checked_add(start)).filter(|_| number > 0);
        deadline.map(|ms| ms as u64).ok_or_else(|| Fault::Text(format!("ERR invalid expire time in '{command}' command")))
    }
}

/// The options of `SET`, or those of `MSETEX`.
#[derive(Default)]
struct Set {
    if_absent: bool,
    if_present: bool,
    /// `IFEQ` or a relative.
    comparison: Option<Comparison>,
    /// The place of the comparison's argument.
    compared_word: usize,
    shows_old: bool,
    ending: Ending,
}

impl Set {
    /// Reads the options from the word `at` on.
    fn parse(words: &[&[u8]], mut at: usize) -> Result<Self, Fault> {
        let mut set = Self::default();
        while let Some(word) = words.get(at) {
            match Unit::of_option(word) {
                _ if is(word, "nx") && !set.if_present => set.if_absent = true,
                _ if is(word, "xx") && !set.if_absent => set.if_present = true,
                _ if is(word, "get") => set.shows_old = true,
                _ if is(word, "keepttl") && matches!(set.ending, Ending::Unsaid | Ending::Keep) => set.ending = Ending::Keep,
                Some(unit) => set.ending = set.ending.at(&mut at, unit, words)?,
                None => {
                    // As with an expiry, the same option may come again, and then the last one counts.
                    let comparison = Comparison::of_option(word).filter(|new| set.comparison.is_none_or(|old| old == *new));
                    at += 1;
                    (set.comparison, set.compared_word) = (Some(comparison.ok_or(Fault::SYNTAX)?), at);
                }
            }
            at += 1;
        }
        if set.comparison.is_some() && (set.if_absent || set.if_present || set.compared_word == words.len()) {
            return Err(Fault::SYNTAX);
        }
        Ok(set)
    }
}

impl Ending {
    /// An option with a number behind it: the same may come again, and then the last one counts; no other may.
    fn at(self, at: &mut usize, unit: Unit, words: &[&[u8]]) -> Result<Self, Fault> {
        let may = match self {
            Ending::Unsaid => true,
            Ending::At { unit: before, .. } => unit == before,
            Ending::Keep | Ending::Never => false,
        };
        *at += 1;
        if may && *at < words.len() { Ok(Ending::At { word: *at, unit }) } else { Err(Fault::SYNTAX) }
    }

    /// The deadline that an option with a number names. `command` is the one that complains.
    #[inline]
    fn deadline(self, words: &[&[u8]], now: Timestamp, command: &str) -> Result<Deadline, Fault> {
        match self {
            Ending::At { word, unit } => unit.deadline(words[word], now, command).map(Some),
            _ => Ok(None),
        }
    }
}

fn set(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let set = Set::parse(words, 3)?;
    let mut deadline = set.ending.deadline(words, work.now, "set")?;
    let (key, value) = (words[1], words[2]);
    let is_there = if set.shows_old {
        let old = text(work.keys, key)?;
        match &old {
            Some(text) => work.answer.bulk(text.bytes),
            None => work.answer.null(),
        }
        old.is_some()
    } else {
        (set.if_absent || set.if_present) && work.keys.glance(key).is_some()
    };
    let may_set = match set.comparison {
        Some(comparison) => comparison.holds(text(work.keys, key)?.map(|text| text.bytes), words[set.compared_word])?,
        None => (!set.if_absent || !is_there) && (!set.if_present || is_there),
    };
    if !may_set {
        if !set.shows_old {
            work.answer.null();
        }
        return Ok(Done::Answered);
    }
    if set.ending == Ending::Keep {
        deadline = work.keys.glance(key).and_then(|old| work.registry.key_deadline(&old));
    }
    store(work, key, value, deadline, deadline.is_some() && set.ending != Ending::Keep)?;
    if !set.shows_old {
        work.answer.ok();
    }
    Ok(Done::Answered)
}

/// Sets a value anew. One that has ended already is not kept.
fn store(work: &mut Work<'_>, key: &[u8], value: &[u8], deadline: Deadline, tells_end: bool) -> Result<(), Fault> {
    let has_ended = deadline.is_some_and(|deadline| deadline <= work.now.unix_ms);
    if has_ended {
        work.keys.remove(key);
    } else {
        write(work.keys, key, value, Kept { deadline, client_flags: 0 })?;
    }
    work.event(b'$', "set", key);
    if tells_end {
        work.event(b'g', "expire", key);
    }
    if has_ended {
        work.event(b'x', "expired", key);
    }
    Ok(())
}

fn setnx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let is_there = work.keys.glance(words[1]).is_some();
    if !is_there {
        store(work, words[1], words[2], None, false)?;
    }
    work.answer.flag(!is_there);
    Ok(Done::Answered)
}

fn setex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store_for(work, words, Unit { is_seconds: true, is_absolute: false }, "setex")
}

fn psetex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    store_for(work, words, Unit { is_seconds: false, is_absolute: false }, "psetex")
}

fn store_for(work: &mut Work<'_>, words: &[&[u8]], unit: Unit, command: &str) -> Result<Done, Fault> {
    let deadline = unit.deadline(words[2], work.now, command)?;
    store(work, words[1], words[3], Some(deadline), true)?;
    work.answer.ok();
    Ok(Done::Answered)
}

fn getset(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    work.keys.count_read(words[1]);
    get(work, words)?;
    store(work, words[1], words[2], None, false)?;
    Ok(Done::Answered)
}

fn getdel(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    work.keys.count_read(words[1]);
    get(work, words)?;
    if work.keys.remove(words[1]) {
        work.event(b'g', "del", words[1]);
    }
    Ok(Done::Answered)
}

fn getex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let mut ending = Ending::Unsaid;
    let mut at = 2;
    while let Some(word) = words.get(at) {
        match Unit::of_option(word) {
            _ if is(word, "persist") && matches!(ending, Ending::Unsaid | Ending::Never) => ending = Ending::Never,
            Some(unit) => ending = ending.at(&mut at, unit, words)?,
            None => return Err(Fault::SYNTAX),
        }
        at += 1;
    }
    let key = words[1];
    work.keys.count_read(key);
    let Some(text) = text(work.keys, key)? else {
        work.answer.null();
        return Ok(Done::Answered);
    };
    work.answer.bulk(text.bytes);
    let had_end = text.kept.deadline.is_some();
    match ending {
        Ending::At { word, unit } => {
            let deadline = unit.deadline(words[word], work.now, "getex")?;
            if deadline <= work.now.unix_ms {
                work.keys.remove(key);
                work.event(b'g', "del", key);
            } else {
                work.keys.expire(key, Some(deadline))?;
                work.event(b'g', "expire", key);
            }
        }
        Ending::Never if had_end => {
            work.keys.expire(key, None)?;
            work.event(b'g', "persist", key);
        }
        _ => {}
    }
    Ok(Done::Answered)
}

/// A key that holds another type is answered as if it did not exist.
fn mget(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    work.answer.array(words.len() - 1);
    for key in &words[1..] {
        match text(work.keys, key) {
            Ok(Some(text)) => work.answer.bulk(text.bytes),
            _ => work.answer.null(),
        }
        // Each further value would be copied in vain.
        if !work.answer.fits(0) {
            break;
        }
    }
    Ok(Done::Answered)
}

/// A second try after [`Fault::Busy`] sets the same values again.
fn mset(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    if words.len().is_multiple_of(2) {
        return Err(Fault::Arity);
    }
    work.keys.prepare(words[1..].iter().map(|word| word.len()).sum())?;
    for [key, value] in words[1..].as_chunks().0 {
        store(work, key, value, None, false)?;
    }
    work.answer.ok();
    Ok(Done::Answered)
}

fn msetnx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    if words.len().is_multiple_of(2) {
        return Err(Fault::Arity);
    }
    let pairs = words[1..].as_chunks().0;
    if pairs.iter().any(|[key, _]| work.keys.glance(key).is_some()) {
        work.answer.flag(false);
        return Ok(Done::Answered);
    }
    work.keys.prepare(words[1..].iter().map(|word| word.len()).sum())?;
    for (done, [key, value]) in pairs.iter().enumerate() {
        if let Err(fault) = write(work.keys, key, value, Kept::default()) {
            // None of them was there before.
            pairs[..done].iter().for_each(|[key, _]| _ = work.keys.remove(key));
            return Err(fault);
        }
    }
    pairs.iter().for_each(|[key, _]| work.event(b'$', "set", key));
    work.answer.flag(true);
    Ok(Done::Answered)
}

/// `MSETEX numkeys key value .. [NX|XX] [expiry]`. Every refusal comes before the first write, so that all keys are set or none.
fn msetex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let places = movable::counted_pairs(words.len(), words[1])?;
    let set = Set::parse(words, places.end)?;
    if set.shows_old || set.comparison.is_some() {
        return Err(Fault::SYNTAX);
    }
    let asked = set.ending.deadline(words, work.now, "msetex")?;
    let pairs = words[places.clone()].as_chunks().0;
    let is_conditional = set.if_absent || set.if_present;
    if is_conditional && pairs.iter().any(|[key, _]| work.keys.glance(key).is_some() == set.if_absent) {
        work.answer.flag(false);
        return Ok(Done::Answered);
    }
    let registry = work.registry;
    let deadline_of = |keys: &mut dyn Keys, key| match set.ending {
        Ending::Keep => keys.glance(key).and_then(|old| registry.key_deadline(&old)),
        _ => asked,
    };
    for &[key, value] in pairs {
        let deadline = deadline_of(work.keys, key);
        work.keys.check_string(key, value, deadline)?;
    }
    work.keys.prepare(words[places].iter().map(|word| word.len()).sum())?;
    for &[key, value] in pairs {
        // Redis emits this event first, unlike in `SET`.
        if asked.is_some() {
            work.event(b'g', "expire", key);
        }
        let deadline = deadline_of(work.keys, key);
        store(work, key, value, deadline, false)?;
    }
    work.answer.flag(true);
    Ok(Done::Answered)
}
