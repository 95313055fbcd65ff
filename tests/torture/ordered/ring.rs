//! A ring with an ordered database, and the faults that it suffers.
//!
//! A node without a disk comes back as another voter. So such a ring loses only a minority of each group, and only when it is whole.
//!
//! Lives here: the options of the nodes, each fault and its end. Not here: processes (`nodes`), the network (`ways`).

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::random::Random;
use support::wait::until_ok;

use crate::nodes::{self, Nodes};
use crate::plan::Shape;
use support::ways::Ways;

/// The timeout for a condition that must come about.
const PATIENCE: Duration = Duration::from_secs(60);
const GROUPS_COUNT: u64 = 64;
/// Keys that show whether all groups write: fewer would often miss a group.
const PROBES_COUNT: usize = 400;

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    nodes_count: usize,
    copies: usize,
    has_disks: bool,
}

impl Setup {
    /// Two seeds in a row have rings with and without disks.
    pub fn of(seed: u64) -> Self {
        let (nodes_count, copies) = [(3, 3), (5, 3), (5, 5), (3, 3), (5, 3), (5, 5)][(seed % 6) as usize];
        Self { nodes_count, copies, has_disks: seed.is_multiple_of(2) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// kill -9 of a minority, which starts again when all groups write without it.
    Kill,
    /// kill -9 of all nodes with disks, or of a minority without, and a start at once.
    Crash,
    /// SIGSTOP of one node.
    Stop,
    /// A minority loses the others in both directions.
    Split,
    /// Ways are cut at random, also in one direction only.
    Cuts,
    /// Connections end, and can be made again at once.
    Resets,
    /// A node is cut off, takes requests that it cannot commit, and is killed.
    SplitAndKill,
}

impl Fault {
    /// Each fault once. Short episodes get through the first three or four.
    pub fn deck(random: &mut Random) -> Vec<Self> {
        let mut deck = shuffled(vec![Self::Split, Self::Stop, Self::Crash], random);
        deck.insert(0, Self::Kill);
        deck.extend(shuffled(vec![Self::Cuts, Self::Resets, Self::SplitAndKill], random));
        deck
    }
}

pub struct Ring {
    pub nodes: Nodes,
    ways: Ways,
    setup: Setup,
    /// When the ring was first whole: the beginning of all times of the episode.
    pub begun: Instant,
    /// For each `Kill` of a leader, the time until all groups had written again.
    pub standstills: Vec<Duration>,
}

impl Ring {
    pub fn start(setup: Setup, folder: &Path) -> Self {
        let shape = Shape { cores: (0..setup.nodes_count).map(|node| 1 + node % 2).collect(), redundancy: 2, secret: true };
        let addresses = nodes::addresses(setup.nodes_count);
        let ways = Ways::new(&addresses).expect("listeners between the nodes");
        let more = std::env::var("TORTURE_ORDERED_OPTIONS").unwrap_or_default();
        let line = format!("--admin_port 0 --database 2=ordered --ordered_prefix o: --ordered_copies {} {more}", setup.copies);
        let options = |node: usize| {
            let disk = setup.has_disks.then(|| format!("--data_dir={}", folder.join(format!("data{node}")).display()));
            line.split_whitespace().map(String::from).chain(disk).collect()
        };
        let nodes = Nodes::start_with(&shape, addresses, &ways, folder, options);
        let mut ring = Self { nodes, ways, setup, begun: Instant::now(), standstills: Vec::new() };
        ring.wait_until_whole();
        ring.begun = Instant::now();
        ring
    }

    /// Afterwards all nodes run and all ways are open, but the ring may not have recovered.
    pub fn suffer(&mut self, fault: Fault, random: &mut Random) {
        sleep(Duration::from_millis(100 + random.below(400)));
        // A kill is timed, so it too meets a whole ring.
        if fault == Fault::Kill || (!self.setup.has_disks && matches!(fault, Fault::Crash | Fault::SplitAndKill)) {
            self.wait_until_whole();
        }
        let all = shuffled((0..self.setup.nodes_count).collect(), random);
        let (few, others) = all.split_at(1 + random.below(self.setup.copies as u64 / 2) as usize);
        let ways = || all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to))).filter(|(from, to)| from != to);
        // From shorter than an election to longer than two.
        let length = Duration::from_millis(random.pick(&[400, 1200, 1500, 2000]) + random.below(300));
        println!("    {:6} ms: {fault:?}, first of {few:?}", self.begun.elapsed().as_millis());
        match fault {
            Fault::Kill => self.kill_and_time(few, others[0]),
            Fault::Crash => self.restart(if self.setup.has_disks { &all } else { few }),
            Fault::Stop => {
                self.nodes.stop(few[0]);
                sleep(length);
                self.nodes.resume(few[0]);
            }
            Fault::Split | Fault::SplitAndKill => {
                ways()
                    .filter(|(from, to)| few.contains(from) != few.contains(to))
                    .for_each(|(from, to)| self.ways.cut(from, to));
                sleep(length);
                if fault == Fault::SplitAndKill {
                    self.restart(few);
                }
            }
            Fault::Cuts => {
                ways().filter(|_| random.one_in(3)).for_each(|(from, to)| self.ways.cut(from, to));
                sleep(length);
            }
            Fault::Resets => (0..10).for_each(|_| {
                ways().filter(|_| random.one_in(4)).for_each(|(from, to)| self.ways.end(from, to));
                sleep(length / 10);
            }),
        }
        self.ways.heal(random.one_in(2));
    }

    fn restart(&mut self, victims: &[usize]) {
        // All stand still first: none sees another one die.
        victims.iter().for_each(|node| self.nodes.stop(*node));
        victims.iter().for_each(|node| self.nodes.kill(*node));
        victims.iter().for_each(|node| self.nodes.start_one(*node));
    }

    fn kill_and_time(&mut self, victims: &[usize], survivor: usize) {
        let led_count: u64 = victims.iter().map(|node| self.figure(*node, "groups_led").unwrap_or(0)).sum();
        let (killed, mut tries_count) = (Instant::now(), 0);
        victims.iter().for_each(|node| self.nodes.kill(*node));
        self.wait("all groups write after a kill", |ring| {
            tries_count += 1;
            ring.write_to_all_groups(survivor)
        });
        let (standstill, failed_count) = (killed.elapsed(), tries_count - 1);
        println!(
            "               {led_count} groups lost their leader: all wrote after {standstill:.2?}, {failed_count} tries failed"
        );
        self.standstills.extend((led_count > 0).then_some(standstill));
        victims.iter().for_each(|node| self.nodes.start_one(*node));
    }

    fn write_to_all_groups(&self, node: usize) -> Result<(), String> {
        let text: String = (0..PROBES_COUNT).map(|number| format!("set o:probe{number} 0 0 0\r\n\r\n")).collect();
        let answers = || {
            let mut stream = TcpStream::connect(self.nodes.addresses[node])?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.write_all(text.as_bytes())?;
            BufReader::new(stream).lines().take(PROBES_COUNT).collect::<std::io::Result<Vec<String>>>()
        };
        let answers = answers().map_err(|error| error.to_string())?;
        match answers.iter().find(|answer| *answer != "STORED") {
            None if answers.len() == PROBES_COUNT => Ok(()),
            other => Err(format!("node {node} answers {other:?}")),
        }
    }

    pub fn wait_until_whole(&mut self) {
        let check = |ring: &Self, node| match ring.figure(node, "groups_settled")? {
            GROUPS_COUNT => Ok(()),
            _ => Err(format!("node {node} has {:?}", ring.nodes.stats(node, "ordered")?)),
        };
        self.wait("all groups are settled", |ring| (0..ring.setup.nodes_count).try_for_each(|node| check(ring, node)));
    }

    fn figure(&self, node: usize, name: &str) -> Result<u64, String> {
        let stats = self.nodes.stats(node, "ordered")?;
        let found = stats.iter().find(|(other, _)| other == name).and_then(|(_, value)| value.parse().ok());
        found.ok_or_else(|| format!("node {node} has no {name} in {stats:?}"))
    }

    /// # Panics
    /// The condition does not come about, or a node ends by itself.
    pub fn wait(&mut self, what: &str, mut check: impl FnMut(&Self) -> Result<(), String>) {
        until_ok(PATIENCE, || {
            assert_eq!(self.nodes.ended(), [], "nodes have ended by themselves");
            check(self).map_err(|why| format!("waiting until {what}: {why}"))
        });
    }
}

fn shuffled<T>(mut things: Vec<T>, random: &mut Random) -> Vec<T> {
    (1..things.len()).for_each(|place| things.swap(place, random.below(place as u64 + 1) as usize));
    things
}
