//! Hashes whose fields expire, on a lone node.
//!
//! Lives here: running nodes, beside Redis and Valkey. Not here: a model and the stored bytes (`core/fields`),
//! rings (`cluster/redis/fields`).

use support::node::Node;
use support::redis::{Redis, Value};
use support::redis_data;
use support::redis_server::{RedisServer, Release};
use support::stories::{fields, ordered};
use support::wait::until;

use crate::disk::folder::Site;
use crate::disk::warm;
use crate::flash::FlashFile;

#[test]
#[ignore = "needs Redis 8"]
fn random_commands_are_answered_as_by_redis() {
    for (seed, cores) in [(1, "1"), (2, "4")] {
        let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
        let server = Node::start(&["--cores", cores]);
        fields::compare(&mut server.redis(), &mut redis.connect(), "", seed, 3000);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn hashes_on_flash_answer_as_redis_and_let_fields_expire() {
    for (seed, cores) in [(4, "1"), (5, "4")] {
        let file = FlashFile::new();
        let server = file.start_cold(&["--cores", cores]);
        let mut client = server.redis();
        fields::fill(&mut client, 100);
        fields::expect_rest(&mut client);
        let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
        fields::compare(&mut client, &mut redis.connect(), "", seed, 1000);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn an_ordered_database_answers_as_redis_and_lets_fields_expire() {
    let server = Node::start(&["--cores", "2", "--database", "2=ordered"]);
    let mut client = ordered::connect(&server.address().to_string());
    fields::fill(&mut client, 100);
    fields::expect_rest(&mut client);
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    fields::compare(&mut client, &mut redis.connect(), "{tag}", 3, 500);
}

/// Symptom: a string that replaced a hash expired with the hash's last field. Cause: `KEEPTTL` kept the item's end. Cure: the key's own.
#[test]
fn keepttl_does_not_keep_the_deadline_of_a_field() {
    let server = Node::start(&["--cores", "4"]);
    let mut client = server.redis();
    client.ask("HSETEX a EX 99 FIELDS 1 f 1; HSETEX b EX 99 FIELDS 1 f 1; HSETEX c EX 99 FIELDS 1 f 1; EXPIREAT c 4000000000");
    assert_eq!(client.ask("SET a 1 KEEPTTL; MSETEX 2 b 1 c 1 KEEPTTL"), "OK; 1");
    assert_eq!(client.ask("EXPIRETIME a; EXPIRETIME b; EXPIRETIME c"), "-1; -1; 4000000000");
}

#[test]
#[ignore = "needs Redis 8"]
fn commands_have_the_events_of_redis() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let server = Node::start(&["--cores", "1"]);
    let [found, expected] = [server.address().to_string(), redis.address()].map(|address| {
        let (mut client, mut listener) = (Redis::connect(&address), Redis::connect(&address));
        assert_eq!(client.ask("CONFIG SET notify-keyspace-events KA"), "OK");
        listener.ask("SUBSCRIBE __keyspace@0__:h");
        client.ask(
            "HSETEX h EX 0 FIELDS 1 a 1; HSETEX h EX 99 FIELDS 3 a 1 b 2 c 3; HPERSIST h FIELDS 1 a; HPERSIST h FIELDS 1 a; \
             HEXPIRE h 99 XX FIELDS 1 a; HEXPIRE h 99 FIELDS 1 a; HGETEX h PERSIST FIELDS 1 a; HGETEX h EX 99 FIELDS 1 a; \
             HINCRBY h a 1; HSETEX h KEEPTTL FIELDS 1 a 1; EXPIRE h 99; PERSIST h; HGETEX h EX 0 FIELDS 1 a; HEXPIRE h 0 FIELDS 1 b; \
             HGETDEL h FIELDS 1 c; HSET h a 1 b 2",
        );
        let mut events = Vec::new();
        // Nobody touches the key until the event has come.
        for command in ["HPEXPIRE h 300 FIELDS 1 a", "HPEXPIRE h 20 FIELDS 1 b"] {
            client.ask(command);
            events.push(listener.answer());
            while !events.last().unwrap().ends_with("hexpired") {
                events.push(listener.answer());
            }
        }
        events.push(listener.answer());
        events
    });
    assert_eq!(found, expected);
}

#[test]
#[ignore = "needs Redis 8"]
fn dumps_go_to_redis_and_come_from_redis_and_valkey() {
    let server = Node::start(&["--cores", "2"]);
    let mut node = server.redis();
    let carry = |source: &mut Redis, target: &mut Redis, key: &[u8]| {
        let dump = source.value(&[b"DUMP", key]);
        let reply = target.value(&[b"RESTORE", key, b"4000000000999", dump.bytes(), b"REPLACE", b"ABSTTL"]);
        assert_eq!(reply, Value::Text("OK".into()));
        assert_eq!(redis_data::read_key(target, key), redis_data::read_key(source, key));
        let dump = dump.bytes();
        [dump[0], dump[dump.len() - 10]]
    };
    for (release, forms) in [(Release::Redis8, [25, 24, 25]), (Release::Valkey9, [22, 22, 4])] {
        let Some(original) = RedisServer::start(release, &[]) else { return };
        let mut other = original.connect();
        for (key, value) in [("short", "7"), ("long", &"v".repeat(5000)), ("plain", "v")] {
            other.ask(&format!("HSET {key} a {value} b 2 c 3; PEXPIREAT {key} 4000000000999"));
            other.ask(&format!("HPEXPIREAT {key} 4000000000001 FIELDS 1 a; HPEXPIREAT {key} 4100000000000 FIELDS 1 c"));
        }
        other.ask("HPERSIST plain FIELDS 2 a c");
        let keys = ["short", "long", "plain"].map(str::as_bytes);
        assert_eq!(keys.map(|key| carry(&mut other, &mut node, key)[0]), forms, "{release:?}");
        if release == Release::Redis8 {
            assert_eq!(keys.map(|key| carry(&mut node, &mut other, key)), [[24, 12], [24, 12], [4, 8]]);
        }
    }
}

#[test]
fn deadlines_outlive_crashes_and_snapshots() {
    let site = Site::new();
    let start = || {
        let run = site.start("--durability always");
        let client = run.server.redis();
        (run, client)
    };
    // These fields expire while no node runs, or soon after.
    let (run, mut client) = start();
    fields::fill(&mut client, 300);
    drop(run);
    for commands in ["PING", "SAVE", "PING"] {
        let (_run, mut client) = start();
        fields::expect_rest(&mut client);
        client.ask(commands);
        fields::stir(&mut client);
    }
}

#[test]
fn deadlines_outlive_a_warm_restart() {
    let site = warm::Site::new();
    let server = site.start("-e memory");
    fields::fill(&mut server.redis(), 300);
    warm::stop(server, libc::SIGTERM);
    fields::expect_rest(&mut site.start("-e memory").redis());
}

#[test]
fn every_way_to_a_hash_skips_expired_fields() {
    let server = Node::start(&["--cores", "4"]);
    let mut client = server.redis();
    client.ask("HSET r:1 gone 1 stays 2; HPEXPIRE r:1 1 FIELDS 1 gone; HEXPIRE r:1 999 FIELDS 1 stays; RPUSH ids 1");
    until(|| client.ask("HEXISTS r:1 gone") == "0");
    assert_eq!(client.ask("SORT ids GET r:*->gone GET r:*->stays; SCAN 0 TYPE hash COUNT 9999; TTL r:1"), "nil 2; 0 r:1; -1");
    let mut http = server.connect();
    http.send("GET /_/record/r:1 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let record = String::from_utf8(http.read_to_end()).unwrap();
    assert!(record.contains("stays") && !record.contains("gone"), "{record}");
    let mut text = server.connect();
    for request in ["touch r:1 0\r\n", "md r:1 I T30\r\n"] {
        text.send(request);
        assert!(text.line().contains("WRONGTYPE"), "{request}");
    }
    assert_eq!(client.ask("MOVE r:1 1; SELECT 1; HKEYS r:1; TTL r:1; HPERSIST r:1 FIELDS 1 stays"), "1; OK; stays; -1; 1");
}

/// The item of such a hash has an expiry, but no client has given its key one.
#[test]
#[ignore = "slow"]
fn a_volatile_policy_spares_a_hash_that_ends_only_with_its_fields() {
    let server = Node::start(&["--cores", "1", "-m", "16", "--redis_config", "maxmemory-policy=volatile-lru"]);
    let mut client = server.redis();
    client.ask(&format!("HSETEX small EX 999 FIELDS 1 a v; HSETEX large EX 999 FIELDS 1 a {}", "v".repeat(5000)));
    assert_eq!(client.ask("COPY large volatile; EXPIRE volatile 9999"), "1; 1");
    let value = "v".repeat(3000);
    for batch in 0..200 {
        let sets: Vec<String> = (0..100).map(|number| format!("SET {batch}:{number} {value} EX 999")).collect();
        client.ask(&sets.join("; "));
    }
    assert_eq!(client.ask("EXISTS small large; EXISTS volatile 0:0"), "2; 0");
}

#[test]
#[ignore = "needs Redis 8"]
fn short_collections_are_ordered_and_scanned_as_in_redis() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let server = Node::start(&["--cores", "1"]);
    let (mut node, mut redis) = (server.redis(), redis.connect());
    // The second set is too long to be packed.
    for (key, factor) in [("short", 1), ("long", 10_i64.pow(14))] {
        let numbers: String = (0..512).map(|number| format!(" {}", (number * 7919 % 100_003 - 50_000) * factor)).collect();
        let commands = format!("SADD {key}{numbers}; SMEMBERS {key}; SSCAN {key} 0; SINTER {key} {key}; SUNION {key} none");
        assert_eq!(node.ask(&commands), redis.ask(&commands));
    }
    let texts: String = (0..128).map(|number| format!(" {number:t>64}")).collect();
    node.ask(&format!("SADD s{texts}; HSET h{texts}"));
    for command in ["SSCAN s 0", "HSCAN h 0"] {
        let answer = node.ask(command);
        assert!(answer.starts_with("0 ") && answer.split(' ').count() == 129, "{command}");
    }
}
