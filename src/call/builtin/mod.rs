//! Defines the Redis commands about the connection, the node and whole databases.
//!
//! ```text
//!   CLIENT SETNAME x  --> the connection itself        INFO, CONFIG, SCAN ..  --> the control plane
//! ```
//!
//! They have names, arities and flags like all other commands, so routing, errors and `COMMAND` need no second table. A command
//! with [`flag::SERVER`] has no handler that runs on keys: the caller sends it to the node. After `MULTI`, such commands are
//! queued like others, and sent to the node when the transaction reaches them. The exceptions are commands about the connection
//! or channels (`runtime::connection::redis::txn::postponed`), and `SWAPDB`. The transaction thread runs a queued `MOVE` itself.
//!
//! Submodules: `basic` defines the commands with a fast path, `cluster` defines `CLUSTER`, `sentinel` defines `SENTINEL`, `users`
//! defines `ACL`, and `unsupported` defines the commands of features that a node lacks. `query` has a variant for each command that
//! the node answers.
//!
//! Lives here: the definitions. Not here: the replies (`runtime::connection::redis::identity`, `node::redis`).
//! Names, arities and flags are those of Redis 7.0 (`src/commands/*.json`), and of 7.2 where the definition says so.

pub(crate) mod basic;
pub(crate) mod cluster;
pub(crate) mod query;
pub(crate) mod sentinel;
pub(crate) mod unsupported;
pub(crate) mod users;

use self::query::{Client, Command, Config, Keyspace, Memory, Order, Query, Slow};
use super::definition::{Definition, Group, specs};
use super::{Done, Fault, Spec, Work, flag};

fn ping(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    match words {
        [_] => work.answer.simple("PONG"),
        [_, message] => work.answer.bulk(message),
        _ => return Err(Fault::Arity),
    }
    Ok(Done::Answered)
}

fn echo(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    work.answer.bulk(words[1]);
    Ok(Done::Answered)
}

/// Only replies: `EXEC` has already released the watched keys.
fn unwatch(work: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    work.answer.ok();
    Ok(Done::Answered)
}

/// Whether a command that the node answers may be queued after `MULTI`.
pub fn may_be_queued(spec: &Spec) -> bool {
    !["connection", "cluster", "pubsub"].contains(&spec.group)
        && !["debug", "monitor", "save", "shutdown", "swapdb"].contains(&spec.name)
        && !spec.name.starts_with("sentinel")
        && !super::losers::are_reached_by(spec)
}

/// The handler of the commands that no core runs. It always fails.
pub fn refuse(_: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    Err(Fault::Line(NOT_AMONG_OTHERS))
}

/// The error for such a command inside a transaction.
pub const NOT_AMONG_OTHERS: &str = "ERR Command not allowed inside a transaction";

/// Flags of a command that is also allowed while data is loading, and on a stale replica.
pub(crate) const PLAIN: u32 = flag::LOADING | flag::STALE;
/// `PLAIN`, but not allowed in a script.
pub(crate) const QUIET: u32 = PLAIN | flag::NOSCRIPT;
/// `PLAIN`, for a pub/sub command.
const PUBSUB: u32 = PLAIN | flag::PUBSUB;
/// `QUIET`, for an administrative command.
const ADMIN: u32 = QUIET | flag::ADMIN;

/// The commands, in the form that a registry takes.
pub const SPECS: &[Spec] = &specs::<{ COMMANDS.len() }>(COMMANDS);

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    basic::PING.runs(ping),
    basic::ECHO.runs(echo),
    basic::UNWATCH.runs(unwatch),
    Group::Connection.query("hello", -1, QUIET | flag::FAST | flag::NO_AUTH | flag::ALLOW_BUSY, Query::Connection)
        .syntax("[protover [AUTH username password] [SETNAME name]]")
        .doc("6.0.0", "Greets the server, and chooses the protocol."),
    basic::CLIENT,
    Group::Connection.query("client|caching", 3, QUIET, Query::Connection)
        .syntax("(YES|NO)").doc("6.0.0", "Says whether the keys of the next command are tracked."),
    Group::Connection.query("client|getname", 2, QUIET, Query::Connection)
        .doc("2.6.9", "Shows the name of the connection."),
    Group::Connection.query("client|getredir", 2, QUIET, Query::Connection)
        .doc("6.0.0", "Shows who is told of tracked keys."),
    Group::Connection.query("client|help", 2, PLAIN, Query::Help)
        .doc("5.0.0", "Shows the subcommands."),
    Group::Connection.query("client|id", 2, QUIET, Query::Connection)
        .doc("5.0.0", "Shows the number of the connection."),
    Group::Connection.query("client|info", 2, QUIET, Query::Client(Client::Info)).tips("nondeterministic_output")
        .doc("6.2.0", "Tells of the connection."),
    Group::Connection.query("client|kill", -3, ADMIN, Query::Client(Client::Kill))
        .syntax("(address|(ID id|TYPE type|USER username|ADDR address|LADDR address|SKIPME (YES|NO)|MAXAGE maxage)...)")
        .doc("2.4.0", "Closes connections."),
    Group::Connection.query("client|list", -2, ADMIN, Query::Client(Client::List)).tips("nondeterministic_output")
        .syntax("[TYPE type|ID id...]").doc("2.4.0", "Tells of all connections."),
    Group::Connection.query("client|no-evict", 3, ADMIN, Query::Connection)
        .syntax("(ON|OFF)").doc("7.0.0", "Says that the connection is not to be closed for want of memory; none is."),
    Group::Connection.query("client|no-touch", 3, QUIET, Query::Connection)
        .syntax("(ON|OFF)").doc("7.2.0", "Says that reads are not to count as uses; accepted, without effect."),
    Group::Connection.query("client|pause", -3, ADMIN, Query::Order(Order::Pause))
        .syntax("milliseconds [WRITE|ALL]").doc("2.9.50", "Lets clients wait for some milliseconds."),
    Group::Connection.query("client|setinfo", 4, QUIET, Query::Connection)
        .syntax("(LIB-NAME name|LIB-VER version)").doc("7.2.0", "Says which library the client uses."),
    Group::Connection.query("client|setname", 3, QUIET, Query::Connection)
        .syntax("name").doc("2.6.9", "Gives the connection a name."),
    Group::Connection.query("client|tracking", -3, QUIET, Query::Connection)
        .syntax("(ON|OFF) [REDIRECT id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]")
        .doc("6.0.0", "Asks to be told when keys change that were read."),
    Group::Connection.query("client|trackinginfo", 2, QUIET, Query::Connection)
        .doc("6.2.0", "Shows what is tracked, and who is told."),
    Group::Connection.query("client|unblock", -3, ADMIN, Query::Order(Order::Unblock))
        .syntax("id [TIMEOUT|ERROR]").doc("5.0.0", "Ends the wait of a client."),
    Group::Connection.query("client|unpause", 2, ADMIN, Query::Order(Order::Unpause))
        .doc("6.2.0", "Ends CLIENT PAUSE."),
    Group::Cluster.query("readonly", 1, PLAIN | flag::FAST, Query::ReadMode).categories("connection")
        .doc("3.0.0", "Of a cluster: reads from replicas may come."),
    Group::Cluster.query("readwrite", 1, PLAIN | flag::FAST, Query::ReadMode).categories("connection")
        .doc("3.0.0", "Of a cluster: they come no more."),
    Group::Server.query("command", -1, PLAIN, Query::Commands).categories("connection")
        .tips("nondeterministic_output_order")
        .doc("2.8.13", "Tells of all commands."),
    Group::Server.query("command|count", 2, PLAIN, Query::Command(Command::Count)).categories("connection")
        .doc("2.8.13", "Counts the commands."),
    Group::Server.query("command|docs", -2, PLAIN, Query::Command(Command::Docs)).categories("connection")
        .tips("nondeterministic_output_order")
        .syntax("[command]...").doc("7.0.0", "Shows what commands do."),
    Group::Server.query("command|getkeys", -4, PLAIN, Query::Command(Command::GetKeys)).categories("connection")
        .syntax("command argument...").doc("2.8.13", "Shows the keys of a request."),
    Group::Server.query("command|getkeysandflags", -4, PLAIN, Query::Command(Command::GetKeysAndFlags))
        .categories("connection")
        .syntax("command argument...").doc("7.0.0", "Shows the keys of a request, and what becomes of them."),
    Group::Server.query("command|help", 2, PLAIN, Query::Help).categories("connection")
        .doc("5.0.0", "Shows the subcommands."),
    Group::Server.query("command|info", -2, PLAIN, Query::Command(Command::Info)).categories("connection")
        .tips("nondeterministic_output_order")
        .syntax("[command]...").doc("2.8.13", "Tells of some commands."),
    Group::Server.query("command|list", -2, PLAIN, Query::Command(Command::List)).categories("connection")
        .tips("nondeterministic_output_order")
        .syntax("[FILTERBY (MODULE name|ACLCAT category|PATTERN pattern)]").doc("7.0.0", "Shows the names of the commands."),
    Group::Server.container("config")
        .doc("2.0.0", "About what the server is told."),
    Group::Server.query("config|get", -3, ADMIN, Query::Config(Config::Get))
        .syntax("pattern...").doc("2.0.0", "Shows parameters."),
    Group::Server.query("config|help", 2, PLAIN, Query::Help)
        .doc("5.0.0", "Shows the subcommands."),
    Group::Server.query("config|resetstat", 2, ADMIN, Query::Config(Config::ResetStat))
        .doc("2.0.0", "Counts from here on."),
    Group::Server.query("config|rewrite", 2, ADMIN, Query::Config(Config::Rewrite))
        .doc("2.8.0", "Writes parameters to the file that the server was started with; there is none."),
    Group::Server.query("config|set", -4, ADMIN, Query::Config(Config::Set))
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .syntax("(parameter value)...").doc("2.0.0", "Sets parameters."),
    Group::Server.query("info", -1, PLAIN, Query::Info).categories("dangerous")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .syntax("[section]...").doc("1.0.0", "Shows figures of the server."),
    Group::Server.query("debug", -2, ADMIN, Query::Debug)
        .syntax("subcommand [argument]...").doc("1.0.0", "Tries clients; only in builds for tests."),
    Group::Server.container("latency")
        .doc("2.8.13", "About what took long."),
    Group::Server.query("latency|doctor", 2, ADMIN, Query::Slow(Slow::LatencyDoctor))
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .doc("2.8.13", "Says what took long."),
    Group::Server.query("latency|graph", 3, ADMIN, Query::Slow(Slow::LatencyGraph))
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .syntax("event").doc("2.8.13", "Draws how long the requests took that took long."),
    Group::Server.query("latency|help", 2, PLAIN, Query::Help)
        .doc("2.8.13", "Shows the subcommands."),
    Group::Server.query("latency|histogram", -2, ADMIN, Query::Slow(Slow::LatencyHistogram))
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .syntax("[command]...").doc("7.0.0", "Shows how many requests took how long, by kind."),
    Group::Server.query("latency|history", 3, ADMIN, Query::Slow(Slow::LatencyHistory))
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .syntax("event").doc("2.8.13", "Shows when the requests that took long came, and how long they took."),
    Group::Server.query("latency|latest", 2, ADMIN, Query::Slow(Slow::LatencyLatest))
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .doc("2.8.13", "Shows the last request that took long, and the worst."),
    Group::Server.query("latency|reset", -2, ADMIN, Query::Slow(Slow::LatencyReset))
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .syntax("[event]...").doc("2.8.13", "Forgets what took long."),
    Group::Server.query("memory|doctor", 2, 0, Query::Memory(Memory::Doctor))
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .doc("4.0.0", "Says how memory is used."),
    Group::Server.query("memory|help", 2, PLAIN, Query::Help)
        .doc("4.0.0", "Shows the subcommands."),
    Group::Server.query("memory|malloc-stats", 2, 0, Query::Memory(Memory::MallocStats))
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .doc("4.0.0", "Shows how memory is divided."),
    Group::Server.query("memory|purge", 2, 0, Query::Memory(Memory::Purge))
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .doc("4.0.0", "Gives idle memory back; that is done all the time."),
    Group::Server.query("memory|stats", 2, 0, Query::Memory(Memory::Stats))
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .doc("4.0.0", "Shows how memory is used."),
    Group::Pubsub.container("pubsub")
        .doc("2.8.0", "Tells of channels and of those who listen to them."),
    Group::Pubsub.query("pubsub|channels", -2, PUBSUB, Query::Channels)
        .syntax("[pattern]").doc("2.8.0", "Shows the channels that somebody listens to."),
    Group::Pubsub.query("pubsub|help", 2, PLAIN, Query::Help)
        .doc("6.2.0", "Shows the subcommands."),
    Group::Pubsub.query("pubsub|numpat", 2, PUBSUB, Query::Channels)
        .doc("2.8.0", "Counts the patterns that somebody listens to."),
    Group::Pubsub.query("pubsub|numsub", -2, PUBSUB, Query::Channels)
        .syntax("[channel]...").doc("2.8.0", "Counts who listens to channels."),
    Group::Pubsub.query("pubsub|shardchannels", -2, PUBSUB, Query::Channels)
        .syntax("[pattern]").doc("7.0.0", "Shows the channels of shards that somebody listens to."),
    Group::Pubsub.query("pubsub|shardnumsub", -2, PUBSUB, Query::Channels)
        .syntax("[channel]...").doc("7.0.0", "Counts who listens to channels of shards."),
    Group::Server.container("slowlog")
        .doc("2.2.12", "About the requests that took long."),
    Group::Server.query("slowlog|get", -2, PLAIN | flag::ADMIN, Query::Slow(Slow::SlowlogGet))
        .tips("request_policy:all_nodes nondeterministic_output")
        .syntax("[count]").doc("2.2.12", "Shows the last requests that took long."),
    Group::Server.query("slowlog|help", 2, PLAIN, Query::Help)
        .doc("6.2.0", "Shows the subcommands."),
    Group::Server.query("slowlog|len", 2, PLAIN | flag::ADMIN, Query::Slow(Slow::SlowlogLen))
        .tips("request_policy:all_nodes response_policy:agg_sum nondeterministic_output")
        .doc("2.2.12", "Counts them."),
    Group::Server.query("slowlog|reset", 2, PLAIN | flag::ADMIN, Query::Slow(Slow::SlowlogReset))
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .doc("2.2.12", "Forgets them."),
    Group::Server.query("lolwut", -1, flag::READONLY | flag::FAST, Query::Lolwut)
        .doc("5.0.0", "Shows the version."),
    Group::Server.query("role", 1, QUIET | flag::FAST, Query::Role).categories("admin dangerous")
        .doc("2.8.12", "Shows that the server is a master."),
    Group::Server.query("time", 1, PLAIN | flag::FAST, Query::Time).tips("nondeterministic_output")
        .doc("2.6.0", "Shows the time."),
    basic::FLUSHALL,
    Group::Server.query("dbsize", 1, flag::READONLY | flag::FAST, Query::Keyspace(Keyspace::DbSize))
        .categories("keyspace").tips("request_policy:all_shards response_policy:agg_sum")
        .doc("1.0.0", "Counts the keys of the database."),
    Group::Server.query("flushdb", -1, flag::WRITE, Query::Keyspace(Keyspace::FlushDb)).categories("keyspace dangerous")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .syntax("[ASYNC|SYNC]").doc("1.0.0", "Removes everything in the database."),
    Group::Generic.query("keys", 2, flag::READONLY, Query::Keyspace(Keyspace::Keys)).categories("keyspace dangerous")
        .tips("request_policy:all_shards nondeterministic_output_order")
        .syntax("pattern").doc("1.0.0", "Shows the keys that match a pattern."),
    Group::Generic.query("move", 3, flag::WRITE | flag::FAST, Query::Order(Order::Move)).key(1, "RW access update")
        .syntax("key db").doc("1.0.0", "Gives a key to another database."),
    Group::Generic.query("randomkey", 1, flag::READONLY, Query::Keyspace(Keyspace::RandomKey))
        .tips("request_policy:all_shards nondeterministic_output")
        .doc("1.0.0", "Shows some key."),
    Group::Generic.query("scan", -2, flag::READONLY, Query::Keyspace(Keyspace::Scan))
        .tips("nondeterministic_output request_policy:special")
        .syntax("cursor [MATCH pattern] [COUNT count] [TYPE type]").doc("2.8.0", "Shows some keys, and where to go on."),
    Group::Server.query("swapdb", 3, flag::WRITE | flag::FAST, Query::Order(Order::SwapDb))
        .categories("keyspace dangerous")
        .syntax("db other-db").doc("4.0.0", "Exchanges two databases."),
    Group::Generic.query("wait", 3, flag::NOSCRIPT, Query::Wait).categories("connection")
        .tips("request_policy:all_shards response_policy:agg_min")
        .syntax("numreplicas milliseconds").doc("3.0.0", "Shows how many copies on other nodes a write has."),
    Group::Generic.query("waitaof", 4, flag::NOSCRIPT, Query::WaitAof).categories("connection")
        .tips("request_policy:all_shards response_policy:agg_min")
        .syntax("numlocal numreplicas milliseconds").doc("7.2.0", "Waits until earlier writes are on disk."),
    Group::Server.query("save", 1, flag::ADMIN | flag::NOSCRIPT, Query::Save)
        .doc("1.0.0", "Writes a snapshot, and waits for it."),
    Group::Server.query("bgsave", -1, flag::ADMIN | flag::NOSCRIPT, Query::BgSave)
        .syntax("[SCHEDULE]").doc("1.0.0", "Begins a snapshot."),
    Group::Server.query("bgrewriteaof", 1, flag::ADMIN | flag::NOSCRIPT, Query::BgRewriteAof)
        .doc("1.0.0", "Begins to write the log anew from memory."),
    Group::Server.query("lastsave", 1, PLAIN | flag::FAST, Query::LastSave).categories("admin dangerous")
        .tips("nondeterministic_output").doc("1.0.0", "Shows the time of the last snapshot."),
    Group::Server.query("monitor", 1, ADMIN, Query::Connection)
        .doc("1.0.0", "Shows the commands of all clients from now on."),
    Group::Server.query("shutdown", -1, ADMIN | flag::ALLOW_BUSY, Query::Shutdown)
        .syntax("[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]").doc("1.0.0", "Stops the node, if it was started with --enable_shutdown."),
    Group::Server.container("function")
        .doc("7.0.0", "About libraries of functions; there are none."),
    Group::Server.query("function|flush", -2, flag::WRITE | flag::NOSCRIPT, Query::FunctionFlush).categories("scripting")
        .syntax("[ASYNC|SYNC]").doc("7.0.0", "Removes all libraries."),
    Group::Server.query("function|help", 2, PLAIN, Query::Help).categories("scripting")
        .doc("7.0.0", "Shows the subcommands."),
    Group::Server.query("function|list", -2, flag::NOSCRIPT, Query::FunctionList).categories("scripting")
        .syntax("[LIBRARYNAME pattern] [WITHCODE]").doc("7.0.0", "Shows the libraries."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_has_its_command_and_every_row_a_sentence() {
        for spec in SPECS {
            let command = spec.name.split('|').next().unwrap();
            assert!(command == "memory" || SPECS.iter().any(|other| other.name == command), "{}", spec.name);
            let is_run = ["ping", "echo", "unwatch"].contains(&spec.name);
            assert!(spec.summary.ends_with('.') && is_run == (spec.flags & flag::SERVER == 0), "{}", spec.name);
        }
    }
}
