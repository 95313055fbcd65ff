//! The ordered keyspace under virtual time, with faults from a seed.
//!
//! ```text
//!   founding -> rest -> scene -> heal -> all groups write -> rest -> scene -> .. -> last reads -> histories
//! ```
//!
//! Lives here: what a seed stands for, and the mistakes that the laws must catch. Not here: machinery (`world`, `links`, `disk`), `clients`,
//! `scenes`, the laws (`laws`, `histories`), single cases (`stories`), bytes (`formats`), groups on the nodes of a ring (`in_ring`).

mod clients;
mod disk;
mod formats;
mod histories;
mod in_ring;
mod laws;
mod links;
mod scenes;
mod stories;
mod world;

use std::panic::AssertUnwindSafe;

use pbcache::ordered::Mistake;
use support::random::Random;

use self::clients::Ask;
pub use self::in_ring::Groups;
use self::scenes::Scene;
use self::world::World;
use crate::seeds;

#[derive(Clone)]
pub struct Plan {
    seed: u64,
    nodes: usize,
    copies: u8,
    groups: u8,
    has_disks: bool,
    log_bytes_min: usize,
    /// With a small step, each group counts as large. `None`: the nodes do all work at once.
    step_bytes: Option<usize>,
    /// Greatest difference of two clocks.
    skew_ms: u64,
    /// Longest way of a message without a fault. A sync takes twice as long.
    latency_ms: u64,
    /// Mean time between the requests of a connection.
    think_ms: u64,
    /// One group has a snapshot of several pieces.
    has_ballast: bool,
    scenes: Vec<Scene>,
    /// Each scene begins while one group is busy enough for its leader to hold entries back.
    has_rushes: bool,
    mistake: Option<Mistake>,
    /// Another mistake: a node without its saves takes its old id.
    reuses_voters: bool,
}

fn random_of(seed: u64) -> Random {
    Random(xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()) | 1)
}

fn plan(seed: u64) -> Plan {
    let random = &mut random_of(seed);
    Plan {
        seed,
        nodes: random.pick(&[2, 3, 3, 3, 4, 4, 5, 6]),
        copies: random.pick(&[1, 3, 3, 3, 3, 3, 5, 5]),
        groups: random.pick(&[2, 2, 3, 4]),
        has_disks: !random.one_in(3),
        log_bytes_min: random.pick(&[1 << 10, 8 << 10, 64 << 10]),
        skew_ms: random.pick(&[0, 50, 2000]),
        latency_ms: random.pick(&[1, 2, 10]),
        think_ms: random.pick(&[80, 150, 300]),
        has_ballast: random.one_in(10),
        scenes: (0..6).map(|_| random.pick(scenes::SCENES)).collect(),
        has_rushes: random.one_in(3),
        step_bytes: random.pick(&[None, Some(64), Some(64), Some(1 << 10)]),
        mistake: None,
        reuses_voters: false,
    }
}

/// Three nodes with disks, and two groups.
fn small_plan(seed: u64) -> Plan {
    Plan {
        nodes: 3,
        copies: 3,
        groups: 2,
        has_disks: true,
        has_ballast: false,
        has_rushes: false,
        step_bytes: None,
        ..plan(seed)
    }
}

/// A ring at rest whose clients are idle.
fn founded(plan: Plan) -> World {
    let mut world = World::new(plan);
    if !world.plan.reuses_voters {
        scenes::founding(&mut world);
    }
    laws::come_to_rest(&mut world);
    world.clients.expect_calm(u8::MAX);
    world
}

/// Runs a plan, and returns the broken invariants.
fn run(plan: Plan) -> Vec<String> {
    let mut world = founded(plan.clone());
    if plan.has_ballast {
        world.clients.order(0, 0, Ask::Other("setrange _ballast 600000 x"));
    }
    world.clients.are_busy = true;
    for scene in plan.scenes {
        let ms = 200 + world.random.below(800);
        world.run(ms);
        if plan.has_rushes {
            scenes::begin_rush(&mut world);
        }
        scene(&mut world);
        laws::heal(&mut world);
        if world.broken.iter().any(|sentence| sentence.starts_with("O6") || sentence.starts_with("rest")) {
            break;
        }
    }
    laws::take_stock(&mut world);
    let undecided_count = histories::judge(&world.clients.records, plan.skew_ms, &mut world.broken);
    if undecided_count > 0 {
        println!("seed {}: the search gave up on {undecided_count} keys", plan.seed);
    }
    world.broken
}

/// | seed | symptom | cause |
/// |---|---|---|
/// | 1002 | two copies had other members at one index | two foundings of one node within a second had one lineage |
/// | 1127 | no majority in a ring that shrank to two | a living voter went before one that had just died and was removed |
/// | 10150944 | no majority after one death in a ring of four | a leader with an old table removed a voter that had just joined |
const FAILED_ONCE: &[u64] = &[1002, 1127, 10_150_944];

#[test]
#[ignore = "slow"]
fn all_laws_hold_under_faults() {
    let broken = |seed: u64| std::panic::catch_unwind(|| run(plan(seed))).unwrap_or_else(|_| vec!["a panic".into()]);
    let seeds = [seeds::sample(400), FAILED_ONCE.to_vec()].concat();
    let count_failures = |seeds: &[u64]| {
        let failures = seeds.iter().map(|seed| (seed, broken(*seed))).filter(|(_, broken)| !broken.is_empty());
        failures
            .inspect(|(seed, broken)| println!("SIMULATION_SEED={seed}\n    {}", broken[..broken.len().min(3)].join("\n    ")))
            .count()
    };
    let share = seeds.len().div_ceil(std::thread::available_parallelism().map_or(1, usize::from));
    let failed_count: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = seeds.chunks(share).map(|seeds| scope.spawn(move || count_failures(seeds))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!(failed_count, 0, "seeds that break a law, of {}", seeds.len());
}

/// A mistake must break this law, in a ring that plays one scene again and again.
fn is_caught(law: &str, scene: Scene, plant: impl Fn(&mut Plan)) {
    let plan_of = |seed: u64| {
        let mut plan = Plan { think_ms: 60, scenes: vec![scene; 2], ..small_plan(seed) };
        plant(&mut plan);
        plan
    };
    let seed = seeds::first_that_breaks(law, 0, |seed| {
        // A mistake may end in a panic of Raft before a law sees it.
        let broken = std::panic::catch_unwind(AssertUnwindSafe(|| run(plan_of(seed)))).unwrap_or_default();
        broken.iter().any(|sentence| sentence.starts_with(law))
    });
    assert_eq!(run(Plan { mistake: None, reuses_voters: false, ..plan_of(seed) }), [""; 0]);
}

/// Connections that think so long leave the keys to the requests of a scene.
const IDLE_MS: u64 = 1 << 30;

macro_rules! caught {
    ($($name:ident: $law:literal, $scene:ident, $mistake:ident $(, $field:ident = $value:expr)*;)*) => {$(
        #[test]
        fn $name() {
            is_caught($law, scenes::$scene, |plan| {
                plan.mistake = Some(Mistake::$mistake);
                $(plan.$field = $value;)*
            });
        }
    )*};
}

caught! {
    an_answer_before_the_commit_loses_a_write: "O2", desertion, AnswerBeforeCommit, think_ms = IDLE_MS;
    an_answer_before_the_commit_gives_a_lock_two_owners: "O8", desertion, AnswerBeforeCommit, think_ms = IDLE_MS;
    an_unconfirmed_read_shows_an_old_value: "O1", sleeper, ReadUnconfirmed;
    a_leader_that_executes_early_misses_writes: "O1", failover, ExecuteEarly, latency_ms = 10;
    a_gap_changes_the_order_of_a_connection: "pipeline", stuck_disk, GapTaken, copies = 1, think_ms = 300;
    an_engine_that_is_kept_differs: "O3", failover, EngineKept;
    an_unsynced_entry_is_lost: "O2", blackout, Unsynced;
    a_snapshot_that_counts_at_once_differs: "O3", storm, SnapshotAtOnce, log_bytes_min = 1 << 10;
    a_follower_that_expires_items_differs: "O3", fast_clock, FollowerExpires, skew_ms = 2000;
    a_time_without_an_entry_brings_a_lock_back: "O1", fast_clock, TimeUnlogged, skew_ms = 2000, think_ms = IDLE_MS;
    a_write_without_a_receipt_takes_effect_twice: "once", overtaking, NoReceipts;
    a_refusal_without_a_receipt_takes_a_lock: "O1", overtaking, RefusalUnlogged, think_ms = IDLE_MS;
    a_late_answer_turns_two_reads_around: "pipeline", overtaking, LateAnswerTaken;
}

#[test]
fn an_old_id_without_its_saves_loses_a_write() {
    is_caught("O2", scenes::amnesia, |plan| plan.reuses_voters = true);
}
