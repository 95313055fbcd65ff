//! Streams in simulated rings: under the laws of any faults, and beside a node whose release has none.
//!
//! Lives here: these runs and stories. Not here: the requests (`typed`), streams on a simulated disk (`durable`).

use pbcache::cluster::{Ack, Mistake};

use super::typed::words;
use crate::releases::builds::Build;
use crate::releases::{expect_rest, pair};
use crate::{run_clients, seeds};

fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let change = |plan: &mut crate::Plan| {
        (plan.typed, plan.ack, plan.redundancy, plan.mistake) = (true, Ack::Live, plan.redundancy.max(2), mistake);
    };
    run_clients(seed, change, |clients| clients.uses_streams = true)
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_for_streams() {
    for seed in seeds::sample(16).into_iter().take(4) {
        let broken = run(seed, None);
        assert!(broken.is_empty(), "SIMULATION_SEED={seed}: {:?}", &broken[..broken.len().min(4)]);
    }
}

#[test]
fn entries_that_are_not_copied_are_caught() {
    let is_about_streams = |sentence: &String| sentence.starts_with("tokens-once: stream");
    seeds::first_that_breaks("tokens-once", 4, |seed| run(seed, Some(Mistake::CopiesForgotten)).iter().any(is_about_streams));
}

#[test]
fn streams_are_not_written_while_a_node_lacks_the_type() {
    let (mut story, keys) = pair([Build::current(1 << 20), Build::of_protocol_6(1 << 20)], 2);
    expect_rest(&mut story);
    let add = |key: &str| words(&["XADD", key, "*", "f", &"v".repeat(20_000)]);
    assert!(story.ask(0, &add(&keys[0])).contains("a release without streams"));
    assert!(story.ask(0, &add(&keys[1])).contains("run the same release on all nodes"));
    assert_eq!(story.ask(0, &words(&["EXISTS", &keys[0]])), ":0");
    expect_rest(&mut story);
    story.world.builds[1] = Build::current(1 << 20);
    story.world.crash(1);
    story.world.restart(1);
    expect_rest(&mut story);
    keys.iter().for_each(|key| assert!(story.ask(0, &add(key)).starts_with('$')));
    // An older release comes back: what is there can be read, and stays as it is.
    story.world.builds[1] = Build::of_protocol_6(1 << 20);
    story.world.crash(1);
    story.world.restart(1);
    story.world.stir();
    story.pause(3000);
    assert!(story.ask(0, &add(&keys[0])).contains("a release without streams"));
    assert_eq!(story.ask(0, &words(&["XLEN", &keys[0]])), ":1");
    assert!(story.world.broken.is_empty(), "{:?}", story.world.broken[0]);
}
