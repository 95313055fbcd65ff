//! A stream in an RDB file, part by part.
//!
//! ```text
//!   15 19 21   see `types::stream::dump`
//!   26         ends with the ids of idempotent producers: duration, size, (producer, (its id, entry's id) ..) .., two counters
//!   27         also ends each group with the ids that were released by XNACK
//! ```
//!
//! Lives here: the walk, and the entries of a block. Not here: the commands that rebuild a stream (`target::stream`).

use std::fmt;

use super::input::{Input, Output};
use super::value::{self, Walk};
use crate::node::tools::transfer::Stop;
use crate::types::keys::dump::packed::Listpack;

/// In the order of the file: entries, the head, then each group with its pending entries and its consumers.
pub(in crate::node::tools::transfer) enum Part<'a> {
    Entry(Entry<'a>),
    Head {
        last: Id,
        deleted: Id,
        added_count: u64,
    },
    /// `read_count` is -1 if it is unknown.
    Group {
        name: &'a [u8],
        last: Id,
        read_count: i64,
    },
    /// In rising order.
    Pending {
        id: Id,
        delivered_ms: u64,
        deliveries_count: u64,
    },
    Consumer(&'a [u8]),
    /// A pending entry belongs to the last consumer.
    Claimed(Id),
    /// A pending entry belongs to no consumer.
    Released(Id),
    GroupEnd,
    /// The settings of XCFGSET.
    Idempotence {
        duration_s: u64,
        size: u64,
    },
    /// The stream remembers that a message of an idempotent producer has become this entry.
    Receipt {
        producer: &'a [u8],
        message: &'a [u8],
        id: Id,
    },
}

/// The milliseconds in the upper half, and the sequence in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node::tools::transfer) struct Id(pub u128);

pub(in crate::node::tools::transfer) struct Entry<'a> {
    pub id: Id,
    pub pairs_count: u64,
    /// The names, if they are those of the block.
    names: Option<Listpack<'a>>,
    texts: Listpack<'a>,
}

impl Id {
    fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Stop> {
        Ok(Self::new(input.length()?, input.length()?))
    }

    fn read_raw(input: &mut Input<'_>) -> Result<Self, Stop> {
        input.array().map(|bytes| Self(u128::from_be_bytes(bytes)))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.0 >> 64, self.0 as u64)
    }
}

impl Entry<'_> {
    /// Gives each name and then its value, whole.
    pub fn texts(mut self, output: Output<'_>) -> Result<(), Stop> {
        let mut give = |list: &mut Listpack<'_>| match list.element() {
            Some(Err(number)) => output(itoa::Buffer::new().format(number).as_bytes()),
            // The elements were counted when the entry was found.
            text => output(text.and_then(Result::ok).unwrap_or_default()),
        };
        (0..self.pairs_count).try_for_each(|_| {
            give(self.names.as_mut().unwrap_or(&mut self.texts))?;
            give(&mut self.texts)
        })
    }
}

pub(super) fn walk(walk: &mut Walk<'_, '_, '_>, form: u8, buffer: &mut Vec<u8>) -> Result<(), Stop> {
    for _ in 0..walk.input.length()? {
        let first = walk.load(buffer)?.then(|| buffer[..].try_into().map(u128::from_be_bytes));
        let first = first.transpose().map_err(|_| walk.input.damaged())?;
        if let (true, Some(first)) = (walk.load(buffer)?, first) {
            let mut given = Ok(());
            let whole = entries(Id(first), buffer, &mut |entry| {
                given = give(walk, Part::Entry(entry));
                given.is_ok()
            });
            given?;
            whole.ok_or_else(|| walk.input.damaged())?;
        }
    }
    let (mut added_count, last, mut deleted) = (walk.input.length()?, Id::read(walk.input)?, Id::default());
    if form >= 19 {
        Id::read(walk.input)?;
        (deleted, added_count) = (Id::read(walk.input)?, walk.input.length()?);
    }
    give(walk, Part::Head { last, deleted, added_count })?;
    (0..walk.input.length()?).try_for_each(|_| group(walk, form, buffer))?;
    if form >= 26 {
        let [duration_s, size] = [walk.input.length()?, walk.input.length()?];
        give(walk, Part::Idempotence { duration_s, size })?;
        (0..walk.input.length()?).try_for_each(|_| producer(walk, buffer))?;
        walk.input.skip_lengths(2)?;
    }
    Ok(())
}

fn group(walk: &mut Walk<'_, '_, '_>, form: u8, name: &mut Vec<u8>) -> Result<(), Stop> {
    walk.load(name)?;
    let last = Id::read(walk.input)?;
    let read_count = if form >= 19 { walk.input.length()? as i64 } else { -1 };
    give(walk, Part::Group { name, last, read_count })?;
    for _ in 0..walk.input.length()? {
        let (id, delivered_ms, deliveries_count) = (Id::read_raw(walk.input)?, walk.input.time()? as u64, walk.input.length()?);
        give(walk, Part::Pending { id, delivered_ms, deliveries_count })?;
    }
    for _ in 0..walk.input.length()? {
        walk.load(name)?;
        give(walk, Part::Consumer(name))?;
        (0..if form >= 21 { 2 } else { 1 }).try_for_each(|_| walk.input.time().map(drop))?;
        (0..walk.input.length()?).try_for_each(|_| Id::read_raw(walk.input).and_then(|id| give(walk, Part::Claimed(id))))?;
    }
    if form >= 27 {
        (0..walk.input.length()?).try_for_each(|_| Id::read_raw(walk.input).and_then(|id| give(walk, Part::Released(id))))?;
    }
    give(walk, Part::GroupEnd)
}

fn producer(walk: &mut Walk<'_, '_, '_>, message: &mut Vec<u8>) -> Result<(), Stop> {
    let mut producer = Vec::new();
    walk.load(&mut producer)?;
    for _ in 0..walk.input.length()? {
        walk.load(message)?;
        let id = Id::read(walk.input)?;
        give(walk, Part::Receipt { producer: &producer, message, id })?;
    }
    Ok(())
}

fn give(walk: &mut Walk<'_, '_, '_>, part: Part<'_>) -> Result<(), Stop> {
    walk.give(value::Part::Stream(part))
}

/// Gives the entries of a block that are not deleted, while `found` returns true.
fn entries<'a>(first: Id, block: &'a [u8], found: &mut dyn FnMut(Entry<'a>) -> bool) -> Option<()> {
    let number = |list: &mut Listpack<'_>| list.element()?.err().map(|number| number as u64);
    let skip = |list: &mut Listpack<'_>, count: u64| (0..count).try_for_each(|_| list.element().map(drop));
    let mut list = Listpack::new(block)?;
    skip(&mut list, 2)?;
    let names_count = number(&mut list)?;
    let names = list;
    skip(&mut list, names_count.checked_add(1)?)?;
    while !list.is_at_end() {
        let (flags, ms, sequence) = (number(&mut list)?, number(&mut list)?, number(&mut list)?);
        let id = Id::new(((first.0 >> 64) as u64).wrapping_add(ms), (first.0 as u64).wrapping_add(sequence));
        let names = (flags & SAME_NAMES != 0).then_some(names);
        let pairs_count = if names.is_some() { names_count } else { number(&mut list)? };
        let entry = Entry { id, pairs_count, names, texts: list };
        skip(&mut list, pairs_count.checked_mul(if names.is_some() { 1 } else { 2 })?)?;
        number(&mut list)?;
        (flags & DELETED != 0 || found(entry)).then_some(())?;
    }
    Some(())
}

/// The flags of an entry.
const DELETED: u64 = 1;
const SAME_NAMES: u64 = 2;
