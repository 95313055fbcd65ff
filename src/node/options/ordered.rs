//! The word `ordered` of `--database`, and the options of the ordered keyspace.
//!
//! Lives here: their checks. Not here: names and bounds (`table`), their effect (`call::databases::ordered`, `node::ordered`).

use std::collections::BTreeSet;

use super::Options;
use super::mistakes::{Mistake, conflict};
use super::values::Values;
use crate::call::databases::ordered::OrderedKeys;
use crate::call::databases::pins::Pinned;
use crate::ordered::Wishes;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["ordered_prefix", "ordered_memory", "ordered_copies", "ordered_reads", "ordered_ack"];
/// The word behind `N=`.
pub(super) const WORD: &str = "ordered";
/// Every key of database 0 is compared with all of them.
const PREFIXES_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OrderedOptions {
    pub keys: OrderedKeys,
    pub memory_bytes: usize,
    /// Of every connection at its beginning.
    pub wishes: Wishes,
    /// The numbers of the databases that were added to the running ring, when they had no keys.
    pub added: Vec<u8>,
}

impl OrderedOptions {
    /// The numbers of `--database` have passed `options` already.
    pub(super) fn checked(values: &Values<'_>, options: &Options, pinned: &Pinned) -> Result<Self, Mistake> {
        let numbers = numbers(values, options, pinned)?;
        if numbers.is_empty() {
            return match NAMES.iter().find(|name| values.text(name).is_some()) {
                Some(name) => {
                    conflict(&[name], format!("option --{name} needs an ordered database; add --database 2=ordered."))
                }
                None => Ok(Self::default()),
            };
        }
        let copies = [1, 3, 5][values.number("ordered_copies") as usize];
        let together = options.properties.iter().filter(|(_, how)| how.is_together).map(|(number, _)| *number);
        let keys = OrderedKeys::new(&numbers, prefixes(values, pinned)?, copies).with_together(together);
        if keys.has(0) && (pinned.has_prefixes() || !keys.prefixes().is_empty()) {
            let sentence =
                "option --database 0=ordered takes the keys of all prefixes too; remove those, or give 0=together,ordered.";
            return conflict(&["database"], sentence.into());
        }
        Ok(Self {
            keys,
            memory_bytes: (values.number("ordered_memory") as usize) << 20,
            wishes: Wishes { may_be_stale: values.number("ordered_reads") == 1, is_hasty: values.number("ordered_ack") == 1 },
            added: Vec::new(),
        })
    }
}

/// A word of `--database`, with the number that it belongs to.
pub(super) struct Word<'a> {
    pub number: u8,
    pub how: &'a str,
}

pub(super) fn words<'a>(values: &'a Values<'_>) -> impl Iterator<Item = Word<'a>> {
    values.list("database").into_iter().scan(0, |number, mut how| {
        if let Some((Ok(given), rest)) = how.split_once('=').map(|(number, rest)| (number.parse::<u8>(), rest)) {
            (*number, how) = (given, rest);
        }
        Some(Word { number: *number, how })
    })
}

fn numbers(values: &Values<'_>, options: &Options, pinned: &Pinned) -> Result<BTreeSet<u8>, Mistake> {
    let numbers: BTreeSet<u8> = words(values).filter(|word| word.how == WORD).map(|word| word.number).collect();
    let has_more = |number: &&u8| {
        options.properties.iter().any(|(other, how)| other == *number && how.is_kept)
            || pinned.numbers().any(|other| other == **number)
    };
    let Some(number) = numbers.iter().find(has_more) else { return Ok(numbers) };
    let why = "takes no other word than together, as such a database is never evicted or pinned; remove the others";
    conflict(&["database"], format!("option --database {number}=ordered {why}."))
}

fn prefixes(values: &Values<'_>, pinned: &Pinned) -> Result<BTreeSet<String>, Mistake> {
    let refused = |why: String| conflict(&["ordered_prefix"], format!("option --ordered_prefix {why}."));
    let prefixes = values.list("ordered_prefix");
    if prefixes.is_empty() && values.text("ordered_prefix").is_some() {
        return refused("is empty; give the beginning of the keys, such as lock:".into());
    } else if prefixes.len() > PREFIXES_MAX {
        return refused(format!("is given more than {PREFIXES_MAX} times; give fewer"));
    }
    for prefix in &prefixes {
        if !prefix.bytes().all(|byte| byte.is_ascii_graphic()) {
            return refused(format!("has the value {prefix:?}; give printable ASCII without spaces"));
        } else if let Some(other) = pinned.overlapping(prefix.as_bytes()) {
            return refused(format!("{prefix} takes keys of the prefix {other} of a pinned database; change one of them"));
        }
    }
    Ok(prefixes.into_iter().map(String::from).collect())
}
