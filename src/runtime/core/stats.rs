//! Copies a core's statistics to its `Board`, from which other threads read them.
//!
//! Lives here: which numbers are copied, and how often. Not here: the board and its seqlock (`shared::stats`).

use crate::cluster::Cluster;
use crate::cluster::links::LinkState;
use crate::cluster::view::PeerId;
use crate::limits;
use crate::runtime::context::Context;
use crate::runtime::shared::stats::{Board, PeerFigures, RingFigures, Snapshot};
use crate::shard::Shard;

/// Writes a core's statistics to its `Board` periodically.
pub struct Publisher {
    snapshot: Snapshot,
    /// When the next write is due.
    due_ms: u64,
}

impl Publisher {
    /// Creates a publisher for this board.
    pub fn new(board: &Board) -> Self {
        Self { snapshot: board.blank(), due_ms: 0 }
    }

    /// Writes the core's statistics if they are due.
    #[inline]
    pub fn tick(&mut self, context: &Context) {
        if context.at.ms() >= self.due_ms {
            self.write(context);
        }
    }

    /// Writes the core's statistics now.
    #[cold]
    pub fn write(&mut self, context: &Context) {
        self.due_ms = context.at.ms() + limits::BOARD_PERIOD_MS;
        take(&mut self.snapshot, context);
        let board = &context.mesh.own_state().board;
        board.write(&mut self.snapshot);
        context.shard.engine.flash_statistics().into_iter().for_each(|statistics| board.write_flash(statistics));
    }
}

/// Copies the core's current statistics into `snapshot`.
fn take(snapshot: &mut Snapshot, context: &Context) {
    let Shard { engine, counters, cluster, .. } = &context.shard;
    snapshot.written_ms = context.at.ms();
    snapshot.held_bytes = context.held_bytes.get() as u64;
    snapshot.counters = *counters;
    snapshot.engine = engine.statistics();
    snapshot.kinds = context.latency.kinds;
    snapshot.turns = context.latency.turns;
    if let Some(cluster) = cluster {
        take_ring(snapshot, cluster, context);
    }
}

fn take_ring(snapshot: &mut Snapshot, cluster: &Cluster, context: &Context) {
    snapshot.ring = RingFigures::of(cluster, context.at);
    let members = cluster.view.peers_count().min(snapshot.peers.len());
    for (index, peer) in snapshot.peers.iter_mut().enumerate().take(members) {
        let (id, target) = (PeerId(index as u16), cluster.hints.target(PeerId(index as u16)));
        let node = cluster.links.node(id);
        *peer = PeerFigures {
            view: node.view,
            cores: node.cores.map_or(0, u64::from),
            hints: target.account(),
            dirty: target.dirty_count().into(),
            oldest_ms: cluster.hints.oldest_ms(id, context.now),
            away_since_ms: peer.away_since_ms,
            transfer: cluster.transfer_to(id),
            ..PeerFigures::default()
        };
    }
    for (_, link) in cluster.links.used() {
        let Some(peer) = snapshot.peers.get_mut(link.node.index()) else { continue };
        peer.links_up += u64::from(link.state == LinkState::Up);
        peer.links_away += u64::from(link.state.is_away());
        peer.waiting += u64::from(link.outstanding);
    }
    for peer in &mut snapshot.peers {
        peer.away_since_ms = match (peer.links_away, peer.away_since_ms) {
            (0, _) => 0,
            (_, 0) => context.at.ms(),
            (_, since_ms) => since_ms,
        };
    }
}
