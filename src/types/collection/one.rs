//! One element that is written, added or taken, in a packed collection: the others are not copied to be changed, as an [`super::Edit`] has it.
//!
//! ```text
//!   HSET user:7 name Bob     | 2 | name | Ann | sex | f |    -->  Keys::splice: `Bob` where `Ann` is
//! ```
//!
//! Where that cannot be (no such key, another type, a large collection or one that comes to be large), nothing is done, and the long way says
//! what there is to say.
//!
//! Lives here: where the bytes of one element are. Not here: how they are changed (`engine`).

use arrayvec::ArrayVec;

use super::entry::{self, Packed};
use super::run::{Layout, Run};
use super::{PACKED_BYTES_MAX, Structure};
use crate::call::{Content, Fault, Keys, Kind, Splice};

/// The result of writing one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum One {
    /// Nothing was done: take the long way.
    Long,
    /// It is there as it was, and nothing was written.
    Same,
    /// It was there, and is another one now.
    Replaced,
    /// It is new.
    Added,
}

/// The elements of a packed collection, their count, and the length of what stands in front of them.
#[inline(always)]
fn packed<'k>(keys: &'k mut dyn Keys, key: &[u8], kind: Kind) -> Option<(&'k [u8], usize, usize)> {
    let stored = keys.get(key)?;
    let Content::Packed(packed) = stored.value else { return None };
    let (count, front_bytes) = entry::number(packed).filter(|_| stored.kind == kind)?;
    Some((&packed[front_bytes..], count as usize, front_bytes))
}

/// Writes an element that begins with `first`. One that has nothing else is not written anew.
///
/// # Errors
/// As [`Keys::put`].
#[inline]
pub fn write<S: Structure>(
    keys: &mut dyn Keys,
    key: &[u8],
    first: &Packed<'_>,
    second: Option<&Packed<'_>>,
) -> Result<One, Fault> {
    let Some((elements, count, front_bytes)) = packed(keys, key, S::KIND) else { return Ok(One::Long) };
    let [third, fourth] = second.map_or([&[][..]; 2], Packed::parts);
    let (mut at, mut removed) = (0, 0);
    while let Some(length) = S::Layout::length(&elements[at..]) {
        if first.leads(&elements[at..]) {
            removed = length;
            break;
        }
        at += length;
    }
    if removed > 0 && second.is_none() {
        return Ok(One::Same);
    }
    let more = second.map_or(0, Packed::length) + if removed > 0 { 0 } else { first.length() };
    if elements.len() + more > PACKED_BYTES_MAX {
        return Ok(One::Long);
    }
    let new_count = Packed::number(count as i64 + 1);
    let splice = if removed > 0 {
        // Its first entry stays.
        let (at, removed) = (front_bytes + at + first.length(), removed - first.length());
        Splice { front: &[], front_bytes: 0, at, removed, pieces: [third, fourth, &[], &[]] }
    } else {
        let [first, second] = first.parts();
        Splice {
            front: new_count.parts()[0],
            front_bytes,
            at: front_bytes + at,
            removed,
            pieces: [first, second, third, fourth],
        }
    };
    Ok(match (keys.splice(key, &splice)?, removed > 0) {
        (false, _) => One::Long,
        (true, true) => One::Replaced,
        (true, false) => One::Added,
    })
}

/// Adds an element in front of all, or behind them, and gives their number. `None` where nothing was done.
///
/// # Errors
/// As [`Keys::put`].
#[inline]
pub fn push<S: Structure>(
    keys: &mut dyn Keys,
    key: &[u8],
    element: &Packed<'_>,
    in_front: bool,
) -> Result<Option<usize>, Fault> {
    let Some((elements, count, front_bytes)) = packed(keys, key, S::KIND) else { return Ok(None) };
    if elements.len() + element.length() > PACKED_BYTES_MAX {
        return Ok(None);
    }
    let at = front_bytes + if in_front { 0 } else { elements.len() };
    let (front, [first, second]) = (Packed::number(count as i64 + 1), element.parts());
    let splice = Splice { front: front.parts()[0], front_bytes, at, removed: 0, pieces: [first, second, &[], &[]] };
    Ok(keys.splice(key, &splice)?.then_some(count + 1))
}

/// An element that is short.
pub type Taken = ArrayVec<u8, TAKEN_BYTES_MAX>;

/// Takes the first element away, or the last one, if it is short and there are others. `None` where nothing was done.
///
/// # Errors
/// As [`Keys::put`].
pub fn pop<S: Structure>(keys: &mut dyn Keys, key: &[u8], in_front: bool) -> Result<Option<Taken>, Fault> {
    let Some((elements, count, front_bytes)) = packed(keys, key, S::KIND) else { return Ok(None) };
    let at = if in_front { 0 } else { Run::<S::Layout>::new(elements).offset(count.saturating_sub(1)) };
    let removed = S::Layout::length(&elements[at..]).unwrap_or(0);
    let mut taken = Taken::new();
    if count < 2 || elements.len() > PACKED_BYTES_MAX || taken.try_extend_from_slice(&elements[at..at + removed]).is_err() {
        return Ok(None);
    }
    let front = Packed::number(count as i64 - 1);
    let splice = Splice { front: front.parts()[0], front_bytes, at: front_bytes + at, removed, pieces: [&[]; 4] };
    Ok(keys.splice(key, &splice)?.then_some(taken))
}

/// Longest element that is taken so, in bytes.
const TAKEN_BYTES_MAX: usize = 256;
