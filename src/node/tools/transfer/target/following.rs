//! The work on a target that only `--follow` needs.
//!
//! Lives here: starting again, and deadlines for single keys. Not here: the reasons (`live`).

use super::{Hold, Target};
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::connection::Reply;
use crate::node::tools::transfer::counts::Counts;
use crate::node::tools::transfer::members::Members;

/// Connects anew, and empties the databases that the source has used.
pub fn start_again(target: &mut Target, may_skip: bool) -> Result<(), Stop> {
    target.pipeline.reconnect()?;
    target.members = Members::watch(target.pipeline.idle(0)?)?;
    target.used.keys().try_for_each(|database| target.pipeline.ask(*database, &[b"FLUSHDB"]).map(drop))?;
    (target.pipeline.counts, target.pipeline.ignores_refusals, target.pipeline.piece_refusal) =
        (Counts::new(may_skip), false, None);
    (target.hold, target.unfinished) = (Some(Hold::starting_now()), None);
    Ok(())
}

/// Fails unless the whole ring is known to have lost nothing so far.
pub fn verify(target: &mut Target) -> Result<(), Stop> {
    target.members.verify(target.pipeline.idle(target.pipeline.selected())?)
}

/// The node's databases that the source has used, each with its number at the source.
pub fn databases(target: &Target) -> Vec<(u8, u64)> {
    target.used.clone().into_iter().collect()
}

/// Asks a question about all keys of the ring.
pub fn ask_ring(target: &mut Target, database: u8, words: &[&[u8]]) -> Result<Reply, Stop> {
    target.pipeline.ask_ring(database, target.members.facts.has_slots, words)
}

/// Gives these keys and their fields the true deadlines. Later commands still have theirs held back.
pub fn release_keys(target: &mut Target, database: u8, keys: &[Vec<u8>]) -> Result<(), Stop> {
    let Some(hold) = &mut target.hold else { return Ok(()) };
    // From now on a hash may have true and held deadlines, which the node cannot compare.
    hold.has_late_fields = true;
    hold.release_keys(&mut target.pipeline, database, keys)
}
