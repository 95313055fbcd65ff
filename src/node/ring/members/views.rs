//! From the member table to the view that the cores route by.
//!
//! Lives here: installing a view, and a standalone node's first one. Not here: a view's contents (`cluster::view`).

use std::sync::Arc;

use super::Members;
use crate::cluster::view::{Entry, Plan, View};
use crate::cluster::{Cluster, ClusterOptions};
use crate::node::ring::clock_steps;
use crate::node::start::preflight;
use crate::routing::ShardId;

/// Gives the cores the view of the table, if it is another one.
pub(super) fn publish(members: &mut Members) {
    let services = &members.cores.shared.services;
    if !services.embedding.is_embedded {
        preflight::allow_links(members.begin.options.cores, services.clients.most(), members.others().count());
    }
    let Some(view) = &members.view else { return begin_ring(members) };
    let next = match view.next_of_table(&members.begin.table) {
        Ok(next) => Arc::new(next),
        Err(error) => return log::error!("the member table is not a valid ring, so the old owners stay: {error}"),
    };
    if next.id() == view.id() && same_nodes(&next, view) {
        return;
    }
    let installed = next.clone();
    members.cores.tell_all(move |core| {
        if let Some(mut turn) = core.context.turn() {
            turn.handle_view(installed.clone());
        }
    });
    set(members, &next);
    members.view = Some(next);
}

/// This node is not alone any more: each core gets its part of a ring.
fn begin_ring(members: &mut Members) {
    // A front node is in no view but its own, and its requests need the cores' part of a ring all the same.
    if members.others().next().is_none() {
        return;
    }
    let plan = Plan::of_table(&members.begin.table, &members.begin.me);
    let own: Vec<Entry> = plan.entries.iter().filter(|entry| entry.id == members.begin.me).cloned().collect();
    let alone = View::new(&own, &members.begin.me, plan.buckets, plan.redundancy);
    let (alone, view) = match alone.and_then(|alone| Ok((Arc::new(alone.next_of_table(&members.begin.table)?), alone))) {
        Ok((view, alone)) => (Arc::new(alone), view),
        Err(error) => return log::error!("the member table is not a valid ring, so the old owners stay: {error}"),
    };
    let (arena, bytes) = &members.begin.arena;
    arena.cede(*bytes);
    let options = ClusterOptions { handoff_rate: members.pace(), ..members.begin.options.clone() };
    let (replication, next) = (members.begin.replication, view.clone());
    let ring_options = members.published.present_options();
    members.cores.tell_all(move |core| {
        let shard = &mut core.context.shard;
        shard.engine.replicate(replication);
        // From the ring of one: what is here is for the others, too.
        let mut cluster = Cluster::new(alone.clone(), ShardId(shard.id.0), options.clone());
        cluster.share_conflicts(core.context.mesh.shared.services.ring.conflicts.clone());
        ring_options.configure(&mut cluster);
        shard.cluster = Some(Box::new(cluster));
        if let Some(mut turn) = core.context.turn() {
            turn.handle_view(next.clone());
        }
    });
    members.cores.shared.services.open_to_nodes();
    set(members, &view);
    clock_steps::watch(&members.cores.shared, &members.published);
    (members.view, members.wants_gossip) = (Some(view), true);
    members.tell_gossip();
}

/// Tells the threads beside the cores.
fn set(members: &Members, view: &Arc<View>) {
    members.published.set(view);
    members.cores.wake_channels();
    members.cores.shared.services.ordered.get().inspect(|ordered| ordered.set_view(view.clone()));
}

/// Whether two views name the same nodes at the same places.
fn same_nodes(a: &View, b: &View) -> bool {
    a.nodes.len() == b.nodes.len() && a.nodes.iter().zip(&b.nodes).all(|(a, b)| a.entry == b.entry)
}
