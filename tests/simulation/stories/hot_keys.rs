//! A full cache with two replicas, whose hot keys are read all the time while pages that nobody reads flow through it.
//!
//! Symptom: the death of one node of three cost a third of the hot keys, as with one replica. Cause: only the first owner saw the
//! reads, so the other one evicted them. Cure: the first owner reports the items that its eviction spares.

use pbcache::cluster::Mistake;

use super::{Story, plan_of};
use crate::world::Plan;

const HOT_COUNT: usize = 150;

/// Commands that store and read a hot key. The keys are short strings, longer strings, hashes and lists in turn.
fn commands(number: usize) -> [String; 2] {
    let value = "h".repeat(if number % 4 == 1 { 8000 } else { 500 });
    let words: [&[&str]; 2] = match number % 4 {
        0 | 1 => [&["SET", &value], &["GET"]],
        2 => [&["HSET", "field", &value], &["HGET", "field"]],
        _ => [&["RPUSH", &value], &["LINDEX", "0"]],
    };
    words.map(|words| {
        let key = format!("hot{number}");
        let all = [&[words[0], &key], &words[1..]].concat();
        format!("*{}\r\n{}", all.len(), all.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect::<String>())
    })
}

fn missing(story: &mut Story) -> Vec<usize> {
    (0..HOT_COUNT).filter(|&number| !story.ask(0, &commands(number)[1]).ends_with('h')).collect()
}

/// A full ring that has all hot keys.
fn full_ring(first_hot_round: usize, mistake: Option<Mistake>) -> Story {
    full_ring_with(first_hot_round, mistake, |story, sets| sets.iter().for_each(|set| assert_eq!(story.ask(0, set), "STORED")))
}

fn full_ring_with(first_hot_round: usize, mistake: Option<Mistake>, store_pages: impl Fn(&mut Story, &[String])) -> Story {
    let mut story = Story::of_plan(Plan { memory_bytes: 6 << 20, ..plan_of(vec![1; 3], 2, mistake) });
    let page = "p".repeat(3000);
    for round in 0..first_hot_round + 48 {
        // A large item needs three uses to stay.
        for _ in (0..3).filter(|_| round >= first_hot_round) {
            missing(&mut story).into_iter().for_each(|number| _ = story.ask(0, &commands(number)[0]));
        }
        let sets = Vec::from_iter((0..100).map(|number| format!("set page{round}:{number} 0 0 3000\r\n{page}\r\n")));
        store_pages(&mut story, &sets);
    }
    assert_eq!(missing(&mut story), [0; 0]);
    story
}

/// The number of hot keys that the death of a node costs.
fn lost_count(mut story: Story) -> usize {
    story.world.crash(2);
    story.pause(2000);
    missing(&mut story).len()
}

#[test]
fn the_replicas_of_a_full_cache_hold_what_is_read() {
    let counts = [(0, None), (40, None), (40, Some(Mistake::UsesUnreported))]
        .map(|(round, mistake)| lost_count(full_ring(round, mistake)));
    assert!(counts[0].max(counts[1]) <= HOT_COUNT / 50 && counts[2] > HOT_COUNT / 10, "{counts:?} of {HOT_COUNT}");
}

/// Symptom: after bursts of writes, or on busy CPUs, a death cost up to a sixth of the hot keys. Causes: a replica left a long
/// small queue unreported, and none was restored while a lease was late. Cure: such victims are reported, and reports are postponed.
#[test]
fn bursts_and_late_leases_cost_no_replica_of_a_hot_key() {
    let store_beside_paused_node = |story: &mut Story, sets: &[String]| {
        story.world.nodes[1].paused_until = story.world.now + 330;
        story.pause(240);
        (0..).zip(sets).for_each(|(client, set)| story.world.request(2, 0, (client, 0), 0, set.as_bytes()));
        let (end, mut stored_count) = (story.world.now + 400, 0);
        while story.world.step(end) {
            stored_count += story.world.answers.drain(..).filter(|(_, _, reply)| reply == b"STORED\r\n").count();
        }
        assert_eq!(stored_count, sets.len());
    };
    let counts = [(20, None), (30, None), (40, None), (30, Some(Mistake::UsesNotPostponed))]
        .map(|(round, mistake)| lost_count(full_ring_with(round, mistake, store_beside_paused_node)));
    assert!(counts[..3] == [0; 3] && counts[3] > 0, "{counts:?} of {HOT_COUNT}");
}

/// Each node starts empty, and gets its keys back from the others before the next one goes. Nobody stores a hot key again.
#[test]
fn a_rolling_restart_keeps_the_hot_keys() {
    let mut story = full_ring(40, None);
    for node in 0..3 {
        story.world.crash(node);
        story.pause(1000);
        story.world.restart(node);
        story.world.stir();
        story.pause(10_000);
    }
    let lost = missing(&mut story);
    assert!(lost.len() <= HOT_COUNT / 50, "{lost:?} of {HOT_COUNT}");
}
