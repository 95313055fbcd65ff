//! Values of a program's own types, and the codecs that turn them into bytes.
//!
//! Codecs run on the program's threads, never on a core.
//!
//! Lives here: [`Typed`], [`Codec`], [`Json`]. Not here: the commands (`client`).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, Error, Item, Pending, Ttl};

/// Turns values into bytes, and back.
pub trait Codec<T>: Send + Sync + 'static {
    /// The bytes of a value.
    ///
    /// # Errors
    /// The command ends with [`Error::Encode`].
    fn encode(&self, value: &T) -> Result<Vec<u8>, CodecError>;

    /// The value of these bytes, which anybody may have written.
    ///
    /// # Errors
    /// The read counts as a miss.
    fn decode(&self, bytes: &[u8]) -> Result<T, CodecError>;
}

/// Any error of a [`Codec`].
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// The codec for all types of serde, which programs in other languages can read too.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json;

impl<T: Serialize + DeserializeOwned> Codec<T> for Json {
    fn encode(&self, value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(serde_json::to_vec(value)?)
    }

    fn decode(&self, bytes: &[u8]) -> Result<T, CodecError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// A [`Client`] whose values have the type `T`. Made by [`Client::typed`]; cheap to clone.
///
/// A value that does not decode is a miss, so two versions of a program can share a cache during a deployment.
pub struct Typed<T> {
    client: Client,
    coding: Arc<Coding<T>>,
}

struct Coding<T> {
    codec: Box<dyn Codec<T>>,
    undecodable_count: AtomicU64,
}

impl<T: Send + 'static> Typed<T> {
    pub(super) fn new(client: Client, codec: impl Codec<T>) -> Self {
        Self { client, coding: Arc::new(Coding { codec: Box::new(codec), undecodable_count: AtomicU64::new(0) }) }
    }

    /// As [`Client::get`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Pending<Option<Item<T>>> {
        let coding = self.coding.clone();
        self.client.get(key).map(move |item| Ok(coding.decode(item)))
    }

    /// As [`Client::get_many`].
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Pending<Vec<Option<Item<T>>>> {
        let coding = self.coding.clone();
        self.client.get_many(keys).map(move |items| Ok(items.into_iter().map(|item| coding.decode(item)).collect()))
    }

    /// As [`Client::set`].
    pub fn set(&self, key: impl AsRef<[u8]>, value: &T, ttl: Ttl) -> Pending<u64> {
        self.store(value, |bytes| self.client.set(key, bytes, ttl))
    }

    /// As [`Client::add`]. A value that does not decode is present.
    pub fn add(&self, key: impl AsRef<[u8]>, value: &T, ttl: Ttl) -> Pending<bool> {
        self.store(value, |bytes| self.client.add(key, bytes, ttl))
    }

    /// As [`Client::replace`].
    pub fn replace(&self, key: impl AsRef<[u8]>, value: &T, ttl: Ttl) -> Pending<bool> {
        self.store(value, |bytes| self.client.replace(key, bytes, ttl))
    }

    /// As [`Client::cas`].
    pub fn cas(&self, key: impl AsRef<[u8]>, value: &T, version: u64, ttl: Ttl) -> Pending<u64> {
        self.store(value, |bytes| self.client.cas(key, bytes, version, ttl))
    }

    /// The client, for commands without a value.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// How many reads of this handle and its clones were misses because the value did not decode.
    pub fn undecodable_count(&self) -> u64 {
        self.coding.undecodable_count.load(Relaxed)
    }

    fn store<R>(&self, value: &T, send: impl FnOnce(Vec<u8>) -> Pending<R>) -> Pending<R> {
        self.coding.codec.encode(value).map_or_else(|error| Pending::known(Err(Error::Encode(error.to_string()))), send)
    }
}

impl<T: 'static> Coding<T> {
    fn decode(&self, item: Option<Item>) -> Option<Item<T>> {
        let Item { value, client_flags, version, ttl } = item?;
        let value = self.codec.decode(&value).inspect_err(|_| _ = self.undecodable_count.fetch_add(1, Relaxed)).ok()?;
        Some(Item { value, client_flags, version, ttl })
    }
}

impl<T> Clone for Typed<T> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), coding: self.coding.clone() }
    }
}

impl<T> fmt::Debug for Typed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Typed").finish_non_exhaustive()
    }
}
