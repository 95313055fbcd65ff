//! Tells which keys are ordered: those of the ordered databases, and those with a prefix that leads into the first of them, as
//! in `--database 2=ordered --ordered_prefix lock:`.
//!
//! Lives here: which keys are ordered. Not here: how they are stored (`crate::ordered`), the checks of the options
//! (`node::options`).

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use xxhash_rust::xxh3::xxh3_64;

use crate::key::{self, TOGETHER};

/// The ordered databases of a node. The id of each always equals its number, above `TOGETHER` if its keys share one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OrderedKeys {
    /// One bit for each database number.
    numbers: u128,
    /// Those of them that are also `together`.
    together: u128,
    prefixes: Vec<String>,
    /// `--ordered_copies`.
    pub copies: u8,
}

impl OrderedKeys {
    pub const NONE: Self = Self { numbers: 0, together: 0, prefixes: Vec::new(), copies: 0 };

    /// The numbers must be below `limits::DATABASES_MAX`.
    pub fn new(numbers: &BTreeSet<u8>, prefixes: BTreeSet<String>, copies: u8) -> Self {
        Self {
            numbers: numbers.iter().map(|number| 1 << number).sum(),
            together: 0,
            prefixes: prefixes.into_iter().collect(),
            copies,
        }
    }

    /// Notes the numbers of the databases that are `together`, whether they are ordered or not.
    pub fn with_together(self, numbers: impl Iterator<Item = u8>) -> Self {
        Self { together: numbers.fold(0, |bits, number| bits | 1 << number) & self.numbers, ..self }
    }

    #[inline]
    pub const fn is_on(&self) -> bool {
        self.numbers != 0
    }

    /// Whether the database with this id is ordered.
    #[inline]
    pub fn has(&self, place: u8) -> bool {
        let bits = if place >= TOGETHER { self.together } else { self.numbers & !self.together };
        bits >> (place % TOGETHER) & 1 != 0
    }

    pub fn numbers(&self) -> impl Iterator<Item = u8> {
        (0..TOGETHER).filter(|number| self.numbers >> number & 1 != 0)
    }

    /// The numbers of those that are `together`.
    pub fn together(&self) -> impl Iterator<Item = u8> {
        self.numbers().filter(|number| self.has(TOGETHER + number))
    }

    pub fn prefixes(&self) -> &[String] {
        &self.prefixes
    }

    /// Returns the ordered database of a name that a client uses in the database with the id `place`. In database 0, the prefix
    /// of the name or of its hash tag decides.
    #[inline]
    pub fn place_of(&self, place: u8, name: &[u8]) -> Option<u8> {
        if place != 0 || self.has(0) {
            return self.has(place).then_some(place);
        }
        self.by_prefix(name).map(|number| if self.has(number) { number } else { TOGETHER + number })
    }

    /// The number of the database into which a prefix leads this name.
    #[inline]
    pub fn by_prefix(&self, name: &[u8]) -> Option<u8> {
        let has_prefix = |text: &[u8]| self.prefixes.iter().any(|prefix| text.starts_with(prefix.as_bytes()));
        let is_ordered = !self.prefixes.is_empty() && (has_prefix(name) || has_prefix(key::routing_part(name)));
        is_ordered.then(|| self.numbers.trailing_zeros() as u8)
    }

    /// A hash of these settings, which nodes compare in the handshake. It is 0 only without ordered databases.
    pub fn digest(&self) -> u64 {
        let words = format!("{} {} {}", self.numbers, self.copies, self.prefixes.join(" "));
        if self.is_on() { xxh3_64(words.as_bytes()).max(1) } else { 0 }
    }
}

/// The ordered databases of a running node, to which its ring may add some. Readers take no lock, so each former state stays.
#[derive(Debug)]
pub(crate) struct SharedOrderedKeys {
    is_on: AtomicBool,
    keys: OrderedKeys,
    next: OnceLock<Box<SharedOrderedKeys>>,
}

impl SharedOrderedKeys {
    pub const fn new(keys: OrderedKeys) -> Self {
        Self { is_on: AtomicBool::new(keys.is_on()), keys, next: OnceLock::new() }
    }

    /// Every request asks this, so it costs one load.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Only one thread may call this.
    pub fn replace(&self, keys: OrderedKeys) {
        let is_on = keys.is_on();
        _ = self.latest().next.set(Box::new(Self::new(keys)));
        self.is_on.store(is_on, Relaxed);
    }

    #[inline]
    fn latest(&self) -> &Self {
        let mut latest = self;
        while let Some(next) = latest.next.get() {
            latest = next;
        }
        latest
    }
}

impl std::ops::Deref for SharedOrderedKeys {
    type Target = OrderedKeys;

    #[inline]
    fn deref(&self) -> &OrderedKeys {
        &self.latest().keys
    }
}
