//! Parses a coordinator's reply to a lock holder.
//!
//! ```text
//!   :17\r\n *2\r\n :1\r\n $1\r\nx\r\n      -->  version 17, answers | :1\r\n | $1\r\nx\r\n |
//! ```
//!
//! Lives here: the parts of a reply, and the meaning of an error for the write. Not here: requests (`lock_request`), framing
//! (`resp`).

use super::{AGAIN, Failure};
use crate::resp::errors::{Detail, ErrorCode, ErrorKind};
use crate::resp::{Element, Reader};
use crate::txn::optimistic::Trouble;

/// The reply to commands that were executed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reply {
    /// The version of the key before the commands. `None` from a node that does not support locks.
    pub version: Option<u64>,
    /// One answer for each command.
    pub answers: Vec<Vec<u8>>,
}

impl Reply {
    /// Parses a reply from arbitrary bytes. After a malformed reply, it is unknown whether the commands were executed.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, Failure> {
        let (version, bytes) = split_version(bytes);
        if is_error(bytes) {
            return Err(failure_of(bytes));
        }
        Ok(Self { version, answers: split_array(bytes).ok_or(Trouble::Unknown)? })
    }

    /// The answer of the first command, unless it is an error.
    pub(super) fn first(self) -> Result<Vec<u8>, Failure> {
        let answer = self.answers.into_iter().next().ok_or(Trouble::Unknown)?;
        if is_error(&answer) { Err(failure_of(&answer)) } else { Ok(answer) }
    }
}

/// The lines in front of a reply's answers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReplyHead {
    /// The offset behind the version.
    pub array_at: usize,
    /// The offset of the first answer.
    pub answers_at: usize,
    pub answers_count: usize,
}

impl ReplyHead {
    /// `None` if these lines have not all come, or the reply is an error.
    pub(crate) fn read(start: &[u8]) -> Option<Self> {
        let (_, array) = split_version(start);
        let mut reader = Reader::new(array);
        let Element::Array(answers_count) = reader.element()? else { return None };
        Some(Self { array_at: start.len() - array.len(), answers_at: start.len() - reader.rest().len(), answers_count })
    }
}

/// Splits a reply into its leading version and the rest.
pub(super) fn split_version(bytes: &[u8]) -> (Option<u64>, &[u8]) {
    let mut reader = Reader::new(bytes);
    match reader.element() {
        Some(Element::Integer(digits)) => (str::from_utf8(digits).ok().and_then(|text| text.parse().ok()), reader.rest()),
        _ => (None, bytes),
    }
}

fn failure_of(line: &[u8]) -> Failure {
    match ErrorCode::of_reply(line) {
        ErrorCode { detail: Detail::LockLost, .. } => AGAIN,
        ErrorCode { kind: ErrorKind::ClusterDown, .. } => Trouble::Away.into(),
        ErrorCode { detail: Detail::Interrupted, .. } => Trouble::Unknown.into(),
        _ => Failure::Refused(line.to_vec()),
    }
}

pub(super) fn is_error(answer: &[u8]) -> bool {
    answer.starts_with(b"-")
}

pub(super) fn is_null(answer: &[u8]) -> bool {
    matches!(answer, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n")
}

/// Whether an error says that a value or a request is longer than `--max_item_size` allows.
pub(super) fn is_too_long(line: &[u8]) -> bool {
    ErrorCode::of_reply(line).detail == Detail::TooLong
}

/// The bytes of a bulk string; `None` for a null.
pub(super) fn bulk(answer: &[u8]) -> Option<&[u8]> {
    Element::first(answer)?.as_bulk()
}

/// The elements of an array.
pub(crate) fn split_array(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut reader = Reader::new(bytes);
    let Element::Array(count) = reader.element()? else { return None };
    (0..count).map(|_| reader.value().map(<[u8]>::to_vec)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_read_whole_or_not_at_all() {
        let answers: [&[u8]; 4] = [b"%1\r\n$2\r\n\r\n\r\n~2\r\n,1.5\r\n_\r\n", b"*-1\r\n", b"-ERR no\r\n", b"$0\r\n\r\n"];
        let bytes = [&b":17\r\n*4\r\n"[..], &answers.concat()].concat();
        assert_eq!(Reply::read(&bytes), Ok(Reply { version: Some(17), answers: answers.map(<[u8]>::to_vec).into() }));
        assert!((0..bytes.len()).all(|end| Reply::read(&bytes[..end]) == Err(Trouble::Unknown.into())));
        assert!(Reply::read(b"*1\r\n%18446744073709551615\r\n").is_err());
    }

    #[test]
    fn a_head_is_read_as_soon_as_it_is_whole() {
        for (bytes, array_at, answers_at) in [(&b":17\r\n*12\r\n$9"[..], 5, 10), (b"*12\r\n:1\r\n", 0, 5)] {
            for end in 0..=bytes.len() {
                let head = (end >= answers_at).then_some(ReplyHead { array_at, answers_at, answers_count: 12 });
                assert_eq!(ReplyHead::read(&bytes[..end]), head, "{end}");
            }
        }
        assert_eq!(ReplyHead::read(b":17\r\n-ERR no\r\n"), None);
    }
}
