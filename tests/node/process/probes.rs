//! `--probe_port` and `pbcache health`.
//!
//! Lives here: what a platform sees of one node. Not here: the reasons why a member is not ready (`cluster/settling`).

use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use support::node::{self, Node, command};
use support::ports::free_port;
use support::wait::within;

use super::sandbox::namespace::inside;
use super::{output_of, path};
use crate::admin::asking::{ask, exchange, get};
use crate::admin::get_until;
use crate::disk::warm::{Site, stop};

fn program(words: &str) -> Command {
    let mut program = Command::new(node::program());
    program.args(words.split_whitespace()).stdout(Stdio::piped()).stderr(Stdio::piped());
    program
}

/// Runs `pbcache health`, and checks its exit code and a part of its text.
#[track_caller]
fn health(words: &str, code: i32, part: &str) {
    let (exit, output, errors) = output_of(program(&format!("health {words}")));
    assert!(exit == Some(code) && [&output, &errors][code as usize].contains(part), "{words}: {exit:?} {output}{errors}");
}

#[test]
fn the_probe_port_serves_three_paths_to_any_host_and_nothing_else() {
    let port = free_port();
    let server = Node::start(&["--cores", "1", "--probe_port", &port.to_string(), "--admin_keys", "--drain_delay", "600"]);
    server.connect().ask("set hidden 0 0 1\r\nx\r\n", "STORED\r\n");
    for path in ["/healthz", "/readyz"] {
        let answer = ask(port, "GET", path, "Host: pod.example.com\r\n", "");
        assert_eq!((answer.status, answer.body.as_str()), (200, "ok\n"), "{path}");
        assert_eq!(ask(port, "POST", path, "", "").status, 405);
    }
    let metrics = get(port, "/metrics").body;
    assert!(metrics.contains("pbcache_gets_total") && !metrics.contains("hidden"), "{metrics}");
    for path in ["/", "/hidden", "/api/v1/keys", "/api/v1/settings", "/api/v1/actions/flush"] {
        assert_eq!([get(port, path).status, ask(port, "POST", path, "", "").status], [404, 404], "{path}");
    }
    let mut check = program("health --ready");
    check.env("PBCACHE_PROBE_PORT", port.to_string());
    assert_eq!(output_of(check), (Some(0), "ok\n".into(), String::new()));

    server.signal(libc::SIGTERM);
    get_until(port, "/readyz", |answer| answer.status == 503);
    health(&format!("--probe_port {port}"), 0, "ok");
    health(&format!("--probe_port {port} --ready"), 1, "the node is about to end");
}

/// Symptom: a liveness probe killed a node that waited for `--join`. Cause: nothing answered before the node had a ring. Cure: the admin
/// thread starts first.
#[test]
fn a_node_that_waits_for_its_ring_is_healthy_and_not_ready() {
    for option in ["--probe_port", "--admin_port"] {
        let [port, seed, watched] = [(); 3].map(|()| free_port());
        let words = ["--cores", "1", "--join", &format!("127.0.0.1:{seed}"), option, &watched.to_string()];
        let _waiting = Node::launch(&mut command(port, &words), port);
        let listens = within(Duration::from_secs(20), || TcpStream::connect(("127.0.0.1", watched)).is_ok());
        assert!(listens, "{option} does not listen");
        assert_eq!([get(watched, "/healthz").status, get(watched, "/metrics").status], [200, 200]);
        let reason = format!("waiting to join its ring (--join 127.0.0.1:{seed})");
        health(&format!("{option} {watched} --ready"), 1, &reason);

        let _seed = Node::spawn(command(seed, &["--cores", "1"]), seed);
        // The end of the start cuts the connections of that moment.
        let is_ready = within(Duration::from_secs(60), || {
            exchange(watched, b"GET /readyz HTTP/1.0\r\nHost: a\r\n\r\n").is_some_and(|answer| answer.status == 200)
        });
        assert!(is_ready, "{option} never tells of readiness");
    }
}

#[test]
fn a_takeover_refuses_no_probe() {
    let (site, port, socket) = (Site::new(), free_port(), path("probes.sock"));
    let options = format!("--probe_port {port} --takeover {}", socket.display());
    let mut node = site.start(&options);
    for _ in 0..2 {
        let successor = std::thread::scope(|scope| {
            let starting = scope.spawn(|| site.start(&options));
            while !starting.is_finished() {
                TcpStream::connect(("127.0.0.1", port)).expect("the port stays open");
                std::thread::sleep(Duration::from_millis(2));
            }
            starting.join().unwrap()
        });
        assert_eq!(std::mem::replace(&mut node, successor).wait(Duration::from_secs(30)), Some(0));
        assert!(get(port, "/metrics").body.contains("pbcache_gets_total"));
    }
    // A port that cannot be had ends the new process, and leaves the running node alone.
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let (code, _, errors) = output_of(site.command(&format!("{options} --probe_port {}", taken.local_addr().unwrap().port())));
    assert!(code == Some(2) && errors.ends_with("choose another --probe_port.\n"), "{errors}");
    assert_eq!(get(port, "/readyz").status, 200);
    stop(node, libc::SIGTERM);
}

#[test]
fn the_probe_port_is_no_other_port_of_the_node() {
    for other in ["--port", "--redis_port", "--shard_ports", "--admin_port"] {
        let (code, _, errors) = output_of(program(&format!("--ip 127.0.0.1 {other} 7 --probe_port 7")));
        assert!(code == Some(2) && errors.contains("--probe_port 7 is another port"), "{other}: {errors}");
    }
}

#[test]
#[ignore = "slow"]
fn health_fails_where_no_node_answers() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    health(&format!("--probe_port {}", silent.local_addr().unwrap().port()), 1, "timed out");
    health(&format!("--probe_port {}", free_port()), 1, "refused");
    health("--admin_port 0", 1, "give it a --probe_port");
    health("--redy", 1, "--redy is unknown");
    health("--help", 0, "usage: pbcache health");
    // The clients' port takes the path for a key.
    let server = Node::start(&["--cores", "1"]);
    server.connect().ask("set healthz 0 0 1\r\nx\r\n", "STORED\r\n");
    health(&format!("--probe_port {}", server.port), 1, "status 200");
    health(&format!("--probe_port {} --ready", server.port), 1, "status 204");
}

#[test]
#[ignore = "needs root"]
fn health_needs_no_options_and_takes_no_other_node_for_its_own() {
    inside("health", |namespace| {
        namespace.raise_loopback();
        let _server = Node::spawn(program("--cores 1"), 11211);
        health("", 0, "ok");
        health("--ready --cores 1", 0, "ok");
        health("--port 11212", 1, "the admin port of the node at 0.0.0.0:11211");
    });
}

#[test]
#[ignore = "needs root"]
fn the_probe_port_admits_only_incoming_ip_and_loopback() {
    inside("probes", |namespace| {
        namespace.raise_loopback();
        assert!(Command::new("ip").args(["address", "add", "100.64.0.5/32", "dev", "lo"]).status().unwrap().success());
        for (port, incoming, is_admitted) in [(1, "", false), (2, "--incoming_ip 100.64.0.0/10", true)] {
            let options =
                format!("--cores 1 --ip 100.64.0.5 --port 1121{port} --probe_port 1128{port} --admin_port 0 {incoming}");
            let _server = Node::spawn(program(&options), 0);
            let mut probe = TcpStream::connect(format!("100.64.0.5:1128{port}")).unwrap();
            _ = std::io::Write::write_all(&mut probe, b"GET /healthz HTTP/1.0\r\n\r\n");
            assert_eq!(std::io::read_to_string(probe).is_ok_and(|answer| answer.ends_with("ok\n")), is_admitted);
            health(&options, 0, "ok");
        }
    });
}
