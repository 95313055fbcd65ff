//! One connection's pipelined writes of a key, while a flush runs.
//!
//! Symptom: `append` was not stored, and the `delete` behind it found the key; or a set outlived the delete behind it.
//! Cause: all replicas refused the first write for their fences, so it was executed again. One replica had taken the second, which
//! therefore counted as earlier than the flush. Cure: a flushed write on which a later one has built counts as earlier too.
//!
//! Lives here: this story, at many timings. Not here: flushes among faults (`main`), between real nodes (`tests/torture`).

use std::collections::BTreeSet;

use pbcache::cluster::Mistake;
use pbcache::key::Key;

use super::coordinators::Way;
use super::{Story, plan_of};
use crate::world::World;
use crate::{Random, seeds};

/// Writes in the pipeline.
const WRITES_COUNT: u32 = 12;
const WRITER: (usize, u32) = (1, 0);
const FLUSHER: (usize, u32) = (2, 0);

#[derive(Clone, Copy, Debug)]
enum Write {
    Set(char),
    Add(char),
    Append(char),
    Delete,
}

impl Write {
    fn text(self) -> String {
        match self {
            Self::Set(letter) => format!("set k 0 0 1\r\n{letter}\r\n"),
            Self::Add(letter) => format!("add k 0 0 1\r\n{letter}\r\n"),
            Self::Append(letter) => format!("append k 0 0 1\r\n{letter}\r\n"),
            Self::Delete => "delete k\r\n".into(),
        }
    }

    /// Changes the key's value as a standalone node would, and returns the reply.
    fn apply(self, value: &mut Option<String>) -> &'static str {
        match (self, value.as_mut()) {
            (Self::Set(letter), _) | (Self::Add(letter), None) => *value = Some(letter.into()),
            (Self::Append(letter), Some(text)) => text.push(letter),
            (Self::Add(_), Some(_)) | (Self::Append(_), None) => return "NOT_STORED",
            (Self::Delete, _) => return value.take().map_or("NOT_FOUND", |_| "DELETED"),
        }
        "STORED"
    }
}

/// Runs the nodes for so long, and notes the replies to the writer by their place in the pipeline.
fn run(world: &mut World, ms: u64, replies: &mut [String]) {
    let end = world.now + ms;
    while world.step(end) {
        for (_, number, bytes) in std::mem::take(&mut world.answers).into_iter().filter(|(client, ..)| *client == WRITER) {
            replies[number as usize] = String::from_utf8(bytes).unwrap().trim_end().into();
        }
    }
}

/// The writes, replies and last value of a run, if they do not fit the order of the pipeline.
fn disorder(seed: u64, mistake: Option<Mistake>) -> Option<String> {
    let mut random = Random(seed);
    let cores = (0..4).map(|_| 1 + random.below(2) as u16).collect();
    let mut plan = plan_of(cores, 2 + random.below(2) as usize, mistake);
    plan.skew_ms = (0..4).map(|_| random.below(6) as i64).collect();
    let mut story = Story::of_world(World::new(plan, seed));
    let (writer, flusher, flush_at) = (random.below(4) as usize, random.below(4) as usize, random.below(WRITES_COUNT.into()));
    // All links exist, and the coordinator holds its leases.
    story.world.flush(flusher, FLUSHER, 0);
    story.pause(300);
    for _ in 0..5 {
        story.pause(40);
        story.ask(writer, &Write::Set('0').text());
    }
    story.world.jitter_ms = random.below(4);
    let owners = story.world.owners_of("k");
    let core = story.world.nodes[owners[0]].cores[0].routes.core_of(Key::new(b"k").hash).0;
    let (mut writes, mut replies) = (Vec::new(), vec![String::new(); WRITES_COUNT as usize]);
    for (number, letter) in (0..WRITES_COUNT).zip('a'..) {
        if u64::from(number) == flush_at {
            // The coordinator hears of the flush late, but both rounds overtake the responses to its replicas.
            story.world.delay_all(Way::Questions((flusher, 0), owners[0]), random.below(12));
            story.world.flush(flusher, FLUSHER, 1);
            for &owner in &owners[1..] {
                story.world.delay_all(Way::Questions((owners[0], core), owner), random.below(8));
                story.world.delay_all(Way::Answers(owner, (owners[0], core)), random.below(60));
            }
        }
        let write = [Write::Set(letter), Write::Add(letter), Write::Append(letter), Write::Delete][random.below(4) as usize];
        story.world.request(writer, 0, WRITER, number, write.text().as_bytes());
        writes.push(write);
        run(&mut story.world, random.below(3), &mut replies);
    }
    run(&mut story.world, 300, &mut replies);
    let last = story.ask(writer, "get k\r\n").lines().nth(1).map(String::from);
    // Each of the flush's fences may empty the key, so it may be absent behind any write.
    let mut values = BTreeSet::from([Some("0".to_string()), None]);
    for (write, reply) in writes.iter().zip(&replies) {
        values = values.into_iter().filter_map(|mut value| (write.apply(&mut value) == reply).then_some(value)).collect();
        values.extend(values.first().map(|_| None));
    }
    (!values.contains(&last)).then(|| format!("SIMULATION_SEED={seed}: {writes:?}, {replies:?}, then {last:?}"))
}

#[test]
#[ignore = "slow"]
fn pipelined_writes_keep_their_order_through_a_flush() {
    let failures: Vec<String> = seeds::sample(2000).into_iter().filter_map(|seed| disorder(seed, None)).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_flushed_write_that_is_repeated_behind_its_successor_is_caught() {
    seeds::first_that_breaks("order", 1, |seed| disorder(seed, Some(Mistake::FlushedWriteRepeated)).is_some());
}
