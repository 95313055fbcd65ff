//! Several servers, the same work, alternating rounds: A B A B ..., and the ratios.
//!
//! ```text
//!   for each row of the table:   A: measure | B: measure | A: measure | B: measure | ...      rounds times
//!                                   CPU time of the server from /proc before and after each measurement
//! ```
//!
//! All servers are started before and stay up, each with its keys stored once; those not measured have nothing to do. What
//! is compared first is requests per second of the server's CPU time: it does not depend on how busy the client kept it.
//!
//! With `--at_once` all servers work in the same seconds on the same CPUs, so a machine whose speed drifts slows them alike.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::ValueEnum;

use crate::doors::{Protocol, raw::Raw};
use crate::interrupt;
use crate::options::{Compare, LoadOptions, Over, Table, WorkOptions};
use crate::report::comparison::{Column, Comparison, ComparisonRow, Sample};
use crate::report::{self, Context};
use crate::run::UNJUDGED;
use crate::servers::server::{Server, quoted};
use crate::servers::target::Target;
use crate::servers::usage::{Spent, Usage};
use crate::session::{Client, Pace, Session};
use crate::tally::{INVALID_SHARE, Tally};
use crate::verify::{Ledger, writer_name};
use crate::work::Work;
use crate::work::keys::Distribution;
use crate::work::mix::{Kind, Mix};

/// One load of the table.
struct Row {
    name: String,
    x: f64,
    work: WorkOptions,
    load: LoadOptions,
    /// The commands whose keys must be stored anew before this row runs.
    stored: Option<Mix>,
}

struct Contestant {
    name: String,
    command: String,
    echo: bool,
    protocol: Protocol,
    tls: bool,
    server: Option<Server>,
    ledger: Arc<Ledger>,
    resident_empty: u64,
    /// Why its keys are not all stored; holds for every row until they are stored anew.
    unloaded: Option<String>,
}

/// Compares and prints; gives the exit code.
pub fn compare(options: &Compare) -> Result<u8, String> {
    interrupt::catch();
    let (server_cpus, client_cpus) = placement(options);
    let mut contestants = options.commands.iter().map(|command| contestant(command, options)).collect::<Vec<_>>();
    for contestant in contestants.iter_mut().filter(|contestant| !contestant.echo) {
        let server = Server::start(&contestant.command, &server_cpus)?;
        contestant.resident_empty = server.resident_bytes();
        contestant.server = Some(server);
    }
    let mut comparison = Comparison {
        context: Context::new(options),
        commands: options.commands.clone(),
        over: options.over.as_ref().map(|over| over.name.clone()),
        rows: Vec::new(),
        faults: Default::default(),
    };
    print!("{}", report::text::compare_head(&options.commands));
    let work = &options.work;
    let ratio = if is_of_resp(options) { "each command alone".into() } else { work.ratio.to_string() };
    let crossing = options.load.crossing.map_or(String::new(), |crossing| format!(", crossing {crossing}"));
    println!(
        "{} keys, {} bytes per value, {}, {} keys{crossing}; {} rounds of {} s; servers on CPU {server_cpus:?}, client on {client_cpus:?}",
        work.keys, work.value_size, ratio, work.distribution, options.rounds, options.load.duration
    );
    let mut faults = Tally::default();
    for row in rows(options) {
        let place = Place { server_cpus: &server_cpus, client_cpus: &client_cpus };
        let columns = measure_row(&row, options, &mut contestants, place, &mut faults)?;
        let row = ComparisonRow { name: row.name, x: row.x, columns };
        println!("{}", report::text::compare_row(&row));
        comparison.rows.push(row);
    }
    print!("{}", report::text::ratios(&comparison));
    comparison.faults = faults.faults.iter().map(|(fault, count)| (fault.to_string(), *count)).collect();
    print!("{}", report::text::faults(&comparison.faults, &faults.fault_samples));
    let (csv, html) = (|| report::csv::comparison(&comparison), || report::html::comparison(&comparison));
    report::files::write_all(&options.output, &comparison, csv, html)?;
    if let Some(path) = &options.svg {
        report::files::write(path, &report::html::comparison_picture(&comparison))?;
    }
    let is_invalid = comparison.rows.iter().flat_map(|row| &row.columns).any(|column| column.invalid.is_some());
    Ok(match (faults.faults_count(), is_invalid) {
        (1.., _) => 1,
        (0, true) => UNJUDGED,
        (0, false) => 0,
    })
}

/// Which CPUs are whose.
#[derive(Clone, Copy)]
struct Place<'a> {
    server_cpus: &'a [usize],
    client_cpus: &'a [usize],
}

fn measure_row(
    row: &Row,
    options: &Compare,
    contestants: &mut [Contestant],
    place: Place<'_>,
    faults: &mut Tally,
) -> Result<Vec<Column>, String> {
    let work = Arc::new(row.work.work()?);
    let mut sessions =
        contestants.iter_mut().map(|contestant| open(row, &work, contestant, place)).collect::<Result<Vec<_>, _>>()?;
    let mut columns: Vec<Column> = contestants
        .iter()
        .map(|contestant| Column { name: contestant.name.clone(), samples: Vec::new(), invalid: contestant.unloaded.clone() })
        .collect();
    for _ in 0..options.rounds {
        let turns = contestants.iter_mut().zip(&mut sessions);
        let turns = turns.map(|(contestant, (client, session))| move || contestant.measure(client, session, row.load.pace()));
        let results = if options.at_once { at_once(turns) } else { turns.map(|mut turn| turn()).collect() };
        for ((sample, tally), column) in results?.into_iter().zip(&mut columns) {
            column.samples.push(sample);
            column.invalid = column.invalid.take().or_else(|| tally.unserved("measurement", INVALID_SHARE));
            faults.merge(tally.into_counts());
        }
    }
    Ok(columns)
}

/// Runs each turn on a thread of its own.
fn at_once<T: Send>(turns: impl Iterator<Item = impl FnMut() -> Result<T, String> + Send>) -> Result<Vec<T>, String> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = turns.map(|turn| scope.spawn(turn)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

impl Contestant {
    /// One round, with the memory that each item takes after it.
    fn measure(&mut self, client: &Client, session: &Session, pace: Pace) -> Result<(Sample, Tally), String> {
        let server = self.server.as_mut().ok_or("the server is not running")?;
        let (mut sample, tally) =
            round(session, pace, std::slice::from_mut(server)).map_err(|words| format!("{}: {words}", self.name))?;
        let grown = sample.resident_bytes.saturating_sub(self.resident_empty) as f64;
        let stats = if self.echo { None } else { client.stats(&Target::Tcp(server.address), "") };
        let items = stats.and_then(|stats| stats.get("curr_items")?.parse::<f64>().ok());
        sample.bytes_per_item = items.filter(|items| *items > 0.0).map(|items| grown / items);
        Ok((sample, tally))
    }
}

/// Connects to a contestant for one row, and stores the keys where they are not stored yet.
fn open(row: &Row, work: &Arc<Work>, contestant: &mut Contestant, place: Place<'_>) -> Result<(Client, Session), String> {
    row.work.check(contestant.protocol)?;
    if contestant.echo && row.work.ratio.kinds().any(Kind::wants_resp) {
        return Err("echo does not know the length of such answers: leave it out".into());
    }
    let raw = exchange(work);
    if contestant.echo {
        contestant.server = None;
        contestant.server = Some(Server::start(&echo_command(raw), place.server_cpus)?);
    }
    let Some(server) = &contestant.server else { return Err("the server is not running".into()) };
    let password_file = row.load.password_file.clone().filter(|_| !contestant.echo);
    let base =
        LoadOptions { tls: contestant.tls, password_file, ..row.load.clone() }.client(vec![Target::Tcp(server.address)])?;
    let mut client = Client {
        protocol: if contestant.echo { Protocol::Raw } else { contestant.protocol },
        raw: contestant.echo.then_some(raw),
        cpus: place.client_cpus.to_vec(),
        ..base
    };
    if row.load.picks_by_core()
        && !contestant.echo
        && let Err(words) = client.use_shard_ports()
    {
        eprintln!("loadgen: {} gets any key on its one port: {words}", contestant.name);
    }
    if row.stored.is_some() {
        contestant.ledger = Arc::new(Ledger::new(row.work.keys, writer_name(), row.load.shared));
    }
    if let Some(mix) = row.stored.as_ref().filter(|_| !contestant.echo) {
        let work = Work { mix: mix.clone(), ..Work::clone(work) };
        let tally = store(&client, work, &contestant.ledger).map_err(|words| format!("{}: {words}", contestant.name))?;
        contestant.unloaded = tally.unserved("load", INVALID_SHARE);
    }
    Session::open(&client, work, &contestant.ledger).map(|session| (client, session))
}

/// Stores every key of the work once.
pub fn store(client: &Client, work: Work, ledger: &Arc<Ledger>) -> Result<Tally, String> {
    let few = Client { connections: client.connections.min(LOAD_CONNECTIONS_MAX), ..client.clone() };
    Session::open(&few, &Arc::new(work), ledger)?.load(|_| {})
}

/// One round of one server, or of all nodes of a ring: warm-up, then measurement. The tally has the faults of both.
///
/// CPU time is read while no request is in flight, so it belongs to exactly the requests that were answered. Under load, the kernel's
/// figure lags by up to a tick, and the server is ahead of the client by the contents of the sockets.
/// Locks that are freed in turn are taken before that, so the figure is the script's alone.
pub fn round(session: &Session, pace: Pace, servers: &mut [Server]) -> Result<(Sample, Tally), String> {
    let mut stocking = Tally::default();
    let mut work_for = |duration| {
        if session.stock.is_some() {
            stocking.merge(session.load(|_| {})?);
        }
        let before = Usage::of(servers.iter().map(Server::id));
        let outcome = session.measure(Pace { warm_up: Duration::ZERO, duration, requests_max: session.stock, ..pace }, |_| {});
        let spent = Usage::of(servers.iter().map(Server::id)).since(&before);
        if interrupt::CAUGHT.load(Ordering::Relaxed) {
            return Err("interrupted".to_owned());
        }
        servers.iter_mut().find_map(Server::ended).or(outcome.failure).map_or(Ok((outcome.tally, spent)), Err)
    };
    let (warm_up, _) = work_for(pace.warm_up)?;
    let (mut tally, spent) = work_for(pace.duration)?;
    let sample = sample(&tally, &spent, servers.iter().map(Server::resident_bytes).sum());
    tally.merge(warm_up.into_counts());
    tally.merge(stocking.into_counts());
    Ok((sample, tally))
}

fn sample(tally: &Tally, spent: &Spent, resident_bytes: u64) -> Sample {
    let requests = tally.requests().max(1) as f64;
    let latency = tally.latency();
    let elapsed = tally.elapsed_ns.max(1) as f64;
    let served = (tally.answers - tally.refusals).max(1) as f64;
    let cpu_ns = if spent.cpu_ns > 0 { spent.cpu_ns as f64 } else { f64::NAN };
    let server_cpu_us = cpu_ns / 1e3 / served;
    Sample {
        rate: tally.rate(),
        server_cpu_us,
        server_busy: server_cpu_us * tally.rate() / 1e6,
        client_cpu_us: tally.client_cpu_us(),
        client_busy: tally.cpu_ns as f64 / elapsed,
        batch: requests / tally.turns.max(1) as f64,
        p50_us: latency.quantile_us(0.5),
        p99_us: latency.quantile_us(0.99),
        hit_ratio: tally.hit_ratio(),
        resident_bytes,
        bytes_per_item: None,
        refused: tally.share(tally.refusals),
        unanswered: tally.share(tally.unanswered),
        sleeps: spent.sleeps as f64 / served,
        submissions: spent.submissions.map(|count| count as f64 / served),
        busiest_share: spent.busiest_ns as f64 / cpu_ns,
        late_p99_us: tally.lag.as_ref().map(|lag| lag.quantile_us(0.99)),
    }
}

fn contestant(command: &str, options: &Compare) -> Contestant {
    let echo = command == "echo";
    let protocol = if is_of_resp(options) { Protocol::Resp } else { options.load.protocol };
    let (tls, command) = command.strip_prefix("tls:").map_or((options.load.tls && !echo, command), |rest| (true, rest));
    let (protocol, command) = match command.split_once(':') {
        Some((name, rest)) => match Protocol::from_str(name, true) {
            Ok(protocol) => (protocol, rest),
            Err(_) => (protocol, command),
        },
        None => (protocol, command),
    };
    let program = command.split_whitespace().next().unwrap_or(command);
    let name = program.rsplit('/').next().unwrap_or(program).to_owned();
    let command = command.to_owned();
    let ledger = Arc::new(Ledger::new(options.work.keys, writer_name(), options.load.shared));
    Contestant { name, command, echo, protocol, tls, server: None, ledger, resident_empty: 0, unloaded: None }
}

fn is_of_resp(options: &Compare) -> bool {
    matches!(options.table, Some(Table::Redis | Table::Scripts))
}

/// The CPUs of servers and client: as asked for, or the first CPU and the second one.
fn placement(options: &Compare) -> (Vec<usize>, Vec<usize>) {
    let available: Vec<usize> = core_affinity::get_core_ids().unwrap_or_default().iter().map(|core| core.id).collect();
    let (first, second) = match available[..] {
        [first, second, ..] => (vec![first], vec![second]),
        _ => (Vec::new(), Vec::new()),
    };
    let or = |asked: &Vec<usize>, default| if asked.is_empty() { default } else { asked.clone() };
    (or(&options.server_cpus, first), or(&options.load.client_cpus, second))
}

/// The command that starts this program as the echo server.
pub fn echo_command(raw: Raw) -> String {
    let own = quoted(&std::env::current_exe().unwrap_or_else(|_| "loadgen".into()).to_string_lossy());
    format!("{own} echo --port {{port}} --request_bytes {} --reply_bytes {}", raw.request_bytes, raw.reply_bytes)
}

/// Bytes of the mean exchange of this work in the text protocol: what the echo server is to answer.
pub fn exchange(work: &Work) -> Raw {
    let value = work.sizes.mean(work.seed);
    let key = work.keys.size as f64;
    let (get, keys) = (work.mix.share(Kind::Get), work.multi_get as f64);
    let digits = 3.0;
    let request = get * (5.0 + keys * (key + 1.0)) + (1.0 - get) * (13.0 + key + digits + value);
    let reply = get * (5.0 + keys * (13.0 + key + digits + value)) + (1.0 - get) * 8.0;
    Raw { request_bytes: request.round() as usize, reply_bytes: reply.round() as usize }
}

fn rows(options: &Compare) -> Vec<Row> {
    let Compare { work, load, .. } = options;
    match (&options.over, options.table) {
        (Some(over), _) => over_rows(over, options),
        (None, Some(Table::Node)) => node_rows(options),
        (None, Some(Table::Redis)) => redis_rows(options, &REDIS),
        (None, Some(Table::Scripts)) => redis_rows(options, &SCRIPTS),
        (None, None) => {
            let name = format!("{} connections, {} in flight each", load.connections, load.depth);
            vec![Row { name, x: 0.0, work: work.clone(), load: load.clone(), stored: Some(work.ratio.clone()) }]
        }
    }
}

fn over_rows(over: &Over, options: &Compare) -> Vec<Row> {
    let row = |(number, value): (usize, &f64)| {
        let stored = (number == 0 || over.reloads()).then(|| options.work.ratio.clone());
        let (mut work, mut load) = (options.work.clone(), options.load.clone());
        over.apply(*value, &mut work, &mut load);
        Row { name: format!("{} = {value}", over.name), x: *value, work, load, stored }
    };
    over.values.iter().enumerate().map(row).collect()
}

fn node_rows(options: &Compare) -> Vec<Row> {
    let row = |(number, (connections, depth, multi_get)): (usize, (u32, u32, u16))| {
        let more = if multi_get > 1 { format!(", get with {multi_get} keys") } else { String::new() };
        let name = format!("{connections} connections, {depth} in flight each{more}");
        let stored = (number == 0).then(|| options.work.ratio.clone());
        let load = LoadOptions { connections, depth, ..options.load.clone() };
        let mut work = WorkOptions { multi_get, ..options.work.clone() };
        if multi_get > 1 {
            work.ratio = Mix::new(&[(Kind::Get, 1.0)]);
        }
        Row { name, x: number as f64, work, load, stored }
    };
    [(50, 1, 1), (50, 16, 1), (10, 100, 1), (50, 1, 100)].into_iter().enumerate().map(row).collect()
}

/// Each command alone. All of them are stored for before the first: what `lpush` leaves, `lpop` takes.
fn redis_rows(options: &Compare, kinds: &[Kind]) -> Vec<Row> {
    let depths = [1, 16, 100];
    let commands = kinds.iter().flat_map(|kind| depths.map(|depth| (*kind, depth)));
    let row = |(number, (kind, depth)): (usize, (Kind, u32))| Row {
        name: format!("{}, {depth} in flight each", kind.name()),
        x: number as f64,
        work: WorkOptions {
            ratio: Mix::new(&[(kind, 1.0)]),
            distribution: distribution(kind, options.work.distribution),
            ..options.work.clone()
        },
        load: LoadOptions { depth, ..options.load.clone() },
        stored: (number == 0).then(|| Mix::new(&kinds.iter().map(|kind| (*kind, 1.0)).collect::<Vec<_>>())),
    };
    commands.enumerate().map(row).collect()
}

/// How a row of this command alone chooses keys. Locks are freed in turn, so that none must be taken during a measurement.
pub fn distribution(kind: Kind, usual: Distribution) -> Distribution {
    if kind == Kind::Unlock { Distribution::Sequential } else { usual }
}

/// The commands of `--table scripts`, in its order.
const SCRIPTS: [Kind; 4] = [Kind::Unlock, Kind::Xadd, Kind::Xrange, Kind::Xreadgroup];
/// The commands of `--table redis`, in its order.
const REDIS: [Kind; 12] = [
    Kind::Get,
    Kind::Set,
    Kind::Incr,
    Kind::Hset,
    Kind::Hget,
    Kind::Sadd,
    Kind::Lpush,
    Kind::Lpop,
    Kind::Zadd,
    Kind::Zrangebyscore,
    Kind::Lrange,
    Kind::Mset,
];
/// Connections with which keys are stored.
const LOAD_CONNECTIONS_MAX: usize = 50;
