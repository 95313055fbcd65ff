//! The body of a request, and what it does to a group.
//!
//! ```text
//!   body = | 1 EXECUTE | sized: the meta of `peer::frame::Execute` | value |          answer: the bytes that the client gets
//! ```
//!
//! Lives here: writing a body, executing it, refusing it. Not here: its way to the leader (`outstanding`), when its answer may leave (`leading`).

use super::codec::{Put, sized};
use super::machine::Machine;
use crate::buffer::Buffer;
use crate::call::images::Growth;
use crate::call::{Registry, batch};
use crate::command::{Call, Command, Error, Get, Reply, Value, Verb};
use crate::key::KeyBuffer;
use crate::peer::frame::{Reader, read_execute, write_execute};
use crate::protocol::{self, Framing, Head};
use crate::time::Timestamp;

/// Writes the body of a command whose keys lie in one group.
pub fn write_command(command: &Command<'_>, framing: &Framing<'_>, output: &mut Vec<u8>) {
    output.push(EXECUTE);
    output.put_with_length(|output| write_execute(command, framing.head.to_bytes(), framing.words, output));
    command.value.each_slice(|slice| output.extend_from_slice(slice));
}

fn read_command(body: &[u8]) -> Option<(Command<'_>, Framing<'_>)> {
    let mut reader = Reader(body.strip_prefix(&[EXECUTE])?);
    let execute = read_execute(sized(&mut reader).ok()?, Value::Bytes(reader.0)).ok()?;
    Some((execute.command, Framing { head: Head::from_bytes(&execute.framing)?, words: execute.words }))
}

/// Executes a request at the machine's time, and returns its answer. `is_full`: a host of the group takes no more data.
pub(super) fn execute(machine: &mut Machine, body: &[u8], is_full: bool, scratch: &mut Buffer) -> Box<[u8]> {
    let Some((mut command, framing)) = read_command(body) else {
        return format!("-{}\r\n", batch::NOT_SHARED).into_bytes().into();
    };
    let (registry, renumbered) = (machine.engine.registry(), renumber(machine.engine.registry(), &mut command));
    let reply = match renumbered {
        Err(line) => Reply::Error(Error::Line(line)),
        Ok(words) => {
            let command = Command { value: words.as_deref().map_or(command.value, Value::Bytes), ..command };
            match is_full && may_grow(registry, &command) {
                true => Reply::Error(Error::OutOfMemory),
                false => machine.engine.execute(&command, machine.now),
            }
        }
    };
    let reply = if let Reply::Busy = reply { Reply::Error(Error::OutOfMemory) } else { reply };
    encode(&command, &framing, &reply, scratch)
}

/// Whether a replica that lags may answer: the request changes nothing, and its key does not end between the replica's time and `now`.
pub(super) fn may_be_stale(machine: &mut Machine, body: &[u8], now: Timestamp) -> bool {
    let mut buffer = KeyBuffer::new();
    let Some((command, _)) = read_command(body).filter(|(command, _)| is_pure(command)) else { return false };
    let Some(key) = command.key.decode(&mut buffer) else { return true };
    let deadline = machine.engine.copy_of(&key, machine.now).and_then(|item| item.typing.deadline(item.expiry));
    deadline.is_none_or(|deadline| deadline > now.unix_ms)
}

/// Whether a request changes nothing, whatever its group has.
pub(super) fn is_read(body: &[u8]) -> bool {
    read_command(body).is_some_and(|(command, _)| is_pure(&command))
}

/// The answer to a request that no majority has confirmed in time. `was_sent`: a leader may have executed it.
pub(super) fn give_up(body: &[u8], was_sent: bool, scratch: &mut Buffer) -> Box<[u8]> {
    let Some((command, framing)) = read_command(body) else { return Box::default() };
    let error = if was_sent && !is_pure(&command) { Error::Interrupted } else { Error::Unreachable };
    encode(&command, &framing, &Reply::Error(error), scratch)
}

fn encode(command: &Command<'_>, framing: &Framing<'_>, reply: &Reply<'_>, scratch: &mut Buffer) -> Box<[u8]> {
    protocol::encode(framing, command.key.bytes, reply, scratch);
    let answer = if scratch.bodies.is_empty() { scratch.bytes[..].into() } else { scratch.flatten().into() };
    scratch.clear();
    answer
}

/// Gives a call the number that it has on this node. Returns the words of a transaction if theirs have changed.
fn renumber(registry: &Registry, command: &mut Command<'_>) -> Result<Option<Vec<u8>>, &'static str> {
    let (Verb::Call(call), Value::Bytes(words)) = (&mut command.verb, command.value) else { return Ok(None) };
    if call.number != Call::EXEC {
        call.number = batch::number_by_name(registry, *call, words).ok_or(batch::NOT_SHARED)?;
        return Ok(None);
    }
    Ok(match batch::by_name(registry, words)? {
        std::borrow::Cow::Borrowed(_) => None,
        std::borrow::Cow::Owned(words) => Some(words),
    })
}

fn is_pure(command: &Command<'_>) -> bool {
    command.verb.effect() == crate::command::Effect::Pure
}

fn may_grow(registry: &Registry, command: &Command<'_>) -> bool {
    match (command.verb, command.value) {
        (Verb::Call(call), Value::Bytes(words)) if call.number == Call::EXEC => {
            batch::calls(words).any(|(call, _)| Growth::is_possible(registry, call))
        }
        (Verb::Call(call), _) => Growth::is_possible(registry, call),
        (Verb::Store(_) | Verb::Arithmetic(_) | Verb::Get(Get { vivify: Some(_), .. }), _) => true,
        _ => false,
    }
}

const EXECUTE: u8 = 1;
