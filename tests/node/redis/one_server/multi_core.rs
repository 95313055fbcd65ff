//! Requests that their client's core runs on the locked engines of several cores.
//!
//! Lives here: which requests run there, their atomicity and messages, and long scripts. Not here: their answers (`random_commands`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use support::mock_upstream::MockUpstream;
use support::random::Random;
use support::redis::Redis;
use support::wait::until;

use super::{start, start_with_shard_ports};
use crate::disk::folder::Site;
use crate::flash::FlashFile;
use crate::redis::key_of;

pub(super) fn statistic(client: &mut Redis, name: &str) -> u64 {
    let info = client.ask("INFO stats");
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap().parse().unwrap()
}

#[test]
fn transactions_scripts_and_pops_need_no_transaction_thread() {
    let site = Site::new();
    let node = site.start("--cores 4 --durability everysec --maxmemory 64mb");
    let [mut client, mut waiter, mut listener] = [(); 3].map(|()| node.server.redis());
    // Clients that concern other keys change nothing.
    waiter.send("BLPOP elsewhere 0");
    listener.ask("CONFIG SET notify-keyspace-events Ex; SUBSCRIBE news");
    client.ask("SETRANGE long 300000 x");
    let mut memcached = node.server.connect();
    let [closed, open] =
        ["return redis.call('incr', KEYS[1]) - redis.call('incr', KEYS[2])", "return redis.call('exists', 'x' .. 1)"]
            .map(|text| client.call(&["SCRIPT", "LOAD", text]));
    let loads = [
        ("WATCH aN bN; MULTI; SET aN 1; DEL aN bN; EXEC".into(), "OK; OK; QUEUED; QUEUED; OK 1"),
        ("WATCH aN bN; UNWATCH".into(), "OK; OK"),
        (format!("EVALSHA {closed} 2 cN dN"), "0"),
        (format!("EVALSHA {open} 0"), "0"),
        ("RPUSH eN 1 2; LMOVE eN fN LEFT LEFT; BLPOP none fN 1".into(), "2; 1; fN 1"),
        ("SADD gN 1; SUNIONSTORE hN gN none".into(), "1; 1"),
        ("SET iN 1; COPY long iN".into(), "OK; 0"),
    ];
    for (line, answer) in loads {
        let before = node.server.sleeps_count("pbcache-togethe");
        for number in (0..200).map(|number: u32| number.to_string()) {
            memcached.ask("get none\r\n", "END\r\n");
            let numbered =
                |text: &str| text.split_inclusive([' ', ';']).map(|word| numbered(word, &number)).collect::<String>();
            assert_eq!(client.ask(&numbered(&line)), numbered(answer));
        }
        // A core that lacks a CPU for long leaves a request to the thread.
        let count = node.server.sleeps_count("pbcache-togethe") - before;
        assert!(count < 100, "{line}: {count}");
    }
}

#[test]
fn cold_values_of_another_database_send_no_script_to_the_thread() {
    let file = FlashFile::new();
    let node = file.start_cold(&["--cores", "2"]);
    let mut client = Redis::connect(&node.address().to_string());
    let script = client.call(&["SCRIPT", "LOAD", "return redis.call('get', 'k' .. 1)"]);
    client.ask(&format!("{}; SELECT 1", super::mset(8, "cold")));
    let spills = format!("SELECT 0; EXISTS{}; SELECT 1; INFO flash", super::keys(8));
    until(|| client.ask(&spills).contains("flash_values:8"));
    (0..200).for_each(|_| assert_eq!(client.ask(&format!("EVALSHA {script} 0")), "nil"));
    let count = statistic(&mut client, "scripts_on_all_cores");
    assert!(count > 100, "{count}");
    assert_eq!(client.ask(&format!("SELECT 0; EVALSHA {script} 0")), "OK; cold");
    assert_eq!(statistic(&mut client, "scripts_on_all_cores"), count);
}

#[test]
fn only_a_cold_value_before_its_first_write_sends_a_script_to_the_thread() {
    let file = FlashFile::new();
    let node = file.start_cold(&["--cores", "4"]);
    let mut client = node.redis();
    client.ask(&super::mset(8, "cold"));
    until(|| client.ask(&format!("EXISTS{}; INFO flash", super::keys(8))).contains("flash_values:8"));
    let mut run = |script: &str, answer: &dyn Fn(usize) -> String| {
        let before = statistic(&mut client, "scripts_on_all_cores");
        (0..8).for_each(|key| assert_eq!(client.call(&["EVAL", script, "0", &key.to_string()]), answer(key), "{script}"));
        statistic(&mut client, "scripts_on_all_cores") - before
    };
    let needs_no_value = "return {redis.call('get', 'none' .. ARGV[1]), redis.call('strlen', 'k' .. ARGV[1])}";
    until(|| run(needs_no_value, &|_| "nil 4".into()) == 8);
    until(|| run("redis.call('del', 'none' .. 0) return redis.call('get', 'k' .. ARGV[1])", &|_| "cold".into()) == 8);
    let reads_first = "redis.call('get', 'k' .. ARGV[1]) return redis.call('incr', 'runs' .. 0)";
    assert_eq!(run(reads_first, &|key| (key + 1).to_string()), 0);
    assert_eq!(run("#!lua flags=no-writes\nreturn redis.call('get', 'k' .. ARGV[1])", &|_| "cold".into()), 0);
}

#[test]
fn a_script_that_builds_names_runs_on_the_cores_beside_an_upstream() {
    let source = MockUpstream::start();
    source.put("u:cached", "7");
    source.put("u:other", "8");
    let server = start(&format!("--cores 4 --upstream {}", source.option("u:")));
    let mut client = server.redis();
    assert_eq!(client.ask("GET u:cached"), "7");
    let script =
        "redis.call('set', 'k' .. 0, 1) return {redis.call('get', 'u:' .. 'cached'), redis.call('get', 'u:' .. 'other')}";
    until(|| {
        assert_eq!(client.call(&["EVAL", script, "0"]), "7 nil");
        statistic(&mut client, "scripts_on_all_cores") > 0
    });
    assert_eq!(source.count("GET", "u:other"), 0);
    // A script's write supersedes the load that is under way.
    let mut reader = server.redis();
    source.close_gate();
    reader.send("GET u:other");
    source.await_count("GET", "u:other", 1);
    assert_eq!(client.call(&["EVAL", "return redis.call('set', 'u:' .. 'other', 9)", "0"]), "OK");
    source.open_gate();
    assert!(["8", "9"].contains(&reader.answer().as_str()));
    assert_eq!(client.ask("GET u:other"), "9");
}

#[test]
fn messages_and_events_need_no_thread() {
    let server = start("--cores 4");
    let [mut client, mut listener] = [(); 2].map(|()| server.redis());
    client.ask("CONFIG SET notify-keyspace-events E$");
    listener.ask("PSUBSCRIBE *");
    until(|| {
        let before = server.sleeps_count("pbcache-channel");
        assert_eq!(client.ask("PUBLISH news 1; SET k v; MULTI; PUBLISH news 2; EXEC"), "1; OK; OK; QUEUED; 1");
        let messages = [(); 3].map(|()| listener.answer());
        assert_eq!(messages, ["pmessage * news 1", "pmessage * __keyevent@0__:set k", "pmessage * news 2"]);
        server.sleeps_count("pbcache-channel") == before
    });
}

/// Symptom: with an upstream for `img:`, MGETs of other keys saw parts of two MSETs. Cause: the node gave up its order. Cure: only the
/// requests on keys with an upstream leave it.
#[test]
fn an_upstream_for_other_keys_tears_no_command() {
    let site = Site::new();
    let server = start(&format!("--cores 4 --upstream img:=file://{}/", site.root.display()));
    let [mut writers, mut readers] = [(); 2].map(|()| [(); 4].map(|()| server.redis()));
    for round in 0..500 {
        for (index, (writer, reader)) in writers.iter_mut().zip(&mut readers).enumerate() {
            let value = format!("{round}.{index}");
            let sets: String = (0..8).map(|number| format!("SET k{number} {value}; ")).collect();
            writer.send(&if index == 0 { format!("MULTI; {sets}EXEC") } else { super::mset(8, &value) });
            reader.send(&format!("GET img:{round}; MGET{}", super::keys(8)));
        }
        for (index, (writer, reader)) in writers.iter_mut().zip(&mut readers).enumerate() {
            (0..if index == 0 { 10 } else { 1 }).for_each(|_| _ = writer.answer());
            assert_eq!(reader.answer(), "nil");
            let values = reader.answer();
            assert_eq!(values.split(' ').collect::<BTreeSet<_>>().len(), 1, "{values}");
        }
    }
    let mixed = "MSET k0 a img:x b k1 c img:y d; MGET img:x k0 img:none k1 img:y; DEL k0 img:x k1; EXISTS k0 k1 img:y";
    assert_eq!(writers[0].ask(mixed), "OK; b a nil c d; 3; 1");
}

/// Replaces the `N` of a key such as `aN`.
fn numbered(word: &str, number: &str) -> String {
    if word.starts_with(char::is_lowercase) { word.replace('N', number) } else { word.into() }
}

#[test]
fn a_transaction_tells_the_idle_time_of_keys_and_leaves_it() {
    let server = start("--cores 4");
    let mut client = server.redis();
    client.ask(&super::mset(8, "v"));
    let asks: String = (0..8).map(|number| format!("OBJECT IDLETIME k{number}; ")).collect();
    let are_idle = |client: &mut Redis| {
        let answer = client.ask(&format!("MULTI; {asks}EXEC"));
        answer.rsplit("; ").next().unwrap().split(' ').all(|seconds| seconds.parse::<u32>().unwrap() > 0)
    };
    until(|| are_idle(&mut client));
    assert!(are_idle(&mut client));
}

#[test]
fn a_watch_that_begins_right_after_a_discarded_one_holds() {
    let server = start("--cores 4");
    let [mut client, mut other] = [(); 2].map(|()| server.redis());
    for _ in 0..100 {
        client.ask("WATCH a; MULTI; NONSENSE; EXEC; WATCH b");
        other.ask("SET b 1; DEL b");
        assert_eq!(client.ask("MULTI; SET c 1; EXEC"), "OK; QUEUED; nil");
    }
}

#[test]
#[ignore = "slow"]
fn a_script_neither_sees_nor_shows_a_part_of_a_command() {
    let server = start("--cores 4");
    // One run in a hundred is long enough to give its engines back in the middle.
    let script = "local first = redis.call('get', 'k' .. 0) for n = 0, 7 do \
                  if redis.call('get', 'k' .. n) ~= first then return 'mixed' end redis.call('set', 'k' .. n, ARGV[1]) \
                  if ARGV[1] % 100 == 0 then for _ = 1, 2e5 do end end end return 'whole'";
    let is_over = AtomicBool::new(false);
    let mset = |value: &str| (0..8).fold("MSET".to_string(), |line, n| format!("{line} k{n} {value}"));
    let work = |seed: u64| {
        let (mut client, mut random) = (server.redis(), Random(seed));
        while !is_over.load(Relaxed) {
            let value = random.below(1_000_000).to_string();
            match random.below(12) {
                0..6 => assert_eq!(client.call(&["EVAL", script, "0", &value]), "whole"),
                6..9 => assert_eq!(client.ask(&mset(&value)), "OK"),
                // The cores sleep at the global lock while the control plane answers.
                9 => {
                    client.ask(&format!("MULTI; SET k3 -1; {} {}; EXEC", "CONFIG GET *; ".repeat(3).trim_end(), mset(&value)));
                }
                _ => {
                    let answer = client.ask("MGET k0 k1 k2 k3 k4 k5 k6 k7");
                    let values: BTreeSet<&str> = answer.split(' ').collect();
                    assert_eq!(values.len(), 1, "{answer}");
                }
            }
            std::thread::sleep(Duration::from_micros(random.below(2000)));
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..6).map(|seed| scope.spawn(move || work(seed))).collect();
        let end = Instant::now() + Duration::from_secs(8);
        while Instant::now() < end && !workers.iter().any(|worker| worker.is_finished()) {
            std::thread::sleep(Duration::from_millis(10));
        }
        is_over.store(true, Relaxed);
    });
    assert_ne!(statistic(&mut server.redis(), "scripts_on_all_cores"), 0);
}

/// Symptom: the message of a later script came first. Cause: the engines were given back before the messages were sent, and a core
/// that had waited for its engine ran the next script at once. Cure: the messages go first.
#[test]
#[ignore = "slow"]
fn messages_keep_the_order_of_scripts_on_the_cores_and_on_the_thread() {
    let server = start("--cores 4");
    let (mut listener, mut clients) = (server.redis(), [(); 8].map(|()| server.redis()));
    let on_cores = "return redis.call('publish', 'news', redis.call('incr', 'k' .. 0))";
    let on_thread = "return redis.call('publish', 'news', redis.call('in' .. 'cr', 'k' .. 0))";
    listener.ask("SUBSCRIBE news");
    for first in (1..20_000).step_by(clients.len()) {
        for (index, client) in clients.iter_mut().enumerate() {
            client.send_words(&["EVAL", if index == 3 { on_thread } else { on_cores }, "0"]);
        }
        clients.iter_mut().for_each(|client| assert_eq!(client.answer(), "1"));
        (first..first + clients.len()).for_each(|number| assert_eq!(listener.answer(), format!("message news {number}")));
    }
}

#[test]
fn a_script_serves_blocked_clients_and_subscribers() {
    let server = start("--cores 4");
    let [mut client, mut waiter, mut listener] = [(); 3].map(|()| server.redis());
    let script = "redis.call('rpush', 'q' .. ARGV[1], 'job') return redis.call('publish', 'news', ARGV[1])";
    listener.ask("SUBSCRIBE news");
    for queue in (0..8).map(|number| number.to_string()) {
        waiter.send(&format!("BLPOP q{queue} 0"));
        until(|| client.ask("INFO clients").contains("blocked_clients:1"));
        assert_eq!(client.call(&["EVAL", script, "0", &queue]), "1");
        assert_eq!(waiter.answer(), format!("q{queue} job"));
        assert_eq!(listener.answer(), format!("message news {queue}"));
    }
    assert_ne!(statistic(&mut client, "scripts_on_all_cores"), 0);
}

#[test]
#[ignore = "slow"]
fn a_script_that_is_long_before_a_write_takes_effect_once_and_can_be_killed() {
    let server = start("--cores 4");
    let [mut client, mut listener, mut operator] = [(); 3].map(|()| server.redis());
    let script =
        "redis.call('publish', 'news', ARGV[1]) for _ = 1, tonumber(ARGV[1]) do end return redis.call('incr', 'k' .. 0)";
    listener.ask("SUBSCRIBE news");
    for number in 1..=5 {
        assert_eq!(client.call(&["EVAL", script, "0", "3e6"]), number.to_string());
        assert_eq!(listener.answer(), "message news 3e6");
    }
    assert_eq!(statistic(&mut client, "scripts_on_all_cores"), 0);
    client.send_words(&["EVAL", script, "0", "1e15"]);
    until(|| operator.ask("SCRIPT KILL") == "OK");
    assert!(client.answer().contains("Script killed by user"));
    assert_eq!(operator.ask("PUBLISH news end"), "1");
    assert_eq!([listener.answer(), listener.answer()], ["message news 1e15", "message news end"]);
}

#[test]
fn a_long_script_in_a_transaction_is_killed_from_a_core_that_it_has_locked() {
    let (_server, addresses) = start_with_shard_ports();
    let [mut runner, mut other] = addresses.each_ref().map(|address| Redis::connect(address));
    let (own, foreign) = (key_of(0), key_of(1));
    runner.ask(&format!("CONFIG SET busy-reply-threshold 1; MULTI; SET {own} 1; SET {foreign} 1"));
    assert_eq!(runner.call(&["EVAL", "while true do end", "0"]), "QUEUED");
    runner.send("EXEC");
    // A request that has left its core before the threshold would wait for the script's end.
    until(|| other.ask(&format!("GET {foreign}")).starts_with("BUSY"));
    for command in [&format!("GET {own}")[..], "EVAL return(redis.call('exists','k'..0)) 0"] {
        assert!(other.ask(command).starts_with("BUSY"), "{command}");
    }
    assert_eq!(other.ask("PING; SCRIPT KILL"), "PONG; OK");
    assert!(runner.answer().starts_with("OK OK ERR Script killed by user"));
    assert_eq!(other.ask(&format!("MGET {own} {foreign}")), "1 1");
}

#[test]
fn no_client_of_any_protocol_sees_a_write_before_the_end_of_its_long_script() {
    let (_server, addresses) = start_with_shard_ports();
    let [mut runner, mut reader, mut lister, mut operator] = [0, 1, 1, 1].map(|core| Redis::connect(&addresses[core]));
    let mut memcached = support::node::Client::new(std::net::TcpStream::connect(&addresses[1]).unwrap());
    let key = key_of(1);
    let script = "redis.call('set', ARGV[1], 'early') while redis.call('publish', 'go', '') == 0 do for _ = 1, 1e5 do end end \
                  return redis.call('append', ARGV[1], '+late')";
    runner.send_words(&["EVAL", script, "0", &key]);
    until(|| operator.ask("SCRIPT KILL").starts_with("UNKILLABLE"));
    reader.send(&format!("GET {key}"));
    lister.send("KEYS *");
    memcached.send(format!("get {key}\r\n"));
    std::thread::sleep(Duration::from_millis(100));
    operator.ask("SUBSCRIBE go");
    assert_eq!(runner.answer(), "10");
    assert_eq!([reader.answer(), lister.answer()], ["early+late", &key]);
    memcached.expect(format!("VALUE {key} 0 10\r\nearly+late\r\nEND\r\n"));
}
