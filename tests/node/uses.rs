//! `--use`, the line that says what a node promises, and database 0 with `together` or `ordered`.
//!
//! Lives here: standalone nodes. Not here: rings (`cluster/uses`), queue libraries under faults (`clients/job_faults.py`).

use std::fs;
use std::path::PathBuf;

use support::node::{Node, command};
use support::ports::{free_port, is_free};
use support::redis::Redis;
use support::stories::mix;
use support::wait::until;

/// A working directory, in which nodes start on one port.
struct Site {
    folder: PathBuf,
    port: u16,
}

impl Site {
    fn new() -> Self {
        let port = free_port();
        let folder = PathBuf::from(format!("{}/uses-{}-{port}", env!("CARGO_TARGET_TMPDIR"), std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        Self { folder, port }
    }

    /// The error is the log of a node that has not started.
    fn try_start(&self, line: &str) -> Result<Node, String> {
        let address = ([127, 0, 0, 1], self.port);
        until(|| is_free(address));
        let mut command = command(self.port, &["--cores", "2"]);
        command.args(line.split_whitespace()).current_dir(&self.folder);
        Node::try_spawn(command, address.into())
    }

    #[track_caller]
    fn start(&self, line: &str) -> Node {
        self.try_start(line).unwrap()
    }

    #[track_caller]
    fn is_refused(&self, line: &str, reason: &str) {
        let log = self.try_start(line).map(drop).unwrap_err();
        assert!(log.contains(reason), "{line}: {log}");
    }

    fn files(&self) -> Vec<String> {
        fs::read_dir(&self.folder).unwrap().map(|entry| entry.unwrap().file_name().to_string_lossy().into()).collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.folder);
    }
}

fn redis(node: &Node) -> Redis {
    Redis::connect(&node.address().to_string())
}

/// The number of refusals among writes of 32 MB.
fn overfill(client: &mut Redis) -> usize {
    let value = "x".repeat(4000);
    let mut write = |round| client.ask(&Vec::from_iter((0..100).map(|key| format!("SET {round}:{key} {value}"))).join("; "));
    (0..80).map(|round| write(round).matches("OOM").count()).sum()
}

#[test]
#[ignore = "slow"]
fn a_password_changes_nothing_else_about_a_cache() {
    let site = Site::new();
    let mut node = site.start("--use cache -m 16 --requirepass only-a-test");
    let mut client = redis(&node);
    assert!(client.ask("GET a").starts_with("NOAUTH"));
    assert_eq!(client.ask("AUTH only-a-test; CONFIG GET maxmemory"), "OK; maxmemory 16777216");
    assert_eq!(overfill(&mut client), 0);
    assert!(client.ask("SHUTDOWN").starts_with("ERR"));
    let log = node.stop();
    let line = "this node evicts the least used items; a restart keeps no item; clients from this machine may connect, with a password";
    assert!(log.contains(line) && !log.contains("Redis' defaults") && site.files().is_empty(), "{log}");
}

#[test]
fn an_http_miss_is_404_unless_an_option_says_otherwise() {
    for (line, status) in [("--use cache", "404"), ("--use cache --http_miss 204", "204"), ("", "204")] {
        let site = Site::new();
        let node = site.start(line);
        let mut client = node.connect();
        client.send("GET /absent HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        assert!(client.read_to_end().starts_with(format!("HTTP/1.1 {status}").as_bytes()), "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn sessions_are_not_evicted_survive_a_restart_and_announce_their_expiry() {
    let site = Site::new();
    let mut node = site.start("--use sessions -m 16");
    let (mut client, mut listener) = (redis(&node), redis(&node));
    listener.ask("SUBSCRIBE __keyevent@0__:expired");
    assert_eq!(client.ask("SET first 1 EX 600; SET short 1 PX 20"), "OK; OK");
    assert_eq!(listener.answer(), "message __keyevent@0__:expired short");
    assert!(overfill(&mut client) > 1000);
    drop((client, listener));
    assert!(node.stop().contains("this node evicts nothing, and refuses writes when it is full; a restart keeps all items"));
    assert_eq!(site.files(), ["pbcache-data"]);
    assert_eq!(redis(&site.start("--use sessions -m 16")).ask("GET first"), "1");
}

#[test]
#[ignore = "slow"]
fn options_and_directives_override_a_use() {
    for (line, name, value) in [
        ("--use cache", "pbcache_placement", "slots"),
        ("--use cache", "pbcache_use", "cache"),
        ("--use cache --placement hash", "pbcache_placement", "hash"),
        ("--use cache --database 1=pinned", "pbcache_placement", "hash"),
        ("--use cache --buckets 1000", "pbcache_placement", "hash"),
        ("--use sessions --disable_evictions=false", "evictions", "on"),
        ("--use sessions --maxmemory-policy allkeys-lru", "evictions", "on"),
        ("--use sessions --requirepass= --maxclients 50", "evictions", "off"),
        ("--use queue --ordered_memory 20", "maxbytes", "536870912"),
    ] {
        let site = Site::new();
        assert_eq!(site.start(line).connect().stat("settings", name), value, "{line}");
    }
    for line in ["--durability none", "--appendonly no --save="] {
        let site = Site::new();
        assert!(site.start(&format!("--use sessions {line}")).stop().contains("a restart keeps no item"), "{line}");
        assert!(site.files().is_empty(), "{line}");
    }
    let site = Site::new();
    assert!(site.start("--use sessions --appendonly no").stop().contains("a crash those of the last snapshot"));
    for line in ["--notify-keyspace-events Kg", "--redis_config notify-keyspace-events=Kg"] {
        let site = Site::new();
        let node = site.start(&format!("--use sessions {line}"));
        assert_eq!(redis(&node).ask("CONFIG GET notify-keyspace-events"), "notify-keyspace-events gK", "{line}");
    }
    let site = Site::new();
    site.is_refused("--use store", "option --use has the value 'store'; expected");
    site.is_refused("--use queue -m 64", "is too small for --use queue; give at least 86.");
    site.is_refused("--use queue --database 0=keep", "--use queue: option --database 0=ordered takes no other word");
    site.is_refused("--placement slots --database 0=together", "add --redis_cluster off");
}

#[test]
#[ignore = "slow"]
fn a_queue_keeps_each_acknowledged_job_of_any_database_through_a_crash() {
    let site = Site::new();
    let node = site.start("--use queue");
    let mut client = redis(&node);
    let script = "redis.call('hset', 'job:' .. redis.call('incr', 'id'), 'f', 'v') return redis.call('lpush', KEYS[1], 1)";
    assert_eq!(client.call(&["EVAL", script, "1", "wait"]), "1");
    assert_eq!(
        client.ask("MULTI; SADD queues a; LPUSH other 2; EXEC; BLMOVE wait active LEFT LEFT 0"),
        "OK; QUEUED; QUEUED; 1 1; 1"
    );
    assert_eq!(client.ask("SELECT 15; RPUSH last 3; CONFIG GET maxmemory-policy"), "OK; 1; maxmemory-policy noeviction");
    node.connect().ask("set id 0 0 5\r\ncache\r\n", "STORED\r\n");
    drop(node);
    let mut node = site.start("--use queue");
    let mut client = redis(&node);
    assert_eq!(client.ask("KEYS *; KEYS {a}*; DBSIZE; GET id"), "active id job:1 other queues; ; 5; 1");
    assert_eq!(client.ask("SELECT 15; LPOP last"), "OK; 3");
    drop(client);
    assert!(node.stop().contains("a restart keeps every acknowledged write of databases 0 to 15, and otherwise no item"));
    // The cache beside the queues may get a log later.
    (0..2).for_each(|_| _ = site.start("--use queue --durability everysec").stop());
    site.is_refused(
        "--data_dir pbcache-data --durability everysec --database 0=ordered",
        "was written with --database 0=together,ordered",
    );
}

#[test]
#[ignore = "slow"]
fn a_full_queue_refuses_jobs_and_can_be_drained() {
    let site = Site::new();
    let node = site.start("--use queue -m 86");
    let (mut client, push) = (redis(&node), format!("RPUSH jobs {}", "x".repeat(50_000)));
    let count = (0..1000).take_while(|_| !client.ask(&push).starts_with("OOM")).count();
    assert!((100..160).contains(&count), "{count}");
    (0..count).for_each(|_| assert_eq!(client.ask("BRPOP jobs 0").len(), 50_005));
    until(|| client.ask(&push) == "1");
}

#[test]
#[ignore = "slow"]
fn info_shows_the_keys_of_a_queue_and_how_full_it_is() {
    let site = Site::new();
    let node = site.start("--use queue -m 86");
    let mut client = redis(&node);
    node.connect().ask("set cached 0 0 1\r\nv\r\n", "STORED\r\n");
    assert_eq!(client.ask("RPUSH jobs a; SET lock me EX 1000; SELECT 3; SET other 1"), "1; OK; OK; OK");
    let keys = client.ask("INFO keyspace");
    assert!(keys.contains("db0:keys=2,expires=1,avg_ttl=") && keys.contains("db3:keys=1,expires=0,avg_ttl=0"), "{keys}");
    assert_eq!(client.ask("FLUSHDB"), "OK");
    assert_eq!(client.ask("INFO keyspace").matches("keys=").count(), 1);

    let share = |client: &mut Redis| {
        let memory = client.ask("INFO memory");
        let number = |name| memory.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse::<f64>().unwrap();
        number("used_memory:") / number("maxmemory:")
    };
    assert!(share(&mut client) < 0.1);
    let push = format!("RPUSH jobs {}", "x".repeat(50_000));
    assert!((0..1000).any(|_| client.ask(&push).starts_with("OOM")));
    until(|| (0.95..1.1).contains(&share(&mut client)));
}

#[test]
#[ignore = "slow"]
fn database_0_answers_random_commands_as_a_plain_one_does() {
    for flags in ["together", "ordered", "together,ordered"] {
        let node = Node::start(&["--cores", "2", "--database", &format!("0={flags}")]);
        let (mut special, mut plain) = (redis(&node), redis(&node));
        assert_eq!(plain.ask("SELECT 1"), "OK");
        mix::compare(&mut special, &mut plain, 2, 40);
        assert_eq!(mix::contents(&mut special), mix::contents(&mut plain), "{flags}");
    }
}

#[test]
#[ignore = "slow"]
fn memcached_clients_have_their_own_keys_beside_a_database_0_that_is_together() {
    let site = Site::new();
    let mut node = site.start("--data_dir data --durability everysec");
    assert_eq!(redis(&node).ask("SET old 1"), "OK");
    node.stop();
    site.is_refused("--data_dir data --durability everysec --use queue", "holds items, which an ordered database 0 would hide");
    let together = "--data_dir data --durability everysec --database 0=together,keep --notify-keyspace-events KA --use cache --placement hash";
    let mut node = site.start(together);
    let (mut client, mut listener) = (redis(&node), redis(&node));
    listener.ask("PSUBSCRIBE __keyspace@0__:*");
    node.connect().ask("set k 0 0 1\r\nm\r\nset other 0 0 1\r\nm\r\nget old\r\n", "STORED\r\nSTORED\r\nEND\r\n");
    assert_eq!(client.ask("GET old; GET k; SET new r; DBSIZE; RESET; GET new"), "1; nil; OK; 2; RESET; r");
    assert_eq!(listener.answer(), "pmessage __keyspace@0__:* __keyspace@0__:new set");
    assert_eq!(client.ask("INFO keyspace").matches("db0:").count(), 1);
    drop((client, listener));
    node.stop();
    let mut node = site.start(together);
    node.connect().ask("get k new\r\n", "VALUE k 0 1\r\nm\r\nEND\r\n");
    node.stop();
    assert_eq!(redis(&site.start("--data_dir data --durability everysec")).ask("MGET old new k"), "1 r m");
}

#[test]
fn all_protocols_share_a_database_0_that_is_only_ordered() {
    let node = Node::start(&["--cores", "2", "--database", "0=ordered"]);
    node.connect().ask("set k 0 0 1\r\n1\r\nincr k 1\r\nflush_all\r\n", "STORED\r\n2\r\nOK\r\n");
    let mut client = redis(&node);
    assert_eq!(client.ask("GET k; KEYS *"), "2; k");
    assert!(client.ask("RENAME k other").starts_with("CROSSSLOT"));
}
