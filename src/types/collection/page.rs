//! A page: elements one behind another in memory of its own, with room at either end.
//!
//! ```text
//!   |   front   | element | element | .. | element |   back   |
//!               ^ start                            ^ end
//! ```
//!
//! Adding or removing at an end moves nothing; in the middle, the shorter side moves. A page that is full grows by a quarter, at
//! the end where something was added, so that a byte is copied a few times only while a page fills.
//!
//! Lives here: bytes of a page, pages by number, what both take. Not here: what an element is (`run`), which page has it (`table`, `sequence`).
//! Unsafe lives here: a chunk that no snapshot shares is changed without the locked instruction that `Arc::make_mut` costs.

use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, Weak};

use crate::arena::prefetch;
use crate::call::copy_pieces;

/// Pages whose places are allocated together.
const CHUNK_PAGES: usize = 128;

/// The memory that the system's allocator uses for a block: a head of 8 bytes, rounded up to 16.
#[inline]
pub const fn heap_bytes(size: usize) -> usize {
    if size == 0 {
        0
    } else if size < 24 {
        32
    } else {
        (size + 8).next_multiple_of(16)
    }
}

/// Elements in memory of their own.
#[derive(Clone, Default)]
pub struct Page {
    space: Box<[u8]>,
    /// The room in front stays below 4 GiB, so that a page takes 32 bytes. A few long elements may exceed that length.
    start: u32,
    end: usize,
    /// How many elements.
    pub count: u32,
}

/// Most spare bytes of a page. They count against the limit of a collection, which one element may nearly reach.
const SPARE_BYTES_MAX: usize = 16 << 10;
/// Length of most pages that are full: up to it there is a quarter more room than is needed, and no more when it is near.
const FULL_BYTES: usize = 2048;

/// Most room in front of the elements, in bytes.
const FRONT_BYTES_MAX: usize = u32::MAX as usize;

/// A longer page has long elements, whose bytes a search skips.
const FETCHED_BYTES_MAX: usize = 1024;

/// Asks the cache for the lines of a slice.
#[inline(always)]
pub(super) fn prefetch_all<T>(items: &[T]) {
    for line in 0..size_of_val(items).div_ceil(64) {
        prefetch(items.as_ptr().cast::<u8>().wrapping_add(64 * line));
    }
}

/// Capacity of a page for so many bytes, and what the allocator adds anyway.
#[inline]
fn capacity_for(bytes: usize) -> usize {
    let wanted =
        if bytes <= FULL_BYTES { (bytes + bytes / 4).clamp(1, FULL_BYTES) } else { bytes + (bytes / 8).min(SPARE_BYTES_MAX) };
    heap_bytes(wanted) - 8
}

impl Page {
    /// One with these elements.
    pub fn new(elements: &[u8], count: u32) -> Self {
        Self::within(vec![0; capacity_for(elements.len())].into(), 0, elements, count)
    }

    /// One without elements, and with room for so many bytes.
    pub fn with_room(bytes: usize) -> Self {
        Self { space: vec![0; capacity_for(bytes)].into(), ..Self::default() }
    }

    /// One with these elements in memory that is there already, so many bytes behind its start. It must have room for them.
    pub fn within(mut space: Box<[u8]>, start: usize, elements: &[u8], count: u32) -> Self {
        let end = start + elements.len();
        space[start..end].copy_from_slice(elements);
        Self { space, start: start as u32, end, count }
    }

    /// Its elements.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.space[self.start as usize..self.end]
    }

    /// The same, to be changed within their lengths.
    #[inline]
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.space[self.start as usize..self.end]
    }

    /// Its elements, for a search. The cache fetches their lines side by side; the search alone would wait for one after the other.
    #[inline]
    pub(super) fn fetch(&self) -> &[u8] {
        let bytes = self.bytes();
        prefetch_all(&bytes[..bytes.len().min(FETCHED_BYTES_MAX)]);
        bytes
    }

    /// Length of its elements.
    #[inline]
    pub fn length(&self) -> usize {
        self.end - self.start as usize
    }

    /// The page's heap memory, without the struct itself.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        heap_bytes(self.space.len())
    }

    /// Its memory, without what was in it.
    pub fn into_space(self) -> Box<[u8]> {
        self.space
    }

    /// Puts something in front of all elements, which is no element, and gives both: the length in front of a packed form.
    pub fn with_head(&mut self, head: &[u8]) -> &[u8] {
        if (self.start as usize) < head.len() {
            self.renew(head.len(), true);
        }
        let start = self.start as usize - head.len();
        self.space[start..][..head.len()].copy_from_slice(head);
        &self.space[start..self.end]
    }

    /// Moves all elements to other memory, with room for so many bytes more at one end.
    fn renew(&mut self, more: usize, in_front: bool) {
        let capacity = capacity_for(self.length() + more);
        let start = if in_front { (capacity - self.length()).min(FRONT_BYTES_MAX) } else { 0 };
        *self = Self::within(vec![0; capacity].into(), start, self.bytes(), self.count);
    }

    /// Writes pieces in the place of `removed` bytes at `at`. The count is the caller's.
    pub fn splice(&mut self, at: usize, removed: usize, pieces: &[&[u8]]) {
        let added: usize = pieces.iter().map(|piece| piece.len()).sum();
        let (length, is_first_half) = (self.length(), 2 * at < self.length());
        if added > removed {
            let more = added - removed;
            let (front, back) = (self.start as usize, self.space.len() - self.end);
            if front.max(back) < more {
                self.renew(more, is_first_half);
            }
        }
        let (start, end) = (self.start as usize, self.end);
        let (front, back) = (start, self.space.len() - end);
        let more = added.saturating_sub(removed);
        // The side that is shorter moves, if there is room for it.
        let may_move_front = front >= more && front + removed - added <= FRONT_BYTES_MAX;
        if added != removed && ((is_first_half && may_move_front) || back < more) {
            let new_start = start + removed - added;
            self.space.copy_within(start..start + at, new_start);
            self.start = new_start as u32;
        } else if added != removed {
            let new_end = end + added - removed;
            self.space.copy_within(start + at + removed..end, start + at + added);
            self.end = new_end;
        }
        debug_assert_eq!(self.length(), length + added - removed);
        copy_pieces(pieces, &mut self.space[self.start as usize + at..]);
    }

    /// Adds the elements of another page behind its own.
    pub fn append(&mut self, other: &Self) {
        self.splice(self.length(), 0, &[other.bytes()]);
        self.count += other.count;
    }

    /// Takes the elements from `at` on away, `count` of them, to a page of their own.
    pub fn split_off(&mut self, at: usize, count: u32) -> Self {
        let rest = Self::new(&self.bytes()[at..], count);
        self.splice(at, rest.length(), &[]);
        self.count -= count;
        self.fit();
        rest
    }

    /// Gives memory back if more than half of it is idle.
    #[inline]
    pub fn fit(&mut self) {
        if self.space.len() > 2 * capacity_for(self.length()) {
            self.renew(0, false);
        }
    }
}

/// Pages by number. Growing moves few of their places at a time, however many there are.
#[derive(Default)]
pub struct Pages {
    chunks: Vec<Chunk>,
    count: usize,
    heap_bytes: usize,
}

impl Pages {
    /// How many there are.
    #[inline]
    pub fn count(&self) -> usize {
        self.count
    }

    /// The heap memory of all pages.
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes + heap_bytes(self.chunks.capacity() * size_of::<Chunk>())
    }

    /// The page with this number, which is there.
    #[inline]
    pub fn get(&self, number: usize) -> &Page {
        &self.chunks[number / CHUNK_PAGES][number % CHUNK_PAGES]
    }

    /// Changes a page.
    #[inline]
    pub fn change<R>(&mut self, number: usize, change: impl FnOnce(&mut Page) -> R) -> R {
        let page = &mut unshare(&mut self.chunks[number / CHUNK_PAGES])[number % CHUNK_PAGES];
        let before = page.heap_bytes();
        let result = change(page);
        self.heap_bytes = self.heap_bytes + page.heap_bytes() - before;
        result
    }

    /// Adds a page behind all others. Its number is what was the count.
    pub fn push(&mut self, page: Page) {
        let place = self.count % CHUNK_PAGES;
        if place == 0 {
            self.chunks.push(Arc::new([Page::default(), Page::default()]));
            self.heap_bytes += chunk_bytes(2);
        }
        let chunk = &mut self.chunks[self.count / CHUNK_PAGES];
        if place == chunk.len() {
            let more = (0..(place / 2).clamp(2, CHUNK_PAGES - place)).map(|_| Page::default());
            *chunk = unshare(chunk).iter_mut().map(std::mem::take).chain(more).collect();
            self.heap_bytes += chunk_bytes(chunk.len()) - chunk_bytes(place);
        }
        self.change(self.count, |empty| *empty = page);
        self.count += 1;
    }

    /// Takes the last page away.
    pub fn pop(&mut self) -> Option<Page> {
        self.count = self.count.checked_sub(1)?;
        let page = self.change(self.count, std::mem::take);
        if self.count.is_multiple_of(CHUNK_PAGES) {
            self.heap_bytes -= chunk_bytes(self.chunks.pop()?.len());
        }
        Some(page)
    }

    /// The pages as they are now, whatever changes later. Copies none of them.
    pub(super) fn freeze(&self) -> Frozen {
        let chunks = self.chunks.iter().map(|chunk| (chunk.clone(), Arc::downgrade(chunk))).collect();
        Frozen { chunks, chunk_bytes: self.heap_bytes / self.chunks.len().max(1) }
    }

    /// Frees some pages, without regard to what is in them. False if there are none. Between calls it is good for nothing else.
    pub fn shed(&mut self) -> bool {
        self.chunks.pop().is_some()
    }

    /// Recounts the value that `heap_bytes` must have.
    #[cfg(test)]
    pub fn counted_heap_bytes(&self) -> usize {
        let chunk_bytes = |chunk: &Chunk| chunk_bytes(chunk.len()) + chunk.iter().map(Page::heap_bytes).sum::<usize>();
        heap_bytes(self.chunks.capacity() * size_of::<Chunk>()) + self.chunks.iter().map(chunk_bytes).sum::<usize>()
    }
}

/// Places of pages; those behind the last page are empty. Shared with snapshots, and copied when it changes meanwhile.
type Chunk = Arc<[Page]>;

/// The memory of a chunk with its two counts, without the elements.
const fn chunk_bytes(places: usize) -> usize {
    heap_bytes(2 * size_of::<usize>() + places * size_of::<Page>())
}

#[inline]
fn unshare(chunk: &mut Chunk) -> &mut [Page] {
    if Arc::strong_count(chunk) > 1 {
        copy(chunk);
    }
    fence(Ordering::Acquire);
    // SAFETY: this is the only strong reference, borrowed mutably, and no weak one is ever upgraded. The fence pairs with the release by
    // which the last snapshot let go, so its reads are over.
    unsafe { &mut *Arc::as_ptr(chunk).cast_mut() }
}

#[cold]
fn copy(chunk: &mut Chunk) {
    *chunk = chunk.iter().cloned().collect();
}

/// Pages as they were at one moment.
pub(super) struct Frozen {
    /// The weak references count the snapshots: one strong reference more means that the collection still has the chunk.
    chunks: Vec<(Chunk, Weak<[Page]>)>,
    /// The average memory of a chunk with its elements.
    chunk_bytes: usize,
}

impl Frozen {
    /// The page with this number, which was there.
    pub(super) fn get(&self, number: usize) -> &Page {
        &self.chunks[number / CHUNK_PAGES].0[number % CHUNK_PAGES]
    }

    /// Its share of the chunks that only snapshots keep alive, and its list of them.
    pub(super) fn held_bytes(&self) -> usize {
        let left_behind = self.chunks.iter().filter(|(chunk, _)| Arc::strong_count(chunk) <= Arc::weak_count(chunk));
        size_of_val(&self.chunks[..]) + left_behind.map(|(chunk, _)| self.chunk_bytes / Arc::strong_count(chunk)).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the reader is on another core")]
    fn frozen_pages_stay_while_another_thread_changes_and_drops_the_live_ones() {
        let (mut pages, count) = (Pages::default(), CHUNK_PAGES + 3);
        (0..count).for_each(|number| pages.push(Page::new(&[number as u8], 1)));
        let (read, kept) = (pages.freeze(), pages.freeze());
        let (shared_bytes, all_bytes) = (kept.held_bytes(), pages.heap_bytes);
        let reader = std::thread::spawn(move || (0..count).all(|number| read.get(number).bytes() == [number as u8]));
        (0..count).for_each(|number| pages.change(number, |page| page.splice(0, 1, &[b"new"])));
        while pages.pop().is_some() {}
        assert!(reader.join().unwrap());
        assert_eq!((kept.get(7).bytes(), kept.held_bytes() - shared_bytes), (&[7][..], all_bytes));
    }

    #[test]
    fn pages_are_what_a_vector_would_be() {
        let mut random = Random(3);
        let (mut page, mut model) = (Page::default(), Vec::new());
        for step in 0..50_000 {
            let at = match random.below(4) {
                0 => 0,
                1 => model.len(),
                _ => random.below(model.len() + 1),
            };
            let removed = random.below((model.len() - at).min(30) + 1);
            let added = vec![step as u8; random.below(if model.len() > 1000 { 10 } else { 30 })];
            page.splice(at, removed, &[&added, b"x"]);
            model.splice(at..at + removed, added.into_iter().chain(*b"x"));
            assert_eq!(page.bytes(), model);
            if random.below(50) == 0 {
                page.fit();
                assert!(page.space.len() <= 2 * capacity_for(model.len()) && page.bytes() == model);
                assert_eq!(page.with_head(b"head"), [b"head", &model[..]].concat());
            }
        }
    }

    /// The zeroes are never touched, so the test takes no memory.
    #[test]
    fn a_page_of_long_elements_may_exceed_4_gib() {
        let long_bytes = 9 << 29;
        let mut page = Page { space: vec![0; long_bytes + 16].into(), start: 0, end: long_bytes, count: 1 };
        page.splice(long_bytes, 0, &[b"last"]);
        assert_eq!((page.length(), &page.bytes()[long_bytes..]), (long_bytes + 4, &b"last"[..]));
        page.splice(0, long_bytes, &[]);
        assert_eq!(page.bytes(), b"last");
    }
}
