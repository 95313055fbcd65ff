//! Redirects the keys of memcached and HTTP clients to a pinned database by their prefix. A node without prefixes never runs this
//! code.
//!
//! Lives here: rewriting a command before it is dispatched. Not here: the rules (`call::databases::pins`).

use crate::call::databases::pins::Pinned;
use crate::command::{Command, Verb};
use crate::key::KeyScratch;
use crate::protocol::fast_path::Request;
use crate::protocol::{Framing, Head};

/// Counts the leading requests whose keys have no pinned prefix. The fast path does not redirect keys.
#[inline(never)]
pub(super) fn count_without(pinned: &Pinned, batch: &[Request<'_>]) -> usize {
    batch.iter().take_while(|request| pinned.number_of(request.name).is_none()).count()
}

/// Runs a command in the database of its key's prefix. Redis clients select their database themselves.
#[inline(never)]
pub(super) fn with_database<T>(
    pinned: &Pinned,
    command: &Command<'_>,
    framing: &Framing<'_>,
    run: impl FnOnce(&Command<'_>) -> T,
) -> T {
    let (mut command, mut buffer) = (*command, KeyScratch::new());
    if !matches!(framing.head, Head::Resp(_))
        && let Some((key, place)) = pinned.redirect(&{ command.key }, &mut buffer)
    {
        command.key = key;
        if let Verb::Call(call) = &mut command.verb {
            call.database = place;
        }
    }
    run(&command)
}
