//! Reads the cold values of requests before their turn, so that the reads of a pipeline overlap.
//!
//! A value that is read ahead stays in the read table until its command has used it, or for a moment if none comes. Such reads
//! leave a part of the table to the commands whose turn it is.
//!
//! Lives here: these reads, and questions about cold keys. Not here: the read at a command's turn (`calls`, `access`).

use super::access::{ColdItem, Fetch};
use super::ask::Urgency;
use super::calls::{Wanted, with_bytes};
use super::reads;
use crate::command::{Command, Store, StoreMode, Verb};
use crate::engine::{Engine, is_wide};
use crate::key::{Key, KeyScratch};

impl Engine {
    /// Begins the reads that a waiting command will need. A get needs none: its read is deferred.
    #[cold]
    pub(crate) fn read_ahead(&mut self, command: &Command<'_>) {
        if self.has_stubs() && self.flash.as_ref().is_some_and(|flash| flash.reads.has_room(Urgency::Background)) {
            self.wanted_by([*command]).into_iter().for_each(|item| _ = self.begin_ahead(item));
        }
    }

    /// Begins the read of one key's value, if it is cold. Returns whether that read is under way.
    pub(crate) fn read_name_ahead(&mut self, name: &[u8], database: u8) -> bool {
        self.find_named_stub(name, database).is_some_and(|item| self.begin_ahead(item))
    }

    /// Reads the values of commands that must run in one turn. Returns whether all are at hand that the read table takes.
    pub(crate) fn read_together<'c>(&mut self, commands: impl IntoIterator<Item = Command<'c>>) -> bool {
        let items = self.wanted_by(commands);
        self.hold_all(&items)
    }

    /// Reads the cold values of a command that cannot be retried. The core waits for those that are not at hand.
    pub(crate) fn load_for(&mut self, command: &Command<'_>) {
        for ColdItem { hash, stub, .. } in self.wanted_by([*command]) {
            // The command itself reports a value that cannot be read.
            self.find_address(hash, stub.address).into_iter().for_each(|found| _ = self.load(found, hash));
        }
    }

    /// Asks for the value of a key, for a thread that asks again while it is `Waiting`. `Ready` for an absent key too.
    pub(in crate::engine) fn fetch_name(&mut self, name: &[u8], database: u8) -> Fetch {
        self.find_named_stub(name, database).map_or(Fetch::Ready, |item| self.fetch(item.found, item.hash))
    }

    /// Whether a command gets a cold value. Only the key's own core can defer it, and spare the read if the reply lacks the value.
    #[inline]
    pub(crate) fn gets_cold_value(&self, command: &Command<'_>) -> bool {
        matches!(command.verb, Verb::Get(_)) && self.is_key_cold(&command.key)
    }

    /// Whether the value of a client's key lies only on flash.
    #[inline]
    pub(crate) fn is_key_cold(&self, key: &Key<'_>) -> bool {
        self.has_stubs() && self.find_stub(&key.stored(&mut KeyScratch::new())).is_some()
    }

    /// Whether the value of a key lies only on flash.
    pub(crate) fn is_name_cold(&self, name: &[u8], database: u8) -> bool {
        self.find_named_stub(name, database).is_some()
    }

    pub(super) fn find_named_stub(&self, name: &[u8], database: u8) -> Option<ColdItem> {
        self.has_stubs().then(|| self.find_stub(&Key::stored_name(name, database, &mut KeyScratch::new())?))?
    }

    /// Whether a key may be lent without its value to commands that change its expiry. An item that ends during the loan could
    /// not get its new expiry afterwards.
    pub(crate) fn may_lend_expiry(&self, name: &[u8], database: u8) -> bool {
        let then = self.now.plus_ms(LOAN_MS_MAX);
        self.find_named_stub(name, database)
            .is_some_and(|item| item.stub.deadlines.is_none() && !self.log.record(item.found.location).has_ended(then))
    }

    /// The cold items whose values these commands change, or show without a deferral.
    fn wanted_by<'c>(&self, commands: impl IntoIterator<Item = Command<'c>>) -> Vec<ColdItem> {
        let mut wanted = Wanted::new(self);
        for command in commands.into_iter().filter(|command| is_wide(&command.verb) || self.is_key_cold(&command.key)) {
            match command.verb {
                Verb::Call(call) if !call.is_queued => with_bytes(command.value, |words| wanted.add_call(self, call, words)),
                Verb::Arithmetic(_) | Verb::Store(Store { mode: StoreMode::Append | StoreMode::Prepend, .. }) => {
                    wanted.add(command.key.decode_into(&mut KeyScratch::new()).and_then(|key| self.find_stub(&key)));
                }
                _ => {}
            }
        }
        wanted.items
    }

    /// Returns whether the read of the value is under way.
    fn begin_ahead(&mut self, ColdItem { stub, .. }: ColdItem) -> bool {
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        let is_short = reads::memory_bytes_of(&stub) <= flash.reads.bytes_max() / TABLE_PART;
        if !is_short || (flash.reads.get(stub.address).is_none() && !flash.reads.has_room(Urgency::Background)) {
            return false;
        }
        let read = flash.reads.begin(stub, flash.writes.buffered(&stub), Urgency::Client, self.now);
        read.held_at = Some(self.now);
        !read.has_ended()
    }
}

/// A value is read ahead only if it takes at most one part in this many of the read table. A longer one could take the room of
/// the command that it waits behind.
const TABLE_PART: usize = 4;

/// A transaction gives its keys back within this time, in milliseconds: twelve times its timeout for a slow disk.
const LOAN_MS_MAX: u64 = 12 * crate::limits::STARVED_MS_MAX;
