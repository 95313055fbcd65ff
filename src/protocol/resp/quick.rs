//! Most of all requests: few and short words, all of them there, in a conversation with nothing unusual.
//!
//! ```text
//!   *4\r\n $4\r\nHSET\r\n $6\r\nuser:7\r\n $4\r\nname\r\n $3\r\nAnn\r\n      each byte of a header is looked at once
//! ```
//!
//! A request that is anything else, or wrong, goes the long way: what would come of it there is what comes of it here.
//!
//! Lives here: the short way. Not here: what is wrong with a request, where it stops in the middle (`mod`, `calls`).

use super::answer::{Form, Head};
use super::{Conversation, Framing, LastCommand, Session, Step, framing, table};
use crate::call::words::short_word;
use crate::call::{Spec, flag};
use crate::command::{Call, Command, Get, Store, Value, Verb};
use crate::key::Key;
use crate::limits::{INLINE_VALUE_BYTES_MAX, RESP_KEY_BYTES_MAX, item_total_bytes};

/// The places of `GET` and `SET` in the table.
const GET: u32 = table::place_of("get");
const SET: u32 = table::place_of("set");

/// The step of such a request; `None` for others.
#[inline]
pub(super) fn step<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8]) -> Option<Step<'a>> {
    if !conversation.is_plain() {
        return None;
    }
    match input.first_chunk::<13>()? {
        b"*2\r\n$3\r\nGET\r\n" | b"*2\r\n$3\r\nget\r\n" => get(session, conversation, input),
        b"*3\r\n$3\r\nSET\r\n" | b"*3\r\n$3\r\nset\r\n" => set(session, conversation, input),
        [b'*', count @ b'1'..=b'9', b'\r', _, ..] => call(session, conversation, u32::from(count - b'0'), input),
        _ => None,
    }
}

/// `GET key`.
#[inline]
fn get<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8]) -> Option<Step<'a>> {
    session.last = LastCommand::row(GET);
    let (key, consumed) = short_word(input, 13)?;
    let command = Command { key: key_of(key)?, verb: Verb::Get(Get::default()), value: Value::EMPTY };
    Some(Step::Command { command, framing: head(conversation, Form::Value, GET), consumed })
}

/// `SET key value`.
#[inline]
fn set<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8]) -> Option<Step<'a>> {
    session.last = LastCommand::row(SET);
    let (key, at) = short_word(input, 13)?;
    let (value, consumed) = short_word(input, at)?;
    let command = Command { key: key_of(key)?, verb: Verb::Store(Store::default()), value: Value::Bytes(value) };
    let step = Step::Command { command, framing: head(conversation, Form::Set, SET), consumed };
    is_short(session, consumed).then_some(step)
}

/// A command of the registry whose first word is its only key.
#[inline(never)]
fn call<'a>(session: &mut Session, conversation: Conversation, count: u32, input: &'a [u8]) -> Option<Step<'a>> {
    let (name, mut at) = short_word(input, NAME_AT)?;
    let (number, spec) = session.options.registry.find_quick(name)?;
    // What the table has, it takes where it has few enough words.
    let is_taken = |row: &table::Row| row.words_max == 0 || count <= 1 + u32::from(row.words_max);
    if !takes(spec, count) || table::find(name).is_some_and(is_taken) {
        return None;
    }
    session.last = LastCommand::call(number);
    let key;
    (key, at) = short_word(input, at)?;
    for _ in 2..count {
        (_, at) = short_word(input, at)?;
    }
    let call = Call {
        number,
        writes: spec.flags & flag::WRITE != 0,
        is_resp3: conversation.resp3,
        is_heavy: spec.flags & flag::FAST == 0,
        ..Call::default()
    };
    let command = Command { key: key_of(key)?, verb: Verb::Call(call), value: Value::Bytes(&input[NAME_AT..at]) };
    let framing = framing(Head::new(Form::Raw, conversation.resp3, false), b"");
    is_short(session, at).then_some(Step::Command { command, framing, consumed: at })
}

/// Whether a command takes so many words, its name included.
#[inline]
fn takes(spec: &Spec, count: u32) -> bool {
    let arity = i64::from(spec.arity);
    if arity >= 0 { i64::from(count) == arity } else { i64::from(count) >= -arity }
}

/// Whether no word of a request of so many bytes can be longer than an item may be.
#[inline]
fn is_short(session: &Session, bytes: usize) -> bool {
    item_total_bytes(0, bytes) <= session.options.item_bytes_max as usize
}

#[inline]
fn key_of(name: &[u8]) -> Option<Key<'_>> {
    (name.len() <= RESP_KEY_BYTES_MAX).then(|| Key::from_client(name))
}

#[inline]
fn head(conversation: Conversation, form: Form, row: u32) -> Framing<'static> {
    framing(conversation.head(form).with(row), b"")
}

/// Where the header of the name is, behind a count of one digit.
const NAME_AT: usize = 4;
/// A value of four digits is not received elsewhere.
const _: () = assert!(INLINE_VALUE_BYTES_MAX >= 9999);
