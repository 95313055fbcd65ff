//! Ordered databases in rings of real nodes.
//!
//! Lives here: such a ring, and its clients. Not here: faults by the thousand (`simulation`), a lone node (`tests/node`).

mod commands;
mod disks;
mod links;
mod long_requests;
mod members;

use std::collections::BTreeMap;

use support::ring::{Client, Ring};
use support::wait::until;

use crate::redis::collections::request;

/// The options of every node here.
pub const ORDERED: [&str; 6] = ["--cores", "1", "--admin_port", "0", "--database", "2=ordered"];

/// A ring from a list of nodes. Every group serves, and has all its voters.
pub fn listed(nodes: usize, options: &[&str]) -> Ring {
    let ring = Ring::start(nodes, &[&ORDERED, options].concat());
    (0..nodes).for_each(|node| serves(&ring, node));
    ring
}

/// A ring with a member table, which the first node founds and the others join. It is settled, and every group serves.
pub fn joined(nodes: usize, options: &[&str]) -> Ring {
    let ring = Ring::joined_with(&[&ORDERED, options].concat(), &vec![&[][..]; nodes]);
    (0..nodes).for_each(|node| serves(&ring, node));
    ring
}

/// Waits until every group answers a strict read through a node.
#[track_caller]
pub fn serves(ring: &Ring, node: usize) {
    let (mut client, keys) = (connect(ring, node), keys_of_all_groups("probe"));
    until(|| {
        client.send(&keys.iter().flat_map(|key| request(&["GET", key])).collect::<Vec<u8>>());
        keys.iter().filter(|_| reply(&mut client).starts_with('-')).count() == 0
    });
}

/// A key in each group, in the order of the groups.
pub fn keys_of_all_groups(stem: &str) -> Vec<String> {
    let mut keys = BTreeMap::new();
    for key in (0..).map(|number| format!("{stem}{number}")) {
        keys.entry(pbcache::ordered::group_of(pbcache::key::routing_hash(key.as_bytes()))).or_insert(key);
        if keys.len() == usize::from(pbcache::ordered::GROUPS_COUNT) {
            break;
        }
    }
    keys.into_values().collect()
}

/// A Redis client in database 2.
pub fn connect(ring: &Ring, node: usize) -> Client {
    let mut client = ring.connect(node);
    assert_eq!(call(&mut client, &["SELECT", "2"]), "OK");
    client
}

/// A command and its `reply`.
pub fn call(client: &mut Client, words: &[&str]) -> String {
    client.send(&request(words));
    reply(client)
}

/// The next reply as text. An error keeps its `-`, a missing value is `(nil)`, and spaces join the elements of an array.
pub fn reply(client: &mut Client) -> String {
    let line = client.read_line();
    match line.split_at_checked(1).expect("the connection is open") {
        ("$" | "*", "-1") => "(nil)".into(),
        ("*", count) => (0..count.parse().unwrap()).map(|_: usize| reply(client)).collect::<Vec<_>>().join(" "),
        ("$", length) => {
            let bytes = client.read_bytes(length.parse::<usize>().unwrap() + 2);
            String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into()
        }
        (":" | "+", text) => text.into(),
        _ => line,
    }
}
