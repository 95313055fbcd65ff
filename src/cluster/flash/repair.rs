//! Repairs a value that cannot be read from flash and may not be evicted, from the replica of another owner.
//!
//! ```text
//!   the read fails --> FETCH to the other owners --> FOUND with the same value: it returns to memory, with its version
//!                                                    FOUND with a newer version: merged as usual
//! ```
//!
//! Lives here: the keys under repair. Not here: the work that waits for them (`commands`, `replicas`), the responses
//! (`replication::fetch`), the exchange of the stub (`engine::flash`).

use std::collections::BTreeMap;

use crate::cluster::Turn;
use crate::cluster::state::requests::{Purpose, Request};
use crate::key::Key;
use crate::limits;
use crate::peer::frame::{self, Kind};
use crate::time::Monotonic;

/// The keys for which the other owners were asked, and that are not repaired.
#[derive(Default)]
pub(in crate::cluster) struct Repairs(BTreeMap<Box<[u8]>, Asked>);

struct Asked {
    /// Fetches in flight.
    waiting_count: u32,
    /// When the last one was sent or answered.
    at: Monotonic,
}

impl Repairs {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::cluster) fn has(&self, key: &Key<'_>) -> bool {
        self.0.contains_key(key.bytes)
    }

    /// Forgets the repairs that have failed some time ago, so that they can be tried again.
    pub(super) fn expire(&mut self, at: Monotonic) {
        self.0.retain(|_, asked| asked.waiting_count > 0 || at < asked.at + PAUSE_MS);
    }
}

/// Asks the other owners for a key, unless they were just asked. Returns whether an answer is still to come.
#[cold]
pub(super) fn ask(turn: &mut Turn<'_>, key: &Key<'_>) -> bool {
    let repairs = &turn.cluster.flash.repairs.0;
    if repairs.len() >= limits::PEER_WINDOW as usize || repairs.contains_key(key.bytes) {
        return repairs.get(key.bytes).is_some_and(|asked| asked.waiting_count > 0);
    }
    let (moment, me, mut waiting_count) = (turn.moment(), turn.me(), 0);
    for owner in turn.owners(turn.bucket_of(key.hash)).into_iter().filter(|&owner| owner != me) {
        if let Some(link) = turn.reach(owner, key.hash).link().filter(|_| turn.cluster.links.takes_key(owner, key.bytes)) {
            let request = Request::new(link, Kind::Fetch, Purpose::Unreadable(owner, key.bytes.into()));
            turn.cluster.send(request, moment, |output| frame::write_key(key, output));
            waiting_count += 1;
        }
    }
    turn.cluster.flash.repairs.0.insert(key.bytes.into(), Asked { waiting_count, at: turn.at });
    waiting_count > 0
}

/// Begins the repairs of the keys that the scrub has found, and leaves most of the window to those of clients.
pub(in crate::cluster) fn ask_for_damaged(turn: &mut Turn<'_>) {
    while turn.cluster.flash.repairs.0.len() < limits::PEER_WINDOW as usize / 4
        && let Some(key) = turn.engine.take_damaged_key()
    {
        ask(turn, &Key::new(&key));
    }
}

/// Ends the repair of a key whose value is at hand again. The work that waits for it continues in this turn's tick.
pub(in crate::cluster) fn end(turn: &mut Turn<'_>, key: &Key<'_>) {
    turn.cluster.flash.repairs.0.remove(key.bytes);
    turn.cluster.flash.resumed_at = Monotonic::LONG_AGO;
}

/// Counts a fetch as ended.
pub(in crate::cluster) fn on_lost(turn: &mut Turn<'_>, key: &[u8]) {
    if let Some(asked) = turn.cluster.flash.repairs.0.get_mut(key) {
        (asked.waiting_count, asked.at) = (asked.waiting_count.saturating_sub(1), turn.at);
    }
}

/// The pause before the owners are asked for the same key again, in milliseconds. Two owners that cannot read it ask each other.
const PAUSE_MS: u64 = 500;
