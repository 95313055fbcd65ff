//! The promises of `--use` in a ring that has grown from a standalone node, and loses a node.
//!
//! Lives here: those. Not here: the defaults themselves (`node/uses`), queue libraries under faults (`clients/job_faults.py`).

use std::fs;

use support::redis::Redis;
use support::ring::Ring;

/// A standalone node gets `first`, and two more nodes join it.
fn grown(purpose: &str, first: &str, answer: &str) -> (Ring, String) {
    let folder = format!("{}/uses-{purpose}-{}-{}", env!("CARGO_TARGET_TMPDIR"), first.len(), std::process::id());
    _ = fs::remove_dir_all(&folder);
    let mut ring = Ring::found(&["--use", purpose, "--cores=2", "--memory_size=160", &format!("--data_dir={folder}/{{ip}}")]);
    assert_eq!(Redis::connect(&ring.id(0)).ask(first), answer);
    for node in 1..3 {
        ring.join(0, &[]);
        ring.settle(&[0, node]);
    }
    (ring, folder)
}

fn each(count: usize, command: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(command)).join("; ")
}

#[test]
#[ignore = "slow"]
fn a_cache_has_two_replicas_and_shows_all_keys_at_any_node() {
    let (ring, folder) = grown("cache", &each(50, |key| format!("SET k{key} {key}")), &each(50, |_| "OK".into()));
    let mut client = Redis::connect(&ring.id(1));
    assert_eq!(client.ask("DBSIZE"), "50");
    assert_eq!(ring.connect(1).stat("settings", "pbcache_placement"), "slots");
    ring.kill(0);
    assert_eq!(client.ask(&each(50, |key| format!("GET k{key}"))), each(50, |key| key.to_string()));
    drop(ring);
    _ = fs::remove_dir_all(folder);
}

#[test]
#[ignore = "slow"]
fn sessions_survive_a_node_and_expire_for_a_listener_at_any() {
    let (ring, folder) = grown("sessions", &each(50, |key| format!("SET k{key} {key} EX 600")), &each(50, |_| "OK".into()));
    let (mut client, mut listener) = (Redis::connect(&ring.id(1)), Redis::connect(&ring.id(2)));
    listener.ask("SUBSCRIBE __keyevent@0__:expired");
    client.ask(&each(20, |key| format!("SET short{key} 1 PX 500")));
    let expired: std::collections::BTreeSet<String> = (0..20).map(|_| listener.answer()).collect();
    assert_eq!(expired, (0..20).map(|key| format!("message __keyevent@0__:expired short{key}")).collect());
    ring.kill(0);
    assert_eq!(client.ask(&each(50, |key| format!("GET k{key}"))), each(50, |key| key.to_string()));
    drop(ring);
    _ = fs::remove_dir_all(folder);
}

#[test]
#[ignore = "slow"]
fn a_queue_gives_each_job_once_while_every_node_dies_in_turn() {
    let (mut ring, folder) = grown("queue", "RPUSH wait first", "1");
    let script =
        "local id = redis.call('incr', 'id') redis.call('hset', 'job:' .. id, 'f', 'v') return redis.call('rpush', 'wait', id)";
    let mut next = "first".to_string();
    for victim in 0..3 {
        let (mut producer, mut worker) =
            (Redis::connect(&ring.id((victim + 1) % 3)), Redis::connect(&ring.id((victim + 2) % 3)));
        ring.kill(victim);
        assert_eq!(producer.call(&["EVAL", script, "1", "id"]), "2");
        assert_eq!(worker.ask("BLMOVE wait active LEFT RIGHT 0"), next);
        next = (victim + 1).to_string();
        ring.come_back_or_join((victim + 1) % 3);
        ring.settle(&[victim, (victim + 1) % 3]);
    }
    assert_eq!(Redis::connect(&ring.id(0)).ask("LRANGE active 0 -1; LRANGE wait 0 -1; DBSIZE"), "first 1 2; 3; 6");
    drop(ring);
    _ = fs::remove_dir_all(folder);
}

/// The backlog is above the size from which snapshots are built on another thread, and loaded and saved in steps.
#[test]
#[ignore = "slow"]
fn a_long_backlog_survives_its_snapshots_a_lost_disk_and_a_crash_of_all_nodes() {
    let (mut ring, folder) = grown("queue", "LLEN wait", "0");
    let job = |number: usize| format!("{number:010000}");
    let mut client = Redis::connect(&ring.id(0));
    let push = |client: &mut Redis, first: usize| {
        let jobs: Vec<String> = (first..first + 20).map(job).collect();
        client.call(&["RPUSH", "wait"].into_iter().chain(jobs.iter().map(String::as_str)).collect::<Vec<_>>())
    };
    const LENGTH: usize = 980;
    (0..LENGTH).step_by(20).for_each(|first| assert_eq!(push(&mut client, first), (first + 20).to_string()));
    for first in (0..4 * LENGTH).step_by(20) {
        if first == 2 * LENGTH {
            ring.kill(2);
            fs::remove_dir_all(format!("{folder}/{}/ordered", ring.ip(2))).unwrap();
            ring.come_back_or_join(0);
        }
        assert!(client.ask("LPOP wait 20") == Vec::from_iter((first..first + 20).map(job)).join(" "), "{first}");
        assert_eq!(push(&mut client, first + LENGTH), LENGTH.to_string());
    }
    let aborted = client.call(&["EVAL", "redis.call('lpop', 'wait') while true do end", "1", "wait"]);
    assert_eq!(client.ask("LLEN wait"), LENGTH.to_string(), "{aborted}");
    ring.settle(&[0, 1, 2]);
    (0..3).for_each(|node| ring.kill(node));
    (0..3).for_each(|node| ring.restart(node));
    ring.settle(&[0, 1, 2]);
    let all = Vec::from_iter((4 * LENGTH..5 * LENGTH).map(job)).join(" ");
    for node in 0..3 {
        assert!(Redis::connect(&ring.id(node)).ask("READONLY; LRANGE wait 0 -1") == format!("OK; {all}"), "node {node}");
    }
    drop(ring);
    _ = fs::remove_dir_all(folder);
}
