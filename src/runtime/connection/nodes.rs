//! A connection whose other side is a node.
//!
//! Lives here: the way from a connection's bytes to its `Peer`. Not here: handshake and frames (`peer_socket`).

use super::super::context::Context;
use super::super::peer_socket::Peer;
use super::super::sys;
use super::{Connection, Flow};

/// As `Connection::receive`, for a node. What is to be sent goes out with `flush`.
#[cold]
pub(super) fn receive(connection: &mut Connection, id: u32, fresh: &[u8], context: &mut Context) -> Flow {
    let Some(setup) = context.peer_setup.clone() else { return Flow::Closing };
    if connection.peer.is_none() {
        let caller = sys::peer_ip(connection.descriptor);
        connection.is_stranger = caller.is_none_or(|caller| !setup.known.has(caller));
        match Peer::accepted(&setup, context, caller) {
            Ok(peer) => connection.peer = Some(Box::new(peer)),
            Err(_) => {
                connection.closing = true;
                return Flow::Closing;
            }
        }
    }
    let Some(peer) = &mut connection.peer else { return Flow::Closing };
    let mut input = std::mem::take(&mut connection.input);
    let flow = if input.is_empty() {
        peer.receive((id, connection.generation), fresh, &setup, context)
    } else {
        input.extend_from_slice(fresh);
        peer.receive((id, connection.generation), &input, &setup, context)
    };
    connection.blocked = flow == Flow::Blocked;
    connection.count_held(context);
    match flow {
        Flow::Blocked if connection.starved_too_long(context.at) => connection.closing = true,
        Flow::Blocked => {}
        Flow::Read => connection.starved_since = None,
        Flow::Closing => connection.closing = true,
    }
    connection.closing |= connection.ended;
    if connection.closing { Flow::Closing } else { flow }
}
