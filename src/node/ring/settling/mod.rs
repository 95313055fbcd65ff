//! Whether a ring is settled: every member is there, no member lacks anything, and ordered groups lie on their hosts. Only then may the
//! next node be stopped.
//!
//! ```text
//!   this node's cores: links, leases, hints --> nothing to wait for? --> every other member is asked the same, now --> settled
//!                                           \--> a sentence for each node that is waited for <--/
//! ```
//!
//! One node cannot tell alone: its leases outlive a crash for a moment, and it does not know what a second node owes a third. So no answer is
//! cached, and silence is a no. Front nodes hold nothing and are not waited for.
//!
//! Lives here: the definition, and the question to other members. Not here: nodes of release 0.1.0 (`older`), refused handshakes (`refusals`),
//! waiting (`settle_waiters`, `operator`).

mod older;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::members::RingState;
use super::ordered::roll::Roll;
use super::survey::Blocker;
use super::{obstacles, ordered, readiness};
use crate::cluster::view::{Node, PeerId, View};
use crate::cluster::{Cluster, Turn};
use crate::membership::driver::Report;
use crate::node::control::Cores;
use crate::node::control::rpc::{PeerReply, Request, RpcClient, at_once};
use crate::node::ring;
use crate::runtime::core::Core;

/// How often the cores are asked before the answer is no: the leases of an idle ring have ended, and the first look renews them.
const LOOKS: u32 = 8;
/// The pause between two of these looks.
const LOOK_PAUSE: Duration = Duration::from_millis(30);

/// Whether a node is ready and its ring settled: the answer to the order `is`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The node has its share and no member refuses it. Members that are merely down do not count.
    pub ready: bool,
    /// There is nothing to wait for.
    pub settled: bool,
    /// The reasons against `settled`, a sentence each that names a node.
    #[serde(default)]
    pub waits_for: Vec<String>,
    /// The id of the node's view; release 0.1.0 tells none.
    pub view: Option<String>,
    /// Its handoffs, if it is not settled. Older releases tell none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handoffs: Option<Handoffs>,
    /// The nodes whose users differ, where a survey has asked.
    #[serde(skip)]
    pub users_differ: Vec<String>,
    /// The same for upstreams.
    #[serde(skip)]
    pub upstreams_differ: Vec<String>,
    /// The members' holdings, where a change that concerns pins has requested them.
    #[serde(skip)]
    pub holdings: super::pins::Holdings,
    /// Their limits, where a change has asked.
    #[serde(skip)]
    pub rooms: super::room::Rooms,
    /// The members' status of the ordered groups, where a status or a change has requested it.
    #[serde(skip)]
    pub roll: Option<Roll>,
}

/// The ids of members, by the handoffs between them and a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handoffs {
    /// They have once brought the node all that they share with it.
    pub synced_with: BTreeSet<String>,
    /// They lack partitions that the node has, beside those that a change of the ring gives them.
    pub refilling: BTreeSet<String>,
}

/// Which nodes are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// This node alone.
    Node,
    /// Every member.
    Ring,
}

impl Standing {
    /// Finds out. Blocks for a quarter of a second, and for the caller's timeout where a member stands still.
    pub fn find(cores: &Cores, published: &RingState, scope: Scope) -> Self {
        let waits_for = waits_for(cores, published, scope);
        let settled = waits_for.is_empty();
        if settled {
            cores.shared.services.ring.set_filled();
        }
        let refusals = if settled { Vec::new() } else { published.check_refusals() };
        let ready = settled || (refusals.is_empty() && !is_ending(cores) && ring::has_share(cores));
        let ready =
            ready && readiness::await_filled(&cores.shared, published) && published.groups_hindrances(&cores.shared).is_empty();
        let handoffs = if settled { None } else { handoffs(cores) };
        Self { ready, settled, waits_for, handoffs, view: Some(view_text(published.view().as_deref())), ..Self::default() }
    }

    /// Adds a reason against `settled`.
    pub fn wait_for(&mut self, reason: String) {
        self.settled = false;
        self.waits_for.push(reason);
    }
}

/// The reasons why the ring is not settled; none if it is.
pub(crate) fn waits_for(cores: &Cores, published: &RingState, scope: Scope) -> Vec<String> {
    let mut reasons = of_cores(cores);
    for _ in 1..LOOKS {
        if reasons.is_empty() {
            break;
        }
        std::thread::sleep(LOOK_PAUSE);
        reasons = of_cores(cores);
    }
    reasons.extend(ordered::waits_for(cores, published, if reasons.is_empty() { LOOKS } else { 1 }));
    let (Scope::Ring, true, Some(view), Some(client)) = (scope, reasons.is_empty(), published.view(), published.rpc_client())
    else {
        return reasons;
    };
    let others: Vec<&Node> = view.nodes.iter().filter(|node| node.peer != view.me && node.entry.weight > 0).collect();
    let view = view_text(Some(&view));
    at_once(&others, |node| of_member(client, (node.entry.id.as_str(), &node.entry.address), &view)).concat()
}

/// The reasons that another member gives, or why it gives none. `view` is the one that it should have.
pub(crate) fn of_member(client: &RpcClient, (id, address): (&str, &str), view: &str) -> Vec<String> {
    let reason = match client.call(address, Request::Order(b"is --here")) {
        Ok(PeerReply::Text(text)) => match serde_json::from_str::<Standing>(&text) {
            Ok(standing) if standing.view.is_none() => older::of_member(client, address, standing.ready && standing.settled),
            Ok(standing) if !standing.waits_for.is_empty() => return standing.waits_for,
            Ok(standing) if standing.settled && standing.view.as_deref() == Some(view) => None,
            Ok(_) => Some("has another list of members".into()),
            Err(_) => Some("gives an answer that cannot be read".into()),
        },
        Ok(PeerReply::Refused(why)) if why.starts_with(older::TAKES_NO_ORDERS) => older::of_listed(client, address),
        Ok(PeerReply::Refused(why)) => Some(format!("gives no answer: {why}")),
        Ok(PeerReply::Table(_)) => Some("gives an answer that cannot be read".into()),
        Err(error) => Some(format!("cannot be reached: {}", error.reason())),
    };
    reason.map(|reason| format!("{id} {reason}")).into_iter().collect()
}

/// The reasons that this node's cores know at this moment.
pub(crate) fn of_cores(cores: &Cores) -> Vec<String> {
    let is_ending = is_ending(cores);
    let told = cores.ask(move |core| of_core(core, is_ending));
    let silent = (told.len() < cores.inboxes.len()).then(|| "a core does not answer".to_string());
    told.into_iter().flatten().chain(silent).collect::<BTreeSet<_>>().into_iter().collect()
}

fn of_core(core: &mut Core, is_ending: bool) -> Vec<String> {
    let Some(Turn { cluster, at, .. }) = core.context.turn() else {
        return is_ending.then(|| "the node is about to end".into()).into_iter().collect();
    };
    // Links are made and leases renewed only while somebody needs them.
    cluster.active_now(at);
    let me = cluster.view.id_of(cluster.view.me);
    let others = cluster.links.others().zip(cluster.reports().others);
    let mut reasons: Vec<String> = others.filter_map(|(node, (_, report))| of_peer(cluster, node, report)).collect();
    let has_all = cluster.view.owns_nothing() || (cluster.leases.has_all(at) && cluster.leases.missing_count() == 0);
    if !has_all && reasons.is_empty() {
        reasons.push(format!("{me} has not received all of its share"));
    }
    if cluster.view.target.is_some() {
        reasons.push(format!("{me} takes part in a change of the ring"));
    }
    if is_ending {
        reasons.push(format!("{me} is about to end"));
    }
    reasons
}

/// The reason why a core waits for another node, if there is one.
fn of_peer(cluster: &Cluster, node: PeerId, report: Report) -> Option<String> {
    let Cluster { view, links, hints, .. } = cluster;
    let (id, me) = (view.id_of(node), view.id_of(view.me));
    if view.node(node)?.entry.weight == 0 {
        return None;
    }
    if let Some(Blocker { node, why }) = obstacles::blocker(cluster, node) {
        return Some(format!("{node} {why}"));
    }
    if !report.is_there || links.is_lost(node) {
        let trouble = Some(links.node(node).trouble.as_str()).filter(|trouble| !trouble.is_empty());
        return Some(format!("{id} cannot be reached from {me}: {}", trouble.unwrap_or("there is no link")));
    }
    if !hints.is_clean(node) {
        return Some(format!("{id} lacks items that {me} has for it"));
    }
    // A guest is in no other node's view, and gets no reports.
    (!report.shares_view && !view.owns_nothing())
        .then(|| format!("{id} has not told {me} that it has the same list of members"))
}

/// The handoffs of all cores together; `None` if one does not tell.
fn handoffs(cores: &Cores) -> Option<Handoffs> {
    let of_cluster = |Cluster { view, links, leases, hints, .. }: &Cluster| {
        let ids =
            |is_so: &dyn Fn(&PeerId) -> bool| links.others().filter(is_so).map(|node| view.id_of(node).to_string()).collect();
        let synced_with = ids(&|&node| leases.has_synced_with(links, node));
        Handoffs { synced_with, refilling: ids(&|&node| hints.target(node).lacks_partitions()) }
    };
    let of_cores = cores.ask(move |core| core.context.shard.cluster.as_deref().map(of_cluster));
    let is_complete = of_cores.iter().flatten().count() == cores.inboxes.len();
    of_cores.into_iter().flatten().filter(|_| is_complete).reduce(|all, core| Handoffs {
        synced_with: &all.synced_with & &core.synced_with,
        refilling: &all.refilling | &core.refilling,
    })
}

fn is_ending(cores: &Cores) -> bool {
    cores.shared.leaving.load(Ordering::Acquire)
}

/// The id of a view as `ring status` writes it.
fn view_text(view: Option<&View>) -> String {
    format!("{:016x}", view.map_or(0, |view| view.id().0))
}
