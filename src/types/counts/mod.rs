//! HyperLogLog: about how many different elements were named, in 12 KiB at most.
//!
//! ```text
//!   element --hash--> 14 bits: a register | 50 bits: zeros at their end + 1 --> the register keeps the greatest
//!   PFCOUNT a b       the registers of both, the greater of each pair --> estimate, 0.81 % off on average
//! ```
//!
//! The value is a string with the bytes that Redis writes, so that GET, SET and dumps carry it from one to the other. The last estimate that
//! Redis keeps in it is used here, and not written: a read stays a read on every node.
//!
//! Lives here: the commands of the group "hyperloglog". Not here: the bytes and the estimate (`registers`).

mod registers;

use self::registers::{Registers, Sketch};
use super::string::{self, Kept, text};
use crate::call::definition::{Definition, Group, specs};
use crate::call::{Done, Fault, Keys, Spec, Work, flag};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::Hyperloglog.command("pfadd", -2, flag::WRITE | flag::DENYOOM | flag::FAST, add).key(1, "RW insert")
        .syntax("key [element]...").doc("2.8.9", "Counts elements that were not counted before."),
    Group::Hyperloglog.command("pfcount", -2, flag::READONLY, count).keys(1, -1, "RW access")
        .syntax("key...").doc("2.8.9", "Estimates how many different elements were counted."),
    Group::Hyperloglog.command("pfmerge", -2, flag::WRITE | flag::DENYOOM, merge)
        .key(1, "RW access insert").keys(2, -1, "RO access")
        .syntax("destination [source]...").doc("2.8.9", "Keeps what several counts have together."),
];

const NO_SKETCH: Fault = Fault::Line("WRONGTYPE Key is not a valid HyperLogLog string value.");

/// The bytes of a count, and what stays if they change; `None` where there is no key.
fn sketch<'k>(keys: &'k mut dyn Keys, key: &[u8]) -> Result<Option<(Sketch<'k>, Kept)>, Fault> {
    let Some(text) = text(keys, key)? else { return Ok(None) };
    Sketch::new(text.bytes).map(|sketch| Some((sketch, text.kept))).ok_or(NO_SKETCH)
}

fn add(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let key = words[1];
    let elements = words[2..].iter().map(|element| registers::place(element));
    let changed = match sketch(work.keys, key)? {
        None => Some((elements.collect::<Vec<_>>(), Registers::new(), Kept::default())),
        Some((sketch, kept)) => {
            let mut greater = Vec::new();
            for (register, count) in elements {
                if sketch.get(register)? < count {
                    greater.push((register, count));
                }
            }
            (!greater.is_empty()).then(|| (greater, sketch.to_registers(), kept))
        }
    };
    let is_changed = changed.is_some();
    if let Some((elements, mut registers, kept)) = changed {
        elements.into_iter().try_for_each(|(register, count)| registers.raise(register, count))?;
        string::write(work.keys, key, registers.finish(), kept)?;
        work.event(b'$', "pfadd", key);
    }
    work.answer.flag(is_changed);
    Ok(Done::Answered)
}

fn count(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let estimate = if let [_, key] = words {
        sketch(work.keys, key)?.map_or(Ok(0), |(sketch, _)| sketch.estimate())?
    } else {
        registers::estimate(&greatest(work.keys, &words[1..])?.0)
    };
    work.answer.integer(estimate as i64);
    Ok(Done::Answered)
}

/// The greatest of each register, and whether any count is dense.
fn greatest(keys: &mut dyn Keys, names: &[&[u8]]) -> Result<(Vec<u8>, bool), Fault> {
    let mut greatest = vec![0; registers::COUNT];
    let mut is_dense = false;
    for key in names {
        if let Some((sketch, _)) = sketch(keys, key)? {
            is_dense |= sketch.is_dense();
            sketch.each(|register, count| greatest[register] = greatest[register].max(count))?;
        }
    }
    Ok((greatest, is_dense))
}

fn merge(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let target = words[1];
    let (greatest, is_dense) = greatest(work.keys, &words[1..])?;
    let (mut registers, kept) = match sketch(work.keys, target)? {
        Some((sketch, kept)) => (sketch.to_registers(), kept),
        None => (Registers::new(), Kept::default()),
    };
    if is_dense {
        registers.make_dense()?;
    }
    for (register, &count) in greatest.iter().enumerate().filter(|(_, count)| **count > 0) {
        registers.raise(register, count)?;
    }
    string::write(work.keys, target, registers.finish(), kept)?;
    work.event(b'$', "pfadd", target);
    work.answer.ok();
    Ok(Done::Answered)
}
