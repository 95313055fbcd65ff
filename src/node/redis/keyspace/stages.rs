//! The stages of a SCAN over a ring, so that it misses no key when a node dies or returns meanwhile.
//!
//! ```text
//!   node 0: its keys     node 1 is down: its keys at node 0, at node 2     node 2: its keys
//! ```
//!
//! A node's keys are those that it ranks first for, whoever is down. Otherwise a dead node's keys would pass to nodes that the scan
//! has left behind.
//!
//! Lives here: the order of the stages, and their numbers in a cursor. Not here: the walk within a node (`keyspace`).

/// The keys of one node, as one node has them. Both are named by their places in the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stage {
    pub owner: usize,
    /// The node that is asked in place of the owner.
    pub heir: Option<usize>,
}

/// The stages of a ring.
#[derive(Clone, Copy)]
pub(super) struct Stages {
    nodes_count: usize,
}

impl Stages {
    /// `None` for a standalone node, and for a ring with more stages than `numbers_count`.
    pub fn of(nodes_count: usize, numbers_count: usize) -> Option<Self> {
        (nodes_count > 1 && nodes_count * (nodes_count + 1) <= numbers_count).then_some(Self { nodes_count })
    }

    /// An owner's own stage has its place as its number, as in the cursors of older releases.
    pub fn number(self, stage: Stage) -> usize {
        stage.owner + self.nodes_count * stage.heir.map_or(0, |heir| heir + 1)
    }

    pub fn stage(self, number: usize) -> Stage {
        Stage { owner: number % self.nodes_count, heir: (number / self.nodes_count).checked_sub(1) }
    }

    /// The first stage for the keys of an owner that is down.
    pub fn without(self, owner: usize) -> Stage {
        Stage { owner, heir: Some(usize::from(owner == 0)) }
    }

    pub fn after(self, Stage { owner, heir }: Stage) -> Option<Stage> {
        match heir.and_then(|heir| (heir + 1..self.nodes_count).find(|&next| next != owner)) {
            None => (owner + 1 < self.nodes_count).then_some(Stage { owner: owner + 1, heir: None }),
            heir => Some(Stage { owner, heir }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_node_that_is_down_are_sought_at_every_other_node() {
        let stages = Stages::of(3, 1024).unwrap();
        for (owner, expected) in [(0, [6, 9, 1].as_slice()), (1, &[4, 10, 2]), (2, &[5, 8])] {
            let walk = std::iter::successors(Some(stages.without(owner)), |&stage| stages.after(stage)).take(3);
            let numbers: Vec<usize> = walk.clone().map(|stage| stages.number(stage)).collect();
            assert_eq!(numbers, expected);
            assert!(numbers.into_iter().map(|number| stages.stage(number)).eq(walk));
        }
    }

    #[test]
    fn a_cursor_has_room_for_31_nodes() {
        assert_eq!([1, 2, 31, 32].map(|count| Stages::of(count, 1024).is_some()), [false, true, true, false]);
    }
}
