//! Lets a core of a ring do the work of a sleeping core, instead of waking it.
//!
//! ```text
//!   node A   core 2: 16 sets --requests--> visits cores 0, 1, 3 ..  --their frames--> one send for each node
//!   node B   core 2: --envelopes--> visits cores 0, 1, 3 ..         --their frames--> one send for each node
//! ```
//!
//! The visited core handles its queues and its part of the ring as in a turn of its own, so the ring's rules are those of a hop.
//! The frames of its connections piggyback on the visitor's (`multiplex`). Its own thread keeps the sockets, the disk, the
//! timers and the long commands, and is woken if one of them has work.
//!
//! Lives here: one visit. Not here: when a core is offered and visited
//! (`io::event_loop::visits`), the loan of an engine alone on a standalone node (`mesh::visits`).

use super::Core;

impl Core {
    /// Whether this core may visit others, and be visited. Replies that wait for a log, and the drain, need their own threads.
    pub(in crate::runtime) fn takes_part_in_visits(&self) -> bool {
        self.context.shard.cluster.is_some()
            && !(self.holding.is_on || self.draining || self.context.shard.engine.is_frozen())
            && self.context.mesh.sequencer.locked_since.is_none()
    }

    /// Handles the messages to this sleeping core. Returns whether its own thread must take a turn.
    pub(in crate::runtime) fn receive_visitor(&mut self, visitor: &mut Core) -> bool {
        self.context.read_clocks();
        let loan = self.context.shard.engine.begin_loan();
        self.was_visited = true;
        self.set_visited(true);
        self.pull_queues();
        self.exchange();
        self.set_visited(false);
        let mut to_flush = std::mem::take(&mut self.to_flush);
        to_flush.retain(|&id| !self.piggyback_on(visitor, id));
        self.to_flush = to_flush;
        let has_more_upkeep = self.upkeep();
        self.context.tell_news();
        visitor.context.mesh.access.counts.visits += 1;
        self.context.shard.engine.end_loan(loan)
            || has_more_upkeep
            || !(self.to_flush.is_empty() && self.adopted.is_empty())
            || self.has_parked()
            || self.has_unsent_replies()
            || self.context.shard.cluster.as_ref().is_some_and(|cluster| cluster.has_deferred() || cluster.is_paced())
            || self.is_saving()
    }

    fn set_visited(&mut self, is_visited: bool) {
        self.context.shard.cluster.iter_mut().for_each(|cluster| cluster.is_visited = is_visited);
    }

    /// Whether the core was visited since the last call.
    pub(in crate::runtime) fn take_visited(&mut self) -> bool {
        std::mem::take(&mut self.was_visited)
    }
}
