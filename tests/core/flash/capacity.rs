//! How much the tier holds, and how much it writes for that, by counts.
//!
//! Lives here: full disks and full memory. Not here: faults of the disk (`flash`).

use super::node::{Failure, Mode, Node, REGION_BYTES, block};

const REGIONS_COUNT: u64 = 256;
/// The values of 4 KiB that would fill the disk.
const BLOCKS_COUNT: u64 = REGIONS_COUNT * REGION_BYTES / 4096;

/// Bytes written to the disk for each byte that `work` spills.
fn amplification(node: &mut Node, work: impl FnOnce(&mut Node)) -> f64 {
    let before = node.statistics();
    work(node);
    let after = node.statistics();
    let ratio = (after.written_bytes - before.written_bytes) as f64 / (after.spilled_bytes - before.spilled_bytes) as f64;
    println!("{ratio:.3} bytes written per byte spilled, {} % live", after.values_count * 100 / BLOCKS_COUNT);
    assert!(after.moved_count > before.moved_count, "nothing was cleaned");
    ratio
}

/// Stores new keys until one is refused, and returns its number.
fn fill_up(node: &mut Node) -> u64 {
    let is_refused = |number: &u64| {
        node.turn();
        node.set(*number, &block(*number)) == Err(Failure::OutOfMemory)
    };
    (0..2 * BLOCKS_COUNT).find(is_refused).unwrap()
}

#[test]
fn a_cache_whose_values_are_all_read_writes_at_most_a_quarter_more() {
    let mut node = Node::new(Mode::Cache, 1, REGIONS_COUNT);
    let write_and_read = |node: &mut Node, first: u64| {
        for number in first..first + BLOCKS_COUNT {
            node.fill(number..number + 1);
            node.get(number.saturating_sub(BLOCKS_COUNT / 4)).unwrap();
        }
    };
    write_and_read(&mut node, 0);
    assert!(amplification(&mut node, |node| write_and_read(node, BLOCKS_COUNT)) <= 1.25);
}

#[test]
#[ignore = "slow"]
fn kept_values_on_70_percent_of_the_disk_are_written_at_most_three_times() {
    let (mut node, mut keys_count) = (Node::new(Mode::Keep, 1, REGIONS_COUNT), 0);
    while node.statistics().values_count < BLOCKS_COUNT * 70 / 100 {
        node.fill(keys_count..keys_count + 16);
        keys_count += 16;
    }
    let overwrite = |node: &mut Node| {
        let numbers: Vec<u64> = (0..2 * keys_count).map(|_| node.random.below(keys_count)).collect();
        node.fill(numbers.into_iter());
    };
    overwrite(&mut node);
    assert!(amplification(&mut node, overwrite) <= 3.0);
}

#[test]
fn kept_values_fill_80_percent_of_the_disk_and_deletes_make_room() {
    for cores in [1, 3] {
        let mut node = Node::new(Mode::Keep, cores, REGIONS_COUNT);
        let end = fill_up(&mut node);
        let percent = node.total(|counts| counts.values_count) as f64 * 100.0 / BLOCKS_COUNT as f64;
        println!("{cores} cores: refused at {percent:.1} % of the disk");
        assert!((76.0..82.0).contains(&percent));
        (0..end).step_by(2).for_each(|number| node.delete(number));
        node.turn();
        node.fill(end..end + end * 2 / 5);
        for number in (1..end + end * 2 / 5).step_by(2) {
            assert!(node.get(number) == Ok(Some(block(number))), "k{number}");
        }
    }
}
