//! A large ring goes through a join, a crash and a rolling restart while clients work. The laws hold, and links grow with the nodes alone.
//!
//! | environment | default | |
//! |---|---|---|
//! | `SIMULATION_NODES` | 8 | nodes before the join |
//! | `SIMULATION_CORES` | 8 | cores of each |
//! | `SIMULATION_RESTARTS` | all | nodes that the rolling restart takes |
//!
//! Time and memory grow with cores times the square of the nodes. With `--nocapture`, each step prints a line.
//!
//! Lives here: this run. Not here: small rings under random faults (`ring`), real nodes (`benches/parts/ring_size.py`).

use std::time::Instant;

use pbcache::cluster::links::LinkState;
use pbcache::shard::Shard;

use super::{Change, Tables, end_changes};
use crate::clients::Clients;
use crate::stories::plan_of;
use crate::world::{Plan, World};
use crate::{conclude, seeds, settle, stop};

struct Run {
    world: World,
    tables: Tables,
    clients: Clients,
    broken: Vec<String>,
    started: Instant,
}

impl Run {
    #[allow(clippy::disallowed_methods)] // the real time is only printed
    fn new(nodes: usize, cores: u16) -> Self {
        let (started, plan) = (Instant::now(), plan_of(vec![cores; nodes + 1], 2, None));
        let plan = Plan { nodes, spare: 1, buckets: 10_000_000, keys: 5000, memory_bytes: usize::from(cores) << 22, ..plan };
        let mut world = World::new(plan, seeds::sample(1)[0]);
        let (tables, clients) = (Tables::new(&mut world), Clients::new(16, world.plan.keys, 20, false));
        (0..clients.clients.len()).for_each(|client| world.wake_client(client, 10 + client as u64));
        Self { world, tables, clients, broken: Vec::new(), started }
    }

    fn pass(&mut self, ms: u64) {
        let end = self.world.now + ms;
        self.tables.advance(&mut self.world, &mut self.clients, end);
    }

    /// Waits until the ring has settled, and checks the links.
    fn end_step(&mut self, step: &str) {
        assert!(self.tables.wait(&mut self.world, &mut self.clients), "{step}: the tables differ");
        settle(&mut self.world, &mut self.clients, &mut self.broken);
        assert_eq!(self.broken, [""; 0], "{step}");
        let (links_count, others_count) = (self.links_count_max(), self.world.nodes.len() - 1);
        let (virtual_ms, real) = (self.world.now, self.started.elapsed());
        println!("{step}: settled at {virtual_ms} ms after {real:.0?}, a core has up to {links_count} links");
        // The first contact with a node goes to its core 0.
        assert!(links_count <= 2 * others_count, "{step}: {links_count} links to {others_count} nodes");
    }

    fn links_count_max(&self) -> usize {
        let count = |core: &Shard| {
            let links = &core.cluster.as_ref().unwrap().links;
            links.ids().filter(|&link| links.link(link).state != LinkState::Idle).count()
        };
        self.world.nodes.iter().flat_map(|node| &node.cores).map(count).max().unwrap()
    }

    fn join(&mut self) {
        self.clients.calm = Some(1);
        self.pass(300);
        let change = Change { told: "a node joins".into(), driver: self.tables.join(&mut self.world), is_leave: false };
        self.broken.extend(end_changes(&mut self.world, &mut self.clients, &mut self.tables, &[change]));
        self.clients.calm = None;
    }

    fn crash(&mut self, node: usize) {
        self.pass(100);
        self.world.crash(node);
        self.pass(700);
        self.tables.restart(&mut self.world, node);
    }

    /// No client may feel this.
    fn stop_and_start(&mut self, node: usize) {
        self.world.closed_to_clients = Some(node);
        self.pass(200);
        self.clients.calm = Some(2 + node as u32);
        self.pass(50);
        stop::end(&mut self.world, &mut self.clients, node);
        self.world.crash(node);
        self.pass(100);
        (self.clients.calm, self.world.closed_to_clients) = (None, None);
        self.tables.restart(&mut self.world, node);
    }
}

#[test]
#[ignore = "slow"]
fn a_large_ring_keeps_the_laws_with_one_link_for_each_core_and_node() {
    let size = |name: &str, default: usize| seeds::number(name).map_or(default, |number| number as usize);
    let nodes = size("SIMULATION_NODES", 8);
    let mut run = Run::new(nodes, size("SIMULATION_CORES", 8) as u16);
    run.end_step("start");
    (run.clients.steady, run.clients.sound) = (true, Some(1));
    run.join();
    run.end_step("join");
    run.crash(nodes / 2);
    run.end_step("crash");
    for node in 0..size("SIMULATION_RESTARTS", nodes + 1) {
        run.stop_and_start(node);
        run.end_step(&format!("restart of {node}"));
    }
    assert_eq!(conclude(&mut run.world, &mut run.clients, false), [""; 0]);
    println!("{} requests, {} ms after {:.0?}", run.clients.history.len(), run.world.now, run.started.elapsed());
}
