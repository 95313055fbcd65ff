//! The running servers of a table, and the rounds of one row.
//!
//! A server stays up, with its keys, as long as successive rows use it. A failure makes one cell invalid: the other cells are measured,
//! and the next row starts that server anew.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::programs::{Guard, Role};
use super::rows::{Cell, Cost, Row, Setup};
use super::secrets::Secrets;
use crate::doors::Protocol;
use crate::options::TableOptions;
use crate::report::comparison::Sample;
use crate::servers::access::Access;
use crate::servers::server::{Server, free_ports};
use crate::servers::stats;
use crate::servers::target::Target;
use crate::session::{Client, Pace, Session};
use crate::tally::{INVALID_SHARE, Tally};
use crate::verify::{Ledger, writer_name};
use crate::work::Work;
use crate::work::arrivals::Arrival;
use crate::work::keys::KeySpace;
use crate::work::mix::Mix;
use crate::work::values::Sizes;
use crate::{compare, interrupt};

/// Ends its servers when dropped.
pub struct Stage<'a> {
    options: &'a TableOptions,
    secrets: &'a Secrets,
    /// The second CPU, if there is one.
    client_cpus: Vec<usize>,
    /// All others.
    server_cpus: Vec<usize>,
    running: Vec<Running>,
    /// Wrong answers so far.
    pub faults_count: u64,
}

struct Running {
    setup: Setup,
    /// Clients talk to the first.
    servers: Vec<Server>,
    ledger: Arc<Ledger>,
}

impl<'a> Stage<'a> {
    pub fn new(options: &'a TableOptions, secrets: &'a Secrets) -> Self {
        let mut server_cpus: Vec<usize> =
            core_affinity::get_core_ids().unwrap_or_default().iter().map(|core| core.id).collect();
        let client_cpus = if server_cpus.len() > 1 { vec![server_cpus.remove(1)] } else { Vec::new() };
        Self { options, secrets, client_cpus, server_cpus, running: Vec::new(), faults_count: 0 }
    }

    /// Gives each cell of the row its samples, or the reason why it is invalid.
    pub fn measure(&mut self, row: &mut Row) {
        self.running.retain(|running| row.uses(&running.setup));
        let mut sessions: Vec<_> = row.cells.iter().map(|cell| self.open(row, cell)).collect();
        let [warm_up, duration] = [self.options.warm_up, self.options.duration].map(Duration::from_secs_f64);
        let closed = Pace { warm_up, duration, depth: row.depth as usize, rate: None, requests_max: None };
        let rate = row.load_share.and_then(|share| Some(share * self.saturated_rate(&mut sessions, closed)?));
        for round in 0..self.options.rounds {
            // The buffers of new connections have yet to grow.
            let warm_up = if round == 0 { warm_up + duration } else { warm_up };
            let pace = Pace { warm_up, rate: rate.map(|rate| (rate.max(1.0), Arrival::Poisson)), ..closed };
            for (cell, opened) in row.cells.iter_mut().zip(&mut sessions) {
                let Ok((index, session)) = opened else { continue };
                match self.round(*index, session, pace, row.cost) {
                    Ok(sample) => cell.samples.push(sample),
                    Err(words) => *opened = Err(words),
                }
            }
        }
        for (cell, opened) in row.cells.iter_mut().zip(sessions) {
            cell.invalid = opened.err();
            // An echo is started for the bytes of one row.
            if cell.invalid.is_some() || cell.role == Role::Echo {
                self.running.retain(|running| running.setup != cell.setup);
            }
        }
    }

    /// Requests per second of the first cell that works, in one round of a closed loop.
    fn saturated_rate(&mut self, sessions: &mut [Result<(usize, Session), String>], pace: Pace) -> Option<f64> {
        sessions.iter_mut().find_map(|opened| {
            let (index, session) = opened.as_ref().ok()?;
            let sample = self.round(*index, session, pace, Cost::RequestNs);
            sample.map(|sample| sample.rate).map_err(|words| *opened = Err(words)).ok()
        })
    }

    fn round(&mut self, index: usize, session: &Session, pace: Pace, cost: Cost) -> Result<Sample, String> {
        let (sample, tally) = compare::round(session, pace, &mut self.running[index].servers)?;
        self.faults_count += tally.faults_count();
        objection(&tally, cost).map_or(Ok(sample), Err)
    }

    /// Connects to the servers of a cell, which are started and filled unless they run. Gives their index in `running`.
    fn open(&mut self, row: &Row, cell: &Cell) -> Result<(usize, Session), String> {
        if interrupt::CAUGHT.load(Ordering::Relaxed) {
            return Err("interrupted".into());
        }
        let (setup, work) = (&cell.setup, work(row, &cell.setup)?);
        let raw = (cell.role == Role::Echo).then(|| compare::exchange(&work));
        let password_file = (setup.guard == Guard::Rights).then(|| self.secrets.password_file());
        let access = Access::new(setup.guard == Guard::Tls, password_file.as_deref())?;
        let client = |server: &Server| Client {
            targets: vec![Target::Tcp(server.address)],
            protocol: cell.protocol,
            access: access.clone(),
            raw,
            connections: row.connections as usize,
            threads: setup.layout.as_ref().map_or(1, |layout| layout.client_threads),
            cpus: setup.layout.as_ref().map_or(&self.client_cpus, |layout| &layout.client_cpus).clone(),
            timeout: ANSWER_TIMEOUT,
            verify: true,
            churn: 0,
            spin: false,
            placement: None,
            crossing: cell.crossing,
        };
        let index = self.running.iter().position(|running| running.setup == *setup).unwrap_or(self.running.len());
        if index == self.running.len() {
            let servers = self.start(raw.map_or_else(|| setup.command.clone(), compare::echo_command), setup)?;
            let ledger = Arc::new(Ledger::new(setup.keys, writer_name(), false));
            if raw.is_none() {
                let stored = Work { mix: Mix::new(&[(setup.stored, 1.0)]), ..work.clone() };
                let tally = compare::store(&client(&servers[0]), stored, &ledger)?;
                self.faults_count += tally.faults_count();
                tally.fault_samples.first().cloned().or_else(|| tally.unserved("load", INVALID_SHARE)).map_or(Ok(()), Err)?;
            }
            self.running.push(Running { setup: setup.clone(), servers, ledger });
        }
        let Running { servers, ledger, .. } = &self.running[index];
        let mut client = client(&servers[0]);
        if cell.crossing.is_some() {
            client.use_shard_ports()?;
        }
        Ok((index, Session::open(&client, &Arc::new(work), ledger)?))
    }

    fn start(&self, mut command: String, setup: &Setup) -> Result<Vec<Server>, String> {
        let ports = free_ports(setup.nodes)?;
        if let [port] = ports[..] {
            let cpus: Vec<usize> = match &setup.layout {
                Some(layout) => layout.server_cpus.clone(),
                None => self.server_cpus.iter().chain(&self.client_cpus).copied().take(setup.cores).collect(),
            };
            return Ok(vec![Server::start_on(&command, port, &cpus, Stdio::null())?]);
        }
        command.extend(ports.iter().map(|port| format!(" --ringnode 127.0.0.1:{port}")));
        let mut cpus = self.server_cpus.iter().copied().cycle();
        let nodes = ports.iter().map(|port| Server::start_on(&command, *port, cpus.next().as_slice(), Stdio::null()));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        await_settled(&nodes)?;
        Ok(nodes)
    }
}

/// Why a round says nothing about the cost.
fn objection(tally: &Tally, cost: Cost) -> Option<String> {
    if let Some(words) = tally.fault_samples.first() {
        return Some(format!("wrong answers, first: {words}"));
    }
    tally.unserved("measurement", INVALID_SHARE).or_else(|| match cost {
        Cost::ItemBytes => (tally.unexplained_misses == 0).then(|| "the server is not full: it held every key".into()),
        _ => (tally.share(tally.unexplained_misses) > INVALID_SHARE)
            .then(|| format!("{} reads missed a stored key, and a miss is cheaper than a hit", tally.unexplained_misses)),
    })
}

fn work(row: &Row, setup: &Setup) -> Result<Work, String> {
    Ok(Work {
        keys: KeySpace { count: setup.keys, size: 16 },
        distribution: compare::distribution(setup.stored, row.distribution),
        sizes: Sizes::Fixed(setup.value_bytes),
        mix: row.mix.clone(),
        multi_get: row.multi_get,
        ttls: "0".parse()?,
        fill_misses: false,
        seed: 1,
        trace: None,
    })
}

/// Until a ring is settled, a node may serve keys of the others itself.
pub fn await_settled(nodes: &[Server]) -> Result<(), String> {
    let is_settled = |node: &Server| {
        stats::read(&Target::Tcp(node.address), &Access::default(), Protocol::Text, "handoff wait 1")
            .is_some_and(|stats| stats.get("settled").is_some_and(|word| word == "yes"))
    };
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while !nodes.iter().all(is_settled) {
        if Instant::now() > deadline || interrupt::CAUGHT.load(Ordering::Relaxed) {
            return Err(format!("the ring did not settle in {} s", SETTLE_TIMEOUT.as_secs()));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_skips_work_gets_no_figure() {
        let served = || Tally { answers: 1000, ..Tally::default() };
        for (tally, cost, words) in [
            (Tally { unexplained_misses: 1, ..served() }, Cost::RequestNs, "valid"),
            (Tally { unexplained_misses: 2, ..served() }, Cost::RequestNs, "2 reads missed"),
            (Tally { unexplained_misses: 2, ..served() }, Cost::ItemBytes, "valid"),
            (served(), Cost::ItemBytes, "not full"),
            (Tally { refusals: 2, ..served() }, Cost::RequestNs, "refused"),
            (Tally { fault_samples: vec!["torn".into()], ..served() }, Cost::RequestNs, "wrong answers"),
        ] {
            let verdict = objection(&tally, cost).unwrap_or("valid".into());
            assert!(verdict.contains(words), "{verdict}, not {words}");
        }
    }
}
