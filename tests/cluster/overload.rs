//! Rings whose clients have more requests in flight than links and tables of requests take.
//!
//! Lives here: that all are answered, in order and without an error. Not here: the rate (`docs/performance.md`).

use pbcache::limits::PEER_OPERATIONS_MAX;
use support::ring::{Client, Ring};

/// The requests of each client.
const DEPTH: usize = 250;

/// A request, and the one line that must answer it.
struct Exchange {
    request: String,
    reply: String,
}

/// Sends a pipeline from each of many clients of both nodes before any is read, and checks all replies.
fn overload(cores: &str, requests_count: usize, exchange: impl Fn(usize, usize) -> Exchange) {
    let ring = Ring::start(2, &["--redundancy", "2", "--memory_size", "256", "--cores", cores]);
    ring.settle(&[0, 1]);
    let mut clients: Vec<Client> = (0..requests_count / DEPTH).map(|number| ring.connect(number % 2)).collect();
    let pipeline = |number| (0..DEPTH).map(|index| exchange(number, index).request).collect::<String>();
    let pipelines: Vec<String> = (0..clients.len()).map(pipeline).collect();
    clients.iter_mut().zip(&pipelines).for_each(|(client, pipeline)| client.send(pipeline.as_bytes()));
    for (number, client) in clients.iter_mut().enumerate() {
        (0..DEPTH).for_each(|index| assert_eq!(client.read_line(), exchange(number, index).reply, "{number}: {index}"));
    }
}

/// Symptom: writes failed after five seconds, though both nodes were up. Cause: each node's clients had filled its table of requests, so
/// it refused the other's. Cure: clients get only a part of the table.
#[test]
fn two_overloaded_nodes_serve_each_other() {
    overload("1", 4 * PEER_OPERATIONS_MAX, |client, index| Exchange {
        request: format!("set {client}:{index} 0 0 1\r\nv\r\n"),
        reply: "STORED".into(),
    });
}

#[test]
#[ignore = "slow"]
fn the_requests_on_one_key_keep_their_order_while_they_wait_for_room() {
    const KEYS_COUNT: usize = 25;
    overload("2", 4 * PEER_OPERATIONS_MAX, |client, index| match index / KEYS_COUNT {
        0 => Exchange { request: format!("set {client}:{index} 0 0 1\r\n0\r\n"), reply: "STORED".into() },
        count => Exchange { request: format!("incr {client}:{} 1\r\n", index % KEYS_COUNT), reply: count.to_string() },
    });
}

#[test]
#[ignore = "slow"]
fn an_mset_waits_for_room_like_any_command() {
    overload("1", PEER_OPERATIONS_MAX, |client, index| Exchange {
        request: format!("MSET {client}:{index} v {client}/{index} v\r\n"),
        reply: "+OK".into(),
    });
}

/// Symptom: pipelines of large values emptied a cache, and then its links broke. Cause: each connection could have 256 values on
/// their way to another core. Cure: `Replies::note_large_value`.
#[test]
#[ignore = "slow"]
fn pipelines_of_large_values_evict_nothing_while_they_wait() {
    const KEYS_COUNT: usize = 20;
    let ring = Ring::start(2, &["--redundancy", "2", "--memory_size", "32", "--cores", "2"]);
    ring.settle(&[0, 1]);
    let value = "v".repeat(100_000);
    let set = |key: usize| format!("set {key} 0 0 {}\r\n{value}\r\n", value.len());
    let (sets, mut client) = ((0..KEYS_COUNT).map(set).collect::<String>(), ring.connect(0));
    // Two fifths of the memory.
    for key in 0..130 {
        client.send(set(key).as_bytes());
        assert_eq!(client.read_line(), "STORED");
    }
    std::thread::scope(|scope| {
        for number in 0..16 {
            let (mut client, sets) = (ring.connect(number % 2), &sets);
            scope.spawn(move || {
                (0..DEPTH / KEYS_COUNT).for_each(|_| client.send(sets.as_bytes()));
                (0..DEPTH / KEYS_COUNT * KEYS_COUNT).for_each(|_| assert_eq!(client.read_line(), "STORED"));
            });
        }
    });
    assert_eq!([0, 1].map(|node| ring.connect(node).stat("", "evictions")), ["0", "0"]);
}
