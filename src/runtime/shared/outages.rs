//! The members that the log has called unreachable. Every core and gossip notice an outage on their own; the log tells it once.
//!
//! Lives here: these lines, and their causes for the admin page and the metrics. Not here: any decision. Routing follows each core's links
//! (`cluster::links`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use crate::cluster::links::Symptom;
use crate::logging::event;
use crate::placement::NodeId;
use crate::runtime::os::clock::unix_ms;
use crate::sync::lock;

/// Number of transitions that are kept: the begin and the end of 32 outages.
const TRANSITIONS_MAX: usize = 64;

/// Locked only when a link or a member changes its state.
#[derive(Debug, Default)]
pub(crate) struct Outages(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    current: BTreeMap<NodeId, Outage>,
    /// Oldest first.
    transitions: VecDeque<Transition>,
}

/// The begin or the end of an outage.
#[derive(Clone, Debug)]
pub(crate) struct Transition {
    pub unix_ms: u64,
    pub member: NodeId,
    pub is_reachable: bool,
}

#[derive(Debug, Default)]
struct Outage {
    /// Only a new link ends such an outage: gossip also hears a member that refuses links.
    has_lost_link: bool,
    /// The last error that was logged.
    error: Option<LinkError>,
}

/// The reason why a member that answers counts as down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinkError {
    pub cause: Cause,
    pub sentence: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Unfit(Symptom),
    Refused,
}

impl Cause {
    pub const ALL: [Self; 3] = [Self::Unfit(Symptom::Late), Self::Unfit(Symptom::LogFailed), Self::Refused];

    /// The label of a metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unfit(Symptom::Late) => "slow",
            Self::Unfit(Symptom::LogFailed) => "disk",
            Self::Refused => "refused",
        }
    }
}

impl Outages {
    /// A core has lost a link to this member, or cannot make one.
    pub fn handle_link_down(&self, member: &NodeId, why: &str) {
        lock(&self.0).begin(member, why).has_lost_link = true;
    }

    /// A link has ended with an error of the peer protocol, such as a refused handshake. That needs an operator, so each new error is a
    /// warning, also during an outage.
    pub fn handle_link_error(&self, member: &NodeId, error: LinkError) {
        let mut outages = lock(&self.0);
        let outage = outages.outage_of(member);
        outage.has_lost_link = true;
        if outage.error.as_ref() != Some(&error) {
            log::warn!("no link to {member}: {}", error.sentence);
            outage.error = Some(error);
        }
    }

    /// The last error of a member's present outage.
    pub fn error_of(&self, member: &NodeId) -> Option<LinkError> {
        lock(&self.0).current.get(member)?.error.clone()
    }

    pub fn handle_link_up(&self, member: &NodeId) {
        lock(&self.0).end(member);
    }

    /// Gossip has changed its verdict on this member.
    pub fn handle_gossip(&self, member: &NodeId, is_up: bool) {
        let mut outages = lock(&self.0);
        if !is_up {
            outages.begin(member, "gossip reports it as down");
        } else if outages.current.get(member).is_some_and(|outage| !outage.has_lost_link) {
            outages.end(member);
        }
    }

    /// Forgets the nodes that are no members any more.
    pub fn retain(&self, is_member: impl Fn(&NodeId) -> bool) {
        lock(&self.0).current.retain(|node, _| is_member(node));
    }

    /// The last transitions, oldest first, also those of former members.
    pub fn transitions(&self) -> Vec<Transition> {
        lock(&self.0).transitions.iter().cloned().collect()
    }
}

impl State {
    fn begin(&mut self, member: &NodeId, why: &str) -> &mut Outage {
        if !self.current.contains_key(member) {
            event!("member {member} is unreachable: {why}");
        }
        self.outage_of(member)
    }

    /// Returns the member's outage, which begins now if it has none.
    fn outage_of(&mut self, member: &NodeId) -> &mut Outage {
        if !self.current.contains_key(member) {
            self.record(Transition { unix_ms: unix_ms(), member: member.clone(), is_reachable: false });
        }
        self.current.entry(member.clone()).or_default()
    }

    fn end(&mut self, member: &NodeId) {
        if self.current.remove(member).is_some() {
            event!("member {member} is reachable again");
            self.record(Transition { unix_ms: unix_ms(), member: member.clone(), is_reachable: true });
        }
    }

    fn record(&mut self, transition: Transition) {
        if self.transitions.len() == TRANSITIONS_MAX {
            self.transitions.pop_front();
        }
        self.transitions.push_back(transition);
    }
}
