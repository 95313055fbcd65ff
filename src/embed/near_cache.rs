//! A near cache: keeps decoded objects in the embedding program, and never returns one that is older than an acknowledged write.
//!
//! ```text
//!   get --> | key | Arc<T> or absent | permit |  --valid permit--> hit: a read lock, a clock, two loads
//!                                                --else----------> watch and read in one request --> decode --> cache with its permit
//! ```
//!
//! A write does not remove the cached object: the key's core only increments a counter, which the permit checks. So no core takes a
//! lock of this file, and a fill that arrives after its invalidation is invalid from the start.
//!
//! Lives here: [`Near`], its memory and its statistics. Not here: permits (`engine::notify::near_cache`), coordinators and leases
//! (`cluster::near_cache`).

use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};

use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use super::{Client, Codec, Item, Pending};
use crate::cluster::near_cache::subscriber::{Forgets, Grant, Permit, Void};
use crate::runtime::connection::near_cache::Watch;
use crate::runtime::os::clock::Clock;
use crate::runtime::shared::Shared;

/// A cache of decoded objects in this process, built by [`Client::near`]. It is cheap to clone, and any thread may use it.
///
/// A read that begins after a write was acknowledged never returns an older value, whichever node and protocol took that write.
/// The objects are shared between all readers, so `T` should have no interior mutability.
pub struct Near<T>(Arc<Objects<T>>);

/// The options of a [`Near`] cache.
#[must_use = "`build` makes the cache"]
pub struct NearBuilder<T> {
    client: Client,
    prefix: Box<[u8]>,
    codec: Box<dyn Codec<T>>,
    memory_bytes: u64,
}

/// The statistics of a [`Near`] cache since it was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NearFigures {
    /// Reads that were answered from this process's objects, absent keys included.
    pub hits: u64,
    /// Reads that asked the node.
    pub misses: u64,
    /// Misses because the key had changed.
    pub changed: u64,
    /// Misses because the item had expired.
    pub expired: u64,
    /// Misses because a lease had ended: after a flush, a ring change, a lost link or a pause.
    pub leases_ended: u64,
    /// Misses whose result was not cached: the key lacks the prefix or comes from its upstream, or its first owner is unreachable
    /// or runs an older release.
    pub unkept: u64,
    /// Values that failed to decode, and were treated as absent.
    pub undecodable: u64,
    /// Objects and absent keys in the cache now, stale ones included.
    pub objects: u64,
    /// The estimated memory of these entries.
    pub bytes: u64,
}

impl NearFigures {
    /// Whether the cache saves more than it costs: most reads are hits, and there are at least ten hits for each change.
    pub fn pays(&self) -> bool {
        self.hits > self.misses && self.hits / HITS_PER_CHANGE_MIN >= self.changed
    }
}

/// The state that all near caches of a node share.
pub(super) struct Nearby {
    clock: Clock,
    forgets: Arc<OnceLock<Arc<Forgets>>>,
}

impl Nearby {
    pub fn new(shared: &Shared) -> Self {
        Self { clock: shared.clock.twin(), forgets: shared.services.ring.invalidations.clone() }
    }
}

struct Objects<T> {
    shards: Box<[Shard<T>]>,
    hasher: ahash::RandomState,
    clock: Clock,
    forgets: Arc<Forgets>,
    client: Client,
    prefix: Box<[u8]>,
    codec: Box<dyn Codec<T>>,
}

/// One part of the cache, on cache lines of its own. A hit writes the lock's line anyway, so counting it costs no further line.
#[repr(align(128))]
struct Shard<T> {
    counts: [AtomicU64; COUNTS],
    objects: RwLock<Table<T>>,
}

type Table<T> = Cache<Box<[u8]>, Kept<T>, ByBytes, ahash::RandomState>;

#[derive(Clone, Copy)]
enum Count {
    Hits,
    Misses,
    Changed,
    Expired,
    LeasesEnded,
    Unkept,
    Undecodable,
}

const COUNTS: usize = Count::Undecodable as usize + 1;

struct Kept<T> {
    object: Option<Arc<T>>,
    permit: Permit,
    bytes: u64,
}

#[derive(Clone, Copy)]
struct ByBytes;

impl<T> Weighter<Box<[u8]>, Kept<T>> for ByBytes {
    fn weight(&self, _: &Box<[u8]>, kept: &Kept<T>) -> u64 {
        kept.bytes
    }
}

impl<T: Send + Sync + 'static> NearBuilder<T> {
    pub(super) fn new(client: Client, prefix: &[u8], codec: impl Codec<T>) -> Self {
        Self { client, prefix: prefix.into(), codec: Box::new(codec), memory_bytes: MEMORY_MB << 20 }
    }

    /// Sets the memory for objects, in addition to the node's: 64 MB by default. An object counts as its `size_of` plus twice its
    /// encoded length.
    pub fn memory_mb(self, megabytes: u64) -> Self {
        Self { memory_bytes: megabytes.saturating_mul(1 << 20), ..self }
    }

    /// Builds an empty cache.
    pub fn build(self) -> Near<T> {
        let Self { client, prefix, codec, memory_bytes } = self;
        let shard_bytes = memory_bytes / SHARDS_COUNT as u64;
        let shard = |_| Shard {
            counts: Default::default(),
            objects: RwLock::new(Cache::with(shard_bytes, ByBytes, ahash::RandomState::new(), Default::default())),
        };
        let Nearby { clock, forgets } = client.nearby();
        let (clock, forgets) = (clock.twin(), forgets.get_or_init(Arc::default).clone());
        let (shards, hasher) = ((0..SHARDS_COUNT).map(shard).collect(), ahash::RandomState::new());
        Near(Arc::new(Objects { shards, hasher, clock, forgets, client, prefix, codec }))
    }
}

impl<T: Send + Sync + 'static> Near<T> {
    /// Returns the object of a key, which includes the prefix. `None` if the key is absent, or its value does not decode.
    ///
    /// A hit is ready at once and allocates nothing. A key without the prefix is read and decoded every time.
    #[inline]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Pending<Option<Arc<T>>> {
        let key = key.as_ref();
        let (shard, at) = (self.0.shard_of(key), self.0.clock.at());
        let found = shard.read().get(key).map(|kept| kept.permit.check(&self.0.forgets, at).map(|()| kept.object.clone()));
        match found {
            Some(Ok(object)) => {
                shard.count(Count::Hits);
                return Pending::known(Ok(object));
            }
            Some(Err(Void::Forgotten)) => shard.count(Count::Changed),
            Some(Err(Void::Expired)) => shard.count(Count::Expired),
            Some(Err(Void::LeaseEnded)) => shard.count(Count::LeasesEnded),
            None => {}
        }
        shard.count(Count::Misses);
        self.fetch(key)
    }

    /// Returns the statistics of this handle and its clones.
    pub fn figures(&self) -> NearFigures {
        let sum = |of: &dyn Fn(&Shard<T>) -> u64| self.0.shards.iter().map(of).sum();
        let count = |count: Count| sum(&|shard| shard.counts[count as usize].load(Relaxed));
        NearFigures {
            hits: count(Count::Hits),
            misses: count(Count::Misses),
            changed: count(Count::Changed),
            expired: count(Count::Expired),
            leases_ended: count(Count::LeasesEnded),
            unkept: count(Count::Unkept),
            undecodable: count(Count::Undecodable),
            objects: sum(&|shard| shard.read().len() as u64),
            bytes: sum(&|shard| shard.read().weight()),
        }
    }

    /// The client, for writes.
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    #[cold]
    fn fetch(&self, key: &[u8]) -> Pending<Option<Arc<T>>> {
        let (objects, grant) = (self.0.clone(), Grant::default());
        let watch = key.starts_with(&objects.prefix).then(|| Watch::new(key, objects.forgets.clone(), grant.clone()));
        let (read, key) = (objects.client.get_watched(key, watch), Box::from(key));
        read.map(move |item| Ok(objects.keep(key, item, grant.get().cloned())))
    }
}

impl<T: 'static> Objects<T> {
    #[inline]
    fn shard_of(&self, key: &[u8]) -> &Shard<T> {
        &self.shards[self.hasher.hash_one(key) as usize % SHARDS_COUNT]
    }

    /// Decodes the result of a read, and caches it if it has a permit.
    fn keep(&self, key: Box<[u8]>, item: Option<Item>, permit: Option<Permit>) -> Option<Arc<T>> {
        let shard = self.shard_of(&key);
        let decode = |item: &Item| self.codec.decode(&item.value).inspect_err(|_| shard.count(Count::Undecodable)).ok();
        let object = item.as_ref().and_then(decode).map(Arc::new);
        let object_bytes = item.filter(|_| object.is_some()).map_or(0, |item| size_of::<T>() + 2 * item.value.len());
        let bytes = (ENTRY_BYTES + key.len() + object_bytes) as u64;
        if permit.is_none() {
            shard.count(Count::Unkept);
        }
        let mut objects = shard.objects.write().unwrap_or_else(PoisonError::into_inner);
        // Another thread may already have cached the result of a later read.
        if objects.peek(&key).is_none_or(|kept| kept.permit.check(&self.forgets, self.clock.at()).is_err()) {
            match permit {
                Some(permit) => objects.insert(key, Kept { object: object.clone(), permit, bytes }),
                None => _ = objects.remove(&key),
            }
        }
        object
    }
}

impl<T> Shard<T> {
    #[inline]
    fn read(&self) -> RwLockReadGuard<'_, Table<T>> {
        self.objects.read().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn count(&self, count: Count) {
        self.counts[count as usize].fetch_add(1, Relaxed);
    }
}

impl<T> Clone for Near<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Near<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Near").field("prefix", &String::from_utf8_lossy(&self.0.prefix)).finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for NearBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NearBuilder").field("prefix", &String::from_utf8_lossy(&self.prefix)).finish_non_exhaustive()
    }
}

const MEMORY_MB: u64 = 64;
/// The number of shards, each with its own lock. An object that is larger than a shard is not cached.
const SHARDS_COUNT: usize = 16;
/// Memory of an entry besides its key and object: its table slot, the allocator's overhead, and the counts of the `Arc`.
const ENTRY_BYTES: usize = 160;
/// A change costs the writer a round trip to each reader, and each reader a miss.
const HITS_PER_CHANGE_MIN: u64 = 10;
