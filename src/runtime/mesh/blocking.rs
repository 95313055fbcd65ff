//! Serves blocked clients on the core that has written their key, while it still has the key's engine.
//!
//! ```text
//!   a write locks the key --> its next waiter --> execute its command --> the reply goes to the mailbox of its core
//!                                    ^                                                           |
//!                                    +---------- while one may be served ------------------------+--> unlock the key
//! ```
//!
//! Pops and moves go by their arrival, and the readers of a stream by the entries that they want. The target of a move arrives in turn.
//!
//! The key stays locked and goes to the transaction thread if its next waiter needs more than the engines at hand at this moment: a
//! disk, an upstream, tracking, or another core. So does a key that the thread has claimed.
//!
//! Lives here: this loop. Not here: the table (`shared::waiters`), the engines that a writer locks for it (`shared::waiter_keys`), the
//! start of a wait (`connection::redis::blocking`), the reply's last step (`core::blocking`).

use super::access::Outbox;
use crate::call::Kind;
use crate::call::batch::{self, Batch};
use crate::engine::{Engine, EngineSet, LockedRun, Origin, Ran};
use crate::key::{Key, KeyName};
use crate::routing::ShardId;
use crate::runtime::os::sys;
use crate::runtime::shared::broker::{Push, Served};
use crate::runtime::shared::core_set::CoreSet;
use crate::runtime::shared::requests::{OwnedControl, OwnedTogether};
use crate::runtime::shared::waiters::{DESERTED_COUNT_MAX, ReaderPlace, Turn, Waiter, Waiters};
use crate::time::Timestamp;

/// The arrivals of one of the engines at hand.
struct Arrivals<'a> {
    outbox: &'a Outbox,
    cores: CoreSet,
    engines: &'a mut dyn EngineSet,
    /// The core of the keys that have arrived.
    core: ShardId,
    now: Timestamp,
    to_wake: &'a mut CoreSet,
    /// The bytes of further replies to readers of streams.
    read_bytes_left: usize,
}

/// The result of a waiter's command.
enum Attempt {
    Answered(Vec<u8>),
    /// It has found nothing.
    Waits,
    /// It has had no effect, and only the thread can execute it now.
    Impossible,
}

impl Outbox {
    /// Serves the waiters of the keys that have arrived in the engines of these cores. The events of the writes must have been sent.
    #[cold]
    pub(super) fn serve_arrivals(&self, cores: CoreSet, engines: &mut dyn EngineSet, to_wake: &mut CoreSet) {
        let services = &self.shared.services;
        let is_free = |engine: &Engine| engine.may_be_offered() && !engine.is_frozen() && engine.may_write().is_ok();
        while let Some((core, mut hashes)) = cores
            .members()
            .enumerate()
            .find_map(|(index, core)| Some((ShardId(core as u16), engines.get(index).take_arrived()?)))
        {
            let are_free = (0..cores.count()).all(|index| is_free(engines.get(index)));
            let mut is_crowded = false;
            if let Some(mut waiters) = are_free.then(|| services.blocked.current_waiters()).flatten() {
                let (now, had_room) = (self.shared.clock.now(), waiters.deserted.len() < DESERTED_COUNT_MAX);
                let mut arrivals =
                    Arrivals { outbox: self, cores, engines, core, now, to_wake, read_bytes_left: READ_BYTES_MAX };
                hashes.retain(|&hash| !arrivals.serve(hash, &mut waiters));
                is_crowded = had_room && waiters.deserted.len() >= DESERTED_COUNT_MAX;
            }
            if is_crowded || !hashes.is_empty() {
                self.send(core, OwnedControl::Together(OwnedTogether::Arrived { hashes }));
            }
        }
    }
}

impl Arrivals<'_> {
    /// Serves the waiters of the keys with this hash, and unlocks the keys. False if the thread must go on with them.
    fn serve(&mut self, hash: u64, waiters: &mut Waiters) -> bool {
        // The first waiter of any other key is on its way to the thread.
        let is_known = waiters.awaits_hash(hash) || waiters.deserted.contains_key(&hash);
        let is_served = is_known
            && !waiters.is_claimed(hash)
            && !self.engine().is_key_lent(hash)
            && waiters.keys_with(&[hash]).iter().all(|key| {
                self.has_engines_for(key, waiters) && self.serve_readers(key, waiters) && self.serve_takers(key, waiters)
            });
        if is_served {
            if waiters.deserted.remove(&hash).is_some() {
                self.engine().stop_awaiting(hash);
            }
            self.engine().release_key(hash);
        }
        is_served
    }

    /// Whether a whole chain of moves can run here. The thread keeps its first key locked until it ends, which may be at that key.
    fn has_engines_for(&self, key: &KeyName, waiters: &Waiters) -> bool {
        let reached = || waiters.other_keys.cores_reached(key.routing_hash(), &self.outbox.routes);
        waiters.other_keys.is_empty() || self.cores.union(reached()) == self.cores
    }

    /// Serves the pops and moves of a key, while it exists.
    fn serve_takers(&mut self, key: &KeyName, waiters: &mut Waiters) -> bool {
        let mut last = Turn::FIRST;
        while !waiters.has_only_readers(key)
            && let Some((turn, waiter)) = waiters.behind(key, last)
            && let Some(kind) = self.kind_of(key)
        {
            last = turn;
            if waiter.command.takes(kind) {
                let Attempt::Answered(bytes) = self.execute(waiter, key, waiters) else { return false };
                self.answer(turn, bytes, waiters);
            }
        }
        true
    }

    /// Serves the readers of a stream, with one attempt for each reply and each group.
    fn serve_readers(&mut self, key: &KeyName, waiters: &mut Waiters) -> bool {
        let mut last = ReaderPlace::FIRST;
        while let Some((place, waiter)) = waiters.next_reader(key, &last) {
            // XREAD keeps waiting whatever happens to this key. XREADGROUP fails if its group was deleted with the key.
            let attempt = match waiter.command.is_consumer() || self.kind_of(key) == Some(Kind::STREAM) {
                false => Attempt::Waits,
                true if self.read_bytes_left == 0 => Attempt::Impossible,
                true => self.execute(waiter, key, waiters),
            };
            last = match attempt {
                Attempt::Answered(bytes) => {
                    self.read_bytes_left = self.read_bytes_left.saturating_sub(bytes.len() + READ_COST_BYTES);
                    self.answer(place.turn, bytes, waiters);
                    place
                }
                Attempt::Waits => place.beyond(),
                Attempt::Impossible => return false,
            };
        }
        true
    }

    /// Executes a waiter's command on the key that has arrived.
    fn execute(&mut self, Waiter { client, command, keys, .. }: &Waiter, key: &KeyName, waiters: &Waiters) -> Attempt {
        let (narrowed, writer) = ((keys.len() > 1).then(|| command.narrowed(key)), client.ticket.descriptor);
        let narrowed = narrowed.as_ref().unwrap_or(&command.batch);
        // The thread may be serving this very waiter on another of its keys.
        let is_free = !(command.is_foreign() || command.is_tracked() || keys.iter().any(|key| waiters.is_claimed(key.hash())));
        let is_possible = is_free && self.has_keys_at_hand(narrowed, waiters);
        let Some((call, words)) = batch::calls(&narrowed.bytes).next().filter(|_| is_possible) else {
            return Attempt::Impossible;
        };
        if call.writes && sys::has_input_ended(writer) {
            return Attempt::Impossible;
        }
        let (origin, mut ran) = (Origin { core: self.core.0, writer, now: self.now }, Ran::default());
        let (cores, routes) = (self.cores, &self.outbox.routes);
        let index_of = |name: &[u8], database: u8| cores.rank(routes.core_of_key(Key::named(name, database)));
        let is_done = LockedRun::new(self.engines, &index_of, origin).call(call, words, &mut ran);
        for (index, core) in cores.members().enumerate() {
            if self.engines.get(index).has_news() {
                self.outbox.tell_news(ShardId(core as u16), self.engines.get(index), |_| true);
            }
        }
        self.outbox.tell_events(self.core, cores, ran.events);
        match ran.wait {
            Some(_) => Attempt::Waits,
            None if is_done => Attempt::Answered(ran.reply),
            None => Attempt::Impossible,
        }
    }

    /// Ends a wait, and sends its reply to the client's core.
    fn answer(&mut self, turn: Turn, bytes: Vec<u8>, waiters: &mut Waiters) {
        let Some((Waiter { client, command, .. }, deserted)) = waiters.remove(turn) else { return };
        waiters.deserted.extend(deserted.into_iter().map(|key| (key.hash(), key)));
        let services = &self.outbox.shared.services;
        services.blocked.count_waiters(waiters);
        let served = Served { ticket: client.ticket, command, bytes };
        if services.channels.broker.push(client.reader(), Push::Served(Box::new(served))) {
            self.to_wake.insert(client.core.0.into());
        }
    }

    /// Whether the engines have all keys of a command in memory, without an upstream, and none is the thread's.
    fn has_keys_at_hand(&mut self, command: &Batch, waiters: &Waiters) -> bool {
        let (registry, mut are_at_hand) = (self.engines.first().registry(), true);
        for (call, words) in batch::calls(&command.bytes) {
            _ = batch::each_key(registry, call, words, |database, name| {
                are_at_hand &= Key::named(name, database).is_some_and(|key| {
                    let (core, hash) = (self.outbox.routes.core_of_key(Some(key)), key.whole_hash());
                    let is_unavailable = |engine: &mut Engine| {
                        engine.is_key_lent(hash) || engine.key_has_upstream(&key) || engine.is_name_cold(name, database)
                    };
                    self.cores.contains(core)
                        && !waiters.is_claimed(hash)
                        && !is_unavailable(self.engines.get(self.cores.rank(core)))
                });
            });
        }
        are_at_hand
    }

    fn kind_of(&mut self, key: &KeyName) -> Option<Kind> {
        let now = self.now;
        self.engine().kind_of_name(&key.name, key.database, now)
    }

    /// The engine of the keys that have arrived.
    fn engine(&mut self) -> &mut Engine {
        self.engines.get(self.cores.rank(self.core.0.into()))
    }
}

/// The most bytes of replies to the readers of streams that one write makes here: a millisecond or two. The thread serves the rest of
/// a crowd, and keeps no engine meanwhile.
const READ_BYTES_MAX: usize = 1 << 20;
/// The bytes that take as long as a reader's attempt.
const READ_COST_BYTES: usize = 1 << 10;
