//! The transfer of a key's value to the place where a command on several keys runs, and back. No client can ask for these.
//!
//! ```text
//!   pass|take key                      -> | version 8 | end 8 | client flags 4 | kind 1 | value |, or null; `$-2` for an unknown key
//!   pass|peek key BYTES                -> the same if the value is no longer; else its type, its length in bytes, and its version
//!   pass|keep key VERSION HEAD value   -> 1: written; 0: somebody else has written the key since
//!   pass|drop key VERSION              -> the same, for a key that is to go
//! ```
//!
//! A hold may be lost, and nodes of peer protocol 6 hold nothing. So a key is written only if it is still as it was taken.
//!
//! Lives here: the words between the nodes of a ring. Not here: who takes which keys (`txn`).

use crate::call::definition::{Definition, Group, specs};
use crate::call::{Content, Done, Fault, Keys, Kind, New, Put, Registry, Spec, Work, flag, images, parse_integer};

/// The commands, as a registry takes them.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(super) const COMMANDS: &[Definition] = &[
    Group::Internal.command("pass", -2, flag::INTERNAL, none)
        .doc("1.0.0", "Passes keys between nodes."),
    Group::Internal.command("pass|take", 3, flag::INTERNAL | flag::READONLY, take).key(2, "RO access")
        .doc("1.0.0", "Shows all that a key has."),
    Group::Internal.command("pass|keep", 6, flag::INTERNAL | flag::WRITE | flag::DENYOOM, keep).key(2, "OW update")
        .doc("1.0.0", "Writes all that a key has."),
    Group::Internal.command("pass|drop", 4, flag::INTERNAL | flag::WRITE, drop_key).key(2, "RM delete")
        .doc("1.0.0", "Removes a key."),
    Group::Internal.command("pass|peek", 4, flag::INTERNAL | flag::READONLY, peek).key(2, "RO access")
        .doc("1.0.0", "Shows a short value, and the size of a long one."),
];

fn none(_: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    Err(Fault::Arity)
}

fn take(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    if work.keys.is_unknown(words[2]) {
        work.answer.raw(UNKNOWN);
        return Ok(Done::Answered);
    }
    // It travels in one piece.
    let bytes_max = work.keys.value_bytes_max();
    let Some(stored) = work.keys.get(words[2]) else {
        work.answer.null();
        return Ok(Done::Answered);
    };
    if let Content::Large(large) = &stored.value
        && large.packed_bytes() > bytes_max
    {
        return Err(Fault::TooLarge);
    }
    let value = stored.value.packed();
    let head = head(stored.version, stored.deadline.unwrap_or(0), stored.client_flags, stored.kind);
    work.answer.bulk_of(head.len() + value.len(), |output| {
        output.extend_from_slice(&head);
        output.extend_from_slice(&value);
    });
    Ok(Done::Answered)
}

fn peek(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let bytes_max = parse_integer(words[3]).ok_or(Fault::SYNTAX)?;
    let size = work.keys.get(words[2]).map(|stored| {
        let bytes = if let Content::Large(large) = &stored.value { large.packed_bytes() } else { stored.value.packed().len() };
        (stored.kind, bytes as i64, stored.version)
    });
    let Some((kind, bytes, version)) = size.filter(|&(_, bytes, _)| bytes > bytes_max) else { return take(work, words) };
    work.answer.array(3);
    work.answer.bulk(work.registry.type_of(kind).map_or("", |row| row.name).as_bytes());
    work.answer.integer(bytes);
    work.answer.bulk(&version.to_le_bytes());
    Ok(Done::Answered)
}

fn keep(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let Some((value, _)) = read(&[words[4], words[5]].concat()).filter(|(value, _)| is_sound(work.registry, value)) else {
        return Err(Fault::SYNTAX);
    };
    let is_same = is_same(work.keys, words);
    if is_same {
        let images::Value { kind, form, deadline, client_flags, .. } = value;
        let images::Form::Packed(bytes) = form else { return Err(Fault::SYNTAX) };
        work.keys.put(words[2], Put { kind, value: New::Packed(&bytes), deadline, client_flags })?;
    }
    work.answer.flag(is_same);
    Ok(Done::Answered)
}

fn drop_key(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let is_same = is_same(work.keys, words);
    if is_same {
        work.keys.remove(words[2]);
    }
    work.answer.flag(is_same);
    Ok(Done::Answered)
}

fn is_same(keys: &mut dyn Keys, words: &[&[u8]]) -> bool {
    let version = keys.glance(words[2]).map_or(0, |stored| stored.version);
    words[3].first_chunk().is_some_and(|bytes| u64::from_le_bytes(*bytes) == version)
}

fn head(version: u64, deadline: u64, client_flags: u32, kind: Kind) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..8].copy_from_slice(&version.to_le_bytes());
    head[8..16].copy_from_slice(&deadline.to_le_bytes());
    head[16..20].copy_from_slice(&client_flags.to_le_bytes());
    head[20] = kind.0;
    head
}

/// Decodes the value that `pass|take` has returned, and its version. `None` for bytes in another format.
pub fn read(bytes: &[u8]) -> Option<(images::Value, u64)> {
    let (head, value) = bytes.split_first_chunk::<HEAD_BYTES>()?;
    let number = |at: usize| u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|index| head[at + index]));
    let client_flags = u32::from_le_bytes([head[16], head[17], head[18], head[19]]);
    let (version, deadline) = (number(0), Some(number(8)).filter(|&ms| ms > 0));
    let form = images::Form::Packed(value.to_vec());
    Some((images::Value { kind: Kind(head[20]), form, deadline, client_flags, version }, version))
}

/// Whether the commands of its type can work on a value that has come from another node.
pub(crate) fn is_sound(registry: &Registry, value: &images::Value) -> bool {
    registry.type_of(value.kind).is_none_or(|row| (row.check)(&value.form.content().packed()))
}

/// The two words of `pass|keep` behind the version.
pub fn write(value: &images::Value) -> (Vec<u8>, Vec<u8>) {
    let head = head(value.version, value.deadline.unwrap_or(0), value.client_flags, value.kind);
    let packed = match &value.form {
        images::Form::Packed(bytes) => bytes.clone(),
        images::Form::Large(large) => {
            let mut bytes = Vec::with_capacity(large.packed_bytes());
            large.pack(&mut |piece| bytes.extend_from_slice(piece));
            bytes
        }
    };
    (head.to_vec(), packed)
}

/// The reply of `pass|take` for a key that only its upstream may have (`call::upstream`). Earlier releases read it as a null.
pub(crate) const UNKNOWN: &[u8] = b"$-2\r\n";
/// Version, end, client flags, kind.
const HEAD_BYTES: usize = 21;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::images::{Form, Images, Value};
    use crate::call::{Answer, Protocol, Random};
    use crate::time::Timestamp;

    fn run(keys: &mut Images, words: &[&[u8]]) -> Vec<u8> {
        let mut output = Vec::new();
        let spec = SPECS.iter().find(|spec| spec.name.as_bytes() == [words[0], b"|", words[1]].concat()).unwrap();
        let answer = Answer::new(&mut output, Protocol::Resp2);
        let (now, registry) = (Timestamp::default(), Registry::none());
        (spec.run)(&mut Work { keys, answer, now, random: &mut Random(1), events: None, registry }, words).unwrap();
        output
    }

    #[test]
    fn a_key_is_kept_only_if_it_is_as_it_was_taken() {
        let mut keys = Images::default();
        let value =
            Value { kind: Kind::HASH, form: Form::Packed(b"packed".to_vec()), deadline: Some(5), client_flags: 7, version: 9 };
        let (head, packed) = write(&value);
        keys.bring(b"k", Some(value));
        let shown = run(&mut keys, &[b"pass", b"take", b"k"]);
        let (taken, version) = read(&shown[5..shown.len() - 2]).unwrap();
        assert_eq!((taken.kind, taken.deadline, taken.client_flags, version), (Kind::HASH, Some(5), 7, 9));
        assert_eq!(run(&mut keys, &[b"pass", b"keep", b"k", &8u64.to_le_bytes(), &head, &packed]), b":0\r\n");
        assert_eq!(run(&mut keys, &[b"pass", b"keep", b"k", &9u64.to_le_bytes(), &head, &packed]), b":1\r\n");
        assert_eq!(run(&mut keys, &[b"pass", b"drop", b"k", &9u64.to_le_bytes()]), b":0\r\n");
        assert_eq!(run(&mut keys, &[b"pass", b"keep", b"new", &0u64.to_le_bytes(), &head, &packed]), b":1\r\n");
    }
}
