//! Conditions on the value of a string, for compare-and-set and for the release of a lock.
//!
//! ```text
//!   SET k new IFEQ old      DELEX k IFNE old      DIGEST k --> 65cd25028f98f158      SET k new IFDEQ 65cd25028f98f158
//! ```
//!
//! A digest is the 64-bit XXH3 of the value, in 16 hexadecimal digits.
//!
//! Lives here: the conditions, `DIGEST` and the conditional deletes. Not here: the other options of `SET` (`string`).
//! The order of checks and the errors are those of Redis 8.8; `DELIFEQ` follows Valkey 9.1.

use xxhash_rust::xxh3::xxh3_64;

use super::{is, text};
use crate::call::{Done, Fault, Work};

/// A comparison of the stored value with a client's argument.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The argument is a digest, and not a value.
    is_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    const EQUAL: Self = Self { is_digest: false, wants_equal: true };

    pub fn of_option(option: &[u8]) -> Option<Self> {
        match () {
            () if is(option, "ifeq") => Some(Self::EQUAL),
            () if is(option, "ifne") => Some(Self { is_digest: false, wants_equal: false }),
            () if is(option, "ifdeq") => Some(Self { is_digest: true, wants_equal: true }),
            () if is(option, "ifdne") => Some(Self { is_digest: true, wants_equal: false }),
            () => None,
        }
    }

    /// An absent value differs from every argument, even from a malformed digest.
    pub fn holds(self, value: Option<&[u8]>, argument: &[u8]) -> Result<bool, Fault> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.is_digest => value == argument,
            Some(_) if argument.len() != DIGEST_DIGITS => {
                return Err(Fault::Line("ERR must be exactly 16 hexadecimal characters"));
            }
            Some(value) => digest_of(value).eq_ignore_ascii_case(argument),
        };
        Ok(is_equal == self.wants_equal)
    }
}

pub(super) fn digest(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    match text(work.keys, words[1])? {
        Some(text) => work.answer.bulk(&digest_of(text.bytes)),
        None => work.answer.null(),
    }
    Ok(Done::Answered)
}

/// `DELEX key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]`. Without a condition it deletes a key of any type.
pub(super) fn delex(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let holds = match *words {
        [_, _] => true,
        [_, key, option, argument] => match text(work.keys, key) {
            Ok(None) => false,
            Ok(Some(text)) => Comparison::of_option(option).ok_or(NO_CONDITION)?.holds(Some(text.bytes), argument)?,
            Err(_) => return Err(Fault::Line("ERR Key should be of string type if conditions are specified")),
        },
        _ => return Err(Fault::Arity),
    };
    Ok(delete_if(work, words[1], holds))
}

pub(super) fn delifeq(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let holds = Comparison::EQUAL.holds(text(work.keys, words[1])?.map(|text| text.bytes), words[2])?;
    Ok(delete_if(work, words[1], holds))
}

fn delete_if(work: &mut Work<'_>, key: &[u8], holds: bool) -> Done {
    let is_deleted = holds && work.keys.remove(key);
    if is_deleted {
        work.event(b'g', "del", key);
    }
    work.answer.flag(is_deleted);
    Done::Answered
}

fn digest_of(value: &[u8]) -> [u8; DIGEST_DIGITS] {
    let hash = xxh3_64(value);
    std::array::from_fn(|index| b"0123456789abcdef"[(hash >> (60 - 4 * index)) as usize & 15])
}

const DIGEST_DIGITS: usize = 16;
const NO_CONDITION: Fault = Fault::Line("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
