//! Moves a group to the nodes that should host it. The group is founded once; then its leader changes one member at a time.
//!
//! ```text
//!   a host that is no member --> learner --has caught up--> voter --> the surplus voter is removed --> the first host leads
//! ```
//!
//! A voter that is permanently gone is removed before its successor is promoted.
//!
//! Lives here: these decisions. Not here: where groups belong (`places`), how a change is committed (`group`).

use raft::eraftpb::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};

use super::codec::is_normal;
use super::group::{Group, Lineage};
use super::host::Host;
use crate::ordered::Mistake;
use crate::ordered::places::Node;

/// Founds a group if this node is its first host, all nodes have the same placement, and no node has heard of the group.
pub(in crate::ordered) fn found_if_new(group: &mut Group, host: &mut Host) {
    let (places, bit) = (&host.places, 1 << group.number);
    group.is_stillborn = is_stillborn(group, host);
    if group.is_founded() || host.peers.founded & bit != 0 || places.hosts(group.number).first() != Some(&host.options.node) {
        return;
    }
    let lacks_it = |node: &Node| {
        let beacon = host.peers.beacon(*node, host.at);
        beacon.is_some_and(|beacon| beacon.places == places.digest && beacon.held & bit == 0 && !beacon.is_halted)
    };
    if places.everyone.iter().all(lacks_it) {
        group.found(Lineage::new(0, host.now, host.options.voter), host);
    }
}

/// Whether a replica belongs to a founding that lost its quorum permanently before the group accepted a request.
fn is_stillborn(group: &Group, host: &Host) -> bool {
    let (store, voters) = (group.raft.store(), &group.members.voters);
    if !group.is_held() || group.machine.is_open || group.is_damaged || group.is_loading() || group.lineage.recoveries() > 0 {
        return false;
    }
    let everyone: Vec<Node> = host.places.everyone.iter().copied().collect();
    everyone.contains(&host.options.node)
        && 2 * voters.iter().filter(|voter| is_none_of(**voter, &everyone, host)).count() >= voters.len()
        && store.behind(store.snapshot_index()).all(|entry| !is_normal(entry) || entry.data.is_empty())
}

/// The changes that one node's leaders may still begin in this tick.
pub(in crate::ordered) struct Budget {
    /// The number of groups that may be moving to another node.
    pub moves: usize,
    /// The number of groups whose leadership may go to their first host.
    pub transfers: usize,
}

/// Takes the next step in a group that this node leads. Returns whether its members are its hosts, and all are up to date.
pub(in crate::ordered) fn steer(group: &mut Group, budget: &mut Budget, host: &Host) -> bool {
    let is_full = |voter: &u64| {
        host.peers.node_of(*voter).and_then(|node| host.peers.beacon(node, host.at)).is_some_and(|beacon| beacon.is_full)
    };
    let is_full = group.members.voters.iter().chain(&group.members.learners).any(is_full);
    let Some(leading) = &mut group.leading else { return false };
    leading.is_full = is_full;
    let hosts = host.places.hosts(group.number);
    if !leading.has_begun || leading.heir.is_some() || hosts.is_empty() {
        return false;
    }
    let voters = host.places.voters(group.number);
    let mut answering = voters.iter().filter_map(|node| host.peers.voter_of(*node, host.at));
    // A new group waits for all voters, or its first writes would have one replica. A recovered one cannot wait for dead nodes.
    let is_whole = group.lineage.recoveries() > 0 || group.members.voters.len() >= voters.len();
    if is_whole && answering.all(|voter| group.members.voters.contains(&voter)) {
        group.machine.advance(host.now, host.at);
        group.machine.open();
    }
    if group.raft.raft.has_pending_conf() {
        budget.moves = budget.moves.saturating_sub(1);
        return false;
    }
    if (host.is_stopping && hand_over(group, host)) || remove(group, host) || add(group, budget, host) {
        return false;
    }
    let is_in_place = |node: &Node| {
        let members = if voters.contains(node) { &group.members.voters } else { &group.members.learners };
        host.peers.voter_of(*node, host.at).is_some_and(|voter| members.contains(&voter) && group.keeps_up(voter, host))
    };
    let is_settled = hosts.iter().all(is_in_place) && group.members.voters.len() + group.members.learners.len() == hosts.len();
    if is_settled
        && budget.transfers > 0
        && hosts[0] != host.options.node
        && host.at >= host.peers.linked_at(hosts[0]) + STEADY_MS
        && let Some(heir) = host.peers.voter_of(hosts[0], host.at).filter(|voter| may_lead(group, *voter, host))
    {
        budget.transfers -= 1;
        group.leading.iter_mut().for_each(|leading| leading.heir = Some(heir));
    }
    is_settled
}

/// Makes a host a learner, or a learner a voter. Returns whether such a change is in progress.
fn add(group: &mut Group, budget: &mut Budget, host: &Host) -> bool {
    let voters = host.places.voters(group.number);
    for node in host.places.hosts(group.number) {
        let Some(voter) = host.peers.voter_of(*node, host.at).filter(|voter| !group.members.voters.contains(voter)) else {
            continue;
        };
        if !group.members.learners.contains(&voter) {
            if budget.moves > 0 || !group.machine.is_open {
                group.change(AddLearnerNode, voter);
            }
        } else if !voters.contains(node) {
            continue;
        } else if group.keeps_up(voter, host) {
            // With a dead voter left in, the quorum would depend on the new voter, which may have just died too.
            match gone_voter(group, host) {
                // By an old member table, a voter that has just joined seems gone.
                Some(_) if !hosts_agree(group, host) && !host.has(Mistake::OldTableTrusted) => {}
                Some(gone) => group.change(RemoveNode, gone),
                None => group.change(AddNode, voter),
            }
        }
        budget.moves = budget.moves.saturating_sub(1);
        return true;
    }
    false
}

/// Returns a voter that will never respond again, and that the others can do without.
fn gone_voter(group: &Group, host: &Host) -> Option<u64> {
    let everyone: Vec<Node> = host.places.everyone.iter().copied().collect();
    let is_gone = |voter: &u64| *voter != host.options.voter && is_none_of(*voter, &everyone, host);
    group.members.voters.iter().copied().filter(is_gone).filter(|voter| leaves_majority(group, *voter, host)).min()
}

/// Whether all hosts of a group that respond have this node's placement. One of them has admitted any newer voter.
fn hosts_agree(group: &Group, host: &Host) -> bool {
    let mut beacons = host.places.hosts(group.number).iter().filter_map(|node| host.peers.beacon(*node, host.at));
    beacons.all(|beacon| beacon.places == host.places.digest)
}

/// Whether a majority of the other voters is alive.
fn leaves_majority(group: &Group, voter: u64, host: &Host) -> bool {
    let others = group.members.voters.iter().filter(|other| **other != voter && lives(group, **other, host));
    2 * others.count() >= group.members.voters.len()
}

/// Whether a voter is alive. A node that has just died seems up to date for a moment, but the member table may know better.
fn lives(group: &Group, voter: u64, host: &Host) -> bool {
    group.keeps_up(voter, host) && host.peers.node_of(voter).is_some_and(|node| host.places.everyone.contains(&node))
}

/// Removes a learner that is not a host, or a voter beyond the wanted number. Returns whether it took a step.
fn remove(group: &mut Group, host: &Host) -> bool {
    let (hosts, voters, me) = (host.places.hosts(group.number), host.places.voters(group.number), host.options.voter);
    if let Some(learner) = group.members.learners.iter().find(|learner| is_none_of(**learner, hosts, host)) {
        group.change(RemoveNode, *learner);
        return true;
    }
    let members = &group.members.voters;
    let may_go = |voter: &u64| is_none_of(*voter, voters, host) && leaves_majority(group, *voter, host);
    let superfluous = members.iter().copied().filter(may_go);
    // Dead voters go first, and the leader last.
    let next = superfluous.min_by_key(|voter| (lives(group, *voter, host), *voter == me, *voter));
    match next.filter(|_| members.len() > voters.len()) {
        Some(voter) if voter == me => return hand_over(group, host),
        Some(voter) => group.change(if is_none_of(voter, hosts, host) { RemoveNode } else { AddLearnerNode }, voter),
        None => return false,
    }
    true
}

/// Whether a member is certainly not the current voter of any of these nodes.
fn is_none_of(voter: u64, nodes: &[Node], host: &Host) -> bool {
    let is_other = |node: &Node| match host.peers.beacon(*node, host.at) {
        Some(beacon) => beacon.voter != voter,
        None => host.peers.node_of(voter).is_some_and(|own| own != *node),
    };
    nodes.iter().all(is_other)
}

/// Chooses the best voter to take over the leadership. Returns whether there is one.
fn hand_over(group: &mut Group, host: &Host) -> bool {
    let hosts = host.places.hosts(group.number);
    let rank = |voter: &u64| hosts.iter().position(|node| Some(*node) == host.peers.node_of(*voter)).unwrap_or(hosts.len());
    let others = group.members.voters.iter().copied().filter(|voter| *voter != host.options.voter);
    let heir = others.filter(|voter| may_lead(group, *voter, host)).min_by_key(|voter| (rank(voter), *voter));
    group.leading.iter_mut().for_each(|leading| leading.heir = heir);
    heir.is_some()
}

fn may_lead(group: &Group, voter: u64, host: &Host) -> bool {
    let beacon = host.peers.node_of(voter).and_then(|node| host.peers.beacon(node, host.at));
    // The voter's beacons do not prove that it receives this node's messages.
    let answers = group.raft.raft.prs().get(voter).is_some_and(|progress| progress.recent_active);
    answers && group.keeps_up(voter, host) && beacon.is_some_and(|beacon| !beacon.is_stopping)
}

/// A node gets the leadership of its groups back once its link has lasted this long, in milliseconds.
const STEADY_MS: u64 = 2000;
