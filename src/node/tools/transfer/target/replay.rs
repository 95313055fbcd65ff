//! The commands of a log on their way to a node.
//!
//! | in the log | to the node |
//! |---|---|
//! | a deadline, in any unit, relative or not | held back, in Unix milliseconds |
//! | the number of a database | mapped by `--database` |
//! | FLUSHALL | FLUSHDB of each database that this source has used |
//! | RESTORE | as a key of a snapshot: it may be long, or have fields with deadlines |
//! | MULTI .. EXEC | the commands alone: rings and ordered databases refuse some transactions |
//!
//! Lives here: these changes. Not here: the framing and the classes of commands (`commands`), the mapping of deadlines (`deadlines`).

use std::cmp::Ordering;
use std::io::Read;

use arrayvec::ArrayVec;

use super::pipeline::Purpose;
use super::{Hold, Place, Target};
use crate::node::tools::transfer::commands::{Command, Effect, NAME_BYTES_MAX};
use crate::node::tools::transfer::counts::{Counts, Unit};
use crate::node::tools::transfer::rdb::{self, Key, Sink, Text, Value};
use crate::node::tools::transfer::{Stop, spool};
use crate::runtime::os::clock::unix_ms;

/// The state of one stream of commands.
#[derive(Default)]
pub(in crate::node::tools::transfer) struct Replay {
    /// The source's database that the stream has selected.
    pub database: u64,
}

/// Changes to the words of a command.
type Edits = ArrayVec<(usize, Edit), 4>;

#[derive(Clone, Copy)]
enum Edit {
    Token(&'static str),
    Number(u64),
    Remove,
}

impl Replay {
    /// Sends one command, and does not wait for its reply. The target must hold deadlines back.
    pub fn apply(&mut self, command: &Command, target: &mut Target) -> Result<(), Stop> {
        target.guard()?;
        match command.effect() {
            Effect::None => Ok(()),
            Effect::Select(database) => {
                self.database = database;
                Ok(())
            }
            effect if !self.is_wanted(effect, target) => Ok(()),
            Effect::Unknown => self.skip(command, target, &command.refusal()),
            Effect::FlushAll => flush(target, &target.used_databases()),
            Effect::FlushDatabase => target.database(self.database).and_then(|database| flush(target, database.as_slice())),
            Effect::Swap(one, other) => match (target.database(one)?, target.database(other)?) {
                (Some(one), Some(other)) => {
                    target.pipeline.ask(one, &[b"SWAPDB", one.to_string().as_bytes(), other.to_string().as_bytes()])?;
                    target.pipeline.counts.replayed += 1;
                    // The routing of names has moved with the databases.
                    target.members.facts.routing_prefixes.swap(one.into(), other.into());
                    Ok(())
                }
                (one_there, _) => {
                    self.skip(command, target, &target.lacks_database(if one_there.is_some() { other } else { one }))
                }
            },
            effect => match target.database(self.database)? {
                Some(database) => self.write(command, effect, database, target),
                None => self.skip(command, target, &target.lacks_database(self.database)),
            },
        }
    }

    /// Whether a command reaches a database that is imported.
    pub fn is_wanted(&self, effect: Effect, target: &Target) -> bool {
        match effect {
            Effect::None | Effect::Select(_) => false,
            Effect::FlushAll | Effect::Script => true,
            Effect::Swap(one, other) => target.wants(one) || target.wants(other),
            Effect::Cross { database, .. } => target.wants(self.database) || target.wants(database),
            Effect::Write(_) | Effect::FlushDatabase | Effect::Unknown => target.wants(self.database),
        }
    }

    fn skip(&self, command: &Command, target: &mut Target, reason: &str) -> Result<(), Stop> {
        target.pipeline.counts.skip(Unit::Command, &command.subject(self.database), reason)
    }

    fn write(&self, command: &Command, effect: Effect, database: u8, target: &mut Target) -> Result<(), Stop> {
        let mut edits = Edits::new();
        let Effect::Write(spec) = effect else {
            if let Effect::Cross { at, database: other, .. } = effect {
                let Some(number) = target.database(other)? else {
                    return self.skip(command, target, &target.lacks_database(other));
                };
                edits.push((at, Edit::Number(number.into())));
            }
            // A ring keeps the order of one key's commands, and cannot tell which keys of which database these reach.
            target.pipeline.drain()?;
            send(command, &edits, &[1], database, target)?;
            return target.pipeline.drain();
        };
        let hold = target.hold.get_or_insert_with(Hold::starting_now);
        match command.lower_name(&mut [0; NAME_BYTES_MAX]) {
            "restore" | "restore-asking" if command.length(3) > PAYLOAD_TAIL_BYTES => return self.restore(command, target),
            name @ ("setex" | "psetex") if command.count() == 4 => {
                if let Some(true_ms) = deadline(command, 2, if name == "setex" { "ex" } else { "px" }) {
                    return set_with_deadline(command, 3, hold.key(true_ms), database, target);
                }
            }
            "set" if command.count() == 5 && command.has(3, "pxat") => {
                if let Some(true_ms) = deadline(command, 4, "pxat") {
                    return set_with_deadline(command, 2, hold.key(true_ms), database, target);
                }
            }
            name @ ("hexpire" | "hpexpire" | "hexpireat" | "hpexpireat") => {
                if let Some(true_ms) = deadline(command, 2, unit_of(&name[1..])) {
                    let held_ms = hold.field(true_ms);
                    if hold.has_late_fields && (command.has(3, "gt") || command.has(3, "lt")) {
                        return compare_fields(command, true_ms, held_ms, database, target);
                    }
                    edits.extend([(0, Edit::Token("HPEXPIREAT")), (2, Edit::Number(held_ms))]);
                }
            }
            name => edits = hold_deadline(command, name, hold).unwrap_or_default(),
        }
        if spec.has_first_key_only() {
            return send(command, &edits, &[1], database, target);
        }
        let mut keys = Vec::new();
        command.each_key(spec, |index| keys.push(index));
        send(command, &edits, &keys, database, target)
    }

    fn restore(&self, command: &Command, target: &mut Target) -> Result<(), Stop> {
        let is_absolute = (4..command.count()).any(|index| command.has(index, "absttl"));
        let deadline_ms =
            deadline(command, 2, if is_absolute { "pxat" } else { "px" }).filter(|_| command.number(2) != Some(0));
        let key = Key { database: self.database, name: command.word(1), deadline_ms, client_flags: 0 };
        let (mut payload, mut version) = (command.open(3), [0; 2]);
        let body = std::io::copy(&mut payload.by_ref().take(command.length(3) - PAYLOAD_TAIL_BYTES), &mut std::io::sink());
        body.and_then(|_| payload.read_exact(&mut version)).map_err(spool::failure)?;
        rdb::read_payload(&mut command.open(3), u16::from_le_bytes(version), &key, &mut Restored(target))
    }
}

/// Counts a restored key as a command.
struct Restored<'a>(&'a mut Target);

impl Sink for Restored<'_> {
    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        self.0.store(key, value, Purpose::Command)
    }

    fn counts(&mut self) -> &mut Counts {
        self.0.counts()
    }
}

/// The edits for a command that has one deadline at most.
fn hold_deadline(command: &Command, name: &str, hold: &mut Hold) -> Option<Edits> {
    let mut at = match name {
        "expire" | "pexpire" | "expireat" | "pexpireat" => {
            let held_ms = hold.key(deadline(command, 2, unit_of(name))?);
            // A log has the command only if its condition held, and the node could not compare a held deadline with a late one.
            let conditions = (3..command.count().min(5)).filter(|at| command.has(*at, "gt") || command.has(*at, "lt"));
            let edits = [(0, Edit::Token("PEXPIREAT")), (2, Edit::Number(held_ms))];
            return Some(edits.into_iter().chain(conditions.map(|at| (at, Edit::Remove))).collect());
        }
        "set" => 3,
        "getex" | "hsetex" | "hgetex" | "increx" => 2,
        "msetex" => usize::try_from(command.number(1)?).ok()?.checked_mul(2)?.checked_add(2)?,
        _ => return None,
    };
    while at < command.count() {
        let is = |token: &&str| command.has(at, token);
        if let Some(unit) = ["pxat", "px", "exat", "ex"].into_iter().find(is) {
            let true_ms = deadline(command, at + 1, unit)?;
            let held_ms = if name.starts_with('h') { hold.field(true_ms) } else { hold.key(true_ms) };
            return Some([(at, Edit::Token("PXAT")), (at + 1, Edit::Number(held_ms))].into_iter().collect());
        }
        // Values and names may look like a unit.
        at += match () {
            () if ["ifeq", "ifne", "ifdeq", "ifdne"].iter().any(is) => 2,
            () if is(&"fields") => {
                2 + u32::try_from(command.number(at + 1)?).ok()? as usize * if name == "hsetex" { 2 } else { 1 }
            }
            () => 1,
        };
    }
    None
}

/// The option of SET that has the same unit as EXPIRE or one of its relatives.
fn unit_of(name: &str) -> &'static str {
    match name {
        "expire" => "ex",
        "pexpire" => "px",
        "expireat" => "exat",
        _ => "pxat",
    }
}

/// The word `at` as Unix milliseconds. Only Redis 6.2 and earlier send relative times, and only to replicas.
fn deadline(command: &Command, at: usize, unit: &str) -> Option<u64> {
    let ms = command.number(at)?.saturating_mul(if unit.starts_with('p') { 1 } else { 1000 });
    Some(if unit.ends_with("at") { ms } else { ms.saturating_add(unix_ms() as i64) }.max(1) as u64)
}

/// `keys` are the places of the keys among the words.
fn send(command: &Command, edits: &Edits, keys: &[usize], database: u8, target: &mut Target) -> Result<(), Stop> {
    let pipeline = &mut target.pipeline;
    let removed_count = edits.iter().filter(|(_, edit)| matches!(edit, Edit::Remove)).count();
    pipeline.begin(Purpose::Command, database, command.word(*keys.first().unwrap_or(&1)), command.count() - removed_count)?;
    (0..command.count()).try_for_each(|index| match edits.iter().find(|(at, _)| *at == index).map(|(_, edit)| *edit) {
        None => pipeline.streamed(command.length(index), |output| command.copy(index, output)),
        Some(Edit::Token(token)) => pipeline.word(token.as_bytes()),
        Some(Edit::Number(number)) => pipeline.number(number),
        Some(Edit::Remove) => Ok(()),
    })
}

/// `at` is the place of the value among the words.
fn set_with_deadline(command: &Command, at: usize, held_ms: u64, database: u8, target: &mut Target) -> Result<(), Stop> {
    let place = Place { database, name: command.word(1), deadline_ms: Some(held_ms), purpose: Purpose::Command };
    target.set(&place, Text::Long { length: command.length(at), copy: &mut |output| command.copy(at, output) })
}

/// `HPEXPIREAT key time GT|LT FIELDS count field..`, judged here by the true deadlines. A log also has the fields that were not changed.
fn compare_fields(command: &Command, true_ms: u64, held_ms: u64, database: u8, target: &mut Target) -> Result<(), Stop> {
    let (key, held) = (command.word(1), held_ms.to_string());
    let wanted = if command.has(3, "gt") { Ordering::Greater } else { Ordering::Less };
    for name in (6..command.count()).map(|index| command.word(index)) {
        let reply = target.pipeline.ask(database, &[b"HPEXPIRETIME", key, b"FIELDS", b"1", name])?;
        let reported_ms = reply.elements().first().and_then(|reply| reply.integer()).unwrap_or(-1);
        // No deadline counts as the latest.
        let old_ms = target.hold.and_then(|hold| hold.true_deadline(reported_ms)).unwrap_or(reported_ms as u64);
        if true_ms.cmp(&old_ms) == wanted {
            target.pipeline.send(Purpose::Own, database, key, &[b"HPEXPIREAT", key, held.as_bytes(), b"FIELDS", b"1", name])?;
        }
    }
    target.pipeline.counts.replayed += 1;
    Ok(())
}

fn flush(target: &mut Target, databases: &[u8]) -> Result<(), Stop> {
    databases.iter().try_for_each(|database| target.pipeline.ask(*database, &[b"FLUSHDB"]).map(drop))?;
    target.pipeline.counts.replayed += 1;
    Ok(())
}

/// A payload ends with its version and its checksum.
const PAYLOAD_TAIL_BYTES: u64 = 10;
