//! `INFO` and `MEMORY`: figures by the names that Redis has for them.
//!
//! ```text
//!   # Server            from the process, the options, the counters and engines of the cores;
//!   redis_version:..    what has no meaning here is left out, or 0 where clients look for it
//! ```
//!
//! Lives here: names and arithmetic. Not here: who counts (`metrics`, `engine`, `latency`).
//! Names and sections are those of Redis 7.0, `genRedisInfoString`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use super::traffic::Traffic;
use super::{clients, config, disk, slow};
use crate::call::Answer;
use crate::call::builtin::query::Memory;
use crate::command::ChannelKind;
use crate::engine::Statistics;
use crate::latency::Histogram;
use crate::metrics::Counters;
use crate::node::control::figures::{CoreFigures, ProcessFigures, resident_bytes, totals};
use crate::node::control::upstream_stats;
use crate::node::redis::{Done, RedisState, key_counts, keyspace};
use crate::node::start::physical_memory_bytes;
use crate::node::state::NodeState;
use crate::observe::commands::Count;
use crate::ordered::Status;
use crate::runtime::connection::redis::identity::REDIS_VERSION;

/// Commands at an earlier moment, for `instantaneous_ops_per_sec`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    at: Option<(Instant, u64)>,
    per_second: u64,
}

impl Pace {
    /// Commands a second since this was last asked, at least a second ago.
    fn take(&mut self, commands: u64) -> u64 {
        let now = Instant::now();
        match self.at {
            Some((at, before)) if now.duration_since(at).as_secs_f64() >= 1.0 => {
                let seconds = now.duration_since(at).as_secs_f64();
                self.per_second = (commands.saturating_sub(before) as f64 / seconds) as u64;
                self.at = Some((now, commands));
            }
            None => self.at = Some((now, commands)),
            Some(_) => {}
        }
        self.per_second
    }
}

/// The figures that `INFO` keeps from one call to the next, since the start or `CONFIG RESETSTAT`.
#[derive(Default)]
pub(crate) struct History {
    input: Pace,
    output: Pace,
    /// Most memory that any `INFO` has found in use.
    peak_bytes: u64,
    /// The same of the ordered databases.
    ordered_peak_bytes: u64,
    /// Their keys at the last `INFO` that their thread has answered, by database id.
    ordered_tallies: BTreeMap<u8, keyspace::Tally>,
    traffic_at_reset: Traffic,
}

impl History {
    /// The history of a node whose other counters were just reset.
    pub(super) fn from_now(node: &NodeState) -> Self {
        Self { traffic_at_reset: Traffic::take(&node.cores), ..Self::default() }
    }
}

/// The statistics that all sections are built from.
struct Figures<'a> {
    node: &'a NodeState,
    redis: &'a RedisState,
    /// Where the database is that the client has chosen.
    place: u8,
    counters: Counters,
    traffic: Traffic,
    engine: Statistics,
    /// `None` without an ordered database.
    ordered: Option<Arc<Status>>,
    process: ProcessFigures,
    connections: u64,
    resident_bytes: u64,
    per_second: u64,
}

/// The sections in their order, and whether they come where none is named.
const SECTIONS: [(&str, bool); 12] = [
    ("server", true),
    ("clients", true),
    ("memory", true),
    ("persistence", true),
    ("stats", true),
    ("replication", true),
    ("cpu", true),
    ("commandstats", false),
    ("latencystats", false),
    ("errorstats", true),
    ("cluster", true),
    ("keyspace", true),
];

/// `INFO [section ..]`.
pub(crate) fn info(node: &NodeState, redis: &mut RedisState, place: u8, names: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let is = |name: &str| names.iter().any(|own| own.eq_ignore_ascii_case(name.as_bytes()));
    let (everything, default) = (is("all") || is("everything"), names.is_empty() || is("default"));
    let cores = node.figures();
    let (counters, engine) = totals(&cores);
    let traffic = Traffic::take(&node.cores).since(redis.history.traffic_at_reset);
    let per_second = redis.pace.take(traffic.commands);
    let history = &mut redis.history;
    history.input.take(counters.bytes_read);
    history.output.take(counters.bytes_written);
    history.peak_bytes = history.peak_bytes.max(engine.segment_bytes + engine.index_bytes);
    let ordered = node.ring.health().status();
    history.ordered_peak_bytes = history.ordered_peak_bytes.max(ordered.as_ref().map_or(0, |status| status.live_bytes as u64));
    if (everything || default || is("keyspace"))
        && let Some(tallies) = key_counts::of_ordered(&node.cores)
    {
        history.ordered_tallies = tallies;
    }
    let figures = Figures {
        counters,
        traffic,
        engine,
        ordered,
        process: node.process(),
        connections: cores.iter().map(|core: &CoreFigures| u64::from(core.connections)).sum(),
        resident_bytes: resident_bytes(),
        per_second,
        node,
        redis,
        place,
    };
    let mut text = String::new();
    let has_upstreams = !node.cores.shared.services.upstreams.rules().is_empty();
    let groups = node.cores.shared.services.ordered.get().map(|_| ("ordered", true));
    let flash = node.cores.shared.services.storage.flash.get().map(|_| ("flash", true));
    for (name, is_default) in
        SECTIONS.into_iter().chain(has_upstreams.then_some(("upstreams", true))).chain(groups).chain(flash)
    {
        if everything || is(name) || (default && is_default) {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            section(&figures, name, &mut text);
        }
    }
    answer.verbatim(&text);
    Ok(())
}

fn section(figures: &Figures<'_>, name: &str, text: &mut String) {
    let title = if name == "cpu" { "CPU".into() } else { name[..1].to_ascii_uppercase() + &name[1..] };
    _ = write!(text, "# {title}\r\n");
    let lines = match name {
        "server" => server(figures),
        "clients" => client_lines(figures),
        "memory" => memory_lines(figures),
        "persistence" => disk::info(&figures.node.persistence.status()),
        "stats" => stats(figures),
        "replication" => replication(figures),
        "cpu" => {
            let seconds = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
            lines([
                ("used_cpu_sys", seconds(figures.process.system_us)),
                ("used_cpu_user", seconds(figures.process.user_us)),
                ("used_cpu_sys_children", seconds(0)),
                ("used_cpu_user_children", seconds(0)),
            ])
        }
        "commandstats" => commandstats(figures),
        "latencystats" => latencystats(figures),
        "errorstats" => {
            errors(figures).iter().map(|(code, count)| (format!("errorstat_{code}"), format!("count={count}"))).collect()
        }
        "cluster" => lines([("cluster_enabled", u8::from(figures.node.cores.shared.databases.is_cluster()).to_string())]),
        "keyspace" => keyspace(figures),
        "ordered" => crate::node::ordered::figures::info(&figures.node.ring),
        "flash" => figures.node.flash().map(|flash| flash.lines("flash_")).unwrap_or_default(),
        "upstreams" => upstream_stats::info(&figures.node.cores.shared.services.upstreams),
        _ => Vec::new(),
    };
    lines.iter().for_each(|(name, value)| _ = write!(text, "{name}:{value}\r\n"));
}

type Lines = Vec<(String, String)>;

fn lines<const N: usize>(rows: [(&str, String); N]) -> Lines {
    rows.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
}

fn server(figures: &Figures<'_>) -> Lines {
    let (process, options) = (&figures.process, &figures.node.options);
    lines([
        ("redis_version", REDIS_VERSION.into()),
        ("redis_mode", figures.node.cores.shared.databases.mode().into()),
        ("server_name", "pbcache".into()),
        ("pbcache_version", env!("CARGO_PKG_VERSION").into()),
        ("os", format!("Linux {}", std::env::consts::ARCH)),
        ("arch_bits", usize::BITS.to_string()),
        ("multiplexing_api", figures.node.cores.shared.services.event_loops.backend().interface().into()),
        ("process_id", process.pid.to_string()),
        ("run_id", figures.redis.run_id.clone()),
        ("tcp_port", options.redis_port.unwrap_or(options.port).to_string()),
        ("server_time_usec", std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros().to_string()),
        ("uptime_in_seconds", process.uptime_s.to_string()),
        ("uptime_in_days", (process.uptime_s / 86_400).to_string()),
        ("hz", "10".into()),
        ("io_threads_active", options.cores.to_string()),
        ("config_file", String::new()),
    ])
}

fn client_lines(figures: &Figures<'_>) -> Lines {
    lines([
        ("connected_clients", figures.connections.to_string()),
        ("cluster_connections", "0".into()),
        ("maxclients", figures.node.options.conn_limit.to_string()),
        ("blocked_clients", clients::blocked(figures.node).to_string()),
        ("tracking_clients", clients::tracking(figures.node).to_string()),
        ("total_blocking_keys", figures.node.cores.shared.services.blocked.awaited_keys_count.load(Relaxed).to_string()),
        (
            "total_blocking_keys_on_nokey",
            figures.node.cores.shared.services.blocked.consumed_keys_count.load(Relaxed).to_string(),
        ),
    ])
}

/// The memory of the items in the client's database, in bytes: the cache's, or that of the ordered databases.
struct Usage {
    used: u64,
    peak: u64,
    overhead: u64,
    dataset: u64,
    kept: u64,
    /// Beyond it, items are evicted or writes refused.
    limit: u64,
}

impl Usage {
    fn of(Figures { node, redis, place, engine, ordered, process, .. }: &Figures<'_>) -> Self {
        if let Some(status) = ordered.as_ref().filter(|_| node.cores.shared.databases.ordered.has(*place)) {
            let (used, limit) = (status.live_bytes as u64, crate::ordered::full_bytes(status.room_bytes) as u64);
            return Self { used, peak: redis.history.ordered_peak_bytes, overhead: 0, dataset: used, kept: used, limit };
        }
        Self {
            used: engine.segment_bytes + engine.index_bytes,
            peak: redis.history.peak_bytes,
            overhead: engine.index_bytes,
            dataset: engine.item_bytes,
            kept: engine.kept_bytes,
            limit: process.limit_bytes,
        }
    }
}

fn memory_lines(figures: &Figures<'_>) -> Lines {
    let (Usage { used, peak, overhead, dataset, kept, limit }, resident) = (Usage::of(figures), figures.resident_bytes);
    let held: usize = figures.node.cores.ask(|core| core.context.held_bytes.get()).iter().sum();
    let scripts = &figures.node.cores.shared.services.scripts;
    let machine = physical_memory_bytes() as u64;
    let mut all = lines([
        ("used_memory", used.to_string()),
        ("used_memory_human", human(used)),
        ("used_memory_rss", resident.to_string()),
        ("used_memory_rss_human", human(resident)),
        ("used_memory_peak", peak.to_string()),
        ("used_memory_peak_human", human(peak)),
        ("used_memory_overhead", overhead.to_string()),
        ("used_memory_dataset", dataset.to_string()),
        ("used_memory_kept", kept.to_string()),
        ("total_system_memory", machine.to_string()),
        ("total_system_memory_human", human(machine)),
        ("used_memory_lua", scripts.runs.held_bytes().to_string()),
        ("used_memory_scripts", scripts.size().1.to_string()),
        ("number_of_cached_scripts", scripts.size().0.to_string()),
        ("maxmemory", limit.to_string()),
        ("maxmemory_human", human(limit)),
        ("maxmemory_policy", config::policy(figures.node, figures.place).into()),
        ("mem_fragmentation_ratio", format!("{:.2}", resident as f64 / used.max(1) as f64)),
        ("mem_fragmentation_bytes", resident.saturating_sub(used).to_string()),
        ("mem_not_counted_for_evict", "0".into()),
        ("mem_clients_normal", held.to_string()),
        ("mem_allocator", "pbcache".into()),
        ("lazyfree_pending_objects", "0".into()),
    ]);
    all.extend(figures.node.memory.arena.charges().map(|(name, bytes)| (format!("mem_charged_{name}"), bytes.to_string())));
    all
}

fn stats(figures: &Figures<'_>) -> Lines {
    let (counters, engine, cross_node) = (&figures.counters, &figures.engine, &figures.redis.cross_node);
    let counts = figures
        .node
        .cores
        .ask(|core| (core.context.shard.engine.tracked_counts(), core.context.shard.engine.deleted_records()));
    let (tracked, records): (Vec<_>, Vec<_>) = counts.into_iter().unzip();
    let of_all = |index: usize| tracked.iter().map(|counts| counts[index]).sum::<usize>().to_string();
    // All cores know the same prefixes.
    let prefixes = tracked.first().map_or(0, |counts| counts[2]);
    let (history, channels) = (&figures.redis.history, &figures.node.cores.shared.services.channels);
    let names = |kind: ChannelKind| figures.node.cores.shared.services.scripts.subscribers.names_count(kind).to_string();
    let kbps = |pace: Pace| format!("{:.2}", pace.per_second as f64 / 1024.0);
    lines([
        ("total_connections_received", counters.total_connections.to_string()),
        ("total_commands_processed", figures.traffic.commands.to_string()),
        ("instantaneous_ops_per_sec", figures.per_second.to_string()),
        ("total_net_input_bytes", counters.bytes_read.to_string()),
        ("total_net_output_bytes", counters.bytes_written.to_string()),
        ("instantaneous_input_kbps", kbps(history.input)),
        ("instantaneous_output_kbps", kbps(history.output)),
        ("rejected_connections", counters.rejected_connections.to_string()),
        ("expired_keys", engine.expired.to_string()),
        ("evicted_keys", engine.evicted.to_string()),
        ("keyspace_hits", (counters.get_hits + figures.traffic.hits).to_string()),
        ("keyspace_misses", (counters.get_misses + figures.traffic.misses).to_string()),
        ("pubsub_channels", names(ChannelKind::Channel)),
        ("pubsub_patterns", names(ChannelKind::Pattern)),
        ("pubsubshard_channels", names(ChannelKind::Shard)),
        ("pubsub_events_dropped", channels.events_dropped.load(Ordering::Relaxed).to_string()),
        ("pubsub_forwards_dropped", channels.forwards_dropped.load(Ordering::Relaxed).to_string()),
        ("monitor_lines_dropped", channels.monitors.lines_dropped.load(Ordering::Relaxed).to_string()),
        ("latest_fork_usec", "0".into()),
        ("tracking_total_keys", of_all(0)),
        ("tracking_total_items", of_all(1)),
        ("tracking_total_prefixes", prefixes.to_string()),
        ("records_deleted", records.iter().map(|(deleted, _)| deleted).sum::<u64>().to_string()),
        ("records_unswept", records.iter().map(|(_, unswept)| unswept).sum::<u64>().to_string()),
        ("total_error_replies", errors(figures).values().sum::<u64>().to_string()),
        (
            "script_calls_without_copies",
            figures.node.cores.shared.services.scripts.tally.in_place_count.load(Relaxed).to_string(),
        ),
        ("scripts_on_all_cores", figures.node.cores.shared.services.scripts.tally.on_all_cores_count.load(Relaxed).to_string()),
        ("cross_node_commands", cross_node.executed.load(Ordering::Relaxed).to_string()),
        ("cross_node_commands_in_part", cross_node.in_part.load(Ordering::Relaxed).to_string()),
    ])
    .into_iter()
    .chain(figures.node.logins().info())
    .collect()
}

/// Error replies of all cores, by code.
fn errors(figures: &Figures<'_>) -> BTreeMap<String, u64> {
    let mut errors = BTreeMap::new();
    for (code, count) in figures.node.cores.ask(|core| core.context.commands.errors().clone()).into_iter().flatten() {
        *errors.entry(code).or_default() += count;
    }
    errors
}

fn replication(figures: &Figures<'_>) -> Lines {
    lines([
        ("role", "master".into()),
        ("connected_slaves", "0".into()),
        ("master_replid", figures.redis.run_id.clone()),
        ("master_repl_offset", "0".into()),
    ])
}

/// By command. The time is that of the samples, for all calls.
fn commandstats(figures: &Figures<'_>) -> Lines {
    let line = |(name, count, histogram): (&str, Count, Histogram)| {
        let Count { calls, failed, rejected } = count;
        let each_us = histogram.sum_ns as f64 / histogram.count().max(1) as f64 / 1000.0;
        let us = (calls as f64 * each_us).round();
        let value =
            format!("calls={calls},usec={us},usec_per_call={each_us:.2},rejected_calls={rejected},failed_calls={failed}");
        (format!("cmdstat_{name}"), value)
    };
    slow::commands(figures.node, figures.redis).into_iter().map(line).collect()
}

fn latencystats(figures: &Figures<'_>) -> Lines {
    let line = |(name, _, histogram): (&str, Count, Histogram)| {
        let us = |share: f64| histogram.quantile_s(share).unwrap_or(0.0) * 1e6;
        (format!("latency_percentiles_usec_{name}"), format!("p50={:.3},p99={:.3},p99.9={:.3}", us(0.5), us(0.99), us(0.999)))
    };
    let measured = slow::commands(figures.node, figures.redis).into_iter().filter(|(.., histogram)| histogram.count() > 0);
    measured.map(line).collect()
}

/// The databases that have keys: those that this node tells of.
fn keyspace(figures: &Figures<'_>) -> Lines {
    let mut tallies = figures.redis.keyspace.quick_tallies();
    tallies.extend(&figures.redis.history.ordered_tallies);
    let line = |(database, tally): (&u8, &keyspace::Tally)| {
        let average_ms = tally.ttl_s.saturating_mul(1000).checked_div(tally.expires).unwrap_or(0);
        (
            format!("db{}", figures.node.cores.shared.databases.number_of(*database)),
            format!("keys={},expires={},avg_ttl={average_ms}", tally.keys, tally.expires),
        )
    };
    tallies.iter().filter(|(place, _)| figures.node.cores.shared.databases.has_number(**place)).map(line).collect()
}

/// Bytes as people write them.
fn human(bytes: u64) -> String {
    let units = [(1u64 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match units.iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, letter)) => format!("{:.2}{letter}", bytes as f64 / *unit as f64),
        None => format!("{bytes}B"),
    }
}

/// The number of other nodes that have confirmed all writes that this node has acknowledged: for `WAIT`.
pub(crate) fn copies_elsewhere(node: &NodeState) -> usize {
    let Some(view) = node.ring.view() else { return 0 };
    if node.options.ack == crate::cluster::Ack::One || view.ring.redundancy() == 1 {
        return 0;
    }
    let counts = node.cores.ask(|core| core.context.shard.cluster.as_ref().map(|cluster| cluster.confirmed_replicas_count()));
    counts.into_iter().min().flatten().unwrap_or(0)
}

/// `MEMORY STATS | DOCTOR | PURGE | MALLOC-STATS`.
pub(crate) fn memory(node: &NodeState, query: Memory, answer: &mut Answer<'_>) -> Done {
    let (_, engine) = totals(&node.figures());
    let used = engine.segment_bytes + engine.index_bytes;
    match query {
        Memory::Purge => answer.ok(),
        Memory::Doctor => answer.verbatim(&format!(
            "Items and indexes have {} of {}; {} keys were evicted to make room.\n",
            human(used),
            human(node.memory.limit_bytes() as u64),
            engine.evicted
        )),
        Memory::MallocStats => answer.verbatim(&format!(
            "segments: {} bytes leased, {} in use\nindex: {} bytes\n",
            engine.segment_bytes, engine.item_bytes, engine.index_bytes
        )),
        Memory::Stats => {
            let each = engine.item_bytes.checked_div(engine.items_count).unwrap_or(0);
            let numbers = [
                ("peak.allocated", used),
                ("total.allocated", used),
                ("startup.allocated", 0),
                ("overhead.total", engine.index_bytes),
                ("keys.count", engine.items_count),
                ("keys.bytes-per-key", each),
                ("dataset.bytes", engine.item_bytes),
            ];
            answer.map(numbers.len() + 3);
            for (name, number) in numbers {
                answer.bulk(name.as_bytes());
                answer.integer(number as i64);
            }
            answer.bulk(b"dataset.percentage");
            answer.double(100.0 * engine.item_bytes as f64 / used.max(1) as f64);
            answer.bulk(b"peak.percentage");
            answer.double(100.0);
            answer.bulk(b"fragmentation");
            answer.double(resident_bytes() as f64 / used.max(1) as f64);
        }
    }
    Ok(())
}
