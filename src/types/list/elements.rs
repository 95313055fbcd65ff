//! The elements of a list in either form, by their number.
//!
//! ```text
//!   packed   | element | element | ..      by going over them
//!   large    a `Sequence` of pages
//! ```
//!
//! Lives here: reading and changing lists. Not here: what commands do with them.

use std::any::Any;
use std::ops::Range;

use crate::call::{Kind, Large};
use crate::types::collection::changes::{self, Action, Change, Changes};
use crate::types::collection::page::Page;
use crate::types::collection::run::{Members, Run};
use crate::types::collection::sequence::{Position, Sequence};
use crate::types::collection::{Form, Packed, Structure, View, head_bytes};

/// The large form of a list.
pub type Elements = Sequence<Members>;

/// Elements that are taken away one by one; of more, all pages are written anew.
const ERASED_SINGLY_MAX: usize = 32;

/// Nobody needs to know in which page an element of a list is.
fn untold(_: &[u8], _: u32, _: u32) {}

impl Structure for Elements {
    const KIND: Kind = Kind::LIST;
    type Layout = Members;

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn grown(elements: Run<'_, Members>) -> Self {
        Self::of(elements, |_, _| {})
    }
}

impl Large for Elements {
    fn footprint_bytes(&self) -> usize {
        size_of::<Self>() + self.heap_bytes()
    }

    fn packed_bytes(&self) -> usize {
        head_bytes(self.count()) + self.bytes()
    }

    fn pack(&self, put: &mut dyn FnMut(&[u8])) {
        put(Packed::number(self.count() as i64).parts()[0]);
        self.each_page(put);
    }

    fn shed(&mut self) -> bool {
        Self::shed(self)
    }

    fn goes_in_parts(&self) -> bool {
        true
    }

    /// While parts come, only those in front are there: what changes behind them comes with a later part.
    fn change(&mut self, changes: &[u8], is_part: bool) -> bool {
        let is_right = |change: &Change<'_>| match change.deed {
            Action::Write => change.entries.len() == 1,
            Action::Insert | Action::Replace => change.entries.len() == 2 && change.number(0).is_some(),
            Action::Remove => change.entries.len() == 2 && change.number(0).is_some() && change.number(1).is_some(),
            Action::Erase | Action::Cut => false,
        };
        let Some(changes) = changes::all(changes, is_right) else { return false };
        for change in changes {
            let index = change.number(0).unwrap_or(0);
            let place = if change.deed == Action::Write { None } else { self.seek(index) };
            match (change.deed, place) {
                (Action::Insert, None) if is_part => {}
                (Action::Insert, place) => {
                    self.insert(place.unwrap_or(self.end()), &[change.entries[1]], &mut untold);
                }
                (Action::Write, _) => {
                    self.insert(self.end(), &[change.bytes], &mut untold);
                }
                (Action::Replace, Some(place)) => self.replace(place, &[change.entries[1]], &mut untold),
                (Action::Remove, Some(_)) => {
                    let end = index.saturating_add(change.number(1).unwrap_or(0)).min(self.count());
                    self.remove_range(index..end, &mut |_, _| {}, &mut untold);
                }
                _ => {}
            }
        }
        is_part || self.count() > 0
    }

    fn show_part(&self, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
        let first = changes::place(cursor);
        let mut next = first;
        self.each(first as usize, &mut |element| {
            changes::write(part, Action::Write, 1, &[element]);
            next += 1;
            part.len() < bytes
        });
        changes::set_place(cursor, next);
        next < self.count() as u64
    }

    fn follow(&self, cursor: &mut Vec<u8>, changes: &[u8]) {
        let mut front = changes::place(cursor) as usize;
        for change in changes::all(changes, |_| true).into_iter().flatten() {
            let (index, count) = (change.number(0).unwrap_or(0), change.number(1).unwrap_or(0));
            match change.deed {
                Action::Insert if index < front => front += 1,
                Action::Remove => front -= index.saturating_add(count).min(front) - index.min(front),
                _ => {}
            }
        }
        changes::set_place(cursor, front as u64);
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// Reading a list.
pub trait List<'a> {
    /// How many elements.
    fn count(&self) -> usize;
    /// The element with this number.
    fn at(&self, index: usize) -> Option<&'a [u8]>;
    /// Shows elements from this number on, for as long as `visit` says so.
    fn each(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool);
    /// The same in the other direction.
    fn each_back(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool);
}

impl<'a> List<'a> for View<'a, Elements> {
    fn count(&self) -> usize {
        match self {
            Self::Small(_, count) => *count,
            Self::Large(sequence) => sequence.count(),
        }
    }

    fn at(&self, index: usize) -> Option<&'a [u8]> {
        match *self {
            Self::Small(mut run, _) => run.nth(index),
            Self::Large(sequence) => sequence.at(sequence.seek(index)?),
        }
    }

    fn each(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool) {
        match *self {
            Self::Small(run, _) => _ = run.skip(first).all(visit),
            Self::Large(sequence) => sequence.each(first, visit),
        }
    }

    fn each_back(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool) {
        match *self {
            Self::Small(run, count) => _ = run.backwards().skip(count - 1 - first).all(visit),
            Self::Large(sequence) => sequence.each_back(first, visit),
        }
    }
}

/// Changing a list.
pub trait ListEdit {
    /// Puts an element in front of the one with this number, or behind all.
    fn insert(&mut self, index: usize, element: &Packed<'_>);
    /// Writes another element in the place of one.
    fn replace(&mut self, index: usize, element: &Packed<'_>);
    /// Takes the elements with these numbers away.
    fn remove(&mut self, range: Range<usize>);
    /// The same with single ones, in ascending order.
    fn erase(&mut self, indexes: &[usize]);
}

/// Notes what becomes of the element with a number.
fn note(changes: &mut Changes, deed: Action, index: usize, behind: &[&[u8]]) {
    let index = Packed::number(index as i64);
    let [first, second] = [0, 1].map(|piece| behind.get(piece).copied().unwrap_or_default());
    changes.add(deed, 2, &[index.parts()[0], first, second]);
}

impl ListEdit for Form<Elements> {
    fn insert(&mut self, index: usize, element: &Packed<'_>) {
        self.settle_for(element.length());
        match self {
            Self::Small(page) => {
                let is_last = index >= page.count as usize;
                let at = if is_last { page.length() } else { Run::<Members>::new(page.bytes()).offset(index) };
                page.splice(at, 0, &element.parts());
                page.count += 1;
            }
            Self::Large(sequence, changes) => {
                note(changes, Action::Insert, index.min(sequence.count()), &element.parts());
                let place = match index {
                    0 => Position::default(),
                    _ => sequence.seek(index).unwrap_or_else(|| sequence.end()),
                };
                sequence.insert(place, &element.parts(), &mut untold);
            }
        }
    }

    fn replace(&mut self, index: usize, element: &Packed<'_>) {
        match self {
            Self::Small(page) => {
                let mut run = Run::<Members>::new(page.bytes());
                let at = run.offset(index);
                let length = run.nth(index).map_or(0, <[u8]>::len);
                page.splice(at, length, &element.parts());
            }
            Self::Large(sequence, changes) => {
                if let Some(place) = sequence.seek(index) {
                    note(changes, Action::Replace, index, &element.parts());
                    sequence.replace(place, &element.parts(), &mut untold);
                }
            }
        }
    }

    fn remove(&mut self, range: Range<usize>) {
        match self {
            Self::Small(page) => {
                let run = Run::<Members>::new(page.bytes());
                let start = run.offset(range.start);
                let is_rest = range.end >= page.count as usize;
                let end =
                    if is_rest { page.length() } else { start + Run::<Members>::new(&run.bytes[start..]).offset(range.len()) };
                page.splice(start, end - start, &[]);
                page.count -= range.len() as u32;
            }
            Self::Large(sequence, changes) => {
                if !range.is_empty() {
                    note(changes, Action::Remove, range.start, &[Packed::number(range.len() as i64).parts()[0]]);
                }
                sequence.remove_range(range, &mut |_, _| {}, &mut untold);
            }
        }
    }

    fn erase(&mut self, indexes: &[usize]) {
        if indexes.len() <= ERASED_SINGLY_MAX {
            return indexes.iter().rev().for_each(|&index| self.remove(index..index + 1));
        }
        let (mut rest, mut index) = (indexes.iter().peekable(), 0);
        let mut keep = |_: &[u8]| {
            index += 1;
            rest.next_if(|&&erased| erased == index - 1).is_none()
        };
        match self {
            Self::Small(page) => {
                let kept = Run::<Members>::new(page.bytes()).filter(|element| keep(element)).collect::<Vec<_>>().concat();
                *page = Page::new(&kept, page.count - indexes.len() as u32);
            }
            Self::Large(sequence, changes) => {
                let one = Packed::number(1);
                indexes.iter().rev().for_each(|&index| note(changes, Action::Remove, index, &[one.parts()[0]]));
                sequence.retain(&mut keep);
            }
        }
    }
}
