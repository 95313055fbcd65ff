//! A large stream on its way to another node or a file, part by part, while commands go on changing it.
//!
//! ```text
//!   | head | groups with their consumers and pending entries | entries |
//!                                 ^ cursor
//! ```
//!
//! The receiver gets every change meanwhile. A change of a group sets its subject whether or not that has come, and a later part can only
//! repeat it. Entries come last, because they can only be added at the end: those that are added meanwhile come with the last parts.
//!
//! Lives here: the cursor and the parts. Not here: taking them over (`large`).

use std::ops::Bound;

use super::changes::Change;
use super::id::Id;
use super::large::Stream;
use super::numbers::{Output, Reader};

/// Where the next part begins.
enum Cursor<'a> {
    /// At this group or the next, at this consumer of it or the next, behind this pending id of it.
    Groups(&'a [u8], &'a [u8], Id),
    /// Behind this id.
    Entries(Id),
}

impl<'a> Cursor<'a> {
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let id = reader.id()?;
        Some(reader.text().zip(reader.text()).map_or(Self::Entries(id), |(group, consumer)| Self::Groups(group, consumer, id)))
    }

    fn to_bytes(&self) -> Vec<u8> {
        let (Self::Groups(.., id) | Self::Entries(id)) = *self;
        let mut bytes = Vec::new();
        bytes.id(id);
        if let Self::Groups(group, consumer, _) = self {
            bytes.text(group);
            bytes.text(consumer);
        }
        bytes
    }
}

/// See `Large::show_part`.
pub(super) fn show(stream: &Stream, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
    let place = Cursor::read(cursor).unwrap_or_else(|| {
        Change::Head(stream.head).write(part);
        Cursor::Groups(b"", b"", Id::MIN)
    });
    let mut sent = match place {
        Cursor::Entries(sent) => sent,
        Cursor::Groups(group, consumer, sent) => match show_groups(stream, (group, consumer, sent), bytes, part) {
            Some(next) => {
                *cursor = next;
                return true;
            }
            None => Id::MIN,
        },
    };
    let first = sent.next().map_or(stream.entries.count(), |next| stream.entries.rank(next));
    let start = part.len();
    stream.entries.each(first, |entry| {
        // Behind others, a long entry might not fit a frame.
        let fits = part.len() == start || entry.packed_bytes() <= OWN_PART_BYTES;
        if fits {
            Change::Entry(entry).write(part);
            sent = entry.id;
        }
        fits && part.len() < bytes
    });
    *cursor = Cursor::Entries(sent).to_bytes();
    sent < stream.entries.top()
}

/// Writes groups until the part is full, and returns the cursor then. `None` when all are written.
fn show_groups(stream: &Stream, start: (&[u8], &[u8], Id), bytes: usize, part: &mut Vec<u8>) -> Option<Vec<u8>> {
    let from = |name| (Bound::Included(name), Bound::Unbounded);
    // No name lies between one and the same with a zero behind it.
    let behind = |name: &[u8]| [name, &[0]].concat();
    for (group_name, group) in stream.groups.by_name.range::<[u8], _>(from(start.0)) {
        Change::Group(group_name, group.progress).write(part);
        let is_begun = **group_name == *start.0;
        for (name, consumer) in group.consumers.range::<[u8], _>(from(if is_begun { start.1 } else { b"" })) {
            Change::Consumer(name, consumer.times).write(part);
            let sent = if is_begun && **name == *start.1 { start.2 } else { Id::MIN };
            for (id, pending) in group.pending_of(consumer, sent).filter(|(id, _)| *id > sent) {
                Change::Pending(id, pending.delivery).write(part);
                if part.len() >= bytes {
                    return Some(Cursor::Groups(group_name, name, id).to_bytes());
                }
            }
            if part.len() >= bytes {
                return Some(Cursor::Groups(group_name, &behind(name), Id::MIN).to_bytes());
            }
        }
        if part.len() >= bytes {
            return Some(Cursor::Groups(&behind(group_name), b"", Id::MIN).to_bytes());
        }
    }
    None
}

/// See `Large::follow`. After `XSETID`, a new entry may have a lesser id than one that was sent and has gone since.
pub(super) fn follow(cursor: &mut Vec<u8>, changes: &[u8]) {
    let Some(Cursor::Entries(mut sent)) = Cursor::read(cursor) else { return };
    let mut reader = Reader(changes);
    while let Some(change) = Change::read(&mut reader) {
        if let Change::Add(entry) = change {
            sent = sent.min(entry.id.previous().unwrap_or_default());
        }
    }
    *cursor = Cursor::Entries(sent).to_bytes();
}

/// An entry of more bytes does not share a part with earlier entries.
const OWN_PART_BYTES: usize = 16 << 10;
