//! Conflicts for programs: the versions of a key that both sides of a split have written, and their resolution.
//!
//! Lives here: these types, and their Redis words. Not here: the methods (`client`), the commands (`types::conflict`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::record::{text_of, texts_of};
use super::{Error, Reply};

/// The versions of a key that both sides of a split have written, with the option `conflicts` set to `keep`.
/// Made by [`Client::conflict`](super::Client::conflict).
#[derive(Clone, Debug, PartialEq)]
pub struct Conflict {
    /// The version that plain reads give.
    pub winner: Sibling,
    /// The versions that have lost: one, unless the key had further conflicts before anybody resolved it.
    pub losers: Vec<Sibling>,
    key: Vec<u8>,
    /// The word by which a resolution names all these versions.
    versions: Vec<u8>,
}

/// One version in a [`Conflict`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sibling {
    /// A later write has a greater one. 0 for a delete so old that the ring has forgotten it.
    pub version: u64,
    /// Its type and value.
    pub value: SiblingValue,
    /// When it expires, or has expired; `None` for never.
    pub expires: Option<SystemTime>,
}

/// The value of a [`Sibling`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum SiblingValue {
    /// The key was deleted.
    Deleted,
    /// Plain bytes, as [`Client::set`](super::Client::set) stores them.
    String(Vec<u8>),
    /// Fields with their values, as a [`Record`](super::Record) has them.
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    /// Elements in their order.
    List(Vec<Vec<u8>>),
    /// Members.
    Set(BTreeSet<Vec<u8>>),
    /// Members with their scores.
    SortedSet(BTreeMap<Vec<u8>, f64>),
    /// A value that can be picked, but not merged.
    Other {
        /// As `TYPE` shows it.
        type_name: String,
        /// The entries of a stream as `XRANGE` gives them, or the packed form of a program's own type.
        value: Reply,
    },
}

/// The value that [`Client::resolve`](super::Client::resolve) gives to a key.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Resolution {
    /// That of the sibling with this version, with its expiry.
    Pick(u64),
    /// A new one. An empty collection deletes the key.
    Merge {
        /// Any value but [`SiblingValue::Other`].
        value: SiblingValue,
        /// When it expires; `None` for never.
        expires: Option<SystemTime>,
    },
}

impl Conflict {
    /// The key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Reads the answer to `CONFLICT GET`.
    pub(super) fn of_reply(key: Vec<u8>, reply: Reply) -> Result<Option<Self>, Error> {
        if reply == Reply::Null {
            return Ok(None);
        }
        let [_, versions, _, winner, _, Reply::Array(losers)] = fields_of(reply)? else { return Err(Error::garbled()) };
        let losers = losers.into_iter().map(sibling_of).collect::<Result<_, _>>()?;
        Ok(Some(Self { winner: sibling_of(winner)?, losers, key, versions: text_of(versions)? }))
    }

    /// The words of `CONFLICT RESOLVE`.
    pub(super) fn words(&self, resolution: Resolution) -> Result<Vec<Vec<u8>>, Error> {
        let mut words = vec!["CONFLICT".into(), "RESOLVE".into(), self.key.clone(), self.versions.clone()];
        let (value, expires) = match resolution {
            Resolution::Pick(version) => return Ok([words, vec!["PICK".into(), version.to_string().into()]].concat()),
            Resolution::Merge { value, expires } => (value, expires),
        };
        match expires.map(|time| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().max(1)) {
            Some(ms) => words.extend(["PXAT".into(), ms.to_string().into()]),
            None => words.push("PERSIST".into()),
        }
        let (choice, elements): (&str, Vec<Vec<u8>>) = match value {
            SiblingValue::Deleted => ("DEL", Vec::new()),
            SiblingValue::String(value) => ("STRING", vec![value]),
            SiblingValue::Hash(fields) => ("HASH", fields.into_iter().flat_map(<[_; 2]>::from).collect()),
            SiblingValue::List(elements) => ("LIST", elements),
            SiblingValue::Set(members) => ("SET", members.into_iter().collect()),
            SiblingValue::SortedSet(scores) => {
                ("ZSET", scores.into_iter().flat_map(|(member, score)| [score.to_string().into(), member]).collect())
            }
            SiblingValue::Other { type_name, .. } => {
                return Err(Error::Refused(format!(
                    "a value of the type {type_name} cannot be merged; pick one of its versions"
                )));
            }
        };
        words.push(choice.into());
        words.extend(elements);
        Ok(words)
    }
}

fn sibling_of(reply: Reply) -> Result<Sibling, Error> {
    let [_, version, _, type_name, _, expires_ms, _, value] = fields_of(reply)?;
    let value = match type_name.as_str().ok_or_else(Error::garbled)? {
        "none" => SiblingValue::Deleted,
        "string" => SiblingValue::String(text_of(value)?),
        "hash" => SiblingValue::Hash(pairs_of(value)?.collect()),
        "list" => SiblingValue::List(texts_of(value)?),
        "set" => SiblingValue::Set(texts_of(value)?.into_iter().collect()),
        "zset" => {
            let scores = pairs_of(value)?.map(|(member, score)| Ok((member, number_of(&score)?)));
            SiblingValue::SortedSet(scores.collect::<Result<_, Error>>()?)
        }
        other => SiblingValue::Other { type_name: other.into(), value },
    };
    let expires = expires_ms.as_integer().map(|ms| UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs()));
    Ok(Sibling { version: number_of(&text_of(version)?)?, value, expires })
}

/// The names and values of a map with a known number of fields.
fn fields_of<const COUNT: usize>(reply: Reply) -> Result<[Reply; COUNT], Error> {
    let Reply::Array(fields) = reply else { return Err(Error::garbled()) };
    fields.try_into().map_err(|_| Error::garbled())
}

fn pairs_of(reply: Reply) -> Result<impl Iterator<Item = (Vec<u8>, Vec<u8>)>, Error> {
    let mut texts = texts_of(reply)?.into_iter();
    Ok(std::iter::from_fn(move || texts.next().zip(texts.next())))
}

fn number_of<T: std::str::FromStr>(text: &[u8]) -> Result<T, Error> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(Error::garbled)
}
