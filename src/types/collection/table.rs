//! A table of pages: the elements of a large hash or set, found by their hash.
//!
//! ```text
//!   hash  .. 0 1 1 0 1        pages  0  1  2  3 | 4  5                  6 pages: page 0 and 1 have been split, 2 and 3 not yet
//!            bits of the page               ^ next to be split
//!
//!   hash, bits in reverse:  0 ------- page 0 -------|-- page 4 --|-- page 2 --------| ..       a cursor is a place on this line
//! ```
//!
//! Whenever the pages have become long on average, one more is added, which takes half of the elements of one other; and the reverse. So no
//! call does more than that, however many elements there are. Every page has a range of the reversed hashes; a split halves it. A cursor is
//! the end of a range: what was there all the time is met by it whatever has been split or merged since.
//!
//! A few short elements stay in one page, in the order of their insertion: Redis keeps that order, and programs rely on it.
//!
//! Lives here: pages by hash. Not here: pages themselves (`page`), what an element is (`run`).
//! The table follows W. Litwin, *Linear hashing* (VLDB 1980); the cursor is that of Redis' `SCAN`, by Pieter Noordhuis.

use std::marker::PhantomData;

use super::page::{Page, Pages};
use super::run::{Layout, Members, Run, fits_listpack};
use super::snapshot::{self, Snapshot};
use crate::call::Random;

old_paths!(types::collection::table);

/// Long elements have pages of a few.
const PAGE_ELEMENTS_MIN: usize = 2;
/// Bits of a cursor: some clients keep it as a fraction.
const CURSOR_BITS: u32 = 48;
/// Tries for a random element before any will do.
const TRIES_MAX: usize = 500;

/// Where an element lies.
#[derive(Clone, Copy, Debug)]
pub struct Address {
    page: usize,
    at: usize,
    length: usize,
}

/// Elements by their hash.
pub struct Table<L> {
    pages: Pages,
    count: usize,
    bytes: usize,
    /// No page has more elements; and none of those that were split or written since all were split the last time.
    widest: [u32; 2],
    layout: PhantomData<L>,
}

impl<L: Layout> Default for Table<L> {
    fn default() -> Self {
        let mut pages = Pages::default();
        pages.push(Page::default());
        Self { pages, count: 0, bytes: 0, widest: [0; 2], layout: PhantomData }
    }
}

impl<L: Layout> Table<L> {
    /// One with pages for so many elements of this length together, so that none is split while it fills.
    pub fn with_room(count: usize, bytes: usize) -> Self {
        let pages = (bytes / L::PAGE_BYTES).min(count / PAGE_ELEMENTS_MIN).max(1);
        let mut table = Self { pages: Pages::default(), count: 0, bytes: 0, widest: [0; 2], layout: PhantomData };
        (0..pages).for_each(|_| table.pages.push(Page::with_room(bytes / pages)));
        table
    }

    /// How many elements.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Length of all elements.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The table's heap memory, without the struct itself.
    pub fn heap_bytes(&self) -> usize {
        self.pages.heap_bytes()
    }

    /// The page for a hash, if there are so many.
    #[inline]
    fn page_of(hash: u64, pages: usize) -> usize {
        let mask = pages.next_power_of_two() as u64 - 1;
        let page = (hash & mask) as usize;
        if page < pages { page } else { (hash & (mask >> 1)) as usize }
    }

    /// Finds an element by its hash and its looks.
    #[inline]
    pub fn find(&self, hash: u64, is_it: impl Fn(&[u8]) -> bool) -> Option<Address> {
        let page = Self::page_of(hash, self.pages.count());
        let bytes = self.pages.get(page).bytes();
        let mut at = 0;
        while let Some(length) = L::length(&bytes[at..]) {
            if is_it(&bytes[at..at + length]) {
                return Some(Address { page, at, length });
            }
            at += length;
        }
        None
    }

    /// The elements among which those with this hash lie.
    #[inline]
    pub(crate) fn page(&self, hash: u64) -> &[u8] {
        self.pages.get(Self::page_of(hash, self.pages.count())).fetch()
    }

    /// Changes these elements, but neither their lengths nor their hashes.
    #[inline]
    pub(crate) fn change_page(&mut self, hash: u64, change: impl FnOnce(&mut [u8])) {
        self.pages.change(Self::page_of(hash, self.pages.count()), |page| change(page.bytes_mut()));
    }

    /// The element at a place.
    #[inline]
    pub fn at(&self, place: Address) -> &[u8] {
        &self.pages.get(place.page).bytes()[place.at..][..place.length]
    }

    /// Adds an element that is not there.
    pub fn insert(&mut self, hash: u64, pieces: &[&[u8]]) {
        let page = Self::page_of(hash, self.pages.count());
        let (added, count) = self.pages.change(page, |page| {
            let before = page.length();
            page.splice(before, 0, pieces);
            page.count += 1;
            (page.length() - before, page.count)
        });
        self.widest = self.widest.map(|widest| widest.max(count));
        self.count += 1;
        self.bytes += added;
        if self.pages.count() == 1 {
            self.spread();
        } else if self.is_crowded() {
            self.split();
        }
    }

    fn is_crowded(&self) -> bool {
        self.bytes > self.pages.count() * L::PAGE_BYTES && self.count > PAGE_ELEMENTS_MIN * self.pages.count()
    }

    /// Whether so many elements are few and short enough to stay in one page.
    pub(super) fn keeps_order(elements: &[u8], count: usize) -> bool {
        count <= L::ORDERED_COUNT_MAX && Run::<Members>::new(elements).all(fits_listpack)
    }

    /// Splits the only page as often as its elements need, unless they keep their order.
    fn spread(&mut self) {
        if self.is_crowded() && !Self::keeps_order(self.pages.get(0).bytes(), self.count) {
            while self.is_crowded() {
                self.split();
            }
        }
    }

    /// Writes another element with the same hash in the place of one.
    pub fn replace(&mut self, place: Address, pieces: &[&[u8]]) {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        self.pages.change(place.page, |page| {
            page.splice(place.at, place.length, pieces);
            page.fit();
        });
        self.bytes = self.bytes + length - place.length;
        if self.pages.count() == 1 && length > place.length {
            self.spread();
        }
    }

    /// Takes an element away.
    pub fn remove(&mut self, place: Address) {
        self.pages.change(place.page, |page| {
            page.splice(place.at, place.length, &[]);
            page.count -= 1;
            page.fit();
        });
        self.count -= 1;
        self.bytes -= place.length;
        let fewer = self.pages.count() - 1;
        if fewer > 0 && (self.bytes < fewer * (L::PAGE_BYTES / 2) || self.count < fewer) {
            self.merge();
        }
    }

    /// Adds a page, which takes its elements from another one.
    fn split(&mut self) {
        let pages = self.pages.count();
        let source = pages - (pages + 1).next_power_of_two() / 2;
        let (mut stay, mut go) = (Vec::new(), Vec::new());
        let mut counts = [0, 0];
        let page = self.pages.change(source, std::mem::take);
        stay.reserve_exact(page.length());
        for element in Run::<L>::new(page.bytes()) {
            let is_gone = Self::page_of(L::hash(element), pages + 1) != source;
            if is_gone { &mut go } else { &mut stay }.extend_from_slice(element);
            counts[usize::from(is_gone)] += 1;
        }
        self.pages.change(source, |page| *page = Page::new(&stay, counts[0]));
        self.pages.push(Page::new(&go, counts[1]));
        let most = counts[0].max(counts[1]);
        self.widest[1] = self.widest[1].max(most);
        if (pages + 1).is_power_of_two() {
            // All pages were split since the last time.
            self.widest = [self.widest[1].max(most), 0];
        }
    }

    /// Takes the last page away; its elements go where they came from.
    fn merge(&mut self) {
        let Some(last) = self.pages.pop() else { return };
        let pages = self.pages.count();
        let target = pages - (pages + 1).next_power_of_two() / 2;
        let count = self.pages.change(target, |page| {
            page.append(&last);
            page.count
        });
        // Pages that are met again by the next splits are not all that there are.
        self.widest = [self.widest[0].max(count); 2];
    }

    /// Gives a bounded part of its memory back, without regard to what is in it. False if there is nothing left.
    pub fn shed(&mut self) -> bool {
        self.pages.shed()
    }

    /// Shows all elements.
    pub fn each<'a>(&'a self, mut visit: impl FnMut(&'a [u8])) {
        for page in 0..self.pages.count() {
            Run::<L>::new(self.pages.get(page).bytes()).for_each(&mut visit);
        }
    }

    /// All elements, if they are too long to be answered at once.
    pub(crate) fn snapshot(&self) -> Option<Snapshot<L>> {
        let expected_bytes = snapshot::long_bytes(self.count, self.count, self.bytes)?;
        let (pages, order) = (self.pages.freeze(), Box::new(0..self.pages.count()));
        Some(Snapshot { pages, order, skipped: 0, count: self.count, is_reversed: false, expected_bytes, layout: PhantomData })
    }

    /// Shows the elements page by page.
    pub fn each_page(&self, visit: &mut dyn FnMut(&[u8])) {
        (0..self.pages.count()).for_each(|page| visit(self.pages.get(page).bytes()));
    }

    /// Shows the elements of some pages from a cursor on, at least `count` if there are so many, and gives the next cursor: 0 at the end.
    pub fn scan<'a>(&'a self, cursor: u64, count: usize, mut visit: impl FnMut(&'a [u8])) -> u64 {
        let (mut line, mut shown) = (cursor << (64 - CURSOR_BITS), 0);
        loop {
            let pages = self.pages.count();
            let page = Self::page_of(line.reverse_bits(), pages);
            for element in Run::<L>::new(self.pages.get(page).bytes()) {
                visit(element);
                shown += 1;
            }
            // Bits that all hashes of this page have in common.
            let places = pages.next_power_of_two();
            let is_split = page >= places / 2 || page + places / 2 < pages;
            let bits = places.ilog2() - u32::from(!is_split);
            // Where its range ends; that of the only page, and of the last one, with the line.
            let Some(range) = 1u64.checked_shl(64 - bits) else { return 0 };
            let Some(next) = (line & !(range - 1)).checked_add(range) else { return 0 };
            line = next;
            if shown >= count {
                return line >> (64 - CURSOR_BITS);
            }
        }
    }

    /// One of all elements, each as likely as the others.
    pub fn pick(&self, random: &mut Random) -> Option<Address> {
        for _ in 0..TRIES_MAX {
            let number = random.below(self.pages.count());
            let page = self.pages.get(number);
            let index = random.below(self.widest[0].max(1) as usize);
            if index < page.count as usize {
                return Some(Self::place(number, page, index));
            }
        }
        let number = (0..self.pages.count()).find(|&number| self.pages.get(number).count > 0)?;
        Some(Self::place(number, self.pages.get(number), 0))
    }

    fn place(number: usize, page: &Page, index: usize) -> Address {
        let run = Run::<L>::new(page.bytes());
        let at = run.offset(index);
        Address { page: number, at, length: L::length(&run.bytes[at..]).unwrap_or(0) }
    }

    /// Walks over everything: each element lies where it is looked for, and all sums are right.
    #[cfg(test)]
    pub fn verify(&self) {
        let (mut count, mut bytes) = (0, 0);
        for number in 0..self.pages.count() {
            let page = self.pages.get(number);
            let run = Run::<L>::new(page.bytes());
            assert!(page.count <= self.widest[0] && page.count as usize == run.count());
            assert!(run.into_iter().all(|element| Self::page_of(L::hash(element), self.pages.count()) == number));
            count += page.count as usize;
            bytes += page.length();
        }
        assert_eq!((self.count, self.bytes), (count, bytes));
        assert_eq!(self.pages.heap_bytes(), self.pages.counted_heap_bytes());
    }
}
