//! Commands on long strings and on several long sets, and answers that differed from those of Redis.
//!
//! Lives here: their results and what they copy. Not here: short values (`tests/data/transcripts`).

use std::sync::Arc;

use pbcache::arena::Body;
use pbcache::command::{Command, Get, Reply, Store, StoreMode, Value, Verb};
use pbcache::key::Key;
use pbcache::protocol::{self, Session, Step};
use pbcache::types;
use support::random::Random;

use super::shards::{Policy, Shards};

/// Symptom: a log that grew to 1 MB in steps of 100 bytes copied gigabytes. Cause: each APPEND wrote the string anew. Cure: its body grows.
#[test]
fn a_long_string_grows_where_it_lies_unless_a_reader_holds_it() {
    fn body(shards: &mut Shards) -> Option<Arc<Body>> {
        let get = Command { key: Key::new(b"log"), verb: Verb::Get(Get::default()), value: Value::EMPTY };
        let Reply::Item(item) = shards.engines[0].execute(&get, shards.now) else { return None };
        if let Value::Body(body) = item.value { Some(body.clone()) } else { None }
    }
    let (mut shards, mut random, mut expected) = (Shards::new(8, 1, Policy::Evict), Random(6), b"v".to_vec());
    shards.ask("set log v ex 1000");
    while expected.len() < 900_000 {
        let tail = vec![random.next() as u8; if random.one_in(50) { 70_000 } else { random.pick(&[0, 1, 100, 4096, 5000]) }];
        let place = body(&mut shards).as_ref().map(Arc::as_ptr);
        let reader = body(&mut shards).filter(|_| random.one_in(10));
        if random.one_in(2) {
            assert_eq!(
                shards.call(&[b"append", b"log", &tail]),
                Ok(format!(":{}\r\n", expected.len() + tail.len()).into_bytes())
            );
        } else {
            let verb = Verb::Store(Store { mode: StoreMode::Append, ..Store::default() });
            shards.engines[0].execute(&Command { key: Key::new(b"log"), verb, value: Value::Bytes(&tail) }, shards.now);
        }
        match reader {
            Some(reader) => assert!(reader.to_vec() == expected),
            None => assert!(place.is_none() || place == body(&mut shards).as_ref().map(Arc::as_ptr)),
        }
        expected.extend(tail);
        shards.verify();
    }
    assert!(shards.call(&[b"append", b"log", &vec![0; 200_000]]).is_err());
    assert!(body(&mut shards).unwrap().to_vec() == expected);
    assert_eq!(shards.ask("ttl log"), ":1000");
    shards.engines.clear();
    assert_eq!(shards.arena.used_bytes(), 0);
}

#[test]
#[ignore = "slow"]
fn sets_of_many_batches_are_combined_whole() {
    let mut shards = Shards::new(8, 1, Policy::Evict);
    for number in 0..1536 {
        shards.ask(&format!("zadd z {number} {}", 2 * number));
        shards.ask(&format!("sadd even {}", 2 * number));
        shards.ask(&format!("sadd s {}", 3 * number));
    }
    for (line, answer) in [
        ("zintercard 2 z s", ":512"),
        ("zintercard 2 s z limit 300", ":300"),
        ("sintercard 2 s even", ":512"),
        ("sintercard 2 s even limit 300", ":300"),
        ("sdiffstore t s even", ":1024"),
        ("zdiffstore t 2 z s", ":1024"),
        ("zinterstore t 2 s z weights 5 2", ":512"),
        ("zrange t -1 -1 withscores", "*2 $4 3066 $4 3071"),
        ("zunionstore t 3 z s z", ":2560"),
        ("zrange t 0 1 withscores", "*4 $1 0 $1 1 $4 1005 $1 1"),
        ("zscore t 6", "$1 7"),
    ] {
        assert_eq!(shards.ask(line), answer, "{line}");
    }
}

/// Symptom: ZRANK refused WITHSCORE, ZRANGE by rank obeyed an offset. Cure: the answers of Redis 7.2.
#[test]
fn options_are_read_as_redis_reads_them() {
    let mut shards = Shards::new(8, 1, Policy::Evict);
    for (line, answer) in [
        ("zadd z 1.5 a 2 b", ":2"),
        ("zrank z a WITHSCORE", "*2 :0 $3 1.5"),
        ("zrevrank z a withscore", "*2 :1 $3 1.5"),
        ("zrank z c withscore", "*-1"),
        ("zrank z a withscores", "syntax error"),
        ("zrank z a withscore more", "wrong number of arguments"),
        ("zrange z 0 -1 limit 1 -1", "*2 $1 a $1 b"),
    ] {
        assert!(shards.ask(line).contains(answer), "{line}");
    }
}

/// Symptom: sessions that only `EXPIRE` renewed were evicted as unused.
#[test]
fn a_new_expiry_is_a_use_of_a_key() {
    let mut shards = Shards::new(8, 1, Policy::Evict);
    shards.ask("set k v");
    let inspect = Command { key: Key::new(b"k"), verb: Verb::Inspect, value: Value::EMPTY };
    for (line, is_use) in [("ttl k", false), ("expire k 600", true), ("pexpire k 600001", true), ("persist k", true)] {
        shards.now = shards.now.plus_ms(9000);
        shards.ask(line);
        let is_used = matches!(shards.engines[0].execute(&inspect, shards.now), Reply::Item(item) if item.idle_s == 0);
        assert_eq!(is_used, is_use, "{line}");
    }
}

/// Symptom: TOUCH left OBJECT IDLETIME as it was. Cause: it only looked whether the key is there. Cure: it reads the key, of any type.
#[test]
fn touch_is_a_use_of_a_key() {
    let mut shards = Shards::new(8, 1, Policy::Evict);
    for line in ["hset k f v", "set k v"] {
        shards.ask(line);
        shards.now = shards.now.plus_ms(9000);
        let (engine, now) = (&mut shards.engines[0], shards.now);
        let mut session = Session::new(protocol::Options { registry: types::built_in(), ..protocol::Options::default() });
        let Step::Command { command, .. } = session.step(b"*2\r\n$5\r\nTOUCH\r\n$1\r\nk\r\n") else { panic!("no command") };
        engine.execute(&command, now);
        assert!(
            matches!(engine.execute(&Command { verb: Verb::Inspect, ..command }, now), Reply::Item(item) if item.idle_s == 0)
        );
    }
}
