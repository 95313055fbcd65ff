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
//! `Services` also holds one struct for the node-wide state of each feature.
//!
//! Lives here: the services of a node and their counts. Not here: sockets (`io::listener`), the protocols (`connection`).

use std::net::IpAddr;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::{Arc, OnceLock};

use ipnet::IpNet;

use super::blocked::Blocked;
use super::features::{Embedding, EventLoops, KeyspaceEvents, MultiCore, Sentinel, Storage, Usage};
use super::pubsub_queue::ChannelQueue;
use super::refusals::Refusals;
use super::ring_state::SharedRing;
use super::settings::Settings;
use super::users::Users;
use crate::call::scripts::Scripts;
use crate::limits;
use crate::runtime::ordered::Ordered;
use crate::runtime::tls::Tls;
use crate::runtime::upstream::Upstreams;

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

/// The services of a node and the state of its features, shared by its cores.
#[derive(Debug)]
pub struct Services {
    /// The connections of clients.
    pub clients: Service,
    /// See `ServiceId::Unproven`; unused on a standalone node.
    pub unproven: Service,
    /// The connections of other nodes: a few from each. No number of clients keeps them out.
    pub nodes: Service,
    pub(crate) refusals: Refusals,
    pub(crate) settings: Settings,
    /// The users and their rights.
    pub(crate) users: Arc<Users>,
    /// The certificate, and which listeners speak TLS.
    pub(crate) tls: Tls,
    pub(crate) event_loops: EventLoops,
    pub(crate) multi_core: MultiCore,
    pub(crate) blocked: Blocked,
    /// The bound of the queue to the pub/sub thread.
    pub(crate) channels: ChannelQueue,
    pub(crate) keyspace_events: KeyspaceEvents,
    /// The Lua scripts that clients have sent.
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) usage: Usage,
    pub(crate) storage: Storage,
    /// The sources of keys that are loaded on a miss.
    pub(crate) upstreams: Upstreams,
    pub(crate) ring: SharedRing,
    /// The handle of the ordered thread, if the node has ordered databases.
    pub(crate) ordered: OnceLock<Ordered>,
    pub(crate) sentinel: Sentinel,
    pub(crate) embedding: Embedding,
}

impl Services {
    /// Creates the services of a node, in a ring or standalone, for at most `clients_max` clients from these networks.
    pub fn new(admitted: Arc<[IpNet]>, clients_max: u32, is_ring: bool) -> Self {
        let (scripts, users) = (Arc::<Scripts>::default(), Arc::<Users>::default());
        let noting = users.clone();
        _ = scripts.note_refusal.set(Box::new(move |refusal, unix_ms| noting.note_scripted(refusal, unix_ms)));
        Self {
            unproven: Service::new(admitted.clone(), limits::PEER_UNPROVEN_MAX),
            nodes: Service::new(admitted.clone(), u32::MAX),
            clients: Service::new(admitted, clients_max),
            refusals: Refusals::default(),
            settings: Settings::default(),
            users,
            tls: Tls::default(),
            event_loops: EventLoops::default(),
            multi_core: MultiCore::default(),
            blocked: Blocked::default(),
            channels: ChannelQueue::default(),
            keyspace_events: KeyspaceEvents::default(),
            scripts,
            usage: Usage::default(),
            storage: Storage::default(),
            upstreams: Upstreams::default(),
            ring: SharedRing::new(is_ring),
            ordered: OnceLock::new(),
            sentinel: Sentinel::default(),
            embedding: Embedding::default(),
        }
    }

    /// Notes that a successor has the listening sockets: the drain stops accepting, and leaves them as they are.
    pub fn pass_listeners_on(&self) {
        self.event_loops.are_listeners_passed_on.store(true, Release);
    }

    /// Counts a new connection in the first service that has room; `None` if none has.
    pub fn enter(&self) -> Option<ServiceId> {
        if self.clients.enter() {
            return Some(ServiceId::Clients);
        }
        (!self.ring.is_standalone() && self.unproven.enter()).then_some(ServiceId::Unproven)
    }

    /// Notes that this node is in a ring from now on.
    pub fn open_to_nodes(&self) {
        self.ring.has_nodes.store(true, Release);
    }

    /// Handles a connection that has begun like a node's. In a ring it moves from the clients to the unproven, if they have room.
    pub(in crate::runtime) fn begin_proof(&self, before: ServiceId) -> ServiceId {
        if before == ServiceId::Clients && !self.ring.is_standalone() && self.unproven.enter() {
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
