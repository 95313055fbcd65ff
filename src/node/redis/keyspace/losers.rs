//! Finds the keys that have losers of a conflict, for `CONFLICT LIST` and `FLUSHDB`.
//!
//! The items of losers form a hidden database, in which a name is the stored form of another key. A node of an older release finds
//! nothing there.
//!
//! Lives here: walks over that database. Not here: the walk over a ring (`keyspace`), the other subcommands (`types::conflict`).

use std::collections::BTreeSet;

use super::{KEYS_BYTES_MAX, Keyspace, Look};
use crate::call::Answer;
use crate::key::{database_of, losers};
use crate::node::redis::{Done, Refusal, SYNTAX};

/// `CONFLICT LIST [prefix]`.
pub(in crate::node::redis) fn list(keyspace: &Keyspace, place: u8, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let ([] | [_]) = words else { return Err(SYNTAX.into()) };
    let prefix = words.first().copied().unwrap_or_default();
    let keys =
        keys_with_losers(keyspace, |key| matches!(database_of(key), (own, name) if own == place && name.starts_with(prefix)))?;
    let names: BTreeSet<&[u8]> = keys.iter().map(|key| database_of(key).1).collect();
    answer.array(names.len());
    names.iter().for_each(|name| answer.bulk(name));
    Ok(())
}

/// The stored keys that have losers and are wanted.
pub(super) fn keys_with_losers(keyspace: &Keyspace, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Vec<Vec<u8>>, Refusal> {
    let look = Look { names_of: Some(losers::PLACE), ..Look::default() };
    let (keys, bytes) = keyspace.look_at_all(&look, |(keys, bytes): &mut (Vec<_>, usize), found| {
        keys.extend(found.names.into_iter().filter(|key| is_wanted(key)).inspect(|key| *bytes += key.len()));
        *bytes <= KEYS_BYTES_MAX
    })?;
    if bytes > KEYS_BYTES_MAX {
        return Err("ERR the keys with conflicts are longer than 64 MB together; list them by prefix, and resolve some".into());
    }
    Ok(keys)
}
