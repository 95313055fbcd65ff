//! Adds a loser to the item that holds the losers of its key, within the bounds of this core.
//!
//! The item is an ordinary string in a hidden database whose items are never evicted. So replicas, hints, transfers, the log and
//! backups carry it like any other, and a flush removes it.
//!
//! Lives here: this write, and the bounds. Not here: the way of a loser to this core (`delivery`), the item's key (`key::losers`) and
//! value (`call::losers`).

use super::held;
use super::losers::note_loss;
use super::report::Loss;
use crate::call::losers::read_all;
use crate::cluster::txn::same_tag;
use crate::cluster::{Turn, replication};
use crate::command::{Replica, Value};
use crate::engine::Merge;
use crate::key::{Key, KeyName, KeyScratch, losers};
use crate::limits;
use crate::time::{Expiry, Monotonic};

/// Adds a loser that has waited `since` then, or counts its loss. False if it must wait longer.
pub(super) fn add(turn: &mut Turn<'_>, subject: &Key<'_>, loser: &[u8], since: Monotonic) -> bool {
    // Another node may have a newer list of this key's losers.
    let is_current = turn.cluster.leases.has_all(turn.at) && !turn.is_missing(subject.hash);
    let may_wait = turn.at < since + WAIT_MS;
    if (may_wait && !is_current)
        || turn.cluster.operations.is_full()
        || turn.cluster.requests.is_full()
        || !held::are_bytes_known(turn)
    {
        return false;
    }
    match write(turn, subject, loser) {
        Ok(()) => {}
        Err(Loss::NoMemory) if may_wait => return false,
        Err(loss) => note_loss(turn, subject.bytes, loss),
    }
    true
}

fn write(turn: &mut Turn<'_>, subject: &Key<'_>, loser: &[u8]) -> Result<(), Loss> {
    let mut buffer = KeyScratch::new();
    let key = Key::stored_name(subject.bytes, losers::PLACE, &mut buffer).ok_or(Loss::TooLarge)?;
    let mut list = turn.engine.read_losers(&key, turn.now).map_err(|_| Loss::Unreadable)?.unwrap_or_default();
    let version = read_all(loser).next().map_or(0, |sibling| sibling.version);
    // A write can lose twice, and its frame can come twice. A flush since the write would have removed it as a winner too.
    if read_all(&list).any(|sibling| sibling.version == version) || version < turn.engine.fence().bits() {
        return Ok(());
    }
    let more_bytes = if list.is_empty() { limits::item_total_bytes(key.bytes.len(), loser.len()) } else { loser.len() };
    if limits::item_total_bytes(key.bytes.len(), list.len() + loser.len()) > turn.engine.item_bytes_max() as usize {
        return Err(Loss::TooLarge);
    } else if read_all(&list).count() >= LOSERS_PER_KEY_MAX {
        return Err(Loss::KeyFull);
    } else if (list.is_empty() && turn.engine.losers_count() >= KEYS_MAX)
        || turn.cluster.splits.held.bytes + more_bytes > turn.engine.losers_bytes_max() + turn.engine.flash_losers_bytes_max()
    {
        return Err(Loss::CoreFull);
    }
    list.extend_from_slice(loser);
    let version = turn.engine.new_version(turn.now);
    if turn.engine.merge_past(&Replica::string(key, Value::Bytes(&list), 0, version, Expiry::NEVER), turn.now, true)
        != Merge::Taken
    {
        return Err(Loss::NoMemory);
    }
    turn.cluster.splits.held.bytes += more_bytes;
    turn.cluster.splits.report.note_kept();
    if let Some(copy) = same_tag::begin_copy(turn, &KeyName { database: losers::PLACE, name: subject.bytes.into() }, version) {
        replication::copy(turn, copy);
    }
    Ok(())
}

/// Most keys with losers on one core, replicas included, up to which it keeps the losers of further keys.
const KEYS_MAX: u64 = 100_000;
/// Most losers of one key. Their versions fit into the 250 bytes of a name in an HTTP path.
const LOSERS_PER_KEY_MAX: usize = 8;
/// Longest wait of a loser for leases or memory, in milliseconds.
const WAIT_MS: u64 = 10_000;
