//! Picks keys by core: a given share of a connection's keys belongs to another core than the one whose port it uses.
//!
//! ```text
//!   share 3/4:   own other other other | own other other other | ...        counted per connection, reads apart from writes
//! ```
//!
//! The share is counted out, not drawn. A node moves a connection after 64 requests in a row to one other core, and at 7 of 8 on two
//! cores chance would give such a streak once in 40,000 requests.
//!
//! Lives here: the share, and the choice of a key. Not here: the maps of cores and nodes (`shards`, `ring`), the law of the keys (`work::keys`).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::servers::ring::RingMap;
use crate::servers::shards::ShardMap;
use crate::work::Work;
use crate::work::mix::{Kind, Subject};

/// Shares of the keys that belong to another core than the connection's, 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Crossing {
    /// Of the keys of gets.
    pub get: f64,
    /// Of the keys of all other commands.
    pub set: f64,
}

/// The crossing keys that one connection still owes, each below 1.
#[derive(Clone, Copy, Default)]
pub struct Debt {
    get: f64,
    set: f64,
}

/// The owner that a key shall have, seen from a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Own,
    Other,
}

/// The rule that gives each key to one of the targets.
#[derive(Clone)]
pub enum Placement {
    /// The targets are the cores of one server.
    Cores(ShardMap),
    /// The targets are the nodes of a ring.
    Nodes(RingMap),
    /// The client spreads the keys by a hash of its own, as over a pool of memcached.
    Hashed { targets_count: usize },
}

/// The target of each key of a work.
#[derive(Clone)]
pub struct Owners {
    placement: Placement,
    /// The targets of the first keys. A key of one's own takes as many draws as there are targets, so a draw must not cost a hash.
    targets: Arc<[u16]>,
}

impl Crossing {
    /// The side of a connection's next key.
    #[inline]
    pub fn next_side(&self, kind: Kind, debt: &mut Debt) -> Side {
        let (share, owed) = if kind == Kind::Get { (self.get, &mut debt.get) } else { (self.set, &mut debt.set) };
        *owed += share;
        if *owed < 1.0 {
            return Side::Own;
        }
        *owed -= 1.0;
        Side::Other
    }

    /// Refuses a work whose keys are not picked by their target. `option` has asked for that.
    pub fn check(work: &Work, option: &str) -> Result<(), String> {
        if work.trace.is_some() {
            return Err(format!("a trace has its own keys: leave {option} out"));
        }
        match work.mix.kinds().find(|kind| kind.subject() != Subject::Item) {
            Some(kind) => Err(format!("{option} does not pick the keys of {}: leave it out of --ratio", kind.name())),
            None => Ok(()),
        }
    }
}

impl Owners {
    pub fn new(placement: Placement, work: &Work) -> Self {
        let (unlisted, mut key) = (Self { placement, targets: Arc::new([]) }, Vec::new());
        let listed_count = if work.trace.is_some() { 0 } else { work.keys.count.min(LISTED_KEYS_MAX) };
        Self { targets: (0..listed_count).map(|index| unlisted.target_of(index, work, &mut key) as u16).collect(), ..unlisted }
    }

    /// The target that owns the key of an index. `key` is scratch.
    #[inline]
    pub fn target_of(&self, index: u32, work: &Work, key: &mut Vec<u8>) -> usize {
        if let Some(target) = self.targets.get(index as usize) {
            return usize::from(*target);
        }
        key.clear();
        work.write_key(index, key);
        match &self.placement {
            Placement::Cores(map) => map.core_of(key) as usize,
            Placement::Nodes(map) => map.node_of(key),
            // The seed keeps this hash apart from the one by which pbcache places keys.
            Placement::Hashed { targets_count } => xxh3_64_with_seed(key, 1) as usize % targets_count,
        }
    }
}

impl FromStr for Crossing {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains(':') {
            return share(text).map(|share| Self { get: share, set: share });
        }
        let mut crossing = Self::default();
        for part in text.split(',') {
            match part.split_once(':') {
                Some(("get", text)) => crossing.get = share(text)?,
                Some(("set", text)) => crossing.set = share(text)?,
                _ => return Err(format!("`{part}` is not get:SHARE or set:SHARE")),
            }
        }
        Ok(crossing)
    }
}

impl fmt::Display for Crossing {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(output, "get:{},set:{}", self.get, self.set)
    }
}

fn share(text: &str) -> Result<f64, String> {
    let (part, whole) = text.split_once('/').unwrap_or((text, "1"));
    let share = part.parse::<f64>().ok().zip(whole.parse::<f64>().ok()).map(|(part, whole)| part / whole);
    let share = share.filter(|share| (0.0..=1.0).contains(share));
    share.ok_or_else(|| format!("`{text}` is not a share between 0 and 1, such as 0.5 or 7/8"))
}

/// Takes 2 MiB and some tens of milliseconds; further keys are hashed at each draw.
const LISTED_KEYS_MAX: u32 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_given_for_all_commands_or_for_gets_and_sets() {
        assert_eq!("7/8".parse(), Ok(Crossing { get: 0.875, set: 0.875 }));
        assert_eq!("set:1".parse(), Ok(Crossing { get: 0.0, set: 1.0 }));
        assert_eq!("get:0.5,set:1/4".parse(), Ok(Crossing { get: 0.5, set: 0.25 }));
        for text in ["", "9/8", "-0.1", "1/0", "0/0", "nan", "get:", "incr:1", "get:1,1", "1/2/3"] {
            assert!(text.parse::<Crossing>().is_err(), "{text}");
        }
    }

    #[test]
    fn every_eighth_key_stays_at_home_whatever_the_other_commands_do() {
        let (crossing, mut debt) = (Crossing { get: 0.875, set: 0.0 }, Debt::default());
        for number in 0..800 {
            assert_eq!(crossing.next_side(Kind::Get, &mut debt) == Side::Own, number % 8 == 0, "{number}");
            assert_eq!(crossing.next_side(Kind::Set, &mut debt), Side::Own);
        }
    }
}
