//! Conflicts on running nodes. Two nodes that stand still in turn write apart, as the sides of a split do.
//!
//! Lives here: `stats conflicts` and `--conflicts reload`. Not here: `--conflicts keep` (`keep`), the law `conflict-seen` (`tests/simulation/features/conflicts.rs`).

#[path = "../../../examples/cart/src/cable.rs"]
mod cable;
mod keep;
pub(crate) mod ring;

use support::node::Node;
use support::wait::until;

fn set(server: &Node, key: &str, value: u8) {
    until(|| {
        let mut client = server.connect();
        client.send(format!("set {key} 0 0 1\r\n{value}\r\n"));
        client.line() == "STORED"
    });
}

/// Writes at one node while the other one stands still.
fn write_apart(writer: &Node, other: &Node, own_key: &str) {
    other.signal(libc::SIGSTOP);
    writer.signal(libc::SIGCONT);
    // These end when the link is given up, so no copy of the next write waits in the other's socket.
    (0..2).for_each(|_| set(writer, own_key, 1));
    set(writer, "both", 2);
}

/// Symptom: the founder of a ring named no conflict. Cause: its cores reported to nobody. Cure: they get the node's report with their ring.
#[test]
fn a_key_that_two_nodes_wrote_apart_is_named_and_deleted() {
    let options = ["--cores", "1", "--redundancy", "2", "--conflicts", "reload"];
    let first = Node::start(&options);
    let second = Node::start(&[&options[..], &["--join", &first.address().to_string()]].concat());
    until(|| second.connect().stat("ring", "nodes") == "2" && second.connect().stat("handoff wait 1", "settled") == "yes");
    write_apart(&first, &second, "left");
    write_apart(&second, &first, "right");
    first.signal(libc::SIGCONT);
    let lines = |server: &Node, request: &str| {
        let mut client = server.connect();
        client.send(request);
        client.lines_until("END")
    };
    let names = |server: &Node| lines(server, "stats conflicts\r\n").iter().any(|line| line.ends_with(":key both"));
    until(|| names(&first) || names(&second));
    assert!([&first, &second].iter().any(|server| server.connect().stat("handoff", "conflicts_found") != "0"));
    until(|| {
        let mut client = first.connect();
        client.send("mg both\r\nmg left\r\nmg right\r\n");
        [client.line(), client.line(), client.line()] == ["EN", "HD", "HD"]
    });
}
