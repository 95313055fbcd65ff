//! Stories of clients that read streams, which hold for a lone node and for a ring alike.
//!
//! Lives here: the stories. Not here: the nodes (`node/streams`, `cluster/streams`).

use crate::redis::Redis;
use crate::wait::until;

/// Keys enough that some lie on each core and node.
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Tells all stories. Clients wait at the first node, and others write at the second.
pub fn tell(node: &str, other: &str) {
    for key in KEYS {
        readers_get_what_is_added_behind_their_ids(node, other, key);
        consumers_get_an_entry_each_in_their_order(node, other, key);
        only_consumers_hear_that_their_stream_has_gone(node, other, key);
    }
    several_streams_are_read_at_once(node, other);
}

fn readers_get_what_is_added_behind_their_ids(node: &str, other: &str, key: &str) {
    let mut writer = Redis::connect(other);
    let mut first = Redis::waiting(node, &format!("XREAD BLOCK 0 STREAMS {key} $"));
    assert_eq!(writer.ask(&format!("XADD {key} 1 f one")), "1-0");
    assert_eq!(first.answer(), format!("{key} 1-0 f one"));
    let [mut late, mut near, mut far] =
        ["$", "1", "2"].map(|id| Redis::waiting(node, &format!("XREAD BLOCK 0 STREAMS {key} {id}")));
    assert_eq!(writer.ask(&format!("XADD {key} 2 f two")), "2-0");
    assert_eq!([late.answer(), near.answer()], [0, 1].map(|_| format!("{key} 2-0 f two")));
    assert_eq!(writer.ask(&format!("XADD {key} 3 f three")), "3-0");
    assert_eq!(far.answer(), format!("{key} 3-0 f three"));
    assert_eq!(first.ask(&format!("XREAD BLOCK 5 STREAMS {key} $; DEL {key}")), "nil; 1");
}

fn consumers_get_an_entry_each_in_their_order(node: &str, other: &str, key: &str) {
    let mut writer = Redis::connect(other);
    assert_eq!(writer.ask(&format!("XGROUP CREATE {key} g $ MKSTREAM; XGROUP CREATE {key} h $")), "OK; OK");
    let wait = |names: &str| Redis::waiting(node, &format!("XREADGROUP GROUP {names} COUNT 1 BLOCK 0 STREAMS {key} >"));
    let [gone, mut first, mut second, mut beside] = ["g gone", "g first", "g second", "h beside"].map(wait);
    assert_eq!(gone.leave(), "closed");
    assert!(writer.ask(&format!("XINFO GROUPS {key}")).starts_with("name g consumers 3 pending 0"));
    assert_eq!(writer.ask(&format!("XADD {key} 1 f one; XADD {key} 2 f two")), "1-0; 2-0");
    let [one, two] = ["1-0 f one", "2-0 f two"].map(|entry| format!("{key} {entry}"));
    assert_eq!([first.answer(), second.answer(), beside.answer()], [&*one, &*two, &*one]);
    assert_eq!(writer.ask(&format!("XPENDING {key} g")), "2 1-0 2-0 first 1 second 1");
    assert_eq!(first.ask(&format!("XREADGROUP GROUP g first BLOCK 5 STREAMS {key} >; DEL {key}")), "nil; 1");
}

fn only_consumers_hear_that_their_stream_has_gone(node: &str, other: &str, key: &str) {
    let (mut writer, mut reader) = (Redis::connect(other), Redis::waiting(node, &format!("XREAD BLOCK 0 STREAMS {key} $")));
    for (end, code) in
        [("XGROUP DESTROY # g", "NOGROUP"), ("PEXPIRE # 1", "NOGROUP"), ("DEL #", "NOGROUP"), ("SET # v", "WRONGTYPE")]
    {
        assert_eq!(writer.ask(&format!("XGROUP CREATE {key} g $ MKSTREAM")), "OK");
        let mut consumer = Redis::waiting(node, &format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {key} >"));
        writer.ask(&end.replace('#', key));
        assert!(consumer.answer().starts_with(code), "{end}");
    }
    assert_eq!(writer.ask(&format!("DEL {key}; XADD {key} 1 f one")), "1; 1-0");
    assert_eq!(reader.answer(), format!("{key} 1-0 f one"));
    assert_eq!(writer.ask(&format!("DEL {key}")), "1");
}

fn several_streams_are_read_at_once(node: &str, other: &str) {
    let (mut writer, all) = (Redis::connect(other), KEYS.join(" "));
    let mut reader = Redis::waiting(node, &format!("XREAD BLOCK 0 STREAMS {all} $ $ $ $ $ $"));
    assert_eq!(writer.ask("XADD e 1 f one"), "1-0");
    assert_eq!(reader.answer(), "e 1-0 f one");
    // Longer than a value that nodes pass each other whole.
    let long = "v".repeat(100_000);
    (1..=20).for_each(|id| assert_eq!(writer.ask(&format!("XADD b {id} f {long}")), format!("{id}-0")));
    assert_eq!(writer.ask("XADD b 21 f last"), "21-0");
    assert_eq!(reader.ask(&format!("XREAD STREAMS {all} 0 20 0 0 0 0")), "b 21-0 f last e 1-0 f one");
    assert_eq!(reader.ask("XREAD STREAMS b 0").matches(&long).count(), 20);
    let group_read = format!("XREADGROUP GROUP g c COUNT 1 STREAMS {all} > > > > > >");
    for key in KEYS {
        assert!(reader.ask(&group_read).starts_with(&format!("NOGROUP No such key '{key}'")));
        assert_eq!(writer.ask(&format!("XGROUP CREATE {key} g {} MKSTREAM", if key == "b" { 20 } else { 0 })), "OK");
    }
    reader.ask("HELLO 3");
    assert_eq!(reader.ask(&group_read), "b 21-0 f last e 1-0 f one");
    assert_eq!(reader.ask(&group_read), "");
}

/// Many clients wait for one key, and a third of them leaves. A write serves all readers and one consumer.
pub fn a_crowd_waits(node: &str, other: &str, count: usize) {
    let mut writer = Redis::connect(other);
    assert_eq!(writer.ask("XGROUP CREATE crowd g $ MKSTREAM"), "OK");
    let lines = ["XREAD BLOCK 0 STREAMS crowd 0", "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS crowd >"];
    let wait = |line: &str| {
        let mut client = Redis::connect(node);
        client.send(line);
        client
    };
    let [mut readers, mut consumers, leaving] =
        [0, 1, 1].map(|line| (0..count / 3).map(|_| wait(lines[line])).collect::<Vec<_>>());
    let mut watcher = Redis::connect(node);
    let mut await_blocked =
        |count: usize| until(|| watcher.ask("INFO clients").contains(&format!("blocked_clients:{count}\r")));
    await_blocked(count / 3 * 3);
    drop(leaving);
    await_blocked(count / 3 * 2);
    assert_eq!(writer.ask("XADD crowd 1 f v"), "1-0");
    readers.iter_mut().for_each(|reader| assert_eq!(reader.answer(), "crowd 1-0 f v"));
    await_blocked(count / 3 - 1);
    (2..=count / 3).for_each(|id| _ = writer.ask(&format!("XADD crowd {id} f v")));
    let answers: std::collections::HashSet<String> = consumers.iter_mut().map(Redis::answer).collect();
    assert!(answers.len() == count / 3 && answers.iter().all(|answer| answer.starts_with("crowd ")));
}
