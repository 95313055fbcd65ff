//! The cores of a node, as one of them sees the others when it serves a read of their keys.
//!
//! No core is read directly: a hop takes no time here, and so is the same.
//!
//! Lives here: the state that they would have published. Not here: the rules that use it (`cluster::cross_core`).

use pbcache::cluster::cross_core::{self, OtherCores, Standing};
use pbcache::peer::frame::Kind;
use pbcache::routing::ShardId;

use super::World;

pub struct Standings(Vec<Standing>);

impl Standings {
    /// A heartbeat needs none, and a large ring sends little else.
    pub fn of(world: &mut World, node: usize, kind: Kind) -> Self {
        let cores_count = if kind == Kind::Sync { 0 } else { world.nodes[node].cores.len() };
        Self((0..cores_count).map(|core| cross_core::standing(&world.turn(node, core))).collect())
    }
}

impl OtherCores for Standings {
    fn standing(&self, core: ShardId) -> Option<Standing> {
        Some(self.0[usize::from(core.0)])
    }
}
