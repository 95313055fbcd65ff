//! Copies that do not go one in each frame: several small ones with one answer, what has changed in a long one, and a long one part by part.
//!
//! ```text
//!   value of a PUTS:       | meta bytes | value bytes | uses | meta of a PUT | value |  again and again, `COPIES_COUNT_MAX` at most
//!                           0            2             4      5
//!   meta of a PUTS_DONE:   | one bit for each copy that there was no memory for |                          8 bytes, the first copy lowest
//!   the same, to new ones: | one bit for each copy that was not taken | flags and meta of a PUT_DONE |   the latter once for each bit
//!
//!   meta of a CHANGE:      | base: version 8 | meta of a PUT |     value: changes since then, as the type of the copy has them
//!   meta of a PART:        | length of all parts 8 | meta of a PUT |     value: changes that add a part to those before it
//! ```
//!
//! Lives here: these lists. Not here: what one copy says (`frame`), which copies go together (`cluster::handoff::transfer`).

use arrayvec::ArrayVec;

use super::{Along, Frame, FrameError, Horizon, Kind, Put, PutDone, PutDoneFlags, Reader, read_replica, write_replica};
use crate::command::{Replica, Value};
use crate::limits::{INLINE_VALUE_BYTES_MAX, SHORT_KEY_BYTES_MAX};
use crate::version::Version;

/// Copies of one frame, at most: as many as its answer has bits.
pub const COPIES_COUNT_MAX: usize = u64::BITS as usize;
/// Longest value that goes with others.
pub const SMALL_VALUE_BYTES_MAX: usize = 2 << 10;
/// Bytes in front of each copy.
const COPY_HEAD_BYTES: usize = 5;
/// Most bytes of a replica beside its key and value: all its metadata, without other owners.
const COPY_BYTES_SLACK: usize = 64;
/// Bytes of the meta of a `PutDone`.
const PUT_DONE_BYTES: usize = 9;

/// The copies of one frame, while more may be added.
#[derive(Debug, Default)]
pub struct Copies {
    list: Vec<u8>,
    count: usize,
}

impl Copies {
    /// Whether this one is sure to fit.
    pub fn has_room(&self, replica: &Replica<'_>) -> bool {
        self.count < COPIES_COUNT_MAX && self.list.len() + copy_bytes_max(replica, Along::default()) <= INLINE_VALUE_BYTES_MAX
    }

    /// Adds a copy whose value is small, and how often it is used.
    pub fn push(&mut self, replica: &Replica<'_>, along: Along<'_>, uses: u8) {
        write_copy(replica, along, uses, &mut self.list);
        self.count += 1;
    }

    /// The value of the frame.
    pub fn bytes(&self) -> &[u8] {
        &self.list
    }
}

/// Whether a copy may share a frame with others.
#[inline]
pub(crate) fn is_small(replica: &Replica<'_>) -> bool {
    matches!(replica.value, Value::Bytes(value) if value.len() <= SMALL_VALUE_BYTES_MAX)
        && replica.key.bytes.len() <= SHORT_KEY_BYTES_MAX
}

/// The most bytes that a copy takes among others.
#[inline]
pub(crate) fn copy_bytes_max(replica: &Replica<'_>, along: Along<'_>) -> usize {
    COPY_HEAD_BYTES + COPY_BYTES_SLACK + size_of_val(along.missing) + replica.key.bytes.len() + replica.value.len()
}

/// Appends a copy whose value is small to the value of a `Puts`.
#[inline]
pub(super) fn write_copy(replica: &Replica<'_>, along: Along<'_>, uses: u8, list: &mut Vec<u8>) {
    let Value::Bytes(value) = replica.value else { return debug_assert!(false, "a long value among small ones") };
    let start = list.len();
    list.extend_from_slice(&[0; COPY_HEAD_BYTES]);
    write_replica(replica, along, list);
    let meta_bytes = (list.len() - start - COPY_HEAD_BYTES) as u16;
    list.extend_from_slice(value);
    list[start..start + 2].copy_from_slice(&meta_bytes.to_le_bytes());
    list[start + 2..start + 4].copy_from_slice(&(value.len() as u16).to_le_bytes());
    list[start + 4] = uses;
}

/// The fate of one copy at its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub done: PutDone,
    pub flags: PutDoneFlags,
}

/// The outcomes of the copies of a `Puts` of new writes, in their order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcomes(pub ArrayVec<Outcome, COPIES_COUNT_MAX>);

impl Outcome {
    pub const TAKEN: Self = Self { done: PutDone::Taken, flags: PutDoneFlags::NONE };
    /// Of a copy that its node has refused, and that may come again.
    pub const REFUSED: Self = Self { done: PutDone::Busy, flags: PutDoneFlags::NONE };

    /// The outcome that the response to a `Put`, a `Change` or a `Part` tells.
    pub fn of(response: &Frame<'_>, horizon: Horizon) -> Result<Self, FrameError> {
        Ok(Self { done: PutDone::of(response, horizon)?, flags: PutDoneFlags::FULL.when(super::is_full(response)) })
    }
}

impl Outcomes {
    /// Writes the meta of the `PutsDone`.
    pub fn write(&self, output: &mut Vec<u8>) {
        let untaken = || self.0.iter().enumerate().filter(|(_, outcome)| outcome.done != PutDone::Taken);
        output.extend_from_slice(&untaken().fold(0u64, |bits, (index, _)| bits | 1 << index).to_le_bytes());
        for (_, outcome) in untaken() {
            output.push(outcome.flags.bits());
            outcome.done.write(output);
        }
    }

    /// Reads the response to so many copies. One of another kind refuses them all.
    pub fn of(response: &Frame<'_>, count: usize, horizon: Horizon) -> Result<Self, FrameError> {
        let count = count.min(COPIES_COUNT_MAX);
        if response.head.kind != Kind::PutsDone {
            return Ok(Self(std::iter::repeat_n(Outcome::REFUSED, count).collect()));
        }
        let (mut reader, mut outcomes) = (Reader(response.meta), Self::default());
        let untaken = reader.u64()?;
        for index in 0..count {
            outcomes.0.push(match untaken >> index & 1 {
                0 => Outcome::TAKEN,
                _ => Outcome { flags: PutDoneFlags(reader.u8()?), done: PutDone::read(reader.take(PUT_DONE_BYTES)?, horizon)? },
            });
        }
        reader.end()?;
        Ok(outcomes)
    }
}

/// Takes the next copy and its uses out of the value of a `Puts`; `None` at the end.
pub fn read_copy<'a>(list: &mut &'a [u8], horizon: Horizon) -> Result<Option<(Put<'a>, u8)>, FrameError> {
    if list.is_empty() {
        return Ok(None);
    }
    let mut reader = Reader(list);
    let (meta_bytes, value_bytes, uses) = (usize::from(reader.u16()?), usize::from(reader.u16()?), reader.u8()?);
    let (meta, value) = (reader.take(meta_bytes)?, reader.take(value_bytes)?);
    *list = reader.0;
    Ok(Some((read_replica(meta, Value::Bytes(value), horizon)?, uses)))
}

/// Length of a part, in bytes, but for what its last element is longer: most are received into the buffer that they are parsed from.
pub const PART_BYTES: usize = INLINE_VALUE_BYTES_MAX / 8 * 7;

/// Writes the meta of a `Part` of a copy that has so many bytes.
pub fn write_part(bytes: usize, replica: &Replica<'_>, along: Along<'_>, output: &mut Vec<u8>) {
    output.extend_from_slice(&(bytes as u64).to_le_bytes());
    write_replica(replica, along, output);
}

/// Reads the meta of a `Part`: about how many bytes the copy has, and what is said of it, without a value.
pub fn read_part(meta: &[u8], horizon: Horizon) -> Result<(usize, Put<'_>), FrameError> {
    let mut reader = Reader(meta);
    let bytes = usize::try_from(reader.u64()?).unwrap_or(usize::MAX);
    let put = read_replica(reader.0, Value::EMPTY, horizon)?;
    if put.replica.tombstone {
        return Err(FrameError("a part of what was deleted"));
    }
    Ok((bytes, put))
}

/// Writes the meta of a `Change`.
pub fn write_change(base: Version, replica: &Replica<'_>, along: Along<'_>, output: &mut Vec<u8>) {
    output.extend_from_slice(&base.bits().to_le_bytes());
    write_replica(replica, along, output);
}

/// Reads the meta of a `Change`: the version that it is based on, and the copy, whose value are the changes.
pub fn read_change<'a>(meta: &'a [u8], value: Value<'a>, horizon: Horizon) -> Result<(Version, Put<'a>), FrameError> {
    let mut reader = Reader(meta);
    let base = reader.version(horizon)?;
    let put = read_replica(reader.0, value, horizon)?;
    if put.replica.tombstone || base >= put.replica.version {
        return Err(FrameError("a change that leaves nothing, or comes before its base"));
    }
    Ok((base, put))
}

/// Which copies of a `Put` or a `Puts` there was no memory for, as its response says: the lowest bit for the first.
pub fn refused_copies(response: &Frame<'_>, horizon: Horizon) -> Result<u64, FrameError> {
    match response.head.kind {
        Kind::PutsDone => {
            let mut reader = Reader(response.meta);
            let refused = reader.u64()?;
            reader.end()?;
            Ok(refused)
        }
        Kind::PutDone => Ok(u64::from(PutDone::read(response.meta, horizon)? == PutDone::Busy)),
        _ => Ok(u64::MAX),
    }
}

const _: () = assert!(SMALL_VALUE_BYTES_MAX <= u16::MAX as usize);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer::Buffer;
    use crate::key::Key;
    use crate::limits::ITEM_KEY_BYTES_MAX;
    use crate::peer::frame::{Head, Stamp, read_version_of, write, write_version_of};
    use crate::time::{Expiry, Timestamp};

    fn replica<'a>(key: &'a [u8], value: &'a [u8]) -> Replica<'a> {
        Replica {
            key: Key::new(key),
            value: Value::Bytes(value),
            client_flags: 1,
            version: Version::from_bits(9),
            cas_override: Some(7),
            expiry: Expiry(3),
            stale: false,
            token_sent: false,
            tombstone: false,
            typing: Default::default(),
        }
    }

    #[test]
    fn copies_arrive_as_they_were_sent_and_cut_ones_are_refused() {
        let (mut copies, now) = (Copies::default(), Horizon::at(Timestamp { unix_ms: 1 << 40 }));
        let mut count = 0;
        while copies.has_room(&replica(b"some key", b"value")) {
            copies.push(&replica(b"some key", b"value"), Along { exempt: true, ..Along::default() }, (count % 4) as u8);
            count += 1;
        }
        assert_eq!(count, COPIES_COUNT_MAX);
        let mut rest = copies.bytes();
        for wanted in 0..count {
            let (put, uses) = read_copy(&mut rest, now).unwrap().unwrap();
            assert_eq!((put.replica.key.bytes, put.replica.value.to_vec()), (&b"some key"[..], b"value".to_vec()));
            assert_eq!((put.replica.version.bits(), put.exempt, usize::from(uses)), (9, true, wanted % 4));
        }
        assert!(read_copy(&mut rest, now).unwrap().is_none());
        let one = copies.bytes().len() / count;
        (1..one).for_each(|end| assert!(read_copy(&mut &copies.bytes()[..end], now).is_err(), "cut at {end}"));
    }

    #[test]
    fn the_outcomes_of_new_copies_have_their_released_bytes_and_cut_ones_are_refused() {
        let horizon = Horizon::at(Timestamp { unix_ms: 1 << 40 });
        let kept = Outcome { done: PutDone::Kept(Version::from_bits(9)), ..Outcome::TAKEN };
        let full = Outcome { flags: PutDoneFlags::FULL, ..Outcome::REFUSED };
        let (outcomes, mut meta) = (Outcomes([Outcome::TAKEN, kept, Outcome::TAKEN, full].into_iter().collect()), Vec::new());
        outcomes.write(&mut meta);
        assert_eq!(
            meta,
            [&[0b1010, 0, 0, 0, 0, 0, 0, 0][..], &[0, 1, 9, 0, 0, 0, 0, 0, 0, 0], &[1, 2, 0, 0, 0, 0, 0, 0, 0, 0]].concat()
        );
        let read = |kind, meta: &[u8], count| {
            let mut bytes = Buffer::default();
            write(&mut bytes, (kind, 0, 0, 1), Stamp::default(), Value::EMPTY, |_| {});
            let head = Head::read(bytes.bytes.first_chunk().unwrap(), 0, horizon).unwrap();
            Outcomes::of(&Frame { head, meta, value: Value::EMPTY }, count, horizon)
        };
        assert_eq!(read(Kind::PutsDone, &meta, 4), Ok(outcomes));
        (0..meta.len()).for_each(|end| assert!(read(Kind::PutsDone, &meta[..end], 4).is_err(), "cut at {end}"));
        assert!(read(Kind::PutsDone, &meta, 3).is_err(), "an outcome too many");
        assert_eq!(read(Kind::Refused, b"", 2).unwrap().0[..], [Outcome::REFUSED; 2]);
    }

    #[test]
    fn keys_of_any_length_arrive_and_longer_ones_are_refused() {
        let now = Horizon::at(Timestamp { unix_ms: 1 << 40 });
        for length in [0, 255, 256, 65_534, 65_535, ITEM_KEY_BYTES_MAX, ITEM_KEY_BYTES_MAX + 1] {
            let (mut meta, mut versions, key) = (Vec::new(), Vec::new(), vec![b'k'; length]);
            write_replica(&replica(&key, b"value"), Along::default(), &mut meta);
            write_version_of(&key, Version::from_bits(9), &mut versions);
            let copy = read_replica(&meta, Value::EMPTY, now).map(|put| put.replica.key.bytes.len());
            let version = read_version_of(&mut &versions[..], now).map(|entry| entry.unwrap().0.bytes.len());
            let expected = (length <= ITEM_KEY_BYTES_MAX).then_some(length);
            assert_eq!((copy.ok(), version.ok()), (expected, expected));
        }
        // Among other copies, a key must leave room in the two bytes of its meta's length.
        for length in [0, 255, 256, SHORT_KEY_BYTES_MAX, 65_007, ITEM_KEY_BYTES_MAX + 1] {
            let mut copies = Copies::default();
            copies.push(&replica(&vec![b'k'; length], b"value"), Along::default(), 0);
            let copy = read_copy(&mut copies.bytes(), now).map(|copy| copy.unwrap().0.replica.key.bytes.len());
            assert_eq!(copy.ok(), (length <= ITEM_KEY_BYTES_MAX).then_some(length));
        }
    }

    #[test]
    fn changes_arrive_as_they_were_sent_and_cut_ones_are_refused() {
        let (horizon, base) = (Horizon::at(Timestamp { unix_ms: 1 << 40 }), Version::from_bits(8));
        let (copy, mut meta) = (replica(b"key", b""), Vec::new());
        let along = Along { missing: &[11], committed_through: Some(base), ..Along::default() };
        write_change(base, &copy, along, &mut meta);
        let (told, put) = read_change(&meta, Value::Bytes(b"changes"), horizon).unwrap();
        assert_eq!((told, put.replica.version.bits(), put.replica.value.to_vec()), (base, 9, b"changes".to_vec()));
        assert_eq!((&put.missing[..], put.committed_through), (&[11][..], Some(base)));
        (0..meta.len()).for_each(|end| assert!(read_change(&meta[..end], Value::EMPTY, horizon).is_err(), "cut at {end}"));
        let mut meta = Vec::new();
        write_part(1 << 40, &copy, along, &mut meta);
        let (bytes, put) = read_part(&meta, horizon).unwrap();
        assert_eq!((bytes, put.replica.version.bits(), put.committed_through), (1 << 40, 9, Some(base)));
        (0..meta.len()).for_each(|end| assert!(read_part(&meta[..end], horizon).is_err(), "cut at {end}"));
        for (base, tombstone) in [(9, false), (10, false), (8, true), (u64::MAX, false)] {
            let mut meta = Vec::new();
            write_change(Version::from_bits(base), &Replica { tombstone, ..copy }, Along::default(), &mut meta);
            assert!(read_change(&meta, Value::EMPTY, horizon).is_err(), "{base}, {tombstone}");
        }
    }

    #[test]
    fn a_frame_of_the_longest_copies_keeps_its_bound() {
        for (key_bytes, count) in [(0, 7), (250, 7), (SHORT_KEY_BYTES_MAX, 3)] {
            let (mut copies, key, value) = (Copies::default(), vec![b'k'; key_bytes], [b'v'; SMALL_VALUE_BYTES_MAX]);
            while copies.has_room(&replica(&key, &value)) {
                copies.push(&replica(&key, &value), Along { exempt: true, ..Along::default() }, 0);
            }
            assert!(copies.bytes().len() <= INLINE_VALUE_BYTES_MAX && copies.count == count, "{key_bytes}: {}", copies.count);
        }
    }
}
