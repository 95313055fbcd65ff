//! Rolling upgrades from the real program of the release before this one, which `PBCACHE_PREVIOUS` names.
//!
//! ```text
//!   PBCACHE_PREVIOUS=path/to/pbcache cargo test --test cluster upgrade_ -- --ignored
//! ```
//!
//! Lives here: rings of both programs. Not here: starting them (`nodes`).

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use pbcache::call::batch::NOT_SHARED;
use support::node;
use support::redis::Redis;
use support::ring::{Client, value_of};
use support::stories::{long_keys, ordered};
use support::wait::until;

use super::nodes::{Membership, Nodes};
use super::options::{RAISED, TOO_LARGE, expect_long, set_long};
use crate::redis::collections::ask;

/// Keys of each type; the first two collections are long enough to travel in parts.
const KEYS_COUNT: usize = 6;
/// Items of memcached clients that each round adds.
const ITEMS_COUNT: usize = 200;

fn previous() -> String {
    std::env::var("PBCACHE_PREVIOUS").expect("PBCACHE_PREVIOUS names the program of the previous release")
}

/// The element that a round adds to the collections with this number. Elements sort in the order of their rounds.
fn element(number: usize, round: usize) -> String {
    format!("{round:03}{}", "x".repeat(if number < 2 { 9000 } else { 3 }))
}

/// Changes keys of every type through a node.
fn write(nodes: &Nodes, node: usize, round: usize) {
    let (mut memcached, mut redis) = (nodes.connect(node), nodes.connect(node));
    for key in (0..ITEMS_COUNT).map(|number| format!("item{round}:{number}")) {
        memcached.send(format!("set {key} 0 0 {}\r\n{}\r\n", value_of(&key).len(), value_of(&key)).as_bytes());
    }
    (0..ITEMS_COUNT).for_each(|_| assert_eq!(memcached.read_line(), "STORED"));
    assert_eq!(memcached.line(&format!("delete item{round}:0\r\n")), "DELETED");
    for n in 0..KEYS_COUNT {
        let element = element(n, round);
        let lines = format!(
            "SELECT {};HSET hash{n} {element} v;SADD set{n} {element};ZADD zset{n} {round} {element};APPEND string{n} {element};\
             RPUSH inbox{n} {element};LMOVE inbox{n} list{n} LEFT RIGHT;SETBIT bits{n} {round} 1;PFADD counts{n} {round};\
             EXPIRE hash{n} 9000;MULTI;INCR {{{n}}}up;DECR {{{n}}}down;EXEC",
            n % 2
        );
        lines.split(';').for_each(|line| _ = ask(&mut redis, &line.split(' ').collect::<Vec<_>>()));
    }
}

/// A node shows all that so many rounds have written.
fn expect(nodes: &Nodes, node: usize, rounds: usize) {
    let (mut memcached, mut redis) = (nodes.connect(node), nodes.connect(node));
    for round in 0..rounds {
        let keys: Vec<String> = (0..ITEMS_COUNT).map(|number| format!("item{round}:{number}")).collect();
        let expected: Vec<_> = keys[1..].iter().map(|key| (key.clone(), value_of(key))).collect();
        let found = memcached.get_many(&keys);
        assert!(found == expected, "node {node} has {} items of round {round} after {rounds}", found.len());
    }
    let mut check = |line: String, expected: &[String]| {
        let mut found = ask(&mut redis, &line.split(' ').collect::<Vec<_>>());
        if !line.contains("RANGE") {
            found.sort();
        }
        assert!(found == expected, "node {node} after {rounds} rounds: {line}: {:.200}", found.join(" "));
    };
    for n in 0..KEYS_COUNT {
        let elements: Vec<String> = (0..rounds).map(|round| element(n, round)).collect();
        check(format!("SELECT {}", n % 2), &["OK".into()]);
        for line in format!("HKEYS hash{n};SMEMBERS set{n};ZRANGE zset{n} 0 -1;LRANGE list{n} 0 -1").split(';') {
            check(line.into(), &elements);
        }
        for line in format!("BITCOUNT bits{n};PFCOUNT counts{n};GET {{{n}}}up").split(';') {
            check(line.into(), &[rounds.to_string()]);
        }
        check(format!("GET {{{n}}}down"), &[format!("-{rounds}")]);
        check(format!("GET string{n}"), &[elements.concat()]);
        check(format!("TYPE inbox{n}"), &["none".into()]);
        check(format!("EXPIRE hash{n} 9000 XX"), &["1".into()]);
    }
}

/// The control planes of all nodes, and the operator's command of both programs, are understood by all nodes.
fn expect_control_connections(nodes: &Nodes, membership: Membership) {
    let mut listeners = [0, 1, 2].map(|node| nodes.connect(node));
    listeners.iter_mut().for_each(|listener| _ = ask(listener, &["SUBSCRIBE", "news"]));
    for node in 0..3 {
        let mut redis = nodes.connect(node);
        assert_eq!(ask(&mut redis, &["KEYS", "zset*"]).len(), KEYS_COUNT / 2, "at node {node}");
        let message = format!("from{node}");
        ask(&mut redis, &["PUBLISH", "news", &message]);
        for (listening_node, listener) in listeners.iter_mut().enumerate() {
            // A lost message ends the test in a read timeout, which names no node.
            println!("node {listening_node} waits for the message of node {node}");
            assert_eq!([(); 7].map(|()| listener.read_line())[6], message);
        }
        for program in [node::program(), &previous()].into_iter().filter(|_| membership == Membership::Table) {
            let status = nodes.operate(program, node, &["status"]);
            assert!((0..3).all(|member| status.contains(&nodes.id(member))), "{status}");
        }
    }
}

/// Replaces the nodes in this order, then takes the first one back. Between the steps every node is written to and read from.
fn upgrade(membership: Membership, order: [usize; 3]) {
    println!("{membership:?}, {order:?}");
    let previous = previous();
    let mut nodes = Nodes::start(membership, &[(previous.as_str(), &[][..]); 3]);
    (0..3).for_each(|node| write(&nodes, node, node));
    let steps = order.map(|node| (node, node::program())).into_iter().chain([(order[0], previous.as_str())]);
    for (step, (replaced, program)) in (1..).zip(steps) {
        println!("node {replaced} becomes {program}");
        nodes.replace(replaced, program, &[]);
        (0..3).for_each(|node| write(&nodes, node, 3 * step + node));
        (0..3).for_each(|node| expect(&nodes, node, 3 * step + 3));
        expect_control_connections(&nodes, membership);
    }
    nodes.expect_all_frames_read();
}

/// Symptom: an upgrade, node by node, lost every key. Cause: nodes of two protocols refused each other. Cure: they agree on the lesser.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_of_a_list_in_any_order_loses_nothing() {
    [[0, 1, 2], [1, 2, 0], [2, 0, 1]].into_iter().for_each(|order| upgrade(Membership::List, order));
}

#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_of_a_member_table_in_any_order_loses_nothing() {
    [[0, 2, 1], [1, 0, 2], [2, 1, 0]].into_iter().for_each(|order| upgrade(Membership::Table, order));
}

/// Sets new keys and counts them in the ring, until `is_done`. Returns the keys.
fn load(mut client: Client, counter: &str, is_done: &AtomicBool) -> Vec<String> {
    let mut keys = Vec::new();
    assert_eq!(client.line(&format!("set {counter} 0 0 1\r\n0\r\n")), "STORED");
    while !is_done.load(Relaxed) {
        let batch = keys.len()..keys.len() + 16;
        for key in batch.clone().map(|number| format!("{counter}:{number}")) {
            client.send(
                format!("set {key} 0 0 {}\r\n{}\r\nincr {counter} 1\r\n", value_of(&key).len(), value_of(&key)).as_bytes(),
            );
            keys.push(key);
        }
        batch.for_each(|number| {
            assert_eq!([client.read_line(), client.read_line()], ["STORED".into(), (number + 1).to_string()])
        });
    }
    keys
}

#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_of_folders_under_load_loses_nothing() {
    const LOGGED: &[&str] = &["--durability", "everysec", "--memory_size", "512"];
    let mut nodes = Nodes::start(Membership::Table, &[(previous().as_str(), LOGGED); 3]);
    (0..3).for_each(|node| write(&nodes, node, node));
    let mut keys = Vec::new();
    for replaced in 0..3 {
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            let loads = [1, 2].map(|step| {
                let (client, counter) =
                    (nodes.connect((replaced + step) % 3), nodes.key_of(replaced, &format!("count{step}-")));
                scope.spawn(move || load(client, &counter, is_done))
            });
            // A failed replacement must end the load too.
            let replacement = scope.spawn(|| nodes.replace(replaced, node::program(), LOGGED)).join();
            is_done.store(true, Relaxed);
            loads.into_iter().for_each(|load| keys.extend(load.join().unwrap()));
            replacement.unwrap();
        });
        let mut client = nodes.connect(replaced);
        let recovered_count: usize = client.stat("storage", "recovered_items").parse().unwrap();
        assert!(recovered_count > ITEMS_COUNT, "node {replaced} has loaded {recovered_count} items from its folder");
        assert_eq!(client.stat("storage", "damaged_bytes"), "0");
    }
    println!("{} keys were written during the upgrade", keys.len());
    for node in 0..3 {
        expect(&nodes, node, 3);
        let mut client = nodes.connect(node);
        for keys in keys.chunks(ITEMS_COUNT) {
            let expected: Vec<_> = keys.iter().map(|key| (key.clone(), value_of(key))).collect();
            assert!(client.get_many(keys) == expected, "node {node} lacks some keys from {} on", keys[0]);
        }
    }
    nodes.expect_all_frames_read();
}

/// Nodes with kept keys flag the partitions that they send, and ask each other before they stand in. An older node knows neither.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_of_kept_keys_refills_an_older_node() {
    const KEPT: &[&str] = &["--database", "1=keep"];
    let previous = previous();
    let mut nodes = Nodes::start(Membership::List, &[(&previous, KEPT), (node::program(), KEPT), (node::program(), KEPT)]);
    (0..3).for_each(|node| write(&nodes, node, node));
    nodes.replace(0, &previous, KEPT);
    nodes.kill(2);
    expect(&nodes, 0, 3);
    (0..2).for_each(|node| write(&nodes, node, 3 + node));
    (0..2).for_each(|node| expect(&nodes, node, 5));
    nodes.expect_all_frames_read();
}

#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_lets_nodes_of_either_release_join_the_other() {
    let previous = previous();
    for programs in [[node::program(), &previous, node::program()], [&previous, node::program(), &previous]] {
        let nodes = Nodes::start(Membership::Table, &programs.map(|program| (program, &[][..])));
        (0..3).for_each(|node| write(&nodes, node, node));
        (0..3).for_each(|node| expect(&nodes, node, 3));
        nodes.expect_all_frames_read();
    }
}

#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_that_raises_max_item_size_breaks_no_link() {
    let mut nodes = Nodes::start(Membership::List, &[(node::program(), RAISED), (&previous(), &[])]);
    assert_eq!(set_long(&nodes, 0, &nodes.key_of(1, "long")), TOO_LARGE);
    let key = nodes.key_of(0, "long");
    assert_eq!(set_long(&nodes, 0, &key), TOO_LARGE, "it would have one copy only");
    nodes.replace(1, node::program(), RAISED);
    assert_eq!(set_long(&nodes, 0, &key), "STORED");
    nodes.replace(1, &previous(), &[]);
    expect_long(&nodes, &key);
    nodes.expect_all_frames_read();
}

#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_keeps_long_values_whatever_the_new_max_item_size() {
    let previous = previous();
    let mut nodes = Nodes::start(Membership::List, &[(previous.as_str(), RAISED); 2]);
    let keys = [0, 1].map(|node| nodes.key_of(node, "long"));
    keys.iter().for_each(|key| assert_eq!(set_long(&nodes, 0, key), "STORED"));
    for (node, program, options) in
        [(0, node::program(), &[][..]), (1, &previous, RAISED), (0, node::program(), RAISED), (1, node::program(), &[])]
    {
        nodes.replace(node, program, options);
        keys.iter().for_each(|key| expect_long(&nodes, key));
    }
    nodes.expect_all_frames_read();
}

/// A node of 0.1.0 would pass over the last word, and answer with the rank alone.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_answers_a_newer_command_rightly_or_with_an_error() {
    let nodes = Nodes::start(Membership::List, &[(node::program(), &[]), (&previous(), &[])]);
    let (key, mut client) = (nodes.key_of(1, "ranking"), nodes.connect(0));
    ask(&mut client, &["ZADD", &key, "5", "member"]);
    assert_eq!(ask(&mut client, &["ZRANK", &key, "member"]), ["0"]);
    let answer = client.line(&format!("ZRANK {key} member WITHSCORE\r\n"));
    assert!(answer == "*2" || answer == format!("-{NOT_SHARED}"), "{answer}");
}

/// A script that the older node would refuse halfway must not begin.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_runs_a_script_whole_or_not_at_all() {
    let nodes = Nodes::start(Membership::List, &[(node::program(), &[]), (&previous(), &[])]);
    let (keys, mut client) = ([0, 1].map(|node| nodes.key_of(node, "n")), nodes.connect(0));
    assert_eq!(client.line("SCRIPT LOAD return\r\n"), "$40");
    client.read_line();
    let answer =
        client.line(&format!("EVAL \"redis.call('incr',ARGV[1]) return redis.call('incr',ARGV[2])\" 0 {}\r\n", keys.join(" ")));
    assert!(answer == ":1" || answer == format!("-{NOT_SHARED}"), "{answer}");
    assert_eq!(client.line(&format!("EXISTS {}\r\n", keys.join(" "))), if answer == ":1" { ":2" } else { ":0" });
    nodes.expect_all_frames_read();
}

/// An older leader does not ask for a script that it lacks, so it must get the text with each request.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_of_ordered_databases_runs_scripts_at_leaders_of_either_release() {
    let options = &["--database", "2=ordered"][..];
    let nodes = Nodes::start(Membership::List, &[(node::program(), options), (&previous(), options), (&previous(), options)]);
    for address in (0..2).map(|node| nodes.id(node)) {
        let mut client = ordered::connect(&address);
        until(|| client.ask("DBSIZE").parse::<u32>().is_ok());
        ordered::a_pipeline_keeps_its_order_where_a_leader_lacks_a_script(&address);
    }
}

/// A release before 0.10.28 closes a link at the frame of a long key.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn upgrade_takes_long_keys_only_while_all_nodes_can_read_them() {
    let previous = previous();
    let mut nodes = Nodes::start(Membership::List, &[(node::program(), &[]), (node::program(), &[]), (&previous, &[])]);
    let set = |address: &str| Redis::connect(address).ask(&format!("SET {} v", "k".repeat(3000)));
    if set(&nodes.id(2)) == "OK" {
        return;
    }
    (0..3).for_each(|node| write(&nodes, node, node));
    until(|| set(&nodes.id(0)).ends_with("upgrade all nodes"));
    nodes.replace(2, node::program(), &[]);
    (0..3).for_each(|node| write(&nodes, node, 3 + node));
    until(|| (0..3).all(|node| set(&nodes.id(node)) == "OK"));
    long_keys::write(&mut Redis::connect(&nodes.id(0)));
    long_keys::expect(&mut Redis::connect(&nodes.id(2)));
    let mut client = Redis::connect(&nodes.id(0));
    (0..50).for_each(|number| assert_eq!(client.ask(&format!("SET {number:030000} v")), "OK"));
    // The ring settles after a step back, although that node gets none of its long keys.
    nodes.replace(2, &previous, &[]);
    (0..3).for_each(|node| expect(&nodes, node, 6));
    nodes.expect_all_frames_read();
}
