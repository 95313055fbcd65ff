//! Restarts under load. The law: no answered write is lost, and with `--takeover` no connection is refused.
//!
//! `WARM_ROUNDS` sets the number of restarts of a lone node.
//!
//! Lives here: counting clients, and successors that fail. Not here: the memory file's content (`memory_file`).

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use support::node::{Client, Node};
use support::ports::free_port;
use support::uring;
use support::wait::until;

use super::{PATIENCE, Site, fill, found, settle, stop};
use crate::process::output_of;

/// Clients that each increment a counter of their own, over short and long connections.
struct Load {
    seen: Arc<Seen>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Seen {
    is_done: AtomicBool,
    answers: [AtomicU64; 3],
    refused: AtomicU64,
    /// Answers that neither the last answer nor the unanswered requests since explain.
    wrong: AtomicU64,
}

impl Load {
    fn start(port: u16) -> Self {
        let seen = Arc::new(Seen::default());
        let spawn = |(client, requests)| {
            let seen = seen.clone();
            std::thread::spawn(move || count(port, client, requests, &seen))
        };
        Self { threads: [1, 5, 500].into_iter().enumerate().map(spawn).collect(), seen }
    }

    /// Waits until every client has had more answers.
    fn advance(&self) {
        for answers in &self.seen.answers {
            let wanted = answers.load(Relaxed) + 10;
            until(|| answers.load(Relaxed) >= wanted);
        }
    }

    /// Refused connections and wrong answers.
    fn finish(self) -> (u64, u64) {
        self.advance();
        let seen = self.seen.clone();
        drop(self);
        (seen.refused.load(Relaxed), seen.wrong.load(Relaxed))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.seen.is_done.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| _ = thread.join());
    }
}

fn count(port: u16, client: usize, requests: u32, seen: &Seen) {
    let (mut last, mut unanswered) = (0, 0);
    while !seen.is_done.load(Relaxed) {
        // Short connections must not use up the machine's ports.
        std::thread::sleep(Duration::from_millis(2));
        let Ok(stream) = TcpStream::connect(("127.0.0.1", port)) else {
            seen.refused.fetch_add(1, Relaxed);
            continue;
        };
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        for _ in 0..requests {
            unanswered += 1;
            _ = (&stream).write_all(format!("ma counter{client} N0 J1 v\r\n").as_bytes());
            let Some(number) = lines.next().filter(|head| head.starts_with("VA")).and_then(|_| lines.next()) else { break };
            let number: u64 = number.parse().unwrap();
            seen.wrong.fetch_add(u64::from(!(last + 1..=last + unanswered).contains(&number)), Relaxed);
            seen.answers[client].fetch_add(1, Relaxed);
            (last, unanswered) = (number, 0);
        }
    }
}

fn rounds(usual: usize) -> usize {
    std::env::var("WARM_ROUNDS").map_or(usual, |rounds| rounds.parse().unwrap())
}

/// Lets one node follow another under load, each with the next of `variants`. Returns refused connections and wrong answers.
fn relay(options: &str, variants: &[&str]) -> (u64, u64) {
    let site = Site::new();
    let options = format!("--takeover socket --admin_port {} {options}", free_port());
    let mut server = site.start(&options);
    let load = Load::start(site.port);
    for variant in variants.iter().cycle().take(rounds(variants.len())) {
        load.advance();
        let successor = site.start(&format!("{options} {variant}"));
        assert_eq!(std::mem::replace(&mut server, successor).wait(PATIENCE), Some(0));
    }
    let seen = load.finish();
    stop(server, libc::SIGTERM);
    assert!(!site.folder.join("socket").exists());
    seen
}

const VARIANTS: &[&str] = &["", "-t 4", "-t 2 --io epoll", "-t 1 --io streams", "--io epoll", "-t 3"];

#[test]
#[ignore = "slow"]
fn a_takeover_with_a_memory_file_refuses_nobody_and_loses_nothing() {
    assert_eq!(relay("-e memory", VARIANTS), (0, 0));
}

#[test]
#[ignore = "slow"]
fn a_takeover_with_a_data_folder_refuses_nobody_and_loses_nothing() {
    for mode in ["snapshot", "everysec", "always"] {
        assert_eq!(relay(&format!("--data_dir data --durability {mode}"), &["", "-t 1"]), (0, 0), "{mode}");
    }
}

#[test]
fn a_takeover_alone_refuses_nobody_and_starts_empty() {
    let (refused, wrong) = relay("", &[""]);
    assert!(refused == 0 && wrong > 0, "{refused} refused, {wrong} counters began anew");
}

/// The counters are not judged: on a busy machine one node may take the other for down, and count on from an older copy.
#[test]
#[ignore = "slow"]
fn a_takeover_in_a_ring_refuses_nobody_and_keeps_the_items() {
    let sites = [Site::new(), Site::new()];
    let seed = sites[0].start("--redundancy 2");
    let options = format!("--takeover socket -e memory --redundancy 2 --join {}", seed.address());
    let first = sites[1].start(&options);
    settle([&seed, &first]);
    fill(&seed, 50, 10);
    until(|| first.connect().stat("", "curr_items") == "50");
    let load = Load::start(first.port);
    load.advance();
    let second = sites[1].start(&format!("{options} -t 1"));
    assert_eq!(load.finish().0, 0);
    assert!(second.connect().stat("storage", "recovered_items").parse::<u32>().unwrap() >= 50);
    settle([&seed, &second]);
    until(|| found(&second, 50, 10).len() == 50);
}

#[test]
fn a_graceful_stop_under_load_loses_nothing() {
    let site = Site::new();
    let mut server = site.start("-e memory");
    let load = Load::start(site.port);
    for variant in VARIANTS.iter().cycle().take(rounds(2)) {
        load.advance();
        stop(server, libc::SIGUSR1);
        server = site.start(&format!("-e memory {variant}"));
    }
    assert_eq!(load.finish().1, 0);
}

/// The test plays a successor that keeps the sockets unread for a while.
#[test]
fn connections_between_two_processes_wait() {
    let site = Site::new();
    for io in uring::usable(["pump", "epoll"]) {
        let mut server = site.start(&format!("--takeover socket --drain_delay 600 --io {io}"));
        let mut successor = UnixStream::connect(site.folder.join("socket")).unwrap();
        successor.write_all(b"t").unwrap();
        assert_eq!(server.wait(PATIENCE), Some(0));
        assert!(TcpStream::connect_timeout(&server.address(), PATIENCE).is_ok());
        let mut said = String::new();
        successor.read_to_string(&mut said).unwrap();
        assert_eq!(said, "pbcache takeover 1\nsss.y", "other releases expect these bytes");
    }
}

#[test]
fn a_successor_that_cannot_start_leaves_the_node_running() {
    let (site, other) = (Site::new(), Node::start(&["--cores", "1"]));
    let server = site.start("--takeover socket -P pid");
    fill(&server, 5, 10);
    site.refuses(&format!("--takeover socket -P pid --port {}", free_port()), "listens on other addresses");
    site.refuses(&format!("--takeover socket --redis_port {}", other.port), "in use");
    site.refuses("--takeover socket -e no/such", "cannot be opened");
    site.refuses("--takeover socket -e pid", "no memory file");
    site.refuses(
        "--takeover socket --database 3=pinned,prefix=eu: --upstream eu:=http://127.0.0.1:1/",
        "takes keys of the upstream",
    );
    site.refuses("--takeover pid", "no socket");
    site.refuses("--takeover socket --unix_socket socket", "also the --unix_socket");
    UnixStream::connect(site.folder.join("socket")).unwrap().write_all(b"get a\r\n").unwrap();

    let stranger = UnixListener::bind(site.folder.join("stranger")).unwrap();
    std::thread::spawn(move || stranger.accept().unwrap().0.write_all(b"220 another program is ready\r\n"));
    site.refuses("--takeover stranger", "another program");

    assert_eq!(found(&server, 5, 10).len(), 5);
    assert_eq!(std::fs::read_to_string(site.folder.join("pid")).unwrap().trim(), server.pid().to_string());
    // A killed node leaves its socket's file behind.
    drop(server);
    site.await_port();
    site.start("--takeover socket");
}

/// Symptom: both nodes ended. Cause: the successor learned the ring's redundancy after it had taken the sockets. Cure: it asks before.
#[test]
fn a_successor_whose_ring_has_too_few_copies_for_writes_behind_leaves_the_node_running() {
    let (site, seed) = (Site::new(), Node::start(&["--cores", "1"]));
    let source = support::mock_upstream::MockUpstream::start();
    for more in ["", "--data_dir data"] {
        let options = format!("--takeover socket --join {} {more}", seed.address());
        let server = site.start(&options);
        let behind = format!("{options} --redundancy 2 --upstream {}", source.option("u:/write=behind"));
        site.refuses(&behind, "nothing would keep its writes");
        assert_eq!(server.connect().stat("", "pid"), server.pid().to_string());
        drop(server);
        site.await_port();
    }
}

/// Symptom: after a takeover with too little memory no node ran. Cause: the predecessor ended before the successor had loaded. Cure: it waits
/// for the successor's report, and starts again without one.
#[test]
#[ignore = "slow"]
fn a_node_comes_back_when_its_successor_fails_to_load() {
    for keeping in ["-e memory", "--data_dir data --durability everysec"] {
        let (site, options) = (Site::new(), format!("--takeover socket -M {keeping}"));
        let mut server = site.start(&options);
        fill(&server, 120, 100_000);
        let load = Load::start(site.port);
        for _ in 0..2 {
            load.advance();
            site.refuses(&format!("{options} -m 8"), "raise --memory_size");
        }
        assert_eq!(load.finish(), (0, 0));
        assert_eq!(server.connect().stat("", "pid"), server.pid().to_string());
        let successor = site.start(&options);
        assert_eq!(server.wait(PATIENCE), Some(0));
        assert_eq!(found(&successor, 120, 100_000).len(), 120);
    }
}

/// The test plays a successor of this release.
#[test]
fn a_predecessor_waits_for_the_report_of_its_successor() {
    let site = Site::new();
    let mut server = site.start("--takeover socket");
    let mut successor = UnixStream::connect(site.folder.join("socket")).unwrap();
    successor.write_all(b"tr").unwrap();
    assert_eq!(std::io::read_to_string(&successor).unwrap(), "pbcache takeover 1\nsss.y");
    assert!(server.is_running());
    successor.write_all(b"k").unwrap();
    assert_eq!(server.wait(PATIENCE), Some(0));
}

#[test]
fn a_stopping_node_keeps_its_sockets() {
    let (site, admin_port) = (Site::new(), free_port());
    let server = site.start(&format!("--takeover socket --drain_delay 600 --admin_port {admin_port}"));
    server.signal(libc::SIGTERM);
    until(|| crate::admin::asking::get(admin_port, "/readyz").status == 503);
    site.refuses("--takeover socket", "is stopping");
}

#[test]
fn a_daemon_takes_every_kind_of_socket_and_the_pid_file() {
    let (site, redis_port, shard_port) = (Site::new(), free_port(), free_port());
    let options =
        format!("-t 1 --takeover socket -e memory -P pid -s clients --redis_port {redis_port} --shard_ports {shard_port}");
    let mut first = site.start(&options);
    fill(&first, 5, 10);
    let (code, _, errors) = output_of(site.command(&format!("{options} --daemon")));
    assert_eq!((code, first.wait(PATIENCE)), (Some(0), Some(0)), "{errors}");
    let (daemon, noted) = (first.connect().stat("", "pid"), std::fs::read_to_string(site.folder.join("pid")));

    let last = site.start(&options);
    assert_eq!(noted.unwrap().trim(), daemon);
    assert_eq!(found(&last, 5, 10).len(), 5);
    Client { stream: UnixStream::connect(site.folder.join("clients")).unwrap() }.ask("mn\r\n", "MN\r\n");
    Client::new(TcpStream::connect(("127.0.0.1", shard_port)).unwrap()).ask("mn\r\n", "MN\r\n");
    Client::new(TcpStream::connect(("127.0.0.1", redis_port)).unwrap()).ask("get a\r\n", "$-1\r\n");
}
