//! The texts of `--help`, for a terminal of 80 columns.
//!
//! Lives here: usage, examples, line breaks. Not here: the meaning of each option (`table`).

use super::table::{Row, Takes};

/// Columns for the text of an option: clap indents it by 10.
const COLUMNS: usize = 70;

pub(super) const ABOUT: &str = "A thread-per-core cache node for memcached, Redis and HTTP clients.";

pub(super) const USAGE: &str = "pbcache [OPTIONS]
       pbcache ring status | leave | ..   the ring that a running node is in
       pbcache top [HOST[:PORT]]          figures of a running node";

pub(super) const EXAMPLES: &str = "Examples:
  pbcache --memory_size 4g                 one node, on port 11211
  pbcache --ip 10.0.0.1 --redundancy 2     the first node of a ring
  pbcache --ip 10.0.0.2 --join 10.0.0.1    each further node

Names may be written with dashes: --memory-size. memcached's long names work
too: --memory-limit, --listen. No option is read from the environment.";

/// The text below an option's name.
pub(super) fn of(row: &Row) -> String {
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
    wrap(&help)
}

fn wrap(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => line.extend([" ", word]),
            _ => lines.push(word.into()),
        }
    }
    lines.join("\n")
}
