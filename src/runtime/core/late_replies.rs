//! Delivers replies that come after their request's turn: from other nodes, from upstreams, and from the flash tier.
//!
//! ```text
//!   reply --wait for the log, under `--durability always`--+--> the slot of a client of this core
//!                                                          +--> the queue to the client's core, or here until that has room
//! ```
//!
//! Lives here: that way, for all sources. Not here: how a connection waits for the log (`disk::reply_gate`).

use std::collections::{BTreeMap, VecDeque};

use super::Core;
use crate::buffer::Buffer;
use crate::cluster::Origin;
use crate::limits;
use crate::routing::{ShardId, Ticket};
use crate::runtime::mesh::record::ReplyBytes;

/// The client of a reply, on any core of this node.
#[derive(Clone, Copy)]
pub(super) struct Recipient {
    pub core: ShardId,
    pub ticket: Ticket,
}

/// Replies for other cores whose queue was full. A core that reads none delays no other.
#[derive(Default)]
pub(super) struct Unsent {
    /// By the number of their core, oldest first. No list is empty.
    replies: BTreeMap<u16, VecDeque<UnsentReply>>,
}

struct UnsentReply {
    ticket: Ticket,
    bytes: Buffer,
    /// Its connection must wait for this core's log.
    is_unsynced: bool,
}

impl Core {
    /// The position of the log that a reply must wait for if it may show any write so far; 0 for none.
    pub(super) fn unsynced_position(&self) -> u64 {
        let engine = &self.context.shard.engine;
        let position = if engine.holds_answers() { engine.journal_position() } else { 0 };
        if position > engine.durable_position() { position } else { 0 }
    }

    /// Gives a reply to its client, whose connection sends it once this core's log is durable up to `position`; 0 for at once.
    pub(super) fn deliver(&mut self, recipient: Recipient, mut reply: Buffer, position: u64) {
        let Recipient { core, ticket } = recipient;
        let is_here = core == self.id();
        if position > 0 {
            self.hold_for_ring(if is_here { Origin::Connection(ticket) } else { Origin::Core(core, ticket) }, position);
        }
        if is_here {
            self.place(ticket, ReplyBytes::Carried(Box::new(reply)));
        } else {
            self.send_to_core(recipient, &mut reply, position > 0);
        }
    }

    /// Works like `deliver`, but copies a short reply, so that the caller can reuse `reply`. It is left empty.
    pub(super) fn deliver_copy(&mut self, recipient: Recipient, reply: &mut Buffer, position: u64) {
        if position > 0 || !reply.bodies.is_empty() || reply.bytes.len() > limits::INLINE_VALUE_BYTES_MAX {
            self.deliver(recipient, std::mem::take(reply), position);
        } else if recipient.core == self.id() {
            self.place(recipient.ticket, ReplyBytes::Inline(&reply.bytes));
            reply.clear();
        } else {
            self.send_to_core(recipient, reply, false);
        }
    }

    /// Sends a reply to another core, now or when its queue has room. `reply` is left empty, with its memory if that was not needed.
    #[inline]
    pub(super) fn send_to_core(&mut self, Recipient { core, ticket }: Recipient, reply: &mut Buffer, is_unsynced: bool) {
        if !self.unsent.replies.contains_key(&core.0) && self.context.mesh.reply_marked(core, ticket, reply, is_unsynced) {
            reply.clear();
        } else {
            let reply = UnsentReply { ticket, bytes: std::mem::take(reply), is_unsynced };
            self.unsent.replies.entry(core.0).or_default().push_back(reply);
        }
    }

    /// Whether `retry_replies` must be called again soon.
    #[inline]
    pub(in crate::runtime) fn has_unsent_replies(&self) -> bool {
        !self.unsent.replies.is_empty()
    }

    /// Sends the waiting replies for which there is room. Once a turn. Returns whether any was sent.
    #[inline]
    pub(in crate::runtime) fn retry_replies(&mut self) -> bool {
        self.has_unsent_replies() && self.send_unsent()
    }

    #[cold]
    fn send_unsent(&mut self) -> bool {
        let mut has_sent = false;
        self.unsent.replies.retain(|&core, replies| {
            while let Some(reply) = replies.front_mut()
                && self.context.mesh.reply_marked(ShardId(core), reply.ticket, &mut reply.bytes, reply.is_unsynced)
            {
                replies.pop_front();
                has_sent = true;
            }
            !replies.is_empty()
        });
        has_sent
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crossbeam_channel::unbounded;

    use super::*;
    use crate::arena::Arena;
    use crate::call::databases::Databases;
    use crate::engine::{Engine, Options};
    use crate::routing::Routes;
    use crate::runtime::core::CoreDeps;
    use crate::runtime::mesh::Mesh;
    use crate::runtime::mesh::record::Received;
    use crate::runtime::shared::services::Services;
    use crate::runtime::shared::{CoreState, Shared};
    use crate::shard::Shard;

    /// Core 0 of three, and the meshes of cores 1 and 2.
    fn node() -> (Core, Vec<Mesh>) {
        let shared = Arc::new(Shared {
            clock: Default::default(),
            cores: (0..3).map(|_| CoreState::default()).collect(),
            services: Services::new(Arc::new([]), 1, false),
            numbered: Default::default(),
            databases: Databases::plain(),
            listening: Default::default(),
            leaving: Default::default(),
        });
        let mut meshes = Mesh::of_node(&shared);
        let arena = Arena::new(64 << 20, 64 << 20, 3).unwrap();
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 3, eviction_disabled: false, replication: None };
        let core = Core::new(CoreDeps {
            shard: Shard::new(ShardId(0), Routes::new(3, 1000), Engine::new(options, arena.clone())),
            mesh: meshes.remove(0),
            arena,
            protocol: Default::default(),
            control: unbounded().0,
            together: unbounded().0,
            channels: unbounded().0,
            members: None,
            facts: None,
            slow_ms: 0,
            inbox: unbounded().1,
            peer_setup: None,
            resolver: None,
        });
        (core, meshes)
    }

    fn deliver(core: &mut Core, target: u16, slot: u32) {
        let recipient = Recipient { core: ShardId(target), ticket: Ticket { slot, ..Ticket::NOBODY } };
        core.deliver(recipient, Buffer { bytes: slot.to_string().into(), bodies: Vec::new() }, 0);
    }

    /// The slots of the replies that have reached a core.
    fn receive(sender: &mut Core, mesh: &mut Mesh) -> Vec<u32> {
        sender.context.mesh.publish(|_| {});
        let mut peer = mesh.take(0).unwrap();
        let mut slots = Vec::new();
        while let Some(Received::Reply(mut record)) = peer.replies_in.oldest() {
            let (ticket, bytes) = record.take();
            assert_eq!(bytes.into_buffer().flatten(), ticket.slot.to_string().as_bytes());
            slots.push(ticket.slot);
        }
        mesh.put_back(0, peer);
        mesh.publish(|_| {});
        slots
    }

    #[test]
    fn replies_for_a_full_queue_keep_their_order_and_delay_no_other_core() {
        const COUNT: u32 = 100_000;
        let (mut core, mut others) = node();
        (0..COUNT).for_each(|slot| deliver(&mut core, 1, slot));
        assert!(core.has_unsent_replies() && core.has_deadlines(), "the queue is full, and the core must not park");
        assert!(!core.retry_replies());
        deliver(&mut core, 2, 7);
        assert_eq!(receive(&mut core, &mut others[1]), [7]);

        let mut slots = receive(&mut core, &mut others[0]);
        // The queue has room now, but older replies wait.
        deliver(&mut core, 1, COUNT);
        while core.retry_replies() {
            slots.extend(receive(&mut core, &mut others[0]));
        }
        assert!(slots.into_iter().eq(0..=COUNT));
        assert!(!core.has_unsent_replies());
    }
}
