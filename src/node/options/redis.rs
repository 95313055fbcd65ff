//! The options of Redis clients.
//!
//! Lives here: their values and relations, and the result of a redis.conf. Not here: names and bounds (`table`), reading that file
//! (`redis_conf`), the settings of `CONFIG` (`redis::server::config`).

use std::fmt;
use std::path::PathBuf;

use ipnet::IpNet;

use super::Options;
use super::mistakes::{Mistake, conflict};
use super::values::{PRIVATE_NETWORKS, Values};
use crate::limits;
use crate::protocol::Protocols;
use crate::runtime::shared::features::SentinelOptions;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &[
    "redis_cluster",
    "redis_config",
    "redis_events",
    "redis_sentinel",
    "redis_sentinel_port",
    "collection_memory",
    "ignore_redis_files",
    "import_redis_files",
    "trust_private_networks",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RedisOptions {
    /// `--redis_cluster even`, or `--placement slots`.
    pub is_cluster: bool,
    /// `--redis_events ring`.
    pub has_ring_events: bool,
    /// `--redis_config`: names and values in their order. The start checks them as `CONFIG SET` does.
    pub settings: Vec<(String, String)>,
    pub sentinel: Option<SentinelOptions>,
    /// `--collection_memory`.
    pub collection_percent: Option<u8>,
    /// `--ignore_redis_files`.
    pub ignores_files: bool,
    /// `--import_redis_files`.
    pub imports_files: bool,
    /// `--trust_private_networks`.
    trusts_private_networks: bool,
    pub conf: RedisConf,
}

/// The parts of a redis.conf and of redis-server's flags that no option stands for. The default is that of a start without them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RedisConf {
    /// The word or the line that has chosen Redis' defaults.
    pub cause: Option<String>,
    /// The command line begins with the server's name or its file, so the user expects those defaults.
    pub is_named: bool,
    /// Directives for the table of CONFIG, in their order.
    pub settings: Vec<Directive>,
    /// Other directives, which have no effect.
    pub ignored: Vec<&'static str>,
    pub requirepass: Option<Directive>,
    /// The lines `user`.
    pub users: Vec<Directive>,
    /// The commands that `rename-command` turns off.
    pub forbidden: Vec<String>,
    /// A file of users that does not name `default` leaves that user as the directives have it.
    pub keeps_default_user: bool,
    /// Where Redis would have its data; first the file that it would load.
    pub files: Vec<PathBuf>,
    /// The first so many of `files` hold this server's current data. The others may be stale, or another server's.
    pub current_files_count: usize,
    /// The data folder that the directives give, also if the node needs none.
    pub data_dir: PathBuf,
    /// A directive sets `protected-mode`.
    pub has_protected_mode: bool,
    /// `--data_dir` follows from `dir` and `dbfilename`.
    pub is_data_dir_derived: bool,
    pub log_file: Option<PathBuf>,
    /// `proto-max-bulk-len`.
    pub item_bytes_wanted: Option<u64>,
    /// Too few descriptors lower `--conn_limit`, as they lower Redis' `maxclients`.
    pub may_lower_clients: bool,
}

/// A line of a redis.conf, or a flag of redis-server.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Directive {
    pub name: &'static str,
    pub values: Vec<String>,
    /// `redis.conf, line 3`.
    pub origin: String,
}

impl RedisOptions {
    /// Some settings change `options`, so their relations are checked afterwards.
    pub(super) fn checked(values: &Values<'_>, conf: RedisConf, options: &mut Options) -> Result<Self, Mistake> {
        let has_port = options.redis_port.is_some() || (options.protocols == Protocols::Any && !options.addresses.is_empty());
        let is_cluster = match values.text("redis_cluster") {
            Some(_) => values.number("redis_cluster") == 1,
            None => has_port && !super::ring::placement(values).is_hash(),
        };
        if is_cluster && !has_port {
            let sentence = "option --redis_cluster needs a TCP port for Redis clients; add --redis_port.";
            return conflict(&["redis_cluster"], sentence.into());
        }
        if is_cluster && options.properties.iter().any(|(number, how)| *number == 0 && how.is_together) {
            let sentence = "option --database 0=together leaves no slots to cluster clients; add --redis_cluster off.";
            return conflict(&["database", "redis_cluster"], sentence.into());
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
        let redis = Self {
            is_cluster,
            has_ring_events: values.number("redis_events") == 1,
            settings,
            sentinel: sentinel(values, options, has_port)?,
            collection_percent: values.text("collection_memory").map(|_| values.number("collection_memory") as u8),
            ignores_files: values.is_set("ignore_redis_files"),
            imports_files: values.is_set("import_redis_files"),
            trusts_private_networks: values.is_set("trust_private_networks"),
            conf,
        };
        if values.all("redis_sentinel").any(|name| Some(name) != values.text("redis_sentinel")) {
            options.remarks.push("a node has one master's name, so only the last --redis_sentinel counts".into());
        }
        redis.all_settings().for_each(|(name, value)| anticipate(options, &name, &value));
        Ok(redis)
    }

    /// The names and values of the directives, and behind them those of `--redis_config`, which win.
    pub(crate) fn all_settings(&self) -> impl Iterator<Item = (String, String)> {
        let directives = self.conf.settings.iter().map(|directive| (directive.name.into(), directive.value()));
        directives.chain(self.settings.iter().cloned())
    }

    /// The value of one of them at the start, in lower case.
    pub(crate) fn setting(&self, name: &str) -> Option<String> {
        self.all_settings().filter(|(other, _)| other == name).last().map(|(_, value)| value.to_ascii_lowercase())
    }

    /// Whether the node starts in `protected-mode`.
    pub(crate) fn is_protected(&self) -> bool {
        self.setting("protected-mode").is_some_and(|value| value == "yes")
    }

    /// The networks that protected mode admits beside loopback. An operator who has asked for that mode gets none.
    pub(crate) fn trusted_networks(&self) -> Vec<IpNet> {
        let is_asked_for = self.conf.has_protected_mode || self.settings.iter().any(|(name, _)| name == "protected-mode");
        let networks = PRIVATE_NETWORKS.iter().filter(|_| self.trusts_private_networks && !is_asked_for);
        networks.filter_map(|network| network.parse().ok()).collect()
    }

    /// The options with their values, for `stats settings`.
    pub(super) fn settings(&self) -> [(&'static str, String); 5] {
        let word = |is_on| if is_on { "yes" } else { "no" }.into();
        [
            ("redis_events", if self.has_ring_events { "ring" } else { "node" }.into()),
            ("collection_memory", self.collection_percent.map_or(COLLECTION_PERCENT.into(), |percent| percent.to_string())),
            ("ignore_redis_files", word(self.ignores_files)),
            ("import_redis_files", word(self.imports_files)),
            ("trust_private_networks", word(self.trusts_private_networks)),
        ]
    }
}

impl RedisConf {
    /// Whether the node has Redis' defaults.
    pub(crate) fn is_on(&self) -> bool {
        self.cause.is_some()
    }

    /// With Redis' defaults, an item may take a quarter of the memory: it is held more than once while it is replaced or copied.
    pub(super) fn choose_item_size(&self, values: &Values<'_>, options: &mut Options) {
        if !self.is_on() || values.text("max_item_size").is_some() {
            return;
        }
        let is_in_ring = !(options.joins.is_empty() && options.ringnodes.is_empty()) || options.redundancy > 1;
        let bytes_max = if is_in_ring { RING_ITEM_BYTES_MAX } else { limits::REDIS_ITEM_BYTES_MAX };
        let possible_bytes = ((options.memory_mb << 20) / 4).min(bytes_max as u64);
        let lower_bytes = self.item_bytes_wanted.filter(|&bytes| bytes < limits::REDIS_STRING_BYTES_MAX as u64);
        let wanted_bytes = lower_bytes.unwrap_or(possible_bytes).max(limits::ITEM_BYTES_DEFAULT as u64);
        options.item_bytes_max = wanted_bytes.min(possible_bytes) as u32;
        if self.item_bytes_wanted > Some(possible_bytes) {
            options.remarks.push(format!(
                "proto-max-bulk-len is lowered to {} MB: a value may take a quarter of the memory, and {} MB at most",
                possible_bytes >> 20,
                bytes_max >> 20
            ));
        }
    }
}

/// Largest item with Redis' defaults in a ring, in bytes. A core that copies a longer one may be silent for so long that it counts as failed.
const RING_ITEM_BYTES_MAX: usize = 128 << 20;

impl Directive {
    /// All values as one text, as CONFIG SET takes them.
    pub(crate) fn value(&self) -> String {
        self.values.join(" ")
    }

    /// The sentence that refuses it. It never repeats a value: that may be a password.
    pub(crate) fn sentence(&self, why: &str) -> String {
        format!("{}: {} is refused: {}.", self.origin, self.name, why.trim_end_matches('.'))
    }

    #[cfg(feature = "program")]
    pub(super) fn refusal(&self, why: &str) -> super::Refusal {
        super::Refusal::Wrong(self.sentence(why))
    }
}

/// Hides the values, so that no printed `Config` shows a password.
impl fmt::Debug for Directive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.origin)
    }
}

/// `has_port` tells whether the node has a TCP port to which it can send Redis clients.
fn sentinel(values: &Values<'_>, options: &Options, has_port: bool) -> Result<Option<SentinelOptions>, Mistake> {
    let port = values.text("redis_sentinel_port").map(|_| values.number("redis_sentinel_port") as u16);
    // Listeners share their ports, so the kernel would deal clients between both instead of refusing the second.
    let is_taken = |port: u16| {
        options.addresses.iter().chain([&options.admin.address]).any(|address| address.port() == port)
            || options.is_shard_port(port)
            || ["redis_port", "tls_port", "probe_port"].iter().any(|name| values.number(name) == u64::from(port))
    };
    // Clients split Sentinel's messages at spaces, and its INFO at commas.
    let is_name =
        |name: &str| (1..=255).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
    let (option, fault) = match values.text("redis_sentinel") {
        None if port.is_none() => return Ok(None),
        None => ("redis_sentinel_port", "needs the master's name; add --redis_sentinel NAME"),
        Some(name) if !is_name(name) => ("redis_sentinel", "needs a name without spaces or commas, such as mymaster"),
        Some(_) if !has_port => ("redis_sentinel", "needs a TCP port for Redis clients; add --redis_port"),
        Some(_) if port.is_some_and(is_taken) => ("redis_sentinel_port", "names another port of this node; choose a free one"),
        Some(name) => return Ok(Some(SentinelOptions { name: name.into(), port })),
    };
    conflict(&[option], format!("option --{option} {fault}."))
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

/// The default of `--collection_memory`, as `stats settings` shows it.
pub(in crate::node) const COLLECTION_PERCENT: &str = "12.5";
/// The usual names of Redis' files: `dbfilename`, `appenddirname` and `appendfilename`.
pub(in crate::node) const DUMP_FILE: &str = "dump.rdb";
pub(in crate::node) const APPEND_FOLDER: &str = "appendonlydir";
pub(in crate::node) const APPEND_FILE: &str = "appendonly.aof";
