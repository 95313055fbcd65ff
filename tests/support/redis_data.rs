//! All data of a server, read by ordinary commands, so that a node and a Redis can be compared without the dumps under test.
//!
//! Lives here: reading and comparing. Not here: starting servers (`redis_server`).

use std::collections::BTreeMap;

use crate::redis::{Redis, Value};

/// Type, deadline and value of each key, by `DATABASE/KEY`.
pub type Data = BTreeMap<String, Vec<Value>>;

/// Reads the first 16 databases. Nobody may write meanwhile, and no key may be about to expire.
pub fn read(client: &mut Redis) -> Data {
    let mut data = Data::new();
    for database in 0..16 {
        if client.ask(&format!("SELECT {database}")) != "OK" {
            break;
        }
        for key in client.value(&[b"KEYS", b"*"]).into_list() {
            let key = key.bytes();
            data.insert(format!("{database}/{}", key.escape_ascii()), read_key(client, key));
        }
    }
    client.ask("SELECT 0");
    data
}

/// Panics with the first key that differs.
#[track_caller]
pub fn assert_equal(expected: &Data, found: &Data) {
    for key in expected.keys().chain(found.keys()) {
        let (expected, found) = (expected.get(key), found.get(key));
        assert!(
            expected == found,
            "{key} differs:\nexpected {:.2000}\nfound    {:.2000}",
            format!("{expected:?}"),
            format!("{found:?}")
        );
    }
}

/// Type, deadline and value of one key.
pub fn read_key(client: &mut Redis, key: &[u8]) -> Vec<Value> {
    let kind = client.value(&[b"TYPE", key]);
    let value = match kind.bytes() {
        b"string" => vec![client.value(&[b"GET", key])],
        b"list" => client.value(&[b"LRANGE", key, b"0", b"-1"]).into_list(),
        b"set" => sorted(client.value(&[b"SMEMBERS", key]).into_list()),
        b"zset" => read_sorted_set(client, key),
        b"hash" => read_hash(client, key),
        b"stream" => read_stream(client, key),
        _ => Vec::new(),
    };
    vec![kind, client.value(&[b"PEXPIRETIME", key]), Value::List(value)]
}

/// Scores by their bits, since releases print them differently.
fn read_sorted_set(client: &mut Redis, key: &[u8]) -> Vec<Value> {
    let mut entries = client.value(&[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]).into_list();
    for score in entries.iter_mut().skip(1).step_by(2) {
        let number: f64 = str::from_utf8(score.bytes()).unwrap().parse().unwrap();
        *score = Value::Number((number + 0.0).to_bits() as i64);
    }
    entries
}

/// Each field with its value and deadline. A server without HPEXPIRETIME has no deadlines.
fn read_hash(client: &mut Redis, key: &[u8]) -> Vec<Value> {
    let entries = client.value(&[b"HGETALL", key]).into_list();
    let mut fields = Vec::new();
    for batch in entries.chunks(200) {
        let count = (batch.len() / 2).to_string();
        let mut words: Vec<&[u8]> = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
        words.extend(batch.iter().step_by(2).map(Value::bytes));
        let deadlines = match client.value(&words) {
            Value::Error(text) if text.starts_with("ERR unknown command") => vec![Value::Number(-1); batch.len() / 2],
            reply => reply.into_list(),
        };
        fields.extend(batch.chunks(2).zip(deadlines).map(|(pair, deadline)| Value::List([pair, &[deadline]].concat())));
    }
    sorted(fields)
}

/// Entries, ids, groups, consumers and pending entries. Left out: the figures of the inner layout, and times that depend on the present.
fn read_stream(client: &mut Redis, key: &[u8]) -> Vec<Value> {
    let mut parts = vec![client.value(&[b"XRANGE", key, b"-", b"+"])];
    parts.extend(pick(
        client.value(&[b"XINFO", b"STREAM", key]),
        &["last-generated-id", "max-deleted-entry-id", "entries-added"],
    ));
    for group in client.value(&[b"XINFO", b"GROUPS", key]).into_list() {
        let group = pick(group, &["name", "last-delivered-id"]);
        for consumer in client.value(&[b"XINFO", b"CONSUMERS", key, group[0].bytes()]).into_list() {
            parts.extend(pick(consumer, &["name", "pending"]));
        }
        for pending in client.value(&[b"XPENDING", key, group[0].bytes(), b"-", b"+", b"1000000"]).into_list() {
            let mut pending = pending.into_list();
            pending.remove(2);
            parts.push(Value::List(pending));
        }
        parts.push(Value::List(group));
    }
    parts
}

/// The values of these names in a list of names and values.
fn pick(map: Value, names: &[&str]) -> Vec<Value> {
    let map = map.into_list();
    let find = |name: &&str| map.chunks(2).find(|pair| pair[0].bytes() == name.as_bytes()).map(|pair| pair[1].clone());
    names.iter().map(|name| find(name).unwrap_or_else(|| panic!("no {name} in {map:?}"))).collect()
}

fn sorted(mut values: Vec<Value>) -> Vec<Value> {
    values.sort();
    values
}
