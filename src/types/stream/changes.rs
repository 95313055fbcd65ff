//! The changes to a stream, as commands make them and as other nodes and the log receive them. These bytes are stored: they never change.
//!
//! ```text
//!   1 head      last id, greatest deleted id, entries added        6 group         name, last id, entries read + 1
//!   2 add       entry; it is the last id, and counts as added      7 group gone    name
//!   3 entry     entry of a part; the head stays                    8 consumer      name, seen ms, active ms + 1
//!   4 erase     id; it may be the greatest deleted id              9 consumer gone name
//!   5 cut       id: all entries up to it go                       10 pending       id, delivered ms, deliveries
//!                                                                 11 settled       id
//!   format 2:
//!  12 released  id, turn, deliveries                              14 receipt       producer, message, id
//!  13 ledger    seconds, receipts a producer, added, duplicates   15 receipt gone  producer, message
//!                                                                 16 receipts gone
//! ```
//!
//! 8, 9, 11 and 12 concern the group of the last 6, and 10 the consumer of the last 8. 6, 8, 10, 12 and 14 add their subject or replace
//! its numbers. Only the commands that need format 2 write it, and they ask `check_ring` first.
//!
//! Lives here: writing and reading changes. Not here: their effect (`large`, `groups`, `producers`).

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
    Released(Id, Release),
    Ledger(Ledger),
    Receipt(Receipt<'a>),
    ReceiptGone { producer: &'a [u8], message: &'a [u8] },
    ReceiptsGone,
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

impl Delivery {
    /// The count after one more delivery.
    pub fn next_count(self) -> u64 {
        self.count + u64::from(self.count < DELIVERIES_MAX)
    }
}

/// The count that `XNACK FATAL` sets. It stays.
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// A pending entry without a consumer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    /// Its place among the group's released entries: the least is claimed first.
    pub turn: u64,
    /// How often it was delivered.
    pub count: u64,
}

/// The settings and counts of a stream's idempotent producers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Ledger {
    pub window: Window,
    /// Receipts that were ever given.
    pub added: u64,
    /// Messages that were ever recognised by a receipt.
    pub duplicates: u64,
}

/// How long receipts are kept, and how many for each producer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Window {
    pub duration_s: u64,
    pub count_max: u64,
}

impl Window {
    /// The bounds of Redis.
    pub const MAX: Self = Self { duration_s: 86_400, count_max: 10_000 };

    pub fn checked(duration_s: u64, count_max: u64) -> Option<Self> {
        let fits = (1..=Self::MAX.duration_s).contains(&duration_s) && (1..=Self::MAX.count_max).contains(&count_max);
        fits.then_some(Self { duration_s, count_max })
    }
}

/// The defaults of Redis. Stored streams without a ledger mean these, so they never change.
impl Default for Window {
    fn default() -> Self {
        Self { duration_s: 100, count_max: 100 }
    }
}

/// The proof that a producer's message has become an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receipt<'a> {
    pub producer: &'a [u8],
    pub message: &'a [u8],
    pub id: Id,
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
            Self::Pending(id, Delivery { at_ms: place, count }) | Self::Released(id, Release { turn: place, count }) => {
                output.id(id);
                output.number(place);
                output.number(count);
            }
            Self::Ledger(Ledger { window, added, duplicates }) => {
                [window.duration_s, window.count_max, added, duplicates].into_iter().for_each(|number| output.number(number));
            }
            Self::Receipt(Receipt { producer, message, id }) => {
                output.text(producer);
                output.text(message);
                output.id(id);
            }
            Self::ReceiptGone { producer, message } => {
                output.text(producer);
                output.text(message);
            }
            Self::ReceiptsGone => {}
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
            Self::Released(..) => 12,
            Self::Ledger(_) => 13,
            Self::Receipt(_) => 14,
            Self::ReceiptGone { .. } => 15,
            Self::ReceiptsGone => 16,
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
            12 => {
                let id = reader.id().filter(|id| *id > Id::MIN)?;
                Self::Released(id, Release { turn: reader.number()?, count: reader.number()? })
            }
            13 => {
                let window = Window::checked(reader.number()?, reader.number()?)?;
                Self::Ledger(Ledger { window, added: reader.number()?, duplicates: reader.number()? })
            }
            14 => Self::Receipt(Receipt { producer: reader.text()?, message: reader.text()?, id: reader.id()? }),
            15 => Self::ReceiptGone { producer: reader.text()?, message: reader.text()? },
            16 => Self::ReceiptsGone,
            _ => return None,
        })
    }

    #[inline]
    pub fn length(self) -> usize {
        Length::of(|length| self.write(length))
    }
}
