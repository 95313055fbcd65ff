//! Stops the time of the keys that a script on another node has locked, so that none expires between two of its commands.
//!
//! ```text
//!   SET k 0 PX 200 NX --> k stands at t --> 300 ms pass --> INCR k, executed at t --> release --> k expires
//! ```
//!
//! Lives here: the time of each such key, and the time of background work. Not here: the locks (`cluster::txn::locks`).

use std::collections::HashMap;

use crate::engine::Engine;
use crate::key::Key;
use crate::time::Timestamp;

/// The time at which each key stands, by the hash of the whole key.
#[derive(Default)]
pub(in crate::engine) struct StoppedTime {
    keys: HashMap<u64, Timestamp, ahash::RandomState>,
    /// No key stands at an earlier time; `None` without keys.
    earliest: Option<Timestamp>,
    /// When `earliest` was last computed.
    reviewed: Timestamp,
}

impl Engine {
    /// Stops the time of a key, unless it stands already. Returns the time for commands on that key.
    pub(crate) fn stop_time(&mut self, key_hash: u64, now: Timestamp) -> Timestamp {
        let time = self.stopped.keys.entry(key_hash).or_insert(now);
        if !holds(*time, now) {
            *time = now;
        }
        self.stopped.earliest.get_or_insert(*time);
        *time
    }

    pub(crate) fn resume_time(&mut self, key_hash: u64) {
        if self.stopped.keys.remove(&key_hash).is_some() && self.stopped.keys.is_empty() {
            self.stopped = StoppedTime::default();
        }
    }

    /// The time by which a stored key may be removed.
    pub(super) fn time_of(&self, key: &[u8], now: Timestamp) -> Timestamp {
        let stopped = self.stopped.earliest.and_then(|_| self.stopped.keys.get(&Key::new(key).whole_hash()));
        stopped.copied().filter(|&time| holds(time, now)).unwrap_or(now)
    }

    /// The time for background work, which must remove none of these keys.
    #[inline]
    pub(in crate::engine) fn time_of_upkeep(&mut self, now: Timestamp) -> Timestamp {
        let StoppedTime { keys, earliest, reviewed } = &mut self.stopped;
        if earliest.is_some() && reviewed.unix_ms.abs_diff(now.unix_ms) >= REVIEW_MS {
            keys.retain(|_, time| holds(*time, now));
            (*earliest, *reviewed) = (keys.values().copied().min(), now);
        }
        earliest.map_or(now, |earliest| earliest.min(now))
    }
}

fn holds(time: Timestamp, now: Timestamp) -> bool {
    time <= now && now < time.plus_ms(STOPPED_MS_MAX)
}

/// The longest time for which a key stands, as for a script on a standalone node.
const STOPPED_MS_MAX: u64 = 5000;
const REVIEW_MS: u64 = 100;
