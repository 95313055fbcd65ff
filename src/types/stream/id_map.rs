//! A map by id, for pending entries: they come at the end, and most go from the front.
//!
//! ```text
//!   chunks   | 1-0 1-1 .. 7-0 | 7-1 .. 9-4 | 12-0 |        at most 64 each; only a sole chunk may be empty
//! ```
//!
//! Unlike a `BTreeMap` it knows its memory, fills its chunks, and keeps a small one when it is empty: reading and acknowledging a few
//! entries allocates nothing.
//!
//! Lives here: the map. Not here: what is pending (`groups`).

use std::collections::VecDeque;

use super::id::Id;
use crate::types::collection::page::heap_bytes;

pub(super) struct IdMap<V> {
    chunks: VecDeque<Chunk<V>>,
    count: usize,
    chunks_bytes: usize,
}

type Chunk<V> = VecDeque<(Id, V)>;

impl<V> Default for IdMap<V> {
    fn default() -> Self {
        Self { chunks: VecDeque::new(), count: 0, chunks_bytes: 0 }
    }
}

impl<V> IdMap<V> {
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn heap_bytes(&self) -> usize {
        self.chunks_bytes + capacity_bytes(&self.chunks)
    }

    pub fn get(&self, id: Id) -> Option<&V> {
        let (chunk, at) = self.locate(id);
        Some(&self.chunks.get(chunk)?[at.ok()?].1)
    }

    pub fn last(&self) -> Option<Id> {
        Some(self.chunks.back()?.back()?.0)
    }

    /// The members from an id on, in order.
    pub fn from(&self, id: Id) -> impl Iterator<Item = (Id, &V)> {
        let (chunk, Ok(at) | Err(at)) = self.locate(id);
        self.chunks.range(chunk..).flatten().skip(at).map(|(id, value)| (*id, value))
    }

    /// Returns the value that the id had.
    pub fn insert(&mut self, id: Id, value: V) -> Option<V> {
        let (mut chunk, mut at) = match self.locate(id) {
            (chunk, Ok(at)) => return Some(std::mem::replace(&mut self.chunks[chunk][at].1, value)),
            (chunk, Err(at)) => (chunk, at),
        };
        if self.chunks.is_empty() {
            self.chunks.push_back(Chunk::new());
        } else if self.chunks[chunk].len() == CHUNK_MAX {
            // At the end the full chunk stays full.
            let middle = if at == CHUNK_MAX { at } else { CHUNK_MAX / 2 };
            let mut behind = Chunk::with_capacity(CHUNK_MAX);
            behind.extend(self.chunks[chunk].drain(middle..));
            self.chunks_bytes += capacity_bytes(&behind);
            self.chunks.insert(chunk + 1, behind);
            if at >= middle {
                (chunk, at) = (chunk + 1, at - middle);
            }
        }
        self.change(chunk, |chunk| chunk.insert(at, (id, value)));
        self.count += 1;
        None
    }

    pub fn remove(&mut self, id: Id) -> Option<V> {
        let (chunk, at) = self.locate(id);
        let (_, value) = self.chunks.get_mut(chunk)?.remove(at.ok()?)?;
        self.count -= 1;
        match self.chunks[chunk].len() {
            0 if self.chunks.len() > 1 => {
                self.chunks_bytes -= self.chunks.remove(chunk).as_ref().map_or(0, capacity_bytes);
                self.chunks.shrink_to(4 * self.chunks.len());
            }
            ..=CHUNK_SPARSE if self.chunks.len() > 1 => self.change(chunk, |chunk| chunk.shrink_to(CHUNK_SPARSE)),
            _ => {}
        }
        Some(value)
    }

    /// Frees some chunks. False if there are none. Between calls it is good for nothing else.
    pub fn shed(&mut self) -> bool {
        let count = self.chunks.len();
        self.chunks.truncate(count.saturating_sub(CHUNKS_SHED));
        count > 0
    }

    /// The chunk in which an id lies or would, and its place there.
    fn locate(&self, id: Id) -> (usize, Result<usize, usize>) {
        let before = self.chunks.partition_point(|chunk| chunk.front().is_some_and(|(first, _)| *first <= id));
        let chunk = before.saturating_sub(1);
        (chunk, self.chunks.get(chunk).map_or(Err(0), |chunk| chunk.binary_search_by_key(&id, |(other, _)| *other)))
    }

    fn change(&mut self, index: usize, change: impl FnOnce(&mut Chunk<V>)) {
        let chunk = &mut self.chunks[index];
        self.chunks_bytes -= capacity_bytes(chunk);
        change(chunk);
        self.chunks_bytes += capacity_bytes(chunk);
    }
}

fn capacity_bytes<T>(deque: &VecDeque<T>) -> usize {
    heap_bytes(deque.capacity() * size_of::<T>())
}

const CHUNK_MAX: usize = 64;
/// A chunk with so few members gives its other places back.
const CHUNK_SPARSE: usize = 8;
/// Chunks that one call of `shed` frees.
const CHUNKS_SHED: usize = 64;
