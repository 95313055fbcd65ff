//! Redis requests of many megabytes stay within the memory: the node makes room for their copies, or refuses them.
//!
//! Symptom: such a request took up to five times its length beyond `--memory_size`. Cause: its copies in queues, handlers, the log and
//! links were not counted. Cure: they are reserved before the request is read.

use std::io::Write;
use std::net::TcpStream;

use pbcache::engine::DISK_SLOW;
use support::node::{Node, command};
use support::ports::free_port;
use support::redis::Redis;
use support::wait::until;

use super::bounds::{connect, peak_mb};
use super::{allowance, resident_bytes};
use crate::disk::folder::Site;

const MEMORY_MB: usize = 320;
const OPTIONS: &str = "--cores 4 --memory_size 320 --max_item_size 49m";
/// Two copies exceed the 64 MiB that long requests may take beyond the memory.
const LONG_BYTES: usize = 48 << 20;
const REFUSAL: &str = "OOM command not allowed when used memory > 'maxmemory': a long request needs";

fn start(options: &str) -> Node {
    Node::start(&OPTIONS.split(' ').chain(options.split_whitespace()).collect::<Vec<_>>())
}

/// Writes `mb` values of 1 MiB, as far as the node takes them.
fn fill(client: &mut Redis, mb: usize) {
    let value = "v".repeat(1 << 20);
    (0..mb).for_each(|number| _ = client.call(&["SET", &number.to_string(), &value]));
}

#[track_caller]
fn check_peak(server: &Node) {
    let bound_mb = (allowance(MEMORY_MB, 4) >> 20) + 64;
    assert!(peak_mb(server) <= bound_mb, "{} MiB, above {bound_mb}", peak_mb(server));
}

/// Each write meets a full node.
fn write_to_full_node(client: &mut Redis) {
    let long = "x".repeat(LONG_BYTES);
    for (key, write, count) in
        [("a", &["XADD", "1-1", "f"][..], "XLEN"), ("b", &["HSETEX", "EX", "99", "FIELDS", "1", "f"], "HLEN")]
    {
        fill(client, MEMORY_MB);
        let answer = client.call(&[&write[..1], &[key], &write[1..], &[&long]].concat());
        assert_eq!(client.ask(&format!("{count} {key}; DEL {key}")), "1; 1", "{answer}");
    }
    fill(client, MEMORY_MB);
    assert_eq!([client.ask("MULTI; SET d 1"), client.call(&["ZADD", "c", "1", &long])], ["OK; QUEUED", "QUEUED"]);
    assert_eq!(client.ask("EXEC; ZCARD c"), "OK 1; 1");
}

#[test]
#[ignore = "slow"]
fn a_full_cache_evicts_before_a_long_write_is_copied() {
    let server = start("");
    write_to_full_node(&mut connect(&server));
    check_peak(&server);
}

#[test]
#[ignore = "slow"]
fn a_full_cache_with_a_log_does_the_same() {
    let site = Site::new();
    let run = site.start(&format!("{OPTIONS} --durability everysec"));
    write_to_full_node(&mut connect(&run.server));
    check_peak(&run.server);
}

#[test]
#[ignore = "slow"]
fn both_nodes_of_a_full_ring_do_the_same() {
    write_to_full_ring(|_| String::new());
}

#[test]
#[ignore = "slow"]
fn both_nodes_of_a_full_ring_with_logs_do_the_same() {
    let site = Site::new();
    write_to_full_ring(|port| format!(" --durability everysec --data_dir {}", site.root.join(port.to_string()).display()));
}

fn write_to_full_ring(options_of: impl Fn(u16) -> String) {
    let ports = [free_port(), free_port()];
    let line =
        format!("{OPTIONS} --failure_timeout 2000 --redundancy 2 --ringnode 127.0.0.1:{},127.0.0.1:{}", ports[0], ports[1]);
    let servers =
        ports.map(|port| Node::spawn(command(port, &(line.clone() + &options_of(port)).split(' ').collect::<Vec<_>>()), port));
    let (mut client, long) = (connect(&servers[0]), "x".repeat(LONG_BYTES));
    for port in ports {
        let key = (0..)
            .map(|number| format!("key{number}"))
            .find(|key| client.ask(&format!("JOB HOME {key}")).contains(&format!(":{port} ")));
        let key = key.unwrap();
        fill(&mut client, MEMORY_MB);
        // A loaded machine may exceed the time for a write. The second one replaces the field, as a retry may.
        for _ in 0..2 {
            until(|| client.call(&["HSET", &key, "f", &long]).parse::<u8>().is_ok());
        }
        assert_eq!(client.ask(&format!("HSTRLEN {key} f")), LONG_BYTES.to_string());
        // The logs have just got 400 MB each. A disk that is seconds behind refuses writes, and says so.
        let mut answers = (0..6).map(|_| client.ask(&format!("DEL {key}")));
        assert_eq!(answers.find(|answer| answer != DISK_SLOW).as_deref(), Some("1"));
    }
    servers.iter().for_each(check_peak);
}

#[test]
#[ignore = "slow"]
fn a_full_store_refuses_long_requests_and_goes_on() {
    // A user with limited rights has each request read as a whole before it is parsed.
    for (options, user) in [("-M", ""), ("-M --io epoll", ""), ("--database 0=keep", "ACL SETUSER default -flushall")] {
        let server = start(options);
        let (mut client, long) = (connect(&server), "x".repeat(LONG_BYTES));
        assert!(user.is_empty() || client.ask(user) == "OK");
        fill(&mut client, MEMORY_MB);
        let count = client.ask("DBSIZE");
        for words in [&["RPUSH", "a", &long, "behind"][..], &["EVAL", "return 1", "0", &long], &["SREM", "a", "front", &long]] {
            assert!(client.call(&[words, &[&long]].concat()).starts_with(REFUSAL), "{options}: {}", words[0]);
        }
        assert_eq!(client.ask("MULTI; DEL 0"), "OK; QUEUED");
        assert!(client.call(&["HSET", "a", "f", &long, "g", &long]).starts_with(REFUSAL));
        assert_eq!(client.ask("DEL 1; EXEC"), "QUEUED; EXECABORT Transaction discarded because of previous errors.");
        // A command whose copies fit into the 64 MiB still runs, and so does the next transaction.
        assert_eq!(client.call(&["SREM", "a", &long[..20 << 20]]), "0");
        assert_eq!(client.ask("DBSIZE; MULTI; DEL 0; EXEC"), format!("{count}; OK; QUEUED; 1"));
        check_peak(&server);
    }
}

#[test]
#[ignore = "slow"]
fn a_long_item_of_a_record_counts_in_other_protocols() {
    for (options, answer) in [("", "HD"), ("-M", "SERVER_ERROR out of memory storing object")] {
        let server = start(options);
        fill(&mut connect(&server), MEMORY_MB - 80);
        let mut client = server.connect();
        for record in ["a", "b", "c"] {
            client.send(format!("ms {record} {LONG_BYTES} Gitem\r\n{}\r\n", "x".repeat(LONG_BYTES)));
            assert_eq!(client.line(), answer);
        }
        check_peak(&server);
    }
}

#[test]
#[ignore = "slow"]
fn a_long_transaction_of_short_commands_counts_too() {
    let server = start("-M");
    let (mut client, value) = (connect(&server), "v".repeat(10_000));
    let execute = |client: &mut Redis| {
        assert_eq!(client.ask("MULTI"), "OK");
        let answers: Vec<_> =
            (0..4000).map(|_| client.call(&["SREM", "a", &value])).filter(|answer| answer != "QUEUED").collect();
        answers.join("; ") + &client.ask("EXEC")
    };
    assert_eq!(execute(&mut client), ["0"; 4000].join(" "));
    fill(&mut client, MEMORY_MB);
    // A command that is just arriving gets the error; otherwise EXEC does.
    let answers = execute(&mut client);
    assert!(answers.contains("EXECABORT Transaction discarded") && answers.contains("OOM command"), "{answers:.300}");
    assert_eq!(client.ask("MULTI; DEL 0; EXEC"), "OK; QUEUED; 1");
}

#[test]
#[ignore = "slow"]
fn many_long_writes_at_once_take_turns() {
    let server = start("");
    fill(&mut connect(&server), MEMORY_MB);
    std::thread::scope(|scope| {
        for number in 0..12 {
            let mut client = connect(&server);
            // Half of them are long only together.
            let (key, long) = (format!("list{number}"), "x".repeat(if number % 2 == 0 { 30 << 20 } else { 7 << 20 }));
            scope.spawn(move || until(|| client.call(&["RPUSH", &key, &long]) == "1"));
        }
    });
    check_peak(&server);
}

/// A reservation that stayed would leave a store full for good.
#[test]
#[ignore = "slow"]
fn the_memory_comes_back_after_the_answer_and_after_a_disconnect() {
    let server = start("-M");
    let (mut client, long) = (connect(&server), "x".repeat(LONG_BYTES));
    // The rest of the memory holds one reservation, or one long string.
    fill(&mut client, MEMORY_MB - 120);
    let mut observer = connect(&server);
    let mut has_room = || observer.call(&["SET", "probe", &long]) == "OK" && observer.ask("DEL probe") == "1";
    let mut stalled = TcpStream::connect(server.address()).unwrap();
    stalled.write_all(format!("*3\r\n$5\r\nRPUSH\r\n$1\r\na\r\n${LONG_BYTES}\r\n{}", &long[..32 << 20]).as_bytes()).unwrap();
    assert!(!has_room());
    drop(stalled);
    until(&mut has_room);
    for key in ["a", "b", "c", "d"] {
        assert_eq!(client.call(&["SREM", key, &long]), "0");
        assert!(has_room(), "{key}");
    }
    assert_eq!([client.ask("MULTI"), client.call(&["SREM", "a", &long]), client.ask("DISCARD")], ["OK", "QUEUED", "OK"]);
    assert!(has_room());
}

/// Symptom: an element within an eighth of the limit was refused. Cause: the spare eighth of its page counted too.
#[test]
fn an_element_may_be_nearly_as_long_as_an_item() {
    let server = Node::start(&["--cores", "1", "--memory_size", "16", "--max_item_size", "4m"]);
    assert_eq!(connect(&server).call(&["HSET", "a", "f", &"x".repeat(4000 << 10)]), "1");
}

/// Symptom: the first long element of a collection was held three times. Cause: it went into the packed form, which then grew.
#[test]
#[ignore = "slow"]
fn a_long_element_is_copied_once_into_its_collection() {
    let server = Node::start(&["--cores", "4", "--memory_size", "128", "--max_item_size", "32m", "-M"]);
    let (mut client, long) = (connect(&server), "x".repeat(24 << 20));
    let empty_mb = server.data_bytes() >> 20;
    for (write, count) in [(&["HSET", "f"][..], "HLEN"), (&["RPUSH"], "LLEN"), (&["SADD"], "SCARD"), (&["ZADD", "1"], "ZCARD")]
    {
        for key in ["a", "b", "c"] {
            let words = |value| [&write[..1], &[key], &write[1..], &[value]].concat();
            let is_new = key == "a" || write[0] == "HSET";
            assert!(is_new || client.call(&words("short")) == "1");
            client.call(&words(&long));
            assert_eq!(client.ask(&format!("{count} {key}; DEL {key}")), if is_new { "1; 1" } else { "2; 1" }, "{write:?}");
            until(|| resident_bytes(&server) >> 20 < empty_mb + 24);
        }
    }
    assert!(peak_mb(&server) < empty_mb + 64, "{} MiB, after {empty_mb}", peak_mb(&server));
}
