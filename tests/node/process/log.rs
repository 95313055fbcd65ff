//! The log of one node: its start and stop, its formats and filters, and the refusals that clients cannot see.
//!
//! Lives here: these lines. Not here: the lines about members (`cluster/settling/log`), a reader that blocks (`abuse`).

use std::io::Read;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use pbcache::node::options::Config;
use pbcache::node::start::log_lines;
use serde_json::Value;
use support::node::{Node, command};
use support::ports::free_port;
use support::process::RunToEnd;

use super::{output_of, path};
use crate::admin::asking::ask;

const RELEASE: &str = env!("CARGO_PKG_VERSION");

fn node(port: u16, options: &str) -> Command {
    let mut node = command(port, &["--cores", "1", "--disable_tuning_hint"]);
    node.args(options.split_whitespace()).env_remove("RUST_LOG");
    node
}

/// The lines of a node from its start to its end, which `work` must cause.
fn lines_of(mut node: Command, port: u16, work: impl FnOnce(&Node)) -> Vec<String> {
    let mut server = Node::launch(&mut node, port);
    let line = server.child.first_line();
    assert!(line.starts_with("pbcache listens on "), "{line}");
    work(&server);
    assert_eq!(server.wait(Duration::from_secs(30)), Some(0));
    server.final_log().lines().map(String::from).collect()
}

fn terminate(server: &Node) {
    server.signal(libc::SIGTERM);
}

fn count(lines: &[String], parts: &[&str]) -> usize {
    lines.iter().filter(|line| parts.iter().all(|part| line.contains(part))).count()
}

/// Symptom: the log told neither of a start nor of a stop. Cause: INFO needed `-v`. Cure: events are shown by default.
#[test]
fn start_and_stop_are_one_line_each() {
    for (signal, reason) in
        [(Some(libc::SIGTERM), "received SIGTERM"), (Some(libc::SIGINT), "received SIGINT"), (None, "a client has sent")]
    {
        let port = free_port();
        let stop = |server: &Node| match signal {
            Some(signal) => server.signal(signal),
            None => server.connect().send("shutdown\r\n"),
        };
        let lines = lines_of(node(port, "--enable_shutdown --io streams"), port, stop);
        let [start, stop] = &lines[..] else { panic!("{lines:?}") };
        assert!(start.contains(&format!("Z INFO  pbcache::event] started release {RELEASE} with --io streams")), "{start}");
        assert!(stop.contains(&format!("Z INFO  pbcache::event] stopping: {reason}")), "{stop}");
    }
}

#[test]
fn rust_log_and_verbose_choose_events_and_other_lines() {
    for (filter, options, events, others) in [
        ("", "-v", 1, 1),
        ("info", "", 1, 1),
        ("warn", "", 0, 0),
        ("pbcache::event=off", "-v", 0, 1),
        ("pbcache::node::disk=debug", "", 1, 0),
    ] {
        let port = free_port();
        let mut node = node(port, options);
        node.env("RUST_LOG", filter);
        let lines = lines_of(node, port, terminate);
        assert_eq!([count(&lines, &["stopping"]), count(&lines, &["draining"])], [events, others], "{filter}: {lines:?}");
    }
}

#[test]
fn json_lines_hold_every_message_and_the_reason_not_to_start() {
    let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    let port = free_port();
    let mut odd = node(port, "--log_format json -v");
    odd.args(["--pidfile", "/no/\"such\"\nfile"]);
    let lines = lines_of(odd, port, |server| {
        let (code, _, errors) = output_of(node(port, "--log_format json"));
        let failure = parse(&errors);
        assert!(code == Some(2) && failure["level"] == "ERROR", "{errors}");
        assert!(failure["message"].as_str().unwrap().contains("the port is in use"), "{errors}");
        terminate(server);
    });
    let lines: Vec<Value> = lines.iter().map(|line| parse(line)).collect();
    assert!(lines.iter().all(|line| line["release"] == RELEASE && line["time"].as_str().unwrap().ends_with('Z')), "{lines:?}");
    assert!(lines[0]["level"] == "WARN" && lines[0]["message"].as_str().unwrap().contains("/no/\"such\"\nfile"), "{lines:?}");
    let stop = lines.iter().find(|line| line["message"] == "stopping: received SIGTERM").unwrap();
    assert!(stop["level"] == "INFO" && stop["target"] == "pbcache::event", "{stop}");
}

#[test]
fn a_panic_is_one_json_line() {
    if std::env::var_os("LOGS_PANIC").is_some() {
        log_lines::install_for(&Config::parse(["--log_format", "json"].map(String::from), 1).unwrap());
        log_lines::start();
        panic!("as planned");
    }
    let mut again = Command::new(std::env::current_exe().unwrap());
    again.args(["process::log::a_panic_is_one_json_line", "--exact", "--include-ignored"]).env("LOGS_PANIC", "1");
    let errors = String::from_utf8(again.run_to_end().stderr).unwrap();
    let line: Value = serde_json::from_str(&errors).unwrap_or_else(|error| panic!("{errors}: {error}"));
    assert!(line["level"] == "ERROR" && line["message"].as_str().unwrap().contains("as planned"), "{line}");
}

/// Symptom: a client outside `--incoming_ip` got a reset, and the log was silent. Cure: one line for its address.
#[test]
fn a_refused_address_is_logged_once() {
    let port = free_port();
    let lines = lines_of(node(port, "--incoming_ip 127.0.0.9/32"), port, |server| {
        (0..20).for_each(|_| _ = TcpStream::connect(server.address()).unwrap().read(&mut [0]));
        terminate(server);
    });
    assert_eq!(count(&lines, &["WARN", "from 127.0.0.1;", "--incoming_ip"]), 1, "{lines:?}");
}

/// Symptom: the name of a Kubernetes service got 421, and the log was silent. Cure: `.svc` is accepted, and other names get a line.
#[test]
fn a_service_name_is_accepted_and_refused_hosts_are_logged_at_a_bounded_rate() {
    let (port, admin) = (free_port(), free_port());
    let status = |port, host: &str| ask(port, "GET", "/metrics", &format!("Host: {host}:1\r\n"), "").status;
    let lines = lines_of(node(port, &format!("--admin_port {admin}")), port, |server| {
        assert_eq!([status(port, "cache.default.svc"), status(admin, "cache.default.svc")], [204, 200]);
        for _ in 0..3 {
            assert_eq!([status(port, "cache.default"), status(admin, "admin.default")], [421, 421]);
        }
        (0..30).for_each(|number| assert_eq!(status(port, &format!("{number}.example.com")), 421));
        terminate(server);
    });
    let counts = ["host cache.default;", "host admin.default;", ""].map(|name| count(&lines, &["WARN", name, "--http_host"]));
    assert_eq!(counts, [1, 1, 10], "{lines:?}");
}

/// Symptom: a token on a volume of secrets ended the start. Cause: its mode is 644. Cure: that is a warning.
#[test]
fn a_token_file_that_others_can_read_is_a_warning() {
    let token = path("open-token");
    std::fs::write(&token, "0123456789abcdef0123\n").unwrap();
    for (mode, warnings) in [(0o644, 1), (0o640, 0)] {
        std::fs::set_permissions(&token, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
        let (port, admin) = (free_port(), free_port());
        let lines =
            lines_of(node(port, &format!("--admin_port {admin} --admin_token_file {}", token.display())), port, |server| {
                assert_eq!(ask(admin, "GET", "/api/v1/keys", "Authorization: Bearer 0123456789abcdef0123\r\n", "").status, 200);
                terminate(server);
            });
        assert_eq!(count(&lines, &["WARN", "is open to every user"]), warnings, "{lines:?}");
    }
    std::fs::remove_file(token).unwrap();
}
