//! Bloom filters as a type of pbcache: whether an element was ever added, in about 10 bits for each.
//!
//! ```text
//!   element --hash--> some bits      BF.ADD sets them. BF.EXISTS: all are set --> probably; one is not --> never added
//! ```
//!
//! Everything that a node has to know of a type is in [`TYPE`] and [`SPECS`]; `main.rs` adds both to the built-in ones. The commands and their
//! answers are those of RedisBloom, so that its clients work.
//!
//! Lives here: the commands, and how a filter gets out of its key and back. Not here: its bytes (`filter`).

pub mod filter;

use filter::{Filter, Full, View};
use pbcache::call::{Content, Deadline, Done, Fault, Handler, KeyWords, Keys, Kind, New, Put, Spec, Stored, Type, Work, flag};
use pbcache::call::{parse_double, parse_integer};

/// The mark of filters. Numbers from [`Kind::FOREIGN`] on are free; whoever shares a ring must agree on them.
pub const KIND: Kind = Kind::FOREIGN;

/// The type.
pub const TYPE: Type = Type {
    kind: KIND,
    name: "MBbloom--",
    check: |bytes| View::new(bytes).is_some(),
    encoding: |_| "raw",
    grow: |bytes| {
        let view = View::new(bytes).filter(|_| bytes.len() > COPIED_BYTES_MAX)?;
        Some(Box::new(view.to_filter()))
    },
    begin: None,
};

/// The commands.
#[rustfmt::skip]
pub const SPECS: &[Spec] = &[
    row("bf.reserve", -4, GROWS, reserve, "Makes a filter for so many elements, of which so many may be taken for others."),
    row("bf.add", 3, GROWS, add, "Adds an element, to a new filter if there is none."),
    row("bf.madd", -3, GROWS, add_all, "Adds elements."),
    row("bf.exists", 3, flag::READONLY | flag::FAST, exists, "Shows whether an element was added, probably."),
    row("bf.mexists", -3, flag::READONLY, exists_all, "Shows whether elements were added, probably."),
    row("bf.info", -2, flag::READONLY | flag::FAST, info, "Shows how large a filter is, and how full."),
];

const GROWS: u32 = flag::WRITE | flag::DENYOOM;

const fn row(name: &'static str, arity: i8, flags: u32, run: Handler, summary: &'static str) -> Spec {
    Spec { name, arity, flags, keys: KeyWords::FIRST, run, group: "bf", since: "1.0.0", summary }
}

/// Filters up to this length are copied when they change; longer ones have memory of their own, and change there.
const COPIED_BYTES_MAX: usize = 4096;
/// RedisBloom's error rate for a filter that nobody has reserved.
const RATE: f64 = 0.01;
const CAPACITY: u64 = 100;
const EXPANSION: u32 = 2;

/// The filter of a key as it lies there.
fn view<'k>(keys: &'k mut dyn Keys, key: &[u8]) -> Result<Option<(View<'k>, Deadline)>, Fault> {
    let Some(Stored { kind, value, deadline, .. }) = keys.get(key) else { return Ok(None) };
    let view = match value {
        _ if kind != KIND => None,
        Content::Packed(bytes) => View::new(bytes),
        Content::Large(large) => large.as_any().downcast_ref().map(Filter::view),
    };
    view.map(|view| Some((view, deadline))).ok_or(Fault::WrongType)
}

/// The same on its way out of the key, to be changed.
fn take(keys: &mut dyn Keys, key: &[u8]) -> Result<Option<(Filter, Deadline)>, Fault> {
    let Some((view, deadline)) = view(keys, key)? else { return Ok(None) };
    if view.bytes().len() <= COPIED_BYTES_MAX {
        return Ok(Some((view.to_filter(), deadline)));
    }
    // A long one is packed when it has just come from another node.
    let copy = match keys.peek(key).map(|stored| stored.value) {
        Some(Content::Packed(bytes)) => View::new(bytes).map(View::to_filter),
        _ => None,
    };
    let taken = copy.or_else(|| keys.take(key)?.as_any_mut().downcast_mut().map(std::mem::take));
    Ok(taken.map(|filter| (filter, deadline)))
}

/// And back, once, at the end of the command.
fn save(keys: &mut dyn Keys, key: &[u8], filter: Filter, deadline: Deadline) -> Result<(), Fault> {
    let put = |value| Put { kind: KIND, value, deadline, client_flags: 0 };
    if filter.bytes().len() <= COPIED_BYTES_MAX {
        return keys.put(key, put(New::Packed(filter.bytes())));
    }
    keys.put(key, put(New::Large(Box::new(filter))))
}

/// `BF.RESERVE key error_rate capacity [EXPANSION factor] [NONSCALING]`.
fn reserve(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let rate = parse_double(words[2]).ok_or(Fault::Line("ERR bad error rate"))?;
    let capacity = parse_integer(words[3]).ok_or(Fault::Line("ERR bad capacity"))?;
    let mut expansion = EXPANSION;
    let mut options = words[4..].iter();
    while let Some(option) = options.next() {
        expansion = match option.to_ascii_lowercase().as_slice() {
            b"nonscaling" => 0,
            b"expansion" => {
                let factor = options.next().and_then(|factor| parse_integer(factor)).filter(|factor| *factor > 0);
                factor.and_then(|factor| factor.try_into().ok()).ok_or(Fault::Line("ERR bad expansion"))?
            }
            _ => return Err(Fault::SYNTAX),
        };
    }
    if !(rate > 0.0 && rate < 1.0) {
        return Err(Fault::Line("ERR (0 < error rate range < 1)"));
    }
    let capacity = u64::try_from(capacity).ok().filter(|capacity| *capacity > 0);
    let capacity = capacity.ok_or(Fault::Line("ERR (capacity should be larger than 0)"))?;
    if work.keys.peek(words[1]).is_some() {
        return Err(Fault::Line("ERR item exists"));
    }
    let filter = Filter::new(rate, capacity, expansion, work.keys.value_bytes_max()).ok_or(Fault::TooLarge)?;
    save(work.keys, words[1], filter, None)?;
    work.event(b'd', "bf.reserve", words[1]);
    work.answer.ok();
    Ok(Done::Answered)
}

fn add(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    add_each(work, words)
}

fn add_all(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    work.answer.array(words.len() - 2);
    add_each(work, words)
}

/// Answers 1 for each element that is new, and 0 for others. Nothing is written if none is.
fn add_each(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, elements) = (words[1], &words[2..]);
    let is_known = |view: View<'_>| elements.iter().all(|element| view.contains(element));
    if view(work.keys, key)?.is_some_and(|(view, _)| is_known(view)) {
        elements.iter().for_each(|_| work.answer.flag(false));
        return Ok(Done::Answered);
    }
    let bytes_max = work.keys.value_bytes_max();
    let (mut filter, deadline) = match take(work.keys, key)? {
        Some(taken) => taken,
        None => (Filter::new(RATE, CAPACITY, EXPANSION, bytes_max).ok_or(Fault::TooLarge)?, None),
    };
    for element in elements {
        match filter.add(element, bytes_max) {
            Ok(is_new) => work.answer.flag(is_new),
            Err(Full::Reserved) => work.answer.error("ERR non scaling filter is full"),
            Err(Full::TooLarge) => work.answer.error("ERR the filter would be larger than a value may be"),
        }
    }
    save(work.keys, key, filter, deadline)?;
    work.event(b'd', "bf.add", key);
    Ok(Done::Answered)
}

fn exists(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let filter = view(work.keys, words[1])?;
    for element in &words[2..] {
        work.answer.flag(filter.as_ref().is_some_and(|(view, _)| view.contains(element)));
    }
    Ok(Done::Answered)
}

fn exists_all(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    work.answer.array(words.len() - 2);
    exists(work, words)
}

/// `BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]`.
fn info(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (view, _) = view(work.keys, words[1])?.ok_or(Fault::Line("ERR not found"))?;
    let facts = [
        ("capacity", "Capacity", view.capacity()),
        ("size", "Size", view.bytes().len() as u64),
        ("filters", "Number of filters", view.layers().count() as u64),
        ("items", "Number of items inserted", view.items()),
        ("expansion", "Expansion rate", view.expansion().into()),
    ];
    if let Some(wanted) = words.get(2) {
        let fact = facts.iter().find(|(name, ..)| wanted.eq_ignore_ascii_case(name.as_bytes()));
        let (_, _, number) = fact.ok_or(Fault::Line("ERR Invalid information value"))?;
        work.answer.array(1);
        work.answer.integer(*number as i64);
        return Ok(Done::Answered);
    }
    work.answer.map(facts.len());
    for (_, name, number) in facts {
        work.answer.bulk(name.as_bytes());
        work.answer.integer(number as i64);
    }
    Ok(Done::Answered)
}
