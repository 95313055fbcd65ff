//! Enforces connection limits and allowed addresses, for clients and for other nodes. A *service* is a class of connections.
//!
//! ```text
//!   client listener --> new connection --> Clients (--conn_limit) ----------------+--handshake--> Nodes (no limit)
//!                                             | in a ring: full, or the first     |
//!                                             v byte is a node's                  |
//!                                          Unproven (256): no client is served ---+
//! ```
//!
//! Each service has its own limit and its own list of addresses, so that clients cannot crowd out nodes, nor nodes clients.
//! `Services` also holds the node-wide state of many features.
//!
//! Lives here: the services of a node and their counts. Not here: sockets (`io::listener`), the protocols (`connection`).

use std::net::IpAddr;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};

use ipnet::IpNet;

use super::backend::Backend;
use super::hash_filter::HashFilter;
use super::outages::Outages;
use super::pubsub_queue::ChannelQueue;
use super::settings::Settings;
use super::users::Users;
use super::waiters::Waiters;
use crate::call::scripts::Scripts;
use crate::limits;
use crate::runtime::os::doorbell::{Descriptors, Doorbell};
use crate::runtime::tls::Tls;
use crate::runtime::upstream::Upstreams;
use crate::sync::lock;

/// The class under which a connection is counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceId {
    /// A client, or a connection that is not known to be a node yet.
    #[default]
    Clients,
    /// The connection exceeds the client limit, or has begun like a node's. It must prove that it is a node.
    Unproven,
    /// Another node of the ring.
    Nodes,
}

/// One class of connections: its allowed networks, its limit, and its current count.
#[derive(Debug)]
pub struct Service {
    admitted: Arc<[IpNet]>,
    most: AtomicU32,
    open: AtomicU32,
}

impl Service {
    /// Creates a service for at most `most` connections from these networks. An empty list admits all addresses.
    pub fn new(admitted: Arc<[IpNet]>, most: u32) -> Self {
        Self { admitted, most: AtomicU32::new(most), open: AtomicU32::new(0) }
    }

    /// Whether an address is allowed to connect.
    pub fn admits(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.admitted.is_empty() || self.admitted.iter().any(|network| network.contains(&address))
    }

    /// The number of open connections.
    pub fn open(&self) -> u32 {
        self.open.load(Acquire)
    }

    /// The limit on open connections.
    pub fn most(&self) -> u32 {
        self.most.load(Acquire)
    }

    /// Replaces the limit. Connections above it stay open.
    pub(crate) fn set_most(&self, most: u32) {
        self.most.store(most, Release);
    }

    /// Counts one more connection, unless the limit is reached.
    fn enter(&self) -> bool {
        let has_room = self.open.fetch_add(1, AcqRel) < self.most();
        if !has_room {
            self.leave();
        }
        has_room
    }

    fn leave(&self) {
        self.open.fetch_sub(1, AcqRel);
    }
}

/// `--redis_sentinel` and `--redis_sentinel_port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SentinelOptions {
    /// The name under which clients ask for the master.
    pub name: String,
    pub port: Option<u16>,
}

/// The services of a node and the state of its features, shared by its cores.
#[derive(Debug)]
pub struct Services {
    /// The connections of clients.
    pub clients: Service,
    /// See `ServiceId::Unproven`; unused on a standalone node.
    pub unproven: Service,
    /// This node is in a ring.
    has_nodes: AtomicBool,
    /// The connections of other nodes: a few from each. No number of clients keeps them out.
    pub nodes: Service,
    /// The bound of the queue to the pub/sub thread.
    pub(crate) channels: ChannelQueue,
    /// The Lua scripts that clients have sent.
    pub(crate) scripts: Arc<Scripts>,
    /// The hits and misses of commands on copies.
    pub(crate) lookups: Arc<crate::call::lookups::Lookups>,
    pub(crate) frequencies: Arc<crate::call::frequencies::Frequencies>,
    /// The jobs of the program that embeds the node.
    pub(crate) jobs: Arc<crate::call::jobs::Jobs>,
    /// `--note`.
    pub(crate) note: std::sync::OnceLock<String>,
    /// Set before the cores start, if the node has a flash tier.
    pub(crate) flash: std::sync::OnceLock<crate::runtime::os::flash_files::Tier>,
    /// Set before the cores start, if the node is a sentinel.
    pub(crate) sentinel: std::sync::OnceLock<SentinelOptions>,
    /// Empty without `--placement slots`.
    pub(crate) slots: super::slot_map::PublishedSlots,
    /// Since when a sentinel has been ready, in Unix milliseconds; 0 while it is not.
    pub(crate) ready_since_ms: AtomicU64,
    /// `--crossing`.
    pub(crate) crossing: std::sync::OnceLock<crate::runtime::mesh::Crossing>,
    /// Keys that both sides of a network partition have written.
    pub(crate) conflicts: Arc<crate::cluster::Conflicts>,
    /// The members that the log has called unreachable.
    pub(crate) outages: Outages,
    pub(crate) settings: Settings,
    pub(crate) refusals: super::refusals::Refusals,
    /// The users and their rights.
    pub(crate) users: Arc<Users>,
    /// The clients that are blocked on keys, as with `BLPOP`.
    waiters: Mutex<Waiters>,
    /// See `Waiters::named_keys`.
    pub(in crate::runtime) keys_of_waiters: Arc<HashFilter>,
    /// The routing hashes of the awaited keys whose waiters access other keys too.
    pub(in crate::runtime) waiter_sources: Arc<HashFilter>,
    /// The number of all awaited keys.
    pub(crate) awaited_keys_count: AtomicUsize,
    /// The number of those keys that are the stream of a blocked consumer.
    pub(crate) consumed_keys_count: AtomicUsize,
    pub(in crate::runtime) retries: super::retries::Retries,
    pub(crate) watches: super::watches::Watches,
    /// The number of blocked clients that have gone, and whose withdrawal the transaction thread has not handled yet.
    pub(crate) withdrawals_count: AtomicUsize,
    /// `CONFIG SET timeout`, in seconds, or `AS_STARTED`.
    idle_timeout_s: AtomicU32,
    /// A successor process shares the listening sockets, and continues with them.
    are_listeners_passed_on: AtomicBool,
    /// The node has had its share of the ring's items at some moment since its start.
    is_filled: AtomicBool,
    /// A probe has asked for `is_filled` while it was false.
    is_fill_awaited: AtomicBool,
    /// The node has just founded a ring, and an earlier ring of which it is a member may still contact it.
    may_have_other_ring: AtomicBool,
    /// The current disk failure, as a sentence for the admin page.
    pub(crate) disk_trouble: Mutex<Option<String>>,
    /// The same for the troubles of the flash tier.
    pub(crate) flash_troubles: Mutex<Vec<String>>,
    /// See `keep_doorbell`.
    doorbells: Mutex<Vec<Arc<Descriptors>>>,
    /// The certificate, and which listeners speak TLS.
    pub(crate) tls: Tls,
    /// The sources of keys that are loaded on a miss.
    pub(crate) upstreams: Upstreams,
    /// The handle of the ordered thread, if the node has ordered databases.
    pub(crate) ordered: std::sync::OnceLock<crate::runtime::ordered::Ordered>,
    /// Orders the requests of Redis clients across the cores.
    pub(crate) sequencer: std::sync::OnceLock<Arc<crate::runtime::sequencer::Sequencer>>,
    /// Set when the transaction thread starts.
    pub(crate) cross_node: std::sync::OnceLock<Arc<super::copies::CrossNode>>,
    /// The engines that can be borrowed while their cores are in the kernel.
    pub(crate) offers: std::sync::OnceLock<crate::runtime::mesh::Offers>,
    /// The invalidation counters of near caches. Created on first use.
    pub(crate) forgets: Arc<std::sync::OnceLock<Arc<crate::cluster::near_cache::subscriber::Forgets>>>,
    /// When the script on the transaction thread began, in Unix milliseconds; 0 while none runs.
    pub(crate) script_start_ms: AtomicU64,
    /// Keyspace events are on.
    pub(crate) wants_events: AtomicBool,
    /// The event `new` is among them.
    pub(crate) wants_new_keys: AtomicBool,
    /// The number of cores that know of a node which could not keep a hash whose fields expire.
    pub(crate) field_expiry_refusals: AtomicU32,
    /// The number of cores whose cached keys the other side of a split may be writing.
    pub(crate) cached_contests: AtomicU32,
    /// The same for kept keys.
    pub(crate) kept_contests: AtomicU32,
    /// Set by the first core that starts its I/O.
    pub(in crate::runtime) backend: std::sync::OnceLock<Backend>,
    /// The CPU to which each core is pinned.
    pub(crate) cpus: std::sync::OnceLock<Vec<Option<usize>>>,
    /// A copy of `Config::is_embedded`.
    pub(crate) is_embedded: bool,
    /// A copy of `Config::is_closed_to_clients`.
    pub(crate) is_closed_to_clients: bool,
}

/// The idle timeout before any `CONFIG SET`: `--idle_timeout` applies.
const AS_STARTED: u32 = u32::MAX;

/// The table of blocked clients.
impl Services {
    /// Locks the table. The caller must not wait for an engine or a core meanwhile.
    pub(crate) fn waiters(&self) -> MutexGuard<'_, Waiters> {
        crate::sync::lock(&self.waiters)
    }

    /// As `waiters`, for a core. `None` while a waiter may have gone, because its connection's place may be in use again.
    pub(in crate::runtime) fn current_waiters(&self) -> Option<MutexGuard<'_, Waiters>> {
        Some(self.waiters()).filter(|waiters| !waiters.is_all_claimed && self.withdrawals_count.load(Relaxed) == 0)
    }

    /// Publishes the table's counts, for those that must not wait for it.
    pub(crate) fn count_waiters(&self, waiters: &Waiters) {
        self.awaited_keys_count.store(waiters.keys_count(), Relaxed);
        self.consumed_keys_count.store(waiters.consumed_keys_count(), Relaxed);
    }
}

impl Services {
    /// Creates the services of a node, in a ring or standalone, for at most `clients_max` clients from these networks.
    pub fn new(admitted: Arc<[IpNet]>, clients_max: u32, is_ring: bool) -> Self {
        let (scripts, users) = (Arc::<Scripts>::default(), Arc::<Users>::default());
        let (noting, waiters) = (users.clone(), Waiters::default());
        _ = scripts.note_refusal.set(Box::new(move |refusal, unix_ms| noting.note_scripted(refusal, unix_ms)));
        Self {
            unproven: Service::new(admitted.clone(), limits::PEER_UNPROVEN_MAX),
            has_nodes: AtomicBool::new(is_ring),
            scripts,
            lookups: Arc::default(),
            frequencies: Arc::default(),
            jobs: Arc::default(),
            note: Default::default(),
            slots: Default::default(),
            flash: Default::default(),
            sentinel: Default::default(),
            ready_since_ms: AtomicU64::new(0),
            crossing: Default::default(),
            conflicts: Arc::default(),
            outages: Outages::default(),
            nodes: Service::new(admitted.clone(), u32::MAX),
            clients: Service::new(admitted, clients_max),
            channels: ChannelQueue::default(),
            settings: Settings::default(),
            refusals: Default::default(),
            users,
            keys_of_waiters: waiters.named_keys.clone(),
            waiter_sources: waiters.other_keys.sources.clone(),
            waiters: Mutex::new(waiters),
            awaited_keys_count: AtomicUsize::new(0),
            consumed_keys_count: AtomicUsize::new(0),
            retries: Default::default(),
            watches: Default::default(),
            withdrawals_count: AtomicUsize::new(0),
            idle_timeout_s: AtomicU32::new(AS_STARTED),
            are_listeners_passed_on: AtomicBool::new(false),
            is_filled: AtomicBool::new(false),
            may_have_other_ring: AtomicBool::new(false),
            is_fill_awaited: AtomicBool::new(false),
            disk_trouble: Mutex::default(),
            flash_troubles: Mutex::default(),
            doorbells: Mutex::default(),
            tls: Tls::default(),
            upstreams: Upstreams::default(),
            ordered: Default::default(),
            sequencer: Default::default(),
            cross_node: Default::default(),
            offers: Default::default(),
            forgets: Arc::default(),
            script_start_ms: AtomicU64::new(0),
            wants_events: AtomicBool::new(false),
            wants_new_keys: AtomicBool::new(false),
            field_expiry_refusals: AtomicU32::new(0),
            cached_contests: AtomicU32::new(0),
            kept_contests: AtomicU32::new(0),
            backend: Default::default(),
            cpus: Default::default(),
            is_embedded: false,
            is_closed_to_clients: false,
        }
    }

    /// `--redis_sentinel_port`.
    pub(crate) fn sentinel_port(&self) -> Option<u16> {
        self.sentinel.get()?.port
    }

    /// The I/O backend of the running cores.
    pub(crate) fn backend(&self) -> Backend {
        self.backend.get().copied().unwrap_or_default()
    }

    /// Whether event loops drive the cores. A program may also call a `Core` by hand, and nothing polls its sockets then.
    pub(crate) fn has_event_loop(&self) -> bool {
        self.backend.get().is_some()
    }

    /// Keeps a doorbell's descriptors open as long as any thread can ring it. Otherwise a late write would go to the next file that
    /// gets their number.
    pub(in crate::runtime) fn keep_doorbell(&self, doorbell: &Doorbell) {
        lock(&self.doorbells).push(doorbell.descriptors());
    }

    /// Notes that a successor has the listening sockets: the drain stops accepting, and leaves them as they are.
    pub fn pass_listeners_on(&self) {
        self.are_listeners_passed_on.store(true, Release);
    }

    pub(in crate::runtime) fn are_listeners_passed_on(&self) -> bool {
        self.are_listeners_passed_on.load(Acquire)
    }

    pub(crate) fn set_filled(&self) {
        self.is_filled.store(true, Release);
    }

    pub(crate) fn is_filled(&self) -> bool {
        self.is_filled.load(Acquire)
    }

    /// Returns `is_filled`, for a probe. If it is false, a node with an explicit node list starts to look for the other nodes.
    pub(crate) fn ask_filled(&self) -> bool {
        let is_filled = self.is_filled();
        if !is_filled {
            self.is_fill_awaited.store(true, Release);
        }
        is_filled
    }

    pub(crate) fn set_may_have_other_ring(&self, may: bool) {
        self.may_have_other_ring.store(may, Release);
    }

    pub(crate) fn may_have_other_ring(&self) -> bool {
        self.may_have_other_ring.load(Acquire)
    }

    /// Whether other nodes may have items for this one that it has not received since its start.
    pub(in crate::runtime) fn lacks_share(&self, is_in_ring: bool) -> bool {
        self.may_have_other_ring() || (is_in_ring && !self.is_filled())
    }

    pub(crate) fn is_fill_awaited(&self) -> bool {
        self.is_fill_awaited.load(Acquire)
    }

    /// Seconds after which an idle client is closed, on a node that was started with `started_s`; 0 for never.
    pub(crate) fn idle_timeout_s(&self, started_s: u32) -> u32 {
        Some(self.idle_timeout_s.load(Acquire)).filter(|seconds| *seconds != AS_STARTED).unwrap_or(started_s)
    }

    /// Replaces `--idle_timeout`.
    pub(crate) fn set_idle_timeout_s(&self, seconds: u32) {
        self.idle_timeout_s.store(seconds, Release);
    }

    /// Counts a new connection in the first service that has room; `None` if none has.
    pub fn enter(&self) -> Option<ServiceId> {
        if self.clients.enter() {
            return Some(ServiceId::Clients);
        }
        (self.has_nodes.load(Acquire) && self.unproven.enter()).then_some(ServiceId::Unproven)
    }

    pub(super) fn is_standalone(&self) -> bool {
        !self.has_nodes.load(Acquire)
    }

    /// Notes that this node is in a ring from now on.
    pub fn open_to_nodes(&self) {
        self.has_nodes.store(true, Release);
    }

    /// Handles a connection that has begun like a node's. In a ring it moves from the clients to the unproven, if they have room.
    pub(in crate::runtime) fn begin_proof(&self, before: ServiceId) -> ServiceId {
        if before == ServiceId::Clients && self.has_nodes.load(Acquire) && self.unproven.enter() {
            self.leave(before);
            return ServiceId::Unproven;
        }
        before
    }

    /// Moves a connection that has proved to be a node's to that service.
    pub fn prove(&self, before: ServiceId) -> ServiceId {
        self.nodes.open.fetch_add(1, AcqRel);
        self.leave(before);
        ServiceId::Nodes
    }

    /// Removes an ended connection from the count of its service.
    pub fn leave(&self, service: ServiceId) {
        match service {
            ServiceId::Clients => self.clients.leave(),
            ServiceId::Nodes => self.nodes.leave(),
            ServiceId::Unproven => self.unproven.leave(),
        }
    }

    /// The number of open connections of all services.
    pub fn open(&self) -> u32 {
        self.clients.open() + self.nodes.open() + self.unproven.open()
    }
}

/// The error that memcached sends to a connection above its limit.
pub const FULL: &[u8] = b"ERROR Too many open connections\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_networks_are_admitted() {
        let networks: Vec<IpNet> = ["127.0.0.0/8", "10.1.0.0/16", "::1/128"].iter().map(|text| text.parse().unwrap()).collect();
        let service = Service::new(networks.into(), 1);
        for (address, expected) in [
            ("127.0.0.1", true),
            ("10.1.255.255", true),
            ("10.2.0.0", false),
            ("8.8.8.8", false),
            ("::1", true),
            ("::2", false),
            ("::ffff:127.0.0.1", true),
        ] {
            assert_eq!(service.admits(address.parse().unwrap()), expected, "{address}");
        }
        assert!(Service::new(Arc::new([]), 1).admits("8.8.8.8".parse().unwrap()), "nothing listed admits all");
    }

    #[test]
    fn clients_and_nodes_do_not_take_each_others_places() {
        for is_ring in [false, true] {
            let services = Services::new(Arc::new([]), 2, is_ring);
            assert_eq!((services.enter(), services.enter()), (Some(ServiceId::Clients), Some(ServiceId::Clients)));
            let third = services.enter();
            assert_eq!(third, is_ring.then_some(ServiceId::Unproven));
            let Some(third) = third else { continue };
            let node = services.prove(third);
            assert_eq!((services.open(), services.clients.open(), services.nodes.open()), (3, 2, 1));
            services.leave(node);
            services.leave(ServiceId::Clients);
            assert_eq!(services.enter(), Some(ServiceId::Clients));
            for _ in 0..limits::PEER_UNPROVEN_MAX {
                assert_eq!(services.enter(), Some(ServiceId::Unproven));
            }
            assert_eq!(services.enter(), None);
            assert_eq!(services.open(), 2 + limits::PEER_UNPROVEN_MAX);
        }
    }
}
