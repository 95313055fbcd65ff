//! Single promises of a log: when it writes, how large it grows, and what it does on a disk that is full, slow or failing.

use pbcache::storage::{Action, Log, Position, Syncing, Trouble};
use pbcache::version::Version;

use super::store::{ORIGIN, Store, recover};
use super::{SimulatedDisk, small_options};
use crate::Random;

#[test]
fn with_always_a_turn_costs_one_write_which_later_turns_share() {
    let mut store = Store::small(Syncing::Always);
    store.set(9, 10);
    store.end_turn();
    for position in [1, 4] {
        let mut ask = store.log.poll(store.now).unwrap();
        assert!(matches!(ask.action, Action::Write { sync: true, .. }));
        for key in 0..3 {
            store.set(key, 10);
            store.end_turn();
            assert!(store.log.poll(store.now).is_none());
        }
        let result = store.disk.obey(&mut ask);
        store.log.handle(ask, result, store.now);
        assert_eq!(store.log.durable().0, Position(position));
    }
}

#[test]
fn with_everysec_a_turn_is_written_after_10_ms_and_synced_after_a_second() {
    let mut store = Store::small(Syncing::EverySecond);
    store.set(9, 10);
    for (ms, written, durable, wait_ms) in [(0, 0, 0, Some(10)), (9, 0, 0, Some(1)), (1, 1, 0, Some(990)), (990, 1, 1, None)] {
        store.pass(ms);
        assert_eq!(recover(&mut store.disk).unwrap().0.len(), written);
        assert_eq!((store.log.durable().0, store.log.deadline()), (Position(durable), wait_ms.map(|ms| store.now + ms)));
    }
    let before = store.log.status();
    store.pass(3_600_000);
    assert_eq!(store.log.status(), before);
}

#[test]
fn writes_wait_for_a_slow_disk() {
    let mut store = Store::small(Syncing::EverySecond);
    store.set(9, 10);
    store.end_turn();
    assert!(store.log.has_room(store.now + 2000) && !store.log.has_room(store.now + 2001));
    (0..50).for_each(|key| store.set(key, 1000));
    assert!(!store.log.has_room(store.now));
    store.pass(3000);
    assert!(store.log.has_room(store.now));
    assert!(store.log.status().delayed_syncs_count > 0);
}

/// Overwrites keys for as long as the log takes them. Returns the greatest size of the disk.
fn churn(store: &mut Store, keys_count: u64, writes_count: usize) -> u64 {
    let (mut random, mut peak_bytes) = (Random(store.clock), 0);
    for _ in 0..writes_count {
        if store.log.has_room(store.now) {
            store.set(random.below(keys_count) as u16, 1000);
        }
        store.log.set_live_bytes(store.live_bytes());
        store.end_turn();
        store.disk.settle(&mut store.log, store.now);
        peak_bytes = peak_bytes.max(store.disk.used_bytes());
    }
    store.settle();
    store.pass(1000);
    peak_bytes
}

/// Symptom: a busy node with `everysec` synced ten times for each file of its log. Cause: each cleaned file was released at once.
/// Cure: cleaned files wait for the syncs that end a file, while the log has room.
#[test]
fn cleaning_adds_no_syncs_to_a_log_with_room() {
    let mut store = Store::small(Syncing::EverySecond);
    churn(&mut store, 1000, 5000);
    let before = store.log.status();
    let peak_bytes = churn(&mut store, 1000, 5000);
    let after = store.log.status();
    let (files_count, syncs_count) =
        (after.cleaned_files_count - before.cleaned_files_count, after.syncs_count - before.syncs_count);
    assert!(files_count > 150 && syncs_count < files_count * 5 / 4, "{syncs_count} syncs for {files_count} files");
    assert!(peak_bytes < store.live_bytes() * 5 / 2, "{peak_bytes}");
    store.assert_durable();
}

#[test]
fn a_log_stays_within_its_bound_and_says_when_the_items_do_not_fit() {
    let mut options = small_options(ORIGIN, Syncing::Always, 1);
    options.disk_bytes = 1 << 20;
    let mut store = Store::new(options);
    assert!(churn(&mut store, 500, 4000) <= 1 << 20);
    assert_eq!(store.log.trouble(), None);
    assert!(churn(&mut store, 5000, 20_000) <= 1 << 20);
    assert!(store.log.trouble().unwrap().to_string().contains("raise --disk_size"));
    store.assert_durable();
    for (disk_bytes, has_room) in [(2 << 20, true), (1 << 20, false)] {
        store.log.set_disk_bytes(disk_bytes);
        assert_eq!(store.log.has_room(store.now), has_room);
    }
    (100..5000).for_each(|key| store.delete(key));
    churn(&mut store, 100, 10);
    assert!(store.log.has_room(store.now));
    assert!(store.disk.used_bytes() < 400 << 10);
    assert_eq!(store.log.status().log_bytes, store.disk.used_bytes());
    store.assert_durable();
}

/// Symptom: after a large delete, writes waited until the whole log was cleaned. Cause: the core's share of the disk fell at once,
/// below its dead bytes. Cure: the bound falls as files are released.
#[test]
fn writes_go_on_while_a_log_shrinks_to_a_lower_limit() {
    let mut store = Store::small(Syncing::EverySecond);
    churn(&mut store, 2000, 2000);
    (50..2000).for_each(|key| store.delete(key));
    store.log.set_live_bytes(store.live_bytes());
    store.log.end_turn(Version::from_bits(store.clock), store.now);
    store.disk.settle(&mut store.log, store.now);
    store.log.set_disk_bytes(512 << 10);
    assert!(store.disk.used_bytes() > 1 << 20);
    for key in 0..3000 {
        assert!(store.log.has_room(store.now), "write {key} waits");
        store.set(key % 50, 1000);
        store.end_turn();
        store.disk.settle(&mut store.log, store.now);
    }
    assert!(store.disk.used_bytes() <= 512 << 10);
    // The grace is over: items that do not fit meet the new limit.
    assert!(churn(&mut store, 5000, 20_000) <= 512 << 10);
    assert!(matches!(store.log.trouble(), Some(Trouble::Bound { .. })));
    store.assert_durable();
}

#[test]
fn an_idle_log_shrinks_to_a_lower_limit() {
    let mut store = Store::small(Syncing::Always);
    churn(&mut store, 500, 4000);
    assert!(store.disk.used_bytes() > 1000 << 10);
    store.log.set_disk_bytes(900 << 10);
    store.settle();
    assert!(store.disk.used_bytes() <= 900 << 10 && store.log.has_room(store.now));
    store.assert_durable();
}

/// Symptom: an almost empty log refused writes, since "the items do not fit". Cause: the round of cleaning left out the files
/// that were written after its start, and those of a long note that ended in the open file. Cure: the round covers both.
#[test]
fn a_long_value_that_is_dead_before_it_is_written_does_not_fill_the_log() {
    for (key, length) in [0, 9].into_iter().flat_map(|key| (300..1500).step_by(130).map(move |kib| (key, kib << 10))) {
        let mut options = small_options(ORIGIN, Syncing::EverySecond, 1);
        options.disk_bytes = 12 * options.file_bytes;
        let mut store = Store::new(options);
        store.set(key, length);
        store.delete(key);
        store.log.set_live_bytes(0);
        store.settle();
        store.pass(1000);
        assert_eq!((store.log.trouble(), store.log.has_room(store.now)), (None, true), "key {key}, {length} bytes");
        store.assert_durable();
    }
}

#[test]
fn long_notes_that_do_not_fit_end_the_cleaning_with_a_refusal() {
    let mut options = small_options(ORIGIN, Syncing::Always, 1);
    options.disk_bytes = 12 * options.file_bytes;
    let mut store = Store::new(options);
    (0..4).for_each(|key| store.set(key, 100_000));
    store.log.set_live_bytes(store.live_bytes());
    store.settle();
    assert!(matches!(store.log.trouble(), Some(Trouble::Bound { .. })));
    store.assert_durable();
}

#[test]
#[ignore = "slow"]
fn under_zipf_the_log_is_about_twice_its_items_and_little_is_written_twice() {
    let mut options = small_options(ORIGIN, Syncing::EverySecond, 1);
    (options.frame_bytes, options.file_bytes, options.disk_bytes) = (16 << 10, 128 << 10, 64 << 20);
    let (mut store, mut random, keys_count) = (Store::new(options), Random(1), 30_000);
    (0..keys_count).for_each(|key| store.set(key, 100));
    store.log.set_live_bytes(store.live_bytes());
    let mut peak_bytes = 0;
    let [before, after] = [1000, 3000].map(|turns_count| {
        for _ in 0..turns_count {
            (0..100).for_each(|_| {
                store.set(f64::from(keys_count).powf(random.below(1 << 20) as f64 / f64::from(1 << 20)) as u16, 100)
            });
            store.pass(1);
            peak_bytes = peak_bytes.max(store.disk.used_bytes());
        }
        store.log.status()
    });
    let size = peak_bytes as f64 / store.live_bytes() as f64;
    let written = (after.written_bytes - before.written_bytes) as f64 / (after.appended_bytes - before.appended_bytes) as f64;
    println!("{size:.2} x the live bytes, {written:.2} bytes written per byte");
    assert!(size <= 2.3 && written <= 1.9);
}

#[test]
fn cleaning_comes_to_rest_although_the_live_bytes_are_told_too_low() {
    let mut store = Store::small(Syncing::Always);
    (0..200).for_each(|key| store.set(key, 1000));
    store.log.set_live_bytes(0);
    store.settle();
    store.assert_durable();
}

#[test]
fn a_full_disk_is_cleaned_first_then_refuses_and_heals() {
    for syncing in [Syncing::Always, Syncing::EverySecond] {
        let mut store = Store::small(syncing);
        store.disk.capacity_bytes = 12 * store.options.file_bytes;
        churn(&mut store, 150, 3000);
        assert!(store.clock > 1000 && store.log.status().faults_count > 0, "{} writes", store.clock);
        assert_eq!(store.log.trouble(), None);
        churn(&mut store, 5000, 5000);
        assert!(store.log.trouble().unwrap().to_string().starts_with("the disk is full: log/0003-0001-"));
        store.disk.capacity_bytes = u64::MAX;
        (0..2).for_each(|_| store.pass(1000));
        assert!(store.log.has_room(store.now));
        store.assert_durable();
    }
}

#[test]
fn a_log_that_begins_on_a_full_disk_says_so() {
    let Store { options, now, .. } = Store::small(Syncing::Always);
    let (mut disk, mut log) = (SimulatedDisk::new(1), Log::create(options));
    disk.capacity_bytes = 40_000;
    disk.settle(&mut log, now);
    assert!(matches!(log.trouble(), Some(Trouble::Full { .. })) && !log.is_settled());
}

#[test]
fn a_failed_write_is_repeated_and_a_failed_sync_is_not() {
    let mut store = Store::small(Syncing::EverySecond);
    store.disk.failing_writes = 2;
    store.set(9, 5000);
    store.settle();
    assert!(matches!(store.log.trouble(), Some(Trouble::Failing { .. })));
    store.pass(1000);
    assert_eq!((store.log.trouble(), store.log.durable().0), (None, Position(1)));
    store.disk.failing_syncs = 1;
    store.set(9, 5000);
    (0..5).for_each(|_| store.pass(1000));
    assert!(store.log.trouble().unwrap().is_final());
    assert_eq!((store.log.deadline(), store.log.durable().0), (None, Position(1)));
}

#[test]
fn rot_that_cleaning_finds_breaks_the_log_unless_the_start_knew_it() {
    for restarts in [false, true] {
        let mut store = Store::small(Syncing::Always);
        churn(&mut store, 5000, 50);
        store.disk.flip_bit(&store.disk.paths()[0], 8 * 1100);
        if restarts {
            store.restart();
        }
        store.log.clean_all();
        store.settle();
        assert_eq!(store.log.trouble().is_some_and(Trouble::is_final), !restarts);
        assert_eq!(recover(&mut store.disk).unwrap().1.damaged_frames_count, u64::from(!restarts));
    }
}

#[test]
fn pinned_files_can_be_copied_while_the_log_goes_on() {
    let mut store = Store::small(Syncing::Always);
    churn(&mut store, 50, 500);
    let (items, mut copy) = (store.items.clone(), SimulatedDisk::new(1));
    for (path, length) in store.log.pin_files() {
        churn(&mut store, 50, 100);
        let mut bytes = store.disk.content(&path).to_vec();
        bytes[length as usize..].fill(0);
        copy.put(&path, bytes);
    }
    assert_eq!(recover(&mut copy).unwrap().0, items);
    store.log.unpin_files();
    store.settle();
    assert!(store.disk.used_bytes() < 300 << 10);
}
