//! A sequence of pages: the elements of a large list or sorted set, in their order.
//!
//! ```text
//!   groups   | count 9,000 | count 12,000 | ..              at most 64 slots each
//!                 |
//!   slots    | page 7, count 90, least score 1.5 | page 2, .. | ..
//!                 |
//!   pages    | element | element | ..                       about 1 to 2 KiB
//! ```
//!
//! A search finds an element by its number, or by comparison, without touching pages that lack it; with a million
//! elements there are some hundred groups. A page keeps its number for life, so that others can tell where an element is.
//!
//! Lives here: pages in order. Not here: pages themselves (`page`), what an element is (`run`), by what it is found otherwise (`zset`).

use std::cmp::Ordering;
use std::marker::PhantomData;

use super::page::{Page, Pages, heap_bytes, prefetch_all};
use super::run::{Layout, Run};
use super::snapshot::{self, Snapshot};

old_paths!(types::collection::sequence);

/// Most slots of a group.
const GROUP_SLOTS_MAX: usize = 64;

/// The summary of a page, readable without touching the page.
#[derive(Clone, Copy)]
struct Slot {
    page: u32,
    count: u32,
    least: f64,
}

/// Some pages one behind another.
#[derive(Default)]
struct Group {
    count: usize,
    /// That of the first slot, so that a search need not look at it.
    least: f64,
    slots: Vec<Slot>,
}

impl Group {
    fn new(slots: Vec<Slot>) -> Self {
        let count = slots.iter().map(|slot| slot.count as usize).sum();
        Self { count, least: slots.first().map_or(0.0, |slot| slot.least), slots }
    }
}

/// Where an element lies, or would.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    group: usize,
    slot: usize,
    at: usize,
}

impl Position {
    /// The place at this offset of the same page.
    pub(crate) fn with_offset(self, at: usize) -> Self {
        Self { at, ..self }
    }
}

/// Elements in order.
pub struct Sequence<L> {
    pages: Pages,
    /// Numbers of pages that are empty.
    free: Vec<u32>,
    groups: Vec<Group>,
    slots_bytes: usize,
    count: usize,
    bytes: usize,
    layout: PhantomData<L>,
}

impl<L> Default for Sequence<L> {
    fn default() -> Self {
        Self {
            pages: Pages::default(),
            free: Vec::new(),
            groups: Vec::new(),
            slots_bytes: 0,
            count: 0,
            bytes: 0,
            layout: PhantomData,
        }
    }
}

/// Is told which elements have moved from a page to another one.
pub type Moved<'f> = &'f mut dyn FnMut(&[u8], u32, u32);

impl<L: Layout> Sequence<L> {
    /// One with these elements. Tells which are in each page.
    pub fn of(mut elements: Run<'_, L>, mut filled: impl FnMut(&[u8], u32)) -> Self {
        let mut sequence = Self::default();
        while !elements.bytes.is_empty() {
            let (rest, mut length, mut count) = (elements, 0, 0);
            for element in rest {
                if count > 0 && length + element.len() > L::SEQUENCE_PAGE_BYTES_MAX {
                    break;
                }
                (length, count) = (length + element.len(), count + 1);
            }
            if count == 0 {
                break; // the remaining bytes are not an element
            }
            let (page, behind) = elements.bytes.split_at(length);
            let end = Position { slot: sequence.end().slot + usize::from(sequence.count > 0), ..sequence.end() };
            let place = sequence.add_slot(end, Page::new(page, count));
            filled(page, sequence.groups[place.group].slots[place.slot].page);
            elements = Run::new(behind);
        }
        sequence
    }

    /// How many elements.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Length of all elements.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sequence's heap memory, without the struct itself.
    pub fn heap_bytes(&self) -> usize {
        self.pages.heap_bytes()
            + self.slots_bytes
            + heap_bytes(self.free.capacity() * size_of::<u32>())
            + heap_bytes(self.groups.capacity() * size_of::<Group>())
    }

    /// Gives a bounded part of its memory back, without regard to what is in it. False if there is nothing left.
    pub fn shed(&mut self) -> bool {
        self.pages.shed()
    }

    /// The elements of a page.
    #[inline]
    pub fn page(&self, number: u32) -> Run<'_, L> {
        Run::new(self.pages.get(number as usize).bytes())
    }

    #[inline]
    fn run(&self, place: Position) -> Run<'_, L> {
        self.page(self.groups[place.group].slots[place.slot].page)
    }

    /// The elements of a page, for a search: see `Page::fetch`.
    #[inline]
    pub(crate) fn fetch(&self, number: u32) -> Run<'_, L> {
        Run::new(self.pages.get(number as usize).fetch())
    }

    /// The number of the page of a place. `None` in an empty sequence.
    #[inline]
    pub(crate) fn page_at(&self, place: Position) -> Option<u32> {
        Some(self.groups.get(place.group)?.slots.get(place.slot)?.page)
    }

    /// How many pages are in use. A removal that keeps them all also keeps the places of their starts.
    #[inline]
    pub(crate) fn pages_count(&self) -> usize {
        self.pages.count() - self.free.len()
    }

    /// The element at a place.
    pub fn at(&self, place: Position) -> Option<&[u8]> {
        let group = self.groups.get(place.group)?;
        let bytes = &self.page(group.slots.get(place.slot)?.page).bytes[place.at..];
        Some(&bytes[..L::length(bytes)?])
    }

    /// The place behind all elements.
    pub fn end(&self) -> Position {
        let Some(group) = self.groups.len().checked_sub(1) else { return Position::default() };
        let place = Position { group, slot: self.groups[group].slots.len() - 1, at: 0 };
        Position { at: self.run(place).bytes.len(), ..place }
    }

    /// The place of the element that lies at a place, or behind it at the start of the next page.
    pub fn element_at(&self, place: Position) -> Option<Position> {
        let group = self.groups.get(place.group)?;
        if place.at < self.page(group.slots.get(place.slot)?.page).bytes.len() {
            return Some(place);
        }
        let next = Position { slot: place.slot + 1, at: 0, ..place };
        let next = if next.slot < group.slots.len() { next } else { Position { group: place.group + 1, slot: 0, at: 0 } };
        (next.group < self.groups.len()).then_some(next)
    }

    /// The place of the element with this number.
    pub fn seek(&self, index: usize) -> Option<Position> {
        if index >= self.count {
            return None;
        }
        let (mut group, mut rest) = (0, index);
        if index < self.count / 2 {
            while rest >= self.groups[group].count {
                rest -= self.groups[group].count;
                group += 1;
            }
        } else {
            let mut first = self.count;
            group = self.groups.len();
            while first > index {
                group -= 1;
                first -= self.groups[group].count;
            }
            rest = index - first;
        }
        let (mut slot, slots) = (0, &self.groups[group].slots);
        while rest >= slots[slot].count as usize {
            rest -= slots[slot].count as usize;
            slot += 1;
        }
        Some(Position { group, slot, at: self.page(slots[slot].page).offset(rest) })
    }

    /// The first place whose element is not before a bound, and how many elements are. `by_least` compares the least score of a page with
    /// that of the bound, `is_before` an element that has the same.
    pub fn partition(&self, by_least: impl Fn(f64) -> Ordering, is_before: impl Fn(&[u8]) -> bool) -> (usize, Position) {
        let start = self.partition_pages(&by_least, &is_before);
        let (mut before, place) = self.partition_page(start, by_least, is_before);
        if let Some(group) = self.groups.get(place.group) {
            before += self.groups[..place.group].iter().map(|group| group.count).sum::<usize>();
            before += group.slots[..place.slot].iter().map(|slot| slot.count as usize).sum::<usize>();
        }
        (before, place)
    }

    /// The first step of `partition`: the start of the last page that begins before the bound, or else of the first page.
    #[inline]
    pub(crate) fn partition_pages(&self, by_least: impl Fn(f64) -> Ordering, is_before: impl Fn(&[u8]) -> bool) -> Position {
        let group = self.groups.partition_point(|group| match by_least(group.least) {
            Ordering::Equal => self.begins_with(group.slots[0].page, &is_before),
            order => order == Ordering::Less,
        });
        let Some(group) = group.checked_sub(1) else { return Position::default() };
        let slots = &self.groups[group].slots;
        prefetch_all(slots);
        let slot = slots.partition_point(|slot| match by_least(slot.least) {
            Ordering::Equal => self.begins_with(slot.page, &is_before),
            order => order == Ordering::Less,
        });
        Position { group, slot: slot.saturating_sub(1), at: 0 }
    }

    /// Out of line, so that a search among different scores has no branch to guess.
    #[inline(never)]
    fn begins_with(&self, page: u32, is_it: &impl Fn(&[u8]) -> bool) -> bool {
        self.page(page).next().is_some_and(is_it)
    }

    /// The second step: `partition` within that page.
    #[inline]
    pub(crate) fn partition_page(
        &self,
        start: Position,
        by_least: impl Fn(f64) -> Ordering,
        is_before: impl Fn(&[u8]) -> bool,
    ) -> (usize, Position) {
        let Some(page) = self.page_at(start) else { return (0, start) };
        let (mut before, mut at) = (0, 0);
        for element in self.page(page) {
            let is_less = match by_least(L::least(element)) {
                Ordering::Equal => is_before(element),
                order => order == Ordering::Less,
            };
            if !is_less {
                break;
            }
            at += element.len();
            before += 1;
        }
        (before, start.with_offset(at))
    }

    /// Shows the elements page by page.
    pub fn each_page(&self, visit: &mut dyn FnMut(&[u8])) {
        self.groups.iter().flat_map(|group| &group.slots).for_each(|slot| visit(self.page(slot.page).bytes));
    }

    /// Shows elements from this number on, for as long as `visit` says so.
    pub fn each<'a>(&'a self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool) {
        let Some(place) = self.seek(first) else { return };
        let (mut slot, mut at) = (place.slot, place.at);
        for group in &self.groups[place.group..] {
            for slot in &group.slots[slot..] {
                let mut run = Run::<L>::new(&self.page(slot.page).bytes[at..]);
                if !run.all(&mut *visit) {
                    return;
                }
                at = 0;
            }
            slot = 0;
        }
    }

    /// The same in the other direction.
    pub fn each_back<'a>(&'a self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool) {
        let Some(place) = self.seek(first) else { return };
        let last = &self.run(place).bytes[place.at..];
        let mut end = Some(place.at + L::length(last).unwrap_or(0));
        for group in (0..=place.group).rev() {
            let slots = &self.groups[group].slots;
            let count = if group == place.group { place.slot + 1 } else { slots.len() };
            for slot in slots[..count].iter().rev() {
                let run = self.page(slot.page);
                let run = Run::<L>::new(&run.bytes[..end.take().unwrap_or(run.bytes.len())]);
                if !run.backwards().all(&mut *visit) {
                    return;
                }
            }
        }
    }

    /// So many elements from this number on, in either direction, if they are too long to be answered at once.
    pub(crate) fn snapshot(&self, first: usize, count: usize, is_reversed: bool) -> Option<Snapshot<L>> {
        let expected_bytes = snapshot::long_bytes(count, self.count, self.bytes)?;
        let mut slots = self.groups.iter().flat_map(|group| &group.slots);
        let mut skipped = if is_reversed { self.count - 1 - first } else { first };
        let (mut order, mut covered) = (Vec::new(), 0);
        while covered < skipped + count {
            let slot = if is_reversed { slots.next_back() } else { slots.next() }?;
            if order.is_empty() && skipped >= slot.count as usize {
                skipped -= slot.count as usize;
            } else {
                order.push(slot.page);
                covered += slot.count as usize;
            }
        }
        let order = Box::new(order.into_iter().map(|page| page as usize));
        Some(Snapshot { pages: self.pages.freeze(), order, skipped, count, is_reversed, expected_bytes, layout: PhantomData })
    }

    /// Adds an element at a place, and gives the number of its page.
    pub fn insert(&mut self, mut place: Position, pieces: &[&[u8]], moved: Moved<'_>) -> u32 {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        if self.groups.is_empty() {
            place = self.add_slot(place, Page::default());
        }
        let page_bytes = self.run(place).bytes.len();
        if page_bytes > 0 && page_bytes + length > L::SEQUENCE_PAGE_BYTES_MAX {
            place = self.make_room(place, length, moved);
        }
        self.edit(place, |page, at| {
            page.splice(at, 0, pieces);
            page.count += 1;
        });
        self.groups[place.group].slots[place.slot].page
    }

    /// Adds an element behind all others. Where a page is full, the next one gets all its room at once.
    pub(crate) fn push(&mut self, pieces: &[&[u8]]) {
        let (mut place, length) = (self.end(), pieces.iter().map(|piece| piece.len()).sum::<usize>());
        if self.count > 0 && place.at + length > L::SEQUENCE_PAGE_BYTES_MAX {
            let is_short = length <= L::SEQUENCE_PAGE_BYTES_MAX / 8;
            let page = if is_short { Page::with_room(L::SEQUENCE_PAGE_BYTES_MAX) } else { Page::default() };
            place = self.add_slot(Position { slot: place.slot + 1, ..place }, page);
        }
        self.insert(place, pieces, &mut |_, _, _| {});
    }

    /// Finds or makes a page for an element that its own has no room for.
    fn make_room(&mut self, place: Position, length: usize, moved: Moved<'_>) -> Position {
        let bytes = self.run(place).bytes.len();
        let next = Position { slot: place.slot + 1, at: 0, ..place };
        let has_room = |slot: &Slot| self.page(slot.page).bytes.len() + length <= L::SEQUENCE_PAGE_BYTES_MAX;
        if place.at == bytes {
            let next_slot = self.groups[place.group].slots.get(next.slot);
            return if next_slot.is_some_and(has_room) { next } else { self.add_slot(next, Page::default()) };
        }
        if place.at == 0 {
            let slots = &self.groups[place.group].slots;
            return match place.slot.checked_sub(1) {
                Some(slot) if has_room(&slots[slot]) => Position { slot, at: self.page(slots[slot].page).bytes.len(), ..place },
                _ => self.add_slot(place, Page::default()),
            };
        }
        // Short elements: two halves, and one of them takes it. Long ones: a page between the two parts.
        let is_long = length > L::SEQUENCE_PAGE_BYTES_MAX / 2;
        let middle = if is_long { place.at } else { bytes / 2 };
        let (mut at, mut count) = (0, 0);
        for element in self.run(place) {
            if at >= middle || at + element.len() == bytes {
                break;
            }
            at += element.len();
            count += 1;
        }
        let number = self.groups[place.group].slots[place.slot].page;
        let rest = self.edit(Position { at, ..place }, |page, at| page.split_off(at, page.count - count));
        let added = self.add_slot(next, rest);
        let added_number = self.groups[added.group].slots[added.slot].page;
        moved(self.run(added).bytes, number, added_number);
        // The group may have been divided.
        let first = if added.slot > 0 { Position { slot: added.slot - 1, ..added } } else { place };
        match place.at.checked_sub(at) {
            _ if is_long => self.add_slot(added, Page::default()),
            Some(behind) if behind > 0 => Position { at: behind, ..added },
            _ => Position { at: place.at, ..first },
        }
    }

    /// Writes another element in the place of one.
    pub fn replace(&mut self, place: Position, pieces: &[&[u8]], moved: Moved<'_>) {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        let is_lodged = self.edit(place, |page, at| {
            let own = L::length(&page.bytes()[at..]).unwrap_or(0);
            let is_lodged = page.count == 1 || page.length() - own + length <= L::SEQUENCE_PAGE_BYTES_MAX;
            page.splice(at, own, if is_lodged { pieces } else { &[] });
            page.count -= u32::from(!is_lodged);
            page.fit();
            is_lodged
        });
        if !is_lodged {
            self.insert(place, pieces, moved);
        }
    }

    /// Takes so many elements away from a place on, but not beyond the end of its page. Tells how many, and shows them.
    pub fn remove(&mut self, place: Position, count: usize, gone: &mut dyn FnMut(&[u8], u32), moved: Moved<'_>) -> usize {
        let number = self.groups[place.group].slots[place.slot].page;
        let mut removed = 0;
        self.edit(place, |page, at| {
            let mut end = at;
            for element in Run::<L>::new(&page.bytes()[at..]).take(count) {
                gone(element, number);
                end += element.len();
                removed += 1;
            }
            page.splice(at, end - at, &[]);
            page.count -= removed as u32;
            if page.count > 0 {
                page.fit();
            }
        });
        self.close_gap(place, moved);
        removed
    }

    /// Takes the elements with these numbers away.
    pub fn remove_range(&mut self, range: std::ops::Range<usize>, gone: &mut dyn FnMut(&[u8], u32), moved: Moved<'_>) {
        let mut rest = range.len();
        while rest > 0
            && let Some(place) = self.seek(range.start)
        {
            rest -= self.remove(place, rest, gone, moved);
        }
    }

    /// Takes all elements away that `keep` does not want. It is asked in their order.
    pub fn retain(&mut self, keep: &mut dyn FnMut(&[u8]) -> bool) {
        for group in 0..self.groups.len() {
            for slot in 0..self.groups[group].slots.len() {
                let kept: Vec<&[u8]> = self.run(Position { group, slot, at: 0 }).filter(|element| keep(element)).collect();
                let count = kept.len() as u32;
                if count < self.groups[group].slots[slot].count {
                    let page = Page::new(&kept.concat(), count);
                    self.edit(Position { group, slot, at: 0 }, |own, _| *own = page);
                }
            }
        }
        for group in (0..self.groups.len()).rev() {
            for slot in (0..self.groups.get(group).map_or(0, |group| group.slots.len())).rev() {
                if self.groups[group].slots[slot].count == 0 {
                    self.remove_slot(Position { group, slot, at: 0 });
                }
            }
        }
    }

    /// Changes a page, and what is known of it.
    fn edit<R>(&mut self, place: Position, change: impl FnOnce(&mut Page, usize) -> R) -> R {
        let group = &mut self.groups[place.group];
        let slot = &mut group.slots[place.slot];
        let (mut before, mut after) = (0, 0);
        let result = self.pages.change(slot.page as usize, |page| {
            before = page.length();
            let result = change(page, place.at);
            after = page.length();
            group.count = group.count + page.count as usize - slot.count as usize;
            self.count = self.count + page.count as usize - slot.count as usize;
            (slot.count, slot.least) = (page.count, L::least(page.bytes()));
            if place.slot == 0 {
                group.least = slot.least;
            }
            result
        });
        self.bytes = self.bytes + after - before;
        result
    }

    /// Puts a page at the place of a slot; what is there moves behind it. Divides a group that is full.
    fn add_slot(&mut self, mut place: Position, page: Page) -> Position {
        place.at = 0;
        if self.groups.is_empty() {
            self.groups.push(Group::default());
        }
        if self.groups[place.group].slots.len() == GROUP_SLOTS_MAX {
            self.divide_group(&mut place);
        }
        let (count, least) = (page.count, L::least(page.bytes()));
        self.bytes += page.length();
        self.count += count as usize;
        let number = match self.free.pop() {
            Some(number) => {
                self.pages.change(number as usize, |free| *free = page);
                number
            }
            None => {
                self.pages.push(page);
                self.pages.count() as u32 - 1
            }
        };
        let group = &mut self.groups[place.group];
        group.count += count as usize;
        self.slots_bytes -= slots_bytes(&group.slots);
        group.slots.insert(place.slot, Slot { page: number, count, least });
        self.slots_bytes += slots_bytes(&group.slots);
        group.least = group.slots[0].least;
        place
    }

    /// Makes room in a group that is full, and tells where a place of it is then.
    fn divide_group(&mut self, place: &mut Position) {
        // At an end, a group of its own: the full one stays so.
        let middle = match place.slot {
            0 => return self.groups.insert(place.group, Group::default()),
            GROUP_SLOTS_MAX => GROUP_SLOTS_MAX,
            _ => GROUP_SLOTS_MAX / 2,
        };
        let group = &mut self.groups[place.group];
        let behind = Group::new(group.slots.split_off(middle));
        group.count -= behind.count;
        self.slots_bytes += slots_bytes(&behind.slots);
        self.groups.insert(place.group + 1, behind);
        if place.slot >= middle {
            (place.group, place.slot) = (place.group + 1, place.slot - middle);
        }
    }

    /// Takes a slot away whose page is empty, or joins it with the one behind it if both are short.
    fn close_gap(&mut self, place: Position, moved: Moved<'_>) {
        let slots = &self.groups[place.group].slots;
        let short = |slot: &Slot| self.page(slot.page).bytes.len();
        let own = short(&slots[place.slot]);
        if own == 0 {
            return self.remove_slot(place);
        }
        if own > L::SEQUENCE_PAGE_BYTES_MAX / 4 {
            return;
        }
        // The one behind it, or else the one in front of it.
        let first = if place.slot + 1 < slots.len() { place.slot } else { place.slot.saturating_sub(1) };
        let Some(&[target, source]) = slots.get(first..first + 2).and_then(|pair| pair.first_chunk()) else { return };
        if short(&target) + short(&source) > L::SEQUENCE_PAGE_BYTES_MAX / 2 {
            return;
        }
        let page = self.edit(Position { slot: first + 1, at: 0, ..place }, |page, _| std::mem::take(page));
        moved(page.bytes(), source.page, target.page);
        self.edit(Position { slot: first, at: 0, ..place }, |target, _| target.append(&page));
        self.remove_slot(Position { slot: first + 1, ..place });
    }

    fn remove_slot(&mut self, place: Position) {
        let group = &mut self.groups[place.group];
        let slot = group.slots.remove(place.slot);
        self.pages.change(slot.page as usize, |page| *page = Page::default());
        self.free.push(slot.page);
        match group.slots.first() {
            Some(first) => group.least = first.least,
            None => {
                self.slots_bytes -= slots_bytes(&group.slots);
                self.groups.remove(place.group);
            }
        }
        if self.groups.is_empty() {
            *self = Self::default();
        }
    }

    /// Walks over everything: what is known of pages, groups and the whole is right.
    #[cfg(test)]
    pub fn verify(&self) {
        let (mut count, mut bytes, mut slots_heap) = (0, 0, 0);
        for group in &self.groups {
            assert!(!group.slots.is_empty() && group.slots.len() <= GROUP_SLOTS_MAX && group.least == group.slots[0].least);
            assert_eq!(group.count, group.slots.iter().map(|slot| slot.count as usize).sum::<usize>());
            for slot in &group.slots {
                let run = self.page(slot.page);
                assert!(slot.count > 0 && slot.count as usize == run.count());
                assert_eq!(slot.least, L::least(run.bytes));
                assert!(slot.count == 1 || run.bytes.len() <= L::SEQUENCE_PAGE_BYTES_MAX);
                bytes += run.bytes.len();
            }
            count += group.count;
            slots_heap += slots_bytes(&group.slots);
        }
        assert_eq!((self.count, self.bytes, self.slots_bytes), (count, bytes, slots_heap));
        assert_eq!(self.pages.heap_bytes(), self.pages.counted_heap_bytes());
    }
}

fn slots_bytes(slots: &Vec<Slot>) -> usize {
    heap_bytes(slots.capacity() * size_of::<Slot>())
}
