//! The data folder: whom it belongs to, changes of mode and options, a failing log.
//!
//! The law: a start either has the items, or ends with one sentence and leaves them as they were.
//!
//! Lives here: that law, and the fixture. Not here: crashes under load (`durable`), snapshots and backups (`snapshots`).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::node::{self, Client, Node};
use support::ports::{free_port, is_free};
use support::wait::until;

pub const PATIENCE: Duration = Duration::from_secs(120);
const ITEMS_COUNT: usize = 200;

/// A temporary folder, with a data folder inside that is not made yet.
pub struct Site {
    pub root: PathBuf,
    pub data: PathBuf,
    pub node_id: &'static str,
    pub port: u16,
}

/// A node and one Redis client. Dropping it is a crash.
pub struct Run {
    pub server: Node,
    client: Client,
}

impl Site {
    pub fn new() -> Self {
        let port = free_port();
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("folder-{}-{port}", std::process::id()));
        _ = fs::remove_dir_all(&root);
        fs::create_dir_all(&root).unwrap();
        Self { data: root.join("data"), root, node_id: "one", port }
    }

    pub fn command(&self, port: u16, options: &str) -> Command {
        let mut command =
            node::command(port, &["--cores", "2", "-m", "32", "--disable_tuning_hint", "--node_id", self.node_id]);
        command.arg("--data_dir").arg(&self.data).args(options.split_whitespace()).env("PBCACHE_DISK_SWITCHES", &self.root);
        command
    }

    pub fn start(&self, options: &str) -> Run {
        // The kernel closes the sockets of a killed node some time after its end.
        until(|| is_free(([127, 0, 0, 1], self.port)));
        let server = Node::spawn(self.command(self.port, options), self.port);
        let client = server.connect();
        client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Run { server, client }
    }

    #[track_caller]
    pub fn is_refused(&self, options: &str, reason: &str) {
        let port = free_port();
        let mut server = Node::launch(&mut self.command(port, options), port);
        let code = server.wait(PATIENCE);
        let said = std::io::read_to_string(server.child.stderr.take().unwrap()).unwrap();
        let last = said.lines().last().unwrap_or_default();
        assert!(code == Some(2) && last.starts_with("pbcache: ") && last.contains(reason), "{code:?}: {said}");
    }

    /// Turns a switch of the planted disk: `fail` or `hang`.
    pub fn switch(&self, name: &str, on: bool) {
        if on { fs::write(self.root.join(name), "") } else { fs::remove_file(self.root.join(name)) }.unwrap();
    }

    /// The entries of a folder inside the data folder whose names begin so.
    pub fn paths(&self, folder: &str, prefix: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.data.join(folder)).unwrap().map(Result::unwrap);
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path()).collect()
    }

    pub fn logs(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.paths("log", "").into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.root);
    }
}

impl Run {
    /// The reply to a command: its line, or a string's content.
    pub fn say(&mut self, command: &str) -> String {
        self.client.send(array(command));
        let line = self.client.line();
        if line.starts_with('$') && line != "$-1" { self.client.line() } else { line }
    }

    #[track_caller]
    pub fn ok(&mut self, command: &str) {
        assert_eq!(self.say(command), "+OK", "{command}");
    }

    /// Gives keys on all cores this value.
    pub fn fill(&mut self, value: &str) {
        let sets: String = (0..ITEMS_COUNT).map(|key| array(&format!("SET key{key} {value}"))).collect();
        self.client.ask(sets, "+OK\r\n".repeat(ITEMS_COUNT));
    }

    #[track_caller]
    pub fn has(&mut self, value: &str) {
        assert_eq!(self.say("GET key0"), value);
        let gets: String = (0..ITEMS_COUNT).map(|key| array(&format!("GET key{key}"))).collect();
        self.client.ask(gets, format!("${}\r\n{value}\r\n", value.len()).repeat(ITEMS_COUNT));
    }

    pub fn stat(&self, name: &str) -> String {
        self.server.connect().stat("storage", name)
    }

    pub fn stop(mut self) -> Option<i32> {
        drop(self.client);
        self.server.signal(libc::SIGTERM);
        self.server.wait(PATIENCE)
    }
}

pub fn array(command: &str) -> String {
    let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

pub const ALWAYS: &str = "--durability always";

#[test]
fn items_are_loaded_only_with_the_placement_that_they_were_saved_with() {
    for (own, other) in [("slots", "hash"), ("hash", "slots")] {
        for is_logged in [true, false] {
            let site = Site::new();
            let mode = if is_logged { ALWAYS.into() } else { format!("--memory_file {}", site.root.join("memory").display()) };
            let mut run = site.start(&format!("{mode} --placement {own}"));
            run.fill("old");
            run.ok("FLUSHALL");
            run.fill("new");
            assert_eq!(run.stop(), Some(0));
            site.is_refused(&format!("{mode} --placement {other}"), &format!("holds items of --placement {own}"));
            site.start(&format!("{mode} --placement {own} --cores 3")).has("new");
        }
    }
}

#[test]
fn slots_need_whole_buckets_and_no_pinned_database() {
    let site = Site::new();
    site.is_refused("--placement slots --buckets 1000", "a power of two");
    site.is_refused("--placement slots --buckets 32768", "a power of two");
    site.is_refused("--placement slots --database 1=pinned", "cannot pin database 1");
    let mut run = site.start("--placement slots --buckets 16384 --redis_cluster off");
    assert!(run.say("CLUSTER MYID").contains("cluster support disabled"));
}

#[test]
fn a_folder_that_is_not_ours_is_refused_untouched() {
    let site = Site::new();
    fs::write(&site.data, "").unwrap();
    site.is_refused(ALWAYS, "cannot be made");
    fs::remove_file(&site.data).unwrap();
    fs::create_dir(&site.data).unwrap();
    for name in ["notes.txt", "state"] {
        fs::write(site.data.join(name), "REDIS0011").unwrap();
        site.is_refused(ALWAYS, "not a file of pbcache");
        assert_eq!(site.paths("", ""), [site.data.join(name)]);
        fs::remove_file(site.data.join(name)).unwrap();
    }
    // Permissions do not stop root.
    fs::create_dir(site.data.join("state.new")).unwrap();
    site.is_refused(ALWAYS, "cannot be written to");
    fs::rename(site.data.join("state.new"), site.data.join("lost+found")).unwrap();
    site.switch("fail", true);
    site.is_refused(ALWAYS, "Input/output error");
    site.switch("fail", false);
    site.start(ALWAYS).fill("a");
}

#[test]
fn no_refused_start_costs_an_item() {
    let mut site = Site::new();
    let mut run = site.start(ALWAYS);
    run.fill("a");
    site.is_refused(ALWAYS, "in use by another process");
    assert_eq!(run.stop(), Some(0));
    let (logs, path) = (site.logs(), site.data.join("state"));
    let state = fs::read_to_string(&path).unwrap();
    site.is_refused("", "--durability none would ignore");
    site.is_refused(&format!("-e {}", site.root.join("memory").display()), "--memory_file would ignore");
    site.is_refused("--durability always --cluster_name other", "of the cluster 'pbcache'");
    for (wrong, reason) in [
        (state.replace(&format!("data {}", pbcache::storage::FORMAT), "data 999"), "newer pbcache (format 999)"),
        (state.replace("\"cores\":2", "\"cores\":1"), "damaged"),
        (state[..state.len() / 2].into(), "damaged"),
        (String::new(), "damaged"),
    ] {
        fs::write(&path, wrong).unwrap();
        site.is_refused(ALWAYS, reason);
    }
    fs::remove_file(&path).unwrap();
    site.is_refused(ALWAYS, "no file 'state'");
    fs::write(&path, state).unwrap();
    fs::rename(site.data.join("log"), site.root.join("log")).unwrap();
    site.is_refused(ALWAYS, "data/log");
    fs::rename(site.root.join("log"), site.data.join("log")).unwrap();
    site.node_id = "two";
    site.is_refused(ALWAYS, "of the node 'one'");
    assert!(site.logs() == logs);
    site.start("--durability always --adopt").has("a");
    site.start(ALWAYS).has("a");
}

#[test]
fn a_successor_that_would_refuse_the_folder_leaves_its_predecessor_running() {
    let mut site = Site::new();
    let socket = std::env::temp_dir().join(site.root.file_name().unwrap());
    let takeover = format!("--takeover {}", socket.display());
    let mut run = site.start(&format!("{ALWAYS} {takeover}"));
    site.is_refused(&takeover, "--durability none would ignore");
    site.is_refused(
        &format!("{ALWAYS} {takeover} --cluster_secret_file {}", site.root.join("none").display()),
        "cannot be read",
    );
    site.node_id = "two";
    site.is_refused(&format!("{ALWAYS} {takeover}"), "of the node 'one'");
    site.data = site.root.clone();
    site.is_refused(&format!("{ALWAYS} {takeover}"), "not a file of pbcache");
    run.fill("a");
    _ = fs::remove_file(socket);
}

#[test]
fn a_node_that_joins_a_ring_moves_its_items_aside() {
    let (site, restored, seed) = (Site::new(), Site::new(), Node::start(&["--cores", "1"]));
    site.start(ALWAYS).fill("a");
    assert!(site.start(&format!("{ALWAYS} --join {}", seed.address())).stat("cold_start").contains("aside-1"));
    fs::rename(site.data.join("aside-1"), &restored.data).unwrap();
    restored.start(ALWAYS).has("a");
}

#[test]
fn a_node_without_durability_writes_only_its_member_table() {
    let site = Site::new();
    let mut run = site.start("");
    run.fill("a");
    run.ok("SWAPDB 0 1");
    assert_eq!(run.stop(), Some(0));
    assert_eq!(site.paths("", ""), site.paths("", "members"));
}

#[test]
#[ignore = "slow"]
fn items_follow_every_change_of_mode_and_cores() {
    let site = Site::new();
    site.start(ALWAYS).fill("0");
    let steps = ["always -t 3", "snapshot -t 1", "snapshot -t 4", "everysec -t 3 --io epoll", "always -t 2"];
    for (round, step) in steps.iter().enumerate() {
        // A crash right after the conversion loses nothing either.
        drop(site.start(&format!("--durability {step}")));
        let mut run = site.start(&format!("--durability {step}"));
        run.has(&round.to_string());
        run.fill(&(round + 1).to_string());
        assert_eq!(run.stop(), Some(0));
        assert_eq!(site.paths("log", "").is_empty(), step.starts_with("snapshot"), "{step}");
    }
}

#[test]
fn swapped_databases_keep_their_numbers_whatever_they_are_for() {
    let site = Site::new();
    let mut run = site.start(ALWAYS);
    for number in 0..3 {
        run.ok(&format!("SELECT {number}"));
        run.fill(&format!("was{number}"));
    }
    run.ok("SWAPDB 0 1");
    run.ok("SWAPDB 1 2");
    drop(run);
    for options in ["always", "snapshot", "always --database 2=keep", "always --database 1=together,keep", "always"] {
        let mut run = site.start(&format!("--durability {options}"));
        for (number, value) in ["was1", "was2", "was0"].iter().enumerate() {
            run.ok(&format!("SELECT {number}"));
            run.has(value);
        }
    }
}

#[test]
fn a_log_that_a_client_turned_on_outlives_restarts_until_it_is_turned_off() {
    let site = Site::new();
    let mut run = site.start("");
    run.fill("a");
    run.ok("CONFIG SET appendfsync always");
    run.ok("CONFIG SET appendonly yes");
    // This answer waits until the new log counts.
    run.ok("SET last 1");
    drop(run);
    let mut run = site.start("");
    run.has("a");
    assert_eq!([run.say("GET last"), run.stat("durability")], ["1", "always"]);
    for switch in ["no", "yes", "no", "yes"] {
        run.ok(&format!("CONFIG SET appendonly {switch}"));
    }
    assert_eq!(run.stop(), Some(0));
    let mut run = site.start("");
    run.has("a");
    // The outdated snapshot must not take the log's place.
    run.ok("SAVE");
    run.ok("SET last 2");
    run.ok("CONFIG SET appendonly no");
    drop(run);
    assert_eq!(site.start("").say("DBSIZE"), ":0");
    assert!(site.logs().is_empty());
}

#[test]
fn a_failed_log_refuses_writes_until_the_disk_works_again() {
    let site = Site::new();
    let mut run = site.start("--durability everysec");
    run.fill("a");
    site.switch("fail", true);
    until(|| run.say("SET probe 1").starts_with("-MISCONF"));
    run.has("a");
    assert!(run.say("SWAPDB 0 1").starts_with("-MISCONF"));
    site.switch("fail", false);
    until(|| run.stat("log_state") == "ok");
    run.ok("CONFIG SET appendfsync always");
    run.ok("SET probe 2");
    assert_eq!(run.stop(), Some(0));
    let mut run = site.start(ALWAYS);
    run.has("a");
    assert_eq!(run.say("GET probe"), "2");
}

#[test]
fn a_failed_sync_is_healed_by_a_new_generation() {
    let site = Site::new();
    let mut run = site.start("--durability everysec");
    let first = site.paths("log", "");
    // A round fails the sync if it comes between the write and that sync, which are a second apart.
    until(|| {
        // The state of the last round may have been read while some core still refused writes.
        until(|| (0..64).all(|number| run.say(&format!("SET probe{number} 1")) == "+OK"));
        run.fill("a");
        until(|| run.stat("unsynced_bytes") == "0");
        site.switch("fail", true);
        let mut waiter = run.server.connect();
        waiter.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        waiter.send(array("WAITAOF 1 0 0"));
        waiter.line();
        site.switch("fail", false);
        until(|| run.stat("log_state") == "ok");
        first.iter().all(|path| !path.exists())
    });
    run.ok("CONFIG SET appendfsync always");
    run.ok("SET last 1");
    drop(run);
    let mut run = site.start(ALWAYS);
    run.has("a");
    assert_eq!(run.say("GET last"), "1");
}

/// Symptom: a queue was refused writes with most of `--disk_size` unused. Cause: all cores had equal shares. Cure: shares follow the items.
#[test]
fn one_core_may_have_most_of_the_disk() {
    let (site, options) = (Site::new(), "--durability everysec -m 40 --disk_size 64 --database 1=together,keep");
    let value = "x".repeat(60_000);
    for (round, cores) in [8, 7].into_iter().enumerate() {
        let mut run = site.start(&format!("{options} --cores {cores}"));
        run.ok("SELECT 1");
        assert_eq!(run.say("DBSIZE"), format!(":{}", round * 160));
        // A slow disk may refuse a write for a while.
        (round * 150..160).for_each(|job| until(|| run.say(&format!("SET job{job} {value}")) == "+OK"));
        assert_eq!(run.stop(), Some(0));
    }
}

#[test]
fn a_log_that_was_given_up_brings_no_deleted_item_back() {
    let (site, options) = (Site::new(), "--durability everysec --on_disk_error serve");
    let mut run = site.start(options);
    run.fill("a");
    run.ok("SAVE");
    site.switch("fail", true);
    run.say("SET probe 1");
    until(|| run.stat("log_state") == "abandoned");
    assert_eq!(run.say("DEL key0"), ":1");
    drop(run);
    site.switch("fail", false);
    let mut run = site.start(options);
    assert_eq!(run.say("DBSIZE"), ":0");
    assert!(run.stat("cold_start").contains("given up"));
    drop(run);
    assert_eq!(site.start(options).say("DBSIZE"), ":0");
}

#[test]
#[cfg(feature = "planted_faults")]
#[ignore = "slow"]
fn a_log_that_waits_with_many_records_counts_them_against_the_memory() {
    let site = Site::new();
    let mut run = site.start("--durability everysec");
    let log_bytes = |run: &Run| run.server.connect().stat("memory", "log_bytes").parse::<usize>().unwrap();
    site.switch("hang", true);
    let script = "for\ti=1,8000\tdo\tredis.call('SET',KEYS[1]..i,string.rep('v',1000))end";
    assert_eq!(run.say(&format!("EVAL {script} 1 {{tag}}")), "$-1");
    until(|| log_bytes(&run) > 5 << 20);
    site.switch("hang", false);
    until(|| log_bytes(&run) == 0);
}
