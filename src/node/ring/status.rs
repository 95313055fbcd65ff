//! The ring as an operator sees it: every node with its state and figures, and the changes under way.
//!
//! ```text
//!   table, links, gossip (members)  +  figures of the nodes (survey)  -->  Status  -->  JSON, lines of `stats ring | transfer`, a screen
//! ```
//!
//! Lives here: the facts, and their lines for `stats`. Not here: how they are shown to people (`operator`), who asks (`orders`, `control`).

use serde::{Deserialize, Serialize};

use super::members::Members;
use super::pins::{self, PinNow};
use super::preview;
use super::survey::{Blocker, Survey, Transfer};
use crate::membership::changes::{self, Change, Layouts};
use crate::membership::driver::Reports;
use crate::membership::gossip::Reach;
use crate::membership::pins::PinRecord;
use crate::membership::table::{Record, State, Table};
use crate::node::control::figures::Lines;
use crate::placement::{Member, NodeId};
use crate::runtime::os::clock::unix_ms;

/// The status of a ring.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// `--cluster_name`.
    pub cluster: String,
    /// Drawn when the ring was founded.
    pub ring: String,
    /// Stands for who owns what, now and next.
    pub view: String,
    /// Virtual buckets.
    pub buckets: u32,
    /// Copies of every item.
    pub redundancy: u8,
    /// The next redundancy.
    pub redundancy_next: u8,
    /// `ring pace`: items that a core hands over in a second, 0 for as many as go; `None` for what each node was started with.
    pub pace: Option<u32>,
    /// The node that reports this status.
    pub me: String,
    /// It owns its share, lacks nothing of it, and is not about to go.
    pub ready: bool,
    /// Every member is there, none lacks anything, and nothing changes.
    pub settled: bool,
    /// The change under way, and those that wait behind it.
    pub changes: Vec<ChangeNow>,
    /// The members, and the last nodes that have gone, by id.
    pub nodes: Vec<NodeNow>,
}

/// A status with its reasons: the answer to the order `status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Explained {
    #[serde(flatten)]
    pub status: Status,
    /// Why the ring is not settled, a sentence each.
    #[serde(default)]
    pub waits_for: Vec<String>,
    /// The nodes whose users differ from this node's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users_differ: Vec<String>,
    /// The members whose upstreams differ from this node's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstreams_differ: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<PinNow>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<super::ordered::overview::Overview>,
}

/// A change that was asked for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ChangeNow {
    /// `join`, `leave`, `weight`, `zone`, `redundancy`, `pin` or `unpin`.
    pub kind: String,
    /// Whose; that of the whole ring has none.
    pub node: Option<String>,
    /// `waits` for another one, is `announced` to all, or the data is `moving`.
    pub step: String,
    /// Since it was asked for, in seconds.
    pub seconds: u64,
    /// Where its data moves: how much of it has.
    pub transfer: Option<Transfer>,
    /// The same as a rate, in items a second.
    pub items_per_second: u64,
    /// At that rate, in seconds; `None` where nobody knows.
    pub seconds_left: Option<u64>,
    /// The nodes that block the change, and why.
    pub blocked_by: Vec<Blocker>,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeNow {
    /// The node's id.
    pub id: String,
    /// Where it listens.
    pub address: String,
    /// `joining`, `syncing`, `normal`, `leaving`, `left`, `removed` or `front`.
    pub state: String,
    /// `here`, `up`, `suspect`, `down`, `away` or `unknown`.
    pub reach: String,
    /// Its share against the others'.
    pub weight: u32,
    /// The next weight.
    pub weight_next: u32,
    /// The node's failure domain.
    pub zone: String,
    /// The next zone.
    pub zone_next: String,
    /// Its share, in percent.
    pub share: f64,
    /// The same when the change under way has ended.
    pub share_next: f64,
    /// Its items, copies among them; `None` where it does not tell.
    pub items: Option<u64>,
    /// Their bytes.
    pub item_bytes: Option<u64>,
    /// How full its memory is, in percent.
    pub full_percent: Option<f64>,
    /// Hints that others have for it.
    pub hints_owed: u64,
    /// Partitions that others are to send it whole.
    pub partitions_owed: u64,
}

/// The status as this node has it.
pub(crate) fn of(members: &Members, survey: &Survey) -> Status {
    let (table, me) = (&members.begin.table, &members.begin.me);
    let reports = members.reports();
    let Layouts { serving, target } = changes::layouts(table);
    let ring = table.ring();
    let queue = changes::queue(table);
    let is_in = table.get(me.as_str()).is_some_and(|own| own.state == State::Normal);
    // A front node is in no other node's view, and gets no reports.
    let is_front = table.get(me.as_str()).is_some_and(|own| own.is_front);
    let is_shared = is_front
        || reports
            .as_ref()
            .is_none_or(|reports| reports.others.iter().all(|(_, report)| !report.is_there || report.shares_view));
    let is_changing = queue.iter().any(|change| change.node == *me && !is_of_ring(change));
    // Weights do not tell the shares under pins.
    let view = members.view().filter(|view| view.has_pins());
    let pinned = view.map(|view| [&view.ring, view.target.as_ref().map_or(&view.ring, |next| &next.ring)].map(preview::shares));
    let node = |record: &Record| {
        let next = target.as_ref().map_or(&serving, |target| &target.members);
        let [share, share_next] = match &pinned {
            Some(shares) => shares.each_ref().map(|shares| shares.get(&record.id).copied().unwrap_or_default()),
            None => [&serving, next].map(|members| share(members, &record.id)),
        };
        NodeNow {
            address: record.address.clone(),
            state: record.state_name().into(),
            reach: reach(record, members, reports.as_ref(), survey).into(),
            weight: if record.is_front { 0 } else { record.weight },
            weight_next: if record.is_front { 0 } else { record.weight_next },
            zone: record.zone.clone(),
            zone_next: record.zone_next.clone(),
            share,
            share_next,
            ..figures_of(record.id.as_str(), survey)
        }
    };
    let leaving = members.cores.shared.leaving.load(std::sync::atomic::Ordering::Acquire);
    Status {
        cluster: ring.name.clone(),
        ring: format!("{:016x}", ring.ring_id),
        view: format!("{:016x}", members.view_id()),
        buckets: ring.buckets,
        redundancy: ring.redundancy,
        redundancy_next: ring.redundancy_next,
        pace: ring.pace,
        me: me.as_str().into(),
        ready: is_in && is_shared && survey.has_all && !is_changing && !leaving,
        settled: is_in && survey.is_settled && queue.is_empty(),
        changes: changes::queue_with_pins(table)
            .iter()
            .enumerate()
            .map(|(place, change)| change_now(place, change, survey))
            .collect(),
        nodes: table.records().map(node).collect(),
    }
}

/// A node as far as a survey tells of it.
pub(crate) fn figures_of(id: &str, survey: &Survey) -> NodeNow {
    let figures = survey.of(id);
    let owed = survey.nodes.iter().flat_map(|node| &node.owes).filter(|owed| owed.to == id);
    let full = |used: u64, limit: u64| (1000.0 * used as f64 / limit.max(1) as f64).round() / 10.0;
    NodeNow {
        id: id.into(),
        items: figures.map(|node| node.items),
        item_bytes: figures.map(|node| node.item_bytes),
        full_percent: figures.map(|node| full(node.used_bytes, node.limit_bytes)),
        hints_owed: owed.clone().map(|owed| owed.hints).sum(),
        partitions_owed: owed.map(|owed| owed.dirty_partitions).max().unwrap_or(0),
        ..NodeNow::default()
    }
}

/// Whether a change is that of the whole ring.
pub(crate) fn is_of_ring(change: &Change) -> bool {
    change.kind == changes::ChangeKind::Redundancy
}

fn change_now(place: usize, (change, pin): &(Change, Option<&PinRecord>), survey: &Survey) -> ChangeNow {
    let step = match (place, change.is_moving) {
        (0, true) => "moving",
        (0, false) => "announced",
        _ => "waits",
    };
    let age_ms = unix_ms().saturating_sub(change.asked.unix_ms());
    let transfer = (step == "moving").then(|| {
        // A transfer that began earlier belongs to another change. Clocks differ.
        let brought = survey.nodes.iter().flat_map(|node| &node.owes).filter_map(|owed| owed.transfer);
        let mut all = Transfer::default();
        brought.filter(|transfer| transfer.age_ms <= age_ms + CLOCKS_MS).for_each(|transfer| all.add(&transfer));
        all
    });
    let mut blocked_by: Vec<Blocker> =
        survey.nodes.iter().filter(|_| place == 0).flat_map(|node| node.blocked_by.iter().cloned()).collect();
    blocked_by.sort_by(|a, b| (&a.node, &a.why).cmp(&(&b.node, &b.why)));
    ChangeNow {
        kind: pin.map_or(change.kind.name(), pins::kind).into(),
        node: (!is_of_ring(change)).then(|| change.node.as_str().into()),
        step: step.into(),
        seconds: age_ms / 1000,
        items_per_second: transfer.map_or(0, |transfer| transfer.items_per_second()),
        seconds_left: transfer.and_then(|transfer| transfer.seconds_left()),
        transfer,
        blocked_by,
    }
}

/// How far apart clocks may be before a transfer is taken for that of another change, in milliseconds.
const CLOCKS_MS: u64 = 500;

/// Whether a node can be reached: by the links where they know, and by gossip where no link was needed.
fn reach(record: &Record, members: &Members, reports: Option<&Reports>, survey: &Survey) -> &'static str {
    if record.id == members.begin.me {
        return "here";
    }
    let of = |reports: &Reports| reports.others.iter().find(|(id, _)| *id == record.id).map(|(_, report)| report.is_there);
    match (reports.and_then(of), members.heard(&record.id)) {
        // Gossip hears of a return later than the links do.
        (Some(_), _) if survey.is_settled && !record.is_front => "up",
        (Some(false), _) => "away",
        (_, Reach::Down) => "down",
        (_, Reach::Suspect) => "suspect",
        (Some(true), _) | (None, Reach::Up) => "up",
        (None, Reach::Unknown) => "unknown",
    }
}

/// The share of a node, in percent.
pub(crate) fn share(members: &[Member], id: &NodeId) -> f64 {
    let total: u64 = members.iter().map(|member| u64::from(member.weight)).sum();
    let own = members.iter().find(|member| member.id == *id).map_or(0, |member| member.weight);
    (10_000.0 * f64::from(own) / total.max(1) as f64).round() / 100.0
}

/// Whether copies lie in as many zones as they can: how many there are among those that own something.
pub(crate) fn zones_count(table: &Table) -> usize {
    let mut zones: Vec<&str> = table.serving().map(|record| record.zone.as_str()).collect();
    zones.sort_unstable();
    zones.dedup();
    zones.len()
}

impl Status {
    /// `stats ring`: nodes that are in the ring, those of the view first, in its order.
    pub fn ring_lines(&self) -> Lines {
        let yes = |is: bool| String::from(if is { "yes" } else { "no" });
        let inside: Vec<&NodeNow> =
            self.nodes.iter().filter(|node| !["left", "removed", "front"].contains(&node.state.as_str())).collect();
        let fronts = self.nodes.iter().filter(|node| node.state == "front");
        let mut lines: Lines = vec![
            ("nodes".into(), inside.len().to_string()),
            ("buckets".into(), self.buckets.to_string()),
            ("redundancy".into(), self.redundancy.to_string()),
            ("view".into(), self.view.clone()),
            ("cluster".into(), self.cluster.clone()),
            ("me".into(), self.me.clone()),
            ("ready".into(), yes(self.ready)),
            ("settled".into(), yes(self.settled)),
            ("pace".into(), self.pace.map_or("default".into(), |pace| pace.to_string())),
            ("changes".into(), self.changes.len().to_string()),
        ];
        for (index, node) in inside.iter().copied().chain(fronts).enumerate() {
            let mut put = |name: &str, value: String| lines.push((format!("{index}:{name}"), value));
            let told = |figure: Option<u64>| figure.map_or("unknown".into(), |figure| figure.to_string());
            put("id", node.id.clone());
            put("address", node.address.clone());
            put("state", node.state.clone());
            put("reach", node.reach.clone());
            put("weight", node.weight.to_string());
            put("zone", if node.zone.is_empty() { "-".into() } else { node.zone.clone() });
            put("share_percent", format!("{:.2}", node.share));
            put("share_next_percent", format!("{:.2}", node.share_next));
            put("items", told(node.items));
            put("item_bytes", told(node.item_bytes));
            put("hints_owed", node.hints_owed.to_string());
            put("partitions_owed", node.partitions_owed.to_string());
        }
        lines
    }

    /// `stats transfer`: the changes, the one under way first.
    pub fn transfer_lines(&self) -> Lines {
        let mut lines: Lines = vec![("changes".into(), self.changes.len().to_string())];
        for (index, change) in self.changes.iter().enumerate() {
            let mut put = |name: &str, value: String| lines.push((format!("{index}:{name}"), value));
            put("kind", change.kind.clone());
            put("node", change.node.clone().unwrap_or_else(|| "-".into()));
            put("step", change.step.clone());
            put("seconds", change.seconds.to_string());
            if let Some(transfer) = &change.transfer {
                put("partitions", transfer.partitions.to_string());
                put("partitions_done", transfer.partitions_done.to_string());
                put("items", transfer.items.to_string());
                put("items_done", transfer.items_done.to_string());
                put("bytes", transfer.bytes.to_string());
                put("bytes_done", transfer.bytes_done.to_string());
                put("items_refused", transfer.refused.to_string());
                put("items_per_second", change.items_per_second.to_string());
                put("seconds_left", change.seconds_left.map_or("unknown".into(), |seconds| seconds.to_string()));
            }
            let blockers = change.blocked_by.iter().map(|blocker| format!("{} {}", blocker.node, blocker.why));
            put(
                "blocked_by",
                Some(blockers.collect::<Vec<_>>().join("; ")).filter(|who| !who.is_empty()).unwrap_or("nobody".into()),
            );
        }
        lines
    }
}
