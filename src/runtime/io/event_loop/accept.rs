//! Accepts new connections, and chooses the first core of each.
//!
//! ```text
//!   multishot accept --> admitted? --> choose_core --+-- this core                                     --> take_over
//!                                                    +-- the core of its packets, or a less loaded one --> mesh --> take_over there
//! ```
//!
//! A core that runs a long script accepts nothing. So the others empty its listeners once a second, and hand it no connection: a new
//! client can always send `SCRIPT KILL`.
//!
//! Lives here: accepts, and the choice of a core. Not here: the rules of admission (`io::listener`), the handover between cores
//! (`moves`), the bound on a core's connections (`shared::steering`).
//! Unsafe lives here: the completion of an accept brings a raw descriptor.

use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};

use socket2::SockRef;

use super::Pump;
use super::drain::Drain;
use crate::observe::events::What;
use crate::routing::ShardId;
use crate::runtime::io::listener::{self, Listener};
use crate::runtime::mesh::record::Handover;
use crate::runtime::os::uring::{Completion, Mark, Op};
use crate::runtime::shared::steering::{self, Ends};

/// The listeners of each core of a node, for as long as that core keeps them open.
#[derive(Clone)]
pub(crate) struct NodeListeners(Arc<[OnceLock<Weak<[Listener]>>]>);

impl NodeListeners {
    pub fn new(cores_count: usize) -> Self {
        Self((0..cores_count).map(|_| OnceLock::new()).collect())
    }
}

/// A connection that was taken from a listener of another core.
struct Taken {
    fd: OwnedFd,
    listeners: Arc<[Listener]>,
    index: usize,
}

impl Pump {
    /// Lets the cores accept for each other. Each core of the node must call it once, with a clone of one value.
    pub(in crate::runtime) fn share_listeners(&mut self, all: NodeListeners) {
        all.0[usize::from(self.core.id().0)].get_or_init(|| Arc::downgrade(&self.listeners));
        self.node_listeners = Some(all);
    }

    /// Accepts the connections that wait for the cores which run long scripts.
    pub(super) fn accept_for_others(&mut self) {
        let runs = &self.core.shared().services.scripts.runs;
        let Some(all) = self.node_listeners.as_ref().filter(|_| runs.has_long() && !self.core.draining) else { return };
        let mut taken = Vec::new();
        runs.each_occupied(|core| {
            let Some(listeners) = all.0[usize::from(core)].get().and_then(Weak::upgrade) else { return };
            for (index, listener) in listeners.iter().enumerate().filter(|(_, listener)| listener.balanced) {
                let waiting = listener.accept_waiting(TAKEN_COUNT_MAX);
                taken.extend(waiting.into_iter().map(|fd| Taken { fd, listeners: listeners.clone(), index }));
            }
        });
        taken.into_iter().for_each(|Taken { fd, listeners, index }| self.admit(fd, &listeners[index]));
    }

    pub(super) fn arm_accept(&mut self, index: usize) {
        self.accepting += 1;
        self.driver.accept(self.listeners[index].fd.as_fd(), Mark::of(Op::Accept, 0, index as u32));
    }

    pub(super) fn handle_accept(&mut self, completion: Completion) {
        let index = completion.mark.index() as usize;
        if !completion.more() {
            self.accepting -= 1;
            if matches!(-completion.result, libc::EMFILE | libc::ENFILE | libc::ENOMEM | libc::ENOBUFS) {
                self.resting.push(index);
            } else if self.drain.as_ref().is_none_or(Drain::accepts) {
                self.arm_accept(index);
            }
        }
        if completion.result < 0 {
            self.core.context.shard.counters.accept_errors += u64::from(!self.core.draining);
            return;
        }
        // SAFETY: a fresh descriptor that the kernel gave to this completion alone.
        let fd = unsafe { OwnedFd::from_raw_fd(completion.result) };
        if let Some(listener) = self.listeners.clone().get(index) {
            self.admit(fd, listener);
        }
    }

    /// Gives a new connection its first core, or refuses it.
    fn admit(&mut self, fd: OwnedFd, listener: &Listener) {
        let counters = &mut self.core.context.shard.counters;
        match listener::check(&fd, &self.core.context.mesh.shared.services, listener.is_redis) {
            listener::Admission::Denied => counters.strangers_refused += 1,
            listener::Admission::Full => counters.rejected_connections += 1,
            listener::Admission::Admitted(address, service) => {
                counters.total_connections += 1;
                let session = listener.session_for(self.core.context.protocol, &self.core.shared().services);
                self.core.shared().services.tls.accepted(fd.as_raw_fd(), &listener.name);
                let core = self.choose_core(&fd, address, listener);
                self.core.note_connection(What::Opened(address), fd.as_raw_fd());
                let handover = Handover { fd, session, input: Vec::new(), peer: None, identity: None, address, service };
                if core == self.core.id() { self.take_over(handover) } else { self.send_handover(core, handover) }
            }
        }
    }

    /// Chooses the first core of an accepted connection, and counts it there.
    fn choose_core(&self, fd: &OwnedFd, address: Option<SocketAddr>, listener: &Listener) -> ShardId {
        let own = self.core.id();
        let shared = self.core.shared();
        // Another core may have said already that it has read its input, or may be running a long script.
        let must_stay = self.core.context.mesh.must_catch_up() || shared.services.scripts.runs.has_long();
        if !listener.balanced || self.core.draining || must_stay {
            shared.cores[own.0 as usize].connections.fetch_add(1, Relaxed);
            return own;
        }
        let by_packets = address.and_then(|peer| self.core_of_packets(fd, peer));
        let by_count = self.core.better_home().unwrap_or(own);
        steering::place(shared, by_packets.into_iter().chain([by_count]))
    }

    /// The core on whose CPU the kernel handles a connection's packets (`SO_INCOMING_CPU`), so that they are in its cache already.
    fn core_of_packets(&self, fd: &OwnedFd, peer: SocketAddr) -> Option<ShardId> {
        let cpus = self.core.shared().services.event_loops.cpus.get().filter(|cpus| cpus.len() > 1 && cpus[0].is_some())?;
        let incoming_cpu = SockRef::from(fd).cpu_affinity().ok()?;
        steering::core_of_packets(cpus, incoming_cpu, Ends { local: listener::local_address(fd)?, peer })
    }
}

/// The most connections that a core takes from one listener of another core in a second: a few milliseconds.
const TAKEN_COUNT_MAX: usize = 1024;
