//! Elements that are found by their first entry: fields of a hash, members of a set.
//!
//! ```text
//!                  packed                      large
//!   find           through all of them         one page (`table`)
//!   order          as they were added          by hash; a few short ones as they were added
//! ```
//!
//! Lives here: reading and changing them in either form. Not here: how they are kept (`page`, `table`), what commands do.

use std::any::Any;

use super::changes::{self, Action, Change};
use super::page::Page;
use super::run::{Layout, Run};
use super::snapshot::Show;
use super::table::Table;
use super::{Form, Packed, Structure, View, entry, head_bytes};
use crate::arena::deferred::Source;
use crate::call::{Answer, Large, Random};

/// Reading elements.
pub trait Keyed<'a> {
    /// How many.
    fn count(&self) -> usize;
    /// The element that begins with this entry.
    fn find(&self, key: &Packed<'_>) -> Option<&'a [u8]>;
    /// Shows all.
    fn each(&self, visit: &mut dyn FnMut(&'a [u8]));
    /// One of them, each as likely as the others.
    fn pick(&self, random: &mut Random) -> Option<&'a [u8]>;
    /// Shows some from a cursor on, about `count`, and gives the next cursor: 0 at the end. What is there all the time is shown.
    fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&'a [u8])) -> u64;
}

/// Changing elements.
pub trait KeyedEdit {
    /// Writes an element that begins with `key`. True if it is new.
    fn write(&mut self, key: &Packed<'_>, value: Option<&Packed<'_>>) -> bool;
    /// Takes an element away. False if it is not there.
    fn erase(&mut self, key: &Packed<'_>) -> bool;
}

impl<'a, L: Layout> Keyed<'a> for View<'a, Table<L>>
where
    Table<L>: Structure<Layout = L>,
{
    fn count(&self) -> usize {
        match self {
            Self::Small(_, count) => *count,
            Self::Large(table) => table.count(),
        }
    }

    #[inline]
    fn find(&self, key: &Packed<'_>) -> Option<&'a [u8]> {
        match *self {
            Self::Small(mut run, _) => run.find(|element| key.leads(element)),
            Self::Large(table) => table.find(key.hash(), |element| key.leads(element)).map(|place| table.at(place)),
        }
    }

    fn each(&self, visit: &mut dyn FnMut(&'a [u8])) {
        match *self {
            Self::Small(run, _) => run.for_each(visit),
            Self::Large(table) => table.each(visit),
        }
    }

    fn pick(&self, random: &mut Random) -> Option<&'a [u8]> {
        match *self {
            Self::Small(mut run, count) => run.nth(random.below(count.max(1))),
            Self::Large(table) => table.pick(random).map(|place| table.at(place)),
        }
    }

    fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&'a [u8])) -> u64 {
        match *self {
            Self::Small(run, _) => {
                run.for_each(visit);
                0
            }
            Self::Large(table) => table.scan(cursor, count, visit),
        }
    }
}

/// Answers with all elements. If they are long, gives their source instead, for `Work::finish`.
pub(crate) fn answer_all<L: Layout>(
    view: View<'_, Table<L>>,
    answer: &mut Answer<'_>,
    show: impl Show,
) -> Option<Box<dyn Source>>
where
    Table<L>: Structure<Layout = L>,
{
    if let View::Large(table) = view
        && let Some(snapshot) = table.snapshot()
    {
        return Some(snapshot.answer(answer.protocol(), show));
    }
    view.each(&mut |element| show(answer, element));
    None
}

/// The place of an element in a page, and its length.
fn find(page: &Page, key: &Packed<'_>, length: fn(&[u8]) -> Option<usize>) -> Option<(usize, usize)> {
    let (bytes, mut at) = (page.bytes(), 0);
    while let Some(length) = length(&bytes[at..]) {
        if key.leads(&bytes[at..]) {
            return Some((at, length));
        }
        at += length;
    }
    None
}

impl<L: Layout> KeyedEdit for Form<Table<L>>
where
    Table<L>: Structure<Layout = L>,
{
    fn write(&mut self, key: &Packed<'_>, value: Option<&Packed<'_>>) -> bool {
        self.settle_for(key.length() + value.map_or(0, Packed::length));
        let [first, second] = key.parts();
        let [third, fourth] = value.map_or([&[][..]; 2], Packed::parts);
        let pieces = [first, second, third, fourth];
        match self {
            Self::Small(page) => match find(page, key, L::length) {
                Some((at, length)) => page.splice(at, length, &pieces),
                None => {
                    page.splice(page.length(), 0, &pieces);
                    page.count += 1;
                    return true;
                }
            },
            Self::Large(table, changes) => {
                changes.add(Action::Write, L::ENTRIES, &pieces);
                let hash = key.hash();
                match table.find(hash, |element| key.leads(element)) {
                    Some(place) => table.replace(place, &pieces),
                    None => {
                        table.insert(hash, &pieces);
                        return true;
                    }
                }
            }
        }
        false
    }

    fn erase(&mut self, key: &Packed<'_>) -> bool {
        match self {
            Self::Small(page) => match find(page, key, L::length) {
                Some((at, length)) => {
                    page.splice(at, length, &[]);
                    page.count -= 1;
                    true
                }
                None => false,
            },
            Self::Large(table, changes) => match table.find(key.hash(), |element| key.leads(element)) {
                Some(place) => {
                    changes.add(Action::Erase, 1, &key.parts());
                    table.remove(place);
                    true
                }
                None => false,
            },
        }
    }
}

/// A table with these elements. Of those with the same key, the last one stays.
pub fn grown<L: Layout>(elements: Run<'_, L>) -> Table<L> {
    let count = elements.count();
    let spread_count = if Table::<L>::keeps_order(elements.bytes, count) { 0 } else { count };
    let mut table = Table::with_room(spread_count, elements.bytes.len());
    for element in elements {
        let hash = L::hash(element);
        let key = &element[..entry::length(element).unwrap_or(0)];
        match table.find(hash, |other| other.starts_with(key)) {
            Some(place) => table.replace(place, &[element]),
            None => table.insert(hash, &[element]),
        }
    }
    table
}

impl<L: Layout> Large for Table<L> {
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

    fn change(&mut self, changes: &[u8], is_part: bool) -> bool {
        let is_right = |change: &Change<'_>| {
            let entries = if change.deed == Action::Write { L::ENTRIES.into() } else { 1 };
            matches!(change.deed, Action::Write | Action::Erase)
                && change.entries.len() == entries
                && (0..entries).all(|index| change.is_text(index))
        };
        let Some(changes) = changes::all(changes, is_right) else { return false };
        for change in changes {
            let key = change.entries[0];
            let hash = entry::hash(key);
            match (change.deed, self.find(hash, |element| element.starts_with(key))) {
                (Action::Write, Some(place)) => self.replace(place, &[change.bytes]),
                (Action::Write, None) => self.insert(hash, &[change.bytes]),
                (_, Some(place)) => self.remove(place),
                (_, None) => {}
            }
        }
        is_part || self.count() > 0
    }

    fn show_part(&self, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
        let mut next = changes::place(cursor);
        while part.len() < bytes {
            next = self.scan(next, 1, |element| changes::write(part, Action::Write, L::ENTRIES, &[element]));
            if next == 0 {
                return false;
            }
        }
        changes::set_place(cursor, next);
        true
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}
