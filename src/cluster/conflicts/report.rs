//! The conflicts that the cores of a node have found: counts, the latest keys, lines of the log.
//!
//! Only a conflict takes the lock.
//!
//! Lives here: this record, and `--conflicts`. Not here: the verdict (`conflicts`), `stats conflicts` (`node::memcached::jobs`).

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::key::database_of;
use crate::statistic::{self, Statistic};

/// The conflicts of one node.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Conflicts {
    /// The databases whose keys are deleted after a conflict, and those whose losers are kept.
    reloaded_places: Places,
    kept_places: Places,
    hides_keys: AtomicBool,
    found: AtomicU64,
    kept: AtomicU64,
    not_kept: AtomicU64,
    unresolved: AtomicU64,
    reloaded: AtomicU64,
    not_reloaded: AtomicU64,
    unchecked: AtomicU64,
    latest: Mutex<Latest>,
}

/// A set of databases, with a bit for each place.
#[derive(Debug, Default)]
struct Places([AtomicU64; 4]);

impl Places {
    fn set(&self, places: &[u8]) {
        for (index, word) in (0..).zip(&self.0) {
            word.store(
                places.iter().filter(|place| *place / 64 == index).fold(0, |bits, place| bits | 1 << (place % 64)),
                Relaxed,
            );
        }
    }

    fn has(&self, place: u8) -> bool {
        self.0[usize::from(place / 64)].load(Relaxed) >> (place % 64) & 1 != 0
    }

    fn has_any(&self) -> bool {
        self.0.iter().any(|word| word.load(Relaxed) != 0)
    }
}

#[derive(Debug, Default)]
struct Latest {
    /// The newest first.
    conflicts: VecDeque<Conflict>,
    found_lines: Lines,
    loss_lines: Lines,
}

/// The lines of one kind in the log.
#[derive(Debug, Default)]
struct Lines {
    /// The minute of the last one.
    minute: u64,
    /// Those of that minute, logged or not.
    count: u32,
}

impl Lines {
    /// Whether one more may be logged.
    fn admit(&mut self, unix_ms: u64) -> bool {
        let minute = unix_ms / 60_000;
        *self = Self { minute, count: if self.minute == minute { self.count.saturating_add(1) } else { 1 } };
        self.count <= LINES_PER_MINUTE_MAX
    }
}

/// The reason why a loser is not kept.
#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    /// The node that wrote it could not hand it over.
    Gone,
    OlderRelease,
    TooLarge,
    KeyFull,
    CoreFull,
    NoMemory,
    Unreadable,
}

impl Loss {
    fn sentence(self) -> &'static str {
        match self {
            Self::Gone => {
                "it exceeds --max_item_size, or its node had no memory for it or has stopped; raise that size or --memory_size"
            }
            Self::OlderRelease => "its node runs a release that cannot hand it over; upgrade all nodes",
            Self::TooLarge => {
                "the key and its losers would exceed the size of an item; raise --max_item_size, or resolve the key"
            }
            Self::KeyFull => "the key has as many losers as it may; resolve it",
            Self::CoreFull => "its core holds as many losers as it may; resolve the keys that CONFLICT LIST shows",
            Self::NoMemory => "there is no memory for it; raise --memory_size",
            Self::Unreadable => "it or another loser of its key cannot be read from --flash; check that disk",
        }
    }
}

/// A key that both sides have written.
#[derive(Clone, Debug)]
pub(crate) struct Conflict {
    /// Of its database.
    pub place: u8,
    pub name: Box<[u8]>,
    /// The node that wrote the other version.
    pub node: String,
    pub unix_ms: u64,
    /// The version of this node is the later one.
    pub has_won: bool,
}

impl Conflicts {
    /// Says of which databases, by their places, the keys are deleted after a conflict, and whether the log may name keys.
    pub fn configure(&self, reloaded_places: Vec<u8>, hides_keys: bool) {
        self.reloaded_places.set(&reloaded_places);
        self.hides_keys.store(hides_keys, Relaxed);
    }

    /// Says of which databases, by their places, the losers of conflicts are kept.
    pub fn keep(&self, places: Vec<u8>) {
        self.kept_places.set(&places);
    }

    /// The losers that were not kept since the start.
    pub fn not_kept_count(&self) -> u64 {
        self.not_kept.load(Relaxed)
    }

    /// The names of the latest keys, the newest first.
    pub fn names(&self) -> Vec<Box<[u8]>> {
        self.latest().into_iter().map(|conflict| conflict.name).collect()
    }

    /// The statistics of conflicts.
    pub(crate) fn rows(&self) -> [Statistic; 7] {
        let counter = |name, help, count: &AtomicU64| statistic::counter(name, help, count.load(Relaxed));
        let unchecked = "Writes during an outage that were not checked for conflicts, for lack of memory";
        let unresolved = "Keys whose losing versions this node holds, replicas included";
        [
            counter("conflicts_found", "Keys that were written on both sides of a split", &self.found),
            counter("conflicts_reloaded", "Deletes of such keys that were sent, with --conflicts reload", &self.reloaded),
            counter(
                "conflicts_not_reloaded",
                "Deletes of such keys that were left out because too many waited",
                &self.not_reloaded,
            ),
            counter("conflicts_unchecked", unchecked, &self.unchecked),
            counter("conflicts_kept", "Losing versions that were stored for clients, with --conflicts keep", &self.kept),
            counter("conflicts_not_kept", "Losing versions that were lost in spite of --conflicts keep", &self.not_kept),
            statistic::gauge("conflicts_unresolved", unresolved, self.unresolved.load(Relaxed)),
        ]
    }

    /// The newest first.
    pub(crate) fn latest(&self) -> Vec<Conflict> {
        self.lock().conflicts.iter().cloned().collect()
    }

    pub(crate) fn reloads(&self, place: u8) -> bool {
        self.reloaded_places.has(place)
    }

    pub(crate) fn reloads_any(&self) -> bool {
        self.reloaded_places.has_any()
    }

    pub(crate) fn keeps(&self, place: u8) -> bool {
        self.kept_places.has(place)
    }

    pub(crate) fn keeps_any(&self) -> bool {
        self.kept_places.has_any()
    }

    /// Whether the losers of this stored key are kept.
    pub(super) fn keeps_key(&self, key: &[u8]) -> bool {
        self.keeps(database_of(key).0)
    }

    pub(super) fn note_kept(&self) {
        self.kept.fetch_add(1, Relaxed);
    }

    pub(super) fn note_not_kept(&self, name: &[u8], loss: Loss, unix_ms: u64) {
        self.not_kept.fetch_add(1, Relaxed);
        if self.lock().loss_lines.admit(unix_ms) {
            log::warn!("the losing version of {} is not kept: {}", self.shown(name), loss.sentence());
        }
    }

    /// One core's number of keys with losers has changed.
    pub(super) fn note_unresolved(&self, before: u64, now: u64) {
        self.unresolved.fetch_add(now.wrapping_sub(before), Relaxed);
    }

    pub(in crate::cluster) fn note_reload(&self, is_sent: bool) {
        (if is_sent { &self.reloaded } else { &self.not_reloaded }).fetch_add(1, Relaxed);
    }

    pub(super) fn note_unchecked(&self) {
        self.unchecked.fetch_add(1, Relaxed);
    }

    pub(super) fn note(&self, conflict: Conflict) {
        let mut latest = self.lock();
        let is_logged = latest.found_lines.admit(conflict.unix_ms);
        latest.conflicts.truncate(LATEST_MAX - 1);
        latest.conflicts.push_front(conflict.clone());
        drop(latest);
        self.found.fetch_add(1, Relaxed);
        if is_logged {
            let outcome = match self.keeps(conflict.place) {
                true => "; read both versions with CONFLICT GET, and resolve it",
                false => ", and the earlier write is lost; see stats conflicts",
            };
            log::warn!("{} was written on both sides of a split{outcome}", self.shown(&conflict.name));
        }
    }

    /// A key as the log names it.
    fn shown(&self, name: &[u8]) -> String {
        match self.hides_keys.load(Relaxed) {
            true => "a key".into(),
            false => format!("the key '{}'", name.escape_ascii()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const LATEST_MAX: usize = 128;
const LINES_PER_MINUTE_MAX: u32 = 10;
