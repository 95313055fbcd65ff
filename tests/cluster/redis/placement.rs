//! `--placement slots`: owners follow the slots, and cluster clients learn of changes.
//!
//! Lives here: rings with that option. Not here: real client libraries (`clients/python/cluster_clients.py`), equal shares (`slots`).

use support::redis::{Redis, Value};
use support::ring::Ring;
use support::wait::until;

const OPTIONS: [&str; 6] = ["--cores", "2", "--placement", "slots", "--redundancy", "2"];

/// The keys of a test, each with the address that `CLUSTER SLOTS` at a node names for it.
fn masters(ring: &Ring, node: usize) -> Vec<(String, String)> {
    let mut client = Redis::connect(&ring.id(node));
    let mut by_slot = Vec::new();
    for range in client.value(&[b"CLUSTER", b"SLOTS"]).into_list() {
        let [Value::Number(first), Value::Number(last), Value::List(master)] = &range.into_list()[..] else {
            panic!("a range")
        };
        let [host, Value::Number(port), ..] = &master[..] else { panic!("a master") };
        assert_eq!(*first as usize, by_slot.len(), "a gap or an overlap");
        by_slot.resize(*last as usize + 1, format!("{}:{port}", String::from_utf8_lossy(host.bytes())));
    }
    assert_eq!(by_slot.len(), 16_384);
    let with_master = |key: String| {
        let slot: usize = client.ask(&format!("CLUSTER KEYSLOT {key}")).parse().unwrap();
        (key, by_slot[slot].clone())
    };
    (0..400)
        .map(|number| if number % 4 == 0 { format!("{{user{number}}}:cart") } else { format!("key{number}") })
        .map(with_master)
        .collect()
}

fn keys_at(masters: &[(String, String)], address: &str) -> Vec<String> {
    masters.iter().filter(|(_, master)| master == address).map(|(key, _)| key.clone()).collect()
}

/// The masters, once a node lists so many.
fn await_masters(ring: &Ring, node: usize, count: usize) -> Vec<(String, String)> {
    until(|| Redis::connect(&ring.id(node)).ask("CLUSTER INFO").contains(&format!("cluster_size:{count}\r")));
    masters(ring, node)
}

fn forwarded_count(ring: &Ring, node: usize) -> u64 {
    let stats = ring.connect(node).stats("peers");
    stats.iter().filter(|(name, _)| name.ends_with("commands_forwarded")).map(|(_, count)| count.parse::<u64>().unwrap()).sum()
}

#[test]
fn a_cluster_client_reaches_the_owner_of_every_key_and_each_node_lists_its_own() {
    let ring = Ring::joined(3, &OPTIONS);
    let masters = await_masters(&ring, 0, 3);
    for node in 0..3 {
        let (mut client, mut own) = (Redis::connect(&ring.id(node)), keys_at(&masters, &ring.id(node)));
        assert!(own.len() > 90 && await_masters(&ring, node, 3) == masters);
        own.iter()
            .for_each(|key| assert_eq!(client.ask(&format!("SET {key} v; SELECT 3; INCR {key}; SELECT 0")), "OK; OK; 1; OK"));
        assert_eq!(forwarded_count(&ring, node), 0);
        let listed = |text: &str| std::collections::BTreeSet::from_iter(text.split(' ').map(String::from));
        own.sort();
        let scanned = client.ask("SCAN 0 COUNT 10000");
        assert_eq!(scanned.strip_prefix("0 ").map(listed), Some(listed(&own.join(" "))));
        assert_eq!(client.ask("KEYS *; DBSIZE"), format!("{}; {}", own.join(" "), own.len()));
    }
    let (mut plain, mut memcached) = (Redis::connect(&ring.id(0)), ring.connect(1));
    for (key, _) in &masters {
        assert_eq!((plain.ask(&format!("GET {key}")), memcached.get(key)), ("v".into(), Some("v".into())));
    }
    assert!(forwarded_count(&ring, 0) > 180);
}

#[test]
#[ignore = "slow"]
fn only_cluster_clients_are_redirected_after_a_join_and_after_a_return() {
    let mut ring = Ring::joined(2, &OPTIONS);
    let before = await_masters(&ring, 0, 2);
    let (own, foreign) = (keys_at(&before, &ring.id(0)), keys_at(&before, &ring.id(1)));
    // A new map is used for redirects after two seconds.
    std::thread::sleep(std::time::Duration::from_secs(4));
    let [mut following, mut asking, mut plain, mut one_key] = [0; 4].map(|_| Redis::connect(&ring.id(0)));
    own.iter().for_each(|key| assert_eq!(following.ask(&format!("SET {key} v")), "OK"));
    asking.ask("CLUSTER SLOTS");
    foreign[..1].iter().chain(&own).for_each(|key| assert_eq!(plain.ask(&format!("SET {key} v")), "OK"));

    let joiner = ring.join(0, &[]);
    ring.settle(&[0, 1, 2]);
    let after = await_masters(&ring, 0, 3);
    let moved = keys_at(&after, &ring.id(joiner)).into_iter().find(|key| own.contains(key)).unwrap();
    let (get, slot) = (format!("GET {moved}"), plain.ask(&format!("CLUSTER KEYSLOT {moved}")));
    let redirect = format!("MOVED {slot} {}", ring.id(joiner));
    until(|| following.ask(&get) == redirect);
    let transaction = asking.ask(&format!("MULTI; SET {moved} w; EXEC"));
    assert!(transaction.starts_with(&format!("OK; {redirect}; EXECABORT")), "{transaction}");
    assert_eq!(
        following.ask(&format!("GET {}", keys_at(&after, &ring.id(0)).iter().find(|key| own.contains(key)).unwrap())),
        "v"
    );
    assert_eq!([plain.ask(&get), one_key.ask(&get)], ["v", "v"]);

    ring.kill(joiner);
    assert_eq!(await_masters(&ring, 0, 2), before);
    until(|| following.ask(&get) == "v");
    ring.come_back_or_join(0);
    until(|| following.ask(&get) == redirect);
    assert_eq!(plain.ask(&get), "v");
}

#[test]
fn a_node_with_another_placement_is_refused() {
    let ring = Ring::found(&["--cores", "1", "--placement", "slots"]);
    for buckets in ["4096", "10000000"] {
        let (address, options) =
            (support::ports::addresses(1).remove(0), ["--cores", "1", "--join", &ring.id(0), "--buckets", buckets]);
        let log = match support::ring::start(&address, &options.map(String::from)) {
            Err(log) => log,
            Ok(mut node) => {
                until(|| !node.is_running());
                node.final_log()
            }
        };
        assert!(log.contains("--placement"), "{log}");
    }
}
