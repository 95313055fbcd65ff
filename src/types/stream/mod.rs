//! Streams: entries by rising id, and the consumer groups that read them.
//!
//! ```text
//!   commands   writing  trimming  references  idempotence      reading  request      administration  claiming  releasing  info  lag
//!   access     View to read, Edit to change
//!   forms      packed: up to 4 KiB, no groups          large: entries, groups, id_map, producers; parts
//!   bytes      changes  entry  numbers  id      dump
//! ```
//!
//! Lives here: the rows, and the errors that commands share. Not here: who waits for an entry (`node::redis::txn`).

use super::keys::{container, shown};
use super::string::is;
use crate::call::definition::{Definition, Group};
use crate::call::flag::{BLOCKING, DENYOOM, FAST, INTERNAL, LOADING, READONLY, STALE, WRITE};
use crate::call::movable::Movable;
use crate::call::{Done, Fault, Keys, Kind, Type, Work, parse_integer};

mod access;
mod administration;
mod changes;
mod claiming;
pub(super) mod dump;
mod entries;
mod entry;
mod groups;
mod id;
mod id_map;
mod idempotence;
mod info;
mod lag;
mod large;
mod numbers;
mod packed;
mod parts;
mod producers;
mod reading;
mod references;
mod releasing;
mod request;
mod trimming;
mod writing;

#[cfg(feature = "program")]
pub(crate) use dump::{NodeEntry, write_node};
pub(crate) use id::Id;
pub(crate) use request::{Request, Start};

pub(crate) const TYPE: Type = Type {
    kind: Kind::STREAM,
    name: "stream",
    check: packed::check,
    encoding: |_| "stream",
    grow: access::grow,
    begin: Some(|| Box::new(large::Stream::default())),
};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    Group::Stream.command("xadd", -5, WRITE | DENYOOM | FAST, writing::add).key(1, "RW update").tips("nondeterministic_output")
        .syntax("key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO producer-id|IDMP producer-id idempotent-id] [(MAXLEN|MINID) [=|~] threshold [LIMIT count]] id (field value)...")
        .doc("5.0.0", "Adds an entry behind all others."),
    Group::Stream.command("xtrim", -4, WRITE, writing::trim).key(1, "RW delete").tips("nondeterministic_output")
        .syntax("key (MAXLEN|MINID) [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]").doc("5.0.0", "Removes the oldest entries."),
    Group::Stream.command("xdel", -3, WRITE | FAST, writing::delete).key(1, "RW delete")
        .syntax("key id...").doc("5.0.0", "Removes entries by their ids."),
    Group::Stream.command("xsetid", -3, WRITE | DENYOOM | FAST, writing::set_id).key(1, "RW update")
        .syntax("key last-id [ENTRIESADDED count] [MAXDELETEDID id]").doc("5.0.0", "Sets the last id of a stream."),
    Group::Stream.command("xlen", 2, READONLY | FAST, reading::length).key(1, "RO")
        .syntax("key").doc("5.0.0", "Counts the entries of a stream."),
    Group::Stream.command("xrange", -4, READONLY, reading::range::<false>).key(1, "RO access")
        .syntax("key start end [COUNT count]").doc("5.0.0", "Shows the entries between two ids."),
    Group::Stream.command("xrevrange", -4, READONLY, reading::range::<true>).key(1, "RO access")
        .syntax("key end start [COUNT count]").doc("5.0.0", "Shows the entries between two ids, the newest first."),
    Group::Stream.command("xread", -4, READONLY | BLOCKING, reading::read).movable_keys(Movable::Streams, "RO access")
        .syntax("[COUNT count] [BLOCK milliseconds] STREAMS key... id...")
        .doc("5.0.0", "Shows the entries behind an id, or waits for some."),
    Group::Stream.command("xreadgroup", -7, WRITE | BLOCKING, reading::read).movable_keys(Movable::Streams, "RO access")
        .syntax("GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS key... id...")
        .doc("5.0.0", "Gives a consumer the entries that its group has not read, or waits for some."),
    Group::Stream.command("xack", -4, WRITE | FAST, claiming::acknowledge).key(1, "RW update")
        .syntax("key group id...").doc("5.0.0", "Marks pending entries as done."),
    Group::Stream.command("xpending", -3, READONLY, claiming::pending).key(1, "RO access").tips("nondeterministic_output")
        .syntax("key group [[IDLE min-idle-time] start end count [consumer]]")
        .doc("5.0.0", "Shows the entries that were delivered and not acknowledged."),
    Group::Stream.command("xclaim", -6, WRITE | FAST, claiming::claim).key(1, "RW update").tips("nondeterministic_output")
        .syntax("key group consumer min-idle-time id... [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]")
        .doc("5.0.0", "Gives pending entries to another consumer."),
    Group::Stream.command("xautoclaim", -6, WRITE | FAST, claiming::claim_idle).key(1, "RW delete")
        .tips("nondeterministic_output").syntax("key group consumer min-idle-time start [COUNT count] [JUSTID]")
        .doc("6.2.0", "Finds idle pending entries and gives them to another consumer."),
    Group::Stream.command("xgroup", -2, 0, container)
        .doc("5.0.0", "Manages consumer groups."),
    Group::Stream.command("xgroup|create", -5, WRITE | DENYOOM, administration::create).key(2, "RW insert")
        .syntax("key group id [MKSTREAM] [ENTRIESREAD count]").doc("5.0.0", "Adds a consumer group."),
    Group::Stream.command("xgroup|setid", -5, WRITE, administration::set_id).key(2, "RW update")
        .syntax("key group id [ENTRIESREAD count]").doc("5.0.0", "Lets a group read on behind another id."),
    Group::Stream.command("xgroup|destroy", 4, WRITE, administration::destroy).key(2, "RW delete")
        .syntax("key group").doc("5.0.0", "Removes a consumer group."),
    Group::Stream.command("xgroup|createconsumer", 5, WRITE | DENYOOM, administration::create_consumer).key(2, "RW insert")
        .syntax("key group consumer").doc("6.2.0", "Adds a consumer to a group."),
    Group::Stream.command("xgroup|delconsumer", 5, WRITE, administration::delete_consumer).key(2, "RW delete")
        .syntax("key group consumer").doc("5.0.0", "Removes a consumer with its pending entries."),
    Group::Stream.command("xgroup|help", 2, LOADING | STALE, administration::help)
        .doc("5.0.0", "Lists the subcommands."),
    Group::Stream.command("xinfo", -2, 0, container)
        .doc("5.0.0", "Tells of streams, groups and consumers."),
    Group::Stream.command("xinfo|stream", -3, READONLY, info::stream).key(2, "RO access")
        .syntax("key [FULL [COUNT count]]").doc("5.0.0", "Shows the length and the ids of a stream."),
    Group::Stream.command("xinfo|groups", 3, READONLY, info::groups).key(2, "RO access")
        .syntax("key").doc("5.0.0", "Shows the consumer groups of a stream."),
    Group::Stream.command("xinfo|consumers", 4, READONLY, info::consumers).key(2, "RO access").tips("nondeterministic_output")
        .syntax("key group").doc("5.0.0", "Shows the consumers of a group."),
    Group::Stream.command("xinfo|help", 2, LOADING | STALE, info::help)
        .doc("5.0.0", "Lists the subcommands."),
    Group::Stream.command("xdelex", -5, WRITE | FAST, references::delete).key(1, "RW delete")
        .syntax("key [KEEPREF|DELREF|ACKED] IDS numids id...").doc("8.2.0", "Removes entries, with regard to their groups."),
    Group::Stream.command("xackdel", -6, WRITE | FAST, references::acknowledge_and_delete).key(1, "RW update delete")
        .syntax("key group [KEEPREF|DELREF|ACKED] IDS numids id...").doc("8.2.0", "Marks pending entries as done, and removes them."),
    Group::Stream.command("xnack", -7, WRITE | FAST, releasing::release).key(1, "RW update")
        .syntax("key group (SILENT|FAIL|FATAL) IDS numids id... [RETRYCOUNT count] [FORCE]")
        .doc("8.8.0", "Gives pending entries back to their group, to be claimed at once."),
    Group::Stream.command("xcfgset", -2, WRITE | FAST, idempotence::configure).key(1, "RW update")
        .syntax("key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]")
        .doc("8.6.0", "Sets how long a stream recognises the messages of idempotent producers."),
    Group::Stream.command("xidmprecord", 5, WRITE | DENYOOM | FAST, idempotence::record).key(1, "RW update")
        .syntax("key producer-id idempotent-id id").doc("8.6.2", "Notes that an entry is the message of an idempotent producer."),
    Group::Internal.command(LOOK, -2, INTERNAL | READONLY, reading::look).key(1, "RO")
        .doc("5.0.0", "Tells a node whether its waiting clients may be served."),
];

/// The name of the command by which a node looks at a stream for its waiting clients.
pub(crate) const LOOK: &str = "xlook";

fn integer(word: &[u8]) -> Result<i64, Fault> {
    parse_integer(word).ok_or(Fault::NO_INTEGER)
}

fn check_name(name: &[u8]) -> Result<(), Fault> {
    let too_long = Fault::Line("ERR the name of a group or a consumer may have 4096 bytes at most; choose a shorter one");
    if name.len() <= NAME_BYTES_MAX { Ok(()) } else { Err(too_long) }
}

/// Refuses to write format 2 where some node of the ring could not keep its copy. One release has brought that format and the expiry
/// of hash fields, so one question covers both.
fn check_ring(keys: &dyn Keys) -> Result<(), Fault> {
    let not_shared = Fault::Line(
        "ERR a node of this ring runs a release without XNACK and idempotent producers; upgrade all nodes before you use them",
    );
    if keys.refuses_field_expiry() { Err(not_shared) } else { Ok(()) }
}

/// As `check_ring`, for a whole value that `RESTORE` is about to write.
pub(super) fn check_ring_for(keys: &dyn Keys, packed: &[u8]) -> Result<(), Fault> {
    let needs_format_2 = || packed::Packed::read(packed).is_some_and(|packed| large::Stream::of(packed).needs_format_2());
    check_ring(keys).or_else(|fault| if needs_format_2() { Err(fault) } else { Ok(()) })
}

fn no_group(key: &[u8], group: &[u8], place: &str) -> Fault {
    Fault::Text(format!("NOGROUP No such key '{}' or consumer group '{}'{place}", shown(key), shown(group)))
}

fn no_group_in_key(key: &[u8], group: &[u8]) -> Fault {
    Fault::Text(format!("NOGROUP No such consumer group '{}' for key name '{}'", shown(group), shown(key)))
}

fn bad_subcommand(words: &[&[u8]]) -> Fault {
    let (name, subcommand) = (shown(words[0]).to_ascii_uppercase(), shown(words[1]));
    Fault::Text(format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {name} HELP."))
}

fn help(work: &mut Work<'_>, lines: &[&str]) -> Result<Done, Fault> {
    work.answer.array(lines.len() + 2);
    lines.iter().chain(&["HELP", "    These lines."]).for_each(|line| work.answer.simple(line));
    Ok(Done::Answered)
}

const NO_KEY: Fault = Fault::Line("ERR no such key");
/// The letter of streams in `notify-keyspace-events`.
const CLASS: u8 = b't';
/// Longest name of a group, a consumer, a producer or its message. Every change and part that concerns one repeats its name.
const NAME_BYTES_MAX: usize = 4096;
/// Longest memory for an entry that is kept for the next command, in bytes.
const SPACE_KEPT_BYTES_MAX: usize = 64 << 10;
