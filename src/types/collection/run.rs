//! Elements one behind another, as they lie in a page and in a small collection.
//!
//! ```text
//!   Members   | member | member | ..                lists and sets
//!   Pairs     | field | value | field | value | ..  hashes
//!   Scored    | score | member | ..                 sorted sets
//!   Links     | hash 4 B | page 4 B | ..            where the members of a large sorted set lie
//! ```
//!
//! Lives here: of what an element consists, and going over them. Not here: entries themselves (`entry`), changes (`page`).

use std::marker::PhantomData;

use super::entry;

/// Of what an element consists.
pub trait Layout: Send + Sync + 'static {
    /// Length of a page of a table, on average, above which there is one more. An element is found in three cache lines then, and what a page
    /// takes beside its elements is a tenth of them.
    const PAGE_BYTES: usize = 400;
    /// Longest page of a sequence with more than one element.
    const SEQUENCE_PAGE_BYTES_MAX: usize = 2048;
    /// Most elements of a table that keep the order of their insertion, if their entries are short. Above 0 only for elements that
    /// consist of entries.
    const ORDERED_COUNT_MAX: usize = 0;
    /// How many entries an element has.
    const ENTRIES: u8;
    /// Length of the first element. `None` behind the last one, or where there is none.
    fn length(bytes: &[u8]) -> Option<usize>;
    /// Hash of what it is found by.
    fn hash(element: &[u8]) -> u64;
    /// The primary sort key of sequences.
    fn least(_element: &[u8]) -> f64 {
        0.0
    }
}

/// Redis' `set-max-listpack-entries`: it keeps so many members in the order of their insertion, and scans them in one call.
pub(crate) const LISTPACK_COUNT_MAX: usize = 128;
/// Redis' `set-max-listpack-value` and `hash-max-listpack-value`: no text of such a collection is longer, in bytes.
const LISTPACK_TEXT_BYTES_MAX: usize = 64;

/// Whether the first entry of these bytes is short enough for a listpack of Redis.
pub(crate) fn fits_listpack(bytes: &[u8]) -> bool {
    entry::Entry::read(bytes).text_bytes() <= LISTPACK_TEXT_BYTES_MAX
}

/// One entry.
pub struct Members;
/// A field and its value.
pub struct Pairs;
/// A score and its member.
pub struct Scored;
/// Hash of a member, and the number of its page.
pub struct Links;

impl Layout for Members {
    const ORDERED_COUNT_MAX: usize = LISTPACK_COUNT_MAX;
    const ENTRIES: u8 = 1;

    #[inline(always)]
    fn length(bytes: &[u8]) -> Option<usize> {
        entry::length(bytes)
    }
    fn hash(element: &[u8]) -> u64 {
        entry::hash(element)
    }
}

#[inline(always)]
fn both(bytes: &[u8]) -> Option<usize> {
    let first = entry::length(bytes)?;
    Some(first + entry::length(&bytes[first..])?)
}

impl Layout for Pairs {
    const ORDERED_COUNT_MAX: usize = LISTPACK_COUNT_MAX;
    const ENTRIES: u8 = 2;

    #[inline(always)]
    fn length(bytes: &[u8]) -> Option<usize> {
        both(bytes)
    }
    fn hash(element: &[u8]) -> u64 {
        entry::hash(element)
    }
}

impl Layout for Scored {
    /// Each is compared with what is looked for, and has to be told of when it moves.
    const SEQUENCE_PAGE_BYTES_MAX: usize = 1024;
    const ENTRIES: u8 = 2;

    #[inline(always)]
    fn length(bytes: &[u8]) -> Option<usize> {
        both(bytes)
    }
    fn hash(element: &[u8]) -> u64 {
        entry::hash(second(element))
    }
    #[inline(always)]
    fn least(element: &[u8]) -> f64 {
        entry::score(element)
    }
}

impl Layout for Links {
    /// Sixteen: a cursor looks for the member of each, in a page of its own.
    const PAGE_BYTES: usize = 128;
    /// It is made of none.
    const ENTRIES: u8 = 0;

    #[inline(always)]
    fn length(bytes: &[u8]) -> Option<usize> {
        (bytes.len() >= 8).then_some(8)
    }
    fn hash(element: &[u8]) -> u64 {
        element.first_chunk().map_or(0, |hash| u32::from_le_bytes(*hash).into())
    }
}

/// The second entry of an element: a value, or a member behind its score.
#[inline]
pub fn second(element: &[u8]) -> &[u8] {
    &element[entry::length(element).unwrap_or(0)..]
}

/// Elements one behind another.
pub struct Run<'a, L> {
    /// Their bytes.
    pub bytes: &'a [u8],
    layout: PhantomData<L>,
}

impl<L> Clone for Run<'_, L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<L> Copy for Run<'_, L> {}

impl<'a, L: Layout> Run<'a, L> {
    /// Over these bytes.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, layout: PhantomData }
    }

    /// Where an element begins; the end of all where there are fewer.
    #[inline]
    pub fn offset(self, index: usize) -> usize {
        let mut at = 0;
        for _ in 0..index {
            match L::length(&self.bytes[at..]) {
                Some(length) => at += length,
                None => break,
            }
        }
        at
    }

    /// The elements from the last to the first.
    pub fn backwards(self) -> impl Iterator<Item = &'a [u8]> {
        let mut at = 0;
        let starts: Vec<usize> = self.map(|element| (at, at += element.len()).0).collect();
        starts.into_iter().rev().map(move |start| {
            let rest = &self.bytes[start..];
            &rest[..L::length(rest).unwrap_or(0)]
        })
    }
}

impl<'a, L: Layout> Iterator for Run<'a, L> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (element, rest) = self.bytes.split_at(L::length(self.bytes)?);
        self.bytes = rest;
        Some(element)
    }
}
