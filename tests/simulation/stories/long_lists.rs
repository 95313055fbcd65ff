//! A long kept list whose owner restarts, in a ring with 20 ms between its nodes.
//!
//! Symptom: pushes waited for seconds, and some "may have been executed". Cause: each waited while the whole list went to a stand-in,
//! and again while it went to the owner that had returned. Cure: the stand-in gets it in the background, and the owner only its deltas.

use pbcache::call::databases::{Databases, Properties};
use pbcache::command::Value;
use pbcache::key::Key;
use pbcache::peer::agreement::Feature;
use pbcache::storage::Syncing;

use super::{Story, plan_of};
use crate::redis::typed;
use crate::releases::builds::Build;
use crate::world::{Plan, World};

/// The whole list takes 45 round trips, nearly a second.
const ELEMENTS_COUNT: usize = 1000;
const ELEMENT_BYTES: usize = 5000;
/// A failover takes up to 300 ms, and a push some round trips.
const PUSH_MS_MAX: u64 = 500;

struct Scene {
    story: Story,
    owners: Vec<usize>,
    /// The node that is no owner; the client uses it.
    third: usize,
    length: usize,
}

impl Scene {
    fn begin(build: Build, handoff_bytes: usize) -> Self {
        let plan = Plan { memory_bytes: 64 << 20, handoff_bytes, ..plan_of(vec![1; 3], 2, None) };
        let mut world = World::of_builds(plan, vec![build; 3], 1);
        world.keep(Box::leak(Box::new(Databases::with([(0, Properties { is_together: false, is_kept: true })]))));
        world.outfit.syncing = vec![Some(Syncing::Always); 3];
        (0..3).for_each(|node| world.furnish(node));
        let owners = world.owners_of("jobs");
        let mut scene = Self { story: Story::of_world(world), third: 3 - owners[0] - owners[1], owners, length: 0 };
        (0..ELEMENTS_COUNT).for_each(|_| _ = scene.push(ELEMENT_BYTES));
        scene.story.pause(5000);
        scene.story.world.lag_ms = vec![vec![10; 3]; 3];
        scene
    }

    /// Returns the time that the push took.
    fn push(&mut self, bytes: usize) -> u64 {
        self.length += 1;
        let (sent_ms, element) = (self.story.world.now, format!("{:0bytes$}", self.length));
        assert_eq!(self.story.ask(self.third, &typed::words(&["RPUSH", "jobs", &element])), format!(":{}", self.length));
        self.story.world.now - sent_ms
    }

    fn longest_push_ms(&mut self) -> u64 {
        (0..60).map(|_| self.push(400)).max().unwrap()
    }

    /// The longest push while an owner is down, and after its return. Both owners must have the same list in the end.
    fn restart(&mut self, rank: usize) -> [u64; 2] {
        let owner = self.owners[rank];
        let folder = self.story.world.cut_power(owner);
        self.story.pause(50);
        let down_ms = self.longest_push_ms();
        self.story.world.start_from(owner, folder);
        let back_ms = self.longest_push_ms();
        self.story.pause(10_000);
        let [first, second] = [0, 1].map(|rank| self.list_at(self.owners[rank]));
        assert!(first == second && first.len() > ELEMENTS_COUNT * ELEMENT_BYTES, "the owners differ");
        assert_eq!(self.story.world.broken, [""; 0]);
        [down_ms, back_ms]
    }

    fn list_at(&mut self, node: usize) -> Vec<u8> {
        let now = self.story.world.clock(node);
        let copy = self.story.world.nodes[node].cores[0].engine.copy_of(&Key::new(b"jobs"), now);
        copy.map_or(Value::EMPTY, |copy| copy.value).to_vec()
    }
}

#[test]
fn no_push_waits_for_the_whole_list_when_an_owner_restarts() {
    for rank in [0, 1] {
        let longest_ms = Scene::begin(Build::current(1 << 20), 1 << 20).restart(rank);
        assert!(longest_ms.iter().all(|&ms| ms < PUSH_MS_MAX), "owner {rank}: {longest_ms:?}");
    }
}

#[test]
fn an_older_release_and_a_backlog_that_has_overflowed_get_the_whole_list() {
    for (build, handoff_bytes) in [(Build::before(Feature::Backlog), 1 << 20), (Build::current(1 << 20), 16 << 10)] {
        let [_, back_ms] = Scene::begin(build, handoff_bytes).restart(0);
        assert!(back_ms > PUSH_MS_MAX, "{back_ms}");
    }
}

#[test]
fn the_stand_in_has_every_push_once_its_transfer_has_ended() {
    let mut scene = Scene::begin(Build::current(1 << 20), 1 << 20);
    scene.story.world.crash(scene.owners[0]);
    scene.story.pause(50);
    scene.longest_push_ms();
    scene.story.pause(2000);
    assert!(scene.list_at(scene.third) == scene.list_at(scene.owners[1]));
}

/// A transfer in the background that always fails must not pass for a replica.
#[test]
fn pushes_wait_for_the_stand_in_again_after_its_transfer_has_failed() {
    let mut scene = Scene::begin(Build::current(1 << 20), 1 << 20);
    scene.story.world.crash(scene.owners[0]);
    scene.story.pause(50);
    assert!(scene.push(400) < PUSH_MS_MAX);
    scene.story.world.break_links(scene.owners[1], scene.third);
    scene.story.pause(200);
    assert!(scene.push(400) > PUSH_MS_MAX);
    assert!(scene.list_at(scene.third) == scene.list_at(scene.owners[1]));
}
