//! The requests of Redis clients: values with structure, each by its key.
//!
//! ```text
//!   set<n>     SADD token | SMEMBERS                    grows: a member that was acknowledged is there, once
//!   queue<n>   RPUSH token | LPOP | LRANGE 0 -1         each token is given to one client
//!   stream<n>  XADD * t token | XRANGE - +              as a set
//!   hash<n>    HINCRBY n 1                              as any counter
//!   pair<n>    two counters, `pair<n>:a` and `pair<n>:b`: see `several`
//! ```
//!
//! Tokens are long enough that a value outgrows what is copied as a whole.
//!
//! Lives here: requests and answers. Not here: who asks what when (`clients`), what must follow (`histories`).

use crate::clients::{Asked, Told};

/// Keys of each kind.
pub const COUNT: u64 = 3;

/// Whether a key is one of these.
pub fn is_typed(key: &str) -> bool {
    ["set", "queue", "hash", "pair", "stream"].iter().any(|kind| key.starts_with(kind))
}

/// Bytes behind the number of a token.
pub fn padding() -> String {
    format!(":{}", "x".repeat(40))
}

/// A request on one of these keys, as its bytes.
pub fn request(key: &str, asked: &Asked) -> String {
    match asked {
        Asked::Append { token } if key.starts_with("set") => words(&["SADD", key, token]),
        Asked::Append { token } if key.starts_with("stream") => words(&["XADD", key, "*", "t", token]),
        Asked::Append { token } => words(&["RPUSH", key, token]),
        Asked::Pop => words(&["LPOP", key]),
        Asked::Increment if key.starts_with("hash") => words(&["HINCRBY", key, "n", "1"]),
        Asked::Increment => words(&["INCR", key]),
        _ if key.starts_with("set") => words(&["SMEMBERS", key]),
        _ if key.starts_with("stream") => words(&["XRANGE", key, "-", "+"]),
        _ if key.starts_with("hash") => words(&["HGETALL", key]),
        _ => words(&["LRANGE", key, "0", "-1"]),
    }
}

/// Words as Redis clients send them.
pub fn words(words: &[&str]) -> String {
    let count = format!("*{}\r\n", words.len());
    words.iter().fold(count, |text, word| text + &framed(word))
}

/// The same without their number: what a command of a transaction is kept as.
pub fn framed(word: &str) -> String {
    format!("${}\r\n{word}\r\n", word.len())
}

/// Parses a reply.
pub fn read(asked: &Asked, bytes: &[u8]) -> Told {
    let text = String::from_utf8_lossy(bytes);
    let (kind, rest) = text.split_at(1.min(text.len()));
    match kind {
        "*" if rest.contains("\r\n*") => Told::Value(0, rest.split("\r\n").filter(|line| line.starts_with(';')).collect()),
        "$" if matches!(asked, Asked::Append { .. }) => Told::Stored(0),
        // Of an array, each second line is the length of what follows.
        "*" => Told::Value(0, rest.split("\r\n").skip(2).step_by(2).collect()),
        "$" if rest.starts_with('-') => Told::Absent,
        "$" => Told::Value(0, rest.split("\r\n").nth(1).unwrap_or("").into()),
        ":" if *asked == Asked::Increment => Told::Number(rest.trim_end().parse().unwrap_or(0)),
        ":" => Told::Stored(0),
        _ if text.contains("may have been executed") => Told::Interrupted,
        _ => Told::Failed(text.trim_end().into()),
    }
}
