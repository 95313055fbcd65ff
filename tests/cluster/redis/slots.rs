//! `--redis_cluster` in rings that change.
//!
//! Lives here: the slots as clients are told them. Not here: the forms of the answers (`node/slots.rs`).

use support::redis::Redis;
use support::ring::{PORT, Ring};
use support::wait::until;

const OPTIONS: [&str; 6] = ["--cores", "1", "--redis_cluster", "even", "--redis_port", "21412"];

/// Waits until each of the `asked` nodes gives these owners equal shares, at the kind of port that was called.
#[track_caller]
fn expect_masters(ring: &Ring, asked: &[usize], owners: &[usize]) {
    let address = |node: usize, is_redis: bool| {
        ring.id(node).replace(&format!(":{PORT}"), &format!(":{}", if is_redis { 21412 } else { PORT }))
    };
    for (&node, is_redis) in asked.iter().flat_map(|node| [(node, false), (node, true)]) {
        let share = |(index, &owner): (usize, &usize)| {
            let [first, end] = [index, index + 1].map(|index| index * 16_384 / owners.len());
            let id = Redis::connect(&ring.id(owner)).ask("CLUSTER MYID");
            format!("{first} {} {} {id} ", end - 1, address(owner, is_redis).replace(':', " "))
        };
        let expected = owners.iter().enumerate().map(share).collect::<Vec<_>>().join(" ");
        let mut client = Redis::connect(&address(node, is_redis));
        until(|| client.ask("CLUSTER SLOTS") == expected);
    }
}

#[test]
fn slots_follow_joins_deaths_and_departures() {
    let mut ring = Ring::found(&OPTIONS);
    for _ in 0..2 {
        let node = ring.join(0, &[]);
        assert_eq!(ring.operate(node, &["wait", "settled"]).1, 0);
    }
    let front = ring.join(0, &["--front"]);
    expect_masters(&ring, &[0, 1, 2, front], &[0, 1, 2]);
    assert!(Redis::connect(&ring.id(front)).ask("CLUSTER NODES").ends_with(" myself,master - 0 0 4 connected\n"));
    // Slots follow a join before it is over at every node.
    ring.settle(&[0, 1, 2]);
    assert_eq!(ring.operate(0, &["leave", &ring.id(1)]).1, 0);
    expect_masters(&ring, &[0, 2, front], &[0, 2]);
    ring.kill(2);
    expect_masters(&ring, &[0, front], &[0]);
}

/// Symptom: a dead node of an idle ring kept its slots. Cause: links are made only for requests. Cure: the question for its ports decides.
#[test]
#[ignore = "slow"]
fn a_ring_without_gossip_or_traffic_notices_deaths_pauses_and_returns() {
    let mut ring = Ring::start(2, &OPTIONS);
    expect_masters(&ring, &[0], &[0, 1]);
    ring.kill(1);
    expect_masters(&ring, &[0], &[0]);
    ring.restart(1);
    expect_masters(&ring, &[0], &[0, 1]);
    ring.signal(1, libc::SIGSTOP);
    expect_masters(&ring, &[0], &[0]);
}

#[test]
fn a_node_without_the_option_gets_no_slots() {
    let mut ring = Ring::found(&OPTIONS);
    ring.options_of_all(&["--cores", "1"]);
    let node = ring.join(0, &[]);
    assert_eq!(ring.operate(node, &["wait", "settled"]).1, 0);
    expect_masters(&ring, &[0], &[0]);
}

/// Clients add up what the masters say, and look for a `{tag}` at the master of its slot alone.
#[test]
fn each_master_lists_and_counts_the_keys_of_its_slots() {
    let ring = Ring::start(2, &[&OPTIONS[..], &["--redundancy", "2"]].concat());
    expect_masters(&ring, &[0, 1], &[0, 1]);
    let mut clients = [0, 1].map(|node| Redis::connect(&ring.id(node)));
    let mut expected = [Vec::new(), Vec::new()];
    for name in (100..300).map(|number| number.to_string()) {
        assert_eq!(clients[0].ask(&format!("SET {name} v")), "OK");
        expected[clients[0].ask(&format!("CLUSTER KEYSLOT {name}")).parse::<usize>().unwrap() / 8192].push(name);
    }
    for (client, expected) in clients.iter_mut().zip(expected) {
        assert_eq!(client.ask("DBSIZE; KEYS *"), format!("{}; {}", expected.len(), expected.join(" ")));
        let (mut cursor, mut scanned) = (None, Vec::new());
        while cursor.as_deref() != Some("0") {
            let answer = client.ask(&format!("SCAN {}", cursor.as_deref().unwrap_or("0")));
            let mut words = answer.split_whitespace().map(String::from);
            cursor = words.next();
            scanned.extend(words);
        }
        scanned.sort();
        assert_eq!(scanned, expected);
        assert_eq!(client.ask("MULTI; DBSIZE; EXEC"), "OK; QUEUED; 200");
        assert_eq!(client.ask("SELECT 1; MSET a 1 b 2 c 3; DBSIZE"), "OK; OK; 3");
    }
}
