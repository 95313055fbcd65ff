//! Awaited keys of a ring that need no looks, because their owner will tell when they change.
//!
//! ```text
//!   active: a look each round --3 rounds--> watched at its owner, 1 more look --> dormant --the permit is void--> active
//! ```
//!
//! A write of a watched key waits until this node has heard of it, so a busy queue is never watched. A round checks the permit of a dormant
//! key in memory, and sends nothing. Where no permit can be had, as from an older release, the key stays active.
//!
//! Lives here: which keys are due in a round. Not here: the look (`serving`), watches and permits (`cluster::near`).

use std::collections::HashMap;

use super::Transactions;
use crate::cluster::near::Grant;
use crate::key::KeyName;
use crate::runtime::near::Watch;

/// The awaited keys of a node.
#[derive(Default)]
pub(super) struct Dormancy(HashMap<KeyName, Rounds>);

/// The rounds of one key since it was last known to change.
#[derive(Default)]
struct Rounds {
    count: u64,
    /// Of the watch, from `IDLE_ROUNDS` on.
    grant: Grant,
}

impl Dormancy {
    /// Keys have got their first waiter.
    pub fn add(&mut self, keys: &[KeyName]) {
        self.0.extend(keys.iter().map(|key| (key.clone(), Rounds::default())));
    }

    /// Keys have lost their last waiter.
    pub fn remove(&mut self, keys: &[KeyName]) {
        keys.iter().for_each(|key| _ = self.0.remove(key));
    }
}

/// Begins a round, and returns the keys to look at. The look must follow at once: a watch tells only of later changes.
pub(super) fn due_keys(transactions: &mut Transactions) -> Vec<KeyName> {
    let (shared, mut dormancy) = (&transactions.cores.shared, std::mem::take(&mut transactions.dormancy));
    let (forgets, at, mut due) = (shared.services.forgets.get_or_init(Default::default), shared.clock.at(), Vec::new());
    for (key, rounds) in &mut dormancy.0 {
        rounds.count += 1;
        if rounds.count == IDLE_ROUNDS {
            let (watch, database) = (Watch::new(&key.name, forgets.clone(), rounds.grant.clone()), key.database);
            transactions.tell(transactions.core_of(key), move |core| watch.begin(database, &mut core.context));
        } else if rounds.count > IDLE_ROUNDS + CONFIRMING_ROUNDS {
            if rounds.grant.get().is_none_or(|permit| permit.check(forgets, at).is_err()) {
                *rounds = Rounds::default();
            } else if !rounds.count.is_multiple_of(DORMANT_ROUNDS) {
                continue;
            }
        }
        due.push(key.clone());
    }
    transactions.dormancy = dormancy;
    due
}

/// Rounds after which a key is watched: 60 ms.
const IDLE_ROUNDS: u64 = 3;
/// Further rounds with a look, in case the first one behind the watch has failed.
const CONFIRMING_ROUNDS: u64 = 1;
/// A dormant key is looked at once in so many rounds, in case all of those have: 10 s.
const DORMANT_ROUNDS: u64 = 500;
