//! Asks every member whether it has its share, and which writes it keeps for the others.
//!
//! Published statistics are not enough: idle links notice neither a dead machine nor a node that has restarted empty. The question
//! of `ring wait settled` makes each member renew its links and leases. Only a member that is not settled is asked for its report.
//!
//! Lives here: the questions, and each member's condition. Not here: the shares of the keys (`shares`), the sentences (`steps`).

use std::sync::Arc;

use serde::Deserialize;

use crate::cluster::view::{Node, View};
use crate::key::PARTITIONS_COUNT;
use crate::node::control::Cores;
use crate::node::control::rpc::{AskError, Request, RpcClient, at_once};
use crate::node::ring::settling::{Handoffs, Scope, Standing};
use crate::node::ring::survey::PATIENCE;
use crate::node::statistics::{Facts, overview};

/// The members of a ring at one moment.
pub(super) struct Survey {
    pub view: Arc<View>,
    /// In the order of `View::nodes`, without proxy nodes.
    pub members: Vec<Member>,
}

/// A member, and its answer.
pub(super) struct Member {
    pub node: Node,
    pub answer: Answer,
}

/// A member's answer to a survey.
#[derive(Default)]
pub(super) enum Answer {
    /// It reaches all members, lacks nothing, and keeps nothing for them.
    Settled,
    Unsettled(Report),
    Unreachable,
    /// It is busy, refuses this node, or has another member list.
    #[default]
    Unusable,
}

/// The fields of `overview::Report` that a survey needs. Older releases lack some of them.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    /// No reachable member has anything for it, beside the hints that they report.
    synced: bool,
    pub transfer_left_s: Option<u64>,
    /// From `Standing`.
    #[serde(skip)]
    handoffs: Option<Handoffs>,
    items: u64,
    peers: Vec<Peer>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Peer {
    id: String,
    hints_pending: u64,
    dirty_partitions: u64,
}

/// The data that all members together have yet to send to one of them.
#[derive(Clone, Copy, Default)]
pub(super) struct Backlog {
    /// Each node with a replica of a missed write keeps a hint for it.
    pub hints: u64,
    /// The most that one sender has: each sender walks the same partitions.
    pub partitions: u64,
}

impl Survey {
    /// Blocks until the slowest member has replied or timed out. `None` on a standalone node.
    pub fn take(facts: &Facts, cores: &Cores) -> Option<Self> {
        let own = Standing::find(cores, &facts.published, Scope::Node);
        let (view, client, snapshots) = (facts.view()?, facts.published.rpc_client()?, facts.snapshots());
        let view_id = format!("{:016x}", view.id().0);
        let nodes: Vec<&Node> = view.nodes.iter().filter(|node| node.entry.weight > 0).collect();
        let answers = at_once(&nodes, |node| match () {
            () if node.peer == view.me => answer_of(&own, &view_id, || {
                serde_json::to_value(overview::report(facts)).and_then(serde_json::from_value).ok()
            }),
            () if overview::peer_now(facts, &view, &snapshots, node.peer).is_away() => {
                // Idle links do not notice a return. A member that is still gone must not hold the survey up.
                ask(&client.with_timeout(PATIENCE), &node.entry.address, &view_id)
            }
            () => ask(client, &node.entry.address, &view_id),
        });
        let members = nodes.into_iter().zip(answers).map(|(node, answer)| Member { node: node.clone(), answer }).collect();
        Some(Self { view, members })
    }

    pub fn is_settled(&self) -> bool {
        self.members.iter().all(|member| matches!(member.answer, Answer::Settled))
    }

    /// The members that own keys now. A joining node owns none yet.
    pub fn owners(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.view.index_of(member.node.peer).is_some())
    }

    pub fn backlog(&self, target: &Member) -> Backlog {
        let peers = self.reports().flat_map(|report| &report.peers).filter(|peer| peer.id == target.id());
        peers.fold(Backlog::default(), |sum, peer| Backlog {
            hints: sum.hints.saturating_add(peer.hints_pending),
            partitions: sum.partitions.max(peer.dirty_partitions),
        })
    }

    /// Whether a member has its present share, but for the hints that the others report.
    pub fn is_synced(&self, member: &Member) -> bool {
        let is_refilling = |report: &Report| report.handoffs.as_ref().is_none_or(|own| own.refilling.contains(member.id()));
        let has_synced = |other: &Member| other.id() == member.id() || other.is_unreachable() || member.has_synced_with(other);
        match &member.answer {
            Answer::Settled | Answer::Unsettled(Report { synced: true, .. }) => true,
            // A member that a change gives keys to gets no lease until it has them.
            Answer::Unsettled(_) => {
                self.view.target.is_some() && self.owners().all(has_synced) && !self.reports().any(is_refilling)
            }
            Answer::Unreachable | Answer::Unusable => false,
        }
    }

    /// Estimates the part of its present share that a reachable member lacks, from 0 to 1.
    pub fn lacking(&self, member: &Member) -> f64 {
        let Backlog { hints, partitions } = self.backlog(member);
        // During a change, a member that is synced gets only the partitions that it will own next.
        let partitions = if self.view.target.is_some() && self.is_synced(member) { 0 } else { partitions };
        let items = self.reports().map(|report| report.items).max().unwrap_or(0).max(1);
        (partitions as f64 / f64::from(PARTITIONS_COUNT) + hints as f64 / items as f64).min(1.0)
    }

    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.members
            .iter()
            .filter_map(|member| if let Answer::Unsettled(report) = &member.answer { Some(report) } else { None })
    }
}

impl Member {
    pub fn id(&self) -> &str {
        self.node.entry.id.as_str()
    }

    pub fn is_unreachable(&self) -> bool {
        matches!(self.answer, Answer::Unreachable)
    }

    /// Whether another member has once brought this one all that they share. If not, it may lack the items that only they both own.
    pub fn has_synced_with(&self, other: &Self) -> bool {
        match &self.answer {
            Answer::Settled => true,
            Answer::Unsettled(report) => report.handoffs.as_ref().is_some_and(|own| own.synced_with.contains(other.id())),
            Answer::Unreachable | Answer::Unusable => false,
        }
    }
}

fn ask(client: &RpcClient, address: &str, view_id: &str) -> Answer {
    let mut connection = None;
    let standing = match client.call_over(&mut connection, address, Request::Order(b"is --here")) {
        Ok(reply) => reply.json::<Standing>(),
        Err(AskError::Away(_)) => return Answer::Unreachable,
        Err(AskError::NoNode | AskError::Handshake(..)) => None,
    };
    let report = || client.call_over(&mut connection, address, Request::Report).ok()?.json();
    standing.map_or(Answer::Unusable, |standing| answer_of(&standing, view_id, report))
}

fn answer_of(standing: &Standing, view_id: &str, report: impl FnOnce() -> Option<Report>) -> Answer {
    if standing.view.as_deref() != Some(view_id) {
        return Answer::Unusable;
    }
    if standing.settled {
        return Answer::Settled;
    }
    let Some(report) = report() else { return Answer::Unusable };
    // `ready` is newer than the statistics, but also fails for reasons that leave the member's share whole.
    Answer::Unsettled(Report { synced: report.synced || standing.ready, handoffs: standing.handoffs.clone(), ..report })
}
