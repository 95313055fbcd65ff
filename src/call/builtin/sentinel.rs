//! Defines the `SENTINEL` commands, by which clients that are configured for Redis Sentinel find a node.
//!
//! Unlike in Redis, the commands that only read are not administrative: applications send them, as they do `CLUSTER SLOTS`.
//!
//! Lives here: the definitions. Not here: the replies (`node::redis::server::sentinel`).
//! Names and arities are those of Redis 7.2, and of Valkey 8 for the names with `primary`.

use super::query::{Query, Sentinel};
use super::{ADMIN, PLAIN, QUIET};
use crate::call::definition::{Definition, Group};

const fn shows(name: &'static str, arity: i8, query: Sentinel) -> Definition {
    Group::Server.query(name, arity, QUIET, Query::Sentinel(query)).categories("").tips("nondeterministic_output")
}

const fn refused(name: &'static str, arity: i8, since: &'static str) -> Definition {
    Group::Server.query(name, arity, ADMIN, Query::Sentinel(Sentinel::Refused)).doc(since, "Is refused: a ring manages itself.")
}

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    Group::Server.container("sentinel")
        .doc("2.8.4", "About the ring, as clients of Sentinel see it."),
    shows("sentinel|ckquorum", 3, Sentinel::CheckQuorum)
        .syntax("name").doc("2.8.4", "Says whether another node could become the master."),
    shows("sentinel|get-master-addr-by-name", 3, Sentinel::Address)
        .syntax("name").doc("2.8.4", "Shows the host and port of the master."),
    shows("sentinel|get-primary-addr-by-name", 3, Sentinel::Address)
        .syntax("name").doc("7.2.0", "Valkey's name of SENTINEL GET-MASTER-ADDR-BY-NAME."),
    Group::Server.query("sentinel|help", 2, PLAIN, Query::Help)
        .doc("6.2.0", "Shows the subcommands."),
    shows("sentinel|master", 3, Sentinel::Master)
        .syntax("name").doc("2.8.4", "Shows the state of the master."),
    shows("sentinel|masters", 2, Sentinel::Masters)
        .doc("2.8.4", "Shows the state of all masters; there is at most one."),
    shows("sentinel|myid", 2, Sentinel::MyId)
        .doc("6.2.0", "Shows the id of the node."),
    shows("sentinel|primaries", 2, Sentinel::Masters)
        .doc("7.2.0", "Valkey's name of SENTINEL MASTERS."),
    shows("sentinel|primary", 3, Sentinel::Master)
        .syntax("name").doc("7.2.0", "Valkey's name of SENTINEL MASTER."),
    shows("sentinel|replicas", 3, Sentinel::Replicas)
        .syntax("name").doc("5.0.0", "Shows the replicas of the master; none are listed."),
    shows("sentinel|sentinels", 3, Sentinel::Sentinels)
        .syntax("name").doc("2.8.4", "Shows the other nodes that answer SENTINEL."),
    shows("sentinel|slaves", 3, Sentinel::Replicas)
        .syntax("name").doc("2.8.0", "The old name of SENTINEL REPLICAS."),
    refused("sentinel|config", -4, "6.2.0").syntax("(GET|SET) parameter [value]..."),
    refused("sentinel|debug", -2, "7.0.0").syntax("[parameter value]..."),
    refused("sentinel|failover", -3, "2.8.4").syntax("name [option]..."),
    refused("sentinel|flushconfig", 2, "2.8.4"),
    refused("sentinel|info-cache", -3, "3.2.0").syntax("name..."),
    refused("sentinel|is-master-down-by-addr", 6, "2.8.4").syntax("ip port epoch run-id"),
    refused("sentinel|is-primary-down-by-addr", 6, "7.2.0").syntax("ip port epoch run-id"),
    refused("sentinel|monitor", 6, "2.8.4").syntax("name ip port quorum"),
    refused("sentinel|pending-scripts", 2, "2.8.4"),
    refused("sentinel|remove", 3, "2.8.4").syntax("name"),
    refused("sentinel|reset", 3, "2.8.4").syntax("pattern"),
    refused("sentinel|set", -5, "2.8.4").syntax("name (option value)..."),
    refused("sentinel|simulate-failure", -3, "3.2.0").syntax("mode..."),
];
