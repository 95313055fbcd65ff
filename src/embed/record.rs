//! A record for programs: a hash whose fields are its items, and the keys that have its name as their hash tag.
//!
//! Lives here: the methods, as Redis commands. Not here: the delete itself (`engine::replication::record_tombstones`).

use std::collections::BTreeMap;

use super::{Client, Error, Pending, Reply};

/// The key `R`, a hash of named items, and all keys with the tag `{R}`. Made by [`Client::record`].
///
/// These methods keep their order with each other. Await a write of a tagged key before a [`delete`](Self::delete) that is to remove it,
/// and the delete before a write that is to stay.
#[derive(Clone, Debug)]
pub struct Record {
    client: Client,
    name: Vec<u8>,
}

impl Record {
    pub(super) fn new(client: Client, name: &[u8]) -> Self {
        Self { client, name: name.into() }
    }

    /// Reads all items at one moment, by name. Empty if there is no such hash.
    pub fn load(&self) -> Pending<BTreeMap<Vec<u8>, Vec<u8>>> {
        self.client.call_by_prefix(&[b"HGETALL", &self.name]).map(|reply| {
            let mut texts = texts_of(reply)?.into_iter();
            Ok(std::iter::from_fn(|| texts.next().zip(texts.next())).collect())
        })
    }

    /// The names of all items, in no order.
    pub fn names(&self) -> Pending<Vec<Vec<u8>>> {
        self.client.call_by_prefix(&[b"HKEYS", &self.name]).map(texts_of)
    }

    /// Reads one item.
    pub fn get(&self, item: impl AsRef<[u8]>) -> Pending<Option<Vec<u8>>> {
        self.client.call_by_prefix(&[b"HGET", &self.name, item.as_ref()]).map(|reply| match reply {
            Reply::Null => Ok(None),
            reply => text_of(reply).map(Some),
        })
    }

    /// Writes one item. The result tells whether it is new.
    pub fn set(&self, item: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Pending<bool> {
        self.client.call_by_prefix(&[b"HSET", &self.name, item.as_ref(), value.as_ref()]).map(is_one)
    }

    /// Removes one item. The result tells whether there was one.
    pub fn remove(&self, item: impl AsRef<[u8]>) -> Pending<bool> {
        self.client.call_by_prefix(&[b"HDEL", &self.name, item.as_ref()]).map(is_one)
    }

    /// Removes the hash and all tagged keys on all copies, in constant time.
    ///
    /// Ends with [`Error::Refused`] for a name that is empty, longer than 250 bytes, or has braces.
    pub fn delete(&self) -> Pending<()> {
        self.client.call_by_prefix(&[b"RECORD", b"DEL", &self.name]).map(|_| Ok(()))
    }

    /// The tagged key `{R}:suffix`, for an item that needs an expiry or a version of its own.
    pub fn key(&self, suffix: impl AsRef<[u8]>) -> Vec<u8> {
        [b"{", &self.name[..], b"}:", suffix.as_ref()].concat()
    }
}

pub(super) fn texts_of(reply: Reply) -> Result<Vec<Vec<u8>>, Error> {
    let Reply::Array(elements) = reply else { return Err(Error::garbled()) };
    elements.into_iter().map(text_of).collect()
}

pub(super) fn text_of(reply: Reply) -> Result<Vec<u8>, Error> {
    if let Reply::Bytes(bytes) = reply { Ok(bytes) } else { Err(Error::garbled()) }
}

fn is_one(reply: Reply) -> Result<bool, Error> {
    reply.as_integer().map(|count| count == 1).ok_or_else(Error::garbled)
}
