//! The regions of the node's flash files, which all cores share, and the choice of victims when few are free.
//!
//! ```text
//!   free --take--> open --seal--> sealed --review--> victim --the last holder releases it--> free
//!                                   '------------- all its values have died ---------------^
//! ```
//!
//! One core writes a region. After a start with another number of cores, several cores may have values in it: each is a *holder*,
//! and empties its own part of a victim. So no value has to move at such a start, and a core with many keys gets many regions.
//! The table's lock is taken once per region, never for a request.
//!
//! Victims come in rounds, because the cores find their values by one scan of all stubs. The order: regions that are mostly dead,
//! then the oldest regions of the cache, then the emptiest ones of values that may not be evicted, if that frees a tenth of them.
//!
//! Lives here: the table and that choice. Not here: emptying a victim (`cleaning`), when a core may release a region (`holdings`).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use super::stub::{Address, Stub};
use crate::limits::DISK_BLOCK_BYTES;
use crate::sync::lock;
use crate::time::Timestamp;

/// The regions of all files of a node.
#[derive(Debug)]
pub(crate) struct Regions {
    region_bytes: u64,
    /// The number of each file's first region, and then the number of all regions.
    firsts: Box<[u32]>,
    cores: u32,
    /// By region, over all its holders.
    live_bytes: Box<[AtomicU32]>,
    /// Live bytes in the regions of values that may not be evicted.
    kept_bytes: AtomicU64,
    /// The bytes by which compression has shortened the live values.
    saved_bytes: AtomicU64,
    /// The length of the longest value that has been on flash since the start.
    longest_bytes: AtomicU32,
    /// Counts the reads that have found a value damaged.
    damage_count: AtomicU64,
    free_count: AtomicU32,
    /// Counts the regions that were freed, and wraps.
    freed_count: AtomicU32,
    /// Counts the choices of victims.
    round: AtomicU32,
    /// No review is due before this time, in Unix milliseconds; `u64::MAX` until `open`, and while there are victims.
    review_ms: AtomicU64,
    /// The last review has found nothing to free.
    is_exhausted: AtomicBool,
    is_open: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    regions: Box<[Region]>,
    free: VecDeque<u32>,
    victims: Vec<Victim>,
    turnover: Turnover,
}

/// Regions that were opened and freed since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Turnover {
    pub opened_count: u64,
    /// Freed as the oldest of the cache, and in any other way.
    pub evicted_count: u64,
    pub reclaimed_count: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Region {
    holders_count: u16,
    is_kept: bool,
    /// An earlier run has written it.
    is_restored: bool,
    /// The bytes of all values that were written to it; 0 until it is sealed.
    filled_bytes: u32,
    /// When its values were written, in Unix milliseconds.
    written_ms: u64,
    /// It is no victim before this time, because a core has failed to empty it.
    spared_until_ms: u64,
}

/// A region that its holders must empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct Victim {
    pub region: u32,
    /// Only the values that were read, or may not be evicted, are copied. Otherwise all are.
    pub is_evicted: bool,
}

/// The order of victims: the least goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    MostlyDead { live_percent: u64 },
    Oldest { written_ms: u64 },
    Emptiest { live_percent: u64 },
}

/// A stream of values that gets regions of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Lane {
    /// Values that may be evicted.
    Cache,
    /// Values that may not.
    Kept,
    /// Such values that cleaning has copied. Only they may take the last free regions, or a full disk could not be cleaned.
    Survivors,
}

impl Regions {
    /// The first bytes of each file, which belong to no region.
    pub const HEAD_BYTES: u64 = DISK_BLOCK_BYTES as u64;

    /// The size of a region for new files of this total size: at most 16 MiB, and so that there are at least 256.
    pub fn region_bytes_for(total_bytes: u64, cores: u16) -> u64 {
        let count_min = 256.max(Self::count_min(cores));
        (1 << (total_bytes / count_min).max(1).ilog2()).clamp(REGION_BYTES_MIN, REGION_BYTES_MAX)
    }

    /// Whether `region_bytes_for` can give this size.
    pub fn is_region_size(bytes: u64) -> bool {
        bytes.is_power_of_two() && (REGION_BYTES_MIN..=REGION_BYTES_MAX).contains(&bytes)
    }

    /// The least number of regions: each core has three open, and needs free ones for cleaning.
    pub fn count_min(cores: u16) -> u64 {
        8 * (u64::from(cores) + 1)
    }

    pub(super) fn longest_bytes(&self) -> usize {
        self.longest_bytes.load(Relaxed) as usize
    }

    pub(super) fn note_length(&self, value_bytes: u32) {
        if value_bytes > self.longest_bytes.load(Relaxed) {
            self.longest_bytes.fetch_max(value_bytes, Relaxed);
        }
    }

    pub(super) fn damage_count(&self) -> u64 {
        self.damage_count.load(Relaxed)
    }

    pub(super) fn note_damage(&self) {
        self.damage_count.fetch_add(1, Relaxed);
    }

    /// Divides files of these sizes. No region is free until `open`.
    pub fn new(files_bytes: &[u64], region_bytes: u64, cores: u16) -> Self {
        let ends = files_bytes.iter().scan(0, |count, bytes| {
            *count += (bytes / region_bytes) as u32;
            Some(*count)
        });
        let firsts: Box<[u32]> = std::iter::once(0).chain(ends).collect();
        let count = firsts[files_bytes.len()] as usize;
        Self {
            region_bytes,
            firsts,
            cores: cores.into(),
            live_bytes: (0..count).map(|_| AtomicU32::new(0)).collect(),
            kept_bytes: AtomicU64::new(0),
            saved_bytes: AtomicU64::new(0),
            longest_bytes: AtomicU32::new(0),
            damage_count: AtomicU64::new(0),
            free_count: AtomicU32::new(0),
            freed_count: AtomicU32::new(0),
            round: AtomicU32::new(0),
            review_ms: AtomicU64::new(u64::MAX),
            is_exhausted: AtomicBool::new(false),
            is_open: AtomicBool::new(false),
            table: Mutex::new(Table {
                regions: vec![Region::default(); count].into(),
                free: VecDeque::new(),
                victims: Vec::new(),
                turnover: Turnover::default(),
            }),
        }
    }

    /// Frees the regions that no core holds. Call it when all cores have restored their stubs; further calls do nothing.
    pub fn open(&self) {
        let mut table = lock(&self.table);
        if self.is_open.swap(true, Release) {
            return;
        }
        let free = (0..self.count()).filter(|region| table.regions[*region as usize].holders_count == 0).collect();
        self.set_free(&mut table, free);
        self.review_ms.store(0, Relaxed);
    }

    /// Frees some regions before `open`, so that a load can spill. No stub that is still to be restored may lie in them.
    pub fn open_early(&self, free: Vec<u32>) {
        self.set_free(&mut lock(&self.table), free);
    }

    fn set_free(&self, table: &mut Table, mut free: Vec<u32>) {
        // The files take turns, in proportion to their sizes.
        free.sort_by_key(|region| {
            let file = self.file_of(*region);
            (u64::from(region - self.firsts[file]) << 32) / u64::from(self.firsts[file + 1] - self.firsts[file])
        });
        table.free = free.into();
        self.free_count.store(table.free.len() as u32, Relaxed);
    }

    /// Whether no core holds a region of this file, so that no durable record needs it. False before `open`.
    pub fn is_file_unused(&self, file: usize) -> bool {
        let Some(&[first, end]) = self.firsts.get(file..file + 2) else { return false };
        self.is_open() && lock(&self.table).regions[first as usize..end as usize].iter().all(|region| region.holders_count == 0)
    }

    /// The address of a region's first value.
    pub fn address_of(&self, region: u32) -> Address {
        Address::new(self.file_of(region), self.offsets_of(region).start)
    }

    /// The sealed regions, in the order in which cleaning would choose them now. O(regions log regions).
    pub fn order_of_reuse(&self, now: Timestamp) -> Vec<Address> {
        let table = lock(&self.table);
        let mut sealed: Vec<(u32, Region)> =
            self.sealed(&table).map(|number| (number, table.regions[number as usize])).collect();
        drop(table);
        sealed.sort_by_cached_key(|(number, region)| {
            let rank = self.rank(region, self.live_bytes_of(*number), now);
            (rank.is_none(), rank, region.written_ms)
        });
        sealed.into_iter().map(|(number, _)| self.address_of(number)).collect()
    }

    pub fn count(&self) -> u32 {
        self.live_bytes.len() as u32
    }

    pub fn free_count(&self) -> u32 {
        self.free_count.load(Relaxed)
    }

    pub fn region_bytes(&self) -> u64 {
        self.region_bytes
    }

    pub fn turnover(&self) -> Turnover {
        lock(&self.table).turnover
    }

    /// O(regions).
    pub fn live_bytes_by_file(&self) -> Vec<u64> {
        self.firsts.array_windows().map(|&[first, end]| (first..end).map(|region| self.live_bytes_of(region)).sum()).collect()
    }

    /// The bytes of values that may not be evicted, as of the cores' last ticks.
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes.load(Relaxed)
    }

    /// The bound of `kept_bytes`: 80 % of the files. It is less in small files, of which free and open regions take a large part.
    pub fn kept_bytes_max(&self) -> u64 {
        (u64::from(self.count()) * 80).min(self.sealed_count_max() * 88) * self.region_bytes / 100
    }

    /// The `kept_bytes` at which the files are full. It is below their bound if long values leave the ends of regions unused. O(regions).
    pub fn kept_capacity_bytes(&self) -> u64 {
        let table = lock(&self.table);
        // The filling of a restored region is not known.
        let is_known = |region: &&Region| region.is_kept && region.filled_bytes > 0 && !region.is_restored;
        let fillings = table.regions.iter().filter(is_known).map(|region| u64::from(region.filled_bytes));
        let mean_bytes = fillings.clone().sum::<u64>().checked_div(fillings.count() as u64).unwrap_or(self.region_bytes);
        self.kept_bytes_max().min(self.sealed_count_max() * mean_bytes)
    }

    /// The regions that are neither open nor kept free for cleaning.
    fn sealed_count_max(&self) -> u64 {
        self.count().saturating_sub(self.low_count() + 3 * self.cores).into()
    }

    /// Length of the longest value that a region takes.
    pub fn value_bytes_max(&self) -> usize {
        (self.region_bytes - Self::HEAD_BYTES) as usize
    }

    /// The region in which a value lies. `None` if no region has all its bytes, as in a log that belongs to other files.
    pub fn region_of(&self, stub: &Stub) -> Option<u32> {
        let (file, offset) = (stub.address.file(), stub.address.offset());
        let region = self.firsts[..].get(file)?.checked_add((offset / self.region_bytes) as u32)?;
        let fits = offset >= Self::HEAD_BYTES && offset % self.region_bytes + u64::from(stub.stored_bytes) <= self.region_bytes;
        (fits && region < *self.firsts.get(file + 1)?).then_some(region)
    }

    pub(super) fn freed_count(&self) -> u32 {
        self.freed_count.load(Relaxed)
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Acquire)
    }

    pub(super) fn file_of(&self, region: u32) -> usize {
        self.firsts.partition_point(|first| *first <= region) - 1
    }

    /// The offsets of a region in its file.
    pub(super) fn offsets_of(&self, region: u32) -> Range<u64> {
        let start = u64::from(region - self.firsts[self.file_of(region)]) * self.region_bytes;
        start.max(Self::HEAD_BYTES)..start + self.region_bytes
    }

    pub(super) fn note_live(&self, region: u32, change_bytes: i32) {
        self.live_bytes[region as usize].fetch_add(change_bytes as u32, Relaxed);
    }

    pub(super) fn note_saved(&self, change_bytes: i64) {
        self.saved_bytes.fetch_add(change_bytes as u64, Relaxed);
    }

    /// The bytes of all live values in the files, and their length before compression. O(regions).
    pub fn stored_and_plain_bytes(&self) -> [u64; 2] {
        let stored_bytes = (0..self.count()).map(|region| self.live_bytes_of(region)).sum();
        [stored_bytes, stored_bytes + self.saved_bytes.load(Relaxed)]
    }

    /// A core has `after` bytes that may not be evicted, and had `before`.
    pub(super) fn note_kept(&self, before: u64, after: u64) {
        self.kept_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    pub(super) fn can_take(&self, lane: Lane) -> bool {
        self.free_count() > if lane == Lane::Survivors { 0 } else { self.reserve_count() }
    }

    /// Whether waiting for a free region is of no use.
    pub(super) fn is_exhausted(&self) -> bool {
        !self.is_open() || self.is_exhausted.load(Relaxed)
    }

    /// Opens a free region, which the calling core then holds.
    pub(super) fn take(&self, lane: Lane, now: Timestamp) -> Option<u32> {
        let mut table = lock(&self.table);
        let region = if self.can_take(lane) { table.free.pop_front()? } else { return None };
        table.turnover.opened_count += 1;
        self.free_count.store(table.free.len() as u32, Relaxed);
        table.regions[region as usize] =
            Region { holders_count: 1, is_kept: lane != Lane::Cache, written_ms: now.unix_ms, ..Region::default() };
        Some(region)
    }

    pub(super) fn seal(&self, region: u32, filled_bytes: u32) {
        lock(&self.table).regions[region as usize].filled_bytes = filled_bytes;
    }

    /// Notes a restored stub's region. `is_new`: the calling core does not hold it yet.
    pub(super) fn restore(&self, region: u32, is_new: bool, is_kept: bool, written: Timestamp) {
        let region = &mut lock(&self.table).regions[region as usize];
        region.holders_count += u16::from(is_new);
        region.is_restored = true;
        region.is_kept = is_kept || (region.is_kept && region.holders_count > 1);
        (region.filled_bytes, region.written_ms) = (self.region_bytes as u32, region.written_ms.max(written.unix_ms));
    }

    /// Whether an earlier run has written the value of a stub.
    pub(super) fn is_restored(&self, stub: &Stub) -> bool {
        self.region_of(stub).is_some_and(|region| lock(&self.table).regions[region as usize].is_restored)
    }

    /// Makes a region one of the cache. Cleaning still copies the values in it that may not be evicted.
    pub(super) fn demote(&self, region: u32) {
        lock(&self.table).regions[region as usize].is_kept = false;
        self.is_exhausted.store(false, Relaxed);
    }

    /// Ends the calling core's hold on a region.
    pub(super) fn release(&self, region: u32) {
        let mut table = lock(&self.table);
        let entry = &mut table.regions[region as usize];
        entry.holders_count -= 1;
        if entry.holders_count == 0 {
            *entry = Region::default();
            table.free.push_back(region);
            let is_evicted = table.victims.iter().any(|victim| victim.region == region && victim.is_evicted);
            table.turnover.evicted_count += u64::from(is_evicted);
            table.turnover.reclaimed_count += u64::from(!is_evicted);
            self.free_count.store(table.free.len() as u32, Relaxed);
            self.is_exhausted.store(false, Relaxed);
            self.freed_count.fetch_add(1, Relaxed);
            self.forget_victim(&mut table, region);
        }
    }

    /// Spares a victim for a while, so that one that cannot be emptied does not stop all cleaning.
    pub(super) fn spare(&self, region: u32, now: Timestamp) {
        let mut table = lock(&self.table);
        table.regions[region as usize].spared_until_ms = now.unix_ms + SPARED_MS;
        self.forget_victim(&mut table, region);
    }

    pub(super) fn round(&self) -> u32 {
        self.round.load(Acquire)
    }

    pub(super) fn victims(&self) -> Vec<Victim> {
        lock(&self.table).victims.clone()
    }

    /// Chooses victims if few regions are free. Returns whether a round has begun.
    pub(super) fn review(&self, now: Timestamp) -> bool {
        // The second test is for a clock that was set back.
        let is_due = |ms: u64| ms <= now.unix_ms || (ms != u64::MAX && ms > now.unix_ms + REVIEW_PAUSE_MS);
        if self.free_count() >= self.low_count() || !is_due(self.review_ms.load(Relaxed)) {
            return false;
        }
        let mut table = lock(&self.table);
        if !table.victims.is_empty() {
            return false;
        }
        let dead_count = self.sealed(&table).filter(|region| self.live_bytes_of(*region) == 0).count() as u32;
        if self.free_count() + dead_count < self.low_count() {
            table.victims = self.choose(&table, now);
        }
        let has_victims = !table.victims.is_empty();
        self.is_exhausted.store(!has_victims && dead_count == 0, Relaxed);
        self.review_ms.store(if has_victims { u64::MAX } else { now.unix_ms + REVIEW_PAUSE_MS }, Relaxed);
        self.round.fetch_add(has_victims.into(), Release);
        has_victims
    }

    fn choose(&self, table: &Table, now: Timestamp) -> Vec<Victim> {
        let rank = |region: u32| Some((self.rank(&table.regions[region as usize], self.live_bytes_of(region), now)?, region));
        let mut ranked: Vec<(Rank, u32)> = self.sealed(table).filter_map(rank).collect();
        ranked.sort_unstable();
        // The survivors of a round must fit into the free regions, because no victim may be empty before its end.
        let mut room_bytes = u64::from(self.free_count().saturating_sub(self.cores)) * self.region_bytes / 8 * 7;
        let mut victims = Vec::new();
        for (rank, region) in ranked.into_iter().take(self.round_count() as usize) {
            let copied_bytes = if table.regions[region as usize].is_kept { self.live_bytes_of(region) } else { 0 };
            if copied_bytes > room_bytes && !victims.is_empty() {
                break;
            }
            room_bytes = room_bytes.saturating_sub(copied_bytes);
            victims.push(Victim { region, is_evicted: matches!(rank, Rank::Oldest { .. }) });
        }
        victims
    }

    /// `None` for a region that is not worth cleaning.
    fn rank(&self, region: &Region, live_bytes: u64, now: Timestamp) -> Option<Rank> {
        let live_percent = (live_bytes * 100).div_ceil(region.filled_bytes.into());
        let is_spared = (now.unix_ms + 1..=now.unix_ms + SPARED_MS).contains(&region.spared_until_ms);
        match (region.is_kept, live_percent) {
            _ if is_spared || live_bytes == 0 => None,
            (false, ..=20) | (true, ..=50) => Some(Rank::MostlyDead { live_percent }),
            (false, _) => Some(Rank::Oldest { written_ms: region.written_ms }),
            (true, ..=90) => Some(Rank::Emptiest { live_percent }),
            (true, _) => None,
        }
    }

    fn sealed<'t>(&self, table: &'t Table) -> impl Iterator<Item = u32> + use<'t> {
        (0..self.count()).filter(|region| table.regions[*region as usize].filled_bytes > 0)
    }

    fn live_bytes_of(&self, region: u32) -> u64 {
        self.live_bytes[region as usize].load(Relaxed).into()
    }

    fn forget_victim(&self, table: &mut Table, region: u32) {
        table.victims.retain(|victim| victim.region != region);
        if table.victims.is_empty() {
            self.review_ms.store(0, Relaxed);
        }
    }

    /// The most victims of a round. A scan of all stubs then visits about `ROUND_PART` of them for each that it frees.
    fn round_count(&self) -> u32 {
        (self.count() / ROUND_PART).max(1)
    }

    /// Free regions that only survivors may take.
    fn reserve_count(&self) -> u32 {
        self.round_count() + self.cores
    }

    /// Cleaning begins below this many free regions.
    fn low_count(&self) -> u32 {
        2 * self.reserve_count()
    }
}

/// The smallest region takes the longest item of the default `--max_item_size`.
const REGION_BYTES_MIN: u64 = 2 << 20;
const REGION_BYTES_MAX: u64 = 16 << 20;
const ROUND_PART: u32 = 32;
/// A review visits all regions, so one that has found no victim is not repeated for this many milliseconds.
const REVIEW_PAUSE_MS: u64 = 20;
const SPARED_MS: u64 = 10_000;

const _: () = assert!(Address::FILE_BYTES_MAX / REGION_BYTES_MIN * (Address::FILES_MAX as u64) < u32::MAX as u64);
