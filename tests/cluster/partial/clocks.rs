//! Members whose system clocks jump, by `debugtime sSECONDS`.

use support::redis_server::Folder;
use support::ring::Ring;
use support::wait::until;

use super::{KEYS_COUNT, ask_all, data_dir};

const OPTIONS: [&str; 4] = ["--cores=1", "--redundancy=2", "--failure_timeout=2000", "--admin_port=0"];

fn step(ring: &Ring, node: usize, seconds: i64) {
    assert_eq!(ring.connect(node).line(&format!("debugtime s{seconds}\r\n")), "OK");
}

/// The node's time less ours, in whole minutes.
fn lead_minutes(ring: &Ring, node: usize) -> i64 {
    let time: f64 = ring.connect(node).stat("", "time").parse().unwrap();
    ((time - std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64()) / 60.0).round() as i64
}

/// Symptom: a clock that was an hour ahead for 4 s split its node off for an hour, and ended items early. Cause: the node gave versions
/// that the others refused. Cure: it follows a step only if most members do.
#[test]
fn one_wrong_clock_changes_nothing() {
    let ring = Ring::joined(3, &OPTIONS);
    assert_eq!(ask_all(&ring, 1, 0, "SET old EX 1800"), ["OK"; KEYS_COUNT]);
    step(&ring, 0, 3600);
    until(|| ring.node(0).log().contains("has jumped by +3600.0 s, unlike that of most members"));
    assert_eq!(ask_all(&ring, 0, 0, "SET wrong KEEPTTL GET"), ["old"; KEYS_COUNT]);
    assert_eq!(ring.connect(0).line("DBSIZE\r\n"), format!(":{KEYS_COUNT}"));
    step(&ring, 0, 0);
    assert_eq!(ask_all(&ring, 1, 0, "SET new GET"), ["wrong"; KEYS_COUNT]);
    assert_eq!(ask_all(&ring, 0, 0, "GET"), ["new"; KEYS_COUNT]);
    ring.settle(&[0, 1, 2]);
}

/// Symptom: when all clocks were set back, the nodes refused each other's versions.
#[test]
#[ignore = "slow"]
fn a_step_of_all_clocks_is_followed_and_the_ring_stays_one() {
    let folder = Folder::new();
    let mut ring = Ring::start(3, &[&OPTIONS[..], &["--durability=always", &data_dir(&folder)]].concat());
    for (minutes, value) in [(60, "ahead"), (0, "back")] {
        (0..3).for_each(|node| step(&ring, node, 60 * minutes));
        until(|| (0..3).all(|node| lead_minutes(&ring, node) == minutes));
        (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(60), "yes"));
        assert_eq!(ask_all(&ring, 0, 0, &format!("SET {value}")), ["OK"; KEYS_COUNT]);
        (1..3).for_each(|node| assert_eq!(ask_all(&ring, node, 0, "GET"), [value; KEYS_COUNT]));
    }
    ring.kill(0);
    ring.restart(0);
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(60), "yes"));
    assert_eq!(ask_all(&ring, 1, 0, "SET later"), ["OK"; KEYS_COUNT]);
    assert_eq!(ask_all(&ring, 0, 0, "GET"), ["later"; KEYS_COUNT]);
}
