//! Rings of real nodes that are full of items that may not be evicted.
//!
//! Lives here: reads, restarts, hints and deletes in such rings. Not here: their changes (`room`).

use std::time::{Duration, Instant};

use support::ring::{Client, Ring};
use support::wait::until;

use crate::redis::collections::{ask, request};

/// Too long for a connection's buffer, so a node needs memory to receive it.
const LONG_BYTES: usize = 100_000;
const LIST_LENGTH: usize = 30;
const FIELDS_COUNT: usize = 1000;
const NO_EVICTION: &[&str] = &["-M"];

fn start(nodes: usize, policy: &[&str]) -> Ring {
    let ring = Ring::start(nodes, &[&["--cores", "4", "--redundancy", "2", "--memory_size", "32"], policy].concat());
    (0..nodes).for_each(|node| wait_ready(&ring, node));
    ring
}

fn wait_ready(ring: &Ring, node: usize) {
    until(|| ring.connect(node).line("GET /_/readyz HTTP/1.0\r\n\r\n").contains(" 200 "));
}

/// Sends a command for one new key after another, until `refusals_count` were refused. Returns the acknowledged keys.
fn fill(client: &mut Client, command: &str, arguments: &[&str], refusals_count: usize) -> Vec<String> {
    let (mut keys, mut refused_count) = (Vec::new(), 0);
    while refused_count < refusals_count {
        let key = format!("{command}{}", keys.len() + refused_count);
        client.send(&request(&[&[command, &key], arguments].concat()));
        match client.read_line() {
            line if line.starts_with("-OOM") => refused_count += 1,
            line if line.starts_with('-') => panic!("{key}: {line}"),
            _ => keys.push(key),
        }
    }
    assert!(keys.len() > 100, "only {} keys fit", keys.len());
    keys
}

fn restart_each(ring: &mut Ring, nodes: usize) {
    for node in 0..nodes {
        ring.kill(node);
        ring.restart(node);
        wait_ready(ring, node);
    }
}

#[track_caller]
fn expect_values(ring: &Ring, node: usize, keys: &[String], value: &str) {
    let mut client = ring.connect(node);
    keys.iter().for_each(|key| assert!(ask(&mut client, &["GET", key]) == [value], "{key} at node {node}"));
}

fn figure(ring: &Ring, node: usize, name: &str) -> u64 {
    ring.connect(node).stat("", name).parse().unwrap()
}

/// Symptom: reads took seconds, or got `CLUSTERDOWN`. Cause: a response with a long value waited for memory for ever, and its link with it.
/// Cure: it takes an overdraft.
#[test]
#[ignore = "slow"]
fn every_node_of_a_full_ring_serves_every_value() {
    let (mut ring, value) = (start(3, NO_EVICTION), "v".repeat(LONG_BYTES));
    let keys = fill(&mut ring.connect(0), "SET", &[&value], 4);
    (0..3).for_each(|node| expect_values(&ring, node, &keys, &value));
    restart_each(&mut ring, 3);
    (0..3).for_each(|node| expect_values(&ring, node, &keys, &value));
}

/// Symptom: a restarted node got everything but a long list. Cause: each part needed memory for its frame too. Cure: an overdraft.
#[test]
#[ignore = "slow"]
fn a_long_list_survives_the_rolling_restart_of_a_full_ring() {
    let (mut ring, value) = (start(2, NO_EVICTION), "v".repeat(LONG_BYTES));
    let mut client = ring.connect(0);
    (0..LIST_LENGTH).for_each(|_| _ = ask(&mut client, &["RPUSH", "list", &value]));
    let keys = fill(&mut client, "SET", &[&value], 4);
    restart_each(&mut ring, 2);
    expect_values(&ring, 0, &keys, &value);
    assert!(ask(&mut ring.connect(1), &["LRANGE", "list", "0", "-1"]) == [value.as_str(); LIST_LENGTH]);
}

/// A hash that is built from parts takes more memory than the same hash from one command.
#[test]
#[ignore = "slow"]
fn hashes_survive_the_rolling_restart_of_a_full_ring() {
    let fields: Vec<String> = (0..FIELDS_COUNT).flat_map(|number| [format!("f{number}"), "v".repeat(60)]).collect();
    let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
    for policy in [NO_EVICTION, &["--database", "0=keep"]] {
        let mut ring = start(2, policy);
        let keys = fill(&mut ring.connect(0), "HSET", &fields, 4);
        restart_each(&mut ring, 2);
        let mut client = ring.connect(0);
        keys.iter().for_each(|key| assert_eq!(ask(&mut client, &["HLEN", key]), [FIELDS_COUNT.to_string()], "{policy:?}"));
    }
}

/// Symptom: a full node received the same hints at 230 MB a second, for ever. Cure: they pause once all were refused.
#[test]
fn a_small_owner_bounds_its_overdraft_and_its_hints_wait_for_deletes() {
    let (mut ring, value) = (start(2, NO_EVICTION), "v".repeat(LONG_BYTES));
    let keys = fill(&mut ring.connect(0), "SET", &[&value], 1);
    let (first, rest) = keys.split_at(keys.len() / 2);
    let mut client = ring.connect(0);
    rest.iter().for_each(|key| _ = ask(&mut client, &["DEL", key]));
    ring.kill(1);
    let members = ["--ringnode", &ring.id(0), "--ringnode", &ring.id(1)];
    ring.options_of_all(&[&["--cores", "4", "--redundancy", "2", "--memory_size", "20", "-M"], &members[..]].concat());
    ring.restart(1);
    wait_ready(&ring, 1);
    // The writes that node 0 coordinates are refused once node 1 is full, but stay as hints.
    for key in rest {
        client.send(&request(&["SET", key, &value]));
        client.read_line();
    }
    until(|| {
        let (before, begun) = (figure(&ring, 1, "bytes_read"), Instant::now());
        std::thread::sleep(Duration::from_secs(1));
        // Four hints of each of four cores, four times a second, are 6.4 MB.
        (figure(&ring, 1, "bytes_read") - before) as f64 / begun.elapsed().as_secs_f64() < 10e6
    });
    let (limit_bytes, stored_bytes) = (figure(&ring, 1, "limit_maxbytes"), figure(&ring, 1, "bytes"));
    assert!(stored_bytes < limit_bytes + limit_bytes / 10, "{stored_bytes} of {limit_bytes}");
    assert!(figure(&ring, 1, "curr_items") < figure(&ring, 0, "curr_items"), "no hint waits");
    first.iter().for_each(|key| assert_eq!(ask(&mut client, &["DEL", key]), ["1"]));
    until(|| ring.operate(0, &["wait", "settled", "0"]).1 == 0);
    assert_eq!(figure(&ring, 1, "curr_items"), figure(&ring, 0, "curr_items"));
}
