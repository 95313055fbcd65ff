//! `CONFIG SET` and `--redis_config`: a setting that is answered with OK has its effect.
//!
//! Lives here: stories that need a node of their own. Not here: syntax and errors (`data/transcripts/resp/server`).

use std::ops::Range;

use support::node::{Node, command};
use support::ports::free_port;
use support::process::RunToEnd;
use support::redis::Redis;
use support::wait::until;

/// Runs commands for each of these numbers, which replace `#`; `@` is a value of so many bytes. Returns how many are refused with OOM.
/// Few are under way at once: values in flight take memory that no eviction frees.
fn write(client: &mut Redis, commands: &str, numbers: Range<usize>, value_bytes: usize) -> usize {
    let commands = commands.replace('@', &"v".repeat(value_bytes));
    let all: Vec<String> = numbers.map(|number| commands.replace('#', &number.to_string())).collect();
    all.chunks((200_000 / value_bytes.max(4000)).max(1)).map(|some| client.ask(&some.join("; ")).matches("OOM").count()).sum()
}

fn count(client: &mut Redis, pattern: &str) -> usize {
    client.ask(&format!("KEYS {pattern}")).split_whitespace().count()
}

#[test]
#[ignore = "slow"]
fn noeviction_refuses_writes_until_another_policy_is_set() {
    let server = Node::start(&["--cores", "2", "--memory_size", "16"]);
    let mut client = server.redis();
    assert_eq!(client.ask("CONFIG SET maxmemory-policy noeviction"), "OK");
    let refused = write(&mut client, "SET k# @", 0..5000, 4000);
    assert!(refused > 0);
    assert_eq!(count(&mut client, "*"), 5000 - refused);
    assert!(client.ask("INFO memory").contains("maxmemory_policy:noeviction\r"));
    assert_eq!(server.connect().stat("settings", "evictions"), "off");
    assert_eq!(
        client.ask("CONFIG SET maxmemory-policy allkeys-lru; CONFIG GET maxmemory-policy"),
        "OK; maxmemory-policy allkeys-lru"
    );
    assert_eq!(write(&mut client, "SET l# @", 0..5000, 4000), 0);
    assert!(count(&mut client, "k*") < 5000 - refused);
}

#[test]
#[ignore = "slow"]
fn a_volatile_policy_evicts_only_keys_with_an_expiry() {
    for cores in ["1", "3"] {
        let options = ["--cores", cores, "--memory_size", "16", "--redis_config", "maxmemory-policy=volatile-lru"];
        let server = Node::start(&options);
        let mut client = server.redis();
        // Both kinds lie in the same segments.
        assert_eq!(write(&mut client, "SET lasting# @; SET a# @; EXPIRE a# 1000", 0..1200, 3000), 0);
        assert_eq!(write(&mut client, "SET b# @ EX 1000; GET b#", 0..4000, 5000), 0);
        assert_eq!(write(&mut client, "SET c# @ EX 1000", 0..100, 200_000), 0);
        assert_eq!(count(&mut client, "lasting*"), 1200);
        // Keys that get their expiry late may go too.
        assert_eq!(write(&mut client, "EXPIRE lasting# 1000", 0..600, 0), 0);
        let refused = write(&mut client, "SET more# @", 0..4000, 4000);
        assert!((1..3000).contains(&refused), "{refused}");
        assert_eq!(count(&mut client, "*"), 600 + 4000 - refused, "on {cores} cores");
        assert_eq!(client.ask("EXISTS lasting599; EXISTS lasting600"), "0; 1");
    }
}

/// The core of a database that is `together` soon has nothing to evict of its own.
#[test]
#[ignore = "slow"]
fn other_cores_evict_for_keys_without_an_expiry() {
    let server = Node::start(&["--cores", "2", "--memory_size", "24", "--database", "1=together"]);
    let mut client = server.redis();
    assert_eq!(write(&mut client, "SET cached# @ EX 1000", 0..6000, 4000), 0);
    assert_eq!(client.ask("CONFIG SET maxmemory-policy volatile-ttl; SELECT 1"), "OK; OK");
    // On a loaded machine a write may lose its patience with the other core.
    for first in (0..4000).step_by(50) {
        until(|| write(&mut client, "SET job# @", first..first + 50, 4000) == 0);
    }
    assert_eq!(count(&mut client, "*"), 4000);
}

#[test]
fn maxclients_refuses_newcomers_and_keeps_those_who_are_there() {
    let server = Node::start(&["--cores", "1", "--redis_config", "maxclients=2"]);
    let [mut first, mut second] = [(); 2].map(|()| server.redis());
    assert_eq!([first.ask("PING"), second.ask("PING")], ["PONG"; 2]);
    assert_eq!(server.connect().line(), "ERROR Too many open connections");
    assert_eq!(first.ask("CONFIG SET maxclients 3"), "OK");
    let mut third = server.redis();
    assert_eq!(third.ask("CONFIG SET maxclients 1; CONFIG GET maxclients"), "OK; maxclients 1");
    assert_eq!(second.ask("PING"), "PONG");
    assert_eq!(server.connect().line(), "ERROR Too many open connections");
}

/// Seconds until the kernel probes the one connection to this port; `None` if it never will.
fn keepalive_s(server: &Node) -> Option<u64> {
    let (table, local) = (std::fs::read_to_string("/proc/net/tcp").unwrap(), format!("0100007F:{:04X}", server.port));
    let mut sockets = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let (timer, ticks) = sockets.find(|fields| fields[1] == local && fields[3] == "01")?[5].split_once(':')?;
    (timer == "02").then(|| u64::from_str_radix(ticks, 16).unwrap() / 100)
}

#[test]
fn tcp_keepalive_reaches_new_connections() {
    let server = Node::start(&["--cores", "1", "--redis_config", "tcp-keepalive=5000"]);
    let mut client = server.redis();
    assert_eq!(client.ask("CONFIG GET tcp-keepalive"), "tcp-keepalive 5000");
    until(|| keepalive_s(&server).is_some_and(|seconds| (4000..=5000).contains(&seconds)));
}

#[test]
#[ignore = "slow"]
fn clients_that_leave_too_much_unread_are_closed() {
    for (limit, request) in
        [("normal 1mb 0 0", "GET long"), ("normal 0 1mb 1", "GET long"), ("pubsub 0 1mb 1", "SUBSCRIBE news")]
    {
        let server = Node::start(&["--cores", "1", "--max_item_size", "20m"]);
        let (mut client, mut slow, long) = (server.redis(), server.redis(), "v".repeat(16 << 20));
        assert_eq!(client.call(&["CONFIG", "SET", "client-output-buffer-limit", limit]), "OK");
        assert!(client.ask("CONFIG GET client-output-buffer-limit").contains(&limit.replace("1mb", "1048576")));
        assert_eq!(client.call(&["SET", "long", &long]), "OK");
        let listing = format!("CLIENT LIST ID {}", slow.ask("CLIENT ID"));
        slow.send(request);
        if request.starts_with("SUBSCRIBE") {
            slow.answer();
            (0..80).for_each(|_| _ = client.call(&["PUBLISH", "news", &long[..200_000]]));
        }
        until(|| client.ask(&listing).is_empty());
    }
}

#[test]
fn the_hard_limit_of_subscribers_holds_with_either_io() {
    for io in ["auto", "epoll"] {
        let server = Node::start(&["--cores", "1", "--io", io]);
        let (mut client, mut subscriber) = (server.redis(), server.redis());
        assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news 1");
        assert_eq!(client.call(&["CONFIG", "SET", "client-output-buffer-limit", "pubsub 1000 0 0"]), "OK");
        client.call(&["PUBLISH", "news", &"m".repeat(1000)]);
        assert_eq!(subscriber.answer(), "closed");
    }
}

/// Symptom: under the default threshold SLOWLOG stayed empty. Cause: the clock was read only when glommio's preempt timer had
/// fired, and that ran for an hour. Cure: the kernel's coarse clock tells when to read it.
#[test]
fn the_slow_log_has_a_slow_command_under_the_default_threshold() {
    for io in ["auto", "epoll"] {
        let server = Node::start(&["--cores", "1", "--io", io]);
        let mut client = server.redis();
        // Ten million steps take more than 10 ms on any machine.
        assert_eq!(
            client.call(&["EVAL", "local sum = 0 for step = 1, 1e7 do sum = sum + 1 end return sum", "1", "k"]),
            "10000000"
        );
        let log = client.ask("SLOWLOG GET");
        assert!(log.contains("EVAL local sum"), "{io}: {log}");
    }
}

#[test]
fn the_slow_log_keeps_to_its_length() {
    let server = Node::start(&["--cores", "2", "--redis_config", "slowlog-log-slower-than=0,slowlog-max-len=3"]);
    let mut client = server.redis();
    (0..5).for_each(|_| _ = client.ask("GET k"));
    assert_eq!(client.ask("SLOWLOG LEN; CONFIG SET slowlog-max-len 0; SLOWLOG LEN"), "3; OK; 0");
}

#[test]
fn settings_are_given_at_the_start() {
    let limits = "client-output-buffer-limit=pubsub 2mb 0 0";
    let server =
        Node::start(&["--cores", "1", "--redis_config", "notify-keyspace-events=E$,MAXMEMORY=32mb", "--redis_config", limits]);
    let (mut client, mut subscriber) = (server.redis(), server.redis());
    assert_eq!(subscriber.ask("SUBSCRIBE __keyevent@0__:set"), "subscribe __keyevent@0__:set 1");
    until(|| client.ask("PUBSUB NUMSUB __keyevent@0__:set").ends_with(" 1"));
    assert_eq!(client.ask("SET k v; CONFIG GET maxmemory"), "OK; maxmemory 33554432");
    assert_eq!(subscriber.answer(), "message __keyevent@0__:set k");
    assert!(client.ask("CONFIG GET client-output-buffer-limit").ends_with("pubsub 2097152 0 0"));
}

#[test]
fn a_wrong_setting_ends_the_start_and_is_not_repeated() {
    for (setting, sentence) in [
        ("requirepass=hunter2", "--redis_config requirepass is refused: use --requirepass_file instead."),
        ("requirepass hunter2", "--redis_config needs NAME=VALUE"),
        ("masterauth=hunter2", "--redis_config masterauth is refused: no such setting"),
        ("hz=hunter2", "--redis_config hz is refused: argument couldn't be parsed into an integer."),
        ("min-replicas-to-write=1", "--redundancy"),
        ("maxmemory=1", "at least 8mb"),
        ("appendonly=yes", "use --durability instead."),
    ] {
        let output = command(free_port(), &["--redis_config", setting]).run_to_end();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(sentence) && !errors.contains("hunter2"), "{setting}: {errors}");
    }
}

#[test]
fn shutdown_needs_its_option_and_promises_no_snapshot() {
    assert!(Node::start(&["--cores", "1"]).redis().ask("SHUTDOWN").contains("--enable_shutdown"));
    let mut server = Node::start(&["--cores", "1", "--enable_shutdown"]);
    assert!(server.redis().ask("SHUTDOWN SAVE").contains("without --durability"));
    assert_eq!(server.redis().ask("SHUTDOWN NOSAVE"), "closed");
    assert_eq!(server.wait(std::time::Duration::from_secs(30)), Some(0));
}
