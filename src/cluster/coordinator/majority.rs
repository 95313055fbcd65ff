//! Lets only one side of a split build on the value of a kept key, so that a minority cannot erase the work of the majority.
//!
//! ```text
//!   before a command   more than half of the data nodes treat this node as up          else it is refused
//!   at a stand-in      every reachable node has also declared the nodes ahead down     else it is refused
//!   after a return     it reaches one of its own stand-ins, or no reachable node does  else it is refused
//!   before its reply   another node has the write, and the majority has never left     else it "may have been executed"
//! ```
//!
//! A stand-in, and each node that has told it that the coordinator is down, tells the coordinator so too, for as long as the stand-in may act
//! (`heartbeat`). Any two majorities share a node, so at most one of the two executes. This is no consensus: nothing is
//! rolled back, and plain sets and deletes are not concerned.
//!
//! Lives here: these rules. Not here: the reports of the peers (`heartbeat`), the commands that need them (`false_misses`).

use crate::cluster::heartbeat::{self, Vote};
use crate::cluster::links::LinkId;
use crate::cluster::mistakes::planted;
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Turn};
use crate::engine::Contested;
use crate::key::{Key, database_of};
use crate::time::Monotonic;

/// The next step of a command that builds on a kept value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Execute,
    /// Some peers have yet to report.
    Wait,
    /// A node ahead of this one in the key's ranking may be up.
    Reroute,
    Refuse,
}

/// Whether a first owner has the majority for all its keys, or needs none.
#[inline(always)]
pub(super) fn is_certain(turn: &Turn<'_>) -> bool {
    !turn.engine.has_precious() || turn.cluster.leases.all_peers_up(turn.at)
}

/// Whether the peers have all granted leases again, though some still vote against this node. The responses to an earlier fetch then say
/// nothing: a stand-in may have written since.
#[inline]
pub(super) fn is_certain_before_votes(turn: &Turn<'_>, hash: u64) -> bool {
    turn.engine.has_precious() && turn.cluster.leases.all_peers_up(turn.at) && is_rejected(turn, hash)
}

/// Whether the rules apply to a key. Under `--conflicts keep` and `reload`, the user wants both sides of a split to write.
pub(in crate::cluster) fn applies(turn: &Turn<'_>, key: &Key<'_>) -> bool {
    let (report, place) = (&turn.cluster.splits.report, database_of(key.bytes).0);
    is_in_force(turn.cluster) && turn.engine.is_precious(key) && !(report.keeps(place) || report.reloads(place))
}

fn is_in_force(Cluster { view, serves_in_minority, options, .. }: &Cluster) -> bool {
    !(*serves_in_minority || planted!(options, MinorityServes))
        && view.ring.redundancy() > 1
        && view.ring.members().len() >= NODES_MIN
}

/// Tells the engine which keys a node that is down for this core may be writing.
pub(in crate::cluster) fn note_contested(turn: &mut Turn<'_>) {
    let (links, report) = (&turn.cluster.links, &turn.cluster.splits.report);
    let may_be_split = heartbeat::suspects(links).any(|node| !links.has_ended(node));
    let serves_kept = !is_in_force(turn.cluster) || report.keeps_any() || report.reloads_any();
    turn.engine.peers.contested = Contested { cached: may_be_split, kept: may_be_split && serves_kept };
}

/// Judges a command on a key to which the rules apply. Its peers have been read.
pub(super) fn judge(turn: &mut Turn<'_>, hash: u64) -> Verdict {
    let Cluster { view, links, options, .. } = &*turn.cluster;
    let majority = vote(turn, hash, turn.at);
    if majority == Vote::No {
        return Verdict::Refuse;
    }
    let is_given_up = |node: &PeerId| links.is_given_up(link_to(turn, *node, hash));
    // A node that has announced its stop coordinates nothing.
    let is_rival = |node: &PeerId| !links.has_ended(*node) && !planted!(options, StandInUnconfirmed);
    let ahead = || view.ranking(turn.bucket_of(hash)).take_while(|&node| node != view.me).filter(is_rival);
    // While views differ, the two nodes would pass the command back and forth.
    if !turn.cluster.is_changing() && !ahead().all(|node| is_given_up(&node)) {
        return Verdict::Reroute;
    }
    let replaced: Vec<PeerId> = ahead().filter(is_given_up).collect();
    let is_informed = stand_ins(turn, hash).any(|node| !is_given_up(&node) || was_never_replaced(turn, node, hash));
    let unread = stand_ins(turn, hash).filter(|node| !is_informed && is_rival(node) && !planted!(options, StandInsUnread));
    let confirmations = replaced.iter().copied().chain(unread).map(|node| confirmation(turn, node, hash));
    match confirmations.fold(majority, Vote::max) {
        // This node votes too, and its links for other keys may be up.
        Vote::Yes if replaced.into_iter().all(|node| heartbeat::withdraw_vote(turn, node)) => Verdict::Execute,
        Vote::Yes | Vote::Open => Verdict::Wait,
        Vote::No => Verdict::Refuse,
    }
}

/// The nodes that get a key's writes while this one counts as down. In a ring of five, a majority need not have one of them.
pub(super) fn stand_ins<'a>(turn: &'a Turn<'_>, hash: u64) -> impl Iterator<Item = PeerId> + 'a {
    let view = &turn.cluster.view;
    view.ranking(turn.bucket_of(hash)).filter(|&node| node != view.me).take(view.ring.redundancy())
}

/// Whether every witness has treated this node as up since a stand-in last said that it has nothing newer of a key.
fn was_never_replaced(turn: &Turn<'_>, stand_in: PeerId, hash: u64) -> bool {
    let (Cluster { leases, failure_reports, .. }, link) = (&*turn.cluster, link_to(turn, stand_in, hash));
    !leases.has_announced(link, hash)
        && witnesses(turn, hash).all(|witness| failure_reports.has_accepted_since(witness, leases.granted_from(link)))
}

/// Whether every witness treats a node as down.
fn confirmation(turn: &Turn<'_>, node: PeerId, hash: u64) -> Vote {
    let Cluster { links, failure_reports, .. } = &*turn.cluster;
    witnesses(turn, hash).map(|link| failure_reports.confirms_down(links, link, node, turn.at)).fold(Vote::Yes, Vote::max)
}

/// Whether any witness treats this node as down.
pub(super) fn is_rejected(turn: &Turn<'_>, hash: u64) -> bool {
    witnesses(turn, hash).any(|link| turn.cluster.failure_reports.has_rejected_us(link))
}

/// The links to the reachable nodes that report failures.
fn witnesses<'a>(turn: &'a Turn<'_>, hash: u64) -> impl Iterator<Item = LinkId> + 'a {
    let links = &turn.cluster.links;
    let reporting = links.others().filter(|&node| links.has_failure_reports(node));
    reporting.map(move |node| link_to(turn, node, hash)).filter(|&link| !links.is_given_up(link))
}

/// Whether this node is in the majority, and has been `since`: one that has taken it back may have built on the key meanwhile. During a
/// change it must be in that of both layouts, since two nodes may each know only one.
pub(in crate::cluster) fn vote(turn: &Turn<'_>, hash: u64, since: Monotonic) -> Vote {
    let Cluster { view, links, failure_reports, .. } = &*turn.cluster;
    let is_in_doubt = |link| {
        links.is_given_up(link) || failure_reports.has_rejected_us(link) || failure_reports.has_parted_since(link, since)
    };
    // Any node that could stand in has then granted a lease or answered a fetch, so a calm ring waits for no report.
    if !links.others().any(|node| is_in_doubt(link_to(turn, node, hash))) {
        return Vote::Yes;
    }
    let serving = vote_of(turn, hash, since, |node| view.index_of(node).is_some());
    let next = view.target.as_ref().map_or(Vote::Yes, |target| vote_of(turn, hash, since, |node| target.has(node)));
    serving.max(next)
}

/// The vote of the nodes of one layout.
fn vote_of(turn: &Turn<'_>, hash: u64, since: Monotonic, is_voter: impl Fn(PeerId) -> bool) -> Vote {
    let Cluster { view, links, failure_reports, .. } = &*turn.cluster;
    let (mut voters_count, mut yes_count, mut no_count) = (0, 0, 0);
    for node in view.nodes.iter().map(|node| node.peer).filter(|&node| is_voter(node)) {
        let vote = match (node != view.me).then(|| link_to(turn, node, hash)) {
            None => Vote::Yes,
            Some(link) if failure_reports.has_parted_since(link, since) => Vote::No,
            Some(link) => failure_reports.accepts_us(links, link, turn.at),
        };
        voters_count += 1;
        yes_count += usize::from(vote == Vote::Yes);
        no_count += usize::from(vote == Vote::No);
    }
    match () {
        () if voters_count < NODES_MIN || 2 * yes_count > voters_count => Vote::Yes,
        () if 2 * no_count >= voters_count => Vote::No,
        () => Vote::Open,
    }
}

fn link_to(turn: &Turn<'_>, node: PeerId, hash: u64) -> LinkId {
    turn.cluster.links.link_of(node, hash, turn.buckets())
}

/// The smallest ring in which a majority survives the death of a node.
const NODES_MIN: usize = 3;
