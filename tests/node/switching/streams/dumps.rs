//! `DUMP`, `RESTORE` and `MIGRATE` between a node and the real servers.
//!
//! Lives here: every type and encoding in both directions, refusals, and our own older payloads. Not here: damaged dumps (`core`).

use support::node::Node;
use support::redis::{Redis, Value};
use support::redis_data;
use support::redis_server::{RedisServer, Release};
use support::stories::newer_streams::{KEYS, call, state};

use super::load;

/// Writes each type in each encoding.
fn fill(client: &mut Redis) {
    let many = |count: usize, word: fn(usize) -> String| (0..count).map(word).collect::<Vec<_>>().join(" ");
    let commands = [
        "SET short text; SET number -70000; SET timed 7 PXAT 4102444800123; PFADD count a b c; SETBIT bits 9000 1".into(),
        format!("SET compressed {}", "ab".repeat(5000)),
        format!("RPUSH small-list a 7 -300; RPUSH list {}", many(3000, |n| format!("element{n}"))),
        format!("DEBUG QUICKLIST-PACKED-THRESHOLD 100; RPUSH plain-list a {} b", "long".repeat(3000)),
        format!("SADD numbers 1 -70000 9000000000; SADD small-set a 1; SADD set {}", many(600, |n| format!("member{n}"))),
        format!("HSET small-hash f v n 12; HSET hash {}", many(600, |n| format!("field{n} {n}"))),
        format!("ZADD small-zset 1.5 a -inf b 3 7; ZADD zset {}", many(300, |n| format!("{n}.25 member{n}"))),
        (1..=250).map(|id| format!("XADD stream {id} name{} {id}", id % 2)).collect::<Vec<_>>().join("; "),
        "XDEL stream 7; XGROUP CREATE stream g 0; XREADGROUP GROUP g c COUNT 9 STREAMS stream >".into(),
        "XGROUP CREATE empty-stream g $ MKSTREAM".into(),
    ];
    for commands in commands {
        let replies = client.ask(&commands);
        assert!(!replies.contains("ERR"), "{replies}");
    }
}

fn copy_all(source: &mut Redis, target: &mut Redis) {
    target.ask("FLUSHALL");
    for key in call(source, &["KEYS", "*"]).into_list() {
        let Value::Number(deadline) = source.value(&[b"PEXPIRETIME", key.bytes()]) else { panic!("{key:?} has no deadline") };
        let (deadline, dump) = (deadline.max(0).to_string(), source.value(&[b"DUMP", key.bytes()]));
        let reply = target.value(&[b"RESTORE", key.bytes(), deadline.as_bytes(), dump.bytes(), b"ABSTTL"]);
        assert_eq!(reply, Value::Text("OK".into()), "{key:?}");
    }
}

/// Symptom: `RESTORE` and `MIGRATE` took no value of Redis 8.8. Cause: its version was unknown. Cure: only the form counts.
#[test]
#[ignore = "needs redis-server"]
fn every_encoding_goes_into_a_node_and_back() {
    let server = Node::start(&["--cores", "2"]);
    for redis in Release::ALL.into_iter().filter_map(|release| RedisServer::start(release, &[])) {
        let (mut source, mut node) = (redis.connect(), server.redis());
        fill(&mut source);
        let mut expected = redis_data::read(&mut source);
        copy_all(&mut source, &mut node);
        redis_data::assert_equal(&expected, &redis_data::read(&mut node));
        copy_all(&mut node, &mut source);
        redis_data::assert_equal(&expected, &redis_data::read(&mut source));

        // MIGRATE sends the time that is left, so a deadline shifts.
        expected.remove("0/timed");
        node.ask("FLUSHALL");
        let keys = expected.keys().map(|name| &name[2..]).collect::<Vec<_>>().join(" ");
        assert_eq!(source.ask(&format!("MIGRATE 127.0.0.1 {}  0 30000 KEYS {keys}", server.address().port())), "OK");
        redis_data::assert_equal(&expected, &redis_data::read(&mut node));
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn released_entries_and_receipts_go_into_a_node_and_back() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let server = Node::start(&["--cores", "2"]);
    let (mut source, mut node) = (redis.connect(), server.redis());
    load(&mut source, 4, 600);
    let (id, expected) = (source.ask("XADD s0 IDMPAUTO p * a b c d"), state(&mut source));
    copy_all(&mut source, &mut node);
    assert_eq!(state(&mut node), expected);
    copy_all(&mut node, &mut source);
    assert_eq!(state(&mut source), expected);
    let [by_redis, by_node] = [&mut source, &mut node].map(|client| {
        assert_eq!(client.ask("XADD s0 IDMPAUTO p * c d a b"), id);
        // One by one, to show their order.
        let claim = |key| format!("XREADGROUP GROUP g z COUNT 1 CLAIM 3600000 STREAMS {key} >");
        let claims = KEYS.iter().cycle().take(30).map(|key| client.ask(&claim(key)));
        claims.map(|reply| reply.split(' ').nth(1).map(String::from)).collect::<Vec<_>>()
    });
    assert_eq!(by_node, by_redis);
}

/// A body with a version and the right checksum.
fn sealed(body: &[u8], version: u16) -> Vec<u8> {
    let dump = [body, &version.to_le_bytes()].concat();
    [&dump[..], &crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&dump).to_le_bytes()].concat()
}

#[test]
#[ignore = "needs Redis 8"]
fn a_refusal_names_form_and_version() {
    let server = Node::start(&["--cores", "1"]);
    let mut node = server.redis();
    let mut restore = |dump: &[u8]| format!("{:?}", node.value(&[b"RESTORE", b"k", b"0", dump, b"REPLACE"]));
    for version in [1, 13, 17, 79, 81, u16::MAX] {
        assert_eq!(restore(&sealed(b"\x00\x01v", version)), "\"OK\"");
    }
    let empty_stream = b"\x1b\0\0\0\0\0\0\0\0\0\0\x40\x64\x40\x64\0\0\0";
    assert_eq!(restore(&sealed(empty_stream, 14)), "\"OK\"");
    for (body, version, name) in [
        (&b"\x07\x00"[..], 9, "a module value"),
        (b"\xf3\x01", 13, "a key with metadata of a module"),
        (b"\x17\x00", 81, "a path hash"),
        (b"\x63\x00", 14, "damaged, or unknown"),
        (empty_stream, 80, "damaged, or unknown"),
    ] {
        let (reply, form) = (restore(&sealed(body, version)), body[0]);
        let expected = format!("-ERR Bad data format: this value of form {form} and version {version} is {name}");
        assert!(reply.starts_with(&expected), "{reply}");
    }
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let mut source = redis.connect();
    source.ask("ARSET array 0 v");
    assert!(restore(call(&mut source, &["DUMP", "array"]).bytes()).contains("form 28 and version 14 is an array"));
}

#[test]
fn our_older_payloads_are_read_and_written() {
    let server = Node::start(&["--cores", "1"]);
    let mut node = server.redis();
    for line in include_str!("../../../data/formats/dumps-1.txt").lines().filter(|line| !line.starts_with('#')) {
        let [digits, commands, replies] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let dump: Vec<u8> =
            (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect();
        assert_eq!(node.value(&[b"RESTORE", b"k", b"0", &dump, b"REPLACE"]), Value::Text("OK".into()), "{line}");
        assert_eq!(node.ask(commands), replies);
        assert_eq!(call(&mut node, &["DUMP", "k"]).bytes(), dump, "{line}");
    }
}

/// Symptom: one value of 16,378 bytes made a sound file "damaged". Cause: newer servers write its length in a byte less.
#[test]
#[ignore = "needs redis-server"]
fn stream_values_at_the_bounds_of_each_length_arrive() {
    let server = Node::start(&["--cores", "1", "--max_item_size", "4m"]);
    for release in Release::ALL {
        let Some(redis) = RedisServer::start(release, &["--sanitize-dump-payload", "yes"]) else { continue };
        let (mut source, mut node) = (redis.connect(), server.redis());
        for length in [63, 125, 4095, 16_378, 2_097_146].into_iter().flat_map(|bound| bound - 1..=bound + 1) {
            source.call(&["XADD", &length.to_string(), "1-1", "f", &"x".repeat(length), "g", "v"]);
        }
        let expected = redis_data::read(&mut source);
        copy_all(&mut source, &mut node);
        redis_data::assert_equal(&expected, &redis_data::read(&mut node));
        // Redis 7.0 gets its form only by `pbcache export --for redis-7.0`.
        if release != Release::Redis7 {
            copy_all(&mut node, &mut source);
            redis_data::assert_equal(&expected, &redis_data::read(&mut source));
        }
    }
}
