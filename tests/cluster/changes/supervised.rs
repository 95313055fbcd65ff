//! Rings whose nodes all get the same options from a supervisor: their founding, a leave that lasts, and a longer failure timeout.
//!
//! Lives here: `--expect_nodes` with lists of addresses, `--left_file`, `--failure_timeout`, `ring shrink`. Not here: names that resolve to
//! several addresses, and the chart (`tests/packaging/chart.py`).

use std::net::{TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use pbcache::membership::seal::{Kind, Seal};
use pbcache::node::options::{Config, Refusal};
use support::node::{Node, program};
use support::redis_server::Folder;
use support::ring::{Client, PORT, Ring, addresses, operate, value_of};
use support::wait::until;

use super::changing::work_while;

/// Several rounds of an election: a node that wrongly founds or joins has done so by then.
const GRACE: Duration = Duration::from_secs(2);

/// Nodes `n-0`, `n-1`, .. with a folder each. A start does not wait until the node listens.
struct Nodes {
    addresses: Vec<String>,
    ring: Ring,
    folder: Folder,
}

impl Nodes {
    fn new(count: usize) -> Self {
        let ring = Ring::unstarted(count);
        let addresses: Vec<String> = (0..count).map(|node| ring.id(node)).collect();
        Self { addresses, ring, folder: Folder::new() }
    }

    fn folder(&self, node: usize) -> PathBuf {
        self.folder.path().join(node.to_string())
    }

    /// `seen` are the nodes that `--join` leads to.
    fn start(&mut self, node: usize, seen: &[usize], expected_count: usize) {
        let joins: Vec<&str> = seen.iter().map(|&other| self.addresses[other].as_str()).collect();
        std::fs::create_dir_all(self.folder(node)).unwrap();
        let mut command = Command::new(program());
        command.current_dir(self.folder(node)).stdout(Stdio::null()).stderr(Stdio::null());
        command.args(["--ip", &self.addresses[node], "--node_id", &format!("n-{node}"), "--join", &joins.join(",")]);
        command.args(["--expect_nodes", &expected_count.to_string()]);
        command.args("--cores 1 --memory_size 16 --admin_port 0 --redundancy 2 --handoff_rate 0".split(' '));
        command.args("--data_dir data --durability snapshot --left_file left".split(' '));
        self.ring.insert(node, Node::launch(&mut command, PORT));
    }

    fn stop(&mut self, node: usize) {
        self.ring.node(node).stop();
    }

    fn listens(&self, node: usize) -> bool {
        TcpStream::connect(&self.addresses[node]).is_ok()
    }

    /// The nodes run, and do not listen.
    #[track_caller]
    fn expect_waiting(&mut self, nodes: &[usize]) {
        sleep(GRACE);
        for &node in nodes {
            assert!(self.ring.node(node).is_running(), "node {node} has ended");
            assert!(!self.listens(node), "node {node} listens");
        }
    }

    /// The id of the one ring that these nodes form.
    #[track_caller]
    fn expect_ring(&self, nodes: &[usize]) -> String {
        let status = |node: usize| {
            let (text, _) = operate(&self.addresses[node], &["status", "--json"]);
            serde_json::from_str::<serde_json::Value>(&text).unwrap()
        };
        let has_all = |node: &usize| {
            let status = status(*node);
            let owners = status["nodes"].as_array().into_iter().flatten().filter(|member| member["state"] == "normal");
            owners.count() == nodes.len() && status["settled"] == true
        };
        until(|| nodes.iter().all(has_all));
        status(nodes[0])["ring"].to_string()
    }

    fn connect(&self, node: usize) -> Client {
        self.ring.connect(node)
    }

    fn fill(&self, node: usize) {
        let mut client = self.connect(node);
        keys().for_each(|key| assert_eq!(client.set(&key), "STORED"));
    }

    #[track_caller]
    fn expect_items(&self, node: usize) {
        let mut client = self.connect(node);
        keys().for_each(|key| assert_eq!(client.get(&key), Some(value_of(&key))));
    }
}

fn keys() -> impl Iterator<Item = String> {
    (0..200).map(|number| format!("key{number}"))
}

/// Symptom: nodes with the same `--join` all waited for ever. Cause: none of them might found a ring. Cure: `--expect_nodes`.
#[test]
#[ignore = "slow"]
fn a_ring_is_founded_once_and_never_beside_a_silent_member() {
    let (mut nodes, all) = (Nodes::new(3), [0, 1, 2]);
    // More nodes than expected: the two would be enough.
    all[..2].iter().for_each(|&node| nodes.start(node, &all, 2));
    nodes.expect_waiting(&[0, 1]);
    nodes.start(2, &all, 2);
    let ring = nodes.expect_ring(&all);

    all.iter().for_each(|&node| nodes.stop(node));
    for node in [0, 1] {
        std::fs::remove_dir_all(nodes.folder(node)).unwrap();
        nodes.start(node, &all, 2);
    }
    nodes.expect_waiting(&[0, 1]);
    nodes.start(2, &all, 2);
    assert_eq!(nodes.expect_ring(&all), ring);
}

#[test]
fn nodes_that_see_too_few_or_different_addresses_found_nothing() {
    let mut nodes = Nodes::new(5);
    // Node 0 is first of its two addresses, and so is node 1.
    nodes.start(0, &[0, 2], 2);
    nodes.start(1, &[1, 2], 2);
    nodes.start(2, &[0, 1, 2], 2);
    // The greater count applies.
    nodes.start(3, &[3, 4], 2);
    nodes.start(4, &[3, 4], 3);
    nodes.expect_waiting(&[0, 1, 2, 3, 4]);
    nodes.stop(4);
    nodes.start(4, &[3, 4], 2);
    nodes.expect_ring(&[3, 4]);
}

/// The test is the second node, and so holds the bytes of the election, which nodes of different releases must share.
#[test]
#[ignore = "slow"]
fn only_a_whole_answer_of_the_present_round_counts() {
    let mut nodes = Nodes::new(2);
    let socket = UdpSocket::bind(&nodes.addresses[1]).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let seal =
        Seal::new(None, "pbcache", pbcache::key::routing_hash(format!("pbcache {}", nodes.addresses.join(", ")).as_bytes()));
    let answer = |spoil: fn(&mut Vec<u8>)| {
        let (mut bytes, now_ms) = ([0; 100], UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
        let Ok((count, source)) = socket.recv_from(&mut bytes) else { return false };
        // Gossip begins only with a second member, so this is a question.
        let (_, question) = seal.open(&bytes[..count], now_ms).unwrap();
        assert_eq!((question.len(), question[0], &question[9..13]), (22, 0, &[1, 0, 0, 0][..]));
        let mut answer = [&[1], &question[1..13], &[7; 8], &[0]].concat();
        spoil(&mut answer);
        socket.send_to(&seal.close(Kind::Digest, &answer, now_ms), source).is_ok()
    };
    nodes.start(0, &[0, 1], 2);
    // Another round, an address that was not asked, too short, too long.
    let spoilers: [fn(&mut Vec<u8>); 4] =
        [|body| body[1] ^= 1, |body| body[12] = 9, |body| body.truncate(21), |body| body.push(0)];
    spoilers.into_iter().for_each(|spoil| until(|| answer(spoil)));
    nodes.expect_waiting(&[0]);
    until(|| {
        answer(|_| ());
        nodes.listens(0)
    });
}

#[test]
#[ignore = "slow"]
fn a_ring_of_one_keeps_its_items_when_it_restarts_with_a_higher_count() {
    let mut nodes = Nodes::new(2);
    nodes.start(1, &[1], 1);
    let ring = nodes.expect_ring(&[1]);
    nodes.fill(1);
    nodes.stop(1);
    [0, 1].iter().for_each(|&node| nodes.start(node, &[0, 1], 2));
    assert_eq!(nodes.expect_ring(&[0, 1]), ring);
    nodes.expect_items(0);
}

/// Symptom: a node that had left ended, was restarted by its supervisor, and joined again. Cure: `--left_file`.
#[test]
#[ignore = "slow"]
fn a_node_that_has_left_stays_out_while_its_file_exists() {
    let (mut nodes, all) = (Nodes::new(3), [0, 1, 2]);
    let shrink = |nodes: &Nodes, counts: [&str; 2]| operate(&nodes.addresses[0], &["shrink", "n-", counts[0], counts[1], "60"]);
    assert_eq!(shrink(&nodes, ["3", "3"]).1, 0, "an upgrade that repairs a ring is not held up");
    assert_eq!(operate(&nodes.addresses[0], &["shrink", "n-", "3", "2", "0"]).1, 1, "silence is no success");
    all.iter().for_each(|&node| nodes.start(node, &all, 3));
    nodes.expect_ring(&all);
    nodes.fill(0);
    let (text, code) = shrink(&nodes, ["3", "1"]);
    assert!(code == 1 && text.contains("would be left for 2 replicas"), "{text}");
    let (text, code) = operate(&nodes.addresses[0], &["shrink", "m-", "3", "2"]);
    assert!(code == 1 && text.contains("no id is m-"), "{text}");
    nodes.expect_ring(&all);

    // The ring knows of more nodes than the caller.
    assert_eq!(shrink(&nodes, ["2", "2"]), ("done\n".into(), 0));
    until(|| !nodes.listens(2));
    nodes.expect_waiting(&[2]);
    nodes.stop(2);
    nodes.start(2, &all, 2);
    nodes.expect_waiting(&[2]);
    nodes.expect_ring(&[0, 1]);
    nodes.expect_items(0);

    std::fs::remove_file(nodes.folder(2).join("left")).unwrap();
    nodes.expect_ring(&all);
    nodes.expect_items(2);
}

#[test]
#[ignore = "slow"]
fn a_longer_failure_timeout_is_waited_for_and_may_differ_between_nodes() {
    let patient: &[&str] = &["--failure_timeout", "2000"];
    let mut ring = Ring::joined_with(&["--cores", "1", "--redundancy", "2"], &[patient, &[], patient]);
    // The founder gets its part of the ring later than a node that joins, and in another way.
    for node in [0, 2] {
        let mut client = ring.connect(node);
        assert_eq!(client.stat("settings", "pbcache_failure_timeout"), "2000");
        let key = keys().find(|key| client.stat(&format!("where {key}"), "served_by") == ring.id(1)).unwrap();
        assert_eq!(client.set(&key), "STORED");
        ring.signal(1, libc::SIGSTOP);
        let begun = Instant::now();
        assert_eq!(client.get(&key), Some(value_of(&key)));
        // A busy machine only makes it longer.
        assert!(begun.elapsed() > Duration::from_millis(1500), "{:?}", begun.elapsed());
        ring.signal(1, libc::SIGCONT);
        ring.settle(&[node]);
    }
    // Node 1 gives node 2 up during the pause, and node 0 does not.
    let load = work_while(&mut ring, &[0, 1], "mixed", |ring| {
        ring.signal(2, libc::SIGSTOP);
        sleep(Duration::from_millis(1200));
        ring.signal(2, libc::SIGCONT);
    });
    // A write may end with an error. No read may be stale, and no increment lost or doubled.
    let wrong: Vec<_> = load.wrong.iter().filter(|(_, what)| !what.contains("SERVER_ERROR")).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
    ring.settle(&[0]);
    ring.expect_all(&[0, 1, 2], &load.stored);
}

#[test]
fn options_that_do_not_fit_together_are_refused() {
    for (line, part) in [
        ("--expect_nodes 3", "needs --join"),
        ("--expect_nodes 3 --join a --ringnode b", "two ways"),
        ("--expect_nodes 3 --join a --front", "proxy node"),
        ("--expect_nodes 0 --join a", "--expect_nodes"),
        ("--left_file left", "needs --join"),
        ("--failure_timeout 499", "500"),
        ("--failure_timeout 2001", "2000"),
    ] {
        let parsed = Config::parse(line.split(' ').map(String::from), 1);
        assert!(matches!(&parsed, Err(Refusal::Wrong(sentence)) if sentence.contains(part)), "{line}: {parsed:?}");
    }
    let options = ["--join", "127.0.0.1:1", "--left_file", "/nonexistent/left"].map(String::from);
    assert!(support::ring::start(&addresses(1)[0], &options).unwrap_err().contains("cannot be written"));
}
