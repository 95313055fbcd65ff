//! Remembers the ETags of loaded values, so that the reload of a stale value can be a conditional request (RFC 9111, 4.3).
//!
//! ```text
//!   GET --> 200, ETag --> tag of (key, value)         reload with the stale value --> If-None-Match --> 304: the same value again
//! ```
//!
//! A tag is found by the hash of its key and its value. So it never confirms other bytes than those that came with it, whatever has
//! happened to the item meanwhile, and an item needs no room for it.
//!
//! Lives here: the table of tags. Not here: requests and responses (`http`), the stale value (`engine::upstream::loads`).

use std::collections::HashMap;
use std::sync::Mutex;

use ureq::http::HeaderValue;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::freshness::Freshness;
use crate::sync::lock;
use crate::upstream::{Failure, Loaded};

/// A source that can confirm a stale value without sending it again.
pub(super) trait Revalidate: Send + Sync {
    /// Loads a key whose stale value the cache still holds.
    fn reload(&self, key: &[u8], stale: &[u8]) -> Result<Loaded, Failure>;
}

/// The tags of one upstream, by 16 bits of their key's hash. A key that collides with another only costs a plain GET.
#[derive(Default)]
pub(super) struct Tags(Mutex<HashMap<u16, Entry>>);

/// The parts of a response that a later 304 confirms.
#[derive(Clone)]
pub(super) struct Tag {
    pub etag: HeaderValue,
    /// It holds again if the 304 gives no lifetime.
    pub freshness: Freshness,
}

struct Entry {
    hash: u128,
    tag: Tag,
}

impl Tags {
    pub fn insert(&self, key: &[u8], value: &[u8], etag: &HeaderValue, freshness: Freshness) {
        // A clone would keep the buffer of the whole response head.
        if let Some(etag) = (etag.len() <= ETAG_BYTES_MAX).then(|| HeaderValue::from_bytes(etag.as_bytes()).ok()).flatten() {
            let entry = Entry { hash: hash_of(key, value), tag: Tag { etag, freshness } };
            lock(&self.0).insert(xxh3_64(key) as u16, entry);
        }
    }

    pub fn get(&self, key: &[u8], value: &[u8]) -> Option<Tag> {
        let hash = hash_of(key, value);
        lock(&self.0).get(&(xxh3_64(key) as u16)).filter(|entry| entry.hash == hash).map(|entry| entry.tag.clone())
    }

    pub fn remove(&self, key: &[u8]) {
        lock(&self.0).remove(&(xxh3_64(key) as u16));
    }
}

fn hash_of(key: &[u8], value: &[u8]) -> u128 {
    xxh3_128_with_seed(value, xxh3_64(key))
}

/// A SHA-256 in hexadecimal, with quotes and a short suffix.
const ETAG_BYTES_MAX: usize = 80;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_confirms_only_the_key_and_the_bytes_that_came_with_it() {
        let tags = Tags::default();
        tags.insert(b"k", b"old", &HeaderValue::from_static("\"1\""), Freshness::default());
        assert_eq!(tags.get(b"k", b"old").unwrap().etag, "\"1\"");
        assert!(tags.get(b"k", b"new").is_none());
        let twin = (0..).map(|number| format!("k{number}")).find(|key| xxh3_64(key.as_bytes()) as u16 == xxh3_64(b"k") as u16);
        assert!(tags.get(twin.unwrap().as_bytes(), b"old").is_none());
    }
}
