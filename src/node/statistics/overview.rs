//! Builds the node's JSON reports from the statistics that the cores publish, without waking a core.
//!
//! Lives here: the JSON types and their arithmetic. Not here: the routes, and the reports that need a core's reply (`admin::api`).
//! `admin/api/openapi.json` describes every field, and a test compares it with the responses.

use std::net::SocketAddr;

use serde::Serialize;

use super::{Facts, peer_total};
use crate::cluster::view::{PeerId, View};
use crate::latency::{self, Histogram};
use crate::metrics::ROWS;
use crate::node::control::figures::{Lines, resident_bytes};
use crate::node::control::units::{counted, duration, grouped};
use crate::node::flash::statistics::FlashFigures;
use crate::node::ring::survey::link_state;
use crate::node::start::host;
use crate::placement::OwnersCache;
use crate::runtime::shared::stats::{PeerFigures, Snapshot};

/// The severity of a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// An operator must look into it.
    Bad,
    /// The condition is temporary, or worth knowing.
    Warn,
    /// All is well.
    Ok,
}

/// One finding about the node's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// The severity.
    pub level: Level,
    /// The finding, as a sentence.
    pub text: String,
}

/// `/api/v1/node`.
#[derive(Debug, Serialize)]
pub struct NodeFacts {
    id: String,
    version: &'static str,
    memcached_version: &'static str,
    pid: u32,
    started_unix_s: u64,
    uptime_s: u64,
    cores: u16,
    io: String,
    listening: Vec<String>,
    ready: bool,
    reasons: Vec<String>,
    verdicts: Vec<Verdict>,
    memory: Memory,
    tuning: Vec<Knob>,
    actions_allowed: bool,
    keys_shown: bool,
    databases: u8,
}

#[derive(Debug, Serialize)]
struct Memory {
    limit_bytes: u64,
    resident_bytes: u64,
    item_bytes: u64,
    index_bytes: u64,
    segment_bytes: u64,
    held_bytes: u64,
}

#[derive(Debug, Serialize)]
struct Knob {
    name: &'static str,
    state: &'static str,
    found: String,
    wanted: String,
    why: &'static str,
}

/// `/api/v1/ring`.
#[derive(Debug, Serialize)]
pub struct RingFacts {
    view: String,
    cluster: String,
    buckets: u32,
    redundancy: u8,
    me: String,
    nodes: Vec<Member>,
    second_copies: Vec<Vec<f64>>,
}

/// A node of the ring, as this one knows it.
#[derive(Debug, Serialize)]
pub struct Member {
    id: String,
    address: String,
    weight: u32,
    zone: String,
    share: f64,
    #[serde(flatten)]
    now: MemberNow,
}

/// The current state of a member: its links, view and hints.
#[derive(Debug, Default, Serialize)]
pub struct MemberNow {
    state: &'static str,
    away_s: Option<f64>,
    links_up: u64,
    links_away: u64,
    requests_waiting: u64,
    cores: Option<u64>,
    same_view: Option<bool>,
    hints_pending: u64,
    hints_created: u64,
    hints_replayed: u64,
    hints_degraded: u64,
    oldest_hint_s: f64,
    dirty_partitions: u64,
}

/// `/api/v1/stats`.
#[derive(Debug, Serialize)]
pub struct StatsFacts {
    totals: serde_json::Map<String, serde_json::Value>,
    cores: Vec<CoreNow>,
    latencies: Vec<LatencyNow>,
    /// `None` without a flash tier.
    flash: Option<serde_json::Map<String, serde_json::Value>>,
}

/// The statistics of one core.
#[derive(Debug, Serialize)]
pub struct CoreNow {
    core: usize,
    silent_ms: u64,
    connections: u32,
    items: u64,
    item_bytes: u64,
    requests: u64,
    crossed: u64,
    evictions: u64,
    turns: u64,
    busy_s: f64,
}

/// The latencies of one operation in one protocol (`door`).
#[derive(Debug, Serialize)]
pub struct LatencyNow {
    door: &'static str,
    operation: &'static str,
    count: u64,
    mean_s: f64,
    p50_s: f64,
    p99_s: f64,
    p999_s: f64,
}

/// The content of the first event, which the admin page also includes.
#[derive(Debug, Serialize)]
pub struct Hello {
    /// The content of `/api/v1/node`.
    pub node: NodeFacts,
    /// The content of `/api/v1/ring`.
    pub ring: RingFacts,
}

/// The statistics that an event carries once a second.
#[derive(Debug, Serialize)]
pub struct Figures {
    #[serde(flatten)]
    sample: Sample,
    verdicts: Vec<Verdict>,
    uptime_s: u64,
    resident_bytes: u64,
    item_bytes: u64,
    cores: Vec<CoreNow>,
    peers: Vec<PeerNow>,
    /// `None` without a flash tier.
    flash: Option<serde_json::Map<String, serde_json::Value>>,
}

/// The statistics that are plotted, and kept for a day.
#[derive(Clone, Debug, Serialize)]
pub(in crate::node) struct Sample {
    unix_ms: u64,
    gets: u64,
    hits: u64,
    stores: u64,
    requests: u64,
    evictions: u64,
    connections: u32,
    received_bytes: u64,
    sent_bytes: u64,
    items: u64,
    index_bytes: u64,
    segment_bytes: u64,
    memory_limit_bytes: u64,
    /// Requests by duration: the buckets of `latency`, not cumulative.
    latency: [u64; latency::BUCKETS],
    /// The last four are `None` on a node without a ring, a `--data_dir` or a flash tier, or upstreams.
    nodes_unreachable: Option<usize>,
    hints_pending: Option<u64>,
    disk_written_bytes: Option<u64>,
    upstream_calls: Option<u64>,
}

/// A node of the ring, in an event.
#[derive(Debug, Serialize)]
pub struct PeerNow {
    id: String,
    #[serde(flatten)]
    now: MemberNow,
}

/// A node's report on itself for other nodes: a part of `/api/v1/nodes`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The address of its admin listener.
    admin: Option<SocketAddr>,
    version: &'static str,
    uptime_s: u64,
    ready: bool,
    view: String,
    cores: u16,
    connections: u32,
    items: u64,
    memory_used_bytes: u64,
    memory_limit_bytes: u64,
    gets: u64,
    hits: u64,
    stores: u64,
    requests: u64,
    evictions: u64,
    unix_ms: u64,
    verdict: Verdict,
    peers: Vec<PeerNow>,
    /// Every core holds the leases of all reachable members. An idle node lets them end.
    synced: bool,
    transfer_left_s: Option<u64>,
}

/// Builds the first event, which describes this node and its ring.
pub fn hello(facts: &Facts, actions_allowed: bool, keys_shown: bool) -> Hello {
    Hello { node: node(facts, actions_allowed, keys_shown), ring: ring(facts) }
}

/// Builds this node's report for other nodes.
pub fn report(facts: &Facts) -> Report {
    let Figures { sample, uptime_s, peers, .. } = figures(facts);
    let Sample { unix_ms, gets, hits, stores, requests, evictions, connections, items, index_bytes, segment_bytes, .. } =
        sample;
    let (view, snapshots) = (facts.view(), facts.snapshots());
    let me = view.as_ref().map(|view| view.id_of(view.me).as_str().to_string());
    Report {
        admin: Some(facts.options.admin.address).filter(|address| address.port() != 0),
        version: env!("CARGO_PKG_VERSION"),
        uptime_s,
        ready: facts.hindrances().is_empty(),
        view: format!("{:016x}", view.map_or(0, |view| view.id().0)),
        cores: facts.options.cores,
        connections,
        items,
        memory_used_bytes: index_bytes + segment_bytes,
        memory_limit_bytes: facts.memory.limit_bytes() as u64,
        gets,
        hits,
        stores,
        requests,
        evictions,
        unix_ms,
        verdict: verdicts(facts, &snapshots).swap_remove(0),
        peers: peers.into_iter().filter(|peer| me.as_ref() != Some(&peer.id)).collect(),
        synced: snapshots.iter().all(|core| core.ring.synced == 1),
        transfer_left_s: transfer_left_s(&snapshots, facts.shared.clock.at().ms()),
    }
}

/// The time that this node's slowest transfer still needs at its pace so far; `None` if none has delivered an item.
fn transfer_left_s(snapshots: &[Snapshot], now_ms: u64) -> Option<u64> {
    let transfers = snapshots.iter().flat_map(|core| &core.peers).map(|peer| &peer.transfer);
    let left_ms = transfers.filter(|transfer| transfer.is_running()).filter_map(|transfer| {
        let items_left = transfer.items.saturating_sub(transfer.items_done);
        items_left.saturating_mul(now_ms.saturating_sub(transfer.began_ms)).checked_div(transfer.items_done)
    });
    left_ms.max().map(|ms| ms.div_ceil(1000))
}

/// The current state of one member, as this node knows it.
pub fn peer_now(facts: &Facts, view: &View, snapshots: &[Snapshot], peer: PeerId) -> PeerNow {
    PeerNow { id: view.id_of(peer).as_str().into(), now: member_now(facts, view, snapshots, peer) }
}

impl PeerNow {
    /// Whether the member is unreachable: no core of this node has a link to it, although one has tried.
    pub fn is_away(&self) -> bool {
        self.now.away_s.is_some()
    }
}

/// `/api/v1/node`.
pub fn node(facts: &Facts, actions_allowed: bool, keys_shown: bool) -> NodeFacts {
    let snapshots = facts.snapshots();
    let (process, reasons) = (facts.process_figures(), facts.hindrances());
    let sum = |part: fn(&Snapshot) -> u64| snapshots.iter().map(part).sum::<u64>();
    NodeFacts {
        id: facts.id(),
        version: env!("CARGO_PKG_VERSION"),
        memcached_version: crate::protocol::VERSION,
        pid: process.pid,
        started_unix_s: facts.started.unix_ms / 1000,
        uptime_s: process.uptime_s,
        cores: facts.options.cores,
        io: facts.shared.services.event_loops.backend().name().into(),
        listening: facts.options.addresses.iter().map(ToString::to_string).collect(),
        ready: reasons.is_empty(),
        reasons,
        verdicts: verdicts(facts, &snapshots),
        memory: Memory {
            limit_bytes: facts.memory.limit_bytes() as u64,
            resident_bytes: resident_bytes(),
            item_bytes: sum(|core| core.engine.item_bytes),
            index_bytes: sum(|core| core.engine.index_bytes),
            segment_bytes: sum(|core| core.engine.segment_bytes),
            held_bytes: sum(|core| core.held_bytes),
        },
        tuning: facts.findings.iter().map(knob).collect(),
        actions_allowed,
        keys_shown,
        databases: facts.options.databases,
    }
}

fn knob(finding: &host::Finding) -> Knob {
    let state = match finding.state {
        host::State::Good => "good",
        host::State::Wanting => "wanting",
        host::State::Optional => "optional",
        host::State::NotApplicable => "not applicable",
    };
    let (found, wanted) = (finding.found.clone(), finding.wanted.clone());
    Knob { name: finding.name, state, found, wanted, why: finding.why }
}

/// `/api/v1/ring`; on a standalone node, a ring of one.
pub fn ring(facts: &Facts) -> RingFacts {
    let Some(view) = &facts.view() else { return ring_of_one(facts) };
    let snapshots = facts.snapshots();
    let total: f64 = view.nodes.iter().map(|node| f64::from(node.entry.weight)).sum();
    let member = |node: &crate::cluster::view::Node| Member {
        id: node.entry.id.as_str().into(),
        address: node.entry.address.clone(),
        weight: node.entry.weight,
        zone: node.entry.zone.clone(),
        share: f64::from(node.entry.weight) / total.max(1.0),
        now: member_now(facts, view, &snapshots, node.peer),
    };
    RingFacts {
        view: format!("{:016x}", view.id().0),
        cluster: facts.options.cluster_name.clone(),
        buckets: view.ring.buckets(),
        redundancy: view.ring.redundancy() as u8,
        me: view.id_of(view.me).as_str().into(),
        nodes: view.nodes.iter().map(member).collect(),
        second_copies: second_copies(view),
    }
}

fn ring_of_one(facts: &Facts) -> RingFacts {
    let id = facts.id();
    let now =
        MemberNow { state: "here", same_view: Some(true), cores: Some(facts.options.cores.into()), ..MemberNow::default() };
    let member = Member { id: id.clone(), address: id.clone(), weight: 1, zone: String::new(), share: 1.0, now };
    let cluster = facts.options.cluster_name.clone();
    let buckets = facts.options.buckets;
    RingFacts {
        view: "0".repeat(16),
        cluster,
        buckets,
        redundancy: 1,
        me: id,
        nodes: vec![member],
        second_copies: vec![vec![0.0]],
    }
}

/// Returns a matrix: among the keys whose first owner is the row's node, the share whose second owner is the column's node. It
/// samples one bucket in each partition, which is accurate to 2 %.
fn second_copies(view: &View) -> Vec<Vec<f64>> {
    let count = view.nodes.len();
    let place = |peer: PeerId| view.nodes.iter().position(|node| node.peer == peer);
    let mut found = vec![vec![0.0; count]; count];
    let mut cache = OwnersCache::default();
    let samples = view.ring.buckets().min(crate::key::PARTITIONS_COUNT);
    for sample in 0..samples {
        let bucket = (u64::from(sample) * u64::from(view.ring.buckets()) / u64::from(samples)) as u32;
        let owners = view.owners(&mut cache, bucket);
        if let [first, second, ..] = owners[..]
            && let (Some(first), Some(second)) = (place(first), place(second))
        {
            found[first][second] += 1.0;
        }
    }
    for row in &mut found {
        let total: f64 = row.iter().sum();
        row.iter_mut().for_each(|count| *count = if total > 0.0 { (*count / total * 1000.0).round() / 1000.0 } else { 0.0 });
    }
    found
}

fn member_now(facts: &Facts, view: &View, snapshots: &[Snapshot], peer: PeerId) -> MemberNow {
    if peer == view.me {
        let cores = Some(facts.options.cores.into());
        return MemberNow { state: "here", same_view: Some(true), cores, ..MemberNow::default() };
    }
    let total = peer_total(snapshots, peer);
    let PeerFigures { links_up, links_away, away_since_ms, .. } = total;
    let now_ms = facts.shared.clock.at().ms();
    let seconds = |ms: u64| (ms as f64 / 100.0).round() / 10.0;
    MemberNow {
        state: link_state(links_up, links_away),
        // An unused link is not reconnected, so a single link that is up shows that the node is reachable.
        away_s: (away_since_ms > 0 && links_up == 0).then(|| seconds(now_ms.saturating_sub(away_since_ms))),
        links_up,
        links_away,
        requests_waiting: total.waiting,
        cores: Some(total.cores).filter(|&cores| cores > 0),
        same_view: facts.shares_view(view, &total),
        hints_pending: total.hints.pending,
        hints_created: total.hints.created,
        hints_replayed: total.hints.replayed,
        hints_degraded: total.hints.degraded,
        oldest_hint_s: seconds(total.oldest_ms),
        dirty_partitions: total.dirty,
    }
}

/// `/api/v1/stats`.
pub fn stats(facts: &Facts) -> StatsFacts {
    let snapshots = facts.snapshots();
    let mut totals = serde_json::Map::new();
    for row in ROWS {
        let sum: u64 = snapshots.iter().map(|core| (row.read)(&core.counters)).sum();
        totals.insert(row.field.into(), sum.into());
    }
    let mut kinds = vec![Histogram::default(); latency::KINDS];
    snapshots.iter().for_each(|core| kinds.iter_mut().zip(&core.kinds).for_each(|(total, kind)| total.merge(kind)));
    let told = latency::Kind::all().zip(&kinds).filter(|(_, histogram)| histogram.count() > 0);
    let latency = |((protocol, operation), histogram): ((latency::Protocol, latency::Operation), &Histogram)| LatencyNow {
        door: protocol.name(),
        operation: operation.name(),
        count: histogram.count(),
        mean_s: histogram.sum_ns as f64 / 1e9 / histogram.count() as f64,
        p50_s: histogram.quantile_s(0.5).unwrap_or(0.0),
        p99_s: histogram.quantile_s(0.99).unwrap_or(0.0),
        p999_s: histogram.quantile_s(0.999).unwrap_or(0.0),
    };
    let flash = FlashFigures::published(&facts.shared).map(|flash| flash.json());
    StatsFacts { totals, cores: cores(facts, &snapshots), latencies: told.map(latency).collect(), flash }
}

fn cores(facts: &Facts, snapshots: &[Snapshot]) -> Vec<CoreNow> {
    let (connections, now_ms) = (facts.connections(), facts.shared.clock.at().ms());
    let core = |(core, snapshot): (usize, &Snapshot)| CoreNow {
        core,
        silent_ms: now_ms.saturating_sub(snapshot.written_ms),
        connections: connections[core],
        items: snapshot.engine.items_count,
        item_bytes: snapshot.engine.item_bytes,
        requests: snapshot.kinds.iter().map(Histogram::count).sum(),
        crossed: snapshot.counters.requests_crossed,
        evictions: snapshot.engine.evicted,
        turns: snapshot.turns.count(),
        busy_s: snapshot.turns.sum_ns as f64 / 1e9,
    };
    snapshots.iter().enumerate().map(core).collect()
}

/// Builds the current statistics for an event.
pub fn figures(facts: &Facts) -> Figures {
    let snapshots = facts.snapshots();
    let sum = |part: fn(&Snapshot) -> u64| snapshots.iter().map(part).sum::<u64>();
    Figures {
        sample: sample(facts, &snapshots),
        verdicts: verdicts(facts, &snapshots),
        uptime_s: facts.process_figures().uptime_s,
        resident_bytes: resident_bytes(),
        item_bytes: sum(|core| core.engine.item_bytes),
        cores: cores(facts, &snapshots),
        peers: facts
            .view()
            .map_or_else(Vec::new, |view| view.members().map(|id| peer_now(facts, &view, &snapshots, id)).collect()),
        flash: FlashFigures::published(&facts.shared).map(|flash| flash.json()),
    }
}

/// Takes a sample of the current statistics.
pub(in crate::node) fn sample(facts: &Facts, snapshots: &[Snapshot]) -> Sample {
    let sum = |part: fn(&Snapshot) -> u64| snapshots.iter().map(part).sum::<u64>();
    let mut all = Histogram::default();
    snapshots.iter().flat_map(|core| &core.kinds).for_each(|kind| all.merge(kind));
    let peers: Option<Vec<_>> =
        facts.view().map(|view| view.others().map(|peer| member_now(facts, &view, snapshots, peer)).collect());
    let has_disk = facts.options.data_dir.is_some() || facts.shared.services.storage.flash.get().is_some();
    Sample {
        unix_ms: facts.shared.clock.now().unix_ms,
        gets: sum(|core| core.counters.get_hits + core.counters.get_misses),
        hits: sum(|core| core.counters.get_hits),
        stores: sum(|core| core.counters.cmd_set),
        requests: all.count(),
        evictions: sum(|core| core.engine.evicted),
        connections: facts.clients_count(),
        received_bytes: sum(|core| core.counters.bytes_read),
        sent_bytes: sum(|core| core.counters.bytes_written),
        items: sum(|core| core.engine.items_count),
        index_bytes: sum(|core| core.engine.index_bytes),
        segment_bytes: sum(|core| core.engine.segment_bytes),
        memory_limit_bytes: facts.memory.limit_bytes() as u64,
        latency: all.buckets,
        nodes_unreachable: peers.as_ref().map(|peers| peers.iter().filter(|peer| peer.away_s.is_some()).count()),
        hints_pending: peers.map(|peers| peers.iter().map(|peer| peer.hints_pending).sum()),
        disk_written_bytes: has_disk.then(disk_written_bytes).flatten(),
        upstream_calls: facts
            .shared
            .services
            .upstreams
            .reports()
            .iter()
            .map(|report| report.counters.calls)
            .reduce(u64::saturating_add),
    }
}

/// Bytes that the process has written to storage, by the kernel's count: logs, snapshots, flash and ordered databases together.
fn disk_written_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/io").ok()?;
    text.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse().ok()
}

/// The findings about the node's status, worst first. If all is well, one verdict says so.
pub fn verdicts(facts: &Facts, snapshots: &[Snapshot]) -> Vec<Verdict> {
    let mut found = Vec::new();
    let mut say = |level: Level, text: String| found.push(Verdict { level, text });
    facts.ailments().into_iter().for_each(|text| say(Level::Bad, text));
    facts.disk_trouble().into_iter().for_each(|text| say(Level::Bad, text));
    crate::sync::lock(&facts.shared.services.storage.flash_errors).iter().for_each(|text| say(Level::Bad, text.clone()));
    if let Some(flash) = FlashFigures::published(&facts.shared)
        && let Some(percent @ 90..100) = (100 * flash.get("kept_bytes")).checked_div(flash.get("kept_limit_bytes"))
    {
        say(Level::Warn, format!("the values that may not be evicted fill {percent} % of their room on flash"));
    }
    if let Some(view) = &facts.view() {
        for peer in view.others() {
            let (now, id) = (member_now(facts, view, snapshots, peer), view.id_of(peer).as_str());
            verdict_of_peer(&now, id, &mut say);
        }
    }
    for finding in facts.published.groups_findings(&facts.shared) {
        say(if finding.is_bad { Level::Bad } else { Level::Warn }, finding.text);
    }
    facts.passing_hindrances().into_iter().for_each(|text| say(Level::Warn, text));
    let (connections, most) = (facts.clients_count(), facts.shared.services.clients.most());
    if u64::from(connections) * 5 > u64::from(most) * 4 {
        say(Level::Warn, format!("{connections} of {most} connections are in use"));
    }
    found.sort_by_key(|verdict| verdict.level);
    if found.is_empty() {
        let items: u64 = snapshots.iter().map(|core| core.engine.items_count).sum();
        let nodes = facts.view().map_or(String::new(), |view| format!("{} nodes; this one has ", view.nodes.len()));
        let (cores, items) = (counted(snapshots.len() as u64, "core"), counted(items, "item"));
        found.push(Verdict { level: Level::Ok, text: format!("All is well: {nodes}{cores}, {items}.") });
    }
    found
}

fn verdict_of_peer(now: &MemberNow, id: &str, say: &mut impl FnMut(Level, String)) {
    let waiting = match now.hints_pending {
        0 => String::new(),
        1 => "; this node keeps 1 hint for it".into(),
        count => format!("; this node keeps {} hints for it", grouped(count)),
    };
    match now.away_s {
        Some(away_s) => say(Level::Bad, format!("Node {id} has been unreachable for {}{waiting}.", duration(away_s as u64))),
        None if now.hints_pending > 0 => {
            say(Level::Warn, format!("This node has yet to send {} hints to node {id}.", grouped(now.hints_pending)));
        }
        None => {}
    }
    if now.dirty_partitions > 0 {
        let count = grouped(now.dirty_partitions);
        say(Level::Warn, format!("{count} of 4,096 partitions must be sent whole to node {id}."));
    }
    if now.same_view == Some(false) {
        say(Level::Bad, format!("Node {id} has another list of members: give all nodes the same --ringnode options."));
    }
}

/// Converts lines of `stats` into one JSON object.
pub fn object(lines: Lines) -> serde_json::Map<String, serde_json::Value> {
    lines.into_iter().map(|(name, value)| (name, value.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_away_is_told_first_and_what_waits_for_it() {
        let mut said = Vec::new();
        let now = MemberNow { away_s: Some(12.4), hints_pending: 1204, dirty_partitions: 7, ..MemberNow::default() };
        verdict_of_peer(&now, "c:1", &mut |level, text| said.push((level, text)));
        let wanted = [
            (Level::Bad, "Node c:1 has been unreachable for 12 s; this node keeps 1,204 hints for it.".to_string()),
            (Level::Warn, "7 of 4,096 partitions must be sent whole to node c:1.".to_string()),
        ];
        assert_eq!(said, wanted);
        said.clear();
        verdict_of_peer(&MemberNow { same_view: Some(true), ..MemberNow::default() }, "c:1", &mut |level, text| {
            said.push((level, text))
        });
        assert!(said.is_empty());
        verdict_of_peer(&MemberNow { same_view: Some(false), ..MemberNow::default() }, "c:1", &mut |level, text| {
            said.push((level, text))
        });
        assert_eq!(said[0].0, Level::Bad);
    }
}
