//! One shard's items in memory.
//!
//! ```text
//!   key --hash--> index line (64 B, 8 slots) --location--> | 18 B header | flags? | CAS? | key | value | 0..1 B |
//!                                                          in a segment of the log, leased from the node's arena
//!
//!   small queue: |seg|seg|seg*|  --asked for again-->  main queue: |seg|body|seg|...|seg*|          free: |seg|seg|
//! ```
//!
//! An item is appended to the open segment of its queue and TTL group, and stays until it is overwritten, expires, or its
//! segment's turn comes (S3-FIFO by segment). No size classes: a shift of sizes moves nothing. Nothing is pinned: a reply borrows
//! from the engine until it is encoded, and a large value is an `Arc` that its reader keeps,
//! and one in pages is copied.
//!
//! Bytes per item beside key and value: header 18 (version 8, exact expiry 4, lengths 4, marks and last use 2), padding 0.5 on
//! average, index 10.7 at 6 items a line and 2 for overflow lines, 31 in all; then 1 % of the memory for open, free and draining
//! segments, and a process of 7 MiB. Of memcached's 48 + 8 + 3 (header, CAS, ends) and what its size classes leave empty, 64 to 169
//! B.
//!
//! Eviction adds three rules to S3-FIFO: the queues' lengths follow from the keys that return (`eviction::queue_size`); an item that expired
//! while in use starts in main when it is stored again; and a large item needs more uses to stay (`eviction`).
//!
//! Figures, beside memcached's: `docs/performance.md`.
//!
//! One writer, no locks, no clock, no I/O; other cores may read (`direct`). Everything that the engine holds is charged to the [`Arena`].
//!
//! Lives here: the contract. In reading order: `commands`, `store`, `eviction`, `replication`, `direct`, `notify`, `disk`, `flash`, `upstream`.
//! Not here: bytes of a protocol, other cores.
//! The layout follows Segcache (NSDI'21), the eviction S3-FIFO (SOSP'23).

use std::sync::Arc;

use crate::arena::Arena;
use crate::call::databases::Databases;
use crate::call::frequencies::Frequencies;
use crate::call::lookups::Lookups;
use crate::call::{Large, Random, Registry};
use crate::command::{Command, Reply};
use crate::key::{Encoding, Key, KeyScratch};
use crate::limits;
use crate::observe::events::Events;
use crate::time::{Seconds, Timestamp};
use crate::version::Version;

/// Lets a test make its thread commit one of the mistakes that an enum names.
macro_rules! plantable {
    ($mistake:ident) => {
        #[cfg(feature = "planted_faults")]
        thread_local! {
            static PLANTED: std::cell::Cell<Option<$mistake>> = const { std::cell::Cell::new(None) };
        }

        impl $mistake {
            /// This thread makes the mistake from now on.
            #[cfg(feature = "planted_faults")]
            pub fn plant(self) {
                PLANTED.set(Some(self));
            }

            /// Constantly false without the feature.
            #[inline(always)]
            pub(crate) fn is_planted(self) -> bool {
                #[cfg(feature = "planted_faults")]
                return PLANTED.get() == Some(self);
                #[cfg(not(feature = "planted_faults"))]
                false
            }
        }
    };
}

mod commands;
pub(crate) mod direct;
mod disk;
mod eviction;
pub(crate) mod flash;
pub(crate) mod notify;
mod replication;
mod store;
mod upstream;

pub(crate) use self::commands::fast_path::NotPlain;
pub(crate) use self::commands::redis::ordered::{Confinement, Room};
pub(crate) use self::commands::redis::script_keys::Touches;
pub(crate) use self::commands::redis::{EngineSet, LockedRun, OWNERS_MAX, Origin, Ran};
#[cfg(feature = "planted_faults")]
pub use self::disk::JournalMistake;
pub(crate) use self::disk::{
    ColdStep, Copier, Entries, Form, Gate, Noted, Overflow, Part, Pass, Pour, Restored, Target, is_planted,
};
pub use self::disk::{DISK_FAILED, DISK_SLOW};
use self::eviction::crawler::Crawl;
use self::eviction::maintenance::Sweep;
use self::eviction::queue_size::QueueSize;
pub(crate) use self::eviction::volatile::{Order, Victims};
use self::notify::Listeners;
pub use self::notify::{Invalidated, Wanted};
pub use self::replication::Walk;
pub use self::replication::deltas::{Added, Arrival};
pub(crate) use self::replication::fences::{FenceId, FenceScope};
#[cfg(feature = "planted_faults")]
pub(crate) use self::replication::record_tombstones::CoverMistake;
pub(crate) use self::replication::record_tombstones::Covered;
pub(crate) use self::replication::{Contested, MissingFeatures};
use self::store::index::{Index, Probe, Probed};
use self::store::key_counts::Counts;
pub(crate) use self::store::key_counts::ROSTER_KEYS_MAX;
pub use self::store::key_counts::{Census, KeyCount};
use self::store::segment::Log;
use self::store::versions::VersionBits;
#[cfg(feature = "planted_faults")]
pub use self::upstream::loads::LoadMistake;
pub(crate) use self::upstream::loads::{
    Admission, Asker, Ended, Fetched, LoadCounts, LoadId, Request, Storing, Terms, UPSTREAM_AWAY, is_wide,
};
#[doc(hidden)]
pub use self::upstream::writes::{Account, Batch, Mode, Outcome, Policy, Update};
pub(crate) use self::upstream::writes::{Awaited, Decision, Receipt, Recovery, Verdict};
use eviction::Drain;

old_paths!(engine);

/// The node's options that an engine needs.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// `--max_item_size`: largest item (key, value and about 50 bytes of header, see `limits::item_total_bytes`), in bytes.
    pub item_bytes_max: u32,
    /// Which of them this is, from 0.
    pub core: u16,
    /// Cores that share the arena.
    pub cores: u16,
    /// `-M`: a full engine answers `OutOfMemory` instead of evicting.
    pub eviction_disabled: bool,
    /// Other nodes hold copies, or may: what a standalone node need not keep.
    pub replication: Option<Replication>,
}

/// The settings for the state that an engine keeps for replication: tombstones of deleted keys, fences where they are gone, a new version for
/// every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Buckets of the ring.
    pub buckets: u32,
    /// Seconds that a tombstone stays. Longer than a copy may be on its way.
    pub tombstone_s: u32,
    /// Number of this node among those of the ring: two nodes that go on for one another at the same moment give different versions.
    pub node: u16,
}

/// The items of one shard.
pub struct Engine {
    /// `None` unless other cores read this shard. First, so that its gate closes before any memory is given back.
    direct: Option<Box<direct::Direct>>,
    options: Options,
    arena: Arc<Arena>,
    index: Index,
    log: Log,
    /// Highest version given so far.
    last_version: Version,
    version_bits: VersionBits,
    /// Items below this version were flushed.
    fence: Version,
    /// See `Engine::settle`.
    settled: Version,
    settling: Version,
    /// See `Engine::forgotten`.
    forgotten: Version,
    /// When the planned flush takes effect.
    planned: Option<Timestamp>,
    /// See `Engine::follow_clock`.
    clock_offset_ms: i64,
    /// The moment of the latest call.
    now: Timestamp,
    drain: Option<Drain>,
    /// Segments that the waiting store has drained.
    drains_count: u32,
    queue_size: QueueSize,
    /// `None` unless a ring wants the list.
    examined: Option<eviction::examined::Examined>,
    sweep: Sweep,
    crawl: Crawl,
    fields: eviction::fields::Schedule,
    covers: replication::record_tombstones::Covers,
    counts: Counts,
    /// Some items may not be evicted, so a write may be refused.
    may_refuse: bool,
    /// `--collection_memory`.
    collection_percent: Option<u8>,
    /// `None` unless only items with an expiry are evicted.
    hand: Option<eviction::volatile::Hand>,
    /// Since when refusable writes wait for dead memory of other cores.
    waiting_since: Timestamp,
    /// Within `Engine::overdraw`: by how many bytes the limit may be exceeded so far.
    credit_bytes: Option<usize>,
    /// After `Engine::begin_replay`: by how many bytes the replica may exceed the limit. Otherwise 0.
    replay_overdraft_bytes: usize,
    /// Free memory that this shard claims while it is below its share.
    claimed_bytes: usize,
    laps: eviction::rebalance::Laps,
    /// When a walk last made a step.
    walked: Option<Timestamp>,
    /// Hash of an evicted key whose new item is being written, in case the write must look again.
    returning: Option<u64>,
    /// Version of the last write, until it is taken.
    written: Option<Version>,
    tombstones: replication::fences::Tombstones,
    fences: replication::fences::Fences,
    /// Evictions, while somebody watches them.
    evictions: Option<Box<Events>>,
    /// The commands of Redis clients, and what they call their databases.
    registry: &'static Registry,
    numbers: &'static Databases,
    scripts: Arc<crate::call::scripts::Scripts>,
    jobs: Arc<crate::call::jobs::Jobs>,
    has_jobs_apart: bool,
    /// While a request in strict order runs.
    confinement: Option<Confinement>,
    /// Some databases are never evicted; what the other cores know of the bytes that they take here.
    keeps: bool,
    kept_bytes_noted: usize,
    /// The answer to the last of them.
    answer: Vec<u8>,
    long_answer: commands::deferred_reply::LongAnswer,
    /// A value in one piece that lies in several.
    joined: Vec<u8>,
    random: Random,
    /// Keys that a command on several cores has, or that are held for their waiters.
    lent: commands::redis::Lent,
    stopped: replication::stopped_time::StoppedTime,
    /// A structure on its way into the log.
    given: Option<Box<dyn Large>>,
    /// The last command's changes to structures and long strings.
    deltas: replication::deltas::Deltas,
    listeners: Listeners,
    near: notify::near_cache::NearKeys,
    /// `None` where no key has an upstream.
    loads: Option<Box<upstream::loads::Loads>>,
    journal: disk::Journal,
    /// `None` without a flash tier.
    flash: Option<Box<flash::Flash>>,
    /// The running Redis command has met a value that cannot be read from flash.
    has_unreadable: bool,
    /// `None` without an upstream that takes writes.
    unsaved: Option<Box<upstream::writes::Unsaved>>,
    /// A structure is longer than half of what one may be.
    has_long: bool,
    pub(crate) peers: replication::Peers,
    pub(crate) lookups: Lookups,
    /// The node's estimates for its hottest keys.
    pub(crate) frequencies: Option<Arc<Frequencies>>,
    /// The totals; what is now is put together when asked.
    statistics: Statistics,
}

/// Searches of a batch whose index lines are on their way into the cache.
#[derive(Default)]
pub(crate) struct Prefetch(arrayvec::ArrayVec<Probe, { limits::BATCH_COMMANDS_MAX }>);

/// Where a walk over all items stands. `Cursor::default()` is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor(pub u64);

/// How much an item is used, for who sends it elsewhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// 0 for one that was not read since it came, up to 3.
    pub count: u8,
    /// Finds it again, see `Engine::key_with_hash`; 0 where `count` is.
    pub hash: u64,
    /// The same walk has come by it, or it has come since then.
    pub was_visited: bool,
}

/// An item as a walk shows it.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'e> {
    /// The key.
    pub key: &'e [u8],
    /// The item.
    pub item: crate::command::Item<'e>,
}

/// The result of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// The incoming item is what the key has now.
    Taken,
    /// The stored item is as new or newer, or the incoming item is already expired, flushed or fenced off, or its version is from no
    /// clock.
    Kept {
        /// The version that the incoming item lost to: what is written to win must be newer.
        version: Version,
    },
    /// No memory now: try again after a `tick`.
    Busy,
}

/// The engine's own figures, as totals since start where not said otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Items now, expired but not yet removed ones included.
    pub items_count: u64,
    /// Items ever created; a number that changes within its length stays the item it was.
    pub items_total: u64,
    /// Bytes of live items now: header, key, value, flags.
    pub item_bytes: u64,
    /// Bytes of the index now.
    pub index_bytes: u64,
    /// Bytes of leased segments and bodies now.
    pub segment_bytes: u64,
    /// Bytes that items take now which are never evicted.
    pub kept_bytes: u64,
    /// Items removed to make room before they expired.
    pub evicted: u64,
    /// Items evicted that were never read.
    pub evicted_unfetched: u64,
    /// Evicted items that had an expiry.
    pub evicted_nonzero: u64,
    /// Seconds since last use of the item evicted last, 0 if none.
    pub evicted_time_s: u64,
    /// Items removed because they had expired.
    pub expired: u64,
    /// Expired items that were never read.
    pub expired_unfetched: u64,
    /// Commands that came upon an expired item, which was absent for them.
    pub found_expired: u64,
    /// Commands that came upon an item that `flush_all` had removed.
    pub found_flushed: u64,
    /// Stores refused for want of memory.
    pub out_of_memory: u64,
    /// Records that were looked at to make room.
    pub judged: u64,
    /// Bytes of records that were moved to make room.
    pub moved_bytes: u64,
}

impl Engine {
    /// An empty engine that leases from `arena`.
    ///
    /// # Panics
    /// When the arena has not even a page for the index: the node's options allow no such memory size.
    pub fn new(options: Options, arena: Arc<Arena>) -> Self {
        let seeds = ahash::RandomState::new();
        Self::with_secret(options, arena, [seeds.hash_one(1), seeds.hash_one(2)])
    }

    /// Address space that so many engines and their arena map.
    pub(crate) fn address_bytes(ceiling_bytes: usize, engines_count: usize) -> usize {
        Arena::address_bytes(ceiling_bytes) + engines_count * Index::address_bytes(ceiling_bytes)
    }

    /// As `new`, with a known secret for the index: for tests that must be repeatable.
    pub fn with_secret(options: Options, arena: Arc<Arena>, secret: [u64; 2]) -> Self {
        Self {
            index: Index::new(&arena, secret).expect("the arena has room for a page per core"),
            log: Log::new(&arena, options.cores),
            direct: None,
            version_bits: VersionBits::new(&options),
            options,
            arena,
            last_version: Version::NONE,
            fence: Version::NONE,
            settled: Version::NONE,
            settling: Version::NONE,
            forgotten: Version::NONE,
            planned: None,
            clock_offset_ms: 0,
            now: Timestamp::default(),
            drain: None,
            drains_count: 0,
            queue_size: QueueSize::default(),
            sweep: Sweep::default(),
            crawl: Crawl::default(),
            fields: eviction::fields::Schedule::default(),
            covers: replication::record_tombstones::Covers::default(),
            counts: Counts::default(),
            examined: None,
            may_refuse: options.eviction_disabled,
            collection_percent: None,
            hand: None,
            waiting_since: Timestamp::default(),
            credit_bytes: None,
            replay_overdraft_bytes: 0,
            claimed_bytes: 0,
            laps: eviction::rebalance::Laps::default(),
            walked: None,
            returning: None,
            written: None,
            tombstones: Default::default(),
            fences: replication::fences::Fences::default(),
            evictions: None,
            registry: Registry::none(),
            numbers: Databases::plain(),
            scripts: Arc::default(),
            jobs: Arc::default(),
            has_jobs_apart: false,
            confinement: None,
            keeps: false,
            kept_bytes_noted: 0,
            answer: Vec::new(),
            long_answer: Default::default(),
            joined: Vec::new(),
            random: Random(secret[0] ^ secret[1].rotate_left(32)),
            lent: commands::redis::Lent::default(),
            stopped: Default::default(),
            given: None,
            deltas: replication::deltas::Deltas::default(),
            listeners: Listeners::new(),
            near: notify::near_cache::NearKeys::default(),
            loads: None,
            journal: disk::Journal::default(),
            flash: None,
            has_unreadable: false,
            unsaved: None,
            has_long: false,
            peers: replication::Peers::default(),
            lookups: Lookups::default(),
            frequencies: None,
            statistics: Statistics::default(),
        }
    }

    /// Knows these commands of Redis clients from now on. Without them each is answered as unknown.
    pub fn serve(&mut self, registry: &'static Registry) {
        self.registry = registry;
    }

    /// Tells of databases by these numbers from now on, and keeps those that are to be kept. Before there is anything in them.
    pub fn number(&mut self, numbers: &'static Databases) {
        (self.numbers, self.keeps) = (numbers, numbers.keep_any());
        self.may_refuse = self.keeps || self.options.eviction_disabled;
    }

    /// Fetches into the cache what commands on these keys (at most `limits::BATCH_COMMANDS_MAX`) will need. Changes nothing.
    ///
    /// In stages, each for all keys: the index lines, then the items that they point to or else the overflow lines behind them, then
    /// the items that those point to. Fetching overflow lines saves a fifth of a get at 10 million items.
    #[inline]
    pub fn prepare<'k>(&mut self, keys: impl Iterator<Item = &'k Key<'k>>) {
        let mut prefetch = Prefetch::default();
        for key in keys.take(limits::BATCH_COMMANDS_MAX) {
            self.prefetch_line(key, &mut prefetch);
        }
        self.prefetch_items(&mut prefetch);
    }

    /// The first stage of `prepare`, for one key.
    #[inline(always)]
    pub(crate) fn prefetch_line(&self, key: &Key<'_>, Prefetch(probes): &mut Prefetch) {
        let probe = self.index.start_probe(self.index.hash(key));
        self.index.prefetch(&probe);
        probes.push(probe);
    }

    /// The other stages of `prepare`.
    #[inline]
    pub(crate) fn prefetch_items(&self, Prefetch(probes): &mut Prefetch) {
        let mut probes = &mut probes[..];
        for _ in 0..LINES_AHEAD {
            let mut open_count = 0;
            for at in 0..probes.len() {
                match self.index.probe(&probes[at]) {
                    Probed::Item(location) => self.log.prefetch(location),
                    Probed::Line(next) => {
                        self.index.prefetch(&next);
                        probes[open_count] = next;
                        open_count += 1;
                    }
                    Probed::Nothing => {}
                }
            }
            probes = &mut probes[..open_count];
        }
    }

    /// Executes one command. Never panics on what a client can send.
    ///
    /// `Reply::Busy` means: no memory now, call again with the same command after a `tick`; the caller bounds the tries.
    #[inline]
    pub fn execute<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        if command.key.encoding != Encoding::Plain {
            return self.execute_encoded(command, now);
        }
        self.run(command, now)
    }

    #[cold]
    fn execute_encoded<'e>(&'e mut self, command: &Command<'_>, now: Timestamp) -> Reply<'e> {
        let mut buffer = KeyScratch::new();
        match command.key.decode_into(&mut buffer) {
            Some(key) => self.run(&Command { key, ..*command }, now),
            None => Reply::NotFound,
        }
    }

    /// `flush_all`: every item stored before `at` becomes unreadable once `at` has come. At most one is planned; a later call
    /// replaces it (memcached's rule).
    pub fn flush(&mut self, at: Timestamp) {
        self.close_gate();
        self.planned = Some(at);
        self.void_copies();
        self.note_planned_flush();
        self.advance(self.now);
    }

    /// As `flush`, whatever time the next command has. Threads read the clock at different moments, so that command might come "before"
    /// a flush that names its own time: it would see the old items, and lose its write.
    pub(crate) fn flush_now(&mut self) {
        self.flush(self.now);
    }

    /// Work in the background: expiry, eviction ahead of need, giving segments back that the arena wants, index growth.
    /// Touches at most about `budget` items. Returns whether more remains to be done at once.
    pub fn tick(&mut self, now: Timestamp, budget: u32) -> bool {
        self.trim_delta(now);
        let now = self.time_of_upkeep(now);
        self.upkeep(now, budget)
    }

    /// Visits readable items from `cursor` on, about `budget` of them; `None` when the walk is over. An item that is there
    /// during the whole walk is visited at least once. Of a value on flash it shows only the length, as `Value::Dropped`.
    pub fn walk(&mut self, cursor: Cursor, now: Timestamp, budget: u32, visit: &mut dyn FnMut(Entry<'_>)) -> Option<Cursor> {
        self.walk_chosen(cursor, now, budget, |key| !crate::key::losers::is_key(key), visit)
    }

    /// As `walk`, over the items with some keys. The losers of conflicts are items that no client sees as keys.
    fn walk_chosen(
        &mut self,
        cursor: Cursor,
        now: Timestamp,
        budget: u32,
        is_chosen: impl Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(Entry<'_>),
    ) -> Option<Cursor> {
        self.advance(now);
        self.show_all();
        self.walk_lines(cursor, now, budget, &mut |engine, slot| {
            engine.readable_entry(slot, now).filter(|entry| is_chosen(entry.key)).into_iter().for_each(&mut *visit);
        })
    }

    /// The item of a slot, unless it is a tombstone, or has expired or was flushed.
    #[inline]
    fn readable_entry(&self, slot: store::index::Slot, now: Timestamp) -> Option<Entry<'_>> {
        let (record, seconds) = (self.log.record(slot.location()), now.seconds());
        let is_hidden =
            record.is_tombstone() || record.unreadable(seconds, self.fence) || record.has_ended(now) || self.is_covered(record);
        (!is_hidden).then(|| Entry { key: record.key(), item: self.item(slot, seconds) })
    }

    /// The figures now. O(1).
    pub fn statistics(&self) -> Statistics {
        Statistics {
            items_count: self.index.live as u64 - self.tombstones.count,
            item_bytes: (self.log.live_bytes + self.log.values_bytes()) as u64,
            index_bytes: self.index.bytes() as u64,
            segment_bytes: self.log.held_bytes() as u64,
            kept_bytes: self.kept_bytes() as u64,
            ..self.statistics
        }
    }

    /// Walks the whole structure and panics where it contradicts itself. For tests: O(items).
    pub fn verify(&self) {
        self.index.verify(|location| self.hash_at(location));
        self.log.verify(|location| self.place_of(location, self.hash_at(location)).is_some());
        let records = self.index.live as u64;
        assert_eq!(records, self.log.live_items());
        self.verify_counts();
        self.verify_flash();
    }

    /// Takes note of the time: a planned flush whose moment has come takes effect.
    fn advance(&mut self, now: Timestamp) {
        self.now = now;
        if self.planned.is_some_and(|at| at <= now) {
            self.planned = None;
            self.set_fence(self.last_version.next());
        }
    }

    /// Flushes the items below a version.
    #[cold]
    fn set_fence(&mut self, fence: Version) {
        self.close_gate();
        self.fence = fence;
        self.void_copies();
        self.counts.flush(fence, self.last_version);
        self.sweep_again();
        self.note_fence();
    }

    /// The version of a write: above all that this core has given or seen.
    #[inline]
    fn next_version(&mut self, now: Timestamp) -> Version {
        self.last_version = self.version_bits.first_from(self.last_version.next().max(self.fence), now);
        self.written = Some(self.last_version);
        self.last_version
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.arena.note_kept(self.kept_bytes_noted, 0);
        self.arena.note_claim(self.claimed_bytes, 0);
        self.arena.note_dead_from(self.options.core, Seconds(u32::MAX));
    }
}

/// Lines of a chain that `prepare` looks at: one item in twelve lies behind the first, one in a thousand behind the second.
const LINES_AHEAD: usize = 2;
