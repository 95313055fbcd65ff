//! Walks that meet every key of a ring exactly once.
//!
//! ```text
//!   the asking node names the ring and the absent nodes --> every node ranks owners by these --> one teller for each key
//!   a node has another ring, or an index has shrunk     --> the walk is void, and begins again
//! ```
//!
//! Nodes take a new ring over one by one, and each has its own idea of who is away. If each went by its own, a key could have two tellers or
//! none. An index that grows meanwhile moves keys to new lines, so a walk visits those together with the line that they came from.
//!
//! Lives here: who tells of a key, and the order of lines. Not here: questions and answers (`keyspace`).

use serde::{Deserialize, Serialize};

use crate::cluster::view::{PeerId, View};
use crate::engine::{Cursor, Engine, Entry};
use crate::key::bucket_of;
use crate::time::Timestamp;

/// The facts from which every node derives the same teller of a key. Nodes are named by the hash of their id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tellers {
    /// The id of the layout that serves; `None` on a standalone node.
    pub ring: Option<u64>,
    /// Nodes that are not asked.
    pub away: Vec<u64>,
    /// Nodes that still get their share from others. They tell of a key only if no other owner can.
    pub filling: Vec<u64>,
}

impl Tellers {
    pub fn ring_of(view: Option<&View>) -> Option<u64> {
        view.map(|view| view.ring.view().0)
    }

    /// The node that tells of the keys with this routing hash.
    pub fn of(&self, view: &View, hash: u64) -> Option<PeerId> {
        let is_among = |nodes: &[u64], peer| view.node(peer).is_some_and(|node| nodes.contains(&node.node_hash));
        let ranking = || view.ranking(bucket_of(hash, view.ring.buckets()));
        let first = ranking().find(|&peer| !is_among(&self.away, peer))?;
        if !is_among(&self.filling, first) {
            return Some(first);
        }
        let is_whole = |&peer: &PeerId| !is_among(&self.away, peer) && !is_among(&self.filling, peer);
        Some(ranking().take(view.ring.redundancy()).find(is_whole).unwrap_or(first))
    }
}

/// As `Engine::walk`, but visits no key twice. The index had `lines_count` lines when the walk began, and has not shrunk since.
pub(super) fn walk(
    engine: &mut Engine,
    (from, lines_count): (Cursor, usize),
    now: Timestamp,
    budget: u32,
    visit: &mut dyn FnMut(Entry<'_>),
) -> Option<Cursor> {
    if engine.lines_count() <= lines_count {
        return engine.walk(from, now, budget, visit);
    }
    let (merges, mut line, mut visited) = (from.0 >> 32 << 32, from.0 as u32 as usize, 0);
    while visited < budget.max(1) {
        if line >= lines_count {
            return None;
        }
        // Linear hashing: a line that was split already, or made by a split, stands for one more bit of the hash.
        let half = 1 << lines_count.ilog2();
        let stride = if line % half + half < lines_count { 2 * half } else { half };
        for part in (line..engine.lines_count()).step_by(stride) {
            engine.walk(Cursor(merges | part as u64), now, 1, &mut |entry| {
                visited += 1;
                visit(entry);
            });
        }
        (line, visited) = (line + 1, visited + 1);
    }
    Some(Cursor(merges | line as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Arena;
    use crate::command::{Command, Store, Value, Verb};
    use crate::engine::Options;
    use crate::key::Key;

    const NOW: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };

    fn store(engine: &mut Engine, name: String) {
        let command = Command { key: Key::new(name.as_bytes()), verb: Verb::Store(Store::default()), value: Value::EMPTY };
        engine.execute(&command, NOW);
    }

    /// Symptom: DBSIZE was too high on a node that received items meanwhile. Cause: the index grew, and moved counted keys to lines at its
    /// end. Cure: new lines are visited together with the line that they came from.
    #[test]
    #[cfg_attr(miri, ignore = "thousands of commands")]
    fn a_walk_over_a_growing_index_meets_each_old_key_once() {
        for count in [100, 700, 1536, 2000] {
            let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
            let mut engine = Engine::with_secret(options, Arena::new(16 << 20, 16 << 20, 1).unwrap(), [1, 2]);
            (0..count).for_each(|number| store(&mut engine, format!("old{number}")));
            let (lines_count, mut next, mut met, mut added) = (engine.lines_count(), Some(Cursor::default()), Vec::new(), 0);
            while let Some(from) = next {
                next = walk(&mut engine, (from, lines_count), NOW, 20, &mut |entry| met.push(entry.key.to_vec()));
                (added..added + 30).for_each(|number| store(&mut engine, format!("new{number}")));
                added += 30;
            }
            met.retain(|key| key.starts_with(b"old"));
            let met_count = met.len();
            met.sort();
            met.dedup();
            assert_eq!([met_count, met.len()], [count; 2]);
        }
    }
}
