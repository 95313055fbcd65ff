//! Seeded random commands and scripts have the answers of redis-server, on one core, on four, and in a ring with two copies.
//!
//! Lives here: the nodes. Not here: the commands and their comparison (`tests/redis/`).

mod setups;

use std::process::Command;

use support::node::Node;
use support::process::RunToEnd;
use support::redis::Redis;
use support::ring::Ring;
use support::skip;
use support::wait::until;

use crate::flash::FlashFile;

fn compare(server: &Node, protocol: &str) {
    compare_groups(server, protocol, &["scripts", "libraries", "stream", "sort", "geo"]);
}

fn compare_groups(server: &Node, protocol: &str, groups: &[&str]) {
    if Command::new("redis-server").arg("--version").output().is_err() {
        return skip::because("redis-server is not installed");
    }
    for group in groups {
        let result = differ(&format!("--ours {} --only {group} --protocol {protocol}", server.address()));
        result.unwrap_or_else(|failure| panic!("{group}: {failure}"));
    }
}

/// Compares one stream of commands. The error is the script's output.
fn differ(options: &str) -> Result<(), String> {
    let mut command = Command::new("python3");
    command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/differ.py"), "--runs", "1", "--length", "600"]);
    let output = command.args(options.split(' ')).run_to_end();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into()) }
}

#[test]
#[ignore = "needs redis-server"]
fn one_core_answers_as_redis_does() {
    compare(&Node::start(&["--cores", "1"]), "3");
}

#[test]
#[ignore = "needs redis-server"]
fn four_cores_answer_as_redis_does() {
    compare(&Node::start(&["--cores", "4"]), "2");
}

#[test]
#[ignore = "needs redis-server"]
fn cold_values_answer_as_redis_does() {
    for (cores, protocol) in [("1", "3"), ("4", "2")] {
        let file = FlashFile::new();
        let groups = ["scripts", "sort", "string,keys,hash,list,set,zset,geo"];
        compare_groups(&file.start_cold(&["--cores", cores]), protocol, &groups);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_ring_answers_as_redis_does() {
    let ring = Ring::start(2, &["--cores", "1", "--redundancy", "2", "--admin_port", "0"]);
    until(|| Redis::connect(&ring.id(0)).ask("MSET a 1 b 1 c 1 d 1 e 1 f 1") == "OK");
    compare(&ring.node(0), "2");
}
