//! Members that refuse this node's handshake, or whose handshake it refuses: another release, secret, cluster or clock.
//!
//! ```text
//!   "is this node ready?" --> a handshake with each member that no link is up to, on a thread --> a sentence for each, if they prevail
//! ```
//!
//! A member that refuses takes writes of its own, so the ring is split. The smaller side is not ready, and in a tie the node that has never been
//! ready: one wrong node must not take all others from their load balancer. Members that are down count for neither side. Only calls of this node to the address of a member count, so that no caller can make a node unready. An idle node calls nobody.
//!
//! Lives here: these handshakes and their last result. Not here: the reasons to refuse (`peer::handshake`).

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::cluster::Turn;
use crate::cluster::links::LinkState;
use crate::cluster::view::{Node, PeerId, View};
use crate::node::control::Cores;
use crate::node::control::rpc::{AskError, Request, RpcClient, at_once};
use crate::node::start::start_thread;
use crate::peer::refusal::Cause;
use crate::runtime::core::Core;
use crate::runtime::shared::Shared;

/// How long a result is good enough: probes cause no more rounds of handshakes than one in this time.
const KEPT: Duration = Duration::from_millis(500);
/// Longest wait for a new result where there is an older one: well below the second that Kubernetes gives a probe.
const RENEWAL_WAIT: Duration = Duration::from_millis(300);
/// Longest wait for the first result: more than a handshake with a member that stands still takes.
const FIRST_WAIT: Duration = Duration::from_secs(3);
/// How often a link is looked at that is being made: for longer than the greatest pause between two tries and one try.
const LINK_LOOKS: u32 = 32;
const LINK_PAUSE: Duration = Duration::from_millis(50);

/// The result of the last round of handshakes.
pub(crate) struct Refusals {
    cores: Cores,
    pub client: RpcClient,
    round: Mutex<Round>,
    ended: Condvar,
}

#[derive(Default)]
struct Round {
    sentences: Vec<String>,
    ended_at: Option<Instant>,
    is_running: bool,
    /// An earlier round has found no reason against this node.
    has_passed: bool,
}

/// The result of a handshake with a member.
#[derive(Clone, Default, PartialEq, Eq)]
enum Answer {
    Accepts,
    #[default]
    Down,
    Refuses(String),
}

impl Refusals {
    /// Before the first round.
    pub fn new(cores: Cores, client: RpcClient) -> Self {
        Self { cores, client, round: Mutex::default(), ended: Condvar::new() }
    }

    /// The refusals of now, as far as they are found out in a bounded time.
    pub fn check(self: &Arc<Self>, view: &View) -> Vec<String> {
        let round = self.renew(view);
        let wait = if round.ended_at.is_some() { RENEWAL_WAIT } else { FIRST_WAIT };
        let waited = self.ended.wait_timeout_while(round, wait, |round| round.is_running);
        let (round, _) = waited.unwrap_or_else(PoisonError::into_inner);
        match round.ended_at {
            Some(_) => round.sentences.clone(),
            None => vec!["it is not known yet whether the other members accept this node".into()],
        }
    }

    /// The refusals that were found last, without waiting. If there are any, the next call tells whether they have ended.
    pub fn known(self: &Arc<Self>, view: &View) -> Vec<String> {
        if self.round().sentences.is_empty() {
            return Vec::new();
        }
        self.renew(view).sentences.clone()
    }

    /// Begins a round, unless one runs or has just ended.
    fn renew(self: &Arc<Self>, view: &View) -> MutexGuard<'_, Round> {
        let mut round = self.round();
        if round.is_running || round.ended_at.is_some_and(|ended_at| ended_at.elapsed() < KEPT) {
            return round;
        }
        let (refusals, members, nodes_count) = (self.clone(), unlinked(view, &self.cores.shared), view.nodes.len());
        let has_passed = round.has_passed;
        let run = move || {
            let answers = at_once(&members, |member| refusals.of_member(member));
            let sentences = prevailing(answers, nodes_count, has_passed);
            let has_passed = has_passed || sentences.is_empty();
            *refusals.round() = Round { sentences, ended_at: Some(Instant::now()), is_running: false, has_passed };
            refusals.ended.notify_all();
        };
        round.is_running = start_thread("pbcache-greet", run).is_ok();
        round
    }

    fn of_member(&self, member: &Node) -> Answer {
        // Any answer shows that the handshake has succeeded.
        let why = match self.client.call(&member.entry.address, Request::Order(b"log")) {
            Ok(_) => self.of_link(member.peer),
            // Another kind of server means that the member is not there.
            Err(AskError::Away(_) | AskError::NoNode | AskError::Handshake(Cause::Garbled, _)) => return Answer::Down,
            Err(AskError::Handshake(_, why)) => Some(why),
        };
        why.map_or(Answer::Accepts, |why| Answer::Refuses(format!("the handshake with {} is refused: {why}", member.entry.id)))
    }

    /// Has a core make its link to a member that answers: only the handshake of a link compares protocols and types.
    fn of_link(&self, node: PeerId) -> Option<String> {
        let look = move |core: &mut Core| {
            let Turn { cluster, at, .. } = core.context.turn()?;
            cluster.active_now(at);
            let links = &cluster.links;
            let is_up = links.used().any(|(_, link)| link.node == node && link.state == LinkState::Up);
            (!is_up).then(|| links.refusal(node).map(String::from))
        };
        for _ in 1..LINK_LOOKS {
            self.cores.ask_one(0, look)??;
            std::thread::sleep(LINK_PAUSE);
        }
        self.cores.ask_one(0, look)??
    }

    fn round(&self) -> MutexGuard<'_, Round> {
        self.round.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The refusals among the answers, if this node is on the smaller side. The other nodes of `nodes_count` have links, so they accept it.
fn prevailing(answers: Vec<Answer>, nodes_count: usize, was_ready: bool) -> Vec<String> {
    let own_side_count = nodes_count - answers.iter().filter(|answer| **answer != Answer::Accepts).count();
    let sentence = |answer| if let Answer::Refuses(sentence) = answer { Some(sentence) } else { None };
    let sentences: Vec<String> = answers.into_iter().filter_map(sentence).collect();
    if sentences.len() >= own_side_count + usize::from(was_ready) { sentences } else { Vec::new() }
}

/// The other members that no core has a link to, by the boards.
fn unlinked(view: &View, shared: &Shared) -> Vec<Node> {
    let boards: Vec<_> = shared.cores.iter().map(|core| core.board.read()).collect();
    let is_linked =
        |node: &Node| boards.iter().filter_map(|core| core.peers.get(node.peer.index())).any(|peer| peer.links_up > 0);
    view.nodes.iter().filter(|node| node.peer != view.me && !is_linked(node)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smaller_side_is_not_ready_and_the_newcomer_loses_a_tie() {
        let is_ready = |refusing_count: usize, down_count: usize, nodes_count: usize, was_ready: bool| {
            let answers = [vec![Answer::Refuses("no".into()); refusing_count], vec![Answer::Down; down_count]].concat();
            prevailing(answers, nodes_count, was_ready).is_empty()
        };
        assert!(is_ready(0, 2, 3, false) && is_ready(1, 0, 3, false) && is_ready(2, 0, 5, false));
        assert!(!is_ready(2, 0, 3, true) && !is_ready(2, 2, 5, true));
        assert!(is_ready(1, 0, 2, true) && is_ready(1, 1, 3, true));
        assert!(!is_ready(1, 0, 2, false) && !is_ready(1, 1, 3, false));
    }
}
