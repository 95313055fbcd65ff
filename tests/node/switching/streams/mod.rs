//! The stream commands of Redis 8, with Redis 8.8 as their judge and as the writer of append-only files.
//!
//! Lives here: a lone node beside that server. Not here: the random commands (`support::stories::newer_streams`), dumps (`dumps`).

mod dumps;

use support::node::Node;
use support::redis::{Redis, Value};
use support::redis_server::{RedisServer, Release};
use support::stories::newer_streams::{self, Commands, KEYS, call, state};
use support::wait::until;

use crate::disk::folder::Site;

/// Seed 1, or as many as `STREAM_SEEDS` says.
fn seeds() -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("STREAM_SEEDS").map_or(1, |count| count.parse().unwrap())
}

/// Runs random commands on fresh streams.
fn load(client: &mut Redis, seed: u64, count: usize) {
    let mut commands = Commands::new(seed);
    Commands::prepare(client);
    for _ in 0..count {
        let reply = call(client, &commands.draw());
        commands.note(&reply);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn random_commands_are_answered_as_by_redis() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    for (number, (cores, database)) in (0..).zip([("1", 0), ("3", 0), ("2", 2)]) {
        let server = Node::start(&["--cores", cores, "--database", "2=ordered"]);
        let mut node = server.redis();
        node.ask(&format!("SELECT {database}"));
        seeds().for_each(|seed| newer_streams::compare(&mut redis.connect(), &mut node, 3 * seed + number, 900));
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn random_commands_have_the_events_of_redis() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    newer_streams::keep_in_one_node(&mut redis.connect());
    let server = Node::start(&["--cores", "1"]);
    let [expected, found] = [redis.address(), server.address().to_string()].map(|address| {
        let [mut client, mut listener] = [(); 2].map(|()| Redis::connect(&address));
        client.ask("CONFIG SET notify-keyspace-events Kt$");
        listener.ask("PSUBSCRIBE __keyspace*");
        load(&mut client, 1, 600);
        client.ask("SET end 1");
        std::iter::repeat_with(|| listener.answer()).take_while(|event| !event.ends_with(":end set")).collect::<Vec<_>>()
    });
    assert!(expected.len() > 100);
    assert_eq!(found, expected);
}

#[test]
fn consumers_wait_for_released_and_idle_entries() {
    for (cores, database) in [("1", 0), ("3", 0), ("2", 2)] {
        let server = Node::start(&["--cores", cores, "--database", "2=ordered"]);
        let node = server.address().to_string();
        newer_streams::claimers_wait(&node, &node, database);
    }
}

#[test]
fn released_entries_and_receipts_outlive_a_kill() {
    for durability in ["always", "snapshot"] {
        let (site, options) = (Site::new(), format!("--durability {durability}"));
        let show = |client: &mut Redis| KEYS.map(|key| call(client, &["DUMP", key]));
        let before = {
            let run = site.start(&options);
            let mut client = run.server.redis();
            load(&mut client, 2, 250);
            client.ask("XGROUP CREATE s0 last 0; XADD s0 9999999999999 f v; XNACK s0 last FAIL IDS 1 9999999999999 FORCE");
            if durability == "snapshot" {
                assert_eq!(client.ask("SAVE"), "OK");
            }
            show(&mut client)
        };
        assert!(before.iter().any(|dump| dump.bytes()[0] == 27));
        assert_eq!(show(&mut site.start(&options).server.redis()), before, "{durability}");
    }
}

/// An append-only file has the same commands as a replica gets. Redis's own loading of the file is the judge, since the file lacks
/// some effects, such as the consumer of a read that has found nothing.
#[test]
#[ignore = "needs Redis 8"]
fn a_node_takes_every_command_of_an_append_only_file() {
    let options = ["--appendonly", "yes", "--aof-use-rdb-preamble", "no", "--appendfsync", "always"];
    let Some(redis) = RedisServer::start(Release::Redis8, &options) else { return };
    let (server, mut source) = (Node::start(&["--cores", "2"]), redis.connect());
    newer_streams::keep_in_one_node(&mut source);
    load(&mut source, 3, 700);
    source
        .ask("XTRIM s0 MAXLEN ~ 2 LIMIT 500 DELREF; XADD s1 ACKED MAXLEN ~ 3 LIMIT 500 * f v; XADD s2 MINID ~ 1 LIMIT 9 * f v");
    source.ask("XADD s0 IDMP p m * f v; XCFGSET s1 IDMP-DURATION 7; XGROUP CREATE s1 g 0; XADD s1 9999999999999 f v");
    assert_eq!(source.ask("XNACK s1 g FATAL IDS 1 9999999999999 FORCE"), "1");
    for (file, expected) in [("1.incr", ["LIMIT", "IDMP", "XACKDEL"]), ("2.base", ["XIDMPRECORD", "XCFGSET", "XNACK"])] {
        if file == "2.base" {
            source.ask("BGREWRITEAOF");
            until(|| source.ask("INFO persistence").contains("aof_rewrite_in_progress:0"));
        }
        assert_eq!(source.ask("DEBUG LOADAOF"), "OK");
        let path = redis.folder.path().join(format!("appendonlydir/appendonly.aof.{file}.aof"));
        let commands = commands_of(&std::fs::read(path).unwrap());
        assert!(expected.iter().all(|word| commands.iter().flatten().any(|found| found == word.as_bytes())), "{file}");
        let mut node = server.redis();
        node.ask("FLUSHALL");
        for words in commands.iter().filter(|words| ![&b"SELECT"[..], b"MULTI", b"EXEC"].contains(&&words[0][..])) {
            let reply = node.value(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
            assert!(!matches!(reply, Value::Error(_)), "{}: {reply:?}", words.join(&b' ').escape_ascii());
        }
        assert_eq!(state(&mut node), state(&mut source), "{file}");
    }
}

/// The commands of a file, each as its words.
fn commands_of(mut rest: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let mut commands: Vec<Vec<Vec<u8>>> = Vec::new();
    while let Some(end) = rest.iter().position(|byte| *byte == b'\r') {
        let (mark, length) = (rest[0], str::from_utf8(&rest[1..end]).unwrap().parse::<usize>().unwrap());
        rest = &rest[end + 2..];
        if mark == b'*' {
            commands.push(Vec::new());
        } else {
            commands.last_mut().unwrap().push(rest[..length].to_vec());
            rest = &rest[length + 2..];
        }
    }
    commands
}
