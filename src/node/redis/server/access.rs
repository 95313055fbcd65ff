//! The key specifications of `COMMAND INFO`, by which clients of a cluster find the keys of a request.
//!
//! Lives here: their form, made from a command's definition. Not here: the definitions (`call::definition`), the rest of the answer.

use crate::call::movable::Movable;
use crate::call::{KeyWords, Spec, parse_integer};
use crate::node::redis::definitions;

/// Some keys of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The word of the first one, or of their number.
    pub at: i64,
    /// How far behind it the last one stands (negative: from the end), and every how many; `None` where a number tells.
    pub range: Option<(i64, i64)>,
    /// The flags for the command's use of these keys.
    pub flags: Vec<&'static str>,
}

/// One key specification, as clients are told it.
pub(super) struct Search {
    pub begins: Begins,
    /// The kind of `find_keys`, and its numbers.
    pub finds: (&'static str, Vec<(&'static str, i64)>),
    pub flags: Vec<&'static str>,
}

/// Where the search for keys begins.
pub(super) enum Begins {
    Index(i64),
    /// Behind a word, which is looked for from this index on.
    Keyword(&'static str, i64),
    /// The client must ask `COMMAND GETKEYS`.
    Unknown,
}

/// All key specifications of a command: of the keys at fixed places, then of the movable ones.
pub(super) fn searches(row: &Spec) -> Vec<Search> {
    let range = |last, step, limit| ("range", vec![("lastkey", last), ("keystep", step), ("limit", limit)]);
    let counted = |step| ("keynum", vec![("keynumidx", 0), ("firstkey", 1), ("keystep", step)]);
    let fixed = |Access { at, range: keys, flags }| Search {
        begins: Begins::Index(at),
        finds: keys.map_or_else(|| counted(1), |(last, step)| range(last, step, 0)),
        flags,
    };
    // Options begin behind the words that the arity demands, of which a read of streams has three at its end.
    let options_at = i64::from(row.arity.unsigned_abs());
    let movable = match Movable::of(row.flags) {
        None => Vec::new(),
        Some(Movable::Script) => vec![(Begins::Index(2), counted(1))],
        Some(Movable::CountedPairs) => vec![(Begins::Index(1), counted(2))],
        Some(Movable::Streams) => vec![(Begins::Keyword("STREAMS", options_at - 3), range(-1, 1, 2))],
        Some(Movable::SortStore) => vec![(Begins::Unknown, ("unknown", Vec::new()))],
        Some(Movable::GeoStore) => {
            ["STORE", "STOREDIST"].map(|word| (Begins::Keyword(word, options_at), range(0, 1, 0))).into()
        }
    };
    let movable = movable.into_iter().map(|(begins, finds)| Search { begins, finds, flags: movable_flags(row) });
    of(row.name, row.keys).into_iter().map(fixed).chain(movable).collect()
}

/// The flags for the use of the keys that [`Movable`] finds.
pub(super) fn movable_flags(row: &Spec) -> Vec<&'static str> {
    definitions::find(row.name).map_or("RW update", |definition| definition.movable_use).split_whitespace().collect()
}

/// Where the keys of a command stand.
pub fn of(name: &str, keys: KeyWords) -> Vec<Access> {
    match definitions::find(name) {
        Some(definition) => definition.key_uses.iter().flatten().flat_map(|&(keys, uses)| accesses(keys, uses)).collect(),
        // The row of a program's own command does not say how its keys are used.
        None => accesses(keys, "RW update"),
    }
}

/// Tips for clients that speak with a cluster.
pub fn tips(name: &str) -> impl Iterator<Item = &'static str> + Clone {
    definitions::find(name).map_or("", |definition| definition.tips).split_whitespace()
}

fn accesses(keys: KeyWords, uses: &'static str) -> Vec<Access> {
    let flags: Vec<&str> = uses.split(' ').collect();
    match keys {
        KeyWords::None => Vec::new(),
        KeyWords::Range { first, last, step } => {
            let last = if last < 0 { last.into() } else { i64::from(last) - i64::from(first) };
            vec![Access { at: first.into(), range: Some((last, step.into())), flags }]
        }
        KeyWords::Counted { at, target } => {
            let target = (target > 0).then(|| Access { at: target.into(), range: Some((0, 1)), flags: flags.clone() });
            target.into_iter().chain([Access { at: at.into(), range: None, flags }]).collect()
        }
    }
}

impl Access {
    /// Whether they are keys, and not channels that have a place as keys do.
    pub fn is_of_keys(&self) -> bool {
        self.flags != ["not_key"]
    }

    /// Their places in a request. `None` where the number of keys is none, or larger than the words that are left.
    pub fn places(&self, words: &[&[u8]]) -> Option<Vec<usize>> {
        let (at, count) = (usize::try_from(self.at).ok()?, words.len());
        let Some((last, step)) = self.range else {
            let keys = usize::try_from(parse_integer(words.get(at)?)?).ok().filter(|keys| *keys > 0)?;
            return (keys < count - at).then(|| (at + 1..=at + keys).collect());
        };
        let last = if last < 0 { count as i64 + last } else { self.at + last };
        Some((self.at..=last.min(count as i64 - 1)).step_by(step.max(1) as usize).map(|place| place as usize).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_and_routing_agree_on_where_keys_stand() {
        for spec in crate::types::built_in().specs() {
            let words: Vec<&[u8]> = vec![&b"1"[..]; 9];
            let mut told = Vec::new();
            let counted = spec.keys.each(words.len(), |at| words[at], |at| told.push(at));
            let places: Vec<usize> = of(spec.name, spec.keys)
                .iter()
                .filter(|access| access.is_of_keys())
                .filter_map(|access| access.places(&words))
                .flatten()
                .collect();
            assert_eq!((counted, places), (Ok(()), told), "{}", spec.name);
        }
    }
}
