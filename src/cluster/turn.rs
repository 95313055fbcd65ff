//! The entry point of the cluster: the runtime and the simulator call [`Turn`], one core at one moment.
//!
//! ```text
//!   in:   place, submit (client, other core)   handle_request (of a peer)   handle_response, handle_link_* (our links)   tick
//!   out:  poll_output: answers, frames that are ready, links to be made or closed, requests for other cores of this node
//! ```
//!
//! Lives here: the order of steps for each event, and the short questions that all files ask (`reach`, `owns`, `hint`). Not here: the
//! state (`cluster`), the steps themselves.

use std::sync::Arc;

use super::conflicts::{self, reload};
use super::coordinator::cross_core::{self, OtherCores, Unpublished};
use super::coordinator::{self, coalesce, long_commands, majority, reads};
use super::disk::{hint_log, sync_acks, watermark};
use super::drain::{self, Drain};
use super::flash::resume;
use super::handoff::{self, TICK_MS, purge, replay};
use super::inbound::{self, responses};
use super::links::{Known, LinkId, LinkState, Links, Reach, Symptom};
use super::mistakes::planted;
use super::near_cache::{invalidation, subscriber};
use super::replication::{anti_entropy, commit, uses};
use super::state::operations::{Moved, OpState, Operation, OperationId, Passage};
use super::state::origin::{Origin, PeerRequest};
use super::state::output::{Outbox, Outputs, ReplySink};
use super::state::requests::Moment;
use super::txn::mset_sender;
use super::upstream::loads;
use super::view::{Owners, PeerId, View};
use super::{
    Cluster, Mistake, blocking, clock_lead, flash, flush, heartbeat, mixed_versions, outside, reply, standstill, view_change,
};
use crate::buffer::Buffer;
use crate::command::Command;
use crate::engine::Engine;
use crate::engine::direct::RingState;
use crate::key::{self, Key};
use crate::limits;
use crate::metrics::Counters;
use crate::observe::Observer;
use crate::peer::agreement::{Agreement, Persistence};
use crate::peer::frame::{self, Frame, FrameError, Horizon, Stamp};
use crate::peer::handshake::Identity;
use crate::protocol::Head;
use crate::routing::{Place, Routes, ShardId};
use crate::time::{Monotonic, Timestamp};
use crate::txn::lock_request::Claim;
use crate::version::Version;

/// One core at one moment: what every decision about a request needs.
pub struct Turn<'a> {
    /// Its items.
    pub engine: &'a mut Engine,
    /// Its counters.
    pub counters: &'a mut Counters,
    /// Records commands for the clients that have asked to observe them.
    pub observer: &'a mut Observer,
    /// Its part of the ring.
    pub cluster: &'a mut Cluster,
    /// Which core it is.
    pub core: ShardId,
    /// Which core has which hash.
    pub routes: &'a Routes,
    /// The time of items.
    pub now: Timestamp,
    /// The time of deadlines.
    pub at: Monotonic,
}

impl Turn<'_> {
    /// Where a command is executed that can be executed at once, without asking or telling anybody; `None` if it cannot.
    #[inline]
    pub fn place(&mut self, command: &Command<'_>) -> Option<Place> {
        coordinator::place(self, command)
    }

    /// The conditions under which other cores may read this shard directly.
    pub(crate) fn ring_state(&mut self) -> RingState {
        reads::ring_state(self)
    }

    /// Whether a client's command must wait behind other clients for room in the table of requests. A lock holder's never does: the
    /// requests in the table may be waiting for its lock.
    #[inline]
    pub(crate) fn must_queue(&self, command: &Command<'_>) -> bool {
        (self.cluster.has_waiting_clients || self.cluster.is_crowded()) && !Claim::is_in(&command.verb)
    }

    /// Takes over a request of a client; its answer will be an output. False if too much is under way: ask again later.
    #[inline]
    pub fn submit(&mut self, origin: Origin, command: &Command<'_>, framing: Head, words: &[u8]) -> bool {
        self.submit_repeated(origin, Version::NONE, command, framing, words)
    }

    /// As `submit`, for a request of another core of this node. Where a node that has gone away may have executed it, it is not executed
    /// again if its key was written since `repeated_since` by others; 0 where none can have.
    #[inline]
    pub fn submit_repeated(
        &mut self,
        origin: Origin,
        repeated_since: Version,
        command: &Command<'_>,
        framing: Head,
        words: &[u8],
    ) -> bool {
        let taken = coordinator::take(self, origin, Passage { repeated_since, ..Passage::OWN }, command, framing, words);
        coordinator::advance_woken(self);
        taken
    }

    /// Flushes the whole ring. `least` is the greatest fence of the cores of this node, which have flushed; the answer is that of all, as eight
    /// bytes.
    pub fn flush_ring(&mut self, origin: Origin, least: Version) {
        flush::begin(self, origin, least);
    }

    /// Either side has refused a handshake with a member.
    pub(crate) fn handle_refusal(&mut self, node: PeerId, why: &str) {
        self.cluster.links.handle_refusal(node, why, self.at);
        outside::look(self);
    }

    /// The ring has removed this node. The view stays.
    pub(crate) fn handle_removal(&mut self) {
        outside::on_removed(self);
    }

    /// This node is about to end: this core takes no more commands of other nodes, and finishes what it coordinates.
    pub fn begin_drain(&mut self) {
        self.cluster.drain = Drain::Finishing;
        invalidation::end_all(self);
        subscriber::tick(self);
        // Waiting requests go back to their senders.
        responses::retry(self);
    }

    /// Whether it has finished that.
    pub fn has_finished(&self) -> bool {
        drain::has_finished(self) && invalidation::have_gone(self)
    }

    /// All cores of this node have: other nodes are to be told by `say_go_away`, over each link that they have made.
    pub fn end_drain(&mut self) {
        self.cluster.drain = Drain::Finished;
        responses::retry(self);
    }

    /// Writes what another node is told that has made a link to this core, once. False if it is not to be told.
    pub fn say_go_away(&self, output: &mut Buffer) -> bool {
        let has_finished = self.cluster.drain == Drain::Finished;
        if has_finished {
            drain::write_go_away(self, output);
        }
        has_finished
    }

    /// Another view counts from now on: one that was made by `View::next`. What is known of members that stay is kept.
    ///
    /// Links to nodes that are not in it are closed, and what was under way to them is lost as with a link. What a node may own now and did
    /// not before is dirty for it, as for one that has lost its memory: it gets it from whoever has it, and until then it answers for no
    /// key without asking. While nodes differ in their views, a key may have two coordinators, as in a partition: a read may be stale, and
    /// of two writes the later one stays. What was acknowledged is not lost, if a node that goes leaves another copy behind.
    pub fn handle_view(&mut self, view: Arc<View>) {
        invalidation::on_view(self);
        view_change::install(self, view);
        responses::retry(self);
        coordinator::advance_woken(self);
    }

    /// A node has shown who it is, over a connection of its own. Returns its id here, if it is in the view: else it may be in the next one,
    /// and is to be named again with what it asks then.
    pub fn handle_inbound(&mut self, identity: &Identity) -> Option<PeerId> {
        self.handle_inbound_agreed(identity, None)
    }

    /// As `handle_inbound`, with the agreement of the handshake.
    pub fn handle_inbound_agreed(&mut self, identity: &Identity, agreement: Option<&Arc<Agreement>>) -> Option<PeerId> {
        let node = self.cluster.view.peer_with_id(&identity.id).filter(|&node| node != self.cluster.view.me)?;
        // A control plane calls no core, and makes no offer whatever its release.
        let is_core = usize::from(identity.target_core) < limits::CORES_MAX;
        self.on_identity(
            node,
            identity,
            is_core.then(|| agreement.map(|agreement| agreement.persistence()).unwrap_or_default()),
        );
        self.on_contact(node);
        if is_core {
            self.cluster.failure_reports.on_inbound(self.at);
        }
        // An identity that is named again shows an old time, so only a link of ours lowers the lead.
        self.cluster
            .links
            .set_lead(node, clock_lead::lead_of(self, identity.unix_ms).max(self.cluster.links.node(node).lead_ms));
        if let Some(agreement) = agreement.filter(|_| identity.target_core == self.core.0) {
            self.cluster.links.handle_agreement(node, identity, agreement);
        }
        Some(node)
    }

    /// A connection of a peer has ended.
    pub fn handle_inbound_end(&mut self, connection: u32, generation: u32) {
        self.cluster.refused.forget(connection, generation);
        self.cluster.arrivals.forget(connection, generation);
    }

    /// Handles a request of a peer; what can be answered at once goes to `output`.
    ///
    /// # Errors
    /// It cannot be read: the connection must end.
    pub fn handle_request(&mut self, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
        self.serve(from, frame, &mut Unpublished, output)
    }

    /// `serve`, for the simulator.
    ///
    /// # Errors
    /// As `handle_request`.
    #[cfg(feature = "planted_faults")]
    pub fn handle_request_among(
        &mut self,
        from: PeerRequest,
        frame: &Frame<'_>,
        others: &mut dyn OtherCores,
        output: &mut Buffer,
    ) -> Result<(), FrameError> {
        self.serve(from, frame, others, output)
    }

    /// As `handle_request`, with reads of the keys of other cores.
    pub(crate) fn serve(
        &mut self,
        from: PeerRequest,
        frame: &Frame<'_>,
        others: &mut dyn OtherCores,
        output: &mut Buffer,
    ) -> Result<(), FrameError> {
        self.observe_head(&frame.head);
        let from = PeerRequest { node: from.node.filter(|&node| self.cluster.view.has(node)), ..from };
        if let Some(node) = from.node {
            self.on_contact(node);
            if !self.shares_view(&frame.head) {
                self.cluster.leases.end_of_node(node, &self.cluster.links);
            }
        }
        let is_queued = self.cluster.flash.requests.has_replicas() && resume::queue_behind(self, from, frame);
        let result = if is_queued { Ok(()) } else { self.dispatch_request(from, frame, others, output) };
        coordinator::advance_woken(self);
        result
    }

    /// Serves a request that has just arrived, or has waited for the flash tier.
    #[inline]
    pub(super) fn dispatch_request(
        &mut self,
        from: PeerRequest,
        frame: &Frame<'_>,
        others: &mut dyn OtherCores,
        output: &mut Buffer,
    ) -> Result<(), FrameError> {
        match invalidation::concern(self, frame) {
            true => invalidation::serve(self, from, frame, output, |turn, from, frame, output| {
                inbound::serve(turn, from, frame, others, output)
            }),
            false => inbound::serve(self, from, frame, others, output),
        }
    }

    /// Handles a response to a request of this core.
    ///
    /// # Errors
    /// It is no response to anything, or cannot be read: the link must end.
    pub fn handle_response(&mut self, link: LinkId, frame: &Frame<'_>) -> Result<(), FrameError> {
        self.respond(link, frame, &mut |_, _| false)
    }

    /// As `handle_response`. The replies to plain requests are offered to `clients`, and become outputs only if they are not taken there.
    pub(crate) fn respond(&mut self, link: LinkId, frame: &Frame<'_>, clients: &mut ReplySink<'_>) -> Result<(), FrameError> {
        let result = if self.cluster.links.link(link).state.is_open() {
            let unfit = responses::respond(self, link, frame, clients);
            unfit.map(|unfit| unfit.into_iter().for_each(|symptom| self.begin_probation(link, symptom)))
        } else if self.cluster.links.is_on_trial(link) {
            self.respond_on_trial(link, frame)
        } else {
            // An earlier frame of the same input has closed the link.
            Ok(())
        };
        coordinator::advance_woken(self);
        result
    }

    /// Declares the peer at the other end of a link down, although it answers.
    #[cold]
    fn begin_probation(&mut self, link: LinkId, symptom: Symptom) {
        let reconnecting = self.cluster.links.begin_probation(link, symptom);
        self.cluster.links.hang_up(link);
        self.lose_link(link, symptom.sentence(), Links::down);
        for other in reconnecting {
            self.lose_link(other, symptom.sentence(), Links::give_up);
        }
    }

    /// Handles a frame over a link that carries only heartbeats.
    #[cold]
    fn respond_on_trial(&mut self, link: LinkId, frame: &Frame<'_>) -> Result<(), FrameError> {
        let is_over = frame.head.kind == frame::Kind::GoAway || {
            let answered = self.cluster.answered(link, frame.head.id, self.at);
            let sent_at = answered.ok_or(FrameError("an answer that nobody waits for"))?.sent_at;
            let symptom = heartbeat::symptom_of(self, link, frame, sent_at);
            self.cluster.links.score_trial(link, symptom, frame::DoneFlags::of(&frame.head), sent_at, self.at)
        };
        if is_over {
            self.cluster.links.hang_up(link);
            self.lose_link(link, "its link is made again", Links::down);
            self.cluster.links.probe(link, self.at);
        }
        Ok(())
    }

    /// `Links::on_handshake_bytes`, for the simulator.
    #[cfg(feature = "planted_faults")]
    pub fn handle_handshake_bytes(&mut self, link: LinkId) {
        self.cluster.links.on_handshake_bytes(link, self.at);
    }

    /// Begins or ends the visit of another core, for the simulator.
    #[cfg(feature = "planted_faults")]
    pub fn set_visited(&mut self, is_visited: bool) {
        self.cluster.is_visited = is_visited;
    }

    /// A link of ours is up.
    pub fn handle_link_up(&mut self, link: LinkId, identity: &Identity) {
        if self.cluster.links.link(link).state == LinkState::Removed {
            return self.cluster.links.hang_up(link);
        }
        if self.cluster.links.begin_trial(link, identity.incarnation, self.at) {
            return;
        }
        let node = self.cluster.links.link(link).node;
        self.cluster.progress.on_link_up(link);
        let persistence = self.cluster.links.agreement(node).map(Agreement::persistence).unwrap_or_default();
        self.on_identity(node, identity, Some(persistence));
        self.cluster.links.set_lead(node, clock_lead::lead_of(self, identity.unix_ms));
        if self.cluster.links.reconnect_all(self.at) || self.cluster.links.is_given_up(link) {
            self.on_return();
        }
        self.cluster.links.up(link, self.at);
        self.cluster.leases.end(link);
        heartbeat::send(self, link);
        responses::retry(self);
        replay::send(self, node);
        coordinator::advance_woken(self);
    }

    /// A link of ours could not be made, or is lost; `why` in words.
    pub fn handle_link_down(&mut self, link: LinkId, why: &str) {
        self.lose_link(link, why, Links::broken);
    }

    /// `down` changes its state.
    fn lose_link(&mut self, link: LinkId, why: &str, down: fn(&mut Links, LinkId, Monotonic) -> bool) {
        let (node, state) = (self.cluster.links.link(link).node, self.cluster.links.link(link).state);
        let why = match state {
            LinkState::Removed => return,
            LinkState::Draining(_) if !self.cluster.view.has(node) => {
                view_change::end_drain(self, link);
                return responses::retry(self);
            }
            LinkState::Draining(_) => {
                self.cluster.links.hang_up(link);
                "it was stopped"
            }
            _ => why,
        };
        standstill::notice(self);
        conflicts::on_link_lost(self, link);
        let (until, was_given_up) = (self.cluster.links.may_execute_until(link), self.cluster.links.is_given_up(link));
        let was_up = down(&mut self.cluster.links, link, self.at);
        if was_up {
            self.cluster.failure_reports.on_link_lost(link, self.at);
        }
        if !was_given_up && self.cluster.links.is_given_up(link) {
            clock_lead::follow(self);
            majority::note_contested(self);
            self.on_coordinator_lost();
        }
        self.cluster
            .links
            .note_trouble(node, self.cluster.links.probation_cause(link).map_or(why, |symptom| symptom.sentence()));
        self.cluster.leases.on_link_lost(link, &self.cluster.links, self.at);
        invalidation::on_link_lost(self, node);
        blocking::on_link_lost(self, link);
        self.cluster.progress.on_link_lost(link, was_up, self.at);
        handoff::on_link_lost(self, node, was_up);
        for purpose in self.cluster.requests.take_lost(link, |_| true).into_iter().chain(flash::replicas::take_lost(self, link))
        {
            responses::lost(self, purpose, was_up, until);
        }
        responses::retry(self);
    }

    /// Moves everything that has become ready to `outputs`, which must be empty.
    pub fn poll_output(&mut self, outputs: &mut Outputs) {
        mset_sender::take_proposals(self);
        outputs.stamp = self.stamp();
        self.cluster.links.poll_output(&mut outputs.links);
        std::mem::swap(&mut self.cluster.outbox, &mut outputs.outbox);
    }

    /// Moves the frames that wait for a link to its socket, if the link is up.
    pub fn take_frames(&mut self, link: LinkId, output: &mut Buffer) {
        coalesce::close(self.cluster);
        self.cluster.links.take_output(link, output);
    }

    /// Takes the command of a request out that goes to another core, with the ticket of its answer. `None` if it has ended.
    pub fn take_moved(&mut self, id: OperationId) -> Option<Moved> {
        if let Some(moved) = self.cluster.operations.plain_moved(id) {
            return Some(moved);
        }
        let op = self.op(id).filter(|op| matches!(op.state(), OpState::Moved { .. }))?;
        let (ticket, stored) = (id.ticket(op.origin.descriptor()), std::mem::take(&mut op.stored));
        let repeated_since = op.repeated_since;
        let is_forgotten = self.is_planted(Mistake::RepeatForgotten);
        Some(Moved { ticket, repeated_since: if is_forgotten { Version::NONE } else { repeated_since }, stored })
    }

    /// The other core has taken no command just now: it goes there later, and before all that come behind it.
    pub fn put_back(&mut self, core: ShardId, id: OperationId, moved: Moved, outputs: &mut Outputs) {
        reply::restore_command(self, id, moved.stored);
        self.cluster.outbox.put_back(core, id, &mut outputs.outbox);
    }

    /// The other core has taken a command: its memory is used again when the request ends.
    pub(crate) fn keep_moved(&mut self, id: OperationId, moved: Moved) {
        match self.cluster.operations.plain(id) {
            Some(_) => self.cluster.operations.recycle(moved.stored),
            None => reply::restore_command(self, id, moved.stored),
        }
    }

    /// The other core has answered a request that it was given.
    pub fn handle_moved(&mut self, id: OperationId, reply: &mut Buffer) {
        self.end_moved(id, |outbox, origin| outbox.put(origin, reply));
    }

    /// The same for a short reply.
    pub(crate) fn handle_moved_bytes(&mut self, id: OperationId, reply: &[u8]) {
        self.end_moved(id, |outbox, origin| outbox.put_bytes(origin, reply));
    }

    #[inline]
    fn end_moved(&mut self, id: OperationId, answer: impl FnOnce(&mut Outbox, Origin)) {
        if let Some(origin) = self.cluster.operations.end_plain(id) {
            return answer(&mut self.cluster.outbox, origin);
        }
        let Some(op) = self.op(id) else { return };
        let origin = op.origin;
        answer(&mut self.cluster.outbox, origin);
        reply::end(self, id);
        coordinator::advance_woken(self);
    }

    /// The load of a stored key has ended. With `must_store` the engine has something to store, and to copy.
    pub(crate) fn handle_load_end(&mut self, key: &[u8], must_store: bool) {
        if let Some(id) = loads::end(self, key, must_store) {
            coordinator::try_again(self, id);
        }
        coordinator::advance_woken(self);
    }

    /// Does the periodic work. Cheap when it is called too often.
    pub fn tick(&mut self) {
        // A visitor has not read this core's sockets, and must not take their links for silent.
        if self.cluster.is_visited {
            invalidation::collect(self, None);
            return self.cluster.operations.end_turn();
        }
        if self.cluster.has_deferred() {
            long_commands::resume(self);
            coordinator::advance_woken(self);
        }
        if !self.cluster.flash.is_empty() {
            resume::all(self);
        }
        sync_acks::release(self);
        invalidation::collect(self, None);
        handoff::pace(self);
        self.cluster.operations.end_turn();
        if self.at >= self.cluster.ticked_at + TICK_MS {
            self.run_timers();
        }
    }

    /// The part of `tick` that runs once in `TICK_MS`.
    fn run_timers(&mut self) {
        standstill::notice(self);
        outside::look(self);
        flash::repair::ask_for_damaged(self);
        majority::note_contested(self);
        conflicts::tick(self);
        self.cluster.hints.note_evicted(self.engine.evicted_count());
        let passed_ms = self.at - self.cluster.ticked_at;
        if passed_ms >= STOOD_STILL_MS {
            // This node did not listen: that others were silent meanwhile means little. A node that hardly ever runs gives up others all the
            // same, only later.
            self.cluster.links.forgive_silence(passed_ms - STOOD_STILL_MS / 2, self.at);
        }
        (self.cluster.ticked_at, self.cluster.latest_time) = (self.at, self.cluster.latest_time.max(self.now));
        self.adapt_window(passed_ms);
        for link in self.cluster.links.timed_out(self.at) {
            self.time_out(link);
        }
        cross_core::release_replaced(self);
        if self.cluster.leases.may_omit_uncommitted(self.at) {
            clock_lead::follow(self);
        }
        let active = self.cluster.is_changing() || self.at < self.cluster.active_at + limits::PEER_ACTIVE_MS;
        if active {
            self.cluster.links.connect_overlapping(self.at);
            self.cluster.leases.recompute(&self.cluster.links, self.at);
        }
        self.cluster.progress.end_former(&self.cluster.links, &self.cluster.operations, self.at);
        self.cluster.progress.tick(self.at);
        handoff::look_for_lost(self);
        handoff::settle(self);
        let remembers_outage = self.cluster.fewest_replicas.is_some() || !self.cluster.backlog.is_empty();
        if remembers_outage && self.cluster.links.others().all(|node| self.cluster.hints.is_clean(node)) {
            self.cluster.fewest_replicas = None;
            self.cluster.backlog.trim(self.at);
        }
        for link in self.cluster.links.heartbeats_due(active, self.at) {
            heartbeat::send(self, link);
        }
        subscriber::tick(self);
        invalidation::tick(self);
        blocking::tick(self);
        mset_sender::tick(self);
        responses::tick(self);
        commit::hint_timed_out(self);
        self.cluster.arrivals.tick(self.at);
        mixed_versions::tick(self);
        purge::purge_slice(self);
        purge::unowned_slice(self);
        anti_entropy::tick(self);
        uses::tick(self);
        reload::tick(self);
        conflicts::delivery::tick(self);
        watermark::tick(self);
        hint_log::tick(self);
    }

    /// Closes a link that was silent or drained, or not made in time.
    fn time_out(&mut self, link: LinkId) {
        match self.cluster.links.link(link).state {
            // The probation of another link to its node has closed it.
            LinkState::Down(_) => return,
            LinkState::Draining(_) => {}
            _ if self.cluster.links.is_too_slow_to_connect(link, self.at) => return self.begin_probation(link, Symptom::Late),
            _ => self.cluster.links.hang_up(link),
        }
        self.lose_link(link, "it does not answer", Links::down);
    }

    /// Adapts the window of this core's clients to the time since the last tick.
    fn adapt_window(&mut self, passed_ms: u64) {
        self.cluster.operations.adapt_to(passed_ms);
        if self.cluster.operations.is_loaded() {
            // A core that only forwards would send no heartbeats, and see no queue.
            self.cluster.active_now(self.at);
        }
    }

    /// The batches that this core is to give to upstreams now. Once a turn, on a node with an upstream that takes writes.
    #[doc(hidden)]
    pub fn poll_saves(&mut self) -> Vec<crate::engine::Batch> {
        let batches = super::upstream::writes::poll(self);
        let batches = super::upstream::batches::exchange(self, batches);
        coordinator::advance_woken(self);
        batches
    }

    /// Notes in the journal the hints and marks that have changed. Before the end of every turn of the log.
    pub fn write_notes(&mut self) {
        hint_log::write_changes(self);
    }

    /// Whether the cleaning of the log must keep a note.
    pub fn needs_note(&self, bytes: &[u8]) -> bool {
        hint_log::is_current(self, bytes)
    }

    /// Gives all notes. Before the first item of a snapshot or of a new log: they promise the items that are here now.
    pub fn save_notes(&mut self, put: &mut dyn FnMut(&[u8])) {
        hint_log::write_all(self, put);
    }

    /// Takes the notes of a former life, in the order of their writing.
    pub fn restore_note(&mut self, bytes: &[u8]) {
        hint_log::restore(self, bytes);
    }

    /// This core has loaded its items and notes. `is_damaged`: some items were lost or left out.
    pub fn finish_restore(&mut self, is_damaged: bool) {
        hint_log::finish_restore(self, is_damaged);
    }

    /// The stamp that every frame carries.
    #[inline]
    pub fn stamp(&self) -> Stamp {
        Stamp {
            clock: self.engine.clock(),
            fence: self.engine.fence(),
            sent_ms: self.at.ms() as u32,
            view: self.cluster.view.stamp(),
            ..Stamp::default()
        }
    }

    /// Whether what a frame says was said under our view.
    pub(super) fn shares_view(&self, head: &frame::Head) -> bool {
        head.view == self.cluster.view.stamp()
    }

    /// The stamp and the time for a frame that is sent now.
    #[inline]
    pub(super) fn moment(&self) -> Moment {
        Moment { stamp: self.stamp(), at: self.at }
    }

    /// The versions that a peer may speak of. When all clocks are set back, the ring's versions stay ahead of them.
    pub(crate) fn horizon(&self) -> Horizon {
        match self.is_planted(Mistake::FarVersionsBelieved) {
            true => Horizon::at(Timestamp { unix_ms: u64::MAX >> 17 }),
            false => Horizon::at(self.now.max(self.cluster.latest_time)),
        }
    }

    pub(super) fn buckets(&self) -> u32 {
        self.cluster.view.ring.buckets()
    }

    pub(super) fn bucket_of(&self, hash: u64) -> u32 {
        key::bucket_of(hash, self.buckets())
    }

    pub(super) fn partition_of(&self, hash: u64) -> u32 {
        key::partition_of_hash(hash, self.buckets())
    }

    /// Whether keys of a partition lie on this core.
    pub(super) fn has_partition(&self, partition: u32) -> bool {
        let range = self.cluster.view.ring.buckets_of(partition);
        let is_here = |bucket| self.routes.core_of(key::first_hash_of(bucket, self.buckets())) == self.core;
        !range.is_empty() && (is_here(range.start) || is_here(range.end - 1))
    }

    /// The owners of a bucket, best first.
    pub(super) fn owners(&mut self, bucket: u32) -> Owners {
        let Cluster { cache, view, .. } = &mut *self.cluster;
        view.owners(cache, bucket)
    }

    /// Whether a node is an owner of this hash, now or next: what it has of it stays there.
    pub(super) fn keeps(&mut self, node: PeerId, hash: u64) -> bool {
        self.owns(node, hash) || self.cluster.view.is_pending(node, self.bucket_of(hash))
    }

    /// Whether a node is an owner of this hash.
    pub(super) fn owns(&mut self, node: PeerId, hash: u64) -> bool {
        let bucket = self.bucket_of(hash);
        let Cluster { cache, view, .. } = &mut *self.cluster;
        let owners = cache.recall(&view.ring, bucket);
        view.index_of(node).is_some_and(|index| owners.contains(&index))
    }

    /// Whether requests for this hash may go to a node. Connects in the background where that is due.
    #[inline(always)]
    pub(super) fn reach(&mut self, node: PeerId, hash: u64) -> Reach {
        self.cluster.links.reach(node, hash, self.buckets(), self.at)
    }

    /// Whether another node has announced that it holds a key with this hash for this node.
    #[inline]
    pub(super) fn is_missing(&self, hash: u64) -> bool {
        self.cluster.leases.is_missing(&self.cluster.links, hash, self.buckets())
    }

    /// Whether this core sees every change of the keys with a routing hash, and so can tell others of it.
    pub(super) fn takes_readers(&mut self, hash: u64) -> bool {
        let bucket = self.bucket_of(hash);
        self.routes.core_of(hash) == self.core
            && self.owners(bucket).first() == Some(&self.me())
            && !self.is_draining()
            && !self.is_missing(hash)
    }

    /// Keeps a hint that a node lacks this version of a plain key.
    pub(super) fn hint(&mut self, node: PeerId, key: &Key<'_>, version: Version) {
        self.cluster.hints.add(node, key.bytes, version, self.partition_of(key.hash), self.now);
    }

    #[inline]
    pub(super) fn is_planted(&self, mistake: Mistake) -> bool {
        self.cluster.options.has(mistake)
    }

    /// A hash of this core's part of the ring: a core of another node with the same hash overlaps this core.
    pub(super) fn own_hash(&self) -> u64 {
        let (core, cores) = (u128::from(self.core.0), u128::from(self.cluster.options.cores));
        (((2 * core + 1) << 63) / cores) as u64
    }

    /// Whether this node is about to end.
    pub(super) fn is_draining(&self) -> bool {
        self.cluster.drain != Drain::No
    }

    pub(super) fn me(&self) -> PeerId {
        self.cluster.view.me
    }

    #[inline]
    pub(super) fn op(&mut self, id: OperationId) -> Option<&mut Operation> {
        self.cluster.operations.get(id)
    }

    /// Takes note of what every frame says.
    pub(super) fn observe_head(&mut self, head: &frame::Head) {
        self.engine.observe(head.clock);
        if !self.is_planted(Mistake::FenceSkipped) {
            self.engine.raise_fence(head.fence);
        }
    }

    /// A node has made contact: nobody stands in for it until it is known whether it is there.
    pub(super) fn on_contact(&mut self, node: PeerId) {
        if self.cluster.links.on_contact(node, self.at) {
            self.on_return();
        }
    }

    /// A node that was given up may be back, with newer versions. A write that has waited, as for flash, must not overwrite them unread.
    #[cold]
    fn on_return(&mut self) {
        self.cluster.leases.suspend();
        self.cluster.operations.outdate_reads(planted!(self.cluster.options, StandInRepeats));
    }

    /// Handles the identity that a node has sent. Only its cores report its persistence.
    fn on_identity(&mut self, node: PeerId, identity: &Identity, persistence: Option<Persistence>) {
        let was_unknown = self.cluster.links.node(node).cores.is_none();
        let known = self.cluster.links.on_identity(node, identity);
        if was_unknown {
            let buckets = self.buckets();
            self.cluster.leases.sort_missing(node, &self.cluster.links, buckets);
            conflicts::on_cores_known(self, node);
        }
        handoff::on_identity(self, node, identity.incarnation, persistence);
        if known == Known::Same {
            return;
        }
        self.cluster.leases.forget_node(node, &self.cluster.links);
        if known == Known::Restarted {
            invalidation::on_restart(self, node);
            self.cluster.leases.forget_grant(node);
            self.cluster.progress.on_lost_memory(self.at);
            self.on_coordinator_lost();
        }
    }

    /// A node is given up, or has restarted.
    fn on_coordinator_lost(&mut self) {
        if !planted!(self.cluster.options, UncommittedUnread) {
            self.cluster.leases.on_coordinator_lost(self.at);
        }
    }

    /// For a key that is absent here, the version up to which the item of a node that has restored an old state is stale. Its
    /// successor has reached this owner, and has gone since.
    #[inline]
    pub(super) fn outdated_through(&mut self, node: PeerId, hash: u64) -> Version {
        let version = self.cluster.handoffs.outdated_through(node);
        let is_known = version.is_some()
            && self.owns(node, hash)
            && self.owns(self.me(), hash)
            && !self.cluster.handoffs.may_have_purged(self.partition_of(hash));
        if is_known { version } else { Version::NONE }
    }

    /// Whether everything that came for a node since its first partition became dirty is still here.
    pub(super) fn has_all_for(&self, node: PeerId) -> bool {
        self.engine.evicted_count() == self.cluster.hints.target(node).evicted_before
    }
}

/// Milliseconds without a tick after which this core takes it that it stood still.
const STOOD_STILL_MS: u64 = 100;
