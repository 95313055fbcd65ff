//! A kept database beside a cache that evicts, while one node is away and its hints overflow.
//!
//! Symptom: after one restart, plain reads deleted a third of the kept keys on all replicas. Cause: a node that lacked a key took it for
//! evicted, and answered with a tombstone of its dirty partition's version; a purge made the same guess. Cure: the evictions and
//! fences of a cache say nothing about kept keys, whose tombstones stay while a node lacks them.

use pbcache::call::databases::{Databases, Properties};
use pbcache::cluster::Mistake;
use pbcache::storage::Syncing;

use super::{Story, plan_of};
use crate::world::Plan;

const KEYS_COUNT: usize = 120;
/// The node that goes away. Clients use node 0.
const AWAY: usize = 2;
const PAUSE_END_MS: u64 = 150_000;

#[derive(Clone, Copy, Debug)]
enum Outage {
    /// No node has a disk.
    Pause,
    Restart,
    /// The other nodes restart too before the return, so their fences come from their logs.
    RestartOfAll,
}

struct Scene {
    story: Story,
    outage: Outage,
}

/// The keys whose replies were wrong.
#[derive(Debug, Default, PartialEq)]
struct Damage {
    lost_count: usize,
    stale_count: usize,
}

/// A third of the keys is deleted during the outage, a third overwritten, and a third left alone.
fn last_value(number: usize) -> Option<&'static str> {
    [None, Some("new"), Some("old")][number % 3]
}

impl Scene {
    fn begin(redundancy: usize, outage: Outage, mistake: Option<Mistake>) -> Self {
        // The handoff is so slow that the reads meet dirty partitions.
        let plan = plan_of(vec![1; 3], redundancy, mistake);
        let mut story = Story::of_plan(Plan {
            handoff_bytes: 0,
            handoff_rate: 100,
            window_ms: 0,
            buckets: 16,
            memory_bytes: 4 << 20,
            ..plan
        });
        story.world.keep(Box::leak(Box::new(Databases::with([(1, Properties { is_together: false, is_kept: true })]))));
        if !matches!(outage, Outage::Pause) {
            story.world.outfit.syncing = vec![Some(Syncing::Always); 3];
            (0..3).for_each(|node| story.world.furnish(node));
        }
        let mut scene = Self { story, outage };
        (0..KEYS_COUNT).for_each(|number| scene.write(&format!("job{number}"), Some("old")));
        scene.story.pause(12_000);
        match outage {
            Outage::Pause => scene.story.world.nodes[AWAY].paused_until = PAUSE_END_MS,
            Outage::Restart | Outage::RestartOfAll => scene.story.world.crash(AWAY),
        }
        for number in (0..KEYS_COUNT).filter(|&number| last_value(number) != Some("old")) {
            scene.write(&format!("job{number}"), last_value(number));
        }
        scene
    }

    fn write(&mut self, key: &str, value: Option<&str>) {
        let command = value.map_or_else(|| format!("DEL {key}"), |value| format!("SET {key} {value}"));
        let reply = self.ask(&command);
        assert!(["+OK", ":0", ":1"].contains(&reply.as_str()), "{command}: {reply}");
    }

    /// The reply to a command in the kept database.
    fn ask(&mut self, command: &str) -> String {
        let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        self.story.ask(0, &format!("*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n*{}\r\n{}", words.len(), words.concat()))
    }

    /// Makes the running nodes evict.
    fn flood(&mut self) {
        let page = "p".repeat(3000);
        for number in 0..5000 {
            assert_eq!(self.story.ask(0, &format!("set page{number} 0 0 3000\r\n{page}\r\n")), "STORED");
        }
        assert!(self.story.world.nodes[..AWAY].iter().all(|node| node.cores[0].engine.evicted_count() > 0));
    }

    /// Makes the running nodes evict tombstones of their cache.
    fn delete_cached(&mut self) {
        for number in 0..4000 {
            self.story.ask(0, &format!("set {number:0240} 0 0 1\r\nv\r\n"));
            assert_eq!(self.story.ask(0, &format!("delete {number:0240}\r\n")), "DELETED");
        }
        self.flood();
        self.assert_fences();
    }

    fn assert_fences(&self) {
        assert!(self.story.world.nodes[..AWAY].iter().all(|node| node.cores[0].engine.has_partition_fences()));
    }

    /// Brings the node back, and reads all keys during its catch-up and afterwards.
    fn end(mut self) -> Damage {
        match self.outage {
            Outage::Pause => self.story.pause(PAUSE_END_MS - self.story.world.now),
            Outage::Restart => self.story.world.revive(AWAY),
            Outage::RestartOfAll => {
                (0..AWAY).for_each(|node| self.story.world.sync_logs(node));
                (0..AWAY).for_each(|node| self.story.world.crash(node));
                (0..=AWAY).for_each(|node| self.story.world.revive(node));
                self.assert_fences();
            }
        }
        let mut damage = Damage::default();
        for pause_ms in [100, 1000, 100_000] {
            self.story.pause(pause_ms);
            for number in 0..KEYS_COUNT {
                let reply = self.ask(&format!("GET job{number}"));
                assert!(reply.starts_with('$'), "{reply}");
                let value = reply.strip_prefix("$3\r\n");
                damage.lost_count += usize::from(value != last_value(number) && value.is_none());
                damage.stale_count += usize::from(value != last_value(number) && value.is_some());
            }
        }
        damage
    }
}

fn after_evictions(redundancy: usize, outage: Outage, mistake: Option<Mistake>) -> Damage {
    let mut scene = Scene::begin(redundancy, outage, mistake);
    scene.flood();
    scene.end()
}

#[test]
fn reads_during_a_catch_up_delete_no_kept_key() {
    for outage in [Outage::Restart, Outage::Pause] {
        assert_eq!(after_evictions(2, outage, None), Damage::default(), "{outage:?}");
    }
    assert!(after_evictions(2, Outage::Restart, Some(Mistake::KeptPresumedEvicted)).lost_count > 0);
}

#[test]
fn a_purge_for_evictions_spares_the_only_replica() {
    assert_eq!(after_evictions(1, Outage::Pause, None), Damage::default());
    assert!(after_evictions(1, Outage::Pause, Some(Mistake::KeptPurged)).lost_count > 0);
}

#[test]
#[ignore = "slow"]
fn deletes_in_the_cache_cost_no_kept_item_and_no_kept_tombstone() {
    for (redundancy, outage) in [(1, Outage::Pause), (1, Outage::RestartOfAll), (2, Outage::Restart)] {
        let mut scene = Scene::begin(redundancy, outage, None);
        scene.delete_cached();
        assert_eq!(scene.end(), Damage::default(), "{redundancy} replicas, {outage:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_kept_tombstone_outlives_its_time_while_a_node_lacks_it() {
    let mut scene = Scene::begin(1, Outage::Restart, None);
    scene.story.pause(700_000);
    assert_eq!(scene.end(), Damage::default());
}

#[test]
#[ignore = "slow"]
fn beyond_the_memory_for_kept_tombstones_the_other_owner_decides() {
    let mut scene = Scene::begin(2, Outage::Restart, None);
    for number in 0..1500 {
        scene.write(&format!("{number:01500}"), Some("v"));
        scene.write(&format!("{number:01500}"), None);
    }
    scene.flood();
    scene.assert_fences();
    assert_eq!(scene.end(), Damage::default());
}
