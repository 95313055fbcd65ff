//! Builds a group's state machine from its log, in steps, so that the thread keeps serving while a large group is loaded.
//!
//! ```text
//!   | snapshot | entry | entry | entry | entry |        Raft goes on appending and committing meanwhile
//!                  ^ next              ^ applied
//! ```
//!
//! A follower loads after it has received a snapshot, and a deposed leader if it has uncommitted changes. A leader loads to roll back
//! an aborted request; the group's requests wait for that.
//!
//! Lives here: these loads. Not here: the effect of an entry (`state_machine`), the size of a step (`host`).

use super::codec::is_normal;
use super::group::Group;
use super::host::Host;
use super::jobs::Garbage;
use super::lending::Loan;
use super::log::Store;
use crate::ordered::state_machine::{Applying, Machine};
use crate::peer::frame::FrameError;

/// The reason why a state machine is incomplete. The log keeps its snapshot meanwhile.
pub(in crate::ordered) enum Loading {
    FromLog(Load),
    Lent(Loan),
}

/// A load that is under way.
pub(in crate::ordered) struct Load {
    cursor: Cursor,
    /// During a rollback, the state machine that is being built. The leader's own keeps the sessions and the next entry.
    replacement: Option<Box<Machine>>,
}

/// The snapshot or entry that is applied next.
struct Cursor {
    index: u64,
    applying: Applying,
}

impl Cursor {
    fn at(index: u64) -> Self {
        Self { index, applying: Applying::default() }
    }

    /// Applies about `budget_bytes`, and subtracts them. Returns whether the state machine has reached `last_index`.
    fn advance(
        &mut self,
        machine: &mut Machine,
        store: &Store,
        last_index: u64,
        budget_bytes: &mut usize,
    ) -> Result<bool, FrameError> {
        while self.index <= last_index {
            if *budget_bytes == 0 {
                return Ok(false);
            }
            let data: &[u8] = match self.index == store.snapshot_index() {
                true => &store.snapshot.data,
                false => store.behind(self.index - 1).next().filter(|entry| is_normal(entry)).map_or(&[], |entry| &entry.data),
            };
            let done_bytes = self.applying.done_bytes;
            let is_whole = machine.apply_part(data, &mut self.applying, *budget_bytes)?;
            *budget_bytes = budget_bytes.saturating_sub(self.applying.done_bytes - done_bytes + 1);
            if is_whole {
                *self = Self::at(self.index + 1);
            }
        }
        Ok(true)
    }
}

impl Group {
    pub fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Whether each turn has a step of a load to take.
    pub fn is_reading_log(&self) -> bool {
        matches!(self.loading.as_deref(), Some(Loading::FromLog(_)))
    }

    /// Builds the state machine up to and including `index`, in one step. O(group).
    pub(super) fn load_at_once(&mut self, index: u64, host: &Host) {
        self.restart_machine(host);
        self.advance_load(index, &mut { usize::MAX }, host);
    }

    /// Begins to build the state machine up to `applied`.
    pub(super) fn load(&mut self, host: &mut Host) {
        let mut former = self.restart_machine(host);
        if former.engine.live_bytes() as usize > host.step_bytes {
            host.jobs.discard(Garbage { structures: former.engine.take_structures(), ..Garbage::default() });
        }
        self.continue_load(host);
    }

    pub(super) fn roll_back_if_spoiled(&mut self, host: &mut Host) {
        if std::mem::take(&mut self.machine.notes.is_spoiled) {
            self.roll_back(host);
        }
    }

    /// Begins to roll back the writes of an aborted request, by replaying the log and then the entry that is not yet proposed.
    #[cold]
    fn roll_back(&mut self, host: &mut Host) {
        let (cursor, machine) = (Cursor::at(self.raft.store().snapshot_index()), host.new_machine(self.number));
        self.loading = Some(Box::new(Loading::FromLog(Load { cursor, replacement: Some(Box::new(machine)) })));
        self.continue_load(host);
    }

    /// Takes this turn's step. All proposed entries must be in the log.
    pub(super) fn continue_load(&mut self, host: &mut Host) {
        let Some(Loading::FromLog(load)) = self.loading.as_deref() else { return };
        let last_index = if load.replacement.is_some() { self.raft.store().last() } else { self.applied };
        let mut budget_bytes = host.budget_bytes;
        let spoiled = self.advance_load(last_index, &mut budget_bytes, host);
        host.budget_bytes = budget_bytes;
        if let Some(mut spoiled) = spoiled.filter(|spoiled| spoiled.live_bytes() as usize > host.step_bytes) {
            host.jobs.discard(Garbage { structures: spoiled.take_structures(), ..Garbage::default() });
        }
    }

    /// Returns the former state machine.
    fn restart_machine(&mut self, host: &Host) -> Machine {
        let cursor = Cursor::at(self.raft.store().snapshot_index());
        self.loading = Some(Box::new(Loading::FromLog(Load { cursor, replacement: None })));
        self.is_damaged = false;
        std::mem::replace(&mut self.machine, host.new_machine(self.number))
    }

    /// Returns the engine that a finished rollback has replaced.
    fn advance_load(&mut self, last_index: u64, budget_bytes: &mut usize, host: &Host) -> Option<crate::engine::Engine> {
        let (Loading::FromLog(Load { cursor, replacement }), store) = (self.loading.as_deref_mut()?, self.raft.store()) else {
            return None;
        };
        host.memory.reserve(store.bytes());
        let machine = replacement.as_deref_mut().unwrap_or(&mut self.machine);
        let result = match cursor.advance(machine, store, last_index, budget_bytes) {
            Ok(false) => return None,
            Ok(true) => replacement.take().map(|logged| self.machine.take_engine_of(*logged, host.at)).transpose(),
            Err(why) => Err(why),
        };
        self.loading = None;
        result.inspect_err(|why| self.note_damage(why.0)).ok().flatten()
    }
}
