//! Keys of other cores on running nodes, in each way that `--crossing` allows.
//!
//! Lives here: histories, isolation and figures with real threads. Not here: the laws step by step (`engine::direct`, `tests/core/direct.rs`).

use std::io::Read;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use pbcache::key::Key;
use pbcache::routing::Routes;
use support::linearizable::{self, Call, Item, Op, Verdict};
use support::node::{Client, Node};
use support::random::Random;
use support::wait::until;

use crate::disk::folder::Site;

const CORES: usize = 8;
const KEYS: u64 = 16;

pub(super) fn start(options: &[&str]) -> Node {
    Node::start(&[&["--cores", "8"], options].concat())
}

/// The sum of a figure of `stats shards`.
pub(super) fn total(client: &mut Client, name: &str) -> u64 {
    let cores_count: usize = client.stat("", "threads").parse().unwrap();
    (0..cores_count).map(|core| client.stat("shards", &format!("{core}:{name}")).parse::<u64>().unwrap()).sum()
}

/// A number, repeated: in a record of one of two lengths, or in pages.
fn value_of(number: i64) -> String {
    format!("{number:09} ").repeat([1, 1, 1, 30, 900][number as usize % 5])
}

fn get(client: &mut Client, key: &str) -> Option<String> {
    client.send(format!("get {key}\r\n"));
    let head = client.line();
    let mut value = vec![0; head.strip_prefix("VALUE ")?.rsplit(' ').next()?.parse().unwrap()];
    client.stream.read_exact(&mut value).unwrap();
    client.expect("\r\nEND\r\n");
    Some(String::from_utf8(value).unwrap())
}

/// The calls of one client, each with its key.
fn calls_of(mut client: Client, number: u64, epoch: Instant, lasts_until: u64) -> Vec<(u64, Call)> {
    let (mut random, clock) = (Random(number + 1), || epoch.elapsed().as_nanos() as u64);
    let mut call = |serial: i64| {
        let (key, begin, value) = (random.below(KEYS), clock(), serial * 8 + number as i64);
        let op = match random.below(10) {
            0..2 => {
                client.ask(format!("set h{key} 0 0 {}\r\n{}\r\n", value_of(value).len(), value_of(value)), "STORED\r\n");
                Op::Set(Item { value, lasts_until })
            }
            2 => {
                client.send(format!("delete h{key}\r\n"));
                Op::Delete(client.line().starts_with("DELETED"))
            }
            _ => Op::Get(get(&mut client, &format!("h{key}")).map(|text| {
                let value = text[..9].parse().unwrap();
                assert_eq!(text, value_of(value), "a torn value");
                value
            })),
        };
        (key, Call { connection: Some(number), begin, end: Some(clock()), op })
    };
    (0..1500).map(&mut call).collect()
}

/// Other keys come and go meanwhile: the index grows and shrinks, and segments are compacted. `evicts`: they are evicted and flushed too.
fn check_histories(server: &Node, evicts: bool) {
    let (epoch, is_over) = (Instant::now(), AtomicBool::new(false));
    let calls: Vec<(u64, Call)> = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = server.connect();
            for round in (0..).take_while(|_| !is_over.load(Relaxed)) {
                let request = |at: usize| match (evicts, round / 20 % 2) {
                    (true, _) => format!("set f{round}-{at} 0 0 900 noreply\r\n{:900}\r\n", ""),
                    (false, 0) => format!("set f{}-{at} 0 0 50 noreply\r\n{:50}\r\n", round % 20, ""),
                    (false, _) => format!("delete f{}-{at} noreply\r\n", round % 20),
                };
                let flush = if evicts && round % 40 == 39 { "flush_all noreply\r\n" } else { "" };
                client.ask((0..500).map(request).collect::<String>() + flush + "mn\r\n", "MN\r\n");
            }
        });
        let lasts_until = if evicts { 0 } else { u64::MAX };
        let clients: Vec<_> =
            (0..6).map(|number| scope.spawn(move || calls_of(server.connect(), number, epoch, lasts_until))).collect();
        let calls: Vec<_> = clients.into_iter().map(|client| client.join()).collect();
        is_over.store(true, Relaxed);
        calls.into_iter().flat_map(Result::unwrap).collect()
    });
    for key in 0..KEYS {
        let history: Vec<Call> = calls.iter().filter(|(own, _)| *own == key).map(|(_, call)| *call).collect();
        assert_eq!(linearizable::check(&history), Verdict::Linearizable, "key {key}");
    }
}

#[test]
#[ignore = "slow"]
fn histories_are_linearizable_in_each_way_of_crossing() {
    for (crossing, reads, borrows) in [("hop", false, false), ("read", true, false), ("borrow", true, true)] {
        let server = start(&["--crossing", crossing]);
        check_histories(&server, false);
        let mut client = server.connect();
        assert_eq!(client.stat("settings", "pbcache_crossing"), crossing);
        assert_eq!(
            [total(&mut client, "read_directly") > 0, total(&mut client, "borrowed") > 0],
            [reads, borrows],
            "{crossing}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn histories_are_linearizable_under_eviction_and_flushes() {
    let server = start(&["--memory_size", "16"]);
    check_histories(&server, true);
    assert!(total(&mut server.connect(), "read_directly") > 0);
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_log_reads_directly_and_lends_engines_unless_replies_wait_for_the_disk() {
    for (durability, borrows) in [("everysec", true), ("always", false)] {
        let folder = Site::new();
        let server = start(&["--durability", durability, "--data_dir", folder.data.to_str().unwrap()]);
        check_histories(&server, false);
        let mut client = server.connect();
        assert!(total(&mut client, "read_directly") > 0 && (total(&mut client, "borrowed") > 0) == borrows, "{durability}");
    }
}

#[test]
#[ignore = "slow"]
fn no_get_sees_the_inside_of_a_script_or_a_transaction_nor_an_item_from_before_a_flush() {
    let (server, is_over) = (start(&[]), AtomicBool::new(false));
    let mut readers: Vec<Client> = (0..4).map(|_| server.connect()).collect();
    let mut writer = server.connect();
    let script = "redis.call('set', KEYS[1], 'inner') for _ = 1, 2000 do end redis.call('set', KEYS[1], 'outer')";
    std::thread::scope(|scope| {
        let read = |reader: &mut Client| {
            while !is_over.load(Relaxed) {
                assert!(get(reader, "k").is_none_or(|value| value.starts_with("outer")));
            }
        };
        readers.iter_mut().for_each(|reader| _ = scope.spawn(move || read(reader)));
        let writing = scope.spawn(|| {
            writer.ask("*1\r\n$4\r\nPING\r\n", "+PONG\r\n");
            for _ in 0..300 {
                writer.ask(format!("EVAL \"{script}\" 1 k\r\n"), "$-1\r\n");
                writer.ask(
                    "MULTI\r\nSET k inner\r\nSET k outer\r\nEXEC\r\n",
                    "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n",
                );
            }
        });
        let written = writing.join();
        is_over.store(true, Relaxed);
        written.unwrap();
    });
    for _ in 0..50 {
        writer.ask("SET k outer\r\nFLUSHALL\r\n", "+OK\r\n+OK\r\n");
        assert!(readers.iter_mut().all(|reader| get(reader, "k").is_none()));
    }
    assert!(total(&mut readers[0], "read_directly") > 0);
}

/// Symptom: one long script delayed nearly every multi-get of the node. Cause: each had a key on the script's core.
#[test]
fn gets_go_on_while_their_core_runs_a_script() {
    let base = support::ports::free_ports(8);
    let server = start(&["--shard_ports", &base.to_string()]);
    let core = Routes::new(8, 10_000_000).core_of(Key::new(b"{t}").hash).0;
    let connect = |core: u16| Client::new(TcpStream::connect(("127.0.0.1", base + core % 8)).unwrap());
    let (mut runner, mut reader, mut killer) = (connect(core), connect(core + 1), connect(core + 1));
    runner.ask("*3\r\n$3\r\nSET\r\n$4\r\n{t}a\r\n$1\r\nv\r\n", "+OK\r\n");
    killer.ask("*1\r\n$4\r\nPING\r\n", "+PONG\r\n");
    let before = server.cpu_time();
    runner.send("EVAL \"while true do end\" 1 {t}b\r\n");
    until(|| server.cpu_time() >= before + Duration::from_millis(100));
    assert_eq!(get(&mut reader, "{t}a").as_deref(), Some("v"));
    killer.ask("SCRIPT KILL\r\n", "+OK\r\n");
}

#[test]
fn a_read_by_another_core_counts_as_a_use() {
    let server = start(&[]);
    let (mut reader, mut asker) = (server.connect(), server.connect());
    for key in (0..32).map(|number| format!("k{number}")) {
        asker.ask(format!("set {key} 0 0 1\r\nv\r\nmg {key} u h\r\n"), "STORED\r\nHD h0\r\n");
        get(&mut reader, &key).unwrap();
        asker.ask(format!("mg {key} u h\r\n"), "HD h1\r\n");
    }
    assert!(total(&mut asker, "read_directly") > 0);
}

/// Symptom: one core did the work of eight. Cause: every connection that asked for one hot key moved to its core.
#[test]
#[ignore = "slow"]
fn all_cores_serve_a_hot_key() {
    let server = start(&[]);
    let mut clients: Vec<Client> = (0..48).map(|_| server.connect()).collect();
    clients[0].ask("set hot 0 0 1\r\nv\r\n", "STORED\r\n");
    for _ in 0..300 {
        clients.iter_mut().for_each(|client| client.ask("get hot\r\n", "VALUE hot 0 1\r\nv\r\nEND\r\n"));
    }
    let gets: Vec<u64> = (0..CORES).map(|core| clients[0].stat("shards", &format!("{core}:gets")).parse().unwrap()).collect();
    assert!(gets.iter().all(|&count| count <= 48 * 300 / 4), "{gets:?}");
}
