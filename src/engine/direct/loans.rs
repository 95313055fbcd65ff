//! Lets other threads execute commands on this engine while its owner is in the kernel.
//!
//! | a command leaves | the owner |
//! |---|---|
//! | entries for the log | logs them at its next tick, and is woken only if no tick is armed |
//! | dead memory, where writes may be refused | is awaited by a core that would refuse a write |
//! | an eviction to continue, a read of flash, news | is woken |
//!
//! Lives here: which engines are offered, which commands are brief, and the work that a loan leaves. Not here: the loan itself
//! (`runtime::mesh::visits`).

use crate::command::{Call, Command, Verb};
use crate::engine::Engine;
use crate::key::{Key, KeyScratch};

/// The facts that the owner and its borrowers tell each other.
#[derive(Default)]
pub(super) struct Owner {
    /// The owner takes a turn within one tick of its log.
    has_log_tick: bool,
    /// A loan since the owner's last turn has left work. The wake-up alone would miss an owner that is about to sleep.
    has_left_work: bool,
}

/// The engine's counts at the start of a loan.
#[derive(Clone, Copy)]
pub(crate) struct LoanStart {
    journal_position: u64,
    changes_count: u64,
}

/// Methods for the owner.
impl Engine {
    /// Whether other threads may use this engine: no reply waits for a disk or a ring. Keys of upstreams stay with the owner.
    pub(crate) fn may_be_offered(&self) -> bool {
        self.options.replication.is_none()
            && !(self.holds_answers() || self.near.is_on() || self.has_jobs_apart)
            && self.evictions.is_none()
    }

    /// Records whether the tick of the log is armed.
    pub(crate) fn set_log_tick(&mut self, is_armed: bool) {
        self.direct.iter_mut().for_each(|direct| direct.owner.has_log_tick = is_armed);
    }

    /// Whether a borrower has left work for a turn.
    #[inline]
    pub(crate) fn has_left_work(&self) -> bool {
        self.direct.as_ref().is_some_and(|direct| direct.owner.has_left_work)
    }

    /// Records that a turn begins, which does that work.
    #[inline]
    pub(crate) fn take_left_work(&mut self) {
        self.direct.iter_mut().for_each(|direct| direct.owner.has_left_work = false);
    }
}

/// Methods for a borrower.
impl Engine {
    /// Whether another core may use this engine now. It may not while keys are locked, or the whole node.
    #[inline]
    pub(crate) fn may_be_borrowed(&self) -> bool {
        self.direct.as_ref().is_some_and(|direct| direct.is_prompt)
    }

    #[inline]
    pub(crate) fn begin_loan(&self) -> LoanStart {
        LoanStart { journal_position: self.journal_position(), changes_count: self.changes_count() }
    }

    /// Whether a command has one key, and ends within microseconds. The owner may be waiting for its engine meanwhile.
    #[inline]
    pub(crate) fn is_brief(&self, command: &Command<'_>) -> bool {
        match &command.verb {
            Verb::Call(call) if call.is_unusual() || call.number == Call::EXEC => false,
            _ if self.key_has_upstream(&command.key) => false,
            Verb::Call(call) if call.is_heavy => self.registry.is_proportional(call.number) && self.touches_little(command),
            _ => true,
        }
    }

    fn touches_little(&self, command: &Command<'_>) -> bool {
        let fits = |key: Key<'_>| self.stored_bytes(&key) + command.value.len() <= BRIEF_BYTES_MAX;
        command.key.decode_into(&mut KeyScratch::new()).is_some_and(fits)
    }

    /// The memory of a key's item; 0 if there is none.
    pub(crate) fn bytes_of_name(&self, name: &[u8], database: u8) -> usize {
        Key::stored_name(name, database, &mut KeyScratch::new()).map_or(0, |key| self.stored_bytes(&key))
    }

    /// The same for a stored key.
    pub(crate) fn stored_bytes(&self, key: &Key<'_>) -> usize {
        let place = self.index.find(self.index.hash(key), |location| self.log.record(location).key() == key.bytes);
        place.map_or(0, |place| self.footprint_bytes(self.index.slot(place).location()))
    }

    /// Keeps an owner that is about to sleep from doing so.
    pub(crate) fn leave_turn(&mut self) {
        self.direct.iter_mut().for_each(|direct| direct.owner.has_left_work = true);
    }

    /// Leaves the rest of a loan's work to the owner. Returns whether the owner must be woken for it.
    #[inline]
    pub(crate) fn end_loan(&mut self, start: LoanStart) -> bool {
        if self.may_refuse && self.changes_count() != start.changes_count {
            self.note_unknown_dead();
        }
        let has_entries = self.journal_position() != start.journal_position;
        let is_urgent = self.has_news() || self.wants_tick() || self.has_lost_unsaved();
        let Some(direct) = &mut self.direct else { return is_urgent };
        let needs_turn = is_urgent || (has_entries && !direct.owner.has_log_tick);
        if needs_turn {
            direct.owner.has_left_work = true;
        }
        needs_turn
    }
}

/// The most bytes of a request and its item together, for a command without the flag `fast`: a few hundred short elements.
const BRIEF_BYTES_MAX: usize = 8 << 10;
