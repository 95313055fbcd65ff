//! SASL in the binary protocol, with the mechanism PLAIN (RFC 4616).
//!
//! ```text
//!   0x20                                          -->  PLAIN
//!   0x21  key PLAIN, value authzid 0 name 0 password   -->  Authenticated, or status 0x20
//! ```
//!
//! Lives here: these packets. Not here: the verdict (`users`), the answer of a node without users (`binary`).

use super::{AUTHENTICATION, HEADER_BYTES, Header, Operation, REQUEST_MAGIC, error, framing, operation};
use crate::command::Reply;
use crate::limits::INLINE_VALUE_BYTES_MAX;
use crate::protocol::{Credentials, Framing, Session};

/// A packet of SASL.
pub(crate) enum Sasl<'a> {
    /// It needs so many bytes.
    Incomplete(usize),
    /// The client asks for the mechanisms, or with credentials for a login.
    Whole { credentials: Option<Credentials<'a>>, framing: Framing<'a>, consumed: usize },
}

// `Reply::Version` is a success with a text.
pub(crate) const MECHANISMS: Reply<'static> = Reply::Version("PLAIN");
pub(crate) const ACCEPTED: Reply<'static> = Reply::Version("Authenticated");

/// The answer to a wrong password, and to any request that is not allowed.
pub(crate) fn refusal() -> Reply<'static> {
    error(AUTHENTICATION)
}

/// The packet at the front of the input, if it is a well-formed one of SASL.
pub(crate) fn read<'a>(session: &Session, input: &'a [u8]) -> Option<Sasl<'a>> {
    let header = Header::read(input.first_chunk().filter(|bytes| bytes[0] == REQUEST_MAGIC && !session.is_swallowing())?);
    let operation = operation(header.opcode);
    let is_short = (header.key_bytes + header.extras_bytes..=INLINE_VALUE_BYTES_MAX).contains(&header.total_bytes);
    if !matches!(operation, Operation::SaslList | Operation::Sasl) || !is_short || !header.suits(operation) {
        return None;
    }
    let consumed = HEADER_BYTES + header.total_bytes;
    let Some(body) = input.get(HEADER_BYTES..consumed) else { return Some(Sasl::Incomplete(consumed)) };
    let (mechanism, message) = body.split_at(header.key_bytes);
    let plain =
        memchr::memchr(0, message).filter(|_| mechanism == b"PLAIN").and_then(|at| Credentials::split(&message[at + 1..], 0));
    let credentials = (operation == Operation::Sasl).then(|| plain.unwrap_or(Credentials::WRONG));
    Some(Sasl::Whole { credentials, framing: framing(session, &header), consumed })
}
