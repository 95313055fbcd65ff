//! Real servers of Redis and Valkey, as sources and targets of data and as judges of replies.
//!
//! Redis 7.0 is the installed `redis-server`. `tests/scripts/redis_servers` puts the others below `target/servers`.
//!
//! Lives here: finding, starting and ending them. Not here: a client (`redis`), comparing data (`redis_data`).

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::ports::{free_port, scratch_folder};
use crate::redis::Redis;
use crate::skip;
use crate::wait::until;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Redis 6.2. It lacks commands that most tests need, so it is not in `ALL`.
    Redis6,
    Redis7,
    Redis8,
    Valkey9,
}

impl Release {
    pub const ALL: [Self; 3] = [Self::Redis7, Self::Redis8, Self::Valkey9];

    /// The server's program. Without it the calling test is skipped, or fails where `CI` is set.
    pub fn program(self) -> Option<PathBuf> {
        let fetched = |folder: &str, name: &str| scratch_folder().with_file_name("servers").join(folder).join("bin").join(name);
        let program = match self {
            Self::Redis6 => fetched("redis-6", "redis-server"),
            Self::Redis7 => "redis-server".into(),
            Self::Redis8 => fetched("redis-server", "redis-server"),
            Self::Valkey9 => fetched("valkey-server", "valkey-server"),
        };
        if Command::new(&program).arg("--version").output().is_err() {
            skip::because(format!("{self:?} is missing at {}; `tests/run test` installs it", program.display()));
            return None;
        }
        Some(program)
    }
}

/// A new, empty folder that is removed with this value.
pub struct Folder(PathBuf);

impl Folder {
    #[allow(clippy::new_without_default)] // it changes the disk
    pub fn new() -> Self {
        let path = scratch_folder().join(format!("folder-{}-{}", std::process::id(), free_port()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir(&path).unwrap();
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A server on loopback that saves only when told to, and is killed with this value.
pub struct RedisServer {
    child: Child,
    pub port: u16,
    /// The server's `dir`, with its log in `server.log`.
    pub folder: Folder,
}

impl RedisServer {
    pub fn start(release: Release, options: &[&str]) -> Option<Self> {
        Self::start_in(release, Folder::new(), options)
    }

    /// Starts a server from the files in a folder, and waits until it has loaded them.
    ///
    /// # Panics
    /// If the server ends instead, with its log.
    pub fn start_in(release: Release, folder: Folder, options: &[&str]) -> Option<Self> {
        let port = free_port();
        let mut command = Command::new(release.program()?);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--logfile", "server.log"]);
        if release != Release::Redis6 {
            command.args(["--enable-debug-command", "local"]);
        }
        command.args(["--repl-diskless-sync-delay", "0"]).args(options);
        let child = command.current_dir(folder.path()).stdin(Stdio::null()).spawn().unwrap();
        let mut server = Self { child, port, folder };
        until(|| {
            assert!(server.child.try_wait().unwrap().is_none(), "{release:?} has ended: {}", server.log());
            TcpStream::connect(server.address()).is_ok() && !server.connect().ask("PING").starts_with("LOADING")
        });
        Some(server)
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn connect(&self) -> Redis {
        Redis::connect(&self.address())
    }

    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("server.log")).unwrap_or_default()
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
