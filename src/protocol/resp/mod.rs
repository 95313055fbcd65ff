//! RESP, the protocol of Redis and Valkey: their clients share the items of the other protocols.
//!
//! ```text
//!   *3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nhello\r\n      one step over a whole request
//!   |------------- head --------------|body|tail|      a value above INLINE_VALUE_BYTES_MAX: `Step::Body`; words behind it are the tail
//!
//!   *3\r\n$4\r\nMGET\r\n $1\r\na\r\n $1\r\nb\r\n        several keys: one step per key, as soon as that key is there
//!   |-------- step 1 ----------| |- 2 -|               the conversation remembers how many are left
//! ```
//!
//! Rules easily missed: a request begins with `*`, or it is a line. Nothing of a request is kept that is not needed to answer it: arguments
//! of an unknown command are dropped as they come, a million keys of MGET need the memory of one. A broken frame is answered and the
//! connection closed, for nobody knows where the next request begins.
//!
//! Lives here: where a conversation stands, from bytes to calls. Not here: frames (`wire`), which commands there are (`table`), what
//! they mean (`commands`), answers (`answer`).
//! The protocol is that of redis.io, *RESP protocol description*; borders and order of checks those of Redis 7.0, `networking.c`.

mod answer;
mod calls;
pub(super) mod claim;
mod commands;
pub(super) mod fast_path;
mod gather;
mod last;
pub(crate) mod preview;
pub(crate) mod quick;
pub mod table;
mod tracking;
mod wire;

use arrayvec::ArrayVec;

pub use self::answer::{Head, Part, put_bulk, put_integer, put_map, put_number};
pub(super) use self::answer::{encode, encode_value};
pub(super) use self::claim::{Claim, claim};
pub(crate) use self::commands::{ABORTED, ABORTED_COUNT};
pub(crate) use self::fast_path::queued_set;
pub use self::gather::Gathered;
pub(super) use self::last::LastCommand;
pub use self::tracking::Tracks;
pub use self::wire::Args;

use self::answer::Form;
use self::commands::{Action, Call, Refusal, WORDS_MAX};
use self::table::{Fan, ROWS, Row, row_of};
use self::wire::{Bulk, Fault, Header, Word};
use super::{Framing, Resume, Session, State, Step};
use crate::call::Protocol;
use crate::call::databases::{Databases, swapped};
use crate::command::{Error, Reply, Value};
use crate::key::NAME_REFUSED;
use crate::limits::{
    INLINE_VALUE_BYTES_MAX, RESP_ARGUMENT_BYTES_MAX, RESP_ARGUMENTS_MAX, RESP_KEY_BYTES_MAX, RESP_LINE_BYTES_MAX,
    RESP_REQUEST_BYTES_MAX, RESP_TAIL_BYTES_MAX, item_total_bytes,
};

/// Where a conversation stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conversation {
    /// It speaks RESP3.
    resp3: bool,
    /// `CLIENT REPLY`.
    quiet: Quiet,
    /// `SELECT`.
    database: u8,
    /// `MULTI`.
    queue: Queue,
    /// The database of the next queued command: a queued `SELECT` takes effect only with its transaction.
    queue_database: u8,
    /// The last transaction has commands that the connection executes itself.
    pub(super) has_postponed: bool,
    /// Keys are watched.
    watches: bool,
    /// It listens to channels.
    listens: bool,
    /// `CLIENT TRACKING`.
    tracks: Tracks,
    stage: Stage,
}

/// Which answers are not wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quiet {
    /// All are wanted.
    No,
    /// Not that of the next command.
    Next,
    /// None is.
    Yes,
}

/// The transaction state: whether commands are executed or queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Queue {
    /// They are executed.
    No,
    /// They are queued, behind so many.
    Open(u32),
    /// The same, and one of them was refused: none will be executed.
    Broken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// In front of a request.
    Start,
    /// Within the arguments of a command that is taken key by key.
    Keys(Keys),
    /// Within arguments that are dropped.
    Drop { left: u32 },
    /// Still in front of a request, of which some arguments were seen to be whole.
    Call(calls::Scanned),
}

/// The remainder of a command that is parsed key by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Keys {
    row: u8,
    /// Its answers are not wanted.
    quiet: bool,
    /// The first argument is the value of a key that was refused, and is dropped.
    drops: bool,
    /// Arguments.
    left: u32,
    /// Bytes of the line that holds them; 0 where they are framed.
    line_bytes: u32,
}

/// A value above `INLINE_VALUE_BYTES_MAX`, where it is.
#[derive(Clone, Copy)]
enum Long<'a> {
    /// Still to come.
    Ahead,
    /// Received elsewhere; this has come behind it.
    Here(Value<'a>, &'a [u8]),
    /// There was no memory for it.
    Lost,
}

/// A request as far as its command is known.
struct Front<'a> {
    input: &'a [u8],
    /// Where its name starts, with its length.
    name_at: usize,
    /// Where the next argument starts.
    at: usize,
    /// Arguments from there on.
    count: u32,
    /// Where its line ends, the line end included; 0 where it is framed.
    line_end: usize,
    long: Long<'a>,
}

impl Conversation {
    /// That of a new connection.
    pub(super) const NEW: Self = Self {
        resp3: false,
        quiet: Quiet::No,
        database: 0,
        queue: Queue::No,
        queue_database: 0,
        has_postponed: false,
        watches: false,
        listens: false,
        tracks: Tracks::No,
        stage: Stage::Start,
    };

    /// That of a new connection to the database 0 of clients.
    pub(super) fn new(numbers: &Databases) -> Self {
        Self { database: numbers.place_of(0), ..Self::NEW }
    }

    /// Two databases were exchanged.
    pub(super) fn swap(&mut self, (one, other): (u8, u8)) {
        [self.database, self.queue_database] = [self.database, self.queue_database].map(|place| swapped(place, (one, other)));
    }

    /// Which version of the protocol it is in.
    pub(super) fn protocol(&self) -> Protocol {
        if self.resp3 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    pub(super) fn set_listening(&mut self, listens: bool) {
        self.listens = listens;
    }

    pub(super) fn track(&mut self, tracks: Tracks) {
        self.tracks = tracks;
    }

    pub(super) fn tracks(&self) -> Tracks {
        self.tracks
    }

    #[inline]
    pub(super) fn database(&self) -> u8 {
        self.database
    }

    /// Whether nothing is unusual about it.
    #[inline]
    fn is_plain(&self) -> bool {
        self.quiet == Quiet::No && self.queue == Queue::No && !self.listens && self.tracks == Tracks::No
    }

    #[inline]
    fn head(&self, form: Form) -> Head {
        Head::new(form, self.resp3, false)
    }

    /// A command is refused before it is queued: of a transaction, none will be executed.
    pub(super) fn lose_transaction(&mut self) {
        if self.queue != Queue::No {
            self.queue = Queue::Broken;
        }
    }

    /// Whether the answer of the command that begins is not wanted.
    fn take_quiet(&mut self) -> bool {
        let quiet = self.quiet != Quiet::No;
        if self.quiet == Quiet::Next {
            self.quiet = Quiet::No;
        }
        quiet
    }
}

/// The state of a connection that other clients see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Told {
    /// It speaks RESP3.
    pub is_resp3: bool,
    /// Its database.
    pub database: u8,
    /// How many commands are queued; `None` outside of a transaction.
    pub queued: Option<u32>,
}

impl Conversation {
    /// The state that other clients see.
    pub(super) fn told(&self) -> Told {
        let queued = match self.queue {
            Queue::No => None,
            Queue::Open(count) => Some(count),
            Queue::Broken => Some(0),
        };
        Told { is_resp3: self.resp3, database: self.database, queued }
    }

    /// The same in RESP3, or in RESP2.
    pub(super) fn speaking(self, resp3: bool) -> Self {
        Self { resp3, ..self }
    }
}

/// One step from the front of the input.
#[inline]
pub(super) fn step<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8]) -> Step<'a> {
    match conversation.stage {
        Stage::Call(_) => request(session, conversation, input, Long::Ahead),
        Stage::Start => match quick::step(session, conversation, input) {
            Some(step) => step,
            None => request(session, conversation, input, Long::Ahead),
        },
        Stage::Keys(keys) => match keys.drops {
            true => drop_argument(session, conversation.behind(Keys { drops: false, left: keys.left - 1, ..keys }), input),
            false => next_key(session, conversation, keys, front_of_keys(keys, input, Long::Ahead)),
        },
        Stage::Drop { left } => {
            let stage = if left > 1 { Stage::Drop { left: left - 1 } } else { Stage::Start };
            drop_argument(session, Conversation { stage, ..conversation }, input)
        }
    }
}

/// The step of a large store whose value has arrived: `head` as [`Step::Body`] asked. `Incomplete` asks for a longer tail.
pub(super) fn resume<'a>(
    session: &mut Session,
    conversation: Conversation,
    head: &'a [u8],
    value: Value<'a>,
    tail: &'a [u8],
) -> Step<'a> {
    let long = if let Value::Dropped { .. } = value { Long::Lost } else { Long::Here(value, tail) };
    match conversation.stage {
        Stage::Keys(keys) => next_key(session, conversation, keys, front_of_keys(keys, head, long)),
        _ => request(session, conversation, head, long),
    }
}

#[inline]
fn framing(head: Head, words: &[u8]) -> Framing<'_> {
    Framing { head: super::Head::Resp(head), words }
}

/// The step of a request at the front of the input.
fn request<'a>(session: &mut Session, conversation: Conversation, input: &'a [u8], long: Long<'a>) -> Step<'a> {
    let read = if input[0] == b'*' { framed(input) } else { inline(input) };
    let (name, front) = match read {
        Ok(Some((name, front))) => (name, Front { long, ..front }),
        Ok(None) => {
            let consumed = match wire::header(input, 0) {
                Header::Number(_, behind) if input[0] == b'*' => behind,
                _ => wire::line(input).map_or(input.len(), |(_, behind)| behind),
            };
            return Step::Skip { consumed };
        }
        Err(step) => return broken(conversation, step),
    };
    // Only the tables write a subcommand as `config|get`.
    if name.contains(&b'|') {
        return unknown(session, conversation, front);
    }
    if conversation.listens && !conversation.resp3 && !calls::may_be_asked_by_listeners(name) {
        return calls::refuse_listener(session, conversation, name, front);
    }
    let (is_queueing, is_tracked) = (conversation.queue != Queue::No, conversation.tracks != Tracks::No);
    let is_taken = |row: &&Row| {
        (row.words_max == 0 || front.count <= row.words_max.into())
            && (!is_queueing || row.is_at_once())
            && (!is_tracked || row.flags & table::READONLY == 0)
    };
    let Some(row) = table::find(name).filter(is_taken) else {
        return calls::step(session, conversation, name, front);
    };
    if row.fan != Fan::One
        && let Some(step) = calls::whole_if_ordered(session, conversation, (row, name), &front)
    {
        return step;
    }
    if !row.is_container() || front.count == 0 {
        return call(session, conversation, row, front);
    }
    match front.next() {
        Ok((subcommand, at)) => match table::find_in(row, subcommand) {
            Some(row) => call(session, conversation, row, Front { at, count: front.count - 1, ..front }),
            // Most of them are the registry's.
            None => calls::step(session, conversation, name, front),
        },
        Err(stop) => broken(conversation, stop),
    }
}

/// Why a request cannot be read further now.
enum Stop {
    /// So many bytes are needed.
    Incomplete(usize),
    /// The frame is wrong, up to here.
    Broken(Fault, usize),
    /// The line is refused in these words, up to here, and the conversation goes on.
    Line(&'static str, usize),
}

type Named<'a> = Result<Option<(&'a [u8], Front<'a>)>, Stop>;

/// The name of a framed request; `None` if there is nothing in it.
fn framed(input: &[u8]) -> Named<'_> {
    let (words, name_at) = match wire::header(input, 0) {
        Header::Part(needed) => return Err(Stop::Incomplete(needed)),
        Header::Long => return Err(Stop::Broken(Fault::LongCount, RESP_LINE_BYTES_MAX + 1)),
        Header::Number(..=0, _) => return Ok(None),
        Header::Number(words @ 1..=RESP_ARGUMENTS_MAX, behind) => (words as u32, behind),
        Header::Number(_, behind) | Header::Wrong(behind) => return Err(Stop::Broken(Fault::Count, behind)),
    };
    let front = |at| Front { input, name_at, at, count: words - 1, line_end: 0, long: Long::Ahead };
    match wire::bulk(input, name_at) {
        Bulk::Part(needed) => Err(Stop::Incomplete(needed)),
        Bulk::Wrong(fault, behind) => Err(Stop::Broken(fault, behind)),
        // No command has such a name: it is dropped with its arguments, and its beginning is shown.
        Bulk::Known(start, length) if length > RESP_ARGUMENT_BYTES_MAX => match input.len() < start + SHOWN_BYTES {
            true => Err(Stop::Incomplete(start + SHOWN_BYTES)),
            false => Ok(Some((b"", Front { count: words, ..front(name_at) }))),
        },
        Bulk::Known(start, length) => match input.len() < start + length + 2 {
            true => Err(Stop::Incomplete(start + length + 2)),
            false => Ok(Some((&input[start..start + length], front(start + length + 2)))),
        },
    }
}

/// The name of a request in a line; `None` if the line is empty.
fn inline(input: &[u8]) -> Named<'_> {
    let Some((line, line_end)) = wire::line(&input[..input.len().min(RESP_LINE_BYTES_MAX + 2)]) else {
        // As many bytes as are looked at: a line is as long however it was cut.
        return Err(match input.len() >= RESP_LINE_BYTES_MAX + 2 {
            true => Stop::Broken(Fault::LongLine, RESP_LINE_BYTES_MAX + 1),
            false => Stop::Incomplete(input.len() + 1),
        });
    };
    let count = match wire::words(line) {
        Ok(0) => return Ok(None),
        Ok(count) => count,
        Err(Word::Unbalanced) => return Err(Stop::Broken(Fault::Quotes, line_end)),
        Err(_) => return Err(Stop::Line(LINE_REFUSED, line_end)),
    };
    let Word::Found(start, end, behind) = wire::word(line) else { return Ok(None) };
    let name = &line[start..end];
    // Somebody's browser: nothing that a page could make use of is answered.
    if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
        return Err(Stop::Broken(Fault::LongLine, 0));
    }
    Ok(Some((name, Front { input, name_at: 0, at: behind, count: count - 1, line_end, long: Long::Ahead })))
}

impl<'a> Front<'a> {
    /// Bytes that belong to a request that has been read to its end: those of its line, or up to the next argument.
    fn end(&self) -> usize {
        if self.line_end > 0 { self.line_end } else { self.at }
    }

    /// The next argument, which is short, and where the one behind it starts.
    fn next(&self) -> Result<(&'a [u8], usize), Stop> {
        if self.line_end > 0 {
            return Ok(match wire::word(&self.input[self.at..self.line_end]) {
                Word::Found(start, end, behind) => (&self.input[self.at + start..self.at + end], self.at + behind),
                _ => (b"", self.at),
            });
        }
        match wire::bulk(self.input, self.at) {
            Bulk::Part(needed) => Err(Stop::Incomplete(needed)),
            Bulk::Wrong(fault, behind) => Err(Stop::Broken(fault, behind)),
            Bulk::Known(start, length) => {
                // As much as is shown is enough of one that is too long.
                let taken = length.min(SHOWN_BYTES);
                let behind = if length > taken { start + taken } else { start + length + 2 };
                if self.input.len() < behind {
                    return Err(Stop::Incomplete(behind));
                }
                Ok((&self.input[start..start + taken], if length > taken { self.at } else { behind }))
            }
        }
    }
}

/// The step of a request that cannot be read further.
fn broken<'a>(conversation: Conversation, stop: Stop) -> Step<'a> {
    match stop {
        Stop::Incomplete(needed) => Step::Incomplete { needed },
        Stop::Broken(_, 0) => {
            let framing = framing(conversation.head(Form::Raw), b"");
            Step::Reply { reply: Reply::Bye, framing, consumed: 1, close: true }
        }
        Stop::Broken(fault, consumed) => {
            let (number, byte) = fault.number();
            let head = conversation.head(Form::Protocol).with(u32::from_le_bytes([number, byte, 0, 0]));
            Step::Reply { reply: Reply::Text(b""), framing: framing(head, b""), consumed, close: true }
        }
        Stop::Line(line, consumed) => {
            let framing = framing(conversation.head(Form::Error), b"");
            Step::Reply { reply: Reply::Text(line.as_bytes()), framing, consumed, close: false }
        }
    }
}

/// The step of a request that is refused before its arguments are looked at; they are dropped as they come. A transaction is lost with it.
fn refuse<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    head: Head,
    words: &'a [u8],
    front: Front<'a>,
) -> Step<'a> {
    conversation.lose_transaction();
    let stage = if front.line_end == 0 && front.count > 0 { Stage::Drop { left: front.count } } else { Stage::Start };
    session.state = State::Resp(Conversation { stage, ..conversation });
    Step::Reply { reply: Reply::Text(b""), framing: framing(head, words), consumed: front.end(), close: false }
}

/// The step of a command that is not in the table. As many of its arguments are waited for as are shown.
fn unknown<'a>(session: &mut Session, mut conversation: Conversation, front: Front<'a>) -> Step<'a> {
    let (mut at, mut shown) = (front.at, 0);
    for _ in 0..front.count {
        if shown >= SHOWN_BYTES || front.line_end > 0 {
            break;
        }
        match (Front { at, ..front }).next() {
            Ok((_, behind)) if behind == at => {
                // Longer than what is shown of all.
                if let Bulk::Known(start, _) = wire::bulk(front.input, at) {
                    at = start + SHOWN_BYTES;
                }
                break;
            }
            Ok((argument, behind)) => {
                shown += argument.len() + 3;
                at = behind;
            }
            Err(stop) => return broken(conversation, stop),
        }
    }
    let words = &front.input[front.name_at..if front.line_end > 0 { front.line_end } else { at }];
    let quiet = conversation.take_quiet();
    let head = Head::new(Form::Unknown, conversation.resp3, quiet).worded(front.line_end == 0);
    refuse(session, conversation, head, words, front)
}

/// Drops the argument at the front of the input.
fn drop_argument<'a>(session: &mut Session, behind: Conversation, input: &'a [u8]) -> Step<'a> {
    match wire::bulk(input, 0) {
        Bulk::Part(needed) => Step::Incomplete { needed },
        Bulk::Wrong(fault, at) => broken(behind, Stop::Broken(fault, at)),
        Bulk::Known(start, length) => {
            session.swallow(length as u64 + 2, Resume::Resp(behind));
            Step::Skip { consumed: start }
        }
    }
}

/// The step of a command of the table.
fn call<'a>(session: &mut Session, conversation: Conversation, row: &'static Row, front: Front<'a>) -> Step<'a> {
    session.last = LastCommand::row(row_of(row));
    let is_pair = row.fan == Fan::AllOk;
    if !row.takes(front.count + 1 + u32::from(row.name.contains('|'))) || (is_pair && !front.count.is_multiple_of(2)) {
        if row.name == "exec" && conversation.queue != Queue::No {
            return preview::refuse_exec(session, conversation, front);
        }
        let mut conversation = conversation;
        let quiet = conversation.take_quiet();
        let head = Head::new(Form::Arity, conversation.resp3, quiet).with(row_of(row));
        return refuse(session, conversation, head, b"", front);
    }
    if row.takes_names() {
        return calls::names(session, conversation, row, front);
    }
    if row.fan == Fan::One {
        return whole(session, conversation, row, front);
    }
    let mut conversation = conversation;
    let quiet = conversation.take_quiet();
    let line_bytes = front.line_end.saturating_sub(front.at) as u32;
    let keys = Keys { row: row_of(row) as u8, quiet, drops: false, left: front.count, line_bytes };
    let is_single = front.count == 1 + u32::from(is_pair);
    let step = next_key(session, conversation, keys, front);
    begin(step, row, keys, is_single)
}

/// The first step of a command that is taken key by key: an array begins with it, or it is the only one.
fn begin<'a>(mut step: Step<'a>, row: &Row, keys: Keys, is_single: bool) -> Step<'a> {
    if let Step::Command { framing, .. } | Step::Reply { framing, .. } = &mut step
        && let super::Head::Resp(head) = &mut framing.head
        && head.form != Form::Protocol
    {
        match row.fan {
            Fan::Each => *head = head.beginning(keys.left),
            _ if is_single && row_of(row) != const { table::place_of("touch") } => *head = head.alone(),
            _ => {}
        }
    }
    step
}

/// A request of which the next thing is an argument of a command that is taken key by key.
fn front_of_keys<'a>(keys: Keys, input: &'a [u8], long: Long<'a>) -> Front<'a> {
    Front { input, name_at: 0, at: 0, count: keys.left, line_end: keys.line_bytes as usize, long }
}

/// The step of the next key of a command, and of its value if it has one.
fn next_key<'a>(session: &mut Session, conversation: Conversation, keys: Keys, front: Front<'a>) -> Step<'a> {
    let row = &ROWS[usize::from(keys.row)];
    if front.line_end > 0 {
        return next_word(session, conversation, keys, front);
    }
    let (key_at, key_bytes) = match wire::bulk(front.input, front.at) {
        Bulk::Part(needed) => return Step::Incomplete { needed },
        Bulk::Wrong(fault, behind) => return broken(conversation, Stop::Broken(fault, behind)),
        Bulk::Known(start, length) => (start, length),
    };
    // One byte more than a key has is enough to refuse it.
    let taken = key_bytes.min(RESP_KEY_BYTES_MAX + 1);
    let is_long = key_bytes > RESP_KEY_BYTES_MAX;
    let key_end = if is_long { key_at + taken } else { key_at + key_bytes + 2 };
    if front.input.len() < key_end {
        return Step::Incomplete { needed: key_end };
    }
    let key = &front.input[key_at..key_at + taken];
    let pair = row.fan == Fan::AllOk;
    let left = front.count - 1 - u32::from(pair);
    if is_long {
        let behind = Keys { left: left + u32::from(pair), drops: pair, ..keys };
        let step = key_step(session, conversation, (row, keys, left == 0), (key, Value::EMPTY), key_at);
        session.swallow(key_bytes as u64 + 2, Resume::Resp(conversation.behind(behind)));
        return step;
    }
    let behind = Keys { left, ..keys };
    if !pair {
        let step = key_step(session, conversation, (row, keys, left == 0), (key, Value::EMPTY), key_end);
        session.state = State::Resp(conversation.behind(behind));
        return step;
    }
    match value_at(session, &front, key_end, key.len()) {
        ValueStart::Stop(stop) => broken(conversation, stop),
        ValueStart::Body(step) => step,
        ValueStart::Value(value, end) => {
            let step = key_step(session, conversation, (row, keys, left == 0), (key, value), end);
            session.state = State::Resp(conversation.behind(behind));
            step
        }
        ValueStart::Dropped(bytes, start, rest) => {
            let value = Value::Dropped { bytes };
            let step = key_step(session, conversation, (row, keys, left == 0), (key, value), start);
            session.swallow(rest, Resume::Resp(conversation.behind(behind)));
            step
        }
    }
}

impl Conversation {
    /// The conversation behind one key of a command.
    fn behind(self, keys: Keys) -> Self {
        Self { stage: if keys.left > 0 { Stage::Keys(keys) } else { Stage::Start }, ..self }
    }
}

/// As `next_key`, for a request in a line.
fn next_word<'a>(session: &mut Session, conversation: Conversation, keys: Keys, front: Front<'a>) -> Step<'a> {
    let row = &ROWS[usize::from(keys.row)];
    let pair = row.fan == Fan::AllOk;
    let (key, mut at) = front.next().unwrap_or((b"", front.at));
    let mut value: &[u8] = b"";
    if pair {
        (value, at) = Front { at, ..front }.next().unwrap_or((b"", at));
    }
    let left = front.count - 1 - u32::from(pair);
    let consumed = if left == 0 { front.line_end } else { at };
    let behind = Keys { left, line_bytes: (front.line_end - consumed) as u32, ..keys };
    let key = &key[..key.len().min(RESP_KEY_BYTES_MAX + 1)];
    let step = key_step(session, conversation, (row, keys, left == 0), (key, Value::Bytes(value)), consumed);
    session.state = State::Resp(conversation.behind(behind));
    step
}

/// The step of one key of a command.
fn key_step<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    (row, keys, last): (&'static Row, Keys, bool),
    (key, value): (&'a [u8], Value<'a>),
    consumed: usize,
) -> Step<'a> {
    let mut words = ArrayVec::new();
    words.push(key);
    let count = 1 + u32::from(row.fan == Fan::AllOk);
    let options = session.options;
    let call = &mut Call { words, count, value, request: b"", is_line: false, options, conversation: &mut conversation };
    let action = (row.plan)(call);
    let head = |form| {
        let head = Head::new(form, conversation.resp3, keys.quiet).followed(!last);
        if row.fan == Fan::Each {
            return head;
        }
        let head = head.part(row.fan == Fan::Sum, last);
        if last { head.with(keys.row.into()) } else { head }
    };
    match action {
        Ok(Action::Command(command, form)) => Step::Command { command, framing: framing(head(form), b""), consumed },
        Ok(Action::Answer(reply, form) | Action::Loud(reply, form) | Action::Last(reply, form)) => {
            Step::Reply { reply, framing: framing(head(form), b""), consumed, close: false }
        }
        Ok(Action::Control(control, form)) => Step::Control { control, framing: framing(head(form), b""), consumed },
        Err(Refusal::Line(line)) => Step::Reply {
            reply: Reply::Error(Error::Line(line)),
            framing: framing(head(Form::Flag), b""),
            consumed,
            close: false,
        },
        Ok(Action::Nothing) | Err(Refusal::Arity) => Step::Skip { consumed },
    }
}

/// The input at the position where a value is expected.
enum ValueStart<'a> {
    /// The value, and where the next argument starts.
    Value(Value<'a>, usize),
    /// It is longer than an item may be, or there is no memory for it: its length, where it starts, and how much is to be dropped.
    Dropped(usize, usize, u64),
    /// It is to be received elsewhere.
    Body(Step<'a>),
    Stop(Stop),
}

/// The value at `at`, of a key of so many bytes.
fn value_at<'a>(session: &Session, front: &Front<'a>, at: usize, key_bytes: usize) -> ValueStart<'a> {
    let (start, length) = match wire::bulk(front.input, at) {
        Bulk::Part(needed) => return ValueStart::Stop(Stop::Incomplete(needed)),
        Bulk::Wrong(fault, behind) => return ValueStart::Stop(Stop::Broken(fault, behind)),
        Bulk::Known(start, length) => (start, length),
    };
    if item_total_bytes(key_bytes, length) > session.options.item_bytes_max as usize {
        return ValueStart::Dropped(length, start, length as u64 + 2);
    }
    if length > INLINE_VALUE_BYTES_MAX {
        return match front.long {
            Long::Ahead => ValueStart::Body(Step::Body { head: start, body: length, tail: 2 }),
            Long::Here(value, _) => ValueStart::Value(value, start),
            // The caller that found no memory knows how many bytes to drop.
            Long::Lost => ValueStart::Dropped(0, start, 0),
        };
    }
    match front.input.get(start..start + length + 2) {
        Some(value) => ValueStart::Value(Value::Bytes(&value[..length]), start + length + 2),
        None => ValueStart::Stop(Stop::Incomplete(start + length + 2)),
    }
}

/// The step of a command that is taken as a whole.
fn whole<'a>(session: &mut Session, conversation: Conversation, row: &'static Row, front: Front<'a>) -> Step<'a> {
    let mut words = ArrayVec::<&'a [u8], WORDS_MAX>::new();
    let mut value = Value::EMPTY;
    // The words behind a long value are in its tail.
    let (mut input, mut at) = (front.input, front.at);
    let is_line = front.line_end > 0;
    for index in 1..=front.count {
        if index == u32::from(row.value) && !is_line {
            let key_bytes = words.first().map_or(0, |key: &&[u8]| key.len());
            match value_at(session, &front, at, key_bytes) {
                ValueStart::Stop(stop) => return broken(conversation, stop),
                ValueStart::Body(step) => return step,
                ValueStart::Value(found, end) => (value, at) = (found, end),
                ValueStart::Dropped(bytes, start, rest) => {
                    let left = front.count - index;
                    let dropped = Value::Dropped { bytes };
                    let step = perform(session, conversation, row, (words, index - 1, dropped), (b"", is_line), start);
                    let stage = if left > 0 { Stage::Drop { left } } else { Stage::Start };
                    session.swallow(rest, Resume::Resp(Conversation { stage, ..session.conversation() }));
                    return step;
                }
            }
            _ = words.try_push(if let Value::Bytes(bytes) = value { bytes } else { b"" });
            if let (Value::Body(_), Long::Here(_, tail)) = (value, front.long) {
                (input, at) = (tail, 2);
            }
            continue;
        }
        let (word, behind) = match (Front { input, at, ..front }).argument(row, index) {
            Ok(found) => found,
            Err(Left::Stop(Stop::Incomplete(needed))) if is_tail(&front, input) && needed > RESP_TAIL_BYTES_MAX => {
                return too_long(session, conversation, (input, at), (&front, index), ARGUMENT_REFUSED);
            }
            Err(Left::Stop(Stop::Broken(fault, _))) if is_tail(&front, input) => {
                return broken(conversation, Stop::Broken(fault, front.input.len()));
            }
            Err(Left::Stop(stop)) => return broken(conversation, stop),
            Err(Left::Long(line)) => return too_long(session, conversation, (input, at), (&front, index), line),
        };
        if index == u32::from(row.value) {
            value = Value::Bytes(word);
        }
        _ = words.try_push(word);
        at = behind;
    }
    let consumed = match () {
        () if is_line => front.line_end,
        () if is_tail(&front, input) => front.input.len(),
        () => at,
    };
    let request = if is_tail(&front, input) { b"" } else { &front.input[front.name_at..at] };
    perform(session, conversation, row, (words, front.count, value), (request, is_line), consumed)
}

/// Whether the bytes are those behind a long value.
fn is_tail(front: &Front<'_>, input: &[u8]) -> bool {
    matches!(front.long, Long::Here(_, tail) if std::ptr::eq(tail, input))
}

/// Why an argument cannot be had.
enum Left {
    Stop(Stop),
    /// It is too long, as this error says.
    Long(&'static str),
}

impl<'a> Front<'a> {
    /// The next argument, all of it, and where the one behind it starts. It is the word at `index` of a command of this row.
    fn argument(&self, row: &Row, index: u32) -> Result<(&'a [u8], usize), Left> {
        if self.line_end > 0 {
            return self.next().map_err(Left::Stop);
        }
        match wire::bulk(self.input, self.at) {
            Bulk::Part(needed) => Err(Left::Stop(Stop::Incomplete(needed))),
            Bulk::Wrong(fault, behind) => Err(Left::Stop(Stop::Broken(fault, behind))),
            Bulk::Known(start, length) => {
                let (end, has_key) = (start + length + 2, row.keys.first == 1);
                let end_max = RESP_REQUEST_BYTES_MAX + if has_key { RESP_KEY_BYTES_MAX } else { 0 };
                let (bytes_max, line) = if has_key && index == 1 {
                    (RESP_KEY_BYTES_MAX, NAME_REFUSED)
                } else {
                    (RESP_ARGUMENT_BYTES_MAX, ARGUMENT_REFUSED)
                };
                if length > bytes_max || end > end_max {
                    return Err(Left::Long(line));
                }
                match self.input.get(start..end) {
                    Some(argument) => Ok((&argument[..length], end)),
                    None => Err(Left::Stop(Stop::Incomplete(end))),
                }
            }
        }
    }
}

/// The step of a command with an argument, at `at`, that is longer than it may be; it and those behind it are dropped.
#[cold]
fn too_long<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    (input, at): (&'a [u8], usize),
    (front, index): (&Front<'a>, u32),
    line: &'static str,
) -> Step<'a> {
    let quiet = conversation.take_quiet();
    let left = front.count - index;
    let stage = if left > 0 { Stage::Drop { left } } else { Stage::Start };
    let behind = Conversation { stage, ..conversation };
    let framing = framing(Head::new(Form::Error, conversation.resp3, quiet), b"");
    let reply = Reply::Text(line.as_bytes());
    match wire::bulk(input, at) {
        Bulk::Known(start, length) => {
            let is_tail = is_tail(front, input);
            let come = if is_tail { input.len() - start } else { 0 };
            session.swallow((length + 2 - come.min(length + 2)) as u64, Resume::Resp(behind));
            let consumed = if is_tail { front.input.len() } else { start };
            Step::Reply { reply, framing, consumed, close: false }
        }
        // Not even the header is there, and as much has come as may.
        _ => Step::Reply { reply, framing, consumed: front.input.len(), close: true },
    }
}

/// The step of a command whose words are there.
fn perform<'a>(
    session: &mut Session,
    mut conversation: Conversation,
    row: &'static Row,
    (words, count, value): (ArrayVec<&'a [u8], WORDS_MAX>, u32, Value<'a>),
    (request, is_line): (&'a [u8], bool),
    consumed: usize,
) -> Step<'a> {
    let (was_off, quiet) = (conversation.quiet == Quiet::Yes, conversation.take_quiet());
    let options = session.options;
    let call = &mut Call { words, count, value, request, is_line, options, conversation: &mut conversation };
    let action = (row.plan)(call);
    // `RESET` turns replies on, its own included.
    let quiet = if was_off { conversation.quiet == Quiet::Yes } else { quiet };
    if conversation.queue == Queue::No {
        conversation.tracks = conversation.tracks.behind();
    }
    session.state = State::Resp(conversation);
    let head = |form, quiet| Head::new(form, conversation.resp3, quiet).with(row_of(row));
    let plain = |form| framing(head(form, quiet), b"");
    match action {
        Ok(Action::Command(command, form)) => Step::Command { command, framing: plain(form), consumed },
        Ok(Action::Answer(reply, form)) => Step::Reply { reply, framing: plain(form), consumed, close: false },
        Ok(Action::Loud(reply, form)) => {
            Step::Reply { reply, framing: framing(head(form, false), b""), consumed, close: false }
        }
        Ok(Action::Nothing) => Step::Skip { consumed },
        Ok(Action::Last(reply, form)) => Step::Reply { reply, framing: plain(form), consumed, close: true },
        Ok(Action::Control(control, form)) => Step::Control { control, framing: plain(form), consumed },
        Err(Refusal::Line(line)) => {
            Step::Reply { reply: Reply::Error(Error::Line(line)), framing: plain(Form::Error), consumed, close: false }
        }
        Err(Refusal::Arity) => Step::Reply { reply: Reply::Text(b""), framing: plain(Form::Arity), consumed, close: false },
    }
}

/// The error for an inline command that only an array could express.
const LINE_REFUSED: &str =
    "ERR a line with escapes between quotes, or with a word above 16 KiB, is not understood here; send an array";
const ARGUMENT_REFUSED: &str = "ERR an argument that is no value is longer than 16 KiB, or the request than 64 KiB";
/// As much of an argument as is shown of one that is not understood.
const SHOWN_BYTES: usize = 128;
