//! Keeps the extents of a log in their queues: doubly linked lists, oldest first.
//!
//! Lives here: their order and their bytes. Not here: the content of an extent (`extent`), which queue gives a victim (`eviction`).

use std::sync::Arc;

use slab::Slab;

use super::{Extent, GROUPS_MAX, NONE, Queue, QueueTime, State};
use crate::arena::Arena;

/// All queues.
pub(super) struct Queues {
    ends: [QueueEnds; Queue::ALL.len()],
    segment_bytes: usize,
    /// The present, as `QueueTime::shard_bytes`.
    pub clock_bytes: u64,
    arena: Arc<Arena>,
}

/// One queue of extents.
#[derive(Clone, Copy, Debug)]
struct QueueEnds {
    head: u32,
    tail: u32,
    bytes: usize,
}

impl Queues {
    pub fn new(arena: &Arc<Arena>) -> Self {
        let ends = [QueueEnds { head: NONE, tail: NONE, bytes: 0 }; _];
        Self { ends, segment_bytes: arena.segment_bytes(), clock_bytes: 0, arena: arena.clone() }
    }

    pub fn bytes(&self, queue: Queue) -> usize {
        self.ends[queue as usize].bytes
    }

    /// Notes that a long value in a queue has changed from `before` to `after` bytes.
    pub fn resize(&mut self, queue: Queue, before: usize, after: usize) {
        let ends = &mut self.ends[queue as usize];
        ends.bytes = ends.bytes - before + after;
    }

    /// Puts an extent at the end of a queue.
    pub fn push(&mut self, queue: Queue, id: u32, extents: &mut Slab<Extent>) {
        let bytes = extents[id as usize].footprint_bytes(self.segment_bytes);
        let ends = &mut self.ends[queue as usize];
        let previous = std::mem::replace(&mut ends.tail, id);
        ends.bytes += bytes;
        if previous == NONE {
            ends.head = id;
        } else {
            extents[previous as usize].next = id;
        }
        let extent = &mut extents[id as usize];
        (extent.previous, extent.next, extent.queue) = (previous, NONE, queue);
        self.clock_bytes += bytes as u64;
        extent.queued_at = QueueTime { shard_bytes: self.clock_bytes, node_bytes: self.arena.advance_queue_clock(bytes) };
    }

    /// Takes an extent out of its queue.
    pub fn unlink(&mut self, id: u32, extents: &mut Slab<Extent>) {
        let extent = &extents[id as usize];
        let (previous, next, queue) = (extent.previous, extent.next, extent.queue);
        let bytes = extent.footprint_bytes(self.segment_bytes);
        let ends = &mut self.ends[queue as usize];
        ends.bytes -= bytes;
        if previous == NONE {
            ends.head = next
        } else {
            extents[previous as usize].next = next
        }
        if next == NONE { ends.tail = previous } else { extents[next as usize].previous = previous }
    }

    /// The oldest extent of a queue. Skips open segments, which are still filling slowly, unless all extents are open.
    pub fn oldest(&self, queue: Queue, extents: &Slab<Extent>) -> Option<u32> {
        let head = self.ends[queue as usize].head;
        let mut id = head;
        for _ in 0..=GROUPS_MAX {
            if id == NONE {
                break;
            }
            let extent = &extents[id as usize];
            if extent.state != State::Open {
                return Some(id);
            }
            id = extent.next;
        }
        (head != NONE).then_some(head)
    }

    /// Checks links and sums, and returns how many extents are queued.
    pub fn verify(&self, extents: &Slab<Extent>) -> usize {
        let mut queued = 0;
        for queue in Queue::ALL {
            let (mut id, mut previous, mut bytes) = (self.ends[queue as usize].head, NONE, 0);
            while id != NONE {
                let extent = &extents[id as usize];
                assert_eq!((extent.queue, extent.previous), (queue, previous));
                assert_ne!(extent.state, State::Draining);
                bytes += extent.footprint_bytes(self.segment_bytes);
                queued += 1;
                (previous, id) = (id, extent.next);
            }
            assert_eq!((previous, bytes), (self.ends[queue as usize].tail, self.ends[queue as usize].bytes));
        }
        queued
    }
}
