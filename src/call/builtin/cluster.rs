//! Defines the `CLUSTER` commands.
//!
//! Lives here: their definitions. Not here: the slot of a key (`key::slots`), which node has which slots (`node::redis::server::cluster`).
//! Names and flags are those of Redis 7.2.

use super::query::{Cluster, Query};
use crate::call::definition::{Definition, Group};
use crate::call::flag;

const fn shows(name: &'static str, arity: i8, query: Cluster) -> Definition {
    Group::Cluster.query(name, arity, flag::STALE, Query::Cluster(query)).categories("")
}

const fn for_operators(name: &'static str, arity: i8, query: Cluster) -> Definition {
    Group::Cluster.query(name, arity, flag::STALE | flag::ADMIN, Query::Cluster(query)).categories("")
}

const fn order(name: &'static str, arity: i8, since: &'static str) -> Definition {
    for_operators(name, arity, Cluster::Change).doc(since, "Is refused: `pbcache ring` changes a ring.")
}

const VARIES: &str = "nondeterministic_output";

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    Group::Cluster.query("asking", 1, flag::FAST, Query::ReadMode).categories("connection")
        .doc("3.0.0", "Of a cluster: the next command follows a redirection; there are none."),
    Group::Cluster.container("cluster")
        .doc("3.0.0", "About the ring, as clients of a cluster see it."),
    for_operators("cluster|count-failure-reports", 3, Cluster::FailureReports).tips(VARIES)
        .syntax("node-id").doc("3.0.0", "Counts the reports that a node is down; listed nodes are up."),
    shows("cluster|countkeysinslot", 3, Cluster::CountKeys)
        .syntax("slot").doc("3.0.0", "Counts the keys of a slot."),
    shows("cluster|getkeysinslot", 4, Cluster::GetKeys).tips(VARIES)
        .syntax("slot count").doc("3.0.0", "Shows keys of a slot."),
    Group::Cluster.query("cluster|help", 2, flag::LOADING | flag::STALE, Query::Help).categories("")
        .doc("5.0.0", "Shows the subcommands."),
    shows("cluster|info", 2, Cluster::Info).tips(VARIES)
        .doc("3.0.0", "Shows the state and the size of the cluster."),
    shows("cluster|keyslot", 3, Cluster::KeySlot)
        .syntax("name").doc("3.0.0", "Shows the slot of a key."),
    shows("cluster|links", 2, Cluster::Links).tips(VARIES)
        .doc("7.0.0", "Shows the links of the cluster bus; there is none."),
    shows("cluster|myid", 2, Cluster::MyId)
        .doc("3.0.0", "Shows the id of the node."),
    shows("cluster|myshardid", 2, Cluster::MyShardId).tips(VARIES)
        .doc("7.2.0", "Shows the id of the node's shard."),
    shows("cluster|nodes", 2, Cluster::Nodes).tips(VARIES)
        .doc("3.0.0", "Shows the nodes with their slots, as text."),
    for_operators("cluster|replicas", 3, Cluster::Replicas).tips(VARIES)
        .syntax("node-id").doc("5.0.0", "Shows the replicas of a node; all nodes are masters."),
    shows("cluster|shards", 2, Cluster::Shards).tips(VARIES)
        .doc("7.0.0", "Shows the shards with their slots and nodes."),
    for_operators("cluster|slaves", 3, Cluster::Replicas).tips(VARIES)
        .syntax("node-id").doc("3.0.0", "The old name of CLUSTER REPLICAS."),
    shows("cluster|slots", 2, Cluster::Slots).tips(VARIES)
        .doc("3.0.0", "Shows the ranges of slots with their nodes."),
    order("cluster|addslots", -3, "3.0.0").syntax("slot..."),
    order("cluster|addslotsrange", -4, "7.0.0").syntax("(start end)..."),
    order("cluster|bumpepoch", 2, "3.0.0"),
    order("cluster|cancelslotmigrations", 2, "9.0.0"),
    order("cluster|delslots", -3, "3.0.0").syntax("slot..."),
    order("cluster|delslotsrange", -4, "7.0.0").syntax("(start end)..."),
    order("cluster|failover", -2, "3.0.0").syntax("[FORCE|TAKEOVER]"),
    order("cluster|flushslot", -3, "9.0.0").syntax("slot [ASYNC|SYNC]"),
    order("cluster|flushslots", 2, "3.0.0"),
    order("cluster|forget", 3, "3.0.0").syntax("node-id"),
    order("cluster|getslotmigrations", 2, "9.0.0"),
    order("cluster|meet", -4, "3.0.0").syntax("ip port [bus-port]"),
    order("cluster|migrateslots", -4, "9.0.0").syntax("option argument..."),
    order("cluster|migration", -4, "8.4.0").syntax("action argument..."),
    order("cluster|replicate", 3, "3.0.0").syntax("node-id"),
    order("cluster|reset", -2, "3.0.0").syntax("[HARD|SOFT]"),
    order("cluster|saveconfig", 2, "3.0.0"),
    order("cluster|set-config-epoch", 3, "3.0.0").syntax("epoch"),
    order("cluster|setslot", -4, "3.0.0").syntax("slot (IMPORTING node-id|MIGRATING node-id|NODE node-id|STABLE)"),
    order("cluster|syncslots", -3, "8.4.0").syntax("argument..."),
];
