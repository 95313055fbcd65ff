//! Commands of the registry: found by name, waited for as a whole, and sent on with their words as they came.
//!
//! ```text
//!   *4\r\n$4\r\nHSET\r\n$1\r\nh\r\n$1\r\nf\r\n$1\r\nv\r\n
//!         |------------------ value of the command ------|      its key is the first that the row of the registry names
//! ```
//!
//! A long request comes in many pieces: where the last look at it ended is remembered, so that every byte is looked at once.
//!
//! Lives here: from a request to a [`Call`]. Not here: what it does (`types`), commands that another protocol has as well (`commands`).

use arrayvec::ArrayVec;

use super::answer::Form;
use super::table::{Fan, Row};
use super::wire::{self, Bulk, Fault};
use super::{Conversation, Front, Head, LastCommand, Long, Queue, Stage, Stop, broken, framing, perform, refuse, unknown};
use crate::call::batch::reach::may_reach;
use crate::call::builtin::{NOT_AMONG_OTHERS, may_be_queued, unsupported};
use crate::call::databases::hash_tag::{self, Homes};
use crate::call::databases::records;
use crate::call::movable::Movable;
use crate::call::scripts::is_script;
use crate::call::words::{first_argument, with_words};
use crate::call::{Spec, flag, parse_integer};
use crate::command::{Call, Command, Control, Error, Question, Reply, Value, Verb};
use crate::key::{Key, NAME_REFUSED};
use crate::limits::{RESP_KEY_BYTES_MAX, SAMPLE_COUNT_MAX, call_bytes_max, item_total_bytes};
use crate::protocol::{Session, State, Step};

/// How far the arguments of a request were looked at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Scanned {
    /// Where the next one starts.
    pub at: u32,
    /// How many are left.
    pub left: u32,
}

/// The step of a command that is in the registry, or in no table at all.
pub(super) fn step<'a>(session: &mut Session, conversation: Conversation, name: &[u8], front: Front<'a>) -> Step<'a> {
    let registry = session.options.registry;
    if let Some(found) = registry.find_quick(name) {
        return call(session, conversation, found, front);
    }
    let mut lower = [0; NAME_BYTES_MAX];
    let number = lowered(name, &mut lower).and_then(|name| registry.find(name));
    match number.and_then(|number| Some((number, registry.spec(number)?))) {
        Some((_, spec)) if spec.flags & flag::INTERNAL != 0 => unknown(session, conversation, front),
        // `COMMAND` alone has a meaning.
        Some((number, spec)) if registry.is_container(number) && (front.count > 0 || spec.arity < -1) => {
            container(session, conversation, spec, front)
        }
        Some(found) => call(session, conversation, found, front),
        None if name.eq_ignore_ascii_case(b"select") => select(session, conversation, front),
        // It would have been found before, if it could be queued.
        None if super::table::find(name).is_some() => answer(session, conversation, front, Error::Line(NOT_AMONG_OTHERS)),
        None => match lowered(name, &mut lower).and_then(unsupported::reason_for) {
            Some(line) => answer(session, conversation, front, Error::Line(line)),
            None => unknown(session, conversation, front),
        },
    }
}

/// The step of `MSET`, `MGET`, `DEL` or a relative as one command, which takes effect at one moment: if its keys are ordered and have one
/// hash tag. `MSET` is refused if they have several. `None` for a command that is taken key by key.
#[inline]
pub(super) fn whole_if_ordered<'a>(
    session: &mut Session,
    conversation: Conversation,
    (row, name): (&Row, &[u8]),
    front: &Front<'a>,
) -> Option<Step<'a>> {
    let (keys, is_mset) = (&session.options.numbers.ordered, row.fan == Fan::AllOk);
    if !keys.is_on() || !hash_tag::may_be_ordered(keys, conversation.database) || front.count < if is_mset { 4 } else { 2 } {
        return None;
    }
    let is_ordered = |key: &[u8]| keys.place_of(conversation.database, key).is_some();
    match front.next() {
        Ok((first, _)) if is_ordered(first) || (is_mset && arrived(front).step_by(2).any(is_ordered)) => {}
        Ok(_) => return None,
        Err(stop) => return Some(broken(conversation, stop)),
    }
    let step = step(session, conversation, name, Front { ..*front });
    let Step::Command { command: Command { value: Value::Bytes(words), .. }, .. } = step else { return Some(step) };
    let mut homes = Homes::new(keys);
    with_words(words, front.line_end > 0, |words| {
        words.iter().skip(1).for_each(|key| homes.add_key(conversation.database, key))
    });
    // Else the caller begins anew with `conversation`.
    (is_mset || homes.finish().is_ok()).then_some(step)
}

/// The arguments that have come so far. An `MSET` in the cache may be longer than all that a connection holds, so nobody waits for more.
fn arrived<'a>(front: &Front<'a>) -> impl Iterator<Item = &'a [u8]> {
    let mut front = Front { ..*front };
    (0..front.count).map_while(move |_| {
        let (argument, behind) = match (front.line_end == 0).then(|| wire::bulk(front.input, front.at)) {
            None => front.next().ok()?,
            Some(Bulk::Known(start, length)) => (&front.input.get(start..start + length + 2)?[..length], start + length + 2),
            Some(_) => return None,
        };
        front.at = behind;
        Some(argument)
    })
}

/// The step of a command that has subcommands.
fn container<'a>(session: &mut Session, mut conversation: Conversation, spec: &'static Spec, front: Front<'a>) -> Step<'a> {
    if front.count == 0 {
        return answer(session, conversation, front, Error::Arity(spec.name));
    }
    let (subcommand, behind) = match front.next() {
        Ok(found) => found,
        Err(stop) => return broken(conversation, stop),
    };
    let registry = session.options.registry;
    let mut name = ArrayVec::<u8, { 2 * NAME_BYTES_MAX + 1 }>::new();
    let is_short = [spec.name.as_bytes(), b"|", subcommand].iter().all(|part| name.try_extend_from_slice(part).is_ok());
    name.make_ascii_lowercase();
    let number = std::str::from_utf8(&name).ok().filter(|_| is_short).and_then(|name| registry.find(name));
    match number.and_then(|number| Some((number, registry.spec(number)?))) {
        Some(found) => call(session, conversation, found, front),
        None => {
            let words = &front.input[front.name_at..behind];
            let head = Head::new(Form::UnknownSubcommand, conversation.resp3, conversation.take_quiet());
            let head = head.worded(front.line_end == 0);
            refuse(session, conversation, head, words, Front { at: behind, count: front.count - 1, ..front })
        }
    }
}

/// The step of a command of the registry, once all of it is there.
fn call<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    (number, spec): (u16, &'static Spec),
    front: Front<'a>,
) -> Step<'a> {
    session.last = LastCommand::call(number);
    let (words, arity) = (i64::from(front.count) + 1, i64::from(spec.arity));
    if (arity >= 0 && words != arity) || words < -arity {
        return answer(session, conversation, front, Error::Arity(spec.name));
    }
    // A dump holds a whole collection, which may be longer than an item.
    let item_bytes_max = session.options.item_bytes_max;
    let bytes_max = if spec.name == "restore" { call_bytes_max(item_bytes_max) } else { item_bytes_max as usize };
    let end = match scan(session, conversation, &front, bytes_max) {
        Scan::Whole(end) => end,
        Scan::Step(step) => return step,
    };
    let is_line = front.line_end > 0;
    let value = &front.input[front.name_at..end];
    let consumed = if is_line { front.line_end } else { end };
    let quiet = conversation.take_quiet();
    let queue = if let Queue::Open(count) = conversation.queue { Queue::Open(count + 1) } else { conversation.queue };
    let is_tracked = (spec.flags & flag::READONLY != 0 || is_script(spec)) && conversation.tracks.is_next();
    if conversation.queue == Queue::No && !spec.name.starts_with("client|") {
        conversation.tracks = conversation.tracks.behind();
    }
    let is_queued = conversation.queue != Queue::No;
    let is_alone = || records::is_delete(spec) || crate::call::losers::are_reached_by(spec);
    if (spec.flags & flag::SERVER != 0 && !(is_queued && may_be_queued(spec))) || (is_queued && is_alone()) {
        return question(session, conversation, spec.name, (value, is_line), quiet, consumed);
    }
    let framing = framing(Head::new(Form::Raw, conversation.resp3, quiet), b"");
    let (first, has_more_keys) = keys(spec, value, is_line, words as usize);
    let database = if is_queued { conversation.queue_database } else { conversation.database };
    let Some(key) = Key::named(first, database) else {
        conversation.lose_transaction();
        session.state = State::Resp(Conversation { stage: Stage::Start, ..conversation });
        return Step::Reply { reply: Reply::Error(Error::Line(NAME_REFUSED)), framing, consumed, close: false };
    };
    session.state = State::Resp(Conversation { stage: Stage::Start, queue, ..conversation });
    let call = Call {
        number,
        writes: spec.flags & flag::WRITE != 0 || (is_script(spec) && spec.flags & flag::READONLY == 0),
        is_resp3: conversation.resp3,
        has_more_keys: has_more_keys || may_reach(spec) || records::is_delete(spec),
        may_wait: spec.flags & flag::BLOCKING != 0 && (has_more_keys || asks_to_wait(spec, value, is_line)),
        is_message: spec.flags & flag::PUBSUB != 0,
        is_queued,
        is_first: conversation.queue == Queue::Open(0),
        is_line,
        is_tracked,
        is_heavy: spec.flags & flag::FAST == 0,
        is_long: spec.flags & flag::SAMPLES != 0 && words > 2 && is_long_sample(value, is_line),
        database,
    };
    Step::Command { command: Command { key, verb: Verb::Call(call), value: Value::Bytes(value) }, framing, consumed }
}

/// The step of a `SELECT` behind `MULTI`.
#[cold]
fn select<'a>(session: &mut Session, mut conversation: Conversation, front: Front<'a>) -> Step<'a> {
    if front.count != 1 {
        return answer(session, conversation, front, Error::Arity("select"));
    }
    let end = match scan(session, conversation, &front, session.options.item_bytes_max as usize) {
        Scan::Whole(end) => end,
        Scan::Step(step) => return step,
    };
    let (words, is_line, quiet) = (&front.input[front.name_at..end], front.line_end > 0, conversation.take_quiet());
    // A wrong number gets its error from `EXEC`, as in Redis.
    let number = with_words(words, is_line, |words| wire::number(words.get(1)?));
    if let Some(number) = number.filter(|number| (0..session.options.databases.into()).contains(number)) {
        conversation.queue_database = session.options.numbers.place_of(number as u8);
    }
    question(session, conversation, "select", (words, is_line), quiet, end)
}

/// The step of `SUBSCRIBE`, `WATCH` and their relatives, which may be as long as a command of the registry.
pub(super) fn names<'a>(session: &mut Session, conversation: Conversation, row: &'static Row, front: Front<'a>) -> Step<'a> {
    let end = match scan(session, conversation, &front, session.options.item_bytes_max as usize) {
        Scan::Whole(end) => end,
        Scan::Step(step) => return step,
    };
    let conversation = Conversation { stage: Stage::Start, ..conversation };
    let request = (&front.input[front.name_at..end], front.line_end > 0);
    perform(session, conversation, row, (ArrayVec::new(), front.count, Value::EMPTY), request, end)
}

/// Whether the connection executes a command behind `MULTI` itself, after the commands on keys (`runtime::connection::redis::txn::postponed`).
/// Commands that change how later ones are answered or tracked would come too late there.
fn is_postponed(name: &str) -> bool {
    let is_about_others = ["client|tracking", "client|caching"].contains(&name);
    name == "select" || (!is_about_others && ["client|", "pubsub|", "cluster|"].iter().any(|family| name.starts_with(family)))
}

/// The step of a command that is about no key: for the node, or the connection. Behind `MULTI` it is postponed, or else the transaction is
/// lost with it.
fn question<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    name: &'static str,
    (words, is_line): (&'a [u8], bool),
    quiet: bool,
    consumed: usize,
) -> Step<'a> {
    let (is_resp3, database) = (conversation.resp3, conversation.database);
    let is_refused = conversation.queue != Queue::No && !is_postponed(name);
    if is_refused {
        conversation.lose_transaction();
    }
    session.state = State::Resp(Conversation { stage: Stage::Start, ..conversation });
    if is_refused {
        let framing = framing(Head::new(Form::Flag, is_resp3, quiet), b"");
        return Step::Reply { reply: Reply::Error(Error::Line(NOT_AMONG_OTHERS)), framing, consumed, close: false };
    }
    let control = Control::Server(Question { name, words, is_line, is_resp3, database });
    Step::Control { control, framing: framing(Head::new(Form::Raw, is_resp3, quiet), b""), consumed }
}

/// The first key of a request, or one that is longer than any, and whether there are more. Where the keys cannot be told, the command says so
/// itself.
fn keys<'a>(spec: &Spec, value: &'a [u8], is_line: bool, count: usize) -> (&'a [u8], bool) {
    if spec.has_first_key_only() {
        return (first_argument(value, is_line).unwrap_or_default(), false);
    }
    with_words(value, is_line, |words| {
        let (mut first, mut found, mut too_long) = (None, 0, None);
        let word = |at: usize| words.get(at).copied().unwrap_or(b"");
        let told = spec.each_key(count, word, |at| {
            first = first.or(Some(at));
            too_long = too_long.or(Some(at).filter(|&at| word(at).len() > RESP_KEY_BYTES_MAX));
            found += 1;
        });
        let key = too_long.or(first).filter(|_| told.is_ok()).and_then(|at| words.get(at));
        key.map_or((NO_KEY, false), |&key| (key, found > 1))
    })
}

/// False for a read of a stream without `BLOCK`: it takes the way of any other command to its key.
fn asks_to_wait(spec: &Spec, value: &[u8], is_line: bool) -> bool {
    Movable::of(spec.flags) != Some(Movable::Streams)
        || with_words(value, is_line, |words| words.iter().any(|word| word.eq_ignore_ascii_case(b"block")))
}

/// Whether so many random elements are asked for, with repetition, that their answer is made in slices.
#[cold]
fn is_long_sample(value: &[u8], is_line: bool) -> bool {
    let count = with_words(value, is_line, |words| words.get(2).and_then(|count| parse_integer(count)));
    count.is_some_and(|count| count < -(SAMPLE_COUNT_MAX as i64) && count > i64::MIN / 2)
}

/// The result of scanning the arguments of a request.
enum Scan<'a> {
    /// All of them are there, up to here.
    Whole(usize),
    /// They are not, or one is wrong.
    Step(Step<'a>),
}

/// Looks at the arguments that have come since the last time.
fn scan<'a>(session: &mut Session, conversation: Conversation, front: &Front<'a>, item_bytes_max: usize) -> Scan<'a> {
    if front.line_end > 0 {
        return Scan::Whole(front.line_end);
    }
    let mut scanned = match conversation.stage {
        Stage::Call(scanned) => scanned,
        _ => Scanned { at: front.at as u32, left: front.count },
    };
    let whole = |session: &mut Session, scanned: Scanned, needed: usize| {
        if needed > call_bytes_max(session.options.item_bytes_max) {
            return broken(conversation, Stop::Broken(Fault::Long, front.input.len()));
        }
        session.state = State::Resp(Conversation { stage: Stage::Call(scanned), ..conversation });
        Step::Incomplete { needed }
    };
    while scanned.left > 0 {
        let at = scanned.at as usize;
        match wire::bulk(front.input, at) {
            Bulk::Part(needed) => return Scan::Step(whole(session, scanned, needed)),
            Bulk::Wrong(fault, behind) => return Scan::Step(broken(conversation, Stop::Broken(fault, behind))),
            Bulk::Known(start, length) if item_total_bytes(0, length) > item_bytes_max => {
                return Scan::Step(too_long(session, conversation, scanned, (start, length), front));
            }
            Bulk::Known(start, length) if front.input.len() < start + length + 2 => {
                return Scan::Step(whole(session, scanned, start + length + 2));
            }
            Bulk::Known(start, length) => scanned = Scanned { at: (start + length + 2) as u32, left: scanned.left - 1 },
        }
    }
    Scan::Whole(scanned.at as usize)
}

/// The step of a request with an argument that no item could hold. It and those behind it are dropped.
#[cold]
fn too_long<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    scanned: Scanned,
    (start, length): (usize, usize),
    front: &Front<'a>,
) -> Step<'a> {
    let quiet = conversation.take_quiet();
    conversation.lose_transaction();
    let stage = if scanned.left > 1 { Stage::Drop { left: scanned.left - 1 } } else { Stage::Start };
    session.swallow(length as u64 + 2, crate::protocol::Resume::Resp(Conversation { stage, ..conversation }));
    let framing = framing(Head::new(Form::Flag, conversation.resp3, quiet), b"");
    debug_assert!(start <= front.input.len());
    Step::Reply { reply: Reply::Error(Error::TooLarge), framing, consumed: start, close: false }
}

/// Whether a client that listens to channels may ask for this in RESP2.
pub(super) fn may_be_asked_by_listeners(name: &[u8]) -> bool {
    let names: [&[u8]; 9] = [
        b"subscribe",
        b"unsubscribe",
        b"psubscribe",
        b"punsubscribe",
        b"ssubscribe",
        b"sunsubscribe",
        b"ping",
        b"quit",
        b"reset",
    ];
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

/// The step of a request that a client may not make while it listens to channels.
pub(super) fn refuse_listener<'a>(
    session: &mut Session,
    conversation: Conversation,
    name: &[u8],
    front: Front<'a>,
) -> Step<'a> {
    let registry = session.options.registry;
    let mut lower = [0; NAME_BYTES_MAX];
    let number = lowered(name, &mut lower).and_then(|name| registry.find(name));
    let known = number.and_then(|number| registry.spec(number)).map(|spec| spec.name);
    let name = known.or_else(|| super::table::find(name).map(|row| row.name)).unwrap_or("this");
    answer(session, conversation, front, Error::Listening(name))
}

/// The step of a request that is refused before its arguments are looked at.
fn answer<'a>(session: &mut Session, mut conversation: Conversation, front: Front<'a>, error: Error) -> Step<'a> {
    let head = Head::new(Form::Flag, conversation.resp3, conversation.take_quiet());
    let mut step = refuse(session, conversation, head, b"", Front { long: Long::Ahead, ..front });
    if let Step::Reply { reply, .. } = &mut step {
        *reply = Reply::Error(error);
    }
    step
}

/// A name in small letters; `None` if it is longer than any, or no text.
fn lowered<'b>(name: &[u8], buffer: &'b mut [u8]) -> Option<&'b str> {
    let lower = buffer.get_mut(..name.len()).filter(|_| name.len() <= NAME_BYTES_MAX)?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    std::str::from_utf8(lower).ok()
}

/// Where a command without keys is executed does not matter.
const NO_KEY: &[u8] = b"-";
/// Longest name of a command, and of a subcommand.
const NAME_BYTES_MAX: usize = 32;
