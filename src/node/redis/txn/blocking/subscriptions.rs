//! Stops the polling of idle awaited keys in a ring: such a key becomes *dormant*, and its owner reports when it changes.
//!
//! ```text
//!   active: polled each round --3 rounds--> subscribed at its owner, 2 more polls --> dormant --a wake-up--> active
//! ```
//!
//! A busy queue is never subscribed to, nor a stream that is awaited with `CLAIM`. If a subscription is not possible, as with an
//! older release, the wake-up comes at once.
//!
//! Lives here: the keys that are due in a round. Not here: the poll (`blocking`), the subscriptions themselves
//! (`cluster::blocking`).

use std::collections::HashMap;

use crate::cluster::blocking;
use crate::key::{Key, KeyName, KeyScratch};
use crate::node::redis::txn::{Transactions, by_core};
use crate::routing::Ticket;
use crate::runtime::core::Core;
use crate::runtime::shared::requests::OwnedTogether;

/// The node's awaited keys that are not dormant, each with the number of rounds since its last known change.
#[derive(Default)]
pub(in crate::node::redis::txn) struct ActiveKeys(HashMap<KeyName, u32>);

impl ActiveKeys {
    /// Activates keys that have got their first waiter, or may have changed.
    pub fn add(&mut self, keys: &[KeyName]) {
        self.0.extend(keys.iter().map(|key| (key.clone(), 0)));
    }

    /// Removes keys that have lost their last waiter.
    pub fn remove(&mut self, keys: &[KeyName]) {
        keys.iter().for_each(|key| _ = self.0.remove(key));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Begins a round, and returns the keys to poll. The poll must follow at once, because a subscription reports only later changes.
pub(super) fn due_keys(transactions: &mut Transactions) -> Vec<KeyName> {
    let (active, rounds, mut idle) = (&mut transactions.active_keys.0, &transactions.rounds, Vec::new());
    let waiters = transactions.cores.shared.services.blocked.waiters();
    let due = active.keys().filter(|key| !rounds.is_running(key)).cloned().collect();
    active.retain(|key, rounds_count| {
        if rounds.is_running(key) {
            return true;
        }
        *rounds_count = if waiters.has_claimer(key) { 0 } else { *rounds_count + 1 };
        idle.extend((*rounds_count == IDLE_ROUNDS).then(|| key.clone()));
        *rounds_count < IDLE_ROUNDS + CONFIRMING_ROUNDS
    });
    drop(waiters);
    for (core, keys) in by_core(idle.into_iter().map(|key| (transactions.core_of(&key), key))) {
        transactions.tell(core, move |core| subscribe(core, &keys));
    }
    due
}

fn subscribe(core: &mut Core, keys: &[KeyName]) {
    let Some(mut turn) = core.context.turn() else {
        // This core does not know the ring yet, so the keys stay active.
        let hashes = keys.iter().map(KeyName::hash).collect();
        return core.context.tell_together(Ticket::NOBODY, OwnedTogether::Arrived { hashes });
    };
    let mut buffer = KeyScratch::new();
    for name in keys {
        Key::stored_name(&name.name, name.database, &mut buffer).iter().for_each(|key| blocking::subscribe(&mut turn, key));
    }
}

/// Rounds after which a key is subscribed to: 60 ms.
const IDLE_ROUNDS: u32 = 3;
/// Further rounds of polling, in case the first poll after the subscription has failed.
const CONFIRMING_ROUNDS: u32 = 1;
