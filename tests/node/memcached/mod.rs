//! memcached beside the node under test, where there is one.
//!
//! Lives here: the process. Not here: which memcached that is (`support::original`).

mod stats;
mod watch;

use std::net::TcpStream;
use std::process::{Command, Stdio};

use support::node::Client;
use support::original::original;
use support::ports::free_port;
use support::process::Process;
use support::wait::{TIMEOUT, until_ok};

/// A running memcached; ended when dropped.
pub struct Memcached {
    _process: Process,
    pub port: u16,
}

impl Memcached {
    pub fn start(options: &[&str]) -> Option<Self> {
        let port = free_port();
        let mut command = Command::new(&original()?.program);
        command.args(["-u", "nobody", "-l", "127.0.0.1", "-U", "0", "-m", "100", "-p", &port.to_string()]).args(options);
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()?;
        Some(Self { _process: child.into(), port })
    }

    pub fn connect(&self) -> Client {
        Client::new(until_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", self.port))))
    }
}
