//! Parses plain requests: complete gets and sets without conditions, in the spelling that clients use. Most requests are plain.
//!
//! ```text
//!   text     get, gets with any number of keys; set           binary   Get, GetK, Set and their quiet variants
//!   meta     mg with c f k q s t v O; ms with c k q F O T MS  RESP     GET, MGET, MSET, SET without options
//! ```
//!
//! A [`Request`] is much smaller than a `Step`. These parsers report no errors: they stop before any other input, and
//! `Session::step` continues from there. For a plain request, both paths produce the same command, framing and reply.
//!
//! Lives here: the request, and the choice of protocol. Not here: the syntax (each protocol's `fast_path`), execution
//! (`runtime::connection::fast_execute`).

use arrayvec::ArrayVec;

use super::{Framing, Head, Session, State, binary, meta, resp, text};
use crate::buffer::Buffer;
use crate::command::{Command, Get, Item, Set, Store, Value, Verb};
use crate::key::Key;
use crate::latency::{Kind, Operation};
use crate::limits::{BATCH_COMMANDS_MAX, INLINE_VALUE_BYTES_MAX, item_total_bytes};

/// A plain request on one key.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    /// The key as the client sent it, in the database of its session.
    pub name: &'a [u8],
    /// `None` for a get.
    pub set: Option<Set<'a>>,
    pub framing: Framing<'a>,
}

/// Requests that are parsed ahead of their execution.
pub(crate) type Batch<'a> = ArrayVec<Request<'a>, BATCH_COMMANDS_MAX>;

/// A request and the remaining input; `None` if the input does not begin with a plain request.
pub(super) type Parsed<'a> = Option<(Request<'a>, &'a [u8])>;

/// Adds requests from the front of `input` to the batch until it has `count_max`. Returns the bytes consumed.
#[inline]
pub(crate) fn parse<'a>(session: &mut Session, input: &'a [u8], count_max: usize, batch: &mut Batch<'a>) -> usize {
    match (&session.state, input) {
        (State::Text, [b'm', ..]) => repeat::<meta::fast_path::Meta>(session, input, count_max, batch),
        (State::Text, [b'g' | b's', ..]) | (State::Keys(_), _) => {
            repeat::<text::fast_path::Text>(session, input, count_max, batch)
        }
        (State::Binary, _) => repeat::<binary::fast_path::Binary>(session, input, count_max, batch),
        (State::Resp(_), _) => repeat::<resp::fast_path::Resp>(session, input, count_max, batch),
        _ => 0,
    }
}

/// Parses the plain requests of one protocol.
pub(super) trait Parser {
    /// Parses the request at the front of `input`. If there is none, the session keeps its position.
    fn parse<'a>(session: &mut Session, input: &'a [u8]) -> Parsed<'a>;
}

#[inline(never)]
fn repeat<'a, P: Parser>(session: &mut Session, input: &'a [u8], count_max: usize, batch: &mut Batch<'a>) -> usize {
    let mut rest = input;
    while batch.len() < count_max
        && let Some((request, behind)) = P::parse(session, rest)
    {
        batch.push(request);
        rest = behind;
    }
    input.len() - rest.len()
}

impl<'a> Request<'a> {
    /// Converts the request to a command. `key` is the request's name with its hash.
    #[inline]
    pub fn command(&self, key: Key<'a>) -> Command<'a> {
        let Some(Set { value, client_flags, exptime }) = self.set else {
            let get = Get { meta: self.framing.head.is_meta(), ..Get::default() };
            return Command { key, verb: Verb::Get(get), value: Value::EMPTY };
        };
        let remove_on_failure = !matches!(self.framing.head, Head::Resp(_));
        let store = Store { client_flags, exptime, remove_on_failure, ..Store::default() };
        Command { key, verb: Verb::Store(store), value: Value::Bytes(value) }
    }

    /// The latency histogram that counts this request.
    #[inline]
    pub fn kind(&self) -> Kind {
        Kind::new(self.framing.head.door(), if self.set.is_some() { Operation::Store } else { Operation::Get })
    }

    /// Writes the reply to a get that has found its item.
    #[inline(always)]
    pub fn encode_hit(&self, item: &Item<'_>, output: &mut Buffer) {
        match self.framing.head {
            Head::Text(head) => text::encode_item(head, self.name, item, output),
            // Pass a copy: otherwise the item would be spilled to memory for the other protocols too.
            Head::Meta(head) => meta::encode_item(head, self.framing.words, self.name, &{ *item }, output),
            Head::Binary(head) => binary::encode_item(head, self.name, item, output),
            Head::Resp(head) => resp::encode_value(head, item.value, output),
            Head::Http(_) => unreachable!("no request of HTTP is plain"),
        }
    }
}

/// Writes the length of a value and a line end: up to three digits in one store.
#[inline(always)]
pub(super) fn put_length(length: usize, output: &mut Buffer) {
    if length >= 1000 {
        return put_long_length(length, output);
    }
    let length = length as u32;
    let digits = (length / 100) | ((length / 10 % 10) << 8) | ((length % 10) << 16);
    let zeros = usize::from(length < 100) + usize::from(length < 10);
    let line = (u64::from(digits) | u64::from_le_bytes(*b"000\r\n\0\0\0")) >> (8 * zeros);
    let end = output.bytes.len() + b"000\r\n".len() - zeros;
    output.put_three(&line.to_le_bytes(), b"", b"");
    output.bytes.truncate(end);
}

#[cold]
fn put_long_length(length: usize, output: &mut Buffer) {
    output.put_number(length as u64);
    output.put(text::LINE_END);
}

/// Splits a value of `length` bytes off the front of `input`. `None` if it is incomplete, or too large to be stored from there.
#[inline(always)]
pub(super) fn split_value<'a>(session: &Session, name: &[u8], length: usize, input: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let fits =
        length <= INLINE_VALUE_BYTES_MAX && item_total_bytes(name.len(), length) <= session.options.item_bytes_max as usize;
    input.split_at_checked(length).filter(|_| fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_is_written_in_decimal_with_its_line_end() {
        for length in 0..1100 {
            let mut output = Buffer::default();
            output.put(b"$");
            put_length(length, &mut output);
            assert_eq!(output.bytes, format!("${length}\r\n").as_bytes());
        }
    }
}
