//! The commands that may wait: which keys wake them, and how their effect is undone.
//!
//! ```text
//!   BLPOP a b 0  --b arrives-->  BLPOP b 0  --answer: b, x; the client has gone-->  LPUSH b x
//! ```
//!
//! A waiter takes only from the key that has arrived: its other keys may have earlier waiters, or values of another type.
//!
//! Lives here: the words of these commands. Not here: their effect (`list`, `zset`, `stream`), when they are tried (`node`, `ordered`).

use crate::call::batch::{self, Batch, Runner};
use crate::call::images::Images;
use crate::call::words::{split_first, with_words};
use crate::call::{Answer, Done, Kind, Protocol, Random, Registry, parse_integer};
use crate::command::{Call, Wait};
use crate::key::KeyName;
use crate::resp::{Element, Reader};
use crate::time::Timestamp;
use crate::types::stream::{Id, LOOK, Request, Start};

/// One command that may wait.
#[derive(Clone)]
pub(crate) struct Blocking {
    pub batch: Batch,
    registry: &'static Registry,
    shape: Shape,
}

/// The entries of a stream that a client waits for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Want {
    Behind(Id),
    /// Those that this group has not read; with `CLAIM`, also its pending ones that have been idle for so many milliseconds.
    Group(Box<[u8]>, Option<u64>),
}

impl Want {
    /// Shows the arguments of `stream::LOOK` that ask for these entries.
    pub fn with_look<T>(&self, key: &[u8], with: impl FnOnce(&[&[u8]]) -> T) -> T {
        match self {
            Self::Behind(_) => with(&[key]),
            Self::Group(name, None) => with(&[key, name]),
            Self::Group(name, Some(claim_ms)) => with(&[key, name, claim_ms.to_string().as_bytes()]),
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    /// `NAME key.. timeout`
    Pop(Kind),
    /// `NAME timeout count key.. side [COUNT n]`
    PopMany(Kind),
    /// `NAME source target .. timeout`
    Move,
    /// `NAME .. STREAMS key.. id..`
    Read,
    /// A command of an embedding program: any of its keys wakes it, and it runs as it came.
    Foreign,
}

impl Shape {
    fn of(registry: &Registry, batch: &Batch) -> Self {
        let spec = batch::calls(&batch.bytes).next().and_then(|(call, _)| registry.spec(call.number));
        match spec.map_or("", |spec| spec.name) {
            "blpop" | "brpop" => Self::Pop(Kind::LIST),
            "bzpopmin" | "bzpopmax" => Self::Pop(Kind::ZSET),
            "blmpop" => Self::PopMany(Kind::LIST),
            "bzmpop" => Self::PopMany(Kind::ZSET),
            "blmove" | "brpoplpush" => Self::Move,
            "xread" | "xreadgroup" => Self::Read,
            _ => Self::Foreign,
        }
    }
}

impl Blocking {
    /// The only command of a batch.
    pub fn new(registry: &'static Registry, batch: Batch) -> Self {
        Self { shape: Shape::of(registry, &batch), batch, registry }
    }

    /// The keys whose arrival may end the wait.
    pub fn awaited_keys(&self) -> Vec<KeyName> {
        let mut keys = self.keys();
        if self.shape == Shape::Move {
            keys.truncate(1);
        }
        keys
    }

    /// The keys that the end of the wait accesses, whichever has arrived. A pop has none: it takes only from that key.
    pub fn keys_accessed_together(&self) -> Vec<KeyName> {
        if matches!(self.shape, Shape::Move | Shape::Read) { self.keys() } else { Vec::new() }
    }

    /// The list that a move adds to.
    pub fn target(&self) -> Option<KeyName> {
        self.is_move().then(|| self.keys().pop())?
    }

    fn keys(&self) -> Vec<KeyName> {
        let ((call, words), mut keys) = (self.call(), Vec::new());
        _ = batch::each_key(self.registry, call, words, |database, name| keys.push(KeyName { database, name: name.into() }));
        keys
    }

    /// Rewrites a read of streams for later attempts: each `$` becomes the stream's current last id. `look` executes a command
    /// on the key with this name, and returns its reply.
    ///
    /// # Errors
    /// The reply for the client, if a key is no stream or cannot be read.
    pub fn resolve_ends(&mut self, mut look: impl FnMut(&[u8], Batch) -> Vec<u8>) -> Result<(), Vec<u8>> {
        let resolved = self.with_request(0, |call, request| {
            let resolve = |(key, start): (&&[u8], &&[u8])| match *start {
                b"$" if request.group.is_none() => {
                    let answer = look(key, self.reading(LOOK, &[key]));
                    split_first(&answer, false).map(|(id, _)| id.to_vec()).ok_or(answer)
                }
                start => Ok(start.to_vec()),
            };
            let starts = request.keys.iter().zip(request.starts).map(resolve).collect::<Result<Vec<_>, Vec<u8>>>()?;
            let starts: Vec<&[u8]> = starts.iter().map(Vec::as_slice).collect();
            Ok(Request { starts: &starts, ..request }.with_words(|words| batch_of(call, words)))
        });
        resolved.map_or(Ok(()), |batch| batch.map(|batch| self.batch = batch))
    }

    /// For a group's consumer: the same read without `BLOCK`, which creates the consumer even if it finds nothing.
    pub fn without_wait(&self) -> Option<Batch> {
        self.with_request(0, |call, request| {
            request.group.map(|_| Request { block_ms: None, ..request }.with_words(|words| batch_of(call, words)))
        })?
    }

    /// Shows the command if it reads streams, and its syntax is right at this moment.
    pub fn with_request<T>(&self, now_ms: u64, with: impl FnOnce(Call, Request<'_>) -> T) -> Option<T> {
        let (call, words) = (self.shape == Shape::Read).then(|| self.call())?;
        with_words(words, call.is_line, |words| Request::parse(words, now_ms).ok().map(|request| with(call, request)))
    }

    /// The streams that it reads, each with the entries that end the wait.
    pub fn wants(&self) -> Vec<(KeyName, Want)> {
        let wants = self.with_request(0, |call, request| {
            let want = |index| match (request.group, request.start(index)) {
                (Some((group, _)), _) => Want::Group(group.into(), request.claim_ms),
                (None, Ok(Start::Behind(id))) => Want::Behind(id),
                (None, _) => Want::Behind(Id::MIN),
            };
            let key = |name: &[u8]| KeyName { database: call.database, name: name.into() };
            request.keys.iter().enumerate().map(|(index, name)| (key(name), want(index))).collect()
        });
        let mut wants: Vec<(KeyName, Want)> = wants.unwrap_or_default();
        // Of a key that is named twice, the lesser id counts.
        wants.sort();
        wants.dedup_by(|later, earlier| later.0 == earlier.0);
        wants
    }

    /// Whether its client is told of later changes of the keys.
    pub fn is_tracked(&self) -> bool {
        self.call().0.is_tracked
    }

    /// Whether a value of this type may end the wait. Streams have their own order of waiters, by `Want`.
    pub fn takes(&self, kind: Kind) -> bool {
        match self.shape {
            Shape::Pop(wanted) | Shape::PopMany(wanted) => kind == wanted,
            Shape::Move => kind == Kind::LIST,
            Shape::Read => false,
            Shape::Foreign => true,
        }
    }

    /// The most elements that it takes from a key.
    pub fn count_max(&self) -> usize {
        let (call, words) = self.call();
        let count = match self.shape {
            Shape::Pop(_) | Shape::Move => Some(1),
            Shape::PopMany(_) => with_words(words, call.is_line, |words| match self.behind_keys(words) {
                [_, _, count] => usize::try_from(parse_integer(count)?).ok(),
                _ => Some(1),
            }),
            Shape::Read | Shape::Foreign => self.with_request(0, |_, request| request.count_max),
        };
        count.unwrap_or(usize::MAX)
    }

    /// Whether it takes something that cannot be put back.
    pub fn is_final(&self) -> bool {
        self.is_move() || self.is_consumer()
    }

    /// Whether it reads streams for a group.
    pub fn is_consumer(&self) -> bool {
        self.shape == Shape::Read && self.call().0.writes
    }

    /// Whether the element goes to another list.
    pub fn is_move(&self) -> bool {
        self.shape == Shape::Move
    }

    /// Whether the command is an embedding program's, which may wait on though its key is there.
    pub fn is_foreign(&self) -> bool {
        self.shape == Shape::Foreign
    }

    /// The command with `key` as its only source.
    pub fn narrowed(&self, key: &KeyName) -> Batch {
        let (call, words) = self.call();
        with_words(words, call.is_line, |words| match (self.shape, words) {
            (Shape::Pop(_), &[name, .., timeout]) => batch_of(call, &[name, &key.name, timeout]),
            (Shape::PopMany(_), &[name, timeout, ..]) => {
                batch_of(call, &[&[name, timeout, b"1", &key.name], self.behind_keys(words)].concat())
            }
            _ => self.batch.clone(),
        })
    }

    /// How it waits where its keys are absent. `None` if its words are wrong, or it does not wait then.
    pub fn wait(&self, now: Timestamp) -> Option<Wait> {
        let ((call, words), random) = (self.call(), &mut Random(0));
        let mut runner = Runner { registry: self.registry, now, random, events: None };
        match runner.run(call, words, &mut Images::default(), &mut Vec::new()) {
            Ok(Done::Wait { patience_ms, null_array }) => Some(Wait { patience_ms, null_array }),
            _ => None,
        }
    }

    /// A command that only reads, in the same database.
    pub fn reading(&self, name: &str, arguments: &[&[u8]]) -> Batch {
        let (number, database) = (self.registry.find(name).unwrap_or_default(), self.call().0.database);
        batch_of(Call { number, database, ..Call::default() }, &[&[name.as_bytes()], arguments].concat())
    }

    /// The command that puts the elements of an answer back in their places. `None` if the answer is not their only copy.
    pub fn undo(&self, answer: &[u8]) -> Option<Batch> {
        let (Shape::Pop(kind) | Shape::PopMany(kind)) = self.shape else { return None };
        let strings = strings_of(answer);
        let (key, taken) = strings.split_first()?;
        let name = match kind {
            Kind::ZSET => "zadd",
            _ if self.pops_left() => "lpush",
            _ => "rpush",
        };
        let mut words = vec![name.as_bytes(), key];
        words.extend((kind == Kind::ZSET).then_some(&b"nx"[..]));
        // Backwards, the first element ends up outermost again, and each score stands before its member.
        words.extend(taken.iter().rev());
        Some(batch_of(Call { number: self.registry.find(name)?, ..self.call().0 }, &words))
    }

    fn pops_left(&self) -> bool {
        let (call, words) = self.call();
        with_words(words, call.is_line, |words| match self.shape {
            Shape::PopMany(_) => self.behind_keys(words).first().is_some_and(|side| side.eq_ignore_ascii_case(b"left")),
            _ => words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"blpop")),
        })
    }

    /// Side and count of a `Shape::PopMany`.
    fn behind_keys<'a>(&self, words: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
        words.get(3 + self.awaited_keys().len()..).unwrap_or_default()
    }

    pub fn call(&self) -> (Call, &[u8]) {
        batch::calls(&self.batch.bytes).next().unwrap_or_default()
    }
}

/// Whether a command is a blocking pop, whose reply is the only copy of its elements.
pub(crate) fn is_pop(registry: &Registry, command: &Batch) -> bool {
    matches!(Shape::of(registry, command), Shape::Pop(_) | Shape::PopMany(_))
}

/// Words, each behind its length.
pub(crate) fn framed(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    words.iter().for_each(|word| Answer::new(&mut bytes, Protocol::Resp2).bulk(word));
    bytes
}

pub(crate) fn batch_of(call: Call, words: &[&[u8]]) -> Batch {
    let mut batch = Batch::default();
    batch.push(Call { is_line: false, ..call }, &framed(words));
    batch
}

/// The strings and scores of an answer, without the arrays around them.
fn strings_of(answer: &[u8]) -> Vec<&[u8]> {
    let mut reader = Reader::new(answer);
    let mut strings = Vec::new();
    loop {
        match reader.element() {
            Some(Element::Array(_) | Element::NullArray) => {}
            Some(Element::Bulk(string) | Element::Double(string)) => strings.push(string),
            _ => return strings,
        }
    }
}
