//! Accepts new connections, and chooses the first core of each.
//!
//! ```text
//!   multishot accept --> admitted? --> choose_core --+-- this core                                     --> take_over
//!                                                    +-- the core of its packets, or a less loaded one --> mesh --> take_over there
//! ```
//!
//! Lives here: accepts, and the choice of a core. Not here: the rules of admission (`io::listener`), the handover between cores
//! (`moves`), the bound on a core's connections (`shared::steering`).
//! Unsafe lives here: the completion of an accept brings a raw descriptor.

use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;

use socket2::SockRef;

use super::Pump;
use super::drain::Drain;
use crate::observe::events::What;
use crate::routing::ShardId;
use crate::runtime::io::listener::{self, Listener};
use crate::runtime::mesh::record::Handover;
use crate::runtime::os::uring::{Completion, Mark, Op};
use crate::runtime::shared::steering::{self, Ends};

impl Pump {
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
        let Some(listener) = self.listeners.get(index) else { return };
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
        // Another core may have said already that it has read its input.
        if !listener.balanced || self.core.draining || self.core.context.mesh.must_catch_up() {
            shared.cores[own.0 as usize].connections.fetch_add(1, Relaxed);
            return own;
        }
        let by_packets = address.and_then(|peer| self.core_of_packets(fd, peer));
        let by_count = self.core.better_home().unwrap_or(own);
        steering::place(shared, by_packets.into_iter().chain([by_count]))
    }

    /// The core on whose CPU the kernel handles a connection's packets (`SO_INCOMING_CPU`), so that they are in its cache already.
    fn core_of_packets(&self, fd: &OwnedFd, peer: SocketAddr) -> Option<ShardId> {
        let cpus = self.core.shared().services.cpus.get().filter(|cpus| cpus.len() > 1 && cpus[0].is_some())?;
        let incoming_cpu = SockRef::from(fd).cpu_affinity().ok()?;
        steering::core_of_packets(cpus, incoming_cpu, Ends { local: listener::local_address(fd)?, peer })
    }
}
