//! Reads the cold values of a Redis command, a transaction or a script before it runs.
//!
//! A handler cannot wait halfway. So all cold keys that the command names are read at once, it is `Busy` until the last one is in the
//! read table, and it is refused whole if one cannot be read. Any other cold value that a handler meets is loaded by a blocking
//! read: that of an undeclared key, or of a command whose values exceed the table. The list in `needs_values` therefore decides
//! only about speed.
//!
//! Lives here: this step. Not here: a single value (`access`), reads that are answered later (`deferred`).

use super::UNREADABLE;
use super::access::{ColdItem, Fetch};
use super::reads::{self, Urgency};
use crate::call::scripts::Step;
use crate::call::words::with_words;
use crate::call::{Fault, Spec, batch};
use crate::command::{Call, Error, Reply, Value};
use crate::engine::Engine;
use crate::key::{Key, KeyBuffer};

impl Engine {
    /// Asks for the cold values of a command. Returns its reply if it cannot run now.
    #[inline(never)]
    pub(in crate::engine) fn fetch_for_call(&mut self, key: &Key<'_>, call: Call, words: Value<'_>) -> Option<Reply<'static>> {
        let fetch = if call.has_more_keys || call.number == Call::EXEC {
            let items = with_bytes(words, |words| self.cold_items_of(call, words));
            self.fetch_all(&items)
        } else {
            let item = self.find_stub(key)?;
            let spec = self.registry.spec(call.number)?;
            if !with_bytes(words, |words| with_words(words, call.is_line, |words| needs_values(spec, words))) {
                return None;
            }
            if self.defer_call(item) {
                return Some(Reply::Ok);
            }
            self.fetch(item.found, item.hash)
        };
        match fetch {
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
                let item = Key::in_database(name, database, &mut KeyBuffer::new()).and_then(|key| self.find_stub(&key));
                is_unreadable |= item.is_some_and(|item| self.load(item.found, item.hash) == Fetch::Unreadable);
            });
        }
        if is_unreadable { Err(Fault::Line(UNREADABLE)) } else { Ok(()) }
    }

    /// Ends a command. Fails if its handler has met a value that could not be read: it has then seen no key, and written nothing more.
    #[inline]
    pub(in crate::engine) fn take_unreadable(&mut self) -> Result<(), Fault> {
        if std::mem::take(&mut self.has_unreadable) { Err(Fault::Line(UNREADABLE)) } else { Ok(()) }
    }

    /// The cold items that a command or a transaction needs, as far as the read table takes them.
    fn cold_items_of(&self, call: Call, words: &[u8]) -> Vec<ColdItem> {
        let mut items = Vec::new();
        let mut room_bytes = self.flash.as_ref().map_or(0, |flash| flash.reads.bytes_max());
        let mut collect = |(call, words): (Call, &[u8])| {
            let Some(spec) = self.registry.spec(call.number) else { return };
            if !with_words(words, call.is_line, |words| needs_values(spec, words)) {
                return;
            }
            _ = batch::each_key(self.registry, call, words, |database, name| {
                let item = Key::in_database(name, database, &mut KeyBuffer::new()).and_then(|key| self.find_stub(&key));
                if let Some(item) = item.filter(|_| room_bytes > 0) {
                    room_bytes = room_bytes.saturating_sub(reads::memory_bytes_of(&item.stub));
                    items.push(item);
                }
            });
        };
        if call.number == Call::EXEC {
            batch::calls(words).for_each(collect)
        } else {
            collect((call, words))
        }
        items
    }

    /// Asks for several values at once. They get their entries together or not at all, so that two commands cannot each hold a part
    /// of the table and wait for the rest.
    fn fetch_all(&mut self, items: &[ColdItem]) -> Fetch {
        let Some(flash) = self.flash.as_deref_mut().filter(|flash| !flash.is_blocking) else { return Fetch::Ready };
        let is_missing = |item: &ColdItem| flash.reads.get(item.stub.address).is_none();
        if items.iter().any(is_missing) && !flash.reads.has_room(Urgency::Client) {
            return Fetch::Waiting;
        }
        let mut have_ended = true;
        for ColdItem { stub, .. } in items {
            let read = flash.reads.begin(*stub, flash.writes.buffered(stub), Urgency::Client, self.now);
            (read.held_at, read.is_shared) = (Some(self.now), true);
            have_ended &= read.has_ended();
        }
        if !have_ended {
            return Fetch::Waiting;
        }
        let mut fetch = Fetch::Ready;
        for &ColdItem { hash, stub, .. } in items {
            self.flash.iter_mut().filter_map(|flash| flash.reads.get_mut(stub.address)).for_each(|read| read.is_shared = false);
            // A command may name a key twice, and the first visit may have evicted it.
            if self.find_address(hash, stub.address).is_some_and(|found| self.fetch(found, hash) == Fetch::Unreadable) {
                fetch = Fetch::Unreadable;
            }
        }
        fetch
    }
}

/// Whether a command looks at the values of its keys.
fn needs_values(spec: &Spec, words: &[&[u8]]) -> bool {
    let is_option =
        |word: &&[u8]| ["get", "ifeq", "ifne", "ifdeq", "ifdne"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    match spec.name {
        "set" => words.iter().skip(3).any(is_option),
        "del" | "unlink" | "exists" | "type" | "strlen" | "record|del" => false,
        "setnx" | "setex" | "psetex" | "mset" | "msetnx" | "msetex" => false,
        "ttl" | "pttl" | "expiretime" | "pexpiretime" | "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" => false,
        _ => true,
    }
}

fn with_bytes<T>(value: Value<'_>, look: impl FnOnce(&[u8]) -> T) -> T {
    match value {
        Value::Bytes(bytes) => look(bytes),
        value => look(&value.to_vec()),
    }
}
