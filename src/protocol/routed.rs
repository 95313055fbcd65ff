//! Requests of HTTP and meta clients that a Redis command serves: records, jobs and conflicts.
//!
//! ```text
//!   PUT /_/record/R/ITEM, a body --step--> Call { hset }, key R, the body --spell--> $4 hset  $1 R  $4 ITEM  $5 hello
//!                                                                                              |
//!   201 Created  <--encode, with the head of the request, where the call has run--  :1  <------+
//! ```
//!
//! A step borrows from the input, in which the words of the command stand nowhere. So the connection spells them before the call takes the
//! way of any other. The call answers in RESP3, and each protocol translates that: no command knows of them.
//!
//! Lives here: such a call, its words and its outcome. Not here: paths (`http::routes`), the flag `G` (`meta::records`).

use super::{Framing, Head, http, meta};
use crate::arena::Body;
use crate::call::databases::records;
use crate::call::{Answer, KeyWords, Protocol, Registry, flag};
use crate::command::{Call, Command, Error, Item, Reply, Value, Verb};
use crate::key::{self, Key, KeyScratch};

/// The words of a command beside its name and its key.
pub(super) struct Arguments<'a> {
    /// The name of an item or a job. It stands in front of the key if the row leaves room there, else behind it.
    pub name: Option<&'a [u8]>,
    /// The value of the request is the last word.
    pub has_value: bool,
    /// The last words, if they were translated from the value.
    pub translated: Vec<Vec<u8>>,
}

/// The verb of a step that runs this row. `None` if the registry lacks the row.
pub(super) fn verb(registry: &Registry, name: &str) -> Option<Verb> {
    let number = registry.find(name)?;
    let flags = registry.spec(number)?.flags;
    let (writes, is_heavy) = (flags & flag::WRITE != 0, flags & flag::FAST == 0);
    // `is_long` takes the step off the usual way. No such call has it otherwise.
    Some(Verb::Call(Call { number, writes, is_heavy, is_resp3: true, is_long: true, ..Call::default() }))
}

/// Whether the command of a step needs [`spell`] before it is executed.
#[inline]
pub fn is_unspelled(command: &Command<'_>, framing: &Framing<'_>) -> bool {
    matches!(command.verb, Verb::Call(Call { is_long: true, .. })) && !matches!(framing.head, Head::Resp(_))
}

/// The command with its words, which lie in `buffer`, and its framing from here on.
///
/// # Errors
/// The value was dropped, or is longer than an item may be.
pub fn spell<'a>(
    options: &super::Options,
    command: &Command<'_>,
    framing: &Framing<'a>,
    buffer: &'a mut Vec<u8>,
) -> Result<(Command<'a>, Framing<'a>), Error> {
    let (mut stored, mut decoded) = (KeyScratch::new(), KeyScratch::new());
    let (arguments, words) = match framing.head {
        Head::Http(head) => (http::routes::arguments(head, framing.words, command.value, &mut decoded), &[][..]),
        Head::Meta(head) => (meta::records::arguments(head, framing.words, &mut decoded), framing.words),
        _ => return Err(MALFORMED),
    };
    let Verb::Call(call) = command.verb else { return Err(MALFORMED) };
    let spec = options.registry.spec(call.number).ok_or(MALFORMED)?;
    let (database, name) = key::database_of(command.key.decode_into(&mut stored).ok_or(MALFORMED)?.bytes);
    match command.value {
        value if crate::limits::item_total_bytes(0, value.len()) > options.item_bytes_max as usize => {
            return Err(Error::TooLarge);
        }
        Value::Dropped { .. } => return Err(Error::OutOfMemory),
        _ => {}
    }
    buffer.clear();
    let mut answer = Answer::new(buffer, Protocol::Resp2);
    let name_words = spec.name.split('|').inspect(|word| answer.bulk(word.as_bytes())).count();
    let is_key_later = matches!(spec.keys, KeyWords::Range { first, .. } if usize::from(first) > name_words);
    arguments.name.iter().filter(|_| is_key_later).for_each(|name| answer.bulk(name));
    answer.bulk(name);
    let key_end = answer.output().len() - 2;
    arguments.name.iter().filter(|_| !is_key_later).for_each(|name| answer.bulk(name));
    if arguments.has_value {
        answer.bulk_of(command.value.len(), |output| command.value.each_slice(|slice| output.extend_from_slice(slice)));
    }
    arguments.translated.iter().for_each(|word| answer.bulk(word));
    let key = Key::named(&buffer[key_end - name.len()..key_end], database).ok_or(MALFORMED)?;
    let verb = Verb::Call(Call { is_long: false, has_more_keys: records::is_delete(spec), database, ..call });
    Ok((Command { key, verb, value: Value::Bytes(buffer) }, Framing { head: framing.head, words }))
}

/// The outcome of a call, from its reply.
pub(super) enum Outcome<'a> {
    /// An answer in RESP3.
    Whole(&'a [u8]),
    /// One that is written while the client reads.
    Deferred(&'a std::sync::Arc<Body>),
    /// The line of an error, its code first.
    Refused(&'a [u8]),
    Failed(Error),
}

impl<'a> Outcome<'a> {
    pub fn of(reply: &Reply<'a>) -> Self {
        match *reply {
            Reply::Encoded([b'-', line @ ..]) | Reply::Text([b'-', line @ ..]) => Self::Refused(line.trim_ascii_end()),
            Reply::Encoded(bytes) | Reply::Text(bytes) => Self::Whole(bytes),
            Reply::Item(Item { value: Value::Body(body), .. }) if body.is_deferred() => Self::Deferred(body),
            Reply::Error(Error::Line(line)) => Self::Refused(line.as_bytes()),
            Reply::Error(Error::WrongType) => Self::Refused(WRONG_TYPE.as_bytes()),
            Reply::Error(error) => Self::Failed(error),
            _ => Self::Failed(MALFORMED),
        }
    }
}

/// All bytes of a deferred answer that this node writes.
pub(super) fn collect(body: &Body) -> Vec<u8> {
    let mut bytes = Vec::new();
    body.take_deferred().map(|mut deferred| deferred.write_available(&mut bytes));
    bytes
}

/// No client gets this: its request would have been refused, and commands answer as their rows say.
pub(super) const MALFORMED: Error = Error::Binary { status: 0x84, text: "SERVER_ERROR the command or its answer is malformed" };
const WRONG_TYPE: &str = "WRONGTYPE the key holds a value of another type; delete the key first";
