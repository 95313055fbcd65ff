//! A node inside a program leaves the process as it found it.
//!
//! One test, in a program of its own: it counts the threads, descriptors and mappings of the whole process.
//!
//! Lives here: what must not change, and what must be gone after a drop. Not here: the commands of a `Client` (`node/embedded`).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use pbcache::{Builder, Node, Pending, Reply, Ttl};
use support::uring;
use support::wait::until_ok;
use support::watchdog;

#[test]
fn nodes_change_nothing_of_the_process_and_leave_nothing_behind() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("guest-{}", std::process::id()));
    watchdog::arm();
    lower_limit_of_files();
    // Where a program has tokio's signals, its first runtime makes a pair of sockets for good.
    drop(tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap());
    let (settings, threads, mut descriptors) = (settings(), threads(), descriptors());
    for round in 0..3 {
        let nodes = start_nodes(&folder.join(round.to_string()));
        nodes.iter().for_each(work);
        // A later node, with another secret, has not moved the elements of an earlier one's collections.
        nodes.iter().for_each(|node| assert_eq!(call(node, "HGET long field7"), Reply::Bytes(b"value".to_vec())));
        // A thread that ends while it is read shows no signals.
        until_equal(&settings, self::settings);
        assert!(largest_mapping_bytes() >= MEMORY_MB << 19, "the test sees the memory of a node");

        let clients: Vec<_> = nodes.iter().map(Node::client).collect();
        drop(nodes);
        until_equal(&threads, self::threads);
        clients.iter().for_each(|client| assert!(client.get("key").wait().is_err()));
        drop(clients);
        // glommio 0.9 never closes one descriptor of each executor. Cores on epoll have no such executor.
        if !uring::is_refused() {
            descriptors.extend(["anon_inode:[eventfd]"; CORES_COUNT].map(String::from));
        }
        descriptors.sort();
        until_equal(&descriptors, self::descriptors);
        until_equal(&true, || largest_mapping_bytes() < MEMORY_MB << 19);
    }
    fs::remove_dir_all(folder).unwrap();
}

/// A lone node with a disk, a ring of two with a front node, and a node of another ring that speaks TLS. The rings have an ordered database.
fn start_nodes(folder: &Path) -> Vec<Node> {
    fs::create_dir_all(folder).unwrap();
    let with_secret = |name: &str| -> Builder {
        fs::write(folder.join(name), name.repeat(16)).unwrap();
        Node::builder()
            .memory_mb(MEMORY_MB)
            .listen("127.0.0.1:0")
            .secret_file(folder.join(name))
            .redundancy(2)
            .option("database", "2=ordered")
    };
    let lone = Node::builder().cores(2).option("data_dir", folder.join("data").display()).option("durability", "everysec");
    let mut nodes = vec![lone.start().unwrap(), with_secret("first").start().unwrap()];
    let seed = nodes[1].address();
    for builder in [with_secret("first").join(seed), with_secret("first").join(seed).front()] {
        let node = builder.start().unwrap();
        node.ready().wait().unwrap();
        nodes.push(node);
    }
    nodes.push(with_secret("second").option("cluster_tls", true).start().unwrap());
    assert!(Node::builder().listen(seed.unwrap()).option("admin_port", seed.unwrap().port()).start().is_err());
    nodes
}

/// Commands that start threads of the control plane, or that change a limit of the process in the program `pbcache`.
fn work(node: &Node) {
    answer("set", || node.client().set("key", "value", Ttl::secs(300)));
    let fields: String = (0..3000).map(|number| format!(" field{number} value")).collect();
    for command in [&format!("HSET long{fields}"), "MSET a 1 b 2 c 3", "DBSIZE", "INFO", "CONFIG SET maxclients 9000"] {
        call(node, command);
    }
}

fn call(node: &Node, command: &str) -> Reply {
    answer(command, || node.client().call(command.split(' ')))
}

/// Repeats a command while a link counts as down, which a core that stands still can bring about. No command here counts twice.
fn answer<T>(command: &str, send: impl Fn() -> Pending<T>) -> T {
    until_ok(PATIENCE, || {
        send().wait().map_err(|error| {
            assert!(error.may_have_been_executed(), "{command:.20}: {error}");
            format!("{command:.20}: {error}")
        })
    })
}

/// Below what `--conn_limit` asks for, so that a node would raise it.
fn lower_limit_of_files() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the struct lives across both calls.
    unsafe {
        assert_eq!(libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit), 0);
        limit.rlim_cur = 1000;
        assert_eq!(libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit), 0);
    }
}

/// Limits, signals, the log's level, and the CPUs of all threads.
fn settings() -> BTreeSet<String> {
    let is_setting = |line: &&str| ["Cpus_allowed:", "SigIgn:", "Umask:"].iter().any(|name| line.starts_with(name));
    let lines = |status: String| status.lines().filter(is_setting).map(String::from).collect::<Vec<_>>();
    let mut settings: BTreeSet<_> = of_threads("status").flat_map(lines).collect();
    settings.extend([fs::read_to_string("/proc/self/limits").unwrap(), log::max_level().to_string()]);
    settings
}

fn threads() -> Vec<String> {
    of_threads("comm").collect()
}

fn of_threads(file: &str) -> impl Iterator<Item = String> {
    fs::read_dir("/proc/self/task").unwrap().filter_map(move |task| fs::read_to_string(task.ok()?.path().join(file)).ok())
}

fn descriptors() -> Vec<String> {
    let targets = fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let mut targets: Vec<_> = targets.map(|target| target.display().to_string()).collect();
    targets.sort();
    targets
}

fn largest_mapping_bytes() -> u64 {
    let bytes = |line: &str| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        Some(u64::from_str_radix(end, 16).ok()? - u64::from_str_radix(start, 16).ok()?)
    };
    fs::read_to_string("/proc/self/maps").unwrap().lines().filter_map(bytes).max().unwrap()
}

#[track_caller]
fn until_equal<T: PartialEq + std::fmt::Debug>(wanted: &T, look: impl Fn() -> T) {
    until_ok(PATIENCE, || match look() {
        found if found == *wanted => Ok(()),
        found => Err(format!("{found:?} instead of {wanted:?}")),
    });
}

const PATIENCE: Duration = Duration::from_secs(30);
/// Of all nodes of `start_nodes`.
const CORES_COUNT: usize = 6;
/// Far above every other mapping of this process.
const MEMORY_MB: u64 = 2048;
