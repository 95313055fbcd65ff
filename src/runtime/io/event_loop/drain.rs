//! Shuts a core down gracefully: stops accepting, answers the requests that have arrived, and then closes all connections.
//!
//! ```text
//!   time        0                                DRAIN_LISTEN_MS                                                        DRAIN_MS_MAX
//!   listeners   new SYNs are dropped ----------> shut down, accepts reaped: this core listens no more
//!   clients     requests are taken, until DRAIN_LISTEN_MS after the last arrival ----> closed once answered ---------> closed
//!   nodes       close their links when their requests are answered (`cluster::drain`) -------------------------------> closed
//!   the core    runs on, as other cores need its replies ---------> ends when no core listens and no connection is left
//! ```
//!
//! Lives here: this order, and its timeout. Not here: how a listener ends (`io::listener`).

use std::sync::atomic::Ordering::{AcqRel, Acquire};

use super::Pump;
use crate::limits;
use crate::observe::events::CloseReason;
use crate::runtime::os::uring::{Mark, Op};
use crate::time::Monotonic;

/// Milliseconds that a draining core gives its clients to read their replies.
const DRAIN_MS_MAX: u64 = 5000;
/// Further milliseconds in which aborted sends and accepts are reaped.
const REAP_MS_MAX: u64 = 100;

/// The progress of a core's drain.
pub(super) struct Drain {
    stage: Stage,
    /// When the listeners are shut down. All times here are those of `Context::at`.
    listeners_end: Monotonic,
    /// Until when the core waits for a client's next request. Each connection that arrives extends it.
    pub(super) requests_end: Monotonic,
    deadline: Monotonic,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Accepts continue, for TCP handshakes that have begun.
    Listening,
    /// The listeners are shut down or passed to a successor, but the kernel still holds accepts.
    ShutDown,
    /// This core's listeners bring no more connections, and the other cores know that.
    Deaf,
}

impl Drain {
    fn new(at: Monotonic) -> Self {
        let end = at + limits::DRAIN_LISTEN_MS;
        Self { stage: Stage::Listening, listeners_end: end, requests_end: end, deadline: at + DRAIN_MS_MAX }
    }

    /// Whether an accept that ended must be armed again.
    pub(super) fn accepts(&self) -> bool {
        self.stage == Stage::Listening
    }
}

impl Pump {
    /// Advances a drain. Returns whether it has ended.
    pub(super) fn finished(&mut self) -> bool {
        // Another core's script still needs a frozen engine.
        if !self.core.draining || self.core.context.shard.engine.is_frozen() {
            return false;
        }
        let at = self.core.context.at;
        let drain = self.drain.get_or_insert_with(|| {
            if self.core.shared().services.event_loops.are_listeners_passed_on() {
                return Drain { stage: Stage::ShutDown, ..Drain::new(at) };
            }
            self.listeners.iter().for_each(|listener| listener.ignore_newcomers());
            Drain::new(at)
        });
        let (takes_requests, out_of_time) = (at < drain.requests_end, at >= drain.deadline);
        let is_overdue = at >= drain.deadline + REAP_MS_MAX;
        match drain.stage {
            Stage::Listening if at >= drain.listeners_end => {
                drain.stage = Stage::ShutDown;
                self.listeners.iter().for_each(|listener| listener.shut_down());
            }
            // This is one turn later, so a unix socket's accept has taken its last connections. It does not fail by itself.
            Stage::ShutDown if self.accepting > 0 => self.cancel_accepts(),
            Stage::ShutDown => {
                drain.stage = Stage::Deaf;
                self.listeners = Default::default();
                self.core.shared().listening.fetch_sub(1, AcqRel);
            }
            Stage::Listening | Stage::Deaf => {}
        }
        self.close_idle(takes_requests, out_of_time);
        let shared = self.core.shared();
        let gone = self.sockets.iter().all(Option::is_none) && self.dying_sends.is_empty();
        // The order of the loads matters: a core counts a connection before it stops listening.
        let gone = gone && shared.listening.load(Acquire) == 0 && shared.services.open() == 0;
        gone || is_overdue
    }

    fn cancel_accepts(&mut self) {
        for index in 0..self.listeners.len() {
            self.driver.cancel(Mark::of(Op::Accept, 0, index as u32));
        }
    }

    /// Closes idle connections, unless they may still send requests. Closes all connections when the time is up.
    fn close_idle(&mut self, takes_requests: bool, out_of_time: bool) {
        let needs_nodes = self.core.needs_nodes();
        for id in 0..self.sockets.len() as u32 {
            let Some(socket) = &self.sockets[id as usize] else { continue };
            let connection = &self.core.connections[id as usize];
            let idle = connection.is_owed_nothing()
                || (connection.is_drained() && !connection.is_blocked() && socket.backlog.is_none());
            let is_needed = connection.is_closed_by_node() || (needs_nodes && connection.is_peer());
            if (idle && socket.output.is_none() && !takes_requests && !is_needed) || out_of_time {
                self.close_now(id, CloseReason::Shutdown);
            }
        }
    }
}
