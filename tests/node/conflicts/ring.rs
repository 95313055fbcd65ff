//! A ring with `--conflicts keep` and logs, whose nodes reach each other through cables that a test pulls.
//!
//! Lives here: starting, splitting and restarting it. Not here: the tests (`keep`, `users::conflicts`).

use std::process::Command;

use support::node::{self, Node};
use support::ports::is_free;
use support::redis::Redis;
use support::wait::until;

use super::cable::Cable;
use crate::disk::folder::Site;

pub struct CabledRing {
    pub nodes: Vec<Member>,
    options: Vec<String>,
    /// The command with which clients log in.
    login: Option<String>,
}

pub struct Member {
    server: Option<Node>,
    pub site: Site,
    cable: Cable,
    program: String,
}

impl CabledRing {
    /// Two nodes with two cores and one core, and two replicas.
    pub fn start(options: &str) -> Self {
        Self::of_programs([node::program(); 2], options, None)
    }

    pub fn of_programs(programs: [&str; 2], options: &str, login: Option<&str>) -> Self {
        let options = options.split_whitespace().map(String::from).collect();
        let mut ring = Self { nodes: Vec::new(), options, login: login.map(String::from) };
        programs.iter().for_each(|program| ring.join(program));
        ring
    }

    pub fn join(&mut self, program: &str) {
        self.nodes.push(Member { server: None, site: Site::new(), cable: Cable::new().unwrap(), program: program.into() });
        self.spawn(self.nodes.len() - 1);
        self.settle();
    }

    fn spawn(&mut self, node: usize) {
        self.nodes[node].cable.plug(([127, 0, 0, 1], self.port(node)).into());
        self.spawn_unplugged(node);
    }

    fn spawn_unplugged(&mut self, node: usize) {
        let Member { site, cable, program, .. } = &self.nodes[node];
        // The kernel closes the sockets of a killed node some time after its end.
        until(|| is_free(([127, 0, 0, 1], site.port)));
        let usual =
            node::command(site.port, &["-m", "64", "--redundancy", "2", "--handoff_rate", "0", "--durability", "always"]);
        let mut command = Command::new(program);
        command.args(usual.get_args()).args(&self.options).arg("--data_dir").arg(&site.data);
        command.args(["--cores", &(2 - node % 2).to_string(), "--advertise", &cable.address.to_string()]);
        command.args(["--join", &self.nodes[0].cable.address.to_string()].iter().filter(|_| node > 0));
        command.args(["--conflicts", "keep,9=count"].iter().filter(|_| program == node::program()));
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
        self.nodes[node].server = Some(Node::spawn(command, site.port));
    }

    /// Kills all nodes, and starts them from their logs.
    pub fn restart(&mut self) {
        self.nodes.iter_mut().for_each(|member| member.server = None);
        (0..self.nodes.len()).for_each(|node| self.spawn(node));
        self.settle();
    }

    /// Replaces the older programs, node by node.
    pub fn upgrade(&mut self) {
        for node in 0..self.nodes.len() {
            if std::mem::replace(&mut self.nodes[node].program, node::program().into()) != node::program() {
                self.nodes[node].server = None;
                self.spawn(node);
                self.settle();
            }
        }
    }

    pub fn kill(&mut self, node: usize) {
        self.nodes[node].cable.pull();
        self.nodes[node].server = None;
    }

    pub fn port(&self, node: usize) -> u16 {
        self.nodes[node].site.port
    }

    pub fn redis(&self, node: usize) -> Redis {
        let mut client = Redis::connect(&format!("127.0.0.1:{}", self.port(node)));
        self.login.iter().for_each(|login| assert_eq!(client.ask(&format!("AUTH {login}")), "OK"));
        client
    }

    fn stat(&self, node: usize, group: &str, name: &str) -> String {
        let mut client = self.nodes[node].server.as_ref().unwrap().connect();
        self.login.iter().for_each(|login| client.ask(format!("set login 0 0 {}\r\n{login}\r\n", login.len()), "STORED\r\n"));
        client.stat(group, name)
    }

    /// A figure of `stats conflicts`, summed over the nodes of this release.
    pub fn sum(&self, name: &str) -> u64 {
        let nodes = (0..self.nodes.len()).filter(|&node| self.nodes[node].program == node::program());
        nodes.map(|node| self.stat(node, "conflicts", name).parse::<u64>().unwrap()).sum()
    }

    pub fn settle(&self) {
        let count = self.nodes.len();
        for node in (0..count).filter(|_| count > 1) {
            until(|| {
                self.stat(node, "ring", "nodes") == count.to_string() && self.stat(node, "handoff wait 1", "settled") == "yes"
            });
        }
    }

    /// Splits two nodes, sends the earlier commands to the first and the later ones to the second, and heals the split.
    pub fn split(&self, earlier: &str, later: &str) {
        self.write_apart(earlier, later);
        self.heal();
    }

    /// Splits the nodes like `split`, and kills and restarts some of them before it heals.
    pub fn split_with_restarts(&mut self, earlier: &str, later: &str, nodes: &[usize]) {
        self.write_apart(earlier, later);
        for &node in nodes {
            self.nodes[node].server = None;
            self.spawn_unplugged(node);
        }
        self.heal();
    }

    fn write_apart(&self, earlier: &str, later: &str) {
        self.nodes.iter().for_each(|member| member.cable.pull());
        for (node, commands) in [earlier, later].into_iter().enumerate() {
            let mut client = self.redis(node);
            // Each core must have given up its links, or a write may fail.
            client.ask("SELECT 9");
            (0..8).for_each(|number| until(|| client.ask(&format!("SET side{node}{number} 1")) == "OK"));
            client.ask("SELECT 0");
            for command in commands.split("; ") {
                let answer = client.value(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
                assert!(!matches!(answer, support::redis::Value::Error(_)), "{:.60}: {answer:?}", command);
            }
        }
    }

    fn heal(&self) {
        self.nodes.iter().for_each(|member| member.cable.plug(([127, 0, 0, 1], member.site.port).into()));
        self.settle();
    }

    /// Waits until so many losers were kept or lost since the nodes' start, and have their replicas.
    pub fn await_losers(&self, count: u64) {
        until(|| self.sum("conflicts_kept") + self.sum("conflicts_not_kept") >= count);
        self.settle();
    }
}

/// The versions of a key as `CONFLICT RESOLVE` names them.
pub fn versions(client: &mut Redis, key: &str) -> String {
    client.call(&["CONFLICT", "GET", key]).split(' ').nth(1).unwrap_or_else(|| panic!("{key} has no conflict")).into()
}

/// Type, expiry and value of each version of a key, the winner first.
pub fn siblings(client: &mut Redis, key: &str) -> Vec<String> {
    let shown = client.call(&["CONFLICT", "GET", key]).replace(" losers", "").replace(" expires_ms", "").replace(" value", "");
    shown.split(" version ").skip(1).map(|sibling| sibling.split_once(" type ").unwrap().1.into()).collect()
}
