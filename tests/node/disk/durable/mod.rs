//! Nodes with a log, as processes: killed under load, and on a disk that hangs, fails or fills.
//!
//! Lives here: a node that can be started again on its folder, and a client that survives its node. Not here: power loss in the middle of a
//! write (`simulation`), bad folders (`folder`).

mod backups;
mod damage;
mod disks;
mod full;
mod kills;
mod ordered;

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use support::node::{Node, command};
use support::ports::free_port;

const PATIENCE: Duration = Duration::from_secs(60);
const IOS: [&str; 2] = ["auto", "epoll"];

/// A data folder, and the switches of `runtime/disk/planted.rs` beside it.
struct Site {
    folder: PathBuf,
}

impl Site {
    fn new() -> Self {
        let folder = std::env::temp_dir().join(format!("pbcache-durable-{}-{}", std::process::id(), free_port()));
        _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(folder.join("data")).unwrap();
        Self { folder }
    }

    fn command(&self, port: u16, options: &str) -> Command {
        println!("{options}");
        let mut command = command(port, &options.split(' ').collect::<Vec<_>>());
        command.args(["--node_id", "durable", "--data_dir"]).arg(self.folder.join("data"));
        command.env("PBCACHE_DISK_SWITCHES", &self.folder);
        command
    }

    /// Dropping the server is a `kill -9`.
    fn start(&self, options: &str) -> Node {
        let port = free_port();
        Node::spawn(self.command(port, options), port)
    }

    fn switch(&self, name: &str, is_on: bool) {
        if is_on {
            std::fs::write(self.folder.join(name), "").unwrap()
        } else {
            _ = std::fs::remove_file(self.folder.join(name))
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// A Redis client. Commands and answers are separated by `; `, and their words by spaces.
struct Redis(BufReader<TcpStream>);

impl Redis {
    fn connect(server: &Node) -> Self {
        let stream = server.connect().stream;
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        Self(BufReader::new(stream))
    }

    fn send(&mut self, commands: &str) {
        let mut bytes = String::new();
        for command in commands.split("; ") {
            bytes += &format!("*{}\r\n", command.split(' ').count());
            command.split(' ').for_each(|word| bytes += &format!("${}\r\n{word}\r\n", word.len()));
        }
        unless_closed(self.0.get_mut().write_all(bytes.as_bytes()));
    }

    #[track_caller]
    fn ask(&mut self, commands: &str) -> String {
        self.try_ask(commands).expect("the connection was closed")
    }

    /// `None` if the connection ends first.
    fn try_ask(&mut self, commands: &str) -> Option<String> {
        self.send(commands);
        self.answers_to(commands)
    }

    fn answers_to(&mut self, commands: &str) -> Option<String> {
        Some(commands.split("; ").map(|_| self.answer()).collect::<Option<Vec<_>>>()?.join("; "))
    }

    fn answer(&mut self) -> Option<String> {
        let mut line = String::new();
        unless_closed(self.0.read_line(&mut line))?;
        Some(match line.strip_suffix("\r\n")?.split_at(1) {
            ("$" | "*", "-1") => "nil".into(),
            ("*", count) => (0..count.parse().unwrap()).map(|_| self.answer()).collect::<Option<Vec<_>>>()?.join(" "),
            ("$", length) => {
                let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
                unless_closed(self.0.read_exact(&mut bytes))?;
                String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into()
            }
            (_, text) => text.into(),
        })
    }
}

fn unless_closed<T>(result: std::io::Result<T>) -> Option<T> {
    result.inspect_err(|error| assert_ne!(error.kind(), ErrorKind::WouldBlock, "the node is silent")).ok()
}
