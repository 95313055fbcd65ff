//! A look at a whole request before the parser takes its first step, for a client whose rights are limited.
//!
//! ```text
//!   *4\r\n $3\r\nDEL\r\n $1\r\na\r\n $1\r\nb\r\n $1\r\nc\r\n      the parser would delete `a` before `c` has come
//! ```
//!
//! Lives here: finding the words, and dropping a request that is refused. Not here: the verdict (`users`), the steps (`mod`).

use super::answer::Form;
use super::calls::Scanned;
use super::wire::{self, Bulk, Fault, Header};
use super::{Conversation, Front, Head, Long, Queue, Stage, Stop, broken, framed, inline, refuse, table};
use crate::command::Reply;
use crate::limits::{INLINE_VALUE_BYTES_MAX, INPUT_SHORT_BYTES, RESP_ARGUMENT_BYTES_MAX, call_bytes_max};
use crate::protocol::{Session, State, Step};

/// The request at the front of the input.
pub(crate) enum Preview<'a> {
    /// A request of `count` words. `words` lacks the last one if that is a long value, which is received elsewhere.
    Request { words: &'a [u8], is_line: bool, count: usize },
    /// An empty request, or the rest of one that was looked at before.
    Nothing,
    /// The request is not whole, or its frame is wrong: this step says so.
    Step(Step<'a>),
}

/// Looks at the front of the input, which is not empty. A client that has not logged in may send only short requests.
pub(crate) fn preview<'a>(session: &mut Session, input: &'a [u8], is_unauthenticated: bool) -> Preview<'a> {
    let State::Resp(conversation @ Conversation { stage: Stage::Start | Stage::Call(_), .. }) = session.state else {
        return Preview::Nothing;
    };
    forget(session);
    let bounded = if is_unauthenticated { bound_unauthenticated(input) } else { Ok(()) };
    let found = bounded.and_then(|()| read(input)).and_then(|named| {
        let Some((name, front)) = named else { return Ok(Preview::Nothing) };
        let end =
            if front.line_end > 0 { front.line_end } else { scan(session, conversation, name, &front, is_unauthenticated)? };
        let (words, count) = (&input[front.name_at..end], front.count as usize + 1);
        Ok(Preview::Request { words, is_line: front.line_end > 0, count })
    });
    found.unwrap_or_else(|stop| {
        let bytes_max = if is_unauthenticated { INPUT_SHORT_BYTES } else { call_bytes_max(session.options.item_bytes_max) };
        Preview::Step(match stop {
            Stop::Incomplete(needed) if needed > bytes_max => broken(conversation, Stop::Broken(Fault::Long, input.len())),
            stop @ Stop::Line(UNAUTHENTICATED_WORDS | UNAUTHENTICATED_BYTES, _) => {
                let mut step = broken(conversation, stop);
                if let Step::Reply { close, .. } = &mut step {
                    *close = true;
                }
                step
            }
            stop => broken(conversation, stop),
        })
    })
}

/// Refuses an unauthenticated client's request by its first two headers, before anything behind them is waited for.
fn bound_unauthenticated(input: &[u8]) -> Result<(), Stop> {
    let is_long = |at| matches!(wire::bulk(input, at), Bulk::Known(_, length) if length > RESP_ARGUMENT_BYTES_MAX);
    match wire::header(input, 0) {
        _ if input[0] != b'*' => Ok(()),
        Header::Number(words, _) if words > UNAUTHENTICATED_WORDS_MAX => Err(Stop::Line(UNAUTHENTICATED_WORDS, input.len())),
        Header::Number(1.., name_at) if is_long(name_at) => Err(Stop::Line(UNAUTHENTICATED_BYTES, input.len())),
        _ => Ok(()),
    }
}

/// Whether the next step of a Redis client begins a request.
pub(crate) fn is_between_requests(session: &Session) -> bool {
    matches!(session.state, State::Fresh | State::Open | State::Resp(Conversation { stage: Stage::Start | Stage::Call(_), .. }))
}

fn read(input: &[u8]) -> super::Named<'_> {
    if input[0] == b'*' { framed(input) } else { inline(input) }
}

/// Where the words of a framed request end. The session remembers how far they have come, so that each is looked at once.
fn scan(
    session: &mut Session,
    conversation: Conversation,
    name: &[u8],
    front: &Front<'_>,
    is_unauthenticated: bool,
) -> Result<usize, Stop> {
    let mut scanned = match conversation.stage {
        Stage::Call(scanned) => scanned,
        _ => Scanned { at: front.at as u32, left: front.count },
    };
    let ends_with_value = || front.count == 2 && table::find(name).is_some_and(|row| row.value == 2);
    while scanned.left > 0 {
        let needed = match wire::bulk(front.input, scanned.at as usize) {
            Bulk::Wrong(fault, behind) => return Err(Stop::Broken(fault, behind)),
            Bulk::Known(_, length) if is_unauthenticated && length > RESP_ARGUMENT_BYTES_MAX => {
                return Err(Stop::Line(UNAUTHENTICATED_BYTES, front.input.len()));
            }
            Bulk::Known(_, length) if length > INLINE_VALUE_BYTES_MAX && scanned.left == 1 && ends_with_value() => break,
            Bulk::Known(start, length) if start + length + 2 <= front.input.len() => {
                scanned = Scanned { at: (start + length + 2) as u32, left: scanned.left - 1 };
                continue;
            }
            Bulk::Known(start, length) => start + length + 2,
            Bulk::Part(needed) => needed,
        };
        session.state = State::Resp(Conversation { stage: Stage::Call(scanned), ..conversation });
        return Err(Stop::Incomplete(needed));
    }
    Ok(scanned.at as usize)
}

/// The step that answers a previewed request with an error and drops it. A transaction is lost with it.
pub(crate) fn deny<'a>(session: &mut Session, input: &'a [u8], line: &'a str) -> Step<'a> {
    let conversation = session.conversation();
    let Ok(Some((_, front))) = read(input) else { return broken(conversation, Stop::Broken(Fault::Count, input.len())) };
    refuse_with(session, conversation, front, line)
}

/// Whether the input begins with an unfinished request that is waited for as a whole.
pub(crate) fn is_within_call(session: &Session) -> bool {
    matches!(session.state, State::Resp(Conversation { stage: Stage::Call(_), .. }))
}

/// The step that answers such a request with an error. Its other arguments are dropped as they come, and a transaction is lost with it.
pub(crate) fn give_up(session: &mut Session, line: &'static str) -> Option<Step<'static>> {
    let State::Resp(conversation @ Conversation { stage: Stage::Call(scanned), .. }) = session.state else { return None };
    let front = Front { input: b"", name_at: 0, at: scanned.at as usize, count: scanned.left, line_end: 0, long: Long::Ahead };
    Some(refuse_with(session, conversation, front, line))
}

/// The step of an `EXEC` with arguments. It ends the transaction, as in Redis.
pub(super) fn refuse_exec<'a>(session: &mut Session, conversation: Conversation, front: Front<'a>) -> Step<'a> {
    let line = "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
    refuse_with(session, Conversation { queue: Queue::No, ..conversation }, front, line)
}

fn refuse_with<'a>(session: &mut Session, mut conversation: Conversation, front: Front<'a>, line: &'a str) -> Step<'a> {
    let head = Head::new(Form::Error, conversation.resp3, conversation.take_quiet());
    let mut step = refuse(session, conversation, head, b"", front);
    if let Step::Reply { reply, .. } = &mut step {
        *reply = Reply::Text(line.as_bytes());
    }
    step
}

/// Whether `CLIENT REPLY` has turned the answer to the next request off.
pub(crate) fn is_muted(session: &Session) -> bool {
    session.conversation().quiet != super::Quiet::No
}

/// Whether further keys of a command are to come.
pub(crate) fn is_between_keys(session: &Session) -> bool {
    matches!(session.conversation().stage, Stage::Keys(_))
}

/// The number of keys of the `MGET` at the front of `input`, if it is spelled in the usual way.
#[inline(always)]
pub(crate) fn mget_count(input: &[u8]) -> Option<usize> {
    super::fast_path::split_mget(input).map(|(count, _)| count as usize)
}

/// The next look at an unfinished request starts at its beginning.
pub(crate) fn forget(session: &mut Session) {
    if let State::Resp(Conversation { stage: stage @ Stage::Call(_), .. }) = &mut session.state {
        *stage = Stage::Start;
    }
}

/// Words of a request of a client that has not logged in, as in Redis.
const UNAUTHENTICATED_WORDS_MAX: i64 = 10;
const UNAUTHENTICATED_WORDS: &str = "ERR Protocol error: unauthenticated multibulk length";
const UNAUTHENTICATED_BYTES: &str = "ERR Protocol error: unauthenticated bulk length";
