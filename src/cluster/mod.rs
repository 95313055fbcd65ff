//! Which nodes hold a key, and what to do while they do not. This file is the door: whoever moves bytes or commands calls [`Turn`].
//!
//! ```text
//!   Shard { engine, cluster: Some(Cluster) }  --turn(now)-->  Turn: everything of one core at one moment
//!
//!   in:   place, submit (client, other core)   handle_request (of a peer)   handle_response, handle_link_* (our links)   tick
//!   out:  poll_output: answers, frames that are ready, links to be made or closed, requests for other cores of this node
//!
//!   each file owns its state, and uses only those on its right or further down (`tests/tidy.rs` checks that there is no circle):
//!
//!   serve        requests of other nodes               change       another view: who comes, who goes, who owns more
//!   answers      responses, losses, what is tried again
//!   coordinate   from a command to its answer          flush        flush_all, in two rounds
//!   groups       several keys of one routing hash      sharing      one answer for many reads of a hot key
//!   holds        keys that are kept for one holder
//!   replicate    copies of one command                 merge        what others have of a key: asked for, taken over
//!   conclude     the end of a request                  refuse       commands that are not executed here, and their successors
//!   handoff/     what others lacked, when they are back
//!   repair       do all owners have the same           mixed        nodes of other releases, or with other options
//!   leases       may this core answer alone            parts        copies on their way: whole, what has changed, or in parts
//!   drain        a planned stop: no doubt is left      commit       what all owners have
//!   output       everything that leaves                requests     under way to other nodes
//!   progress     who has taken the view over           operations   under way here, in their order
//!   links        which nodes are there
//!   origin       who asked                             view         who is in the ring
//! ```
//!
//! Lives here: the door, and the state of a core's part of the ring as a whole. Not here: frames and handshakes (`peer`), who owns what
//! (`placement`), sockets (`runtime`).

use std::sync::Arc;

mod answers;
mod commit;
mod conclude;
mod coordinate;
mod drain;
mod flush;
mod groups;
pub mod handoff;
mod holds;
mod leases;
pub mod links;
mod merge;
mod mixed;
mod operations;
mod origin;
mod output;
pub mod progress;
mod refuse;
mod repair;
mod replicate;
mod requests;
mod send_copy;
mod serve;
mod sharing;
mod switch;
pub mod view;

use self::commit::{Uncommitted, Writes};
use self::conclude::Pins;
use self::drain::Drain;
use self::flush::Flushes;
use self::groups::Groups;
use self::handoff::hints::Hints;
use self::handoff::{Handoffs, TICK_MS, purge, replay};
use self::holds::Holds;
use self::leases::Leases;
use self::links::{Known, LinkId, Links, Reach, State};
use self::mixed::Mixed;
use self::operations::{OpState, Operation, Operations, Passage};
use self::output::Outbox;
use self::progress::Progress;
use self::refuse::Refused;
use self::repair::Repair;
use self::requests::{InFlight, Moment, Request, Requests};
use self::send_copy::Parts;
use self::sharing::Sharing;
use self::view::{Owners, PeerId, View};
use crate::buffer::Buffer;
use crate::command::Command;
use crate::engine::Engine;
use crate::key::{self, Key};
use crate::limits;
use crate::membership::driver::Reports;
use crate::metrics::Counters;
use crate::observe::Observer;
use crate::peer::frame::{self, Frame, FrameError, Horizon, Stamp};
use crate::peer::handshake::Identity;
use crate::placement::OwnersCache;
use crate::protocol::Head;
use crate::routing::{Place, Routes, ShardId};
use crate::time::{Monotonic, Timestamp};
use crate::version::Version;

pub use self::handoff::filling::TransferFigures;
pub use self::operations::{Moved, OperationId, StoredCommand};
pub use self::origin::{Origin, PeerRequest};
pub use self::output::{EncodedReply, Output, Outputs};

old_paths!(cluster);

/// When a write is answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ack {
    /// When every owner that is there has it, or who stands in for it.
    #[default]
    Live,
    /// When the node that coordinates has it.
    One,
}

/// How a core takes part in a ring.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// `--ack`.
    pub ack: Ack,
    /// Memory for what this core keeps for other nodes, in bytes.
    pub handoff_bytes_max: usize,
    /// `--handoff_window`, in milliseconds.
    pub handoff_window_ms: u64,
    /// `--handoff_rate`: items that this core replays a second; 0 for as many as go.
    pub handoff_rate: u32,
    /// How long what a change of the ring has taken from this node stays here after it, in milliseconds.
    pub unowned_kept_ms: u64,
    /// How often all items are compared with the other owners, in milliseconds; 0 for never.
    pub repair_ms: u64,
    /// Cores of this node.
    pub cores: u16,
    /// A planted mistake, for tests that must catch it. Without the feature `planted_faults` it counts for nothing.
    pub mistake: Option<Mistake>,
}

/// Mistakes that a test plants to see that a check catches them. Never set by the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A write is answered before the copies are there.
    AckBeforeCopies,
    /// Copies are not sent.
    CopiesForgotten,
    /// Hints are not kept.
    NoHints,
    /// A replayed item gets a new version where it arrives.
    HintWithoutVersion,
    /// Fences of others are not heard.
    FenceSkipped,
    /// Hints go to the node behind the owner.
    ReplayElsewhere,
    /// Peers that may have something newer are never read.
    NoPeerReads,
    /// Every node that is read calls its answer authoritative.
    AlwaysAuthoritative,
    /// Keys that others have announced as missing here are not fetched from them.
    MissingIgnored,
    /// What a change of view gives to a node is not marked as missing there.
    GainsForgotten,
    /// Who will own a bucket gets no copies of what is written before that.
    PendingForgotten,
    /// A core coordinates what another one did under the view before, without that one's word.
    WordNotAwaited,
    /// A core says that nothing of the view before is under way there while something is.
    SettledEarly,
    /// What a core reports under another view counts as said under this one.
    OtherViewHeard,
    /// A node is taken to have all that it is to own, whatever it still lacks.
    WholeEarly,
    /// Commands under way to a node that has left the ring are given up at once.
    LinksCut,
    /// A copy that came under another view leaves no hints.
    OtherViewTrusted,
    /// A copy counts as committed though its coordinator has not said so.
    AllCommitted,
    /// A command that is repeated does not say so to the core that goes on with it.
    RepeatForgotten,
    /// Requests on one key do not wait for those before them.
    OrderIgnored,
    /// A command is executed though its sender may have given it up.
    DeadlineIgnored,
    /// A command that was sent to a node that has gone is given to another one at once.
    GivenUpEarly,
    /// What a node that has gone may have executed is executed again, whatever was written since.
    RepeatedBlindly,
    /// A read that may have passed the writes behind it is executed again.
    ReadsRepeated,
    /// A command that follows a refused one is executed.
    RefusalForgotten,
    /// Nobody waits for the end of a lease before he stands in for a node.
    LeaseNotAwaited,
    /// A command that has met something newer is answered as if it had not.
    ConflictForgotten,
    /// Copies that were found to be older are left as they are.
    NotRepaired,
    /// Keys that others have announced stay announced when they have nothing left.
    MissingKept,
    /// What a node does not own stays there for good.
    UnownedKept,
    /// What a change has taken from a node goes at once, whoever still needs it.
    DroppedAtOnce,
    /// A write is answered when those have it that own its key next.
    PendingCounts,
    /// A node that a change gives something to gets all that it owns, from everybody.
    AllSent,
    /// Who is brought partitions does not hear up to which version things were deleted there.
    FencesUnsent,
    /// What is brought to a node goes on where it stood, though the node has lost its memory since.
    CursorKept,
    /// What only one of two owners has is brought to the other one, though that one may have evicted it.
    MissingRepaired,
    /// A flush is answered before the other nodes have.
    FlushAlone,
    /// Versions of peers are believed, however late.
    FarVersionsBelieved,
    /// What has changed in a copy is taken over whatever it was before.
    BaseIgnored,
    /// A key is said to be held, and is not.
    HoldsForgotten,
    /// A hold outlives its holder.
    HoldsEndless,
    /// Of the keys that a group has written, only the first is copied.
    SecondKeyForgotten,
    /// A read shares the answer of one that has left already.
    SharedLate,
}

impl ClusterOptions {
    /// Whether a test has planted this mistake.
    #[inline]
    fn has(&self, mistake: Mistake) -> bool {
        cfg!(feature = "planted_faults") && self.mistake == Some(mistake)
    }
}

/// The part of a core that knows other nodes.
pub struct Cluster {
    /// Who owns what.
    pub view: Arc<View>,
    /// How to take part.
    pub options: ClusterOptions,
    /// Links to the others.
    pub links: Links,
    /// What they have promised.
    pub leases: Leases,
    /// Requests under way to them.
    pub requests: Requests,
    /// What others lack.
    pub hints: Hints,
    /// How far they are with the view.
    progress: Progress,
    /// What happened.
    pub figures: Figures,
    outbox: Outbox,
    operations: Operations,
    holds: Holds,
    groups: Groups,
    sharing: Sharing,
    flushes: Flushes,
    refused: Refused,
    /// Writes of which copies are under way.
    writes: Writes,
    /// Copies of other coordinators' writes that are not known to be on every owner.
    uncommitted: Uncommitted,
    pins: Pins,
    /// Copies that are too long for one frame.
    parts: Parts,
    handoffs: Handoffs,
    repair: Repair,
    mixed: Mixed,
    cache: OwnersCache,
    scratch: Buffer,
    /// Millisecond of the last request for which leases matter.
    active_at: Monotonic,
    ticked_at: Monotonic,
    swept_at: Monotonic,
    /// How far this core is with its end.
    drain: Drain,
}

/// Counts of a core since start, for `stats peers` and `stats handoff`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Commands sent on to another node.
    pub forwarded: u64,
    /// Commands of other nodes executed here.
    pub served: u64,
    /// Copies sent.
    pub copies_sent: u64,
    /// Copies taken.
    pub copies_taken: u64,
    /// Keys asked of other nodes before a command was executed.
    pub consulted: u64,
    /// Older or missing copies renewed because a read found them.
    pub repaired: u64,
    /// Writes that met something newer elsewhere.
    pub conflicts: u64,
    /// Commands that were answered with an error because no node could be reached, or one went away.
    pub failed: u64,
    /// Items of dirty partitions sent.
    pub streamed: u64,
    /// Changes of the view.
    pub views: u64,
    /// Times that this core began to compare what it has with the other owners.
    pub repair_rounds: u64,
    /// Partitions in which they differed: by right, where something was written meanwhile.
    pub repair_differing: u64,
    /// Items of which an owner had something older though nobody knew that it lacked anything. Any is a fault of this program.
    pub repair_stale_found: u64,
    /// Items that one of two owners did not have, and got again.
    pub repair_restored: u64,
}

impl Cluster {
    /// The part of core `own` in the ring of this view.
    pub fn new(view: Arc<View>, own: ShardId, options: ClusterOptions) -> Self {
        let nodes = view.peers_count();
        // Half for hints, the rest for keys that are missing here, and for copies that are not known to be committed.
        let (hints_bytes, quarter_bytes) = (options.handoff_bytes_max / 2, options.handoff_bytes_max / 4);
        Self {
            links: Links::new(&view, own, options.cores),
            leases: Leases::new(nodes, quarter_bytes / limits::PEER_MISSING_BYTES),
            requests: Requests::default(),
            hints: Hints::new(nodes, hints_bytes, options.handoff_window_ms),
            progress: Progress::default(),
            outbox: Outbox::default(),
            figures: Figures::default(),
            operations: Operations::default(),
            holds: Holds::default(),
            groups: Groups::default(),
            sharing: Sharing::default(),
            flushes: Flushes::default(),
            refused: Refused::default(),
            writes: Writes::default(),
            uncommitted: Uncommitted::new(quarter_bytes),
            pins: Pins::default(),
            parts: Parts::default(),
            handoffs: Handoffs::new(nodes),
            repair: Repair::default(),
            mixed: Mixed::default(),
            cache: OwnersCache::default(),
            scratch: Buffer::default(),
            active_at: Monotonic::LONG_AGO,
            ticked_at: Monotonic::LONG_AGO,
            swept_at: Monotonic::LONG_AGO,
            drain: Drain::No,
            view,
            options,
        }
    }

    /// Whether the core must look at the clock every few milliseconds: something is under way, or is to be tried again.
    pub fn is_busy(&self, at: Monotonic) -> bool {
        self.requests.outstanding() > 0
            || self.operations() > 0
            || at < self.active_at + limits::PEER_ACTIVE_MS
            || self.links.is_turning()
            || self.links.others().any(|node| !self.hints.is_clean(node))
            || self.is_changing()
            || self.has_leftovers(at)
            || !self.parts.is_empty()
    }

    /// Whether the ring changes, or has just changed: everybody says how far it is.
    fn is_changing(&self) -> bool {
        self.view.target.is_some() || self.progress.former().is_some()
    }

    /// Whether `poll_output` would give something.
    pub fn has_output(&self) -> bool {
        self.links.has_output() || !self.outbox.is_empty()
    }

    /// Whether items wait for the next millisecond to go to another node.
    pub fn is_paced(&self) -> bool {
        self.handoffs.is_paced()
    }

    /// Keeps the leases for a while, though no client asks.
    pub fn active_now(&mut self, at: Monotonic) {
        self.active_at = at;
    }

    /// Whether something that came from other nodes is not done with: copies that may be under way to others, old items to be purged.
    pub fn is_dropping(&self) -> bool {
        self.has_leftovers(Monotonic::NEVER)
    }

    /// Whether there will be anything to do with such by this time.
    fn has_leftovers(&self, at: Monotonic) -> bool {
        !self.uncommitted.is_empty() || self.handoffs.is_busy(at)
    }

    /// Bytes of commands that are kept for requests under way, here and to other nodes.
    pub fn held_bytes(&self) -> usize {
        self.operations.stored_bytes() + self.requests.bytes()
    }

    /// What the other nodes have reported under this view, and whether this core has all that it is to own.
    pub fn reports(&self) -> Reports {
        let mut reports = self.progress.reports(&self.view, &self.links);
        reports.has_leftovers = self.handoffs.has_leftovers();
        if self.options.has(Mistake::WholeEarly) {
            reports.is_whole = true;
            reports.others.iter_mut().for_each(|(_, report)| report.is_whole = true);
        }
        reports
    }

    /// How far this core is with bringing a node what it lacks.
    pub fn transfer_to(&self, node: PeerId) -> TransferFigures {
        self.handoffs.figures(node)
    }

    /// Commands of other nodes that were refused, as far as those that follow them are to be refused too.
    pub fn refused_count(&self) -> usize {
        self.refused.len()
    }

    /// Requests under way.
    pub fn operations(&self) -> usize {
        self.operations.len() + self.flushes.len()
    }

    /// Sends a request to another node.
    fn send(&mut self, request: Request<'_>, moment: Moment, meta: impl FnOnce(&mut Vec<u8>)) {
        self.requests.send(&mut self.links, request, moment, meta);
    }

    /// The request that a response over a link answers.
    fn answered(&mut self, link: LinkId, id: u32, at: Monotonic) -> Option<InFlight> {
        self.requests.answered(&mut self.links, link, id, at)
    }
}

/// One core at one moment: what every decision about a request needs.
pub struct Turn<'a> {
    /// Its items.
    pub engine: &'a mut Engine,
    /// Its counters.
    pub counters: &'a mut Counters,
    /// What is noted of the commands for who asked for it.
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
        coordinate::place(self, command)
    }

    /// Takes over a request of a client; its answer will be an output. False if too much is under way: ask again later.
    pub fn submit(&mut self, origin: Origin, command: &Command<'_>, framing: Head, words: &[u8]) -> bool {
        self.submit_repeated(origin, Version::NONE, command, framing, words)
    }

    /// As `submit`, for a request of another core of this node. Where a node that has gone away may have executed it, it is not executed
    /// again if its key was written since `repeated_since` by others; 0 where none can have.
    pub fn submit_repeated(
        &mut self,
        origin: Origin,
        repeated_since: Version,
        command: &Command<'_>,
        framing: Head,
        words: &[u8],
    ) -> bool {
        let taken = coordinate::take(self, origin, Passage { repeated_since, ..Passage::OWN }, command, framing, words);
        coordinate::advance_woken(self);
        taken
    }

    /// Flushes the whole ring. `least` is the greatest fence of the cores of this node, which have flushed; the answer is that of all, as eight
    /// bytes.
    pub fn flush_ring(&mut self, origin: Origin, least: Version) {
        flush::begin(self, origin, least);
    }

    /// This node is about to end: this core takes no more commands of other nodes, and finishes what it coordinates.
    pub fn begin_drain(&mut self) {
        self.cluster.drain = Drain::Finishing;
        // What waits goes back to where it came from.
        answers::retry(self);
    }

    /// Whether it has finished that.
    pub fn has_finished(&self) -> bool {
        drain::has_finished(self)
    }

    /// All cores of this node have: other nodes are to be told by `say_go_away`, over each link that they have made.
    pub fn end_drain(&mut self) {
        self.cluster.drain = Drain::Finished;
        answers::retry(self);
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
        switch::install(self, view);
        answers::retry(self);
        coordinate::advance_woken(self);
    }

    /// A node has shown who it is, over a connection of its own. Returns its id here, if it is in the view: else it may be in the next one,
    /// and is to be named again with what it asks then.
    pub fn handle_inbound(&mut self, identity: &Identity) -> Option<PeerId> {
        let node = self.cluster.view.peer_with_id(&identity.id).filter(|&node| node != self.cluster.view.me)?;
        self.on_identity(node, identity);
        self.on_contact(node);
        Some(node)
    }

    /// A connection of a peer has ended.
    pub fn handle_inbound_end(&mut self, connection: u32, generation: u32) {
        self.cluster.refused.forget(connection, generation);
        send_copy::on_inbound_end(self, (connection, generation));
    }

    /// Handles a request of a peer; what can be answered at once goes to `output`.
    ///
    /// # Errors
    /// It cannot be read: the connection must end.
    pub fn handle_request(&mut self, from: PeerRequest, frame: &Frame<'_>, output: &mut Buffer) -> Result<(), FrameError> {
        self.observe_head(&frame.head);
        let from = PeerRequest { node: from.node.filter(|&node| self.cluster.view.has(node)), ..from };
        if let Some(node) = from.node {
            self.on_contact(node);
            if !self.shares_view(&frame.head) {
                self.cluster.leases.end_of_node(node, &self.cluster.links);
            }
        }
        let result = serve::serve(self, from, frame, output);
        coordinate::advance_woken(self);
        result
    }

    /// Handles a response to a request of this core.
    ///
    /// # Errors
    /// It is no response to anything, or cannot be read: the link must end.
    pub fn handle_response(&mut self, link: LinkId, frame: &Frame<'_>) -> Result<(), FrameError> {
        let result = answers::respond(self, link, frame);
        coordinate::advance_woken(self);
        result
    }

    /// A link of ours is up.
    pub fn handle_link_up(&mut self, link: LinkId, identity: &Identity) {
        if self.cluster.links.link(link).state == State::Removed {
            return self.cluster.links.hang_up(link);
        }
        let node = self.cluster.links.link(link).node;
        self.cluster.progress.on_link_up(link);
        self.on_identity(node, identity);
        if self.cluster.links.reconnect_all(self.at) {
            self.cluster.leases.suspend();
        }
        self.cluster.links.up(link, self.at);
        self.cluster.leases.end(link);
        leases::request(self, link);
        answers::retry(self);
        replay::send(self, node);
        coordinate::advance_woken(self);
    }

    /// A link of ours could not be made, or is lost; `why` in words.
    pub fn handle_link_down(&mut self, link: LinkId, why: &str) {
        self.lose_link(link, why, Links::broken);
    }

    /// `down` changes its state.
    fn lose_link(&mut self, link: LinkId, why: &str, down: fn(&mut Links, LinkId, Monotonic) -> bool) {
        let (node, state) = (self.cluster.links.link(link).node, self.cluster.links.link(link).state);
        let why = match state {
            State::Removed => return,
            State::Draining(_) if !self.cluster.view.has(node) => {
                switch::end_drain(self, link);
                return answers::retry(self);
            }
            State::Draining(_) => {
                self.cluster.links.hang_up(link);
                "it was stopped"
            }
            _ => why,
        };
        let until = self.cluster.links.may_execute_until(link);
        let was_up = down(&mut self.cluster.links, link, self.at);
        self.cluster.links.note_trouble(node, why);
        self.cluster.leases.on_link_lost(link, &self.cluster.links, self.at);
        self.cluster.progress.on_link_lost(link, was_up, self.at);
        handoff::on_link_lost(self, node, was_up);
        for purpose in self.cluster.requests.take_lost(link, |_| true) {
            answers::lost(self, purpose, was_up, until);
        }
        answers::retry(self);
    }

    /// Moves everything that has become ready to `outputs`, which must be empty.
    pub fn poll_output(&mut self, outputs: &mut Outputs) {
        outputs.stamp = self.stamp();
        self.cluster.links.poll_output(&mut outputs.links);
        std::mem::swap(&mut self.cluster.outbox, &mut outputs.outbox);
    }

    /// Moves the frames that wait for a link to its socket, if the link is up.
    pub fn take_frames(&mut self, link: LinkId, output: &mut Buffer) {
        sharing::close(self.cluster);
        self.cluster.links.take_output(link, output);
    }

    /// Takes the command of a request out that goes to another core, with the ticket of its answer. `None` if it has ended.
    pub fn take_moved(&mut self, id: OperationId) -> Option<Moved> {
        let op = self.op(id).filter(|op| matches!(op.state(), OpState::Moved { .. }))?;
        let (ticket, stored) = (id.ticket(op.origin.descriptor()), std::mem::take(&mut op.stored));
        let repeated_since = op.repeated_since;
        let is_forgotten = self.is_planted(Mistake::RepeatForgotten);
        Some(Moved { ticket, repeated_since: if is_forgotten { Version::NONE } else { repeated_since }, stored })
    }

    /// The other core has taken no command just now: it goes there later, and before all that come behind it.
    pub fn put_back(&mut self, core: ShardId, id: OperationId, moved: Moved, outputs: &mut Outputs) {
        conclude::restore_command(self, id, moved.stored);
        self.cluster.outbox.put_back(core, id, &mut outputs.outbox);
    }

    /// The other core has answered a request that it was given.
    pub fn handle_moved(&mut self, id: OperationId, reply: &mut Buffer) {
        let Some(op) = self.op(id) else { return };
        let origin = op.origin;
        self.cluster.outbox.put(origin, reply);
        conclude::end(self, id);
        coordinate::advance_woken(self);
    }

    /// What is to be done now and then. Cheap when it is called too often.
    pub fn tick(&mut self) {
        handoff::pace(self);
        if self.at < self.cluster.ticked_at + TICK_MS {
            return;
        }
        self.cluster.hints.note_evicted(self.engine.evicted_count());
        let passed_ms = self.at - self.cluster.ticked_at;
        if passed_ms >= STOOD_STILL_MS {
            // This node did not listen: that others were silent meanwhile means little. A node that hardly ever runs gives up others all the
            // same, only later.
            self.cluster.links.forgive_silence(passed_ms - STOOD_STILL_MS / 2, self.at);
        }
        self.cluster.ticked_at = self.at;
        for link in self.cluster.links.timed_out(self.at) {
            if !self.cluster.links.is_draining(link) {
                self.cluster.links.hang_up(link);
            }
            self.lose_link(link, "it does not answer", Links::down);
        }
        let active = self.cluster.is_changing() || self.at < self.cluster.active_at + limits::PEER_ACTIVE_MS;
        if active {
            self.cluster.links.connect_overlapping(self.at);
            self.cluster.leases.recompute(&self.cluster.links, self.at);
        }
        self.cluster.progress.end_former(&self.cluster.links, self.at);
        self.cluster.progress.tick(self.at);
        handoff::look_for_lost(self);
        handoff::settle(self);
        for link in self.cluster.links.heartbeats_due(active, self.at) {
            leases::request(self, link);
        }
        answers::retry(self);
        commit::hint_timed_out(self);
        send_copy::tick(self);
        mixed::tick(self);
        purge::purge_slice(self);
        purge::unowned_slice(self);
        repair::tick(self);
    }

    /// What every frame says.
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
    fn shares_view(&self, head: &frame::Head) -> bool {
        head.view == self.cluster.view.stamp()
    }

    /// What a frame says of now.
    fn moment(&self) -> Moment {
        Moment { stamp: self.stamp(), at: self.at }
    }

    /// What versions a peer may speak of.
    fn horizon(&self) -> Horizon {
        match self.is_planted(Mistake::FarVersionsBelieved) {
            true => Horizon::at(Timestamp { unix_ms: u64::MAX >> 17 }),
            false => Horizon::at(self.now),
        }
    }

    fn buckets(&self) -> u32 {
        self.cluster.view.ring.buckets()
    }

    fn bucket_of(&self, hash: u64) -> u32 {
        key::bucket_of(hash, self.buckets())
    }

    fn partition_of(&self, hash: u64) -> u32 {
        key::partition_of_hash(hash, self.buckets())
    }

    /// The owners of a bucket, best first.
    fn owners(&mut self, bucket: u32) -> Owners {
        let Cluster { cache, view, .. } = &mut *self.cluster;
        view.owners(cache, bucket)
    }

    /// Whether a node is an owner of this hash, now or next: what it has of it stays there.
    fn keeps(&mut self, node: PeerId, hash: u64) -> bool {
        self.owns(node, hash) || self.cluster.view.is_pending(node, self.bucket_of(hash))
    }

    /// Whether a node is an owner of this hash.
    fn owns(&mut self, node: PeerId, hash: u64) -> bool {
        let bucket = self.bucket_of(hash);
        let Cluster { cache, view, .. } = &mut *self.cluster;
        let owners = cache.owners_of(&view.ring, bucket);
        view.index_of(node).is_some_and(|index| owners.contains(&index))
    }

    /// Whether requests for this hash may go to a node. Connects in the background where that is due.
    #[inline]
    fn reach(&mut self, node: PeerId, hash: u64) -> Reach {
        self.cluster.links.reach(node, hash, self.buckets(), self.at)
    }

    /// Whether another node has announced that it holds a key with this hash for this node.
    #[inline]
    fn is_missing(&self, hash: u64) -> bool {
        self.cluster.leases.is_missing(&self.cluster.links, hash, self.buckets())
    }

    /// Keeps a hint that a node lacks this version of a plain key.
    fn hint(&mut self, node: PeerId, key: &Key<'_>, version: Version) {
        self.cluster.hints.add(node, key.bytes, version, self.partition_of(key.hash), self.now);
    }

    #[inline]
    fn is_planted(&self, mistake: Mistake) -> bool {
        self.cluster.options.has(mistake)
    }

    /// A hash of this core's part of the ring: a core of another node with the same hash overlaps this core.
    fn own_hash(&self) -> u64 {
        let (core, cores) = (u128::from(self.core.0), u128::from(self.cluster.options.cores));
        (((2 * core + 1) << 63) / cores) as u64
    }

    fn me(&self) -> PeerId {
        self.cluster.view.me
    }

    fn op(&mut self, id: OperationId) -> Option<&mut Operation> {
        self.cluster.operations.get(id)
    }

    /// Takes note of what every frame says.
    fn observe_head(&mut self, head: &frame::Head) {
        self.engine.observe(head.clock);
        if !self.is_planted(Mistake::FenceSkipped) {
            self.engine.raise_fence(head.fence);
        }
    }

    /// A node has made contact: nobody stands in for it until it is known whether it is there.
    fn on_contact(&mut self, node: PeerId) {
        if self.cluster.links.on_contact(node, self.at) {
            self.cluster.leases.suspend();
        }
    }

    /// What a node says of itself.
    fn on_identity(&mut self, node: PeerId, identity: &Identity) {
        let was_unknown = self.cluster.links.node(node).cores.is_none();
        let known = self.cluster.links.on_identity(node, identity);
        if was_unknown {
            let buckets = self.buckets();
            self.cluster.leases.sort_missing(node, &self.cluster.links, buckets);
        }
        if known == Known::Same {
            return;
        }
        self.cluster.leases.forget_node(node, &self.cluster.links);
        if known == Known::LostMemory {
            self.cluster.leases.forget_grant(node);
            handoff::on_lost_memory(self, node);
            self.cluster.progress.on_lost_memory(self.at);
        }
    }

    /// Whether everything that came for a node since its first partition became dirty is still here.
    fn has_all_for(&self, node: PeerId) -> bool {
        self.engine.evicted_count() == self.cluster.hints.target(node).evicted_before
    }
}

/// Milliseconds without a tick after which this core takes it that it stood still.
const STOOD_STILL_MS: u64 = 100;
