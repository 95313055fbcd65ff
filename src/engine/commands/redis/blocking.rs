//! Reports writes to the keys that blocked clients wait for (BLPOP and its relatives), and locks such a key until they are
//! served.
//!
//! ```text
//!   awaited --written--> reported once, and locked: other commands get `Busy` --clients served, `release_key`--> awaited
//! ```
//!
//! This lock, called a hold, puts blocked clients ahead of every later client. In a ring the engine reports arrivals but locks
//! nothing, because blocked clients reach their keys by ordinary commands there.
//!
//! Lives here: when a key is locked. Not here: the set of awaited keys (`notify`), the blocked clients
//! (`node::redis::txn::blocking`).

use crate::command::Command;
use crate::engine::Engine;
use crate::key::Key;

impl Engine {
    /// Registers a key that a client waits for. Its next arrival is reported, once.
    pub fn await_key(&mut self, hash: u64) {
        self.listeners.await_once(hash);
    }

    /// Reports every arrival of a key from now on, and locks the key each time until `release_key`.
    pub(crate) fn start_awaiting(&mut self, hash: u64) {
        self.listeners.start_awaiting(hash);
    }

    /// Calls `start_awaiting` for all keys that a command names.
    pub(crate) fn start_awaiting_keys_of(&mut self, command: &Command<'_>) {
        let mut hashes = Vec::new();
        self.each_hash(command, |hash| hashes.push(hash));
        hashes.into_iter().for_each(|hash| self.start_awaiting(hash));
    }

    /// Stops reporting a key, after its last blocked client has left.
    pub(crate) fn stop_awaiting(&mut self, hash: u64) {
        self.listeners.stop_awaiting(hash);
    }

    /// Registers one more client that watches an absent key, by the hash of the whole key. Returns `watched_writes_count`.
    pub(crate) fn start_watching(&mut self, hash: u64) -> u64 {
        self.listeners.start_watching(hash);
        self.listeners.writes_count(hash)
    }

    pub(crate) fn stop_watching(&mut self, hash: u64) {
        self.listeners.stop_watching(hash);
    }

    /// A counter that rises whenever the watched key is created.
    pub(crate) fn watched_writes_count(&self, hash: u64) -> u64 {
        self.listeners.writes_count(hash)
    }

    /// Whether a client waits for any key.
    #[inline]
    pub(crate) fn awaits_any(&self) -> bool {
        self.listeners.awaits_any()
    }

    /// Whether a client waits for the key with this whole hash.
    pub(crate) fn awaits(&self, hash: u64) -> bool {
        self.listeners.awaits(hash)
    }

    /// Hashes of the awaited keys that a command names.
    pub(crate) fn awaited_among(&self, command: &Command<'_>) -> Vec<u64> {
        let mut hashes = Vec::new();
        self.each_hash(command, |hash| hashes.extend(self.listeners.awaits(hash).then_some(hash)));
        hashes
    }

    /// Reports and locks a key that gets a new value, if it is awaited.
    #[cold]
    pub(in crate::engine) fn note_arrival(&mut self, key: &[u8]) {
        let hash = Key::new(key).whole_hash();
        self.listeners.note_arrival(hash, || self.lent.hold(hash, self.now));
    }

    /// Whether an awaited key has arrived since the last `take_arrived`.
    #[inline]
    pub(crate) fn has_arrivals(&self) -> bool {
        self.listeners.has_arrivals()
    }

    /// Takes the awaited keys that have arrived since the last call.
    #[inline]
    pub fn take_arrived(&mut self) -> Option<Vec<u64>> {
        self.listeners.take_arrived()
    }

    /// Unlocks a key whose blocked clients were served, so that other commands can proceed.
    pub(crate) fn release_key(&mut self, hash: u64) {
        self.lent.release(hash);
    }

    /// Unlocks all awaited keys, because no blocked client will be served for a while.
    pub(crate) fn release_keys(&mut self) {
        self.listeners.awaited().for_each(|hash| self.lent.release(hash));
    }
}
