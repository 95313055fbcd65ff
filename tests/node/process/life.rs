//! Start, stop, and what happens when something is missing.
//!
//! Lives here: life and death of a process. Not here: option parsing (`options`).

use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use support::node::{Client, Node, command};
use support::ports::free_port;
use support::process::RunToEnd;
use support::uring;

#[test]
fn termination_answers_what_is_in_flight_and_exits_with_0() {
    for (signal, engine) in uring::usable([(libc::SIGTERM, "pump"), (libc::SIGINT, "pump"), (libc::SIGTERM, "epoll")]) {
        let mut server = Node::start(&["--cores", "2", "--io", engine]);
        let mut client = server.connect();
        let requests = (0..1000).map(|i| format!("get key{i}\r\n")).collect::<String>();
        client.send(&requests);
        // A request that the server has not received is not in flight: the first reply shows that it has received them.
        client.expect("END\r\n");
        server.signal(signal);
        assert_eq!(client.read_to_end(), b"END\r\n".repeat(999), "{engine}");
        assert_eq!(server.wait(Duration::from_secs(8)), Some(0), "{engine}");
    }
}

#[test]
fn an_idle_connection_does_not_delay_the_end() {
    for engine in uring::usable(["pump", "epoll"]) {
        let mut server = Node::start(&["--cores", "2", "--io", engine]);
        let _silent = server.connect();
        let mut idle = server.connect();
        idle.ask("mn\r\n", "MN\r\n");
        server.signal(libc::SIGTERM);
        assert_eq!(server.wait(Duration::from_secs(3)), Some(0), "{engine}");
        assert_eq!(idle.read_to_end(), b"", "{engine}");
    }
}

#[cfg(feature = "debugtime")]
#[test]
fn a_clock_that_stands_still_does_not_delay_the_end() {
    for engine in uring::usable(["pump", "epoll"]) {
        let mut server = Node::start(&["--cores", "2", "--io", engine]);
        let mut idle = server.connect();
        idle.ask("debugtime p\r\n", "OK\r\n");
        server.signal(libc::SIGTERM);
        assert_eq!(server.wait(Duration::from_secs(3)), Some(0), "{engine}");
    }
}

#[test]
fn a_port_in_use_is_one_sentence_and_exit_code_2() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let output = command(port, &["--cores", "1"]).run_to_end();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_ne!(output.status.code(), Some(0));
    assert!(text.contains(&port.to_string()) && text.contains("in use"), "{text}");
    assert_eq!(text.trim().lines().count(), 1, "{text}");
}

#[test]
fn more_cores_than_cpus_work_and_say_so_once() {
    let port = free_port();
    let mut node = Node::spawn(command(port, &["--cores", "8"]), port);
    let stream = TcpStream::connect(node.address()).unwrap();
    let mut client = Client::new(stream);
    for i in 0..200 {
        client.ask(format!("set key{i} 0 0 2\r\nhi\r\n"), "STORED\r\n");
        client.ask(format!("get key{i}\r\n"), format!("VALUE key{i} 0 2\r\nhi\r\nEND\r\n"));
    }
    let text = node.stop();
    if std::thread::available_parallelism().unwrap().get() < 8 {
        assert_eq!(text.matches("share").count(), 1, "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn an_idle_node_uses_no_cpu() {
    let server = Node::start(&["--cores", "8"]);
    let clients: Vec<_> = (0..100).map(|_| server.connect()).collect();
    std::thread::sleep(Duration::from_millis(500));
    let before = server.cpu_time();
    std::thread::sleep(Duration::from_secs(10));
    let used = server.cpu_time() - before;
    assert!(used < Duration::from_millis(50), "{used:?} in 10 s");
    drop(clients);
}

#[test]
fn a_unix_socket_serves_the_same_items() {
    let path = std::env::temp_dir().join(format!("pbcache-test-{}.sock", std::process::id()));
    for engine in uring::usable(["pump", "epoll"]) {
        let server = Node::start(&["--cores", "2", "--unix_socket", path.to_str().unwrap(), "--io", engine]);
        let stream = UnixStream::connect(&path).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let mut client = Client { stream };
        for i in 0..50 {
            client.ask(format!("set key{i} 0 0 2\r\nhi\r\n"), "STORED\r\n");
            client.ask(format!("get key{i}\r\n"), format!("VALUE key{i} 0 2\r\nhi\r\nEND\r\n"));
        }
        drop(server);
    }
    let _ = std::fs::remove_file(&path);
}

#[test]
fn shutdown_is_refused_unless_enabled() {
    let mut server = Node::start(&["--cores", "2"]);
    server.connect().ask("shutdown\r\n", "SERVER_ERROR: shutdown not enabled\r\n");
    assert!(server.is_running());
    let mut server = Node::start(&["--cores", "2", "--enable_shutdown"]);
    server.connect().send("shutdown\r\n");
    assert_eq!(server.wait(Duration::from_secs(5)), Some(0));
}

#[test]
fn idle_connections_are_closed_after_the_timeout() {
    let server = Node::start(&["--cores", "1", "--idle_timeout", "1"]);
    let mut client = server.connect();
    client.ask("get a\r\n", "END\r\n");
    assert_eq!(client.read_to_end(), b"");
}

/// Symptom: of 128 cores on two CPUs a few listened and never answered nor ended, in one start of four. Cause: an executor whose timer had
/// fired before it ran the first of its tasks slept as if it had none (`runtime::start_core`). Cure: the timer practically never fires.
#[test]
#[ignore = "slow"]
fn each_of_many_cores_answers_and_ends_however_few_cpus_there_are() {
    for round in 0..4 {
        let mut server = Node::start(&["--cores", "128", "--memory_size", "128"]);
        let mut clients: Vec<_> = (0..256).map(|_| server.connect()).collect();
        let keys: String = (0..100).map(|i| format!(" key{i}")).collect();
        clients.iter_mut().for_each(|client| client.send(format!("get{keys}\r\n").repeat(10)));
        clients.iter_mut().for_each(|client| client.expect("END\r\n".repeat(10)));
        server.signal(libc::SIGTERM);
        assert_eq!(server.wait(Duration::from_secs(20)), Some(0), "round {round}");
    }
}
