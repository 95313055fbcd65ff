//! Prefetches the index lines and items of a batch of plain requests into the CPU cache.
//!
//! ```text
//!   request      0  1  2  ..  9  10  11  ..  15
//!   index lines  all are prefetched while the keys are hashed
//!   items        ^ executed      ^ looked up in another core's index, and prefetched
//! ```
//!
//! A processor can wait for only a few cache lines and page walks at once, and stalls at a further prefetch. So the items of other
//! cores are prefetched one at a time, between the executions. The lookup is kept, and a direct read continues from it.
//!
//! Lives here: this order. Not here: the execution (`fast_path`, `redis::mget`), the steps of a read (`engine::direct`).

use arrayvec::ArrayVec;

use crate::cluster::coordinator::plain_gets::FirstOwner;
use crate::engine::Prefetch;
use crate::engine::direct::Lookup;
use crate::key::Key;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::protocol::fast_path::Batch;
use crate::routing::Place;
use crate::runtime::context::Context;
use crate::runtime::mesh::{Access, Probe};

/// A target for each request of a batch.
#[derive(Default)]
pub(super) struct Targets<'a> {
    all: ArrayVec<Target<'a>, BATCH_COMMANDS_MAX>,
}

/// The key of a request, and the core of this node that owns it.
pub(super) struct Target<'a> {
    pub key: Key<'a>,
    pub place: Place,
    /// `Me` on a standalone node.
    pub first_owner: FirstOwner,
    probe: Option<Probe>,
    /// The key's lookup in the owner's index, if the owner is another core.
    pub lookup: Option<Lookup>,
}

impl<'a> Targets<'a> {
    /// Hashes and routes the keys. Each key's index line loads while the next keys are hashed.
    #[inline(always)]
    pub fn prepare(&mut self, context: &mut Context, batch: &Batch<'a>, database: u8, prefetches: bool) {
        match context.shard.cluster.is_some() {
            true => self.prepare_in::<true>(context, batch, database, prefetches),
            false => self.prepare_in::<false>(context, batch, database, prefetches),
        }
    }

    #[inline(never)]
    fn prepare_in<const IS_RING: bool>(&mut self, context: &mut Context, batch: &Batch<'a>, database: u8, prefetches: bool) {
        let (shard, access, mut prefetch) = (&mut context.shard, &context.mesh.access, Prefetch::default());
        let (prefetches_own, mut has_probes) = (prefetches && batch.len() > 1, false);
        for request in batch {
            let key = Key::named_inline(request.name, database);
            let (place, mut probe) = (shard.route(key.hash), None);
            let first_owner = shard.cluster.as_deref_mut().filter(|_| IS_RING).map_or(FirstOwner::Me, |cluster| {
                cluster.prefetch_key(&key);
                FirstOwner::of(cluster, key.hash)
            });
            match place {
                _ if first_owner != FirstOwner::Me || !key.is_found_undecoded() => {}
                Place::Here if prefetches_own => shard.engine.prefetch_line(&key, &mut prefetch),
                Place::Core(core) if prefetches => (probe, has_probes) = (access.prefetch_line(core, &key), true),
                _ => {}
            }
            self.all.push(Target { key, place, first_owner, probe, lookup: None });
        }
        if has_probes {
            self.all.iter_mut().take(LOOKUPS_AHEAD).for_each(|target| target.look_up(access));
        }
        shard.engine.prefetch_items(&mut prefetch);
    }

    /// Returns the target of a request, and prefetches for a later one. Call it once for each request, in order.
    #[inline(always)]
    pub fn advance(&mut self, index: usize, access: &Access) -> &Target<'a> {
        if let Some(ahead) = self.all.get_mut(index + LOOKUPS_AHEAD) {
            ahead.look_up(access);
        }
        self.get(index)
    }

    /// Returns the target of a request without prefetching, for batches in which no key belongs to another core.
    #[inline(always)]
    pub fn get(&self, index: usize) -> &Target<'a> {
        &self.all[index]
    }
}

impl Target<'_> {
    #[inline(always)]
    fn look_up(&mut self, access: &Access) {
        if let Some(probe) = self.probe {
            self.lookup = access.look_up(probe);
        }
    }
}

/// The prefetch distance: this many requests take longer than a cache miss and its page walk. On a virtual Xeon, 5 cost eight cores
/// about 3 % more CPU time at 100 in flight, and batches of 128 with a rolling prefetch gained nothing.
const LOOKUPS_AHEAD: usize = 10;
