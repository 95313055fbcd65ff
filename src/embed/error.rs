//! Why a command of a program has failed, and whether it may have been executed.
//!
//! Lives here: the variants, and which error code of a node is which. Not here: the lines and their codes (`resp::errors`).

use std::borrow::Cow;
use std::fmt;

use crate::resp::errors::{Detail, ErrorCode, ErrorKind};
use crate::runtime::core::embedded::slot::Loss;

/// Why a command has failed, or a node did not start.
///
/// Before you repeat a command that must not count twice, ask [`may_have_been_executed`](Self::may_have_been_executed).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The node did not start: one sentence with the remedy.
    Start(String),
    /// The node has stopped.
    Stopped,
    /// No node that holds the key could be reached in time. One of them may have executed a write before it went away.
    Away,
    /// The command may have been executed, or a part of it: the sentence says what came between.
    Unknown(String),
    /// The item of a `cas` or a `resolve` has another version, or is gone.
    Changed,
    /// The key is empty or longer than 250 bytes, or longer than 186 with spaces or control characters in it.
    BadKey,
    /// The item is larger than `max_item_size`.
    TooLarge,
    /// There is no memory for the item. The older value of the key may be gone.
    Full,
    /// Too many commands are under way, too many writes wait for their upstream, or a script holds the key. A later try may succeed.
    Busy,
    /// The key is not in the cache, and its upstream has failed or has not answered in time.
    UpstreamAway,
    /// The node has refused the command with this line. A script keeps the writes that it made before its error.
    Refused(String),
    /// The codec could not encode the value.
    Encode(String),
}

impl Error {
    /// Whether the command may have taken effect all the same.
    pub fn may_have_been_executed(&self) -> bool {
        matches!(self, Self::Away | Self::Unknown(_))
    }

    /// The error that a line of the meta protocol or of RESP tells, without its `-` and its line end.
    pub(super) fn of_line(line: &[u8]) -> Self {
        let line = without_text_code(line);
        Self::of_code(ErrorCode::of(line.as_bytes()), &line)
    }

    fn of_code(code: ErrorCode<'_>, line: &str) -> Self {
        match code.kind {
            // The rest of this line is the text of the job's own error.
            ErrorKind::JobFailed => Self::Refused(line.into()),
            _ if code.is_uncertain() => Self::Unknown(line.into()),
            ErrorKind::ClusterDown | ErrorKind::TextUnreachable => Self::Away,
            ErrorKind::OutOfMemory | ErrorKind::TextOutOfMemory => Self::Full,
            ErrorKind::TooLarge => Self::TooLarge,
            ErrorKind::Busy | ErrorKind::TryAgain | ErrorKind::UpstreamFull => Self::Busy,
            ErrorKind::UpstreamAway => Self::UpstreamAway,
            _ => Self::Refused(line.into()),
        }
    }

    /// As `of_line`, for the answer of a script, which may write and then fail with any text. Only the node's whole lines tell
    /// that it has not run.
    pub(super) fn of_script_line(line: &[u8]) -> Self {
        let text = without_text_code(line);
        let code = ErrorCode::of(text.as_bytes());
        // A node does not put memcached's codes in front of the lines of RESP.
        let is_own = code.detail == Detail::NotExecuted && text.as_bytes() == line;
        match Self::of_code(code, &text) {
            Self::Busy | Self::Full | Self::TooLarge | Self::UpstreamAway if !is_own => {
                Self::Unknown(format!("{}; the script may have been executed in part", String::from_utf8_lossy(line)))
            }
            error => error,
        }
    }

    /// An answer that has broken off.
    pub(super) fn garbled() -> Self {
        Self::Unknown("the node's answer is incomplete; the command may have been executed".into())
    }
}

/// A line as text, without the code that memcached's protocols put in front of it.
fn without_text_code(line: &[u8]) -> Cow<'_, str> {
    let codes: [&[u8]; 2] = [b"SERVER_ERROR ", b"CLIENT_ERROR "];
    String::from_utf8_lossy(codes.iter().find_map(|code| line.strip_prefix(*code)).unwrap_or(line))
}

impl From<Loss> for Error {
    fn from(loss: Loss) -> Self {
        match loss {
            Loss::Full => Self::Busy,
            Loss::Stopped => Self::Stopped,
            Loss::Unknown => Self::Unknown(
                "the node stopped, its disk failed or another node went away before the answer; the command may have been executed".into(),
            ),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start(sentence) | Self::Unknown(sentence) | Self::Refused(sentence) => sentence,
            Self::Encode(why) => return write!(f, "the value cannot be encoded: {why}"),
            Self::Stopped => "the node has stopped; keep the `Node` for as long as its clients are used",
            Self::Away => "no node for this key could be reached; try again later",
            Self::Changed => "the item has changed or is gone; read it again",
            Self::BadKey => {
                "a key has 1 to 250 bytes, and at most 186 with spaces or control characters; use a hash of a longer one"
            }
            Self::TooLarge => "the item is too large; raise the option max_item_size",
            Self::Full => "there is no memory for the item; raise memory_mb, or allow evictions",
            Self::UpstreamAway => "the upstream of this key gave no answer in time; try again later",
            Self::Busy => "the node is busy; await earlier commands, and try again",
        })
    }
}

impl std::error::Error for Error {}
