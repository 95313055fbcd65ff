//! The meaning of each command: from its arguments to a verb, a reply, or a request to the node.
//!
//! ```text
//!   SET k v NX         -> Verb::Store { mode: Add }     form Set
//!   MGET a b           -> Verb::Get, Verb::Get          form Value: a plan sees one key at a time
//!   PING               -> answer                        form Simple
//!   FLUSHALL           -> Control::FlushAll             form Set
//! ```
//!
//! Lives here: plans of the rows. Not here: how words were found (`mod`), what a verb does to an item (`engine`).
//! Options, their order and the words of errors follow Redis 7.0: `t_string.c`, `expire.c`, `networking.c`.

use arrayvec::ArrayVec;

use super::answer::Form;
use super::{Conversation, Queue, Quiet};
use crate::command::{
    ChannelKind, Channels, Command, Control, Delete, Get, Question, Reply, Store, StoreMode, Together, Value, Verb,
};
use crate::key::{Key, NAME_REFUSED};
use crate::protocol::Options;
use crate::time::Exptime;

/// A command whose words are all there: of one that is taken key by key, those of one key.
pub(super) struct Call<'s, 'a> {
    /// The words behind the name, as many as fit. The value is empty here if it is long.
    pub words: ArrayVec<&'a [u8], WORDS_MAX>,
    /// How many there are.
    pub count: u32,
    /// The word that is a value.
    pub value: Value<'a>,
    /// The request from its name on, as it came; empty for one that is taken key by key.
    pub request: &'a [u8],
    /// It stands in a line.
    pub is_line: bool,
    /// The node's options.
    pub options: Options,
    /// The state of the connection.
    pub conversation: &'s mut Conversation,
}

/// The action that a command leads to.
#[derive(Debug)]
pub(super) enum Action<'a> {
    /// For the shard.
    Command(Command<'a>, Form),
    /// An answer that needs nobody.
    Answer(Reply<'a>, Form),
    /// The same, though answers are not wanted.
    Loud(Reply<'a>, Form),
    /// No answer.
    Nothing,
    /// An answer, and the connection is closed.
    Last(Reply<'a>, Form),
    /// For the node.
    Control(Control<'a>, Form),
}

/// Why a command is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// In these words, the code first.
    Line(&'static str),
    /// It takes other arguments.
    Arity,
}

/// Words behind the name that a plan can look at.
pub(super) const WORDS_MAX: usize = 16;

type Planned<'a> = Result<Action<'a>, Refusal>;

impl<'a> Call<'_, 'a> {
    fn word(&self, index: usize) -> &'a [u8] {
        self.words.get(index).copied().unwrap_or(b"")
    }

    /// The action of a read of the first word, or of something else that finds nothing where no key can be.
    fn read(&self, verb: Verb, form: Form) -> Planned<'a> {
        let Some(key) = Key::named(self.word(0), self.conversation.database) else {
            return Ok(Action::Answer(Reply::NotFound, form));
        };
        Ok(Action::Command(Command { key, verb, value: Value::EMPTY }, form))
    }

    /// The action of a write to the first word.
    fn write(&self, verb: Verb, form: Form) -> Planned<'a> {
        let Some(key) = Key::named(self.word(0), self.conversation.database) else {
            return Err(Refusal::Line(NAME_REFUSED));
        };
        Ok(Action::Command(Command { key, verb, value: self.value }, form))
    }
}

/// Whether a word is an option, in any case.
fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

pub(super) fn get<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.read(Verb::Get(Get::default()), Form::Value)
}

pub(super) fn strlen<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.read(Verb::Get(Get::default()), Form::Length)
}

/// One key of `MGET`.
pub(super) fn mget<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.read(Verb::Get(Get::default()), Form::ValueOrNull)
}

pub(super) fn exists<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.read(Verb::Inspect, Form::Flag)
}

/// A read, for that counts as a use of the key. `Gathered` counts a key of another type as found.
pub(super) fn touch<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.read(Verb::Get(Get::default()), Form::Flag)
}

pub(super) fn delete<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.read(Verb::Delete(Delete::default()), Form::Flag)
}

/// `SET key value`, and one pair of `MSET`. With options it is the registry's.
pub(super) fn set<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.write(Verb::Store(Store::default()), Form::Set)
}

pub(super) fn setnx<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    call.write(Verb::Store(Store { mode: StoreMode::Add, ..Store::default() }), Form::Flag)
}

pub(super) fn append<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    let store = Store { mode: StoreMode::Append, vivify: Some(Exptime::NEVER), ..Store::default() };
    call.write(Verb::Store(store), Form::Length)
}

/// `FLUSHALL [ASYNC|SYNC]`.
pub(super) fn flush<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    if call.count > 1 || (call.count == 1 && !is(call.word(0), "async") && !is(call.word(0), "sync")) {
        return Err(SYNTAX);
    }
    if call.options.flush_disabled {
        return Err(Refusal::Line("ERR flushing is disabled on this node"));
    }
    Ok(Action::Control(Control::FlushAll { delay: Exptime::NEVER }, Form::Set))
}

pub(super) fn ping<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    if call.conversation.listens && !call.conversation.resp3 && call.count < 2 {
        return Ok(Action::Answer(Reply::Text(call.word(0)), Form::Subscribed));
    }
    match call.count {
        0 => Ok(Action::Answer(Reply::Text(b"PONG"), Form::Simple)),
        1 => Ok(Action::Answer(Reply::Text(call.word(0)), Form::Bulk)),
        _ => Err(Refusal::Arity),
    }
}

pub(super) fn echo<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    Ok(Action::Answer(Reply::Text(call.word(0)), Form::Bulk))
}

/// `AUTH [username] password`.
pub(super) fn auth<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    let (words, is_line, is_resp3) = (call.request, call.is_line, call.conversation.resp3);
    let question = Question { name: "auth", words, is_line, is_resp3, database: 0 };
    if call.count > 2 { Err(SYNTAX) } else { Ok(Action::Control(Control::Server(question), Form::Raw)) }
}

/// `SELECT index`.
pub(super) fn select<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    match super::wire::number(call.word(0)) {
        Some(number) if (0..call.options.databases.into()).contains(&number) => {
            call.conversation.database = call.options.numbers.place_of(number as u8);
            Ok(Action::Answer(Reply::Ok, Form::Set))
        }
        Some(number) if i32::try_from(number).is_ok() => Err(Refusal::Line("ERR DB index is out of range")),
        Some(_) => Err(Refusal::Line("ERR value is out of range, value must between -2147483648 and 2147483647")),
        None => Err(NO_INTEGER),
    }
}

pub(super) fn multi<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    if call.conversation.queue != Queue::No {
        return Err(Refusal::Line("ERR MULTI calls can not be nested"));
    }
    call.conversation.queue = Queue::Open(0);
    (call.conversation.queue_database, call.conversation.has_postponed) = (call.conversation.database, false);
    Ok(Action::Answer(Reply::Ok, Form::Set))
}

pub(super) fn exec<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    let watches = std::mem::take(&mut call.conversation.watches);
    match std::mem::replace(&mut call.conversation.queue, Queue::No) {
        Queue::No => {
            call.conversation.watches = watches;
            Err(Refusal::Line("ERR EXEC without MULTI"))
        }
        // The connection must hear of it, to end the watch.
        Queue::Broken if watches => {
            let exec = Together::Exec { is_resp3: call.conversation.resp3, watches, count: ABORTED_COUNT };
            Ok(Action::Control(Control::Together(exec), Form::Raw))
        }
        Queue::Broken => Err(Refusal::Line(ABORTED)),
        Queue::Open(count) => {
            let is_resp3 = call.conversation.resp3;
            Ok(Action::Control(Control::Together(Together::Exec { is_resp3, watches, count }), Form::Raw))
        }
    }
}

pub(super) fn discard<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    match std::mem::replace(&mut call.conversation.queue, Queue::No) {
        Queue::No => Err(Refusal::Line("ERR DISCARD without MULTI")),
        _ => unwatch(call),
    }
}

/// `WATCH key [key ..]`.
pub(super) fn watch<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    if call.conversation.queue != Queue::No {
        return Err(Refusal::Line("ERR WATCH inside MULTI is not allowed"));
    }
    call.conversation.watches = true;
    let (database, is_line) = (call.conversation.database, call.is_line);
    Ok(Action::Control(Control::Together(Together::Watch { database, words: call.request, is_line }), Form::Raw))
}

pub(super) fn unwatch<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    match std::mem::take(&mut call.conversation.watches) {
        false => Ok(Action::Answer(Reply::Ok, Form::Set)),
        true => Ok(Action::Control(Control::Together(Together::Unwatch), Form::Raw)),
    }
}

/// Plans a client's request to subscribe or unsubscribe.
fn listen<'a>(call: &Call<'_, 'a>, kind: ChannelKind, listens: bool) -> Planned<'a> {
    let channels = Channels { kind, listens, words: call.request, is_line: call.is_line };
    Ok(Action::Control(Control::Channels(channels), Form::Raw))
}

pub(super) fn subscribe<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    listen(call, ChannelKind::Channel, true)
}

pub(super) fn unsubscribe<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    listen(call, ChannelKind::Channel, false)
}

pub(super) fn psubscribe<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    listen(call, ChannelKind::Pattern, true)
}

pub(super) fn punsubscribe<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    listen(call, ChannelKind::Pattern, false)
}

pub(super) fn ssubscribe<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    listen(call, ChannelKind::Shard, true)
}

pub(super) fn sunsubscribe<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    listen(call, ChannelKind::Shard, false)
}

pub(super) fn quit<'a>(_: &mut Call<'_, 'a>) -> Planned<'a> {
    Ok(Action::Last(Reply::Ok, Form::Set))
}

pub(super) fn reset<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    (call.conversation.resp3, call.conversation.quiet) = (false, Quiet::No);
    call.conversation.database = call.options.numbers.place_of(0);
    (call.conversation.queue, call.conversation.tracks) = (Queue::No, super::Tracks::No);
    call.conversation.watches = false;
    let (words, is_line) = (call.request, call.is_line);
    Ok(Action::Control(Control::Server(Question { name: "reset", words, is_line, is_resp3: false, database: 0 }), Form::Raw))
}

/// `CLIENT REPLY ON | OFF | SKIP`.
pub(super) fn client_reply<'a>(call: &mut Call<'_, 'a>) -> Planned<'a> {
    let quiet = &mut call.conversation.quiet;
    match call.words.first() {
        Some(word) if is(word, "on") => {
            *quiet = Quiet::No;
            Ok(Action::Loud(Reply::Ok, Form::Set))
        }
        Some(word) if is(word, "off") => {
            *quiet = Quiet::Yes;
            Ok(Action::Nothing)
        }
        Some(word) if is(word, "skip") => {
            *quiet = if *quiet == Quiet::Yes { Quiet::Yes } else { Quiet::Next };
            Ok(Action::Nothing)
        }
        _ => Err(SYNTAX),
    }
}

/// Refuses a command that has subcommands and is called without one.
pub(super) fn container<'a>(_: &mut Call<'_, 'a>) -> Planned<'a> {
    Err(Refusal::Arity)
}

/// The answer to `EXEC` after a command was refused instead of queued.
pub(crate) const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
/// The count of commands of such an `EXEC`: more than can be queued.
pub(crate) const ABORTED_COUNT: u32 = u32::MAX;
const NO_INTEGER: Refusal = Refusal::Line("ERR value is not an integer or out of range");
const SYNTAX: Refusal = Refusal::Line("ERR syntax error");
