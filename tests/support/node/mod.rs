//! A node under test: started with options, asked by a plain socket, ended by its process id.
//!
//! `RING_LOGS=FOLDER` keeps the log of every node, and `RUST_LOG=info` makes the nodes log more.
//!
//! Lives here: the program's path, the process and its log. Not here: several nodes (`ring`).

mod client;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

pub use self::client::Client;
use crate::ports::free_port;
use crate::process::{Process, profile_folder};
use crate::redis::Redis;
use crate::uring;
use crate::wait::{TIMEOUT, until};

/// A running node, which is killed with this value.
#[derive(Debug)]
pub struct Node {
    pub child: Process,
    pub port: u16,
    ip: IpAddr,
    log: Arc<Mutex<String>>,
    log_reader: Option<JoinHandle<()>>,
}

/// The path of this build's `pbcache`.
pub fn program() -> &'static str {
    static PATH: LazyLock<String> =
        LazyLock::new(|| profile_folder().join("pbcache").to_str().expect("a path in UTF-8").into());
    &PATH
}

/// The node's program with options, on loopback, not started.
pub fn command(port: u16, options: &[&str]) -> Command {
    let mut command = Command::new(program());
    // Nodes of several tests run at once, and one of them would have the admin port.
    command.args(["--ip", "127.0.0.1", "--port", &port.to_string(), "--admin_port", "0"]).args(options);
    command.envs(uring::environment()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

impl Node {
    /// Starts a node and waits for the line that says that it listens.
    #[track_caller]
    pub fn start(options: &[&str]) -> Self {
        let port = free_port();
        Self::spawn(command(port, options), port)
    }

    /// The same with a tenth of its long timeouts. `PBCACHE_TEST_HASTE=1` has the test wait for the real ones.
    #[track_caller]
    pub fn start_hastened(options: &[&str]) -> Self {
        let port = free_port();
        let mut command = command(port, options);
        command.env("PBCACHE_TEST_HASTE", std::env::var("PBCACHE_TEST_HASTE").as_deref().unwrap_or("10"));
        Self::spawn(command, port)
    }

    /// Starts a node from its command and waits for the line that says that it listens.
    #[track_caller]
    pub fn spawn(command: Command, port: u16) -> Self {
        match Self::try_spawn(command, (Ipv4Addr::LOCALHOST, port).into()) {
            Ok(node) => node,
            Err(log) => panic!("the node did not start: {log}"),
        }
    }

    /// The same at any address. The error is the log of a node that has ended instead, if the command pipes standard error.
    #[track_caller]
    pub fn try_spawn(mut command: Command, address: SocketAddr) -> Result<Self, String> {
        let mut node = Self::launch(command.stdout(Stdio::piped()), address.port());
        node.ip = address.ip();
        node.read_log();
        if node.child.first_line().is_empty() {
            return Err(node.final_log());
        }
        Ok(node)
    }

    /// Starts a node without waiting for it. Its pipes are left to the caller.
    #[track_caller]
    pub fn launch(command: &mut Command, port: u16) -> Self {
        Self::new(Process::spawn(command), port)
    }

    /// Adopts a process that serves a port of 127.0.0.1.
    pub fn new(child: impl Into<Process>, port: u16) -> Self {
        Self { child: child.into(), port, ip: Ipv4Addr::LOCALHOST.into(), log: Arc::default(), log_reader: None }
    }

    /// Drains standard error, since a full pipe would block the node.
    fn read_log(&mut self) {
        let Some(errors) = self.child.stderr.take() else { return };
        let name = format!("{}-{}", self.ip, self.pid());
        let mut copy = std::env::var_os("RING_LOGS").and_then(|folder| File::create(Path::new(&folder).join(name)).ok());
        let log = self.log.clone();
        self.log_reader = Some(std::thread::spawn(move || {
            for line in BufReader::new(errors).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line) + "\n";
                if let Some(file) = &mut copy {
                    _ = file.write_all(line.as_bytes());
                }
                let mut log = log.lock().unwrap();
                if log.len() < LOG_BYTES_MAX {
                    log.push_str(&line);
                }
            }
        }));
    }

    /// The log so far of a node that `start` or `spawn` has started.
    pub fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Sends `SIGTERM`, which must end the node with code 0, and returns its whole log.
    #[track_caller]
    pub fn stop(&mut self) -> String {
        self.signal(libc::SIGTERM);
        let log = self.final_log();
        assert_eq!(self.wait(TIMEOUT), Some(0), "{log}");
        log
    }

    /// Waits for the node to end by itself, and returns its whole log.
    #[track_caller]
    pub fn final_log(&mut self) -> String {
        self.read_log();
        self.wait(TIMEOUT);
        until(|| self.log_reader.as_ref().is_none_or(JoinHandle::is_finished));
        self.log()
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port)
    }

    pub fn connect(&self) -> Client {
        Client::new(TcpStream::connect(self.address()).unwrap())
    }

    pub fn redis(&self) -> Redis {
        Redis::connect(&self.address().to_string())
    }

    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// How often the threads of this name, cut to 15 bytes, have gone to sleep.
    pub fn sleeps_count(&self, thread: &str) -> u64 {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap();
        let count = |folder: std::path::PathBuf| {
            let name = std::fs::read_to_string(folder.join("comm")).ok()?;
            let status = std::fs::read_to_string(folder.join("status")).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
            (name.trim() == thread).then(|| line.trim().parse::<u64>().unwrap())
        };
        tasks.filter_map(|task| count(task.ok()?.path())).reduce(|all, count| all + count).expect("a thread of this name")
    }

    pub fn is_running(&mut self) -> bool {
        self.child.is_running()
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> usize {
        self.status_bytes("VmRSS:")
    }

    /// The most that it has been.
    pub fn peak_bytes(&self) -> usize {
        self.status_bytes("VmHWM:")
    }

    /// The part of it that is not code, which a node maps as it runs it.
    pub fn data_bytes(&self) -> usize {
        self.status_bytes("RssAnon:") + self.status_bytes("RssShmem:")
    }

    /// The part of it that is code.
    pub fn code_bytes(&self) -> usize {
        self.status_bytes("RssFile:")
    }

    fn status_bytes(&self, name: &str) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find(|line| line.starts_with(name)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 1024
    }

    /// CPU time of all threads so far.
    pub fn cpu_time(&self) -> Duration {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap();
        let nanoseconds = tasks.filter_map(|task| {
            let text = std::fs::read_to_string(task.ok()?.path().join("schedstat")).ok()?;
            text.split_whitespace().next()?.parse::<u64>().ok()
        });
        Duration::from_nanos(nanoseconds.sum())
    }

    pub fn signal(&self, signal: i32) {
        self.child.signal(signal);
    }

    /// Waits for the process to end by itself.
    #[track_caller]
    pub fn wait(&mut self, timeout: Duration) -> Option<i32> {
        self.child.exit_code(timeout)
    }
}

/// A node's log is kept in memory up to this size.
const LOG_BYTES_MAX: usize = 16 << 20;
