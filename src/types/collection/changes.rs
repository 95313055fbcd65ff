//! The changes to a large collection, as they are sent to other nodes that have the same collection.
//!
//! ```text
//!   HSET h name Ann  -->  | write, 2 | name | Ann |          LPOP l   -->  | remove, 2 | 0 | 1 |
//!   HDEL h name      -->  | erase, 1 | name |                RPUSH l x --> | insert, 2 | 70 | x |
//!
//!   a part of a collection is told in the same way:          | write, 2 | name | Ann | write, 2 | .. |
//! ```
//!
//! A byte in front of each change tells what it is and how many entries follow. Where elements are found by themselves, a change means the same
//! whatever else is there: so those that take place while a collection is on its way, part by part, go between the parts.
//!
//! Lives here: writing and reading changes. Not here: what a type makes of them (`keyed`, `zset::ranking`, `list::elements`), who is told.

use std::cell::Cell;

use arrayvec::ArrayVec;

use super::entry::{self, Entry};
use crate::call::Large;
use crate::limits::{CHANGES_BYTES_MAX, changes_bytes_max};

old_paths!(types::collection::changes);

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Action {
    /// An element is there, in place of the one that is found by the same entry. In a list it is the last one.
    Write = 1,
    /// The element that is found by an entry goes.
    Erase = 2,
    /// Those of a sorted set go from one element to another, both included.
    Cut = 3,
    /// An element of a list comes to have this number.
    Insert = 4,
    /// Another element takes the place of the one with this number.
    Replace = 5,
    /// From this number on, so many elements of a list go.
    Remove = 6,
}

impl Action {
    fn of(number: u8) -> Option<Self> {
        [Self::Write, Self::Erase, Self::Cut, Self::Insert, Self::Replace, Self::Remove]
            .into_iter()
            .find(|deed| *deed as u8 == number)
    }
}

/// Most entries of a change.
const ENTRIES_MAX: usize = 4;
/// Bytes of changes that may follow a long first one: the trimming behind a long entry of a stream.
const SHORT_BYTES_MAX: usize = 32;
/// Longest memory for changes that is kept for the next command, in bytes.
const SPACE_KEPT_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// Memory in which changes are noted.
    static SPACE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Changes of one command, while they are made.
pub struct Changes {
    bytes: Vec<u8>,
    is_told: bool,
    first_bytes: usize,
    bytes_max: usize,
}

impl Changes {
    /// Those of a collection of which nobody else has the like.
    pub fn untold() -> Self {
        Self { bytes: Vec::new(), is_told: false, first_bytes: 0, bytes_max: 0 }
    }

    /// Those of one that others have as it is now, if there are others.
    pub fn begin(is_told: bool) -> Self {
        let bytes = if is_told { SPACE.take() } else { Vec::new() };
        let mut changes = Self { bytes, is_told, first_bytes: 0, bytes_max: CHANGES_BYTES_MAX };
        changes.bytes.clear();
        changes
    }

    /// As `begin`, for this collection: the longer it is, the more changes are worth telling.
    #[inline]
    pub(crate) fn of(is_told: bool, collection: &impl Large) -> Self {
        let mut changes = Self::begin(is_told);
        if is_told {
            changes.bytes_max = changes_bytes_max(collection.packed_bytes());
        }
        changes
    }

    /// Notes a change: so many entries, in any number of pieces.
    #[inline]
    pub fn add(&mut self, deed: Action, entries: u8, pieces: &[&[u8]]) {
        if self.is_told {
            self.note(deed, entries, pieces);
        }
    }

    fn note(&mut self, deed: Action, entries: u8, pieces: &[&[u8]]) {
        self.add_with(|bytes| write(bytes, deed, entries, pieces));
    }

    /// Notes a change of a type that has bytes of its own for them.
    #[inline]
    pub(crate) fn add_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if self.is_told {
            let before = self.bytes.len();
            write(&mut self.bytes);
            // The first change may have any length, and must not cost a short one behind it a whole copy.
            self.first_bytes = if before == 0 { self.bytes.len() } else { self.first_bytes };
            self.is_told = self.bytes.len() <= self.bytes_max.max(self.first_bytes + SHORT_BYTES_MAX);
        }
    }

    /// The changes to send to other nodes; `None` if the whole collection must be sent.
    pub fn told(&self) -> Option<&[u8]> {
        self.is_told.then_some(&self.bytes)
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        // Kept for the next command.
        if self.bytes.capacity() > 0 && self.bytes.capacity() <= SPACE_KEPT_BYTES_MAX {
            SPACE.set(std::mem::take(&mut self.bytes));
        }
    }
}

/// Writes one change.
pub fn write(output: &mut Vec<u8>, deed: Action, entries: u8, pieces: &[&[u8]]) {
    output.push(deed as u8 | entries << 4);
    pieces.iter().for_each(|piece| output.extend_from_slice(piece));
}

/// A change as it was told.
#[derive(Clone, Debug)]
pub struct Change<'a> {
    /// The kind of the change.
    pub deed: Action,
    /// All entries.
    pub bytes: &'a [u8],
    /// Each of them.
    pub entries: ArrayVec<&'a [u8], ENTRIES_MAX>,
}

impl Change<'_> {
    /// An entry that is a number of elements.
    pub fn number(&self, index: usize) -> Option<usize> {
        match Entry::read(self.entries.get(index)?) {
            Entry::Number(number) => usize::try_from(number).ok(),
            _ => None,
        }
    }

    /// Whether an entry is there that is a text, or a number that is one.
    pub fn is_text(&self, index: usize) -> bool {
        self.entries.get(index).is_some_and(|entry| !matches!(Entry::read(entry), Entry::Fraction(_)))
    }
}

/// The first change; the rest stays. `None` where there is none, whatever these bytes are.
fn read<'a>(changes: &mut &'a [u8]) -> Option<Change<'a>> {
    let (&head, behind) = changes.split_first()?;
    let (deed, count) = (Action::of(head & 0xf)?, usize::from(head >> 4));
    let (mut rest, mut entries) = (behind, ArrayVec::new());
    for _ in 0..count {
        let (entry, others) = rest.split_at(entry::check(rest)?);
        entries.try_push(entry).ok()?;
        rest = others;
    }
    *changes = rest;
    Some(Change { deed, bytes: &behind[..behind.len() - rest.len()], entries })
}

/// All changes, if these bytes are nothing else, and `is_right` says so of each. Total: any bytes.
pub fn all<'a>(changes: &'a [u8], is_right: impl Fn(&Change<'a>) -> bool) -> Option<impl Iterator<Item = Change<'a>>> {
    let mut rest = changes;
    while !rest.is_empty() {
        read(&mut rest).filter(&is_right)?;
    }
    let mut rest = changes;
    Some(std::iter::from_fn(move || read(&mut rest)))
}

/// A place among numbered elements, as it is kept between two parts: the number of those in front of it.
pub fn place(cursor: &[u8]) -> u64 {
    cursor.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Keeps such a place.
pub fn set_place(cursor: &mut Vec<u8>, place: u64) {
    cursor.clear();
    cursor.extend_from_slice(&place.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::collection::Packed;

    #[test]
    fn changes_come_as_they_were_told_and_cut_ones_do_not() {
        let mut changes = Changes::begin(true);
        let (field, value) = (Packed::of(b"field"), Packed::of(b"7"));
        let [first, second] = field.parts();
        changes.add(Action::Write, 2, &[first, second, value.parts()[0]]);
        changes.add(Action::Erase, 1, &field.parts());
        let told = changes.told().unwrap().to_vec();
        let read: Vec<_> =
            all(&told, |change| change.is_text(0)).unwrap().map(|change| (change.deed, change.entries.len())).collect();
        assert_eq!(read, [(Action::Write, 2), (Action::Erase, 1)]);
        let ends = [0, 1 + first.len() + second.len() + 1, told.len()];
        for end in 0..=told.len() {
            assert_eq!(all(&told[..end], |_| true).is_some(), ends.contains(&end), "cut at {end}");
        }
        assert!(all(&told, |change| change.deed == Action::Write).is_none());
    }

    #[test]
    fn many_changes_are_not_told_and_a_long_one_is() {
        let text = vec![b'x'; CHANGES_BYTES_MAX];
        let long = Packed::of(&text);
        let mut changes = Changes::begin(true);
        changes.add(Action::Erase, 1, &long.parts());
        assert!(changes.told().is_some());
        changes.add(Action::Erase, 1, &long.parts());
        changes.add(Action::Erase, 1, &[b"\0"]);
        assert!(changes.told().is_none() && Changes::untold().told().is_none());
    }
}
