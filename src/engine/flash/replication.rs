//! Cold values for other nodes: reads that never block and are no use of an item, and the repair of a value that cannot be read.
//!
//! Lives here: the ring's questions to the tier. Not here: the requests that wait for these reads (`cluster::flash`).

use super::access::Fetch;
use super::ask::Urgency;
use super::promotion::Promotion;
use super::reads::Read;
use crate::call::Kind;
use crate::command::Replica;
use crate::engine::Engine;
use crate::engine::commands::memcached::Found;
use crate::key::Key;
use crate::time::Timestamp;

/// The state of a key's value in the read table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The key is absent, or its value is in memory.
    NotCold,
    /// No read of it has begun.
    Unread,
    /// It is being read, or has been read.
    InTable,
    Failed,
}

impl Engine {
    /// Changes nothing.
    pub(crate) fn presence(&self, key: &Key<'_>) -> Presence {
        let Some((flash, item)) = self.flash.as_ref().zip(self.find_stub(key)) else { return Presence::NotCold };
        match flash.reads.get(item.stub.address).map(Read::has_failed) {
            None => Presence::Unread,
            Some(false) => Presence::InTable,
            Some(true) => Presence::Failed,
        }
    }

    /// Asks for the value that `header_of` would lack. It is no use of the item. `Ready` for an absent key too.
    ///
    /// Call it only between commands: it may drop the values that earlier ones have read.
    pub(crate) fn fetch_replica(&mut self, key: &Key<'_>, urgency: Urgency, now: Timestamp) -> Fetch {
        if now != self.now {
            self.advance(now);
        }
        let hash = self.index.hash(key);
        let Some((place, location)) = self.locate(hash, key.bytes, now.seconds()) else { return Fetch::Ready };
        let Some(stub) = self.log.record(location).stub() else { return Fetch::Ready };
        if self.flash.as_ref().is_some_and(|flash| flash.reads.get(stub.address).is_none()) {
            self.make_read_room(urgency);
        }
        self.request(Found { place, location }, hash, stub, urgency)
    }

    /// Whether another read may begin. If necessary, drops the values that were used, without waiting for the tick.
    pub(crate) fn make_read_room(&mut self, urgency: Urgency) -> bool {
        let Some(flash) = self.flash.as_deref_mut() else { return false };
        if !flash.reads.has_room(urgency) {
            flash.reads.sweep(self.now);
        }
        flash.reads.has_room(urgency)
    }

    /// Whether values that may not be evicted have waited for the disk for longer than a link may wait for their memory.
    pub(crate) fn are_spills_stalled(&self) -> bool {
        self.may_refuse && self.flash.as_ref().is_some_and(|flash| flash.writes.silent_ms > LINK_WAIT_MS_MAX)
    }

    /// A number that changes whenever a read or a write ends.
    pub(crate) fn flash_progress(&self) -> u64 {
        self.flash.as_ref().map_or(0, |flash| {
            let statistics = &flash.statistics;
            statistics.reads_count + statistics.written_bytes + statistics.write_errors_count
        })
    }

    /// Returns a cold value to memory from another owner's replica, if that has the same value. Without memory for it, as
    /// when spills fail too, the read table has it for the commands that wait. False if the value is another one.
    pub(crate) fn repair_value(&mut self, incoming: &Replica<'_>, now: Timestamp) -> bool {
        let Some(item) = self.find_stub(&incoming.key).filter(|_| !incoming.tombstone) else { return false };
        let (record, value) = (self.log.record(item.found.location), incoming.value.to_vec());
        let kind = record.typing().kind;
        // Equal collections may store their elements in different orders.
        let is_same = item.stub.matches(&value) || (kind != Kind::STRING && record.version() == incoming.version);
        if !is_same || kind != incoming.typing.kind {
            return false;
        }
        // The attempt may have moved or removed the stub, whose region could then be reused under its entry.
        let promotion = Promotion { hash: item.hash, address: item.stub.address, is_copy_sound: false };
        if self.bring_back(promotion, &value, now).is_none() && self.find_address(item.hash, item.stub.address).is_some() {
            self.flash.iter_mut().for_each(|flash| flash.reads.supply(item.stub, &value, now));
        }
        true
    }
}

/// A link that waits for memory answers no ping, so it must go on well before its peer gives up. In milliseconds.
const LINK_WAIT_MS_MAX: u64 = crate::limits::PEER_SILENCE_MS_MAX / 2;
