//! Which group has a key, and which nodes host a group.
//!
//! ```text
//!   routing hash --its top 6 bits--> group --the ring's ranking for that number--> | host  host  host | the others
//! ```
//!
//! The first host should lead. With an even number of hosts the last one has a copy and no vote.
//!
//! Lives here: these two functions of the member table. Not here: how a group gets to its hosts (`consensus::membership`), who answers
//! now (`consensus::peers`).

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::view::{View, node_hash};
use crate::placement::{Layout, Member, NodeId, Ring};

/// Groups of the keyspace. Stored data depends on it.
pub const GROUPS_COUNT: u8 = 64;

/// A node of the ring, by the hash of its id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct Node(pub u64);

impl Node {
    /// The node with this id.
    pub fn of(id: &NodeId) -> Self {
        Self(node_hash(id))
    }
}

/// The group of a routing hash.
#[inline]
pub fn group_of(hash: u64) -> u8 {
    (crate::key::slots::without_slot(hash) >> 58) as u8
}

/// The numbers of the groups in a mask.
pub(super) fn groups_in(mask: u64) -> impl Iterator<Item = u8> {
    crate::routing::bits(mask).map(|group| group as u8)
}

/// Where the groups belong under one member table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// All nodes that may have a group: those that leave too.
    pub(super) everyone: BTreeSet<Node>,
    /// By group, best first.
    hosts: Vec<Vec<Node>>,
    /// Equal on nodes that place alike.
    pub(super) digest: u64,
}

impl Places {
    /// With `copies` hosts a group among `members`. Nodes that are `leaving` give their groups away.
    pub fn new(members: &[Member], leaving: &[Member], copies: u8) -> Self {
        let layout = Layout {
            buckets: GROUPS_COUNT.into(),
            redundancy: copies.into(),
            members: members.to_vec(),
            assignments: Vec::new(),
        };
        let Ok(ring) = Ring::new(layout) else { return Self::default() };
        let hosts_of = |group: u8| ring.owners_of(group.into()).iter().map(|host| Node::of(&ring.member(*host).id)).collect();
        let hosts: Vec<Vec<Node>> = (0..GROUPS_COUNT).map(hosts_of).collect();
        let everyone: BTreeSet<Node> = members.iter().chain(leaving).map(|member| Node::of(&member.id)).collect();
        let bytes: Vec<u8> = hosts.iter().flatten().chain(&everyone).flat_map(|node| node.0.to_le_bytes()).collect();
        Self { everyone, hosts, digest: xxh3_64(&bytes) }
    }

    /// By the layout that a ring is on its way to. A node hosts nothing before it has joined, because a join can end at any moment.
    pub fn of_view(view: &View, copies: u8) -> Self {
        let target = view.target.as_ref().map_or(&view.ring, |target| &target.ring);
        let joined = target.members().iter().filter(|member| view.ring.index_of(member.id.as_str()).is_some());
        Self::new(&joined.cloned().collect::<Vec<_>>(), view.ring.members(), copies)
    }

    /// Of a node without a ring.
    pub fn alone(id: &NodeId) -> Self {
        Self::new(&[Member { id: id.clone(), weight: 1, zone: String::new() }], &[], 1)
    }

    /// The nodes that should have a group.
    pub fn hosts(&self, group: u8) -> &[Node] {
        self.hosts.get(usize::from(group)).map_or(&[], Vec::as_slice)
    }

    /// Those that should vote in it: an odd number.
    pub fn voters(&self, group: u8) -> &[Node] {
        let hosts = self.hosts(group);
        &hosts[..hosts.len().saturating_sub(1 - hosts.len() % 2)]
    }
}
