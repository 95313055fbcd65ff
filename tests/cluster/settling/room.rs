//! Rings of real nodes whose items may not be evicted: receivers without room or disk, owners that are down, and readiness after a restart.

use std::path::PathBuf;
use std::time::Duration;

use support::ring::{Client, PORT, Ring};
use support::wait::until;

use super::readyz;
use crate::changes::operator::{obeyed, refused};
use crate::redis::collections::{answer, ask, request};

const KEPT: [&str; 4] = ["--cores", "2", "--database", "1=keep"];

/// Holds the data folders of a ring, and the switches of their disks.
struct Root(PathBuf);

impl Root {
    fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("pbcache-room-{name}-{}", std::process::id())))
    }

    fn option(&self) -> String {
        format!("--data_dir={}/{{ip}}", self.0.display())
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn kept_client(ring: &Ring, node: usize) -> Client {
    let mut client = ring.connect(node);
    assert_eq!(ask(&mut client, &["SELECT", "1"]), ["OK"]);
    client
}

/// Counts the keys of which a command, sent for many at once, gives this answer.
fn count(client: &mut Client, keys: usize, words: &[&str], wanted: &str) -> usize {
    let mut found = 0;
    for chunk in (0..keys).collect::<Vec<_>>().chunks(50) {
        chunk.iter().for_each(|key| client.send(&request(&[&[words[0], &format!("k{key}")], &words[1..]].concat())));
        found += chunk.iter().filter(|_| answer(client, words) == [wanted]).count();
    }
    found
}

fn fill(ring: &Ring, keys: usize, value_bytes: usize) {
    assert_eq!(count(&mut kept_client(ring, 0), keys, &["SET", &"v".repeat(value_bytes)], "OK"), keys);
}

/// The change is held, both the status and the wait name the node and the cause, and every item can be read.
#[track_caller]
fn expect_held(ring: &Ring, receiver: usize, cause: &str, keys: usize) {
    let sentence = format!("{} {cause}", ring.id(receiver));
    until(|| ring.json(0, &["wait", "settled", "0"])["waits_for"].to_string().contains(&sentence));
    until(|| ring.json(receiver, &["status"])["changes"][0]["blocked_by"].to_string().contains(cause));
    assert_eq!(ring.operate(0, &["wait", "settled", "2"]).1, 1);
    assert_eq!(count(&mut kept_client(ring, 0), keys, &["EXISTS"], "1"), keys);
}

/// Symptom: a quarter of a kept database was gone after a small node had joined, and the ring said "settled". Cause: refused items counted as
/// delivered. Cure: the change is held, and says why.
#[test]
#[ignore = "slow"]
fn a_join_is_held_until_the_new_node_has_room_for_its_kept_items() {
    let mut ring = Ring::found(&KEPT);
    fill(&ring, 1000, 36_000);
    ring.join(0, &["--memory_size", "16"]);
    expect_held(&ring, 1, "has no room for items of", 1000);
    ring.kill(1);
    ring.options_of_all(&[&KEPT[..], &["--join", &ring.id(0)]].concat());
    ring.restart(1);
    ring.settle(&[1, 0]);
    assert_eq!(count(&mut kept_client(&ring, 1), 1000, &["EXISTS"], "1"), 1000);
}

#[test]
fn a_join_is_held_while_a_kept_item_is_too_long_for_the_new_node() {
    let mut ring = Ring::found(&[&KEPT[..], &["--max_item_size", "6m"]].concat());
    fill(&ring, 4, 5 << 20);
    ring.options_of_all(&KEPT);
    ring.join(0, &["--weight", "100", "--memory_size", "8", "--cores", "1"]);
    expect_held(&ring, 1, "has no room for items of", 4);
    obeyed(&ring, 0, &["cancel"]);
    ring.settle(&[0]);
    assert_eq!(count(&mut kept_client(&ring, 0), 4, &["EXISTS"], "1"), 4);
}

/// Symptom: `ring leave` lost 8 % of a kept database. Cause: its plan compared with 85 % of the memory, though kept items end at 75 %.
#[test]
#[ignore = "slow"]
fn a_leave_is_refused_where_kept_items_would_not_fit_and_held_if_it_is_forced() {
    let mut ring = Ring::found(&KEPT);
    ring.join(0, &[]);
    ring.settle(&[1]);
    fill(&ring, 5900, 8000);
    until(|| ring.member(0, 0)["items"].as_u64() > Some(0));
    refused(&ring, 0, &["leave"], "of its memory for keep databases");
    obeyed(&ring, 0, &["leave", "--force"]);
    expect_held(&ring, 1, "has no room for items of", 5900);
    obeyed(&ring, 0, &["cancel"]);
    ring.settle(&[0, 1]);
    assert_eq!(count(&mut kept_client(&ring, 1), 5900, &["EXISTS"], "1"), 5900);
}

/// A cache's items, too, are not dropped for a disk that takes none.
#[test]
#[ignore = "slow"]
fn a_change_is_held_while_the_disk_of_a_receiver_fails() {
    let root = Root::new("failing");
    let mut ring = Ring::found(&["--cores", "2", "--durability", "always", &root.option()]);
    ring.join(0, &[]);
    ring.settle(&[1]);
    fill(&ring, 500, 100);
    let switches = root.0.join(ring.id(1).replace(&format!(":{PORT}"), ".switches"));
    std::fs::create_dir_all(&switches).unwrap();
    std::fs::write(switches.join("fail"), "").unwrap();
    obeyed(&ring, 0, &["leave", "--force"]);
    let sentence = format!("{} cannot write items of {} to its disk", ring.id(1), ring.id(0));
    until(|| ring.json(0, &["wait", "settled", "0"])["waits_for"].to_string().contains(&sentence));
    assert_eq!((ring.operate(0, &["wait", "settled", "2"]).1, &ring.member(0, 0)["state"]), (1, &"leaving".into()));
    obeyed(&ring, 0, &["cancel"]);
    refused(&ring, 0, &["leave"], "cannot write to its disk");
}

/// Symptom: one RPUSH while the owner restarted replaced a whole durable list. Cause: a stand-in executed it on its miss.
#[test]
fn no_command_builds_on_a_kept_key_while_its_owner_is_down() {
    let root = Root::new("stand-in");
    let mut ring = Ring::found(&[&KEPT[..], &["--durability", "always", &root.option()]].concat());
    ring.join(0, &[]);
    ring.settle(&[1, 0]);
    let mut client = kept_client(&ring, 0);
    assert_eq!(count(&mut client, 40, &["RPUSH", "a", "b"], "2"), 40);
    ring.kill(1);
    until(|| ring.member(0, 1)["reach"] == "away");
    let is_absent = |key: &String| ask(&mut client, &["EXISTS", key]) == ["0"];
    let absent: Vec<String> = (0..40).map(|key| format!("k{key}")).filter(is_absent).collect();
    let mut first_line = |words: &[&str]| {
        client.send(&request(words));
        client.read_line()
    };
    for key in (0..40).map(|key| format!("k{key}")) {
        let wanted = if absent.contains(&key) { "-CLUSTERDOWN no node for this key could be reached" } else { ":3" };
        assert_eq!(first_line(&["RPUSH", &key, "c"]), wanted);
    }
    let script = "return redis.call('set', KEYS[1], redis.call('llen', KEYS[1]))";
    let key = absent[0].as_str();
    for words in
        [&["INCR", key][..], &["SET", key, "v", "NX"], &["EVAL", script, "1", key], &["LMOVE", key, "x", "LEFT", "LEFT"]]
    {
        assert!(first_line(words).starts_with("-CLUSTERDOWN"), "{words:?}");
    }
    assert_eq!(first_line(&["SET", &absent[1], "7"]), "+OK", "a write that replaces the value needs no witness");
    ring.restart(1);
    ring.settle(&[0, 1]);
    assert!(absent[2..].iter().all(|key| ask(&mut client, &["LLEN", key]) == ["2"]));
    assert_eq!([ask(&mut client, &["GET", &absent[1]]), ask(&mut client, &["RPUSH", key, "c"])], [["7"], ["3"]]);
}

/// Symptom: an RPUSH replaced one that was acknowledged while its node stood still. Cause: that node trusted its copy when the other owner was down.
#[test]
#[ignore = "slow"]
fn no_command_builds_on_a_kept_key_at_an_owner_that_has_stood_still_while_the_other_is_down() {
    let root = Root::new("standstill");
    let mut ring = Ring::found(&[&KEPT[..], &["--redundancy", "2", "--durability", "always", &root.option()]].concat());
    ring.join(0, &[]);
    ring.settle(&[1, 0]);
    assert_eq!(count(&mut kept_client(&ring, 0), 40, &["RPUSH", "a"], "1"), 40);
    ring.signal(1, libc::SIGSTOP);
    until(|| ring.member(0, 1)["reach"] == "away");
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!(count(&mut kept_client(&ring, 0), 40, &["RPUSH", "b"], "2"), 40);
    ring.kill(0);
    ring.signal(1, libc::SIGCONT);
    let mut client = kept_client(&ring, 1);
    for key in 0..40 {
        client.send(&request(&["RPUSH", &format!("k{key}"), "c"]));
        assert!(client.read_line().starts_with("-CLUSTERDOWN"), "k{key}");
    }
    ring.restart(0);
    ring.settle(&[0, 1]);
    assert_eq!(count(&mut client, 40, &["RPUSH", "c"], "3"), 40);
}

/// Symptom: a rolling restart that waited for `/readyz` kept 14 % of the items. Cause: the probe passed before the node had its items.
#[test]
#[ignore = "slow"]
fn a_restarted_node_is_ready_when_it_has_its_items_and_a_dead_one_makes_no_other_unready() {
    let admin = (PORT + 1).to_string();
    let options = ["--cores", "2", "--redundancy", "2", "--admin_ip", "{ip}", "--admin_port", &admin];
    let mut ring = Ring::found(&options);
    (1..3).for_each(|_| _ = ring.join(0, &[]));
    ring.settle(&[1, 2]);
    let hosts: Vec<String> = (0..3).map(|node| ring.id(node).replace(&format!(":{PORT}"), "")).collect();
    let says = |node: usize, status: &str| readyz(&hosts[node]).contains(status);
    (0..3).for_each(|node| until(|| says(node, " 200 ")));
    fill(&ring, 3000, 10);
    obeyed(&ring, 0, &["pace", "5"]);
    ring.kill(1);
    ring.options_of_all(&[&options[..], &["--join", &ring.id(0)]].concat());
    ring.restart(1);
    assert_eq!(ring.operate(1, &["wait", "ready", "2"]).1, 1);
    assert!(says(1, " 503 ") && says(1, "has not received its share") && says(0, " 200 ") && says(2, " 200 "));
    let probe = |node: usize| ring.connect(node).line("GET /_/readyz HTTP/1.0\r\n\r\n");
    assert!(probe(1).contains(" 503 ") && probe(0).contains(" 200 "));
    obeyed(&ring, 0, &["pace", "0"]);
    until(|| says(1, " 200 "));
    assert!(probe(1).contains(" 200 "));
    ring.kill(2);
    assert_eq!(count(&mut kept_client(&ring, 0), 3000, &["EXISTS"], "1"), 3000);
    assert!(says(0, " 200 ") && says(1, " 200 "));
}

/// Nodes of an explicit list make no links by themselves, so the probe must start the refill.
#[test]
fn a_probe_has_a_restarted_node_of_a_list_fetch_its_items() {
    let mut ring = Ring::start(2, &["--cores", "2", "--redundancy", "2"]);
    fill(&ring, 500, 10);
    ring.kill(1);
    ring.restart(1);
    until(|| ring.connect(1).line("GET /_/readyz HTTP/1.0\r\n\r\n").contains(" 200 "));
    ring.kill(0);
    assert_eq!(count(&mut kept_client(&ring, 1), 500, &["EXISTS"], "1"), 500);
}
