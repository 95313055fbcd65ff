//! Offers a ring's core to the others while it sleeps, and visits the sleeping cores that a turn has written to.
//!
//! A core that is awake is never visited: a message to it costs little, and its sends are shared by many requests anyway.
//!
//! Lives here: the offer of a whole core, and the choice of the cores to visit. Not here: the work of a visit (`core::visits`), the
//! states of an offer (`mesh::offer`).
//! Unsafe lives here: another thread uses a `Core`, which is not `Send`.

use std::io;
use std::sync::Arc;

use super::Pump;
use super::idle::publish_and_wake;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::mesh::offer::Offer;
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::sync::Padded;

/// The places where the cores of a node offer themselves.
#[derive(Clone)]
pub(crate) struct Sleepers(Arc<[Padded<Offer<Sleeper>>]>);

/// A core whose thread is in the kernel.
#[repr(transparent)]
struct Sleeper(Core);

// SAFETY: a core shares its `Rc`s only with its event loop, which runs no code during an offer and acquires the visitor's writes when it
// ends. A visit calls none of the core's callbacks, and polls none of its futures.
unsafe impl Send for Sleeper {}

impl Sleepers {
    pub fn new(cores_count: usize) -> Self {
        Self((0..cores_count).map(|_| Padded::default()).collect())
    }
}

impl Pump {
    /// Lets this core visit the others, and be visited. Each core of the node must call it once, with a clone of one value.
    pub(in crate::runtime) fn join_sleepers(&mut self, sleepers: Sleepers) {
        let mesh = &mut self.core.context.mesh;
        mesh.multiplexes = true;
        self.sleepers = mesh.access.borrows().then_some(sleepers);
    }

    /// Sleeps until a completion. The tick must be armed: a visitor leaves deadlines, and does not wake the core for them.
    pub(super) fn sleep_until_tick(&mut self) -> io::Result<()> {
        let Some(sleepers) = self.sleepers.as_ref().filter(|_| self.core.takes_part_in_visits()) else {
            return self.sleep(None);
        };
        let offer = &sleepers.0[usize::from(self.core.id().0)];
        // SAFETY: `Sleeper` is transparent. Only this event loop offers at the place of its core.
        unsafe {
            let sleeper = &mut *std::ptr::from_mut(&mut self.core).cast::<Sleeper>();
            offer.during(sleeper, || self.wait_signal.during(|| self.driver.enter(1, None)))
        }
    }

    /// Visits the sleeping cores that this turn has given requests or envelopes. Returns whether it has visited any.
    pub(super) fn visit_sleepers(&mut self) -> bool {
        let called = self.core.context.mesh.take_called();
        let Some(sleepers) = self.sleepers.as_ref().filter(|_| !called.is_empty() && self.core.takes_part_in_visits()) else {
            return false;
        };
        // The events of this core's writes precede those of the later requests.
        self.core.context.tell_changes();
        let mut has_visited = false;
        for index in called.members().filter(|_| !OrderFault::FailingBorrows.strikes()) {
            let Some(mut sleeper) = sleepers.0[index].borrow() else { continue };
            if !self.core.context.mesh.publish_to(ShardId(index as u16)) {
                continue;
            }
            let needs_turn = sleeper.0.receive_visitor(&mut self.core);
            publish_and_wake(&mut sleeper.0, &mut self.driver);
            if needs_turn || sleeper.0.has_inbound() {
                self.core.context.mesh.wake_later(index);
            }
            has_visited = true;
        }
        // The heartbeats of this core's links find a dead carrier, even if it has no keys of its own in use.
        if let Some(cluster) = self.core.context.shard.cluster.as_mut().filter(|_| has_visited) {
            cluster.active_now(self.core.context.at);
        }
        has_visited
    }
}
