//! Kept keys beside a full cache, in the set-up `cluster`, under one partial failure after the other.
//!
//! ```text
//!   seed --> a fault at one node, for 6 s --> healed --> settled --> the next fault        clients at all nodes: INCR, RPUSH, cache SETs
//! ```
//!
//! No law about data is switched off by any fault. Only a stall of the machine excuses the law `progress`.
//!
//! - `TORTURE_SECONDS=3600`: rings begin for so long; without it there is one
//! - `TORTURE_SEED=17`: the first seed; else `SIMULATION_FIRST`, which `tests/run` makes from the commit
//! - `TORTURE_FAULT=Slow`: only this fault
//! - `TORTURE_OPTIONS=--minority=serve`: one more option for the nodes. With this one, splits must fail
//!
//! Lives here: the ring, its faults, and the law `progress`. Not here: the clients and the laws about data (`load`).

mod load;

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::node::program;
use support::random::Random;
use support::redis_server::Folder;
use support::ring::{PORT, Ring};
use support::setups::{CLUSTER, Setup};
use support::uring;
use support::wait::until_ok;
use support::ways::Ways;

use self::load::Load;
use super::number;
use super::watch::Watch;

/// Without slots, so that every node serves every key.
const SETUP: Setup = Setup { redis_cluster: false, ..CLUSTER };
const NODES_COUNT: usize = SETUP.nodes_count;
const FAULTS_PER_RING: u64 = 3;
/// The time within which the other nodes must serve all keys again, and the time for which that is watched.
const RECOVERY: Duration = Duration::from_secs(5);
const WATCHED: Duration = Duration::from_secs(1);
const STALL_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Split,
    Slow,
    Crash,
    BrokenLink,
    FailedDisk,
    Flapping,
    OneWayLink,
    WrongClock,
    Pause,
}

const FAULTS: [Fault; 9] = {
    use Fault::*;
    [Split, Slow, Crash, BrokenLink, FailedDisk, Flapping, OneWayLink, WrongClock, Pause]
};

struct Lab {
    ring: Ring,
    ways: Ways,
    folder: Folder,
}

#[test]
#[ignore = "takes a minute: tests/run torture"]
fn episodes_of_partial_failures() {
    let end = Instant::now() + Duration::from_secs(number("TORTURE_SECONDS").unwrap_or(0));
    for seed in number("TORTURE_SEED").or(number("SIMULATION_FIRST")).unwrap_or(0).. {
        play(seed);
        if Instant::now() >= end {
            return;
        }
    }
}

fn play(seed: u64) {
    let (mut lab, mut random, is_over) =
        (Lab::start(), Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1), AtomicBool::new(false));
    let load = Load::new((0..NODES_COUNT).map(|node| lab.ring.address(node)).collect());
    load.fill_cache(&lab.ring);
    let only =
        std::env::var("TORTURE_FAULT").ok().and_then(|name| FAULTS.into_iter().find(|fault| format!("{fault:?}") == name));
    let mut broken = Vec::new();
    std::thread::scope(|scope| {
        // The clients must also end after a panic here.
        let _end = End(&is_over);
        load.start(scope, &is_over, seed);
        for step in 0..FAULTS_PER_RING {
            let fault = only.unwrap_or(FAULTS[((seed * FAULTS_PER_RING + step) % FAULTS.len() as u64) as usize]);
            let node = random.below(NODES_COUNT as u64) as usize;
            sleep(Duration::from_millis(200 + random.below(600)));
            println!("seed {seed}: {fault:?} at n{node}");
            broken.extend(lab.suffer(fault, node, &load, &mut random));
        }
    });
    broken.extend(load.judge(&lab.ring));
    if !broken.is_empty() {
        (0..NODES_COUNT).for_each(|node| println!("n{node}:\n{}", lab.ring.node(node).log()));
        panic!("TORTURE_SEED={seed}: {broken:#?}");
    }
}

impl Lab {
    fn start() -> Self {
        let ring = Ring::unstarted(NODES_COUNT);
        let ways = Ways::new(&(0..NODES_COUNT).map(|node| ring.address(node)).collect::<Vec<_>>()).unwrap();
        let mut lab = Self { ring, ways, folder: Folder::new() };
        (0..NODES_COUNT).for_each(|node| lab.spawn(node));
        lab.settle();
        lab
    }

    fn spawn(&mut self, node: usize) {
        let folder = self.folder.path().join(format!("n{node}"));
        let mut command = Command::new(program());
        command.args(SETUP.options(&folder).unwrap()).args(["--ip", self.ring.ip(node), "--port", &PORT.to_string()]);
        command.envs(uring::environment()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.env("PBCACHE_DISK_SWITCHES", &folder).args(std::env::var("TORTURE_OPTIONS"));
        command.args(["--admin_port=0", &format!("--node_id=n{node}")]).args((0..NODES_COUNT).map(|other| {
            let address = if other == node { self.ring.address(node) } else { self.ways.address(node, other) };
            format!("--ringnode={address}/id=n{other}")
        }));
        self.ring.spawn(node, command);
    }

    fn settle(&self) {
        for node in 0..NODES_COUNT {
            until_ok(Duration::from_secs(60), || {
                let stats = self.ring.connect(node).stats("handoff wait 1");
                if stats.contains(&("settled".into(), "yes".into())) { Ok(()) } else { Err(format!("n{node}: {stats:?}")) }
            });
        }
    }

    /// Begins and ends a fault. Returns the breach of the law `progress`, if there is one.
    fn suffer(&mut self, fault: Fault, node: usize, load: &Load, random: &mut Random) -> Option<String> {
        let (watch, begun) = (Watch::start(), Instant::now());
        self.begin(fault, node);
        while fault == Fault::Flapping && begun.elapsed() < RECOVERY {
            sleep(Duration::from_millis(200 + random.below(900)));
            self.ways.heal(random.one_in(2));
            sleep(Duration::from_millis(200 + random.below(900)));
            self.begin(fault, node);
        }
        sleep(RECOVERY.saturating_sub(begun.elapsed()));
        let healthy: Vec<usize> = match fault {
            // The ends of a link refuse each other's kept keys.
            Fault::BrokenLink | Fault::OneWayLink => vec![(node + 2) % NODES_COUNT],
            Fault::FailedDisk | Fault::WrongClock => (0..NODES_COUNT).collect(),
            _ => (0..NODES_COUNT).filter(|&other| other != node).collect(),
        };
        let watched = Instant::now();
        sleep(WATCHED);
        // Each new cut fails requests, as a death does. But the other nodes must serve in every stretch of 2.5 s.
        let breach = match fault {
            Fault::Flapping => load
                .longest_pause(&healthy, begun)
                .filter(|pause| *pause > RECOVERY / 2)
                .map(|pause| format!("a pause of {pause:?}")),
            _ => load.failure_since(&healthy, watched),
        };
        self.end(fault, node, random.one_in(2));
        let stall = watch.longest();
        self.settle();
        breach
            .inspect(|breach| println!("    {breach}; stall {stall:?}"))
            .filter(|_| stall < STALL_MAX)
            .map(|breach| format!("progress: {fault:?} at n{node}: {breach}"))
    }

    fn begin(&self, fault: Fault, node: usize) {
        let (next, others) = ((node + 1) % NODES_COUNT, (0..NODES_COUNT).filter(|&other| other != node));
        let both_ways = others.flat_map(|other| [[node, other], [other, node]]);
        match fault {
            Fault::Split | Fault::Flapping => both_ways.for_each(|[from, to]| self.ways.cut(from, to)),
            Fault::Slow => both_ways.for_each(|[from, to]| self.ways.slow(from, to, Duration::from_millis(175))),
            Fault::BrokenLink => both_ways.filter(|ends| ends.contains(&next)).for_each(|[from, to]| self.ways.cut(from, to)),
            Fault::OneWayLink => self.ways.cut(node, next),
            Fault::Crash => self.ring.kill(node),
            Fault::Pause => self.ring.signal(node, libc::SIGSTOP),
            Fault::FailedDisk => std::fs::write(self.folder.path().join(format!("n{node}/fail")), "").unwrap(),
            Fault::WrongClock => assert_eq!(self.ring.connect(node).line("debugtime s3600\r\n"), "OK"),
        }
    }

    fn end(&mut self, fault: Fault, node: usize, resets: bool) {
        match fault {
            Fault::Split | Fault::Flapping | Fault::Slow | Fault::BrokenLink | Fault::OneWayLink => self.ways.heal(resets),
            Fault::Crash => self.spawn(node),
            Fault::Pause => self.ring.signal(node, libc::SIGCONT),
            Fault::FailedDisk => std::fs::remove_file(self.folder.path().join(format!("n{node}/fail"))).unwrap(),
            Fault::WrongClock => assert_eq!(self.ring.connect(node).line("debugtime s0\r\n"), "OK"),
        }
    }
}

struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
