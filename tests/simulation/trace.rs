//! The trace of one key, to follow it from replica to replica: `SIMULATION_TRACE=key` with a seed and `--nocapture`.
//!
//! Lives here: what passes between nodes, and what each of them has. Not here: changes and faults, which tell of themselves.

use pbcache::key::Key;
use pbcache::peer::frame::{self, Frame, Horizon};

use super::world::{Connection, World};

impl World {
    /// Prints which copies of the key that `SIMULATION_TRACE` names have changed.
    pub(super) fn trace_copies(&mut self) {
        let Some(key) = self.traced.clone() else { return };
        for node in 0..self.nodes.len() {
            if !self.nodes[node].alive {
                continue;
            }
            let copy = self.nodes[node].cores.iter().find_map(|core| core.engine.peek(&Key::new(key.as_bytes())));
            let copy = copy.map(|copy| (copy.version.bits(), copy.tombstone));
            if self.traced_copies.insert(node, copy) != Some(copy) {
                println!("{} node {node} has {copy:?}", self.now);
            }
        }
    }

    /// Prints an event of a link.
    pub(super) fn trace_link(&self, connection: usize, event: &str) {
        let Connection { from, to, .. } = self.connections[connection];
        if self.traced.is_some() {
            println!("{} link {}.{} -> {}.{} {event}", self.now, from.0, from.1, to.0, to.1);
        }
    }

    /// Prints what passes about the key that `SIMULATION_TRACE` names.
    pub(super) fn trace(&self, source: (usize, u16), target: (usize, u16), frame: &Frame<'_>) {
        let Some(key) = &self.traced else { return };
        let value = frame.value.to_vec();
        let about = frame.meta.windows(key.len()).chain(value.windows(key.len())).any(|part| part == key.as_bytes());
        let horizon = Horizon::at(self.clock(target.0));
        let copy = frame::read_replica(frame.meta, frame.value, horizon)
            .ok()
            .filter(|put| put.replica.key.bytes.ends_with(key.as_bytes()));
        if about
            || matches!(frame.head.kind, frame::Kind::PutDone | frame::Kind::Begin | frame::Kind::Purged | frame::Kind::Fence)
        {
            let copy = copy.map(|put| (put.replica.version, put.replica.tombstone, put.exempt, put.missing));
            let (head, is_done) = (frame.head, frame.head.kind == frame::Kind::PutDone);
            let done = if is_done { frame::PutDone::read(frame.meta, horizon).ok() } else { None };
            let ((from, core), (to, to_core)) = (source, target);
            println!("{} {from}.{core} -> {to}.{to_core} {head:?} {copy:?} {done:?}", self.now);
            if matches!(head.kind, frame::Kind::Begin | frame::Kind::Purged) {
                let mut rest = &value[..];
                let partitions = std::iter::from_fn(|| frame::read_partition(&mut rest, horizon).ok().flatten());
                println!("    {:?}", partitions.collect::<Vec<_>>());
            }
        }
    }
}
