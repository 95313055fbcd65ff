//! Nodes where io_uring is refused, as by Docker's default profile: they run on epoll.
//!
//! Lives here: the fallback, and all features at once under that filter. Not here: each feature by itself, whose tests run on
//! epoll too (`tests/run epoll`).

use std::process::Command;

use libc::sock_filter;
use pbcache::{Node, Ttl};
use support::node::{Node as NodeProcess, command};
use support::ports::free_port;
use support::process::Process;
use support::redis::Redis;
use support::uring;
use support::wait::until;

use super::{EPERM, EQUAL, LOAD, RETURN, filtered, install, step};
use crate::disk::warm::{Site, fill, found, settle, stop};
use crate::process::{limited, output_of};

/// Gives `answer` to these calls, and allows all others.
fn refusing(calls: &[libc::c_long], answer: u32) -> Vec<sock_filter> {
    let refusals = calls.iter().flat_map(|&call| [step(EQUAL, 0, 1, call as u32), step(RETURN, 0, 0, answer)]);
    [step(LOAD, 0, 0, 0)].into_iter().chain(refusals).chain([step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW)]).collect()
}

const IO_URING: &[libc::c_long] = &[libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];

pub(super) fn as_in_docker(mut command: Command) -> Command {
    filtered(&mut command, refusing(IO_URING, EPERM));
    command
}

/// Starts a node with `--io auto` after `restrict` has changed its command. It must serve on epoll, and log this reason once.
fn expect_fallback(reason: &str, restrict: impl FnOnce(Command) -> Command) {
    let site = Site::new();
    let mut node = restrict(site.command("--io auto"));
    let log = site.folder.join("log");
    let mut child = Process::spawn(node.stderr(std::fs::File::create(&log).unwrap()));
    // A start that fails may have listened for a moment.
    until(|| std::fs::read_to_string(&log).unwrap().contains("started release") || child.try_wait().unwrap().is_some());
    let server = NodeProcess::new(child, site.port);
    fill(&server, 20, 10);
    assert_eq!(found(&server, 20, 10).len(), 20);
    let mut client = server.connect();
    assert_eq!([client.stat("settings", "pbcache_io"), client.stat("", "libevent")], ["epoll", "none-epoll"]);
    assert!(Redis::connect(&server.address().to_string()).ask("INFO server").contains("multiplexing_api:epoll"));
    stop(server, libc::SIGTERM);
    let log = std::fs::read_to_string(log).unwrap();
    let said: Vec<_> = log.lines().filter(|line| line.contains("the cores run on epoll")).collect();
    assert!(matches!(said[..], [line] if line.contains(reason)), "{log}");
}

#[test]
fn each_refusal_of_io_uring_is_one_line_and_the_node_serves() {
    if uring::skip_if_refused() {
        return;
    }
    let answering = |calls: &'static [libc::c_long], errno: i32| {
        move |mut command: Command| {
            filtered(&mut command, refusing(calls, libc::SECCOMP_RET_ERRNO | errno as u32));
            command
        }
    };
    expect_fallback("seccomp profile", as_in_docker);
    expect_fallback("seccomp profile", answering(&[libc::SYS_io_uring_enter], libc::EPERM));
    // A kernel before 6.1 does not know the flags of the setup.
    expect_fallback("needs Linux 6.1", answering(&[libc::SYS_io_uring_setup], libc::EINVAL));
    expect_fallback("locked memory is limited to 64 KiB", |command| limited(command, libc::RLIMIT_MEMLOCK, 64 << 10));
}

/// Symptom: a user's second node ended with "a core cannot start". Cause: the locked memory that was left sufficed only for the probe.
#[test]
fn a_core_that_fails_after_the_probe_makes_the_node_fall_back() {
    if uring::skip_if_refused() {
        return;
    }
    // Of all rings, only the probe and the event loops have 1,024 entries. The first argument lies at byte 16.
    let filter = vec![
        step(LOAD, 0, 0, 0),
        step(EQUAL, 0, 3, libc::SYS_io_uring_setup as u32),
        step(LOAD, 0, 0, 16),
        step(EQUAL, 1, 0, 1024),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ERRNO | libc::ENOMEM as u32),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    expect_fallback("a core ", |mut command| {
        filtered(&mut command, filter);
        command
    });
}

#[test]
fn a_backend_that_is_named_and_forbidden_is_one_sentence_with_the_remedy() {
    for io in ["io_uring", "pump"] {
        let (code, _, errors) = output_of(as_in_docker(command(free_port(), &["--cores", "1", "--io", io])));
        assert_eq!((code, errors.lines().count()), (Some(2), 1), "{errors}");
        assert!(errors.contains("io_uring is not allowed here") && errors.contains("seccomp"), "{errors}");
    }
}

/// systemd's filters kill instead of answering, so `--io epoll` must not even probe.
#[test]
fn with_io_epoll_no_call_of_io_uring_is_made() {
    for io in ["epoll", "streams"] {
        let site = Site::new();
        let mut node = site.command(&format!("--io {io} --data_dir data --durability always"));
        filtered(&mut node, refusing(IO_URING, libc::SECCOMP_RET_KILL_PROCESS));
        let server = NodeProcess::spawn(node, site.port);
        fill(&server, 20, 10);
        stop(server, libc::SIGTERM);
    }
}

#[test]
#[ignore = "slow"]
fn a_durable_ring_of_both_backends_keeps_its_items_through_a_kill_and_a_takeover() {
    if uring::skip_if_refused() {
        return;
    }
    let sites = [Site::new(), Site::new()];
    let options = "--redundancy 2 --data_dir data --durability always --takeover socket";
    let seed = sites[0].start(&format!("{options} --io io_uring"));
    let start =
        || NodeProcess::spawn(as_in_docker(sites[1].command(&format!("{options} --join {}", seed.address()))), sites[1].port);
    let first = start();
    settle([&seed, &first]);
    // Large values take the backlog, on clients' sockets and on links.
    let sizes = [10, 300_000];
    sizes.into_iter().for_each(|bytes| fill(&first, 20, bytes));
    until(|| first.connect().stat("", "curr_items") == "40");
    drop(first);
    let (_second, third) = (start(), start());
    settle([&seed, &third]);
    drop(seed);
    sizes.into_iter().for_each(|bytes| until(|| found(&third, 20, bytes).len() == 20));
}

#[test]
fn an_embedded_node_falls_back_too() {
    // A filter holds for its thread and those that it starts.
    let guest = std::thread::spawn(|| {
        install(&mut refusing(IO_URING, EPERM)).unwrap();
        let node = Node::builder().cores(2).start().unwrap();
        let cache = node.client();
        cache.set("k", "v", Ttl::FOREVER).wait().unwrap();
        assert_eq!(cache.get("k").wait().unwrap().unwrap().value, b"v");
        node.stop().unwrap();
    });
    guest.join().unwrap();
}
