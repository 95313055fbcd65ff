//! Orders the requests about channels, bounds their memory, and sheds load when it is full.
//!
//! On a standalone node, the sender of a subscription, a message or an event passes it to the `broker` itself. The pub/sub thread gets
//! the requests that may wait, such as invalidations and the messages of a ring, and all that follow while it has one.
//!
//! ```text
//!   while it is full:  PUBLISH, SUBSCRIBE          the client waits
//!                      messages of other nodes     are refused, and sent again
//!                      keyspace events             are dropped and counted: a write never waits for subscribers
//!                      invalidations               become one invalidation of all keys
//!   while it is half full:  lines of MONITOR       are dropped and counted, so that they never make a publisher wait
//! ```
//!
//! Lives here: this choice, the bound, and the statistics of that thread. Not here: the thread (`node::redis::pubsub`), the wait for
//! earlier writes (`event_order`).

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use crossbeam_channel::Sender;

use super::Shared;
use super::broker::Broker;
use super::core_set::CoreSet;
use super::event_order::{EventOrder, Held};
use super::monitors::Monitors;
use super::requests::{ChannelRequest, ControlRequest, OwnedControl};
use crate::call::{Event, monitor};
use crate::routing::{ShardId, Ticket};

/// The size and the drop counters of the queue, shared by all threads of a node.
#[derive(Debug, Default)]
pub(crate) struct ChannelQueue {
    /// Of the requests that the thread has not finished.
    bytes: AtomicUsize,
    pub broker: Broker,
    pub order: EventOrder<ControlRequest>,
    /// An invalidation of all keys is queued in place of dropped ones.
    invalidates_all: AtomicBool,
    /// Events, and messages published within transactions, that were dropped because the queue was full.
    pub events_dropped: AtomicU64,
    /// Messages that another node did not confirm; one for each such node.
    pub forwards_dropped: AtomicU64,
    pub monitors: Arc<Monitors>,
    pub events: EventSetting,
}

/// `notify-keyspace-events` and `--redis_events`.
#[derive(Debug, Default)]
pub(crate) struct EventSetting {
    pub is_ring_wide: AtomicBool,
    /// The settings of the start are in effect, so a change comes from a client.
    pub has_started: AtomicBool,
    pub classes: Mutex<StampedClasses>,
    /// Held while the cores are told a change, so that they end with the latest one.
    pub change: Mutex<()>,
}

/// Of two, the greater one wins in a ring.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StampedClasses {
    /// The Unix time of the change; 0 for one of this node alone.
    pub stamp_ms: u64,
    pub value: String,
}

impl ChannelQueue {
    /// Whether senders that can wait must do so.
    pub fn is_full(&self) -> bool {
        self.all_bytes() >= QUEUE_BYTES_MAX
    }

    fn all_bytes(&self) -> usize {
        self.bytes.load(Relaxed) + self.broker.bytes()
    }

    /// Queues a request for the thread, or sheds it as the head of this file tells.
    pub fn send(&self, sender: &Sender<ControlRequest>, mut envelope: ControlRequest) {
        let OwnedControl::Channels(request) = &mut envelope.control else { return };
        if let ChannelRequest::Events { events } = request
            && self.all_bytes() >= QUEUE_BYTES_MAX / 2
        {
            let dropped_count = events.extract_if(.., |event| monitor::is_line(event)).count();
            self.monitors.lines_dropped.fetch_add(dropped_count as u64, Relaxed);
            if events.is_empty() {
                return;
            }
        }
        match request {
            ChannelRequest::Events { events } if self.is_full() => {
                self.events_dropped.fetch_add(events.len() as u64, Relaxed);
                return;
            }
            ChannelRequest::Changes { .. } if self.is_full() => {
                if self.invalidates_all.swap(true, SeqCst) {
                    return;
                }
                *request = ChannelRequest::Flushed;
            }
            _ => {}
        }
        self.bytes.fetch_add(bytes_of(request), Relaxed);
        // The queue closes only when the node ends.
        _ = sender.send(envelope);
    }

    /// Lets the thread handle a request, which counts as queued until then.
    pub fn take(&self, request: ChannelRequest, handle: impl FnOnce(ChannelRequest)) {
        if matches!(request, ChannelRequest::Flushed) {
            self.invalidates_all.store(false, SeqCst);
        }
        let taken = bytes_of(&request);
        handle(request);
        // Saturating: the sender is public, so a request may have bypassed `send`.
        _ = self.bytes.try_update(Release, Relaxed, |bytes| Some(bytes.saturating_sub(taken)));
    }
}

impl Shared {
    /// The broker, unless an earlier request waits, or the pub/sub thread must pass messages on to other nodes.
    pub(in crate::runtime) fn free_broker(&self) -> Option<&Broker> {
        (self.services.channels.order.bytes() == 0).then(|| self.broker_without_thread())?
    }

    fn broker_without_thread(&self) -> Option<&Broker> {
        let queue = &self.services.channels;
        (self.services.ring.is_standalone() && queue.bytes.load(Acquire) == 0).then_some(&queue.broker)
    }

    /// Passes a request about channels on: before the events of the batches that are pending on the cores `ahead_of`, after all others.
    pub(crate) fn tell_channels(&self, sender: &Sender<ControlRequest>, ahead_of: CoreSet, envelope: ControlRequest) {
        match self.services.channels.order.bytes() {
            0 => self.pass_on(sender, envelope),
            _ => self.services.channels.order.add(ahead_of, held(envelope), |envelope| self.pass_on(sender, envelope)),
        }
    }

    /// Passes on a request of the holder of the global lock: after all writes so far, and before all pending batches.
    pub(crate) fn tell_channels_locked(&self, sender: &Sender<ControlRequest>, envelope: ControlRequest) {
        self.services.channels.order.flush_with(envelope, |envelope| self.pass_on(sender, envelope));
    }

    /// Passes on the events of a core's next write that has a slot in the `event_order`.
    pub(in crate::runtime) fn tell_write(&self, sender: &Sender<ControlRequest>, core: ShardId, events: Option<Vec<Event>>) {
        let control = events.map(|events| OwnedControl::Channels(ChannelRequest::Events { events }));
        let events = control.map(|control| held(ControlRequest::internal(core, Ticket::NOBODY, control)));
        self.services.channels.order.fill(core, events, |envelope| self.pass_on(sender, envelope));
    }

    /// Handles a request about channels at once, or queues it for the thread.
    fn pass_on(&self, sender: &Sender<ControlRequest>, envelope: ControlRequest) {
        let (queue, client) =
            (&self.services.channels, (envelope.core, envelope.ticket.connection, envelope.ticket.generation));
        let (Some(broker), OwnedControl::Channels(request)) = (self.broker_without_thread(), &envelope.control) else {
            return queue.send(sender, envelope);
        };
        match request {
            ChannelRequest::Listen { kind, name } => broker.change(*kind, name.clone(), client, true),
            ChannelRequest::Ignore { kind, name } => broker.change(*kind, name.clone(), client, false),
            ChannelRequest::Events { events } if !(queue.is_full() || events.iter().any(monitor::is_line)) => {
                let mut to_wake = Vec::new();
                broker.publish_events(events, &mut to_wake);
                to_wake.into_iter().for_each(|core| self.cores[usize::from(core.0)].ring_doorbell());
            }
            _ => queue.send(sender, envelope),
        }
    }
}

fn held(request: ControlRequest) -> Held<ControlRequest> {
    let bytes = if let OwnedControl::Channels(request) = &request.control { bytes_of(request) } else { 0 };
    Held { request, bytes }
}

/// The approximate memory of a queued request.
fn bytes_of(request: &ChannelRequest) -> usize {
    let heap_bytes = match request {
        ChannelRequest::Listen { name, .. } | ChannelRequest::Ignore { name, .. } => name.len(),
        ChannelRequest::Publish { channel, message, .. } | ChannelRequest::Heard { channel, message, .. } => {
            channel.len() + message.len()
        }
        ChannelRequest::Events { events } => events.iter().map(|event| size_of_val(event) + event.key.len()).sum(),
        ChannelRequest::Changes { changes } => {
            changes.iter().map(|change| size_of_val(change) + change.key.name.len() + size_of_val(&change.readers[..])).sum()
        }
        _ => 0,
    };
    size_of::<ControlRequest>() + heap_bytes
}

/// The size at which the queue is full, in bytes: about 250,000 events of short keys.
const QUEUE_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: memory grew without a bound while writes outran the pub/sub thread. Cause: its queue had none. Cure: a full queue
    /// sheds.
    #[test]
    fn a_full_queue_drops_events_and_never_leaves_a_tracked_key_valid() {
        let (queue, (sender, receiver)) = (ChannelQueue::default(), crossbeam_channel::unbounded());
        let send = |request| {
            queue.send(&sender, ControlRequest::internal(ShardId(0), Ticket::NOBODY, OwnedControl::Channels(request)))
        };
        let event = Event { class: b'$', name: "set", database: 0, key: vec![0; QUEUE_BYTES_MAX / 4].into() };
        for round in 1..=2 {
            (0..5).for_each(|_| send(ChannelRequest::Events { events: vec![event.clone()] }));
            (0..3).for_each(|_| send(ChannelRequest::Changes { changes: Vec::new() }));
            let queued: Vec<_> = receiver.try_iter().map(|envelope| envelope.control).collect();
            assert!(queued[4..] == [OwnedControl::Channels(ChannelRequest::Flushed)]);
            for control in &queued {
                let OwnedControl::Channels(request) = control else { unreachable!("nothing else was sent") };
                queue.take(request.clone(), drop);
            }
            assert_eq!((queue.bytes.load(Relaxed), queue.events_dropped.load(Relaxed)), (0, round));
        }
    }
}
