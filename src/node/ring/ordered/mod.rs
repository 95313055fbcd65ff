//! Connects the ordered (Raft) groups to ring operations: readiness, "settled", the risks of a change, and operator commands.
//!
//! ```text
//!   this node's keyspace --poll--> health --> ready, verdicts, metrics
//!   all members --status requests--> overview, risks of a change, recovery
//! ```
//!
//! In reading order: `health` decides readiness, `roll` collects the status of all members, `overview` summarises it, `risks`
//! checks a leave or a removal, and `recovery` restarts groups that have lost their quorum.
//!
//! Lives here: the commands that begin with `ordered`, and the conditions that "settled" and a leave wait for.
//! Not here: how groups move (`ordered::consensus::membership`), the polling thread (`node::ordered`).

pub(in crate::node) mod health;
pub(crate) mod overview;
pub(in crate::node) mod recovery;
pub(super) mod risks;
pub(crate) mod roll;

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use self::overview::Overview;
use self::roll::Roll;
use super::members::{RingState, SURVEYS_MAX};
use super::orders::Words;
use super::survey::Blocker;
use crate::node::control::rpc::BUSY;
use crate::node::control::{Cores, units};
use crate::node::start::start_thread;
use crate::ordered::{GroupStatus, Status};

/// The first word of all commands about the groups.
pub(in crate::node) const WORD: &str = "ordered";

/// Polls this node's keyspace, and records the status in its health. `None` without an ordered database, or if the Raft thread
/// does not answer within `timeout`.
pub(in crate::node) fn look(cores: &Cores, published: &RingState, timeout: Duration) -> Option<Arc<Status>> {
    let status = Arc::new(cores.shared.services.ordered.get()?.ask(timeout, |thread| thread.keyspace.status())?);
    published.health().handle_status(status.clone(), cores.shared.clock.at());
    Some(status)
}

/// Why the groups are not settled, as this node sees them. It polls up to `looks` times, and each group needs to be settled in
/// only one poll: under load, some follower lags at any moment.
pub(super) fn waits_for(cores: &Cores, published: &RingState, looks: u32) -> Vec<String> {
    if cores.shared.services.ordered.get().is_none() {
        return Vec::new();
    }
    let (me, mut leaderless, mut unsettled) = (roll::own_id(published), u64::MAX, u64::MAX);
    for number in 0..looks {
        std::thread::sleep(if number == 0 { Duration::ZERO } else { LOOK_PAUSE });
        let Some(status) = look(cores, published, LOOK_TIMEOUT) else {
            return vec![format!("{me} is too busy to report on its ordered groups")];
        };
        if status.is_halted {
            return vec![format!("{me} hosts no ordered groups, because its disk has failed")];
        }
        leaderless &= status.mask(|group| group.leader.is_none());
        unsettled &= status.mask(|group| !group.is_settled);
        if unsettled == 0 {
            return Vec::new();
        }
    }
    let reasons = [(leaderless, "finds no leader for"), (unsettled & !leaderless, "sees a missing or lagging replica in")];
    let reasons = reasons.into_iter().filter(|(mask, _)| *mask != 0);
    reasons.map(|(mask, what)| format!("{me} {what} {}", counted(mask.count_ones() as usize))).collect()
}

/// Whether this node may have a replica of a group. Its leave ends only when it has none.
pub(super) fn holds_any(cores: &Cores, published: &RingState) -> bool {
    cores.shared.services.ordered.get().is_some()
        && look(cores, published, LOOK_PAUSE).is_none_or(|status| status.count(GroupStatus::is_held) > 0)
}

/// The replicas that still block this node's leave, for `ring status`, as of the last poll.
pub(super) fn blocker(published: &RingState) -> Option<Blocker> {
    let count = published.health().status()?.count(GroupStatus::is_held);
    (count > 0).then(|| Blocker { node: roll::own_id(published), why: format!("still has {}", counted(count)) })
}

/// Whether every group had a leader at the last poll. Until then the ring removes no node automatically: a removed node comes
/// back empty, and a group may need its replicas for a quorum.
pub(super) fn all_serve(published: &RingState) -> bool {
    published.health().status().is_none_or(|status| status.groups.iter().all(GroupStatus::serves))
}

/// Executes a command that begins with [`WORD`] on its own thread: it calls other nodes, which may call this one meanwhile.
pub(in crate::node) fn obey_later(
    cores: &Cores,
    published: &Arc<RingState>,
    order: Words,
    on_answer: impl FnOnce(Result<String, String>) + Send + 'static,
) {
    let place = published.groups_orders.clone();
    if Arc::strong_count(&place) > SURVEYS_MAX {
        return on_answer(Err(BUSY.into()));
    }
    let (cores, published) = (cores.clone(), published.clone());
    let run = move || {
        on_answer(obey(&cores, &published, &order));
        drop(place);
    };
    if start_thread("pbcache-order", run).is_err() {
        log::warn!("no thread can be started for `pbcache ring ordered`; repeat the command");
    }
}

fn obey(cores: &Cores, published: &RingState, order: &Words) -> Result<String, String> {
    if cores.shared.services.ordered.get().is_none() {
        return Err("this node has no ordered database; start all nodes with --database 2=ordered".into());
    }
    let told = match order.words()[1..] {
        [] => json!(Overview::with_table(&Roll::call(cores, published)?)),
        ["recover"] => json!(recovery::recover(cores, published, order)?),
        // These two come from other nodes.
        ["tell"] => json!(*look(cores, published, LOOK_TIMEOUT).ok_or(BUSY)?),
        ["found", foundings] if !order.is_plan => json!(recovery::found_as_told(cores, foundings)?),
        _ => return Err("the commands for ordered groups are `ordered` and `ordered recover`".into()),
    };
    Ok(told.to_string())
}

/// "1 ordered group", "2 ordered groups".
pub(in crate::node) fn counted(count: usize) -> String {
    units::counted(count as u64, "ordered group")
}

/// Timeout of a poll of the Raft thread; shorter than another node's timeout for this one.
pub(in crate::node) const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two polls: leaders announce ten times a second which groups are settled.
const LOOK_PAUSE: Duration = Duration::from_millis(50);
