//! New connections: from a listener to their first core.
//!
//! ```text
//!   multishot accept --> admitted? --> place_connection --+-- this core          --> take_over
//!                                                         +-- a less loaded core --> mesh --> take_over there
//! ```
//!
//! Lives here: accepts, and the choice of a core. Not here: the rules of admission (`listener`), the way between cores (`moves`).
//! Unsafe lives here: an accept is submitted, and its completion brings a raw descriptor.

use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;

use io_uring::{opcode, types};

use super::Pump;
use super::drain::Drain;
use crate::observe::events::What;
use crate::protocol::Session;
use crate::routing::ShardId;
use crate::runtime::listener;
use crate::runtime::mesh::record::Handover;
use crate::runtime::service::ServiceId;
use crate::runtime::uring::{Completion, Kind, Mark};

impl Pump {
    pub(super) fn arm_accept(&mut self, index: usize) {
        self.accepting += 1;
        let fd = self.listeners[index].fd.as_raw_fd();
        let entry = opcode::AcceptMulti::new(types::Fd(fd))
            .flags(libc::SOCK_CLOEXEC)
            .build()
            .user_data(Mark::new(Kind::Accept, 0, index as u32).0);
        // SAFETY: the entry points nowhere.
        unsafe { self.uring.push(&entry) };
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
                let home = if listener.balanced && !self.core.draining { self.core.better_home() } else { None };
                let session = listener.session(self.core.context.protocol);
                self.core.shared().services.tls.accepted(fd.as_raw_fd(), listener);
                self.place_connection((fd, session), (address, service), home);
            }
        }
    }

    /// Gives an accepted connection to its core.
    fn place_connection(
        &mut self,
        (fd, session): (OwnedFd, Session),
        (address, service): (Option<SocketAddr>, ServiceId),
        home: Option<ShardId>,
    ) {
        self.core.note_connection(What::Opened(address), fd.as_raw_fd());
        let target = home.unwrap_or(self.core.id());
        self.core.shared().cores[target.0 as usize].connections.fetch_add(1, Relaxed);
        let handover = Handover { fd, session, input: Vec::new(), peer: None, identity: None, address, service };
        match home {
            Some(core) => self.send_handover(core, handover),
            None => self.take_over(handover),
        }
    }
}
