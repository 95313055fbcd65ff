//! Tracks this core's links to the cores of other nodes: which are up, and which must be connected or closed.
//!
//! ```text
//!   node --> | link to core 0 | link to core 1 | ..     one connection each, made when first needed
//!
//!   Idle --first need--> Connecting --handshake--> Up --silence, reset--> Down --pause--> Probing --handshake--> Up
//!            (requests wait)                            (requests go to the next in the ranking)
//!
//!   node stops:     Up --requests in flight--> Draining --all answered, or timeout--> Down
//!   node has left:  Up --commands in flight--> Draining --all answered, or timeout--> Removed      any other state --> Removed
//!   not needed:     Up, long silent --> Idle      Down --> Idle      only links to other cores (`coordinator::cross_core`)
//!
//!   state         the states above              link       the fields and timers of one link
//!   send_buffer   the unsent frames of a link   capacity   the longest value that a node accepts
//!   transfer      the time for a long value     probation  peers that are up, but slow or without a log
//!   congestion    the queue of requests on a link
//!   timers        timeouts, and the heartbeats that are due
//! ```
//!
//! Only this module decides whether a node is reachable, and that never changes the ownership of keys. A node that makes contact
//! is retried at once.
//!
//! A command carries the other core's clock as it was last heard over the link, and that core executes it only within
//! `PEER_LEASE_MS` of that reading. After that time the command can go to another node, whatever happened to the link
//! (`may_execute_until`). A long value has more time (`transfer`).
//!
//! Lives here: state and backoff of links, their output. Not here: requests in flight (`state::requests`), the peers'
//! leases (`leases`), sockets.

mod capacity;
mod congestion;
mod link;
mod probation;
mod send_buffer;
mod state;
mod timers;
mod transfer;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::view::{PeerId, View};
use crate::buffer::Buffer;
use crate::peer::agreement::{Agreement, Feature};
use crate::peer::frame::VALUE_BYTES_SLACK;
use crate::peer::handshake::Identity;
use crate::routing::ShardId;
use crate::time::Monotonic;
use crate::{key, limits};

pub(super) use self::capacity::{Capacity, Fit};
use self::congestion::Congestion;
pub use self::link::Link;
use self::link::{Activity, Sign};
use self::probation::Health;
pub(super) use self::probation::SUSPECT_EXCLUSION_MS_MAX;
pub(crate) use self::probation::Symptom;
pub(super) use self::send_buffer::SendBuffer;
pub use self::state::{LinkState, Reach};
pub(super) use self::transfer::transfer_ms;

old_paths!(cluster::links);

/// One of this core's links: an index into its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LinkId(pub u32);

/// This core's knowledge of another node.
#[derive(Default)]
pub struct Node {
    /// Its number of cores, known after the first handshake.
    pub cores: Option<u16>,
    /// The view that it last reported.
    pub view: u64,
    /// The reason why it was last refused or lost.
    pub trouble: String,
    /// The number of replicas that were too long to send to it.
    pub copies_too_long: u64,
    /// The negotiated agreement, and the node's incarnation that it applies to.
    agreement: Option<(Arc<Agreement>, u64)>,
    capacity: Capacity,
    /// The reason and time of the last handshake with it that either side refused.
    refusal: Option<(String, Monotonic)>,
    /// A number that the node draws at its start; 0 before the first handshake.
    incarnation: u64,
    links: Vec<LinkId>,
    /// One of its links may be down.
    lost: bool,
    /// It has announced that it stops: further contact from this incarnation is no reason to wait for it.
    has_ended: bool,
    /// How far its clock is ahead of ours, in milliseconds: see `clock_lead`.
    pub(super) lead_ms: u64,
}

/// The change of a node that a handshake reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Known {
    /// Nothing has changed, or this is the first handshake.
    Same,
    /// The node has another number of cores, so the earlier reports of its cores are void.
    Recut,
    /// The node has restarted.
    Restarted,
}

/// The pending actions on the sockets of links.
#[derive(Default)]
pub(super) struct LinkOutputs {
    /// Links whose sockets are to be closed.
    pub(super) hang_up: VecDeque<LinkId>,
    /// Links to be connected.
    pub(super) dial: VecDeque<LinkId>,
    /// Links with output.
    pub(super) ready: VecDeque<LinkId>,
}

/// All links of a core.
pub struct Links {
    /// Every node of the view but this one.
    others: Arc<[PeerId]>,
    /// This core's index, which with `own_cores` determines its part of the ring.
    own: ShardId,
    own_cores: u16,
    links: Vec<Link>,
    /// The links that were dialled, sorted. A tick visits no others: most cores of other nodes are never called.
    used: Vec<LinkId>,
    /// The placeholder activity of all links that were never used.
    unused: Box<Activity>,
    /// By `PeerId`.
    nodes: Vec<Node>,
    outputs: LinkOutputs,
    /// See `extra_ms`.
    extra_ms: u64,
    /// Links lost since start.
    pub lost: u64,
}

impl Links {
    /// Creates the table for a view, with no link connected.
    pub(super) fn new(view: &View, own: ShardId, own_cores: u16) -> Self {
        let mut links = Self {
            others: Arc::default(),
            own,
            own_cores,
            links: Vec::new(),
            used: Vec::new(),
            unused: Activity::boxed(),
            nodes: Vec::new(),
            outputs: LinkOutputs::default(),
            extra_ms: 0,
            lost: 0,
        };
        links.handle_view(view);
        links
    }

    /// Sets the silence after which a node counts as down, from `PEER_SILENCE_MS_MAX` to `FAILURE_TIMEOUT_MS_MAX`.
    ///
    /// Nodes may differ in it. Leases and the lives of commands end by their own clocks, and a node that stands in waits for them however late
    /// it has given the other one up.
    pub(crate) fn set_failure_timeout(&mut self, timeout_ms: u64) {
        self.extra_ms = timeout_ms.saturating_sub(limits::PEER_SILENCE_MS_MAX);
    }

    /// How much later than by default a silent node counts as down, in milliseconds. Times that must outlast a silence grow by as much.
    pub(super) fn extra_ms(&self) -> u64 {
        self.extra_ms
    }

    /// Applies a new view: new nodes get a first link, and returning nodes get their links back. `remove` handles the nodes that
    /// have left.
    pub(super) fn handle_view(&mut self, view: &View) {
        self.others = view.others().collect();
        self.nodes.resize_with(view.peers_count(), Node::default);
        for &node in self.everyone().iter() {
            for link in std::mem::take(&mut self.nodes[node.index()].links) {
                let link_mut = &mut self.links[link.0 as usize];
                if link_mut.state == LinkState::Removed {
                    *link_mut = Link::new(node, link_mut.core);
                }
                self.nodes[node.index()].links.push(link);
            }
            self.ensure(node, 1);
        }
        // A batch carries the view under which it was sent, so open batches are closed.
        for &link in &self.used {
            self.links[link.0 as usize].activity_mut().outgoing.in_order();
        }
    }

    /// Forgets a node that has left the ring. Returns its links, which the caller must `close`, or `drain` first.
    pub(super) fn remove(&mut self, node: PeerId) -> Vec<LinkId> {
        let links = std::mem::take(&mut self.nodes[node.index()].links);
        self.nodes[node.index()] = Node { links: links.clone(), ..Node::default() };
        links
    }

    /// Closes a link to a node that has left the ring.
    pub(super) fn close(&mut self, link: LinkId, at: Monotonic) {
        if matches!(
            self.link(link).state,
            LinkState::Connecting(_) | LinkState::Up | LinkState::Probing(_) | LinkState::Draining(_)
        ) {
            self.hang_up(link);
        }
        self.down(link, at);
        self.reset(link, LinkState::Removed);
    }

    /// Closes a link that is up or down and has no request in flight. It is connected again when it is needed.
    pub(super) fn release(&mut self, link: LinkId) {
        if self.link(link).state == LinkState::Up {
            self.hang_up(link);
        }
        self.reset(link, LinkState::Idle);
        let node = &mut self.nodes[self.links[link.0 as usize].node.index()];
        node.lost = node.links.iter().any(|link| self.links[link.0 as usize].state.is_away());
    }

    fn reset(&mut self, link: LinkId, state: LinkState) {
        let target = &mut self.links[link.0 as usize];
        *target = Link { state, ..Link::new(target.node, target.core) };
        if let Ok(index) = self.used.binary_search_by_key(&link.0, |used| used.0) {
            self.used.remove(index);
        }
    }

    /// Keeps a link to a node that has left the ring open for the replies to `outstanding` commands.
    pub(super) fn drain(&mut self, link: LinkId, outstanding: u32, at: Monotonic) {
        let link = &mut self.links[link.0 as usize];
        (link.state, link.outstanding) = (LinkState::Draining(at + limits::LINK_DRAIN_MS_MAX), outstanding);
    }

    /// Drains a link whose node has announced that it stops: the requests already sent are still answered.
    pub(super) fn finish(&mut self, link: LinkId, at: Monotonic) {
        let target = &mut self.links[link.0 as usize];
        target.state = LinkState::Draining(at + limits::PEER_OPERATION_MS_MAX);
        let node = &mut self.nodes[target.node.index()];
        (node.lost, node.has_ended) = (true, true);
    }

    /// Whether a link only awaits the responses to earlier requests.
    #[inline]
    pub(super) fn is_draining(&self, link: LinkId) -> bool {
        matches!(self.link(link).state, LinkState::Draining(_))
    }

    /// Whether a node has announced that it stops.
    pub(super) fn has_ended(&self, node: PeerId) -> bool {
        self.node(node).has_ended
    }

    /// Whether a node has restarted since it had this incarnation.
    pub(super) fn has_died_since(&self, node: PeerId, incarnation: u64) -> bool {
        self.node(node).incarnation != incarnation
    }

    /// Creates the table entries for the links to the first `cores` cores of a node.
    fn ensure(&mut self, node: PeerId, cores: u16) {
        for core in self.nodes[node.index()].links.len() as u16..cores {
            self.nodes[node.index()].links.push(LinkId(self.links.len() as u32));
            self.links.push(Link::new(node, core));
        }
    }

    /// A link.
    #[inline]
    pub fn link(&self, link: LinkId) -> &Link {
        &self.links[link.0 as usize]
    }

    #[inline(always)]
    fn activity(&self, link: LinkId) -> &Activity {
        self.link(link).activity.as_ref().unwrap_or(&self.unused)
    }

    #[inline(always)]
    fn activity_mut(&mut self, link: LinkId) -> &mut Activity {
        self.links[link.0 as usize].activity_mut()
    }

    /// This core's knowledge of a node.
    #[inline]
    pub fn node(&self, node: PeerId) -> &Node {
        &self.nodes[node.index()]
    }

    /// Records the reason why a node was last refused or lost.
    pub(super) fn note_trouble(&mut self, node: PeerId, why: &str) {
        self.nodes[node.index()].trouble = why.into();
    }

    /// Records the view under which a node has responded. Of a view other than ours, only the stamp is known.
    pub(super) fn note_view(&mut self, link: LinkId, stamp: u32, own: &View) {
        let node = self.link(link).node;
        self.nodes[node.index()].view = if stamp == own.stamp() { own.id().0 } else { stamp.into() };
    }

    /// The agreement between this node and another one, from the last handshake of a link in either direction.
    pub fn agreement(&self, node: PeerId) -> Option<&Agreement> {
        self.node(node).agreement.as_ref().map(|(agreement, _)| &**agreement)
    }

    /// Whether a node can read a frame with this stored key. An older release would close the link.
    #[inline]
    pub(in crate::cluster) fn takes_key(&self, node: PeerId, key: &[u8]) -> bool {
        key.len() <= limits::SHORT_KEY_BYTES_MAX || self.agreement(node).is_none_or(|other| other.has(Feature::LongKeys))
    }

    /// Records the agreement from the handshake of a link that another node has opened.
    pub fn handle_agreement(&mut self, node: PeerId, identity: &Identity, agreement: &Arc<Agreement>) {
        let known = &mut self.nodes[node.index()];
        let before = known.agreement.replace((agreement.clone(), identity.incarnation));
        match agreement.value_bytes_max() {
            Some(bytes_max) => known.capacity = Capacity::Known(bytes_max),
            None if before.is_some_and(|(_, incarnation)| incarnation == identity.incarnation) => {}
            None => known.capacity = Capacity::SOUGHT,
        }
    }

    /// Records the agreement from the handshake of one of our links. Call it before `Turn::handle_link_up`, which sends the
    /// waiting requests.
    pub fn handle_link_agreement(&mut self, link: LinkId, identity: &Identity, agreement: &Arc<Agreement>) {
        let target = self.activity_mut(link);
        target.other_tables = (!agreement.has_equal_tables()).then(|| agreement.clone());
        target.takes_batched_copies = agreement.has(Feature::BatchedCopies);
        target.takes_units = agreement.has(Feature::Units);
        // The translation of command numbers needs a command's whole words.
        target.sent_scripts = (agreement.has(Feature::KnownScripts) && agreement.has_equal_tables()).then(Default::default);
        target.shares_from = if agreement.has(Feature::SharedLinks) { Monotonic::LONG_AGO } else { Monotonic::NEVER };
        self.handle_agreement(self.link(link).node, identity, agreement);
    }

    /// The agreement of a link whose node numbers commands differently, or lacks some.
    #[inline]
    pub(super) fn other_tables(&self, link: LinkId) -> Option<&Agreement> {
        self.activity(link).other_tables.as_deref()
    }

    /// Whether replicas of new writes may share a frame. Before a handshake, the other node may be of any release.
    #[inline]
    pub(super) fn takes_batched_copies(&self, link: LinkId) -> bool {
        self.link(link).state == LinkState::Up && self.activity(link).takes_batched_copies
    }

    /// Whether a read of another core's key may go over a link now. Connects the link in the background.
    #[inline]
    pub(super) fn may_share(&mut self, link: LinkId, at: Monotonic) -> bool {
        if self.link(link).state != LinkState::Up {
            self.need(link, at);
            self.probe(link, at);
            return false;
        }
        at >= self.activity(link).shares_from
    }

    pub(super) fn pause_sharing(&mut self, link: LinkId, until: Monotonic) {
        let link = self.activity_mut(link);
        link.shares_from = link.shares_from.max(until);
    }

    /// Whether a node accepts a frame with a value of this length.
    #[inline]
    pub(super) fn fit(&mut self, node: PeerId, value_bytes: usize) -> Fit {
        if value_bytes <= VALUE_BYTES_SLACK { Fit::Fits } else { self.capacity_mut(node).fit(value_bytes) }
    }

    pub(super) fn capacity_mut(&mut self, node: PeerId) -> &mut Capacity {
        &mut self.nodes[node.index()].capacity
    }

    pub(super) fn count_too_long(&mut self, node: PeerId) {
        self.nodes[node.index()].copies_too_long += 1;
    }

    /// The reason why this node and a member refuse each other, if they do. Such a member is not merely unreachable: it may serve
    /// the same keys independently.
    pub fn refusal(&self, node: PeerId) -> Option<&str> {
        self.node(node).refusal.as_ref().map(|(why, _)| why.as_str())
    }

    /// Records that either side refused a handshake with a member. Ignored while a link to the member is up, because a caller may
    /// claim any id.
    pub fn handle_refusal(&mut self, node: PeerId, why: &str, at: Monotonic) {
        if self.of_node(node).iter().any(|&link| self.link(link).state == LinkState::Up) {
            return;
        }
        let known = &mut self.nodes[node.index()];
        // The two directions have different messages, and each change of `trouble` would be logged.
        if known.refusal.is_none() || known.trouble.is_empty() {
            known.trouble = why.into();
        }
        (known.refusal, known.agreement) = (Some((why.into(), at)), None);
    }

    /// Every node of the view but this one.
    pub fn others(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.others.iter().copied()
    }

    /// The nodes to which a link may be down.
    pub(super) fn lost_nodes(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.others().filter(|&node| self.node(node).lost)
    }

    /// The nodes of `others` as a shared list, which the caller can iterate while it changes the links.
    pub(super) fn everyone(&self) -> Arc<[PeerId]> {
        self.others.clone()
    }

    /// All links.
    pub fn ids(&self) -> impl Iterator<Item = LinkId> + use<> {
        (0..self.links.len() as u32).map(LinkId)
    }

    /// The links that were dialled and not released since. All other links to the view's nodes are idle.
    pub(crate) fn used(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.used.iter().map(|&link| (link, self.link(link)))
    }

    /// The links to the cores of a node.
    pub(super) fn of_node(&self, node: PeerId) -> &[LinkId] {
        &self.node(node).links
    }

    /// The link to the core of a node that owns this hash there; the node's first link while its number of cores is unknown.
    #[inline]
    pub(super) fn link_of(&self, node: PeerId, hash: u64, buckets: u32) -> LinkId {
        let known = self.node(node);
        let several_cores = known.cores.filter(|&cores| cores > 1);
        let core = several_cores.map_or(0, |cores| key::core_of(key::bucket_of(hash, buckets), buckets, cores));
        known.links[usize::from(core)]
    }

    /// Whether requests for this hash may go to a node. Retries a link that is down in the background, if its backoff is over.
    #[inline(always)]
    pub(super) fn reach(&mut self, node: PeerId, hash: u64, buckets: u32, at: Monotonic) -> Reach {
        let link = self.link_of(node, hash, buckets);
        match self.link(link).state {
            LinkState::Up | LinkState::Connecting(_) | LinkState::Idle if self.node(node).cores.is_some() => Reach::There(link),
            _ => self.reach_unready(link, at),
        }
    }

    /// `reach` for a link that is away, or whose node has not told its cores yet.
    #[cold]
    fn reach_unready(&mut self, link: LinkId, at: Monotonic) -> Reach {
        match self.link(link).state {
            LinkState::Idle => {
                self.connect(link, at);
                Reach::Unknown
            }
            LinkState::Up | LinkState::Connecting(_) => Reach::Unknown,
            LinkState::Draining(_) | LinkState::Removed => Reach::Away,
            LinkState::Down(_) | LinkState::Probing(_) => {
                self.probe(link, at);
                if self.link(link).is_reconnecting() { Reach::Unknown } else { Reach::Away }
            }
        }
    }

    /// Whether a node is unreachable for this hash. Has no side effects.
    pub fn is_away(&self, node: PeerId, hash: u64, buckets: u32) -> bool {
        self.link(self.link_of(node, hash, buckets)).state.is_away()
    }

    /// Whether a node is unreachable for this hash. Unlike `is_away`, accepts a node that has left the ring or never had a link.
    pub(super) fn is_known_away(&self, node: PeerId, hash: u64, buckets: u32) -> bool {
        self.node(node).links.is_empty() || self.is_away(node, hash, buckets)
    }

    /// Whether a node that is not down has yet to report its number of cores. Connects the first link to each such node.
    pub(super) fn connect_unknown(&mut self, at: Monotonic) -> bool {
        let mut unknown = false;
        for &node in self.everyone().iter() {
            let (cores, link) = (self.node(node).cores, self.node(node).links[0]);
            match self.link(link).state {
                LinkState::Idle if cores.is_none() => self.connect(link, at),
                LinkState::Connecting(_) | LinkState::Up if cores.is_none() => {}
                _ => continue,
            }
            unknown = true;
        }
        unknown
    }

    /// Whether any link that is down leads to a node that may be up. Retries those links.
    pub(super) fn probe_unsure(&mut self, at: Monotonic) -> bool {
        let is_unsure =
            |link: &Link| link.is_reconnecting() && matches!(link.state, LinkState::Down(_) | LinkState::Probing(_));
        let unsure: Vec<LinkId> = self.used.iter().copied().filter(|&link| is_unsure(self.link(link))).collect();
        unsure.iter().for_each(|&link| self.probe(link, at));
        !unsure.is_empty()
    }

    /// Whether no link to a node is up, and one was lost or could not be made.
    pub fn is_lost(&self, node: PeerId) -> bool {
        let links = &self.node(node).links;
        let state = |link: &LinkId| self.link(*link).state;
        !links.iter().any(|link| state(link) == LinkState::Up) && links.iter().any(|link| state(link).is_away())
    }

    /// Retries a link that is down, if its backoff is over.
    pub(super) fn probe(&mut self, link: LinkId, at: Monotonic) {
        if let LinkState::Down(until) = self.link(link).state
            && until <= at
        {
            self.dial(link, LinkState::Probing(at));
        }
    }

    /// Handles contact from a node: its links that are down are retried at once, and no node stands in for it meanwhile, because
    /// it may be answering others already. Returns whether there were such links; if so, the node may have newer versions for us
    /// too.
    #[inline]
    pub(super) fn on_contact(&mut self, node: PeerId, at: Monotonic) -> bool {
        self.node(node).lost && (self.reconnect_all(at) | self.reconnect_now(node, at))
    }

    /// Handles the return of a node. If most other nodes were unreachable, this node was the one cut off, and they have continued
    /// without it. Then all are retried at once, and meanwhile no request treats them as unreachable. Returns whether any link is
    /// retried.
    pub(super) fn reconnect_all(&mut self, at: Monotonic) -> bool {
        let is_away = |node: &Node| node.lost && node.links.iter().any(|&link| self.link(link).state.is_away());
        let away: Vec<PeerId> = self.others().filter(|&node| is_away(self.node(node))).collect();
        let is_cut_off = 2 * away.len() > self.others().count();
        is_cut_off && away.into_iter().fold(false, |any, node| self.reconnect_now(node, at) | any)
    }

    fn reconnect_now(&mut self, node: PeerId, at: Monotonic) -> bool {
        if self.node(node).has_ended || self.is_on_probation(node) {
            return false;
        }
        let (node, mut any) = (&mut self.nodes[node.index()], false);
        node.lost = false;
        for &link in &node.links {
            let link = &mut self.links[link.0 as usize];
            node.lost |= link.state.is_away();
            if link.state.is_away() && link.activity_mut().heeds_contact(at) {
                link.reconnect(Sign::Contact, at);
                any = true;
            }
        }
        any
    }

    fn connect(&mut self, link: LinkId, at: Monotonic) {
        self.dial(link, LinkState::Connecting(at));
    }

    fn dial(&mut self, link: LinkId, state: LinkState) {
        self.links[link.0 as usize].state = state;
        self.outputs.dial.push_back(link);
        self.note_used(link);
    }

    fn note_used(&mut self, link: LinkId) {
        if let Err(index) = self.used.binary_search_by_key(&link.0, |used| used.0) {
            self.used.insert(index, link);
        }
    }

    /// Connects a link if it is idle.
    #[inline]
    pub(super) fn need(&mut self, link: LinkId, at: Monotonic) {
        if self.link(link).state == LinkState::Idle {
            self.connect(link, at);
        }
    }

    /// Whether the other core's clock was heard so recently that the core may execute a command when it arrives.
    #[inline]
    pub(super) fn may_execute(&self, link: LinkId, at: Monotonic) -> bool {
        let heard_at = self.activity(link).their_ms_at;
        self.link(link).state == LinkState::Up && heard_at > Monotonic::LONG_AGO && at < heard_at + limits::PEER_FRESH_MS
    }

    /// The time from which the other core executes none of the commands that were sent over a link so far.
    pub(super) fn may_execute_until(&self, link: LinkId) -> Monotonic {
        self.activity(link).their_ms_at + limits::PEER_LEASE_MS + LEASE_SLACK_MS
    }

    /// Whether the other core may be asked for its clock now: it was not asked just before. Records the request.
    pub(super) fn may_request_clock(&mut self, link: LinkId, at: Monotonic) -> bool {
        let asks = self.link(link).state == LinkState::Up && at >= self.activity(link).clock_requested_at + ASK_PAUSE_MS;
        if asks {
            self.activity_mut(link).clock_requested_at = at;
        }
        asks
    }

    /// The last reading of the other core's clock that arrived over a link, if any.
    #[inline]
    pub(super) fn heard_clock(&self, link: LinkId) -> Option<u32> {
        let link = self.activity(link);
        (link.their_ms_at > Monotonic::LONG_AGO).then_some(link.their_ms)
    }

    /// Counts one more request on a link, and connects the link if it is idle. Returns the buffer to write the request to.
    #[inline(always)]
    pub(super) fn expect(&mut self, link: LinkId, at: Monotonic) -> &mut SendBuffer {
        self.need(link, at);
        let target = &mut self.links[link.0 as usize];
        let is_first = target.outstanding == 0;
        target.outstanding += 1;
        let activity = target.activity_mut();
        if is_first {
            (activity.heard_at, activity.busy_until) = (at, Monotonic::LONG_AGO);
        }
        if !activity.is_ready {
            activity.is_ready = true;
            self.outputs.ready.push_back(link);
        }
        &mut activity.outgoing
    }

    /// Lets a link be silent for longer, while the request that it has just got is on its way.
    #[inline]
    pub(super) fn allow_transfer(&mut self, link: LinkId, transfer_ms: u64, at: Monotonic) {
        if transfer_ms > 0 {
            let link = self.activity_mut(link);
            link.busy_until = link.busy_until.max(at + (transfer_ms + limits::PEER_SILENCE_MS_MAX));
        }
    }

    /// The send buffer of a link, for appending to a request that waits there.
    #[inline]
    pub(super) fn outgoing(&mut self, link: LinkId) -> &mut SendBuffer {
        &mut self.activity_mut(link).outgoing
    }

    /// Counts a request on a link as answered.
    #[inline]
    pub(super) fn answered(&mut self, link: LinkId, at: Monotonic) {
        let link = &mut self.links[link.0 as usize];
        link.outstanding -= 1;
        link.activity_mut().heard_at = at;
    }

    /// Records that a part of a response has arrived, so that the link does not count as silent.
    pub(crate) fn goes_on(&mut self, link: LinkId, at: Monotonic) {
        self.activity_mut(link).heard_at = at;
    }

    /// Records whether long replies are still arriving over a link. The link is not drained before they are complete.
    pub(crate) fn set_relaying(&mut self, link: LinkId, is_relaying: bool) {
        self.activity_mut(link).is_relaying = is_relaying;
    }

    /// Whether frames wait to be sent over a link.
    pub(crate) fn has_frames(&self, link: LinkId) -> bool {
        !self.activity(link).outgoing.is_empty()
    }

    /// Takes the output of a link that is up.
    pub fn take_output(&mut self, link: LinkId, output: &mut Buffer) {
        if self.link(link).state.is_open() || self.is_on_trial(link) {
            let link = self.activity_mut(link);
            link.is_ready = false;
            link.outgoing.take(output);
        }
    }

    /// Records the other core's clock, `their_ms`, from a frame that arrived over one of our links.
    pub(super) fn note_clock(&mut self, link: LinkId, their_ms: u32, at: Monotonic) {
        let link = self.activity_mut(link);
        (link.their_ms, link.their_ms_at) = (their_ms, at);
    }

    /// The links to the cores of a node whose part of the ring overlaps ours.
    pub(super) fn overlapping(&self, node: PeerId) -> impl Iterator<Item = LinkId> + '_ {
        self.overlap(node).map(move |core| self.node(node).links[core as usize])
    }

    /// The indexes of a node's cores whose part of the ring overlaps ours.
    #[inline]
    fn overlap(&self, node: PeerId) -> Range<u32> {
        let cores = u32::from(self.node(node).cores.unwrap_or(1));
        let (own, own_cores) = (u32::from(self.own.0), u32::from(self.own_cores));
        if cores == own_cores { own..own + 1 } else { own * cores / own_cores..((own + 1) * cores).div_ceil(own_cores) }
    }

    /// A link to an overlapping core of the same node: `link` itself, if it is one.
    #[inline]
    pub(super) fn own_link_for(&self, link: LinkId) -> LinkId {
        let (core, node) = (u32::from(self.link(link).core), self.link(link).node);
        match self.overlap(node) {
            own if own.contains(&core) => link,
            own if own.len() == 1 => self.node(node).links[own.start as usize],
            own => self.node(node).links[(own.start + core % own.len() as u32) as usize],
        }
    }

    /// The time when a frame last arrived over a link; `None` while a response is awaited.
    pub(super) fn silent_since(&self, link: LinkId) -> Option<Monotonic> {
        let Activity { their_ms_at, up_at, is_relaying, .. } = *self.activity(link);
        (self.link(link).outstanding == 0 && !is_relaying).then(|| their_ms_at.max(up_at))
    }

    /// Whether a node counts as unreachable over this link, and has not just made contact.
    pub fn is_given_up(&self, link: LinkId) -> bool {
        let link = self.link(link);
        link.state.is_away() && !link.is_reconnecting()
    }

    /// Marks a link as up after a successful handshake.
    pub(super) fn up(&mut self, link: LinkId, at: Monotonic) {
        self.set_relaying(link, false);
        self.note_used(link);
        let target = &mut self.links[link.0 as usize];
        target.state = LinkState::Up;
        self.nodes[target.node.index()].refusal = None;
        let target = target.activity_mut();
        (target.heard_at, target.pinged_at, target.up_at) = (at, at, at);
        (target.their_ms_at, target.clock_requested_at) = (Monotonic::LONG_AGO, at);
        (target.backoff_ms, target.reconnecting) = (limits::PEER_BACKOFF_MS_MIN, None);
        target.contact_ignored_ms = limits::PEER_CONTACT_IGNORED_MS_MIN;
        // A link with waiting requests was listed in `ready` before it had a socket to send them over.
        target.is_ready |= !target.outgoing.is_empty();
        if target.is_ready && !self.outputs.ready.contains(&link) {
            self.outputs.ready.push_back(link);
        }
    }

    /// Records a node's identity, from the handshake of a link in either direction.
    pub(super) fn on_identity(&mut self, node: PeerId, identity: &Identity) -> Known {
        let known = &mut self.nodes[node.index()];
        let lost_memory = known.incarnation != 0 && known.incarnation != identity.incarnation;
        let recut = known.cores.is_some_and(|cores| cores != identity.cores);
        known.has_ended &= known.incarnation == identity.incarnation;
        if lost_memory {
            // That its previous incarnation was unreachable says nothing about this one.
            for link in &known.links {
                if let Some(activity) = &mut self.links[link.0 as usize].activity {
                    (activity.contact_ignored_until, activity.health) = (Monotonic::LONG_AGO, Health::default());
                }
            }
        }
        (known.incarnation, known.view, known.cores) = (identity.incarnation, identity.view, Some(identity.cores));
        self.ensure(node, identity.cores);
        let cause = self.of_node(node).iter().find_map(|&link| self.probation_cause(link)).map(Symptom::sentence);
        self.note_trouble(node, cause.unwrap_or_default());
        match (lost_memory, recut) {
            (true, _) => Known::Restarted,
            (false, true) => Known::Recut,
            (false, false) => Known::Same,
        }
    }

    /// Notes how far a node's clock is ahead.
    pub(super) fn set_lead(&mut self, node: PeerId, lead_ms: u64) {
        self.nodes[node.index()].lead_ms = lead_ms;
    }

    /// Marks a link as down because it was lost or could not be made. Returns whether it was open, so that requests in flight may
    /// have arrived.
    pub(super) fn down(&mut self, link: LinkId, at: Monotonic) -> bool {
        self.note_used(link);
        let Link { node, state, .. } = *self.link(link);
        let (was_up, was_open) = (state == LinkState::Up, state.is_open());
        let since = if let LinkState::Probing(since) = state { since } else { at };
        let target = self.activity_mut(link);
        let mut retry_at = at + target.backoff_ms;
        if target.reconnecting.is_some() && since < target.reconnecting_since {
            // This attempt began before the node made contact, so its failure means nothing. Retry at once.
            retry_at = at;
        } else if target.reconnecting.take() == Some(Sign::Contact) {
            target.contact_ignored_until = at + target.contact_ignored_ms;
            target.contact_ignored_ms = (2 * target.contact_ignored_ms).min(limits::PEER_CONTACT_IGNORED_MS_MAX);
        }
        target.backoff_ms = (2 * target.backoff_ms).clamp(limits::PEER_BACKOFF_MS_MIN, target.health.backoff_ms_max());
        target.health.on_link_lost();
        (target.is_ready, target.congestion) = (false, Congestion::default());
        target.outgoing.clear();
        let target = &mut self.links[link.0 as usize];
        (target.state, target.outstanding) = (LinkState::Down(retry_at), 0);
        self.nodes[node.index()].lost = true;
        self.nodes[node.index()].refusal.take_if(|(_, refused_at)| at >= *refused_at + REFUSAL_KEPT_MS);
        self.lost += u64::from(was_up);
        self.outputs.ready.retain(|&ready| ready != link);
        was_open
    }

    /// Handles a link that broke rather than timed out. This counts like contact from its node, which may still be up and answer
    /// others. If the process has died, the next attempt shows that within a round trip. A link that breaks whenever it is made
    /// is not retried like this for ever. Returns whether the link was open.
    pub(super) fn broken(&mut self, link: LinkId, at: Monotonic) -> bool {
        let Link { node, state, .. } = *self.link(link);
        let target = self.activity_mut(link);
        target.short_lives = if at >= target.up_at + SHORT_LIFE_MS { 0 } else { target.short_lives + 1 };
        let tries_again = state == LinkState::Up && target.short_lives <= SHORT_LIVES_MAX && !self.node(node).has_ended;
        let was_open = self.down(link, at);
        if tries_again {
            self.links[link.0 as usize].reconnect(Sign::Break, at);
            self.probe(link, at);
        }
        was_open
    }

    /// Has the socket of a link closed, whatever its state.
    pub(super) fn hang_up(&mut self, link: LinkId) {
        // Sockets are closed before new ones are made, so a pending one would outlive this.
        self.outputs.dial.retain(|&dial| dial != link);
        self.outputs.hang_up.push_back(link);
    }

    /// Whether any action on a socket is pending.
    pub(super) fn has_output(&self) -> bool {
        let LinkOutputs { hang_up, dial, ready } = &self.outputs;
        !(hang_up.is_empty() && dial.is_empty() && ready.is_empty())
    }

    /// Moves the pending actions on sockets to `outputs`.
    pub(super) fn poll_output(&mut self, outputs: &mut LinkOutputs) {
        std::mem::swap(&mut self.outputs, outputs);
    }

    /// Connects the overlapping links that are idle, and retries those that are down. For a core that needs leases.
    pub fn connect_overlapping(&mut self, at: Monotonic) {
        for &node in self.everyone().iter() {
            for core in self.overlap(node) {
                let link = self.node(node).links[core as usize];
                match self.link(link).state {
                    LinkState::Idle => self.connect(link, at),
                    LinkState::Down(_) => self.probe(link, at),
                    _ => {}
                }
            }
        }
    }

    /// Whether a link is being made, or is to be closed soon.
    pub(super) fn is_turning(&self) -> bool {
        self.used()
            .any(|(_, link)| matches!(link.state, LinkState::Connecting(_) | LinkState::Probing(_) | LinkState::Draining(_)))
    }
}

/// The longest `--failure_timeout`, in milliseconds.
pub(crate) const FAILURE_TIMEOUT_MS_MAX: u64 = 2000;
// A request outlives the failure of two nodes in a row.
const _: () = assert!(2 * (FAILURE_TIMEOUT_MS_MAX + limits::PEER_LEASE_MS) < limits::PEER_OPERATION_MS_MAX);
// The extra time comes out of the wait for a lost source: see `handoff::look_for_lost`.
const _: () = assert!(FAILURE_TIMEOUT_MS_MAX - limits::PEER_SILENCE_MS_MAX < limits::SOURCE_AWAY_MS_MAX);
// Gossip never calls a node down before the links do.
const _: () = assert!(FAILURE_TIMEOUT_MS_MAX < crate::membership::gossip::SUSPICION_MS);
/// A request for a core's clock that gets no response is repeated after this many milliseconds.
const ASK_PAUSE_MS: u64 = 50;
/// A refusal is forgotten when a link fails for another reason this many milliseconds later: that node has gone. The time spans
/// three attempts, so that one refusal message that is lost with its connection changes nothing.
const REFUSAL_KEPT_MS: u64 = 3 * limits::PEER_BACKOFF_MS_MAX;
/// A link that breaks within this many milliseconds after it was made counts as short-lived.
const SHORT_LIFE_MS: u64 = 1000;
/// After this many short-lived links in a row, their node counts as unreachable after each break.
const SHORT_LIVES_MAX: u32 = 4;
/// Bound on the drift between two clocks during one lease, in milliseconds.
const LEASE_SLACK_MS: u64 = 10;
