//! Drives one Raft group on one node: the Raft node, its log, and the state machine that the log builds.
//!
//! ```text
//!   empty --snapshot--> follower <--> leader     a deposed leader with uncommitted changes rebuilds its state machine from the log
//!     ^--- evicted --------'
//! ```
//!
//! An empty replica keeps its term and its vote, but never votes: it cannot tell whether it has acknowledged entries that a
//! candidate lacks. *Evicted* means removed from the group, and to *found* a group is to bootstrap it.
//!
//! Lives here: the calls that drive the `raft` crate. Not here: a leader's replies (`leader`), the choice of voters
//! (`membership`), the timers (`elections`), snapshots (`compaction`), rebuilding the state machine (`loading`).

use std::collections::VecDeque;

use raft::eraftpb::{self, ConfChange, ConfChangeType, ConfState, Entry, MessageType, Snapshot};
use raft::{ProgressState, RawNode, SnapshotStatus, StateRole};

use super::codec::{bytes_of_change, change_in, is_normal, snapshot_of};
use super::compaction::Compaction;
use super::elections;
use super::host::Host;
use super::leader::{Leading, Postponed};
use super::loading::Loading;
use super::log::Store;
use super::wal::Base;
use super::wire::{Message, Reign, Request};
use crate::ordered::mistakes::Mistake;
use crate::ordered::places::Node;
use crate::ordered::state_machine::Machine;
use crate::time::{Monotonic, Timestamp};

/// Distinguishes two foundings of a group, whose logs have nothing in common. The greater lineage replaces the other.
///
/// ```text
///   | recoveries 12 | seconds since 1970, inverted 32 | random 20 |        so a later recovery wins, else the older group
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ordered) struct Lineage(pub u64);

impl Lineage {
    pub fn new(recoveries: u16, now: Timestamp, founder: u64) -> Self {
        // One node may found a group twice within a second.
        let chance = founder.wrapping_add(now.unix_ms) & 0xf_ffff;
        Self(u64::from(recoveries.min(0xfff)) << 52 | u64::from(!now.seconds().0) << 20 | chance)
    }

    pub fn recoveries(self) -> u16 {
        (self.0 >> 52) as u16
    }
}

/// The state of a group that survives a restart.
#[derive(Default)]
pub(in crate::ordered) struct Replica {
    pub lineage: Lineage,
    /// The replica was evicted at this index, and accepts no older snapshot.
    pub floor: u64,
    pub store: Store,
}

pub(in crate::ordered) struct Group {
    pub number: u8,
    pub lineage: Lineage,
    pub floor: u64,
    pub raft: RawNode<Store>,
    pub machine: Machine,
    pub applied: u64,
    /// Voters and learners as of `applied`.
    pub members: ConfState,
    pub leading: Option<Leading>,
    /// The state machine could not apply an entry. Only a snapshot repairs it.
    pub is_damaged: bool,
    /// The result of `membership::is_stillborn` at the last tick.
    pub is_stillborn: bool,
    pub(super) compaction: Option<Compaction>,
    /// The state machine is incomplete.
    pub(super) loading: Option<Box<Loading>>,
    /// The replica is being saved in pieces.
    pub(super) base: Option<Base>,
    unsaved: VecDeque<Unsaved>,
    /// The number of the save that contains the commit of the last membership change.
    change_save: u64,
    /// The time at which this replica last heard from a leader, or asked whether it is still a member.
    heard_at: Monotonic,
    /// A damaged replica requests no snapshot before this time.
    mend_at: Monotonic,
}

/// Messages that may be sent once a save is durable.
struct Unsaved {
    /// `AFTER_BASE` until the last piece of a base has a save.
    save: u64,
    ready: u64,
    messages: Vec<eraftpb::Message>,
}

impl Group {
    pub fn new(number: u8, Replica { lineage, floor, store }: Replica, host: &Host) -> Self {
        let (applied, members) = (store.snapshot_index(), store.snapshot.get_metadata().get_conf_state().clone());
        let mut group = Self {
            number,
            lineage,
            floor,
            raft: elections::start(store, host),
            machine: host.new_machine(number),
            applied,
            members,
            leading: None,
            is_damaged: false,
            is_stillborn: false,
            compaction: None,
            loading: None,
            base: None,
            unsaved: VecDeque::new(),
            change_save: 0,
            heard_at: host.at,
            mend_at: Monotonic::LONG_AGO,
        };
        group.load_at_once(applied, host);
        group
    }

    /// Begins a lineage whose only voter is this node. The initial state is the result of this node's whole log.
    pub fn found(&mut self, lineage: Lineage, host: &mut Host) {
        self.load_at_once(self.raft.store().last(), host);
        self.machine.is_open = false;
        let mut store = Store::default();
        store.hard.term = 1;
        store.install(snapshot_of((1, 1), (vec![host.options.voter], Vec::new()).into(), self.machine.snapshot().into()));
        self.replace(Replica { lineage, floor: 0, store }, host);
        _ = self.raft.campaign();
    }

    fn replace(&mut self, replica: Replica, host: &mut Host) {
        *self = Self::new(self.number, replica, host);
        self.save_base(true, host);
    }

    /// Saves this whole replica again, unless that is under way.
    pub fn save_anew(&mut self, host: &mut Host) {
        if self.base.is_none() {
            self.save_base(false, host);
        }
    }

    /// Adds this whole replica to the next save, or its first piece. `is_replacing`: the replica on disk is another one.
    fn save_base(&mut self, is_replacing: bool, host: &mut Host) {
        if host.saves.has_disk && host.is_large(self.raft.store().bytes()) {
            self.base = Some(Base::new(is_replacing));
            return self.continue_base(host);
        }
        host.saves.put_base(self.number, (self.lineage, self.floor), self.raft.store());
        self.end_base(host);
    }

    /// Saves the next piece once the last one is durable, so that no entry waits behind more than one.
    fn continue_base(&mut self, host: &mut Host) {
        if let Some(base) = self.base.as_mut().filter(|base| host.saves.is_durable(base.save))
            && host.saves.put_piece(self.number, (self.lineage, self.floor), self.raft.store(), base, host.step_bytes)
        {
            self.end_base(host);
        }
    }

    fn end_base(&mut self, host: &Host) {
        self.base = None;
        self.unsaved
            .iter_mut()
            .filter(|unsaved| unsaved.save == AFTER_BASE)
            .for_each(|unsaved| unsaved.save = host.saves.latest());
    }

    pub fn is_held(&self) -> bool {
        self.raft.store().snapshot_index() > 0
    }

    /// Whether this node has a replica that a new founding must not replace.
    pub fn is_founded(&self) -> bool {
        self.is_held() && !self.is_stillborn
    }

    pub fn waits_for_disk(&self) -> bool {
        !self.unsaved.is_empty() || self.base.is_some()
    }

    /// Whether this node leads the group and accepts requests.
    pub fn serves(&self) -> bool {
        self.machine.is_open && self.leading.as_ref().is_some_and(|leading| leading.has_begun && leading.heir.is_none())
    }

    /// Whether the state machine contains only committed changes.
    pub fn is_certain(&self, host: &Host) -> bool {
        !self.is_damaged
            && !self.is_loading()
            && self.leading.as_ref().is_none_or(|leading| !leading.is_ahead(self.applied, &self.machine, host))
    }

    /// Passes a request to the leader. If this node does not serve the group, it drops the request; a beacon tells the origin.
    pub fn handle_request(&mut self, node: Node, request: &Request<'_>, host: &mut Host) {
        // During a loan, `Again` would make the origin send its long request at each tick.
        if !self.serves() || self.loan().is_some() {
            return;
        } else if self.is_loading() || self.is_overgrown(host) {
            host.peers.send(node, self.number, &Message::Again);
        } else if let Some(leading) = &mut self.leading {
            leading.voters_count = self.members.voters.len();
            if let Some(Postponed { execution, bounds }) =
                leading.handle_request((node, self.number), request, &mut self.machine, host)
            {
                self.lend(request, execution, bounds, host);
            }
        }
        self.roll_back_if_spoiled(host);
    }

    pub fn handle_raft(&mut self, node: Node, lineage: Lineage, message: eraftpb::Message, host: &mut Host) {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot};
        let is_from_leader = matches!(message.msg_type, MsgAppend | MsgHeartbeat | MsgSnapshot);
        if message.to != host.options.voter || [0, message.to].contains(&message.from) || message.term == 0 {
            return;
        } else if is_from_leader && (lineage > self.lineage || (lineage < self.lineage && self.is_orphan(host.at))) {
            self.give_way(lineage, host);
        } else if lineage < self.lineage && self.is_founded() {
            host.peers.send(node, self.number, &Message::Evicted { lineage: self.lineage, term: 0, index: 0 });
            return;
        }
        if lineage != self.lineage || !(is_from_leader || self.is_held()) {
            return;
        }
        if message.msg_type == MsgHeartbeat && message.commit > 0 && !self.is_held() && self.raft.snap().is_none() {
            host.peers.send(node, self.number, &Message::Emptied { voter: message.to });
        }
        if message.msg_type == MessageType::MsgTimeoutNow {
            // The successor campaigns only after it has applied all membership changes.
            self.flush(host);
        }
        if self.takes(&message, host) {
            if is_from_leader && message.term >= self.raft.raft.term {
                self.heard_at = host.at;
            }
            _ = self.raft.step(message);
            self.review_role(host);
        }
    }

    /// Whether a message may be passed to the `raft` crate. The crate panics on messages that contradict its log, and accepts a
    /// snapshot that it has requested even if the snapshot is too old.
    fn takes(&self, message: &eraftpb::Message, host: &Host) -> bool {
        let (raft, last_index) = (&self.raft.raft, self.raft.raft.raft_log.last_index());
        match message.msg_type {
            _ if self.unsaved.len() >= UNSAVED_TURNS_MAX && self.leading.is_none() => false,
            _ if message.term < raft.term => true,
            MessageType::MsgHeartbeat => message.commit <= last_index,
            MessageType::MsgAppendResponse => message.term > raft.term || message.index.max(message.reject_hint) <= last_index,
            MessageType::MsgAppend => {
                let mut terms = std::iter::once(message.log_term).chain(message.entries.iter().map(|entry| entry.term));
                let has_room = host.saves.pending_bytes() < UNSAVED_BYTES_MAX && !self.is_overgrown(host);
                terms.all(|term| (1..=message.term).contains(&term)) && has_room
            }
            MessageType::MsgSnapshot => {
                let metadata = message.get_snapshot().get_metadata();
                metadata.index >= self.floor.max(raft.pending_request_snapshot) && metadata.term <= message.term
            }
            MessageType::MsgTimeoutNow => self.may_campaign(),
            _ => true,
        }
    }

    fn may_campaign(&self) -> bool {
        let log = &self.raft.raft.raft_log;
        !self.is_damaged && !self.is_loading() && log.persisted == log.last_index() && log.applied == self.applied
    }

    /// Whether this replica's founding has failed, so that a younger one may replace it.
    fn is_orphan(&self, at: Monotonic) -> bool {
        let has_had_nothing = !self.is_held() && self.floor == 0 && self.lineage.recoveries() == 0;
        self.is_stillborn || (has_had_nothing && at >= self.heard_at + ORPHAN_MS)
    }

    /// Drops this lineage for another one.
    fn give_way(&mut self, lineage: Lineage, host: &mut Host) {
        if self.is_held() && self.machine.is_open {
            log::warn!(
                "ordered group {}: this node drops its copy, because the ring has a recovered or older one.",
                self.number
            );
        }
        self.replace(Replica { lineage, ..Replica::default() }, host);
    }

    /// Tells a replica that hears from no leader that it is not a member. This waits until a quorum knows of the removal,
    /// because the other voters may still need its vote.
    pub fn handle_stray(&mut self, node: Node, voter: u64, host: &mut Host) {
        let (raft, voters) = (&self.raft.raft, &self.members.voters);
        let knows = |voter: &&u64| {
            raft.prs().get(**voter).is_some_and(|progress| progress.committed_index >= raft.store().changed_index)
        };
        let is_known = 2 * voters.iter().filter(knows).count() > voters.len() && host.saves.is_durable(self.change_save);
        if self.serves() && !raft.has_pending_conf() && raft.prs().get(voter).is_none() && is_known {
            host.peers.send(
                node,
                self.number,
                &Message::Evicted { lineage: self.lineage, term: raft.term, index: self.applied },
            );
        }
    }

    /// Resets the progress of a member that has dropped all entries it acknowledged: its eviction notice arrived after it was
    /// added again.
    pub fn handle_emptied(&mut self, voter: u64) {
        if voter != self.raft.raft.id
            && let Some(progress) = self.raft.raft.mut_prs().get_mut(voter).filter(|progress| progress.matched > 0)
        {
            progress.matched = 0;
            progress.become_probe();
        }
    }

    pub fn handle_lost_link(&mut self, node: Node, host: &Host) {
        self.end_thrift();
        if host.peers.node_of(self.raft.raft.leader_id) == Some(node) {
            elections::end_lease(&mut self.raft);
        }
    }

    pub fn handle_evicted(&mut self, lineage: Lineage, (term, index): (u64, u64), host: &mut Host) {
        let log = &self.raft.raft.raft_log;
        if lineage > self.lineage || (lineage < self.lineage && self.is_stillborn) {
            self.give_way(lineage, host);
        } else if lineage == self.lineage && self.is_held() && (log.last_term(), log.last_index()) <= (term, index) {
            let mut store = Store::default();
            store.hard = eraftpb::HardState { commit: 0, ..self.raft.raft.hard_state() };
            self.replace(Replica { lineage, floor: index, store }, host);
        }
    }

    pub fn handle_snapshot_end(&mut self, voter: u64, has_arrived: bool) {
        if self.leading.is_some() {
            self.raft.report_snapshot(voter, if has_arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
        }
    }

    /// Proposes to add, promote, demote or remove a member, unless a change is in progress.
    pub fn change(&mut self, change_type: ConfChangeType, voter: u64) {
        if self.leading.is_some() && !self.raft.raft.has_pending_conf() {
            let change = ConfChange { change_type, node_id: voter, ..ConfChange::default() };
            _ = self.raft.propose_conf_change(bytes_of_change(&change), change);
        }
    }

    /// Whether a member responds to this leader and lacks only entries that are in flight or held back. Such a member has the
    /// last membership change, so no earlier eviction notice can evict it.
    pub fn keeps_up(&self, voter: u64, host: &Host) -> bool {
        let answers = host.peers.node_of(voter).and_then(|node| host.peers.voter_of(node, host.at)) == Some(voter);
        // After a snapshot, the `raft` crate keeps probing until there is another entry.
        let progress = self.raft.raft.prs().get(voter).filter(|progress| progress.state != ProgressState::Snapshot);
        let lag_max = LAG_ENTRIES_MAX + self.leading.as_ref().map_or(0, |leading| leading.thrift.allowed_lag());
        let index_min = self.applied.saturating_sub(lag_max).max(self.raft.store().changed_index);
        answers && progress.is_some_and(|progress| progress.matched >= index_min)
    }

    /// Runs the group's timers. Called every `TICK_MS`.
    pub fn tick(&mut self, host: &mut Host) {
        if !self.is_held() {
            return;
        }
        if self.leading.is_none() && host.at >= self.heard_at + STRAY_MS {
            self.heard_at = host.at;
            if let Some(leader) = host.peers.leader(self.number) {
                host.peers.send(leader, self.number, &Message::Stray { voter: host.options.voter });
            }
        }
        let last_index = self.raft.raft.raft_log.last_index();
        if self.leading.as_mut().is_some_and(|leading| leading.is_stuck(self.applied, last_index)) {
            self.resign();
        } else if self.leading.is_some() || self.may_campaign() {
            elections::tick(&mut self.raft, self.number, &self.members.voters, host);
        } else if self.is_damaged {
            self.ask_for_copy(host.at);
        } else if self.is_loading() {
            // The lease must run out, so that this replica can vote for another leader.
            self.raft.raft.election_elapsed += 1;
        }
        self.review_role(host);
        if self.serves() {
            self.machine.forget_sessions(host.at.minus_ms(SESSION_MS));
        }
    }

    /// Ticks thrifty replication. Called every tick, after `membership::steer`.
    pub fn tick_thrift(&mut self) {
        if let Some(leading) = &mut self.leading {
            let is_changing = leading.heir.is_some() || self.raft.raft.has_pending_conf();
            leading.thrift.tick(&mut self.raft.raft, is_changing);
        }
    }

    fn end_thrift(&mut self) {
        self.leading.iter_mut().for_each(|leading| leading.thrift.open(&mut self.raft.raft));
    }

    /// Requests a snapshot, but only at intervals: a new one may be as useless as the last.
    fn ask_for_copy(&mut self, at: Monotonic) {
        // The lease must run out, so that this replica can vote for another leader.
        self.raft.raft.election_elapsed += 1;
        if self.raft.raft.raft_log.last_term() != self.raft.raft.term {
            // The replica accepts no entries while it waits, and this leader may never have the requested index.
            self.raft.raft.pending_request_snapshot = raft::INVALID_INDEX;
        } else if at >= self.mend_at && self.raft.request_snapshot().is_ok() {
            self.mend_at = at + MEND_MS;
        }
    }

    /// Lets the engine free memory. Returns the engine's live bytes.
    pub fn tidy(&mut self, (now, at): (Timestamp, Monotonic), follows_own_clock: bool) -> usize {
        if self.is_loading() {
            return self.loan().map_or_else(|| self.machine.live_bytes(), |loan| loan.live_bytes);
        }
        let (serves, machine) = (self.serves(), &mut self.machine);
        if serves || follows_own_clock {
            machine.advance(now, at);
        }
        // A leader that is transferring leadership could not propose the resulting changes.
        if serves || self.leading.is_none() {
            // Otherwise expired keys among live ones would keep a full node full. Asking for the counts starts a crawl.
            if at.ms() / crate::ordered::TICK_MS % u64::from(crate::ordered::GROUPS_COUNT) == u64::from(self.number) {
                machine.engine.census(machine.now);
            }
            machine.maintain();
            machine.note_changes();
        }
        machine.live_bytes()
    }

    fn resign(&mut self) {
        let term = self.raft.raft.term;
        self.raft.raft.become_follower(term, raft::INVALID_ID);
    }

    /// Begins or ends a term of leadership, following Raft's current role.
    fn review_role(&mut self, host: &mut Host) {
        let (leads, term) = (self.raft.raft.state == StateRole::Leader, self.raft.raft.term);
        if self.leading.as_ref().is_some_and(|leading| !leads || leading.reign.term != term) {
            let is_certain = self.is_certain(host) || host.has(Mistake::EngineKept);
            self.end_thrift();
            (self.leading, self.heard_at) = (None, host.at);
            self.compaction.take_if(|compaction| matches!(compaction, Compaction::Tentative { .. }));
            if is_certain { self.machine.follow() } else { self.load(host) }
        }
        if leads && self.leading.is_none() {
            self.leading = Some(Leading::new(Reign { lineage: self.lineage, term }, self.raft.raft.raft_log.last_index()));
        }
        if let Some(leading) = &mut self.leading
            && self.loading.is_none()
            && (self.applied >= leading.first_index || host.has(Mistake::ExecuteEarly))
            && !std::mem::replace(&mut leading.has_begun, true)
        {
            self.machine.lead(host.at);
        }
    }

    pub(super) fn note_damage(&mut self, why: &str) {
        log::error!("ordered group {}: this node cannot apply {why}, and asks the leader for a new copy.", self.number);
        self.is_damaged = true;
    }

    /// Does all work that has become possible: proposes, saves, sends, applies and replies.
    pub fn flush(&mut self, host: &mut Host) {
        self.continue_load(host);
        self.continue_base(host);
        loop {
            while self.unsaved.front().is_some_and(|unsaved| host.saves.is_durable(unsaved.save) || host.has(Mistake::Unsynced))
                && let Some(Unsaved { ready, messages, .. }) = self.unsaved.pop_front()
            {
                self.raft.on_persist_ready(ready);
                host.send((self.number, self.lineage), messages);
            }
            let persisted = self.raft.raft.raft_log.persisted;
            if (self.raft.raft.raft_log.applied + 1..=persisted).contains(&self.applied) {
                self.raft.advance_apply_to(self.applied);
            }
            self.lead(host);
            self.compact(host);
            if !self.raft.has_ready() {
                return;
            }
            self.take_ready(host);
        }
    }

    fn lead(&mut self, host: &mut Host) {
        self.review_role(host);
        let Some(leading) = &mut self.leading else { return };
        leading.release(self.number, self.applied, &self.machine, host);
        leading.thrift.review(&mut self.raft.raft, &self.members.voters);
        if self.is_damaged || !leading.propose(&mut self.raft, self.applied, &mut self.machine, host) {
            self.resign();
            return self.review_role(host);
        }
        leading.release(self.number, self.applied, &self.machine, host);
        let Some(heir) = leading.heir else { return };
        if leading.is_transferring && self.raft.raft.lead_transferee.is_none() {
            (leading.heir, leading.is_transferring) = (None, false);
        } else if !leading.is_transferring && !leading.has_waiting() && !leading.is_ahead(self.applied, &self.machine, host) {
            leading.is_transferring = true;
            // Sends the commit index to the successor.
            self.raft.ping();
            self.raft.transfer_leader(heir);
        }
    }

    fn take_ready(&mut self, host: &mut Host) {
        let mut ready = self.raft.ready();
        let mut messages = ready.take_messages();
        self.leading.iter().for_each(|leading| leading.thrift.hide_commit(&mut messages));
        host.send((self.number, self.lineage), messages);
        let has_snapshot = !ready.snapshot().is_empty();
        if has_snapshot {
            self.install(ready.snapshot().clone(), host);
        }
        let (store, entries) = (self.raft.mut_store(), ready.take_entries());
        self.base.iter_mut().for_each(|base| base.owed_bytes += entries.iter().map(super::log::bytes_of).sum::<usize>());
        // A voter that forgets a membership change may wait for votes that never come.
        let must_sync = ready.must_sync() || ready.hs().is_some_and(|hard| store.commits_change(hard.commit));
        ready.hs().into_iter().for_each(|hard| store.hard = hard.clone());
        if must_sync && !has_snapshot && !self.base.as_ref().is_some_and(|base| base.is_replacing) {
            host.saves.put_more(self.number, &store.hard, &entries);
        }
        assert!(store.append(entries), "Raft continues its own log");
        if has_snapshot {
            self.save_base(true, host);
        }
        let latest = if self.base.as_ref().is_some_and(|base| base.is_replacing) { AFTER_BASE } else { host.saves.latest() };
        let (save, mut messages) = (if must_sync { latest } else { 0 }, ready.take_persisted_messages());
        if !host.saves.is_durable(save) || !self.unsaved.is_empty() {
            // A slow disk must not look like a dead node. Without `commit`, heartbeat responses promise no durable state.
            let pulses = messages.extract_if(.., |message| message.msg_type == MessageType::MsgHeartbeatResponse);
            host.send((self.number, self.lineage), pulses.map(|pulse| eraftpb::Message { commit: 0, ..pulse }).collect());
        }
        self.unsaved.push_back(Unsaved { save, ready: ready.number(), messages });
        if let Some(leading) = &mut self.leading {
            ready.read_states().iter().for_each(|state| leading.confirm(&state.request_ctx));
        }
        let committed = ready.take_committed_entries();
        self.raft.advance_append_async(ready);
        for entries in committed.chunks(FORESEEN_ENTRIES_MAX) {
            if self.leading.is_none() && self.loading.is_none() {
                self.machine.foresee(entries.iter().map(|entry| &entry.data[..]));
            }
            entries.iter().for_each(|entry| self.apply(entry, host));
        }
    }

    fn install(&mut self, snapshot: Snapshot, host: &mut Host) {
        (self.applied, self.members) = (snapshot.get_metadata().index, snapshot.get_metadata().get_conf_state().clone());
        let (is_large, garbage) = (host.is_large(self.raft.store().bytes()), self.raft.mut_store().install(snapshot));
        if is_large {
            host.jobs.discard(garbage);
        }
        self.compaction = None;
        self.load(host);
    }

    fn apply(&mut self, entry: &Entry, host: &mut Host) {
        let is_own = self.leading.as_ref().is_some_and(|leading| entry.index > leading.first_index);
        if self.is_loading() {
            // The load must outrun the commits.
            host.owed_bytes += 2 * entry.data.len();
        } else if is_normal(entry) && !is_own && !self.is_damaged {
            host.memory.reserve(entry.data.len());
            self.machine.apply(&entry.data).unwrap_or_else(|why| self.note_damage(why.0));
        }
        self.applied = entry.index;
        if let Some(change) = change_in(entry)
            && let Ok(members) = self.raft.apply_conf_change(&change)
        {
            (self.members, self.raft.mut_store().changed_index) = (members, entry.index);
            self.change_save = host.saves.latest();
            if self.leading.is_some() && !self.members.voters.contains(&host.options.voter) {
                self.resign();
                self.review_role(host);
            }
        }
        self.confirm_snapshot(host);
    }
}

/// Stands for the save that will have the last piece of a base.
const AFTER_BASE: u64 = u64::MAX;
/// The most entries that a member may lack and still count as up to date.
pub(super) const LAG_ENTRIES_MAX: u64 = 8;
/// The number of entries whose items are prefetched together.
const FORESEEN_ENTRIES_MAX: usize = 8;
/// A replica asks whether it is still a member when its leader has been silent for this long, in milliseconds.
const STRAY_MS: u64 = 300;
/// A replica that has received no state from a founder follows another one after this long a silence, in milliseconds.
const ORPHAN_MS: u64 = 500;
/// Time between two snapshot requests of a damaged replica, in milliseconds.
const MEND_MS: u64 = 5000;
/// A follower accepts no messages while this many of its turns wait for its disk.
const UNSAVED_TURNS_MAX: usize = 4096;
/// A follower accepts no entries while this many bytes wait for its disk.
const UNSAVED_BYTES_MAX: usize = 64 << 20;
/// A session expires after this long without a request, in milliseconds. An origin stops repeating a request much sooner.
const SESSION_MS: u64 = 30_000;
