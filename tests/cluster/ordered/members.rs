//! Groups follow the member table: joins, leaves, removals and restarts cost no request, and an operator repairs a lost majority.
//!
//! Lives here: these stories, and what operators see of them. Not here: faults by the thousand (`simulation`).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use serde_json::{Value, json};
use support::ports::free_port;
use support::ring::{self, PORT, Ring};
use support::wait::until;

use super::{ORDERED, call, connect, joined, keys_of_all_groups, reply};
use crate::admin_get;
use crate::redis::collections::request;

const COPIES: [&str; 2] = ["--redundancy", "2"];

/// A counter in each group. All of them have this value between two rounds.
#[derive(Default)]
struct Counters(AtomicU64);

impl Counters {
    /// Increments all of them through a node before, during and after a change. Every answer must be the next number.
    fn count_during(&self, ring: &mut Ring, node: usize, change: impl FnOnce(&mut Ring)) {
        let (mut client, is_over, keys) = (connect(ring, node), AtomicBool::new(false), keys_of_all_groups("counter"));
        let mut round = move || {
            let next = (self.0.fetch_add(1, SeqCst) + 1).to_string();
            client.send(&keys.iter().flat_map(|key| request(&["INCR", key])).collect::<Vec<u8>>());
            keys.iter().for_each(|key| assert_eq!(reply(&mut client), next, "{key}"));
        };
        round();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    round();
                    std::thread::sleep(Duration::from_millis(50));
                }
                round();
            });
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| change(ring)));
            is_over.store(true, SeqCst);
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        });
    }
}

#[track_caller]
fn done(ring: &Ring, node: usize, words: &[&str]) -> String {
    let (text, code) = ring.operate(node, words);
    assert_eq!(code, 0, "{words:?}: {text}");
    text
}

#[track_caller]
fn refused(ring: &Ring, node: usize, words: &[&str], reason: &str) {
    let (text, code) = ring.operate(node, words);
    assert!(code == 1 && text.contains(reason), "{words:?}: {text}");
}

/// Waits for a settled ring. Every group has as many voters as it should then, all of them among these nodes.
#[track_caller]
fn settles_on(ring: &Ring, nodes: &[usize]) {
    done(ring, nodes[0], &["wait", "settled", "60"]);
    let told = ring.json(nodes[0], &["ordered"]);
    for group in told["table"].as_array().unwrap_or_else(|| panic!("{told}")) {
        let among = nodes.iter().filter(|node| group["voters"].as_array().unwrap().contains(&ring.id(**node).into()));
        assert_eq!(among.count(), if nodes.len() < 3 { 1 } else { 3 }, "{group}");
    }
}

#[test]
#[ignore = "slow"]
fn a_ring_grows_and_shrinks_and_no_count_is_lost() {
    let (mut ring, counters) = (joined(1, &COPIES), Counters::default());
    for nodes in [&[0, 1, 2][..], &[0, 1, 2, 3, 4]] {
        counters.count_during(&mut ring, 0, |ring| {
            let new = [ring.join(0, &[]), ring.join(0, &[])];
            new.iter().for_each(|node| drop(done(ring, *node, &["wait", "ready", "60"])));
            settles_on(ring, nodes);
        });
    }
    counters.count_during(&mut ring, 1, |ring| {
        until(|| ring.operate(1, &["leave", &ring.id(0)]).1 == 0);
        assert!(ring.has_ended(0, Duration::from_secs(60)));
        // Without waiting: the node has ended, so no group needs its vote.
        ring.kill(4);
        until(|| ring.operate(1, &["remove", &ring.id(4)]).1 == 0);
        settles_on(ring, &[1, 2, 3]);
    });
    until(|| done(&ring, 1, &["leave", "--plan"]).contains("two nodes cannot keep a quorum"));
}

/// Each group has one voter among two nodes, so half of the counters depend on the node that leaves.
#[test]
#[ignore = "slow"]
fn the_second_of_two_nodes_hands_its_groups_over() {
    let (mut ring, counters) = (joined(2, &[]), Counters::default());
    counters.count_during(&mut ring, 0, |ring| {
        until(|| done(ring, 0, &["status"]).contains("two nodes cannot keep a quorum"));
        until(|| done(ring, 0, &["remove", &ring.id(1), "--plan"]).contains("would have no quorum without"));
        until(|| ring.operate(1, &["leave"]).1 == 0);
        until(|| ring.member(0, 1)["state"] == "left");
        ring.kill(1);
        settles_on(ring, &[0]);
    });
}

/// The nodes have no disks, and each is stopped as soon as the one before says that it is ready.
#[test]
#[ignore = "slow"]
fn a_rolling_restart_goes_by_readiness() {
    let (mut ring, counters) = (joined(3, &COPIES), Counters::default());
    settles_on(&ring, &[0, 1, 2]);
    for (node, signal) in [(0, libc::SIGTERM), (1, libc::SIGKILL), (2, libc::SIGTERM)] {
        let other = (node + 1) % 3;
        counters.count_during(&mut ring, other, |ring| {
            ring.signal(node, signal);
            assert!(ring.has_ended(node, Duration::from_secs(60)));
            ring.options_of_all(&[&ORDERED[..], &COPIES, &["--join", &ring.id(other)]].concat());
            ring.restart(node);
            done(ring, node, &["wait", "ready", "60"]);
        });
    }
    settles_on(&ring, &[0, 1, 2]);
}

#[test]
#[ignore = "slow"]
fn an_operator_recovers_what_the_last_of_three_nodes_has() {
    let (mut ring, counters, admin) = (joined(2, &COPIES), Counters::default(), free_port());
    let last = ring.join(0, &["--admin_port", &admin.to_string()]);
    done(&ring, last, &["wait", "ready", "60"]);
    settles_on(&ring, &[0, 1, 2]);
    counters.count_during(&mut ring, last, |ring| {
        until(|| done(ring, 0, &["ordered", "recover"]).starts_with("no ordered group has lost its quorum"));
    });
    // The copies of the last node have all that was confirmed.
    let mut client = connect(&ring, last);
    keys_of_all_groups("mark").iter().for_each(|key| assert_eq!(call(&mut client, &["SET", key, "1"]), "OK"));
    until(|| ring.connect(last).stat("ordered", "items") == "128" && admin_get(admin, "/readyz") == "200 ok\n");
    until(|| admin_get(admin, "/metrics").contains("\npbcache_ordered_groups_settled 64\n"));
    until(|| call(&mut client, &["INFO", "ordered"]).contains("ordered_groups_serving:64\r\n"));

    [0, 1].into_iter().for_each(|node| ring.kill(node));
    refused(&ring, last, &["ordered", "recover"], "may only be slow or cut off");
    until(|| admin_get(admin, "/readyz").starts_with("503 this node finds no leader for 64 ordered groups"));
    assert!(
        admin_get(admin, "/api/v1/ordered").contains(r#""lost":64"#)
            && !admin_get(admin, "/api/v1/node").contains("All is well")
    );
    assert!(done(&ring, last, &["status"]).contains("ordered groups: 0 of 64 serve"));
    let plan = ring.json(last, &["ordered", "recover", "--plan"]);
    let is_own = |row: &&Value| row["node"] == *ring.id(last) && row["items"] == 2 && row["entry"].as_u64() > Some(2);
    assert_eq!(plan["groups"].as_array().unwrap().iter().filter(is_own).count(), 64, "{plan}");

    // One comes back empty, which is no doubt; the other is removed.
    ring.options_of_all(&[&ORDERED[..], &COPIES, &["--join", &ring.id(last)]].concat());
    ring.restart(0);
    refused(&ring, 0, &["wait", "ready", "1"], "not ready");
    until(|| ring.operate(last, &["remove", &ring.id(1)]).0.contains("run `pbcache ring ordered recover` next"));
    until(|| ring.member(0, 1)["state"] == "removed");
    // A leave waits for the groups, though the cache has nothing more to hand over.
    until(|| done(&ring, last, &["leave", "--plan"]).contains("cannot hand over 64 ordered groups"));
    done(&ring, last, &["leave", "--force"]);
    let blockers = json!([{ "node": ring.id(last), "why": "still has 64 ordered groups" }]);
    let is_held_up = |change: &Value| change["step"] == "moving" && change["blocked_by"] == blockers;
    (0..2).for_each(|_| until(|| is_held_up(&ring.json(0, &["status"])["changes"][0])));
    until(|| matches!(ring.operate(0, &["ordered", "recover"]), (text, 0) if text.contains("a lock may have two owners")));
    assert!(ring.has_ended(last, Duration::from_secs(60)));
    settles_on(&ring, &[0]);
    counters.count_during(&mut ring, 0, |ring| assert!(done(ring, 0, &["ordered", "recover"]).starts_with("no ordered group")));
}

/// The next node may be started only when this one is ready.
#[test]
#[ignore = "slow"]
fn the_first_node_of_a_list_is_ready_though_nothing_serves_yet() {
    let [own, absent] = ring::addresses(2).try_into().unwrap();
    let (id, absent) = (format!("{own}:{PORT}"), format!("{absent}:{PORT}"));
    let options: Vec<String> =
        [&ORDERED[..], &["--ringnode", &id, "--ringnode", &absent]].concat().into_iter().map(String::from).collect();
    let _node = ring::start(&own, &options).unwrap();
    let orders = [&["wait", "ready", "60"][..], &["ordered"], &["ordered", "recover", "--force"], &["wait", "settled", "0"]];
    let [ready, table, recovery, settled] = orders.map(|words| ring::operate(&id, words));
    assert_eq!((ready.1, recovery.1, settled.1), (0, 0, 1), "{ready:?} {recovery:?} {settled:?}");
    assert_eq!(table.0.matches("  no majority  ").count(), 64, "{}", table.0);
    assert_eq!(recovery.0.matches("no replica is left").count(), 64, "{}", recovery.0);
}

#[test]
fn only_nodes_with_an_ordered_database_tell_of_it() {
    let plain = Ring::found(&ORDERED[..4]);
    refused(&plain, 0, &["ordered"], "has no ordered database");
    assert!(!done(&plain, 0, &["status", "--json"]).contains("ordered"));
    assert!(!call(&mut plain.connect(0), &["INFO", "all"]).contains("ordered"));
    assert_eq!(plain.connect(0).line("stats ordered\r\n"), "ERROR");
    let ring = joined(1, &["--ordered_prefix", "lock:", "--ordered_memory", "8", "--ordered_ack", "leader"]);
    let names = ["database", "ordered_prefix", "ordered_memory", "ordered_copies", "ordered_reads", "ordered_ack"];
    let values = names.map(|name| ring.connect(0).stat("settings", &format!("pbcache_{name}")));
    assert_eq!(values, ["2=ordered", "lock:", "8", "3", "strict", "leader"]);
}
