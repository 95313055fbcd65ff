//! Between the cores of one node: a queue for each pair and direction, and what they tell each other of sleep.
//!
//! ```text
//!   core 0 --requests--> core 1        its own commands for core 1's keys
//!          <--replies---
//!          <--requests--               core 1's for core 0's
//!          --replies-->
//! ```
//!
//! A loop iteration publishes its writes at its end, and wakes a sleeping core then: each pair costs one shared line an iteration. Most
//! requests need no message at all: see `access`.
//!
//! Lives here: the ends that a core holds. Not here: the queue itself (`queue`), what is in it (`record`), who
//! reads it (`core::cross_core`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

mod access;
mod blocking;
pub(crate) mod catch_up;
mod engine_locks;
mod lead;
pub(super) mod offer;
pub(super) mod ordered;
pub mod queue;
pub mod record;
mod visits;

pub(crate) use self::access::{Access, AccessCounts, Crossing, ForeignPrefetch, Outbox, Probe, ReadsForPeers};
use self::catch_up::CatchUp;
pub(super) use self::engine_locks::Locks;
use self::record::{Handover, Reader, Writer};
pub(crate) use self::visits::{Offers, Visit};
use crate::arena::{Charge, Purpose};
use crate::buffer::Buffer;
use crate::command::Command;
use crate::key::Key;
use crate::limits;
use crate::protocol::{Framing, fast_path};
use crate::routing::{ShardId, Ticket};
use crate::runtime::sequencer::{Endpoint, Sequencer};
use crate::runtime::shared::WAITING_FOR_ROOM;
use crate::runtime::shared::core_set::Announced;
use crate::sync::fence;
use crate::time::Monotonic;
use crate::version::Version;

pub(super) use super::shared::core_set::CoreSet;
// Released under this path.
pub use super::shared::{AWAKE, CoreState, Shared, WAITING};

/// One core's ends of the queues to and from the others.
pub struct Mesh {
    id: ShardId,
    /// The core that is woken next when memory is wanted.
    next_nudged: usize,
    /// Per peer; `None` for the core itself.
    peers: Box<[Option<CorePeer>]>,
    /// The states of all cores.
    pub shared: Arc<Shared>,
    /// This turn's requests for the ordered thread.
    pub(super) ordered: ordered::Requests,
    /// This turn's transactions and commands on several keys of a ring, for `core::txn`.
    pub(super) ring_jobs: Vec<super::shared::requests::ControlRequest>,
    /// The ways to other cores' items beside the queues.
    pub(crate) access: Access,
    /// The way of requests that need one order on all cores.
    pub(super) sequencer: Endpoint,
    /// Memory that this core holds because there are others: copies of their items, parked requests, spare stashes.
    pub(super) held_bytes: usize,
    /// See `Context::charge_held`.
    pub(super) charge: Charge,
    catch_up: CatchUp,
    /// Per core.
    announced: Arc<[Announced]>,
    /// Peers whose queues may hold records for this core.
    senders: CoreSet,
    /// Peers whose queues were written or read since the last `publish`.
    touched: CoreSet,
    /// Peers that were given requests or envelopes since the last `take_called`.
    called: CoreSet,
    /// This core's connections to other nodes offer `Feature::Multiplexing`.
    pub(super) multiplexes: bool,
    /// Piggybacked envelopes for this core's own connections, one behind the other.
    pub(super) own_envelopes: Vec<u8>,
}

/// The four ends that join this core to one other.
pub struct CorePeer {
    /// Commands and connections for the peer.
    pub requests_out: Writer,
    /// Replies to the peer's commands.
    pub replies_out: Writer,
    /// Commands and connections from the peer.
    pub requests_in: Reader,
    /// Replies to our commands.
    pub replies_in: Reader,
    /// Since when the peer's oldest command waits for memory.
    pub starved_since: Option<Monotonic>,
}

impl Mesh {
    /// The ends of a whole node, one `Mesh` per core. Each pair of cores gets its part of `limits::MESH_BYTES_PER_CORE`.
    pub fn of_node(shared: &Arc<Shared>) -> Vec<Mesh> {
        let (cores, capacity) = (shared.cores.len(), queue_bytes(shared.cores.len()));
        let mut peers: Vec<Vec<Option<CorePeer>>> = (0..cores).map(|_| (0..cores).map(|_| None).collect()).collect();
        let mut queues = record::queues(2 * cores * (cores - 1), capacity);
        for (a, b) in (0..cores).flat_map(|a| (a + 1..cores).map(move |b| (a, b))) {
            let mut four = || (queues.next(), queues.next(), queues.next(), queues.next());
            let (Some((a_asks, b_hears)), Some((b_asks, a_hears)), Some((a_replies, b_gets)), Some((b_replies, a_gets))) =
                four()
            else {
                break;
            };
            peers[a][b] = Some(CorePeer::new(a_asks, a_replies, a_hears, a_gets));
            peers[b][a] = Some(CorePeer::new(b_asks, b_replies, b_hears, b_gets));
        }
        let ids = (0..cores as u16).map(ShardId);
        let announced: Arc<[Announced]> = (0..cores).map(|_| Announced::default()).collect();
        let sequencer = shared.services.multi_core.sequencer.get_or_init(|| Arc::new(Sequencer::new(cores)));
        ids.zip(peers)
            .zip(Access::of_node(cores, shared.services.multi_core.offers.get_or_init(|| Offers::new(cores)).clone()))
            .zip(CatchUp::of_node(cores))
            .map(|(((id, peers), access), catch_up)| Mesh {
                id,
                next_nudged: 0,
                peers: peers.into(),
                shared: shared.clone(),
                ordered: Default::default(),
                ring_jobs: Vec::new(),
                access,
                sequencer: Endpoint::new(id, sequencer.clone()),
                held_bytes: 0,
                charge: Charge::new(Purpose::Connections),
                catch_up,
                announced: announced.clone(),
                senders: CoreSet::default(),
                touched: CoreSet::default(),
                called: CoreSet::default(),
                multiplexes: false,
                own_envelopes: Vec::new(),
            })
            .collect()
    }

    /// Other cores of this node, with this core's own place empty.
    pub fn peers_count(&self) -> usize {
        self.peers.len()
    }

    /// The ends to one other core, taken out so that the rest of the context can be used meanwhile; `put_back` returns them.
    pub fn take(&mut self, core: usize) -> Option<CorePeer> {
        self.peers[core].take()
    }

    /// See `take`.
    pub fn put_back(&mut self, core: usize, peer: CorePeer) {
        if peer.requests_in.is_empty() && peer.replies_in.is_empty() {
            self.senders.remove(core);
        }
        self.touched.insert(core);
        self.peers[core] = Some(peer);
    }

    /// The peers whose queues may hold records.
    #[inline]
    pub(crate) fn senders(&mut self) -> CoreSet {
        self.announced[usize::from(self.id.0)].take_into(&mut self.senders);
        self.senders
    }

    /// The ends to another core, to write to.
    #[inline]
    fn peer_mut(&mut self, core: ShardId) -> Option<&mut CorePeer> {
        self.touched.insert(core.0.into());
        self.peers[usize::from(core.0)].as_mut()
    }

    /// Sends a command to its core. False when that queue is full: wait a turn.
    #[inline]
    pub fn request(
        &mut self,
        core: ShardId,
        ticket: Ticket,
        repeated_since: Version,
        command: &Command<'_>,
        framing: &Framing<'_>,
    ) -> bool {
        self.called.insert(core.0.into());
        match self.peer_mut(core) {
            Some(peer) => peer.requests_out.request(ticket, repeated_since, command, framing),
            None => false,
        }
    }

    /// Sends a plain request to its core. False when that queue is full, or the request too long for a record.
    #[inline]
    pub(crate) fn request_plain(
        &mut self,
        core: ShardId,
        ticket: Ticket,
        request: &fast_path::Request<'_>,
        key: &Key<'_>,
    ) -> bool {
        self.called.insert(core.0.into());
        self.peer_mut(core).is_some_and(|peer| peer.requests_out.request_plain(ticket, request, key))
    }

    /// Sends a piggybacked envelope to the core that another node has named. It is dropped if that queue is full: its sender repeats it.
    pub(super) fn pass_envelope(&mut self, core: ShardId, envelope: &mut Buffer) {
        if core == self.id {
            self.own_envelopes.extend_from_slice(&envelope.bytes);
        } else if usize::from(core.0) < self.peers.len() {
            self.called.insert(core.0.into());
            self.reply(core, ENVELOPE, envelope);
        }
    }

    /// The cores that were given requests or envelopes since the last call.
    pub(super) fn take_called(&mut self) -> CoreSet {
        std::mem::take(&mut self.called)
    }

    /// Publishes the records for one core, and does not wake it. Returns whether there were any.
    #[inline]
    pub(super) fn publish_to(&mut self, core: ShardId) -> bool {
        let Some(peer) = &mut self.peers[usize::from(core.0)] else { return false };
        let has_records = peer.requests_out.publish() | peer.replies_out.publish();
        if has_records {
            self.announced[usize::from(core.0)].add(self.id.0.into());
        }
        has_records
    }

    /// Sends the bytes of a reply to the core whose client waits for it. False when that queue is full.
    pub fn reply(&mut self, core: ShardId, ticket: Ticket, reply: &mut Buffer) -> bool {
        self.reply_marked(core, ticket, reply, false)
    }

    /// As `reply`, for one that may have to wait for this core's log.
    pub(crate) fn reply_marked(&mut self, core: ShardId, ticket: Ticket, reply: &mut Buffer, is_unsynced: bool) -> bool {
        match self.peer_mut(core) {
            // Asked first: a large reply that does not fit would be lost.
            Some(peer) => peer.replies_out.has_room() && peer.replies_out.reply_marked(ticket, reply, is_unsynced),
            None => true,
        }
    }

    /// Sends a connection to another core. Gives it back when that queue is full.
    pub fn hand_over(&mut self, core: ShardId, handover: Box<Handover>) -> Result<(), Box<Handover>> {
        match self.peer_mut(core) {
            Some(peer) => peer.requests_out.hand_over(handover),
            None => Err(handover),
        }
    }

    /// Publishes what this turn wrote and calls `wake` with every core that must be woken for it.
    pub fn publish(&mut self, mut wake: impl FnMut(&CoreState)) {
        if !self.has_unpublished() {
            return;
        }
        let (mut told, mut relieved) = (std::mem::take(&mut self.access.to_wake), CoreSet::default());
        if self.sequencer.has_finished() {
            self.sequencer.return_finished(|core| told.insert(core.0.into()));
        }
        for core in std::mem::take(&mut self.touched).members() {
            let Some(peer) = &mut self.peers[core] else { continue };
            if peer.replies_in.has_taken() {
                relieved.insert(core);
            }
            peer.requests_in.release();
            peer.replies_in.release();
            if self.publish_to(ShardId(core as u16)) {
                told.insert(core);
            }
        }
        fence(Ordering::SeqCst);
        for (cores, sleep) in [(told, WAITING), (relieved, WAITING_FOR_ROOM)] {
            cores
                .members()
                .map(|core| &self.shared.cores[core])
                .filter(|state| state.claim_wake_from(sleep))
                .for_each(&mut wake);
        }
    }

    /// Whether this core has had to do with another one since the last `publish`.
    #[inline]
    pub(crate) fn has_unpublished(&self) -> bool {
        !(self.touched.is_empty() && self.access.to_wake.is_empty()) || self.sequencer.has_finished()
    }

    /// Has the next `publish` wake a core, if it sleeps.
    pub(super) fn wake_later(&mut self, core: usize) {
        self.access.to_wake.insert(core);
    }

    /// See [`CatchUp::is_done`].
    pub(super) fn have_caught_up(&mut self, until_ns: u64) -> bool {
        self.catch_up.is_done(until_ns, &self.shared, &mut self.access.to_wake)
    }

    /// See [`CatchUp::tell_when_done`].
    pub(crate) fn tell_when_caught_up(&mut self, thread: crossbeam_channel::Sender<()>) {
        self.catch_up.tell_when_done(thread);
    }

    pub(super) fn wait_signal(&self) -> catch_up::WaitSignal {
        self.catch_up.wait_signal()
    }

    /// See [`CatchUp::note_new_socket`].
    pub(super) fn note_new_socket(&mut self) {
        self.catch_up.note_new_socket();
    }

    /// See [`CatchUp::is_asked`].
    #[inline]
    pub(super) fn must_catch_up(&self) -> bool {
        self.catch_up.is_asked()
    }

    /// Tells the cores that wait for it how far this one has read its input. At the end of a turn, before `publish`.
    #[inline]
    pub(super) fn catch_up(&mut self, completions_count: usize) {
        if self.catch_up.is_asked() {
            self.catch_up.end_turn(completions_count, &self.shared, &mut self.access.to_wake);
        }
    }

    /// As [`CoreState::prepare_to_wait`], and asks to be woken for room too if requests wait for that.
    pub(crate) fn prepare_to_wait(&self) {
        self.own_state().announce_sleep(if self.senders.is_empty() { WAITING } else { WAITING_FOR_ROOM });
    }

    /// Calls `wake` with one other core that sleeps, in turn: memory is wanted, and a core that sleeps gives none back. One at a time,
    /// or all of them would give for the same want.
    pub fn nudge(&mut self, wake: impl FnOnce(&CoreState)) {
        let count = self.shared.cores.len();
        self.next_nudged = (self.next_nudged + 1) % count;
        if self.next_nudged != self.id.0 as usize && self.shared.cores[self.next_nudged].claim_wake() {
            wake(&self.shared.cores[self.next_nudged]);
        }
    }

    /// Whether a record waits that can be handled now. A request cannot while there is no room for its reply.
    pub fn has_inbound(&self) -> bool {
        let is_ready =
            |peer: &CorePeer| !peer.replies_in.is_empty() || (!peer.requests_in.is_empty() && peer.replies_out.finds_room());
        self.has_announced()
            || !self.own_envelopes.is_empty()
            || self.senders.members().any(|core| self.peers[core].as_ref().is_some_and(is_ready))
    }

    /// Whether records have come since the last look at the `senders`.
    #[inline]
    pub(crate) fn has_announced(&self) -> bool {
        !self.announced[usize::from(self.id.0)].is_empty()
    }

    /// This core's own state.
    pub fn own_state(&self) -> &CoreState {
        &self.shared.cores[self.id.0 as usize]
    }
}

/// The ticket of a piggybacked envelope in a queue of replies, where no waiting request holds it up.
pub(super) const ENVELOPE: Ticket = Ticket { connection: u32::MAX - 1, ..Ticket::NOBODY };

/// Capacity of each queue of a node with so many cores, in bytes: the largest power of two with which those of a core keep to their part.
fn queue_bytes(cores: usize) -> usize {
    let share = limits::MESH_BYTES_PER_CORE / (2 * cores);
    let capacity = (share + 1).next_power_of_two() / 2;
    capacity.clamp(limits::QUEUE_BYTES_MIN, limits::QUEUE_BYTES_MAX)
}

impl CorePeer {
    fn new(requests_out: Writer, replies_out: Writer, requests_in: Reader, replies_in: Reader) -> Self {
        Self { requests_out, replies_out, requests_in, replies_in, starved_since: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: a node with 128 cores took 508 MB beside its memory, one with 256 cores 2 GB. Cause: a queue had 16 KiB at least, and there are
    /// as many as pairs of cores. Cure: long commands are carried beside the record, and the least queue is as small as 256 cores need.
    #[test]
    fn the_queues_of_a_core_keep_to_their_part_however_many_cores_there_are() {
        for cores in 2..=limits::CORES_MAX {
            let inbound = 2 * (cores - 1) * queue_bytes(cores);
            assert!(inbound <= limits::MESH_BYTES_PER_CORE, "{cores} cores: {inbound} bytes each");
        }
    }
}

/// Every order of what a core that falls asleep and those that wake it do, under the model checker (`tests/run loom`).
#[cfg(all(loom, test))]
mod models {
    use loom::thread;

    use super::queue;
    use super::*;
    use crate::sync;

    #[test]
    fn model_a_core_that_sleeps_is_woken_for_what_it_has_not_seen() {
        loom::model(|| {
            let state = sync::Arc::new(CoreState::default());
            let (mut producer, consumer) = queue::queue(64, |_, _| {});
            let waking = state.clone();
            let sender = thread::spawn(move || {
                producer.reserve(1, 0).unwrap();
                producer.publish();
                waking.claim_wake()
            });
            state.prepare_to_wait();
            let sleeps = consumer.is_empty();
            let woken = sender.join().unwrap();
            assert!(!sleeps || woken, "a record waits, the core sleeps, and nobody wakes it");
        });
    }

    #[test]
    fn model_a_core_that_sleeps_is_woken_for_an_announcement_that_it_has_not_seen() {
        loom::model(|| {
            let shared = sync::Arc::new((CoreState::default(), Announced::default()));
            let sending = shared.clone();
            let sender = thread::spawn(move || {
                sending.1.add(1);
                fence(Ordering::SeqCst);
                sending.0.claim_wake_from(WAITING)
            });
            shared.0.announce_sleep(WAITING_FOR_ROOM);
            let sleeps = shared.1.is_empty();
            let woken = sender.join().unwrap();
            assert!(!sleeps || woken, "a record is announced, the core sleeps, and nobody wakes it");
        });
    }

    /// Each of two cores has filled the other's queue of replies, reads its own, and goes to sleep unless it finds room.
    #[test]
    fn model_two_cores_with_full_queues_do_not_both_sleep() {
        loom::model(|| {
            let states = sync::Arc::new([CoreState::default(), CoreState::default()]);
            let [(first_out, second_in), (second_out, first_in)] = [(); 2].map(|()| {
                let (mut producer, consumer) = queue::queue(64, |_, _| {});
                while producer.has_room() {
                    producer.reserve(1, 8).unwrap();
                }
                producer.publish();
                (producer, consumer)
            });
            let turn = |own: usize, producer: queue::Producer, mut consumer: queue::Consumer| {
                let states = states.clone();
                thread::spawn(move || {
                    while consumer.peek().is_some() {
                        consumer.pop();
                    }
                    consumer.release();
                    fence(Ordering::SeqCst);
                    let wakes = states[1 - own].claim_wake_from(WAITING_FOR_ROOM);
                    states[own].announce_sleep(WAITING_FOR_ROOM);
                    (wakes, !producer.finds_room(), producer, consumer)
                })
            };
            let turns = [turn(0, first_out, first_in), turn(1, second_out, second_in)];
            let [(first_wakes, first_sleeps, ..), (second_wakes, second_sleeps, ..)] = turns.map(|turn| turn.join().unwrap());
            assert!((!first_sleeps || second_wakes) && (!second_sleeps || first_wakes), "a core has room, and sleeps on");
        });
    }

    #[test]
    fn model_one_of_two_wakes_and_an_awake_core_is_woken_by_nobody() {
        loom::model(|| {
            let state = sync::Arc::new(CoreState::default());
            assert!(!state.claim_wake());
            state.prepare_to_wait();
            let other = state.clone();
            let there = thread::spawn(move || other.claim_wake());
            let here = state.claim_wake();
            assert!(here != there.join().unwrap());
            state.awake();
            assert!(!state.claim_wake());
        });
    }
}
