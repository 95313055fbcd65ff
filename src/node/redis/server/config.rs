//! `CONFIG`: what clients and their test suites ask for and set, by the names that Redis has for it.
//!
//! ```text
//!   true        maxmemory  maxmemory-policy  databases  appendonly  appendfsync  save ..          from the node, and set there
//!   remembered  hz  hash-max-listpack-entries ..                                                 what is set is shown, and has no effect
//!   refused     min-replicas-to-write 1  maxmemory-policy volatile-lru ..                        OK would promise a safety that is not there
//! ```
//!
//! Lives here: parameters and their bounds. Not here: what the node is started with (`options`).
//! Names, defaults and the words of errors are those of Redis 7.0, `config.c`.

use std::collections::BTreeMap;

use super::persistence::{self, NOT_SAVED};
use crate::call::query::Config;
use crate::call::{Answer, parse_integer};
use crate::node::redis::{Done, RedisState, Refusal, SYNTAX};
use crate::node::state::NodeState;
use crate::runtime::client::shown;
use crate::runtime::context::ChannelRequest;
use crate::types::glob;

/// What `CONFIG SET` was told, by name.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    set: BTreeMap<&'static str, String>,
}

/// Which values a parameter may have.
#[derive(Clone, Copy, Debug)]
enum Takes {
    Number(i64, i64),
    Memory,
    Switch,
    Words(&'static [&'static str]),
    Text,
    Events,
    /// It is what it is.
    Nothing,
}

use Takes::{Events, Memory, Nothing, Number, Switch, Text, Words};

const I32_MAX: i64 = i32::MAX as i64;
const POLICIES: &[&str] = &[
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
];

/// Name, values, and what it is as long as nobody sets it; what is empty here and no text is the node's to tell.
#[rustfmt::skip]
const ROWS: &[(&str, Takes, &str)] = &[
    ("activedefrag", Switch, "no"),
    ("activerehashing", Switch, "yes"),
    ("appendfsync", Words(&["everysec", "always", "no"]), ""),
    ("appendonly", Switch, ""),
    ("bind", Nothing, ""),
    ("busy-reply-threshold", Number(0, i64::MAX), "5000"),
    ("client-query-buffer-limit", Memory, "1073741824"),
    ("databases", Nothing, ""),
    ("dir", Nothing, ""),
    ("hash-max-listpack-entries", Number(0, i64::MAX), "512"),
    ("hash-max-listpack-value", Number(0, i64::MAX), "64"),
    ("hash-max-ziplist-entries", Number(0, i64::MAX), "512"),
    ("hash-max-ziplist-value", Number(0, i64::MAX), "64"),
    ("hz", Number(0, I32_MAX), "10"),
    ("latency-monitor-threshold", Number(0, i64::MAX), "0"),
    ("lazyfree-lazy-expire", Switch, "no"),
    ("list-compress-depth", Number(0, I32_MAX), "0"),
    ("list-max-listpack-size", Number(-5, I32_MAX), "-2"),
    ("list-max-ziplist-size", Number(-5, I32_MAX), "-2"),
    ("lua-time-limit", Number(0, i64::MAX), "5000"),
    ("maxclients", Nothing, ""),
    ("maxmemory", Memory, ""),
    ("maxmemory-policy", Words(POLICIES), ""),
    ("maxmemory-samples", Number(1, I32_MAX), "5"),
    ("min-replicas-to-write", Number(0, I32_MAX), "0"),
    ("notify-keyspace-events", Events, ""),
    ("port", Nothing, ""),
    ("proto-max-bulk-len", Memory, ""),
    ("replica-read-only", Switch, "yes"),
    ("requirepass", Nothing, ""),
    ("save", Text, ""),
    ("set-max-intset-entries", Number(0, i64::MAX), "512"),
    ("set-max-listpack-entries", Number(0, i64::MAX), "128"),
    ("set-max-listpack-value", Number(0, i64::MAX), "64"),
    ("slave-read-only", Switch, "yes"),
    ("slowlog-log-slower-than", Number(-1, i64::MAX), ""),
    ("slowlog-max-len", Number(0, i64::MAX), "128"),
    ("timeout", Number(0, I32_MAX), ""),
    ("tracking-table-max-keys", Number(0, i64::MAX), "1000000"),
    ("zset-max-listpack-entries", Number(0, i64::MAX), "128"),
    ("zset-max-listpack-value", Number(0, i64::MAX), "64"),
    ("zset-max-ziplist-entries", Number(0, i64::MAX), "128"),
    ("zset-max-ziplist-value", Number(0, i64::MAX), "64"),
];

/// Answers a subcommand of `CONFIG`.
pub(crate) fn answer(
    node: &mut NodeState,
    redis: &mut RedisState,
    query: Config,
    place: u8,
    words: &[&[u8]],
    answer: &mut Answer<'_>,
) -> Done {
    match query {
        Config::Get => {
            let is_wanted =
                |name: &str| words.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()));
            let found: Vec<_> = ROWS.iter().filter(|(name, ..)| is_wanted(name)).collect();
            answer.map(found.len());
            for (name, _, default) in found {
                answer.bulk(name.as_bytes());
                answer.bulk(value(node, redis, place, name, default).as_bytes());
            }
            return Ok(());
        }
        Config::Set => set(node, redis, words)?,
        Config::ResetStat => {
            node.reset();
            redis.history = Default::default();
            node.cores.tell_all(|core| core.context.commands.clear());
        }
        Config::Rewrite => return Err("ERR The server is running without a config file".into()),
    }
    answer.ok();
    Ok(())
}

/// What a parameter is now, for a client whose database is at this place.
fn value(node: &NodeState, redis: &RedisState, place: u8, name: &str, default: &str) -> String {
    let options = &node.options;
    if let Some(value) = redis.parameters.set.get(name) {
        return value.clone();
    }
    match name {
        "appendfsync" => node.persistence.settings().fsync.name().into(),
        "appendonly" => if node.persistence.settings().has_log { "yes" } else { "no" }.into(),
        "bind" => options.addresses.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>().join(" "),
        "databases" => options.databases.to_string(),
        "dir" => {
            let folder = node.persistence.settings().data_dir.map_or_else(std::env::current_dir, std::path::absolute);
            folder.map_or(String::new(), |folder| folder.display().to_string())
        }
        "maxclients" => options.conn_limit.to_string(),
        "maxmemory" => node.memory.limit_bytes().to_string(),
        "maxmemory-policy" => policy(node, place).into(),
        "port" => options.redis_port.unwrap_or(options.port).to_string(),
        "proto-max-bulk-len" => options.item_bytes_max.to_string(),
        "save" => persistence::save_points_text(&node.persistence.settings()),
        "slowlog-log-slower-than" if options.slow_ms == 0 => "-1".into(),
        "slowlog-log-slower-than" => (u64::from(options.slow_ms) * 1000).to_string(),
        "timeout" => options.idle_timeout_s.to_string(),
        _ => default.into(),
    }
}

/// What Redis would call it, in the database at this place.
pub(crate) fn policy(node: &NodeState, place: u8) -> &'static str {
    if node.options.evictions_disabled || node.cores.shared.databases.is_kept(place) { "noeviction" } else { "allkeys-lfu" }
}

/// `CONFIG SET name value [name value ..]`: all of them or none.
fn set(node: &mut NodeState, redis: &mut RedisState, words: &[&[u8]]) -> Done {
    if !words.len().is_multiple_of(2) {
        return Err(SYNTAX.into());
    }
    let mut pairs: Vec<(&'static str, Takes, &[u8])> = Vec::new();
    for pair in words.chunks(2) {
        let row = ROWS.iter().find(|(name, ..)| pair[0].eq_ignore_ascii_case(name.as_bytes()));
        let (name, takes, _) =
            row.ok_or_else(|| format!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", shown(pair[0])))?;
        if pairs.iter().any(|(before, ..)| before == name) {
            return Err(failed(name, "duplicate parameter"));
        }
        pairs.push((name, *takes, pair[1]));
    }
    let read = |&(name, takes, text): &(&'static str, Takes, &[u8])| {
        read(takes, text).map(|value| (name, value)).map_err(|why| failed(name, &why))
    };
    let mut values = pairs.iter().map(read).collect::<Result<Vec<_>, Refusal>>()?;
    for (name, value) in &values {
        check(node, name, value).map_err(|why| failed(name, why))?;
    }
    values.sort_by_key(|(name, _)| FALLIBLE.iter().position(|fallible| fallible == name).unwrap_or(FALLIBLE.len()));
    let before: Vec<_> = values.iter().map(|(name, _)| (*name, value(node, redis, 0, name, ""))).collect();
    for (index, (name, value)) in values.iter().enumerate() {
        if let Err(why) = apply(node, name, value) {
            before[..index].iter().for_each(|(name, value)| _ = apply(node, name, value));
            return Err(failed(name, &why));
        }
    }
    // What the node knows itself is shown as it is there.
    redis.parameters.set.extend(values.into_iter().filter(|(name, _)| !FALLIBLE.contains(name)));
    Ok(())
}

fn failed(name: &str, why: &str) -> Refusal {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
}

/// A value as it is shown afterwards, or why it is none.
fn read(takes: Takes, text: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(text).map_err(|_| "argument must be text".to_string())?;
    Ok(match takes {
        Nothing => return Err("can't set immutable config".into()),
        Text => text.to_string(),
        Switch if ["yes", "no"].iter().any(|word| text.eq_ignore_ascii_case(word)) => text.to_ascii_lowercase(),
        Switch => return Err("argument must be 'yes' or 'no'".into()),
        Words(words) => match words.iter().find(|word| text.eq_ignore_ascii_case(word)) {
            Some(word) => word.to_string(),
            None => return Err(format!("argument(s) must be one of the following: {}", words.join(", "))),
        },
        Number(least, most) => match parse_integer(text.as_bytes()) {
            Some(number) if (least..=most).contains(&number) => number.to_string(),
            Some(_) => return Err(format!("argument must be between {least} and {most} inclusive")),
            None => return Err("argument couldn't be parsed into an integer".into()),
        },
        Memory => memory(text).ok_or("argument must be a memory value")?.to_string(),
        Events => events(text).ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?,
    })
}

/// `100mb`: with a `b` units are of 1,024, without it of 1,000.
fn memory(text: &str) -> Option<u64> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let unit: u64 = match text[digits..].to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    text[..digits].parse::<u64>().ok()?.checked_mul(unit)
}

/// The letters of `notify-keyspace-events` in the order in which Redis shows them.
fn events(text: &str) -> Option<String> {
    if !text.chars().all(|letter| "AKEmn".contains(letter) || CLASSES.contains(letter)) {
        return None;
    }
    let has = |letter: char| text.contains(letter) || (text.contains('A') && CLASSES.contains(letter));
    let classes: String = CLASSES.chars().filter(|letter| has(*letter)).collect();
    let classes = if classes == CLASSES { "A".into() } else { classes };
    Some(classes + &"nKEm".chars().filter(|letter| has(*letter)).collect::<String>())
}

/// Refuses a value that would make a client rely on something that the node does not do.
fn check(node: &NodeState, name: &str, value: &str) -> Result<(), &'static str> {
    let has_folder = node.options.data_dir.is_some();
    match name {
        "maxmemory-policy" if value.starts_with("volatile-") || (value == "noeviction") != node.options.evictions_disabled => {
            Err("whether keys are evicted is chosen when the node is started, by --disable_evictions and --database")
        }
        "appendonly" if value == "yes" && !has_folder => Err(NOT_SAVED),
        "save" if !persistence::save_points(value)?.is_empty() && !has_folder => Err(NOT_SAVED),
        "min-replicas-to-write" if value != "0" => {
            Err("no write is refused for want of copies; choose their number with --redundancy and --ack")
        }
        _ => Ok(()),
    }
}

/// Does what a parameter says, where it says something to this node.
fn apply(node: &mut NodeState, name: &str, value: &str) -> Result<(), String> {
    match name {
        "appendfsync" => node.persistence.set_fsync(persistence::fsync(value)),
        "appendonly" => node.persistence.set_log(value == "yes"),
        "save" => node.persistence.set_save(persistence::save_points(value)?),
        "maxmemory" => {
            let bytes = value.parse::<u64>().unwrap_or(0);
            let megabytes = if bytes == 0 { node.options.memory_mb } else { bytes >> 20 };
            match node.set_limit(megabytes) {
                Ok(()) => Ok(()),
                _ => Err("argument must be at least 8mb, and not more than the machine has".into()),
            }
        }
        "timeout" => {
            node.options.idle_timeout_s = value.parse().unwrap_or(0);
            node.cores.shared.services.set_idle_timeout_s(node.options.idle_timeout_s);
            Ok(())
        }
        "slowlog-log-slower-than" => {
            let us = value.parse::<i64>().unwrap_or(-1);
            let least_ns = u64::try_from(us).map_or(u64::MAX, |us| us.saturating_mul(1000));
            node.cores.tell_all(move |core| core.context.slow.least_ns = least_ns);
            Ok(())
        }
        "notify-keyspace-events" => {
            let classes = value.replace('A', CLASSES).into_bytes();
            let listens = classes.contains(&b'K') || classes.contains(&b'E');
            let reaps = listens && classes.contains(&b'x');
            node.cores.tell_all(move |core| core.context.shard.engine.listen(listens, reaps));
            node.cores.tell_channels(ChannelRequest::Notify { classes });
            Ok(())
        }
        "tracking-table-max-keys" => {
            let keys_max = value.parse().unwrap_or(usize::MAX);
            node.cores.tell_channels(ChannelRequest::TrackAtMost { keys_max });
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The parameters that can fail after their check, and are therefore applied first. `appendonly` is the hardest to undo.
const FALLIBLE: [&str; 4] = ["maxmemory", "appendfsync", "save", "appendonly"];
/// What `A` stands for in `notify-keyspace-events`.
const CLASSES: &str = "g$lshzxetd";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_redis_reads_them() {
        assert_eq!(["100mb", "1k", "5", "2GB"].map(memory), [Some(100 << 20), Some(1000), Some(5), Some(2 << 30)]);
        assert_eq!(["abc", "", "1tb", "-1", "99999999999gb"].map(memory), [None; 5]);
        assert_eq!(["KEA", "Elg", "", "q"].map(events), [Some("AKE".into()), Some("glE".into()), Some(String::new()), None]);
    }

    #[test]
    fn names_stand_in_order() {
        assert!(ROWS.is_sorted_by(|a, b| a.0 < b.0));
    }
}
