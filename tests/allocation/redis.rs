//! No allocation for the usual commands of Redis clients on small values, counted by the allocator itself.
//!
//! ```text
//!   bytes --> session --> command --> engine --> answer       SET GET INCR HSET HGET LPUSH LPOP --> 0 allocations
//! ```
//!
//! Lives here: one session and one engine. Not here: connections (`connection`), other doors (`protocol`).

use std::sync::Arc;

use pbcache::arena::{Arena, Body};
use pbcache::buffer::Buffer;
use pbcache::command::{Command, Get, Reply, Store, Value, Verb};
use pbcache::engine::{Engine, Options};
use pbcache::key::Key;
use pbcache::protocol::{self, Session, Step, encode};
use pbcache::time::Timestamp;
use pbcache::types;
use support::counting;

const REQUESTS: [&str; 12] = [
    "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nhello\r\n",
    "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
    "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n",
    "*4\r\n$4\r\nHSET\r\n$1\r\nh\r\n$5\r\nfield\r\n$5\r\nvalue\r\n",
    "*3\r\n$4\r\nHGET\r\n$1\r\nh\r\n$5\r\nfield\r\n",
    "*3\r\n$5\r\nLPUSH\r\n$1\r\nl\r\n$7\r\nelement\r\n",
    "*3\r\n$5\r\nLPUSH\r\n$1\r\nl\r\n$7\r\nelement\r\n",
    "*2\r\n$4\r\nLPOP\r\n$1\r\nl\r\n",
    "*2\r\n$4\r\nLPOP\r\n$1\r\nl\r\n",
    "ZADD board CH 7 ann\r\n",
    "ZINCRBY board 0.5 ann\r\n",
    "ZSCORE board ann\r\n",
];

fn session_and_engine() -> (Session, Engine) {
    let arena = Arena::new(8 << 20, 8 << 20, 1).unwrap();
    let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
    let mut engine = Engine::with_secret(options, arena, [1, 2]);
    engine.serve(types::built_in());
    (Session::new(protocol::Options { registry: types::built_in(), ..protocol::Options::default() }), engine)
}

fn drive(session: &mut Session, engine: &mut Engine, requests: &[impl AsRef<str>], now: Timestamp, output: &mut Buffer) {
    for request in requests.iter().map(AsRef::as_ref) {
        let Step::Command { command, framing, .. } = session.step(request.as_bytes()) else {
            panic!("no command: {request:?}")
        };
        output.clear();
        let reply = engine.execute(&command, now);
        assert!(!matches!(reply, Reply::Busy | Reply::Error(_)), "{request:?}: {reply:?}");
        encode(&framing, command.key.bytes, &reply, output);
        assert!(!output.bytes.starts_with(b"-"), "{request:?}");
    }
}

#[test]
#[ignore = "slow"]
fn usual_commands_allocate_nothing() {
    let (mut session, mut engine) = session_and_engine();
    let (mut output, mut now) = (Buffer::with_capacity(4096), Timestamp::from_seconds(1_700_000_000));
    let mut rounds = |count: u32, output: &mut Buffer| {
        for round in 0..count {
            drive(&mut session, &mut engine, &REQUESTS, now, output);
            now = now.plus_ms(1);
            if round.is_multiple_of(64) {
                engine.tick(now, 64);
            }
        }
    };
    // Until every segment has had its turn.
    rounds(60_000, &mut output);
    let before = counting::allocations();
    rounds(20_000, &mut output);
    assert_eq!(counting::allocations() - before, 0);
}

/// Symptom: under BullMQ the thread of channels took a sixth of the CPU time. Cause: every write of a script made a keyspace event, though
/// nobody listened. Cure: `Keys::tells_events`.
#[test]
fn the_writes_of_a_script_make_no_events_for_nobody() {
    let (mut session, mut engine) = session_and_engine();
    let (mut output, now) = (Buffer::with_capacity(4096), Timestamp::from_seconds(1_700_000_000));
    let script = "redis.call('incr', KEYS[1]) return redis.call('del', KEYS[1])";
    let requests = vec![format!("*4\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n1\r\n$1\r\nk\r\n", script.len()); 2000];
    drive(&mut session, &mut engine, &requests, now, &mut output);
    let before = counting::allocations();
    drive(&mut session, &mut engine, &requests, now, &mut output);
    let count = counting::allocations() - before;
    assert!(count < 500, "{count}");
    assert_eq!(output.bytes, b":1\r\n");
}

/// A part of a long value is read and written where it lies: in its record, in pages, in memory of its own. Who still reads the old value
/// keeps it.
#[test]
fn a_part_of_a_long_value_costs_no_copy_of_the_rest() {
    let arena = Arena::new(8 << 20, 8 << 20, 1).unwrap();
    let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
    let mut engine = Engine::with_secret(options, arena.clone(), [1, 2]);
    engine.serve(types::built_in());
    let mut session = Session::new(protocol::Options { registry: types::built_in(), ..protocol::Options::default() });
    let (mut output, now) = (Buffer::with_capacity(4096), Timestamp::from_seconds(1_700_000_000));
    let (key, get) = (Key::new(b"k"), Verb::Get(Get::default()));
    for length in [1000, 30_000, 300_000] {
        let mut body = Body::lease(&arena, length).unwrap();
        body.write(0, &vec![b'a'; length]);
        let (body, verb) = (Arc::new(body), Verb::Store(Store::default()));
        assert!(matches!(engine.execute(&Command { key, verb, value: Value::Body(&body) }, now), Reply::Stored(_)));
        drop(body);
        // Over the border of two pages, and the last bytes.
        let parts = [(0, "bc"), ((length / 4096 * 4096).saturating_sub(1), "bc"), (length - 2, "bc")]
            .map(|(at, part)| (at.min(length - 2), part));
        let word = |word: &str| format!("${}\r\n{word}\r\n", word.len());
        let change =
            |(at, part): (usize, &str)| format!("*4\r\n$8\r\nSETRANGE\r\n$1\r\nk\r\n{}{}", word(&at.to_string()), word(part));
        let mut requests = parts.map(change).to_vec();
        requests.push("*4\r\n$6\r\nSETBIT\r\n$1\r\nk\r\n$2\r\n23\r\n$1\r\n0\r\n".into());
        requests.push("*3\r\n$6\r\nGETBIT\r\n$1\r\nk\r\n$2\r\n22\r\n".into());
        requests.push("*4\r\n$8\r\nGETRANGE\r\n$1\r\nk\r\n$1\r\n0\r\n$1\r\n9\r\n".into());
        // These ignore the value, or read it window by window.
        let looks = ["TTL k", "EXPIRE k 1000", "TYPE k", "SETNX k v", "BITCOUNT k", "BITCOUNT k -9 -1 BIT", "BITPOS k 0"];
        requests.splice(..0, looks.map(|look| format!("{look}\r\n")));
        drive(&mut session, &mut engine, &requests, now, &mut output);
        let before = counting::allocations();
        (0..10).for_each(|_| drive(&mut session, &mut engine, &requests, now, &mut output));
        assert_eq!(counting::allocations() - before, 0, "{length}");
        assert_eq!(output.bytes, b"$10\r\nbc`aaaaaaa\r\n");
        let mut expected = vec![b'a'; length];
        parts.iter().for_each(|&(at, part)| expected[at..at + 2].copy_from_slice(part.as_bytes()));
        expected[2] = b'`';
        let Reply::Item(item) = engine.execute(&Command { key, verb: get, value: Value::EMPTY }, now) else { panic!("gone") };
        assert!(item.value.to_vec() == expected, "{length}");
        let reader = if let Value::Body(body) = item.value { Some(body.clone()) } else { None };
        drive(&mut session, &mut engine, &[change((5, "xy"))], now, &mut output);
        assert!(reader.is_none_or(|body| body.to_vec() == expected), "the value of a reader has changed");
        expected[5..7].copy_from_slice(b"xy");
        let Reply::Item(item) = engine.execute(&Command { key, verb: get, value: Value::EMPTY }, now) else { panic!("gone") };
        assert!(item.value.to_vec() == expected, "{length}");
        engine.verify();
    }
}

/// Symptom: commands on several sorted sets took five times their memory, and LIMIT stopped nothing. Cause: every member was copied to a box of
/// its own first. Cure: batches, and one buffer for the result.
#[test]
fn several_sets_are_combined_without_an_allocation_for_each_member() {
    let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
    let mut engine = Engine::with_secret(options, Arena::new(8 << 20, 8 << 20, 1).unwrap(), [1, 2]);
    engine.serve(types::built_in());
    let mut session = Session::new(protocol::Options { registry: types::built_in(), ..protocol::Options::default() });
    let (mut output, now) = (Buffer::with_capacity(4096), Timestamp::from_seconds(1_700_000_000));
    let members: Vec<String> = (0..5000).map(|number| format!("ZADD z {number} member{number}\r\n")).collect();
    drive(&mut session, &mut engine, &REQUESTS, now, &mut output);
    drive(&mut session, &mut engine, &members, now, &mut output);
    for request in ["ZINTERCARD 2 z z LIMIT 1\r\n", "ZINTER 2 z z\r\n", "ZUNION 2 z z\r\n", "ZDIFF 2 z y\r\n"] {
        let before = counting::allocations();
        drive(&mut session, &mut engine, &[request], now, &mut output);
        assert!(counting::allocations() - before < 200, "{request}");
    }
}

/// A large stream allocates its pages, and nothing else: two or three for a hundred entries.
#[test]
fn streams_allocate_only_pages() {
    let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
    let mut engine = Engine::with_secret(options, Arena::new(8 << 20, 8 << 20, 1).unwrap(), [1, 2]);
    engine.serve(types::built_in());
    let mut session = Session::new(protocol::Options { registry: types::built_in(), ..protocol::Options::default() });
    let (mut output, now) = (Buffer::with_capacity(4096), Timestamp::from_seconds(1_700_000_000));
    let lines = |id: usize| {
        let add = format!("XADD s MAXLEN ~ 1000 {id} job {id} state done by ann\r\n");
        let reads = ["XREADGROUP GROUP g c COUNT 10 STREAMS s >\r\n", "XRANGE s - + COUNT 3\r\n"].map(String::from);
        [[add, format!("XACK s g {}\r\n", id.saturating_sub(5))], reads].concat()
    };
    let requests: Vec<String> = (1..=4000).flat_map(lines).collect();
    drive(&mut session, &mut engine, &[REQUESTS[0], "XGROUP CREATE s g 0 MKSTREAM\r\n"], now, &mut output);
    drive(&mut session, &mut engine, &requests[..8000], now, &mut output);
    let before = counting::allocations();
    drive(&mut session, &mut engine, &requests[8000..], now, &mut output);
    let count = counting::allocations() - before;
    assert!(count < 80, "{count} allocations for 2,000 entries");
}
