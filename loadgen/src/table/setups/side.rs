//! One side of a row: servers in the state of their set-up, with their clients, and the cost of one round.
//!
//! Lives here: filling, idle clients, and the checks that the work was done. Not here: processes (`fleet`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use setups::{IdleClient, LOOK_ASIDE, REDIS_LOAD};

use super::commands::{Clients, Commands, Connection, REPLY_TIMEOUT, Route};
use super::fleet::{Fleet, retry};
use super::plan::{self, Load, System};
use crate::crossing::Placement;
use crate::doors::Protocol;
use crate::options::SetupsOptions;
use crate::servers::access::Access;
use crate::servers::target::Target;
use crate::session::{Client, Pace, Session};
use crate::tally::{INVALID_SHARE, Tally};
use crate::verify::{Ledger, writer_name};
use crate::work::Work;
use crate::work::keys::{Distribution, KeySpace};
use crate::work::mix::{Kind, Mix};
use crate::work::values::Sizes;
use crate::{compare, interrupt};

/// Its errors begin with the name of its system.
pub struct Side {
    driver: Driver,
    idle_clients: Vec<Connection>,
    /// Each server's evictions before the rounds, if the rounds must evict.
    evictions: Option<Vec<u64>>,
    fleet: Fleet,
}

enum Driver {
    GetAndSet(Session),
    LookAside(Session),
    Redis(Clients),
}

pub struct Round {
    /// CPU time of all servers per request.
    pub request_ns: f64,
    /// Only the look-aside load may miss.
    pub miss_ratio: Option<f64>,
}

impl Side {
    pub fn start(system: System, load: Load, options: &SetupsOptions) -> Result<Self, String> {
        let side = Fleet::start(system, Duration::ZERO, options).and_then(|fleet| Self::prepare(fleet, load, options));
        side.map_err(|words| format!("{}: {words}", system.title()))
    }

    pub fn round(&mut self, depth: usize, duration: Duration) -> Result<Round, String> {
        let round = self.measure(depth, duration);
        self.fleet.check_running().and(round).map_err(|words| self.named(&words))
    }

    /// Fails unless the set-up's state has held during the rounds.
    pub fn check_state(&mut self) -> Result<(), String> {
        let idle = self.idle_clients.iter_mut().try_for_each(Connection::check_idle);
        idle.map_err(|words| self.named(&format!("an idle client is gone: {words}")))?;
        let Some(before) = &self.evictions else { return Ok(()) };
        let after = evictions(&self.fleet).map_err(|words| self.named(&words))?;
        if before.iter().zip(after).any(|(&before, after)| after == before) {
            return Err(self.named("a server evicted nothing during the rounds"));
        }
        Ok(())
    }

    fn prepare(fleet: Fleet, load: Load, options: &SetupsOptions) -> Result<Self, String> {
        let (setup, first) = (fleet.system.setup(), fleet.addresses()[0]);
        if let System::Pbcache(setup) = fleet.system {
            for database in setup.kept_database.into_iter().chain(setup.ordered_database) {
                retry(|| Route::whole(first, BYSTANDERS_COUNT).store(&Commands { database, ..plan::SET }))?;
            }
        }
        let work = if matches!(load, Load::GetAndSet) { plan::get_and_set(options) } else { plan::look_aside() };
        let ledger = Arc::new(Ledger::new(work.keys.count, writer_name(), false));
        if setup.full && options.shrink > 1 {
            // The longest values fill a trial's servers eight times as fast. Their keys are not those of the work.
            let keys = KeySpace { size: work.keys.size + 1, ..work.keys };
            let long = Work { keys, sizes: Sizes::Fixed(work.sizes.bytes_max()), ..work.clone() };
            fill(&fleet, &long, &Arc::new(Ledger::new(keys.count, writer_name(), false)))?;
        } else if setup.full {
            fill(&fleet, &work, &ledger)?;
        }
        let driver = match load {
            Load::GetAndSet => {
                served(compare::store(&client(&fleet), work.clone(), &ledger)?)?;
                Driver::GetAndSet(Session::open(&client(&fleet), &Arc::new(work), &ledger)?)
            }
            Load::LookAside => {
                let session = Session::open(&client(&fleet), &Arc::new(work), &ledger)?;
                let requests_max = Some(AGEING_REQUESTS / u64::from(options.shrink));
                run(&session, Pace { requests_max, duration: AGEING_TIMEOUT, ..PREPARING })?;
                Driver::LookAside(session)
            }
            Load::Redis(commands) => {
                let routes = retry(|| routes(&fleet, plan::redis_keys_count(options)))?;
                Driver::Redis(Clients::connect(&routes, commands, REDIS_LOAD.connections_count)?)
            }
        };
        let idle_clients = setup.idle_clients.iter().map(|idle| connect_idle(first, idle)).collect::<Result<_, _>>()?;
        // Eviction frees whole segments, so the few requests of a trial may need none.
        let must_evict = matches!(load, Load::LookAside) && options.shrink == 1;
        let evictions = must_evict.then(|| evictions(&fleet)).transpose()?;
        Ok(Self { driver, idle_clients, evictions, fleet })
    }

    fn measure(&mut self, depth: usize, duration: Duration) -> Result<Round, String> {
        let pace = Pace { depth, duration, ..PREPARING };
        let before_ns = self.fleet.cpu_ns();
        let tally = match &mut self.driver {
            Driver::GetAndSet(session) | Driver::LookAside(session) => run(session, pace)?,
            Driver::Redis(clients) => Tally { answers: clients.run(depth, duration)?, ..Tally::default() },
        };
        // A node scans its keys all the time for an idle client that listens to expiries, so it never gets quiet.
        let after_ns = if self.idle_clients.is_empty() { self.cpu_ns_when_quiet() } else { self.fleet.cpu_ns() };
        let cpu_ns = after_ns.saturating_sub(before_ns);
        let may_miss = matches!(self.driver, Driver::LookAside(_));
        if !may_miss && tally.share(tally.misses) > INVALID_SHARE {
            return Err(format!("{} reads missed a stored key, and a miss is cheaper than a hit", tally.misses));
        }
        Ok(Round {
            request_ns: cpu_ns as f64 / (tally.answers - tally.refusals) as f64,
            miss_ratio: tally.hit_ratio().filter(|_| may_miss).map(|hit_ratio| 1.0 - hit_ratio),
        })
    }

    /// Replication and the rewrite of a log go on after the last reply. That work belongs to this round, and would disturb the next.
    fn cpu_ns_when_quiet(&self) -> u64 {
        let deadline = Instant::now() + QUIET_TIMEOUT;
        let mut cpu_ns = self.fleet.cpu_ns();
        loop {
            std::thread::sleep(QUIET_PERIOD);
            let earlier_ns = std::mem::replace(&mut cpu_ns, self.fleet.cpu_ns());
            if Duration::from_nanos(cpu_ns.saturating_sub(earlier_ns)) < QUIET_PERIOD / 4 || Instant::now() > deadline {
                return cpu_ns;
            }
        }
    }

    fn named(&self, words: &str) -> String {
        format!("{}: {words}", self.fleet.system.title())
    }
}

/// Stores keys of the work until every server has evicted. Sets of any key do that several times as fast as the work itself.
fn fill(fleet: &Fleet, work: &Work, ledger: &Arc<Ledger>) -> Result<(), String> {
    let sets = Work { mix: Mix::new(&[(Kind::Set, 1.0)]), distribution: Distribution::Uniform, ..work.clone() };
    let session = Session::open(&client(fleet), &Arc::new(sets), ledger)?;
    let deadline = Instant::now() + PREPARING.duration;
    while evictions(fleet)?.contains(&0) {
        if Instant::now() > deadline {
            return Err(format!("a server has evicted nothing after {} s of sets", PREPARING.duration.as_secs()));
        }
        run(&session, Pace { duration: Duration::from_millis(100), ..PREPARING })?;
    }
    Ok(())
}

fn evictions(fleet: &Fleet) -> Result<Vec<u64>, String> {
    let client = client(fleet);
    let count = |target| client.stats(target, "")?.get("evictions")?.parse().ok();
    client.targets.iter().map(|target| retry(|| count(target).ok_or(format!("{target} does not tell its evictions")))).collect()
}

fn run(session: &Session, pace: Pace) -> Result<Tally, String> {
    let outcome = session.measure(pace, |_| {});
    interrupt::check()?;
    outcome.failure.map_or_else(|| served(outcome.tally), Err)
}

fn served(tally: Tally) -> Result<Tally, String> {
    let wrong = tally.fault_samples.first().map(|words| format!("wrong answers, first: {words}"));
    wrong.or_else(|| tally.unserved("load", INVALID_SHARE)).map_or(Ok(tally), Err)
}

/// A memcached client that knows nothing of rings.
fn client(fleet: &Fleet) -> Client {
    let targets: Vec<Target> = fleet.addresses().into_iter().map(Target::Tcp).collect();
    Client {
        placement: (targets.len() > 1).then_some(Placement::Hashed { targets_count: targets.len() }),
        protocol: Protocol::Text,
        access: Access::default(),
        raw: None,
        connections: LOOK_ASIDE.connections_count,
        threads: fleet.layout.client_threads,
        cpus: fleet.layout.client_cpus.clone(),
        timeout: REPLY_TIMEOUT,
        verify: true,
        churn: 0,
        spin: false,
        crossing: None,
        targets,
    }
}

fn routes(fleet: &Fleet, keys_count: u32) -> Result<Vec<Route>, String> {
    let (setup, first) = (fleet.system.setup(), fleet.addresses()[0]);
    let routes = if setup.redis_cluster { Route::by_slots(first, keys_count)? } else { vec![Route::whole(first, keys_count)] };
    if routes.len() != setup.nodes_count {
        return Err(format!("{} of {} nodes have slots", routes.len(), setup.nodes_count));
    }
    Ok(routes)
}

fn connect_idle(address: SocketAddr, idle: &IdleClient) -> Result<Connection, String> {
    let mut connection = Connection::open(address)?;
    let (answered, blocking) = idle.commands.split_at(idle.commands.len() - usize::from(idle.blocks));
    answered.iter().try_for_each(|words| connection.call(words).map(drop))?;
    blocking.iter().try_for_each(|words| connection.send(words))?;
    Ok(connection)
}

/// The pace before the rounds. Its duration is a timeout.
const PREPARING: Pace =
    Pace { warm_up: Duration::ZERO, duration: Duration::from_secs(60), depth: 16, rate: None, requests_max: None };
/// Look-aside requests that replace the keys of the filling by popular ones. Their misses store about twice 64 MB.
const AGEING_REQUESTS: u64 = 1_000_000;
/// Bounds the whole run. A slower server goes on ageing in its first rounds.
const AGEING_TIMEOUT: Duration = Duration::from_secs(15);
/// Keys in the kept and in the ordered database, which no load touches.
const BYSTANDERS_COUNT: u32 = 1000;
/// Servers are quiet once they take less than a quarter of a CPU for this long.
const QUIET_PERIOD: Duration = Duration::from_millis(15);
const QUIET_TIMEOUT: Duration = Duration::from_secs(1);
