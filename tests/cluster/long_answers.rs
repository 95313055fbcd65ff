//! Long answers, of a lone node and through other nodes.
//!
//! Symptom: each HGETALL of 50 MB took 100 MB and more, part of it for good; eight at once made the core count as away, and clients were told
//! an empty hash. Cause: the answer was written whole in one turn, and copied at every stage. Cure: snapshots, written as the client reads.
//!
//! Lives here: what clients and the resident memory show. Not here: copies of long collections (`collections`).

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use support::ring::{Client, Ring};
use support::uring;

use crate::redis::collections::{answer, ask, request};

const BIG_COUNT: usize = 6000;
const BIG_BYTES: usize = 5000;

fn element(number: usize, bytes: usize) -> String {
    format!("{number:08}{}", "x".repeat(bytes - 8))
}

/// Sends a command with so many elements, some at a time; `is_numbered` puts its number in front of each.
fn fill(client: &mut Client, command: [&str; 2], (count, bytes): (usize, usize), is_numbered: bool) {
    for first in (0..count).step_by(100) {
        let words = |number: usize| is_numbered.then(|| number.to_string()).into_iter().chain([element(number, bytes)]);
        let words: Vec<String> = (first..first + 100).flat_map(words).collect();
        ask(client, &command.into_iter().chain(words.iter().map(String::as_str)).collect::<Vec<_>>());
    }
}

/// A client that has asked for the hash of 30 MB, and has read the first line only.
fn begin(ring: &Ring, node: usize) -> Client {
    let mut client = ring.connect(node);
    client.send(&request(&["HGETALL", "big"]));
    assert_eq!(client.read_line(), format!("*{}", 2 * BIG_COUNT));
    client
}

fn expect_rest(client: &mut Client) {
    let mut seen = vec![false; BIG_COUNT];
    for _ in 0..BIG_COUNT {
        let number: usize = answer(client, &[])[0].parse().unwrap();
        assert!(
            answer(client, &[])[0] == element(number, BIG_BYTES) && !std::mem::replace(&mut seen[number], true),
            "{number}"
        );
    }
}

/// Two nodes with that hash: the ring, the hash's owner and the other node.
fn ring_with_hash() -> (Ring, usize, usize) {
    let ring = Ring::start(2, &["--cores", "2", "--memory_size", "400"]);
    assert_eq!(ring.connect(0).settled(30), "yes");
    let owner = usize::from(ring.connect(0).stat("where big", "served_by") != ring.id(0));
    fill(&mut ring.connect(owner), ["HSET", "big"], (BIG_COUNT, BIG_BYTES), true);
    (ring, owner, 1 - owner)
}

#[test]
fn slow_readers_take_no_memory_hold_up_nobody_and_get_the_hash_as_it_was() {
    let (ring, owner, other) = ring_with_hash();
    let before = [0, 1].map(|node| ring.resident_mib(node));
    let mut readers: Vec<Client> = (0..16).map(|reader| begin(&ring, reader % 2)).collect();
    let mut client = ring.connect(other);
    (0..100).for_each(|_| assert_eq!(ask(&mut client, &["HLEN", "big"]), [BIG_COUNT.to_string()]));
    for node in [owner, other] {
        assert!(ring.resident_mib(node) < before[node] + 20, "{before:?}, then {} at {node}", ring.resident_mib(node));
    }
    (0..BIG_COUNT).step_by(500).for_each(|field| _ = ask(&mut client, &["HSET", "big", &field.to_string(), "new"]));
    assert_eq!(ask(&mut client, &["DEL", "big"]), ["1"]);
    // The others go away in the middle.
    readers.truncate(4);
    for reader in readers.iter_mut().rev() {
        expect_rest(reader);
        assert_eq!(ask(reader, &["HLEN", "big"]), ["0"]);
    }
}

/// Sends a transaction, and reads up to its first answer.
fn begin_transaction(client: &mut Client, commands: &[&[&str]]) {
    assert_eq!(ask(client, &["MULTI"]), ["OK"]);
    commands.iter().for_each(|words| assert_eq!(ask(client, words), ["QUEUED"]));
    client.send(&request(&["EXEC"]));
    assert_eq!(client.read_line(), format!("*{}", commands.len()));
}

fn expect_hash(client: &mut Client) {
    assert_eq!(client.read_line(), format!("*{}", 2 * BIG_COUNT));
    expect_rest(client);
}

#[track_caller]
fn expect_error(client: &mut Client, start: &str) {
    let line = client.read_line();
    assert!(line.starts_with(&format!("-{start}")), "{line}");
}

fn peaks_mib(ring: &Ring) -> [usize; 2] {
    [0, 1].map(|node| ring.node(node).peak_bytes() >> 20)
}

fn expect_peaks(ring: &Ring, before: [usize; 2], more_mib: usize) {
    let peaks = peaks_mib(ring);
    assert!((0..2).all(|node| peaks[node] < before[node] + more_mib), "{before:?}, then {peaks:?}");
}

const READ_BIG: &[&str] = &["HGETALL", "big"];

/// Symptom: a transaction took several times its reply, beside `--memory_size`. Cause: the client's node collected the reply, and copied it
/// twice. Cure: the reply of one coordinator goes on in pieces.
#[test]
fn the_reply_of_a_transaction_on_one_tag_takes_no_memory() {
    let (ring, owner, other) = ring_with_hash();
    let before = peaks_mib(&ring);
    for node in [owner, other] {
        let mut client = ring.connect(node);
        begin_transaction(&mut client, &[READ_BIG]);
        expect_hash(&mut client);
        for watches in [false, true] {
            watches.then(|| ask(&mut client, &["WATCH", "{big}count"]));
            begin_transaction(&mut client, &[&["SET", "{big}count", "1"], READ_BIG, &["INCR", "{big}count"]]);
            assert_eq!(client.read_line(), "+OK");
            // The keys are free while the client reads.
            assert_eq!(ask(&mut ring.connect(owner), &["INCR", "{big}count"]), ["3"]);
            expect_hash(&mut client);
            assert_eq!(client.read_line(), ":2");
        }
    }
    let mut client = ring.connect(other);
    begin_transaction(&mut client, &[READ_BIG, &["DEL", "big"]]);
    expect_hash(&mut client);
    assert_eq!(client.read_line(), ":1");
    expect_peaks(&ring, before, 20);
}

#[test]
fn the_long_reply_of_a_command_on_several_keys_of_one_tag_is_whole() {
    let ring = Ring::start(2, &["--cores", "2", "--memory_size", "200"]);
    assert_eq!(ring.connect(0).settled(30), "yes");
    fill(&mut ring.connect(0), ["SADD", "{set}a"], (600, BIG_BYTES), false);
    for node in 0..2 {
        let mut client = ring.connect(node);
        let mut members = ask(&mut client, &["SUNION", "{set}a", "{set}b"]);
        members.sort();
        assert!(members.into_iter().eq((0..600).map(|number| element(number, BIG_BYTES))));
        assert_eq!(ask(&mut client, &["PING"]), ["PONG"]);
    }
}

/// A key of another node than that of the hash. A core that has all keys of a transaction executes it as on one tag.
fn key_apart(ring: &Ring) -> String {
    let mut client = ring.connect(0);
    let mut owner_of = |key: &str| client.stat(&format!("where {key}"), "served_by");
    let owner = owner_of("big");
    (0..).map(|number| format!("apart{number}")).find(|key| owner_of(key) != owner).unwrap()
}

/// Symptom: a short transaction that read one hash again and again took memory without bound. Cause: a reply in pieces has no bound, and
/// both nodes made one string of it. Cure: `bound::Room`.
#[test]
#[ignore = "slow"]
fn the_replies_of_a_transaction_on_several_tags_have_a_bound() {
    let (ring, owner, other) = ring_with_hash();
    let (before, apart, long_value) = (peaks_mib(&ring), key_apart(&ring), "v".repeat(100_000));
    // The transaction thread drives a long request, and a core a short one.
    for (node, value) in [(owner, "v"), (other, "v"), (other, &long_value[..])] {
        let (mut client, write) = (ring.connect(node), &["SET", &apart, value][..]);
        begin_transaction(&mut client, &[&[READ_BIG; 40][..], &[write]].concat());
        (0..40).for_each(|_| expect_error(&mut client, "OOM this answer is longer"));
        assert_eq!(client.read_line(), "+OK");
        begin_transaction(&mut client, &[READ_BIG, READ_BIG, write]);
        (0..2).for_each(|_| expect_hash(&mut client));
        assert_eq!(client.read_line(), "+OK");
    }
    expect_peaks(&ring, before, 300);
}

/// A ring whose nodes have room for two replies of the hash, and evict nothing for them.
fn small_ring_with_hash() -> Ring {
    let ring = Ring::start(2, &["--cores", "2", "--memory_size", "128", "--collection_memory", "50", "-M"]);
    assert_eq!(ring.connect(0).settled(30), "yes");
    fill(&mut ring.connect(0), ["HSET", "big"], (BIG_COUNT, BIG_BYTES), true);
    ring
}

#[test]
#[ignore = "slow"]
fn the_keys_of_a_transaction_share_its_room_until_it_ends() {
    let ring = small_ring_with_hash();
    let (apart, mut client) = (key_apart(&ring), ring.connect(0));
    fill(&mut client, ["HSET", &apart], (BIG_COUNT, BIG_BYTES), true);
    for _ in 0..3 {
        begin_transaction(&mut client, &[READ_BIG, READ_BIG, &["HGETALL", &apart]]);
        let mut is_whole = || match client.read_line() {
            line if line.starts_with("-OOM this answer is longer") => false,
            line => {
                assert_eq!(line, format!("*{}", 2 * BIG_COUNT));
                expect_rest(&mut client);
                true
            }
        };
        let outcome = [is_whole(), is_whole(), is_whole()];
        assert!([[true, true, false], [false, false, true]].contains(&outcome), "{outcome:?}");
    }
}

/// Symptom: reads that fit got `OOM`. Cause: a lock was busy, so the job dropped its replies and asked again, but their room stayed taken.
/// Cure: `Nodes::discard_replies`.
#[test]
#[ignore = "slow"]
fn a_transaction_that_meets_a_busy_lock_has_all_its_room() {
    let ring = small_ring_with_hash();
    let (apart, mut client, end) = (key_apart(&ring), ring.connect(0), AtomicBool::new(false));
    let outcome = std::thread::scope(|scope| {
        for number in 0..2 {
            let (mut rival, apart, end) = (ring.connect(number), &apart, &end);
            scope.spawn(move || {
                while !end.load(Relaxed) {
                    rival.send(&request(&["SINTERCARD", "2", apart, &format!("rival{number}")]));
                    rival.read_line();
                }
            });
        }
        // The transaction thread drives a long request, and a core a short one.
        let reader = scope.spawn(|| {
            for value in ["v".to_string(), "v".repeat(100_000)].iter().cycle().take(4) {
                begin_transaction(&mut client, &[READ_BIG, READ_BIG, &["SISMEMBER", &apart, value]]);
                (0..2).for_each(|_| expect_hash(&mut client));
                assert_eq!(client.read_line(), ":0");
            }
        });
        let outcome = reader.join();
        end.store(true, Relaxed);
        outcome
    });
    assert!(outcome.is_ok());
}

#[test]
#[ignore = "slow"]
fn a_transaction_that_writes_a_key_has_more_room_for_its_replies() {
    let ring = small_ring_with_hash();
    let (apart, mut client) = (key_apart(&ring), ring.connect(0));
    let writes: [&[&str]; 2] = [&["PERSIST", "big"], &["INCR", &apart]];
    begin_transaction(&mut client, &[&[READ_BIG; 3][..], &writes].concat());
    (0..3).for_each(|_| expect_hash(&mut client));
    assert_eq!([client.read_line(), client.read_line()], [":0", ":1"]);
    begin_transaction(&mut client, &[&[READ_BIG; 40][..], &writes].concat());
    (0..41).for_each(|_| expect_error(&mut client, "ERR the command was executed, but its answer"));
    assert_eq!(client.read_line(), ":2");
}

#[test]
#[ignore = "slow"]
fn an_owner_that_stops_finishes_its_answer_and_one_that_dies_ends_the_connection() {
    let (ring, owner, other) = ring_with_hash();
    let mut reader = begin(&ring, other);
    ring.signal(owner, libc::SIGTERM);
    std::thread::sleep(Duration::from_millis(100));
    expect_rest(&mut reader);

    let (ring, owner, other) = ring_with_hash();
    let mut reader = begin(&ring, other);
    reader.send(&request(&["PING"]));
    ring.kill(owner);
    let rest = reader.read_to_end();
    assert!(rest.len() < BIG_COUNT * BIG_BYTES && !rest.ends_with(b"+PONG\r\n"));
}

#[test]
#[ignore = "slow"]
fn readers_that_have_stopped_cannot_keep_old_hashes_alive_without_bound() {
    let ring = Ring::found(&["--cores", "1", "--memory_size", "256"]);
    let mut writer = ring.connect(0);
    let mut leave_behind = |_| {
        fill(&mut writer, ["HSET", "big"], (BIG_COUNT, BIG_BYTES), true);
        let mut reader = begin(&ring, 0);
        reader.send(&request(&["QUIT"]));
        ask(&mut writer, &["DEL", "big"]);
        reader
    };
    let mut readers: Vec<Client> = (0..6).map(&mut leave_behind).collect();
    std::thread::sleep(Duration::from_secs(4));
    let whole = readers.iter_mut().map(Client::read_to_end).filter(|rest| rest.ends_with(b"+OK\r\n")).count();
    assert!((3..6).contains(&whole), "{whole} of 6 answers were kept");
}

fn expect_every_kind(client: &mut Client, count: usize) {
    let all: Vec<String> = (0..count).map(|number| element(number, 300)).collect();
    let sorted = |mut elements: Vec<String>| {
        elements.sort();
        elements
    };
    assert!(ask(client, &["LRANGE", "list", "0", "-1"]) == all);
    assert!(ask(client, &["LRANGE", "list", "17", "-24"]) == all[17..count - 23]);
    assert!(ask(client, &["ZREVRANGE", "zset", "11", "-6"]).iter().eq(all[5..count - 11].iter().rev()));
    let scored = ask(client, &["ZRANGEBYSCORE", "zset", "(7", "+inf", "WITHSCORES"]);
    assert!(scored.into_iter().eq((8..count).flat_map(|number| [all[number].clone(), number.to_string()])));
    for words in [&["SMEMBERS", "set"][..], &["HVALS", "hash"], &["SRANDMEMBER", "set", "99999"]] {
        assert!(sorted(ask(client, words)) == all, "{words:?}");
    }
    let range = &["LRANGE", "list", "0", "-1"][..];
    for words in [&["MULTI"], range, &["RPUSH", "list", "last"], range, &["RPOP", "list"]] {
        ask(client, words);
    }
    let between = [(count + 1).to_string()];
    assert!(ask(client, &["EXEC"]) == [&all[..], &between, &all, &["last".into(), "last".into()]].concat());
}

/// Below and above the length from which on an answer is pulled.
#[test]
#[ignore = "slow"]
fn every_kind_of_long_answer_is_whole_and_in_order() {
    let lone = |io| (Ring::found(&["--cores", "2", "--io", io]), 1);
    let ring = (Ring::start(3, &["--cores", "2", "--redundancy", "2", "--max_item_size", "4m"]), 3);
    for (ring, nodes) in uring::usable(["pump", "epoll"]).into_iter().map(lone).chain([ring]) {
        for count in [1500, 5000] {
            let mut client = ring.connect(0);
            for (command, key) in [("RPUSH", "list"), ("SADD", "set"), ("ZADD", "zset"), ("HSET", "hash")] {
                ask(&mut client, &["DEL", key]);
                fill(&mut client, [command, key], (count, 300), matches!(key, "zset" | "hash"));
            }
            (0..nodes).for_each(|node| expect_every_kind(&mut ring.connect(node), count));
        }
    }
}
