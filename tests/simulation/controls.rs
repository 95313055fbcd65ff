//! Whether the laws see anything: every planted mistake breaks the law that is there for it, on a seed that breaks none without it.
//!
//! `seed` is where the search begins: the first that broke the law when this was written. It goes on from there.
//!
//! Lives here: mistakes that laws see in runs by seed. Not here: those that a story tells (`stories`, `coordinators`).

use pbcache::cluster::{Ack, Mistake};

use super::world::Plan;
use super::{run, run_with_evil, seeds};

/// A planted mistake must be caught by the law that is there for it, on a seed that breaks no law without it. `base` changes both runs, in
/// which owners do not compare what they have if it does not say so: that would mend what the mistake breaks.
pub fn is_caught(law: &str, seed: u64, base: impl Fn(&mut Plan), mistake: impl Fn(&mut Plan)) {
    let base = |plan: &mut Plan| {
        plan.repair_ms = 0;
        base(plan);
    };
    let breaks = |seed: u64| {
        let broken = run(seed, |plan| {
            base(plan);
            mistake(plan);
        });
        broken.iter().any(|sentence| sentence.starts_with(law))
    };
    let seed = seeds::first_that_breaks(law, seed, breaks);
    let without = run(seed, base);
    assert!(without.is_empty(), "seed {seed} breaks a law without the mistake, too: {without:?}");
}

/// As `is_caught`, for a mistake of `shard` in a run that is like any other.
fn law_sees(law: &str, seed: u64, mistake: Mistake) {
    is_caught(law, seed, |_| {}, |plan| plan.mistake = Some(mistake));
}

/// The same with a link between any two cores, for a rare mistake whose noted seed needs that.
fn law_sees_with_direct_links(law: &str, seed: u64, mistake: Mistake) {
    is_caught(law, seed, |plan| plan.has_direct_links = true, |plan| plan.mistake = Some(mistake));
}

#[test]
fn an_answer_before_the_copies_is_caught() {
    law_sees("versions-rise", 688, Mistake::AckBeforeCopies);
}

#[test]
#[ignore = "slow"]
fn copies_that_are_not_sent_are_caught_where_nobody_waits_for_them() {
    let base = |plan: &mut Plan| (plan.ack, plan.redundancy) = (Ack::One, plan.redundancy.max(2));
    is_caught("nothing-lost", 0, base, |plan| plan.mistake = Some(Mistake::CopiesForgotten));
}

#[test]
#[ignore = "slow"]
fn hints_that_are_not_kept_are_caught() {
    law_sees("owners-agree", 12, Mistake::NoHints);
}

#[test]
#[ignore = "slow"]
fn hints_without_a_version_are_caught() {
    law_sees("owners-agree", 0, Mistake::HintWithoutVersion);
}

#[test]
#[ignore = "slow"]
fn a_replay_to_somebody_else_is_caught() {
    law_sees("owners-agree", 0, Mistake::ReplayElsewhere);
}

#[test]
fn a_fence_that_is_not_heard_is_caught() {
    law_sees("flush-stays", 21, Mistake::FenceSkipped);
}

#[test]
#[ignore = "slow"]
fn a_flush_that_waits_for_nobody_is_caught() {
    law_sees("flush-order", 885, Mistake::FlushAlone);
}

#[test]
#[ignore = "slow"]
fn a_tombstone_that_goes_early_is_caught() {
    is_caught("nothing-lost", 68, |_| {}, |plan| plan.reap_early = true);
}

#[test]
#[ignore = "slow"]
fn expiry_that_leaves_no_trace_is_caught() {
    is_caught("versions-rise", 392, |_| {}, |plan| plan.expires_without_trace = true);
}

#[test]
#[ignore = "slow"]
fn doubt_that_is_not_felt_is_caught() {
    law_sees("versions-rise", 29, Mistake::NoPeerReads);
}

#[test]
fn lists_that_are_not_heeded_are_caught() {
    law_sees_with_direct_links("versions-rise", 589, Mistake::MissingIgnored);
}

#[test]
#[ignore = "slow"]
fn sureness_without_everybodys_word_is_caught() {
    law_sees("versions-rise", 334, Mistake::AlwaysAuthoritative);
}

#[test]
#[ignore = "slow"]
fn views_that_differ_by_a_rounding_are_caught() {
    is_caught("owners-agree", 0, |_| {}, |plan| plan.views_differ = true);
}

#[test]
#[ignore = "slow"]
fn requests_that_overtake_each_other_are_caught() {
    law_sees("connection-order", 65, Mistake::OrderIgnored);
}

#[test]
#[ignore = "slow"]
fn a_command_that_is_executed_late_is_caught() {
    law_sees("one-order", 58, Mistake::DeadlineIgnored);
}

#[test]
fn a_command_that_is_repeated_over_what_others_wrote_is_caught() {
    law_sees_with_direct_links("connection-order", 958, Mistake::RepeatedBlindly);
}

#[test]
#[ignore = "slow"]
fn a_read_that_is_repeated_behind_later_writes_is_caught() {
    law_sees_with_direct_links("written-there", 1818, Mistake::ReadsRepeated);
}

#[test]
#[ignore = "slow"]
fn a_command_that_follows_a_refused_one_is_caught() {
    law_sees_with_direct_links("connection-order", 1666, Mistake::RefusalForgotten);
}

#[test]
#[ignore = "slow"]
fn items_that_stay_where_nobody_owns_them_are_caught() {
    law_sees("owners-agree", 1, Mistake::UnownedKept);
}

#[test]
#[ignore = "slow"]
fn what_nobody_knew_to_be_missing_is_found_by_repair() {
    let base = |plan: &mut Plan| plan.repair_ms = 2000;
    is_caught("repair-finds-nothing", 10, base, |plan| plan.mistake = Some(Mistake::NoHints));
}

/// An evil node must break nothing, and does where its numbers are believed.
#[test]
#[ignore = "slow"]
fn an_evil_node_breaks_no_law() {
    for seed in seeds::sample(40) {
        let broken = run_with_evil(seed, |_| {});
        assert!(broken.is_empty(), "seed {seed}: {broken:?}");
    }
    let breaks = |seed: u64| {
        let broken = run_with_evil(seed, |plan| plan.mistake = Some(Mistake::FarVersionsBelieved));
        broken.iter().any(|sentence| sentence.starts_with("clocks-near"))
    };
    assert!((0..40).any(breaks), "no seed breaks the law clocks-near where numbers of peers are believed");
}
