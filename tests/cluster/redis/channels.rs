//! Published messages between the nodes of a ring, and other work of the control plane there.
//!
//! Lives here: their stories. Not here: how nodes are started (`support::ring`).

use std::time::Duration;

use support::redis::Redis;
use support::ring::{Client, Ring};
use support::wait::until;

use crate::redis::collections::ask;

fn subscriber(ring: &Ring, node: usize) -> Client {
    let mut client = ring.connect(node);
    client.send(b"SUBSCRIBE news\r\n");
    while client.read_line() != ":1" {}
    client
}

fn next_message(subscriber: &mut Client) -> String {
    std::iter::repeat_with(|| subscriber.read_line()).take(7).collect::<Vec<_>>().remove(6)
}

/// One figure of `INFO`.
fn info(ring: &Ring, node: usize, name: &str) -> String {
    let mut client = ring.connect(node);
    let length = client.line("INFO\r\n")[1..].parse().unwrap();
    let text = String::from_utf8(client.read_bytes(length)).unwrap();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default().to_string()
}

/// Symptom: one silent node delayed the messages for all others, and most were lost uncounted. Cause: one queue, sent to node after node.
/// Cure: a queue and a thread for each node.
#[test]
#[ignore = "slow"]
fn a_silent_node_costs_the_others_no_message() {
    let ring = Ring::start(3, &["--cores", "1"]);
    let (mut publisher, mut subscriber) = (ring.connect(0), subscriber(&ring, 2));
    until(|| Redis::connect(&ring.id(0)).ask("PUBSUB NUMSUB news") == "news 1");
    ring.signal(1, libc::SIGSTOP);
    for first in (0..20_000).step_by(1000) {
        let requests: Vec<String> = (first..first + 1000).map(|number| format!("PUBLISH news {number}\r\n")).collect();
        publisher.send(requests.concat().as_bytes());
        assert_eq!(publisher.read_bytes(4000), b":1\r\n".repeat(1000));
    }
    (0..20_000).for_each(|number| assert_eq!(next_message(&mut subscriber), number.to_string()));
    until(|| info(&ring, 0, "pubsub_forwards_dropped") == "20000");
}

/// Symptom: Celery on a loaded ring waited for a result without end. Cause: its `SUBSCRIBE` lay unread at one core while another core
/// published or received the message. Cure: in a ring too, a message without a subscriber waits until all cores have read their input.
#[test]
#[ignore = "slow"]
fn a_message_does_not_overtake_an_unanswered_subscription() {
    let ring = Ring::start(2, &["--cores", "4"]);
    let connect = |node: usize| Redis::connect(&ring.id(node));
    let mut runner = connect(0);
    for (round, node) in [1, 0, 1, 0].into_iter().enumerate() {
        // Connections are spread over the cores, so some subscribers share the runner's, and some publishers do not.
        let (mut subscribers, mut publishers) = ([(); 8].map(|()| connect(0)), [(); 8].map(|()| connect(node)));
        subscribers.iter_mut().chain(&mut publishers).for_each(|client| assert_eq!(client.ask("PING"), "PONG"));
        runner.send_words(&["EVAL", "local start = os.clock() while os.clock() - start < 0.2 do end", "0"]);
        std::thread::sleep(Duration::from_millis(50));
        for (number, (subscriber, publisher)) in subscribers.iter_mut().zip(&mut publishers).enumerate() {
            subscriber.send(&format!("SUBSCRIBE {round}-{number}"));
            let publish = format!("PUBLISH {round}-{number} done");
            publisher.send(&if round < 2 { publish } else { format!("MULTI; SET {round}-{number} v; {publish}; EXEC") });
        }
        for (number, subscriber) in subscribers.iter_mut().enumerate() {
            assert_eq!(subscriber.answer(), format!("subscribe {round}-{number} 1"));
            assert_eq!(subscriber.answer(), format!("message {round}-{number} done"));
        }
        assert_eq!(runner.answer(), "nil");
    }
}

#[test]
fn a_restarted_node_hears_the_first_message() {
    let mut ring = Ring::start(2, &["--cores", "1"]);
    for message in ["before", "after"] {
        let mut subscriber = subscriber(&ring, 1);
        assert!(ring.connect(0).line(&format!("PUBLISH news {message}\r\n")).starts_with(':'));
        assert_eq!(next_message(&mut subscriber), message);
        ring.kill(1);
        ring.restart(1);
    }
}

/// Symptom: after a join, a node heard its own messages twice and another node none. Cause: its number among the peers was taken for its
/// place in the view. Cure: nodes are compared by that number alone.
#[test]
fn every_node_hears_a_message_once_after_a_node_has_joined_in_front() {
    let mut ring = Ring::found(&["--cores", "1"]);
    for id in ["z", "0"] {
        let node = ring.join(0, &["--node_id", id]);
        assert_eq!(ring.operate(node, &["wait", "settled"]).1, 0);
    }
    let mut subscribers = [0, 1, 2].map(|node| subscriber(&ring, node));
    for node in 0..3 {
        until(|| Redis::connect(&ring.id(node)).ask("PUBSUB NUMSUB news") == "news 3");
        assert_eq!(ring.connect(node).line(&format!("PUBLISH news {node}\r\n")), ":3");
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(next_message(subscriber), node.to_string()));
    }
}

#[test]
fn the_last_delayed_flush_reaches_the_ring() {
    let ring = Ring::start(2, &["--cores", "1"]);
    let (mut client, keys) = (ring.connect(0), ["a", "b", "c", "d", "e", "f"].map(String::from));
    keys.iter().for_each(|key| assert_eq!(client.set(key), "STORED"));
    assert_eq!(client.line("flush_all 1000\r\n"), "OK");
    assert_eq!(client.get_many(&keys).len(), keys.len());
    assert_eq!(client.line("flush_all 1\r\n"), "OK");
    until(|| ring.connect(1).get_many(&keys).is_empty());
}

/// Symptom: `stats where` told one place for all keys that are no UTF-8. Cause: the key was read as text. Cure: it stays bytes.
#[test]
fn stats_where_takes_any_bytes() {
    let ring = Ring::start(2, &["--cores", "1"]);
    let mut client = ring.connect(0);
    let [one, other] = [b"stats where \xfe\r\n", b"stats where \xff\r\n"].map(|request| {
        client.send(request);
        std::iter::repeat_with(|| client.read_line()).take_while(|line| line != "END").collect::<Vec<_>>()
    });
    assert_ne!(one, other);
}

#[test]
fn the_keys_that_info_tells_add_up_over_the_ring() {
    let ring = Ring::start(2, &["--cores", "1", "--redundancy", "2"]);
    let mut client = ring.connect(0);
    for count in [101, 5000] {
        let sets: Vec<String> = (0..count).map(|number| format!("set {number} 0 0 0\r\n\r\n")).collect();
        client.send(sets.concat().as_bytes());
        (0..count).for_each(|_| assert_eq!(client.read_line(), "STORED"));
        let keys = |node| info(&ring, node, "db0").split(['=', ',']).nth(1).map_or(0, |keys| keys.parse::<usize>().unwrap());
        until(|| keys(0) + keys(1) == count);
    }
}

/// Symptom: with two copies, listeners on all nodes heard each expiry twice. Cause: every owner told of its own copy. Cure: only the first
/// owner that is there does.
#[test]
fn a_key_that_expires_is_told_once_in_the_whole_ring() {
    let ring = Ring::start(3, &["--cores", "2", "--redundancy", "2", "--redis_config", "notify-keyspace-events=Ex"]);
    ring.settle(&[0, 1, 2]);
    let channel = "__keyevent@1__:expired";
    let mut subscribers = [0, 1, 2].map(|node| ring.connect(node));
    subscribers.iter_mut().for_each(|subscriber| _ = ask(subscriber, &["SUBSCRIBE", channel]));
    let (mut client, mut keys) = (ring.connect(0), (0..30).map(|number| format!("timer{number}")).collect::<Vec<_>>());
    ask(&mut client, &["SELECT", "1"]);
    keys.iter().for_each(|key| assert_eq!(ask(&mut client, &["SET", key, "v", "PX", "1000"]), ["OK"]));
    until(|| (0..3).all(|node| ring.connect(node).stat("", "curr_items") == "0"));
    let mut heard = Vec::new();
    for (node, subscriber) in subscribers.iter_mut().enumerate() {
        let end = format!("end{node}");
        ask(&mut ring.connect(node), &["PUBLISH", channel, &end]);
        heard.extend(std::iter::repeat_with(|| next_message(subscriber)).take_while(|message| *message != end));
    }
    heard.retain(|message| !message.starts_with("end"));
    heard.sort();
    keys.sort();
    assert_eq!(heard, keys);
}
