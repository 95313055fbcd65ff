//! Executes a Redis client's short commands on one key, such as `INCR` and `HSET`, in batches.
//!
//! ```text
//!   parse up to 16, prefetch index lines --> prefetch items --> dispatch
//! ```
//!
//! This loop does the work of `parse` for these commands. They leave the session unchanged and share one framing, so they need
//! neither a session mark nor a `Step`.
//!
//! Lives here: this loop. Not here: which requests it takes (`protocol::resp::quick`), their execution (`dispatch`).

use arrayvec::ArrayVec;

use crate::buffer::Buffer;
use crate::call::databases::hash_tag::may_be_ordered;
use crate::command::Command;
use crate::engine::Prefetch;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::protocol::Session;
use crate::protocol::resp::quick;
use crate::routing::Place;
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::{self, Outcome};
use crate::runtime::connection::flash;
use crate::runtime::context::Context;
use crate::runtime::mesh::ForeignPrefetch;

/// Parsed commands, each with the length of its request and the core of this node that owns its key.
type Batch<'a> = ArrayVec<(Command<'a>, usize, Place), BATCH_COMMANDS_MAX>;

/// Executes short commands from `at` on, and advances `at` past them. Blocks when the output has `output_end` bytes.
#[inline(never)]
pub(in crate::runtime::connection) fn run(
    client: &mut ClientState,
    requester: &Requester<'_>,
    input: &[u8],
    at: &mut usize,
    context: &mut Context,
    output: &mut Buffer,
    output_end: usize,
) -> Outcome {
    while let Some(framing) = quick::call_framing(&client.session) {
        let (mut batch, ordered) = (Batch::new(), &context.protocol.numbers.ordered);
        let is_routed =
            context.shard.cluster.is_none() && !(ordered.is_on() && may_be_ordered(ordered, client.session.database()));
        plan(&mut client.session, &input[*at..], context, &mut batch);
        for (index, (command, consumed, place)) in batch.iter().enumerate() {
            client.last_command = context.now;
            let outcome = if output.total_bytes() >= output_end || client.replies.are_enough() {
                Outcome::Blocked
            } else if is_routed {
                dispatch::execute_at(*place, client, requester, command, &framing, context, output)
            } else {
                dispatch::execute(client, requester, command, &framing, context, output)
            };
            if let Outcome::Blocked = outcome {
                flash::read_ahead(client, batch[index + 1..].iter().map(|(command, ..)| command), context);
                return outcome;
            }
            *at += consumed;
            if client.control_pending {
                return Outcome::Blocked;
            }
        }
        if !batch.is_full() || *at == input.len() {
            break;
        }
    }
    Outcome::Done
}

/// Fills a batch. Each key's index line loads while the next requests are parsed.
#[inline(never)]
fn plan<'a>(session: &mut Session, mut input: &'a [u8], context: &Context, batch: &mut Batch<'a>) {
    let (shard, mut prefetch, mut foreign) = (&context.shard, Prefetch::default(), ForeignPrefetch::default());
    while !batch.is_full()
        && let Some((command, consumed)) = quick::parse_call(session, input)
    {
        let place = shard.route(command.key.hash);
        match place {
            Place::Here => shard.engine.prefetch_line(&command.key, &mut prefetch),
            Place::Core(core) => foreign.add(&context.mesh.access, core, &command.key),
        }
        batch.push((command, consumed, place));
        input = &input[consumed..];
    }
    shard.engine.prefetch_items(&mut prefetch);
    foreign.prefetch_items(&context.mesh.access);
}
