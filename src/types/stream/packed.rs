//! The packed form of a stream: what small streams, other nodes and files have. These bytes are stored: they never change.
//!
//! ```text
//!   | last id | greatest deleted id | entries added | count | bytes of entries | entry | entry | .. | groups | producers |
//!
//!   groups, as changes:   | group | consumer | pending | pending | .. | consumer | .. | released | .. | group | ..    by name, id or turn
//!   producers, likewise:  | ledger, unless it is the default | receipt | receipt | ..                             by their names
//! ```
//!
//! Equal streams have equal bytes, whatever their history, so two nodes never repair each other in vain.
//!
//! Lives here: the form and its check. Not here: its elements (`entry`, `changes`), the large form (`large`).

use super::entry::{ById, Entry};
use super::id::Id;
use super::large::Stream;
use super::numbers::{Output, Reader};
use crate::call::Content;
use crate::types::collection::run::Run;

/// The metadata of a stream. It outlives the entries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Head {
    /// The next entry gets a greater id.
    pub last: Id,
    /// The greatest id that `XDEL` has removed.
    pub deleted: Id,
    /// How many entries were ever added.
    pub added: u64,
}

impl Head {
    pub fn write(self, output: &mut impl Output) {
        output.id(self.last);
        output.id(self.deleted);
        output.number(self.added);
    }

    pub fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { last: reader.id()?, deleted: reader.id()?, added: reader.number()? })
    }

    /// When an entry has been added.
    pub fn with(self, last: Id) -> Self {
        Self { last, added: self.added.wrapping_add(1), ..self }
    }
}

/// A packed form in its parts. The default is a new stream.
#[derive(Clone, Copy, Default)]
pub(super) struct Packed<'a> {
    pub head: Head,
    pub count: usize,
    pub entries: &'a [u8],
    /// The groups, and behind them the producers.
    pub groups: &'a [u8],
}

impl<'a> Packed<'a> {
    #[inline]
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let (head, count) = (Head::read(&mut reader)?, usize::try_from(reader.number()?).ok()?);
        Some(Self { head, count, entries: reader.text()?, groups: reader.0 })
    }

    pub fn run(self) -> Run<'a, ById> {
        Run::new(self.entries)
    }

    /// Whether commands work on these bytes as they are.
    pub fn is_small(self) -> bool {
        self.groups.is_empty() && self.entries.len() <= crate::types::collection::PACKED_BYTES_MAX
    }
}

/// Writes what stands in front of the entries.
pub(super) fn write_front(head: Head, count: usize, entries_bytes: usize, output: &mut impl Output) {
    head.write(output);
    output.number(count as u64);
    output.number(entries_bytes as u64);
}

/// Whether these bytes are the packed form of a stream. Total: any bytes.
pub(super) fn check(bytes: &[u8]) -> bool {
    let Some(packed) = Packed::read(bytes) else { return false };
    let (mut reader, mut top) = (Reader(packed.entries), Id::MIN);
    for _ in 0..packed.count {
        match Entry::read_checked(&mut reader) {
            Some(entry) if entry.id > top => top = entry.id,
            _ => return false,
        }
    }
    // Groups are right, and in their one order, if they are packed to the same bytes again.
    let has_right_groups = || {
        let groups = Packed { groups: packed.groups, ..Packed::default() };
        Packed::read(&Content::Large(&Stream::of(groups)).packed()).is_some_and(|again| again.groups == packed.groups)
    };
    reader.0.is_empty() && top <= packed.head.last && (packed.groups.is_empty() || has_right_groups())
}
