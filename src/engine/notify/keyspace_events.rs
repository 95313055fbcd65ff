//! Produces keyspace events and tracking invalidations for commands, evictions and expiries.
//!
//! While there are listeners, commands of every protocol pass through here. Commands of the registry name their own events
//! (`types`); all others get Redis's names here. Expired keys are usually removed late, so the crawler looks for them while
//! clients want their events.
//!
//! Lives here: the engine's methods for listeners, and the events of plain writes.
//! Not here: subscriptions and pending notifications (`notify`).
//! Events and their names are those of redis.io, *Redis keyspace notifications*.

use crate::call::scripts::{Step, is_script};
use crate::call::{Event, batch, flag};
use crate::command::{Call, Command, Reply, StoreMode, Verb};
use crate::engine::store::segment::Location;
use crate::engine::{Engine, Invalidated, Wanted};
use crate::key::{Key, KeyScratch, database_of};
use crate::limits;
use crate::routing::Reader;
use crate::time::{Exptime, Timestamp};

impl Engine {
    /// Turns keyspace events on or off. `reaps` makes the crawler remove keys soon after they expire.
    pub fn listen(&mut self, listens: bool, reaps: bool) {
        self.listeners.want_events(listens);
        self.crawl.is_continuous = reaps;
    }

    /// Narrows the events that `listen` has turned on to these classes of `notify-keyspace-events`.
    pub(crate) fn listen_to_classes(&mut self, classes: &[u8]) {
        self.listeners.want_classes(classes);
        self.listeners.wants_new_keys = self.listeners.wants_class(b'n');
    }

    /// Sets the keys for which clients want invalidations.
    pub fn track(&mut self, wanted: &Wanted) {
        self.listeners.track(wanted, &self.arena, &mut self.random);
    }

    /// Forgets all reads, after a flush.
    pub fn forget_readers(&mut self) {
        self.listeners.forget_readers();
    }

    /// Counts the tracked keys, the readers of all these keys together, and the tracked prefixes.
    pub fn tracked_counts(&self) -> [usize; 3] {
        self.listeners.tracked_counts()
    }

    /// Whether events, invalidations or arrivals wait to be taken.
    #[inline]
    pub fn has_news(&self) -> bool {
        self.listeners.has_news()
    }

    /// Whether writes cause keyspace events, and not only expiries and evictions.
    #[inline]
    pub(crate) fn has_events_of_writes(&self) -> bool {
        self.listeners.wants_events_of_writes()
    }

    /// Takes the keyspace events since the last call.
    #[inline]
    pub fn take_events(&mut self) -> Option<Vec<Event>> {
        self.take_events_told(|_| true)
    }

    /// Takes the keyspace events in a ring, where each owner of a key sees it expire or get evicted. Such an event is kept only
    /// if `tells_of` says that this node reports it.
    pub(crate) fn take_events_told(&mut self, tells_of: impl Fn(&Event) -> bool) -> Option<Vec<Event>> {
        let mut events = self.listeners.take_events()?;
        events.retain_mut(|event| {
            let is_of_copy = event.class & OF_COPY != 0;
            event.class &= !OF_COPY;
            !is_of_copy || tells_of(event)
        });
        Some(events).filter(|events| !events.is_empty())
    }

    /// Takes the invalidations since the last call.
    pub fn take_changes(&mut self) -> Option<Vec<Invalidated>> {
        self.listeners.take_invalidations()
    }

    /// Names the client that reads with the next command.
    pub fn set_reader(&mut self, reader: Reader) {
        self.listeners.set_reader(reader);
    }

    /// Names the client that writes with the next commands.
    pub fn set_writer(&mut self, descriptor: i32) {
        self.listeners.set_writer(descriptor);
    }

    /// Deletes a key without notifications, because its whole database is flushed. False if the delete must wait.
    pub fn delete_unheard(&mut self, command: &Command<'_>, now: Timestamp) -> bool {
        // The thread that serves blocked clients may itself wait for this flush, in a transaction.
        if !self.lent.is_empty() {
            self.release_key(command.key.whole_hash());
        }
        self.listeners.mute();
        let is_done = !self.without_waiting(|engine| matches!(engine.execute(command, now), Reply::Busy | Reply::Error(_)));
        self.listeners.unmute();
        is_done
    }

    /// The slow path of `run`: executes a command while there are listeners, locked (lent) keys, or checks for the disk.
    #[cold]
    pub(in crate::engine) fn run_told<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        if !self.lent.is_empty() && self.is_lent(command) {
            return Reply::Busy;
        }
        if self.journal.is_guarding
            && let Some(refusal) = self.guard(command)
        {
            return refusal;
        }
        match &command.verb {
            Verb::Get(get) if get.touch.is_some() || get.vivify.is_some() => self.listeners.invalidate(command.key.bytes),
            Verb::Store(_) | Verb::Delete(_) | Verb::Arithmetic(_) | Verb::Touch(_) if self.listeners.is_active() => {
                let was_absent = self.listeners.wants_new_keys && self.is_absent(&command.key, now);
                let reply = match self.run_plain(command, now) {
                    Reply::Stored(item) => Reply::Stored(item),
                    Reply::Number { number, item, created } => Reply::Number { number, item, created },
                    Reply::Touched(item) => Reply::Touched(item),
                    Reply::Deleted => Reply::Deleted,
                    Reply::NotStored => Reply::NotStored,
                    Reply::Exists => Reply::Exists,
                    Reply::Error(error) => Reply::Error(error),
                    Reply::Busy => Reply::Busy,
                    // A write has no other reply.
                    _ => Reply::NotFound,
                };
                if was_absent && matches!(reply, Reply::Stored(_) | Reply::Number { .. }) {
                    self.listeners.notify(b'n', "new", command.key.bytes, self.numbers);
                }
                self.tell_write(command, &reply);
                return reply;
            }
            _ => {}
        }
        self.run_plain(command, now)
    }

    fn is_absent(&mut self, key: &Key<'_>, now: Timestamp) -> bool {
        let (database, name) = database_of(key.bytes);
        self.kind_of_name(name, database, now).is_none()
    }

    /// Emits the invalidation and the keyspace events of a write, under Redis's event names.
    fn tell_write(&mut self, command: &Command<'_>, reply: &Reply<'_>) {
        let (class, name, exptime) = match (&command.verb, reply) {
            (Verb::Store(store), Reply::Stored(_)) => match store.mode {
                StoreMode::Append | StoreMode::Prepend => (b'$', "append", Exptime::NEVER),
                _ => (b'$', "set", store.exptime),
            },
            (Verb::Store(store), Reply::Error(_)) if store.remove_on_failure => (b'g', "del", Exptime::NEVER),
            // The item is still there, though it is marked stale or is empty.
            (Verb::Delete(delete), Reply::Deleted) if delete.invalidate || delete.drop_value => {
                return self.listeners.invalidate(command.key.bytes);
            }
            (Verb::Delete(_), Reply::Deleted) => (b'g', "del", Exptime::NEVER),
            (Verb::Arithmetic(_), Reply::Number { .. }) => (b'$', "incrby", Exptime::NEVER),
            (Verb::Touch(Exptime::NEVER), Reply::Touched(_)) => (b'g', "persist", Exptime::NEVER),
            (Verb::Touch(_), Reply::Touched(_)) => (b'g', "expire", Exptime::NEVER),
            _ => return,
        };
        self.listeners.invalidate(command.key.bytes);
        self.listeners.notify(class, name, command.key.bytes, self.numbers);
        if exptime != Exptime::NEVER {
            self.listeners.notify(b'g', "expire", command.key.bytes, self.numbers);
        }
    }

    /// Notifies listeners that a key is about to be removed without a command on it.
    #[cold]
    pub(in crate::engine) fn tell_gone(&mut self, location: Location, class: u8, name: &'static str) {
        let record = self.log.record(location);
        if !record.is_tombstone() {
            self.listeners.invalidate_for_all(record.key());
            self.listeners.notify(class | OF_COPY, name, record.key(), self.numbers);
        }
    }

    /// Records the current client as a reader of a command's keys.
    pub(in crate::engine) fn note_reads(&mut self, call: Call, words: &[u8]) {
        // In a ring the call may come from another node's client.
        if self.options.replication.is_some() || self.registry.spec(call.number).is_some_and(is_script) {
            return;
        }
        let (registry, reader) = (self.registry, self.listeners.reader());
        _ = batch::each_key(registry, call, words, |database, name| self.note_read(name, database, reader));
    }

    /// Records the reads of one command of a script. The script's other keys are not tracked.
    #[cold]
    pub(in crate::engine) fn note_reads_of_step(&mut self, step: &Step<'_>, database: u8) {
        if self.options.replication.is_none() && step.spec.flags & flag::READONLY != 0 {
            step.each_key(|name| self.note_read(name, database, self.listeners.reader()));
        }
    }

    /// Remembers that a client has read a key.
    pub fn note_read(&mut self, name: &[u8], database: u8, reader: Reader) {
        let bytes_max = self.share_bytes() / limits::READERS_PART;
        let mut buffer = KeyScratch::new();
        let Some(key) = Key::stored_name(name, database, &mut buffer) else { return };
        self.listeners.note_read(&key, reader, bytes_max, &self.arena, &mut self.random);
        let slot = self.slot_of(key.bytes, self.index.hash(&key));
        if let Some(at_ms) = slot.and_then(|slot| self.log.record(slot.location()).deadline()) {
            self.listeners.note_deadline(key.whole_hash(), at_ms);
        }
    }

    /// Whether a key that a client has read expires by this time.
    pub(crate) fn has_expired_reads(&self, at: Timestamp) -> bool {
        self.listeners.has_expired_reads(at)
    }

    /// Remembers that a client has read a plain key of a ring, on the core that watches the key.
    pub(crate) fn note_read_in_ring(&mut self, key: &Key<'_>, reader: Reader) {
        let bytes_max = self.share_bytes() / limits::READERS_PART;
        self.listeners.note_ring();
        self.listeners.note_read(key, reader, bytes_max, &self.arena, &mut self.random);
    }

    /// Invalidates a key of a ring for the clients that have read it. `writer` is the descriptor of the client that wrote it, or 0.
    pub(crate) fn invalidate_read(&mut self, key_hash: u64, writer: i32) {
        self.listeners.invalidate_in_ring(key_hash, writer);
    }

    /// Whether clients wait for invalidations of keys that they have read.
    pub(crate) fn has_tracked_reads(&self) -> bool {
        self.tracked_counts()[0] > 0
    }

    /// Records that a coordinator no longer sends invalidations for the keys that clients have read.
    pub(crate) fn lose_tracked_reads(&mut self) {
        self.listeners.lose_reads_in_ring();
    }

    /// Whether tracked reads were lost since the last call.
    pub(crate) fn take_lost_reads(&mut self) -> bool {
        self.listeners.take_lost_reads()
    }
}

/// Marks the class of a pending event that no command has caused. Classes are ASCII, so the bit is free.
const OF_COPY: u8 = 0x80;
