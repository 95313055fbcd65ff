//! Rude clients of the admin listener: they get a clear status, memory stays bounded, clients of the cache notice nothing.
//!
//! Lives here: slow heads, half-open requests, long bodies, watchers by the thousand. Not here: who may ask for what (`admin`, `api`).

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use support::node::{Client, Node};

use crate::admin::asking::{self, connect, get};
use crate::admin::start;

/// The longest of some requests to the cache, one after the other, while `rude` goes on.
fn longest_wait(client: &mut Client) -> Duration {
    let mut longest = Duration::ZERO;
    for _ in 0..200 {
        let started = Instant::now();
        client.ask("get k\r\n", "VALUE k 0 1\r\nx\r\nEND\r\n");
        longest = longest.max(started.elapsed());
    }
    longest
}

/// A client of a cache with one item.
fn client_of(server: &Node) -> Client {
    let mut client = server.connect();
    client.ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
    client
}

/// The text that a connection receives until it is closed; empty if it was closed without a reply.
fn told(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// More than a machine with other work takes for a request, and far less than any wait of the admin listener.
const BRISK: Duration = Duration::from_secs(2);

#[test]
#[ignore = "slow"]
fn a_head_that_comes_a_byte_a_second_is_told_so_and_nobody_else_waits() {
    let (server, port) = start(&["--cores", "1"]);
    let mut client = client_of(&server);
    let mut slow: Vec<TcpStream> = (0..8).map(|_| connect(port)).collect();
    let started = Instant::now();
    let mut longest = Duration::ZERO;
    for byte in b"GET /heal" {
        slow.iter_mut().for_each(|stream| drop(stream.write_all(&[*byte])));
        longest = longest.max(longest_wait(&mut client));
        let asked = Instant::now();
        assert_eq!(get(port, "/healthz").status, 200);
        longest = longest.max(asked.elapsed());
        std::thread::sleep(Duration::from_secs(1).saturating_sub(asked.elapsed()));
    }
    for stream in &mut slow {
        let answer = told(stream);
        let stood_still = started.elapsed() > Duration::from_secs(25);
        assert!(answer.starts_with("HTTP/1.1 408 ") || stood_still, "{answer:?} after {:?}", started.elapsed());
    }
    assert!(longest < BRISK, "somebody waited {longest:?}");
}

/// Symptom: 32 clients that were slow with their heads held the port for ten seconds, and everybody else got 503. Cause: a place was theirs
/// until their time was over. Cure: who waits longest with its request gives its place to who comes.
#[test]
#[ignore = "slow"]
fn slow_clients_in_every_place_keep_nobody_out() {
    let (server, port) = start(&["--cores", "1"]);
    let mut client = client_of(&server);
    let beginnings: [&[u8]; 4] = [
        b"",
        b"G",
        b"GET /metrics HTTP/1.1\r\nHost: local",
        // Nobody's body is waited for who may not act.
        b"POST /api/v1/actions/flush HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{",
    ];
    let mut longest = Duration::ZERO;
    let mut told_so = 0;
    for beginning in beginnings.iter().cycle().take(12) {
        let begin = |_: i32| {
            let mut stream = connect(port);
            let _ = stream.write_all(beginning);
            stream
        };
        let mut slow: Vec<TcpStream> = (0..40).map(begin).collect();
        for _ in 0..5 {
            // As many as there are places, and at once with others that are slow.
            let asked = Instant::now();
            let open: Vec<TcpStream> = (0..8).map(|_| connect(port)).collect();
            assert_eq!(get(port, "/metrics").status, 200, "{:?}", beginning.escape_ascii().to_string());
            longest = longest.max(asked.elapsed());
            slow.extend(open);
        }
        longest = longest.max(longest_wait(&mut client));
        // Those that had to go, the first ones, know why, if they had begun.
        let last = told(&mut slow[0]);
        told_so += usize::from(last.starts_with("HTTP/1.1 408 ") || last.starts_with("HTTP/1.1 403 "));
        assert!(last.is_empty() != last.starts_with("HTTP/1.1 40"), "{last}");
    }
    assert!(told_so >= 6, "{told_so} of 9 knew why they had to go");
    assert!(longest < BRISK, "somebody waited {longest:?}");
}

#[test]
#[ignore = "slow"]
fn ten_thousand_half_open_requests_take_bounded_memory() {
    const COUNT: usize = 10_000;
    let (server, port) = start(&["--cores", "1", "--conn_limit", "100"]);
    let mut client = client_of(&server);
    get(port, "/metrics");
    let before = server.data_bytes();
    let mut refused = 0;
    let mut longest = Duration::ZERO;
    // In pieces: this test has not as many descriptors as it opens connections.
    for _ in 0..10 {
        let mut open: Vec<TcpStream> = (0..COUNT / 10)
            .map(|_| {
                let mut stream = connect(port);
                let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: local");
                stream
            })
            .collect();
        longest = longest.max(longest_wait(&mut client));
        let asked = Instant::now();
        assert_eq!(get(port, "/healthz").status, 200);
        longest = longest.max(asked.elapsed());
        for stream in &mut open {
            stream.set_nonblocking(true).unwrap();
            refused += usize::from(told(stream).starts_with("HTTP/1.1 408 "));
        }
    }
    let grown = server.data_bytes().saturating_sub(before);
    assert!(grown < 8 << 20, "{grown} bytes");
    assert!(refused > COUNT / 20, "{refused} of {COUNT} were told that they were too slow");
    assert!(longest < BRISK, "somebody waited {longest:?}");
}

#[test]
fn a_body_of_ten_megabytes_is_refused_however_it_is_sent() {
    let (server, port) = start(&["--cores", "1", "--admin_keys"]);
    let mut client = client_of(&server);
    get(port, "/metrics");
    let before = server.data_bytes();
    let head =
        "POST /api/v1/actions/flush HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nConnection: close\r\n";
    let body = format!("{{\"key\":\"{}\"}}", "x".repeat(10 << 20));
    let with_length = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    let in_chunks = format!("{head}Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
    for request in [with_length, in_chunks] {
        // The client has no token: the node checks that before it reads the body.
        assert_eq!(asking::exchange(port, request.as_bytes()).map(|answer| answer.status), Some(403));
    }
    assert!(server.data_bytes().saturating_sub(before) < 4 << 20);
    assert_eq!(get(port, "/healthz").status, 200);
    client.ask("get k\r\n", "VALUE k 0 1\r\nx\r\nEND\r\n");
}

#[test]
#[ignore = "slow"]
fn a_thousand_watchers_are_refused_but_for_a_few() {
    let (server, port) = start(&["--cores", "1"]);
    let mut client = client_of(&server);
    get(port, "/metrics");
    let before = server.data_bytes();
    let watch = |_: i32| {
        let mut stream = connect(port);
        let _ = stream.write_all(b"GET /api/v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream
    };
    let mut watchers: Vec<TcpStream> = (0..1000).map(watch).collect();
    let longest = longest_wait(&mut client);
    let mut served = 0;
    for stream in &mut watchers {
        // Those that are served say more and more, and do not end.
        stream.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        let mut bytes = [0; 12];
        let is_answered = stream.read_exact(&mut bytes).is_ok();
        served += usize::from(is_answered && &bytes == b"HTTP/1.1 200");
        assert!(
            !is_answered || &bytes == b"HTTP/1.1 200" || &bytes == b"HTTP/1.1 503",
            "{:?}",
            bytes.escape_ascii().to_string()
        );
    }
    assert_eq!(served, 16);
    let grown = server.data_bytes().saturating_sub(before);
    assert!(grown < 8 << 20 && longest < BRISK, "{grown} bytes, {longest:?}");
    // They keep half of the places; the others are there for everybody.
    assert_eq!(get(port, "/healthz").status, 200);
}
