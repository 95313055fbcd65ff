//! Nodes inside this process, in front of a table that keeps flags and expiries for some keys only.
//!
//! Lives here: refusals before a write, expiries, and keys that only the source has, each on one core, on several with a log, and in a ring.
//! Not here: the built-in sources (`sources`).

use std::collections::HashMap;
use std::net::TcpStream;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use pbcache::upstream::{Accepts, Change, Failure, Loaded, OwnedChange, Upstream, Written, from_async, from_async_with_writes};
use pbcache::{Builder, Doors, Error, Node, Ttl};
use support::node::Client;
use support::ports::free_port;
use support::wait::until;

use super::{order, token_file};
use crate::disk::folder::{PATIENCE, Site, array};

#[derive(Clone, Debug, PartialEq)]
struct Row {
    value: String,
    expires_unix_ms: Option<u64>,
}

/// A word in a key says what the table cannot do with it.
#[derive(Clone, Default)]
struct Table {
    rows: Arc<Mutex<HashMap<String, Row>>>,
    /// A batch with a key that has this word fails as a whole.
    failing: Arc<Mutex<Option<&'static str>>>,
    refusing: Arc<Mutex<Option<&'static str>>>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into()
}

fn row(value: &str, expires_unix_ms: Option<u64>) -> Option<Row> {
    Some(Row { value: value.into(), expires_unix_ms })
}

fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

impl Table {
    fn put(&self, key: &str, value: &str, expires_unix_ms: Option<u64>) {
        self.rows.lock().unwrap().extend(row(value, expires_unix_ms).map(|row| (key.into(), row)));
    }

    fn get(&self, key: &str) -> Option<Row> {
        self.rows.lock().unwrap().get(key).cloned()
    }
}

impl Upstream for Table {
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        for (index, key) in keys.iter().enumerate() {
            found(
                index,
                self.get(&text(key)).map_or(Loaded::Absent, |row| Loaded::value(row.value).expiring(row.expires_unix_ms)),
            );
        }
        Ok(())
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        let has = |word: &Mutex<Option<&str>>, change: &Change<'_>| {
            word.lock().unwrap().is_some_and(|word| text(change.key).contains(word))
        };
        if changes.iter().any(|change| has(&self.failing, change)) {
            return Err(Failure::Unusable("a bad key".into()));
        }
        for (index, change) in changes.iter().enumerate() {
            match change.value {
                _ if has(&self.refusing, change) => written(index, Written::Refused("a bad value".into())),
                Some(value) => self.put(&text(change.key), &text(value), change.expires_unix_ms),
                None => _ = self.rows.lock().unwrap().remove(&text(change.key)),
            }
            written(index, Written::Done);
        }
        Ok(())
    }

    fn accepts(&self, key: &[u8]) -> Accepts {
        let (mut accepts, is_plain) = (Accepts::ALL, text(key).contains("plain"));
        (accepts.key, accepts.client_flags, accepts.expiry) = (!text(key).contains("nameless"), !is_plain, !is_plain);
        accepts
    }

    fn batch_max(&self) -> usize {
        16
    }
}

/// Nodes in front of one table.
struct Setup {
    nodes: Vec<Node>,
    table: Table,
    _site: Site,
}

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    OneCore,
    CoresWithLog,
    Ring,
}

fn builder(table: &Table, mode: &str) -> Builder {
    let builder = Node::builder().listen("127.0.0.1:0").doors(Doors::All);
    builder.upstream(format!("u:/timeout_ms=4000/away=error/write={mode}"), table.clone())
}

fn logged(builder: Builder, site: &Site) -> Builder {
    builder.option("durability", "everysec").option("data_dir", site.data.display()).option("node_id", "one")
}

fn connect(node: &Node) -> Client {
    let client = Client::new(TcpStream::connect(node.address().unwrap()).unwrap());
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    client
}

fn figure(node: &Node, name: &str) -> u64 {
    connect(node).stat("upstream", &format!("0:write_{name}")).parse().unwrap()
}

/// Two nodes with two copies. `member` describes each by its index.
fn ring(member: impl Fn(usize) -> Builder) -> Vec<Node> {
    let first = member(0).redundancy(2).start().unwrap();
    let second = member(1).redundancy(2).join(first.address()).start().unwrap();
    let nodes = vec![first, second];
    nodes.iter().for_each(|node| node.ready().wait().unwrap());
    until(|| nodes.iter().all(|node| connect(node).stat("handoff wait 1", "settled") == "yes"));
    nodes
}

impl Setup {
    fn new(shape: Shape) -> Self {
        let (table, site) = (Table::default(), Site::new());
        let nodes = match shape {
            Shape::OneCore => vec![builder(&table, "through").start().unwrap()],
            Shape::CoresWithLog => vec![logged(builder(&table, "behind").cores(3), &site).start().unwrap()],
            Shape::Ring => ring(|_| builder(&table, "behind")),
        };
        Self { nodes, table, _site: site }
    }

    /// The lines of the answers to Redis commands, which have `|` between them, or to a memcached request.
    fn say(&self, request: &str) -> String {
        let mut client = connect(&self.nodes[0]);
        let (bytes, end) = match request.ends_with('\n') {
            true => (format!("{request}mn\r\n"), "MN"),
            false => (request.split('|').chain(["ECHO end"]).map(array).collect(), "end"),
        };
        client.send(bytes);
        client.lines_until(end).join(" ")
    }

    /// Repeats a request, with another number for each `#`, while an overloaded ring fails it. Gives that number.
    #[track_caller]
    fn expect(&self, request: &str, answer: &str, prepare: impl Fn(&str)) -> String {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let mut said = String::new();
        for _ in 0..20 {
            let number = COUNT.fetch_add(1, Relaxed).to_string();
            prepare(&number);
            said = self.say(&request.replace('#', &number));
            if said.contains(answer) {
                return number;
            }
            let troubles =
                ["went away", "could be reached", "TRYAGAIN", "in part", "UPSTREAMAWAY", "not cached", "not confirm"];
            assert!(troubles.iter().any(|trouble| said.contains(trouble)), "{request}: {said}");
        }
        panic!("{request}: {said}");
    }

    fn await_saved(&self) {
        until(|| self.nodes.iter().all(|node| figure(node, "pending") == 0));
    }
}

const SHAPES: [Shape; 3] = [Shape::OneCore, Shape::CoresWithLog, Shape::Ring];
/// An expiry in 2033, between two seconds.
const LATER_MS: u64 = 2_000_000_000_250;

/// Symptom: writes behind were acknowledged and then dropped. Cause: the source saw them only afterwards. Cure: `Upstream::accepts`.
#[test]
fn a_write_that_the_source_cannot_keep_is_refused_before_it_is_executed() {
    #[rustfmt::skip]
    let cases = [
        ("set u:plain# 16 0 1\r\nx\r\n", "client flags"), ("ms u:plain# 1 F1\r\nx\r\n", "client flags"),
        ("set u:plain# 0 60 1\r\nx\r\n", "an expiry"), ("touch u:plain# 60\r\n", "an expiry"), ("gat 60 u:plain#\r\n", "an expiry"),
        ("ma u:plain# T60\r\n", "an expiry"), ("SET u:plain# x EX 60", "an expiry"), ("EXPIRE u:plain# 60", "an expiry"),
        ("GETEX u:plain# PX 60", "an expiry"), ("MULTI|SET other# 1|EXPIRE u:plain# 60|EXEC", "an expiry"),
        ("SET from# x EX 60|RENAME from# u:plain#", "an expiry"), ("SET from# x EX 60|COPY from# u:plain# REPLACE", "an expiry"),
        ("EVAL return(redis.call('setex',KEYS[1],60,1)) 1 u:plain#", "an expiry"),
        ("set u:nameless 0 0 1\r\nx\r\n", "a key with"), ("delete u:nameless\r\n", "a key with"), ("INCR u:nameless", "a key with"),
        ("SET from# x|RENAME from# u:nameless", "a key with"), ("EVAL return(redis.call('del','a',ARGV[1])) 0 u:nameless", "a key with"),
    ];
    for shape in SHAPES {
        let setup = Setup::new(shape);
        for (request, reason) in cases.iter().filter(|(request, _)| setup.nodes.len() == 1 || !request.contains("ARGV")) {
            let prepare = |number: &str| setup.table.put(&format!("u:plain{number}"), "7", None);
            let number = setup.expect(request, &format!("UPSTREAM cannot keep {reason}"), prepare);
            setup.expect(&format!("GET u:plain{number}|TTL u:plain{number}"), "$1 7 :-1", |_| {});
        }
        connect(&setup.nodes[0])
            .ask("PUT /u:nameless HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nh", "HTTP/1.1 503");
        assert!(setup.nodes[0].client().set("u:plain", "x", Ttl::secs(60)).wait().is_err());
        assert!(setup.nodes.iter().all(|node| figure(node, "created") == 0));
    }
}

/// Symptom: a counter that was loaded and changed got the cache's `ttl` as its expiry, and an expiry alone was never sent. Cause: an item has
/// one expiry for both. Cure: a grace marks the cache's, and a new expiry is a write.
#[test]
fn the_source_gets_the_expiry_of_clients_and_never_that_of_the_cache() {
    let (before, after) = (Some(LATER_MS), Some(LATER_MS + 1000));
    #[rustfmt::skip]
    let cases = [
        (None, "INCR u:#", ":8", row("8", None)), (None, "GET u:#|SETNX u:# 1|APPEND u:# 0", ":2", row("70", None)),
        (None, "SET u:# 1 KEEPTTL", "+OK", row("1", None)), (None, "SETRANGE u:# 0 1|TTL u:#", ":-1", row("1", None)),
        (None, "incr u:# 1\r\n", "8", row("8", None)), (None, "prepend u:# 0 0 1\r\n1\r\n", "STORED", row("17", None)),
        (None, "mg u:# t\r\nme u:#\r\nmg u:# t\r\nmd u:# I\r\nincr u:# 1\r\n", "HD t-1 HD 8", row("8", None)),
        (None, "MULTI|SET other# 1|INCR u:#|EXEC", ":8", row("8", None)), (None, "RENAME u:# u:to#|RENAME u:to# u:#", "+OK +OK", row("7", None)),
        (before, "INCR u:#|PEXPIRETIME u:#", ":8 :2000000000250", row("8", before)), (before, "incr u:# 1\r\n", "8", row("8", before)),
        (before, "PERSIST u:#", ":1", row("7", None)), (before, "touch u:# 0\r\n", "TOUCHED", row("7", None)),
        (None, "PEXPIREAT u:# 2000000001250", ":1", row("7", after)), (before, "GETEX u:# PXAT 2000000001250", "7", row("7", after)),
        (None, "MULTI|SET other# 1|PEXPIREAT u:# 2000000001250|EXEC", "+OK :1", row("7", after)),
        (None, "gat 2000000002 u:#\r\n", "7 END", row("7", Some(2_000_000_002_000))),
        (None, "EXPIRE u:# 0", ":1", None), (Some(1000), "GET u:#|EXISTS u:#|INCR u:#", "$-1 :0 :1", row("1", None)),
    ];
    for shape in SHAPES {
        let setup = Setup::new(shape);
        let mut wanted = Vec::new();
        for (expiry, request, answer, row) in &cases {
            let number = setup.expect(request, answer, |number| setup.table.put(&format!("u:{number}"), "7", *expiry));
            wanted.push((format!("u:{number}"), request, row));
        }
        setup.await_saved();
        wanted.iter().for_each(|(key, request, row)| assert_eq!(setup.table.get(key), **row, "{request}"));
    }
}

/// Symptom: EXISTS was 0 for a key that GET found. Cause: only commands on the value loaded it. Cure: `gate::need_of`.
#[test]
fn every_command_on_a_key_finds_it_in_the_source() {
    #[rustfmt::skip]
    let cases = [
        ("EXISTS u:# u:none", ":1"), ("TYPE u:#", "+string"), ("TTL u:#", ":-1"), ("TOUCH u:#", ":1"), ("DEL u:# u:none|GET u:#", ":1 $-1"),
        ("delete u:#\r\n", "DELETED"), ("DUMP u:#|STRLEN u:#", ":1"),
    ];
    for shape in SHAPES {
        let setup = Setup::new(shape);
        let prepare = |number: &str| setup.table.put(&format!("u:{number}"), "7", None);
        cases.iter().for_each(|(request, answer)| _ = setup.expect(request, answer, prepare));
        setup.table.put("u:http", "7", None);
        connect(&setup.nodes[0]).ask("DELETE /u:http HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 20");
    }
}

/// Symptom: a lock never ended while the source lacked it, or came back from the source. Cause: an unsaved item was prolonged, and no load
/// brought an expiry. Cure: the prolonged item is hidden, and `Loaded::Expiring`.
#[test]
#[ignore = "slow"]
fn an_expired_key_stays_expired_before_and_after_it_is_saved() {
    for shape in [Shape::CoresWithLog, Shape::Ring] {
        let setup = Setup::new(shape);
        *setup.table.failing.lock().unwrap() = Some("u:");
        let end_ms = unix_ms() + 300;
        let number = setup.expect(&format!("SET u:# me PXAT {end_ms}"), "+OK", |_| {});
        let key = format!("u:{number}");
        let reads =
            format!("GET {key}|EXISTS {key}|SET {key} x XX|EVAL return(redis.call('strlen',KEYS[1])) 1 {key}|GET {key}");
        until(|| unix_ms() > end_ms + 1000);
        setup.expect(&reads, "$-1 :0 $-1 :0 $-1", |_| {});
        *setup.table.failing.lock().unwrap() = None;
        setup.await_saved();
        setup.expect(&reads, "$-1 :0 $-1 :0 $-1", |_| {});
        assert!(setup.table.get(&key).is_none_or(|row| row.expires_unix_ms == Some(end_ms)));
    }
}

#[test]
#[ignore = "slow"]
fn a_loaded_value_keeps_its_expiry_apart_from_the_cache_over_a_restart() {
    let (table, site) = (Table::default(), Site::new());
    let start = || logged(builder(&table, "behind").cores(2), &site).start().unwrap();
    table.put("u:count", "7", None);
    *table.failing.lock().unwrap() = Some("lock");
    let node = start();
    connect(&node).ask(["GET u:count", "SET u:lock me PXAT 2000000000250"].map(array).concat(), "$1\r\n7\r\n+OK\r\n");
    node.stop().unwrap();
    *table.failing.lock().unwrap() = None;
    let node = start();
    connect(&node).ask(array("INCR u:count"), ":8\r\n");
    until(|| [table.get("u:count"), table.get("u:lock")] == [row("8", None), row("me", Some(LATER_MS))]);
}

/// Symptom: good keys were never saved. Cause: they were repeated in one batch with a key that fails it. Cure: retries shrink their batches.
#[test]
fn a_key_that_fails_its_batch_holds_up_no_other() {
    let setup = Setup::new(Shape::CoresWithLog);
    *setup.table.failing.lock().unwrap() = Some("bad");
    let pairs: String = (0..12).map(|number| format!(" u:bad{number} 1 u:good{number} 1")).collect();
    setup.expect(&format!("MSET{pairs}"), "+OK", |_| {});
    until(|| (0..12).all(|number| setup.table.get(&format!("u:good{number}")).is_some()));
    *setup.table.failing.lock().unwrap() = None;
}

#[test]
fn a_ring_keeps_refused_writes_when_their_coordinator_goes() {
    let (table, site, ports) = (Table::default(), Site::new(), [free_port(), free_port()]);
    *table.refusing.lock().unwrap() = Some("u:");
    let member = |index: usize| builder(&table, "behind/timeout_ms=100").option("admin_port", ports[index]);
    let mut nodes = ring(|index| member(index).option("admin_token_file", token_file(&site)));
    let keys: Vec<String> = (0..12).map(|number| format!("u:{number}")).collect();
    keys.iter().for_each(|key| until(|| nodes[0].client().set(key, "1", Ttl::FOREVER).wait().is_ok()));
    until(|| nodes.iter().map(|node| figure(node, "kept")).sum::<u64>() == 12);
    let drop_at = |port| order(port, "drop", Some(&keys[0]));
    until(|| ports.map(drop_at).contains(&200));
    until(|| nodes.iter().all(|node| figure(node, "kept") + figure(node, "pending") == 11));
    nodes.pop().unwrap().stop().unwrap();
    until(|| figure(&nodes[0], "kept") == 11);
    *table.refusing.lock().unwrap() = None;
    assert_eq!(order(ports[0], "retry", None), 200);
    until(|| keys[1..].iter().all(|key| table.get(key).is_some()));
    assert_eq!((table.get(&keys[0]), nodes[0].client().get(&keys[0]).wait()), (None, Ok(None)));
}

/// Symptom: every write behind was acknowledged and dropped. Cause: the source has no `write`. Cure: `Upstream::takes_writes`, and where a
/// source does not say so, its first answer.
#[test]
fn a_source_without_writes_loses_none() {
    struct ReadOnly;
    impl Upstream for ReadOnly {
        fn load(&self, _: &[&[u8]], _: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
            Ok(())
        }
    }
    let site = Site::new();
    let asynchronous = from_async(drop, 1, |_| async { Ok(Vec::new()) });
    let started = logged(Node::builder(), &site).upstream("u:/write=behind", asynchronous).start();
    assert!(matches!(started, Err(Error::Start(sentence)) if sentence.contains("takes no writes")));
    let node = logged(Node::builder(), &site).upstream("u:/write=behind", ReadOnly).start().unwrap();
    let cache = node.client();
    cache.set("u:first", "1", Ttl::FOREVER).wait().unwrap();
    until(
        || matches!(cache.set("u:next", "1", Ttl::FOREVER).wait(), Err(Error::Refused(line)) if line.contains("takes no writes")),
    );
    assert_eq!(cache.get("u:first").wait().unwrap().unwrap().value, b"1");
}

#[test]
fn async_functions_save_writes_and_keep_them_while_they_fail() {
    let (site, table, mut accepts) = (Site::new(), Table::default(), Accepts::ALL);
    accepts.client_flags = false;
    let spawn = |task| drop(std::thread::spawn(|| futures_lite::future::block_on(task)));
    let has_failed = Arc::new(AtomicBool::new(false));
    let (saved, failed) = (table.clone(), has_failed.clone());
    let write = move |changes: Vec<OwnedChange>| {
        let (changes, mut answers) = (changes.iter().map(OwnedChange::as_change).collect::<Vec<_>>(), Vec::new());
        let outcome = saved.write(&changes, &mut |_, answer| answers.push(answer));
        failed.fetch_or(outcome.is_err(), Relaxed);
        std::future::ready(outcome.map(|()| answers))
    };
    let source = from_async_with_writes(spawn, 10, |keys| async move { Ok(vec![Loaded::Absent; keys.len()]) }, accepts, write);
    let builder = logged(Node::builder(), &site).cores(3).listen("127.0.0.1:0").doors(Doors::All);
    let node = builder.upstream("u:/write=behind", source).start().unwrap();
    let (cache, keys) = (node.client(), (0..20).map(|number| format!("u:{number}")).collect::<Vec<_>>());
    *table.failing.lock().unwrap() = Some("u:");
    keys.iter().for_each(|key| _ = cache.call(["SET", key, key, "PXAT", "4000000000123"]).wait().unwrap());
    until(|| has_failed.load(Relaxed));
    *table.failing.lock().unwrap() = None;
    until(|| keys.iter().all(|key| table.get(key) == row(key, Some(4_000_000_000_123))));
    cache.delete("u:0").wait().unwrap();
    until(|| table.get("u:0").is_none());
    let mut client = connect(&node);
    client.send("set u:flags 7 0 1\r\nv\r\n");
    assert!(client.line().contains("UPSTREAM cannot keep"));
}

/// Symptom: a script that wrote and then failed with `BUSY` counted as not executed. Cause: only the front of the line was read.
#[test]
fn the_error_of_a_script_is_not_taken_for_a_refusal_of_the_node() {
    let node = Node::builder().start().unwrap();
    let script = "redis.call('incr', KEYS[1]); return redis.error_reply('BUSY come again')";
    assert!(node.client().call(["EVAL", script, "1", "k"]).wait().unwrap_err().may_have_been_executed());
}
