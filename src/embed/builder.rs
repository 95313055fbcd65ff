//! The options of a node inside a program.
//!
//! They are kept as names and values and read at the start, so rules and errors are those of the command line.
//!
//! Lives here: the methods, and the defaults of a guest. Not here: what an option means (`node::options`).

use std::fmt::{self, Display};
use std::path::Path;
use std::sync::Arc;

use super::{Error, Job, JobOptions, JobResult, Node, jobs};
use crate::call::Registry;
use crate::call::jobs::NamedJob;
use crate::node::options::Config;
use crate::runtime::upstream::Source;
use crate::types;
use crate::upstream::Upstream;

/// Describes a [`Node`] before its start.
///
/// Without further options the node has one core and 64 MB, is alone, and listens nowhere.
#[must_use = "a builder does nothing until `start`"]
pub struct Builder {
    settings: Vec<(String, String)>,
    doors: Doors,
    registry: &'static Registry,
    /// Changes that no option can express.
    hooks: Vec<Hook>,
}

type Hook = Box<dyn FnOnce(&mut Config) -> Result<(), String> + Send>;

/// The callers that the ports of a node serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Doors {
    /// Other nodes of the ring, and the tools of `pbcache ring`. A client gets one line of refusal.
    #[default]
    Nodes,
    /// Also memcached, Redis and HTTP clients.
    All,
}

impl Builder {
    pub(super) fn new() -> Self {
        Self { settings: Vec::new(), doors: Doors::default(), registry: types::built_in(), hooks: Vec::new() }
    }

    /// Sets any option of the command line, by its name without dashes. A switch takes `true` or `false`.
    pub fn option(mut self, name: &str, value: impl Display) -> Self {
        self.settings.push((name.trim_start_matches('-').replace('-', "_"), value.to_string()));
        self
    }

    /// Memory for items, indexes and buffers, in MiB.
    pub fn memory_mb(self, megabytes: u64) -> Self {
        self.option("memory_size", megabytes)
    }

    /// Threads that serve requests, each with its own part of the keys.
    pub fn cores(self, count: u16) -> Self {
        self.option("cores", count)
    }

    /// Listens on `IP:PORT`, so that other nodes can join. Port 0 takes a free one: see [`Node::address`].
    pub fn listen(self, address: impl Display) -> Self {
        self.option("ip", address)
    }

    /// Joins the ring of the first of these nodes that answers, each `HOST` or `HOST:PORT`. With none, the node founds a ring, and warns in
    /// the log: [`Node::address`] gives none for a node that does not listen.
    pub fn join(self, nodes: impl IntoIterator<Item = impl Display>) -> Self {
        let mut nodes = nodes.into_iter().peekable();
        if nodes.peek().is_none() {
            log::warn!(
                "`join` got no address, so this node founds a ring of its own; to join another node, let that one `listen`"
            );
        }
        nodes.fold(self, |builder, node| builder.option("join", node))
    }

    /// The file with the secret that the nodes of a ring share. Needed between machines.
    pub fn secret_file(self, path: impl AsRef<Path>) -> Self {
        self.option("cluster_secret_file", path.as_ref().display())
    }

    /// Stores no items, and forwards every command to the ring. Needs [`join`](Self::join).
    pub fn front(self) -> Self {
        self.option("front", true)
    }

    /// This node's share of the keys, relative to the others; 1 by default.
    pub fn weight(self, weight: u16) -> Self {
        self.option("weight", weight)
    }

    /// How many nodes hold each item; 1 by default. Must be the same on all nodes.
    pub fn redundancy(self, copies: u8) -> Self {
        self.option("redundancy", copies)
    }

    /// Sets the callers that the node's ports serve; only other nodes by default.
    pub fn doors(self, doors: Doors) -> Self {
        Self { doors, ..self }
    }

    /// Serves these Redis commands and types instead of the built-in ones: see [`types::registry`].
    pub fn types(self, registry: &'static Registry) -> Self {
        Self { registry, ..self }
    }

    /// Loads missing keys with a prefix from this source. `rule` is the prefix with its settings, such as `user:/ttl=60/write=through`.
    ///
    /// A web service, a folder or a bucket needs no code: `.option("upstream", "user:=http://10.0.0.9:8080/users/")`.
    pub fn upstream(self, rule: impl Into<String>, upstream: impl Upstream) -> Self {
        let rule = rule.into();
        self.hook(move |config| config.upstreams.add(&rule, Source::Program(Arc::new(upstream))))
    }

    /// Adds a job: a function that clients run by its name, on the node and core that coordinate its key. Add it on all nodes that own keys.
    ///
    /// The core serves nobody else meanwhile, so the function must be short, and must not wait for a [`Client`](super::Client).
    pub fn job(self, name: &str, function: impl Fn(&mut Job<'_>) -> JobResult + Send + Sync + 'static) -> Self {
        self.job_with(name, JobOptions::new(), function)
    }

    /// As [`job`](Self::job), with options.
    pub fn job_with(
        self,
        name: &str,
        options: JobOptions,
        function: impl Fn(&mut Job<'_>) -> JobResult + Send + Sync + 'static,
    ) -> Self {
        let job = NamedJob::new(name, options, function);
        self.hook(|config| jobs::add(config, job))
    }

    /// Changes the configuration once the options are read. An error is one sentence, and ends the start.
    pub(super) fn hook(mut self, hook: impl FnOnce(&mut Config) -> Result<(), String> + Send + 'static) -> Self {
        self.hooks.push(Box::new(hook));
        self
    }

    /// Starts the node. Blocks until its items on disk are loaded, it has joined its ring, and its cores serve.
    ///
    /// # Errors
    /// [`Error::Start`], with the first reason not to start.
    pub fn start(self) -> Result<Node, Error> {
        let mut config = self.config().map_err(Error::Start)?;
        self.hooks.into_iter().try_for_each(|hook| hook(&mut config)).map_err(Error::Start)?;
        Node::start(config, self.registry)
    }

    fn config(&self) -> Result<Config, String> {
        let is_given = |names: &[&str]| self.settings.iter().any(|(name, _)| names.contains(&name.as_str()));
        let defaults = DEFAULTS.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let settings: Vec<_> = defaults.chain(self.settings.iter().cloned()).collect();
        let mut config = Config::embedded(&settings)?;
        config.is_closed_to_clients = self.doors == Doors::Nodes;
        if !is_given(NEED_A_PORT) {
            config.options.addresses.clear();
        }
        Ok(config)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The URL of an upstream may hold a password.
        let settings: Vec<_> = self.settings.iter().filter(|(name, _)| name != "upstream").collect();
        f.debug_struct("Builder").field("settings", &settings).field("doors", &self.doors).finish_non_exhaustive()
    }
}

/// A guest takes little. The last value of an option counts, so these come first.
const DEFAULTS: &[(&str, &str)] = &[("cores", "1"), ("memory_size", "64"), ("admin_port", "0"), ("disable_tuning_hint", "yes")];
/// The options, with their other names, with which a node listens on `--ip` and `--port`.
const NEED_A_PORT: &[&str] = &[
    "ip",
    "l",
    "listen",
    "interface",
    "port",
    "p",
    "join",
    "ringnode",
    "advertise",
    "shard_ports",
    "redis_port",
    "tls_port",
    "redis_sentinel",
];
