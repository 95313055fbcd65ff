//! Most of all requests: few and short words, all of them there, in a conversation with nothing unusual.
//!
//! ```text
//!   *4\r\n $4\r\nHSET\r\n $6\r\nuser:7\r\n $4\r\nname\r\n $3\r\nAnn\r\n      each byte of a header is looked at once
//! ```
//!
//! A request that is anything else, or wrong, goes the long way: what would come of it there is what comes of it here.
//!
//! Lives here: the short way. Not here: what is wrong with a request, where it stops in the middle (`mod`, `calls`).

use super::answer::Form;
use super::{Conversation, Framing, LastCommand, Session, Stage, State, Step, framing, table};
use crate::call::batch::fits_arity;
use crate::call::flag;
use crate::call::words::short_word;
use crate::command::{Call, Command, Get, Store, Value, Verb};
use crate::key::Key;
use crate::limits::{INLINE_VALUE_BYTES_MAX, item_total_bytes};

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
        _ => call(session, input),
    }
}

/// `GET key`.
#[inline]
fn get<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8]) -> Option<Step<'a>> {
    session.last = LastCommand::row(GET);
    let (key, consumed) = short_word(input, 13)?;
    let command = Command { key: key_of(key, conversation)?, verb: Verb::Get(Get::default()), value: Value::EMPTY };
    Some(Step::Command { command, framing: head(conversation, Form::Value, GET), consumed })
}

/// `SET key value`.
#[inline]
fn set<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8]) -> Option<Step<'a>> {
    session.last = LastCommand::row(SET);
    let (key, at) = short_word(input, 13)?;
    let (value, consumed) = short_word(input, at)?;
    let command = Command { key: key_of(key, conversation)?, verb: Verb::Store(Store::default()), value: Value::Bytes(value) };
    let step = Step::Command { command, framing: head(conversation, Form::Set, SET), consumed };
    is_short(session, consumed).then_some(step)
}

/// The step of a command that `parse_call` takes.
#[inline(never)]
fn call<'a>(session: &mut Session, input: &'a [u8]) -> Option<Step<'a>> {
    let framing = call_framing(session)?;
    let (command, consumed) = parse_call(session, input)?;
    Some(Step::Command { command, framing, consumed })
}

/// The framing of the commands of `parse_call`. `None` unless the session stands in front of a request, with nothing unusual.
#[inline]
pub(crate) fn call_framing(session: &Session) -> Option<Framing<'static>> {
    let State::Resp(conversation @ Conversation { stage: Stage::Start, .. }) = &session.state else { return None };
    conversation.is_plain().then(|| framing(conversation.head(Form::Raw), b""))
}

/// A command of the registry whose first word is its only key, and the length of its request. For a session with a `call_framing`.
#[inline(always)]
pub(crate) fn parse_call<'a>(session: &mut Session, input: &'a [u8]) -> Option<(Command<'a>, usize)> {
    let [b'*', count @ b'1'..=b'9', b'\r', ..] = input else { return None };
    let count = u32::from(count - b'0');
    let (name, mut at) = short_word(input, NAME_AT)?;
    let (number, spec) = session.options.registry.find_quick(name)?;
    // A command of the table is left to the table, if it has few enough arguments.
    let is_taken = |row: &table::Row| row.words_max == 0 || count <= 1 + u32::from(row.words_max);
    if !fits_arity(spec.arity, count as usize) || table::find(name).is_some_and(is_taken) {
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
        is_resp3: matches!(session.state, State::Resp(Conversation { resp3: true, .. })),
        is_heavy: spec.flags & flag::FAST == 0,
        database: session.database(),
        ..Call::default()
    };
    if !is_short(session, at) {
        return None;
    }
    let value = Value::Bytes(&input[NAME_AT..at]);
    Some((Command { key: Key::named_inline(key, call.database), verb: Verb::Call(call), value }, at))
}

/// Whether no word of a request of so many bytes can be longer than an item may be.
#[inline]
fn is_short(session: &Session, bytes: usize) -> bool {
    item_total_bytes(0, bytes) <= session.options.item_bytes_max as usize
}

#[inline]
fn key_of(name: &[u8], conversation: Conversation) -> Option<Key<'_>> {
    Key::named(name, conversation.database)
}

#[inline]
fn head(conversation: Conversation, form: Form, row: u32) -> Framing<'static> {
    framing(conversation.head(form).with(row), b"")
}

/// Where the header of the name is, behind a count of one digit.
const NAME_AT: usize = 4;
/// A value of four digits is not received elsewhere.
const _: () = assert!(INLINE_VALUE_BYTES_MAX >= 9999);
