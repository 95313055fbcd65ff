//! Runs Redis commands on the items of this engine, by giving their handlers access to its keys.
//!
//! ```text
//!   Call, args  --> Registry --> run(Work { keys: Here, .. }) --> reply: bytes that the caller copies out
//!                                      |
//!                                      +-- get put remove expire: the same records, queues and versions as for memcached's commands
//! ```
//!
//! Submodules: `located` finds items, `admission` runs transactions, `scripts` hosts scripts, and `script_keys` records their keys.
//! `across` runs one command on several engines, and `locked` a whole request.
//! `key_locks` locks keys, `blocking` reports keys to blocked clients, `ordered` bounds the requests of ordered databases,
//! `structures` stores long collections, `jobs` supports job threads, and `losers` reaches the losers of conflicts.
//!
//! Lives here: the engine as [`Keys`]. Not here: the commands' handlers (`types`), parsing (`protocol`).

use std::ops::Range;

use super::memcached::{Found, Refusal, TRIES_MAX};
use crate::arena::deferred;
use crate::call::batch::Runner;
use crate::call::databases::records::{self, Record};
use crate::call::field_expiry::{Deadlines, FIELD_EXPIRY_NOT_SHARED};
use crate::call::scripts::{Host, is_script};
use crate::call::{Content, Deadline, Done, Event, Facts, Fault, Keys, Kind, Large, New, Part, Put, Registry, Splice, Stored};
use crate::command::{Call, Error, Reply, Typing, Value, Wait};
use crate::engine::Engine;
use crate::engine::flash::{self, Fetch};
use crate::engine::replication::Contested;
use crate::engine::store::item;
use crate::engine::store::write::{Source, Write};
use crate::key::{self, Key, KeyScratch, NAME_REFUSED};
use crate::limits;
use crate::resp::errors::LONG_KEYS_NOT_SHARED;
use crate::time::Timestamp;

mod across;
mod admission;
mod blocking;
mod jobs;
mod key_locks;
mod located;
mod locked;
mod losers;
pub(crate) mod ordered;
pub(crate) mod script_keys;
mod scripts;
mod structures;

pub(crate) use self::across::OWNERS_MAX;
use self::across::Owners;
pub(in crate::engine) use self::key_locks::Lent;
pub(crate) use self::locked::{EngineSet, LockedRun, Origin, Ran};
pub(in crate::engine) use located::Located;

/// The keys of this engine, in one database.
pub(in crate::engine) struct Here<'e> {
    engine: &'e mut Engine,
    database: u8,
    now: Timestamp,
    /// The key by which the command was routed: its hash is known.
    named: Option<&'e Key<'e>>,
    /// The item of that key, cached until another key is looked up or a record is written.
    shown: Option<Located>,
    /// A structure whose record could not be written.
    refused: Option<Box<dyn Large>>,
    /// `prepare` has promised memory to the writes of this command.
    is_prepared: bool,
    /// The value returns through `take_back`, and its length was checked while it was out.
    is_returned: bool,
    /// A script reads the reply, so no part of it can be deferred.
    is_scripted: bool,
    /// The client uses `CLIENT TRACKING`, which covers the keys that its script reads.
    is_tracked: bool,
    /// The next lookups that count as hits or misses: see `Keys::count_read`.
    reads_count: u32,
}

/// How a handler looks at a key: `Keys::get`, `Keys::peek` or `Keys::glance`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    Use,
    Peek,
    Glance,
    /// A use whose caller has fetched the value if it needs it.
    Loan,
}

impl<'e> Here<'e> {
    #[inline]
    pub(in crate::engine) fn new(engine: &'e mut Engine, database: u8, now: Timestamp) -> Self {
        let (is_prepared, is_returned, is_scripted) = (false, false, false);
        Self {
            engine,
            database,
            now,
            named: None,
            shown: None,
            refused: None,
            is_prepared,
            is_returned,
            is_scripted,
            is_tracked: false,
            reads_count: 0,
        }
    }

    /// The key of a name.
    #[inline]
    fn key<'b>(&self, name: &'b [u8], buffer: &'b mut KeyScratch) -> Option<Key<'b>>
    where
        'e: 'b,
    {
        match self.named(name) {
            Some(named) => Some(*named),
            None => Key::stored_name(name, self.database, buffer),
        }
    }

    /// The key by which the command was routed, if it has this name.
    #[inline(always)]
    fn named(&self, name: &[u8]) -> Option<&'e Key<'e>> {
        self.named
            .filter(|named| (self.database == 0 && std::ptr::eq(named.bytes, name)) || is_key_of(named, name, self.database))
    }
}

/// Whether a stored key is that of a name. Only a key of database 0 from this core's own client points into the command's arguments.
#[inline(never)]
fn is_key_of(key: &Key<'_>, name: &[u8], database: u8) -> bool {
    name.len() <= limits::RESP_KEY_BYTES_MAX && key::database_of(key.bytes) == (database, name)
}

impl Engine {
    /// Executes a command of the registry.
    #[inline(never)]
    pub(in crate::engine) fn call<'e>(&'e mut self, key: &Key<'_>, call: Call, value: Value<'_>, now: Timestamp) -> Reply<'e> {
        if self.has_long && call.writes && self.is_too_long(key, call, value, now) {
            return Reply::Error(Error::Line(crate::resp::errors::COLLECTION_TOO_LARGE));
        }
        if self.is_too_full_for(call, now) {
            return Reply::Error(self.memory_error());
        }
        if self.has_stubs()
            && let Some(reply) = self.fetch_for_call(key, call, value)
        {
            return reply;
        }
        let mut answer = std::mem::take(&mut self.answer);
        answer.clear();
        if answer.capacity() > limits::OUTPUT_TURN_BYTES_MAX {
            answer = Vec::new();
        }
        let done = match value {
            Value::Bytes(words) if !self.needs_events(call) => self.call_one(key, call, words, &mut answer, None, now),
            Value::Bytes(words) => self.call_with(key, call, words, &mut answer, now),
            value => self.call_with(key, call, &value.to_vec(), &mut answer, now),
        };
        self.answer = answer;
        if !matches!(done, Ok(Done::Answered)) {
            return self.unanswered(key, call, value, done, now);
        }
        self.trim_joined();
        self.answered(call)
    }

    /// Whether a command may add data, while memory is above its limit and nothing may be evicted.
    #[inline(always)]
    fn is_too_full_for(&mut self, call: Call, now: Timestamp) -> bool {
        self.may_refuse && call.writes && self.keeps_no_more(call, now)
    }

    /// The reply to a command that has failed or waits.
    #[cold]
    fn unanswered(
        &mut self,
        key: &Key<'_>,
        call: Call,
        value: Value<'_>,
        mut done: Result<Done, Fault>,
        now: Timestamp,
    ) -> Reply<'_> {
        if matches!(done, Err(Fault::Full)) {
            let mut answer = std::mem::take(&mut self.answer);
            done = self.call_when_full(key, call, value, &mut answer, now);
            self.answer = answer;
        }
        self.trim_joined();
        match done {
            Ok(Done::Answered) => self.answered(call),
            Ok(Done::Wait { patience_ms, null_array }) => Reply::Wait(Wait { patience_ms, null_array }),
            Err(Fault::Busy) => Reply::Busy,
            Err(Fault::WrongType) => Reply::Error(Error::WrongType),
            Err(Fault::Full) => Reply::Error(self.memory_error()),
            Err(Fault::TooLarge) => Reply::Error(Error::TooLarge),
            Err(Fault::Line(line)) => Reply::Error(Error::Line(line)),
            Err(fault) => {
                let runner = Runner { registry: self.registry, now, random: &mut self.random, events: None };
                runner.refuse(call, &fault, &mut self.answer);
                Reply::Encoded(&self.answer)
            }
        }
    }

    /// Whether events must be collected: a client listens, or the command is a transaction or script, whose messages are events.
    #[inline]
    fn needs_events(&self, call: Call) -> bool {
        self.listeners.wants_events() || call.number == Call::EXEC || self.registry.spec(call.number).is_some_and(is_script)
    }

    #[inline(never)]
    fn call_with(
        &mut self,
        key: &Key<'_>,
        call: Call,
        words: &[u8],
        answer: &mut Vec<u8>,
        now: Timestamp,
    ) -> Result<Done, Fault> {
        if !self.needs_events(call) {
            return self.call_one(key, call, words, answer, None, now);
        }
        let mut events = self.listeners.take_events().unwrap_or_default();
        let start = events.len();
        let done = match call.number {
            Call::EXEC => self.call_all(words, answer, &mut events, now),
            _ => self.call_one(key, call, words, answer, Some(&mut events), now),
        };
        self.listeners.return_events(events, start);
        done
    }

    #[inline(always)]
    fn call_one(
        &mut self,
        key: &Key<'_>,
        call: Call,
        words: &[u8],
        answer: &mut Vec<u8>,
        events: Option<&mut Vec<Event>>,
        now: Timestamp,
    ) -> Result<Done, Fault> {
        let mut random = self.random;
        let mut runner = Runner { registry: self.registry, now, random: &mut random, events };
        let done = runner.run(
            call,
            words,
            &mut Here { named: Some(key), is_tracked: call.is_tracked, ..Here::new(self, call.database, now) },
            answer,
        );
        self.random = random;
        if call.is_tracked && !matches!(done, Err(Fault::Busy)) {
            self.note_reads(call, words);
        }
        if self.has_unreadable { self.take_unreadable().and(done) } else { done }
    }

    /// Largest structure of one key, in bytes: `--collection_memory`. In a ring, a type that cannot be sent in parts is limited
    /// to the largest item.
    pub(in crate::engine) fn collection_bytes_max(&self, kind: Kind) -> usize {
        let item_bytes_max = self.options.item_bytes_max as usize;
        let goes_whole =
            self.options.replication.is_some() && self.registry.type_of(kind).is_none_or(|row| row.begin.is_none());
        let limit_bytes = self.arena.limit_bytes();
        let share_bytes = self.collection_percent.map_or(limit_bytes / 8, |percent| limit_bytes / 100 * usize::from(percent));
        if goes_whole { item_bytes_max } else { share_bytes.max(item_bytes_max) }
    }

    /// Frees the copy of a long value that a command has read: the copy lies outside `--memory_size`.
    #[inline]
    fn trim_joined(&mut self) {
        if self.joined.capacity() > JOINED_KEPT_BYTES_MAX {
            self.joined = Vec::new();
        }
    }
}

impl Here<'_> {
    fn find(&mut self, key: &Key<'_>) -> Option<(u64, Found)> {
        self.shown = None;
        let hash = self.engine.index.hash(key);
        Some((hash, self.engine.find(hash, key.bytes, self.now.seconds())?))
    }

    /// Finds the item of a name. The command's own key is looked up only once.
    #[inline(always)]
    fn locate(&mut self, name: &[u8]) -> Option<Located> {
        let Some(key) = self.named(name) else { return self.locate_anew(name) };
        let located = match self.shown {
            Some(shown) => shown,
            None => self.engine.locate_item(key, self.now)?,
        };
        self.shown = Some(located);
        Some(located)
    }

    /// Finds the item of a name for a write, which nearly always follows a read and reuses its lookup.
    #[inline(always)]
    fn locate_again(&mut self, name: &[u8]) -> Option<Located> {
        if self.shown.is_some() && self.named(name).is_some() { self.shown } else { self.locate_anew(name) }
    }

    #[inline(never)]
    fn locate_anew(&mut self, name: &[u8]) -> Option<Located> {
        self.shown = None;
        let mut buffer = KeyScratch::new();
        let key = self.key(name, &mut buffer)?;
        self.engine.locate_item(&key, self.now)
    }

    /// Calls `change` with the key and the item of a name. False if there is no item.
    #[inline(always)]
    fn change(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Engine, &[u8], &Located, Timestamp) -> Result<bool, Fault>,
    ) -> Result<bool, Fault> {
        let mut buffer = KeyScratch::new();
        let (key, located) = match (self.named(name), self.shown.take()) {
            (Some(named), Some(shown)) => (named.bytes, shown),
            _ => match (self.key(name, &mut buffer), self.locate_anew(name)) {
                (Some(key), Some(located)) => (key.bytes, located),
                _ => return Ok(false),
            },
        };
        if self.engine.is_saved(key) {
            self.engine.admit_write(key, self.engine.log.record(located.found.location).typing().kind)?;
        }
        let is_changed = change(self.engine, key, &located, self.now)?;
        if is_changed {
            self.engine.capture(key);
            self.engine.listeners.invalidate(key);
        }
        Ok(is_changed)
    }

    /// Makes sure that the engine has the bytes of a value outside its record. `None` if it is on flash and cannot be read.
    #[inline(never)]
    fn load(&mut self, found: Found, hash: u64) -> Option<()> {
        let fetch = self.engine.load(found, hash);
        self.engine.has_unreadable |= fetch == Fetch::Unreadable;
        self.shown = self.shown.filter(|_| fetch == Fetch::Ready);
        (fetch == Fetch::Ready).then_some(())
    }

    fn show(&mut self, name: &[u8], look: Look) -> Option<Stored<'_>> {
        let located = self.locate(name);
        let Located { hash, found, record_bytes, value_offset, value_bytes, is_extended } = self.counted(located)?;
        if is_extended && matches!(look, Look::Use | Look::Peek) {
            self.load(found, hash)?;
        }
        if matches!(look, Look::Use | Look::Loan) {
            self.note_use(found);
        }
        let has_cache_life = self.engine.has_cache_life(found.location);
        let Engine { log, flash, joined, registry, .. } = &mut *self.engine;
        let (record, value) = if is_extended {
            let record = log.record_of(found.location, record_bytes);
            // A long string lies in pieces, and would be copied for nothing.
            let is_ignored = look == Look::Glance && record.typing().kind == Kind::STRING;
            match if is_ignored { Value::EMPTY } else { flash::value_of(flash.as_deref(), log, record) } {
                Value::Dropped { .. } => (record, unread_content(registry, record, joined)),
                value => (record, content(value, joined)),
            }
        } else {
            let bytes = log.front(found.location, record_bytes);
            (item::Record::new(bytes), Content::Packed(&bytes[value_offset..][..value_bytes]))
        };
        let typing = record.typing();
        Some(Stored {
            kind: typing.kind,
            value,
            deadline: typing.deadline(record.life_end()).filter(|_| !has_cache_life),
            client_flags: record.client_flags(),
            version: record.version().bits(),
        })
    }

    /// Notifies blocked clients of a write. A value that replaces one of another type (`RENAME`, `ZUNIONSTORE`) is an arrival
    /// too, though the key existed.
    #[inline]
    fn note_written(&mut self, key: Key<'_>) {
        if self.engine.listeners.wants_arrivals() {
            self.engine.note_arrival(key.bytes);
        }
    }

    /// Counts the result of a lookup, if `count_read` has announced it.
    #[inline(always)]
    fn counted<T>(&mut self, found: Option<T>) -> Option<T> {
        if self.reads_count > 0 {
            self.reads_count -= 1;
            self.engine.lookups.count(found.is_some());
        }
        found
    }

    /// Notes a use of an item.
    #[inline(always)]
    fn note_use(&mut self, found: Found) {
        self.engine.index.touch(found.place, true);
        self.engine.log.note_use(found.location, self.now.seconds());
    }

    /// Whether a key would become a hash with deadlines that another node cannot keep. A structure that was taken or lent returns.
    #[cold]
    fn is_first_of_refused_kind(&mut self, name: &[u8]) -> bool {
        self.engine.peers.missing.field_expiry
            && !self.is_returned
            && self.glance(name).is_none_or(|stored| stored.kind != Kind::EXPIRING_HASH)
    }

    /// A `put` that must not run out of memory, because its command has written other keys already.
    #[cold]
    fn put_prepared(&mut self, name: &[u8], put: Put<'_>) -> Result<(), Fault> {
        self.shown = None;
        self.engine.overdraw(|engine| Here::new(engine, self.database, self.now).put(name, put))
    }

    /// Writes an item, and retries each time that memory was freed for it.
    fn write<'a>(&mut self, key: Key<'a>, mut prepare: impl FnMut(&mut Write<'a>, &Engine)) -> Result<(), Fault> {
        self.shown = None;
        let hash = self.engine.index.hash(&key);
        for _ in 0..TRIES_MAX {
            let found = self.engine.find(hash, key.bytes, self.now.seconds());
            let mut write = Write::new(key.bytes, hash, found, Source::New(Value::EMPTY));
            prepare(&mut write, self.engine);
            match self.engine.put(&write, self.now) {
                Ok(_) => {
                    self.note_written(key);
                    return Ok(());
                }
                Err(Refusal::Again) => {}
                Err(Refusal::Busy) => return Err(Fault::Busy),
                Err(Refusal::Final(_)) => return Err(Fault::Full),
            }
        }
        Err(Fault::Busy)
    }
}

/// Converts a value to the form that commands read. A value in several pieces is copied to `joined`.
#[inline]
fn content<'v>(value: Value<'v>, joined: &'v mut Vec<u8>) -> Content<'v> {
    match value {
        Value::Bytes(bytes) => Content::Packed(bytes),
        Value::Large(large) => Content::Large(large),
        value => {
            joined.clear();
            joined.reserve_exact(value.len());
            value.each_slice(|slice| joined.extend_from_slice(slice));
            Content::Packed(joined)
        }
    }
}

/// The content of a value on flash that was not read: nothing, but for the key's deadline in a hash whose fields expire.
#[cold]
fn unread_content<'v>(registry: &Registry, record: item::Record<'_>, joined: &'v mut Vec<u8>) -> Content<'v> {
    joined.clear();
    if let Some((deadlines, expiry)) = record.stub().and_then(|stub| stub.deadlines).zip(registry.field_expiry()) {
        (expiry.pack_empty)(Deadlines::from(deadlines).key, joined);
    }
    Content::Packed(joined)
}

/// The error for an invalid key name.
const NAME: Fault = Fault::Line(NAME_REFUSED);

impl Keys for Here<'_> {
    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.show(key, Look::Use)
    }

    fn count_read(&mut self, _: &[u8]) {
        self.reads_count += 1;
    }

    fn defer(&mut self, offset: usize, source: Box<dyn deferred::Source>) -> Option<Box<dyn deferred::Source>> {
        if self.is_scripted { Some(source) } else { self.engine.long_answer.add(offset, source) }
    }

    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.show(key, Look::Peek)
    }

    fn glance(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.show(key, Look::Glance)
    }

    fn part(&mut self, name: &[u8], choose: &dyn Fn(usize) -> Range<usize>) -> Option<Part<'_>> {
        let mut buffer = KeyScratch::new();
        let key = self.key(name, &mut buffer)?;
        let found = self.find(&key);
        let (hash, found) = self.counted(found)?;
        self.note_use(found);
        let record = self.engine.log.record(found.location);
        let (kind, length) = (record.typing().kind, self.engine.log.value(record).len());
        if kind != Kind::STRING {
            return Some(Part { kind, length: 0, bytes: b"" });
        }
        let range = choose(length);
        if record.is_extended() && !range.is_empty() {
            self.load(found, hash)?;
        }
        let Engine { log, flash, joined, .. } = &mut *self.engine;
        let bytes = match flash::value_of(flash.as_deref(), log, log.record(found.location)) {
            Value::Bytes(bytes) => bytes.get(range).unwrap_or(b""),
            value => {
                joined.clear();
                value.each_slice_of(range, |slice| joined.extend_from_slice(slice));
                joined
            }
        };
        Some(Part { kind, length, bytes })
    }

    fn put(&mut self, name: &[u8], put: Put<'_>) -> Result<(), Fault> {
        if self.is_prepared {
            return self.put_prepared(name, put);
        }
        // The command has taken an unreadable key for an absent one. A structure that it has taken out must still return.
        if self.engine.has_unreadable
            && !self.locate_again(name).is_some_and(|old| self.engine.log.lacks_large(old.found.location))
        {
            return Err(Fault::Line(flash::UNREADABLE));
        }
        if put.kind == Kind::STREAM && self.engine.peers.refuses_streams {
            return Err(crate::call::STREAMS_NOT_SHARED);
        }
        if self.engine.peers.refuse_name(name) {
            return Err(Fault::Line(LONG_KEYS_NOT_SHARED));
        }
        if put.kind == Kind::EXPIRING_HASH && self.is_first_of_refused_kind(name) {
            return Err(FIELD_EXPIRY_NOT_SHARED);
        }
        let mut buffer = KeyScratch::new();
        let key = self.key(name, &mut buffer).ok_or(NAME)?;
        if !self.is_returned {
            self.engine.admit_put(key.bytes, &put).inspect_err(|_| self.engine.drop_collection(&key))?;
        }
        self.engine.listeners.invalidate(key.bytes);
        let bytes = match put.value {
            New::Packed(bytes) => bytes,
            New::Large(large) => return self.put_large((name, key), large, None, (put.kind, put.deadline, put.client_flags)),
            New::Changed(large, changes) => {
                return self.put_large((name, key), large, Some(changes), (put.kind, put.deadline, put.client_flags));
            }
        };
        if limits::item_total_bytes(key.bytes.len(), bytes.len()) > self.engine.options.item_bytes_max as usize {
            return Err(Fault::TooLarge);
        }
        let (expiry, typing) = Typing::ending(put.kind, put.deadline);
        self.write(key, |write, _| {
            (write.expiry, write.typing, write.client_flags) = (expiry, typing, put.client_flags);
            write.set_value(bytes);
        })?;
        if !self.is_returned {
            self.engine.capture(key.bytes);
        }
        Ok(())
    }

    fn take(&mut self, name: &[u8]) -> Option<Box<dyn Large>> {
        let location = self.locate_again(name)?.found.location;
        if self.engine.peers.refuses_streams && self.engine.log.record(location).typing().kind == Kind::STREAM {
            return None;
        }
        self.engine.log.take_large(location)
    }

    fn reform(&mut self, name: &[u8], large: Box<dyn Large>) {
        self.keep_grown(name, large);
    }

    fn offer(&mut self, name: &[u8], large: Box<dyn Large>) -> Option<Box<dyn Large>> {
        self.keep_grown(name, large)
    }

    fn remove(&mut self, name: &[u8]) -> bool {
        let mut buffer = KeyScratch::new();
        let Some(key) = self.key(name, &mut buffer) else { return false };
        let found = self.find(&key);
        if self.engine.has_unreadable && !found.is_some_and(|(_, found)| self.engine.log.lacks_large(found.location)) {
            return false;
        }
        if let Some((hash, found)) = found {
            self.engine.listeners.invalidate(key.bytes);
            self.engine.delete_found(key.bytes, hash, found, self.now);
        } else if self.engine.has_upstream(key.bytes) && !self.engine.is_saved(key.bytes) {
            self.engine.note_deleted(&key);
        }
        if !self.is_returned {
            self.engine.capture_delete(key.bytes, found.is_some());
        }
        found.is_some()
    }

    fn remove_record(&mut self, name: &[u8]) -> Result<(), Fault> {
        self.shown = None;
        self.engine.delete_record(Record::new(self.database, name).ok_or(Fault::Line(records::NAME_REFUSED))?, self.now)
    }

    fn losers(&mut self, name: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        losers::read(self, name)
    }

    fn remove_losers(&mut self, name: &[u8]) {
        losers::delete(self, name);
    }

    fn deleted_at(&mut self, name: &[u8]) -> u64 {
        losers::version_of_delete(self, name).unwrap_or(0)
    }

    fn expire(&mut self, name: &[u8], deadline: Deadline) -> Result<bool, Fault> {
        let mut buffer = KeyScratch::new();
        let Some(key) = self.key(name, &mut buffer) else { return Ok(false) };
        let Some((hash, found)) = self.find(&key) else { return Ok(false) };
        self.engine.admit_expiry(key.bytes, deadline)?;
        self.note_use(found);
        // The upstream gets the value with its new expiry.
        if self.engine.is_saved(key.bytes) && self.engine.load(found, hash) != Fetch::Ready {
            return Err(Fault::Line(flash::UNREADABLE));
        }
        self.engine.listeners.invalidate(key.bytes);
        let record = self.engine.log.record(found.location);
        let (expiry, typing) = Typing::ending(record.typing().kind, deadline);
        let has_room = typing.early_ms == 0 || record.typing() != Typing::default();
        if has_room {
            let location = self.engine.set_deadline(found, expiry, typing, self.now);
            self.engine.with_expiry_patch(location, |engine| engine.renew(location, self.now));
            self.engine.capture_expiry(key.bytes);
            return Ok(true);
        }
        self.write(key, |write, engine| {
            let Some(found) = write.found() else { return };
            write.prolong(engine.log.record(found.location), expiry);
            write.typing = typing;
        })?;
        self.engine.capture_expiry(key.bytes);
        Ok(true)
    }

    fn rename(&mut self, name: &[u8], target: &[u8]) -> Result<bool, Fault> {
        let mut buffer = KeyScratch::new();
        let target = Key::stored_name(target, self.database, &mut buffer).ok_or(NAME)?;
        let Some(Stored { kind, value: Content::Large(_), deadline, client_flags, .. }) = self.glance(name) else {
            return Ok(false);
        };
        let (expiry, typing) = Typing::ending(kind, deadline);
        self.engine.admit_write(target.bytes, kind)?;
        let Some(large) = self.take(name) else { return Ok(false) };
        self.engine.listeners.invalidate(target.bytes);
        // Both keys are charged for the structure until the source is removed.
        let bytes = large.footprint_bytes();
        self.engine.arena.charge_used(bytes);
        let given = self.give(target, large, bytes, |write| {
            (write.expiry, write.typing, write.client_flags) = (expiry, typing, client_flags);
        });
        let Some(large) = self.refused.take() else { return Ok(self.remove(name) || given.is_ok()) };
        let mut buffer = KeyScratch::new();
        if let Some((_, found)) = self.key(name, &mut buffer).and_then(|key| self.find(&key)) {
            self.engine.log.return_large(found.location, large);
        }
        given.map(|()| true)
    }

    fn overwrite(&mut self, name: &[u8], at: usize, bytes: &[u8]) -> Result<bool, Fault> {
        self.change(name, |engine, _, old, now| Ok(engine.overwrite_string(old, at, bytes, now)))
    }

    fn overwrite_all(&mut self, name: &[u8], offsets: &[usize], pieces: &[&[u8]]) -> Result<bool, Fault> {
        // An upstream would get the whole value for each piece, and might refuse a later one.
        if self.key(name, &mut KeyScratch::new()).is_none_or(|key| self.engine.is_saved(key.bytes)) {
            return Ok(false);
        }
        for (index, (at, piece)) in offsets.iter().zip(pieces).enumerate() {
            if !self.overwrite(name, *at, piece)? {
                // Some pieces are written, so the write of all must not fail.
                self.is_prepared |= index > 0;
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn splice(&mut self, name: &[u8], splice: &Splice<'_>) -> Result<bool, Fault> {
        self.change(name, |engine, key, old, now| match engine.splice(key, old, splice, now) {
            Ok(is_done) => Ok(is_done),
            // Freeing memory may have evicted the key, so the caller looks it up again.
            Err(Refusal::Again) => Ok(false),
            Err(Refusal::Busy) => Err(Fault::Busy),
            Err(Refusal::Final(_)) => Err(Fault::Full),
        })
    }

    fn tells_changes(&self) -> bool {
        self.engine.options.replication.is_some() || self.engine.follows_changes()
    }

    fn tells_events(&self) -> bool {
        self.engine.listeners.wants_events()
    }

    fn tells_class(&self, class: u8) -> bool {
        self.engine.listeners.wants_class(class)
    }

    fn tells_new_keys(&self) -> bool {
        self.engine.listeners.wants_new_keys
    }

    fn value_bytes_max(&self) -> usize {
        self.engine.value_bytes_max()
    }

    fn collection_bytes_max(&self, kind: Kind) -> usize {
        self.engine.collection_bytes_max(kind)
    }

    fn facts(&mut self, name: &[u8]) -> Option<Facts> {
        let mut buffer = KeyScratch::new();
        let key = self.key(name, &mut buffer)?;
        let (_, found) = self.find(&key)?;
        let slot = self.engine.index.slot(found.place);
        let item = self.engine.item(slot, self.now.seconds());
        let steps = self.engine.frequencies.as_ref().map_or(0, |table| table.steps(key.whole_hash(), self.now));
        Some(Facts {
            idle_s: item.idle_s,
            frequency: (slot.frequency() + steps).min(u8::MAX.into()),
            bytes: self.engine.footprint_bytes(found.location) + SLOT_BYTES,
        })
    }

    fn prepare(&mut self, bytes: usize) -> Result<(), Fault> {
        self.shown = None;
        self.engine.admit_bytes(bytes, self.database, self.now)?;
        self.is_prepared = true;
        Ok(())
    }

    fn check_string(&mut self, name: &[u8], value: &[u8], deadline: Deadline) -> Result<(), Fault> {
        let mut buffer = KeyScratch::new();
        let key = self.key(name, &mut buffer).ok_or(NAME)?;
        self.engine.admit_put(key.bytes, &Put { kind: Kind::STRING, value: New::Packed(value), deadline, client_flags: 0 })?;
        let fits = limits::item_total_bytes(key.bytes.len(), value.len()) <= self.engine.options.item_bytes_max as usize;
        if fits { Ok(()) } else { Err(Fault::TooLarge) }
    }

    fn relieve(&mut self) -> bool {
        self.shown = None;
        self.engine.blocking_on_flash(|engine| engine.make_arena_room(limits::MADE_SPACE_BYTES_MAX / 16, self.now).is_ok())
    }

    fn databases_count(&self) -> u8 {
        self.engine.numbers.count
    }

    fn database(&self) -> u8 {
        self.engine.numbers.number_of(self.database)
    }

    fn is_unknown(&self, name: &[u8]) -> bool {
        self.engine.saved_as(name, self.database).is_some_and(|saved| saved.is_unknown)
    }

    #[inline]
    fn answer_bytes_max(&self) -> usize {
        self.engine.answer_bytes_max()
    }

    fn refuses_field_expiry(&self) -> bool {
        self.engine.peers.missing.field_expiry
    }

    fn may_conflict(&self, name: &[u8]) -> bool {
        let Contested { cached, kept } = self.engine.peers.contested;
        cached && (kept || self.key(name, &mut KeyScratch::new()).is_some_and(|key| !self.engine.is_precious(&key)))
    }

    fn jobs(&self) -> Option<&std::sync::Arc<crate::call::jobs::Jobs>> {
        Some(&self.engine.jobs)
    }

    fn subscribers(&self) -> Option<&crate::call::pubsub::Subscribers> {
        // Each replica of an ordered database runs the command, and all must get the same result.
        self.engine.confinement.is_none().then_some(&self.engine.scripts.subscribers)
    }

    fn host(&mut self) -> Option<&mut dyn Host> {
        Some(self)
    }
}

/// Longest buffer for joining the pieces of a value that is kept for the next command, in bytes.
const JOINED_KEPT_BYTES_MAX: usize = 256 << 10;
/// Average bytes of the index per item: see the head of `engine`.
pub(in crate::engine) const SLOT_BYTES: usize = 11;
