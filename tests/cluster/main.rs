//! Rings of real nodes on loopback, with real clients: what happens when nodes die, stop, come back, or do not belong together.
//!
//! Each ring has loopback addresses of its own, so that tests run beside each other. Values name their keys. Every wait is bounded; nodes
//! are ended by their process ids.
//!
//! Lives here: stories with processes. Not here: faults by the thousand (`simulation`).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

mod changes;
mod crossing;
mod durable;
mod http;
mod loads;
mod long_answers;
mod misses;
mod near;
mod ordered;
mod overload;
mod partial;
mod partition;
mod records;
mod redis;
mod releases;
mod settings;
mod settling;
mod strangers;
mod tls;
mod upstream_writes;
mod users;
mod uses;
mod visits;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use support::ring::{Client, Ring, value_of};
use support::wait::{TIMEOUT, until, within};

/// Every key set on one node reads on every other, whichever door is used.
fn any_node_answers(nodes: usize, options: &[&str]) {
    let ring = Ring::start(nodes, options);
    let mut clients: Vec<Client> = (0..nodes).map(|node| ring.connect(node)).collect();
    for number in 0..200 {
        let key = format!("key{number}");
        assert_eq!(clients[number % nodes].set(&key), "STORED");
    }
    for number in 0..200 {
        let key = format!("key{number}");
        for client in &mut clients {
            assert_eq!(client.get(&key), Some(value_of(&key)), "text");
            assert_eq!(client.meta_get(&key), Some(value_of(&key)), "meta");
        }
    }
    for node in 0..nodes {
        let mut binary = ring.connect(node);
        for number in 0..50 {
            let key = format!("key{number}");
            assert_eq!(binary.binary_get(&key), Some(value_of(&key)), "binary");
        }
    }
    // Many keys at once, from everywhere, in the order in which they were asked for.
    let keys: Vec<String> = (0..100).map(|number| format!("key{number}")).collect();
    for client in &mut clients {
        let found = client.get_many(&keys);
        assert!(found.iter().map(|(key, _)| key).eq(keys.iter()) && found.iter().all(|(key, value)| *value == value_of(key)));
    }
    // A token read on one node is good on another, once.
    let token = clients[0].gets("key7").unwrap();
    assert_eq!(clients[1].gets("key7"), Some(token));
    assert_eq!(clients[1].line(&format!("cas key7 0 0 1 {token}\r\nx\r\n")), "STORED");
    assert_eq!(clients[2].line(&format!("cas key7 0 0 1 {token}\r\ny\r\n")), "EXISTS");
    assert_eq!(clients[0].line("set n 0 0 2\r\n41\r\n"), "STORED");
    assert_eq!(clients[1].line("incr n 1\r\n"), "42");
    assert_eq!(clients[2].line("append n 0 0 1\r\n0\r\n"), "STORED");
    assert_eq!(clients[0].get("n"), Some("420".into()));
    assert_eq!(clients[1].line("delete n\r\n"), "DELETED");
    assert_eq!(clients[2].get("n"), None);
    // A large value, and a flush of everything.
    let large = "z".repeat(300_000);
    assert_eq!(clients[0].line(&format!("set large 0 0 {}\r\n{large}\r\n", large.len())), "STORED");
    for client in &mut clients {
        assert_eq!(client.get("large").map(|value| value.len()), Some(300_000));
    }
    assert_eq!(clients[1].line("flush_all\r\n"), "OK");
    for client in &mut clients {
        assert!(client.get("key1").is_none() && client.get("large").is_none());
    }
    assert_eq!(clients[0].set("key1"), "STORED");
    assert_eq!(clients[2].get("key1"), Some(value_of("key1")));
}

#[test]
#[ignore = "slow"]
fn any_of_three_nodes_answers() {
    any_node_answers(3, &["--cores", "2"]);
}

#[test]
#[ignore = "slow"]
fn any_of_five_nodes_answers_with_two_copies() {
    any_node_answers(5, &["--cores", "1", "--redundancy", "2"]);
}

/// Writes keys in turn over some nodes until told to stop. What was acknowledged, and when errors came.
struct Writer {
    acknowledged: Vec<String>,
    errors: Vec<Instant>,
}

fn write_until(ring: &Ring, nodes: &[usize], prefix: &str, (stop, stored): (&AtomicBool, &AtomicUsize)) -> Writer {
    let mut clients: Vec<Client> = nodes.iter().map(|&node| ring.connect(node)).collect();
    let mut writer = Writer { acknowledged: Vec::new(), errors: Vec::new() };
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{prefix}{number}");
        let count = clients.len();
        match clients[number % count].set(&key).as_str() {
            "STORED" => {
                writer.acknowledged.push(key);
                stored.fetch_add(1, Ordering::Relaxed);
            }
            _ => writer.errors.push(Instant::now()),
        }
    }
    writer
}

/// A figure of `stats` over all nodes.
fn sum(clients: &mut [Client], name: &str) -> usize {
    clients.iter_mut().map(|client| client.stat("", name).parse::<usize>().unwrap()).sum()
}

/// The node that does what a client asks for tells it to those who watch, and counts it by prefix; those that get a copy do not.
#[test]
fn a_command_is_told_and_counted_once_in_the_ring() {
    const SETS: usize = 200;
    let ring = Ring::start(3, &["--cores", "2", "--redundancy", "2", "-D", ":"]);
    let mut watchers: Vec<Client> = (0..3).map(|node| ring.connect(node)).collect();
    watchers.iter_mut().for_each(|watcher| assert_eq!(watcher.line("watch mutations\r\n"), "OK"));
    let mut clients: Vec<Client> = (0..3).map(|node| ring.connect(node)).collect();
    for number in 0..SETS {
        assert_eq!(clients[0].set(&format!("told:{number}")), "STORED");
    }
    let are_sent = within(Duration::from_secs(20), || sum(&mut clients, "log_watcher_sent") >= SETS);
    assert!(are_sent, "{} lines", sum(&mut clients, "log_watcher_sent"));
    let mut keys = std::collections::BTreeSet::new();
    for (node, watcher) in watchers.iter_mut().enumerate() {
        for _ in 0..clients[node].stat("", "log_watcher_sent").parse::<usize>().unwrap() {
            let line = watcher.read_line();
            let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name)).unwrap().to_string();
            assert!(line.contains(" type=item_store ") && keys.insert(field("key=")), "{line}");
            // The client is connected to node 0; the others know it by that node only.
            assert_eq!(field("cfd=") == "0", node > 0, "{line}");
        }
    }
    assert_eq!(keys.len(), SETS);
    let mut counted = 0;
    for client in &mut clients {
        client.send(b"stats detail dump\r\n");
        let mut line = client.read_line();
        while line != "END" {
            let sets = line.strip_prefix("PREFIX told get 0 hit 0 set ").and_then(|rest| rest.strip_suffix(" del 0"));
            counted += sets.unwrap_or_else(|| panic!("{line}")).parse::<usize>().unwrap();
            line = client.read_line();
        }
    }
    assert_eq!(counted, SETS);
}

/// Symptom: `stats handoff wait` of an empty node of two cores that nobody asked anything after its start said no for ever. The story is told
/// in the simulator for many faults; here the links and the cores are real.
#[test]
#[ignore = "slow"]
fn a_node_that_nobody_asks_after_its_start_calls_itself_settled() {
    let mut ring = Ring::start(3, &["--cores", "2", "--redundancy", "2"]);
    for round in 0..6 {
        ring.kill(2);
        let mut client = ring.connect(0);
        (0..100).for_each(|number| assert_eq!(client.set(&format!("{round}:{number}")), "STORED"));
        ring.restart(2);
        // Nobody asks: that is the story.
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(ring.connect(2).settled(20), "yes", "restart {round}");
    }
}

#[test]
#[ignore = "slow"]
fn two_copies_outlive_a_node_and_then_another() {
    let mut ring = Ring::start(3, &["--cores", "2", "--redundancy", "2"]);
    let (stop, stored) = (AtomicBool::new(false), AtomicUsize::new(0));
    let mut killed = Instant::now();
    let writer = std::thread::scope(|scope| {
        let (ring, stop, stored) = (&ring, &stop, &stored);
        let writer = scope.spawn(move || write_until(ring, &[0, 1], "a", (stop, stored)));
        until(|| stored.load(Ordering::Relaxed) >= 500 || writer.is_finished());
        ring.kill(2);
        killed = Instant::now();
        // Longer than errors may come.
        std::thread::sleep(Duration::from_millis(2500));
        // A loaded machine needs longer for these writes.
        within(TIMEOUT, || stored.load(Ordering::Relaxed) > 1000 || writer.is_finished());
        stop.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    assert!(writer.acknowledged.len() > 1000, "{} writes only", writer.acknowledged.len());
    // 0.6 s where nothing else goes on; a loaded machine needs longer to be sure.
    let last = writer.errors.iter().map(|error| error.duration_since(killed)).max().unwrap_or_default();
    assert!(last < Duration::from_secs(2), "errors go on for {last:?}, {} in all", writer.errors.len());
    println!("{} writes, {} errors, the last one {last:?} after the kill", writer.acknowledged.len(), writer.errors.len());
    ring.expect_all(&[0, 1], &writer.acknowledged);
    // Empty, it comes back, and gets what it owns.
    ring.restart(2);
    assert_eq!(ring.connect(2).settled(60), "yes");
    assert_eq!(ring.connect(0).settled(60), "yes");
    assert_eq!(ring.connect(1).settled(60), "yes");
    assert!(ring.connect(2).stat("", "curr_items").parse::<usize>().unwrap() > writer.acknowledged.len() / 3);
    ring.kill(0);
    ring.expect_all(&[1, 2], &writer.acknowledged);
}

#[test]
#[ignore = "slow"]
fn a_node_that_stood_still_catches_up() {
    let ring = Ring::start(3, &["--cores", "1", "--redundancy", "2"]);
    let mut clients = [ring.connect(0), ring.connect(1)];
    let old: Vec<String> = (0..300).map(|number| format!("b{number}")).collect();
    old.iter().for_each(|key| assert_eq!(clients[0].set(key), "STORED"));
    ring.signal(2, libc::SIGSTOP);
    let end = Instant::now() + Duration::from_secs(10);
    let mut errors = 0;
    for round in 0.. {
        for (number, key) in old.iter().enumerate() {
            let told =
                clients[number % 2].line(&format!("set {key} 0 0 {}\r\n{key}={round}\r\n", format!("{key}={round}").len()));
            errors += usize::from(told != "STORED");
        }
        if Instant::now() > end {
            break;
        }
    }
    for key in &old[..100] {
        assert_eq!(clients[1].line(&format!("delete {key}\r\n")), "DELETED");
    }
    assert!(errors <= 8, "{errors} writes failed");
    ring.signal(2, libc::SIGCONT);
    // From the first moment on, nobody sees what it had before.
    let mut back = ring.connect(2);
    for (number, key) in old.iter().enumerate() {
        match back.get(key) {
            None => assert!(number < 100, "{key} is missing"),
            Some(value) => assert!(number >= 100 && value != value_of(key), "{key} is {value}"),
        }
    }
    assert_eq!(back.settled(30), "yes");
    assert_eq!(clients[0].settled(30), "yes");
    let pending: usize = clients[0].stat("handoff", "2:pending").parse().unwrap();
    assert_eq!(pending, 0);
    for node in 0..3 {
        let mut client = ring.connect(node);
        assert!(old[..100].iter().all(|key| client.get(key).is_none()));
        assert!(old[100..].iter().all(|key| client.get(key).is_some_and(|value| value.starts_with(&format!("{key}=")))));
    }
}

#[test]
#[ignore = "slow"]
fn with_one_copy_writes_for_an_absent_node_go_home() {
    let mut ring = Ring::start(3, &["--cores", "2"]);
    let keys: Vec<String> = (0..400).map(|number| format!("c{number}")).collect();
    let mut client = ring.connect(0);
    keys.iter().for_each(|key| assert_eq!(client.set(key), "STORED"));
    let own: Vec<String> =
        keys.iter().filter(|key| client.stat(&format!("where {key}"), "served_by") == ring.id(2)).cloned().collect();
    assert!(own.len() > 80, "{}", own.len());
    ring.signal(2, libc::SIGSTOP);
    // The first requests find out.
    for key in &own {
        client.line(&format!("set {key} 0 0 {}\r\nnew {key}\r\n", key.len() + 4));
    }
    let (deleted, kept) = own.split_at(20);
    for key in &own {
        assert_eq!(client.line(&format!("set {key} 0 0 {}\r\nnew {key}\r\n", key.len() + 4)), "STORED");
    }
    deleted.iter().for_each(|key| assert_eq!(client.line(&format!("delete {key}\r\n")), "DELETED"));
    for node in 0..2 {
        let mut client = ring.connect(node);
        assert!(kept.iter().all(|key| client.get(key) == Some(format!("new {key}"))), "readable from everywhere");
        assert!(deleted.iter().all(|key| client.get(key).is_none()));
    }
    ring.signal(2, libc::SIGCONT);
    assert_eq!(client.settled(30), "yes");
    assert_eq!(ring.connect(1).settled(30), "yes");
    assert_eq!(ring.connect(2).settled(30), "yes");
    for node in 0..3 {
        let mut client = ring.connect(node);
        assert!(kept.iter().all(|key| client.get(key) == Some(format!("new {key}"))), "at home, read on {node}");
        assert!(deleted.iter().all(|key| client.get(key).is_none()));
    }
    assert_eq!(ring.connect(0).stat("handoff", "2:pending"), "0");
    // A flush that it does not hear.
    ring.signal(2, libc::SIGSTOP);
    assert_eq!(client.line("flush_all\r\n"), "OK");
    ring.signal(2, libc::SIGCONT);
    let mut back = ring.connect(2);
    assert!(keys.iter().all(|key| back.get(key).is_none()), "what was flushed meanwhile does not return");
    // With one copy, what a node held is gone with it; the ring goes on.
    assert_eq!(client.set("c1"), "STORED");
    ring.kill(2);
    ring.restart(2);
    assert_eq!(ring.connect(2).set("c2"), "STORED");
    assert_eq!(ring.connect(1).get("c2"), Some(value_of("c2")));
}

#[test]
#[ignore = "slow"]
fn an_idle_ring_says_nothing() {
    let ring = Ring::start(3, &["--cores", "2", "--redundancy", "2"]);
    let mut client = ring.connect(0);
    for number in 0..100 {
        assert_eq!(client.set(&format!("k{number}")), "STORED");
    }
    // Words are kept fresh for a second after the last request.
    std::thread::sleep(Duration::from_secs(3));
    let sent = |client: &mut Client| client.stat("peers", "requests_sent").parse::<u64>().unwrap();
    let before = (0..3).map(|node| sent(&mut ring.connect(node))).sum::<u64>();
    std::thread::sleep(Duration::from_secs(2));
    let after = (0..3).map(|node| sent(&mut ring.connect(node))).sum::<u64>();
    assert_eq!(after, before, "requests between nodes while nobody asks for anything");
    assert_eq!(client.get("k1"), Some(value_of("k1")), "and it wakes up again");
}

/// The status line and the body of an answer of the admin listener.
fn admin_get(port: u16, path: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port)).unwrap(), String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes()).unwrap();
    stream.read_to_string(&mut answer).unwrap();
    format!("{} {}", &answer[9..12], answer.split_once("\r\n\r\n").unwrap().1)
}
