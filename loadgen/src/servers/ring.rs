//! Which node of a ring coordinates a key, so that a request needs no second node.
//!
//! The nodes tell their ids by `stats ring`. Among equal weights, the node with the greatest score for the key's bucket is first
//! (`src/placement/SPEC.md`). Some keys are checked against `stats where`, so that a ring with other rules is refused and not mismeasured.
//!
//! Lives here: the scores, and the questions. Not here: the bucket of a key (`shards`), the choice of a key (`crossing`).

use crate::servers::shards::bucket_of;
use crate::servers::stats::Stats;
use crate::servers::target::Target;

/// The nodes of a ring, in the order of the targets.
#[derive(Clone, Debug)]
pub struct RingMap {
    seeds: Vec<u64>,
    buckets: u32,
}

impl RingMap {
    /// Asks every target for its id. `ask` sends `stats` with these words.
    pub fn discover(targets: &[Target], ask: impl Fn(&Target, &str) -> Option<Stats>) -> Result<Self, String> {
        let (mut ids, mut buckets) = (Vec::new(), 1);
        for target in targets {
            let stats = ask(target, "ring").unwrap_or_default();
            let (Some(id), Some(count)) = (stats.get("me"), stats.get("buckets").and_then(|count| count.parse().ok())) else {
                return Err(format!("{target} does not answer `stats ring`: --ring_aware needs the nodes of a pbcache ring"));
            };
            ids.push(id.clone());
            buckets = count;
        }
        let map = Self { seeds: ids.iter().map(|id| digest(id.as_bytes())).collect(), buckets };
        for key in (0..CHECKED_KEYS_COUNT).map(|number| format!("key{number}")) {
            let stats = ask(&targets[0], &format!("where {key}")).unwrap_or_default();
            let owner = stats.get("owner_0").and_then(|owner| owner.split(' ').next()).unwrap_or("an unknown node");
            if owner != ids[map.node_of(key.as_bytes())] {
                return Err(format!(
                    "{key} lies on {owner}: --ring_aware needs every node as a --target, equal weights and no pins"
                ));
            }
        }
        Ok(map)
    }

    /// The number of the target that coordinates a key.
    pub fn node_of(&self, key: &[u8]) -> usize {
        let step = (u64::from(bucket_of(key, self.buckets)) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (0..self.seeds.len()).max_by_key(|&node| mix(self.seeds[node].wrapping_add(step))).unwrap_or(0)
    }
}

fn digest(bytes: &[u8]) -> u64 {
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)))
}

fn mix(word: u64) -> u64 {
    let word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ word >> 31
}

/// Enough to notice one missing node among ten in 999 of 1,000 rings.
const CHECKED_KEYS_COUNT: usize = 66;
