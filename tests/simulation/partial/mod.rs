//! One untidy fault at a time, in a ring with a kept database beside a cache: slow nodes and links, splits, single broken links.
//!
//! No invariant is switched off during a fault:
//!
//! ```text
//!   kept counters   no number is given twice; no acknowledged increment is lost; none reads as absent
//!   progress        from 5 s after the fault began, the nodes that it does not concern fail no request; after its end, only
//!                   sets of cached keys that two coordinators write at once
//!   caches          both sides of a split answer
//! ```
//!
//! In a quarter of the rings, one node has the features of an older release. Without failure reports, it voids the first two invariants
//! for all faults but a crash or a pause, as the manual says.
//!
//! Lives here: the faults, and the tests. Not here: the clients and the invariants (`load`).

mod load;

use pbcache::cluster::Mistake;
use pbcache::peer::agreement::Feature;

use self::load::{Kind, Load};
use super::releases::builds::Build;
use super::stories::{Story, plan_of};
use super::world::{Plan, World};
use super::{Random, seeds};

/// Each concerns node 0, and some node 1 too.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// So many nodes are cut off from the others.
    Split(usize),
    /// Nothing that the node sends arrives.
    Mute,
    BrokenLink,
    /// The node's round trip to all others, in milliseconds.
    Slow(u64),
    SlowLink(u64),
    /// The round trip between all nodes.
    Distance(u64),
    /// The node is cut off and connected in turn, each for so many milliseconds.
    Flapping(u64),
    /// After up to so many milliseconds, one of the node's links breaks, lags or recovers, again and again.
    Erratic(u64),
    /// The node reaches just enough others for a majority.
    HalfConnected,
    /// The node is cut off for so many milliseconds, and then half connected.
    HalfHealed(u64),
    Pause,
    Crash,
}

impl Fault {
    fn draw(random: &mut Random, nodes_count: usize) -> Self {
        // Around the lease, the bound on a good heartbeat, and the failure timeout.
        let round_trip_ms = [180, 196, 230, 290, 310, 350, 450, 520, 700, 1500][random.below(10) as usize];
        match random.below(12) {
            0 | 1 => Self::Split(1 + random.below(nodes_count as u64 / 2) as usize),
            2 => Self::Mute,
            3 | 4 => Self::BrokenLink,
            5 | 6 => Self::Slow(round_trip_ms),
            7 => Self::SlowLink(round_trip_ms),
            8 => Self::Distance(20 + random.below(131)),
            9 => Self::Flapping(200 + random.below(1500)),
            10 => Self::Pause,
            _ => Self::Crash,
        }
    }

    /// Draws a fault on which the nodes disagree for long.
    fn draw_disputed(random: &mut Random, _nodes_count: usize) -> Self {
        match random.below(6) {
            0 => Self::Slow(160 + random.below(500)),
            1 => Self::Slow(193 + random.below(8)),
            2 => Self::HalfHealed(600 + random.below(1500)),
            _ => Self::Erratic(100 + random.below(1000)),
        }
    }

    /// Whether all that `source` sends to `target` is concerned.
    fn hits(self, source: usize, target: usize, nodes_count: usize) -> bool {
        match self {
            Self::Split(count) => (source < count) != (target < count),
            Self::Mute => source == 0,
            Self::HalfConnected => source.min(target) == 0 && 2 * source.max(target) < nodes_count,
            Self::BrokenLink | Self::SlowLink(_) => source + target == 1,
            Self::Slow(_) | Self::Flapping(_) | Self::Erratic(_) | Self::HalfHealed(_) => source == 0 || target == 0,
            Self::Distance(_) => true,
            Self::Pause | Self::Crash => false,
        }
    }

    /// Whether a node must serve all keys.
    fn spares(self, node: usize, nodes_count: usize) -> bool {
        match self {
            Self::Distance(_) => true,
            // Two nodes may have all replicas of a key. A node that comes and goes takes requests with it each time, like a crash.
            Self::Split(2..) | Self::Flapping(_) | Self::Erratic(_) => false,
            Self::BrokenLink | Self::SlowLink(_) => node > 1,
            // The node refuses a kept key while it reaches neither of the two that have stood in for it.
            Self::HalfHealed(_) if nodes_count > 4 => false,
            Self::HalfConnected | Self::HalfHealed(_) => 2 * node >= nodes_count,
            _ => node > 0,
        }
    }

    fn set_network(self, world: &mut World, is_on: bool) {
        let pairs = (0..world.nodes.len()).flat_map(|source| (0..world.nodes.len()).map(move |target| (source, target)));
        for (source, target) in pairs
            .filter(|&(source, target)| source != target && self.hits(source, target, world.nodes.len()))
            .collect::<Vec<_>>()
        {
            match self {
                Self::Slow(ms) | Self::SlowLink(ms) | Self::Distance(ms) => {
                    world.lag_ms[source][target] = if is_on { ms / 2 } else { 0 }
                }
                _ => world.cut[source][target] = is_on,
            }
        }
    }

    fn happen(self, world: &mut World, load: &mut Load, length_ms: u64) {
        let end = world.now + length_ms;
        match self {
            Self::Pause => world.nodes[0].paused_until = end,
            Self::Crash => world.crash(0),
            Self::Erratic(pause_ms_max) => return change_links(world, load, pause_ms_max, end),
            Self::HalfHealed(split_ms) => {
                Self::Split(1).happen(world, load, split_ms.min(length_ms));
                return Self::HalfConnected.happen(world, load, end - world.now);
            }
            _ => {}
        }
        let period_ms = if let Self::Flapping(ms) = self { ms } else { length_ms };
        for is_on in [true, false].into_iter().cycle() {
            self.set_network(world, is_on);
            load.run(world, end.min(world.now + period_ms));
            if world.now >= end {
                break;
            }
        }
        self.set_network(world, false);
        if let Self::Crash = self {
            world.restart(0);
        }
    }
}

/// Changes the links of node 0 one by one, and heals them at the end.
fn change_links(world: &mut World, load: &mut Load, pause_ms_max: u64, end: u64) {
    while world.now < end {
        let other = 1 + world.random.below(world.nodes.len() as u64 - 1) as usize;
        let state = world.random.below(4);
        let lag_ms = if state == 0 { world.random.below(350) } else { 0 };
        for (source, target) in [(0, other), (other, 0)] {
            (world.cut[source][target], world.lag_ms[source][target]) = (state > 1, lag_ms);
        }
        let pause_ms = 1 + world.random.below(pause_ms_max);
        load.run(world, end.min(world.now + pause_ms));
    }
    [Fault::Split(1), Fault::Slow(0)].into_iter().for_each(|fault| fault.set_network(world, false));
}

/// The invariants that a ring breaks under a fault.
fn broken_by(fault: Fault, length_ms: u64, plan: Plan, seed: u64) -> Vec<String> {
    broken_in(World::new(plan, seed), fault, length_ms)
}

fn broken_in(mut world: World, fault: Fault, length_ms: u64) -> Vec<String> {
    let mut load = Load::begin(&mut world);
    let start = world.now + 500 + world.random.below(200);
    load.run(&mut world, start);
    fault.happen(&mut world, &mut load, length_ms);
    let end = world.now;
    // Longer than a probation.
    load.run(&mut world, end + 9000);
    let mut broken = load.finish(&mut world);
    broken.extend(load.failures(start + 5000..end, |node, _| fault.spares(node, world.nodes.len())));
    broken.extend(load.failures(end.max(start + 5000)..u64::MAX, |node, kind| {
        fault.spares(node, world.nodes.len()) && kind != Kind::CachedInConflict
    }));
    let has_reports = world.nodes.iter().all(|node| node.build.has(Feature::FailureReports));
    if !has_reports && !matches!(fault, Fault::Crash | Fault::Pause) {
        broken.retain(|sentence| !["counters", "presence", "progress"].iter().any(|law| sentence.starts_with(law)));
    }
    broken.extend(load.failures(start + 2000..end, |_, kind| kind != Kind::Kept && matches!(fault, Fault::Split(_))));
    broken.extend(load.failures(end + 8000..u64::MAX, |_, _| true));
    broken
}

fn run(seed: u64) -> Vec<String> {
    run_drawn(seed, Fault::draw)
}

fn run_disputed(seed: u64) -> Vec<String> {
    run_drawn(seed, Fault::draw_disputed)
}

fn run_drawn(seed: u64, draw: fn(&mut Random, usize) -> Fault) -> Vec<String> {
    let mut random = Random(seed);
    let nodes_count = 3 + random.below(3) as usize;
    let cores = (0..nodes_count).map(|_| 1 + random.below(3) as u16).collect();
    let skew_ms =
        (0..nodes_count).map(|_| if seed.is_multiple_of(2) { 0 } else { random.below(10_000) as i64 - 5000 }).collect();
    let plan = Plan { skew_ms, ..plan_of(cores, 2 + usize::from(random.below(4) == 0), None) };
    let (fault, length_ms) = (draw(&mut random, nodes_count), [600, 1000, 3000, 7000, 7000][random.below(5) as usize]);
    let lacking = [Feature::FailureReports, Feature::Backlog].get(random.below(8) as usize).copied();
    let (mut builds, older) = (vec![Build::current(1 << 20); nodes_count], random.below(nodes_count as u64) as usize);
    lacking.into_iter().for_each(|feature| builds[older] = Build::before(feature));
    let name = format!(
        "SIMULATION_SEED={seed}: {fault:?} for {length_ms} ms, cores {:?}, {} replicas, node {older} lacks {lacking:?}",
        plan.cores, plan.redundancy
    );
    // A slow handoff leaves keys stale for longer.
    let plan = Plan { handoff_rate: u32::from(matches!(fault, Fault::Erratic(_)) && seed.is_multiple_of(3)), ..plan };
    let broken = broken_in(World::of_builds(plan, builds, seed), fault, length_ms);
    broken.into_iter().take(2).map(|sentence| format!("{name}: {sentence}")).collect()
}

/// The invariants that a slow node breaks if only one other takes it back, and hands its keys off slowly.
fn broken_by_late_return(seed: u64) -> Vec<String> {
    let mut world = World::new(Plan { handoff_rate: 1, ..plan_of(vec![3, 1, 1], 3, None) }, seed);
    let mut load = Load::begin(&mut world);
    Fault::BrokenLink.set_network(&mut world, true);
    Fault::Slow(230).happen(&mut world, &mut load, 4000);
    // Node 2 ends the probation meanwhile, and the stand-in learns that late.
    world.lag_ms[2][1] = 130;
    Fault::BrokenLink.happen(&mut world, &mut load, 7000);
    world.lag_ms[2][1] = 0;
    load.finish(&mut world)
}

/// The fault must break no invariant, and with the injected mistake the one that begins with `invariant`.
#[track_caller]
fn check(fault: Fault, nodes_count: usize, mistake: Mistake, invariant: &str) {
    let broken = |mistake| broken_by(fault, 7000, plan_of(vec![1; nodes_count], 2, mistake), 1);
    assert_eq!(broken(None), [""; 0]);
    let caught = broken(Some(mistake));
    assert!(caught.iter().any(|sentence| sentence.starts_with(invariant)), "{mistake:?}: {caught:?}");
}

/// Symptom: with a round trip of 350 ms to one node, every request at every node failed. Cause: that node was too slow for a lease,
/// and too quick to count as down. Cure: late heartbeats put it on probation.
#[test]
fn a_slow_node_is_no_worse_than_a_dead_one() {
    check(Fault::Slow(350), 5, Mistake::SlowPeerAwaited, "progress");
}

/// Symptom: one push at a node that was cut off for 3 s erased 500 jobs of the majority. Cause: both sides built on the stored value,
/// and the later write won. Cure: a minority refuses.
#[test]
fn a_minority_builds_on_no_kept_value() {
    check(Fault::Split(1), 3, Mistake::MinorityServes, "counters");
}

#[test]
fn a_node_that_is_cut_off_calls_no_kept_key_absent() {
    check(Fault::Split(1), 4, Mistake::MinorityServes, "presence");
}

#[test]
fn a_write_that_has_reached_no_other_node_is_not_acknowledged() {
    check(Fault::Split(1), 3, Mistake::LoneWriteAcknowledged, "counters");
}

/// Symptom: with one broken link, counters gave numbers twice. Cause: each end took the other for dead, and a third node granted
/// leases to both. Cure: a stand-in asks the others first.
#[test]
fn one_broken_link_makes_no_second_coordinator() {
    check(Fault::BrokenLink, 3, Mistake::StandInUnconfirmed, "counters");
}

#[test]
fn a_ring_whose_nodes_are_all_far_apart_keeps_working() {
    assert_eq!(broken_by(Fault::Distance(150), 9000, plan_of(vec![2; 3], 2, None), 1), [""; 0]);
}

/// Symptom: when a node had recovered from a round trip of 450 ms, healthy nodes refused its kept keys for 5 s. Cause: some links to it had
/// timed out and came back at once, while others served their probation. Cure: a trial is short if another node treats the peer as up.
#[test]
#[ignore = "slow"]
fn the_nodes_take_a_slow_one_back_together() {
    for (seed, cores) in [(41_000_276, vec![3, 2, 1]), (41_000_134, vec![1, 1, 1, 2, 3]), (41_000_390, vec![3, 3, 3, 2])] {
        assert_eq!(broken_by(Fault::Slow(450), 7000, plan_of(cores, 2, None), seed), [""; 0]);
    }
}

/// Symptom: 5 s after a node had become slow, a healthy one refused a kept key. Cause: an idle core needed 2 s more than the others to
/// declare that node down, and then heeded its contact over a link that had timed out in its handshake.
#[test]
#[ignore = "slow"]
fn the_cores_give_a_slow_node_up_together() {
    assert_eq!(run(70_000_449), [""; 0]);
}

/// Symptom: a counter gave a number twice in a split of two nodes from three. Cause: the minority's write waited for the last vote until
/// the split had healed, and then found a majority. Cure: a node whose link was lost since the write votes against it.
#[test]
fn a_write_of_the_minority_is_not_acknowledged_when_the_split_heals() {
    assert_eq!(run(80_010_461), [""; 0]);
}

/// Symptom: counters gave numbers twice. Cause: a node read a key, waited for the others' votes, and then built on that value, though
/// the former coordinator had written again. Cure: it reads again when a vote turns in its favour.
#[test]
fn a_node_that_has_waited_for_votes_reads_again() {
    let gives_twice = |mistake, pause_ms| {
        let mut story = Story::of_plan(Plan { handoff_rate: 1, ..plan_of(vec![1; 3], 2, mistake) });
        load::keep_database(&mut story.world);
        let [first, second] = [0, 1].map(|rank| story.world.owners_of("\0\x01n00")[rank]);
        let increment = |key| load::kept_request("INCR", key);
        story.ask(second, &increment(0));
        (story.world.cut[first][second], story.world.cut[second][first]) = (true, true);
        story.ask(second, &load::kept_request("GET", 0));
        // The hints of these keys delay that of the last.
        let keys: Vec<u64> =
            (0..100).rev().filter(|key| story.world.owners_of(&format!("\0\x01n{key:02}")) == [first, second]).collect();
        keys.into_iter().for_each(|key| _ = story.ask(first, &increment(key)));
        story.pause(pause_ms);
        story.world.request(second, 0, (1, 0), 0, increment(0).as_bytes());
        story.pause(10);
        assert_eq!(story.ask(first, &increment(0)), ":3");
        story.world.crash(first);
        story.pause(1000);
        story.ask(second, &increment(0)) != ":5"
    };
    let count = |mistake| (100..200).step_by(10).filter(|&pause_ms| gives_twice(mistake, pause_ms)).count();
    assert_eq!(count(None), 0);
    assert_ne!(count(Some(Mistake::ReadsOutliveVotes)), 0);
    assert_eq!(run(90_005_031), [""; 0]);
}

/// Symptom: a counter gave a number twice as a slow node returned. Cause: that node had read the key while it counted as down, and built on
/// that value when its leases came back before the votes. Cure: it then reads again.
#[test]
fn a_node_whose_leases_return_before_the_votes_reads_again() {
    assert_eq!(run(140_010_950), [""; 0]);
}

/// Symptom: counters fell back when a split of one node from four healed in part. Cause: that node had a majority without the two that
/// had its keys. Cure: it refuses those keys.
#[test]
fn a_node_that_reaches_none_of_its_stand_ins_builds_on_no_old_value() {
    check(Fault::HalfHealed(3000), 5, Mistake::StandInsUnread, "counters");
}

#[test]
fn a_half_connected_node_that_was_never_replaced_serves_on() {
    assert_eq!(broken_by(Fault::HalfConnected, 7000, plan_of(vec![1; 5], 2, None), 1), [""; 0]);
}

/// Symptom: healthy nodes failed requests more than 5 s after another had become slow. Cause: a core could make no link to that node, and
/// heeded each of its contacts; or it closed a link with a command in flight.
#[test]
#[ignore = "slow"]
fn a_core_without_a_link_to_a_slow_node_gives_it_up_too() {
    assert_eq!([80_002_301, 90_012_598, 90_013_295].map(run).concat(), [""; 0]);
}

/// Symptom: a set of a cached key at a healthy node "may have been executed". Cause: the replica of a slow node's own write had overtaken
/// it. Cure: the later write wins, as if that replica had come after the reply.
#[test]
fn the_writes_of_a_slow_node_fail_no_set_at_the_others() {
    assert_eq!(run(130_000_445), [""; 0]);
}

/// Symptom: as above, when both ends of a broken link wrote the key. Cure: the same beside any owner that is unreachable.
#[test]
fn the_ends_of_a_broken_link_fail_no_set_at_the_others() {
    assert_eq!(run(160_002_803), [""; 0]);
}

/// Symptom: as above, after a second. Cause: the set had lost to the other end, and then waited for a futile reconnect for longer than its
/// sender allows. Cure: it goes back to the sender like a set that has not run.
#[test]
fn a_set_that_has_lost_across_a_broken_link_may_be_sent_again() {
    assert_eq!(run(170_017_637), [""; 0]);
}

/// Symptom: one core refused kept keys for 5 s after a node of an older release had returned from a pause. Cause: it had put that node on
/// probation, which only a newer one can shorten.
#[test]
fn a_node_of_an_older_release_gets_no_probation() {
    assert_eq!(run(110_007_092), [""; 0]);
}

/// Symptom: a counter fell back during a slow handoff. Cause: an owner fetched the version that was announced as missing, and was not
/// told of the next ones. Cure: a waiting hint with a newer version is announced again.
#[test]
#[ignore = "slow"]
fn an_owner_hears_of_every_version_that_it_lacks() {
    assert_eq!([93_001_974, 93_002_049, 93_002_247, 93_002_337, 93_002_373].map(run_disputed).concat(), [""; 0]);
}

/// With these seeds, a stand-in voted for the node that it replaced (1682, 1846), held requests back until they timed out (1179, 93001361), or
/// disagreed with its witnesses on a round trip of 199 ms (1815).
#[test]
#[ignore = "slow"]
fn disputed_faults_that_once_broke_an_invariant() {
    assert_eq!([1179, 1682, 1815, 1846, 93_001_361].map(run_disputed).concat(), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn the_invariants_hold_under_one_partial_fault() {
    let broken: Vec<String> = seeds::fresh(seeds::WHOLE_COUNT).into_iter().flat_map(run).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
#[ignore = "slow"]
fn the_invariants_hold_while_the_nodes_disagree_on_a_fault() {
    let broken: Vec<String> = seeds::fresh(seeds::WHOLE_COUNT / 4).into_iter().flat_map(run_disputed).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
#[ignore = "slow"]
fn the_invariants_hold_when_a_node_returns_late() {
    for seed in seeds::fresh(seeds::WHOLE_COUNT / 10) {
        assert_eq!(broken_by_late_return(seed), [""; 0], "SIMULATION_SEED={seed}");
    }
}
