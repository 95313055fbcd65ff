//! `INCREX`: an increment within bounds that also sets an expiry, as a rate limiter needs it.
//!
//! ```text
//!   9, then INCREX k BYINT 5 UBOUND 10              -->  [9, 0]      refused: value and expiry stay
//!   9, then INCREX k BYINT 5 UBOUND 10 SATURATE     -->  [10, 1]     the new value, and the increment that was applied
//! ```
//!
//! Lives here: its options and its arithmetic. Not here: reading and writing a counter (`numbers`).
//! The order of checks, the errors and the events are those of Redis 8.8.

use super::numbers::{read_float, read_integer, replace, unpadded};
use super::{Ending, Kept, Text, Unit, is, text};
use crate::call::{Answer, Done, Fault, LongDouble, Protocol, Work, parse_integer};

pub(super) fn increx(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let options = Options::parse(words)?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(by) => add(work, words, &options, by),
        Increment::Float(by) => add(work, words, &options, by),
    }
}

#[derive(Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    saturates: bool,
    ending: Ending,
    /// `ENX`: a key that has an expiry keeps it.
    keeps_expiry: bool,
}

#[derive(Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(LongDouble),
}

impl<'a> Options<'a> {
    /// No option may come twice.
    fn parse(words: &[&'a [u8]]) -> Result<Self, Fault> {
        let (mut options, mut at) = (Self::default(), 2);
        while let Some(word) = words.get(at) {
            let (has_ending, persists) = (options.ending != Ending::Unsaid, options.ending == Ending::Never);
            let mut argument = || {
                at += 1;
                words.get(at).copied().ok_or(Fault::SYNTAX)
            };
            match Unit::of_option(word) {
                Some(unit) if !has_ending => options.ending = options.ending.at(&mut at, unit, words)?,
                _ if is(word, "byint") && options.increment.is_none() => {
                    let by =
                        parse_integer(argument()?).ok_or(Fault::Line("ERR Increment is not an integer or out of range"))?;
                    options.increment = Some(Increment::Integer(by));
                }
                _ if is(word, "byfloat") && options.increment.is_none() => {
                    let by = read_float(argument()?).map_err(|_| Fault::Line("ERR Increment is not a valid float"))?;
                    let by = by.ok_or(Fault::Line("ERR BYFLOAT increment cannot be Infinity"))?;
                    options.increment = Some(Increment::Float(by));
                }
                _ if is(word, "lbound") && options.lower.is_none() => options.lower = Some(argument()?),
                _ if is(word, "ubound") && options.upper.is_none() => options.upper = Some(argument()?),
                _ if is(word, "saturate") && !options.saturates => options.saturates = true,
                _ if is(word, "persist") && !has_ending && !options.keeps_expiry => options.ending = Ending::Never,
                _ if is(word, "enx") && !persists && !options.keeps_expiry => options.keeps_expiry = true,
                _ => return Err(Fault::SYNTAX),
            }
            at += 1;
        }
        Ok(options)
    }
}

fn add<N: Number>(work: &mut Work<'_>, words: &[&[u8]], options: &Options<'_>, by: N) -> Result<Done, Fault> {
    let lower = options.lower.map_or(Ok(N::MIN), |word| N::bound(word, "LBOUND"))?;
    let upper = options.upper.map_or(Ok(N::MAX), |word| N::bound(word, "UBOUND"))?;
    if upper.is_below(lower) {
        return Err(CROSSED_BOUNDS);
    }
    let asked = options.ending.deadline(words, work.now, "increx")?;
    if options.keeps_expiry && asked.is_none() {
        return Err(Fault::Line("ERR ENX flag requires an expiration"));
    }
    let key = words[1];
    let (old, old_bytes, kept) = match text(work.keys, key)? {
        Some(Text { bytes, kept }) => (N::stored(bytes)?, bytes.len(), kept),
        None => (N::default(), 0, Kept::default()),
    };
    let sum = old.plus(by);
    let exceeded = match sum {
        None => Some(if by.is_below(N::default()) { lower } else { upper }),
        Some(sum) if sum.is_below(lower) => Some(lower),
        Some(sum) => upper.is_below(sum).then_some(upper),
    };
    work.answer.array(2);
    let Some(new) = exceeded.or(sum).filter(|_| exceeded.is_none() || options.saturates) else {
        old.answer(&mut work.answer);
        N::default().answer(&mut work.answer);
        return Ok(Done::Answered);
    };
    new.answer(&mut work.answer);
    new.minus(old)?.answer(&mut work.answer);
    let expiry = asked.filter(|_| !options.keeps_expiry || kept.deadline.is_none());
    if expiry.is_some_and(|deadline| deadline <= work.now.unix_ms) {
        if work.keys.remove(key) {
            work.event(b'g', "del", key);
        }
        return Ok(Done::Answered);
    }
    let deadline = expiry.or(kept.deadline).filter(|_| options.ending != Ending::Never);
    // A new expiry needs a whole write.
    let reusable_bytes = if deadline == kept.deadline { old_bytes } else { 0 };
    new.with_text(|digits| replace(work.keys, key, digits, reusable_bytes, Kept { deadline, ..kept }))?;
    work.event(b'$', N::EVENT, key);
    if expiry.is_some() {
        work.event(b'g', "expire", key);
    } else if deadline != kept.deadline {
        work.event(b'g', "persist", key);
    }
    Ok(Done::Answered)
}

/// The arithmetic of `BYINT` or of `BYFLOAT`. The default is 0.
trait Number: Copy + Default {
    const MIN: Self;
    const MAX: Self;
    const EVENT: &'static str;

    fn stored(bytes: &[u8]) -> Result<Self, Fault>;
    /// Reads the argument of the option with this name.
    fn bound(word: &[u8], option: &str) -> Result<Self, Fault>;
    fn is_below(self, other: Self) -> bool;
    /// `None` on overflow.
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Result<Self, Fault>;
    fn with_text<T>(self, take: impl FnOnce(&[u8]) -> T) -> T;
    fn answer(self, answer: &mut Answer<'_>);
}

impl Number for i64 {
    const MIN: Self = i64::MIN;
    const MAX: Self = i64::MAX;
    const EVENT: &'static str = "incrby";

    fn stored(bytes: &[u8]) -> Result<Self, Fault> {
        read_integer(bytes)
    }

    fn bound(word: &[u8], option: &str) -> Result<Self, Fault> {
        parse_integer(word).ok_or_else(|| Fault::Text(format!("ERR {option} is not an integer or out of range")))
    }

    fn is_below(self, other: Self) -> bool {
        self < other
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Result<Self, Fault> {
        self.checked_sub(other).ok_or(Fault::Line("ERR applied increment would overflow"))
    }

    fn with_text<T>(self, take: impl FnOnce(&[u8]) -> T) -> T {
        take(itoa::Buffer::new().format(self).as_bytes())
    }

    fn answer(self, answer: &mut Answer<'_>) {
        answer.integer(self);
    }
}

impl Number for LongDouble {
    const MIN: Self = Self::LARGEST.negated();
    const MAX: Self = Self::LARGEST;
    const EVENT: &'static str = "incrbyfloat";

    fn stored(bytes: &[u8]) -> Result<Self, Fault> {
        read_float(unpadded(bytes))?.ok_or(Fault::Line("ERR value cannot be Infinity"))
    }

    /// An infinite bound is no bound, or one that no value meets.
    fn bound(word: &[u8], option: &str) -> Result<Self, Fault> {
        let finite = read_float(word).map_err(|_| Fault::Text(format!("ERR {option} is not a valid float")))?;
        match (finite, option, word.starts_with(b"-")) {
            (Some(bound), ..) => Ok(bound),
            (None, "LBOUND", true) => Ok(Self::MIN),
            (None, "UBOUND", false) => Ok(Self::MAX),
            (None, ..) => Err(CROSSED_BOUNDS),
        }
    }

    fn is_below(self, other: Self) -> bool {
        self.compare(other).is_lt()
    }

    fn plus(self, other: Self) -> Option<Self> {
        LongDouble::plus(self, other)
    }

    fn minus(self, other: Self) -> Result<Self, Fault> {
        self.plus(other.negated()).ok_or(Fault::Line("ERR applied increment would be Infinity"))
    }

    fn with_text<T>(self, take: impl FnOnce(&[u8]) -> T) -> T {
        let mut printed = String::new();
        self.print(&mut printed);
        take(printed.as_bytes())
    }

    /// `Answer::double` would round to 53 bits.
    fn answer(self, answer: &mut Answer<'_>) {
        self.with_text(|printed| match answer.protocol() {
            Protocol::Resp2 => answer.bulk(printed),
            Protocol::Resp3 => answer.raw(&[b",", printed, b"\r\n"].concat()),
        });
    }
}

const CROSSED_BOUNDS: Fault = Fault::Line("ERR LBOUND can't be greater than UBOUND");
