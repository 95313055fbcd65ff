//! One entry: its id, and fields with values.
//!
//! ```text
//!   packed      | length | ms        | sequence | 2 * pairs     | name | value | name | value | ..
//!   in a page   | length | ms - base | sequence | 2 * shape + 1 | value | value | ..
//! ```
//!
//! Names and values are texts of `collection::entry`. The packed form spells the names out, so its bytes depend on nothing but the entry.
//! Base and shapes are known only to the memory of one large stream.
//!
//! Lives here: the packed form, and the answer. Not here: the form in a page (`entries`).

use super::id::Id;
use super::numbers::{Length, Output, Reader};
use crate::call::Answer;
use crate::types::collection::run::{Layout, Members, Run};
use crate::types::collection::{Entry as Text, Packed, entry as text};

/// An entry where it lies.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Entry<'a> {
    pub id: Id,
    pub pairs_count: usize,
    /// The names of its shape; empty where they stand among `texts`.
    pub names: &'a [u8],
    pub texts: &'a [u8],
}

impl<'a> Entry<'a> {
    /// An entry with these names and values, which are packed into `space`.
    pub fn of(id: Id, words: &[&[u8]], space: &'a mut Vec<u8>) -> Self {
        words.iter().for_each(|word| Packed::of(word).parts().iter().for_each(|part| space.extend_from_slice(part)));
        Self { id, pairs_count: words.len() / 2, names: &[], texts: space }
    }

    /// Reads a packed entry that has passed `read_checked`.
    #[inline]
    pub fn read(element: &'a [u8]) -> Self {
        let (id, mark, texts) = split(element).unwrap_or_default();
        Self { id, pairs_count: mark / 2, names: &[], texts }
    }

    /// Reads the next packed entry. Total: any bytes.
    pub fn read_checked(reader: &mut Reader<'a>) -> Option<Self> {
        let (id, mark, texts) = split(reader.0)?;
        reader.text()?;
        let mut rest = texts;
        for _ in 0..mark {
            let length = text::check(rest).filter(|_| !matches!(Text::read(rest), Text::Fraction(_)))?;
            rest = &rest[length..];
        }
        let is_right = rest.is_empty() && mark > 0 && mark % 2 == 0 && id > Id::MIN;
        is_right.then_some(Self { id, pairs_count: mark / 2, names: &[], texts })
    }

    /// Names and values, each a packed text.
    #[inline]
    pub fn pairs(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let (mut names, mut texts) = (Run::<Members>::new(self.names), Run::<Members>::new(self.texts));
        std::iter::from_fn(move || Some((names.next().or_else(|| texts.next())?, texts.next()?)))
    }

    /// Writes the packed form.
    #[inline]
    pub fn write(self, output: &mut impl Output) {
        write_front(self.id, 2 * self.pairs_count, self.names.len() + self.texts.len(), output);
        if self.names.is_empty() {
            return output.bytes(self.texts);
        }
        for (name, value) in self.pairs() {
            output.bytes(name);
            output.bytes(value);
        }
    }

    /// Length of the packed form. O(1).
    #[inline]
    pub fn packed_bytes(self) -> usize {
        let texts_bytes = self.names.len() + self.texts.len();
        Length::of(|length| write_front(self.id, 2 * self.pairs_count, texts_bytes, length)) + texts_bytes
    }

    #[inline]
    pub fn answer(self, answer: &mut Answer<'_>) {
        answer.array(2);
        self.answer_parts(answer);
    }

    /// The id and the fields, without the array around them.
    #[inline]
    pub fn answer_parts(self, answer: &mut Answer<'_>) {
        self.id.answer(answer);
        answer.array(2 * self.pairs_count);
        for (name, value) in self.pairs() {
            Text::read(name).answer(answer);
            Text::read(value).answer(answer);
        }
    }
}

/// Writes what stands in front of the texts, in either form.
#[inline]
pub(super) fn write_front(id: Id, mark: usize, texts_bytes: usize, output: &mut impl Output) {
    let numbers_bytes = Length::of(|length| (length.id(id), length.number(mark as u64)).1);
    output.number((numbers_bytes + texts_bytes) as u64);
    output.id(id);
    output.number(mark as u64);
}

/// The id, the mark behind it and the texts, in either form.
#[inline]
pub(super) fn split(element: &[u8]) -> Option<(Id, usize, &[u8])> {
    let mut reader = Reader(Reader(element).text()?);
    Some((reader.id()?, usize::try_from(reader.number()?).ok()?, reader.0))
}

/// Entries as elements of a `Run` or a `Sequence`.
pub(super) struct ById;

impl Layout for ById {
    /// It is not made of the entries of other collections.
    const ENTRIES: u8 = 0;

    #[inline(always)]
    fn length(bytes: &[u8]) -> Option<usize> {
        let mut reader = Reader(bytes);
        reader.text().map(|_| bytes.len() - reader.0.len())
    }

    fn hash(_: &[u8]) -> u64 {
        0
    }

    #[inline(always)]
    fn least(element: &[u8]) -> f64 {
        let mut reader = Reader(element);
        reader.number().and_then(|_| reader.number()).unwrap_or(0) as f64
    }
}
