//! Commands on values with structure, and the words in which protocols, types and the engine speak of them.
//!
//! ```text
//!   parser: the words of a request --> Call, a `Verb` like others: to the core (and the node) that has the key
//!   there:  Registry --> Spec::run(Work { keys, answer, .. }, words) --> bytes of the answer
//!                                    |
//!                                    +-- Keys: the engine's items, or the copies that a transaction works on
//! ```
//!
//! A type never sees where a value lies. It is given bytes, its own packed form, or, once that would be long to copy, its own [`Large`]
//! structure; and gives either back. So a type is a folder of functions that need no engine to be tested, and a program that embeds pbcache
//! can bring types of its own.
//!
//! Lives here: the contract. Not here: what a command does (`types`), where values lie (`engine`), which bytes a request is (`protocol`).

pub(crate) use crate::resp::errors::OUT_OF_MEMORY;
use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;

mod answer;
pub mod batch;
pub(crate) mod bound;
pub(crate) mod builtin;
pub mod databases;
pub(crate) mod definition;
pub(crate) mod field_expiry;
pub(crate) mod frequencies;
pub(crate) mod glob;
pub mod images;
pub mod jobs;
mod long_double;
pub(crate) mod lookups;
pub(crate) mod losers;
pub(crate) mod monitor;
pub(crate) mod movable;
pub(crate) mod pubsub;
mod registry;
pub(crate) mod scripts;
pub(crate) mod upstream;
pub(crate) mod users;
pub mod words;

pub use answer::{Answer, Protocol, parse_double, parse_integer, print_double, print_long_double};
pub use long_double::LongDouble;
pub use registry::{Handler, Keys as KeyWords, Registry, Spec, Type, flag};

use crate::arena::deferred::{Progress, Source};
use crate::limits;
use crate::time::Timestamp;
pub use crate::value::{Deadline, Kind, Large};

old_paths!(call);

/// The value and the metadata of a key.
pub struct Stored<'a> {
    /// Its type.
    pub kind: Kind,
    /// Its value.
    pub value: Content<'a>,
    /// When it ends. A hash ends with its last field, even if `TTL` shows a later time or none.
    pub deadline: Deadline,
    /// memcached's client flags.
    pub client_flags: u32,
    /// Rises with every change of the key.
    pub version: u64,
}

/// A value as it lies there.
pub enum Content<'a> {
    /// A string, or the packed form of its type. Of any length: what came from another node or from a file is packed whatever its size.
    Packed(&'a [u8]),
    /// The structure that its type gave.
    Large(&'a dyn Large),
}

impl<'a> Content<'a> {
    /// The packed form, made if need be.
    pub fn packed(&self) -> Cow<'a, [u8]> {
        match self {
            Content::Packed(bytes) => Cow::Borrowed(bytes),
            Content::Large(large) => {
                let mut packed = Vec::with_capacity(large.packed_bytes());
                large.pack(&mut |bytes| packed.extend_from_slice(bytes));
                Cow::Owned(packed)
            }
        }
    }
}

/// A part of a string.
pub struct Part<'a> {
    /// The type of the value: of what is no string, there are no bytes.
    pub kind: Kind,
    /// Length of the whole, in bytes.
    pub length: usize,
    /// The part.
    pub bytes: &'a [u8],
}

/// A value to be kept.
pub enum New<'a> {
    /// A string, or the packed form of its type.
    Packed(&'a [u8]),
    /// A structure.
    Large(Box<dyn Large>),
    /// The one that the key had, or that was made of its packed form, and what has changed in it since: see [`Large::change`].
    Changed(Box<dyn Large>, &'a [u8]),
}

/// A write of a key: everything that it has from now on.
pub struct Put<'a> {
    /// The type.
    pub kind: Kind,
    /// The value.
    pub value: New<'a>,
    /// When it ends.
    pub deadline: Deadline,
    /// memcached's client flags; 0 for what is no string.
    pub client_flags: u32,
}

/// A change of some bytes of a packed value.
#[derive(Clone, Copy, Debug)]
pub struct Splice<'a> {
    /// The new bytes at the front.
    pub front: &'a [u8],
    /// In the place of so many bytes.
    pub front_bytes: usize,
    /// Where else something changes, behind those, in the value as it is.
    pub at: usize,
    /// How many bytes go there.
    pub removed: usize,
    /// The bytes that are inserted there, in pieces.
    pub pieces: [&'a [u8]; 4],
}

impl Splice<'_> {
    /// How many bytes come.
    #[inline]
    pub fn added(&self) -> usize {
        self.pieces.iter().map(|piece| piece.len()).sum()
    }

    /// Length of a value of so many bytes when it is done. `None` where it has not the bytes that are to go.
    #[inline]
    pub fn length_behind(&self, bytes: usize) -> Option<usize> {
        let is_within = self.front_bytes <= self.at && self.at.checked_add(self.removed)? <= bytes;
        is_within.then(|| bytes - self.front_bytes - self.removed + self.front.len() + self.added())
    }
}

/// Writes pieces one behind another to the front of `room`, which is long enough.
#[inline(always)]
pub(crate) fn copy_pieces(pieces: &[&[u8]], room: &mut [u8]) {
    let mut at = 0;
    for piece in pieces {
        // Most are empty or the head of an entry, and not worth a call of `memcpy`.
        match piece {
            [] => {}
            [byte] => room[at] = *byte,
            _ => room[at..at + piece.len()].copy_from_slice(piece),
        }
        at += piece.len();
    }
}

/// The keys that a command may reach: those that it has named. Nothing of a key that has ended is seen.
pub trait Keys {
    /// Reads a key, and counts that as a use.
    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>>;
    /// The same without counting as a use (`TYPE`, `TTL`, `OBJECT`).
    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>>;
    /// Works like `peek` for a command that ignores the value, which may be left out if it is on flash, or a long string. A hash
    /// whose fields expire always has its value.
    #[doc(hidden)]
    fn glance(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.peek(key)
    }
    /// As `get`, where a part of a string is enough: `choose` is told its length, and tells which bytes. A long value lies in pieces, which
    /// `get` copies together.
    fn part(&mut self, key: &[u8], choose: &dyn Fn(usize) -> Range<usize>) -> Option<Part<'_>> {
        let Stored { kind, value, .. } = self.get(key)?;
        let Content::Packed(whole) = value else { return Some(Part { kind, length: 0, bytes: b"" }) };
        Some(Part { kind, length: whole.len(), bytes: whole.get(choose(whole.len())).unwrap_or(b"") })
    }
    /// Writes a key. Gives it a new version.
    ///
    /// # Errors
    /// [`Fault::Busy`], [`Fault::Full`], [`Fault::TooLarge`], or a [`Fault::Line`] for too large a structure, and then nothing changed.
    /// A structure that was taken from the same key is always kept.
    fn put(&mut self, key: &[u8], put: Put<'_>) -> Result<(), Fault>;
    /// Makes sure that the next writes of this command, which need so many bytes together, find memory: asked by commands that write several
    /// keys, so that none of them fails when others are written already.
    ///
    /// # Errors
    /// [`Fault::Busy`] or [`Fault::Full`].
    fn prepare(&mut self, _bytes: usize) -> Result<(), Fault> {
        Ok(())
    }
    /// Takes the structure of a key out, to be changed and put back by this same command whatever happens. `None` where the value is
    /// packed or not there. O(1).
    fn take(&mut self, key: &[u8]) -> Option<Box<dyn Large>>;
    /// Keeps the same value in another form, because that is better to work on: no change, no new version. May do nothing.
    fn reform(&mut self, key: &[u8], large: Box<dyn Large>);
    /// Works like `reform`, and may give back a structure that is not kept, as for a value on flash. The command then reads that.
    #[doc(hidden)]
    fn offer(&mut self, key: &[u8], large: Box<dyn Large>) -> Option<Box<dyn Large>> {
        self.reform(key, large);
        None
    }
    /// Removes a key. False if it is not there.
    fn remove(&mut self, key: &[u8]) -> bool;
    /// Sets when a key ends. Gives it a new version. False if it is not there.
    ///
    /// # Errors
    /// As `put`.
    fn expire(&mut self, key: &[u8], deadline: Deadline) -> Result<bool, Fault>;

    /// Writes bytes over some of a string's, within its length, where they lie, and gives the key a new version: so that a bit in a long
    /// value costs no copy of it. False where that cannot be, and then nothing changed: the whole is to be `put`.
    ///
    /// # Errors
    /// As `put`.
    fn overwrite(&mut self, _key: &[u8], _at: usize, _bytes: &[u8]) -> Result<bool, Fault> {
        Ok(false)
    }

    /// Works like `overwrite` for several pieces, each at its offset. False where that cannot be: the command must then write the same
    /// pieces in another way.
    ///
    /// # Errors
    /// As `put`.
    #[doc(hidden)]
    fn overwrite_all(&mut self, _key: &[u8], _offsets: &[usize], _pieces: &[&[u8]]) -> Result<bool, Fault> {
        Ok(false)
    }

    /// Changes some bytes of what a key has, which is packed, and gives the key a new version: so that one element is written without a copy
    /// of the others, or with one. False where that cannot be, and then nothing changed: the whole is to be `put`.
    ///
    /// # Errors
    /// As `put`.
    fn splice(&mut self, _key: &[u8], _splice: &Splice<'_>) -> Result<bool, Fault> {
        Ok(false)
    }

    /// Whether anybody else has what the keys have, and is told what changes: only then is [`New::Changed`] of use.
    fn tells_changes(&self) -> bool {
        false
    }

    /// Whether anybody listens to keyspace events. Transactions and scripts have a list of events in any case, for their messages.
    fn tells_events(&self) -> bool {
        true
    }

    /// Whether anybody listens to the keyspace events of this class.
    fn tells_class(&self, _class: u8) -> bool {
        self.tells_events()
    }

    /// Whether anybody listens to the event `new`, which costs two more looks at each key of a write.
    fn tells_new_keys(&self) -> bool {
        false
    }

    /// Length of the longest value that `put` takes, in bytes. Asked before a value is made that a client names the length of.
    fn value_bytes_max(&self) -> usize {
        limits::COPIED_ITEM_BYTES_MAX
    }

    /// Length of the longest packed form of a structure of this type that `put` takes, in bytes.
    fn collection_bytes_max(&self, _kind: Kind) -> usize {
        self.value_bytes_max()
    }

    /// Gives all that a key has to another, which loses what it had; the first is gone then. False where that cannot be without a copy, and
    /// then nothing changed: the value is to be `put`. The keys are two, and the first one is there.
    ///
    /// # Errors
    /// As `put`.
    fn rename(&mut self, _key: &[u8], _target: &[u8]) -> Result<bool, Fault> {
        Ok(false)
    }

    /// The metadata of a key; this does not count as a use. A transaction's copy of a key reports that it is used now.
    fn facts(&mut self, key: &[u8]) -> Option<Facts> {
        let value_bytes = match self.peek(key)?.value {
            Content::Packed(bytes) => bytes.len(),
            Content::Large(large) => large.footprint_bytes(),
        };
        Some(Facts { idle_s: 0, frequency: 0, bytes: key.len() + value_bytes })
    }

    /// Whether `put` would take this string, memory apart: asked by a command that writes several keys or none.
    ///
    /// # Errors
    /// The string is too long, or the key's upstream cannot keep it.
    #[doc(hidden)]
    fn check_string(&mut self, _key: &[u8], _value: &[u8], _deadline: Deadline) -> Result<(), Fault> {
        Ok(())
    }

    /// Makes room for a command that failed with [`Fault::Busy`] and cannot come again later. False if none can be made.
    fn relieve(&mut self) -> bool {
        false
    }

    /// Takes a long part of the answer, which belongs at this offset, to write it while the client reads. Gives it back where answers are
    /// wanted whole.
    fn defer(&mut self, _offset: usize, source: Box<dyn Source>) -> Option<Box<dyn Source>> {
        Some(source)
    }

    /// How many databases clients may choose from.
    fn databases_count(&self) -> u8 {
        DATABASES_USUAL
    }

    /// The number by which clients know the database in which the keys lie.
    fn database(&self) -> u8 {
        0
    }

    /// Removes a key and all keys that have its name as their hash tag.
    ///
    /// # Errors
    /// As `put`; and where the keys are not those of one core.
    #[doc(hidden)]
    fn remove_record(&mut self, _name: &[u8]) -> Result<(), Fault> {
        Err(Fault::Line(builtin::NOT_AMONG_OTHERS))
    }

    /// The versions of a key that have lost a conflict, as `losers` encodes them; `None` if there are none.
    ///
    /// # Errors
    /// The keys are not those of one core.
    #[doc(hidden)]
    fn losers(&mut self, _key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Err(Fault::Line(builtin::NOT_AMONG_OTHERS))
    }

    /// Removes these versions.
    #[doc(hidden)]
    fn remove_losers(&mut self, _key: &[u8]) {}

    /// The version of the delete of an absent key; 0 if none is known.
    #[doc(hidden)]
    fn deleted_at(&mut self, _key: &[u8]) -> u64 {
        0
    }

    /// Length of the longest answer, in bytes. A transaction's answers count together.
    #[doc(hidden)]
    fn answer_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// The jobs of the node; `None` where no job can run.
    #[doc(hidden)]
    fn jobs(&self) -> Option<&std::sync::Arc<jobs::Jobs>> {
        None
    }

    /// The subscribers of the node; `None` where a command may not depend on them.
    #[doc(hidden)]
    fn subscribers(&self) -> Option<&pubsub::Subscribers> {
        None
    }

    /// Whether a key is absent here although its upstream, which takes its writes, may have it.
    #[doc(hidden)]
    fn is_unknown(&self, _key: &[u8]) -> bool {
        false
    }

    /// Whether another node of the ring could not keep a hash whose fields expire.
    #[doc(hidden)]
    fn refuses_field_expiry(&self) -> bool {
        false
    }

    /// Whether the other side of a network split may be writing a key. A later write here would replace its work.
    #[doc(hidden)]
    fn may_conflict(&self, _key: &[u8]) -> bool {
        false
    }

    /// Counts a key that the command is about to read as a hit or a miss.
    #[doc(hidden)]
    fn count_read(&mut self, _key: &[u8]) {}

    /// The services that a script needs beside keys; `None` where no script can run.
    #[doc(hidden)]
    fn host(&mut self) -> Option<&mut dyn scripts::Host> {
        None
    }
}

/// Databases of a Redis that was not told otherwise.
const DATABASES_USUAL: u8 = 16;

/// The metadata of a key: for `OBJECT` and `MEMORY USAGE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Seconds since its last use.
    pub idle_s: u32,
    /// How often it is used, from 0 to 255: the uses that eviction counts, and an estimate for hot keys.
    pub frequency: u32,
    /// Bytes of memory that it takes, its key included.
    pub bytes: usize,
}

/// The context of a command.
pub struct Work<'w> {
    /// The keys that it has named.
    pub keys: &'w mut dyn Keys,
    /// Its answer. What is written before an error is taken back.
    pub answer: Answer<'w>,
    /// The moment of the command.
    pub now: Timestamp,
    /// Numbers for `SPOP` and its like.
    pub random: &'w mut Random,
    /// Changes, for who listens to them; `None` while nobody does.
    pub events: Option<&'w mut Vec<Event>>,
    /// The types that there are.
    pub registry: &'w Registry,
}

impl Work<'_> {
    /// Runs a command whose arity is checked.
    #[inline(always)]
    pub(crate) fn run(&mut self, spec: &Spec, words: &[&[u8]]) -> Result<Done, Fault> {
        match self.events.is_some() && spec.flags & flag::WRITE != 0 && self.keys.tells_new_keys() {
            true => self.run_telling_new_keys(spec, words),
            false => (spec.run)(self, words),
        }
    }

    /// Counts the keys of a read-only command as hits or misses, before it runs. The commands of a script count by themselves.
    #[inline(always)]
    pub(crate) fn count_reads(&mut self, spec: &Spec, words: &[&[u8]]) {
        match words {
            _ if spec.flags & (flag::READONLY | flag::INTERNAL) != flag::READONLY => {}
            [_, key, ..] if spec.has_first_key_only() => self.keys.count_read(key),
            _ if scripts::is_script(spec) => {}
            _ => _ = spec.each_key(words.len(), |at| words[at], |at| self.keys.count_read(words[at])),
        }
    }

    /// As `run`, with an event for each key that the command creates, ahead of its own events.
    #[cold]
    fn run_telling_new_keys(&mut self, spec: &Spec, words: &[&[u8]]) -> Result<Done, Fault> {
        let (mut absent, mut seen) = (Vec::new(), HashSet::<_, ahash::RandomState>::default());
        let note =
            |at: usize| absent.extend(Some(words[at]).filter(|key| self.keys.glance(key).is_none() && seen.insert(*key)));
        // The command itself refuses a wrong number of keys.
        _ = spec.each_key(words.len(), |at| words[at], note);
        let start = self.events.as_ref().map_or(0, |events| events.len());
        let done = (spec.run)(self, words)?;
        let database = self.keys.database();
        let created = absent.into_iter().filter(|key| self.keys.glance(key).is_some());
        if let Some(events) = &mut self.events {
            events.splice(start..start, created.map(|key| Event { class: b'n', name: "new", database, key: key.into() }));
        }
        Ok(done)
    }

    /// Ends the answer with its long part, if it has one.
    #[inline]
    pub(crate) fn finish(&mut self, rest: Option<Box<dyn Source>>) -> Done {
        if let Some(mut rest) = rest.and_then(|rest| self.keys.defer(self.answer.output().len(), rest)) {
            while self.answer.fits(0) && rest.write(self.answer.output()) == Progress::More {}
        }
        Done::Answered
    }

    /// Tells who listens that a key has changed (*Redis keyspace notifications*). `class` is the letter of `notify-keyspace-events`.
    #[inline]
    pub fn event(&mut self, class: u8, name: &'static str, key: &[u8]) {
        if self.events.is_some() {
            self.push_event(class, name, key);
        }
    }

    #[inline(never)]
    fn push_event(&mut self, class: u8, name: &'static str, key: &[u8]) {
        if let Some(events) = self.events.as_mut().filter(|_| self.keys.tells_class(class)) {
            events.push(Event { class, name, database: self.keys.database(), key: key.into() });
        }
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// `$` for strings, `g` for keys of any type, `h` `l` `s` `z`, ..
    pub class: u8,
    /// The name of the event: `hset`, `del`, ..
    pub name: &'static str,
    /// The number of its database.
    pub database: u8,
    /// The key.
    pub key: Box<[u8]>,
}

impl Event {
    /// Something that is said to a channel when the command has taken place.
    pub fn message(channel: &[u8], message: &[u8], is_sharded: bool) -> Self {
        let length = (channel.len() as u32).to_le_bytes();
        Self {
            class: MESSAGE,
            name: "",
            database: 0,
            key: [&[u8::from(is_sharded)], &length[..], channel, message].concat().into(),
        }
    }

    /// Channel and message, and whether it is one of a shard, if that is what it is.
    pub fn as_message(&self) -> Option<(&[u8], &[u8], bool)> {
        let (is_sharded, rest) = self.key.split_first().filter(|_| self.class == MESSAGE)?;
        let (length, rest) = rest.split_first_chunk()?;
        let (channel, message) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some((channel, message, *is_sharded != 0))
    }
}

/// The class of what is said to a channel: no letter has it.
const MESSAGE: u8 = 0;

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    /// The answer is written.
    Answered,
    /// There is nothing to take, and nothing was changed or written: to be tried again when one of its keys is written.
    Wait {
        /// For how long, in milliseconds; `None` for ever.
        patience_ms: Option<u64>,
        /// When that is over, the answer is a null array instead of a null.
        null_array: bool,
    },
}

/// Why a command fails. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// In these words, the code first: `ERR syntax error`.
    Line(&'static str),
    /// The same, with something of the request in it. No line ends.
    Text(String),
    /// The key holds a value of another type.
    WrongType,
    /// The command takes other arguments.
    Arity,
    /// Memory is full, and nothing may be evicted.
    Full,
    /// The value would become longer than any may be.
    TooLarge,
    /// No memory now, though there may be soon: the same command comes again.
    Busy,
}

impl Fault {
    /// The error of most commands for wrong options.
    pub const SYNTAX: Self = Self::Line("ERR syntax error");
    /// The error for an argument that is not an integer.
    pub const NO_INTEGER: Self = Self::Line("ERR value is not an integer or out of range");
    /// The same, where a fraction would do.
    pub const NO_FLOAT: Self = Self::Line("ERR value is not a valid float");
}

/// The error of a write of a stream in a ring in which some node could not keep its copy. [`Keys::take`] gives no stream out meanwhile.
pub(crate) const STREAMS_NOT_SHARED: Fault =
    Fault::Line("ERR a node of this ring runs a release without streams; upgrade all nodes before you write to a stream");

/// A source of numbers that look random. A seed repeats them.
#[derive(Clone, Copy, Debug)]
pub struct Random(pub u64);

impl Random {
    /// The next number. SplitMix64 (Steele, Lea, Flood: *Fast splittable pseudorandom number generators*).
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `end`, which is not 0.
    pub fn below(&mut self, end: usize) -> usize {
        ((u128::from(self.number()) * end as u128) >> 64) as usize
    }
}
