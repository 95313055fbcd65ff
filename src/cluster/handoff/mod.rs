//! Hinted handoff sends other nodes the writes that they missed, when they are back: hints one by one, dirty partitions whole.
//!
//! ```text
//!   owner is there --> keys that are missing there: only these may be stale there, and it fetches them when it is asked
//!                  --> hints, oldest first, at most `window` under way --> delivered: gone here too, where this node does not own it
//!                  --> then dirty partitions:  BEGIN (purge what is older than ..)  -->  walk: every item it owns  -->  clean
//!
//!   hints       what each node lacks                    window      how much may be under way
//!   replay      hints, sent                             transfer    dirty partitions, sent           partitions   lists of them
//!   filling     what a change of the ring gives         purge       what is old here, or not owned       refusals     nodes without room
//!   refill      the share that a leaver could not deliver
//! ```
//!
//! A node that has lost its memory gets everything again: all its partitions are dirty. One that has restored its items from disk
//! gets their tail: the versions above those that it has kept. A receiver that must purge does so in slices,
//! and says when it is done.
//!
//! Lives here: the state of all handoffs, their pace, answers, and the questions of other files. Not here: links (`links`), who grants
//! a lease meanwhile (`inbound`).
//! After Cassandra's and Riak's handoff; the promises are those of the design, section 8.

pub(super) mod filling;
pub mod hints;
mod partitions;
pub(super) mod purge;
pub(super) mod refill;
pub(super) mod refusals;
pub(super) mod replay;
pub(super) mod transfer;
mod window;

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use self::filling::{Filling, TransferFigures};
use self::hints::{ALL, End, GAINED, Hint, PURGED, Tail};
pub use self::purge::Purges;
use self::refill::Refill;
use self::refusals::{Obstacle, Refusals};
use self::replay::Announced;
use self::transfer::Transfer;
use self::window::Window;
use super::mistakes::planted;
use super::state::requests::{SentCopies, SentItem};
use super::{Cluster, Mistake, Turn};
use crate::cluster::view::{PeerId, View};
use crate::key::{Key, routing_hash};
use crate::limits;
use crate::peer::agreement::{Kept, Persistence};
use crate::peer::frame::{self, Frame, FrameError, Kind, PutDone, PutDoneFlags, ReportFlags};
use crate::time::{Monotonic, Timestamp};
use crate::version::Version;

/// Milliseconds between two ticks.
pub const TICK_MS: u64 = 10;

/// All handoffs of a core. Only this folder sees the fields.
pub(super) struct Handoffs {
    /// By `PeerId`.
    nodes: Vec<Handoff>,
    purges: Purges,
    pace: Pace,
    /// Nodes that cannot be reached and had to bring something to others.
    lost: Vec<Lost>,
    /// When nobody held anything for anybody, and this core's clock then.
    settling: (Monotonic, Version),
    /// When the view last changed.
    viewed: Timestamp,
    /// The version up to which all owners had everything, since the owners last changed.
    settled: Version,
    /// This core has loaded items of a former life.
    is_restored: bool,
    /// The ring has removed this node, which keeps its last view.
    is_removed: bool,
    /// This core's clock when the owners last changed.
    inherited_through: Version,
    /// Items that may not be evicted may be here.
    has_precious: bool,
    /// A leave waits for a next owner that is away: the items are not a mere cache's, or that node may only have paused.
    awaits_absent: bool,
    /// When this node left a ring with several replicas.
    left_at: Option<Monotonic>,
}

impl Handoffs {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            nodes: (0..nodes).map(|_| Handoff::default()).collect(),
            purges: Purges::default(),
            pace: Pace::default(),
            lost: Vec::new(),
            settling: Default::default(),
            viewed: Timestamp { unix_ms: 0 },
            settled: Version::NONE,
            is_restored: false,
            is_removed: false,
            inherited_through: Version::NONE,
            has_precious: false,
            awaits_absent: true,
            left_at: None,
        }
    }

    /// Whether there is anything to send, to await or to purge by this time.
    pub(super) fn is_busy(&self, at: Monotonic) -> bool {
        self.purges.is_busy(at) || self.nodes.iter().any(|handoff| !handoff.has_announced_purged() || !handoff.is_idle())
    }

    /// Whether items wait only for the next millisecond.
    pub(super) fn is_paced(&self) -> bool {
        self.pace.is_waiting
    }

    /// Whether stale items are being purged.
    pub(super) fn is_purging(&self) -> bool {
        self.purges.is_purging()
    }

    /// Whether some node does not know yet of a purge here.
    pub(super) fn is_announcing_purge(&self) -> bool {
        self.is_purging() || self.nodes.iter().any(|handoff| !handoff.has_announced_purged())
    }

    /// The life of a node that its hints and marks refer to; 0 if it is not known.
    pub(super) fn incarnation(&self, node: PeerId) -> u64 {
        self[node].incarnation
    }

    pub(super) fn set_incarnation(&mut self, node: PeerId, incarnation: u64) {
        self[node].incarnation = incarnation;
    }

    /// Whether an item was ever purged: a key that is absent here may exist elsewhere.
    pub(super) fn has_purged(&self) -> bool {
        self.purges.has_purged()
    }

    /// Whether this node owns nothing and has not dropped its items yet.
    pub(super) fn has_leftovers(&self) -> bool {
        self.purges.has_leftovers()
    }

    /// Items up to this version may be older than another node's. After a restart from disk that is all: a hint may have brought an older write
    /// than the last one of the absence.
    pub(super) fn inherited_through(&self) -> Version {
        if self.is_restored { Version::MAX } else { self.inherited_through }
    }

    /// The version up to which a node has restored items that may have been overwritten; none unless its state was old.
    #[inline]
    pub(super) fn outdated_through(&self, node: PeerId) -> Version {
        self[node].outdated_through
    }

    /// Whether items of a partition may be absent here because of a purge.
    pub(super) fn may_have_purged(&self, partition: u32) -> bool {
        self.purges.is_purging() || self.purges.has_emptied(partition)
    }

    /// Progress of the last transfer to a node.
    pub(super) fn figures(&self, node: PeerId) -> TransferFigures {
        self[node].figures
    }

    /// Whether copies of new writes are under way to a node that owns their keys next.
    pub(super) fn has_copies(&self, node: PeerId) -> bool {
        self[node].copies > 0
    }
}

impl Index<PeerId> for Handoffs {
    type Output = Handoff;

    fn index(&self, node: PeerId) -> &Handoff {
        &self.nodes[node.index()]
    }
}

impl IndexMut<PeerId> for Handoffs {
    fn index_mut(&mut self, node: PeerId) -> &mut Handoff {
        &mut self.nodes[node.index()]
    }
}

/// The state of the handoff to one node.
#[derive(Debug, Default)]
pub struct Handoff {
    window: Window,
    announced: Announced,
    transfer: Option<Transfer>,
    /// Partitions of which this core has purged old items, and the node was not told so.
    purged: BTreeSet<u32>,
    refill: Refill,
    /// Copies of what it owns next, under way to it.
    copies: u32,
    /// The transfer for the last change of the ring that assigned data to the node.
    filling: Option<Filling>,
    /// How far that is, or what else was last brought to it.
    figures: TransferFigures,
    /// See `Handoffs::incarnation`.
    incarnation: u64,
    /// The owners changed before this core had met it: it may have restarted since, and lack what this core has been brought.
    is_unmet: bool,
    /// It has restored so old a state that it must purge the items that both nodes own, up to this version.
    outdated_through: Version,
    refusals: Refusals,
}

/// When what others lack was last looked at.
#[derive(Debug, Default)]
struct Pace {
    paced_at: Monotonic,
    /// Something is to be sent that waits for the next millisecond only.
    is_waiting: bool,
    /// Steps that transfers to all nodes together may take until the next millisecond.
    steps: u32,
    /// Whose turn it is to be the first with them.
    first: usize,
}

/// A node that cannot be reached.
#[derive(Debug)]
struct Lost {
    node: PeerId,
    since: Monotonic,
    /// The nodes that lacked data at that time.
    lacking: Vec<PeerId>,
}

impl Pace {
    /// Takes a step of a transfer, or all that there are for one that is as long. False if that must wait for the next millisecond.
    fn take_step(&mut self, is_long: bool) -> bool {
        let may = self.steps > 0 && (!is_long || self.steps == STEPS_MAX);
        self.is_waiting |= !may;
        if may {
            self.steps = if is_long { 0 } else { self.steps - 1 };
        }
        may
    }
}

/// Steps of all transfers in a millisecond: about 100 us, however many nodes are brought something. A core that gave each of them as much had no
/// time left for what others asked of it, was taken to be away, and then all began anew.
const STEPS_MAX: u32 = 32;

impl Handoff {
    /// Whether nothing is under way.
    pub fn is_idle(&self) -> bool {
        self.window.is_empty() && self.transfer.is_none()
    }

    /// Whether a change of the ring gives the node something that was not brought to it yet.
    fn is_filling(&self) -> bool {
        self.filling.as_ref().is_some_and(|filling| filling.ended_at().is_none())
    }

    /// When everything of a change was brought to it.
    fn filled_at(&self) -> Monotonic {
        self.filling.as_ref().and_then(Filling::ended_at).unwrap_or(Monotonic::LONG_AGO)
    }

    /// Whether nothing but hints is under way that the node does not know of.
    pub fn has_announced_missing(&self) -> bool {
        self.announced.is_complete() && self.transfer.is_none()
    }

    /// Whether the node was told of everything that was purged here, or that a leaver has not delivered.
    pub fn has_announced_purged(&self) -> bool {
        self.purged.is_empty() && self.refill != Refill::Due
    }
}

/// The handoff's part of this core's report to a node: `GAVE_ALL` and `DROPPED`.
pub(super) fn report(turn: &Turn<'_>, node: PeerId) -> ReportFlags {
    let Cluster { handoffs, hints, view, .. } = &*turn.cluster;
    // A node that leaves for good first delivers all that it holds, or tries for long enough.
    let may_give_up = hints.target(node).pending() == 0 && !handoffs.has_precious && !handoffs[node].refusals.is_held();
    let has_tried = may_give_up && turn.at >= handoffs[node].filled_at() + limits::LEAVE_DRAIN_MS_MAX;
    let gave_all = !handoffs[node].is_filling() && (!view.is_leaving() || is_clean(turn, node) || has_tried);
    ReportFlags::GAVE_ALL.when(gave_all) | ReportFlags::DROPPED.when(handoffs.purges.has_dropped())
}

/// The reason why a node does not take what this core has for it, if waiting may not help.
pub(super) fn obstacle(Cluster { handoffs, hints, view, links, .. }: &Cluster, node: PeerId) -> Option<Obstacle> {
    if hints.is_clean(node) {
        return None;
    }
    if links.is_lost(node) {
        // A node with a disk would come back with older values.
        let waits = handoffs.awaits_absent || hints.target(node).has_disk();
        return (waits && view.is_leaving() && view.ring.redundancy() == 1).then_some(Obstacle::Away);
    }
    handoffs[node].refusals.obstacle()
}

/// An item that must reach a node cannot be read from flash.
pub(super) fn on_unreadable(turn: &mut Turn<'_>, node: PeerId) {
    transfer::on_refused(turn, node, Obstacle::Unreadable, true);
}

/// The obstacle that a response with refused copies tells of. A node whose sync has failed refuses the whole request.
fn obstacle_in(turn: &Turn<'_>, node: PeerId, response: &Frame<'_>) -> Obstacle {
    let is_disk = match response.head.kind {
        Kind::Refused => turn.cluster.handoffs[node].window.is_deep(),
        _ => PutDoneFlags::DISK.is_in(&response.head),
    };
    if is_disk { Obstacle::Disk } else { Obstacle::Memory }
}

/// `LEASE` if a node knows of every key that this core holds for it; with `CLEAN` if there is none.
pub(super) fn lease_for(turn: &Turn<'_>, node: PeerId) -> ReportFlags {
    if is_clean(turn, node) {
        return ReportFlags::LEASE | ReportFlags::CLEAN;
    }
    let (backlog, handoff) = (turn.cluster.hints.target(node), &turn.cluster.handoffs[node]);
    ReportFlags::LEASE.when(backlog.all_announced() && !backlog.needs_transfer() && handoff.has_announced_missing())
}

/// Whether nothing is held for a node, or under way to it.
fn is_clean(turn: &Turn<'_>, node: PeerId) -> bool {
    turn.cluster.hints.is_clean(node) && turn.cluster.handoffs[node].is_idle()
}

/// For a key that is absent here, the version up to which a node's item is stale, or may be.
pub(super) fn lacked_by(turn: &mut Turn<'_>, node: PeerId, key: &Key<'_>) -> Option<Version> {
    let hint = turn.cluster.hints.get(node, key.bytes).map(|hint| hint.version);
    // That version itself is what is lacking, and no reason to drop it where it has arrived by another way.
    let lacked = hint.or_else(|| gone_from_dirty(turn, node, key)).map_or(Version::NONE, Version::previous);
    Some(lacked.max(turn.outdated_through(node, key.hash))).filter(|version| version.is_some())
}

/// The newest write of an absent key that may have gone from a node's dirty partition without a trace.
fn gone_from_dirty(turn: &mut Turn<'_>, node: PeerId, key: &Key<'_>) -> Option<Version> {
    let (partition, precious) = (turn.partition_of(key.hash), turn.engine.precious());
    let dirty = turn.cluster.hints.target(node).dirty_version(partition).filter(|&version| version > ALL)?;
    let evicted = (!turn.has_all_for(node)).then_some(dirty);
    if !precious.contains(key.bytes) || planted!(turn.cluster.options, KeptPresumedEvicted) {
        return evicted;
    }
    // A guess would delete the item on all replicas. Only an owner to which no node owes the key knows that it is gone.
    let is_certain = turn.owns(turn.me(), key.hash) && turn.cluster.leases.has_all(turn.at) && !turn.is_missing(key.hash);
    let deleted = Some(turn.engine.unsettled_fence(partition)).filter(|fence| fence.is_some());
    evicted.filter(|_| precious.evicts_if_expiring(key.bytes)).max(deleted).filter(|_| is_certain)
}

/// Makes room for so many nodes.
pub(super) fn grow(turn: &mut Turn<'_>, nodes: usize) {
    turn.cluster.hints.grow(nodes);
    turn.cluster.handoffs.nodes.resize_with(nodes, Handoff::default);
}

/// A node has shown its incarnation: after a restart it gets the items that it has lost. Its control plane tells no `persistence`.
pub(super) fn on_identity(turn: &mut Turn<'_>, node: PeerId, incarnation: u64, persistence: Option<Persistence>) {
    let handoffs = &mut turn.cluster.handoffs;
    if handoffs[node].incarnation == 0 && !handoffs.is_restored && !handoffs[node].is_unmet {
        handoffs[node].incarnation = incarnation;
    }
    let former = handoffs[node].incarnation;
    let Some(Persistence { kept, has_log }) = persistence else {
        if former != incarnation {
            // A link to one of its cores will tell.
            turn.cluster.active_now(turn.at);
        }
        return;
    };
    handoffs[node].incarnation = incarnation;
    let had_log = handoffs[node].window.is_deep();
    handoffs[node].window.set_deep(has_log);
    turn.cluster.hints.set_has_disk(node, has_log || kept.is_some());
    match kept {
        _ if former == incarnation => {}
        Some(kept) => on_kept(turn, node, kept, had_log),
        // It may have been running all the time, so it is not told to purge.
        None if former == 0 => add_tail(turn, node, Tail { unsure_above: Version::NONE, ..Tail::NONE }),
        None => on_lost_memory(turn, node),
    }
}

/// A node has restarted from its disk.
fn on_kept(turn: &mut Turn<'_>, node: PeerId, kept: Kept, had_log: bool) {
    let settled = turn.cluster.handoffs.settled;
    // Items that expire from now on must leave tombstones again: the node may have older versions.
    turn.engine.unsettle(kept.version);
    // Beside a log, `settle` has allowed for the lag of `kept` already.
    let lag_ms = if had_log { 0 } else { LOG_TAIL_MS_MAX };
    // A settled write leaves neither hint nor fence when it goes: the node's older version of that key would stay for ever.
    let is_outdated = turn.engine.forgotten().min(settled).given_at() > kept.version.given_at().plus_ms(lag_ms);
    let tail = if is_outdated && !planted!(turn.cluster.options, OldStateTrusted) {
        turn.cluster.handoffs[node].outdated_through = settled;
        Tail::EVERYTHING
    } else if kept.view != turn.cluster.view.id().0 {
        Tail { lost_above: kept.version, unsure_above: Version::NONE }
    } else if turn.engine.clock() > kept.version && !planted!(turn.cluster.options, LostTailUnsent) {
        Tail { lost_above: kept.version, ..Tail::NONE }
    } else {
        Tail::NONE
    };
    add_tail(turn, node, tail);
    on_source_lost(turn, node);
}

fn add_tail(turn: &mut Turn<'_>, node: PeerId, tail: Tail) {
    if !turn.cluster.view.owns_nothing() && !turn.cluster.handoffs.is_removed {
        turn.cluster.hints.add_tail(node, tail);
    }
    break_off(turn, node);
}

/// This core has loaded items of a former life, in which it `has_lost` some. Its part in a change of the ring begins again.
pub(super) fn on_restored(turn: &mut Turn<'_>, has_lost: bool) {
    let view = turn.cluster.view.clone();
    if view.moving_target().is_some() {
        view.others().filter(|&node| view.will_gain(node)).for_each(|node| on_gain(turn, node, &view));
    }
    let handoffs = &mut turn.cluster.handoffs;
    (handoffs.is_restored, handoffs.viewed) = (true, turn.now);
    handoffs.purges.on_view(view.owns_nothing() && turn.engine.statistics().items_count > 0);
    if has_lost {
        handoffs.purges.note_lost();
    }
}

/// The ring has removed this node. Its tails may hold keys that the others have deleted and forgotten since.
pub(super) fn on_removed(turn: &mut Turn<'_>) {
    turn.cluster.handoffs.is_removed = true;
    for &node in turn.cluster.links.everyone().iter() {
        if turn.cluster.hints.target(node).tail() != Tail::NONE {
            turn.cluster.hints.end_tail(node);
            break_off(turn, node);
        }
    }
}

/// A node has lost its memory: it gets everything of its own again.
fn on_lost_memory(turn: &mut Turn<'_>, node: PeerId) {
    if !turn.is_planted(Mistake::CursorKept) || turn.cluster.handoffs[node].transfer.is_none() {
        mark_all(turn, node, ALL);
    }
    on_source_lost(turn, node);
}

/// A node owns more than under `before`, or will: it gets what it did not own then. What it has is as good as what is here: nothing of that is
/// purged.
pub(super) fn on_gain(turn: &mut Turn<'_>, node: PeerId, before: &Arc<View>) {
    let unfinished = turn.cluster.handoffs[node].filling.take().filter(|filling| filling.ended_at().is_none());
    let filling = unfinished.map_or_else(|| Filling::new(before.clone()), |filling| filling.renewed(before));
    let has_any = mark_all(turn, node, GAINED);
    turn.cluster.handoffs[node].filling = has_any.then_some(filling);
    // This core may be the only one with items that earlier owners lack: it sends those to the new owner too.
    for other in turn.cluster.links.everyone().iter().copied().filter(|&other| other != node) {
        turn.cluster.hints.mark_as(node, other, PURGED);
    }
}

/// A node cannot be reached. It is mostly back soon, and goes on with what it brings to others.
fn on_source_away(turn: &mut Turn<'_>, node: PeerId) {
    if turn.cluster.handoffs.lost.iter().any(|lost| lost.node == node) {
        return;
    }
    let lacking = lacking(turn, node);
    if !lacking.is_empty() {
        turn.cluster.handoffs.lost.push(Lost { node, since: turn.at, lacking });
    }
}

/// Looks who is back, and who is lost.
pub(super) fn look_for_lost(turn: &mut Turn<'_>) {
    let (links, at) = (&turn.cluster.links, turn.at);
    turn.cluster.handoffs.lost.retain(|lost| links.is_lost(lost.node));
    // The time from a failure to the replacement is the same for every `--failure_timeout`, because other nodes count on it (`progress`).
    let away_ms = limits::SOURCE_AWAY_MS_MAX.saturating_sub(links.extra_ms());
    replace_sources(turn, |lost| at >= lost.since + away_ms);
}

/// The next view counts soon: who cannot be reached and is not in it is not waited for. Neither is a leaver.
pub(super) fn give_up_lost(turn: &mut Turn<'_>, next: &View) {
    replace_sources(turn, |lost| !next.has(lost.node));
    if let Some(leaver) = refill::leaver(&turn.cluster.view, next)
        && !planted!(turn.cluster.options, LeaverUnreplaced)
    {
        let unaware = refill::unaware_of(turn, leaver);
        replace_source(turn, leaver, &unaware);
    }
}

/// Others bring the shares of those nodes that are not waited for any more.
fn replace_sources(turn: &mut Turn<'_>, is_given_up: impl Fn(&Lost) -> bool) {
    let lost: Vec<_> = turn.cluster.handoffs.lost.extract_if(.., |lost| is_given_up(lost)).collect();
    lost.iter().for_each(|lost| replace_source(turn, lost.node, &lost.lacking));
}

/// A node has lost its memory, and with it what it was to bring.
fn on_source_lost(turn: &mut Turn<'_>, node: PeerId) {
    let known = turn.cluster.handoffs.lost.extract_if(.., |lost| lost.node == node).next();
    let lacking = known.map_or_else(|| lacking(turn, node), |lost| lost.lacking);
    replace_source(turn, node, &lacking);
}

/// Nodes that may not have everything that they are to own, but for one. While data moves, that is all of them: only its coordinator
/// has the hint for a write that could not reach a next owner, which may have called itself whole before.
fn lacking(turn: &Turn<'_>, but: PeerId) -> Vec<PeerId> {
    let cluster = &*turn.cluster;
    let is_moving = cluster.view.moving_target().is_some();
    let lacks = |node: &PeerId| *node != but && (is_moving || !cluster.progress.is_node_whole(&cluster.links, *node));
    cluster.links.everyone().iter().copied().filter(lacks).collect()
}

/// A node is lost while these are brought what a change gives to them: its share is for the next to bring.
fn replace_source(turn: &mut Turn<'_>, lost: PeerId, lacking: &[PeerId]) {
    for &node in lacking {
        let (handoff, at) = (&mut turn.cluster.handoffs[node], turn.at);
        let is_recent = |filling: &Filling| filling.ended_at().is_none_or(|ended_at| at < ended_at + limits::UNOWNED_KEPT_MS);
        if let Some(filling) = handoff.filling.as_mut().filter(|filling| is_recent(filling))
            && filling.lose(lost)
        {
            turn.cluster.hints.mark_all(node, GAINED);
        }
    }
}

/// All that is here for a node is sent again, be it only what was deleted long ago. False if that is nothing.
fn mark_all(turn: &mut Turn<'_>, node: PeerId, version: Version) -> bool {
    let has_any = turn.engine.statistics().items_count > 0 || turn.engine.has_partition_fences();
    if has_any {
        turn.cluster.hints.mark_all(node, version);
        turn.cluster.hints.note_evicted(turn.engine.evicted_count());
        turn.cluster.handoffs[node].figures.begin(turn.at);
    }
    break_off(turn, node);
    has_any
}

/// Another view counts: this node may hold what it does not own any more. That nobody has anything older must be found out anew.
pub(super) fn on_view(turn: &mut Turn<'_>, before: &View) {
    (turn.cluster.handoffs.viewed, turn.cluster.handoffs.awaits_absent) = (turn.now, true);
    turn.cluster.handoffs.settling = (Monotonic::LONG_AGO, Version::NONE);
    if before.ring.view() != turn.cluster.view.ring.view() {
        turn.cluster.handoffs.settled = Version::NONE;
        turn.cluster.handoffs.nodes.iter_mut().for_each(|handoff| handoff.outdated_through = Version::NONE);
        turn.cluster.handoffs.inherited_through = turn.engine.clock();
        for node in before.others().filter(|&node| before.index_of(node).is_some() && turn.cluster.view.has(node)) {
            let handoff = &mut turn.cluster.handoffs[node];
            handoff.is_unmet = handoff.incarnation == 0;
        }
    }
    let (view, handoffs) = (&turn.cluster.view, &mut turn.cluster.handoffs);
    let has_left = before.me_index.is_some() && before.is_leaving() && view.ring.redundancy() > 1;
    handoffs.left_at = handoffs.left_at.or(has_left.then_some(turn.at)).filter(|_| view.owns_nothing());
    // A node that has just started joins without a look at its empty index.
    let has_leftovers = turn.cluster.view.owns_nothing() && turn.engine.statistics().items_count > 0;
    turn.cluster.handoffs.purges.on_view(has_leftovers);
    // Nobody takes a node for an owner that was none.
    if before.me_index.is_some() {
        turn.cluster.handoffs.purges.keep_unowned(turn.at + turn.cluster.options.unowned_kept_ms);
    }
}

/// A node is not in the ring any more: it gets nothing.
pub(super) fn remove(turn: &mut Turn<'_>, node: PeerId) {
    break_off(turn, node);
    let handoff = &mut turn.cluster.handoffs[node];
    (handoff.filling, handoff.incarnation, handoff.is_unmet) = (None, 0, false);
    handoff.purged.clear();
    handoff.refill = Refill::None;
    turn.cluster.hints.remove(node);
}

/// Sends what others lack, a millisecond's share at a time: what goes in one piece is in the way of clients.
pub(super) fn pace(turn: &mut Turn<'_>) {
    let handoffs = &mut turn.cluster.handoffs;
    let is_early = turn.now < handoffs.viewed.plus_ms(limits::LEAVE_DRAIN_MS_MAX);
    handoffs.has_precious = turn.engine.has_precious();
    handoffs.awaits_absent = handoffs.has_precious || turn.engine.has_journal() || is_early;
    let pace = &mut handoffs.pace;
    let passed_ms = (turn.at - pace.paced_at).min(TICK_MS);
    if passed_ms == 0 {
        return;
    }
    let (rate, everyone) = (u64::from(turn.cluster.options.handoff_rate), turn.cluster.links.everyone());
    let first = pace.first % everyone.len().max(1);
    *pace = Pace { paced_at: turn.at, is_waiting: false, steps: STEPS_MAX, first: first + 1 };
    for &node in everyone[first..].iter().chain(&everyone[..first]) {
        let handoff = &mut turn.cluster.handoffs[node];
        handoff.window.refill(rate, passed_ms);
        if turn.cluster.hints.is_clean(node) && handoff.is_idle() && handoff.has_announced_purged() {
            handoff.refusals = Refusals::default();
            continue;
        }
        replay::send(turn, node);
        turn.cluster.handoffs.pace.is_waiting |= turn.cluster.handoffs[node].window.is_paced();
    }
}

/// Tells the engine up to which version nobody has anything older: all are there, and nobody holds anything for anybody. What was sent
/// before has a second to arrive, and more time to reach a log: a restart would bring back the older version.
pub(super) fn settle(turn: &mut Turn<'_>) {
    let hints = &turn.cluster.hints;
    let clean = turn.cluster.links.others().all(|node| hints.is_clean(node));
    let has_dropped = turn.cluster.progress.have_dropped(&turn.cluster.links);
    let leases = &turn.cluster.leases;
    let is_settled = clean && has_dropped && leases.all_peers_up(turn.at) && leases.missing_count() == 0;
    if !is_settled {
        return;
    }
    let (clock, (marked_at, marked)) = (turn.engine.clock(), turn.cluster.handoffs.settling);
    let has_logs = turn.cluster.handoffs.nodes.iter().any(|handoff| handoff.window.is_deep());
    let lag_ms = if has_logs { LOG_TAIL_MS_MAX } else { SETTLE_MS };
    let settled = if turn.at >= marked_at + lag_ms { marked } else { Version::NONE };
    turn.engine.settle(settled, clock);
    turn.cluster.handoffs.settled = turn.cluster.handoffs.settled.max(settled);
    turn.cluster.handoffs.purges.on_settled();
    if settled.is_some() || marked.is_none() {
        turn.cluster.handoffs.settling = (turn.at, clock);
    }
}

/// A node was told of keys that are missing there, or has refused them.
pub(super) fn on_missing_answer(turn: &mut Turn<'_>, node: PeerId, generation: u32, is_accepted: bool) {
    let handoff = &mut turn.cluster.handoffs[node];
    if handoff.window.generation() == generation {
        handoff.announced.answered(is_accepted);
        replay::send(turn, node);
    }
}

/// A hint has arrived, or not.
pub(super) fn on_replayed(
    turn: &mut Turn<'_>,
    sent: &SentItem,
    frame: &Frame<'_>,
    sent_at: Monotonic,
) -> Result<(), FrameError> {
    let SentItem { node, ref key, version, .. } = *sent;
    let done = PutDone::of(frame, turn.horizon())?;
    answered(turn, sent, sent_at, !matches!(done, PutDone::Busy | PutDone::Lacks));
    let pending_count = turn.cluster.hints.target(node).pending();
    turn.cluster.handoffs[node].refusals.on_hint_answered(frame::is_full(frame), pending_count, turn.at);
    if frame::is_full(frame) {
        transfer::on_refused(turn, node, obstacle_in(turn, node, frame), true);
    }
    match done {
        PutDone::Busy | PutDone::Lacks => turn.cluster.hints.requeue(node, key),
        PutDone::Taken | PutDone::Kept(_) => {
            let end = if done == PutDone::Taken { End::Replayed } else { End::Superseded };
            if let Some(hint) = turn.cluster.hints.get(node, key) {
                hint_gaining(turn, node, key, hint);
            }
            if turn.cluster.hints.end(node, key, version, end) {
                match done {
                    PutDone::Kept(known) => purge::release_refused(turn, key, known),
                    _ => purge::release_unowned(turn, key),
                }
            }
            replay::send(turn, node);
        }
    }
    Ok(())
}

/// A hint that is older than the last change of the ring has arrived at an owner, which may have brought the new owners what it had before that:
/// they get it from here.
fn hint_gaining(turn: &mut Turn<'_>, node: PeerId, key: &[u8], hint: Hint) {
    if hint.since > turn.cluster.handoffs.viewed {
        return;
    }
    let hash = routing_hash(key);
    let (bucket, partition) = (turn.bucket_of(hash), turn.partition_of(hash));
    let Cluster { view, handoffs, hints, links, .. } = &mut *turn.cluster;
    for other in links.others().filter(|&other| other != node) {
        let filling = handoffs[other].filling.as_ref();
        if filling.is_some_and(|filling| filling.gives(view, other, bucket)) {
            hints.add(other, key, hint.version, partition, turn.now);
        }
    }
}

/// Counts a copy to a next owner and keeps its write uncommitted, until `on_copied` or `on_copy_lost`.
pub(super) fn begin_copy(turn: &mut Turn<'_>, node: PeerId, version: Version) {
    turn.cluster.handoffs[node].copies += 1;
    turn.cluster.writes.begin(version);
}

fn end_copy(turn: &mut Turn<'_>, sent: &SentItem) {
    turn.cluster.handoffs[sent.node].copies -= 1;
    turn.cluster.writes.end(sent.version);
}

/// A copy of what a node owns next has arrived, or not: then it gets it later.
pub(super) fn on_copied(turn: &mut Turn<'_>, sent: &SentItem, frame: &Frame<'_>) -> Result<(), FrameError> {
    match PutDone::of(frame, turn.horizon())? {
        PutDone::Busy | PutDone::Lacks => on_copy_lost(turn, sent),
        PutDone::Taken | PutDone::Kept(_) => end_copy(turn, sent),
    }
    Ok(())
}

/// A copy of what a node owns next has not arrived.
pub(super) fn on_copy_lost(turn: &mut Turn<'_>, sent: &SentItem) {
    let &SentItem { node, ref key, version, .. } = sent;
    end_copy(turn, sent);
    if turn.cluster.view.has(node) {
        let partition = turn.partition_of(routing_hash(key));
        turn.cluster.hints.add(node, key, version, partition, turn.now);
    }
}

/// A node was told of what was purged, or not.
pub(super) fn on_purged_answer(turn: &mut Turn<'_>, node: PeerId, generation: u32, partitions: &[u32], is_accepted: bool) {
    let handoff = &mut turn.cluster.handoffs[node];
    handoff.window.release(generation, 1);
    if !is_accepted {
        handoff.purged.extend(partitions);
    }
}

/// Items of dirty partitions have arrived, or not.
pub(super) fn on_streamed(
    turn: &mut Turn<'_>,
    sent: &SentCopies,
    frame: &Frame<'_>,
    sent_at: Monotonic,
) -> Result<(), FrameError> {
    let count = sent.partitions.len() as u32;
    let refused = frame::refused_copies(frame, turn.horizon())? & (u64::MAX >> (u64::BITS - count.clamp(1, u64::BITS)));
    let refused_count = refused.count_ones();
    let obstacle = obstacle_in(turn, sent.node, frame);
    if refused & sent.precious != 0 || (refused != 0 && obstacle == Obstacle::Disk) {
        transfer::on_refused(turn, sent.node, obstacle, frame::is_full(frame));
    }
    let is_slow = refused_count > 0 || is_late(turn, sent.node, sent_at);
    let handoff = &mut turn.cluster.handoffs[sent.node];
    handoff.window.answered(sent.generation, count, is_slow);
    let taken = u64::from(count - refused_count);
    handoff.figures.add(taken, sent.bytes * taken / u64::from(count.max(1)));
    handoff.figures.refused += u64::from(refused_count);
    if let Some(transfer) = &mut handoff.transfer {
        let refused = sent.partitions.iter().enumerate().filter(|(place, _)| refused >> place & 1 == 1);
        transfer.fail(refused.map(|(_, &partition)| partition), refused_count > 0);
    }
    replay::send(turn, sent.node);
    Ok(())
}

/// A partition has been cleared there, or the announcement was refused.
pub(super) fn on_begin_answer(turn: &mut Turn<'_>, node: PeerId, generation: u32, cleared: bool) {
    let handoff = &mut turn.cluster.handoffs[node];
    if let Some(transfer) = &mut handoff.transfer
        && handoff.window.generation() == generation
    {
        transfer.confirmed(cleared);
    }
    if cleared {
        replay::send(turn, node);
    }
}

/// Resets the handoff to a node: the items in flight are lost.
fn break_off(turn: &mut Turn<'_>, node: PeerId) {
    let handoff = &mut turn.cluster.handoffs[node];
    handoff.window.reset();
    (handoff.transfer, handoff.announced, handoff.refusals) = Default::default();
    turn.cluster.hints.forget_missing(node);
}

/// A link to a node is lost: what it was told over it counts no more.
pub(super) fn on_link_lost(turn: &mut Turn<'_>, node: PeerId, was_up: bool) {
    turn.cluster.hints.forget_missing(node);
    turn.cluster.handoffs[node].announced.on_link_lost();
    if was_up {
        on_source_away(turn, node);
    }
}

/// A hint was on its way over a link that is lost: it goes again.
pub(super) fn on_replay_lost(turn: &mut Turn<'_>, sent: &SentItem) {
    turn.cluster.hints.requeue(sent.node, &sent.key);
    turn.cluster.handoffs[sent.node].window.release(sent.generation, 1);
}

/// Items of dirty partitions were on their way over a link that is lost: these partitions are sent again.
pub(super) fn on_stream_lost(turn: &mut Turn<'_>, sent: &SentCopies) {
    let handoff = &mut turn.cluster.handoffs[sent.node];
    if let Some(transfer) = &mut handoff.transfer {
        transfer.fail(sent.partitions.iter().copied(), false);
    }
    handoff.window.release(sent.generation, sent.partitions.len() as u32);
}

fn answered(turn: &mut Turn<'_>, sent: &SentItem, sent_at: Monotonic, taken: bool) {
    let is_slow = !taken || is_late(turn, sent.node, sent_at);
    turn.cluster.handoffs[sent.node].window.answered(sent.generation, 1, is_slow);
}

/// Whether an answer shows that too much is under way. A node with a log answers after a sync, however little it was sent.
fn is_late(turn: &Turn<'_>, node: PeerId, sent_at: Monotonic) -> bool {
    match turn.cluster.handoffs[node].window.is_deep() {
        true => turn.at - sent_at > SYNC_SLOW_MS || turn.cluster.held_bytes() > limits::PEER_OUTSTANDING_BYTES_MAX / 4,
        false => turn.at - sent_at > limits::REPLAY_SLOW_MS,
    }
}

/// A confirmation that waits for a sync counts as slow after so many milliseconds.
const SYNC_SLOW_MS: u64 = 100;
/// A log's `kept` is at most so many milliseconds behind: its own lag, and that of `everysec` on a slow disk.
const LOG_TAIL_MS_MAX: u64 = 5000;
/// How long something that was sent may be on its way, in milliseconds: longer, and its link has been given up.
const SETTLE_MS: u64 = 1000;
