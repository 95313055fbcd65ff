//! The steps that a session makes of some bytes, in words.
//!
//! Lives here: the loop around a session, which checks the laws of `core/protocol` at each step. Not here: inputs (`inputs`, `core/fuzz`).

use std::sync::Arc;

use pbcache::arena::{Arena, Body};
use pbcache::buffer::Buffer;
use pbcache::command::{Command, Error, Item, Reply, Verb};
use pbcache::limits;
use pbcache::protocol::http::Chunks;
use pbcache::protocol::{Framing, Head, Options, Session, Step, encode};

/// Every byte belongs to a step or is left over, and each way to cut the input gives the same steps.
pub fn check_cuts(input: &[u8], cuts: &[Vec<usize>], arena: &Arc<Arena>) {
    let whole = trace(input, &[], arena);
    assert_eq!(front(&whole) + whole.left, input.len(), "bytes went without a step");
    for cuts in cuts {
        assert_eq!(trace(input, cuts, arena), whole, "cut at {cuts:?}");
    }
}

/// The results of one input.
#[derive(Debug, PartialEq, Eq)]
pub struct Trace {
    /// Steps in words, each with the place in the input behind it. Neighbouring skips are one.
    pub steps: Vec<(String, usize)>,
    /// Bytes left over.
    left: usize,
}

/// A large store on its way in: what `Step::Body` said.
#[derive(Clone, Copy)]
struct Pending {
    head: usize,
    body: usize,
    tail: usize,
}

/// An HTTP request whose body is on its way in, in chunks.
struct Chunked {
    /// Where it begins.
    start: usize,
    head: Vec<u8>,
    chunks: Chunks,
}

/// Feeds `input` to a new session, so that it sees only the bytes up to one cut after the other.
pub fn trace(input: &[u8], cuts: &[usize], arena: &Arc<Arena>) -> Trace {
    let mut session =
        Session::new(Options { item_bytes_max: ITEM_BYTES_MAX, registry: pbcache::types::built_in(), ..Options::default() });
    let mut steps: Vec<(String, usize)> = Vec::new();
    let mut front = 0;
    let (mut pending, mut chunked): (Option<Pending>, Option<Chunked>) = (None, None);
    for end in cuts.iter().copied().chain([input.len()]) {
        loop {
            let seen = &input[front..end];
            if let Some(mut large) = pending.take() {
                let Some((words, total)) = large.go_on(&mut session, seen, arena) else {
                    pending = Some(large);
                    break;
                };
                front += total;
                steps.push((words, front));
                continue;
            }
            if let Some(mut body) = chunked.take() {
                let (taken, words) = body.go_on(&mut session, seen);
                front += taken;
                let Some((words, wrong)) = words else {
                    chunked = Some(body);
                    break;
                };
                // Where it is wrong, nobody goes on.
                steps.push((words, if wrong { input.len() } else { front }));
                if wrong {
                    return Trace { steps, left: 0 };
                }
                continue;
            }
            match session.step(seen) {
                Step::Chunked { head } => {
                    assert!(head <= seen.len());
                    chunked = Some(Chunked::new(front, &seen[..head]));
                    front += head;
                }
                Step::Incomplete { needed } => {
                    assert!(needed > seen.len(), "{needed} needed after {}", seen.len());
                    assert!(needed <= NEEDED_MAX, "{needed} needed");
                    break;
                }
                Step::Body { head, body, tail } => {
                    assert!(head <= seen.len() && body > limits::INLINE_VALUE_BYTES_MAX && body <= ITEM_BYTES_MAX as usize);
                    pending = Some(Pending { head, body, tail });
                }
                Step::Skip { consumed } => {
                    assert!(consumed > 0 && consumed <= seen.len());
                    front += consumed;
                    match steps.last_mut() {
                        Some((words, behind)) if words == SKIP => *behind = front,
                        _ => steps.push((SKIP.into(), front)),
                    }
                }
                step => {
                    let (words, consumed, close) = whole(&step, seen.len());
                    front += consumed;
                    steps.push((words, front));
                    if close {
                        return Trace { steps, left: input.len() - front };
                    }
                }
            }
        }
    }
    // The received part of a chunked body belongs to no step so far.
    let front = chunked.map_or(front, |body| body.start);
    Trace { steps, left: input.len() - front }
}

impl Pending {
    /// Goes on with what has come: the step in words and the bytes that it took, once all of it is there.
    fn go_on(&mut self, session: &mut Session, seen: &[u8], arena: &Arc<Arena>) -> Option<(String, usize)> {
        loop {
            let total = self.head + self.body + self.tail;
            match resume(session, seen.get(..total)?, self.head, self.body, arena) {
                Ok(words) => return Some((words, total)),
                Err(tail) => self.tail = tail,
            }
        }
    }
}

impl Chunked {
    fn new(start: usize, head: &[u8]) -> Self {
        Self { start, head: head.to_vec(), chunks: Chunks::new(ITEM_BYTES_MAX as usize) }
    }

    /// Takes more of the body: how much, and once there is one the step in words, and whether the body is wrong.
    fn go_on(&mut self, session: &mut Session, seen: &[u8]) -> (usize, Option<(String, bool)>) {
        match self.chunks.take(seen) {
            Ok(taken) if !self.chunks.is_whole() => (taken, None),
            Ok(taken) => (taken, Some((format!("{:?}", session.resume_chunked(&self.head, self.chunks.value())), false))),
            Err(fault) => (0, Some((format!("{:?}", session.refuse_chunked(fault)), true))),
        }
    }
}

/// A step over a whole request, in words; what it consumed, and whether it is the last. Encodes what may be answered.
fn whole(step: &Step<'_>, seen_bytes: usize) -> (String, usize, bool) {
    let (words, consumed, close) = match step {
        Step::Reply { reply, framing, consumed, close } => {
            encode_one(framing, b"", reply);
            assert!(*consumed > 0 || matches!(framing.head, Head::Http(_)));
            (format!("{reply:?} {framing:?} {close}"), *consumed, *close)
        }
        Step::Control { control, framing, consumed } => {
            for reply in [Reply::Ok, Reply::Stats(&[("name".into(), "value".into())]), Reply::Text(b"OK\r\n")] {
                encode_one(framing, b"", &reply);
            }
            assert!(*consumed > 0);
            (format!("{control:?} {framing:?}"), *consumed, false)
        }
        Step::Command { command, framing, consumed } => {
            // Names may be empty for clients of Redis alone.
            assert!(!command.key.bytes.is_empty() || matches!(framing.head, Head::Resp(_)), "a command has a key");
            assert!(*consumed > 0);
            encode_all(framing, command);
            (format!("{command:?} {:?} {framing:?}", command.value.to_vec()), *consumed, false)
        }
        other => panic!("no whole request: {other:?}"),
    };
    assert!(consumed <= seen_bytes, "{consumed} of {seen_bytes}");
    (words, consumed, close)
}

/// The step of a large store, in words, or a longer tail that it wants. A third of them finds no memory.
fn resume(session: &mut Session, bytes: &[u8], head: usize, body: usize, arena: &Arc<Arena>) -> Result<String, usize> {
    let (value, tail) = bytes[head..].split_at(body);
    if body.is_multiple_of(3) {
        let step = session.refuse(&bytes[..head], body + tail.len());
        let words = format!("{step:?}");
        let mut rest = &bytes[head..];
        while !rest.is_empty() {
            match session.step(rest) {
                Step::Skip { consumed } => rest = &rest[consumed..],
                // The last request of an HTTP conversation.
                Step::Reply { reply: Reply::Bye, close: true, consumed: 0, .. } => break,
                other => panic!("a refused value is skipped, not {other:?}"),
            }
        }
        return Ok(words);
    }
    let mut leased = Body::lease(arena, body).expect("room for one value");
    leased.write(0, value);
    let body = Arc::new(leased);
    let session_before = *session;
    let step = session.resume(&bytes[..head], &body, tail);
    if let Step::Incomplete { needed } = step {
        assert!(needed > tail.len() && needed <= limits::RESP_TAIL_BYTES_MAX, "{needed} needed of a tail of {}", tail.len());
        *session = session_before;
        return Err(needed);
    }
    if let Step::Command { consumed, .. } | Step::Reply { consumed, .. } = step {
        assert_eq!(consumed, head);
    }
    Ok(format!("{step:?}"))
}

pub fn encode_one(framing: &Framing<'_>, key: &[u8], reply: &Reply<'_>) -> usize {
    let mut output = Buffer::default();
    encode(framing, key, reply, &mut output);
    output.total_bytes()
}

/// Encodes every reply that a command may get from a shard, or from another node that fails.
fn encode_all(framing: &Framing<'_>, command: &Command<'_>) {
    let item = Item::with_cas(u64::MAX);
    let own: &[Reply<'_>] = match command.verb {
        Verb::Call(_) => &[Reply::Encoded(b":1\r\n"), Reply::Error(Error::WrongType)],
        Verb::Get(_) | Verb::Inspect => &[Reply::Item(item)],
        Verb::Store(_) => &[Reply::Stored(item), Reply::NotStored, Reply::Exists],
        Verb::Delete(_) => &[Reply::Deleted, Reply::Exists],
        Verb::Arithmetic(_) => {
            &[Reply::Number { number: u64::MAX, item, created: false }, Reply::Exists, Reply::Error(Error::NonNumeric)]
        }
        Verb::Touch(_) => &[Reply::Touched(item)],
    };
    let failures = [
        Reply::NotFound,
        Reply::Error(Error::TooLarge),
        Reply::Error(Error::OutOfMemory),
        Reply::Error(Error::Line("SERVER_ERROR x")),
    ];
    for reply in own.iter().chain(&failures) {
        assert!(encode_one(framing, command.key.bytes, reply) < 4096, "{reply:?}");
    }
}

fn front(trace: &Trace) -> usize {
    trace.steps.last().map_or(0, |(_, behind)| *behind)
}

/// Items in these tests may be this large, so that lengths above are met, too.
const ITEM_BYTES_MAX: u32 = 60_000;

/// The longest line, or the longest short line with an inline value and its end.
const NEEDED_MAX: usize = limits::MULTI_GET_LINE_BYTES_MAX + 2;
const _: () = assert!(limits::LINE_BYTES_MAX + limits::INLINE_VALUE_BYTES_MAX + 4 < NEEDED_MAX);

const SKIP: &str = "skip";
