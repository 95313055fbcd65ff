//! This node in its ring: how it joins, who the members are, and what operators ask and order.
//!
//! ```text
//!   start      plan --> joining (the first member table) --> members (keeps and spreads it, with gossip) --> a View for every core
//!   operator   orders --> survey (figures of all nodes) --> status, preview, room, obstacles, settling, pins, groups
//! ```
//!
//! Lives here: steps that all cores take together: flush, readiness, the hand-over before a stop. Not here: requests and copies (`cluster`), the
//! rules of the member table (`membership`).

pub(super) mod clock_steps;
mod founding;
pub mod gossip;
pub mod joining;
mod left_file;
pub(super) mod listed;
pub mod members;
mod obstacles;
pub(super) mod ordered;
pub mod orders;
pub(super) mod pins;
pub(super) mod plan;
pub mod preview;
pub(super) mod readiness;
pub(super) mod refusals;
mod reports;
mod room;
pub mod secret;
pub(super) mod settings;
pub mod settle_waiters;
pub(super) mod settling;
pub(super) mod statistics;
pub mod status;
pub mod survey;
pub(super) mod upstream_rules;
pub(super) mod users;

use std::time::{Duration, Instant};

use crossbeam_channel::bounded;

use self::members::RingState;
pub use self::plan::{RingPlan, plan};
pub(super) use self::plan::{own_id, plan_with, security};
pub use self::reports::{Whereabouts, dirty_partitions, stats_handoff, stats_peers, stats_ring, stats_where, whereabouts};
use crate::cluster::links::LinkState;
use crate::cluster::near_cache::subscriber;
use crate::cluster::{Cluster, Turn};
use crate::limits;
use crate::node::control::{Cores, await_answer};
use crate::runtime::core::Core;
use crate::time::Monotonic;
use crate::version::Version;

/// Flushes the whole ring, and this node's cores with it. False if not every core of this node has said that it is flushed.
pub fn flush(cores: &Cores) -> bool {
    let fences = cores.ask(|core| core.context.shard.engine.flush_all());
    let least = fences.into_iter().max().unwrap_or_default();
    let (sender, receiver) = bounded(1);
    let _ = cores.ask_one(0, move |core| {
        let origin = core.bridge.expect(sender);
        if let Some(mut turn) = core.context.turn() {
            turn.flush_ring(origin, least);
        }
    });
    let bytes: Vec<u8> = await_answer(&receiver).unwrap_or_default();
    let Some(fence) = bytes.first_chunk::<8>().map(|bytes| Version::from_bits(u64::from_le_bytes(*bytes))) else {
        return false;
    };
    let is_flushed = cores.tell_all(move |core| core.context.shard.engine.raise_fence(fence));
    // No longer than a lease.
    while cores
        .ask(|core| core.context.turn().is_some_and(|mut turn| subscriber::is_flush_unconfirmed(&mut turn)))
        .contains(&true)
    {
        std::thread::sleep(FINISH_LOOK);
    }
    is_flushed
}

/// Whether the ring is settled as far as this node can tell: every member is there, and neither side holds anything for the other. Who asks keeps
/// the leases.
pub fn is_settled(cores: &Cores) -> bool {
    settling::of_cores(cores).is_empty()
}

/// Whether this node has all that it is to own, and whether it is settled besides. Who asks keeps the leases.
pub fn looks_settled(cores: &Cores) -> (bool, bool) {
    let settled = is_settled(cores);
    (settled || has_share(cores), settled)
}

/// Whether this node has its share from all members that are there. A front node has no share and gets no leases: it needs a link to an owner.
pub(super) fn has_share(cores: &Cores) -> bool {
    holds_on_all(cores, |cluster, at| match cluster.view.owns_nothing() {
        true => cluster.links.used().any(|(_, link)| link.state == LinkState::Up),
        false => cluster.leases.has_all(at),
    })
}

/// Whether every core answers that a condition holds. Links and leases are kept while somebody asks.
fn holds_on_all(cores: &Cores, condition: fn(&Cluster, Monotonic) -> bool) -> bool {
    let answers = cores.ask(move |core| {
        let Some(Turn { cluster, at, .. }) = core.context.turn() else { return true };
        cluster.active_now(at);
        condition(cluster, at)
    });
    answers.len() == cores.inboxes.len() && answers.iter().all(|holds| *holds)
}

/// Whether nothing is kept here for any other node.
pub(super) fn owes_nothing(cores: &Cores) -> bool {
    holds_on_all(cores, |cluster, _| cluster.links.others().all(|node| cluster.hints.is_clean(node)))
}

/// Whether nodes that are there, and have room, have all that is kept for them here.
pub fn has_handed_out(cores: &Cores) -> bool {
    let clean = cores.ask(|core| {
        let Some(Turn { cluster, at, .. }) = core.context.turn() else { return true };
        let is_beyond_help = |node| cluster.links.is_lost(node) || cluster.obstacle(node).is_some();
        let is_clean = cluster.links.others().all(|node| cluster.hints.is_clean(node) || is_beyond_help(node));
        if !is_clean {
            // Links that nobody needs do not find out who is there.
            cluster.active_now(at);
        }
        is_clean
    });
    clean.iter().all(|clean| *clean)
}

/// Has every core finish what it coordinates, for a bounded time, and then tell the other nodes that this one ends: what they have sent is
/// answered, and nothing more comes.
pub fn go_away(cores: &Cores) {
    cores.tell_all(|core| core.context.turn().iter_mut().for_each(Turn::begin_drain));
    let end = Instant::now() + Duration::from_millis(limits::PEER_OPERATION_MS_MAX);
    let has_finished = |core: &mut Core| core.context.turn().is_none_or(|turn| turn.has_finished());
    while !cores.ask(has_finished).iter().all(|finished| *finished) && Instant::now() < end {
        std::thread::sleep(FINISH_LOOK);
    }
    cores.tell_all(Core::go_away);
}

/// Whether this node has all that it is to own, and serves; a front node has nothing to own. Members that are down are not waited for.
pub fn is_whole(published: &RingState, cores: &Cores, is_front: bool) -> bool {
    let Some(view) = published.view() else { return true };
    (is_front || view.me_index.is_some())
        && has_share(cores)
        && holds_on_all(cores, |cluster, _| cluster.leases.missing_count() == 0)
        && has_handed_out(cores)
}

/// How often it is looked whether all cores have finished what they coordinate.
const FINISH_LOOK: Duration = Duration::from_millis(2);
