//! Estimates the growth of a collection by a command that may overwrite its elements.
//!
//! Near `--collection_memory`, a request's length is too coarse a bound: it would refuse even a write that adds nothing.
//! Lives here: the comparison with the stored elements. Not here: the limit and the refusal (`engine::commands::redis`).

use super::collection::keyed::Keyed as _;
use super::collection::run::{Members, second};
use super::collection::table::Table;
use super::collection::{Entry, Packed, View};
use super::hash::expiring::{Live, pairs_of_hsetex};
use super::hash::view::Hash;
use super::list::elements::{Elements, List as _};
use super::list::place;
use super::zset::ranking::{Ranked as _, Ranking};
use crate::call::{Content, parse_double, parse_integer};

/// Returns the bytes of text that a command adds to a structure at most. `None` if it overwrites nothing, or will fail.
pub(super) fn added_bytes(command: &str, content: &Content<'_>, words: &[&[u8]]) -> Option<usize> {
    let arguments = words.get(2..)?;
    match (command, arguments) {
        ("hset" | "hmset" | "hsetnx", _) => added_to_hash(content, arguments),
        ("hsetex", _) => added_to_hash(content, pairs_of_hsetex(words)?),
        ("hincrby" | "hincrbyfloat", [field, _]) => hash_of(content)?.find(&Packed::of(field)).map(|_| 0),
        ("lset", [index, element]) => {
            let list = View::<Elements>::of(content).ok()?;
            let old = list.at(place(parse_integer(index)?, list.count())?)?;
            Some(excess_bytes(element, old))
        }
        ("sadd", _) => {
            let set = View::<Table<Members>>::of(content).ok()?;
            let new = arguments.iter().filter(|member| set.find(&Packed::of(member)).is_none());
            Some(new.map(|member| Packed::of(member).length()).sum())
        }
        ("zadd" | "zincrby", _) => {
            let zset = View::<Ranking>::of(content).ok()?;
            let members = arguments.iter().skip_while(|word| parse_double(word).is_none()).skip(1).step_by(2);
            Some(members.filter(|member| zset.member(member).is_none()).map(|member| Packed::of(member).length()).sum())
        }
        _ => None,
    }
}

/// Compares each pair with the stored field, so a field that is named twice frees its old value only once.
fn added_to_hash(content: &Content<'_>, pairs: &[&[u8]]) -> Option<usize> {
    let hash = hash_of(content)?;
    let added = pairs.as_chunks().0.iter().map(|[field, value]| {
        let field = Packed::of(field);
        match hash.find(&field) {
            Some(element) => excess_bytes(value, second(element)),
            None => field.length() + Packed::of(value).length(),
        }
    });
    Some(added.sum())
}

/// Reads a structure at time 0, because an expired field takes its bytes until it is freed.
fn hash_of<'a>(content: &Content<'a>) -> Option<Hash<'a>> {
    View::of(content).map(Hash::Plain).or_else(|_| Live::of(content, 0).map(Hash::Expiring)).ok()
}

fn excess_bytes(new: &[u8], old_entry: &[u8]) -> usize {
    new.len().saturating_sub(Entry::read(old_entry).text_bytes())
}
