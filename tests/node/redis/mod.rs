//! The control plane and the channels of a lone node, as Redis clients see them.
//!
//! Lives here: stories that need a node of their own, or many bytes. Not here: single answers (`data/transcripts/resp`).

mod commandstats;
mod config;
mod databases;
mod differential;
mod long_keys;
mod monitor;
mod one_server;
mod placing;
mod queues;
mod scripts;
mod slots;
mod streams;
mod tracking;
mod transactions;

use std::ops::Range;

use pbcache::key::Key;
use pbcache::routing::Routes;
use support::node::{Client, Node};

/// The core of a key, among two.
fn core_of(name: &str) -> u16 {
    Routes::new(2, 2).core_of(Key::named(name.as_bytes(), 0).unwrap().hash).0
}

/// A key of this core of two.
pub fn key_of(core: u16) -> String {
    (0..100).map(|number| format!("k{number}")).find(|name| core_of(name) == core).unwrap()
}

/// Words as an array of RESP.
fn array(words: &[&str]) -> String {
    words.iter().fold(format!("*{}\r\n", words.len()), |text, word| text + &format!("${}\r\n{word}\r\n", word.len()))
}

/// One figure of `INFO`.
fn info(server: &Node, section: &str, name: &str) -> String {
    let mut client = server.connect();
    client.send(array(&["INFO", section]));
    let (lines, prefix) = (client.lines_until(""), format!("{name}:"));
    lines.iter().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default().to_string()
}

/// Sends one `SUBSCRIBE` of numbered channels. Returns its answer for a client that has all lower numbers.
fn subscribe(client: &mut Client, numbers: Range<usize>) -> String {
    let names: Vec<String> = numbers.clone().map(|number| format!("{number:06}")).collect();
    client.send(array(&["SUBSCRIBE"].into_iter().chain(names.iter().map(String::as_str)).collect::<Vec<_>>()));
    numbers.map(|number| format!("*3\r\n$9\r\nsubscribe\r\n$6\r\n{number:06}\r\n:{}\r\n", number + 1)).collect()
}

/// Symptom: a client that subscribed again to thousands of channels was refused, and one beyond the limit was told that it had subscribed.
/// Cause: the bound of short commands, and a silent limit. Cure: such commands may be long, and are refused whole at the limit.
#[test]
fn one_command_subscribes_up_to_the_limit_and_not_beyond() {
    let server = Node::start(&["--cores", "1"]);
    let mut client = server.connect();
    let answer = subscribe(&mut client, 0..65_535);
    client.expect(answer);
    subscribe(&mut client, 65_535..65_537);
    assert!(client.line().starts_with("-ERR a connection has at most 65536 subscriptions"));
    server.connect().ask("PUBLISH 065535 m\r\n", ":0\r\n");
    let answer = subscribe(&mut client, 65_535..65_536);
    client.expect(answer);
    server.connect().ask("PUBLISH 065535 m\r\n", ":1\r\n");
    assert_eq!(info(&server, "stats", "pubsub_channels"), "65536");
}

/// Symptom: a subscriber that paused for 8 MB was closed. Cause: Redis' soft limit served as the hard one. Cure: 32 MB, memory permitting.
#[test]
fn a_subscriber_may_leave_20_mb_unread_but_not_50() {
    let server = Node::start(&["--cores", "1", "--memory_size", "200"]);
    let (mut subscriber, mut publisher) = (server.connect(), server.connect());
    // The kernel would grow the buffer of a fast reader up to 32 MB, and the node counts those bytes as read.
    socket2::SockRef::from(&subscriber.stream).set_recv_buffer_size(1 << 20).unwrap();
    let answer = subscribe(&mut subscriber, 0..1);
    subscriber.expect(answer);
    let [request, message] = ["PUBLISH", "message"].map(|word| array(&[word, "000000", &"m".repeat(200_000)]));
    (0..100).for_each(|_| publisher.ask(&request, ":1\r\n"));
    (0..100).for_each(|_| subscriber.expect(&message));
    let is_dropped = (0..250).any(|_| {
        publisher.send(&request);
        publisher.line() == ":0"
    });
    assert!(is_dropped);
}

/// Symptom: threads piled up. Cause: each delayed flush waited on its own. Cure: one deadline in the control loop.
#[test]
fn delayed_flushes_take_no_threads_and_the_last_one_is_told() {
    let server = Node::start(&["--cores", "1"]);
    let threads = || std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap().count();
    let (mut client, mut tracker, before) = (server.connect(), server.connect(), threads());
    tracker.send("HELLO 3\r\nCLIENT TRACKING ON\r\n");
    tracker.lines_until("+OK");
    (0..50).for_each(|_| client.ask("flush_all 100\r\n", "OK\r\n"));
    assert!(threads() < before + 10);
    client.ask("flush_all 1\r\n", "OK\r\n");
    tracker.expect(">2\r\n$10\r\ninvalidate\r\n_\r\n");
}

/// Symptom: `CONFIG SET timeout` was answered OK and closed nobody. Cause: it was only remembered. Cure: it replaces `--idle_timeout`.
#[test]
#[ignore = "slow"]
fn a_timeout_that_is_set_closes_silent_clients() {
    for io in ["auto", "epoll"] {
        let server = Node::start(&["--cores", "1", "--io", io]);
        let mut client = server.connect();
        client.ask("CONFIG SET timeout 2\r\n", "+OK\r\n");
        assert_eq!(client.stream.peek(&mut [0]).ok(), Some(0), "{io}");
    }
}

/// Symptom: alerts on errors never fired. Cause: `INFO` told a constant. Cure: the core of the client counts them.
#[test]
fn info_counts_errors() {
    let server = Node::start(&["--cores", "2"]);
    let mut client = server.connect();
    client.ask(array(&["SET", "k", "v"]), "+OK\r\n");
    for request in ["INCR k", "LLEN k", "GET", "HGET k", "NOSUCH", "EXEC", "CONFIG SET hz x"] {
        client.send(format!("{request}\r\n"));
        assert!(client.line().starts_with('-'));
    }
    assert_eq!(info(&server, "stats", "total_error_replies"), "7");
    assert_eq!(info(&server, "errorstats", "errorstat_WRONGTYPE"), "count=1");
    client.ask(array(&["EVAL", "return redis.error_reply('MY_CODE2 why')", "0"]), "-MY_CODE2 why\r\n");
    assert_eq!(info(&server, "errorstats", "errorstat_MY_CODE2"), "count=1");
    client.ask("CONFIG RESETSTAT\r\n", "+OK\r\n");
    assert_eq!(info(&server, "stats", "total_error_replies"), "0");
}

/// Symptom: `INFO` took half a second for a million keys, and the control plane waited. Cause: it walked over them. Cure: running counts.
/// The measure is the node's own CPU time for a walk, so a busy machine changes nothing.
#[test]
fn info_and_dbsize_do_not_walk_over_the_keys() {
    let server = Node::start(&["--cores", "1"]);
    let (mut text, mut client) = (server.connect(), server.connect());
    let sets: Vec<String> =
        (0..100_000).map(|number| format!("set {number} 0 {} 0 noreply\r\n\r\n", number % 2 * 1000)).collect();
    text.ask(sets.concat() + "mn\r\n", "MN\r\n");
    let start = server.cpu_time();
    (0..3).for_each(|_| client.ask("KEYS none\r\n", "*0\r\n"));
    let walked = server.cpu_time();
    for _ in 0..5 {
        client.ask("DBSIZE\r\n", ":100000\r\n");
        assert!(info(&server, "keyspace", "db0").starts_with("keys=100000,expires=50000,"));
    }
    assert!(server.cpu_time().saturating_sub(walked) < walked - start);
    client.ask(
        "SELECT 1\r\nFLUSHDB\r\nSELECT 0\r\nDBSIZE\r\nFLUSHDB\r\nDBSIZE\r\n",
        "+OK\r\n+OK\r\n+OK\r\n:100000\r\n+OK\r\n:0\r\n",
    );
}

#[test]
fn disabled_commands_are_refused_alone_and_in_a_transaction() {
    let server = Node::start(&["--cores", "1", "-F", "-X"]);
    let mut client = server.connect();
    client.ask(array(&["SET", "k", "v"]), "+OK\r\n");
    let (flush, names) = ("flushing", "telling names of keys");
    for (command, subject) in
        [("FLUSHALL", flush), ("FLUSHDB", flush), ("KEYS *", names), ("SCAN 0", names), ("RANDOMKEY", names)]
    {
        let refusal = format!("-ERR {subject} is disabled on this node\r\n");
        client.ask(format!("{command}\r\n"), &refusal);
        client.ask(
            format!("MULTI\r\n{command}\r\nDBSIZE\r\nEXEC\r\n"),
            format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n{refusal}:1\r\n"),
        );
    }
}

/// Long answers fill the output again and again, so that batches stop in their middle.
#[test]
fn short_commands_in_a_blocked_pipeline_take_effect_once_and_in_order() {
    for cores in ["1", "2"] {
        let (server, value) = (Node::start(&["--cores", cores]), "v".repeat(9000));
        let (mut requests, mut answers) = (array(&["HSET", "h", "f", &value]), ":1\r\n".to_string());
        for number in 0..500 {
            requests += &(array(&["HGET", "h", "f"]) + &array(&["INCR", &format!("n{}", number % 7)]));
            answers += &format!("$9000\r\n{value}\r\n:{}\r\n", number / 7 + 1);
        }
        let mut client = server.connect();
        client.send(requests);
        client.expect(answers);
    }
}
