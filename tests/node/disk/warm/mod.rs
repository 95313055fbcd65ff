//! Restarts that keep the items or the sockets.
//!
//! Lives here: a place where one node follows another, and items of every type. Not here: the tests (`memory_file`, `takeover`).

mod memory_file;
mod takeover;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use pbcache::runtime::listener::Listener;
use support::node::{Client, Node, command, program};
use support::ports::free_port;
use support::process::RunToEnd;
use support::wait::until;

use crate::process::output_of;

const PATIENCE: Duration = Duration::from_secs(60);

/// A port, and a folder in which the nodes on that port run.
pub struct Site {
    pub port: u16,
    pub folder: PathBuf,
}

impl Site {
    pub fn new() -> Self {
        Self::below(&std::env::temp_dir())
    }

    pub fn below(parent: &Path) -> Self {
        let port = free_port();
        let folder = parent.join(format!("pbcache-test-{}-warm-{port}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();
        Self { port, folder }
    }

    pub fn command(&self, options: &str) -> Command {
        let mut command = command(self.port, &["--cores", "2", "--memory_size", "64"]);
        command.args(options.split_whitespace()).current_dir(&self.folder);
        command
    }

    pub fn start(&self, options: &str) -> Node {
        if !options.contains("--takeover") {
            self.await_port();
        }
        Node::spawn(self.command(options), self.port)
    }

    /// The listener of a killed node outlives its process for a moment.
    fn await_port(&self) {
        until(|| Listener::probe_tcp(([127, 0, 0, 1], self.port).into()).is_ok());
    }

    /// Checks that no node starts with these options, and that the last line tells the reason.
    #[track_caller]
    fn refuses(&self, options: &str, reason: &str) {
        let (code, _, errors) = output_of(self.command(options));
        assert!(code == Some(2) && errors.lines().last().unwrap().contains(reason), "{code:?}: {errors}");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.folder);
    }
}

#[track_caller]
pub fn stop(mut server: Node, signal: i32) {
    server.signal(signal);
    assert_eq!(server.wait(PATIENCE), Some(0));
}

/// Waits until no node joins the ring, and each of these has its share.
pub fn settle(nodes: [&Node; 2]) {
    for (node, state) in nodes.into_iter().flat_map(|node| [(node, "ready"), (node, "settled")]) {
        let words = ["ring", "wait", state, "120", "--node", &node.address().to_string()];
        let output = Command::new(program()).args(words).run_to_end();
        assert!(output.status.success(), "{output:?}");
    }
}

/// Sends Redis commands, separated by commas, over a new connection. Returns the values of the last answer, separated by spaces.
pub fn redis(server: &Node, commands: &str) -> String {
    let (mut client, mut last) = (server.connect(), String::new());
    for line in commands.split(", ") {
        let words: Vec<_> = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        client.send(format!("*{}\r\n{}", words.len(), words.concat()));
        last = answer(&mut client);
    }
    last
}

fn answer(client: &mut Client) -> String {
    match client.line().split_at(1) {
        ("-", error) => panic!("{error}"),
        ("$", "-1") => "nil".into(),
        ("$", _) => client.line(),
        ("*", count) => (0..count.parse().unwrap()).map(|_| answer(client)).collect::<Vec<_>>().join(" "),
        (_, text) => text.into(),
    }
}

fn value(number: usize, bytes: usize) -> String {
    format!("{number:09},").repeat(bytes / 10)
}

/// Stores `count` strings of `bytes` each, a multiple of 10.
pub fn fill(server: &Node, count: usize, bytes: usize) {
    let mut client = server.connect();
    for number in 0..count {
        client.ask(format!("set {bytes}:{number} {number} 0 {bytes}\r\n{}\r\n", value(number, bytes)), "STORED\r\n");
    }
}

/// The numbers of the strings of `fill` that the node has. Each must be exact.
pub fn found(server: &Node, count: usize, bytes: usize) -> Vec<usize> {
    let mut client = server.connect();
    let is_there = |&number: &usize| {
        client.send(format!("mg {bytes}:{number} f v\r\n"));
        let head = client.line();
        if head != "EN" {
            assert_eq!(head, format!("VA {bytes} f{number}"));
            client.expect(value(number, bytes) + "\r\n");
        }
        head != "EN"
    };
    (0..count).filter(is_there).collect()
}

/// Stores a short and a long collection of each type, an expiry, and a key in a swapped database.
fn fill_types(server: &Node) {
    for (name, count) in [("short", 3), ("long", 1500)] {
        let pairs = (0..count).map(|number| format!("{number} element-{number}")).collect::<Vec<_>>().join(" ");
        for verb in ["HSET", "RPUSH", "SADD", "ZADD"] {
            redis(server, &format!("{verb} {verb}:{name} {pairs}"));
        }
    }
    redis(server, "SET timed v PXAT 4000000000123, SET deleted v, DEL deleted, SELECT 1, SET swapped v, SWAPDB 1 2");
}

#[track_caller]
fn check_types(server: &Node) {
    for (name, count) in [("short", 3), ("long", 1500)] {
        let last = count - 1;
        for (question, expected) in [
            (format!("HLEN HSET:{name}"), count.to_string()),
            (format!("HGET HSET:{name} {last}"), format!("element-{last}")),
            (format!("LRANGE RPUSH:{name} {} -1", 2 * last), format!("{last} element-{last}")),
            (format!("SCARD SADD:{name}"), (2 * count).to_string()),
            (format!("ZRANGE ZADD:{name} {last} -1 WITHSCORES"), format!("element-{last} {last}")),
        ] {
            assert_eq!(redis(server, &question), expected, "{question}");
        }
    }
    let answers = ["PEXPIRETIME timed", "GET deleted", "SELECT 1, GET swapped", "SELECT 2, GET swapped"];
    assert_eq!(answers.map(|question| redis(server, question)), ["4000000000123", "nil", "nil", "v"]);
}
