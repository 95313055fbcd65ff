//! Parses and checks the flags `pinned` and `prefix=` of `--database`.
//!
//! Lives here: their checks. Not here: the other flags of the option (`values`), their effect (`call::databases::pins`).

use std::collections::{BTreeMap, BTreeSet};

use super::mistakes::{Mistake, conflict};
use super::values::Values;
use super::{Config, Options};
use crate::call::databases::pins::Pinned;
use crate::key::pins::NUMBER_MAX;
use crate::upstream::WriteMode;

/// The number of prefixes is bounded, because every key of a memcached or HTTP client is compared with all of them.
const PREFIXES_MAX: usize = 32;

/// Whether a flag after `N=` is `pinned` or `prefix=`.
pub(super) fn is_word(word: &str) -> bool {
    word == "pinned" || word.starts_with("prefix=")
}

/// Upstreams serve database 0 only: a write that a prefix routes elsewhere would be acknowledged, and never reach its source.
pub(in crate::node) fn check_upstreams(config: &Config) -> Result<(), String> {
    for (rule, _) in &config.upstreams.all {
        if let Some(prefix) = config.pinned.overlapping(&rule.prefix) {
            return Err(format!(
                "the prefix {prefix} of --database takes keys of the upstream '{}', which serves database 0 only; change one of them.",
                rule.name()
            ));
        } else if config.ordered.keys.has(0) {
            return Err(format!("--database 0=ordered takes the keys of the upstream '{}'; give another number.", rule.name()));
        } else if let Some(prefix) = crate::call::databases::hash_tag::prefix_overlapping(&config.ordered.keys, &rule.prefix) {
            return Err(format!("--ordered_prefix {prefix} takes keys of the upstream '{}'; change one of them.", rule.name()));
        }
        // Refusing this would forbid nearly every upstream beside a pinned prefix.
        if config.pinned.has_prefixes() && rule.write != WriteMode::No && !rule.prefix.contains(&b'{') {
            log::warn!(
                "a key of the upstream '{}' whose hash tag begins with a prefix of --database lies in that database, and is not saved",
                rule.name()
            );
        }
    }
    Ok(())
}

/// Parses the flags. Their database numbers were checked when `options` was built.
pub(super) fn checked(values: &Values<'_>, options: &Options) -> Result<Pinned, Mistake> {
    let refused = |why: String| conflict(&["database"], format!("option --database {why}."));
    let (mut numbers, mut prefixes) = (BTreeSet::new(), BTreeMap::new());
    for super::ordered::Word { number, how: word } in super::ordered::words(values) {
        let is_together = options.properties.iter().any(|(other, how)| *other == number && how.is_together);
        match word.strip_prefix("prefix=") {
            _ if !is_word(word) => {}
            _ if !(1..=NUMBER_MAX).contains(&number) => {
                return refused(format!("cannot pin database {number}; give a number from 1 to {NUMBER_MAX}"));
            }
            // Its 4,096 hash tags would take most of so few buckets, and all other keys in them.
            _ if !super::ring::placement(values).is_hash() => {
                return refused(format!(
                    "cannot pin database {number} with --placement slots; use {number}=together, or pin keys"
                ));
            }
            _ if is_together => {
                return refused(format!("has {number}=together, which can be pinned as it is; leave {word} out"));
            }
            None => _ = numbers.insert(number),
            Some(prefix) if prefix.is_empty() || !prefix.bytes().all(|byte| byte.is_ascii_graphic()) => {
                return refused(format!("has the prefix {prefix:?}; give printable ASCII without spaces"));
            }
            Some(prefix) => {
                if prefixes.insert(prefix.to_string(), number).is_some_and(|other| other != number) {
                    return refused(format!("gives the prefix {prefix} to two databases; choose one"));
                }
            }
        }
    }
    match prefixes.values().find(|number| !numbers.contains(*number)) {
        Some(number) => refused(format!("gives a prefix to database {number}, which is not pinned; add {number}=pinned")),
        None if prefixes.len() > PREFIXES_MAX => refused(format!("has more than {PREFIXES_MAX} prefixes; give fewer")),
        None => Ok(Pinned::new(numbers, prefixes)),
    }
}
