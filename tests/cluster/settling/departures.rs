//! Nodes that have gone make room in the member table.
//!
//! Lives here: tables with thousands of departures, and front nodes that never come back. Not here: the removal of owners (`membership`).

use pbcache::limits::MEMBER_RECORDS_MAX;
use pbcache::membership::driver::{self, Start};
use pbcache::membership::table::{Record, RingRecord, State, Table};
use pbcache::placement::NodeId;
use support::ring::Ring;
use support::wait::until;

use super::expect_ready;

const HOUR_MS: u64 = 3_600_000;

/// A table of nodes with these numbers, each written at the hour of its number. Weight 0 makes front nodes.
fn table(numbers: impl Iterator<Item = u64>, state: State, weight: u32) -> Table {
    let empty = Table::new(RingRecord::new(7, "test".into(), 1000, 2));
    let mut table = empty.clone();
    for number in numbers {
        let (id, now_ms) = (NodeId::new(&format!("n{number}")).unwrap(), number * HOUR_MS);
        let start = Start { id, address: "node:1".into(), weight, zone: String::new(), incarnation: 1 };
        table.put(Record { state, ..driver::start_record(&empty, &start, now_ms) }, now_ms).unwrap();
    }
    table
}

/// Symptom: after 4,096 names a ring took nobody any more. Cause: records of nodes that had gone were kept for good. Cure: the oldest are dropped.
#[test]
fn a_table_takes_members_for_ever() {
    let (count, now_ms) = (MEMBER_RECORDS_MAX as u64, 100_000 * HOUR_MS);
    let mut here = table(0..1, State::Normal, 1);
    for (round, weight) in [(0, 1), (1, 0), (2, 0)] {
        let full = table(1 + round * count..=(round + 1) * count, State::Left, weight);
        assert_eq!(here.merge(&full, now_ms), Ok(true));
        assert_eq!(here.merge(&full, now_ms), Ok(false), "a node that forgets nothing brings no news");
    }
    assert_eq!(here.records().len(), 1 + MEMBER_RECORDS_MAX / 2);
    assert!(here.get("n0").is_some() && here.get("n4096").is_some(), "front nodes push out no owner's record");
    assert_eq!(here.merge(&table(99_999..100_000, State::Joining, 1), now_ms), Ok(true));
    let refusal = here.merge(&table(5..6, State::Normal, 1), now_ms).unwrap_err();
    assert!(refusal.to_string().contains("empty --data_dir"), "an old file brings no forgotten owner back: {refusal}");
}

/// Symptom: stopped front nodes stayed "front, down" for ever. Cause: only owners were removed. Cure: front nodes are, too.
#[test]
#[ignore = "slow"]
fn a_front_node_that_stays_away_is_removed() {
    let mut ring = Ring::found(&["--cores", "1", "--removal_after", "2"]);
    let front = ring.join(0, &["--front"]);
    expect_ready(&ring, front);
    until(|| ring.member(0, front)["reach"] == "up");
    ring.signal(front, libc::SIGTERM);
    until(|| ring.member(0, front)["state"] == "removed");
}
