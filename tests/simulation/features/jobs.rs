//! The law `job-once`: a counter that jobs raise equals the acknowledged jobs, plus at most those whose fate is unknown, whoever dies.
//!
//! Lives here: runs by seed, and their planted mistake. Not here: machinery (`world`), jobs on real nodes (`tests/node/jobs.rs`).

use std::sync::Arc;

use pbcache::call::jobs::{Job, JobOptions, JobResult, Jobs, NamedJob};
use pbcache::cluster::Mistake;

use crate::redis::typed;
use crate::stories::{Story, plan_of};
use crate::world::World;
use crate::{Random, seeds};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// Raises the counter, and then fails if it is told to.
fn raise(job: &mut Job<'_>) -> JobResult {
    let count = job.call(&[b"GET", job.key()])?.as_integer().unwrap_or(0) + 1;
    job.put(job.key(), count.to_string())?;
    job.answer(count);
    if job.arguments().is_empty() { Ok(()) } else { Err("as told".into()) }
}

fn install(world: &mut World, node: usize, options: JobOptions) {
    let jobs = Arc::<Jobs>::default();
    jobs.install(&[NamedJob::new("raise", options, raise)], || 0);
    world.nodes[node].cores.iter_mut().for_each(|core| core.engine.share_jobs(jobs.clone()));
}

/// The replies that the client of node 0 has received, and the sum of the counters in the end.
#[derive(Debug, Default)]
struct Tally {
    asked: u32,
    acknowledged: u32,
    failed: u32,
    counted: u32,
}

impl Tally {
    fn unknown(&self) -> u32 {
        self.asked - self.acknowledged - self.failed
    }

    fn is_lawful(&self) -> bool {
        (self.acknowledged..=self.acknowledged + self.unknown()).contains(&self.counted)
    }

    fn work(&mut self, world: &mut World, ms: u64, pause_ms: u64) {
        let end = world.now + ms;
        while world.now < end {
            let words = ["JOB", "RUN", "raise", KEYS[world.random.below(KEYS.len() as u64) as usize], "fail"];
            let count = if world.random.below(5) == 0 { 5 } else { 4 };
            world.request(0, 0, (0, 0), self.asked, typed::words(&words[..count]).as_bytes());
            self.asked += 1;
            self.listen(world, pause_ms);
        }
    }

    fn listen(&mut self, world: &mut World, ms: u64) {
        let end = world.now + ms;
        while world.step(end) {
            for (_, _, answer) in world.answers.drain(..) {
                self.acknowledged += u32::from(answer.starts_with(b":"));
                self.failed += u32::from(answer.starts_with(b"-JOBFAILED"));
            }
        }
    }
}

fn run(seed: u64, options: JobOptions, mistake: Option<Mistake>) -> Tally {
    let mut random = Random(seed);
    let cores: Vec<u16> = (0..3 + random.below(2)).map(|_| 1 + random.below(2) as u16).collect();
    let (nodes, mut tally) = (cores.len(), Tally::default());
    let mut world = World::new(plan_of(cores, 2, mistake), seed);
    (0..nodes).for_each(|node| install(&mut world, node, options));
    for victim in 1..nodes {
        tally.work(&mut world, 100 + random.below(50), 1);
        world.crash(victim);
        tally.work(&mut world, 1500, 20);
        world.restart(victim);
        install(&mut world, victim, options);
        tally.work(&mut world, 4000, 40);
    }
    tally.listen(&mut world, 6000);
    assert_eq!(world.broken, [""; 0], "seed {seed}");
    let mut story = Story::of_world(world);
    let count_of = |key| story.ask(0, &typed::words(&["INCRBY", key, "0"]))[1..].parse::<u32>().unwrap();
    Tally { counted: KEYS.map(count_of).iter().sum(), ..tally }
}

#[test]
#[ignore = "slow"]
fn a_job_counts_once_whoever_dies() {
    for seed in seeds::sample(10) {
        let tally = run(seed, JobOptions::new(), None);
        assert!(tally.is_lawful() && tally.acknowledged > 0 && tally.failed > 0, "job-once: SIMULATION_SEED={seed}: {tally:?}");
    }
}

#[test]
fn a_job_that_is_sent_again_is_caught() {
    assert!((0..40).any(|seed| !run(seed, JobOptions::new(), Some(Mistake::JobRepeated)).is_lawful()));
}

#[test]
fn a_repeatable_job_is_answered_though_its_node_dies() {
    let seed = (0..40).find(|&seed| run(seed, JobOptions::new(), None).unknown() > 0).expect("a death under a job");
    let tally = run(seed, JobOptions::new().repeatable(), None);
    assert!(tally.unknown() == 0 && tally.counted >= tally.acknowledged, "{tally:?}");
}
