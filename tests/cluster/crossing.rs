//! Direct reads between the cores of a ring's nodes.
//!
//! Lives here: that they happen, and are fresh. Not here: their conditions one by one (`engine::direct`), faults at random (`torture`).

use crate::ring::{Client, Ring};

const CORES: usize = 4;

fn read_directly(client: &mut Client) -> u64 {
    (0..CORES).map(|core| client.stat("shards", &format!("{core}:read_directly")).parse::<u64>().unwrap()).sum()
}

/// Writes each key through one node, and reads it at once through all.
fn write_and_read(clients: &mut [Client], round: usize) {
    for key in (0..40).map(|number| format!("key{number}")) {
        let (value, writer) = (format!("{round:04}"), round % clients.len());
        let is_deleted = round % 5 == 4;
        let request = if is_deleted { format!("delete {key}\r\n") } else { format!("set {key} 0 0 4\r\n{value}\r\n") };
        assert_eq!(clients[writer].line(&request), if is_deleted { "DELETED" } else { "STORED" });
        for client in &mut *clients {
            assert_eq!(client.get(&key), Some(value.clone()).filter(|_| !is_deleted), "{key} in round {round}");
        }
    }
}

#[test]
fn a_direct_read_shows_the_last_write_through_any_node_and_after_a_restart() {
    let mut ring = Ring::start(3, &["--cores", "4", "--redundancy", "2"]);
    let connect = |ring: &Ring, count: usize| (0..count).map(|node| ring.connect(node)).collect::<Vec<_>>();
    let mut clients = connect(&ring, 3);
    (0..20).for_each(|round| write_and_read(&mut clients, round));
    assert!(clients.iter_mut().all(|client| read_directly(client) > 0));
    ring.kill(2);
    let mut clients = connect(&ring, 2);
    // A write that meets the end of a link may fail as interrupted.
    clients.iter_mut().for_each(|client| (0..40).for_each(|number| _ = client.get(&format!("key{number}"))));
    (20..25).for_each(|round| write_and_read(&mut clients, round));
    ring.restart(2);
    let mut clients = connect(&ring, 3);
    (25..40).for_each(|round| write_and_read(&mut clients, round));
}
