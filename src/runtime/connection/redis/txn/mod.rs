//! Queues a Redis client's commands after `MULTI`, and checks whether this core of a ring may execute them.
//!
//! ```text
//!   MULTI  SET a 1  INCR a  EXEC      queued here --> standalone: see `redis::route`
//!                                                 --> ring: this core, if it has all keys, none is watched, and none involves
//!                                                     another node; else the transaction thread (`node::redis::txn`)
//! ```
//!
//! `split` runs a transaction on several cores without locks. `postponed` runs its commands about the connection, such as `SELECT`.
//!
//! Lives here: the queue of one connection. Not here: which commands are queued (`protocol::resp`), their execution.

pub(crate) mod postponed;
pub(super) mod split;

use crate::call::batch::{self, Batch};
use crate::call::scripts::Reach;
use crate::command::{Call, Command, Value, Verb};
use crate::key::{Key, KeyName};
use crate::limits;
use crate::routing::Place;
use crate::runtime::context::Context;

/// The transaction of one connection.
#[derive(Debug, Default)]
pub struct Transaction {
    batch: Batch,
    count: u32,
    /// The client watches keys.
    pub watches: bool,
    /// The transaction publishes a message.
    pub(super) has_messages: bool,
    /// The queue was dropped for lack of memory.
    pub(super) is_refused: bool,
    postponed: Vec<Postponed>,
    postponed_bytes: usize,
}

/// A queued command that the connection executes itself: see `postponed`.
#[derive(Debug)]
pub(in crate::runtime) struct Postponed {
    /// The number of commands on keys before it.
    pub position: u32,
    pub request: Vec<u8>,
}

impl Transaction {
    /// Adds a command. A command beyond the connection's queue limit is dropped, which fails the transaction.
    pub fn push(&mut self, call: Call, words: &[u8]) {
        self.push_within(call, words, limits::HELD_BYTES_MAX);
    }

    /// Adds a command, or drops it if the queue would exceed `bytes_max`.
    pub(super) fn push_within(&mut self, call: Call, words: &[u8], bytes_max: usize) {
        if call.is_first {
            (self.batch, self.count, self.has_messages) = (Batch { bytes: Vec::with_capacity(USUAL_BYTES) }, 0, false);
            self.is_refused = false;
        }
        self.has_messages |= call.is_message;
        if !self.is_refused && self.batch.bytes.len() + words.len() <= bytes_max {
            self.batch.push(call, words);
            self.count += 1;
        }
    }

    /// Bytes of the queued commands.
    pub(super) fn queued_bytes(&self) -> usize {
        self.batch.bytes.len()
    }

    /// Frees the queued commands.
    pub(super) fn drop_queue(&mut self) {
        (self.batch, self.count) = (Batch::default(), 0);
    }

    /// Fails the transaction for lack of memory, and queues no further command.
    pub(super) fn refuse(&mut self) {
        self.drop_queue();
        self.is_refused = true;
    }

    /// Adds a command that the connection executes itself. Returns false if there are too many.
    pub(super) fn postpone(&mut self, command: Postponed, is_first: bool) -> bool {
        if is_first {
            (self.postponed, self.postponed_bytes) = Default::default();
        }
        self.postponed_bytes += size_of::<Postponed>() + command.request.len();
        let has_room = self.postponed_bytes <= POSTPONED_BYTES_MAX;
        self.postponed.extend(has_room.then_some(command));
        has_room
    }

    /// Whether the transaction has had postponed commands, even if they were already taken.
    pub(in crate::runtime) fn has_postponed(&self) -> bool {
        self.postponed_bytes > 0
    }

    pub(super) fn take_postponed(&mut self) -> Vec<Postponed> {
        std::mem::take(&mut self.postponed)
    }

    pub(super) fn put_postponed_back(&mut self, commands: Vec<Postponed>) {
        self.postponed = commands;
    }

    /// Iterates over the queued commands.
    pub fn calls(&self) -> impl Iterator<Item = (Call, &[u8])> {
        batch::calls(&self.batch.bytes)
    }

    /// Applies `SWAPDB` of the databases with these ids to the queued commands.
    pub fn swap_databases(&mut self, places: (u8, u8)) {
        self.batch.swap_databases(places);
    }

    /// Returns the `count` commands that were queued since `MULTI`. `None` if some are missing.
    pub fn batch(&self, count: u32) -> Option<&Batch> {
        const NOTHING: &Batch = &Batch { bytes: Vec::new() };
        if count == 0 { Some(NOTHING) } else { (self.count == count && !self.is_refused).then_some(&self.batch) }
    }

    /// As `batch`, for a `count` that it has accepted.
    pub(super) fn into_batch(self, count: u32) -> Batch {
        if count == 0 { Batch::default() } else { self.batch }
    }
}

/// Returns one key of these commands, if one core of this node owns all their keys.
pub fn key_of<'a>(context: &Context, calls: impl Iterator<Item = (Call, &'a [u8])>) -> Option<KeyName> {
    super::route::key_of(context, calls)
}

/// Whether one core owns all keys of a command.
pub fn are_on_one_core(context: &Context, call: Call, words: &[u8]) -> bool {
    key_of(context, std::iter::once((call, words))).is_some()
}

/// In a ring: returns one key of these commands, if this core may execute them at once, without a message to other nodes. Checks
/// each key separately.
pub fn key_here<'a>(context: &mut Context, calls: impl Iterator<Item = (Call, &'a [u8])>) -> Option<KeyName> {
    let (registry, mut first, mut are_here) = (context.protocol.registry, None, true);
    for (call, words) in calls {
        let found = batch::each_key(registry, call, words, |database, name| {
            let command = |key| Command { key, verb: Verb::Call(call), value: Value::EMPTY };
            let place = Key::named(name, database).and_then(|key| context.place(&command(key)));
            are_here &= place == Some(Place::Here);
            first.get_or_insert_with(|| KeyName { database, name: name.into() });
        });
        are_here &= found.is_ok() && !needs_thread(context, call, words) && reach_of(context, call, words) == Reach::Closed;
    }
    first.filter(|_| are_here)
}

/// Whether no core can execute a command: it is about the node, or it may write to another database.
pub(in crate::runtime) fn needs_thread(context: &Context, call: Call, words: &[u8]) -> bool {
    context.protocol.registry.is_question(call.number) || super::names_database(call, words, context)
}

fn reach_of(context: &Context, call: Call, words: &[u8]) -> Reach {
    batch::reach::of_call(context.protocol.registry, &context.mesh.shared.services.scripts, call, words)
        .unwrap_or(Reach::Closed)
}

/// The error for a transaction that exceeds the connection's queue limit.
pub const TOO_LONG: &str = "EXECABORT Transaction discarded because it is longer than 8 MB.";
/// The error for too long a transaction on a node that takes long values.
pub(super) const TOO_LONG_WITH_VALUE: &str =
    "EXECABORT Transaction discarded because it is longer than 8 MB and --max_item_size together.";
/// The error for a transaction whose queue was dropped.
pub(super) const NO_MEMORY: &str =
    "EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.";
/// The initial capacity of a transaction, in bytes: the largest size that the allocator keeps in a thread's own cache.
const USUAL_BYTES: usize = 1024;
/// Memory for the postponed commands of a transaction, in bytes: about 18,000 `SELECT`s.
const POSTPONED_BYTES_MAX: usize = 1 << 20;
