//! Single cases of a shard and its disk that random commands meet too rarely.
//!
//! Lives here: these cases. Not here: the laws (`mod`).

use std::path::Path;

use pbcache::call::databases::{Databases, Properties};
use pbcache::command::{Command, Value, Verb};
use pbcache::engine::{DISK_FAILED, Merge};
use pbcache::key::Key;
use pbcache::routing::Place;
use pbcache::shard::{LoadError, Saver, Shard};
use pbcache::storage::{Log, Reader, Record, SnapshotWriter};
use pbcache::time::Exptime;
use pbcache::version::Version;

use super::commands;
use super::node::{Node, START, Setup, State, ask, state};
use crate::Random;
use crate::disk::SimulatedDisk;

fn fill(node: &mut Node, database: u8, count: usize, value_bytes: usize) {
    for number in 0..count {
        assert_eq!(node.ask_in(database, &format!("SET k{number} {}", "v".repeat(value_bytes))), "+OK");
    }
    node.sync();
}

/// A command that makes a list of 100 KB.
fn long_list(key: &str) -> String {
    format!("RPUSH {key}{}", (0..1000).map(|number| format!(" {number:x<100}")).collect::<Vec<_>>().concat())
}

fn with_queue() -> Setup {
    let databases = Databases::with([(1, Properties { is_together: true, is_kept: true })]);
    Setup { databases: Box::leak(Box::new(databases)), ..Setup::default() }
}

/// The place of that queue.
const QUEUE: u8 = 129;

/// Saves a shard, with `between` behind each slice, and loads another one from the file.
pub(super) fn saved(shard: &mut Shard, mut saver: Saver, mut between: impl FnMut(&mut Shard)) -> Shard {
    let (setup, path, mut files) = (Setup::default(), Path::new("snapshot/0"), SimulatedDisk::new(1));
    let mut writer = SnapshotWriter::new(path, setup.origin, 1);
    while !saver.step(shard, START, 1, &mut |record| writer.append(&record)) {
        between(shard);
    }
    writer.finish(shard.engine.clock());
    while let Some(mut ask) = writer.poll() {
        let outcome = files.obey(&mut ask);
        writer.handle(ask, outcome);
    }
    let reader = Reader::snapshot(&mut files, path).unwrap();
    setup.read(&mut files, vec![reader], &[], START).unwrap().0
}

#[test]
fn only_replies_about_unsynced_keys_wait() {
    let mut node = Node::new(Setup::default());
    fill(&mut node, 0, 3, 1);
    let mut waits = |line| (node.ask(line), node.shard.engine.take_shown()).1 > 0;
    let lines = ["SET k0 new", "DEL k1", "STRLEN k0", "STRLEN k1", "STRLEN k2", "STRLEN absent", "DEL absent"];
    assert_eq!(lines.map(&mut waits), [true, true, true, true, false, false, false]);
}

#[test]
fn a_collection_outlives_an_end_that_was_moved_and_no_other() {
    let mut node = Node::new(Setup::default());
    for key in ["moved", "ended"] {
        node.ask(&long_list(key));
        node.ask(&format!("PEXPIRE {key} 5000"));
    }
    node.sync();
    node.ask("PEXPIRE moved 60000");
    node.power_cycle(10_000);
    assert_eq!([node.ask("LLEN moved"), node.ask("LLEN ended")], [":1000", ":0"]);
}

#[test]
fn a_change_in_a_long_list_costs_its_own_length_also_through_a_loan() {
    let mut node = Node::new(Setup::default());
    node.ask(&long_list("l0"));
    node.power_cycle(0);
    node.ask("LPOP l0");
    let images = commands::lend(&mut node.shard, node.now);
    commands::give_back(&mut node.shard, images, &["LMOVE l0 l1 LEFT LEFT".into(), "PEXPIRE l0 900000".into()], node.now);
    node.sync();
    assert!(node.disk.storage().status().appended_bytes < 1000);
    let before = node.state();
    node.power_cycle(0);
    assert_eq!((node.state(), node.ask("LLEN l0")), (before, ":998".into()));
}

#[test]
fn a_planned_flush_takes_effect_once_even_while_the_node_is_down() {
    let mut node = Node::new(Setup::default());
    fill(&mut node, 0, 3, 1);
    node.shard.engine.flush(node.now.plus_ms(60_000));
    node.clean_all();
    node.power_cycle(1000);
    assert_eq!(node.state().len(), 3);
    node.power_cycle(60_000);
    node.ask("SET later v");
    node.power_cycle(0);
    assert_eq!(node.state().into_keys().collect::<Vec<_>>(), ["later"]);
}

#[test]
fn the_flush_of_a_core_whose_clock_is_ahead_spares_the_keys_of_others() {
    let (mut files, mut expected) = (SimulatedDisk::new(1), State::new());
    for core in 0..3 {
        let mut node = Node::on(Setup::default().on_core(core, 3), files);
        node.shard.engine.observe(Version::first_at(START.plus_ms(u64::from(core % 2) * 9000)));
        for prefix in ["flushed", "later"] {
            node.shard.engine.flush(node.now);
            for key in (0..30).map(|number| format!("{prefix}{number}")) {
                if matches!(node.shard.route(Key::new(key.as_bytes()).hash), Place::Here) {
                    node.ask(&format!("SET {key} v"));
                }
            }
            node.sync();
        }
        expected.extend(node.state());
        files = node.files;
    }
    let (mut shard, ..) = Setup::default().load(&mut files, 3, &[], START).unwrap();
    assert_eq!((expected.len(), state(&mut shard, START, &State::new())), (30, expected));
}

#[test]
#[ignore = "slow"]
fn items_that_a_smaller_memory_has_left_out_do_not_return_to_a_larger_one() {
    // The keys of the second case are more than a start remembers.
    for (count, key_bytes) in [(1500, 1000), (9500, 2000)] {
        let mut node = Node::new(Setup::default());
        for number in 0..count {
            node.ask(&format!("SET {number}{} v", "k".repeat(key_bytes)));
        }
        node.setup.memory_bytes = 1 << 20;
        node.power_cycle(0);
        let left = node.shard.engine.statistics().items_count;
        assert!((100..count).contains(&left));
        node.setup.memory_bytes = 32 << 20;
        node.power_cycle(0);
        assert!((left / 2..=left).contains(&node.shard.engine.statistics().items_count));
    }
}

#[test]
fn a_lone_node_keeps_strings_above_a_smaller_item_size() {
    let mut node = Node::new(Setup::default());
    fill(&mut node, 0, 1, 200_000);
    node.setup.item_bytes_max = 1024;
    node.power_cycle(0);
    assert_eq!(node.ask("STRLEN k0"), ":200000");
}

#[test]
fn a_touch_counts_as_a_change_without_a_log() {
    let mut shard = Setup::default().shard();
    ask(&mut shard, 0, "SET k v", START);
    shard.engine.execute(&Command { key: Key::new(b"k"), verb: Verb::Touch(Exptime::of_line(9)), value: Value::EMPTY }, START);
    assert_eq!(shard.engine.changes_count(), 2);
}

#[test]
fn a_full_node_that_may_not_evict_starts_with_all_items_or_not_at_all() {
    for (setup, database) in [(with_queue(), QUEUE), (Setup { eviction_disabled: true, ..Setup::default() }, 0)] {
        let mut node = Node::new(Setup { memory_bytes: 2 << 20, ..setup });
        let value = "v".repeat(1000);
        let count = (0..5000).take_while(|number| node.ask_in(database, &format!("SET k{number} {value}")) == "+OK").count();
        node.power_cycle(0);
        assert_eq!(node.state().len(), count);
        let error = Setup { memory_bytes: 1 << 20, ..setup }.load(&mut node.files, 1, &[], node.now).err().unwrap();
        assert_eq!(matches!(error, LoadError::KeptTooLarge { .. }), database == QUEUE);
        assert!(error.to_string().ends_with("raise --memory_size"));
    }
}

#[test]
fn a_database_that_becomes_a_queue_moves_to_its_new_place() {
    let mut node = Node::new(Setup::default());
    node.ask_in(1, "SET flushed v");
    node.shard.engine.flush(node.now);
    node.ask_in(1, &long_list("jobs"));
    node.sync();
    node.ask_in(1, "LPOP jobs");
    fill(&mut node, 1, 20, 1);
    let mut found = [0, 1].map(|core| {
        let (mut shard, loaded, _) = with_queue().on_core(core, 2).load(&mut node.files, 1, &[(1, QUEUE)], node.now).unwrap();
        (loaded.items, ask(&mut shard, QUEUE, "LLEN jobs", node.now).unwrap())
    });
    found.sort();
    assert_eq!(found, [(0, ":0".into()), (21, ":999".into())]);
}

#[test]
fn stops_in_the_middle_of_cleaning_leave_no_item_twice() {
    let mut node = Node::new(Setup::default());
    fill(&mut node, 0, 300, 10);
    let records_count = |node: &mut Node| {
        let (mut reader, mut count) = (Reader::log(&mut node.files, Path::new("log"), 1, 0).unwrap(), 0);
        while let Some(records) = reader.next(&mut node.files).unwrap() {
            count += records.filter(|record| matches!(record, Record::Item { .. })).count();
        }
        count
    };
    node.disk.storage_mut().hold_files(true);
    node.disk.storage_mut().clean_all();
    node.turn_until(|node| node.disk.storage().status().cleaned_files_count > 0 && node.disk.storage().is_settled());
    assert!(records_count(&mut node) > 300);
    node.power_cycle(0);
    node.clean_all();
    assert_eq!(records_count(&mut node), 300);
}

#[test]
fn writes_wait_for_a_slow_disk_and_reads_do_not() {
    let mut node = Node::new(Setup::default());
    let line = format!("SET k {}", "v".repeat(10_000));
    assert!((0..1000).any(|_| {
        node.turn(0);
        ask(&mut node.shard, 0, &line, node.now).is_none()
    }));
    assert!(node.shard.engine.waits_for_disk());
    assert_eq!(ask(&mut node.shard, 0, "STRLEN k", node.now).unwrap(), ":10000");
    assert_eq!(node.ask(&line), "+OK");
}

#[test]
fn a_log_at_its_bound_takes_deletes_and_then_all_writes_again() {
    let mut node = Node::new(Setup { disk_bytes: 512 << 10, ..Setup::default() });
    let mut set = |number| (node.ask(&format!("SET k{number} {}", "v".repeat(2000))), node.turn(u64::MAX)).0;
    let count = (0..1000).position(|number| set(number).contains(DISK_FAILED)).unwrap();
    assert!(node.ask("PEXPIRE k0 9000").contains(DISK_FAILED) && !node.shard.engine.has_disk_failed());
    assert!(node.shard.engine.may_remove().is_ok() && node.shard.engine.may_write().is_err());
    (1..count).for_each(|number| assert_eq!(node.ask(&format!("DEL k{number}")), ":1"));
    node.sync();
    assert_eq!(node.ask("SET later v"), "+OK");
    node.power_cycle(0);
    assert_eq!(node.state().into_keys().collect::<Vec<_>>(), ["k0", "later"]);
}

#[test]
fn cleaning_keeps_up_with_changes_in_long_lists_and_then_rests() {
    let mut node = Node::new(Setup::default());
    (0..4).for_each(|number| _ = node.ask(&long_list(&format!("l{number}"))));
    for number in 0..4000 {
        node.ask(&format!("LSET l{} 5 {number:x<1000}", number % 4));
        node.turn(u64::MAX);
        assert!(node.disk.storage().status().log_bytes < 2 << 20);
    }
    node.turn_until(|node| node.disk.is_idle(&node.shard));
    let before = node.state();
    node.power_cycle(0);
    assert_eq!(node.state(), before);
}

#[test]
fn after_a_failed_sync_writes_are_refused_until_a_new_log_has_everything() {
    let (mut node, mut random) = (Node::new(Setup::default()), Random(1));
    node.ask(&long_list("l0"));
    fill(&mut node, 0, 500, 100);
    node.files.failing_syncs = 1;
    node.disk.set_mode(&mut node.shard, pbcache::storage::Syncing::EverySecond);
    node.ask("SET unsynced v");
    let position = node.shard.engine.journal_position();
    node.turn_until(|node| node.shard.engine.has_disk_failed());
    assert!(node.ask("DEL k0").contains(DISK_FAILED));
    assert_eq!((node.ask("STRLEN k0"), node.shard.engine.refused_writes_count()), (":100".into(), 1));
    node.setup.origin.generation = 2;
    node.disk.replace_log(&mut node.shard, Log::create(node.setup.log_options(node.now)));
    node.disk.set_named(&mut node.shard, false);
    for _ in 0..30 {
        node.ask("LPOP l0");
        commands::write(&mut node.shard, &mut random, node.now);
        node.turn(u64::MAX);
    }
    node.sync();
    assert!(node.shard.engine.durable_position() < position);
    node.disk.set_named(&mut node.shard, true);
    assert!(node.shard.engine.durable_position() >= position);
    let before = node.state();
    node.power_cycle(0);
    assert!(super::differences(&before, &node.state(), node.now).is_empty());
}

#[test]
fn tombstones_and_the_fences_that_they_leave_survive() {
    let mut node = Node::new(Setup { has_tombstones: true, ..Setup::default() });
    fill(&mut node, 0, 2, 1);
    let mut other = node.setup.load(&mut node.files, 1, &[], node.now).unwrap().0;
    node.ask("DEL k0");
    assert!(node.shard.engine.invalidate_through(&Key::new(b"k1"), Version::MAX, node.now));
    for down_ms in [0, 700_000, 0] {
        node.power_cycle(down_ms);
        let deleted = other.engine.copy_of(&Key::new(b"k0"), node.now).unwrap();
        assert!(matches!(node.shard.engine.merge(&deleted, node.now), Merge::Kept { .. }) && node.state().is_empty());
        node.clean_all();
    }
}

#[test]
fn a_snapshot_has_each_key_as_it_was_at_some_moment() {
    for seed in 0..4 {
        let (mut shard, mut random) = (Setup::default().shard(), Random(seed));
        (0..300).for_each(|_| commands::write(&mut shard, &mut random, START));
        ask(&mut shard, 0, &long_list("jobs"), START);
        let (mut moments, saver) = (vec![state(&mut shard, START, &State::new())], Saver::snapshot(&mut shard));
        let mut copy = saved(&mut shard, saver, |shard| {
            ask(shard, 0, "LMOVE jobs jobs LEFT RIGHT", START);
            (0..4).for_each(|_| commands::write(shard, &mut random, START));
            moments.push(state(shard, START, moments.last().unwrap()));
        });
        let found = state(&mut copy, START, &State::new());
        for key in found.keys().chain(moments[0].keys()) {
            assert!(moments.iter().any(|moment| moment.get(key) == found.get(key)), "seed {seed}: {key}");
        }
        assert!(!shard.engine.follows_changes());
    }
}

#[test]
fn pouring_moves_every_item_and_frees_the_memory_on_the_way() {
    let (mut shard, mut random) = (Setup::default().shard(), Random(5));
    (0..500).for_each(|_| commands::write(&mut shard, &mut random, START));
    for number in 0..200 {
        ask(&mut shard, 0, &format!("SET many{number} {}", "v".repeat(number * 600 + 1)), START);
    }
    ask(&mut shard, 0, &long_list("jobs"), START);
    let (before, saver) = (state(&mut shard, START, &State::new()), Saver::pouring(&mut shard));
    let mut successor = saved(&mut shard, saver, |_| {});
    shard.engine.verify();
    let left = shard.engine.statistics();
    assert!(left.items_count == 0 && left.segment_bytes < 5 << 20, "{left:?}");
    assert_eq!(state(&mut successor, START, &State::new()), before);
}
