//! When a ring calls itself settled and a node ready, with real nodes that are killed, stand still, or refuse each other.
//!
//! Lives here: these stories. Not here: how nodes are started (`support::ring`), start and end of a process (`life`), nodes that have gone (`departures`).

mod departures;
mod full;
mod life;
mod log;
mod room;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use support::node::Node;
use support::ring::{PORT, Ring, addresses};
use support::wait::until;

const TWO_COPIES: [&str; 4] = ["--cores", "1", "--redundancy", "2"];
/// Long enough for anything here on a loaded machine.
const WAIT: Duration = Duration::from_secs(60);

/// Nodes with a member table. One that is started again joins the first.
fn joined(nodes: usize) -> Ring {
    let mut ring = Ring::joined(nodes, &TWO_COPIES);
    ring.options_of_all(&[&TWO_COPIES[..], &["--join", &ring.id(0)]].concat());
    ring
}

fn fill(ring: &Ring, node: usize) -> Vec<String> {
    let keys: Vec<String> = (0..200).map(|number| format!("key{number}")).collect();
    let mut client = ring.connect(node);
    keys.iter().for_each(|key| assert_eq!(client.set(key), "STORED"));
    keys
}

/// Both ways to ask say no every time, and come to name the node.
#[track_caller]
fn expect_waiting(ring: &Ring, asked: usize, missing: usize) {
    until(|| {
        let stats = ring.connect(asked).stats("handoff wait 0");
        assert_eq!(stats.last().unwrap(), &("settled".into(), "no".into()));
        let told = ring.json(asked, &["wait", "settled", "0"]);
        assert_eq!(told["settled"], false, "{told}");
        [&told["waits_for"].to_string(), &stats[stats.len() - 2].1].iter().all(|reasons| reasons.contains(&ring.id(missing)))
    });
}

#[track_caller]
fn expect_ready(ring: &Ring, node: usize) {
    assert_eq!(ring.operate(node, &["wait", "ready", "60"]), ("ready\n".into(), 0));
}

/// Symptom: a rolling restart lost a third of the keys, and each step said "settled". Cause: a node that was away was not waited for. Cure: every
/// member must answer, after the question was asked.
#[test]
#[ignore = "slow"]
fn a_ring_is_not_settled_while_a_member_is_down() {
    for mut ring in [joined(3), Ring::start(3, &TWO_COPIES)] {
        let keys = fill(&ring, 0);
        for node in [1, 2] {
            ring.settle(&[0]);
            ring.kill(node);
            expect_waiting(&ring, 0, node);
            expect_ready(&ring, 0);
            ring.restart(node);
        }
        assert_eq!(ring.connect(0).settled(60), "yes");
        // Its leases are still valid, and its links are open.
        ring.signal(1, libc::SIGSTOP);
        expect_waiting(&ring, 0, 1);
        ring.kill(1);
        ring.expect_all(&[0], &keys);
        ring.kill(2);
        ring.restart(2);
        expect_ready(&ring, 2);
    }
}

/// Symptoms: `same_view no` in a healthy ring, and a returned node shown as down in a settled one. Causes: the view was that of the handshake,
/// and gossip is slower than links. Cures: every report tells the view, and the answers of a settled ring count before gossip.
#[test]
fn a_settled_ring_shows_its_members_as_up_and_of_one_view() {
    let mut ring = joined(3);
    until(|| {
        let stats = ring.connect(0).stats("peers");
        stats.iter().filter(|(name, value)| name.ends_with(":same_view") && value == "yes").count() == 2
    });
    ring.kill(2);
    expect_waiting(&ring, 0, 2);
    ring.restart(2);
    until(|| {
        let status = ring.json(0, &["status"]);
        let is_up = |node: &serde_json::Value| node["reach"] == "up" || node["reach"] == "here";
        assert!(status["settled"] != true || status["nodes"].as_array().unwrap().iter().all(is_up), "{status}");
        status["settled"] == true
    });
}

/// Symptom: a node said "settled" while a second one refilled a third. Cause: it knew only its own debts. Cure: all members are asked.
#[test]
#[ignore = "slow"]
fn a_node_that_owes_nothing_waits_for_the_debts_of_others() {
    let mut ring = joined(3);
    let mut client = ring.connect(0);
    for key in (0..900).map(|number| format!("key{number}")) {
        if client.stats(&format!("where {key}")).iter().all(|(_, value)| !value.ends_with("(here)")) {
            assert_eq!(client.set(&key), "STORED");
        }
    }
    ring.settle(&[0]);
    assert_eq!(ring.operate(1, &["pace", "1"]).1, 0);
    ring.kill(2);
    ring.restart(2);
    assert_eq!(client.settled(2), "no");
    expect_waiting(&ring, 0, 2);
    assert_eq!(ring.operate(1, &["pace", "0"]).1, 0);
    ring.settle(&[0]);
}

/// Symptom: the founder, started again with the same options, called an empty ring of its own settled. Cause: it knew nobody, and nobody told it.
/// Cure: the others call owners that are away, and it joins them.
#[test]
fn a_founder_that_is_started_again_finds_its_ring() {
    let mut ring = joined(2);
    let keys = fill(&ring, 1);
    ring.settle(&[1]);
    ring.kill(0);
    ring.options_of_all(&TWO_COPIES);
    ring.restart(0);
    ring.settle(&[1, 0]);
    ring.kill(1);
    ring.expect_all(&[0], &keys);
}

/// Symptom: a rolling restart went on while the founder was still an empty ring of its own. Cause: only "settled" waited for the others' call.
/// Cure: "ready" does too.
#[test]
#[ignore = "slow"]
fn a_founder_that_is_started_again_is_ready_only_with_its_items() {
    let admin = (PORT + 1).to_string();
    let options = [&TWO_COPIES[..], &["--admin_ip", "{ip}", "--admin_port", &admin]].concat();
    let mut ring = Ring::found(&options);
    let host = ring.id(0).replace(&format!(":{PORT}"), "");
    until(|| readyz(&host).contains(" 200 "));
    ring.join(0, &[]);
    let keys = fill(&ring, 1);
    ring.settle(&[1]);
    ring.kill(0);
    // No call comes before the probes.
    ring.signal(1, libc::SIGSTOP);
    ring.restart(0);
    let answers = [ring.connect(0).line("GET /_/readyz HTTP/1.0\r\n\r\n"), readyz(&host)];
    ring.signal(1, libc::SIGCONT);
    assert!(
        answers.iter().all(|answer| answer.contains(" 503 ")) && answers[1].contains("may belong to a ring"),
        "{answers:?}"
    );
    until(|| ring.operate(0, &["wait", "ready", "5"]).1 == 0);
    ring.kill(1);
    ring.expect_all(&[0], &keys);
}

/// Symptom: `ring leave` right after a crash left one copy of everything. Cause: the links had not noticed yet. Cure: all owners are asked first.
#[test]
fn no_node_leaves_right_after_another_has_failed() {
    let ring = joined(3);
    ring.signal(1, libc::SIGSTOP);
    let (text, code) = ring.operate(2, &["leave"]);
    assert!(code == 1 && text.contains("cannot be reached"), "{text}");
}

/// Symptom: a front node of a lone node answered nothing, and none was ever ready. Cause: the lone node began no ring for it, and it waited for
/// leases that no front node gets. Cure: any other member begins the ring, and a front node needs only a link.
#[test]
fn a_front_node_is_ready_and_answers_with_one_owner_and_with_two() {
    let mut ring = Ring::found(&["--cores", "2"]);
    let front = ring.join(0, &["--front"]);
    expect_ready(&ring, front);
    ring.settle(&[front]);
    let keys = fill(&ring, front);
    ring.expect_all(&[0, front], &keys);
    let second = ring.join(0, &[]);
    ring.settle(&[second, front]);
    expect_ready(&ring, front);
    ring.kill(front);
    ring.settle(&[0]);
}

/// Symptom: `ring status` was refused by nodes of `--ringnode`. Cause: nobody took orders there. Cure: orders that only look are answered.
#[test]
fn an_explicit_list_tells_its_status() {
    let ring = Ring::start(2, &TWO_COPIES);
    fill(&ring, 0);
    until(|| {
        let other = ring.member(0, 1);
        other["items"] == 200 && other["reach"] == "up" && other["share"] == 50.0
    });
    ring.kill(1);
    let (text, code) = ring.operate(0, &["status"]);
    assert!(code == 0 && text.contains(&format!("not settled because\n  {} ", ring.id(1))), "{text}");
}

#[test]
fn a_node_is_named_without_option_and_port() {
    let ring = joined(2);
    let done = pbcache::node::tools::operator::run(["status".into(), ring.id(1)].into_iter());
    assert!(done.text.contains(&format!("\n{} is ", ring.id(1))), "{done:?}");
    let (text, code) = ring.operate(0, &["weight", ring.id(1).split(':').next().unwrap(), "3", "--force"]);
    assert!(code == 0 && text.starts_with(&format!("{} is to weigh 3", ring.id(1))), "{text}");
}

/// The way out of a ring whose release cannot live with this one.
#[test]
#[ignore = "slow"]
fn a_ring_is_copied_with_flags_and_expiry_and_newer_writes_stay() {
    let (old, new) = (Ring::start(2, &["--cores", "1"]), Ring::found(&["--cores", "1"]));
    let (keys, mut source, mut target) = (fill(&old, 0), old.connect(0), new.connect(0));
    for store in ["ms YSBiAP8= 1 b F7 T5000", "ms 100% 1 T2147000000", "ms newer 1"] {
        assert!(source.line(&format!("{store}\r\nx\r\n")).starts_with("HD"));
    }
    assert_eq!(target.set("newer"), "STORED");
    old.settle(&[0]);
    assert_eq!(new.json(0, &["copy", &old.id(1)])["copied"], 202);
    new.expect_all(&[0], &[keys, vec!["newer".into()]].concat());
    let mut left_s = |key: &str| target.line(&format!("mg {key} t\r\n"))["HD t".len()..].parse::<i64>().unwrap();
    assert!((4000..=5000).contains(&left_s("YSBiAP8= b")) && left_s("100%") > 3_000_000 && left_s("key1") == -1);
    assert_eq!(target.line("mg YSBiAP8= b f\r\n"), "HD f7");
    old.kill(0);
    let (text, code) = new.operate(0, &["copy", &old.id(1)]);
    assert!(code == 1 && text.contains(&old.id(0)) && text.contains("not complete"), "{text}");
}

/// The whole answer of `/readyz` at the address of a node.
fn readyz(address: &str) -> String {
    let mut stream = TcpStream::connect((address, PORT + 1)).unwrap();
    stream.write_all(format!("GET /readyz HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// A node of a list with these addresses, with an admin listener.
fn listed(address: &str, list: &[String], more: &[&str]) -> Node {
    let (list, admin) =
        (list.iter().map(|node| format!("{node}:{PORT}")).collect::<Vec<_>>().join(","), (PORT + 1).to_string());
    life::start(address, &[&["--ringnode", &list, "--admin_ip", address, "--admin_port", &admin], more].concat())
}

/// Symptom: nodes that refused each other all said "ready" and "settled". Cause: a refusal counted like a node that is down. Cure: readiness
/// needs a handshake with each member that listens.
#[test]
fn members_that_refuse_each_other_are_not_ready_but_strangers_change_nothing() {
    let places = addresses(3);
    let _first = listed(&places[0], &places[..2], &[]);
    let second = listed(&places[1], &places[..2], &["--buckets", "77"]);
    for place in &places[..2] {
        until(|| readyz(place).contains("--buckets"));
        assert!(readyz(place).contains(" 503 "));
        let (text, code) = support::ring::operate(&format!("{place}:{PORT}"), &["wait", "ready", "1"]);
        assert!(code == 1 && text.contains("not ready, not settled"), "{text}");
    }
    drop(second);
    until(|| readyz(&places[0]).contains(" 200 "));
    let _stranger = listed(&places[2], &places, &["--buckets", "77"]);
    until(|| readyz(&places[2]).contains("--buckets"));
    assert!(readyz(&places[0]).contains(" 200 "));
}

#[test]
fn a_member_of_the_first_release_is_named_and_another_server_is_only_absent() {
    let sentence = b"what came is no handshake of protocol 1; run the same version of pbcache on all nodes.";
    let refusal = [&(sentence.len() as u32 + 1).to_le_bytes()[..], &[0], sentence].concat();
    for (greeting, wanted) in [(refusal, "protocol 1"), (b"SSH-2.0-OpenSSH_9.6\r\n".to_vec(), " 200 ")] {
        let places = addresses(2);
        let listener = TcpListener::bind((places[1].as_str(), PORT)).unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let _ = stream.write_all(&greeting).and_then(|()| stream.read_to_end(&mut Vec::new()));
            }
        });
        let _node = listed(&places[0], &places, &[]);
        until(|| readyz(&places[0]).contains(wanted));
    }
}
