//! `PUBLISH`, as far as it is a command among others: within a transaction, where it takes effect with them.
//!
//! Lives here: what a transaction says to channels. Not here: who hears it (`node::redis::channels`).

use crate::call::{Done, Event, Fault, KeyWords, Spec, Work, flag};

/// The commands.
pub const SPECS: &[Spec] = &[
    row("publish", "2.0.0", "Says something to those who listen to a channel."),
    row("spublish", "7.0.0", "Says something to those who listen to a channel of a shard."),
];

const fn row(name: &'static str, since: &'static str, summary: &'static str) -> Spec {
    let flags = flag::PUBSUB | flag::LOADING | flag::STALE | flag::FAST;
    Spec { name, arity: 3, flags, keys: KeyWords::None, run: publish, group: "pubsub", since, summary }
}

/// Nobody is counted: they hear it when all of the transaction has taken place.
fn publish(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let is_sharded = words[0].len() > "publish".len();
    if let Some(events) = &mut work.events {
        events.push(Event::message(words[1], words[2], is_sharded));
    }
    work.answer.integer(0);
    Ok(Done::Answered)
}
