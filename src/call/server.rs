//! Commands of Redis clients that are about no key: their rows.
//!
//! ```text
//!   CLIENT SETNAME x  --> the connection itself        INFO, CONFIG, SCAN ..  --> the control plane
//! ```
//!
//! Here they have names, arities and flags like all others, so that routing, errors and `COMMAND` need no second table. None of them can be run on
//! keys: whoever finds [`flag::SERVER`] asks the node. Behind `MULTI` they are queued like others, and asked when their turn comes, but for those
//! that are about the connection or channels, or that exchange keys between databases.
//!
//! Lives here: the rows. Not here: the answers (`runtime::client`, `node::redis`).
//! Names, arities and flags are those of Redis 7.0 (`src/commands/*.json`), and of 7.2 where the row says so.

use super::registry::{Handler, Keys, Spec, flag};
use super::{Done, Fault, Work};

const fn row(name: &'static str, arity: i8, flags: u32, since: &'static str, summary: &'static str) -> Spec {
    let flags = flags | flag::SERVER;
    Spec { name, arity, flags, keys: Keys::None, run: refuse, group: "server", since, summary }
}

/// A row about the connection.
const fn own(name: &'static str, arity: i8, flags: u32, since: &'static str, summary: &'static str) -> Spec {
    Spec { group: "connection", ..row(name, arity, flags, since, summary) }
}

/// A row about all keys.
const fn keys(name: &'static str, arity: i8, flags: u32, since: &'static str, summary: &'static str) -> Spec {
    Spec { group: "generic", ..row(name, arity, flags, since, summary) }
}

/// A row about channels.
const fn channels(name: &'static str, arity: i8, flags: u32, since: &'static str, summary: &'static str) -> Spec {
    Spec { group: "pubsub", ..row(name, arity, flags, since, summary) }
}

/// A row about the connection that every core runs: behind `MULTI`, for `protocol::resp` answers it otherwise.
const fn queued(name: &'static str, arity: i8, flags: u32, run: Handler, since: &'static str, summary: &'static str) -> Spec {
    let spec = own(name, arity, flags, since, summary);
    Spec { flags: spec.flags & !flag::SERVER, run, ..spec }
}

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

/// `EXEC` has let go of what was watched.
fn unwatch(work: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    work.answer.ok();
    Ok(Done::Answered)
}

/// Whether a row of the node can be one of several behind `MULTI`.
pub fn may_be_queued(spec: &Spec) -> bool {
    !["connection", "cluster", "pubsub"].contains(&spec.group) && !["debug", "move", "swapdb"].contains(&spec.name)
}

/// No core runs it.
pub fn refuse(_: &mut Work<'_>, _: &[&[u8]]) -> Result<Done, Fault> {
    Err(Fault::Line(NOT_AMONG_OTHERS))
}

/// What is said of such a command behind `MULTI`.
pub const NOT_AMONG_OTHERS: &str = "ERR Command not allowed inside a transaction";

/// While data is loaded, and on a stale replica, too.
const PLAIN: u32 = flag::LOADING | flag::STALE;
/// The same, and not from a script.
const QUIET: u32 = PLAIN | flag::NOSCRIPT;
/// The same, about channels.
const PUBSUB: u32 = PLAIN | flag::PUBSUB;
/// The same, for operators.
const ADMIN: u32 = QUIET | flag::ADMIN;

/// All of them.
#[rustfmt::skip]
pub const SPECS: &[Spec] = &[
    queued("ping", -1, flag::FAST, ping, "1.0.0", "Answers PONG, or the message."),
    queued("echo", 2, PLAIN | flag::FAST, echo, "1.0.0", "Answers the message."),
    Spec { group: "transactions", ..queued("unwatch", 1, QUIET | flag::FAST | flag::ALLOW_BUSY, unwatch, "2.2.0", "Watches no keys any more.") },
    own("hello", -1, QUIET | flag::FAST | flag::NO_AUTH | flag::ALLOW_BUSY, "6.0.0", "Greets the server, and chooses the protocol."),
    own("client", -2, 0, "2.4.0", "About connections."),
    own("client|caching", 3, QUIET, "6.0.0", "Says whether the keys of the next command are tracked."),
    own("client|getname", 2, QUIET, "2.6.9", "Shows the name of the connection."),
    own("client|getredir", 2, QUIET, "6.0.0", "Shows who is told of tracked keys."),
    own("client|help", 2, PLAIN, "5.0.0", "Shows the subcommands."),
    own("client|id", 2, QUIET, "5.0.0", "Shows the number of the connection."),
    own("client|info", 2, QUIET, "6.2.0", "Tells of the connection."),
    own("client|kill", -3, ADMIN, "2.4.0", "Closes connections."),
    own("client|list", -2, ADMIN, "2.4.0", "Tells of all connections."),
    own("client|no-evict", 3, ADMIN, "7.0.0", "Says that the connection is not to be closed for want of memory; none is."),
    own("client|no-touch", 3, QUIET, "7.2.0", "Says that reads are not to count as uses; accepted, without effect."),
    own("client|pause", -3, ADMIN, "2.9.50", "Lets clients wait for some milliseconds."),
    own("client|setinfo", 4, QUIET, "7.2.0", "Says which library the client uses."),
    own("client|setname", 3, QUIET, "2.6.9", "Gives the connection a name."),
    own("client|tracking", -3, QUIET, "6.0.0", "Asks to be told when keys change that were read."),
    own("client|trackinginfo", 2, QUIET, "6.2.0", "Shows what is tracked, and who is told."),
    own("client|unblock", -3, ADMIN, "5.0.0", "Ends the wait of a client."),
    own("client|unpause", 2, ADMIN, "6.2.0", "Ends CLIENT PAUSE."),
    Spec { group: "cluster", ..own("readonly", 1, PLAIN | flag::FAST, "3.0.0", "Of a cluster: reads from replicas may come.") },
    Spec { group: "cluster", ..own("readwrite", 1, PLAIN | flag::FAST, "3.0.0", "Of a cluster: they come no more.") },
    row("command", -1, PLAIN, "2.8.13", "Tells of all commands."),
    row("command|count", 2, PLAIN, "2.8.13", "Counts the commands."),
    row("command|docs", -2, PLAIN, "7.0.0", "Shows what commands do."),
    row("command|getkeys", -4, PLAIN, "2.8.13", "Shows the keys of a request."),
    row("command|getkeysandflags", -4, PLAIN, "7.0.0", "Shows the keys of a request, and what becomes of them."),
    row("command|help", 2, PLAIN, "5.0.0", "Shows the subcommands."),
    row("command|info", -2, PLAIN, "2.8.13", "Tells of some commands."),
    row("command|list", -2, PLAIN, "7.0.0", "Shows the names of the commands."),
    row("config", -2, 0, "2.0.0", "About what the server is told."),
    row("config|get", -3, ADMIN, "2.0.0", "Shows parameters."),
    row("config|help", 2, PLAIN, "5.0.0", "Shows the subcommands."),
    row("config|resetstat", 2, ADMIN, "2.0.0", "Counts from here on."),
    row("config|rewrite", 2, ADMIN, "2.8.0", "Writes parameters to the file that the server was started with; there is none."),
    row("config|set", -4, ADMIN, "2.0.0", "Sets parameters."),
    row("info", -1, PLAIN, "1.0.0", "Shows figures of the server."),
    row("debug", -2, ADMIN, "1.0.0", "Tries clients; only in builds for tests."),
    row("latency", -2, 0, "2.8.13", "About what took long."),
    row("latency|doctor", 2, ADMIN, "2.8.13", "Says what took long."),
    row("latency|graph", 3, ADMIN, "2.8.13", "Draws how long the requests took that took long."),
    row("latency|help", 2, PLAIN, "2.8.13", "Shows the subcommands."),
    row("latency|histogram", -2, ADMIN, "7.0.0", "Shows how many requests took how long, by kind."),
    row("latency|history", 3, ADMIN, "2.8.13", "Shows when the requests that took long came, and how long they took."),
    row("latency|latest", 2, ADMIN, "2.8.13", "Shows the last request that took long, and the worst."),
    row("latency|reset", -2, ADMIN, "2.8.13", "Forgets what took long."),
    row("memory|doctor", 2, 0, "4.0.0", "Says how memory is used."),
    row("memory|help", 2, PLAIN, "4.0.0", "Shows the subcommands."),
    row("memory|malloc-stats", 2, 0, "4.0.0", "Shows how memory is divided."),
    row("memory|purge", 2, 0, "4.0.0", "Gives idle memory back; that is done all the time."),
    row("memory|stats", 2, 0, "4.0.0", "Shows how memory is used."),
    channels("pubsub", -2, 0, "2.8.0", "Tells of channels and of those who listen to them."),
    channels("pubsub|channels", -2, PUBSUB, "2.8.0", "Shows the channels that somebody listens to."),
    channels("pubsub|help", 2, PLAIN, "6.2.0", "Shows the subcommands."),
    channels("pubsub|numpat", 2, PUBSUB, "2.8.0", "Counts the patterns that somebody listens to."),
    channels("pubsub|numsub", -2, PUBSUB, "2.8.0", "Counts who listens to channels."),
    channels("pubsub|shardchannels", -2, PUBSUB, "7.0.0", "Shows the channels of shards that somebody listens to."),
    channels("pubsub|shardnumsub", -2, PUBSUB, "7.0.0", "Counts who listens to channels of shards."),
    row("slowlog", -2, 0, "2.2.12", "About the requests that took long."),
    row("slowlog|get", -2, PLAIN | flag::ADMIN, "2.2.12", "Shows the last requests that took long."),
    row("slowlog|help", 2, PLAIN, "6.2.0", "Shows the subcommands."),
    row("slowlog|len", 2, PLAIN | flag::ADMIN, "2.2.12", "Counts them."),
    row("slowlog|reset", 2, PLAIN | flag::ADMIN, "2.2.12", "Forgets them."),
    row("lolwut", -1, flag::READONLY | flag::FAST, "5.0.0", "Shows the version."),
    row("role", 1, QUIET | flag::FAST, "2.8.12", "Shows that the server is a master."),
    row("time", 1, PLAIN | flag::FAST, "2.6.0", "Shows the time."),
    row("flushall", -1, flag::WRITE, "1.0.0", "Removes everything."),
    row("dbsize", 1, flag::READONLY | flag::FAST, "1.0.0", "Counts the keys of the database."),
    row("flushdb", -1, flag::WRITE, "1.0.0", "Removes everything in the database."),
    keys("keys", 2, flag::READONLY, "1.0.0", "Shows the keys that match a pattern."),
    Spec { keys: Keys::FIRST, ..keys("move", 3, flag::WRITE | flag::FAST, "1.0.0", "Gives a key to another database.") },
    keys("randomkey", 1, flag::READONLY, "1.0.0", "Shows some key."),
    keys("scan", -2, flag::READONLY, "2.8.0", "Shows some keys, and where to go on."),
    row("swapdb", 3, flag::WRITE | flag::FAST, "4.0.0", "Exchanges two databases."),
    keys("wait", 3, flag::NOSCRIPT, "3.0.0", "Shows how many copies on other nodes a write has."),
    keys("waitaof", 4, flag::NOSCRIPT, "7.2.0", "Shows on how many disks a write is: on none."),
    row("function", -2, 0, "7.0.0", "About libraries of functions; there are none."),
    row("function|flush", -2, flag::WRITE | flag::NOSCRIPT, "7.0.0", "Removes all libraries."),
    row("function|help", 2, PLAIN, "7.0.0", "Shows the subcommands."),
    row("function|list", -2, flag::NOSCRIPT, "7.0.0", "Shows the libraries."),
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
