//! Serves blocked clients on the core that has pushed to their key, while it still has the key's engine.
//!
//! ```text
//!   a push locks the key --> oldest waiter for its type --> execute its command --> the reply goes to the mailbox of its core
//!                                    ^                                                           |
//!                                    +------------- while the key exists ------------------------+--> unlock the key
//! ```
//!
//! The key stays locked and goes to the transaction thread if its next waiter needs more than this engine at this moment: a stream,
//! a move to another core or to an awaited key, a disk or an upstream. So does a key that the thread has claimed.
//!
//! Lives here: this loop. Not here: the table (`shared::waiters`), the start of a wait (`connection::redis::blocking`), the reply's
//! last step (`core::blocking`).

use super::access::Outbox;
use super::signals::CoreSet;
use crate::call::batch::{self, Batch};
use crate::engine::{Engine, LockedRun, Origin, Ran};
use crate::key::{Key, KeyName};
use crate::routing::ShardId;
use crate::runtime::os::sys;
use crate::runtime::shared::broker::{Push, Served};
use crate::runtime::shared::requests::{OwnedControl, OwnedTogether};
use crate::runtime::shared::waiters::{DESERTED_COUNT_MAX, Turn, Waiter, Waiters};
use crate::time::Timestamp;

/// The arrivals of one engine.
struct Arrivals<'a> {
    outbox: &'a Outbox,
    core: ShardId,
    engine: &'a mut Engine,
    now: Timestamp,
    to_wake: &'a mut CoreSet,
}

impl Outbox {
    /// Serves the waiters of the keys that have arrived in the engine of `core`. The events of the pushes must have been sent.
    #[cold]
    pub(super) fn serve_arrivals(&self, core: ShardId, engine: &mut Engine, to_wake: &mut CoreSet) {
        // The target of a move may be a deserted key, which arrives in turn.
        while let Some(mut hashes) = engine.take_arrived() {
            let services = &self.shared.services;
            let is_free = engine.may_be_offered() && !engine.is_frozen() && engine.may_write().is_ok();
            let mut is_crowded = false;
            if let Some(mut waiters) = is_free.then(|| services.current_waiters()).flatten() {
                let mut arrivals = Arrivals { outbox: self, core, engine, now: self.shared.clock.now(), to_wake };
                let had_room = waiters.deserted.len() < DESERTED_COUNT_MAX;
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
            && !self.engine.is_key_lent(hash)
            && waiters.keys_with(&[hash]).iter().all(|key| self.serve_key(key, waiters));
        if is_served {
            if waiters.deserted.remove(&hash).is_some() {
                self.engine.stop_awaiting(hash);
            }
            self.engine.release_key(hash);
        }
        is_served
    }

    fn serve_key(&mut self, key: &KeyName, waiters: &mut Waiters) -> bool {
        if waiters.has_readers(key) {
            return false;
        }
        let mut last = Turn::FIRST;
        while let Some((turn, waiter)) = waiters.behind(key, last)
            && let Some(kind) = self.engine.kind_of_name(&key.name, key.database, self.now)
        {
            last = turn;
            if !waiter.command.takes(kind) {
                continue;
            }
            let Some(bytes) = self.execute(waiter, key, waiters) else { return false };
            let Some((Waiter { client, command, .. }, deserted)) = waiters.remove(turn) else { return false };
            waiters.deserted.extend(deserted.into_iter().map(|key| (key.hash(), key)));
            let services = &self.outbox.shared.services;
            services.count_waiters(waiters);
            let served = Served { ticket: client.ticket, command, bytes };
            if services.channels.broker.push(client.reader(), Push::Served(Box::new(served))) {
                self.to_wake.insert(client.core.0.into());
            }
        }
        true
    }

    /// Executes a waiter's command on the key that has arrived, and returns its reply. `None` if it has had no effect.
    fn execute(&mut self, Waiter { client, command, keys, .. }: &Waiter, key: &KeyName, waiters: &Waiters) -> Option<Vec<u8>> {
        let (narrowed, writer) = ((keys.len() > 1).then(|| command.narrowed(key)), client.ticket.descriptor);
        let narrowed = narrowed.as_ref().unwrap_or(&command.batch);
        // The thread may be serving this very waiter on another of its keys.
        let is_free = command.takes_elements() && !keys.iter().any(|key| waiters.is_claimed(key.hash()));
        if !is_free || !self.has_keys_at_hand(narrowed, key, waiters) || sys::has_input_ended(writer) {
            return None;
        }
        let ((call, words), mut ran) = (batch::calls(&narrowed.bytes).next()?, Ran::default());
        let origin = Origin { core: self.core.0, writer, now: self.now };
        let is_done = LockedRun::new(self.engine, &|_, _| 0, origin).call(call, words, &mut ran);
        self.outbox.tell_news(self.core, self.engine, |_| true);
        self.outbox.tell_events(self.core, ran.events);
        is_done.then_some(ran.reply)
    }

    /// Whether this engine has all keys of a command in memory, without an upstream. Keys besides `source` must be unlocked and
    /// without waiters, because a chain of moves keeps its first key locked until it ends.
    fn has_keys_at_hand(&self, command: &Batch, source: &KeyName, waiters: &Waiters) -> bool {
        let (engine, mut are_at_hand) = (&*self.engine, true);
        for (call, words) in batch::calls(&command.bytes) {
            _ = batch::each_key(engine.registry(), call, words, |database, name| {
                are_at_hand &= Key::named(name, database).is_some_and(|key| {
                    let is_free = |hash| !(engine.is_key_locked(hash) || waiters.awaits_hash(hash));
                    self.outbox.routes.core_of(key.hash) == self.core
                        && (*name == *source.name || is_free(key.whole_hash()))
                        && !(engine.key_has_upstream(&key) || engine.is_name_cold(name, database))
                });
            });
        }
        are_at_hand
    }
}
