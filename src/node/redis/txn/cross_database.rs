//! Executes the commands that span two databases: `MOVE` and `COPY .. DB`.
//!
//! ```text
//!   MOVE k 1:   | 0 k | 1 k |  both borrowed, as for any command on several cores  -->  | 0 - | 1 k |
//! ```
//!
//! Inside `MULTI`, the target is locked together with the transaction's other keys, and the command runs among the others.
//!
//! Lives here: these commands, which no handler in `types` can execute because it sees only one database. Not here: locking and
//! fetching the keys (`local`, `ring`).

use std::collections::{BTreeMap, HashMap};

use super::{Precedence, Transactions, local, out_of_memory, ring};
use crate::call::batch::{self, Batch, Runner};
use crate::call::databases::Databases;
use crate::call::images::{Growth, Images};
use crate::call::upstream::NOT_LOADED;
use crate::call::words::with_words;
use crate::call::{Content, Event, Fault, Keys as _, Put, Registry, parse_integer};
use crate::command::Call;
use crate::key::KeyName;
use crate::node::redis::orders::{ORDERED, OUT_OF_RANGE};
use crate::node::redis::{NO_INTEGER, Refusal, SYNTAX};
use crate::resp::errors::STORED_IN_PART_REPLY;
use crate::runtime::shared::requests::Carry;

/// Executes `MOVE`, or `COPY` to a named database, if the source exists and the target may be written. Returns the reply.
pub(super) fn carry(transactions: &mut Transactions, carry: &Carry) -> Vec<u8> {
    let keys: BTreeMap<KeyName, usize> =
        [&carry.from, &carry.to].map(|name| (name.clone(), transactions.core_of(name))).into_iter().collect();
    let (registry, now_ms) = (transactions.registry, transactions.cores.shared.clock.now().unix_ms);
    let mut done = Ok(false);
    if !transactions.is_ring() {
        let mut growth = Growth::default();
        growth.add(carry.to.database, carry.to.name.len());
        let mut images = match local::borrow(
            transactions,
            &keys,
            &local::Demand { growth, writes: true, has_script: false, moment: None, needed: None },
            Precedence::Newcomer,
        ) {
            Ok(images) => images,
            Err(answer) => return answer,
        };
        done = carry_in(&mut images, carry, registry, now_ms);
        let notes = local::Notes { source: Some(carry.from.clone()), ..local::Notes::default() };
        if !local::give_back(transactions, &keys, images, &notes) {
            return STORED_IN_PART_REPLY.to_vec();
        }
    } else {
        let keys: Vec<KeyName> = keys.into_keys().collect();
        if let Err(answer) = ring::edit(transactions, &keys, &mut |images| done = carry_in(images, carry, registry, now_ms)) {
            return answer;
        }
    }
    conclude(done, carry, transactions.cores.shared.databases, &mut transactions.events)
}

/// A `MOVE`, or a `COPY` to another database, inside a transaction.
pub(super) struct Queued {
    source: KeyName,
    carry: Result<Carry, Refusal>,
}

impl Queued {
    /// `None` for other commands, and for a `COPY` that its handler can answer.
    pub fn of(registry: &Registry, databases: &Databases, call: Call, words: &[u8]) -> Option<Self> {
        let name = registry.spec(call.number).map(|spec| spec.name).filter(|name| matches!(*name, "move" | "copy"))?;
        with_words(words, call.is_line, |words| {
            let carry = match name {
                "move" => parse_move(databases, call.database, words),
                _ => Ok(parse_copy(databases, call.database, words).ok().filter(|carry| carry.to.database != call.database)?),
            };
            let carry = carry.and_then(|carry| if has_ordered(databases, &carry) { Err(ORDERED.into()) } else { Ok(carry) });
            Some(Self { source: KeyName { database: call.database, name: words[1].into() }, carry })
        })
    }

    /// All such commands of a batch.
    pub fn all(transactions: &Transactions, batch: &Batch) -> impl Iterator<Item = Self> {
        let (registry, databases) = (transactions.registry, transactions.cores.shared.databases);
        batch::calls(&batch.bytes).filter_map(move |(call, words)| Self::of(registry, databases, call, words))
    }

    /// The key in the other database, which the command's row cannot name. `None` if the command is refused.
    pub fn target(self) -> Option<KeyName> {
        self.carry.ok().map(|carry| carry.to)
    }

    /// The keys whose copies `run` needs.
    pub fn keys(self) -> impl Iterator<Item = KeyName> {
        std::iter::once(self.source.clone()).chain(self.target())
    }

    /// Runs the command on copies of its keys, and returns its reply.
    pub fn run(self, images: &mut HashMap<u8, Images>, databases: &Databases, runner: &mut Runner<'_>) -> Vec<u8> {
        match self.carry {
            Ok(carry) => {
                let done = carry_in(images, &carry, runner.registry, runner.now.unix_ms);
                conclude(done, &carry, databases, runner.events.as_deref_mut().unwrap_or(&mut Vec::new()))
            }
            Err(line) => format!("-{line}\r\n").into_bytes(),
        }
    }
}

/// `MOVE key database`, in the database with the id `from`.
pub(in crate::node::redis) fn parse_move(databases: &Databases, from: u8, words: &[&[u8]]) -> Result<Carry, Refusal> {
    let key = |database| KeyName { database, name: words[1].into() };
    distinct(Carry { from: key(from), to: key(parse_database(databases, words[2])?), copies: false, replaces: false })
}

/// `COPY key target [DB number] [REPLACE]`, in the database with the id `from`.
pub(in crate::node::redis) fn parse_copy(databases: &Databases, from: u8, words: &[&[u8]]) -> Result<Carry, Refusal> {
    let (mut to, mut replaces, mut rest) = (from, false, &words[3..]);
    while let [option, behind @ ..] = rest {
        rest = match behind {
            _ if option.eq_ignore_ascii_case(b"replace") => {
                replaces = true;
                behind
            }
            [number, behind @ ..] if option.eq_ignore_ascii_case(b"db") => {
                to = parse_database(databases, number)?;
                behind
            }
            _ => return Err(SYNTAX.into()),
        };
    }
    let key = |database, name: &[u8]| KeyName { database, name: name.into() };
    distinct(Carry { from: key(from, words[1]), to: key(to, words[2]), copies: true, replaces })
}

/// Whether a key would enter an ordered database, or leave one.
pub(in crate::node::redis) fn has_ordered(databases: &Databases, Carry { from, to, .. }: &Carry) -> bool {
    [from, to].iter().any(|key| databases.ordered.place_of(key.database, &key.name).is_some())
}

/// The id of the database with this number.
fn parse_database(databases: &Databases, number: &[u8]) -> Result<u8, Refusal> {
    let number = u8::try_from(parse_integer(number).ok_or(NO_INTEGER)?).ok().filter(|number| *number < databases.count);
    Ok(databases.place_of(number.ok_or(OUT_OF_RANGE)?))
}

fn distinct(carry: Carry) -> Result<Carry, Refusal> {
    if carry.from == carry.to { Err("ERR source and destination objects are the same".into()) } else { Ok(carry) }
}

/// Emits the events of a command that has run, and returns its reply.
fn conclude(done: Result<bool, Fault>, carry: &Carry, databases: &Databases, events: &mut Vec<Event>) -> Vec<u8> {
    match done {
        Ok(true) => {
            let event = |name, key: &KeyName| {
                let database = databases.number_of(key.database);
                Event { class: b'g', name, database, key: key.name.clone() }
            };
            events.push(Event { class: b'n', ..event("new", &carry.to) });
            events.extend((!carry.copies).then(|| event("move_from", &carry.from)));
            events.push(event(if carry.copies { "copy_to" } else { "move_to" }, &carry.to));
            b":1\r\n".to_vec()
        }
        Ok(false) => b":0\r\n".to_vec(),
        Err(Fault::TooLarge) => b"-ERR string exceeds maximum allowed size (max_item_size)\r\n".to_vec(),
        Err(Fault::Line(line)) => format!("-{line}\r\n").into_bytes(),
        Err(_) => out_of_memory(),
    }
}

fn carry_in(images: &mut HashMap<u8, Images>, carry: &Carry, registry: &Registry, now_ms: u64) -> Result<bool, Fault> {
    let Carry { from, to, copies, replaces } = carry;
    images.values_mut().for_each(|images| images.now_ms = now_ms);
    if !replaces && images.entry(to.database).or_default().peek(&to.name).is_some() {
        return Ok(false);
    }
    if images.entry(from.database).or_default().is_unknown(&from.name)
        || (!replaces && images.entry(to.database).or_default().is_unknown(&to.name))
    {
        return Err(Fault::Line(NOT_LOADED));
    }
    let source = images.entry(from.database).or_default();
    let Some(stored) = source.peek(&from.name) else { return Ok(false) };
    let (kind, deadline, client_flags) = (stored.kind, stored.deadline, stored.client_flags);
    if !copies && matches!(stored.value, Content::Large(_)) {
        images.entry(to.database).or_default().admit(&to.name, kind)?;
        let value = images.entry(from.database).or_default().hand_over(&from.name);
        images.entry(to.database).or_default().take_over(&to.name, value);
        return Ok(true);
    }
    let packed = stored.value.packed().into_owned();
    let value = registry.value(kind, &packed);
    // Write the target first, because it may reject the value.
    images.entry(to.database).or_default().put(&to.name, Put { kind, value, deadline, client_flags })?;
    if !copies {
        images.entry(from.database).or_default().remove(&from.name);
    }
    Ok(true)
}
