//! Executes a script's commands directly on the engines of sleeping cores, without copying keys.
//!
//! ```text
//!   redis.call --> no key is copied, and all their cores can be visited? --yes--> reserve the keys, execute there
//!                                                                        --no---> on copies (`local`)
//! ```
//!
//! To all other commands, a reserved key is locked like a lent one, but its value stays in its engine. This saves copying the
//! key, entering it in the tables of copies and writing it back, which took longer than the commands of BullMQ's scripts. The
//! thread holds engines for one command at a time.
//!
//! Lives here: the reservations of one script. Not here: the visit (`engines`), which engines accept such commands
//! (`engine::commands::redis::across`).

use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use super::super::{Transactions, engines};
use crate::call::scripts::Step;
use crate::call::{Done, Fault, Keys};
use crate::engine::{OWNERS_MAX, Owners};
use crate::key::{Key, KeyName};
use crate::routing::Routes;
use crate::runtime::mesh::Visit;
use crate::time::Timestamp;

/// The keys that one script has reserved.
pub(super) struct Reservations {
    keys: Vec<Reserved>,
    /// The whole-key hashes of the keys that were copied. From then on, only the copy is valid.
    copied: Vec<u64>,
    /// Whether further commands may run in place.
    is_open: bool,
    may_yield: bool,
}

#[derive(Clone, Copy, PartialEq)]
struct Reserved {
    core: usize,
    database: u8,
    routing_hash: u64,
    whole_hash: u64,
}

/// The cores of one command's keys, beginning with that of the first key.
type CoreList = ArrayVec<usize, OWNERS_MAX>;

/// A visit to each of those cores.
struct Visits<'t> {
    routes: &'t Routes,
    cores: &'t [usize],
    visits: ArrayVec<Visit<'t>, OWNERS_MAX>,
}

/// The outcome of an attempt to run a command in place.
pub(super) enum Attempt {
    Done(Result<Done, Fault>),
    /// This command needs copies.
    NotThis,
    /// This command and all later ones need copies.
    NoMore,
}

impl Reservations {
    pub fn new(is_open: bool) -> Self {
        Self { keys: Vec::new(), copied: Vec::new(), is_open, may_yield: true }
    }

    /// Whether a command has run in place.
    pub fn has_any(&self) -> bool {
        !self.keys.is_empty()
    }

    pub fn note_copies<'k>(&mut self, keys: impl Iterator<Item = &'k KeyName>) {
        if self.is_open {
            self.copied.extend(keys.map(KeyName::hash));
        }
    }

    /// Tries to execute a command on the engines of its keys.
    pub fn execute(
        &mut self,
        transactions: &Transactions,
        step: &Step<'_>,
        database: u8,
        now: Timestamp,
        run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>,
    ) -> Attempt {
        if !self.is_open || step.reads_patterns() {
            return Attempt::NotThis;
        }
        let start = self.keys.len();
        let attempt = match self.add_keys(transactions, step, database) {
            _ if self.keys.len() + self.copied.len() > KEYS_MAX => Attempt::NoMore,
            Some(cores) => {
                let new = &self.keys[start..];
                let execute = |owners: &mut Owners<'_>| owners.run(step, database, transactions.writer(), now, run);
                claim_and_visit(transactions, new, &cores, now, &mut self.may_yield)
                    .and_then(|visits| visits.reserve_and_execute(new, step, database, execute))
                    .map_or(Attempt::NoMore, Attempt::Done)
            }
            None => Attempt::NotThis,
        };
        self.is_open = !matches!(attempt, Attempt::NoMore);
        match attempt {
            Attempt::Done(_) => _ = transactions.cores.shared.services.scripts.tally.in_place_count.fetch_add(1, Relaxed),
            Attempt::NotThis | Attempt::NoMore => self.keys.truncate(start),
        }
        attempt
    }

    /// Adds the command's new keys, and returns the cores of all its keys. `None` unless it has keys, and none of them is copied.
    fn add_keys(&mut self, transactions: &Transactions, step: &Step<'_>, database: u8) -> Option<CoreList> {
        let (mut cores, mut is_possible) = (CoreList::new(), true);
        step.each_key(|name| {
            let Some(key) = Key::named(name, database).filter(|_| is_possible) else { return is_possible = false };
            let (core, whole_hash) = (transactions.routes.core_of(key.hash).0.into(), key.whole_hash());
            is_possible = (cores.contains(&core) || cores.try_push(core).is_ok())
                && !self.copied.contains(&whole_hash)
                && self.keys.len() <= KEYS_MAX;
            let reserved = Reserved { core, database, routing_hash: key.hash, whole_hash };
            if !self.keys.contains(&reserved) {
                self.keys.push(reserved);
            }
        });
        (is_possible && !cores.is_empty()).then_some(cores)
    }

    /// Unlocks the reserved keys. Their claims in the sequencer end together with those of the copies.
    pub fn release(self, transactions: &Transactions) {
        let keys = self.keys.into_iter().map(|key| (key.core, key));
        engines::ask(transactions, keys, |engine, key, _| engine.end_reservation(key.whole_hash, key.database));
    }
}

/// Visits cores that have executed all batches with these keys. Claims the keys first, so that no further batch is submitted.
fn claim_and_visit<'t>(
    transactions: &'t Transactions,
    keys: &[Reserved],
    cores: &'t [usize],
    now: Timestamp,
    may_yield: &mut bool,
) -> Option<Visits<'t>> {
    if !keys.is_empty() {
        transactions.cores.shared.services.sequencer.get()?.claim(keys.iter().map(|key| key.routing_hash));
    }
    let mut visits = ArrayVec::new();
    for &core in cores {
        visits.push(engines::visit(transactions, core, now, may_yield)?);
    }
    Some(Visits { routes: &transactions.routes, cores, visits })
}

impl Visits<'_> {
    /// Reserves the keys and executes the command. Returns `None` if the engines do not accept it now.
    fn reserve_and_execute<T>(
        self,
        keys: &[Reserved],
        step: &Step<'_>,
        database: u8,
        execute: impl FnOnce(&mut Owners<'_>) -> T,
    ) -> Option<T> {
        let Self { routes, cores, mut visits } = self;
        let index_of_core = |core| cores.iter().position(|other| *other == core).unwrap_or(0);
        let index_of =
            |name: &[u8]| Key::named(name, database).map_or(0, |key| index_of_core(routes.core_of(key.hash).0.into()));
        let mut owners = Owners { engines: visits.iter_mut().map(Visit::engine).collect(), index_of: &index_of };
        let done = owners.take(step, database).then(|| {
            keys.iter().for_each(|key| owners.engines[index_of_core(key.core)].reserve(key.whole_hash, database));
            execute(&mut owners)
        });
        drop(owners);
        // The cores learn of the pending notifications when the reservations end.
        visits.into_iter().for_each(|visit| _ = visit.end());
        done
    }
}

/// Maximum number of keys for a script that runs in place, because each command searches them linearly.
const KEYS_MAX: usize = 128;
