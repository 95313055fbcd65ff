//! The field `Authorization`, and the answers to a request whose user may not make it.
//!
//! ```text
//!   Authorization: Basic d2ViOnNlY3JldA==       web:secret      RFC 7617
//!   Authorization: Bearer secret                any user's password, without a name      RFC 6750
//! ```
//!
//! Lives here: these bytes. Not here: the verdict (`users`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::answer::Status;
use super::head::trim;
use crate::command::Reply;
use crate::protocol::{Credentials, Framing, Head, Session, Step};

/// Room for a decoded name and password.
pub(crate) type Decoded = [u8; 1024];

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// 401.
    Unknown,
    /// 403.
    Forbidden,
}

/// The head of the request at the front of the input, once the parser has accepted it.
pub(crate) fn head_of(input: &[u8]) -> Option<&[u8]> {
    let mut ends = memchr::memchr_iter(b'\n', input);
    ends.find(|&newline| input[..newline].ends_with(b"\r\n\r")).map(|newline| &input[..=newline])
}

/// The credentials in a head. `None` without the field; a field that cannot be read names a user that no table has.
pub(crate) fn read<'a>(head: &'a [u8], decoded: &'a mut Decoded) -> Option<Credentials<'a>> {
    const NAME: &[u8] = b"authorization:";
    let mut lines = memchr::memchr_iter(b'\n', head).map(|newline| &head[newline + 1..]);
    let rest = &lines.find(|line| line.get(..NAME.len()).is_some_and(|name| name.eq_ignore_ascii_case(NAME)))?[NAME.len()..];
    let value = trim(&rest[..memchr::memchr(b'\r', rest)?]);
    let (scheme, token) = value.split_at(memchr::memchr(b' ', value).unwrap_or(0));
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(Credentials { name: None, password: trim(token) });
    }
    let length = STANDARD.decode_slice(trim(token), decoded).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic"));
    let pair = length.and_then(|length| Credentials::split(&decoded[..length], b':'));
    Some(pair.unwrap_or(Credentials::WRONG))
}

/// The step that refuses a request in place of `step`. Unless all of the request was read, or if `is_last`, the connection ends.
pub(crate) fn deny<'a>(session: &mut Session, step: &Step<'_>, head: &[u8], denied: Denied, is_last: bool) -> Step<'a> {
    let (status, text) = match denied {
        Denied::Unknown => {
            (Status::Unauthorized, "send a user's name and password as Authorization: Basic, or the password as Bearer")
        }
        Denied::Forbidden => (Status::Forbidden, "this user has no right to this method or key"),
    };
    match *step {
        Step::Command { framing: Framing { head: Head::Http(answer), .. }, consumed, .. } if !is_last => {
            let answer = if head.starts_with(b"HEAD ") { answer.without_body() } else { answer };
            let framing = Framing { head: Head::Http(answer.with_status(status)), words: &[] };
            Step::Reply { reply: Reply::Text(text.as_bytes()), framing, consumed, close: false }
        }
        _ => super::refuse_of(session, (status, text), head, head.len()),
    }
}
