//! Options that are changed one node at a time.
//!
//! Lives here: such rings of this build. Not here: those with the release before it (`upgrade`).

use support::node::program;

use super::nodes::{Membership, Nodes};
use crate::redis::collections::ask;

pub const RAISED: &[&str] = &["--max_item_size", "8m"];
pub const TOO_LARGE: &str = "SERVER_ERROR object too large for cache";
/// Longer than a frame of a node with the default `--max_item_size` used to be.
pub const LONG_BYTES: usize = 3_000_000;

/// Stores a long value through a node.
pub fn set_long(nodes: &Nodes, node: usize, key: &str) -> String {
    nodes.connect(node).line(&format!("set {key} 0 0 {LONG_BYTES}\r\n{}\r\n", "x".repeat(LONG_BYTES)))
}

#[track_caller]
pub fn expect_long(nodes: &Nodes, key: &str) {
    for node in 0..2 {
        assert_eq!(nodes.connect(node).get(key).map(|value| value.len()), Some(LONG_BYTES), "at node {node}");
    }
}

/// Symptom: one long value ended a link again and again, and other clients got errors. Cause: a node bounded frames by its own
/// `--max_item_size`. Cure: it takes copies as long as its memory allows, and tells that bound in the handshake.
#[test]
fn max_item_size_changes_one_node_at_a_time() {
    let others = ["--ack", "one", "--handoff_window", "60", "--databases", "4", "--disable_evictions", "--database", "1=keep"];
    let mut nodes = Nodes::start(Membership::List, &[(program(), RAISED), (program(), &others)]);
    let key = nodes.key_of(0, "long");
    assert_eq!(set_long(&nodes, 0, &key), "STORED");
    assert_eq!(set_long(&nodes, 0, &nodes.key_of(1, "long")), TOO_LARGE);
    expect_long(&nodes, &key);
    nodes.replace(0, program(), &[]);
    expect_long(&nodes, &key);
    nodes.expect_all_frames_read();
}

/// Symptom: one command that added megabytes to a collection ended a link, even between equal nodes. Cause: its changes went in one frame,
/// whatever their length. Cure: where they do not fit, the collection goes in parts.
#[test]
fn the_changes_of_one_command_may_be_longer_than_an_item() {
    let mut nodes = Nodes::start(Membership::List, &[(program(), &[]), (program(), &[])]);
    let (key, element) = (nodes.key_of(0, "list"), "x".repeat(10_000));
    ask(&mut nodes.connect(0), &["RPUSH", &key, &element]);
    ask(&mut nodes.connect(0), &[&["RPUSH", &key][..], &[element.as_str(); 300]].concat());
    nodes.replace(0, program(), &[]);
    assert_eq!(ask(&mut nodes.connect(0), &["LLEN", &key]), ["301"]);
    nodes.expect_all_frames_read();
}

/// Symptom: a long value for a full node that may not evict stalled its link, and was stored elsewhere as if the node were away. Cause: the
/// frame waited for memory that could not come. Cure: its value is passed over, and the store is refused.
#[test]
fn a_full_node_refuses_a_long_value_of_another_node() {
    let nodes =
        Nodes::start(Membership::List, &[(program(), &[]), (program(), &["--memory_size", "16", "--disable_evictions"])]);
    let (tag, value, mut client) = (nodes.key_of(1, "tag"), "x".repeat(500_000), nodes.connect(0));
    let mut answers = (0..100).map(|number| client.line(&format!("set {{{tag}}}{number} 0 0 500000\r\n{value}\r\n")));
    assert!(answers.any(|answer| answer == "SERVER_ERROR out of memory storing object"));
}
