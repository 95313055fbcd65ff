//! Whether the first bytes of a connection are RESP.
//!
//! Lives here: that decision. Not here: the other protocols' claims (`protocol`), the requests (`resp`).

use super::table;
use crate::call::Registry;
use crate::limits::HTTP_LINE_BYTES_MAX;
use crate::protocol::{http, scan};

/// Whether a connection of which nothing is known speaks RESP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::protocol) enum Claim {
    Yes,
    No,
    /// More must come.
    Open,
}

/// Whether a conversation that begins like this speaks RESP: with `*`, or with a line whose first word is a command that is none of
/// memcached's, and which is no request of HTTP.
pub(in crate::protocol) fn claim(input: &[u8], registry: &Registry) -> Claim {
    if input[0] == b'*' {
        return Claim::Yes;
    }
    let own = table::commands().map(|row| row.name);
    let mut names = own.chain(registry.specs().iter().map(|spec| spec.name.split('|').next().unwrap_or_default()));
    let window = &input[..input.len().min(NAME_BYTES_MAX + 1)];
    let Some(end) = window.iter().position(|byte| matches!(byte, b' ' | b'\r' | b'\n')) else {
        let is_open =
            names.any(|name| name.as_bytes().get(..window.len()).is_some_and(|start| start.eq_ignore_ascii_case(window)));
        return if is_open { Claim::Open } else { Claim::No };
    };
    let word = &input[..end];
    if MEMCACHED.contains(&word) || !names.any(|name| name.as_bytes().eq_ignore_ascii_case(word)) {
        return Claim::No;
    }
    match scan::newline(input, end) {
        Some(newline) if http::begins(input, newline) => Claim::No,
        Some(_) => Claim::Yes,
        None if input.len() > HTTP_LINE_BYTES_MAX => Claim::No,
        None => Claim::Open,
    }
}

/// Longest name of a command.
const NAME_BYTES_MAX: usize = 16;
/// Words that are memcached's where they stand first in a line, in exactly these letters; `config` is what clients ask for other servers with, and
/// `ERROR` tells them that there are none.
const MEMCACHED: [&[u8]; 11] =
    [b"get", b"set", b"append", b"touch", b"quit", b"incr", b"decr", b"watch", b"shutdown", b"verbosity", b"config"];
