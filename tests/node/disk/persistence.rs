//! The disk as clients and operators see it: a reply that promises durability is followed by a kill and a look at the items.
//!
//! Lives here: Redis' commands, `stats storage`, the admin listener. Not here: crashes under load (`durable`), bad folders (`folder`).

use std::fs::File;
use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Command;

use support::node::{Node, command};
use support::ports::{free_port, is_free};
use support::redis::Redis;
use support::skip;
use support::wait::until;

use crate::admin::api::{expect_as_described, json};
use crate::admin::asking::get;
use crate::admin::{self, sample};

/// The ports and the data folder of a node that is started several times.
struct Place {
    port: u16,
    admin: u16,
    folder: PathBuf,
}

impl Place {
    fn new() -> Self {
        let (port, admin) = (free_port(), free_port());
        Self { port, admin, folder: std::env::temp_dir().join(format!("pbcache-persistence-{}-{port}", std::process::id())) }
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn command(&self, options: &str) -> Command {
        // The listeners of a killed node outlive it for a moment.
        until(|| is_free(([127, 0, 0, 1], self.port)));
        let mut command = command(self.port, &["--cores", "2", "--admin_port", &self.admin.to_string()]);
        command.arg("--data_dir").arg(&self.folder).args(options.split_whitespace());
        command
    }

    /// Dropping the server kills it.
    fn start(&self, options: &str) -> (Node, Redis) {
        (Node::spawn(self.command(options), self.port), Redis::connect(&self.address()))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Figures of `INFO persistence`, with spaces between them as between their names.
fn info(redis: &mut Redis, names: &str) -> String {
    let text = redis.ask("INFO persistence");
    let figure = |name| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or("absent");
    names.split(' ').map(figure).collect::<Vec<_>>().join(" ")
}

/// Stores 50 keys with `last` behind them in the same pipeline, and returns the answer to `last`.
fn fill_and(redis: &mut Redis, prefix: &str, last: &str) -> String {
    let sets: Vec<_> = (0..50).map(|index| format!("SET {prefix}{index} v")).collect();
    let answers = redis.ask(&format!("{}; {last}", sets.join("; ")));
    answers.strip_prefix(&"OK; ".repeat(50)).unwrap_or(&answers).into()
}

#[test]
fn save_and_bgsave_keep_the_items_and_info_follows() {
    let place = Place::new();
    let (server, mut redis) = place.start("--durability snapshot");
    assert_eq!(redis.ask("CONFIG GET appendonly save; LASTSAVE"), "appendonly no save 3600 1; 0");
    assert_eq!(redis.ask("CONFIG GET dir"), format!("dir {}", place.folder.display()));
    assert!(redis.ask("WAITAOF 1 0 0").starts_with("ERR ") && redis.ask("BGREWRITEAOF").starts_with("ERR "));
    assert_eq!(fill_and(&mut redis, "a", "SAVE"), "OK");
    assert_eq!(info(&mut redis, "rdb_saves rdb_changes_since_last_save rdb_bgsave_in_progress"), "1 0 0");
    assert_ne!(redis.ask("LASTSAVE"), "0");
    drop(server);

    let (server, mut redis) = place.start("--durability snapshot");
    assert_eq!(redis.ask("DEL a0"), "1");
    assert_eq!(info(&mut redis, "rdb_last_load_keys_loaded rdb_changes_since_last_save"), "50 1");
    assert_eq!(redis.ask("BGSAVE"), "Background saving started");
    until(|| info(&mut redis, "rdb_bgsave_in_progress") == "0");
    assert_eq!(info(&mut redis, "rdb_saves rdb_last_bgsave_status"), "1 ok");
    drop(server);
    assert_eq!(place.start("--durability snapshot").1.ask("DBSIZE"), "49");
}

#[test]
fn a_failed_snapshot_is_told_everywhere_until_one_succeeds() {
    let (place, aside) = (Place::new(), Place::new());
    let (server, mut redis) = place.start("--durability snapshot");
    let is_told = |has_failed: bool| {
        admin::get_until(place.admin, "/metrics", |answer| {
            (sample(&answer.body, "pbcache_snapshot_failed", "") == 1.0) == has_failed
        });
        admin::get_until(place.admin, "/api/v1/node", |answer| (json(answer)["verdicts"][0]["level"] == "bad") == has_failed);
        assert_eq!(server.connect().stat("storage", "snapshot_error") != "none", has_failed);
        assert_eq!(get(place.admin, "/readyz").status, 200);
    };
    std::fs::rename(&place.folder, &aside.folder).unwrap();
    File::create(&place.folder).unwrap();
    assert!(redis.ask("SAVE").starts_with("ERR "));
    assert_eq!(info(&mut redis, "rdb_last_bgsave_status rdb_last_save_time"), "err 0");
    is_told(true);
    std::fs::remove_file(&place.folder).unwrap();
    std::fs::rename(&aside.folder, &place.folder).unwrap();
    assert_eq!(redis.ask("SAVE"), "OK");
    is_told(false);
}

#[test]
fn config_set_begins_a_log_and_changes_the_mode() {
    let place = Place::new();
    let (server, mut redis) = place.start("");
    assert!(redis.ask("CONFIG SET appendonly yes maxmemory 1mb").starts_with("ERR "));
    assert_eq!(fill_and(&mut redis, "a", "CONFIG GET append*"), "appendfsync everysec appendonly no");
    assert_eq!(redis.ask("CONFIG SET appendonly yes; WAITAOF 1 0 0"), "OK; 1 0");
    drop(server);

    let (server, mut redis) = place.start("--durability everysec");
    assert_eq!(redis.ask("DBSIZE"), "50");
    for (fsync, mode) in [("always", "always"), ("no", "everysec")] {
        let answers = redis.ask(&format!("CONFIG SET appendfsync {fsync}; CONFIG GET append*"));
        assert_eq!(answers, format!("OK; appendfsync {fsync} appendonly yes"));
        assert_eq!(server.connect().stat("settings", "pbcache_durability"), mode);
    }
    assert_eq!(redis.ask("BGREWRITEAOF"), "Background append only file rewriting started");
    until(|| info(&mut redis, "aof_enabled aof_rewrite_in_progress aof_last_write_status") == "1 0 ok");
    server.connect().ask("CONFIG SET appendonly no save \"900 1 1 2\"\r\n", "+OK\r\n");
    assert_eq!(fill_and(&mut redis, "b", "CONFIG GET save"), "save 900 1 1 2");
    until(|| info(&mut redis, "rdb_saves") != "0");
    assert_eq!(["durability", "log_state"].map(|name| server.connect().stat("storage", name)), ["snapshot", "off"]);
}

#[test]
fn waitaof_covers_the_pipelined_writes_of_every_client() {
    for io in ["auto", "epoll"] {
        let (place, options) = (Place::new(), format!("--durability everysec --io {io}"));
        let (server, mut redis) = place.start(&options);
        assert_eq!(redis.ask("MULTI; WAITAOF 1 0 0; EXEC"), "OK; QUEUED; 0 0");
        assert_eq!(redis.ask("WAITAOF 1 0 9223372036854775807"), "1 0");
        Redis::connect(&place.address()).send("WAITAOF 1 0 0");
        std::thread::scope(|scope| {
            for prefix in ["a", "b", "c", "d"] {
                let mut redis = Redis::connect(&place.address());
                scope.spawn(move || assert_eq!(fill_and(&mut redis, prefix, "WAITAOF 1 0 0"), "1 0"));
            }
        });
        drop(server);
        assert_eq!(place.start(&options).1.ask("DBSIZE"), "200", "{io}");
    }
}

#[test]
fn waitaof_in_a_ring_needs_the_disk_of_every_member() {
    let places = [Place::new(), Place::new()];
    let [one, other] = places.each_ref().map(Place::address);
    let options = format!("--durability everysec --redundancy 2 --ringnode {one} --ringnode {other}");
    let [(_first, mut redis), (second, mut at_second)] = places.each_ref().map(|place| place.start(&options));
    // A busy machine may outlast the patience of one node with another.
    until(|| fill_and(&mut redis, "a", "WAITAOF 1 1 0") == "1 1");
    assert_eq!(at_second.ask("CONFIG SET appendonly no"), "OK");
    let refusal = format!("ERR writes may not be on disk: node {other} has not synced");
    assert!(redis.ask("WAITAOF 1 1 0").starts_with(&refusal));
    second.signal(libc::SIGSTOP);
    until(|| redis.ask("WAITAOF 1 1 20") == "0 0");
    drop(second);
    assert!(redis.ask("WAITAOF 1 1 0").starts_with(&refusal));
}

/// Sets the largest offset at which the node can write to a file.
fn limit_files(server: &Node, bytes: u64) {
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: libc::RLIM_INFINITY };
    // SAFETY: the process is this test's child, and `limit` outlives the call.
    assert_eq!(unsafe { libc::prlimit(server.pid(), libc::RLIMIT_FSIZE, &limit, std::ptr::null_mut()) }, 0);
}

#[test]
fn a_failed_log_is_told_everywhere_and_nothing_is_flushed() {
    let place = Place::new();
    let (server, mut redis) = place.start("--durability everysec");
    assert_eq!(redis.ask("SET kept v; WAITAOF 1 0 0"), "OK; 1 0");
    limit_files(&server, 0);
    assert_ne!(redis.ask("SET k v; WAITAOF 1 0 0"), "OK; 1 0");
    until(|| redis.ask("SET k v").starts_with("MISCONF "));
    for (command, code) in [("FLUSHALL", "MISCONF "), ("FLUSHDB", "MISCONF "), ("GET kept", "v")] {
        assert!(redis.ask(command).starts_with(code), "{command}");
    }
    server.connect().ask("flush_all\r\n", "SERVER_ERROR MISCONF ");
    assert_eq!([info(&mut redis, "aof_last_write_status"), server.connect().stat("storage", "log_state")], ["err", "failed"]);
    admin::get_until(place.admin, "/metrics", |answer| sample(&answer.body, "pbcache_log_failed", "") == 1.0);
    admin::get_until(place.admin, "/api/v1/node", |answer| json(answer)["verdicts"][0]["level"] == "bad");
    limit_files(&server, libc::RLIM_INFINITY);
    until(|| redis.ask("SET k v; WAITAOF 1 0 0") == "OK; 1 0");
    admin::get_until(place.admin, "/api/v1/node", |answer| json(answer)["verdicts"][0]["level"] == "ok");
}

/// Opens a file so that others wait to open it for writing until it is closed; `None` where the file system has no leases.
fn hold(path: PathBuf) -> Option<File> {
    let file = File::open(path).unwrap();
    // SAFETY: the descriptor is open, and both commands take a number.
    let control = |command: i32, number: i32| unsafe { libc::fcntl(file.as_raw_fd(), command, number) == 0 };
    let mut is_held = false;
    // The io_uring of a killed node keeps its files open for a moment.
    until(|| {
        is_held = control(libc::F_SETLEASE, libc::F_RDLCK);
        is_held || io::Error::last_os_error().kind() != io::ErrorKind::WouldBlock
    });
    // Without an owner, the lease sends no signal to this process.
    (is_held && control(libc::F_SETOWN, 0)).then_some(file)
}

#[test]
fn the_admin_listener_answers_while_the_node_loads_and_clients_are_refused() {
    let place = Place::new();
    assert_eq!(fill_and(&mut place.start("--durability always").1, "a", "PING"), "PONG");
    let files = std::fs::read_dir(place.folder.join("log")).unwrap().map(|entry| hold(entry.unwrap().path()));
    let Some(held) = files.collect::<Option<Vec<_>>>() else {
        return skip::because("the file system has no leases: no recovery is held up");
    };
    let server = Node::launch(&mut place.command("--durability always"), place.port);
    until(|| TcpStream::connect(("127.0.0.1", place.admin)).is_ok());
    let unready = admin::get_until(place.admin, "/readyz", |answer| answer.body.starts_with("the node is loading from disk: "));
    assert_eq!([unready.status, get(place.admin, "/healthz").status, get(place.admin, "/api/v1/node").status], [503, 200, 503]);
    assert!(get(place.admin, "/").body.contains("the node is loading from disk: "));
    assert_eq!(sample(&get(place.admin, "/metrics").body, "pbcache_loading", ""), 1.0);
    assert_eq!(crate::admin::asking::ask(place.admin, "GET", "/", "Host: cache.example.com\r\n", "").status, 421);
    let loading = json(&get(place.admin, "/api/v1/storage"));
    assert!(loading["loading"].is_object() && TcpStream::connect(server.address()).is_err());

    drop(held);
    until(|| TcpStream::connect(server.address()).is_ok());
    assert_eq!(["recovered_items", "log_state"].map(|name| server.connect().stat("storage", name)), ["50", "ok"]);
    let (document, loaded) = (json(&get(place.admin, "/api/v1/openapi.json")), json(&get(place.admin, "/api/v1/storage")));
    assert!(loaded["loading"].is_null());
    for storage in [loading, loaded] {
        expect_as_described(&document, "/api/v1/storage", &storage);
    }
    server.connect().ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
    let metrics = admin::get_until(place.admin, "/metrics", |answer| sample(&answer.body, "pbcache_log_syncs_total", "") > 0.0);
    assert_eq!(["pbcache_loading", "pbcache_recovery_items"].map(|name| sample(&metrics.body, name, "")), [0.0, 50.0]);
}
