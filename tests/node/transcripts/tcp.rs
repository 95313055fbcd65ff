//! A server behind TCP on loopback: the original memcached, Redis, or a node of ours.
//!
//! Lives here: their options, and waiting for answers. Not here: their processes (`support::node`).

use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use support::node::{self, Client, Node};
use support::original::Original;
use support::ports::free_port;
use support::transcript::format::{self, Options};
use support::wait::until;

use super::run::{Arrival, Peer};
use crate::flash::FlashFile;

pub fn start_memcached(original: &Original, options: &Options) -> Node {
    let mut arguments = vec!["-u", "nobody", "-l", "127.0.0.1", "-U", "0", "-m", "64"];
    // While its LRU thread holds an item, `ma` makes a new one and gives the exptime of `T` to the old one.
    arguments.extend(["-o", "no_lru_maintainer"]);
    let max_item_size = options.max_item_size.map(|bytes| bytes.to_string());
    if let Some(bytes) = &max_item_size {
        // The largest chunk must be smaller than the largest item.
        arguments.extend(["-I", bytes, "-o", "slab_chunk_max=8192"]);
    }
    arguments.extend(options.flush_disabled.then_some("-F"));
    arguments.extend(options.dump_disabled.then_some("-X"));
    arguments.extend(options.cas_disabled.then_some("-C"));
    start(&original.program, &arguments, "-p")
}

/// Starts a Redis that writes nothing to disk.
pub fn start_redis() -> Node {
    start("redis-server", &["--save", "", "--appendonly", "no", "--bind", "127.0.0.1", "--loglevel", "warning"], "--port")
}

pub fn start_node(options: &Options, more: &[&str]) -> Node {
    let program = std::env::var("PBCACHE_BIN").unwrap_or_else(|_| node::program().into());
    let mut arguments = vec!["--memory_size", "64", "--ip", "127.0.0.1", "--admin_port", "0"];
    arguments.extend(more);
    let max_item_size = options.max_item_size.map(|bytes| bytes.to_string());
    if let Some(bytes) = &max_item_size {
        arguments.extend(["--max_item_size", bytes]);
    }
    arguments.extend(options.flush_disabled.then_some("-F"));
    arguments.extend(options.dump_disabled.then_some("-X"));
    arguments.extend(options.cas_disabled.then_some("-C"));
    arguments.extend(options.http.iter().flat_map(|(name, value)| [*name, value]));
    start(&program, &arguments, "--port")
}

/// Starts a node that spills all values to flash before each command. Its file is removed at once, and stays open.
pub fn start_cold_node(cores: &str) -> Node {
    let file = FlashFile::new();
    let node = file.start_cold(&["--memory_size", "64", "--cores", cores]);
    // A reply proves that the file is open.
    node.connect().ask("mn\r\n", "MN\r\n");
    node
}

/// Waits for the port, because the originals print no line when they listen.
fn start(program: &str, arguments: &[&str], port_option: &str) -> Node {
    let port = free_port();
    let mut command = Command::new(program);
    command.args(arguments).args([port_option, &port.to_string()]).stdin(Stdio::null()).stdout(Stdio::null());
    let mut server = Node::launch(&mut command, port);
    until(|| {
        assert!(server.is_running(), "{program} {arguments:?} has ended");
        TcpStream::connect(server.address()).is_ok()
    });
    server
}

/// Moves, pauses or resumes the clock of a node that was built with `debugtime`.
pub fn debug_time(address: SocketAddr, words: &str) {
    Client::new(TcpStream::connect(address).expect("the node listens")).ask(format!("debugtime {words}\r\n"), "OK\r\n");
}

/// Connections of one transcript to a server that earlier transcripts have used.
pub struct Tcp {
    address: SocketAddr,
    connections: HashMap<String, TcpStream>,
    current: String,
}

impl Tcp {
    pub fn new(address: SocketAddr) -> Self {
        Self { address, connections: HashMap::new(), current: String::new() }
    }

    /// Sends a request that is no part of the transcript, and waits for its reply.
    pub fn ask(&mut self, request: &[u8], reply: &[u8]) -> Result<(), String> {
        let mut received = Vec::new();
        self.send(request)?;
        while received != reply {
            if self.receive(&mut received) != Arrival::Bytes {
                return Err(format!("before the transcript, {} got {}", format::show(request), format::show(&received)));
            }
        }
        Ok(())
    }
}

impl Peer for Tcp {
    fn connect(&mut self, name: &str) -> Result<(), String> {
        if !self.connections.contains_key(name) {
            let stream = TcpStream::connect(self.address).map_err(|error| error.to_string())?;
            stream.set_nodelay(true).map_err(|error| error.to_string())?;
            self.connections.insert(name.into(), stream);
        }
        self.current = name.into();
        Ok(())
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        let stream = self.connections.get_mut(&self.current).ok_or("no connection")?;
        match stream.write_all(bytes) {
            // Closed by the server in the middle of a send: what it means is for the next line to say.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Ok(()),
            result => result.map_err(|error| error.to_string()),
        }
    }

    fn receive(&mut self, into: &mut Vec<u8>) -> Arrival {
        self.receive_within(into, if std::env::var_os("PBCACHE_TEST_EMULATED").is_some() { 6 * ANSWER_MAX } else { ANSWER_MAX })
    }

    fn settle(&mut self, into: &mut Vec<u8>) -> Arrival {
        self.receive_within(into, SETTLE)
    }

    fn advance(&mut self, seconds: u32) {
        debug_time(self.address, &seconds.to_string());
    }
}

impl Tcp {
    fn receive_within(&mut self, into: &mut Vec<u8>, time: Duration) -> Arrival {
        let Some(stream) = self.connections.get_mut(&self.current) else { return Arrival::Closed };
        stream.set_read_timeout(Some(time)).expect("a time above 0");
        let mut bytes = [0; 65536];
        match stream.read(&mut bytes) {
            Ok(0) => Arrival::Closed,
            Ok(count) => {
                into.extend_from_slice(&bytes[..count]);
                Arrival::Bytes
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Arrival::Quiet,
            Err(_) => Arrival::Closed,
        }
    }
}

/// Longest time until an expected answer comes, on a busy machine. A node under qemu gets six times as much.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Time in which an answer that should not come would have come.
const SETTLE: Duration = Duration::from_millis(15);
