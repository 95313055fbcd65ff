//! Stories of hashes whose fields expire.
//!
//! Lives here: random commands beside Redis, and hashes that must stay whole while some of their fields expire.
//! Not here: the nodes (`node/switching/fields`), the model with its own clock (`core/fields`).

use pbcache::call::Random;

use crate::redis::{Redis, Value};
use crate::redis_data;
use crate::wait::until;

/// `K` is a key, `F` a field, `V` a value and `N` a number. `S` and `M` are moments in seconds and milliseconds, long ago or far ahead.
/// `C` is a condition, `E` an option with a moment, and `W` any word. `#` counts the repetitions of the words behind it.
const LINES: &[&str] = &[
    "HSET K F V F V",
    "HSET K F N",
    "HSETNX K F V",
    "HINCRBY K F N",
    "HINCRBYFLOAT K F 0.5",
    "HDEL K F F",
    "HGETDEL K FIELDS # F",
    "HSETEX K E FIELDS # F V",
    "HSETEX K E FIELDS # F V",
    "HSETEX K FNX E FIELDS 1 F N",
    "HSETEX K FIELDS 2 F V F N FXX KEEPTTL",
    "HSETEX K KEEPTTL FIELDS # F V",
    "HSETEX K FIELDS 1 F V",
    "HGETEX K E FIELDS # F",
    "HGETEX K PERSIST FIELDS # F",
    "HGETEX K FIELDS # F",
    "HEXPIREAT K S FIELDS # F",
    "HPEXPIREAT K M C FIELDS # F",
    "HPEXPIREAT K M FIELDS 2 F F C",
    "HPERSIST K FIELDS # F",
    "HEXPIRETIME K FIELDS # F",
    "HPEXPIRETIME K FIELDS # F",
    "HMGET K F F F",
    "HSTRLEN K F",
    "HLEN K",
    "PEXPIRETIME K",
    "HEXPIREAT K S W W W W",
    "HGETEX K W W W W",
    "HSETEX K W W W W W",
    "HPERSIST K W W W",
];
const RARE_LINES: &[&str] = &[
    "PEXPIREAT K M C",
    "PERSIST K",
    "TYPE K",
    "COPY K K REPLACE",
    "RENAME K K",
    "SET K text KEEPTTL; PEXPIRETIME K",
    "DEL K",
    "MULTI; HSETEX K E FIELDS 1 F V; HPERSIST K FIELDS 1 F; PEXPIREAT K M; EXEC",
    "EVAL redis.call('hpexpireat',KEYS[1],ARGV[1],'fields',1,ARGV[2])return(redis.call('hlen',KEYS[2])) 2 K K M F",
];

fn word(pattern: &str, tag: &str, random: &mut Random) -> String {
    let mut one_of = |words: &str| words.split(' ').nth(random.below(words.split(' ').count())).unwrap().to_string();
    match pattern {
        "C" => one_of("NX XX GT LT"),
        "W" => one_of("FIELDS FIELDS fields 1 1 2 0 f1 GT LT PERSIST KEEPTTL FNX FXX EXAT -1"),
        "K" => format!("{tag}h{}", random.below(4)),
        "F" => format!("f{}", random.below(40)),
        "N" => random.below(100).to_string(),
        "V" => "v".repeat([1, 10, 300, 600][random.below(4)]),
        "S" | "M" if random.below(12) == 0 => "1000".into(),
        "S" => (4_000_000_000 + random.below(4)).to_string(),
        "M" => (4_000_000_000_000 + 500 * random.below(8)).to_string(),
        "E" if random.below(2) == 0 => format!("EXAT {}", word("S", tag, random)),
        "E" => format!("PXAT {}", word("M", tag, random)),
        word => word.into(),
    }
}

fn line(tag: &str, random: &mut Random) -> String {
    let lines = if random.below(12) == 0 { RARE_LINES } else { LINES };
    let mut pattern = lines[random.below(lines.len())].to_string();
    if let Some((front, repeated)) = pattern.split_once('#') {
        let count = 1 + random.below(8);
        pattern = format!("{front}{count}{}", repeated.repeat(count));
    }
    let command = |pattern: &str| pattern.split(' ').map(|pattern| word(pattern, tag, random)).collect::<Vec<_>>().join(" ");
    pattern.split("; ").map(command).collect::<Vec<_>>().join("; ")
}

/// Random commands have the answers of Redis 8, and leave the same data. All keys begin with `tag`.
pub fn compare(node: &mut Redis, redis: &mut Redis, tag: &str, seed: u64, count: usize) {
    let mut random = Random(seed);
    for step in 0..count {
        let line = line(tag, &mut random);
        let [found, expected] = [node.ask(&line), redis.ask(&line)];
        // A script's error names its place in other words.
        let is_same_error = line.starts_with("EVAL") && [&found, &expected].iter().all(|answer| answer.contains("WRONGTYPE"));
        assert!(found == expected || is_same_error, "seed {seed}, step {step}: {line}\nfound    {found}\nexpected {expected}");
        // A string would turn most later commands into errors.
        if let Some(key) = line.strip_prefix("SET ").and_then(|rest| rest.split(' ').next()) {
            assert_eq!(node.ask(&format!("PEXPIRETIME {key}; DEL {key}")), redis.ask(&format!("PEXPIRETIME {key}; DEL {key}")));
        }
    }
    for key in (0..4).map(|number| format!("{tag}h{number}")) {
        assert_eq!(
            redis_data::read_key(node, key.as_bytes()),
            redis_data::read_key(redis, key.as_bytes()),
            "seed {seed}: {key}"
        );
    }
}

/// The hashes of `fill`, with the number of their fields of each sort. The last is answered in pieces.
const HASHES: [(&str, usize); 3] = [("small", 2), ("large", 40), ("huge", 700)];
const FAR_MS: u64 = 4_000_000_000_123;

fn fields(sort: &str, count: usize, value: &str) -> String {
    (0..count).fold(format!("FIELDS {count}"), |words, number| format!("{words} {sort}{number}{value}"))
}

/// Writes hashes with fields that stay, that end far ahead, and that end in `life_ms`; and two hashes with only the last sort.
pub fn fill(client: &mut Redis, life_ms: u64) {
    let value = format!(" {}", "v".repeat(200));
    for (key, count) in HASHES {
        for (sort, ending) in [("stays", "KEEPTTL"), ("far", &format!("PXAT {FAR_MS}")), ("soon", &format!("PX {life_ms}"))] {
            assert_eq!(client.ask(&format!("HSETEX {key} {ending} {}", fields(sort, count, &value))), "1");
        }
        assert_eq!(client.ask(&format!("PEXPIREAT {key} {}", FAR_MS + 1)), "1");
    }
    for (key, count) in [("ends", 2), ("ends-large", 40)] {
        assert_eq!(client.ask(&format!("HSETEX {key} PX {life_ms} {}", fields("soon", count, &value))), "1");
    }
}

/// Waits until the short deadlines of `fill` have passed, and checks that exactly the other fields are left.
pub fn expect_rest(client: &mut Redis) {
    until(|| client.ask("EXISTS ends; EXISTS ends-large") == "0; 0");
    assert_eq!(client.ask("TYPE ends; HLEN ends-large; DBSIZE"), "none; 0; 3");
    for (key, count) in HASHES {
        let answers = client.ask(&format!("HLEN {key}; PEXPIRETIME {key}; HPEXPIRETIME {key} FIELDS 3 stays1 far1 soon1"));
        assert_eq!(answers, format!("{}; {}; -1 {FAR_MS} -2", 2 * count, FAR_MS + 1), "{key}");
        let all = client.value(&[b"HGETALL", key.as_bytes()]).into_list();
        assert!(all.len() == 4 * count && !all.iter().map(Value::bytes).any(|text| text.starts_with(b"soon")), "{key}");
    }
}

/// Changes a field of each hash and changes it back, so that replicas and logs get changes that build on a purged hash.
pub fn stir(client: &mut Redis) {
    for (key, _) in HASHES {
        let commands = format!("HPERSIST {key} FIELDS 1 far1; HPEXPIREAT {key} {FAR_MS} FIELDS 1 far1; HSET {key} soon0 x");
        assert_eq!(client.ask(&format!("{commands}; HGETDEL {key} FIELDS 1 soon0")), "1; 1; 1; x");
    }
}
