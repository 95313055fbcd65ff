//! Live servers as sources of `pbcache import`, `--follow`, and the switch.
//!
//! Lives here: the law that following ends equal to the source. Beside it: kinds of sources (`sources`), failures (`failures`).

mod failures;
mod follower;
mod harm;
mod load;
mod proxy;
mod sources;

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use support::node::Node;
use support::random::Random;
use support::redis::{Redis, Value};
use support::redis_data::{self, Data};
use support::redis_server::{Folder, RedisServer, Release};
use support::wait::until;

use self::follower::{Tool, client, node, ring};
use self::load::Load;
use self::proxy::Proxy;
use crate::switching::logging_node;

#[test]
#[ignore = "needs redis-server"]
fn following_redis_7_on_four_cores_ends_equal() {
    follow_a_random_load(Release::Redis7, &node("4"), STANDALONE);
}

#[test]
#[ignore = "needs Redis 8"]
fn following_redis_8_on_one_core_ends_equal() {
    follow_a_random_load(Release::Redis8, &node("1"), STANDALONE);
}

#[test]
#[ignore = "needs Valkey"]
fn following_valkey_on_four_cores_ends_equal() {
    follow_a_random_load(Release::Valkey9, &node("4"), STANDALONE);
}

#[test]
#[ignore = "needs Redis 8"]
fn following_redis_8_in_a_ring_ends_equal() {
    follow_a_random_load(Release::Redis8, &ring()[0], IN_A_RING);
}

#[test]
#[ignore = "needs Redis 8"]
fn following_into_a_node_with_a_log_ends_equal_after_a_kill() {
    let folder = Folder::new();
    let Some(source) = follow_a_random_load(Release::Redis8, &logging_node(&folder, "2"), STANDALONE) else { return };
    assert_same(&source, &logging_node(&folder, "2"));
}

/// Symptom: with a lag, a node lets a key expire just before its PERSIST arrives, and an HSET makes a hash without its other fields.
#[test]
#[ignore = "needs Redis 8"]
fn the_source_decides_when_keys_and_fields_expire() {
    for release in [Release::Redis8, Release::Valkey9] {
        let Some(source) = RedisServer::start(release, &[]) else { continue };
        let (proxy, node, mut writer) = (Proxy::start(&source.address()), node("1"), source.connect());
        writer.ask("SET old v PX 1500; HSET old-fields a 1 b 2; HPEXPIRE old-fields 1500 FIELDS 1 a");
        let tool = Tool::follow(&url(&proxy.address), &node);
        writer.ask("HSET new a 1; PEXPIRE new 700; HSETEX new-fields PX 700 FIELDS 1 a 1; SET mark 1");
        until(|| client(&node).ask("GET mark") == "1");
        proxy.hold(true);
        writer.ask("PERSIST old; HPERSIST old-fields FIELDS 1 a; PEXPIRE new 9000000; HSET new b 2");
        writer.ask("HPEXPIRE new-fields 9000000 GT FIELDS 1 a; SET clock 1 PX 1500");
        until(|| writer.ask("EXISTS clock") == "0");
        proxy.hold(false);
        tool.switch().expect_equal();
        assert_same(&source, &node);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn the_switch_pauses_busy_writers_and_loses_no_acknowledged_write() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    let (node, mut writer) = (node("4"), source.connect());
    writer.ask("DEBUG POPULATE 5000");
    let tool = Tool::follow(&url(&source.address()), &node);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let mut load = Load(Random(seed()));
        let (writer, is_over) = (&mut writer, &is_over);
        scope.spawn(move || {
            while !is_over.load(Relaxed) {
                load.run(writer, 20, &[]);
                writer.ask("SELECT 5; INCR count; SELECT 0");
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        until(|| client(&node).ask("SELECT 5; EXISTS count") == "OK; 1");
        let ending = tool.switch();
        let counts = [source.connect(), client(&node)].map(|mut client| client.ask("SELECT 5; GET count"));
        let is_paused = {
            until(|| ending.code != Some(0) || has_paused_writer(&source));
            source.connect().ask("SELECT 5; GET count") == counts[0]
        };
        is_over.store(true, Relaxed);
        source.connect().ask("CLIENT UNPAUSE");
        ending.expect(0, "Both sides are equal");
        assert!(is_paused && counts[0] == counts[1], "{counts:?}");
    });
}

/// SWAPDB carries held deadlines into a database that the switch has already been through.
#[test]
#[ignore = "needs redis-server"]
fn databases_that_are_swapped_during_the_switch_get_their_true_deadlines() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let (node, mut writer) = (node("1"), source.connect());
    let tool = Tool::follow(&url(&source.address()), &node);
    let swapper = std::thread::spawn(move || {
        for index in 0.. {
            writer.send(&format!("SET k{} v EX 9000; SWAPDB 0 1; WAIT 1 1000", index % 50));
            // WAIT keeps the writer from outrunning the node.
            if (0..3).any(|_| writer.answer() == "closed") {
                return;
            }
        }
    });
    until(|| client(&node).ask("EXISTS k3") == "1");
    let ending = tool.switch();
    ending.expect(0, "Both sides are equal");
    until(|| has_paused_writer(&source));
    source.connect().ask("CLIENT KILL TYPE normal");
    swapper.join().unwrap();
    assert_same(&source, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn a_write_is_acknowledged_only_once_the_node_has_it() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let (node, mut writer) = (node("1"), source.connect());
    let tool = Tool::follow(&url(&source.address()), &node);
    assert_eq!(writer.ask("SET k 1; WAIT 1 20000"), "OK; 1");
    node.signal(libc::SIGSTOP);
    assert_eq!(writer.ask("SET k 2; WAIT 1 300"), "OK; 0");
    node.signal(libc::SIGCONT);
    assert_eq!(writer.ask("WAIT 1 20000"), "1");
    assert_eq!(client(&node).ask("GET k"), "2");
    tool.switch().expect_equal();
}

#[test]
#[ignore = "needs redis-server"]
fn commands_between_databases_follow_the_map_and_no_message_is_published() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let (node, mut writer) = (node("4"), source.connect());
    let mut subscriber = client(&node);
    subscriber.ask("SUBSCRIBE news");
    // No database of the source goes to 0 or 1.
    client(&node).ask("SET mine 1");
    let tool = Tool::follow(&format!("{} --database 0=4 --database 1=5", url(&source.address())), &node);
    writer.ask("SET gone 1; FLUSHALL; MSET a 1 b 2; MOVE a 1; COPY b c DB 1; SWAPDB 0 1; PUBLISH news old");
    writer.ask("SELECT 2; SET d 1; FLUSHDB; MULTI; SET e 1; SELECT 1; SET f 1; EXEC");
    tool.switch().expect_equal();
    let keys: Vec<String> = redis_data::read(&mut client(&node)).into_keys().collect();
    assert_eq!(keys, ["0/mine", "2/e", "4/a", "4/c", "5/b", "5/f"]);
    client(&node).ask("PUBLISH news new");
    assert_eq!(subscriber.answer(), "message news new");
}

/// The load runs before the snapshot, during it, and behind a link that is held up and cut. Returns the source, if it is installed.
fn follow_a_random_load(release: Release, node: &Node, rare: &[&str]) -> Option<RedisServer> {
    let source = RedisServer::start(release, &["--repl-backlog-size", "64mb"])?;
    let (proxy, mut writer, mut load) = (Proxy::start(&source.address()), source.connect(), Load(Random(seed())));
    load.run(&mut writer, 1000, &[]);
    let mut tool = Tool::start(&format!("{} --follow", url(&proxy.address)), node);
    load.run(&mut writer, 500, &[]);
    tool.await_text("type `switch`");
    let rounds = std::env::var("FOLLOW_ROUNDS").map_or(30, |text| text.parse().unwrap());
    for round in 0..rounds {
        proxy.hold(round % 10 >= 6);
        if round % 10 == 1 {
            proxy.cut_after(1 + load.0.below(5000) as usize);
        }
        load.run(&mut writer, 200, rare);
        load.wake_a_waiter(&source.address());
        std::thread::sleep(Duration::from_millis(load.0.below(load::SHORT_MS / 2)));
    }
    proxy.hold(false);
    // A key that expires during the switch may be copied again, and the test wants to see that the stream alone is right.
    std::thread::sleep(Duration::from_millis(load::SHORT_MS));
    let ending = tool.switch();
    match release {
        // Valkey sends HPERSIST also for fields that have expired, which revives them on any replica.
        Release::Valkey9 if ending.said.contains("(first: key \"h") || ending.said.contains("(first: key \"any") => {
            ending.expect(0, "Both sides are equal")
        }
        _ => ending.expect_equal(),
    }
    assert_same(&source, node);
    let statistics = writer.ask("INFO stats");
    assert!(statistics.contains("sync_full:1\r") && !statistics.contains("sync_partial_ok:0\r"), "{statistics}");
    Some(source)
}

/// A writer that is paused inside MULTI has the flags `xb`.
fn has_paused_writer(source: &RedisServer) -> bool {
    let clients = source.connect().ask("CLIENT LIST");
    clients.contains(" flags=b") || clients.contains(" flags=xb")
}

#[track_caller]
fn assert_same(source: &RedisServer, node: &Node) {
    let mut reader: Redis = source.connect();
    reader.ask("CLIENT UNPAUSE");
    let mut expected = redis_data::read(&mut reader);
    // A hash whose fields have all expired is listed until the source frees it.
    expected.retain(|_, parts| parts[0].bytes() == b"stream" || !parts[2].clone().into_list().is_empty());
    redis_data::assert_equal(&comparable(expected), &comparable(redis_data::read(&mut client(node))));
}

/// Servers differ in when they cache the estimate of a HyperLogLog. Valkey tells no replica of a consumer whose XREADGROUP has found nothing.
fn comparable(mut data: Data) -> Data {
    for parts in data.values_mut() {
        if let [_, _, Value::List(values)] = &mut parts[..]
            && let [Value::Text(bytes)] = &mut values[..]
            && bytes.starts_with(b"HYLL")
        {
            bytes[8..16].fill(0);
        }
        if let [Value::Text(kind), _, Value::List(values)] = &mut parts[..]
            && kind == b"stream"
        {
            let is_idle_reader =
                |pair: &[Value]| matches!(pair, [Value::Text(name), Value::Number(0)] if name.starts_with(b"r"));
            while let Some(at) = values.windows(2).position(is_idle_reader) {
                values.drain(at..at + 2);
            }
        }
    }
    data
}

fn url(address: &str) -> String {
    format!("redis://{address}")
}

fn seed() -> u64 {
    let seed = std::env::var("FOLLOW_SEED").map_or(41, |text| text.parse().unwrap());
    println!("FOLLOW_SEED={seed}");
    seed
}

const STANDALONE: &[&str] = &["FLUSHDB", "FLUSHALL", "SWAPDB 0 1", "SWAPDB 2 1"];
const IN_A_RING: &[&str] = &["FLUSHDB", "FLUSHALL"];
