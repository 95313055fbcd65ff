//! A redis.conf and the flags of redis-server, which choose Redis' defaults.
//!
//! Lives here: starting such a node in a folder of its own. Not here: our own files (`options::config`), CONFIG SET (`redis::config`).

mod access;
mod files;
mod first_import;
mod limits;
mod reading;

use std::path::PathBuf;
use std::process::Command;

use support::node::{Node, command};
use support::ports::free_port;
use support::redis::Redis;
use support::redis_server::Folder;

use crate::process::output_of;

/// A working directory and a port on loopback, for one node after the other.
struct Site {
    folder: Folder,
    port: u16,
}

impl Site {
    fn new() -> Self {
        Self { folder: Folder::new(), port: free_port() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), text).unwrap();
    }

    /// Words are separated by spaces, and `''` is an empty one.
    fn command(&self, line: &str) -> Command {
        let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('\'')).collect();
        let mut command = command(self.port, &[&["--cores", "2"], &words[..]].concat());
        command.current_dir(self.folder.path());
        command
    }

    fn start(&self, line: &str) -> Node {
        Node::spawn(self.command(line), self.port)
    }

    /// The sentence of a start that fails.
    #[track_caller]
    fn refusal(&self, line: &str) -> String {
        let (code, _, errors) = output_of(self.command(line));
        assert_eq!(code, Some(2), "{line}: {errors}");
        errors.lines().last().unwrap().into()
    }

    fn connect(&self) -> Redis {
        Redis::connect(&format!("127.0.0.1:{}", self.port))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }
}
