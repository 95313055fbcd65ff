//! Upstreams: a database, a web service or a folder that holds the truth of some keys. The cache loads them from there on a miss.
//!
//! ```text
//!   client --get--> core --miss--> queue --> thread --Upstream::load--> your database
//! ```
//!
//! A program implements [`Upstream`], or wraps async functions with [`from_async`] or [`from_async_with_writes`].
//!
//! ```
//! use pbcache::upstream::{Failure, Loaded, Upstream};
//!
//! struct Lengths;
//!
//! impl Upstream for Lengths {
//!     fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
//!         for (index, key) in keys.iter().enumerate() {
//!             found(index, Loaded::value(key.len().to_string()));
//!         }
//!         Ok(())
//!     }
//! }
//! ```
//!
//! Lives here: the trait, its types, and the rule of a prefix. Not here: threads and built-in sources (`runtime::upstream`).

mod asynchronous;
mod rule;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use self::asynchronous::{Task, from_async, from_async_with_writes};
pub(crate) use self::rule::{Rule, Rules, WriteMode};

/// The source of the keys with one prefix.
///
/// The node calls it on threads of its own, several at once, so a method may block. A call that outlasts the rule's `call_ms`
/// counts as failed, and so does one that panics.
pub trait Upstream: Send + Sync + 'static {
    /// Looks up at most [`batch_max`](Self::batch_max) keys, each with its prefix, and calls `found` with the index of each key.
    ///
    /// The first answer for a key counts. A key without an answer has failed: answer [`Loaded::Absent`] if it does not exist.
    ///
    /// # Errors
    /// The failure of all keys that have no answer yet.
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure>;

    /// Saves at most [`batch_max`](Self::batch_max) changes, and calls `written` with the index of each one that is safe or refused.
    ///
    /// Only rules with `write=through` or `write=behind` call it. A change may arrive more than once.
    ///
    /// # Errors
    /// The failure of all changes that have no answer yet. Answers that were given stand: give them after the commit.
    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        let _ = (changes, written);
        Err(Failure::ReadOnly)
    }

    /// False for a source without [`write`](Self::write): a node then does not start with `write=through` or `write=behind`.
    fn takes_writes(&self) -> bool {
        true
    }

    /// The parts of a write of this key, with its prefix, that the source can keep. The node refuses any other write before it executes it.
    ///
    /// Cores call this for each write, so it must not block. All nodes of a ring must give the same answer.
    fn accepts(&self, key: &[u8]) -> Accepts {
        let _ = key;
        Accepts::ALL
    }

    /// Most keys or changes in one call. The node asks once, and never waits for a batch of loads to fill.
    fn batch_max(&self) -> usize {
        1
    }

    /// The node stops: calls that still run should return now. The node waits one second for them, and then leaves their threads behind.
    fn interrupt(&self) {}
}

/// The parts of a write that a source can keep. Begin with [`Accepts::ALL`], and clear a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Accepts {
    /// The key itself. If false, every write and delete of the key is refused.
    pub key: bool,
    /// Flags of memcached clients other than 0.
    pub client_flags: bool,
    /// An expiry. The source removes the key at that time, or loads it as [`Loaded::Expiring`].
    pub expiry: bool,
}

impl Accepts {
    /// Any write.
    pub const ALL: Self = Self { key: true, client_flags: true, expiry: true };

    /// Asks a source. One that panics accepts nothing.
    pub(crate) fn of(source: &dyn Upstream, key: &[u8]) -> Self {
        catch_unwind(AssertUnwindSafe(|| source.accepts(key))).unwrap_or(Self { key: false, ..Self::ALL })
    }
}

impl Default for Accepts {
    fn default() -> Self {
        Self::ALL
    }
}

/// An upstream's result for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loaded {
    /// A string.
    Value {
        /// The value.
        bytes: Vec<u8>,
        /// The flags that memcached clients get with it.
        client_flags: u32,
        /// Seconds for which it is fresh; `None` for the rule's `ttl`, 0 for a value that must not be kept.
        ttl_s: Option<u32>,
    },
    /// A Redis hash: its fields with their values, and `ttl_s` as for a string.
    Record(Vec<(Vec<u8>, Vec<u8>)>, Option<u32>),
    /// The key does not exist.
    Absent,
    /// A string that was saved with an expiry. From that time on the node takes the key for absent.
    Expiring {
        /// The value.
        bytes: Vec<u8>,
        /// The flags that memcached clients get with it.
        client_flags: u32,
        /// As for [`Loaded::Value`].
        ttl_s: Option<u32>,
        /// [`Change::expires_unix_ms`] of the write that saved it.
        expires_unix_ms: u64,
    },
    /// A value that must not be served after its life, whatever the rule's `stale` and `stale_if_away` say.
    NeverStale(Box<Loaded>),
    /// The key does not exist, and the node remembers that no longer than the rule's `absent`.
    AbsentFor {
        /// Nor longer than so many seconds.
        ttl_s: u32,
    },
}

impl Loaded {
    /// A string without flags that lives for the rule's `ttl`.
    pub fn value(bytes: impl Into<Vec<u8>>) -> Self {
        Self::Value { bytes: bytes.into(), client_flags: 0, ttl_s: None }
    }

    /// The same string with the expiry that was saved with it, if there is one. Other answers stay as they are.
    #[must_use]
    pub fn expiring(self, expires_unix_ms: Option<u64>) -> Self {
        match (self, expires_unix_ms) {
            (Self::Value { bytes, client_flags, ttl_s }, Some(expires_unix_ms)) => {
                Self::Expiring { bytes, client_flags, ttl_s, expires_unix_ms }
            }
            (Self::NeverStale(loaded), _) => Self::NeverStale(Box::new(loaded.expiring(expires_unix_ms))),
            (loaded, _) => loaded,
        }
    }

    /// Bytes of the value, or of all fields and values.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Value { bytes, .. } | Self::Expiring { bytes, .. } => bytes.len(),
            Self::Record(fields, _) => fields.iter().map(|(field, value)| field.len() + value.len()).sum(),
            Self::NeverStale(loaded) => loaded.size(),
            Self::Absent | Self::AbsentFor { .. } => 0,
        }
    }
}

/// A client's write or delete, on its way to the upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change<'a> {
    /// The key, with its prefix.
    pub key: &'a [u8],
    /// The new value; `None` for a delete.
    pub value: Option<&'a [u8]>,
    /// The flags of memcached clients.
    pub client_flags: u32,
    /// When the client wants the item to expire, in seconds since 1970, rounded up.
    pub expires_unix_s: Option<u32>,
    /// The same in milliseconds. Save it with the value, and give it to [`Loaded::expiring`].
    pub expires_unix_ms: Option<u64>,
    /// Grows with each change of the key. An upstream that stores it can ignore a change that arrives late or twice.
    pub version: u64,
}

impl<'a> Change<'a> {
    /// A change without flags and expiry, for the tests of an upstream.
    pub fn new(key: &'a [u8], value: Option<&'a [u8]>, version: u64) -> Self {
        Self { key, value, client_flags: 0, expires_unix_s: None, expires_unix_ms: None, version }
    }
}

/// A [`Change`] that owns its bytes, so that a future or a queue can hold it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnedChange {
    /// The key, with its prefix.
    pub key: Vec<u8>,
    /// The new value; `None` for a delete.
    pub value: Option<Vec<u8>>,
    /// The flags of memcached clients.
    pub client_flags: u32,
    /// As [`Change::expires_unix_ms`].
    pub expires_unix_ms: Option<u64>,
    /// As [`Change::version`].
    pub version: u64,
}

impl OwnedChange {
    /// The same change, borrowed.
    pub fn as_change(&self) -> Change<'_> {
        let Self { client_flags, expires_unix_ms, version, .. } = *self;
        let expires_unix_s = expires_unix_ms.map(|ms| u32::try_from(ms.div_ceil(1000)).unwrap_or(u32::MAX));
        Change { key: &self.key, value: self.value.as_deref(), client_flags, expires_unix_s, expires_unix_ms, version }
    }
}

impl From<&Change<'_>> for OwnedChange {
    fn from(change: &Change<'_>) -> Self {
        let Change { key, value, client_flags, expires_unix_ms, version, .. } = *change;
        Self { key: key.into(), value: value.map(Vec::from), client_flags, expires_unix_ms, version }
    }
}

/// An upstream's result for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Written {
    /// It is saved.
    Done,
    /// It is not saved, for this reason, and another try would end the same way. The node keeps a write behind for an operator.
    Refused(String),
}

/// Why a call of an upstream has failed. The log and `stats upstream` show the text, so it must hold no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The source does not work. After several of these the node stops calling it, and probes it now and then.
    Away(String),
    /// The source asks for a pause.
    Busy {
        /// Its length, in milliseconds; the node waits 30 seconds at most.
        wait_ms: u32,
    },
    /// The source takes no writes.
    ReadOnly,
    /// The source works, but has no usable answer for these keys. Other keys are not affected.
    Unusable(String),
}

impl Failure {
    /// [`Failure::Away`] with the text of an error, as in `.map_err(Failure::away)?`.
    pub fn away(error: impl fmt::Display) -> Self {
        Self::Away(error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Away(reason) | Self::Unusable(reason) => formatter.write_str(reason),
            Self::Busy { wait_ms } => write!(formatter, "the upstream asks for a pause of {wait_ms} ms"),
            Self::ReadOnly => formatter.write_str("the upstream takes no writes"),
        }
    }
}

impl std::error::Error for Failure {}
