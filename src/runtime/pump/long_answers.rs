//! Long answers that pass between nodes go on from turn to turn, for no completion of their own socket tells when they can.
//!
//! Lives here: when they are looked at. Not here: pieces (`backlog`), frames (`peer::relay`).

use super::Pump;

impl Pump {
    /// Sends the pieces that have come, and asks for more. Returns whether there is more to do at once.
    pub(super) fn attend_long_answers(&mut self) -> bool {
        if !self.has_long_answers() {
            return false;
        }
        let mut starved = std::mem::take(&mut self.starved);
        starved.sort_unstable();
        starved.dedup();
        starved.into_iter().for_each(|id| self.send_backlog(id));
        self.core.to_flush.append(&mut self.core.bridge.relaying);
        self.flush_connections();
        let connections = &mut self.core.connections;
        self.core.bridge.relaying.iter().any(|&id| {
            let connection = connections.get_mut(id as usize).filter(|connection| !connection.unsent);
            connection.and_then(|connection| connection.peer()).is_some_and(|peer| peer.relay.is_pushing())
        })
    }

    /// Whether the core must not sleep for their sake: the other end of a relay may be on another core.
    pub(super) fn has_long_answers(&self) -> bool {
        !self.starved.is_empty() || !self.core.bridge.relaying.is_empty()
    }

    /// Once a second: see `Deferred::review`.
    pub(super) fn review_long_answers(&mut self) {
        if self.core.context.arena.answers_bytes() == 0 {
            return;
        }
        self.sockets.iter_mut().flatten().filter_map(|socket| socket.backlog.as_mut()).for_each(|backlog| backlog.review());
        self.core.connections.iter_mut().filter_map(|(_, connection)| connection.peer()).for_each(|peer| peer.relay.review());
    }
}
