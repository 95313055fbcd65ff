//! All threads of the client together: connect, load, measure, as often as wanted, end.
//!
//! ```text
//!   session --Order--> thread 0..n       Load, Measure(begin, end)
//!           <-Message-                   Progress, Loaded, Second, Finished | Failed
//! ```

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::crossing::{Crossing, Owners, Placement};
use crate::doors::{Door, Protocol, raw::Raw};
use crate::lane::Setup;
use crate::servers::access::{Access, Link};
use crate::servers::ring::RingMap;
use crate::servers::shards;
use crate::servers::stats::{self, Stats};
use crate::servers::target::Target;
use crate::tally::{Interval, Tally, merge_interval};
use crate::verify::Ledger;
use crate::work::Work;
use crate::work::arrivals::Arrival;
use crate::worker::{self, Line, Message, Order, Plan};

/// How the client reaches the server, apart from what it asks.
#[derive(Clone)]
pub struct Client {
    /// The servers; connections are dealt out in turn.
    pub targets: Vec<Target>,
    /// The protocol.
    pub protocol: Protocol,
    /// TLS and password.
    pub access: Access,
    /// Sizes of an exchange, for `Protocol::Raw`.
    pub raw: Option<Raw>,
    /// Connections of all threads.
    pub connections: usize,
    /// Threads.
    pub threads: usize,
    /// The CPUs of the threads, dealt out in turn; empty: not pinned.
    pub cpus: Vec<usize>,
    /// A request without an answer for so long ends its connection.
    pub timeout: Duration,
    /// Whether values are judged.
    pub verify: bool,
    /// Requests after which a connection is closed and opened again, 0: never.
    pub churn: u64,
    /// Open loop: poll shortly before a request is due.
    pub spin: bool,
    /// Which of the `targets` owns a key, if the client knows that.
    pub placement: Option<Placement>,
    /// With `placement`: the shares of the keys that are sent to another core than their own. Without it, none is.
    pub crossing: Option<Crossing>,
}

/// How long and how hard to measure.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Work before counting begins.
    pub warm_up: Duration,
    /// Length of the measurement.
    pub duration: Duration,
    /// Requests in flight per connection.
    pub depth: usize,
    /// Open loop: requests per second of all threads.
    pub rate: Option<(f64, Arrival)>,
    /// Closed loop: the measurement ends early after so many requests of all threads.
    pub requests_max: Option<u64>,
}

/// Running threads.
pub struct Session {
    threads: Vec<(Sender<Order>, JoinHandle<()>)>,
    messages: Receiver<(u32, Message)>,
    /// Longest that a thread may stay silent.
    patience: Duration,
    /// `Work::stock` of its work.
    pub stock: Option<u64>,
}

/// The counts of a measurement, and the failure that ended it early, if any.
pub struct Outcome {
    /// The counts.
    pub tally: Tally,
    /// Why the measurement is not whole.
    pub failure: Option<String>,
}

impl Client {
    /// Reads a server's statistics; see `stats::read`.
    pub fn stats(&self, target: &Target, sub_command: &str) -> Option<Stats> {
        stats::read(target, &self.access, self.protocol, sub_command)
    }

    /// Replaces the one target by the ports of the server's cores. An error changes nothing.
    pub fn use_shard_ports(&mut self) -> Result<(), String> {
        let (map, targets) = shards::discover(&self.targets, |target| self.stats(target, "shards"))?;
        if map.cores == 1 && self.crossing.is_some_and(|crossing| crossing != Crossing::default()) {
            return Err(format!("{} has one core, so no key can cross: start it with more --cores", self.targets[0]));
        }
        (self.placement, self.targets) = (Some(Placement::Cores(map)), targets);
        Ok(())
    }

    /// Asks each target, as a node of a ring, only for the keys that it coordinates.
    pub fn use_ring(&mut self) -> Result<(), String> {
        let map = RingMap::discover(&self.targets, |target, words| self.stats(target, words))?;
        self.placement = Some(Placement::Nodes(map));
        Ok(())
    }
}

impl Session {
    /// Connects and starts the threads.
    pub fn open(client: &Client, work: &Arc<Work>, ledger: &Arc<Ledger>) -> Result<Self, String> {
        if client.crossing.is_some() {
            Crossing::check(work, "--crossing")?;
        }
        let owners = client.placement.clone().map(|placement| Owners::new(placement, work));
        let (told, messages) = channel();
        let threads_count = client.threads.clamp(1, client.connections.max(1));
        let mut threads = Vec::new();
        for thread in 0..threads_count {
            let share = client.connections / threads_count + usize::from(thread < client.connections % threads_count);
            let first = thread * (client.connections / threads_count) + thread.min(client.connections % threads_count);
            let targets = client.targets.clone();
            let sockets = connect(client, first, share)?;
            let door = Door::new(client.protocol, client.raw);
            let setup = Setup {
                thread: thread as u32,
                threads_count: threads_count as u32,
                work: work.clone(),
                ledger: ledger.clone(),
                door,
                protocol: client.protocol,
                access: client.access.clone(),
                targets,
                timeout: client.timeout,
                verify: client.verify,
                churn: client.churn,
                spin: client.spin,
                owners: owners.clone(),
                crossing: client.crossing.unwrap_or_default(),
                first_target: first % client.targets.len(),
            };
            let (order, orders) = channel();
            let cpu = (!client.cpus.is_empty()).then(|| client.cpus[thread % client.cpus.len()]);
            let line = Line { orders, messages: told.clone() };
            let handle = std::thread::Builder::new()
                .name(format!("client-{thread}"))
                .spawn(move || {
                    if let Some(cpu) = cpu {
                        core_affinity::set_for_current(core_affinity::CoreId { id: cpu });
                    }
                    worker::run(setup, sockets, line);
                })
                .map_err(|error| format!("cannot start a thread: {error}"))?;
            threads.push((order, handle));
        }
        Ok(Self { threads, messages, patience: client.timeout + Duration::from_secs(5), stock: work.stock() })
    }

    /// Stores every key once; `progress` is told how many keys more are stored.
    pub fn load(&self, progress: impl FnMut(u32)) -> Result<Tally, String> {
        self.walk(|| Order::Load, progress)
    }

    /// Reads every key once, and judges what comes.
    pub fn audit(&self, progress: impl FnMut(u32)) -> Result<Tally, String> {
        self.walk(|| Order::Audit, progress)
    }

    fn walk(&self, order: impl Fn() -> Order, mut progress: impl FnMut(u32)) -> Result<Tally, String> {
        self.order(order)?;
        let mut all = Tally::default();
        let mut waiting = self.threads.len();
        while waiting > 0 {
            match self.messages.recv_timeout(self.patience) {
                Ok((_, Message::Progress(keys))) => progress(keys),
                Ok((_, Message::Walked(tally))) => {
                    all.merge(*tally);
                    waiting -= 1;
                }
                Ok((_, Message::Failed(words, _))) => return Err(words),
                Ok(_) => {}
                Err(_) => return Err("a client thread fell silent".into()),
            }
        }
        Ok(all)
    }

    /// Works and counts. `second` is called once a second.
    pub fn measure(&self, pace: Pace, mut second: impl FnMut(&Interval)) -> Outcome {
        let begin = Instant::now() + pace.warm_up;
        let end = begin + pace.duration;
        let rate = pace.rate.map(|(rate, arrival)| (rate / self.threads.len() as f64, arrival));
        let requests_max = pace.requests_max.map_or(u64::MAX, |count| count / self.threads.len() as u64);
        let mut outcome = Outcome { tally: Tally::default(), failure: None };
        if let Err(words) = self.order(|| Order::Measure(Plan { begin, end, depth: pace.depth, rate, requests_max })) {
            outcome.failure = Some(words);
            return outcome;
        }
        let mut waiting = self.threads.len();
        let mut seconds: Vec<Interval> = Vec::new();
        let mut told = 0;
        while waiting > 0 {
            let wait = end.saturating_duration_since(Instant::now()) + self.patience;
            match self.messages.recv_timeout(wait) {
                Ok((_, Message::Second(interval))) => {
                    let number = interval.second;
                    told += 1;
                    merge_interval(&mut seconds, interval);
                    if told % self.threads.len() == 0
                        && let Some(whole) = seconds.iter().find(|interval| interval.second == number)
                    {
                        second(whole);
                    }
                }
                Ok((_, Message::Finished(tally))) => {
                    outcome.tally.merge(*tally);
                    waiting -= 1;
                }
                Ok((_, Message::Failed(words, tally))) => {
                    outcome.tally.merge(*tally);
                    outcome.failure = Some(words);
                    waiting -= 1;
                }
                Ok(_) => {}
                Err(_) => {
                    outcome.failure = Some("a client thread fell silent".into());
                    break;
                }
            }
        }
        outcome
    }

    fn order(&self, order: impl Fn() -> Order) -> Result<(), String> {
        for (orders, _) in &self.threads {
            if orders.send(order()).is_err() {
                return Err(match self.messages.try_recv() {
                    Ok((_, Message::Failed(words, _))) => words,
                    _ => "a client thread has ended".into(),
                });
            }
        }
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        for (orders, handle) in self.threads.drain(..) {
            drop(orders);
            let _ = handle.join();
        }
    }
}

fn connect(client: &Client, first: usize, count: usize) -> Result<Vec<Link>, String> {
    let Client { targets, access, protocol, .. } = client;
    let mut sockets = Vec::with_capacity(count);
    for number in 0..count {
        let target = &targets[(first + number) % targets.len()];
        let socket = access.connect(target, *protocol, CONNECT_TIMEOUT).map_err(|error| match error.raw_os_error() {
            Some(libc::EMFILE) => format!("too many open files for {count} connections: raise ulimit -n"),
            _ => format!("cannot connect to {target}: {error}"),
        })?;
        sockets.push(socket);
    }
    Ok(sockets)
}

/// Longest wait for one connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
