//! The commands on deadlines of fields, and `HGETDEL`.
//!
//! ```text
//!   the answer for each field:   -2 no such field    -1 it has no deadline    0 the condition fails    1 done    2 removed at once
//! ```
//!
//! Lives here: their effects, answers and events, which are those of Redis 8.8. Not here: their words (`arguments`).

use super::arguments::{Access, Ending, Expire, Scale, Verb, Words, bare_fields};
use super::{Draft, deadline_of};
use crate::call::definition::{Definition, Group};
use crate::call::{Deadline, Done, Fault, Work, flag};
use crate::types::collection::entry::Digits;
use crate::types::collection::keyed::Keyed as _;
use crate::types::collection::run::second;
use crate::types::collection::{Entry, Packed};
use crate::types::hash::view::{Hash, see};
use crate::types::hash::{GROWS, READS};

#[rustfmt::skip]
pub(in crate::types) const COMMANDS: &[Definition] = &[
    Group::Hash.command("hexpire", -6, WRITES, |work, words| expire(work, words, Scale::SECONDS)).key(1, "RW update")
        .syntax("key seconds [NX|XX|GT|LT] FIELDS numfields field...").doc("7.4.0", "Lets fields end after some seconds."),
    Group::Hash.command("hpexpire", -6, WRITES, |work, words| expire(work, words, Scale::MILLISECONDS)).key(1, "RW update")
        .syntax("key milliseconds [NX|XX|GT|LT] FIELDS numfields field...").doc("7.4.0", "Lets fields end after some milliseconds."),
    Group::Hash.command("hexpireat", -6, WRITES, |work, words| expire(work, words, Scale::UNIX_SECONDS)).key(1, "RW update")
        .syntax("key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field...").doc("7.4.0", "Lets fields end at a second since 1970."),
    Group::Hash.command("hpexpireat", -6, WRITES, |work, words| expire(work, words, Scale::UNIX_MILLISECONDS)).key(1, "RW update")
        .syntax("key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field...")
        .doc("7.4.0", "Lets fields end at a millisecond since 1970."),
    Group::Hash.command("hpersist", -5, WRITES, hpersist).key(1, "RW update")
        .syntax("key FIELDS numfields field...").doc("7.4.0", "Lets fields stay."),
    Group::Hash.command("httl", -5, READS, |work, words| show(work, words, Scale::SECONDS)).key(1, "RO access")
        .tips("nondeterministic_output")
        .syntax("key FIELDS numfields field...").doc("7.4.0", "Shows how many seconds fields have left."),
    Group::Hash.command("hpttl", -5, READS, |work, words| show(work, words, Scale::MILLISECONDS)).key(1, "RO access")
        .tips("nondeterministic_output")
        .syntax("key FIELDS numfields field...").doc("7.4.0", "Shows how many milliseconds fields have left."),
    Group::Hash.command("hexpiretime", -5, READS, |work, words| show(work, words, Scale::UNIX_SECONDS)).key(1, "RO access")
        .syntax("key FIELDS numfields field...").doc("7.4.0", "Shows at which second since 1970 fields end."),
    Group::Hash.command("hpexpiretime", -5, READS, |work, words| show(work, words, Scale::UNIX_MILLISECONDS)).key(1, "RO access")
        .syntax("key FIELDS numfields field...").doc("7.4.0", "Shows at which millisecond since 1970 fields end."),
    Group::Hash.command("hgetex", -5, WRITES, hgetex).key(1, "RW access update")
        .syntax("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST] FIELDS numfields field...")
        .doc("8.0.0", "Shows the values of fields, and sets when they end."),
    Group::Hash.command("hsetex", -6, GROWS, hsetex).key(1, "RW update")
        .syntax("key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL] \
                 FIELDS numfields (field value)...")
        .doc("8.0.0", "Writes fields, and sets when they end."),
    Group::Hash.command("hgetdel", -5, WRITES, hgetdel).key(1, "RW access delete")
        .syntax("key FIELDS numfields field...").doc("8.0.0", "Shows the values of fields, and removes them."),
];

const WRITES: u32 = flag::WRITE | flag::FAST;
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;

fn expire(work: &mut Work<'_>, words: Words<'_>, scale: Scale) -> Result<Done, Fault> {
    check_type(work, words[1])?;
    let deadline_ms = scale.parse(words[2], work.now.unix_ms, words[0])?;
    let Expire { fields, condition } = Expire::parse(&words[3..])?;
    let effect = Effect::of(Ending::At(deadline_ms), work);
    apply(work, words[1], fields, effect, |work, element| {
        let is_allowed = element.is_some_and(|element| condition.allows(deadline_of(element), deadline_ms));
        work.answer.integer(match element {
            None => NO_FIELD,
            Some(_) if !is_allowed => 0,
            Some(_) if effect == Effect::Erase => 2,
            Some(_) => 1,
        });
        is_allowed
    })
}

fn hpersist(work: &mut Work<'_>, words: Words<'_>) -> Result<Done, Fault> {
    check_type(work, words[1])?;
    apply(work, words[1], bare_fields(words)?, Effect::Persist, |work, element| {
        work.answer.integer(element.map_or(NO_FIELD, |element| deadline_of(element).map_or(NO_DEADLINE, |_| 1)));
        true
    })
}

fn hgetex(work: &mut Work<'_>, words: Words<'_>) -> Result<Done, Fault> {
    check_type(work, words[1])?;
    let Access { fields, ending, .. } = Access::parse(words, Verb::Get, work.now.unix_ms)?;
    apply(work, words[1], fields, Effect::of(ending, work), answer_value)
}

fn hgetdel(work: &mut Work<'_>, words: Words<'_>) -> Result<Done, Fault> {
    check_type(work, words[1])?;
    apply(work, words[1], bare_fields(words)?, Effect::Erase, answer_value)
}

fn hsetex(work: &mut Work<'_>, words: Words<'_>) -> Result<Done, Fault> {
    let Access { fields, ending, fields_must_exist, key_must_exist } = Access::parse(words, Verb::Set, work.now.unix_ms)?;
    let is_allowed = see(work, words[1], |hash, _| {
        let has = |pair: &[&[u8]]| hash.as_ref().is_some_and(|hash| hash.find(&Packed::of(pair[0])).is_some());
        key_must_exist.is_none_or(|must_exist| must_exist == hash.is_some())
            && fields_must_exist.is_none_or(|must_exist| fields.chunks(2).all(|pair| has(pair) == must_exist))
    })?;
    if is_allowed {
        let effect = Effect::of(ending, work);
        let mut draft = effect.draft(words[1], fields.len() / 2);
        for pair in fields.chunks(2) {
            let field = Packed::of(pair[0]);
            let deadline = match effect {
                Effect::Keep => draft.find(work, &field)?.and_then(|element| deadline_of(&element)),
                effect => effect.deadline(),
            };
            draft.write(work, &field, &Packed::of(pair[1]), deadline)?;
            if effect == Effect::Erase {
                draft.erase(work, &field)?;
            }
        }
        let events = ["hset", effect.event()];
        draft.save(work, if matches!(ending, Ending::At(_)) { &events } else { &events[..1] })?;
    }
    work.answer.flag(is_allowed);
    Ok(Done::Answered)
}

/// `HTTL` and its relatives. They never give the hash another form, so a lagging replica may run them by its own clock.
fn show(work: &mut Work<'_>, words: Words<'_>, scale: Scale) -> Result<Done, Fault> {
    let now_ms = work.now.unix_ms;
    let stored = work.keys.get(words[1]);
    let hash = stored.as_ref().map(|stored| Hash::of(stored, now_ms)).transpose()?;
    let fields = bare_fields(words)?;
    work.answer.array(fields.len());
    for field in fields {
        work.answer.integer(match hash.as_ref().and_then(|hash| hash.find(&Packed::of(field))) {
            Some(element) => deadline_of(element).map_or(NO_DEADLINE, |deadline_ms| scale.show(deadline_ms, now_ms)),
            None => NO_FIELD,
        });
    }
    Ok(Done::Answered)
}

/// The change that a command makes to each of its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Keep,
    Persist,
    ExpireAt(u64),
    Erase,
}

impl Effect {
    fn of(ending: Ending, work: &Work<'_>) -> Self {
        match ending {
            Ending::Keep => Self::Keep,
            Ending::Remove => Self::Persist,
            Ending::At(deadline_ms) if deadline_ms <= work.now.unix_ms => Self::Erase,
            Ending::At(deadline_ms) => Self::ExpireAt(deadline_ms),
        }
    }

    fn deadline(self) -> Deadline {
        if let Self::ExpireAt(deadline_ms) = self { Some(deadline_ms) } else { None }
    }

    fn draft(self, key: &[u8], fields_count: usize) -> Draft<'_> {
        Draft::with_deadlines(key, self.deadline().map_or(0, |_| fields_count))
    }

    fn event(self) -> &'static str {
        match self {
            Self::Keep | Self::Persist => "hpersist",
            Self::ExpireAt(_) => "hexpire",
            Self::Erase => "hdel",
        }
    }
}

/// Answers with an array. For each field in turn, `answer` is given its element, writes its part, and tells whether to apply the effect.
fn apply(
    work: &mut Work<'_>,
    key: &[u8],
    fields: Words<'_>,
    effect: Effect,
    answer: impl Fn(&mut Work<'_>, Option<&[u8]>) -> bool,
) -> Result<Done, Fault> {
    let mut draft = effect.draft(key, fields.len());
    work.answer.array(fields.len());
    for field in fields {
        let field = Packed::of(field);
        let element = draft.find(work, &field)?;
        let is_wanted = answer(work, element.as_deref());
        let Some(element) = element.filter(|_| is_wanted) else { continue };
        match effect {
            Effect::Keep => {}
            Effect::Persist if deadline_of(&element).is_none() => {}
            Effect::Erase => draft.erase(work, &field)?,
            Effect::Persist | Effect::ExpireAt(_) => {
                let mut digits = Digits::default();
                let value = Packed::of(Entry::read(second(&element)).text(&mut digits));
                draft.write(work, &field, &value, effect.deadline())?;
            }
        }
    }
    draft.save(work, &[effect.event()])?;
    Ok(Done::Answered)
}

fn answer_value(work: &mut Work<'_>, element: Option<&[u8]>) -> bool {
    match element {
        Some(element) => Entry::read(second(element)).answer(&mut work.answer),
        None => work.answer.null(),
    }
    true
}

/// Refuses a key of another type. Redis does that before it reads the other words.
fn check_type(work: &mut Work<'_>, key: &[u8]) -> Result<(), Fault> {
    see(work, key, |_, _| ())
}
