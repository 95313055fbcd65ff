//! The image and the Compose file, without a container engine.
//!
//! Lives here: the start of `tests/packaging/image.py`. Not here: its checks.

use std::process::Command;

use support::node::program;
use support::process::RunToEnd;
use support::skip;

use super::epoll::as_in_docker;
use super::namespace::inside;

#[test]
#[ignore = "needs root and PyYAML"]
fn the_layer_of_the_dependencies_outlasts_changes_of_the_sources() {
    check("outline");
}

#[test]
#[ignore = "needs root and PyYAML"]
fn the_image_runs_a_healthy_node_as_its_user() {
    check("node");
}

#[test]
#[ignore = "needs root, PyYAML and redis-cli"]
fn the_image_takes_the_command_the_volume_and_the_checks_of_a_redis_service() {
    check("redis");
}

#[test]
#[ignore = "needs root and PyYAML"]
fn the_ring_of_the_compose_file_survives_a_kill_and_a_restart() {
    check("ring");
}

fn check(part: &'static str) {
    if !Command::new("python3").args(["-c", "import yaml"]).output().is_ok_and(|output| output.status.success()) {
        return skip::because("python3-yaml is not installed");
    }
    if Command::new("redis-cli").arg("--version").output().is_err() {
        return skip::because("redis-tools is not installed");
    }
    inside(part, move |_| {
        let mut script = as_in_docker(Command::new("python3"));
        script.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/packaging/image.py"), program(), part]);
        let output = script.env("CARGO", env!("CARGO")).run_to_end();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    });
}
