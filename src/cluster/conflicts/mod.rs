//! Keys that were written on both sides of a split.
//!
//! ```text
//!   N, ranks first:   |----- absence of S -----|          own version of k in this absence,     -->  a conflict
//!                          writes k                   +-> and neither write built on the other
//!   S, stands in:     |----- absence of N -----|      |
//!                          writes k, notes a run -----+
//! ```
//!
//! One node coordinates a key, so two writes conflict only if one of them was made in the place of an absent node. The stand-in tells that
//! node of its writes, whatever has become of their items, and that node judges. It notes nothing when it writes: a version tells by its
//! lowest bits whether this node gave it, and is remembered only when a copy of its key comes. A core that stood still was not split from
//! anybody.
//!
//! Lives here: the verdict. Not here: times without a link (`absences`), a stand-in's writes (`runs`), both after a restart (`restored`), deleted records (`records`), counts and names (`report`), the
//! delete that may follow (`reload`), which version wins (`engine::replication`). With `--conflicts keep`, `replaced` holds a write until
//! its verdict, `losers` queues a loser, `delivery` brings it to its coordinator, `store` writes it there, `held` counts it,
//! `waiting` has its bytes meanwhile, `commands` serves its readers, and `upgrades` looks after nodes of older releases.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use self::absences::{Absence, Absences, Clocks};
use self::held::Held;
use self::losers::{Losers, Verdict};
use self::own_writes::{OwnWrite, own_write, written};
use self::replaced::Replaced;
use self::runs::{Run, Runs};
use self::upgrades::Upgrades;
use super::links::LinkId;
use super::mistakes::planted;
use super::view::PeerId;
use super::{Cluster, PeerRequest, Turn};
use crate::buffer::Buffer;
use crate::command::{Replica, Value};
use crate::key::Key;
use crate::peer::frame::{self, Frame, FrameError, Kind};
use crate::version::Version;

mod absences;
pub(super) mod commands;
pub(super) mod delivery;
mod held;
mod losers;
mod own_writes;
mod records;
pub(super) mod reload;
mod replaced;
mod report;
mod restored;
mod runs;
mod store;
mod upgrades;
mod waiting;

pub(crate) use self::report::Conflict;
pub use self::report::Conflicts;
pub(super) use self::restored::on_restored;
pub(super) use self::runs::on_runs_answer;
pub(super) use self::upgrades::is_last_holder;

/// One core's state for network splits.
#[derive(Default)]
pub(super) struct Splits {
    pub report: Arc<Conflicts>,
    absences: Absences,
    runs: Runs,
    /// The clock when this core last went on after it had stood still.
    woke: Version,
    /// Writes of this core in an absence that a copy or a later write may have replaced, by the whole hash of the key.
    own: HashMap<u64, OwnWrite, ahash::RandomState>,
    /// The latest version of another node that this core has taken, in an absence or with its own bits, by the whole hash of the key.
    taken: HashMap<u64, Version, ahash::RandomState>,
    /// Keys to be deleted, each with the CAS of its winner.
    reloads: VecDeque<(Box<[u8]>, u64)>,
    reload_bytes: usize,
    replaced: Replaced,
    losers: Losers,
    held: Held,
    upgrades: Upgrades,
}

impl Splits {
    /// Whether runs, deletes or losers wait to be sent.
    pub fn is_busy(&self) -> bool {
        !self.reloads.is_empty() || !self.runs.is_empty() || !self.losers.is_empty() || self.upgrades.is_walking()
    }

    /// The next key to be deleted, with the CAS that it must still have.
    pub fn next_reload(&mut self) -> Option<(Box<[u8]>, u64)> {
        self.reloads.pop_front().inspect(|(key, _)| self.reload_bytes -= key.len() + RELOAD_ENTRY_BYTES)
    }

    /// Has the winner of a conflict reloaded, if its database asks for that. If too many wait, it counts as not reloaded.
    fn reload(&mut self, key: &[u8], winner: runs::Written) {
        if winner.is_deleted || !self.report.reloads(crate::key::database_of(key).0) {
            return;
        }
        if self.reload_bytes >= RELOAD_BYTES_MAX {
            return self.report.note_reload(false);
        }
        self.reload_bytes += key.len() + RELOAD_ENTRY_BYTES;
        self.reloads.push_back((key.into(), winner.cas));
    }

    /// Keeps a write, unless an earlier one conflicts with more: it knew less of other nodes, or more of them were absent. An absence that
    /// has begun since outdates the earlier one.
    fn remember(&mut self, key_hash: u64, write: OwnWrite) {
        let has_only = |one: &OwnWrite, other: &OwnWrite| {
            self.absences
                .iter()
                .any(|absence| absence.spans_own(one.written.version) && !absence.spans_own(other.written.version))
        };
        let is_superseded = |before: &OwnWrite| {
            let says_as_much = before.base == write.base && !has_only(before, &write);
            before.written != write.written && (says_as_much || has_only(&write, before))
        };
        match self.own.get(&key_hash).map(is_superseded) {
            Some(false) => {}
            None if self.own.len() >= KEYS_MAX => self.report.note_unchecked(),
            _ => _ = self.own.insert(key_hash, write),
        }
    }
}

/// A response has come with this clock, which was observed.
#[inline]
pub(super) fn on_response(turn: &mut Turn<'_>, link: LinkId, theirs: Version) {
    turn.cluster.splits.absences.hear(link, Clocks { own: turn.engine.clock(), theirs }, turn.at);
}

/// A link is lost, or could not be made.
pub(super) fn on_link_lost(turn: &mut Turn<'_>, link: LinkId) {
    let is_renewed = planted!(turn.cluster.options, AbsenceRenewed);
    let Cluster { view, links, splits, .. } = &mut *turn.cluster;
    let node = links.link(link).node;
    if !view.has(node) || links.overlapping(node).all(|other| other != link) {
        return;
    }
    if is_renewed && splits.absences.is_absent(link) {
        splits.absences.forget(turn.at, |other| other != link);
        splits.woke = turn.engine.clock();
    }
    splits.absences.begin(link, splits.woke);
}

/// The number of a node's cores has become known. Until now its first link has stood for all of them.
pub(super) fn on_cores_known(turn: &mut Turn<'_>, node: PeerId) {
    let buckets = turn.buckets();
    let Cluster { links, splits, .. } = &mut *turn.cluster;
    let Some(&first) = links.of_node(node).first() else { return };
    links.overlapping(node).for_each(|link| splits.absences.inherit(first, link));
    splits.runs.sort(first, |hash| links.link_of(node, hash, buckets));
}

/// Sends runs, and forgets what is old.
pub(super) fn tick(turn: &mut Turn<'_>) {
    runs::tick(turn);
    records::tick(turn);
    held::tick(turn);
    upgrades::tick(turn);
    let Cluster { view, links, splits, .. } = &mut *turn.cluster;
    if splits.absences.is_empty() {
        return;
    }
    splits.absences.forget(turn.at, |link| {
        let node = links.link(link).node;
        view.has(node) && links.overlapping(node).any(|other| other == link)
    });
    if splits.absences.is_empty() {
        (splits.own, splits.taken, splits.replaced) = Default::default();
    }
    splits.replaced.sweep(turn.at, !splits.runs.is_empty());
}

/// This core has not run for as long as a lease lasts.
pub(super) fn on_standstill(turn: &mut Turn<'_>) {
    if !planted!(turn.cluster.options, StandstillIgnored) {
        turn.cluster.splits.woke = turn.engine.clock();
    }
}

/// Whether this core may be standing in for another one.
#[inline]
pub(super) fn may_stand_in(turn: &Turn<'_>) -> bool {
    turn.cluster.splits.absences.has_lasting()
}

/// The version that a write of a key would replace; `None` if this core is its first owner, and so stands in for nobody.
pub(super) fn base_of(turn: &mut Turn<'_>, key: &Key<'_>) -> Option<Version> {
    let stands_in = turn.owners(turn.bucket_of(key.hash)).first() != Some(&turn.me());
    stands_in.then(|| turn.engine.header_of(key, turn.now).map_or(Version::NONE, |here| here.version))
}

/// This core has written a key over `base`: the absent nodes that rank before it are to hear of that.
pub(super) fn on_written(turn: &mut Turn<'_>, key: &Key<'_>, base: Version) {
    let last = turn.engine.header_of(key, turn.now).map(|here| written(&here));
    let Some(last) = last.filter(|_| !crate::key::losers::is_key(key.bytes)) else { return };
    let (bucket, buckets) = (turn.bucket_of(key.hash), turn.buckets());
    let Cluster { cache, view, links, splits, options, .. } = &mut *turn.cluster;
    for node in view.cached_ranking(cache, bucket).take_while(|&node| node != view.me) {
        let link = links.link_of(node, key.hash, buckets);
        if splits.absences.is_absent(link) && !splits.runs.add(link, key, (base, last), options.handoff_bytes_max / 4) {
            splits.report.note_unchecked();
        }
    }
}

/// A copy is about to be merged. After an absence, this core writes a key that others have written only when it has seen their copy. So
/// its own write is remembered before anything replaces it.
#[inline]
pub(super) fn on_copy(turn: &mut Turn<'_>, sender: PeerId, incoming: &Replica<'_>) {
    if !turn.cluster.splits.absences.is_empty() {
        on_copy_after_absence(turn, sender, incoming);
    }
}

fn on_copy_after_absence(turn: &mut Turn<'_>, sender: PeerId, incoming: &Replica<'_>) {
    let key = &incoming.key;
    // Most copies come from the first owner, for which nobody stands in while it is there.
    if turn.owners(turn.bucket_of(key.hash)).first() == Some(&sender) {
        return replaced::set_aside(turn, key, incoming.version);
    }
    let here = records::last_write(turn, key);
    let own = here.and_then(|here| own_write(turn, key, here));
    if let Some(own) = own {
        turn.cluster.splits.remember(key.whole_hash(), own);
    }
    replaced::set_aside(turn, key, incoming.version);
    let splits = &mut turn.cluster.splits;
    // Two nodes may have the same bits, and the clock at the end of an absence has observed the other side's versions.
    let matters = splits.absences.has_lasting() || turn.engine.may_have_given(incoming.version);
    if matters && here.is_none_or(|here| here.version < incoming.version) {
        if splits.taken.len() >= KEYS_MAX {
            splits.taken.clear();
        }
        splits.taken.insert(key.whole_hash(), incoming.version);
    }
}

/// The item of a key is about to be removed, because other nodes have it or a newer one.
#[inline]
pub(super) fn on_removal(turn: &mut Turn<'_>, key: &Key<'_>) {
    if !turn.cluster.splits.absences.is_empty() {
        replaced::set_aside(turn, key, Version::MAX);
    }
}

/// Whether a `Versions` has the runs of a stand-in.
pub(super) fn has_runs(frame: &Frame<'_>) -> bool {
    frame.head.flags & runs::RUNS != 0
}

/// Another node tells what it has written in the place of this one.
pub(super) fn serve(turn: &mut Turn<'_>, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
    let (mut list, mut wanted) = (frame.list()?, Vec::new());
    while let Some((key, run)) = Run::read(&mut list, turn.horizon())? {
        if let Some(sender) = from.node.filter(|_| turn.routes.core_of(key.hash) == turn.core) {
            judge(turn, sender, &key, run);
            if turn.cluster.splits.losers.wants(key.bytes, run.last.version) {
                frame::write_version_of(key.bytes, run.last.version, &mut wanted);
            }
        }
    }
    frame::write(output, (Kind::Differ, 0, 0, from.id), turn.stamp(), Value::Bytes(&wanted), |_| {});
    Ok(())
}

/// Counts a key if this core has written it too, apart from the sender of a run.
fn judge(turn: &mut Turn<'_>, sender: PeerId, key: &Key<'_>, run: Run) {
    let here = records::last_write(turn, key);
    let current = here.and_then(|here| own_write(turn, key, here));
    let (link, theirs) = (turn.cluster.links.link_of(sender, key.hash, turn.buckets()), run.last);
    let splits = &mut turn.cluster.splits;
    let remembered = splits.own.get(&key.whole_hash()).copied();
    if remembered.is_some_and(|own| own.counted == theirs.version) {
        return;
    }
    let conflicts = |own: &OwnWrite| {
        let ours = own.written.version;
        let has_both = |absence: &Absence| absence.spans_own(ours) && absence.meets_theirs(run.first, theirs.version);
        let are_unordered = run.base < ours && own.base < run.first && ours != theirs.version;
        are_unordered && splits.absences.iter().any(|absence| absence.link == link && has_both(absence))
    };
    let Some(own) = current.into_iter().chain(remembered).find(conflicts) else { return };
    if own.written.is_deleted && theirs.is_deleted {
        return;
    }
    if remembered.is_some() || splits.own.len() < KEYS_MAX {
        splits.own.insert(key.whole_hash(), OwnWrite { counted: theirs.version, ..own });
    }
    let has_won = own.written.version > theirs.version;
    let (winner, (place, name)) = (if has_won { own.written } else { theirs }, crate::key::database_of(key.bytes));
    let (node, unix_ms) = (turn.cluster.view.id_of(sender).as_str().into(), turn.now.unix_ms);
    splits.report.note(Conflict { place, name: name.into(), node, unix_ms, has_won });
    splits.reload(key.bytes, winner);
    if splits.report.keeps(place) {
        // The lookup above may have found that the item's record is deleted.
        records::tick(turn);
        let was_kept = remembered.is_some_and(|before| before.written == own.written && before.counted > own.written.version);
        losers::on_verdict(turn, sender, key, Verdict { ours: own.written, theirs, was_kept });
    }
}

/// Keys of which a write is remembered, and keys of which a copy is: 8 MiB together.
const KEYS_MAX: usize = 100_000;
/// Memory for keys that wait for their delete.
const RELOAD_BYTES_MAX: usize = 4 << 20;
const RELOAD_ENTRY_BYTES: usize = 40;
