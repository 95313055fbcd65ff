//! A full node, odd keys and long dumps, as the clients of all protocols see them.
//!
//! Lives here: stories that need sockets. Not here: engines by themselves (`full`, `counts`, `values`).

use std::io::Read;

use support::node::Node;

use super::shards::framed;

fn request(words: &[&[u8]]) -> Vec<u8> {
    [format!("*{}\r\n", words.len()).into_bytes(), framed(words)].concat()
}

/// A request of memcached's binary protocol.
fn packet(opcode: u8, extras: &[u8], key: &[u8], value: &[u8]) -> Vec<u8> {
    let length = (extras.len() + key.len() + value.len()) as u32;
    [&[0x80, opcode, 0, key.len() as u8, extras.len() as u8, 0, 0, 0][..], &length.to_be_bytes(), &[0; 12], extras, key, value]
        .concat()
}

/// Symptom: with `-M` a refused store of more than 16 KiB took 5 s. Cause: its connection waited for memory that only an eviction could
/// give. Cure: the engine tells that waiting will not help. Twenty such waits in a row are more than a client of these tests bears.
#[test]
fn a_node_that_may_not_evict_refuses_long_values_at_once() {
    let server = Node::start(&["--cores", "2", "--memory_size", "16", "--disable_evictions"]);
    let value = "x".repeat(200_000);
    let mut text = server.connect();
    let stored = (0..100).take_while(|number| {
        text.send(format!("set k{number} 0 0 200000\r\n{value}\r\n"));
        text.line() == "STORED"
    });
    assert!((50..100).contains(&stored.count()));
    let value = value.repeat(2);
    let quiet_sets: String = (0..20).map(|number| format!("set new{number} 0 0 400000 noreply\r\n{value}\r\n")).collect();
    text.send(quiet_sets + "mn\r\n");
    text.lines_until("MN");
    assert_eq!(text.stat("", "store_no_memory"), "21");
    let mut redis = server.connect();
    redis.send(request(&[b"SET", b"new", value.as_bytes()]).repeat(10));
    assert!((0..10).all(|_| redis.line().starts_with("-OOM")));
    server.connect().ask(packet(1, &[0; 8], b"new", value.as_bytes()), [0x81, 1, 0, 0, 0, 0, 0, 0x82]);
    server
        .connect()
        .ask(format!("PUT /new HTTP/1.1\r\nHost: localhost\r\nContent-Length: 400000\r\n\r\n{value}"), "HTTP/1.1 50");
    assert_eq!(text.stat("", "evictions"), "0");
    text.ask(format!("flush_all\r\nset new 0 0 400000\r\n{value}\r\n"), "OK\r\nSTORED\r\n");
}

/// Symptom: INCR refused a counter for good once `decr` had shortened it. Cause: memcached pads it with spaces. Cure: INCR ignores them.
#[test]
fn a_counter_is_shared_by_the_protocols() {
    let server = Node::start(&["--cores", "1"]);
    let (mut text, mut redis) = (server.connect(), server.connect());
    text.ask("set n 0 0 3\r\n100\r\ndecr n 91\r\n", "STORED\r\n9\r\n");
    redis.ask(request(&[b"INCR", b"n"]), ":10\r\n");
    text.ask("decr n 1\r\n", "9\r\n");
    redis.ask(request(&[b"INCRBYFLOAT", b"n", b"0.5"]), "$3\r\n9.5\r\n");
}

/// Symptom: RESTORE refused the DUMP of a hash above `--max_item_size`. Cause: it was bounded as a string. Cure: the bound of collections.
#[test]
fn a_long_dump_is_restored_or_called_too_long() {
    let server = Node::start(&["--cores", "1", "--memory_size", "64"]);
    let mut redis = server.connect();
    (0..15).for_each(|field| redis.ask(request(&[b"HSET", b"h", &[field], &vec![field; 100_000]]), ":1\r\n"));
    redis.send(request(&[b"DUMP", b"h"]));
    let mut dump = vec![0; redis.line()[1..].parse().unwrap()];
    redis.stream.read_exact(&mut dump).unwrap();
    redis.expect("\r\n");
    let restore = request(&[b"RESTORE", b"again", b"0", &dump, b"REPLACE"]);
    redis.ask(&restore, "+OK\r\n");
    redis.ask(request(&[b"HLEN", b"again"]), ":15\r\n");
    let strict = Node::start(&["--cores", "1", "--memory_size", "64", "--max_item_size", "64k"]);
    strict.connect().ask(&restore, "-ERR string exceeds maximum allowed size");
}

/// Symptom: a packed id of database 0 was listed, read and flushed as a key of database 1. Cause and cure: see `counts`.
#[test]
fn a_key_that_begins_with_a_zero_byte_stays_in_its_database() {
    let server = Node::start(&["--cores", "2"]);
    let (mut zero, mut one, mut text, name) = (server.connect(), server.connect(), server.connect(), b"\0\x01ab");
    one.ask([request(&[b"SELECT", b"1"]), request(&[b"SET", b"ab", b"one"])].concat(), "+OK\r\n+OK\r\n");
    server.connect().ask(packet(2, &[0; 8], name, b"1"), [0x81, 2, 0, 0, 0, 0, 0, 0]);
    zero.ask(request(&[b"INCR", name]), ":2\r\n");
    text.ask("ma AAFhYg== b v\r\n", "VA 1\r\n3\r\n");
    zero.ask(request(&[b"GET", name]), "$1\r\n3\r\n");
    zero.ask(request(&[b"KEYS", b"*"]), request(&[name]));
    let mut http = server.connect();
    http.send("GET /%00%01ab HTTP/1.1\r\nHost: localhost\r\n\r\n");
    http.lines_until("");
    http.expect("3");
    one.ask([request(&[b"GET", b"ab"]), request(&[b"FLUSHDB"])].concat(), "$3\r\none\r\n+OK\r\n");
    zero.ask(request(&[b"DBSIZE"]), ":1\r\n");
    text.ask("lru_crawler metadump all\r\n", "OK\r\nkey=%00%01ab ");
}

/// Symptom: within a transaction, COPY called database 20 of 32 out of range. Cause: it knew of 16. Cure: it asks for `--databases`.
#[test]
fn copy_knows_how_many_databases_there_are() {
    let server = Node::start(&["--cores", "2", "--databases", "32"]);
    let mut redis = server.connect();
    for target in b'b'..b'h' {
        for (database, error) in [(b"31", ":0"), (b"32", "out of range")] {
            let copy = request(&[b"COPY", b"a", &[target], b"DB", database]);
            redis.ask([request(&[b"MULTI"]), copy, request(&[b"EXEC"])].concat(), "+OK\r\n+QUEUED\r\n*1\r\n");
            assert!(redis.line().ends_with(error));
        }
    }
}
