//! Keys that were written on both sides of a split.
//!
//! ```text
//!   this core:    last frame of N |------ absence of N ------| first frame of N
//!                                      own version of k            N replays k, or is asked for it:
//!   N's side:                       its version of k               both versions lie in the absence --> a conflict
//! ```
//!
//! One node coordinates a key, so two versions conflict only if two nodes gave them while they could not reach each other. A version tells
//! when it was given, and by its lowest bits whether this node gave it. So a core needs only the times of absences: no byte an item, and
//! nothing new between nodes.
//!
//! The node that ranks first judges every copy of the other side. The other node judges a copy only if it replaces its own version: an
//! older one may be the last write of a node that has died. A core that stood still was not split from anybody.
//!
//! Lives here: absences, and the verdict on a copy. Not here: counts and names (`report`), the delete that may follow (`reload`), which
//! version wins (`engine::copies`).

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use super::links::{LinkId, LinkState};
use super::mistakes::planted;
use super::view::PeerId;
use super::{Cluster, Turn};
use crate::command::Replica;
use crate::limits;
use crate::time::Monotonic;
use crate::version::Version;

mod report;

pub(crate) use self::report::Conflict;
pub use self::report::Conflicts;

/// What one core knows of splits.
#[derive(Default)]
pub(super) struct Splits {
    pub report: Arc<Conflicts>,
    /// By `PeerId`.
    contacts: Vec<Contact>,
    /// The oldest first.
    absences: VecDeque<Absence>,
    /// The clock when this core last went on after it had stood still.
    woke: Version,
    looked_at: Monotonic,
    /// The copies of other nodes that were judged, by `mark_of`: a copy may come again when this node has written over it.
    judged: HashSet<u64, ahash::RandomState>,
    /// Keys to be deleted, each with the CAS of its winner.
    reloads: VecDeque<(Box<[u8]>, u64)>,
    reload_bytes: usize,
}

#[derive(Clone, Copy, Default)]
struct Contact {
    /// The clock at the node's last frame.
    heard: Version,
    is_absent: bool,
    /// The clock in its first request since a link between the two was lost or made; `Version::MAX` until that comes.
    met: Version,
}

/// A time in which a node could not be reached, by this core's clock.
#[derive(Clone, Copy)]
struct Absence {
    node: PeerId,
    /// Its last frame.
    since: Version,
    /// The same, or the end of a later standstill of this core.
    awake_since: Version,
    /// `Version::MAX` while it lasts.
    until: Version,
}

/// How a copy has come.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Way {
    /// As the write of a coordinator.
    Written,
    Replayed,
    Fetched,
}

impl Absence {
    /// Whether the absent node may have given a version in this time.
    fn spans(&self, version: Version) -> bool {
        let ms = |version: Version| version.given_at().unix_ms;
        (ms(self.since).saturating_sub(CLOCK_SLACK_MS)..=ms(self.until) + CLOCK_SLACK_MS).contains(&ms(version))
    }

    /// Whether this core has given a version in this time.
    fn spans_own(&self, version: Version) -> bool {
        self.awake_since < version && version <= self.until
    }
}

impl Splits {
    pub fn has_reloads(&self) -> bool {
        !self.reloads.is_empty()
    }

    /// The next key to be deleted, with the CAS that it must still have.
    pub fn next_reload(&mut self) -> Option<(Box<[u8]>, u64)> {
        self.reloads.pop_front().inspect(|(key, _)| self.reload_bytes -= key.len() + RELOAD_ENTRY_BYTES)
    }

    /// False if too many wait.
    fn add_reload(&mut self, key: &[u8], cas: u64) -> bool {
        let has_room = self.reload_bytes < RELOAD_BYTES_MAX;
        if has_room {
            self.reload_bytes += key.len() + RELOAD_ENTRY_BYTES;
            self.reloads.push_back((key.into(), cas));
        }
        has_room
    }

    #[inline]
    fn contact(&mut self, node: PeerId) -> &mut Contact {
        if self.contacts.len() <= node.index() {
            self.contacts.resize(node.index() + 1, Contact::default());
        }
        &mut self.contacts[node.index()]
    }

    fn note_judged(&mut self, mark: u64) {
        if self.judged.len() == JUDGED_MAX {
            self.judged.clear();
        }
        self.judged.insert(mark);
    }
}

/// A node has made a connection. Its requests so far may have been on their way since the split began.
pub(super) fn on_inbound(turn: &mut Turn<'_>, node: PeerId) {
    turn.cluster.splits.contact(node).met = Version::MAX;
}

/// A request of a node has come with this clock.
#[inline]
pub(super) fn on_request(turn: &mut Turn<'_>, node: PeerId, clock: Version) {
    let contact = turn.cluster.splits.contact(node);
    if contact.met == Version::MAX {
        contact.met = clock;
    }
    on_heard(turn, node);
}

/// A frame of a node has come, and its clock was observed.
#[inline]
pub(super) fn on_heard(turn: &mut Turn<'_>, node: PeerId) {
    let contact = turn.cluster.splits.contact(node);
    contact.heard = turn.engine.clock();
    if contact.is_absent {
        end_absence(turn, node);
    }
}

/// This core coordinates without a node for as long as it lacks a link to a core that shares keys with it.
#[cold]
fn end_absence(turn: &mut Turn<'_>, node: PeerId) {
    let Cluster { view, links, splits, .. } = &mut *turn.cluster;
    let is_down = |link| matches!(links.link(link).state, LinkState::Down(_) | LinkState::Probing(_));
    if view.has(node) && links.overlapping(node).any(is_down) {
        return;
    }
    splits.contact(node).is_absent = false;
    if let Some(absence) = splits.absences.iter_mut().rfind(|absence| absence.node == node) {
        // The clock is the greatest version seen, which is old after a standstill.
        absence.until = turn.engine.clock().max(Version::first_at(turn.now).previous());
    }
}

/// A link is lost, or could not be made.
pub(super) fn on_link_lost(turn: &mut Turn<'_>, link: LinkId) {
    let node = turn.cluster.links.link(link).node;
    if !turn.cluster.view.has(node) || turn.cluster.links.overlapping(node).all(|other| other != link) {
        return;
    }
    tick(turn);
    let (clock, is_renewed) = (turn.engine.clock(), planted!(turn.cluster.options, AbsenceRenewed));
    let splits = &mut turn.cluster.splits;
    let Contact { heard, is_absent, .. } = *splits.contact(node);
    *splits.contact(node) = Contact { heard, is_absent: true, met: Version::MAX };
    if is_absent && !is_renewed {
        return;
    }
    // One that lasts stays: there is at most one for each node.
    if splits.absences.len() >= ABSENCES_MAX
        && let Some(oldest) = splits.absences.iter().position(|absence| absence.until != Version::MAX)
    {
        splits.absences.remove(oldest);
    }
    let since = if heard.is_some() { heard } else { Version::first_at(turn.now) };
    let awake_since = if is_renewed { clock } else { heard.max(splits.woke) };
    splits.absences.retain(|absence| absence.node != node || absence.until != Version::MAX);
    splits.absences.push_back(Absence { node, since, awake_since, until: Version::MAX });
}

/// Finds out whether this core has stood still.
pub(super) fn tick(turn: &mut Turn<'_>) {
    let is_ignored = planted!(turn.cluster.options, StandstillIgnored);
    let splits = &mut turn.cluster.splits;
    if turn.at >= splits.looked_at + limits::PEER_LEASE_MS && !is_ignored {
        splits.woke = turn.engine.clock();
    }
    splits.looked_at = turn.at;
}

/// Looks at a copy before it is merged.
#[inline]
pub(super) fn judge(turn: &mut Turn<'_>, sender: PeerId, way: Way, incoming: &Replica<'_>) {
    let splits = &mut turn.cluster.splits;
    // A coordinator that has met this core again has read it before it wrote.
    if way == Way::Written && incoming.version > splits.contact(sender).met {
        return;
    }
    if splits.absences.iter().any(|absence| absence.spans(incoming.version)) {
        judge_spanned(turn, sender, way, incoming);
    }
}

fn judge_spanned(turn: &mut Turn<'_>, sender: PeerId, way: Way, incoming: &Replica<'_>) {
    let (key, theirs, mark) = (&incoming.key, incoming.version, mark_of(incoming));
    let here = turn.engine.copy_of(key, turn.now).map(|here| (here.version, here.tombstone, cas_of(&here)));
    let Some((ours, is_deleted, own_cas)) = here else { return turn.cluster.splits.note_judged(mark) };
    let is_judged = turn.cluster.splits.judged.contains(&mark);
    if is_judged || ours == theirs || (is_deleted && incoming.tombstone) {
        return;
    }
    // A write of this core that is still under way has not lost: it is executed again on the newer version.
    let is_redone = way == Way::Fetched && theirs > ours && !turn.cluster.operations.executed(key.whole_hash()).is_empty();
    let is_conflict = !is_redone && turn.engine.may_have_given(ours) && are_apart(turn, (sender, way), key.hash, ours, theirs);
    if is_conflict || theirs > ours {
        turn.cluster.splits.note_judged(mark);
    }
    if !is_conflict {
        return;
    }
    let (cas, is_gone) = if ours > theirs { (own_cas, is_deleted) } else { (cas_of(incoming), incoming.tombstone) };
    let (place, name) = crate::key::database_of(key.bytes);
    let (node, unix_ms) = (turn.cluster.view.id_of(sender).as_str().into(), turn.now.unix_ms);
    let splits = &mut turn.cluster.splits;
    splits.report.note(Conflict { place, name: name.into(), node, unix_ms, has_won: ours > theirs });
    if !is_gone && splits.report.reloads(place) && !splits.add_reload(key.bytes, cas) {
        splits.report.note_reload(false);
    }
}

/// Whether this core and another node gave these versions while they could not reach each other.
fn are_apart(turn: &Turn<'_>, (sender, way): (PeerId, Way), hash: u64, ours: Version, theirs: Version) -> bool {
    let splits = &turn.cluster.splits;
    let mut spanning = splits.absences.iter().filter(|absence| absence.spans_own(ours) && absence.spans(theirs));
    let of_sender = spanning.clone().find(|absence| absence.node == sender);
    if theirs > ours {
        // A node of this side may pass the other side's version on before that side has replayed it.
        let was_near = || splits.absences.iter().all(|absence| absence.node != sender || absence.until < ours);
        return of_sender.is_some() || (way != Way::Written && ours > splits.woke && spanning.next().is_some() && was_near());
    }
    // The sender may hold an earlier write of this node. Two nodes may have the same bits, but nobody replays what it got from here.
    let is_foreign = !turn.engine.may_have_given(theirs) || way == Way::Replayed;
    let first = turn.cluster.view.ranking(turn.bucket_of(hash)).find(|node| [turn.me(), sender].contains(node));
    of_sender.is_some() && is_foreign && first == Some(turn.me())
}

/// Two cores may give one version to different keys.
fn mark_of(replica: &Replica<'_>) -> u64 {
    replica.key.whole_hash() ^ replica.version.bits()
}

fn cas_of(replica: &Replica<'_>) -> u64 {
    replica.cas_override.unwrap_or(replica.version.bits())
}

/// How far the clocks of two cores that hear each other may differ, and by how much their links come back one after the other.
const CLOCK_SLACK_MS: u64 = 2000;
/// Absences that have ended and are remembered: a replay may take minutes, in which links come and go.
const ABSENCES_MAX: usize = 64;
/// Copies that are remembered as judged: 1 MiB. Beyond, a key may count twice.
const JUDGED_MAX: usize = 100_000;
/// Memory for keys that wait for their delete.
const RELOAD_BYTES_MAX: usize = 4 << 20;
const RELOAD_ENTRY_BYTES: usize = 40;
