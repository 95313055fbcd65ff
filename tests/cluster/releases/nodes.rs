//! A ring with two copies whose nodes each have a program and options of their own.
//!
//! Lives here: starting and replacing them. Not here: clients (`ring`), what is expected of them.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::ring::{self, Client, PORT};

/// The program of this build.
pub const CURRENT: &str = env!("CARGO_BIN_EXE_pbcache");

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
    addresses: Vec<String>,
    children: Vec<Option<Child>>,
    folder: PathBuf,
}

impl Nodes {
    /// Starts a node for each program and its options, and waits until all are settled.
    pub fn start(membership: Membership, nodes: &[(&str, &[&str])]) -> Self {
        let addresses = ring::addresses(nodes.len());
        let folder = std::env::temp_dir().join(format!("pbcache-releases-{}-{}", std::process::id(), addresses[0]));
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("secret"), "swordfish under the bridge of sighs\n").unwrap();
        let mut ring = Self { membership, addresses, children: nodes.iter().map(|_| None).collect(), folder };
        nodes.iter().enumerate().for_each(|(node, (program, options))| ring.spawn(node, program, options));
        ring.settle(nodes.len() - 1);
        ring
    }

    /// Stops a node as an operator does, starts it again, and waits until all are settled.
    pub fn replace(&mut self, node: usize, program: &str, options: &[&str]) {
        let mut child = self.children[node].take().unwrap();
        // SAFETY: a signal to a process that this test started and has not waited for.
        assert_eq!(unsafe { libc::kill(child.id() as i32, libc::SIGTERM) }, 0);
        assert!(child.wait().unwrap().success(), "node {node} has ended badly");
        self.spawn(node, program, options);
        self.settle(node);
    }

    fn spawn(&mut self, node: usize, program: &str, options: &[&str]) {
        let mut command = Command::new(program);
        command.args(["--ip", &self.addresses[node], "--port", &PORT.to_string(), "--cores", &(1 + node % 2).to_string()]);
        command.args(["--admin_port", "0", "--redundancy", "2", "--handoff_rate", "0", "--disable_tuning_hint"]).args(options);
        if self.membership == Membership::List {
            command.args((0..self.addresses.len()).flat_map(|node| ["--ringnode".into(), self.id(node)]));
        } else {
            command.arg("--cluster_secret_file").arg(self.folder.join("secret"));
            command.arg("--data_dir").arg(self.folder.join(node.to_string()));
            command
                .args(self.children.iter().position(Option::is_some).iter().flat_map(|&seed| ["--join".into(), self.id(seed)]));
        }
        let log = std::fs::File::options().create(true).append(true).open(self.folder.join("log")).unwrap();
        let child =
            self.children[node].insert(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn().unwrap());
        let has_started = BufReader::new(child.stdout.take().unwrap()).lines().next().is_some();
        assert!(has_started, "node {node} does not start");
    }

    /// Asks the node that was started last first: nodes of 0.1.0 do not wait for one that they take to be away.
    fn settle(&self, last: usize) {
        for node in std::iter::once(last).chain(0..self.addresses.len()) {
            if self.membership == Membership::Table {
                self.operate(CURRENT, node, &["wait", "settled", "60"]);
            }
            assert_eq!(self.connect(node).settled(60), "yes", "node {node}");
        }
    }

    /// What `pbcache ring` of a program says at a node.
    pub fn operate(&self, program: &str, node: usize, words: &[&str]) -> String {
        let mut command = Command::new(program);
        command
            .arg("ring")
            .args(words)
            .args(["--node", &self.id(node), "--cluster_secret_file"])
            .arg(self.folder.join("secret"));
        let output = command.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{words:?} at node {node}: {said}");
        said
    }

    pub fn id(&self, node: usize) -> String {
        format!("{}:{PORT}", self.addresses[node])
    }

    pub fn connect(&self, node: usize) -> Client {
        Client::new(TcpStream::connect(self.id(node)).unwrap())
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
        std::fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log());
        }
        for child in self.children.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
