//! Nodes that do not take the items which this node has for them, in an operator's words.
//!
//! Lives here: the question to the cores, and the sentences. Not here: when a transfer is held (`cluster::handoff`).

use std::collections::BTreeSet;

use super::survey::Blocker;
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, Obstacle};
use crate::key::database_of;
use crate::node::control::Cores;

/// The nodes with an obstacle, as any core knows them.
pub(super) fn blockers(cores: &Cores) -> Vec<Blocker> {
    let of_cluster = |cluster: &Cluster| cluster.links.others().filter_map(|node| blocker(cluster, node)).collect::<Vec<_>>();
    let of_cores = cores.ask(move |core| core.context.shard.cluster.as_deref().map(of_cluster));
    let mut seen = BTreeSet::new();
    of_cores.into_iter().flatten().flatten().filter(|blocker| seen.insert(blocker.node.clone())).collect()
}

/// The obstacle of one node, as one core knows it.
pub(super) fn blocker(cluster: &Cluster, node: PeerId) -> Option<Blocker> {
    let (obstacle, view) = (cluster.obstacle(node)?, &cluster.view);
    let me = view.id_of(view.me);
    let (cause, remedy) = match obstacle {
        Obstacle::Memory => {
            (format!("has no room for items of {me} that may not be evicted"), "give it more --memory_size or --flash")
        }
        Obstacle::Disk => (format!("cannot write items of {me} to its disk"), "free or mend that disk"),
        Obstacle::Away => (format!("cannot be reached, and {me} has the only replicas of items for it"), "start it again"),
        Obstacle::Unreadable => {
            let name = database_of(cluster.unreadable_key()).1.escape_ascii();
            let cause = format!("lacks items that {me} cannot read from its --flash file, such as \"{name}\"");
            (cause, "mend that disk, or set or delete these keys")
        }
    };
    let other_remedy = if view.target.is_some() { ", or say 'pbcache ring cancel'" } else { "" };
    Some(Blocker { node: view.id_of(node).to_string(), why: format!("{cause}; {remedy}{other_remedy}") })
}
