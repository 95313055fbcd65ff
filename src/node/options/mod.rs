//! From the command line, the environment and the configuration file to a [`Config`], or to one sentence that names the mistake.
//!
//! ```text
//!   words ----------------------+
//!   `environment`: variables ---+--> `settings` --> `values` --> Options --> relations
//!   --config --> `file`: lines -+
//! ```
//!
//! Each of the three replaces all values that those below it have for the same option. Below all of them lie Redis' directives (`redis_conf`),
//! and below those the defaults of `--use` (`uses`).
//!
//! Lives here: the options and their relations. Not here: names and bounds (`table`), help (`help`), the effect of options (`node`).

mod addresses;
mod crossing;
mod disk;
#[cfg(feature = "program")]
pub(super) mod environment;
#[cfg(feature = "program")]
mod file;
pub(crate) mod flash;
pub(super) mod help;
pub(crate) mod jobs;
pub(super) mod machine;
mod mistakes;
pub(super) mod monitoring;
pub(super) mod ordered;
pub(super) mod pins;
pub(crate) mod redis;
#[cfg(feature = "program")]
mod redis_conf;
pub(crate) mod ring;
pub(super) mod ring_settings;
pub(crate) mod scripts;
mod settings;
pub mod table;
pub(crate) mod tls;
mod units;
pub(crate) mod upstreams;
pub(crate) mod users;
mod uses;
pub(super) mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::IpNet;

pub use self::addresses::with_port;
pub(crate) use self::disk::{DiskOptions, Durability};
#[cfg(feature = "program")]
use self::environment::Environment;
use self::jobs::JobSettings;
use self::mistakes::{Mistake, conflict};
use self::monitoring::MonitoringOptions;
use self::ordered::OrderedOptions;
use self::redis::{RedisConf, RedisOptions};
#[cfg(feature = "program")]
use self::redis_conf::Sources;
#[cfg(feature = "program")]
pub(in crate::node) use self::redis_conf::words::split as split_as_redis;
use self::ring::RingOptions;
use self::scripts::ScriptOptions;
use self::tls::TlsOptions;
use self::upstreams::UpstreamOptions;
use self::users::UserOptions;
use self::uses::Use;
use self::values::Values;
use crate::arena::SEGMENTS_BYTES_MAX;
use crate::call::databases::Properties;
use crate::call::databases::pins::Pinned;
use crate::cluster::Ack;
use crate::limits;
use crate::protocol::{Protocols, http};
use crate::runtime::mesh::Crossing;
use crate::runtime::upstream::Source;
use crate::upstream::Upstream;

old_paths!(node::options);

/// Everything a node is started with.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The options that a program may also set by hand.
    pub options: Options,
    /// `--io epoll`, for which `IoChoice` has no variant: `Options::io` is `Auto` then.
    pub(crate) wants_epoll: bool,
    pub(crate) crossing: Crossing,
    pub(crate) disk: DiskOptions,
    pub(crate) flash: flash::FlashOptions,
    pub(crate) pinned: Pinned,
    pub(in crate::node) ordered: OrderedOptions,
    pub(crate) redis: RedisOptions,
    pub(crate) ring: RingOptions,
    pub(crate) scripts: ScriptOptions,
    pub(crate) jobs: JobSettings,
    pub(in crate::node) monitoring: MonitoringOptions,
    pub(crate) tls: TlsOptions,
    pub(crate) upstreams: UpstreamOptions,
    pub(crate) users: UserOptions,
    /// `--use`.
    purpose: Option<Use>,
    /// The process belongs to another program: the node leaves its CPUs, limits, signals and log level alone.
    pub(crate) is_embedded: bool,
    /// Its ports serve only other nodes.
    pub(crate) is_closed_to_clients: bool,
    /// The options that came from the environment, each with its variable.
    variables: BTreeMap<&'static str, String>,
}

/// The options of a node that keeps its items in memory only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Data cores.
    pub cores: u16,
    /// Memory budget, in MiB.
    pub memory_mb: u64,
    /// Which I/O.
    pub io: IoChoice,
    /// TCP port; 0 for any free one.
    pub port: u16,
    /// TCP port for Redis clients alone.
    pub redis_port: Option<u16>,
    /// Databases that Redis clients may choose from.
    pub databases: u8,
    /// The properties of some of them, by number; each is there once.
    pub properties: Vec<(u8, Properties)>,
    /// Addresses to listen on; none where a unix socket is all.
    pub addresses: Vec<SocketAddr>,
    /// The networks that may connect.
    pub incoming: Vec<IpNet>,
    /// Unix socket to listen on.
    pub unix_socket: Option<PathBuf>,
    /// Permissions of the unix socket.
    pub unix_mask: u32,
    /// Core i listens on this + i too.
    pub shard_ports: Option<u16>,
    /// Connections that may wait to be accepted.
    pub listen_backlog: u32,
    /// Buckets of the ring.
    pub buckets: u32,
    /// Copies of every item.
    pub redundancy: u8,
    /// Nodes of the ring, as configured.
    pub ringnodes: Vec<RingNode>,
    /// `--join`, each with a port.
    pub joins: Vec<String>,
    /// `--data_dir`.
    pub data_dir: Option<PathBuf>,
    /// `--removal_after`, in seconds; 0 for never.
    pub removal_after_s: u32,
    /// Where others reach this node.
    pub advertise: Option<String>,
    /// This node's id.
    pub node_id: Option<String>,
    /// Its share, if given.
    pub weight: Option<u32>,
    /// Its zone, if given.
    pub zone: Option<String>,
    /// When a write is answered.
    pub ack: Ack,
    /// Share of the memory for hints, in percent.
    pub handoff_percent: u8,
    /// Life of a hint, in seconds.
    pub handoff_window_s: u32,
    /// Items that a core replays a second; 0 for no bound.
    pub handoff_rate: u32,
    /// Name of the cluster.
    pub cluster_name: String,
    /// Where the cluster's secret is.
    pub cluster_secret_file: Option<PathBuf>,
    /// Largest item, in bytes.
    pub item_bytes_max: u32,
    /// Most client connections.
    pub conn_limit: u32,
    /// Seconds of silence after which a connection is closed; 0 for never.
    pub idle_timeout_s: u32,
    /// A full node refuses stores instead of evicting.
    pub evictions_disabled: bool,
    /// Protocols that are spoken.
    pub protocols: Protocols,
    /// HTTP: what is served, what a miss is answered, names that were given. See `http_rules`.
    pub http: http::Rules,
    /// Commands on keys of several nodes are refused.
    pub cross_node_disabled: bool,
    /// Every CAS value is shown as 0.
    pub cas_disabled: bool,
    /// `flush_all` is refused.
    pub flush_disabled: bool,
    /// Dumps of keys are refused.
    pub dump_disabled: bool,
    /// `watch` is refused.
    pub watch_disabled: bool,
    /// Clients may end the node.
    pub shutdown_enabled: bool,
    /// Where the admin listener is.
    pub admin: Admin,
    /// From how many milliseconds on a request is remembered as slow; 0 for never.
    pub slow_ms: u32,
    /// Seconds between a signal to end and the drain.
    pub drain_delay_s: u32,
    /// File for the process id.
    pub pidfile: Option<PathBuf>,
    /// Go on in the background.
    pub daemon: bool,
    /// Become this user.
    pub user: Option<String>,
    /// Lock all memory.
    pub lock_memory: bool,
    /// Allow core files.
    pub core_dumps: bool,
    /// Nothing is said of the machine at the start.
    pub tuning_hint_disabled: bool,
    /// How much is logged.
    pub verbosity: u8,
    /// memcached's `-R`, shown in `stats settings`.
    pub requests_per_event: u32,
    /// memcached's `-D`: where the prefix of a key ends.
    pub delimiter: char,
    /// Commands are counted by prefix from the start: `-D` was given.
    pub detail: bool,
    /// Options that were accepted without effect; logged once at start.
    pub notices: Vec<String>,
    /// A sentence for each option that was accepted with another meaning; logged at start.
    pub remarks: Vec<String>,
}

/// The admin listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// Its address; port 0 for no listener.
    pub address: SocketAddr,
    /// The port was given: then it must be had.
    pub port_given: bool,
    /// Where the token is.
    pub token_file: Option<PathBuf>,
    /// Keys and values are shown without it.
    pub shows_keys: bool,
    /// Metrics have memcached_exporter's names too.
    pub metrics_compat: bool,
}

/// One word of `--ringnode`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingNode {
    /// `HOST:PORT`; the port is memcached's where none was given.
    pub address: String,
    /// Its share.
    pub weight: u32,
    /// Its zone.
    pub zone: String,
    /// Its id, if that is not its address.
    pub id: Option<String>,
}

/// `--io`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoChoice {
    /// The pump on io_uring where the kernel allows it, else on epoll.
    Auto,
    /// The pump on io_uring, or nothing.
    Pump,
    /// The event loop on epoll.
    Streams,
}

/// Why the command line does not start a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Help or version was asked for: print and exit with 0.
    Print(String),
    /// One sentence: print to standard error and exit with 2.
    Wrong(String),
}

impl Config {
    /// Reads a command line and its `--config`; the first word is the program, unless it is an option. `cpus` bounds the default of `--cores`.
    ///
    /// # Errors
    /// [`Refusal`]: the first thing that is wrong, or text that was asked for.
    #[cfg(feature = "program")]
    pub fn parse(words: impl IntoIterator<Item = String>, cpus: usize) -> Result<Self, Refusal> {
        Self::parse_without(&[], words.into_iter().collect(), &Environment::default(), cpus)
    }

    /// As [`Config::parse`], with the `PBCACHE_` variables of this process. Only for the program `pbcache` and its subcommands.
    ///
    /// # Errors
    /// As `parse`.
    #[cfg(feature = "program")]
    #[doc(hidden)]
    pub fn parse_with_environment(words: impl IntoIterator<Item = String>, cpus: usize) -> Result<Self, Refusal> {
        Self::parse_without(&[], words.into_iter().collect(), &Environment::of_process(), cpus)
    }

    /// An error of the start, behind the variables of the options that it names: the user may never have typed those options.
    #[doc(hidden)]
    pub fn with_variables(&self, sentence: &str) -> String {
        let words = sentence.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
        let named: BTreeSet<&str> =
            words.filter_map(|word| Some(self.variables.get(word.strip_prefix("--")?)?.as_str())).collect();
        if named.is_empty() { sentence.into() } else { format!("{}: {sentence}", Vec::from_iter(named).join(", ")) }
    }

    /// Whether only the ring's secret can tell a node from a client that avoids TLS, which Redis would refuse.
    pub(in crate::node) fn needs_node_secret(&self) -> bool {
        self.redis.conf.is_on() && self.tls.settings.mode == crate::runtime::tls::Mode::Only
    }

    /// The lines of `stats settings` for options that nothing changes after the start, and that `Options` lacks.
    pub(in crate::node) fn fixed_settings(&self) -> Vec<(String, String)> {
        let settings = self.monitoring.settings().into_iter().chain(self.redis.settings()).chain(self.flash.settings());
        let settings = settings.chain([("use", self.purpose.map_or("none", Use::name).into())]);
        settings.map(|(name, value)| (format!("pbcache_{name}"), value)).collect()
    }

    /// `--memory_file`.
    pub fn memory_file(&self) -> Option<&Path> {
        self.disk.memory_file.as_deref()
    }

    /// `--takeover`.
    pub fn takeover(&self) -> Option<&Path> {
        self.disk.takeover.as_deref()
    }

    /// Of a node inside another program, from names and values as a configuration file has them.
    pub(crate) fn embedded(pairs: &[(String, String)]) -> Result<Self, String> {
        let given = pairs.iter().map(|(name, value)| settings::of_embedded(name, value)).collect::<Result<Vec<_>, _>>()?;
        let (values, conf) = (Values(given.iter().collect()), RedisConf::default());
        let defaults = uses::defaults(&values, &conf);
        let config =
            Self::checked(&Values(defaults.iter().chain(&given).collect()), conf, 1).map_err(|mistake| mistake.sentence)?;
        Ok(Self { is_embedded: true, ..config })
    }

    /// Gives the keys with a prefix a source of the program's own. `rule` is `--upstream` without the URL, such as `user:/ttl=60`.
    ///
    /// # Errors
    /// [`Refusal::Wrong`]: a setting is wrong, or the prefix has an upstream already.
    pub fn add_upstream(&mut self, rule: &str, upstream: Arc<dyn Upstream>) -> Result<(), Refusal> {
        self.upstreams.add(rule, Source::Program(upstream)).map_err(Refusal::Wrong)
    }

    #[cfg(feature = "program")]
    fn parse_without(refused: &[&str], words: Vec<String>, environment: &Environment, cpus: usize) -> Result<Self, Refusal> {
        let mut words = mistakes::forgive(words);
        let redirection = mistakes::take_redirection(&mut words);
        let Sources { mut settings, conf, notices, remarks, variables } = Sources::read(&words, environment)?;
        let given = Values(settings.iter().collect());
        let has_users = given.text("users_file").or(given.text("requirepass_file")).is_some() || conf.is_on();
        let lacks_users = given.is_set("enable_sasl") && !has_users;
        settings.extend(environment.sasl_users().filter(|_| lacks_users));
        let values = Values(settings.iter().collect());
        if let Some(cause) = conf.cause.as_ref().filter(|_| !refused.is_empty()) {
            return Err(Refusal::Wrong(format!(
                "{cause}: Redis' defaults are not part of `Options`; this program must use `Config::parse` and `Node::start_from`."
            )));
        }
        if let Some(name) = refused.iter().find(|name| values.text(name).is_some()) {
            return Err(Refusal::Wrong(format!(
                "option --{name} is not part of `Options`; this program must use `Config::parse` and `Node::start_from`."
            )));
        }
        let defaults = uses::defaults(&values, &conf);
        let values = Values(defaults.iter().chain(&settings).collect());
        let mut config = Self::checked(&values, conf, cpus).map_err(|mistake| values.refusal(mistake))?;
        config.options.notices.extend(notices.into_iter().chain(redirection));
        config.options.remarks.extend(remarks.into_iter().chain(environment.remarks()));
        Ok(Self { variables, ..config })
    }

    fn checked(values: &Values<'_>, conf: RedisConf, cpus: usize) -> Result<Self, Mistake> {
        values.check()?;
        let mut options = values.options(cpus)?;
        values.check_udp(&mut options)?;
        let redis = RedisOptions::checked(values, conf, &mut options)?;
        options.raise_memory();
        redis.conf.choose_item_size(values, &mut options);
        options.check_memory()?;
        options.check_shard_ports()?;
        options.check_redis_port()?;
        let pinned = pins::checked(values, &options)?;
        let (purpose, mut ordered) = (Use::of(values), OrderedOptions::checked(values, &options, &pinned)?);
        if purpose == Some(Use::Queue) {
            uses::divide_memory(values, &mut options, &mut ordered)?;
        }
        let disk = DiskOptions::checked(values, &options, &ordered)?;
        if disk.durability == Durability::None && !ordered.keys.is_on() {
            options.check_ring()?;
        }
        Ok(Self {
            disk,
            flash: flash::FlashOptions::checked(values, &mut options)?,
            ordered,
            pinned,
            wants_epoll: values.text("io") == Some("epoll"),
            ring: RingOptions::checked(values, &options)?,
            crossing: crossing::checked(values),
            jobs: JobSettings::checked(values, &options)?,
            monitoring: MonitoringOptions::checked(values, &options)?,
            scripts: ScriptOptions::checked(values, &mut options)?,
            tls: TlsOptions::checked(values, &mut options)?,
            upstreams: UpstreamOptions::checked(values)?,
            users: UserOptions::checked(values, &redis.conf, &mut options)?,
            redis,
            purpose,
            is_embedded: false,
            is_closed_to_clients: false,
            variables: BTreeMap::new(),
            options,
        })
    }
}

impl From<Options> for Config {
    fn from(options: Options) -> Self {
        Self {
            disk: DiskOptions::none(&options),
            flash: flash::FlashOptions::default(),
            pinned: Pinned::NONE,
            ordered: OrderedOptions::default(),
            redis: RedisOptions::default(),
            wants_epoll: false,
            ring: RingOptions::default(),
            crossing: Crossing::default(),
            jobs: JobSettings::default(),
            monitoring: MonitoringOptions::default(),
            scripts: ScriptOptions::default(),
            tls: TlsOptions::default(),
            upstreams: UpstreamOptions::default(),
            users: UserOptions::default(),
            purpose: None,
            is_embedded: false,
            is_closed_to_clients: false,
            variables: BTreeMap::new(),
            options,
        }
    }
}

impl Options {
    /// As [`Config::parse`], for a node without disk, users and TLS.
    ///
    /// # Errors
    /// [`Refusal`]: the first thing that is wrong, an option that only a [`Config`] holds, or text that was asked for.
    #[cfg(feature = "program")]
    pub fn parse(words: impl IntoIterator<Item = String>, cpus: usize) -> Result<Self, Refusal> {
        let refused = [
            &disk::NAMES,
            crossing::NAMES,
            flash::NAMES,
            jobs::NAMES,
            monitoring::NAMES,
            ordered::NAMES,
            redis::NAMES,
            ring::NAMES,
            scripts::NAMES,
            tls::NAMES,
            upstreams::NAMES,
            users::NAMES,
            uses::NAMES,
        ]
        .concat();
        let config = Config::parse_without(&refused, words.into_iter().collect(), &Environment::default(), cpus)?;
        let subject = if config.pinned != Pinned::NONE || config.ordered.keys.is_on() {
            "a pinned or ordered --database"
        } else if config.wants_epoll {
            "--io epoll"
        } else {
            return Ok(config.options);
        };
        Err(Refusal::Wrong(format!(
            "{subject} is not part of `Options`; this program must use `Config::parse` and `Node::start_from`."
        )))
    }

    /// The rules for HTTP, in which the names of the ring's nodes are names of this one too.
    pub fn http_rules(&self) -> http::Rules {
        let nodes = self.ringnodes.iter().map(|node| &node.address).chain(&self.advertise);
        let names = nodes.filter_map(|node| http::parse_host(node.as_bytes())).map(|name| String::from_utf8_lossy(name).into());
        http::Rules { hosts: self.http.hosts.iter().cloned().chain(names).collect(), ..self.http.clone() }
    }

    /// Whether `--incoming_ip` has its default.
    pub(in crate::node) fn admits_private_networks(&self) -> bool {
        self.incoming.iter().map(ToString::to_string).eq(values::PRIVATE_NETWORKS.iter().copied())
    }

    /// A start line of memcached must start a node, however little it asks for.
    fn raise_memory(&mut self) {
        let least_mb = limits::MEMORY_MB_MIN.max(self.cores.into());
        if self.memory_mb < least_mb {
            let (given_mb, cores) = (self.memory_mb, self.cores);
            self.remarks
                .push(format!("--memory_size is {given_mb} MB: raised to {least_mb} MB, the minimum for --cores {cores}"));
            self.memory_mb = least_mb;
        }
    }

    fn check_memory(&mut self) -> Result<(), Mistake> {
        if self.memory_mb << 20 > SEGMENTS_BYTES_MAX as u64 {
            self.remarks.push(format!(
                "--memory_size above {}g serves only values longer than 64 KiB and long collections; for shorter ones run several nodes on \
                 this machine",
                SEGMENTS_BYTES_MAX >> 30
            ));
        }
        if self.item_bytes_max as u64 > (self.memory_mb << 20) / 2 {
            return conflict(
                &["max_item_size", "memory_size"],
                format!(
                    "option --max_item_size is {} bytes, more than half of --memory_size ({} MB); give a smaller one or more memory.",
                    self.item_bytes_max, self.memory_mb
                ),
            );
        }
        Ok(())
    }

    fn check_ring(&self) -> Result<(), Mistake> {
        if self.data_dir.is_some() && !self.ringnodes.is_empty() && self.joins.is_empty() {
            return conflict(&["data_dir", "ringnode"], 
                "option --ringnode without --join makes a fixed ring, which has no use for --data_dir; add --join, or remove --data_dir.".into(),
            );
        }
        Ok(())
    }

    /// Listeners share their ports (SO_REUSEPORT), so the kernel would not refuse the second one: it would deal clients between both.
    fn check_redis_port(&self) -> Result<(), Mistake> {
        let Some(port) = self.redis_port else { return Ok(()) };
        if self.addresses.iter().any(|address| address.port() == port) {
            return conflict(
                &["redis_port", "port", "ip"],
                format!(
                    "option --redis_port {port} is also the port of --port or --ip, which serves Redis clients too; leave it out, or choose another."
                ),
            );
        }
        if self.is_shard_port(port) {
            return conflict(
                &["redis_port", "shard_ports"],
                format!("option --redis_port {port} is one of --shard_ports; choose another port or another base."),
            );
        }
        Ok(())
    }

    fn is_shard_port(&self, port: u16) -> bool {
        self.shard_ports.and_then(|base| port.checked_sub(base)).is_some_and(|core| core < self.cores)
    }

    /// Whether a listener for clients needs this address.
    pub(crate) fn listens_on(&self, wanted: SocketAddr) -> bool {
        let is_redis_port = self.redis_port == Some(wanted.port());
        let needs = |own: &SocketAddr| {
            let has_ip = own.ip() == wanted.ip() || own.ip().is_unspecified() || wanted.ip().is_unspecified();
            has_ip && (own.port() == wanted.port() || is_redis_port || self.is_shard_port(wanted.port()))
        };
        self.addresses.iter().any(needs) || (is_redis_port && self.addresses.is_empty())
    }

    fn check_shard_ports(&self) -> Result<(), Mistake> {
        let Some(base) = self.shard_ports else { return Ok(()) };
        let last = base as u32 + self.cores as u32 - 1;
        if last > u16::MAX as u32 {
            return conflict(
                &["shard_ports", "cores"],
                format!(
                    "option --shard_ports {base} leaves no room for {} cores below 65536; give at most {}.",
                    self.cores,
                    u16::MAX as u32 + 1 - self.cores as u32
                ),
            );
        }
        match self.addresses.iter().find(|address| self.is_shard_port(address.port())) {
            Some(taken) => conflict(
                &["shard_ports", "port", "ip"],
                format!(
                    "option --shard_ports {base} to {last} contains the port {} of --port or --ip; choose another base.",
                    taken.port()
                ),
            ),
            None => Ok(()),
        }
    }
}

/// The text that `--license` prints.
const LICENSE: &str = concat!("pbcache ", env!("CARGO_PKG_VERSION"), ", licensed under ", env!("CARGO_PKG_LICENSE"), "\n");
