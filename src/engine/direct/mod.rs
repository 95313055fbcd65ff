//! Direct reads: other cores answer gets from this shard's memory, without a lock and without a message.
//!
//! ```text
//!   a command closes the stripes of what it changes --> its end --> durable, and copied to the other owners --> they open again
//!   a flush, a deleted record, lent keys, a change of the ring      close the gate: all reads go to the owner
//! ```
//!
//! Index and log close a stripe before each write that could change a read's answer, and only the runtime opens stripes, between two commands.
//! So no read sees the inside of a transaction or a script, nor a write that could still vanish, and a forgotten opening costs only speed.
//! The count of a use changes no answer, with any mixture of the old and the new bytes, so it closes nothing.
//!
//! Lives here: when stripes and gate open, and the uses that readers report. In reading order: `seqlock`, `exposed`, `reader`, `uses`;
//! `loans` lets other threads write too.
//! Not here: the choice between a read and a message (`runtime::connection::direct`).
//! Counters by bucket follow MICA (Lim et al., NSDI 2014).

use std::sync::Arc;

use arrayvec::ArrayVec;

use super::Engine;
use crate::key::Key;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::time::{Monotonic, Timestamp};
use crate::version::Version;

mod exposed;
mod loans;
mod mistakes;
mod reader;
mod seqlock;
#[cfg(test)]
mod tests;
mod uses;

pub(crate) use exposed::{Exposed, Misses};
use exposed::{Rules, StripeSet};
pub(crate) use loans::LoanStart;
pub use mistakes::DirectMistake;
pub(crate) use reader::{Attempt, Lookup, Reader, Standpoint, guess_copied_bytes, prefetch_line};
use uses::Read;

/// The writer's state of a shard that other cores read.
pub(super) struct Direct {
    exposed: Arc<Exposed>,
    /// Nothing waits for a disk or for other nodes: a stripe may open as soon as its command has ended.
    is_prompt: bool,
    /// Stripes wait in two groups, so that a steady stream of writes does not keep the earliest ones closed.
    older: Waiting,
    newer: Waiting,
    /// The gate stays closed up to here.
    gate_until: Progress,
    owner: loans::Owner,
}

/// Closed stripes, and the last write that they wait for.
#[derive(Clone, Copy)]
struct Waiting {
    stripes: StripeSet,
    until: Progress,
}

/// A point in the order of a shard's writes.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// In the journal; 0 unless answers wait for the disk.
    position: u64,
    /// Among the writes that are copied to other nodes; none on a standalone node.
    version: Version,
}

/// The conditions under which a core of a ring answers reads alone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingState {
    /// The stamp of its view.
    pub view: u32,
    /// Until then no other node has anything newer; long ago if one may have.
    pub lease_end: Monotonic,
    /// Until then it has the leases of all peers, and takes none for away.
    pub peers_up_until: Monotonic,
    /// Writes up to this version have reached their copies.
    pub committed: Version,
    /// Whether another node may have a key that this one lacks.
    pub misses: Misses,
}

impl Engine {
    /// Lets other cores read this shard from the next `publish` on.
    pub(crate) fn expose(&mut self) -> Arc<Exposed> {
        let exposed = Arc::new(Exposed::new(self.arena.clone(), self.index.view(), self.index.hasher(), self.upstream_rules()));
        self.index.expose(&exposed);
        self.log.expose(&exposed);
        let (older, newer, gate_until, owner) = (Waiting::NONE, Waiting::NONE, Progress::default(), Default::default());
        self.direct = Some(Box::new(Direct { exposed: exposed.clone(), is_prompt: false, older, newer, gate_until, owner }));
        exposed
    }

    /// Sends all readers to the owner until the next `publish`.
    pub(crate) fn close_gate(&mut self) {
        if let Some(direct) = &mut self.direct {
            if !DirectMistake::GateNotClosed.is_planted() {
                direct.exposed.close_gate();
            }
            direct.is_prompt = false;
        }
    }

    /// Shows readers what has become safe. Between two commands, and before anything leaves the core that tells of a change in `ring`.
    pub(crate) fn publish(&mut self, ring: Option<RingState>) {
        let rules = Rules {
            fence: self.fence,
            tagged_fence: self.tagged_fence(),
            flush_at: self.planned,
            view: ring.map(|ring| ring.view),
            misses: ring.map_or(Misses::Known, |ring| ring.misses),
        };
        let (holds_answers, may_open) = (self.holds_answers(), self.lent.is_empty());
        let written = Progress {
            position: if holds_answers { self.journal_position() } else { 0 },
            version: ring.map_or(Version::NONE, |_| self.last_version),
        };
        let safe = Progress {
            position: if holds_answers { self.durable_position() } else { u64::MAX },
            version: ring.map_or(Version::MAX, |ring| ring.committed),
        };
        let Some(direct) = &mut self.direct else { return };
        direct.exposed.set_lease_end(ring.map_or(Monotonic::LONG_AGO, |ring| ring.lease_end));
        direct.exposed.set_peers_up_until(ring.map_or(Monotonic::LONG_AGO, |ring| ring.peers_up_until));
        direct.exposed.set_rules(rules);
        if !may_open {
            direct.exposed.close_gate();
        }
        direct.open_safe(written, safe);
        if direct.exposed.take_closed_gate() {
            direct.gate_until = written;
        }
        if may_open && safe.has_reached(direct.gate_until) {
            direct.exposed.gate().open();
        }
        direct.is_prompt = may_open && !holds_answers && ring.is_none();
    }

    /// The cheap part of `publish`, for a standalone node whose answers wait for no disk. Between two commands. A write shows only
    /// after its events are sent, because the events of a reader's next write must follow them.
    #[inline]
    pub(crate) fn publish_writes(&mut self) {
        if let Some(direct) = &self.direct
            && direct.exposed.has_closed()
            && direct.is_prompt
            && self.lent.is_empty()
            && !self.listeners.has_events()
        {
            direct.exposed.open_closed();
        }
    }

    /// Whether a core of a ring has tried to read here since the last call.
    pub(crate) fn take_was_read(&self) -> bool {
        self.direct.as_ref().is_some_and(|direct| direct.exposed.take_was_read())
    }

    /// Counts the uses that readers have reported. Before the commands that may have been sent after those reads.
    #[inline]
    pub(crate) fn count_uses(&mut self, now: Timestamp) {
        if self.direct.as_ref().is_some_and(|direct| !direct.exposed.uses.is_empty()) {
            self.count_all_uses(now);
        }
    }

    /// As `count_uses`, before a plain request of another core. Uses of other keys wait until they fill a batch, whose cache misses overlap.
    #[inline]
    pub(crate) fn count_uses_before(&mut self, key: &Key<'_>, now: Timestamp) {
        if self.direct.as_ref().is_some_and(|direct| direct.exposed.uses.has_count_or(BATCH_COMMANDS_MAX, self.index.hash(key)))
        {
            self.count_all_uses(now);
        }
    }

    #[inline(never)]
    fn count_all_uses(&mut self, now: Timestamp) {
        let Self { direct: Some(direct), index, log, queue_size, .. } = self else { return };
        let mut reads = direct.exposed.uses.drain();
        loop {
            let batch: ArrayVec<Read, BATCH_COMMANDS_MAX> = reads.by_ref().take(BATCH_COMMANDS_MAX).collect();
            if batch.len() > 1 {
                batch.iter().for_each(|read| index.prefetch(&index.start_probe(read.hash())));
                batch
                    .iter()
                    .filter_map(|read| index.first_match(read.hash()))
                    .for_each(|(_, slot)| log.prefetch(slot.location()));
            }
            for &read in batch.iter().filter(|_| !DirectMistake::UsesLost.is_planted()) {
                match read {
                    Read::Missed(hash) => queue_size.note_miss(index, hash),
                    Read::Found(hash) => {
                        let Some((place, slot)) = index.first_match(hash) else { continue };
                        index.touch(place, true);
                        log.note_use(slot.location(), now.seconds());
                    }
                }
            }
            if !batch.is_full() {
                break;
            }
        }
    }
}

impl Direct {
    /// Opens the stripes whose writes are `safe`. Those that were closed since the last call wait for `written`.
    fn open_safe(&mut self, written: Progress, safe: Progress) {
        if self.exposed.has_closed() {
            self.exposed.take_closed(&mut self.newer.stripes);
            self.newer.until = written;
        }
        while !(self.older.stripes.is_empty() && self.newer.stripes.is_empty()) && safe.has_reached(self.older.until) {
            self.exposed.open_stripes(&self.older.stripes, &self.newer.stripes);
            self.older = std::mem::replace(&mut self.newer, Waiting::NONE);
        }
    }
}

impl Drop for Direct {
    fn drop(&mut self) {
        self.exposed.close_gate();
    }
}

impl Waiting {
    const NONE: Self = Self { stripes: StripeSet::EMPTY, until: Progress { position: 0, version: Version::NONE } };
}

impl Progress {
    fn has_reached(self, other: Self) -> bool {
        (self.position >= other.position && self.version >= other.version) || DirectMistake::OpenedEarly.is_planted()
    }
}
