//! Parses the commands on deadlines of fields.
//!
//! ```text
//!   HTTL key FIELDS 2 a b                  nothing but the fields
//!   HEXPIRE key 10 NX FIELDS 2 a b         options, before or after the fields
//!   HSETEX key FNX EX 10 FIELDS 1 a 1
//! ```
//!
//! Lives here: the words and their errors, which are those of Redis 8.8. `NX` and `XX` of `HSETEX` are Valkey's.
//! Not here: their effect (`commands`).

use super::DEADLINE_MS_MAX;
use crate::call::{Deadline, Fault, parse_integer};
use crate::types::keys::shown;

pub(super) type Words<'a> = &'a [&'a [u8]];

/// The meaning of a number of a command or of its answer.
#[derive(Clone, Copy)]
pub(super) struct Scale {
    unit_ms: u64,
    is_relative: bool,
}

impl Scale {
    pub const SECONDS: Self = Self { unit_ms: 1000, is_relative: true };
    pub const MILLISECONDS: Self = Self { unit_ms: 1, is_relative: true };
    pub const UNIX_SECONDS: Self = Self { unit_ms: 1000, is_relative: false };
    pub const UNIX_MILLISECONDS: Self = Self { unit_ms: 1, is_relative: false };

    /// Reads a deadline, in milliseconds since 1970. It may have passed.
    pub fn parse(self, word: &[u8], now_ms: u64, command: &[u8]) -> Result<u64, Fault> {
        let number = parse_integer(word).ok_or(Fault::NO_INTEGER)?;
        let number = u64::try_from(number).map_err(|_| Fault::Line("ERR invalid expire time, must be >= 0"))?;
        let deadline_ms = number.saturating_mul(self.unit_ms).saturating_add(self.start_ms(now_ms));
        if deadline_ms > DEADLINE_MS_MAX {
            return Err(Fault::Text(format!("ERR invalid expire time in '{}' command", shown(command).to_ascii_lowercase())));
        }
        Ok(deadline_ms)
    }

    /// The number for a deadline in the future, rounded up.
    pub fn show(self, deadline_ms: u64, now_ms: u64) -> i64 {
        (deadline_ms - self.start_ms(now_ms)).div_ceil(self.unit_ms) as i64
    }

    fn start_ms(self, now_ms: u64) -> u64 {
        if self.is_relative { now_ms } else { 0 }
    }
}

/// The fields of a command without options.
pub(super) fn bare_fields(words: Words<'_>) -> Result<Words<'_>, Fault> {
    if !words[2].eq_ignore_ascii_case(b"fields") {
        return Err(Fault::Line("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    let count = positive(words[3]).ok_or(Fault::Line("ERR Number of fields must be a positive integer"))?;
    if count != words.len() - 4 {
        return Err(Fault::Line("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(&words[4..])
}

/// The deadlines that `HEXPIRE` may replace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    IfNone,
    IfSome,
    IfLater,
    IfSooner,
}

impl Condition {
    /// A field without a deadline ends later than any other.
    pub fn allows(self, old: Deadline, new_ms: u64) -> bool {
        match self {
            Self::Always => true,
            Self::IfNone => old.is_none(),
            Self::IfSome => old.is_some(),
            Self::IfLater => old.is_some_and(|old_ms| new_ms > old_ms),
            Self::IfSooner => old.is_none_or(|old_ms| new_ms < old_ms),
        }
    }
}

/// The words of `HEXPIRE` and its relatives behind the time.
pub(super) struct Expire<'a> {
    pub fields: Words<'a>,
    pub condition: Condition,
}

impl<'a> Expire<'a> {
    pub fn parse(mut rest: Words<'a>) -> Result<Self, Fault> {
        let (mut fields, mut condition, mut is_ambiguous) = (None, Condition::Always, false);
        while let Some(&word) = rest.split_off_first() {
            let named = match word.to_ascii_lowercase().as_slice() {
                b"fields" if fields.is_some() => return Err(FIELDS_TWICE),
                b"fields" if rest.len() < 2 => {
                    return Err(Fault::Line("ERR FIELDS requires at least numfields and one field argument"));
                }
                b"fields" => {
                    fields = Some(take_fields(&mut rest, 1, "ERR Parameter `numFields` should be greater than 0")?);
                    continue;
                }
                b"nx" => Condition::IfNone,
                b"xx" => Condition::IfSome,
                b"gt" => Condition::IfLater,
                b"lt" => Condition::IfSooner,
                _ => return Err(unknown(word)),
            };
            is_ambiguous |= ![Condition::Always, named].contains(&condition);
            condition = named;
        }
        let fields = fields.ok_or(NO_FIELDS)?;
        if is_ambiguous { Err(Fault::Line("ERR Multiple condition flags specified")) } else { Ok(Self { fields, condition }) }
    }
}

/// The two commands that share [`Access`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    Set,
}

/// The effect of a command on the deadlines of its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Keep,
    Remove,
    At(u64),
}

/// The words of `HGETEX` and `HSETEX`.
pub(super) struct Access<'a> {
    /// For `HSETEX`, each field with its value.
    pub fields: Words<'a>,
    pub ending: Ending,
    /// `FXX` or `FNX`: all fields must exist, or none.
    pub fields_must_exist: Option<bool>,
    /// `XX` or `NX`.
    pub key_must_exist: Option<bool>,
}

impl<'a> Access<'a> {
    pub fn parse(words: Words<'a>, verb: Verb, now_ms: u64) -> Result<Self, Fault> {
        let (mut rest, mut fields, mut ending) = (&words[2..], None, None);
        let (mut fields_must_exist, mut key_must_exist) = (None, None);
        while let Some(&word) = rest.split_off_first() {
            let name = word.to_ascii_lowercase();
            match (name.as_slice(), verb) {
                (b"fields", _) if fields.is_some() => return Err(FIELDS_TWICE),
                (b"fields", _) => {
                    let width = if verb == Verb::Set { 2 } else { 1 };
                    fields = Some(take_fields(&mut rest, width, "ERR invalid number of fields")?);
                }
                (b"ex" | b"px" | b"exat" | b"pxat" | b"persist", Verb::Get) if ending.is_some() => {
                    return Err(Fault::Line("ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"));
                }
                (b"ex" | b"px" | b"exat" | b"pxat" | b"keepttl", Verb::Set) if ending.is_some() => {
                    return Err(Fault::Line("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"));
                }
                (b"ex" | b"px" | b"exat" | b"pxat", _) => {
                    let scale = Scale { unit_ms: if name[0] == b'e' { 1000 } else { 1 }, is_relative: !name.ends_with(b"at") };
                    let time = rest.split_off_first().ok_or(Fault::Line("ERR missing expire time"))?;
                    ending = Some(Ending::At(scale.parse(time, now_ms, words[0])?));
                }
                (b"persist", Verb::Get) => ending = Some(Ending::Remove),
                (b"keepttl", Verb::Set) => ending = Some(Ending::Keep),
                (b"fnx" | b"fxx", Verb::Set) if fields_must_exist.is_some() => {
                    return Err(Fault::Line("ERR Only one of FXX or FNX arguments can be specified"));
                }
                (b"fnx" | b"fxx", Verb::Set) => fields_must_exist = Some(name == b"fxx"),
                (b"nx" | b"xx", Verb::Set) if key_must_exist.is_some() => return Err(Fault::SYNTAX),
                (b"nx" | b"xx", Verb::Set) => key_must_exist = Some(name == b"xx"),
                _ => return Err(unknown(word)),
            }
        }
        let ending = ending.unwrap_or(if verb == Verb::Set { Ending::Remove } else { Ending::Keep });
        Ok(Self { fields: fields.ok_or(NO_FIELDS)?, ending, fields_must_exist, key_must_exist })
    }
}

/// Takes a count, and `width` words for each field.
fn take_fields<'a>(rest: &mut Words<'a>, width: usize, bad_count: &'static str) -> Result<Words<'a>, Fault> {
    const TOO_FEW: Fault = Fault::Line("ERR wrong number of arguments");
    let count = positive(rest.split_off_first().ok_or(TOO_FEW)?).filter(|count| i32::try_from(*count).is_ok());
    rest.split_off(..count.ok_or(Fault::Line(bad_count))? * width).ok_or(TOO_FEW)
}

fn positive(word: &[u8]) -> Option<usize> {
    usize::try_from(parse_integer(word)?).ok().filter(|count| *count > 0)
}

fn unknown(word: &[u8]) -> Fault {
    Fault::Text(format!("ERR unknown argument: {}", shown(word)))
}

const FIELDS_TWICE: Fault = Fault::Line("ERR FIELDS keyword specified multiple times");
const NO_FIELDS: Fault = Fault::Line("ERR missing FIELDS argument");
