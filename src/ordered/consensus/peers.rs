//! Tracks each node by its *beacons* (periodic status messages), and buffers the output to it. This node counts as a peer too.
//!
//! Lives here: links, beacons, which node has a voter, which node leads a group. Not here: where groups belong (`places`),
//! sockets (`runtime`).

use std::collections::BTreeMap;

use super::wire::{Beacon, Message, Reign};
use crate::ordered::places::{GROUPS_COUNT, Node, groups_in};
use crate::time::Monotonic;

pub(in crate::ordered) struct Peers {
    /// The nodes that have a link.
    linked: BTreeMap<Node, Peer>,
    /// The node of each voter that has sent a beacon, including voters of earlier runs, and the time of that beacon.
    voters: BTreeMap<u64, (Node, Monotonic)>,
    /// By group, the node that most recently began to serve it.
    leaders: [Option<Node>; GROUPS_COUNT as usize],
    /// By group, the last leader whose reply was accepted.
    reigns: [Reign; GROUPS_COUNT as usize],
    /// Groups that have served requests, as far as any node has reported.
    pub founded: u64,
}

#[derive(Default)]
struct Peer {
    output: Vec<u8>,
    beacon: Option<Beacon>,
    heard_at: Monotonic,
    linked_at: Monotonic,
}

impl Peers {
    pub fn new() -> Self {
        let (leaders, reigns) = ([None; GROUPS_COUNT as usize], [Reign::default(); GROUPS_COUNT as usize]);
        Self { linked: BTreeMap::new(), voters: BTreeMap::new(), leaders, reigns, founded: 0 }
    }

    /// Handles a new or lost link. Returns the groups whose leader has changed.
    pub fn handle_link(&mut self, node: Node, is_up: bool, at: Monotonic) -> u64 {
        let served = self.linked.remove(&node).and_then(|peer| peer.beacon).map_or(0, |beacon| beacon.served);
        if is_up {
            self.linked.insert(node, Peer { linked_at: at, ..Peer::default() });
        }
        self.replace_leader(node, served)
    }

    /// Returns the groups whose leader has changed.
    pub fn handle_beacon(&mut self, node: Node, beacon: Beacon, at: Monotonic) -> u64 {
        let Some(peer) = self.linked.get_mut(&node) else { return 0 };
        let before = peer.beacon.replace(beacon).map_or(0, |beacon| beacon.served);
        peer.heard_at = at;
        self.founded |= beacon.founded;
        self.voters.insert(beacon.voter, (node, at));
        if self.voters.len() > VOTERS_MAX {
            let oldest = self.voters.iter().min_by_key(|(_, (_, at))| *at).map(|(voter, _)| *voter);
            oldest.and_then(|voter| self.voters.remove(&voter));
        }
        // A former leader may have been the last to claim the group, and then gone silent.
        let has_no_voice = |group: &u8| self.leader(*group).is_none_or(|leader| self.beacon(leader, at).is_none());
        let begun =
            groups_in(beacon.served & before).filter(has_no_voice).fold(beacon.served & !before, |all, group| all | 1 << group);
        groups_in(begun).for_each(|group| self.leaders[usize::from(group)] = Some(node));
        begun | self.replace_leader(node, before & !beacon.served)
    }

    fn replace_leader(&mut self, node: Node, groups: u64) -> u64 {
        let mut changed = 0;
        for group in groups_in(groups) {
            if self.leader(group) == Some(node) {
                let serves = |peer: &Peer| peer.beacon.is_some_and(|beacon| beacon.served >> group & 1 != 0);
                let others = self.linked.iter().filter(|(_, peer)| serves(peer));
                self.leaders[usize::from(group)] = others.max_by_key(|(_, peer)| peer.heard_at).map(|(node, _)| *node);
                changed |= 1 << group;
            }
        }
        changed
    }

    /// Whether to accept a reply. Returns false after a reply of a later leader: the second of two reads on a connection must
    /// not return the older value.
    pub fn takes_answer(&mut self, group: u8, reign: Reign) -> bool {
        let last = &mut self.reigns[usize::from(group)];
        let is_late = reign.lineage == last.lineage && reign.term < last.term;
        *last = if is_late { *last } else { reign };
        !is_late
    }

    pub fn leader(&self, group: u8) -> Option<Node> {
        self.leaders[usize::from(group)]
    }

    /// Returns the last beacon of a node, unless it is too old.
    pub fn beacon(&self, node: Node, at: Monotonic) -> Option<&Beacon> {
        self.linked.get(&node).filter(|peer| at < peer.heard_at + SILENCE_MS)?.beacon.as_ref()
    }

    /// Returns the voter of a node that responds and may host groups.
    pub fn voter_of(&self, node: Node, at: Monotonic) -> Option<u64> {
        self.beacon(node, at).filter(|beacon| !beacon.is_halted).map(|beacon| beacon.voter)
    }

    pub fn node_of(&self, voter: u64) -> Option<Node> {
        self.voters.get(&voter).map(|(node, _)| *node)
    }

    /// Returns the time at which the link to a node was made.
    pub fn linked_at(&self, node: Node) -> Monotonic {
        self.linked.get(&node).map_or(Monotonic::NEVER, |peer| peer.linked_at)
    }

    /// Queues a message for a node. Returns false, and sends nothing, if there is no link.
    pub fn send(&mut self, node: Node, group: u8, message: &Message<'_>) -> bool {
        self.linked.get_mut(&node).map(|peer| message.write(group, &mut peer.output)).is_some()
    }

    pub fn send_to_all(&mut self, group: u8, message: &Message<'_>) {
        self.linked.values_mut().for_each(|peer| message.write(group, &mut peer.output));
    }

    pub fn output(&mut self, node: Node) -> Option<&mut Vec<u8>> {
        self.linked.get_mut(&node).map(|peer| &mut peer.output)
    }

    pub fn outputs(&mut self) -> impl Iterator<Item = (Node, &mut Vec<u8>)> {
        self.linked.iter_mut().map(|(node, peer)| (*node, &mut peer.output))
    }
}

/// A node counts as unresponsive after this long without a beacon, in milliseconds.
const SILENCE_MS: u64 = 500;
/// The most voters whose node is remembered.
const VOTERS_MAX: usize = 4096;
