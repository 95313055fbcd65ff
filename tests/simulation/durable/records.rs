//! Deleted records on a lone shard whose sweep has not come to its end: a running node leaves that to chance.
//!
//! Lives here: these cases. Not here: rings (`records`).

use std::path::Path;

use pbcache::shard::Saver;
use pbcache::storage::{Reader, Record};

use super::node::{Node, START, Setup, State, ask, state};
use super::stories::saved;

/// More than a few ticks sweep.
const KEYS_COUNT: u64 = 3000;

/// A shard whose record `r` was just deleted, and written again. Returns what it holds too.
fn with_deleted_record() -> (Node, State) {
    let mut node = Node::new(Setup::default());
    (0..KEYS_COUNT).for_each(|number| _ = node.ask(&format!("SET {{r}}:{number} old")));
    node.ask(&format!("RPUSH {{r}}:list{}", " element".repeat(10_000)));
    node.ask("MSET r old {s}:0 other");
    node.sync();
    assert_eq!([node.ask("RECORD DEL r"), node.ask("SET {r}:0 new")], ["+OK", "+OK"]);
    let state = node.state();
    assert_eq!(state.keys().collect::<Vec<_>>(), ["{r}:0", "{s}:0"]);
    (node, state)
}

#[test]
fn a_record_stays_gone_when_the_power_fails_during_its_sweep() {
    let (mut node, before) = with_deleted_record();
    for _ in 0..2 {
        node.power_cycle(10);
        assert!(node.shard.engine.statistics().items_count > KEYS_COUNT / 10, "the sweep was too fast for this test");
        assert_eq!(node.state(), before);
    }
    node.clean_all();
    node.power_cycle(10);
    assert_eq!(node.state(), before);
}

/// These bytes never change.
#[test]
fn the_log_has_a_deleted_record_as_a_note() {
    let (mut node, _) = with_deleted_record();
    node.sync();
    let (mut reader, mut notes) = (Reader::log(&mut node.files, Path::new("log"), 1, 0).unwrap(), Vec::new());
    while let Some(records) = reader.next(&mut node.files).unwrap() {
        for record in records {
            if let Record::Note { topic: 5, bytes, .. } = record {
                notes.push(bytes.to_vec());
            }
        }
    }
    assert_eq!(notes, [b"\x00\x7f\xff\x00\xf0{r}"]);
}

#[test]
fn no_snapshot_or_memory_file_has_an_unswept_key() {
    for saver in [Saver::snapshot, Saver::pouring] {
        let (mut node, before) = with_deleted_record();
        let saver = saver(&mut node.shard);
        let mut loaded = saved(&mut node.shard, saver, |_| {});
        assert_eq!((loaded.engine.statistics().items_count, state(&mut loaded, START, &State::new())), (2, before));
    }
}

#[test]
fn a_miss_waits_until_the_delete_is_on_disk() {
    let (mut node, _) = with_deleted_record();
    node.shard.engine.take_shown();
    assert_eq!(node.ask("STRLEN {r}:1"), ":0");
    assert!(node.shard.engine.take_shown() > node.shard.engine.durable_position());
}

#[test]
fn a_full_table_lets_deletes_wait_for_the_sweep() {
    let mut shard = Setup { memory_bytes: 4 << 20, ..Setup::default() }.shard();
    let delete = |number: usize| format!("RECORD DEL {number:0250}");
    let count = (0..10_000).take_while(|&number| ask(&mut shard, 0, &delete(number), START).is_some()).count();
    // A sixteenth of the memory, at 315 bytes each.
    assert_eq!(count, 833);
    (0..100).for_each(|_| _ = shard.engine.tick(START, 64));
    assert_eq!(ask(&mut shard, 0, &delete(count), START).as_deref(), Some("+OK"));
}

#[test]
fn a_delete_makes_room_where_nothing_is_evicted() {
    for has_tombstones in [false, true] {
        let mut node = Node::new(Setup { memory_bytes: 2 << 20, eviction_disabled: true, has_tombstones, ..Setup::default() });
        let value = "v".repeat(1000);
        let fill =
            |node: &mut Node| (0..).take_while(|number| node.ask(&format!("SET {{r}}:{number} {value}")) == "+OK").count();
        let count = fill(&mut node);
        assert_eq!(node.ask("RECORD DEL r"), "+OK");
        node.turn_until(|node| node.shard.engine.statistics().items_count == 0);
        assert!(2 * fill(&mut node) > count);
    }
}
