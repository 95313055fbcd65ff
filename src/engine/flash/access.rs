//! Brings cold values into the read table for the commands that need their bytes.
//!
//! ```text
//!   fetch:  the table or a write buffer has it --> ready        otherwise a read begins, and the command is `Busy` until it ends
//!   load:   for a caller that cannot be retried; the core waits for the disk
//!   a read fails:  a cache evicts the item, and has a miss; a precious item stays, and the command gets an error
//!   the disk is hung:  the same for `fetch`, but background work waits and `load` fails: neither evicts
//! ```
//!
//! Lives here: these ways to a value. Not here: the keys of Redis commands (`calls`), replies after the read (`deferred`),
//! the return to memory (`promotion`).

use super::ask::Urgency;
use super::mistakes::FlashMistake;
use super::reads::{Read, Sequel};
use super::stub::{Address, Stub};
use super::{Finished, Flash, UNREADABLE};
use crate::command::{Error, Value};
use crate::engine::Engine;
use crate::engine::commands::memcached::{Found, Refusal};
use crate::engine::store::item::Record;
use crate::engine::store::segment::{Location, Log};
use crate::engine::store::write::{Source, Write};
use crate::key::Key;
use crate::time::Timestamp;
use crate::version::Version;

/// The state of a value that a caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fetch {
    /// `Engine::value` has its bytes until the next tick, or the next `load`.
    Ready,
    /// Ask again in a later turn.
    Waiting,
    /// It could not be read, and its item was evicted.
    Evicted,
    /// It could not be read, and its item stays: it may not be evicted, or the disk has not answered in time.
    Unreadable,
}

impl Engine {
    /// The value of a record, without a copy. A cold value that is not in the read table is `Value::Dropped`.
    #[inline]
    pub(in crate::engine) fn value<'e>(&'e self, record: Record<'e>) -> Value<'e> {
        if record.is_extended() { value_of(self.flash.as_deref(), &self.log, record) } else { Value::Bytes(record.value()) }
    }

    /// Whether any value of this shard is cold.
    #[inline(always)]
    pub(crate) fn has_stubs(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| flash.holdings.values_count > 0)
    }

    /// Whether any value of the database with this id is cold.
    pub(crate) fn has_stubs_in(&self, database: u8) -> bool {
        self.flash.as_ref().is_some_and(|flash| flash.holdings.values_counts[usize::from(database)] > 0)
    }

    /// Finds the item of a key like `find`, for a command that needs its value.
    #[inline]
    pub(in crate::engine) fn find_value(&mut self, hash: u64, key: &[u8], now: Timestamp) -> Result<Option<Found>, Refusal> {
        let Some(found) = self.find(hash, key, now.seconds()) else { return Ok(None) };
        if !self.has_stubs() {
            return Ok(Some(found));
        }
        match self.fetch(found, hash) {
            Fetch::Ready => Ok(Some(found)),
            // The retry loads the key from its upstream.
            Fetch::Evicted if self.has_upstream(key) => Err(Refusal::Busy),
            Fetch::Evicted => Ok(None),
            Fetch::Waiting => Err(Refusal::Busy),
            Fetch::Unreadable => Err(Refusal::Final(Error::Line(UNREADABLE))),
        }
    }

    /// Asks for the value of an item, for a command that is retried while it is `Busy`.
    #[inline]
    pub(in crate::engine) fn fetch(&mut self, found: Found, hash: u64) -> Fetch {
        match self.log.record(found.location).stub() {
            None => Fetch::Ready,
            Some(stub) => self.fetch_cold(found, hash, stub),
        }
    }

    #[cold]
    fn fetch_cold(&mut self, found: Found, hash: u64, stub: Stub) -> Fetch {
        let fetch = self.request(found, hash, stub, Urgency::Client);
        if fetch == Fetch::Ready {
            self.note_cold_hit(stub.address, hash);
        }
        fetch
    }

    /// Asks for the value of a key for background work, such as handoff. It is no use of the item. `Ready` for an absent key too.
    pub(crate) fn fetch_quietly(&mut self, key: &Key<'_>) -> Fetch {
        match self.find_stub(key) {
            Some(ColdItem { found, hash, stub }) => self.request(found, hash, stub, Urgency::Background),
            None => Fetch::Ready,
        }
    }

    pub(super) fn request(&mut self, found: Found, hash: u64, stub: Stub, urgency: Urgency) -> Fetch {
        let is_busy_once = self.is_busy_once(&stub);
        let Some(flash) = self.flash.as_deref_mut() else { return Fetch::Unreadable };
        if flash.is_blocking || FlashMistake::ReadBlocks.is_planted() {
            return self.load(found, hash);
        }
        if flash.reads.get(stub.address).is_none() && !flash.reads.has_room(urgency) {
            return Fetch::Waiting;
        }
        let read = flash.reads.begin(stub, flash.writes.buffered(&stub), urgency, self.now);
        if read.has_timed_out() && urgency == Urgency::Background {
            return Fetch::Waiting;
        }
        if !read.has_ended() || is_busy_once {
            read.held_at = Some(self.now);
            return Fetch::Waiting;
        }
        read.held_at = read.held_at.filter(|_| read.is_shared);
        if read.has_failed() { self.give_up(found, hash) } else { Fetch::Ready }
    }

    /// Whether a read of this value would time out at once, in a ring. Its command must be `Busy` all the same, because only a
    /// retry asks the other owners.
    pub(super) fn is_busy_once(&self, stub: &Stub) -> bool {
        let times_out = |flash: &Flash| flash.reads.is_hung() && flash.reads.get(stub.address).is_none();
        self.options.replication.is_some() && self.flash.as_deref().is_some_and(times_out)
    }

    /// Makes sure that `value` has the bytes of an item, if necessary with a blocking read. Never `Waiting`.
    #[cold]
    pub(in crate::engine) fn load(&mut self, found: Found, hash: u64) -> Fetch {
        let Some(stub) = self.log.record(found.location).stub() else { return Fetch::Ready };
        if !self.read_blocking(stub) {
            return Fetch::Unreadable;
        }
        match self.value(self.log.record(found.location)) {
            Value::Dropped { .. } if self.has_timed_out(stub.address) => Fetch::Unreadable,
            Value::Dropped { .. } => self.give_up(found, hash),
            _ => Fetch::Ready,
        }
    }

    /// Reads a value into the read table, and changes no item even if that fails. False if the disk does not answer in time.
    #[cold]
    pub(in crate::engine) fn read_blocking(&mut self, stub: Stub) -> bool {
        // A long script would fill the memory with the values that it has read.
        if self.flash.as_ref().is_some_and(|flash| flash.reads.get(stub.address).is_none()) {
            self.make_read_room(Urgency::Client);
        }
        let is_stalled = self.is_device_stalled();
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        let buffered = flash.writes.buffered(&stub);
        if (is_stalled || flash.reads.is_hung())
            && buffered.is_none()
            && !flash.reads.get(stub.address).is_some_and(Read::has_ended)
        {
            return false;
        }
        if !flash.reads.begin(stub, buffered, Urgency::Client, self.now).has_ended() {
            flash.statistics.blocking_reads_count += 1;
            let Some(Finished { ask, result }) = flash.device.run_in_time(flash.reads.ask(stub, Urgency::Client)) else {
                return false;
            };
            self.handle_flash(ask, result);
        }
        true
    }

    pub(super) fn has_timed_out(&self, address: Address) -> bool {
        self.flash.as_ref().and_then(|flash| flash.reads.get(address)).is_some_and(Read::has_timed_out)
    }

    /// Handles an item whose value could not be read. A cache evicts it even after a timeout: a key that has missed must not return.
    pub(super) fn give_up(&mut self, found: Found, hash: u64) -> Fetch {
        if self.is_precious_queue(self.queue_of(found.location)) {
            return Fetch::Unreadable;
        }
        let is_slow = self.log.record(found.location).stub().is_some_and(|stub| self.has_timed_out(stub.address));
        if let Some(Flash { statistics, .. }) = self.flash.as_deref_mut() {
            *if is_slow { &mut statistics.evicted_disk_slow } else { &mut statistics.evicted_unreadable } += 1;
        }
        // In a ring, the ghost makes a get ask the other owners.
        self.evict(found.place, hash, true);
        Fetch::Evicted
    }

    /// Counts a command's use of a value in the read table. After the second one, the value returns to memory.
    pub(super) fn note_cold_hit(&mut self, address: Address, hash: u64) {
        let Some(flash) = self.flash.as_deref_mut() else { return };
        flash.statistics.hits_count += 1;
        if flash.reads.is_second_hit(hash)
            && let Some(read) = flash.reads.get_mut(address)
        {
            read.sequel.get_or_insert(Sequel::Promote(hash));
        }
    }

    /// Executes a write that builds on a cold value, like `put`. A write that only changes the header reads nothing.
    #[cold]
    pub(in crate::engine) fn put_on_stub(&mut self, write: &Write<'_>, now: Timestamp) -> Option<Result<Version, Refusal>> {
        let found = write.found()?;
        let stub = self.log.record(found.location).stub()?;
        if matches!(write.source, Source::Append(tail) | Source::Prepend(tail) if tail.is_empty()) {
            return Some(self.put_stub(write, stub, now));
        }
        match self.load(found, write.hash) {
            Fetch::Ready => None,
            Fetch::Evicted | Fetch::Waiting => Some(Err(Refusal::Again)),
            Fetch::Unreadable => Some(Err(Refusal::Final(Error::Line(UNREADABLE)))),
        }
    }

    /// The readable item of a key, if its value is cold. Changes nothing.
    pub(super) fn find_stub(&self, key: &Key<'_>) -> Option<ColdItem> {
        let hash = self.index.hash(key);
        let place = self.index.find(hash, |location| self.log.record(location).key() == key.bytes)?;
        let location = self.index.slot(place).location();
        let record = self.log.record(location);
        let stub = record.stub()?;
        let is_readable = !record.has_ended(self.now) && !self.is_flushed_or_covered(record);
        is_readable.then_some(ColdItem { found: Found { place, location }, hash, stub })
    }

    /// The item whose value lies at an address, if it has not changed since its read began.
    pub(super) fn find_address(&self, hash: u64, address: Address) -> Option<Found> {
        let is_it = |location: Location| self.log.record(location).stub().is_some_and(|stub| stub.address == address);
        let place = self.index.find(hash, |location| is_it(location) || FlashMistake::StaleReadStored.is_planted())?;
        Some(Found { place, location: self.index.slot(place).location() })
    }

    /// Carries out the sequels of the reads that have ended, and drops the values that nothing needs any more.
    pub(super) fn finish_reads(&mut self, now: Timestamp) {
        let mut at = 0;
        while let Some(flash) = self.flash.as_deref_mut()
            && let Some(&address) = flash.reads.ended.get(at)
        {
            at += 1;
            let left = match flash.reads.get_mut(address).and_then(|read| read.sequel) {
                Some(Sequel::Promote(hash)) => self.promote_value(hash, address, now).and(None),
                Some(Sequel::Purge(hash)) => self.purge_value(hash, address, now).and(None),
                Some(Sequel::Check(hash)) => {
                    self.end_check(hash, address);
                    None
                }
                Some(sequel @ Sequel::Move(hash)) => (!self.move_value(hash, address, now)).then_some(sequel),
                None => continue,
            };
            if let Some(read) = self.flash.as_mut().and_then(|flash| flash.reads.get_mut(address)) {
                read.sequel = left;
            }
        }
        self.flash.iter_mut().for_each(|flash| flash.reads.sweep(now));
        self.check_cold_waiters(now);
    }
}

/// Implements `Engine::value`, for callers that borrow other fields of the engine.
#[inline(never)]
pub(in crate::engine) fn value_of<'e>(flash: Option<&'e Flash>, log: &'e Log, record: Record<'e>) -> Value<'e> {
    let read = flash.and_then(|flash| flash.reads.get(record.stub()?.address)?.value());
    read.map_or_else(|| log.value(record), Value::Bytes)
}

/// A readable item whose value is on flash.
#[derive(Clone, Copy)]
pub(super) struct ColdItem {
    pub found: Found,
    /// The hash of its key in the index.
    pub hash: u64,
    pub stub: Stub,
}
