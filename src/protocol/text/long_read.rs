//! A `get`, `gets`, `gat` or `gats` whose line is longer than `limits::MULTI_GET_LINE_BYTES_MAX`: taken key by key, as the keys come.
//!
//! ```text
//!   get key1 key2 ... keyN\r\n
//!   |--||---||---|    |--||--|      the word is skipped, each key is a command, the line end is answered with END
//! ```
//!
//! Such a line cannot be validated before its first key is answered: a key that is too long ends the answer with an error, and the connection.
//!
//! Lives here: the steps of such a line. Not here: shorter reads, and all answers (`text`).

use super::{BAD_EXPTIME, BAD_FORMAT, Head, LINE_END, Read, Reads, framing};
use crate::command::{Command, Error, Get, Reply, Value, Verb};
use crate::key::Key;
use crate::limits::KEY_BYTES_MAX;
use crate::protocol::{Session, State, Step, scan};
use crate::time::Exptime;

/// The part of the line that holds for all its keys.
#[derive(Clone, Copy, Debug)]
pub(in crate::protocol) struct LongRead {
    read: Read,
    touch: Option<Exptime>,
}

/// The step over the words in front of the keys; `front` is the beginning of the line.
#[cold]
pub(super) fn begin<'a>(session: &mut Session, front: &[u8]) -> Step<'a> {
    let mut consumed = 0;
    let mut next_word = || {
        let start = scan::word_start(front, consumed);
        consumed = scan::word_end(front, start);
        &front[start..consumed]
    };
    let Some(Reads { read, touches }) = Reads::of(session, next_word()) else { return fail(BAD_FORMAT, front.len()) };
    let touch = match touches.then(|| scan::signed(next_word())) {
        None => None,
        Some(Some(exptime)) if consumed < front.len() => Some(Exptime::of_line(exptime)),
        Some(_) => return fail(BAD_EXPTIME, front.len()),
    };
    session.state = State::LongRead(LongRead { read, touch });
    Step::Skip { consumed }
}

/// The step of the next key, or of the line end.
pub(in crate::protocol) fn step<'a>(session: &mut Session, LongRead { read, touch }: LongRead, input: &'a [u8]) -> Step<'a> {
    if let consumed @ 1.. = scan::word_start(input, 0) {
        return Step::Skip { consumed };
    }
    let window = &input[..input.len().min(WINDOW_BYTES)];
    let (key, end) = match memchr::memchr2(b' ', b'\n', window) {
        Some(end) if window[end] == b' ' => (&window[..end], end),
        Some(end) => (window[..end].strip_suffix(b"\r").unwrap_or(&window[..end]), end),
        None if window.len() < WINDOW_BYTES => return Step::Incomplete { needed: input.len() + 1 },
        None => return fail(BAD_FORMAT, WINDOW_BYTES),
    };
    let framing = framing(Head { read, end: key.is_empty(), noreply: false });
    match key.len() {
        0 => {
            session.state = State::Text;
            Step::Reply { reply: Reply::NotFound, framing, consumed: end + 1, close: false }
        }
        1..=KEY_BYTES_MAX => {
            let command =
                Command { key: Key::from_client(key), verb: Verb::Get(Get { touch, ..Get::default() }), value: Value::EMPTY };
            Step::Command { command, framing, consumed: end + usize::from(window[end] == b' ') }
        }
        _ => fail(BAD_FORMAT, WINDOW_BYTES),
    }
}

fn fail<'a>(line: &'static str, consumed: usize) -> Step<'a> {
    Step::Reply { reply: Reply::Error(Error::Line(line)), framing: framing(Head::default()), consumed, close: true }
}

/// Bytes within which a key ends.
const WINDOW_BYTES: usize = KEY_BYTES_MAX + LINE_END.len();
