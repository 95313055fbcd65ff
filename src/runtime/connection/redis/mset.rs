//! Admits the staged pairs of an `MSET` on a standalone node, for all cores or for none.
//!
//! ```text
//!   a pair is too long ---------------------------------+--> no pair is submitted
//!   the last pair is staged --+-- node above its memory-+
//!                             +-- each pair may pass the memory limit, like a write of a split transaction
//! ```
//!
//! Lives here: this decision. Not here: staging (`pipeline_order`), the overdraft (`engine::commands::redis::admission`).

use super::pipeline_order::{self, Staging};
use crate::buffer::Buffer;
use crate::command::{Command, Error, Reply, Value, Verb};
use crate::limits;
use crate::protocol::{self, Framing, Head};
use crate::runtime::connection::client::ClientState;
use crate::runtime::context::Context;

/// Whether the first pair must wait for the client's earlier requests, because they may free the memory that it lacks.
#[inline(always)]
pub(super) fn must_wait(client: &ClientState, head: &Head, context: &mut Context) -> bool {
    has_more(head)
        && !client.replies.is_midway
        && client.replies.awaited_keys_count() > 0
        && context.shard.engine.is_above_bound(client.session.database())
}

/// Notes a staged command, if it is a pair that no core would store.
#[inline]
pub(super) fn check_pair(client: &mut ClientState, command: &Command<'_>, head: &Head, context: &Context) {
    if !matches!(command.verb, Verb::Store(_)) || !(has_more(head) || client.replies.is_midway) {
        return;
    }
    let bytes = limits::item_total_bytes(command.key.bytes.len(), command.value.len());
    match command.value {
        _ if bytes > context.protocol.item_bytes_max as usize => note_refusal(client, Error::TooLarge),
        Value::Dropped { .. } => note_refusal(client, Error::OutOfMemory),
        _ => {}
    }
}

/// Handles a reply of the parser, which may refuse a pair for its key.
#[inline]
pub(in crate::runtime::connection) fn check_reply(client: &mut ClientState, reply: &Reply<'_>, head: &Head, context: &Context) {
    if let Reply::Error(error) = *reply
        && head.part().is_some_and(|part| !part.sums)
        && pipeline_order::is_kept(context)
    {
        if std::mem::take(&mut client.replies.is_midway) {
            pipeline_order::withdraw_command_if(client, |_| true, b"");
        }
        note_refusal(client, error);
    }
    if !has_more(head) {
        forget_refusal(client);
    }
}

/// Whether an earlier pair of the current command was refused.
#[inline(always)]
pub(super) fn has_refusal(client: &ClientState) -> bool {
    client.staging.as_ref().is_some_and(|staging| staging.refusal.is_some())
}

#[inline]
pub(super) fn forget_refusal(client: &mut ClientState) {
    client.staging.iter_mut().for_each(|staging| staging.refusal = None);
}

/// Decides on the pairs that are submitted together, the last of which has this head.
#[inline(never)]
pub(super) fn admit(client: &mut ClientState, head: &Head, context: &mut Context) {
    let (database, Some(staging)) = (client.session.database(), client.staging.as_deref_mut()) else { return };
    let engine = &mut context.shard.engine;
    let refusal = staging.refusal.or_else(|| engine.refuses_growth(database, context.now).then(|| engine.memory_error()));
    staging.refusal = refusal.filter(|_| has_more(head));
    match refusal {
        Some(error) => refuse(client, error, head, context),
        None if engine.evicts_for(database) => {}
        None => grant(staging, database, context),
    }
}

fn grant(staging: &mut Staging, database: u8, context: &Context) {
    let pairs = staging.last_command();
    // An admitted write would pass the refusal of its disk too.
    if pairs.iter().all(|pair| context.mesh.sequencer.takes_writes(pair.core)) {
        pairs.iter_mut().for_each(|pair| pair.admitted_database = Some(database));
    }
}

#[cold]
fn refuse(client: &mut ClientState, error: Error, head: &Head, context: &mut Context) {
    let (reply, framing, mut line) = (Reply::Error(error), Framing { head: *head, words: b"" }, Buffer::default());
    protocol::encode(&framing, b"", &reply, &mut line);
    pipeline_order::withdraw_command_if(client, |_| true, &line.bytes);
    if !has_more(head) {
        super::count(&reply, &framing, context);
    }
}

fn note_refusal(client: &mut ClientState, error: Error) {
    client.staging.get_or_insert_default().refusal.get_or_insert(error);
}

#[inline(always)]
fn has_more(head: &Head) -> bool {
    matches!(head, Head::Resp(head) if head.has_more())
}
