//! The options of Redis clients.
//!
//! Lives here: their values and relations. Not here: names and bounds (`table`), the settings of `CONFIG` (`redis::server::config`).

use super::Options;
use super::mistakes::{Mistake, conflict};
use super::values::Values;
use crate::protocol::Protocols;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["redis_cluster", "redis_config"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RedisOptions {
    /// `--redis_cluster even`.
    pub is_cluster: bool,
    /// `--redis_config`: names and values in their order. The start checks them as `CONFIG SET` does.
    pub settings: Vec<(String, String)>,
}

impl RedisOptions {
    /// Some settings change `options`, so their relations are checked afterwards.
    pub(super) fn checked(values: &Values<'_>, options: &mut Options) -> Result<Self, Mistake> {
        let is_cluster = values.number("redis_cluster") == 1;
        let has_port = options.redis_port.is_some() || (options.protocols == Protocols::Any && !options.addresses.is_empty());
        if is_cluster && !has_port {
            let sentence = "option --redis_cluster needs a TCP port for Redis clients; add --redis_port.";
            return conflict(&["redis_cluster"], sentence.into());
        }
        let mut settings = Vec::new();
        for given in values.0.iter().filter(|setting| setting.name == "redis_config") {
            // The sentence does not repeat the value: it may be a password.
            let sentence = "option --redis_config needs NAME=VALUE, such as notify-keyspace-events=KEA.".into();
            settings.extend(pairs(&given.value).ok_or(Mistake {
                sentence,
                options: vec![given.name],
                value: Some(given.value.clone()),
            })?);
        }
        settings.iter().for_each(|(name, value)| anticipate(options, name, value));
        Ok(Self { is_cluster, settings })
    }
}

/// Puts a setting into the options if the start itself depends on it.
fn anticipate(options: &mut Options, name: &str, value: &str) {
    match name {
        "maxmemory" => {
            options.memory_mb = memory(value).map(|bytes| bytes >> 20).filter(|mb| *mb > 0).unwrap_or(options.memory_mb)
        }
        "maxclients" => options.conn_limit = value.parse().unwrap_or(options.conn_limit),
        // Items are loaded from the disk before the policy is set, and none may be left out that it would spare.
        "maxmemory-policy" => options.evictions_disabled = !value.to_ascii_lowercase().starts_with("allkeys-"),
        _ => {}
    }
}

/// `100mb`: with a `b` units are of 1,024, without it of 1,000.
pub(crate) fn memory(text: &str) -> Option<u64> {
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

/// `a=1,b=2,3`: a word without a name continues the last value. A file's reader makes such words of a value with spaces.
fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    for word in text.split(',') {
        match word.split_once('=') {
            Some((name, value)) if !name.trim().contains(' ') => {
                pairs.push((name.trim().to_ascii_lowercase().replace('_', "-"), value.into()))
            }
            _ => pairs.last_mut()?.1.extend([" ", word]),
        }
    }
    Some(pairs)
}
