//! `DUMP` and `RESTORE`: values in the bytes by which servers of Redis give them to each other.
//!
//! ```text
//!   | form 1 | body | version 2 | CRC-64 of all before 8 |
//! ```
//!
//! Dumps are written so that every Redis since 4.0 reads them, hashes with deadlines since 7.4, and streams in their oldest possible form.
//! A dump is judged by its form, whatever its version: Redis raises the version often, and has never changed a form.
//! A checksum is no signature: bytes that have a right one are not trusted, and what is no value ends in `Bad data format`.
//!
//! Lives here: both commands, and the tail of a dump. Not here: its body (`body`), the small collections in it (`packed`), long hashes (`long`).

pub(crate) mod body;
pub(crate) mod crc64;
mod long;
pub(crate) mod packed;

use self::crc64::crc64;
use super::is;
use crate::call::{Done, Fault, Kind, Put, Work, parse_integer};
use crate::limits::KEY_BYTES_MAX;
use crate::types::hash::expiring;
use crate::types::hash::view::Hash;
use crate::types::stream;

/// Version that dumps are written with: the first in which scores are 8 bytes.
const VERSION_WRITTEN: u16 = 8;
/// The version and the checksum at the end of a dump.
pub(crate) const TAIL_BYTES: usize = 10;

/// The line of servers that has written a dump. From form 22 on, the two give one number different meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    /// Versions to 11, which both write, and which have no form above 21.
    Common,
    Redis,
    Valkey,
}

impl Family {
    pub fn of(version: u16) -> Self {
        match version {
            ..12 => Self::Common,
            12..80 => Self::Redis,
            80.. => Self::Valkey,
        }
    }
}

pub(super) fn dump(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let Some(stored) = work.keys.get(words[1]) else {
        work.answer.null();
        return Ok(Done::Answered);
    };
    if let Some(rest) = long::begin(&stored, work.now.unix_ms, &mut work.answer) {
        return Ok(work.finish(Some(rest)));
    }
    let (mut dump, version) = match stored.kind {
        Kind::STREAM => stream::dump::write(&stored.value, work.now.unix_ms),
        Kind::EXPIRING_HASH => body::write_expiring(&Hash::of(&stored, work.now.unix_ms)?),
        kind => (body::write(kind, &stored.value.packed()), VERSION_WRITTEN),
    };
    dump.extend(version.to_le_bytes());
    dump.extend(crc64(&dump).to_le_bytes());
    work.answer.bulk(&dump);
    Ok(Done::Answered)
}

/// The options of a `RESTORE`.
#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
    /// `IDLETIME` and `FREQ` are checked and not kept: a restored key is used now.
    has_idle: bool,
    has_frequency: bool,
}

impl Options {
    fn parse(words: &[&[u8]]) -> Result<Self, Fault> {
        let (mut options, mut at) = (Self::default(), 4);
        while let Some(word) = words.get(at) {
            match words.get(at + 1) {
                _ if is(word, "replace") => options.replaces = true,
                _ if is(word, "absttl") => options.is_absolute = true,
                Some(number) if is(word, "idletime") && !options.has_frequency => {
                    if parse_integer(number).ok_or(Fault::NO_INTEGER)? < 0 {
                        return Err(Fault::Line("ERR Invalid IDLETIME value, must be >= 0"));
                    }
                    (options.has_idle, at) = (true, at + 1);
                }
                Some(number) if is(word, "freq") && !options.has_idle => {
                    if !(0..=255).contains(&parse_integer(number).ok_or(Fault::NO_INTEGER)?) {
                        return Err(Fault::Line("ERR Invalid FREQ value, must be >= 0 and <= 255"));
                    }
                    (options.has_frequency, at) = (true, at + 1);
                }
                _ => return Err(Fault::SYNTAX),
            }
            at += 1;
        }
        Ok(options)
    }
}

/// `RESTORE key ttl dump [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`. A time of 0 is none.
pub(super) fn restore(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, dump) = (words[1], words[3]);
    let options = Options::parse(words)?;
    if !options.replaces && work.keys.glance(key).is_some() {
        return Err(Fault::Line("BUSYKEY Target key name already exists."));
    }
    let time = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
    let time = u64::try_from(time).map_err(|_| Fault::Line("ERR Invalid TTL value, must be >= 0"))?;
    let start = if options.is_absolute { 0 } else { work.now.unix_ms };
    let deadline = (time > 0).then(|| start.saturating_add(time));
    let (body, version) = checked(dump).ok_or(Fault::Line("ERR DUMP payload version or checksum are wrong"))?;
    // An element may be as long as an argument of a command: a value without its key.
    let element_bytes_max = work.keys.value_bytes_max() + KEY_BYTES_MAX;
    let bytes_max = |kind| if kind == Kind::STRING { element_bytes_max } else { work.keys.collection_bytes_max(kind) };
    let (kind, packed) =
        body::read(body, Family::of(version), bytes_max, work.registry).map_err(|fault| match body.first() {
            Some(&form) if fault == body::BAD_FORMAT => refusal(form, version),
            _ => fault,
        })?;
    if kind == Kind::STREAM {
        stream::check_ring_for(work.keys, &packed)?;
    }
    if deadline.is_some_and(|deadline| deadline <= work.now.unix_ms) {
        if work.keys.remove(key) {
            work.event(b'g', "del", key);
        }
    } else if kind == Kind::EXPIRING_HASH {
        expiring::restore(work, key, &packed, deadline)?;
    } else {
        let value = work.registry.value(kind, &packed);
        work.keys.put(key, Put { kind, value, deadline, client_flags: 0 })?;
        work.event(b'g', "restore", key);
    }
    work.answer.ok();
    Ok(Done::Answered)
}

/// The body and the version of a dump whose checksum is right.
fn checked(dump: &[u8]) -> Option<(&[u8], u16)> {
    let (body, tail) = dump.split_at_checked(dump.len().checked_sub(TAIL_BYTES)?)?;
    let (version, checksum) = tail.split_first_chunk()?;
    let is_whole = crc64(&dump[..dump.len() - checksum.len()]).to_le_bytes() == checksum;
    is_whole.then_some((body, u16::from_le_bytes(*version)))
}

/// The error for a body that is no value here. Tools that copy keys match on its beginning, which is Redis's whole error.
fn refusal(form: u8, version: u16) -> Fault {
    let reason = match unsupported(form, Family::of(version)) {
        Some(name) => format!("is {name}, which pbcache does not read; leave the key out, or write it by commands"),
        None => "is damaged, or unknown to this release; dump the key again, or write it by commands".into(),
    };
    Fault::Text(format!("ERR Bad data format: this value of form {form} and version {version} {reason}"))
}

/// The name of a form that Redis or Valkey writes, and `RESTORE` refuses.
fn unsupported(form: u8, family: Family) -> Option<&'static str> {
    Some(match (form, family) {
        (6 | 7, _) => "a module value",
        (9, _) => "a hash of Redis before 2.6",
        (28, Family::Redis) => "an array",
        (29..=32, Family::Redis) => "a hash with a template",
        (33, Family::Redis) => "a compressed bitmap",
        (34 | 35, Family::Redis) => "a set with expiring members",
        // It stands in front of the form. A deadline is not among the metadata: it is an argument of `RESTORE`.
        (243, Family::Redis) => "a key with metadata of a module",
        (23, Family::Valkey) => "a path hash",
        _ => return None,
    })
}
