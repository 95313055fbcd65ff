//! The five set-ups that people run, defined once for tests and benchmarks.
//!
//! An empty standalone node with default options is in nobody's production. So a promise holds, and a figure counts, only if it
//! holds in each of these set-ups that it concerns. A variant is a struct update: `Setup { cores: 8, ..POOL }`.
//!
//! Lives here: the nodes' options and files, their state, and the parameters of the loads. Not here: ports, processes and clients
//! (`tests/support`, `loadgen`).

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The options of some nodes, and the state into which a test or benchmark brings them before it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup {
    pub name: &'static str,
    /// More than one node form a ring.
    pub nodes_count: usize,
    /// Cores of each node.
    pub cores: usize,
    /// Nodes that hold each item.
    pub replicas: usize,
    /// Memory of each node. `None` leaves the default.
    pub memory_mb: Option<usize>,
    /// The node starts as `redis-server`: it does not evict, and serves no HTTP.
    pub redis_defaults: bool,
    /// Writes go to a log, which is synced every second.
    pub log: bool,
    /// The nodes share [`CLUSTER_SECRET`], and encrypt their links.
    pub cluster_tls: bool,
    /// Redis cluster clients see the nodes as masters, and owners follow their slots.
    pub redis_cluster: bool,
    /// Keyspace events reach the subscribers of all nodes.
    pub ring_events: bool,
    pub flash_mb: Option<usize>,
    pub kept_database: Option<u8>,
    pub ordered_database: Option<u8>,
    /// Missing keys with this prefix are loaded from [`UPSTREAM_FOLDER`].
    pub upstream_prefix: Option<&'static str>,
    /// The users file. `default` may do everything without a password.
    pub users: Option<&'static str>,
    /// Values of `--redis_config`.
    pub redis_config: &'static [&'static str],
    /// State: database 0 has been filled until every node evicts.
    pub full: bool,
    /// State: these clients stay connected.
    pub idle_clients: &'static [IdleClient],
    /// State: the round trips between nodes with which the set-up is run, one at a time.
    pub round_trips_ms: &'static [u64],
}

/// A Redis client that sends its commands once, and then only waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdleClient {
    pub commands: &'static [&'static [&'static str]],
    /// The last command gets no reply.
    pub blocks: bool,
}

impl Setup {
    pub fn named(name: &str) -> Option<Setup> {
        ALL.into_iter().find(|setup| setup.name == name)
    }

    pub fn is_ring(&self) -> bool {
        self.nodes_count > 1
    }

    /// The beginning of one node's command line. The caller appends the addresses, and [`ring_options`] for a member.
    ///
    /// `folder` is an absolute path for this node alone. The call creates it, and writes the files that the options name. A second
    /// call, for a restart, keeps the node's data.
    pub fn options(&self, folder: &Path) -> io::Result<Vec<String>> {
        fs::create_dir_all(folder)?;
        let path = |name: &str| folder.join(name).display().to_string();
        let mut words = Vec::from_iter(self.redis_defaults.then(|| "redis-server".to_string()));
        let mut add = |more: &[&str]| words.extend(more.iter().map(|word| word.to_string()));
        if self.redis_defaults {
            add(&["--dir", &folder.display().to_string(), "--appendonly", if self.log { "yes" } else { "no" }]);
        } else if self.log {
            add(&["--data_dir", &path("data"), "--durability", "everysec"]);
        }
        add(&["--cores", &self.cores.to_string()]);
        if let Some(memory_mb) = self.memory_mb {
            add(&["--memory_size", &memory_mb.to_string()]);
        }
        if self.is_ring() {
            add(&["--redundancy", &self.replicas.to_string()]);
        }
        if self.cluster_tls {
            write_private(&folder.join(CLUSTER_SECRET_FILE), CLUSTER_SECRET)?;
            add(&["--cluster_secret_file", &path(CLUSTER_SECRET_FILE), "--cluster_tls"]);
        }
        if self.redis_cluster {
            add(&["--placement", "slots"]);
        }
        if self.ring_events {
            add(&["--redis_events", "ring"]);
        }
        if let Some(flash_mb) = self.flash_mb {
            add(&["--flash", &format!("{}:{flash_mb}m", path("flash"))]);
        }
        if let Some(database) = self.kept_database {
            add(&["--database", &format!("{database}=keep")]);
        }
        if let Some(database) = self.ordered_database {
            add(&["--database", &format!("{database}=ordered")]);
        }
        if let Some(prefix) = self.upstream_prefix {
            fs::create_dir_all(folder.join(UPSTREAM_FOLDER))?;
            add(&["--upstream", &format!("{prefix}=file://{}/", path(UPSTREAM_FOLDER))]);
        }
        if let Some(users) = self.users {
            write_private(&folder.join("users"), users)?;
            add(&["--users_file", &path("users")]);
        }
        for setting in self.redis_config {
            add(&["--redis_config", setting]);
        }
        Ok(words)
    }
}

/// The options with which each of `members` founds a ring that can change later, as in `docs/production.md`.
pub fn ring_options(members: &[SocketAddr]) -> Vec<String> {
    let list = members.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
    vec!["--ringnode".into(), list.clone(), "--join".into(), list]
}

/// A node warns about secrets that others can read.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}

pub const ALL: [Setup; 5] = [CACHE, STORE, MIXED, POOL, CLUSTER];

/// An empty `pbcache --cores 8`. It is not one of the five, which are written as their differences from it.
pub const BARE: Setup = Setup {
    name: "bare",
    nodes_count: 1,
    cores: 8,
    replicas: 1,
    memory_mb: None,
    redis_defaults: false,
    log: false,
    cluster_tls: false,
    redis_cluster: false,
    ring_events: false,
    flash_mb: None,
    kept_database: None,
    ordered_database: None,
    upstream_prefix: None,
    users: None,
    redis_config: &[],
    full: false,
    idle_clients: &[],
    round_trips_ms: &[0],
};

/// In place of `memcached -t 8`, under [`LOOK_ASIDE`].
pub const CACHE: Setup = Setup { name: "cache", memory_mb: Some(64), full: true, ..BARE };

/// In place of Valkey with `appendonly yes`, under [`REDIS_LOAD`].
pub const STORE: Setup = Setup { name: "store", cores: 4, redis_defaults: true, log: true, ..BARE };

/// One node for everything. No feature may slow or break the keys that it does not concern.
pub const MIXED: Setup = Setup {
    name: "mixed",
    cores: 4,
    memory_mb: Some(64),
    log: true,
    flash_mb: Some(128),
    kept_database: Some(KEPT_DATABASE),
    ordered_database: Some(ORDERED_DATABASE),
    upstream_prefix: Some("upstream:"),
    users: Some(concat!(
        "user default on nopass ~* &* +@all\n",
        "user worker on >the-password-of-the-worker ~jobs:* &* +@all -@dangerous\n",
        "user reader on >the-password-of-the-reader %R~* +@read +@connection\n",
    )),
    redis_config: &["notify-keyspace-events=Ex"],
    full: true,
    idle_clients: &[
        IdleClient { commands: &[&["HELLO", "3"], &["CLIENT", "TRACKING", "ON"], &["GET", "idle:tracked"]], blocks: false },
        IdleClient { commands: &[&["BLPOP", "idle:queue", "0"]], blocks: true },
        IdleClient { commands: &[&["SUBSCRIBE", "__keyevent@0__:expired"]], blocks: false },
    ],
    ..BARE
};

/// In place of three memcached, under [`LOOK_ASIDE`]. The client spreads the keys by a hash of its own.
pub const POOL: Setup = Setup { name: "pool", nodes_count: 3, cores: 2, memory_mb: Some(32), full: true, ..BARE };

/// [`POOL`] on larger machines.
pub const POOL_8_CORES: Setup = Setup { cores: 8, ..POOL };

/// The ring of `docs/production.md`, in place of Valkey Cluster, under [`REDIS_LOAD`] at all nodes.
pub const CLUSTER: Setup = Setup {
    name: "cluster",
    nodes_count: 3,
    cores: 2,
    replicas: 2,
    memory_mb: Some(32),
    log: true,
    cluster_tls: true,
    redis_cluster: true,
    kept_database: Some(KEPT_DATABASE),
    full: true,
    round_trips_ms: &[0, 1, 10],
    ..BARE
};

/// [`CLUSTER`] as it is measured. Like its peer, it has no log, no TLS, and spare memory.
pub const CLUSTER_MEASURED: Setup = Setup { memory_mb: Some(512), log: false, cluster_tls: false, full: false, ..CLUSTER };

/// High numbers, because tests that need a second plain database take the low ones.
const KEPT_DATABASE: u8 = 12;
const ORDERED_DATABASE: u8 = 13;

/// Below a node's folder. A file's name is the whole key.
pub const UPSTREAM_FOLDER: &str = "upstream";
/// Below a node's folder.
pub const CLUSTER_SECRET_FILE: &str = "cluster_secret";
/// Known to all, so only for nodes on loopback.
pub const CLUSTER_SECRET: &str = "the-secret-of-a-ring-on-loopback";

/// The load of an application in front of a database: gets, a set after each miss, and some updates.
#[derive(Clone, Debug, PartialEq)]
pub struct LookAside {
    pub connections_count: usize,
    pub keys_count: u64,
    pub key_bytes: usize,
    pub zipf_exponent: f64,
    pub value_sizes: &'static [ValueSizes],
    pub ttl_seconds: RangeInclusive<u32>,
    /// One of so many requests is a set that follows no miss.
    pub requests_per_update: u32,
}

/// A share of the keys, whose values' sizes are spread evenly over a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueSizes {
    pub bytes: RangeInclusive<usize>,
    pub percent: u32,
}

/// About a quarter of its gets miss in [`CACHE`] and in [`POOL`].
pub const LOOK_ASIDE: LookAside = LookAside {
    connections_count: 48,
    keys_count: 3_000_000,
    key_bytes: 24,
    zipf_exponent: 1.0,
    value_sizes: &[
        ValueSizes { bytes: 20..=200, percent: 60 },
        ValueSizes { bytes: 201..=1000, percent: 35 },
        ValueSizes { bytes: 1001..=4000, percent: 5 },
    ],
    ttl_seconds: 20 * 60..=150 * 60,
    requests_per_update: 20,
};

/// The clients of Redis commands, whose keys are drawn uniformly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedisLoad {
    pub connections_count: usize,
    pub keys_count: u64,
    pub value_bytes: usize,
}

/// As `valkey-benchmark -c 48 -r 100000 -d 100`.
pub const REDIS_LOAD: RedisLoad = RedisLoad { connections_count: 48, keys_count: 100_000, value_bytes: 100 };
