//! The commands of a program.
//!
//! Each is written and routed on the caller's thread, and goes to the lane of its key's core.
//!
//! Lives here: the methods, and the choice of a lane. Not here: the bytes (`meta`, `reply`), the future (`pending`).

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::meta::{self, Line};
use super::near_cache::Nearby;
use super::pending::Decode;
use super::{
    Codec, Conflict, Error, Home, Item, Json, NearBuilder, Pending, Record, Reply, Resolution, Ttl, Typed, jobs, record, reply,
};
use crate::call::batch::fits_arity;
use crate::call::databases::pins::Pinned;
use crate::call::{Registry, flag};
use crate::key::{Key, pins};
use crate::limits::item_total_bytes;
use crate::routing::Routes;
use crate::runtime::connection::near_cache::Watch;
use crate::runtime::core::embedded::queue::Queue;
use crate::runtime::core::embedded::slot::{Command, Form};

/// Sends commands to a [`Node`](super::Node) of this process, and through it to its ring. Cheap to clone, and for any thread.
///
/// A method sends its command at once, and returns a [`Pending`] result. Commands on one key are executed in the order of these calls;
/// those on different keys do not wait for each other. The keys are those of memcached and HTTP clients, and of Redis' database 0.
/// The prefix of a pinned database applies to all methods but [`call`](Self::call).
#[derive(Clone)]
pub struct Client(Arc<Lanes>);

struct Lanes {
    /// One for each core.
    queues: Vec<Arc<Queue>>,
    routes: Routes,
    item_bytes_max: usize,
    registry: &'static Registry,
    pinned: Pinned,
    nearby: Nearby,
}

/// Which item a store replaces.
#[derive(Clone, Copy)]
enum Condition {
    Any,
    Absent,
    Present,
    Version(u64),
}

impl Client {
    pub(super) fn new(
        queues: Vec<Arc<Queue>>,
        routes: Routes,
        item_bytes_max: usize,
        registry: &'static Registry,
        pinned: Pinned,
        nearby: Nearby,
    ) -> Self {
        Self(Arc::new(Lanes { queues, routes, item_bytes_max, registry, pinned, nearby }))
    }

    /// Reads an item; `None` if there is none.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Pending<Option<Item>> {
        self.get_watched(key.as_ref(), None)
    }

    /// Reads several items at once, each at a moment of its own. The results have the order of the keys; the first error ends them all.
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Pending<Vec<Option<Item>>> {
        let reads: Vec<_> = keys.into_iter().map(|key| self.get(key)).collect();
        Pending::of(async move {
            let mut items = Vec::with_capacity(reads.len());
            for read in reads {
                items.push(read.await?);
            }
            Ok(items)
        })
    }

    /// Stores a value. The result is its version.
    pub fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Ttl) -> Pending<u64> {
        self.store(key.as_ref(), value.as_ref(), ttl, Condition::Any, meta::version)
    }

    /// Stores a value if the key has none. The result tells whether it did.
    pub fn add(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Ttl) -> Pending<bool> {
        self.store(key.as_ref(), value.as_ref(), ttl, Condition::Absent, meta::is_done)
    }

    /// Stores a value if the key has one. The result tells whether it did.
    pub fn replace(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Ttl) -> Pending<bool> {
        self.store(key.as_ref(), value.as_ref(), ttl, Condition::Present, meta::is_done)
    }

    /// Stores a value if the item still has this [`Item::version`]. The result is the new version, or [`Error::Changed`].
    pub fn cas(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, version: u64, ttl: Ttl) -> Pending<u64> {
        self.store(key.as_ref(), value.as_ref(), ttl, Condition::Version(version), meta::version)
    }

    /// Removes an item. The result tells whether there was one.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Pending<bool> {
        let key = key.as_ref();
        self.send(key, Line::new(b"md", key, 0).map(Line::end), Form::MetaWrite, meta::is_done)
    }

    /// Adds to a counter, which is a decimal number from 0 to 2^64 - 1. The result is the new count.
    ///
    /// An absent counter starts from 0 and gets `ttl`; a present one keeps its end. A negative `delta` stops at 0.
    pub fn incr(&self, key: impl AsRef<[u8]>, delta: i64, ttl: Ttl) -> Pending<u64> {
        let (key, mode) = (key.as_ref(), if delta < 0 { " v MD D" } else { " v D" });
        let line = Line::new(b"ma", key, NUMBERS_BYTES)
            .map(|line| line.number(mode, delta.unsigned_abs()).number(" J", delta.max(0)).number(" N", ttl.exptime()).end());
        self.send(key, line, Form::MetaChange, meta::count)
    }

    /// Gives an item a new life. The result tells whether there was one.
    pub fn touch(&self, key: impl AsRef<[u8]>, ttl: Ttl) -> Pending<bool> {
        let key = key.as_ref();
        let line = Line::new(b"mg", key, NUMBERS_BYTES);
        // Only Redis' command rewrites an item that has no room for milliseconds, and only a read loads it from an upstream.
        if let Some(end) = ttl.exact_end().filter(|_| line.is_ok()) {
            let loaded = self.send(key, line.map(Line::end), Form::MetaRead, meta::is_done);
            let touched = self.call_by_prefix(&[b"PEXPIREAT", key, itoa::Buffer::new().format(end.unix_ms).as_bytes()]);
            return Pending::of(async move {
                // The write runs whatever became of the read, so only its own result may be reported.
                _ = loaded.await;
                Ok(touched.await? == Reply::Integer(1))
            });
        }
        let line = line.map(|line| line.number(" T", ttl.exptime()).end());
        self.send(key, line, Form::MetaTouch, meta::is_done)
    }

    /// Executes a Redis command, such as `["HSET", "user:7", "name", "Ada"]`.
    ///
    /// It keeps its order with the commands on its first key. Commands about a connection, such as `MULTI`, `SELECT` and `SUBSCRIBE`,
    /// end with [`Error::Refused`].
    pub fn call(&self, words: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Pending<Reply> {
        let words: Vec<_> = words.into_iter().collect();
        self.call_words(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>(), |_| 0)
    }

    /// The record of this name: its items, and the delete of all its keys at once.
    pub fn record(&self, name: impl AsRef<[u8]>) -> Record {
        Record::new(self.clone(), name.as_ref())
    }

    /// Runs a [job](super::Builder::job) where its key is coordinated. A job that fails ends with [`Error::Refused`], and has written nothing.
    pub fn job(&self, name: &str, key: impl AsRef<[u8]>, arguments: &[&[u8]]) -> Pending<Reply> {
        self.job_on(name, [key], arguments)
    }

    /// As [`job`](Self::job), on several keys of one record: `R` and those with the tag `{R}`.
    pub fn job_on(&self, name: &str, keys: impl IntoIterator<Item = impl AsRef<[u8]>>, arguments: &[&[u8]]) -> Pending<Reply> {
        let words = jobs::words(name, keys, arguments);
        self.call_by_prefix(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    /// The node that coordinates a key now.
    pub fn home(&self, key: impl AsRef<[u8]>) -> Pending<Home> {
        self.call_by_prefix(&[b"JOB", b"HOME", key.as_ref()]).map(jobs::home)
    }

    /// The keys with this prefix that have an unresolved [`Conflict`], sorted. Walks over the keys of each core that has any.
    ///
    /// The prefix also chooses the database, as that of a key does.
    pub fn conflicts(&self, prefix: impl AsRef<[u8]>) -> Pending<Vec<Vec<u8>>> {
        let (prefix, queue) = (prefix.as_ref(), &self.0.queues[0]);
        let command = Command::new(reply::encode(&[b"CONFLICT", b"LIST", prefix]), Form::Resp);
        Pending::send(queue, Command { place: self.place_of(prefix), ..command }, reply::decode).map(record::texts_of)
    }

    /// Reads the winning and the losing versions of a key at one moment; `None` if it has no unresolved conflict.
    pub fn conflict(&self, key: impl AsRef<[u8]>) -> Pending<Option<Conflict>> {
        let key = key.as_ref().to_vec();
        self.call_by_prefix(&[b"CONFLICT", b"GET", &key]).map(|reply| Conflict::of_reply(key, reply))
    }

    /// Writes the key of a conflict and removes its losers, in one step.
    ///
    /// Ends with [`Error::Changed`] if the key was written or resolved since `conflict` was read, or has a further loser.
    pub fn resolve(&self, conflict: &Conflict, resolution: Resolution) -> Pending<()> {
        let words = match conflict.words(resolution) {
            Ok(words) => words,
            Err(error) => return Pending::known(Err(error)),
        };
        let resolved = self.call_by_prefix(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        resolved.map(|reply| if reply == Reply::Integer(1) { Ok(()) } else { Err(Error::Changed) })
    }

    /// The same cache with values of type `T`, stored as JSON.
    pub fn typed<T: Serialize + DeserializeOwned + Send + 'static>(&self) -> Typed<T> {
        self.typed_with(Json)
    }

    /// The same cache with values of type `T`, stored as this codec writes them.
    pub fn typed_with<T: Send + 'static>(&self, codec: impl Codec<T>) -> Typed<T> {
        Typed::new(self.clone(), codec)
    }

    /// A cache in this process for the keys with a prefix, whose values are JSON. Build it once, and clone it.
    pub fn near<T: Serialize + DeserializeOwned + Send + Sync + 'static>(&self, prefix: impl AsRef<[u8]>) -> NearBuilder<T> {
        self.near_with(prefix, Json)
    }

    /// The same for values that this codec reads.
    pub fn near_with<T: Send + Sync + 'static>(&self, prefix: impl AsRef<[u8]>, codec: impl Codec<T>) -> NearBuilder<T> {
        NearBuilder::new(self.clone(), prefix.as_ref(), codec)
    }

    pub(super) fn nearby(&self) -> &Nearby {
        &self.0.nearby
    }

    pub(super) fn get_watched(&self, key: &[u8], watch: Option<Box<Watch>>) -> Pending<Option<Item>> {
        let line = match Line::new(b"mg", key, meta::ITEM_FLAGS.len()) {
            Ok(line) => line,
            Err(error) => return Pending::known(Err(error)),
        };
        let (plain_key, bytes) = (line.plain_key(), line.words(meta::ITEM_FLAGS).end());
        self.route(
            key,
            Command { place: self.place_of(key), watch, plain_key, ..Command::new(bytes, Form::MetaRead) },
            meta::item,
        )
    }

    /// As `call`, in the database in which `get` finds the command's first key.
    pub(super) fn call_by_prefix(&self, words: &[&[u8]]) -> Pending<Reply> {
        self.call_words(words, |key| self.place_of(key))
    }

    fn place_of(&self, key: &[u8]) -> u8 {
        let pinned = &self.0.pinned;
        if pinned.has_prefixes() { pinned.number_of(key).map_or(0, pins::place_of) } else { 0 }
    }

    pub(super) fn queues(&self) -> &[Arc<Queue>] {
        &self.0.queues
    }

    fn store<T>(&self, key: &[u8], value: &[u8], ttl: Ttl, condition: Condition, decode: Decode<T>) -> Pending<T> {
        let is_too_large = item_total_bytes(key.len(), value.len()) > self.0.item_bytes_max;
        let line = Line::new(b"ms", key, if is_too_large { 0 } else { NUMBERS_BYTES + value.len() }).and_then(|line| {
            let line = line.number(" ", value.len()).number(" c T", ttl.exptime());
            let line = match condition {
                _ if is_too_large => return Err(Error::TooLarge),
                Condition::Any => line,
                Condition::Absent => line.words(" ME"),
                Condition::Present => line.words(" MR"),
                Condition::Version(version) => line.number(" C", version),
            };
            Ok(line.end_with(value))
        });
        self.send(key, line, if let Condition::Any = condition { Form::MetaWrite } else { Form::MetaChange }, decode)
    }

    fn call_words(&self, words: &[&[u8]], place_of: impl Fn(&[u8]) -> u8) -> Pending<Reply> {
        if let Err(error) = reply::check(words) {
            return Pending::known(Err(error));
        }
        let (mut first, mut keys_count, registry) = (None, 0, self.0.registry);
        let find = |name: &[u8]| registry.find(&String::from_utf8_lossy(name).to_ascii_lowercase());
        let number = find(words[0]).and_then(|number| match words.get(1) {
            Some(subcommand) if registry.is_container(number) => find(&[words[0], subcommand].join(&b'|')),
            _ => Some(number),
        });
        let spec = number.and_then(|number| registry.spec(number)).filter(|spec| fits_arity(spec.arity, words.len()));
        if let Some(spec) = spec {
            // The command itself refuses wrong words.
            _ = spec.each_key(
                words.len(),
                |at| words[at],
                |at| (first, keys_count) = (first.or(Some(words[at])), keys_count + 1),
            );
        }
        let writes_several = keys_count > 1 && spec.is_some_and(|spec| spec.flags & flag::WRITE != 0);
        let decode = match spec.map(|spec| spec.name) {
            Some("eval" | "evalsha") => reply::decode_of_script,
            _ if writes_several => reply::decode_of_several,
            _ => reply::decode,
        };
        let bytes = reply::encode(words);
        let command = Command { place: first.map_or(0, place_of), ..Command::new(bytes, Form::Resp) };
        match first {
            Some(key) => self.route(key, command, decode),
            None => Pending::send(&self.0.queues[0], command, decode),
        }
    }

    fn send<T>(&self, key: &[u8], bytes: Result<Vec<u8>, Error>, form: Form, decode: Decode<T>) -> Pending<T> {
        match bytes {
            Ok(bytes) => self.route(key, Command { place: self.place_of(key), ..Command::new(bytes, form) }, decode),
            Err(error) => Pending::known(Err(error)),
        }
    }

    /// Gives a command to the lane of its key. The core refuses a key that is too long.
    #[inline]
    fn route<T>(&self, key: &[u8], command: Command, decode: Decode<T>) -> Pending<T> {
        let key = Key::named(key, command.place).unwrap_or_else(|| Key::from_client(key));
        let queue = &self.0.queues[usize::from(self.0.routes.core_of(key.hash).0)];
        Pending::send(queue, Command { key_hash: Some(key.whole_hash()), ..command }, decode)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// Room for the flags and numbers of any line.
const NUMBERS_BYTES: usize = 64;
