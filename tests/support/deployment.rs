//! The running nodes of a set-up, in the set-up's state: settled, full, with kept keys and idle clients.
//!
//! The keys that fill the nodes begin with `~`. A test uses other names, and [`Deployment::reset`] deletes these one by one,
//! because a flush would leave an empty cache. After a test's own flush, start a new deployment: for a while, flushed items still
//! count in `stats` and cause evictions, so a node would only seem full.
//!
//! Lives here: reaching the state, and returning to it. Not here: the definitions (`setups`), delays between nodes.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Instant;

use setups::{IdleClient, Setup};

use crate::node::program;
use crate::random::Random;
use crate::redis::{Redis, Value};
use crate::redis_server::Folder;
use crate::ring::{PORT, Ring};
use crate::wait::{TIMEOUT, until};

/// The nodes end with this value.
pub struct Deployment {
    /// With half of the defined memory and less flash, which keeps filling cheap.
    pub setup: Setup,
    ring: Ring,
    idle_clients: Vec<Redis>,
    fillers_count: u64,
    /// Each node's `bytes` when it was last seen evicting.
    full_bytes: Vec<u64>,
    /// Declared after the nodes, so that it is removed after their end.
    folder: Folder,
}

impl Deployment {
    pub fn start(setup: Setup) -> Self {
        let setup =
            Setup { memory_mb: setup.memory_mb.map(|mb| mb / 2), flash_mb: setup.flash_mb.and(Some(FLASH_MB)), ..setup };
        let ring = Ring::unstarted(setup.nodes_count);
        let mut deployment =
            Self { setup, ring, idle_clients: Vec::new(), fillers_count: 0, full_bytes: Vec::new(), folder: Folder::new() };
        (0..setup.nodes_count).for_each(|node| deployment.spawn(node));
        deployment.settle();
        deployment.populate();
        deployment
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        (0..self.setup.nodes_count).map(|node| self.ring.address(node)).collect()
    }

    /// A client in a database. Clients with consecutive numbers reach all nodes in turn.
    pub fn connect(&self, number: usize, database: u8) -> Redis {
        let mut client = Redis::connect(&self.ring.id(number % self.setup.nodes_count));
        assert_eq!(client.ask(&format!("SELECT {database}")), "OK");
        client
    }

    /// One figure of `stats GROUP` from each node.
    pub fn stats(&self, group: &str, name: &str) -> Vec<u64> {
        (0..self.setup.nodes_count).map(|node| self.ring.connect(node).stat(group, name).parse().unwrap()).collect()
    }

    /// Deletes a test's keys from these databases, and fills the memory that they leave.
    pub fn reset(&mut self, databases: impl IntoIterator<Item = u8>) {
        for database in databases {
            // For cluster clients, a node lists only the keys of its own slots.
            let nodes_count = if self.setup.redis_cluster && database == 0 { self.setup.nodes_count } else { 1 };
            (0..nodes_count).for_each(|node| delete_test_keys(&mut self.connect(node, database)));
        }
        if self.setup.full && self.stats("", "bytes").iter().zip(&self.full_bytes).any(|(now, full)| *now < full / 10 * 9) {
            self.fill();
        }
    }

    /// Asserts that the nodes still evict, and have their kept keys and their blocked clients.
    pub fn verify(&mut self) {
        self.fill();
        if let Some(database) = self.setup.kept_database {
            let keys: String = (0..KEPT_KEYS_COUNT).map(|number| format!(" ~kept:{number}")).collect();
            assert_eq!(self.connect(1, database).ask(&format!("EXISTS{keys}")), KEPT_KEYS_COUNT.to_string(), "kept keys");
        }
        let blocked_count = self.setup.idle_clients.iter().filter(|idle| idle.blocks).count();
        let mut client = self.connect(0, 0);
        until(|| client.ask("CLIENT LIST").matches(" flags=b ").count() == blocked_count);
    }

    fn spawn(&mut self, node: usize) {
        let mut command = Command::new(program());
        command.args(self.setup.options(&self.folder.path().join(node.to_string())).unwrap());
        command.args(["--ip", self.ring.ip(node), "--port", &PORT.to_string(), "--admin_port", "0"]);
        if self.setup.is_ring() {
            // Tests share their CPUs, and a starved node must not count as down.
            command.args(["--failure_timeout", "2000"]);
            // The addresses differ from run to run. With fixed ids, each key has the same owners in all runs.
            command.args(["--node_id", &format!("node{node}")]);
            for (index, address) in self.addresses().iter().enumerate() {
                command.args(["--ringnode", &format!("{address}/id=node{index}"), "--join", &address.to_string()]);
            }
        }
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        self.ring.spawn(node, command);
    }

    fn settle(&self) {
        for node in (0..self.setup.nodes_count).filter(|_| self.setup.is_ring()) {
            let mut client = self.ring.connect(node);
            until(|| client.stat("ring", "nodes") == self.setup.nodes_count.to_string());
            until(|| client.stat("handoff wait 1", "settled") == "yes");
        }
    }

    fn populate(&mut self) {
        if let Some(database) = self.setup.kept_database {
            let pairs: String = (0..KEPT_KEYS_COUNT).map(|number| format!(" ~kept:{number} {number:0300}")).collect();
            assert_eq!(self.connect(0, database).ask(&format!("MSET{pairs}")), "OK");
        }
        self.idle_clients = self.setup.idle_clients.iter().map(|idle| self.connect_idle(idle)).collect();
        self.verify();
    }

    fn connect_idle(&self, idle: &IdleClient) -> Redis {
        let mut client = self.connect(0, 0);
        idle.commands.iter().for_each(|words| client.send_words(words));
        for words in &idle.commands[..idle.commands.len() - usize::from(idle.blocks)] {
            let reply = client.answer();
            assert!(!reply.starts_with("ERR") && !reply.starts_with("NO"), "{words:?}: {reply}");
        }
        client
    }

    /// Writes new keys until every node of a full set-up evicts.
    fn fill(&mut self) {
        let Some(memory_mb) = self.setup.memory_mb.filter(|_| self.setup.full) else { return };
        // A slow disk causes evictions too, long before its file is full.
        let (group, name) = if self.setup.flash_mb.is_some() { ("flash", "evictions_disk_full") } else { ("", "evictions") };
        let value = "f".repeat(2 * ((memory_mb + self.setup.flash_mb.unwrap_or(0)) << 20) / FILLERS_PER_NODE);
        let (start, before) = (Instant::now(), self.stats(group, name));
        let (mut client, mut random) = (self.connect(0, 0), Random(self.fillers_count + 1));
        while self.stats(group, name).iter().zip(&before).any(|(now, before)| *now < before + EVICTIONS_MIN) {
            assert!(start.elapsed() < TIMEOUT, "{}: a node does not evict", self.setup.name);
            for _ in 0..BATCH_COUNT {
                self.fillers_count += 1;
                let size = random.below(value.len() as u64) as usize;
                client.send_words(&["SET", &format!("~{}", self.fillers_count), &value[..size]]);
            }
            (0..BATCH_COUNT).for_each(|_| assert_eq!(client.answer(), "OK", "{}: a write to the cache", self.setup.name));
        }
        self.full_bytes = self.stats("", "bytes");
        let is_full = self.full_bytes.iter().all(|bytes| *bytes > (memory_mb as u64) << 19);
        assert!(is_full, "{}: a node evicts with half of its memory free: {:?} bytes", self.setup.name, self.full_bytes);
    }
}

fn delete_test_keys(client: &mut Redis) {
    let keys = client.value(&[b"KEYS", b"[^~]*"]).into_list();
    // The pattern misses the empty key.
    let words: Vec<&[u8]> = [&b"DEL"[..], b""].into_iter().chain(keys.iter().map(Value::bytes)).collect();
    let reply = client.value(&words);
    assert!(matches!(reply, Value::Number(_)), "{reply:?}");
}

/// The least that four cores accept.
const FLASH_MB: usize = 80;
/// Few, because each reset scans them.
const FILLERS_PER_NODE: usize = 4000;
const KEPT_KEYS_COUNT: usize = 200;
const BATCH_COUNT: usize = 200;
/// More than one core's first victims.
const EVICTIONS_MIN: u64 = 200;
