//! Collects the metrics that `/metrics` reports under pbcache's own names.
//!
//! Every counter of `crate::metrics::ROWS` is exported, under its own name or as one label value of a family. A new row appears
//! automatically.
//!
//! Lives here: names and labels. Not here: the output formats (`families`), memcached_exporter's names (`exporter`).

pub(crate) mod exporter;
pub(crate) mod families;

use std::sync::atomic::Ordering;

use self::families::{Families, Kind, Labels, Value};
use crate::call::scripts::{Ending, Scripts};
use crate::call::users::Reason;
use crate::cluster::view::View;
use crate::latency;
use crate::metrics::ROWS;
use crate::node::control::figures;
use crate::node::flash::statistics::FlashFigures;
use crate::node::ring::statistics as ring;
use crate::node::start::host;
use crate::node::statistics::{Facts, peer_total};
use crate::node::users::figures::Counts;
use crate::runtime::shared::outages::Cause;
use crate::runtime::shared::stats::Snapshot;

use Kind::{Counter, Gauge};

old_paths!(node::admin::metrics);

/// The counters whose metric is not named after their field: the field, the metric's name, and the label and value that
/// distinguish the counter within that metric. A counter with an empty name is a sum of others, and is left out.
const NAMES: &[(&str, &str, &str, &str)] = &[
    ("cmd_get", "", "", ""),
    ("get_hits", "gets", "result", "hit"),
    ("get_misses", "gets", "result", "miss"),
    ("cmd_set", "stores", "result", "taken"),
    ("store_too_large", "stores", "result", "too_large"),
    ("store_no_memory", "stores", "result", "no_memory"),
    ("cmd_touch", "", "", ""),
    ("touch_hits", "touches", "result", "hit"),
    ("touch_misses", "touches", "result", "miss"),
    ("delete_hits", "deletes", "result", "hit"),
    ("delete_misses", "deletes", "result", "miss"),
    ("incr_hits", "increments", "result", "hit"),
    ("incr_misses", "increments", "result", "miss"),
    ("decr_hits", "decrements", "result", "hit"),
    ("decr_misses", "decrements", "result", "miss"),
    ("cas_hits", "compared_stores", "result", "hit"),
    ("cas_misses", "compared_stores", "result", "miss"),
    ("cas_badval", "compared_stores", "result", "changed"),
    ("cmd_flush", "flushes", "", ""),
    ("cmd_meta", "inspections", "", ""),
    ("total_connections", "connections_accepted", "", ""),
    ("rejected_connections", "connections_refused", "reason", "limit"),
    ("strangers_refused", "connections_refused", "reason", "address"),
    ("accept_errors", "connections_refused", "reason", "error"),
    ("requests_crossed", "crossed", "", ""),
    ("requests_remote", "", "", ""),
    ("idle_kicks", "connections_idle_closed", "", ""),
    ("bytes_read", "received_bytes", "", ""),
    ("bytes_written", "sent_bytes", "", ""),
];

/// The help texts of families with several counters.
const HELPS: &[(&str, &str)] = &[
    ("gets", "Keys asked for"),
    ("stores", "Values sent to be stored"),
    ("touches", "Keys touched"),
    ("deletes", "Keys to be deleted"),
    ("increments", "Numbers to be increased"),
    ("decrements", "Numbers to be decreased"),
    ("compared_stores", "Stores that depend on a CAS value, which stores counts too"),
    ("connections_refused", "Connections that were not served"),
];

fn help_of(name: &str, otherwise: &'static str) -> &'static str {
    HELPS.iter().find(|(known, _)| *known == name).map_or(otherwise, |(_, help)| help)
}

/// Adds all metrics that have pbcache's own names.
pub fn collect(facts: &Facts, snapshots: &[Snapshot], families: &mut Families) {
    let connections = facts.connections();
    for (core, snapshot) in snapshots.iter().enumerate() {
        put_core(families, core, snapshot, connections[core]);
    }
    put_latencies(families, snapshots);
    if let Some(view) = &facts.view() {
        put_ring(families, view, snapshots);
        put_peers(families, facts, view, snapshots);
    }
    put_node(families, facts);
    if let Some(flash) = FlashFigures::published(&facts.shared) {
        families.put_rows("pbcache_flash_", &vec![], &flash.rows);
    }
    put_scripts(families, &facts.shared.services.scripts);
    put_jobs(families, &facts.shared.services);
    put_users(families, Counts::of(&facts.shared.services.users));
    put_process(families, facts);
}

fn put_core(families: &mut Families, core: usize, snapshot: &Snapshot, connections: u32) {
    let labels = || vec![("core", core.to_string())];
    for row in ROWS {
        let known = NAMES.iter().find(|(field, ..)| *field == row.field);
        let (name, label, value) = known.map_or((row.field, "", ""), |&(_, name, label, value)| (name, label, value));
        if name.is_empty() {
            continue;
        }
        let mut labels = labels();
        if !label.is_empty() {
            labels.push((label, value.into()));
        }
        families.put(&format!("pbcache_{name}"), Counter, help_of(name, row.help), labels, (row.read)(&snapshot.counters));
    }
    let engine = &snapshot.engine;
    let mut counter = |name: &str, help: &str, value: u64| families.put(name, Counter, help, labels(), value);
    counter("pbcache_items_created", "Items ever created", engine.items_total);
    counter("pbcache_evictions", "Items removed to make room before they expired", engine.evicted);
    counter("pbcache_evictions_unread", "Items removed to make room that were never read", engine.evicted_unfetched);
    counter("pbcache_expirations", "Items removed because they had expired", engine.expired);
    counter("pbcache_moved_bytes", "Bytes of items that were moved to make room", engine.moved_bytes);
    let mut gauge = |name: &str, help: &str, value: u64| families.put(name, Gauge, help, labels(), value);
    gauge("pbcache_connections", "Connections of clients", connections.into());
    gauge("pbcache_items", "Items", engine.items_count);
    gauge("pbcache_item_bytes", "Bytes of items: header, key, value, flags", engine.item_bytes);
    gauge("pbcache_index_bytes", "Bytes of the index", engine.index_bytes);
    gauge("pbcache_segment_bytes", "Bytes of leased segments and of values with memory of their own", engine.segment_bytes);
    gauge("pbcache_held_bytes", "Bytes held for connections: unfinished requests, output not taken", snapshot.held_bytes);
}

fn put_latencies(families: &mut Families, snapshots: &[Snapshot]) {
    let mut total = vec![latency::Histogram::default(); latency::KINDS];
    for (core, snapshot) in snapshots.iter().enumerate() {
        total.iter_mut().zip(&snapshot.kinds).for_each(|(total, kind)| total.merge(kind));
        let turns = Value::Times(Box::new(snapshot.turns));
        let help = "Duration of the passes of a core's event loop that had work";
        families.put("pbcache_turn_seconds", Kind::Histogram, help, vec![("core", core.to_string())], turns);
        for protocol in latency::Protocol::ALL {
            let of_protocol = latency::Kind::all().zip(&snapshot.kinds).filter(|((other, _), _)| *other == protocol);
            let count: u64 = of_protocol.map(|(_, histogram)| histogram.count()).sum();
            let labels = vec![("core", core.to_string()), ("door", protocol.name().into())];
            families.put("pbcache_requests", Counter, "Commands of clients, one for each key", labels, count);
        }
    }
    for ((protocol, operation), histogram) in latency::Kind::all().zip(total) {
        // A kind without requests gets no lines, because there would be many of them.
        if histogram.count() > 0 {
            let labels = vec![("door", protocol.name().into()), ("op", operation.name().into())];
            let help = "Time from the event loop pass that read a command to its reply";
            families.put("pbcache_request_seconds", Kind::Histogram, help, labels, Value::Times(Box::new(histogram)));
        }
    }
}

fn put_ring(families: &mut Families, view: &View, snapshots: &[Snapshot]) {
    let cores: Vec<_> = snapshots.iter().map(|core| core.ring).collect();
    families.put_rows("pbcache_", &vec![], &ring::traffic_rows(&cores));
    families.put_rows("pbcache_", &vec![], &ring::handoff_rows(&cores));
    families.put("pbcache_ring_nodes", Gauge, "Nodes of the ring as this one knows it", vec![], view.nodes.len() as u64);
}

fn put_peers(families: &mut Families, facts: &Facts, view: &View, snapshots: &[Snapshot]) {
    for peer in view.others() {
        let total = peer_total(snapshots, peer);
        let labels = || vec![("node", view.id_of(peer).as_str().to_string())];
        let is_away = total.links_up == 0 && total.links_away > 0;
        let fault = facts.shared.services.ring.outages.error_of(view.id_of(peer)).map(|error| error.cause);
        for cause in Cause::ALL {
            let help = "1 while this node counts as down for this cause, although it has answered";
            let labels = [labels(), vec![("cause", cause.name().into())]].concat();
            families.put("pbcache_peer_fault", Gauge, help, labels, u64::from(fault == Some(cause)));
        }
        let mut gauge = |name: &str, help: &str, value: Value| families.put(name, Gauge, help, labels(), value);
        gauge(
            "pbcache_peer_up",
            "0 while this node is unreachable: no link to it is up, and one was lost",
            u64::from(!is_away).into(),
        );
        gauge("pbcache_peer_links", "Links to this node that are up", total.links_up.into());
        gauge("pbcache_peer_waiting", "Requests under way to this node", total.waiting.into());
        gauge("pbcache_hints_pending", "Hints for this node that wait", total.hints.pending.into());
        let oldest = total.oldest_ms as f64 / 1000.0;
        gauge("pbcache_hint_oldest_seconds", "Age of the oldest hint for this node", oldest.into());
        let dirty = "Partitions to be sent to this node whole";
        gauge("pbcache_dirty_partitions", dirty, total.dirty.into());
        let differs = facts.shares_view(view, &total) == Some(false);
        gauge("pbcache_peer_view_differs", "1 while this node has another member list", u64::from(differs).into());
        families.put_rows("pbcache_", &labels(), &ring::hint_rows(&total.hints));
    }
}

fn put_node(families: &mut Families, facts: &Facts) {
    let mut gauge = |name: &str, help: &str, labels: Labels, value: u64| families.put(name, Gauge, help, labels, value);
    gauge("pbcache_memory_limit_bytes", "Memory for items, indexes and buffers", vec![], facts.memory.limit_bytes() as u64);
    gauge("pbcache_connections_limit", "Most connections of clients", vec![], facts.shared.services.clients.most().into());
    gauge("pbcache_ready", "1 while the node is ready", vec![], u64::from(facts.hindrances().is_empty()));
    gauge("pbcache_cores_silent", "Cores whose event loop has been stuck for 5 s", vec![], facts.silent_cores().len() as u64);
    for finding in facts.findings.iter().filter(|finding| finding.state != host::State::NotApplicable) {
        let labels = vec![("check", finding.name.to_string())];
        let wanting = u64::from(finding.state == host::State::Wanting);
        gauge("pbcache_tuning_failed", "1 where this kernel setting was not as recommended at the start", labels, wanting);
    }
    let labels = vec![
        ("version", env!("CARGO_PKG_VERSION").to_string()),
        ("memcached", crate::protocol::VERSION.to_string()),
        ("commit", option_env!("PBCACHE_COMMIT").unwrap_or("unknown").to_string()),
        ("io", facts.shared.services.event_loops.backend().name().into()),
    ];
    gauge("pbcache_build_info", "1; what this program is, in its labels", labels, 1);
    let watching = facts.shared.services.open();
    gauge("pbcache_sockets", "Connections of all kinds, those of other nodes included", vec![], watching.into());
    let listening = facts.shared.listening.load(Ordering::Relaxed);
    gauge("pbcache_cores_listening", "Cores that accept connections", vec![], listening.into());
}

fn put_scripts(families: &mut Families, scripts: &Scripts) {
    for ending in Ending::ALL {
        let (labels, count) = (vec![("reason", ending.name().to_string())], scripts.runs.ended_count(ending));
        families.put("pbcache_scripts_ended", Counter, "Lua scripts that were killed or ran into a limit", labels, count);
    }
    families.put("pbcache_scripts", Gauge, "Lua scripts that are known", vec![], scripts.size().0 as u64);
}

fn put_jobs(families: &mut Families, services: &crate::runtime::shared::services::Services) {
    for (job, counts) in services.embedding.jobs.list() {
        families.put_rows("pbcache_job_", &vec![("job", job.to_string())], &counts.rows());
    }
    families.put_rows("pbcache_", &vec![], &services.ring.conflicts.rows());
}

fn put_users(families: &mut Families, counts: Counts) {
    families.put("pbcache_logins", Counter, "Passwords that were checked", vec![], counts.logins);
    for (reason, count) in Reason::ALL.into_iter().zip(counts.refusals) {
        let help = "Wrong passwords, and requests that their users may not make";
        families.put("pbcache_access_denied", Counter, help, vec![("reason", reason.name().to_string())], count);
    }
}

/// Adds Prometheus' standard process metrics.
fn put_process(families: &mut Families, facts: &Facts) {
    let figures = facts.process_figures();
    let cpu_s = (figures.user_us + figures.system_us) as f64 / 1e6;
    families.put("process_cpu_seconds", Counter, "CPU time in user mode and in the kernel", vec![], cpu_s);
    let mut gauge = |name: &str, help: &str, value: Value| families.put(name, Gauge, help, vec![], value);
    gauge("process_start_time_seconds", "Start, in seconds since 1970", (facts.started.unix_ms as f64 / 1000.0).into());
    gauge("process_resident_memory_bytes", "Memory of the process that is resident", figures::resident_bytes().into());
    gauge("process_open_fds", "Descriptors that are open", open_descriptors().into());
    gauge("process_max_fds", "Most descriptors", crate::node::start::preflight::descriptors_max().into());
}

/// Counts the open descriptors. Since Linux 6.2, the folder's size is their number; on older kernels, its entries are counted.
fn open_descriptors() -> u64 {
    let folder = "/proc/self/fd";
    match std::fs::metadata(folder).map_or(0, |folder| folder.len()) {
        0 => std::fs::read_dir(folder).map_or(0, |entries| entries.count() as u64),
        count => count,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new counter appears in `/metrics`, and only once.
    #[test]
    fn every_counter_is_told_once() {
        let mut families = Families::default();
        let mut snapshot = Snapshot::empty(0);
        let mut next = 1;
        snapshot.counters.visit(&mut |counter| {
            *counter = next;
            next += 1;
        });
        put_core(&mut families, 0, &snapshot, 3);
        for row in ROWS {
            let value = Value::Count((row.read)(&snapshot.counters));
            let is_sum = NAMES.iter().any(|(field, name, ..)| *field == row.field && name.is_empty());
            let found = families.0.iter().flat_map(|family| &family.samples).filter(|(_, other)| *other == value).count();
            let others = usize::from(value == Value::Count(3));
            assert_eq!(found, usize::from(!is_sum) + others, "{}", row.field);
        }
        let mut labels: Vec<_> =
            families.0.iter().flat_map(|family| family.samples.iter().map(|(labels, _)| (&family.name, labels))).collect();
        labels.sort();
        assert!(labels.windows(2).all(|pair| pair[0] != pair[1]));
        assert!(NAMES.iter().all(|(field, ..)| ROWS.iter().any(|row| row.field == *field)), "a field that is gone");
    }
}
