//! A node that the ring removes in its absence: its acknowledged writes arrive, and its old items do not.

use std::time::Duration;

use support::redis::Redis;
use support::redis_server::Folder;
use support::ring::Ring;
use support::wait::{until, within};

use super::{KEYS_COUNT, ask_all, data_dir};

const OPTIONS: [&str; 5] = ["--cores=1", "--redundancy=2", "--failure_timeout=2000", "--database=1=keep", "--removal_after=1"];
const LOG: &str = "--durability=always";

/// Three nodes with logs, of which the last was killed after every counter of the kept database 1 had become 1.
fn ring_with_a_dead_node(folder: &Folder, more: &[&str]) -> Ring {
    let ring = Ring::joined(3, &[&OPTIONS[..], &[LOG, &data_dir(folder)], more].concat());
    // The 2,600 hints of the first test then take more than the 10 s for which a stop delivers.
    assert_eq!(ring.operate(0, &["pace", "120"]).1, 0);
    until(|| ring.json(2, &["status"])["pace"] == 120);
    assert_eq!(ask_all(&ring, 0, 1, "INCR"), ["1"; KEYS_COUNT]);
    ring.kill(2);
    ring
}

fn await_removal(ring: &Ring) {
    until(|| (0..2).all(|node| ring.member(node, 2)["state"] == "removed"));
    ring.settle(&[0, 1]);
}

fn await_return(ring: &Ring) {
    until(|| (0..2).all(|node| ring.member(node, 2)["state"] == "normal"));
    ring.settle(&[0, 1, 2]);
}

/// Symptom: after a split that outlasted `--removal_after`, most keys that the single node had acknowledged were gone. Cause: it
/// delivered for 10 s, and then rejoined empty.
#[test]
#[ignore = "slow"]
fn a_removed_node_delivers_all_its_writes_before_it_rejoins() {
    let folder = Folder::new();
    let mut ring = ring_with_a_dead_node(&folder, &[]);
    await_removal(&ring);
    (0..2).for_each(|node| ring.kill(node));
    ring.restart(2);
    let for_all = |command: &str| (0..2600).map(|key| command.replace('#', &key.to_string())).collect::<Vec<_>>().join("; ");
    let mut client = Redis::connect(&ring.id(2));
    until(|| client.ask("SELECT 1; SET first 1") == "OK; OK");
    assert!(client.ask(&for_all("SET lone# x")).split("; ").all(|reply| reply == "OK"));
    (0..2).for_each(|node| ring.restart(node));
    until(|| ring.node(2).log().contains("the others have removed this node"));
    // A restart in the middle must not move the rest aside.
    ring.kill(2);
    ring.restart(2);
    until(|| ring.node(2).log().contains("the others have removed this node"));
    assert!(ring.connect(2).line("GET /_/readyz HTTP/1.0\r\nHost: localhost\r\n\r\n").contains(" 503 "));
    until(|| ring.node(2).log().contains("it restarts"));
    ring.operate(0, &["pace", "0"]);
    await_return(&ring);
    let replies = Redis::connect(&ring.id(0)).ask(&format!("SELECT 1; {}", for_all("GET lone#")));
    assert_eq!(replies.matches('x').count(), 2600);
}

/// Symptom: keys that were deleted while a node was removed came back with it. Cause: it handed its items over like a node that leaves.
#[test]
#[ignore = "slow"]
fn a_removed_node_brings_no_old_item_back() {
    let folder = Folder::new();
    let data_dir = data_dir(&folder);
    let options = [&OPTIONS[..], &[&data_dir]].concat();
    let mut ring = Ring::joined_with(&options, &[&[], &[], &[LOG]]);
    assert_eq!(ask_all(&ring, 0, 1, "INCR"), ["1"; KEYS_COUNT]);
    ring.kill(2);
    await_removal(&ring);
    // These nodes have no log. So the keys go without a trace, as they do at the end of their tombstones, which takes over ten minutes.
    (0..2).for_each(|node| ring.kill(node));
    (0..2).for_each(|node| ring.restart(node));
    ring.options_of_all(&[&options[..], &[LOG]].concat());
    ring.restart(2);
    await_return(&ring);
    assert_eq!(ask_all(&ring, 0, 1, "GET"), ["nil"; KEYS_COUNT]);
}

/// Symptom: a node was removed during a split, and none of its conflicts was found afterwards.
#[test]
#[ignore = "slow"]
fn nobody_is_removed_where_losers_are_kept() {
    let folder = Folder::new();
    let ring = ring_with_a_dead_node(&folder, &["--conflicts=keep"]);
    // Gossip needs about 8 s to call a node down.
    assert!(!within(Duration::from_secs(16), || ring.member(0, 2)["state"] != "normal"));
}
