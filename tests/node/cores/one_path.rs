//! The path of a request depends on its own keys, and not on an option or a client that concerns others.
//!
//! Lives here: the counts that show the path. Not here: the order of requests on these paths (`redis::one_server`).

use support::mock_upstream::MockUpstream;
use support::node::Node;
use support::redis::Redis;
use support::wait::until;

use super::crossing::{start, total};
use crate::disk::folder::Site;
use crate::flash::FlashFile;

const KEYS_COUNT: usize = 100;

/// Sends a command for each `KEY`, until most of a round's crossings have borrowed an engine. A busy machine may take some rounds.
fn expect_borrowing(server: &Node, client: &mut Redis, command: &str, reply: &str) {
    let mut observer = server.connect();
    let mut counts = || ["crossed", "borrowed"].map(|name| total(&mut observer, name));
    println!("{command}");
    until(|| {
        let before = counts();
        (0..KEYS_COUNT).for_each(|key| assert_eq!(client.ask(&command.replace("KEY", &key.to_string())), reply));
        let after = counts();
        2 * (after[1] - before[1]) > after[0] - before[0]
    });
}

fn expect_usual_commands_to_borrow(server: &Node) {
    let mut client = server.redis();
    for database in 0..2 {
        assert_eq!(client.ask(&format!("SELECT {database}")), "OK");
        expect_borrowing(server, &mut client, "SET sKEY v", "OK");
        expect_borrowing(server, &mut client, "SET sKEY v EX 600", "OK");
        expect_borrowing(server, &mut client, "HMSET hKEY f v", "OK");
        expect_borrowing(server, &mut client, "HGETALL hKEY", "f v");
    }
}

/// Symptom: with a redis.conf, every write for another core woke that core. Cause: a log, a limit without eviction or an expiry ended
/// borrowing. Cure: a borrower leaves their work to the owner's next tick.
#[test]
#[ignore = "slow"]
fn engines_are_borrowed_with_a_log_and_without_eviction() {
    for options in ["--durability everysec", "--disable_evictions", "--database 1=keep"] {
        let site = Site::new();
        expect_usual_commands_to_borrow(&site.start(&format!("--cores 8 {options}")).server);
    }
}

#[test]
#[ignore = "slow"]
fn engines_are_borrowed_beside_clients_that_wait_track_and_listen() {
    let server = start(&["--redis_config", "notify-keyspace-events=Eh"]);
    let queues: String = (0..40).map(|queue| format!(" q{queue}")).collect();
    let mut waiter = Redis::waiting(&server.address().to_string(), &format!("BLPOP{queues} 0"));
    let [mut tracker, mut listener, mut writer] = [(); 3].map(|()| server.redis());
    assert_eq!(tracker.ask("CLIENT TRACKING ON; GET s1"), "OK; nil");
    expect_usual_commands_to_borrow(&server);
    assert_eq!(listener.ask("SUBSCRIBE __keyevent@0__:hset"), "subscribe __keyevent@0__:hset 1");
    for key in 0..KEYS_COUNT {
        assert_eq!(writer.ask(&format!("HSET new{key} f v")), "1");
        assert_eq!(listener.answer(), format!("message __keyevent@0__:hset new{key}"));
    }
    assert_eq!(writer.ask("RPUSH q7 job; LLEN q7"), "1; 0");
    assert_eq!(waiter.answer(), "q7 job");
}

#[test]
#[ignore = "slow"]
fn engines_are_borrowed_beside_an_upstream_that_takes_writes() {
    let source = MockUpstream::start();
    let server = start(&["--upstream", &source.option("u:/write=through")]);
    expect_usual_commands_to_borrow(&server);
    let mut client = server.redis();
    for key in 0..KEYS_COUNT {
        assert_eq!(
            client.ask(&format!("SET u:a{key} 1; MULTI; SET s{key} v; SET u:b{key} 2; EXEC")),
            "OK; OK; QUEUED; QUEUED; OK OK"
        );
    }
    let mut observer = server.connect();
    until(|| observer.stat("upstream", "0:write_saved") == (2 * KEYS_COUNT).to_string());
}

/// Symptom: with an upstream for one prefix, every miss of another core's key woke that core. Cure: readers know the prefixes.
#[test]
fn only_the_misses_of_keys_with_an_upstream_go_to_their_core() {
    let source = MockUpstream::start();
    let server = start(&["--upstream", &source.option("u:")]);
    let (mut client, mut memcached, mut observer) = (server.redis(), server.connect(), server.connect());
    let each = |form: &str| (0..KEYS_COUNT).map(|key| form.replace("KEY", &key.to_string())).collect::<Vec<_>>().join("; ");
    for (database, name) in [(0, "sKEY"), (0, "uKEY"), (1, "u:KEY")] {
        let before = total(&mut observer, "read_directly");
        assert_eq!(client.ask(&format!("SELECT {database}; {}", each(&format!("GET {name}")))), format!("OK; {}", each("nil")));
        assert!(total(&mut observer, "read_directly") - before > KEYS_COUNT as u64 / 2, "{name}");
    }
    assert!(source.calls().is_empty());
    assert_eq!(client.ask("SELECT 0"), "OK");
    for key in (0..KEYS_COUNT).map(|key| format!("{key:02}")) {
        ["u:r", "u:m", "u:{t}"].iter().for_each(|stem| source.put(&format!("{stem}{key}"), &key));
        assert_eq!(client.ask(&format!("GET u:r{key}; MGET s u:{{t}}{key}")), format!("{key}; nil {key}"));
        memcached.ask(format!("get u:m{key}\r\n"), format!("VALUE u:m{key} 0 2\r\n{key}\r\nEND\r\n"));
    }
    // The base64 of `u:0` to `u:9`.
    for (key, letter) in "wxyz012345".chars().enumerate() {
        source.put(&format!("u:{key}"), "v");
        memcached.ask(format!("mg dTo{letter} b v\r\n"), "VA 1\r\nv\r\n");
    }
}

/// Symptom: with one value on flash, each part of a transaction woke its core. Cure: only a cold key of the transaction does.
#[test]
#[ignore = "slow"]
fn engines_are_borrowed_for_a_transaction_beside_cold_values() {
    let file = FlashFile::new();
    let server = file.start_cold(&["--cores", "4"]);
    let mut client = server.redis();
    (0..KEYS_COUNT).for_each(|key| assert_eq!(client.ask(&format!("SET cold{key} v; EXISTS cold{key}")), "OK; 1"));
    expect_borrowing(
        &server,
        &mut client,
        "MULTI; STRLEN aKEY; HLEN bKEY; LPOP cKEY; EXEC",
        "OK; QUEUED; QUEUED; QUEUED; 0 0 nil",
    );
    for key in 1..KEYS_COUNT {
        let answer = client.ask(&format!("MULTI; HLEN b{key}; APPEND cold{key} w; APPEND cold0 w; EXEC"));
        assert!(answer.ends_with(&format!("; 0 2 {}", key + 1)), "{answer}");
    }
}

/// The index hashes a key with a hash tag by its stored bytes, which differ from the name outside database 0.
#[test]
fn plain_requests_find_the_keys_of_their_own_database() {
    let server = start(&["--database", "2=together"]);
    let (mut client, mut observer) = (server.redis(), server.connect());
    for tag in ["", "{tag}", "{KEY}"] {
        let names: Vec<_> = (0..40).map(|key| format!("{}k{key}", tag.replace("KEY", &key.to_string()))).collect();
        let each = |form: &str| names.iter().map(|name| form.replace("KEY", name)).collect::<Vec<_>>().join("; ");
        for database in 0..3 {
            assert_eq!(client.ask(&format!("SELECT {database}; {}", each("GET KEY"))), format!("OK; {}", each("nil")));
            assert_eq!(client.ask(&each(&format!("SET KEY {database}KEY"))), each("OK"));
        }
        for database in 0..3 {
            let values = each(&format!("{database}KEY"));
            assert_eq!(client.ask(&format!("SELECT {database}; {}", each("GET KEY"))), format!("OK; {values}"));
            assert_eq!(client.ask(&format!("MGET {}", names.join(" "))), values.replace(';', ""));
            assert_eq!(client.ask(&each("GETRANGE KEY 0 -1")), values);
        }
    }
    assert!(total(&mut observer, "read_directly") > 0);
}

/// A script that builds names locks only the core of its database, beside those of the watched keys.
#[test]
fn an_open_script_after_a_watch_reaches_all_keys_of_a_database_on_one_core() {
    let server = start(&["--database", "2=together"]);
    let mut client = server.redis();
    let script = "for\ti=1,20\tdo\tredis.call('incr','k'..i)end";
    for round in 1..=16 {
        let replies = client.ask(&format!("SELECT 0; WATCH w{round}; SELECT 2; MULTI; EVAL {script} 0; EXEC"));
        assert_eq!(replies, "OK; OK; OK; OK; QUEUED; nil");
        assert_eq!(client.ask("MGET k1 k20"), format!("{round} {round}"));
    }
}

/// Symptom: with `Ex`, every write made an event that nobody could get, and transactions were not split. Cure: engines know the classes.
#[test]
fn a_class_of_events_leaves_other_writes_on_their_path() {
    let server = start(&["--redis_config", "notify-keyspace-events=Ex"]);
    let (mut client, mut listener, mut observer) = (server.redis(), server.redis(), server.connect());
    listener.ask("PSUBSCRIBE __key*");
    assert!(client.ask("MULTI; SET a 1; SET b 1; SET c 1; SET d 1; SET e 1; EXEC").ends_with("; OK OK OK OK OK"));
    until(|| total(&mut observer, "sets") == 5);
    assert_eq!(client.ask("HSET h f v; SET past 1 EXAT 1; SET soon 1 PX 1"), "1; OK; OK");
    let expired = ["past", "soon"].map(|key| format!("pmessage __key* __keyevent@0__:expired {key}"));
    let mut heard = [listener.answer(), listener.answer()];
    heard.sort();
    assert_eq!(heard, expired);
    assert_eq!(client.ask("CONFIG SET notify-keyspace-events E$; SET a 2"), "OK; OK");
    assert_eq!(listener.answer(), "pmessage __key* __keyevent@0__:set a");
}

/// Symptom: a transaction cost ten times as much with Redis' defaults. Cause: a core could have refused its part, so the transaction
/// thread ran it on copies. Cure: the client's core admits it for all cores.
#[test]
fn a_transaction_runs_on_the_cores_with_a_log_and_without_eviction() {
    let site = Site::new();
    let run = site.start("--cores 8 --durability everysec --disable_evictions");
    let (mut client, mut observer) = (run.server.redis(), run.server.connect());
    // The cores count only the sets that they execute. A slow disk may send a transaction to the thread.
    until(|| {
        let before = total(&mut observer, "sets");
        assert!(client.ask("MULTI; SET a 1; SET b 1; SET c 1; SET d 1; SET e 1; EXEC").ends_with("; OK OK OK OK OK"));
        total(&mut observer, "sets") == before + 5
    });
}

#[test]
#[ignore = "slow"]
fn transactions_that_fill_a_node_are_stored_whole_or_not_at_all() {
    let server = start(&["--memory_size", "16", "--disable_evictions"]);
    let (mut client, value) = (server.redis(), "v".repeat(3000));
    let mut store = |round: usize| {
        let sets: String = (0..8).map(|key| format!("SET {round}:{key} {value}; ")).collect();
        client.ask(&format!("MULTI; {sets}EXEC")).ends_with(&format!("; {}", ["OK"; 8].join(" ")))
    };
    let stored_count = (0..2000).take_while(|round| store(*round)).count();
    assert!((100..2000).contains(&stored_count), "{stored_count}");
    assert_eq!(client.ask("DBSIZE"), (8 * stored_count).to_string());
}
