//! Defines the commands of Redis features that a node lacks: replication, modules, functions.
//!
//! Tools probe these features when they start, and get the replies of a Redis that does not use the feature. The other commands
//! are refused with a reason, because "unknown command" looks like a spelling mistake.
//!
//! Lives here: the definitions and the reasons. Not here: the replies (`node::redis::server::unsupported`).
//! Names, arities and flags are those of Redis 7.2 (`src/commands/*.json`), and of Redis 8.8 or Valkey 9.1 for newer commands.

use super::query::{Absent, Query};
use super::{PLAIN, QUIET};
use crate::call::definition::{Definition, Group};
use crate::call::flag::{ADMIN, ALLOW_BUSY, DENYOOM, NOSCRIPT, READONLY, STALE, WRITE};

const fn refused(group: Group, name: &'static str, arity: i8, flags: u32, line: &'static str) -> Definition {
    group.query(name, arity, flags, Query::Absent(Absent::Refused(line)))
}

const OPERATORS: u32 = ADMIN | NOSCRIPT;
pub(crate) const NO_REPLICATION: &str = "ERR Redis replication is not supported; follow a Redis with `pbcache import --follow`, replicate with --redundancy, back up with `pbcache backup`";
const NO_MODULES: &str = "ERR Redis modules cannot be loaded; types of your own are compiled into the program";
const NO_FUNCTIONS: &str = "ERR functions are not supported; send the code with EVAL or SCRIPT LOAD";
const NO_FUNCTION: &str = "ERR Function not found";
const NO_MIGRATION: &str =
    "ERR migration is not supported; a ring moves its keys by itself, and DUMP and RESTORE carry single keys";
const NO_INSIGHT: &str = "ERR this command tests the internals of Redis, which pbcache does not have";
const TO_ALL: &str = "request_policy:all_shards response_policy:all_succeeded";

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    refused(Group::Scripting, "fcall", -3, NOSCRIPT | STALE, NO_FUNCTION)
        .syntax("function numkeys [key]... [argument]...").doc("7.0.0", "Calls a function; there is none."),
    refused(Group::Scripting, "fcall_ro", -3, READONLY | NOSCRIPT | STALE, NO_FUNCTION)
        .syntax("function numkeys [key]... [argument]...").doc("7.0.0", "Calls a function that only reads; there is none."),
    refused(Group::Scripting, "function|delete", 3, WRITE | NOSCRIPT, "ERR Library not found").tips(TO_ALL)
        .syntax("library").doc("7.0.0", "Removes a library; there is none."),
    Group::Scripting.query("function|dump", 2, NOSCRIPT, Query::Absent(Absent::FunctionDump))
        .doc("7.0.0", "Shows all libraries as a payload, which is empty."),
    refused(Group::Scripting, "function|kill", 2, NOSCRIPT | ALLOW_BUSY, "NOTBUSY No scripts in execution right now.")
        .tips("request_policy:all_shards response_policy:one_succeeded")
        .doc("7.0.0", "Ends the running function; there is none."),
    refused(Group::Scripting, "function|load", -3, WRITE | DENYOOM | NOSCRIPT, NO_FUNCTIONS).tips(TO_ALL)
        .syntax("[REPLACE] code").doc("7.0.0", "Is refused: use EVAL."),
    refused(Group::Scripting, "function|restore", -3, WRITE | DENYOOM | NOSCRIPT, NO_FUNCTIONS).tips(TO_ALL)
        .syntax("payload [FLUSH|APPEND|REPLACE]").doc("7.0.0", "Is refused: use EVAL."),
    Group::Scripting.query("function|stats", 2, NOSCRIPT | ALLOW_BUSY, Query::Absent(Absent::FunctionStats))
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .doc("7.0.0", "Counts libraries and functions."),
    Group::Server.container("module")
        .doc("4.0.0", "About modules; there are none."),
    Group::Server.query("module|help", 2, PLAIN, Query::Help)
        .doc("5.0.0", "Shows the subcommands."),
    Group::Server.query("module|list", 2, OPERATORS, Query::Absent(Absent::ModuleList)).tips("nondeterministic_output_order")
        .doc("4.0.0", "Shows the modules."),
    refused(Group::Server, "module|load", -3, OPERATORS, NO_MODULES)
        .syntax("path [argument]...").doc("4.0.0", "Is refused."),
    refused(Group::Server, "module|loadex", -3, OPERATORS, NO_MODULES)
        .syntax("path [CONFIG name value]... [ARGS argument...]").doc("7.0.0", "Is refused."),
    refused(Group::Server, "module|unload", 3, OPERATORS, "ERR Error unloading module: no such module with that name")
        .syntax("name").doc("4.0.0", "Removes a module; there is none."),
    Group::Server.query("replicaof", 3, OPERATORS | STALE, Query::Absent(Absent::ReplicaOf))
        .syntax("(host port|NO ONE)").doc("5.0.0", "Confirms with NO ONE that the server is a master."),
    Group::Server.query("slaveof", 3, OPERATORS | STALE, Query::Absent(Absent::ReplicaOf))
        .syntax("(host port|NO ONE)").doc("1.0.0", "The old name of REPLICAOF."),
    refused(Group::Server, "failover", -1, OPERATORS | STALE, NO_REPLICATION)
        .syntax("[TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]").doc("6.2.0", "Is refused: there are no replicas."),
    refused(Group::Server, "psync", -3, OPERATORS, NO_REPLICATION)
        .syntax("replication-id offset").doc("2.8.0", "Is refused: there are no replicas."),
    refused(Group::Server, "replconf", -1, OPERATORS | PLAIN | ALLOW_BUSY, NO_REPLICATION)
        .doc("3.0.0", "Is refused: there are no replicas."),
    refused(Group::Server, "sync", 1, OPERATORS, NO_REPLICATION)
        .doc("1.0.0", "Is refused: there are no replicas."),
    refused(Group::Generic, "migrate", -6, WRITE, NO_MIGRATION).categories("keyspace dangerous")
        .syntax("host port name db milliseconds [option]...").doc("2.6.0", "Is refused: use DUMP and RESTORE."),
    refused(Group::Server, "restore-asking", -4, WRITE | DENYOOM, NO_MIGRATION).categories("keyspace dangerous")
        .syntax("name milliseconds payload [option]...").doc("3.0.0", "Is refused: use RESTORE."),
    refused(Group::Hyperloglog, "pfdebug", 3, WRITE | DENYOOM | ADMIN, NO_INSIGHT)
        .syntax("subcommand name").doc("2.8.9", "Is refused: it is for the tests of Redis."),
    refused(Group::Hyperloglog, "pfselftest", 1, ADMIN, NO_INSIGHT)
        .doc("2.8.9", "Is refused: it is for the tests of Redis."),
    Group::Connection.query("client|capa", -3, QUIET | ALLOW_BUSY, Query::Absent(Absent::Ignored))
        .syntax("capability...").doc("8.0.0", "Names the client's capabilities, as in Valkey; accepted, without effect."),
    refused(Group::Connection, "client|import-source", 3, QUIET, "ERR there is no import mode; `pbcache import` copies a server")
        .syntax("(ON|OFF)").doc("8.1.0", "Is refused: use `pbcache import`."),
    refused(Group::Cluster, "cluster|slot-stats", -4, PLAIN, "ERR slots hold no keys here, so they have no statistics; use INFO")
        .categories("").syntax("(SLOTSRANGE start end|ORDERBY metric [option]...)").doc("8.2.0", "Is refused: slots only spread requests."),
];

/// The error for a command of Redis 8, Valkey 9 or one of their modules that has no row. A row would tell clients that probe with
/// `COMMAND INFO` that the feature exists, and take the name from a program's own types. Other clients look for "unknown command".
#[cold]
pub(crate) fn reason_for(name: &str) -> Option<&'static str> {
    let is_meant = |pattern: &str| if pattern.ends_with('.') { name.starts_with(pattern) } else { name == pattern };
    UNKNOWN.iter().find(|(patterns, _)| patterns.split(' ').any(is_meant)).map(|(_, line)| *line)
}

/// Names in lower case, or prefixes that end with a dot, and their error.
#[rustfmt::skip]
const UNKNOWN: &[(&str, &str)] = &[
    ("arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring arscan arseek arset",
        "ERR unknown command: pbcache has no arrays; use a list or a hash"),
    ("vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
        "ERR unknown command: pbcache has no vector sets; keep these keys on Redis"),
    ("json.", "ERR unknown command: pbcache has no JSON type; store the document as a string or a hash"),
    ("ft.", "ERR unknown command: pbcache has no search; keep the index and its keys on Redis"),
    ("ts.", "ERR unknown command: pbcache has no time series; use a stream or a sorted set"),
    ("hotkeys", "ERR unknown command: pbcache has no HOTKEYS; its admin page lists the hottest keys"),
    ("commandlog", "ERR unknown command: pbcache has no COMMANDLOG; use SLOWLOG"),
    ("clusterscan", "ERR unknown command: pbcache has no CLUSTERSCAN; use SCAN"),
    ("trimslots", "ERR unknown command: pbcache has no TRIMSLOTS; a ring moves its keys by itself"),
];
