//! `--redis_sentinel` in rings that change.
//!
//! Lives here: the choice of the master, and the messages about it. Not here: the forms of the replies (`node/switching/sentinel.rs`).

use support::redis::Redis;
use support::ring::{PORT, Ring};
use support::wait::until;

const REDIS_PORT: u16 = 21412;
const SENTINEL_PORT: u16 = 21413;
const OPTIONS: [&str; 6] = ["--cores=2", "--redis_sentinel=m", "--redis_port", "21412", "--redis_sentinel_port", "21413"];

/// A node's host and this port, as Sentinel writes them.
fn place(ring: &Ring, node: usize, port: u16) -> String {
    ring.id(node).replace(&format!(":{PORT}"), &format!(" {port}"))
}

fn connect(ring: &Ring, node: usize, port: u16) -> Redis {
    Redis::connect(&place(ring, node, port).replace(' ', ":"))
}

#[track_caller]
fn expect_master(ring: &Ring, asked: &[usize], master: usize) {
    for &node in asked {
        let mut client = connect(ring, node, SENTINEL_PORT);
        until(|| client.ask("SENTINEL get-master-addr-by-name m") == place(ring, master, REDIS_PORT));
    }
}

/// Adds a node, and waits until `seed` counts this many nodes that could be the master.
fn join(ring: &mut Ring, seed: usize, options: &[&str], count: usize) -> usize {
    let node = ring.join(seed, options);
    assert_eq!(ring.operate(node, &["wait", "settled"]).1, 0);
    let mut client = connect(ring, seed, PORT);
    until(|| client.ask("SENTINEL CKQUORUM m").starts_with(&format!("OK {count} usable")));
    node
}

fn subscriber(ring: &Ring, node: usize, port: u16, command: &str) -> Redis {
    let mut client = connect(ring, node, port);
    assert!(client.ask(command).ends_with(" 1"));
    client
}

#[test]
#[ignore = "slow"]
fn the_master_changes_with_a_leave_and_a_drain_and_each_subscriber_hears_it_once_with_its_port() {
    let mut ring = Ring::found(&OPTIONS);
    expect_master(&ring, &[0], 0);
    join(&mut ring, 0, &["--drain_delay", "60"], 2);
    join(&mut ring, 0, &[], 3);
    let front = ring.join(0, &["--front"]);
    expect_master(&ring, &[0, 1, 2, front], 0);
    let sentinels = connect(&ring, 0, SENTINEL_PORT).ask("SENTINEL SENTINELS m");
    for (node, is_listed) in [(0, false), (1, true), (2, true), (front, false)] {
        let address = place(&ring, node, SENTINEL_PORT).replace(' ', " port ");
        assert_eq!(sentinels.contains(&format!(" ip {address} ")), is_listed, "{sentinels}");
    }
    let mut subscribers = [(1, SENTINEL_PORT, REDIS_PORT), (2, PORT, PORT), (front, REDIS_PORT, REDIS_PORT)]
        .map(|(node, called, told)| (subscriber(&ring, node, called, "SUBSCRIBE +switch-master"), told));
    let mut expect_switch = |old, new| {
        for (client, port) in &mut subscribers {
            let [old, new] = [old, new].map(|node| place(&ring, node, *port));
            assert_eq!(client.answer(), format!("message +switch-master m {old} {new}"));
        }
    };
    ring.settle(&[0, 1, 2]);
    assert_eq!(ring.operate(1, &["leave", &ring.id(0)]).1, 0);
    expect_switch(0, 1);
    ring.signal(1, libc::SIGTERM);
    expect_switch(1, 2);
    expect_master(&ring, &[1, 2, front], 2);
    subscribers.iter_mut().for_each(|(client, _)| assert_eq!(client.ask("PING"), "pong "));
}

/// Jedis never asks again, so the survivor must notice by itself, even without gossip and without traffic.
#[test]
#[ignore = "slow"]
fn a_dead_or_silent_master_is_replaced_unasked_and_a_restarted_one_does_not_take_the_role_back() {
    let mut ring = Ring::start(2, &OPTIONS);
    let have_successor =
        |ring: &Ring| [0, 1].map(|node| connect(ring, node, PORT).ask("SENTINEL CKQUORUM m").starts_with("OK 2"));
    until(|| have_successor(&ring) == [true; 2]);
    let first = usize::from(connect(&ring, 0, PORT).ask("SENTINEL get-master-addr-by-name m") != place(&ring, 0, PORT));
    let second = 1 - first;
    expect_master(&ring, &[0, 1], first);
    let expect_switch = |ring: &Ring, old, new, fault: &dyn Fn()| {
        let mut client = subscriber(ring, new, PORT, "PSUBSCRIBE +s*");
        fault();
        let [old, new] = [old, new].map(|node| place(ring, node, PORT));
        assert_eq!(client.answer(), format!("pmessage +s* +sdown master m {old}"));
        assert_eq!(client.answer(), format!("pmessage +s* +switch-master m {old} {new}"));
    };
    expect_switch(&ring, first, second, &|| ring.kill(first));
    ring.restart(first);
    until(|| have_successor(&ring) == [true; 2]);
    expect_master(&ring, &[0, 1], second);
    expect_switch(&ring, second, first, &|| ring.signal(second, libc::SIGSTOP));
}

#[test]
fn a_proxy_node_names_itself_if_no_owner_answers_for_its_name() {
    let mut ring = Ring::found(&["--cores=1", "--redis_sentinel=other"]);
    ring.options_of_all(&OPTIONS);
    let front = ring.join(0, &["--front"]);
    expect_master(&ring, &[front], front);
    assert_eq!(connect(&ring, front, PORT).ask("SENTINEL SENTINELS m"), "");
}
