//! An operator at a ring of real nodes: what `pbcache ring` tells, begins, plans and refuses.
//!
//! Lives here: orders and their answers. Not here: what clients feel meanwhile (`changing`, `stories`).

use std::time::{Duration, Instant};

use support::ring::{Ring, value_of};

#[track_caller]
fn settled(ring: &Ring, nodes: &[usize]) {
    for &node in nodes {
        let (text, code) = ring.operate(node, &["wait", "settled", "60"]);
        assert_eq!((text.trim(), code), ("settled", 0), "node {node}");
    }
}

fn items(ring: &Ring, node: usize) -> u64 {
    ring.member(0, node)["items"].as_u64().unwrap_or_default()
}

/// The output of an order that succeeds.
#[track_caller]
pub fn obeyed(ring: &Ring, node: usize, words: &[&str]) -> String {
    let (text, code) = ring.operate(node, words);
    assert_eq!(code, 0, "{words:?}: {text}");
    text
}

#[track_caller]
pub fn refused(ring: &Ring, node: usize, words: &[&str], why: &str) {
    let (text, code) = ring.operate(node, words);
    assert!(code == 1 && text.starts_with("refused: ") && text.contains(why), "{words:?}: {code}: {text}");
    assert!(ring.json(node, words)["refused"].as_str().is_some_and(|text| text.contains(why)), "{words:?}");
}

/// More copies come to be, and then go again; who is asked does not matter; the figures are those of all nodes.
#[test]
#[ignore = "slow"]
fn redundancy_pace_and_zones_change_while_the_ring_runs() {
    let ring = Ring::joined_with(&["--cores", "1"], &[&["--zone", "a"], &["--zone", "a"], &["--zone", "b"]]);
    let mut client = ring.connect(0);
    let keys: Vec<String> = (0..3000).map(|number| format!("key{number}")).collect();
    keys.iter().for_each(|key| assert_eq!(client.set(key), "STORED"));
    // Figures are half a second old at most.
    std::thread::sleep(Duration::from_millis(700));
    let plan = ring.json(1, &["redundancy", "2", "--plan"]);
    let moves = plan["moves"]["items"].as_u64().unwrap();
    assert!(plan["done"].is_null() && (2400..3600).contains(&moves), "{plan}");
    assert_eq!(ring.json(2, &["status"])["redundancy"], 1, "a plan changes nothing");
    // Slowly, so that it can be seen on its way: no copy counts before all are there.
    obeyed(&ring, 2, &["pace", "20"]);
    assert!(obeyed(&ring, 1, &["redundancy", "2"]).contains("2 replicas"));
    let status = ring.json(0, &["status"]);
    assert_eq!(
        (&status["redundancy"], &status["redundancy_next"], &status["pace"]),
        (&1.into(), &2.into(), &20.into()),
        "{status}"
    );
    assert_eq!((&status["changes"][0]["kind"], &status["settled"]), (&"redundancy".into(), &false.into()), "{status}");
    refused(&ring, 1, &["weight", "3"], "the redundancy of the ring is under way");
    obeyed(&ring, 0, &["pace", "0"]);
    settled(&ring, &[0, 1, 2]);
    assert_eq!(ring.json(0, &["status"])["redundancy"], 2);
    std::thread::sleep(Duration::from_millis(700));
    let all: u64 = (0..3).map(|node| items(&ring, node)).sum();
    assert!(all >= 2 * keys.len() as u64, "{all} copies of {} items", keys.len());
    // Two zones: node 2 has a copy of everything, for it is alone in its zone.
    assert!(items(&ring, 2) >= keys.len() as u64);
    refused(&ring, 0, &["zone", &ring.id(2), "a"], "replicas would be in only 1 of the 2 zones");
    obeyed(&ring, 0, &["zone", &ring.id(1), "c"]);
    settled(&ring, &[0, 1, 2]);
    assert_eq!(ring.member(2, 1)["zone"], "c");
    assert_eq!(ring.connect(2).stat("ring", "1:zone"), "c");
    ring.expect_all(&[0, 1, 2], &keys);
    obeyed(&ring, 0, &["redundancy", "1"]);
    settled(&ring, &[0, 1, 2]);
    assert_eq!(ring.connect(1).stat("ring", "redundancy"), "1");
    ring.expect_all(&[0, 1, 2], &keys);
    let log = ring.json(0, &["log"]).to_string();
    assert!(
        ["pace 20", "redundancy 1 -> 1, to be 2", "redundancy 1 -> 2", "zone c"].iter().all(|line| log.contains(line)),
        "{log}"
    );
}

/// A step that could lose data is refused with a sentence, in each case, and done with --force.
#[test]
#[ignore = "slow"]
fn dangerous_steps_are_refused_with_a_sentence() {
    let ring = Ring::joined_with(&["--cores", "1", "--redundancy", "2"], &[&[], &[], &[]]);
    let id = |node: usize| ring.id(node);
    refused(&ring, 0, &["redundancy", "4"], "too few nodes (3) for 4 replicas");
    refused(&ring, 0, &["redundancy", "99"], "no number of replicas");
    refused(&ring, 0, &["remove", &id(2)], "answers: let it leave");
    refused(&ring, 0, &["remove", &id(0)], "is this node");
    refused(&ring, 0, &["remove", "nobody"], "is not in the ring");
    refused(&ring, 0, &["weight", &id(1), "0"], "0 is no weight");
    refused(&ring, 0, &["pace", "fast"], "fast is no pace");
    refused(&ring, 0, &["cancel"], "nothing of");
    refused(&ring, 0, &["zone", &"z".repeat(300)], "names beyond their bounds");
    // One after the other: a change waits while another one is under way, and can be taken back at any node.
    let mut client = ring.connect(0);
    (0..3000).for_each(|number| assert_eq!(client.set(&format!("key{number}")), "STORED"));
    obeyed(&ring, 0, &["pace", "10"]);
    obeyed(&ring, 0, &["weight", &id(1), "3"]);
    refused(&ring, 0, &["leave", &id(2)], "the weight of");
    assert_eq!(ring.member(0, 1)["weight_next"], 3);
    // Any node tells how far it is, and who holds it up.
    let change = change_under_way(&ring);
    let figure = |name: &str| change["transfer"][name].as_u64().unwrap();
    assert!(
        figure("items_done") < figure("items") && figure("bytes") > figure("items") && figure("partitions") > 0,
        "{change}"
    );
    assert!(change["items_per_second"].as_u64().is_some_and(|rate| rate <= 60), "{change}");
    assert!(change["blocked_by"].as_array().is_some_and(|nodes| !nodes.is_empty()), "{change}");
    assert_eq!(ring.connect(0).stat("transfer", "0:kind"), "weight");
    assert!(ring.connect(0).stat("transfer", "0:items_done").parse::<u64>().unwrap() > 0);
    // A plan tells, and changes nothing.
    let plan = obeyed(&ring, 2, &["cancel", "--plan"]);
    assert!(plan.contains("would stay as it is, with weight 1; ") && plan.contains("in vain"), "{plan}");
    let plan = obeyed(&ring, 2, &["pace", "20", "--plan"]);
    assert!(plan.contains("20 items a second; what is under way would take about"), "{plan}");
    let status = ring.json(2, &["status"]);
    assert_eq!((&status["pace"], ring.member(2, 1)["weight_next"].as_u64()), (&10.into(), Some(3)), "{status}");
    obeyed(&ring, 2, &["cancel"]);
    assert_eq!(ring.member(2, 1)["weight_next"], 1);
    refused(&ring, 0, &["cancel", "--plan"], "nothing of");
    assert!(obeyed(&ring, 1, &["pace", "default", "--plan"]).contains("--handoff_rate"));
    obeyed(&ring, 0, &["pace", "default"]);
    settled(&ring, &[0, 1, 2]);
    // One is away.
    ring.signal(2, libc::SIGSTOP);
    let mut client = ring.connect(0);
    (0..200).for_each(|number| _ = client.set(&format!("more{number}")));
    refused(&ring, 0, &["weight", "2"], "cannot be reached");
    let plan = ring.json(0, &["remove", &id(2), "--plan"]);
    assert_eq!(plan["moves"]["items_lost"], 0, "{plan}");
    ring.signal(2, libc::SIGCONT);
    settled(&ring, &[0, 1, 2]);
    // With two left, the next one would leave one copy of everything.
    obeyed(&ring, 0, &["leave", &id(2)]);
    assert!(ring.has_ended(2, Duration::from_secs(60)));
    settled(&ring, &[0, 1]);
    refused(&ring, 0, &["leave", &id(1)], "1 node would be left for 2 replicas");
    ring.kill(1);
    refused(&ring, 0, &["remove", &id(1)], "1 of 2 nodes can be reached");
    obeyed(&ring, 0, &["remove", &id(1), "--force"]);
    assert_eq!(ring.member(0, 1)["state"], "removed");
    assert_eq!(client.get("key7"), Some(value_of("key7")));
}

/// Nodes of 64 MB that are nearly full cannot take over a third one's share.
#[test]
fn a_node_that_would_be_too_full_is_named() {
    let ring = Ring::joined_with(&["--cores", "1"], &[&[], &[]]);
    let mut client = ring.connect(0);
    let value = "v".repeat(100_000);
    for number in 0..800 {
        assert_eq!(client.line(&format!("set big{number} 0 0 {}\r\n{value}\r\n", value.len())), "STORED");
    }
    std::thread::sleep(Duration::from_millis(700));
    let plan = ring.json(0, &["leave", &ring.id(1), "--plan"]);
    let full = plan["moves"]["nodes"][0]["full_percent"].as_f64().unwrap();
    assert!(full > 85.0 && plan["against"].to_string().contains("full, and evict items"), "{plan}");
    refused(&ring, 1, &["leave"], "% full, and evict items");
}

/// The first change of the ring as the third node tells it, once items have been moving for a second.
fn change_under_way(ring: &Ring) -> serde_json::Value {
    let begun = Instant::now();
    loop {
        let change = ring.json(2, &["status"])["changes"][0].clone();
        // A rate over the first moments tells of the first batch, not of the pace.
        let has_reached = |name: &str, least| change["transfer"][name].as_u64().is_some_and(|figure| figure >= least);
        if has_reached("items_done", 1) && has_reached("ms", 1000) {
            break change;
        }
        assert!(begun.elapsed() < Duration::from_secs(20), "{}", ring.operate(2, &["status"]).0);
    }
}
