//! Keys whose place depends on a command's other words.
//!
//! ```text
//!   EVAL script 2 a b arg      XREAD COUNT 1 STREAMS a b 0 0      SORT list LIMIT 0 9 STORE a
//!                 ^ ^                                ^ ^                                    ^
//! ```
//!
//! [`KeyWords`](super::KeyWords) is public and cannot get variants, so a row keeps its [`Movable`] in three bits of its flags.
//!
//! Lives here: finding these keys. Not here: keys at fixed places (`registry`), errors in the syntax, which the command reports.

use std::iter::StepBy;
use std::ops::Range;

use super::{Fault, parse_integer};

/// The syntax by which keys are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Movable {
    /// Word 2 counts the keys that follow it, and may be 0.
    Script = 1,
    /// The first half of the words after `STREAMS`.
    Streams,
    /// The target of `SORT`.
    SortStore,
    /// The target of `GEORADIUS` and `GEORADIUSBYMEMBER`.
    GeoStore,
    /// Word 1 counts the pairs of a key and a value that follow it.
    CountedPairs,
}

impl Movable {
    const SHIFT: u32 = 24;

    pub const fn flags(self) -> u32 {
        (self as u32) << Self::SHIFT
    }

    #[inline]
    pub const fn of(flags: u32) -> Option<Self> {
        match flags >> Self::SHIFT & 7 {
            1 => Some(Self::Script),
            2 => Some(Self::Streams),
            3 => Some(Self::SortStore),
            4 => Some(Self::GeoStore),
            5 => Some(Self::CountedPairs),
            _ => None,
        }
    }

    /// The places of the keys among `count` words.
    pub fn places<'a>(self, count: usize, word: &mut dyn FnMut(usize) -> &'a [u8]) -> Result<StepBy<Range<usize>>, Fault> {
        Ok(self.span(count, word)?.step_by(if self == Self::CountedPairs { 2 } else { 1 }))
    }

    /// The places of the keys, and of the values that belong to them.
    pub fn span<'a>(self, count: usize, word: &mut dyn FnMut(usize) -> &'a [u8]) -> Result<Range<usize>, Fault> {
        match self {
            Self::Script => {
                let keys = (count > 2).then(|| word(2)).and_then(parse_integer).ok_or(Fault::NO_INTEGER)?;
                match usize::try_from(keys) {
                    Ok(keys) if keys <= count - 3 => Ok(3..3 + keys),
                    Ok(_) => Err(Fault::Line("ERR Number of keys can't be greater than number of args")),
                    Err(_) => Err(Fault::Line("ERR Number of keys can't be negative")),
                }
            }
            Self::Streams => {
                let mut found = options(1..count, &[("streams", 0), ("group", 2), ("count", 1), ("block", 1)], word);
                let first = found.find(|(name, _)| *name == "streams").map_or(count, |(_, first)| first);
                Ok(first..first + (count - first) / 2)
            }
            Self::SortStore => Ok(target(options(2..count, SORT_OPTIONS, word))),
            Self::GeoStore => Ok(target(options(5..count, &[("store", 1), ("storedist", 1), ("count", 1)], word))),
            Self::CountedPairs => counted_pairs(count, if count > 1 { word(1) } else { b"" }),
        }
    }
}

/// The places of the pairs of `MSETEX` among `count` words. `pairs` is word 1.
pub(crate) fn counted_pairs(count: usize, pairs: &[u8]) -> Result<Range<usize>, Fault> {
    let pairs = parse_integer(pairs).filter(|pairs| (1..=i32::MAX.into()).contains(pairs));
    let end = 2 + 2 * pairs.ok_or(Fault::Line("ERR invalid numkeys value"))? as usize;
    if end <= count { Ok(2..end) } else { Err(Fault::Line("ERR wrong number of key-value pairs")) }
}

/// Whether these words of `SORT` have a `BY` or `GET` pattern, by which it reads keys that it has not named.
pub(crate) fn reads_patterns(words: &[&[u8]]) -> bool {
    let mut has_any = false;
    each_pattern(words, |_| has_any = true);
    has_any
}

/// Visits these patterns.
pub(crate) fn each_pattern(words: &[&[u8]], mut visit: impl FnMut(&[u8])) {
    options(2..words.len(), SORT_OPTIONS, &mut |at| words[at])
        .filter(|(name, at)| matches!(*name, "by" | "get") && words[*at].contains(&b'*'))
        .for_each(|(_, at)| visit(words[at]));
}

/// Each complete option with the place of its first argument. `known` counts the arguments, which may look like options themselves.
fn options<'a>(
    mut places: Range<usize>,
    known: &[(&'static str, usize)],
    word: &mut dyn FnMut(usize) -> &'a [u8],
) -> impl Iterator<Item = (&'static str, usize)> {
    std::iter::from_fn(move || {
        let &(name, arguments) = places.find_map(|at| {
            let word = word(at);
            known.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()))
        })?;
        let first = places.start;
        places.start += arguments;
        (places.start <= places.end).then_some((name, first))
    })
}

/// Of several targets the last one counts.
fn target(options: impl Iterator<Item = (&'static str, usize)>) -> Range<usize> {
    options.filter(|(name, _)| name.starts_with("store")).last().map_or(0..0, |(_, at)| at..at + 1)
}

const SORT_OPTIONS: &[(&str, usize)] = &[("store", 1), ("by", 1), ("get", 1), ("limit", 2)];

#[cfg(test)]
mod tests {
    use super::Movable::{self, CountedPairs, GeoStore, Script, SortStore, Streams};

    #[test]
    fn arguments_that_look_like_options_are_no_options() {
        for (movable, request, expected) in [
            (Script, "eval s 0 x", Some("")),
            (Script, "eval s 2 a b", Some("a b")),
            (Script, "eval s 3 a b", None),
            (Script, "eval s -1", None),
            (Streams, "xreadgroup GROUP streams streams NOACK Streams streams b > >", Some("streams b")),
            (Streams, "xread count 1 block", Some("")),
            (SortStore, "sort store get store alpha", Some("")),
            (SortStore, "sort list store a store b store", Some("b")),
            (GeoStore, "georadiusbymember places store 1 km storedist a", Some("a")),
            (CountedPairs, "msetex 2 a nx b 1 ex 5", Some("a b")),
            (CountedPairs, "msetex 2 a 1 b", None),
        ] {
            let words: Vec<_> = request.split(' ').collect();
            let places = movable.places(words.len(), &mut |at| words[at].as_bytes());
            assert_eq!(
                places.ok().map(|places| places.map(|at| words[at]).collect::<Vec<_>>().join(" ")).as_deref(),
                expected,
                "{request}"
            );
            assert_eq!(Movable::of(movable.flags()), Some(movable));
        }
    }
}
