//! What one node knows of the groups, for operators and for the ring's changes.
//!
//! Lives here: the figures. Not here: their names and pages (`node`).

use super::group::Group;
use super::host::Host;
use super::places::Node;

/// The ordered keyspace as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// By number.
    pub groups: Vec<GroupStatus>,
    /// Bytes of this node's items, and `--ordered_memory`.
    pub live_bytes: usize,
    /// See `live_bytes`.
    pub room_bytes: usize,
    /// Requests that no majority has confirmed in time.
    pub failed_count: u64,
    /// Its disk has failed.
    pub is_halted: bool,
}

/// One group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The node that says that it serves the group, and answers.
    pub leader: Option<Node>,
    /// That node has the same table, the members are the hosts, and all of them keep up.
    pub is_settled: bool,
    /// `None` where this node has no copy.
    pub copy: Option<CopyStatus>,
}

/// This node's copy of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    pub fn is_settled(&self) -> bool {
        self.groups.iter().all(|group| group.is_settled)
    }
}

pub(super) fn of_group(group: &Group, host: &Host) -> GroupStatus {
    let leader = host.peers.leader(group.number).and_then(|node| Some((node, host.peers.beacon(node, host.at)?)));
    GroupStatus {
        leader: leader.map(|(node, _)| node),
        is_settled: leader
            .is_some_and(|(_, beacon)| beacon.places == host.places.digest && beacon.settled >> group.number & 1 != 0),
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
        answering_count: voters.iter().filter(answers).count(),
        lag: lags.max().filter(|_| group.leading.is_some()).unwrap_or(0),
        items_count: group.machine.engine.statistics().items_count,
        log_bytes: group.raft.store().bytes(),
        is_damaged: group.is_damaged,
    }
}
