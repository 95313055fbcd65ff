//! Misses in a ring that is full.
//!
//! Lives here: the requests that they cause between nodes. Not here: which items the owners keep (`simulation`).

use support::redis::Redis;
use support::ring::Ring;

/// Symptom: once a core had evicted, each miss cost a request to the second owner. Cure: only a key with a ghost is worth one.
#[test]
#[ignore = "slow"]
fn a_full_ring_asks_a_second_owner_only_for_keys_that_were_evicted() {
    let ring = Ring::start(2, &["--cores", "2", "--redundancy", "2", "--memory_size", "32", "--failure_timeout", "2000"]);
    (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    let (mut client, value) = (Redis::connect(&ring.id(0)), "v".repeat(8000));
    (0..6000).for_each(|key| assert_eq!(client.ask(&format!("SET k{key} {value}")), "OK"));
    let mut consulted_for = |prefix: &str| {
        let count =
            || (0..2).map(|node| ring.connect(node).stat("peers", "keys_consulted").parse::<usize>().unwrap()).sum::<usize>();
        let before = count();
        (0..60).for_each(|part| {
            _ = client.ask(&(0..100).map(|key| format!("GET {prefix}{}", 100 * part + key)).collect::<Vec<_>>().join("; "))
        });
        count() - before
    };
    let [absent, evicted] = ["never", "k"].map(&mut consulted_for);
    assert!(absent < 300 && evicted > 600, "{absent} and {evicted}");
}
