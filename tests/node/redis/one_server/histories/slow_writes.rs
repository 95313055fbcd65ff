//! A read must show a write that another client has seen, even if the writer has lost its CPU.
//!
//! ```text
//!   writer:    SET late: no batch is pending ............ pauses ............ writes
//!   witness:       GET late, SET mark: submitted --> mark is set                      --> GET late: the new value
//!   reader:                                            MGET mark late: must not pass that GET
//! ```
//!
//! Random histories meet this too rarely, even with those pauses.
//!
//! Lives here: this story. Not here: the random histories with the same pauses (`histories`).

use support::redis::Redis;

use crate::disk::folder::Site;

/// Plays one round. Returns whether the reader saw the witness's mark without the value that the witness had read before.
fn reads_stale_value([writer, witness, reader]: &mut [Redis; 3], round: usize) -> bool {
    // Many keys, so that the clients meet all placements.
    let (late, mark, value) = (format!("late{}", round % 16), format!("mark{}", round % 17), round.to_string());
    let write = if round % 32 < 16 { format!("SET {late} {value}") } else { format!("MULTI; SET {late} {value}; EXEC") };
    writer.send(&write);
    // The MSET makes the requests after it wait in a batch.
    witness.send(&format!("MSET a 1 b 1; GET {late}; SET {mark} {value}"));
    let mut reads = std::iter::repeat_with(|| reader.ask(&format!("MGET {mark} {late}"))).take(1_000_000);
    let seen = reads.find(|values| values.starts_with(&format!("{value} "))).expect("the mark is never set");
    let [_, witnessed, _] = [(); 3].map(|()| witness.answer());
    write.split("; ").for_each(|_| drop(writer.answer()));
    witnessed == value && seen != format!("{value} {value}")
}

fn first_stale_round(faults: &[&str], crossing: &str, rounds_count: usize) -> Option<usize> {
    let site = Site::new();
    faults.iter().for_each(|fault| site.switch(fault, true));
    let run = site.start(&format!("--cores 8 --crossing {crossing}"));
    let mut clients = [(); 3].map(|()| run.server.redis());
    (0..rounds_count).find(|&round| reads_stale_value(&mut clients, round))
}

/// Symptom: an `MGET` showed a later write without an earlier one. Cause: it passed a batch of reads that was to see a write in
/// progress. Cure: rule 4 of the sequencer.
#[test]
#[ignore = "slow"]
fn no_read_passes_a_batch_that_follows_a_write() {
    for crossing in ["read", "borrow"] {
        assert_eq!(first_stale_round(&["slow_writes"], crossing, 3000), None, "{crossing}");
    }
}

#[test]
#[ignore = "slow"]
fn a_read_that_passes_such_a_batch_is_caught() {
    let caught = first_stale_round(&["slow_writes", "passed_writes"], "borrow", 50_000);
    println!("caught in round {}", caught.unwrap());
}
