//! Stories of kept items on flash: a join, a slow disk under replicas, and a disk that cannot be read.
//!
//! Lives here: these stories, and their injected faults. Not here: random runs with flash (`combined`), the disks (`world::flash`).

use pbcache::cluster::Mistake;
use pbcache::key::Key;
use pbcache::testing::flash;

use super::Tables;
use super::room::{comes_to_rest, keep_all};
use crate::stories::{Story, plan_of};
use crate::world::flash::FlashFile;
use crate::world::{Plan, World};

/// Two nodes and a spare one.
fn world_of(redundancy: usize, mistake: Option<Mistake>) -> World {
    World::new(Plan { nodes: 2, spare: 1, memory_bytes: 4 << 20, ..plan_of(vec![1; 3], redundancy, mistake) }, 1)
}

fn kept_ring(redundancy: usize, mistake: Option<Mistake>, files: [FlashFile; 2]) -> Story {
    let mut world = world_of(redundancy, mistake);
    keep_all(&mut world);
    with_files(world, files)
}

/// Gives each of the first two nodes a file.
fn with_files(mut world: World, files: [FlashFile; 2]) -> Story {
    world.outfit.flash = files.into_iter().enumerate().collect();
    (0..2).for_each(|node| world.furnish(node));
    Story::of_world(world)
}

fn value_of(key: &str) -> String {
    format!("{key:-<8}").repeat(1000)
}

fn set(story: &mut Story, key: &str) {
    assert_eq!(story.ask(0, &format!("set {key} 0 0 8000\r\n{}\r\n", value_of(key))), "STORED", "{key}");
}

/// Stores some keys, and returns them.
fn fill(story: &mut Story) -> Vec<String> {
    let keys: Vec<String> = (0..60).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| set(story, key));
    // The last values spill before the next commands.
    (0..20).for_each(|number| _ = story.ask(0, &format!("delete other{number}\r\n")));
    keys
}

fn lost_count(story: &mut Story, keys: &[String]) -> usize {
    keys.iter().filter(|key| !story.ask(0, &format!("get {key}\r\n")).contains(&value_of(key))).count()
}

#[test]
fn a_join_moves_cold_values_without_a_blocking_read() {
    let tell = |mistake| {
        let mut story = kept_ring(1, mistake, [FlashFile::eager(), FlashFile::eager()]);
        let (mut tables, keys) = (Tables::new(&mut story.world), fill(&mut story));
        tables.join(&mut story.world);
        assert!(comes_to_rest(&mut story, &mut tables, 20_000));
        story.pause(3000);
        for node in &story.world.nodes {
            let statistics = flash::statistics(&node.cores[0].engine);
            assert_eq!((statistics.blocking_reads_count, statistics.promoted_count), (0, 0));
        }
        lost_count(&mut story, &keys)
    };
    assert_eq!(tell(None), 0);
    assert!(tell(Some(Mistake::ColdItemsSkipped)) > 0);
}

#[test]
fn a_value_that_nobody_can_read_holds_a_join_until_its_disk_works() {
    let files = [FlashFile::eager(), FlashFile::eager()];
    let mut story = kept_ring(1, None, files.clone());
    let (mut tables, keys) = (Tables::new(&mut story.world), fill(&mut story));
    files[1].disk.fail_reads(true);
    tables.join(&mut story.world);
    assert!(!comes_to_rest(&mut story, &mut tables, 20_000));
    files[1].disk.fail_reads(false);
    assert!(comes_to_rest(&mut story, &mut tables, 20_000));
    assert_eq!(lost_count(&mut story, &keys), 0);
}

#[test]
fn a_value_that_cannot_be_read_comes_from_its_replica() {
    let files = [FlashFile::slow(1), FlashFile::slow(1)];
    let mut story = kept_ring(2, None, files.clone());
    let keys: Vec<String> = (0..1000).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| set(&mut story, key));
    files[0].disk.fail_reads(true);
    assert_eq!(lost_count(&mut story, &keys[..100]), 0);
    // Without spills, the values from the replica find no memory.
    files[0].disk.fail_writes(true);
    assert_eq!(lost_count(&mut story, &keys[100..]), 0);
    assert!(flash::statistics(&story.world.nodes[0].cores[0].engine).read_errors_count > 0);
}

/// Symptom: requests got an error, or a cache's miss. Causes: the first timed out together with its read, and the later ones never waited.
#[test]
fn a_value_on_a_hung_disk_comes_from_its_replica() {
    let requests = [("get @\r\n", "VALUE"), ("append @ 0 0 1\r\nx\r\n", "STORED"), ("touch @ 999\r\n", "TOUCHED")];
    for (is_kept, client_node) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
        for (request, answer) in requests {
            let files = [FlashFile::slow(1), FlashFile::slow(1)];
            let mut story =
                if is_kept { kept_ring(2, None, files.clone()) } else { with_files(world_of(2, None), files.clone()) };
            let keys: Vec<String> = (0..1000).map(|number| format!("k{number}")).collect();
            keys.iter().for_each(|key| set(&mut story, key));
            let own: Vec<&String> = keys[100..300].iter().filter(|key| story.world.owners_of(key)[0] == 0).collect();
            story.pause(1000);
            files[0].hang();
            // More writes would fill the memory, for nothing can spill.
            for (index, key) in own.into_iter().take(10).enumerate() {
                let (since, found) = (story.world.now, story.ask(client_node, &request.replace('@', key)));
                let case = format!("{request:?} of {key} at node {client_node}, kept: {is_kept}");
                assert!(found.starts_with(answer), "{case}: {found:.80}");
                let allowed_ms = if index == 0 { 4000..4500 } else { 0..100 };
                assert!(allowed_ms.contains(&(story.world.now - since)), "{case}: {} ms", story.world.now - since);
            }
        }
    }
}

/// Symptom: the replicas that no client reads stayed damaged, until the sound ones were lost too.
#[test]
fn one_damaged_value_makes_a_node_find_and_repair_all_others() {
    let files = [FlashFile::slow(1), FlashFile::slow(1)];
    let mut story = kept_ring(2, None, files.clone());
    let keys: Vec<String> = (0..1000).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|key| set(&mut story, key));
    story.pause(1000);
    (0..150).for_each(|block| files[0].disk.rot((block * 5) << 32));
    let errors_count = |story: &Story| flash::statistics(&story.world.nodes[0].cores[0].engine).checksum_errors_count;
    for key in &keys {
        if errors_count(&story) == 0 {
            assert_eq!(lost_count(&mut story, std::slice::from_ref(key)), 0);
        }
    }
    story.pause(5000);
    let found_count = errors_count(&story);
    assert!(found_count > 100, "{found_count}");
    story.world.crash(1);
    story.pause(10_000);
    assert_eq!((lost_count(&mut story, &keys), errors_count(&story)), (0, found_count));
}

/// The second owner's disk takes the values more slowly than they come.
#[test]
fn a_replica_waits_for_a_write_buffer() {
    let tell = |mistake| {
        let mut story = kept_ring(2, mistake, [FlashFile::slow(1), FlashFile::slow(400)]);
        let keys: Vec<String> = (0..2000).map(|n| format!("k{n}")).filter(|key| story.world.owners_of(key)[0] == 0).collect();
        let is_missed = |key: &&String| {
            let answer = story.ask(0, &format!("set {key} 0 0 8000\r\n{}\r\n", value_of(key)));
            let now = story.world.clock(1);
            answer != "STORED" || !story.world.nodes[1].cores[0].engine.contains(&Key::new(key.as_bytes()), now)
        };
        keys.iter().filter(is_missed).count()
    };
    assert_eq!([None, Some(Mistake::BusyReplicasRefused)].map(tell).map(|count| count.min(1)), [0, 1]);
}
