//! Parses the plain requests of RESP: `GET`, `MGET`, `MSET` and `SET` without options, sent as arrays, in any database.
//!
//! Lives here: their usual spelling. Not here: other commands (`quick`, `protocol::resp`).

use super::answer::{Form, Head};
use super::{Conversation, Keys, LastCommand, Stage, framing, table};
use crate::call::words::short_word;
use crate::command::Set;
use crate::limits::{RESP_ARGUMENTS_MAX, SHORT_NAME_BYTES_MAX, item_total_bytes};
use crate::protocol::fast_path::{Parsed, Parser, Request};
use crate::protocol::{Session, State, scan};
use crate::time::Exptime;

pub(in crate::protocol) struct Resp;

impl Parser for Resp {
    #[inline(always)]
    fn parse<'a>(session: &mut Session, input: &'a [u8]) -> Parsed<'a> {
        let State::Resp(conversation) = &mut session.state else { return None };
        if !conversation.is_plain() {
            return None;
        }
        let element = conversation.head(Form::ValueOrNull);
        let (parsed, left) = match conversation.stage {
            Stage::Start if begins(input, b"*2\r\n$3\r\nGET\r\n", b"*2\r\n$3\r\nget\r\n") => {
                session.last = LastCommand::row(GET);
                return key(conversation.head(Form::Value).with(GET), &input[KEY_AT..]);
            }
            Stage::Start if begins(input, b"*3\r\n$3\r\nSET\r\n", b"*3\r\n$3\r\nset\r\n") => {
                session.last = LastCommand::row(SET);
                return set(conversation.head(Form::Set).with(SET), session.options.item_bytes_max, &input[KEY_AT..]);
            }
            Stage::Start => {
                let (count, name) = split_count(input)?;
                // An `MSET` of a single key has no parts, and is left to the general parser.
                if begins(name, b"\r\n$4\r\nMSET\r\n", b"\r\n$4\r\nmset\r\n") && count > 2 && count.is_multiple_of(2) {
                    // A later key may be ordered; the general parser rejects that before the first pair is stored.
                    if session.options.numbers.ordered.is_on() {
                        return None;
                    }
                    session.last = LastCommand::row(MSET.into());
                    return pair(conversation, count, session.options.item_bytes_max, &name[NAME_BYTES..]);
                }
                let rest = strip_mget(name)?;
                session.last = LastCommand::row(MGET.into());
                (key(element.beginning(count).followed(count > 1), rest)?, count - 1)
            }
            Stage::Keys(Keys { row: MGET, quiet: false, drops: false, left, line_bytes: 0 }) => {
                (key(element.followed(left > 1), input)?, left - 1)
            }
            Stage::Keys(Keys { row: MSET, quiet: false, drops: false, left, line_bytes: 0 }) => {
                return pair(conversation, left, session.options.item_bytes_max, input);
            }
            _ => return None,
        };
        *conversation = conversation.behind(Keys { row: MGET, quiet: false, drops: false, left, line_bytes: 0 });
        Some(parsed)
    }
}

#[inline(always)]
fn begins<const N: usize>(input: &[u8], upper: &[u8; N], lower: &[u8; N]) -> bool {
    input.first_chunk().is_some_and(|front| front == upper || front == lower)
}

/// Parses the key at the front of `input` as a get.
#[inline(always)]
fn key(head: Head, input: &[u8]) -> Parsed<'_> {
    let (name, end) = short_word(input, 0).filter(|(name, _)| name.len() <= SHORT_NAME_BYTES_MAX)?;
    Some((Request { name, set: None, framing: framing(head, b"") }, &input[end..]))
}

/// Parses the key and the value at the front of `input` as a set.
#[inline(always)]
fn set(head: Head, item_bytes_max: u32, input: &[u8]) -> Parsed<'_> {
    let (request, rest) = key(head, input)?;
    let (value, end) = short_word(rest, 0)?;
    let set = Some(Set { value, client_flags: 0, exptime: Exptime::NEVER });
    let fits = item_total_bytes(request.name.len(), value.len()) <= item_bytes_max as usize;
    fits.then_some((Request { set, ..request }, &rest[end..]))
}

/// Parses the framed arguments of a queued command as a plain request, if the command is a `SET` without options.
#[inline]
pub(crate) fn queued_set(words: &[u8], item_bytes_max: u32) -> Option<Request<'_>> {
    let arguments = words.strip_prefix(b"$3\r\nSET\r\n").or_else(|| words.strip_prefix(b"$3\r\nset\r\n"))?;
    let (request, rest) = set(Head::new(Form::Set, false, false).with(SET), item_bytes_max, arguments)?;
    rest.is_empty().then_some(request)
}

/// Parses the next key and value of an `MSET` that has `left` more arguments.
#[inline(always)]
fn pair<'a>(conversation: &mut Conversation, left: u32, item_bytes_max: u32, input: &'a [u8]) -> Parsed<'a> {
    let is_last = left == 2;
    let head = conversation.head(Form::Set).followed(!is_last).part(false, is_last);
    let parsed = set(if is_last { head.with(MSET.into()) } else { head }, item_bytes_max, input)?;
    *conversation = conversation.behind(Keys { row: MSET, quiet: false, drops: false, left: left - 2, line_bytes: 0 });
    Some(parsed)
}

/// Returns the key count of the `MGET` at the front of `input`, and the input from its first key on.
#[inline(always)]
pub(super) fn split_mget(input: &[u8]) -> Option<(u32, &[u8])> {
    let (count, name) = split_count(input)?;
    Some((count, strip_mget(name)?))
}

/// Returns the argument count of the command at the front of `input`, and the input from the line end before its name on.
#[inline(always)]
fn split_count(input: &[u8]) -> Option<(u32, &[u8])> {
    let [b'*', b'1'..=b'9', ..] = input else { return None };
    let (words, name) = scan::split_number(&input[1..])?;
    (2..=RESP_ARGUMENTS_MAX).contains(&words.into()).then(|| (words - 1, name))
}

#[inline(always)]
fn strip_mget(name: &[u8]) -> Option<&[u8]> {
    begins(name, b"\r\n$4\r\nMGET\r\n", b"\r\n$4\r\nmget\r\n").then(|| &name[NAME_BYTES..])
}

/// The indexes of the commands in the table.
const GET: u32 = table::place_of("get");
const SET: u32 = table::place_of("set");
const MGET: u8 = table::place_of("mget") as u8;
const MSET: u8 = table::place_of("mset") as u8;
/// The offset of the key of `GET` and `SET`, which begins with its length.
const KEY_AT: usize = 13;
/// The bytes that the name of `MGET` or `MSET` takes, with its length and the line ends around it.
const NAME_BYTES: usize = 12;
