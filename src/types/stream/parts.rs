//! A large stream on its way to another node or a file, part by part, while commands go on changing it.
//!
//! ```text
//!   | head | groups with their consumers and pending entries | released entries | receipts | entries |
//!                                 ^ cursor
//! ```
//!
//! The receiver gets every change meanwhile. A change of a group or a receipt sets its subject whether or not that has come, and a later part can only
//! repeat it. Entries come last, because they can only be added at the end: those that are added meanwhile come with the last parts.
//!
//! Lives here: the cursor and the parts. Not here: taking them over (`large`).

use std::ops::Bound;

use super::changes::Change;
use super::id::Id;
use super::large::Stream;
use super::numbers::{Output, Reader};

/// Where the next part begins.
#[derive(Clone, Copy)]
enum Cursor<'a> {
    /// At this group or the next, at this consumer of it or the next, behind this pending id of it.
    Groups(&'a [u8], &'a [u8], Id),
    /// At this group or the next, at this released entry of it or the next.
    Released { group: &'a [u8], turn: u64, id: Id },
    /// At this receipt or the next.
    Receipts { producer: &'a [u8], message: &'a [u8] },
    /// Behind this id.
    Entries(Id),
}

impl<'a> Cursor<'a> {
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        Some(match reader.number()? {
            0 => Self::Groups(reader.text()?, reader.text()?, reader.id()?),
            1 => Self::Released { group: reader.text()?, turn: reader.number()?, id: reader.id()? },
            2 => Self::Receipts { producer: reader.text()?, message: reader.text()? },
            _ => Self::Entries(reader.id()?),
        })
    }

    fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self {
            Self::Groups(group, consumer, id) => {
                bytes.number(0);
                bytes.text(group);
                bytes.text(consumer);
                bytes.id(id);
            }
            Self::Released { group, turn, id } => {
                bytes.number(1);
                bytes.text(group);
                bytes.number(turn);
                bytes.id(id);
            }
            Self::Receipts { producer, message } => {
                bytes.number(2);
                bytes.text(producer);
                bytes.text(message);
            }
            Self::Entries(id) => {
                bytes.number(3);
                bytes.id(id);
            }
        }
        bytes
    }
}

/// See `Large::show_part`.
pub(super) fn show(stream: &Stream, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
    let mut place = Cursor::read(cursor).unwrap_or_else(|| {
        Change::Head(stream.head).write(part);
        if !stream.producers.is_unused() {
            Change::Ledger(stream.producers.ledger).write(part);
        }
        Cursor::Groups(b"", b"", Id::MIN)
    });
    let mut sent = loop {
        let (rest, next) = match place {
            Cursor::Groups(group, consumer, sent) => (
                show_groups(stream, (group, consumer, sent), bytes, part),
                Cursor::Released { group: b"", turn: 0, id: Id::MIN },
            ),
            Cursor::Released { group, turn, id } => {
                (show_released(stream, group, (turn, id), bytes, part), Cursor::Receipts { producer: b"", message: b"" })
            }
            Cursor::Receipts { producer, message } => {
                (show_receipts(stream, producer, message, bytes, part), Cursor::Entries(Id::MIN))
            }
            Cursor::Entries(sent) => break sent,
        };
        if let Some(rest) = rest {
            *cursor = rest;
            return true;
        }
        place = next;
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

/// As `show_groups`, for released entries.
fn show_released(stream: &Stream, start: &[u8], first: (u64, Id), bytes: usize, part: &mut Vec<u8>) -> Option<Vec<u8>> {
    let mut has_written = false;
    let groups = stream.groups.by_name.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
    for (name, group) in groups.filter(|(_, group)| !group.released.is_empty()) {
        Change::Group(name, group.progress).write(part);
        let (turn, id) = if **name == *start { first } else { (0, Id::MIN) };
        for (id, release) in group.released_from(turn, id) {
            if has_written && part.len() >= bytes {
                return Some(Cursor::Released { group: name, turn: release.turn, id }.to_bytes());
            }
            Change::Released(id, release).write(part);
            has_written = true;
        }
    }
    None
}

/// As `show_groups`, for receipts.
fn show_receipts(stream: &Stream, producer: &[u8], message: &[u8], bytes: usize, part: &mut Vec<u8>) -> Option<Vec<u8>> {
    for (index, receipt) in stream.producers.from(producer, message).enumerate() {
        if index > 0 && part.len() >= bytes {
            return Some(Cursor::Receipts { producer: receipt.producer, message: receipt.message }.to_bytes());
        }
        Change::Receipt(receipt).write(part);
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
