//! A conversation with another node.
//!
//! Lives here: back-pressure and timeouts around a `Peer`. Not here: the handshake and frames (`peer`).

use super::Flow;
use super::input::Input;
use crate::buffer::Buffer;
use crate::cluster::ReplySink;
use crate::limits;
use crate::protocol::Session;
use crate::runtime::connection::peer::Peer;
use crate::runtime::context::Context;
use crate::time::Timestamp;

/// The state of a conversation with another node.
#[repr(C)] // See `Conversation`.
pub(super) struct NodeState {
    pub input: Input,
    pub peer: Box<Peer>,
    /// Parses nothing: kept because a `Handover` to another core carries a session.
    pub session: Session,
    /// When the connection came to this core.
    pub since: Timestamp,
    /// The node has called from an address that no member is known to have, and the core has not been told yet.
    pub is_stranger: bool,
}

impl NodeState {
    /// Handles `fresh` bytes behind the kept ones. `connection` is index and generation. Output waits for `flush`.
    #[cold]
    pub fn receive(
        &mut self,
        connection: (u32, u32),
        fresh: &[u8],
        context: &mut Context,
        clients: &mut ReplySink<'_>,
    ) -> Flow {
        let Some(setup) = context.peer_setup.clone() else { return Flow::Closing };
        let Self { input, peer, .. } = self;
        let mut kept = std::mem::take(&mut input.bytes);
        let flow = if kept.is_empty() {
            peer.receive_for(connection, fresh, &setup, context, clients)
        } else {
            kept.extend_from_slice(fresh);
            peer.receive_for(connection, &kept, &setup, context, clients)
        };
        input.blocked = flow == Flow::Blocked;
        input.release(context);
        match flow {
            Flow::Blocked => input.closing |= input.starved_too_long(context.at),
            Flow::Read => input.starved_since = None,
            Flow::Closing => input.closing = true,
        }
        input.closing |= input.ended;
        if input.closing { Flow::Closing } else { flow }
    }

    /// Keeps bytes for a later turn.
    pub fn buffer(&mut self, bytes: &[u8], context: &Context) {
        self.input.keep(bytes);
        self.input.count_held(0, context);
    }

    /// Moves frames to the output. `is_taken`: the socket has taken all earlier output.
    pub fn flush(&mut self, is_taken: bool, context: &mut Context, output: &mut Buffer) {
        self.input.closing |= !self.peer.relay_long_answers(is_taken, context);
        self.peer.flush(context, output);
    }

    /// Seconds that the node may be silent; 0 for any time, unless it owes the rest of a handshake or a frame.
    pub fn timeout_s(&self) -> u32 {
        if self.peer.is_midway() && !self.input.blocked { limits::PEER_STALL_S_MAX } else { 0 }
    }
}
