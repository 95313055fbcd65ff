//! Counts the keys of each database as they are added and removed.
//!
//! ```text
//!   by database id:  | keys | keys with an expiry | sum of their expiries |     a flush resets all; older records no longer count
//! ```
//!
//! A new key costs an addition, and an overwrite a comparison. An expired key counts until it is removed, as in Redis; a request
//! for the counts starts a crawl that removes such keys.
//!
//! A small database also has a roster, the hashes of its keys, so that `KEYS` and `FLUSHDB` find them among many others. A database that
//! outgrows its roster has none until it is empty again.
//!
//! Lives here: the counts and the rosters. Not here: the crawl (`eviction::crawler`), sums over cores and nodes (`node::redis`).

use std::collections::HashSet;

use super::item::Record;
use super::segment::NEVER_S;
use super::write::Write;
use crate::engine::{Engine, Entry};
use crate::key::{database_of, losers};
use crate::time::{Expiry, Timestamp};
use crate::version::Version;

/// The key counts of one shard, replicas included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The databases that have keys, by database id.
    pub databases: Vec<(u8, KeyCount)>,
    /// False if the counts may include expired or flushed keys. No count is ever too low.
    pub is_exact: bool,
}

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// All keys.
    pub keys: u64,
    /// Keys with an expiry.
    pub expires: u64,
    /// Sum of the remaining TTLs of these keys, in seconds.
    pub ttl_s: u64,
}

/// The running counts.
pub(in crate::engine) struct Counts {
    /// By database id; `ttl_s` is as of the Unix epoch.
    places: Box<[KeyCount; PLACES_COUNT]>,
    /// By database id, up to the highest that has had keys. A roster is complete if it is as long as its count of keys.
    rosters: Vec<HashSet<u64, ahash::RandomState>>,
    /// Records below this version were flushed, and are not counted.
    floor: Version,
    /// No counted key has an earlier expiry; 0 where flushed keys may be counted.
    pub earliest_s: u32,
    /// Like `earliest_s`, but only for the keys that the running crawl has passed, or that were written since it began.
    pub earliest_crawled_s: u32,
}

impl Engine {
    /// Returns the number of keys in each database. The work does not grow with the keys.
    pub fn census(&mut self, now: Timestamp) -> Census {
        self.advance(now);
        self.show_all();
        let is_exact = self.start_crawl(now);
        Census { databases: self.key_counts(now), is_exact }
    }

    /// The running counts of the databases that have keys, by database id. They may include expired keys.
    pub(crate) fn key_counts(&self, now: Timestamp) -> Vec<(u8, KeyCount)> {
        let as_of_now = |count: &KeyCount| KeyCount {
            ttl_s: count.ttl_s.saturating_sub(count.expires * u64::from(now.seconds().0)),
            ..*count
        };
        let is_shown = |(place, count): &(u8, KeyCount)| count.keys > 0 && *place != losers::PLACE;
        (0..=u8::MAX).zip(self.counts.places.iter().map(as_of_now)).filter(is_shown).collect()
    }

    /// Whether the counts may include keys that were flushed or deleted, and not only expired ones.
    pub(crate) fn may_count_deleted_keys(&self) -> bool {
        self.counts.earliest_s == 0
    }

    /// Whether the database with this id may have keys here.
    pub(crate) fn may_have_keys_in(&mut self, place: u8, now: Timestamp) -> bool {
        self.advance(now);
        self.show_all();
        self.counts.keys_in(place) > 0
    }

    /// Visits all readable items of the database with this id at once. False, without a visit, unless it is small beside the others.
    pub(crate) fn walk_roster(&mut self, place: u8, now: Timestamp, visit: &mut dyn FnMut(Entry<'_>)) -> bool {
        self.advance(now);
        let Some(roster) = self.counts.roster(place).filter(|_| self.index.live >= ROSTER_WALKED_ITEMS_MIN) else {
            return false;
        };
        let entry_of = |&hash: &u64| {
            let is_it = |location| database_of(self.log.record(location).key()).0 == place && self.hash_at(location) == hash;
            self.readable_entry(self.index.slot(self.index.find(hash, is_it)?), now)
        };
        let entries: Vec<Entry<'_>> = roster.iter().filter_map(entry_of).collect();
        let is_small = entries.iter().map(|entry| entry.key.len()).sum::<usize>() <= ROSTER_WALKED_BYTES_MAX;
        is_small.then(|| entries.into_iter().for_each(visit)).is_some()
    }

    /// Recounts all keys, and panics if the running counts differ.
    pub(in crate::engine) fn verify_counts(&self) {
        let mut counts = Counts::default();
        for line in 0..self.index.count {
            self.index.visit_line(line, |slot| {
                let record = self.log.record(slot.location());
                if self.counts.includes(record) {
                    let hash = self.hash_at(slot.location());
                    counts.add_key(record.key(), hash, record.expiry());
                    assert!(self.counts.roster(database_of(record.key()).0).is_none_or(|roster| roster.contains(&hash)));
                }
            });
        }
        assert_eq!(counts.places, self.counts.places);
        assert!(counts.earliest_s >= self.counts.earliest_s);
    }
}

impl Default for Counts {
    fn default() -> Self {
        let places = Box::new([KeyCount::default(); PLACES_COUNT]);
        Self { places, rosters: Vec::new(), floor: Version::NONE, earliest_s: NEVER_S, earliest_crawled_s: NEVER_S }
    }
}

impl Counts {
    /// Counts the write of a key that had no item.
    #[inline]
    pub fn add(&mut self, write: &Write<'_>) {
        if !write.tombstone {
            self.add_key(write.key, write.hash, write.expiry);
        }
    }

    /// Counts the overwrite of a readable item.
    #[inline]
    pub fn replace(&mut self, old: Record<'_>, write: &Write<'_>) {
        if write.tombstone {
            self.remove(old, write.hash);
        } else if old.expiry() != write.expiry {
            self.move_expiry(write.key, old.expiry(), write.expiry);
        }
    }

    /// Counts the new expiry of a readable item.
    pub fn set_expiry(&mut self, record: Record<'_>, expiry: Expiry) {
        self.move_expiry(record.key(), record.expiry(), expiry);
    }

    /// The number of keys in the database with this id.
    pub fn keys_in(&self, place: u8) -> u64 {
        self.places[usize::from(place)].keys
    }

    /// The ids of the databases that have keys.
    pub fn places(&self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).zip(self.places.iter()).filter(|(_, count)| count.keys > 0).map(|(place, _)| place)
    }

    /// The ids of the databases that have keys with an expiry.
    pub fn expiring_places(&self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).zip(self.places.iter()).filter(|(_, count)| count.expires > 0).map(|(place, _)| place)
    }

    /// Subtracts a record that leaves the index, where it has this hash.
    #[inline]
    pub fn remove(&mut self, record: Record<'_>, hash: u64) {
        if self.includes(record) {
            let place = usize::from(database_of(record.key()).0);
            self.places[place].keys -= 1;
            if let Some(roster) = self.rosters.get_mut(place).filter(|roster| !roster.is_empty()) {
                roster.remove(&hash);
            }
            self.move_expiry(record.key(), record.expiry(), Expiry::NEVER);
        }
    }

    /// Counts a flush of the items below `fence`. A fence from another node may spare some items, and then only a crawl can count
    /// them.
    pub fn flush(&mut self, fence: Version, last_version: Version) {
        if fence > last_version {
            self.places.fill(KeyCount::default());
            self.rosters.clear();
            (self.floor, self.earliest_s) = (fence, NEVER_S);
        } else {
            (self.earliest_s, self.earliest_crawled_s) = (0, 0);
        }
    }

    #[inline]
    fn includes(&self, record: Record<'_>) -> bool {
        !record.is_tombstone() && record.version() >= self.floor
    }

    #[inline]
    fn add_key(&mut self, key: &[u8], hash: u64, expiry: Expiry) {
        let place = database_of(key).0;
        if self.keys_in(place) <= ROSTER_KEYS_MAX {
            self.enrol(place, hash);
        }
        self.places[usize::from(place)].keys += 1;
        self.move_expiry(key, Expiry::NEVER, expiry);
    }

    /// Adds a key that is not counted yet to the roster of its database, or drops a roster that is full or incomplete.
    #[inline(never)]
    fn enrol(&mut self, place: u8, hash: u64) {
        let (index, count) = (usize::from(place), self.keys_in(place));
        if self.rosters.len() <= index {
            self.rosters.resize_with(index + 1, HashSet::default);
        }
        let roster = &mut self.rosters[index];
        if roster.len() as u64 == count && count < ROSTER_KEYS_MAX {
            roster.insert(hash);
        } else {
            roster.clear();
            roster.shrink_to_fit();
        }
    }

    fn roster(&self, place: u8) -> Option<&HashSet<u64, ahash::RandomState>> {
        self.rosters.get(usize::from(place)).filter(|roster| roster.len() as u64 == self.keys_in(place))
    }

    #[inline]
    fn move_expiry(&mut self, key: &[u8], old: Expiry, new: Expiry) {
        let count = self.of(key);
        if old != Expiry::NEVER {
            count.expires -= 1;
            count.ttl_s -= u64::from(old.0);
        }
        if new != Expiry::NEVER {
            count.expires += 1;
            count.ttl_s += u64::from(new.0);
            self.earliest_s = self.earliest_s.min(new.0);
            self.earliest_crawled_s = self.earliest_crawled_s.min(new.0);
        }
    }

    #[inline]
    fn of(&mut self, key: &[u8]) -> &mut KeyCount {
        &mut self.places[usize::from(database_of(key).0)]
    }
}

/// Number of database ids, which are one byte.
const PLACES_COUNT: usize = 256;
/// The most keys of a roster, which then takes 5 to 9 KiB.
pub(crate) const ROSTER_KEYS_MAX: u64 = 448;
/// With fewer items, a walk over the whole index is as quick, and honours the `COUNT` of a `SCAN`.
const ROSTER_WALKED_ITEMS_MIN: usize = 4096;
/// The most bytes of keys that are visited at once: another node gets them in one reply.
const ROSTER_WALKED_BYTES_MAX: usize = 128 << 10;
