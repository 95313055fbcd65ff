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
