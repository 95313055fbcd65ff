//! Sends snapshots to another node, one at a time and in pieces, so that heartbeats can pass between the pieces.
//!
//! Lives here: flow control and reassembly. Not here: when a snapshot is sent (Raft), its content (`state_machine`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb;

use super::group::Lineage;
use super::peers::Peers;
use super::wire::{self, Message};
use crate::ordered::places::Node;
use crate::peer::frame::FrameError;

#[derive(Default)]
pub(in crate::ordered) struct Bulk {
    sending: BTreeMap<Node, Sending>,
    receiving: BTreeMap<Node, Vec<u8>>,
    /// Finished transfers: the group, the receiver, and whether the snapshot arrived or was lost.
    pub ended: Vec<(u8, u64, bool)>,
}

#[derive(Default)]
struct Sending {
    /// The first snapshot is being sent.
    queue: VecDeque<(u8, Lineage, eraftpb::Message)>,
    /// The bytes of its data that were sent.
    sent_bytes: usize,
}

impl Bulk {
    pub fn send(&mut self, node: Node, (group, lineage): (u8, Lineage), message: eraftpb::Message, peers: &mut Peers) {
        let queue = &mut self.sending.entry(node).or_default().queue;
        // A leader of an earlier term may have left a snapshot of this group in the queue.
        let older = queue.iter().skip(1).position(|(waiting, ..)| *waiting == group);
        older.and_then(|place| queue.remove(place + 1));
        queue.push_back((group, lineage, message));
        if queue.len() == 1 {
            self.send_piece(node, peers);
        }
    }

    pub fn handle_taken(&mut self, node: Node, peers: &mut Peers) {
        let Some(sending) = self.sending.get_mut(&node) else { return };
        if sending.queue.front().is_some_and(|(.., message)| sending.sent_bytes == message.get_snapshot().data.len()) {
            sending.sent_bytes = 0;
            self.ended.extend(sending.queue.pop_front().map(|(group, _, message)| (group, message.to, true)));
        }
        self.send_piece(node, peers);
    }

    fn send_piece(&mut self, node: Node, peers: &mut Peers) {
        let Some(Sending { queue, sent_bytes }) = self.sending.get_mut(&node) else { return };
        let Some((group, lineage, message)) = queue.front() else { return };
        let data = &message.get_snapshot().data;
        let part = &data[*sent_bytes..data.len().min(*sent_bytes + PIECE_BYTES)];
        // The last piece marks the end, so no length prefix is sent.
        let first = (*sent_bytes == 0).then(|| [&wire::snapshot_head(*group, *lineage, message)[..], part].concat());
        *sent_bytes += part.len();
        let piece = Message::Piece { is_last: *sent_bytes == data.len(), bytes: first.as_deref().unwrap_or(part) };
        if !peers.send(node, 0, &piece) {
            self.handle_link(node);
        }
    }

    /// Adds a received piece. Returns the whole message after its last piece.
    pub fn handle_piece(&mut self, node: Node, bytes: &[u8], is_last: bool) -> Result<Option<Bytes>, FrameError> {
        let joined = self.receiving.entry(node).or_default();
        if joined.len() + bytes.len() > u32::MAX as usize {
            return Err(FrameError("a snapshot longer than any group"));
        }
        joined.extend_from_slice(bytes);
        Ok(if is_last { self.receiving.remove(&node).map(Bytes::from) } else { None })
    }

    /// Handles a new or lost link: all transfers with that node are dropped.
    pub fn handle_link(&mut self, node: Node) {
        self.receiving.remove(&node);
        let lost = self.sending.remove(&node).unwrap_or_default().queue;
        self.ended.extend(lost.into_iter().map(|(group, _, message)| (group, message.to, false)));
    }
}

/// A gigabit link sends one piece in 4 ms.
const PIECE_BYTES: usize = 512 << 10;
