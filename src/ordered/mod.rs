//! The keyspace in strict order: 64 Raft groups, each with an engine of its own. Pure: no I/O, no clock.
//!
//! ```text
//!   client --submit--> Outstanding --Request--> leader: execute --> entry --> disk ------+
//!                           ^                                         '-----> followers -+--> a majority has it
//!   client <--answers-------+------------------Answer------------------------------------'
//! ```
//!
//! Only the leader executes. The log carries the results, so time, random numbers and a later release cannot make two copies differ.
//!
//! A turn of the owner: `set_time`; any of `submit`, `handle_*` and `tick`; `flush`; then it takes `outputs`, `poll_save` and `answers`.
//! An owner that has called `work_in_steps` also takes `poll_job`, and begins the next turn at once while `has_work`.
//!
//! Lives here: this entry point. In reading order: `places`, `client`, `state_machine::request`, `consensus::{leader, thrifty}`,
//! `state_machine`, `state_machine::sessions`, `consensus::{group, elections, log, membership, peers, host, wire}`,
//! `consensus::{compaction, jobs, loading, lending, prefetch, codec, snapshot_transfer, wal}`, `state_machine::memory`, `status`.
//! Not here: the thread, its sockets and its files (`runtime`).
//! Raft is that of TiKV (raft-rs); Ongaro's dissertation describes it.

mod client;
mod consensus;
mod mistakes;
mod places;
mod state_machine;
mod status;

use arrayvec::ArrayVec;

use self::client::Outstanding;
pub use self::client::{Answers, Client, Wishes};
pub(crate) use self::client::{Confirmation, Notice, Task, Walk};
pub use self::consensus::elections::TICK_MS;
use self::consensus::group::{Group, Lineage, Replica};
use self::consensus::host::Host;
pub use self::consensus::host::Options;
use self::consensus::jobs::JobResult;
#[doc(hidden)]
pub use self::consensus::jobs::{Finished, Job};
pub use self::consensus::wal::{NeededSaves, Restored, Save};
use self::consensus::wire::{Beacon, Message};
pub use self::mistakes::Mistake;
use self::places::groups_in;
pub use self::places::{GROUPS_COUNT, Node, Places, group_of};
pub(crate) use self::state_machine::memory::{address_bytes, full_bytes};
pub use self::state_machine::request::write_command;
pub(crate) use self::state_machine::request::write_home;
pub use self::status::{CopyStatus, GroupStatus, Status};
use crate::engine::{KeyCount, MissingFeatures};
use crate::peer::frame::FrameError;
use crate::time::{Monotonic, Timestamp};

/// One node's part of the keyspace.
pub struct Keyspace {
    host: Host,
    groups: Vec<Group>,
    outstanding: Outstanding,
    /// Groups to which something has happened in this turn.
    touched: u64,
    /// Groups that wait for a save.
    saving: u64,
    /// Groups whose state machine is being loaded.
    loading: u64,
    /// Groups that this node leads, and that lie on their hosts.
    settled: u64,
    /// The last beacon, and when the next one is due.
    beacon: (Beacon, Monotonic),
    ticks_count: u64,
    is_disk_stalled: bool,
    is_halted: bool,
    /// The messages to this node that are being handled.
    own_input: Vec<u8>,
}

impl Keyspace {
    /// With the replicas that a start has read. It founds and moves nothing before `set_places`.
    ///
    /// # Errors
    /// The memory cannot be mapped.
    pub fn new(options: Options, mut restored: Restored, now: Timestamp, at: Monotonic) -> std::io::Result<Self> {
        let (memory, (places, bulk, saves, scratch)) =
            (state_machine::memory::Memory::new(options.memory_bytes)?, Default::default());
        let peers = consensus::peers::Peers::new();
        let mut host = Host {
            options,
            now,
            at,
            places,
            peers,
            bulk,
            saves,
            memory,
            jobs: Default::default(),
            step_bytes: usize::MAX,
            budget_bytes: usize::MAX,
            owed_bytes: 0,
            is_stopping: false,
            is_disk_short: false,
            missing: MissingFeatures::default(),
            scratch,
            scripts_until: at,
        };
        host.saves.has_disk = host.options.has_disk;
        host.peers.handle_link(host.options.node, true, at);
        let count = host.options.groups_count;
        Ok(Self {
            groups: (0..count)
                .map(|number| Group::new(number, restored.replicas.remove(&number).unwrap_or_default(), &host))
                .collect(),
            outstanding: Outstanding::new(count),
            host,
            touched: u64::MAX,
            saving: 0,
            loading: 0,
            settled: 0,
            beacon: Default::default(),
            ticks_count: 0,
            is_disk_stalled: false,
            is_halted: false,
            own_input: Vec::new(),
        })
    }

    /// From now on a turn loads and saves only about this many bytes of a large group, and leaves its snapshots to jobs.
    #[doc(hidden)]
    pub fn work_in_steps(&mut self, step_bytes: usize) {
        (self.host.step_bytes, self.host.budget_bytes) = (step_bytes, step_bytes);
    }

    /// The next job for another thread. `handle_finished` follows.
    #[doc(hidden)]
    pub fn poll_job(&mut self) -> Option<Job> {
        self.host.jobs.waiting.pop_front()
    }

    /// Takes the result of a job.
    #[doc(hidden)]
    pub fn handle_finished(&mut self, Finished(result): Finished) {
        match result {
            JobResult::Replayed { group, snapshot } => {
                self.host.jobs.is_replaying = false;
                self.groups[usize::from(group)].handle_replayed(snapshot);
                self.touched |= 1 << group;
            }
            JobResult::Executed { group, id, request } => {
                self.host.jobs.requests_count -= 1;
                self.groups[usize::from(group)].handle_executed(id, request, &mut self.host);
                self.touched |= 1 << group;
            }
            JobResult::Freed => {}
        }
    }

    /// Whether the next turn has work even if nothing happens.
    #[doc(hidden)]
    pub fn has_work(&self) -> bool {
        self.loading != 0
    }

    /// A turn begins. `at` never goes back.
    pub fn set_time(&mut self, now: Timestamp, at: Monotonic) {
        (self.host.now, self.host.at) = (now, at);
    }

    /// Tells which writes another node's release could not apply.
    pub(crate) fn set_missing_features(&mut self, missing: MissingFeatures) {
        self.host.missing = missing;
    }

    /// The member table has changed.
    pub fn set_places(&mut self, places: Places) {
        (self.host.places, self.settled) = (places, 0);
    }

    /// Takes a request for a group, with a body of `write_command`. Exactly one answer follows, within 5 s.
    pub fn submit(&mut self, client: Client, group: u8, body: &[u8], wishes: Wishes) {
        let (host, replica) = (&mut self.host, &mut self.groups[usize::from(group)]);
        if wishes.may_be_stale
            && replica.machine.is_open
            && replica.is_certain(host)
            && !self.outstanding.has_from(group, client)
            && let Some(answer) = state_machine::request::read_stale(&mut replica.machine, body, host)
        {
            return self.outstanding.answers.push(client, &answer);
        }
        self.outstanding.push(replica, client, body, wishes.is_hasty, host.at);
    }

    /// Takes what needs more than one request. Notices follow, beside the answers.
    pub(crate) fn begin(&mut self, client: Client, task: Task) {
        self.outstanding.begin(client, task, &self.host);
    }

    /// Bytes of the requests that have no answer yet.
    pub fn outstanding_bytes(&self) -> usize {
        self.outstanding.bytes
    }

    /// The link to another node was made or lost. Both nodes must hear of a new link before its first byte.
    pub fn handle_link(&mut self, node: Node, is_up: bool) {
        if node != self.host.options.node {
            self.outstanding.rewind(self.host.peers.handle_link(node, is_up, self.host.at));
            self.host.bulk.handle_link(node);
            self.groups.iter_mut().filter(|_| !is_up).for_each(|group| group.handle_lost_link(node, &self.host));
            // The first message on a link tells which voter is behind it.
            self.host.peers.send(node, 0, &Message::Beacon(self.beacon_now()));
        }
    }

    /// Handles the whole messages at the front of a link's bytes, and returns their length.
    ///
    /// # Errors
    /// A message cannot be read: the link must end.
    pub fn handle_bytes(&mut self, node: Node, bytes: &[u8]) -> Result<usize, FrameError> {
        let mut rest = bytes;
        loop {
            let messages: ArrayVec<_, { consensus::prefetch::MESSAGES_MAX }> =
                std::iter::from_fn(|| consensus::wire::split_off(&mut rest)).take(consensus::prefetch::MESSAGES_MAX).collect();
            if messages.is_empty() {
                return Ok(bytes.len() - rest.len());
            }
            consensus::prefetch::foresee(&self.groups, &messages);
            messages.iter().try_for_each(|message| self.read(node, message))?;
        }
    }

    fn read(&mut self, node: Node, message: &[u8]) -> Result<(), FrameError> {
        match Message::read(message)? {
            Some((_, Message::Piece { is_last, bytes })) => {
                self.host.peers.send(node, 0, &Message::PieceTaken);
                if let Some(whole) = self.host.bulk.handle_piece(node, bytes, is_last)? {
                    Message::read_shared(&whole)?.into_iter().for_each(|(group, message)| self.handle(node, group, message));
                }
            }
            Some((group, message)) => self.handle(node, group, message),
            None => {}
        }
        Ok(())
    }

    fn handle(&mut self, node: Node, number: u8, message: Message<'_>) {
        let Self { host, groups, outstanding, .. } = self;
        let Some(group) = groups.get_mut(usize::from(number)) else { return };
        match message {
            Message::Beacon(beacon) => return outstanding.rewind(host.peers.handle_beacon(node, beacon, host.at)),
            Message::Answer { reign, origin, number, answer } if origin == host.options.origin => {
                if host.peers.takes_answer(group.number, reign) || host.has(Mistake::LateAnswerTaken) {
                    outstanding.handle_answer(group.number, number, answer, host.at);
                }
                return;
            }
            Message::Again => return outstanding.handle_again(number),
            Message::NeedsTexts => return outstanding.handle_needs_texts(number),
            _ if self.is_halted => return,
            Message::Raft(lineage, message) => group.handle_raft(node, lineage, message, host),
            Message::Request(request) => group.handle_request(node, &request, host),
            Message::Done { origin, floor } if group.serves() => {
                group.machine.sessions.get_mut(&origin).into_iter().for_each(|session| session.raise_floor(floor));
            }
            Message::Stray { voter } => group.handle_stray(node, voter, host),
            Message::Evicted { lineage, term, index } => group.handle_evicted(lineage, (term, index), host),
            Message::Emptied { voter } => group.handle_emptied(voter),
            Message::PieceTaken => host.bulk.handle_taken(node, &mut host.peers),
            _ => {}
        }
        self.touched |= 1 << number;
    }

    /// All saves through this number are durable.
    pub fn handle_saved(&mut self, number: u64) {
        self.host.saves.handle_durable(number);
        self.touched |= std::mem::take(&mut self.saving);
    }

    /// Each `TICK_MS`. Ticks that a pause has swallowed are not made up for.
    pub fn tick(&mut self) {
        let Self { host, groups, .. } = self;
        self.outstanding.tick(host);
        if self.is_halted {
            return;
        }
        (self.ticks_count, self.touched, self.settled) = (self.ticks_count + 1, u64::MAX, 0);
        let mut budget = consensus::membership::Budget {
            moves: MOVES_MAX,
            transfers: usize::from(self.ticks_count.is_multiple_of(TRANSFER_TICKS)),
        };
        for group in groups.iter_mut() {
            group.tick(host);
            consensus::membership::found_if_new(group, host);
            self.settled |= u64::from(consensus::membership::steer(group, &mut budget, host)) << group.number;
            group.tick_thrift();
            host.peers.founded |= u64::from(group.machine.is_open || group.floor > 0) << group.number;
        }
        let (now, is_mistaken) = ((host.now, host.at), host.has(Mistake::FollowerExpires));
        host.memory.tidy(host.jobs.requests_count, || groups.iter_mut().map(|group| group.tidy(now, is_mistaken)).sum());
    }

    /// Ends a turn.
    pub fn flush(&mut self) {
        self.touched |= self.loading;
        loop {
            self.outstanding.send(&self.groups, &mut self.host);
            self.take_own_input();
            for (group, voter, has_arrived) in std::mem::take(&mut self.host.bulk.ended) {
                self.groups[usize::from(group)].handle_snapshot_end(voter, has_arrived);
            }
            let count = self.host.options.groups_count;
            for group in groups_in(std::mem::take(&mut self.touched)).take_while(|group| *group < count) {
                self.groups[usize::from(group)].flush(&mut self.host);
                self.saving |= u64::from(self.groups[usize::from(group)].waits_for_disk()) << group;
                self.loading &= !(1 << group);
                self.loading |= u64::from(self.groups[usize::from(group)].is_reading_log()) << group;
                self.review_beacon_of(group);
            }
            if self.host.at >= self.beacon.1 {
                self.beacon = (self.beacon_now(), self.host.at + BEACON_MS);
                self.host.peers.send_to_all(0, &Message::Beacon(self.beacon.0));
            }
            if !self.take_own_input() && !self.outstanding.has_unsent() {
                self.host.budget_bytes = self.host.step_bytes.saturating_add(std::mem::take(&mut self.host.owed_bytes));
                return;
            }
        }
    }

    /// Returns whether there was any.
    fn take_own_input(&mut self) -> bool {
        let (me, mut input) = (self.host.options.node, std::mem::take(&mut self.own_input));
        self.host.peers.output(me).into_iter().for_each(|output| std::mem::swap(output, &mut input));
        let has_any = self.handle_bytes(me, &input).is_ok_and(|length| length > 0);
        input.clear();
        input.shrink_to(OWN_INPUT_KEPT_BYTES_MAX);
        self.own_input = input;
        has_any
    }

    /// Origins hear at once when a group begins or ceases to serve here.
    fn review_beacon_of(&mut self, group: u8) {
        if self.groups[usize::from(group)].serves() != (self.beacon.0.served >> group & 1 != 0) {
            self.beacon.1 = Monotonic::LONG_AGO;
        }
    }

    fn beacon_now(&self) -> Beacon {
        let mask = |has: fn(&Group) -> bool| self.groups.iter().map(|group| u64::from(has(group)) << group.number).sum::<u64>();
        let (host, served) = (&self.host, mask(Group::serves));
        Beacon {
            voter: host.options.voter,
            places: host.places.digest,
            held: mask(Group::is_founded),
            founded: host.peers.founded,
            served,
            settled: self.settled & served,
            is_full: host.memory.is_full(),
            is_stopping: host.is_stopping || self.is_disk_stalled || self.loading != 0,
            is_halted: self.is_halted,
            asks_for_texts: true,
        }
    }

    /// The bytes for each link. The owner takes them out.
    pub fn outputs(&mut self) -> impl Iterator<Item = (Node, &mut Vec<u8>)> {
        self.host.peers.outputs().filter(|(_, bytes)| !bytes.is_empty())
    }

    /// The answers for this node's clients.
    pub fn answers(&mut self) -> &mut Answers {
        &mut self.outstanding.answers
    }

    /// The next bytes for the disk. `handle_saved` follows.
    pub fn poll_save(&mut self) -> Option<Save> {
        self.host.saves.poll()
    }

    /// Puts all of a group into the next save, so that the disk may drop its earlier ones. Behind `flush`. After `work_in_steps`,
    /// a large group takes several saves.
    pub fn save_anew(&mut self, number: u8) {
        if let Some(group) = self.groups.get_mut(usize::from(number)) {
            group.save_anew(&mut self.host);
            self.saving |= u64::from(group.waits_for_disk()) << number;
        }
    }

    /// While the disk takes nothing, as when it is full, no other node asks this one to lead.
    pub fn set_disk_stalled(&mut self, is_stalled: bool) {
        self.is_disk_stalled = is_stalled;
    }

    /// While the disk has room only for deletes, the groups that this node leads refuse to add data.
    pub(crate) fn set_disk_short(&mut self, is_short: bool) {
        self.host.is_disk_short = is_short;
    }

    /// Whether the groups of this node have no other voter that could go on without it.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.host.places.voters(0).len() == 1
    }

    /// The disk has failed: this node hosts nothing any more, and still passes requests on.
    pub fn halt(&mut self) {
        (self.is_halted, self.host.saves, self.beacon.1) = (true, Default::default(), Monotonic::LONG_AGO);
        self.groups.iter_mut().for_each(|group| *group = Group::new(group.number, Replica::default(), &self.host));
    }

    /// The node is about to stop: its leads go to others from now on.
    pub fn hand_over(&mut self) {
        (self.host.is_stopping, self.beacon.1) = (true, Monotonic::LONG_AGO);
    }

    /// Whether a stop now would interrupt nobody: no request waits, and no group is led here that has another voter.
    pub fn has_handed_over(&self) -> bool {
        self.outstanding.is_empty()
            && self.groups.iter().all(|group| group.leading.is_none() || group.members.voters.len() == 1)
    }

    /// Begins a group anew from this node's copy, or from nothing, after it has lost its majority for good.
    /// `recoveries` must exceed that of every copy. Confirmed writes that this copy lacks are lost.
    pub fn recover(&mut self, group: u8, recoveries: u16) {
        if let Some(group) = self.groups.get_mut(usize::from(group)).filter(|_| !self.is_halted) {
            group.found(Lineage::new(recoveries, self.host.now, self.host.options.voter), &mut self.host);
            self.touched |= 1 << group.number;
        }
    }

    /// The figures now. O(groups).
    pub fn status(&self) -> Status {
        Status {
            failed_count: self.outstanding.failed_count,
            is_halted: self.is_halted,
            ..status::of(&self.groups, &self.host)
        }
    }

    /// The keys of this node's replicas: one count for each database of each group. O(groups).
    pub(crate) fn key_counts(&self, now: Timestamp) -> Vec<(u8, KeyCount)> {
        let held = self.groups.iter().filter(|group| group.is_held());
        held.flat_map(|group| group.machine.engine.key_counts(now)).collect()
    }

    /// The engine of a group and its time, while it has exactly the entries that were applied.
    #[cfg(feature = "planted_faults")]
    pub fn certain_engine(&mut self, group: u8) -> Option<(&mut crate::engine::Engine, Timestamp)> {
        let group = self.groups.get_mut(usize::from(group)).filter(|group| group.is_held() && group.is_certain(&self.host))?;
        Some((&mut group.machine.engine, group.machine.logged))
    }
}

/// Time between two beacons, in milliseconds.
const BEACON_MS: u64 = 100;
/// Groups that one leader sends to new hosts at a time.
const MOVES_MAX: usize = 2;
/// Ticks between two groups that a node gives back to their first hosts.
const TRANSFER_TICKS: u64 = 4;
/// Memory that is kept for the messages to this node, in bytes.
const OWN_INPUT_KEPT_BYTES_MAX: usize = 256 << 10;
