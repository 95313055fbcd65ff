//! Longer stories of rings that change, with real nodes and clients at work: nodes die and stand still in the middle of a change.
//!
//! Every value that a client reads is checked, and in the end every acknowledged write must be there. `RING_STORIES=N` tells them with N times as
//! many items.
//!
//! Lives here: those stories. Not here: the plain ones (`changing`, `membership`), changes by the thousand (`simulation`).

use std::time::{Duration, Instant};

use support::random::Random;
use support::ring::Ring;
use support::wait::within;

use super::changing::{Load, nobody_feels, work_while};

const TWO_COPIES: [&str; 4] = ["--cores", "1", "--redundancy", "2"];

/// So many nodes, and items that they had before.
fn ring_with_items(nodes: usize, items: usize) -> (Ring, Vec<String>) {
    ring_with_options(nodes, items, &TWO_COPIES)
}

fn ring_with_options(nodes: usize, items: usize, options: &[&str]) -> (Ring, Vec<String>) {
    let ring = Ring::joined(nodes, options);
    let factor = std::env::var("RING_STORIES").map_or(1, |times| times.parse().expect("RING_STORIES is a number"));
    let mut client = ring.connect(0);
    let keys: Vec<String> = (0..items * factor).map(|number| format!("early{number}")).collect();
    keys.iter().for_each(|key| assert_eq!(client.set(key), "STORED"));
    (ring, keys)
}

/// Waits until a change is so far that data moves, and a part of it has.
#[track_caller]
fn until_half(ring: &Ring, asked: usize, node: usize) {
    let is_half = within(Duration::from_secs(60), || {
        ring.member(asked, node)["state"] == "syncing" && ring.member(asked, node)["items"].as_u64() >= Some(200)
    });
    assert!(is_half, "{}", ring.operate(asked, &["status"]).0);
}

/// Errors may come for a moment when a process dies, and never later.
#[track_caller]
fn only_just_after(load: &Load, died: Instant) {
    let last = load.wrong.iter().map(|(at, _)| at.saturating_duration_since(died)).max().unwrap_or_default();
    let before = load.wrong.iter().find(|(at, _)| *at < died);
    let ends = (load.wrong.first(), load.wrong.last());
    assert!(before.is_none() && last < Duration::from_secs(3), "errors go on for {last:?}: {ends:?}");
}

/// Two join at once, and leave again; nobody feels it.
#[test]
#[ignore = "slow"]
fn three_become_five_and_three_again() {
    let (mut ring, mut keys) = ring_with_items(3, 1000);
    keys.extend(nobody_feels(&mut ring, &[0, 1, 2], "five", |ring| {
        ring.join(0, &[]);
        ring.join(1, &[]);
        ring.settle(&[0, 1, 2, 3, 4]);
    }));
    ring.expect_all(&[3, 4], &keys);
    keys.extend(nobody_feels(&mut ring, &[0, 1, 2], "three", |ring| {
        assert_eq!(ring.operate(2, &["leave", &ring.id(3)]).1, 0);
        assert_eq!(ring.operate(2, &["leave", &ring.id(4), "--force"]).1, 0);
        assert!([3, 4].iter().all(|&node| ring.has_ended(node, Duration::from_secs(60))), "{}", ring.operate(0, &["status"]).0);
        ring.settle(&[0, 1, 2]);
    }));
    ring.expect_all(&[0, 1, 2], &keys);
}

/// An upgrade: one after the other ends as a service manager ends it, and starts again. Clients at the others get no error.
///
/// Symptom: an increment that was under way to the node that ended was answered that nobody knew whether it had been executed. Cause: that node
/// closed its links with answers owed. Cure: it finishes, tells the others to send nothing more, and they close the links when all is answered.
#[test]
#[ignore = "slow"]
fn all_are_restarted_one_after_the_other() {
    let (mut ring, mut keys) = ring_with_items(3, 1000);
    for node in 0..3 {
        let others: Vec<usize> = (0..3).filter(|&other| other != node).collect();
        ring.options_of_all(&[&TWO_COPIES[..], &["--join", &ring.id(others[0])]].concat());
        keys.extend(nobody_feels(&mut ring, &others, &format!("upgrade{node}-"), |ring| {
            ring.signal(node, libc::SIGTERM);
            assert!(ring.has_ended(node, Duration::from_secs(20)));
            ring.restart(node);
            ring.settle(&[0, 1, 2]);
        }));
    }
    ring.expect_all(&[0, 1, 2], &keys);
}

/// A node dies when it has a part of its share; it starts again, and joins.
#[test]
#[ignore = "slow"]
fn who_dies_while_it_joins_joins_again() {
    let (mut ring, mut keys) = ring_with_items(2, 3000);
    assert_eq!(ring.operate(0, &["pace", "100"]).1, 0);
    let mut died = Instant::now();
    let load = work_while(&mut ring, &[0, 1], "joiner", |ring| {
        ring.join(0, &[]);
        until_half(ring, 1, 2);
        died = Instant::now();
        ring.kill(2);
        assert_eq!(ring.operate(0, &["pace", "0"]).1, 0);
        ring.options_of_all(&[&TWO_COPIES[..], &["--join", &ring.id(1)]].concat());
        ring.restart(2);
        ring.settle(&[0, 1, 2]);
    });
    only_just_after(&load, died);
    keys.extend(load.stored);
    ring.expect_all(&[0, 1, 2], &keys);
    assert_eq!(ring.member(0, 2)["state"], "normal");
}

/// One of those that bring a new node its share is killed, while a third stands still for a while. With two copies nothing is lost.
#[test]
#[ignore = "slow"]
fn a_source_dies_while_another_node_joins() {
    let (mut ring, mut keys) = ring_with_items(3, 3000);
    assert_eq!(ring.operate(0, &["pace", "100"]).1, 0);
    let mut died = Instant::now();
    let load = work_while(&mut ring, &[0, 1], "source", |ring| {
        ring.join(0, &[]);
        until_half(ring, 1, 3);
        died = Instant::now();
        ring.kill(2);
        assert_eq!(ring.operate(0, &["pace", "0"]).1, 0);
        // The join ends without the dead node, though the ring is not settled.
        let (text, code) = ring.operate(3, &["wait", "ready", "120"]);
        assert_eq!(code, 0, "{text}");
    });
    only_just_after(&load, died);
    keys.extend(load.stored);
    ring.expect_all(&[0, 1, 3], &keys);
    ring.options_of_all(&[&TWO_COPIES[..], &["--join", &ring.id(1)]].concat());
    ring.restart(2);
    ring.settle(&[0, 1, 2, 3]);
    ring.expect_all(&[2], &keys);
}

/// An operator removes a node that runs: it ends, and stays out until it is started again.
#[test]
#[ignore = "slow"]
fn who_is_removed_by_an_operator_stays_out() {
    let (mut ring, keys) = ring_with_items(3, 1000);
    assert_eq!(ring.operate(0, &["remove", &ring.id(2), "--force"]).1, 0);
    assert!(ring.has_ended(2, Duration::from_secs(60)), "{}", ring.operate(0, &["status"]).0);
    ring.settle(&[0, 1]);
    std::thread::sleep(Duration::from_secs(1));
    assert!([0, 1].iter().all(|&node| ring.member(node, 2)["state"] == "removed"), "{}", ring.operate(1, &["status"]).0);
    ring.expect_all(&[0, 1], &keys);
    ring.options_of_all(&[&TWO_COPIES[..], &["--join", &ring.id(1)]].concat());
    ring.restart(2);
    ring.settle(&[0, 1, 2]);
    assert_eq!(ring.member(0, 2)["state"], "normal");
    ring.expect_all(&[2], &keys);
}

/// A node that was cut off for so long that the others have removed it finds that out. It begins anew, in the same process, and joins them.
#[test]
#[ignore = "slow"]
fn who_was_removed_for_its_silence_joins_again() {
    let (ring, keys) = ring_with_options(3, 1000, &[&TWO_COPIES[..], &["--removal_after", "3"]].concat());
    ring.signal(2, libc::SIGSTOP);
    let is_removed = within(Duration::from_secs(60), || ring.member(0, 2)["state"] == "removed");
    assert!(is_removed, "{}", ring.operate(0, &["status"]).0);
    ring.signal(2, libc::SIGCONT);
    let joined = |ring: &Ring| {
        let log = ring.json(0, &["log"]).to_string();
        log.contains("removed -> joining") && ring.member(0, 2)["state"] == "normal"
    };
    let has_joined = within(Duration::from_secs(60), || joined(&ring));
    assert!(has_joined, "{}", ring.operate(0, &["status"]).0);
    assert!(!ring.has_ended(2, Duration::from_millis(1)), "it is the same process");
    ring.settle(&[0, 1, 2]);
    ring.expect_all(&[0, 1, 2], &keys);
}

/// Longest wait for one change of many nodes on a machine that has hardly any time for them. It must end: how soon is not what is told here.
const PATIENCE: Duration = Duration::from_secs(300);

/// Tells a node to leave, and again where others seemed to be away for a moment.
#[track_caller]
fn let_leave(ring: &Ring, asked: usize, node: usize) {
    let begun = Instant::now();
    loop {
        let (text, code) = ring.operate(asked, &["leave", &ring.id(node)]);
        let is_going = || ["leaving", "left"].iter().any(|state| ring.member(asked, node)["state"] == *state);
        if code == 0 || is_going() {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{text}");
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Joins and leaves by seed, with values that are checked behind each: `RING_NODES`, `RING_CHANGES` and `RING_SEED` make it long.
#[test]
#[ignore = "slow"]
fn nodes_come_and_go_by_seed() {
    let number = |name: &str, default: usize| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let (nodes_max, changes, seed) = (number("RING_NODES", 4), number("RING_CHANGES", 4), number("RING_SEED", 1));
    let (mut ring, keys) = ring_with_items(2, 500);
    let (mut members, mut random) = (vec![0, 1], Random(seed as u64));
    let (begun, mut longest) = (Instant::now(), Duration::ZERO);
    for change in 0..changes {
        let at = Instant::now();
        // Towards many nodes first, then up and down.
        let joins =
            members.len() < 3 || (members.len() < nodes_max && random.below(nodes_max as u64) >= members.len() as u64 / 2);
        let place = random.below(members.len() as u64) as usize;
        if joins {
            let node = ring.come_back_or_join(members[place]);
            members.push(node);
        } else {
            let node = members.swap_remove(place);
            let_leave(&ring, members[0], node);
            assert!(ring.has_ended(node, PATIENCE), "change {change}: {}", ring.operate(members[0], &["status"]).0);
        }
        for &node in &members {
            let (text, code) = ring.operate(node, &["wait", "settled", &PATIENCE.as_secs().to_string()]);
            assert_eq!(code, 0, "change {change}, node {node}: {text}");
        }
        longest = longest.max(at.elapsed());
        let asked = members[random.below(members.len() as u64) as usize];
        ring.expect_all(&[asked], &keys);
    }
    println!("{changes} changes of up to {nodes_max} nodes in {:?}, the longest {longest:?}", begun.elapsed());
}
