//! Asks every member for its status of the ordered groups (a roll call), and derives which groups have a quorum.
//!
//! Lives here: the request, and the count of voters. Not here: the uses of the result (`overview`, `risks`, `recovery`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::look;
use crate::cluster::view::PeerId;
use crate::node::control::Cores;
use crate::node::control::rpc::{BUSY, Request, at_once};
use crate::node::ring::members::RingState;
use crate::ordered::{CopyStatus, Node, Status};

/// The answers of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Roll {
    /// This node's answer is the first. All answers have the same number of groups.
    pub answers: Vec<Answer>,
    /// The ids of the members that gave no usable answer.
    pub silent: Vec<String>,
    pub names: Names,
}

/// The answer of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub id: String,
    /// `None` for this node.
    pub address: Option<String>,
    pub status: Arc<Status>,
}

/// The ids of all nodes that this process has had in a view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names(BTreeMap<Node, String>);

impl Names {
    pub(in crate::node) fn new(published: &RingState, own: &Status) -> Self {
        let mut names = BTreeMap::from([(own.node, own_id(published))]);
        if let Some(view) = published.view() {
            let ids = (0..view.peers_count()).map(|peer| view.id_of(PeerId(peer as u16)));
            names.extend(ids.map(|id| (Node::of(id), id.to_string())));
        }
        Self(names)
    }

    pub fn of(&self, node: Node) -> &str {
        self.0.get(&node).map_or("unknown", String::as_str)
    }
}

pub(super) fn own_id(published: &RingState) -> String {
    published.rpc_client().map_or("alone".into(), |client| client.caller.identity.id.clone())
}

impl Roll {
    /// Asks all members now. Blocks until the RPC timeout if a member is paused.
    ///
    /// # Errors
    /// This node's own keyspace does not answer.
    pub(in crate::node) fn call(cores: &Cores, published: &RingState) -> Result<Self, String> {
        Self::call_those(cores, published, |_| true).ok_or(BUSY.into())
    }

    /// Asks only the members that `is_there` accepts; the others count as unreachable. `None` if this node's keyspace does not
    /// answer, or without an ordered database.
    pub(in crate::node) fn call_those(
        cores: &Cores,
        published: &RingState,
        is_there: impl Fn(&str) -> bool + Sync,
    ) -> Option<Self> {
        cores.shared.services.ordered.get()?;
        let view = published.view();
        let members =
            view.iter().flat_map(|view| view.nodes.iter().filter(|node| node.peer != view.me && node.entry.weight > 0));
        let others: Vec<_> = members.map(|node| &node.entry).collect();
        let told: Vec<Option<Status>> = at_once(&others, |entry| {
            let client = published.rpc_client().filter(|_| is_there(entry.id.as_str()))?;
            let reply = client.call(&entry.address, Request::Order(b"ordered tell")).ok()?;
            reply.json().filter(|status: &Status| status.node == Node::of(&entry.id))
        });
        let own = look(cores, published, OWN_TIMEOUT)?;
        let (names, count) = (Names::new(published, &own), own.groups.len());
        let mut roll =
            Self { answers: vec![Answer { id: own_id(published), address: None, status: own }], silent: Vec::new(), names };
        for (entry, status) in others.into_iter().zip(told) {
            let (id, address) = (entry.id.to_string(), Some(entry.address.clone()));
            match status.filter(|status| status.groups.len() == count) {
                Some(status) => roll.answers.push(Answer { id, address, status: Arc::new(status) }),
                None => roll.silent.push(id),
            }
        }
        Some(roll)
    }

    pub fn own(&self) -> &Status {
        &self.answers[0].status
    }

    /// The numbers of all groups.
    pub fn groups(&self) -> std::ops::Range<usize> {
        0..self.own().groups.len()
    }

    /// Whether any node knows a leader of a group.
    pub fn has_leader(&self, group: usize) -> bool {
        self.answers.iter().any(|answer| answer.status.groups[group].serves())
    }

    /// The replicas of a group's greatest lineage: the others are about to be dropped.
    fn copies(&self, group: usize) -> impl Iterator<Item = (&Answer, &CopyStatus)> {
        let copies = self.answers.iter().filter_map(move |answer| {
            let group = &answer.status.groups[group];
            Some((group.lineage, answer, group.copy.as_ref()?))
        });
        let greatest = copies.clone().map(|(lineage, ..)| lineage).max();
        copies.filter(move |(lineage, ..)| Some(*lineage) == greatest).map(|(_, answer, copy)| (answer, copy))
    }

    /// The most advanced replica, as Raft compares logs. Every node breaks ties in the same way.
    pub fn best_copy(&self, group: usize) -> Option<(&Answer, &CopyStatus)> {
        self.copies(group).max_by_key(|(answer, copy)| (!copy.is_damaged, copy.last, copy.leads, Reverse(answer.id.as_str())))
    }

    /// Whether more than half of a group's voters have answered with their replicas, not counting the node `without`.
    pub fn has_majority(&self, group: usize, without: Option<&str>) -> bool {
        // A change of voters counts once it is applied.
        let Some((_, latest)) = self.copies(group).max_by_key(|(_, copy)| copy.applied) else { return false };
        let votes =
            |(answer, _): &(&Answer, _)| Some(answer.id.as_str()) != without && latest.voter_ids.contains(&answer.status.voter);
        2 * self.copies(group).filter(votes).count() > latest.voter_ids.len()
    }

    /// Whether a group cannot elect a leader among the nodes that have answered.
    pub fn is_lost(&self, group: usize) -> bool {
        !self.has_leader(group) && !self.has_majority(group, None)
    }
}

/// Timeout for this node's keyspace, without whose status there is nothing to report.
const OWN_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ordered::GroupStatus;

    /// A node's id, its voter id, its lineage, and the last entry of its replica.
    type Told = (&'static str, u64, u64, Option<(u64, u64)>);

    /// The voters of the one group are 1, 2 and 3.
    fn roll(nodes: &[Told]) -> Roll {
        let answers = nodes.iter().map(|&(id, voter, lineage, last)| {
            let copy = last.map(|last| CopyStatus { last, voter_ids: vec![1, 2, 3], ..CopyStatus::default() });
            let status =
                Status { voter, groups: vec![GroupStatus { lineage, copy, ..GroupStatus::default() }], ..Status::default() };
            Answer { id: id.into(), address: None, status: Arc::new(status) }
        });
        Roll { answers: answers.collect(), silent: Vec::new(), names: Names::default() }
    }

    #[test]
    fn only_voters_with_a_copy_of_the_same_lineage_make_a_majority() {
        let (a, last) = (("a", 1, 7, Some((1, 9))), Some((1, 9)));
        let two = roll(&[a, ("b", 2, 7, last)]);
        assert!(!two.is_lost(0) && !two.has_majority(0, Some("b")));
        for other in [("b", 4, 7, last), ("b", 2, 7, None), ("b", 2, 6, last)] {
            assert!(roll(&[a, other]).is_lost(0), "{other:?}");
        }
    }

    #[test]
    fn a_later_term_has_come_further_than_a_longer_log() {
        let roll = roll(&[
            ("a", 1, 7, Some((1, 90))),
            ("b", 4, 7, Some((2, 9))),
            ("c", 5, 7, Some((2, 8))),
            ("d", 2, 6, Some((9, 9))),
        ]);
        assert_eq!(roll.best_copy(0).unwrap().0.id, "b");
    }
}
