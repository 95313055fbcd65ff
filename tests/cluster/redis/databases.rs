//! Databases in a ring: their numbers and sizes, and those for queues, whose keys lie on one node and are never evicted.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use support::ring::{self, Client, Ring};

use super::collections::{ask, request};

fn client(ring: &Ring, node: usize) -> Client {
    let mut client = ring.connect(node);
    assert_eq!(ask(&mut client, &["SELECT", "1"]), ["OK"]);
    client
}

/// Without copies, the node that has all keys asks nobody: whoever is connected to it never hears that others came between.
#[test]
fn a_transaction_takes_effect_at_one_moment_where_all_of_its_keys_are() {
    let ring = Ring::start(2, &["--cores", "1", "--database", "1=together"]);
    let mut other = client(&ring, 0);
    for number in 0..50 {
        assert_eq!(ask(&mut other, &["SET", &format!("{{{number}}}"), "v"]), ["OK"]);
    }
    let items = [0, 1].map(|node| ring.connect(node).stat("", "curr_items"));
    let owner = items.iter().position(|items| items == "50").unwrap_or_else(|| panic!("{items:?}"));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut client = client(&ring, owner);
                for _ in 0..200 {
                    ask(&mut client, &["MULTI"]);
                    let keys = ["one", "two", "writtenbyothers"];
                    keys.into_iter().for_each(|key| assert_eq!(ask(&mut client, &["INCR", key]), ["QUEUED"]));
                    let counts = ask(&mut client, &["EXEC"]);
                    assert!(counts.len() == 3 && counts[0] == counts[1], "{counts:?}");
                }
            });
        }
        scope.spawn(|| {
            let mut client = client(&ring, owner);
            (0..2000).for_each(|_| _ = ask(&mut client, &["INCR", "writtenbyothers"]));
        });
    });
    let mut other = client(&ring, 1 - owner);
    assert_eq!(["one", "two"].map(|key| ask(&mut other, &["GET", key])), [["800"], ["800"]]);
    assert_eq!(ask(&mut other, &["RENAME", "one", "three"]), ["OK"]);
    assert_eq!(ask(&mut client(&ring, owner), &["EXISTS", "one", "three"]), ["1"]);
}

/// A command that cannot be atomic across nodes is counted, and refused where the operator says so.
#[test]
fn what_several_nodes_own_is_counted_or_refused() {
    let pairs = |tag: &str| (0..16).flat_map(|number| [format!("{tag}{number}"), "v".into()]).collect::<Vec<String>>();
    let store = |client: &mut Client, pairs: &[String]| {
        let words: Vec<&str> = ["MSETNX"].into_iter().chain(pairs.iter().map(String::as_str)).collect();
        ask(client, &words)
    };
    let count = |client: &mut Client| ask(client, &["INFO", "stats"]).concat().contains("cross_node_commands:1");
    let ring = Ring::start(2, &["--cores", "1"]);
    let mut client = ring.connect(0);
    assert_eq!(store(&mut client, &pairs("{a}")), ["1"]);
    assert!(!count(&mut client));
    assert_eq!(store(&mut client, &pairs("b")), ["1"]);
    assert!(count(&mut client));
    let ring = Ring::start(2, &["--cores", "1", "--disable_cross_node"]);
    let mut client = ring.connect(0);
    assert_eq!(store(&mut client, &pairs("{a}")), ["1"]);
    assert!(client.line(&format!("MSETNX {}\r\n", pairs("b").join(" "))).starts_with("-CROSSSLOT"));
    assert_eq!(ask(&mut client, &["EXISTS", "b0"]), ["0"]);
}

#[test]
#[ignore = "slow"]
fn what_is_kept_outlives_a_full_cache_and_the_node_that_has_answered() {
    const JOBS: usize = 500;
    let options = ["--cores", "1", "--redundancy", "2", "--memory_size", "8", "--database", "1=together,keep"];
    for dead in [0, 1] {
        let ring = Ring::start(2, &options);
        let (mut queue, mut cache) = (client(&ring, 0), ring.connect(0));
        let value = "v".repeat(1000);
        for number in 0..JOBS {
            assert_eq!(ask(&mut queue, &["SET", &format!("job{number}"), &value]), ["OK"]);
        }
        let page = "p".repeat(9000);
        for number in 0..2500 {
            assert_eq!(cache.line(&format!("set page{number} 0 0 9000\r\n{page}\r\n")), "STORED");
        }
        let evicted = [0, 1].map(|node| ring.connect(node).stat("", "evictions"));
        assert!(evicted.iter().all(|evicted| evicted != "0"), "{evicted:?}");
        ring.kill(dead);
        let mut queue = client(&ring, 1 - dead);
        let lengths = (0..JOBS).map(|number| ask(&mut queue, &["STRLEN", &format!("job{number}")]));
        assert_eq!(lengths.filter(|length| length[0] == "1000").count(), JOBS);
    }
}

/// Symptom: after SWAPDB on a lone node, a node that joined knew the databases by the old numbers, and showed other keys. Cause: only SWAPDB
/// in a ring was refused. Cure: the join is refused too, until the exchange is undone.
#[test]
fn a_node_with_exchanged_databases_gets_no_company() {
    let mut ring = Ring::found(&["--cores", "1"]);
    let mut first = client(&ring, 0);
    for command in [["SET", "key", "value"], ["SWAPDB", "0", "1"]] {
        assert_eq!(ask(&mut first, &command), ["OK"]);
    }
    let options = ["--cores", "1", "--join", &ring.id(0)].map(String::from);
    let refusal = ring::start(&ring::addresses(1)[0], &options).unwrap_err();
    assert!(refusal.contains("undo that with SWAPDB 0 1"), "{refusal}");
    assert_eq!(ask(&mut first, &["SWAPDB", "0", "1"]), ["OK"]);
    let second = ring.join(0, &[]);
    ring.settle(&[second, 0]);
    assert_eq!(ask(&mut client(&ring, second), &["GET", "key"]), ["value"]);
    assert!(first.line("SWAPDB 0 1\r\n").starts_with("-ERR SWAPDB is not possible in a ring"));
}

/// Symptom: DBSIZE was up to a third off while a node joined or left. Cause: each node chose the keys that it told of by its
/// own view, and also while it lacked them. Cure: all go by the view of the node that asks, and whole owners tell first.
#[test]
#[ignore = "slow"]
fn the_size_of_a_database_stays_exact_while_nodes_come_and_go() {
    const KEYS: usize = 3000;
    let mut ring = Ring::found(&["--cores", "1", "--redundancy", "2"]);
    (0..2).for_each(|_| _ = ring.join(0, &[]));
    ring.settle(&[2, 1, 0]);
    let (mut counter, is_over) = (client(&ring, 0), AtomicBool::new(false));
    counter.send(&(0..KEYS).flat_map(|number| request(&["SET", &format!("key{number}"), "v"])).collect::<Vec<u8>>());
    (0..KEYS).for_each(|_| assert_eq!(counter.read_line(), "+OK"));
    let sizes = std::thread::scope(|scope| {
        let count = || {
            let mut sizes = std::collections::BTreeSet::new();
            while !is_over.load(Relaxed) {
                sizes.insert(counter.line("DBSIZE\r\n"));
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
            sizes
        };
        let counting = scope.spawn(count);
        let changed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let fourth = ring.join(0, &["--node_id", "0"]);
            ring.settle(&[fourth, 0]);
            assert_eq!(ring.operate(0, &["leave", &ring.id(2)]).1, 0);
            ring.settle(&[0]);
        }));
        is_over.store(true, Relaxed);
        changed.map(|()| counting.join().unwrap()).unwrap()
    });
    assert_eq!(sizes.iter().filter(|size| size.starts_with(':')).collect::<Vec<_>>(), [&format!(":{KEYS}")], "{sizes:?}");
}
