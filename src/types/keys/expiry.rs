//! When keys end.
//!
//! ```text
//!   EXPIRE k 10 GT      now + 10 s later than before?  --> deadline in milliseconds; one that is over removes the key and answers 1
//!   TTL k               -2 no key, -1 no end, else what is left, rounded to the nearest second
//! ```
//!
//! Lives here: setting and showing deadlines. Not here: `SET .. EX` and `GETEX` (`string`), removing what has ended (`engine`).

use super::shown;
use crate::call::{Deadline, Done, Fault, Kind, Work, parse_integer};
use crate::types::hash::expiring;

pub(super) fn expire(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let start = work.now.unix_ms;
    set(work, words, 1000, start, "expire")
}

pub(super) fn pexpire(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let start = work.now.unix_ms;
    set(work, words, 1, start, "pexpire")
}

pub(super) fn expireat(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    set(work, words, 1000, 0, "expireat")
}

pub(super) fn pexpireat(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    set(work, words, 1, 0, "pexpireat")
}

/// On which deadlines a new one may follow.
#[derive(Default)]
struct Condition {
    if_none: bool,
    if_some: bool,
    if_later: bool,
    if_sooner: bool,
}

impl Condition {
    fn parse(options: &[&[u8]]) -> Result<Self, Fault> {
        let mut condition = Self::default();
        for option in options {
            match option.to_ascii_lowercase().as_slice() {
                b"nx" => condition.if_none = true,
                b"xx" => condition.if_some = true,
                b"gt" => condition.if_later = true,
                b"lt" => condition.if_sooner = true,
                _ => return Err(Fault::Text(format!("ERR Unsupported option {}", shown(option)))),
            }
        }
        let Self { if_none, if_some, if_later, if_sooner } = condition;
        if if_none && (if_some || if_later || if_sooner) {
            return Err(Fault::Line("ERR NX and XX, GT or LT options at the same time are not compatible"));
        }
        if if_later && if_sooner {
            return Err(Fault::Line("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(condition)
    }

    /// A key without an end ends later than any other.
    fn allows(&self, old: Deadline, new: i64) -> bool {
        let old = old.map(|deadline| deadline as i64);
        (!self.if_none || old.is_none())
            && (!self.if_some || old.is_some())
            && (!self.if_later || old.is_some_and(|old| new > old))
            && (!self.if_sooner || old.is_none_or(|old| new < old))
    }
}

fn set(work: &mut Work<'_>, words: &[&[u8]], unit_ms: i64, start_ms: u64, command: &str) -> Result<Done, Fault> {
    let key = words[1];
    let condition = Condition::parse(&words[3..])?;
    let number = parse_integer(words[2]).ok_or(Fault::NO_INTEGER)?;
    let deadline = number.checked_mul(unit_ms).and_then(|ms| ms.checked_add(start_ms as i64));
    let deadline = deadline.ok_or_else(|| Fault::Text(format!("ERR invalid expire time in '{command}' command")))?;
    let allows = deadline_of(work, key).is_some_and(|old| condition.allows(old, deadline));
    if allows && deadline <= work.now.unix_ms as i64 {
        work.keys.remove(key);
        work.event(b'g', "del", key);
    } else if allows {
        set_deadline(work, key, Some(deadline as u64))?;
        work.event(b'g', "expire", key);
    }
    work.answer.flag(allows);
    Ok(Done::Answered)
}

/// `None` if there is no such key.
fn deadline_of(work: &mut Work<'_>, key: &[u8]) -> Option<Deadline> {
    work.keys.glance(key).map(|stored| work.registry.key_deadline(&stored))
}

fn set_deadline(work: &mut Work<'_>, key: &[u8], deadline: Deadline) -> Result<(), Fault> {
    match work.keys.glance(key).map(|stored| stored.kind) {
        Some(Kind::EXPIRING_HASH) => expiring::set_key_deadline(work, key, deadline),
        _ => work.keys.expire(key, deadline).map(drop),
    }
}

pub(super) fn persist(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let key = words[1];
    let had_end = deadline_of(work, key).flatten().is_some();
    if had_end {
        set_deadline(work, key, None)?;
        work.event(b'g', "persist", key);
    }
    work.answer.flag(had_end);
    Ok(Done::Answered)
}

pub(super) fn ttl(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let start = work.now.unix_ms;
    show(work, words, 1000, start)
}

pub(super) fn pttl(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let start = work.now.unix_ms;
    show(work, words, 1, start)
}

pub(super) fn expiretime(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, 1000, 0)
}

pub(super) fn pexpiretime(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    show(work, words, 1, 0)
}

fn show(work: &mut Work<'_>, words: &[&[u8]], unit_ms: u64, start_ms: u64) -> Result<Done, Fault> {
    let number = match deadline_of(work, words[1]) {
        None => -2,
        Some(None) => -1,
        Some(Some(deadline)) => ((deadline.saturating_sub(start_ms) + unit_ms / 2) / unit_ms) as i64,
    };
    work.answer.integer(number);
    Ok(Done::Answered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_end_is_later_than_any_end() {
        let condition = |options: &[&[u8]]| Condition::parse(options).unwrap();
        for (options, old, new, expected) in [
            (&[b"gt"][..], None, 5, false),
            (&[b"lt"], None, 5, true),
            (&[b"gt"], Some(5), 5, false),
            (&[b"lt"], Some(5), 5, false),
            (&[b"GT"], Some(5), 6, true),
            (&[b"nx"], None, 5, true),
            (&[b"nx"], Some(5), 6, false),
            (&[b"xx", b"lt"], None, 5, false),
        ] {
            let options: Vec<&[u8]> = options.iter().map(|option| &option[..]).collect();
            assert_eq!(condition(&options).allows(old, new), expected, "{options:?} {old:?} {new}");
        }
    }
}
