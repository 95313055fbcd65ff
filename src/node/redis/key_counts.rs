//! Counts a node's keys from the running counters of its cores, so the cost does not grow with the number of keys.
//!
//! Lives here: the sums over the cores, and over the ordered groups. Not here: the counters (`engine::store::key_counts`), counting by a scan (`keyspace`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::keyspace::Tally;
use crate::engine::KeyCount;
use crate::node::control::Cores;
use crate::runtime::core::Core;

/// The key counts of a node, including its replicas of other nodes' keys.
pub(super) struct Census {
    /// The counts of the databases that have keys, by database id.
    pub tallies: BTreeMap<u8, Tally>,
    /// False if expired keys may be counted.
    is_exact: bool,
    may_count_deleted: bool,
}

impl Census {
    /// Sums the counts of all cores; `None` if a core does not answer.
    pub fn take(cores: &Cores) -> Option<Self> {
        let ask = |Core { context, .. }: &mut Core| {
            (context.shard.engine.census(context.now), context.shard.engine.may_count_deleted_keys())
        };
        let (parts, doubts): (Vec<_>, Vec<_>) = cores.ask(ask).into_iter().unzip();
        let tallies = sums(parts.iter().flat_map(|part| &part.databases));
        let (is_exact, may_count_deleted) = (parts.iter().all(|part| part.is_exact), doubts.contains(&true));
        (parts.len() == cores.inboxes.len()).then_some(Self { tallies, is_exact, may_count_deleted })
    }

    /// Whether these counts answer `DBSIZE`. Among many keys, expired ones count until they are removed, as in Redis.
    pub fn suffices(&self) -> bool {
        self.is_exact || (!self.may_count_deleted && self.keys_count() > WALKED_KEYS_MAX)
    }

    /// The number of keys in all databases.
    pub fn keys_count(&self) -> u64 {
        self.tallies.values().map(|tally| tally.keys).sum()
    }

    /// This node's share of the counts if each key has `copies` replicas. The shares of a settled ring add up to its number of keys.
    pub fn share(mut self, copies: u64) -> BTreeMap<u8, Tally> {
        for Tally { keys, expires, ttl_s } in self.tallies.values_mut() {
            [keys, expires, ttl_s].into_iter().for_each(|count| *count = count.div_ceil(copies.max(1)));
        }
        self.tallies
    }
}

/// The key counts of this node's replicas of the ordered databases; `None` if it has none, or their thread is busy.
pub(super) fn of_ordered(cores: &Cores) -> Option<BTreeMap<u8, Tally>> {
    let now = cores.shared.clock.now();
    let counts = cores.shared.services.ordered.get()?.ask(ORDERED_TIMEOUT, move |thread| thread.keyspace.key_counts(now))?;
    Some(sums(&counts))
}

fn sums<'a>(counts: impl IntoIterator<Item = &'a (u8, KeyCount)>) -> BTreeMap<u8, Tally> {
    let mut tallies = BTreeMap::<u8, Tally>::new();
    for (place, count) in counts {
        let sum = tallies.entry(*place).or_default();
        sum.keys += count.keys;
        sum.expires += count.expires;
        sum.ttl_s += count.ttl_s;
    }
    tallies
}

/// The control plane's other requests wait meanwhile. The thread may be in a script of 100 ms.
const ORDERED_TIMEOUT: Duration = Duration::from_millis(250);

/// The most keys of a node that `DBSIZE` visits to leave out the expired ones.
const WALKED_KEYS_MAX: u64 = 20_000;
