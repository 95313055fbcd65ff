//! `pbcache import` and `pbcache export`: data from Redis, Valkey and memcached into a node or a ring, and back.
//!
//! ```text
//!   files, live --> rdb: keys and values --+--> target: SET, RESTORE, pieces, replayed commands --> a node
//!                   commands: a log      --+--> survey: the report of --check
//! ```
//!
//! Both tools are clients. So rings, logs, users and limits apply as to any client, and a node never dials a host that a client names.
//! Their memory does not depend on the data: long values are streamed, or wait in a `spool`.
//!
//! Lives here: the choice of the work, output and exit codes. Not here: the command line (`arguments`), each kind of source.

mod arguments;
mod commands;
mod connection;
mod counts;
mod cursor;
mod export;
mod files;
mod live;
mod members;
mod memcached;
mod overlap;
mod progress;
mod rdb;
mod requests;
pub(super) mod ring_copy;
mod sorter;
mod spool;
mod survey;
mod target;

use std::io::Write;

use self::arguments::{Export, Import, Sources};
pub(super) use self::arguments::{export_command, import_command};
#[cfg(feature = "planted_faults")]
pub(crate) use self::rdb::listing;
use crate::node::options::Refusal;

/// Runs `pbcache import` with the words behind it. Returns the exit code.
pub fn import(words: impl Iterator<Item = String>) -> u8 {
    conclude("import", Import::parse(words), |import| match &import.sources {
        Sources::Files(paths) => files::run(import, paths),
        Sources::Redis(servers) => live::run(import, servers),
        Sources::Memcached(servers) => memcached::run(import, servers),
    })
}

/// Runs `pbcache export` with the words behind it. Returns the exit code.
pub fn export(words: impl Iterator<Item = String>) -> u8 {
    conclude("export", Export::parse(words), export::run)
}

/// The work prints its report by [`say`], and fails with one sentence.
fn conclude<A>(tool: &str, arguments: Result<A, Refusal>, work: fn(&A) -> Result<(), String>) -> u8 {
    let (code, sentence) = match arguments.map(|arguments| work(&arguments)) {
        Ok(Ok(())) => return 0,
        Err(Refusal::Print(help)) => {
            say(&help);
            return 0;
        }
        Ok(Err(sentence)) => (1, sentence),
        Err(Refusal::Wrong(sentence)) => (2, sentence),
    };
    _ = writeln!(std::io::stderr(), "pbcache {tool}: {sentence}");
    code
}

/// Prints lines of the report. A reader that has gone changes no result.
fn say(text: &str) {
    _ = writeln!(std::io::stdout(), "{}", text.trim_end());
}

/// The reason for an early end, with its sentence.
#[derive(Debug)]
enum Stop {
    /// The source is cut, damaged or unreadable.
    Source(String),
    /// The link to the node broke, or the ring cannot serve now. The last writes may or may not have been executed.
    Target(String),
    /// Another try would end in the same way: the data cannot be carried, or the node is full.
    Refused(String),
}

impl From<Stop> for String {
    fn from(stop: Stop) -> Self {
        let (Stop::Source(sentence) | Stop::Target(sentence) | Stop::Refused(sentence)) = stop;
        sentence
    }
}

/// A key or another word of the data, for a message: in quotes, escaped, and cut if it is long.
fn quoted(word: &[u8]) -> String {
    let shown = &word[..word.len().min(100)];
    format!("\"{}\"{}", shown.escape_ascii(), if shown.len() < word.len() { "..." } else { "" })
}
