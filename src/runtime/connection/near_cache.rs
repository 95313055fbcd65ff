//! Registers a near cache's watch, its request for an invalidation when a key changes. The watch travels to the key's core with the
//! read, and runs just before it.
//!
//! Lives here: that step, on a standalone node and in a ring. Not here: permits and invalidations (`engine::notify::near_cache`,
//! `cluster::near_cache::subscriber`).

use std::sync::Arc;

use crate::cluster::near_cache::subscriber::{self, Forgets, Grant};
use crate::key::{Key, KeyScratch};
use crate::runtime::context::Context;

/// The watch of one key.
pub(crate) struct Watch {
    name: Box<[u8]>,
    forgets: Arc<Forgets>,
    grant: Grant,
}

impl Watch {
    pub fn new(name: &[u8], forgets: Arc<Forgets>, grant: Grant) -> Box<Self> {
        Box::new(Self { name: name.into(), forgets, grant })
    }

    /// Registers the watch. Runs on the core that owns the key's hash. `place` is the id of the database that the read will use.
    #[cold]
    pub fn begin(&self, place: u8, context: &mut Context) {
        // Raft leaders send no invalidations. Without a permit, the object is read every time.
        if context.protocol.numbers.ordered.place_of(place, &self.name).is_some() {
            return;
        }
        let mut buffer = KeyScratch::new();
        let Some(key) = Key::stored_name(&self.name, place, &mut buffer) else { return };
        context.shard.engine.share_forgets(&self.forgets);
        match context.turn() {
            Some(mut turn) => subscriber::watch(&mut turn, &key, Some(self.grant.clone())),
            None => {
                if let Some(permit) = context.shard.engine.watch_own(&key, context.now, context.at) {
                    _ = self.grant.set(permit);
                }
            }
        }
    }
}
