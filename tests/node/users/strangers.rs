//! Connections that never log in, and never prove to be a node's.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use support::ports::free_port;
use support::uring;
use support::wait::until;

use super::*;
use crate::disk::folder::PATIENCE;

const ENGINES: [&str; 2] = ["pump", "epoll"];

/// Whether the node has ended a connection. Drops its answers, and does not wait.
fn has_ended(client: &mut Client) -> bool {
    client.stream.set_nonblocking(true).unwrap();
    client.stream.read_to_end(&mut Vec::new()).map_or_else(|error| error.kind() != ErrorKind::WouldBlock, |_| true)
}

fn open_count(clients: &mut [Client]) -> usize {
    clients.iter_mut().map(has_ended).filter(|has_ended| !has_ended).count()
}

/// The node may have refused the connection already.
fn call(server: &Node, bytes: &[u8]) -> Client {
    let mut client = server.connect();
    _ = client.stream.write_all(bytes);
    client
}

/// Symptom: beside 700 halves of an `AUTH`, a user's long command was refused. Cause: all unfinished requests shared one bound. Cure:
/// strangers have a budget of their own.
#[test]
fn unfinished_requests_of_strangers_crowd_out_no_user() {
    let filling = "x".repeat(15_000);
    let halves = ["*3\r\n$4\r\nAUTH\r\n$16000\r\n", "set login 0 0 16000\r\n", "GET /k HTTP/1.1\r\nCookie: "];
    for engine in uring::usable(ENGINES) {
        let node = Guarded::start(&[], &["--cores", "1", "--io", engine]);
        let mut user = node.redis("admin");
        let half = |number: usize| call(&node.server, format!("{}{filling}", halves[number % 3]).as_bytes());
        let mut strangers: Vec<_> = (0..750).map(half).collect();
        until(|| open_count(&mut strangers) <= (2 << 20) / filling.len());
        assert!(open_count(&mut strangers) > 0, "{engine}: the budget has refused them, not the deadline");
        assert_eq!(say(&mut user, &format!("HSET h f {}", filling.repeat(20))), "1", "{engine}");
        assert_eq!(node.admin("HSTRLEN h f"), "300000");
    }
}

/// Symptom: clients that never logged in kept their places for ever. Cause: only `--idle_timeout` ended them, and each byte renewed it.
/// Cure: one deadline from the start of the connection.
#[test]
#[ignore = "slow"]
fn a_stranger_has_a_deadline_that_bytes_do_not_renew() {
    let check = |engine| {
        let node = Guarded::start_by(Node::start_hastened, &[], &["--io", engine]);
        let (mut idle, mut reset) = (node.text("admin"), node.redis("admin"));
        talk(&mut reset, &[("RESET", "RESET")]);
        let requests = ["", "PING\r\n", "version\r\n", "GET /_/healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"];
        let mut strangers = requests.map(|_| node.server.connect());
        until(|| {
            strangers.iter_mut().zip(requests).for_each(|(client, request)| _ = client.stream.write_all(request.as_bytes()));
            std::thread::sleep(Duration::from_millis(200));
            open_count(&mut strangers) == 0
        });
        idle.ask("mn\r\n", "MN\r\n");
        talk(&mut reset, &[("PING", NO_AUTH)]);
    };
    std::thread::scope(|scope| uring::usable(ENGINES).into_iter().for_each(|engine| _ = scope.spawn(move || check(engine))));
}

#[test]
#[ignore = "slow"]
fn a_stranger_that_reads_no_answers_is_closed() {
    for engine in uring::usable(ENGINES) {
        let node = Guarded::start(&[], &["--io", engine]);
        let (mut older, mut stranger) = (node.server.connect(), node.server.connect());
        stranger.stream.set_write_timeout(Some(PATIENCE)).unwrap();
        let requests = array("HELLO").repeat(1000);
        let error = std::iter::repeat_with(|| stranger.stream.write_all(requests.as_bytes())).find_map(Result::err).unwrap();
        assert!(matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset), "{engine}: {error}");
        assert!(!has_ended(&mut older), "{engine}: the deadline has closed it");
    }
}

/// Symptom: any number of connections stayed open on the one byte 0xb5, on a lone node for ever. Cause: that byte made them count as nodes,
/// which have no limit. Cure: only the handshake does, and it has a deadline.
#[test]
#[ignore = "slow"]
fn callers_without_proof_are_bounded_in_number_and_time() {
    let site = Site::new();
    let secret = write(&site, "secret", &SECRET.repeat(2));
    let check = |is_ring: bool| {
        let (port, absent_port) = (free_port(), free_port());
        let [own, absent] = [port, absent_port].map(|port| format!("127.0.0.1:{port}"));
        let mut options = vec!["--cores", "2", "--conn_limit", "20", "--cluster_secret_file", secret.to_str().unwrap()];
        options.extend(["--ringnode", &own, "--ringnode", &absent].into_iter().filter(|_| is_ring));
        let server = Node::spawn(support::node::command(port, &options), port);
        let mut user = server.connect();
        user.ask("mn\r\n", "MN\r\n");
        let mut callers: Vec<_> = (0..400)
            .map(|_| {
                let caller = call(&server, b"\xb5pbcache\xff\x07\0\0");
                // The node has time to read each one before the next one comes.
                user.ask("mn\r\n", "MN\r\n");
                caller
            })
            .collect();
        until(|| open_count(&mut callers) <= if is_ring { 19 + 256 } else { 19 });
        assert!(open_count(&mut callers) > 0, "the limit has refused them, not the deadline");
        until(|| {
            callers.iter_mut().for_each(|caller| _ = caller.stream.write_all(b"x"));
            std::thread::sleep(Duration::from_millis(200));
            open_count(&mut callers) == 0
        });
        until(|| user.stat("", "curr_connections") == "1");
    };
    std::thread::scope(|scope| [false, true].into_iter().for_each(|is_ring| _ = scope.spawn(move || check(is_ring))));
}
