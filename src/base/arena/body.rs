//! Values outside the log: a [`Body`], which is pinned by whoever reads it, and a view of [`Pages`] that an engine owns.
//!
//! ```text
//!   body:   | chunk 64 KiB | chunk | ... | page 4 KiB | page | ... |       at most 15 pages: half a page is lost on average
//!   pages:  | page | page | ... | page | rest |                            the rest lies elsewhere: nothing is lost
//! ```
//!
//! Units need not be neighbours: any free memory fits any value, so there is nothing to compact.
//!
//! Lives here: leasing, reading, writing. Not here: which item a value belongs to (`engine`), sockets.
//! Unsafe lives here: units are read and written at their addresses.

use std::marker::PhantomData;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::{Arc, Mutex, PoisonError};

use super::deferred::{Deferred, Source};
use super::{Arena, Reservation};

/// A large value in memory of its own: received straight into it, sent straight from it.
///
/// In an `Arc` it is immutable and pinned: whoever still sends it holds it, whatever the engine does to the item meanwhile.
pub struct Body {
    chunks: Vec<u32>,
    pages: Vec<u32>,
    arena: Arc<Arena>,
    length: usize,
    /// In the place of units: a long answer, until its one reader takes it. `length` is an estimate then.
    deferred: Option<Box<Mutex<Option<Deferred>>>>,
    /// The memory for the copies of a long command, which are needed for as long as the command is.
    copies: Option<Box<Reservation>>,
    /// It was leased beyond the limit, so an engine may not simply keep it.
    pub(crate) is_overdraft: bool,
}

impl Body {
    /// Leases room for `length` bytes; `None` when the arena has not enough, and then nothing is kept.
    pub fn lease(arena: &Arc<Arena>, length: usize) -> Option<Self> {
        let (mut chunks, mut pages) = (length / CHUNK_BYTES, (length % CHUNK_BYTES).div_ceil(PAGE_BYTES));
        if pages == PAGES_PER_CHUNK {
            (chunks, pages) = (chunks + 1, 0);
        }
        if !arena.count(chunks * CHUNK_BYTES + pages * PAGE_BYTES) {
            return None;
        }
        // From here on, dropping the value gives all of it back.
        let mut body = Self {
            chunks: Vec::with_capacity(chunks),
            pages: Vec::with_capacity(pages),
            arena: arena.clone(),
            length,
            deferred: None,
            copies: None,
            is_overdraft: false,
        };
        let whole = (0..chunks).all(|_| arena.take(&arena.chunks).map(|index| body.chunks.push(index)).is_some())
            && (0..pages).all(|_| arena.take(&arena.pages).map(|index| body.pages.push(index)).is_some());
        if !whole {
            arena.uncount((chunks - body.chunks.len()) * CHUNK_BYTES + (pages - body.pages.len()) * PAGE_BYTES);
            return None;
        }
        Some(body)
    }

    /// Keeps the reservation for the copies of this request until the request is dropped, and prepares its execution.
    pub(crate) fn keep_for_copies(&mut self, mut copies: Reservation) {
        copies.run(self.length);
        self.copies = Some(Box::new(copies));
    }

    /// Stands for an answer that is still to be written.
    pub(crate) fn defer(arena: &Arc<Arena>, source: Box<dyn Source>) -> Arc<Self> {
        let length = source.expected_bytes();
        let deferred = Some(Box::new(Mutex::new(Some(Deferred::new(arena, Some(source))))));
        Arc::new(Self {
            chunks: Vec::new(),
            pages: Vec::new(),
            arena: arena.clone(),
            length,
            deferred,
            copies: None,
            is_overdraft: false,
        })
    }

    /// Whether it stands for such an answer, and has no slices.
    pub(crate) fn is_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// The answer that it stands for, if it does. A second reader gets a broken one.
    pub(crate) fn take_deferred(&self) -> Option<Deferred> {
        let deferred = self.deferred.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).take();
        Some(deferred.unwrap_or_else(|| Deferred::new(&self.arena, None)))
    }

    /// Has the answer that it stands for pass through another source.
    pub(crate) fn wrap_deferred(&self, wrap: impl FnOnce(Box<dyn Source>) -> Box<dyn Source>) {
        self.change_deferred(|deferred| deferred.wrap(wrap));
    }

    /// Marks the answer that it stands for as one whose reader takes it at once, so that another node need not ask for its pieces.
    pub(crate) fn hurry(&self) {
        self.change_deferred(|deferred| deferred.is_urgent = true);
    }

    fn change_deferred(&self, change: impl FnOnce(&mut Deferred)) {
        if let Some(deferred) = &self.deferred
            && let Some(deferred) = &mut *deferred.lock().unwrap_or_else(PoisonError::into_inner)
        {
            change(deferred);
        }
    }

    /// Makes the value longer by `bytes`, which the caller then writes. Copies less than a chunk, once for each new page. False when the arena
    /// has not enough, and then nothing changed.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        if self.length + bytes > self.footprint_bytes() {
            let chunked = self.chunks.len() * CHUNK_BYTES;
            let Some(mut end) = Self::lease(&self.arena, self.length + bytes - chunked) else { return false };
            self.slices(chunked).enumerate().for_each(|(page, slice)| end.write(page * PAGE_BYTES, slice));
            self.chunks.append(&mut end.chunks);
            // The old pages go back with `end`.
            std::mem::swap(&mut self.pages, &mut end.pages);
        }
        self.length += bytes;
        true
    }

    /// Length of the value in bytes.
    pub fn len(&self) -> usize {
        self.length
    }

    /// Whether the value is empty.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Bytes of memory that it takes.
    pub fn footprint_bytes(&self) -> usize {
        self.chunks.len() * CHUNK_BYTES + self.pages.len() * PAGE_BYTES
    }

    /// The unit that holds the byte at `offset`, from that byte on: where it lies, and how many bytes of the value it holds from there.
    fn piece(&self, offset: usize) -> Option<(NonNull<u8>, usize)> {
        let chunked = self.chunks.len() * CHUNK_BYTES;
        let (pool, units, within, unit_bytes) = match offset < chunked {
            true => (&self.arena.chunks, &self.chunks, offset, CHUNK_BYTES),
            false => (&self.arena.pages, &self.pages, offset - chunked, PAGE_BYTES),
        };
        if offset >= self.length || self.is_deferred() {
            return None;
        }
        let start = within % unit_bytes;
        // SAFETY: `start` lies inside the unit.
        let pointer = unsafe { pool.pointer(units[within / unit_bytes]).add(start) };
        Some((pointer, (unit_bytes - start).min(self.length - offset)))
    }

    /// The value's pieces from `offset` on.
    pub fn slices(&self, mut offset: usize) -> impl Iterator<Item = &[u8]> {
        std::iter::from_fn(move || {
            let (pointer, bytes) = self.piece(offset)?;
            offset += bytes;
            // SAFETY: within a unit that is ours until we are dropped; anonymous memory is always initialised; `&self` keeps
            // writers out.
            Some(unsafe { std::slice::from_raw_parts(pointer.as_ptr(), bytes) })
        })
    }

    /// The pieces of a part of the value, which lies within it.
    pub fn slices_of(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let mut left = range.len();
        self.slices(range.start).map_while(move |slice| {
            let slice = &slice[..slice.len().min(left)];
            left -= slice.len();
            (!slice.is_empty()).then_some(slice)
        })
    }

    /// The piece to receive into at `offset`: up to the end of its unit or of the value. Empty at the end.
    pub fn room(&mut self, offset: usize) -> &mut [u8] {
        match self.piece(offset) {
            // SAFETY: as in `slices`, and `&mut self` makes this the only reference.
            Some((pointer, bytes)) => unsafe { std::slice::from_raw_parts_mut(pointer.as_ptr(), bytes) },
            None => &mut [],
        }
    }

    /// All pieces to receive into, from `offset` on.
    pub(crate) fn rooms(&mut self, mut offset: usize) -> impl Iterator<Item = &mut [u8]> {
        std::iter::from_fn(move || {
            let (pointer, bytes) = self.piece(offset)?;
            offset += bytes;
            // SAFETY: as in `room`; each piece lies in another unit.
            Some(unsafe { std::slice::from_raw_parts_mut(pointer.as_ptr(), bytes) })
        })
    }

    /// Copies `bytes` to `offset`, as far as the value goes.
    pub fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() && offset < self.length {
            let room = self.room(offset);
            let count = room.len().min(bytes.len());
            room[..count].copy_from_slice(&bytes[..count]);
            offset += count;
            bytes = &bytes[count..];
        }
    }

    /// All bytes as one vector, for tests and rare paths.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut bytes = self.slices(0).collect::<Vec<_>>().concat();
        if let Some(mut deferred) = self.take_deferred() {
            deferred.write_available(&mut bytes);
        }
        bytes
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        self.chunks.iter().for_each(|&index| self.arena.chunks.give(index));
        self.pages.iter().for_each(|&index| self.arena.pages.give(index));
        self.arena.uncount(self.footprint_bytes());
        self.arena.trim();
    }
}

/// A value in whole pages, borrowed from the one who leased them. Two words, as a slice is: replies are copied often.
///
/// ```text
///   its bytes:  | length of the value 4 | number of a page 4 | ... | what is behind the last whole page |
/// ```
#[derive(Clone, Copy)]
pub struct Pages<'a> {
    arena: &'a Arena,
    /// The length, the table and the rest.
    start: NonNull<u8>,
    borrowed: PhantomData<&'a [u8]>,
}

impl<'a> Pages<'a> {
    /// The value that `bytes` tell of.
    ///
    /// # Safety
    /// - The pages in the table are leased from `arena`, and nobody gives them back or writes to them during `'a`.
    pub unsafe fn new(arena: &'a Arena, bytes: &'a [u8]) -> Self {
        let pages = Self { arena, start: NonNull::from(bytes).cast(), borrowed: PhantomData };
        assert!(bytes.len() >= PAGES_HEAD_BYTES && bytes.len() == pages_bytes(pages.len()));
        pages
    }

    /// Length of the value in bytes.
    pub fn len(&self) -> usize {
        // SAFETY: there are at least `PAGES_HEAD_BYTES` (asserted in `new`).
        u32::from_le_bytes(unsafe { self.start.cast::<[u8; PAGES_HEAD_BYTES]>().read_unaligned() }) as usize
    }

    /// Whether the value is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The table and the rest.
    fn parts(self) -> (&'a [u8], &'a [u8]) {
        let length = self.len();
        // SAFETY: the bytes that `new` was given, which are borrowed for `'a`.
        let bytes = unsafe { std::slice::from_raw_parts(self.start.as_ptr(), pages_bytes(length)) };
        bytes[PAGES_HEAD_BYTES..].split_at(length / PAGE_BYTES * PAGE_NUMBER_BYTES)
    }

    /// Numbers of the pages.
    pub fn numbers(&self) -> impl Iterator<Item = u32> + use<'a> {
        page_numbers(self.parts().0)
    }

    /// The value's pieces.
    pub fn slices(self) -> impl Iterator<Item = &'a [u8]> {
        let pages = self.numbers().map(move |page| {
            // SAFETY: the page is leased and nobody writes to it (promised to `new`), and memory of the arena is always initialised.
            unsafe { std::slice::from_raw_parts(self.arena.pages.pointer(page).as_ptr(), PAGE_BYTES) }
        });
        pages.chain(std::iter::once(self.parts().1))
    }
}

/// Bytes that stand for a value of this length in pages: its length, the numbers of its whole pages, and what is behind them.
pub const fn pages_bytes(value_bytes: usize) -> usize {
    PAGES_HEAD_BYTES + value_bytes / PAGE_BYTES * PAGE_NUMBER_BYTES + value_bytes % PAGE_BYTES
}

/// The numbers in a table of pages.
pub fn page_numbers(table: &[u8]) -> impl Iterator<Item = u32> {
    table.as_chunks::<PAGE_NUMBER_BYTES>().0.iter().map(|number| u32::from_le_bytes(*number))
}

/// Bytes of a page.
pub const PAGE_BYTES: usize = 4 << 10;
/// Bytes of a page's number in a table.
pub const PAGE_NUMBER_BYTES: usize = 4;
/// Bytes of the length in front of a table.
pub const PAGES_HEAD_BYTES: usize = 4;
/// Bytes of a chunk.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
const PAGES_PER_CHUNK: usize = CHUNK_BYTES / PAGE_BYTES;
