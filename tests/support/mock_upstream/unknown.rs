//! Requests on keys that only the source has, for a lone node and a ring alike. The prefix `u:` takes writes.
//!
//! Lives here: these requests, and what the source has after them. Not here: the nodes (`node::upstream_writes`, `cluster::upstream_writes`).

use std::time::{Duration, Instant};

use super::MockUpstream;

/// Sends commands over a new connection, and gives the lines of all answers with spaces between them.
pub type Say<'a> = &'a mut dyn FnMut(&[&str]) -> String;

/// Commands, a part of their answers, and the values of `A`, `B` and `N` afterwards. At first the source has 41 as `A`, 7 as `B`, and no `N`.
type Case = (&'static str, &'static str, [Option<&'static str>; 3]);

const UNCHANGED: [Option<&str>; 3] = [Some("41"), Some("7"), None];
const REFUSED: &str = "UPSTREAM may have a key that is not cached";

#[rustfmt::skip]
const CASES: [Case; 19] = [
    ("MULTI|INCR <A>|INCR <B>|GET <N>|INCR <N>|EXEC", "*4 :42 :8 $-1 :1", [Some("42"), Some("8"), Some("1")]),
    ("MULTI|SET <A> 0 NX|EXEC", "*1 $-1", UNCHANGED),
    ("WATCH other|MULTI|APPEND <A> 0|EXEC", "*1 :3", [Some("410"), Some("7"), None]),
    ("EVAL return(redis.call('incr',KEYS[1])) 1 <A>", ":42", [Some("42"), Some("7"), None]),
    ("EVAL return(redis.call('set',KEYS[2],redis.call('get',KEYS[1])+1)) 2 <A> <B>", "+OK", [Some("41"), Some("42"), None]),
    ("EVAL redis.call('del',KEYS[1],KEYS[2]);return(redis.call('incr',KEYS[2])) 2 <A> <B>", ":1", [None, Some("1"), None]),
    ("MSETNX <N> 0 <B> 0", ":0", UNCHANGED),
    ("MSETEX 2 <N> 0 <B> 0 NX", ":0", UNCHANGED),
    ("MSETEX 2 <A> 1 <B> 2 XX", ":1", [Some("1"), Some("2"), None]),
    ("SET <A> 0 IFNE 41|SET <B> 8 IFEQ 7", "$-1 +OK", [Some("41"), Some("8"), None]),
    ("MULTI|SET <A> 0 IFNE 41|DELEX <B> IFEQ 7|EXEC", "*2 $-1 :1", [Some("41"), None, None]),
    ("DELIFEQ <A> 41|INCREX <B>", ":1 *2 :8 :1", [None, Some("8"), None]),
    ("EVAL return(redis.call('set',ARGV[1],0,'IFNE',41)) 0 <A>", REFUSED, UNCHANGED),
    ("SELECT 1|SET <A> 0|MULTI|MOVE <A> 0|EXEC", REFUSED, UNCHANGED),
    ("RENAME <A> <B>", "+OK", [None, Some("41"), None]),
    ("RENAMENX <A> <B>", ":0", UNCHANGED),
    ("EVAL return(redis.call('incr',ARGV[1])) 0 <A>", REFUSED, UNCHANGED),
    ("EVAL return(redis.call('msetnx',ARGV[1],0,ARGV[2],0)) 0 <A> <B>", REFUSED, UNCHANGED),
    ("SELECT 1|SET <A> 0|MOVE <A> 0", REFUSED, UNCHANGED),
];

pub fn check(source: &MockUpstream, say: Say<'_>) {
    let mut number = 0;
    for tag in ["", "{tag}"] {
        for (commands, answer, values) in CASES {
            let names = insist(source, say, (&mut number, tag), (commands, answer), |_| {});
            let start = Instant::now();
            while names.each_ref().map(|name| source.value(name)) != values.map(|value| value.map(String::from)) {
                assert!(start.elapsed() < Duration::from_secs(30), "{commands} with {names:?}");
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        // The status 400 concerns one key, so the source does not count as away.
        let failing = |names: &[String; 3]| source.fail_key(&names[0], Some(400));
        let commands = "MULTI|SET <N> 1|INCR <A>|EXEC|EXISTS <N>";
        insist(source, say, (&mut number, tag), (commands, "try again later :0"), failing);
        let names = insist(source, say, (&mut number, tag), ("MULTI|MSET <A> 1 <B> 2|DEL <N>|EXEC", "*2 +OK :0"), |_| {});
        assert_eq!(names.each_ref().map(|name| source.count("GET", name)), [0, 0, 1], "only the delete loads its key");
    }
}

/// Repeats a case with new keys while an overloaded ring fails it. Gives the names of the keys.
fn insist(
    source: &MockUpstream,
    say: Say<'_>,
    (number, tag): (&mut usize, &str),
    (commands, answer): (&str, &str),
    prepare: impl Fn(&[String; 3]),
) -> [String; 3] {
    let mut said = String::new();
    for _ in 0..20 {
        *number += 1;
        let names = ["a", "b", "n"].map(|name| format!("u:{tag}{name}{number}"));
        source.put(&names[0], "41");
        source.put(&names[1], "7");
        prepare(&names);
        let commands = commands.replace("<A>", &names[0]).replace("<B>", &names[1]).replace("<N>", &names[2]);
        said = say(&commands.split('|').collect::<Vec<_>>());
        if said.contains(answer) {
            return names;
        }
        let troubles = ["went away", "could be reached", "did not confirm", "TRYAGAIN", "in part", "UPSTREAMAWAY", REFUSED];
        assert!(troubles.iter().any(|trouble| said.contains(trouble)), "{commands}: {said}");
        std::thread::sleep(Duration::from_millis(500));
    }
    panic!("{commands}: {said}");
}
