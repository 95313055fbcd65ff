//! A standalone node whose system clock jumps, by `debugtime sSECONDS`.

use support::node::Node;
use support::wait::until;

const KEYS_COUNT: usize = 200;

/// Returns when the node has followed the step.
fn step(node: &Node, minutes: i64) {
    node.connect().ask(format!("debugtime s{}\r\n", 60 * minutes), "OK\r\n");
    until(|| {
        let time: f64 = node.connect().stat("", "time").parse().unwrap();
        ((time - std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64()) / 60.0).round() as i64 == minutes
    });
}

/// The remaining minutes of all keys with a prefix, each number once. A miss counts as 0.
fn lives_minutes(node: &Node, prefix: &str) -> Vec<i64> {
    let mut client = node.connect();
    let left_s = |key| {
        client.send(format!("mg {prefix}{key} t\r\n"));
        client.line().trim_end().strip_prefix("HD t").map_or(0, |s| s.parse().unwrap())
    };
    let mut minutes: Vec<i64> =
        (0..KEYS_COUNT).map(left_s).map(|s: i64| if s < 0 { s } else { (s + 599) / 600 * 10 }).collect();
    minutes.dedup();
    minutes
}

fn store(node: &Node, prefix: &str, exptime: i64) {
    let mut client = node.connect();
    (0..KEYS_COUNT).for_each(|key| client.ask(format!("set {prefix}{key} 0 {exptime} 1\r\nx\r\n"), "STORED\r\n"));
}

/// Symptom: a step of an hour ended all items of 30 minutes, and the step back gave a lock of seconds an hour. Cause: expiry is stored as
/// a time of the wall clock. Cure: each core moves it with the step.
#[test]
fn items_of_memcached_clients_keep_their_remaining_life() {
    let node = Node::start(&["--cores", "3"]);
    [("before", 1800), ("never", 0), ("ended", -1)].into_iter().for_each(|(prefix, exptime)| store(&node, prefix, exptime));
    let deadline_ms = (std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 1800) * 1000 + 1;
    node.connect().ask(format!("SET exact x PXAT {deadline_ms}\r\n"), "+OK\r\n");
    step(&node, 60);
    store(&node, "between", 600);
    let lives = || ["before", "between", "never", "ended"].map(|prefix| lives_minutes(&node, prefix));
    assert_eq!(lives(), [[30], [10], [-1], [0]]);
    node.connect().ask("EXISTS exact\r\n", ":0\r\n");
    step(&node, -60);
    assert_eq!(lives(), [[30], [10], [-1], [0]]);
}

#[test]
fn with_the_defaults_of_redis_all_deadlines_stay() {
    let node = Node::start(&["--cores", "1", "--save", ""]);
    store(&node, "k", 7200);
    step(&node, 60);
    assert_eq!(lives_minutes(&node, "k"), [60]);
}
