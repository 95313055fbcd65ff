//! The requests of the pub/sub thread, and a look ahead at subscriptions that a message has overtaken.
//!
//! A `SUBSCRIBE` may lie unread at a core that lacks a CPU, while a later message arrives at another core or from another node. So in a
//! ring, a message without a subscriber waits until all cores have read their input (`mesh::catch_up`), and then goes to the subscriptions
//! that are queued behind it. One wait serves all requests that were queued before it began.
//!
//! Lives here: that wait. Not here: the wait on a standalone node, which is the publishing core's (`connection::redis::pubsub::publish`).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError, bounded};

use crate::channel;
use crate::node::control::Cores;
use crate::runtime::core::{Core, ToCore};
use crate::runtime::mesh::catch_up;
use crate::runtime::shared::broker::Listeners;
use crate::runtime::shared::requests::{ChannelRequest, ControlRequest, OwnedControl};

pub(super) struct Inbox {
    requests: Receiver<ControlRequest>,
    cores: Cores,
    /// Requests that have been looked at, and not yet taken.
    ahead: VecDeque<ControlRequest>,
    /// The subscriptions among them.
    subscribers: Listeners,
    /// The requests that were queued before the last wait began, counted from the current one.
    covered_count: usize,
    /// Per core: an answer that did not come in time. The core is not asked again before it has, so a stuck core causes one delay only.
    overdue: Vec<Option<Receiver<()>>>,
}

impl Inbox {
    pub fn new(requests: Receiver<ControlRequest>, cores: Cores) -> Self {
        let overdue = vec![None; cores.inboxes.len()];
        Self { requests, cores, ahead: VecDeque::new(), subscribers: Listeners::default(), covered_count: 0, overdue }
    }

    /// Waits for the next request; `None` when the cores have ended.
    pub fn take(&mut self) -> Option<ControlRequest> {
        self.covered_count = self.covered_count.saturating_sub(1);
        let Some(request) = self.ahead.pop_front() else { return channel::receive(&self.requests) };
        if let OwnedControl::Channels(ChannelRequest::Listen { kind, name }) = &request.control {
            self.subscribers.remove(*kind, name, (request.core, request.ticket.connection, request.ticket.generation));
        }
        Some(request)
    }

    pub fn is_empty(&self) -> bool {
        self.ahead.is_empty() && self.requests.is_empty()
    }

    /// The subscriptions that are queued behind the current request, with all that reached this node before it.
    pub fn late_subscribers(&mut self) -> &Listeners {
        if self.covered_count == 0 {
            self.look_ahead();
            self.covered_count = 1 + self.ahead.len();
            self.await_cores();
            self.look_ahead();
        }
        &self.subscribers
    }

    fn look_ahead(&mut self) {
        for request in self.requests.try_iter().take(self.requests.len()) {
            if let OwnedControl::Channels(ChannelRequest::Listen { kind, name }) = &request.control {
                self.subscribers.insert(
                    *kind,
                    name.clone(),
                    (request.core, request.ticket.connection, request.ticket.generation),
                );
            }
            self.ahead.push_back(request);
        }
    }

    fn await_cores(&mut self) {
        let deadline = Instant::now() + WAIT_MAX;
        let answers: Vec<_> = (0..self.overdue.len()).map(|core| self.ask(core)).collect();
        for (overdue, answer) in self.overdue.iter_mut().zip(answers) {
            if let Some(answer) = answer {
                let timeout = deadline.saturating_duration_since(Instant::now());
                *overdue = (channel::receive_within(&answer, timeout) == Err(RecvTimeoutError::Timeout)).then_some(answer);
            }
        }
    }

    fn ask(&self, core: usize) -> Option<Receiver<()>> {
        let is_stuck = self.overdue[core].as_ref().is_some_and(|answer| answer.try_recv() == Err(TryRecvError::Empty));
        if is_stuck || !catch_up::is_worth_asking(core, &self.cores.shared) {
            return None;
        }
        let (sender, answer) = bounded(1);
        self.cores.send(core, ToCore::Run(Box::new(move |core: &mut Core| core.context.mesh.tell_when_caught_up(sender))));
        Some(answer)
    }
}

/// Longest wait for a core. All messages of the node wait meanwhile, and other nodes regard a core that is silent for so long as unreachable.
const WAIT_MAX: Duration = Duration::from_secs(1);
