//! Copies of requests in their order, and later their replies.
//!
//! A connection collects its requests in one batch. A submission sorts those of all connections into one batch for each core. That batch
//! comes back with the replies and is used again, so a steady load allocates nothing.
//!
//! Lives here: the storage. Not here: when a batch travels (`submit`), what its requests do (`execute`).

use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::arena::Body;
use crate::buffer::Buffer;
use crate::command::{Command, Set, Value, Verb};
use crate::key::{Encoding, Key};
use crate::limits;
use crate::protocol::{Framing, Head, fast_path};
use crate::routing::{ShardId, Ticket};
use crate::runtime::core::Core;
use crate::runtime::mesh::record::{ReplyBytes, Request};
use crate::time::{Exptime, Monotonic};
use crate::version::Version;

/// Requests of the clients of one core.
pub(crate) struct Batch {
    /// The core of the clients.
    pub(super) source: ShardId,
    /// The core of the keys, once the batch is submitted.
    pub(super) target: ShardId,
    /// Since when the next request is `Busy`.
    pub(super) starved_since: Option<Monotonic>,
    /// Requests that were executed.
    pub(super) done_count: usize,
    /// In place of requests: see `Sequencer::run_everywhere`.
    pub(super) task: Option<AssertUnwindSafe<Task>>,
    /// In place of requests: whether a global lock is still held.
    pub(super) lock: Option<Arc<AtomicBool>>,
    /// No read may pass it, once it is submitted: one of its requests may write, or may follow a direct write.
    pub(super) is_exclusive: bool,
    /// Each of its writes has a slot in `shared::event_order`.
    pub(super) has_event_slots: bool,
    entries: Vec<Entry>,
    details: Vec<Details>,
    /// Key, words and value of each entry, then the short replies.
    bytes: Vec<u8>,
    /// Length of the values that lie in the arena.
    body_bytes: usize,
    replies: Vec<Reply>,
}

type Task = Box<dyn FnOnce(&mut Core) + Send + Sync>;

/// One request without its bytes. It is written twice and read on another core, so all that a plain one lacks is in `Details`.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub core: ShardId,
    pub ticket: Ticket,
    /// The routing hash of its key.
    pub hash: u64,
    pub writes: bool,
    /// It has waited for as long as a request may, and fails where it would have to wait again.
    pub is_overdue: bool,
    pub role: Role,
    /// Tells the transactions of one connection apart, unless `role` is `Alone`.
    pub transaction: u8,
    /// The id of its database, if it is a write that was admitted for all cores together with others.
    pub admitted_database: Option<u8>,
    head: Head,
    encoding: Encoding,
    has_hash_tag: bool,
    start: u32,
    key_bytes: u32,
    /// Of its key, words and value together.
    total_bytes: u32,
    /// `PLAIN` if it has come as a `connection::fast_execute::Request`.
    details_index: u32,
}

/// The rest of a request that is not plain.
#[derive(Clone)]
struct Details {
    verb: Verb,
    words_bytes: u32,
    value: Stored,
}

/// The place of a request in a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It is in none.
    Alone,
    NewKey,
    /// An earlier command of the transaction has its key. No blocked client may be served between them.
    SameKey,
}

#[derive(Clone)]
enum Stored {
    Bytes,
    Body(Arc<Body>),
    Dropped(usize),
}

struct Reply {
    ticket: Ticket,
    is_unsynced: bool,
    range: Range<usize>,
    /// In place of the range, for a reply that is long or has bodies.
    carried: Option<Box<Buffer>>,
}

impl Batch {
    pub(in crate::runtime) fn new(source: ShardId) -> Self {
        let (starved_since, task, entries, details, bytes, replies) = Default::default();
        Self {
            source,
            target: source,
            starved_since,
            done_count: 0,
            task,
            lock: None,
            is_exclusive: false,
            has_event_slots: false,
            entries,
            details,
            bytes,
            body_bytes: 0,
            replies,
        }
    }

    pub(super) fn of_task(core: ShardId, task: Task) -> Self {
        Self { task: Some(AssertUnwindSafe(task)), ..Self::new(core) }
    }

    pub(super) fn of_lock(core: ShardId, is_held: Arc<AtomicBool>) -> Self {
        Self { lock: Some(is_held), is_exclusive: true, ..Self::new(core) }
    }

    /// Adds a copy of a request for a key of `core`.
    #[inline]
    pub fn push(&mut self, core: ShardId, ticket: Ticket, command: &Command<'_>, framing: &Framing<'_>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(command.key.bytes);
        self.bytes.extend_from_slice(framing.words);
        let value = match command.value {
            Value::Body(body) => Stored::Body(body.clone()),
            Value::Dropped { bytes } => Stored::Dropped(bytes),
            value => {
                value.each_slice(|slice| self.bytes.extend_from_slice(slice));
                Stored::Bytes
            }
        };
        let details_index = self.add_details(Details { verb: command.verb, words_bytes: framing.words.len() as u32, value });
        let entry = Entry::plain(core, ticket, &command.key, framing.head, start..self.bytes.len());
        self.entries.push(Entry { writes: !command.verb.effect().is_read(), details_index, ..entry });
    }

    /// The same for a plain request, which in RESP has no words, flags or expiry.
    #[inline(always)]
    pub fn push_plain(&mut self, core: ShardId, ticket: Ticket, request: &fast_path::Request<'_>, key: &Key<'_>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key.bytes);
        request.set.iter().for_each(|set| self.bytes.extend_from_slice(set.value));
        let entry = Entry::plain(core, ticket, key, request.framing.head, start..self.bytes.len());
        self.entries.push(Entry { writes: request.set.is_some(), ..entry });
    }

    /// Adds a copy of another batch's request.
    #[inline(always)]
    pub(super) fn push_from(&mut self, other: &Self, entry: &Entry, is_overdue: bool) {
        let start = self.bytes.len() as u32;
        self.is_exclusive |= entry.writes;
        self.bytes.extend_from_slice(&other.bytes[entry.range()]);
        let details_index = other.details(entry).map_or(PLAIN, |details| self.add_details(details.clone()));
        self.entries.push(Entry { start, is_overdue, details_index, ..*entry });
    }

    #[inline]
    fn add_details(&mut self, details: Details) -> u32 {
        if let Stored::Body(body) = &details.value {
            self.body_bytes += body.len();
        }
        self.details.push(details);
        self.details.len() as u32 - 1
    }

    #[inline(always)]
    fn details(&self, entry: &Entry) -> Option<&Details> {
        self.details.get(entry.details_index as usize)
    }

    /// `None` for a plain request.
    #[inline]
    pub(super) fn verb(&self, entry: &Entry) -> Option<&Verb> {
        self.details(entry).map(|details| &details.verb)
    }

    /// Whether the last request stores a string.
    #[inline]
    pub fn ends_with_store(&self) -> bool {
        self.entries
            .last()
            .is_some_and(|entry| entry.writes && self.verb(entry).is_none_or(|verb| matches!(verb, Verb::Store(_))))
    }

    #[inline]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The next request to execute, and the later ones of its connection, which follow it directly.
    pub(super) fn next_of_connection(&self) -> &[Entry] {
        let rest = &self.entries[self.done_count..];
        &rest[..rest.iter().take_while(|entry| entry.ticket.connection == rest[0].ticket.connection).count()]
    }

    /// The next request to execute and the rest of its transaction; none if it is in no transaction.
    pub(super) fn next_parts(&self) -> &[Entry] {
        let rest = &self.entries[self.done_count..];
        &rest[..rest.iter().take_while(|entry| entry.is_part_with(&rest[0])).count()]
    }

    pub(super) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    pub fn entries_mut(&mut self) -> &mut [Entry] {
        &mut self.entries
    }

    /// Drops the requests from this index on.
    pub fn truncate(&mut self, count: usize) {
        self.entries.truncate(count);
    }

    #[inline]
    pub(super) fn request<'a>(&'a self, entry: &'a Entry) -> Request<'a> {
        let (key, ticket, repeated_since) = (self.key(entry), entry.ticket, Version::NONE);
        let Some(details) = self.details(entry) else {
            let request = self.as_plain(entry);
            return Request { ticket, repeated_since, command: request.command(key), framing: request.framing };
        };
        let (words, value) = self.bytes[entry.range()][key.bytes.len()..].split_at(details.words_bytes as usize);
        let value = match &details.value {
            Stored::Bytes => Value::Bytes(value),
            Stored::Body(body) => Value::Body(body),
            &Stored::Dropped(bytes) => Value::Dropped { bytes },
        };
        let (command, framing) = (Command { key, verb: details.verb, value }, Framing { head: entry.head, words });
        Request { ticket, repeated_since, command, framing }
    }

    /// The same if it is plain.
    #[inline]
    pub(super) fn plain_request(&self, entry: &Entry) -> Option<fast_path::Request<'_>> {
        (entry.details_index == PLAIN).then(|| self.as_plain(entry))
    }

    #[inline(always)]
    fn as_plain(&self, entry: &Entry) -> fast_path::Request<'_> {
        let (name, value) = self.bytes[entry.range()].split_at(entry.key_bytes as usize);
        let set = entry.writes.then_some(Set { value, client_flags: 0, exptime: Exptime::NEVER });
        fast_path::Request { name, set, framing: Framing { head: entry.head, words: b"" } }
    }

    #[inline]
    pub(super) fn key(&self, entry: &Entry) -> Key<'_> {
        let bytes = &self.bytes[entry.start as usize..][..entry.key_bytes as usize];
        Key { bytes, hash: entry.hash, encoding: entry.encoding, has_hash_tag: entry.has_hash_tag }
    }

    /// Keeps a reply, and may take the memory of its buffer.
    #[inline]
    pub(super) fn push_reply(&mut self, ticket: Ticket, reply: &mut Buffer, is_unsynced: bool) {
        let start = self.bytes.len();
        let is_short = reply.bodies.is_empty() && reply.bytes.len() <= limits::INLINE_VALUE_BYTES_MAX;
        if is_short {
            self.bytes.extend_from_slice(&reply.bytes);
        }
        let carried = (!is_short).then(|| Box::new(std::mem::take(reply)));
        self.replies.push(Reply { ticket, is_unsynced, range: start..self.bytes.len(), carried });
    }

    /// Hands each reply so far to `place`, and tells whether it must wait for the log of the target.
    #[inline]
    pub(super) fn drain_replies(&mut self, mut place: impl FnMut(Ticket, ReplyBytes<'_>, bool)) {
        for Reply { ticket, is_unsynced, range, carried } in self.replies.drain(..) {
            place(ticket, carried.map_or(ReplyBytes::Inline(&self.bytes[range]), ReplyBytes::Carried), is_unsynced);
        }
    }

    /// The memory of the requests, with their values in the arena.
    #[inline]
    pub fn bytes(&self) -> usize {
        size_of_val(&self.entries[..]) + size_of_val(&self.details[..]) + self.bytes.len() + self.body_bytes
    }

    pub(super) fn capacity_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>()
            + self.details.capacity() * size_of::<Details>()
            + self.bytes.capacity()
            + self.replies.capacity() * size_of::<Reply>()
    }

    pub(super) fn clear(&mut self) {
        (self.starved_since, self.done_count, self.body_bytes, self.is_exclusive) = (None, 0, 0, false);
        (self.lock, self.has_event_slots) = (None, false);
        self.entries.clear();
        self.details.clear();
        self.bytes.clear();
        self.replies.clear();
    }
}

impl Entry {
    /// A plain read whose bytes lie in this range.
    #[inline(always)]
    fn plain(core: ShardId, ticket: Ticket, key: &Key<'_>, head: Head, range: Range<usize>) -> Self {
        Self {
            core,
            ticket,
            hash: key.hash,
            writes: false,
            is_overdue: false,
            role: Role::Alone,
            transaction: 0,
            admitted_database: None,
            head,
            encoding: key.encoding,
            has_hash_tag: key.has_hash_tag,
            start: range.start as u32,
            key_bytes: key.bytes.len() as u32,
            total_bytes: range.len() as u32,
            details_index: PLAIN,
        }
    }

    /// Whether both are in the same transaction.
    pub(super) fn is_part_with(&self, other: &Self) -> bool {
        self.role != Role::Alone && (self.ticket.connection, self.transaction) == (other.ticket.connection, other.transaction)
    }

    /// Whether another key of the same command follows.
    pub(super) fn has_more(&self) -> bool {
        matches!(self.head, Head::Resp(head) if head.has_more())
    }

    #[inline]
    fn range(&self) -> Range<usize> {
        self.start as usize..(self.start + self.total_bytes) as usize
    }
}

/// In place of an index of `Batch::details`.
const PLAIN: u32 = u32::MAX;

const _: () = assert!(size_of::<Entry>() <= 64);
