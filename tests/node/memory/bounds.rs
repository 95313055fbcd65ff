//! Requests and clients that would take many times the memory: each meets a bound, and is told so.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use support::node::Node;
use support::redis::Redis;
use support::uring;
use support::wait::{until, within};

use super::{allowance, resident_bytes, status_kib};

pub(super) fn connect(server: &Node) -> Redis {
    Redis::connect(&server.address().to_string())
}

/// Most resident memory so far, without code, in MiB. Of a node that has done little, it has the code that the start has unmapped.
pub(super) fn peak_mb(server: &Node) -> usize {
    (status_kib(server, "VmHWM") - status_kib(server, "RssFile")) >> 10
}

/// A node with an ordered database, and a client in it.
fn start_ordered(options: &[&str]) -> (Node, Redis) {
    let server = Node::start(&[&["--cores", "1", "--database", "2=ordered"], options].concat());
    let mut client = connect(&server);
    until(|| client.ask("SELECT 2; SET first 1") == "OK; OK");
    (server, client)
}

/// Symptom: a short command that named one long value thousands of times ended the node. Cause: an answer had no bound. Cure: it is cut, and
/// an error replaces it.
#[test]
fn an_answer_that_repeats_a_long_value_is_refused() {
    let server = Node::start(&["--cores", "2", "--memory_size", "64", "--script_memory", "8"]);
    let (mut client, value) = (connect(&server), "v".repeat(500_000));
    let stored = client.ask(&format!("SET k {value}; HSET h f {value}; SADD s {value}; XADD x 1-1 f {value}"));
    assert_eq!(stored, "OK; 1; 1; 1-1");
    for call in ["'mget', unpack(t)", "'srandmember', 's', -700", "'hrandfield', 'h', -700, 'withvalues'"] {
        let script = format!("local t = {{}} for i = 1, 700 do t[i] = 'k' end return #redis.call({call})");
        let answer = client.call(&["EVAL", &script, "0"]);
        assert!(answer.contains("more memory than --script_memory"), "{call}: {answer:.200}");
    }
    assert!(peak_mb(&server) < 40, "{} MiB for scripts", peak_mb(&server));
    let is_refused = |answer: &str| answer.starts_with("OOM this answer is longer");
    assert!(is_refused(&client.ask(&format!("HMGET h{}", " f".repeat(700)))));
    assert!(is_refused(&client.ask("SRANDMEMBER s -700")));
    // The writes of a transaction go on, on one core and on several.
    for others in ["", " a b c d e f g"] {
        client.ask(&format!("MULTI; MGET{}{others}; SET k {value}", " k".repeat(700)));
        let answer = client.ask("EXEC");
        assert!(is_refused(&answer) && answer.ends_with(" OK"), "{answer:.200}");
    }
    client.ask("XGROUP CREATE x g 0; XREADGROUP GROUP g first STREAMS x >");
    let answer = client.ask(&format!("XCLAIM x g second 0{}", " 1-1".repeat(700)));
    assert!(answer.starts_with("ERR the command was executed"), "{answer:.200}");
    assert_eq!(client.ask("XPENDING x g"), "1 1-1 1-1 second 1");
    assert!(peak_mb(&server) < 100, "{} MiB", peak_mb(&server));
    assert_eq!(client.ask("HMGET h f f f f f").len(), 5 * value.len() + 4);
}

/// An atomic `MGET` holds all its values at once. Many short items make the node expect a short reply.
#[test]
#[ignore = "slow"]
fn an_mget_that_repeats_a_value_takes_at_most_half_of_the_memory() {
    let server = Node::start(&["--cores", "2", "--memory_size", "512"]);
    let (mut client, value) = (connect(&server), "v".repeat(70_000));
    client.ask(&(0..5000).fold("MSET".to_string(), |command, number| format!("{command} s{number} 1")));
    client.ask(&format!("SET k {value}"));
    let before_mb = server.data_bytes() >> 20;
    // The longest atomic one of this node, and one that goes key by key.
    for count in [682, 5000] {
        assert_eq!(client.ask(&format!("MGET{}", " k".repeat(count))).len(), count * 70_001 - 1);
        assert!(peak_mb(&server) - before_mb < 128, "{count} keys: {before_mb} MiB, then {}", peak_mb(&server));
    }
}

/// Writes all requests, and only then reads.
fn write_first(server: &Node, requests: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_write_timeout(Some(Duration::from_secs(40))).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    stream.write_all(requests.as_bytes()).expect("the node reads on");
    BufReader::new(stream)
}

/// Symptom: a client that wrote a long pipeline before it read, as redis-py does, hung for good. Cause: the node stopped reading while its
/// answers waited. Cure: it reads on from a client whose output has stalled.
#[test]
#[ignore = "slow"]
fn a_pipeline_that_outgrows_both_sockets_is_answered() {
    let (value, keys) = ("v".repeat(1000), ["a", "b", "c"].map(|letter| letter.repeat(240)));
    let redis = |key| [format!("GET {key}\r\n"), format!("$1000\r\n{value}\r\n")];
    let text = |key| [format!("get {key}\r\n"), format!("VALUE {key} 0 1000\r\n{value}\r\nEND\r\n")];
    for (engine, exchanges) in uring::usable([
        ("pump", keys.each_ref().map(redis)),
        ("pump", keys.each_ref().map(text)),
        ("epoll", keys.each_ref().map(redis)),
    ]) {
        let server = Node::start(&["--cores", "2", "--io", engine]);
        keys.iter().for_each(|key| assert_eq!(connect(&server).call(&["SET", key, &value]), "OK"));
        let [requests, answers] = [0, 1].map(|side| exchanges.iter().map(|pair| pair[side].as_str()).collect::<String>());
        let mut reader = write_first(&server, &requests.repeat(20_000));
        // The end of the input comes behind all requests.
        reader.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
        let mut read = vec![0; answers.len()];
        for round in 0..20_000 {
            reader.read_exact(&mut read).unwrap();
            assert!(read == answers.as_bytes(), "round {round}");
        }
        assert_eq!(reader.read(&mut read).unwrap(), 0);
    }
}

#[test]
#[ignore = "slow"]
fn a_pipeline_that_outgrows_the_memory_ends_with_an_error() {
    let server = Node::start(&["--cores", "1", "--memory_size", "64"]);
    let (key, value) = ("k".repeat(1000), "v".repeat(1000));
    assert_eq!(connect(&server).call(&["SET", &key, &value]), "OK");
    let lines = write_first(&server, &format!("GET {key}\r\n").repeat(100_000)).lines().map(Result::unwrap);
    let others: Vec<_> = lines.filter(|line| line != "$1000" && *line != value).collect();
    assert!(matches!(&others[..], [error] if error.starts_with("-ERR the pipeline is longer")), "{others:?}");
    assert!(peak_mb(&server) < 64, "{} MiB", peak_mb(&server));
}

/// Symptom: twenty subscribers that did not read took five times the memory. Cause: each had a limit, and all together none. Cure: those far
/// behind are closed when the node's connections hold too much.
#[test]
#[ignore = "slow"]
fn subscribers_that_do_not_read_share_one_bound() {
    for engine in uring::usable(["pump", "epoll"]) {
        let server = Node::start(&["--cores", "2", "--memory_size", "100", "--io", engine]);
        let subscribe = |_| {
            let mut client = connect(&server);
            assert_eq!(client.ask("SUBSCRIBE news"), "subscribe news 1");
            client
        };
        let mut subscribers: Vec<_> = (0..21).map(subscribe).collect();
        let (mut publisher, message) = (connect(&server), "m".repeat(100_000));
        for _ in 0..200 {
            publisher.call(&["PUBLISH", "news", &message]);
            assert!(subscribers[0].answer().ends_with(&message), "one that reads misses nothing");
        }
        assert!(peak_mb(&server) < 100, "{engine}: {} MiB", peak_mb(&server));
    }
}

/// Symptom: one long message for hundreds of subscribers took as many times its length. Cause: it was copied for all before it was sent to
/// any. Cure: a turn copies a few megabytes.
#[test]
#[ignore = "slow"]
fn a_long_message_reaches_a_crowd_in_little_memory() {
    for engine in uring::usable(["pump", "epoll"]) {
        let server = Node::start(&["--cores", "1", "--memory_size", "100", "--io", engine]);
        let mut subscribers: Vec<_> = (0..400).map(|_| connect(&server)).collect();
        subscribers.iter_mut().for_each(|client| assert_eq!(client.ask("SUBSCRIBE news"), "subscribe news 1"));
        let message = "m".repeat(300_000);
        assert_eq!(connect(&server).call(&["PUBLISH", "news", &message]), "400");
        subscribers.iter_mut().for_each(|client| assert!(client.answer().ends_with(&message), "{engine}"));
        assert!(peak_mb(&server) < 64, "{} MiB", peak_mb(&server));
    }
}

/// Symptom: strings filled the room that thinned hashes had left, and the process exceeded its memory by a quarter, even when it was empty.
/// Cause: the allocator kept the hashes' pages. Cure: free pages go back to the system, and the others are charged.
#[test]
#[ignore = "slow"]
fn memory_that_collections_have_freed_is_given_back_or_counted() {
    let server = Node::start(&["--cores", "1", "--memory_size", "128"]);
    let (mut client, value) = (connect(&server), "v".repeat(500));
    let pairs: String = (0..100).map(|field| format!(" {field} {value}")).collect();
    let most: String = (0..100).filter(|field| field % 10 != 0).map(|field| format!(" {field}")).collect();
    (0..1500).for_each(|hash| assert_eq!(client.ask(&format!("HSET h{hash}{pairs}")), "100"));
    let full_bytes = resident_bytes(&server);
    (0..1500).for_each(|hash| assert_eq!(client.ask(&format!("HDEL h{hash}{most}")), "90"));
    let string = "v".repeat(30_000);
    (0..4000).for_each(|key| assert_eq!(client.call(&["SET", &format!("s{key}"), &string]), "OK"));
    let has_shrunk = within(Duration::from_secs(30), || resident_bytes(&server) <= allowance(128, 1));
    assert!(has_shrunk, "{} MiB, and {} with whole hashes", resident_bytes(&server) >> 20, full_bytes >> 20);
}

/// Symptom: one pipeline put 200 MB into 16 MB of `--ordered_memory`. Cause: the items were counted only at ticks. Cure: each request is
/// counted, and each command of a transaction or script.
#[test]
#[ignore = "slow"]
fn short_requests_keep_to_the_ordered_memory() {
    let (server, mut client) = start_ordered(&["--ordered_memory", "16"]);
    let pipeline = (0..200).map(|key| format!("SETBIT {{a}}{key} 8000000 1")).collect::<Vec<_>>().join("; ");
    client.ask(&format!("MULTI; {pipeline}"));
    assert!(client.ask("EXEC").starts_with("OOM"));
    assert_eq!(client.ask("DBSIZE"), "1", "the transaction is taken back");
    let answers = client.ask(&pipeline);
    let taken = answers.split("; ").filter(|answer| *answer == "0").count();
    assert!((10..=16).contains(&taken) && answers.matches("OOM").count() == 200 - taken, "{answers:.1000}");
    assert_eq!(client.ask("FLUSHDB"), "OK");
    until(|| client.ask("SET {a}0 1") == "OK");
    // Each copy replaces the last one, but goes through the log.
    let copies = "; COPY {a}0 {a}1 REPLACE".repeat(150);
    assert_eq!(client.ask(&format!("SETBIT {{a}}0 8000000 1{copies}")), format!("0{}", "; 1".repeat(150)));
    client.call(&["EVAL", "for i = 1, 200 do redis.call('setbit', KEYS[1] .. i, 8000000, 1) end", "1", "{a}"]);
    assert!(client.ask("DBSIZE").parse::<usize>().unwrap() < 20);
    assert!(peak_mb(&server) < 6 * 16 + 30, "{} MiB", peak_mb(&server));
}

/// Symptom: a script on an ordered key held up all groups for seconds. Cause: slow functions ran between two looks of the watch, and such a
/// gap counted as a pause of the process. Cure: a look at each call, and the thread's CPU time for long gaps.
#[test]
fn slow_functions_count_against_the_time_of_an_ordered_script() {
    let (server, mut client) = start_ordered(&[]);
    for function in ["redis.sha1hex", "string.upper", "cjson.encode"] {
        let script = format!("local text, slow = ('a'):rep(4e6), {function} while true do slow(text) end");
        let before = server.cpu_time();
        let answer = client.call(&["EVAL", &script, "1", "k"]);
        assert!(answer.contains("longer than the 100 ms"), "{function}: {answer}");
        let used = server.cpu_time() - before;
        assert!(used < Duration::from_millis(500), "{function}: {used:?} of CPU time");
    }
}

/// Symptom: one LRANGE of 30,000 jobs held a core for seconds, beyond `--script_seconds`. Cause: Lua's hash skipped the bytes in which they
/// differed. Cure: a hash of all bytes.
#[test]
#[ignore = "slow"]
fn similar_long_texts_cost_a_script_no_more_than_others() {
    let server = Node::start(&["--cores", "1"]);
    let mut client = connect(&server);
    // Of these lengths Lua's hash skips the first bytes.
    for length in [127, 223] {
        let id = |number: u32| String::from_iter([0, 6, 12].map(|shift| char::from(b'0' + (number >> shift & 63) as u8)));
        let jobs: Vec<String> = (0..40_000).map(|number| id(number) + &"j".repeat(length - 3)).collect();
        for jobs in jobs.chunks(1000) {
            client.call(&["RPUSH", "queue"].into_iter().chain(jobs.iter().map(String::as_str)).collect::<Vec<_>>());
        }
        // Lua itself makes each text again, and must come upon the same string.
        let script = "local jobs, seen, count = redis.call('lrange', KEYS[1], 0, -1), {}, 0 \
            for _, job in ipairs(jobs) do seen[job] = true end collectgarbage() \
            for _, job in ipairs(jobs) do count = count + (seen[job:sub(1, 9) .. job:sub(10)] and 1 or 0) end return count";
        let before = server.cpu_time();
        assert_eq!(client.call(&["EVAL", script, "1", "queue"]), "40000");
        let used = server.cpu_time() - before;
        assert!(used < Duration::from_secs(2), "{length} bytes: {used:?} of CPU time");
        client.ask("DEL queue");
    }
}

/// Symptom: a transaction of 20,000 SETBITs took 4 s. Cause: on the transaction thread, each one that made the string longer copied it.
#[test]
fn a_string_that_grows_in_a_transaction_is_not_copied_each_time() {
    let server = Node::start(&["--cores", "2", "--memory_size", "128", "--max_item_size", "16m"]);
    let mut client = connect(&server);
    let faults_count = || {
        let figures = std::fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap();
        figures.rsplit(") ").next().unwrap().split(' ').nth(7).unwrap().parse::<usize>().unwrap()
    };
    assert_eq!(client.ask("SETBIT bits 64000000 1; WATCH other; MULTI"), "0; OK; OK");
    for number in 1..=100 {
        assert_eq!(client.ask(&format!("SETBIT bits {} 1; APPEND bits @", 64_000_000 + 80 * number)), "QUEUED; QUEUED");
    }
    let before = faults_count();
    assert!(client.ask("SETRANGE bits 16777000 x; APPEND bits @; EXEC").contains("0 8001002 ERR string exceeds maximum"));
    // Each copy has fresh pages.
    let copies_count = (faults_count() - before) / (8_000_000 / 4096);
    assert!(copies_count < 20, "{copies_count} copies");
    assert_eq!(client.ask("STRLEN bits; BITCOUNT bits"), "8001003; 202");
}
