//! Holds the state that all threads of a node share.
//!
//! | module | job |
//! |---|---|
//! | `services` | connection limits, and one struct for each feature |
//! | `features`, `ring_state` | the structs of the small features; that of the ring |
//! | `backend` | the I/O backend that the cores run on |
//! | `core_set` | sets of cores |
//! | `outages` | the members that the log has called unreachable |
//! | `settings`, `users` | the values of `CONFIG SET`; the current user table |
//! | `refusals` | `protected-mode`, the room for long requests, and the error for a client too many |
//! | `stats`, `disk_watermarks` | each core's published statistics; its durable log position |
//! | `slot_map` | the owners of the slots, for redirects |
//! | `steering` | the choice of a connection's core |
//! | `requests` | the requests from cores to the control plane |
//! | `broker`, `pubsub_queue`, `monitors` | subscriptions and messages; the pub/sub thread's queue; the clients of `MONITOR` |
//! | `event_order` | the events that wait for earlier writes on other cores |
//! | `blocked`, `waiters` | the blocked clients: their shared state, and their table |
//! | `waiter_keys`, `hash_filter` | the other keys that a write reaches through blocked clients; a test for keys without a lock |
//! | `watches` | the keys that connections watch |
//! | `retries` | the moment at which a request that waits for engines goes to the transaction thread |
//! | `copies` | commands on copies of their keys |
//! | `sequencer_faults` | injected faults, for tests |
//!
//! Lives here: [`Shared`], and the sleep state of each core. Not here: the queues between cores (`mesh`).

pub(crate) mod backend;
mod blocked;
pub(crate) mod broker;
pub(crate) mod copies;
pub(crate) mod core_set;
pub(super) mod disk_watermarks;
mod event_order;
pub(crate) mod features;
mod hash_filter;
pub(super) mod monitors;
pub(crate) mod outages;
pub(crate) mod pubsub_queue;
pub(crate) mod refusals;
pub(crate) mod requests;
mod retries;
mod ring_state;
pub(crate) mod sequencer_faults;
pub(crate) mod services;
pub(crate) mod settings;
pub(crate) mod slot_map;
pub(crate) mod stats;
pub(super) mod steering;
pub(crate) mod users;
mod waiter_keys;
pub(crate) mod waiters;
pub(crate) mod watches;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use self::services::Services;
use self::stats::Board;
use super::os::clock::Clock;
use crate::call::databases::Databases;
use crate::sync::{self, fence};

/// The state that the cores of a node share: mostly plain atomics, which a usual request only reads.
pub struct Shared {
    /// The clock.
    pub clock: Clock,
    /// One per core.
    pub cores: Box<[CoreState]>,
    /// The connection counts and limits, and the shared state of the features.
    pub services: Services,
    /// The number of connections since the start, from which each one gets its client id.
    pub numbered: AtomicU64,
    /// The meaning of the database numbers. Sessions keep this reference as long as they live.
    pub databases: &'static Databases,
    /// The number of cores that accept connections. While it is above 0, any core may get a new connection.
    pub listening: AtomicU32,
    /// The node is about to shut down: it is no longer ready, and HTTP connections are closed after their next response.
    pub leaving: AtomicBool,
}

/// The state of one core that other threads need.
#[repr(align(128))]
#[derive(Default)]
pub struct CoreState {
    /// `AWAKE`, or another value when the core sleeps and wants to be woken.
    pub sleep: sync::AtomicU32,
    /// Client connections of the core.
    pub connections: AtomicU32,
    /// File descriptor of the core's io_uring, for wake-up messages, + 1; 0 where there is none.
    pub uring_fd: AtomicU32,
    /// File descriptor to which eight bytes are written to ring the core's doorbell, + 1.
    pub doorbell: AtomicU32,
    /// The core's published statistics.
    pub board: Board,
}

/// The core is awake, and polls its queues and its control channel by itself.
pub const AWAKE: u32 = 0;

/// The core sleeps.
pub const WAITING: u32 = 1;

/// The core sleeps, and has requests that it cannot answer until another core reads from a full reply queue.
pub(super) const WAITING_FOR_ROOM: u32 = 2;

impl CoreState {
    /// Creates the state of a core whose node knows `peers` nodes, itself included.
    pub fn new(peers: usize) -> Self {
        Self { board: Board::new(peers), ..Self::default() }
    }

    /// Announces that this core is about to sleep. The core must then check once more everything that could have woken it.
    pub fn prepare_to_wait(&self) {
        self.announce_sleep(WAITING);
    }

    pub(super) fn announce_sleep(&self, sleep: u32) {
        self.sleep.store(sleep, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Announces that this core is awake.
    pub fn awake(&self) {
        if self.sleep.load(Ordering::Relaxed) != AWAKE {
            self.sleep.store(AWAKE, Ordering::Relaxed);
        }
    }

    /// Whether the core must be woken; true for one caller per sleep. Call after publishing what it should see.
    pub fn claim_wake(&self) -> bool {
        fence(Ordering::SeqCst);
        self.claim_wake_from(WAITING)
    }

    /// The part of `claim_wake` after its fence: whether to wake a core whose state is at least `sleep`.
    pub(super) fn claim_wake_from(&self, sleep: u32) -> bool {
        self.sleep.load(Ordering::Relaxed) >= sleep && self.sleep.swap(AWAKE, Ordering::AcqRel) != AWAKE
    }

    /// Wakes the core through its doorbell if it sleeps, which takes a system call. Any thread may call it.
    pub fn ring_doorbell(&self) {
        if self.claim_wake() {
            self.write_doorbell();
        }
    }

    /// Writes the doorbell whether the core sleeps or not.
    pub fn write_doorbell(&self) {
        if let Some(fd) = self.doorbell.load(Ordering::Acquire).checked_sub(1) {
            crate::runtime::os::sys::ring_doorbell(fd as i32);
        }
    }
}
