//! A ring with two copies whose nodes each have a program and options of their own.
//!
//! Lives here: starting and replacing them. Not here: clients (`support::ring`), what is expected of them.

use std::process::{Command, Stdio};
use std::time::Duration;

use support::node;
use support::process::RunToEnd;
use support::redis_server::Folder;
use support::ring::{Client, PORT, Ring};

/// How the nodes know of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// `--ringnode`.
    List,
    /// `--join`, with a secret and a `--data_dir`.
    Table,
}

pub struct Nodes {
    membership: Membership,
    ring: Ring,
    folder: Folder,
}

impl Nodes {
    /// Starts a node for each program and its options, and waits until all are settled.
    pub fn start(membership: Membership, nodes: &[(&str, &[&str])]) -> Self {
        let folder = Folder::new();
        std::fs::write(folder.path().join("secret"), "swordfish under the bridge of sighs\n").unwrap();
        let mut ring = Self { membership, ring: Ring::unstarted(nodes.len()), folder };
        for (node, (program, options)) in nodes.iter().enumerate() {
            ring.spawn(node, program, options);
            // A node of 0.1.0 publishes to the wrong members once one with a lesser id has joined after it.
            if membership == Membership::Table && node > 0 {
                ring.operate(node::program(), node, &["wait", "settled", "60"]);
            }
        }
        ring.settle(nodes.len() - 1);
        ring
    }

    /// Stops a node as an operator does, starts it again, and waits until all are settled.
    pub fn replace(&mut self, node: usize, program: &str, options: &[&str]) {
        self.ring.node(node).stop();
        self.spawn(node, program, options);
        self.settle(node);
    }

    pub fn kill(&self, node: usize) {
        self.ring.kill(node);
    }

    fn spawn(&mut self, node: usize, program: &str, options: &[&str]) {
        let mut command = Command::new(program);
        command.args(["--ip", self.ring.ip(node), "--port", &PORT.to_string(), "--cores", &(1 + node % 2).to_string()]);
        command.args(["--admin_port", "0", "--redundancy", "2", "--handoff_rate", "0", "--disable_tuning_hint"]).args(options);
        if self.membership == Membership::List {
            command.args((0..self.ring.nodes_count()).flat_map(|node| ["--ringnode".into(), self.id(node)]));
        } else {
            command.arg("--cluster_secret_file").arg(self.folder.path().join("secret"));
            command.arg("--data_dir").arg(self.folder.path().join(node.to_string()));
            let seed = (0..self.ring.nodes_count()).find(|&other| !self.ring.has_ended(other, Duration::ZERO));
            command.args(seed.iter().flat_map(|&seed| ["--join".into(), self.id(seed)]));
        }
        let log = std::fs::File::options().create(true).append(true).open(self.folder.path().join("log")).unwrap();
        command.stdin(Stdio::null()).stderr(log);
        self.ring.spawn(node, command);
    }

    /// Asks the node that was started last first: nodes of 0.1.0 do not wait for one that they take to be away.
    fn settle(&self, last: usize) {
        for node in std::iter::once(last).chain(0..self.ring.nodes_count()) {
            if self.membership == Membership::Table {
                self.operate(node::program(), node, &["wait", "settled", "60"]);
            }
            assert_eq!(self.connect(node).settled(60), "yes", "node {node}");
        }
    }

    /// The output of a program's `pbcache ring` at a node.
    pub fn operate(&self, program: &str, node: usize, words: &[&str]) -> String {
        let mut command = Command::new(program);
        command
            .arg("ring")
            .args(words)
            .args(["--node", &self.id(node), "--cluster_secret_file"])
            .arg(self.folder.path().join("secret"));
        let output = command.run_to_end();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{words:?} at node {node}: {said}");
        said
    }

    pub fn id(&self, node: usize) -> String {
        self.ring.id(node)
    }

    pub fn connect(&self, node: usize) -> Client {
        self.ring.connect(node)
    }

    /// A key whose first owner is this node.
    pub fn key_of(&self, node: usize, prefix: &str) -> String {
        let mut client = self.connect(node);
        let is_first = |key: &String| client.stat(&format!("where {key}"), "owner_0").ends_with("(here)");
        (0..1000).map(|number| format!("{prefix}{number}")).find(is_first).unwrap()
    }

    /// No node has ended a link for a frame that it could not read.
    pub fn expect_all_frames_read(&self) {
        assert!(!self.log().contains("cannot be read"));
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log());
        }
    }
}
