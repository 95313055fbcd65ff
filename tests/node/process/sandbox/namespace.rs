//! A network and mounts that belong to one test: nothing leaves them, and they end with its thread.
//!
//! Lives here: the namespaces, and the name server and cgroup files that are made up inside. Not here: nodes (`container`).

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::skip;

use crate::process::check;

/// Exists only on a thread that has namespaces of its own. Its threads and processes inherit them.
pub struct Namespace {
    /// An empty folder.
    pub folder: PathBuf,
}

/// Runs a test in new namespaces, where even loopback is down. Skipped where they may not be made.
pub fn inside(name: &str, test: impl FnOnce(&Namespace) + Send + 'static) {
    let folder = std::env::temp_dir().join(format!("pbcache-{name}-{}", std::process::id()));
    let thread = std::thread::spawn(move || {
        // SAFETY: no pointers; only this thread changes.
        check(unsafe { libc::unshare(libc::CLONE_NEWNET | libc::CLONE_NEWNS) })?;
        run("mount", &["--make-rprivate", "/"]);
        fs::create_dir_all(&folder).unwrap();
        test(&Namespace { folder });
        std::io::Result::Ok(())
    });
    if let Err(error) = thread.join().unwrap() {
        skip::because(format!("namespaces cannot be made: {error}"));
    }
}

impl Namespace {
    pub fn raise_loopback(&self) {
        run("ip", &["link", "set", "lo", "up"]);
        run("ip", &["address", "replace", "127.0.0.1/8", "dev", "lo"]);
    }

    /// Gives this machine a further address.
    pub fn add_address(&self, address: &str) {
        run("ip", &["address", "add", address, "dev", "lo"]);
    }

    /// Leaves `/sys` empty, as in a chroot.
    pub fn lose_sysfs(&self) {
        cover("/sys");
    }

    /// Leaves no address to bind. In a namespace that never had one, the kernel lets a socket bind any.
    pub fn lose_loopback(&self) {
        self.raise_loopback();
        run("ip", &["address", "flush", "dev", "lo"]);
    }

    /// From now on every name is 127.0.0.1, and only DNS says so.
    pub fn serve_names(&self) {
        for (name, text) in [("resolv.conf", "nameserver 127.0.0.1\n"), ("nsswitch.conf", "hosts: dns\n")] {
            let path = self.folder.join(name);
            fs::write(&path, text).unwrap();
            run("mount", &["--bind", path.to_str().unwrap(), &format!("/etc/{name}")]);
        }
        // glibc asks the machine's cache of names first, by a unix socket.
        if Path::new("/run/nscd").exists() {
            cover("/run/nscd");
        }
        let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, source)) = socket.recv_from(&mut query) {
                socket.send_to(&response(&query[..length]), source).unwrap();
            }
        });
    }

    /// Replaces `/dev/shm` by an empty one of this size, as container engines do.
    pub fn shrink_shared_memory(&self, size: &str) {
        run("mount", &["--types", "tmpfs", "--options", &format!("size={size}"), "none", "/dev/shm"]);
    }

    /// Replaces the cgroup files, of both versions, by plain ones with these limits at the root.
    pub fn show_limits(&self, cpus: f64, memory_bytes: u64) {
        let root = "/sys/fs/cgroup";
        cover(root);
        for line in fs::read_to_string("/proc/self/cgroup").unwrap().lines() {
            let group = line.splitn(3, ':').last().unwrap();
            for controller in ["", "cpu", "memory"] {
                fs::create_dir_all(format!("{root}/{controller}{group}")).unwrap();
            }
            fs::write(format!("{root}{group}/cgroup.controllers"), "cpu memory").unwrap();
        }
        let quota_us = cpus * 100_000.0;
        for (file, text) in [
            ("cpu.max", format!("{quota_us} 100000")),
            ("cpu/cpu.cfs_quota_us", quota_us.to_string()),
            ("cpu/cpu.cfs_period_us", "100000".into()),
            ("memory.max", memory_bytes.to_string()),
            ("memory/memory.limit_in_bytes", memory_bytes.to_string()),
        ] {
            fs::write(format!("{root}/{file}"), text + "\n").unwrap();
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// RFC 1035 section 4.1: one record for a query of type A, none for others.
fn response(query: &[u8]) -> Vec<u8> {
    let is_a = query.ends_with(&[0, 1, 0, 1]);
    let flags_and_counts = [0x81, 0x80, 0, 1, 0, u8::from(is_a), 0, 0, 0, 0];
    // The query's name, type A, class IN, no time to live, four bytes.
    let record: &[u8] = if is_a { &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1] } else { &[] };
    [&query[..2], &flags_and_counts, &query[12..], record].concat()
}

/// Hides a folder below an empty one.
fn cover(folder: &str) {
    run("mount", &["--types", "tmpfs", "none", folder]);
}

fn run(program: &str, words: &[&str]) {
    assert!(Command::new(program).args(words).status().unwrap().success(), "{program} {words:?}");
}
