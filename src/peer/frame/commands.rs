//! Commands as they travel to the node that executes them.
//!
//! ```text
//!   meta of an EXECUTE: verb | framing of the reply | key | words;  value: what to store
//! ```
//!
//! An exptime travels in whole seconds, rounded up. The milliseconds by which it ends earlier take the 8 idle bytes of an absent new
//! CAS. Releases before 0.10.6 ignore those bytes, so their item lives to the end of that second.
//!
//! Lives here: verbs, `Execute`. Not here: the frame around them (`frame`), several in one (`batch`), what is done with them (`cluster`).

use super::{FrameError, Reader};
use crate::command::{Arithmetic, Call, Command, Delete, Get, Store, StoreMode, Value, Verb};
use crate::key::{Encoding, Key, length};
use crate::limits::ITEM_KEY_BYTES_MAX;
use crate::time::Exptime;

/// Bytes of a framing that travels: see `protocol::Head::to_bytes`.
pub const FRAMING_BYTES: usize = 8;
/// Bytes between the verb and the key: framing 8, length of a dropped value 8, encoding 1, length of the key 2.
const FIXED_BYTES: usize = 19;
/// All of a `Verb::Get` without options.
const VERB_PLAIN_GET: u8 = 0;
/// First byte of a `Verb::Call`.
const VERB_CALL: u8 = 7;

/// The contents of an `Execute`.
#[derive(Clone, Copy, Debug)]
pub struct Execute<'a> {
    /// The command.
    pub command: Command<'a>,
    /// How to write the reply.
    pub framing: [u8; FRAMING_BYTES],
    /// Words that the reply repeats.
    pub words: &'a [u8],
}

/// Writes the meta of an `Execute`.
#[inline(always)]
pub fn write_execute(command: &Command<'_>, framing: [u8; FRAMING_BYTES], words: &[u8], output: &mut Vec<u8>) {
    match &command.verb {
        Verb::Get(get) if get.is_plain() => output.push(VERB_PLAIN_GET),
        verb => write_verb(verb, output),
    }
    let dropped = if let Value::Dropped { bytes } = command.value { bytes as u64 + 1 } else { 0 };
    let mut fixed = [0; FIXED_BYTES];
    fixed[..8].copy_from_slice(&framing);
    fixed[8..16].copy_from_slice(&dropped.to_le_bytes());
    fixed[16] = command.key.encoding.to_byte();
    fixed[17..].copy_from_slice(&length::front(command.key.bytes.len()));
    output.extend_from_slice(&fixed);
    if let Some(rest) = length::rest(command.key.bytes.len()) {
        output.extend_from_slice(&rest);
    }
    output.extend_from_slice(command.key.bytes);
    output.extend_from_slice(&(words.len() as u16).to_le_bytes());
    if !words.is_empty() {
        output.extend_from_slice(words);
    }
}

/// Reads the meta of an `Execute`.
pub fn read_execute<'a>(meta: &'a [u8], value: Value<'a>) -> Result<Execute<'a>, FrameError> {
    let mut reader = Reader(meta);
    let verb = read_verb(&mut reader)?;
    let mut framing = [0; FRAMING_BYTES];
    framing.copy_from_slice(reader.take(FRAMING_BYTES)?);
    let dropped = reader.u64()?;
    let encoding = Encoding::from_byte(reader.u8()?).ok_or(FrameError("a key in no encoding"))?;
    let key = reader.key()?;
    let words_bytes = usize::from(reader.u16()?);
    let words = reader.take(words_bytes)?;
    reader.end()?;
    let key = match encoding {
        Encoding::Base64 => Key::from_base64(key).ok_or(FrameError("a key that is no base64"))?,
        Encoding::Percent => Key::from_percent(key).ok_or(FrameError("a key with a percent sign that means nothing"))?,
        Encoding::Database(number) => Key::named(key, number).ok_or(FrameError("a key of no length that a key has"))?,
        Encoding::Plain if key.len() > ITEM_KEY_BYTES_MAX => return Err(FrameError("a key of no length that a key has")),
        Encoding::Plain => Key::from_client_inline(key),
    };
    let value = match dropped {
        0 => value,
        bytes => Value::Dropped { bytes: usize::try_from(bytes - 1).unwrap_or(usize::MAX) },
    };
    Ok(Execute { command: Command { key, verb, value }, framing, words })
}

/// As `read_execute`, for the usual meta: a plain get of a plain key, without words. `None` for any other.
#[inline(always)]
pub(super) fn read_plain_get(meta: &[u8]) -> Option<Execute<'_>> {
    let (fixed, rest) = meta.strip_prefix(&[VERB_PLAIN_GET])?.split_first_chunk::<FIXED_BYTES>()?;
    let (key, words_bytes) = rest.split_last_chunk::<2>()?;
    let key_bytes = u16::from_le_bytes([fixed[17], fixed[18]]);
    if fixed[8..17] != [0; 9] || usize::from(key_bytes) != key.len() || key_bytes == length::ESCAPE || *words_bytes != [0; 2] {
        return None;
    }
    Some(Execute { command: Command::plain_get(Key::from_client_inline(key)), framing: *fixed.first_chunk()?, words: &[] })
}

/// The call in the meta of an `Execute`, if its verb is one.
#[inline]
pub(crate) fn call_of(meta: &[u8]) -> Option<Call> {
    read_call(&mut Reader(meta.strip_prefix(&[VERB_CALL])?)).ok()
}

/// Gives the call in the meta of an `Execute` another number.
pub(crate) fn renumber_call(meta: &mut [u8], number: u16) {
    if let [VERB_CALL, _, low, high, ..] = meta {
        [*low, *high] = number.to_le_bytes();
    }
}

fn write_verb(verb: &Verb, output: &mut Vec<u8>) {
    fn exptime(exptime: Option<Exptime>, output: &mut Vec<u8>) {
        output.push(u8::from(exptime.is_some()));
        output.extend_from_slice(&exptime.map_or(0, |exptime| exptime.rounded_up().0).to_le_bytes());
    }
    fn number(number: Option<u64>, output: &mut Vec<u8>) {
        output.push(u8::from(number.is_some()));
        output.extend_from_slice(&number.unwrap_or(0).to_le_bytes());
    }
    fn new_cas(cas: Option<u64>, exptime: Option<Exptime>, output: &mut Vec<u8>) {
        output.push(u8::from(cas.is_some()));
        output.extend_from_slice(&cas.unwrap_or(exptime.map_or(0, Exptime::early_ms).into()).to_le_bytes());
    }
    let bits = |flags: &[bool]| flags.iter().rev().fold(0u8, |bits, &flag| bits << 1 | u8::from(flag));
    match verb {
        Verb::Get(get) => {
            output.extend_from_slice(&[1, bits(&[get.meta, get.peek, get.remaining_before, get.recache_before])]);
            exptime(get.touch, output);
            exptime(get.vivify, output);
            exptime(get.recache, output);
            number(get.cas_new, output);
        }
        Verb::Store(store) => {
            output.extend_from_slice(&[2, store.mode as u8, bits(&[store.invalidate, store.remove_on_failure])]);
            output.extend_from_slice(&store.client_flags.to_le_bytes());
            exptime(Some(store.exptime), output);
            number(store.compare, output);
            new_cas(store.cas_new, Some(store.exptime), output);
            exptime(store.vivify, output);
        }
        Verb::Delete(delete) => {
            output.extend_from_slice(&[3, bits(&[delete.invalidate, delete.drop_value])]);
            number(delete.compare, output);
            number(delete.cas_new, output);
            exptime(delete.touch, output);
        }
        Verb::Arithmetic(arithmetic) => {
            let flags = bits(&[arithmetic.decrement, arithmetic.meta, arithmetic.remaining_before]);
            output.extend_from_slice(&[4, flags]);
            output.extend_from_slice(&arithmetic.delta.to_le_bytes());
            output.extend_from_slice(&arithmetic.initial.to_le_bytes());
            number(arithmetic.compare, output);
            new_cas(arithmetic.cas_new, arithmetic.vivify, output);
            exptime(arithmetic.vivify, output);
            exptime(arithmetic.touch, output);
        }
        Verb::Touch(time) => {
            output.push(5);
            exptime(Some(*time), output);
        }
        Verb::Inspect => output.push(6),
        Verb::Call(call) => {
            let flags = bits(&[call.writes, call.is_resp3, call.has_more_keys, call.is_line, call.may_wait]);
            output.extend_from_slice(&[VERB_CALL, flags]);
            output.extend_from_slice(&call.number.to_le_bytes());
            output.push(call.database);
        }
    }
}

fn read_verb(reader: &mut Reader<'_>) -> Result<Verb, FrameError> {
    Ok(match reader.u8()? {
        VERB_PLAIN_GET => Verb::Get(Get::default()),
        1 => {
            let bits = reader.u8()?;
            Verb::Get(Get {
                meta: bits & 1 != 0,
                peek: bits & 2 != 0,
                remaining_before: bits & 4 != 0,
                recache_before: bits & 8 != 0,
                touch: reader.exptime()?,
                vivify: reader.exptime()?,
                recache: reader.exptime()?,
                cas_new: reader.number()?,
            })
        }
        2 => Verb::Store(read_store(reader)?),
        3 => {
            let bits = reader.u8()?;
            Verb::Delete(Delete {
                invalidate: bits & 1 != 0,
                drop_value: bits & 2 != 0,
                compare: reader.number()?,
                cas_new: reader.number()?,
                touch: reader.exptime()?,
            })
        }
        4 => Verb::Arithmetic(read_arithmetic(reader)?),
        5 => Verb::Touch(reader.exptime()?.unwrap_or_default()),
        6 => Verb::Inspect,
        VERB_CALL => Verb::Call(read_call(reader)?),
        _ => return Err(FrameError("an unknown verb")),
    })
}

fn read_store(reader: &mut Reader<'_>) -> Result<Store, FrameError> {
    let modes = [StoreMode::Set, StoreMode::Add, StoreMode::Replace, StoreMode::Append, StoreMode::Prepend];
    let (mode, bits) = (reader.u8()?, reader.u8()?);
    let mode = modes.into_iter().find(|known| *known as u8 == mode).ok_or(FrameError("an unknown kind of store"))?;
    let (client_flags, exptime, compare) = (reader.u32()?, reader.exptime()?.unwrap_or_default(), reader.number()?);
    let NewCas { cas, early_ms } = read_new_cas(reader)?;
    Ok(Store {
        mode,
        invalidate: bits & 1 != 0,
        remove_on_failure: bits & 2 != 0,
        client_flags,
        exptime: exptime.earlier_by(early_ms),
        compare,
        cas_new: cas,
        vivify: reader.exptime()?,
    })
}

fn read_arithmetic(reader: &mut Reader<'_>) -> Result<Arithmetic, FrameError> {
    let (bits, delta, initial, compare) = (reader.u8()?, reader.u64()?, reader.u64()?, reader.number()?);
    let NewCas { cas, early_ms } = read_new_cas(reader)?;
    Ok(Arithmetic {
        decrement: bits & 1 != 0,
        meta: bits & 2 != 0,
        remaining_before: bits & 4 != 0,
        delta,
        initial,
        compare,
        cas_new: cas,
        vivify: reader.exptime()?.map(|exptime| exptime.earlier_by(early_ms)),
        touch: reader.exptime()?,
    })
}

/// The CAS that a command gives its item, or else the milliseconds of its exptime.
struct NewCas {
    cas: Option<u64>,
    early_ms: u16,
}

fn read_new_cas(reader: &mut Reader<'_>) -> Result<NewCas, FrameError> {
    let (is_present, number) = (reader.u8()? != 0, reader.u64()?);
    Ok(NewCas { cas: is_present.then_some(number), early_ms: if is_present { 0 } else { number as u16 } })
}

fn read_call(reader: &mut Reader<'_>) -> Result<Call, FrameError> {
    let bits = reader.u8()?;
    Ok(Call {
        writes: bits & 1 != 0,
        is_resp3: bits & 2 != 0,
        has_more_keys: bits & 4 != 0,
        is_line: bits & 8 != 0,
        may_wait: bits & 16 != 0,
        is_message: false,
        is_queued: false,
        is_first: false,
        is_long: false,
        is_heavy: false,
        // Nodes of a ring do not remember who has read.
        is_tracked: false,
        number: reader.u16()?,
        database: reader.u8()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exact() -> Exptime {
        Exptime::exactly(crate::time::Timestamp { unix_ms: 0x7000_0000 * 1000 - 0x102 })
    }

    #[test]
    fn the_milliseconds_of_an_exptime_lie_in_bytes_that_earlier_releases_ignore() {
        let mut bytes = Vec::new();
        write_verb(&Verb::Store(Store { exptime: exact(), ..Store::default() }), &mut bytes);
        let (exptime, new_cas) = (&bytes[7..16], &bytes[25..34]);
        assert_eq!(exptime, [1, 0, 0, 0, 0x70, 0, 0, 0, 0]);
        assert_eq!(new_cas, [0, 2, 1, 0, 0, 0, 0, 0, 0]);
    }

    fn verbs() -> Vec<Verb> {
        let exptime = Some(Exptime(-1));
        vec![
            Verb::Get(Get::default()),
            Verb::Get(Get {
                touch: exptime,
                vivify: Some(Exptime(5)),
                recache: Some(Exptime(30)),
                cas_new: Some(9),
                meta: true,
                ..Get::default()
            }),
            Verb::Get(Get { peek: true, remaining_before: true, recache_before: true, ..Get::default() }),
            Verb::Store(Store { mode: StoreMode::Prepend, client_flags: 7, exptime: Exptime(100), ..Store::default() }),
            Verb::Store(Store {
                compare: Some(3),
                cas_new: Some(4),
                invalidate: true,
                vivify: exptime,
                remove_on_failure: true,
                ..Store::default()
            }),
            Verb::Delete(Delete { compare: Some(0), cas_new: Some(2), invalidate: true, touch: exptime, drop_value: true }),
            Verb::Arithmetic(Arithmetic {
                delta: u64::MAX,
                decrement: true,
                initial: 5,
                vivify: exptime,
                ..Arithmetic::default()
            }),
            Verb::Arithmetic(Arithmetic {
                compare: Some(1),
                cas_new: Some(2),
                touch: exptime,
                meta: true,
                remaining_before: true,
                ..Arithmetic::default()
            }),
            Verb::Store(Store { exptime: exact(), ..Store::default() }),
            Verb::Arithmetic(Arithmetic { vivify: Some(exact()), ..Arithmetic::default() }),
            Verb::Touch(Exptime(77)),
            Verb::Inspect,
            Verb::Call(Call { number: 300, writes: true, has_more_keys: true, ..Call::default() }),
        ]
    }

    #[test]
    fn every_verb_arrives_as_it_was_sent() {
        for verb in verbs() {
            let command = Command { key: Key::new(b"some key"), verb, value: Value::Bytes(b"value") };
            let mut meta = Vec::new();
            write_execute(&command, [1, 2, 3, 4, 5, 6, 7, 8], b"v t Oabc", &mut meta);
            let read = read_execute(&meta, Value::Bytes(b"value")).unwrap();
            assert_eq!(read.command.verb, verb);
            assert_eq!(
                (read.command.key.bytes, read.words, read.framing),
                (&b"some key"[..], &b"v t Oabc"[..], [1, 2, 3, 4, 5, 6, 7, 8])
            );
            for end in 0..meta.len() {
                assert!(read_execute(&meta[..end], Value::EMPTY).is_err(), "{verb:?} cut at {end}");
            }
        }
    }

    #[test]
    fn the_short_reader_of_plain_gets_agrees_with_the_general_one_or_declines() {
        let agrees = |meta: &[u8]| {
            let general = format!("{:?}", read_execute(meta, Value::EMPTY).ok());
            read_plain_get(meta).is_none_or(|short| format!("{:?}", Some(short)) == general)
        };
        for name in
            [&b""[..], b"key", b"{tag}key", b"\0\x01escaped", &[b'k'; 65_534], &[b'k'; 65_535], &[b'k'; ITEM_KEY_BYTES_MAX + 1]]
        {
            let mut meta = Vec::new();
            write_execute(&Command::plain_get(Key::new(name)), [1, 2, 3, 4, 5, 6, 7, 8], b"", &mut meta);
            assert_eq!(read_plain_get(&meta).is_some(), name.len() < 65_535);
            for at in (0..meta.len()).filter(|&at| at < 40 || at + 2 >= meta.len()) {
                let mut damaged = meta.clone();
                damaged[at] ^= 1;
                assert!(agrees(&meta) && agrees(&meta[..at]) && agrees(&damaged), "{} bytes, at {at}", name.len());
            }
        }
    }
}
