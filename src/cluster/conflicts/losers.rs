//! Finds the loser of a verdict and queues it, with `--conflicts keep`. Every loser ends in one of two counts: kept, or not kept.
//!
//! ```text
//!   this core's write has lost:      its item, or the value that was set aside  -->  queue
//!   the stand-in's write has lost:   wanted, until the stand-in has sent it     -->  queue
//!   a delete has lost:               its version is all there is                -->  queue
//! ```
//!
//! Lives here: this choice, and the queue. Not here: the verdict (`conflicts`), values that wait for it (`replaced`), emptying the
//! queue (`delivery`).

use std::collections::{BTreeMap, HashMap};

use super::report::Loss;
use super::runs::Written;
use super::upgrades::lacks_losers;
use super::waiting::WaitingLoser;
use crate::call::losers;
use crate::cluster::Turn;
use crate::cluster::view::PeerId;
use crate::key::{Key, database_of};
use crate::time::Monotonic;
use crate::version::Version;

/// The losers that one core passes on, or waits for.
#[derive(Default)]
pub(super) struct Losers {
    /// By their serial numbers.
    pub queue: BTreeMap<u64, Passing>,
    serial: u64,
    /// The serial number at which the next tick goes on.
    pub next: u64,
    /// The memory of the queue, and the part of it that the losers' own bytes take.
    bytes: usize,
    pub value_bytes: usize,
    /// The writes that stand-ins were asked for, each with the time of its verdict.
    pub wanted: HashMap<(Box<[u8]>, Version), Monotonic, ahash::RandomState>,
    pub swept_at: Monotonic,
}

/// A loser on its way.
pub(super) struct Passing {
    pub key: Box<[u8]>,
    pub version: Version,
    /// Empty if the value is gone, which only its judge is told.
    pub loser: WaitingLoser,
    /// The node that has asked for it, and counts its loss.
    pub judge: Option<PeerId>,
    pub is_under_way: bool,
    pub since: Monotonic,
}

impl Losers {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.wanted.is_empty()
    }

    /// Whether a verdict waits for this write of a stand-in.
    pub fn wants(&self, key: &[u8], version: Version) -> bool {
        !self.wanted.is_empty() && self.wanted.contains_key(&(key.into(), version))
    }

    pub fn insert(&mut self, serial: u64, passing: Passing) {
        self.bytes += ENTRY_BYTES + passing.key.len() + passing.loser.memory_bytes();
        self.value_bytes += passing.loser.memory_bytes();
        self.queue.insert(serial, passing);
    }

    pub fn remove(&mut self, serial: u64) -> Option<Passing> {
        let passing = self.queue.remove(&serial)?;
        self.bytes -= ENTRY_BYTES + passing.key.len() + passing.loser.memory_bytes();
        self.value_bytes -= passing.loser.memory_bytes();
        Some(passing)
    }
}

/// Two writes of a key that conflict.
#[derive(Clone, Copy)]
pub(super) struct Verdict {
    pub ours: Written,
    pub theirs: Written,
    /// Our write has lost before, as in a split in three.
    pub was_kept: bool,
}

/// Keeps the loser of a verdict between this core's write and that of `sender`.
pub(super) fn on_verdict(turn: &mut Turn<'_>, sender: PeerId, key: &Key<'_>, Verdict { ours, theirs, was_kept }: Verdict) {
    if ours.version > theirs.version {
        return keep_theirs(turn, sender, key, theirs);
    }
    // This core may have written the key again since the links came back. Its last write has lost in place of the first.
    let (versions, bytes_max) = (ours.version..=theirs.version.previous(), turn.engine.item_bytes_max() as usize);
    let here = turn.engine.header_of(key, turn.now).map_or(Version::NONE, |here| here.version);
    let replaced = &mut turn.cluster.splits.replaced;
    let (version, loser) = match replaced.find(turn.engine, key.bytes, versions.clone()) {
        Some(found) => found,
        None if versions.contains(&here) => {
            (here, turn.engine.copy_of(key, turn.now).and_then(|here| losers::encode(&here, bytes_max)))
        }
        // The better ranked of the other two nodes judges their writes.
        None if was_kept => return,
        None if ours.is_deleted => (ours.version, Some(losers::encode_delete(ours.version))),
        // No copy has replaced this core's write, so the later version here has built on it, and has won.
        None if here > theirs.version && !replaced.has_gaps => return keep_theirs(turn, sender, key, theirs),
        None => (ours.version, None),
    };
    turn.cluster.splits.replaced.end_judgement(key.bytes, version);
    keep(turn, key.bytes, version, loser);
}

fn keep_theirs(turn: &mut Turn<'_>, sender: PeerId, key: &Key<'_>, theirs: Written) {
    if theirs.is_deleted {
        keep(turn, key.bytes, theirs.version, Some(losers::encode_delete(theirs.version)));
    } else if lacks_losers(turn, sender) {
        note_loss(turn, key.bytes, Loss::OlderRelease);
    } else if turn.cluster.splits.losers.wanted.len() >= super::KEYS_MAX {
        note_loss(turn, key.bytes, Loss::NoMemory);
    } else {
        turn.cluster.splits.losers.wanted.insert((key.bytes.into(), theirs.version), turn.at);
    }
}

/// Queues a loser for its coordinator, or counts its loss.
pub(super) fn keep(turn: &mut Turn<'_>, key: &[u8], version: Version, loser: Option<Vec<u8>>) {
    match loser {
        None => note_loss(turn, key, Loss::Gone),
        Some(_) if !has_room(turn) => note_loss(turn, key, Loss::NoMemory),
        Some(loser) => push(turn, key, version, loser, None),
    }
}

pub(super) fn has_room(turn: &Turn<'_>) -> bool {
    turn.cluster.splits.losers.bytes < turn.engine.losers_bytes_max()
}

pub(super) fn push(turn: &mut Turn<'_>, key: &[u8], version: Version, loser: Vec<u8>, judge: Option<PeerId>) {
    let losers = &mut turn.cluster.splits.losers;
    let loser = WaitingLoser::new(turn.engine, loser, losers.bytes);
    let passing = Passing { key: key.into(), version, loser, judge, is_under_way: false, since: turn.at };
    losers.serial += 1;
    losers.insert(losers.serial, passing);
}

/// Counts and logs that a loser of this stored key is not kept.
pub(super) fn note_loss(turn: &Turn<'_>, key: &[u8], loss: Loss) {
    turn.cluster.splits.report.note_not_kept(database_of(key).1, loss, turn.now.unix_ms);
}

/// Memory of a queued loser beside its key and value.
const ENTRY_BYTES: usize = 120;
