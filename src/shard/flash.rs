//! Defers the reads of cold values, and encodes their replies when the bytes have come.
//!
//! Lives here: the part of these steps that knows protocols and counters. Not here: which reads may be deferred (`engine::flash`),
//! the way to the client (`runtime::core::flash`).

use super::Shard;
use crate::buffer::Buffer;
use crate::command::Reply;
use crate::engine::flash::Shown;
use crate::engine::{Asker, Request};
use crate::observe::Client;
use crate::protocol::{self, Framing, Head};
use crate::time::{Monotonic, Timestamp};

/// The clocks of a turn.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub now: Timestamp,
    pub at: Monotonic,
}

/// Executes a `Busy` command again if it reads one cold value, and keeps it until `poll_reply`. False if it must be retried instead.
pub(crate) fn defer(shard: &mut Shard, request: &Request<'_>, head: Head, Moment { now, at }: Moment) -> bool {
    let Some(needs_bytes) = shard.engine.begin_deferral(&request.command, |item| head.shows_value(request.words, item)) else {
        return false;
    };
    let client = Client { descriptor: request.asker.ticket.descriptor, meta: head.is_meta() };
    let shown =
        if let Reply::Item(item) = shard.execute(&request.command, client, now) { Some(Shown::of(&item)) } else { None };
    shard.engine.end_deferral(request, shown, needs_bytes, at)
}

/// Writes the reply of one deferred read to `output`, and returns its recipient. `None` if no reply is ready.
pub(crate) fn poll_reply(shard: &mut Shard, now: Timestamp, output: &mut Buffer) -> Option<Asker> {
    let mut asker = None;
    shard.engine.poll_cold_reply(now, |request, reply| {
        if let Some(head) = Head::from_bytes(&request.asker.head) {
            protocol::encode(&Framing { head, words: request.words }, request.command.key.bytes, reply, output);
        }
        asker = Some(request.asker);
    });
    asker
}
