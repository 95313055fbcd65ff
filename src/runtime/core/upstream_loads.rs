//! Passes a core's read-through loads to the threads of the upstreams, and handles their results.
//!
//! ```text
//!   once a turn:  results <--channel, doorbell-- threads <-- new loads       replies --> own connections, the cluster, other cores
//! ```
//!
//! Loads are sent at the end of a turn, so the misses of one multi-get reach the upstream together.
//!
//! Lives here: this traffic. Not here: the waiting requests (`engine::upstream::loads`), their replies (`shard::upstream`), the
//! threads (`runtime::upstream`).

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender};

use super::Core;
use super::late_replies::Recipient;
use crate::engine::{Fetched, LoadId};
use crate::runtime::context::Context;
use crate::runtime::shared::Shared;
use crate::runtime::upstream::{Load, Refusal};
use crate::shard::{Shard, upstream};

/// A core's channel for the results of its loads.
pub(in crate::runtime) struct Loading {
    sender: Sender<(LoadId, Fetched)>,
    results: Receiver<(LoadId, Fetched)>,
    /// Keys whose values wait for memory.
    unstored: Vec<Box<[u8]>>,
}

impl Loading {
    /// Gives a shard the node's upstream rules. Returns `None` if there are none.
    pub(in crate::runtime) fn begin(shard: &mut Shard, shared: &Shared) -> Option<Box<Self>> {
        shard.engine.load_by(shared.services.upstreams.rules());
        shard
            .engine
            .unsaved()
            .into_iter()
            .for_each(|unsaved| unsaved.set_sources(|rule| shared.services.upstreams.source(rule)));
        shard.engine.has_upstreams().then(|| {
            let (sender, results) = crossbeam_channel::unbounded();
            Box::new(Self { sender, results, unstored: Vec::new() })
        })
    }
}

impl Core {
    /// Handles the results of loads, starts new loads, and answers the waiting requests. Returns whether any was answered.
    #[inline]
    pub(in crate::runtime) fn attend_loads(&mut self) -> bool {
        // A value that is stored in the middle of another core's script would change a key under it.
        let Some(mut loading) = self.loading.take_if(|_| !self.context.shard.engine.is_frozen()) else { return false };
        let any = self.attend(&mut loading);
        self.loading = Some(loading);
        any
    }

    /// Whether `attend_loads` has something to do at once.
    #[inline]
    pub(in crate::runtime) fn has_news_of_loads(&self) -> bool {
        let engine = &self.context.shard.engine;
        self.loading
            .as_ref()
            .is_some_and(|loading| (!loading.results.is_empty() || engine.has_load_news()) && !engine.is_frozen())
    }

    fn attend(&mut self, loading: &mut Loading) -> bool {
        let Context { shard, now, at, mesh, .. } = &mut self.context;
        shard.engine.note_load_answers(|rule| mesh.shared.services.upstreams.answers_count(rule));
        loading.unstored.retain(|key| !upstream::store(shard, key, *now, *at));
        for (id, fetched) in loading.results.try_iter().take(RESULTS_PER_TURN_MAX) {
            loading.unstored.extend(upstream::handle_loaded(shard, id, fetched, *now, *at));
        }
        self.start_loads(loading);
        let mut answers = Vec::new();
        let Context { shard, now, at, mesh, .. } = &mut self.context;
        let may_show_writes = upstream::answer(shard, *now, *at, &mut |asker, output| {
            answers.push((Recipient { core: asker.core, ticket: asker.ticket }, std::mem::take(output)));
        });
        shard.engine.take_load_counts(|rule, counts| mesh.shared.services.upstreams.count_reads(rule, counts));
        let any = !answers.is_empty();
        let position = if may_show_writes { self.unsynced_position() } else { 0 };
        answers.into_iter().for_each(|(recipient, answer)| self.deliver(recipient, answer, position));
        any
    }

    fn start_loads(&mut self, loading: &Loading) {
        let Context { shard, now, at, mesh, protocol, .. } = &mut self.context;
        while let Some((id, rule, key)) = shard.engine.poll_load() {
            // Weak: the node owns the queue in which this waits.
            let (sender, shared, core) = (loading.sender.clone(), Arc::downgrade(&mesh.shared), usize::from(shard.id.0));
            let registry = protocol.registry;
            let load = Load { stale: shard.engine.value_to_revalidate(rule, &key), key };
            let queued = mesh.shared.services.upstreams.load(rule, load, move |result| {
                let fetched = result.map_or(Fetched::Failed, |loaded| upstream::fetched(loaded, registry));
                if let (Ok(()), Some(shared)) = (sender.send((id, fetched)), shared.upgrade()) {
                    shared.cores[core].ring_doorbell();
                }
            });
            if let Err(refusal) = queued {
                let fetched = if refusal == Refusal::Full { Fetched::Shed } else { Fetched::Failed };
                upstream::handle_loaded(shard, id, fetched, *now, *at);
            }
        }
    }
}

/// Most results that one turn handles, because each may copy a value of the largest size.
const RESULTS_PER_TURN_MAX: usize = 64;
