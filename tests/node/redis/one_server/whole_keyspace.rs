//! Commands about all keys beside blocked clients, long scripts and many keys.
//!
//! Lives here: these stories. Not here: their place in the order of all commands (`histories`).

use std::net::TcpStream;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use support::mock_upstream::MockUpstream;
use support::node::{Client, Node};
use support::redis::Redis;
use support::wait::until;

use super::{keys, mset, start, start_with_shard_ports};
use crate::disk::folder::{Site, array};
use crate::redis::key_of;

/// Symptom: `FLUSHALL` left a part of an `MSET`, and `DBSIZE` counted one. Cause: they reached the cores one by one. Cure: the global lock.
#[test]
#[ignore = "slow"]
fn a_flush_takes_all_keys_of_an_mset_or_none() {
    expect_whole_flushes("--cores 4");
}

#[test]
#[ignore = "slow"]
fn an_upstream_for_other_keys_leaves_a_flush_atomic() {
    let source = MockUpstream::start();
    expect_whole_flushes(&format!("--cores 4 --upstream {}", source.option("u:/write=through")));
}

fn expect_whole_flushes(options: &str) {
    let (server, is_done) = (start(options), AtomicBool::new(false));
    let counts = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut writer = server.redis();
            std::iter::repeat(mset(16, "v")).take_while(|_| !is_done.load(SeqCst)).for_each(|mset| _ = writer.ask(&mset));
        });
        let mut client = server.redis();
        let flushes = ["FLUSHALL", "FLUSHDB", "SELECT 1; SET other 1; SELECT 0; FLUSHDB"].into_iter().cycle();
        let counts: Vec<String> = flushes.take(300).map(|flush| client.ask(&format!("{flush}; DBSIZE"))).collect();
        is_done.store(true, SeqCst);
        counts
    });
    counts.iter().for_each(|count| assert!(count.ends_with("OK; 0") || count.ends_with("OK; 16"), "{count}"));
}

/// Runs `check` while another client repeats these commands.
fn beside(server: &Node, commands: &[String], check: impl FnOnce(&mut Redis) + Send) {
    let (mut writer, mut client) = (server.redis(), server.redis());
    std::thread::scope(|scope| {
        let checking = scope.spawn(|| check(&mut client));
        while !checking.is_finished() {
            commands.iter().for_each(|command| _ = writer.ask(command));
        }
    });
}

/// Asks many times, and expects one of the last replies.
fn expect_either(client: &mut Redis, count: usize, commands: &str, replies: [&str; 2]) {
    for _ in 0..count {
        let answers = client.ask(commands);
        assert!(replies.contains(&answers.rsplit("; ").next().unwrap()), "{commands}: {answers}");
    }
}

fn fill_others(client: &mut Redis) {
    let others: String = (0..25_000).map(|number| format!(" other{number} v")).collect();
    assert_eq!(client.ask(&format!("MSET{others}")), "OK");
}

#[test]
#[ignore = "slow"]
fn a_walk_over_a_large_database_meets_all_keys_of_an_mset_or_none() {
    let server = start("--cores 4");
    fill_others(&mut server.redis());
    beside(&server, &[mset(10, "v"), format!("DEL{}", keys(10))], |client| {
        expect_either(client, 300, "DBSIZE", ["25000", "25010"]);
        expect_either(client, 30, "KEYS k*", ["", keys(10).trim_start()]);
        expect_either(client, 30, "EVAL return(#redis.call('keys','k*')) 0", ["0", "10"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_flush_of_a_large_database_beside_another_is_of_one_instant() {
    let server = start("--cores 4");
    assert_eq!(server.redis().ask("SELECT 1; SET kept 1"), "OK; OK");
    let (mut client, mut reader) = (server.redis(), server.redis());
    let exists: String = (0..100).fold("EXISTS".into(), |command, number| format!("{command} other{number}"));
    for _ in 0..3 {
        fill_others(&mut client);
        client.send("FLUSHDB");
        let count = std::iter::repeat_with(|| reader.ask(&exists)).find(|count| count != "100");
        assert_eq!([count.unwrap(), client.answer()], ["0", "OK"]);
    }
    assert_eq!(client.ask("DBSIZE; SELECT 1; KEYS *"), "0; OK; kept");
}

#[test]
#[ignore = "slow"]
fn nothing_comes_between_the_counts_of_a_script_or_transaction() {
    let source = MockUpstream::start();
    let server = start(&format!("--cores 4 --upstream {}", source.option("u:/write=through")));
    beside(&server, &[mset(10, "v"), format!("DEL{}", keys(10))], |client| {
        expect_either(client, 200, "EVAL return({redis.call('dbsize'),redis.call('dbsize')}) 0", ["0 0", "10 10"]);
        expect_either(client, 200, "MULTI; EXISTS k0; DBSIZE; EXISTS k9; EXEC", ["0 0 0", "1 10 1"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_scan_and_a_random_key_see_no_step_of_a_transaction() {
    let server = start("--cores 4");
    assert_eq!(server.redis().ask("SET a 1"), "OK");
    beside(&server, &["MULTI; RENAME a step; TIME; TIME; RENAME step a; EXEC".into()], |client| {
        expect_either(client, 300, "RANDOMKEY", ["a"; 2]);
        expect_either(client, 300, "SCAN 0 COUNT 1000", ["0 a"; 2]);
    });
}

#[test]
fn a_random_key_of_a_script_follows_its_writes() {
    let server = start("--cores 4");
    let mut client = server.redis();
    let after = |writes: &str| format!("EVAL {writes}return(redis.call('randomkey')) 0");
    assert_eq!(client.ask(&after("redis.call('set','k0',1)")), "k0");
    assert_eq!(client.ask(&after("redis.call('del','k0')")), "nil");
    for _ in 0..10 {
        assert_eq!(client.ask(&format!("{}; {}", mset(4, "v"), after("redis.call('del','k0','k1','k3')"))), "OK; k2");
    }
}

/// Symptom: beside a long script, KEYS and SCAN left out its core after 10 s, and reported no error.
#[test]
fn commands_about_all_keys_are_refused_beside_a_long_script() {
    let (_server, addresses) = start_with_shard_ports();
    let [mut runner, mut client] = addresses.each_ref().map(|address| Redis::connect(address));
    assert_eq!(client.ask(&format!("{}; CONFIG SET busy-reply-threshold 1", mset(8, "v"))), "OK; OK");
    runner.send_words(&["EVAL", "while true do end", "0"]);
    until(|| is_busy(Client::new(TcpStream::connect(&addresses[1]).unwrap()), &key_of(0)));
    for command in ["KEYS *", "SCAN 0", "RANDOMKEY", "DBSIZE", "FLUSHDB", "FLUSHALL", "MULTI; FLUSHDB; EXEC"] {
        assert!(client.ask(command).contains("BUSY Redis is busy"), "{command}");
    }
    assert_eq!(client.ask("SCRIPT KILL"), "OK");
    assert!(runner.answer().starts_with("ERR Script killed"));
    until(|| client.ask("DBSIZE") == "8");
}

#[test]
fn a_long_script_that_has_counted_the_keys_makes_all_of_them_busy() {
    let server = start("--cores 4");
    let [mut runner, mut client] = [(); 2].map(|()| server.redis());
    assert_eq!(client.ask(&format!("{}; CONFIG SET busy-reply-threshold 1", mset(8, "v"))), "OK; OK");
    let script = "redis.call('dbsize') while redis.call('pubsub', 'numpat') == 0 do end return redis.call('dbsize')";
    runner.send_words(&["EVAL", script, "0"]);
    until(|| is_busy(server.connect(), "k0"));
    for command in ["GET k0", "INCR n", "MGET k0 k1", &mset(16, "w")] {
        assert!(client.ask(command).starts_with("BUSY"), "{command}");
    }
    assert_eq!([server.redis().ask("PSUBSCRIBE go"), runner.answer()], ["psubscribe go 1", "8"]);
    until(|| client.ask("MGET k0 k7 k8") == "v v nil");
}

/// Whether a read gets `BUSY`. One that comes before the threshold waits for the script instead, so its connection is dropped.
fn is_busy(mut reader: Client, key: &str) -> bool {
    reader.stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    reader.send(array(&format!("STRLEN {key}")));
    let mut first = [0];
    reader.stream.peek(&mut first).is_ok() && first == *b"-"
}

#[test]
#[ignore = "slow"]
fn a_flush_does_not_take_the_element_of_a_blocked_client() {
    let server = start("--cores 4");
    let (address, mut flusher, mut producer) = (server.address().to_string(), server.redis(), server.redis());
    for round in 0..100 {
        let mut worker = Redis::waiting(&address, &format!("BLPOP q{round} 0"));
        flusher.send("FLUSHALL; FLUSHDB");
        assert_eq!(producer.ask(&format!("RPUSH q{round} job")), "1");
        assert_eq!([worker.answer(), flusher.answer(), flusher.answer()], [&format!("q{round} job"), "OK", "OK"]);
    }
}

#[test]
fn a_flush_that_meets_a_long_script_is_refused_whole_and_lets_the_others_go_on() {
    let (_server, addresses) = start_with_shard_ports();
    let [mut runner, mut client] = addresses.map(|address| Redis::connect(&address));
    assert_eq!(client.ask(&format!("{}; CONFIG SET busy-reply-threshold 500", mset(8, "v"))), "OK; OK");
    runner.send_words(&["EVAL", "while true do end", "0"]);
    std::thread::sleep(Duration::from_millis(200));
    let answer = client.ask("FLUSHALL");
    until(|| client.ask("SCRIPT KILL") == "OK");
    assert!(runner.answer().starts_with("ERR Script killed"));
    // A machine without a free CPU may begin the script behind the flush.
    let count = client.ask("DBSIZE");
    assert!((answer.starts_with("BUSY") && count == "8") || (answer == "OK" && count == "0"), "{answer}: {count}");
}

/// Symptom: a crash kept the flush of a transaction without its new keys. Cause: one core has no epochs, and logged each step of the
/// transaction as a turn. Cure: all changes under the global lock are one turn.
#[test]
#[ignore = "slow"]
fn a_crash_keeps_a_transaction_with_a_flush_whole() {
    let (site, options) = (Site::new(), "--cores 1 --durability always");
    // The steps between the flush and the keys leave time for a sync.
    let transaction = format!("MULTI; FLUSHDB; {}{}; EXEC", "DBSIZE; ".repeat(200), mset(8, "v"));
    for round in 0..12 {
        let run = site.start(options);
        let mut client = run.server.redis();
        assert_eq!(client.ask("DBSIZE"), if round == 0 { "0" } else { "8" }, "round {round}");
        assert!(client.ask(&transaction).ends_with("0 OK"));
        client.send(&[transaction.as_str(); 10].join("; "));
        std::thread::sleep(Duration::from_millis(5 + 3 * round));
        drop(run);
    }
}

/// Symptom: commands about an empty database took as long as a walk over all others.
/// Symptom: KEYS, SCAN and FLUSHDB of one key took as long as for all keys of the node. Cure: a core knows the keys of a small database.
#[test]
fn a_small_database_is_found_without_a_walk_over_a_large_one() {
    let server = start("--cores 2");
    let mut client = server.redis();
    let fill = |client: &mut Redis, numbers: std::ops::Range<u32>| {
        let pairs: String = numbers.map(|number| format!(" k{number} v")).collect();
        assert_eq!(client.ask(&format!("MSET{pairs}")), "OK");
    };
    (0..20).for_each(|part| fill(&mut client, 1000 * part..1000 * (part + 1)));
    client.ask("SELECT 1");
    for _ in 0..2 {
        assert_eq!(client.ask("MSET a 1 b 1 c 1; DEL b; RENAME c d; SET gone 1 PXAT 1; KEYS *"), "OK; 1; OK; OK; a d");
        assert!(client.ask("SCAN 0").starts_with("0 "));
        // The rosters overflow, and begin again after the flush.
        fill(&mut client, 0..2000);
        assert_eq!(client.ask("KEYS *").split(' ').count(), 2002);
        assert_eq!(client.ask("FLUSHDB; DBSIZE"), "OK; 0");
    }
    assert_eq!(client.ask("SET a 1; FLUSHDB; DBSIZE; SELECT 0; DBSIZE"), "OK; OK; 0; OK; 20000");
}

#[test]
fn a_scan_passes_over_the_cores_that_have_no_key_of_its_database() {
    let server = start("--cores 4");
    let mut client = server.redis();
    assert_eq!(client.ask(&format!("{}; SELECT 1", mset(100, "v"))), "OK; OK");
    for batch in 0..100 {
        let pairs: String = (0..1000).map(|key| format!(" {batch}:{key} v")).collect();
        assert_eq!(client.ask(&format!("MSET{pairs}")), "OK");
    }
    assert_eq!(client.ask("SELECT 2; SCAN 0 COUNT 1").trim_end(), "OK; 0");
    assert_eq!(client.ask("RANDOMKEY; SELECT 0; KEYS k99"), "nil; OK; k99");
}

#[test]
fn the_size_of_a_large_database_drops_as_its_expired_keys_are_removed() {
    let server = start("--cores 4");
    let mut client = server.redis();
    client.ask(&super::mset(25_000, "v"));
    client.ask(&(0..100).map(|number| format!("SET short{number} v PX 1")).collect::<Vec<_>>().join("; "));
    until(|| client.ask("DBSIZE") == "25000");
    assert_eq!(client.ask("SELECT 1; RANDOMKEY; DBSIZE"), "OK; nil; 0");
}
