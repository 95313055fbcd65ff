//! Seeded random pipelines get the same bytes from four cores as from one, however the cores share their work.
//!
//! `SEED=n` repeats one pipeline.
//!
//! Lives here: the pipelines and their comparison. Not here: several clients at once (`histories`), Redis' own answers (`differential`).

use std::io::{Read, Write};

use support::node::Node;
use support::random::Random;

use super::start;
use crate::disk::folder::{Site, array};

/// In a command, `$s`, `$l`, `$z` and `$h` stand for a key of that type, `$a` for one of any type, `$d` for a database and `$v` for a digit.
const COMMANDS: &str = "\
    SET $s $v; GET $a; INCR $s; MSET $s 1 $s 2; MGET $a $a; MSETNX $s 1 $s 2; DEL $a $a; EXISTS $a $a; TOUCH $a $a; BITOP OR $s $s $s; \
    RPUSH $l $v; LRANGE $l 0 -1; LMOVE $l $l LEFT RIGHT; SORT $l GET s* STORE $l; HSET $h f $v; \
    BLPOP $l $l 0.001; BLPOP $l 0.001; BRPOPLPUSH $l $l 0.001; XREAD BLOCK 1 STREAMS x y 0 0; \
    ZADD $z $v m$v; ZUNIONSTORE $z 2 $z $z; ZUNION 2 $z $z WITHSCORES; \
    RENAME $a $a; COPY $a $a; COPY $a $a DB 1; MOVE $a $d; SELECT $d; SWAPDB 0 1; \
    MULTI; MULTI; EXEC; EXEC; EXEC; DISCARD; WATCH $a $a; UNWATCH; \
    DBSIZE; KEYS $a; SCAN 0 MATCH no COUNT 1000; FLUSHDB; FLUSHALL; PUBLISH c $v; PUBSUB NUMPAT; UNSUBSCRIBE; \
    EVAL return({redis.call('exists',KEYS[1]),redis.call('del',KEYS[2])}) 2 $a $a; EVAL return(redis.call('exists',ARGV[1])) 0 $a; \
    CLIENT REPLY SKIP; CLIENT REPLY OFF; CLIENT REPLY ON; CLIENT SETNAME x; CLIENT TRACKING ON; CLIENT PAUSE 0; RESET";
const PIPELINES_COUNT: u64 = 300;
const COMMANDS_COUNT: usize = 14;

fn pipeline(seed: u64) -> Vec<String> {
    let (mut random, forms) = (Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1), COMMANDS.split("; ").collect::<Vec<_>>());
    (0..COMMANDS_COUNT).map(|_| fill_in(random.pick(&forms), &mut random)).collect()
}

fn fill_in(form: &str, random: &mut Random) -> String {
    let mut pieces = form.split('$');
    let mut command = pieces.next().unwrap().to_string();
    for (kind, rest) in pieces.map(|piece| piece.split_at(1)) {
        command += &match kind {
            "d" => random.below(2).to_string(),
            "v" => random.below(9).to_string(),
            "a" => format!("{}{}", random.pick(&["s", "l", "z", "h"]), random.below(3)),
            _ => format!("{kind}{}", random.below(3)),
        };
        command += rest;
    }
    command
}

fn answers(server: &Node, commands: &[String]) -> String {
    let ending = ["DISCARD", "CLIENT REPLY ON", "RESET", "ECHO end"];
    let commands = ["FLUSHALL"].into_iter().chain(commands.iter().map(String::as_str)).chain(ending);
    let (mut client, mut bytes, mut piece) = (server.connect(), Vec::new(), [0; 4096]);
    client.stream.write_all(commands.map(array).collect::<String>().as_bytes()).unwrap();
    while !bytes.ends_with(b"\r\nend\r\n") {
        let length = client.stream.read(&mut piece).unwrap();
        assert!(length > 0, "closed after {:?}", String::from_utf8_lossy(&bytes));
        bytes.extend_from_slice(&piece[..length]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn compare(several: &Node, first_seed: u64) {
    let (one, given) = (start("--cores 1"), std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().unwrap()));
    for seed in given.map_or(first_seed..first_seed + PIPELINES_COUNT, |seed| seed..seed + 1) {
        let commands = pipeline(seed);
        assert_eq!(answers(several, &commands), answers(&one, &commands), "SEED={seed}: {commands:?}");
    }
}

#[test]
#[ignore = "slow"]
fn four_cores_answer_a_pipeline_as_one_does() {
    let ways = ["--crossing borrow", "--crossing read", "--crossing hop", "--io epoll"];
    for (index, way) in ways.into_iter().enumerate() {
        compare(&start(&format!("--cores 4 {way}")), index as u64 * PIPELINES_COUNT);
    }
}

#[test]
#[ignore = "slow"]
fn four_cores_with_a_log_answer_a_pipeline_as_one_does() {
    let site = Site::new();
    compare(&site.start("--cores 4 --durability everysec").server, 10_000);
}
