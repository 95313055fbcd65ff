//! What changes in a stream, as commands make it and as other nodes and the log are told of it. These bytes are stored: they never change.
//!
//! ```text
//!   1 head      last id, greatest deleted id, entries added        6 group         name, last id, entries read + 1
//!   2 add       entry; it is the last id, and counts as added      7 group gone    name
//!   3 entry     entry of a part; the head stays                    8 consumer      name, seen ms, active ms + 1
//!   4 erase     id; it may be the greatest deleted id              9 consumer gone name
//!   5 cut       id: all entries up to it go                       10 pending       id, delivered ms, deliveries
//!                                                                 11 settled       id
//! ```
//!
//! 8, 9 and 11 concern the group of the last 6, and 10 the consumer of the last 8. 6, 8 and 10 add their subject or replace its numbers.
//!
//! Lives here: writing and reading changes. Not here: their effect (`large`, `groups`).

use super::entry::Entry;
use super::id::Id;
use super::numbers::{Length, Output, Reader};
use super::packed::Head;

#[derive(Clone, Copy, Debug)]
pub(super) enum Change<'a> {
    Head(Head),
    Add(Entry<'a>),
    Entry(Entry<'a>),
    Erase(Id),
    Cut(Id),
    Group(&'a [u8], Progress),
    GroupGone(&'a [u8]),
    Consumer(&'a [u8], Times),
    ConsumerGone(&'a [u8]),
    Pending(Id, Delivery),
    Settled(Id),
}

/// How far a group has read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub last: Id,
    /// How many of all entries that were ever added lie up to `last`, if that is known.
    pub read: Option<i64>,
}

/// The moments of a consumer, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    /// Its last request.
    pub seen_ms: u64,
    /// The last request that gave it an entry.
    pub active_ms: Option<u64>,
}

/// When a pending entry was last delivered, and how often.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub at_ms: u64,
    pub count: u64,
}

impl<'a> Change<'a> {
    #[inline]
    pub fn write(self, output: &mut impl Output) {
        output.number(self.code());
        match self {
            Self::Head(head) => head.write(output),
            Self::Add(entry) | Self::Entry(entry) => entry.write(output),
            Self::Erase(id) | Self::Cut(id) | Self::Settled(id) => output.id(id),
            Self::GroupGone(name) | Self::ConsumerGone(name) => output.text(name),
            Self::Group(name, Progress { last, read }) => {
                output.text(name);
                output.id(last);
                output.number(read.map_or(0, |read| read.wrapping_add(1) as u64));
            }
            Self::Consumer(name, Times { seen_ms, active_ms }) => {
                output.text(name);
                output.number(seen_ms);
                output.number(active_ms.map_or(0, |ms| ms + 1));
            }
            Self::Pending(id, Delivery { at_ms, count }) => {
                output.id(id);
                output.number(at_ms);
                output.number(count);
            }
        }
    }

    #[inline]
    fn code(self) -> u64 {
        match self {
            Self::Head(_) => 1,
            Self::Add(_) => 2,
            Self::Entry(_) => 3,
            Self::Erase(_) => 4,
            Self::Cut(_) => 5,
            Self::Group(..) => 6,
            Self::GroupGone(_) => 7,
            Self::Consumer(..) => 8,
            Self::ConsumerGone(_) => 9,
            Self::Pending(..) => 10,
            Self::Settled(_) => 11,
        }
    }

    /// Reads the next change. Total: any bytes.
    pub fn read(reader: &mut Reader<'a>) -> Option<Self> {
        Some(match reader.number()? {
            1 => Self::Head(Head::read(reader)?),
            2 => Self::Add(Entry::read_checked(reader)?),
            3 => Self::Entry(Entry::read_checked(reader)?),
            4 => Self::Erase(reader.id()?),
            5 => Self::Cut(reader.id()?),
            6 => Self::Group(
                reader.text()?,
                Progress { last: reader.id()?, read: reader.number()?.checked_sub(1).map(|read| read as i64) },
            ),
            7 => Self::GroupGone(reader.text()?),
            8 => {
                Self::Consumer(reader.text()?, Times { seen_ms: reader.number()?, active_ms: reader.number()?.checked_sub(1) })
            }
            9 => Self::ConsumerGone(reader.text()?),
            10 => {
                let id = reader.id().filter(|id| *id > Id::MIN)?;
                Self::Pending(id, Delivery { at_ms: reader.number()?, count: reader.number()? })
            }
            11 => Self::Settled(reader.id()?),
            _ => return None,
        })
    }

    #[inline]
    pub fn length(self) -> usize {
        Length::of(|length| self.write(length))
    }
}
