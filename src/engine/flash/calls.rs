//! Reads the cold values of a Redis command, a transaction or a script before it runs.
//!
//! A handler cannot wait halfway. So all cold keys that the command names are read at once, it is `Busy` until the last one is in the
//! read table, and it is refused whole if one cannot be read. Any other cold value that a handler meets is loaded by a blocking
//! read: that of an undeclared key, or of a command whose values exceed the table. On the transaction thread, a command
//! whose `CopyNeed` is less than the value gets empty copies, so it must ignore the bytes.
//!
//! Lives here: this step. Not here: a single value (`access`), reads that are answered later (`deferred`).

use super::UNREADABLE;
use super::access::{ColdItem, Fetch};
use super::ask::Urgency;
use super::reads;
use crate::call::scripts::Step;
use crate::call::words::with_words;
use crate::call::{Fault, Registry, Spec, batch};
use crate::command::{Call, Error, Reply, Value};
use crate::engine::Engine;
use crate::key::Key;

impl Engine {
    /// Asks for the cold values of a command. Returns its reply if it cannot run now.
    #[inline(never)]
    pub(in crate::engine) fn fetch_for_call(&mut self, key: &Key<'_>, call: Call, words: Value<'_>) -> Option<Reply<'static>> {
        let fetch = if call.has_more_keys || call.number == Call::EXEC {
            let mut wanted = Wanted::new(self);
            with_bytes(words, |words| wanted.add_call(self, call, words));
            self.fetch_all(&wanted.items)
        } else {
            let item = self.find_stub(key)?;
            let spec = self.registry.spec(call.number)?;
            // A hash whose fields expire has its own expiry in its value.
            let is_needed = |words: &[&[u8]]| {
                needs_values(spec, words) || (item.stub.deadlines.is_some() && CopyNeed::of(spec, words) == CopyNeed::Expiry)
            };
            if !with_bytes(words, |words| with_words(words, call.is_line, is_needed)) {
                return None;
            }
            if self.defer_call(item) {
                return Some(Reply::Ok);
            }
            self.fetch(item.found, item.hash)
        };
        match fetch {
            // The retry loads the key from its upstream.
            Fetch::Evicted if self.has_upstreams() => Some(Reply::Busy),
            Fetch::Ready | Fetch::Evicted => None,
            Fetch::Waiting => Some(Reply::Busy),
            Fetch::Unreadable => Some(Reply::Error(Error::Line(UNREADABLE))),
        }
    }

    /// Loads the cold values of one command of a script, so that it fails before its first write.
    #[cold]
    pub(in crate::engine) fn load_for_step(&mut self, step: &Step<'_>, database: u8) -> Result<(), Fault> {
        let mut is_unreadable = false;
        if needs_values(step.spec, step.words) {
            step.each_key(|name| {
                let fetch = self.find_named_stub(name, database).map(|item| self.load(item.found, item.hash));
                // An upstream still has the value of an evicted key, and a write must not build on its absence.
                is_unreadable |=
                    fetch == Some(Fetch::Unreadable) || (fetch == Some(Fetch::Evicted) && self.has_writing_upstreams());
            });
        }
        if is_unreadable { Err(Fault::Line(UNREADABLE)) } else { Ok(()) }
    }

    /// Ends a command. Fails if its handler has met a value that could not be read: it has then seen no key, and written nothing more.
    #[inline]
    pub(in crate::engine) fn take_unreadable(&mut self) -> Result<(), Fault> {
        if std::mem::take(&mut self.has_unreadable) { Err(Fault::Line(UNREADABLE)) } else { Ok(()) }
    }

    /// Asks for several values at once.
    fn fetch_all(&mut self, items: &[ColdItem]) -> Fetch {
        if self.flash.as_ref().is_none_or(|flash| flash.is_blocking) {
            return Fetch::Ready;
        }
        if !self.hold_all(items) {
            return Fetch::Waiting;
        }
        let mut fetch = Fetch::Ready;
        for &ColdItem { hash, stub, .. } in items {
            // A command may name a key twice, and the first visit may have evicted it.
            match self.find_address(hash, stub.address).map(|found| self.fetch(found, hash)) {
                Some(failure @ (Fetch::Unreadable | Fetch::Evicted)) if fetch != Fetch::Unreadable => fetch = failure,
                _ => {}
            }
        }
        fetch
    }

    /// Begins the reads of several values, and returns whether all have ended. They get their entries together or not at all, so
    /// that two commands cannot each hold a part of the table and wait for the rest.
    pub(super) fn hold_all(&mut self, items: &[ColdItem]) -> bool {
        let mut have_ended = !items.iter().any(|item| self.is_busy_once(&item.stub));
        let Some(flash) = self.flash.as_deref_mut() else { return true };
        let is_missing = |item: &ColdItem| flash.reads.get(item.stub.address).is_none();
        if items.iter().any(is_missing) && !flash.reads.has_room(Urgency::Client) {
            return false;
        }
        for ColdItem { stub, .. } in items {
            let read = flash.reads.begin(*stub, flash.writes.buffered(stub), Urgency::Client, self.now);
            (read.held_at, read.is_shared) = (Some(self.now), true);
            have_ended &= read.has_ended();
        }
        for item in items.iter().filter(|_| have_ended) {
            flash.reads.get_mut(item.stub.address).into_iter().for_each(|read| read.is_shared = false);
        }
        have_ended
    }
}

/// The cold items that commands need, as far as the read table takes them.
pub(super) struct Wanted {
    pub items: Vec<ColdItem>,
    room_bytes: usize,
}

impl Wanted {
    pub fn new(engine: &Engine) -> Self {
        Self { items: Vec::new(), room_bytes: engine.flash.as_ref().map_or(0, |flash| flash.reads.bytes_max()) }
    }

    pub fn add(&mut self, item: Option<ColdItem>) {
        if let Some(item) = item.filter(|_| self.room_bytes > 0) {
            self.room_bytes = self.room_bytes.saturating_sub(reads::memory_bytes_of(&item.stub));
            self.items.push(item);
        }
    }

    /// Adds the items of a command or a transaction.
    pub fn add_call(&mut self, engine: &Engine, call: Call, words: &[u8]) {
        let mut add = |(call, words): (Call, &[u8])| {
            if call_needs_values(engine.registry, call, words) {
                _ = batch::each_key(engine.registry, call, words, |database, name| {
                    self.add(engine.find_named_stub(name, database))
                });
            }
        };
        if call.number == Call::EXEC { batch::calls(words).for_each(add) } else { add((call, words)) }
    }
}

/// The part of a cold item that commands on its copy need, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CopyNeed {
    /// They look at its header, replace it or delete it.
    Header,
    /// They may give it a new expiry, and keep its value.
    Expiry,
    Value,
}

impl CopyNeed {
    pub fn of(spec: &Spec, words: &[&[u8]]) -> Self {
        match spec.name {
            // A copy tells a length only by its bytes.
            "strlen" | "memory|usage" => Self::Value,
            "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" => Self::Expiry,
            _ if needs_values(spec, words) => Self::Value,
            _ => Self::Header,
        }
    }
}

/// Whether a command looks at the values of its keys.
pub(in crate::engine) fn needs_values(spec: &Spec, words: &[&[u8]]) -> bool {
    let is_option =
        |word: &&[u8]| ["get", "ifeq", "ifne", "ifdeq", "ifdne"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    match spec.name {
        "set" => words.iter().skip(3).any(is_option),
        "del" | "unlink" | "exists" | "type" | "strlen" | "record|del" => false,
        "memory|usage" | "object|freq" | "object|idletime" | "object|refcount" => false,
        "setnx" | "setex" | "psetex" | "mset" | "msetnx" | "msetex" => false,
        "ttl" | "pttl" | "expiretime" | "pexpiretime" | "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" => false,
        _ => true,
    }
}

/// The same for a command whose words are still framed.
pub(crate) fn call_needs_values(registry: &Registry, call: Call, words: &[u8]) -> bool {
    registry.spec(call.number).is_some_and(|spec| with_words(words, call.is_line, |words| needs_values(spec, words)))
}

pub(super) fn with_bytes<T>(value: Value<'_>, look: impl FnOnce(&[u8]) -> T) -> T {
    match value {
        Value::Bytes(bytes) => look(bytes),
        value => look(&value.to_vec()),
    }
}
