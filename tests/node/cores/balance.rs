//! The bound on the connections of one core.
//!
//! Symptom: one hot key pulled all connections to one core, for good. Cause: a connection moved to the core of its keys whatever the load.
//! Cure: a core takes connections only up to a bound, and gives a surplus away.
//!
//! Lives here: steering under load. Not here: that a move loses nothing (`steering`), the arithmetic (unit tests of `runtime::steering`).

use std::net::TcpStream;
use std::time::Duration;

use pbcache::limits::STEERING_STREAK_MIN;
use support::node::{Client, Node};

/// Requests after which every connection has wanted to move for a while.
const ROUNDS_COUNT: u32 = 3 * STEERING_STREAK_MIN;

#[test]
fn a_hot_key_fills_its_core_only_to_the_bound() {
    let server = Node::start(&["--cores", "8"]);
    let mut clients: Vec<_> = (0..48).map(|_| server.connect()).collect();
    clients[0].ask("set hot 0 0 1\r\n0\r\n", "STORED\r\n");
    increment(&mut clients, ROUNDS_COUNT);
    let counts = connections(&mut clients[0]);
    assert_eq!(counts.iter().sum::<u32>(), 48, "{counts:?}");
    assert_eq!(counts.iter().max(), Some(&8), "{counts:?}");
    let total = (48 * ROUNDS_COUNT).to_string();
    clients[0].ask("incr hot 0\r\n", format!("{total}\r\n"));
}

#[test]
fn a_surplus_moves_away_after_other_connections_close() {
    let base = support::ports::free_ports(4);
    let server = Node::start(&["--cores", "4", "--shard_ports", &base.to_string()]);
    // These idle connections raise the bound so far that the core of the hot key has room for all the others.
    let idle: Vec<_> = (0..160).map(|index| connect(base + index % 4)).collect();
    let mut clients: Vec<_> = (0..12).map(|_| server.connect()).collect();
    clients[0].ask("set hot 0 0 1\r\n0\r\n", "STORED\r\n");
    increment_until(&mut clients, |counts| counts.iter().max() == Some(&(40 + 12)));

    drop(idle);
    increment_until(&mut clients, |counts| counts.iter().sum::<u32>() == 12 && counts.iter().max() == Some(&4));
    increment(&mut clients, ROUNDS_COUNT);
    let counts = connections(&mut clients[0]);
    assert_eq!(counts.iter().max(), Some(&4), "the connections do not come back: {counts:?}");
}

#[test]
fn connections_of_a_shard_port_stay_on_a_core_with_a_surplus() {
    let base = support::ports::free_ports(4);
    let _server = Node::start(&["--cores", "4", "--shard_ports", &base.to_string()]);
    let mut clients: Vec<_> = (0..12).map(|_| connect(base + 1)).collect();
    for _ in 0..ROUNDS_COUNT {
        clients.iter_mut().for_each(|client| client.ask("mn\r\n", "MN\r\n"));
    }
    assert_eq!(connections(&mut clients[0]), [0, 12, 0, 0]);
}

/// A connection that the node has accepted.
fn connect(port: u16) -> Client {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut client = Client::new(stream);
    client.ask("mn\r\n", "MN\r\n");
    client
}

/// In each round all clients have a write in flight, so that several cores decide at once.
fn increment(clients: &mut [Client], rounds_count: u32) {
    for _ in 0..rounds_count {
        clients.iter_mut().for_each(|client| client.send("incr hot 1\r\n"));
        clients.iter_mut().for_each(|client| assert!(client.line().parse::<u64>().is_ok()));
    }
}

fn increment_until(clients: &mut [Client], holds: impl Fn(&[u32]) -> bool) {
    let mut counts = Vec::new();
    for _ in 0..100 {
        increment(clients, ROUNDS_COUNT);
        counts = connections(&mut clients[0]);
        if holds(&counts) {
            return;
        }
    }
    panic!("the connections have not settled: {counts:?}");
}

/// The number of connections of each core.
fn connections(client: &mut Client) -> Vec<u32> {
    client.send("stats shards\r\n");
    let lines = client.lines_until("END");
    lines.iter().filter_map(|line| line.split_once(":connections ")?.1.parse().ok()).collect()
}
