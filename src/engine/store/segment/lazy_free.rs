//! Frees removed long structures piece by piece, so that no request waits for a whole one.
//!
//! ```text
//!   removed --> | oldest | .. | newest | --shed--> free      until then counted as used and "leaving": nothing is evicted for them
//! ```
//!
//! Lives here: the queue and its accounting in the arena. Not here: when a piece is freed (`eviction::reclaim`,
//! `eviction::maintenance`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::extent::{Content, Extent};
use crate::arena::Arena;
use crate::call::Large;
use crate::engine::Engine;

/// The structures that a shard is freeing.
pub(in crate::engine) struct Leaving {
    arena: Arc<Arena>,
    /// Each with the bytes that are still charged for it.
    structures: VecDeque<(Box<dyn Large>, usize)>,
}

impl Leaving {
    pub fn new(arena: &Arc<Arena>) -> Self {
        Self { arena: arena.clone(), structures: VecDeque::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.structures.is_empty()
    }

    /// Takes a structure for which `bytes` are charged. A short one is freed at once.
    pub fn push(&mut self, large: Box<dyn Large>, bytes: usize) {
        if bytes <= PIECE_BYTES {
            return self.arena.discharge(bytes);
        }
        self.arena.note_leaving(0, bytes);
        self.structures.push_back((large, bytes));
    }

    /// Frees a piece of the oldest structure. False if there is none.
    pub fn shed(&mut self) -> bool {
        let Some((large, bytes)) = self.structures.front_mut() else { return false };
        let has_more = large.shed();
        // The last piece stays charged to the end, so a store that needs the memory also finishes a structure with smaller
        // pieces.
        let freed_bytes = if has_more { PIECE_BYTES.min(bytes.saturating_sub(PIECE_BYTES)) } else { *bytes };
        *bytes -= freed_bytes;
        if !has_more {
            self.structures.pop_front();
        }
        self.arena.discharge(freed_bytes);
        self.arena.note_leaving(freed_bytes, 0);
        true
    }
}

impl Engine {
    /// Takes all long structures out of an engine that is about to be dropped, so that another thread can free them.
    pub(crate) fn take_structures(&mut self) -> Vec<Box<dyn Large>> {
        let structure = |(_, extent): (usize, &mut Extent)| match &mut extent.content {
            Content::Large(large, ..) => large.take(),
            _ => None,
        };
        self.log.extents.iter_mut().filter_map(structure).collect()
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let bytes = self.structures.iter().map(|(_, bytes)| bytes).sum();
        self.arena.discharge(bytes);
        self.arena.note_leaving(bytes, 0);
    }
}

/// Bytes that one `Large::shed` is assumed to free, since a structure does not report them. The built-in types free 128 of their
/// pages.
const PIECE_BYTES: usize = 64 << 10;
