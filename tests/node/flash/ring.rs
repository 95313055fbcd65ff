//! Transactions on the cold values of two nodes, of which one cannot read its disk.
//!
//! Lives here: this story. Not here: slow and hung disks in a ring (`simulation::ring::flash`).

use support::node::{self, Node};
use support::ports::free_port;
use support::stories::scripts::eval;
use support::wait::until;

use super::{FlashFile, SPILL_AT_ONCE};

const KEYS_COUNT: usize = 40;

/// A ring with one replica, whose values are all cold.
fn start(files: &[FlashFile; 2]) -> [Node; 2] {
    let ports = [free_port(), free_port()];
    let nodes = [0, 1].map(|index| {
        let mut command = node::command(ports[index], &["--cores", "1", "-M", "--redundancy", "1"]);
        command.args(ports.map(|port| format!("--ringnode=127.0.0.1:{port}")));
        command.args(["--flash", &files[index].option()]).env(SPILL_AT_ONCE, "1");
        Node::spawn(command, ports[index])
    });
    until(|| nodes.iter().all(|node| node.connect().stat("handoff wait 1", "settled") == "yes"));
    nodes
}

/// Symptom: the transaction was "executed in part", because the damage showed only at the write of its key.
#[test]
fn a_transaction_with_a_damaged_value_writes_no_key() {
    let files = [FlashFile::new(), FlashFile::new()];
    let nodes = start(&files);
    let mut client = nodes[0].redis();
    let keys: Vec<String> = (0..KEYS_COUNT).map(|number| format!("k{number:02}")).collect();
    keys.iter().for_each(|key| assert_eq!(client.ask(&format!("SET {key} old")), "OK"));
    // A value spills before the next command of its node.
    keys.iter().for_each(|key| assert_eq!(client.ask(&format!("EXISTS {key}")), "1"));
    until(|| nodes[1].connect().stat("flash", "pending_io") == "0");
    files[1].rot();
    let (sound, damaged): (Vec<&String>, Vec<_>) = keys.iter().partition(|key| client.ask(&format!("GET {key}")) == "old");
    // Keys are written in ascending order.
    let (first, last) = (sound[0], *damaged.last().unwrap());
    assert!(first < last);
    let answers = client.ask(&format!("MULTI; APPEND {first} x; APPEND {last} x; EXEC"));
    assert!(answers.contains("cannot be read from the --flash file"), "{answers}");
    let answer =
        eval(&mut client, "redis.call('append', KEYS[1], 'x') redis.call('append', KEYS[2], 'x')", &[first, last], &[]);
    assert!(answer.contains("cannot be read from the --flash file"), "{answer}");
    assert_eq!(client.ask(&format!("GET {first}")), "old");
    let answers = client.ask(&format!("MULTI; APPEND {first} x; SET {last} new; EXEC; GET {last}"));
    assert_eq!(answers, "OK; QUEUED; QUEUED; 4 OK; new");
}
