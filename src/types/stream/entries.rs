//! The entries of a large stream, in pages.
//!
//! ```text
//!   dictionary   base 1700000000000      shape 0: | job | state |      shape 1: | event |
//!   pages        | 0-0, shape 0, 17, done | 0-1, shape 0, 18, done | 250-0, shape 1, drained | ..
//! ```
//!
//! Most entries have the field names of their neighbours, so each list of names, a shape, is kept once. An entry with n fields takes
//! about 7 + n bytes beside its values.
//!
//! Lives here: shapes, and finding entries by id. Not here: pages (`collection::sequence`), the bytes of an entry (`entry`).

use std::cell::Cell;
use std::ops::Range;

use super::entry::{self, ById, Entry};
use super::id::Id;
use crate::arena::deferred::Source;
use crate::call::Protocol;
use crate::types::collection::page::heap_bytes;
use crate::types::collection::sequence::Sequence;

/// Entries by rising id.
#[derive(Default)]
pub(super) struct Entries {
    sequence: Sequence<ById>,
    dictionary: Dictionary,
    top: Id,
    packed_bytes: usize,
}

impl Entries {
    pub fn count(&self) -> usize {
        self.sequence.count()
    }

    /// The id of the last entry; 0-0 without one.
    pub fn top(&self) -> Id {
        self.top
    }

    /// Length of all entries in their packed form.
    pub fn packed_bytes(&self) -> usize {
        self.packed_bytes
    }

    pub fn heap_bytes(&self) -> usize {
        let Dictionary { shapes, names_heap_bytes, .. } = &self.dictionary;
        self.sequence.heap_bytes() + heap_bytes(shapes.capacity() * size_of::<Shape>()) + names_heap_bytes
    }

    /// See `Large::shed`.
    pub fn shed(&mut self) -> bool {
        self.sequence.shed()
    }

    /// How many entries have a lesser id.
    pub fn rank(&self, id: Id) -> usize {
        if id > self.top {
            return self.count();
        }
        let Some(ms) = id.ms.checked_sub(self.dictionary.base) else { return 0 };
        let is_before = |element: &[u8]| entry::split(element).is_some_and(|(other, ..)| other < Id { ms, ..id });
        self.sequence.partition(|least| least.total_cmp(&(ms as f64)), is_before).0
    }

    pub fn at(&self, index: usize) -> Option<Entry<'_>> {
        Some(self.dictionary.read(self.sequence.at(self.sequence.seek(index)?)?))
    }

    /// Shows entries from this index on, for as long as `visit` says so.
    pub fn each<'a>(&'a self, first: usize, mut visit: impl FnMut(Entry<'a>) -> bool) {
        self.sequence.each(first, &mut |element| visit(self.dictionary.read(element)));
    }

    /// The same in the other direction.
    pub fn each_back<'a>(&'a self, first: usize, mut visit: impl FnMut(Entry<'a>) -> bool) {
        self.sequence.each_back(first, &mut |element| visit(self.dictionary.read(element)));
    }

    /// The answer with so many entries from `first` on, if it is too long to be written at once.
    pub fn long_answer(&self, first: usize, count: usize, is_reversed: bool, protocol: Protocol) -> Option<Box<dyn Source>> {
        let (snapshot, dictionary) = (self.sequence.snapshot(first, count, is_reversed)?, self.dictionary.clone());
        Some(snapshot.answer(protocol, move |answer: &mut crate::call::Answer<'_>, element: &[u8]| {
            dictionary.read(element).answer(answer);
        }))
    }

    /// Adds an entry whose id is greater than `top`.
    pub fn push(&mut self, entry: Entry<'_>) {
        if self.count() == 0 {
            self.dictionary.base = entry.id.ms;
        }
        let mut element = ELEMENT.take();
        element.clear();
        let id = Id { ms: entry.id.ms - self.dictionary.base, ..entry.id };
        // A long entry keeps its names, so that its texts go to the page without another copy.
        let is_long = entry.names.is_empty() && entry.texts.len() > super::SPACE_KEPT_BYTES_MAX;
        match if is_long { None } else { self.dictionary.use_shape(entry) } {
            None if is_long => entry::write_front(id, 2 * entry.pairs_count, entry.texts.len(), &mut element),
            Some(shape) => {
                let values_bytes = entry.names.len() + entry.texts.len() - self.dictionary.shapes[shape].names.len();
                entry::write_front(id, 2 * shape + 1, values_bytes, &mut element);
                entry.pairs().for_each(|(_, value)| element.extend_from_slice(value));
            }
            None => Entry { id, ..entry }.write(&mut element),
        }
        self.sequence.push(&[&element, if is_long { entry.texts } else { &[] }]);
        (self.top, self.packed_bytes) = (entry.id, self.packed_bytes + entry.packed_bytes());
        if element.capacity() <= super::SPACE_KEPT_BYTES_MAX {
            ELEMENT.set(element);
        }
    }

    pub fn remove(&mut self, indexes: Range<usize>) {
        let has_top = indexes.end >= self.count();
        let Self { sequence, dictionary, packed_bytes, .. } = self;
        let mut gone = |element: &[u8], _| {
            *packed_bytes -= dictionary.read(element).packed_bytes();
            dictionary.release_shape(element);
        };
        sequence.remove_range(indexes, &mut gone, &mut |_, _, _| {});
        if has_top {
            self.top = self.count().checked_sub(1).and_then(|last| self.at(last)).map_or(Id::MIN, |entry| entry.id);
        }
    }
}

/// The shared data that the entries in pages leave out.
#[derive(Clone, Default)]
struct Dictionary {
    /// No entry has fewer milliseconds.
    base: u64,
    shapes: Vec<Shape>,
    /// The shape of the entry that was added last.
    recent: usize,
    names_heap_bytes: usize,
}

/// The field names of some entries.
#[derive(Clone, Default)]
struct Shape {
    names: Box<[u8]>,
    names_count: usize,
    /// Entries that have it. At 0 its place may go to another shape.
    uses: usize,
}

impl Shape {
    fn fits(&self, entry: Entry<'_>) -> bool {
        self.names_count == entry.pairs_count
            && entry.pairs().try_fold(&self.names[..], |rest, (name, _)| rest.strip_prefix(name)).is_some()
    }
}

impl Dictionary {
    #[inline]
    fn read<'a>(&'a self, element: &'a [u8]) -> Entry<'a> {
        let (id, mark, texts) = entry::split(element).unwrap_or_default();
        let id = Id { ms: self.base + id.ms, ..id };
        match self.shapes.get(mark / 2).filter(|_| mark % 2 == 1) {
            Some(shape) => Entry { id, pairs_count: shape.names_count, names: &shape.names, texts },
            None => Entry { id, pairs_count: mark / 2, names: &[], texts },
        }
    }

    /// Finds or adds the shape of an entry. `None` where the entry has to keep its names.
    fn use_shape(&mut self, entry: Entry<'_>) -> Option<usize> {
        if !self.shapes.get(self.recent).is_some_and(|shape| shape.fits(entry)) {
            self.recent = self.shapes.iter().position(|shape| shape.fits(entry)).or_else(|| self.add_shape(entry))?;
        }
        self.shapes[self.recent].uses += 1;
        Some(self.recent)
    }

    fn add_shape(&mut self, entry: Entry<'_>) -> Option<usize> {
        let index = self.shapes.iter().position(|shape| shape.uses == 0).unwrap_or(self.shapes.len());
        if index == SHAPES_MAX || entry.pairs().map(|(name, _)| name.len()).sum::<usize>() > SHAPE_BYTES_MAX {
            return None;
        }
        self.shapes.resize_with(self.shapes.len().max(index + 1), Shape::default);
        let names: Box<[u8]> = entry.pairs().flat_map(|(name, _)| name).copied().collect();
        self.names_heap_bytes = self.names_heap_bytes + heap_bytes(names.len()) - heap_bytes(self.shapes[index].names.len());
        self.shapes[index] = Shape { names, names_count: entry.pairs_count, uses: 0 };
        Some(index)
    }

    fn release_shape(&mut self, element: &[u8]) {
        if let Some((_, mark, _)) = entry::split(element).filter(|(_, mark, _)| mark % 2 == 1) {
            self.shapes[mark / 2].uses -= 1;
        }
    }
}

thread_local! {
    /// Memory in which an entry gets the form that it has in a page.
    static ELEMENT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// So many have a mark of one byte.
const SHAPES_MAX: usize = 64;
/// Longest names of a shape together. It bounds how much longer an answer is than the pages that it shows.
const SHAPE_BYTES_MAX: usize = 512;
