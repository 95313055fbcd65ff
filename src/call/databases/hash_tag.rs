//! Checks that the ordered keys of a request share one database and one hash tag. That pair is the request's *home*.
//!
//! ```text
//!   order:7   {order:7}:items   lock{order:7}        one home: the name is hashed as in Redis Cluster, without its database
//! ```
//!
//! Two different tags are refused even if they share a Raft group. Otherwise one such request in 64 would work by luck.
//!
//! Lives here: this rule for commands, transactions and the commands of scripts. Not here: which keys are ordered
//! (`databases::ordered`), the Raft group of a hash (`crate::ordered`).

use super::ordered::OrderedKeys;
use super::pins;
use crate::call::scripts::Step;
use crate::call::{Spec, batch, movable};
use crate::key::{TOGETHER, routing_hash, routing_part};

/// The database and the routing hash that the ordered keys of a request share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Home {
    /// The id of their database.
    pub place: u8,
    /// The routing hash of their names.
    pub hash: u64,
    /// The client named the keys in database 0, by an ordered prefix.
    pub is_prefixed: bool,
}

impl Home {
    /// Returns the home of a name in the database with the id `place`, or `None` if the key is not ordered.
    #[inline]
    pub fn of(keys: &OrderedKeys, place: u8, name: &[u8]) -> Option<Self> {
        keys.place_of(place, name).map(|own| Self { place: own, hash: Self::hash_of(own, name), is_prefixed: own != place })
    }

    /// The hash that chooses the Raft group of a name. A database that is `together` is one hash tag.
    #[inline]
    pub fn hash_of(place: u8, name: &[u8]) -> u64 {
        if place >= TOGETHER { routing_hash(&[place]) } else { routing_hash(name) }
    }
}

/// Collects the homes of a request's keys.
pub(crate) struct Homes<'k> {
    keys: &'k OrderedKeys,
    home: Option<Home>,
    has_cached: bool,
    refusal: Option<&'static str>,
}

impl<'k> Homes<'k> {
    pub fn new(keys: &'k OrderedKeys) -> Self {
        Self { keys, home: None, has_cached: false, refusal: None }
    }

    /// Adds a key by its home; `None` stands for a key that is not ordered.
    pub fn add(&mut self, home: Option<Home>) {
        let Some(home) = home else { return self.has_cached = true };
        let first = self.home.get_or_insert(home);
        first.is_prefixed |= home.is_prefixed;
        if first.place != home.place {
            self.refusal = Some(MIXED);
        } else if first.hash != home.hash {
            self.refusal.get_or_insert(APART);
        }
    }

    pub fn add_key(&mut self, place: u8, name: &[u8]) {
        self.add(Home::of(self.keys, place, name));
    }

    /// Adds the keys of a command. If they cannot be determined, the command reports the error when it runs.
    pub fn add_command(&mut self, spec: &Spec, place: u8, words: &[&[u8]]) {
        let word = |at: usize| words.get(at).copied().unwrap_or_default();
        _ = spec.each_key(words.len(), word, |at| self.add_key(place, word(at)));
        if batch::reach::reads_patterns(spec, words) {
            movable::each_pattern(words, |pattern| self.add_pattern(place, pattern));
        }
    }

    fn add_pattern(&mut self, place: u8, pattern: &[u8]) {
        let start = pattern.split(|byte| *byte == b'*').next().unwrap_or_default();
        if has_tag(start) || (place >= TOGETHER && self.keys.has(place)) {
            self.add_key(place, start);
        } else if self.keys.has(place) || (place == 0 && prefix_overlapping(self.keys, start).is_some()) {
            self.refusal = Some(PATTERN);
        } else {
            self.add(None);
        }
    }

    /// Returns the home of all keys, or `None` if no key is ordered.
    ///
    /// # Errors
    /// The keys have no common home.
    pub fn finish(&self) -> Result<Option<Home>, &'static str> {
        let mixed = (self.has_cached && self.home.is_some()).then_some(MIXED);
        mixed.or(self.refusal).map_or(Ok(self.home), Err)
    }
}

/// Checks whether a script may run a command in the database with the id `place`. `own` is the script's home, or `None` if its
/// keys are not ordered.
pub(crate) fn check_step(keys: &OrderedKeys, own: Option<Home>, place: u8, step: &Step<'_>) -> Result<(), &'static str> {
    let mut homes = Homes::new(keys);
    homes.add(own);
    let is_prefixed = own.is_some_and(|own| own.is_prefixed) && step.selected.is_none();
    homes.add_command(step.spec, if is_prefixed { 0 } else { place }, step.words);
    match (homes.finish(), own) {
        (Ok(_), Some(own)) if own.place == place => Ok(()),
        (Ok(_), None) => Ok(()),
        (Err(_), None) => Err(UNNAMED),
        (_, Some(_)) => Err(BEYOND),
    }
}

/// Whether all names that begin with these bytes have the same hash tag.
pub(crate) fn has_tag(start: &[u8]) -> bool {
    routing_part(start).len() < start.len()
}

/// Returns an ordered prefix that matches some of the keys that begin with these bytes.
pub(crate) fn prefix_overlapping<'k>(keys: &'k OrderedKeys, start: &[u8]) -> Option<&'k str> {
    keys.prefixes().iter().map(String::as_str).find(|prefix| pins::overlaps(prefix.as_bytes(), start))
}

/// Whether a name in the database with the id `place` can be ordered.
#[inline]
pub(crate) fn may_be_ordered(keys: &OrderedKeys, place: u8) -> bool {
    keys.has(place) || (place == 0 && !keys.prefixes().is_empty())
}

/// Clients know the beginning of this error from Redis Cluster.
const APART: &str = "CROSSSLOT Keys in request don't hash to the same slot; give ordered keys one hash tag, as in {order:7}:items and {order:7}:state";
pub(crate) const MIXED: &str = "CROSSSLOT ordered keys cannot be used together with keys of another database; send them apart";
const PATTERN: &str = "CROSSSLOT this pattern of SORT may name ordered keys of any hash tag; begin it with the tag of the sorted key, as in {a}:weight:*";
const UNNAMED: &str =
    "CROSSSLOT a script reaches ordered keys only if its KEYS are ordered; name one with the same hash tag in KEYS.";
const BEYOND: &str =
    "CROSSSLOT a script on ordered keys reaches only the ordered keys with the hash tag of its KEYS; give all that tag.";
/// The error for a scan of an ordered database inside a transaction or script.
pub(crate) const NOT_ALONE: &str =
    "ERR in strict order, a transaction or script can have only commands on keys; send this command by itself";
