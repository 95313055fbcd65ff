//! Reads the keys of an `MGET` atomically, without the sequencer.
//!
//! ```text
//!   read each key, here or directly --> no write is pending at their cores --> no stripe has changed --> answered
//!                          in any doubt: the reply is discarded, and the keys are staged
//! ```
//!
//! This core's items cannot change meanwhile, and each other item was unchanged from its read to the last check. So all values
//! existed at the same instant.
//!
//! Lives here: this attempt. Not here: a single direct read (`engine::direct`), staged keys (`pipeline_order`).

use super::pipeline_order;
use crate::buffer::Buffer;
use crate::command::Reply;
use crate::key::{Encoding, KeyScratch};
use crate::limits::BATCH_COMMANDS_MAX;
use crate::protocol::fast_path::{self, Batch, Request};
use crate::protocol::resp::preview;
use crate::protocol::{self, Head};
use crate::routing::Place;
use crate::runtime::connection::client::ClientState;
use crate::runtime::connection::direct;
use crate::runtime::connection::fast_path::count_undiverted;
use crate::runtime::connection::prefetch::{Target, Targets};
use crate::runtime::context::Context;

/// Counts of the keys that have been read so far.
#[derive(Default)]
struct Progress {
    input_bytes: usize,
    keys_count: usize,
    hits_count: u64,
    crossed_count: u64,
}

/// Whether a request is the first key of an `MGET`.
#[inline(always)]
pub(in crate::runtime::connection) fn begins(request: &Request<'_>) -> bool {
    matches!(request.framing.head, Head::Resp(head) if head.begins_array())
}

/// Whether a Redis client's next `MGET` is worth an attempt.
#[inline]
pub(in crate::runtime::connection) fn is_possible(client: &ClientState, context: &Context) -> bool {
    client.replies.is_empty() && pipeline_order::is_kept(context) && !context.mesh.shared.services.scripts.runs.has_busy()
}

/// Answers the `MGET` at the front of `input`, and returns the request's length. `None` if there is none, or it must be staged.
#[inline(never)]
pub(in crate::runtime::connection) fn answer(
    client: &mut ClientState,
    input: &[u8],
    context: &mut Context,
    output: &mut Buffer,
    is_allowed: &dyn Fn(&Request<'_>) -> bool,
) -> Option<usize> {
    let count = preview::mget_count(input).filter(|&count| pipeline_order::may_be_read_whole(count, context))?;
    let (before, bytes_start, bodies_start) = (client.session.mark(), output.bytes.len(), output.bodies.len());
    let (mut progress, mut first, output_end) =
        (Progress::default(), None, output.total_bytes() + pipeline_order::ANSWERS_BYTES_MAX);
    let mut is_whole = true;
    while is_whole && progress.keys_count < count {
        let (mut batch, count_max) = (Batch::new(), (count - progress.keys_count).min(BATCH_COMMANDS_MAX));
        progress.input_bytes += fast_path::parse(&mut client.session, &input[progress.input_bytes..], count_max, &mut batch);
        first = first.or(batch.first().copied());
        is_whole = count_undiverted(&batch, client.session.database(), context) == count_max
            && batch.iter().all(is_allowed)
            && read(client, &batch, &mut progress, context, output).is_some()
            && output.total_bytes() <= output_end;
    }
    let Context { mesh, shard, latency, .. } = context;
    let is_quiet = |core| mesh.sequencer.admits_read(core);
    let is_still = is_quiet(shard.id) & mesh.access.end_reads(is_quiet);
    let Some(first) = first.filter(|_| is_whole && is_still) else {
        client.session.return_to(before);
        output.bytes.truncate(bytes_start);
        output.bodies.truncate(bodies_start);
        return None;
    };
    shard.counters.cmd_get += count as u64;
    shard.counters.get_hits += progress.hits_count;
    shard.counters.get_misses += count as u64 - progress.hits_count;
    shard.counters.requests_crossed += progress.crossed_count;
    mesh.access.counts.read += progress.crossed_count;
    (0..count).for_each(|_| latency.count(first.kind()));
    crate::runtime::connection::fast_execute::count_command(&first, context);
    (client.last_command, client.input.starved_since) = (context.now, None);
    Some(progress.input_bytes)
}

/// Writes the replies for a batch of keys. `None` if an item is not plain, or cannot be read now.
#[inline(always)]
fn read(
    client: &mut ClientState,
    batch: &Batch<'_>,
    progress: &mut Progress,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<()> {
    let (mut targets, standpoint) = (Targets::default(), direct::standpoint(context));
    targets.prepare(context, batch, client.session.database(), true);
    let mut buffer = KeyScratch::new();
    for (index, request) in batch.iter().enumerate() {
        let Target { key, place, lookup, .. } = targets.advance(index, &context.mesh.access);
        let key = &key.stored(&mut buffer);
        let found = match *place {
            Place::Here => {
                client.steering.1 = 0;
                context.shard.engine.get_plain(key, context.now).ok()?
            }
            Place::Core(core) if matches!(key.encoding, Encoding::Plain) => {
                client.note_core(core);
                progress.crossed_count += 1;
                context.mesh.access.finish_more(core, lookup.as_ref()?, key, standpoint)?
            }
            Place::Core(_) => return None,
        };
        match &found {
            Some(hit) => request.encode_hit(hit, output),
            None => protocol::encode(&request.framing, request.name, &Reply::NotFound, output),
        }
        progress.hits_count += u64::from(found.is_some());
    }
    progress.keys_count += batch.len();
    Some(())
}
