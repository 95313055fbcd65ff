//! Requests that cross between the cores of a ring's nodes.
//!
//! Lives here: that direct reads happen and are fresh, the order of a pipeline, the number of links. Not here: their conditions one by one (`engine::direct`), faults at random (`torture`).

use support::ring::{Client, Ring};
use support::wait::until;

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
            assert_eq!(client.get(&key), (!is_deleted).then(|| value.clone()), "{key} in round {round}");
        }
    }
}

#[test]
#[ignore = "slow"]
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

/// Symptom: with two copies, a get returned a value that only its coordinator had, and that its crash would have taken back.
/// Cause: other cores were kept only from writes with copies for several nodes. Cure: `commit::hide`.
#[test]
fn no_core_reads_a_write_before_it_has_its_copy_or_a_hint() {
    let ring = Ring::start(2, &["--cores", "4", "--redundancy", "2"]);
    let mut writer = ring.connect(0);
    let mut is_own = |key: &String| writer.stat(&format!("where {key}"), "owner_0").ends_with("(here)");
    let keys: Vec<String> = (0..).map(|number| format!("key{number}")).filter(|key| is_own(key)).take(16).collect();
    let mut readers: Vec<Client> = (0..2 * CORES).map(|_| ring.connect(0)).collect();
    // A plain set, and a write that is an operation from its start.
    for verb in ["set", "replace"] {
        ring.settle(&[0, 1]);
        keys.iter().for_each(|key| assert_eq!(writer.set(key), "STORED"));
        let hints_count = |client: &mut Client| -> u64 {
            let created = client.stats("handoff").into_iter().filter(|(name, _)| name.ends_with(":created"));
            created.map(|(_, count)| count.parse::<u64>().unwrap()).sum()
        };
        let (hints_before, direct_before) = (hints_count(&mut writer), read_directly(&mut writer));
        until(|| {
            readers.iter_mut().for_each(|reader| assert_eq!(reader.get_many(&keys).len(), keys.len()));
            read_directly(&mut writer) > direct_before
        });
        ring.signal(1, libc::SIGSTOP);
        writer.send(format!("{verb} {} 0 0 3\r\nnew\r\n", keys[0]).as_bytes());
        std::thread::scope(|scope| {
            for reader in &mut readers {
                scope.spawn(|| {
                    until(|| reader.get_many(&keys)[0].1 == "new");
                    assert!(hints_count(reader) > hints_before, "{verb}: read before the other node was given up");
                });
            }
        });
        assert_eq!(writer.read_line(), "STORED");
        ring.signal(1, libc::SIGCONT);
    }
}

/// A pipeline that writes, reads and deletes many keys, and its answer.
fn pipeline(round: usize) -> (String, String) {
    let keys = (0..200).map(|number| format!("key{number}"));
    keys.map(|key| {
        let value = format!("{round:04}");
        let hit = format!("VALUE {key} 0 4\r\n{value}\r\nEND\r\n");
        let request =
            format!("get {key}\r\nset {key} 0 0 4\r\n{value}\r\nget {key}\r\nget {key}\r\ndelete {key}\r\nget {key}\r\n");
        (request, format!("END\r\nSTORED\r\n{hit}{hit}DELETED\r\nEND\r\n"))
    })
    .unzip()
}

fn send_pipelines(ring: &Ring, nodes_count: usize) {
    for round in 0..nodes_count * 8 {
        let (mut client, (request, answer)) = (ring.connect(round % nodes_count), pipeline(round));
        client.send(request.as_bytes());
        assert_eq!(String::from_utf8(client.read_bytes(answer.len())).unwrap(), answer, "round {round}");
    }
}

/// Reads and writes of one key take different ways.
#[test]
#[ignore = "slow"]
fn a_pipeline_keeps_its_order_between_nodes_with_unequal_cores() {
    let mut ring = Ring::found(&["--cores", "4", "--redundancy", "2"]);
    for cores in ["1", "3"] {
        ring.options_of_all(&["--cores", cores, "--redundancy", "2"]);
        ring.join(0, &[]);
    }
    ring.settle(&[0, 1, 2]);
    send_pipelines(&ring, 3);
}

#[test]
fn the_links_of_a_flush_do_not_stay_away_after_a_restart() {
    let mut ring = Ring::start(2, &["--cores", "4", "--redundancy", "2"]);
    let mut client = ring.connect(0);
    assert_eq!(client.line("flush_all\r\n"), "OK");
    ring.kill(1);
    ring.restart(1);
    until(|| {
        let is_settled = client.settled(1) == "yes";
        is_settled && client.stats("peers").iter().all(|(name, value)| !name.ends_with(":links_away") || value == "0")
    });
    assert_eq!(client.line("flush_all\r\n"), "OK");
}

#[test]
#[ignore = "slow"]
fn a_core_has_one_link_to_each_other_node_however_many_cores_that_has() {
    let ring = Ring::start(3, &["--cores", "8"]);
    send_pipelines(&ring, 3);
    // 32 for two nodes and both directions, and some for the first contact. Links to all cores would be 256.
    let count = ring.connected_sockets_count(0);
    assert!((32..=72).contains(&count), "{count}");
}
