//! Ordered databases on real nodes under faults: every history of a key has an order, with no exception.
//!
//! ```text
//!   seed --> 3 or 5 nodes, with or without disks  <-- clients at all nodes --> calls --> linearizable::check, key by key
//!              ^ kill -9, SIGSTOP, cut and reset connections
//! ```
//!
//! An error or a time-out is an outcome: the request may take effect later, or never. After the faults all keys must be read again.
//! The test plays two short episodes. The environment changes that:
//!
//! - `TORTURE_ORDERED_SECONDS=1800`: long episodes, for so long
//! - `TORTURE_SEED=17`: the first seed; else `SIMULATION_FIRST`, which `tests/run` makes from the commit
//! - `TORTURE_ORDERED_OPTIONS='--ordered_reads any'`: more options for the nodes. With this one the test must fail
//! - `TORTURE_NODE=path`: another build of the program
//!
//! The logs and the history of an episode that fails stay below `target/tmp/ordered/SEED/`.
//!
//! Lives here: episodes and their verdict. Not here: what is asked (`requests`), who asks (`clients`, `queues`), the faults (`ring`).

mod clients;
mod queues;
mod requests;
mod ring;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use support::linearizable::{self, Call, Verdict};
use support::random::Random;

use self::clients::{Clients, History, Record};
use self::queues::Queues;
use self::requests::Key;
use self::ring::{Fault, Ring, Setup};
use super::number;

/// No fault begins later than this in a short episode, and in a long one.
const SHORT: Duration = Duration::from_secs(6);
const LONG: Duration = Duration::from_secs(30);
/// Calls that are printed on each side of the one that has no place.
const NEIGHBOURS: usize = 12;

#[test]
#[ignore = "slow"]
fn every_history_of_a_key_has_an_order() {
    let first = number("TORTURE_SEED").or(number("SIMULATION_FIRST")).unwrap_or(1);
    let mut standstills: Vec<Duration> = match number("TORTURE_ORDERED_SECONDS").map(Duration::from_secs) {
        None => (first..first + 2).flat_map(|seed| play(seed, SHORT)).collect(),
        Some(length) => {
            let begun = Instant::now();
            (first..).take_while(|_| begun.elapsed() < length).flat_map(|seed| play(seed, LONG.min(length))).collect()
        }
    };
    standstills.sort();
    if let Some(longest) = standstills.last() {
        let (count, median) = (standstills.len(), standstills[standstills.len() / 2]);
        println!("{count} kills of leaders: writes stood still for {median:.2?} at the median, {longest:.2?} at most");
    }
}

/// Plays and judges an episode. Returns how long writes stood still after each kill of a leader.
fn play(seed: u64, length: Duration) -> Vec<Duration> {
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("ordered").join(seed.to_string());
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("a folder for logs");
    let (setup, mut random) = (Setup::of(seed), Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1));
    println!("seed {seed}: {setup:?}; again with TORTURE_SEED={seed}; logs in {}", folder.display());
    let mut ring = Ring::start(setup, &folder);
    let clients = Clients::start(&ring.nodes.addresses, ring.begun, &mut random);
    let (mut queues, mut deck) = (Queues::start(&ring.nodes.addresses), Vec::new());
    while ring.begun.elapsed() < length {
        if deck.is_empty() {
            deck = Fault::deck(&mut random);
        }
        ring.suffer(deck.remove(0), &mut random);
    }
    ring.wait("all kinds of requests have succeeded", |_| clients.check_progress());
    queues.stop();
    let mut history = clients.stop();
    ring.wait("all nodes have shown all keys", |ring| history.read_all(&ring.nodes.addresses, ring.begun));
    // A history without an order is the greater news.
    let read = ring.begun.elapsed();
    judge(&history, &folder);
    ring.wait("the queues are read", |ring| queues.judge(ring.nodes.addresses[0]));
    let judged = ring.begun.elapsed();
    ring.wait_until_whole();
    println!("    all keys read at {read:.1?}, judged at {judged:.1?}, all groups settled at {:.1?}", ring.begun.elapsed());
    let standstills = std::mem::take(&mut ring.standstills);
    drop(ring);
    let _ = fs::remove_dir_all(&folder);
    standstills
}

fn judge(history: &History, folder: &Path) {
    let mut by_key: BTreeMap<Key, Vec<Record>> = BTreeMap::new();
    history.records.iter().for_each(|record| by_key.entry(record.key).or_default().push(*record));
    let unknown_count = history.records.iter().filter(|record| record.call.end.is_none()).count();
    println!("    {} calls, {unknown_count} of them with an unknown outcome; {:?}", history.records.len(), history.errors);
    let mut failures = Vec::new();
    for (key, mut records) in by_key {
        records.sort_by_key(|record| record.call.begin);
        let calls: Vec<Call> = records.iter().map(|record| record.call).collect();
        let verdict = linearizable::check(&calls);
        if verdict == Verdict::Linearizable {
            continue;
        }
        let lines: Vec<String> = records.iter().map(Record::to_string).collect();
        let _ = fs::write(folder.join(format!("{}.history", key.name())), lines.join("\n"));
        if let Some(place) = calls.iter().position(|call| verdict == Verdict::StuckAt(*call)).filter(|_| failures.is_empty()) {
            let near = &lines[place.saturating_sub(NEIGHBOURS)..lines.len().min(place + NEIGHBOURS)];
            println!("    {} has no order at {}\n        {}", key.name(), lines[place], near.join("\n        "));
        }
        failures.push(format!("{}: {verdict:?}", key.name()));
    }
    assert!(failures.is_empty(), "no order was found for {} keys:\n{}", failures.len(), failures.join("\n"));
}
