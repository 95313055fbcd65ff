//! The CPUs of a machine as sysfs shows them, and the best ones for so many cores.
//!
//! ```text
//!   memory node 0            memory node 1, with the network card
//!   | 0  1 | 2  3 |          | 4  5 | 6  7 |          two SMT siblings in each physical core
//!
//!   2 cores: 4 6      3 cores: 0 4 6      5 cores: 0 2 4 5 6
//! ```
//!
//! Siblings share the execution units and the first two caches, so every physical core is used once before any is used twice. Within that
//! rule the cores stay on one memory node, because their queues and segments are shared.
//!
//! Lives here: reading the topology, and the choice. Not here: whether cores are pinned at all (`preflight`), interrupts (`knobs`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Machine;

/// The CPUs that a node may use.
pub(in crate::node::start) struct Topology {
    cpus: Vec<Cpu>,
    /// The memory node of the network cards, if sysfs tells it and they all have the same.
    card_node: Option<usize>,
}

#[derive(Clone, Copy)]
struct Cpu {
    id: usize,
    /// The lowest CPU of its physical core.
    physical_core: usize,
    memory_node: usize,
}

impl Topology {
    /// Reads the places of the CPUs `ids`. A CPU that sysfs does not describe counts as a whole physical core of memory node 0.
    pub fn read(machine: &Machine, ids: impl IntoIterator<Item = usize>) -> Self {
        Self { cpus: ids.into_iter().map(|id| read_cpu(machine, id)).collect(), card_node: read_card_node(machine) }
    }

    /// The CPU of each of `count` cores, in rising order; fewer if there are not so many.
    pub fn choose(&self, count: usize) -> Vec<usize> {
        let home = self.home_node(count);
        let mut cpus = self.cpus.clone();
        cpus.sort_by_cached_key(|cpu| (self.sibling_rank(cpu), Some(cpu.memory_node) != home, cpu.memory_node, cpu.id));
        let mut chosen: Vec<usize> = cpus.iter().take(count).map(|cpu| cpu.id).collect();
        chosen.sort_unstable();
        chosen
    }

    /// The memory node that is filled first: one with `count` physical cores, then the card's, then the largest, then the lowest.
    fn home_node(&self, count: usize) -> Option<usize> {
        let mut cores_by_node = BTreeMap::<usize, usize>::new();
        for cpu in self.cpus.iter().filter(|cpu| self.sibling_rank(cpu) == 0) {
            *cores_by_node.entry(cpu.memory_node).or_default() += 1;
        }
        let merit = |node: &usize| {
            let cores_count = cores_by_node[node];
            (cores_count >= count, Some(*node) == self.card_node, cores_count, Reverse(*node))
        };
        cores_by_node.keys().copied().max_by_key(merit)
    }

    /// The number of usable CPUs below `cpu` in its physical core.
    fn sibling_rank(&self, cpu: &Cpu) -> usize {
        self.cpus.iter().filter(|other| other.physical_core == cpu.physical_core && other.id < cpu.id).count()
    }
}

fn read_cpu(machine: &Machine, id: usize) -> Cpu {
    let folder = format!("/sys/devices/system/cpu/cpu{id}");
    // A list such as `0-1` or `0,64`, lowest first.
    let siblings = machine.read(&format!("{folder}/topology/thread_siblings_list"));
    let physical_core = siblings.and_then(|list| list.split([',', '-']).next()?.parse().ok());
    let memory_node = machine.names(&folder).iter().find_map(|name| name.strip_prefix("node")?.parse().ok());
    Cpu { id, physical_core: physical_core.unwrap_or(id), memory_node: memory_node.unwrap_or(0) }
}

fn read_card_node(machine: &Machine) -> Option<usize> {
    let node_of = |interface: &String| {
        let folder = format!("/sys/class/net/{interface}");
        if machine.read(&format!("{folder}/operstate")).as_deref() == Some("down") {
            return None;
        }
        // For virtio, the device above has the file. It holds -1 where the firmware names no node.
        let node = ["device", "device/.."].iter().find_map(|device| machine.number(&format!("{folder}/{device}/numa_node")));
        usize::try_from(node?).ok()
    };
    let nodes: BTreeSet<usize> = machine.names("/sys/class/net").iter().filter_map(node_of).collect();
    nodes.first().copied().filter(|_| nodes.len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The machine of the picture above, with only these CPUs allowed.
    fn two_sockets(ids: impl IntoIterator<Item = usize>, card_node: Option<usize>) -> Topology {
        let cpus = ids.into_iter().map(|id| Cpu { id, physical_core: id / 2 * 2, memory_node: id / 4 }).collect();
        Topology { cpus, card_node }
    }

    #[test]
    fn whole_physical_cores_come_first_and_those_beside_the_card_before_the_others() {
        let topology = two_sockets(0..8, Some(1));
        assert_eq!(topology.choose(1), [4]);
        assert_eq!(topology.choose(2), [4, 6]);
        assert_eq!(topology.choose(3), [0, 4, 6]);
        assert_eq!(topology.choose(5), [0, 2, 4, 5, 6]);
        assert_eq!(topology.choose(8), [0, 1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(topology.choose(9).len(), 8);
        assert_eq!(two_sockets(0..8, None).choose(2), [0, 2]);
    }

    #[test]
    fn only_allowed_cpus_count() {
        assert_eq!(two_sockets([1, 2, 3], None).choose(2), [1, 2], "CPU 1 has its physical core for itself");
        assert_eq!(two_sockets(0..4, Some(1)).choose(2), [0, 2], "no CPU beside the card is allowed");
        assert_eq!(two_sockets(0..6, Some(1)).choose(1), [4]);
        assert_eq!(two_sockets(0..6, Some(1)).choose(2), [0, 2], "only the other memory node has room for both");
        assert!(two_sockets([], None).choose(1).is_empty());
    }
}
