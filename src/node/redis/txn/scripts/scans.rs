//! Corrects the replies of `KEYS`, `SCAN`, `RANDOMKEY` and `DBSIZE` within a script whose writes have not reached their cores yet.
//!
//! ```text
//!   the cores report: a b c      the script has deleted b and created d      it sees: a c d
//! ```
//!
//! Lives here: this correction. Not here: the scan itself (`node::redis::keyspace`).

use std::collections::BTreeSet;

use super::Copies;
use crate::call::scripts::Step;
use crate::call::{Answer, Keys as _, Kind, parse_integer};
use crate::node::redis::txn::Transactions;
use crate::resp::Reader;
use crate::types::glob;

/// Writes the control plane's reply `told`, corrected by the script's changes in a database. Returns `None`, and writes nothing,
/// if there is nothing to correct.
pub(super) fn amend(
    step: &Step<'_>,
    told: &[u8],
    (database, copies): (u8, &mut Copies),
    transactions: &Transactions,
    answer: &mut Answer<'_>,
) -> Option<()> {
    let images = copies.images.get_mut(&database)?;
    let (mut made, mut removed) = (Vec::<(&[u8], Kind)>::new(), BTreeSet::<&[u8]>::new());
    for (key, was_there) in copies.found.iter().filter(|(key, _)| key.database == database) {
        match (was_there, images.peek(&key.name)) {
            (false, Some(stored)) => made.push((&key.name, stored.kind)),
            (true, None) => _ = removed.insert(&key.name),
            _ => {}
        }
    }
    let mut reader = Reader::new(told);
    let (pattern, kind) = match step.spec.name {
        "dbsize" => {
            let count = parse_integer(reader.element()?.as_number()?)?;
            answer.integer((count + made.len() as i64 - removed.len() as i64).max(0));
            return Some(());
        }
        "randomkey" if !transactions.is_ring() && !told.starts_with(b"-") => {
            let name = match (reader.element()?.as_bulk(), made.first()) {
                (Some(drawn), _) if !removed.contains(drawn) => return None,
                (_, Some((name, _))) => Some(name.to_vec()),
                _ => transactions.keyspace().first_name(database, |name| !removed.contains(name)).ok()?,
            };
            match name {
                Some(name) => answer.bulk(&name),
                None => answer.null(),
            }
            return Some(());
        }
        "keys" => {
            reader.array()?;
            (Some(step.words[1]), None)
        }
        "scan" => {
            reader.array()?;
            let cursor = reader.element()?.as_bulk()?;
            reader.array()?;
            answer.array(2);
            answer.bulk(cursor);
            // A scan shows the new keys in its first step.
            made.retain(|_| step.words[1] == b"0");
            (option(&step.words[2..], b"match"), option(&step.words[2..], b"type"))
        }
        _ => return None,
    };
    let registry = transactions.registry;
    let is_of_kind =
        |own| kind.is_none_or(|kind| registry.type_of(own).is_some_and(|row| kind.eq_ignore_ascii_case(row.name.as_bytes())));
    made.retain(|(name, own)| pattern.is_none_or(|pattern| glob::matches(pattern, name)) && is_of_kind(*own));
    let names = std::iter::from_fn(|| reader.element()?.as_bulk());
    let names: BTreeSet<&[u8]> =
        names.filter(|name| !removed.contains(name)).chain(made.iter().map(|(name, _)| *name)).collect();
    answer.array(names.len());
    names.iter().for_each(|name| answer.bulk(name));
    Some(())
}

/// The value of an option. If the option is repeated, the last one counts.
fn option<'a>(options: &[&'a [u8]], name: &[u8]) -> Option<&'a [u8]> {
    options.as_chunks().0.iter().rfind(|[option, _]| option.eq_ignore_ascii_case(name)).map(|[_, value]| *value)
}
