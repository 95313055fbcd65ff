//! Records on a running node. The laws: no reader finds a key of a deleted record, also after a restart (`record-gone`); what is written
//! after the delete stays (`record-new`).
//!
//! Lives here: what needs several cores, the control plane, a disk or many keys. Not here: single requests (`transcripts`), rights
//! (`users::records`), rings (`cluster::records`, `simulation::records`).

use std::collections::BTreeSet;
use std::io::Read;

use support::mock_upstream::MockUpstream;
use support::node::Node;
use support::redis::Redis;
use support::wait::until;

use crate::admin::asking::{ask, get};
use crate::disk::folder::{ALWAYS, Site, array};

fn redis(server: &Node) -> Redis {
    Redis::connect(&server.address().to_string())
}

/// Sends a command for each number, and expects the same answer to all.
fn repeat(server: &Node, count: usize, command: impl Fn(usize) -> String, answer: &str) {
    let mut client = server.connect();
    client.stream.set_read_timeout(Some(crate::disk::folder::PATIENCE)).unwrap();
    for first in (0..count).step_by(1000) {
        let numbers = first..count.min(first + 1000);
        client.ask(numbers.clone().map(|number| array(&command(number))).collect::<String>(), answer.repeat(numbers.len()));
    }
}

fn unswept(client: &mut Redis) -> u64 {
    client.ask("INFO stats").lines().find_map(|line| line.strip_prefix("records_unswept:")).unwrap().parse().unwrap()
}

fn sorted(answer: &str) -> BTreeSet<String> {
    answer.split_whitespace().map(String::from).collect()
}

/// All names of a `SCAN`, and how many calls it took.
fn scan(client: &mut Redis, pattern: &str) -> (BTreeSet<String>, usize) {
    let (mut cursor, mut names) = ("0".to_string(), BTreeSet::new());
    for calls in 1.. {
        let answer = client.ask(&format!("SCAN {cursor} MATCH {pattern}"));
        let (next, found) = answer.split_once(' ').unwrap();
        cursor = next.into();
        names.extend(sorted(found));
        if cursor == "0" {
            return (names, calls);
        }
    }
    unreachable!()
}

#[test]
fn walks_and_watches_see_the_delete_at_once() {
    let server = Node::start(&["--cores", "2"]);
    // So many that no sweep is over at once.
    repeat(&server, 20_000, |number| format!("SET {{r{}}}:{number} 1", number % 2), "+OK\r\n");
    let (mut client, mut watcher) = (redis(&server), redis(&server));
    assert_eq!(watcher.ask("WATCH {r0}:0"), "OK");
    assert_eq!(client.ask("RECORD DEL r0; SET {r0}:2 new; KEYS *{r0}*; DBSIZE"), "OK; OK; {r0}:2; 10001");
    assert_eq!(watcher.ask("MULTI; SET other 1; EXEC"), "OK; QUEUED; nil");
    let mut dump = server.connect();
    assert_eq!(client.ask("RECORD DEL r1"), "OK");
    dump.send("lru_crawler mgdump all\r\n");
    assert_eq!(dump.lines_until("EN"), ["OK", "mg {r0}:2", "EN"]);
    until(|| unswept(&mut client) == 0);
    assert_eq!((dump.stat("", "curr_items"), client.ask("GET {r0}:2")), ("1".into(), "new".into()));
    assert!(client.call(&["EVAL", "return redis.call('RECORD', 'DEL', 'r0')", "0"]).contains("not allowed from script"));
}

#[test]
fn a_scan_for_a_tag_passes_other_keys_by() {
    let server = Node::start(&["--cores", "3"]);
    repeat(&server, 3000, |number| format!("SET {{r{}}}:{number} 1", number % 100), "+OK\r\n");
    let mut client = redis(&server);
    for record in 0..8 {
        let wanted: BTreeSet<_> = (0..30).map(|number| format!("{{r{record}}}:{}", 100 * number + record)).collect();
        let (names, calls) = scan(&mut client, &format!("{{r{record}}}*"));
        assert!(names == wanted && calls <= 5, "{names:?} in {calls} calls");
        assert_eq!(sorted(&client.ask(&format!("KEYS {{r{record}}}:*"))), wanted);
    }
    assert_eq!(scan(&mut client, "{r?}*").0.len(), 300);
}

#[test]
fn each_database_has_records_of_its_own() {
    let server = Node::start(&["--cores", "3", "--database", "2=together"]);
    let mut client = redis(&server);
    for (record, deleted) in (0..9).map(|number| (format!("r{number}"), number % 3)) {
        for database in 0..3 {
            client.ask(&format!("SELECT {database}; MSET {record} 1 {{{record}}}:a 1 {{other}}:a 1"));
        }
        assert_eq!(client.ask(&format!("SELECT {deleted}; RECORD DEL {record}")), "OK; OK");
        for database in 0..3 {
            let answer = client.ask(&format!("SELECT {database}; EXISTS {record} {{{record}}}:a {{other}}:a"));
            assert_eq!(answer, if database == deleted { "OK; 1" } else { "OK; 3" }, "{record} in {database}");
        }
    }
}

#[test]
fn tracking_clients_and_subscribers_hear_of_the_keys() {
    let server = Node::start(&["--cores", "2"]);
    let (mut client, mut reader, mut events) = (redis(&server), server.connect(), redis(&server));
    client.ask("SET {r}:a 1; CONFIG SET notify-keyspace-events Eg");
    events.ask("SUBSCRIBE __keyevent@0__:del");
    reader.send(array("HELLO 3"));
    reader.lines_until("*0");
    reader.ask(array("CLIENT TRACKING ON") + &array("GET {r}:a"), "+OK\r\n$1\r\n1\r\n");
    assert_eq!(client.ask("RECORD DEL r"), "OK");
    reader.expect(">2\r\n$10\r\ninvalidate\r\n*1\r\n$5\r\n{r}:a\r\n");
    assert_eq!(events.answer(), "message __keyevent@0__:del {r}:a");
}

#[test]
fn a_waiting_client_gets_nothing_of_a_deleted_record() {
    let server = Node::start(&["--cores", "2"]);
    let mut client = redis(&server);
    assert_eq!(client.ask("RPUSH {r}:jobs old; RECORD DEL r"), "1; OK");
    let mut waiter = Redis::waiting(&server.address().to_string(), "BLPOP {r}:jobs 0");
    assert_eq!(client.ask("RECORD DEL r; RPUSH {r}:jobs new"), "OK; 1");
    assert_eq!(waiter.answer(), "{r}:jobs new");
}

#[test]
#[ignore = "slow"]
fn a_record_stays_gone_after_every_kind_of_restart() {
    for kind in ["log", "snapshot", "memory file"] {
        let site = Site::new();
        let options = match kind {
            "log" => ALWAYS.to_string(),
            "snapshot" => "--durability snapshot".into(),
            _ => format!("-e {}", site.root.join("memory").display()),
        };
        let mut run = site.start(&options);
        repeat(&run.server, 10_000, |number| format!("SET {{r{}}}:{number} 1", number % 2), "+OK\r\n");
        let mut client = redis(&run.server);
        client.ask(&format!("HSET r0 f 1; RPUSH {{r0}}:list{}; SELECT 2; MSET r1 1 {{r1}}:a 1", " element".repeat(5000)));
        assert_eq!(client.ask("RECORD DEL r1; SELECT 0; RECORD DEL r0; SET {r0}:2 new"), "OK; OK; OK; OK");
        match kind {
            "log" => drop(run),
            "snapshot" => {
                run.ok("SAVE");
                drop(run);
            }
            _ => assert_eq!(run.stop(), Some(0)),
        }
        let run = site.start(&format!("{options} --database 2=together"));
        let answer = redis(&run.server).ask("KEYS {r0}*; EXISTS r0; DBSIZE; SELECT 2; DBSIZE");
        assert_eq!(answer, "{r0}:2; 0; 5001; OK; 0", "{kind}");
    }
}

#[test]
#[ignore = "slow"]
fn a_long_record_is_translated_while_the_client_reads() {
    let server = Node::start(&["--cores", "2", "-m", "128"]);
    repeat(&server, 1500, |number| format!("HSET r {number} {}", "\"".repeat(1000)), ":1\r\n");
    let check = |json: &[u8]| {
        let record: serde_json::Map<_, _> = serde_json::from_slice(json).unwrap();
        assert!(record.len() == 1500 && record.values().all(|value| *value == "\"".repeat(1000)));
    };
    check(get(server.port, "/_/record/r").body.as_bytes());
    let (mut client, mut json) = (server.connect(), Vec::new());
    client.send("HEAD /_/record/r HTTP/1.1\r\nHost: localhost\r\n\r\nGET /_/record/r HTTP/1.1\r\nHost: localhost\r\n\r\n");
    (0..2).for_each(|_| assert!(client.lines_until("").contains(&"Transfer-Encoding: chunked".into())));
    while let length @ 1.. = u64::from_str_radix(&client.line(), 16).unwrap() {
        (&client.stream).take(length).read_to_end(&mut json).unwrap();
        client.expect("\r\n");
    }
    check(&json);
    client.ask("GET /_/record/none HTTP/1.1\r\nHost: localhost\r\n\r\n", "\r\nHTTP/1.1 204");
    server.connect().ask("mg r v G\r\n", "SERVER_ERROR the record is longer than 1 MB");
}

#[test]
fn a_record_with_keys_of_an_upstream_that_writes_is_not_deleted() {
    let source = MockUpstream::start();
    let rules = ["{user:/write=through", "x{cart:7}:x/write=behind", "page:"].map(|rule| source.option(rule));
    let server = Node::start(&[
        "--cores",
        "1",
        "--redundancy",
        "2",
        "--upstream",
        &rules[0],
        "--upstream",
        &rules[1],
        "--upstream",
        &rules[2],
    ]);
    for (record, status) in [("user:7", 400), ("cart:7", 400), ("cart:8", 204), ("page:7", 204)] {
        let answer = ask(server.port, "DELETE", &format!("/_/record/{record}"), "", "");
        assert_eq!((answer.status, answer.body.contains("one by one")), (status, status == 400), "{record}");
    }
    // Any tag can follow this prefix.
    let site = Site::new();
    let mut run = site.start(&format!("--upstream {}", source.option("user:/timeout_ms=4000/write=through")));
    run.ok("SET user:{7} Ann");
    assert!(run.say("RECORD DEL 7").contains("one by one"));
    run.ok("SELECT 1");
    run.ok("RECORD DEL 7");
}

#[test]
fn a_program_loads_lists_and_deletes_a_record() {
    let node = pbcache::Node::builder().start().unwrap();
    let (client, record) = (node.client(), node.client().record("user:7"));
    assert_eq!([record.set("name", "Bob").wait(), record.set("name", "Ann").wait()], [Ok(true), Ok(false)]);
    assert_eq!([record.set("age", "41").wait(), record.remove("age").wait()], [Ok(true), Ok(true)]);
    assert_eq!([record.get("name").wait(), record.get("age").wait()], [Ok(Some(b"Ann".to_vec())), Ok(None)]);
    assert_eq!(record.names().wait(), Ok(vec![b"name".to_vec()]));
    assert_eq!(record.load().wait(), Ok([(b"name".to_vec(), b"Ann".to_vec())].into()));
    client.set(record.key("cart"), "1", pbcache::Ttl::FOREVER).wait().unwrap();
    record.delete().wait().unwrap();
    assert!(record.load().wait().unwrap().is_empty() && client.get("{user:7}:cart").wait().unwrap().is_none());
    assert!(matches!(client.record("{a}").delete().wait(), Err(pbcache::Error::Refused(_))));
}

/// Deletes all records but one, of ten keys each, as fast as a client can.
fn delete_many(records_count: usize, memory: &str) {
    let server = Node::start(&["--cores", "1", "-m", memory]);
    let name = |number: usize| format!("{:0100}", number % records_count);
    repeat(&server, 10 * records_count, |number| format!("SET {{{}}}:{number} 1", name(number)), "+OK\r\n");
    let (mut client, start) = (redis(&server), std::time::Instant::now());
    repeat(&server, records_count - 1, |number| format!("RECORD DEL {}", name(number)), "+OK\r\n");
    println!("{records_count} deletes took {:?}", start.elapsed());
    assert_eq!(client.ask("DBSIZE"), "10");
    until(|| unswept(&mut client) == 0);
    println!("and the last sweep ended after {:?}", start.elapsed());
    assert_eq!(server.connect().stat("", "curr_items"), "10");
}

#[test]
fn many_records_are_deleted_and_swept() {
    delete_many(2000, "64");
}

#[test]
#[ignore = "a million keys: for an optimised build"]
fn a_hundred_thousand_records_with_a_million_keys_are_deleted() {
    delete_many(100_000, "512");
}
