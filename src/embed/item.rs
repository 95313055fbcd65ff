//! The item that a program reads, and the time to live of the items that it writes.
//!
//! Lives here: [`Item`] and [`Ttl`]. Not here: their bytes (`meta`).

use std::time::Duration;

use crate::runtime::os::clock::unix_ms;
use crate::time::{Exptime, Timestamp};

/// A value with what the cache knows of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item<T = Vec<u8>> {
    /// The value.
    pub value: T,
    /// The flags that a memcached client has stored with it; 0 from everybody else.
    pub client_flags: u32,
    /// Changes with every write of the key: see [`Client::cas`](super::Client::cas).
    pub version: u64,
    /// The life that was left when it was read. Write with it to keep the item's end, to within a second.
    pub ttl: Ttl,
}

/// How long an item lives. It may be evicted before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ttl(Life);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Life {
    Forever,
    Seconds(u32),
    Milliseconds(u64),
}

impl Ttl {
    /// The item does not expire.
    pub const FOREVER: Self = Self(Life::Forever);

    /// So many seconds of the clock as in memcached, so up to a second less. With 0 the item expires at once.
    ///
    /// A life of more than 30 days ends on 19 January 2038 at the latest, as memcached's 31 bits of Unix time do.
    pub const fn secs(seconds: u32) -> Self {
        Self(Life::Seconds(seconds))
    }

    /// So many milliseconds from the call that takes it, and never less: for locks and short windows. It costs an item 4 bytes.
    ///
    /// In a ring, it is as exact as the nodes' clocks agree. In an ordered database, and on a node of a release before 0.10.6,
    /// a stored item lives to the end of its last second.
    pub const fn millis(milliseconds: u64) -> Self {
        if milliseconds == 0 { Self::secs(0) } else { Self(Life::Milliseconds(milliseconds)) }
    }

    /// The seconds, rounded up; `None` for [`FOREVER`](Self::FOREVER).
    pub const fn as_secs(self) -> Option<u32> {
        match self.0 {
            Life::Forever => None,
            Life::Seconds(seconds) => Some(seconds),
            Life::Milliseconds(ms) if ms / 1000 >= u32::MAX as u64 => Some(u32::MAX),
            Life::Milliseconds(ms) => Some(ms.div_ceil(1000) as u32),
        }
    }

    /// The end of a life in milliseconds that begins now; `None` for any other life.
    pub(super) fn exact_end(self) -> Option<Timestamp> {
        let Life::Milliseconds(ms) = self.0 else { return None };
        // The present millisecond has begun already.
        Some(Timestamp { unix_ms: unix_ms() + 1 }.plus_ms(ms).min(Timestamp::from_seconds(u32::MAX)))
    }

    /// The number that means this life in a meta command of an embedded connection.
    pub(super) fn exptime(self) -> i64 {
        if let Some(end) = self.exact_end() {
            return Exptime::exactly(end).0;
        }
        match self.as_secs().map(i64::from) {
            None => 0,
            Some(0) => -1,
            Some(seconds @ ..=Exptime::RELATIVE_MAX) => seconds,
            Some(seconds) => ((unix_ms() / 1000) as i64 + seconds).min(i32::MAX.into()),
        }
    }
}

impl From<Duration> for Ttl {
    /// Rounds up to whole [seconds](Self::secs). For an exact life, use [`millis`](Self::millis).
    fn from(life: Duration) -> Self {
        Self::secs(u32::try_from(life.as_nanos().div_ceil(1_000_000_000)).unwrap_or(u32::MAX))
    }
}
