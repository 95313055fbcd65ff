//! One node's status of the groups, for operators and for the ring's changes.
//!
//! Nodes of different releases exchange these types as JSON: a field keeps its name.
//!
//! Lives here: the figures. Not here: their names and pages (`node`).

use serde::{Deserialize, Serialize};

use super::consensus::group::Group;
use super::consensus::host::Host;
use super::places::Node;

/// The ordered keyspace as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The node.
    pub node: Node,
    /// Its id in all groups.
    pub voter: u64,
    /// It may host groups: it has joined, and has not left.
    pub is_member: bool,
    /// Hosts of each group.
    pub hosts_count: usize,
    /// By number.
    pub groups: Vec<GroupStatus>,
    /// Bytes of this node's items, and `--ordered_memory`.
    pub live_bytes: usize,
    /// See `live_bytes`.
    pub room_bytes: usize,
    /// It takes no more data.
    pub is_full: bool,
    /// Requests that no majority has confirmed in time.
    pub failed_count: u64,
    /// Its disk has failed.
    pub is_halted: bool,
}

/// One group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    /// The node that says that it serves the group, and answers.
    pub leader: Option<Node>,
    /// That node has the same table, the members are the hosts, and all of them keep up. This node is not awaited.
    pub is_settled: bool,
    /// This node is a host.
    pub is_hosted: bool,
    /// It is a host, and no member yet, or the group still has a voter too many: that may be its former life.
    pub is_awaited: bool,
    /// A host does not answer.
    pub lacks_host: bool,
    /// The founding that this node knows, also without a copy. The greater one counts.
    pub lineage: u64,
    /// How often an operator has recovered that founding.
    pub recoveries: u16,
    /// `None` where this node has no copy.
    pub copy: Option<CopyStatus>,
}

/// This node's copy of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyStatus {
    /// How often an operator has recovered the group.
    pub recoveries: u16,
    /// Raft's term.
    pub term: u64,
    /// This node is Raft's leader in that term.
    pub leads: bool,
    /// Term and index of the last entry: the greater copy has come further.
    pub last: (u64, u64),
    /// Index of the last entry that was applied.
    pub applied: u64,
    /// The group's time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node of each voter; `None` for one that this process has never heard.
    pub voters: Vec<Option<Node>>,
    /// Their ids, in the same order.
    pub voter_ids: Vec<u64>,
    /// Voters that answer.
    pub answering_count: usize,
    /// On the leader, the committed entries that the slowest member lacks.
    pub lag: u64,
    /// Items, with those that have ended and are not removed yet.
    pub items_count: u64,
    /// Memory of the log and its snapshot.
    pub log_bytes: usize,
    /// It cannot apply the log, and waits for a snapshot.
    pub is_damaged: bool,
}

impl Status {
    /// Whether all groups serve on their hosts.
    #[cfg(feature = "planted_faults")]
    pub fn is_settled(&self) -> bool {
        self.groups.iter().all(|group| group.is_settled)
    }

    /// A bit for each group of which something holds.
    pub fn mask(&self, holds: impl Fn(&GroupStatus) -> bool) -> u64 {
        self.groups.iter().zip(0..u64::BITS).map(|(group, number)| u64::from(holds(group)) << number).sum()
    }

    /// The number of these groups.
    pub fn count(&self, holds: impl Fn(&GroupStatus) -> bool) -> usize {
        self.mask(holds).count_ones() as usize
    }

    /// Groups that this node serves.
    pub fn led_count(&self) -> usize {
        self.count(|group| group.leader == Some(self.node))
    }

    /// The greatest lag in the groups that this node leads.
    pub fn lag(&self) -> u64 {
        self.copies().map(|copy| copy.lag).max().unwrap_or(0)
    }

    /// Items of all copies.
    pub fn items_count(&self) -> u64 {
        self.copies().map(|copy| copy.items_count).fold(0, u64::saturating_add)
    }

    /// Memory of all logs.
    pub fn log_bytes(&self) -> usize {
        self.copies().map(|copy| copy.log_bytes).fold(0, usize::saturating_add)
    }

    fn copies(&self) -> impl Iterator<Item = &CopyStatus> {
        self.groups.iter().filter_map(|group| group.copy.as_ref())
    }
}

impl GroupStatus {
    /// Whether it has a leader.
    pub fn serves(&self) -> bool {
        self.leader.is_some()
    }

    /// Whether this node has a copy.
    pub fn is_held(&self) -> bool {
        self.copy.is_some()
    }
}

pub(super) fn of(groups: &[Group], host: &Host) -> Status {
    Status {
        node: host.options.node,
        voter: host.options.voter,
        is_member: host.places.everyone.contains(&host.options.node),
        hosts_count: host.places.hosts(0).len(),
        groups: groups.iter().map(|group| of_group(group, host)).collect(),
        live_bytes: host.memory.live_bytes,
        room_bytes: host.memory.room_bytes,
        is_full: host.memory.is_full(),
        ..Status::default()
    }
}

fn of_group(group: &Group, host: &Host) -> GroupStatus {
    let (hosts, voters, me) = (host.places.hosts(group.number), host.places.voters(group.number), host.options.node);
    let members = if voters.contains(&me) { &group.members.voters } else { &group.members.learners };
    let is_whole = !group.is_damaged && !group.is_loading();
    let is_in_place = members.contains(&host.options.voter) && group.members.voters.len() <= voters.len() && is_whole;
    let is_awaited = hosts.contains(&me) && !is_in_place;
    let leader = host.peers.leader(group.number).and_then(|node| Some((node, host.peers.beacon(node, host.at)?)));
    GroupStatus {
        leader: leader.map(|(node, _)| node),
        is_settled: !is_awaited
            && leader.is_some_and(|(_, beacon)| beacon.places == host.places.digest && beacon.settled >> group.number & 1 != 0),
        is_hosted: hosts.contains(&me),
        is_awaited,
        lacks_host: hosts.iter().any(|node| host.peers.voter_of(*node, host.at).is_none()),
        lineage: group.lineage.0,
        recoveries: group.lineage.recoveries(),
        copy: group.is_held().then(|| of_copy(group, host)),
    }
}

fn of_copy(group: &Group, host: &Host) -> CopyStatus {
    let (raft, voters, peers) = (&group.raft.raft, &group.members.voters, &host.peers);
    let lags = raft.prs().iter().map(|(_, progress)| group.applied.saturating_sub(progress.matched));
    let answers = |voter: &&u64| peers.node_of(**voter).and_then(|node| peers.voter_of(node, host.at)) == Some(**voter);
    CopyStatus {
        recoveries: group.lineage.recoveries(),
        term: raft.term,
        leads: group.leading.is_some(),
        last: (raft.raft_log.last_term(), raft.raft_log.last_index()),
        applied: group.applied,
        time_ms: group.machine.now.unix_ms,
        voters: voters.iter().map(|voter| peers.node_of(*voter)).collect(),
        voter_ids: voters.clone(),
        answering_count: voters.iter().filter(answers).count(),
        lag: lags.max().filter(|_| group.leading.is_some()).unwrap_or(0),
        items_count: group.machine.engine.statistics().items_count,
        log_bytes: group.raft.store().bytes(),
        is_damaged: group.is_damaged,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_its_bytes() {
        let group = GroupStatus { leader: Some(Node(1)), copy: Some(CopyStatus::default()), ..GroupStatus::default() };
        let pinned = concat!(
            r#"{"node":0,"voter":0,"is_member":false,"hosts_count":0,"groups":[{"leader":1,"is_settled":false,"is_hosted":false,"#,
            r#""is_awaited":false,"lacks_host":false,"lineage":0,"recoveries":0,"copy":{"recoveries":0,"term":0,"leads":false,"#,
            r#""last":[0,0],"applied":0,"time_ms":0,"voters":[],"voter_ids":[],"answering_count":0,"lag":0,"items_count":0,"#,
            r#""log_bytes":0,"is_damaged":false}}],"live_bytes":0,"room_bytes":0,"is_full":false,"failed_count":0,"is_halted":false}"#
        );
        assert_eq!(serde_json::to_string(&Status { groups: vec![group], ..Status::default() }).unwrap(), pinned);
    }
}
