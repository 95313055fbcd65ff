//! Plain requests are only a cheaper form of operations: a run is the same, byte for byte, if every request is an operation from its start.
//!
//! Lives here: this comparison. Not here: the laws, which every other test checks with plain requests (`main`).

use std::hash::Hasher;

use pbcache::cluster::{Ack, Mistake};

use super::world::Plan;
use super::{Ended, change, run_whole, seeds};

/// All that can be seen of a run from outside its nodes.
#[derive(PartialEq)]
struct Seen {
    traffic: u64,
    history: String,
}

fn seen(seed: u64, mistake: Option<Mistake>, change: impl Fn(&mut Plan)) -> Seen {
    let change = |plan: &mut Plan| {
        change(plan);
        plan.mistake = mistake;
    };
    let Ended { world, clients, .. } = run_whole(seed, change, |_| {});
    Seen { traffic: world.traffic.finish(), history: format!("{:?}", clients.history) }
}

/// The seeds whose runs differ from their twins.
fn differing(seeds: Vec<u64>, mistake: Option<Mistake>, change: impl Fn(&mut Plan)) -> Vec<u64> {
    seeds.into_iter().filter(|&seed| seen(seed, mistake, &change) != seen(seed, Some(Mistake::NothingPlain), &change)).collect()
}

#[test]
#[ignore = "slow"]
fn a_run_with_faults_is_the_same_without_plain_requests() {
    assert_eq!(differing(seeds::fresh(60), None, |_| {}), [0; 0]);
}

#[test]
#[ignore = "slow"]
fn a_run_with_changes_of_the_ring_is_the_same_without_plain_requests() {
    assert_eq!(differing(seeds::fresh(30), None, change::changing), [0; 0]);
}

#[test]
#[ignore = "slow"]
fn a_wrong_plain_set_makes_a_run_differ() {
    let three_copies = |plan: &mut Plan| (plan.redundancy, plan.ack) = (3, Ack::Live);
    let differs = |seed| !differing(vec![seed], Some(Mistake::SecondCopyUnawaited), three_copies).is_empty();
    // The mistake miscounts responses, so a run may also end in a panic, which shows nothing about the comparison.
    let seed = seeds::first_that_breaks("same-run", 5, |seed| std::panic::catch_unwind(|| differs(seed)).unwrap_or(false));
    assert_eq!(differing(vec![seed], None, three_copies), [0; 0]);
}
