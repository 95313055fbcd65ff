//! A ring of node processes, each on a loopback address of its own.
//!
//! Lives here: starting, stopping and asking them. Not here: one process (`node`), the choice of addresses (`ports`).

mod client;

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

pub use self::client::{Client, value_of};
use crate::node::{Node, program};
pub use crate::ports::addresses;
use crate::process::RunToEnd;
use crate::uring;
use crate::wait::{until, until_ok, within};

/// Every node listens here, each on an address of its own.
pub const PORT: u16 = 21411;

/// Long enough for every change here on a loaded machine.
pub const CHANGE_S: &str = "60";

/// Nodes that form a ring.
pub struct Ring {
    options: Vec<String>,
    addresses: Vec<String>,
    /// `None` until the node is started for the first time.
    nodes: Vec<Option<Mutex<Node>>>,
}

/// The command of a ring's node, not started.
///
/// `{ip}` in an option stands for the address. The switches of a planted disk lie beside the folder of `--data_dir=`.
pub fn command(address: &str, options: &[String]) -> Command {
    let mut command = Command::new(program());
    let options: Vec<String> = options.iter().map(|option| option.replace("{ip}", address)).collect();
    let folder = options.iter().find_map(|option| option.strip_prefix("--data_dir="));
    command.envs(folder.map(|folder| ("PBCACHE_DISK_SWITCHES", format!("{folder}.switches"))));
    command.args(["--ip", address, "--port", &PORT.to_string(), "--memory_size", "64", "--handoff_rate", "0"]).args(options);
    command.envs(uring::environment()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Starts a node and waits until it listens. The error is the log of a node that has ended instead.
pub fn start(address: &str, options: &[String]) -> Result<Node, String> {
    Node::try_spawn(command(address, options), SocketAddr::new(address.parse().unwrap(), PORT))
}

/// The output of `pbcache ring` at an address, on either stream, and its exit code.
pub fn operate(address: &str, words: &[&str]) -> (String, i32) {
    let mut command = Command::new(program());
    let output = command.arg("ring").args(words).args(["--node", address]).run_to_end();
    (String::from_utf8([output.stdout, output.stderr].concat()).unwrap(), output.status.code().unwrap())
}

/// Joined and settled nodes on free ports of 127.0.0.1, for tests that treat a lone node and a ring alike.
pub fn on_localhost(count: usize, options: &str) -> Vec<Node> {
    let options: Vec<&str> = options.split_whitespace().collect();
    let mut nodes = vec![Node::start(&options)];
    let seed = nodes[0].address().to_string();
    nodes.extend((1..count).map(|_| Node::start(&[&options[..], &["--join", &seed]].concat())));
    for node in nodes.iter().filter(|_| count > 1) {
        let mut client = node.connect();
        until(|| client.stat("ring", "nodes") == count.to_string() && client.stat("handoff wait 1", "settled") == "yes");
    }
    nodes
}

impl Ring {
    /// Addresses for nodes that the caller starts by `spawn`.
    pub fn unstarted(count: usize) -> Self {
        Self { options: Vec::new(), addresses: addresses(count), nodes: (0..count).map(|_| None).collect() }
    }

    /// Starts a node from a command of the caller's, which names `ip(node)` and `PORT`, and waits until it listens.
    #[track_caller]
    pub fn spawn(&mut self, node: usize, command: Command) {
        self.insert(node, Node::try_spawn(command, self.address(node)).expect("the node starts"));
    }

    /// Adopts a node that the caller has started.
    pub fn insert(&mut self, index: usize, node: Node) {
        self.nodes[index] = Some(Mutex::new(node));
    }

    /// Nodes that know each other by `--ringnode`.
    pub fn start(nodes: usize, options: &[&str]) -> Self {
        let addresses = addresses(nodes);
        let mut all: Vec<String> = options.iter().map(|option| option.to_string()).collect();
        for address in &addresses {
            all.extend(["--ringnode".to_string(), format!("{address}:{PORT}")]);
        }
        let nodes = addresses.iter().map(|address| Some(Mutex::new(start(address, &all).unwrap()))).collect();
        Self { options: all, addresses, nodes }
    }

    /// A node that founds a ring; others join it by `join`.
    pub fn found(options: &[&str]) -> Self {
        let options: Vec<String> = options.iter().map(|option| option.to_string()).collect();
        let addresses = addresses(1);
        let nodes = vec![Some(Mutex::new(start(&addresses[0], &options).unwrap()))];
        Self { options, addresses, nodes }
    }

    /// A founder and further nodes, each of which joins when the ring is settled.
    pub fn joined(count: usize, options: &[&str]) -> Self {
        Self::joined_with(options, &vec![&[][..]; count])
    }

    /// The same with more options for each node.
    pub fn joined_with(common: &[&str], each: &[&[&str]]) -> Self {
        let mut ring = Self::found(&[common, each[0]].concat());
        ring.options_of_all(common);
        for (node, options) in each.iter().enumerate().skip(1) {
            ring.join(0, options);
            ring.settle(&[0, node]);
        }
        ring
    }

    /// Waits until each of these nodes calls the ring settled.
    #[track_caller]
    pub fn settle(&self, nodes: &[usize]) {
        for &node in nodes {
            let (text, code) = self.operate(node, &["wait", "settled", CHANGE_S]);
            assert_eq!(code, 0, "node {node}: {text}");
        }
    }

    /// One node more, which knows another one. Returns when it listens.
    pub fn join(&mut self, seed: usize, options: &[&str]) -> usize {
        let (prefix, first) = self.addresses[0].rsplit_once('.').unwrap();
        let address = format!("{prefix}.{}", first.parse::<usize>().unwrap() + self.addresses.len());
        let mut all = self.options.clone();
        all.extend(options.iter().map(|option| option.to_string()));
        all.extend(["--join".to_string(), self.id(seed)]);
        self.nodes.push(Some(Mutex::new(start(&address, &all).unwrap())));
        self.addresses.push(address);
        self.addresses.len() - 1
    }

    /// A node that has ended comes back, by way of another one; where there is none, a new one joins.
    pub fn come_back_or_join(&mut self, seed: usize) -> usize {
        let gone = (0..self.nodes.len()).find(|&node| self.has_ended(node, Duration::ZERO));
        let Some(node) = gone else { return self.join(seed, &[]) };
        let options = self.options.clone();
        self.options.extend(["--join".to_string(), self.id(seed)]);
        self.restart(node);
        self.options = options;
        node
    }

    /// Sets the options with which nodes start from here on.
    pub fn options_of_all(&mut self, options: &[&str]) {
        self.options = options.iter().map(|option| option.to_string()).collect();
    }

    /// The same ring for clients alone: it ends no process.
    pub fn clients_only(&self) -> Self {
        Self { options: Vec::new(), addresses: self.addresses.clone(), nodes: Vec::new() }
    }

    /// The output of `pbcache ring` at a node, and its exit code.
    pub fn operate(&self, node: usize, words: &[&str]) -> (String, i32) {
        operate(&self.id(node), words)
    }

    /// The same as JSON.
    #[track_caller]
    pub fn json(&self, node: usize, words: &[&str]) -> serde_json::Value {
        let (text, _) = self.operate(node, &[words, &["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{words:?}: {error}: {text}"))
    }

    /// One node's entry in the status of another one.
    #[track_caller]
    pub fn member(&self, asked: usize, node: usize) -> serde_json::Value {
        let (status, id) = (self.json(asked, &["status"]), self.id(node));
        let nodes = status["nodes"].as_array().unwrap_or_else(|| panic!("{status}"));
        nodes.iter().find(|node| node["id"] == *id).cloned().unwrap_or_default()
    }

    /// Whether a process has ended, or ends within `timeout`. A node that was never started counts as ended.
    pub fn has_ended(&self, node: usize, timeout: Duration) -> bool {
        self.nodes[node].is_none() || within(timeout, || !self.node(node).is_running())
    }

    pub fn nodes_count(&self) -> usize {
        self.addresses.len()
    }

    pub fn node(&self, node: usize) -> MutexGuard<'_, Node> {
        self.nodes[node].as_ref().expect("a node that was started").lock().unwrap()
    }

    pub fn ip(&self, node: usize) -> &str {
        &self.addresses[node]
    }

    pub fn address(&self, node: usize) -> SocketAddr {
        self.id(node).parse().unwrap()
    }

    pub fn id(&self, node: usize) -> String {
        format!("{}:{PORT}", self.addresses[node])
    }

    pub fn connect(&self, node: usize) -> Client {
        Client::new(TcpStream::connect(self.id(node)).unwrap())
    }

    pub fn signal(&self, node: usize, signal: i32) {
        self.node(node).signal(signal);
    }

    /// Resident memory of a node, in MiB.
    pub fn resident_mib(&self, node: usize) -> usize {
        self.node(node).resident_bytes() >> 20
    }

    /// How often the threads of a node's cores have gone to sleep.
    pub fn core_wakes_count(&self, node: usize) -> u64 {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.node(node).pid())).unwrap();
        let statuses = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("status")).ok());
        let is_core =
            |status: &String| status.strip_prefix("Name:\tpbcache-").is_some_and(|rest| rest.starts_with(char::is_numeric));
        let count = |status: String| {
            status.split_once("\nvoluntary_ctxt_switches:").unwrap().1.split_whitespace().next()?.parse::<u64>().ok()
        };
        statuses.filter(is_core).map(count).sum::<Option<u64>>().filter(|count| *count > 0).unwrap()
    }

    /// The established TCP connections of a node.
    pub fn connected_sockets_count(&self, node: usize) -> usize {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", self.node(node).pid())).unwrap();
        let targets: Vec<_> = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok()).collect();
        let is_own = |inode: &str| targets.contains(&format!("socket:[{inode}]").into());
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        rows.filter(|columns| columns[3] == "01" && is_own(columns[9])).count()
    }

    /// kill -9.
    pub fn kill(&self, node: usize) {
        self.node(node).child.kill();
    }

    /// Starts a node again that was killed: empty.
    pub fn restart(&mut self, node: usize) {
        // The sockets of a process that was killed may outlive it for a moment.
        let started = until_ok(Duration::from_secs(10), || match start(self.ip(node), &self.options) {
            Err(log) if log.contains("the port is in use") => Err(log),
            started => Ok(started),
        });
        self.insert(node, started.unwrap());
    }

    /// Every one of these nodes has every one of these keys.
    #[track_caller]
    pub fn expect_all(&self, nodes: &[usize], keys: &[String]) {
        for &node in nodes {
            let mut client = self.connect(node);
            let missing: Vec<&String> = keys.iter().filter(|key| client.get(key) != Some(value_of(key))).collect();
            assert!(
                missing.is_empty(),
                "node {node} lacks {} of {} keys: {:?}",
                missing.len(),
                keys.len(),
                &missing[..missing.len().min(5)]
            );
        }
    }
}
