//! Answers the read of a cold value after its bytes have come, while later commands proceed.
//!
//! ```text
//!   get k: Busy --> begin_deferral, execute again, end_deferral --> the reply's slot waits --> poll_cold_reply
//! ```
//!
//! The command takes effect in its second execution: it gets flags, CAS and expiry from the stub, and counts as a use. A write that
//! comes before the bytes does not wait, because the value stays in its region while it is being read. So the reads of a pipeline
//! overlap, and no queue between cores stands still behind one.
//!
//! Lives here: which reads may be deferred, and their replies. Not here: encoding and delivery (`shard::flash`).

use super::access::ColdItem;
use super::ask::Urgency;
use super::reads::Read;
use super::stub::Stub;
use super::{SLOW, UNREADABLE};
use crate::call::batch::Runner;
use crate::call::images::{self, Images};
use crate::call::{Deadline, Fault, Kind, flag};
use crate::command::{Command, Error, Item, Reply, Value, Verb};
use crate::engine::upstream::loads::Waiter;
use crate::engine::{Engine, Request};
use crate::key::{KeyScratch, database_of};
use crate::limits;
use crate::time::{Expiry, Monotonic, Timestamp};

/// The state between `begin_deferral` and `end_deferral`.
#[derive(Default)]
pub(super) struct Deferral {
    item: Option<ColdItem>,
    /// The command has come as far as its value.
    is_taken: bool,
    /// Waiters whose replies do not show the value.
    bare: Vec<ColdRead>,
}

/// A read that waits for the bytes of its value.
pub(super) struct ColdRead {
    waiter: Waiter,
    header: Header,
    since: Timestamp,
}

/// The item as the read has found it, without the value.
#[derive(Clone, Copy)]
struct Header {
    stub: Stub,
    hash: u64,
    is_precious: bool,
    kind: Kind,
    deadline: Deadline,
    version: u64,
    shown: Shown,
}

/// The fields of an `Item`, which cannot be kept itself: its value borrows.
#[derive(Clone, Copy)]
pub(crate) struct Shown {
    client_flags: u32,
    cas: u64,
    expiry: Expiry,
    remaining_s: Option<u32>,
    total_bytes: u32,
    idle_s: u32,
    fetched: bool,
    won: bool,
    stale: bool,
    token_sent: bool,
}

#[cfg(feature = "planted_faults")]
impl Deferral {
    pub fn has_begun(&self) -> bool {
        self.item.is_some()
    }
}

impl Shown {
    pub fn of(item: &Item<'_>) -> Self {
        let &Item { client_flags, cas, expiry, remaining_s, total_bytes, idle_s, fetched, won, stale, token_sent, .. } = item;
        Self { client_flags, cas, expiry, remaining_s, total_bytes, idle_s, fetched, won, stale, token_sent }
    }

    fn with_value(self, value: Value<'_>) -> Item<'_> {
        let Self { client_flags, cas, expiry, remaining_s, total_bytes, idle_s, fetched, won, stale, token_sent } = self;
        let bare = Item::with_cas(cas);
        Item { value, client_flags, expiry, remaining_s, total_bytes, idle_s, fetched, won, stale, token_sent, ..bare }
    }
}

impl Engine {
    /// Prepares the next execution of a `Busy` command, if that is a read of one cold value. `needs_bytes` tells from the item
    /// whether the reply shows the value, and that is returned. `None` if the command must wait and be retried instead.
    pub(crate) fn begin_deferral(
        &mut self,
        command: &Command<'_>,
        needs_bytes: impl FnOnce(&Item<'_>) -> bool,
    ) -> Option<bool> {
        let mut buffer = KeyScratch::new();
        let key =
            command.key.decode_into(&mut buffer).filter(|key| self.may_defer(command) && !self.has_upstream(key.bytes))?;
        let item = self.find_stub(&key)?;
        let slot = self.index.slot(item.found.place);
        let needs_bytes = matches!(command.verb, Verb::Call(_)) || needs_bytes(&self.item(slot, self.now.seconds()));
        let flash = self.flash.as_deref_mut()?;
        let is_first = flash.reads.get(item.stub.address).is_some_and(|read| read.waiters.is_empty());
        if needs_bytes && !is_first && !flash.reads.has_room(Urgency::Client) {
            return None;
        }
        (flash.deferral.item, flash.deferral.is_taken) = (Some(item), false);
        Some(needs_bytes)
    }

    fn may_defer(&self, command: &Command<'_>) -> bool {
        match (command.verb, command.value) {
            (Verb::Get(_), _) => true,
            // An invalidation could overtake the reply to a tracked read. A random sample may be far longer than its value.
            (Verb::Call(call), Value::Bytes(_)) if !call.writes && !call.is_unusual() => {
                self.registry.spec(call.number).is_some_and(|spec| {
                    spec.flags & flag::READONLY != 0 && VALUE_GROUPS.contains(&spec.group) && !spec.name.contains("rand")
                })
            }
            _ => false,
        }
    }

    /// Whether the running command is being deferred, and so goes on without the bytes of its value.
    pub(in crate::engine) fn defer_get(&mut self) -> bool {
        let Some(deferral) = self.flash.as_deref_mut().map(|flash| &mut flash.deferral) else { return false };
        deferral.is_taken = deferral.item.is_some();
        deferral.is_taken
    }

    /// Works like `defer_get` for a Redis command, and counts the use of its item.
    pub(super) fn defer_call(&mut self, item: ColdItem) -> bool {
        let is_deferred = self.defer_get();
        if is_deferred {
            self.index.touch(item.found.place, true);
            self.log.note_use(item.found.location, self.now.seconds());
        }
        is_deferred
    }

    /// Keeps the request that was just executed until `poll_cold_reply` answers it. `shown` is the item of its reply, if it had
    /// one. Returns false if the command was `Busy` again.
    pub(crate) fn end_deferral(
        &mut self,
        request: &Request<'_>,
        shown: Option<Shown>,
        needs_bytes: bool,
        at: Monotonic,
    ) -> bool {
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        let Some(ColdItem { hash, stub, .. }) = flash.deferral.item.take().filter(|_| flash.deferral.is_taken) else {
            return false;
        };
        // A new expiry may have moved the record.
        let Some(found) = self.find_address(hash, stub.address) else { return false };
        let record = self.log.record(found.location);
        let header = Header {
            stub,
            hash,
            is_precious: self.is_precious_queue(self.queue_of(found.location)),
            kind: record.typing().kind,
            deadline: record.deadline(),
            version: record.version().bits(),
            shown: shown.unwrap_or_else(|| Shown::of(&self.item(self.index.slot(found.place), self.now.seconds()))),
        };
        let read = ColdRead { waiter: Waiter::new(request, at), header, since: self.now };
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        if needs_bytes {
            let entry = flash.reads.begin(stub, flash.writes.buffered(&stub), Urgency::Client, self.now);
            entry.held_at = entry.held_at.filter(|_| entry.is_shared);
            flash.reads.join(stub.address, read);
            self.note_cold_hit(stub.address, hash);
        } else {
            flash.reads.cancel(stub.address);
            flash.deferral.bare.push(read);
        }
        true
    }

    /// Whether `poll_cold_reply` may have a reply.
    #[inline]
    pub(crate) fn has_cold_replies(&self) -> bool {
        self.flash.as_ref().is_some_and(|flash| !(flash.reads.due.is_empty() && flash.deferral.bare.is_empty()))
    }

    /// Passes the reply of one deferred read to `answer`. Returns false if none is ready.
    pub(crate) fn poll_cold_reply(&mut self, now: Timestamp, answer: impl FnOnce(&Request<'_>, &Reply<'_>)) -> bool {
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        if let Some(ColdRead { waiter, header, .. }) = flash.deferral.bare.pop() {
            let value = Value::Dropped { bytes: header.stub.value_bytes as usize };
            answer(&waiter.request(), &Reply::Item(header.shown.with_value(value)));
            return true;
        }
        let is_due = |read: &Read, waiter: &ColdRead| {
            read.has_ended() || now.unix_ms.abs_diff(waiter.since.unix_ms) >= limits::STARVED_MS_MAX
        };
        while let Some(&address) = flash.reads.due.front() {
            if let Some(read) = flash.reads.take_waiter(address, is_due) {
                self.answer_cold(&read, now, answer);
                return true;
            }
            flash.reads.due.pop_front();
        }
        false
    }

    fn answer_cold(&mut self, read: &ColdRead, now: Timestamp, answer: impl FnOnce(&Request<'_>, &Reply<'_>)) {
        let (request, header) = (read.waiter.request(), read.header);
        let Some(entry) = self.flash.as_ref().and_then(|flash| flash.reads.get(header.stub.address)) else { return };
        if !entry.has_ended() || (entry.has_failed() && header.is_precious) {
            return answer(&request, &Reply::Error(Error::Line(if entry.has_ended() { UNREADABLE } else { SLOW })));
        }
        match (request.command.verb, request.command.value, entry.value()) {
            (Verb::Call(call), Value::Bytes(words), value) => {
                let (mut images, mut buffer) = (Images::default(), KeyScratch::new());
                images.now_ms = now.unix_ms;
                if let Some(key) = request.command.key.decode_into(&mut buffer) {
                    images.bring(database_of(key.bytes).1, value.map(|value| header.image_of(value)));
                }
                self.answer.clear();
                let mut runner = Runner { registry: self.registry, now, random: &mut self.random, events: None };
                // HTTP and the meta protocol have their own words for these errors.
                match runner.run(call, words, &mut images, &mut self.answer) {
                    Err(Fault::WrongType) => answer(&request, &Reply::Error(Error::WrongType)),
                    Err(Fault::Line(line)) => answer(&request, &Reply::Error(Error::Line(line))),
                    done => {
                        done.err().iter().for_each(|fault| runner.refuse(call, fault, &mut self.answer));
                        answer(&request, &Reply::Encoded(&self.answer));
                    }
                }
            }
            (_, _, Some(value)) => answer(&request, &Reply::Item(header.shown.with_value(Value::Bytes(value)))),
            (_, _, None) => answer(&request, &Reply::NotFound),
        }
        if entry.has_failed()
            && let Some(found) = self.find_address(header.hash, header.stub.address)
        {
            self.give_up(found, header.hash);
        }
    }

    /// Lets the waiters of a disk that hangs time out.
    pub(super) fn check_cold_waiters(&mut self, now: Timestamp) {
        let Some(reads) = self.flash.as_deref_mut().map(|flash| &mut flash.reads) else { return };
        if now.unix_ms.abs_diff(reads.checked_at.unix_ms) >= CHECK_MS {
            reads.checked_at = now;
            reads.check_waiters();
        }
    }
}

impl Header {
    fn image_of(&self, value: &[u8]) -> images::Value {
        let Self { kind, deadline, version, shown: Shown { client_flags, .. }, .. } = *self;
        images::Value { kind, form: images::Form::Packed(value.to_vec()), deadline, client_flags, version }
    }
}

/// The command groups whose reads depend on nothing but the value of their key.
const VALUE_GROUPS: [&str; 7] = ["string", "bitmap", "hash", "list", "set", "sorted-set", "geo"];
/// Waiters are checked for timeouts this often, in milliseconds.
const CHECK_MS: u64 = 250;
