//! The laws of the flash tier, each with a fault that its check must catch.
//!
//! 1. While nothing is evicted, every command answers as with endless memory.
//! 2. Whatever the disk returns, a client gets the right bytes, a miss or an error. With `keep`, never a miss.
//! 3. Each eviction is counted under its cause.
//! 4. Stubs and buffers lie within the memory limit.
//! 5. A cold value takes one read, and a miss, a set or a delete none.
//! 6. Hot keys do not wait for the disk.
//! 7. A region's live bytes are the lengths of the stubs that point into it, and it is not reused while it is read.
//!
//! `PBCACHE_SEED=n` changes what is random.
//!
//! Lives here: these laws. Not here: capacity and wear (`capacity`), all commands on cold values (`engine::model`), crashes
//! (`simulation`).

mod capacity;
mod node;

use std::collections::BTreeMap;

use node::{Failure, Mode, Node, block};
use pbcache::call::batch::Batch;
use pbcache::command::{Call, Get, Store, Verb};
use pbcache::engine::{Engine, Replication};
use pbcache::testing::flash::{self, FlashMistake};
use pbcache::types;
use support::random::Random;

/// Panics unless the law fails with the mistake, with a message that contains `symptom`.
fn catches(mistake: FlashMistake, symptom: &str, law: fn()) {
    let planted = std::thread::spawn(move || {
        mistake.plant();
        law();
    });
    let Err(panic) = planted.join() else { panic!("{mistake:?} is not caught") };
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    assert!(message.is_some_and(|message| message.contains(symptom)), "{mistake:?}: {message:?}");
}

/// Laws 1, 2, 4 and 7 under random commands, on a disk that is slow and needs cleaning. With `is_faulty`, it also fails and rots.
fn run_seeded(mode: Mode, cores: u16, is_faulty: bool) {
    let seed = std::env::var("PBCACHE_SEED").map_or(0x9e37_79b9, |seed| seed.parse().unwrap());
    let (mut node, mut random) = (Node::new(mode, cores, 64 * u64::from(cores)), Random(seed | 1));
    let (keys_count, mut number) = (1500 * u64::from(cores), 0);
    let mut model: BTreeMap<u64, Vec<u8>> = (0..keys_count).map(|number| (number, block(number))).collect();
    node.fill(0..keys_count);
    node.slowness = 3;
    for step in 0..8000 * u64::from(cores) {
        let place = format!("seed {seed}, {mode:?} on {cores} cores, step {step}");
        // Commands on one key follow each other, so that they meet its read.
        number = if random.one_in(2) { number } else { random.below(keys_count) };
        match random.below(20) {
            0 => {
                node.delete(number);
                model.remove(&number);
            }
            1..=9 => {
                let value = random.next().to_le_bytes().repeat(1 + random.below(1024) as usize);
                match node.set(number, &value) {
                    Ok(_) => _ = model.insert(number, value),
                    Err(failure) => assert!(is_faulty && mode != Mode::Cache, "{place}: {failure:?}"),
                }
            }
            _ => match node.get(number) {
                Ok(None) if mode == Mode::Cache && node.evicted_count() > 0 => _ = model.remove(&number),
                Ok(value) => assert!(value.as_ref() == model.get(&number), "{place}: wrong value"),
                Err(failure) => assert!(is_faulty && mode != Mode::Cache && failure == Failure::Disk, "{place}: {failure:?}"),
            },
        }
        if random.one_in(3) {
            node.turn();
        }
        if is_faulty && step % 100 == 0 {
            node.disk.fail_reads(random.one_in(8));
            node.disk.fail_writes(random.one_in(8));
            (0..4).for_each(|_| node.disk.rot(random.next()));
        }
        // A spill may take the segment for its stubs before it has freed one.
        let slack_bytes = 2 * usize::from(cores) * node.arena.segment_bytes();
        assert!(node.arena.excess_bytes() <= slack_bytes, "{place}: {} B beyond the limit", node.arena.excess_bytes());
        if step % 1000 == 0 {
            node.engines.iter().for_each(Engine::verify);
        }
    }
    assert!(node.total(|counts| counts.promoted_count) > 0, "{mode:?}: nothing has returned to memory");
    assert!(mode == Mode::Cache || node.total(|counts| counts.moved_count) > 0, "{mode:?}: nothing was cleaned");
    assert_eq!(node.total(|counts| counts.checksum_errors_count) > 0, is_faulty);
    assert!(mode == Mode::Cache || node.evicted_count() == 0);
}

#[test]
#[ignore = "slow"]
fn a_slow_disk_changes_no_answer() {
    run_seeded(Mode::Cache, 1, false);
    run_seeded(Mode::Keep, 3, false);
    run_seeded(Mode::NoEviction, 2, false);
    catches(FlashMistake::StaleReadStored, "wrong value", || run_seeded(Mode::Keep, 1, false));
    catches(FlashMistake::StubNotReleased, "out of balance", || run_seeded(Mode::Keep, 1, false));
}

#[test]
fn a_disk_that_fails_and_rots_gives_no_wrong_value() {
    run_seeded(Mode::Cache, 2, true);
    run_seeded(Mode::Keep, 1, true);
    catches(FlashMistake::ChecksumIgnored, "wrong value", || run_seeded(Mode::Keep, 1, true));
}

fn eviction_law() {
    let mut node = Node::new(Mode::Cache, 1, 32);
    node.fill(0..3000);
    node.disk.fail_writes(true);
    node.fill(3000..4000);
    let missing_count = (0..4000).filter(|number| node.run(*number, Verb::Inspect, &[]) == Ok(None)).count() as u64;
    let counts = node.statistics();
    assert!(counts.evicted_disk_full > 0 && counts.evicted_disk_slow > 0, "not counted: {counts:?}");
    assert_eq!(missing_count, counts.evicted_disk_full + counts.evicted_disk_slow, "not counted: {counts:?}");
}

#[test]
fn each_eviction_is_counted_under_its_cause() {
    eviction_law();
    catches(FlashMistake::EvictionNotCounted, "not counted", eviction_law);
}

/// Symptom: a store in a ring counted evictions. Cause: a core gave up its tombstones, the only records outside the kept database, if its
/// disk was slow for half a second, or if another core had the values. Cure: it waits for a spill instead.
#[test]
fn a_store_keeps_its_tombstones_while_it_can_spill() {
    for (stall_turns, step) in [(0, 2), (1000, 1)] {
        let replication = Replication { buckets: 1000, tombstone_s: 3600, node: 1 };
        let mut node = Node::with_replication(Mode::Keep, 2, 256, Some(replication));
        // Buffers of connections, which leave the kept values less than their bound.
        assert!(node.arena.charge(node.arena.limit_bytes() / 4));
        node.fill(0..20);
        (0..20).for_each(|number| node.delete(number));
        for round in 1..5 {
            // With a step of 2, the cores take turns.
            let mut numbers = (round * 2001..).step_by(step as usize).take(1000).peekable();
            node.slowness = 0;
            for _ in 0..stall_turns {
                while numbers
                    .next_if(|&number| node.attempt(number, Verb::Store(Store::default()), &block(number)).is_some())
                    .is_some()
                {}
                node.turn();
            }
            node.slowness = 1;
            node.fill(numbers);
        }
        assert!(node.total(|counts| counts.spilled_count) > 2000);
        assert_eq!(node.evicted_count(), 0, "a stall of {stall_turns} ms, a step of {step}");
    }
}

/// Symptom: a cache lost most of its cold items beside an empty file. Cause: stubs shared their queue with values that cannot spill.
#[test]
fn values_that_cannot_spill_evict_no_stubs() {
    for (count, bytes) in [(40, 2 * node::REGION_BYTES as usize), (60_000, 100)] {
        let mut node = Node::new(Mode::Cache, 1, 256);
        node.fill(0..3000);
        for number in 10_000..10_000 + count {
            assert_eq!(node.set(number, &vec![7; bytes]), Ok(None));
            node.turn();
        }
        assert!(node.evicted_count() > 0);
        assert_eq!((0..3000).filter(|number| node.run(*number, Verb::Inspect, &[]) == Ok(None)).count(), 0, "{bytes} B");
    }
}

/// Symptom: paused readers emptied a cache. Cause: their replies took all memory, and only stubs were left to evict.
#[test]
fn buffers_evict_no_stubs() {
    let mut node = Node::new(Mode::Cache, 1, 256);
    node.fill(0..3000);
    node.arena.charge_used(node.arena.limit_bytes());
    for _ in 0..1000 {
        node.attempt(5000, Verb::Store(Store::default()), &block(5000));
        node.turn();
    }
    node.arena.discharge(node.arena.limit_bytes());
    node.fill(5000..5100);
    assert_eq!(node.evicted_count(), 0);
}

fn memory_law() {
    let mut node = Node::new(Mode::Cache, 1, 64);
    node.slowness = 0;
    node.fill(0..2000);
    let buffered_bytes = node.statistics().spilled_bytes as usize;
    assert!((1..=node.tier_bytes).contains(&buffered_bytes), "{buffered_bytes} B are not charged");
    assert!(node.arena.excess_bytes() <= node.arena.segment_bytes());
}

#[test]
fn the_buffers_of_a_hung_disk_lie_within_the_memory() {
    memory_law();
    catches(FlashMistake::BufferNotCharged, "not charged", memory_law);
}

/// A node whose first few hundred keys are on the disk.
fn cold_node() -> Node {
    let mut node = Node::new(Mode::NoEviction, 1, 128);
    node.fill(0..2000);
    node.settle();
    node
}

fn reads_law() {
    let mut node = cold_node();
    node.slowness = 3;
    assert_eq!((node.get(5000), node.set(20, b"new")), (Ok(None), Ok(None)));
    node.delete(21);
    node.settle();
    assert_eq!(node.statistics().reads_count, 0);
    assert_eq!((node.get(22), node.statistics().reads_count), (Ok(Some(block(22))), 1));
    let (mut batch, mut expected) = (Batch::default(), b"*8\r\n".to_vec());
    for number in 0..8 {
        let call = Call { number: types::built_in().find("get").unwrap(), ..Call::default() };
        batch.push(call, format!("$3\r\nget\r\n$2\r\nk{number}\r\n").as_bytes());
        expected.extend([&b"$4096\r\n"[..], &block(number), b"\r\n"].concat());
    }
    let answer = node.run(0, Verb::Call(Call { number: Call::EXEC, writes: true, ..Call::default() }), &batch.bytes);
    assert!(answer == Ok(Some(expected)), "{:?}", answer.map(|bytes| bytes.map(|bytes| bytes.escape_ascii().to_string())));
    assert_eq!((node.statistics().reads_count, node.statistics().blocking_reads_count), (9, 0));
}

#[test]
fn a_cold_value_takes_one_read_even_in_a_transaction() {
    reads_law();
    catches(FlashMistake::HoldIgnored, "starves", reads_law);
}

fn hot_keys_law() {
    let mut node = cold_node();
    node.slowness = 0;
    for _ in 0..100 {
        assert!(node.attempt(0, Verb::Get(Get::default()), &[]).is_none(), "the core has waited");
        assert_eq!(node.attempt(5000, Verb::Store(Store::default()), b"hot"), Some(Ok(None)));
        assert_eq!(node.attempt(5000, Verb::Get(Get::default()), &[]), Some(Ok(Some(b"hot".to_vec()))));
        node.turn();
    }
    node.slowness = 1;
    assert_eq!(node.get(0), Ok(Some(block(0))));
}

#[test]
fn hot_keys_do_not_wait_for_the_disk() {
    hot_keys_law();
    catches(FlashMistake::ReadBlocks, "has waited", hot_keys_law);
}

fn reuse_law() {
    let mut node = cold_node();
    assert_eq!(node.attempt(0, Verb::Get(Get::default()), &[]), None);
    let read = flash::poll(&mut node.engines[0]).unwrap();
    (0..2000).for_each(|number| node.delete(number));
    node.settle();
    let free_count = node.tier.free_count();
    node.tier.finish(&mut node.engines[0], read);
    node.settle();
    assert!(node.tier.free_count() > free_count, "the region was free during its read");
    assert_eq!(node.tier.free_count(), 127, "only the open region is in use");
}

#[test]
fn a_region_is_not_reused_while_it_is_read() {
    reuse_law();
    catches(FlashMistake::RegionReusedEarly, "free during its read", reuse_law);
}
