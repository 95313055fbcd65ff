//! One core's part of a ring: forwarding, replication and handoff. [`Turn`] is the entry point.
//!
//! ```text
//!   Shard { engine, cluster: Some(Cluster) }  --turn(now)-->  Turn: events in, outputs out
//!
//!   a command      coordinator/    executes or forwards it            replication/    sends and merges replicas
//!                  reply/          ends it                            inbound/        requests and responses of other nodes
//!   tables         state/          requests in progress               links/          the nodes that can be reached
//!                  view            members and owners                 leases          whether this core may answer alone
//!                  heartbeat       leases and failure reports         clock_lead      the clocks of peers
//!   the ring       view_change     applies a new view                 progress        the nodes that have applied it
//!                  handoff/        hints and transfers                conflicts/      keys that both sides of a split wrote
//!                  flush           flush_all, in two rounds           drain           a planned stop
//!                  mixed_versions  other releases or options          standstill      pauses of this core
//!                  outside         a refused, replaced or removed node
//!   features       txn/  blocking  near_cache/  upstream/  disk/  flash/
//!   tests          mistakes        faults that the simulator injects
//! ```
//!
//! The files use each other in one direction: `tests/tidy/cycles.rs` checks that.
//!
//! Lives here: the options, and the state of a core's part of the ring as a whole. Not here: frames and handshakes (`peer`), who owns what
//! (`placement`), sockets (`runtime`).

use std::collections::BTreeSet;
use std::sync::Arc;

use self::conflicts::Splits;
use self::coordinator::coalesce::Sharing;
use self::disk::hint_log::Ledger;
use self::disk::sync_acks::Confirmations;
use self::disk::watermark::Watermark;
use self::drain::Drain;
use self::flush::Flushes;
use self::handoff::Handoffs;
use self::handoff::hints::Hints;
use self::leases::Leases;
use self::links::{LinkId, Links};
use self::mixed_versions::Mixed;
use self::outside::Standing;
use self::progress::Progress;
use self::replication::anti_entropy::Repair;
use self::replication::commit::{Uncommitted, Writes};
use self::replication::receive::Arrivals;
use self::replication::send::Parts;
use self::reply::Pins;
use self::reply::reject::Refused;
use self::state::operations::Operations;
use self::state::output::Outbox;
use self::state::requests::{InFlight, Moment, Request, Requests};
use self::txn::locks::Holds;
use self::txn::same_tag::Groups;
use self::view::{PeerId, View};
use crate::buffer::Buffer;
use crate::command::Command;
use crate::key::Key;
use crate::limits;
use crate::membership::driver::Reports;
use crate::peer::agreement::Kept;
use crate::placement::OwnersCache;
use crate::routing::ShardId;
use crate::time::{Monotonic, Timestamp};

pub(crate) mod blocking;
mod clock_lead;
mod conflicts;
pub(crate) mod coordinator;
mod disk;
mod drain;
mod flash;
mod flush;
pub mod handoff;
mod heartbeat;
mod inbound;
mod known_scripts;
mod leases;
pub mod links;
mod mistakes;
mod mixed_versions;
pub(crate) mod near_cache;
mod outside;
pub mod progress;
mod replication;
mod reply;
mod standstill;
mod state;
mod turn;
pub(crate) mod txn;
pub(crate) mod upstream;
pub mod view;
mod view_change;

pub(crate) use self::conflicts::Conflict;
pub use self::conflicts::Conflicts;
pub use self::disk::watermark::Restored;
pub use self::handoff::filling::TransferFigures;
pub(crate) use self::handoff::refusals::Obstacle;
pub use self::mistakes::Mistake;
pub use self::state::operations::{Moved, OperationId, StoredCommand};
pub use self::state::origin::{Origin, PeerRequest};
pub(crate) use self::state::output::ReplySink;
pub use self::state::output::{EncodedReply, Output, Outputs};
pub use self::turn::Turn;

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

impl ClusterOptions {
    /// Whether a test has planted this mistake.
    #[inline]
    fn has(&self, mistake: Mistake) -> bool {
        cfg!(feature = "planted_faults") && self.mistake == Some(mistake)
    }
}

/// The part of a core that knows other nodes.
pub struct Cluster {
    /// The members and the owners of each bucket.
    pub view: Arc<View>,
    /// How to take part.
    pub options: ClusterOptions,
    /// Links to the others.
    pub links: Links,
    /// The leases that they have granted.
    pub leases: Leases,
    /// Requests under way to them.
    pub requests: Requests,
    /// The writes that other nodes lack.
    pub hints: Hints,
    /// How far they are with the view.
    progress: Progress,
    /// The statistics.
    pub figures: Figures,
    /// Clients wait in the event loop for room in the table of requests, and later ones must queue behind them.
    pub(crate) has_waiting_clients: bool,
    /// Another core's thread runs this one.
    pub(crate) is_visited: bool,
    /// The hashes of the keys whose long commands wait for this core's own thread.
    deferred_keys: Vec<u64>,
    outbox: Outbox,
    operations: Operations,
    holds: Holds,
    msets: txn::mset_sender::Msets,
    proposals: txn::mset_ranks::Proposals,
    groups: Groups,
    sharing: Sharing,
    readers: near_cache::invalidation::Readers,
    near: near_cache::subscriber::Near,
    wakeups: blocking::Wakeups,
    flushes: Flushes,
    refused: Refused,
    /// Writes of which copies are under way to several nodes.
    writes: Writes,
    /// Writes that other cores must not read yet.
    hidden: Writes,
    /// Copies of other coordinators' writes that are not known to be on every owner.
    uncommitted: Uncommitted,
    pins: Pins,
    /// Copies that are too long for one frame.
    parts: Parts,
    backlog: replication::backlog::Backlog,
    arrivals: Arrivals,
    handoffs: Handoffs,
    repair: Repair,
    uses: replication::uses::Uses,
    mixed: Mixed,
    ledger: Ledger,
    watermark: Watermark,
    restored: Restored,
    confirmations: Confirmations,
    splits: Splits,
    standstill: standstill::Standstill,
    failure_reports: heartbeat::FailureReports,
    /// `--minority serve`.
    pub(crate) serves_in_minority: bool,
    /// The fewest other nodes that had a write at its acknowledgement, while some owner still lacks writes.
    fewest_replicas: Option<usize>,
    /// Keys to save once more when all members are up: see `upstream::writes`.
    resaves: BTreeSet<Arc<[u8]>>,
    waiting: upstream::replies::Waiting,
    departures: upstream::batches::Departures,
    flash: flash::Waits,
    cache: OwnersCache,
    scratch: Buffer,
    /// Millisecond of the last request for which leases matter.
    active_at: Monotonic,
    ticked_at: Monotonic,
    /// The greatest time that the wall clock has shown at a tick.
    latest_time: Timestamp,
    swept_at: Monotonic,
    /// How far this core is with its end.
    drain: Drain,
    standing: Standing,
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
            leases: Leases::new(view.clone(), quarter_bytes / limits::PEER_MISSING_BYTES),
            requests: Requests::default(),
            hints: Hints::new(nodes, hints_bytes, options.handoff_window_ms),
            progress: Progress::default(),
            has_waiting_clients: false,
            is_visited: false,
            deferred_keys: Vec::new(),
            outbox: Outbox::default(),
            figures: Figures::default(),
            operations: Operations::default(),
            holds: Holds::default(),
            msets: Default::default(),
            proposals: Default::default(),
            groups: Groups::default(),
            sharing: Sharing::default(),
            readers: near_cache::invalidation::Readers::default(),
            near: near_cache::subscriber::Near::default(),
            wakeups: Default::default(),
            flushes: Flushes::default(),
            refused: Refused::default(),
            writes: Writes::default(),
            hidden: Writes::default(),
            uncommitted: Uncommitted::new(quarter_bytes.max(replication::commit::BYTES_MIN)),
            pins: Pins::default(),
            parts: Parts::default(),
            backlog: replication::backlog::Backlog::new(quarter_bytes),
            arrivals: Arrivals::default(),
            handoffs: Handoffs::new(nodes),
            repair: Repair::default(),
            uses: Default::default(),
            mixed: Mixed::default(),
            ledger: Ledger::default(),
            watermark: Watermark::default(),
            restored: Restored::default(),
            confirmations: Confirmations::default(),
            splits: Splits::default(),
            standstill: Default::default(),
            failure_reports: Default::default(),
            serves_in_minority: false,
            fewest_replicas: None,
            resaves: BTreeSet::new(),
            waiting: Default::default(),
            departures: Default::default(),
            flash: Default::default(),
            cache: OwnersCache::default(),
            scratch: Buffer::default(),
            active_at: Monotonic::LONG_AGO,
            ticked_at: Monotonic::LONG_AGO,
            latest_time: Timestamp { unix_ms: 0 },
            swept_at: Monotonic::LONG_AGO,
            drain: Drain::No,
            standing: Standing::default(),
            view,
            options,
        }
    }

    /// Whether a node that owns keys, and that this core has met, lacks a command.
    pub(crate) fn has_owner_without(&self, command: &str) -> bool {
        let others = self.view.nodes.iter().filter(|node| node.peer != self.view.me && node.entry.weight > 0);
        others.filter_map(|node| self.links.agreement(node.peer)).any(|agreement| !agreement.has_command(command))
    }

    /// For a node that may load items from disk: all its cores get clones of one value.
    #[must_use]
    pub fn with_restored(self, restored: Restored) -> Self {
        Self { restored, ..self }
    }

    /// Reports conflicts to its node from now on.
    #[doc(hidden)]
    pub fn share_conflicts(&mut self, conflicts: Arc<Conflicts>) {
        self.splits.report = conflicts;
    }

    /// The part of its former life that this node has restored, for its offers. Final once all cores have loaded.
    pub fn kept(&self) -> Option<Kept> {
        self.restored.least()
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
            || !self.confirmations.is_empty()
            || !self.parts.is_empty()
            || !self.arrivals.is_empty()
            || !self.flash.is_empty()
            || self.readers.is_on()
            || self.splits.is_busy()
    }

    /// Whether the ring changes, or has just changed: everybody says how far it is.
    fn is_changing(&self) -> bool {
        self.view.target.is_some() || self.progress.former().is_some()
    }

    /// Whether a write that this core coordinates has nothing of the ring to wait for.
    #[inline]
    fn is_calm(&self) -> bool {
        self.drain == Drain::No && !self.is_changing() && self.holds.is_empty() && !self.requests.is_full()
    }

    /// Whether a new request may do without an operation.
    #[inline(always)]
    fn takes_plain(&self, key_hash: u64, command: &Command<'_>, words: &[u8]) -> bool {
        !mistakes::planted!(self.options, NothingPlain) && self.operations.takes_plain(key_hash, command, words)
    }

    /// Asks the cache for the memory that a request on this key reads first.
    #[inline]
    pub(crate) fn prefetch_key(&self, key: &Key<'_>) {
        self.operations.prefetch_key(key);
    }

    /// Whether `poll_output` would give something.
    pub fn has_output(&self) -> bool {
        self.links.has_output() || !self.outbox.is_empty() || self.wakeups.has_woken()
    }

    /// Whether a visit has left commands for the next `Turn::tick`.
    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred_keys.is_empty()
    }

    /// Whether items wait for the next millisecond to go to another node.
    pub fn is_paced(&self) -> bool {
        self.handoffs.is_paced()
    }

    /// Keeps the leases for a while, though no client asks.
    pub fn active_now(&mut self, at: Monotonic) {
        self.active_at = at;
    }

    /// Whether a write is uncommitted, here or at its coordinator, or old items are still to be purged.
    pub fn is_dropping(&self) -> bool {
        !self.writes.is_empty() || !self.hidden.is_empty() || self.has_leftovers(Monotonic::NEVER)
    }

    /// Whether there will be anything to do with such by this time.
    fn has_leftovers(&self, at: Monotonic) -> bool {
        !self.uncommitted.is_empty() || self.handoffs.is_busy(at)
    }

    /// Bytes of commands that are kept for requests under way, here and to other nodes.
    pub fn held_bytes(&self) -> usize {
        self.operations.stored_bytes() + self.requests.bytes()
    }

    /// The other nodes' reports under this view, and whether this core has all the data that it is to own.
    pub fn reports(&self) -> Reports {
        let mut reports = self.progress.reports(&self.view, &self.links);
        reports.has_leftovers = self.handoffs.has_leftovers();
        // A node that is away holds up no change, unless its items would go with this one.
        reports.is_whole &= !self.links.others().any(|node| self.obstacle(node) == Some(Obstacle::Away));
        if self.options.has(Mistake::WholeEarly) {
            reports.is_whole = true;
            reports.others.iter_mut().for_each(|(_, report)| report.is_whole = true);
        }
        reports
    }

    /// The number of other nodes that have every write that this core has acknowledged, and that a forwarded write reaches.
    pub(crate) fn confirmed_replicas_count(&self) -> usize {
        let is_reachable = |&node: &PeerId| self.view.index_of(node).is_some() && !self.links.is_lost(node);
        let holders_count = self.links.others().filter(is_reachable).count() + usize::from(self.view.me_index.is_some());
        let fewest_count = if self.parts.lack_acknowledged() { 0 } else { self.fewest_replicas.unwrap_or(usize::MAX) };
        holders_count.min(self.view.ring.redundancy()).saturating_sub(1).min(fewest_count)
    }

    /// The reason why a node does not take what this core has for it, if waiting may not help.
    pub(crate) fn obstacle(&self, node: PeerId) -> Option<Obstacle> {
        handoff::obstacle(self, node)
    }

    /// The stored key that has last caused `Obstacle::Unreadable`.
    pub(crate) fn unreadable_key(&self) -> &[u8] {
        self.flash.unreadable_key.as_deref().unwrap_or_default()
    }

    /// How far this core is with bringing a node what it lacks.
    pub fn transfer_to(&self, node: PeerId) -> TransferFigures {
        self.handoffs.figures(node)
    }

    /// Commands of other nodes that were refused, as far as those that follow them are to be refused too.
    pub fn refused_count(&self) -> usize {
        self.refused.len()
    }

    /// Whether the table of requests takes no more of this core's clients.
    #[inline]
    pub(crate) fn is_crowded(&self) -> bool {
        self.operations.is_crowded()
    }

    /// Requests under way.
    pub fn operations(&self) -> usize {
        self.operations.len() + self.flushes.len() + self.waiting.len()
    }

    /// Sends a request to another node.
    fn send(&mut self, request: Request<'_>, moment: Moment, meta: impl FnOnce(&mut Vec<u8>)) {
        self.requests.send(&mut self.links, request, moment, meta);
    }

    /// The request that a response over a link answers.
    #[inline]
    fn answered(&mut self, link: LinkId, id: u32, at: Monotonic) -> Option<InFlight> {
        self.requests.answered(&mut self.links, link, id, at)
    }
}
