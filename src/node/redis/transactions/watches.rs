//! `WATCH`: the keys that connections watch, with the versions that they had.
//!
//! ```text
//!   WATCH a b --> one question a core --> | a: 17 | b: 0 | --EXEC--> compared while the keys are lent
//! ```
//!
//! A refused `WATCH` makes the next `EXEC` fail: a client that pipelines has sent its transaction before it reads the refusal.
//!
//! Lives here: the table and its bounds. Not here: the comparison (`transactions`).

use std::collections::HashMap;

use super::Transactions;
use crate::call::databases::swapped;
use crate::key::KeyName;
use crate::routing::Reader;

/// The watched keys of all connections.
#[derive(Default)]
pub(super) struct Watches {
    by_client: HashMap<Reader, Watch>,
    bytes: usize,
}

#[derive(Default)]
struct Watch {
    versions: HashMap<KeyName, u64>,
    bytes: usize,
    is_refused: bool,
}

impl Watches {
    /// Ends the watch of a connection, and returns its keys. `None` if some were refused.
    pub fn take(&mut self, client: Reader) -> Option<Vec<(KeyName, u64)>> {
        let watch = self.by_client.remove(&client).unwrap_or_default();
        self.bytes -= watch.bytes;
        (!watch.is_refused).then(|| watch.versions.into_iter().collect())
    }
}

/// Adds keys to the watch of a connection, and returns the answer. For a key that is watched twice, the first look counts.
pub(super) fn add(transactions: &mut Transactions, client: Reader, mut keys: Vec<KeyName>) -> &'static [u8] {
    let watch = transactions.watches.by_client.entry(client).or_default();
    keys.sort_unstable();
    keys.dedup();
    keys.retain(|key| !watch.versions.contains_key(key));
    let bytes: usize = keys.iter().map(|key| key.name.len() + ENTRY_BYTES).sum();
    let is_crowded = transactions.watches.bytes + bytes > NODE_BYTES_MAX;
    if watch.bytes + bytes > if is_crowded { CLIENT_BYTES_MIN } else { CLIENT_BYTES_MAX } {
        watch.is_refused = true;
        return REFUSED;
    }
    watch.bytes += bytes;
    transactions.watches.bytes += bytes;
    let versions = transactions.versions_of(&keys);
    transactions.watches.by_client.entry(client).or_default().versions.extend(keys.into_iter().zip(versions));
    b"+OK\r\n"
}

/// Two databases were exchanged. That changes a watched key, unless it is in neither.
pub(super) fn swap_databases(transactions: &mut Transactions, places: (u8, u8)) {
    let mut by_client = std::mem::take(&mut transactions.watches.by_client);
    for watch in by_client.values_mut() {
        let moved = watch.versions.extract_if(|key, _| swapped(key.database, places) != key.database);
        let mut keys: Vec<KeyName> = moved.map(|(key, _)| key).collect();
        let before = transactions.versions_of(&keys);
        keys.iter_mut().for_each(|key| key.database = swapped(key.database, places));
        let versions = before.into_iter().zip(transactions.versions_of(&keys));
        watch.versions.extend(keys.into_iter().zip(versions.map(|both| if both == (0, 0) { 0 } else { u64::MAX })));
    }
    transactions.watches.by_client = by_client;
}

/// Memory of a watched key beside its name, in bytes, about.
const ENTRY_BYTES: usize = 64;
/// Most memory for the watched keys of one connection, in bytes: about 100,000 short keys.
const CLIENT_BYTES_MAX: usize = 8 << 20;
/// Memory for all watched keys above which a connection gets only `CLIENT_BYTES_MIN`, in bytes.
const NODE_BYTES_MAX: usize = 32 << 20;
/// Memory that every connection may have, in bytes, so that a few long watches do not stop ordinary transactions.
const CLIENT_BYTES_MIN: usize = 4 << 10;
const REFUSED: &[u8] = b"-ERR too many watched keys (8 MB a connection, 32 MB a node); UNWATCH, and watch fewer keys\r\n";
/// The answer to `EXEC` after a refused `WATCH`.
pub(super) const ABORTED: &[u8] = b"-EXECABORT Transaction discarded because WATCH was refused; watch fewer keys\r\n";
