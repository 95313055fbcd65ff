//! Read-through on a lone node, with a web service whose answers wait at a gate.
//!
//! Lives here: what loads, what a waiting read sees, and the life of a value, on one core, on four, and on the other I/O back end.
//! Not here: the sources themselves, exact times and the laws (`simulation`), rings (`cluster`).

use std::sync::{Arc, Mutex};

use pbcache::upstream::{Failure, Loaded, Upstream};
use support::mock_upstream::MockUpstream;
use support::node::{Client, Node};
use support::wait::until;

use crate::admin::asking;

const WAYS: [[&str; 4]; 3] =
    [["--cores", "1", "--io", "auto"], ["--cores", "4", "--io", "auto"], ["--cores", "2", "--io", "epoll"]];

/// Runs a story in each way, with an upstream for the prefix `u:` that has these settings.
fn in_each_way(settings: &str, story: impl Fn(&Node, &MockUpstream)) {
    for way in WAYS {
        let mock = MockUpstream::start();
        let upstream = mock.option(&format!("u:/timeout_ms=4000/call_ms=60000/absent=3600{settings}"));
        story(
            &Node::start(&[&way[..], &["--memory_size", "64", "--http_max_age", "on", "--upstream", &upstream]].concat()),
            &mock,
        );
    }
}

/// A Redis client.
fn redis(server: &Node) -> Client {
    let mut client = server.connect();
    client.ask("*1\r\n$4\r\nPING\r\n", "+PONG\r\n");
    client
}

/// The number behind the first letter of an answer's last word.
fn number(client: &mut Client, request: &str) -> i64 {
    client.send(request);
    client.line().rsplit(' ').next().unwrap()[1..].parse().unwrap()
}

#[test]
fn reads_of_every_protocol_load_once_and_other_commands_do_not() {
    in_each_way("", |server, mock| {
        let (mut text, mut resp, mut binary) = (server.connect(), redis(server), server.connect());
        let names = ["get", "gat", "mg", "bin", "GET", "MGET", "RANGE", "LEN", "http", "head", "never"];
        names.iter().for_each(|name| mock.put(&format!("u:{name}"), "value"));
        for _ in 0..2 {
            text.ask("get u:get u:none other\r\n", "VALUE u:get 0 5\r\nvalue\r\nEND\r\n");
            text.ask("gat 9000 u:gat\r\n", "VALUE u:gat 0 5\r\nvalue\r\nEND\r\n");
            assert!(number(&mut text, "mg u:gat t\r\n") > 8000);
            text.ask("mg dTptZw== b v s\r\n", "VA 5 s5\r\nvalue\r\n");
            binary.send([&[0x80, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 5][..], &[0; 12], b"u:bin"].concat());
            let mut answer = [0; 33];
            std::io::Read::read_exact(&mut binary.stream, &mut answer).unwrap();
            assert_eq!(&answer[28..], b"value");
            resp.ask("GET u:GET\r\nMGET u:none u:MGET\r\n", "$5\r\nvalue\r\n*2\r\n$-1\r\n$5\r\nvalue\r\n");
            resp.ask("GETRANGE u:RANGE 1 2\r\nSTRLEN u:LEN\r\nHGET u:none f\r\n", "$2\r\nal\r\n:5\r\n$-1\r\n");
            assert_eq!(asking::get(server.port, "/u%3Ahttp").body, "value");
            assert_eq!(asking::ask(server.port, "HEAD", "/u:head", "", "").field("Content-Length"), "5");
        }
        text.ask("me u:never\r\nincr u:never 1\r\ntouch u:never 5\r\n", "EN\r\nNOT_FOUND\r\nNOT_FOUND\r\n");
        resp.ask("EXISTS u:never\r\nTTL u:never\r\nTOUCH u:never\r\nTYPE u:never\r\n", ":0\r\n:-2\r\n:0\r\n+none\r\n");
        resp.ask("MULTI\r\nGET u:never\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n$-1\r\n");
        resp.ask("EVAL \"return redis.call('get',KEYS[1])\" 1 u:never\r\n", "$-1\r\n");
        resp.ask("SELECT 1\r\nGET u:never\r\n", "+OK\r\n$-1\r\n");
        assert_eq!(asking::ask(server.port, "GET", "/u:never", "Via: 1.1 pbcache\r\n", "").status, 204);
        text.ask("mg u:never v N30\r\n", "VA 0 W\r\n\r\n");
        assert_eq!((mock.count("GET", "u:never"), mock.calls().len()), (0, names.len()));
    });
}

#[test]
fn a_write_does_not_wait_for_a_load_and_the_load_does_not_show_after_it() {
    in_each_way("", |server, mock| {
        let (mut reader, mut later, mut text, mut resp) = (server.connect(), server.connect(), server.connect(), redis(server));
        resp.ask("SELECT 1\r\nSET other 1\r\nSELECT 0\r\n", "+OK\r\n+OK\r\n+OK\r\n");
        let writes = [
            ("DEL @", ":0"),
            ("SET @ x\r\nDEL @", "+OK\r\n:1"),
            ("MULTI\r\nDEL @ a b c d\r\nEXEC", "+OK\r\n+QUEUED\r\n*1\r\n:0"),
            ("EVAL \"return redis.call('del',KEYS[1])\" 1 @", ":0"),
            ("RECORD DEL @", "+OK"),
            ("FLUSHDB", "+OK"),
            ("FLUSHALL", "+OK"),
        ];
        for (index, (write, answer)) in writes.into_iter().enumerate() {
            let key = format!("u:{index}");
            mock.put(&key, "old");
            mock.close_gate();
            reader.send(format!("mg {key} v\r\n"));
            mock.await_count("GET", &key, 1);
            mock.put(&key, "new");
            resp.ask(write.replace('@', &key) + "\r\n", format!("{answer}\r\n"));
            later.send(format!("mg {key} v\r\n"));
            mock.await_count("GET", &key, 2);
            mock.open_gate();
            reader.expect("VA 3\r\nold\r\n");
            later.expect("VA 3\r\nnew\r\n");
            text.ask(format!("mg {key} v\r\n"), "VA 3\r\nnew\r\n");
        }
    });
}

#[test]
fn a_connection_keeps_its_order_and_its_misses_load_together() {
    in_each_way("", |server, mock| {
        let mut resp = redis(server);
        ["a", "b", "c", "d"].iter().for_each(|name| mock.put(&format!("u:{name}"), "1"));
        mock.close_gate();
        resp.send(
            "GET u:a\r\nEXISTS u:a\r\nINCR u:a\r\nSET u:a 7\r\nINCR u:a\r\nGET u:b\r\nSET u:b 5\r\nGET u:b\r\nMGET u:c u:d\r\n",
        );
        ["a", "b", "c", "d"].iter().for_each(|name| mock.await_count("GET", &format!("u:{name}"), 1));
        mock.open_gate();
        resp.expect("$1\r\n1\r\n:1\r\n:2\r\n+OK\r\n:8\r\n$1\r\n1\r\n+OK\r\n$1\r\n5\r\n*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
        resp.ask("MGET u:a u:b\r\n", "*2\r\n$1\r\n8\r\n$1\r\n5\r\n");
    });
}

#[test]
fn a_transaction_behind_a_waiting_request_keeps_its_place_and_holds_up_nobody() {
    in_each_way("/write=through", |server, mock| {
        let mut others: Vec<Client> = (0..8).map(|_| redis(server)).collect();
        let keys: Vec<String> = (0..8).map(|number| format!("u:{number}")).collect();
        let transaction = |key| format!("MULTI\r\nAPPEND {key} 0\r\nEXEC\r\n");
        let (mut writer, mut reader) = (redis(server), redis(server));
        for key in &keys {
            mock.put(key, "1");
            mock.close_gate();
            writer.send(format!("INCR {key}\r\n{}", transaction(key)));
            mock.await_count("GET", key, 1);
            others.iter_mut().for_each(|other| other.ask(format!("EXISTS {{{key}}}\r\n"), ":0\r\n"));
            reader.send(format!("GET {key}\r\n{}", transaction(key).replace(" 0", " 7")));
            mock.open_gate();
            writer.expect(":2\r\n+OK\r\n+QUEUED\r\n*1\r\n");
            let lines = [(); 6].map(|()| reader.line());
            assert!(["2", "20"].contains(&lines[1].as_str()), "{lines:?}");
            writer.line();
        }
    });
}

#[test]
fn no_write_builds_on_less_than_the_source_has() {
    in_each_way("/write=through", |server, mock| {
        let (mut text, mut resp) = (server.connect(), redis(server));
        mock.put("u:a", "41");
        text.ask("mg u:a v N30\r\nappend u:a 0 0 1\r\nx\r\nmg u:new v N30\r\n", "VA 2\r\n41\r\nSTORED\r\nVA 0 W\r\n\r\n");
        assert_eq!(mock.value("u:a").as_deref(), Some("41x"));
        resp.ask("PFADD u:seen a b\r\n", ":1\r\n");
        resp.ask("FLUSHALL\r\nPFADD u:seen c\r\nPFCOUNT u:seen\r\n", "+OK\r\n:1\r\n:3\r\n");
    });
}

#[test]
fn clients_see_the_true_life_and_their_own_expiry() {
    in_each_way("/ttl=1000/stale=50000", |server, mock| {
        let (mut text, mut resp) = (server.connect(), redis(server));
        let is_life = |seconds: i64| (800..=1000).contains(&seconds);
        ["u:a", "u:b", "u:c"].iter().for_each(|key| mock.put(key, "1"));
        for _ in 0..2 {
            assert!(is_life(number(&mut text, "mg u:a t\r\n")));
            assert!(is_life(asking::get(server.port, "/u:b").field("Cache-Control")["max-age=".len()..].parse().unwrap()));
        }
        assert!(is_life(number(&mut resp, "TTL u:a\r\n")));
        resp.ask("INCR u:a\r\n", ":2\r\n");
        assert!(is_life(number(&mut resp, "TTL u:a\r\n")));
        text.ask("touch u:b 70000\r\n", "TOUCHED\r\n");
        assert!(number(&mut resp, "TTL u:b\r\n") > 69_000);
        let cas = number(&mut text, "mg u:c c\r\n");
        text.ask(format!("add u:c 0 0 1\r\n2\r\ncas u:c 0 2100000000 1 {cas}\r\n3\r\n"), "NOT_STORED\r\nSTORED\r\n");
        resp.ask("EXPIRETIME u:c\r\n", ":2100000000\r\n");
    });
}

#[test]
fn an_old_value_is_served_while_the_source_fails_until_it_is_deleted() {
    in_each_way("/ttl=1/stale_if_away=3600", |server, mock| {
        let mut resp = redis(server);
        mock.put("u:a", "old");
        resp.ask("GET u:a\r\n", "$3\r\nold\r\n");
        until(|| number(&mut resp, "EXISTS u:a\r\n") == 0);
        mock.fail(Some(500));
        resp.ask("GET u:a\r\nTTL u:a\r\nGETRANGE u:a 0 1\r\n", "$3\r\nold\r\n:-2\r\n$2\r\nol\r\n");
        assert_eq!(asking::get(server.port, "/u:a").field("Cache-Control"), "max-age=0");
        resp.ask("DEL u:a\r\nGET u:a\r\n", ":0\r\n$-1\r\n");
        let answer = asking::get(server.port, "/u:a");
        assert_eq!((answer.status, answer.field("Retry-After")), (503, "1"));
    });
}

#[test]
fn a_failed_load_is_an_error_where_the_rule_says_so() {
    in_each_way("/away=error", |server, mock| {
        mock.fail(Some(500));
        for (mut client, request, start) in
            [(server.connect(), "get u:a\r\n", "SERVER_ERROR UPSTREAMAWAY "), (redis(server), "GET u:a\r\n", "-UPSTREAMAWAY ")]
        {
            client.send(request);
            let line = client.line();
            assert!(line.starts_with(start), "{line}");
        }
    });
}

#[test]
fn a_wait_ends_and_the_load_fills_the_cache_all_the_same() {
    in_each_way("/timeout_ms=20", |server, mock| {
        let mut resp = redis(server);
        mock.put("u:a", "1");
        mock.close_gate();
        resp.ask("GET u:a\r\nEXISTS u:a\r\n", "$-1\r\n:0\r\n");
        mock.open_gate();
        until(|| number(&mut resp, "EXISTS u:a\r\n") == 1);
        assert_eq!(mock.calls().len(), 1);
    });
}

/// Symptom: under a burst, keys of a healthy source read as nil. Cause: every wait that ended was a miss. Cure: it is an error while the
/// source answers other keys.
#[test]
#[ignore = "slow"]
fn a_key_is_not_absent_for_lack_of_time_while_its_source_answers() {
    let (mock, gate) = (MockUpstream::start(), Arc::new(Mutex::new(())));
    let (_closed, held) = (gate.lock().unwrap(), gate.clone());
    mock.script(move |call, _| {
        if call.key.ends_with("slow") {
            drop(held.lock());
        }
        Ok(false)
    });
    let [plain, named] = ["a:", "b:/away=miss"].map(|rule| mock.option(&format!("{rule}/timeout_ms=4000/call_ms=600000")));
    let server = Node::start(&["--cores", "4", "--memory_size", "64", "--upstream", &plain, "--upstream", &named]);
    let mut clients = ["a", "b"].map(|prefix| {
        let mut client = redis(&server);
        mock.put(&format!("{prefix}:quick"), "1");
        client.send(format!("GET {prefix}:slow\r\n"));
        mock.await_count("GET", &format!("{prefix}:slow"), 1);
        redis(&server).ask(format!("GET {prefix}:quick\r\n"), "$1\r\n1\r\n");
        client
    });
    assert!(clients[0].line().starts_with("-UPSTREAMAWAY"));
    assert_eq!(clients[1].line(), "$-1");
    clients[0].send("GET a:slow\r\n");
    assert!(clients[0].line().starts_with("-UPSTREAMAWAY"), "a later read of the same load");
}

#[test]
#[ignore = "slow"]
fn a_full_queue_gives_an_error_until_the_source_has_let_a_read_wait_in_vain() {
    let mock = MockUpstream::start();
    mock.close_gate();
    let upstream = mock.option("u:/timeout_ms=4000/call_ms=600000/threads=1/queue=1");
    let server = Node::start(&["--cores", "1", "--memory_size", "64", "--upstream", &upstream]);
    let mut client = redis(&server);
    client.send("GET u:running\r\n");
    mock.await_count("GET", "u:running", 1);
    client.send("GET u:queued\r\nGET u:shed\r\n");
    assert_eq!([client.line(), client.line()], ["$-1", "$-1"]);
    assert!(client.line().starts_with("-UPSTREAMAWAY"));
    client.ask("GET u:shed\r\n", "$-1\r\n");
}

#[test]
fn an_absence_is_remembered_until_a_delete() {
    in_each_way("", |server, mock| {
        let mut text = server.connect();
        text.ask("get u:a\r\n", "END\r\n");
        mock.put("u:a", "1");
        text.ask("get u:a\r\ngat 5 u:a\r\nget u:a\r\n", "END\r\nEND\r\nEND\r\n");
        text.ask("delete u:a\r\nmg u:a v\r\n", "NOT_FOUND\r\nVA 1\r\n1\r\n");
        assert_eq!(mock.calls().len(), 2);
    });
}

#[test]
fn the_delete_of_a_record_ends_its_loads_and_absences_and_no_others() {
    in_each_way("", |server, mock| {
        let (mut reader, mut resp) = (redis(server), redis(server));
        resp.ask("MGET u:{r}absent u:{s}absent\r\n", "*2\r\n$-1\r\n$-1\r\n");
        ["u:{r}absent", "u:{s}absent", "u:{r}held", "u:{s}held"].iter().for_each(|key| mock.put(key, "1"));
        mock.close_gate();
        reader.send("MGET u:{r}held u:{s}held\r\n");
        ["u:{r}held", "u:{s}held"].iter().for_each(|key| mock.await_count("GET", key, 1));
        resp.ask("RECORD DEL r\r\n", "+OK\r\n");
        // Behind the sweep, nothing but the table of loads knows of the delete.
        until(|| {
            resp.send("INFO stats\r\nECHO end\r\n");
            resp.lines_until("end").contains(&"records_unswept:0".to_string())
        });
        mock.open_gate();
        reader.expect("*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
        resp.ask("EXISTS u:{r}held\r\nEXISTS u:{s}held\r\n", ":0\r\n:1\r\n");
        resp.ask("MGET u:{r}absent u:{s}absent\r\n", "*2\r\n$1\r\n1\r\n$-1\r\n");
        until(|| server.connect().stat("upstream", "0:reads_absent") == "1");
    });
}

#[test]
fn readers_of_a_long_value_share_one_load_and_may_vanish() {
    in_each_way("", |server, mock| {
        let value = "v".repeat(300_000);
        mock.put("u:a", &value);
        mock.close_gate();
        let mut readers: Vec<Client> = (0..40).map(|_| server.connect()).collect();
        readers.iter_mut().for_each(|reader| reader.send("mg u:a v\r\n"));
        mock.await_count("GET", "u:a", 1);
        readers.drain(..20);
        // These may get the places of those who have gone.
        let mut others: Vec<Client> = (0..20).map(|_| server.connect()).collect();
        others.iter_mut().for_each(|other| other.ask("set k 0 0 1\r\n1\r\n", "STORED\r\n"));
        mock.open_gate();
        readers.iter_mut().for_each(|reader| reader.expect(format!("VA 300000\r\n{value}\r\n")));
        others.iter_mut().for_each(|other| other.ask("mg k v\r\n", "VA 1\r\n1\r\n"));
        assert_eq!(mock.calls().len(), 1);
    });
}

#[test]
fn a_program_gets_loaded_values_and_records_and_tells_a_failure_from_a_miss() {
    struct Source;
    impl Upstream for Source {
        fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
            match keys[0] {
                b"u:value" => found(0, Loaded::Value { bytes: b"v".into(), client_flags: 7, ttl_s: None }),
                b"u:record" => found(0, Loaded::Record(vec![(b"f".into(), b"v".into())], None)),
                b"u:absent" => found(0, Loaded::Absent),
                _ => return Err(Failure::away("planted")),
            }
            Ok(())
        }
    }
    let node = pbcache::Node::builder().upstream("u:/timeout_ms=4000", Source).start().unwrap();
    let cache = node.client();
    assert!(cache.get("u:value").wait().unwrap().is_some());
    assert!(cache.get("u:absent").wait().unwrap().is_none());
    assert_eq!(cache.get("u:failing").wait().err(), Some(pbcache::Error::UpstreamAway));
    assert_eq!(cache.call(["HLEN", "u:record"]).wait(), Ok(pbcache::Reply::Integer(1)));
}

#[test]
fn a_client_that_tracks_an_absent_key_hears_of_its_load() {
    in_each_way("/absent=0", |server, mock| {
        let mut tracker = redis(server);
        tracker.send("HELLO 3\r\nCLIENT TRACKING ON\r\n");
        tracker.lines_until("+OK");
        let invalidation = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nu:a\r\n";
        tracker.ask("MULTI\r\nGET u:a\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n_\r\n");
        mock.put("u:a", "1");
        server.connect().ask("mg u:a v\r\n", "VA 1\r\n1\r\n");
        tracker.expect(invalidation);
        // Its own load may not be stored, so it must not keep the answer.
        server.connect().ask("delete u:a\r\n", "DELETED\r\n");
        tracker.ask("GET u:a\r\n", format!("$1\r\n1\r\n{invalidation}"));
    });
}
