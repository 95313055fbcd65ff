//! `ring ordered recover`: restarts the groups that have lost their quorum for good.
//!
//! ```text
//!   ask all members --> lost groups --> a member is unreachable? refused, unless forced --> the best replica founds a greater lineage
//! ```
//!
//! A lineage identifies one founding of a group, and the greater one wins. The founder first checks that its replica is still as
//! it reported, and has no leader. So a second run, or a concurrent one at another node, changes nothing.
//!
//! Lives here: the choice of the founder, and the reply to the operator. Not here: which groups are lost (`roll`), the founding
//! (`ordered::consensus::group`).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counted;
use super::roll::{Answer, Roll};
use crate::node::control::Cores;
use crate::node::control::rpc::{Request, at_once};
use crate::node::ring::members::RingState;
use crate::node::ring::orders::{Outcome, Words};
use crate::ordered::{GroupStatus, Keyspace};

/// The result of the command, or its plan.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::node) struct Recovery {
    #[serde(flatten)]
    pub outcome: Outcome,
    pub groups: Vec<Recovered>,
}

/// One lost group, and the replica from which it restarts.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::node) struct Recovered {
    pub group: usize,
    /// The node that founds it.
    pub node: String,
    /// `term` and `entry` are those of the replica's last entry; both are 0 if no replica is left.
    pub term: u64,
    pub entry: u64,
    /// The time of the replica's last applied entry.
    pub unix_ms: u64,
    pub items: u64,
}

/// The request to a founder. Nodes of different releases exchange it as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Founding {
    group: u8,
    recoveries: u16,
    /// `lineage` and `last` describe the founder's replica as it was reported.
    lineage: u64,
    last: Option<(u64, u64)>,
}

impl Founding {
    fn new(group: u8, recoveries: u16, replica: &GroupStatus) -> Self {
        Self { group, recoveries, lineage: replica.lineage, last: replica.copy.as_ref().map(|copy| copy.last) }
    }

    /// Founds the group, unless its replica has changed, it serves, or the disk has failed. Returns whether it did.
    fn apply(self, keyspace: &mut Keyspace) -> bool {
        let status = keyspace.status();
        let is_same = |now: &GroupStatus| {
            !now.serves() && Self::new(self.group, self.recoveries, now) == self && now.recoveries < self.recoveries
        };
        let is_due = !status.is_halted && status.groups.get(usize::from(self.group)).is_some_and(is_same);
        if is_due {
            keyspace.recover(self.group, self.recoveries);
        }
        is_due
    }
}

pub(super) fn recover(cores: &Cores, published: &RingState, order: &Words) -> Result<Recovery, String> {
    let roll = call_when_calm(cores, published)?;
    let chosen: Result<Vec<_>, _> =
        roll.groups().filter(|group| roll.is_lost(*group)).map(|group| choose(&roll, group)).collect();
    let chosen = chosen?;
    let groups: Vec<Recovered> = chosen.iter().map(|(founder, founding)| recovered(founder, founding.group.into())).collect();
    let against = if groups.is_empty() { Vec::new() } else { doubts(&roll) };
    let sentence = |verb: &str| match groups.len() {
        0 => Some("no ordered group has lost its quorum; nothing changes".into()),
        count => Some(format!("{verb} {}: {LOSSES}", counted(count))),
    };
    if order.is_plan {
        return Ok(Recovery {
            outcome: Outcome { would: sentence("this would recover"), against, ..Outcome::default() },
            groups,
        });
    }
    if let Some(why) = against.first().filter(|_| !order.is_forced) {
        return Err(why.clone());
    }
    let founded = at_once(&roll.answers, |answer| {
        let own: Vec<Founding> =
            chosen.iter().filter(|(founder, _)| founder.id == answer.id).map(|(_, founding)| *founding).collect();
        found_at(cores, published, answer, &own).unwrap_or_default()
    });
    let founded = founded.concat();
    let (done, failed): (Vec<_>, Vec<_>) = groups.iter().partition(|row| founded.contains(&(row.group as u8)));
    if !done.is_empty() {
        let copies: Vec<String> =
            done.iter().map(|row| format!("{} from entry {} of {}", row.group, row.entry, row.node)).collect();
        log::warn!("an operator has recovered {}: {LOSSES}. They are {}", counted(done.len()), copies.join(", "));
    }
    match failed.first() {
        None => Ok(Recovery { outcome: Outcome { done: sentence("recovered"), against, ..Outcome::default() }, groups }),
        Some(first) => Err(format!(
            "{} has not confirmed the recovery of group {}; repeat the command. {} of {} groups are recovered, as the log of {} lists them: {LOSSES}",
            first.node,
            first.group,
            done.len(),
            groups.len(),
            roll.answers[0].id
        )),
    }
}

/// Asks all members, and again after a pause if a group has a leader but no quorum: such a leader steps down only after a while.
fn call_when_calm(cores: &Cores, published: &RingState) -> Result<Roll, String> {
    let roll = Roll::call(cores, published)?;
    if roll.groups().all(|group| roll.has_majority(group, None) || !roll.has_leader(group)) {
        return Ok(roll);
    }
    std::thread::sleep(RESIGNATION);
    Roll::call(cores, published)
}

/// Chooses the founder: the node with the most advanced replica; without any replica a host, or else any member.
fn choose(roll: &Roll, group: usize) -> Result<(&Answer, Founding), String> {
    let able = roll.answers.iter().filter(|answer| answer.status.is_member && !answer.status.is_halted);
    let any = able.max_by_key(|answer| (answer.status.groups[group].is_hosted, answer.id.as_str()));
    let founder = roll.best_copy(group).map(|(answer, _)| answer).or(any);
    let founder = founder.ok_or("no reachable member can host an ordered group; start one with a working disk")?;
    // An empty replica remembers its lineage too, and accepts no lower one.
    let recoveries = roll.answers.iter().map(|answer| answer.status.groups[group].recoveries).max().unwrap_or(0);
    Ok((founder, Founding::new(group as u8, recoveries.saturating_add(1), &founder.status.groups[group])))
}

fn recovered(founder: &Answer, group: usize) -> Recovered {
    let copy = founder.status.groups[group].copy.clone().unwrap_or_default();
    Recovered {
        group,
        node: founder.id.clone(),
        term: copy.last.0,
        entry: copy.last.1,
        unix_ms: copy.time_ms,
        items: copy.items_count,
    }
}

/// The objections to a recovery. Any unreachable member may be a voter: the reachable replicas may not know the latest voters.
fn doubts(roll: &Roll) -> Vec<String> {
    let silent = roll.silent.iter().map(|id| {
        format!(
            "{id} is unreachable, but may only be slow or cut off; start it, remove it with `pbcache ring remove` if it is gone for good, or \
             say --force"
        )
    });
    let halted = roll.answers.iter().filter(|answer| answer.status.is_halted).map(|answer| {
        format!(
            "{} has a failed disk, which may still have its replicas; repair the disk and restart the node, or say --force",
            answer.id
        )
    });
    silent.chain(halted).collect()
}

/// Asks a node to found groups, and returns those that it confirms.
fn found_at(cores: &Cores, published: &RingState, founder: &Answer, foundings: &[Founding]) -> Option<Vec<u8>> {
    let Some(address) = founder.address.as_ref().filter(|_| !foundings.is_empty()) else {
        return Some(found(cores, foundings));
    };
    let order = format!("ordered found {}", serde_json::to_string(foundings).ok()?);
    let client = published.rpc_client()?.with_timeout(FOUNDING_TIMEOUT);
    client.call(address, Request::Order(order.as_bytes())).ok()?.json()
}

/// Founds the groups that another node's recovery has assigned to this node.
pub(super) fn found_as_told(cores: &Cores, text: &str) -> Result<Vec<u8>, String> {
    let foundings: Vec<Founding> =
        serde_json::from_str(text).map_err(|error| format!("the command cannot be read: {error}"))?;
    let founded = found(cores, &foundings);
    if !founded.is_empty() {
        log::warn!("this node recovers {}, because an operator sent the command to another node", counted(founded.len()));
    }
    Ok(founded)
}

/// Founds one group per turn of the Raft thread, so that the groups that serve keep their heartbeats.
fn found(cores: &Cores, foundings: &[Founding]) -> Vec<u8> {
    let ask = |&founding: &Founding| {
        let ordered = cores.shared.services.ordered.get()?;
        ordered.ask(FOUNDING_TIMEOUT, move |thread| founding.apply(&mut thread.keyspace).then_some(founding.group))
    };
    foundings.iter().map_while(ask).flatten().collect()
}

/// The warning about the data that a recovery may lose.
const LOSSES: &str =
    "writes that were acknowledged after a replica's last entry may be missing, and a lock may have two owners";
/// Twice the time within which a leader without a quorum steps down.
const RESIGNATION: Duration = Duration::from_secs(2);
/// Timeout of a request to a founder; shorter than the timeout of `pbcache ring`.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(25);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founding_keeps_its_bytes() {
        let founding = Founding { group: 1, recoveries: 2, lineage: 3, last: Some((4, 5)) };
        assert_eq!(serde_json::to_string(&[founding]).unwrap(), r#"[{"group":1,"recoveries":2,"lineage":3,"last":[4,5]}]"#);
    }
}
