//! The texts of `-h` and `--help`, for a terminal of 80 columns.
//!
//! Lives here: the short help, usage, examples, line breaks. Not here: the meaning of each option (`table`).

use super::table::{self, Row, Takes};

/// Columns for the text of an option: clap indents it by 10.
const COLUMNS: usize = 70;

pub(crate) const ABOUT: &str = "A thread-per-core cache node for memcached, Redis and HTTP clients.";

pub(crate) const USAGE: &str = "pbcache [OPTIONS]
       pbcache ring COMMAND         show or change the ring of a running node
       pbcache top [HOST[:PORT]]    show live statistics of a running node
       pbcache health [--ready]     check a node on this machine
       pbcache backup DIR           back up the items of a running node
       pbcache check DIR            verify a data folder
       pbcache import SOURCE        load the data of Redis, Valkey or memcached
       pbcache export FILE          write a file that Redis and Valkey load
       pbcache man                  print the man page
       pbcache completions SHELL    print completions for bash, zsh or fish";

pub(crate) const EXAMPLES: &str = "Examples:
  pbcache --memory_size 4g
      A standalone node, on port 11211.
  pbcache --ip 10.0.0.1 --cluster_secret_file secret --redundancy 2
      The first node of a ring.
  pbcache --ip 10.0.0.2 --cluster_secret_file secret --join 10.0.0.1
      Each further node.

Names may be written with dashes: --memory-size. memcached's long names work
too: --memory-limit, --listen. A switch also takes =true or =false.

A redis.conf and the flags of redis-server, such as --maxmemory 4gb, work too.
Without --use they choose Redis' defaults: port 6379, no eviction, snapshots.

Each option is also a variable of the environment: PBCACHE_MEMORY_SIZE=4g. The
command line overrides the environment, and both override --config.";

/// The options of the short help, each with its summary.
///
/// memcached's test harness (`t/lib/MemcachedTest.pm`) searches the output of `-h` for "sasl" to detect that feature, so the word stays.
const SHORT_OPTIONS: [(&str, &str); 7] = [
    ("use", "safe defaults: cache, sessions or queue"),
    ("port", "TCP port for all protocols"),
    ("ip", "addresses to listen on"),
    ("memory_size", "memory of the whole node"),
    ("cores", "threads that serve requests"),
    ("users_file", "users and passwords, for AUTH and SASL"),
    ("config", "read options from a file"),
];

const SHORT_EXAMPLES: &str = "Examples:
  pbcache --use cache -m 4g                                         # standalone
  pbcache -l 10.0.0.2 --join 10.0.0.1 --cluster_secret_file secret  # in a ring";

/// The text of `-h`. It fits on a screen of 24 lines.
pub(super) fn short() -> String {
    // The subcommands that describe the program come last, and are left to `--help`.
    let usage = USAGE.split_once("\n       pbcache man").map_or(USAGE, |(usage, _)| usage);
    let mut text = format!("{ABOUT}\n\nUsage: {usage}\n\nCommon options:\n");
    for (name, summary) in SHORT_OPTIONS {
        let row = table::find(name);
        let short = row.short.map_or(String::new(), |short| format!("-{short},"));
        let long = format!("--{name} {}", row.value());
        let default = if row.default.is_empty() { String::new() } else { format!(" [default: {}]", row.default) };
        text += &format!("  {short:<4}{long:<22}{summary}{default}\n");
    }
    format!("{text}\n{SHORT_EXAMPLES}\n`pbcache --help` lists all options. Each is also a variable: PBCACHE_PORT.\n")
}

/// The text below an option's name.
pub(crate) fn of(row: &Row) -> String {
    let mut help = row.doc.to_string();
    if matches!(row.takes, Takes::Many(_)) {
        help += " Repeatable.";
    }
    let allowed = row.allowed();
    if !allowed.is_empty() {
        help += &format!(" Allowed: {allowed}.");
    }
    if !row.default.is_empty() {
        help += &format!(" [default: {}]", row.default);
    }
    help
}

pub(crate) fn wrap(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => line.extend([" ", word]),
            _ => lines.push(word.into()),
        }
    }
    lines.join("\n")
}
