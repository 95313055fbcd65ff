//! Plain requests of RESP: `GET`, `MGET` and `SET` without options, framed, in a conversation with nothing unusual.
//!
//! Lives here: their usual spelling. Not here: other commands (`quick`, `mod`).

use super::answer::{Form, Head};
use super::{Keys, LastCommand, Stage, framing, table};
use crate::call::words::short_word;
use crate::command::Set;
use crate::limits::{RESP_ARGUMENTS_MAX, RESP_KEY_BYTES_MAX, item_total_bytes};
use crate::protocol::plain::{Parsed, Parser, Request};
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
                return set(conversation.head(Form::Set).with(SET), session.options.item_bytes_max, input);
            }
            Stage::Start => {
                let (count, rest) = split_mget(input)?;
                session.last = LastCommand::row(MGET.into());
                (key(element.beginning(count).followed(count > 1), rest)?, count - 1)
            }
            Stage::Keys(Keys { row: MGET, quiet: false, drops: false, left, line_bytes: 0 }) => {
                (key(element.followed(left > 1), input)?, left - 1)
            }
            _ => return None,
        };
        let keys = Keys { row: MGET, quiet: false, drops: false, left, line_bytes: 0 };
        conversation.stage = if left > 0 { Stage::Keys(keys) } else { Stage::Start };
        Some(parsed)
    }
}

#[inline(always)]
fn begins<const N: usize>(input: &[u8], upper: &[u8; N], lower: &[u8; N]) -> bool {
    input.first_chunk().is_some_and(|front| front == upper || front == lower)
}

/// A get of the key that `input` begins with.
#[inline(always)]
fn key(head: Head, input: &[u8]) -> Parsed<'_> {
    let (name, end) = short_word(input, 0).filter(|(name, _)| name.len() <= RESP_KEY_BYTES_MAX)?;
    Some((Request { name, set: None, framing: framing(head, b"") }, &input[end..]))
}

#[inline(always)]
fn set(head: Head, item_bytes_max: u32, input: &[u8]) -> Parsed<'_> {
    let (request, rest) = key(head, &input[KEY_AT..])?;
    let (value, end) = short_word(rest, 0)?;
    let set = Some(Set { value, client_flags: 0, exptime: Exptime::NEVER });
    let fits = item_total_bytes(request.name.len(), value.len()) <= item_bytes_max as usize;
    fits.then_some((Request { set, ..request }, &rest[end..]))
}

/// How many keys the `MGET` at the front of `input` has, and the input from the first one on.
#[inline(always)]
pub(super) fn split_mget(input: &[u8]) -> Option<(u32, &[u8])> {
    const NAME: &[u8; 12] = b"\r\n$4\r\nMGET\r\n";
    let [b'*', b'1'..=b'9', ..] = input else { return None };
    let (words, rest) = scan::split_number(&input[1..])?;
    let is_mget = begins(rest, NAME, b"\r\n$4\r\nmget\r\n") && (2..=RESP_ARGUMENTS_MAX).contains(&words.into());
    is_mget.then(|| (words - 1, &rest[NAME.len()..]))
}

/// The places of the commands in the table.
const GET: u32 = table::place_of("get");
const SET: u32 = table::place_of("set");
const MGET: u8 = table::place_of("mget") as u8;
/// Where the key of `GET` and `SET` begins, with its length.
const KEY_AT: usize = 13;
