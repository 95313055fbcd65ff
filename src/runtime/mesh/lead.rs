//! Lets cores that compete for the same engines take turns in batches of requests.
//!
//! Cores that hand engines over after each script pay a wake-up for each, and move the engines between the CPUs' caches. That tripled the
//! cost of a script on common keys. So a core that meets another one's locks waits for the *lead*, which it keeps until its turn ends.
//! Meanwhile, a core that needs one of the engines that the leader has used waits for the lead too, with its own engine offered.
//!
//! The lead protects nothing: a core whose wait times out goes on without it.
//!
//! Lives here: the lead. Not here: the locks (`engine_locks`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::limits::CORES_MAX;
use crate::runtime::shared::core_set::CoreSet;
use crate::sync::lock;

/// The lead of one node.
#[derive(Default)]
pub(super) struct Lead {
    state: Mutex<State>,
    freed: Condvar,
    /// A bit for each core whose engine the leader has used.
    used: [AtomicU64; CORES_MAX.div_ceil(64)],
}

#[derive(Default)]
struct State {
    is_taken: bool,
    waiters_count: u32,
}

/// One core's share in the lead.
#[derive(Default)]
pub(super) struct Leading {
    /// The requests for which the core may still keep the lead; 0 if it does not have it.
    requests_left: u32,
}

impl Lead {
    /// Whether the leader has used one of these engines.
    pub fn has_used(&self, cores: CoreSet) -> bool {
        cores.members().any(|core| self.used[core / 64].load(Relaxed) & 1 << (core % 64) != 0)
    }
}

impl Leading {
    pub fn is_leader(&self) -> bool {
        self.requests_left > 0
    }

    /// Waits for the lead, for `WAIT_MAX` at most.
    #[cold]
    pub fn wait(&mut self, lead: &Lead) {
        let mut state = lock(&lead.state);
        state.waiters_count += 1;
        (state, _) =
            lead.freed.wait_timeout_while(state, WAIT_MAX, |state| state.is_taken).unwrap_or_else(PoisonError::into_inner);
        state.waiters_count -= 1;
        if !std::mem::replace(&mut state.is_taken, true) {
            self.requests_left = REQUESTS_MAX;
        }
    }

    /// Notes the engines of the leader's next request.
    pub fn note_used(&self, lead: &Lead, cores: CoreSet) {
        for core in cores.members().filter(|_| self.is_leader()) {
            let used = &lead.used[core / 64];
            used.store(used.load(Relaxed) | 1 << (core % 64), Relaxed);
        }
    }

    /// Counts a request of this core, and gives the lead up after the last one.
    pub fn end_request(&mut self, lead: &Lead) {
        match self.requests_left {
            0 | 1 => self.resign(lead),
            _ => self.requests_left -= 1,
        }
    }

    /// Gives the lead up, if this core has it.
    #[inline]
    pub fn resign(&mut self, lead: &Lead) {
        if std::mem::take(&mut self.requests_left) > 0 {
            lead.used.iter().for_each(|used| used.store(0, Relaxed));
            let has_waiters = {
                let mut state = lock(&lead.state);
                state.is_taken = false;
                state.waiters_count > 0
            };
            if has_waiters {
                lead.freed.notify_one();
            }
        }
    }
}

/// The most requests of one lead: about half a millisecond of scripts, for which the other cores' clients wait.
const REQUESTS_MAX: u32 = 64;
/// The longest wait for the lead. A leader that keeps it for so long runs a long command.
const WAIT_MAX: Duration = Duration::from_millis(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lead_has_one_holder_and_ends_after_a_bounded_number_of_requests() {
        let (lead, [mut first, mut second]) = (Lead::default(), <[Leading; 2]>::default());
        let [one, other] = [0, 1].map(|core| {
            let mut cores = CoreSet::default();
            cores.insert(core);
            cores
        });
        first.wait(&lead);
        first.note_used(&lead, one);
        second.wait(&lead);
        second.note_used(&lead, other);
        second.end_request(&lead);
        assert_eq!(
            [first.is_leader(), second.is_leader(), lead.has_used(one), lead.has_used(other)],
            [true, false, true, false]
        );
        (0..REQUESTS_MAX).for_each(|_| first.end_request(&lead));
        second.wait(&lead);
        assert_eq!([first.is_leader(), second.is_leader(), lead.has_used(one)], [false, true, false]);
    }
}
