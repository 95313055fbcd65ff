//! A log that is mostly dead is rewritten from memory, and its old files are given up unread.
//!
//! Lives here: the laws under such churn, and single cases. Not here: the laws themselves (`mod`), cleaning by records (`stories`).

use pbcache::engine::JournalMistake;
use pbcache::shard::Shard;
use pbcache::storage::{Action, Fault};
use pbcache::time::{Monotonic, Timestamp};

use super::node::{Node, Setup, ask};
use super::{commands, run_on};
use crate::{Random, seeds};

const FILLER_BYTES: usize = 1000;

/// A random write, and a long one that is dead soon.
fn write_and_churn(shard: &mut Shard, random: &mut Random, now: Timestamp) {
    commands::write(shard, random, now);
    ask(shard, 0, &format!("SET filler {}", random.below(10).to_string().repeat(150_000)), now);
}

fn rewrites_count(node: &Node) -> u64 {
    node.disk.storage().status().rewrites_count
}

/// One turn with a dead record. Returns the bytes that the log has read.
fn churn(node: &mut Node) -> usize {
    assert_eq!(node.ask(&format!("SET filler {}", "f".repeat(FILLER_BYTES))), "+OK");
    let (at, mut read_bytes) = (Monotonic::from_ms(node.now.unix_ms), 0);
    node.turn(0);
    while let Some(mut ask) = node.disk.poll(at) {
        let outcome: Result<usize, Fault> = node.files.obey(&mut ask);
        read_bytes += if matches!(ask.action, Action::Read { .. }) { outcome.unwrap() } else { 0 };
        node.disk.told(&mut node.shard, ask, outcome, at);
    }
    read_bytes
}

/// Enough short items for a rewrite of many turns.
fn filled(mistake: Option<JournalMistake>) -> Node {
    let mut node = Node::new(Setup { mistake, may_rewrite: true, ..Setup::default() });
    (0..1000).for_each(|number| assert_eq!(node.ask(&format!("SET k{number} {number:x<100}")), "+OK"));
    node.sync();
    node
}

#[test]
#[ignore = "slow"]
fn the_laws_hold_while_the_log_is_rewritten_again_and_again() {
    let setup = Setup { may_rewrite: true, ..Setup::default() };
    let run = |seed| run_on(setup, seed, write_and_churn).unwrap_or_else(|breach| panic!("seed {seed}: {breach:?}"));
    let counts: Vec<u64> = seeds::sample(20).into_iter().map(run).collect();
    assert!(counts.iter().sum::<u64>() >= counts.len() as u64, "too few rewrites: {counts:?}");
}

#[test]
fn a_small_log_is_never_read_and_its_files_are_used_again() {
    let mut node = filled(None);
    let (mut read_bytes, mut sizes) = (0, Vec::new());
    while rewrites_count(&node) < 4 {
        read_bytes += churn(&mut node);
        sizes.extend((rewrites_count(&node) > 0).then(|| node.disk.storage().status().log_bytes));
    }
    assert_eq!(read_bytes, 0);
    // The items take 130 KB.
    assert!(sizes.iter().all(|bytes| (1_000_000..1_500_000).contains(bytes)), "{:?}", (sizes.iter().min(), sizes.iter().max()));
    let before = node.state();
    node.power_cycle(0);
    assert_eq!(node.state(), before);
    (0..1000).for_each(|number| assert_eq!(node.ask(&format!("GETDEL k{number}")).len(), 106));
    node.turn_until(|node| node.disk.is_idle(&node.shard));
    assert!(node.disk.storage().status().log_bytes < 200_000, "{:?}", node.disk.storage().status());
}

#[test]
fn a_string_that_is_patched_during_a_rewrite_stays_whole() {
    let survives = |mistake| {
        let mut node = filled(mistake);
        (0..20).for_each(|number| _ = node.ask(&format!("SET long{number} {}", "l".repeat(5000))));
        while rewrites_count(&node) == 0 {
            (0..20).for_each(|number| _ = node.ask(&format!("APPEND long{number} a")));
            churn(&mut node);
        }
        let before = node.state();
        node.power_cycle(0);
        node.state() == before
    };
    assert!(survives(None) && !survives(Some(JournalMistake::PatchesDuringRewrite)));
}

#[test]
fn cleaning_keeps_an_item_that_the_log_had_twice_before_a_rewrite() {
    let survives = |mistake| {
        let mut node = filled(mistake);
        node.disk.storage_mut().hold_files(true);
        node.disk.storage_mut().clean_all();
        node.turn_until(|node| node.disk.storage().status().cleaned_files_count > 0 && node.disk.storage().is_settled());
        node.power_cycle(0);
        while rewrites_count(&node) == 0 {
            churn(&mut node);
        }
        node.clean_all();
        let before = node.state();
        node.power_cycle(0);
        node.state() == before
    };
    assert!(survives(None) && !survives(Some(JournalMistake::DuplicatesOutliveRewrite)));
}

#[test]
fn a_rewrite_ends_although_clients_write_as_fast_as_the_disk_takes_it() {
    let mut node = filled(None);
    while rewrites_count(&node) == 0 {
        assert_eq!(node.ask(&format!("SET filler {}", "f".repeat(100_000))), "+OK");
        churn(&mut node);
        // The items take 230 KB.
        assert!(node.disk.storage().status().log_bytes < 3_000_000);
    }
}

#[test]
#[ignore = "slow"]
fn a_log_that_meets_its_bound_at_any_moment_of_a_rewrite_is_cleaned_file_by_file() {
    let (mut probe, mut turns_count) = (filled(None), 0);
    while rewrites_count(&probe) == 0 {
        churn(&mut probe);
        turns_count += 1;
    }
    for early_count in 1..16 {
        let mut node = filled(None);
        (early_count..turns_count).for_each(|_| _ = churn(&mut node));
        // A limit that falls would give the log time to shrink; one that rises holds at once.
        [0, 600 << 10].into_iter().for_each(|bytes| node.disk.storage_mut().set_disk_bytes(bytes));
        (0..300).for_each(|_| _ = churn(&mut node));
        assert!(node.disk.storage().status().log_bytes <= 600 << 10);
        let before = node.state();
        node.power_cycle(0);
        assert_eq!(node.state(), before, "{early_count} turns before the end");
    }
}
