//! A plain request on the core that has its key: executed, counted and answered in one go.
//!
//! Lives here: this step, for the core's own clients and for other cores. Not here: which requests are plain (`protocol::plain`), which
//! items are (`engine::plain`), a client's batches (`connection::plain`).

use super::context::Context;
use crate::buffer::Buffer;
use crate::command::{Item, Reply};
use crate::engine::NotPlain;
use crate::key::Key;
use crate::protocol::plain::Request;
use crate::protocol::{self, Head};
use crate::shard::Shard;

/// Executes a request and writes its reply. The observer sees nothing of it: the caller has made sure that it is off.
#[inline(always)]
pub(super) fn execute(
    request: &Request<'_>,
    key: &Key<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Result<(), NotPlain> {
    let Shard { engine, counters, .. } = &mut context.shard;
    if let Some(set) = &request.set {
        let version = engine.set_plain(key, set, context.now)?;
        counters.cmd_set += 1;
        protocol::encode(&request.framing, request.name, &Reply::Stored(Item::with_cas(version.bits())), output);
    } else {
        if let Some(hit) = engine.get_plain(key, context.now)? {
            counters.get_hits += 1;
            request.encode_hit(&hit, output);
        } else {
            counters.get_misses += 1;
            protocol::encode(&request.framing, request.name, &Reply::NotFound, output);
        }
        counters.cmd_get += 1;
    }
    if let Head::Resp(head) = request.framing.head {
        context.commands.count(context.protocol.registry.specs().len() + head.command(), false);
    }
    Ok(())
}
