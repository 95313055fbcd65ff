//! A long collection, sent in pieces under a temporary name, and renamed when it is whole.
//!
//! ```text
//!   DEL temporary | RPUSH temporary .. | PEXPIRE temporary, a day | RPUSH .. | the key's deadline | all answered? | RENAME
//! ```
//!
//! The temporary name begins with the key, so that prefixes and rights apply alike, and has the key's routing, so that RENAME copies
//! nothing. It follows from the key alone: a second import removes the leftover of a killed one, and otherwise that expires.
//! A key for which no such name exists is built in place.
//!
//! Lives here: the name, the pieces, the end. Not here: the pieces of a stream (`stream`).

use super::pipeline::{Pipeline, Purpose};
use super::stream::Stream;
use super::{Hold, Place, Target};
use crate::key::routing_part;
use crate::limits::RESP_KEY_BYTES_MAX;
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::counts::{Unit, key_name};
use crate::node::tools::transfer::rdb::{Kind, Part, TOO_LONG, Text, Value};

pub(super) fn store(target: &mut Target, place: &Place<'_>, value: &mut Value<'_, '_>, piece_bytes: usize) -> Result<(), Stop> {
    let &Place { database, name: key, deadline_ms, purpose } = place;
    let temporary = temporary_name(key, &target.members.facts.routing_prefixes[usize::from(database)]);
    let name = temporary.as_deref().unwrap_or(key);
    target.unfinished = Some((database, name.into()));
    let mut draft = Draft { pipeline: &mut target.pipeline, database, key, name, has_deadline: false };
    draft.pipeline.send(Purpose::Own, database, key, &[b"DEL", name])?;
    let has_field_deadlines = build(&mut draft, value, &mut target.hold, piece_bytes)?;
    match deadline_ms {
        Some(deadline_ms) => draft.send(b"PEXPIREAT", &[deadline_ms.to_string().as_bytes()])?,
        None => draft.send(b"PERSIST", &[])?,
    }
    let pipeline = &mut target.pipeline;
    let exists = pipeline.ask(database, &[b"EXISTS", name])?.integer() == Some(1);
    let subject = key_name(database.into(), key);
    if let Some(reason) = pipeline.piece_refusal.take() {
        pipeline.ask(database, &[b"DEL", name])?;
        pipeline.counts.skip(if purpose == Purpose::Key { Unit::Key } else { Unit::Command }, &subject, &reason)?;
    } else if exists && temporary.is_some() {
        pipeline.send(purpose, database, key, &[if target.replaces { b"RENAME" } else { b"RENAMENX" }, name, key])?;
        // A refused RENAME leaves the collection behind.
        pipeline.ask(database, &[b"DEL", name])?;
    } else if exists {
        pipeline.send(purpose, database, key, &[b"EXISTS", key])?;
    } else if deadline_ms.is_some() || has_field_deadlines {
        pipeline.counts.expired += 1;
    } else {
        return Err(Stop::Refused(format!("the node has evicted {subject}; raise its --memory_size, and import again")));
    }
    target.unfinished = None;
    Ok(())
}

/// Sends all parts. Returns whether a field has a deadline.
fn build(draft: &mut Draft<'_>, value: &mut Value<'_, '_>, hold: &mut Option<Hold>, piece_bytes: usize) -> Result<bool, Stop> {
    let command: &[u8] = match value.kind() {
        Kind::List => b"RPUSH",
        Kind::Set => b"SADD",
        Kind::SortedSet => b"ZADD",
        _ => b"HSET",
    };
    let mut piece = Piece { command, bytes_max: piece_bytes, ..Piece::default() };
    let mut stream = (value.kind() == Kind::Stream).then(|| Stream::begin(draft)).transpose()?;
    let mut has_field_deadlines = false;
    value.walk(&mut |part| match part {
        _ if draft.pipeline.piece_refusal.is_some() => Ok(()),
        Part::Element(text) => piece.add(draft, None, text),
        Part::Scored { member, score } => piece.add(draft, Some(score), Text::Short(member)),
        Part::Field { name, value } => piece.add(draft, Some(name), value),
        Part::FieldDeadline { name, deadline_ms } => {
            has_field_deadlines = true;
            piece.expire(draft, name, hold.as_mut().map_or(deadline_ms, |hold| hold.field(deadline_ms)))
        }
        Part::Stream(part) => stream.as_mut().map_or(Ok(()), |stream| stream.add(draft, part)),
        Part::TooLong => {
            draft.pipeline.piece_refusal = Some(TOO_LONG.into());
            Ok(())
        }
    })?;
    piece.flush(draft)?;
    stream.map_or(Ok(()), |stream| stream.end(draft))?;
    Ok(has_field_deadlines)
}

/// The collection under its temporary name.
pub(super) struct Draft<'a> {
    pub pipeline: &'a mut Pipeline,
    database: u8,
    key: &'a [u8],
    pub name: &'a [u8],
    has_deadline: bool,
}

impl Draft<'_> {
    /// Begins a command, which the caller fills.
    pub fn begin(&mut self, words_count: usize) -> Result<(), Stop> {
        self.pipeline.begin(Purpose::Piece, self.database, self.key, words_count)
    }

    /// Sends a command whose first argument is the collection.
    pub fn send(&mut self, command: &[u8], rest: &[&[u8]]) -> Result<(), Stop> {
        self.begin(2 + rest.len())?;
        [command, self.name].iter().chain(rest).try_for_each(|word| self.pipeline.word(word))
    }

    /// Lets the collection expire if the tool is killed. Call it when the collection exists.
    pub fn limit_life(&mut self) -> Result<(), Stop> {
        if std::mem::replace(&mut self.has_deadline, true) { Ok(()) } else { self.send(b"EXPIRE", &[b"86400"]) }
    }
}

/// Elements that wait for their command.
#[derive(Default)]
struct Piece<'a> {
    command: &'a [u8],
    bytes_max: usize,
    bytes: Vec<u8>,
    /// The end of each word in `bytes`.
    ends: Vec<usize>,
    /// The number of a field's name among the words, and its deadline.
    deadlines: Vec<(usize, u64)>,
}

impl Piece<'_> {
    /// `first` is a score or a field's name.
    fn add(&mut self, draft: &mut Draft<'_>, first: Option<&[u8]>, text: Text<'_>) -> Result<(), Stop> {
        let length = text.length().saturating_add(first.map_or(0, <[u8]>::len) as u64);
        if length > (self.bytes_max - self.bytes.len()) as u64 || self.ends.len() >= WORDS_MAX {
            self.flush(draft)?;
        }
        match text {
            Text::Short(text) if length <= self.bytes_max as u64 => {
                for word in first.into_iter().chain([text]) {
                    self.bytes.extend_from_slice(word);
                    self.ends.push(self.bytes.len());
                }
                Ok(())
            }
            long => {
                draft.begin(3 + usize::from(first.is_some()))?;
                [self.command, draft.name].into_iter().chain(first).try_for_each(|word| draft.pipeline.word(word))?;
                draft.pipeline.text(long)?;
                draft.limit_life()
            }
        }
    }

    /// Gives the last field its deadline, behind the command that sets the field.
    fn expire(&mut self, draft: &mut Draft<'_>, name: &[u8], deadline_ms: u64) -> Result<(), Stop> {
        match self.ends.len().checked_sub(2) {
            Some(index) => self.deadlines.push((index, deadline_ms)),
            None => expire_field(draft, name, deadline_ms)?,
        }
        Ok(())
    }

    fn flush(&mut self, draft: &mut Draft<'_>) -> Result<(), Stop> {
        if self.ends.is_empty() {
            return Ok(());
        }
        let starts = std::iter::once(&0).chain(&self.ends);
        let words: Vec<&[u8]> = starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end]).collect();
        draft.send(self.command, &words)?;
        draft.limit_life()?;
        self.deadlines.drain(..).try_for_each(|(index, deadline_ms)| expire_field(draft, words[index], deadline_ms))?;
        self.bytes.clear();
        self.ends.clear();
        Ok(())
    }
}

fn expire_field(draft: &mut Draft<'_>, name: &[u8], deadline_ms: u64) -> Result<(), Stop> {
    draft.send(b"HPEXPIREAT", &[itoa::Buffer::new().format(deadline_ms).as_bytes(), b"FIELDS", b"1", name])
}

/// `routing_prefix` is hashed in front of the database's names that have no hash tag.
fn temporary_name(key: &[u8], routing_prefix: &[u8]) -> Option<Vec<u8>> {
    let name = match routing_part(key).len() < key.len() {
        true => [key, SUFFIX].concat(),
        false if key.is_empty() || key.contains(&b'}') => return None,
        // An open brace in the key would begin the tag.
        false if key.contains(&b'{') => [b"{", routing_prefix, key, b"}", SUFFIX].concat(),
        false => [key, b"{", routing_prefix, key, b"}", SUFFIX].concat(),
    };
    Some(name).filter(|name| name.len() <= RESP_KEY_BYTES_MAX)
}

const SUFFIX: &[u8] = b":pbcache-import";
/// Most words in a piece.
const WORDS_MAX: usize = 2000;
