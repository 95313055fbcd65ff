//! Implements `WATCH` for the requests that come to the transaction thread.
//!
//! ```text
//!   WATCH a b --> one request per core --> | a: 17 | b: 0 | --EXEC--> compared while the keys are locked
//! ```
//!
//! Lives here: reading and comparing the versions. Not here: the table (`runtime::shared::watches`), executing the transaction (`mixed`).

use std::collections::HashMap;

use super::{OK, Transactions, engines, ring, version_in};
use crate::call::databases::swapped;
use crate::call::images::Images;
use crate::key::KeyName;
use crate::routing::Reader;
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::runtime::shared::watches::{REFUSED, Seen, Watch};

/// Calls `conclude` with a connection's watched keys, or with `None` if a `WATCH` was rejected, and then ends the watch.
pub(super) fn end<T>(
    transactions: &mut Transactions,
    client: Reader,
    conclude: impl FnOnce(&mut Transactions, Option<&[(KeyName, u64)]>) -> T,
) -> T {
    let watch = transactions.cores.shared.services.multi_core.watches.take(client);
    let versions: Vec<_> = watch.keys.iter().map(|(key, seen)| (key.clone(), seen.version)).collect();
    transactions.absent_watched = absent(watch.keys.into_iter());
    let result = conclude(transactions, (!watch.is_refused).then_some(&versions));
    let absent = std::mem::take(&mut transactions.absent_watched);
    stop_counting(transactions, &absent);
    result
}

/// Whether a watched key has changed. On a standalone node the keys are locked, so none can change meanwhile.
pub(super) fn is_broken(transactions: &Transactions, images: &HashMap<u8, Images>, watched: &[(KeyName, u64)]) -> bool {
    if OrderFault::BlindWatch.is_planted() {
        return false;
    }
    watched.iter().any(|(name, version)| version_in(images, name) != *version)
        || (!watched.is_empty() && was_created(transactions, &transactions.absent_watched))
}

/// The keys whose writes their engines count.
fn absent(keys: impl Iterator<Item = (KeyName, Seen)>) -> Vec<(KeyName, Seen)> {
    keys.filter(|(_, seen)| seen.writes_count.is_some()).collect()
}

fn was_created(transactions: &Transactions, absent: &[(KeyName, Seen)]) -> bool {
    let subjects = absent.iter().map(|(key, seen)| (transactions.core_of(key), (key.hash(), *seen)));
    engines::ask(transactions, subjects, |engine, (hash, seen), _| seen.was_created(engine, hash)).contains(&true)
}

/// Adds keys to a watch, with their current versions.
fn look(transactions: &mut Transactions, watch: &mut Watch, keys: Vec<KeyName>) {
    let seen: Vec<Seen> = if transactions.is_ring() {
        ring::versions_of(transactions, &keys).into_iter().map(|version| Seen { version, writes_count: None }).collect()
    } else {
        let subjects = keys.iter().map(|key| (transactions.core_of(key), key.clone()));
        engines::ask(transactions, subjects, |engine, key, now| Seen::begin(engine, &key, now))
    };
    watch.keys.extend(keys.into_iter().zip(seen));
}

fn stop_counting(transactions: &Transactions, absent: &[(KeyName, Seen)]) {
    engines::tell(transactions, absent.iter().map(|(key, _)| (transactions.core_of(key), key.hash())), |engine, hash, _| {
        engine.stop_watching(hash)
    });
}

/// Adds keys to the watch of a connection, and returns the reply. A key that is watched twice keeps its first version.
pub(super) fn add(transactions: &mut Transactions, client: Reader, mut keys: Vec<KeyName>) -> &'static [u8] {
    let watches = &transactions.cores.shared.services.multi_core.watches;
    let mut watch = watches.take(client);
    let is_admitted = watches.admit(&mut watch, &mut keys);
    if is_admitted {
        look(transactions, &mut watch, keys);
    }
    transactions.cores.shared.services.multi_core.watches.put(client, watch);
    if is_admitted { OK } else { REFUSED }
}

/// Updates the watches after `SWAPDB`, while all clients are paused. A watched key counts as changed, unless it is absent from both
/// databases.
pub(super) fn swap_databases(transactions: &mut Transactions, places: (u8, u8)) {
    for client in transactions.cores.shared.services.multi_core.watches.clients() {
        let mut watch = transactions.cores.shared.services.multi_core.watches.take(client);
        let moved: Vec<_> = watch.keys.extract_if(|key, _| swapped(key.database, places) != key.database).collect();
        let keys: Vec<KeyName> =
            moved.iter().map(|(key, _)| KeyName { database: swapped(key.database, places), ..key.clone() }).collect();
        let absent = absent(moved.into_iter());
        let was_changed = absent.len() < keys.len() || was_created(transactions, &absent);
        stop_counting(transactions, &absent);
        look(transactions, &mut watch, keys.clone());
        for key in keys {
            let seen = watch.keys.entry(key).or_default();
            if was_changed || seen.writes_count.is_none() {
                seen.version = u64::MAX;
            }
        }
        transactions.cores.shared.services.multi_core.watches.put(client, watch);
    }
}

/// The reply to `EXEC` after a rejected `WATCH`.
pub(super) const ABORTED: &[u8] = b"-EXECABORT Transaction discarded because WATCH was refused; watch fewer keys\r\n";
