//! RESP2, the protocol of Redis and Valkey, as a client speaks it: GET, MGET, SET, SETEX, MSET, DEL, EXPIRE, PERSIST, INCR, HGET, HSET,
//! and the frames of what `collections` asks.
//!
//! Answers carry no keys: they come in the order of the keys asked for, and a request is over with its last key.

use super::syntax::{decimal, first_line, garbage, line, number};
use super::{Answer, Get, Step, Store};
use crate::work::mix::{Kind, Subject};

pub fn get_begin(get: Get, keys: usize, output: &mut Vec<u8>) {
    output.push(b'*');
    decimal(keys as u64 + 1, output);
    output.extend_from_slice(if get.single { b"\r\n$3\r\nGET\r\n" } else { b"\r\n$4\r\nMGET\r\n" });
}

pub fn get_key(key: &[u8], output: &mut Vec<u8>) {
    word(key, output);
}

pub fn store_begin(store: Store<'_>, output: &mut Vec<u8>) {
    output.extend_from_slice(if store.exptime == 0 { b"*3\r\n$3\r\nSET\r\n" } else { b"*4\r\n$5\r\nSETEX\r\n" });
    word(store.key, output);
    if store.exptime != 0 {
        number_word(store.exptime, output);
    }
    output.push(b'$');
    decimal(store.value_bytes as u64, output);
    output.extend_from_slice(b"\r\n");
}

pub fn delete(key: &[u8], output: &mut Vec<u8>) {
    output.extend_from_slice(b"*2\r\n$3\r\nDEL\r\n");
    word(key, output);
}

pub fn touch(key: &[u8], exptime: u32, output: &mut Vec<u8>) {
    if exptime == 0 {
        output.extend_from_slice(b"*2\r\n$7\r\nPERSIST\r\n");
        return word(key, output);
    }
    output.extend_from_slice(b"*3\r\n$6\r\nEXPIRE\r\n");
    word(key, output);
    number_word(exptime, output);
}

pub fn incr(key: &[u8], output: &mut Vec<u8>) {
    output.extend_from_slice(b"*2\r\n$4\r\nINCR\r\n");
    word(key, output);
}

/// Logs in.
pub fn auth(user: &[u8], password: &[u8], output: &mut Vec<u8>) {
    head(&[b"AUTH", user, password], 0, output);
}

/// Reads the field of a hash.
pub fn hget(key: &[u8], output: &mut Vec<u8>) {
    head(&[b"HGET", key, FIELD], 0, output);
}

/// Begins to store the field of a hash: its value must follow, as that of any store.
pub fn hset_begin(key: &[u8], value_bytes: usize, output: &mut Vec<u8>) {
    head(&[b"HSET", key, FIELD], 1, output);
    length(b'$', value_bytes, output);
}

/// Begins to store so many keys at once: pairs must follow.
pub fn mset_begin(keys: usize, output: &mut Vec<u8>) {
    head(&[b"MSET"], 2 * keys, output);
}

/// Begins a pair: its value must follow, as that of any store.
pub fn mset_pair(key: &[u8], value_bytes: usize, output: &mut Vec<u8>) {
    word(key, output);
    length(b'$', value_bytes, output);
}

/// The first words of a command, and how many more will follow.
#[inline]
pub fn head(words: &[&[u8]], more: usize, output: &mut Vec<u8>) {
    length(b'*', words.len() + more, output);
    words.iter().for_each(|bytes| word(bytes, output));
}

#[inline]
fn length(sort: u8, count: usize, output: &mut Vec<u8>) {
    output.push(sort);
    decimal(count as u64, output);
    output.extend_from_slice(b"\r\n");
}

#[inline]
pub(super) fn word(bytes: &[u8], output: &mut Vec<u8>) {
    length(b'$', bytes.len(), output);
    output.extend_from_slice(bytes);
    output.extend_from_slice(b"\r\n");
}

#[inline]
pub(super) fn number_word(value: u32, output: &mut Vec<u8>) {
    length(b'$', value.checked_ilog10().unwrap_or(0) as usize + 1, output);
    decimal(value as u64, output);
    output.extend_from_slice(b"\r\n");
}

/// The first answer in the input, to a request of this kind.
#[inline]
pub fn step(kind: Kind, input: &[u8]) -> Step<'_> {
    let first = match first_line(input) {
        Ok(first) => first,
        Err(step) => return step,
    };
    let consumed = first.len() + 2;
    let get = kind.reads();
    let Some((sort, rest)) = first.split_first() else { return garbage(first) };
    let answer = match (sort, kind) {
        (b'-', _) => Answer::Error(first),
        (b'*', _) if get => return Step::Skip { consumed },
        (b'$', _) if get && rest == b"-1" => return Step::Miss { consumed },
        (b'$', _) if get => return hit(rest, consumed, first, input),
        (b'+', Kind::Set | Kind::CounterSet | Kind::Mset) => Answer::Ok,
        (b':', Kind::Incr) => number(rest).map_or(Answer::Garbage(first), Answer::Number),
        (b':', Kind::Delete) if rest == b"0" => Answer::NotFound,
        (b':', Kind::Delete | Kind::Touch | Kind::Hset) => Answer::Ok,
        _ if kind.subject() == Subject::Collection => return whole(first, input),
        _ => Answer::Garbage(first),
    };
    Step::Done { consumed, answer }
}

/// The whole answer to a command on a collection: a number, a status, a value, or arrays of values.
fn whole<'a>(first: &'a [u8], input: &'a [u8]) -> Step<'a> {
    let (mut end, mut values_left) = match first.first() {
        Some(b'$' | b'*') => (0, 1u64),
        Some(b':' | b'+') => (first.len() + 2, 0),
        _ => return garbage(first),
    };
    while values_left > 0 {
        match value_end(&input[end..]) {
            Ok(Some((bytes, inner))) => (end, values_left) = (end + bytes, (values_left - 1).saturating_add(inner)),
            Ok(None) => return Step::Incomplete,
            Err(()) => return garbage(first),
        }
    }
    Step::Done { consumed: end, answer: Answer::Whole(&input[..end]) }
}

/// Bytes of the value in front, or of the head of an array with the count of its values; `None` while it is not whole.
#[inline]
fn value_end(input: &[u8]) -> Result<Option<(usize, u64)>, ()> {
    let Some(first) = line(input)? else { return Ok(None) };
    let start = first.len() + 2;
    match first.split_first() {
        Some((b'$' | b'*', b"-1")) => Ok(Some((start, 0))),
        Some((b'*', digits)) => Ok(Some((start, number(digits).ok_or(())?))),
        Some((b'$', digits)) => {
            let length = number(digits).filter(|length| *length < u32::MAX as u64).ok_or(())?;
            Ok(Some((start + length as usize + 2, 0)).filter(|(end, _)| *end <= input.len()))
        }
        _ => Err(()),
    }
}

fn hit<'a>(length: &[u8], start: usize, first: &'a [u8], input: &'a [u8]) -> Step<'a> {
    let length = number(length).filter(|length| *length < u32::MAX as u64);
    let Some(end) = length.map(|length| start + length as usize) else { return garbage(first) };
    if input.len() < end + 2 {
        return Step::Incomplete;
    }
    if input[end..end + 2] != *b"\r\n" {
        return garbage(first);
    }
    Step::Hit { consumed: end + 2, key: b"", value: &input[start..end], cas: 0 }
}

/// The field that each hash has.
const FIELD: &[u8] = b"field";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read() {
        let hit = Step::Hit { consumed: 9, key: b"", value: b"abc", cas: 0 };
        assert_eq!(step(Kind::Get, b"$3\r\nabc\r\n"), hit);
        assert_eq!(step(Kind::Get, b"$3\r\nabc\r"), Step::Incomplete);
        assert_eq!(step(Kind::Get, b"$-1\r\n"), Step::Miss { consumed: 5 });
        assert_eq!(step(Kind::Get, b"*2\r\n$-1\r\n"), Step::Skip { consumed: 4 });
        assert_eq!(step(Kind::Set, b"+OK\r\n"), Step::Done { consumed: 5, answer: Answer::Ok });
        assert_eq!(step(Kind::Incr, b":17\r\n"), Step::Done { consumed: 5, answer: Answer::Number(17) });
        assert_eq!(step(Kind::Get, b"-ERR no\r\n"), Step::Done { consumed: 9, answer: Answer::Error(b"-ERR no") });
    }

    #[test]
    fn an_answer_that_is_known_beforehand_comes_whole() {
        for (kind, answer) in [
            (Kind::Lpush, &b":12\r\n"[..]),
            (Kind::Lpop, b"$3\r\nabc\r\n"),
            (Kind::Lpop, b"$-1\r\n"),
            (Kind::Lrange, b"*3\r\n$3\r\nabc\r\n$-1\r\n$0\r\n\r\n"),
            (Kind::Lrange, b"*0\r\n"),
            (Kind::Xrange, b"*2\r\n*2\r\n$1\r\na\r\n*0\r\n*1\r\n$1\r\nb\r\n"),
            (Kind::Xreadgroup, b"*-1\r\n"),
            (Kind::Lock, b"+OK\r\n"),
        ] {
            let more = [answer, b":1\r\n"].concat();
            assert_eq!(step(kind, &more), Step::Done { consumed: answer.len(), answer: Answer::Whole(answer) });
            for cut in 0..answer.len() {
                assert_eq!(step(kind, &answer[..cut]), Step::Incomplete, "{cut} of {answer:?}");
            }
        }
        for answer in [&b"*1\r\n:5\r\n"[..], b"*1\r\n$x\r\n", b"$99999999999\r\n"] {
            assert!(matches!(step(Kind::Lrange, answer), Step::Done { answer: Answer::Garbage(_), .. }), "{answer:?}");
        }
    }
}
