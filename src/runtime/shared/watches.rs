//! The keys that connections watch (`WATCH`), with their versions at that time.
//!
//! A connection has one request at a time, so its watch has one user: its core or the transaction thread, which takes the watch out and
//! puts it back. The table has a part for each core, so cores share no lock.
//!
//! Lives here: the table and its bounds. Not here: reading and comparing the versions (`connection::redis::multi_core`,
//! `node::redis::txn::watches`).

use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasherDefault;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use crate::engine::Engine;
use crate::key::KeyName;
use crate::routing::{Reader, ShardId};
use crate::sync::{Padded, lock};
use crate::time::Timestamp;

/// The watches of all connections.
#[derive(Default)]
pub(crate) struct Watches([Padded<Part>; PARTS_COUNT]);

#[derive(Default)]
struct Part {
    by_client: Mutex<HashMap<Reader, Watch, ahash::RandomState>>,
    bytes: AtomicUsize,
    /// Watches whose end is on its way to the transaction thread.
    ending_count: AtomicUsize,
}

/// The watch of one connection.
#[derive(Default)]
pub(crate) struct Watch {
    /// Not `RandomState`: each new one writes a counter that all cores share.
    pub keys: HashMap<KeyName, Seen, BuildHasherDefault<ahash::AHasher>>,
    bytes: usize,
    /// A `WATCH` was rejected, so the next `EXEC` fails: a pipelining client has sent it before it reads the error.
    pub is_refused: bool,
}

/// The state of a key at `WATCH`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Seen {
    /// 0 for an absent key.
    pub version: u64,
    /// A key that is created and deleted has version 0 again. So on a standalone node, its engine counts the writes of an absent key.
    pub writes_count: Option<u64>,
}

impl Watches {
    /// Takes a connection's watch out of the table. It is empty if there is none.
    pub fn take(&self, client: Reader) -> Watch {
        let part = self.part(client.0);
        let watch = lock(&part.by_client).remove(&client).unwrap_or_default();
        part.bytes.fetch_sub(watch.bytes, Relaxed);
        watch
    }

    pub fn put(&self, client: Reader, watch: Watch) {
        let part = self.part(client.0);
        part.bytes.fetch_add(watch.bytes, Relaxed);
        lock(&part.by_client).insert(client, watch);
    }

    /// The connections that have a watch.
    pub fn clients(&self) -> Vec<Reader> {
        self.0.iter().flat_map(|part| lock(&part.by_client).keys().copied().collect::<Vec<_>>()).collect()
    }

    /// Keeps the keys that are new to a watch, and counts their memory. If they exceed its bound, marks it as refused and returns false.
    pub fn admit(&self, watch: &mut Watch, keys: &mut Vec<KeyName>) -> bool {
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| !watch.keys.contains_key(key));
        let bytes = watch.bytes + keys.iter().map(|key| key.name.len() + ENTRY_BYTES).sum::<usize>();
        let others_bytes = || self.0.iter().map(|part| part.bytes.load(Relaxed)).sum::<usize>();
        let has_room = bytes <= CLIENT_BYTES_MIN || (bytes <= CLIENT_BYTES_MAX && bytes + others_bytes() <= NODE_BYTES_MAX);
        if has_room {
            watch.bytes = bytes;
        }
        watch.is_refused |= !has_room;
        has_room
    }

    /// Notes that a core has left the end of a watch to the transaction thread, and does not wait for it.
    pub fn begin_ending(&self, core: ShardId) {
        self.part(core).ending_count.fetch_add(1, Relaxed);
    }

    pub fn finish_ending(&self, core: ShardId) {
        // Saturating: the thread's queue is public, so a request may have bypassed `begin_ending`.
        _ = self.part(core).ending_count.try_update(Release, Relaxed, |count| count.checked_sub(1));
    }

    /// Whether such an end is pending. It would also end the keys that its connection begins to watch meanwhile.
    pub fn has_ending(&self, core: ShardId) -> bool {
        self.part(core).ending_count.load(Acquire) > 0
    }

    fn part(&self, core: ShardId) -> &Part {
        &self.0[usize::from(core.0) % PARTS_COUNT]
    }
}

impl fmt::Debug for Watches {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Watches").finish_non_exhaustive()
    }
}

impl Seen {
    /// Begins to watch a key of a standalone node. If `writes_count` is set, `Engine::stop_watching` must follow.
    pub fn begin(engine: &mut Engine, key: &KeyName, now: Timestamp) -> Self {
        let version = engine.version_of_name(&key.name, key.database, now);
        Self { version, writes_count: (version == 0).then(|| engine.start_watching(key.hash())) }
    }

    /// Whether the key was absent, and has been written since.
    pub fn was_created(&self, engine: &Engine, hash: u64) -> bool {
        self.writes_count.is_some_and(|count| engine.watched_writes_count(hash) != count)
    }
}

/// More cores share a part.
const PARTS_COUNT: usize = 32;
/// Approximate memory of a watched key without its name, in bytes.
const ENTRY_BYTES: usize = 64;
/// Maximum memory for the watched keys of one connection, in bytes: about 100,000 short keys.
const CLIENT_BYTES_MAX: usize = 8 << 20;
/// Memory for all watched keys above which a connection gets only `CLIENT_BYTES_MIN`, in bytes.
const NODE_BYTES_MAX: usize = 32 << 20;
/// Memory that every connection may use, in bytes, so that a few large watches do not stop ordinary transactions.
const CLIENT_BYTES_MIN: usize = 4 << 10;
/// The reply to a `WATCH` beyond these bounds.
pub(crate) const REFUSED: &[u8] =
    b"-ERR too many watched keys (8 MB a connection, 32 MB a node); UNWATCH, and watch fewer keys\r\n";
