//! Rings whose nodes differ in release, table of commands and options.
//!
//! Lives here: their runs and stories. Not here: what a node runs (`builds`), the real earlier program (`cluster::releases`).

pub mod builds;

use pbcache::call::batch::NOT_SHARED;

use self::builds::Build;
use super::clients::Clients;
use super::stories::{Story, plan_of};
use super::world::{Plan, World};
use super::{Random, advance, conclude, crash, fault, plan, seeds, settle};
use crate::redis::typed::words;

const MIB: u32 = 1 << 20;
const TOO_LARGE: &str = "SERVER_ERROR object too large for cache";
const LONG_BYTES: usize = 3_000_000;

fn any_build(random: &mut Random) -> Build {
    let release = [Build::of_protocol_6, Build::current, Build::later][random.below(3) as usize];
    release(MIB << random.below(3))
}

/// One seed: between its faults, a node comes back with another build.
fn run(seed: u64) -> Vec<String> {
    let (mut random, plan) = (Random(!seed), Plan { typed: true, memory_bytes: 64 << 20, ..plan(seed).0 });
    let builds = (0..plan.nodes).map(|_| any_build(&mut random)).collect();
    let mut world = World::of_builds(plan, builds, seed);
    let mut clients = Clients::new(4, world.plan.keys, 20, false);
    clients.writes_long = seed % 5 == 2;
    clients.use_types(&world.plan);
    let mut all_hold_keys = world.builds.iter().all(Build::holds_keys);
    for episode in 1..=3 {
        settle(&mut world, &mut clients, &mut Vec::new());
        (clients.steady, clients.sound, clients.links_break, clients.calm) = (true, Some(episode), false, Some(episode));
        let end = world.now + 800;
        advance(&mut world, &mut clients, end);
        clients.calm = None;
        let node = random.below(world.nodes.len() as u64) as usize;
        world.builds[node] = any_build(&mut random);
        all_hold_keys &= world.builds[node].holds_keys();
        match episode {
            2 => fault(&mut world, &mut clients, 1),
            _ => crash(&mut world, &mut clients, node, 1000),
        }
    }
    let mut broken = conclude(&mut world, &mut clients, false);
    // Beside a node of protocol 6, others may come between the steps of a transaction (docs/upgrading.md, "From 0.1.0").
    broken.retain(|sentence| all_hold_keys || !sentence.starts_with("one-moment"));
    broken
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_while_nodes_change_their_builds() {
    for seed in seeds::sample(100) {
        let broken = run(seed);
        assert!(broken.is_empty(), "SIMULATION_SEED={seed}: {:?}", &broken[..broken.len().min(4)]);
    }
}

/// Two nodes, and for each a key of which it is the first owner.
pub(super) fn pair(builds: [Build; 2], redundancy: usize) -> (Story, [String; 2]) {
    let plan = Plan { memory_bytes: 64 << 20, ..plan_of(vec![1; 2], redundancy, None) };
    let story = Story::of_world(World::of_builds(plan, builds.into(), 1));
    let key_of = |node| (0..100).map(|number| format!("k{number}")).find(|key| story.world.owners_of(key)[0] == node).unwrap();
    let keys = [0, 1].map(key_of);
    (story, keys)
}

fn set_long(story: &mut Story, node: usize, key: &str) -> String {
    story.ask(node, &format!("set {key} 0 0 {LONG_BYTES}\r\n{}\r\n", "x".repeat(LONG_BYTES)))
}

/// The ring settles, and every frame was read.
#[track_caller]
pub(super) fn expect_rest(story: &mut Story) {
    for _ in 0..6 {
        story.world.stir();
        story.pause(500);
    }
    assert!(story.world.broken.is_empty(), "{:?}", story.world.broken[0]);
    assert!(story.world.is_settled(), "{}", story.world.unsettled());
}

/// Symptom: between two builds `TYPE` deleted its key, and `HKEYS` ended the node. Cause: a command travelled as its place in its sender's
/// table. Cure: tables are matched by name and arity in the handshake.
#[test]
fn a_command_is_executed_by_its_name_or_not_at_all() {
    for other in [Build::of_protocol_6(MIB), Build::current(MIB)] {
        let (mut story, keys) = pair([Build::later(MIB), other], 1);
        for (node, key) in [(0, &keys[1]), (1, &keys[0])] {
            // The first is a read, which would not wait for a handshake otherwise.
            assert_eq!(story.ask(node, &words(&["HKEYS", key])), "*0");
            assert_eq!(story.ask(node, &words(&["HSET", key, "f", "v"])), ":1");
            assert_eq!(story.ask(node, &words(&["TYPE", key])), "+hash");
            assert_eq!(story.ask(node, &words(&["OBJECT", "ENCODING", key])), "$8\r\nlistpack");
            assert_eq!(story.ask(node, &words(&["HLEN", key])), ":1");
        }
        assert_eq!(story.ask(0, &words(&["NOVEL", &keys[0]])), "+OK");
        for request in [&["NOVEL", &keys[1]][..], &["HLEN", &keys[1], "more"]] {
            assert_eq!(story.ask(0, &words(request)), format!("-{NOT_SHARED}"));
        }
        expect_rest(&mut story);
    }
}

/// Symptom: a value that one node allowed ended the link to another one for ever. Cause: no node knew the bound of the other's frames.
/// Cure: it is told, or asked for, and bounds items.
#[test]
fn an_item_is_refused_while_another_node_could_not_take_its_copy() {
    for release in [Build::of_protocol_6, Build::current] {
        let (mut story, keys) = pair([Build::current(8 * MIB), release(MIB)], 2);
        expect_rest(&mut story);
        keys.iter().for_each(|key| assert_eq!(set_long(&mut story, 0, key), TOO_LARGE));
        assert!(story.ask(0, &words(&["SETRANGE", &keys[0], "3000000", "x"])).contains("max_item_size"));
        story.world.builds[1] = release(4 * MIB);
        story.world.crash(1);
        story.world.restart(1);
        expect_rest(&mut story);
        for key in &keys {
            assert_eq!(set_long(&mut story, 0, key), "STORED");
            assert_eq!([0, 1].map(|node| story.value_at(node, key).unwrap().len()), [LONG_BYTES; 2]);
        }
    }
}

#[test]
fn a_node_that_comes_back_with_shorter_frames_does_without_longer_copies() {
    for release in [Build::of_protocol_6, Build::current] {
        let (mut story, keys) = pair([Build::current(8 * MIB), release(8 * MIB)], 2);
        keys.iter().for_each(|key| assert_eq!(set_long(&mut story, 0, key), "STORED"));
        let hash = format!("{{{}}}hash", keys[0]);
        assert_eq!(story.ask(0, &words(&["HSET", &hash, "f", &"x".repeat(LONG_BYTES)])), ":1");
        story.world.builds[1] = release(MIB);
        story.world.crash(1);
        story.world.restart(1);
        assert_eq!(story.ask(1, &format!("get {}\r\n", keys[1])), "END", "its coordinator cannot have it");
        expect_rest(&mut story);
        assert!(story.ask(1, &format!("get {}\r\n", keys[0])).len() > LONG_BYTES, "a reply goes in pieces");
        assert_eq!(story.ask(1, &words(&["HLEN", &hash])), ":1");
        assert!(story.value_at(0, &keys[1]).is_none(), "no copy is left that a delete would miss");
    }
}

#[test]
fn a_value_that_a_node_of_protocol_6_should_not_have_sent_ends_no_link() {
    let (mut story, keys) = pair([Build::of_protocol_6(8 * MIB), Build::current(MIB)], 1);
    assert_eq!(set_long(&mut story, 0, &keys[1]), TOO_LARGE);
    assert!(story.ask(0, &words(&["RPUSH", &keys[1], &"x".repeat(LONG_BYTES)])).contains("max_item_size"));
    expect_rest(&mut story);
}

#[test]
fn the_changes_of_one_command_that_fit_no_frame_go_in_parts() {
    let (mut story, [key, _]) = pair([Build::current(MIB), Build::of_protocol_6(MIB)], 2);
    let element = "x".repeat(10_000);
    story.ask(0, &words(&["RPUSH", &key, &element]));
    assert_eq!(story.ask(0, &words(&[&["RPUSH", &key][..], &[element.as_str(); 300]].concat())), ":301");
    assert!(story.world.broken.is_empty(), "{:?}", story.world.broken[0]);
    story.world.crash(0);
    assert_eq!(story.ask(1, &words(&["LLEN", &key])), ":301");
}
