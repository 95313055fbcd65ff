//! All that a shard holds as records, slice by slice: for a snapshot, a warm restart, or the beginning of a new log.
//!
//! ```text
//!   | notes of the ring | items and structures .. | fences |       the fences last: a flush during the walk covers what was written before it
//! ```
//!
//! Lives here: this order. Not here: the walks (`engine::disk`), files (`disk`).

use super::records::record;
use crate::disk::Record;
use crate::engine::{ColdStep, Copier, Noted, Pass, Pour, Target};
use crate::shard::Shard;
use crate::time::{Monotonic, Timestamp};
use crate::version::Version;

/// A walk that yields the records of a shard. A shard has one at a time, beside that of its log.
pub struct Saver {
    /// `None` when all items were met.
    way: Option<Way>,
    copier: Copier,
    has_begun: bool,
    /// Unsaved writes are still to be yielded. A snapshot has none: a start would write them over newer ones.
    has_unsaved: bool,
    is_waiting: bool,
    has_failed: bool,
    /// The stored keys whose values on flash are damaged, and left out.
    damaged_keys: Vec<Box<[u8]>>,
}

enum Way {
    Pass(Pass),
    Pour(Box<Pour>),
}

impl Saver {
    /// A walk between requests. It yields every key that is there all the time, as it is at some moment of the walk.
    /// Values on flash are yielded whole, so the caller must run the tier's I/O and ticks between the steps.
    pub fn snapshot(shard: &mut Shard) -> Self {
        Self::new(shard, Way::Pass(Pass::new(Version::MAX)), Target::Snapshot)
    }

    /// A walk that empties a shard which serves no more, and frees its memory as it goes. Values on flash stay there.
    pub fn pouring(shard: &mut Shard) -> Self {
        let pour = Pour::new(&mut shard.engine);
        Self::new(shard, Way::Pour(Box::new(pour)), Target::Snapshot)
    }

    /// A walk over the items that the journal will not write from now on.
    pub(super) fn for_log(shard: &mut Shard) -> Self {
        Self::new(shard, Way::Pass(Pass::new(shard.engine.clock())), Target::Log)
    }

    fn new(shard: &mut Shard, way: Way, target: Target) -> Self {
        shard.engine.end_copy(target);
        let has_unsaved = matches!((&way, target), (Way::Pour(_), _) | (_, Target::Log));
        Self {
            way: Some(way),
            copier: Copier::new(target),
            has_begun: false,
            has_unsaved,
            is_waiting: false,
            has_failed: false,
            damaged_keys: Vec::new(),
        }
    }

    /// Yields about `bytes` of records; none while the next structure is lent, or the next values are being read from flash.
    /// True when these were the last ones.
    pub fn step(&mut self, shard: &mut Shard, now: Timestamp, bytes: usize, put: &mut dyn FnMut(Record<'_>)) -> bool {
        let put = &mut |noted: Noted<'_>| put(record(noted));
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(mut turn) = shard.turn(now, Monotonic::LONG_AGO)
        {
            turn.save_notes(&mut |bytes| put(Noted::Ring(bytes)));
        }
        if std::mem::take(&mut self.has_unsaved) {
            shard.engine.save_unsaved(&mut |bytes| put(Noted::Unsaved(bytes)));
        }
        let (engine, copier, mut done_bytes) = (&mut shard.engine, &mut self.copier, 0);
        self.is_waiting = false;
        while done_bytes <= bytes && !self.has_failed {
            if !copier.is_empty() {
                let Some(copied_bytes) = copier.step(engine, put) else { break };
                done_bytes += copied_bytes;
                continue;
            }
            match engine.save_cold(copier, now, put) {
                ColdStep::Saved(saved_bytes) => {
                    done_bytes += saved_bytes;
                    continue;
                }
                ColdStep::Waiting(count) => self.is_waiting = count >= if self.way.is_some() { READS_MAX } else { 1 },
                ColdStep::Damaged(key) if self.damaged_keys.len() < DAMAGED_KEYS_MAX => {
                    self.damaged_keys.push(key);
                    continue;
                }
                ColdStep::Damaged(_) | ColdStep::Unreadable => self.has_failed = true,
            }
            let walked = match &mut self.way {
                _ if self.is_waiting || self.has_failed => break,
                Some(Way::Pass(pass)) => pass.step(engine, now, copier, put),
                Some(Way::Pour(pour)) => pour.step(engine, now, copier, put),
                None => {
                    engine.save_fences(put);
                    return true;
                }
            };
            match walked {
                Some(walked_bytes) => done_bytes += walked_bytes,
                None => self.way = None,
            }
        }
        false
    }

    /// Whether the last step has stopped for reads of the flash tier.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Takes the stored keys that the snapshot has left out, because their values on flash are damaged.
    pub(crate) fn take_damaged_keys(&mut self) -> Vec<Box<[u8]>> {
        std::mem::take(&mut self.damaged_keys)
    }

    /// Whether values that may not be evicted could not be read from flash, or many are damaged. The snapshot then never ends:
    /// abandon it.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Ends a snapshot before its end.
    pub fn abandon(self, shard: &mut Shard) {
        shard.engine.end_copy(Target::Snapshot);
    }
}

/// Cold values that a snapshot awaits at once.
const READS_MAX: usize = 64;
/// With more damaged values on one core a snapshot fails, because it would replace one that may still have them.
const DAMAGED_KEYS_MAX: usize = 1000;
