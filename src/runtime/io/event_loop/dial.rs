//! Opens this core's outbound connections: its links to the cores of other nodes.
//!
//! ```text
//!   Core::attend_nodes --> link, address --> socket, CONNECT --> completion: hello, receive | link failed
//! ```
//!
//! Lives here: opening and closing those sockets. Not here: their frames (`connection::peer`), the sockets of clients (`accept`).
//! Unsafe lives here: a submission points to an address that is kept until its completion.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};

use socket2::SockAddr;

use super::{Pump, Socket};
use crate::cluster::links::LinkId;
use crate::observe::events::CloseReason;
use crate::runtime::os::uring::{Mark, Op};

impl Pump {
    /// Does this turn's work for other nodes: delivers replies, and connects and closes links.
    pub(super) fn attend_nodes(&mut self) {
        if self.core.context.shard.cluster.is_none() {
            return;
        }
        self.core.attend_nodes();
        self.core.share_sends();
        if self.visit_sleepers() && self.core.pull() {
            self.core.attend_nodes();
        }
        for id in std::mem::take(&mut self.core.bridge.hang_up) {
            self.close_now(id, CloseReason::Error);
        }
        for (link, address) in std::mem::take(&mut self.core.bridge.dial) {
            if let Err(error) = self.dial(link, address) {
                self.core.link_failed(link, &error.to_string());
            }
        }
    }

    /// Begins to connect a link.
    fn dial(&mut self, link: LinkId, address: SocketAddr) -> io::Result<()> {
        let Some(setup) = &self.core.context.peer_setup else { return Ok(()) };
        let socket = setup.socket_to(address)?;
        let Some(id) = self.core.open_link(link) else { return Ok(()) };
        let generation = self.core.connections[id as usize].generation;
        let socket = Socket { outgoing: true, ..Socket::new(socket.into(), generation, self.core.context.second()) };
        self.core.connections[id as usize].descriptor = socket.fd.as_raw_fd();
        let address = Box::new(SockAddr::from(address));
        let mark = Mark::of(Op::Connect, generation, id);
        // SAFETY: the address is boxed, and kept until the completion has come.
        unsafe { self.driver.connect(socket.fd.as_fd(), &address, mark) };
        self.insert_socket(id, socket);
        self.connecting.push((mark, address));
        Ok(())
    }

    pub(super) fn handle_connect(&mut self, mark: Mark, result: i32) {
        self.connecting.retain(|(connect, _)| *connect != mark);
        let id = mark.index();
        let live = self.sockets.get(id as usize).and_then(Option::as_ref).is_some_and(|socket| mark.is_of(socket.generation));
        if !live {
            return;
        }
        if result < 0 {
            return self.close_now(id, CloseReason::Error);
        }
        self.core.link_connected(id);
        self.arm_receive(id);
    }
}
