//! Another thread at the engine of a core that is in the kernel: a core that borrows it, or the transaction thread.
//!
//! A message to a sleeping core and its answer cost two wake-ups. A visitor may leave work behind, such as records for the log. It
//! wakes the owner only if that work cannot wait for the owner's next tick.
//!
//! Lives here: one visit, and the news that it may cause. Not here: the states of an offer (`offer`), when a core or the thread may
//! come (`access`, `node::redis::txn::engines`).

use std::sync::Arc;

use arrayvec::ArrayVec;

use super::engine_locks::Turnstile;
use super::lead::Lead;
use super::offer::{Loan, Offer};
use crate::call::Event;
use crate::engine::Engine;
use crate::engine::direct::LoanStart;
use crate::routing::ShardId;
use crate::runtime::shared::requests::{ChannelRequest, OwnedControl};
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::sync::Padded;
use crate::time::Timestamp;

/// The place of each core's offer.
#[derive(Clone)]
pub(crate) struct Offers {
    places: Arc<[Place]>,
    pub(super) lead: Arc<Lead>,
}

/// Borrowers write the offer all the time, and the owner reads the turnstile after each connection.
#[derive(Default)]
struct Place {
    offer: Padded<Offer<Engine>>,
    turnstile: Padded<Turnstile>,
}

/// A core's engine, until this is dropped.
pub(crate) struct Visit<'a> {
    loan: Loan<'a, Engine>,
    start: LoanStart,
}

impl Offers {
    pub(super) fn new(cores_count: usize) -> Self {
        Self { places: (0..cores_count).map(|_| Place::default()).collect(), lead: Arc::default() }
    }

    #[inline]
    pub(super) fn of(&self, core: ShardId) -> &Offer<Engine> {
        &self.places[usize::from(core.0)].offer
    }

    #[inline]
    pub(super) fn turnstile(&self, core: ShardId) -> &Turnstile {
        &self.places[usize::from(core.0)].turnstile
    }

    /// The engine of a core, if it is offered and has no news that its owner must tell first.
    pub fn visit(&self, core: ShardId, now: Timestamp) -> Option<Visit<'_>> {
        let mut visit = self.begin(core)?;
        visit.loan.count_uses(now);
        (!(visit.loan.has_news() || visit.loan.is_frozen())).then_some(visit)
    }

    /// The engine of a core, if it is offered.
    #[inline]
    pub(super) fn begin(&self, core: ShardId) -> Option<Visit<'_>> {
        let loan = (!OrderFault::FailingBorrows.strikes()).then(|| self.of(core).borrow())??;
        Some(Visit { start: loan.begin_loan(), loan })
    }
}

impl std::fmt::Debug for Offers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Offers").finish_non_exhaustive()
    }
}

impl Visit<'_> {
    #[inline]
    pub fn engine(&mut self) -> &mut Engine {
        &mut self.loan
    }

    #[inline]
    pub(super) fn peek(&self) -> &Engine {
        &self.loan
    }

    /// Gives the engine back, which may have locked or unlocked keys. Returns whether its owner must take a turn.
    #[must_use]
    pub fn end(mut self) -> bool {
        self.loan.publish(None);
        self.leave_work()
    }

    /// Leaves the rest to the owner. Returns whether it must take a turn.
    #[inline]
    pub(super) fn leave_work(&mut self) -> bool {
        self.loan.end_loan(self.start)
    }
}

/// Takes an engine's events and invalidations, as requests about channels. See `Engine::take_events_told` for `tells_of`.
pub(super) fn take_news(engine: &mut Engine, tells_of: impl Fn(&Event) -> bool) -> ArrayVec<OwnedControl, 3> {
    let events = engine.take_events_told(tells_of).map(|events| ChannelRequest::Events { events });
    let changes = engine.take_changes().map(|changes| ChannelRequest::Changes { changes });
    let lost_reads = engine.take_lost_reads().then_some(ChannelRequest::Flushed);
    [events, changes, lost_reads].into_iter().flatten().map(OwnedControl::Channels).collect()
}
