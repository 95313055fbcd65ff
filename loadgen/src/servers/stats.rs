//! The server's own statistics: its `stats`, requested over a separate connection in the text protocol. A Redis server is asked
//! for INFO instead, whose statistics get memcached's names.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::doors::Protocol;
use crate::servers::access::{Access, Link};
use crate::servers::target::Target;

/// Names and values of a `stats` answer.
pub type Stats = BTreeMap<String, String>;

/// Asks for `stats` or one of its sub-commands; `None` if the server does not answer so in a second.
/// A client of RESP logs in by RESP, all others by the text protocol.
pub fn read(target: &Target, access: &Access, protocol: Protocol, sub_command: &str) -> Option<Stats> {
    let login = if protocol == Protocol::Resp { protocol } else { Protocol::Text };
    let socket = access.connect(target, login, PATIENCE).ok()?;
    let command = if sub_command.is_empty() { "stats\r\n".to_owned() } else { format!("stats {sub_command}\r\n") };
    let (done, answer) = channel();
    // A thread of its own, because the socket is in blocking mode and the server may never answer.
    std::thread::spawn(move || done.send(exchange(socket, &command)));
    answer.recv_timeout(PATIENCE).ok().flatten()
}

fn exchange(mut socket: Link, command: &str) -> Option<Stats> {
    socket.write_all(command.as_bytes()).ok()?;
    let mut stats = Stats::new();
    for line in BufReader::new(&mut socket).lines().take(LINES_MAX) {
        let line = line.ok()?;
        if line.trim_end() == "END" {
            return Some(stats);
        }
        if line.starts_with("-ERR") && command == "stats\r\n" {
            return info(socket);
        }
        let (name, value) = line.strip_prefix("STAT ")?.trim_end().split_once(' ')?;
        stats.insert(name.to_owned(), value.to_owned());
    }
    None
}

fn info(mut socket: Link) -> Option<Stats> {
    socket.write_all(b"*2\r\n$4\r\nINFO\r\n$3\r\nall\r\n").ok()?;
    let (mut input, mut head, mut text) = (BufReader::new(socket.take(INFO_BYTES_MAX)), String::new(), String::new());
    input.read_line(&mut head).ok()?;
    input.take(head.strip_prefix('$')?.trim_end().parse().ok()?).read_to_string(&mut text).ok()?;
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    // A command that was never called has no line.
    let calls = |name: &str| field(name)?.strip_prefix("calls=")?.split(',').next()?.parse::<u64>().ok();
    let flushes: u64 = ["cmdstat_flushall", "cmdstat_flushdb"].into_iter().filter_map(calls).sum();
    let named = INFO_NAMES.into_iter().filter_map(|(redis, memcached)| Some((memcached.into(), field(redis)?.into())));
    Some(named.chain([("cmd_flush".into(), flushes.to_string())]).collect())
}

/// How much each number has grown, where it has.
pub fn growth(before: &Stats, after: &Stats) -> BTreeMap<String, f64> {
    let number = |text: &String| text.parse::<f64>().ok();
    let grown = after.iter().filter_map(|(name, value)| {
        let growth = number(value)? - number(before.get(name)?)?;
        (growth != 0.0).then(|| (name.clone(), growth))
    });
    grown.collect()
}

/// Whether nothing but the client's own commands can have taken items away: one process all along, that neither evicted nor
/// was flushed.
pub fn kept_everything(before: &Stats, after: &Stats) -> bool {
    let same = |name: &str| before.get(name).is_some() && before.get(name) == after.get(name);
    same("pid") && same("evictions") && same("cmd_flush")
}

const PATIENCE: Duration = Duration::from_secs(1);
const LINES_MAX: usize = 10_000;
const INFO_BYTES_MAX: u64 = 1 << 20;
/// Fields of INFO, and their names in `stats`.
const INFO_NAMES: [(&str, &str); 4] =
    [("process_id", "pid"), ("evicted_keys", "evictions"), ("keyspace_hits", "get_hits"), ("keyspace_misses", "get_misses")];
