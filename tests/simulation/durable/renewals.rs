//! A new expiry of a long string is logged as a patch, and the string outlives the expiry of its copy.
//!
//! Lives here: the laws under many such writes, and single cases. Not here: the laws themselves (`mod`).

use pbcache::command::{Command, Value, Verb};
use pbcache::key::Key;
use pbcache::shard::Shard;
use pbcache::time::{Exptime, Timestamp};

use super::commands::pick;
use super::node::{Node, Setup, ask};
use super::run_on;
use crate::{Random, seeds};

const LINES: [&str; 10] = [
    "SET k V",
    "SET k V PX T",
    "PEXPIRE k T",
    "PEXPIRE k T",
    "PEXPIRE k T",
    "GETEX k PX T",
    "PERSIST k",
    "APPEND k e",
    "SETBIT k 9 1",
    "SET filler V",
];

fn write_session(shard: &mut Shard, random: &mut Random, now: Timestamp) {
    let key = format!("k{}", random.below(8));
    if random.below(8) == 0 {
        let verb = Verb::Touch(Exptime::of_line(random.below(3) as i64));
        shard.engine.execute(&Command { key: Key::new(key.as_bytes()), verb, value: Value::EMPTY }, now);
        return;
    }
    let word = |word: &str, random: &mut Random| match word {
        "k" => key.clone(),
        "T" => (1 + random.below(2500)).to_string(),
        "V" => random.below(10).to_string().repeat(pick(&[5000, 20_000, 110_000], random)),
        word => word.to_owned(),
    };
    let words: Vec<String> = pick(&LINES, random).split(' ').map(|pattern| word(pattern, random)).collect();
    ask(shard, 0, &words.join(" "), now);
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_while_long_strings_get_new_expiries() {
    for seed in seeds::sample(20) {
        let setup = Setup { may_rewrite: seed % 2 == 0, ..Setup::default() };
        run_on(setup, seed, write_session).unwrap_or_else(|breach| panic!("seed {seed}: {breach:?}"));
    }
}

/// Symptom: each EXPIRE of a session of 200 KB wrote it to the log. Cause: a patch could not move the expiry. Cure: renewable copies.
#[test]
fn a_session_that_is_renewed_is_logged_whole_once() {
    for renewals_per_turn in [1, 3] {
        let mut node = Node::new(Setup::default());
        node.ask(&format!("SET session {} EX 2", "s".repeat(200_000)));
        node.sync();
        let before = node.disk.storage().status().appended_bytes;
        for _ in 0..30 {
            (0..renewals_per_turn).for_each(|_| assert_eq!(node.ask("EXPIRE session 2"), ":1"));
            node.sync();
            node.now = node.now.plus_ms(1001);
        }
        assert!((200_000..210_000).contains(&(node.disk.storage().status().appended_bytes - before)));
        node.clean_all();
        assert_eq!(node.ask("EXPIRE session 60"), ":1");
        node.power_cycle(5000);
        assert_eq!(node.ask("STRLEN session"), ":200000");
        node.power_cycle(60_000);
        assert_eq!(node.ask("STRLEN session"), ":0");
    }
}

#[test]
fn renewed_strings_that_have_expired_take_no_memory_of_later_starts() {
    let mut node = Node::new(Setup { memory_bytes: 4 << 20, eviction_disabled: true, ..Setup::default() });
    for round in 0..12 {
        for number in 0..10 {
            assert_eq!(node.ask(&format!("SET s{round}:{number} {}", "s".repeat(200_000))), "+OK");
            assert_eq!(node.ask(&format!("EXPIRE s{round}:{number} 2")), ":1");
        }
        if round % 2 == 0 {
            node.power_cycle(3000);
        } else {
            node.sync();
            node.now = node.now.plus_ms(3000);
        }
        (0..10).for_each(|number| assert_eq!(node.ask(&format!("STRLEN s{round}:{number}")), ":0"));
    }
}
