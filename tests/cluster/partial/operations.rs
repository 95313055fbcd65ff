//! A failed disk, a wrong option, a long absence and a restore: none may lose kept keys, or take healthy nodes along.

use std::collections::BTreeSet;
use std::time::Duration;

use support::redis::Redis;
use support::redis_server::Folder;
use support::ring::{PORT, Ring, addresses, start};
use support::wait::{until, within};

use super::{KEYS_COUNT, ask_all, data_dir, is_refusal};

const OPTIONS: [&str; 4] = ["--cores=1", "--redundancy=2", "--failure_timeout=2000", "--database=1=keep"];

/// Symptom: with one full disk, 29 % of the writes at healthy nodes failed until that node was killed.
#[test]
fn the_keys_of_a_node_whose_log_has_failed_fail_over() {
    let folder = Folder::new();
    let ring = Ring::joined(3, &[&OPTIONS[..], &["--durability=everysec", &data_dir(&folder)]].concat());
    let switches = folder.path().join(format!("{}.switches", ring.ip(2)));
    std::fs::create_dir_all(&switches).unwrap();
    std::fs::write(switches.join("fail"), "").unwrap();
    for node in 0..2 {
        until(|| {
            ask_all(&ring, node, 1, "SET 1") == ["OK"; KEYS_COUNT]
                && ring.node(node).log().contains("its log cannot be written")
        });
    }
    assert_eq!(ask_all(&ring, 0, 1, "INCR"), ["2"; KEYS_COUNT]);
    assert_eq!(ask_all(&ring, 1, 1, "INCR"), ["3"; KEYS_COUNT]);
    // Its own clients are served by the others.
    until(|| ask_all(&ring, 2, 0, "SET 1") == ["OK"; KEYS_COUNT]);
    assert_eq!(ask_all(&ring, 2, 1, "INCR"), ["4"; KEYS_COUNT]);
    std::fs::remove_file(switches.join("fail")).unwrap();
    ring.settle(&[0, 1, 2]);
    assert_eq!(ask_all(&ring, 2, 1, "INCR"), ["5"; KEYS_COUNT]);
}

/// Symptom: a rolling update that added an ordered database was refused, and then the old options did not start either.
#[test]
fn an_ordered_database_that_the_ring_has_refused_can_be_taken_back() {
    let folder = Folder::new();
    let data_dir = data_dir(&folder);
    let options = [&OPTIONS[..], &["--durability=always", &data_dir]].concat();
    let mut ring = Ring::joined(3, &options);
    assert_eq!(ask_all(&ring, 2, 1, "INCR"), ["1"; KEYS_COUNT]);
    ring.node(2).stop();
    // The ring would add an empty database.
    assert_eq!(ask_all(&ring, 0, 2, "INCR"), ["1"; KEYS_COUNT]);
    ring.options_of_all(&[&options[..], &["--database=2=ordered"]].concat());
    ring.restart(2);
    until(|| ask_all(&ring, 2, 0, "GET").iter().all(|reply| is_refusal(reply)));
    ring.node(2).stop();
    ring.options_of_all(&options);
    ring.restart(2);
    ring.settle(&[0, 1, 2]);
    assert_eq!(ask_all(&ring, 2, 1, "INCR"), ["2"; KEYS_COUNT]);
}

/// Symptom: one node that came back with another option made all nodes unready, but passed the probe on the clients' port itself.
#[test]
fn only_the_node_that_the_others_refuse_is_not_ready() {
    let mut ring = Ring::start(3, &OPTIONS);
    let is_ready = |ring: &Ring, node| ring.operate(node, &["wait", "ready", "1"]).1 == 0;
    let probe = |ring: &Ring, node| ring.connect(node).line("GET /_/readyz HTTP/1.0\r\nHost: localhost\r\n\r\n");
    until(|| (0..3).all(|node| is_ready(&ring, node) && probe(&ring, node).contains(" 200 ")));
    ring.node(2).stop();
    let list = format!("--ringnode={}", [0, 1, 2].map(|node| ring.id(node)).join(","));
    ring.options_of_all(&[&OPTIONS[..], &[&list, "--database=2=together"]].concat());
    ring.restart(2);
    assert!(!within(Duration::from_secs(1), || probe(&ring, 2).contains(" 200 ")));
    assert_eq!([0, 1, 2].map(|node| is_ready(&ring, node)), [true, true, false]);
}

/// Symptom: a node that its ring had refused since its start gave its clients misses and stale values, and took writes that nobody saw.
#[test]
fn a_node_that_its_ring_has_never_accepted_serves_only_when_the_others_are_gone() {
    let mut ring = Ring::start(3, &[&OPTIONS[1..], &["--cores=2"]].concat());
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(60), "yes"));
    ring.node(2).stop();
    let list = format!("--ringnode={}", [0, 1, 2].map(|node| ring.id(node)).join(","));
    ring.options_of_all(&[&OPTIONS[1..], &["--cores=2", &list, "--database=2=together"]].concat());
    ring.restart(2);
    until(|| ask_all(&ring, 2, 0, "GET").iter().all(|reply| is_refusal(reply)));
    for command in ["SET 1", "GET", "INCR", "DEL", "GET"] {
        let replies = ask_all(&ring, 2, 0, command);
        assert!(replies.iter().all(|reply| is_refusal(reply)), "{command}: {replies:?}");
    }
    (0..KEYS_COUNT).for_each(|key| assert!(ring.connect(2).line(&format!("mg k{key} v\r\n")).starts_with("SERVER_ERROR")));
    assert_eq!(ask_all(&ring, 0, 1, "INCR"), ["1"; KEYS_COUNT]);
    (0..2).for_each(|node| ring.kill(node));
    until(|| ask_all(&ring, 2, 0, "SET 1") == ["OK"; KEYS_COUNT]);
}

/// Symptom: two of five nodes were down for long. Both were removed, and with them a tenth of the kept keys.
#[test]
#[ignore = "slow"]
fn nobody_is_removed_while_kept_keys_have_no_replica() {
    let mut ring = Ring::joined(5, &[&OPTIONS[..], &["--removal_after=1"]].concat());
    let states = |ring: &Ring| [3, 4].map(|node| ring.member(0, node)["state"].as_str().unwrap().to_string());
    (3..5).for_each(|node| ring.kill(node));
    // Gossip needs about 8 s to call a node down.
    assert!(!within(Duration::from_secs(16), || states(&ring) != ["normal"; 2]));
    assert_eq!(ring.come_back_or_join(0), 3);
    until(|| states(&ring) == ["normal", "removed"]);
}

/// Symptom: a ring that was restored with `--adopt` was ready and settled with a third of its keys missing.
#[test]
fn an_adopted_folder_does_not_join_a_ring_unless_its_items_may_go() {
    let (folder, places) = (Folder::new(), addresses(2));
    let options = ["--cores=1", "--durability=always", &format!("--data_dir={}", folder.path().display())].map(String::from);
    let mut former = start(&places[0], &options).unwrap();
    assert_eq!(Redis::connect(&format!("{}:{PORT}", places[0])).ask("SET key 1"), "OK");
    former.stop();
    let ring = Ring::found(&["--cores=1"]);
    let restored = [&options[..], &["--adopt".into(), format!("--join={}", ring.id(0))]].concat();
    assert!(start(&places[1], &restored).unwrap_err().contains("--adopt would lose this folder's items"));
    let _joined = start(&places[1], &[restored, vec!["--allow_loss".into()]].concat()).unwrap();
    assert!(
        std::fs::read_dir(folder.path()).unwrap().any(|entry| entry
            .unwrap()
            .file_name()
            .to_string_lossy()
            .starts_with("aside-"))
    );
}

/// Symptom: a SCAN during which a node died missed a quarter of the keys. Cause: their heirs had been visited already.
#[test]
fn a_scan_finds_every_key_though_a_node_dies() {
    let ring = Ring::start(3, &OPTIONS);
    let keys: BTreeSet<String> = (0..600).map(|number| format!("key{number}")).collect();
    let mut client = Redis::connect(&ring.id(0));
    assert_eq!(client.ask(&format!("MSET {} 1", Vec::from_iter(keys.clone()).join(" 1 "))), "OK");
    let (mut cursor, mut seen) = (None::<String>, BTreeSet::new());
    while cursor.as_deref() != Some("0") {
        let reply = client.ask(&format!("SCAN {} COUNT 20", cursor.as_deref().unwrap_or("0")));
        let mut words = reply.split_whitespace().map(String::from);
        cursor = words.next();
        seen.extend(words);
        if seen.len() > 300 && !ring.has_ended(2, Duration::ZERO) {
            ring.kill(2);
            assert_eq!(ask_all(&ring, 0, 0, "EXISTS"), ["0"; KEYS_COUNT]);
        }
    }
    assert_eq!(seen, keys);
}

/// The larger node never evicts, so its items stay in use, and the smaller one evicts one of them for each that is restored.
#[test]
#[ignore = "slow"]
fn an_owner_with_less_memory_is_not_refilled_for_ever() {
    let ring = Ring::joined_with(&OPTIONS[..3], &[&["--memory_size=200"], &["--memory_size=16"]]);
    let (mut client, value) = (Redis::connect(&ring.id(0)), "v".repeat(4000));
    for key in 0..12_000 {
        assert_eq!(client.ask(&format!("SET k{key} {value}; STRLEN k{key}; GETRANGE k{key} 0 0")), "OK; 4000; v");
    }
    let evictions = || ring.connect(1).stat("", "evictions");
    assert_ne!(evictions(), "0");
    until(|| {
        let before = evictions();
        !within(Duration::from_millis(500), || client.ask("GET k0").is_empty() || evictions() != before)
    });
}

/// Symptom: an idle worker on one side of a split could erase the entries of the other side, if it polled in a transaction. Cause: on
/// copies of its keys, an empty poll still noted the consumer's time.
#[test]
fn an_empty_poll_on_copies_is_no_write_while_a_node_is_down() {
    let ring = Ring::start(2, &["--cores=2", "--redundancy=2", "--database=1=keep"]);
    ring.settle(&[0, 1]);
    let polls = "MULTI; XREADGROUP GROUP workers idle STREAMS jobs a b c d > > > > >; PING; EXEC";
    let mut clients = [0, 1].map(|database| {
        let mut client = Redis::connect(&ring.id(0));
        assert_eq!(client.ask(&format!("SELECT {database}")), "OK");
        for stream in ["jobs", "a", "b", "c", "d"] {
            assert_eq!(client.ask(&format!("XGROUP CREATE {stream} workers $ MKSTREAM")), "OK");
        }
        client
    });
    let mut watcher = Redis::connect(&ring.id(0));
    let mut is_write = |database: usize| {
        assert_eq!(watcher.ask(&format!("SELECT {database}; WATCH jobs")), "OK; OK");
        let replies = clients[database].ask(polls);
        assert!(replies.ends_with("PONG") && !replies.contains("ERR"), "{replies}");
        !watcher.ask("MULTI; PING; EXEC").ends_with("PONG")
    };
    for database in [0, 1] {
        is_write(database);
        // A poll in the same millisecond changes nothing.
        until(|| is_write(database));
    }
    ring.kill(1);
    until(|| ask_all(&ring, 0, 0, "SET 1") == ["OK"; KEYS_COUNT]);
    for database in [0, 1] {
        until(|| (0..50).all(|_| !is_write(database)));
    }
}
