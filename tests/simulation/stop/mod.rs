//! Planned stops: one node after the other ends as a service manager ends it, and starts again, while clients work at the others.
//!
//! They may feel nothing of it: no request fails, and of none is it in doubt whether it was executed. The same nodes, when they end without a
//! word, leave such doubts: else nothing would be seen here.
//!
//! Lives here: how a node ends, as `node` and the runtime do it, and these runs. Not here: machinery (`world`), what is judged (`laws`).

mod power;

use std::collections::BTreeSet;

use pbcache::buffer::Buffer;
use pbcache::cluster::{Ack, Turn};

use super::clients::Clients;
use super::world::World;
use super::{advance, conclude, plan, seeds, settle};

/// Seeds of a normal run.
const SEEDS_COUNT: usize = 20;
/// Longest end of a node, in virtual milliseconds.
const END_MS_MAX: u64 = 5000;

impl World {
    /// Runs something on every core of a node. Whether it is so on all.
    fn on_all(&mut self, node: usize, run: impl Fn(&mut Turn<'_>) -> bool) -> bool {
        let answers: Vec<bool> = (0..self.nodes[node].cores.len()).map(|core| self.with_turn(node, core, &run)).collect();
        answers.into_iter().all(|answer| answer)
    }

    /// Tells other nodes over their links that this one ends; each link once.
    fn say_go_away(&mut self, node: usize, told: &mut BTreeSet<usize>) {
        for index in 0..self.connections.len() {
            let connection = &self.connections[index];
            let (core, is_link) = (usize::from(connection.to.1), connection.open && connection.is_made);
            if connection.to.0 == node && is_link && told.insert(index) {
                let mut word = Buffer::default();
                self.with_turn(node, core, |turn| turn.say_go_away(&mut word));
                self.send(index, true, word.flatten());
            }
        }
    }

    /// Whether others have links to a node, or it waits for them.
    fn is_needed(&self, node: usize) -> bool {
        let has_links = self.connections.iter().any(|connection| connection.open && connection.to.0 == node);
        let waits = |core: &pbcache::shard::Shard| core.cluster.as_ref().is_some_and(|cluster| cluster.operations() > 0);
        has_links || self.nodes[node].cores.iter().any(waits)
    }
}

/// A node ends: it finishes what it has begun, tells the others, and waits for them.
pub(super) fn end(world: &mut World, clients: &mut Clients, node: usize) {
    let (deadline, mut told) = (world.now + END_MS_MAX, BTreeSet::new());
    let step = |world: &mut World, clients: &mut Clients| {
        let next = world.now + 2;
        advance(world, clients, next);
        world.now < deadline
    };
    world.on_all(node, |turn| {
        turn.begin_drain();
        true
    });
    while !world.on_all(node, |turn| turn.has_finished()) && step(world, clients) {}
    world.on_all(node, |turn| {
        turn.end_drain();
        true
    });
    world.say_go_away(node, &mut told);
    while world.is_needed(node) && step(world, clients) {
        world.say_go_away(node, &mut told);
    }
}

/// Restarts all nodes of a seed, one after the other; what is broken.
fn run(seed: u64, is_planned: bool) -> Vec<String> {
    let (mut plan, _) = plan(seed);
    (plan.ack, plan.redundancy, plan.memory_bytes) = (Ack::Live, plan.redundancy.max(2), 32 << 20);
    // With hardly any, nodes are told of keys that they have, and two of them may execute something at once: with and without a stop.
    plan.handoff_bytes = 1 << 20;
    let mut world = World::new(plan, seed);
    let mut clients = Clients::new(6, world.plan.keys.min(400), 20, false);
    (0..clients.clients.len()).for_each(|client| world.wake_client(client, 10 + client as u64));
    let mut broken = Vec::new();
    for node in 0..world.nodes.len() {
        settle(&mut world, &mut clients, &mut broken);
        world.closed_to_clients = Some(node);
        let moved = world.now + 200;
        advance(&mut world, &mut clients, moved);
        clients.calm = Some(1 + node as u32);
        let moment = world.now + 100 + world.random.below(100);
        advance(&mut world, &mut clients, moment);
        if is_planned {
            end(&mut world, &mut clients, node);
        }
        world.crash(node);
        let later = world.now + 1000;
        advance(&mut world, &mut clients, later);
        clients.calm = None;
        world.closed_to_clients = None;
        world.restart(node);
    }
    broken.extend(conclude(&mut world, &mut clients, false));
    broken
}

#[test]
#[ignore = "slow"]
fn a_planned_stop_leaves_nobody_in_doubt() {
    let broken =
        seeds::sample(SEEDS_COUNT).into_iter().map(|seed| (seed, run(seed, true))).find(|(_, broken)| !broken.is_empty());
    assert_eq!(broken, None);
}

#[test]
#[ignore = "slow"]
fn a_stop_without_a_word_is_felt() {
    let is_felt = |seed| run(seed, false).iter().any(|sentence| sentence.starts_with("no-errors"));
    assert!((0..20).any(is_felt), "what the planned stop is there for is not seen");
}
