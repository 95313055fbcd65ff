//! The ring as this node's cores know it: `stats ring`, `peers`, `handoff` and `where`.
//!
//! Lives here: sums over the cores, and their lines. Not here: figures of other nodes (`survey`, `status`).

use super::statistics;
use super::survey::{dirty_count, link_state};
use crate::cluster::handoff::hints::Account;
use crate::cluster::links::LinkState;
use crate::cluster::view::{PeerId, View};
use crate::key::{self, Key, KeyScratch};
use crate::node::control::Cores;
use crate::node::control::figures::Lines;
use crate::node::options::Options;
use crate::placement::OwnersCache;
use crate::runtime::core::Core;
use crate::runtime::shared::stats::RingFigures;

/// `stats ring`: the member table.
pub fn stats_ring(view: &View, options: &Options) -> Lines {
    let mut lines = Lines::new();
    let mut put = |name: String, value: String| lines.push((name, value));
    put("nodes".into(), view.nodes.len().to_string());
    put("buckets".into(), view.ring.buckets().to_string());
    put("redundancy".into(), view.ring.redundancy().to_string());
    put("view".into(), format!("{:016x}", view.id().0));
    put("cluster".into(), options.cluster_name.clone());
    put("me".into(), view.id_of(view.me).as_str().into());
    let total: u64 = view.nodes.iter().map(|node| u64::from(node.entry.weight)).sum();
    for (index, node) in view.nodes.iter().enumerate() {
        put(format!("{index}:id"), node.entry.id.as_str().into());
        put(format!("{index}:address"), node.entry.address.clone());
        put(format!("{index}:weight"), node.entry.weight.to_string());
        put(format!("{index}:zone"), if node.entry.zone.is_empty() { "-".into() } else { node.entry.zone.clone() });
        put(format!("{index}:share_percent"), format!("{:.2}", 100.0 * f64::from(node.entry.weight) / total.max(1) as f64));
    }
    lines
}

/// `stats peers`: the links to the other nodes, all cores together.
pub fn stats_peers(view: &View, cores: &Cores) -> Lines {
    let snapshots: Vec<Snapshot> = cores.ask(snapshot).into_iter().flatten().collect();
    let mut lines = Lines::new();
    for (index, node) in view.nodes.iter().enumerate().filter(|(_, node)| node.peer != view.me) {
        let cores: Vec<&NodeSnapshot> = snapshots.iter().filter_map(|core| core.of(node.entry.id.as_str())).collect();
        let sum = |part: fn(&NodeSnapshot) -> u32| cores.iter().map(|core| part(core)).sum::<u32>();
        let (up, away, waiting) = (sum(|node| node.up), sum(|node| node.away), sum(|node| node.waiting));
        let mut put = |name: &str, value: String| lines.push((format!("{index}:{name}"), value));
        put("id", node.entry.id.as_str().into());
        put("state", link_state(up.into(), away.into()).into());
        put("links_up", up.to_string());
        put("links_away", away.to_string());
        put("requests_waiting", waiting.to_string());
        let known = cores.iter().find(|node| node.cores.is_some());
        put("cores", known.and_then(|node| node.cores).map_or("unknown".into(), |cores| cores.to_string()));
        let same = known.map_or("unknown", |known| if known.view == view.id().0 { "yes" } else { "no" });
        put("same_view", same.into());
        let trouble = cores.iter().map(|core| &core.trouble).find(|trouble| !trouble.is_empty());
        put("trouble", trouble.map_or("none".into(), |trouble| trouble.clone()));
        let agreed = cores.iter().find_map(|core| core.agreed.as_ref());
        put("release", agreed.map_or("unknown".into(), |(release, _)| release.clone()));
        put("protocol", agreed.map_or("unknown".into(), |(_, protocol)| protocol.to_string()));
        put("copies_too_long", cores.iter().map(|core| core.copies_too_long).sum::<u64>().to_string());
    }
    lines.extend(statistics::traffic_rows(&totals(&snapshots)).map(|row| row.line("")));
    lines
}

/// `stats handoff`: what others lack, by node, all cores together.
pub fn stats_handoff(view: &View, cores: &Cores) -> Lines {
    let snapshots: Vec<Snapshot> = cores.ask(snapshot).into_iter().flatten().collect();
    let mut lines = Lines::new();
    for (index, node) in view.nodes.iter().enumerate().filter(|(_, node)| node.peer != view.me) {
        let mut account = Account::default();
        let cores: Vec<&NodeSnapshot> = snapshots.iter().filter_map(|core| core.of(node.entry.id.as_str())).collect();
        cores.iter().for_each(|core| account.add(&core.account));
        let mut put = |name: &str, value: String| lines.push((format!("{index}:{name}"), value));
        put("id", node.entry.id.as_str().into());
        put("pending", account.pending.to_string());
        statistics::hint_rows(&account).iter().for_each(|row| put(row.name, row.value.to_string()));
        put("dirty_partitions", dirty_count(cores.iter().map(|core| core.dirty.into())).to_string());
        put("oldest_ms", cores.iter().map(|core| core.oldest_ms).max().unwrap_or(0).to_string());
    }
    lines.extend(statistics::handoff_rows(&totals(&snapshots)).map(|row| row.line("")));
    lines.push(("synced".into(), if snapshots.iter().all(|core| core.totals.synced == 1) { "yes" } else { "no" }.into()));
    lines
}

/// Partitions that are to be sent to a node whole, in order, by what all cores know.
pub fn dirty_partitions(cores: &Cores, node: PeerId) -> Vec<u32> {
    let of_cores = cores.ask(move |core| {
        let Some(cluster) = &core.context.shard.cluster else { return Vec::new() };
        let target = cluster.hints.target(node);
        (0..key::PARTITIONS_COUNT).filter(|&partition| target.dirty_version(partition).is_some()).collect::<Vec<_>>()
    });
    let mut all = of_cores.concat();
    all.sort_unstable();
    all.dedup();
    all
}

/// Where a key lives, and who would answer for it now.
pub struct Whereabouts {
    /// Its routing hash.
    pub hash: u64,
    /// Its bucket.
    pub bucket: u32,
    /// Its partition.
    pub partition: u32,
    /// The core of this node that has it, if this node does.
    pub core_here: u16,
    /// Its owners, best first, and whether they are `here`, `there` or `away`.
    pub owners: Vec<(String, &'static str)>,
    /// The node that serves the key.
    pub served_by: Option<String>,
}

/// Looks a key up. Asks the core of this node that speaks to its owners.
pub fn whereabouts(view: &View, cores: &Cores, options: &Options, key: &[u8]) -> Whereabouts {
    let hash = key::routing_hash(key);
    let (bucket, buckets) = (view.ring.bucket(hash), view.ring.buckets());
    let core_here = key::core_of(bucket, buckets, options.cores);
    let owners = view.owners(&mut OwnersCache::default(), bucket);
    let away = cores.ask_one(usize::from(core_here), move |core| {
        let Some(cluster) = &core.context.shard.cluster else { return Vec::new() };
        let others: Vec<PeerId> = cluster.links.others().collect();
        others.into_iter().filter(|&node| cluster.links.is_away(node, hash, buckets)).collect::<Vec<_>>()
    });
    let away = away.unwrap_or_default();
    let id = |node: PeerId| view.id_of(node).as_str().to_string();
    let state = |owner: PeerId| match owner {
        _ if owner == view.me => "here",
        _ if away.contains(&owner) => "away",
        _ => "there",
    };
    let server = view.ranking(bucket).find(|node| *node == view.me || !away.contains(node));
    Whereabouts {
        hash,
        bucket,
        partition: view.ring.partition(bucket),
        core_here,
        owners: owners.iter().map(|&owner| (id(owner), state(owner))).collect(),
        served_by: server.map(id),
    }
}

/// `stats where KEY`.
pub fn stats_where(view: &View, cores: &Cores, options: &Options, key: &[u8]) -> Lines {
    // The asker is a memcached client: a prefix leads its key into a pinned database.
    let (number, mut buffer) = (cores.shared.databases.pinned.number_of(key), KeyScratch::new());
    let stored = number.and_then(|number| Key::stored_name(key, key::pins::place_of(number), &mut buffer));
    let place = whereabouts(view, cores, options, stored.map_or(key, |key| key.bytes));
    let mut lines: Lines = vec![
        ("hash".into(), format!("{:016x}", place.hash)),
        ("bucket".into(), place.bucket.to_string()),
        ("partition".into(), place.partition.to_string()),
        ("core_here".into(), place.core_here.to_string()),
    ];
    let owners = place.owners.iter().enumerate();
    lines.extend(owners.map(|(rank, (id, state))| (format!("owner_{rank}"), format!("{id} ({state})"))));
    lines.push(("served_by".into(), place.served_by.unwrap_or_else(|| "nobody".into())));
    lines.extend(number.map(|number| ("database".into(), number.to_string())));
    lines
}

/// One core's view of the ring.
struct Snapshot {
    totals: RingFigures,
    nodes: Vec<NodeSnapshot>,
}

impl Snapshot {
    /// The snapshot of one node, if that is in the core's view.
    fn of(&self, id: &str) -> Option<&NodeSnapshot> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

/// One core's view of another node.
#[derive(Clone, Default)]
struct NodeSnapshot {
    id: String,
    account: Account,
    dirty: u32,
    oldest_ms: u64,
    up: u32,
    away: u32,
    waiting: u32,
    view: u64,
    cores: Option<u16>,
    trouble: String,
    /// Its release, and the protocol spoken with it.
    agreed: Option<(String, u16)>,
    copies_too_long: u64,
}

fn snapshot(core: &mut Core) -> Option<Snapshot> {
    let (now, at) = (core.context.now, core.context.at);
    let cluster = core.context.shard.cluster.as_ref()?;
    let view = &cluster.view;
    let mut nodes: Vec<_> = view
        .members()
        .map(|peer| {
            let (node, target) = (cluster.links.node(peer), cluster.hints.target(peer));
            NodeSnapshot {
                id: view.id_of(peer).as_str().into(),
                account: target.account(),
                dirty: target.dirty_count(),
                oldest_ms: cluster.hints.oldest_ms(peer, now),
                view: node.view,
                cores: node.cores,
                trouble: node.trouble.clone(),
                agreed: cluster.links.agreement(peer).map(|agreed| (agreed.release().into(), agreed.protocol())),
                copies_too_long: node.copies_too_long,
                ..NodeSnapshot::default()
            }
        })
        .collect();
    for (_, link) in cluster.links.used() {
        let Some(index) = view.nodes.iter().position(|node| node.peer == link.node) else { continue };
        let node = &mut nodes[index];
        node.up += u32::from(link.state == LinkState::Up);
        node.away += u32::from(link.state.is_away());
        node.waiting += link.outstanding;
    }
    Some(Snapshot { totals: RingFigures::of(cluster, at), nodes })
}

fn totals(snapshots: &[Snapshot]) -> Vec<RingFigures> {
    snapshots.iter().map(|core| core.totals).collect()
}
