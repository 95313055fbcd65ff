//! Nodes as containers and systemd run them: a network of their own, DNS names, quotas, a folder, a time to stop.
//!
//! Lives here: those surroundings, and the files in `packaging/` that describe them. Not here: how they are made up (`namespace`).

use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use pbcache::limits::LEAVE_DRAIN_MS_MAX;
use support::node::{Client, Node, command, program};
use support::ports::free_port;
use support::wait::until;

use super::namespace::inside;
use super::{allowed_calls, allowing, filtered};
use crate::process::output_of;

/// Symptom: in a container no DNS name resolved, a node with `--data_dir` did not start, and `shutdown` did nothing. Cause: the profile
/// lacked `sendmmsg`, `mkdir`, `fsync` and `kill`. Cure: it has them.
#[test]
#[ignore = "needs root"]
fn under_the_profile_nodes_join_by_name_keep_their_table_and_shut_down() {
    inside("names", |namespace| {
        namespace.raise_loopback();
        namespace.serve_names();
        let start = |port: u16, more: &[&str]| {
            let mut node = command(port, &["--cores", "1", "--enable_shutdown", "--advertise", &format!("cache.test:{port}")]);
            node.args(more).arg("--data_dir").arg(namespace.folder.join(port.to_string()));
            filtered(&mut node, allowing(&allowed_calls()));
            // A node that cannot resolve its seed never prints its first line, so that line is not awaited.
            Node::launch(node.stderr(Stdio::null()), port)
        };
        let mut nodes = [start(11211, &[]), start(11212, &["--join", "cache.test"])];
        until(|| nodes.iter().all(|node| std::net::TcpStream::connect(node.address()).is_ok()));
        for node in nodes.iter_mut().rev() {
            assert!(namespace.folder.join(node.port.to_string()).read_dir().unwrap().next().is_some());
            node.connect().send("shutdown\r\n");
            assert_eq!(node.wait(Duration::from_secs(30)), Some(0));
        }
    });
}

/// Symptom: a node did not start without loopback, or with `--port 11280`. Cause: the default admin address was given up only where another
/// process had it. Cure: it is given up for any reason.
#[test]
#[ignore = "needs root"]
fn the_default_admin_address_never_prevents_a_start() {
    inside("admin", |namespace| {
        let node = |words: &[&str]| {
            let mut node = Command::new(program());
            node.args(["--cores", "1"]).args(words).stdout(Stdio::piped()).stderr(Stdio::piped());
            node
        };
        namespace.lose_loopback();
        let path = namespace.folder.join("socket");
        let socket = path.to_str().unwrap();
        let (code, _, errors) = output_of(node(&["--unix_socket", socket, "--admin_port", "11280"]));
        assert_eq!(code, Some(2), "a port that was asked for must be had: {errors}");
        let _server = Node::spawn(node(&["--unix_socket", socket]), 0);
        Client { stream: UnixStream::connect(socket).unwrap() }.ask("mn\r\n", "MN\r\n");
        namespace.raise_loopback();
        for option in ["--shard_ports", "--port", "--redis_port"] {
            let server = Node::spawn(node(&["--ip", "127.0.0.1", option, "11280"]), 11280);
            server.connect().ask("*1\r\n$4\r\nPING\r\n", "+PONG\r\n");
        }
    });
}

/// Symptom: `docker run --cpus 2` on 64 CPUs started 64 pinned cores, and INFO showed the host's memory. Cause: only the affinity mask and
/// `/proc/meminfo` were read. Cure: the cgroup's limits count too.
#[test]
#[ignore = "needs root"]
fn cores_and_memory_are_those_of_the_cgroup() {
    inside("quota", |namespace| {
        namespace.raise_loopback();
        namespace.show_limits(1.5, 300 << 20);
        let server = Node::start(&[]);
        assert_eq!(server.connect().stat("", "threads"), "1");
        let cpus = |task: std::path::PathBuf| {
            let status = std::fs::read_to_string(task.join("status")).ok()?;
            status.lines().find(|line| line.starts_with("Cpus_allowed:")).map(String::from)
        };
        let tasks = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let masks: std::collections::BTreeSet<String> = tasks.flatten().filter_map(|task| cpus(task.path())).collect();
        assert_eq!(masks.len(), 1, "a core is pinned: {masks:?}");
        let mut client = server.connect();
        client.send("*2\r\n$4\r\nINFO\r\n$6\r\nmemory\r\n");
        assert!(client.lines_until("").contains(&format!("total_system_memory:{}", 300 << 20)));
    });
}

/// Symptom: in a ring far fewer clients than `--conn_limit` got in. Cause: the limit on open files was raised for clients alone, and links
/// took their places. Cure: it is raised with each view.
#[test]
#[ignore = "needs prlimit"]
fn a_node_that_is_joined_has_descriptors_for_its_links() {
    let port = free_port();
    let node = command(port, &["--cores", "2", "--conn_limit", "100"]);
    let mut limited = Command::new("prlimit");
    limited.arg("--nofile=64:1000").arg(node.get_program()).args(node.get_args()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let server = Node::spawn(limited, port);
    let _joiner = Node::start(&["--cores", "1", "--join", &server.address().to_string()]);
    until(|| {
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", server.pid())).unwrap();
        limits.split_once("Max open files").unwrap().1.split_whitespace().next() == Some("1000")
    });
}

/// Symptom: under the unit no `--data_dir` was writable and no private secret readable; it and Docker killed a node amid its stop. Cause: the
/// shipped files gave no folder, no credentials, and 15 and 10 s. Cure: they do, and wait for a whole stop with `--drain_delay 5`.
#[test]
fn the_shipped_files_give_a_folder_secrets_and_time_to_stop() {
    let (unit, image) =
        (include_str!("../../../../packaging/pbcache.service"), include_str!("../../../../packaging/Containerfile"));
    assert!(unit.contains("\nStateDirectory=pbcache\n"));
    assert!(unit.contains("\nRuntimeDirectoryPreserve=restart\n"), "a memory file must outlive a restart");
    for name in ["cluster_secret", "admin_token"] {
        assert!(unit.contains(&format!("\nLoadCredential={name}:")) && unit.contains(&format!("\nSetCredential={name}:")));
    }
    for (text, setting) in [(unit, "\nTimeoutStopSec="), (image, "--stop-timeout ")] {
        let seconds: u64 = text.split_once(setting).unwrap().1.split(['s', ' ']).next().unwrap().parse().unwrap();
        assert!(seconds > 5 + LEAVE_DRAIN_MS_MAX / 1000 + 5, "{setting}{seconds}");
    }
}

/// Symptom: no start on io_uring in a chroot. Cause: glommio reads the CPUs' topology to pin a thread.
#[test]
#[ignore = "needs root"]
fn a_pinned_node_starts_without_sysfs() {
    inside("sysfs", |namespace| {
        namespace.raise_loopback();
        namespace.lose_sysfs();
        Node::start(&["--cores", "1"]).connect().ask("get k\r\n", "END\r\n");
    });
}
