//! The ordered keyspace on the nodes of a simulated ring.
//!
//! Each host lives, pauses and is cut off as its node does, and places the groups by that node's own view. The ring waits for the groups in
//! turn: a node has left only when it has no copy. Hosts keep their own saves, also when their node starts from a backup.
//!
//! Lives here: this coupling, and the judgement at its end. Not here: the ring's changes and faults (`ring::combined`), the laws (`laws`, `histories`).

use pbcache::cluster::view::View;
use pbcache::ordered::{Mistake, Node, Places};

use super::world::{NEVER, Standing, World};
use super::{Plan, histories, laws, plan};
use crate::world::{World as Ring, id};

/// A fault that the ring still has at one look lasts at least so long, in milliseconds: until the next look.
const FAULT_MS: u64 = 20;

pub struct Groups {
    world: World,
    /// By node.
    seen: Vec<Seen>,
}

/// A node as its host last followed it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Seen {
    /// 0 while it is dead.
    incarnation: u64,
    view: u64,
}

impl Groups {
    pub fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let mut world = World::new(Plan { has_disks: true, mistake, ..plan(seed) });
        for (index, host) in world.hosts.iter_mut().enumerate() {
            (host.node, host.standing) = (Node::of(&id(index)), Standing::Outside);
            (host.start_at, host.table_at) = (NEVER, NEVER);
        }
        world.clients.are_busy = true;
        Self { world, seen: Vec::new() }
    }

    /// Runs up to the ring's time, and takes over the state of its nodes.
    pub fn follow(&mut self, ring: &Ring) {
        self.world.run(ring.now.saturating_sub(self.world.now));
        self.seen.resize(ring.nodes.len(), Seen::default());
        for index in 0..ring.nodes.len() {
            self.follow_process(ring, index);
            let (node, until) = (&ring.nodes[index], ring.now + FAULT_MS);
            self.world.hosts[index].paused_until = node.paused_until;
            if node.disks.as_ref().is_some_and(|disks| disks.folder.device.capacity_bytes == 0) {
                self.world.hosts[index].disk.stalled_until = until;
            }
            for other in (0..ring.nodes.len()).filter(|&other| ring.cut[index][other]) {
                self.world.links.wire(index, other).stalled_until = until;
            }
        }
    }

    fn follow_process(&mut self, ring: &Ring, index: usize) {
        let (node, view) = (&ring.nodes[index], view_of(ring, index));
        let seen = Seen { incarnation: if node.alive { node.incarnation } else { 0 }, view: view.id().0 };
        let before = std::mem::replace(&mut self.seen[index], seen);
        if before == seen {
            return;
        }
        if before.incarnation != seen.incarnation {
            self.world.crash(index, if node.alive { 0 } else { NEVER });
        }
        let host = &mut self.world.hosts[index];
        host.places = Places::of_view(view, self.world.plan.copies);
        host.keyspace.iter_mut().for_each(|keyspace| keyspace.set_places(host.places.clone()));
    }

    /// Whether a node may have a copy of a group.
    pub fn holds_any(&self, node: usize) -> bool {
        self.world.hosts[node].keyspace.is_none() || self.world.status(node).groups.iter().any(|group| group.copy.is_some())
    }

    /// The broken laws, once the ring is at rest.
    pub fn judge(mut self, ring: &Ring) -> Vec<String> {
        self.follow(ring);
        let world = &mut self.world;
        world.places = Places::of_view(view_of(ring, ring.members[0]), world.plan.copies);
        ring.members.iter().for_each(|&member| world.hosts[member].standing = Standing::Member);
        laws::heal(world);
        if world.broken.is_empty() {
            laws::take_stock(world);
            histories::judge(&world.clients.records, world.plan.skew_ms, &mut world.broken);
        }
        self.world.broken
    }
}

fn view_of(ring: &Ring, node: usize) -> &View {
    &ring.nodes[node].cores[0].cluster.as_ref().unwrap().view
}
