//! Leases: may this core answer alone, or may another node hold something newer?
//!
//! ```text
//!   we:    SYNC, FETCH, .. at 100 ms  -->              <-- DONE + lease                    valid until 100 + PEER_LEASE_MS
//!   we hold leases from all live peers: our copy is the newest          but for:  | hash, version | ..  keys that they announced
//! ```
//!
//! A *lease* is a peer's promise, valid `PEER_LEASE_MS`, that it holds no newer version for us except keys that it has
//! announced as missing here, and that it will not act in our place. While we hold leases from all live peers, our copy is the newest,
//! but for those keys. A lease does not cover uncommitted replicas (`commit`), which matter once their coordinator is lost.
//!
//! Lives here: the leases of others, the keys that they hold for us, and when we granted ours. Not here: who is live (`links`), when a lease
//! is requested (`heartbeat`) and granted (`inbound`).

use std::collections::HashMap;
use std::sync::Arc;

use super::links::{LinkId, Links};
use super::view::{PeerId, View};
use crate::limits;
use crate::time::Monotonic;
use crate::version::Version;

/// The lease that the core at the other end of a link has granted.
#[derive(Default)]
struct Lease {
    /// Until when it is valid.
    until: Monotonic,
    /// Keys that are missing here and that core has for us: routing hash and version.
    missing_keys: HashMap<u64, Version, ahash::RandomState>,
    /// When it last announced one.
    missing_at: Monotonic,
    /// The view under which it last granted a lease.
    granted_under: Option<Arc<View>>,
    /// When the latest lease that it granted was asked for. Unlike `until`, this outlasts the link.
    granted_from: Monotonic,
}

/// Leases of a core.
pub struct Leases {
    view: Arc<View>,
    /// By link; most links never get one.
    leases: Vec<Option<Box<Lease>>>,
    /// Until when the leases of all live peers are valid: until then none of them holds something newer than we do.
    all_until: Monotonic,
    /// The link whose lease ends then, if one does. A grant over another link changes nothing, so it costs no walk over all nodes.
    first_to_end: Option<LinkId>,
    /// When that was last computed, no peer was away.
    all_peers_up: bool,
    /// Keys that others have announced as missing here, and how many they may be.
    missing_count: usize,
    missing_max: usize,
    /// By node: when we last granted it a lease.
    granted_at: Vec<Monotonic>,
    /// Up to when a node that is not in the ring any more may hold a lease of ours, and answer alone.
    removed_until: Monotonic,
    /// Up to when a valid lease may not cover the uncommitted replicas of a node that was given up, or has restarted.
    uncommitted_until: Monotonic,
}

impl Leases {
    /// None so far, of the nodes of a view; they may announce so many missing keys.
    pub(super) fn new(view: Arc<View>, missing_max: usize) -> Self {
        let nodes = view.peers_count();
        Self {
            view,
            leases: Vec::new(),
            all_until: if nodes == 1 { Monotonic::NEVER } else { Monotonic::LONG_AGO },
            first_to_end: None,
            all_peers_up: nodes == 1,
            missing_count: 0,
            missing_max,
            granted_at: vec![Monotonic::LONG_AGO; nodes],
            removed_until: Monotonic::LONG_AGO,
            uncommitted_until: Monotonic::LONG_AGO,
        }
    }

    fn lease(&self, link: LinkId) -> Option<&Lease> {
        self.leases.get(link.0 as usize)?.as_deref()
    }

    fn known_lease_mut(&mut self, link: LinkId) -> Option<&mut Lease> {
        self.leases.get_mut(link.0 as usize)?.as_deref_mut()
    }

    fn lease_mut(&mut self, link: LinkId) -> &mut Lease {
        let index = link.0 as usize;
        if index >= self.leases.len() {
            self.leases.resize_with(index + 1, || None);
        }
        self.leases[index].get_or_insert_default()
    }

    /// Whether we hold leases of all live peers: none of them has something newer than we do.
    #[inline]
    pub fn has_all(&self, at: Monotonic) -> bool {
        at < self.all_until
    }

    /// Whether no peer is away and we hold leases of all: no node at all has something newer than we do.
    pub(super) fn all_peers_up(&self, at: Monotonic) -> bool {
        self.all_peers_up && self.has_all(at)
    }

    /// Until when the leases of all live peers are valid.
    pub(super) fn all_until(&self) -> Monotonic {
        self.all_until
    }

    /// Until when the lease of the core at the other end of a link is valid.
    pub(super) fn until(&self, link: LinkId) -> Monotonic {
        self.lease(link).map_or(Monotonic::LONG_AGO, |lease| lease.until)
    }

    /// When the latest lease of the core at the other end of a link began, also if it has ended.
    pub(super) fn granted_from(&self, link: LinkId) -> Monotonic {
        self.lease(link).map_or(Monotonic::LONG_AGO, |lease| lease.granted_from)
    }

    /// Whether the core at the other end of a link has announced that it holds something newer of this hash.
    pub(super) fn has_announced(&self, link: LinkId, hash: u64) -> bool {
        self.lease(link).is_some_and(|lease| lease.missing_keys.contains_key(&hash))
    }

    /// Whether the core at the other end of a link may hold something newer of this hash than we do.
    pub(super) fn may_be_stale(&self, link: LinkId, hash: u64, at: Monotonic) -> bool {
        self.lease(link).is_none_or(|lease| lease.until <= at || lease.missing_keys.contains_key(&hash))
    }

    /// A lease was granted over a link; it was asked for at `sent_at`, and counts from then.
    pub(super) fn granted(&mut self, link: LinkId, links: &Links, sent_at: Monotonic, at: Monotonic) {
        let view = Arc::as_ptr(&self.view);
        let lease = self.lease_mut(link);
        lease.until = lease.until.max(sent_at + limits::PEER_LEASE_MS);
        lease.granted_from = lease.granted_from.max(sent_at);
        // All cores share the count of references.
        if lease.granted_under.as_ref().map(Arc::as_ptr) != Some(view) {
            self.lease_mut(link).granted_under = Some(self.view.clone());
        }
        if self.first_to_end.is_none_or(|first| first == link || links.is_given_up(first)) {
            self.recompute(links, at);
        }
    }

    /// Whether the core at the other end of a link has ever said, while this node owned a bucket, that it has nothing newer of this hash.
    pub(super) fn has_vouched(&self, link: LinkId, bucket: u32, hash: u64) -> bool {
        let lease = self.lease(link).filter(|lease| !lease.missing_keys.contains_key(&hash));
        lease.and_then(|lease| lease.granted_under.as_ref()).is_some_and(|view| view.owns(view.me, bucket))
    }

    /// Whether a node has granted this core its leases under the present owners, and so has once brought it all that they share.
    pub(crate) fn has_synced_with(&self, links: &Links, node: PeerId) -> bool {
        let granted_under = |link| self.lease(link)?.granted_under.as_ref().map(|view| view.ring.view());
        links.overlapping(node).all(|link| granted_under(link) == Some(self.view.ring.view()))
    }

    /// The core at the other end of a link holds something for us, or must say anew that it does not.
    pub(super) fn end(&mut self, link: LinkId) {
        if let Some(lease) = self.known_lease_mut(link) {
            lease.until = Monotonic::LONG_AGO;
        }
        self.suspend();
    }

    /// A link is lost, and its lease with it.
    pub(super) fn on_link_lost(&mut self, link: LinkId, links: &Links, at: Monotonic) {
        self.end(link);
        self.recompute(links, at);
    }

    /// The last writes of a lost node may have reached only some owners, and their leases cover those only once they are hints.
    pub(super) fn on_coordinator_lost(&mut self, at: Monotonic) {
        self.uncommitted_until = at + limits::PEER_UNCOMMITTED_MS_MAX + limits::PEER_PING_MS + limits::PEER_LEASE_MS;
    }

    /// Whether a peer that has granted a lease may still hold an uncommitted replica of a lost node.
    #[inline]
    pub(super) fn may_omit_uncommitted(&self, at: Monotonic) -> bool {
        at < self.uncommitted_until
    }

    /// Another node may hold something newer, though nothing is known of it.
    pub(super) fn suspend(&mut self) {
        (self.all_until, self.first_to_end) = (Monotonic::LONG_AGO, None);
    }

    /// A node has another view: what its cores have promised is void.
    pub(super) fn end_of_node(&mut self, node: PeerId, links: &Links) {
        links.of_node(node).iter().for_each(|&link| self.end(link));
    }

    /// Discards the leases and announcements of a node's cores: it has other cores now, or has lost its memory.
    pub(super) fn forget_node(&mut self, node: PeerId, links: &Links) {
        for &link in links.of_node(node) {
            self.end(link);
            self.forget_all_missing(link, Monotonic::NEVER);
        }
    }

    /// Computes again until when the leases of all live peers are valid.
    pub(super) fn recompute(&mut self, links: &Links, at: Monotonic) {
        let (mut until, mut first_to_end, mut all_peers_up) = (Monotonic::NEVER, None, true);
        for link in links.others().flat_map(|node| links.overlapping(node)) {
            match links.is_given_up(link) {
                true => all_peers_up = false,
                // Of equal ones the last, because grants come in about the order of the links.
                false if self.until(link) <= until => (until, first_to_end) = (self.until(link), Some(link)),
                false => {}
            }
        }
        // With everybody away there is no lease to end it: look again soon.
        self.all_until = until.min(at + limits::PEER_LEASE_MS);
        (self.first_to_end, self.all_peers_up) = (first_to_end, all_peers_up);
        if at < self.removed_until {
            self.suspend();
        }
    }

    /// Whether any node has said that it has something newer of this hash.
    #[inline]
    pub(super) fn is_missing(&self, links: &Links, hash: u64, buckets: u32) -> bool {
        self.missing_count > 0 && links.others().any(|node| self.has_announced(links.link_of(node, hash, buckets), hash))
    }

    /// Keys that are missing here, once for each peer that has announced them.
    pub fn missing_count(&self) -> usize {
        self.missing_count
    }

    /// Over this link a core announces that this version of a hash is missing here. False if there are too many.
    pub(super) fn add_missing(&mut self, link: LinkId, (hash, version): (u64, Version), at: Monotonic) -> bool {
        let is_full = self.missing_count >= self.missing_max;
        let lease = self.lease_mut(link);
        lease.missing_at = lease.missing_at.max(at);
        if is_full {
            return false;
        }
        let before = lease.missing_keys.insert(hash, version);
        // Keys with a common tag share the hash. No single arrival ends the doubt then: only `forget_all_missing` does.
        if before.is_some_and(|before| before != version) {
            lease.missing_keys.insert(hash, Version::MAX);
        }
        self.missing_count += usize::from(before.is_none());
        true
    }

    /// It is known now how many cores a node has: what it announced before counts for those that have it.
    pub(super) fn sort_missing(&mut self, node: PeerId, links: &Links, buckets: u32) {
        let Some(&first) = links.of_node(node).first() else { return };
        let Lease { missing_keys, missing_at, .. } = self.lease_mut(first);
        let (announced, at) = (std::mem::take(missing_keys), *missing_at);
        self.missing_count -= announced.len();
        for (hash, version) in announced {
            self.add_missing(links.link_of(node, hash, buckets), (hash, version), at);
        }
    }

    /// This version of a hash has come from a node.
    pub(super) fn forget_missing(&mut self, (node, links): (PeerId, &Links), (hash, version): (u64, Version), buckets: u32) {
        if self.missing_count == 0 {
            return;
        }
        let link = links.link_of(node, hash, buckets);
        let missing = &mut self.lease_mut(link).missing_keys;
        // A later version may be that of another key with the same tag.
        if missing.get(&hash) == Some(&version) {
            missing.remove(&hash);
            if missing.is_empty() {
                *missing = HashMap::default();
            }
            self.missing_count -= 1;
        }
    }

    /// The core at the other end of a link was asked at `sent_at`, and has nothing for us any more.
    pub(super) fn forget_all_missing(&mut self, link: LinkId, sent_at: Monotonic) {
        let Some(lease) = self.known_lease_mut(link) else { return };
        // Keys that it announced after that request are still missing.
        if sent_at > lease.missing_at {
            let forgotten = std::mem::take(&mut lease.missing_keys).len();
            self.missing_count -= forgotten;
        }
    }

    /// We grant a node a lease.
    pub(super) fn note_grant(&mut self, node: PeerId, at: Monotonic) {
        self.granted_at[node.index()] = at;
    }

    /// A node has lost its memory, and with it the lease that we granted.
    pub(super) fn forget_grant(&mut self, node: PeerId) {
        self.granted_at[node.index()] = Monotonic::LONG_AGO;
    }

    /// Up to when a node may hold a lease of ours; long ago if it has none.
    pub(super) fn granted_until(&self, node: PeerId) -> Monotonic {
        match self.granted_at[node.index()] {
            Monotonic::LONG_AGO => Monotonic::LONG_AGO,
            granted_at => granted_at + limits::PEER_LEASE_MS,
        }
    }

    /// Up to when a node that is not in the ring any more may hold one.
    pub(super) fn removed_until(&self) -> Monotonic {
        self.removed_until
    }

    /// Another view counts: what was promised under the one before is void.
    pub(super) fn handle_view(&mut self, view: Arc<View>) {
        self.granted_at.resize(view.peers_count(), Monotonic::LONG_AGO);
        self.view = view;
        self.leases.iter_mut().flatten().for_each(|lease| lease.until = Monotonic::LONG_AGO);
        self.all_peers_up = false;
        self.suspend();
    }

    /// A node is not in the ring any more: what it has promised is void, and what we have promised to it must end.
    pub(super) fn remove_node(&mut self, node: PeerId, links: &Links) {
        self.forget_node(node, links);
        self.removed_until = self.removed_until.max(self.granted_until(node));
        self.forget_grant(node);
    }
}
