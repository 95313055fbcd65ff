//! Nodes inside this very process, used as a program uses them.
//!
//! Lives here: `Builder`, `Client` and their futures, with bad input. Not here: the core's allocations (`tests/allocation`), processes
//! that are killed (`examples/embedded`).

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::process::Command;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, SystemTime};

use pbcache::upstream::{Change, Failure, Loaded, Upstream, Written};
use pbcache::{Builder, Client, Doors, Error, Node, Pending, Reply, Ttl};
use support::node;
use support::process::RunToEnd;
use support::wait::until;

use crate::disk::folder::{PATIENCE, Site};

const FOREVER: Ttl = Ttl::FOREVER;

fn listening() -> Builder {
    Node::builder().listen("127.0.0.1:0")
}

fn connect(node: &Node) -> node::Client {
    let client = node::Client::new(TcpStream::connect(node.address().unwrap()).unwrap());
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    client
}

fn send(cache: &Client, command: &str) -> Pending<Reply> {
    cache.call(command.split(' '))
}

fn call(cache: &Client, command: &str) -> Reply {
    send(cache, command).wait().unwrap_or_else(|error| panic!("{command}: {error}"))
}

fn value(cache: &Client, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    cache.get(key).wait().unwrap().map(|item| item.value)
}

fn bytes(text: &str) -> Reply {
    Reply::Bytes(text.into())
}

fn info(cache: &Client, name: &str) -> u64 {
    let info = call(cache, "INFO");
    info.as_str().unwrap().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap()
}

fn is_pending<T>(pending: &mut Pending<T>, waker: &Waker) -> bool {
    Pin::new(pending).poll(&mut Context::from_waker(waker)).is_pending()
}

/// Repeats a command while a link counts as down, which a process that stands still can bring about.
fn patiently<T>(mut send: impl FnMut() -> Pending<T>) -> T {
    let mut result = None;
    until(|| {
        result =
            send().wait().inspect_err(|error| assert!(error.may_have_been_executed() || *error == Error::Busy, "{error}")).ok();
        result.is_some()
    });
    result.unwrap()
}

#[test]
fn items_are_stored_compared_counted_and_deleted() {
    for (cores, io) in [(1, "auto"), (3, "auto"), (2, "epoll")] {
        let node = Node::builder().cores(cores).option("io", io).start().unwrap();
        let cache = node.client();
        assert_eq!((node.address(), node.ready().wait()), (None, Ok(())));
        assert_eq!((cache.get("k").wait(), cache.replace("k", "x", FOREVER).wait()), (Ok(None), Ok(false)));
        assert_eq!((cache.add("k", "a", FOREVER).wait(), cache.add("k", "b", FOREVER).wait()), (Ok(true), Ok(false)));
        let item = cache.get("k").wait().unwrap().unwrap();
        assert_eq!((&item.value[..], item.client_flags, item.ttl), (&b"a"[..], 0, FOREVER));
        let version = cache.cas("k", "", item.version, Ttl::secs(1000)).wait().unwrap();
        for (key, stale) in [("k", item.version), ("k", 0), ("absent", version)] {
            assert_eq!(cache.cas(key, "c", stale, FOREVER).wait(), Err(Error::Changed));
        }
        let item = cache.get("k").wait().unwrap().unwrap();
        assert!(item.value.is_empty() && item.version == version && (800..=1000).contains(&item.ttl.as_secs().unwrap()));
        assert_eq!(cache.touch("k", Duration::from_secs(90 * 86_400).into()).wait(), Ok(true));
        assert!(call(&cache, "TTL k").as_integer().unwrap() > 89 * 86_400);
        assert_eq!((cache.touch("k", Ttl::secs(0)).wait(), cache.touch("k", FOREVER).wait()), (Ok(true), Ok(false)));
        let counts = [5, 2, -3, -9].map(|delta| cache.incr("n", delta, FOREVER));
        assert_eq!(counts.map(Pending::wait), [5, 7, 4, 0].map(Ok));
        assert_eq!((cache.delete("n").wait(), cache.delete("n").wait()), (Ok(true), Ok(false)));
        cache.set("word", "w", FOREVER).wait().unwrap();
        assert!(matches!(cache.incr("word", 1, FOREVER).wait(), Err(Error::Refused(line)) if line.contains("non-numeric")));
        let items = cache.get_many(["n", "word"]).wait().unwrap();
        assert!(matches!(&items[..], [None, Some(item)] if item.value == b"w"));
        serves_redis(&cache);
        node.stop().unwrap();
    }
}

fn serves_redis(cache: &Client) {
    assert_eq!(call(cache, "MSET a 1 b 2 c 3 d 4"), Reply::Status("OK".into()));
    assert_eq!(call(cache, "mget a none d"), Reply::Array(vec![bytes("1"), Reply::Null, bytes("4")]));
    assert_eq!((call(cache, "SADD s x y"), call(cache, "SADD t y z")), (Reply::Integer(2), Reply::Integer(2)));
    assert_eq!(call(cache, "SINTER s t"), Reply::Array(vec![bytes("y")]));
    assert_eq!(call(cache, "KEYS [s]"), Reply::Array(vec![bytes("s")]));
    let script = "return {redis.call('GET', KEYS[1]), redis.call('GET', KEYS[2]), redis.error_reply('NO way')}";
    let expected = vec![bytes("2"), bytes("3"), Reply::Error(Error::Refused("NO way".into()))];
    assert_eq!(cache.call(["EVAL", script, "2", "b", "c"]).wait(), Ok(Reply::Array(expected)));
    for (command, reason) in [
        ("INCR s", "WRONGTYPE"),
        ("NOSUCH x", "unknown command"),
        ("GET", "wrong number"),
        ("EVAL x 9", "ERR"),
        ("multi", "MULTI needs a connection"),
        ("client Reply OFF", "CLIENT REPLY needs a connection"),
        ("SUBSCRIBE c", "needs a connection"),
    ] {
        assert!(matches!(send(cache, command).wait(), Err(Error::Refused(line)) if line.contains(reason)), "{command}");
    }
    assert!(matches!(cache.call([""; 0]).wait(), Err(Error::Refused(_))));
    assert!(matches!(cache.get("s").wait(), Err(Error::Refused(line)) if line.contains("WRONGTYPE")));
}

/// A command that never ended, or ended its seat's session for good, would show here.
#[test]
fn every_command_of_the_node_ends() {
    let node = Node::builder().cores(2).start().unwrap();
    let cache = node.client();
    let names = call(&cache, "COMMAND LIST");
    assert!(names.as_array().unwrap().len() > 250);
    for name in names.as_array().unwrap().iter().map(|name| name.as_str().unwrap().replace('|', " ")) {
        // These would wait for a second each.
        let number = if name.starts_with('b') || name.starts_with("wait") { "-1" } else { "1" };
        for count in 0..5 {
            let command = format!("{name}{}", format!(" {number}").repeat(count));
            let result = send(&cache, &command).wait();
            assert!(matches!(result, Ok(_) | Err(Error::Refused(_))), "{command}: {result:?}");
        }
    }
    assert_eq!(call(&cache, "PING"), Reply::Status("PONG".into()));
}

#[test]
fn typed_values_that_do_not_decode_are_misses() {
    let node = Node::builder().start().unwrap();
    let (cache, pairs) = (node.client(), node.client().typed::<(String, u32)>());
    pairs.set("good", &("Ada".into(), 36), FOREVER).wait().unwrap();
    cache.set("bad", "{", FOREVER).wait().unwrap();
    assert_eq!(value(&cache, "good").unwrap(), br#"["Ada",36]"#);
    let values: Vec<_> = pairs.get_many(["good", "bad"]).wait().unwrap().into_iter().map(|item| Some(item?.value)).collect();
    assert_eq!((values, pairs.undecodable_count()), (vec![Some(("Ada".into(), 36)), None], 1));
    let no_json = BTreeMap::from([((1u8, 2u8), 3u8)]);
    assert!(matches!(cache.typed().set("map", &no_json, FOREVER).wait(), Err(Error::Encode(_))));
}

#[test]
fn keys_are_any_bytes_within_their_limits() {
    let node = Node::builder().cores(2).start().unwrap();
    let cache = node.client();
    let singles = (0..=255).flat_map(|byte| [vec![byte], vec![0, byte, b'k']]);
    for key in singles.chain([vec![b'k'; 250], vec![b' '; 186], b"a\r\nflush_all\r\n".to_vec(), b"{tag} b".to_vec()]) {
        assert_eq!(cache.add(&key, &key, FOREVER).wait(), Ok(true), "{key:?}");
        assert_eq!(cache.call([b"GET", &key[..]]).wait(), Ok(Reply::Bytes(key.clone())));
        assert_eq!(value(&cache, &key), Some(key));
    }
    for key in [vec![], vec![b'k'; 251], vec![b' '; 187]] {
        assert_eq!((cache.get(&key).wait(), cache.set(&key, "v", FOREVER).wait()), (Err(Error::BadKey), Err(Error::BadKey)));
    }
    for key in [vec![b'k'; 65_537], vec![b'k'; 100_000]] {
        assert!(matches!(cache.call([b"SET", &key[..], b"v"]).wait(), Err(Error::Refused(_))));
    }
    assert_eq!(value(&cache, "k").unwrap(), b"k");
}

#[test]
fn wrong_options_are_told_as_on_the_command_line() {
    for (builder, reason) in [
        (Node::builder().option("memroy_size", 1), "--memroy_size is unknown"),
        (Node::builder().cores(0), "--cores"),
        (Node::builder().listen("nowhere"), "--ip"),
        (listening().front(), "--join"),
        (listening().secret_file("/nonexistent/secret"), "/nonexistent/secret"),
        (Node::builder().option("daemon", true), "--daemon"),
    ] {
        assert!(matches!(builder.start(), Err(Error::Start(sentence)) if sentence.contains(reason)), "{reason}");
    }
}

#[test]
fn clients_come_in_only_by_open_doors() {
    let closed = listening().start().unwrap();
    let binary_noop = [&[0x80, 0x0a][..], &[0; 22]].concat();
    for request in [&b"set k 0 0 1\r\nv\r\n"[..], b"*1\r\n$4\r\nPING\r\n", b"GET /k HTTP/1.1\r\n\r\n", &binary_noop, b"s"] {
        let mut client = connect(&closed);
        client.send(request);
        assert!(String::from_utf8(client.read_to_end()).unwrap().ends_with("start it with Doors::All\r\n"));
    }
    assert_eq!(value(&closed.client(), "k"), None);

    let open = listening().doors(Doors::All).start().unwrap();
    let (cache, mut client, mut monitor) = (open.client(), connect(&open), connect(&open));
    client.ask("set k 7 0 1\r\nv\r\n", "STORED\r\n");
    assert_eq!(cache.get_many(["k", "none"]).wait().unwrap()[0].as_ref().unwrap().client_flags, 7);
    assert_eq!(["get_hits", "get_misses"].map(|name| client.stat("", name)), ["1", "1"]);
    monitor.ask("*1\r\n$7\r\nMONITOR\r\n", "+OK\r\n");
    call(&cache, "LPUSH list x");
    assert!(monitor.line().contains("program] \"LPUSH\""));
    client.send("stats conns\r\n");
    client.lines_until("END");
}

#[test]
fn the_program_needs_no_password() {
    let site = Site::new();
    std::fs::write(site.root.join("password"), "a password of this test").unwrap();
    let builder = listening().doors(Doors::All).option("requirepass_file", site.root.join("password").display());
    let node = builder.option("disable_cas", true).start().unwrap();
    let cache = node.client();
    connect(&node).ask("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", "-NOAUTH");
    assert!(cache.set("k", "v", FOREVER).wait().unwrap() > 0);
    call(&cache, "ACL SETUSER default -@all");
    assert_eq!(cache.call(["EVAL", "return redis.call('GET', KEYS[1])", "1", "k"]).wait(), Ok(bytes("v")));
}

/// Sends commands of both protocols without waiting, some of them by way of the control plane.
fn keeps_order(cache: &Client) -> bool {
    let keys: Vec<_> = (0..8).map(|key| format!("order{key}")).collect();
    let round = |key: &String| {
        let (first, second) = (cache.set(key, "10", FOREVER), cache.incr(key, 1, FOREVER));
        let copied = send(cache, &format!("COPY {key} copy{key} REPLACE"));
        (first, second, copied, send(cache, &format!("APPEND {key} 0")), cache.incr(key, 1, FOREVER), cache.delete(key))
    };
    let rounds: Vec<_> = keys.iter().cycle().take(200).map(round).collect();
    let expected = (true, Ok(11), Ok(Reply::Integer(1)), Ok(Reply::Integer(3)), Ok(111), Ok(true));
    rounds
        .into_iter()
        .all(|(a, b, c, d, e, f)| (a.wait().is_ok(), b.wait(), c.wait(), d.wait(), e.wait(), f.wait()) == expected)
}

#[test]
fn commands_on_one_key_keep_their_order() {
    let node = Node::builder().cores(3).start().unwrap();
    let cache = node.client();
    assert!(keeps_order(&cache));
    (0..1000).for_each(|_| drop(cache.incr("dropped", 1, FOREVER)));
    assert_eq!(value(&cache, "dropped").unwrap(), b"1000");
}

/// A get of a plain item needs no seat, unless its key has a space.
#[test]
fn a_get_tells_and_counts_the_same_with_and_without_a_seat() {
    let node = listening().doors(Doors::All).start().unwrap();
    let (cache, mut client) = (node.client(), connect(&node));
    for (key, written) in [("a_b", "a_b"), ("a b", "YSBi")] {
        for length in [0, 100, 5000, 3] {
            let flag = if key == written { "" } else { " b" };
            client.send(format!("ms {written} {length} F7 T1000 c{flag}\r\n{}\r\n", "v".repeat(length)));
            let (answer, item) = (client.line(), cache.get(key).wait().unwrap().unwrap());
            assert_eq!(answer.trim_end(), format!("HD c{}", item.version));
            assert_eq!((item.value, item.client_flags), (vec![b'v'; length], 7));
            assert!((800..=1000).contains(&item.ttl.as_secs().unwrap()));
        }
        assert_eq!(value(&cache, format!("{key}?")), None);
    }
    assert_eq!(["cmd_get", "get_hits", "get_misses"].map(|name| client.stat("", name)), ["10", "8", "2"]);
}

#[test]
fn a_get_stays_behind_a_write_of_its_key_that_waits() {
    let node = Node::builder().start().unwrap();
    let cache = node.client();
    cache.set("k", "old", FOREVER).wait().unwrap();
    call(&cache, "CLIENT PAUSE 3600000 WRITE");
    let (set, get) = (cache.set("k", "new", FOREVER), cache.get("k"));
    call(&cache, "CLIENT UNPAUSE");
    assert_eq!(get.wait().unwrap().map(|item| (item.value, item.version)), Some((b"new".into(), set.wait().unwrap())));
}

/// Has 40 under every key, and answers while nobody has its lock.
struct Gated(Arc<Mutex<()>>);

impl Upstream for Gated {
    fn load(&self, _: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        drop(self.0.lock());
        found(0, Loaded::value("40"));
        Ok(())
    }
}

#[test]
fn a_write_that_builds_on_a_value_stays_behind_a_read_that_loads_it() {
    let gate = Arc::<Mutex<()>>::default();
    let node = Node::builder().upstream("n:/timeout_ms=4000", Gated(gate.clone())).start().unwrap();
    let (cache, mut tries) = (node.client(), 0);
    // A process that stands still may let the loads time out.
    until(|| {
        tries += 1;
        let [counted, added, touched, set] = ["a", "b", "c", "d"].map(|name| format!("n:{name}{tries}"));
        let closed = gate.lock().unwrap();
        let (reads, touch) = (cache.get_many([&counted, &added, &set]), cache.touch(&touched, FOREVER));
        let (counts, add) = ([&counted, &touched].map(|key| cache.incr(key, 1, FOREVER)), cache.add(&added, "1", FOREVER));
        cache.set(&set, "1", FOREVER).wait().unwrap();
        drop(closed);
        let is_loaded = reads.wait().is_ok() && touch.wait() == Ok(true);
        assert!(!is_loaded || (counts.map(Pending::wait), add.wait()) == ([Ok(41), Ok(41)], Ok(false)));
        is_loaded
    });
}

#[test]
fn records_and_jobs_follow_the_prefix_of_a_pinned_database_as_items_do() {
    let builder = Node::builder().cores(2).option("database", "3=pinned,prefix=eu:");
    let node = builder.job("read", |job| Ok(job.get(job.key()).map(|value| job.answer(value))?)).start().unwrap();
    let (cache, record) = (node.client(), node.client().record("eu:7"));
    cache.set(record.key("cart"), "apples", FOREVER).wait().unwrap();
    assert_eq!(record.set("name", "Ada").wait(), Ok(true));
    assert_eq!(cache.job("read", record.key("cart"), &[]).wait(), Ok(bytes("apples")));
    assert_eq!(record.get("name").wait(), Ok(Some("Ada".into())));
    assert_eq!(call(&cache, "EXISTS eu:7 {eu:7}:cart"), Reply::Integer(0));
    record.delete().wait().unwrap();
    assert_eq!((value(&cache, record.key("cart")), record.names().wait()), (None, Ok(Vec::new())));
}

#[test]
#[ignore = "slow"]
fn a_ring_of_programs_is_one_cache() {
    let first = listening().cores(2).redundancy(2).start().unwrap();
    let joining = || listening().redundancy(2).join(first.address());
    let (second, front) = (joining().start().unwrap(), joining().front().start().unwrap());
    [&first, &second, &front].iter().for_each(|node| node.ready().wait().unwrap());
    let (near, far) = (first.client(), front.client());
    for number in 0..20 {
        let (key, content) = (format!("key{number}"), vec![number as u8; number * number * 1000]);
        patiently(|| far.set(&key, &content, FOREVER));
        until(|| [&near, &far].iter().all(|cache| patiently(|| cache.get(&key)).is_some_and(|item| item.value == content)));
    }
    until(|| keeps_order(&far));
    let fields: Vec<_> = (0..20_000).map(|number| format!("{number:0100}")).collect();
    for chunk in fields.chunks(1000) {
        patiently(|| far.call(["SADD", "long"].into_iter().chain(chunk.iter().map(String::as_str))));
    }
    for cache in [&near, &far] {
        until(|| patiently(|| send(cache, "SMEMBERS long")).as_array().unwrap().len() == fields.len());
    }
    drop(second);
    until(|| patiently(|| far.get("key3")).is_some_and(|item| item.value == [3; 9000]));
    drop(first);
    assert_eq!(far.get("key3").wait(), Err(Error::Away));
}

fn unix_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Writes keys with exact lives in every way, and checks that each ends at most `slack_ms` after its time.
fn assert_exact_lives(cache: &Client, prefix: &str, slack_ms: i64) {
    for number in 0..20 {
        let (key, life_ms) = (&format!("{prefix}{number}"), 600_000 + number * 47);
        let ttl = Ttl::millis(life_ms as u64);
        let version = match number % 5 {
            0 | 1 => patiently(|| cache.delete(key)).into(),
            _ => patiently(|| cache.set(key, "old", FOREVER)),
        };
        let began_ms = unix_ms();
        match number % 5 {
            0 => assert!(cache.add(key, "v", ttl).wait().unwrap()),
            1 => assert_eq!(cache.incr(key, 1, ttl).wait(), Ok(1)),
            2 => assert!(cache.cas(key, "new", version, ttl).wait().unwrap() > version),
            3 => assert!(cache.touch(key, ttl).wait().unwrap()),
            _ => assert!(cache.set(key, "new", ttl).wait().unwrap() > version),
        }
        let ends = began_ms + life_ms..=unix_ms() + life_ms + 1 + slack_ms;
        let Reply::Integer(end_ms) = call(cache, &format!("PEXPIRETIME {key}")) else { panic!("{key}") };
        assert!(ends.contains(&end_ms), "{key}: {end_ms} is not in {ends:?}");
    }
}

/// Symptom: 3 of 10 items with a life of one second were gone after 330 ms. Cause: seconds of the clock. Cure: `Ttl::millis`.
#[test]
fn a_life_in_milliseconds_is_exact_on_one_node_and_in_a_ring() {
    let lone = Node::builder().cores(3).start().unwrap();
    let cache = lone.client();
    assert_exact_lives(&cache, "k", 0);
    let began_ms = unix_ms();
    assert_eq!(cache.add("lock", "me", Ttl::millis(150)).wait(), Ok(true));
    until(|| cache.add("lock", "you", FOREVER).wait().unwrap());
    assert!(unix_ms() >= began_ms + 150);
    assert_eq!(cache.touch("absent", Ttl::millis(5)).wait(), Ok(false));
    assert_eq!(cache.touch("", Ttl::millis(5)).wait(), Err(Error::BadKey));
    for (life_ms, is_kept) in [(0, false), (u64::MAX, true)] {
        cache.set("border", "v", Ttl::millis(life_ms)).wait().unwrap();
        assert_eq!(value(&cache, "border").is_some(), is_kept);
    }
    assert_eq!([1, 1000, 1001, u64::MAX].map(|ms| Ttl::millis(ms).as_secs()), [1, 1, 2, u32::MAX].map(Some));

    let first = listening().cores(2).redundancy(2).start().unwrap();
    let joining = || listening().redundancy(2).join(first.address());
    let (second, front) = (joining().start().unwrap(), joining().front().start().unwrap());
    [&first, &second, &front].iter().for_each(|node| node.ready().wait().unwrap());
    assert_exact_lives(&front.client(), "far", 0);
    assert_exact_lives(&first.client(), "near", 0);
}

/// Keeps the expiry of the last write.
struct Expiries(Arc<Mutex<Option<u64>>>);

impl Upstream for Expiries {
    fn load(&self, _: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        found(0, Loaded::Absent);
        Ok(())
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        *self.0.lock().unwrap() = changes[0].expires_unix_ms;
        written(0, Written::Done);
        Ok(())
    }
}

#[test]
fn a_life_in_milliseconds_holds_with_a_log_upstreams_pins_and_a_near_cache() {
    let (site, saved_ms) = (Site::new(), Arc::<Mutex<Option<u64>>>::default());
    let start = || {
        let builder = Node::builder().cores(2).option("data_dir", site.data.display()).option("durability", "always");
        let builder = builder.upstream("saved:/timeout_ms=4000/write=through", Expiries(saved_ms.clone()));
        builder.upstream("loaded:/timeout_ms=4000/stale=60", Gated(Arc::default())).start().unwrap()
    };
    let node = start();
    let cache = node.client();
    assert_exact_lives(&cache, "k", 0);
    assert_exact_lives(&cache, "saved:", 0);
    assert_eq!(call(&cache, "PEXPIRETIME saved:19"), Reply::Integer(saved_ms.lock().unwrap().unwrap() as i64));
    assert_eq!(cache.touch("loaded:a", Ttl::millis(900_000)).wait(), Ok(true));
    assert!(matches!(call(&cache, "PTTL loaded:a"), Reply::Integer(600_000..=900_001)));
    let ends = |cache: &Client| (0..20).map(|number| call(cache, &format!("PEXPIRETIME k{number}"))).collect::<Vec<_>>();
    let before = ends(&cache);
    drop(node);
    assert_eq!(ends(&start().client()), before);

    let node = Node::builder().cores(2).option("database", "3=pinned,prefix=eu:").start().unwrap();
    let (cache, near) = (node.client(), node.client().near::<u32>("eu:").build());
    for life_ms in [100, 350] {
        cache.set("eu:a", "7", FOREVER).wait().unwrap();
        assert_eq!(near.get("eu:a").wait().unwrap().as_deref(), Some(&7));
        assert_eq!(cache.touch("eu:a", Ttl::millis(life_ms)).wait(), Ok(true));
        until(|| near.get("eu:a").wait().is_ok() && value(&cache, "eu:a").is_none());
        assert_eq!(near.get("eu:a").wait(), Ok(None));
    }
}

#[test]
fn an_ordered_database_rounds_a_life_in_milliseconds_up() {
    let node = Node::builder().option("database", "2=ordered").option("ordered_prefix", "lock").start().unwrap();
    let cache = node.client();
    assert_exact_lives(&cache, "lock", 999);
    assert!(matches!(call(&cache, "PEXPIRETIME lock4"), Reply::Integer(end_ms) if end_ms % 1000 == 0));
}

#[test]
fn a_wait_for_a_key_holds_up_nobody_and_ends_with_its_future() {
    let node = Node::builder().cores(2).start().unwrap();
    let cache = node.client();
    let mut pops: Vec<_> = (0..100).map(|_| send(&cache, "BLPOP queue 0")).collect();
    until(|| info(&cache, "blocked_clients") == 100);
    let (last, first) = (pops.pop().unwrap(), pops.swap_remove(0));
    drop(pops);
    until(|| info(&cache, "blocked_clients") == 2);
    call(&cache, "RPUSH queue job");
    assert_eq!(first.wait(), Ok(Reply::Array(vec![bytes("queue"), bytes("job")])));
    drop(node);
    assert!(matches!(last.wait(), Err(Error::Unknown(_))));
}

#[test]
fn a_pause_holds_writes_and_lets_reads_pass() {
    let node = Node::builder().start().unwrap();
    let cache = node.client();
    call(&cache, "CLIENT PAUSE 3600000 WRITE");
    let (mut set, mut push) = (cache.set("k", "v", FOREVER), send(&cache, "LPUSH list x"));
    assert_eq!((value(&cache, "other"), call(&cache, "DBSIZE")), (None, Reply::Integer(0)));
    assert!(is_pending(&mut set, Waker::noop()) && is_pending(&mut push, Waker::noop()));
    call(&cache, "CLIENT UNPAUSE");
    assert!(set.wait().is_ok() && push.wait().is_ok());
}

/// Runs itself in a second process, whose disk has switches.
#[test]
fn answers_wait_for_the_disk() {
    let Some(switches) = std::env::var_os("PBCACHE_DISK_SWITCHES").map(std::path::PathBuf::from) else {
        let (site, mut child) = (Site::new(), Command::new(std::env::current_exe().unwrap()));
        let child = child
            .args(["--exact", "--include-ignored", "embedded::answers_wait_for_the_disk"])
            .env("PBCACHE_DISK_SWITCHES", &site.root);
        let output = child.run_to_end();
        return assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    };
    let start = || Node::builder().option("data_dir", switches.join("data").display()).option("durability", "always").start();
    let node = start().unwrap();
    let cache = node.client();
    cache.set("old", "v", FOREVER).wait().unwrap();
    std::fs::write(switches.join("hang"), "").unwrap();
    let (mut set, mut push, mut get) = (cache.set("new", "v", FOREVER), send(&cache, "LPUSH list x"), cache.get("new"));
    until(|| switches.join("hanging").exists());
    assert_eq!(value(&cache, "old").unwrap(), b"v");
    assert!(is_pending(&mut set, Waker::noop()) && is_pending(&mut push, Waker::noop()) && is_pending(&mut get, Waker::noop()));
    std::fs::remove_file(switches.join("hang")).unwrap();
    assert!(set.wait().is_ok() && push.wait().is_ok() && get.wait().unwrap().is_some());
    node.stop().unwrap();
    let node = start().unwrap();
    assert_eq!(value(&node.client(), "new").unwrap(), b"v");
    std::fs::write(switches.join("fail"), "").unwrap();
    assert!(node.client().set("lost", "v", FOREVER).wait().unwrap_err().may_have_been_executed());
}

#[test]
#[ignore = "slow"]
fn large_values_pass_and_too_large_ones_change_nothing() {
    let node = Node::builder().memory_mb(256).option("max_item_size", "51m").start().unwrap();
    let (cache, large) = (node.client(), b"0123456789".repeat(5 << 20));
    cache.set("k", &large, FOREVER).wait().unwrap();
    assert_eq!(cache.set("k", vec![0; 51 << 20], FOREVER).wait(), Err(Error::TooLarge));
    assert!(value(&cache, "k").unwrap() == large);
    cache.call([b"SET", &b"k"[..], &large[1..]]).wait().unwrap();
    assert!(call(&cache, "GET k").as_bytes().unwrap() == &large[1..]);
    assert_eq!(cache.call([b"SET", &b"k"[..], &vec![0; 52 << 20]]).wait(), Err(Error::TooLarge));

    let node = Node::builder().memory_mb(16).option("disable_evictions", true).start().unwrap();
    let store = |key: u32| node.client().set(key.to_string(), &large[..500_000], FOREVER).wait().err();
    assert_eq!((0..100).find_map(store), Some(Error::Full));
}

#[test]
#[ignore = "slow"]
fn a_million_futures_pass_and_more_memory_is_refused() {
    let node = Node::builder().start().unwrap();
    let cache = node.client();
    call(&cache, "CLIENT PAUSE 3600000 WRITE");
    let counts: Vec<_> = (0..1_000_000).map(|_| cache.incr("n", 1, FOREVER)).collect();
    let (large, mut sets) = (vec![0; 1_000_000], Vec::new());
    let refusal = (0..600).find_map(|_| {
        let mut set = cache.set("large", &large, FOREVER);
        let poll = Pin::new(&mut set).poll(&mut Context::from_waker(Waker::noop()));
        sets.extend(poll.is_pending().then_some(set));
        poll.is_ready().then_some(poll)
    });
    assert_eq!(refusal, Some(Err(Error::Busy).into()));
    until(|| send(&cache, "CLIENT UNPAUSE").wait().is_ok());
    assert!(counts.into_iter().map(Pending::wait).eq((1..=1_000_000).map(Ok)));
    assert!(sets.into_iter().all(|set| set.wait().is_ok()));
}

#[test]
fn a_node_that_is_dropped_amid_requests_ends_them_all() {
    let node = Node::builder().cores(2).start().unwrap();
    let cache = node.client();
    std::thread::scope(|scope| {
        for key in ["a", "b", "c"] {
            let cache = &cache;
            scope.spawn(move || {
                let batch = || (0..100).map(|_| cache.incr(key, 1, FOREVER)).collect::<Vec<_>>();
                let results = std::iter::repeat_with(batch).flatten().map(Pending::wait).zip(1..);
                let mut failures = results.skip_while(|(result, count)| *result == Ok(*count));
                assert_eq!(failures.next().unwrap().0, Err(Error::Stopped));
            });
        }
        until(|| cache.get_many(["a", "b", "c"]).wait().unwrap().iter().all(Option::is_some));
        drop(node);
    });
    let error = cache.get("a").wait().unwrap_err();
    assert!(error == Error::Stopped && !error.may_have_been_executed());
}

/// The stop waits for five seconds, and then the core ends with these commands.
#[test]
#[ignore = "slow"]
fn commands_that_cannot_be_answered_end_with_their_node() {
    let node = Node::builder().start().unwrap();
    let cache = node.client();
    call(&cache, "CLIENT PAUSE 3600000 WRITE");
    let sets: Vec<_> = (0..3000).map(|key| cache.set((key % 1500).to_string(), "v", FOREVER)).collect();
    drop(node);
    assert!(sets.into_iter().all(|set| set.wait() == Err(Error::Stopped)));
}

struct Calling<F>(Mutex<F>);

impl<F: FnMut()> Wake for Calling<F> {
    fn wake(self: Arc<Self>) {
        self.0.lock().unwrap()();
    }
}

#[test]
fn a_waker_that_waits_or_panics_does_not_stop_the_core() {
    let node = Node::builder().start().unwrap();
    let (cache, inner, (sender, said)) = (node.client(), node.client(), mpsc::channel());
    let waker = Waker::from(Arc::new(Calling(Mutex::new(move || {
        let reason = catch_unwind(AssertUnwindSafe(|| inner.get("k").wait())).unwrap_err();
        sender.send(*reason.downcast::<&str>().unwrap()).unwrap();
        panic!("a waker of this test panics");
    }))));
    let mut pop = send(&cache, "BLPOP queue 0");
    assert!(is_pending(&mut pop, &waker));
    call(&cache, "RPUSH queue job");
    assert!(said.recv_timeout(PATIENCE).unwrap().contains("data core"));
    assert!(pop.wait().is_ok() && value(&cache, "k").is_none());
}
