//! Hashes whose fields expire: a second stored kind, which clients know as `hash` too.
//!
//! ```text
//!   packed    | key's deadline | field | value | deadline | field | value | deadline | ..     entries of `collection`; 0 is no deadline
//!   changes   | write, 3 | field | value | deadline |      | erase, 1 | field |      | replace, 1 | key's deadline |
//!
//!   the item ends at  min(key's deadline, latest deadline of a field if all have one)
//! ```
//!
//! Four rules make the design:
//!
//! 1. A hash changes its kind with its first deadline. So other hashes keep their bytes and their code, and an older release refuses
//!    a file with the unknown kind instead of misreading it. The change copies the hash once. A short hash changes back with its last
//!    deadline; a long one does not, so that no sequence of commands copies it again and again.
//! 2. Readers skip expired fields. The content is a function of the bytes and the time, so a replica, a file or a copy in a
//!    transaction is right without being told of any expiry.
//! 3. The item expires with its last field. `EXISTS`, `SCAN`, `DBSIZE` and tombstones then need to know nothing of fields. The key's
//!    own deadline moves into the value, where `TTL` finds it (`Registry::key_deadline`).
//! 4. Freeing an expired field is not a write: each copy does it alone, and keeps its version (`engine::eviction::fields`). A change
//!    carries the whole field, so it fits a copy whether that has freed the field or not. For the same reason a stored value may be empty.
//!
//! Lives here: the type, its elements and its packed form. Submodules: `large` is the structure, `live` reads, `draft` writes, and
//! `commands` and `arguments` are the commands on deadlines. Not here: the older commands on hashes (`hash`), dumps (`keys::dump`).

mod arguments;
mod commands;
mod draft;
mod large;
mod live;

pub(in crate::types) use self::commands::COMMANDS;
pub(super) use self::draft::Draft;
pub(in crate::types) use self::draft::{restore, set_key_deadline};
use self::large::LargeHash;
pub(in crate::types) use self::live::Live;
use crate::call::field_expiry::{Deadlines, FieldExpiry};
use crate::call::{Content, Deadline, Kind, Large, Type};
use crate::types::collection::run::{Layout, Pairs, Run, second};
use crate::types::collection::{Entry, PACKED_BYTES_MAX, Packed, entry};

pub(in crate::types) const TYPE: Type =
    Type { kind: Kind::EXPIRING_HASH, name: "hash", check, encoding, grow, begin: Some(|| Box::new(LargeHash::default())) };

pub(in crate::types) const FIELD_EXPIRY: FieldExpiry = FieldExpiry { deadlines, pack_empty, purge_packed, purge_large };

/// The latest deadline of a field, in milliseconds since 1970: that of Redis, in the year 4199. It is exact as a score.
pub(in crate::types) const DEADLINE_MS_MAX: u64 = (1 << 46) - 1;

/// A field, its value and its deadline. Such an element begins like one of `Pairs`, so the same code answers with both.
struct Triples;

impl Layout for Triples {
    const ENTRIES: u8 = 3;

    #[inline]
    fn length(bytes: &[u8]) -> Option<usize> {
        let pair = Pairs::length(bytes)?;
        Some(pair + entry::length(&bytes[pair..])?)
    }

    fn hash(element: &[u8]) -> u64 {
        entry::hash(element)
    }
}

/// The fields and values of a valid `HSETEX`.
pub(in crate::types) fn pairs_of_hsetex<'a>(words: &'a [&'a [u8]]) -> Option<&'a [&'a [u8]]> {
    arguments::Access::parse(words, arguments::Verb::Set, 0).ok().map(|access| access.fields)
}

/// The deadline of an element of either kind of hash.
#[inline]
pub(in crate::types) fn deadline_of(element: &[u8]) -> Deadline {
    read_deadline(second(second(element)))
}

fn is_live(element: &[u8], now_ms: u64) -> bool {
    deadline_of(element).is_none_or(|deadline| deadline > now_ms)
}

/// The entry of an element's field.
fn field_of(element: &[u8]) -> &[u8] {
    &element[..entry::length(element).unwrap_or(0)]
}

/// An element without its deadline.
fn pair_of(element: &[u8]) -> &[u8] {
    &element[..Pairs::length(element).unwrap_or(0)]
}

fn read_deadline(entry: &[u8]) -> Deadline {
    match Entry::read(entry) {
        Entry::Number(ms @ 1..) => Some(ms as u64),
        _ => None,
    }
}

fn deadline_entry(deadline: Deadline) -> Packed<'static> {
    Packed::number(deadline.map_or(0, |ms| ms.try_into().unwrap_or(i64::MAX)))
}

fn elements_of(packed: &[u8]) -> Run<'_, Triples> {
    Run::new(second(packed))
}

/// Whether the entries of an element are well formed.
fn is_element(element: &[u8]) -> bool {
    let deadline = second(second(element));
    super::is_pair(element)
        && entry::check(deadline).is_some()
        && matches!(Entry::read(deadline), Entry::Number(ms) if (0..=DEADLINE_MS_MAX as i64).contains(&ms))
}

fn check(packed: &[u8]) -> bool {
    let mut elements = elements_of(packed);
    entry::check(packed).is_some()
        && matches!(Entry::read(packed), Entry::Number(0..))
        && elements.all(is_element)
        && elements.bytes.is_empty()
}

fn encoding(content: &Content<'_>) -> &'static str {
    if Live::of(content, 0).is_ok_and(|hash| super::is_short(&hash)) { "listpackex" } else { "hashtable" }
}

fn grow(packed: &[u8]) -> Option<Box<dyn Large>> {
    let elements = elements_of(packed);
    (elements.bytes.len() > PACKED_BYTES_MAX).then(|| Box::new(LargeHash::of(read_deadline(packed), elements)) as _)
}

fn deadlines(content: &Content<'_>) -> Deadlines {
    match content {
        Content::Packed(packed) => {
            Deadlines { key: read_deadline(packed), first_field: elements_of(packed).filter_map(deadline_of).min() }
        }
        Content::Large(large) => large.as_any().downcast_ref().map_or_else(Deadlines::default, LargeHash::deadlines),
    }
}

fn pack_empty(key: Deadline, packed: &mut Vec<u8>) {
    packed.extend_from_slice(deadline_entry(key).parts()[0]);
}

fn purge_packed(packed: &[u8], now_ms: u64) -> Vec<u8> {
    let mut purged = Vec::with_capacity(packed.len());
    pack_empty(read_deadline(packed), &mut purged);
    elements_of(packed).filter(|element| is_live(element, now_ms)).for_each(|element| purged.extend_from_slice(element));
    purged
}

fn purge_large(large: &mut dyn Large, now_ms: u64, count_max: usize) {
    if let Some(hash) = large.as_any_mut().downcast_mut::<LargeHash>() {
        hash.purge(now_ms, count_max);
    }
}
