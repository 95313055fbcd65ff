//! The large form of a stream: one with groups or idempotent producers, or with more than 4 KiB of entries.
//!
//! ```text
//!   a command here ----+
//!   another node's  ---+--> Change --> apply --> head, entries, groups, producers
//!   the log's  --------+
//! ```
//!
//! Every change takes this one way, so copies cannot differ from their original.
//!
//! Lives here: the structure and the effect of changes. Not here: their bytes (`changes`), the way to another node in parts (`parts`).

use std::any::Any;

use super::changes::Change;
use super::entries::Entries;
use super::entry::Entry;
use super::groups::{Groups, Scope};
use super::numbers::{Length, Reader};
use super::packed::{self, Head, Packed};
use super::parts;
use super::producers::Producers;
use crate::call::Large;
use crate::types::collection::page::heap_bytes;

#[derive(Default)]
pub(super) struct Stream {
    pub head: Head,
    pub entries: Entries,
    pub groups: Groups,
    pub producers: Producers,
}

impl Stream {
    /// Of a packed form whose entries have passed the check. Groups and producers end at the first bytes that are none.
    pub fn of(packed: Packed<'_>) -> Self {
        let mut stream = Self { head: packed.head, ..Self::default() };
        packed.run().for_each(|element| stream.entries.push(Entry::read(element)));
        let (mut reader, mut scope) = (Reader(packed.groups), Scope::default());
        while Change::read(&mut reader).and_then(|change| stream.apply_beside_entries(&mut scope, change)).is_some() {}
        stream
    }

    /// Makes a change. `None` if no stream like this one can have made it.
    #[inline]
    pub fn apply<'a>(&mut self, scope: &mut Scope<'a>, change: Change<'a>) -> Option<()> {
        match change {
            Change::Head(head) => self.head = head,
            Change::Add(entry) | Change::Entry(entry) if entry.id <= self.entries.top() => return None,
            Change::Add(entry) => {
                self.head = self.head.with(entry.id);
                self.entries.push(entry);
            }
            Change::Entry(entry) => self.entries.push(entry),
            Change::Erase(id) => {
                self.head.deleted = self.head.deleted.max(id);
                let index = self.entries.rank(id);
                if self.entries.at(index).is_some_and(|entry| entry.id == id) {
                    self.entries.remove(index..index + 1);
                }
            }
            Change::Cut(id) => self.entries.remove(0..id.next().map_or(self.entries.count(), |end| self.entries.rank(end))),
            _ => self.apply_beside_entries(scope, change)?,
        }
        Some(())
    }

    fn apply_beside_entries<'a>(&mut self, scope: &mut Scope<'a>, change: Change<'a>) -> Option<()> {
        self.groups.apply(scope, change).or_else(|| self.producers.apply(change))
    }

    /// Whether it has released entries or idempotent producers, which format 1 cannot hold.
    pub fn needs_format_2(&self) -> bool {
        !self.producers.is_unused() || self.groups.by_name.values().any(|group| !group.released.is_empty())
    }
}

impl Large for Stream {
    fn footprint_bytes(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.entries.heap_bytes() + self.groups.size.heap + self.producers.size().heap
    }

    fn packed_bytes(&self) -> usize {
        let entries_bytes = self.entries.packed_bytes();
        let front_bytes = Length::of(|length| packed::write_front(self.head, self.entries.count(), entries_bytes, length));
        front_bytes + entries_bytes + self.groups.size.packed + self.producers.size().packed
    }

    fn pack(&self, put: &mut dyn FnMut(&[u8])) {
        let mut piece = Vec::new();
        let mut put_long = |piece: &mut Vec<u8>, bytes_min: usize| {
            if piece.len() >= bytes_min {
                put(piece);
                piece.clear();
            }
        };
        packed::write_front(self.head, self.entries.count(), self.entries.packed_bytes(), &mut piece);
        self.entries.each(0, |entry| {
            entry.write(&mut piece);
            put_long(&mut piece, PIECE_BYTES);
            true
        });
        let mut write = |change: Change<'_>| {
            change.write(&mut piece);
            put_long(&mut piece, PIECE_BYTES);
        };
        self.groups.each_change(&mut write);
        self.producers.each_change(write);
        put_long(&mut piece, 1);
    }

    fn shed(&mut self) -> bool {
        self.entries.shed() || self.groups.shed() || self.producers.shed()
    }

    fn goes_in_parts(&self) -> bool {
        true
    }

    fn change(&mut self, changes: &[u8], is_part: bool) -> bool {
        let (mut reader, mut scope) = (Reader(changes), Scope::default());
        while !reader.0.is_empty() {
            let change = match Change::read(&mut reader) {
                // The entry itself comes with a later part, behind those that are still missing.
                Some(Change::Add(entry)) if is_part => Some(Change::Head(self.head.with(entry.id))),
                change => change,
            };
            if change.and_then(|change| self.apply(&mut scope, change)).is_none() {
                return false;
            }
        }
        is_part || self.entries.top() <= self.head.last
    }

    fn show_part(&self, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
        parts::show(self, cursor, bytes, part)
    }

    fn follow(&self, cursor: &mut Vec<u8>, changes: &[u8]) {
        parts::follow(cursor, changes);
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// Bytes of the packed form that are given at once.
const PIECE_BYTES: usize = 4096;
