//! Keys above 2,048 bytes, with every type and with values of every form in memory.
//!
//! Lives here: the writes, and the reads that must follow them. Not here: the nodes (`node/redis/long_keys`,
//! `cluster/redis/long_keys`, `cluster/releases/upgrade`).

use crate::redis::Redis;

/// The text of an SQL query, and the longest name.
const NAMES_BYTES: [usize; 2] = [4600, 65_536];
/// Beside the longest key, these lie in the record, in pages with a short and a long rest, and in a body.
const VALUES_BYTES: [usize; 7] = [0, 400, 600, 4100, 7000, 17_000, 100_000];
/// Packed, packed beyond a record's room, and a structure.
const ELEMENTS_COUNTS: [usize; 3] = [1, 40, 400];

/// A name of this length. All have one hash tag, and differ only at their end.
pub fn name(label: &str, bytes: usize) -> String {
    format!("{{long}}{label:.>0$}", bytes - "{long}".len())
}

fn value(bytes: usize) -> String {
    (0..bytes).map(|at| char::from(b'a' + (at % 23) as u8)).collect()
}

fn elements(count: usize) -> String {
    (0..count).map(|number| format!("element{number:020}")).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check(client: &mut Redis, commands: &str, expected: &str) {
    let answers = client.ask(commands);
    assert!(answers == expected, "{:.99}: {:.200}", commands.replace("..", ""), answers.replace("..", ""));
}

/// Symptom: TypeORM's query cache, whose key is the SQL text, failed for a table of 45 columns. Cause: keys had 2,048 bytes at most.
pub fn write(client: &mut Redis) {
    for bytes in NAMES_BYTES {
        for length in VALUES_BYTES {
            let key = name(&format!("string{length}"), bytes);
            check(client, &format!("SET {key} {} EX 9000; APPEND {key} !", value(length)), &format!("OK; {}", length + 1));
        }
        for count in ELEMENTS_COUNTS {
            let [list, set, hash, old] = ["list", "set", "hash", "old"].map(|kind| name(&format!("{kind}{count}"), bytes));
            let (elements, popped) = (elements(count), format!("{list} first"));
            check(client, &format!("RPUSH {list} first {elements}; BLPOP {list} 1"), &format!("{}; {popped}", count + 1));
            check(client, &format!("SADD {old} {elements}; RENAME {old} {set}"), &format!("{count}; OK"));
            check(client, &format!("HSET {hash} {} v; HSET {hash} f v", elements.replace(' ', " v ")), &format!("{count}; 1"));
        }
        let [one, other, stream] = ["one", "other", "stream"].map(|label| name(label, bytes));
        check(client, &format!("MSET {one} 1 {other} 2; XADD {stream} 1-1 f v"), "OK; 1-1");
        check(client, &format!("WATCH {one}; MULTI; INCR {one}; DEL {other}; EXEC"), "OK; OK; QUEUED; QUEUED; 2 1");
        check(client, &format!("EVAL return(redis.call('incrby',KEYS[1],#KEYS[1])) 1 {one}"), &(2 + bytes).to_string());
    }
}

/// The database has all that `write` has left, under the whole names.
pub fn expect(client: &mut Redis) {
    let mut names = Vec::new();
    for bytes in NAMES_BYTES {
        let mut key = |label: String| names.push_mut(name(&label, bytes)).clone();
        for length in VALUES_BYTES {
            check(client, &format!("GET {}", key(format!("string{length}"))), &format!("{}!", value(length)));
        }
        for count in ELEMENTS_COUNTS {
            let [list, set, hash] = ["list", "set", "hash"].map(|kind| key(format!("{kind}{count}")));
            check(client, &format!("LRANGE {list} 0 -1"), &elements(count));
            check(client, &format!("SCARD {set}; HLEN {hash}; HGET {hash} f"), &format!("{count}; {}; v", count + 1));
        }
        let reads = format!("MGET {} {}; XRANGE {} - +", key("one".into()), name("other", bytes), key("stream".into()));
        check(client, &reads, &format!("{} nil; 1-1 f v", 2 + bytes));
    }
    let listed = client.ask("KEYS {long}*");
    let mut listed: Vec<&str> = listed.split(' ').collect();
    listed.sort_unstable();
    names.sort_unstable();
    assert!(listed == names, "KEYS has {} of {} names", listed.len(), names.len());
}
