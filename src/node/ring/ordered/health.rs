//! Derives this node's readiness and its problems from the latest polls of the ordered groups. A reader waits for no thread.
//!
//! A node is not ready
//! 1. from its start until it votes in all of its groups and its former voter is gone, or the next restart could cost a quorum;
//! 2. while it finds no leader of any group;
//! 3. while its disk has failed, or its Raft thread is stuck.
//!
//! Once met, rule 1 never applies again, so a ring change takes no running node out of its load balancer. A supervisor may start
//! each node only when the previous one is ready. So rules 1 and 2 exempt the first nodes of a ring that does not serve yet, and
//! rule 1 waits for unreachable hosts only for a bounded time. They also exempt a node that has got its first ordered database while
//! running: all nodes get it at once.
//!
//! Lives here: these rules; no I/O, no clock. Not here: polling (`ring::ordered::look`), detecting a first node (`node::ordered`).

use std::sync::Arc;

use super::counted;
use crate::ordered::{GroupStatus, Status};
use crate::time::Monotonic;

/// The health of this node's groups. The default is the state before the first poll.
#[derive(Default)]
pub(in crate::node) struct Health {
    status: Option<Arc<Status>>,
    looked_at: Monotonic,
    /// Time since the first poll, in milliseconds.
    age_ms: u64,
    /// For each group, how long it has had no leader and how long it has been unsettled, in milliseconds.
    troubles_ms: Vec<[u64; 2]>,
    /// Bit mask of the groups that this node has joined; all bits once rule 1 is met.
    joined: u64,
    /// This process has seen a group serve.
    has_served: bool,
    /// No group can serve before other nodes have started.
    pub is_first: bool,
    /// The node was running before it had an ordered database.
    pub is_added: bool,
    /// Consecutive polls that the Raft thread has not answered.
    pub missed_count: u32,
}

/// One problem of this node.
pub(in crate::node) struct Finding {
    pub text: String,
    /// The problem does not go away by itself.
    #[cfg_attr(not(feature = "admin"), allow(dead_code))]
    pub is_bad: bool,
    /// The problem makes the node unready.
    pub hinders: bool,
}

impl Health {
    pub fn handle_status(&mut self, status: Arc<Status>, at: Monotonic) {
        // Time in which this process was paused says nothing about the groups.
        let step_ms = self.status.as_ref().map_or(0, |_| at.ms().saturating_sub(self.looked_at.ms()).min(STEP_MS_MAX));
        (self.looked_at, self.age_ms, self.missed_count) = (at.max(self.looked_at), self.age_ms + step_ms, 0);
        self.troubles_ms.resize(status.groups.len(), [0; 2]);
        for (group, [leaderless_ms, unsettled_ms]) in status.groups.iter().zip(&mut self.troubles_ms) {
            *leaderless_ms = if group.leader.is_some() { 0 } else { *leaderless_ms + step_ms };
            *unsettled_ms = if group.is_settled { 0 } else { *unsettled_ms + step_ms };
        }
        self.has_served |= status.count(GroupStatus::serves) > 0;
        let has_joined = |group: &GroupStatus| {
            let timeout_ms = if group.is_awaited { EMPTY_TIMEOUT_MS } else { TIMEOUT_MS };
            group.is_settled || (group.lacks_host && self.age_ms >= timeout_ms)
        };
        let hosted = status.mask(|group| group.is_hosted);
        self.joined |= status.mask(has_joined) & hosted;
        if status.is_member && hosted & !self.joined == 0 {
            self.joined = u64::MAX;
        }
        self.status = Some(status);
    }

    /// The status from the last poll.
    pub fn status(&self) -> Option<Arc<Status>> {
        self.status.clone()
    }

    /// Whether this node has waited long enough for a leader to ask why there is none.
    pub fn may_be_first(&self) -> bool {
        !self.has_served && self.age_ms >= TIMEOUT_MS
    }

    /// Whether a node that has lost its replicas has waited long enough for unreachable hosts.
    pub fn has_waited_long(&self) -> bool {
        self.age_ms >= EMPTY_TIMEOUT_MS
    }

    /// The number of groups that have had no leader for longer than a request's timeout.
    pub fn leaderless_count(&self) -> usize {
        self.troubles_ms.iter().filter(|[leaderless_ms, _]| *leaderless_ms >= TIMEOUT_MS).count()
    }

    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut say =
            |is_so: bool, (is_bad, hinders), text: String| found.extend(is_so.then_some(Finding { text, is_bad, hinders }));
        say(self.missed_count >= MISSED_MAX, (true, true), "the thread of the ordered groups is stuck".into());
        let (status, is_spared) =
            (self.status.clone().unwrap_or_default(), self.is_added || (self.is_first && !self.has_served));
        let text = "this node hosts no ordered groups, because its disk has failed; repair the disk, and restart the node";
        say(status.is_halted, (true, true), text.into());
        let leaderless = self.leaderless_count();
        let serves_nothing = !self.has_served || leaderless == status.groups.len();
        say(leaderless > 0, (true, serves_nothing && !is_spared), leaderless_text(leaderless));
        say(
            leaderless == 0 && !self.has_served,
            (false, !self.is_added),
            "this node has not found a leader of an ordered group yet".into(),
        );
        let owed = (status.mask(|group| group.is_hosted) & !self.joined).count_ones() as usize;
        say(owed > 0, (false, !is_spared), format!("this node has not joined {} yet", counted(owed)));
        let is_short = |[leaderless_ms, unsettled_ms]: &&[u64; 2]| *leaderless_ms < TIMEOUT_MS && *unsettled_ms >= TIMEOUT_MS;
        let short = self.troubles_ms.iter().filter(is_short).count();
        say(
            short > 0,
            (false, false),
            format!("{} can serve, but with a replica that is unreachable, lags or is new", counted(short)),
        );
        say(status.is_full, (true, false), "the ordered memory is full, and writes are refused; raise --ordered_memory".into());
        found
    }
}

/// The message about `count` groups without a leader, with its remedy.
pub(in crate::node) fn leaderless_text(count: usize) -> String {
    format!(
        "this node finds no leader for {}, whose requests fail; start the nodes that are down, or see `pbcache ring ordered recover --plan` \
         if they have lost their data",
        counted(count)
    )
}

/// How long a group may lack a leader or a replica before that is reported, and how long a start waits for unreachable hosts, in
/// milliseconds.
const TIMEOUT_MS: u64 = 5000;
/// How long a node that has lost its replicas waits for unreachable hosts, in milliseconds: they may be waiting for its readiness.
const EMPTY_TIMEOUT_MS: u64 = 600_000;
/// The time between two polls counts as at most this many milliseconds.
const STEP_MS_MAX: u64 = 1000;
/// The Raft thread counts as stuck once it has missed this many polls, each with a timeout of one second.
const MISSED_MAX: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ordered::Node;

    fn settled() -> GroupStatus {
        GroupStatus { leader: Some(Node(1)), is_settled: true, is_hosted: true, ..GroupStatus::default() }
    }

    /// Whether the node is ready after it has seen these two groups for so long.
    fn is_ready_after(health: &mut Health, groups: [&GroupStatus; 2], seconds: u64) -> bool {
        let status = Arc::new(Status { groups: groups.map(Clone::clone).into(), is_member: true, ..Status::default() });
        (0..seconds).for_each(|_| health.handle_status(status.clone(), health.looked_at + 1000));
        health.findings().iter().all(|finding| !finding.hinders)
    }

    #[test]
    fn a_start_waits_for_its_votes_and_a_running_node_only_for_some_leader() {
        let (mut health, awaited) = (Health::default(), GroupStatus { is_awaited: true, is_settled: false, ..settled() });
        let lost = GroupStatus { leader: None, is_settled: false, ..settled() };
        assert!(!is_ready_after(&mut health, [&settled(), &settled()], 0), "before the first look");
        assert!(!is_ready_after(&mut health, [&settled(), &awaited], 1000));
        assert!(is_ready_after(&mut health, [&awaited, &settled()], 1), "each group was seen once");
        assert!(is_ready_after(&mut health, [&awaited, &lost], 60));
        assert!(!is_ready_after(&mut health, [&lost, &lost], 5));
        assert!(is_ready_after(&mut health, [&lost, &settled()], 1));
    }

    #[test]
    fn a_failed_disk_and_a_stuck_thread_end_readiness() {
        let mut health = Health::default();
        assert!(is_ready_after(&mut health, [&settled(), &settled()], 1) && health.findings().is_empty());
        health.missed_count = MISSED_MAX;
        assert!(health.findings()[0].hinders);
        let halted = Status { is_halted: true, groups: vec![settled()], ..Status::default() };
        health.handle_status(Arc::new(halted), Monotonic::default());
        assert!(matches!(&health.findings()[..], [only] if only.hinders && only.text.contains("disk has failed")));
    }

    #[test]
    fn no_start_waits_for_an_absent_host_for_ever() {
        let short = GroupStatus { is_settled: false, lacks_host: true, ..settled() };
        let empty = GroupStatus { leader: None, is_awaited: true, ..short.clone() };
        for (second, seconds) in [(&short, 5), (&empty, 600)] {
            let mut health = Health::default();
            assert!(!is_ready_after(&mut health, [&short, second], seconds));
            assert!(is_ready_after(&mut health, [&short, second], 1));
        }
    }
}
