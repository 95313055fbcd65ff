//! A request that may need a load, in two forms: borrowed from its connection, and copied while it waits.
//!
//! Lives here: both forms. Not here: the decision (`admission`), the lists of waiters (`table`).

use crate::command::{Command, Value, Verb};
use crate::key::Key;
use crate::routing::{ShardId, Ticket};
use crate::time::Monotonic;

/// The sender of a request, and how to reply to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    /// The core that expects the reply, and the request's ticket there.
    pub core: ShardId,
    pub ticket: Ticket,
    /// The connection whose order the request keeps.
    pub connection: u64,
    /// How to encode the reply: see `protocol::Head::to_bytes`.
    pub head: [u8; 8],
    /// False for a read that only asks whether the key is there, and for one that an upstream's load has sent.
    pub may_load: bool,
    /// The sender's protocol distinguishes a failed load from a miss.
    pub wants_error: bool,
}

/// A request that awaits the decision of `admission`.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub asker: Asker,
    pub command: Command<'a>,
    /// Arguments that the reply repeats.
    pub words: &'a [u8],
}

/// A request that outlives its connection's buffer.
pub(crate) struct Waiter {
    pub asker: Asker,
    /// The time of the request's arrival.
    pub since: Monotonic,
    /// The key without its bytes.
    key: Key<'static>,
    verb: Verb,
    /// The length of a value that was too long to be received.
    dropped_bytes: Option<usize>,
    /// The key, the repeated arguments and the value.
    bytes: Vec<u8>,
    key_bytes: usize,
    words_bytes: usize,
}

impl Request<'_> {
    /// The bytes that a waiter copies from this request.
    pub(super) fn kept_bytes(&self) -> usize {
        let value_bytes = if let Value::Dropped { .. } = self.command.value { 0 } else { self.command.value.len() };
        self.command.key.bytes.len() + self.words.len() + value_bytes
    }
}

impl Waiter {
    pub(in crate::engine) fn new(request: &Request<'_>, since: Monotonic) -> Self {
        let Request { asker, command: Command { key, verb, value }, words } = *request;
        let mut bytes = Vec::with_capacity(request.kept_bytes());
        bytes.extend_from_slice(key.bytes);
        bytes.extend_from_slice(words);
        value.each_slice(|slice| bytes.extend_from_slice(slice));
        let dropped_bytes = if let Value::Dropped { bytes } = value { Some(bytes) } else { None };
        let bare = Key { bytes: b"", hash: key.hash, encoding: key.encoding, has_hash_tag: key.has_hash_tag };
        Self { asker, since, key: bare, verb, dropped_bytes, bytes, key_bytes: key.bytes.len(), words_bytes: words.len() }
    }

    /// Rebuilds the request.
    pub(crate) fn request(&self) -> Request<'_> {
        let (bytes, rest) = self.bytes.split_at(self.key_bytes);
        let (words, value) = rest.split_at(self.words_bytes);
        let value = self.dropped_bytes.map_or(Value::Bytes(value), |bytes| Value::Dropped { bytes });
        let command = Command { key: Key { bytes, ..self.key }, verb: self.verb, value };
        Request { asker: self.asker, command, words }
    }

    pub(super) fn verb(&self) -> &Verb {
        &self.verb
    }

    pub(super) fn kept_bytes(&self) -> usize {
        self.bytes.len()
    }
}
