//! Subscribers and keyspace events, for clients that may land on any node of a ring.
//!
//! Lives here: their stories. Not here: the delivery of messages (`channels`).

use support::redis::Redis;
use support::ring::Ring;
use support::wait::until;

fn connect(ring: &Ring, node: usize) -> Redis {
    Redis::connect(&ring.id(node))
}

fn subscriber(ring: &Ring, node: usize, request: &str) -> Redis {
    let mut client = connect(ring, node);
    assert!(client.ask(request).ends_with(" 1"));
    client
}

fn await_answer(ring: &Ring, nodes: &[usize], request: &str, answer: &str) {
    nodes.iter().for_each(|&node| until(|| connect(ring, node).ask(request) == answer));
}

/// Lets keys expire, and expects one event for each.
fn expect_each_expiry_once(client: &mut Redis, listener: &mut Redis) {
    let mut keys: Vec<String> = (0..60).map(|number| format!("session{number}")).collect();
    keys.iter().for_each(|key| assert_eq!(client.ask(&format!("SET {key} v PX 300")), "OK"));
    let mut heard: Vec<String> = keys.iter().map(|_| listener.answer().rsplit(' ').next().unwrap().into()).collect();
    heard.sort();
    keys.sort();
    assert_eq!(heard, keys);
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert!(listener.ask("PING").starts_with("pong"));
}

/// Symptom: Socket.IO saw a third of its servers. Cause: `PUBSUB` counted one node. Cure: nodes announce their counts.
#[test]
fn every_node_counts_the_subscribers_of_the_ring() {
    let (ring, all) = (Ring::start(3, &["--cores", "2"]), [0, 1, 2]);
    let mut servers = Vec::from(all.map(|node| subscriber(&ring, node, "SUBSCRIBE news")));
    let _others = [(0, "PSUBSCRIBE n*"), (1, "PSUBSCRIBE n*"), (2, "SSUBSCRIBE part")]
        .map(|(node, request)| subscriber(&ring, node, request));
    await_answer(&ring, &all, "PUBSUB NUMSUB news other", "news 3 other 0");
    await_answer(&ring, &all, "PUBSUB SHARDNUMSUB part", "part 1");
    await_answer(&ring, &all, "PUBLISH none v", "2");
    for node in all {
        let answers = connect(&ring, node).ask("PUBSUB CHANNELS; PUBSUB NUMPAT; PUBLISH news v; SPUBLISH part v");
        assert_eq!(answers, "news; 1; 5; 1");
        assert_eq!(connect(&ring, node).ask("EVAL return(redis.call('publish','news',1)) 0"), "5");
    }
    servers.truncate(1);
    await_answer(&ring, &all, "PUBSUB NUMSUB news", "news 1");
    servers.clear();
    await_answer(&ring, &all, "PUBSUB NUMSUB news", "news 0");
}

#[test]
#[ignore = "slow"]
fn a_node_that_joins_learns_all_subscriptions() {
    let mut ring = Ring::found(&["--cores", "1"]);
    let mut many = connect(&ring, 0);
    // These names need several batches.
    let names: Vec<String> = (0..20_000).map(|number| format!("a-rather-long-name-{number}")).collect();
    many.send(&format!("SUBSCRIBE {}", names.join(" ")));
    names.iter().for_each(|_| _ = many.answer());
    for _ in 0..2 {
        let node = ring.join(0, &[]);
        until(|| connect(&ring, node).ask("PUBSUB CHANNELS a-*").split(' ').count() == names.len());
    }
}

#[test]
#[ignore = "slow"]
fn the_counts_follow_a_restart_and_a_death() {
    let mut ring = Ring::start(2, &["--cores", "1"]);
    let _early = subscriber(&ring, 0, "SUBSCRIBE early");
    await_answer(&ring, &[1], "PUBSUB NUMSUB early", "early 1");
    ring.kill(1);
    ring.restart(1);
    await_answer(&ring, &[1], "PUBSUB NUMSUB early", "early 1");
    let _listener = subscriber(&ring, 1, "SUBSCRIBE news");
    await_answer(&ring, &[0], "PUBSUB NUMSUB news", "news 1");
    ring.kill(1);
    await_answer(&ring, &[0], "PUBSUB NUMSUB news", "news 0");
}

#[test]
fn cluster_clients_get_the_counts_of_one_node() {
    let ring = Ring::start(2, &["--cores", "1", "--redis_cluster", "even"]);
    let mut listeners = [0, 1].map(|node| subscriber(&ring, node, "SUBSCRIBE news"));
    // A node announces its subscribers before it forwards its second message.
    for node in [0, 1, 0, 1, 0, 1] {
        assert_eq!(connect(&ring, node).ask("PUBLISH news v; PUBSUB NUMSUB news"), "1; news 1");
        listeners.iter_mut().for_each(|listener| assert_eq!(listener.answer(), "message news v"));
    }
}

/// Symptom: a session library with one address heard of a third of its sessions' ends. Cause: events stayed on their node. Cure: an option.
#[test]
#[ignore = "slow"]
fn ring_wide_events_reach_one_listener_once_and_outlast_a_restart() {
    let mut ring = Ring::start(3, &["--cores", "2", "--redundancy", "2", "--redis_events", "ring"]);
    ring.settle(&[0, 1, 2]);
    let setting = "CONFIG GET notify-keyspace-events";
    assert_eq!(connect(&ring, 0).ask("CONFIG SET notify-keyspace-events Ex"), "OK");
    (0..3).for_each(|node| assert_eq!(connect(&ring, node).ask(setting), "notify-keyspace-events xE"));
    let mut listener = subscriber(&ring, 1, "SUBSCRIBE __keyevent@0__:expired");
    expect_each_expiry_once(&mut connect(&ring, 2), &mut listener);
    ring.kill(0);
    ring.restart(0);
    ring.settle(&[0, 1, 2]);
    await_answer(&ring, &[0], setting, "notify-keyspace-events xE");
    expect_each_expiry_once(&mut connect(&ring, 2), &mut listener);
    assert_eq!(connect(&ring, 2).ask("CONFIG SET notify-keyspace-events K$"), "OK");
    (0..3).for_each(|node| assert_eq!(connect(&ring, node).ask(setting), "notify-keyspace-events $K"));
}

#[test]
fn without_the_option_the_event_classes_stay_on_their_node() {
    let ring = Ring::start(2, &["--cores", "1"]);
    assert_eq!(connect(&ring, 0).ask("CONFIG SET notify-keyspace-events Ex"), "OK");
    assert!(!connect(&ring, 1).ask("CONFIG GET notify-keyspace-events").contains("xE"));
}
